//! The executor of a node: its slots, their threads, and the loop that runs a batch.

mod slot_thread;

use std::io;
use std::sync::{Arc, Condvar, Mutex, PoisonError, mpsc};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use filch_types::activity::{Activity, MAX_RUNNING, MAX_STRETCHES, SlotTask};
use filch_types::manifest::Program;
use filch_types::result::Stream;
use filch_types::wire::Unfinished;
use filch_types::{Cause, Content, JobId, Outcome, TaskOutput};

use crate::batch::{Batch, LiveStream, Report, Running};
use crate::config::{ExecConfig, ExecError};
use crate::dirs::{self, Trash};
use crate::divisible::DivisibleExecutor;
use crate::executor::Executor;
use crate::function::{FunctionExecutor, Functions};
use crate::host::Host;
use crate::journal::Journal;
use crate::live::{self, LivePiece};
use crate::lock::lock;
use crate::report_thread::ReportThread;
use crate::result_buffer::Sink;
use crate::scarce::Scarce;
use crate::shortage;
use crate::slot::{Ask, Queued, Slot};
use crate::slot_history::since_zero;
use crate::task::Unusable;
use crate::times::{StepKey, Times};
use slot_thread::SlotThread;

/// Time that `shutdown` waits beyond its grace for killed trees to be gone.
const KILL_WAIT: Duration = Duration::from_secs(5);

struct Shared {
    config: Arc<ExecConfig>,
    host: Arc<dyn Host>,
    executors: Vec<Arc<dyn Executor>>,
    sink: Sink,
    slots: Vec<Arc<Slot>>,
    report_thread: ReportThread,
    times: Times,
    scarce: Arc<Scarce>,
    reuse: bool,
    journal: Journal,
    /// Time from which [`Activity`] counts.
    zero: Instant,
    /// Number of slot threads that have not ended.
    alive: Mutex<usize>,
    ended: Condvar,
}

impl Shared {
    /// Waits for the slot threads to end. Returns how many have not.
    fn wait_ended(&self, limit: Duration) -> usize {
        let waited = self.ended.wait_timeout_while(lock(&self.alive), limit, |alive| *alive > 0);
        *waited.unwrap_or_else(PoisonError::into_inner).0
    }
}

/// Runs batches of tasks. Dropping the value shuts it down without a grace period.
pub struct Exec {
    shared: Arc<Shared>,
    threads: Mutex<Threads>,
    unfinished: Vec<Unfinished>,
}

#[derive(Default)]
struct Threads {
    slots: Vec<Option<JoinHandle<()>>>,
    others: Vec<JoinHandle<()>>,
    trash: Option<Trash>,
    /// Dropped to end the thread that looks after the memory.
    memory: Option<mpsc::Sender<()>>,
}

