//! Collection of output files from the directory of a task that has ended: only regular files,
//! reached without any symbolic link.

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::Path;

use filch_types::limits;
use filch_types::result::OutFile;
use filch_types::{Cause, Content, Mode, TaskOutput, text};
use rustix::fs::{AtFlags, FileType, Mode as Bits, OFlags, ResolveFlags, Stat, openat2};
use rustix::io::Errno;

use crate::dirs::new_file;
use crate::executor::Fault;
use crate::host::{Host, HostError};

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

/// Returns the number of inline bytes that a result still has room for.
pub(crate) fn inline_left(output: &TaskOutput) -> usize {
    let left = limits::INLINE_RESULT.saturating_sub(
        [&output.stdout.kept, &output.stderr.kept].into_iter().map(inline_len).sum::<usize>()
            + output.files.iter().map(|f| inline_len(&f.content)).sum::<usize>(),
    );
    left.min(limits::INLINE_OUTPUT)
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

/// Adds the file at `from` in the open directory of a task to `output`, as `path`. Both are normalised, and differ if links lead
/// from one to the other.
pub(crate) fn collect(
    (path, from): (&str, &str),
    (dir, fd): (&Path, BorrowedFd<'_>),
    take: Take,
    host: &dyn Host,
    output: &mut TaskOutput,
) -> Result<(), CollectError> {
    let missing = || CollectError::missing(path);
    let (file, len, mode) = open(fd, from).map_err(|_| missing())?;
    let inline = inline_left(output);
    let content = if len <= inline as u64 {
        let mut bytes = vec![0; len as usize];
        (&file).read_exact(&mut bytes).map_err(|_| missing())?;
        Content::Inline(bytes)
    } else {
        let at = if take == Take::Copy {
            // Archives are made there, too.
            let beside = dir.with_extension("tar");
            let copied = new_file(&beside).and_then(|mut copy| io::copy(&mut &file, &mut copy));
            copied
                .map_err(|e| CollectError::Fault(Fault::once(format!("output `{from}`: {e}"))))?;
            beside
        } else {
            // The file is moved out of its directory, which may be read-only. If that fails, it is copied.
            let _ = unlock(fd, from);
            dir.join(text::to_path(from))
        };
        drop(file);
        let kept = host.keep(&at, inline).map_err(|e| match e {
            HostError::Io(why) => HostError::Io(format!("output `{from}`: {why}")),
            e => e,
        });
        kept.map_err(|e| CollectError::Fault(e.into()))?
    };
    output.files.push(OutFile { path: path.to_owned(), mode: reachable(fd, from, mode), content });
    Ok(())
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
pub(crate) fn reachable(dir: BorrowedFd<'_>, path: &str, mode: Mode) -> Mode {
    let parents = path.match_indices('/').filter_map(|(at, _)| path.get(..at));
    let bits = parents.fold(mode.bits(), |bits, parent| {
        let parent = text::to_path(parent);
        let stat = rustix::fs::statat(dir, &*parent, AtFlags::SYMLINK_NOFOLLOW);
        within(bits, stat.map_or(0, |s| s.st_mode))
    });
    Mode::of(bits)
}

/// Returns true if there is a directory of this path, reached without any symbolic link.
pub(crate) fn is_directory(dir: BorrowedFd<'_>, path: &str) -> bool {
    open_anyhow(dir, path)
        .is_ok_and(|(_, stat, _)| FileType::from_raw_mode(stat.st_mode) == FileType::Directory)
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
