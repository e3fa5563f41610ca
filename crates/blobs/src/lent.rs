//! Files of somebody, or parts of them, that count as blobs. They are read where they are, and copied when somebody wants to write there or
//! when they have to be durable here: a short stream is over by then, and the inputs of a job are on another node's disk.

use std::collections::HashSet;
use std::fs::{File, Metadata};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use filch_disk::{Guarded, remove};
use filch_types::{BlobId, BlobRef, JobId};
use rustix::fs::{Mode, OFlags};

use crate::MAX_BLOB;
use crate::error::{PutError, SyncError};
use crate::layout::{Temp, create_new, make_dir};
use crate::parallel::{Span, hash_large};
use crate::retain::pending_holds;
use crate::state::{Change, Entry, Place, State, minute};
use crate::store::{BlobStore, Inner, Take};

/// Time between two looks for somebody who waits to write to a file with lent parts: at first, and after `CALM`.
const LOOK: (Duration, Duration) = (Duration::from_millis(50), Duration::from_millis(500));
const CALM: Duration = Duration::from_secs(60);
/// Length in bytes above which a file is copied for somebody who waits only if the disk has room for it.
const LONG: u64 = 1 << 30;
/// Minimum length of a file that is lent as a whole, in bytes. Shorter ones are copied in no time.
pub(crate) const LEAST: u64 = 4 << 20;
/// Maximum number of files that are open for this.
const MAX_SOURCES: usize = 64;

/// A file outside the store with lent parts. The system lets nobody write to it meanwhile: who opens it for
/// that waits until the parts are copied.
#[derive(Debug)]
pub(crate) struct Source {
    file: Guarded,
    /// Device and inode.
    id: (u64, u64),
    /// Path that the file had when it was opened.
    path: PathBuf,
    /// Time of its last change, in nanoseconds, when it was last read without a guard.
    checked: AtomicI64,
}

/// A part of a file outside the store that is a blob at the moment.
#[derive(Clone, Debug)]
pub(crate) struct Lent {
    pub source: Arc<Source>,
    pub at: u64,
    pub len: u64,
    take: Take,
}

impl Lent {
    pub(crate) fn file(&self) -> &File {
        self.source.file.file()
    }

    fn span<'a>(&'a self, copy: Option<&'a File>) -> Span<'a> {
        Span { file: self.file(), at: self.at, len: self.len, copy }
    }
}

impl BlobStore {
    /// Stores `len` bytes of a file, from `at` on, as a blob. With [`Take::Later`], the bytes stay in the file
    /// for now, if the system can keep others from writing to it. Otherwise they are copied.
    pub fn put_part(
        &self,
        file: &File,
        at: u64,
        len: u64,
        take: Take,
    ) -> Result<BlobRef, PutError> {
        self.with_room(|| self.inner.try_put_part(file, (at, len), take))
    }

    /// Returns true if a blob is still in a file outside the store.
    pub fn is_lent(&self, id: BlobId) -> bool {
        let lent = self.inner.state().lent.get(&id).cloned();
        lent.is_some_and(|lent| lent.source.file.is_unchanged())
    }

    /// Returns true if blobs that were put with [`Take::Lend`] are still in the files of others.
    pub fn has_lent(&self) -> bool {
        self.inner.state().lent.values().any(|lent| lent.take == Take::Lend)
    }

    /// Makes those blobs of a job durable here that were put with [`Take::Lend`]. One for which there is no room stays lent.
    pub fn own(&self, job: JobId) -> Result<(), PutError> {
        self.own_from(job, |_| true)
    }

    /// Does the same for those whose files are no longer at their paths.
    pub fn own_removed(&self, job: JobId) -> Result<(), PutError> {
        self.own_from(job, |file| {
            file.path.metadata().ok().map(|m| (m.dev(), m.ino())) != Some(file.id)
        })
    }

    fn own_from(&self, job: JobId, is_meant: impl Fn(&Source) -> bool) -> Result<(), PutError> {
        let mut lent = self.inner.state().lent.clone();
        lent.retain(|_, lent| lent.take == Take::Lend && is_meant(&lent.source));
        // Nobody needs the copies of a node that keeps nothing.
        if lent.is_empty() || filch_disk::is_brief() {
            return Ok(());
        }
        let held = self.inner.index.held(job).map_err(|e| self.inner.index_error(&e))?;
        let mut held: HashSet<BlobId> = held.into_iter().collect();
        held.extend(pending_holds(&self.inner.state(), |other| other == job));
        // They are copied before the sync, which is for all blobs and must not fail because of one.
        for id in lent.into_keys().filter(|id| held.contains(id)) {
            self.with_room(|| self.inner.copy_if_room(id))?;
        }
        let target = self.inner.state().seq;
        Ok(self.inner.flush_to(target)?)
    }

