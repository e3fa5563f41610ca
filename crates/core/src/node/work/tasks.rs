//! Results of launched tasks: they gather in result batches, and result batches go to the replicas (P5, P13).

use filch_types::fact::FactBody;
use filch_types::ranges::Range;
use filch_types::time::Span;
use filch_types::wire::LeaseKind;
use filch_types::{JobId, ResultRun, limits};

use super::faults::fault;
use super::same_tag;
use crate::io::{Event, LaunchId, Output};
use crate::node::cx::Cx;
use crate::node::divide::Division;
use crate::node::job::Job;
use crate::node::{FactOrigin, Timer};

/// Returns about how many bytes a run takes in a result batch.
fn weight(run: &ResultRun) -> usize {
    let out = run.outcome.output();
    64 + out.inline_len() + out.blobs().count() * 48 + fault(run).map_or(0, String::len)
}

/// Returns a result, or a fault in its place if it breaks a rule: no node would take it, and the task would never end.
fn usable(run: ResultRun) -> ResultRun {
    if run.is_valid() {
        return run;
    }
    run.into_fault(
        "its result has too many files, too much text, or a path outside of its directory",
    )
}

impl Job {
    /// Ends a launch all of whose tasks were reported.
    pub fn close_launch(&mut self, launch: LaunchId, cx: &mut Cx) {
        let Some(l) = cx.slots.end(launch, cx.now) else { return };
        if !l.was_fetched() {
            self.inputs_took(Span(0));
        }
        let known = self.work.launches.remove(&launch);
        debug_assert!(known, "a job knows its launches");
        self.note_vacated(&l, cx);
        if cx.is_draining() {
            self.flush_result_batch(cx);
            self.flush_parts(cx);
        }
        self.maybe_drop(cx);
    }

    /// Takes results of a launch. Failures that may be this node's fault wait for a decision of the steward.
    pub fn on_finished(&mut self, launch: LaunchId, runs: Vec<ResultRun>, cx: &mut Cx) {
        let Some(l) = cx.slots.get(&launch).filter(|l| l.division().is_none()) else { return };
        let (id, tag) = (l.job(), l.tag());
        debug_assert_eq!(id, self.id, "a launch reports to its own job");
        let mut doubtful = false;
        let runs: Vec<ResultRun> = runs.into_iter().map(usable).collect();
        let back = runs.last().and_then(|run| Some((run.range(), fault(run)?.clone())));
        if runs.iter().any(|run| !run.outcome.is_success()) {
            self.work.failures.doubts_all = self.missed_since_return(cx).is_some();
        }
        for run in runs {
            let Some(l) = cx.slots.get_mut(&launch) else { break };
            // An executor that reports tasks out of order or of another launch is wrong: what it says is not taken.
            if run.count == 0 || !l.report(run.range(), run.attempt) {
                break;
            }
            cx.counters.finished += u64::from(run.count);
            self.learn_memory(&run, cx);
            let w = &mut self.work;
            let fault = fault(&run).is_some();
            w.running.remove(run.range());
            if !fault {
                (w.hindered, w.hindered_until) = Default::default();
                w.blocked_by = None;
            }
            if tag.is_speculative() && !run.outcome.is_success() {
                // Only the first attempt can fail the task.
                continue;
            }
            w.unacked.insert(run.range(), tag);
            if run.outcome.is_success() {
                w.failed.remove(run.range())
            } else {
                w.failed.insert(run.range())
            }
            let spec = &self.manifest.spec;
            let Some(run) = w.failures.ended(spec, run) else {
                doubtful = true;
                continue;
            };
            if !fault && !self.facts.fold().tree().divisible(run.lo) {
                // Neither says how long another task would take.
                w.learn_pace(&run);
            }
            let clear = w.failures.take_clear();
            self.gather(clear.into_iter().chain([run]), cx);
        }
        if doubtful {
            self.ask_about_failures(cx);
        }
        if let Some((tasks, why)) = back {
            self.hinder(why.clone(), cx);
            cx.event(Event::Bounced { job: id, tasks, why });
        }
        self.close_launch(launch, cx);
        if tag.kind == LeaseKind::Alone {
            // The next one of its kind is for a node that does nothing.
            self.work.ask_soon(cx.now);
        }
        if tag.is_speculative() {
            // So that the steward hears at once of a second attempt that is no more: it would wait for it if the first attempt failed, too.
            self.work.dropped(cx.now);
            self.report(cx);
        }
        self.result_batch_soon(cx);
    }

    /// Adds results to the next result batch, and sends each result batch that is full.
    pub fn gather(&mut self, runs: impl IntoIterator<Item = ResultRun>, cx: &mut Cx) {
        for run in runs {
            let w = &mut self.work;
            match w.result_batch.last_mut() {
                Some(last) if last.continues(&run) => {
                    last.join(&run);
                }
                _ => {
                    w.result_batch_bytes += weight(&run);
                    w.result_batch.push(run);
                }
            }
            if w.result_batch.len() >= limits::MAX_RESULT_BATCH_RUNS
                || w.result_batch_bytes >= limits::RESULT_BATCH_BYTES
            {
                self.flush_result_batch(cx);
            }
        }
    }

