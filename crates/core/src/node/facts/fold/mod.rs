//! The fold: the state of a job as a pure function of its fact set, the same in whatever order facts came.
//!
//! `winner(i)` is the pin if there is one, else the minimum by (success, failure of the task's own, fault of its node; attempt; fact id). Of several
//! failures the last attempt wins, because that is the one after which nothing was tried any more.

mod awaited;
mod read;
#[cfg(test)]
mod tests;
mod tries;

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use filch_types::fact::{Fact, FactBody};
use filch_types::manifest::EdgeKind;
use filch_types::part::{PartResult, TaskRef};
use filch_types::ranges::{Range, RangeMap, RangeSet};
use filch_types::result::{Cause, Outcome, ResultRun};
use filch_types::{FactId, JobSpec, NodeId, Usage, limits};

use crate::node::divide::{Grown, SUM, Tree};
use crate::node::facts::fact_set::FactSet;
use awaited::Awaited;
use tries::Tries;

/// A result as far as the fold needs it. The order is the order of winning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Best {
    /// `false` sorts first: success.
    pub failed: bool,
    /// The task failed by a fault of its node, not by its own.
    pub fault: bool,
    pub attempt: u64,
    pub result_batch: FactId,
}

impl Ord for Best {
    fn cmp(&self, other: &Self) -> Ordering {
        let attempt = |b: &Self| if b.failed { !b.attempt } else { b.attempt };
        let key = |b: &Self| (b.failed, b.fault, attempt(b), b.result_batch);
        key(self).cmp(&key(other))
    }
}

impl PartialOrd for Best {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Best {
    fn of(run: &ResultRun, result_batch: FactId) -> Self {
        let fault = matches!(run.outcome, Outcome::Failed(Cause::Fault(_), _));
        Self { failed: !run.outcome.is_success(), fault, attempt: run.attempt, result_batch }
    }
    /// Of a divided task, which succeeds by its parts.
    pub fn success(attempt: u64, result_batch: FactId) -> Self {
        Self { failed: false, fault: false, attempt, result_batch }
    }
}

/// Contents of a result batch, without the bytes of its results.
#[derive(Clone, Debug)]
pub(crate) struct ResultBatchInfo {
    pub runs: Vec<(Range, Best)>,
    /// The result batch says something of divided tasks; `runs` are then the whole ones among them.
    pub divided: bool,
}

/// See the module.
#[derive(Clone, Debug)]
pub(crate) struct Fold {
    total: u32,
    retries: Vec<(Range, u16)>,
    edges: Vec<(Range, Vec<(Range, EdgeKind)>)>,
    ids: FactSet,
    /// Steps, each with the nodes on which a task of it has succeeded.
    proven: BTreeSet<(usize, NodeId)>,
    result_batches: BTreeMap<FactId, ResultBatchInfo>,
    best: RangeMap<Best>,
    /// Attempts that have failed by the task's own doing, if it may be retried.
    failures: Tries,
    /// Attempts that came to nothing by a fault of their node: it could not run the task, or not keep what it left.
    faults: Tries,
    pins: RangeMap<FactId>,
    lost: BTreeMap<u32, BTreeSet<u64>>,
    cancelled: bool,
    /// The facts that say so.
    cancels: BTreeSet<FactId>,
    deleted: bool,
    added: BTreeSet<(FactId, NodeId)>,
    /// Tasks with a success, unless a failure of theirs is final.
    succeeded: RangeSet,
    /// Tasks of which any attempt has failed.
    ever_failed: RangeSet,
    done: RangeSet,
    /// Tasks whose predecessors are not there yet, and those that can never run.
    waiting: RangeSet,
    skipped: RangeSet,
    /// Other jobs that must succeed first.
    awaited: Awaited,
    tree: Tree,
    /// Usage of all attempts whose results are here.
    used: Usage,
    /// Length of the blobs that the facts name, each as often as it is named.
    bytes: u64,
}

/// Changes that a fact brought.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Change {
    /// Tasks that have a result now or another one than before, and the attempt that it came from.
    pub touched: Vec<(Range, u64)>,
    /// Whether the graph's readiness may have changed.
    pub ready: bool,
    /// Changes of divided tasks.
    pub grown: Grown,
}