    /// Drops inputs that had no room here when somebody wrote to their files, and have other bytes now. Else they would go on counting as copies.
    /// Reads each file once after each change.
    pub fn check_lent(&self) {
        let mut all = self.inner.state().lent.clone();
        all.retain(|_, lent| lent.take == Take::Lend && !lent.source.file.is_unchanged());
        for (id, lent) in all {
            let (Ok(meta), Some(entry)) = (lent.file().metadata(), self.inner.locate(id)) else {
                continue;
            };
            let changed = meta.ctime().wrapping_mul(1_000_000_000).wrapping_add(meta.ctime_nsec());
            if entry.len <= LONG
                && lent.source.checked.swap(changed, Ordering::Relaxed) != changed
                && hash_large(lent.span(None), io::sink()).ok() != Some(id)
            {
                self.inner.lose(id, &entry, &lent.source);
            }
        }
    }

    /// Returns true if blobs are gone since the last process that used the store, because their files were changed or removed.
    pub fn has_lost(&self) -> bool {
        !self.inner.state().lost.is_empty()
    }

    /// Returns true if this blob is one of [those](Self::has_lost).
    pub fn is_lost(&self, id: BlobId) -> bool {
        self.inner.state().lost.contains(&id)
    }
}

impl State {
    /// Returns true if a blob is still read from this file.
    pub(crate) fn is_in(&self, id: BlobId, source: &Arc<Source>) -> bool {
        self.lent.get(&id).is_some_and(|now| Arc::ptr_eq(&now.source, source))
    }

    /// Returns a lent blob that the next sync has to make durable.
    pub(crate) fn due_lent(&self) -> Option<(BlobId, Entry)> {
        let mut lent = self.lent.keys().filter(|id| !self.is_late(**id));
        lent.find_map(|id| match self.pending.get(id) {
            Some((_, Change::Put(entry))) => Some((*id, *entry)),
            _ => None,
        })
    }
}

impl Inner {
    fn try_put_part(
        self: &Arc<Self>,
        file: &File,
        (at, len): (u64, u64),
        take: Take,
    ) -> Result<BlobRef, PutError> {
        let path = Path::new("the file");
        let meta = file.metadata().map_err(|e| PutError::io(path, e))?;
        match at.checked_add(len) {
            _ if !meta.is_file() => return Err(PutError::NotAFile { path: path.to_owned() }),
            _ if len > MAX_BLOB => return Err(PutError::TooLarge { len, max: MAX_BLOB }),
            Some(end) if end <= meta.len() => {}
            _ => return Err(PutError::Changed { path: path.to_owned() }),
        }
        self.check_room(len)?;
        if take == Take::Later
            && let Some(id) = self.try_lend(file, &meta, (at, len), take)?
        {
            return Ok(BlobRef { id, len });
        }
        let temp = Temp { path: self.layout.temp() };
        let copy = create_new(&temp.path).map_err(|e| self.put_error(&temp.path, len, e))?;
        let span = Span { file, at, len, copy: Some(&copy) };
        let id = self.adopt_unhashed(&temp, span, &temp.path, take, &|| false)?;
        Ok(BlobRef { id, len })
    }

    /// Makes a part of a file a blob without a copy. Returns `None` if the system cannot keep others from writing
    /// to it.
    pub(crate) fn try_lend(
        self: &Arc<Self>,
        file: &File,
        meta: &Metadata,
        (at, len): (u64, u64),
        take: Take,
    ) -> Result<Option<BlobId>, PutError> {
        match self.source(file, meta) {
            Ok(source) => self.lend(Lent { source, at, len, take }),
            Err(error) => {
                tracing::debug!(%error, "a file is copied");
                Ok(None)
            }
        }
    }

