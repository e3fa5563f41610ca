//! Blobs as those get them who have an earlier version: bytes that are in there, too, are named and not sent.
//!
//! What [`BlobStore::encode`] writes is cut into records. A record is a length (u64 LE) and so many bytes, or a length with the highest bit set and
//! the place of the bytes in the earlier version. The receiver puts them together and checks them as always.

use std::collections::HashMap;
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;

use fastcdc::v2020::{ChunkData, StreamCDC};
use filch_types::BlobId;

use crate::error::ReadError;
use crate::pieces::{AtStart, Bytes, Pieces, WalkStep};
use crate::state::Place;
use crate::store::BlobStore;

/// Marks the length of a record whose bytes the receiver has.
const KNOWN: u64 = 1 << 63;
/// Average length of the pieces that are compared, in bytes: a part of the length, within limits.
const SHORTEST: u64 = 8 << 10;
const LONGEST: u64 = 1 << 20;
const PARTS: u64 = 1 << 17;
/// Number of bytes that are compared before the receiver gets an empty record, so that it knows that more will come.
const TURN: u64 = 64 << 20;

/// Number of blobs whose earlier versions are remembered.
const MOST: usize = 65_536;

/// A blob and its length.
type Version = (Bytes, u64);

/// Bytes that are in both versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Same {
    at: u64,
    len: u64,
    /// Their place in the earlier version.
    before: u64,
}

impl BlobStore {
    /// Notes that a blob is the next version of another one. Known until the process ends.
    pub fn is_next(&self, (blob, before): (BlobId, BlobId)) {
        let mut state = self.inner.state();
        if state.versions.len() < MOST {
            state.versions.insert(blob, before);
        }
    }

    /// Returns the version before this one, if it is here.
    pub fn before(&self, blob: BlobId) -> Option<BlobId> {
        let before = self.inner.state().versions.get(&blob).copied();
        before.filter(|before| self.has(*before))
    }

    /// As [`encode`](Self::encode), for a receiver that has the blob `before`, too, and reads it with [`Changed`].
    pub fn encode_changes(
        &self,
        id: BlobId,
        (from, before): (u64, BlobId),
        out: &mut dyn Write,
    ) -> Result<(), ReadError> {
        let sent = |e| ReadError::io(Path::new("the transfer"), e);
        let entry = self.inner.locate(id).ok_or(ReadError::Missing(id))?;
        if from == entry.len {
            return Ok(());
        }
        let same = match (self.version(id)?, self.version(before)?) {
            (Some(young), Some(old)) => same(&old, &young, out).map_err(sent)?,
            _ => Vec::new(),
        };
        let mut pieces = Pieces::open(&self.inner, id, entry, from..entry.len)?;
        while let Some((step, bytes)) = pieces.next(&self.inner)? {
            match step {
                WalkStep::Node(_) => new(bytes, out),
                WalkStep::Bytes(at) => piece(at, bytes, &same, out),
            }
            .map_err(sent)?;
        }
        Ok(())
    }

    /// Returns a large blob, unchecked, and its length.
    fn version(&self, id: BlobId) -> Result<Option<Version>, ReadError> {
        let entry = self.inner.locate(id).filter(|entry| entry.place == Place::File);
        entry.map(|entry| Ok((self.inner.open_bytes(id, &entry)?, entry.len))).transpose()
    }

    /// Returns a reader of what [`encode_changes`](Self::encode_changes) writes to `from`. `None` if the blob `before` is not here.
    pub fn changed<R: Read>(&self, before: BlobId, from: R) -> Option<Changed<R>> {
        let (before, _) = self.version(before).ok()??;
        Some(Changed { from, before, known: None, left: 0 })
    }
}

/// Writes a record with bytes.
fn new(bytes: &[u8], out: &mut dyn Write) -> io::Result<()> {
    out.write_all(&(bytes.len() as u64).to_le_bytes())?;
    out.write_all(bytes)
}

