//! Decides, for the steward of a job, whether a failure is the fault of the task or of the node.
//!
//! A node that lacks a program, a module or a mount fails at once, takes the next task, and would go
//! through a whole job in this way. Therefore the failures of a worker on which no task of the step
//! has succeeded lately are not results yet. If other nodes can run the step, they get the tasks,
//! and the worker pauses, longer each time. If no node can, the failures are results, and so are all
//! later ones of the step until a task succeeds; but not those of a node that lacks the program, if
//! another one has it. This is soft state: a new steward learns it again from heartbeats.

use std::collections::BTreeMap;

use filch_types::ranges::{Range, RangeMap, RangeSet};
use filch_types::time::Span;
use filch_types::wire::FailureReport;
use filch_types::{JobSpec, NodeId, Timestamp, limits};

/// First pause of a worker on which tasks only fail.
const PAUSE: Span = Span::secs(2);
/// Factor between one pause and the next.
const LONGER: u64 = 3;
/// Longest pause.
const LONGEST: Span = Span::secs(600);
/// How long to wait for nodes that have not tried the step, because they may be busy for hours.
const PATIENCE: Span = Span::secs(5);
/// How long few failures of a worker wait for another task to end, there or elsewhere.
const SOON: Span = Span::secs(2);
/// The same time if the program is missing. Another node may well have it.
const PATIENCE_WITHOUT: Span = Span::secs(600);
/// Number of nodes that have to fail before a step without tasks to grant fails everywhere.
const ENOUGH: usize = 2;
/// The same number if the program is missing. Another node may have it, and asking costs little.
const ENOUGH_WITHOUT: usize = 16;
/// How long a task is kept from the node where it failed last, if other nodes could run it.
const AVOID: Span = Span::secs(2);
/// The same time while the node that could run it is away.
const POSTPONE: Span = Span::secs(3600);
/// Time that an honest worker has to notice that its result is damaged, and to take the task again. It needs about 30 s.
const REPAIR: Span = Span::secs(120);
/// Limit on the ranges that are kept from nodes.
const MAX_AVOIDED: usize = 1024;

/// State of a step that does not come from reports of failures.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Around {
    /// A task of the step has succeeded on some node.
    pub succeeded: bool,
    /// Tasks of the step can be granted.
    pub pool: bool,
    /// Another node that is not excluded runs tasks of the step, or holds some and can start them.
    pub tried: bool,
    /// Another node that is not excluded could run the step.
    pub others: bool,
    /// Another node that can take tasks of the step now has its program: tasks have failed there in another way.
    pub has_program: bool,
    /// A node that is away, and may have the program that is missing, the network, or results already.
    pub awaited: Option<NodeId>,
    /// Another node that is not excluded has a free slot.
    pub idle: bool,
    /// Another replica, if the worker is the steward, was away, and has not heard since what those have done.
    pub missed: Option<NodeId>,
    /// No other node could run the step, whether excluded or not.
    pub alone: bool,
}

/// The way in which the tasks of a step fail on a worker.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Symptoms {
    /// The worker lacks the program or a directory.
    pub lacks: bool,
    /// The worker has failed so often in a row that it starts no more.
    pub stopped: bool,
}

impl From<&FailureReport> for Symptoms {
    fn from(report: &FailureReport) -> Self {
        Self { lacks: report.lacks, stopped: report.stopped }
    }
}

/// Decision on the failures of a worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The decision must wait: other tasks of the step are under way or about to start.
    Wait,
    /// The step fails everywhere, so the failures are results.
    Charged,
    /// These failures are results. Later ones of the worker may not be.
    Counts,
    /// The failures do not count, and this number of the tasks goes to other nodes.
    Elsewhere(usize),
}

/// A worker with failures of a step since the last success there.
#[derive(Clone, Debug, Default)]
pub(crate) struct Failing {
    /// The worker has no other task of the step to try, or has stopped trying.
    excluded: bool,
    /// The worker failed several times in a row or lacks the program, so this is not chance.
    sure: bool,
    /// The worker was told that the step fails everywhere.
    was_told: bool,
    /// The worker waits for an answer.
    asks: bool,
    /// Time since which it waits, or at which a result was last refused.
    since: Timestamp,
    /// Symptoms of its last report.
    symptoms: Symptoms,
    /// Reason of the last failure, for people.
    pub why: String,
    /// Length of its last pause.
    pause: Span,
    /// End of its pause.
    pub until: Timestamp,
    /// The worker was granted a single task after its pause.
    on_trial: bool,
    /// Tasks whose results by the worker were refused. If there are any, results that are taken do not end its pause.
    pub refused: RangeSet,
}

