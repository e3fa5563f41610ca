//! The submitter's directory. Files appear in it complete or not at all, and never through a
//! symbolic link below it.

mod file;

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use filch_blobs::{BlobStore, ReadError, SMALL_MAX};
use filch_exec::Declared;
use filch_types::result::OutFile;
use filch_types::{BlobId, BlobRef, Content, Mode, paths, text};
use rustix::fs::{
    AtFlags, CWD, FileType, Mode as Bits, OFlags, Stat, linkat, open, openat, readlinkat, renameat,
    statat, symlinkat, unlinkat,
};
use rustix::io::Errno;

use super::rights::Rights;
use super::sent::SentFiles;
use super::stamps::{Stamp, Stamps};
use super::{Destination, changed_ms};
use crate::clock::Clock;
use file::TargetFile;
pub(super) use file::{copy, id_of};

/// Reason why a file could not be written.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub enum DeliverError {
    /// Another task of the job has made this file with different content.
    Clash(String),
    /// The file has changed here since the job was submitted.
    Changed(String),
    Failed(String),
}

impl DeliverError {
    pub(super) fn new(path: &str, why: impl std::fmt::Display) -> Self {
        Self::Failed(format!("`{path}`: {why}"))
    }
}

impl From<paths::PathError> for DeliverError {
    fn from(e: paths::PathError) -> Self {
        Self::Failed(e.to_string())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Written {
    New,
    /// The file existed already, with the same content.
    Same,
}

/// What the job has said of the path that is written.
#[derive(Default)]
enum Expected {
    /// It is an output, which replaces what is older.
    #[default]
    Output,
    /// Nothing: what is there stays, unless a job has written it.
    Addition,
    /// It went along from here, by itself or in a directory. With the content that the task got, if that is known.
    Sent(Option<BlobRef>),
}

/// Decides whether content is written. It gets the hash, and the task of the job that has written other content there.
type MayWrite<'a> = &'a dyn Fn(BlobId, Option<u32>) -> Result<bool, DeliverError>;

/// Open directory that files are delivered into.
pub struct Target {
    dir: OwnedFd,
    umask: Mode,
    read_ms: u64,
    /// See [`Destination::read_by_now_ms`]. Times of files are compared with this, and the job is known by the other.
    pub(super) read_by_now_ms: u64,
    only_adds: bool,
    expected: Expected,
    /// True if the job goes on with an earlier one, as a retry does: it replaces what that has left.
    pub(super) continues: bool,
    /// Task whose files are written.
    pub(super) task: u32,
    stamps: Arc<Stamps>,
    /// Subdirectory that was used last. Most outputs of a job go to few directories.
    last: Option<(String, OwnedFd)>,
    store: BlobStore,
}

const NEW: OFlags = OFlags::WRONLY
    .union(OFlags::CREATE)
    .union(OFlags::EXCL)
    .union(OFlags::NOFOLLOW)
    .union(OFlags::CLOEXEC);
const DIR: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);

impl Target {
    /// Opens an existing directory. The path itself may contain symbolic links.
    pub fn open(
        to: &Destination,
        store: BlobStore,
        stamps: Arc<Stamps>,
    ) -> Result<Self, DeliverError> {
        let dir = open(&to.dir, DIR, Bits::empty())
            .map_err(|e| DeliverError::Failed(format!("{}: {}", to.dir.display(), e)))?;
        to.check_owners()?;
        let Destination { umask, read_ms, only_adds, .. } = *to;
        let (expected, continues, task, last) = Default::default();
        let read_by_now_ms = read_ms;
        Ok(Self {
            dir,
            umask,
            read_ms,
            read_by_now_ms,
            only_adds,
            expected,
            continues,
            task,
            stamps,
            last,
            store,
        })
    }

