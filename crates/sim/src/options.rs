//! The options of a run. A seed and a profile determine one value of [`Options`], which a failing
//! run prints.

use filch_core::Timing;
use filch_types::Resources;
use filch_types::manifest::EdgeKind;
use serde::{Deserialize, Serialize};

use crate::fault::Planned;

/// A family of runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Profile {
    /// No faults. Exact numbers of executions are checked.
    FaultFree,
    /// Nodes crash and restart with their disks intact.
    Crash,
    /// Two nodes with all faults.
    Minimal,
    /// Random nodes, links, jobs and faults. Each run leaves out random classes of faults.
    Swarm,
    /// Disks are wiped, damaged, or lose power during a write, while copies are made over slow
    /// links.
    Disks,
    /// As `Swarm`, with hostile peers that have the cluster key, and with pairs of nodes that never
    /// reach each other.
    Hostile,
    /// More copies are lost than the protocol promises to survive. Only rules that still hold are
    /// checked.
    OverBudget,
    /// Many nodes and few faults.
    Scale,
    /// Equal jobs that keep all slots busy, and a short one behind them. In half of the runs, nodes crash.
    Shares,
}

impl Profile {
    /// Returns the name for the command line.
    pub fn name(self) -> &'static str {
        match self {
            Profile::FaultFree => "fault-free",
            Profile::Crash => "crash",
            Profile::Minimal => "minimal",
            Profile::Swarm => "swarm",
            Profile::Disks => "disks",
            Profile::Hostile => "hostile",
            Profile::OverBudget => "over-budget",
            Profile::Scale => "scale",
            Profile::Shares => "shares",
        }
    }
    /// Returns the profile with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|p| p.name() == name)
    }
    /// All profiles.
    pub const ALL: [Profile; 9] = [
        Profile::FaultFree,
        Profile::Crash,
        Profile::Minimal,
        Profile::Swarm,
        Profile::Disks,
        Profile::Hostile,
        Profile::OverBudget,
        Profile::Scale,
        Profile::Shares,
    ];
}

/// A node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NodeOptions {
    /// Number of tasks that the node runs at once.
    pub slots: u16,
    /// Number of the machine. Several nodes may share one.
    pub machine: u32,
    /// True if the node can run the jobs.
    pub able: bool,
    /// Time of the first start.
    pub start_us: u64,
    /// Millionths by which the node's clock runs too fast.
    pub clock_ppm: i32,
    /// Time that the node's clock shows at its start.
    pub clock_us: u64,
    /// Speed of the slots in per cent of normal.
    pub speed_pct: u32,
    /// What the node has for its tasks, besides its slots.
    pub has: Resources,
    /// Exit code with which every task fails here at once, unless it is divisible: 127 if the node
    /// lacks the program.
    pub fails: Option<i32>,
}

/// The network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LinkOptions {
    /// Lowest latency of a pair of nodes, one way.
    pub near_us: u64,
    /// Highest latency of a pair of nodes, one way.
    pub far_us: u64,
    /// Mean additional latency of a message.
    pub jitter_us: u64,
    /// Messages per million that take `spike_us` longer.
    pub spike_ppm: u32,
    /// Additional latency of these messages.
    pub spike_us: u64,
    /// Messages per million that are lost.
    pub loss_ppm: u32,
    /// One-way messages and requests per million that arrive twice.
    pub dup_ppm: u32,
    /// Bytes per second of a blob transfer.
    pub blob_bytes_per_s: u64,
    /// Pairs of nodes per million that can never connect.
    pub unreachable_ppm: u32,
    /// Gossip messages per million that do not reach a peer.
    pub gossip_loss_ppm: u32,
    /// Mean latency of gossip.
    pub gossip_us: u64,
    /// Highest time until a dial succeeds.
    pub dial_us: u64,
}

/// The disks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DiskOptions {
    /// Lowest time of a commit.
    pub commit_us: u64,
    /// Mean additional time of a commit.
    pub jitter_us: u64,
    /// Maximum number of groups in one transaction.
    pub group: usize,
    /// True if unfinished groups survive a crash independently of each other, instead of in order.
    pub independent: bool,
    /// True if single records of a surviving unfinished group may be torn. Such records fail their
    /// check and are dropped at the start.
    pub torn: bool,
    /// Interval of the images to which a disk may roll back.
    pub image_us: u64,
}

