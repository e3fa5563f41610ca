//! Limits on the tasks of one job that start in the whole cluster: how many run at once, how much time
//! is between two of them, and when the job ends early. The steward holds them: it leases no more
//! tasks than may start, and to each node no more than fit into its slots, so that none wait in a
//! queue while other nodes have slots for them.
//!
//! Several jobs of one command share their limits. The steward of the first one has all of them, as
//! they were submitted to the same node.
//!
//! A new steward knows what runs only after it has listened for a lease, so it grants nothing of
//! such a job before. If the old one still grants meanwhile, because the network is split, each of
//! the two keeps to the limits by itself.

use std::collections::{BTreeMap, BTreeSet};

use filch_types::fact::FactBody;
use filch_types::ranges::Range;
use filch_types::time::Span;
use filch_types::wire::{JobState, Message};
use filch_types::{JobId, JobSpec, NodeId, Timestamp};

use super::Steward;
use crate::io::Output;
use crate::node::cx::Cx;
use crate::node::job::Job;
use crate::node::{FactOrigin, Timer};

/// What the steward of a limited job knows besides leases.
#[derive(Clone, Debug, Default)]
pub(crate) struct RateLimit {
    /// Maximum number of tasks that run at once, if tasks are granted to free slots only.
    most: Option<u32>,
    /// Time between the starts of two tasks.
    delay: Span,
    /// Time before which no task starts.
    pause: Option<Timestamp>,
    /// Number of tasks of other jobs that count for the same limit.
    others: u64,
    /// True if no more tasks start, because the job ends early.
    halted: bool,
    /// True if the steward has cancelled the job.
    cancelled: bool,
    /// Tasks of each step, in the order of their priority; empty if all have the same.
    order: Vec<Range>,
}

impl RateLimit {
    pub fn new(spec: &JobSpec) -> Self {
        let limits = spec.limits.clone().unwrap_or_default();
        let mut order: Vec<usize> = (0..limits.priorities.len()).collect();
        order.sort_by_key(|g| std::cmp::Reverse(limits.priorities.get(*g)));
        Self {
            most: spec.is_one_by_one().then(|| limits.at_once.unwrap_or(u32::MAX)),
            delay: Span::millis(limits.delay_ms.into()),
            order: order.into_iter().map(|g| spec.step_range(g)).collect(),
            ..Self::default()
        }
    }

    /// Has the next task wait as if one had just started, which it may have under an earlier steward.
    pub fn assume_a_start(&mut self, now: Timestamp) {
        self.pause = (self.delay > Span(0)).then(|| now + self.delay);
    }

    /// Returns the tasks of each step, in the order of their priority; nothing if all have the same.
    pub fn order(&self) -> &[Range] {
        &self.order
    }
}

/// What a job takes of limits that it shares with others.
#[derive(Clone, Copy, Debug, Default)]
pub struct Share {
    /// Number of tasks that run or may start.
    granted: u64,
    /// Further tasks wait for room.
    waits: bool,
}

/// Jobs that share their limits.
#[derive(Clone, Debug, Default)]
struct Family {
    /// Number of leased tasks of each job.
    leased: BTreeMap<JobId, u64>,
    /// Time before which no task starts.
    pause: Option<Timestamp>,
}

/// All jobs that share their limits with others, by the first of them.
#[derive(Clone, Debug, Default)]
pub struct SharedLimits(BTreeMap<JobId, Family>);

impl SharedLimits {
    /// Returns whether no job shares its limits.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
    /// Adds a job that shares the limits of `first`.
    pub fn join(&mut self, first: JobId, job: JobId) {
        self.0.entry(first).or_default().leased.entry(job).or_default();
    }
}

impl Steward {
    fn granted(&self) -> u64 {
        self.leased.len() + self.speculation.iter().count() as u64
    }

    /// Returns whether as many tasks have leases as may run at once.
    pub fn is_at_limit(&self) -> bool {
        self.rate_limit
            .most
            .is_some_and(|most| self.granted() + self.rate_limit.others >= u64::from(most))
    }

    /// Returns how many more tasks may run now.
    pub fn room(&self) -> u64 {
        let Some(most) = self.rate_limit.most else { return u64::MAX };
        if !self.grace_over || self.rate_limit.halted || self.rate_limit.pause.is_some() {
            return 0;
        }
        let free = u64::from(most).saturating_sub(self.granted() + self.rate_limit.others);
        if self.rate_limit.delay > Span(0) { free.min(1) } else { free }
    }

    /// Returns how many more tasks may run now on a node with this number of slots.
    pub fn room_at(&self, node: NodeId, slots: usize) -> u64 {
        if self.rate_limit.most.is_none() {
            return u64::MAX;
        }
        self.room().min((slots as u64).saturating_sub(self.leased.count_of(node)))
    }

    /// Returns the nodes that hold these tasks, if the job has a limit.
    pub fn limited_holders(&self, touched: &[(Range, u64)]) -> BTreeSet<NodeId> {
        if self.rate_limit.most.is_none() {
            return BTreeSet::new();
        }
        let held = touched.iter().flat_map(|(r, _)| self.leased.overlapping(*r));
        held.map(|(_, (node, _))| *node).collect()
    }
}

