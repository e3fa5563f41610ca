//! Holds of jobs on blobs, and the removal of blobs without holds.

use std::collections::{BTreeMap, HashSet};
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;

use filch_disk::{only_full, remove};
use filch_types::{BlobId, JobId};
use rustix::fs::{FallocateFlags, fallocate};

use crate::error::{PutError, SyncError};
use crate::segments::HEADER;
use crate::state::{Change, Entry, HoldChange, Place, State, minute};
use crate::store::{BlobStore, Inner};

/// Minimum size of a segment that is rewritten when half of it is unused.
const TIDY_FROM: u64 = 4 << 20;
/// Free bytes below which writes of others may have failed.
const FULL: u64 = 1 << 20;

impl BlobStore {
    /// Keeps blobs for a job, whether they are in the store already or come later. Durable after
    /// the next `sync`. Call this first and `has` afterwards, because a blob that was there before
    /// may be released in between.
    pub fn retain(&self, job: JobId, ids: &[BlobId]) -> Result<(), PutError> {
        if ids.is_empty() {
            return Ok(());
        }
        self.inner.relieve()?;
        self.inner.state().record_hold(HoldChange::Retain(job, Arc::from(ids)));
        Ok(())
    }

    /// Returns the jobs with durable holds. Those since the last sync are missing.
    pub fn holding(&self) -> Result<Vec<JobId>, PutError> {
        self.inner.index.holding().map_err(|e| self.inner.index_error(&e))
    }

    /// Returns a function that says whether a job holds a blob that is not here; also if that cannot be found out. It reads
    /// the index, and does not keep the store open.
    pub fn lacks(&self) -> impl Fn(JobId) -> bool + Send + Sync + use<> {
        let inner = Arc::downgrade(&self.inner);
        move |job| {
            let Some(store) = inner.upgrade().map(|inner| Self { inner }) else { return false };
            let pending = pending_holds(&store.inner.state(), |j| j == job);
            let Ok(held) = store.inner.index.held(job) else { return true };
            !held.into_iter().chain(pending).all(|id| store.has(id))
        }
    }

    /// Ends the holds of a job, and leaves its blobs where they are: a sweep removes those that no job
    /// holds by then. Durable after the next `sync`.
    pub fn let_go(&self, job: JobId) -> Result<(), PutError> {
        self.inner.relieve()?;
        self.inner.state().record_hold(HoldChange::Release(job));
        Ok(())
    }

    /// Ends the holds of a job durably and removes the blobs that no other job holds, except those that were
    /// put for a job that has not come yet: a sweep removes them if it never does. Returns their
    /// total size. Works on a full disk too; the rows are then removed by the next sync that finds
    /// room.
    pub fn release(&self, job: JobId) -> Result<u64, PutError> {
        let round = self.inner.commit_lock();
        self.inner.flush_if_room()?;
        let pending = pending_holds(&self.inner.state(), |j| j == job);
        let ids =
            self.inner.index.only_held_by(job, pending).map_err(|e| self.inner.index_error(&e))?;
        let freed = self.inner.free(ids, Some(job))?;
        drop(round);
        self.inner.tidy()?;
        Ok(freed)
    }

    /// Removes those of these blobs that no job holds, except those that were put for a job that has not come yet. Returns their total size.
    pub fn discard(&self, ids: Vec<BlobId>) -> Result<u64, PutError> {
        let round = self.inner.commit_lock();
        self.inner.flush_if_room()?;
        let ids = self.inner.index.without_holder(ids).map_err(|e| self.inner.index_error(&e))?;
        let freed = self.inner.free(ids, None)?;
        drop(round);
        self.inner.tidy()?;
        Ok(freed)
    }

    /// Removes blobs without holds that were last stored so many minutes ago, give or take one, and partial
    /// transfers without progress since then. Younger ones may be on their way into a job. Reads the whole
    /// index. Returns the total size of the blobs.
    pub fn sweep(&self, minutes: u64) -> Result<u64, PutError> {
        let round = self.inner.commit_lock();
        self.inner.flush_if_room()?;
        let before = (minute() + 1).saturating_sub(minutes);
        self.inner.state().offered.retain(|_, stored| *stored >= before);
        let (unheld, lent) = (self.inner.index.unheld(before), self.inner.unheld_lent(before));
        let mut ids = unheld.map_err(|e| self.inner.index_error(&e))?;
        ids.extend(lent.map_err(|e| self.inner.index_error(&e))?);
        let freed = self.inner.free(ids, None)?;
        drop(round);
        self.inner.sweep_partials(before);
        self.inner.tidy()?;
        Ok(freed)
    }
}

