//! Sync: makes all blobs durable that were stored before it.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Instant;

use filch_disk::{Size, WriteError};
use filch_types::BlobId;

use crate::error::SyncError;
use crate::state::{Batch, Change, Place};
use crate::store::{BlobStore, Inner};

/// Number of changes at which a put or retain syncs by itself, to limit memory.
pub(crate) const MAX_PENDING: usize = 100_000;
/// The same if nobody needs the index after the end of this process.
const MAX_PENDING_BRIEF: usize = 5_000;
/// Bytes that a sync leaves free on the disk beyond its own rows.
const ROOM_MARGIN: u64 = 256 * 1024;

impl BlobStore {
    /// Makes these blobs durable, and all earlier holds. Blobs that are durable already cost only a
    /// look-up, and those that were put with [`Take::Later`](crate::Take::Later) nothing: they come half
    /// a minute later. After `Full` nothing has changed; after `Fatal` the process must end.
    pub fn sync(&self, ids: &[BlobId]) -> Result<(), SyncError> {
        let target = self.inner.target(ids)?;
        if !self.inner.can_wait() {
            self.inner.flush_to(target)?;
        }
        match ids.iter().find(|id| !self.has(**id)) {
            Some(id) => Err(SyncError::Missing(*id)),
            None => Ok(()),
        }
    }
}

/// The leader of a sync. Dropping it wakes the threads that wait for it, whatever the result.
struct Lead<'a>(&'a Inner);

impl Drop for Lead<'_> {
    fn drop(&mut self) {
        self.0.state().leading = false;
        self.0.round_done.notify_all();
    }
}

impl Inner {
    /// Returns the number of the change up to which a sync must get, so that these blobs and all
    /// holds are durable.
    fn target(&self, ids: &[BlobId]) -> Result<u64, SyncError> {
        let state = self.state();
        if let Some(why) = &state.failed {
            return Err(SyncError::Fatal(why.clone()));
        }
        let now = ids.iter().filter(|id| !state.is_late(**id));
        let blobs = now.filter_map(|id| state.pending.get(id)).map(|(seq, _)| *seq).max();
        let holds = state.holds.last().map(|(seq, _)| *seq);
        Ok(blobs.max(holds).unwrap_or(0))
    }

    /// Returns true if changes may stay in memory for now, because nobody needs the index after the
    /// end of this process.
    fn can_wait(&self) -> bool {
        let state = self.state();
        filch_disk::is_brief() && state.pending.len() + state.hold_rows < MAX_PENDING_BRIEF
    }

    /// Syncs blobs that were put with [`Take::Later`](crate::Take::Later) when their time has come, the first one at
    /// `due`. Ends when there are none, or with the store.
    pub(crate) fn sync_later(self: &Arc<Self>, due: Instant) {
        let store = Arc::downgrade(self);
        let work = move || {
            let mut next = Some(due);
            while let Some(at) = next {
                std::thread::sleep(at.saturating_duration_since(Instant::now()));
                let Some(inner) = store.upgrade() else { return };
                let target = {
                    let mut state = inner.state();
                    next = state.hurry(Instant::now());
                    state.seq
                };
                if let Err(error) = inner.flush_to(target) {
                    tracing::warn!(%error, "pieces of a stream are not on the disk yet");
                }
            }
        };
        if let Err(error) = std::thread::Builder::new().name("later".into()).spawn(work) {
            tracing::warn!(%error, "pieces of a stream are synced with the next job only");
        }
    }

