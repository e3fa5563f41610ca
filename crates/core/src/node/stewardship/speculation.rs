//! Speculation: near the end of a job, an attempt that takes far longer than the others gets a second one on another node. The first success
//! wins, and the other attempt is told to stop (P9 makes duplicates harmless).
//!
//! Second attempts are granted only when nothing else is left to be had: the pool is empty, nobody has unstarted tasks, and the claimer
//! has an idle slot. They never go to the node that runs the task already, never move on, and only ever add a success: their
//! failure says nothing, so a job ends no worse than without them. Soft state of the steward, like leases: a new one learns from
//! heartbeats which attempts are speculative (`LeaseKind::Speculative`), and how long tasks take from results.

use std::collections::{BTreeMap, BTreeSet};

use filch_types::ranges::{Range, RangeMap, RangeSet};
use filch_types::time::Span;
use filch_types::wire::{JobState, LeaseKind, LeaseRun};
use filch_types::{Epoch, JobSpec, NodeId, ResultRun, Timestamp, limits};

use super::Steward;
use super::leases::Leases;
use crate::io::Event;
use crate::node::Timer;
use crate::node::cx::Cx;
use crate::node::facts::Fold;
use crate::node::job::{Job, Tag, lease_run};

/// An attempt straggles once it takes so many times as long as 95 of 100 of its step did.
const FACTOR: u64 = 3;
/// And so many heartbeats at least: what is over in a moment needs no second attempt, and heartbeats tell no finer.
const FLOOR_BEATS: u64 = 2;
/// Results of a step before anything is said about how long its tasks take.
const ENOUGH: u64 = 10;
/// The same for the median.
const SOME: u64 = 3;
/// The oldest attempts that a claim looks at.
const LOOKED_AT: usize = 64;

/// How long tasks take, by step, in buckets of a quarter octave: what results said, in bounded memory.
#[derive(Clone, Debug, Default)]
pub(crate) struct TaskTimes {
    steps: BTreeMap<usize, Buckets>,
}

#[derive(Clone, Debug, Default)]
struct Buckets {
    counts: BTreeMap<u8, u64>,
    total: u64,
}

/// Returns the bucket that a duration falls in, and where that bucket ends.
fn bucket(us: u64) -> (u8, u64) {
    if us < 4 {
        return (us as u8, us + 1);
    }
    let octave = u64::from(63 - us.leading_zeros());
    let quarter = (us >> (octave - 2)) & 3;
    let end = u64::try_from(u128::from(5 + quarter) << (octave - 2)).unwrap_or(u64::MAX);
    ((octave * 4 + quarter) as u8, end)
}

fn end_of(step_number: u8) -> u64 {
    let (octave, quarter) = (u64::from(step_number / 4), u64::from(step_number % 4));
    if octave < 2 {
        quarter + 1
    } else {
        u64::try_from(u128::from(5 + quarter) << (octave - 2)).unwrap_or(u64::MAX)
    }
}

impl TaskTimes {
    /// Learns from successes; how long a failure took says little.
    pub fn learn(&mut self, spec: &JobSpec, runs: &[ResultRun]) {
        for run in runs.iter().filter(|r| r.count > 0 && r.outcome.is_success()) {
            let Some((step, ..)) = spec.locate(run.lo) else { continue };
            let buckets = self.steps.entry(step).or_default();
            *buckets
                .counts
                .entry(bucket(run.used.wall_us / u64::from(run.count)).0)
                .or_default() += u64::from(run.count);
            buckets.total += u64::from(run.count);
        }
    }
    /// Returns the microseconds that 95 of 100 tasks of the step stayed under, if enough have ended.
    fn most(&self, step: usize) -> Option<u64> {
        self.share(step, 95, ENOUGH)
    }
    /// Returns the microseconds that half of the step's tasks stayed under, if some have ended.
    pub fn median(&self, step: usize) -> Option<u64> {
        self.share(step, 50, SOME)
    }
    fn share(&self, step: usize, percent: u64, enough: u64) -> Option<u64> {
        let buckets = self.steps.get(&step).filter(|s| s.total >= enough)?;
        let mut below = 0;
        let at = buckets.counts.iter().find(|(_, n)| {
            below += **n;
            below * 100 >= buckets.total * percent
        });
        at.map(|(bucket, _)| end_of(*bucket))
    }
}

