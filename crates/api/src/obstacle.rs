//! Types for what holds a job up: faults of nodes, other jobs, and missing copies.

use filch_types::JobId;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{JobState, NodeRef};

/// Describes tasks that are tried again, because a node could not run them or could not keep their
/// output.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeFault {
    /// Index of one of these tasks in the job. Absent if they did not start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<u32>,
    /// Node of the last attempt.
    pub node: NodeRef,
    /// Reason of the last problem.
    pub why: String,
    /// Number of such attempts at the task so far.
    #[serde(default)]
    pub tries: u32,
    /// Number of such attempts after which the task counts as failed. Absent if there is no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<u32>,
}

/// A node on which all tasks of a job failed, while others may be able to run them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ExcludedNode {
    /// Id of the node.
    pub node: NodeRef,
    /// Reason of the last failure, for people.
    pub why: String,
    /// Time until the node gets a task again in milliseconds, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub again_ms: Option<u64>,
}

/// A job that another job waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Awaited {
    /// Id of the job.
    pub job: JobId,
    /// Final state of the job. Absent while it runs. Any end but success cancels the waiting job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end: Option<JobState>,
}

/// The reason why finished results are not final: other nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Delay {
    /// Number of copies that a final result has, unless too few nodes can be reached.
    pub copies: u8,
    /// Nodes whose copy is missing.
    pub missing: Vec<MissingCopy>,
    /// Nodes that may know of other final results, after damage to the owner's database. They are waited for up to a day.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub uncompared: Vec<NodeRef>,
}

/// A node that should have a copy of a result but has none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MissingCopy {
    /// Id of the node.
    pub node: NodeRef,
    /// The reason, as far as it is known.
    pub why: Missing,
}

/// The reason why a node has no copy of a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Missing {
    /// The node reported that its disk is full.
    DiskFull,
    /// The node cannot be reached. After a while results become final without it.
    Unreachable,
    /// The node has not answered yet.
    NoWord,
}

impl Missing {
    /// Returns the reason as it is written on a terminal.
    pub fn phrase(self) -> &'static str {
        match self {
            Missing::DiskFull => "its disk is full",
            Missing::Unreachable => "it cannot be reached",
            Missing::NoWord => "it has not answered yet",
        }
    }
}
