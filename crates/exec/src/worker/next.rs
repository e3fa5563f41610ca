//! The next task of a slot, which is made ready while a worker is busy. The worker gets it as soon as
//! it has answered, or even before, if it can tell what each task has printed.

use std::path::Path;
use std::time::Duration;

use filch_types::manifest::Program;

use super::absolute;
use super::frames::TaskFrame;
use super::running::Worker;
use crate::batch::Report;
use crate::executor::{Attempt, SlotInfo};
use crate::output_capture::LONG;
use crate::task::{Paths, Plan};

/// Time that a task must run before the next one is made ready. Shorter ones come in batches.
pub(super) const BUSY: Duration = Duration::from_millis(1);
/// Maximum size of a frame that a pipe takes completely or not at all (`PIPE_BUF`).
const MAX_FRAME: usize = 4096;

pub(super) struct Next {
    pub launch: u64,
    frame: Vec<u8>,
}

impl Next {
    /// Makes the task after this one ready. Returns `None` if there is none yet, or if it needs more
    /// than the worker has: another program, or files of its own.
    pub(super) fn prepare(
        worker: &mut Worker,
        attempt: &mut Attempt<'_>,
        info: &SlotInfo,
    ) -> Option<Self> {
        let batch = attempt.control.slot.peek().filter(|b| b.job == attempt.job)?;
        let spec = &batch.manifest.spec;
        if spec.locate(batch.tasks.lo)?.0 != spec.locate(attempt.task.index)?.0 {
            return None;
        }
        let mut plan = Plan::new(&batch.manifest, &batch, &*info.host).ok()?;
        let task = plan.task(batch.tasks.lo).ok()?;
        let Program::Worker { args, .. } = &task.step.program else { return None };
        if !task.step.outputs.is_empty() || task.inputs().count() > task.step.inputs.len() {
            return None;
        }
        let dir = attempt.workspace.ahead().ok()?;
        let paths = if args.is_empty() { Paths::default() } else { task.paths().ok()? };
        let args = task.expand(args, &absolute(&paths, task.step.inputs.len(), dir)).ok()?;
        let call = worker.call(task.step, info).ok()?;
        let frame = TaskFrame {
            task: task.index,
            attempt: batch.attempt,
            job: batch.job.to_string(),
            args: &args,
            dir: &dir.to_string_lossy(),
            call: call.as_deref().and_then(Path::to_str),
            file: None,
            len: task.data().len(),
        };
        let frame = frame.encode(task.data()).ok().filter(|frame| frame.len() <= MAX_FRAME)?;
        Some(Self { launch: batch.launch, frame })
    }

    /// Sends the task to a worker that is still busy with the one before. Returns the task if it has to
    /// wait.
    pub(super) fn send_ahead(self, worker: &mut Worker, attempt: &mut Attempt<'_>) -> Option<Self> {
        if !worker.takes_ahead || worker.is_look_due() || !self.send(worker, attempt) {
            return Some(self);
        }
        worker.ahead = Some(self);
        None
    }

    /// Takes back a task that was sent ahead, unless the worker has read it. Only then can it go to another slot.
    pub(super) fn take_back(worker: &mut Worker, attempt: &mut Attempt<'_>) {
        let back = worker.ahead.take_if(|next| worker.process.take_back(next.frame.len()));
        let Some(Self { launch, .. }) = back else { return };
        attempt.workspace.set_next_given(false);
        if let Some(tasks) = attempt.control.slot.take_back_next(launch) {
            (attempt.control.sink)(Report::Bounced { launch, tasks, why: "stopped".into() });
        }
    }

    /// Sends the task to the worker, which has just answered the one before. What that one printed ends
    /// here.
    pub(super) fn begin(self, worker: &mut Worker, attempt: &mut Attempt<'_>) {
        let printed = worker.process.printed();
        if self.send(worker, attempt) {
            worker.process.end_output(printed);
            worker.begun = Some(self.launch);
        }
    }

    fn send(&self, worker: &mut Worker, attempt: &mut Attempt<'_>) -> bool {
        let process = &mut worker.process;
        // Only between tasks can the files with their output become shorter.
        let sent = process.printed().iter().all(|len| *len <= LONG)
            && !(process.stdout.was_emptied() || process.stderr.was_emptied())
            && !process.was_lowered()
            && attempt.control.slot.give_next(self.launch)
            && process.send(&self.frame);
        if sent {
            attempt.workspace.set_next_given(true);
        }
        sent
    }
}
