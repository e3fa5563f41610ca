//! The facts of a job that this node has, or that are on their way to its disk (P1, P2, P4).

mod damage;
mod durable;
mod fact_set;
mod fold;
mod refused;
mod store;

use std::collections::{BTreeMap, BTreeSet};

use filch_types::fact::{Fact, SignedFact};
use filch_types::record::Record;
use filch_types::{FactId, JobId, JobSpec, NodeId, SignedManifest, Timestamp};

pub(crate) use damage::MissingBlobs;
pub(crate) use fact_set::bits_of;
pub(crate) use fold::{Best, Fold};
pub(crate) use store::{Attempts, Opened, tasks_of};

/// See the module.
#[derive(Clone, Debug)]
pub(crate) struct Facts {
    /// State of the job as the facts say it.
    fold: Fold,
    /// Facts on their way through fetch and commit, and whether their author sent them meanwhile: it waits for an answer.
    coming: BTreeMap<FactId, bool>,
    /// Facts that came before the job itself was kept here; looked at again once it is.
    early: Vec<(NodeId, SignedFact)>,
    /// Facts that came without their blobs while this node read along: their rows go before it holds the job (P4).
    rows_without_blobs: BTreeSet<FactId>,
    /// Facts whose blobs are gone from the own disk.
    missing: MissingBlobs,
    /// Results that are not taken, whoever sends them.
    refused: BTreeSet<FactId>,
    /// Facts that their authors sent once in a form that breaks a rule, or with a wrong signature.
    bad: BTreeSet<FactId>,
    /// Time until which the disk counts as too full for the results.
    full_until: Timestamp,
    /// The manifest record is on its way to the disk or there.
    recorded: bool,
    /// The manifest record is on the disk.
    written: bool,
}

impl Facts {
    pub fn new(spec: &JobSpec) -> Self {
        Self {
            fold: Fold::new(spec),
            coming: BTreeMap::new(),
            early: Vec::new(),
            rows_without_blobs: BTreeSet::new(),
            missing: MissingBlobs::default(),
            refused: BTreeSet::new(),
            bad: BTreeSet::new(),
            full_until: Timestamp::default(),
            recorded: false,
            written: false,
        }
    }
    /// Returns whether a final result cannot come here, because no node has its blobs.
    pub fn lacks_final(&self) -> bool {
        self.missing.lacks_final()
    }
    /// Returns whether results have found no room here a moment ago.
    pub fn found_no_room(&self, now: Timestamp) -> bool {
        now < self.full_until
    }
    /// Returns the state of the job as the facts say it.
    pub fn fold(&self) -> &Fold {
        &self.fold
    }
    /// Returns the facts whose blobs are gone from the own disk.
    pub fn missing(&self) -> &MissingBlobs {
        &self.missing
    }
    /// Returns whether a fact is on its way to the disk.
    pub fn is_coming(&self, id: &FactId) -> bool {
        self.coming.contains_key(id)
    }
    /// Returns whether a fact is here, on its way to the disk, or not wanted.
    pub fn lacks(&self, id: &FactId) -> bool {
        !self.fold.has(id) && !self.is_coming(id) && !self.refused.contains(id)
    }
    /// Returns whether no fact is on its way to the disk.
    pub fn none_coming(&self) -> bool {
        self.coming.is_empty()
    }
    /// Notes that a fact of this node's own is on its way to the disk.
    pub fn add_coming(&mut self, id: FactId) {
        debug_assert!(!self.fold.has(&id), "it is on the disk already");
        self.coming.insert(id, false);
    }
    /// Forgets facts that came too early.
    pub fn forget_early(&mut self) {
        self.early.clear();
    }
    /// Returns whether the ledger may have rows of the job.
    pub fn has_rows(&self) -> bool {
        // A full disk may have refused the last group, and taken others before.
        self.recorded || self.fold.digest().0 > 0
    }
    /// Returns whether the manifest record is on its way to the disk or there.
    pub fn recorded(&self) -> bool {
        self.recorded
    }
    /// Notes that the manifest record is on its way to the disk.
    pub fn manifest_coming(&mut self) {
        self.recorded = true;
    }
    /// Notes that the disk was full when the manifest was to be written.
    pub fn manifest_failed(&mut self) {
        self.recorded = false;
    }
    /// Notes that the manifest record is on the disk.
    pub fn manifest_written(&mut self) {
        (self.recorded, self.written) = (true, true);
    }
    /// Notes that the job is held: rows of facts without their blobs went before that.
    pub fn job_held(&mut self) {
        self.manifest_written();
        self.rows_without_blobs.clear();
    }
    /// Returns the manifest record, for a group of facts that becomes durable: without it they would be nothing after a restart (P1).
    /// Every group has it until one is on disk: the first may find the disk full, and the next one not.
    pub fn manifest_first(&mut self, id: JobId, manifest: &SignedManifest) -> Option<Record> {
        self.recorded = true;
        (!self.written).then(|| Record::Manifest(id, manifest.clone()))
    }
    /// Returns the records that go before the job is held here: rows without their blobs are no part of a copy (P4).
    pub fn rows_to_drop(&self, id: JobId) -> Vec<Record> {
        let blank = !self.recorded && self.fold.digest().0 == 0 && self.coming.is_empty();
        let rows =
            self.rows_without_blobs.iter().filter(|f| !self.fold.has(f) && !self.is_coming(f));
        let rows = rows.map(|f| Record::Lost(id, *f));
        // Facts that a full disk once kept without their manifest, too.
        blank.then_some(Record::Drop(id)).into_iter().chain(rows).collect()
    }
    /// Adds a fact of the ledger, when it is replayed.
    pub fn restore(&mut self, id: FactId, fact: &Fact) {
        self.fold.apply(id, fact);
    }
    /// Drops all facts but the words that `coming` names and those that the fold keeps of them. Returns the records that drop their rows.
    pub fn start_over(
        &mut self,
        id: JobId,
        spec: &JobSpec,
        coming: impl IntoIterator<Item = FactId>,
    ) -> Vec<Record> {
        let old = std::mem::replace(&mut self.fold, Fold::new(spec));
        self.fold.take_words(&old);
        let coming = coming.into_iter().map(|f| (f, false)).collect();
        let before = std::mem::replace(&mut self.coming, coming);
        let stays = |f: &&FactId| self.fold.has(f) || self.coming.contains_key(f);
        self.rows_without_blobs.extend(old.ids().chain(before.keys()).filter(|f| !stays(f)));
        self.missing = MissingBlobs::default();
        self.rows_without_blobs.iter().map(|f| Record::Lost(id, *f)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::testing::spec;
    use filch_types::fact::FactBody;

    const JOB: JobId = JobId([1; 32]);

    #[test]
    fn facts_that_came_without_their_blobs_go_before_the_job_is_held() {
        let (mut facts, spec) = (Facts::new(&spec(4)), spec(4));
        let by = NodeId([1; 32]);
        let (result_batch, cancel) = (FactId([2; 32]), FactId([3; 32]));
        facts.restore(result_batch, &Fact { job: JOB, by, body: FactBody::ResultBatch(vec![]) });
        facts.restore(cancel, &Fact { job: JOB, by, body: FactBody::Cancel });
        facts.start_over(JOB, &spec, []);
        assert!(
            facts.fold().cancelled(),
            "a cancel has no blobs, and may be remembered nowhere else"
        );
        assert_eq!(facts.rows_to_drop(JOB), [Record::Lost(JOB, result_batch)]);
        facts.job_held();
        assert_eq!(facts.rows_to_drop(JOB), []);
    }
}
