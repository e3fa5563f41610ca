//! An owner that has forgotten what it pinned: its disk was lost, or went back before it started again. Its earlier pins may be with the
//! others of R, and another value must never become final (S5).
//!
//! So it compares with every live member before it pins. A member that never agrees delays that for a time only, counted from when this node keeps
//! the job: it takes no facts before. Who asked it to keep the job again keeps it, and may have joined R by a fact that is forgotten here.
//! Facts that a member shows count even if they cannot be kept here, for want of the bytes that
//! they name (P4): the member was heard all the same, and no other result is pinned of tasks that
//! an earlier pin names, as long as the member that showed it is there.
//!
//! An owner that knows of its loss (`Node::restore_loss`) also waits for members that are away, for up to `Timing::absence`.

use std::collections::{BTreeMap, BTreeSet};

use filch_types::fact::PinRun;
use filch_types::ranges::RangeMap;
use filch_types::time::Span;
use filch_types::wire::JobState;
use filch_types::{FactId, NodeId, Timestamp};

use crate::node::cx::Cx;
use crate::node::job::Job;
use crate::node::{Node, RequestKind};

/// Number of askers that are asked in return: R has no more members.
const MAX_ASKERS: usize = filch_types::limits::MAX_REPLICAS;
/// Facts kept in mind that were shown and could not be kept.
const MAX_SHOWN: usize = 65_536;

/// See the module.
#[derive(Clone, Debug, Default)]
pub(crate) struct Earlier {
    /// Since when earlier pins may come, if any may.
    since: Option<Timestamp>,
    /// Members of R that are known to have no facts but those that are, or were shown, here.
    heard: BTreeSet<NodeId>,
    /// The members that were heard at any time since a known loss; `None` without one, and once all were.
    heard_since_loss: Option<BTreeSet<NodeId>>,
    shown: BTreeSet<FactId>,
    /// Nodes that asked this node to keep the job again.
    askers: BTreeSet<NodeId>,
    /// Results that members said were final, by their result batches, and when each member last said so.
    told: BTreeMap<NodeId, (Timestamp, RangeMap<FactId>)>,
}

impl Earlier {
    /// Notes that this node keeps the job now.
    pub fn kept(&mut self, now: Timestamp) {
        self.since = self.since.map(|_| now);
    }
    /// Notes that a node which keeps the job asked this one to keep it again.
    pub fn asks(&mut self, by: NodeId) {
        if self.since.is_some() && self.askers.len() < MAX_ASKERS {
            self.askers.insert(by);
        }
    }
    /// Returns whether a node asked this one to keep the job again.
    pub fn asked(&self, by: &NodeId) -> bool {
        self.askers.contains(by)
    }
    pub fn heard(&mut self, member: NodeId) {
        if self.since.is_some() {
            self.heard.insert(member);
        }
        if let Some(heard) = &mut self.heard_since_loss {
            heard.insert(member);
        }
    }
    /// Notes that no member is waited for any more: one that joins later has its pins from those that were heard.
    pub fn all_were_met(&mut self) {
        self.heard_since_loss = None;
    }
    /// Notes that a member is lost. If it was never heard, the others may have come by what it knew since they were.
    pub fn gone(&mut self, member: &NodeId) {
        if self.since.is_some() && !self.heard.contains(member) {
            self.heard.clear();
        }
    }
    /// Forgets that the member was heard: it may have come by facts since.
    pub fn differs(&mut self, member: &NodeId) {
        self.heard.remove(member);
    }
    /// Notes that a member has nothing but what is here: what it said before went with its disk.
    pub fn agrees(&mut self, member: NodeId) {
        self.told.remove(&member);
    }
    /// Notes a fact that was shown and cannot be kept now.
    pub fn show(&mut self, fact: FactId) {
        if self.shown.len() < MAX_SHOWN {
            self.shown.insert(fact);
        }
    }
    pub fn was_shown(&self, fact: &FactId) -> bool {
        self.shown.contains(fact)
    }
    /// Notes a pin of this owner that cannot be kept now.
    pub fn tell(&mut self, by: NodeId, now: Timestamp, runs: &[PinRun]) {
        let (at, pins) = self.told.entry(by).or_default();
        *at = now;
        runs.iter().for_each(|run| pins.insert(run.range(), run.result_batch));
    }
    /// Returns the results that are final by the word of those members that count.
    pub fn word(&self, counts: impl Fn(&NodeId, Timestamp) -> bool) -> RangeMap<FactId> {
        let mut all = RangeMap::default();
        for (_, (_, pins)) in self.told.iter().filter(|(member, (at, _))| counts(member, *at)) {
            pins.iter().for_each(|(r, result_batch)| all.insert(r, *result_batch));
        }
        all
    }
}

/// Parts of these runs of which nothing is final already, not even the same: that pin is still to come, and there is one of a task (P9).
pub fn unpledged(word: &RangeMap<FactId>, runs: Vec<PinRun>) -> Vec<PinRun> {
    if word.is_empty() {
        return runs;
    }
    let parts = |run: PinRun| {
        let open = word.gaps(run.range()).into_iter();
        open.map(move |r| PinRun { lo: r.lo, count: r.len(), result_batch: run.result_batch })
    };
    runs.into_iter().flat_map(parts).collect()
}

