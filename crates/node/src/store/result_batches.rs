//! Result batches from the ledger, kept in memory in decoded form while they are in use.

use std::sync::Arc;

use filch_core::view::Winner;
use filch_ledger::{LedgerError, LedgerReader};
use filch_types::fact::FactBody;
use filch_types::part::{PartOutcome, PartResult, TaskRef};
use filch_types::{FactId, JobId, NodeId, Outcome, ResultRun, TaskOutput};
use parking_lot::Mutex;

/// Maximum size of the result batches in memory, in encoded form.
const KEEP: usize = 8 * 1024 * 1024;
/// Maximum number of them: each one that is not there is looked for among all.
const MOST: usize = 1024;

#[derive(Debug)]
pub struct ResultBatch {
    /// Node that ran the tasks.
    pub by: NodeId,
    /// Results, sorted and without overlap.
    pub runs: Vec<ResultRun>,
}

impl ResultBatch {
    pub fn of<'a>(&'a self, winner: &'a Winner) -> impl Iterator<Item = ResultRun> + 'a {
        let from = self.runs.partition_point(|r| r.range().hi <= winner.tasks.lo);
        let runs = self.runs.get(from..).unwrap_or(&[]);
        runs.iter().take_while(|r| r.lo < winner.tasks.hi).filter_map(|r| r.part(winner.tasks))
    }
}

/// Reads result batches and keeps those that were used last.
pub struct ResultBatches {
    reader: Arc<dyn LedgerReader>,
    /// Result batches in the order of their last use, the latest one at the end.
    kept: Mutex<Cache>,
}

#[derive(Default)]
struct Cache {
    bytes: usize,
    /// Id, size in encoded form, decoded form.
    result_batches: Vec<(FactId, usize, Arc<ResultBatch>)>,
}

impl ResultBatches {
    pub fn new(reader: Arc<dyn LedgerReader>) -> Self {
        Self { reader, kept: Mutex::default() }
    }

    /// Returns the result batch if it is on this node and not damaged. Reads from the disk, and so blocks,
    /// if it is not in memory.
    pub fn get(&self, job: JobId, id: FactId) -> Result<Option<Arc<ResultBatch>>, LedgerError> {
        if let Some(result_batch) = self.cached(id) {
            return Ok(Some(result_batch));
        }
        let Some(signed) = self.reader.fact(job, id)? else { return Ok(None) };
        let size = signed.bytes.len();
        let Ok(fact) = signed.decode() else { return Ok(None) };
        let runs = match fact.body {
            FactBody::ResultBatch(runs) => runs,
            FactBody::Parts(results) => wholes(results),
            _ => return Ok(None),
        };
        let result_batch = Arc::new(ResultBatch { by: fact.by, runs });
        let mut kept = self.kept.lock();
        kept.bytes += size;
        kept.result_batches.push((id, size, result_batch.clone()));
        while kept.result_batches.len() > if kept.bytes > KEEP { 1 } else { MOST } {
            let (_, size, _) = kept.result_batches.remove(0);
            kept.bytes = kept.bytes.saturating_sub(size);
        }
        Ok(Some(result_batch))
    }

    fn cached(&self, id: FactId) -> Option<Arc<ResultBatch>> {
        let mut kept = self.kept.lock();
        // The result batch that was used last is probably the next one too.
        let at = kept.result_batches.iter().rposition(|(k, ..)| *k == id)?;
        let entry = kept.result_batches.remove(at);
        let result_batch = entry.2.clone();
        kept.result_batches.push(entry);
        Some(result_batch)
    }
}

/// Returns divided tasks that have ended, as runs without output. Their tally is not part of any
/// single fact.
fn wholes(results: Vec<PartResult>) -> Vec<ResultRun> {
    let ended = results.into_iter().filter_map(|r| match (r.task, r.outcome) {
        (TaskRef::Index(i), PartOutcome::Ended { .. }) => {
            Some(ResultRun::one(i, r.attempt, r.wall_us, Outcome::Success(TaskOutput::default())))
        }
        _ => None,
    });
    let mut runs: Vec<ResultRun> = ended.collect();
    runs.sort_by_key(|r| (r.lo, r.attempt));
    runs.dedup_by_key(|r| r.lo);
    runs
}

#[cfg(test)]
mod tests {
    use super::*;
    use filch_types::Usage;
    use filch_types::ranges::Range;

    #[test]
    fn divided_tasks_are_runs_and_their_parts_are_not() {
        let ended = |task, attempt| PartResult {
            task,
            attempt,
            wall_us: 5,
            outcome: PartOutcome::Ended { tally: vec![1], children: vec![] },
        };
        let part = TaskRef::Part(filch_types::PartId([1; 32]));
        let runs =
            wholes(vec![ended(TaskRef::Index(4), 2), ended(part, 1), ended(TaskRef::Index(2), 1)]);
        assert_eq!(
            runs.iter().map(|r| (r.lo, r.count, r.used.wall_us)).collect::<Vec<_>>(),
            [(2, 1, 5), (4, 1, 5)]
        );
    }

    #[test]
    fn runs_are_cut_to_the_winner() {
        let run = |lo, count| ResultRun {
            lo,
            count,
            attempt: 1,
            used: Usage::time(100 * u64::from(count)),
            outcome: Outcome::Success(TaskOutput::default()),
        };
        let result_batch =
            ResultBatch { by: NodeId::default(), runs: vec![run(0, 10), run(20, 10), run(40, 1)] };
        let winner = |lo, hi| Winner {
            tasks: Range::new(lo, hi),
            result_batch: FactId::default(),
            attempt: 1,
            success: true,
            is_final: true,
        };
        let cut = |lo, hi| {
            result_batch
                .of(&winner(lo, hi))
                .map(|r| (r.lo, r.count, r.used.wall_us))
                .collect::<Vec<_>>()
        };
        assert_eq!(cut(5, 25), [(5, 5, 500), (20, 5, 500)]);
        assert_eq!(cut(10, 20), []);
        assert_eq!(cut(40, 41), [(40, 1, 100)]);
    }
}
