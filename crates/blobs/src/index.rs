//! The index: the durable list of all blobs, with their places and the jobs that hold them.

use std::collections::HashSet;
use std::ops::{Bound, RangeInclusive};
use std::path::Path;
use std::sync::Arc;

use filch_disk::{Database, Fresh, OpenError, Reserve, WriteError};
use filch_types::{BlobId, JobId};
use redb::{ReadableTable, Table, TableDefinition, TableHandle};

use crate::state::{Batch, Change, Entry, HoldChange, Place, SegmentStat, Totals};
use crate::{FORMAT, MAX_BLOB};

const CACHE_BYTES: usize = 4 << 20;

/// Rows "blobs" and "bytes".
const META: TableDefinition<'static, &'static str, u64> = TableDefinition::new("meta");
/// Blobs by id: length, minute of the last put, segment, and offset in the segment. Those with a file of their own have segment 0.
const BLOBS: TableDefinition<'static, Id, (u64, u64, u32, u64)> = TableDefinition::new("blobs");
const SEGMENTS: TableDefinition<'static, u32, (u64, u64)> = TableDefinition::new("packs");
/// Holds by job, then blob.
const HOLDS: TableDefinition<'static, (Id, Id), ()> = TableDefinition::new("holds");
/// Holds by blob, then job.
const HOLDERS: TableDefinition<'static, (Id, Id), ()> = TableDefinition::new("holders");

type Id = &'static [u8; 32];

pub(crate) struct Index {
    db: Database,
}

/// The part of an index that the store keeps in memory.
#[derive(Debug, Default)]
pub(crate) struct Loaded {
    pub(crate) totals: Totals,
    pub(crate) segments: Vec<(u32, SegmentStat)>,
}

/// Returns the range of all keys that begin with `a`.
fn all_of(a: &[u8; 32]) -> RangeInclusive<(&[u8; 32], &[u8; 32])> {
    (a, &[0; 32])..=(a, &[0xff; 32])
}

fn encode(entry: &Entry) -> (u64, u64, u32, u64) {
    let (segment, offset) = match entry.place {
        Place::Segment { segment, offset } => (segment, offset),
        Place::File => (0, 0),
    };
    (entry.len, entry.stored, segment, offset)
}

fn decode((len, stored, segment, offset): (u64, u64, u32, u64)) -> Option<Entry> {
    let place = if segment == 0 { Place::File } else { Place::Segment { segment, offset } };
    (len <= MAX_BLOB).then_some(Entry { len, stored, place })
}

/// Returns the directory to move away if the index cannot be used: the ledger names blobs of the
/// store.
pub(crate) fn data_dir(root: &Path) -> &Path {
    root.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(root)
}

impl Index {
    /// Makes an index and fills it before it gets its place.
    pub(crate) fn create(
        root: &Path,
        path: &Path,
        reserve: &Arc<Reserve>,
        fill: impl FnOnce(&Self) -> Result<(), OpenError>,
    ) -> Result<(), OpenError> {
        let io = |source| OpenError::Io { path: path.to_owned(), source };
        let fresh = Fresh::for_place(path).map_err(io)?;
        let name = data_dir(root);
        let db = Database::open(name, fresh.path(), CACHE_BYTES, Some(reserve.clone()))?;
        db.make(FORMAT, |txn| {
            txn.open_table(META)?;
            txn.open_table(BLOBS)?;
            txn.open_table(SEGMENTS)?;
            txn.open_table(HOLDS)?;
            txn.open_table(HOLDERS)?;
            Ok(())
        })?;
        let index = Self { db };
        fill(&index)?;
        drop(index);
        fresh.put().map_err(io)?;
        match root.parent().filter(|p| !p.as_os_str().is_empty()) {
            Some(parent) => filch_disk::sync_dir(parent).map_err(io),
            None => Ok(()),
        }
    }

