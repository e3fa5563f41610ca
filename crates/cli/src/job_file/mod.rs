//! Job files: a whole job of several steps in TOML or JSON. Everything is checked before anything is
//! sent, and each error names its line.

mod json;
mod keys;
mod sources;
mod steps;
mod table;
#[cfg(test)]
mod tests;

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use filch_client::StepsPlan;
use filch_sim::scenario::Invalid;
use filch_types::shell::quote;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use crate::commands::task_args::TaskArgs;
use crate::error::Error;
use keys::FileKeys;
pub(crate) use keys::schema;
use table::KeyTable;

/// Maximum size of a job file.
const MAX_BYTES: u64 = 16 * 1024 * 1024;

/// Returns true if the words of a command line are the name of a job file.
pub(crate) fn is_one(words: &[String]) -> bool {
    let [word] = words else { return false };
    let ends = Path::new(word).extension().is_some_and(|e| e == "toml" || e == "json");
    ends && !word.contains(char::is_whitespace)
}

/// Refuses the name of a job file as a program: options behind it would be arguments of a command that
/// no node can run.
pub(crate) fn refuse(words: &[String]) -> Result<(), Error> {
    let Some((file, rest)) = words.split_first() else { return Ok(()) };
    let path = Path::new(file);
    let ends = |all: &[&str]| path.extension().is_some_and(|e| all.iter().any(|end| e == *end));
    let runs = |meta: std::fs::Metadata| meta.permissions().mode() & 0o111 != 0;
    if file.contains(char::is_whitespace)
        || !ends(&["toml", "json", "yaml", "yml"])
        || path.metadata().is_ok_and(runs)
    {
        return Ok(());
    }
    let hint = if ends(&["yaml", "yml"]) {
        "a job file is written in TOML or JSON; docs/job-files.md shows one".to_owned()
    } else if rest.first().is_some_and(|word| word.starts_with('-')) {
        let rest = rest.iter().map(|word| quote(word)).collect::<Vec<_>>().join(" ");
        format!("options come before a job file: `filch submit {rest} {}`", quote(file))
    } else {
        format!("`filch submit {}` runs the tasks of a job file", quote(file))
    };
    Err(Error::usage(format!("`{file}` is no program"), &hint))
}

/// Reads and checks a job file. Options of the command line that concern the whole job replace
/// those in the file.
pub(crate) fn load(path: &Path, args: &TaskArgs) -> Result<StepsPlan, Error> {
    let read = |e: std::io::Error| {
        Error::usage(
            format!("cannot read {}: {e}", path.display()),
            "a job file ends with .toml or .json",
        )
    };
    if std::fs::metadata(path).map_err(read)?.len() > MAX_BYTES {
        let message = format!("{} is longer than 16 MiB", path.display());
        return Err(Error::usage(message, "put long lists of values into files of their own"));
    }
    let source = crate::plan::open_to_send(path).and_then(std::io::read_to_string).map_err(read)?;
    let json = path.extension().is_some_and(|e| e == "json");
    let name = path.file_stem().map(|s| s.to_string_lossy().into_owned()).unwrap_or_default();
    plan(&source, json, &name, args).map_err(|e| error(path, e))
}

fn plan(source: &str, json: bool, name: &str, args: &TaskArgs) -> Result<StepsPlan, Invalid> {
    let source = if json { &json::to_toml(source)? } else { source };
    let document = DeTable::parse(source).map_err(|e| Invalid::of_toml(source, &e))?;
    let document = Spanned::new(0..0, DeValue::Table(document.into_inner()));
    let file = KeyTable::of(source, "", &document)?;
    let file = if json { file.inner(json::KEY)? } else { file };
    let own = file.parse::<FileKeys>()?.job;
    let output_dir = args.whole.output_dir.as_deref().or(own.output_dir.as_deref());
    steps::plan(&file, output_dir, &|job| {
        let job = job.name(name).deliver_to(".").whole(|spec| spec.attended = false);
        args.whole.write(own.write(job, args.slots), args.slots)
    })
}

fn error(path: &Path, e: Invalid) -> Error {
    let mut message = format!("{}: line {}: {}", path.display(), e.line, e.text);
    let hint = match e.hint {
        Some(hint) if hint.starts_with("did you mean") => {
            message.push_str("; ");
            message.push_str(&hint);
            None
        }
        hint => hint,
    };
    Error::Usage { message, hint }
}