    pub(crate) fn commit_lock(&self) -> MutexGuard<'_, ()> {
        self.commit.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Syncs up to `target`, unless the sync of another thread gets that far. One thread at a time
    /// syncs for all; later changes wait for the next one.
    pub(crate) fn flush_to(&self, target: u64) -> Result<(), SyncError> {
        let mut state = self.state();
        while state.synced < target && state.leading {
            state = self.round_done.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
        if state.synced >= target {
            return Ok(());
        }
        state.leading = true;
        drop(state);
        let _lead = Lead(self);
        let _round = self.commit_lock();
        self.flush()
    }

    /// Syncs everything. The caller must hold `commit`.
    pub(crate) fn flush(&self) -> Result<(), SyncError> {
        let mut batch = loop {
            let mut state = self.state();
            if let Some(why) = &state.failed {
                return Err(SyncError::Fatal(why.clone()));
            }
            if state.is_clean() {
                return Ok(());
            }
            let Some((id, entry)) = state.due_lent() else { break state.batch() };
            drop(state);
            self.bring_in(id, &entry).map_err(|e| SyncError::Full { why: e.to_string() })?;
        };
        // In the order of the index, which then changes each of its pages once.
        batch.changes.sort_unstable_by_key(|(id, _)| *id);
        if let Err(e) = self.sync_bytes(&mut batch) {
            return Err(self.fail(e.to_string()));
        }
        if let Err(e) = self.room_for(&batch) {
            self.state().unsettle(batch);
            return Err(e);
        }
        match self.index.commit(&batch) {
            Ok(()) => {
                self.state().settle(&batch);
                Ok(())
            }
            Err(WriteError::Full(why)) => {
                self.state().unsettle(batch);
                Err(SyncError::Full { why: format!("{}: {why}", self.layout.root.display()) })
            }
            Err(WriteError::Fatal(why)) => Err(self.fail(why)),
        }
    }

    fn room_for(&self, batch: &Batch) -> Result<(), SyncError> {
        let Some(space) = filch_disk::space(&self.layout.root) else { return Ok(()) };
        // Deletions may use the reserve, and must not be refused because of the margin.
        let rows = batch.changes.iter().filter(|(_, c)| *c != Change::Gone).count() as u64;
        if rows > 0 && space.free < rows * 256 + ROOM_MARGIN {
            let (path, free) = (self.layout.root.display(), Size(space.free));
            return Err(SyncError::Full {
                why: format!("{path} has {free} free, and the index of blobs needs more"),
            });
        }
        Ok(())
    }

    /// Notes that the store has failed for good, and says so. The caller must not hold `state`.
    pub(crate) fn fail(&self, why: String) -> SyncError {
        if let Err(error) = filch_disk::remove(&self.layout.whole()) {
            tracing::error!(%error, "the failure of the blob store cannot be noted");
        }
        let first = self.state().failed.get_or_insert(why).clone();
        if let Some(told) = self.on_fatal.get() {
            told(&first);
        }
        SyncError::Fatal(first)
    }

    /// Syncs segments and files, then the directories that contain them.
    fn sync_bytes(&self, batch: &mut Batch) -> io::Result<()> {
        let mut dirs: BTreeSet<PathBuf> = BTreeSet::new();
        for (number, file) in &batch.sync_segments {
            self.fsync.file(&self.layout.segment(*number), file)?;
        }
        if batch.new_segment {
            dirs.insert(self.layout.segments());
        }
        let mut vanished = Vec::new();
        for (id, change) in &batch.changes {
            let Change::Put(entry) = change else { continue };
            if entry.place != Place::File {
                continue;
            }
            let path = self.layout.file(*id);
            match self.layout.open(*id) {
                Ok(file) => self.fsync.file(&path, &file)?,
                Err(e) if e.kind() == io::ErrorKind::NotFound => {
                    vanished.push((*id, *entry));
                    continue;
                }
                Err(e) => return Err(e),
            }
            dirs.insert(self.layout.shard(*id));
            dirs.insert(self.layout.files());
        }
        for (id, entry) in vanished {
            // The file was dropped as damaged or removed by somebody else meanwhile.
            batch.changes.retain(|(other, _)| *other != id);
            self.damaged(id, &entry);
        }
        dirs.iter().try_for_each(|dir| self.fsync.dir(dir))
    }
}
