//! Remembers blobs that came here only because a client has read them, or a task of a job that is too large for this disk.
//! Other nodes keep them, so they are the first to go when room is short.

use std::collections::HashMap;
use std::time::Duration;

use filch_types::BlobId;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// Time for which a copy stays after its request: the client may have got only its path.
const GRACE: Duration = Duration::from_secs(2);
/// Maximum number of copies that are remembered. A sweep removes the others.
const MAX_COPIES: usize = 1 << 17;

/// Copies, each with the number of requests that use it and the time at which the last one ended.
#[derive(Default)]
pub struct SpareCopies {
    all: Mutex<HashMap<BlobId, (usize, Instant)>>,
    /// Notified when a request has ended that used copies.
    pub unused: Notify,
}

/// Keeps the copies of a request until it is dropped.
pub struct InUse<'a> {
    copies: &'a SpareCopies,
    ids: Vec<BlobId>,
}

impl SpareCopies {
    /// Notes that a request reads these blobs. Those that are `missing` will be copies.
    pub fn begin(
        &self,
        wanted: impl Iterator<Item = BlobId>,
        missing: impl Iterator<Item = BlobId>,
    ) -> InUse<'_> {
        let (mut all, now) = (self.all.lock(), Instant::now());
        for id in missing.take(MAX_COPIES.saturating_sub(all.len())) {
            all.entry(id).or_insert((0, now));
        }
        let ids = wanted.filter(|id| all.get_mut(id).map(|(users, _)| *users += 1).is_some());
        InUse { copies: self, ids: ids.collect() }
    }

    /// Returns the time from which on all copies can go that are unused now, if there are any.
    pub fn due(&self) -> Option<Instant> {
        self.all.lock().values().filter(|(users, _)| *users == 0).map(|(_, at)| *at + GRACE).max()
    }

    /// Forgets the copies that can go at this time, and returns them.
    pub fn take(&self, now: Instant) -> Vec<BlobId> {
        let mut all = self.all.lock();
        let due = all.extract_if(|_, (users, at)| *users == 0 && *at + GRACE <= now);
        due.map(|(id, _)| id).collect()
    }
}

impl Drop for InUse<'_> {
    fn drop(&mut self) {
        let (mut all, now) = (self.copies.all.lock(), Instant::now());
        for id in &self.ids {
            all.entry(*id).and_modify(|copy| *copy = (copy.0.saturating_sub(1), now));
        }
        if !self.ids.is_empty() {
            self.copies.unused.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_copy_goes_and_only_after_its_last_request() {
        let (copies, [copy, kept]) = (SpareCopies::default(), [BlobId([1; 32]), BlobId([2; 32])]);
        let began = Instant::now();
        let first = copies.begin([copy, kept].into_iter(), [copy].into_iter());
        let second = copies.begin([copy].into_iter(), [].into_iter());
        drop(first);
        assert_eq!((copies.due(), copies.take(Instant::now() + GRACE)), (None, vec![]));
        drop(second);
        assert_eq!(copies.take(began), []);
        assert_eq!(copies.take(copies.due().unwrap()), [copy]);
    }
}
