//! The blob store of a node: the blobs with their true content, and which of them would survive a
//! crash.
//!
//! The content of a blob is represented by a print of 64 bits, which is derived from the blob's id
//! if the bytes are correct. Damage, torn transfers and unchecked reads therefore show in a
//! comparison of print and id.

use std::collections::{BTreeMap, BTreeSet};

use filch_types::{BlobId, JobId};

/// A fingerprint that stands for the bytes of a blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Print(u64);

impl Print {
    /// Returns the print of the correct bytes of a blob.
    pub fn of(id: BlobId) -> Self {
        let mut word = [0; 8];
        word.copy_from_slice(&id.0[..8]);
        Self(u64::from_le_bytes(word))
    }
    /// Returns the print of the same bytes after damage.
    pub fn damaged(self) -> Self {
        Self(self.0.rotate_left(17) ^ 0x5eed)
    }
}

#[derive(Clone, Copy, Debug)]
struct Blob {
    len: u64,
    durable: bool,
    print: Print,
}

/// The result of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Read {
    /// The bytes of the blob.
    Bytes(Print),
    /// The blob is not in the store.
    Absent,
    /// The blob did not match its id and was dropped.
    Damaged,
}

/// The beginning of a blob whose transfer was interrupted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Partial {
    /// Number of bytes.
    pub len: u64,
    /// True if a crash damaged these bytes.
    pub torn: bool,
}

/// The blobs of one node.
#[derive(Clone, Debug, Default)]
pub struct BlobStore {
    blobs: BTreeMap<BlobId, Blob>,
    wanted: BTreeMap<JobId, BTreeSet<BlobId>>,
    partial: BTreeMap<BlobId, Partial>,
    /// Damaged blobs that nobody has noticed.
    rotted: BTreeSet<BlobId>,
    /// Blobs that were found damaged and dropped.
    dropped: BTreeSet<BlobId>,
}

