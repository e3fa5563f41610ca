//! The turn of a job in a slot, if its tasks need a worker. A slot has one worker at a time, and to start one may take a hundred times as
//! long as a task. So the job keeps the slot after its first launch for as long as that took, although others come first by their shares.

use filch_types::time::Span;
use filch_types::{JobId, Timestamp};

/// Shortest time for which a job keeps its slot after the first launch.
const SHORTEST: Span = Span::millis(250);
/// Time of a first launch from which on the job does not keep its slot: others have waited long enough.
const LONGEST: Span = Span::secs(5);

/// See the module.
#[derive(Clone, Copy, Debug)]
pub(super) struct Turn {
    pub job: JobId,
    began: Timestamp,
    /// Time until the second launch, once there was one.
    first: Option<Span>,
}

impl Turn {
    /// Returns the turn in a slot after a launch of `job`.
    pub fn after(before: Option<Self>, job: JobId, now: Timestamp) -> Self {
        match before.filter(|turn| turn.job == job) {
            Some(turn) => Self { first: turn.first.or(Some(now.since(turn.began))), ..turn },
            None => Self { job, began: now, first: None },
        }
    }

    /// Returns whether the next launch in the slot is still for this job.
    pub fn lasts(&self, now: Timestamp) -> bool {
        let first = self.first.unwrap_or(now.since(self.began));
        first < LONGEST && now < self.began + first + first.max(SHORTEST)
    }
}
