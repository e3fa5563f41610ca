//! Facts: signed statements about a job. A job's ledger is a growing set of facts, merged by union.

use serde::{Deserialize, Serialize};

use crate::codec::{self, CodecError};
use crate::ids::{BlobRef, FactId, JobId, NodeId, PartId};
use crate::limits;
use crate::part::PartResult;
use crate::ranges::Range;
use crate::result::ResultRun;
use crate::sign::{Keyring, Sig};
use crate::wire::JobState;

/// The winning results of consecutive tasks, which are those in `result_batch`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinRun {
    /// First task.
    pub lo: u32,
    /// Number of tasks.
    pub count: u32,
    /// The result batch with the winning results.
    pub result_batch: FactId,
}

impl PinRun {
    /// Returns the tasks as a range.
    pub fn range(&self) -> Range {
        Range::new(self.lo, self.lo.saturating_add(self.count))
    }
}

/// The content of a fact.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FactBody {
    /// Results of tasks, by their worker. Runs are sorted and disjoint.
    ResultBatch(Vec<ResultRun>),
    /// Winning results, by the owner only (P6, P9). Runs are sorted and disjoint.
    Pin(Vec<PinRun>),
    /// Attempts that were executing when their node was lost, as (task, attempt), by the steward
    /// (P14).
    Lost(Vec<(u32, u64)>),
    /// The job is cancelled: no further task starts.
    Cancel,
    /// The job is deleted: its data may go, and this fact stays as a tombstone (P11).
    Delete,
    /// Another node becomes a replica of the job, by a replica (P12).
    AddReplica(NodeId),
    /// Results of divisible tasks and of their parts, by their worker.
    Parts(Vec<PartResult>),
    /// As `Lost` for parts of divisible tasks, as (part, attempt).
    LostParts(Vec<(PartId, u64)>),
    /// End of another job that this one waits for, by a member of R. Any end but success cancels
    /// this job.
    Awaited(JobId, JobState),
}

/// A fact in the form that is signed, stored and hashed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fact {
    /// The job.
    pub job: JobId,
    /// The author.
    pub by: NodeId,
    /// The content.
    pub body: FactBody,
}

/// The exact bytes of a fact, with its author's signature.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedFact {
    /// The output of `codec::encode` for a `Fact`.
    #[serde(with = "crate::result::bytes")]
    pub bytes: Vec<u8>,
    /// The signature over `bytes`.
    pub sig: Sig,
}

/// The reason why a fact is not accepted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FactError {
    /// The fact cannot be decoded.
    #[error("fact: {0}")]
    Codec(#[from] CodecError),
    /// The signature is invalid.
    #[error("fact: the signature is not its author's")]
    Signature,
    /// A result has a file with this path, which is no place in its task's directory.
    #[error("fact: {0:?} is no path in the directory of a task")]
    Path(String),
    /// The fact breaks another rule.
    #[error("fact: {0}")]
    Rule(&'static str),
}

fn sorted_disjoint(ranges: impl Iterator<Item = Range>) -> bool {
    let mut at = 0;
    for r in ranges {
        if r.is_empty() || r.lo < at || r.hi > limits::MAX_TASKS {
            return false;
        }
        at = r.hi;
    }
    true
}

impl Fact {
    /// Returns the blobs that a node must hold before it may keep this fact (P4).
    pub fn closure(&self) -> impl Iterator<Item = BlobRef> + '_ {
        let (runs, parts): (&[ResultRun], &[PartResult]) = match &self.body {
            FactBody::ResultBatch(runs) => (runs, &[]),
            FactBody::Parts(parts) => (&[], parts),
            _ => (&[], &[]),
        };
        let children = parts.iter().flat_map(PartResult::children).filter_map(|c| c.content.blob());
        runs.iter().flat_map(|r| r.outcome.output().blobs()).chain(children)
    }

    /// Returns whether the fact names blobs, or files of tasks whatever their length.
    pub fn has_files(&self) -> bool {
        let runs = if let FactBody::ResultBatch(runs) = &self.body { &runs[..] } else { &[] };
        self.closure().next().is_some() || runs.iter().any(|r| !r.outcome.output().files.is_empty())
    }

    fn check(&self) -> Result<(), FactError> {
        let ok = match &self.body {
            FactBody::ResultBatch(runs) => {
                let mut files = runs.iter().flat_map(|run| &run.outcome.output().files);
                if let Some(file) = files.find(|file| !crate::paths::is_place(&file.path)) {
                    return Err(FactError::Path(file.path.chars().take(100).collect()));
                }
                !runs.is_empty()
                    && runs.len() <= limits::MAX_RESULT_BATCH_RUNS
                    && runs.iter().all(ResultRun::is_valid)
                    && sorted_disjoint(runs.iter().map(ResultRun::range))
            }
            FactBody::Pin(runs) => {
                !runs.is_empty()
                    && runs.len() <= limits::MAX_PIN_RUNS
                    && sorted_disjoint(runs.iter().map(PinRun::range))
            }
            FactBody::Lost(list) => !list.is_empty() && list.len() <= limits::MAX_LOST,
            FactBody::LostParts(list) => !list.is_empty() && list.len() <= limits::MAX_LOST,
            FactBody::Parts(results) => {
                !results.is_empty()
                    && results.len() <= limits::MAX_PART_RESULTS
                    && results.iter().all(PartResult::is_valid)
            }
            FactBody::Awaited(_, state) => *state != JobState::Active,
            FactBody::Cancel | FactBody::Delete | FactBody::AddReplica(_) => true,
        };
        ok.then_some(())
            .ok_or(FactError::Rule("its runs are empty, too many, unsorted or out of bounds"))
    }
}

impl SignedFact {
    /// Signs a fact as its author. Fails if the fact would be too long or breaks a rule.
    pub fn sign(fact: &Fact, keys: &dyn Keyring) -> Result<Self, FactError> {
        fact.check()?;
        let bytes = codec::encode(fact, limits::MAX_FACT)?;
        let sig = keys.sign(&bytes);
        Ok(Self { bytes, sig })
    }
    /// Returns the id of the fact.
    pub fn id(&self) -> FactId {
        FactId::of(&self.bytes)
    }
    /// Decodes the fact without any check, to find out which results a refused one was to have.
    pub fn claimed(&self) -> Option<Fact> {
        codec::decode(&self.bytes, limits::MAX_FACT).ok()
    }
    /// Decodes only the job and the author, without any check, if the fact begins as a batch of results does.
    pub fn claimed_batch(&self) -> Option<(JobId, NodeId)> {
        let (head, _) = postcard::take_from_bytes(self.bytes.get(1..)?).ok()?;
        let (job, by, kind): (JobId, NodeId, u32) = head;
        (kind == 0).then_some((job, by))
    }
    /// Decodes the fact and checks its rules but not its signature, for facts that this node
    /// checked before it stored them.
    pub fn decode(&self) -> Result<Fact, FactError> {
        let fact: Fact = codec::decode(&self.bytes, limits::MAX_FACT)?;
        fact.check()?;
        Ok(fact)
    }
    /// Decodes the fact and checks its rules and its signature.
    pub fn open(&self, keys: &dyn Keyring) -> Result<Fact, FactError> {
        let fact = self.decode()?;
        if !keys.verify(fact.by, &self.bytes, &self.sig) {
            return Err(FactError::Signature);
        }
        Ok(fact)
    }
}
