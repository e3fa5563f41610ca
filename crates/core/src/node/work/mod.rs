//! What a node runs of a job as its worker: it looks for tasks, runs them, gathers their results, and tells the steward what it holds
//! (P8).
//!
//! Queued tasks start only as long as the lease lasts. Whatever is listed in heartbeats stays this node's until the steward takes it back.

mod beats;
mod drain;
mod failures;
mod faults;
mod launch;
mod lifelines;
mod memory;
mod open_failures;
mod placement;
mod seek;
mod steal;
mod tasks;

use std::collections::{BTreeSet, VecDeque};

use filch_types::ranges::{Range, RangeMap, RangeSet};
use filch_types::time::Span;
use filch_types::wire::{Given, LeaseRun};
use filch_types::{Epoch, JobSpec, Manifest, NodeId, Resources, ResultRun, Timestamp};

use crate::io::LaunchId;
use crate::node::cx::Cx;
use crate::node::job::{Tag, lease_run};
use crate::node::stewardship::is_able;
use crate::node::stewardship::needs;
pub(crate) use launch::{BEGUN, Begin, KeptRoom, SLOT_DEPTH};
use lifelines::Lifelines;
pub(crate) use lifelines::RETRY;
use memory::Memory;
use open_failures::OpenFailures;
use placement::Supply;
pub(crate) use placement::Thief;

/// What this node runs of a job, may run, and looks for. What is looked at after every input comes first, also in memory.
#[derive(Clone, Debug, Default)]
#[repr(C)]
pub(crate) struct Work {
    queue: RangeMap<Tag>,
    running: RangeMap<Tag>,
    launches: BTreeSet<LaunchId>,
    /// Nothing starts after this (P8).
    lease_until: Timestamp,
    /// Smoothed nanoseconds of a task; `None` before the first one ended.
    task_ns: Option<u64>,
    next_ask: Timestamp,
    /// Tasks cannot be run here now: the pause before it is tried again, in microseconds, and its end. What was asked for before may still come.
    hindered: u64,
    hindered_until: Timestamp,
    /// Why the last ones could not be run here; `None` since one ended.
    blocked_by: Option<String>,
    /// The node stood still until then: what was queued may run elsewhere by now, and waits for a steward's word.
    listening: Option<Timestamp>,
    asking: bool,
    /// The steward grants in an epoch that is over, and has to be told.
    outdated: bool,
    /// When something was last dropped that the steward still takes for held here. Heartbeats
    /// mention the job until one that was sent later is answered.
    unsaid: Option<Timestamp>,
    victims: VecDeque<(NodeId, u32)>,
    lines: Lifelines,
    /// Finished, but the steward has not acked the result.
    unacked: RangeMap<Tag>,
    /// Tasks of `unacked` that failed: the steward may know already, and grant another attempt.
    failed: RangeSet,
    /// Failures in `failed` that are not results yet, because they may be this node's fault.
    failures: OpenFailures,
    /// Last grant that arrived, and the epoch that numbered it.
    seen_grant: (Epoch, u64),
    given: VecDeque<Given>,
    given_seq: u64,
    result_batch: Vec<ResultRun>,
    result_batch_bytes: usize,
    backoff: u64,
    supply: Supply,
    /// A helper was told that the job is over.
    over: bool,
    /// Abilities that a node must offer to run any task of the job.
    needs: Vec<String>,
    /// Tasks of the job that fit on this node at once.
    at_once: u64,
    memory: Memory,
    /// What the last launch that has ended had, and until when others may leave that to the next task.
    vacated: Option<Box<(Timestamp, Resources)>>,
}