impl Fold {
    pub fn new(spec: &JobSpec) -> Self {
        let range = |g: usize| spec.step_range(g);
        let mut fold = Self {
            total: spec.total(),
            retries: spec.steps.iter().enumerate().map(|(n, g)| (range(n), g.retries)).collect(),
            edges: spec
                .steps
                .iter()
                .enumerate()
                .filter(|(_, g)| !g.needs.is_empty())
                .map(|(n, g)| {
                    (range(n), g.needs.iter().map(|e| (range(e.step.into()), e.kind)).collect())
                })
                .collect(),
            proven: BTreeSet::new(),
            ids: FactSet::default(),
            result_batches: BTreeMap::new(),
            best: RangeMap::default(),
            failures: Tries::default(),
            faults: Tries::default(),
            pins: RangeMap::default(),
            lost: BTreeMap::new(),
            cancelled: false,
            cancels: BTreeSet::new(),
            deleted: false,
            added: BTreeSet::new(),
            succeeded: RangeSet::default(),
            ever_failed: RangeSet::default(),
            done: RangeSet::default(),
            waiting: RangeSet::default(),
            skipped: RangeSet::default(),
            awaited: Awaited::new(&spec.after),
            tree: Tree::new(spec),
            used: Usage::default(),
            bytes: 0,
        };
        fold.recompute_ready();
        fold
    }

    /// Returns how often a task may fail and run again.
    pub fn retries_of(&self, i: u32) -> u16 {
        self.retries.iter().find(|(r, _)| r.lo <= i && i < r.hi).map_or(0, |(_, n)| *n)
    }

    /// Adds a fact. The caller has checked signature and right. Idempotent.
    pub fn apply(&mut self, id: FactId, fact: &Fact) -> Change {
        if !self.ids.insert(id) {
            return Change::default();
        }
        let mut change = Change::default();
        if self.result_batches.contains_key(&id) {
            // It was hidden, and what it says still counts.
            return change;
        }
        self.bytes = fact.closure().fold(self.bytes, |sum, blob| sum.saturating_add(blob.len));
        match &fact.body {
            FactBody::ResultBatch(runs) => {
                let mut info =
                    ResultBatchInfo { runs: Vec::with_capacity(runs.len()), divided: false };
                for run in runs {
                    // Divided tasks succeed by their parts.
                    if run.range().hi > self.total
                        || (run.outcome.is_success() && self.tree.has_divisible(run.range()))
                    {
                        continue;
                    }
                    self.used.add(&run.used);
                    let step = self.retries.partition_point(|(tasks, _)| tasks.hi <= run.lo);
                    self.proven.extend(run.outcome.is_success().then_some((step, fact.by)));
                    let best = Best::of(run, id);
                    info.runs.push((run.range(), best));
                    self.apply_run(run, best, &mut change);
                }
                self.result_batches.insert(id, info);
            }
            FactBody::Pin(runs) => {
                for run in runs.iter().filter(|r| r.range().hi <= self.total) {
                    // An honest owner never pins twice (P9); the minimum keeps the fold independent of order all the same.
                    let mut parts = self.pins.gaps(run.range());
                    parts.extend(
                        self.pins
                            .overlapping(run.range())
                            .filter(|(_, p)| run.result_batch < **p)
                            .map(|(r, _)| r),
                    );
                    for part in parts {
                        self.pins.insert(part, run.result_batch);
                    }
                    change.touched.push((run.range(), u64::MAX));
                }
            }
            FactBody::Lost(list) => {
                for (i, attempt) in list.iter().filter(|(i, _)| *i < self.total) {
                    self.lost.entry(*i).or_default().insert(*attempt);
                }
            }
            FactBody::Parts(results) => self.apply_parts(id, fact, results, &mut change),
            FactBody::LostParts(list) => {
                list.iter().for_each(|(part, attempt)| self.tree.lost(*part, *attempt))
            }
            FactBody::Cancel => {
                self.cancelled = true;
                self.cancels.insert(id);
            }
            FactBody::Delete => self.deleted = true,
            FactBody::AddReplica(node) => {
                self.added.insert((id, *node));
            }
            FactBody::Awaited(job, end) => {
                self.awaited.hear(id, *job, *end);
                change.ready = true;
            }
        }
        change.touched.iter().for_each(|(tasks, _)| change.ready |= self.follow_pins(*tasks));
        if change.ready && !(self.edges.is_empty() && self.awaited.is_empty()) {
            self.recompute_ready();
        }
        change
    }