impl Default for NodeOptions {
    /// A node with one slot.
    fn default() -> Self {
        Self {
            slots: 1,
            machine: 0,
            able: true,
            start_us: 0,
            clock_ppm: 0,
            clock_us: 1_000_000,
            speed_pct: 100,
            has: Resources::default(),
            fails: None,
        }
    }
}

impl Default for LinkOptions {
    /// A quiet LAN.
    fn default() -> Self {
        Self {
            near_us: 100,
            far_us: 400,
            jitter_us: 30,
            spike_ppm: 0,
            spike_us: 0,
            loss_ppm: 0,
            dup_ppm: 0,
            blob_bytes_per_s: 100_000_000,
            unreachable_ppm: 0,
            gossip_loss_ppm: 0,
            gossip_us: 1_000,
            dial_us: 10_000,
        }
    }
}

impl Default for DiskOptions {
    /// A reliable SSD.
    fn default() -> Self {
        Self {
            commit_us: 2_000,
            jitter_us: 500,
            group: 1_000,
            independent: false,
            torn: false,
            image_us: 0,
        }
    }
}

/// The running time of a task, in microseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Duration {
    /// Always the same.
    Fixed(u64),
    /// Uniformly distributed between two values.
    Uniform(u64, u64),
    /// Roughly exponentially distributed, with this mean.
    Tail(u64),
}

/// The result of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Leaves {
    /// No output.
    Nothing,
    /// Output of this many bytes, contained in the result.
    Inline(u16),
    /// A blob of this many bytes.
    Blob(u64),
}

/// The behaviour of the tasks of a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Work {
    /// Running time of a task.
    pub takes: Duration,
    /// Executions per million that take `straggle` times as long.
    pub straggle_ppm: u32,
    /// Factor by which these executions take longer.
    pub straggle: u32,
    /// Tasks per million that fail at every attempt.
    pub broken_ppm: u32,
    /// Executions per million that fail.
    pub flaky_ppm: u32,
    /// Index of a task that takes its node down.
    pub poison: Option<u32>,
    /// Result of a task.
    pub leaves: Leaves,
    /// True if tasks get the blobs that those before them left.
    pub fed: bool,
    /// True if every execution has a different result.
    pub varies: bool,
    /// True if stragglers may get a second attempt at the same time.
    pub speculate: bool,
    /// A tree of the UTS benchmark that each task counts. The tasks are then divisible, and only
    /// `unit_us` determines their time.
    pub tree: Option<String>,
    /// Time of one unit of a divisible task, which is a node of its tree.
    pub unit_us: u64,
}

impl Default for Work {
    fn default() -> Self {
        Self {
            takes: Duration::Fixed(10_000),
            straggle_ppm: 0,
            straggle: 1,
            broken_ppm: 0,
            flaky_ppm: 0,
            poison: None,
            leaves: Leaves::Nothing,
            fed: false,
            varies: false,
            speculate: true,
            tree: None,
            unit_us: 10,
        }
    }
}

/// A step of tasks of a planned job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StepPlan {
    /// Number of tasks.
    pub tasks: u32,
    /// Length of each task's own input blob. Without it, the step is an array.
    pub item_bytes: Option<u64>,
    /// Lengths of the input blobs that all tasks share.
    pub inputs: Vec<u64>,
    /// Steps that must end before.
    pub needs: Vec<(u16, EdgeKind)>,
    /// Number of further attempts after a failure.
    pub retries: u16,
    /// What each task needs of its node.
    pub resources: Resources,
}

/// A later action of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    /// Cancels the job.
    Cancel,
    /// Deletes the job.
    Delete,
    /// Reads the job's progress.
    Watch,
}

/// A job that a client submits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct JobPlan {
    /// Time of the submit.
    pub at: u64,
    /// Node to which the job is submitted.
    pub node: usize,
    /// Number of copies requested.
    pub copies: Option<u8>,
    /// True if a person waits for the results.
    pub attended: bool,
    /// The steps of tasks.
    pub steps: Vec<StepPlan>,
    /// Behaviour of the tasks.
    pub work: Work,
    /// Later actions, each with its delay after the job was accepted and the node that is asked.
    pub then: Vec<(u64, usize, Action)>,
}

