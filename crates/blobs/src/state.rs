//! The state since the last sync, which is not in the index yet.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use filch_types::{BlobId, JobId};

use crate::lent::{Lent, Source};
use crate::segments::HEADER;

/// Maximum number of blobs that are spared for a job that has not come yet. They take 40 MB of memory.
const MAX_OFFERED: usize = 1 << 20;

/// The place of a blob's bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    /// The blob is in a segment.
    Segment { segment: u32, offset: u64 },
    /// The blob has its own file.
    File,
}

/// Returns the minutes since 1970. A finer time would cost a write of the index for each blob that is stored again.
pub(crate) fn minute() -> u64 {
    std::time::UNIX_EPOCH.elapsed().map_or(0, |time| time.as_secs() / 60)
}

/// A stored blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) len: u64,
    /// [`minute`] in which the blob was last stored.
    pub(crate) stored: u64,
    pub(crate) place: Place,
}

/// A change of a blob since the last sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Put(Entry),
    Gone,
}

impl Change {
    pub(crate) fn entry(self) -> Option<Entry> {
        match self {
            Change::Put(entry) => Some(entry),
            Change::Gone => None,
        }
    }
}

/// A change of a job's holds since the last sync.
#[derive(Clone, Debug)]
pub(crate) enum HoldChange {
    Retain(JobId, Arc<[BlobId]>),
    Release(JobId),
}

impl HoldChange {
    /// Returns the number of rows of the index that it changes.
    fn rows(&self) -> usize {
        match self {
            HoldChange::Retain(_, ids) => ids.len(),
            HoldChange::Release(_) => 1,
        }
    }
}

/// The size of a segment, and how many of its bytes are unused.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SegmentStat {
    pub(crate) size: u64,
    pub(crate) dead: u64,
    /// True if the segment's row must be updated.
    pub(crate) changed: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    pub(crate) blobs: u64,
    pub(crate) bytes: u64,
}

/// The segment to which blobs are appended.
#[derive(Debug)]
pub(crate) struct OpenSegment {
    pub(crate) number: u32,
    pub(crate) file: Arc<File>,
    pub(crate) end: u64,
}

/// The changes of one sync.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub(crate) upto: u64,
    pub(crate) changes: Vec<(BlobId, Change)>,
    pub(crate) holds: Vec<HoldChange>,
    /// The segments that changed, or `None` for a removed one.
    pub(crate) segments: Vec<(u32, Option<SegmentStat>)>,
    pub(crate) totals: Totals,
    pub(crate) sync_segments: BTreeMap<u32, Arc<File>>,
    /// True if a segment was created since the last sync.
    pub(crate) new_segment: bool,
}

/// Time for which a large blob counts as correct after it was hashed. Disks do not damage data that
/// fast, and mostly it is still in memory.
const TRUSTED: Duration = Duration::from_secs(60);
/// Maximum number of blobs that count as correct.
const MAX_TRUSTED: usize = 4096;

/// Time of the last change of a file, in seconds and nanoseconds.
type Changed = (i64, i64);

fn changed(meta: &Metadata) -> Changed {
    (meta.ctime(), meta.ctime_nsec())
}

/// Number of the change of a blob that was put with [`Take::Later`](crate::Take::Later), until its
/// time has come. No sync gets that far.
const LATE: u64 = u64::MAX;
/// Maximum number of bytes in such blobs; others become durable with the next sync. If the process is
/// killed, the next one has to read them.
const MAX_LATE: u64 = 4 << 30;