    /// Sends the gathered results now if nothing else is under way, or else after a while.
    pub fn result_batch_soon(&mut self, cx: &mut Cx) {
        if self.work.result_batch.is_empty() {
            return;
        }
        // The steward of a limited job grants the next task only after this one's result.
        let limited = self.manifest.spec.is_one_by_one();
        let dry = self.work.queue.is_empty() && (limited || self.work.running.is_empty());
        if dry {
            return self.flush_result_batch(cx);
        }
        let t = &cx.cfg.timing;
        let wait = if self.manifest.spec.attended {
            t.result_batch_flush_attended
        } else {
            t.result_batch_flush
        };
        cx.timers.ensure(Timer::ResultBatch(self.id), cx.now + wait);
    }

    /// Handles tasks that were launched and not run: somebody else gets them.
    pub fn on_bounced(&mut self, launch: LaunchId, tasks: Range, why: String, cx: &mut Cx) {
        let Some(l) = cx.slots.get_mut(&launch) else { return };
        let (id, unwanted, tag) = (l.job(), l.is_unwanted(), l.tag());
        let back = l.give_back(tasks);
        let (part, divided) = (l.part(), l.division().is_some());
        let revoked = l.division().is_some_and(Division::is_stopped);
        let recalled = l.is_recalled() && !unwanted && !divided;
        if part.is_none() {
            // A divided task that was stopped may run here again meanwhile, as another attempt.
            let ended = if revoked { same_tag(&self.work.running, back, tag) } else { vec![back] };
            ended.into_iter().for_each(|r| self.work.running.remove(r));
        }
        if recalled {
            self.work.queue.insert(back, tag);
            cx.slots.enqueue(u64::from(back.len()));
            cx.agenda.add(id);
        } else if !unwanted && !revoked {
            // Dropped from what is held, so that the steward gives it to somebody.
            self.work.dropped(cx.now);
            self.hinder(why.clone(), cx);
        }
        if divided {
            self.close_division(launch, cx);
        } else {
            self.close_launch(launch, cx);
        }
        if !unwanted && !recalled {
            cx.event(Event::Bounced { job: id, tasks: back, why });
        }
        if self.work.queue.is_empty() && self.work.running.is_empty() {
            self.flush_result_batch(cx);
        }
        self.report(cx);
    }

    /// Signs what has gathered and sends it on its way.
    pub fn flush_result_batch(&mut self, cx: &mut Cx) {
        cx.timers.cancel(Timer::ResultBatch(self.id));
        let mut runs = std::mem::take(&mut self.work.result_batch);
        self.work.result_batch_bytes = 0;
        // What `--halt` has ended is told at once, and must not grow afterwards.
        let is_halted = self.facts.fold().cancelled() && self.manifest.spec.halts();
        if runs.is_empty() || is_halted || self.facts.fold().deleted() {
            return;
        }
        runs.sort_by_key(|r| r.lo);
        // Two attempts at one task cannot share a result batch: its runs are disjoint.
        let mut later = Vec::new();
        let mut hi = 0;
        runs.retain(|r| {
            let fits = r.lo >= hi;
            if fits {
                hi = r.range().hi;
            } else {
                later.push(r.clone());
            }
            fits
        });
        let mut merged: Vec<ResultRun> = Vec::with_capacity(runs.len());
        for run in runs {
            match merged.last_mut() {
                Some(last) if last.continues(&run) => {
                    last.join(&run);
                }
                _ => merged.push(run),
            }
        }
        self.work.result_batch = later;
        cx.counters.result_batches += 1;
        self.make_fact(FactBody::ResultBatch(merged), FactOrigin::ResultBatch, cx);
        if !self.work.result_batch.is_empty() {
            cx.timers.set(Timer::ResultBatch(self.id), cx.now);
        }
    }
}

impl Cx {
    /// Notes that a launch waits for its inputs, or has them now. Returns its job and how long they took to come.
    pub fn on_staging(&mut self, launch: LaunchId, waits: bool) -> Option<(JobId, Span)> {
        let l = self.slots.get_mut(&launch)?;
        let job = l.job();
        Some((job, l.stage(waits, self.now)?))
    }

    /// Handles the end of tasks of a job that is gone: all up to `next`, or a divided one.
    pub fn ended_for_nobody(&mut self, launch: LaunchId, next: u32) {
        let Some(l) = self.slots.get_mut(&launch) else { return };
        l.end_up_to(next);
        self.timers.cancel(Timer::Checkpoint(launch));
        let Some(l) = self.slots.end(launch, self.now) else { return };
        // What they left goes, too.
        if !self.slots.launches().any(|other| other.job() == l.job()) && !self.burying(l.job()) {
            self.emit(Output::Release(l.job()));
        }
    }
}
