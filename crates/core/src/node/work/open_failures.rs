//! Keeps failures of a worker that may be the node's fault until it is clear that they are not.
//!
//! Failures become results when another task of the same step succeeds on this node, or when the
//! steward says so (`exclusions.rs`). Until then the worker holds the tasks under its lease. After a
//! restart they are forgotten, and the tasks run again.

use std::collections::BTreeMap;

use filch_types::manifest::Step;
use filch_types::ranges::{Range, RangeSet};
use filch_types::result::{Cause, Content, Outcome};
use filch_types::wire::FailureReport;
use filch_types::{Epoch, JobSpec, ResultRun, limits};

use super::faults::fault;

/// Failures in a row after which a worker starts no more tasks of a step without an answer.
const FEW: u32 = 3;
/// Failures in a row that are no reason for doubt where tasks of the step have succeeded.
const USUAL: u32 = 8;

/// Record of one step on this worker.
#[derive(Clone, Debug, Default)]
struct StepRecord {
    /// Number of failures since the last success.
    row: u32,
    /// A task of the step has succeeded here.
    able: bool,
    /// The steward says that the step fails everywhere.
    charged: bool,
    /// Failures that are not results yet.
    open: Vec<ResultRun>,
}

impl StepRecord {
    /// Returns whether failures are the fault of their tasks.
    fn trusted(&self) -> bool {
        self.charged || (self.able && self.row <= USUAL)
    }
    /// Returns whether this worker should start no more tasks of the step.
    fn stopped(&self) -> bool {
        let usual = if self.able { USUAL } else { 0 };
        !self.charged && self.row >= usual + FEW
    }
}

/// Open failures of one job on this worker.
#[derive(Clone, Debug, Default)]
pub(crate) struct OpenFailures {
    steps: BTreeMap<u16, StepRecord>,
    /// Number of failures that are not results yet.
    count: usize,
    /// True while only a later success on this node makes a failure a result (`Job::missed_since_return`).
    pub doubts_all: bool,
}

impl OpenFailures {
    /// Takes the result of a task and returns it, unless it is a failure that has to wait.
    pub fn ended(&mut self, spec: &JobSpec, run: ResultRun) -> Option<ResultRun> {
        let located = spec.locate(run.lo).filter(|_| fault(&run).is_none());
        let Some((n, step, _)) = located else { return Some(run) };
        let g = self.steps.entry(n as u16).or_default();
        if run.outcome.is_success() {
            (g.row, g.able) = (0, true);
            return Some(run);
        }
        if self.doubts_all && self.count < limits::MAX_OPEN_FAILURES {
            g.row = g.row.saturating_add(run.count);
            self.count += 1;
            g.open.push(run);
            return None;
        }
        // The exit code of a single task is an answer, whatever it is, and no reason to stop. A missing program gives none.
        if step.tasks.count() == 1 && !lacks(step, &run.outcome) {
            return Some(run);
        }
        // That a retry fails says nothing new of a worker on which others succeed. Tasks are also granted again before they have run.
        let again = run.attempt != Epoch::of_attempt(run.attempt).attempt(1);
        if g.able && again && step.retries > 0 && !g.stopped() {
            return Some(run);
        }
        g.row = g.row.saturating_add(run.count);
        // A task that failed before needs no second opinion, and one with retries gets it by them.
        if (again || step.retries > 0) && !g.stopped() && !lacks(step, &run.outcome) {
            return Some(run);
        }
        if g.trusted() || self.count >= limits::MAX_OPEN_FAILURES {
            return Some(run);
        }
        self.count += 1;
        g.open.push(run);
        None
    }

    /// Removes and returns the failures that have become results.
    pub fn take_clear(&mut self) -> Vec<ResultRun> {
        if self.count == 0 {
            return Vec::new();
        }
        let clear =
            self.steps.values_mut().filter(|g| g.trusted() && (g.row == 0 || !self.doubts_all));
        let clear: Vec<ResultRun> = clear.flat_map(|g| std::mem::take(&mut g.open)).collect();
        self.count -= clear.len();
        clear
    }

