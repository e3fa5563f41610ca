//! Types that describe the whole cluster to people who watch it.

use filch_types::NodeId;
use filch_types::activity::{self, SlotTask, Stretch};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Delivery, JobSummary, Member, NodeFault, NodeRef, TaskState, Used, Wait};

/// A line of `GET /v1/overview`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Overview {
    /// Time of the answering node, milliseconds since 1970. All other times count by this clock.
    pub at_ms: u64,
    /// The node that answers.
    pub node: NodeRef,
    /// The members: this node first, the others by name.
    pub nodes: Vec<NodeNow>,
    /// Some of the jobs: first those of which tasks run, then those that wait, then those that ended, each
    /// time the newest first.
    pub jobs: Vec<JobNow>,
    /// True if there are more jobs.
    pub more: bool,
    /// Number of all active jobs.
    #[serde(default)]
    pub active: ActiveJobs,
    /// Activity of each node's slots.
    pub lanes: Vec<Lane>,
}

/// Number of active jobs of the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ActiveJobs {
    /// Number of jobs of which tasks run, or ran in the last seconds.
    pub running: u64,
    /// Number of the other ones.
    pub waiting: u64,
    /// True if there are more that were not counted.
    pub more: bool,
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeNow {
    /// The member, as in `GET /v1/nodes`.
    #[serde(flatten)]
    pub member: Member,
    /// Time since which it cannot be reached, if that was noticed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_ms: Option<u64>,
}

/// A job.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct JobNow {
    /// The job, as in `GET /v1/jobs`.
    #[serde(flatten)]
    pub summary: JobSummary,
    /// Number of tasks that end in a second. Absent if it is not known yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate: Option<f64>,
    /// Estimated time until the job ends in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub left_ms: Option<u64>,
    /// A problem on the nodes that try the job's tasks, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<NodeFault>,
    /// The delivery of its output files by this node, if some could not be written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unwritten: Option<Delivery>,
    /// Why tasks wait, most tasks first. Only for a job of which no task runs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waits: Vec<Wait>,
    /// The largest groups of failed tasks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<FailureGroup>,
    /// True if a later job runs, or ran, the failed tasks again. Known only to nodes that have the details of
    /// that job.
    #[serde(default)]
    pub retried: bool,
}

/// Activity of a node's slots.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Lane {
    /// The node.
    pub node: NodeId,
    /// The tasks that run.
    pub running: Vec<SlotTask>,
    /// Attempts that ended in the last two minutes, or since the line before.
    pub ended: Vec<Stretch>,
}

/// The answer to `GET /v1/jobs/{id}/failures`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FailureList {
    /// The groups, the largest first.
    pub groups: Vec<FailureGroup>,
    /// Number of failed tasks that are in none of the groups.
    pub others: u64,
}

/// Tasks that failed in the same way, with the names of their nodes.
pub type FailureGroup = activity::FailureGroup<NodeRef>;

/// The answer to `GET /v1/jobs/{id}/tasks/{task}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TaskDetail {
    /// Index of the task in the job.
    pub task: u32,
    /// State of the task.
    pub state: TaskState,
    /// Values of the task, as `{1}` and the others stand for them.
    pub values: Vec<String>,
    /// Attempts that ended, the first one first, and the one that runs.
    pub attempts: Vec<AttemptInfo>,
}

/// One attempt at a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AttemptInfo {
    /// Number of the attempt, as in `FILCH_ATTEMPT`. Absent while only its node knows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attempt: Option<u64>,
    /// State of the attempt. `cancelled` if it was lost with its node.
    pub state: TaskState,
    /// How it ended, for people.
    pub ended: String,
    /// The node that ran it, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeRef>,
    /// Running time in microseconds, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wall_us: Option<u64>,
    /// Time from the submit to the start in milliseconds, if it is known. Clocks of two machines
    /// tell it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waited_ms: Option<u64>,
    /// Usage of the attempt.
    #[serde(default, skip_serializing_if = "Used::is_unknown")]
    pub used: Used,
}

/// The body of `POST /v1/web`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct WebRequest {
    /// Address and port to listen on, such as `127.0.0.1:8470`. If absent, a port that only this
    /// machine reaches. Addresses from earlier requests stay open.
    pub listen: Option<String>,
    /// Further names, with port, under which browsers may ask for the page.
    pub names: Vec<String>,
    /// True to get a file as well that leads to the page.
    pub file: bool,
    /// True to close the page at all addresses instead.
    pub close: bool,
}

/// The answer to `POST /v1/web`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WebAnswer {
    /// Address that opens the page in one browser, once, within ten minutes. Absent if the page was
    /// closed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// Path of an HTML file that leads to this address, if it was asked for and could be written. Only
    /// this user can read it, while every user can see the arguments of a program. It stays for a
    /// minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
}
