//! The simulated world: virtual time, one queue of events, and real core nodes.

mod checks;
mod events;
mod process;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use filch_core::{FetchId, LaunchId, Output};
use filch_functions::Kinds;
use filch_types::{BlobId, JobId, MachineId, NodeId, StoreId};

use crate::clients::Clients;
use crate::clock::Clock;
use crate::digest::Digest;
use crate::divide::Divided;
use crate::fault::{Fault, Skipped};
use crate::history::History;
use crate::host::{Host, Slot};
use crate::hostile::Hostile;
use crate::known::Known;
use crate::model::Links;
use crate::names::Names;
use crate::net::Net;
use crate::options::{NodeOptions, Options};
use crate::oracle::{self, Oracles, Violation};
use crate::programs::Programs;
use crate::rng::Dice;
use crate::timeline::Mark;

pub(crate) use events::{Do, Ev};

/// Counters of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Number of events.
    pub events: u64,
    /// One-way messages sent.
    pub messages: u64,
    /// Requests sent.
    pub requests: u64,
    /// Summaries published.
    pub gossips: u64,
    /// Groups of records committed.
    pub commits: u64,
    /// Blobs transferred between nodes.
    pub blobs: u64,
    /// Number of faults that took place.
    pub faults: u64,
    /// Tasks stolen.
    pub stolen: u64,
    /// Tasks that stewards took back from lost nodes.
    pub reclaimed: u64,
    /// Stragglers that got a second attempt.
    pub copied: u64,
}

/// The random streams that do not belong to a model.
pub(crate) struct Streams {
    pub churn: Dice,
    pub disk: Dice,
    pub blobs: Dice,
    pub exec: Dice,
    pub tasks: Dice,
    pub commits: Dice,
    pub split: Dice,
    pub net: Dice,
    pub overlay: Dice,
    pub clients: Dice,
    pub rows: Dice,
}

/// The simulated cluster.
pub struct World {
    /// Virtual microseconds since the start.
    pub now: u64,
    /// The options from which the world was made.
    pub options: Options,
    /// The nodes with their machines.
    pub hosts: Vec<Host>,
    /// All manifests and facts.
    pub known: Known,
    /// The events that the oracles need later.
    pub history: History,
    pub stats: Stats,
    /// True after faults have ended. All running nodes must then make progress.
    pub settling: bool,
    /// The first rule that was broken.
    pub violation: Option<Violation>,
    pub clients: Clients,
    /// Number of planned faults that could not take place.
    pub refused: Vec<Skipped>,
    /// Time that a fault waits until it can take place.
    pub(crate) fault_patience_us: u64,
    names: Names,
    pub(crate) queue: crate::queue::Queue<Ev>,
    pub(crate) net: Net,
    pub(crate) hostile: Hostile,
    pub(crate) links: Links,
    pub(crate) programs: Programs,
    pub(crate) streams: Streams,
    pub(crate) kinds: Kinds,
    pub(crate) divided: BTreeMap<(usize, LaunchId), Divided>,
    pub(crate) ends_early: BTreeSet<(usize, LaunchId)>,
    /// Current faults that end by themselves.
    pub(crate) active: BTreeSet<usize>,
    pub(crate) next_number: u64,
    /// Jobs that nobody kept when the nodes were asked for all jobs.
    pub(crate) kept_by_nobody: BTreeSet<JobId>,
    oracles: Oracles,
    digest: Digest,
    deep: bool,
    trace: Option<VecDeque<String>>,
    /// What happens to nodes and jobs, with the times, if that is recorded for a timeline.
    pub(crate) chronicle: Option<Vec<(u64, Mark)>>,
    outputs: Vec<Output>,
}

/// Maximum number of lines in a trace. The oldest are dropped.
pub const TRACE_LINES: usize = 200_000;

fn node_id(seed: u64, n: usize) -> NodeId {
    NodeId(BlobId::of(format!("node {seed} {n}").as_bytes()).0)
}

