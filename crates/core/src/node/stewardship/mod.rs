//! The stewardship of a job: who holds it, as this node believes, and what the steward has granted if that is this node (P7, P8).
//!
//! All of it is soft state. A wrong belief about the steward costs time or a task that runs twice, and the next heartbeat corrects it.

mod announce;
mod arriving;
mod beats;
mod election;
mod eligibility;
mod exclusions;
mod failures;
mod faults;
mod handover;
mod job_limits;
mod leases;
mod locality;
mod refusals;
mod speculation;
mod steward;
mod suspects;
mod views;

use std::collections::{BTreeMap, BTreeSet};

use filch_types::ranges::{RangeMap, RangeSet};
use filch_types::{Epoch, JobSpec, NodeId, ResultRun};

pub(super) use announce::program;

pub(crate) use eligibility::{is_able, needs};
use exclusions::Exclusions;
use faults::FaultedTasks;
use job_limits::RateLimit;
pub(crate) use job_limits::SharedLimits;
use leases::Leases;
use locality::Locality;
use speculation::{Speculation, TaskTimes};
use steward::WorkerLease;
pub(crate) use suspects::ALONE;
use suspects::Suspects;

/// Number of rounds by which an epoch cannot be ahead of a known one in honest ways.
const MAX_LEAP: u32 = 128;

/// See the module.
#[derive(Clone, Debug)]
pub(crate) struct Stewardship {
    /// Node that is believed to be the steward.
    steward_id: NodeId,
    /// The believed steward showed that it does not act as the steward: it restarted, or asked this
    /// node for work as if this were the steward.
    vacant: bool,
    /// Latest epoch that was heard of.
    epoch: Epoch,
    /// Last round in which this node became the steward.
    round: u32,
    /// State of the steward, if this node is it.
    steward: Option<Steward>,
    /// What a steward last said of the time after it.
    handed: Option<handover::Handed>,
    /// How long tasks of the job take.
    pace: TaskTimes,
    /// Nodes whose results this node has refused since it last became the steward. Another steward may count these results, and would
    /// never grant their tasks again.
    refused: BTreeSet<NodeId>,
}

/// The job as its steward sees it. Any replica can rebuild this state (P7).
#[derive(Clone, Debug)]
pub(crate) struct Steward {
    epoch: Epoch,
    /// The round record is on disk.
    durable: bool,
    /// The steward has listened for a lease: all nodes that hold something have said so.
    grace_over: bool,
    /// Tasks that nobody held when the predecessor left: the only ones that are granted before
    /// `grace_over`.
    handed: Option<RangeSet>,
    /// The last epoch before its own that was heard of.
    after: Epoch,
    /// The steward before, if it left without a word.
    before: Option<NodeId>,
    /// Ready, not done, not leased.
    pool: RangeSet,
    /// Results of these are on their way here.
    coming: RangeSet,
    /// Tasks that are leased, and the nodes that hold them.
    leased: Leases,
    workers: BTreeMap<NodeId, WorkerLease>,
    /// Grants of this epoch per task; absent: none.
    tries: RangeMap<u32>,
    /// Grants of this epoch.
    next_grant: u64,
    /// Number of the last summary.
    seq: u64,
    /// Second attempts at what straggles.
    speculation: Speculation,
    /// Workers on which tasks only fail.
    exclusions: Exclusions,
    /// Tasks that a node was lost with.
    suspects: Suspects,
    /// Tasks that came to nothing by faults of their nodes.
    faults: FaultedTasks,
    /// Limits on the tasks that start.
    rate_limit: RateLimit,
    /// Which nodes have which large files.
    locality: Locality,
}

