//! State that a node keeps about one job.

use std::sync::Arc;

use filch_types::ranges::Range;
use filch_types::wire::{JobState, LeaseKind, LeaseRun};
use filch_types::{JobId, Manifest, NodeId, SignedManifest};

use super::cx::Cx;
use super::divide::Divide;
use super::facts::Facts;
use super::outbox::Outbox;
use super::pins::{Earlier, Pins};
use super::replication::Replication;
use super::stewardship::Stewardship;
use super::sync::Sync;
use super::work::Work;
use crate::view::Role;

/// Properties that travel with a queued range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Tag {
    pub attempt: u64,
    pub hops: u8,
    pub kind: LeaseKind,
}

impl Tag {
    pub fn of(run: &LeaseRun) -> Self {
        Self { attempt: run.attempt, hops: run.hops, kind: run.kind }
    }
    pub fn speculative(attempt: u64) -> Self {
        Self { attempt, hops: 0, kind: LeaseKind::Speculative }
    }
    pub fn is_speculative(self) -> bool {
        self.kind == LeaseKind::Speculative
    }
}

pub(crate) fn lease_run(r: Range, tag: Tag) -> LeaseRun {
    LeaseRun { lo: r.lo, count: r.len(), attempt: tag.attempt, hops: tag.hops, kind: tag.kind }
}

/// Everything that a node knows of one job. Laid out as it stands here: what is looked at after every input is at the end of `divide`
/// and the beginning of `work`.
#[derive(Clone, Debug)]
#[repr(C)]
pub(crate) struct Job {
    pub divide: Divide,
    pub state: JobState,
    pub work: Work,
    pub id: JobId,
    pub signed: Arc<SignedManifest>,
    pub manifest: Arc<Manifest>,
    pub facts: Facts,
    pub replication: Replication,
    pub outbox: Outbox,
    pub sync: Sync,
    pub pins: Pins,
    /// Owner: pins of its own that it has forgotten.
    pub earlier: Earlier,
    pub stewardship: Stewardship,
}

impl Job {
    pub fn new(id: JobId, signed: SignedManifest, manifest: Manifest) -> Self {
        Self {
            id,
            signed: Arc::new(signed),
            facts: Facts::new(&manifest.spec),
            replication: Replication::new(manifest.replicas.clone()),
            stewardship: Stewardship::new(manifest.owner),
            work: Work::new(&manifest),
            divide: Divide::default(),
            manifest: Arc::new(manifest),
            outbox: Outbox::default(),
            sync: Sync::default(),
            pins: Pins::default(),
            earlier: Earlier::default(),
            state: JobState::Active,
        }
    }

    /// Returns the state as the fold says it. A helper's says nothing of the end: it knows its own results only, and everybody who took them may
    /// have lost them. A cancel that came once everything had ended changes nothing.
    pub fn folded_state(&self) -> JobState {
        let fold = self.facts.fold();
        if fold.deleted() {
            JobState::Deleted
        } else if self.replication.role() == Role::Helper {
            if fold.cancelled() { JobState::Cancelled } else { JobState::Active }
        } else if fold.complete() {
            let well = fold.failed() == 0 && fold.skipped().is_empty();
            if well { JobState::Succeeded } else { JobState::Failed }
        } else if fold.cancelled() {
            JobState::Cancelled
        } else {
            JobState::Active
        }
    }

    /// Notes that a member of R has no facts but those that are here.
    pub fn compared(&mut self, with: NodeId) {
        if self.replication.replicas().contains(&with) || self.earlier.asked(&with) {
            self.earlier.heard(with);
        }
    }

    /// Returns whether a steward has to hear of tasks or parts from this node.
    pub fn holds_any(&self) -> bool {
        self.work.holds_any() || self.divide.holds_any()
    }

    /// Returns the number of copies of a result that make it visible.
    pub fn r(&self) -> usize {
        usize::from(self.manifest.r).clamp(1, self.replication.replicas().len().max(1))
    }

    /// Recomputes R after facts that add members, by the word of those that left, or after a removal.
    pub fn refresh_replicas(&mut self, cx: &Cx) {
        let named = self.manifest.replicas.iter().copied().chain(self.facts.fold().added());
        self.replication.set_replicas(named, &cx.removed);
    }
}
