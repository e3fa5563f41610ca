//! Tasks that failed because a disk was full. There may be room again when they end, so that only they know.

use filch_types::Epoch;

/// Number of bytes at the end of stderr that are looked through.
pub(super) const READ: u64 = 64 << 10;

/// What the system calls a full disk and a quota that is used up, and what `dash` makes of it. Tasks run
/// with messages in English.
const ERRORS: [&str; 4] =
    ["No space left on device", "Disk quota exceeded", "echo: I/O error", "printf: I/O error"];

/// Bytes that are free on a disk which a task cannot have filled, unless it wrote much.
const AMPLE: u64 = 1 << 30;
/// Number of tasks that are taken to fill a disk together.
const TOGETHER: u64 = 16;
/// Number of attempts in which a task is believed in any case. After so many faults it goes to a node with more room, if there is one.
const BELIEVED: u64 = 2;

/// Returns the last line that says so.
pub(crate) fn lacked(stderr: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(stderr);
    let line = text.lines().rev().find(|line| ERRORS.iter().any(|error| line.contains(error)))?;
    Some(line.trim().to_owned())
}

/// Returns true if a task has probably `said` that of another disk, such as a server's: it says so again and again, though far more is `free`
/// here than it has `written`. Nothing tells that of a quota.
pub(super) fn is_elsewhere(said: &str, attempt: u64, written: u64, free: u64) -> bool {
    said.contains(ERRORS[0])
        && Epoch::grants_of(attempt) > BELIEVED
        && free > AMPLE.max(written.saturating_mul(TOGETHER))
}
