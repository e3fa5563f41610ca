//! Output of answers on stdout: as text for people or as JSON for programs.

pub(crate) mod table;
pub(crate) mod text;
pub(crate) mod words;

use std::io::Write;

use rustix::fs::{FileType, fstat};
use serde::Serialize;

use crate::error::Error;

/// Marks an error as one of stdout.
pub(crate) fn stdout(written: std::io::Result<()>) -> Result<(), Error> {
    written.map_err(Error::Stdout)
}

/// Checks that a file has taken what was written to stdout. A server may refuse that after each write has succeeded.
pub(crate) fn confirm() -> Result<(), Error> {
    let mut out = std::io::stdout().lock();
    let is_file = fstat(&out).is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode).is_file());
    stdout(if is_file {
        out.flush().and_then(|()| filch_disk::confirm_writes(&out))
    } else {
        Ok(())
    })
}

/// Writes text, without its colours if stdout is not a terminal or `NO_COLOR` is set.
pub(crate) fn put(text: &str) -> Result<(), Error> {
    stdout(anstream::stdout().lock().write_all(text.as_bytes()))
}

/// Writes an object of JSON as one line.
pub(crate) fn object(value: &impl Serialize) -> Result<(), Error> {
    let mut text = words::visible_json(serde_json::to_string(value).map_err(std::io::Error::from)?);
    text.push('\n');
    stdout(std::io::stdout().lock().write_all(text.as_bytes()))
}