    /// Opens an existing index. An empty file does not count: a complete index is renamed into its
    /// place.
    pub(crate) fn open(
        root: &Path,
        path: &Path,
        reserve: &Arc<Reserve>,
    ) -> Result<Self, OpenError> {
        let name = data_dir(root);
        let corrupt = |why| OpenError::Corrupt { path: name.to_owned(), why };
        let db = Database::open(name, path, CACHE_BYTES, Some(reserve.clone()))?;
        if !db.check_format(FORMAT)? {
            return Err(corrupt("it is empty".to_owned()));
        }
        let there: Vec<String> = db
            .read(|txn| Ok(txn.list_tables()?.map(|t| t.name().to_owned()).collect()))
            .map_err(|e| OpenError::of(name, e))?;
        for table in [META.name(), BLOBS.name(), SEGMENTS.name(), HOLDS.name(), HOLDERS.name()] {
            if !there.iter().any(|t| t == table) {
                return Err(corrupt(format!("its table `{table}` is missing")));
            }
        }
        Ok(Self { db })
    }

    fn read<T>(
        &self,
        read: impl FnOnce(&redb::ReadTransaction) -> Result<T, redb::Error>,
    ) -> Result<T, redb::Error> {
        self.db.read(read)
    }

    pub(crate) fn load(&self) -> Result<Loaded, redb::Error> {
        self.read(|txn| {
            let meta = txn.open_table(META)?;
            let get = |key| Ok::<_, redb::Error>(meta.get(key)?.map_or(0, |v| v.value()));
            let totals = Totals { blobs: get("blobs")?, bytes: get("bytes")? };
            let mut segments = Vec::new();
            for row in txn.open_table(SEGMENTS)?.iter()? {
                let (number, row) = row?;
                let (size, dead) = row.value();
                segments.push((number.value(), SegmentStat { size, dead, changed: false }));
            }
            Ok(Loaded { totals, segments })
        })
    }

    pub(crate) fn get(&self, id: BlobId) -> Result<Option<Entry>, redb::Error> {
        self.read(|txn| Ok(txn.open_table(BLOBS)?.get(&id.0)?.and_then(|row| decode(row.value()))))
    }

    /// Returns the first blob whose id is `id` or greater.
    pub(crate) fn from(&self, id: BlobId) -> Result<Option<(BlobId, Entry)>, redb::Error> {
        self.read(|txn| {
            for row in txn.open_table(BLOBS)?.range::<&[u8; 32]>(&id.0..)? {
                let (id, row) = row?;
                if let Some(entry) = decode(row.value()) {
                    return Ok(Some((BlobId(*id.value()), entry)));
                }
            }
            Ok(None)
        })
    }

    /// Passes on all blobs.
    pub(crate) fn each(&self, mut sink: impl FnMut(BlobId, Entry)) -> Result<(), redb::Error> {
        self.read(|txn| {
            for row in txn.open_table(BLOBS)?.iter()? {
                let (id, row) = row?;
                if let Some(entry) = decode(row.value()) {
                    sink(BlobId(*id.value()), entry);
                }
            }
            Ok(())
        })
    }

    /// Returns the blobs that this job holds, in the index or in `also`, and that no other job
    /// holds in the index.
    pub(crate) fn only_held_by(
        &self,
        job: JobId,
        also: HashSet<BlobId>,
    ) -> Result<Vec<BlobId>, redb::Error> {
        self.read(|txn| {
            let (holds, holders) = (txn.open_table(HOLDS)?, txn.open_table(HOLDERS)?);
            let mut ids = also;
            for row in holds.range(all_of(&job.0))? {
                ids.insert(BlobId(*row?.0.value().1));
            }
            let mut only = Vec::new();
            for id in ids {
                let mut others = false;
                for row in holders.range(all_of(&id.0))?.take(2) {
                    others |= *row?.0.value().1 != job.0;
                }
                if !others {
                    only.push(id);
                }
            }
            Ok(only)
        })
    }

    /// Returns the blobs that this job holds.
    pub(crate) fn held(&self, job: JobId) -> Result<Vec<BlobId>, redb::Error> {
        self.read(|txn| {
            let holds = txn.open_table(HOLDS)?;
            holds.range(all_of(&job.0))?.map(|row| Ok(BlobId(*row?.0.value().1))).collect()
        })
    }

