//! Whole command lines.

use clap::Parser;

use super::*;
use crate::args::{Cli, Command};
use crate::commands::planner::Planner;
use crate::commands::shell_context;
use crate::error::Error;

fn map(line: &[&str]) -> Result<filch_client::Plan, Error> {
    let cli = Cli::try_parse_from(["filch", "map"].iter().chain(line)).unwrap();
    let Command::Map(args) = cli.command else { panic!("{line:?}") };
    Ok(Planner::new(args.job, true, false)?.plan(Vec::new())?.unwrap().0)
}

#[test]
fn a_dry_run_shows_what_a_shell_would_read() {
    let lines = |line: &[&str], as_json| {
        let mut out = Vec::new();
        let plan = map(line).unwrap();
        preview::write(&plan.into(), false, as_json, &mut out).unwrap().unwrap();
        String::from_utf8(out).unwrap()
    };
    let line = ["-o", "{#}.txt", "--", "echo", "{1}", "{2}", ":::", "a b", ":::", "1", "$x"];
    assert_eq!(lines(&line, false), "echo 'a b' 1\necho 'a b' '$x'\n");
    let first: serde_json::Value =
        serde_json::from_str(lines(&line, true).lines().next().unwrap()).unwrap();
    assert_eq!(first["argv"], serde_json::json!(["echo", "a b", "1"]));
    assert_eq!(first["outputs"], serde_json::json!(["1.txt"]));
}

/// As for GNU parallel: one word with spaces in it is a line for a shell.
#[test]
fn a_quoted_line_runs_in_a_shell() {
    let argv = |line: &[&str]| map(line).unwrap().task(0).unwrap().argv;
    let line = "python resize.py {} | gzip > {/.}.gz";
    let shell = shell_context::shell();
    let quoted = "python resize.py 'a b.jpg' | gzip > 'a b'.gz";
    assert_eq!(argv(&[line, ":::", "a b.jpg"]), [shell, "-c", quoted]);
    assert_eq!(argv(&["wc -l", ":::", "x"]), [shell, "-c", "wc -l x"]);
    assert_eq!(argv(&["wc", "-l", ":::", "x"]), ["wc", "-l", "x"]);
}

#[test]
fn a_variable_has_a_name_and_a_value() {
    let error = map(&["--env", "X_Y", "--", "x", ":::", "a"]).unwrap_err();
    assert!(
        error.to_string().starts_with("--env `X_Y`: there is no such variable here"),
        "{error}"
    );
}

/// The command that the error message suggests must work.
#[test]
fn the_suggested_command_is_one() {
    let said = hint(&filch_client::JobErrorKind::NoCommand.error("", "")).unwrap();
    let line = said.split('`').nth(1).unwrap().replace("*.txt", "Cargo.toml src/lib.rs");
    let words: Vec<&str> = line.split(' ').skip(2).collect();
    assert_eq!(map(&words).unwrap().count(), 2);
}
