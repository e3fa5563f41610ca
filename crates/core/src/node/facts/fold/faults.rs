//! Attempts that came to nothing by a fault of their node: it could not run the task, or not keep what it left.

use std::collections::BTreeMap;

use filch_types::FactId;
use filch_types::ranges::{Range, RangeSet};

use crate::view::Faulted;

/// Tasks that a look for an open one passes over at most.
const LOOKED_AT: usize = 4096;

/// By task: such attempts, each with the result batch that tells of it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Faults(BTreeMap<u32, BTreeMap<u64, FactId>>);

impl Faults {
    /// Counts an attempt. Returns how many the task has had.
    pub fn count(&mut self, task: u32, attempt: u64, result_batch: FactId) -> usize {
        let tries = self.0.entry(task).or_default();
        // Whichever fact comes first: equal sets fold to equal bytes.
        tries.entry(attempt).and_modify(|p| *p = result_batch.min(*p)).or_insert(result_batch);
        tries.len()
    }

    /// Tasks in `r` of which this very attempt came to nothing.
    pub fn at(&self, r: Range, attempt: u64) -> impl Iterator<Item = Range> + '_ {
        let hit = self.0.range(r.lo..r.hi).filter(move |(_, tries)| tries.contains_key(&attempt));
        hit.map(|(i, _)| Range::new(*i, *i + 1))
    }

    /// Returns these attempts at tasks in `r`.
    pub fn of(&self, r: Range) -> impl Iterator<Item = (u32, impl Iterator<Item = &u64>)> + '_ {
        self.0.range(r.lo..r.hi).map(|(i, tries)| (*i, tries.keys()))
    }

    /// A task among them that is still to be done, and what was last heard of it.
    pub fn open(&self, done: &RangeSet) -> Option<Faulted> {
        let mut tasks = self.0.iter().rev().take(LOOKED_AT);
        let (task, tries) = tasks.find(|(i, _)| !done.contains(**i))?;
        let (attempt, result_batch) = tries.last_key_value()?;
        Some(Faulted {
            task: *task,
            tries: tries.len(),
            attempt: *attempt,
            result_batch: *result_batch,
        })
    }
}
