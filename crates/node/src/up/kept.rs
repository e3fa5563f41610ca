//! Opens everything that a node has on its disk: blobs, the ledger, and the core with its earlier
//! state.

use std::sync::Arc;

use filch_blobs::BlobStore;
use filch_core::{AskId, Input, LaunchId, Node};
use filch_exec::{Exec, ExecConfig, Functions, Report};
use filch_ledger::{Ledger, LedgerReader, RedbLedger};
use filch_types::sign::{Keyring, Simulated};
use filch_types::{BlobId, MachineId, NodeId, Resources};

use super::member_keys::MemberKeys;
use crate::clock::Clock;
use crate::config::Config;
use crate::driver::Inbox;
use crate::error::UpError;
use crate::process::fatal;
use crate::process::hardware::Hardware;
use crate::process::rlimits;
use crate::process::stats::Stats;
use crate::store::brief_ledger::BriefLedger;
use crate::store::damage::Damage;
use crate::store::data_dir::{DataDir, io_at, random};
use crate::store::ledger_thread::Disk;
use crate::store::restore::{self, Restored};
use crate::tasks::host::{Lost, StoreHost};
use crate::transfer::Lists;
use crate::transfer::stage::HeldJobs;

/// Number of deleted jobs that a node remembers, however few jobs it keeps.
const LEAST_TOMBSTONES: usize = 1000;

/// Parts of the node that keep data on the disk.
pub(super) struct Stores {
    pub store: BlobStore,
    pub host: Arc<StoreHost>,
    pub lists: Arc<Lists>,
    pub held: Arc<HeldJobs>,
    pub damage: Arc<Damage>,
    pub lost: Lost,
    pub reader: Arc<dyn LedgerReader>,
    pub disk: Disk,
    pub ledger_thread: std::thread::JoinHandle<()>,
    pub exec: Arc<Exec>,
    pub restored: Restored,
    /// Bytes of memory of the smallest GPU.
    pub gpu_memory: u64,
}

impl Stores {
    /// Opens everything and loads the ledger into the core. Removes what an earlier run left
    /// behind.
    pub fn open(
        config: &Config,
        dir: &mut DataDir,
        machine: MachineId,
        keys: MemberKeys,
        (inbox, stats): (&Arc<Inbox>, &Arc<Stats>),
    ) -> Result<(Self, Node), UpError> {
        let store = BlobStore::open(
            &dir.blobs(),
            filch_blobs::Options { quota: config.disk, ..Default::default() },
        )?;
        store.on_fatal(Box::new(fatal::disk));
        let lists = Arc::new(Lists::new(store.clone()));
        let held = Arc::new(HeldJobs::default());
        let mut ledger = RedbLedger::open(&dir.ledger())?;
        let runtime = tokio::runtime::Handle::current();
        let damage = Damage::new(inbox.clone(), held.clone(), &store, ledger.reader(), runtime);
        let told = damage.clone();
        store.on_damage(Box::new(move |blob| told.blob(blob)));
        let told = damage.clone();
        let lost: Lost = Arc::new(move |blob: BlobId| told.blob(blob));
        let host = Arc::new(StoreHost::new(store.clone(), lists.clone(), lost.clone()));
        let told = (inbox.clone(), stats.clone());
        let hardware = Hardware::look(config.serves_task);
        let exec = start_exec(config, dir, keys.id(), &hardware, host.clone(), told)?;

        restore::settle_store(dir, &mut ledger)?;
        let node = new_node(config, dir, machine, keys, &hardware, &exec)?;
        let (node, restored) = restore::restore(node, &mut ledger, &store)?;
        restored.held.iter().for_each(|job| held.add(*job));
        let told = inbox.clone();
        ledger.on_damage(Box::new(move |job| told.push(Input::RowsLost(job))));
        let (ledger, latest): (Box<dyn Ledger>, _) = if filch_disk::is_brief() {
            let ledger = BriefLedger::new(Box::new(ledger));
            let latest = ledger.latest();
            (Box::new(ledger), Some(latest))
        } else {
            (Box::new(ledger), None)
        };
        let reader = ledger.reader();
        let to_end = Box::new(fatal::disk);
        let (disk, body) = Disk::new(ledger, store.clone(), inbox.clone(), stats.clone(), to_end);
        let ledger_thread = fatal::vital("ledger", body).map_err(UpError::thread)?;
        let kept = Self {
            store,
            host,
            lists,
            held,
            damage,
            lost,
            reader,
            disk: disk.with_latest(latest),
            ledger_thread,
            exec,
            restored,
            gpu_memory: hardware.gpu_memory,
        };
        Ok((kept, node))
    }