impl Work {
    /// Creates the state of a worker that has nothing of the job yet.
    pub fn new(manifest: &Manifest) -> Self {
        Self { needs: needs(&manifest.spec), ..Self::default() }
    }
    /// Returns the abilities that a node must offer to run any task of the job.
    pub fn needs(&self) -> &[String] {
        &self.needs
    }
    /// Returns whether this helper was told that the job is over.
    pub fn is_over(&self) -> bool {
        self.over
    }
    /// Notes whether the job is over for this helper.
    pub fn set_over(&mut self, over: bool) {
        self.over = over;
    }
    /// Returns the number of queued tasks.
    pub fn queued(&self) -> u64 {
        self.queue.len()
    }
    /// Returns the queued tasks that are no second attempts.
    pub fn queued_first_attempts(&self) -> impl Iterator<Item = Range> + '_ {
        self.queue.iter().filter(|(_, tag)| !tag.is_speculative()).map(|(r, _)| r)
    }
    /// Returns the first queued tasks from `lo` on that travelled together.
    fn next_queued(&self, lo: u32) -> Option<(Range, Tag)> {
        self.queue.overlapping(Range::new(lo, u32::MAX)).next().map(|(r, tag)| (r, *tag))
    }
    /// Returns the number of tasks that this node executes.
    pub fn running(&self) -> u64 {
        self.running.len()
    }
    /// Returns the launches of the job on this node.
    pub fn launches(&self) -> impl Iterator<Item = &LaunchId> {
        self.launches.iter()
    }
    /// Returns why tasks of the job could not be run here, if the last ones could not.
    pub fn blocked_by(&self, now: Timestamp) -> Option<&String> {
        self.blocked_by.as_ref().filter(|_| now < self.hindered_until + faults::RECENT)
    }
    /// Returns whether failures wait for a decision of the steward.
    pub fn has_open_failures(&self) -> bool {
        !self.failures.is_empty()
    }
    /// Returns the nodes that wait here for work, and the places where this node waits.
    pub fn lines(&self) -> &Lifelines {
        &self.lines
    }
    /// Returns the same for a change.
    pub fn lines_mut(&mut self) -> &mut Lifelines {
        &mut self.lines
    }
    /// Returns whether nothing of the job is held, executed or still to be packed here.
    pub fn is_idle(&self) -> bool {
        !self.holds_any() && self.result_batch.is_empty() && self.launches.is_empty()
    }
    /// Returns whether all tasks that came here have their results in facts, acked or not.
    pub fn has_reported_all(&self) -> bool {
        self.is_dry() && self.result_batch.is_empty() && self.launches.is_empty()
    }
    /// Returns whether no task is queued or runs.
    pub fn is_dry(&self) -> bool {
        self.queue.is_empty() && self.running.is_empty()
    }
    /// Notes that a divided task has ended, and waits for the steward's ack of its result.
    pub fn divided_ended(&mut self, index: u32, tag: Tag) {
        let r = Range::new(index, index + 1);
        self.running.remove(r);
        self.unacked.insert(r, tag);
        self.failed.remove(r);
    }
    /// Notes that the steward grants in an epoch that is over, and has to be told.
    pub fn tell_of_later_epoch(&mut self) {
        self.outdated = true;
    }
    /// Notes that something was dropped which the steward still takes for held here.
    pub fn dropped(&mut self, now: Timestamp) {
        self.unsaid = Some(now);
    }
    /// Notes that there is work of the job again: it is asked for without a pause.
    pub fn hear_of_work(&mut self, now: Timestamp) {
        // A node on which tasks only fail keeps to its pause.
        if !self.asking && !self.failures.stopped() {
            self.ask_soon(now);
            self.victims.clear();
            self.lines.dry = false;
        }
    }
    /// Ends the pause before work is asked for.
    pub fn ask_soon(&mut self, now: Timestamp) {
        (self.next_ask, self.backoff) = (now, 0);
    }
    /// Drops results that nobody wants, because the job was deleted.
    pub fn drop_results(&mut self) {
        self.result_batch.clear();
        self.result_batch_bytes = 0;
        self.over = true;
    }
    /// Removes tasks from the queue. Returns how many were in it.
    fn unqueue(&mut self, r: Range, cx: &mut Cx) -> u64 {
        let before = self.queue.len();
        self.queue.remove(r);
        let removed = before - self.queue.len();
        cx.slots.dequeue(removed);
        removed
    }
    /// Returns the tasks of the job that this node may not run.
    pub fn unsuited(&self, spec: &JobSpec, cx: &Cx) -> RangeSet {
        match is_able(&cx.cfg.capabilities, &self.needs) {
            true => cx.unsuited(cx.me, spec),
            false => RangeSet::from_range(Range::new(0, spec.total())),
        }
    }
    /// Queues those tasks of a grant or gift that are new here. Returns how many the queue gained.
    /// Those that this node may not run would stay here for ever; as it does not list them, they go back to their steward.
    fn enqueue(&mut self, run: &LeaseRun, spec: &JobSpec, cx: &mut Cx) -> u64 {
        let (tag, before) = (Tag::of(run), self.queue.len());
        let unsuited = self.unsuited(spec, cx);
        for r in self.takes(run.range(), run.attempt).into_iter().flat_map(|r| unsuited.gaps(r)) {
            self.queue.insert(r, tag);
        }
        let added = self.queue.len() - before;
        cx.slots.enqueue(added);
        added
    }
    /// Returns the number of the last grant of this epoch that arrived.
    pub fn seen_grant(&self, epoch: Epoch) -> u64 {
        if self.seen_grant.0 == epoch { self.seen_grant.1 } else { 0 }
    }
    /// Returns whether the steward has to hear of tasks from this node.
    pub fn holds_any(&self) -> bool {
        let ranges = [&self.queue, &self.running, &self.unacked];
        ranges.iter().any(|r| !r.is_empty()) || !self.given.is_empty()
    }
    /// Stops listing an attempt, because the steward has its result or wants none.
    pub fn acked(&mut self, range: Range, attempt: u64) {
        let old: Vec<Range> = self
            .unacked
            .overlapping(range)
            .filter(|(_, tag)| tag.attempt <= attempt)
            .map(|(r, _)| r)
            .collect();
        for r in old {
            self.unacked.remove(r);
            self.failed.remove(r);
        }
        self.failures.forget(range, attempt);
    }
    /// Returns the tasks of a grant that are new here. What runs or waits for its ack is not begun again, unless it failed and this is
    /// another attempt: then the steward knew before its ack was here.
    pub fn takes(&mut self, range: Range, attempt: u64) -> Vec<Range> {
        for r in self.failed.overlapping(range).collect::<Vec<_>>() {
            self.acked(r, attempt.saturating_sub(1));
        }
        let free = self.running.gaps(range);
        free.into_iter().flat_map(|r| self.unacked.gaps(r)).collect()
    }
    /// Updates the estimate of how long a task takes.
    pub fn learn_pace(&mut self, run: &ResultRun) {
        let ns = run.used.wall_us.saturating_mul(1000) / u64::from(run.count.max(1));
        self.task_ns = Some(match self.task_ns {
            None => ns.max(1),
            // A long run of short tasks says more than one task.
            Some(old) => ((old.saturating_mul(3) + ns) / 4).max(1),
        });
    }
    /// Notes that the process stood still: nothing that was queued starts before a steward was heard (P8).
    pub fn stood_still(&mut self, now: Timestamp) {
        if !self.queue.is_empty() {
            self.listening = Some(now);
            self.lease_until = now;
        }
    }
    /// Extends the lease, counted from when the heartbeat or claim behind it was sent.
    pub fn renew(&mut self, sent: Timestamp, lease: Span) {
        if self.queue.is_empty() {
            self.listening = None;
        }
        if self.listening.is_none() {
            self.lease_until = self.lease_until.max(sent + lease);
        }
    }
    /// Notes that a steward answered a heartbeat: what it does not take back is still this node's.
    pub fn heard_steward(&mut self, sent: Timestamp) {
        if self.listening.is_some_and(|since| sent >= since) {
            self.listening = None;
        }
    }
    /// Returns the number of runs of consecutive tasks that are held.
    pub fn held_runs(&self) -> usize {
        self.queue.run_count() + self.running.run_count() + self.unacked.run_count()
    }
    /// Returns all tasks that are held, as runs.
    pub fn held(&self) -> Vec<LeaseRun> {
        let mut all = self.queue.clone();
        for (r, tag) in self.running.iter().chain(self.unacked.iter()) {
            all.insert(r, *tag);
        }
        all.iter().map(|(r, tag)| lease_run(r, *tag)).collect()
    }
}

