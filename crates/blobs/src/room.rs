//! Room on the disk: refuses writes when there is too little, and asks for more.

use std::collections::hash_map::{Entry, HashMap};
use std::io;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use filch_disk::{Space, is_full};
use filch_types::{BlobId, JobId};

use crate::error::PutError;
use crate::store::{BlobStore, Inner};

/// Function that is called with the number of free bytes that a write needs. The write waits for
/// it. Returns true if the room is there now.
pub type OnFull = Box<dyn Fn(u64) -> bool + Send + Sync>;

/// Number of times that room is made for one write: other writes may take it first.
const ROUNDS: usize = 8;
/// Time for which a [`Refusal`] holds before the disk is tried again.
const REFUSED: Duration = Duration::from_secs(10);

/// A write that the disk has refused although it reported room, as it does at the quota of a user. Until it takes writes again, that is
/// treated like a quota of the store.
pub(crate) struct Refusal {
    /// Estimate of the bytes that the store may have.
    quota: u64,
    until: Instant,
}

impl BlobStore {
    /// Sets the function to call before a write is refused because the disk is full. Only the first
    /// call counts. The function may release jobs.
    pub fn on_full(&self, make_room: OnFull) {
        let _ = self.inner.on_full.set(make_room);
    }

    /// Returns the bytes that the store leaves free on its disk.
    pub fn reserve(&self) -> u64 {
        self.inner.reserve
    }

    /// Returns for each job the bytes that its release would free, after those of the jobs before it.
    pub fn sizes(&self, jobs: &[JobId]) -> Result<Vec<u64>, PutError> {
        // Number of other jobs that still hold each blob.
        let mut holders: HashMap<BlobId, usize> = HashMap::new();
        let (index, failed) = (&self.inner.index, |e| self.inner.index_error(&e));
        let mut sizes = Vec::with_capacity(jobs.len());
        for job in jobs {
            let mut bytes = 0;
            for blob in index.held(*job).map_err(failed)? {
                let left = match holders.entry(blob) {
                    Entry::Occupied(known) => known.into_mut(),
                    Entry::Vacant(new) => {
                        new.insert(index.holders(blob, jobs.len() + 1).map_err(failed)?)
                    }
                };
                *left = left.saturating_sub(1);
                if *left == 0 {
                    bytes += self.len(blob).unwrap_or(0);
                }
            }
            sizes.push(bytes);
        }
        Ok(sizes)
    }

    /// Notes that the disk of the store has refused `need` bytes, and that about `free` are left.
    pub fn was_refused(&self, need: u64, free: u64) {
        self.inner.was_refused(need, free);
    }

    /// Asks for room for so many bytes beside the reserve, and waits. Returns true if it is there now.
    pub fn ask_for_room(&self, need: u64) -> bool {
        self.inner.on_full.get().is_some_and(|make| make(need.saturating_add(self.inner.reserve)))
    }

    /// Runs `put`, and repeats it if the disk was full and room was made.
    pub(crate) fn with_room<T>(
        &self,
        put: impl Fn() -> Result<T, PutError>,
    ) -> Result<T, PutError> {
        for _ in 0..ROUNDS {
            match put() {
                Err(PutError::Full { need, .. }) if self.ask_for_room(need) => {}
                done => return done,
            }
        }
        put()
    }
}

impl Inner {
    fn refusal(&self) -> MutexGuard<'_, Option<Refusal>> {
        self.refusal.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn was_refused(&self, need: u64, free: u64) {
        let enough = need.saturating_add(self.reserve);
        if filch_disk::space(&self.layout.root).is_none_or(|disk| disk.free <= enough) {
            return;
        }
        let quota = self.bytes.load(Relaxed).saturating_add(free);
        if self.refusal().replace(Refusal { quota, until: Instant::now() + REFUSED }).is_none() {
            tracing::warn!(
                "the disk refuses writes although it reports room, as with a quota; `disk` in the configuration keeps the node below one"
            );
        }
    }

    /// Returns the bytes that the store may have, while a [`Refusal`] holds.
    pub(crate) fn hidden_quota(&self) -> Option<u64> {
        let mut refusal = self.refusal();
        if let Some(old) = refusal.take_if(|last| last.until <= Instant::now())
            && filch_disk::refuses_room(&self.layout.temp())
        {
            let quota = old.quota.min(self.bytes.load(Relaxed));
            *refusal = Some(Refusal { quota, until: Instant::now() + REFUSED });
        }
        refusal.as_ref().map(|last| last.quota)
    }

    /// Refuses `need` more bytes if these would use up the reserve.
    pub(crate) fn check_room(&self, need: u64) -> Result<(), PutError> {
        self.check(need, self.space())
    }

    /// The same for bytes that the quota has counted already.
    pub(crate) fn check_disk(&self, need: u64) -> Result<(), PutError> {
        self.check(need, filch_disk::space(&self.layout.root))
    }

    fn check(&self, need: u64, space: Option<Space>) -> Result<(), PutError> {
        match space {
            Some(space) if space.free < need.saturating_add(self.reserve) => {
                Err(self.full(need, space.free))
            }
            _ => Ok(()),
        }
    }

    /// Refuses `len` more bytes that take no more of the disk, if they exceed the quota.
    pub(crate) fn check_quota(&self, len: u64) -> Result<(), PutError> {
        let left = self.quota_left();
        if left < len.saturating_add(self.reserve) { Err(self.full(len, left)) } else { Ok(()) }
    }

    fn full(&self, need: u64, free: u64) -> PutError {
        let (path, is_quota) = (self.layout.root.clone(), self.refusal().is_some());
        PutError::Full { path, need, free, reserve: self.reserve, is_quota }
    }

    /// Converts an error that occurred while `need` bytes were written.
    pub(crate) fn put_error(&self, path: &Path, need: u64, e: io::Error) -> PutError {
        if e.kind() == io::ErrorKind::FileTooLarge {
            return PutError::TooLong { len: need };
        }
        if is_full(&e) {
            // Less than `need` is free. If half is too much, the next write corrects that.
            self.was_refused(need, need / 2);
            return self.full(need, self.space().map_or(0, |space| space.free));
        }
        PutError::io(path, e)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Options;

    #[test]
    fn a_quota_of_the_system_is_a_full_disk_until_writes_succeed_again() {
        let dir = tempfile::tempdir().unwrap();
        let options = Options { reserve: Some(1000), ..Options::default() };
        let store = BlobStore::open(dir.path(), options).unwrap();
        store.put_bytes(&[1; 5000]).unwrap();
        let refused = store.inner.put_error(dir.path(), 800, io::ErrorKind::QuotaExceeded.into());
        assert!(refused.is_full() && refused.to_string().contains("quota"), "{refused}");
        assert_eq!(store.usage().free, 400, "so that finished jobs make room");
        store.inner.refusal().as_mut().unwrap().until = Instant::now();
        store.put_bytes(&[2; 5000]).unwrap();
    }
}
