//! Tests of the command line: accepted options, error messages and help texts.

use clap::{CommandFactory, Parser};

use crate::args::{Cli, Command};

fn parse(line: &[&str]) -> Command {
    Cli::try_parse_from(std::iter::once("filch").chain(line.iter().copied())).unwrap().command
}
fn refused(line: &[&str]) -> String {
    Cli::try_parse_from(std::iter::once("filch").chain(line.iter().copied()))
        .unwrap_err()
        .to_string()
}
fn map_words(line: &[&str]) -> Vec<String> {
    match parse(line) {
        Command::Map(args) => args.job.words,
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_definition_is_sound() {
    Cli::command().debug_assert();
}

#[test]
fn everything_after_the_program_belongs_to_it() {
    assert_eq!(
        map_words(&["map", "--", "ls", "-l", ":::", "a", "--json"]),
        ["ls", "-l", ":::", "a", "--json"]
    );
    assert_eq!(
        map_words(&["map", "-k", "ls", "-k", "--tag", ":::", "a"]),
        ["ls", "-k", "--tag", ":::", "a"]
    );
    assert_eq!(map_words(&["map", "echo", "--", "x"]), ["echo", "--", "x"]);
    assert_eq!(map_words(&["map", "--function", "hash", ":::", "a"]), [":::", "a"]);
    assert_eq!(map_words(&["map", "-i", "{}", "-o", "{}.x", "--array", "-5-5", "--", "x"]), ["x"]);
}

#[test]
fn a_typing_error_is_not_taken_for_a_program() {
    assert!(refused(&["map", "--retires", "3", "--", "x"]).contains("--retires"));
    assert!(refused(&["run", "--tmieout", "3s", "--", "x"]).contains("--tmieout"));
    assert!(refused(&["mapp"]).contains("map"));
    assert!(refused(&["map", "--timeout", "soon", "--", "x"]).contains("soon"));
    assert!(refused(&["map", "--copies", "9", "--", "x"]).contains('9'));
}

#[test]
fn an_option_takes_a_path_at_home() {
    let cli = Cli::try_parse_from(["filch", "ls", "--data-dir=~/dd"]).unwrap();
    assert_eq!(cli.global.data_dir, Some(std::env::home_dir().unwrap().join("dd")));
    assert!(refused(&["ls", "--data-dir=~bob/dd"]).contains("in full"));
}
