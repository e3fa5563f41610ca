//! A slow check of all blobs, to find damage while other nodes still have the bytes.

use std::fs::File;
use std::num::NonZeroU64;
use std::path::Path;

use filch_types::BlobId;

use crate::error::ReadError;
use crate::pieces::{Pieces, WalkStep};
use crate::state::{Entry, Place};
use crate::store::{BlobStore, Inner};

/// Minimum cost of a blob in the budget, because each one costs a seek.
const LEAST: u64 = 4096;

/// The progress of a scrub: the next byte to check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScrubCursor {
    blob: BlobId,
    offset: u64,
}

impl ScrubCursor {
    /// Converts the cursor to bytes, to keep it across restarts.
    pub fn to_bytes(self) -> [u8; 40] {
        let mut out = [0; 40];
        out[..32].copy_from_slice(&self.blob.0);
        out[32..].copy_from_slice(&self.offset.to_le_bytes());
        out
    }
    /// Reads a cursor from bytes. Every position is valid.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (blob, offset) = bytes.split_first_chunk::<32>()?;
        Some(Self { blob: BlobId(*blob), offset: u64::from_le_bytes(offset.try_into().ok()?) })
    }
    /// Returns the position after a blob, or `None` after the last possible one.
    fn after(blob: BlobId) -> Option<Self> {
        let mut next = blob.0;
        let more = next.iter_mut().rev().any(|b| {
            *b = b.wrapping_add(1);
            *b != 0
        });
        more.then_some(Self { blob: BlobId(next), offset: 0 })
    }
}

/// The result of a part of a scrub.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Scrubbed {
    /// The position at which to continue, or `None` at the end.
    pub next: Option<ScrubCursor>,
    /// Number of bytes checked.
    pub bytes: u64,
    /// Number of blobs checked completely.
    pub blobs: u64,
    /// Number of damaged blobs among them, which were dropped and reported.
    pub damaged: u64,
    /// Number of blobs that the system could not read.
    pub unreadable: u64,
}

/// The result of checking one blob.
enum Checked {
    Good,
    /// The budget was used up at this position.
    Until(u64),
}

impl BlobStore {
    /// Checks blobs in the order of their ids from `from` on until about `budget` bytes were read,
    /// and drops damaged ones. Reads from the disk and not from the system's cache, where that is
    /// possible. Fails only if the index cannot be read.
    pub fn scrub(&self, from: ScrubCursor, budget: u64) -> Result<Scrubbed, ReadError> {
        let mut done = Scrubbed { next: Some(from), ..Scrubbed::default() };
        let mut spent = 0;
        while let Some(at) = done.next.filter(|_| spent < budget) {
            let found = self.inner.index.from(at.blob);
            let found = found
                .map_err(|e| ReadError::io(&self.inner.layout.index(), std::io::Error::other(e)))?;
            let Some((id, _)) = found else {
                done.next = None;
                break;
            };
            let Some(entry) = self.inner.locate(id) else {
                // The blob was removed, which the index does not show yet.
                spent += LEAST;
                done.next = ScrubCursor::after(id);
                continue;
            };
            let offset = if id == at.blob { at.offset } else { 0 };
            let before = done.bytes;
            let looked = self.inner.look(id, &entry, offset, budget - spent, &mut done.bytes);
            spent += (done.bytes - before).max(LEAST);
            if let Ok(Checked::Until(offset)) = looked {
                done.next = Some(ScrubCursor { blob: id, offset });
                continue;
            }
            done.next = ScrubCursor::after(id);
            done.blobs += 1;
            match looked {
                Err(ReadError::Damaged(_)) => done.damaged += 1,
                // The blob was removed meanwhile.
                Ok(_) | Err(ReadError::Missing(_)) => {}
                Err(error) => {
                    tracing::warn!(%error, blob = %id, "a blob cannot be read");
                    done.unreadable += 1;
                }
            }
        }
        Ok(done)
    }
}

impl Inner {
    /// Checks a blob from `offset` on, for at most `most` bytes.
    fn look(
        &self,
        id: BlobId,
        entry: &Entry,
        offset: u64,
        most: u64,
        bytes: &mut u64,
    ) -> Result<Checked, ReadError> {
        match entry.place {
            Place::Segment { segment, offset } => {
                let path = self.layout.segment(segment);
                forget(&path, offset, entry.len);
                *bytes += entry.len;
                let read = self.read_small(id, entry).map(|_| Checked::Good);
                forget(&path, offset, entry.len);
                read
            }
            Place::File => {
                // A cursor from elsewhere may point beyond the end or between two pieces.
                let from = if offset < entry.len { offset - offset % crate::PIECE } else { 0 };
                let path = self.layout.file(id);
                forget(&path, from, most);
                let looked = self.look_along(id, entry, from, most, bytes);
                forget(&path, from, most);
                looked
            }
        }
    }

    fn look_along(
        &self,
        id: BlobId,
        entry: &Entry,
        from: u64,
        most: u64,
        bytes: &mut u64,
    ) -> Result<Checked, ReadError> {
        let mut pieces = Pieces::open(self, id, *entry, from..entry.len)?;
        let mut at = from;
        while let Some((step, leaf)) = pieces.next(self)? {
            if let WalkStep::Bytes(_) = step {
                at += leaf.len() as u64;
                *bytes += leaf.len() as u64;
                if at - from >= most && at < entry.len {
                    return Ok(Checked::Until(at));
                }
            }
        }
        Ok(Checked::Good)
    }
}

/// Drops cached pages of a file, so that its bytes are read from the disk and do not displace
/// others.
fn forget(path: &Path, offset: u64, len: u64) {
    if let (Ok(file), Some(len)) = (File::open(path), NonZeroU64::new(len)) {
        let _ = rustix::fs::fadvise(&file, offset, Some(len), rustix::fs::Advice::DontNeed);
    }
}