/// The state behind the store's lock, which is only held for a short time: never during an fsync or
/// while a blob is read.
#[derive(Debug, Default)]
pub(crate) struct State {
    /// Number of changes. Each entry of `pending` and `holds` has the number of its change.
    pub(crate) seq: u64,
    pub(crate) synced: u64,
    /// True while a thread is syncing.
    pub(crate) leading: bool,
    pub(crate) pending: HashMap<BlobId, (u64, Change)>,
    /// Blobs that become durable later, with the time and their length. The next one is first.
    pub(crate) late: VecDeque<(Instant, BlobId, u64)>,
    /// Blobs whose bytes are still in a file outside the store, and the files.
    pub(crate) lent: HashMap<BlobId, Lent>,
    pub(crate) sources: Vec<Weak<Source>>,
    pub(crate) holds: Vec<(u64, HoldChange)>,
    /// Number of index rows that `holds` amounts to.
    pub(crate) hold_rows: usize,
    /// Blobs that were put, with the [`minute`], until a job holds them.
    pub(crate) offered: HashMap<BlobId, u64>,
    /// Earlier versions of blobs.
    pub(crate) versions: HashMap<BlobId, BlobId>,
    pub(crate) totals: Totals,
    /// Copy of `totals.bytes` for those that do not have the lock.
    pub(crate) bytes: Arc<AtomicU64>,
    pub(crate) segments: BTreeMap<u32, SegmentStat>,
    pub(crate) gone_segments: Vec<u32>,
    pub(crate) next_segment: u32,
    pub(crate) current: Option<OpenSegment>,
    /// Segments with bytes that are not synced yet.
    pub(crate) dirty: BTreeMap<u32, Arc<File>>,
    pub(crate) new_segment: bool,
    /// Unfinished transfers that go on, with length and number of verified bytes in their files.
    pub(crate) receiving: HashMap<BlobId, (u64, u64)>,
    /// Those of them that are sent on as they arrive.
    pub(crate) relayed: HashSet<BlobId>,
    /// Length and number of verified bytes of unfinished transfers.
    pub(crate) leftovers: HashMap<BlobId, (u64, u64)>,
    /// Large blobs whose bytes were hashed lately, with the time, and that of the last change of their files.
    pub(crate) hashed: VecDeque<(Instant, BlobId, Changed)>,
    /// Blobs whose files were changed or removed before this process began.
    pub(crate) lost: HashSet<BlobId>,
    /// Set after a failure that must end the process.
    pub(crate) failed: Option<String>,
}

impl State {
    pub(crate) fn record(&mut self, id: BlobId, change: Change) {
        self.bytes.store(self.totals.bytes, Relaxed);
        self.seq += 1;
        self.pending.insert(id, (self.seq, change));
    }

    pub(crate) fn record_hold(&mut self, change: HoldChange) {
        self.seq += 1;
        self.hold_rows += change.rows();
        if let HoldChange::Retain(_, ids) = &change {
            ids.iter().for_each(|id| _ = self.offered.remove(id));
            if self.offered.len() < self.offered.capacity() / 8 {
                self.offered.shrink_to(1024);
            }
        }
        self.holds.push((self.seq, change));
    }

    /// Spares a blob for a job that has not come yet. An older job may hold it, also one that never had its bytes, and end first.
    pub(crate) fn offer(&mut self, id: BlobId) {
        if self.offered.len() < MAX_OFFERED {
            self.offered.insert(id, minute());
        }
    }

    /// Adds a new blob.
    pub(crate) fn add(&mut self, id: BlobId, entry: Entry) {
        self.totals.blobs += 1;
        self.totals.bytes += entry.len;
        self.record(id, Change::Put(entry));
    }

    /// Adds a new blob that becomes durable at `due`. Returns true if no other blob is so late.
    pub(crate) fn add_late(&mut self, id: BlobId, entry: Entry, due: Instant) -> bool {
        self.add(id, entry);
        if self.late.iter().map(|(.., len)| len).sum::<u64>() + entry.len > MAX_LATE {
            return false;
        }
        self.pending.insert(id, (LATE, Change::Put(entry)));
        self.late.push_back((due, id, entry.len));
        self.late.len() == 1
    }

    /// Adds a new blob that no sync makes durable, until [`own`](Self::own).
    pub(crate) fn add_lent(&mut self, id: BlobId, entry: Entry) {
        self.add(id, entry);
        self.pending.insert(id, (LATE, Change::Put(entry)));
    }

    /// Notes that a blob was stored once more. One that becomes durable later still does.
    pub(crate) fn touch(&mut self, id: BlobId, entry: Entry) {
        match self.pending.get_mut(&id) {
            Some((LATE, change)) => *change = Change::Put(entry),
            _ => self.record(id, Change::Put(entry)),
        }
    }

    /// Makes a blob part of the next sync.
    pub(crate) fn own(&mut self, id: BlobId) {
        if let Some((LATE, change)) = self.pending.get(&id).copied() {
            self.record(id, change);
        }
    }

