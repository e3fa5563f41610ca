//! Segments: files with many small blobs, so that one fsync makes all of them durable.
//!
//! Before each blob is a header with its length and id. The headers are read only to rebuild a lost
//! index.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::Arc;

use filch_disk::{is_full, open_rw};
use filch_types::BlobId;

use crate::error::{PutError, ReadError, SyncError};
use crate::state::{Entry, OpenSegment, Place, SegmentStat, State};
use crate::store::Inner;

/// Length at which a segment is full and the next one is started.
pub(crate) const SEGMENT_BYTES: u64 = 64 << 20;

/// Bytes of a segment that go to the disk while further blobs come, so that the sync finds little to do.
pub(crate) const STRETCH: u64 = 2 << 20;

/// Length of a header: magic bytes, length, check, id.
pub(crate) const HEADER: u64 = 48;
const MAGIC: [u8; 8] = *b"\xf1blob\r\n\x01";

fn header(segment: u32, offset: u64, len: u32, id: BlobId) -> [u8; HEADER as usize] {
    let mut out = [0; HEADER as usize];
    out[..8].copy_from_slice(&MAGIC);
    out[8..12].copy_from_slice(&len.to_le_bytes());
    out[12..16].copy_from_slice(&check(segment, offset, len, id));
    out[16..].copy_from_slice(&id.0);
    out
}

/// Computes the check of a header. It covers the place too, so that bytes inside a blob that look
/// like a header are not taken for one.
fn check(segment: u32, offset: u64, len: u32, id: BlobId) -> [u8; 4] {
    let mut hasher = blake3::Hasher::new();
    hasher
        .update(&segment.to_le_bytes())
        .update(&offset.to_le_bytes())
        .update(&len.to_le_bytes())
        .update(&id.0);
    let mut out = [0; 4];
    out.copy_from_slice(&hasher.finalize().as_bytes()[..4]);
    out
}

/// A blob in a segment, according to its header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SegmentRecord {
    pub(crate) id: BlobId,
    /// The place of its bytes.
    pub(crate) range: Range<usize>,
}

/// Returns all blobs of a segment with intact headers, from this place on. The caller must check their
/// bytes. Continues after damaged parts.
pub(crate) fn records(
    segment: u32,
    bytes: &[u8],
    from: u64,
) -> impl Iterator<Item = SegmentRecord> + '_ {
    let mut at = usize::try_from(from).unwrap_or(usize::MAX);
    std::iter::from_fn(move || {
        loop {
            let rest = bytes.get(at..)?;
            let start = at + rest.windows(MAGIC.len()).position(|w| w == MAGIC)?;
            match record(segment, bytes, start) {
                Some(record) => {
                    at = record.range.end;
                    return Some(record);
                }
                None => at = start + 1,
            }
        }
    })
}

fn record(segment: u32, bytes: &[u8], start: usize) -> Option<SegmentRecord> {
    let (head, rest) = bytes.get(start..)?.split_first_chunk::<{ HEADER as usize }>()?;
    let len = u32::from_le_bytes(*head.get(8..)?.first_chunk()?);
    let id = BlobId(*head.last_chunk()?);
    let begin = start + head.len();
    let end = begin.checked_add(usize::try_from(len).ok()?)?;
    let good =
        *head == header(segment, start as u64, len, id) && u64::from(len) <= crate::SMALL_MAX;
    (good && end - begin <= rest.len()).then_some(SegmentRecord { id, range: begin..end })
}

impl OpenSegment {
    /// Returns the file and the beginning of a [`STRETCH`] that the last blob, of this length, has completed.
    pub(crate) fn completed_by(&self, len: u64) -> Option<(Arc<File>, u64)> {
        let stretch = self.end.saturating_sub(HEADER + len) / STRETCH;
        (stretch < self.end / STRETCH).then(|| (self.file.clone(), stretch * STRETCH))
    }
}