/// Returns the blobs in holds that are not in the index yet, for the jobs that `of` selects.
pub(crate) fn pending_holds(state: &State, of: impl Fn(JobId) -> bool) -> HashSet<BlobId> {
    let mut ids = HashSet::new();
    for (_, change) in &state.holds {
        if let HoldChange::Retain(job, retained) = change
            && of(*job)
        {
            ids.extend(retained.iter().copied());
        }
    }
    ids
}

impl Inner {
    pub(crate) fn index_error(&self, e: &redb::Error) -> PutError {
        let why = e.to_string();
        PutError::Sync(if only_full(e) { SyncError::Full { why } } else { self.fail(why) })
    }

    /// Syncs. A full disk is not an error here, because the caller is about to free space.
    fn flush_if_room(&self) -> Result<(), PutError> {
        match self.flush() {
            Err(e @ (SyncError::Fatal(_) | SyncError::Missing(_))) => Err(e.into()),
            Ok(()) | Err(SyncError::Full { .. }) => Ok(()),
        }
    }

    /// Ends the holds of `job`, and removes those of `ids` that no other job is about to hold:
    /// first their rows, then their files. The caller must hold `commit`.
    fn free(&self, ids: Vec<BlobId>, job: Option<JobId>) -> Result<u64, PutError> {
        let mut gone: Vec<(BlobId, Entry)> = Vec::new();
        {
            let mut state = self.state();
            // Holds move to the index only under `commit`, which the caller has, so the two
            // together are complete.
            let held = pending_holds(&state, |other| Some(other) != job);
            for id in ids {
                if held.contains(&id) || state.offered.contains_key(&id) {
                    continue;
                }
                if let Some(entry) = self.locate_in(&state, id) {
                    state.subtract(id, &entry);
                    gone.push((id, entry));
                }
            }
            if let Some(job) = job {
                state.record_hold(HoldChange::Release(job));
            }
        }
        let flushed = self.flush();
        let is_full = || filch_disk::space(&self.layout.root).is_some_and(|s| s.free < FULL);
        if !gone.is_empty() && is_full() {
            // A task may have lost a write to this disk, and will find room when it ends.
            filch_disk::note_shortage();
        }
        for (id, entry) in gone.iter().filter(|(_, e)| e.place == Place::File) {
            // Checked under the lock, because the blob may have been stored again meanwhile.
            let mut state = self.state();
            if self.locate_in(&state, *id).is_none() {
                self.unlink(&mut state, *id, entry);
            }
        }
        match flushed {
            Err(SyncError::Full { .. }) => self.flush_if_room()?,
            other => other?,
        }
        self.erase(gone.iter().map(|(_, entry)| entry));
        Ok(gone.iter().map(|(_, e)| e.len).sum())
    }