/// Returns the parts of `r` that have exactly this tag.
fn same_tag(map: &RangeMap<Tag>, r: Range, tag: Tag) -> Vec<Range> {
    map.overlapping(r).filter(|(_, t)| **t == tag).map(|(part, _)| part).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use filch_types::wire::LeaseKind;

    const LEASE: Span = Span::secs(4);

    fn tag(attempt: u64) -> Tag {
        Tag { attempt, hops: 0, kind: LeaseKind::Normal }
    }

    #[test]
    fn what_runs_or_waits_for_its_ack_is_not_begun_again() {
        let mut w = Work::default();
        w.running.insert(Range::new(0, 2), tag(1));
        w.unacked.insert(Range::new(4, 6), tag(1));
        assert_eq!(w.takes(Range::new(0, 8), 1), [Range::new(2, 4), Range::new(6, 8)]);
        // A failure may be granted again before its ack is here.
        w.failed.insert(Range::new(4, 5));
        assert_eq!(w.takes(Range::new(4, 6), 1), []);
        assert_eq!(w.takes(Range::new(4, 6), 2), [Range::new(4, 5)]);
    }

    #[test]
    fn after_a_standstill_a_lease_goes_on_only_once_a_steward_was_heard() {
        let (mut w, now) = (Work::default(), Timestamp(9_000_000));
        w.queue.insert(Range::new(0, 3), tag(1));
        w.renew(now, LEASE);
        assert_eq!(w.lease_until, now + LEASE);
        let later = now + Span::secs(60);
        w.stood_still(later);
        w.renew(now, LEASE);
        assert_eq!(w.lease_until, later, "an answer from before says nothing");
        w.heard_steward(later);
        w.renew(later, LEASE);
        assert_eq!(w.lease_until, later + LEASE);
    }

    #[test]
    fn a_grant_counts_for_the_epoch_that_numbered_it() {
        let epoch = |round| Epoch::new(round, &filch_types::StoreId([1; 16]));
        let w = Work { seen_grant: (epoch(1), 7), ..Work::default() };
        assert_eq!((w.seen_grant(epoch(1)), w.seen_grant(epoch(2))), (7, 0));
    }
}
