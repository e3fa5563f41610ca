//! Lines of nodes that want the same large blob at the same time. The first one gets it from here, each other one from the node before it,
//! which sends on what has come. So this node sends it about once, however many want it, and all have it when the first one does.

use std::collections::HashMap;
use std::sync::Arc;

use filch_types::{BlobId, NodeId};
use parking_lot::Mutex;

/// The last node in a line, and how many are served from here.
struct RelayLine {
    last: NodeId,
    served: usize,
}

/// Blobs that are being sent.
#[derive(Default)]
pub struct Lines(Mutex<HashMap<BlobId, RelayLine>>);

/// Ends when the blob was sent to one node.
pub struct Served {
    lines: Arc<Lines>,
    blob: BlobId,
}

impl Lines {
    /// Puts a node at the end of the line, if there is one. Returns the node before it.
    pub fn queue(&self, blob: BlobId, node: NodeId) -> Option<NodeId> {
        let mut lines = self.0.lock();
        let line = lines.get_mut(&blob).filter(|line| line.last != node)?;
        Some(std::mem::replace(&mut line.last, node))
    }

    /// Returns true if the blob is being sent to some node.
    pub fn has(&self, blob: BlobId) -> bool {
        self.0.lock().contains_key(&blob)
    }

    /// Begins to serve a node from here.
    pub fn serve(self: &Arc<Self>, blob: BlobId, node: NodeId) -> Served {
        self.0.lock().entry(blob).or_insert(RelayLine { last: node, served: 0 }).served += 1;
        Served { lines: self.clone(), blob }
    }
}

impl Drop for Served {
    fn drop(&mut self) {
        let mut lines = self.lines.0.lock();
        if let Some(line) = lines.get_mut(&self.blob) {
            line.served -= 1;
            if line.served == 0 {
                lines.remove(&self.blob);
            }
        }
    }
}