    /// Notes what the job has said of the path that is written next.
    pub(super) fn expect(&mut self, declared: &Declared, sent: &SentFiles, path: &Path) {
        let archived = || {
            let (archive, inner) = declared.archive(path)?;
            // Most jobs only add files, and then no archive is read.
            let there = statat(&self.dir, path, AtFlags::SYMLINK_NOFOLLOW).ok()?;
            let is_file = FileType::from_raw_mode(there.st_mode) == FileType::RegularFile;
            is_file.then(|| sent.content(&self.store, archive, inner))?
        };
        self.expected = if self.read_ms == u64::MAX {
            Expected::Output
        } else if declared.is_addition(path, self.only_adds) {
            Expected::Addition
        } else if !self.only_adds && declared.was_sent(path) && !declared.is_from_elsewhere(path) {
            Expected::Sent(declared.content(path).or_else(archived))
        } else {
            Expected::Output
        };
    }

    /// Checks that files can be made in the directory, so that a mistake shows before a job has run
    /// for hours.
    pub fn check_writable(&self) -> Result<(), Errno> {
        rustix::fs::accessat(
            &self.dir,
            ".",
            rustix::fs::Access::WRITE_OK | rustix::fs::Access::EXEC_OK,
            AtFlags::EACCESS,
        )
    }

    /// Writes one file under a temporary name and then renames it.
    pub fn write(&mut self, file: &OutFile) -> Result<Written, DeliverError> {
        let place = self.place(&file.path)?;
        if self.add(&place, file).is_some() {
            self.stamp(&place);
            return Ok(Written::New);
        }
        if place.has(file) {
            return Ok(self.same(&place));
        }
        place.make(&file.content, |temp| {
            let made = self.fill(&place, temp, file)?;
            let there = |place: &TargetFile| place.holds(&file.content);
            self.put(&place, (&file.content, true), &there, &|place| {
                place.finish(&made, temp, file)
            })
        })
    }

    /// Writes a small file whose name is free. It has no name until it is complete, which changes the directory once instead of three
    /// times. Returns `None` if that is not possible, as on NFS; then nothing has changed.
    fn add(&self, place: &TargetFile, file: &OutFile) -> Option<()> {
        place.stat().err().filter(|e| *e == Errno::NOENT && file.mode.bits() & 0o200 != 0)?;
        let bytes = match &file.content {
            Content::Inline(bytes) => Cow::from(bytes),
            Content::Blob(blob) => self.store.read(blob.id, SMALL_MAX).ok()?.into(),
        };
        let flags = OFlags::WRONLY | OFlags::TMPFILE | OFlags::CLOEXEC;
        let mode = Bits::from_raw_mode(place.rights.create(file.mode));
        let mut made = File::from(openat(&place.dir, ".", flags, mode).ok()?);
        made.write_all(&bytes).ok()?;
        place.rights.finish(made.as_fd(), file.mode, None).ok()?;
        let name = |from, path: &str, flags| linkat(from, path, &place.dir, &*place.name, flags);
        // Linux before 6.10 allows the first way only to root.
        let by_path =
            |_| name(CWD, &format!("/proc/self/fd/{}", made.as_raw_fd()), AtFlags::SYMLINK_FOLLOW);
        name(made.as_fd(), "", AtFlags::EMPTY_PATH).or_else(by_path).ok()?;
        // Programs that watch the directory wait until a file is closed under its name.
        let flags = OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let _ = openat(&place.dir, &*place.name, flags, Bits::empty());
        Some(())
    }

    /// Writes one file of an archived directory. Asks `may` when the content is known.
    pub fn write_from(
        &mut self,
        path: &str,
        mode: Mode,
        bytes: &mut dyn Read,
        may: MayWrite<'_>,
    ) -> Result<Written, DeliverError> {
        let place = self.place(path)?;
        place.make(&Content::default(), |temp| {
            let mut made = place.create(temp, mode)?;
            let blob = copy(bytes, &mut made).map_err(|e| place.failed(e))?;
            let file = OutFile { path: place.path.clone(), mode, content: blob.into() };
            if !may(blob.id, self.maker(&place).filter(|_| !place.holds(&file.content)))? {
                return Ok(Written::Same);
            }
            if place.has(&file) {
                return Ok(self.same(&place));
            }
            let there = |place: &TargetFile| place.holds(&file.content);
            self.put(&place, (&file.content, true), &there, &|place| {
                place.finish(&made, temp, &file)
            })
        })
    }

