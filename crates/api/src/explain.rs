//! Reasons why tasks of a job do not run.

use filch_types::resources::Unmet;
use filch_types::{JobId, Resources};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Counts, Delay, ExcludedNode, JobState, NodeFault, NodeRef};

/// The answer to `GET /v1/jobs/{id}/explain`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Explanation {
    /// Id of the job.
    pub job: JobId,
    /// State of the job.
    pub state: JobState,
    /// Number of tasks by state.
    pub counts: Counts,
    /// The reasons why tasks wait, most tasks first. The numbers of tasks add up to those in
    /// `counts.waiting`.
    pub waits: Vec<Wait>,
    /// A problem on the nodes that try the job's tasks, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<NodeFault>,
    /// Nodes that get no tasks of the job for now because all their tasks failed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub excluded: Vec<ExcludedNode>,
    /// The reason why finished results are not final yet, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay: Option<Delay>,
}

/// Tasks that wait for the same reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Wait {
    /// Number of tasks.
    pub tasks: u64,
    /// The reason.
    #[serde(rename = "for")]
    pub reason: WaitsFor,
}

/// Reason why tasks wait.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum WaitsFor {
    /// A free slot of a node.
    Slot {
        /// Number of jobs with a higher priority, whose tasks start before.
        ahead: u64,
    },
    /// Tasks of another step of the job.
    Step {
        /// Name of the step.
        name: String,
        /// Number of its tasks that have succeeded.
        done: u64,
        /// Number of its tasks.
        total: u64,
    },
    /// The end of another job.
    Job {
        /// Id of that job.
        job: JobId,
    },
    /// The next moment at which a task may start, because there is a time between two of them.
    Delay {
        /// That time in milliseconds.
        ms: u32,
    },
    /// A slot of another node than those with free ones, as all tasks fail there. `excluded` names them.
    OtherNode,
    /// Room for what each task needs, which running tasks have.
    Room {
        /// Everything that it needs.
        needs: Resources,
        /// Nodes that have so much in all.
        nodes: Vec<NodeRef>,
    },
    /// A node that can run them: none that is there can, whatever ends.
    Node {
        /// The reason.
        why: Unmet,
    },
    /// The end of running tasks, because the job may run only so many at once.
    Limit {
        /// The limit.
        at_once: u32,
    },
    /// A node that can run the job.
    Offer {
        /// Capability that no node has: `command`, `handler:NAME`, `divisible:NAME`.
        capability: String,
    },
    /// Room on the disk of a node. `fault` says which one.
    Disk,
    /// An input that no node has any more. `fault` says which one.
    Input,
    /// A node that hands out the tasks, after the one that did so was lost or has changed.
    Steward,
}
