//! The owner: counts the copies of results and pins the winners once there are enough (P6, P9).

mod count;
mod earlier;

use std::collections::{BTreeMap, BTreeSet};

use earlier::unpledged;
use filch_types::fact::PinRun;
use filch_types::ranges::RangeMap;
use filch_types::{FactId, NodeId, StoreId, Timestamp, limits};

use crate::node::facts::{Fold, MissingBlobs};

pub(crate) use earlier::Earlier;

/// Stores that have something, by node.
type Holders = BTreeMap<NodeId, StoreId>;

/// Result batches with copies elsewhere that are not here yet, and that are kept in mind.
const MAX_ELSEWHERE: usize = 65_536;

/// See the module. Empty on all nodes but the owner.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pins {
    /// Stores known to hold a result batch that is not pinned.
    copies: BTreeMap<FactId, Holders>,
    /// Result batches here of which something may be pinned.
    pinnable: BTreeSet<FactId>,
    /// A pin, or a sum, is on its way to the disk.
    in_flight: bool,
    /// Divided tasks that are complete, and whose parts have not been added up.
    unsummed: BTreeSet<u32>,
    /// When a copy of an unpinned result batch was last heard of.
    last_copy: Timestamp,
    /// Since when fewer than r replicas are alive.
    short_since: Option<Timestamp>,
}

fn drop_old(holders: &mut Holders, p: NodeId, store: StoreId) {
    if holders.get(&p).is_some_and(|s| *s != store) {
        holders.remove(&p);
    }
}

impl Pins {
    /// Returns whether there is nothing to count or to pin.
    pub fn is_idle(&self) -> bool {
        !self.has_results() && self.copies.is_empty()
    }
    /// Returns whether results are here that may become final.
    fn has_results(&self) -> bool {
        !self.pinnable.is_empty() || !self.unsummed.is_empty()
    }
    /// Notes that the pin on its way to the disk arrived there, or never will.
    pub fn ended(&mut self) {
        self.in_flight = false;
    }
    /// Notes that a node has lost a result batch.
    pub fn lost_by(&mut self, result_batch: &FactId, p: &NodeId) {
        if let Some(holders) = self.copies.get_mut(result_batch) {
            holders.remove(p);
        }
    }
    /// Forgets what a node held in an earlier store.
    pub fn store_changed(&mut self, p: NodeId, store: StoreId) {
        self.copies.values_mut().for_each(|holders| drop_old(holders, p, store));
    }
    /// Forgets facts that are gone.
    pub fn forget(&mut self, facts: &BTreeSet<FactId>) {
        for f in facts {
            self.copies.remove(f);
            self.pinnable.remove(f);
        }
    }
    /// Returns when a copy of an unpinned result batch was last heard of.
    pub fn last_copy(&self) -> Timestamp {
        self.last_copy
    }
    /// Returns the holders of the results with the fewest copies, of `most` result batches that have fewer than `enough` or none at `me`.
    pub fn fewest(&self, fold: &Fold, me: &NodeId, enough: usize, most: usize) -> Option<&Holders> {
        let result_batches = self.pinnable.iter().filter(|p| fold.result_batch(p).is_some());
        let held = result_batches.filter_map(|p| self.copies.get(p)).take(most);
        held.filter(|h| h.len() < enough || !h.contains_key(me)).min_by_key(|h| h.len())
    }

    /// Returns pins of results that `enough` stores hold, this one among them, and that nobody says
    /// to be final otherwise. Returns at most as many as one fact takes.
    fn choose(
        &mut self,
        (fold, missing): (&Fold, &MissingBlobs),
        me: NodeId,
        enough: usize,
        word: &RangeMap<FactId>,
    ) -> Vec<PinRun> {
        let (mut runs, mut settled) = (Vec::new(), Vec::new());
        for result_batch in &self.pinnable {
            if missing.is_shaky(result_batch) {
                continue;
            }
            let Some(holders) = self.copies.get(result_batch) else {
                settled.push(*result_batch);
                continue;
            };
            if holders.len() < enough || !holders.contains_key(&me) {
                continue;
            }
            let pins = unpledged(word, fold.pinnable(result_batch));
            if runs.len() + pins.len() > limits::MAX_PIN_RUNS {
                if runs.is_empty() {
                    runs.extend(pins.into_iter().take(limits::MAX_PIN_RUNS));
                }
                break;
            }
            if fold.result_batch(result_batch).is_some()
                && fold.unpinned(result_batch).next().is_none()
            {
                settled.push(*result_batch);
            }
            runs.extend(pins);
        }
        debug_assert!(runs.len() <= limits::MAX_PIN_RUNS, "one fact takes them");
        for p in settled {
            self.pinnable.remove(&p);
            self.copies.remove(&p);
        }
        runs
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_in_an_earlier_store_do_not_count() {
        let (result_batch, p) = (FactId([1; 32]), NodeId([1; 32]));
        let mut pins = Pins::default();
        pins.copies.insert(result_batch, Holders::from([(p, StoreId([1; 16]))]));
        pins.store_changed(p, StoreId([1; 16]));
        assert_eq!(pins.copies[&result_batch].len(), 1);
        pins.store_changed(p, StoreId([2; 16]));
        assert!(pins.copies[&result_batch].is_empty());
    }
}
