//! The format of scenario files. Every table refuses unknown keys.

use crate::fault::Malice;
use crate::options::Action;
use serde::Deserialize;
use toml::Spanned;

use super::units::{Between, Rate, Share, Size, Takes, Time, Who};

/// A scenario file.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct File {
    #[serde(default)]
    pub about: String,
    #[serde(default)]
    pub seed: u64,
    pub limit: Option<Time>,
    pub cluster: Cluster,
    #[serde(default)]
    pub network: Network,
    #[serde(default)]
    pub disk: DiskTable,
    #[serde(default)]
    pub protocol: Protocol,
    #[serde(default, rename = "job")]
    pub jobs: Vec<Spanned<Job>>,
    #[serde(default, rename = "fault")]
    pub faults: Vec<Spanned<OneFault>>,
    pub churn: Option<Spanned<Churn>>,
    #[serde(default)]
    pub expect: Expect,
}

/// Default time limit in virtual time: an hour.
const LIMIT_US: u64 = 3_600_000_000;

impl File {
    /// Returns the time limit in virtual time.
    pub fn limit(&self) -> u64 {
        self.limit.map_or(LIMIT_US, |l| l.0)
    }
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Cluster {
    pub nodes: Spanned<usize>,
    pub slots: Option<Spanned<u16>>,
    /// Number of random peers of each node, if the cluster is not a full mesh.
    pub peers: Option<Spanned<u16>>,
    #[serde(default, rename = "group")]
    pub groups: Vec<NodeGroup>,
}

/// Additional nodes with other properties.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NodeGroup {
    pub nodes: Spanned<usize>,
    pub slots: Option<Spanned<u16>>,
    pub speed: Option<Spanned<f64>>,
    pub able: Option<bool>,
    pub joins: Option<Between>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Network {
    pub latency: Option<Between>,
    pub jitter: Option<Time>,
    pub spikes: Option<Share>,
    pub spike: Option<Time>,
    pub loss: Option<Share>,
    pub duplicates: Option<Share>,
    pub bandwidth: Option<Rate>,
    pub unreachable: Option<Share>,
    pub gossip_loss: Option<Share>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DiskTable {
    pub commit: Option<Time>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Protocol {
    pub result_copies: Option<Spanned<u8>>,
    pub repair: Option<Spanned<Time>>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Job {
    pub at: Option<Spanned<Time>>,
    pub node: Option<Spanned<Who>>,
    pub tasks: Option<Spanned<u32>>,
    pub item: Option<Size>,
    #[serde(default)]
    pub inputs: Vec<Size>,
    pub retries: Option<Spanned<u16>>,
    #[serde(default, rename = "step")]
    pub steps: Vec<Spanned<JobStep>>,
    pub duration: Option<Spanned<Takes>>,
    pub stragglers: Option<Spanned<Share>>,
    pub straggle: Option<Spanned<u32>>,
    pub broken: Option<Spanned<Share>>,
    pub flaky: Option<Share>,
    pub leaves: Option<Spanned<Size>>,
    pub fed: Option<bool>,
    pub speculate: Option<bool>,
    /// A UTS tree that each task counts. The tasks are then divisible.
    pub tree: Option<Spanned<String>>,
    /// Time of one node of the tree.
    pub unit: Option<Spanned<Time>>,
    pub copies: Option<Spanned<u8>>,
    pub repeat: Option<Spanned<u32>>,
    pub every: Option<Time>,
    #[serde(default)]
    pub then: Vec<Spanned<Then>>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct JobStep {
    pub tasks: Spanned<u32>,
    pub item: Option<Size>,
    #[serde(default)]
    pub inputs: Vec<Size>,
    pub retries: Option<Spanned<u16>>,
    #[serde(default)]
    pub after: Vec<Spanned<u16>>,
    #[serde(default)]
    pub after_each: Vec<Spanned<u16>>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Then {
    pub after: Spanned<Time>,
    pub node: Spanned<Who>,
    #[serde(rename = "do")]
    pub what: Action,
}

/// A fault at a fixed time, or several one after another.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct OneFault {
    pub at: Spanned<Time>,
    pub every: Option<Time>,
    pub crash: Option<Crash>,
    pub pause: Option<Pause>,
    pub cut: Option<Spanned<Cut>>,
    pub loss: Option<Loss>,
    pub disk_full: Option<During>,
    pub bit_rot: Option<At>,
    pub drain: Option<Drain>,
    pub hostile: Option<Hostile>,
    pub leave: Option<At>,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum DiskThen {
    #[default]
    Kept,
    Wiped,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Crash {
    pub node: Spanned<Who>,
    pub down: Time,
    #[serde(default)]
    pub disk: DiskThen,
    #[serde(default)]
    pub power: bool,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Pause {
    pub node: Spanned<Who>,
    #[serde(rename = "for")]
    pub during: Time,
    #[serde(default)]
    pub suspend: bool,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Cut {
    pub side: Spanned<Who>,
    pub from: Option<Spanned<Who>>,
    #[serde(rename = "for")]
    pub during: Time,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Loss {
    pub share: Share,
    #[serde(rename = "for")]
    pub during: Time,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct During {
    pub node: Spanned<Who>,
    #[serde(rename = "for")]
    pub during: Time,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Hostile {
    pub node: Spanned<Who>,
    pub does: Malice,
    #[serde(rename = "for")]
    pub during: Time,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct At {
    pub node: Spanned<Who>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Drain {
    pub node: Spanned<Who>,
    pub back: Option<Time>,
}

/// Crashes at random times.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Churn {
    pub deaths: Spanned<Share>,
    pub from: Option<Time>,
    pub until: Spanned<Time>,
    pub back: Option<Time>,
    #[serde(default)]
    pub disk: DiskThen,
    #[serde(default)]
    pub power: bool,
    pub spare: Option<Spanned<Who>>,
}

/// The expectations. That no rule of the protocol is broken is always expected.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Expect {
    pub done_within: Option<Time>,
    /// Highest ratio of the time to that of the same load without faults, on a network without
    /// losses and delays.
    pub slowdown: Option<Spanned<f64>>,
    pub efficiency: Option<Share>,
    pub busy: Option<Share>,
    pub executions: Option<u64>,
    pub redone: Option<u64>,
    pub failed: Option<u64>,
    pub messages_per_task: Option<f64>,
    pub steals: Option<u64>,
    pub copies_won: Option<u64>,
    pub faults: Option<u64>,
    /// Part of the reason with which a submit was refused.
    pub refused: Option<String>,
}
