//! Takes files and directories out of the directory of a task that has ended, without following any symbolic link on the way to them.

use std::fs::{self, File};
use std::io::{self, BufWriter, Read, Write};
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use filch_disk::Stoppable;
use filch_types::limits;
use filch_types::result::OutFile;
use filch_types::{Cause, Content, Mode, TaskOutput, text};
use rustix::fs::{AtFlags, FileType, Mode as Bits, OFlags, ResolveFlags, Stat, openat2};
use rustix::io::Errno;

use crate::dirs::new_file;
use crate::executor::{Attempt, Fault};
use crate::host::{Host, HostError};
use crate::slot::Slot;
use crate::tree::{self, Outside, Selection, Sparse, TreeError};

/// The reason why outputs were not collected.
#[derive(Debug)]
pub(crate) enum CollectError {
    /// The output is missing or cannot be taken, which is the fault of the task.
    Task(Cause),
    /// The node is at fault.
    Fault(Fault),
}

impl CollectError {
    pub(crate) fn missing(path: &str) -> Self {
        Self::Task(Cause::OutputMissing(path.to_owned()))
    }
}

impl From<Fault> for CollectError {
    fn from(fault: Fault) -> Self {
        Self::Fault(fault)
    }
}

/// Fails with an output that cannot travel.
pub(crate) fn odd<T>(why: String) -> Result<T, CollectError> {
    Err(CollectError::Task(Cause::OutputUnusable(why)))
}

/// Returns the number of inline bytes that the next output of a result may have.
pub(crate) fn inline_left(output: &TaskOutput) -> usize {
    inline_room(output).min(limits::INLINE_OUTPUT)
}

/// Returns the number of inline bytes that a result still has room for.
fn inline_room(output: &TaskOutput) -> usize {
    limits::INLINE_RESULT.saturating_sub(
        [&output.stdout.kept, &output.stderr.kept].into_iter().map(inline_len).sum::<usize>()
            + output.files.iter().map(|f| inline_len(&f.content)).sum::<usize>(),
    )
}

fn inline_len(c: &Content) -> usize {
    match c {
        Content::Inline(b) => b.len(),
        Content::Blob(..) => 0,
    }
}

/// Treatment of a long file in the directory of a task.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Take {
    Move,
    /// It stays for other outputs.
    Copy,
}

/// The open directory of a task that has ended, and the store that its outputs go to. Paths are normalised.
pub(crate) struct Collector<'a> {
    pub(crate) dir: &'a Path,
    pub(crate) fd: BorrowedFd<'a>,
    host: &'a dyn Host,
    /// The slot of the task. Once that is stopped, nobody waits for the outputs, which may take minutes to read.
    slot: &'a Slot,
    /// Inline bytes that the result still has room for.
    room: usize,
}

impl<'a> Collector<'a> {
    /// Returns the collector for a result that has `output` so far. `None` if the task has no directory.
    pub(crate) fn of(
        attempt: &'a Attempt<'_>,
        host: &'a dyn Host,
        output: &TaskOutput,
    ) -> Option<Self> {
        let (dir, fd) = attempt.workspace.opened()?;
        Some(Self { dir, fd, host, slot: attempt.control.slot, room: inline_room(output) })
    }

    /// Returns true if there is a directory of this path.
    pub(crate) fn is_directory(&self, path: &str) -> Result<bool, Fault> {
        let found = if_there(path, open_anyhow(self.fd, path))?;
        Ok(found.is_some_and(|(_, stat, _)| {
            FileType::from_raw_mode(stat.st_mode) == FileType::Directory
        }))
    }

    /// Returns the regular file at `from` as the output `path`, or `None` if there is none.
    pub(crate) fn file(
        &mut self,
        path: &str,
        from: &str,
        take: Take,
    ) -> Result<Option<OutFile>, Fault> {
        let Some((mut file, len, mode)) = if_there(from, open(self.fd, from))? else {
            return Ok(None);
        };
        let content = if len <= self.inline_max() as u64 {
            let mut bytes = vec![0; len as usize];
            let Some(()) = if_there(from, file.read_exact(&mut bytes))? else { return Ok(None) };
            Content::Inline(bytes)
        } else {
            let at = if take == Take::Copy {
                let copied =
                    new_file(&self.beside()).and_then(|mut to| io::copy(&mut file, &mut to));
                copied.map_err(|e| Fault::once(format!("output `{from}`: {e}")))?;
                self.beside()
            } else {
                // The file is moved out of its directory, which may be read-only. If that fails, it is copied.
                let _ = unlock(self.fd, from);
                self.dir.join(text::to_path(from))
            };
            drop(file);
            self.keep(&at).map_err(|e| match e {
                HostError::Io(why) => HostError::Io(format!("output `{from}`: {why}")),
                e => e,
            })?
        };
        Ok(Some(self.output(path.to_owned(), reachable(self.fd, from, mode), content)))
    }