impl Job {
    /// Notes that this owner has a job of before, whose pins may be elsewhere.
    pub fn expect_earlier_pins(&mut self, cx: &Cx) {
        if self.earlier.since.is_some() {
            return;
        }
        self.earlier.since = Some(cx.now);
        self.earlier.heard_since_loss = cx.has_lost_facts.then(BTreeSet::new);
    }

    /// Returns the members of R that may have pins which this owner knows it has lost, alive or not.
    pub fn unmet_members<'a>(&'a self, cx: &'a Cx) -> impl Iterator<Item = NodeId> + 'a {
        let waits = self.earlier.since.is_some_and(|t| cx.now.since(t) < cx.cfg.timing.absence);
        let counts = move |r: &NodeId| {
            waits
                && self.earlier.heard_since_loss.as_ref().is_some_and(|heard| !heard.contains(r))
                && *r != cx.me
                && !cx.removed.contains(r)
                && !self.sync.lacks(r)
        };
        self.replication.replicas().iter().copied().filter(counts)
    }

    /// Returns live members of R, and others that keep the job, which may know more than this owner.
    fn unheard<'a>(&'a self, cx: &'a Cx) -> impl Iterator<Item = NodeId> + 'a {
        let heard = |r: &NodeId| self.earlier.heard.contains(r) || self.sync.lacks(r);
        let askers =
            self.earlier.askers.iter().filter(|a| !self.replication.replicas().contains(a));
        let all = self.replication.replicas().iter().chain(askers).copied();
        all.filter(move |r| *r != cx.me && cx.alive(*r) && !heard(r))
    }

    /// Returns whether pins that this owner has forgotten may still come from others.
    pub fn earlier_pins_may_come(&self, cx: &Cx) -> bool {
        let early = |since| cx.now.since(since) < cx.patience();
        self.earlier.since.is_some_and(early) && self.unheard(cx).next().is_some()
            || self.unmet_members(cx).next().is_some()
    }

    /// Results wait for it: whoever was not heard is asked directly, and again if the answer got lost.
    pub fn hear_the_others(&mut self, cx: &mut Cx) {
        let id = self.id;
        if !self.replication.held() || !self.earlier_pins_may_come(cx) {
            return;
        }
        let same = |kind: &RequestKind| matches!(kind, RequestKind::Digest(c) if c.job == id);
        let asked = |p: &NodeId| cx.effects.asked(same).any(|peer| peer == *p);
        let others: Vec<NodeId> = self.unheard(cx).filter(|p| !asked(p)).collect();
        others.into_iter().for_each(|p| self.compare_with(p, cx));
    }

    /// Returns the results that are final by the word of members that are there, or were a moment
    /// ago.
    pub fn final_elsewhere(&self, cx: &Cx) -> RangeMap<FactId> {
        let recent = |at| cx.now.since(at) < cx.patience();
        self.earlier.word(|member, at| recent(at) || cx.alive(*member))
    }
}

impl Node {
    /// Tells the node that its ledger has lost facts; before any input. Results of the jobs that it had submitted then wait for the other
    /// replicas to become final, for up to `Timing::absence`.
    pub fn restore_loss(&mut self) {
        self.cx.has_lost_facts = true;
    }

    /// Returns whether a job whose results are not all final waits for a replica because of that loss, or no node is there that could
    /// bring back a lost job.
    pub fn may_have_lost_pins(&self) -> bool {
        let is_open = |job: &Job| job.state == JobState::Active || !job.pins.is_idle();
        let waits = |job: &Job| is_open(job) && job.unmet_members(&self.cx).next().is_some();
        self.cx.peers.iter().all(|(_, peer)| !peer.alive()) || self.jobs.values().any(|j| waits(j))
    }
}

impl Cx {
    fn patience(&self) -> Span {
        Span(4 * self.cfg.timing.lonely_pin.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use filch_types::ranges::Range;

    const A: NodeId = NodeId([1; 32]);
    const B: NodeId = NodeId([2; 32]);

    #[test]
    fn after_the_loss_of_a_member_that_was_not_heard_all_are_to_be_heard_again() {
        let mut earlier = Earlier { since: Some(Timestamp(1)), ..Earlier::default() };
        earlier.heard(A);
        earlier.gone(&A);
        assert!(earlier.heard.contains(&A), "it had told everything");
        earlier.gone(&B);
        assert!(earlier.heard.is_empty(), "A may have come by facts of B since");
    }

    #[test]
    fn what_others_call_final_is_not_pinned_again() {
        let (mut earlier, result_batch) = (Earlier::default(), FactId([9; 32]));
        earlier.tell(A, Timestamp(1), &[PinRun { lo: 2, count: 3, result_batch }]);
        let open = |earlier: &Earlier| {
            let runs = vec![PinRun { lo: 0, count: 10, result_batch }];
            let runs = unpledged(&earlier.word(|_, _| true), runs);
            runs.iter().map(PinRun::range).collect::<Vec<_>>()
        };
        assert_eq!(open(&earlier), [Range::new(0, 2), Range::new(5, 10)]);
        earlier.agrees(A);
        assert_eq!(open(&earlier), [Range::new(0, 10)], "its word went with its disk");
    }
}
