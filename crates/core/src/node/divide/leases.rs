//! Parts of divided tasks as their steward sees them: which node has which, and which are to be granted. Rebuilt from the fold and from
//! heartbeats (P7).
//!
//! A part is lent to the node that its parent's result names, as soon as that result is here. The holder lists it in its heartbeats. A
//! node that lost it, or never got it, gives it back in the same way, or with its lease.

use std::collections::{BTreeMap, BTreeSet};

use filch_types::wire::{GivenPart, HeldPart, Holding};
use filch_types::{Epoch, NodeId, PartId, Timestamp, limits};

use super::Tree;

/// Number of attempts that are remembered as gone with the node that had them.
const MAX_GONE: usize = 4096;

/// Last word of a node about a part that it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Word {
    /// None yet. It must list the part by then.
    Awaited(Timestamp),
    Waits,
    Runs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Lease {
    to: NodeId,
    attempt: u64,
    hops: u8,
    word: Word,
}

impl Lease {
    /// Returns whether the part is lost if its holder does not list it now.
    fn is_due(&self, now: Timestamp) -> bool {
        !matches!(self.word, Word::Awaited(until) if until > now)
    }
}

/// See the module.
#[derive(Clone, Debug, Default)]
pub(super) struct Leases {
    /// Parts that nobody has.
    pool: BTreeSet<PartId>,
    lent: BTreeMap<PartId, Lease>,
    /// The keys of `lent`, by node.
    of: BTreeMap<NodeId, BTreeSet<PartId>>,
    /// Grants of this epoch; absent: none.
    tries: BTreeMap<PartId, u32>,
    /// Workers whose connection is down, and that are not believed dead yet.
    absent: BTreeSet<NodeId>,
    /// Parts that those workers had begun, and that others may begin again meanwhile.
    begun: BTreeMap<NodeId, Vec<(PartId, u64)>>,
    /// Attempts (with the start of the part's id) that went to a node that is gone, and how often they had been passed on before. A node that had
    /// one of them earlier lists it for a while.
    gone: BTreeMap<(u64, u64), u8>,
    /// Attempts at whole tasks that this steward has failed.
    failed: BTreeSet<(u32, u64)>,
}

