//! A simulated machine: a real core node with its clock, disk, blobs, slots and connections.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use filch_core::{Input, Launch, LaunchId, Node};
use filch_types::wire::Unfinished;
use filch_types::{BlobId, JobId, MachineId, NodeId, Outcome, ResultRun, StoreId};

use crate::blob_store::{BlobStore, Print};
use crate::clock::Clock;
use crate::disk::Disk;
use crate::options::NodeOptions;

/// A pause, during which a node gets no input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Paused {
    /// True if the tasks stop too.
    pub suspend: bool,
    pub since: u64,
}

/// A task that is running.
#[derive(Clone, Debug)]
pub struct RunningTask {
    pub index: u32,
    pub fails: bool,
    /// The value of the function. Absent if the task is only a model.
    pub outcome: Option<Outcome>,
}

/// A launch in a slot.
#[derive(Clone, Debug)]
pub struct Batch {
    pub launch: Launch,
    /// The next task that has not started.
    pub next: u32,
    /// The task that is running.
    pub running: Option<RunningTask>,
    /// Results that were not reported yet.
    pub done: Vec<ResultRun>,
    /// Time of the last report.
    pub reported: u64,
    /// Number of the step that the slot waits for. Older steps are ignored.
    pub step: u64,
    /// True if the launch was told to stop.
    pub stopping: bool,
    /// True if its first task cannot be started.
    pub dud: bool,
    /// The input bytes of its tasks: a private copy, made before the first task starts.
    pub inputs: Vec<(BlobId, Print)>,
}

/// A slot: the current launch and those that wait.
#[derive(Clone, Debug, Default)]
pub struct Slot {
    pub now: Option<Batch>,
    pub queue: VecDeque<Launch>,
}

/// The purpose of a fetch.
#[derive(Clone, Debug)]
pub enum FetchFor {
    /// `Output::FetchClosure`.
    Closure(JobId),
    /// `Output::FetchBlobs`.
    Blobs(filch_core::FetchId),
    /// The inputs of a launch in this slot.
    Launch(u16, LaunchId),
    /// `Output::FetchAhead`.
    Ahead(filch_types::ranges::Range),
}

/// Blobs that are being fetched.
#[derive(Clone, Debug)]
pub struct Fetch {
    pub what: FetchFor,
    pub job: JobId,
    /// All requested blobs.
    pub all: Vec<filch_types::BlobId>,
    /// Blobs that are still missing.
    pub missing: Vec<filch_types::BlobRef>,
    /// Nodes that may have them.
    pub from: Vec<NodeId>,
    /// The current transfer: its source, and the blobs that it contains.
    pub step: Option<(usize, Vec<filch_types::BlobRef>)>,
    /// Number of transfers so far. A fetch without progress ends.
    pub steps: u32,
    /// Sources whose bytes were wrong. They are not asked again.
    pub liars: BTreeSet<usize>,
}

/// Connections that are up at one end, by peer and age. One short table, because every packet looks one up.
#[derive(Default)]
pub struct Ends(Vec<(u32, u32)>);

/// Returns a connection as it stands in the table.
fn end(peer: usize, conn: usize) -> (u32, u32) {
    let short = |n| u32::try_from(n).unwrap_or(u32::MAX);
    (short(peer), short(conn))
}

impl Ends {
    /// Returns the connections to a peer, oldest first.
    pub fn to(&self, peer: usize) -> impl DoubleEndedIterator<Item = usize> + '_ {
        let peer = end(peer, 0).0;
        let first = self.0.partition_point(|(other, _)| *other < peer);
        let count = self.0[first..].iter().take_while(|(other, _)| *other == peer).count();
        self.0[first..first + count].iter().map(|(_, conn)| *conn as usize)
    }
    /// Returns whether there is a connection to a peer.
    pub fn any_to(&self, peer: usize) -> bool {
        self.to(peer).next().is_some()
    }
    /// Returns the peers, each once.
    pub fn peers(&self) -> impl Iterator<Item = usize> + '_ {
        self.0.chunk_by(|a, b| a.0 == b.0).map(|conns| conns[0].0 as usize)
    }
    /// Returns whether a connection is up at this end.
    pub fn contains(&self, peer: usize, conn: usize) -> bool {
        self.0.binary_search(&end(peer, conn)).is_ok()
    }
    /// Adds a connection.
    pub fn insert(&mut self, peer: usize, conn: usize) {
        if let Err(at) = self.0.binary_search(&end(peer, conn)) {
            self.0.insert(at, end(peer, conn));
        }
    }
    /// Removes a connection. Returns whether it was up.
    pub fn remove(&mut self, peer: usize, conn: usize) -> bool {
        let found = self.0.binary_search(&end(peer, conn));
        found.map(|at| self.0.remove(at)).is_ok()
    }
    /// Removes all connections.
    pub fn clear(&mut self) {
        self.0.clear();
    }
}