    /// Returns the source that `file` is, and begins to guard it.
    fn source(self: &Arc<Self>, file: &File, meta: &Metadata) -> io::Result<Arc<Source>> {
        let id = (meta.dev(), meta.ino());
        let mut state = self.state();
        let mut known = state.sources.iter().filter_map(Weak::upgrade);
        if let Some(known) = known.find(|s| s.id == id && s.file.is_unchanged()) {
            return Ok(known);
        }
        drop(known);
        if state.sources.len() >= MAX_SOURCES {
            return Err(io::Error::other("parts of too many files are in use"));
        }
        if rustix::process::dumpable_behavior()? != rustix::process::DumpableBehavior::Dumpable {
            return Err(io::Error::other("other processes cannot open files of this one"));
        }
        let path = std::fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd()))?;
        // After the end of this process, the file is looked for at its path.
        if path.metadata().map(|m| (m.dev(), m.ino()))? != id {
            return Err(io::Error::other("the file has no path any more"));
        }
        let source = Arc::new(Source {
            file: Guarded::new(file.try_clone()?)?,
            id,
            path,
            checked: 0.into(),
        });
        // The thread runs as long as there are sources.
        if state.sources.is_empty() {
            self.give_way()?;
        }
        state.sources.push(Arc::downgrade(&source));
        Ok(source)
    }

    /// Copies the lent parts of a file as soon as somebody wants to write to it. Ends when nothing is lent.
    fn give_way(self: &Arc<Self>) -> io::Result<()> {
        let (store, began) = (Arc::downgrade(self), Instant::now());
        let work = move || loop {
            std::thread::sleep(if began.elapsed() < CALM { LOOK.0 } else { LOOK.1 });
            let Some(inner) = store.upgrade() else { return };
            let sources: Vec<Arc<Source>> = {
                let mut state = inner.state();
                state.sources.retain(|source| source.strong_count() > 0);
                if state.sources.is_empty() {
                    return;
                }
                state.sources.iter().filter_map(Weak::upgrade).collect()
            };
            for source in sources.iter().filter(|source| !source.file.is_unchanged()) {
                let (store, own) = (inner.clone(), source.clone());
                let copy = move || {
                    store.bring_in_all(&own);
                    own.file.release();
                };
                // Those who want to write to other files must not wait for a long one.
                let is_long = source.file.file().metadata().is_ok_and(|meta| meta.len() > LONG);
                if !is_long || std::thread::Builder::new().spawn(copy.clone()).is_err() {
                    copy();
                }
                inner.state().sources.retain(|other| other.as_ptr() != Arc::as_ptr(source));
            }
        };
        std::thread::Builder::new().name("lent".into()).spawn(work).map(drop)
    }

    /// Copies all blobs that are still in one file. Without room they stay there, for the writer may only add to it, and [are checked](BlobStore::check_lent).
    /// A long one is dropped: it would be read again and again for that.
    fn bring_in_all(&self, source: &Arc<Source>) {
        let theirs: Vec<(BlobId, Take)> = {
            let state = self.state();
            let theirs = state.lent.iter().filter(|(_, lent)| Arc::ptr_eq(&lent.source, source));
            theirs.map(|(id, lent)| (*id, lent.take)).collect()
        };
        let path = source.path.display();
        for (id, take) in theirs {
            let Some(entry) = self.locate(id) else { continue };
            if take == Take::Lend && entry.len > LONG {
                if let Err(error) = self.copy_if_room(id)
                    && self.lose(id, &entry, source)
                {
                    tracing::warn!(%error, %path, "somebody writes to an input, and this node cannot copy it");
                }
            } else if let Err(error) = self.bring_in(id, &entry) {
                tracing::warn!(%error, %path, "a part of a file is lost if somebody changes it now");
            }
        }
    }

    /// Makes a part of a file a blob without a copy. Returns `None` if somebody has changed the file
    /// meanwhile.
    fn lend(self: &Arc<Self>, lent: Lent) -> Result<Option<BlobId>, PutError> {
        let outboard = Temp { path: self.layout.temp() };
        let id = self.hash_new(&outboard, lent.span(None), &lent.source.path, &|| false)?;
        self.relieve()?;
        self.drop_if_damaged(id);
        // A job must not depend on a file that it has not named. Without room for a copy, it does.
        let is_twin = |old: &Lent| old.source.id != lent.source.id && old.take == Take::Lend;
        let has_twin = self.state().lent.get(&id).is_some_and(is_twin);
        if has_twin && let Err(error) = self.copy_if_room(id) {
            tracing::debug!(%error, "a blob stays in another file with the same bytes");
        }
        let mut state = self.state();
        // Looked at under the lock, so that what is lent is copied before somebody may write.
        if !lent.source.file.is_unchanged() {
            return Ok(None);
        }
        if let Some(why) = &state.failed {
            return Err(PutError::Sync(SyncError::Fatal(why.clone())));
        }
        let note = self.layout.lent(id, lent.at, lent.len);
        // An earlier file with these bytes was written to when there was no room for a copy.
        if let Some(old) = state.lent.get(&id).filter(|old| !old.source.file.is_unchanged()) {
            let take = old.take;
            remove(&self.layout.lent(id, old.at, old.len))
                .and_then(|()| std::os::unix::fs::symlink(&lent.source.path, &note))
                .map_err(|e| self.put_error(&note, 0, e))?;
            state.lent.insert(id, Lent { take, ..lent.clone() });
        }
        if self.refresh(&mut state, id, lent.take) {
            return Ok(Some(id));
        }
        state.offer(id);
        let moved = make_dir(&self.layout.shard(id))
            .and_then(|()| std::fs::rename(&outboard.path, self.layout.outboard(id)))
            .and_then(|()| std::os::unix::fs::symlink(&lent.source.path, &note));
        moved.map_err(|e| self.put_error(&note, 0, e))?;
        let (stored, due) = (minute(), Instant::now() + self.later);
        let entry = Entry { len: lent.len, stored, place: Place::File };
        let take = lent.take;
        state.lent.insert(id, lent);
        if take == Take::Lend {
            state.add_lent(id, entry);
        } else if filch_disk::is_brief() {
            state.add(id, entry);
        } else if state.add_late(id, entry, due) {
            self.sync_later(due);
        }
        Ok(Some(id))
    }

    /// Copies a lent blob into the store, unless that would fill the disk.
    fn copy_if_room(&self, id: BlobId) -> Result<(), PutError> {
        let (Some(entry), lent) = (self.locate(id), self.state().lent.get(&id).cloned()) else {
            return Ok(());
        };
        // Holes need no room.
        let blocks =
            lent.and_then(|lent| lent.file().metadata().ok()).map_or(0, |meta| meta.blocks());
        self.check_disk(entry.len.min(blocks.saturating_mul(512)))?;
        self.bring_in(id, &entry).map_err(|e| self.put_error(&self.layout.file(id), entry.len, e))
    }

    /// Copies a lent blob into the store. One that was changed is dropped as damaged. Returns an error if
    /// the disk is full.
    pub(crate) fn bring_in(&self, id: BlobId, entry: &Entry) -> io::Result<()> {
        let lent = self.state().lent.get(&id).cloned();
        lent.map_or(Ok(()), |lent| self.bring_in_from(id, entry, &lent))
    }

    /// Drops a blob if it is still in this file, and returns whether it was. Another thread may have copied it and let a writer go on.
    fn lose(&self, id: BlobId, entry: &Entry, source: &Arc<Source>) -> bool {
        let state = self.state();
        let is_there = state.is_in(id, source);
        if is_there {
            self.damaged_in(state, id, entry);
        }
        is_there
    }

    /// Does the work of [`Self::bring_in`], with the place where the blob was when it began.
    fn bring_in_from(&self, id: BlobId, entry: &Entry, lent: &Lent) -> io::Result<()> {
        let temp = Temp { path: self.layout.temp() };
        let copy = create_new(&temp.path)?;
        match hash_large(lent.span(Some(&copy)), io::sink()) {
            Ok(found) if found == id => {}
            Err(e) if filch_disk::is_full(&e) => return Err(e),
            found if self.lose(id, entry, &lent.source) => {
                let path = lent.source.path.display();
                tracing::warn!(blob = %id, %path, ?found, "a file was changed while a job needed it");
                return Ok(());
            }
            _ => return self.bring_in(id, entry),
        }
        let mut state = self.state();
        if state.lent.contains_key(&id) {
            std::fs::rename(&temp.path, self.layout.file(id))?;
            self.forget_lent(&mut state, id);
            state.was_hashed(id, self.layout.file(id).metadata());
            if lent.take == Take::Lend {
                state.own(id);
            }
        }
        Ok(())
    }

    /// Ends the use of somebody's file for a blob.
    pub(crate) fn forget_lent(&self, state: &mut State, id: BlobId) {
        if let Some(lent) = state.lent.remove(&id)
            && let Err(error) = remove(&self.layout.lent(id, lent.at, lent.len))
        {
            tracing::debug!(%error, "a note of a lent blob stays until the next start");
        }
    }

    /// Finds what an earlier process had lent, as far as it is unchanged. `left` is how many bytes may be
    /// read for that.
    pub(crate) fn recover_lent(self: &Arc<Self>, mut left: u64) -> io::Result<()> {
        for note in std::fs::read_dir(self.layout.lent_dir())? {
            let note = note?.path();
            if let Some((id, at, len)) = parse(&note) {
                let lend =
                    |by_content| self.lend_again(&note, id, (at, len), by_content).unwrap_or(false);
                if lend(false) {
                    continue;
                }
                let there = left.checked_sub(len).ok_or_else(|| io::Error::other("it is too long"));
                let copied = there.and_then(|rest| {
                    left = rest;
                    self.copy_lent(&note, id, (at, len))
                });
                if copied.as_ref().is_err_and(filch_disk::is_full) && lend(true) {
                    continue;
                }
                if let Err(error) = copied {
                    let path = std::fs::read_link(&note).unwrap_or_default();
                    tracing::warn!(%error, blob = %id, path = %path.display(), "a file that a job needs was changed while no node ran");
                    self.state().lost.insert(id);
                }
            }
            remove(&note)?;
        }
        Ok(())
    }

    /// Reads a blob where an earlier process did, if nobody has written there since, or `by_content` if its bytes are the same.
    /// Returns whether it does.
    fn lend_again(
        self: &Arc<Self>,
        note: &Path,
        id: BlobId,
        (at, len): (u64, u64),
        by_content: bool,
    ) -> io::Result<bool> {
        let (file, then) = (open_regular(note)?, note.symlink_metadata()?);
        let meta = file.metadata()?;
        let unchanged = (meta.ctime(), meta.ctime_nsec()) < (then.mtime(), then.mtime_nsec());
        if !unchanged && !by_content || self.locate(id).is_some() {
            return Ok(false);
        }
        let source = self.source(&file, &meta)?;
        if by_content && hash_large(Span { file: &file, at, len, copy: None }, io::sink())? != id {
            return Ok(false);
        }
        let mut state = self.state();
        let stored = minute();
        state.lent.insert(id, Lent { source, at, len, take: Take::Lend });
        state.add_lent(id, Entry { len, stored, place: Place::File });
        Ok(true)
    }

    /// Returns the lent blobs that no job holds and that were last stored before this minute.
    pub(crate) fn unheld_lent(&self, before: u64) -> Result<Vec<BlobId>, redb::Error> {
        let old: Vec<BlobId> = {
            let state = self.state();
            let late = state.lent.keys().filter(|id| state.is_late(**id));
            let old =
                |id: &&BlobId| self.locate_in(&state, **id).is_some_and(|e| e.stored < before);
            late.filter(old).copied().collect()
        };
        self.index.without_holder(old)
    }

    fn copy_lent(&self, note: &Path, id: BlobId, (at, len): (u64, u64)) -> io::Result<()> {
        let (file, path) = (open_regular(note)?, self.layout.file(id));
        if self.locate(id).is_some() {
            return Ok(());
        }
        let temp = Temp { path: self.layout.temp() };
        let copy = create_new(&temp.path)?;
        if hash_large(Span { file: &file, at, len, copy: Some(&copy) }, io::sink())? != id {
            return Err(io::Error::other("its file was changed"));
        }
        make_dir(&self.layout.shard(id))?;
        std::fs::rename(&temp.path, path)?;
        let mut state = self.state();
        let stored = minute();
        state.add(id, Entry { len, stored, place: Place::File });
        Ok(())
    }
}

