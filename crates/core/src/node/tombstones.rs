//! What is left of deleted jobs: the facts that deleted them, so that no copy brings them back (P11).
//!
//! A node keeps the latest tombstones, and beside them those that a keeper of their job has not acked. The ledger has no order, so those from
//! before a start count as equally old.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use filch_types::fact::SignedFact;
use filch_types::record::Record;
use filch_types::{FactId, JobId, NodeId, limits};

/// Maximum number of tombstones that wait for acks: two keepers may be away with all that they can keep. Beyond it, the oldest one waits no longer.
const MAX_UNTOLD: usize = 2 * limits::MAX_JOBS;
/// Maximum number of old rows of each kind that leave the ledger with one new tombstone.
const TIDIED: usize = 64;
/// Maximum number of keepers that a tombstone waits for, and of heirs that it remembers.
const MAX_NODES: usize = 8 * limits::MAX_REPLICAS;

#[derive(Clone, Debug)]
struct Tombstone {
    fact: SignedFact,
    /// Its place in `told` or `untold`.
    number: u64,
    /// Keepers of the job that have not acked it.
    untold: Vec<NodeId>,
    /// Nodes that it was handed on to since the start, the earliest first, and whether they have acked that.
    heirs: Vec<(NodeId, bool)>,
}

/// See the module.
#[derive(Clone, Debug, Default)]
pub(super) struct Tombstones {
    all: BTreeMap<JobId, Tombstone>,
    /// Those that all keepers have acked, the oldest first.
    told: BTreeMap<u64, JobId>,
    /// The others.
    untold: BTreeMap<u64, JobId>,
    /// Jobs of which the ledger still says that keepers are to be told.
    outdated: BTreeSet<JobId>,
    next: u64,
}

impl Tombstones {
    /// Returns whether the job is known to be deleted.
    pub fn has(&self, id: &JobId) -> bool {
        self.all.contains_key(id)
    }
    /// Returns the fact that deleted a job.
    pub fn get(&self, id: &JobId) -> Option<&SignedFact> {
        self.all.get(id).map(|one| &one.fact)
    }
    /// Returns the facts that deleted jobs in a range of ids.
    pub fn range(&self, ids: RangeInclusive<JobId>) -> impl Iterator<Item = (&JobId, &SignedFact)> {
        self.all.range(ids).map(|(id, one)| (id, &one.fact))
    }
    /// Returns the facts that keepers have not acked, the oldest first, each with those keepers.
    pub fn untold(&self) -> impl Iterator<Item = (&SignedFact, &[NodeId])> {
        self.untold.values().filter_map(|id| self.all.get(id)).map(|t| (&t.fact, &*t.untold))
    }