    /// Returns the task of this job that has written other content in the place of a file.
    pub(super) fn other_maker(&mut self, file: &OutFile) -> Option<u32> {
        let place = self.place(&file.path).ok()?;
        self.maker(&place).filter(|_| !place.holds(&file.content))
    }

    /// Returns the task of this job that has written what is in this place.
    fn maker(&self, place: &TargetFile) -> Option<u32> {
        let stamp = self.stamps.get(&place.stat().ok()?)?;
        // Another job may have the same time: those from elsewhere all have 0, and the retries of one job are alike.
        stamp.task.filter(|_| self.read_ms != 0 && !self.continues && stamp.read_ms == self.read_ms)
    }

    /// Gives a complete file its name by `rename`, unless it is `there` already. A file that has changed
    /// here since the job was submitted stays: the new one gets a name beside it that nothing else has.
    fn put(
        &self,
        place: &TargetFile,
        (content, is_file): (&Content, bool),
        there: &dyn Fn(&TargetFile) -> bool,
        rename: &dyn Fn(&TargetFile) -> Result<Written, DeliverError>,
    ) -> Result<Written, DeliverError> {
        let Some(why) = self.why_it_stays(place, is_file) else {
            let written = rename(place)?;
            self.stamp(place);
            return Ok(written);
        };
        if there(place) {
            return Ok(self.same(place));
        }
        let stays = format!("`{}` {why}, so it", place.path);
        let id = id_of(content).to_string();
        // What is in the way of a shorter name was changed here, too.
        for digits in [6, 12, 24, 48] {
            let beside = place.beside(&format!(".filch-{}", &id[..digits]))?;
            let is_there = there(&beside);
            if !is_there && beside.stat().is_ok() {
                continue;
            }
            if !is_there {
                rename(&beside)?;
            }
            let beside = beside.path;
            return Err(DeliverError::Changed(format!(
                "{stays} stays; that of the job is in `{beside}`"
            )));
        }
        Err(DeliverError::Changed(format!("{stays} stays, as do all files beside it")))
    }

    /// Notes that the file was as the job wants it. One that the job may not replace does not become its own by that.
    fn same(&self, place: &TargetFile) -> Written {
        if !place.stat().is_ok_and(|stat| self.is_foreign(&stat)) {
            self.stamp(place);
        }
        Written::Same
    }

    /// Notes that the file is of this job.
    fn stamp(&self, place: &TargetFile) {
        if let (Ok(stat), true) = (place.stat(), self.read_ms != u64::MAX) {
            self.stamps.note(&stat, Stamp { read_ms: self.read_ms, task: Some(self.task) });
        }
    }

    /// Returns true if no job has written the file, and this one has said nothing of it.
    fn is_foreign(&self, stat: &Stat) -> bool {
        matches!(self.expected, Expected::Addition) && self.stamps.last(stat).is_none()
    }

    /// Removes what a task has removed, unless it has changed here or a directory is not empty.
    pub fn remove(&mut self, path: &str) -> Result<(), DeliverError> {
        let path = paths::normalise(path)?;
        if self.only_adds || !self.has(&path) {
            return Ok(());
        }
        let place = self.place(&path)?;
        let Ok(stat) = place.stat() else { return Ok(()) };
        if FileType::from_raw_mode(stat.st_mode) == FileType::Directory {
            let _ = unlinkat(&place.dir, &*place.name, AtFlags::REMOVEDIR);
            return Ok(());
        }
        if self.is_own(&place) {
            // Another task has made it.
            return Ok(());
        }
        if self.changed(&place, &stat) {
            return Err(DeliverError::Changed(format!(
                "`{path}` has changed here since the job was submitted, so it stays; a task removed it"
            )));
        }
        unlinkat(&place.dir, &*place.name, AtFlags::empty()).map_err(|e| place.failed(e))
    }

    /// Returns an error if there is something of this path, which a task has removed and which stays.
    pub fn spare(&self, path: &str) -> Result<(), DeliverError> {
        if !self.has(path) {
            return Ok(());
        }
        let why = "a task removed it, but it stays here: not all files of that task were written";
        Err(DeliverError::new(path, why))
    }

