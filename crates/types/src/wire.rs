//! Messages between nodes. Every frame is the output of `codec::encode` for one of these types, at
//! most `limits::MAX_FRAME` bytes.

use serde::{Deserialize, Serialize};

use crate::epoch::Epoch;
use crate::fact::SignedFact;
use crate::ids::{FactId, JobId, MachineId, NodeId, PartId, StoreId};
use crate::jobs::{Kept, Wanted};
use crate::limits;
use crate::manifest::SignedManifest;
use crate::part::TaskRef;
use crate::ranges::Range;
use crate::resources::Resources;
use crate::result::Content;
use crate::time::Span;
use crate::usage::Load;

/// A task that a process executed when it died.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unfinished {
    /// The job of the task.
    pub job: JobId,
    /// Index of the task.
    pub task: u32,
    /// Number of the attempt.
    pub attempt: u64,
}

/// Introduces a node, once per connection, in both directions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The node's store, which identifies what the node holds.
    pub store: StoreId,
    /// The machine on which the node runs.
    pub machine: MachineId,
    /// A number that changes with every start of the process.
    pub boot: u64,
    /// Name of the node, for display.
    pub name: String,
    /// Number of tasks that the node runs at once.
    pub slots: u16,
    /// Everything that the node can run, such as `command` or `handler:NAME`, its labels, and its name.
    pub capabilities: Vec<String>,
    /// What the node has for its tasks.
    pub has: Resources,
    /// True if the node takes no new work and keeps no new jobs.
    pub draining: bool,
    /// Tasks that the last process of the node executed when it died.
    pub unfinished: Vec<Unfinished>,
}

/// Consecutive tasks that a node may run, all at the same attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseRun {
    /// First task.
    pub lo: u32,
    /// Number of tasks.
    pub count: u32,
    /// Number of the attempt, unique per grant (P13).
    pub attempt: u64,
    /// Number of times that the tasks moved between queues.
    pub hops: u8,
    /// The way to run the tasks.
    pub kind: LeaseKind,
}

/// The way to run leased tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseKind {
    /// Together with others, as slots become free.
    #[default]
    Normal,
    /// One at a time, with no other task in the slot. For tasks that were lost while they executed,
    /// so that another crash counts against no other task (P14).
    Alone,
    /// On the node to which they were granted, beside a slow attempt on another node. Only success
    /// counts.
    Speculative,
}

impl LeaseRun {
    /// Returns the tasks as a range.
    pub fn range(&self) -> Range {
        Range::new(self.lo, self.lo.saturating_add(self.count))
    }
}

/// A range that a victim gave away, which its steward may not know yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Given {
    /// A number that grows with every gift of this victim for the job.
    pub seq: u64,
    /// The node that got the tasks.
    pub to: NodeId,
    /// The tasks.
    pub run: LeaseRun,
}

/// A part of a divisible task on its way to the node that will run it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GivenPart {
    /// Index of the job's task to which the part belongs.
    pub root: u32,
    /// The task or part from which this part was split off.
    pub parent: TaskRef,
    /// The attempt at `parent` that split it off.
    pub parent_attempt: u64,
    /// Number of the part among the children of that attempt, from 0.
    pub number: u32,
    /// Number of the attempt, unique per execution (P13).
    pub attempt: u64,
    /// Number of times that the part moved between queues.
    pub hops: u8,
    /// The work to do.
    pub content: Content,
}

impl GivenPart {
    /// Returns the id of the part.
    pub fn id(&self, job: JobId) -> PartId {
        PartId::of(job, self.parent, self.parent_attempt, self.number, &self.content)
    }
}

/// A part of a divisible task that a worker holds, as listed in its heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldPart {
    /// The first eight bytes of the part's id.
    pub prefix: u64,
    /// Number of the attempt.
    pub attempt: u64,
    /// Number of times that the part moved between queues.
    pub hops: u8,
    /// State of the part at the worker.
    pub how: Holding,
}

/// State of a part of a divisible task at a worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Holding {
    /// The part is queued, finished but not acked, or has just been passed on.
    Waits,
    /// Executing (P14).
    Runs,
    /// Passed on to a node that is gone.
    Gone,
}

/// First words of the reason for failures that are no results yet, because a node is away. Its name follows.
pub const AWAITS: &str = "they wait for ";

