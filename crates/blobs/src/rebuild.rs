//! A new index out of what is in segments and files, when the old one is damaged or gone.
//!
//! A blob is taken over only if its bytes match its hash. The jobs that hold a blob are recorded
//! nowhere else: the caller that opens a rebuilt store must retain its blobs again before the
//! second sweep.

use std::collections::HashSet;
use std::fs::File;
use std::io;
use std::sync::Arc;

use filch_disk::{OpenError, Reserve, remove};
use filch_types::{BlobId, BlobRef};

use crate::index::{Index, Loaded, data_dir};
use crate::layout::Layout;
use crate::read::hash;
use crate::segments::{self, HEADER};
use crate::state::{Batch, Change, Entry, Place, SegmentStat, Totals, minute};

/// Number of rows of large blobs per transaction.
const BATCH: usize = 1024;

/// Result of building the index again, or for the first time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rebuilt {
    /// Reason why the index was built.
    pub why: String,
    pub blobs: u64,
    /// Total bytes of the blobs found.
    pub bytes: u64,
    /// Number of damaged blobs whose place was still known. Other losses cannot be detected here.
    pub damaged: u64,
}

/// Opens the index. A damaged one, or a missing one although there are blobs, is rebuilt. The
/// damaged one is kept as `index.damaged`.
pub(crate) fn open(
    layout: &Layout,
    reserve: &Arc<Reserve>,
) -> Result<(Index, Loaded, Option<Rebuilt>), OpenError> {
    let (root, path) = (&layout.root, layout.index());
    let io = |source| OpenError::Io { path: path.clone(), source };
    let load = |index: Index| {
        let loaded = index.load();
        loaded
            .map(|l| (index, l))
            .map_err(|e| OpenError::Corrupt { path: data_dir(root).to_owned(), why: e.to_string() })
    };
    let why = if path.try_exists().map_err(io)? {
        match Index::open(root, &path, reserve).and_then(load) {
            Ok((index, loaded)) => return Ok((index, loaded, None)),
            Err(OpenError::Corrupt { why, .. }) => why,
            Err(e) => return Err(e),
        }
    } else {
        "there was no index".to_owned()
    };
    let empty = is_empty(layout).map_err(io)?;
    if !empty {
        tracing::warn!(path = %path.display(), why, "the blob index is damaged and is rebuilt from all segments and files");
    }
    let mut rebuilt = Rebuilt { why, blobs: 0, bytes: 0, damaged: 0 };
    Index::create(root, &path, reserve, |index| {
        let mut scan = Scan { layout, index, rebuilt: &mut rebuilt };
        scan.segments()?;
        scan.files()?;
        // The damaged index is kept for later analysis. If that fails, the store is opened anyway.
        let kept = path.with_extension("damaged");
        let _ = remove(&kept).and_then(|()| std::fs::hard_link(&path, &kept));
        Ok(())
    })?;
    let Rebuilt { blobs, bytes, damaged, .. } = rebuilt;
    // A new directory is not a damaged one.
    if !empty {
        tracing::warn!(
            blobs,
            bytes,
            damaged,
            "the blob index is complete again; lost blobs have to be fetched again"
        );
    }
    let (index, loaded) = Index::open(root, &path, reserve).and_then(load)?;
    Ok((index, loaded, Some(rebuilt)))
}

/// Returns true if there is neither a segment nor a large blob.
fn is_empty(layout: &Layout) -> io::Result<bool> {
    let mut names = std::fs::read_dir(layout.segments())?.chain(std::fs::read_dir(layout.files())?);
    Ok(names.next().is_none())
}

struct Scan<'a> {
    layout: &'a Layout,
    index: &'a Index,
    rebuilt: &'a mut Rebuilt,
}

impl Scan<'_> {
    /// Adds the blobs of all segments, with one transaction per segment.
    fn segments(&mut self) -> Result<(), OpenError> {
        let dir = self.layout.segments();
        let at = |source| OpenError::Io { path: dir.clone(), source };
        let mut numbers = Vec::new();
        for file in std::fs::read_dir(&dir).map_err(at)? {
            numbers
                .extend(file.map_err(at)?.file_name().to_str().and_then(|n| n.parse::<u32>().ok()));
        }
        numbers.sort_unstable();
        for number in numbers {
            let path = self.layout.segment(number);
            let bytes = std::fs::read(&path).map_err(|source| OpenError::Io { path, source })?;
            self.segment(number, &bytes)?;
        }
        Ok(())
    }

    fn segment(&mut self, number: u32, bytes: &[u8]) -> Result<(), OpenError> {
        let mut batch = Batch::default();
        let mut here = HashSet::new();
        let mut live = 0;
        for record in segments::records(number, bytes, 0) {
            let Some(blob) = bytes.get(record.range.clone()).filter(|b| BlobId::of(b) == record.id)
            else {
                self.rebuilt.damaged += 1;
                continue;
            };
            if !here.insert(record.id)
                || self.index.get(record.id).map_err(|e| self.failed(e))?.is_some()
            {
                continue;
            }
            let (len, offset) = (blob.len() as u64, record.range.start as u64);
            live += len + HEADER;
            batch.changes.push((
                record.id,
                Change::Put(entry(len, Place::Segment { segment: number, offset })),
            ));
            self.count(len);
        }
        let size = bytes.len() as u64;
        batch.segments.push((
            number,
            Some(SegmentStat { size, dead: size.saturating_sub(live), changed: false }),
        ));
        self.commit(batch)
    }

    /// Adds all large blobs. Damaged ones are removed.
    fn files(&mut self) -> Result<(), OpenError> {
        let dir = self.layout.files();
        let at = |source| OpenError::Io { path: dir.clone(), source };
        let mut batch = Batch::default();
        for shard in std::fs::read_dir(&dir).map_err(at)? {
            for file in std::fs::read_dir(shard.map_err(at)?.path()).map_err(at)? {
                let path = file.map_err(at)?.path();
                let Some(id) = path.file_name().and_then(|n| n.to_str()?.parse::<BlobId>().ok())
                else {
                    continue;
                };
                match File::open(&path)
                    .and_then(|file| hash(&file))
                    .map_err(|source| OpenError::Io { path: path.clone(), source })?
                {
                    BlobRef { id: found, len } if found == id => {
                        batch.changes.push((id, Change::Put(entry(len, Place::File))));
                        self.count(len);
                    }
                    _ => self.rebuilt.damaged += 1,
                }
                if batch.changes.len() >= BATCH {
                    self.commit(std::mem::take(&mut batch))?;
                }
            }
        }
        self.commit(batch)
    }

    fn count(&mut self, len: u64) {
        self.rebuilt.blobs += 1;
        self.rebuilt.bytes += len;
    }

    fn commit(&self, batch: Batch) -> Result<(), OpenError> {
        let totals = Totals { blobs: self.rebuilt.blobs, bytes: self.rebuilt.bytes };
        self.index.commit(&Batch { totals, ..batch }).map_err(|e| self.failed(e))
    }

    fn failed(&self, e: impl std::error::Error + Send + Sync + 'static) -> OpenError {
        OpenError::Io { path: self.layout.index(), source: io::Error::other(e) }
    }
}

fn entry(len: u64, place: Place) -> Entry {
    Entry { len, stored: minute(), place }
}
