//! What this node remembers of jobs that it does not have (any more): summaries that were heard, and rows that a full
//! disk could not drop yet. Also the names under which clients submitted.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use filch_types::wire::Summary;
use filch_types::{FactId, JobId, Nonce, limits};

/// See the module.
#[derive(Clone, Debug, Default)]
pub(super) struct Registry {
    /// Last summaries of jobs that others keep.
    summaries: BTreeMap<JobId, Summary>,
    /// Jobs whose manifest was asked for so that a client can read along.
    watched: BTreeSet<JobId>,
    /// Jobs of which the ledger has rows and no manifest: a crash took it, and nothing of them was ever acked (P1).
    orphans: BTreeSet<JobId>,
    /// Result batches that were delivered, of jobs that were only helped with: a full disk keeps their rows.
    undone: BTreeMap<JobId, BTreeSet<FactId>>,
    /// Jobs whose copy this node gave up because it needed the room.
    left: BTreeSet<JobId>,
    /// Jobs of this node's clients, so that a repeated submit finds its job.
    nonces: BTreeMap<Nonce, JobId>,
}

impl Registry {
    /// Returns the last summary of a job that others keep.
    pub fn summary(&self, id: &JobId) -> Option<&Summary> {
        self.summaries.get(id)
    }
    /// Returns the last summaries of all jobs that others keep.
    pub fn summaries(&self) -> impl Iterator<Item = &Summary> {
        self.summaries.values()
    }
    /// Returns the last summaries of jobs in a range of ids.
    pub fn summaries_in(&self, ids: RangeInclusive<JobId>) -> impl Iterator<Item = &Summary> {
        self.summaries.range(ids).map(|(_, s)| s)
    }
    /// Remembers a summary. Returns whether the job was unknown.
    pub fn hear(&mut self, s: Summary) -> bool {
        let new = !self.summaries.contains_key(&s.job);
        if new && self.summaries.len() >= limits::MAX_JOBS {
            self.summaries.pop_first();
        }
        self.summaries.insert(s.job, s);
        debug_assert!(self.summaries.len() <= limits::MAX_JOBS, "summaries have a limit");
        new
    }
    /// Removes and returns the summary of a job.
    pub fn take_summary(&mut self, id: &JobId) -> Option<Summary> {
        self.summaries.remove(id)
    }

    /// Notes that a client waits for the manifest of a job.
    pub fn watch(&mut self, id: JobId) {
        self.watched.insert(id);
    }
    /// Returns whether a client waits for the manifest of a job.
    pub fn is_watched(&self, id: &JobId) -> bool {
        self.watched.contains(id)
    }
    /// Notes that the manifest came, or cannot be had. Returns whether a client waited for it.
    pub fn unwatch(&mut self, id: &JobId) -> bool {
        self.watched.remove(id)
    }

    /// Forgets a job that is deleted.
    pub fn delete(&mut self, id: JobId) {
        self.summaries.remove(&id);
        self.undone.remove(&id);
    }

    /// Notes a row of a job whose manifest the ledger does not have.
    pub fn add_orphan(&mut self, id: JobId) {
        self.orphans.insert(id);
    }
    /// Returns whether the ledger had rows of jobs without their manifests.
    pub fn has_orphans(&self) -> bool {
        !self.orphans.is_empty()
    }
    /// Removes and returns the jobs of which the ledger has rows and no manifest.
    pub fn take_orphans(&mut self) -> BTreeSet<JobId> {
        std::mem::take(&mut self.orphans)
    }

    /// Remembers delivered result batches of a job that is gone, whose rows are still in the ledger.
    pub fn add_undone(&mut self, id: JobId, result_batches: impl IntoIterator<Item = FactId>) {
        let mut result_batches = result_batches.into_iter().peekable();
        if result_batches.peek().is_some() {
            self.undone.entry(id).or_default().extend(result_batches);
        }
    }
    /// Removes and returns these result batches.
    pub fn take_undone(&mut self, id: &JobId) -> BTreeSet<FactId> {
        self.undone.remove(id).unwrap_or_default()
    }

    /// Notes that this node has given up its copy of a job, which others keep.
    pub fn leave(&mut self, s: Summary) {
        if self.left.len() >= limits::MAX_JOBS {
            self.left.pop_first();
        }
        self.left.insert(s.job);
        self.hear(s);
    }
    /// Returns whether this node has given up its copy of a job.
    pub fn has_left(&self, id: &JobId) -> bool {
        self.left.contains(id)
    }

    /// Returns the job that a client submitted under this name.
    pub fn submitted(&self, nonce: &Nonce) -> Option<JobId> {
        self.nonces.get(nonce).copied()
    }
    /// Notes the name under which a client submitted a job.
    pub fn add_submitted(&mut self, nonce: Nonce, id: JobId) {
        self.nonces.insert(nonce, id);
    }
    /// Forgets the name under which a client submitted a job.
    pub fn forget_submitted(&mut self, nonce: &Nonce) {
        self.nonces.remove(nonce);
    }

    /// Returns the sizes of all tables that have no other owner, by name.
    pub fn sizes(&self) -> [(&'static str, usize); 2] {
        [("summaries", self.summaries.len()), ("rows undone", self.undone.len())]
    }
}