    /// Erases removed blobs in their segments, so that nobody finds deleted data there. The disk gets the room back.
    fn erase<'a>(&self, gone: impl Iterator<Item = &'a Entry>) {
        let packed = gone.filter_map(|entry| match entry.place {
            Place::Segment { segment, offset } => {
                Some((segment, offset.saturating_sub(HEADER), offset.saturating_add(entry.len)))
            }
            Place::File => None,
        });
        let mut spans: Vec<(u32, u64, u64)> = packed.collect();
        spans.sort_unstable();
        for run in spans.chunk_by(|a, b| (a.0, a.2) == (b.0, b.1)) {
            if let (Some(first), Some(last)) = (run.first(), run.last()) {
                self.punch(first.0, first.1..last.2);
            }
        }
    }

    /// Makes a hole in a segment, where the file system can.
    fn punch(&self, segment: u32, bytes: Range<u64>) {
        let how = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        let file = File::options().write(true).open(self.layout.segment(segment));
        let len = bytes.end - bytes.start;
        if let Err(error) = file.and_then(|file| Ok(fallocate(file, how, bytes.start, len)?)) {
            tracing::debug!(%error, segment, "a removed blob stays on the disk until its segment is rewritten");
        }
    }

    /// Removes segments of which at least half is unused, after moving the rest.
    fn tidy(&self) -> Result<(), PutError> {
        let _round = self.commit_lock();
        let victims = self.take_victims();
        // These segments do not grow any more. After the flush, the index names all their blobs.
        if victims.is_empty() || self.flush().is_err() {
            // If there is no room to move anything, the next release tries again.
            return Ok(());
        }
        let mut live: BTreeMap<(u32, u64), (BlobId, Entry)> = BTreeMap::new();
        let each = self.index.each(|id, entry| match entry.place {
            Place::Segment { segment, offset } if victims.contains(&segment) => {
                live.insert((segment, offset), (id, entry));
            }
            _ => {}
        });
        each.map_err(|e| self.index_error(&e))?;
        for (id, entry) in live.values() {
            if let Err(error) = self.relocate(*id, *entry) {
                tracing::debug!(%error, "the rest of a segment stays where it is for now");
                return Ok(());
            }
        }
        {
            let mut state = self.state();
            for segment in &victims {
                state.segments.remove(segment);
                state.dirty.remove(segment);
                state.gone_segments.push(*segment);
            }
            state.seq += 1;
        }
        match self.flush() {
            Ok(()) => {}
            // The rows are still in the index, so the segments must stay. The next start finds both
            // unchanged.
            Err(SyncError::Full { .. }) => return Ok(()),
            Err(e) => return Err(e.into()),
        }
        for segment in victims {
            if let Err(error) = remove(&self.layout.segment(segment)) {
                tracing::warn!(%error, segment, "a segment that is not needed stays until the next start");
            }
        }
        Ok(())
    }

    fn take_victims(&self) -> HashSet<u32> {
        let mut state = self.state();
        let wasteful = |dead: u64, size: u64| match dead {
            0 => false,
            _ if dead >= size => true,
            _ => size >= TIDY_FROM && dead.saturating_mul(2) >= size,
        };
        let victims: HashSet<u32> = state
            .segments
            .iter()
            .filter(|(_, s)| wasteful(s.dead, s.size))
            .map(|(n, _)| *n)
            .collect();
        if state.current.as_ref().is_some_and(|p| victims.contains(&p.number)) {
            state.current = None;
        }
        victims
    }

    /// Moves a small blob to the current segment.
    fn relocate(&self, id: BlobId, entry: Entry) -> Result<(), PutError> {
        let bytes = match self.read_small(id, &entry) {
            Ok(bytes) => bytes,
            // The blob was damaged and has been dropped, so there is nothing to move.
            Err(crate::ReadError::Damaged(_) | crate::ReadError::Missing(_)) => return Ok(()),
            Err(crate::ReadError::Io { path, source }) => {
                return Err(PutError::Io { path, source });
            }
            Err(other) => {
                return Err(PutError::io(&self.layout.segments(), std::io::Error::other(other)));
            }
        };
        self.check_room(entry.len)?;
        let mut state = self.state();
        if self.locate_in(&state, id).is_some_and(|now| now.place == entry.place) {
            let place = self.append(&mut state, id, &bytes)?;
            state.waste(&entry);
            state.record(id, Change::Put(Entry { place, ..entry }));
        }
        Ok(())
    }

    /// Removes partial transfers that were last written before this [`minute`].
    fn sweep_partials(&self, before: u64) {
        let Ok(dir) = std::fs::read_dir(self.layout.partials()) else { return };
        let state = self.state();
        for path in dir.flatten().map(|e| e.path()) {
            let Some(id) = path.file_name().and_then(|n| n.to_str()?.parse::<BlobId>().ok()) else {
                continue;
            };
            let written = path.metadata().map_or(0, |meta| meta.mtime().unsigned_abs() / 60);
            if state.receiving.contains_key(&id) || written >= before {
                continue;
            }
            for path in [path, self.layout.partial_outboard(id), self.layout.partial_len(id)] {
                if let Err(error) = remove(&path) {
                    tracing::warn!(%error, path = %path.display(), "a partial transfer cannot be removed");
                }
            }
        }
    }
}