    /// Notes which steps fail everywhere, as the steward says.
    pub fn hear(&mut self, spec: &JobSpec, charged: &[u16]) {
        for n in charged.iter().filter(|n| usize::from(**n) < spec.steps.len()) {
            self.steps.entry(*n).or_default();
        }
        for (n, g) in &mut self.steps {
            g.charged = charged.contains(n);
        }
    }

    /// Forgets the failures of these tasks up to the given attempt.
    pub fn forget(&mut self, tasks: Range, attempt: u64) {
        if self.count == 0 {
            return;
        }
        let other = |r: &ResultRun| r.range().intersect(tasks).is_empty() || r.attempt > attempt;
        self.steps.values_mut().for_each(|g| g.open.retain(other));
        self.count = self.steps.values().map(|g| g.open.len()).sum();
    }

    /// Returns whether no failure waits.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns whether this worker should start no more tasks of some step.
    pub fn stopped(&self) -> bool {
        self.steps.values().any(StepRecord::stopped)
    }

    /// Returns the task ranges of steps that this worker does not start. While it waits for an
    /// answer, it starts nothing of them. Afterwards it starts what the steward grants, but nothing
    /// that was `given` by another worker.
    pub fn declined(&self, spec: &JobSpec, given: bool) -> Vec<Range> {
        let stopped = self.steps.iter().filter(|(_, g)| g.stopped());
        let declined = stopped.filter(|(_, g)| given || !g.open.is_empty());
        declined.map(|(n, _)| spec.step_range(usize::from(*n))).collect()
    }

    /// Returns the reports for the steward. `busy` says whether tasks of a range are queued or
    /// running here.
    pub fn report(&self, spec: &JobSpec, busy: impl Fn(Range) -> bool) -> Vec<FailureReport> {
        let mut out = Vec::new();
        for (n, g) in &self.steps {
            let step = spec.steps.get(usize::from(*n));
            let (Some(last), Some(step)) = (g.open.last(), step) else { continue };
            let tasks: RangeSet = g.open.iter().map(ResultRun::range).collect();
            out.push(FailureReport {
                step: *n,
                tasks: tasks.iter().collect(),
                stopped: g.stopped(),
                busy: busy(spec.step_range(usize::from(*n))),
                lacks: g.open.iter().all(|r| lacks(step, &r.outcome)),
                why: reason(&last.outcome),
            });
        }
        out
    }
}

/// Returns whether the program is missing or not executable, by the exit codes that shells use, or a worker says that it lacks something
/// (`docs/workers.md`). For a command that runs in place, only if the node says that it has not started it: a shell may have written files.
fn lacks(step: &Step, outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Failed(Cause::Exit(code), output) if step.launch.is_in_place() => {
            let is_of_node = matches!(&output.stderr.kept, Content::Inline(said) if said.starts_with(b"filch: "));
            is_of_node && matches!(code, 75 | 126 | 127)
        }
        Outcome::Failed(Cause::Function(why), _) => why.ends_with("(missing on this node)"),
        _ => matches!(outcome, Outcome::Failed(Cause::Exit(126 | 127), _)),
    }
}

