//! The steward's decisions about tasks that fail on some nodes only: it grants them to others.

use std::sync::Arc;

use filch_types::fact::{Fact, FactBody};
use filch_types::ranges::Range;
use filch_types::result::{Cause, Outcome};
use filch_types::wire::{FailureReport, JobState, LeaseRun};
use filch_types::{FactId, NodeId, limits};

use super::exclusions::{Around, Verdict};
use super::faults::load;
use crate::io::Event;
use crate::node::Timer;
use crate::node::cx::Cx;
use crate::node::job::{Job, Tag, lease_run};
use crate::node::peers::Peer;
use filch_types::wire::AWAITS;

/// Limit on the leases that are searched for other nodes with tasks of a step.
const LOOKED_AT: usize = 256;

impl Cx {
    /// Returns the words for failures that wait for a node.
    fn awaits(&self, node: NodeId) -> String {
        let name = self.peers.hello(&node).map_or_else(|| node.short(), |hello| hello.name.clone());
        let minutes = self.cfg.timing.absence.0.div_ceil(60_000_000);
        let most =
            if minutes < 120 { format!("{minutes} min") } else { format!("{} h", minutes / 60) };
        format!("{AWAITS}{name}, which is away, for up to {most}")
    }
}

impl Job {
    /// Returns what else the steward knows of a step, or `None` if it cannot decide now.
    fn around(&self, w: NodeId, report: &FailureReport, cx: &Cx) -> Option<Around> {
        let step = report.step;
        let active = self.state == JobState::Active;
        let s = self.stewardship.steward.as_ref().filter(|s| active && s.granting())?;
        let is_plain = self.manifest.spec.steps.get(usize::from(step))?.resources.is_plain();
        let tasks = self.manifest.spec.step_range(usize::from(step));
        let awaited = self.awaited_node(s, w, step, report.into(), cx);
        let others = awaited.is_some() || self.others_could(s, w, step, cx);
        let free = |n: &NodeId| match cx.peers.get(n) {
            Some(peer) if peer.is_usable() => usize::from(peer.idle()),
            None if !cx.is_paused() => usize::from(cx.slots.idle()),
            _ => 0,
        };
        let idle = |n: &NodeId| *n != w && !s.exclusions.is_excluded(n, step) && free(n) > 0;
        // A task may be queued for hours behind those of other jobs. Any of them may have the GPU or the memory that it needs.
        let starts = |n: &NodeId| free(n) >= if is_plain { 1 } else { cx.slots_of(*n).max(1) };
        let runs = |n: &NodeId, r| {
            s.workers.get(n).is_some_and(|w| w.running.overlapping(r).next().is_some())
        };
        let tries = |(r, (n, _)): (Range, &(NodeId, Tag))| {
            *n != w && !s.exclusions.is_excluded(n, step) && (starts(n) || runs(n, r))
        };
        // What `w` lacks may be a typo in one line, whose error must not wait for a node that is away, paused or busy with other work.
        let has_program = |n: &NodeId| {
            let is_there = *n == cx.me || cx.peers.get(n).is_some_and(Peer::is_usable);
            let works = is_there && load(n, cx).pause.is_none() && (starts(n) || runs(n, tasks));
            *n != w && works && s.exclusions.has_program(n, step)
        };
        Some(Around {
            succeeded: self.facts.fold().succeeded_in(tasks),
            // With `-j`, a failed task that waits for this decision takes the place of the next one.
            pool: !s.is_at_limit() && s.pool.overlapping(tasks).next().is_some(),
            tried: s.leased.overlapping(tasks).take(LOOKED_AT).any(tries),
            others,
            has_program: self.another_runs(has_program, cx),
            awaited,
            missed: self.missed_since_return(cx).filter(|_| w == cx.me),
            idle: self.another_runs(idle, cx),
            alone: !others && !self.another_runs(|n| *n != w, cx),
        })
    }