    /// Tells the core what may be lost: if the index of the blobs was rebuilt, no job holds its blobs any more, and
    /// some of them may be missing. Others were in files that somebody has changed or removed. The ledger does not tell of losses, so
    /// the inputs of jobs that have not ended are always looked for.
    pub fn tell_losses(&mut self, inbox: &Inbox) {
        let (rebuilt, lacks) = (self.store.rebuilt().is_some(), self.store.lacks());
        let (has_lost, active) = (self.store.has_lost(), std::mem::take(&mut self.restored.active));
        let jobs =
            self.held.take(|job| rebuilt || (has_lost || active.contains(&job)) && lacks(job));
        jobs.into_iter().for_each(|job| inbox.push(Input::ClosureLost(job)));
        let lost = std::mem::take(&mut self.restored.lost);
        lost.into_iter().for_each(|(job, lost)| inbox.push(Input::ResultsLost(job, lost)));
    }
}

/// Returns the functions in `all` that tasks may name.
fn allowed(all: Functions, wanted: Option<&[String]>) -> Result<Functions, UpError> {
    let Some(wanted) = wanted else { return Ok(all) };
    let known = all.names().collect::<Vec<_>>().join(", ");
    for name in wanted {
        if !all.names().any(|n| n == name) {
            let message = format!("there is no function `{name}`; there are: {known}");
            return Err(UpError::usage(message, "correct `functions` in the configuration"));
        }
    }
    Ok(all.only(wanted))
}

/// Returns the command that starts the hidden subcommand of this program. Works also if the file of
/// the program was replaced.
fn spawner(config: &Config) -> Vec<std::ffi::OsString> {
    config.spawner.clone().unwrap_or_else(|| vec!["/proc/self/exe".into(), "__spawner".into()])
}

fn to_input(report: Report) -> Input {
    match report {
        Report::Finished { launch, runs } => Input::Finished { launch: LaunchId(launch), runs },
        Report::Bounced { launch, tasks, why } => {
            Input::Bounced { launch: LaunchId(launch), tasks, why }
        }
        Report::EndsSoon { launch } => Input::EndsSoon(LaunchId(launch)),
        Report::Split { launch, ask, part } => {
            Input::Split { launch: LaunchId(launch), ask: AskId(ask), part }
        }
        Report::DivisionEnded { launch, tally, rest, wall_us } => {
            Input::DivisionEnded { launch: LaunchId(launch), tally, rest, wall_us }
        }
        Report::DivisionFailed { launch, cause, text } => {
            Input::DivisionFailed { launch: LaunchId(launch), cause, text }
        }
    }
}

/// Returns everything by which jobs choose nodes: what this one can run, its labels, and its name.
fn capabilities(config: &Config, hardware: &Hardware, exec: &Exec) -> Vec<String> {
    let own = [&hardware.labels, &config.labels].into_iter().flatten().chain([&config.name]);
    let mut all = exec.capabilities();
    own.for_each(|label| {
        if !all.contains(label) {
            all.push(label.clone());
        }
    });
    all
}

fn start_exec(
    config: &Config,
    dir: &DataDir,
    me: NodeId,
    hardware: &Hardware,
    host: Arc<StoreHost>,
    (reports, stats): (Arc<Inbox>, Arc<Stats>),
) -> Result<Arc<Exec>, UpError> {
    let mut exec = ExecConfig::new(dir.work(), me, config.name.clone(), config.slots);
    exec.socket.clone_from(&config.socket);
    exec.spawner = spawner(config);
    exec.limits = rlimits::raise().to_vec();
    rlimits::check_files(config.slots);
    exec.gpus = hardware.gpus.clone();
    exec.named.clone_from(&config.resources);
    let functions = allowed(config.registry.clone(), config.functions.as_deref())?;
    let report = Box::new(move |report| {
        stats.tasks.note(&report);
        reports.push(to_input(report));
    });
    Ok(Arc::new(Exec::new(exec, host, functions, report)?))
}

fn new_node(
    config: &Config,
    dir: &DataDir,
    machine: filch_types::MachineId,
    keys: MemberKeys,
    hardware: &Hardware,
    exec: &Exec,
) -> Result<Node, UpError> {
    let core = filch_core::Config {
        store: dir.store,
        machine,
        boot: dir.boot,
        name: config.name.clone(),
        slots: config.slots,
        capabilities: capabilities(config, hardware, exec),
        has: Resources { named: config.resources.clone(), ..hardware.has.clone() },
        unfinished: exec.unfinished().to_vec(),
        result_copies: config.result_copies,
        tombstones: config.keep_jobs.max(LEAST_TOMBSTONES),
        timing: config.timing.clone(),
    };
    let seed = random().map_err(io_at("randomness".as_ref()))?;
    // Nobody ever checks the signatures of a program's private node, and they would be a twelfth of a call's time.
    let keys: Box<dyn Keyring> =
        if config.is_private { Box::new(Simulated(keys.id())) } else { Box::new(keys) };
    Ok(Node::new(core, keys, seed, Clock.now()))
}
