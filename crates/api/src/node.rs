//! Types that describe nodes.

use filch_types::{JobId, Load, MachineId, NodeId, Resources, StoreId};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A reference to a node: its id and, if known, its name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct NodeRef {
    /// Public key of the node.
    pub id: NodeId,
    /// Name of the node, for display. Empty if unknown.
    pub name: String,
}

/// The answer to `GET /v1/node`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeInfo {
    /// Public key of the node.
    pub id: NodeId,
    /// Name of the node, for display.
    pub name: String,
    /// Version of filch.
    pub version: String,
    /// Process id.
    pub pid: u32,
    /// Milliseconds since the start of the process.
    pub uptime_ms: u64,
    /// Path of the data directory.
    pub data_dir: String,
    /// The socket through which this answer came.
    pub socket: String,
    /// Addresses that other nodes can give to `--bootstrap`, with `/p2p/…`. Empty if the node does
    /// not listen on the network.
    pub addresses: Vec<String>,
    /// True if the node looks for others by mDNS.
    pub mdns: bool,
    /// `PATH` of tasks that do not set it.
    pub path: String,
    /// Number of tasks that the node runs at once.
    pub slots: u16,
    /// Number of tasks that run now.
    pub running: u64,
    /// Everything that the node can run: `command`, `handler:NAME`, `divisible:NAME`; and its labels, such as
    /// `python3.11` or `gpu`, and its name.
    #[serde(alias = "offers")] // Older nodes say this.
    pub capabilities: Vec<String>,
    /// Number of other members believed alive.
    pub peers: u64,
    /// True if the node is going down.
    pub draining: bool,
    /// Id of the node's store.
    pub store: StoreId,
    /// Id of the machine on which the node runs.
    pub machine: MachineId,
    /// Total size of the stored blobs in bytes.
    pub store_bytes: u64,
    /// Number of stored blobs.
    pub store_blobs: u64,
    /// Free bytes of the store's file system.
    pub disk_free: u64,
    /// Totals since the start of the process.
    pub counters: NodeCounters,
}

/// The body of `POST /v1/pause`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PauseRequest {
    /// Time in milliseconds after which the node takes tasks again; without it, after `POST /v1/resume`.
    pub for_ms: Option<u64>,
    /// True if running tasks end, so that they run elsewhere.
    pub now: bool,
}

/// The answer to `POST /v1/pause` and `POST /v1/resume`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PauseAnswer {
    /// Number of tasks that go on here.
    pub running: u64,
    /// True if the node takes no tasks in any case, because it waits until nobody uses its machine.
    #[serde(default)]
    pub waits_for_idle: bool,
}

/// Totals since the start of the process. They never decrease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct NodeCounters {
    /// Tasks started.
    pub launched: u64,
    /// Tasks that ended with a result.
    pub finished: u64,
    /// Tasks stolen by this node.
    pub stolen: u64,
    /// Steal requests sent.
    pub steal_requests: u64,
    /// Tasks given to nodes that stole them.
    pub given: u64,
    /// Tasks handed out as steward.
    pub granted: u64,
    /// Tasks taken back as steward from lost nodes.
    pub reclaimed: u64,
    /// Bytes of blobs fetched from peers.
    pub bytes_fetched: u64,
    /// Bytes of blobs sent to peers.
    pub bytes_served: u64,
    /// Bytes of blobs that were read again to check them for damage.
    pub scrub_bytes: u64,
    /// Damaged blobs that these checks found and removed.
    pub scrub_damaged: u64,
}

/// The answer to `GET /v1/nodes`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MemberList {
    /// The members: this node first, the others by name.
    pub nodes: Vec<Member>,
    /// Nodes with another cluster key, which cannot connect to this one. At most 64 of the last
    /// hour, latest first.
    #[serde(default)]
    pub strangers: Vec<Stranger>,
    /// Addresses given with `--bootstrap` at which this node reaches nobody.
    #[serde(default)]
    pub unreached: Vec<Unreached>,
    /// Other members that run twice with one identity.
    #[serde(default)]
    pub twins: Vec<Twins>,
}