impl Exec {
    /// Creates an executor: kills the processes of an earlier run and empties the work directory.
    /// Threads and spawners start with the first task that needs them. `report` is called from
    /// threads of the executor, never inside a call to it. It may block, which delays the slot, and
    /// must not call the executor.
    pub fn new(
        mut config: ExecConfig,
        host: Arc<dyn Host>,
        functions: Functions,
        report: Box<dyn Fn(Report) + Send + Sync>,
    ) -> Result<Self, ExecError> {
        let dir = config.work_dir.clone();
        let failed = |source| ExecError::WorkDir { dir: dir.clone(), source };
        let Some((real, claim)) = dirs::claim(&dir).map_err(failed)? else {
            return Err(ExecError::Busy { dir });
        };
        crate::orphans::kill_all(&real)
            .map_err(|count| ExecError::Leftovers { count, dir: dir.clone() })?;
        if !config.spawner.is_empty() {
            config.groups = Arc::new(crate::groups::Groups::open());
        }
        dirs::clear(&real).map_err(failed)?;
        let (journal, unfinished) = Journal::open(claim).map_err(failed)?;
        let reuse = dirs::changes_show(&real);
        config.work_dir = real;
        let config = Arc::new(config);
        let slots = (0..config.slots).map(|n| Arc::new(Slot::new(n))).collect::<Vec<_>>();
        let executors = registry(&config, functions);
        let shared = Arc::new(Shared {
            scarce: Arc::new(Scarce::new(config.named.clone())),
            config,
            host,
            executors,
            sink: report,
            slots,
            report_thread: ReportThread::default(),
            times: Times::default(),
            reuse,
            journal,
            zero: Instant::now(),
            alive: Mutex::new(0),
            ended: Condvar::new(),
        });
        let mut threads = Threads::default();
        threads.slots.resize_with(shared.slots.len(), || None);
        let (trash, waste) = Trash::new();
        threads.trash = Some(trash);
        threads
            .others
            .push(spawn("filch-trash", move || dirs::empty(&waste)).map_err(ExecError::Thread)?);
        let report_thread = shared.clone();
        let body = move || {
            report_thread.report_thread.run(
                &report_thread.slots,
                &report_thread.times,
                &report_thread.sink,
            )
        };
        threads.others.push(spawn("filch-report", body).map_err(ExecError::Thread)?);
        let (open, closed) = mpsc::channel();
        let memory = shared.clone();
        let body = move || shortage::watch(&memory.slots, &memory.config.memory, &closed);
        threads.others.push(spawn("filch-memory", body).map_err(ExecError::Thread)?);
        threads.memory = Some(open);
        Ok(Self { shared, threads: Mutex::new(threads), unfinished })
    }

    /// Returns what the last process with this work directory executed when it died.
    pub fn unfinished(&self) -> &[Unfinished] {
        &self.unfinished
    }

    /// Returns the kinds of tasks that this node can run: `command`, `handler:NAME`,
    /// `divisible:NAME`, and the versions of Python, such as `python3.11`.
    pub fn capabilities(&self) -> Vec<String> {
        self.shared.executors.iter().flat_map(|e| e.capabilities()).collect()
    }

    /// Queues a batch in its slot. A batch that cannot be queued is bounced.
    pub fn start(&self, batch: Batch) {
        let Some(slot) = self.shared.slots.get(usize::from(batch.slot)) else {
            return self.bounce(batch, "this node has no such slot");
        };
        if let Err(e) = self.thread(slot) {
            return self.bounce(batch, &format!("cannot start a thread: {e}"));
        }
        if let Queued::No(batch, why) = slot.push(batch) {
            self.bounce(batch, why);
        }
    }

    /// Ends a batch. A running task gets SIGTERM, its grace period and SIGKILL. All tasks without a
    /// result are bounced.
    pub fn stop(&self, launch: u64) {
        self.end(launch, true);
    }

    /// Gives the programs of all running tasks the lowest priority.
    pub fn lower(&self) {
        self.shared.slots.iter().for_each(|slot| slot.lower());
    }

    /// Bounces the tasks of a batch that have not begun, at once. One that runs, or that a worker has read, goes on.
    pub fn recall(&self, launch: u64) {
        self.end(launch, false);
    }

    fn end(&self, launch: u64, begun: bool) {
        let waiting = self.shared.slots.iter().find_map(|slot| slot.stop(launch, begun));
        if let Some(tasks) = waiting.filter(|tasks| !tasks.is_empty()) {
            self.shared.report_thread.send(Report::Bounced {
                launch,
                tasks,
                why: "stopped".into(),
            });
        }
    }

    /// Splits a part off a running divisible batch that takes at least the time `least`. The answer
    /// is one [`Report::Split`], after a step of the function or at once if the batch does not run.
    pub fn split(&self, launch: u64, ask: u64, least: Duration) {
        let call = Ask { id: ask, least };
        if !self.shared.slots.iter().any(|s| s.split(launch, call)) {
            self.shared.report_thread.send(Report::Split { launch, ask, part: None });
        }
    }

