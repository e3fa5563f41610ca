//! Manifests: the immutable description of a job, signed by its owner. A manifest is small whatever
//! the number of tasks.

mod data;
mod program;
mod rules;

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::codec::{self, CodecError};
use crate::halt::Halt;
use crate::ids::{BlobId, BlobRef, JobId, NodeId, Nonce};
use crate::items::{Item, Reader};
use crate::limits;
use crate::mode::Mode;
use crate::output::Output;
use crate::ranges::Range;
use crate::resources::{Nodes, Resources};
use crate::sign::{Keyring, Sig};
use crate::template::Template;
pub use data::{DATA_DIR, NamedData};
pub use program::{FUNCTION, Launch, Program, Reduce};
pub use rules::ManifestError;
use rules::rule;

/// An input file of a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct InFile {
    /// Normalised path relative to the task's directory. With a `/` at its end it names a
    /// directory, and the blob holds its packed content (`paths::place`).
    pub path: String,
    /// Id of the file's content.
    pub blob: BlobId,
    /// Length in bytes.
    pub len: u64,
    /// Permission bits of the file.
    #[serde(default)]
    pub mode: Mode,
    /// True if the file had another path in the submitter's directory, so that what is there under `path`
    /// is another file.
    #[serde(default)]
    pub moved: bool,
}

impl InFile {
    /// Returns the blob with the file's content.
    pub fn content(&self) -> BlobRef {
        BlobRef { id: self.blob, len: self.len }
    }
}

/// The tasks of a step, in a compact form.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Generator {
    /// One task without values.
    #[default]
    Once,
    /// `count` tasks; task `i` has the value `first + i * step`.
    Array {
        /// Value of the first task.
        first: i64,
        /// Distance between values.
        step: i64,
        /// Number of tasks.
        count: u32,
    },
    /// Tasks with explicit values and inputs, packed into a blob (`items`).
    Items {
        /// The packed list.
        list: BlobId,
        /// Length in bytes.
        len: u64,
        /// Number of tasks.
        count: u32,
    },
}

impl Generator {
    /// Returns the blob with explicit values, if there are any.
    pub fn list(&self) -> Option<BlobRef> {
        match *self {
            Generator::Items { list, len, .. } => Some(BlobRef { id: list, len }),
            Generator::Once | Generator::Array { .. } => None,
        }
    }
    /// Returns the number of tasks.
    pub fn count(&self) -> u32 {
        match self {
            Generator::Once => 1,
            Generator::Array { count, .. } | Generator::Items { count, .. } => *count,
        }
    }
    /// Returns the data of the task with this number in the step. `list` is the one that
    /// [`Generator::list`] names.
    pub fn item<B: AsRef<[u8]>>(
        &self,
        list: Option<&Reader<B>>,
        number: u32,
    ) -> Result<Item, CodecError> {
        let values = match (self, list) {
            (_, Some(list)) => return list.get(number),
            (Generator::Array { first, step, .. }, None) => {
                vec![first.saturating_add(step.saturating_mul(i64::from(number))).to_string()]
            }
            (Generator::Once | Generator::Items { .. }, None) => Vec::new(),
        };
        Ok(Item { values, ..Item::default() })
    }
}

/// Standard input of a program.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum Stdin {
    /// Standard input is empty.
    #[default]
    Empty,
    /// Every read fails, for programs that must not take an empty input for the real one.
    Unreadable,
    /// Standard input is the last input file of the task, which is not put into its directory.
    Input,
}

impl Step {
    /// Creates a step of one task without values that runs this program.
    pub fn new(program: Program) -> Self {
        Self {
            name: MAIN.into(),
            tasks: Generator::Once,
            program,
            launch: Launch::default(),
            env: Vec::new(),
            inputs: Vec::new(),
            shared_inputs: Vec::new(),
            outputs: Vec::new(),
            internal: false,
            limits: TaskLimits::default(),
            retries: 0,
            needs: Vec::new(),
            resources: Resources::default(),
            nodes: Nodes::default(),
        }
    }
    /// Returns whether not every node can run the tasks that runs their program.
    pub fn is_choosy(&self) -> bool {
        !self.resources.is_plain() || self.nodes != Nodes::default()
    }
    /// Returns how to join the tallies of the parts, if the step is divisible.
    pub fn reduce(&self) -> Option<&[Reduce]> {
        match &self.program {
            Program::Divisible { reduce, .. } => Some(reduce),
            _ => None,
        }
    }
}

