//! Input files. Each is checked and read once, even if many tasks name it in different ways.

use std::cell::LazyCell;
use std::collections::{BTreeSet, HashMap};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use filch_types::paths::{PathError, normalise};
use filch_types::template::{Context, Template, TemplateError};
use filch_types::text;
use rustix::fs::Access;

/// Maximum number and size of the files in a directory that goes along without being asked for.
const MOST_FILES: u64 = 10_000;
const MOST_BYTES: u64 = 1 << 30;

/// Input file that is sent with the job.
#[derive(Clone, Debug)]
pub(super) struct InputFile {
    pub(super) path: Template,
    /// Name in the task's directory, if one was given.
    pub(super) name: Option<Template>,
}

impl InputFile {
    /// Parses `PATH` or `PATH=NAME`, unless the name is given separately. The path itself may
    /// contain a `=`: the files of the first task show which of the two is meant.
    pub(super) fn parse(
        text: &str,
        name: Option<&str>,
        first: &Context<'_>,
    ) -> Result<Self, TemplateError> {
        let exists = |path: &str| {
            Template::parse(path).is_ok_and(|t| text::to_path(&t.expand_path(first)).exists())
        };
        let (path, name) = match name {
            Some(name) => (text, Some(name)),
            None if exists(text) => (text, None),
            None => text
                .rmatch_indices('=')
                .map(|(at, _)| (&text[..at], Some(&text[at + 1..])))
                .find(|(path, _)| exists(path))
                .unwrap_or((text, None)),
        };
        Ok(Self { path: Template::parse(path)?, name: name.map(Template::parse).transpose()? })
    }
    /// Returns the templates of the path and of the name.
    pub(super) fn templates(&self) -> impl Iterator<Item = &Template> {
        std::iter::once(&self.path).chain(&self.name)
    }
    /// Returns true if it differs between tasks.
    pub(super) fn varies(&self) -> bool {
        self.templates().any(Template::varies)
    }
    /// Returns the input's path here, and its path in the task's directory or the reason why it has
    /// none.
    pub(super) fn of(&self, cx: &Context<'_>) -> (String, Result<String, String>) {
        let path = self.path.expand_path(cx);
        let at = match &self.name {
            Some(name) => named(&name.expand_path(cx), &path),
            None => place(&path),
        };
        (path, at)
    }
}

/// Device, inode, length and time of the last change. Some network file systems use the same
/// numbers on several disks.
type Same = (u64, u64, u64, i64, i64);

/// The distinct input files of a job.
#[derive(Clone, Debug, Default)]
pub(super) struct Files {
    /// Number of each file by the given path.
    known: HashMap<String, u32>,
    /// Number of each file by its identity: `a` and `./a` are the same file.
    same: HashMap<Same, u32>,
    /// Paths as first given; directories end with `/`.
    paths: Vec<String>,
    /// Number and size of the files that were found by `find_along`.
    pub(super) along: (u64, u64),
    /// Directories that were found there, but stay here: they have too many files or bytes, or something that
    /// cannot be sent.
    pub(super) too_large: BTreeSet<String>,
    /// The first file that was found there and cannot be read, with the reason.
    pub(super) unreadable: Option<(String, String)>,
}

