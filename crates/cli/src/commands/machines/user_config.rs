//! The line in the user's configuration that opens the node to others.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use filch_node::Settings;

use crate::args::Global;
use crate::context::say;
use crate::error::Error;

/// Line that opens a node to others, in the user's configuration.
const OPEN: &str = "lan = true";

/// Returns the path and text of the user's configuration, unless that opens the node to others. Fails if it forbids that.
pub(super) fn closed_config() -> Result<Option<(PathBuf, String)>, Error> {
    let Some(path) = filch_api::paths::config_file() else { return Ok(None) };
    let text = match fs::read_to_string(&path) {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => String::new(),
        text => text?,
    };
    let settings = if text.is_empty() { Settings::default() } else { Settings::read(&path)? };
    match settings.lan {
        Some(true) => Ok(None),
        _ if settings.listen.is_some() => Ok(None),
        Some(false) => Err(Error::usage(
            format!("{} says `lan = false`", path.display()),
            "remove that line: others must reach the node",
        )),
        None => Ok(Some((path, text))),
    }
}

/// Writes into the user's configuration that the node is open to others.
pub(super) fn open(global: &Global) -> Result<(), Error> {
    let Some((path, text)) = closed_config()? else { return Ok(()) };
    // A mark of the encoding is allowed only at the beginning.
    replace(&path, &format!("{OPEN}\n{}", text.trim_start_matches('\u{feff}')))?;
    if !global.quiet {
        say(format_args!("{} says `{OPEN}` now, also for a later `filch up`", path.display()));
    }
    Ok(())
}

/// Takes out the line that [`open`] has written.
pub(super) fn close() -> Result<(), Error> {
    if let Some(path) = filch_api::paths::config_file()
        && let Ok(text) = fs::read_to_string(&path)
        && let Some(rest) = text.strip_prefix(&format!("{OPEN}\n"))
    {
        if rest.is_empty() { fs::remove_file(&path)? } else { replace(&path, rest)? }
    }
    Ok(())
}

/// Gives a file of the user another text, or leaves it as it is. A link to it stays one.
fn replace(path: &Path, text: &str) -> Result<(), Error> {
    let write = |path: PathBuf| -> std::io::Result<()> {
        let dir = path.parent().unwrap_or(Path::new("/"));
        fs::create_dir_all(dir)?;
        let mut new = tempfile::NamedTempFile::new_in(dir)?;
        new.write_all(text.as_bytes())?;
        if let Ok(old) = fs::metadata(&path) {
            new.as_file().set_permissions(old.permissions())?;
        }
        new.as_file().sync_all()?;
        new.persist(path).map(drop).map_err(|e| e.error)
    };
    write(fs::canonicalize(path).unwrap_or_else(|_| path.to_owned())).map_err(|e| {
        Error::failed(
            format!("cannot write {}: {e}", path.display()),
            "it is as it was; mend that, and give this command again",
        )
    })
}
