//! The interface for executors.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use filch_types::manifest::Program;
use filch_types::{Content, JobId, Outcome, Usage};

use crate::Batch;
use crate::config::ExecConfig;
use crate::control::Control;
use crate::dirs::Workspace;
use crate::host::{Host, HostError};
use crate::scarce::Scarce;
use crate::task::Task;

/// A kind of task that this node can run. For each program the first executor in the registry that
/// accepts it is used.
pub trait Executor: Send + Sync {
    /// Returns what the executor adds to the node's capabilities, such as `command` or `handler:noop`.
    fn capabilities(&self) -> Vec<String>;
    /// Returns whether the executor runs programs like this one.
    fn takes(&self, program: &Program) -> bool;
    /// Creates a runner for one slot. Called on the slot's thread before its first task of this
    /// kind.
    fn runner(&self, slot: &SlotInfo) -> Box<dyn Runner>;
}

/// The part of an executor that belongs to one slot. Lives on the slot's thread.
pub trait Runner {
    /// Runs one attempt to its end. Must return soon after `attempt.control` is stopped.
    fn run(&mut self, attempt: &mut Attempt<'_>) -> Verdict;
    /// Ends the task that the runner got before its turn, because it must not run. Returns whether there
    /// was one.
    fn recall(&mut self) -> bool {
        false
    }
    /// Returns how long this runner can be without a task before it is dropped. `usual` is the setting
    /// of the node.
    fn rest(&self, usual: Duration) -> Duration {
        usual
    }
}

/// The slot of a runner.
#[derive(Clone)]
pub struct SlotInfo {
    /// Number of the slot, from 0.
    pub slot: u16,
    /// Directory of the slot.
    pub dir: PathBuf,
    pub config: Arc<ExecConfig>,
    /// The node's blob store.
    pub host: Arc<dyn Host>,
    pub(crate) scarce: Arc<Scarce>,
}

/// One attempt at one task.
pub struct Attempt<'a> {
    pub job: JobId,
    /// First job of the command that has made this one.
    pub first: JobId,
    pub attempt: u64,
    /// A part of a divisible task, if not the whole task is to run.
    pub part: Option<&'a Content>,
    pub task: Task<'a>,
    /// Numbers of the GPUs that it has, from 0.
    pub gpus: &'a [u16],
    pub control: Control<'a>,
    /// The directories for the attempt, created on demand.
    pub workspace: &'a mut Workspace,
    /// Usage of the attempt. The executor fills in what it knows, except the times.
    pub used: &'a mut Usage,
}

impl<'a> Attempt<'a> {
    /// Creates the attempt at one task of a batch.
    pub(crate) fn of(
        batch: &'a Batch,
        task: Task<'a>,
        control: Control<'a>,
        workspace: &'a mut Workspace,
        used: &'a mut Usage,
    ) -> Self {
        let Batch { job, attempt, part, gpus, manifest, .. } = batch;
        let first = manifest.spec.limits.as_ref().and_then(|limits| limits.with).unwrap_or(*job);
        Self {
            job: *job,
            first,
            attempt: *attempt,
            part: part.as_ref(),
            task,
            gpus,
            control,
            workspace,
            used,
        }
    }
}

/// The result of an attempt.
#[derive(Debug)]
pub enum Verdict {
    /// The task ended, and its result counts.
    Done(Outcome),
    /// A divisible task or part ended: all work is done or given away, or it was told to stop.
    Counted {
        tally: Vec<u64>,
        /// The remaining work.
        rest: Option<Content>,
    },
    /// The task did not run, or its execution does not count.
    Bounced(Fault),
}

/// A problem that is not the task's fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The reason, for people.
    pub why: String,
    /// True if the next tasks of the batch would fail in the same way. They are returned without an
    /// attempt.
    pub lasting: bool,
    /// True if the fault does not count for the task: it was stopped, or waits for something. Other
    /// faults are counted, and a task with too many of them fails.
    pub passing: bool,
}

impl Fault {
    /// Creates a fault that may not affect the next task.
    pub fn once(why: impl Into<String>) -> Self {
        Self { why: why.into(), lasting: false, passing: false }
    }
    /// Creates a fault that is not counted.
    pub fn passing(why: impl Into<String>) -> Self {
        Self { why: why.into(), lasting: false, passing: true }
    }
    /// Creates a fault of the slot.
    pub fn lasting(why: impl Into<String>) -> Self {
        Self { why: why.into(), lasting: true, passing: false }
    }
}

impl From<HostError> for Fault {
    fn from(e: HostError) -> Self {
        Self {
            lasting: matches!(e, HostError::Full(_)),
            passing: matches!(e, HostError::Unavailable(_)),
            why: e.to_string(),
        }
    }
}