    /// Decides on failures that `w` reports. Returns the tasks that `w` has to give up, and the steps
    /// whose failures there are results.
    pub fn judge_failures(
        &mut self,
        w: NodeId,
        reports: Vec<FailureReport>,
        cx: &mut Cx,
    ) -> (Vec<LeaseRun>, Vec<u16>) {
        let (mut back, mut counts) = (Vec::new(), Vec::new());
        let Some(s) = self.stewardship.steward.as_mut() else { return (back, counts) };
        s.exclusions.heard(w, &reports);
        for mut report in reports.into_iter().take(limits::MAX_STEPS) {
            let Some(around) = self.around(w, &report, cx) else { continue };
            let awaited =
                around.awaited.or(around.missed).filter(|_| !around.tried && !around.idle);
            if let Some(node) = awaited {
                report.why = format!("{}: {}", cx.awaits(node), report.why);
            }
            let Some(s) = self.stewardship.steward.as_mut() else { break };
            let before = s.exclusions.failing_everywhere();
            let verdict = s.exclusions.judge(w, &report, around, cx.now);
            if s.exclusions.failing_everywhere() != before {
                // Other workers may wait for this answer.
                cx.timers.set(Timer::Announce(self.id), cx.now);
            }
            // The next attempt would build on what the failed one has left. The worker pauses all the same.
            let step = self.manifest.spec.steps.get(usize::from(report.step));
            let has_written = !report.lacks && step.is_some_and(|step| step.launch.is_in_place());
            match verdict {
                Verdict::Elsewhere(_) if has_written => counts.push(report.step),
                Verdict::Elsewhere(most) => {
                    if around.awaited.is_some() {
                        report
                            .tasks
                            .iter()
                            .take(limits::MAX_OPEN_FAILURES)
                            .for_each(|r| s.exclusions.postpone(*r, w, cx.now));
                    }
                    back.extend(self.run_elsewhere(w, report, most, cx));
                }
                Verdict::Counts => counts.push(report.step),
                Verdict::Charged | Verdict::Wait => {}
            }
        }
        (back, counts)
    }

    /// Returns tasks that failed on `w` to the pool, for other nodes.
    fn run_elsewhere(
        &mut self,
        w: NodeId,
        report: FailureReport,
        most: usize,
        cx: &mut Cx,
    ) -> Vec<LeaseRun> {
        let id = self.id;
        let now = cx.now;
        let Some(s) = self.stewardship.steward.as_mut() else { return Vec::new() };
        let mut back: Vec<(Range, Tag)> = Vec::new();
        for r in report.tasks.into_iter().take(limits::MAX_OPEN_FAILURES) {
            let own = s.leased.overlapping(r).filter(|(_, (n, _))| *n == w);
            back.extend(own.map(|(part, (_, tag))| (part, *tag)));
        }
        if most == 1 {
            back.truncate(1);
            back.iter_mut().for_each(|(r, _)| r.hi = r.lo + 1);
        }
        if back.is_empty() {
            // They have ended elsewhere, and `w` hears of it. To ask all workers again would change nothing.
            return Vec::new();
        }
        for (r, _) in &back {
            s.leased.remove(*r);
            s.exclusions.avoid(*r, w, now);
            s.repool(self.facts.fold(), *r);
        }
        for (tasks, tag) in &back {
            let (attempt, why) = (tag.attempt, report.why.clone());
            cx.event(Event::TriedElsewhere { job: id, node: w, tasks: *tasks, attempt, why });
        }
        tracing::debug!(job = ?id, peer = ?w, runs = back.len(), "tasks that failed on one node go to others");
        cx.timers.set(Timer::Announce(id), now);
        back.into_iter().map(|(r, tag)| lease_run(r, tag)).collect()
    }

    /// Updates the exclusions of workers from their results, and keeps failed tasks from their nodes.
    pub fn learn_exclusions(&mut self, facts: &[(FactId, Arc<Fact>)], cx: &mut Cx) {
        let now = cx.now;
        let Some(s) = self.stewardship.steward.as_mut() else { return };
        let mut awaited = false;
        for (_, fact) in facts {
            let FactBody::ResultBatch(runs) = &fact.body else { continue };
            for run in runs {
                match &run.outcome {
                    Outcome::Success(_) if s.exclusions.is_empty() => {}
                    Outcome::Success(_) => {
                        let step = self.manifest.spec.locate(run.lo).map_or(0, |(n, ..)| n as u16);
                        awaited |= s.exclusions.succeeded(fact.by, step);
                    }
                    Outcome::Failed(Cause::NodeLost | Cause::Cancelled, _) => {}
                    Outcome::Failed(cause, _) => {
                        let fold = self.facts.fold();
                        for again in fold.done().gaps(run.range()) {
                            s.exclusions.avoid(again, fact.by, now);
                            if let Cause::Fault(why) = cause {
                                s.faults.note(again, fact.by, why, fold, now);
                            }
                        }
                    }
                }
            }
        }
        if awaited {
            cx.timers.set(Timer::Announce(self.id), now);
        }
    }
}