/// A second attempt at what runs elsewhere.
#[derive(Clone, Debug, PartialEq, Eq)]
struct SecondAttempt {
    node: NodeId,
    attempt: u64,
}

/// A launch that executes, as heartbeats tell.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Begun {
    tasks: Range,
    attempt: u64,
    /// When this steward first heard of it with this first task.
    since: Timestamp,
}

/// See the module.
#[derive(Clone, Debug, Default)]
pub(crate) struct Speculation {
    given: RangeMap<SecondAttempt>,
    /// Tasks that have had their second attempt: there is no third one from this steward.
    spent: RangeSet,
    begun: BTreeMap<NodeId, Vec<Begun>>,
    oldest: BTreeSet<(Timestamp, u32, NodeId)>,
}

impl Speculation {
    /// Returns the tasks that have a second attempt, and its node.
    pub fn iter(&self) -> impl Iterator<Item = (Range, NodeId)> + '_ {
        self.given.iter().map(|(r, c)| (r, c.node))
    }
    /// Returns the second attempts that `w` has.
    pub fn of(&self, w: NodeId) -> Vec<(Range, u64)> {
        self.given.iter().filter(|(_, c)| c.node == w).map(|(r, c)| (r, c.attempt)).collect()
    }
    /// Returns whether `w` has a second attempt with this number at all of `r`.
    pub fn has(&self, r: Range, w: NodeId, attempt: u64) -> bool {
        self.given.gaps(r).is_empty()
            && self.given.overlapping(r).all(|(_, c)| c.node == w && c.attempt == attempt)
    }
    fn free(&self, r: Range) -> bool {
        self.given.overlapping(r).next().is_none()
    }
    /// Forgets second attempts: their tasks have ended, or their node has lost them.
    pub fn drop(&mut self, r: Range) {
        self.given.remove(r);
    }
    /// Forgets what `w` executes.
    pub fn forget(&mut self, w: NodeId) {
        for b in self.begun.remove(&w).unwrap_or_default() {
            self.oldest.remove(&(b.since, b.tasks.lo, w));
        }
    }
    /// Notes what `w` executes. A launch whose first task ended counts as another one, because it makes progress.
    pub fn observe(&mut self, w: NodeId, running: Vec<(Range, u64)>, now: Timestamp) {
        let old = self.begun.get(&w).map_or(&[][..], Vec::as_slice);
        let since = |lo: u32, attempt: u64| {
            old.iter().find(|b| (b.tasks.lo, b.attempt) == (lo, attempt)).map_or(now, |b| b.since)
        };
        let begun = running.into_iter().map(|(tasks, attempt)| Begun {
            tasks,
            attempt,
            since: since(tasks.lo, attempt),
        });
        let begun: Vec<Begun> = begun.collect();
        // Most heartbeats say what the last one said.
        if begun == old {
            return;
        }
        self.forget(w);
        if !begun.is_empty() {
            self.oldest.extend(begun.iter().map(|b| (b.since, b.tasks.lo, w)));
            self.begun.insert(w, begun);
        }
    }
    /// Returns the oldest tasks that have run for far too long on another node than `to`, and are not
    /// `kept` from it; on any node if there is no `to`.
    fn straggler(
        &self,
        now: Timestamp,
        to: Option<NodeId>,
        kept: &RangeSet,
        beat: Span,
        job: &JobProgress<'_>,
    ) -> Option<Range> {
        if self.given.len() >= limits::MAX_COPIES
            || self.spent.run_count() >= limits::MAX_COPIES_EVER
        {
            return None;
        }
        let mut pace = (usize::MAX, None);
        for (since, lo, w) in self.oldest.iter().take(LOOKED_AT) {
            let age = now.since(*since).0;
            if age < FLOOR_BEATS * beat.0 {
                return None;
            }
            // Nearly all are no older than others of their step got: that shows before anything is looked up.
            let Some((step, ..)) = job.spec.locate(*lo) else { continue };
            if pace.0 != step {
                pace = (step, job.pace.most(step));
            }
            if pace.1.is_none_or(|most| age < most.saturating_mul(FACTOR)) {
                continue;
            }
            let b = self.begun.get(w).and_then(|all| all.iter().find(|b| b.tasks.lo == *lo));
            if let Some(b) = b.filter(|_| Some(*w) != to)
                && [&self.spent, kept].iter().all(|no| no.overlapping(b.tasks).next().is_none())
                && job.straggles(b, *w, age)
            {
                return Some(b.tasks);
            }
        }
        None
    }
}