impl World {
    /// Creates a world in the state before its first event.
    pub fn new(options: Options) -> Self {
        let seed = options.seed;
        let stream = |name| Dice::stream(seed, name);
        let mut world = Self {
            now: 0,
            links: Links::new(options.link.clone(), seed),
            programs: Programs::default(),
            streams: Streams {
                churn: stream("churn"),
                disk: stream("disk"),
                blobs: stream("blobs"),
                exec: stream("exec"),
                tasks: stream("executors"),
                commits: stream("disks"),
                split: stream("split"),
                net: stream("net"),
                overlay: stream("overlay"),
                clients: stream("clients"),
                rows: stream("rows that rot"),
            },
            oracles: oracle::all(&options),
            names: Names::new(options.nodes.len()),
            options,
            hosts: Vec::new(),
            known: Known::default(),
            history: History::default(),
            stats: Stats::default(),
            settling: false,
            violation: None,
            clients: Clients::default(),
            refused: Vec::new(),
            fault_patience_us: 0,
            queue: crate::queue::Queue::default(),
            net: Net::default(),
            hostile: Hostile::new(seed),
            kinds: Kinds::builtin(),
            divided: BTreeMap::new(),
            ends_early: BTreeSet::new(),
            active: BTreeSet::new(),
            next_number: 0,
            kept_by_nobody: BTreeSet::new(),
            digest: Digest::default(),
            deep: false,
            trace: None,
            chronicle: None,
            outputs: Vec::new(),
        };
        for n in 0..world.options.nodes.len() {
            world.add_host(n);
        }
        world.draw_overlay();
        for plan in 0..world.options.jobs.len() {
            let at = world.options.jobs[plan].at;
            world.queue.push(at, Ev::Submit { plan });
        }
        if world.options.faults.iter().any(|p| matches!(p.fault, Fault::Hostile { .. })) {
            world.hostile.listen();
        }
        for fault in 0..world.options.faults.len() {
            let at = world.options.faults[fault].at;
            world.queue.push(at, Ev::Fault(fault));
        }
        world
    }

    fn add_host(&mut self, n: usize) {
        let options: NodeOptions = self.options.nodes[n].clone();
        let id = node_id(self.options.seed, n);
        let mut machine = [0; 16];
        machine[..4].copy_from_slice(&options.machine.to_le_bytes());
        self.queue.push(options.start_us, Ev::Start(n));
        if self.options.disk.image_us > 0 {
            self.queue.push(options.start_us + self.options.disk.image_us, Ev::Image(n));
        }
        self.names.insert(id, n);
        self.hosts.push(Host {
            id,
            machine: MachineId(machine),
            store: StoreId(self.streams.churn.bytes()),
            clock: Clock::new(0, options.clock_us, options.clock_ppm),
            slots: vec![Slot::default(); usize::from(options.slots)],
            options,
            ..Host::default()
        });
    }

    /// Starts to keep trace lines.
    pub fn trace_on(&mut self) {
        self.trace = Some(VecDeque::new());
    }
    /// Makes the digest include every field of every event, and the state of all nodes at each check,
    /// which is slow.
    pub fn deep_digest(&mut self) {
        self.deep = true;
    }
    /// Returns the trace lines.
    pub fn trace(&self) -> impl Iterator<Item = &str> {
        self.trace.iter().flatten().map(String::as_str)
    }
    /// Returns the digest of all events so far.
    pub fn digest(&self) -> u64 {
        self.digest.value()
    }
    /// Returns the machine of a node.
    pub fn host_of(&self, id: &NodeId) -> Option<usize> {
        self.names.get(id)
    }
    pub(crate) fn number(&mut self) -> u64 {
        self.next_number += 1;
        self.next_number
    }
    pub(crate) fn after(&mut self, delay: u64, event: Ev) {
        self.queue.push(self.now.saturating_add(delay), event);
    }
    /// Schedules an event of the current process of a machine.
    pub(crate) fn later(&mut self, h: usize, delay: u64, what: Do) {
        self.after(delay, Ev::Process { host: h, life: self.hosts[h].life, what });
    }
    pub(crate) fn note(&mut self, line: impl FnOnce() -> String) {
        let Some(trace) = &mut self.trace else { return };
        if trace.len() >= TRACE_LINES {
            trace.pop_front();
        }
        let (s, us) = (self.now / 1_000_000, self.now % 1_000_000);
        trace.push_back(format!("{s:4}.{us:06} {}", line()));
    }
    pub(crate) fn info(&self, job: JobId) -> Option<Arc<crate::known::JobInfo>> {
        self.known.jobs.get(&job).cloned()
    }
    pub(crate) fn fetch_number(&mut self) -> (u64, FetchId) {
        let n = self.number();
        (n, FetchId(n))
    }
}