/// Opens a file of somebody else. Does not wait if a named pipe has taken its place.
fn open_regular(path: &Path) -> io::Result<File> {
    let file =
        File::from(rustix::fs::open(path, OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty())?);
    if file.metadata()?.is_file() {
        Ok(file)
    } else {
        Err(io::Error::other("it is no file any more"))
    }
}

/// Reads the name of a note: id, start and length.
fn parse(note: &Path) -> Option<(BlobId, u64, u64)> {
    let mut parts = note.file_name()?.to_str()?.split('.');
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Options;
    use crate::pieces::Bytes;

    #[test]
    #[expect(clippy::print_stderr, reason = "it says why it is skipped")]
    fn who_reads_a_file_too_late_leaves_the_copy_of_another_thread() {
        let dir = tempfile::tempdir().unwrap();
        let store = BlobStore::open(&dir.path().join("store"), Options::default()).unwrap();
        // A child of another test could inherit a file that this process writes, and then it could not be guarded.
        let path = dir.path().join("input");
        let made = std::process::Command::new("truncate").arg("-s5M").arg(&path).status();
        assert!(made.unwrap().success());
        let id = store.put_file(&path, Take::Lend).unwrap().id;
        let (inner, entry) = (&store.inner, store.inner.locate(id).unwrap());
        let Some(lent) = inner.state().lent.get(&id).cloned() else {
            return eprintln!("SKIP: this file system cannot guard a file");
        };
        // This waits until the store has its copy.
        std::fs::write(&path, "other").unwrap();
        inner.bring_in_from(id, &entry, &lent).unwrap();
        inner.rebuild(id, &entry, &Bytes::Lent(lent)).unwrap();
        assert!(store.read(id, u64::MAX).unwrap() == vec![0; 5 << 20]);
    }
}