/// The way in which a step waits for another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum EdgeKind {
    /// Every task waits for all tasks of the other step.
    #[default]
    All,
    /// Task `i` waits for task `i` of the other step.
    Elementwise,
}

/// A dependency between steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Edge {
    /// Index of the step to wait for. Always an earlier one, so there are no cycles.
    #[serde(alias = "group")]
    pub step: u16,
    /// The way of waiting.
    #[serde(default)]
    pub kind: EdgeKind,
    /// True if the tasks get the output files of those that they wait for, under the same paths.
    #[serde(default)]
    pub files: bool,
}

/// Limits of an attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields)]
pub struct TaskLimits {
    /// Maximum running time, if there is one.
    pub timeout: Option<Timeout>,
    /// Time between SIGTERM and SIGKILL in milliseconds.
    pub grace_ms: u32,
    /// True if an attempt that takes much longer than the others of its step may get a second one
    /// on another node near the end of the job, so that two run at once. False for tasks that must
    /// not run twice at the same time.
    pub speculate: bool,
}

impl Default for TaskLimits {
    fn default() -> Self {
        Self { timeout: None, grace_ms: 5000, speculate: true }
    }
}

/// Limits on the tasks of a whole job, in the whole cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields)]
pub struct JobLimits {
    /// Maximum number of tasks that run at once, if there is one.
    pub at_once: Option<u32>,
    /// Minimum time between the starts of two tasks in milliseconds.
    pub delay_ms: u32,
    /// Earlier job whose tasks count for `at_once` and `delay_ms`, too, and those of all jobs that
    /// name it.
    pub with: Option<JobId>,
    /// Condition that ends the job early: `now` or `soon`, which lets running tasks end, and a number
    /// or share of tasks, as in `soon,fail=3`, `now,success=1` or `now,done=50%`.
    #[cfg_attr(feature = "schema", schema(value_type = Option<String>))]
    pub halt: Option<Halt>,
    /// Priority of each step: tasks of those with a higher one start first. Empty if all have the
    /// same.
    pub priorities: Vec<i16>,
}

/// Time limit of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum Timeout {
    /// So many milliseconds.
    Ms(u64),
    /// Percentage of the median time of the step's tasks. Counts once some of them have
    /// succeeded, and only for commands.
    Percent(u32),
}

impl From<Duration> for Timeout {
    fn from(time: Duration) -> Self {
        Timeout::Ms(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
    }
}

/// Name of the only step of a job that is no job file.
pub const MAIN: &str = "main";

/// Tasks that run the same program with different values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Step {
    /// Name of the step, unique in the job.
    #[serde(default)]
    pub name: String,
    /// The tasks and their values.
    #[serde(default)]
    pub tasks: Generator,
    /// The program that each task runs.
    pub program: Program,
    /// The way in which it starts.
    #[serde(default)]
    pub launch: Launch,
    /// Environment variables in addition to the few that every task has. Those of commands may have
    /// placeholders.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schema(value_type = Vec<(String, String)>))]
    pub env: Vec<(String, Template)>,
    /// Input files of every task.
    #[serde(default)]
    pub inputs: Vec<InFile>,
    /// Which large file each task reads, in the order of the tasks; empty if no two read the same.
    #[serde(default)]
    pub shared_inputs: Vec<SharedInput>,
    /// Outputs that every task leaves, relative to its directory: a file or directory (`log.txt`), a
    /// directory that exists from the start and to which several tasks may add (`results/`), or all
    /// paths that match a pattern (`plots/*.png`). A `?` in front marks an output that may be
    /// missing.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schema(value_type = Vec<String>))]
    pub outputs: Vec<Output>,
    /// True if the output files are only for later steps and stay on the nodes.
    #[serde(default)]
    pub internal: bool,
    /// Limits of an attempt.
    #[serde(default)]
    pub limits: TaskLimits,
    /// Number of further attempts after the task itself failed.
    #[serde(default)]
    pub retries: u16,
    /// Steps that must end before.
    #[serde(default)]
    pub needs: Vec<Edge>,
    /// What each task needs of its node while it runs.
    #[serde(default)]
    pub resources: Resources,
    /// Nodes on which the tasks may run.
    #[serde(default)]
    pub nodes: Nodes,
}

