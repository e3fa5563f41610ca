//! Types for submitting, listing, inspecting and ending jobs.

use data_encoding::{BASE64, DecodeError};
use filch_types::manifest::NamedData;
use filch_types::{JobId, Mode, NodeId, Nonce};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::obstacle::{Awaited, Delay, ExcludedNode, NodeFault};
use crate::usage::Used;
use crate::{JobSpec, JobState, NodeRef, Problem, SeenDirectory, TaskCause};

/// State of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum TaskState {
    /// The task has not started, or waits for the next attempt.
    Waiting,
    /// The task executes, as far as the answering node knows. The steward of the job knows it of
    /// all tasks.
    Running,
    /// The task succeeded.
    Succeeded,
    /// The task failed for good.
    Failed,
    /// The task will never run.
    Cancelled,
}

impl TaskState {
    /// Returns the state as it is written in JSON and on a terminal.
    pub fn word(self) -> &'static str {
        match self {
            TaskState::Waiting => "waiting",
            TaskState::Running => "running",
            TaskState::Succeeded => "succeeded",
            TaskState::Failed => "failed",
            TaskState::Cancelled => "cancelled",
        }
    }
}

/// Number of a job's tasks by state: `succeeded + failed + running + waiting + cancelled = total`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Counts {
    /// All tasks.
    pub total: u64,
    /// Tasks that succeeded.
    pub succeeded: u64,
    /// Tasks that failed for good.
    pub failed: u64,
    /// Tasks that execute, as reported by the nodes' last heartbeats.
    pub running: u64,
    /// Tasks that have not started, or wait for the next attempt.
    pub waiting: u64,
    /// Tasks that will never run.
    pub cancelled: u64,
    /// Ended tasks whose result no longer changes.
    #[serde(rename = "final")]
    pub finals: u64,
}

impl Counts {
    /// Returns the number of tasks that ended.
    pub fn done(&self) -> u64 {
        self.succeeded.saturating_add(self.failed).saturating_add(self.cancelled)
    }
}

/// The way in which a node keeps a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// The job was submitted on this node.
    Owner,
    /// The node holds a copy of the job.
    Replica,
    /// The node reads along for a client.
    Observer,
    /// The node knows the job from others, or runs tasks of it.
    Helper,
}

/// The body of `POST /v1/jobs`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SubmitRequest {
    /// Idempotency key of 32 random hex digits, which the client stores before it first sends the
    /// request. A repeated request with the same nonce and the same job returns the same job. With
    /// another job it is refused (`nonce_reused`).
    pub nonce: Nonce,
    /// The job. Every blob that it or its item lists name must be in the local store already.
    pub spec: JobSpec,
    /// Absolute path of an existing directory for the output files, which are written as soon as
    /// they are final. If absent, no files are written, and `POST …/fetch` can write them later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deliver_to: Option<String>,
    /// Umask of the user in octal digits: the permission bits that created files and directories do
    /// not get.
    #[serde(default = "umask")]
    pub umask: Mode,
    /// Time at which the input files were read, in milliseconds since 1970; the time of the request if
    /// absent. What changed in `deliver_to` later stays, and the file of the job gets a name beside it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_ms: Option<u64>,
    /// True if the input files are not from `deliver_to`. What has their names there is then neither removed nor replaced for them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub elsewhere: bool,
    /// Number of copies to make before the job counts as accepted, 1 to 8. Default min(3, live
    /// members).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copies: Option<u8>,
}

fn umask() -> Mode {
    Mode::from(0o022)
}

/// The body of `POST /v1/jobs/{id}/retry`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct RetryRequest {
    /// True to leave out tasks that never ran because the job was cancelled.
    pub failed: bool,
    /// Working directory of the user. Notes in the answer name input files that have changed there.
    /// Output files go there if this node does not know where those of the old job go.
    pub directory: Option<SeenDirectory>,
    /// True to use the input files as they are in that directory now.
    pub fresh: bool,
    /// Umask for the output files, as for `POST /v1/jobs`.
    pub umask: Option<Mode>,
}

/// The body of `POST /v1/calls`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CallsRequest {
    /// Item list that is stored before the job, in base64 (RFC 4648) with padding.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub list: Option<String>,
    /// The job, as for `POST /v1/jobs`.
    pub job: SubmitRequest,
}

impl CallsRequest {
    /// Makes a request with an item list.
    pub fn new(job: SubmitRequest, list: Option<&[u8]>) -> Self {
        Self { list: list.map(|bytes| BASE64.encode(bytes)), job }
    }
    /// Returns the bytes of the list, if there is one.
    pub fn list(&self) -> Option<Result<Vec<u8>, DecodeError>> {
        self.list.as_ref().map(|text| BASE64.decode(text.as_bytes()))
    }
}