impl Cx {
    /// Returns the number of slots of a node, this one included.
    pub fn slots_of(&self, node: NodeId) -> usize {
        if node == self.me {
            return self.slots.len();
        }
        self.peers.hello(&node).map_or(0, |h| usize::from(h.slots))
    }
}

impl Job {
    /// Returns the job with which this one shares its limits: the first one of them.
    fn family(&self) -> JobId {
        self.manifest.spec.limits.as_ref().and_then(|l| l.with).unwrap_or(self.id)
    }

    /// Returns whether other jobs of this steward count for the same limits.
    pub(super) fn shares_limits(&self, cx: &Cx) -> bool {
        cx.shared_limits.0.contains_key(&self.family())
    }

    /// Returns what this job takes of limits that it shares with others; `None` if it has ended.
    pub fn share(&self) -> Option<Share> {
        let share = |s: &Steward| Share { granted: s.granted(), waits: !s.pool.is_empty() };
        let active = self.state == JobState::Active;
        active.then(|| self.stewardship.steward.as_ref().map(share).unwrap_or_default())
    }

    /// Prepares a grant: looks whether the job is to end, and at what the jobs do that share its
    /// limits.
    pub fn look_at_limits(&mut self, cx: &mut Cx) {
        if self.manifest.spec.limits.is_none() {
            return;
        }
        self.halt(cx);
        let (id, family) = (self.id, cx.shared_limits.0.get(&self.family()));
        let Some(s) = self.stewardship.steward.as_mut() else { return };
        if let Some(family) = family {
            s.rate_limit.others =
                family.leased.iter().filter(|(job, _)| **job != id).map(|(_, n)| n).sum();
            s.rate_limit.pause = s.rate_limit.pause.max(family.pause);
        }
        s.rate_limit.pause = s.rate_limit.pause.filter(|until| *until > cx.now);
    }

    /// Notes that tasks were granted. The next one may have to wait.
    pub fn note_grant(&mut self, cx: &mut Cx) {
        let (id, family) = (self.id, self.family());
        let Some(s) = self.stewardship.steward.as_mut().filter(|s| s.rate_limit.most.is_some())
        else {
            return;
        };
        if s.rate_limit.delay > Span(0) {
            let until = cx.now + s.rate_limit.delay;
            s.rate_limit.pause = Some(until);
            cx.timers.sooner(Timer::Announce(id), until);
        }
        if let Some(family) = cx.shared_limits.0.get_mut(&family) {
            family.leased.insert(id, s.granted());
            family.pause = family.pause.max(s.rate_limit.pause);
        }
    }

    /// Returns the time at which the next task may start, if none may now.
    pub fn pause(&self) -> Option<Timestamp> {
        self.stewardship.steward.as_ref().and_then(|s| s.rate_limit.pause)
    }

    /// Ends the job if enough of its tasks have ended. Tasks that run may end before, if the condition
    /// says `soon`.
    pub fn halt(&mut self, cx: &mut Cx) {
        let Some(halt) = self.manifest.spec.limits.as_ref().and_then(|l| l.halt) else { return };
        let fold = self.facts.fold();
        let over = self.state != JobState::Active || fold.cancelled();
        if over || !halt.reached(fold.failed(), fold.succeeded(), fold.total().into()) {
            return;
        }
        let Some(s) = self.stewardship.steward.as_mut() else { return };
        s.rate_limit.halted = true;
        let runs = halt.soon && (!s.grace_over || s.granted() > 0);
        if runs || std::mem::replace(&mut s.rate_limit.cancelled, true) {
            return;
        }
        tracing::debug!(job = ?self.id, %halt, "enough tasks have ended");
        self.make_fact(FactBody::Cancel, FactOrigin::Here, cx);
    }

    /// Tells nodes whose tasks of a limited job have ended that they may claim the next ones. They
    /// probably asked in vain just before.
    pub fn tell_of_room(&mut self, freed: BTreeSet<NodeId>, cx: &mut Cx) {
        let parts = self.divide.to_grant();
        if freed.is_empty()
            || self.stewardship.steward.as_ref().is_none_or(|s| s.grantable(parts) == 0)
        {
            return;
        }
        let summary = self.summary(cx);
        for node in freed {
            if node == cx.me {
                self.work.ask_soon(cx.now);
            } else {
                cx.emit(Output::Send(node, Message::Announce(vec![summary.clone()])));
            }
        }
    }
}

impl Cx {
    /// Counts what jobs with common limits have leased. If there is room again, all of them hear of
    /// it. `share` says what a job takes, unless it has ended.
    pub fn share_limits(&mut self, share: impl Fn(&JobId) -> Option<Share>) {
        let mut shared_limits = std::mem::take(&mut self.shared_limits.0);
        shared_limits.retain(|first, family| {
            let before: u64 = family.leased.values().sum();
            family.leased.entry(*first).or_default();
            family.leased.retain(|id, leased| {
                let share = share(id);
                *leased = share.map_or(0, |share| share.granted);
                share.is_some()
            });
            if family.leased.values().sum::<u64>() < before {
                let waits = |id: &&JobId| share(id).is_some_and(|share| share.waits);
                for id in family.leased.keys().filter(waits) {
                    self.timers.sooner(Timer::Announce(*id), self.now);
                }
            }
            !family.leased.is_empty()
        });
        self.shared_limits.0 = shared_limits;
    }
}