impl Files {
    /// Returns the number of a file or directory. A new one must exist and be readable.
    pub(super) fn find(&mut self, path: &str) -> Result<u32, String> {
        if let Some(n) = self.known.get(path) {
            return Ok(*n);
        }
        let (file, is_dir) = look(&text::to_path(path))?;
        let next = u32::try_from(self.paths.len()).map_err(|_| "is one too many".to_owned())?;
        let n = *self.same.entry(file).or_insert(next);
        if n == next {
            let end = if is_dir && !path.ends_with('/') { "/" } else { "" };
            self.paths.push(format!("{path}{end}"));
        }
        self.known.insert(path.to_owned(), n);
        Ok(n)
    }
    /// Returns true for a readable file or directory that a task names, and gives it a number, unless it is
    /// too large to go along unasked. `old` returns what is left out of a directory.
    pub(super) fn find_along(
        &mut self,
        path: &str,
        fault: &filch_disk::FirstFault,
        old: impl FnOnce() -> BTreeSet<PathBuf>,
    ) -> bool {
        if self.known.contains_key(path) || self.too_large.contains(path) {
            return self.known.contains_key(path);
        }
        if !is_there(path) {
            return false;
        }
        let here = text::to_path(path);
        let meta = fault.watch(&here, here.metadata()).ok();
        let (before, mut size) = (self.paths.len(), (1, meta.as_ref().map_or(0, |m| m.len())));
        if meta.is_some_and(|meta| meta.is_dir()) {
            size = (0, 0);
            let top = whole(path).canonicalize().unwrap_or_default();
            if !measure(&whole(path), &top, &old(), &mut size) {
                self.too_large.insert(path.to_owned());
                return false;
            }
        }
        if let Err(why) = self.find(path) {
            self.unreadable.get_or_insert((path.to_owned(), why));
            return false;
        }
        if self.paths.len() > before {
            self.along = (self.along.0 + size.0, self.along.1.saturating_add(size.1));
        }
        true
    }
    /// Returns the number that `find` assigned.
    pub(super) fn get(&self, path: &str) -> Option<u32> {
        self.known.get(path).copied()
    }
    /// Returns true if an input is a directory.
    pub(super) fn is_directory(&self, path: &str) -> bool {
        let found = self.get(path).and_then(|n| self.paths.get(n as usize));
        found.is_some_and(|path| path.ends_with('/'))
    }
    /// Returns true if nothing is at this path, or the input with this number.
    pub(super) fn is_free_for(&self, path: &Path, number: u32) -> bool {
        let is_it = |(file, _)| self.same.get(&file) == Some(&number);
        path.symlink_metadata().is_err() || look(path).is_ok_and(is_it)
    }
    /// Returns the first symbolic link that leads to an input, but not within one. Tasks have two files then.
    pub(super) fn link_between(&self) -> Option<PathBuf> {
        let inputs =
            || self.known.keys().map(|path| text::to_path(path).components().collect::<PathBuf>());
        let real = LazyCell::new(|| {
            let plain = inputs().filter(|path| !path.is_symlink());
            plain.filter_map(|path| path.canonicalize().ok()).collect::<BTreeSet<_>>()
        });
        let is_split = |link: &PathBuf| {
            let Ok(to) = link.canonicalize() else { return false };
            let from = link.with_file_name(".").canonicalize().unwrap_or_default();
            let text = link.read_link().unwrap_or_default();
            let up = text.iter().filter(|name| *name == "..").count();
            let stays_in = |inner: &Path| text.is_relative() && up <= inner.iter().count();
            to.ancestors()
                .filter(|path| real.contains(*path))
                .last()
                .is_some_and(|input| !from.strip_prefix(input).is_ok_and(stays_in))
        };
        inputs().flat_map(links).filter(is_split).min()
    }
    /// Returns the paths as first given, by number; directories end with `/`.
    pub(super) fn paths(&self) -> &[String] {
        &self.paths
    }
}

/// Returns the symbolic links at or below a path, among its first entries.
fn links(top: PathBuf) -> Vec<PathBuf> {
    let kind = top.symlink_metadata().map(|meta| meta.file_type());
    let (mut open, mut found) = (vec![(top, kind)], Vec::new());
    for _ in 0..MOST_FILES {
        match open.pop() {
            Some((path, Ok(kind))) if kind.is_symlink() => found.push(path),
            Some((path, Ok(kind))) if kind.is_dir() => {
                let entries = path.read_dir().into_iter().flatten().flatten();
                open.extend(entries.map(|entry| (entry.path(), entry.file_type())));
            }
            Some(_) => {}
            None => break,
        }
    }
    found
}

/// Returns true for a file, a directory, a link whose target cannot be reached, and what a fault of the disk hides.
pub(super) fn is_there(path: &str) -> bool {
    let path = text::to_path(path);
    path.metadata().map_or_else(
        |e| filch_disk::is_fault(&e) || path.is_symlink(),
        |meta| meta.is_file() || meta.is_dir(),
    )
}

