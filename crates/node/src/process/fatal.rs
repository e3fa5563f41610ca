//! Ends the process when its disk or one of its important threads has failed: nothing that it says
//! afterwards could be trusted (P2).

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::Duration;

use futures::FutureExt;

/// Time between two checks whether the data directory is still there.
const LOOK: Duration = Duration::from_secs(1);
/// Exit code of such a process.
pub const EXIT: i32 = 125;

/// Ends the process after a failure of the disk that leaves its content uncertain. Does not return.
pub fn disk(why: &str) {
    tracing::error!(why, "the disk failed; this process ends");
    std::process::exit(EXIT);
}

/// Ends the process when a file of its data directory is removed or replaced: the system keeps the
/// ledger of a removed directory as long as it is open, and nobody finds it after that. Also when another node has written
/// its name into the file.
pub async fn without(file: PathBuf) {
    const GONE: (u64, u64) = (0, 0);
    let mark = || match std::fs::metadata(&file) {
        Ok(meta) => Some((meta.dev(), meta.ino())),
        Err(e) if e.kind() == ErrorKind::NotFound => Some(GONE),
        // The directory may be there nevertheless.
        Err(_) => None,
    };
    let Some(own) = mark() else { return };
    let holder = || std::fs::read_to_string(&file).ok().filter(|text| text.ends_with('\n'));
    let this = holder();
    loop {
        tokio::time::sleep(LOOK).await;
        // It may have been removed before the first look.
        if mark().is_some_and(|now| now != own || now == GONE) {
            disk(&format!("{} was removed or replaced", file.display()));
        }
        if let Some(other) = holder().filter(|now| this.as_ref().is_some_and(|this| this != now)) {
            let (file, other) = (file.display(), other.trim().escape_debug());
            disk(&format!(
                "another node ({other}) has taken {file}: locks do not hold between these machines, so give each a data directory of its own"
            ));
        }
    }
}

/// Starts a thread that the node cannot work without. A panic in it ends the process.
pub fn vital(
    name: &str,
    body: impl FnOnce() + Send + 'static,
) -> std::io::Result<std::thread::JoinHandle<()>> {
    let run = move || {
        if std::panic::catch_unwind(std::panic::AssertUnwindSafe(body)).is_err() {
            tracing::error!("a vital thread panicked; this process ends");
            std::process::exit(EXIT);
        }
    };
    std::thread::Builder::new().name(name.into()).spawn(run)
}

/// Starts a task that the node cannot work without. A panic in it ends the process.
pub fn vital_task(body: impl Future<Output = ()> + Send + 'static) -> tokio::task::JoinHandle<()> {
    tokio::spawn(async {
        if std::panic::AssertUnwindSafe(body).catch_unwind().await.is_err() {
            tracing::error!("a vital task panicked; this process ends");
            std::process::exit(EXIT);
        }
    })
}
