//! Results besides what is printed: a log of the tasks, and a file for the output of each.

use std::collections::HashMap;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use filch_api::{Data, TaskResult, TaskState};
use filch_client::Values;
use filch_disk::{Spelling, links};
use filch_types::template::{Context as Placeholders, Part, Template};
use filch_types::{JobId, text};
use rustix::fs::{AtFlags, FileType, Mode, OFlags, Stat, fstat, mkdirat, openat, statat, unlinkat};
use rustix::io::Errno;

use super::Unshown;
use super::joblog::{Joblog, digest};
use crate::context::Context;
use crate::error::Error;
use crate::plan::Names;

/// Places where the results of a job are kept.
#[derive(Debug, Default)]
pub(crate) struct Keep {
    pub(crate) joblog: Option<Joblog>,
    pub(crate) unshown: Option<Unshown>,
    pub(crate) results: Option<ResultsDir>,
    /// True if commands are printed: to stdout, to stderr.
    pub(crate) commands: [bool; 2],
}

impl Keep {
    pub(crate) fn is_any(&self) -> bool {
        self.joblog.is_some() || self.results.is_some() || self.commands.contains(&true)
    }

    /// Writes the output of consecutive tasks that ended alike to its files, and adds them to the log.
    pub(crate) async fn result(
        &mut self,
        cx: &Context,
        job: JobId,
        values: &Values,
        r: &TaskResult,
    ) -> Result<(), Error> {
        if r.state == TaskState::Cancelled {
            // --resume runs them.
            return Ok(());
        }
        for task in r.task..r.task.saturating_add(r.count) {
            let seq = values.number(task).saturating_add(1);
            if let Some(dir) = &mut self.results {
                dir.write(cx, job, (seq, &values.of(task)), r).await?;
            }
            if let Some(log) = &mut self.joblog {
                let piece = || values.files(task).last().map(|file| file.blob);
                let comment = self.unshown.map(|what| what.comment(&values.of(task), piece()));
                log.line(seq, r, &(values.line(task) + &comment.unwrap_or_default()));
            }
        }
        Ok(())
    }
}

pub(super) fn unwritten(path: &Path, e: &std::io::Error) -> Error {
    Error::failed(
        format!("cannot write {}: {e}", path.display()),
        "the job is not affected: `filch ls` shows it. If this command has --joblog, the same with --resume writes what is missing",
    )
}

/// Directory with the output of each task, as GNU parallel lays it out.
#[derive(Debug)]
pub(crate) struct ResultsDir {
    /// Path with placeholders, or the directory.
    path: Template,
    /// True if the path names a file or a directory for each task.
    named: bool,
    /// The directories at its beginning that have no placeholder. Below them no link is followed: a task may have made it.
    top: PathBuf,
    /// Names of the sources; empty ones have a number.
    names: Vec<String>,
    written: Written,
    spelling: Spelling,
}

/// Paths that the jobs of one command have written.
#[derive(Clone, Debug, Default)]
pub(crate) struct Written(Arc<Mutex<Paths>>);

#[derive(Debug, Default)]
struct Paths {
    /// Digests of the paths and of the values of their tasks.
    digests: HashMap<u64, u64>,
    /// True once two tasks had one path.
    have_clashed: bool,
}

/// Maximum number of paths that are remembered. They take 70 MB.
const REMEMBERED: usize = 2_000_000;

impl ResultsDir {
    pub(crate) fn new(path: &str, names: &Names, written: Written) -> Result<Self, Error> {
        for (end, instead) in [(".csv", "--json"), (".tsv", "--joblog"), (".json", "--json")] {
            if path.ends_with(end) && !path.contains('{') {
                return Err(Error::usage(
                    format!("--results makes a directory, not a file such as `{path}`"),
                    &format!("{instead} gives a line for each task"),
                ));
            }
        }
        let path = names.template(path)?;
        let named = path.uses_value() || path.is_numbered();
        let begin = match path.0.first() {
            Some(Part::Text(text)) if path.0.len() == 1 => text,
            Some(Part::Text(text)) => {
                text.get(..text.rfind('/').map_or(0, |at| at + 1)).unwrap_or("")
            }
            _ => "",
        };
        let top = text::to_path(begin).into_owned();
        links::real(&Path::new(".").join(&top))
            .and_then(std::fs::create_dir_all)
            .map_err(|e| unwritten(&top, &e))?;
        Ok(Self {
            path,
            named,
            top,
            names: names.columns.clone(),
            written,
            spelling: Spelling::default(),
        })
    }