/// Tasks in a row that read the same large file. A hint: nodes get tasks whose files they have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct SharedInput {
    /// Number of tasks.
    pub tasks: u32,
    /// Number that the job gives the file.
    pub file: u32,
}

/// A job as a client describes it, without owner and replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct JobSpec {
    /// Name of the job.
    #[serde(default)]
    pub name: String,
    /// Whoever started the job: a person, or one run of a program. Jobs of one priority share the cluster equally
    /// between the accounts of each node, and then between the jobs of each account.
    #[serde(default)]
    pub account: String,
    /// The program whose calls the tasks are, such as `sweep.py`; empty for other jobs. Lists show all its calls as one.
    #[serde(default)]
    pub program: String,
    /// Jobs with a higher priority run first.
    #[serde(default)]
    pub priority: i16,
    /// True if a person waits for the results, which then come sooner and in smaller result batches.
    #[serde(default)]
    pub attended: bool,
    /// The steps. Task indices run through them in order.
    #[serde(alias = "groups")] // Older nodes say this.
    pub steps: Vec<Step>,
    /// Total size of all input blobs, item lists included, for the display of progress.
    #[serde(default)]
    pub closure_bytes: u64,
    /// Number of all input blobs, item lists included, for the display of progress.
    #[serde(default)]
    pub closure_blobs: u32,
    /// Jobs that must succeed before any task of this one starts. If one of them ends in another way,
    /// this job is cancelled.
    #[serde(default)]
    pub after: Vec<JobId>,
    /// True if those jobs may end in any way.
    #[serde(default)]
    pub after_any: bool,
    /// Limits on the tasks of the whole job, if there are any.
    #[serde(default)]
    pub limits: Option<JobLimits>,
    /// Present if the job only keeps its input, under a name.
    #[serde(default)]
    pub data: Option<NamedData>,
    /// Nodes that have inputs of the job already, such as named data, or an earlier version of them.
    #[serde(default)]
    pub sources: Vec<NodeId>,
}

impl JobSpec {
    /// Returns whether so many free bytes hold the inputs of an average task and its copies of them, but not those of all tasks.
    pub fn fits_task_by_task(&self, free: u64) -> bool {
        let shared = self.steps.iter().flat_map(|step| &step.inputs);
        let shared = shared.fold(0u64, |sum, file| sum.saturating_add(file.len));
        let own = self.closure_bytes.saturating_sub(shared) / u64::from(self.total().max(1));
        (shared + own..self.closure_bytes).contains(&(free / 2))
    }

    /// Returns the named data that the job keeps, if it has an earlier version, and that.
    pub fn versions(&self) -> Option<(BlobId, BlobId)> {
        let before = self.data.as_ref()?.before?;
        Some((self.steps.first()?.inputs.first()?.blob, before))
    }

