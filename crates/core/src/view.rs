//! Views of a node for readers outside of the core: API, metrics, oracles.

use std::sync::Arc;

pub use filch_types::jobs::Counts;
use filch_types::jobs::Kept;
use filch_types::manifest::NamedData;
use filch_types::ranges::Range;
use filch_types::resources::Unmet;
use filch_types::time::Span;
use filch_types::wire::JobState;
use filch_types::{
    Epoch, FactId, JobId, Load, MachineId, Manifest, NodeId, Resources, StoreId, Usage,
};

/// A member as this node sees it.
#[derive(Clone, Debug)]
pub struct PeerView {
    /// Id of the member.
    pub id: NodeId,
    /// Name of the member.
    pub name: String,
    /// Store in the member's data directory.
    pub store: StoreId,
    /// Machine that the member runs on.
    pub machine: MachineId,
    /// Number of the member's slots.
    pub slots: u16,
    /// What the member has for its tasks.
    pub has: Resources,
    /// Whether it is believed alive.
    pub alive: bool,
    /// Whether it takes no new work.
    pub draining: bool,
    /// Number of tasks queued there when it was last heard.
    pub queued: u64,
    /// Number of slots without work when it was last heard.
    pub idle: u16,
    /// Load of its machine when it was last heard.
    pub load: Option<Load>,
    /// Whether it takes no new work because its disk is full, as it said last.
    pub disk_full: bool,
    /// Microseconds of a round trip, smoothed; 0 if unknown.
    pub rtt_us: u64,
}

/// Relation of a node to a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Member of R, or on the way to become one.
    Replica,
    /// Node that reads along for a client.
    Observer,
    /// Node that runs tasks of the job, or knows it from a summary only.
    Helper,
}

/// A job as this node sees it.
#[derive(Clone, Debug)]
pub struct JobView {
    /// Id of the job.
    pub job: JobId,
    /// Manifest of the job; absent as long as only a summary of it is known.
    pub manifest: Option<Arc<Manifest>>,
    /// Name of the job, also if only a summary is known.
    pub name: String,
    /// Node that took the submit.
    pub owner: NodeId,
    /// Wall clock of its submit, milliseconds since 1970.
    pub created_ms: u64,
    /// Relation of this node to the job.
    pub role: Role,
    /// Node that is believed to be the steward.
    pub steward: NodeId,
    /// Members of R.
    pub replicas: Vec<NodeId>,
    /// Whether its owner has said that it keeps the job no longer, because the results were fetched.
    pub passed_on: bool,
    /// Whether a client waits here for its copies.
    pub awaited: bool,
    /// Stores known to hold manifest and closure, except those of nodes that are gone.
    pub holders: Vec<(NodeId, StoreId)>,
    /// Members of R that have said that they cannot store the inputs, with the reason.
    pub unable: Vec<(NodeId, String)>,
    /// Number of copies that the job should have.
    pub k: u8,
    /// State of the job.
    pub state: JobState,
    /// Numbers of tasks in each state.
    pub counts: Counts,
    /// Usage of all attempts whose results are known.
    pub used: Usage,
    /// Number of tasks of this job that execute on this node.
    pub running_here: u64,
    /// A task that is still to be done and that nodes could not run.
    pub faulted: Option<Faulted>,
    /// Reason why tasks went back from this node, if none has ended here since.
    pub blocked_by: Option<String>,
    /// Priority of the job; higher ones go first.
    pub priority: i16,
    /// Reason why results do not become final yet, if there is one. Only the owner knows it: absent
    /// everywhere else.
    pub delay: Option<Delay>,
    /// Nodes that get no tasks of the job for now because all their tasks failed.
    pub excluded: Vec<Excluded>,
    /// Jobs that must succeed before this one starts, with their ends.
    pub after: Vec<(JobId, Option<JobState>)>,
    /// Whether others may know of more results, or of the job's end, than this node. `Input::Watch` has it ask them.
    pub behind: bool,
    /// Whether a final result cannot come here, because no node has its blobs. The owner knows it all the same.
    pub lacks_final: bool,
    /// Number of jobs that this describes: more than one for the calls of a program, in a list. The name is that of the program then.
    pub jobs: u32,
    /// Time of the first submit, as `created_ms`.
    pub since_ms: u64,
    /// Present if the job only keeps data under a name.
    pub data: Option<NamedData>,
}

/// A task that is tried again because nodes could not run it, or not keep what it left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Faulted {
    /// Index of the task in the job.
    pub task: u32,
    /// Number of attempts that came to nothing; `limits::FAULT_BUDGET` of them end the task.
    pub tries: usize,
    /// Number of the last such attempt.
    pub attempt: u64,
    /// The result batch that says why.
    pub result_batch: FactId,
}

/// A node on which all tasks of a job failed, while others may be able to run them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Excluded {
    /// Id of the node.
    pub node: NodeId,
    /// Reason of the last failure, for people.
    pub why: String,
    /// Time until it gets a task again. Absent while no other node has succeeded, and on nodes
    /// other than the steward.
    pub again: Option<Span>,
}