#[derive(Clone, Debug)]
struct StepHealth {
    /// Time of the first report.
    since: Timestamp,
    /// The step fails on all nodes that have tried it, so that is the fault of its tasks.
    fails_everywhere: bool,
    failing: BTreeMap<NodeId, Failing>,
}

impl StepHealth {
    /// Returns whether failures of `w` are results. If the program is somewhere, a worker that may lack it has to ask.
    fn is_charged(&self, w: &NodeId) -> bool {
        let is_told = self.failing.get(w).is_some_and(|f| f.was_told || !f.symptoms.lacks);
        self.fails_everywhere && (is_told || self.failing.values().all(|f| f.symptoms.lacks))
    }

    /// Makes the failures of the step results, on the report of `w`.
    fn charge(&mut self, w: NodeId) -> Verdict {
        self.fails_everywhere = true;
        self.failing.entry(w).and_modify(|f| f.was_told = true);
        Verdict::Charged
    }

    /// Returns what is known of `w`, if it is excluded from the step while other nodes may not be.
    fn excluded(&self, w: &NodeId) -> Option<&Failing> {
        self.failing.get(w).filter(|f| f.excluded && !self.is_charged(w))
    }
}

/// Exclusions of the workers for the steps of one job.
#[derive(Clone, Debug, Default)]
pub(crate) struct Exclusions {
    steps: BTreeMap<u16, StepHealth>,
    /// For failed tasks, the node where they failed last and until when they are kept from it.
    avoided: RangeMap<(NodeId, Timestamp)>,
}

impl Exclusions {
    /// Returns whether no failures are known.
    pub fn is_empty(&self) -> bool {
        self.steps.is_empty() && self.avoided.is_empty()
    }

    /// Returns the number of entries, for metrics.
    pub fn len(&self) -> usize {
        self.steps.values().map(|g| g.failing.len()).sum()
    }

    /// Decides on the failures that `w` reports for one step.
    pub fn judge(
        &mut self,
        w: NodeId,
        report: &FailureReport,
        around: Around,
        now: Timestamp,
    ) -> Verdict {
        let new = || StepHealth { since: now, fails_everywhere: false, failing: BTreeMap::new() };
        let step = self.steps.entry(report.step).or_insert_with(new);
        let f = step.failing.entry(w).or_default();
        if !std::mem::replace(&mut f.asks, true) {
            f.since = now;
        }
        (f.symptoms, f.sure) = (report.into(), report.stopped || report.lacks);
        f.why.clone_from(&report.why);
        f.why.truncate(f.why.floor_char_boundary(limits::MAX_REASON));
        // If its next task succeeds, the failures before it were the fault of their tasks.
        f.excluded = report.stopped || !(report.busy || around.pool);
        if around.missed.is_some() && around.awaited.is_none() {
            f.sure |= f.excluded;
            return Verdict::Wait;
        }
        // What fails on the others may be the first inputs only, and this worker would be through the good ones sooner.
        let lacks_what_another_has = report.lacks && around.has_program;
        f.was_told = false;
        if step.fails_everywhere && !lacks_what_another_has || around.alone {
            return step.charge(w);
        }
        // Tasks may last for hours, and whoever waits for the job wants to hear of a failure. A worker on which everything fails
        // has more failures by now.
        let waited = !f.sure && now.since(f.since) >= SOON;
        if waited && !(f.excluded && around.idle) {
            f.excluded = false;
            return Verdict::Counts;
        }
        if !f.excluded {
            return Verdict::Wait;
        }
        if around.others && around.succeeded || around.awaited.is_some() || lacks_what_another_has {
            // If that one is excluded, too, its failures count from now on. Else no node would get the tasks.
            step.fails_everywhere |= lacks_what_another_has && !around.others;
            f.excluded = f.sure;
            f.sit_out(now);
            return Verdict::Elsewhere(usize::MAX);
        }
        if around.others && around.tried && !(waited && around.idle) {
            return Verdict::Wait;
        }
        let excluded = || step.failing.values().filter(|f| f.excluded);
        let lacks = excluded().all(|f| f.symptoms.lacks);
        let enough = if lacks { ENOUGH_WITHOUT } else { ENOUGH };
        let patience = if lacks { PATIENCE_WITHOUT } else { PATIENCE };
        let late = now.since(step.since) >= patience;
        if !around.others || late || (!around.pool && excluded().count() >= enough) {
            return step.charge(w);
        }
        // In the queue of a busy node, a task might wait for hours, and nobody would ask again.
        if around.pool || !(around.idle || lacks) {
            return Verdict::Wait;
        }
        // No other node has a task of the step to try, so one of these goes there.
        if let Some(f) = step.failing.get_mut(&w) {
            f.sit_out(now);
        }
        Verdict::Elsewhere(1)
    }

