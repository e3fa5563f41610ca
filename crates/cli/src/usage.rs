//! Reports invalid command lines: messages of clap with additional hints, as text or as JSON.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::CommandFactory;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use filch_types::manifest::Timeout;

use crate::args::Cli;
use crate::error::Error;

/// Reports the error and returns the exit code: 0 if the user asked for help.
pub(crate) fn report(mut error: clap::Error, args: &[OsString]) -> u8 {
    let exit = u8::try_from(error.exit_code()).unwrap_or(2);
    if exit != 0
        && let Some(hint) = hint(&error, args)
    {
        if error.kind() == ErrorKind::UnknownArgument {
            // What is spelled alike means something else.
            error.remove(ContextKind::SuggestedArg);
            error.remove(ContextKind::Usage);
        }
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![hint.into()]));
    }
    let ours = (exit != 0 && wants_json(args)).then(|| in_words(&error));
    match ours {
        Some(ours) => ours.report(wants_json(args)),
        None => {
            let _ = error.print();
            exit
        }
    }
}

/// Returns true if `--json` is given. After `--` it belongs to another program.
fn wants_json(args: &[OsString]) -> bool {
    args.iter().take_while(|a| *a != "--").any(|a| a == "--json")
}

/// Returns a hint that clap cannot give.
fn hint(error: &clap::Error, args: &[OsString]) -> Option<String> {
    let text = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => Some(text.as_str()),
        _ => None,
    };
    let option = text(ContextKind::InvalidArg)?;
    let value = text(ContextKind::InvalidValue).unwrap_or_default();
    if option.starts_with("--tasks")
        && value.len() >= filch_api::routes::MIN_PREFIX
        && is_hex(value)
    {
        return Some(format!(
            "--tasks takes a state; put the job first: `filch show {value} --tasks`"
        ));
    }
    if error.kind() == ErrorKind::UnknownArgument {
        // `-i -x`: an option needs a value, but the next word looks like an option.
        let value = args.windows(2).find_map(|pair| {
            let (flag, next) = (pair.first()?.to_str()?, pair.get(1)?.to_str()?);
            (next.starts_with(option) && wants_value(flag)).then_some((flag, next))
        });
        return match value {
            Some((flag, next)) => {
                Some(format!("if `{next}` is meant as the value of {flag}, write `{flag}={next}`"))
            }
            None => crate::parallel_options::advice(option).map(str::to_owned),
        };
    }
    None
}

fn is_hex(text: &str) -> bool {
    text.bytes().all(|b| b.is_ascii_hexdigit())
}

/// Returns true if this word is an option with a value, of any command.
fn wants_value(word: &str) -> bool {
    let cli = Cli::command();
    let mut all =
        cli.get_subcommands().flat_map(clap::Command::get_arguments).chain(cli.get_arguments());
    all.any(|a| {
        let long = a.get_long().is_some_and(|l| word.strip_prefix("--") == Some(l));
        let short = a
            .get_short()
            .is_some_and(|c| word.strip_prefix('-') == Some(c.encode_utf8(&mut [0; 4])));
        (long || short) && a.get_action().takes_values()
    })
}

/// Returns the error without colours and usage, as a message and a hint.
fn in_words(error: &clap::Error) -> Error {
    let text = error.render().to_string();
    let mut paragraphs = text.split("\n\n").map(str::trim);
    let first = paragraphs.next().unwrap_or_default();
    let message = one_line(first.strip_prefix("error: ").unwrap_or(first));
    let tips = paragraphs.flat_map(str::lines).filter_map(|line| line.trim().strip_prefix("tip: "));
    let tips: Vec<String> = tips.map(one_line).collect();
    let hint = if tips.is_empty() { "see --help".to_owned() } else { tips.join("; ") };
    Error::Usage { message, hint: Some(hint) }
}

fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Parses a path. Shells do not replace the `~` in `--option=~/path`.
pub(crate) fn path(text: &str) -> Result<PathBuf, &'static str> {
    filch_api::paths::at_home(&filch_types::text::to_path(text))
}