/// Failures of one step that may be the fault of the worker, not of the tasks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureReport {
    /// The step.
    pub step: u16,
    /// The tasks that failed. They are also listed as held.
    pub tasks: Vec<Range>,
    /// True if the worker starts no more tasks of the step without an answer, because too many
    /// failed in a row.
    pub stopped: bool,
    /// True if other tasks of the step are queued or running on the worker.
    pub busy: bool,
    /// True if the program is missing on the worker or not executable.
    pub lacks: bool,
    /// Reason of the last failure, for people.
    pub why: String,
}

/// One job in a heartbeat from a worker to its steward, with everything that the worker holds (P8).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobBeat {
    /// The job.
    pub job: JobId,
    /// The steward's epoch that the worker knows.
    pub epoch: Epoch,
    /// The highest grant of that epoch that has arrived. Later ones may still be on their way.
    pub seen_grant: u64,
    /// All tasks held: queued, executing, or finished but not yet acked by the steward.
    pub held: Vec<LeaseRun>,
    /// The tasks in `held` that execute (P14).
    pub running: Vec<Range>,
    /// Gifts that the steward has not acked.
    pub given: Vec<Given>,
    /// Parts of divisible tasks that are held, in the same sense.
    pub parts: Vec<HeldPart>,
    /// Failures that are not results yet.
    pub failures: Vec<FailureReport>,
}

/// A digest of one job's facts, which replicas exchange in heartbeats (P10).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobDigest {
    /// The job.
    pub job: JobId,
    /// Number of facts held.
    pub facts: u32,
    /// XOR of the ids of these facts.
    pub xor: FactId,
    /// True if manifest and input closure are durably held.
    pub held: bool,
}

/// One job in a heartbeat from a member of R that holds none of its tasks to the node that it
/// believes to be the steward (P7). Answered like a `JobBeat`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Term {
    /// The job.
    pub job: JobId,
    /// The highest epoch that the sender knows.
    pub epoch: Epoch,
}

/// A heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Beat {
    /// Jobs of which the sender holds tasks and believes the receiver to be the steward.
    pub jobs: Vec<JobBeat>,
    /// Jobs of which the sender holds no tasks and believes the receiver to be the steward.
    pub terms: Vec<Term>,
    /// Jobs that both nodes keep.
    pub digests: Vec<JobDigest>,
    /// Number of unstarted tasks of all jobs in the sender's queue, which other nodes may steal.
    pub queued: u64,
    /// Number of slots without work.
    pub idle: u16,
    /// True if the sender's disk refused a write a moment ago, so that copies come later.
    pub full: bool,
    /// Load of the sender's machine, if it was measured.
    pub load: Option<Box<Load>>,
}

/// The steward's answer for one job of a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobBeatAck {
    /// The job.
    pub job: JobId,
    /// The steward, as far as the sender knows. `None` if the sender does not know the job.
    pub steward: Option<NodeId>,
    /// Epoch of the steward.
    pub epoch: Epoch,
    /// The last gift that the steward knows, by `Given::seq`.
    pub given_upto: u64,
    /// Listed tasks, as they were listed, that are done, cancelled or leased to another node. The
    /// worker drops those that have not started, unless they left and came back meanwhile.
    pub revoked: Vec<LeaseRun>,
    /// Listed parts that are done or leased to another node, as (prefix, attempt).
    pub revoked_parts: Vec<(u64, u64)>,
    /// Listed tasks that have a result. Attempts at them that still run have lost to another one
    /// and must end.
    pub ended: Vec<Range>,
    /// Steps that fail on all nodes, so that their failures become results at once.
    pub charged: Vec<u16>,
    /// State of the job.
    pub state: JobState,
}

impl JobBeatAck {
    /// Creates an answer that revokes nothing.
    pub fn new(job: JobId, steward: Option<NodeId>, epoch: Epoch, state: JobState) -> Self {
        let (revoked, revoked_parts, ended) = (Vec::new(), Vec::new(), Vec::new());
        let charged = Vec::new();
        Self { job, steward, epoch, given_upto: 0, revoked, revoked_parts, ended, charged, state }
    }
}

/// State of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum JobState {
    /// Some tasks have not ended.
    Active,
    /// Every task succeeded.
    Succeeded,
    /// Every task ended, and some failed.
    Failed,
    /// The job was cancelled. No further task starts.
    Cancelled,
    /// The job was deleted.
    Deleted,
}

impl JobState {
    /// Returns whether no further task starts.
    pub fn is_over(self) -> bool {
        self != JobState::Active
    }
    /// Returns the state as it is written in JSON and on a terminal.
    pub fn word(self) -> &'static str {
        match self {
            JobState::Active => "active",
            JobState::Succeeded => "succeeded",
            JobState::Failed => "failed",
            JobState::Cancelled => "cancelled",
            JobState::Deleted => "deleted",
        }
    }
}