    /// Keeps `w` from the step for the longest pause, because what it returned cannot be used. As with
    /// every pause, it gets single tasks if no other node could run them, so that they end.
    pub fn refuse(&mut self, w: NodeId, step: u16, tasks: Range, why: &str, now: Timestamp) {
        let new = || StepHealth { since: now, fails_everywhere: false, failing: BTreeMap::new() };
        let f = self.steps.entry(step).or_insert_with(new).failing.entry(w).or_default();
        (f.excluded, f.sure, f.asks) = (true, true, false);
        f.refused.insert(tasks);
        why.clone_into(&mut f.why);
        f.why.truncate(f.why.floor_char_boundary(limits::MAX_REASON));
        (f.pause, f.since, f.until) = (LONGEST, now, now + LONGEST);
    }

    /// Returns the workers whose last result of a step was refused so long ago that they would have taken its task again.
    pub fn refused_long_ago(
        &self,
        now: Timestamp,
    ) -> impl Iterator<Item = (NodeId, u16, &Failing)> {
        let all = self.steps.iter().flat_map(|(n, g)| g.failing.iter().map(|(w, f)| (*w, *n, f)));
        all.filter(move |(.., f)| !f.refused.is_empty() && now.since(f.since) >= REPAIR)
    }

    /// Notes a success of `w`. Returns whether another worker waits for an answer.
    pub fn succeeded(&mut self, w: NodeId, step: u16) -> bool {
        let Some(g) = self.steps.get_mut(&step) else { return false };
        if std::mem::take(&mut g.fails_everywhere) {
            g.failing.values_mut().for_each(|f| f.was_told = false);
        }
        if g.failing.get(&w).is_some_and(|f| f.refused.is_empty()) {
            g.failing.remove(&w);
        }
        let waits = g.failing.values().any(|f| f.asks);
        if g.failing.is_empty() {
            self.steps.remove(&step);
        }
        waits
    }

    /// Notes that `w` waits for an answer on these failures and no others.
    pub fn heard(&mut self, w: NodeId, reports: &[FailureReport]) {
        for (n, g) in &mut self.steps {
            if let Some(f) = g.failing.get_mut(&w).filter(|f| f.asks) {
                f.asks = reports.iter().any(|r| r.step == *n);
            }
        }
    }

    /// Forgets `w` after a restart, because it may have now what it lacked.
    pub fn restarted(&mut self, w: NodeId) {
        self.steps.values_mut().for_each(|g| drop(g.failing.remove(&w)));
        self.steps.retain(|_, g| !g.failing.is_empty());
    }

    /// Returns the steps that fail everywhere.
    pub fn failing_everywhere(&self) -> Vec<u16> {
        self.steps.iter().filter(|(_, g)| g.fails_everywhere).map(|(n, _)| *n).collect()
    }

    /// Returns the steps whose failures on `w` are results.
    pub fn charged_on(&self, w: &NodeId) -> Vec<u16> {
        self.steps.iter().filter(|(_, g)| g.is_charged(w)).map(|(n, _)| *n).collect()
    }

    /// Returns whether `w` is excluded from the step while other nodes may not be.
    pub fn is_excluded(&self, w: &NodeId, step: u16) -> bool {
        self.steps.get(&step).is_some_and(|g| g.excluded(w).is_some())
    }

    /// Returns whether tasks of the step have failed on `w`, and not for want of the program.
    pub fn has_program(&self, w: &NodeId, step: u16) -> bool {
        let failing = self.steps.get(&step).and_then(|g| g.failing.get(w));
        failing.is_some_and(|f| !f.symptoms.lacks && f.refused.is_empty())
    }

    /// Returns the symptoms of the last failures of `w` in the step.
    pub fn symptoms(&self, w: &NodeId, step: u16) -> Symptoms {
        let failing = self.steps.get(&step).and_then(|g| g.failing.get(w));
        failing.map(|f| f.symptoms).unwrap_or_default()
    }

    /// Returns whether `w` is excluded from any step.
    pub fn is_excluded_at_all(&self, w: &NodeId) -> bool {
        self.steps.keys().any(|n| self.is_excluded(w, *n))
    }