/// Returns the absolute path of a name, without `.` in it.
pub(super) fn whole(name: &str) -> PathBuf {
    crate::working_dir().unwrap_or_default().join(text::to_path(name)).components().collect()
}

/// Adds the number and size of the files in a directory, except `old` ones. Returns false if it has too many, or
/// something that cannot be sent. What a link leads to counts unless it is below `top`.
fn measure(dir: &Path, top: &Path, old: &BTreeSet<PathBuf>, sum: &mut (u64, u64)) -> bool {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter(|entry| !old.contains(&entry.path())).all(|entry| {
        let (path, is_link) = (entry.path(), entry.file_type().is_ok_and(|kind| kind.is_symlink()));
        if is_link && path.canonicalize().is_ok_and(|real| real.starts_with(top)) {
            return true;
        }
        let Ok(meta) = path.metadata() else { return false };
        // Links count as files, so that those in a circle come to an end.
        sum.0 += u64::from(is_link || meta.is_file());
        sum.1 = sum.1.saturating_add(if meta.is_file() { meta.len() } else { 0 });
        (sum.0 <= MOST_FILES && sum.1 <= MOST_BYTES)
            && (meta.is_file() || meta.is_dir() && measure(&path, top, old, sum))
    })
}

/// Returns the identity of a readable file or directory, and whether it is a directory.
fn look(path: &Path) -> Result<(Same, bool), String> {
    let meta = match std::fs::metadata(path) {
        Ok(meta) => meta,
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => {
            return Err(
                if path.is_symlink() { "is a link to nothing" } else { "does not exist" }.into()
            );
        }
        Err(e) => return Err(format!("cannot be read: {e}")),
    };
    if !meta.is_file() && !meta.is_dir() {
        return Err("is neither a file nor a directory".into());
    }
    rustix::fs::access(path, Access::READ_OK)
        .map_err(|e| format!("cannot be read: {}", std::io::Error::from(e)))?;
    let same = (meta.dev(), meta.ino(), meta.len(), meta.mtime(), meta.mtime_nsec());
    Ok((same, meta.is_dir()))
}

/// Returns the place of an input in the task's directory: the same relative path, or its own name
/// if it comes from elsewhere.
fn place(path: &str) -> Result<String, String> {
    match normalise(path) {
        Ok(inside) => Ok(inside),
        // The input is the whole working directory.
        Err(PathError::Empty) if !path.is_empty() => Ok(".".into()),
        Err(_) => own_name(path),
    }
}

/// Returns the place of an input that was given a name: that path, or a path in that directory if
/// the name ends with `/`.
fn named(name: &str, path: &str) -> Result<String, String> {
    let name = match name.strip_suffix('/') {
        Some(dir) => format!("{dir}/{}", own_name(path)?),
        None => name.to_owned(),
    };
    match normalise(&name) {
        Err(PathError::Empty) if !name.is_empty() => Ok(".".into()),
        other => other.map_err(|e| format!("has no place: {e}")),
    }
}

fn own_name(path: &str) -> Result<String, String> {
    let name = Path::new(path).file_name().and_then(|n| n.to_str());
    name.map(str::to_owned)
        .ok_or_else(|| format!("has no name of its own; give it one: `{path}=NAME`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places() {
        for (path, want) in [
            ("a/b.txt", "a/b.txt"),
            ("./a//b", "a/b"),
            ("/etc/passwd", "passwd"),
            ("../up/x/", "x"),
            ("a/../../x", "x"),
            (".", "."),
            ("./", "."),
        ] {
            assert_eq!(place(path).as_deref(), Ok(want), "{path}");
        }
        assert!(place("/").is_err() && place("..").is_err() && place("").is_err());
        for (name, path, want) in
            [("t.csv", "../a.csv", "t.csv"), ("d/", "../a.csv", "d/a.csv"), (".", "../d", ".")]
        {
            assert_eq!(named(name, path).as_deref(), Ok(want), "{path}={name}");
        }
        assert!(named("../x", "a").is_err() && named("", "a").is_err());
    }
}
