//! `filch keygen`.

use std::fs::OpenOptions;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::json;

use crate::error::Error;

/// Make a cluster key; nodes with the same key form a cluster
///
/// Everybody who has the key can join the cluster and run programs on its nodes. Copy it only over
/// secure channels, such as scp.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  filch keygen cluster.key
  scp cluster.key other: && filch up --lan --cluster-key cluster.key")]
pub(crate) struct KeygenArgs {
    /// Write the key to this new file, readable only by you [default: stdout]
    #[arg(value_name = "FILE", conflicts_with = "output", value_parser = crate::usage::plain_path)]
    file: Option<PathBuf>,
    /// Same as FILE
    #[arg(short, long, value_name = "FILE", value_parser = crate::usage::plain_path)]
    output: Option<PathBuf>,
}

pub(crate) fn run(args: &KeygenArgs, json: bool) -> Result<u8, Error> {
    let key = filch_node::ClusterKey::generate()?.to_text().trim_end().to_owned();
    let text = match args.file.as_ref().or(args.output.as_ref()) {
        None if json => json!({ "key": key }).to_string(),
        None => key,
        Some(path) => {
            write(path, &format!("{key}\n"))?;
            if !json {
                return Ok(0);
            }
            // Print the path, not the key, because output often ends up in logs.
            json!({ "file": path.display().to_string() }).to_string()
        }
    };
    crate::render::put(&(text + "\n"))?;
    Ok(0)
}

/// Writes a key to a new file that only its owner can read.
pub(crate) fn write(path: &Path, text: &str) -> Result<(), Error> {
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    let written = file.and_then(|mut file| {
        let written = file.write_all(text.as_bytes()).and_then(|()| file.sync_all());
        // A part of a key would be in the way of the next attempt.
        written.inspect_err(|_| drop(std::fs::remove_file(path)))
    });
    match written {
        Ok(()) => Ok(()),
        Err(e) if e.kind() == ErrorKind::AlreadyExists => Err(Error::usage(
            format!(
                "{} exists and is not overwritten: it may be the key of a cluster",
                path.display()
            ),
            "choose another name, or remove it first",
        )),
        Err(e) => Err(Error::usage(
            format!("cannot write {}: {e}", path.display()),
            "choose another place",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_new_file_for_its_owner_only() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        let args = KeygenArgs { file: None, output: Some(path.clone()) };
        run(&args, false).unwrap();
        let text = std::fs::read_to_string(&path).unwrap();
        assert!(
            text.trim_end().len() == 64 && text.trim_end().bytes().all(|b| b.is_ascii_hexdigit()),
            "{text}"
        );
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        let error = run(&args, false).unwrap_err();
        assert_eq!(error.exit(), 2);
        assert_eq!(std::fs::read_to_string(&path).unwrap(), text);
    }
}