    /// Returns the workers that are surely excluded from some step, each once.
    pub fn excluded(&self) -> BTreeMap<NodeId, &Failing> {
        let all = self.steps.values().flat_map(|g| g.failing.keys().map(|w| (*w, g.excluded(w))));
        all.filter_map(|(w, f)| Some((w, f.filter(|f| f.sure)?))).collect()
    }

    /// Returns the workers that wait for an answer.
    pub fn waiting(&self) -> impl Iterator<Item = NodeId> + '_ {
        let all = self.steps.values().flat_map(|g| &g.failing);
        all.filter(|(_, f)| f.asks).map(|(n, _)| *n)
    }

    /// Notes that `w` was granted a single task after its pause. It gets the next one when that has
    /// succeeded, or after another pause.
    pub fn tries(&mut self, w: NodeId, now: Timestamp) {
        let steps = self.steps.values_mut().filter(|g| !g.is_charged(&w));
        let excluded = steps.filter_map(|g| g.failing.get_mut(&w)).filter(|f| f.excluded);
        for f in excluded.filter(|f| now >= f.until) {
            f.until = now + f.pause.max(PAUSE);
            f.on_trial = true;
        }
    }

    /// Keeps `tasks`, which failed on `w`, from that node for a while, so that retries go to others.
    pub fn avoid(&mut self, tasks: Range, w: NodeId, now: Timestamp) {
        if self.avoided.run_count() >= MAX_AVOIDED {
            self.tidy(now);
        }
        let is_postponed = |(_, (n, until)): (Range, &(NodeId, Timestamp))| {
            *n == w && *until > now + AVOID + AVOID
        };
        if self.avoided.run_count() < MAX_AVOIDED
            && !self.avoided.overlapping(tasks).any(is_postponed)
        {
            // Rounded, so that neighbouring tasks form one run.
            let until = Timestamp((now + AVOID).0 / AVOID.0 * AVOID.0 + AVOID.0);
            self.avoided.insert(tasks, (w, until));
        }
    }

    /// Keeps `tasks`, which wait for an absent node, from `w` for long, so that it tries others: these may succeed.
    pub fn postpone(&mut self, tasks: Range, w: NodeId, now: Timestamp) {
        if self.avoided.run_count() < MAX_AVOIDED {
            self.avoided.insert(tasks, (w, now + POSTPONE));
        }
    }

    /// Forgets entries that have expired.
    pub fn tidy(&mut self, now: Timestamp) {
        let over: Vec<Range> =
            self.avoided.iter().filter(|(_, (_, until))| *until <= now).map(|(r, _)| r).collect();
        over.into_iter().for_each(|r| self.avoided.remove(r));
    }

    /// Returns the tasks that must not be granted to `w` now, and whether `w` gets only a single
    /// task. `others` says which steps another fit node could run.
    pub fn kept_from(
        &self,
        w: NodeId,
        spec: &JobSpec,
        now: Timestamp,
        others: impl Fn(u16) -> bool,
    ) -> (RangeSet, bool) {
        let (mut kept, mut on_trial) = (RangeSet::default(), false);
        for (n, g) in &self.steps {
            let Some(f) = g.excluded(&w) else { continue };
            if f.asks || (now < f.until && others(*n)) {
                kept.insert(spec.step_range(usize::from(*n)));
            } else {
                on_trial = true;
            }
        }
        let failed = self.avoided.iter().filter(|(_, (n, until))| *n == w && now < *until);
        for (r, _) in failed {
            if spec.locate(r.lo).is_some_and(|(n, ..)| others(n as u16)) {
                kept.insert(r);
            }
        }
        (kept, on_trial)
    }
}

