//! The ledger: a node's durable records about jobs, such as manifests, facts, its outbox and
//! tombstones.
//!
//! A [`Ledger`] commits groups of [`Record`]s, each completely or not at all and durable when the
//! call returns, and replays them after a restart. [`RedbLedger`] stores them in a file.
//!
//! Every read is checked: each row has a check over its key and value, a fact must hash to its id
//! and a manifest to the id of its job. A damaged row is dropped as if it had never existed. Since
//! the facts of a job are merged by union, other nodes send a lost one again.

mod disk;
mod error;

use std::sync::Arc;

use filch_types::record::Record;
use filch_types::{FactId, JobId, SignedFact, SignedManifest};

pub use crate::disk::{OnDamage, RedbLedger};
pub use crate::error::LedgerError;
pub use filch_disk::{OpenError, WriteError as CommitError};

/// The version of the format that this build writes.
pub const FORMAT: u32 = 1;

/// The note of a ledger that was repaired and lost rows, so that peers may expect more than it has.
/// The node removes the note after acting on it.
pub const SALVAGED: &str = "salvaged";

/// The note of a ledger that has lost facts, by a repair or one by one. The node removes it when other nodes have made up for that.
pub const LOST_FACTS: &str = "lost-facts";

/// The number of records in a replay.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplayStats {
    pub manifests: u64,
    pub facts: u64,
    /// Jobs whose input blobs are held.
    pub held: u64,
    /// Rounds as steward.
    pub rounds: u64,
    /// Result batches that wait for acks.
    pub outbox: u64,
    /// Tombstones of deleted jobs.
    pub tombstones: u64,
    /// Tombstones that keepers of their jobs have not acked.
    pub untold: u64,
    /// Damaged rows, which were dropped.
    pub dropped: u64,
}

/// The durable records of one node. There is one writer; other threads read through
/// [`Ledger::reader`].
pub trait Ledger: Send {
    /// Passes on all records, a job's manifest or tombstone before its other records. Damaged rows are dropped,
    /// counted and logged. Fails if the storage itself cannot be read.
    fn replay(&mut self, sink: &mut dyn FnMut(Record)) -> Result<ReplayStats, LedgerError>;

    /// Makes all records durable in one transaction, in their order. After `Full` nothing was
    /// stored and the ledger can be used further. After `Fatal` it is unknown what was stored, and
    /// the caller must end the process (P2).
    fn commit(&mut self, records: &[Record]) -> Result<(), CommitError>;

    /// Sets or removes a local note of the node. Durable on return. Errors are those of `commit`.
    fn put_meta(&mut self, key: &str, value: Option<&[u8]>) -> Result<(), CommitError>;

    /// Returns a reader of all committed records, for any thread, also during a commit.
    fn reader(&self) -> Arc<dyn LedgerReader>;
}

/// The reading side of a [`Ledger`].
pub trait LedgerReader: Send + Sync {
    /// Returns a fact whose bytes hash to `id`. A damaged one is dropped and reported to the
    /// callback, and the result is `None`: the fact must be fetched from a peer.
    fn fact(&self, job: JobId, id: FactId) -> Result<Option<SignedFact>, LedgerError>;
    /// Passes on all facts of a job, in a state after the last finished commit. Damaged ones are
    /// left out.
    fn facts(
        &self,
        job: JobId,
        sink: &mut dyn FnMut(FactId, SignedFact),
    ) -> Result<(), LedgerError>;
    /// Returns the manifest whose bytes hash to `job`.
    fn manifest(&self, job: JobId) -> Result<Option<SignedManifest>, LedgerError>;
    /// Returns a note that was set with `put_meta`.
    fn meta(&self, key: &str) -> Result<Option<Vec<u8>>, LedgerError>;
    /// Returns all notes whose key starts with `prefix`, sorted by key.
    fn metas(&self, prefix: &str) -> Result<Vec<(String, Vec<u8>)>, LedgerError>;
}
