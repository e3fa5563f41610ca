//! Blobs that are fetched for facts: for new ones (P4), and for those whose blobs are gone from the own disk.

use std::collections::BTreeMap;
use std::sync::Arc;

use filch_types::fact::{Fact, SignedFact};
use filch_types::{FactId, JobId, NodeId, Timestamp};

use crate::io::FetchId;

/// Facts whose closure is being fetched (P4).
#[derive(Clone, Debug)]
pub(super) struct Fetch {
    pub job: JobId,
    pub facts: Vec<(FactId, SignedFact, Arc<Fact>)>,
    pub from: NodeId,
    pub since: Timestamp,
}

/// A fetch that has ended.
#[derive(Clone, Debug)]
pub(super) enum EndedFetch {
    /// Blobs of new facts.
    New(Fetch),
    /// Blobs that were here before.
    Again(JobId),
}

/// See the module.
#[derive(Clone, Debug, Default)]
pub(super) struct Fetches {
    new: BTreeMap<FetchId, Fetch>,
    again: BTreeMap<FetchId, JobId>,
}

impl Fetches {
    /// Notes a fetch for new facts.
    pub fn begin(&mut self, id: FetchId, fetch: Fetch) {
        let old = self.new.insert(id, fetch);
        debug_assert!(old.is_none(), "numbers are used once");
    }
    /// Notes a fetch of blobs that were here before.
    pub fn begin_again(&mut self, id: FetchId, job: JobId) {
        self.again.insert(id, job);
    }
    /// Removes and returns a fetch that has ended.
    pub fn end(&mut self, id: FetchId) -> Option<EndedFetch> {
        let again = self.again.remove(&id).map(EndedFetch::Again);
        again.or_else(|| self.new.remove(&id).map(EndedFetch::New))
    }
    /// Returns the new facts of a job whose blobs are fetched from some nodes.
    pub fn facts_from(&self, job: JobId, from: impl Fn(NodeId) -> bool) -> Vec<Arc<Fact>> {
        let of_job = self.new.values().filter(|f| f.job == job && from(f.from));
        of_job.flat_map(|f| f.facts.iter().map(|(_, _, fact)| fact.clone())).collect()
    }
    /// Returns the number of fetches for new facts.
    pub fn len(&self) -> usize {
        self.new.len()
    }
}