    /// Returns true if the blob becomes durable later than others.
    pub(crate) fn is_late(&self, id: BlobId) -> bool {
        self.pending.get(&id).is_some_and(|(seq, _)| *seq == LATE)
    }

    /// Makes the blobs whose time has come part of the next sync. Returns the time of the next one.
    pub(crate) fn hurry(&mut self, now: Instant) -> Option<Instant> {
        while let Some((at, id, _)) = self.late.front().copied() {
            if at > now {
                return Some(at);
            }
            self.late.pop_front();
            self.own(id);
        }
        None
    }

    /// Removes a blob.
    pub(crate) fn subtract(&mut self, id: BlobId, entry: &Entry) {
        self.totals.blobs = self.totals.blobs.saturating_sub(1);
        self.totals.bytes = self.totals.bytes.saturating_sub(entry.len);
        self.waste(entry);
        self.record(id, Change::Gone);
    }

    /// Counts the bytes of a small blob and its header as unused.
    pub(crate) fn waste(&mut self, entry: &Entry) {
        if let Place::Segment { segment, .. } = entry.place
            && let Some(stat) = self.segments.get_mut(&segment)
        {
            stat.dead = stat.size.min(stat.dead + entry.len + HEADER);
            stat.changed = true;
        }
    }

    /// Notes that the bytes in the file of a large blob match its id.
    pub(crate) fn was_hashed(&mut self, id: BlobId, file: io::Result<Metadata>) {
        let (now, Ok(file)) = (Instant::now(), file) else { return };
        let old = |(at, ..): &(Instant, _, _)| now.saturating_duration_since(*at) > TRUSTED;
        while self.hashed.len() >= MAX_TRUSTED || self.hashed.front().is_some_and(old) {
            self.hashed.pop_front();
        }
        self.hashed.push_back((now, id, changed(&file)));
    }

    /// Returns true if the bytes of a large blob were hashed lately, and nobody has written to its file since: a task
    /// can do that by way of `/dev/stdin`.
    pub(crate) fn is_trusted(&self, id: BlobId, file: &Metadata) -> bool {
        let mut all = self.hashed.iter().rev();
        all.any(|(at, known, was)| (*known, *was) == (id, changed(file)) && at.elapsed() <= TRUSTED)
    }

    /// Returns whether everything is synced.
    pub(crate) fn is_clean(&self) -> bool {
        self.seq == self.synced
    }

    /// Takes all changes for a sync. They stay visible until `settle`.
    pub(crate) fn batch(&mut self) -> Batch {
        let mut segments = Vec::new();
        for (number, stat) in &mut self.segments {
            if std::mem::take(&mut stat.changed) {
                segments.push((*number, Some(*stat)));
            }
        }
        segments.extend(std::mem::take(&mut self.gone_segments).into_iter().map(|n| (n, None)));
        let (mut changes, mut totals) = (Vec::with_capacity(self.pending.len()), self.totals);
        for (id, (seq, change)) in &self.pending {
            match change {
                Change::Put(entry) if *seq == LATE => {
                    totals.blobs = totals.blobs.saturating_sub(1);
                    totals.bytes = totals.bytes.saturating_sub(entry.len);
                }
                change => changes.push((*id, *change)),
            }
        }
        Batch {
            upto: self.seq,
            changes,
            holds: self.holds.iter().map(|(_, change)| change.clone()).collect(),
            segments,
            totals,
            sync_segments: std::mem::take(&mut self.dirty),
            new_segment: std::mem::take(&mut self.new_segment),
        }
    }

    /// Removes the changes of a batch that is durable.
    pub(crate) fn settle(&mut self, batch: &Batch) {
        self.synced = batch.upto;
        self.pending.retain(|_, (seq, _)| *seq > batch.upto);
        self.holds.retain(|(seq, _)| *seq > batch.upto);
        self.hold_rows = self.holds.iter().map(|(_, change)| change.rows()).sum();
    }

    /// Restores the changes of a batch that could not be committed.
    pub(crate) fn unsettle(&mut self, batch: Batch) {
        for (number, stat) in batch.segments {
            match (stat, self.segments.get_mut(&number)) {
                (Some(_), Some(stat)) => stat.changed = true,
                (Some(_), None) => {}
                (None, _) => self.gone_segments.push(number),
            }
        }
    }
}