/// A summary of a job in gossip, at most `limits::MAX_SUMMARY` bytes. Only a hint (P10).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// The job.
    pub job: JobId,
    /// The node that submitted the job.
    pub owner: NodeId,
    /// Name of the job, for display.
    pub name: String,
    /// Names the run of a program if the tasks are its calls.
    pub program: Option<u64>,
    /// True if the job only keeps data under a name.
    pub is_data: bool,
    /// R, the replicas, as far as the sender knows.
    pub replicas: Vec<NodeId>,
    /// The steward.
    pub steward: NodeId,
    /// Epoch of the steward.
    pub epoch: Epoch,
    /// A number that grows with every summary of this steward and epoch.
    pub seq: u64,
    /// Jobs with a higher priority run first.
    pub priority: i16,
    /// Capabilities without which a node can run no task of the job.
    pub needs: Vec<String>,
    /// Total number of tasks.
    pub total: u32,
    /// Number of tasks that succeeded.
    pub succeeded: u32,
    /// Number of tasks that failed for good.
    pub failed: u32,
    /// Number of tasks that are leased.
    pub leased: u32,
    /// Number of leased tasks that execute, as reported by the nodes' last heartbeats.
    pub running: u32,
    /// Number of tasks that could be granted now.
    pub grantable: u32,
    /// Nodes that get no tasks for now because all their tasks failed, with the reason.
    pub excluded: Vec<(NodeId, String)>,
    /// State of the job.
    pub state: JobState,
    /// Time of the submit by the owner's wall clock, milliseconds since 1970.
    pub created_ms: u64,
}

/// A message without an answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// Facts to keep, from a worker's outbox or from another replica.
    Facts(Vec<SignedFact>),
    /// Reports that facts are durable in this store, with their closures (P2, P4).
    Stored {
        /// The job of the facts.
        job: JobId,
        /// The store.
        store: StoreId,
        /// Ids of the facts.
        facts: Vec<FactId>,
    },
    /// Reports that the manifest and all input blobs are durable in this store (P3).
    Held {
        /// The job.
        job: JobId,
        /// The store.
        store: StoreId,
    },
    /// Reports how much of the input blobs a replica holds, for the estimate that a client shows.
    Fetching {
        /// The job.
        job: JobId,
        /// Number of bytes held.
        bytes: u64,
    },
    /// Jobs with work, for a node that may have missed the gossip.
    Announce(Vec<Summary>),
    /// Work for a node that waits for it (a lifeline) or seems idle.
    Gift {
        /// The job.
        job: JobId,
        /// The steward's epoch that the sender knows.
        epoch: Epoch,
        /// Ranges of tasks.
        runs: Vec<LeaseRun>,
        /// Parts of divisible tasks.
        parts: Vec<GivenPart>,
    },
    /// Reports that a steward stepped down in an orderly way, so that the next one may grant
    /// these tasks at once. From a steward that is not draining, they are those that it runs
    /// although a node was lost with them.
    Handover {
        /// The job.
        job: JobId,
        /// The epoch of the steward that left.
        epoch: Epoch,
        /// Tasks that no node holds once the steward is gone.
        free: Vec<Range>,
    },
    /// The sender needed the room of this job, which has ended, and keeps it no longer.
    Left(JobId),
    /// Facts that delete jobs, each with the keepers that have not acked it. The receiver tells those, too, so that the delete outlasts
    /// the sender.
    Untold(Vec<(SignedFact, Vec<NodeId>)>),
}

/// The reason why a node refuses a request (P15).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// The node is going down.
    #[error("the node is draining")]
    Draining,
    /// The disk or the quota of the node is full.
    #[error("the node has no room: {0}")]
    Full(String),
    /// The node does not know the job.
    #[error("the node does not know the job")]
    UnknownJob,
    /// A table of the node is full.
    #[error("the node is at its limit of {0}")]
    Limit(String),
    /// The request is malformed or not permitted.
    #[error("refused: {0}")]
    Invalid(String),
}

