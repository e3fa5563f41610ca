//! Bounds how much of a stream is in the store of the node before its results are printed. Otherwise later pieces would fill the
//! disk that the results of earlier ones need.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use filch_client::Client;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::context::slots;

/// Time between two counts of the slots.
const LOOK: Duration = Duration::from_secs(2);
/// Number of shares of the room.
pub(super) const SHARES: usize = 1 << 24;

/// Room of one piece, which is free again when this is dropped.
pub(super) type Room = OwnedSemaphorePermit;

/// Room for an eighth of what is free on the disk, and at least for two pieces for each slot.
#[derive(Debug)]
pub(super) struct ReadAhead {
    free: Arc<Semaphore>,
    bytes: u64,
    slots: AtomicU32,
}

impl ReadAhead {
    pub(super) fn new(disk_free: u64, slots: u32) -> Self {
        Self {
            free: Arc::new(Semaphore::new(SHARES)),
            bytes: (disk_free / 8).max(1),
            slots: slots.into(),
        }
    }

    /// Waits until there is room for a piece of so many bytes.
    pub(super) async fn take(&self, len: u64) -> Option<Room> {
        let shares = len.saturating_mul(SHARES as u64).div_ceil(self.bytes);
        let pieces = 2 * u64::from(self.slots.load(Relaxed).max(1));
        let shares = shares.min(SHARES as u64 / pieces) as u32;
        self.free.clone().acquire_many_owned(shares).await.ok()
    }

    /// Follows the number of slots as nodes come and go. Never returns.
    pub(super) async fn count_slots(&self, client: &Client) {
        loop {
            tokio::time::sleep(LOOK).await;
            if let Ok(slots) = slots(&client.impatient()).await {
                self.slots.store(slots, Relaxed);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn pieces_wait_for_room_but_every_slot_has_work() {
        let ahead = ReadAhead::new(8 << 10, 3);
        let fit = |len| Vec::from_iter(std::iter::from_fn(|| ahead.take(len).now_or_never())).len();
        assert_eq!([fit(16), fit(1 << 30), fit(16)], [64, 6, 64]);
    }
}