    /// Notes that a job is deleted.
    pub fn add(&mut self, id: JobId, fact: SignedFact) {
        self.next += 1;
        let number = self.next;
        self.all.entry(id).or_insert_with(|| {
            self.told.insert(number, id);
            Tombstone { fact, number, untold: Vec::new(), heirs: Vec::new() }
        });
    }
    /// Adds a keeper that is to be told of a delete. Returns whether it was not among them.
    pub fn add_untold(&mut self, id: JobId, keeper: NodeId) -> bool {
        let takes_it = |nodes: &[NodeId]| nodes.len() < MAX_NODES && !nodes.contains(&keeper);
        let Some(one) = self.all.get_mut(&id).filter(|one| takes_it(&one.untold)) else {
            return false;
        };
        one.untold.push(keeper);
        self.told.remove(&one.number);
        self.untold.insert(one.number, id);
        self.outdated.remove(&id);
        if let Some((_, oldest)) = self.untold.first_key_value()
            && self.untold.len() > MAX_UNTOLD
        {
            self.settle(*oldest, |_| true);
        }
        true
    }
    /// Returns the oldest tombstones, at most `most`, that wait for a keeper that is away and that `heir` has not taken over, each with its
    /// keepers. The next ack of `heir` says that it has.
    pub fn hand_on(
        &mut self,
        heir: NodeId,
        is_away: impl Fn(&NodeId) -> bool,
        most: usize,
    ) -> Vec<(SignedFact, Vec<NodeId>)> {
        let mut list = Vec::new();
        for id in self.untold.values() {
            let Some(one) = self.all.get_mut(id).filter(|_| list.len() < most) else { break };
            if one.heirs.contains(&(heir, true)) || !one.untold.iter().any(&is_away) {
                continue;
            }
            if !one.heirs.contains(&(heir, false)) {
                one.heirs.drain(..one.heirs.len().saturating_sub(MAX_NODES - 1));
                one.heirs.push((heir, false));
            }
            list.push((one.fact.clone(), one.untold.clone()));
        }
        list
    }
    /// Handles a node's ack of facts of a job.
    pub fn acked(&mut self, id: JobId, by: NodeId, facts: &[FactId]) {
        let one = self.all.get_mut(&id).filter(|one| facts.contains(&one.fact.id()));
        let Some(one) = one else { return };
        one.heirs.iter_mut().for_each(|(heir, has_acked)| *has_acked |= *heir == by);
        self.settle(id, |node| *node == by);
    }
    /// Waits no longer for nodes that never come back.
    pub fn give_up(&mut self, nodes: &BTreeSet<NodeId>) {
        for id in Vec::from_iter(self.untold.values().copied()) {
            self.settle(id, |node| nodes.contains(node));
        }
    }
    fn settle(&mut self, id: JobId, is_told: impl Fn(&NodeId) -> bool) {
        let Some(one) = self.all.get_mut(&id) else { return };
        one.untold.retain(|node| !is_told(node));
        if one.untold.is_empty() && self.untold.remove(&one.number).is_some() {
            (one.untold, one.heirs) = Default::default();
            self.told.insert(one.number, id);
            self.outdated.insert(id);
        }
    }

    /// Returns the records that write a job's tombstone, and forgets the oldest ones beyond `most`. What is outdated leaves the ledger
    /// with them, so that it costs no write of its own; if that write fails, the next start finds it again.
    pub fn bury(&mut self, id: JobId, most: usize) -> Option<Vec<Record>> {
        let one = self.all.get(&id)?;
        let mut records = vec![Record::Forget(id, one.fact.clone())];
        records.extend((!one.untold.is_empty()).then(|| Record::Untold(id, one.untold.clone())));
        let outdated = std::iter::from_fn(|| self.outdated.pop_first()).take(TIDIED);
        records.extend(outdated.map(|id| Record::Untold(id, Vec::new())));
        for _ in 0..self.told.len().saturating_sub(most).min(TIDIED) {
            let Some((_, oldest)) = self.told.pop_first() else { break };
            self.all.remove(&oldest);
            self.outdated.remove(&oldest);
            records.push(Record::Expire(oldest));
        }
        Some(records)
    }

    /// Returns the sizes of the tables, by name.
    pub fn sizes(&self) -> [(&'static str, usize); 2] {
        [("tombstones", self.all.len()), ("ends untold", self.untold.len())]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use filch_types::fact::{Fact, FactBody};
    use filch_types::sign::Simulated;

    #[test]
    fn a_delete_is_told_until_all_keepers_have_acked_it() {
        let id = JobId([1; 32]);
        let (a, b) = (NodeId([1; 32]), NodeId([2; 32]));
        let fact = Fact { job: id, by: a, body: FactBody::Delete };
        let fact = SignedFact::sign(&fact, &Simulated(a)).expect("a small fact");
        let (end, mut all) = (fact.id(), Tombstones::default());
        all.add(id, fact);
        assert!(all.add_untold(id, a) && all.add_untold(id, b) && !all.add_untold(id, b));
        all.acked(id, b, &[FactId([3; 32])]);
        all.acked(id, a, &[end]);
        assert_eq!(Vec::from_iter(all.untold().map(|(_, keepers)| keepers)), [[b]]);
        all.acked(id, b, &[end]);
        assert!(all.untold().next().is_none() && all.has(&id));
    }
}