impl JobPlan {
    /// Creates an array of tasks of `task_us` each, submitted to node 0 at the start.
    pub fn array(tasks: u32, task_us: u64) -> Self {
        Self {
            steps: vec![StepPlan { tasks, ..StepPlan::default() }],
            work: Work { takes: Duration::Fixed(task_us), ..Work::default() },
            ..Self::default()
        }
    }
    /// Creates one divisible task that counts a UTS tree with `unit_us` per node, submitted to node
    /// 0 at the start.
    pub fn tree(name: &str, unit_us: u64) -> Self {
        Self {
            steps: vec![StepPlan { tasks: 1, ..StepPlan::default() }],
            work: Work { tree: Some(name.to_owned()), unit_us, ..Work::default() },
            ..Self::default()
        }
    }
    /// Returns the number of tasks.
    pub fn total(&self) -> u32 {
        self.steps.iter().map(|g| g.tasks).sum()
    }
}

/// The options of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// Seed of all randomness.
    pub seed: u64,
    /// Family of the run, which selects the checks.
    pub profile: Profile,
    pub nodes: Vec<NodeOptions>,
    /// The network.
    pub link: LinkOptions,
    pub disk: DiskOptions,
    /// Launches per million that bounce for no reason.
    pub bounce_ppm: u32,
    /// The protocol's r: the number of copies of each result.
    pub result_copies: u8,
    /// Time limits of the protocol.
    pub timing: Timing,
    pub jobs: Vec<JobPlan>,
    pub faults: Vec<Planned>,
    /// Time at which faults end and the remaining nodes go on alone.
    pub faults_until: u64,
    /// Time that these nodes may take to finish everything.
    pub settle_us: u64,
    /// Number of these nodes beyond those that are needed.
    pub core_extra: usize,
    /// True if every connection keeps the order of its messages.
    pub in_order: bool,
    /// The number of random peers of each node in a cluster too large for a full mesh. Nodes
    /// connect to others on demand. Without it, all nodes are connected.
    pub overlay: Option<u16>,
    /// The amount of checking.
    pub checks: Checks,
}

/// The amount of checking.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Checks {
    /// All rules of the profile: events when they happen, the whole world once a virtual second.
    All,
    /// As `All`, with the whole world after every event. Ten to thirty times slower.
    Each,
    /// Only rules whose checks cost the same with ten nodes and with ten thousand. The whole world
    /// is checked every minute and at the end.
    Cheap,
}

impl Options {
    /// Returns options for a quiet LAN of `nodes` nodes with `slots` slots each, without jobs and
    /// faults.
    pub fn calm(seed: u64, nodes: usize, slots: u16) -> Self {
        Self {
            seed,
            nodes: (0..nodes)
                .map(|n| NodeOptions { slots, machine: n as u32, ..NodeOptions::default() })
                .collect(),
            ..Self::default()
        }
    }
}

/// Number of random peers of a node in a large cluster.
const DEGREE: u16 = 16;

impl Options {
    /// Returns options for a cluster of thousands of nodes without faults: each node has a few
    /// random neighbours and connects to others on demand, the protocol's periods are those for
    /// large clusters, and only cheap checks are on.
    pub fn large(seed: u64, nodes: usize, slots: u16) -> Self {
        let calm = Self::calm(seed, nodes, slots);
        Self {
            overlay: (nodes > 2 * usize::from(DEGREE)).then_some(DEGREE),
            timing: Timing::large(),
            checks: Checks::Cheap,
            link: LinkOptions { dial_us: 2_000_000, ..calm.link },
            ..calm
        }
    }
}

impl Default for Options {
    /// A quiet LAN without nodes, jobs and faults.
    fn default() -> Self {
        Self {
            seed: 0,
            profile: Profile::FaultFree,
            nodes: Vec::new(),
            link: LinkOptions::default(),
            disk: DiskOptions::default(),
            bounce_ppm: 0,
            result_copies: 2,
            timing: Timing::default(),
            jobs: Vec::new(),
            faults: Vec::new(),
            faults_until: 1_000_000,
            settle_us: 300_000_000,
            core_extra: usize::MAX,
            in_order: false,
            overlay: None,
            checks: Checks::All,
        }
    }
}
