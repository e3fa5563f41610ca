//! Job files: a whole job of several tasks in TOML or JSON. Everything is checked before anything is
//! sent, and each error names its line.

mod build;
mod format;
mod json;
mod links;
mod options;
mod preview;
mod sources;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use filch_client::StepsPlan;
use filch_sim::scenario::Invalid;
use serde::Deserialize;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use crate::commands::task_args::TaskArgs;
use crate::error::Error;
use crate::plan::quote;
use format::File;
pub(crate) use format::schema;
use options::TableOptions;
pub(crate) use preview::preview;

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
    let source = std::fs::read_to_string(path).map_err(read)?;
    let json = path.extension().is_some_and(|e| e == "json");
    let name = path.file_stem().map(|s| s.to_string_lossy().into_owned()).unwrap_or_default();
    parse(&source, json)
        .and_then(|parsed| build::plan(parsed, &name, args))
        .map_err(|e| error(path, e))
}

/// A job file, and the source that the places in it refer to.
struct Parsed {
    source: String,
    file: File,
    /// Options of all tasks, and those of each task by its name.
    defaults: TableOptions,
    options: BTreeMap<String, TableOptions>,
}

fn parse(source: &str, json: bool) -> Result<Parsed, Invalid> {
    let source = if json { json::to_toml(source)? } else { source.to_owned() };
    let wrong = |e: toml::de::Error| Invalid::of_toml(&source, &e);
    let mut document = DeTable::parse(&source).map_err(wrong)?;
    if json
        && let Some(DeValue::Table(file)) = document.get_mut().get_mut("file").map(Spanned::get_mut)
    {
        *document.get_mut() = std::mem::take(file);
    }
    let (mut defaults, mut options) = (TableOptions::new(), BTreeMap::new());
    if let Some(DeValue::Table(all)) = document.get_mut().get_mut("defaults").map(Spanned::get_mut)
    {
        defaults = options::take(all);
    }
    if let Some(DeValue::Table(all)) = document.get_mut().get_mut("task").map(Spanned::get_mut) {
        for (name, task) in all {
            if let DeValue::Table(task) = task.get_mut() {
                options.insert(name.get_ref().to_string(), options::take(task));
            }
        }
    }
    let file = File::deserialize(toml::de::Deserializer::from(document))
        .map_err(|e| options::advise(wrong(e)))?;
    Ok(Parsed { source: source.clone(), file, defaults, options })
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
