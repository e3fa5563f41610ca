//! Keeps a node silent while its disk blocks writes. Its heartbeats would else hold the leases of tasks that cannot end.
//!
//! To the others it is a node that sleeps, and so it is to itself when the disk answers again.

use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use filch_core::Node;
use rustix::fs::{Mode, OFlags};

use crate::driver::DriverWork;
use crate::tools::Tools;

/// Name of the file that is written for a moment, in the data directory.
const PROBE: &str = "probe";
/// Number of probes within the time limit.
const PROBES: u32 = 20;

/// Writes to `dir` now and then while tasks run here and other nodes could take them. Stops the core while a write takes longer than `limit`.
pub async fn watch(tools: Arc<Tools>, dir: PathBuf, limit: Duration) {
    let matters = |n: &Node| n.has_launches() && n.peers().iter().any(|peer| peer.alive);
    while tokio::time::timeout(limit / PROBES, tools.ending.cancelled()).await.is_err() {
        if !tools.driver.read(matters).await.unwrap_or(false) {
            continue;
        }
        let (path, (under_way, ended)) = (dir.join(PROBE), std::sync::mpsc::channel::<()>());
        let mut probe = tokio::task::spawn_blocking(move || {
            write(&path);
            drop(under_way);
        });
        if tokio::time::timeout(limit, &mut probe).await.is_ok() {
            continue;
        }
        // Before the log line, which may be for the same disk.
        let _ = tools.inbox.push_client(DriverWork::Read(Box::new(move |_| _ = ended.recv())));
        let dir = dir.display();
        tracing::warn!(%dir, ?limit, "a write does not end: this node is silent until it does, so that others take its tasks");
        let _ = probe.await;
        tracing::info!(%dir, "the disk answers again");
    }
}

/// Writes a file to the disk and removes it. An error is an answer, too.
fn write(path: &Path) {
    let how = OFlags::WRONLY | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    if let Ok(file) = rustix::fs::open(path, how, Mode::from(0o600)).map(std::fs::File::from) {
        let _ = file.write_at(b"\n", 0).and_then(|_| filch_disk::sync(&file));
    }
    let _ = std::fs::remove_file(path);
}