/// Parts of the job's state that show whether tasks straggle.
struct JobProgress<'a> {
    spec: &'a JobSpec,
    fold: &'a Fold,
    pace: &'a TaskTimes,
    leased: &'a Leases,
}

impl JobProgress<'_> {
    fn straggles(&self, begun: &Begun, w: NodeId, age_us: u64) -> bool {
        let tasks = begun.tasks;
        let Some((n, step, _)) = self.spec.locate(tasks.lo) else { return false };
        // What took a node down is not tried on two at once.
        let may = step.limits.speculate
            && !step.launch.is_in_place()
            && step.reduce().is_none()
            && self.fold.first_lost(tasks).is_none();
        let long = |most: u64| {
            age_us >= most.saturating_mul(FACTOR).saturating_mul(u64::from(tasks.len()))
        };
        // A node that reported a failure has nothing more to list: what it said before is about an attempt that is over.
        let same = |(_, (n, tag)): (Range, &(NodeId, Tag))| *n == w && tag.attempt == begun.attempt;
        let runs =
            |r: Range| self.leased.gaps(r).is_empty() && self.leased.overlapping(r).all(same);
        let open = self.fold.done().gaps(tasks);
        may && !open.is_empty() && open.into_iter().all(runs) && self.pace.most(n).is_some_and(long)
    }
}

impl Steward {
    /// Returns whether nothing else is left to be granted.
    fn may_speculate(&self) -> bool {
        self.grants_all() && self.pool.is_empty() && self.room() > 0
    }
    /// Puts second attempts in the place of attempts that were lost. Returns the tasks that have none.
    pub fn promote(&mut self, free: Range) -> Vec<Range> {
        let second: Vec<(Range, SecondAttempt)> =
            self.speculation.given.overlapping(free).map(|(r, c)| (r, c.clone())).collect();
        let rest = self.speculation.given.gaps(free);
        for (r, second) in second {
            self.speculation.drop(r);
            self.leased.insert(r, second.node, Tag::speculative(second.attempt));
        }
        rest
    }
    /// Sets how many of its tasks `w` executes. Second attempts have no lease and do not count.
    pub fn set_running(&mut self, w: NodeId, running: &RangeSet) {
        let speculative: u64 =
            self.speculation.of(w).iter().map(|(r, _)| overlap(running, *r)).sum();
        self.leased.set_running(w, running.len() - speculative);
    }
    /// Handles tasks that `w` lists with this tag. Returns whether they are a second attempt at `w`, or the attempt that one was taken
    /// for. One range has one lease and one second attempt at most.
    pub fn hear_speculative(
        &mut self,
        w: NodeId,
        r: Range,
        tag: Tag,
        holder: Option<(NodeId, Tag)>,
    ) -> bool {
        if self.speculation.has(r, w, tag.attempt) {
            return true;
        }
        let Some((n, old)) = holder.filter(|(n, _)| *n != w && self.speculation.free(r)) else {
            return false;
        };
        if tag.is_speculative() {
            self.speculation.given.insert(r, SecondAttempt { node: w, attempt: tag.attempt });
            return true;
        }
        if old.is_speculative() {
            // This steward heard of the second attempt first, and took it for the only attempt.
            self.leased.insert(r, w, tag);
            self.speculation.given.insert(r, SecondAttempt { node: n, attempt: old.attempt });
            return true;
        }
        false
    }
    /// Forgets second attempts of `w` that it does not list and that are not on their way to it.
    pub fn prune_speculation(&mut self, w: NodeId, listed: &RangeSet, coming: &[Range]) {
        for (range, _) in self.speculation.of(w) {
            for gap in listed.gaps(range) {
                let mut gone = RangeSet::from_range(gap);
                coming.iter().for_each(|r| gone.remove(*r));
                gone.iter().for_each(|r| self.speculation.drop(r));
            }
        }
    }
    /// Notes which tasks `w` executes, as far as they may get a second attempt.
    pub fn observe(&mut self, w: NodeId, running: &RangeSet, now: Timestamp) {
        let plain = |(r, (n, tag)): (Range, &(NodeId, Tag))| {
            (*n == w && tag.kind == LeaseKind::Normal).then_some((r, tag.attempt))
        };
        let parts = running
            .iter()
            .flat_map(|r| self.leased.overlapping(r).filter_map(plain).collect::<Vec<_>>());
        let parts = parts.take(limits::MAX_GRANT_RUNS).collect();
        self.speculation.observe(w, parts, now);
    }
}

