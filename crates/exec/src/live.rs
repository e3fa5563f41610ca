//! Reads what a task has written so far.

use std::io;
use std::os::unix::fs::FileExt;

use rustix::fs::OFlags;

use crate::control::LiveFile;
use crate::dirs::open_regular;

/// Part of what a task has written to stdout or stderr so far.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LivePiece {
    /// Bytes from the requested offset on.
    pub bytes: Vec<u8>,
    /// Total number of bytes that the task has written.
    pub written: u64,
}

/// Returns up to `max` bytes from `offset` on, of the part of a file that is the task's.
pub(crate) fn read(live: &LiveFile, offset: u64, max: usize) -> io::Result<LivePiece> {
    let (file, from) = (open_regular(&live.path, OFlags::RDONLY)?, live.from);
    let written = file.metadata()?.len().saturating_sub(from);
    let left = usize::try_from(written.saturating_sub(offset)).unwrap_or(max);
    let mut bytes = vec![0; max.min(left)];
    let got = file.read_at(&mut bytes, from.saturating_add(offset))?;
    bytes.truncate(got);
    Ok(LivePiece { bytes, written })
}
