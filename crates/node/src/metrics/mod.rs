//! Metrics for Prometheus. No label has more than a few values: what concerns single jobs and tasks
//! is in the API, and every series exists from the start of the node.

mod process;
pub(crate) mod serve;
mod tasks;
mod text;

use filch_core::view::{Counters, JobView, PeerView};
use filch_types::NodeId;
use filch_types::wire::JobState;

use crate::driver::DriverError;
use crate::http::App;
use crate::process::load;
use process::Process;
pub use tasks::Tasks;
use text::Text;

/// State of the core.
struct CoreState {
    counters: Counters,
    peers: Vec<PeerView>,
    queued: u64,
    jobs: JobGauges,
    tables: Vec<(&'static str, usize)>,
}

/// Least `--delay` with which a job that runs nothing may be well for as long as an alert waits.
const LONG_DELAY_MS: u32 = 60_000;

/// Active jobs whose tasks this node hands out, so that the sum over all nodes is the cluster.
#[derive(Debug, Default, PartialEq, Eq)]
struct JobGauges {
    running: u64,
    stalled: u64,
    waiting: u64,
    tasks: [(&'static str, u64); 4],
    /// Jobs submitted here with results that are not final because copies are missing.
    short_of_copies: u64,
}

impl JobGauges {
    fn of(views: &[JobView], me: NodeId) -> Self {
        let mut jobs = Self::default();
        let (mut waiting, mut running, mut succeeded, mut failed) = (0, 0, 0, 0);
        jobs.short_of_copies = views.iter().filter(|j| j.delay.is_some()).count() as u64;
        // Named data are whole without their task, which waits for as long as their node takes none.
        let is_work = |j: &&JobView| j.state == JobState::Active && j.data.is_none();
        for j in views.iter().filter(is_work).filter(|j| j.steward == me) {
            let c = &j.counts;
            let limits = j.manifest.as_ref().and_then(|m| m.spec.limits.as_ref());
            let has_pauses = limits.is_some_and(|limits| limits.delay_ms >= LONG_DELAY_MS);
            let state = match (c.running, c.queued + c.leased) {
                (1.., _) => &mut jobs.running,
                (0, 1..) if !has_pauses => &mut jobs.stalled,
                (0, _) => &mut jobs.waiting,
            };
            *state += 1;
            waiting += c.blocked + c.queued + c.leased.saturating_sub(c.running);
            running += c.running;
            succeeded += c.succeeded;
            failed += c.failed;
        }
        jobs.tasks = [
            ("waiting", waiting),
            ("running", running),
            ("succeeded", succeeded),
            ("failed", failed),
        ];
        jobs
    }
}

/// Returns the metrics of this node, and their media type.
pub(crate) async fn metrics(app: &App) -> Result<(&'static str, String), DriverError> {
    let me = app.net.id();
    let mut known = app
        .driver
        .read(move |n| CoreState {
            counters: n.counters(),
            peers: n.peers(),
            queued: n.queued(),
            jobs: JobGauges::of(&n.jobs(), me),
            tables: n.table_sizes(),
        })
        .await?;
    known.peers = app.missing.complete(known.peers, app.net.members());
    let mut text = Text::default();
    let version = [(env!("CARGO_PKG_VERSION"), 1)];
    text.labelled(("filch_build_info", "gauge", "Version of this node"), "version", version);
    tasks_here(&mut text, app, &known);
    cluster(&mut text, &known);
    machine(&mut text, app);
    this_process(&mut text, app);
    inside(&mut text, app, &known);
    Ok((text::TYPE, text.0))
}

/// Microseconds as seconds.
fn seconds(us: u64) -> f64 {
    us as f64 / 1e6
}

fn tasks_here(text: &mut Text, app: &App, known: &CoreState) {
    let (tasks, running) = (&app.stats.tasks, app.exec.running());
    text.gauge("filch_slots", "Tasks that can run here at the same time", app.config.slots);
    text.gauge("filch_tasks_running", "Tasks that run here now", running.len());
    text.gauge("filch_tasks_queued", "Tasks that wait here for a slot", known.queued);
    text.counter("filch_tasks_started_total", "Tasks started here", known.counters.launched);
    let ended = ("filch_tasks_finished_total", "counter", "Tasks that ended here");
    let outcomes = [("succeeded", tasks.succeeded.get()), ("failed", tasks.failed.get())];
    text.labelled(ended, "outcome", outcomes);
    let busy = seconds(tasks.busy(running.iter().map(|r| r.elapsed)));
    text.counter("filch_slot_busy_seconds_total", "Time that slots worked, all together", busy);
    let help = "Processor time of tasks that ended here";
    text.counter("filch_task_cpu_seconds_total", help, seconds(tasks.cpu.get()));
    let help = "Bytes read by tasks that ended here";
    text.counter("filch_task_read_bytes_total", help, tasks.read.get());
    let help = "Bytes written by tasks that ended here";
    text.counter("filch_task_written_bytes_total", help, tasks.written.get());
}

fn cluster(text: &mut Text, known: &CoreState) {
    let nodes = ("filch_nodes", "gauge", "Members as this node sees them, itself included");
    let alive = known.peers.iter().filter(|p| p.alive).count();
    let shut_down = known.peers.iter().filter(|p| !p.alive && p.draining).count();
    let missing = known.peers.len() - alive - shut_down;
    let states = [("alive", alive + 1), ("missing", missing), ("shut_down", shut_down)];
    text.labelled(nodes, "state", states);
    let jobs = ("filch_jobs", "gauge", "Active jobs whose tasks this node hands out");
    let JobGauges { running, stalled, waiting, tasks, short_of_copies } = &known.jobs;
    text.labelled(
        jobs,
        "state",
        [("running", running), ("stalled", stalled), ("waiting", waiting)],
    );
    let help = "Tasks of the active jobs whose tasks this node hands out";
    text.labelled(("filch_job_tasks", "gauge", help), "state", *tasks);
    let help = "Jobs submitted here with results that wait for copies on other nodes";
    text.gauge("filch_jobs_short_of_copies", help, short_of_copies);
}

fn machine(text: &mut Text, app: &App) {
    let (total, now) = load::machine(&app.store);
    let (busy, idle) = (total.busy as f64 / 100.0, (total.ticks - total.busy) as f64 / 100.0);
    let cpu = ("filch_machine_cpu_seconds_total", "counter", "Time of all processors together");
    text.labelled(cpu, "mode", [("busy", busy), ("idle", idle)]);
    text.gauge("filch_machine_memory_bytes", "Memory of the machine", now.memory);
    let help = "Memory that programs can still get";
    text.gauge("filch_machine_memory_available_bytes", help, now.memory - now.memory_used);
    let help = "Size of the file system with the data directory, or of the part that blobs may take (`disk`)";
    text.gauge("filch_disk_size_bytes", help, now.disk);
    text.gauge("filch_disk_free_bytes", "Free bytes of it", now.disk_free);
    let help = "1 if less than a tenth of it is free, and less than 10 GiB";
    text.gauge("filch_disk_nearly_full", help, u8::from(now.disk_nearly_full()));
    let disk = ("filch_machine_disk_bytes_total", "counter", "Bytes moved from and to disks");
    text.labelled(disk, "direction", [("read", total.disk_read), ("written", total.disk_written)]);
    let network =
        ("filch_machine_network_bytes_total", "counter", "Bytes moved over network interfaces");
    text.labelled(network, "direction", [("received", total.received), ("sent", total.sent)]);
}

fn this_process(text: &mut Text, app: &App) {
    let p = Process::read();
    let tasks = seconds(app.stats.tasks.cpu.get());
    let cpu = ("filch_cpu_seconds_total", "counter", "Processor time by part of the node");
    text.labelled(cpu, "component", p.parts.into_iter().chain([("tasks", tasks)]));
    let memory = ("filch_memory_bytes", "gauge", "Resident memory of the node and of its tasks");
    let children = filch_exec::memory_of_children();
    text.labelled(memory, "component", [("node", p.memory), ("tasks", children)]);
    text.counter("process_cpu_seconds_total", "Processor time of the node's process", p.cpu);
    let help = "Resident memory of the node's process";
    text.gauge("process_resident_memory_bytes", help, p.memory);
    text.gauge("process_open_fds", "Open files of the node's process", p.open_files);
    let help = "Start of the process in seconds since 1970";
    text.gauge("process_start_time_seconds", help, p.started);
}

/// Adds what helps to find faults of filch itself.
fn inside(text: &mut Text, app: &App, known: &CoreState) {
    let c = &known.counters;
    for (name, help, value) in [
        ("tasks_stolen", "Tasks taken from other nodes", c.stolen),
        ("tasks_given", "Tasks given to nodes that asked", c.given),
        ("tasks_granted", "Tasks handed out", c.granted),
        ("tasks_reclaimed", "Tasks taken back from lost nodes", c.reclaimed),
        ("steal_requests", "Requests for tasks sent to other nodes", c.steal_requests),
        ("result_batches", "Result batches made", c.result_batches),
        ("facts", "Facts stored", c.facts),
        ("refused_inputs", "Inputs refused for breaking a rule", c.rejected),
    ] {
        text.counter(&format!("filch_{name}_total"), help, value);
    }
    for (name, help, value) in app.stats.all() {
        text.counter(&format!("filch_{name}_total"), help, value);
    }
    let usage = app.store.usage();
    text.gauge("filch_store_bytes", "Bytes of stored blobs", usage.bytes);
    text.gauge("filch_store_blobs", "Stored blobs", usage.blobs);
    let waiting = app.inbox.waiting();
    text.gauge("filch_inbox_inputs", "Inputs that wait for the core", waiting);
    let tables = known.tables.iter().map(|(name, size)| (name.replace(' ', "_"), size));
    text.labelled(
        ("filch_table_entries", "gauge", "Entries of the core's tables"),
        "table",
        tables,
    );
}