/// Parses a path in which `~` is a letter like any other. Like [`path`], it gets back the bytes that are no UTF-8.
pub(crate) fn plain_path(text: &str) -> Result<PathBuf, &'static str> {
    match text {
        "" => Err("the name is empty"),
        _ => Ok(filch_types::text::to_path(text).into_owned()),
    }
}

pub(crate) fn time(text: &str) -> Result<Duration, String> {
    humantime::parse_duration(text)
        .map(|time| time.min(filch_types::limits::MAX_TIME))
        .map_err(|e| format!("{e}; write it like 500ms, 90s, 5m or 2h"))
}

/// Parses the time limit of a task: a time, or a share of the median one.
pub(crate) fn timeout(text: &str) -> Result<Timeout, String> {
    let Some(percent) = text.strip_suffix('%') else {
        return Ok(limit(text)?.into());
    };
    match percent.parse() {
        Ok(percent) if percent > 100 => Ok(Timeout::Percent(percent)),
        _ => Err("write a time such as 90s, or more than 100% of the median one".into()),
    }
}

/// Parses a time that must not be zero.
pub(crate) fn limit(text: &str) -> Result<Duration, String> {
    // As for GNU parallel, a number alone is in seconds.
    let seconds = text.parse().ok().and_then(|s| Duration::try_from_secs_f64(s).ok());
    match seconds.map_or_else(|| time(text), Ok)? {
        t if t < Duration::from_millis(1) => {
            Err("the limit must be at least 1ms; leave it out for no limit".into())
        }
        t => Ok(t),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    fn refused(line: &[&str]) -> Error {
        let args: Vec<OsString> =
            std::iter::once(&"filch").chain(line).map(OsString::from).collect();
        let mut error = Cli::try_parse_from(&args).unwrap_err();
        if let Some(hint) = hint(&error, &args) {
            error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![hint.into()]));
        }
        in_words(&error)
    }
    fn words(line: &[&str]) -> String {
        match refused(line) {
            Error::Usage { message, hint } => format!("{message} | {}", hint.unwrap_or_default()),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn mistakes_and_what_is_said() {
        insta::assert_snapshot!(
            [
                words(&["mapp"]),
                words(&["map", "--retires", "3", "--", "x"]),
                words(&["map", "-i", "-x", "--", "cat", ":::", "a"]),
                words(&["run", "--output", "--x", "--", "cat"]),
                words(&["run", "-i", "--", "cat"]),
                words(&["run", "--timeout", "abc", "--", "x"]),
                words(&["run", "--timeout", "0s", "--", "x"]),
                words(&["map", "--copies", "9", "--", "x"]),
                words(&["show", "--tasks", "abcd1234"]),
                words(&["show", "--tasks", "sleeping", "abcd1234"]),
                words(&["show"]),
                words(&["--json"]),
            ]
            .join("\n")
        );
    }

    #[test]
    fn habits_of_gnu_parallel_get_advice() {
        for (line, says) in [
            (&["map", "-S", "attic", "echo"][..], "`filch up` there"),
            (&["map", "--sshlogin", "attic", "echo"], "`filch nodes`"),
            (&["map", "--memsuspend", "1G", "echo"], "`--mem 8GB`"),
            (&["map", "--halt", "never", "echo"], "now,fail=1"),
            (&["map", "--colsep", "(", "echo"], "unclosed group"),
            (&["map", "--resume", "echo"], "--joblog"),
            (&["map", "--timeout", "50%", "echo"], "90s"),
        ] {
            let said = words(line);
            assert!(said.contains(says), "{said}");
        }
    }

    #[test]
    fn json_is_wanted_unless_it_is_the_programs() {
        let wants =
            |line: &[&str]| wants_json(&line.iter().map(OsString::from).collect::<Vec<_>>());
        assert!(wants(&["filch", "--json", "ls"]) && wants(&["filch", "ls", "--jso", "--json"]));
        assert!(!wants(&["filch", "run", "--", "x", "--json"]));
    }
}
