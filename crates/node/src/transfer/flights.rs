//! Blobs that are being fetched, so that two jobs that need the same one fetch it once.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use filch_types::{BlobId, BlobRef};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// Blobs with their lengths.
pub type Want = Vec<BlobRef>;

/// Blobs that are being fetched.
#[derive(Default)]
pub struct Flights {
    /// Each with the bytes that its whole flight has brought.
    blobs: Mutex<HashMap<BlobId, Arc<AtomicU64>>>,
    landed: Notify,
}

/// Blobs that one caller fetches. When this value is dropped, those who wait for them are woken.
pub struct Flight {
    flights: Arc<Flights>,
    blobs: Vec<BlobId>,
    brought: Arc<AtomicU64>,
}

impl Flight {
    /// Notes that more bytes have arrived.
    pub fn brings(&self, bytes: u64) {
        self.brought.fetch_add(bytes, Ordering::Relaxed);
    }
}

impl Flights {
    /// Returns the blobs of `want` that nobody else fetches, and then the others. The first ones
    /// belong to the caller. `want` has no duplicates.
    pub fn take(self: &Arc<Self>, want: Want) -> (Flight, Want, Want) {
        let mut blobs = self.blobs.lock();
        let (theirs, mine): (Want, Want) =
            want.into_iter().partition(|b| blobs.contains_key(&b.id));
        let brought = Arc::<AtomicU64>::default();
        blobs.extend(mine.iter().map(|b| (b.id, brought.clone())));
        let flight =
            Flight { flights: self.clone(), blobs: mine.iter().map(|b| b.id).collect(), brought };
        (flight, mine, theirs)
    }
    /// Waits until some fetch ends. Returns at once if one of `these` is not being fetched any more.
    /// Meanwhile tells `reached` how many bytes the fetch of the first one has brought.
    pub async fn wait(&self, these: &[BlobRef], mut reached: impl FnMut(u64)) {
        let landed = self.landed.notified();
        tokio::pin!(landed);
        landed.as_mut().enable();
        let brought = {
            let blobs = self.blobs.lock();
            let flying = these.iter().all(|b| blobs.contains_key(&b.id));
            these.first().filter(|_| flying).and_then(|b| blobs.get(&b.id).cloned())
        };
        let Some(brought) = brought else { return };
        while tokio::time::timeout(super::jobs::PROGRESS, &mut landed).await.is_err() {
            reached(brought.load(Ordering::Relaxed));
        }
    }
}

impl Drop for Flight {
    fn drop(&mut self) {
        let mut blobs = self.flights.blobs.lock();
        for id in &self.blobs {
            blobs.remove(id);
        }
        drop(blobs);
        self.flights.landed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn who_waits_for_another_fetch_sees_its_progress() {
        let (flights, blob) = (Arc::<Flights>::default(), BlobRef { id: BlobId([1; 32]), len: 9 });
        let (flight, ..) = flights.take(vec![blob]);
        flight.brings(5);
        let (mut flight, mut seen) = (Some(flight), 0);
        flights
            .wait(&[blob], |bytes| {
                seen = bytes;
                drop(flight.take());
            })
            .await;
        assert_eq!(seen, 5);
    }
}