    /// Returns true if there is something of this path, also by way of links.
    fn has(&self, path: &str) -> bool {
        statat(&self.dir, &*text::to_path(path), AtFlags::SYMLINK_NOFOLLOW).is_ok()
    }

    /// Returns true if this directory exists.
    pub(super) fn leads_here(&self, path: &str) -> bool {
        let stat = statat(&self.dir, &*text::to_path(path), AtFlags::SYMLINK_NOFOLLOW);
        path.is_empty()
            || stat.is_ok_and(|s| FileType::from_raw_mode(s.st_mode) == FileType::Directory)
    }

    /// Returns true if this job has written the file, and nobody has changed it since.
    fn is_own(&self, place: &TargetFile) -> bool {
        place.stat().is_ok_and(|stat| self.stamps.last(&stat) == Some(self.read_ms))
    }

    /// Returns the reason why what is in this place must not be replaced, by a file or else by a link.
    fn why_it_stays(&self, place: &TargetFile, is_file: bool) -> Option<&'static str> {
        let stat = place.stat().ok()?;
        let kind = FileType::from_raw_mode(stat.st_mode);
        if kind == FileType::Directory {
            return None;
        }
        if !matches!(kind, FileType::RegularFile | FileType::Symlink) && self.read_ms != u64::MAX {
            return Some("is a named pipe, a socket or a device");
        }
        if self.changed(place, &stat) {
            return Some(match self.expected {
                Expected::Addition => "was here, and the job neither got nor named it",
                _ if self.read_ms == 0 => "was here already",
                _ if changed_ms(&stat) > Clock.wall_ms() => {
                    "may have changed here since the job was submitted (its time is in the future)"
                }
                _ => "has changed here since the job was submitted",
            });
        }
        // The task may have got the file that it leads to, and changed that.
        let was_sent = matches!(self.expected, Expected::Sent(_));
        (is_file && kind == FileType::Symlink && was_sent).then_some("is a symbolic link")
    }

    /// Returns true if this file has changed here since the job read its inputs, and not by this job. What an earlier job has
    /// written does not count either, unless the task got this file: its changes would undo those of that job.
    fn changed(&self, place: &TargetFile, stat: &Stat) -> bool {
        let written = self.stamps.last(stat);
        let is_file = FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile;
        let is_own = written.is_some_and(|ms| ms == self.read_ms || self.continues);
        let is_later = match written {
            Some(read_ms) => self.is_later_job(read_ms),
            None => changed_ms(stat) > self.read_by_now_ms,
        };
        match self.expected {
            // Times do not tell if a directory on the way was replaced, and they change with each hard link that comes or goes.
            Expected::Sent(Some(got)) if is_file && !is_own => {
                is_later && written.is_some() || !place.holds(&got.into())
            }
            _ => is_later || self.is_foreign(stat),
        }
    }

    /// Returns true if the job that has read its inputs at this time may have done so after this one.
    fn is_later_job(&self, other_ms: u64) -> bool {
        // A time in the future is from before the clock was set back, and so before all times since.
        let now_ms = Clock.wall_ms();
        if other_ms > now_ms && self.read_ms != 0 {
            return self.read_ms > now_ms && other_ms > self.read_ms;
        }
        other_ms != self.read_ms && other_ms > self.read_by_now_ms
    }

    /// Makes a symbolic link. Later writes do not go through it.
    pub fn link(
        &mut self,
        path: &str,
        to: &Path,
        may: MayWrite<'_>,
    ) -> Result<Written, DeliverError> {
        let place = self.place(path)?;
        let there = |place: &TargetFile| {
            let there = readlinkat(&place.dir, &*place.name, Vec::new());
            there.is_ok_and(|there| there.as_bytes() == to.as_os_str().as_encoded_bytes())
        };
        let content = Content::Inline(to.as_os_str().as_encoded_bytes().to_vec());
        let is_there = there(&place);
        if !may(id_of(&content), self.maker(&place).filter(|_| !is_there))? || is_there {
            return Ok(Written::Same);
        }
        place.make(&content, |temp| {
            symlinkat(to, &place.dir, temp).map_err(|e| place.failed(e))?;
            self.put(&place, (&content, false), &there, &|place| {
                renameat(&place.dir, temp, &place.dir, &*place.name)
                    .map(|()| Written::New)
                    .map_err(|e| place.unnamed(e))
            })
        })
    }

