//! Nodes with another cluster key. `filch` shows them, because two machines that should work
//! together may have different keys by mistake.

use std::collections::VecDeque;

use filch_api::Stranger;
use filch_net::OtherKey;
use filch_types::NodeId;
use parking_lot::Mutex;

/// Maximum number of nodes in the list. Anybody on the network can invent more.
const MAX: usize = 64;
/// Time after which a node leaves the list: twice the longest pause between two dials, so that a
/// node that is still there stays in the list.
const AGE_MS: u64 = 3600 * 1000;

/// Nodes with another cluster key, the latest one first.
#[derive(Default)]
pub struct Strangers(Mutex<VecDeque<Stranger>>);

impl Strangers {
    /// Adds a node or updates its entry.
    pub fn met(&self, who: OtherKey, now_ms: u64) {
        let mut all = self.0.lock();
        all.retain(|s| s.id != who.node);
        all.push_front(Stranger {
            id: who.node,
            address: who.address,
            came: who.came,
            outside: who.outside,
            at_ms: now_ms,
        });
        all.truncate(MAX);
    }
    /// Removes a node that has the right key now.
    pub fn joined(&self, node: NodeId) {
        self.0.lock().retain(|s| s.id != node);
    }
    /// Returns the nodes of the last hour.
    pub fn all(&self, now_ms: u64) -> Vec<Stranger> {
        self.0.lock().iter().filter(|s| now_ms.saturating_sub(s.at_ms) < AGE_MS).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounded_in_number_and_time_and_gone_with_the_reason() {
        let strangers = Strangers::default();
        let met = |n: u8, at| {
            strangers.met(
                OtherKey {
                    node: NodeId([n; 32]),
                    address: String::new(),
                    came: true,
                    outside: false,
                    removed: false,
                },
                at,
            );
        };
        let ids = |at| strangers.all(at).iter().map(|s| s.id.0[0]).collect::<Vec<_>>();
        (0..100).for_each(|n| met(n, 0));
        assert_eq!((ids(0).len(), ids(0)[0]), (MAX, 99));
        met(40, 5);
        assert_eq!((ids(5).len(), ids(5)[0]), (MAX, 40));
        assert_eq!(ids(AGE_MS), [40]);
        strangers.joined(NodeId([40; 32]));
        assert!(ids(AGE_MS).is_empty());
    }
}