fn overlap(set: &RangeSet, r: Range) -> u64 {
    set.overlapping(r).map(|part| u64::from(part.len())).sum()
}

impl Job {
    /// Returns whether a claimer with an idle slot would get a second attempt now.
    pub fn wants_speculation(&self, cx: &Cx) -> bool {
        let steward = self.stewardship.steward.as_ref().filter(|s| s.may_speculate());
        let Some(s) = steward else { return false };
        let known = JobProgress {
            spec: &self.manifest.spec,
            fold: self.facts.fold(),
            pace: &self.stewardship.pace,
            leased: &s.leased,
        };
        s.speculation
            .straggler(cx.now, None, &RangeSet::default(), cx.cfg.timing.beat, &known)
            .is_some()
    }

    /// Grants a second attempt at what straggles. The caller knows that there is nothing else to be had.
    pub fn speculate(
        &mut self,
        to: NodeId,
        idle: u16,
        cx: &mut Cx,
    ) -> Option<(Epoch, u64, Vec<LeaseRun>)> {
        let id = self.id;
        let (now, until) = (cx.now, cx.now + cx.cfg.timing.lease);
        let free = idle > 0 && self.state == JobState::Active;
        let (kept, _) = self.kept_from(to, cx);
        let s = self.stewardship.steward.as_mut().filter(|s| free && s.may_speculate())?;
        let known = JobProgress {
            spec: &self.manifest.spec,
            fold: self.facts.fold(),
            pace: &self.stewardship.pace,
            leased: &s.leased,
        };
        let tasks = s.speculation.straggler(now, Some(to), &kept, cx.cfg.timing.beat, &known)?;
        let tries = s.tries.overlapping(tasks).map(|(_, n)| *n).max().unwrap_or(0) + 1;
        let tag = Tag::speculative(s.epoch.attempt(tries));
        let parts: Vec<Range> =
            self.facts.fold().done().gaps(tasks).into_iter().take(limits::MAX_GRANT_RUNS).collect();
        for r in &parts {
            s.tries.insert(*r, tries);
            s.speculation.given.insert(*r, SecondAttempt { node: to, attempt: tag.attempt });
        }
        s.speculation.spent.insert(tasks);
        let (epoch, grant) = s.number_grant();
        let lease = s.workers.entry(to).or_default();
        // What it last said of an earlier attempt says nothing of this one.
        parts.iter().for_each(|r| lease.running.remove(*r));
        lease.pending.insert(grant, (parts.clone(), until));
        if lease.expires < until {
            lease.expires = until;
            cx.timers.set(Timer::Lease(id, to), lease.expires);
        }
        tracing::debug!(job = ?id, peer = ?to, ?tasks, "a straggling task gets a second attempt");
        cx.counters.copied += parts.iter().map(|r| u64::from(r.len())).sum::<u64>();
        cx.event(Event::Copied { job: id, to, tasks, attempt: tag.attempt });
        Some((epoch, grant, parts.into_iter().map(|r| lease_run(r, tag)).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_a_quarter_octave() {
        for us in [0, 1, 3, 4, 5, 7, 8, 9, 100, 1_000, 12_345, 1_000_000, u64::MAX / 3, u64::MAX] {
            let (n, end) = bucket(us);
            assert_eq!(end_of(n), end, "{us}");
            assert!(end > us || end == u64::MAX, "{us} ends at {end}");
            assert!(end - us <= us / 4 + 1, "{us} ends at {end}");
        }
    }
}
