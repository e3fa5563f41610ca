//! Failures that may be the fault of this node: it reports them (`open_failures.rs`), and the steward decides whether other nodes try the
//! tasks (`stewardship/failures.rs`).

use filch_types::ranges::{Range, RangeSet};
use filch_types::wire::{FailureReport, Given, LeaseRun, Message};
use filch_types::{NodeId, limits};

use crate::io::Output;
use crate::node::cx::Cx;
use crate::node::job::Job;

/// Limit on gifts that the steward has not confirmed yet.
const MAX_GIVEN: usize = 1024;

impl Job {
    /// Reports open failures to the steward, and gives back the tasks that will not start meanwhile.
    pub fn ask_about_failures(&mut self, cx: &mut Cx) {
        tracing::debug!(job = ?self.id, "tasks only fail here: the steward is asked whether others can run them");
        self.give_back_declined(cx);
        self.report(cx);
    }

    /// Gives back queued tasks of steps that this worker does not start.
    pub fn give_back_declined(&mut self, cx: &mut Cx) {
        let mut back = 0;
        for r in self.work.failures.declined(&self.manifest.spec, false) {
            back += self.work.unqueue(r, cx);
            self.work.supply.begins(r);
        }
        if back > 0 {
            self.work.dropped(cx.now);
            self.report(cx);
        }
    }

    /// Sends tasks back to the worker `from` if they would only fail here. Returns the others.
    pub fn return_declined(
        &mut self,
        from: NodeId,
        runs: Vec<LeaseRun>,
        cx: &mut Cx,
    ) -> Vec<LeaseRun> {
        if !self.work.failures.stopped() {
            return runs;
        }
        let declined: RangeSet =
            self.work.failures.declined(&self.manifest.spec, true).into_iter().collect();
        let (back, kept): (Vec<LeaseRun>, Vec<LeaseRun>) =
            runs.into_iter().partition(|r| declined.overlapping(r.range()).next().is_some());
        let w = &mut self.work;
        let mut runs = Vec::new();
        // The limit ends an exchange between two workers that both decline.
        for run in back.into_iter().filter(|r| r.hops < limits::MAX_HOPS) {
            if runs.len() >= limits::MAX_GRANT_RUNS || w.given.len() >= MAX_GIVEN {
                break;
            }
            let run = LeaseRun { hops: run.hops + 1, ..run };
            w.given_seq += 1;
            w.given.push_back(Given { seq: w.given_seq, to: from, run });
            runs.push(run);
        }
        if !runs.is_empty() {
            let (epoch, parts) = (self.stewardship.epoch(), Vec::new());
            cx.emit(Output::Send(from, Message::Gift { job: self.id, epoch, runs, parts }));
            self.report(cx);
        }
        kept
    }

    /// Returns whether this worker asks for no tasks of the job until its failures are decided.
    pub fn waits_for_a_word(&self) -> bool {
        let (failures, spec) = (&self.work.failures, &self.manifest.spec);
        !failures.is_empty() && failures.declined(spec, false).len() == spec.steps.len()
    }

    /// Returns the open failures as a heartbeat lists them.
    pub fn failure_reports(&self) -> Vec<FailureReport> {
        if self.work.failures.is_empty() {
            return Vec::new();
        }
        let w = &self.work;
        let busy =
            |r: Range| [&w.queue, &w.running].iter().any(|m| m.overlapping(r).next().is_some());
        w.failures.report(&self.manifest.spec, busy)
    }

    /// Handles the steward's list of steps that fail everywhere: their open failures are results.
    pub fn hear_charged(&mut self, charged: &[u16], cx: &mut Cx) {
        self.work.failures.doubts_all = self.missed_since_return(cx).is_some();
        self.work.failures.hear(&self.manifest.spec, charged);
        let clear = self.work.failures.take_clear();
        if !clear.is_empty() {
            self.gather(clear, cx);
            self.result_batch_soon(cx);
        }
    }
}