impl From<&Kept> for JobView {
    /// Converts the description by a node that keeps the job.
    fn from(kept: &Kept) -> Self {
        let s = &kept.summary;
        Self {
            job: s.job,
            manifest: None,
            name: s.name.clone(),
            owner: s.owner,
            created_ms: s.created_ms,
            role: Role::Helper,
            steward: s.steward,
            replicas: s.replicas.clone(),
            passed_on: false,
            awaited: false,
            holders: kept.holders.clone(),
            unable: Vec::new(),
            k: kept.k,
            state: s.state,
            counts: kept.counts,
            used: kept.used,
            running_here: 0,
            faulted: None,
            blocked_by: None,
            priority: s.priority,
            after: Vec::new(),
            delay: None,
            excluded: Vec::new(),
            behind: true,
            lacks_final: false,
            jobs: kept.jobs,
            since_ms: kept.since_ms,
            data: kept.data.clone(),
        }
    }
}

/// Wait of finished results for other nodes, before they are final (P6).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delay {
    /// Number of copies that a final result has (r), unless too few replicas can be reached.
    pub copies: u8,
    /// Members of R whose copy is missing, and why as far as that is known.
    pub missing: Vec<(NodeId, Missing)>,
    /// Members of R with which an owner that has lost records has not compared its facts since. Results
    /// become final without that after `Timing::absence`.
    pub uncompared: Vec<NodeId>,
}

/// Reason why a replica has no copy of a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Missing {
    /// The replica said that its disk is full. With none of the others either, results become final
    /// with fewer copies after four times `Timing::lonely_pin`.
    DiskFull,
    /// The replica is believed dead. Results become final without it after `Timing::lonely_pin`.
    Unreachable,
    /// The replica lives and has said nothing.
    NoWord,
}

/// The winning result of consecutive tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Winner {
    /// The tasks.
    pub tasks: Range,
    /// The result batch that has their result.
    pub result_batch: FactId,
    /// Number of the winning attempt.
    pub attempt: u64,
    /// Whether the tasks succeeded.
    pub success: bool,
    /// Whether the owner has pinned the result.
    pub is_final: bool,
}

/// Leases that a steward has given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leases {
    /// Epoch of the steward.
    pub epoch: Epoch,
    /// Whether the steward grants tasks now.
    pub granting: bool,
    /// Ranges and their holders.
    pub held: Vec<(Range, NodeId)>,
    /// The executing part of `held`, as reported by the holders' last heartbeats.
    pub running: Vec<(Range, NodeId)>,
    /// Second attempts at tasks that straggle, and the nodes that have them: never the node that
    /// holds the lease.
    pub copies: Vec<(Range, NodeId)>,
    /// Number of tasks that nobody holds and that are not granted, because their results are on
    /// their way.
    pub coming: u64,
    /// Number of parts of divided tasks that nobody runs.
    pub parts: usize,
    /// Workers that would be granted none of the tasks that are free.
    pub kept_out: Vec<NodeId>,
}

/// Reasons why tasks of a job do not run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Waits {
    /// Steps whose tasks wait for another step.
    pub steps: Vec<StepWait>,
    /// Number of jobs with a higher priority that have waiting tasks.
    pub ahead: usize,
    /// Capability that the job needs and no living node offers.
    pub lacking: Option<String>,
    /// Numbers of tasks that no node can run now, with the reason.
    pub unmet: Vec<(u64, Unmet)>,
    /// Nodes that can run the first step with needs, when they have room for its tasks.
    pub fitting: Vec<NodeId>,
    /// Whether no node hands out tasks now, because the steward is lost or new.
    pub nobody_grants: bool,
}

/// Tasks of a step that wait for another step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StepWait {
    /// Number of waiting tasks.
    pub tasks: u64,
    /// Index of the other step.
    pub on: u16,
    /// Number of its tasks that have succeeded.
    pub done: u64,
    /// Number of its tasks.
    pub total: u64,
}

/// Counters since start, for metrics and oracles. Monotonic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Tasks handed to the executor.
    pub launched: u64,
    /// Tasks that came back with a result.
    pub finished: u64,
    /// Tasks stolen by this node.
    pub stolen: u64,
    /// Steal requests sent.
    pub steal_requests: u64,
    /// Tasks given to thieves.
    pub given: u64,
    /// Gifts pushed to those who waited.
    pub gifts: u64,
    /// Tasks granted as steward.
    pub granted: u64,
    /// Tasks of which this steward had a second attempt made because the first one straggled.
    pub copied: u64,
    /// Tasks taken back as steward.
    pub reclaimed: u64,
    /// Result batches made.
    pub result_batches: u64,
    /// Facts stored.
    pub facts: u64,
    /// Inputs refused for breaking a rule.
    pub rejected: u64,
}
