//! Read access to the fold.

use std::collections::BTreeSet;

use filch_types::fact::PinRun;
use filch_types::limits;
use filch_types::ranges::{Range, RangeMap, RangeSet};
use filch_types::{FactId, NodeId, PartId, Usage};

use super::{Awaited, Best, Fold, ResultBatchInfo, SUM, tries};
use crate::node::divide::Tree;
use crate::node::facts::fact_set::FactSet;
use crate::view::Faulted;

impl Fold {
    /// Tasks in all.
    pub fn total(&self) -> u32 {
        self.total
    }
    pub fn used(&self) -> Usage {
        self.used
    }
    /// Returns the most bytes that the blobs of the results take.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
    /// Whether the fact is in.
    pub fn has(&self, id: &FactId) -> bool {
        self.ids.contains(id)
    }
    /// The facts that are listed.
    pub fn facts(&self) -> &FactSet {
        &self.ids
    }
    /// Number of facts and XOR of their ids.
    pub fn digest(&self) -> (u32, FactId) {
        self.ids.digest()
    }
    /// All ids.
    pub fn ids(&self) -> impl Iterator<Item = &FactId> {
        self.ids.iter()
    }
    /// Tasks that ended for good, successfully or not.
    pub fn done(&self) -> &RangeSet {
        &self.done
    }
    pub fn is_done(&self, i: u32) -> bool {
        self.done.contains(i)
    }
    pub fn succeeded(&self) -> u64 {
        self.succeeded.len()
    }
    /// Returns whether a task of `r` has succeeded.
    pub fn succeeded_in(&self, r: Range) -> bool {
        self.succeeded.overlapping(r).next().is_some()
    }
    /// Returns whether a task of a step has succeeded on this node.
    pub fn succeeded_on(&self, node: NodeId, step: u16) -> bool {
        self.proven.contains(&(step.into(), node))
    }
    /// Returns the number of tasks in `r` that have succeeded.
    pub fn succeeded_among(&self, r: Range) -> u64 {
        self.succeeded.overlapping(r).map(|part| u64::from(part.len())).sum()
    }
    pub fn failed(&self) -> u64 {
        self.done.len() - self.succeeded.len()
    }
    pub fn waiting(&self) -> &RangeSet {
        &self.waiting
    }
    pub fn skipped(&self) -> &RangeSet {
        &self.skipped
    }
    pub fn cancelled(&self) -> bool {
        self.cancelled || self.awaited.in_vain()
    }
    /// Returns the other jobs that must succeed first.
    pub fn awaited(&self) -> &Awaited {
        &self.awaited
    }
    /// Whether this fact says that the job was cancelled.
    pub fn is_cancel(&self, id: &FactId) -> bool {
        self.cancels.contains(id)
    }
    pub fn deleted(&self) -> bool {
        self.deleted
    }
    /// Whether no task will ever run again.
    pub fn complete(&self) -> bool {
        self.done.len() + self.skipped.len() >= u64::from(self.total)
    }
    pub fn pins(&self) -> &RangeMap<FactId> {
        &self.pins
    }
    pub fn result_batches(&self) -> impl Iterator<Item = &FactId> {
        self.result_batches.keys()
    }
    pub fn result_batch(&self, id: &FactId) -> Option<&ResultBatchInfo> {
        self.result_batches.get(id)
    }
    /// Tasks in `r` of which this very attempt failed.
    pub fn failed_at(&self, r: Range, attempt: u64) -> Vec<Range> {
        self.failures.at(r, attempt).chain(self.faults.at(r, attempt)).collect()
    }
    /// A task that is still to be done and came to nothing before, by a fault of its node.
    pub fn faulted(&self) -> Option<Faulted> {
        self.faults.open(&self.done)
    }
    /// Returns the tasks in `r` that came to nothing by faults of their nodes, and how often.
    pub fn faults_in(&self, r: Range) -> impl Iterator<Item = (u32, usize)> + '_ {
        self.faults.counts(r).flat_map(|(r, count)| (r.lo..r.hi).map(move |task| (task, count)))
    }
    /// Returns the attempts at tasks in `r` that failed or were lost during execution.
    pub fn tried(&self, r: Range) -> RangeMap<BTreeSet<u64>> {
        let lost = self.lost.range(r.lo..r.hi);
        let lost = lost
            .flat_map(|(i, attempts)| attempts.iter().map(move |a| (Range::new(*i, i + 1), *a)));
        tries::by_task(&Vec::from_iter(lost.chain(self.failures.of(r)).chain(self.faults.of(r))))
    }
    /// Returns all results of a task, with the result batches that they came in, and the attempts at it that
    /// were lost.
    pub fn attempts(&self, i: u32) -> (Vec<Best>, Vec<u64>) {
        let runs = self.result_batches.values().flat_map(|p| &p.runs);
        let is_sum = |best: &Best| best.attempt == SUM && self.tree.divisible(i);
        let results = runs.filter(|(r, best)| (r.lo..r.hi).contains(&i) && !is_sum(best));
        let results = results.map(|(_, best)| *best);
        (results.collect(), self.lost.get(&i).into_iter().flatten().copied().collect())
    }
    /// Returns the tasks that failed for good.
    pub fn failures(&self) -> Vec<Range> {
        let open = self.succeeded.gaps(Range::new(0, self.total)).into_iter();
        open.flat_map(|gap| self.done.overlapping(gap).collect::<Vec<_>>()).collect()
    }
    /// How often the task was lost while it executed.
    pub fn losses(&self, i: u32) -> u32 {
        self.lost.get(&i).map_or(0, |s| s.len() as u32)
    }
    /// Returns the open tasks that were lost while they executed.
    pub fn lost_tasks(&self) -> impl Iterator<Item = u32> + '_ {
        self.lost.keys().copied().filter(|i| !self.is_done(*i))
    }
    /// Returns the last attempt at a task that was lost while it executed.
    pub fn last_lost(&self, i: u32) -> Option<u64> {
        self.lost.get(&i)?.last().copied()
    }
    /// Returns whether this attempt at a task was lost while it executed.
    pub fn was_lost(&self, i: u32, attempt: u64) -> bool {
        self.lost.get(&i).is_some_and(|attempts| attempts.contains(&attempt))
    }
    /// The first task in `r` that was ever lost.
    pub fn first_lost(&self, r: Range) -> Option<u32> {
        self.lost.range(r.lo..r.hi.max(r.lo)).next().map(|(i, _)| *i)
    }
    /// Returns whether a task was lost with its node so often that it must not run again (P14). Each retry that its job allows is one loss more.
    pub fn over_budget(&self, i: u32) -> bool {
        self.losses(i) >= limits::CRASH_BUDGET + u32::from(self.retries_of(i))
    }
    /// Divided tasks.
    pub fn tree(&self) -> &Tree {
        &self.tree
    }
    /// Returns the combined counts of a divided task; `None` until every part of it is there.
    pub fn tally(&self, i: u32) -> Option<Vec<u64>> {
        self.tree.tally(i, self.pins.get(i).copied())
    }
    /// Returns whether a divided task is complete, has parts, and is not final.
    pub fn needs_sum(&self, i: u32) -> bool {
        self.tree.needs_sum(i) && self.pins.get(i).is_none()
    }
    /// Whether a part was lost so often that it must not run again (P14).
    pub fn part_over_budget(&self, part: PartId) -> bool {
        self.tree.losses(part) >= limits::CRASH_BUDGET
    }
    /// Members that were added to R, in an order that all nodes agree on.
    pub fn added(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.added.iter().map(|(_, n)| *n)
    }
    /// The facts that added them.
    pub fn added_by(&self) -> impl Iterator<Item = FactId> + '_ {
        self.added.iter().map(|(id, _)| *id)
    }
    /// The winning results in `range`: pins first, else the best. Only tasks that are done.
    pub fn winners(&self, range: Range) -> Vec<(Range, Best, bool)> {
        let mut out: Vec<(Range, Best, bool)> = Vec::new();
        let mut push = |r: Range, best: Best, fin: bool| match out.last_mut() {
            Some((last, b, f)) if last.hi == r.lo && *b == best && *f == fin => last.hi = r.hi,
            _ => out.push((r, best, fin)),
        };
        let done: Vec<Range> = self.done.overlapping(range).collect();
        for part in done {
            let mut cuts: Vec<(Range, Option<FactId>)> = self
                .pins
                .overlapping(part)
                .map(|(r, result_batch)| (r, Some(*result_batch)))
                .collect();
            cuts.extend(self.pins.gaps(part).into_iter().map(|r| (r, None)));
            cuts.sort_unstable_by_key(|(r, _)| r.lo);
            for (cut, pin) in cuts {
                match pin {
                    Some(result_batch) => {
                        let runs = self
                            .result_batches
                            .get(&result_batch)
                            .map(|p| p.runs.as_slice())
                            .unwrap_or_default();
                        for (r, best) in runs {
                            let r = r.intersect(cut);
                            if !r.is_empty() {
                                push(r, *best, true);
                            }
                        }
                    }
                    None => self.best.overlapping(cut).for_each(|(r, b)| push(r, *b, false)),
                }
            }
        }
        out
    }
    /// Returns the tasks without a pin for which a result batch could be pinned, if it wins.
    pub fn unpinned<'a>(&'a self, result_batch: &'a FactId) -> impl Iterator<Item = Range> + 'a {
        self.result_batches.get(result_batch).into_iter().flat_map(move |info| {
            let is_all = move |r: &Range| !info.divided || self.tree.is_all_in(r.lo, *result_batch);
            info.runs.iter().map(|(r, _)| *r).filter(is_all).flat_map(|r| self.pins.gaps(r))
        })
    }
    /// Parts of a result batch that may be pinned now: done, not pinned, and won by this result batch.
    pub fn pinnable(&self, result_batch: &FactId) -> Vec<PinRun> {
        let mut out = Vec::new();
        for done in self.unpinned(result_batch).flat_map(|open| self.done.overlapping(open)) {
            let won = self.best.overlapping(done).filter(|(_, b)| b.result_batch == *result_batch);
            out.extend(won.map(|(r, _)| PinRun {
                lo: r.lo,
                count: r.len(),
                result_batch: *result_batch,
            }));
        }
        out
    }
    /// Returns those of these pins that say something new. A pin that contradicts another is
    /// reduced to the tasks that have no pin.
    pub fn not_pinned(&self, runs: &[PinRun]) -> Vec<PinRun> {
        let mut out = Vec::new();
        for run in runs.iter().filter(|r| r.range().hi <= self.total) {
            let gaps = self.pins.gaps(run.range());
            if self
                .pins
                .overlapping(run.range())
                .all(|(_, result_batch)| *result_batch == run.result_batch)
            {
                out.extend((!gaps.is_empty()).then_some(*run));
            } else {
                out.extend(gaps.into_iter().map(|r| PinRun {
                    lo: r.lo,
                    count: r.len(),
                    result_batch: run.result_batch,
                }));
            }
        }
        out
    }
    /// Hash of everything that the fold says: equal fact sets fold to equal bytes (S4).
    pub fn fingerprint(&self) -> [u8; 32] {
        let text = format!(
            "{:?}{:?}{:?}{:?}{:?}{:?}{:?}{}{}{:?}{:?}",
            self.best,
            self.failures,
            self.faults,
            self.pins,
            self.lost,
            self.done,
            self.succeeded,
            self.cancelled,
            self.deleted,
            self.added,
            self.awaited
        );
        let mut bytes = text.into_bytes();
        self.tree.hash(|word| bytes.extend_from_slice(word));
        FactId::of(&bytes).0
    }
}
