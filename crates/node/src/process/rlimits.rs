//! Limits that the system sets this process (`ulimit`). The node raises its soft limits to the hard
//! ones. Its tasks get back what was there before: programs that use `select` cannot handle file
//! descriptors above 1023, so only programs that know better should have more.

use std::sync::OnceLock;

use filch_disk::Size;
use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};
use tokio::signal::unix::{SignalKind, signal};

/// Maximum number of connections to a port, whatever the system allows.
const MOST: usize = 1024;

/// Limits that a node may reach in its normal work.
const RAISED: [Resource; 6] = [
    Resource::Nofile,
    Resource::Fsize,
    Resource::Cpu,
    Resource::Nproc,
    Resource::As,
    Resource::Data,
];
/// These as they were before.
static BEFORE: OnceLock<[(Resource, Rlimit); RAISED.len()]> = OnceLock::new();

/// Raises the limits on files, processor time, threads and memory. Returns the earlier ones. Needs a tokio runtime.
pub fn raise() -> &'static [(Resource, Rlimit)] {
    BEFORE.get_or_init(|| {
        // A file that would become too long is an error, like a full disk, and does not end the node.
        if let Err(error) = signal(SignalKind::from_raw(Signal::XFSZ.as_raw())) {
            tracing::warn!(%error, "a file that becomes too long will end this node");
        }
        if let Some(most) = longest_file() {
            tracing::warn!(
                "files of this node can have {most} (ulimit -f); longer ones are refused"
            );
        }
        if let Some(seconds) = getrlimit(Resource::Cpu).maximum {
            tracing::warn!(
                "the system ends this node when it has used {seconds} s of processor time (ulimit -t)"
            );
        }
        if let Some(most) = getrlimit(Resource::As).maximum {
            let most = Size(most);
            tracing::warn!("this node ends if it needs more than {most} of addresses (ulimit -v)");
        }
        if let Some(most) = getrlimit(Resource::Data).maximum.map(Size) {
            tracing::warn!("this node ends if it needs more than {most} of memory (ulimit -d)");
        }
        let own = std::fs::read_link("/proc/self").ok();
        if own != Some(std::process::id().to_string().into()) {
            tracing::warn!(
                "/proc does not show the processes of this node, so it can neither end what tasks leave behind nor keep --mem: mount its own, as `unshare --mount-proc` does"
            );
        }
        RAISED.map(|which| {
            let before = getrlimit(which);
            let raised = Rlimit { current: before.maximum, ..before };
            if let Err(error) = setrlimit(which, raised) {
                tracing::warn!(%error, ?which, "a limit of the system cannot be raised");
            }
            (which, before)
        })
    })
}

/// Returns the length of the longest file that this process may write, if the system limits it.
pub fn longest_file() -> Option<Size> {
    getrlimit(Resource::Fsize).maximum.map(Size)
}

/// Returns the places of a port that may use one part in `parts` of the files that this process can
/// open.
pub fn places(parts: u64) -> usize {
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    usize::try_from(files / parts).unwrap_or(MOST).min(MOST)
}

/// Warns if this process may open too few files for its slots.
pub fn check_files(slots: u16) {
    const PER_SLOT: u64 = 16;
    let wanted = u64::from(slots) * PER_SLOT;
    if let Some(files) = getrlimit(Resource::Nofile).current.filter(|files| *files < wanted) {
        tracing::warn!(
            "{slots} slots may need {wanted} open files, and this node gets {files} (ulimit -Hn); tasks can fail for that, unless you give fewer --slots"
        );
    }
}
