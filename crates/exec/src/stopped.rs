//! Output of tasks that were stopped, for people who ask what a cancelled task had printed.

use std::collections::VecDeque;

use filch_types::JobId;

use crate::batch::LiveStream;
use crate::control::Live;
use crate::live::{self, LivePiece};

/// Number of attempts of which a slot keeps the output, the latest ones.
const KEPT: usize = 8;
/// Number of bytes that are kept of each stream, the first ones.
const MOST: usize = 512 * 1024;
/// Text at the end of a longer stream.
const CUT: &[u8] = b"\n[filch has kept no more of what this task printed before it was stopped]\n";

/// An attempt: job, index of the task, number of the attempt.
pub(crate) type Id = (JobId, u32, u64);

/// Output of the last stopped attempts of a slot.
#[derive(Default)]
pub(crate) struct Stopped(VecDeque<(Id, [Vec<u8>; 2])>);

impl Stopped {
    /// Keeps what an attempt has written.
    pub(crate) fn keep(&mut self, id: Id, live: &Live) {
        let streams = [&live.stdout, &live.stderr].map(|stream| {
            let read = live::read(stream, 0, MOST).ok();
            let Some(LivePiece { mut bytes, written }) = read else { return Vec::new() };
            if written > bytes.len() as u64 {
                bytes.extend_from_slice(CUT);
            }
            bytes
        });
        self.0.truncate(KEPT - 1);
        self.0.push_front((id, streams));
    }

    /// Returns the number of the last attempt at a task that was stopped, and up to `max` bytes of its
    /// output from `offset` on.
    pub(crate) fn read(
        &self,
        (job, index): (JobId, u32),
        which: LiveStream,
        offset: u64,
        max: usize,
    ) -> Option<(u64, LivePiece)> {
        let same = |((j, i, _), _): &&(Id, _)| (*j, *i) == (job, index);
        let ((.., attempt), [stdout, stderr]) = self.0.iter().find(same)?;
        let all = match which {
            LiveStream::Stdout => stdout,
            LiveStream::Stderr => stderr,
        };
        let from = usize::try_from(offset).unwrap_or(usize::MAX).min(all.len());
        let bytes = all[from..].iter().take(max).copied().collect();
        Some((*attempt, LivePiece { bytes, written: all.len() as u64 }))
    }
}