impl Inner {
    /// Continues with the last segment if it has room and is complete.
    pub(crate) fn reopen_last_segment(&self, state: &mut State) -> io::Result<()> {
        let Some((&number, stat)) = state.segments.last_key_value() else { return Ok(()) };
        state.next_segment = number.saturating_add(1);
        if stat.size >= SEGMENT_BYTES {
            return Ok(());
        }
        let file = open_rw(&self.layout.segment(number))?;
        if file.metadata()?.len() != stat.size {
            tracing::warn!(
                segment = number,
                "a segment is shorter than it should be; some blobs have to be fetched again"
            );
            return Ok(());
        }
        state.current = Some(OpenSegment { number, file: Arc::new(file), end: stat.size });
        Ok(())
    }

    /// Appends a blob to the current segment. After a failure the segment is unchanged.
    pub(crate) fn append(
        &self,
        state: &mut State,
        id: BlobId,
        bytes: &[u8],
    ) -> Result<Place, PutError> {
        // A cleaner of old files may have removed it.
        let is_gone = |file: &File| file.metadata().is_ok_and(|meta| meta.nlink() == 0);
        if state.current.as_ref().is_none_or(|p| p.end >= SEGMENT_BYTES || is_gone(&p.file)) {
            state.current = Some(self.new_segment(state)?);
        }
        let Some(segment) = &mut state.current else {
            return Err(PutError::Sync(SyncError::Fatal("no segment to append to".to_owned())));
        };
        let start = segment.end;
        let offset = start + HEADER;
        let head =
            header(segment.number, start, u32::try_from(bytes.len()).unwrap_or(u32::MAX), id);
        let written = segment.file.write_all_at(&[&head, bytes].concat(), start);
        if let Err(e) = written {
            if is_full(&e) {
                // The written bytes are beyond the end and will be overwritten. Truncating the file
                // frees the space now.
                let _ = segment.file.set_len(start);
            }
            if e.kind() == io::ErrorKind::FileTooLarge && start > 0 {
                // The limit on files is below the length of a segment.
                state.current = None;
                return self.append(state, id, bytes);
            }
            return Err(self.put_error(
                &self.layout.segment(segment.number),
                bytes.len() as u64,
                e,
            ));
        }
        segment.end = offset + bytes.len() as u64;
        let (number, end, file) = (segment.number, segment.end, segment.file.clone());
        state.dirty.entry(number).or_insert(file);
        let stat = state.segments.entry(number).or_default();
        (stat.size, stat.changed) = (end, true);
        Ok(Place::Segment { segment: number, offset })
    }

    fn new_segment(&self, state: &mut State) -> Result<OpenSegment, PutError> {
        // A number is never used twice in a process, because a reader may still be opening the old
        // segment.
        let number = state.next_segment.max(1);
        state.next_segment = number.saturating_add(1);
        let path = self.layout.segment(number);
        let file = filch_disk::with_its_dir(&path, open_rw).and_then(|f| f.set_len(0).map(|()| f));
        let file = Arc::new(file.map_err(|e| self.put_error(&path, 0, e))?);
        state.new_segment = true;
        state.segments.insert(number, SegmentStat { changed: true, ..SegmentStat::default() });
        Ok(OpenSegment { number, file, end: 0 })
    }

    /// Reads a small blob and checks it.
    pub(crate) fn read_small(&self, id: BlobId, entry: &Entry) -> Result<Vec<u8>, ReadError> {
        let Place::Segment { segment, offset } = entry.place else {
            return Err(ReadError::Missing(id));
        };
        let path = self.layout.segment(segment);
        let mut bytes =
            vec![0; usize::try_from(entry.len.min(crate::SMALL_MAX)).unwrap_or_default()];
        let read = File::open(&path).and_then(|f| f.read_exact_at(&mut bytes, offset));
        match read {
            Ok(()) if BlobId::of(&bytes) == id => Ok(bytes),
            Ok(()) => Err(self.damaged(id, entry)),
            Err(e)
                if matches!(e.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::NotFound) =>
            {
                // Either the blob was moved to another segment between the look-up and the read, or
                // the segment is truncated.
                match self.locate(id) {
                    Some(now) if now.place != entry.place => self.read_small(id, &now),
                    _ => Err(self.damaged(id, entry)),
                }
            }
            Err(e) => Err(self.failed_read(id, entry, &path, e)),
        }
    }
}