impl Stewardship {
    /// Creates the stewardship of a new job: its owner is the first steward.
    pub fn new(owner: NodeId) -> Self {
        Self {
            steward_id: owner,
            vacant: false,
            epoch: Epoch::FIRST,
            round: 0,
            steward: None,
            handed: None,
            pace: TaskTimes::default(),
            refused: BTreeSet::new(),
        }
    }
    /// Returns the node that is believed to be the steward.
    pub fn steward_id(&self) -> NodeId {
        self.steward_id
    }
    /// Returns the latest epoch that was heard of.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }
    /// Returns whether this node is the steward.
    pub fn is_steward(&self) -> bool {
        self.steward.is_some()
    }
    /// Returns whether this node is the steward and grants tasks.
    pub fn grants(&self) -> bool {
        self.steward.as_ref().is_some_and(Steward::granting)
    }
    /// Returns whether this node has never been the steward.
    pub fn is_untouched(&self) -> bool {
        self.round == 0 && self.steward.is_none()
    }
    /// Returns the state of the steward, if this node is it.
    pub fn steward(&self) -> Option<&Steward> {
        self.steward.as_ref()
    }
    /// Returns the state of the steward for a change, if this node is it.
    pub fn steward_mut(&mut self) -> Option<&mut Steward> {
        self.steward.as_mut()
    }
    /// Notes a round that this node took before it restarted.
    pub fn restore_round(&mut self, round: u32) {
        self.round = self.round.max(round);
    }
    /// Takes the word of a summary for who is the steward of a job that is new here.
    pub fn introduce(&mut self, steward: NodeId, epoch: Epoch) {
        (self.steward_id, self.epoch) = (steward, epoch);
    }
    /// Takes `who` for the steward without knowing its epoch. It says itself what it is when it is asked.
    pub fn suppose(&mut self, who: NodeId) {
        self.steward_id = who;
    }
    /// Notes that a steward granted tasks in this epoch.
    pub fn granted_in(&mut self, epoch: Epoch) {
        self.epoch = self.epoch.max(epoch);
    }
    /// Forgets what an earlier steward handed on.
    pub fn forget_handover(&mut self) {
        self.handed = None;
    }
    /// Learns from results how long tasks take.
    pub fn learn_pace(&mut self, spec: &JobSpec, runs: &[ResultRun]) {
        self.pace.learn(spec, runs);
    }
    /// Returns the microseconds that half of a step's tasks stayed under, if some have ended.
    pub fn median_us(&self, step: usize) -> Option<u64> {
        self.pace.median(step)
    }
    /// Removes everything that could be granted, because the job has ended. Returns whether this node is the steward.
    pub fn job_ended(&mut self) -> bool {
        let Some(s) = &mut self.steward else { return false };
        s.pool = RangeSet::default();
        true
    }

    /// Notes an epoch that was heard of. Returns whether it is a later one.
    fn hear(&mut self, epoch: Epoch) -> bool {
        let later = epoch > self.epoch && !is_made_up(epoch, self.epoch);
        if later {
            self.epoch = epoch;
        }
        later
    }
    /// Handles the steward's own word that its epoch is `epoch`, earlier than the one heard of.
    /// Forgets the later epoch if it cannot be honest, and returns whether it did.
    fn forget_lie(&mut self, epoch: Epoch) -> bool {
        let lie = self.steward.is_none() && is_made_up(self.epoch, epoch);
        if lie {
            self.epoch = epoch;
        }
        lie
    }
    /// Returns the epoch in which this node becomes the steward: later than any that was heard of.
    fn next_epoch(&mut self, store: &filch_types::StoreId) -> Epoch {
        if self.epoch.round() > u32::MAX / 2 {
            // A lie, after which there may be no later round. The other nodes forget it when they hear of this term.
            self.epoch = Epoch::FIRST;
        }
        self.round = self.round.max(self.epoch.round()).saturating_add(1);
        Epoch::new(self.round, store)
    }
}

/// Returns whether an epoch is further ahead of another than honest members could have led it.
fn is_made_up(epoch: Epoch, known: Epoch) -> bool {
    epoch.round().saturating_sub(known.round()) >= MAX_LEAP
}

#[cfg(test)]
mod tests {
    use super::*;
    use filch_types::StoreId;

    const STORE: StoreId = StoreId([7; 16]);

    fn stewardship() -> Stewardship {
        Stewardship::new(NodeId([1; 32]))
    }

    #[test]
    fn epochs_only_grow_and_a_new_term_is_later_than_all_that_were_heard_of() {
        let (mut stewardship, other) = (stewardship(), StoreId([9; 16]));
        assert!(stewardship.hear(Epoch::new(3, &other)));
        assert!(!stewardship.hear(Epoch::new(2, &other)), "an earlier one");
        let own = stewardship.next_epoch(&STORE);
        assert!(own > Epoch::new(3, &other) && own.is_of(&STORE));
        stewardship.restore_round(9);
        assert_eq!(stewardship.next_epoch(&STORE).round(), 10, "later than before a restart");
    }

    #[test]
    fn an_epoch_that_nobody_can_have_reached_is_not_believed() {
        let mut stewardship = stewardship();
        let (honest, forged) = (Epoch::new(1, &STORE), Epoch::new(1 + MAX_LEAP, &STORE));
        stewardship.hear(honest);
        assert!(!stewardship.hear(forged));
        // Another way in: the summary of a job that is new here.
        stewardship.introduce(NodeId([2; 32]), forged);
        assert!(stewardship.forget_lie(honest), "the steward itself knows its epoch");
        assert_eq!(stewardship.epoch(), honest);
        assert!(!stewardship.forget_lie(Epoch::FIRST), "it may be a little behind");
    }
}
