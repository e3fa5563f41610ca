//! The closure of a job: everything that its tasks can read. It is fetched and made durable here,
//! first the item lists, then the inputs that they name.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use filch_blobs::{BlobStore, SyncError};
use filch_types::items::Reader;
use filch_types::manifest::InFile;
use filch_types::{BlobId, BlobRef, JobId, Manifest, NodeId};

use super::lists::{check_length, unusable};
use super::{Fetcher, Kind, Lists, TransferError};

/// Number of blobs that are fetched, held and synced together. Limits the memory for closures of
/// millions of blobs.
const WINDOW: usize = 16 * 1024;
/// Number of blobs that a job of calls has without files.
const FEW: usize = 16;

/// Fetches blobs and holds them for jobs.
#[derive(Clone)]
pub struct Holder {
    pub store: BlobStore,
    pub fetcher: Arc<Fetcher>,
    pub lists: Arc<Lists>,
}

pub fn item_lists(manifest: &Manifest) -> impl Iterator<Item = BlobRef> + '_ {
    manifest.spec.steps.iter().filter_map(|g| g.tasks.list())
}

pub fn step_inputs(manifest: &Manifest) -> impl Iterator<Item = BlobRef> + '_ {
    manifest.spec.steps.iter().flat_map(|g| g.inputs.iter().map(InFile::content))
}

/// Returns the inputs that the items in these blocks of a list name.
pub fn inputs_in(list: &Reader<Vec<u8>>, blocks: Range<u32>) -> impl Iterator<Item = InFile> {
    let items = blocks.flat_map(|block| list.block(block).unwrap_or_default());
    items.flat_map(|item| item.inputs)
}

/// Returns true if items can have inputs of their own. The owner of the job has counted the blobs
/// of the closure. If there are no more than the item lists and the inputs of steps, the lists
/// need not be read. A wrong count harms only the owner's job.
pub fn items_have_inputs(manifest: &Manifest) -> bool {
    let direct: HashSet<BlobId> =
        item_lists(manifest).chain(step_inputs(manifest)).map(|b| b.id).collect();
    let counted = usize::try_from(manifest.spec.closure_blobs).unwrap_or(usize::MAX);
    counted == 0 || counted > direct.len()
}

impl Holder {
    /// Fetches blobs, holds them for the job and makes them durable.
    pub async fn hold(
        &self,
        job: JobId,
        blobs: Vec<BlobRef>,
        from: &[NodeId],
        progress: &(dyn Fn(u64) + Send + Sync),
    ) -> Result<(), TransferError> {
        if blobs.is_empty() {
            return Ok(());
        }
        let ids: Vec<BlobId> = blobs.iter().map(|b| b.id).collect();
        let (store, wanted) = (self.store.clone(), ids.clone());
        let look = move || {
            store.retain(job, &wanted)?;
            let here = wanted.iter().all(|id| store.has(*id));
            match here.then(|| store.sync(&wanted)) {
                Some(Ok(())) => Ok(true),
                None | Some(Err(SyncError::Missing(_))) => Ok(false),
                Some(Err(e)) => Err(e.into()),
            }
        };
        // Without a wait for the disk, this takes less time than to change the thread.
        let is_quick = filch_disk::is_brief() && ids.len() <= FEW;
        let is_here: Result<bool, TransferError> =
            if is_quick { look() } else { blocking(look).await };
        if is_here? {
            progress(super::fetch::size(&blobs));
            return Ok(());
        }
        self.fetcher.fetch(&blobs, from, progress).await?;
        let store = self.store.clone();
        blocking(move || Ok(store.sync(&ids)?)).await
    }

    /// Holds blobs for the job, also those that are not here yet. This must happen before the check
    /// which of them are here: otherwise the end of another job could release a blob after the
    /// check.
    pub async fn keep(&self, job: JobId, blobs: &[BlobRef]) -> Result<Vec<BlobId>, TransferError> {
        let ids: Vec<BlobId> = blobs.iter().map(|b| b.id).collect();
        let store = self.store.clone();
        blocking(move || {
            store.retain(job, &ids)?;
            Ok(ids)
        })
        .await
    }

