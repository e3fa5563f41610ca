//! Tells a copy that its provider cannot send from a connection that broke: the former fails at the same place each time.

use std::collections::HashMap;

use filch_types::{BlobId, NodeId};
use parking_lot::Mutex;

/// Number of failures at the same offset after which a copy counts as missing.
pub const FAILURES: u8 = 5;
/// Maximum number of copies that are remembered. Then all are forgotten.
const COPIES: usize = 4096;

/// Copies whose last transfers have failed, each with the offset and the number of failures there.
#[derive(Default)]
pub struct BadCopies(Mutex<HashMap<(NodeId, BlobId), (u64, u8)>>);

impl BadCopies {
    /// Notes a failure. Returns true if the provider is to be taken for one that lacks the blob. It is asked again all the same.
    pub fn note(&self, provider: NodeId, (blob, offset): (BlobId, u64)) -> bool {
        let mut all = self.0.lock();
        if all.len() >= COPIES {
            all.clear();
        }
        let (at, failures) = all.entry((provider, blob)).or_default();
        *failures = if *at == offset { failures.saturating_add(1) } else { 1 };
        *at = offset;
        *failures >= FAILURES
    }
}