impl Failing {
    /// Starts a pause that is longer than the last one.
    fn sit_out(&mut self, now: Timestamp) {
        self.asks = false;
        // Failures of tasks that were under way when the pause began do not extend it.
        if now >= self.until || std::mem::take(&mut self.on_trial) {
            self.pause = Span(self.pause.0 * LONGER).clamp(PAUSE, LONGEST);
            self.until = now + self.pause;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(1_000_000);
    /// Another node has not tried the step yet, and there are tasks for it.
    const FRESH: Around = Around {
        succeeded: false,
        pool: true,
        tried: false,
        others: true,
        has_program: false,
        awaited: None,
        missed: None,
        idle: false,
        alone: false,
    };

    fn node(n: u8) -> NodeId {
        NodeId([n; 32])
    }

    fn stopped() -> FailureReport {
        FailureReport {
            step: 0,
            tasks: vec![Range::new(0, 3)],
            stopped: true,
            busy: false,
            lacks: false,
            why: "no such module".into(),
        }
    }

    fn missing() -> FailureReport {
        FailureReport { lacks: true, ..stopped() }
    }

    #[test]
    fn failures_of_a_worker_alone_count_at_once() {
        let mut f = Exclusions::default();
        let alone = Around { others: false, alone: true, ..FRESH };
        let first = FailureReport { stopped: false, busy: true, ..stopped() };
        assert_eq!(f.judge(node(1), &first, alone, NOW), Verdict::Charged);
        assert_eq!(f.failing_everywhere(), [0]);
        assert!(f.excluded().is_empty(), "it is not the worker's fault");
        f.succeeded(node(2), 0);
        assert!(f.failing_everywhere().is_empty(), "until a task succeeds");
    }

    #[test]
    fn what_others_can_do_goes_to_them_and_the_worker_pauses_longer_each_time() {
        let mut f = Exclusions::default();
        let able = Around { succeeded: true, ..FRESH };
        let mut now = NOW;
        let mut pauses = Vec::new();
        for _ in 0..8 {
            assert_eq!(f.judge(node(1), &missing(), able, now), Verdict::Elsewhere(usize::MAX));
            // What comes in the same pause does not make it longer.
            f.judge(node(1), &missing(), able, now);
            let until = f.excluded()[&node(1)].until;
            pauses.push(until.since(now).0 / 1_000_000);
            now = until;
        }
        assert_eq!(pauses, [2, 6, 18, 54, 162, 486, 600, 600]);
        assert!(!f.succeeded(node(1), 0) && f.is_empty(), "a success ends it");
    }

    #[test]
    fn while_others_try_a_worker_waits() {
        let mut f = Exclusions::default();
        let tried = Around { tried: true, ..FRESH };
        let later = NOW + Span::secs(3600);
        assert_eq!(f.judge(node(1), &stopped(), tried, NOW), Verdict::Wait);
        assert_eq!(f.judge(node(1), &stopped(), tried, later), Verdict::Wait);
        assert!(f.succeeded(node(2), 0), "news for the one that waits");
        let last = Around { others: false, ..FRESH };
        assert_eq!(f.judge(node(2), &stopped(), last, later), Verdict::Charged);
    }

    #[test]
    fn nodes_that_are_busy_elsewhere_are_waited_for_longer_if_the_program_is_missing() {
        let late = NOW + PATIENCE;
        let mut f = Exclusions::default();
        assert_eq!(f.judge(node(1), &stopped(), FRESH, NOW), Verdict::Wait);
        assert_eq!(f.judge(node(1), &stopped(), FRESH, late), Verdict::Charged);
        let mut f = Exclusions::default();
        assert_eq!(f.judge(node(1), &missing(), FRESH, NOW), Verdict::Wait);
        assert_eq!(f.judge(node(1), &missing(), FRESH, late), Verdict::Wait);
        let last = NOW + PATIENCE_WITHOUT;
        assert_eq!(f.judge(node(1), &missing(), FRESH, last), Verdict::Charged);
    }

    #[test]
    fn with_nothing_left_to_grant_one_task_gets_a_second_opinion() {
        let dry = Around { pool: false, idle: true, ..FRESH };
        let mut f = Exclusions::default();
        assert_eq!(f.judge(node(1), &stopped(), dry, NOW), Verdict::Elsewhere(1));
        assert_eq!(f.judge(node(2), &stopped(), dry, NOW), Verdict::Charged, "two are enough");
        let mut f = Exclusions::default();
        for n in 1..ENOUGH_WITHOUT as u8 {
            assert_eq!(f.judge(node(n), &missing(), dry, NOW), Verdict::Elsewhere(1), "{n}");
        }
        assert_eq!(f.judge(node(99), &missing(), dry, NOW), Verdict::Charged);
    }

    #[test]
    fn a_worker_with_other_tasks_at_hand_may_still_show_that_it_can() {
        let mut f = Exclusions::default();
        let able = Around { succeeded: true, pool: false, ..FRESH };
        let busy = FailureReport { stopped: false, busy: true, ..stopped() };
        assert_eq!(f.judge(node(1), &busy, able, NOW), Verdict::Wait);
        let done = FailureReport { busy: false, ..busy };
        assert_eq!(f.judge(node(1), &done, able, NOW), Verdict::Elsewhere(usize::MAX));
        assert!(f.excluded().is_empty(), "a single failure may be chance");
    }
}
