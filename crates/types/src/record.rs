//! Records: what a node keeps about jobs on its own disk. After a restart a ledger may replay them
//! in any order, as long as a job's `Manifest` or `Forget` comes before its other records.

use serde::{Deserialize, Serialize};

use crate::fact::SignedFact;
use crate::ids::{FactId, JobId, NodeId};
use crate::manifest::SignedManifest;

/// A durable statement. Records are committed in groups, each completely or not at all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Record {
    /// The node keeps the job, as a replica or as an observer.
    Manifest(JobId, SignedManifest),
    /// The node durably holds all input blobs of the job (P1: blobs come before this record).
    Held(JobId),
    /// A fact of the job. Facts stay until `Forget`.
    Fact(JobId, FactId, SignedFact),
    /// One of this node's own result batches, which r replicas have not acked yet (P5).
    Outbox(JobId, FactId),
    /// The replicas have acked the result batch.
    OutboxDone(JobId, FactId),
    /// The highest round in which this node was the job's steward, so that attempt numbers stay
    /// unique (P13). Replaces an older one.
    Round(JobId, u32),
    /// The node only helped with the job and has no undelivered results. Drops everything about
    /// the job without a tombstone.
    Drop(JobId),
    /// The job was deleted. Drops everything about it except this delete fact, which is the
    /// tombstone (P11).
    Forget(JobId, SignedFact),
    /// The blobs of this fact are lost everywhere. Drops the fact and its entry in the outbox (P4).
    Lost(JobId, FactId),
    /// These keepers of a deleted job are still to be told of it. Replaces an older one.
    Untold(JobId, Vec<NodeId>),
    /// The job was deleted long ago. Drops its tombstone.
    Expire(JobId),
}

impl Record {
    /// Returns the job of the record.
    pub fn job(&self) -> JobId {
        match self {
            Record::Manifest(j, _)
            | Record::Held(j)
            | Record::Fact(j, ..)
            | Record::Outbox(j, _)
            | Record::OutboxDone(j, _)
            | Record::Round(j, _)
            | Record::Drop(j)
            | Record::Lost(j, _)
            | Record::Untold(j, _)
            | Record::Expire(j)
            | Record::Forget(j, _) => *j,
        }
    }
}
