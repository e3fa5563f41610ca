//! The thread of a slot: it runs one batch of tasks after another.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use filch_types::activity::Stretch;
use filch_types::manifest::Step;
use filch_types::manifest::{Program, Timeout};
use filch_types::ranges::Range;
use filch_types::{Cause, Content, JobId, Outcome, ResultRun, TaskOutput, Usage};

use super::{Shared, clip, failed, unusable};
use crate::batch::{Batch, Report};
use crate::control::Control;
use crate::dirs::{Trash, Workspace};
use crate::executor::{Attempt, Executor, Fault, Runner, SlotInfo, Verdict};
use crate::lock::lock;
use crate::shortage::size;
use crate::signals;
use crate::slot::{Next, Slot};
use crate::slot_history::since_zero;
use crate::stop::Stop;
use crate::task::{ItemBlock, Plan, PlanError, Unusable};

/// The state of a slot's thread.
pub(super) struct SlotThread {
    shared: Arc<Shared>,
    slot: Arc<Slot>,
    info: SlotInfo,
    workspace: Workspace,
    runners: Vec<Option<Box<dyn Runner>>>,
    /// For each runner, the time at which its last task ended.
    last_used: Vec<Instant>,
    /// The items around those of the last batch.
    block: Option<ItemBlock>,
}

impl SlotThread {
    pub(super) fn new(shared: Arc<Shared>, slot: Arc<Slot>, trash: Trash) -> Self {
        let dir =
            shared.config.work_dir.join(format!("{}{}", crate::dirs::SLOT_PREFIX, slot.number));
        let info = SlotInfo {
            slot: slot.number,
            dir: dir.clone(),
            config: shared.config.clone(),
            host: shared.host.clone(),
            scarce: shared.scarce.clone(),
        };
        let workspace = Workspace::new(dir, trash, shared.reuse);
        let mut runners = Vec::new();
        runners.resize_with(shared.executors.len(), || None);
        let last_used = vec![Instant::now(); runners.len()];
        Self { shared, slot, info, workspace, runners, last_used, block: None }
    }

    pub(super) fn run(mut self) {
        loop {
            let limit = (0..self.runners.len()).filter_map(|which| self.time_left(which)).min();
            match self.slot.next(limit) {
                Next::Batch(batch) => {
                    self.batch(&batch);
                    self.shared.journal.ended(self.slot.number);
                }
                Next::Rest => {
                    self.block = None;
                    self.workspace.inputs.keep_only(std::iter::empty());
                    self.drop_unused(None);
                }
                Next::Shed => self.runners.fill_with(|| None),
                Next::Recall => self.recall(),
                Next::Closed => {
                    self.recall();
                    return;
                }
            }
        }
    }

    /// Ends a task that a runner got before its turn and that must not run.
    fn recall(&mut self) {
        if self.runners.iter_mut().flatten().any(|runner| runner.recall()) {
            self.workspace.clean();
        }
    }

    /// Returns the time until a runner has had no task for too long; `None` if the slot does not have it.
    fn time_left(&self, which: usize) -> Option<Duration> {
        let rest = self.runners[which].as_ref()?.rest(self.shared.config.rest);
        Some(rest.saturating_sub(self.last_used[which].elapsed()))
    }

    /// Drops the runners whose time is over, but for one that is `needed` now. Spawners and workers are processes that take memory.
    fn drop_unused(&mut self, needed: Option<usize>) {
        for which in 0..self.runners.len() {
            if Some(which) != needed && self.time_left(which) == Some(Duration::ZERO) {
                self.runners[which] = None;
            }
        }
    }

