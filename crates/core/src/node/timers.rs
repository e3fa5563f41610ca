//! The one timer table of a node. Setting a timer again moves it.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use filch_types::{JobId, NodeId, Timestamp};

use crate::io::{Deadline, LaunchId};

/// One timer of a node, named after what becomes due.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    /// Heartbeat to a peer that shares a job, or may; to itself where it is its own steward.
    Beat(NodeId),
    /// Probes of those that share nothing.
    Probes,
    /// A peer may have become silent.
    Silence(NodeId),
    /// A worker's lease ends, here at the steward.
    Lease(JobId, NodeId),
    /// A new steward may grant.
    Grace(JobId),
    /// After a restart: time to see who is the steward.
    Elect(JobId),
    /// Summary of an active job.
    Announce(JobId),
    /// Check of the jobs that this one waits for.
    After(JobId),
    /// A launch waits in its slot behind another one, which may last; or one has begun that may take this node down.
    Behind(JobId),
    /// A result batch has waited long enough.
    ResultBatch(JobId),
    /// Results of parts of divided tasks have waited long enough.
    PartResults(JobId),
    /// A part of a divided task has run long enough.
    Checkpoint(LaunchId),
    /// Somebody waits for work.
    Lifeline(JobId),
    /// Unacked result batches, unanswered calls to keep a job, missing closures.
    Resend(JobId),
    /// Anti-entropy.
    AntiEntropy(JobId),
    /// Copies are counted.
    Repair(JobId),
    /// Results wait for copies that may never come.
    Lonely(JobId),
    /// A submit ran out of time.
    Submit(JobId),
    /// Somebody who keeps a deleted job may not have heard of its end.
    Tell,
    /// A tombstone is not on disk yet.
    Bury(JobId),
    /// A job whose owner was removed may have to be cancelled.
    Orphan(JobId),
    /// Look for work.
    Seek,
    /// Finish draining.
    Drain,
}

impl Timer {
    /// Returns the job that the timer belongs to, if any.
    fn job(&self) -> Option<JobId> {
        match *self {
            Timer::Lease(j, _)
            | Timer::Grace(j)
            | Timer::Elect(j)
            | Timer::Announce(j)
            | Timer::After(j)
            | Timer::Behind(j)
            | Timer::ResultBatch(j)
            | Timer::PartResults(j)
            | Timer::Lifeline(j)
            | Timer::Resend(j)
            | Timer::AntiEntropy(j)
            | Timer::Repair(j)
            | Timer::Lonely(j)
            | Timer::Submit(j)
            | Timer::Orphan(j)
            | Timer::Bury(j) => Some(j),
            Timer::Beat(_)
            | Timer::Probes
            | Timer::Silence(_)
            | Timer::Checkpoint(_)
            | Timer::Tell
            | Timer::Seek
            | Timer::Drain => None,
        }
    }

    fn reason(&self) -> &'static str {
        match self {
            Timer::Beat(_) => "heartbeat",
            Timer::Probes => "probe idle peers",
            Timer::Silence(_) => "peer may be silent",
            Timer::Lease(..) => "lease end",
            Timer::Grace(_) => "steward may grant",
            Timer::Elect(_) => "see who is the steward",
            Timer::Announce(_) => "announce",
            Timer::After(_) => "see how other jobs stand",
            Timer::Behind(_) => "take back what waits behind a long task",
            Timer::ResultBatch(_) => "flush results",
            Timer::PartResults(_) => "flush results of parts",
            Timer::Checkpoint(_) => "end a part",
            Timer::Lifeline(_) => "give to those who wait",
            Timer::Resend(_) => "resend",
            Timer::AntiEntropy(_) => "anti-entropy",
            Timer::Repair(_) => "count copies",
            Timer::Lonely(_) => "pin with fewer copies",
            Timer::Submit(_) => "submit time limit",
            Timer::Tell => "tell of a delete",
            Timer::Bury(_) => "write a tombstone",
            Timer::Orphan(_) => "cancel the job of a removed node",
            Timer::Seek => "look for work",
            Timer::Drain => "drain",
        }
    }
}

/// A timer behind a number that tells most of them apart, because comparing ids byte by byte is
/// slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct TimerKey(u64, Timer);

/// Returns the first bytes of an id as a number.
fn start(id: &[u8; 32]) -> u64 {
    u64::from_be_bytes([id[0], id[1], id[2], id[3], id[4], id[5], id[6], id[7]])
}