/// A request. Each has an id and a time limit that the core sets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Introduces the sender.
    Hello(Hello),
    /// A heartbeat.
    Beat(Beat),
    /// Asks the steward for up to `want` tasks for idle slots.
    Claim {
        /// The job.
        job: JobId,
        /// Number of tasks wanted.
        want: u32,
        /// Number of the sender's slots without work. Only these get second attempts at slow tasks.
        idle: u16,
    },
    /// Asks a peer for up to `want` of its unstarted tasks for idle slots.
    Steal {
        /// The job.
        job: JobId,
        /// Number of tasks wanted.
        want: u32,
        /// Number of the sender's slots without work. Only for these may a victim give away its
        /// last task.
        idle: u16,
        /// Time to bring the inputs of a task to the sender, or zero if they are there. Only tasks
        /// that would wait longer than this are worth moving.
        wait: Span,
    },
    /// Asks the receiver to keep this job.
    Replicate(SignedManifest),
    /// Asks for the manifest of a job.
    Manifest(JobId),
    /// Asks for the ids of facts that the sender lacks (anti-entropy, P10).
    Digest {
        /// The job.
        job: JobId,
        /// Buckets of the sender's fact ids, by the first bits of an id. Each holds eight bytes of
        /// the XOR of its ids. Their number is a power of two that grows with the number of facts,
        /// with an exponent from `limits::MIN_BUCKET_BITS` to `limits::MAX_BUCKET_BITS`.
        buckets: Vec<u64>,
        /// The first bucket to compare. The ones before it were answered already.
        from: u16,
        /// True if the sender keeps the job, false if it only reads along.
        keeps: bool,
    },
    /// Asks for facts by id.
    GetFacts {
        /// The job.
        job: JobId,
        /// Ids of the facts.
        facts: Vec<FactId>,
    },
    /// Cancels or deletes a job on behalf of a client of the sender.
    Revoke {
        /// The job.
        job: JobId,
        /// True to delete the job, false only to cancel it.
        delete: bool,
    },
    /// Asks which of the selected jobs the receiver keeps.
    Jobs(Wanted),
    /// Asks the first of R whether the sender may give up its copy of a job that has ended.
    Leave(JobId),
}

/// An answer to a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// Answers `Hello`.
    Hello(Hello),
    /// Answers `Beat`.
    Beat {
        /// One entry for each job listed.
        jobs: Vec<JobBeatAck>,
        /// The sender's own digests of the jobs in `Beat::digests`.
        digests: Vec<JobDigest>,
    },
    /// Answers `Claim` with tasks.
    Grant {
        /// Epoch of the steward.
        epoch: Epoch,
        /// Number of the grant among those of this epoch to this worker.
        grant: u64,
        /// Ranges of tasks.
        runs: Vec<LeaseRun>,
        /// Parts of divisible tasks.
        parts: Vec<GivenPart>,
    },
    /// Answers `Claim` if there is nothing to grant now.
    Nothing {
        /// The node to ask instead, if the sender is not the steward.
        steward: NodeId,
        /// Nodes with unstarted tasks of this job, most loaded first.
        victims: Vec<(NodeId, u32)>,
        /// State of the job.
        state: JobState,
    },
    /// Answers `Steal` with the tasks that the victim can spare, if any.
    Stolen {
        /// The steward's epoch that the victim knows.
        epoch: Epoch,
        /// Ranges of tasks.
        runs: Vec<LeaseRun>,
        /// Parts of divisible tasks.
        parts: Vec<GivenPart>,
    },
    /// Answers `Steal` if there is nothing now. The victim remembers the thief and sends it work as
    /// soon as there is some (a lifeline).
    Waiting,
    /// Answers `Replicate`. `Message::Held` follows when the job is held.
    Replicating,
    /// Answers `Manifest`.
    Manifest(SignedManifest),
    /// Answers `Digest` with all ids of the buckets that differ, as many buckets as fit a frame.
    FactIds {
        /// The buckets that are covered completely.
        buckets: Vec<u16>,
        /// The ids in these buckets.
        facts: Vec<FactId>,
        /// True if more buckets differ after these.
        more: bool,
    },
    /// Answers `GetFacts` with the facts that are here, as many as fit a frame.
    Facts(Vec<SignedFact>),
    /// Answers `Revoke`, and `Leave` if the sender may.
    Done,
    /// Answers `Jobs`.
    Jobs {
        /// Selected jobs that the sender keeps, newest first.
        jobs: Vec<Kept>,
        /// Delete facts of selected jobs that were deleted. Empty for a list.
        deleted: Vec<SignedFact>,
        /// True if more jobs follow these.
        more: bool,
    },
    /// Refuses any request.
    Refused(Refusal),
}

/// Maximum length of a frame of any kind.
pub const FRAME: usize = limits::MAX_FRAME;