    /// Returns the whole directory at `from` as the output `path`.
    pub(crate) fn directory(
        &mut self,
        path: &str,
        from: &str,
    ) -> Result<Option<OutFile>, CollectError> {
        let at = self.dir.join(text::to_path(from));
        let found = self.pack(&at, &text::to_path(path), Selection::ALL)?;
        let fd = self.fd;
        Ok(found.map(|(mode, all)| self.output(format!("{path}/"), reachable(fd, from, mode), all)))
    }

    /// Returns the selected and the removed entries of the task's directory, or `None` if there are none.
    pub(crate) fn selected(
        &mut self,
        some: Selection<'_>,
    ) -> Result<Option<OutFile>, CollectError> {
        let found = self.pack(self.dir, Path::new(""), some)?;
        Ok(found.map(|(mode, content)| self.output("./".to_owned(), mode, content)))
    }

    /// Packs and stores the directory `at`, which messages call `inner`. Returns `None` if nothing in the task's directory itself is selected.
    fn pack(
        &self,
        at: &Path,
        inner: &Path,
        some: Selection<'_>,
    ) -> Result<Option<(Mode, Content)>, CollectError> {
        let archive = self.beside();
        let io = |e: std::io::Error| {
            filch_disk::note_if_full(&e);
            CollectError::Fault(Fault::once(format!("cannot pack an output: {e}")))
        };
        let written = new_file(&archive).map_err(TreeError::from).and_then(|file| {
            let is_stopped = &|| self.slot.is_stopped();
            let mut file = BufWriter::new(Stoppable { to: Sparse(&file), is_stopped });
            let entries = tree::pack_changes(at, Outside::Within(self.dir), some, &mut file)?;
            file.flush()?;
            Ok(entries)
        });
        let kept = match written {
            Ok(0) if inner == Path::new("") => Ok(None),
            Ok(_) => {
                let kept = self.keep(&archive);
                kept.map(Some).map_err(|e| CollectError::Fault(e.into()))
            }
            Err(TreeError::Odd { path, why }) => {
                odd(format!("`{}` {why}", inner.join(path).display()))
            }
            Err(TreeError::TooMany) => {
                odd(format!("`{}` has {}", inner.display(), TreeError::TooMany))
            }
            Err(TreeError::Io { source, .. } | TreeError::Archive(source)) => Err(io(source)),
        };
        match fs::remove_file(&archive) {
            // The archive was moved into the store.
            Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(io(e)),
            _ => {}
        }
        let mode = Mode::of(fs::metadata(at).map_err(io)?.mode());
        Ok(kept?.map(|content| (mode, content)))
    }

    fn keep(&self, file: &Path) -> Result<Content, HostError> {
        self.host.keep(file, self.inline_max(), &|| self.slot.is_stopped())
    }

    /// Returns the place for an archive or a copy: beside the task's directory, so that it is no part of it.
    fn beside(&self) -> PathBuf {
        self.dir.with_extension("tar")
    }

    fn inline_max(&self) -> usize {
        self.room.min(limits::INLINE_OUTPUT)
    }

    fn output(&mut self, path: String, mode: Mode, content: Content) -> OutFile {
        self.room = self.room.saturating_sub(inline_len(&content));
        OutFile { path, mode, content }
    }
}

/// Returns `None` for an error that the task has caused. One of the node does not tell that an output is missing.
fn if_there<T>(path: &str, read: io::Result<T>) -> Result<Option<T>, Fault> {
    filch_disk::if_there(read).map_err(|e| Fault::once(format!("output `{path}`: {e}")))
}