impl Leases {
    /// Creates the table of a node that becomes the steward. It learns from heartbeats who has which part.
    pub fn new(open: &BTreeSet<PartId>) -> Self {
        Self { pool: open.clone(), ..Self::default() }
    }
    /// Returns the number of parts that nobody has.
    pub fn pool(&self) -> usize {
        self.pool.len()
    }
    /// Returns the number of parts that somebody has.
    pub fn lent(&self) -> usize {
        self.lent.len()
    }
    /// Returns the nodes that have parts, beginning at `from` and going around.
    pub fn holders(&self, from: NodeId) -> impl Iterator<Item = NodeId> + '_ {
        self.of.range(from..).chain(self.of.range(..from)).map(|(n, _)| *n)
    }

    fn lend(&mut self, id: PartId, lease: Lease) {
        self.close(id);
        debug_assert!(!self.pool.contains(&id), "what is lent is not to be granted");
        self.lent.insert(id, lease);
        self.of.entry(lease.to).or_default().insert(id);
    }
    /// Removes a part: it is neither lent nor to be granted.
    fn close(&mut self, id: PartId) {
        self.pool.remove(&id);
        if let Some(old) = self.lent.remove(&id)
            && let Some(of) = self.of.get_mut(&old.to)
        {
            of.remove(&id);
            if of.is_empty() {
                self.of.remove(&old.to);
            }
        }
    }
    fn take_back(&mut self, id: PartId) {
        self.close(id);
        self.pool.insert(id);
    }

    /// Adds a part that is worth running now. `to` is the node that got its first attempt, if that is not known to be gone. Returns whether
    /// the part is lent to it.
    pub fn open(&mut self, id: PartId, attempt: u64, to: Option<NodeId>, until: Timestamp) -> bool {
        let to = to.filter(|_| !self.gone.contains_key(&(id.prefix(), attempt)));
        match to {
            Some(to) => self.lend(id, Lease { to, attempt, hops: 0, word: Word::Awaited(until) }),
            None => self.take_back(id),
        }
        to.is_some()
    }
    /// Removes a part that is not worth running any more.
    pub fn forget(&mut self, id: PartId) {
        self.close(id);
        let attempts = (id.prefix(), 0)..=(id.prefix(), u64::MAX);
        while let Some((&attempt, _)) = self.gone.range(attempts.clone()).next() {
            self.gone.remove(&attempt);
        }
    }
    /// Notes that an attempt at a whole task failed with one of its parts. Returns whether that is new.
    pub fn fail(&mut self, index: u32, attempt: u64) -> bool {
        self.failed.insert((index, attempt))
    }

    /// Notes that the connection to a worker is down. Returns whether it has parts.
    pub fn worker_absent(&mut self, w: NodeId) -> bool {
        let any = self.of.contains_key(&w);
        if any {
            self.absent.insert(w);
        }
        any
    }
    /// Takes back what absent workers have, if there is nothing else to grant. Attempts that they had begun may still count.
    pub fn take_from_absent(&mut self) {
        if !self.pool.is_empty() {
            return;
        }
        while let Some(w) = self.absent.pop_first() {
            let (_, begun) = self.take_all(w);
            if !begun.is_empty() {
                self.begun.insert(w, begun);
            }
        }
    }
    /// Takes back what a lost worker has. Returns how many parts that are, and the attempts that were lost while they executed, also
    /// those that others have begun again since.
    pub fn worker_lost(&mut self, w: NodeId) -> (usize, Vec<(PartId, u64)>) {
        self.absent.remove(&w);
        let (taken, begun) = self.take_all(w);
        let mut lost = self.begun.remove(&w).unwrap_or_default();
        lost.extend(begun);
        (taken, lost)
    }
    fn take_all(&mut self, w: NodeId) -> (usize, Vec<(PartId, u64)>) {
        let ids: Vec<PartId> = self.of.get(&w).into_iter().flatten().copied().collect();
        let begun = ids.iter().filter_map(|id| {
            let lease = self.lent.get(id)?;
            (lease.word == Word::Runs).then_some((*id, lease.attempt))
        });
        let begun = begun.collect();
        ids.iter().for_each(|id| self.take_back(*id));
        debug_assert!(!self.of.contains_key(&w), "nothing is left to it");
        (ids.len(), begun)
    }

    /// Lends up to `want` parts that nobody has to `to`, which must list them by `until`.
    pub fn grant(
        &mut self,
        tree: &Tree,
        epoch: Epoch,
        to: NodeId,
        until: Timestamp,
        want: usize,
    ) -> Vec<GivenPart> {
        let mut out = Vec::new();
        while out.len() < want.min(limits::MAX_GRANT_PARTS) {
            let Some(id) = self.pool.pop_first() else { break };
            // The first attempt of an epoch is that of the node which split the part off.
            let tries = self.tries.entry(id).or_insert(1);
            *tries += 1;
            let attempt = epoch.attempt(*tries);
            let Some(given) = tree.give(id, attempt) else { continue };
            self.lend(id, Lease { to, attempt, hops: 0, word: Word::Awaited(until) });
            out.push(given);
        }
        out
    }

    /// Handles the list of parts in a heartbeat of `w`. Returns the attempts that it need not, or must not, go on with.
    pub fn listed(
        &mut self,
        tree: &Tree,
        w: NodeId,
        parts: &[HeldPart],
        now: Timestamp,
    ) -> Vec<(u64, u64)> {
        let mut revoked = Vec::new();
        let mut there = BTreeSet::new();
        self.absent.remove(&w);
        self.begun.remove(&w);
        for part in parts.iter().take(limits::MAX_HELD_PARTS * 2) {
            let wanted = match part.how {
                Holding::Gone => self.hear_gone(tree, w, part),
                Holding::Waits => self.hear_held(tree, w, part, Word::Waits, &mut there),
                Holding::Runs => self.hear_held(tree, w, part, Word::Runs, &mut there),
            };
            if !wanted {
                revoked.push((part.prefix, part.attempt));
            }
        }
        let missing = |id: &&PartId| {
            !there.contains(*id) && self.lent.get(*id).is_some_and(|l| l.is_due(now))
        };
        let of = self.of.get(&w).into_iter().flatten();
        let missing: Vec<PartId> = of.filter(missing).copied().collect();
        missing.into_iter().for_each(|id| self.take_back(id));
        revoked
    }

    /// Handles the word of `w` that it passed a part on, and the receiver is gone. Returns whether `w` is to say so again.
    fn hear_gone(&mut self, tree: &Tree, w: NodeId, part: &HeldPart) -> bool {
        let id = tree.find(part.prefix);
        if id.is_some_and(|id| tree.has_result(id) || tree.is_dead(id)) {
            return false;
        }
        if self.gone.len() < MAX_GONE {
            let hops = self.gone.entry((part.prefix, part.attempt)).or_default();
            *hops = part.hops.max(*hops);
        }
        // The result that names the part may still be on its way.
        let Some(id) = id.filter(|id| tree.open().contains(id)) else { return true };
        // The node that is believed to have it passed it on to `w`, unless it went on from there already.
        let newer = |l: &Lease| l.attempt == part.attempt && (l.to == w || part.hops > l.hops);
        if self.lent.get(&id).is_some_and(newer) {
            self.take_back(id);
        }
        false
    }

    /// Handles the word of `w` that it has a part. Returns whether it may keep it.
    fn hear_held(
        &mut self,
        tree: &Tree,
        w: NodeId,
        part: &HeldPart,
        word: Word,
        there: &mut BTreeSet<PartId>,
    ) -> bool {
        // The result that names the part may still be on its way.
        let Some(id) = tree.find(part.prefix) else { return true };
        if tree.has_result(id) || tree.is_dead(id) {
            return false;
        }
        if !tree.open().contains(&id) {
            return true;
        }
        there.insert(id);
        let gone = self.gone.get(&(part.prefix, part.attempt));
        match self.lent.get(&id) {
            // It was passed on.
            Some(l) if l.to != w && l.attempt == part.attempt && part.hops <= l.hops => true,
            Some(l) if l.to != w && l.attempt != part.attempt => false,
            // It was passed on, and lost there.
            None if gone.is_some_and(|hops| part.hops <= *hops) => true,
            _ => {
                self.lend(id, Lease { to: w, attempt: part.attempt, hops: part.hops, word });
                true
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::divide::tree::tests::{ROOT, add, child, ended, id, spec};

    const NOW: Timestamp = Timestamp(1_000);
    const LATER: Timestamp = Timestamp(2_000);

    fn node(n: u8) -> NodeId {
        NodeId([n; 32])
    }

    /// Returns a tree with one open part, which is lent to node 2.
    fn lent() -> (Tree, Leases, PartId) {
        let (mut tree, mut leases) = (Tree::new(&spec(1)), Leases::new(&BTreeSet::new()));
        let part = id(ROOT, 1, 0, 7);
        assert_eq!(add(&mut tree, 1, &ended(ROOT, 1, 1, &[7])).opened, [part]);
        assert!(leases.open(part, 1, Some(node(2)), LATER));
        (tree, leases, part)
    }

    fn holder(leases: &Leases) -> Option<NodeId> {
        assert_eq!(leases.pool() + leases.lent(), 1, "somebody has it, or it is to be granted");
        leases.holders(node(0)).next()
    }

    fn lists(leases: &mut Leases, tree: &Tree, w: u8, part: (u64, u8, Holding)) -> bool {
        let (attempt, hops, how) = part;
        let prefix = id(ROOT, 1, 0, 7).prefix();
        let revoked = leases.listed(tree, node(w), &[HeldPart { prefix, attempt, hops, how }], NOW);
        revoked.is_empty()
    }

    #[test]
    fn a_part_that_its_holder_does_not_list_is_granted_again() {
        let (tree, mut leases, _) = lent();
        leases.listed(&tree, node(2), &[], NOW);
        assert_eq!(holder(&leases), Some(node(2)), "it may be on its way");
        leases.listed(&tree, node(2), &[], LATER);
        assert_eq!(holder(&leases), None);
        let given = leases.grant(&tree, Epoch::FIRST, node(3), LATER, 5);
        assert_eq!((given.len(), given[0].content.clone()), (1, child(7).content));
        assert!(given[0].attempt > 1 && holder(&leases) == Some(node(3)));
        assert!(!lists(&mut leases, &tree, 2, (1, 0, Holding::Runs)), "it is somebody else's now");
    }

    #[test]
    fn a_part_that_was_passed_on_is_its_receivers() {
        let (tree, mut leases, _) = lent();
        assert!(lists(&mut leases, &tree, 3, (1, 1, Holding::Waits)));
        assert_eq!(holder(&leases), Some(node(3)));
        assert!(lists(&mut leases, &tree, 2, (1, 0, Holding::Waits)), "for a while both list it");
        assert_eq!(holder(&leases), Some(node(3)));
        assert!(!lists(&mut leases, &tree, 2, (1, 0, Holding::Gone)), "heard: no need to say it");
        assert_eq!(holder(&leases), Some(node(3)), "node 3 lists it: it is not gone");
        assert!(!lists(&mut leases, &tree, 3, (1, 1, Holding::Gone)));
        assert_eq!(holder(&leases), None, "node 3 passed it on to somebody who is gone");
    }

    #[test]
    fn only_what_executed_is_lost_with_a_worker() {
        let (tree, mut leases, part) = lent();
        assert_eq!(leases.clone().worker_lost(node(2)), (1, vec![]));
        assert!(lists(&mut leases, &tree, 2, (1, 0, Holding::Runs)));
        assert_eq!(leases.clone().worker_lost(node(2)), (1, vec![(part, 1)]));
        assert!(leases.worker_absent(node(2)) && !leases.worker_absent(node(3)));
        leases.take_from_absent();
        assert_eq!(holder(&leases), None, "others begin it meanwhile");
        assert_eq!(leases.worker_lost(node(2)), (0, vec![(part, 1)]), "and it counts as lost");
    }
}
