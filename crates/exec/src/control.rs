//! Signals to a running task that it must end.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use filch_types::Content;

use crate::batch::Report;
use crate::result_buffer::Sink;
use crate::slot::{Ask, Slot};

/// The control of a running task, for the slot's thread.
#[derive(Clone, Copy)]
pub struct Control<'a> {
    pub(crate) slot: &'a Slot,
    pub(crate) sink: &'a Sink,
    pub(crate) launch: u64,
    pub(crate) deadline: Option<Instant>,
}

impl Control<'_> {
    pub fn is_late(&self) -> bool {
        self.deadline.is_some_and(|d| Instant::now() >= d)
    }
    /// Gives the task so much more time than its limit, in place of what it was given before. Returns the deadline then.
    pub(crate) fn extend(&self, more: Duration) -> Option<Instant> {
        self.slot.extend(more);
        self.deadline?.checked_add(more)
    }
    /// Sleeps for a time, or until the task is stopped or its time limit passes. Returns true if
    /// the whole time passed.
    pub fn sleep(&self, time: Duration) -> bool {
        let wanted = Instant::now().checked_add(time);
        self.slot.sleep_until([wanted, self.deadline].into_iter().flatten().min());
        !self.slot.is_stopped() && wanted.is_some_and(|w| Instant::now() >= w)
    }
    /// Answers the oldest request to split.
    pub fn answer(&self, ask: Ask, part: Option<Content>) {
        if self.slot.answered(ask) {
            (self.sink)(Report::Split { launch: self.launch, ask: ask.id, part });
        }
    }
    /// Reports that the running part will end soon.
    pub fn ends_soon(&self) {
        (self.sink)(Report::EndsSoon { launch: self.launch });
    }
}

/// The files with the output of a running task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Live {
    pub stdout: LiveFile,
    pub stderr: LiveFile,
}

/// A file to which the tasks of a slot write, one after another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LiveFile {
    pub path: Arc<Path>,
    /// Position at which the output of this task begins.
    pub from: u64,
}