    /// Holds and fetches blobs for as long as the job is known here. They are not synced: after a
    /// crash they are fetched again.
    pub async fn get(
        &self,
        job: JobId,
        blobs: &[BlobRef],
        from: &[NodeId],
    ) -> Result<(), TransferError> {
        self.keep(job, blobs).await?;
        self.fetcher.fetch(blobs, from, &|_| ()).await
    }

    /// Fetches all inputs of a job and makes them durable. Calls `progress` with the total number
    /// of bytes on this node.
    pub async fn hold_closure(
        &self,
        job: JobId,
        manifest: Arc<Manifest>,
        from: &[NodeId],
        progress: &(dyn Fn(u64) + Send + Sync),
    ) -> Result<(), TransferError> {
        let held = AtomicU64::new(0);
        let step = |n: u64| {
            if n > 0 {
                progress(held.fetch_add(n, Ordering::Relaxed).saturating_add(n));
            }
        };
        manifest.spec.versions().into_iter().for_each(|v| self.store.is_next(v));
        item_lists(&manifest).try_for_each(check_length)?;
        let mut direct: Vec<BlobRef> =
            item_lists(&manifest).chain(step_inputs(&manifest)).collect();
        direct.sort_unstable();
        direct.dedup();
        let inputs = || manifest.spec.steps.iter().flat_map(|g| g.inputs.iter().cloned());
        self.hold(job, direct, from, &step).await.map_err(|e| e.naming(inputs()))?;
        if items_have_inputs(&manifest) {
            self.hold_items(job, &manifest, from, &step).await?;
        }
        if manifest.k > 1 && manifest.spec.data.is_none() || !self.store.has_lent() {
            return Ok(());
        }
        // No other node has to have the inputs before the job is accepted, or they are named data, which outlive their file.
        let store = self.store.clone();
        blocking(move || Ok(store.own(job)?)).await
    }

    /// Does the same for the inputs that single tasks have.
    async fn hold_items(
        &self,
        job: JobId,
        manifest: &Manifest,
        from: &[NodeId],
        step: &(dyn Fn(u64) + Send + Sync),
    ) -> Result<(), TransferError> {
        for BlobRef { id: list, len } in item_lists(manifest) {
            let lists = self.lists.clone();
            let reader = blocking(move || lists.get(list, len)).await?;
            let blocks = reader.count().div_ceil(filch_types::items::BLOCK);
            let mut at = 0;
            while at < blocks {
                let list_reader = reader.clone();
                let (next, window) =
                    blocking(move || window(&list_reader, at, blocks, list)).await?;
                let held = self.hold(job, window, from, step).await;
                held.map_err(|e| e.naming(inputs_in(&reader, at..next)))?;
                at = next;
            }
        }
        Ok(())
    }
}

/// Returns the inputs of the blocks from `at` on, up to about `WINDOW` of them, and the number of
/// the next block.
fn window(
    reader: &Reader<Vec<u8>>,
    mut at: u32,
    blocks: u32,
    list: BlobId,
) -> Result<(u32, Vec<BlobRef>), TransferError> {
    let mut out = Vec::new();
    while at < blocks && out.len() < WINDOW {
        let items = reader.block(at).map_err(|e| unusable(list, Kind::Other, e))?;
        out.extend(items.iter().flat_map(|i| i.inputs.iter().map(InFile::content)));
        at += 1;
    }
    out.sort_unstable();
    out.dedup();
    Ok((at, out))
}

/// Runs `f` on a thread for blocking work.
pub async fn blocking<R: Send + 'static>(
    f: impl FnOnce() -> Result<R, TransferError> + Send + 'static,
) -> Result<R, TransferError> {
    tokio::task::spawn_blocking(f)
        .await
        .unwrap_or_else(|e| Err(TransferError::new(Kind::Other, format_args!("interrupted: {e}"))))
}