    /// Writes the output of the task with this number, from 1.
    pub(crate) async fn write(
        &mut self,
        cx: &Context,
        job: JobId,
        (seq, values): (u32, &[String]),
        r: &TaskResult,
    ) -> Result<(), Error> {
        let index = seq.saturating_sub(1);
        let path =
            self.path.expand_path(&Placeholders { values, index, ..Placeholders::default() });
        let literal: String = self
            .path
            .0
            .iter()
            .map(|part| match part {
                Part::Text(text) => text.as_str(),
                _ => "x",
            })
            .collect();
        let ups = |path: &str| path.split('/').filter(|part| *part == "..").count();
        if ups(&path) > ups(&literal) || path.starts_with('/') && !literal.starts_with('/') {
            return Err(Error::failed(
                format!("--results: a value leads out of the directory: `{path}`"),
                "{/} is the last part of a path",
            ));
        }
        let path = path.split('/').map(fitting).collect::<Vec<_>>().join("/");
        let files = if self.named && !path.ends_with('/') {
            ["", ".err", ".seq"].map(|end| text::to_path(&format!("{path}{end}")).into_owned())
        } else {
            let mut at = text::to_path(&path).into_owned();
            for (name, value) in self.sorted(values).into_iter().filter(|_| !self.named) {
                at.push(text::to_path(&fitting(&escaped(&name))));
                at.push(text::to_path(&fitting(&escaped(value))));
            }
            ["stdout", "stderr", "seq"].map(|name| at.join(name))
        };
        if (self.named || values.is_empty()) && self.clashes(&files, (seq, values)) {
            cx.warn(format_args!(
                "filch: --results: several tasks have the path `{path}` or one of its files, and only the last one stays; {{#}} in it keeps them apart"
            ));
        }
        let [stdout, stderr, number] = &files;
        self.stream(cx, job, [&r.stdout.kept, &r.value], stdout).await?;
        self.stream(cx, job, [&r.stderr.kept, &Data::default()], stderr).await?;
        let written = self.create(number).and_then(|mut file| {
            file.write_all(seq.to_string().as_bytes())?;
            filch_disk::confirm_writes(file)
        });
        written.map_err(|e| unwritten(number, &e))
    }

    /// Notes the files of a task. Returns true for the first one that a task with other values had before. Pieces of --pipe
    /// have no values, and all differ.
    fn clashes(&mut self, files: &[PathBuf; 3], (seq, values): (u32, &[String])) -> bool {
        let mut all = self.written.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.have_clashed || all.digests.len() >= REMEMBERED {
            return false;
        }
        let of = if values.is_empty() { seq.into() } else { digest(values.join("\0").as_bytes()) };
        let key = |path: &Path| {
            let plain = PathBuf::from_iter(path.iter().filter(|part| *part != "."));
            digest(plain.as_os_str().as_encoded_bytes())
        };
        // Only the file of stdout is remembered; the names of the others follow from it.
        let stdout = &files[0];
        let is_like_other = stdout.extension().is_some_and(|end| end == "err" || end == "seq");
        let owner = is_like_other.then(|| stdout.with_extension(""));
        let is_taken = |path: &PathBuf| all.digests.get(&key(path)).is_some_and(|by| *by != of);
        all.have_clashed = files.iter().chain(&owner).any(is_taken);
        all.digests.insert(key(stdout), of);
        all.have_clashed
    }

