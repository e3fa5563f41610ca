//! How each task runs.

use clap::Args;
use filch_client::{JobBuilder, needs};
use filch_types::limits::MAX_RETRIES;
use filch_types::manifest::{Step, Timeout};
use filch_types::resources::Nodes;
use filch_types::{Mode, Resources};

use super::SELDOM;
use crate::commands::shell_context;
use crate::plan::{Names, PlanError};

const NEEDS: &str = "What a task needs";

/// Options of each task. In a job file, their long names are keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
pub(crate) struct TaskOptions {
    /// Input file or directory, copied to the node that runs the task; {in} is its path there
    /// [repeatable: {in2}, …]. PATH=NAME gives it another name there; patterns as in 'logs/*.log'; with ?
    /// in front, as in '?cache/', if it may be missing
    #[arg(short, long = "input", value_name = "PATH")]
    pub(crate) inputs: Vec<String>,
    /// Output file or directory, copied back from that node; {out} is its path there [repeatable:
    /// {out2}, …]. `results/` if several tasks add to it; patterns as in 'plots/*.png'; with ? in
    /// front, as in '?log.txt', if it may be missing
    #[arg(short, long = "output", value_name = "PATH")]
    pub(crate) outputs: Vec<String>,
    /// Set a variable in the task's environment, to a text that may have placeholders; NAME alone passes on
    /// the one that is set here [repeatable], and `_` all that are exported. Those that the command or its script names, as in
    /// $REF, are passed on without it
    #[arg(long, value_name = "NAME[=VALUE]")]
    pub(crate) env: Vec<String>,
    /// Run a Rust function that the nodes have under this name, with the words as arguments: noop,
    /// sleep, spin, fail, hash, or uts, which counts a tree and is split between nodes while it
    /// runs
    #[arg(long, alias = "handler", value_name = "NAME", help_heading = SELDOM)]
    pub(crate) function: Option<String>,
    /// Start this program once in each slot, and give it one task after another, with the words as
    /// their arguments: for programs that take long to start. See docs/workers.md for the protocol
    #[arg(
        long,
        value_name = "COMMAND",
        conflicts_with = "function",
        help_heading = SELDOM
    )]
    pub(crate) worker: Option<String>,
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
    /// Returns the job that gives these words to a function or a worker, unless they are a command.
    pub(crate) fn program(&self, words: &[String]) -> Option<JobBuilder> {
        let function = self.function.as_ref().map(|name| JobBuilder::function(name, words));
        function.or(self.worker.as_ref().map(|line| JobBuilder::worker(line, words)))
    }

    /// Returns true if the words are a command.
    pub(crate) fn is_command(&self) -> bool {
        self.function.is_none() && self.worker.is_none()
    }

    /// Adds the options to a job. `names` are what placeholders can name, unless it is a single command.
    pub(crate) fn write(
        &self,
        mut job: JobBuilder,
        names: Option<&Names>,
    ) -> Result<JobBuilder, PlanError> {
        let file = |path: &String| names.map_or(Ok(path.clone()), |names| names.resolve_file(path));
        job =
            self.inputs.iter().try_fold(job, |job, path| file(path).map(|path| job.input(path)))?;
        job = self
            .outputs
            .iter()
            .try_fold(job, |job, path| file(path).map(|path| job.output(path)))?;
        for variable in &self.env {
            job = match (variable.split_once('='), names) {
                (Some((name, value)), Some(names)) => job.variable(name, names.resolve(value)?),
                (Some((name, value)), None) => job.variable(name, value),
                _ if variable == "_" => shell_context::set(job, shell_context::environment(false)),
                _ if shell_context::is_function(variable) => job,
                _ => job.env(
                    variable,
                    crate::commands::shell_context::exported(variable)
                        .ok_or_else(|| PlanError::Env(variable.clone()))?,
                ),
            };
        }
        Ok(job.each(|step| self.set(step)))
    }

    fn set(&self, step: &mut Step) {
        step.retries = self.retries.unwrap_or(0);
        step.limits.timeout = self.timeout;
        step.limits.speculate = !self.no_speculation;
        step.launch.nice = self.nice.unwrap_or(0);
        step.launch.umask = self.umask.or(step.launch.umask);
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