/// Two nodes with the same identity, because a data directory was copied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Twins {
    /// Public key of the nodes.
    pub id: NodeId,
    /// Names of the nodes.
    pub names: Vec<String>,
}

/// The body of `POST /v1/nodes/forget`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ForgetRequest {
    /// Name of missing nodes, or the first 4 or more digits of an id.
    pub node: String,
}

/// The answer to `POST /v1/nodes/forget`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Forgotten {
    /// Number of nodes that are no longer listed.
    pub nodes: u64,
}

/// An address at which a node reaches nobody.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Unreached {
    /// The address, as `HOST:PORT`.
    pub address: String,
    /// Reason of the last failure, for people.
    pub why: String,
}

/// A filch node with another cluster key, or in whose cluster this one is no member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Stranger {
    /// Public key of the node.
    pub id: NodeId,
    /// Multiaddress of the node. If the node connected to this one, the port has no meaning.
    pub address: String,
    /// True if the node connected to this one, false if this one connected to it.
    pub came: bool,
    /// True if it has the same key, but this node was removed from its cluster or never let in.
    #[serde(default)]
    pub outside: bool,
    /// Time of the last attempt, milliseconds since 1970.
    pub at_ms: u64,
}

/// A job of which a node gets no tasks for now because all its tasks failed there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ExcludedFrom {
    /// The job.
    pub job: JobId,
    /// Reason of the last failure, for people.
    pub why: String,
}

/// State of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberState {
    /// The node answers.
    Alive,
    /// The node answers and takes no new work, because it was told to end.
    ShuttingDown,
    /// The node was told to end, and has.
    ShutDown,
    /// The node went away without a word.
    Missing,
}

impl MemberState {
    /// Returns the word for the state, the same in all places.
    pub fn word(self) -> &'static str {
        match self {
            Self::Alive => "alive",
            Self::ShuttingDown => "shutting down",
            Self::ShutDown => "shut down",
            Self::Missing => "missing",
        }
    }
}

/// Room on the disk of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Disk {
    /// There is enough.
    #[default]
    Enough,
    /// Less than a tenth is free, and less than 10 GiB.
    NearlyFull,
    /// The node takes no new jobs, and may be unable to keep results.
    Full,
}

/// A member as this node sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Member {
    /// Public key of the node.
    pub id: NodeId,
    /// Name of the node, for display.
    pub name: String,
    /// True if the member is the node that answers.
    pub this: bool,
    /// True if the member is believed alive.
    pub alive: bool,
    /// True if the member takes no new work.
    pub draining: bool,
    /// Number of tasks that the member runs at once.
    pub slots: u16,
    /// Everything that the member can run, such as `command` or `handler:NAME`, its labels and its name.
    #[serde(default, alias = "offers")]
    pub capabilities: Vec<String>,
    /// What the member has for its tasks.
    #[serde(default)]
    pub has: Resources,
    /// Active jobs of which the member gets no tasks for now.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub excluded: Vec<ExcludedFrom>,
    /// Number of tasks in the member's queue, as of its last heartbeat.
    pub queued: u64,
    /// Number of the member's slots that work, as of its last heartbeat.
    #[serde(default)]
    pub running: u16,
    /// Load of the member's machine, as of its last heartbeat. Absent if it has sent none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load: Option<Load>,
    /// Room on the member's disk, as of its last heartbeat.
    #[serde(default)]
    pub disk: Disk,
    /// Round-trip time in microseconds. 0 if unknown or for this node.
    pub rtt_us: u64,
    /// Id of the machine on which the member runs.
    pub machine: MachineId,
    /// Id of the member's store.
    pub store: StoreId,
}

impl Member {
    /// Returns the state of the member.
    pub fn state(&self) -> MemberState {
        match (self.alive, self.draining) {
            (true, false) => MemberState::Alive,
            (true, true) => MemberState::ShuttingDown,
            (false, true) => MemberState::ShutDown,
            (false, false) => MemberState::Missing,
        }
    }
}
