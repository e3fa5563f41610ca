//! Tells a copy that its provider cannot send from a connection that broke: the former fails at the same place each time.

use std::collections::HashMap;

use filch_types::{BlobId, NodeId};
use parking_lot::Mutex;

/// Number of failures at the same offset after which a copy counts as missing.
pub const FAILURES: u8 = 5;
/// The same for a provider that falls silent there. It may only be busy, so it gets more tries.
const SILENCES: u8 = 12;
/// Maximum number of copies that are remembered. Then all are forgotten.
const COPIES: usize = 4096;

/// Place at which a provider has sent something wrong, has ended its answer, or has fallen silent.
#[derive(Clone, Copy)]
pub struct Stuck {
    pub blob: BlobId,
    pub offset: u64,
    pub is_silent: bool,
}

/// Copies whose last transfers have failed, each with the offset and the number of failures there.
#[derive(Default)]
pub struct BadCopies(Mutex<HashMap<(NodeId, BlobId), (u64, u8)>>);

impl BadCopies {
    /// Notes a failure. Returns true if the provider is to be taken for one that lacks the blob. It is asked again all the same.
    pub fn note(&self, provider: NodeId, Stuck { blob, offset, is_silent }: Stuck) -> bool {
        let mut all = self.0.lock();
        if all.len() >= COPIES {
            all.clear();
        }
        let (at, failures) = all.entry((provider, blob)).or_default();
        *failures = if *at == offset { failures.saturating_add(1) } else { 1 };
        *at = offset;
        *failures >= if is_silent { SILENCES } else { FAILURES }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_provider_that_falls_silent_is_given_up_unless_it_gets_further() {
        let copies = BadCopies::default();
        let silent = |offset| {
            copies.note(NodeId([1; 32]), Stuck { blob: BlobId::default(), offset, is_silent: true })
        };
        assert!(!(1..100).any(silent));
        assert_eq!((1..100).find(|_| silent(0)), Some(SILENCES));
    }
}