    fn batch(&mut self, batch: &Batch) {
        let shared = self.shared.clone();
        let mut plan = match Plan::new(&batch.manifest, batch, &*shared.host) {
            Ok(plan) => plan,
            Err(PlanError::Fault(why)) => return self.bounce_all(batch, why),
            Err(PlanError::Unusable(e)) => return self.all_unusable(batch, &e),
        };
        plan.block = self.block.take();
        let (program, divisible) = (&plan.step.program, plan.step.reduce().is_some());
        let which = match self.executor(batch, plan.step) {
            Ok(which) => which,
            Err(why) => return self.bounce_all(batch, why),
        };
        if divisible {
            self.slot.open_asks();
        }
        self.drop_unused(Some(which));
        // Functions run thousands of tasks in a batch.
        let noted = batch.tasks.len() == 1 || !matches!(program, Program::Function { .. });
        let mut began = Instant::now();
        for index in batch.tasks.lo..batch.tasks.hi {
            if self.slot.is_stopped() {
                return self.bounce_from(batch, index, "stopped".to_owned());
            }
            if !self.slot.begin(index, began) {
                break;
            }
            if noted {
                shared.journal.begins(batch, index);
            }
            let control = Control {
                slot: &self.slot.clone(),
                sink: &shared.sink,
                launch: batch.launch,
                deadline: self.deadline(batch, began),
            };
            let mut used = Usage::default();
            let verdict = match plan.task(index) {
                Err(e) => Verdict::Done(unusable(program, &e)),
                Ok(task) => {
                    let attempt = Attempt::of(batch, task, control, &mut self.workspace, &mut used);
                    run_one(&mut self.runners[which], &shared.executors[which], &self.info, attempt)
                }
            };
            let verdict = self.unless_outgrown(verdict, plan.step, &mut used);
            let now = Instant::now();
            let took = now.saturating_duration_since(began);
            self.track(batch.job, index, (began, now), &verdict);
            (began, self.last_used[which]) = (now, now);
            match verdict {
                // The result of a stopped task may be incomplete.
                _ if self.slot.is_stopped() => {
                    self.not_run(batch, index, &stopped(program), (took, used), now);
                }
                verdict if divisible => self.end_division(batch, verdict, took),
                Verdict::Done(outcome) => self.finish(batch, index, (outcome, used), took, now),
                Verdict::Counted { .. } => self.recall_and_bounce(
                    batch,
                    Range::new(index, index + 1),
                    "counted what is not divisible".to_owned(),
                ),
                Verdict::Bounced(fault) => {
                    self.not_run(batch, index, &fault, (took, used), now);
                    if fault.lasting {
                        return self.bounce_from(batch, index + 1, fault.why);
                    }
                }
            }
        }
        self.block = plan.block;
        lock(&self.slot.results).flush(&shared.sink);
    }

    /// Returns the number of the executor for a batch, or why there is none.
    fn executor(&self, batch: &Batch, step: &Step) -> Result<usize, String> {
        let divisible = step.reduce().is_some();
        if (divisible && batch.tasks.len() != 1) || (!divisible && batch.part.is_some()) {
            return Err("a part is of one task of a divisible step".to_owned());
        }
        let which = self.shared.executors.iter().position(|e| e.takes(&step.program));
        which.ok_or_else(|| format!("this node cannot run {}", name_of(&step.program)))
    }

    /// Returns what a task has come to; a fault of this machine if it was ended because that had no memory left.
    fn unless_outgrown(&self, verdict: Verdict, step: &Step, used: &mut Usage) -> Verdict {
        let Some(bytes) = self.slot.outgrown() else { return verdict };
        used.memory_kib = used.memory_kib.max(bytes >> 10);
        let why = format!("{}, and this task took {}", filch_types::Cause::NO_MEMORY, size(bytes));
        Stop::after_start(Fault::once(why), step).verdict(&step.program)
    }

    /// Returns the time at which a task that begins now has to end. The report thread looks from time to time
    /// at a limit that depends on other tasks.
    fn deadline(&self, batch: &Batch, began: Instant) -> Option<Instant> {
        let (number, step, _) = batch.manifest.spec.locate(batch.tasks.lo)?;
        match step.limits.timeout? {
            Timeout::Ms(ms) => began.checked_add(Duration::from_millis(ms)),
            Timeout::Percent(percent) => {
                self.slot.set_percent(percent, (batch.job, number));
                self.shared.report_thread.arm();
                None
            }
        }
    }

    /// Records a task that ended, for people who watch the node. One that was stopped has not failed.
    fn track(&self, job: JobId, index: u32, (from, to): (Instant, Instant), verdict: &Verdict) {
        let well = matches!(verdict, Verdict::Counted { .. } | Verdict::Done(Outcome::Success(_)))
            || self.slot.is_stopped();
        let [from, to] = [from, to].map(|at| since_zero(self.shared.zero, at));
        let (slot, failed) = (self.slot.number, u32::from(!well));
        lock(&self.slot.history).add(Stretch {
            slot,
            job,
            task: index,
            tasks: 1,
            failed,
            from,
            to,
        });
    }

    /// Reports a task that this node could not run.
    fn not_run(
        &mut self,
        batch: &Batch,
        index: u32,
        fault: &Fault,
        (took, used): (Duration, Usage),
        now: Instant,
    ) {
        if fault.passing {
            let (task, why) = (Range::new(index, index + 1), fault.why.clone());
            // Unless the slot is stopped, it goes on, and a worker may have begun its next task.
            return match self.slot.is_stopped() {
                true => self.recall_and_bounce(batch, task, why),
                false => self.bounce(batch, task, why),
            };
        }
        let cause = Cause::Fault(clip(&fault.why).to_owned());
        let outcome = Outcome::Failed(cause, TaskOutput::default());
        self.finish(batch, index, (outcome, used), took, now);
    }

