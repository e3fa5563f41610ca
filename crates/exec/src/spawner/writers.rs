//! Finds processes that a program left behind and that may still write to the outputs of its task.
//!
//! A writer is a process that has a declared output, or the task's stdout or stderr, open for
//! writing. Examples are the last stage of `producer > >(sort > out)` and everything that a shell
//! put into the background. A process in a session of its own is a daemon (a master connection of
//! ssh, agents, build servers). Daemons often keep a stdout that they never write to, so their
//! stdout and stderr do not count. Files besides the outputs do not count either: the directory is
//! the home of the task's programs, and daemons keep their state there.

use std::fmt;
use std::fs;
use std::os::fd::BorrowedFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use filch_types::text;

use crate::procs::{self, Proc};

/// Maximum number of file descriptors that are checked for one process. Beyond it, a writer may be
/// missed.
const MAX_FILES: usize = 4096;
/// Maximum number of searches in a row among processes that come and go.
const MAX_SEARCHES: usize = 16;

/// Files that are kept of a task.
pub(super) struct KeptFiles {
    /// Device and inode of stdout and stderr.
    logs: [(u64, u64); 2],
    dir: PathBuf,
    /// Paths of the declared outputs, or of directories that they are in.
    outputs: Vec<PathBuf>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Writer {
    name: String,
    pid: i32,
    file: String,
}

impl fmt::Display for Writer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` (process {}) has {} open for writing", self.name, self.pid, self.file)
    }
}

impl KeptFiles {
    /// Creates the search for a task in `dir` with `logs` as its stdout and stderr.
    pub(super) fn new(dir: &Path, logs: [BorrowedFd<'_>; 2], outputs: &[String]) -> Self {
        #[allow(clippy::unnecessary_cast)] // its types differ between systems
        let file = |f| rustix::fs::fstat(f).map_or((0, 0), |s| (s.st_dev as u64, s.st_ino as u64));
        let outputs = outputs.iter().map(|o| dir.join(fixed(o))).collect();
        Self { logs: logs.map(file), dir: dir.to_owned(), outputs }
    }

    /// Creates the search for writers of any file.
    pub(super) fn any() -> Self {
        Self { logs: Default::default(), dir: PathBuf::new(), outputs: vec![PathBuf::new()] }
    }

    /// Returns a descendant of this process that may still write to the outputs.
    pub(super) fn writer(&self) -> Option<Writer> {
        let (me, mut before) = (std::process::id(), None);
        // One may fork and end during a search, so it takes two that find the same processes.
        for _ in 0..MAX_SEARCHES {
            let all = procs::all();
            let own = all.iter().find(|p| u32::try_from(p.pid) == Ok(me)).map_or(0, |p| p.session);
            let left = procs::descendants(&all, me);
            let mut alive = left.iter().filter(|p| !p.zombie);
            let found = alive.find_map(|p| self.held_by(p, p.session != own));
            let now = Some(Vec::from_iter(left.iter().map(|p| (p.pid, p.zombie))));
            if found.is_some() || now == before {
                return found;
            }
            before = now;
        }
        None
    }

    fn held_by(&self, p: &Proc, daemon: bool) -> Option<Writer> {
        // The process belongs to another user or has ended. Nothing is known about it, and nothing
        // could be done.
        let files = fs::read_dir(format!("/proc/{}/fd", p.pid)).ok()?.flatten().take(MAX_FILES);
        let mut held = files.filter_map(|fd| {
            let log = || {
                let meta = fs::metadata(fd.path()).ok().filter(|_| !daemon)?;
                let which = self.logs.iter().position(|l| *l == (meta.dev(), meta.ino()))?;
                Some(["its stdout", "its stderr"].get(which)?.to_string())
            };
            let output = || {
                let path = fs::read_link(fd.path()).ok()?;
                self.outputs.iter().find(|o| path.starts_with(o))?;
                let kind = fs::metadata(fd.path()).ok()?.file_type();
                (path.is_absolute() && !kind.is_char_device()).then_some(())?;
                Some(format!("`{}`", path.strip_prefix(&self.dir).ok()?.display()))
            };
            let file = log().or_else(output)?;
            let number = fd.file_name().to_str()?.parse().ok()?;
            procs::writes(p.pid, number).then_some(file)
        });
        let file = held.next()?;
        Some(Writer { name: procs::name(p.pid), pid: p.pid, file })
    }
}

/// Returns the part of a path before the first component with a wildcard.
fn fixed(output: &str) -> PathBuf {
    let known = output.split('/').take_while(|part| !part.contains(['*', '?', '[', '{']));
    known.map(text::to_path).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_is_any_file_in_its_directory() {
        assert_eq!(fixed("a/b.txt"), Path::new("a/b.txt"));
        assert_eq!(fixed("plots/*.png"), Path::new("plots"));
        assert_eq!(fixed("*.png"), Path::new(""));
    }
}