    /// Ends a divisible batch early, and reports its remaining work. If that cannot be stored (too
    /// long, disk full), the batch continues to its end. Does nothing if the batch is not here any
    /// more.
    pub fn checkpoint(&self, launch: u64) {
        let _ = self.shared.slots.iter().any(|s| s.end_division(launch));
    }

    /// Returns the steps whose running tasks have a time limit in percent of the median.
    pub fn timed_steps(&self) -> Vec<StepKey> {
        let mut all: Vec<_> = self.shared.slots.iter().filter_map(|s| s.timed_step()).collect();
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Sets the median time of a step's tasks.
    pub fn set_median(&self, step: StepKey, median: Duration) {
        self.shared.times.set(step, median);
    }

    /// Returns the tasks that run now.
    pub fn running(&self) -> Vec<Running> {
        self.shared.slots.iter().filter_map(|s| s.running()).collect()
    }

    /// Returns what the slots do, and what they did since `since` milliseconds of this node's clock.
    pub fn activity(&self, since: u64) -> Activity {
        let (zero, slots) = (self.shared.zero, &self.shared.slots);
        let most = MAX_STRETCHES / slots.len().max(1);
        let mut ended = Vec::new();
        for slot in slots {
            ended.extend(lock(&slot.history).since(since, most));
        }
        ended.sort_unstable_by_key(|s| s.to);
        let now = Instant::now();
        let begun = |r: &Running| since_zero(zero, now.checked_sub(r.elapsed).unwrap_or(zero));
        let running = self.running().into_iter().take(MAX_RUNNING).map(|r| SlotTask {
            slot: r.slot,
            job: r.job,
            task: r.index,
            from: begun(&r),
        });
        Activity { now_ms: since_zero(zero, now), running: running.collect(), ended }
    }

    /// Returns up to `max` bytes that a running attempt has written, from `offset` on; none if
    /// there are no more yet. Returns `None` if this attempt does not run here any more; its result
    /// has the rest.
    pub fn read_live(
        &self,
        (job, index, attempt): (JobId, u32, u64),
        which: LiveStream,
        offset: u64,
        max: usize,
    ) -> Option<io::Result<LivePiece>> {
        let find = || self.shared.slots.iter().find_map(|s| s.live(job, index, attempt, which));
        let live = find()?;
        let bytes = live::read(&live, offset, max);
        // The file may have been passed to the next task meanwhile.
        find().map(|_| bytes)
    }

    /// Returns the number of the last attempt at a task that was stopped here, and up to `max` bytes that
    /// it had written, from `offset` on. Only those of the last few are kept.
    pub fn read_stopped(
        &self,
        task: (JobId, u32),
        which: LiveStream,
        offset: u64,
        max: usize,
    ) -> Option<(u64, LivePiece)> {
        let read = |slot: &Arc<Slot>| lock(&slot.stopped_output).read(task, which, offset, max);
        self.shared.slots.iter().filter_map(read).max_by_key(|(attempt, _)| *attempt)
    }

    /// Ends everything. Waiting batches are bounced; running tasks get SIGTERM and after `grace`
    /// SIGKILL. Blocks until all processes and threads have ended, at most a few seconds longer
    /// than `grace`. A function that ignores its stop signal ends with the process.
    pub fn shutdown(&self, grace: Duration) {
        let grace_ms = u32::try_from(grace.as_millis()).unwrap_or(u32::MAX);
        for slot in &self.shared.slots {
            for batch in slot.close(grace_ms) {
                self.bounce(batch, "the node is shutting down");
            }
        }
        // No thread starts from here on.
        let mut threads = lock(&self.threads);
        (threads.trash, threads.memory) = (None, None);
        drop(threads);
        let mut stuck = self.shared.wait_ended(grace.saturating_add(KILL_WAIT));
        if stuck > 0 {
            self.shared.slots.iter().for_each(|s| s.kill());
            stuck = self.shared.wait_ended(KILL_WAIT);
        }
        self.shared.report_thread.close();
        let threads = std::mem::take(&mut *lock(&self.threads));
        if stuck > 0 {
            // A slot that does not end keeps the trash open, too. These threads end with the
            // process.
            return tracing::warn!(stuck, "functions do not stop");
        }
        threads.slots.into_iter().flatten().chain(threads.others).for_each(|t| drop(t.join()));
        self.shared.config.groups.close();
        if let Err(e) = dirs::clear(&self.shared.config.work_dir) {
            tracing::warn!(error = %e, "cannot empty the work directory");
        }
    }

    fn bounce(&self, batch: Batch, why: &str) {
        self.shared.report_thread.send(Report::Bounced {
            launch: batch.launch,
            tasks: batch.tasks,
            why: why.to_owned(),
        });
    }

    fn thread(&self, slot: &Arc<Slot>) -> io::Result<()> {
        let mut threads = lock(&self.threads);
        let Some(trash) = threads.trash.clone() else { return Ok(()) };
        if let Some(place @ None) = threads.slots.get_mut(usize::from(slot.number)) {
            let (shared, slot) = (self.shared.clone(), slot.clone());
            let name = format!("filch-slot-{}", slot.number);
            *lock(&self.shared.alive) += 1;
            let alive = Alive(self.shared.clone());
            *place = Some(spawn(&name, move || {
                let _alive = alive;
                SlotThread::new(shared, slot, trash).run();
            })?);
        }
        Ok(())
    }
}

impl Drop for Exec {
    fn drop(&mut self) {
        if lock(&self.threads).trash.is_some() {
            self.shutdown(Duration::ZERO);
        }
    }
}

fn registry(config: &ExecConfig, functions: Functions) -> Vec<Arc<dyn Executor>> {
    let mut all = functions.executors().to_vec();
    if !config.spawner.is_empty() {
        all.push(Arc::new(crate::command::CommandExecutor));
        all.push(Arc::new(crate::worker::WorkerExecutor::new(config)));
    }
    all.push(Arc::new(DivisibleExecutor::new(functions.kinds().clone())));
    all.push(Arc::new(FunctionExecutor::new(functions)));
    all
}

fn spawn(name: &str, body: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    thread::Builder::new().name(name.to_owned()).spawn(body)
}

/// Counts a slot's thread until it ends or fails to start.
struct Alive(Arc<Shared>);

impl Drop for Alive {
    fn drop(&mut self) {
        *lock(&self.0.alive) -= 1;
        self.0.ended.notify_all();
    }
}

/// Returns the outcome of a task that cannot run because of its manifest.
pub(crate) fn unusable(program: &Program, e: &Unusable) -> Outcome {
    match (program, e) {
        (_, Unusable::Output { path, .. }) => {
            failed(Cause::OutputMissing(clip(path).to_owned()), &format!("filch: {e}\n"))
        }
        (_, Unusable::Input { .. }) => failed(Cause::Function(clip(&e.to_string()).to_owned()), ""),
        (Program::Command { .. } | Program::Shell { .. } | Program::Worker { .. }, _) => {
            failed(Cause::Exit(126), &format!("filch: {e}\n"))
        }
        (Program::Function { .. } | Program::Divisible { .. }, _) => {
            failed(Cause::Function(clip(&e.to_string()).to_owned()), "")
        }
    }
}

/// Returns a failure with a message as its stderr.
pub(crate) fn failed(cause: Cause, stderr: &str) -> Outcome {
    let mut output = TaskOutput::default();
    let bytes = clip(stderr).as_bytes().to_vec();
    output.stderr = Stream { total: bytes.len() as u64, kept: Content::Inline(bytes) };
    Outcome::Failed(cause, output)
}

/// Shortens a text so that it fits into a result.
pub(crate) fn clip(text: &str) -> &str {
    &text[..text.floor_char_boundary(2000)]
}
