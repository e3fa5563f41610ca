//! Events on a node, for people and scripts.

use filch_types::JobId;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{JobState, NodeRef};

/// A line of `GET /v1/events`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Event {
    /// Time of the node's wall clock, milliseconds since 1970.
    pub at_ms: u64,
    /// The job that the event concerns, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<JobId>,
    /// Kind and details of the event.
    pub event: EventKind,
}

/// Kind of an event. New kinds may be added, and clients read unknown ones as `Unknown`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum EventKind {
    /// The stream is open. Events from now on follow.
    Hello {
        /// The node that sends the events.
        node: NodeRef,
    },
    /// Nothing happened for a while. The node is alive.
    Quiet,
    /// The reader was too slow, and events were left out here.
    Lagged {
        /// Number of events left out.
        missed: u64,
    },
    /// A member joined.
    NodeJoined {
        /// The member.
        node: NodeRef,
    },
    /// A member is gone or is believed dead.
    NodeLost {
        /// The member.
        node: NodeRef,
    },
    /// A peer was refused, or broke a rule.
    NodeRefused {
        /// Address or id of the refused peer.
        who: String,
        /// Reason for people.
        why: String,
    },
    /// A new address on which this node listens.
    Listening {
        /// The address, with `/p2p/…`.
        address: String,
    },
    /// A job became known to this node.
    JobKnown {
        /// Name of the job.
        name: String,
    },
    /// The known copies of a job changed.
    Copies {
        /// Nodes that hold a copy.
        holders: Vec<NodeRef>,
        /// Number of copies that the job should have.
        want: u8,
    },
    /// From now on this node is the steward of the job: it hands out the job's tasks.
    Steward {
        /// Number that grows with every change of the steward.
        epoch: u32,
    },
    /// Tasks were granted by this node as the steward.
    Granted {
        /// The node that got the tasks.
        to: NodeRef,
        /// Number of tasks.
        tasks: u32,
    },
    /// Second attempts were started by this node, as the steward, at tasks that take far longer
    /// than the others. The first attempt to succeed wins.
    Copied {
        /// The node that got the second attempts.
        to: NodeRef,
        /// Index of the first task.
        task: u32,
        /// Number of tasks.
        tasks: u32,
    },
    /// Tasks that failed on a node are tried on another one. These failures do not count.
    TriedElsewhere {
        /// The node on which the tasks failed.
        node: NodeRef,
        /// Index of the first task.
        task: u32,
        /// Number of tasks.
        tasks: u32,
        /// Reason of the last failure, for people.
        why: String,
    },
    /// Tasks were stolen by this node.
    Stole {
        /// The node from which the tasks came.
        from: NodeRef,
        /// Number of tasks.
        tasks: u32,
    },
    /// Tasks were taken back by this node, as the steward, from a node that is silent or gone.
    Reclaimed {
        /// The node that had the tasks.
        from: NodeRef,
        /// Number of tasks that had not been executing.
        queued: u32,
        /// Number of tasks that had been executing.
        executing: u32,
    },
    /// Results became visible on this node.
    Results {
        /// Number of tasks.
        tasks: u64,
    },
    /// Results became final.
    Final {
        /// Number of tasks.
        tasks: u64,
    },
    /// Output files were written into the submitter's directory.
    Delivered {
        /// Number of files.
        files: u64,
        /// The directory of the files.
        dir: String,
    },
    /// An output file could not be written into the submitter's directory.
    DeliveryFailed {
        /// Path of the file.
        path: String,
        /// Reason for people.
        why: String,
    },
    /// The state of the job changed.
    State {
        /// The new state.
        state: JobState,
    },
    /// Tasks could not be executed on this node and were given back.
    Bounced {
        /// Index of the first task.
        task: u32,
        /// Number of tasks.
        tasks: u32,
        /// Reason for people.
        why: String,
    },
    /// Results were damaged on this node's disk, and no other node had their bytes. Their tasks run
    /// again.
    ResultsLost {
        /// Number of result batches.
        result_batches: u32,
    },
    /// The node is going down.
    Draining,
    /// An event that this client does not know.
    #[serde(other)]
    Unknown,
}
