//! The context of a function call.

use std::path::{Path, PathBuf};
use std::time::Duration;

use filch_types::JobId;

use crate::control::Control;
use crate::executor::Attempt;
use crate::task::{Paths, Task};

/// One call of a function.
pub struct FunctionCx<'a> {
    job: JobId,
    attempt: u64,
    task: &'a Task<'a>,
    control: Control<'a>,
    args: &'a [String],
    paths: &'a Paths,
    dir: Option<&'a Path>,
}

impl<'a> FunctionCx<'a> {
    pub(crate) fn new(
        attempt: &'a Attempt<'_>,
        args: &'a [String],
        paths: &'a Paths,
        dir: Option<&'a Path>,
    ) -> Self {
        Self {
            job: attempt.job,
            attempt: attempt.attempt,
            task: &attempt.task,
            control: attempt.control,
            args,
            paths,
            dir,
        }
    }
    /// Returns the id of the job.
    pub fn job(&self) -> JobId {
        self.job
    }
    /// Returns the index of the task in the job, from 0.
    pub fn index(&self) -> u32 {
        self.task.index
    }
    /// Returns the number of the task in its step, from 0.
    pub fn number(&self) -> u32 {
        self.task.number
    }
    /// Returns the number of the attempt, which is unique among the attempts at the task.
    pub fn attempt(&self) -> u64 {
        self.attempt
    }
    /// Returns the number of the slot, from 0.
    pub fn slot(&self) -> u16 {
        self.task.slot
    }
    /// Returns the function's arguments after expansion.
    pub fn args(&self) -> &[String] {
        self.args
    }
    /// Returns the task's values, one per source, or the value of an array's task.
    pub fn values(&self) -> &[String] {
        self.task.values()
    }
    /// Returns the private directory of the attempt, or `None` for a task without files.
    pub fn dir(&self) -> Option<&Path> {
        self.dir
    }
    /// Returns the input files, each with its declared path and its full path.
    pub fn inputs(&self) -> impl Iterator<Item = (&str, PathBuf)> {
        self.paths.inputs.iter().map(|p| (p.as_str(), self.dir.unwrap_or(Path::new("")).join(p)))
    }
    /// Returns the output files to be written, each with its declared path and its full path. Their
    /// parent directories exist.
    pub fn outputs(&self) -> impl Iterator<Item = (&str, PathBuf)> {
        self.paths.outputs.iter().map(|p| (p.as_str(), self.dir.unwrap_or(Path::new("")).join(p)))
    }
    /// Returns whether the function should return now, because it was stopped or its time limit has
    /// passed. Long-running functions should check this every few milliseconds.
    pub fn is_cancelled(&self) -> bool {
        self.control.slot.is_stopped() || self.control.is_late()
    }
    /// Sleeps for a time. Returns an error as soon as the function is cancelled.
    pub fn sleep(&self, time: Duration) -> Result<(), String> {
        if self.control.sleep(time) { Ok(()) } else { Err("cancelled".to_owned()) }
    }
}
