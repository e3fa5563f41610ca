//! The submitter's directory. Files appear in it complete or not at all, and never through a
//! symbolic link below it.

mod file;
mod replace;

use std::borrow::Cow;
use std::cell::RefCell;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use filch_blobs::{BlobStore, ReadError, SMALL_MAX};
use filch_types::result::OutFile;
use filch_types::{BlobId, Content, Mode, paths, text};
use rustix::fs::{
    AtFlags, CWD, FileType, Mode as Bits, OFlags, fstat, linkat, openat, readlinkat, statat,
    symlinkat, unlinkat,
};
use rustix::io::Errno;

use super::rights::Rights;
use super::stamps::{StampKey, Worth};
use super::{Destination, Shared};
use file::TargetFile;
use file::id_of;
pub(super) use file::{copy, distrust_memory};
use replace::Expected;

/// Reason why a file could not be written.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub enum DeliverError {
    /// Another task of the job has made this file with different content.
    Clash(String),
    /// The file has changed here since the job was submitted.
    Changed(String),
    /// It is hidden, and the job has no right to it.
    Hidden(String),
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
    /// The file existed already: with the same content, or with that of a task which has waited for this one.
    Same,
}

/// Decides whether content is written. It gets the hash, and the task of the job that has written other content there.
pub(super) type MayWrite<'a> = &'a dyn Fn(BlobId, Option<u32>) -> Result<bool, DeliverError>;

/// Kind of an error that another try would bring again.
pub(super) type Lasting = fn(String) -> DeliverError;

/// Open directory that files are delivered into.
pub struct Target {
    dir: OwnedFd,
    umask: Mode,
    read_ms: u64,
    /// See [`Destination::read_by_now_ms`]. Times of files are compared with this, and the job is known by the other.
    pub(super) read_by_now_ms: u64,
    only_adds: bool,
    /// True if the job comes from elsewhere or has another directory: it replaces only what jobs have written.
    is_guest: bool,
    expected: Expected,
    /// The job and the first one of its command, as in a [`Stamp`](super::stamps::Stamp).
    pub(super) job: u64,
    pub(super) first: u64,
    /// What the files of the current task are worth, and those that it has so far.
    worth: Worth,
    made: RefCell<Vec<StampKey>>,
    /// True once the path of an input that is still here was to be written or removed.
    pub(super) has_met_inputs: bool,
    /// True if the task can remove inputs, among them the file behind a link.
    may_remove: bool,
    /// Task whose files are written.
    task: u32,
    shared: Shared,
    /// Subdirectory that was used last. Most outputs of a job go to few directories.
    last: Option<(String, OwnedFd)>,
    spelling: filch_disk::Spelling,
    /// Directory of which [`Target::has_own_files`] was asked last, with the answer.
    looked_at: RefCell<Option<(PathBuf, bool)>>,
    store: BlobStore,
}

const NEW: OFlags = OFlags::WRONLY
    .union(OFlags::CREATE)
    .union(OFlags::EXCL)
    .union(OFlags::NOFOLLOW)
    .union(OFlags::CLOEXEC);
pub(super) const DIR: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);