    /// Makes sure that a directory exists. A new one gets these permissions.
    pub fn directory(&mut self, path: &str, mode: Mode) -> Result<(), DeliverError> {
        let place = self.place(path)?;
        self.step(&place.path, place.dir.as_fd(), &place.name, mode).map(drop)
    }

    /// Makes everything that was written so far durable.
    pub fn sync(&self) -> io::Result<()> {
        Ok(rustix::fs::syncfs(&self.dir)?)
    }

    /// Finds the place for a file. Makes its directory if necessary.
    fn place(&mut self, path: &str) -> Result<TargetFile, DeliverError> {
        let path = paths::normalise(path)?;
        let (parent, name) = path.rsplit_once('/').unwrap_or(("", &path));
        let name = text::to_bytes(name).into_owned();
        let dir = self.enter(&path, parent)?;
        let rights = Rights::within(dir.as_fd(), self.umask);
        Ok(TargetFile { path, dir, name, rights })
    }

    /// Opens the parent directory step by step and makes missing directories. Fails at a symbolic
    /// link.
    fn enter(&mut self, path: &str, parent: &str) -> Result<OwnedFd, DeliverError> {
        let io = |e: io::Error| DeliverError::new(path, e);
        if parent.is_empty() {
            return self.dir.try_clone().map_err(io);
        }
        if let Some((last, fd)) = &self.last
            && last == parent
        {
            return fd.try_clone().map_err(io);
        }
        let mut at = self.dir.try_clone().map_err(io)?;
        for part in parent.split('/') {
            at = self.step(path, at.as_fd(), &text::to_bytes(part), Mode::of(0o777))?;
        }
        self.last = Some((parent.to_owned(), at.try_clone().map_err(io)?));
        Ok(at)
    }

    /// Opens one directory on the way to `path`; makes it if it is missing.
    fn step(
        &self,
        path: &str,
        parent: BorrowedFd<'_>,
        part: &[u8],
        mode: Mode,
    ) -> Result<OwnedFd, DeliverError> {
        Rights::within(parent, self.umask).enter(parent, part, mode).map_err(|e| match e {
            Errno::LOOP | Errno::NOTDIR => {
                let part = text::from_bytes(part);
                DeliverError::new(
                    path,
                    format_args!("`{part}` is a symbolic link or not a directory; move it away"),
                )
            }
            e => DeliverError::new(path, e),
        })
    }

    /// Writes the content of `file` to the new file `temp`.
    fn fill(&self, place: &TargetFile, temp: &str, file: &OutFile) -> Result<File, DeliverError> {
        match &file.content {
            Content::Inline(bytes) => {
                let mut made = place.create(temp, file.mode)?;
                made.write_all(bytes).map_err(|e| place.failed(e))?;
                Ok(made)
            }
            Content::Blob(blob) => {
                // The path goes through the open directory, so that nobody can put a symbolic link
                // in between.
                let dir = PathBuf::from(format!("/proc/self/fd/{}", place.dir.as_raw_fd()));
                let mode = place.rights.create(file.mode);
                let placed = self.store.place(blob.id, &dir.join(temp), mode);
                placed.map_err(|e| match e {
                    // This path would tell nobody anything.
                    ReadError::Io { path, source } if path.starts_with(&dir) => {
                        place.failed(source)
                    }
                    e => place.failed(unreadable(&e)),
                })
            }
        }
    }
}

/// Returns why the content of an output cannot be read, for somebody who knows nothing of blobs.
pub(super) fn unreadable(e: &ReadError) -> String {
    match e {
        ReadError::Missing(_) | ReadError::Damaged(_) => {
            "it is damaged or lost here, and no node that answers has sent a whole copy".into()
        }
        e => e.to_string(),
    }
}

#[cfg(test)]
mod tests;
