//! Files that clients gave to this node. If the copy in the store is damaged and no other node has
//! the blob, the file may still be as it was.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use filch_types::BlobId;
use parking_lot::Mutex;

/// Maximum number of files that are remembered; the latest ones.
const MOST: usize = 65_536;

/// Puts a file into the store once more. Blocks.
pub type Again = Arc<dyn Fn() + Send + Sync>;

/// Files by the blob that they were when they came.
#[derive(Default)]
pub struct Origins(Mutex<KnownOrigins>);

#[derive(Default)]
struct KnownOrigins {
    files: HashMap<BlobId, Again>,
    /// The blobs in the order in which they came.
    order: VecDeque<BlobId>,
}

impl Origins {
    /// Remembers where a blob came from.
    pub fn add(&self, blob: BlobId, again: Again) {
        let mut known = self.0.lock();
        if known.files.insert(blob, again).is_none() {
            known.order.push_back(blob);
        }
        if known.order.len() > MOST
            && let Some(oldest) = known.order.pop_front()
        {
            known.files.remove(&oldest);
        }
    }

    /// Returns what puts a blob into the store once more, if its file is still as it was.
    pub fn get(&self, blob: &BlobId) -> Option<Again> {
        self.0.lock().files.get(blob).cloned()
    }

    /// Forgets the file of a blob, because it has changed.
    pub fn forget(&self, blob: &BlobId) {
        let mut known = self.0.lock();
        known.files.remove(blob);
        known.order.retain(|b| b != blob);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_files_are_remembered() {
        let (origins, blob) = (Origins::default(), |n: usize| BlobId::of(&n.to_le_bytes()));
        (0..=MOST).for_each(|n| origins.add(blob(n), Arc::new(|| ())));
        assert!(origins.get(&blob(0)).is_none() && origins.get(&blob(1)).is_some());
        origins.forget(&blob(1));
        origins.add(blob(0), Arc::new(|| ()));
        assert!(origins.get(&blob(2)).is_some(), "there is room for one more");
    }
}