/// A line of the answer to `POST /v1/jobs`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum SubmitLine {
    /// The first line. The job has this id and may already run, but only this node has it.
    Submitted {
        /// Id of the job.
        job: JobId,
        /// True if the nonce was known, so that no new job was made.
        #[serde(default)]
        known: bool,
        /// What people should know about the job.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        notes: Vec<String>,
    },
    /// Progress of the copies. Sent on every change, at most ten times and at least once a second.
    Copies {
        /// Number of complete copies.
        have: u8,
        /// Number of copies wanted.
        want: u8,
        /// Nodes that hold a copy.
        holders: Vec<NodeRef>,
        /// Number of bytes that unfinished copies still lack.
        missing_bytes: u64,
        /// Estimated time until the copies are complete in milliseconds, if known.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        eta_ms: Option<u64>,
        /// Which input no node that is there has any more, and what to do about it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        lost_input: Option<String>,
    },
    /// The last line. The job is durable on enough nodes, and the client may disconnect.
    Accepted {
        /// Id of the job.
        job: JobId,
        /// Nodes that hold a copy. The job survives the loss of all but one of them.
        holders: Vec<NodeRef>,
    },
    /// The last line. The job is not accepted, for this reason.
    Problem(Problem),
}

/// The answer to `GET /v1/jobs`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JobList {
    /// The jobs, newest first.
    pub jobs: Vec<JobSummary>,
    /// True if there are more jobs than `limit`.
    #[serde(default)]
    pub more: bool,
    /// Jobs that this node has removed without being asked.
    #[serde(default)]
    pub removed: Removed,
    /// Nodes that did not answer. Jobs that only these nodes keep are missing from the list.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub away: Vec<NodeRef>,
}

/// Finished jobs that a node has removed without being asked, because they ended long ago or the
/// disk was full.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Removed {
    /// Number of removed jobs so far.
    pub jobs: u64,
    /// Time of the last removal, milliseconds since 1970.
    pub last_ms: u64,
}

/// The answer to `GET /v1/prunable`: finished jobs that were submitted on this node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PruneList {
    /// The jobs, oldest first.
    pub jobs: Vec<Prunable>,
    /// Further jobs that somebody may still want. They are in the list only with `?all=true`.
    #[serde(default)]
    pub spared: Spared,
}

/// Numbers of finished jobs that are spared because somebody may still want them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Spared {
    /// Jobs with failed tasks, which can be retried.
    pub failed: u64,
    /// Cancelled jobs, which can be retried, too.
    pub cancelled: u64,
    /// Jobs that succeeded, and whose results no client has fetched.
    pub unfetched: u64,
    /// Retries of jobs that stay. Without them, a further retry would run their tasks once more.
    #[serde(default)]
    pub retries: u64,
}

/// A finished job that can be deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Prunable {
    /// Id of the job.
    pub job: JobId,
    /// Name of the job, for display.
    pub name: String,
    /// Final state of the job.
    pub state: JobState,
    /// Time of the end, milliseconds since 1970.
    pub ended_ms: u64,
    /// Number of bytes that deleting the job frees on this node, after the jobs before it in the
    /// list.
    pub bytes: u64,
    /// True if a client has read all results of the job, or all its files were delivered.
    pub fetched: bool,
}

impl Prunable {
    /// Returns true if nobody needs the job any more: it succeeded, and its results were fetched.
    pub fn is_done_with(&self) -> bool {
        self.state == JobState::Succeeded && self.fetched
    }
}

/// A job in a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JobSummary {
    /// Id of the job.
    pub job: JobId,
    /// Name of the job, for display.
    pub name: String,
    /// State of the job.
    pub state: JobState,
    /// The node that submitted the job.
    pub owner: NodeRef,
    /// Time of the submit by the owner's wall clock, milliseconds since 1970.
    pub created_ms: u64,
    /// Jobs with a higher priority run first.
    pub priority: i16,
    /// The way in which this node keeps the job.
    pub role: Role,
    /// Number of tasks by state.
    pub counts: Counts,
    /// Number of known copies, except those on machines that are away.
    pub copies: u8,
    /// Number of copies that the job should have.
    pub want_copies: u8,
    /// Running time of all attempts whose results are known, in microseconds.
    #[serde(default)]
    pub wall_us: u64,
    /// Usage of these attempts.
    #[serde(default, skip_serializing_if = "Used::is_unknown")]
    pub used: Used,
    /// Number of jobs, if this is about the calls of a program. `job` is the newest of them.
    #[serde(default = "one", skip_serializing_if = "is_one")]
    pub jobs: u32,
    /// Present if the job only keeps data under a name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data: Option<NamedData>,
}

fn one() -> u32 {
    1
}

fn is_one(n: &u32) -> bool {
    *n == 1
}

/// The answer to `GET /v1/jobs/{id}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JobDetail {
    /// The same summary as in a list.
    pub summary: JobSummary,
    /// Description of the job. Absent as long as this node does not have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spec: Option<JobSpec>,
    /// The node that is believed to hand out the tasks.
    pub steward: NodeRef,
    /// The replicas of the job.
    pub replicas: Vec<NodeRef>,
    /// Nodes known to hold a copy.
    pub holders: Vec<NodeRef>,
    /// Number of the job's tasks that execute on this node.
    pub running_here: u64,
    /// True if the job is over, its results are final and the output files of this node are
    /// delivered.
    #[serde(default)]
    pub complete: bool,
    /// Jobs that must succeed before this one starts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<Awaited>,
    /// State of the delivery of output files, if this node delivers them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delivery: Option<Delivery>,
    /// The reason why finished results are not final yet, if there is one. Only the owner's node
    /// knows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay: Option<Delay>,
    /// A problem on the nodes that try the job's tasks, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<NodeFault>,
    /// Nodes that get no tasks of the job for now because all their tasks failed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub excluded: Vec<ExcludedNode>,
}