    /// Returns how many jobs hold a blob, but counts no further than `most`: all calls of a program hold the files of its workers.
    pub(crate) fn holders(&self, id: BlobId, most: usize) -> Result<usize, redb::Error> {
        self.read(|txn| Ok(txn.open_table(HOLDERS)?.range(all_of(&id.0))?.take(most).count()))
    }

    /// Returns the jobs that hold blobs.
    pub(crate) fn holding(&self) -> Result<Vec<JobId>, redb::Error> {
        self.read(|txn| {
            let holds = txn.open_table(HOLDS)?;
            let mut jobs: Vec<JobId> = Vec::new();
            // One row per job is enough.
            loop {
                let from = jobs.last().map(|job| (&job.0, &[0xff; 32]));
                let rest = (from.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
                let Some(row) = holds.range::<(&[u8; 32], &[u8; 32])>(rest)?.next() else {
                    return Ok(jobs);
                };
                jobs.push(JobId(*row?.0.value().0));
            }
        })
    }

    /// Returns the blobs that were stored before the minute `before` and that no job holds.
    pub(crate) fn unheld(&self, before: u64) -> Result<Vec<BlobId>, redb::Error> {
        self.read(|txn| {
            let holders = txn.open_table(HOLDERS)?;
            let mut found = Vec::new();
            for row in txn.open_table(BLOBS)?.iter()? {
                let (id, row) = row?;
                let id = *id.value();
                if decode(row.value()).is_none_or(|e| e.stored < before)
                    && holders.range(all_of(&id))?.next().is_none()
                {
                    found.push(BlobId(id));
                }
            }
            Ok(found)
        })
    }

    /// Returns those of these blobs that no job holds.
    pub(crate) fn without_holder(&self, mut ids: Vec<BlobId>) -> Result<Vec<BlobId>, redb::Error> {
        self.read(|txn| {
            let holders = txn.open_table(HOLDERS)?;
            let mut held = HashSet::new();
            for id in &ids {
                if holders.range(all_of(&id.0))?.next().is_some() {
                    held.insert(*id);
                }
            }
            ids.retain(|id| !held.contains(id));
            Ok(ids)
        })
    }

    /// Writes the whole batch in one durable transaction.
    pub(crate) fn commit(&self, batch: &Batch) -> Result<(), WriteError> {
        self.db.write(|txn| {
            let mut blobs = txn.open_table(BLOBS)?;
            for (id, change) in &batch.changes {
                match change {
                    Change::Put(entry) => drop(blobs.insert(&id.0, encode(entry))?),
                    Change::Gone => drop(blobs.remove(&id.0)?),
                }
            }
            let (mut holds, mut holders) = (txn.open_table(HOLDS)?, txn.open_table(HOLDERS)?);
            for change in &batch.holds {
                apply_hold(&mut holds, &mut holders, change)?;
            }
            let mut segments = txn.open_table(SEGMENTS)?;
            for (number, stat) in &batch.segments {
                match stat {
                    Some(stat) => drop(segments.insert(number, (stat.size, stat.dead))?),
                    None => drop(segments.remove(number)?),
                }
            }
            let mut meta = txn.open_table(META)?;
            meta.insert("blobs", batch.totals.blobs)?;
            meta.insert("bytes", batch.totals.bytes)?;
            Ok(())
        })
    }
}

fn apply_hold(
    holds: &mut Table<'_, (Id, Id), ()>,
    holders: &mut Table<'_, (Id, Id), ()>,
    change: &HoldChange,
) -> Result<(), redb::Error> {
    match change {
        HoldChange::Retain(job, ids) => {
            for id in ids.iter() {
                holds.insert((&job.0, &id.0), ())?;
                holders.insert((&id.0, &job.0), ())?;
            }
        }
        HoldChange::Release(job) => {
            for row in holds.extract_from_if(all_of(&job.0), |_, ()| true)? {
                holders.remove((row?.0.value().1, &job.0))?;
            }
        }
    }
    Ok(())
}