    /// Counts tasks that have both failed and succeeded as their pins say: a success from behind a split does not undo a final failure (P9).
    /// Returns whether that has changed anything.
    fn follow_pins(&mut self, tasks: Range) -> bool {
        let failed = self.ever_failed.overlapping(tasks);
        let both = failed.flat_map(|r| self.best.overlapping(r)).filter(|(_, best)| !best.failed);
        let pinned: Vec<(Range, FactId)> =
            both.flat_map(|(r, _)| self.pins.overlapping(r)).map(|(r, id)| (r, *id)).collect();
        let mut has_changed = false;
        for (r, id) in pinned {
            let before = self.succeeded.len();
            self.succeeded.insert(r);
            let runs = self.result_batches.get(&id).map(|batch| batch.runs.as_slice());
            let failures = runs.unwrap_or_default().iter().filter(|(_, best)| best.failed);
            for overruled in failures.map(|(run, _)| run.intersect(r)).filter(|r| !r.is_empty()) {
                self.succeeded.remove(overruled);
            }
            has_changed |= self.succeeded.len() != before;
        }
        has_changed
    }

    /// Lists the fact no more, as if it had never been here. What it said stays in force until the fold is made again.
    pub fn hide(&mut self, id: &FactId) {
        self.ids.remove(id);
        self.cancels.remove(id);
    }

    /// Keeps in force what hidden facts of `old` may have said, results apart: what is final, who joined, what was lost, a cancel.
    pub fn carry(&mut self, old: &Self) {
        for (r, result_batch) in old.pins.overlapping(Range::new(0, old.total)) {
            for gap in self.pins.gaps(r) {
                self.pins.insert(gap, *result_batch);
            }
        }
        for (i, attempts) in &old.lost {
            self.lost.entry(*i).or_default().extend(attempts);
        }
        self.cancelled |= old.cancelled;
        self.awaited.hear_all(&old.awaited);
        self.added.extend(&old.added);
        if self.follow_pins(Range::new(0, self.total)) {
            self.recompute_ready();
        }
    }

    /// Has as facts of its own what `old` says besides results: cancels, ends of other jobs, and who joined R.
    pub fn take_words(&mut self, old: &Self) {
        self.cancelled |= !old.cancels.is_empty();
        self.cancels.extend(&old.cancels);
        self.added.extend(old.added.iter().filter(|(id, _)| old.ids.contains(id)));
        self.awaited.hear_all(&old.awaited);
        self.cancels
            .iter()
            .chain(self.awaited.facts())
            .chain(self.added.iter().map(|(id, _)| id))
            .for_each(|id| _ = self.ids.insert(*id));
    }

    fn apply_parts(
        &mut self,
        id: FactId,
        fact: &Fact,
        results: &[PartResult],
        change: &mut Change,
    ) {
        let mut whole: BTreeMap<u32, Best> = BTreeMap::new();
        for (place, r) in results.iter().enumerate() {
            if r.attempt != SUM {
                self.used.add(&Usage::time(r.wall_us));
            } else if !r.children().is_empty() {
                // No sum could be sure to win against it.
                continue;
            }
            let mut ended = false;
            if let TaskRef::Index(i) = r.task {
                if i >= self.total || !self.tree.divisible(i) {
                    continue;
                }
                ended = self.done.contains(i);
                let best = Best::success(r.attempt, id);
                whole.entry(i).and_modify(|b| *b = best.min(*b)).or_insert(best);
            }
            self.tree.apply(fact.job, id, place as u16, r, ended, &mut change.grown);
        }
        let runs = whole.into_iter().map(|(i, best)| (Range::new(i, i + 1), best)).collect();
        self.result_batches.insert(id, ResultBatchInfo { runs, divided: true });
        for (i, attempt) in &change.grown.rooted {
            change.touched.push((Range::new(*i, i + 1), *attempt));
        }
        for (i, best) in change.grown.complete.clone() {
            let r = Range::new(i, i + 1);
            if self.best.get(i).is_none_or(|old| best < *old) {
                self.best.insert(r, best);
            }
            self.succeeded.insert(r);
            self.done.insert(r);
            change.touched.push((r, best.attempt));
            change.ready = true;
        }
    }