impl Target {
    /// Opens an existing directory.
    pub fn open(to: &Destination, store: BlobStore, shared: Shared) -> Result<Self, DeliverError> {
        let dir = to.open()?;
        let Destination { umask, read_ms, only_adds, .. } = *to;
        let (expected, job, task, first, last, spelling) = Default::default();
        let read_by_now_ms = read_ms;
        Ok(Self {
            dir,
            umask,
            read_ms,
            read_by_now_ms,
            only_adds,
            is_guest: read_ms == 0 || to.is_other && read_ms != Destination::FORCE,
            expected,
            job,
            worth: Worth::Draft,
            made: RefCell::default(),
            has_met_inputs: false,
            may_remove: false,
            task,
            first,
            shared,
            last,
            spelling,
            looked_at: RefCell::default(),
            store,
        })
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

    /// Writes one file under a temporary name and then renames it. `may` is `None` if no other task can have made it.
    pub fn write(
        &mut self,
        file: &OutFile,
        may: Option<MayWrite<'_>>,
    ) -> Result<Written, DeliverError> {
        let place = self.place(&file.path)?;
        if let Some(may) = may
            && !may(
                id_of(&file.content),
                self.maker(&place).filter(|_| !place.holds(&file.content)),
            )?
        {
            return Ok(Written::Same);
        }
        if self.add(&place, file).is_some() {
            self.stamp(&place);
            return Ok(Written::New);
        }
        if place.has(file) {
            return Ok(self.same(&place));
        }
        place.make(|temp| {
            let made = self.fill(&place, temp, file)?;
            let there = |place: &TargetFile| place.holds(&file.content);
            self.put(&place, (&file.content, Some(file.mode)), &there, &|place| {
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
        made.write_all(&bytes).and_then(|()| filch_disk::confirm_writes(&made)).ok()?;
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
        place.make(|temp| {
            let made = place.create(temp, mode)?;
            let (blob, written) = file::copy_sparse(bytes, &made).map_err(|e| place.failed(e))?;
            let file = OutFile { path: place.path.clone(), mode, content: blob.into() };
            // A file that is there already needs no room.
            let is_copied = written.is_ok();
            if let Err(e) = written
                && !place.has(&file)
            {
                return Err(place.failed(e));
            }
            if !may(blob.id, self.maker(&place).filter(|_| !place.holds(&file.content)))? {
                return Ok(Written::Same);
            }
            if !is_copied || place.has(&file) {
                return Ok(self.same(&place));
            }
            let there = |place: &TargetFile| place.holds(&file.content);
            self.put(&place, (&file.content, Some(file.mode)), &there, &|place| {
                place.finish(&made, temp, &file)
            })
        })
    }

    /// Gives a complete file its name by `rename`, unless it is `there` already. A file that has changed
    /// here since the job was submitted stays: the new one gets a name beside it that nothing else has.
    fn put(
        &self,
        place: &TargetFile,
        (content, mode): (&Content, Option<Mode>),
        there: &dyn Fn(&TargetFile) -> bool,
        rename: &dyn Fn(&TargetFile) -> Result<Written, DeliverError>,
    ) -> Result<Written, DeliverError> {
        let Some(why) = place.look()?.and_then(|stat| self.why_it_stays(place, stat, mode)) else {
            return self.take_place(place, content, || rename(place));
        };
        if there(place) {
            return Ok(self.same(place));
        }
        // A link goes along as the file that it leads to, and may come back as that.
        if mode.is_some() && !self.may_remove && place.leads_to(content) {
            return Ok(Written::Same);
        }
        let stays = format!("`{}` {why}, so it", place.path);
        let id = id_of(content).to_string();
        // What is in the way of a shorter name was changed here, too.
        for digits in [6, 12, 24, 48] {
            let beside = place.beside(&format!(".filch-{}", &id[..digits]))?;
            let is_there = there(&beside);
            if !is_there && beside.look()?.is_some() {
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

    /// Removes what a task has removed, unless it has changed here or a directory is not empty.
    pub fn remove(&mut self, path: &str) -> Result<(), DeliverError> {
        let path = paths::normalise(path)?;
        if self.only_adds {
            return Ok(());
        }
        if !self.has(&path)? {
            if matches!(self.expected, Expected::Sent(Some(_))) {
                // The input has gone before, as when the files are fetched again.
                self.shared.stamps.raise(self.made.take());
            }
            return Ok(());
        }
        let place = self.place(&path)?;
        let Some(stat) = place.look()? else { return Ok(()) };
        if FileType::from_raw_mode(stat.st_mode) == FileType::Directory {
            return match unlinkat(&place.dir, &*place.name, AtFlags::REMOVEDIR) {
                Err(Errno::NOTEMPTY | Errno::EXIST | Errno::BUSY) => Ok(()),
                removed => filch_disk::if_there(removed).map(drop).map_err(|e| place.failed(e)),
            };
        }
        if stat.st_nlink == 1 && self.is_own(&place) {
            // Another task has made it. With further names, the stamp may be of one of those.
            return Ok(());
        }
        if self.changed(&place, &stat, false) {
            return Err(DeliverError::Changed(format!(
                "`{path}` has changed here since the job was submitted, so it stays; a task removed it"
            )));
        }
        self.shared.stamps.raise(self.made.take());
        unlinkat(&place.dir, &*place.name, AtFlags::empty()).map_err(|e| place.failed(e))
    }

    /// Returns an error if there is something of this path, to which a task has `done` something and which stays. If
    /// another try would not help, the error is of the `kind` of the reason.
    pub fn spare(&self, path: &str, done: &str, kind: Option<Lasting>) -> Result<(), DeliverError> {
        if !self.has(path)? {
            return Ok(());
        }
        let hint = if kind.is_some() { "; `filch fetch --force` goes ahead" } else { "" };
        let why = format!(
            "a task {done} it, but it stays here: not all files of that task were written{hint}"
        );
        let error = DeliverError::new(path, why);
        Err(kind.map(|kind| kind(error.to_string())).unwrap_or(error))
    }

    /// Returns true if there is something of this path, also by way of links.
    fn has(&self, path: &str) -> Result<bool, DeliverError> {
        let stat = statat(&self.dir, &*text::to_path(path), AtFlags::SYMLINK_NOFOLLOW);
        Ok(file::if_there(path, stat)?.is_some())
    }

    /// Returns true if this directory exists.
    pub(super) fn leads_here(&self, path: &str) -> bool {
        let stat = statat(&self.dir, &*text::to_path(path), AtFlags::SYMLINK_NOFOLLOW);
        path.is_empty()
            || stat.is_ok_and(|s| FileType::from_raw_mode(s.st_mode) == FileType::Directory)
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
        if !may(id_of(&content), self.maker(&place).filter(|_| !is_there))? {
            return Ok(Written::Same);
        }
        if is_there {
            return Ok(self.same(&place));
        }
        place.make(|temp| {
            symlinkat(to, &place.dir, temp).map_err(|e| place.failed(e))?;
            self.put(&place, (&content, None), &there, &|place| place.rename(temp))
        })
    }

    /// Makes sure that a directory exists. A new one gets these permissions.
    pub fn directory(&mut self, path: &str, mode: Mode) -> Result<(), DeliverError> {
        let place = self.place(path)?;
        self.step(&place.path, place.dir.as_fd(), &place.name, mode).map(drop)
    }

    /// Finds the place for a file, and waits until no other delivery writes it. Makes its directory if necessary.
    fn place(&mut self, path: &str) -> Result<TargetFile, DeliverError> {
        let path = paths::normalise(path)?;
        let (parent, name) = path.rsplit_once('/').unwrap_or(("", &path));
        let name = text::to_bytes(name).into_owned();
        if let Some(short) = self.spelling.short_name(&self.dir, &text::to_path(&path)) {
            let why =
                "is the short name of another file here; fetch the job onto another file system";
            return Err(DeliverError::new(&path, format_args!("`{}` {why}", short.display())));
        }
        let dir = self.enter(&path, parent)?;
        let rights = Rights::within(dir.as_fd(), self.umask);
        let stat = fstat(&dir).map_err(|e| DeliverError::new(&path, e))?;
        let turn = Rc::new(self.shared.places.take(&stat, &name));
        if let Some(other) = self.spelling.other(&self.dir, &text::to_path(&path)) {
            let other = other.display();
            return Err(DeliverError::new(
                &path,
                format_args!(
                    "this file system ignores capitals, and has `{other}`, which stays; fetch the job onto another one"
                ),
            ));
        }
        Ok(TargetFile { beside: None, path, dir, name, rights, turn })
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
