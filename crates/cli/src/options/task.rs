//! How each task runs.

use clap::Args;
use filch_client::needs;
use filch_types::limits::MAX_RETRIES;
use filch_types::manifest::{Step, Timeout};
use filch_types::resources::Nodes;
use filch_types::{Mode, Resources};

const NEEDS: &str = "What a task needs";
const SELDOM: &str = "Seldom needed";

/// Options of each task. In a job file, their long names are keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
pub(crate) struct TaskOptions {
    /// Repeat a failed task up to this many times
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(..=i64::from(MAX_RETRIES)))]
    pub(crate) retries: Option<u16>,
    /// End a task that takes longer than this, e.g. 90s or 2h; 300% is three times the median of the
    /// tasks that have succeeded
    #[arg(long, value_name = "TIME", value_parser = crate::usage::timeout)]
    timeout: Option<Timeout>,
    /// Give each task so many processors, and say so in FILCH_CPUS, OMP_NUM_THREADS and the like
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..), help_heading = NEEDS)]
    cpus: Option<u16>,
    /// Start a task only where so much memory is free, e.g. 8GB, and end it if it takes more
    #[arg(long, value_name = "SIZE", value_parser = needs::memory, help_heading = NEEDS)]
    mem: Option<u64>,
    /// Give each task so many GPUs, or a part of one such as 0.5, and name them in CUDA_VISIBLE_DEVICES
    #[arg(long, value_name = "N", value_parser = needs::gpus, help_heading = NEEDS)]
    gpus: Option<u32>,
    /// Take so many of a resource that the configuration of a node names, e.g. licence=1 [repeatable]
    #[arg(long, value_name = "NAME=N", value_parser = needs::named, help_heading = NEEDS)]
    resource: Vec<(String, u32)>,
    /// Run only on nodes with this label or name; `a,b` is either, and repeated, all must hold
    #[arg(long, value_name = "LABEL", value_parser = needs::label, help_heading = NEEDS)]
    on: Vec<String>,
    /// Do not run on nodes with this label or name [repeatable]
    #[arg(long, value_name = "LABEL", value_parser = needs::label, help_heading = NEEDS)]
    not_on: Vec<String>,
    /// Start a task only where so much memory is free; it may then take more, unlike with --mem
    #[arg(long, value_name = "SIZE", value_parser = needs::memory, help_heading = SELDOM)]
    memfree: Option<u64>,
    /// Start a task only where no more than this share of the processors is busy, e.g. 80%
    #[arg(long, value_name = "SHARE", value_parser = needs::busy, help_heading = SELDOM)]
    load: Option<u16>,
    /// Let other programs of the node go first: 1 a little, 19 most
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(0..=19), help_heading = SELDOM)]
    nice: Option<u8>,
    /// Take these permissions from new files, as the shell's umask does: 027
    #[arg(long, value_name = "MODE", help_heading = SELDOM)]
    umask: Option<Mode>,
    /// Never start a second attempt of a slow task while the first one runs: for tasks that must
    /// not run twice at once
    #[arg(long, help_heading = SELDOM)]
    no_speculation: bool,
}

impl TaskOptions {
    /// Writes the options into the description of the tasks.
    pub(crate) fn write(&self, step: &mut Step) {
        step.retries = self.retries.unwrap_or(0);
        step.limits.timeout = self.timeout;
        step.limits.speculate = !self.no_speculation;
        step.launch.nice = self.nice.unwrap_or(0);
        step.launch.umask = self.umask;
        step.resources = Resources {
            cpus: self.cpus.unwrap_or(0),
            memory: self.mem.unwrap_or(0),
            memory_free: self.memfree.unwrap_or(0),
            busy: self.load.unwrap_or(0),
            gpu_percent: self.gpus.unwrap_or(0),
            named: self.resource.iter().cloned().collect(),
        };
        step.nodes = Nodes { on: self.on.clone(), not_on: self.not_on.clone() };
    }
}