/// A machine. The fields that every event touches are at the front in memory.
#[derive(Default)]
#[repr(C)]
pub struct Host {
    /// Number of starts. Events of an older life are ignored.
    pub life: u32,
    /// Timer events without any progress of the clock.
    pub spins: u32,
    /// World time of the earliest timer event in the queue.
    pub armed: Option<u64>,
    /// World time of the node's next deadline.
    pub due: u64,
    /// The current pause, during which the node gets no input.
    pub paused: Option<Paused>,
    /// Start and end of the last pause. At its end the node gets all input at once.
    pub stood: Option<(u64, u64)>,
    /// True if the node left for good. Its process never runs again.
    pub frozen: bool,
    /// True if the node was told to drain in this life.
    pub draining: bool,
    pub clock: Clock,
    /// The connections that are up at this end.
    pub ends: Ends,
    /// The core, while the process runs.
    pub node: Option<Node>,
    pub id: NodeId,
    /// The options that were drawn for this node.
    pub options: NodeOptions,
    pub machine: MachineId,
    /// The current store.
    pub store: StoreId,
    /// Number of starts with this store.
    pub boot: u64,
    /// Tasks that the last process executed when it died.
    pub unfinished: Vec<Unfinished>,
    /// Input that waits for the end of the pause.
    pub backlog: VecDeque<Input>,
    pub disk: Disk,
    /// The blobs.
    pub blob_store: BlobStore,
    pub slots: Vec<Slot>,
    /// While above 0, no task can be started.
    pub sick: u32,
    /// Current fetches by number.
    pub fetches: BTreeMap<u64, Fetch>,
    /// The nodes to which this one should be connected, unless that is all.
    pub contacts: BTreeSet<usize>,
    /// Jobs with damaged blobs that nobody has noticed yet.
    pub rotten: BTreeSet<JobId>,
    /// Facts on this disk whose blobs were damaged at any time.
    pub decayed: BTreeSet<filch_types::FactId>,
    /// Facts on this disk whose rows were damaged at any time.
    pub perished: BTreeSet<filch_types::FactId>,
    /// Damaged facts that were dropped, before the core has read the rest.
    pub untold: BTreeMap<JobId, BTreeSet<filch_types::FactId>>,
}

impl Host {
    /// Returns whether the core runs, paused or not.
    pub fn is_up(&self) -> bool {
        self.node.is_some()
    }
    /// Returns whether the row or a blob of a fact was ever damaged here.
    pub fn lost(&self, fact: &filch_types::FactId) -> bool {
        self.decayed.contains(fact) || self.perished.contains(fact)
    }
    /// Returns whether a fact is on this disk, or was until it was damaged.
    pub fn ever_had(&self, job: JobId, fact: &filch_types::FactId) -> bool {
        self.lost(fact) || self.disk.image.has_fact(job, fact)
    }
    /// Returns whether the tasks of the node are stopped.
    pub fn suspended(&self) -> bool {
        self.paused.is_some_and(|p| p.suspend)
    }
    /// Returns whether blobs that facts of a job name are being fetched.
    pub fn fetches_facts(&self, job: JobId) -> bool {
        self.fetches.values().any(|f| f.job == job && matches!(f.what, FetchFor::Blobs(_)))
    }
    /// Returns the number of launches in the slots, running or waiting.
    pub fn launches(&self) -> usize {
        self.slots.iter().map(|s| s.queue.len() + usize::from(s.now.is_some())).sum()
    }
}
