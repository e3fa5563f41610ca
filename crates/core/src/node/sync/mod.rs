//! What this node knows of the others that keep a job, or tell of it: who has the same facts, who does not keep it at all, and what
//! its steward last said.

mod anti_entropy;
mod digests;

use std::collections::BTreeSet;

use filch_types::NodeId;
use filch_types::wire::{JobState, Summary};

pub(crate) use anti_entropy::{Comparison, Pull};

/// See the module.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sync {
    /// Replicas known to hold exactly the same facts.
    settled: BTreeSet<NodeId>,
    /// Replicas that have done so at some time.
    once_settled: BTreeSet<NodeId>,
    /// Members of R that answered a digest with none: they do not keep the job, nothing is to be compared with them.
    non_holders: BTreeSet<NodeId>,
    /// Members of R that may have results which never came here, until the facts have been compared.
    ahead: BTreeSet<NodeId>,
    /// Whether this node has started or woken up, and the facts were compared with no member since.
    is_apart: bool,
    /// Whether a cancel has come from elsewhere, and the facts were compared with no member since.
    has_bare_cancel: bool,
    /// The last summary heard, for views of nodes that are not the steward.
    summary: Option<Summary>,
}

impl Sync {
    /// Returns whether a replica is known to hold the same facts.
    pub fn is_settled(&self, p: &NodeId) -> bool {
        self.settled.contains(p)
    }
    /// Notes that a replica holds the same facts.
    pub fn agrees(&mut self, p: NodeId) {
        self.settled.insert(p);
        self.once_settled.insert(p);
        self.caught_up(&p);
    }
    /// Returns whether a replica has ever been known to hold the same facts.
    pub fn was_settled(&self, p: &NodeId) -> bool {
        self.once_settled.contains(p)
    }
    /// Notes that the facts of a replica may differ from those here.
    pub fn differs(&mut self, p: &NodeId) {
        self.settled.remove(p);
    }
    /// Forgets what a replica held in an earlier store.
    pub fn store_changed(&mut self, p: &NodeId) {
        self.settled.remove(p);
        self.once_settled.remove(p);
    }
    /// Notes that the facts here have changed: they are to be compared with everybody.
    pub fn facts_changed(&mut self) {
        self.settled.clear();
    }
    /// Notes that members of R may have results which never came here.
    pub fn may_be_ahead(&mut self, members: &[NodeId]) {
        self.ahead.extend(members);
    }
    /// Notes that a member of R has no facts but those that are here.
    pub fn caught_up(&mut self, with: &NodeId) {
        self.ahead.remove(with);
        (self.has_bare_cancel, self.is_apart) = (false, false);
    }
    /// Notes that this node has started or woken up.
    pub fn came_back(&mut self) {
        self.is_apart = true;
    }
    /// Notes that a cancel has come from elsewhere. It is quicker than results with their files, which these members may have.
    pub fn cancel_came(&mut self, members: &[NodeId]) {
        self.may_be_ahead(members);
        self.has_bare_cancel = true;
    }
    /// Returns whether no member has said since a cancel that it has no other results.
    pub fn has_bare_cancel(&self) -> bool {
        self.has_bare_cancel
    }
    /// Returns whether a node is known not to keep the job.
    pub fn lacks(&self, p: &NodeId) -> bool {
        self.non_holders.contains(p)
    }
    /// Notes that a node does not keep the job.
    pub fn add_non_holder(&mut self, p: NodeId) {
        self.non_holders.insert(p);
    }
    /// Notes that a node keeps the job, or may have got it again.
    pub fn may_hold(&mut self, p: &NodeId) {
        self.non_holders.remove(p);
    }
    /// Notes that any node may keep the job by now.
    pub fn all_may_hold(&mut self) {
        self.non_holders.clear();
    }
    /// Returns the last summary that was heard.
    pub fn summary(&self) -> Option<&Summary> {
        self.summary.as_ref()
    }
    /// Replaces the last summary that was heard.
    pub fn set_summary(&mut self, summary: Option<Summary>) {
        self.summary = summary;
    }
    /// Notes the state of the job that somebody told without a summary.
    pub fn hear_state(&mut self, state: JobState) {
        if let Some(summary) = &mut self.summary {
            summary.state = state;
        }
    }
    /// Remembers a summary that was searched for, if it tells of more ended tasks than the last one.
    pub fn found(&mut self, found: &Summary) {
        let ended =
            |s: &Summary| (s.state != JobState::Active, s.succeeded.saturating_add(s.failed));
        if self.summary.as_ref().is_none_or(|known| ended(known) < ended(found)) {
            // Later summaries of the steward must still count as newer.
            let seq = self.summary.as_ref().map_or(0, |known| known.seq);
            self.summary = Some(Summary { seq, ..found.clone() });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use filch_types::{Epoch, JobId};

    fn summary(seq: u64, succeeded: u32) -> Summary {
        Summary {
            job: JobId([1; 32]),
            owner: NodeId([1; 32]),
            name: "test".into(),
            program: None,
            replicas: vec![],
            steward: NodeId([1; 32]),
            epoch: Epoch::FIRST,
            seq,
            priority: 0,
            needs: vec![],
            total: 10,
            succeeded,
            failed: 0,
            leased: 0,
            running: 0,
            grantable: 0,
            is_data: false,
            excluded: vec![],
            state: JobState::Active,
            created_ms: 0,
        }
    }

    #[test]
    fn a_found_summary_counts_only_if_it_tells_of_more() {
        let mut sync = Sync::default();
        sync.set_summary(Some(summary(7, 3)));
        sync.found(&summary(9, 3));
        assert_eq!(sync.summary().map(|s| (s.seq, s.succeeded)), Some((7, 3)));
        sync.found(&summary(9, 4));
        assert_eq!(sync.summary().map(|s| (s.seq, s.succeeded)), Some((7, 4)));
    }

    #[test]
    fn a_change_of_the_facts_here_is_compared_with_everybody() {
        let (mut sync, p) = (Sync::default(), NodeId([2; 32]));
        sync.agrees(p);
        assert!(sync.is_settled(&p));
        sync.facts_changed();
        assert!(!sync.is_settled(&p));
    }
}
