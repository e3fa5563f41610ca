//! Lets one delivery at a time look at a path and write it. Else two jobs could each find the file unchanged, and both replace it.

use std::collections::HashSet;
use std::path::Path;
use std::sync::Arc;

use filch_types::NodeId;
use parking_lot::{Condvar, Mutex};
use rustix::fs::Stat;

/// Device and inode of a directory, and a name in it without capitals: the file system may ignore them.
type Place = (u64, u64, Vec<u8>);

/// The places that this node writes right now.
#[derive(Default)]
pub struct Places {
    node: NodeId,
    taken: Mutex<HashSet<Place>>,
    freed: Condvar,
}

/// The right to write one place, until it is dropped.
pub(super) struct Turn {
    places: Arc<Places>,
    place: Place,
}

impl Places {
    pub(super) fn new(node: NodeId) -> Self {
        Self { node, ..Self::default() }
    }

    /// Waits until nobody else writes this name in this directory: for as long as a file takes to copy. A thread takes one at a time.
    pub(super) fn take(self: &Arc<Self>, dir: &Stat, name: &[u8]) -> Turn {
        let place = (
            dir.st_dev,
            dir.st_ino,
            filch_types::text::from_bytes(name).to_lowercase().into_bytes(),
        );
        let mut taken = self.taken.lock();
        while !taken.insert(place.clone()) {
            self.freed.wait(&mut taken);
        }
        Turn { places: self.clone(), place }
    }
}

impl Turn {
    /// Returns the name of the file until it is complete. It is the same each time, so that a delivery after a crash finds what
    /// the one before it left. Another node that writes into the directory has another one.
    pub(super) fn temporary_name(&self) -> String {
        let hash = blake3::keyed_hash(self.places.node.as_bytes(), &self.place.2);
        format!(".filch-{}.part", &hash.to_hex()[..16])
    }
}

/// Returns true if a path is that of a file which a delivery has not completed.
pub(crate) fn is_temporary(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str());
    let id = name.and_then(|name| name.strip_prefix(".filch-")?.strip_suffix(".part"));
    id.is_some_and(|id| id.len() == 16 && id.bytes().all(|digit| digit.is_ascii_hexdigit()))
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.places.taken.lock().remove(&self.place);
        self.places.freed.notify_all();
    }
}