    fn apply_run(&mut self, run: &ResultRun, new: Best, change: &mut Change) {
        let r = run.range();
        let mut better: Vec<Range> = self.best.gaps(r);
        better
            .extend(self.best.overlapping(r).filter(|(_, old)| new < **old).map(|(part, _)| part));
        for part in better {
            self.best.insert(part, new);
        }
        change.touched.push((r, run.attempt));
        if new.failed {
            self.ever_failed.insert(r);
        }
        match &run.outcome {
            Outcome::Success(_) => {
                self.succeeded.insert(r);
                self.done.insert(r);
                change.ready = true;
            }
            Outcome::Failed(Cause::NodeLost | Cause::Cancelled, _) => {
                self.done.insert(r);
                change.ready = true;
                self.tree.fail(r, run.attempt, &self.done, &mut change.grown);
            }
            Outcome::Failed(..) => {
                for ended in self.count_failure(r, new) {
                    self.done.insert(ended);
                    change.ready = true;
                }
                self.tree.fail(r, run.attempt, &self.done, &mut change.grown);
            }
        }
    }

    /// Counts a failed attempt at the tasks in `r`. Returns those that get no further one.
    fn count_failure(&mut self, r: Range, failure: Best) -> Vec<Range> {
        let (tries, allowed) = match failure.fault {
            true => (&mut self.faults, limits::FAULT_BUDGET),
            false => (&mut self.failures, 1),
        };
        let mut ended = Vec::new();
        for (step, retries) in &self.retries {
            let (tasks, most) = (step.intersect(r), allowed + usize::from(*retries));
            if tasks.is_empty() {
                continue;
            } else if most == 1 {
                ended.push(tasks);
                continue;
            }
            tries.add(tasks, failure.attempt, failure.result_batch);
            ended.extend(tries.counts(tasks).filter(|(_, n)| *n >= most).map(|(tasks, _)| tasks));
        }
        ended
    }

    /// Readiness of the task graph. Only called when a job has edges: the rest never waits.
    fn recompute_ready(&mut self) {
        self.waiting = RangeSet::default();
        self.skipped = RangeSet::default();
        for (range, needs) in &self.edges {
            for (source, kind) in needs {
                match kind {
                    EdgeKind::All => {
                        let open = self.succeeded.gaps(*source);
                        let dead = open.iter().any(|gap| {
                            self.done.overlapping(*gap).next().is_some()
                                || self.skipped.overlapping(*gap).next().is_some()
                        });
                        if dead {
                            self.skipped.insert(*range);
                        } else if !open.is_empty() {
                            self.waiting.insert(*range);
                        }
                    }
                    EdgeKind::Elementwise => {
                        for gap in self.succeeded.gaps(*source) {
                            let shift = |r: Range| {
                                Range::new(r.lo - source.lo + range.lo, r.hi - source.lo + range.lo)
                            };
                            self.waiting.insert(shift(gap));
                            for dead in self
                                .done
                                .overlapping(gap)
                                .chain(self.skipped.overlapping(gap))
                                .collect::<Vec<_>>()
                            {
                                self.skipped.insert(shift(dead));
                            }
                        }
                    }
                }
            }
            // What has its end neither waits nor is skipped: the success that it waited for may be lost since, and then fail.
            for ended in self.done.overlapping(*range).collect::<Vec<_>>() {
                self.skipped.remove(ended);
                self.waiting.remove(ended);
            }
            for dead in self.skipped.overlapping(*range).collect::<Vec<_>>() {
                self.waiting.remove(dead);
            }
        }
        if !self.awaited.all_succeeded() {
            let all = Range::new(0, self.total);
            let open = self.done.gaps(all).into_iter().flat_map(|r| self.skipped.gaps(r));
            open.for_each(|r| self.waiting.insert(r));
        }
    }
}
