//! Removes blobs that no job holds: inputs of submits that never came, what failed attempts and broken transfers have left, and the
//! files of other nodes' jobs for which this one worked before it was killed.

use std::sync::Arc;
use std::time::Duration;

use filch_disk::Size;

use crate::tools::Tools;

/// Minutes for which such a blob stays: a client may still read the other inputs of its job.
const MINUTES: u64 = 60;
/// The same if a write would be refused otherwise.
pub const MINUTES_IN_NEED: u64 = 10;
/// Time until the first sweep, in which clients of the last run come back, and between later ones.
const PAUSES: (Duration, Duration) = (Duration::from_secs(300), Duration::from_secs(3600));

/// Sweeps from time to time, and notes the time. Ends with the node.
pub async fn watch(tools: Arc<Tools>) {
    let mut pause = PAUSES.0;
    while tokio::time::timeout(pause, tools.ending.cancelled()).await.is_err() {
        tools.passed.note(&tools.disk);
        sweep(&tools, MINUTES).await;
        pause = PAUSES.1;
    }
}

/// Removes the blobs that no job has wanted for so many minutes.
pub async fn sweep(tools: &Tools, minutes: u64) {
    let store = tools.store.clone();
    match tokio::task::spawn_blocking(move || store.sweep(minutes)).await {
        Ok(Ok(0)) | Err(_) => {}
        Ok(Ok(bytes)) => tracing::info!(freed = %Size(bytes), "removed blobs that no job needs"),
        Ok(Err(e)) => tracing::warn!(%e, "blobs that no job needs cannot be removed"),
    }
}