    /// Opens an empty file below `top`, and makes the directories on the way.
    fn create(&mut self, path: &Path) -> std::io::Result<File> {
        let (dir, all) = (OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::from(0o777));
        let mut below = path.strip_prefix(&self.top).unwrap_or(path).iter();
        let top = links::open(&Path::new(".").join(&self.top), dir)?;
        if let Some(other) = self.spelling.other(&top, below.as_path()) {
            return Err(std::io::Error::other(format!(
                "this file system ignores capitals, and has `{}`, which stays; {{#}} in --results keeps tasks apart",
                other.display()
            )));
        }
        let name = below.next_back().unwrap_or_default();
        let opened = || {
            let mut at = top;
            for part in below.by_ref() {
                mkdirat(&at, part, all)
                    .or_else(|e| if e == Errno::EXIST { Ok(()) } else { Err(e) })?;
                at = openat(&at, part, dir | OFlags::NOFOLLOW, all)?;
            }
            let mut new = OFlags::WRONLY | OFlags::CREATE | OFlags::TRUNC | OFlags::CLOEXEC;
            // Its owner could read the output, whatever the umask is.
            let is_foreign = |old: Stat| {
                old.st_uid != rustix::process::geteuid().as_raw()
                    && FileType::from_raw_mode(old.st_mode) == FileType::RegularFile
            };
            if statat(&at, name, AtFlags::SYMLINK_NOFOLLOW).is_ok_and(is_foreign) {
                unlinkat(&at, name, AtFlags::empty()).map_err(|_| Errno::EXIST)?;
                new |= OFlags::EXCL;
            }
            let file =
                openat(&at, name, new | OFlags::NOFOLLOW | OFlags::NONBLOCK, Mode::from(0o666))?;
            match FileType::from_raw_mode(fstat(&file)?.st_mode) {
                FileType::Fifo => Err(Errno::NXIO),
                _ => Ok(file),
            }
        };
        opened().map(File::from).map_err(|e| match e {
            Errno::LOOP | Errno::NOTDIR => {
                std::io::Error::other("a symbolic link or a file is in the way")
            }
            Errno::EXIST => std::io::Error::other("a file of another user is in the way"),
            Errno::NXIO => std::io::Error::other("a named pipe or a socket is in the way"),
            e => e.into(),
        })
    }

    /// Returns the values with the names of their sources, in the order of the numbers that these begin
    /// with, and then of the names.
    fn sorted<'a>(&self, values: &'a [String]) -> Vec<(String, &'a String)> {
        let name = |n: usize| self.names.get(n).filter(|name| !name.is_empty()).cloned();
        let named = values.iter().enumerate();
        let mut named: Vec<_> = named
            .map(|(n, value)| (name(n).unwrap_or_else(|| (n + 1).to_string()), value))
            .collect();
        named.sort_by_cached_key(|(name, _)| {
            let digits = name.split(|c: char| !c.is_ascii_digit()).next().unwrap_or_default();
            (digits.parse().unwrap_or(0u64), name.clone())
        });
        named
    }

    /// Writes a stream of a task into a file, and behind it the result of a worker or function.
    async fn stream(
        &mut self,
        cx: &Context,
        job: JobId,
        from: [&Data; 2],
        to: &Path,
    ) -> Result<(), Error> {
        let bad = |e: std::io::Error| unwritten(to, &e);
        let mut file = self.create(to).map_err(bad)?;
        let copied = async {
            for data in from.into_iter().filter(|data| **data != Data::default()) {
                let mut chunks = cx.client.data(data, job).await?;
                while let Some(chunk) = chunks.next().await? {
                    file.write_all(&chunk).map_err(bad)?;
                }
                filch_disk::confirm_writes(&file).map_err(bad)?;
            }
            Ok(())
        };
        let copied = copied.await;
        if copied.is_err() && to.is_file() {
            // Half an output looks like a whole one. That it is missing, the error says.
            let _ = std::fs::remove_file(to);
        }
        copied
    }
}

/// Maximum length of a name in bytes, so that a file system takes it with `.err` at its end.
const MAX_NAME: usize = 251;

/// Returns a name that is not too long. A digest distinguishes those that begin and end alike.
fn fitting(name: &str) -> String {
    if text::to_bytes(name).len() <= MAX_NAME {
        return name.to_owned();
    }
    let (begin, _) = name.split_at(name.floor_char_boundary(200));
    let (_, end) = name.split_at(name.ceil_char_boundary(name.len() - 16));
    format!("{begin}~{:016x}~{end}", digest(name.as_bytes()))
}

/// Returns a value as the name of a directory.
fn escaped(value: &str) -> String {
    let mut out = String::from(if matches!(value, "." | "..") { "\\" } else { "" });
    for c in value.chars() {
        match c {
            '\\' => out.push_str(r"\\"),
            '/' => out.push_str(r"\_"),
            '\t' => out.push_str(r"\t"),
            c => out.push(c),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_as_names_of_directories() {
        assert_eq!(escaped("a/b\\c\td"), r"a\_b\\c\td");
        assert_eq!(escaped(".."), r"\..");
        let long = |end: &str| fitting(&format!("{}{end}", "é".repeat(200)));
        assert!(long("1.log").len() <= MAX_NAME && long("1.log").ends_with("1.log"));
        assert_ne!(long("1 and a long end.log"), long("2 and a long end.log"));
    }
}
