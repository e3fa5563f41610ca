//! Attempts that have failed, by ranges of tasks. The size follows that of their results, not the number of tasks that one names.

use std::collections::{BTreeMap, BTreeSet};

use filch_types::FactId;
use filch_types::ranges::{Range, RangeMap, RangeSet};

use crate::view::Faulted;

/// Ranges of tasks that a look for an open one passes over at most.
const LOOKED_AT: usize = 4096;

/// See the module.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tries {
    /// By attempt: its tasks, each with the result batch that tells of it.
    attempts: BTreeMap<u64, RangeMap<FactId>>,
    /// By task: the number of its attempts.
    counts: RangeMap<usize>,
}

impl Tries {
    /// Counts an attempt at the tasks in `r`.
    pub fn add(&mut self, r: Range, attempt: u64, result_batch: FactId) {
        let tasks = self.attempts.entry(attempt).or_default();
        let new = tasks.gaps(r);
        // Whichever fact comes first: equal sets fold to equal bytes.
        let later = tasks.overlapping(r).filter(|(_, other)| result_batch < **other);
        for part in Vec::from_iter(later.map(|(part, _)| part).chain(new.iter().copied())) {
            tasks.insert(part, result_batch);
        }
        for part in new {
            let first = self.counts.gaps(part).into_iter().map(|gap| (gap, 0));
            for (same, count) in Vec::from_iter(self.counts(part).chain(first)) {
                self.counts.insert(same, count + 1);
            }
        }
    }

    /// Returns the tasks in `r` that have had such attempts, and how many.
    pub fn counts(&self, r: Range) -> impl Iterator<Item = (Range, usize)> + '_ {
        self.counts.overlapping(r).map(|(tasks, count)| (tasks, *count))
    }

    /// Returns the tasks in `r` that have had this very attempt.
    pub fn at(&self, r: Range, attempt: u64) -> impl Iterator<Item = Range> + '_ {
        let tasks = self.attempts.get(&attempt).into_iter();
        tasks.flat_map(move |tasks| tasks.overlapping(r)).map(|(tasks, _)| tasks)
    }

    /// Returns the attempts at tasks in `r`.
    pub fn of(&self, r: Range) -> impl Iterator<Item = (Range, u64)> + '_ {
        let looked_at = if self.counts(r).next().is_some() { usize::MAX } else { 0 };
        self.attempts.iter().take(looked_at).flat_map(move |(attempt, tasks)| {
            tasks.overlapping(r).map(|(tasks, _)| (tasks, *attempt))
        })
    }

    /// Returns a task among them that is still to be done, and what was last heard of it.
    pub fn open(&self, done: &RangeSet) -> Option<Faulted> {
        let mut counts = self.counts.iter().rev().take(LOOKED_AT);
        let (task, tries) = counts.find_map(|(r, n)| Some((done.gaps(r).pop()?.hi - 1, *n)))?;
        self.attempts.iter().rev().find_map(|(attempt, tasks)| {
            Some(Faulted { task, tries, attempt: *attempt, result_batch: *tasks.get(task)? })
        })
    }
}

/// Returns the attempts at each task, given the tasks of each attempt.
pub(super) fn by_task(attempts: &[(Range, u64)]) -> RangeMap<BTreeSet<u64>> {
    let edges = attempts.iter().flat_map(|(tasks, _)| [tasks.lo, tasks.hi]);
    let mut from = BTreeMap::from_iter(edges.map(|edge| (edge, BTreeSet::new())));
    for (tasks, attempt) in attempts {
        from.range_mut(tasks.lo..tasks.hi).for_each(|(_, all)| _ = all.insert(*attempt));
    }
    let (mut tried, mut hi) = (RangeMap::default(), 0);
    for (lo, all) in from.into_iter().rev() {
        if !all.is_empty() {
            tried.insert(Range::new(lo, hi), all);
        }
        hi = lo;
    }
    tried
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ten_million_tasks_cost_as_much_as_ten() {
        let (mut tries, all) = (Tries::default(), Range::new(0, 10_000_000));
        for (r, attempt) in [(all, 1), (all, 1), (Range::new(5, 7), 2), (all, 3)] {
            tries.add(r, attempt, FactId([attempt as u8; 32]));
        }
        let counts = [(Range::new(0, 5), 2), (Range::new(5, 7), 3), (Range::new(7, all.hi), 2)];
        assert_eq!(Vec::from_iter(tries.counts(all)), counts);
        assert_eq!(Vec::from_iter(tries.at(Range::new(6, 9), 2)), [Range::new(6, 7)]);
        let open = tries.open(&RangeSet::from_range(Range::new(6, all.hi))).unwrap();
        assert_eq!((open.task, open.tries, open.attempt), (5, 3, 3));
    }

    #[test]
    fn attempts_are_listed_by_ranges_of_tasks() {
        let (r, end) = (Range::new, 10_000_000);
        let tried = by_task(&[(r(2, 7), 1), (r(5, 9), 2), (r(6, 7), 2), (r(20, end), 1)]);
        let tried = tried.iter().map(|(r, all)| (r.lo, r.hi, Vec::from_iter(all.iter().copied())));
        let want = [(2, 5, vec![1]), (5, 7, vec![1, 2]), (7, 9, vec![2]), (20, end, vec![1])];
        assert_eq!(Vec::from_iter(tried), want);
    }
}
