//! Inputs that stay in the files of those who submitted them, because another node has a copy. Where no other has one any more, or
//! the file is removed, this node makes its own.

use std::sync::Arc;
use std::time::Duration;

use filch_types::JobId;

use crate::tools::Tools;
use crate::transfer::TransferError;
use crate::transfer::closure::blocking;

/// Time between two looks for such inputs.
const LOOK: Duration = Duration::from_secs(30);

/// Copies inputs that this node alone has. Ends with the node.
pub async fn watch(tools: Arc<Tools>) {
    while tokio::time::timeout(LOOK, tools.ending.cancelled()).await.is_err() {
        if !tools.store.has_lent() {
            continue;
        }
        let store = tools.store.clone();
        if let Err(error) = tokio::task::spawn_blocking(move || store.check_lent()).await {
            tracing::warn!(%error, "inputs whose files were written to are not checked");
        }
        own_removed(&tools).await;
        let me = tools.net.id();
        let alone = move |n: &filch_core::Node| -> Vec<JobId> {
            // Nothing was promised yet to a client that waits.
            let mine = n.jobs().into_iter().filter(|job| !job.awaited);
            let alone = mine.filter(|job| job.holders.iter().all(|(holder, _)| *holder == me));
            alone.map(|job| job.job).collect()
        };
        for job in tools.driver.read(alone).await.unwrap_or_default() {
            if let Err(error) = own(&tools, job).await {
                tracing::warn!(%error, ?job, "an input is lost if its file is changed while this node does not run");
            }
        }
    }
}

/// Copies the inputs of a job that are still in somebody's files.
pub async fn own(tools: &Tools, job: JobId) -> Result<(), TransferError> {
    let store = tools.store.clone();
    blocking(move || Ok(store.own(job)?)).await
}

/// Copies the inputs of active jobs whose files were removed or renamed: the next process would not find them.
pub async fn own_removed(tools: &Tools) {
    if !tools.store.has_lent() {
        return;
    }
    let active = |n: &filch_core::Node| -> Vec<JobId> {
        n.jobs().into_iter().filter(|job| !job.state.is_over()).map(|job| job.job).collect()
    };
    for job in tools.driver.read(active).await.unwrap_or_default() {
        let store = tools.store.clone();
        if let Err(error) = blocking(move || Ok(store.own_removed(job)?)).await {
            tracing::warn!(%error, ?job, "the file of an input was removed, and this node loses its copy when it ends");
        }
    }
}