/// Returns the reason of a failure for people: the last line of stderr, or else the cause.
fn reason(outcome: &Outcome) -> String {
    let Outcome::Failed(cause, output) = outcome else { return String::new() };
    let bytes = match &output.stderr.kept {
        Content::Inline(bytes) => bytes.as_slice(),
        Content::Blob(..) => &[],
    };
    let text = String::from_utf8_lossy(bytes);
    let last = text.lines().rev().map(str::trim).find(|line| !line.is_empty());
    let said = last.map(|line| line.strip_prefix("filch: ").unwrap_or(line).to_owned());
    let mut why = said.unwrap_or_else(|| match cause {
        Cause::Exit(code) => format!("exit code {code}"),
        Cause::Signal(n) => format!("ended by signal {n}"),
        Cause::TimedOut => "its time limit passed".to_owned(),
        Cause::OutputMissing(path) => format!("its output {path} is missing"),
        Cause::OutputUnusable(why) => format!("its output {why}"),
        Cause::Function(text) => text.clone(),
        Cause::NodeLost => "its node was lost".to_owned(),
        Cause::Fault(text) => text.clone(),
        Cause::Cancelled => "cancelled".to_owned(),
    });
    why.truncate(why.floor_char_boundary(limits::MAX_REASON));
    why
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::testing::spec_of;
    use filch_types::TaskOutput;
    use filch_types::manifest::Program;
    use filch_types::result::Stream;

    fn spec(tasks: u32) -> JobSpec {
        spec_of(Program::Command { argv: vec![] }, tasks)
    }

    fn fails(task: u32, code: i32, stderr: &str) -> ResultRun {
        let kept = Content::Inline(stderr.as_bytes().to_vec());
        let stderr = Stream { total: stderr.len() as u64, kept };
        let output = TaskOutput { stderr, ..TaskOutput::default() };
        ResultRun::one(task, 1, 5, Outcome::Failed(Cause::Exit(code), output))
    }

    fn succeeds(task: u32) -> ResultRun {
        ResultRun::one(task, 1, 5, Outcome::Success(TaskOutput::default()))
    }

    #[test]
    fn a_first_failure_waits_for_a_success_here() {
        let (spec, mut open) = (spec(10), OpenFailures::default());
        assert_eq!(open.ended(&spec, fails(0, 1, "")), None);
        assert!(open.take_clear().is_empty() && open.declined(&spec, false).is_empty());
        assert!(open.ended(&spec, succeeds(1)).is_some());
        assert_eq!(open.take_clear(), [fails(0, 1, "")], "this node can run them");
        assert!(open.ended(&spec, fails(2, 1, "")).is_some(), "so failures count from then on");
        assert!(open.is_empty());
    }

    #[test]
    fn a_worker_that_only_fails_stops_and_says_why() {
        let (spec, mut open) = (spec(10), OpenFailures::default());
        (0..FEW)
            .for_each(|n| assert_eq!(open.ended(&spec, fails(n, 1, "Trace\n no numpy\n")), None));
        let all = Range::new(0, 10);
        assert_eq!(open.declined(&spec, false), [all]);
        let told = open.report(&spec, |r| r == all);
        assert_eq!(told[0].tasks, [Range::new(0, FEW)]);
        assert!(told[0].stopped && told[0].busy && !told[0].lacks);
        assert_eq!(told[0].why, "no numpy");
        // The tasks went to other nodes. From now on only the steward can give new ones.
        open.forget(all, 1);
        assert!(open.is_empty() && open.declined(&spec, false).is_empty());
        assert_eq!(open.declined(&spec, true), [all]);
    }

    #[test]
    fn what_fails_everywhere_counts_until_the_steward_says_otherwise() {
        let (spec, mut open) = (spec(10), OpenFailures::default());
        open.ended(&spec, fails(0, 127, "filch: x: command not found on this node\n"));
        assert_eq!(open.report(&spec, |_| false)[0].why, "x: command not found on this node");
        open.hear(&spec, &[0]);
        assert_eq!(open.take_clear().len(), 1);
        assert!(open.ended(&spec, fails(1, 127, "")).is_some());
        open.hear(&spec, &[]);
        assert_eq!(open.ended(&spec, fails(2, 127, "")), None);
    }

    #[test]
    fn a_worker_that_was_able_is_doubted_after_many_failures_in_a_row() {
        let (spec, mut open) = (spec(100), OpenFailures::default());
        open.ended(&spec, succeeds(0));
        (0..USUAL).for_each(|n| assert!(open.ended(&spec, fails(n + 1, 1, "")).is_some()));
        assert_eq!(open.ended(&spec, fails(50, 1, "")), None);
    }

    #[test]
    fn tasks_that_were_granted_before_count_for_that_row() {
        let (spec, mut open) = (spec(100), OpenFailures::default());
        open.ended(&spec, succeeds(0));
        let regranted = |n| ResultRun { attempt: 2, ..fails(n, 1, "") };
        let results = (1..100).filter_map(|n| open.ended(&spec, regranted(n))).count();
        assert_eq!(results as u32, USUAL + FEW - 1);
    }

    #[test]
    fn the_end_of_a_single_task_is_its_result_unless_the_program_is_missing() {
        let (spec, mut open) = (spec(1), OpenFailures::default());
        assert!(open.ended(&spec, fails(0, 3, "")).is_some());
        assert_eq!(open.ended(&spec, fails(0, 127, "")), None);
    }
}
