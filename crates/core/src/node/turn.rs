//! The turn of a job in a slot, if its tasks need a worker. A slot has one worker at a time, and to start one may take a hundred times as
//! long as a task. So the job keeps the slot after its first launch for as long as that took, although others come first by their shares.
//!
//! A worker with GPUs or named resources also ends when a task in another slot gets those, and to load a model takes minutes. Its turn may
//! be that long.

use filch_types::time::Span;
use filch_types::{JobId, Timestamp};

/// Shortest time for which a job keeps its slot after the first launch.
const SHORTEST: Span = Span::millis(250);
/// Time of a first launch from which on the job does not keep its slot: others have waited long enough.
const LONGEST: Span = Span::secs(5);
/// The same for a worker with GPUs or named resources.
const LONGEST_SCARCE: Span = Span::secs(300);

/// See the module.
#[derive(Clone, Copy, Debug)]
pub(super) struct Turn {
    pub job: JobId,
    /// True if the worker has GPUs or named resources.
    pub is_scarce: bool,
    began: Timestamp,
    /// Time until the first launch ended, once it has.
    first: Option<Span>,
}

impl Turn {
    /// Returns the turn in a slot after a launch of `job`.
    pub fn after(before: Option<Self>, job: JobId, is_scarce: bool, now: Timestamp) -> Self {
        let same = before.filter(|turn| turn.job == job && turn.is_scarce == is_scarce);
        same.unwrap_or(Self { job, is_scarce, began: now, first: None })
    }

    /// Notes that a launch of the job has ended in the slot.
    pub fn launch_ended(&mut self, now: Timestamp) {
        self.first.get_or_insert(now.since(self.began));
    }

    /// Returns whether the next launch in the slot is still for this job.
    pub fn lasts(&self, now: Timestamp) -> bool {
        let first = self.first.unwrap_or(now.since(self.began));
        let longest = if self.is_scarce { LONGEST_SCARCE } else { LONGEST };
        first < longest && now < self.began + first + first.max(SHORTEST)
    }
}
