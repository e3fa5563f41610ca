//! A thread for reports that must not wait for a slot's thread, and must not be sent on the
//! caller's thread.
//!
//! The caller of `start` and `stop` is also the one who receives reports. A report inside these
//! calls could block it on its own full inbox.

use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::batch::Report;
use crate::lock::lock;
use crate::result_buffer::{MAX_WAIT, Sink};
use crate::slot::Slot;
use crate::times::Times;

/// Time between two looks at tasks whose time limit depends on others.
const LOOK: Duration = Duration::from_millis(200);

#[derive(Default)]
struct Bag {
    /// True if some slot has waiting results, or a task whose time limit depends on others.
    armed: bool,
    /// True if there are only such tasks, which are looked at less often.
    slow: bool,
    /// Reports from the threads of callers.
    reports: Vec<Report>,
    closing: bool,
}

#[derive(Default)]
pub(crate) struct ReportThread {
    bag: Mutex<Bag>,
    wake: Condvar,
}

impl ReportThread {
    /// Announces that a slot has results that may have to wait for a long task.
    pub(crate) fn arm(&self) {
        let mut bag = lock(&self.bag);
        if !bag.armed || bag.slow {
            (bag.armed, bag.slow) = (true, false);
            self.wake.notify_one();
        }
    }
    /// Sends a report soon, from this thread.
    pub(crate) fn send(&self, report: Report) {
        lock(&self.bag).reports.push(report);
        self.wake.notify_one();
    }
    /// Ends the thread after the waiting reports.
    pub(crate) fn close(&self) {
        lock(&self.bag).closing = true;
        self.wake.notify_one();
    }

    pub(crate) fn run(&self, slots: &[Arc<Slot>], times: &Times, sink: &Sink) {
        loop {
            let mut bag = lock(&self.bag);
            while !bag.armed && bag.reports.is_empty() && !bag.closing {
                bag = self.wake.wait(bag).unwrap_or_else(PoisonError::into_inner);
            }
            if bag.reports.is_empty() && !bag.closing {
                let slow = bag.slow;
                let pause = if slow { LOOK } else { MAX_WAIT };
                let waited = self.wake.wait_timeout_while(bag, pause, |b| {
                    b.reports.is_empty() && !b.closing && b.slow == slow
                });
                bag = waited.unwrap_or_else(PoisonError::into_inner).0;
            }
            let reports = std::mem::take(&mut bag.reports);
            let closing = bag.closing;
            bag.armed = false;
            drop(bag);
            reports.into_iter().for_each(sink);
            let now = Instant::now();
            let waiting = slots.iter().filter(|s| lock(&s.results).flush_due(now, sink)).count();
            if closing {
                return;
            }
            let limited = slots.iter().filter(|s| s.look_at_limit(times)).count();
            if waiting + limited > 0 {
                let mut bag = lock(&self.bag);
                // Another slot may have armed it meanwhile.
                bag.slow = waiting == 0 && !bag.armed;
                bag.armed = true;
            }
        }
    }
}
