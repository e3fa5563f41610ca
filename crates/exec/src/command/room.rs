//! Tasks that failed because a disk was full. There may be room again when they end, so that only they know.

/// Number of bytes at the end of stderr that are looked through.
pub(super) const READ: u64 = 64 << 10;

/// What the system calls a full disk and a quota that is used up, and what `dash` makes of it. Tasks run
/// with messages in English.
const ERRORS: [&str; 4] =
    ["No space left on device", "Disk quota exceeded", "echo: I/O error", "printf: I/O error"];

/// Returns the last line that says so.
pub(crate) fn lacked(stderr: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(stderr);
    let line = text.lines().rev().find(|line| ERRORS.iter().any(|error| line.contains(error)))?;
    Some(line.trim().to_owned())
}