    /// Returns the number of tasks.
    pub fn total(&self) -> u32 {
        self.steps.iter().fold(0u32, |n, g| n.saturating_add(g.tasks.count()))
    }
    /// Returns true if the job is cancelled after a number of failures or successes.
    pub fn halts(&self) -> bool {
        self.limits.as_ref().is_some_and(|limits| limits.halt.is_some())
    }
    /// Returns true if tasks are granted only to free slots, so that none wait in the queue of a
    /// node.
    pub fn is_one_by_one(&self) -> bool {
        let soon = |l: &JobLimits| l.halt.is_some_and(|h| h.soon);
        self.limits.as_ref().is_some_and(|l| l.at_once.is_some() || l.delay_ms > 0 || soon(l))
    }
    /// Returns the indices of the tasks of step `g`.
    pub fn step_range(&self, g: usize) -> Range {
        let lo = self.steps.iter().take(g).fold(0u32, |n, g| n.saturating_add(g.tasks.count()));
        Range::new(lo, lo.saturating_add(self.steps.get(g).map_or(0, |g| g.tasks.count())))
    }
    /// Returns the step of task `index`, with its number and the number of the task in it.
    pub fn locate(&self, index: u32) -> Option<(usize, &Step, u32)> {
        let mut lo = 0u32;
        for (n, g) in self.steps.iter().enumerate() {
            let count = g.tasks.count();
            if index >= lo && index - lo < count {
                return Some((n, g, index - lo));
            }
            lo = lo.checked_add(count)?;
        }
        None
    }
    /// Returns the name of a step, unless it is the only one and has none.
    pub fn step_name(&self, step: usize) -> Option<&str> {
        let name = self.steps.get(step)?.name.as_str();
        (!name.is_empty() && (self.steps.len() > 1 || name != MAIN)).then_some(name)
    }
    /// Cuts a range where steps begin, and returns the step of each part with its number.
    pub fn by_step(&self, tasks: Range) -> impl Iterator<Item = (usize, &Step, Range)> {
        let mut lo = 0u32;
        self.steps.iter().enumerate().filter_map(move |(n, g)| {
            let step = Range::new(lo, lo.saturating_add(g.tasks.count()));
            lo = step.hi;
            let part = step.intersect(tasks);
            (!part.is_empty()).then_some((n, g, part))
        })
    }
    /// Returns true if the output files of a task go to the submitter's directory.
    pub fn delivers(&self, index: u32) -> bool {
        self.locate(index).is_some_and(|(_, step, _)| !step.internal)
    }
}

/// A job in the form that is signed, stored and hashed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The node that submitted the job. Only the owner may pin results.
    pub owner: NodeId,
    /// The client's nonce, which makes a repeated submit the same job.
    pub nonce: Nonce,
    /// Time of the submit by the owner's wall clock, milliseconds since 1970. For display only.
    pub created_ms: u64,
    /// Number of copies of an accepted job.
    pub k: u8,
    /// Number of copies of a visible result.
    pub r: u8,
    /// R: the replicas, submitter first. The list is part of the manifest and never computed from a
    /// view of the cluster.
    pub replicas: Vec<NodeId>,
    /// The description of the job.
    pub spec: JobSpec,
}

/// The exact bytes of a manifest, with its owner's signature.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedManifest {
    /// The output of `codec::encode` for a `Manifest`.
    #[serde(with = "crate::result::bytes")]
    pub bytes: Vec<u8>,
    /// The signature over `bytes`.
    pub sig: Sig,
}

impl SignedManifest {
    /// Signs a manifest as its owner.
    pub fn sign(manifest: &Manifest, keys: &dyn Keyring) -> Result<Self, ManifestError> {
        let bytes = codec::encode(manifest, limits::MAX_MANIFEST)?;
        let sig = keys.sign(&bytes);
        Ok(Self { bytes, sig })
    }
    /// Returns the id of the job.
    pub fn job(&self) -> JobId {
        JobId::of(&self.bytes)
    }
    /// Decodes the manifest and checks its structure, rules and signature.
    pub fn open(&self, keys: &dyn Keyring) -> Result<Manifest, ManifestError> {
        let m: Manifest = codec::decode(&self.bytes, limits::MAX_MANIFEST)?;
        m.spec.check()?;
        let distinct: std::collections::BTreeSet<_> = m.replicas.iter().collect();
        let count = m.replicas.len();
        rule(
            (1..=limits::MAX_REPLICAS).contains(&count) && distinct.len() == count,
            "needs 1 to 8 distinct replicas",
        )?;
        rule(m.replicas.first() == Some(&m.owner), "its owner is not its first replica")?;
        let ordered = 1 <= m.r && m.r <= m.k && usize::from(m.k) <= count;
        rule(ordered, "needs 1 <= r <= k <= number of replicas")?;
        if !keys.verify(m.owner, &self.bytes, &self.sig) {
            return Err(ManifestError::Signature);
        }
        Ok(m)
    }
}
