//! The ledger of a node on disk: group commit, crash images, full and slow disks, roll-backs.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use filch_core::Ticket;
use filch_types::manifest::SignedManifest;
use filch_types::record::Record;
use filch_types::{BlobId, FactId, JobId, NodeId, SignedFact};

use crate::rng::Dice;

/// The durable records of one job.
#[derive(Clone, Debug, Default)]
pub struct JobRecords {
    pub manifest: Option<Arc<SignedManifest>>,
    /// True if `Record::Held` was committed.
    pub held: bool,
    pub facts: BTreeMap<FactId, Arc<SignedFact>>,
    /// Facts whose rows are damaged. Nobody has noticed yet, and reads do not return them.
    pub bad: BTreeSet<FactId>,
    /// The node's own result batches that were not acked yet.
    pub outbox: BTreeSet<FactId>,
    /// The highest round as steward.
    pub round: u32,
    /// The delete fact, once everything else is gone.
    pub tombstone: Option<Arc<SignedFact>>,
    /// Keepers that are still to be told of the delete.
    pub untold: Vec<NodeId>,
}

/// All durable records of a ledger, as `filch-ledger` promises to replay them.
#[derive(Clone, Debug, Default)]
pub struct Image {
    pub jobs: BTreeMap<JobId, JobRecords>,
}

impl Image {
    /// Applies a committed record.
    pub fn apply(&mut self, record: &Record) {
        if let Record::Drop(job) | Record::Expire(job) = record {
            self.jobs.remove(job);
            return;
        }
        let kept = self.jobs.entry(record.job()).or_default();
        match record {
            Record::Manifest(_, m) => kept.manifest = Some(Arc::new(m.clone())),
            Record::Held(_) => kept.held = true,
            Record::Fact(_, id, f) => {
                kept.facts.entry(*id).or_insert_with(|| Arc::new(f.clone()));
            }
            Record::Outbox(_, id) => {
                kept.outbox.insert(*id);
            }
            Record::OutboxDone(_, id) => {
                kept.outbox.remove(id);
            }
            Record::Lost(_, id) => {
                kept.facts.remove(id);
                kept.bad.remove(id);
                kept.outbox.remove(id);
            }
            Record::Round(_, round) => kept.round = kept.round.max(*round),
            Record::Forget(_, f) => {
                *kept = JobRecords { tombstone: Some(Arc::new(f.clone())), ..JobRecords::default() }
            }
            Record::Untold(_, keepers) => kept.untold.clone_from(keepers),
            Record::Drop(_) | Record::Expire(_) => {}
        }
    }
    /// Damages the row of a fact. Returns false if the row does not exist or is damaged already.
    pub fn rot(&mut self, job: JobId, id: &FactId) -> bool {
        let kept = self.jobs.get_mut(&job).filter(|k| k.facts.contains_key(id));
        kept.is_some_and(|k| k.bad.insert(*id))
    }
    /// Drops the damaged rows among those that are read, and returns their facts.
    pub fn find_rot(&mut self, job: JobId, read: impl Fn(&FactId) -> bool) -> Vec<FactId> {
        let Some(kept) = self.jobs.get_mut(&job) else { return Vec::new() };
        let found: Vec<FactId> = kept.bad.iter().filter(|id| read(id)).copied().collect();
        for id in &found {
            kept.bad.remove(id);
            kept.facts.remove(id);
        }
        found
    }
    /// Returns the records that a restart replays: a job's manifest first, the rest in random
    /// order.
    pub fn replay(&self, dice: &mut Dice) -> Vec<Record> {
        let mut out = Vec::new();
        for (&job, kept) in &self.jobs {
            if let Some(m) = &kept.manifest {
                out.push(Record::Manifest(job, (**m).clone()));
            }
            let from = out.len();
            if kept.held {
                out.push(Record::Held(job));
            }
            out.extend(kept.facts.iter().map(|(id, f)| Record::Fact(job, *id, (**f).clone())));
            out.extend(kept.outbox.iter().map(|id| Record::Outbox(job, *id)));
            if kept.round > 0 {
                out.push(Record::Round(job, kept.round));
            }
            out.extend(kept.tombstone.iter().map(|f| Record::Forget(job, (**f).clone())));
            dice.shuffle(&mut out[from..]);
            if !kept.untold.is_empty() {
                out.push(Record::Untold(job, kept.untold.clone()));
            }
        }
        out
    }
    /// Returns whether there is a row for a fact, damaged or not.
    pub fn has_fact(&self, job: JobId, id: &FactId) -> bool {
        self.jobs.get(&job).is_some_and(|k| k.facts.contains_key(id))
    }
    /// Returns whether a read would return a fact.
    pub fn has_sound_fact(&self, job: JobId, id: &FactId) -> bool {
        self.jobs.get(&job).is_some_and(|k| k.facts.contains_key(id) && !k.bad.contains(id))
    }
}

/// A group of records that is being committed.
#[derive(Clone, Debug)]
pub struct Pending {
    pub ticket: Ticket,
    /// Blobs to sync before the records are committed.
    pub blobs: Vec<BlobId>,
    pub records: Vec<Record>,
}

/// The disk of one node.
#[derive(Clone, Debug, Default)]
pub struct Disk {
    /// The durable records.
    pub image: Image,
    /// The groups that are being written.
    pub writing: Vec<Pending>,
    /// The groups that come next.
    pub waiting: VecDeque<Pending>,
    /// Older images to which a restart may roll back, oldest first.
    pub older: VecDeque<Image>,
    /// While above 0, commits fail because the disk is full.
    pub full: u32,
    /// Factor of the latency. 0 counts as 1.
    pub slow: u32,
}

/// Maximum number of older images.
const OLDER: usize = 4;

impl Disk {
    /// Starts to write the waiting groups. Returns false if none is waiting or others are being
    /// written.
    pub fn begin(&mut self, most: usize) -> bool {
        if !self.writing.is_empty() || self.waiting.is_empty() {
            return false;
        }
        let n = self.waiting.len().min(most.max(1));
        self.writing.extend(self.waiting.drain(..n));
        true
    }
    /// Returns the unfinished groups in order, when the process ends.
    pub fn take_open(&mut self) -> Vec<Pending> {
        self.writing.drain(..).chain(self.waiting.drain(..)).collect()
    }
    /// Stores the current image for a later roll-back.
    pub fn remember(&mut self) {
        if self.older.len() >= OLDER {
            self.older.pop_front();
        }
        self.older.push_back(self.image.clone());
    }
}
