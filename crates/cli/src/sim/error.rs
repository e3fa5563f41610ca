//! Files of `filch sim`, and what is said if they cannot be used.

use std::io::{ErrorKind, Read as _};
use std::path::{Path, PathBuf};

use filch_sim::schedule::ParseError;
use filch_sim::{Scenario, Schedule};

use crate::error::Error;

/// Maximum size of a scenario.
const SCENARIO: u64 = 1 << 20;

/// Reads a file. It may be a pipe or a device, so its length is not known before.
fn read(path: &Path, most: u64, hint: &str) -> Result<String, Error> {
    let no = |why: String| Error::usage(format!("cannot read {}: {why}", path.display()), hint);
    let file = std::fs::File::open(path).map_err(|e| no(e.to_string()))?;
    if file.metadata().is_ok_and(|m| m.is_dir()) {
        return Err(no("it is a directory".into()));
    }
    let mut bytes = Vec::new();
    file.take(most + 1).read_to_end(&mut bytes).map_err(|e| no(e.to_string()))?;
    if bytes.len() as u64 > most {
        return Err(no(format!("the file is longer than {most} bytes")));
    }
    String::from_utf8(bytes).map_err(|_| no("the file is not text".into()))
}

fn is(path: &Path, extension: &str) -> bool {
    path.extension().is_some_and(|e| e.eq_ignore_ascii_case(extension))
}

/// Reads a scenario, and checks that these options fit it.
pub(super) fn scenario(
    path: &Path,
    seed: Option<u64>,
    nodes: Option<usize>,
) -> Result<Scenario, Error> {
    let hint = "scenarios are in `simulations/`; its README lists them and every key";
    let text = read(path, SCENARIO, hint)?;
    let checked = Scenario::parse(&text).and_then(|s| s.options(seed, nodes).map(|_| s));
    checked.map_err(|e| {
        let hint = match &e.hint {
            _ if is(path, "json") => "recorded schedules are run by `filch sim replay`",
            Some(hint) => hint,
            None => "`simulations/README.md` lists every key",
        };
        Error::usage(format!("{}, {e}", path.display()), hint)
    })
}

pub(super) fn schedule(path: &Path) -> Result<Schedule, Error> {
    let hint = "`filch sim replay PROFILE:SEED --save FILE` writes a schedule; a seed is written as swarm:7";
    let text = read(path, filch_sim::schedule::MAX_TEXT as u64, hint)?;
    Schedule::parse(&text).map_err(|e| {
        let hint = match e {
            _ if is(path, "toml") => Some("scenarios are run by `filch sim run`"),
            ParseError::Text(_) | ParseError::Impossible(_) => {
                Some("`filch sim replay PROFILE:SEED --save FILE` writes one")
            }
            // The message says what to do.
            _ => None,
        };
        let message = format!("{}: {e}", path.display());
        Error::Usage { message, hint: hint.map(str::to_owned) }
    })
}

fn unwritten(path: &Path, e: &std::io::Error) -> Error {
    let dir =
        path.parent().filter(|d| e.kind() == ErrorKind::NotFound && !d.as_os_str().is_empty());
    let hint = dir.map(|dir| format!("make the directory first: mkdir -p {}", dir.display()));
    Error::Failed { message: format!("cannot write {}: {e}", path.display()), hint }
}

/// Writes a file into an existing directory.
pub(super) fn write(path: &Path, text: &str) -> Result<(), Error> {
    std::fs::write(path, text).map_err(|e| unwritten(path, &e))
}

/// Makes a directory if it is missing. Its parent must exist, because a path with a missing parent
/// is probably mistyped.
pub(super) fn directory(path: &Path) -> Result<(), Error> {
    match std::fs::create_dir(path) {
        Err(e) if !path.is_dir() => Err(unwritten(path, &e)),
        _ => Ok(()),
    }
}

/// Checks the name of an output file. `-` usually means stdout, but that is for the results.
pub(super) fn out(name: &str) -> Result<PathBuf, String> {
    match name {
        "-" => {
            Err("stdout is for the results: give the name of a file (`./-` for a file with the name `-`)"
                .into())
        }
        name => Ok(crate::usage::plain_path(name)?),
    }
}