impl BlobStore {
    /// Stores a blob for a job. It is durable at once or after `sync`.
    pub fn put(&mut self, job: JobId, id: BlobId, len: u64, durable: bool) {
        self.put_bytes(job, id, len, Print::of(id), durable);
    }
    /// As `put`, with bytes that may not match the id.
    pub fn put_bytes(&mut self, job: JobId, id: BlobId, len: u64, print: Print, durable: bool) {
        let entry = self.blobs.entry(id).or_insert(Blob { len, durable: false, print });
        entry.durable |= durable;
        self.partial.remove(&id);
        self.wanted.entry(job).or_default().insert(id);
    }
    /// Keeps a stored blob for another job too.
    pub fn retain(&mut self, job: JobId, id: BlobId) {
        self.wanted.entry(job).or_default().insert(id);
    }
    /// Makes a blob durable. Returns false if it is not in the store.
    pub fn sync(&mut self, id: BlobId) -> bool {
        self.blobs.get_mut(&id).map(|b| b.durable = true).is_some()
    }
    /// Returns whether the store lists a blob, without checking its bytes.
    pub fn has(&self, id: BlobId) -> bool {
        self.blobs.contains_key(&id)
    }
    /// Returns whether a blob is in the store with correct bytes.
    pub fn intact(&self, id: BlobId) -> bool {
        self.blobs.get(&id).is_some_and(|b| b.print == Print::of(id))
    }
    /// Returns whether a blob is in the store with correct bytes and would survive a crash.
    pub fn durable(&self, id: BlobId) -> bool {
        self.intact(id) && self.blobs.get(&id).is_some_and(|b| b.durable)
    }
    /// Reads a blob. A damaged one is dropped.
    pub fn read(&mut self, id: BlobId) -> Read {
        match self.blobs.get(&id) {
            None => Read::Absent,
            Some(b) if b.print != Print::of(id) => {
                self.blobs.remove(&id);
                self.rotted.remove(&id);
                self.dropped.insert(id);
                Read::Damaged
            }
            Some(b) => Read::Bytes(b.print),
        }
    }
    /// Ends the use of blobs by a job, and drops those that no other job uses.
    pub fn release(&mut self, job: JobId) {
        for id in self.abandon(job) {
            self.partial.remove(&id);
        }
    }
    /// As `release`, after a restart: incomplete transfers stay, since they may continue. Returns
    /// the unused blobs.
    pub fn abandon(&mut self, job: JobId) -> Vec<BlobId> {
        let mut gone: Vec<BlobId> = self.wanted.remove(&job).into_iter().flatten().collect();
        gone.retain(|id| !self.wanted.values().any(|w| w.contains(id)));
        for id in &gone {
            self.blobs.remove(id);
            self.rotted.remove(id);
        }
        gone
    }
    /// Damages a blob silently. Returns false if it is missing or damaged already.
    pub fn rot(&mut self, id: BlobId) -> bool {
        let sound = self.blobs.get_mut(&id).filter(|b| b.print == Print::of(id));
        let rots = sound.map(|b| b.print = b.print.damaged()).is_some();
        rots && self.rotted.insert(id)
    }
    /// Returns whether a blob was damaged in the store and nobody has noticed.
    pub fn rotted(&self, id: BlobId) -> bool {
        self.rotted.contains(&id)
    }
    /// Returns whether a blob was dropped because it was damaged.
    pub fn was_dropped(&self, id: BlobId) -> bool {
        self.dropped.contains(&id) && !self.has(id)
    }
    /// Records the bytes of an interrupted transfer.
    pub fn interrupt(&mut self, id: BlobId, len: u64) {
        let partial = self.partial.entry(id).or_insert(Partial { len: 0, torn: false });
        partial.len = partial.len.max(len);
    }
    /// Returns the interrupted transfer of a blob.
    pub fn partial(&self, id: BlobId) -> Option<Partial> {
        self.partial.get(&id).copied()
    }
    /// Drops an interrupted transfer.
    pub fn discard(&mut self, id: BlobId) {
        self.partial.remove(&id);
    }
    /// Applies a crash: a blob without `sync` stays if `survives` returns true, and interrupted
    /// transfers may be damaged.
    pub fn crash(&mut self, mut survives: impl FnMut() -> bool) {
        self.blobs.retain(|_, b| {
            b.durable = b.durable || survives();
            b.durable
        });
        self.partial.retain(|_, p| {
            p.torn |= survives();
            survives()
        });
    }
    /// Returns the number of blobs and their total size.
    pub fn usage(&self) -> (usize, u64) {
        (self.blobs.len(), self.blobs.values().map(|b| b.len).sum())
    }
    /// Returns the jobs that use blobs.
    pub fn jobs(&self) -> Vec<JobId> {
        self.wanted.keys().copied().collect()
    }
    /// Returns the blobs that a job uses.
    pub fn of_job(&self, job: JobId) -> impl Iterator<Item = BlobId> + '_ {
        self.wanted.get(&job).into_iter().flatten().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rot_is_silent_until_somebody_reads() {
        let (job, id) = (JobId::default(), BlobId::of(b"x"));
        let mut blob_store = BlobStore::default();
        blob_store.put(job, id, 10, true);
        assert_eq!(blob_store.read(id), Read::Bytes(Print::of(id)));
        assert!(blob_store.rot(id) && !blob_store.rot(id));
        assert!(blob_store.has(id) && !blob_store.intact(id) && !blob_store.durable(id));
        assert_eq!((blob_store.read(id), blob_store.read(id)), (Read::Damaged, Read::Absent));
    }

    #[test]
    fn a_crash_may_tear_what_was_on_its_way() {
        let (job, id) = (JobId::default(), BlobId::of(b"x"));
        let mut blob_store = BlobStore::default();
        blob_store.interrupt(id, 6);
        blob_store.interrupt(id, 4);
        blob_store.crash(|| true);
        assert_eq!(blob_store.partial(id), Some(Partial { len: 6, torn: true }));
        blob_store.put(job, id, 10, false);
        assert_eq!(blob_store.partial(id), None);
    }
}
