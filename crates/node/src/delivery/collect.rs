//! Collects the output files of winning results: reads them from result batches in the ledger and fetches
//! missing blobs.

use filch_core::view::Winner;
use filch_types::ranges::Range;
use filch_types::result::OutFile;
use filch_types::{BlobRef, JobId, Manifest, NodeId};

use crate::store::result_batches::ResultBatches;
use crate::transfer::closure::item_lists;
use crate::transfer::{Fetcher, Kind, TransferError};

/// Maximum number of tasks whose results are read in one go.
pub const SPAN: u32 = 16 * 1024;

/// File or directory that a task left.
#[derive(Clone, Debug)]
pub struct Left {
    /// Index of the task in the job.
    pub task: u32,
    /// Node that sent the result.
    pub by: NodeId,
    pub file: OutFile,
    pub has_succeeded: bool,
}

/// Returns the files that these winners left, also if they failed. Blocks.
pub fn files(
    result_batches: &ResultBatches,
    job: JobId,
    winners: &[Winner],
) -> Result<Vec<Left>, String> {
    let mut out = Vec::new();
    for w in winners {
        let result_batch = result_batches.get(job, w.result_batch).map_err(|e| e.to_string())?;
        let result_batch = result_batch.ok_or_else(|| {
            format!("the results of tasks {} to {} are damaged here", w.tasks.lo, w.tasks.hi - 1)
        })?;
        for run in result_batch.of(w) {
            let (filch_types::Outcome::Success(output) | filch_types::Outcome::Failed(_, output)) =
                run.outcome;
            let left =
                |file| Left { task: run.lo, by: result_batch.by, file, has_succeeded: w.success };
            out.extend(output.files.into_iter().map(left));
        }
    }
    Ok(out)
}

/// Returns the file of a job that keeps named data. That is its input, so it is there whether or not the task has run.
pub fn named_data(manifest: &Manifest) -> Option<Left> {
    let spec = &manifest.spec;
    let input = spec.data.as_ref().and(spec.steps.first())?.inputs.first()?;
    let file =
        OutFile { path: input.path.clone(), mode: input.mode, content: input.content().into() };
    Some(Left { task: 0, by: manifest.owner, file, has_succeeded: true })
}

/// Returns the blobs that are needed to write these files.
pub fn blobs(manifest: &Manifest, files: &[Left]) -> Vec<BlobRef> {
    // The values of the tasks are in the paths of their outputs.
    let values = item_lists(manifest).filter(|_| !files.is_empty());
    files.iter().filter_map(|left| left.file.content.blob()).chain(values).collect()
}

/// Fetches blobs, as far as any node has them. A missing one is reported when its file is written. Returns the error if a later
/// attempt may get more of them.
pub async fn bring(fetcher: &Fetcher, blobs: &[BlobRef], from: &[NodeId]) -> Option<TransferError> {
    let e = fetcher.fetch(blobs, from, &|_| ()).await.err()?;
    tracing::info!(%e, "output files cannot be fetched now");
    (e.kind == Kind::Full || !e.away.is_empty()).then_some(e)
}

/// Cuts ranges into spans of at most `SPAN` tasks.
pub fn spans(ranges: Vec<Range>) -> impl Iterator<Item = Range> {
    ranges.into_iter().flat_map(|r| {
        (r.lo..r.hi)
            .step_by(SPAN as usize)
            .map(move |lo| Range::new(lo, lo.saturating_add(SPAN).min(r.hi)))
    })
}