    fn finish(
        &self,
        batch: &Batch,
        index: u32,
        (outcome, used): (Outcome, Usage),
        took: Duration,
        now: Instant,
    ) {
        let run = ResultRun { used, ..ResultRun::one(index, batch.attempt, 0, outcome) };
        let first = lock(&self.slot.results).push(batch.launch, run, took, now, &self.shared.sink);
        // The last result is sent at the end of the batch.
        if first && index + 1 < batch.tasks.hi {
            self.shared.report_thread.arm();
        }
    }

    /// Reports the end of a divisible batch, after answering open requests to split.
    fn end_division(&self, batch: &Batch, verdict: Verdict, took: Duration) {
        for ask in self.slot.close_asks() {
            (self.shared.sink)(Report::Split { launch: batch.launch, ask: ask.id, part: None });
        }
        let launch = batch.launch;
        let report = match verdict {
            Verdict::Counted { tally, rest } => {
                let wall_us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
                Report::DivisionEnded { launch, tally, rest, wall_us }
            }
            Verdict::Done(Outcome::Failed(cause, output)) => {
                let text = match output.stderr.kept {
                    Content::Inline(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
                    Content::Blob(..) => String::new(),
                };
                Report::DivisionFailed { launch, cause, text: clip(&text).to_owned() }
            }
            Verdict::Done(Outcome::Success(_)) => {
                let text = "ended without a tally".to_owned();
                Report::DivisionFailed { launch, cause: Cause::Function(text.clone()), text }
            }
            Verdict::Bounced(fault) => {
                Report::Bounced { launch, tasks: batch.tasks, why: fault.why }
            }
        };
        (self.shared.sink)(report);
    }

    fn bounce_all(&mut self, batch: &Batch, why: String) {
        self.bounce_from(batch, batch.tasks.lo, why);
    }

    /// Gives back the tasks of a batch from this one on.
    fn bounce_from(&mut self, batch: &Batch, first: u32, why: String) {
        self.recall_and_bounce(batch, self.slot.take_from(first), why);
    }

    fn recall_and_bounce(&mut self, batch: &Batch, tasks: Range, why: String) {
        self.slot.keep_output();
        self.recall();
        self.bounce(batch, tasks, why);
    }

    fn bounce(&mut self, batch: &Batch, tasks: Range, why: String) {
        for ask in self.slot.close_asks() {
            (self.shared.sink)(Report::Split { launch: batch.launch, ask: ask.id, part: None });
        }
        lock(&self.slot.results).bounce(batch.launch, tasks, why, &self.shared.sink);
    }

    fn all_unusable(&self, batch: &Batch, e: &Unusable) {
        let program = batch.manifest.spec.locate(batch.tasks.lo).map(|(_, g, _)| &g.program);
        if let Some(program @ Program::Divisible { .. }) = program {
            return self.end_division(batch, Verdict::Done(unusable(program, e)), Duration::ZERO);
        }
        for index in batch.tasks.lo..self.slot.take_from(batch.tasks.lo).hi {
            let outcome = program
                .map_or_else(|| failed(Cause::Function(e.to_string()), ""), |p| unusable(p, e));
            self.finish(batch, index, (outcome, Usage::default()), Duration::ZERO, Instant::now());
        }
        lock(&self.slot.results).flush(&self.shared.sink);
    }
}

/// Returns the fault of a task that was stopped. It counts if the task may have ended this node.
fn stopped(program: &Program) -> Fault {
    let has_process = program.is_command() || matches!(program, Program::Worker { .. });
    let blame = signals::unexplained_end().filter(|_| has_process);
    blame.map_or_else(|| Fault::passing("stopped"), Fault::once)
}

/// Runs one attempt. A panic of an executor or host costs this attempt, but not the slot.
fn run_one(
    runner: &mut Option<Box<dyn Runner>>,
    executor: &Arc<dyn Executor>,
    info: &SlotInfo,
    mut attempt: Attempt<'_>,
) -> Verdict {
    let result = catch_unwind(AssertUnwindSafe(|| {
        runner.get_or_insert_with(|| executor.runner(info)).run(&mut attempt)
    }));
    result.unwrap_or_else(|panic| {
        *runner = None;
        Verdict::Bounced(Fault::once(format!(
            "the executor failed: {}",
            crate::function::panic_text(&*panic)
        )))
    })
}

fn name_of(program: &Program) -> String {
    match program {
        Program::Command { .. } | Program::Shell { .. } | Program::Worker { .. } => {
            "commands".to_owned()
        }
        Program::Function { name, .. } => format!("the function `{name}`"),
        Program::Divisible { name, .. } => format!("the divisible function `{name}`"),
    }
}
