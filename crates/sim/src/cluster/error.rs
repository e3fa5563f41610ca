//! Errors of a simulated cluster, one type per operation, worded for the output of a test.

use std::time::Duration;

use filch_core::view::Counts;
use filch_types::Cause;

use crate::oracle::Violation;

/// The reason why a cluster could not be built.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BuildError {
    /// The number of nodes is 0.
    #[error("a cluster needs at least one node")]
    NoNodes,
    /// A value in the options is invalid.
    #[error("options: {0}")]
    Options(String),
    /// A rule of the protocol was broken while the nodes connected.
    #[error(transparent)]
    Broken(Violation),
    /// A function could not be registered.
    #[error("function `{name}`: {why}")]
    Function {
        /// Name of the function.
        name: String,
        /// The reason.
        why: String,
    },
}

/// The reason why a job could not be submitted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SubmitError {
    /// No function with this name is registered.
    #[error("no function `{name}`{}; register it with `Cluster::builder().function(..)`", .nearest.as_ref().map(|n| format!(" (did you mean `{n}`?)")).unwrap_or_default())]
    UnknownFunction {
        /// The requested name.
        name: String,
        /// A registered name that is similar.
        nearest: Option<String>,
    },
    /// The number of copies is 0 or more than there can be.
    #[error("a job cannot have {copies} copies; this cluster can keep 1 to {most}")]
    Copies {
        /// Number of copies requested.
        copies: usize,
        /// Number of copies possible.
        most: usize,
    },
    /// The job breaks a rule that holds for all jobs.
    #[error("job: {0}")]
    Job(String),
}

impl SubmitError {
    pub(super) fn unknown_function(name: &str, known: &[&str]) -> Self {
        let near = |k: &&&str| strsim::damerau_levenshtein(name, k) <= 2;
        let nearest =
            known.iter().filter(near).min_by_key(|k| strsim::damerau_levenshtein(name, k));
        Self::UnknownFunction { name: name.to_owned(), nearest: nearest.map(|k| (*k).to_owned()) }
    }
}

/// The reason why a fault could not be planned.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FaultError {
    /// The time of the fault has passed.
    #[error("a fault was planned for {at:?}, but it is {now:?} already")]
    Past {
        /// Time of the fault.
        at: Duration,
        /// Current time.
        now: Duration,
    },
    /// The fault names a node that does not exist, or has an impossible value.
    #[error("{fault}: {why}")]
    Unusable {
        /// The fault.
        fault: String,
        /// The reason.
        why: String,
    },
}

/// The reason why a run stopped.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum RunError {
    /// A rule of the protocol was broken. This is a bug in filch, or the options are outside of
    /// what it supports.
    #[error(transparent)]
    Broken(Violation),
    /// A fault could not take place, so the test would not test what it says.
    #[error("the fault {fault} at {at:?} could not take place: {why}")]
    Impossible {
        /// The fault.
        fault: String,
        /// Time of the fault.
        at: Duration,
        /// The reason.
        why: String,
    },
    /// The job was not accepted: its node was killed or refused it until the client gave up.
    #[error(
        "the job was not accepted: node {node} was killed or refused it until the client gave up"
    )]
    NotAccepted {
        /// The node to which the job was submitted.
        node: usize,
    },
    /// The job did not end within the cluster's patience.
    #[error("the job has not ended at {after:?} ({} of {} tasks have); it waits for: {waits}", .counts.succeeded + .counts.failed, .counts.total)]
    NotDone {
        /// Current virtual time.
        after: Duration,
        /// The tasks by state.
        counts: Counts,
        /// The reason why the job has not ended.
        waits: String,
    },
    /// The cluster did not come to rest within its patience.
    #[error("the cluster has not come to rest at {after:?}: {waits}")]
    Unfinished {
        /// Current virtual time.
        after: Duration,
        /// The reason why the cluster is not at rest.
        waits: String,
    },
}

/// The reason why a result is not available.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResultError {
    /// The job has fewer tasks.
    #[error("there is no task {index} in a job of {tasks}")]
    NoSuchTask {
        /// The requested task.
        index: u32,
        /// Number of tasks in the job.
        tasks: u32,
    },
    /// No running node has the result. `Cluster::run_until_done` waits for it.
    #[error("task {index} has no result yet ({} of {} tasks have); `run_until_done` waits for it", .counts.succeeded + .counts.failed, .counts.total)]
    NotYet {
        /// The task.
        index: u32,
        /// The tasks of the job by state.
        counts: Counts,
    },
    /// The task failed: its function returned an error, or too many nodes died while running it.
    #[error("task {index} failed: {cause:?}")]
    Failed {
        /// The task.
        index: u32,
        /// The reason of the failure.
        cause: Cause,
    },
    /// The result is long, and all nodes that hold its bytes are down.
    #[error("no running node has the result of task {index} ({len} bytes)")]
    OutOfReach {
        /// The task.
        index: u32,
        /// Length of the result in bytes.
        len: u64,
    },
}
