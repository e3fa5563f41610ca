//! Opens a log and the files beside it, where other users may have put links or files of their own.

use std::fs::{File, Metadata, OpenOptions};
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use filch_disk::{confirm_writes, if_there};
use rustix::fs::OFlags;

use super::HEADER;
use crate::error::Error;

/// Flags for files beside a log. Nobody has named them, so a link in their place is not followed, and a pipe not waited for.
const BESIDE: i32 = OFlags::NOFOLLOW.union(OFlags::NONBLOCK).bits().cast_signed();

/// Returns the path of the file with the jobs of a log.
pub(super) fn beside(log: &Path) -> PathBuf {
    let mut path = log.as_os_str().to_owned();
    path.push(".filch-jobs");
    path.into()
}

/// Returns the path of the file which says that the commands in a log are not all of their tasks.
pub(super) fn mark(log: &Path) -> PathBuf {
    beside(log).with_extension("filch-files")
}

/// Opens a file beside a log to add to it.
pub(super) fn open_beside(path: &Path) -> io::Result<File> {
    let to = OpenOptions::new().create(true).append(true).custom_flags(BESIDE).open(path)?;
    with_whole_lines(refuse_stranger(to, path)?, path)
}

/// Refuses a stranger's file in a directory like `/tmp`, as Linux does with `fs.protected_regular`: a log shows the commands, and says which need not run.
fn refuse_stranger(file: File, path: &Path) -> io::Result<File> {
    check_owner(&file.metadata()?, path).map(|()| file)
}

fn check_owner(meta: &Metadata, path: &Path) -> io::Result<()> {
    const STICKY_AND_OPEN: u32 = 0o1002;
    let is_open =
        |dir: Metadata| dir.mode() & STICKY_AND_OPEN == STICKY_AND_OPEN && dir.uid() != meta.uid();
    let dir = path.canonicalize().and_then(|path| path.parent().unwrap_or(&path).metadata());
    if ![0, rustix::process::geteuid().as_raw()].contains(&meta.uid()) && dir.is_ok_and(is_open) {
        return Err(io::Error::other("it belongs to another user, and anybody can write there"));
    }
    Ok(())
}

/// Refuses more for a log that is believed: also a stranger's link or directory below such a place, unless that is of a group of this user.
pub(super) fn refuse_untrusted(file: File, path: &Path) -> io::Result<File> {
    let groups = [rustix::process::getgroups()?, vec![rustix::process::getegid()]].concat();
    let dir = std::path::absolute(path)?.with_file_name(".").metadata()?;
    if dir.mode() & 0o002 != 0 || groups.iter().all(|group| group.as_raw() != dir.gid()) {
        let me = rustix::process::geteuid().as_raw();
        filch_api::paths::refuse_planted(path, &file.metadata()?, me)?;
    }
    refuse_stranger(file, path)
}

/// Returns the content of such a file; nothing if there is none that can be used.
pub(super) fn read_beside(path: &Path) -> Result<String, Error> {
    let file = OpenOptions::new().read(true).custom_flags(BESIDE).open(path);
    let read = file.and_then(|file| io::read_to_string(refuse_stranger(file, path)?));
    Ok(if_there(read).map_err(|e| unread(path, &e))?.unwrap_or_default())
}

/// Returns the error for a log, or a file beside it, that a fault of the disk hides.
pub(super) fn unread(path: &Path, e: &io::Error) -> Error {
    Error::failed(format!("cannot read {}: {e}", path.display()), "check its disk, and try again")
}

/// Returns this command's stdout or stderr if a path leads there, as `/dev/stdout` does. To open it anew would overwrite what it has.
pub(super) fn own_stream(path: &Path) -> Option<File> {
    let id = |meta: io::Result<std::fs::Metadata>| meta.ok().map(|meta| (meta.dev(), meta.ino()));
    let log = id(path.metadata()).filter(|_| path.is_file())?;
    let streams =
        [io::stdout().as_fd().try_clone_to_owned(), io::stderr().as_fd().try_clone_to_owned()];
    streams.into_iter().flatten().map(File::from).find(|stream| id(stream.metadata()) == Some(log))
}

/// Replaces the content of a file beside a log.
pub(super) fn write_beside(path: &Path, text: &str) -> io::Result<()> {
    let mut to = open_beside(path)?;
    to.set_len(0)?;
    to.write_all(text.as_bytes())
}

/// Opens a log to add lines to it. A file that does not begin like a log keeps its last line, whole or not.
pub(super) fn open_at_end(path: &Path) -> io::Result<File> {
    let mut to = create(path)?;
    let meta = to.metadata()?;
    if meta.is_file() && meta.len() > 0 {
        let (from, mut first, mut last) = (File::open(path)?, [0; 8], [0]);
        let read = from.read_at(&mut first, 0)?;
        from.read_exact_at(&mut last, meta.len() - 1)?;
        if !HEADER.as_bytes().starts_with(&first[..read]) && last != *b"\n" {
            to.write_all(b"\n")?;
        }
    }
    with_whole_lines(to, path)
}

/// Opens a log for writing, and makes it if there is none.
pub(super) fn create(path: &Path) -> io::Result<File> {
    // To open a named pipe waits for its reader.
    path.metadata().map_or(Ok(()), |meta| check_owner(&meta, path))?;
    refuse_stranger(
        filch_disk::links::open(path, OFlags::APPEND | OFlags::WRONLY | OFlags::CREATE)?.into(),
        path,
    )
}

/// Cuts off an incomplete last line.
fn with_whole_lines(to: File, path: &Path) -> io::Result<File> {
    let meta = to.metadata()?;
    if meta.is_file() && meta.len() > 0 {
        let (from, mut whole, mut last) = (File::open(path)?, meta.len(), [0; 4096]);
        loop {
            let start = whole.saturating_sub(last.len() as u64);
            let piece = &mut last[..usize::try_from(whole - start).unwrap_or_default()];
            from.read_exact_at(piece, start)?;
            let end = piece.iter().rposition(|b| *b == b'\n');
            whole = end.map_or(start, |end| start + end as u64 + 1);
            if end.is_some() || start == 0 {
                break;
            }
        }
        if whole < meta.len() {
            to.set_len(whole)?;
        }
    }
    Ok(to)
}

/// Checks that the jobs of a log can be noted beside it, and leaves that file as it is.
pub(super) fn check_room(log: &Path) -> io::Result<()> {
    let path = beside(log);
    let mut file = open_beside(&path)?;
    let before = file.metadata()?.len();
    // A disk gives room by whole blocks.
    let written = file.write_all(&[b'\n'; 4096]).and_then(|()| confirm_writes(&file));
    if before == 0 {
        std::fs::remove_file(path)?
    } else {
        file.set_len(before)?
    }
    written
}