impl From<Timer> for TimerKey {
    fn from(timer: Timer) -> Self {
        let first = match (timer, timer.job()) {
            (Timer::Beat(n) | Timer::Silence(n) | Timer::Lease(_, n), _) => start(&n.0),
            (Timer::Checkpoint(l), _) => l.0,
            (_, Some(job)) => start(&job.0),
            (_, None) => 0,
        };
        Self(first, timer)
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Timers {
    due: BTreeSet<(Timestamp, TimerKey)>,
    at: BTreeMap<TimerKey, Timestamp>,
}

impl Timers {
    /// Sets a timer, or moves it.
    pub fn set(&mut self, timer: Timer, at: Timestamp) {
        let key = timer.into();
        match self.at.insert(key, at) {
            Some(old) if old == at => return,
            Some(old) => drop(self.due.remove(&(old, key))),
            None => {}
        }
        self.due.insert((at, key));
        debug_assert_eq!(self.due.len(), self.at.len(), "each timer is due once");
    }
    /// Sets a timer unless it is due earlier already.
    pub fn sooner(&mut self, timer: Timer, at: Timestamp) {
        let key = timer.into();
        match self.at.entry(key) {
            Entry::Occupied(mut old) if *old.get() > at => {
                self.due.remove(&(old.insert(at), key));
            }
            Entry::Occupied(_) => return,
            Entry::Vacant(none) => drop(none.insert(at)),
        }
        self.due.insert((at, key));
    }
    /// Sets a timer unless it is set.
    pub fn ensure(&mut self, timer: Timer, at: Timestamp) {
        let key = timer.into();
        if let Entry::Vacant(none) = self.at.entry(key) {
            none.insert(at);
            self.due.insert((at, key));
        }
    }
    pub fn cancel(&mut self, timer: Timer) {
        let key = timer.into();
        if let Some(old) = self.at.remove(&key) {
            self.due.remove(&(old, key));
        }
        debug_assert_eq!(self.due.len(), self.at.len(), "each timer is due once");
    }
    pub fn is_set(&self, timer: Timer) -> bool {
        self.at.contains_key(&timer.into())
    }
    /// Removes and returns the next timer that is due at `now`.
    pub fn pop(&mut self, now: Timestamp) -> Option<(Timestamp, Timer)> {
        if self.due.first()?.0 > now {
            return None;
        }
        let (at, key) = self.due.pop_first()?;
        self.at.remove(&key);
        debug_assert_eq!(self.due.len(), self.at.len(), "each timer is due once");
        Some((at, key.1))
    }
    pub fn next(&self) -> Option<Deadline> {
        self.due.first().map(|(at, key)| Deadline { at: *at, reason: key.1.reason() })
    }
    /// Forgets the timers of a job, except its leases: they end with the steward's term.
    pub fn drop_job(&mut self, job: JobId) {
        // No timer comes before a heartbeat.
        let first = TimerKey(start(&job.0), Timer::Beat(NodeId([0; 32])));
        let near = self.at.range(first..).map(|(key, _)| key).take_while(|key| key.0 == first.0);
        // A tombstone is written after its job.
        let of = |t: &Timer| t.job() == Some(job) && !matches!(t, Timer::Bury(_));
        let gone: Vec<Timer> = near.map(|key| key.1).filter(of).collect();
        gone.into_iter().for_each(|t| self.cancel(t));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const JOB: JobId = JobId([1; 32]);
    const RESULT_BATCH: Timer = Timer::ResultBatch(JOB);

    fn at(us: u64) -> Timestamp {
        Timestamp(us)
    }

    #[test]
    fn a_timer_is_due_once_at_the_time_that_was_set_last() {
        let mut timers = Timers::default();
        timers.set(RESULT_BATCH, at(10));
        timers.ensure(RESULT_BATCH, at(5));
        assert_eq!(timers.next().map(|d| d.at), Some(at(10)), "it was set already");
        timers.sooner(RESULT_BATCH, at(20));
        timers.sooner(RESULT_BATCH, at(7));
        assert_eq!(timers.pop(at(6)), None);
        assert_eq!(timers.pop(at(7)), Some((at(7), RESULT_BATCH)));
        assert_eq!(timers.pop(at(99)), None);
    }

    #[test]
    fn a_tombstone_is_written_and_told_of_after_its_job_is_gone() {
        let mut timers = Timers::default();
        let stay = [Timer::Tell, Timer::Bury(JOB), Timer::ResultBatch(JobId([2; 32])), Timer::Seek];
        stay.into_iter()
            .chain([RESULT_BATCH, Timer::Elect(JOB)])
            .for_each(|t| timers.set(t, at(1)));
        timers.drop_job(JOB);
        assert!(stay.into_iter().all(|t| timers.is_set(t)));
        assert!(!timers.is_set(RESULT_BATCH) && !timers.is_set(Timer::Elect(JOB)));
    }
}