/// Writes the bytes of a blob from `at` on, as places in the earlier version where they are the same.
fn piece(at: u64, mut bytes: &[u8], same: &[Same], out: &mut dyn Write) -> io::Result<()> {
    let mut from = at;
    let first = same.partition_point(|s| s.at + s.len <= at);
    for s in same.get(first..).unwrap_or_default() {
        let gap = usize::try_from(s.at.saturating_sub(from)).unwrap_or(usize::MAX);
        let (unlike, rest) = bytes.split_at(gap.min(bytes.len()));
        if !unlike.is_empty() {
            new(unlike, out)?;
        }
        from += unlike.len() as u64;
        if rest.is_empty() {
            return Ok(());
        }
        let len = (s.at + s.len - from).min(rest.len() as u64);
        out.write_all(&(len | KNOWN).to_le_bytes())?;
        out.write_all(&(s.before + (from - s.at)).to_le_bytes())?;
        from += len;
        bytes = rest.get(usize::try_from(len).unwrap_or(usize::MAX)..).unwrap_or_default();
    }
    if bytes.is_empty() { Ok(()) } else { new(bytes, out) }
}

/// Returns what two files have in common, in the order of the new one. Equal pieces are found wherever they are, because they end where their content
/// says so.
fn same(old: &Version, young: &Version, out: &mut dyn Write) -> io::Result<Vec<Same>> {
    let average = (young.1 / PARTS).next_power_of_two().clamp(SHORTEST, LONGEST);
    let mut known: HashMap<[u8; 16], u64> = HashMap::new();
    pieces(old, average, out, |hash, piece| _ = known.entry(hash).or_insert(piece.offset))?;
    let mut found: Vec<Same> = Vec::new();
    pieces(young, average, out, |hash, piece| {
        let Some(&before) = known.get(&hash) else { return };
        let (at, len) = (piece.offset, piece.length as u64);
        match found.last_mut().filter(|s| s.at + s.len == at && s.before + s.len == before) {
            Some(last) => last.len += len,
            None => found.push(Same { at, len, before }),
        }
    })?;
    Ok(found)
}

/// Calls `each` with all pieces of a file and their hashes.
fn pieces(
    (bytes, len): &Version,
    average: u64,
    out: &mut dyn Write,
    mut each: impl FnMut([u8; 16], &ChunkData),
) -> io::Result<()> {
    let average = usize::try_from(average).map_err(io::Error::other)?;
    let Some((file, at)) = bytes.file() else { return Ok(()) };
    let (from, mut turn) = (AtStart { file, at }.take(*len), TURN);
    for piece in StreamCDC::new(from, average / 4, average, average * 4) {
        let piece = piece.map_err(io::Error::other)?;
        let mut hash = [0; 16];
        hash.copy_from_slice(&blake3::hash(&piece.data).as_bytes()[..16]);
        each(hash, &piece);
        if piece.offset >= turn {
            turn += TURN;
            new(&[], out)?;
            out.flush()?;
        }
    }
    Ok(())
}

/// Reader that takes what has not changed from an earlier version.
pub struct Changed<R> {
    from: R,
    before: Bytes,
    /// Place of the next bytes in the earlier version, if they are there.
    known: Option<u64>,
    /// Number of bytes that are left of the record.
    left: u64,
}

impl<R: Read> Read for Changed<R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let mut number = || {
            let mut bytes = [0; 8];
            self.from.read_exact(&mut bytes).map(|()| u64::from_le_bytes(bytes))
        };
        while self.left == 0 {
            let len = number()?;
            self.known = if len & KNOWN > 0 { Some(number()?) } else { None };
            self.left = len & !KNOWN;
        }
        let most = buf.len().min(usize::try_from(self.left).unwrap_or(usize::MAX));
        let part = buf.get_mut(..most).unwrap_or_default();
        let n = match &mut self.known {
            Some(at) => {
                let (file, start) = self.before.file().ok_or(io::ErrorKind::NotFound)?;
                let n = file.read_at(part, start.saturating_add(*at))?;
                *at = at.saturating_add(n as u64);
                n
            }
            None => self.from.read(part)?,
        };
        self.left -= n as u64;
        Ok(n)
    }
}
