//! The configuration of an executor.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use filch_types::NodeId;
use rustix::process::{Resource, Rlimit};

use crate::groups::Groups;
use crate::memory::MemorySource;

/// The settings of an [`crate::Exec`].
#[derive(Clone)]
pub struct ExecConfig {
    /// The directory for attempts, used only by this executor. At the start it is emptied, and
    /// processes of an earlier run in it are killed.
    pub work_dir: PathBuf,
    pub node: NodeId,
    /// Name of the node (`FILCH_NODE`). If empty, the first digits of its id are used.
    pub node_name: String,
    /// Number of tasks that run at once.
    pub slots: u16,
    /// Value of `FILCH_CPUS` for tasks that do not ask for a number of CPUs.
    pub cpus_per_slot: u32,
    /// Environment variables that choose the GPUs of a task, and what they call each GPU.
    pub gpus: Gpus,
    /// Amount of each named resource that the node has, such as licences.
    pub named: BTreeMap<String, u32>,
    /// Program and arguments that lead to [`crate::spawner_main`], such as `[current_exe,
    /// "__spawner"]`. If empty, command tasks cannot run.
    pub spawner: Vec<OsString>,
    /// Socket of the node, for workers that ask it something. They get it in `FILCH_SOCKET`.
    pub socket: PathBuf,
    /// `PATH` of command tasks.
    pub path: String,
    /// Time without tasks after which a slot ends its spawner. The next command task starts a new
    /// one, which takes 2 ms.
    pub rest: Duration,
    /// Time without tasks after which a slot ends its worker.
    pub worker_rest: Duration,
    /// Time that the start of a worker may take before it counts for the time limit of a task.
    pub worker_start: Duration,
    /// Growth of a worker's memory since its first task, in bytes, beyond which it is replaced before
    /// the next task.
    pub worker_growth: u64,
    /// Where the system tells how much memory is free.
    pub memory: MemorySource,
    /// Limits of the system that tasks have instead of those of this process.
    pub limits: Vec<(Resource, Rlimit)>,
    /// Control groups of the spawners.
    pub(crate) groups: Arc<Groups>,
}

/// How programs are told which GPUs of the machine they may use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Gpus {
    /// Variables that take a list such as `0,2`.
    pub variables: &'static [&'static str],
    /// Name of each GPU in these lists.
    pub names: Vec<String>,
    /// Variables that say which GPUs the node may use and how they are counted, with their values. Tasks that ask for none have them, too.
    pub inherited: Vec<(&'static str, String)>,
}

const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

impl ExecConfig {
    /// Returns the default settings: one CPU per slot, the `PATH` of this process, no spawner.
    pub fn new(
        work_dir: impl Into<PathBuf>,
        node: NodeId,
        node_name: impl Into<String>,
        slots: u16,
    ) -> Self {
        Self {
            work_dir: work_dir.into(),
            node,
            node_name: node_name.into(),
            slots,
            cpus_per_slot: 1,
            gpus: Gpus::default(),
            named: BTreeMap::new(),
            spawner: Vec::new(),
            socket: PathBuf::new(),
            path: tasks_path(),
            rest: Duration::from_secs(10),
            worker_rest: Duration::from_secs(60),
            worker_start: Duration::from_secs(60),
            worker_growth: 1024 * 1024 * 1024,
            memory: MemorySource::default(),
            limits: Vec::new(),
            groups: Arc::default(),
        }
    }
}

/// Returns the `PATH` of tasks: that of this process.
pub fn tasks_path() -> String {
    let path = std::env::var("PATH").ok().filter(|path| !path.is_empty());
    path.unwrap_or_else(|| DEFAULT_PATH.to_owned())
}

/// The reason why an executor cannot start.
#[derive(Debug, thiserror::Error)]
pub enum ExecError {
    /// Another process uses the directory.
    #[error("{} is in use by another filch node; stop it, or give this one another data directory", dir.display())]
    Busy { dir: PathBuf },
    /// The directory cannot be created, emptied or locked.
    #[error("work directory {}: {source}; check its owner and free space", dir.display())]
    WorkDir { dir: PathBuf, source: std::io::Error },
    /// Processes of an earlier run cannot be killed.
    #[error("{count} processes of an earlier run in {} cannot be killed; end them by hand", dir.display())]
    Leftovers { dir: PathBuf, count: usize },
    /// A thread cannot be started.
    #[error("cannot start a thread: {0}")]
    Thread(std::io::Error),
}