/// Opens a regular file, whatever its permissions. Returns it with its length and mode.
fn open(dir: BorrowedFd<'_>, path: &str) -> io::Result<(File, u64, Mode)> {
    let (file, stat, mode) = open_anyhow(dir, path)?;
    if FileType::from_raw_mode(stat.st_mode) != FileType::RegularFile {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    Ok((file.into(), u64::try_from(stat.st_size).unwrap_or(0), mode))
}

/// Opens a file or directory, whatever its permissions. Returns it with its former mode.
fn open_anyhow(dir: BorrowedFd<'_>, path: &str) -> io::Result<(OwnedFd, Stat, Mode)> {
    let (file, mode) = match open_beneath(dir, path) {
        Err(e) if e.kind() == io::ErrorKind::PermissionDenied => {
            let mode = unlock(dir, path)?;
            (open_beneath(dir, path)?, Some(mode))
        }
        other => (other?, None),
    };
    let stat = rustix::fs::fstat(&file)?;
    Ok((file, stat, mode.unwrap_or(Mode::of(stat.st_mode))))
}

/// Returns permission bits without those of the group and of others if they cannot enter a
/// directory of this mode. They had no access to its content, and must get none elsewhere.
pub(crate) fn within(bits: u32, dir_mode: u32) -> u32 {
    let shut = [(0o010, 0o070), (0o001, 0o007)].into_iter().filter(|(x, _)| dir_mode & x == 0);
    shut.fold(bits, |bits, (_, who)| bits & !who)
}

/// Returns the permissions that had an effect, given the directories on the way to a path.
fn reachable(dir: BorrowedFd<'_>, path: &str, mode: Mode) -> Mode {
    let parents = path.match_indices('/').filter_map(|(at, _)| path.get(..at));
    let bits = parents.fold(mode.bits(), |bits, parent| {
        let parent = text::to_path(parent);
        let stat = rustix::fs::statat(dir, &*parent, AtFlags::SYMLINK_NOFOLLOW);
        within(bits, stat.map_or(0, |s| s.st_mode))
    });
    Mode::of(bits)
}

/// Gives this user all permissions on the directories that lead to a file, and the permission to
/// read the file. Returns the former mode of the file. No process of the task is left that could
/// change anything in the meantime.
fn unlock(dir: BorrowedFd<'_>, path: &str) -> io::Result<Mode> {
    rustix::fs::fchmod(dir, Bits::RWXU)?;
    let (at, name) = parent(dir, path, |at, part| permit(at, part, Bits::RWXU).map(drop))?;
    permit(&at, name, Bits::RUSR)
}

/// Adds permissions to a file or directory that is not a link. Returns its former mode.
fn permit(dir: &OwnedFd, name: &str, more: Bits) -> io::Result<Mode> {
    let name = &*text::to_path(name);
    let stat = rustix::fs::statat(dir, name, AtFlags::SYMLINK_NOFOLLOW)?;
    if FileType::from_raw_mode(stat.st_mode) == FileType::Symlink {
        return Err(Errno::LOOP.into());
    }
    let have = Bits::from_raw_mode(stat.st_mode);
    if !have.contains(more) {
        rustix::fs::chmodat(dir, name, have | more, AtFlags::empty())?;
    }
    Ok(Mode::of(stat.st_mode))
}

// Without `NONBLOCK`, opening a pipe would wait for a writer.
const FLAGS: OFlags =
    OFlags::RDONLY.union(OFlags::NONBLOCK).union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// Opens a file or directory without following any link.
fn open_beneath(dir: BorrowedFd<'_>, path: &str) -> io::Result<OwnedFd> {
    let how = ResolveFlags::NO_SYMLINKS | ResolveFlags::BENEATH;
    if let Ok(opened) = openat2(dir, &*text::to_path(path), FLAGS, Bits::empty(), how) {
        return Ok(opened);
    }
    // Linux before 5.6 lacks that call.
    let (at, name) = parent(dir, path, |_, _| Ok(()))?;
    Ok(rustix::fs::openat(&at, &*text::to_path(name), FLAGS, Bits::empty())?)
}

/// Opens the directory of a path, one component at a time, so that no link is followed. Calls
/// `before` with each of them. Returns the last component, too.
fn parent<'p>(
    dir: BorrowedFd<'_>,
    path: &'p str,
    before: impl Fn(&OwnedFd, &str) -> io::Result<()>,
) -> io::Result<(OwnedFd, &'p str)> {
    let mut at = dir.try_clone_to_owned()?;
    let (parents, name) = path.rsplit_once('/').unwrap_or(("", path));
    for part in parents.split('/').filter(|p| !p.is_empty()) {
        before(&at, part)?;
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        at = rustix::fs::openat(&at, &*text::to_path(part), flags, Bits::empty())?;
    }
    Ok((at, name))
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn an_output_that_the_node_cannot_open_is_not_missing() {
        let after = |errno: Errno| if_there::<()>("out", Err(errno.into()));
        assert!(matches!(after(Errno::NOENT), Ok(None)));
        assert!(after(Errno::MFILE).is_err() && after(Errno::IO).is_err());
    }

    #[test]
    fn links_are_refused_and_rights_are_not_in_the_way() {
        let base = tempfile::tempdir().unwrap();
        let dir = base.path();
        std::fs::create_dir(dir.join("d")).unwrap();
        std::fs::write(dir.join("d/f"), "x").unwrap();
        std::os::unix::fs::symlink("f", dir.join("d/link")).unwrap();
        std::os::unix::fs::symlink("d", dir.join("dlink")).unwrap();
        rustix::fs::mknodat(rustix::fs::CWD, dir.join("pipe"), FileType::Fifo, Bits::RUSR, 0)
            .unwrap();
        let at = File::open(dir).unwrap();
        for (path, good) in
            [("d/f", true), ("d/link", false), ("dlink/f", false), ("d/none", false)]
        {
            assert_eq!(open_beneath(at.as_fd(), path).is_ok(), good, "{path}");
        }
        // Root can read everything in any case.
        for locked in [(0o000, "d/f"), (0o555, "d"), (0o000, "d"), (0o000, "")] {
            let mode = PermissionsExt::from_mode(locked.0);
            std::fs::set_permissions(dir.join(locked.1), mode).unwrap();
        }
        let (_, len, mode) = open(at.as_fd(), "d/f").unwrap();
        assert_eq!((len, mode.bits()), (1, 0o000));
        unlock(at.as_fd(), "d/f").unwrap();
        std::fs::rename(dir.join("d/f"), dir.join("taken")).unwrap();
        assert!(open(at.as_fd(), "d").is_err(), "a directory");
        assert!(open(at.as_fd(), "pipe").is_err(), "a pipe, and without waiting");
    }
}