/// State of the delivery of output files to the submitter's directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Delivery {
    /// Directory that the files go to.
    pub dir: String,
    /// Number of files written.
    pub files: u64,
    /// Size of the written files in bytes.
    pub bytes: u64,
    /// Number of files of final results that are still to be written.
    pub pending: u64,
    /// The first few files that could not be written, with the reasons. The files are kept, and
    /// `POST …/fetch` tries again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<String>,
    /// Number of files that could not be written.
    #[serde(default)]
    pub failed: u64,
    /// Number of those that several tasks made with different contents. `POST …/fetch` does not help
    /// there.
    #[serde(default)]
    pub clashes: u64,
    /// Number of those that have changed in the directory since the job was submitted.
    #[serde(default)]
    pub changed: u64,
    /// True if the disk of the directory has failed after files were written, so that any of them may be damaged. That counts as one in
    /// `failed`. Only a `POST …/fetch` into another directory helps.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub in_doubt: bool,
}

/// The answer to `GET /v1/jobs/{id}/tasks`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TaskPage {
    /// The tasks in the order of their index.
    pub tasks: Vec<TaskRow>,
    /// Value of `?from=` for the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<u32>,
}

/// One task, or consecutive tasks of one step in the same state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TaskRow {
    /// Index of the task in the job, from 0, or of the first task if there are several.
    pub task: u32,
    /// Number of tasks.
    pub count: u32,
    /// Index of the step in the job.
    #[serde(alias = "group")]
    pub step: u32,
    /// Number of the task in its step, from 0.
    pub number: u32,
    /// State of the tasks.
    pub state: TaskState,
    /// Attempt that this row describes, as in `FILCH_ATTEMPT`. Absent if there was none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attempt: Option<u64>,
    /// Number of this attempt among all attempts at the task, from 1. 0 if there was none.
    #[serde(default)]
    pub nth: u32,
    /// Number of attempts so far.
    #[serde(default)]
    pub tries: u32,
    /// Reason of the failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<TaskCause>,
    /// Running time of all tasks together in microseconds.
    #[serde(default)]
    pub wall_us: u64,
    /// Time from the submit to the start of the first of the tasks in milliseconds. Clocks of two
    /// machines tell it. Absent if they have not started or the start is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waited_ms: Option<u64>,
    /// Usage of the tasks.
    #[serde(default, skip_serializing_if = "Used::is_unknown")]
    pub used: Used,
    /// The node that runs or ran the tasks, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeRef>,
}

/// Who will ask for results later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Wanter {
    /// The program that has made the calls, as long as it attends.
    Program,
    /// Anybody who was given the id.
    Anybody,
}

/// The answer to `POST …/cancel` and `DELETE …`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RevokeAnswer {
    /// Full id of the job.
    pub job: JobId,
    /// State of the job after the request. A job that had ended before it was cancelled keeps its
    /// state.
    pub state: JobState,
    /// Nodes that keep the job and are away, if it had not ended. It goes on there until they hear of this.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub away: Vec<NodeRef>,
}

/// The body of `POST /v1/jobs/{id}/fetch`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FetchRequest {
    /// Absolute path of an existing directory. Files of the same name are replaced unless they have
    /// changed since the job was submitted.
    pub dir: String,
    /// Umask of the user, as in `SubmitRequest`.
    #[serde(default = "umask")]
    pub umask: Mode,
    /// True to write the files that exist now, false to wait for the end of the job.
    #[serde(default)]
    pub now: bool,
    /// True to write also the files that are only for later tasks of the job.
    #[serde(default)]
    pub all: bool,
    /// True to replace also files that have changed since the job was submitted.
    #[serde(default)]
    pub force: bool,
}

/// A line of the answer to `POST /v1/jobs/{id}/fetch`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum FetchLine {
    /// The job is not over, and its files are written at its end. Sent at least once a second.
    Waiting(Counts),
    /// Progress of the delivery. Sent on every change, at most ten times and at least once a
    /// second.
    Progress(Delivery),
    /// The last line. All files that exist so far were written, except those in `problems`.
    Done(Delivery),
    /// The last line. The stream ends here, for this reason.
    Problem(Problem),
}

/// The body of `POST /v1/down`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct DownRequest {
    /// Time that running tasks may still take before they are ended and given back, in
    /// milliseconds. Default 10 s.
    pub grace_ms: Option<u64>,
}

/// The answer to `POST /v1/down`. The socket is removed when the node has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DownAnswer {
    /// Id of the node.
    pub node: NodeId,
    /// Process id of the node, for clients that wait for its end.
    pub pid: u32,
    /// Number of tasks that run now.
    pub running: u64,
}
