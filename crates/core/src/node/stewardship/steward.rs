//! The steward: grants ranges, keeps leases, takes back what was lost. Soft state that any replica can rebuild (P7, P8).

use std::collections::{BTreeMap, BTreeSet};

use filch_types::fact::FactBody;
use filch_types::ranges::{Range, RangeMap, RangeSet};
use filch_types::result::{Cause, Outcome, TaskOutput};
use filch_types::time::Span;
use filch_types::wire::{JobState, LeaseKind, LeaseRun, Response};
use filch_types::{Epoch, NodeId, ResultRun, Timestamp, limits};

use super::Steward;
use super::exclusions::Exclusions;
use super::faults::FaultedTasks;
use super::job_limits::RateLimit;
use super::leases::Leases;
use super::locality::Locality;
use super::speculation::Speculation;
use super::suspects::Suspects;
use crate::io::{Event, Token};
use crate::node::cx::Cx;
use crate::node::facts::Fold;
use crate::node::job::{Job, Tag, lease_run};
use crate::node::peers::Peer;
use crate::node::{FactOrigin, Timer};

/// A grant: the epoch, the grant's number in it, and the tasks.
pub type Granted = (Epoch, u64, Vec<LeaseRun>);
/// Nodes with unstarted tasks, and how many.
pub type Victims = Vec<(NodeId, u32)>;

/// State of one worker, as far as the steward knows it.
#[derive(Clone, Debug, Default)]
pub(crate) struct WorkerLease {
    pub(super) expires: Timestamp,
    /// Grants whose arrival the worker has not confirmed.
    pub(super) pending: BTreeMap<u64, (Vec<Range>, Timestamp)>,
    /// Gifts to it that it has not listed yet, and until when it must.
    pub(super) incoming: Vec<(Range, Timestamp)>,
    pub(super) running: RangeSet,
    pub(super) given_seen: u64,
}

impl Steward {
    pub fn new(epoch: Epoch, after: Epoch) -> Self {
        Self {
            epoch,
            durable: false,
            grace_over: false,
            handed: None,
            after,
            before: None,
            pool: RangeSet::default(),
            coming: RangeSet::default(),
            leased: Leases::default(),
            workers: BTreeMap::new(),
            tries: RangeMap::default(),
            next_grant: 0,
            seq: 0,
            speculation: Speculation::default(),
            exclusions: Exclusions::default(),
            suspects: Suspects::default(),
            faults: FaultedTasks::default(),
            rate_limit: RateLimit::default(),
            locality: Locality::default(),
        }
    }

    /// Returns whether the steward grants anything: its round is on disk, and it knows of tasks that nobody holds (P7).
    pub fn granting(&self) -> bool {
        self.durable && (self.grace_over || self.handed.is_some())
    }
    /// Returns whether the steward grants everything that nobody holds.
    pub fn grants_all(&self) -> bool {
        self.durable && self.grace_over
    }
    /// Returns the epoch and the number of the next grant. One count serves all workers: it must not
    /// start over when a lease ends.
    pub fn number_grant(&mut self) -> (Epoch, u64) {
        self.next_grant += 1;
        (self.epoch, self.next_grant)
    }
    /// Returns the number of workers that hold something.
    pub fn workers(&self) -> usize {
        self.workers.len()
    }
    /// Returns the workers that hold tasks.
    pub fn holders(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.leased.holders()
    }

    /// Returns the tasks that may be granted now: while the steward listens, only those that were
    /// handed on to it.
    pub fn open(&self) -> impl Iterator<Item = Range> + '_ {
        let all = self.grace_over.then(|| self.pool.iter()).into_iter().flatten();
        let handed = self.handed.iter().filter(|_| !self.grace_over).flat_map(RangeSet::iter);
        all.chain(handed.flat_map(|r| self.pool.overlapping(r)))
    }

    /// Returns the first tasks that may be granted now and are not `kept` from the claimer.
    pub(super) fn first_open(&self, kept: &RangeSet) -> Option<Range> {
        let step = |step: &Range| {
            let parts = self.open().map(|r| r.intersect(*step)).filter(|r| !r.is_empty());
            parts.flat_map(|r| kept.gaps(r)).next()
        };
        if !self.rate_limit.order().is_empty() {
            return self.rate_limit.order().iter().find_map(step);
        }
        if kept.is_empty() {
            return self.open().next();
        }
        self.open().flat_map(|r| kept.gaps(r)).next()
    }

    fn open_len(&self) -> u64 {
        if self.grace_over {
            self.pool.len()
        } else {
            self.open().map(|r| u64::from(r.len())).sum()
        }
    }

    /// Returns the number of tasks that may be granted now, and of `parts` of divided ones that nobody has.
    pub fn grantable(&self, parts: usize) -> u64 {
        let parts = if self.grace_over { parts as u64 } else { 0 };
        if self.granting() { (self.open_len() + parts).min(self.room()) } else { 0 }
    }

    /// Ends all leases of `w`, which executed some tasks when it was last heard. Returns the number of its tasks, and the attempts that were
    /// lost while they ran, as many as fit into one fact: a worker may say that it runs millions.
    fn take_back(&mut self, w: NodeId, ran: &RangeSet, fold: &Fold) -> (u64, Vec<(u32, u64)>) {
        let (held, speculative) = (self.leased.held_by(w), self.speculation.of(w));
        self.leased.set_running(w, 0);
        self.speculation.forget(w);
        let mut lost = Vec::new();
        let mut lose = |r: Range, attempt: u64| {
            let open = ran.overlapping(r).flat_map(|ran| fold.done().gaps(ran));
            let room = limits::MAX_LOST - lost.len();
            lost.extend(open.flat_map(|r| r.lo..r.hi).take(room).map(|task| (task, attempt)));
        };
        for (r, attempt) in speculative {
            self.speculation.drop(r);
            lose(r, attempt);
        }
        let mut all = 0;
        for (r, tag) in held {
            self.leased.remove(r);
            all += u64::from(r.len());
            lose(r, tag.attempt);
            self.repool(fold, r);
        }
        (all, lost)
    }

    /// Returns tasks to the pool that nobody holds any more, unless they are done, waiting,
    /// skipped, divided, or under way as a result.
    pub fn repool(&mut self, fold: &Fold, range: Range) {
        let open = fold.done().gaps(range).into_iter();
        let there = open.flat_map(|r| fold.waiting().gaps(r)).flat_map(|r| fold.skipped().gaps(r));
        let whole = there.flat_map(|r| fold.tree().rooted().gaps(r));
        let free: Vec<Range> = whole.flat_map(|r| self.leased.gaps(r)).collect();
        for r in free.into_iter().flat_map(|r| self.promote(r)).collect::<Vec<_>>() {
            self.coming.gaps(r).into_iter().for_each(|r| self.pool.insert(r));
        }
    }
}

impl Job {
    /// Answers a worker that wants tasks.
    pub fn on_claim(&mut self, from: NodeId, token: Token, want: u32, idle: u16, cx: &mut Cx) {
        let state = self.state;
        if self.stewardship.steward.is_none() {
            self.vacate(from, cx);
            let steward = self.stewardship.steward_id;
            return cx.respond(token, Response::Nothing { steward, victims: vec![], state });
        }
        self.divide.take_from_absent();
        if let Some((epoch, grant, parts)) = self.grant_parts(from, want, cx) {
            return cx.respond(token, Response::Grant { epoch, grant, runs: Vec::new(), parts });
        }
        let (granted, victims) = self.grant_or_speculate(from, want, idle, cx);
        match granted {
            Some((epoch, grant, runs)) => {
                cx.respond(token, Response::Grant { epoch, grant, runs, parts: Vec::new() });
            }
            None => {
                if self.facts.fold().tree().any() {
                    self.remember_waiter(from, Span::default(), cx);
                }
                cx.respond(token, Response::Nothing { steward: cx.me, victims, state });
            }
        }
    }

    /// Returns what a claimer gets: a range of the pool, else whom to steal from, else a second attempt at a
    /// task that straggles.
    pub fn grant_or_speculate(
        &mut self,
        to: NodeId,
        want: u32,
        idle: u16,
        cx: &mut Cx,
    ) -> (Option<Granted>, Victims) {
        if let Some(granted) = self.grant(to, want, idle, cx) {
            return (Some(granted), Vec::new());
        }
        if self.only_fails(to) {
            return (None, Vec::new());
        }
        let victims = self.victims(to, cx);
        let second = if victims.is_empty() { self.speculate(to, idle, cx) } else { None };
        (second, victims)
    }

    /// Returns nodes with unstarted tasks, most first.
    pub fn victims(&mut self, except: NodeId, cx: &mut Cx) -> Victims {
        let Some(s) = self.stewardship.steward.as_ref() else {
            return Vec::new();
        };
        // A worker does not know which of its tasks the thief must not have.
        let kept = [self.faulted_kept_from(except, cx), self.isolated_from(except, cx)].concat();
        let runs =
            |n: &NodeId, r: Range| s.workers.get(n).is_some_and(|w| w.running.contains(r.lo));
        let held = kept.into_iter().flat_map(|r| s.leased.overlapping(r));
        let spared: Vec<NodeId> =
            held.filter(|(r, (n, _))| !runs(n, *r)).map(|(_, (n, _))| *n).collect();
        let may = |n: &NodeId| *n != except && cx.alive(*n) && !spared.contains(n);
        let others = s.leased.richest().filter(|(n, _)| may(n));
        let rich: Vec<(NodeId, u32)> =
            others.map(|(n, queued)| (n, queued as u32)).take(4).collect();
        if rich.is_empty() { self.part_victims(except, cx) } else { rich }
    }

    /// Leases up to `want` tasks of the pool to `to`: guided self-scheduling, so that the last ones spread by themselves. Tasks that a node was lost
    /// with come last, one by one.
    pub fn grant(&mut self, to: NodeId, want: u32, idle: u16, cx: &mut Cx) -> Option<Granted> {
        self.look_at_limits(cx);
        self.look_at_suspects(cx);
        let id = self.id;
        let (now, until) = (cx.now, cx.now + cx.cfg.timing.lease);
        let (mut kept, on_trial) = self.kept_from(to, cx);
        let want = if on_trial { 1 } else { want };
        self.suspects_kept_from(to, idle, cx).into_iter().for_each(|r| kept.insert(r));
        let s = self.stewardship.steward.as_mut()?;
        let room = s.room_at(to, cx.slots_of(to));
        let open = s.open_len();
        if !s.granting() || self.state != JobState::Active || open == 0 || room == 0 {
            return None;
        }
        let sharers = s.workers.len().max(1) as u64 + u64::from(!s.workers.contains_key(&to));
        let fair = (open / (2 * sharers)).max(1);
        let mut left = u64::from(want).min(fair).clamp(1, room) as u32;
        debug_assert!(u64::from(left) <= open, "only what is free is granted");
        let mut runs = Vec::new();
        let mut not_first = kept.clone();
        s.suspects.iter().for_each(|r| not_first.insert(r));
        while left > 0 && runs.len() < limits::MAX_GRANT_RUNS {
            let (first, kind) = match s.next_open(to, &not_first) {
                Some(r) => {
                    (Range::new(r.lo, r.hi.min(r.lo.saturating_add(left))), LeaseKind::Normal)
                }
                None if !runs.is_empty() => break,
                None => match s.first_open(&kept) {
                    Some(r) => (Range::new(r.lo, r.lo + 1), LeaseKind::Alone),
                    None => break,
                },
            };
            // Equal attempt numbers only within one run.
            let (r, n) = match s.tries.overlapping(first).next() {
                Some((r, n)) if r.lo == first.lo => (r, *n),
                Some((r, _)) => (Range::new(first.lo, r.lo), 0),
                None => (first, 0),
            };
            let tag = Tag { attempt: s.epoch.attempt(n + 1), hops: 0, kind };
            s.pool.remove(r);
            s.tries.insert(r, n + 1);
            s.leased.insert(r, to, tag);
            runs.push(lease_run(r, tag));
            left -= r.len();
        }
        if runs.is_empty() {
            return None;
        }
        if on_trial {
            s.exclusions.tries(to, now);
        }
        let (epoch, grant) = s.number_grant();
        let lease = s.workers.entry(to).or_default();
        // What it last said of an earlier attempt says nothing of this one.
        runs.iter().for_each(|r| lease.running.remove(r.range()));
        let running = lease.running.clone();
        lease.pending.insert(grant, (runs.iter().map(LeaseRun::range).collect(), until));
        if lease.expires < until {
            lease.expires = until;
            cx.timers.set(Timer::Lease(id, to), lease.expires);
        }
        s.set_running(to, &running);
        let tasks = runs.iter().map(|r| r.count).sum();
        cx.counters.granted += u64::from(tasks);
        cx.event(Event::Granted { job: id, to, tasks });
        self.note_grant(cx);
        Some((epoch, grant, runs))
    }

    /// Notes that a worker holds something: it is heard of within a lease, or it is lost.
    pub fn expect_beats(&mut self, w: NodeId, cx: &mut Cx) {
        let id = self.id;
        let until = cx.now + cx.cfg.timing.lease;
        let Some(s) = self.stewardship.steward.as_mut() else { return };
        let lease = s.workers.entry(w).or_default();
        if lease.expires < until {
            lease.expires = until;
            cx.timers.set(Timer::Lease(id, w), until);
        }
    }

    /// Takes back what a worker holds if its lease has ended.
    pub fn on_lease_timer(&mut self, w: NodeId, cx: &mut Cx) {
        let id = self.id;
        let now = cx.now;
        let Some(s) = self.stewardship.steward.as_ref() else { return };
        match s.workers.get(&w).map(|l| l.expires) {
            Some(at) if at > now => cx.timers.set(Timer::Lease(id, w), at),
            Some(_) => self.reclaim(w, cx),
            None => {}
        }
    }

    /// Takes back what a worker held before it restarted. It may have now what it lacked.
    pub fn worker_restarted(&mut self, w: NodeId, cx: &mut Cx) {
        self.reclaim_from(w, true, cx);
        if let Some(s) = self.stewardship.steward.as_mut() {
            s.exclusions.restarted(w);
        }
    }

    /// Charges tasks for the end of a process of `w` that executed them. A task that ends its node at once is in no heartbeat, and a steward
    /// that dies with its task remembers nothing, but the next process of the node knows (P14).
    pub fn charge_unfinished(&mut self, w: NodeId, cx: &mut Cx) {
        let Some(s) = self.stewardship.steward.as_mut() else { return };
        let all = match cx.peers.hello(&w) {
            _ if w == cx.me => &cx.cfg.unfinished,
            Some(hello) => &hello.unfinished,
            None => return,
        };
        let ran = all.iter().filter(|l| l.job == self.id).map(|l| Range::new(l.task, l.task + 1));
        let ran: RangeSet = ran.collect();
        if w == cx.me || cx.peers.get(&w).is_some_and(Peer::has_greeted) {
            s.suspects.returned(w, &ran);
        }
        let fold = self.facts.fold();
        let open = |i| i < fold.total() && !fold.done().contains(i) && !fold.tree().divisible(i);
        let mut lost = Vec::new();
        for l in all.iter().filter(|l| l.job == self.id && open(l.task)) {
            s.suspects.ended_with(w, l.task, all.len() == 1, cx.now);
            if !fold.was_lost(l.task, l.attempt) {
                lost.push((l.task, l.attempt));
            }
        }
        if !lost.is_empty() {
            self.make_fact(FactBody::Lost(lost), FactOrigin::Here, cx);
        }
    }

    /// Takes back everything that `w` holds of a job: its lease ended, or its process did.
    pub fn reclaim(&mut self, w: NodeId, cx: &mut Cx) {
        self.reclaim_from(w, cx.has_ended(w), cx);
    }

    /// Does the same. `ended` says whether the process of `w` has ended; the next one may be connected already.
    fn reclaim_from(&mut self, w: NodeId, ended: bool, cx: &mut Cx) {
        let id = self.id;
        self.results_missed(w, cx);
        let Some(s) = self.stewardship.steward.as_mut() else { return };
        s.exclusions.heard(w, &[]);
        let Some(lease) = s.workers.remove(&w) else { return };
        cx.timers.cancel(Timer::Lease(id, w));
        self.reclaim_parts(w, cx);
        let Some(s) = self.stewardship.steward.as_mut() else { return };
        let mut held = s.leased.held_by(w);
        // Of a divided task, its parts are charged.
        held.retain(|(r, _)| !self.facts.fold().tree().divisible(r.lo));
        let (all, lost) = s.take_back(w, &lease.running, self.facts.fold());
        if !cx.drains(w) {
            s.suspects.lost(w, &held, &lease.running, ended, cx.now);
        }
        if all == 0 && lost.is_empty() {
            return;
        }
        cx.counters.reclaimed += all;
        tracing::debug!(job = ?id, peer = ?w, tasks = all, "tasks of a lost worker are granted again");
        let executing = lost.len() as u32;
        cx.event(Event::Reclaimed {
            job: id,
            from: w,
            queued: all as u32 - executing.min(all as u32),
            executing,
        });
        if !lost.is_empty() {
            self.make_fact(FactBody::Lost(lost), FactOrigin::Here, cx);
        }
        cx.timers.set(Timer::Announce(id), cx.now);
    }

    /// Updates the steward's tables after the fold changed: done tasks leave them, and failed ones
    /// that may be tried again come back.
    pub fn steward_after_facts(&mut self, touched: &[(Range, u64)], ready: bool, cx: &mut Cx) {
        let Some(s) = self.stewardship.steward.as_mut() else { return };
        let mut again = false;
        let freed = s.limited_holders(touched);
        for (range, attempt) in touched {
            for done in self.facts.fold().done().overlapping(*range) {
                s.pool.remove(done);
                s.leased.remove(done);
                s.speculation.drop(done);
                s.suspects.ended(done);
                s.faults.ended(done);
            }
            for begun in self.facts.fold().tree().rooted().overlapping(*range) {
                s.pool.remove(begun);
            }
            for open in self.facts.fold().done().gaps(*range) {
                // A failure that may be retried: the lease of that attempt is used up.
                for (r, holder) in s.parts_of(open) {
                    if holder.is_some_and(|(_, tag)| tag.attempt <= *attempt) {
                        s.leased.remove(r);
                    }
                }
                s.repool(self.facts.fold(), open);
                again = true;
            }
        }
        let spec = &self.manifest.spec;
        if ready && (!spec.after.is_empty() || spec.steps.iter().any(|g| !g.needs.is_empty())) {
            s.repool(self.facts.fold(), Range::new(0, self.facts.fold().total()));
            again = true;
        }
        if again {
            cx.timers.sooner(Timer::Announce(self.id), cx.now + Span::millis(20));
        }
        self.halt(cx);
        self.tell_of_room(freed, cx);
    }

    /// Notes that nodes were lost while they executed these tasks. Ends those as failed that took down too many (P14).
    pub fn enforce_budget(&mut self, tasks: &[(u32, u64)], cx: &mut Cx) {
        let Some(s) = self.stewardship.steward.as_mut() else { return };
        let fold = self.facts.fold();
        let open: BTreeSet<u32> =
            tasks.iter().map(|(i, _)| *i).filter(|i| !fold.is_done(*i)).collect();
        open.iter().for_each(|i| s.suspects.charge(*i, cx.now));
        self.fail_as_lost(open.into_iter().filter(|i| fold.over_budget(*i)).collect(), cx);
    }

    /// Ends tasks as failed because nodes were lost with them.
    pub fn fail_as_lost(&mut self, tasks: Vec<u32>, cx: &mut Cx) {
        for chunk in tasks.chunks(limits::MAX_RESULT_BATCH_RUNS) {
            let fail = |i: &u32| {
                let attempt = self.facts.fold().last_lost(*i).unwrap_or(0);
                let outcome = Outcome::Failed(Cause::NodeLost, TaskOutput::default());
                ResultRun::one(*i, attempt, 0, outcome)
            };
            let runs = chunk.iter().map(fail).collect();
            self.make_fact(FactBody::ResultBatch(runs), FactOrigin::ResultBatch, cx);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::testing::spec;

    fn steward(fold: &Fold) -> Steward {
        let mut s = Steward::new(Epoch::FIRST, Epoch::FIRST);
        s.repool(fold, Range::new(0, fold.total()));
        s
    }

    #[test]
    fn tasks_of_a_lost_worker_are_granted_again_and_those_that_ran_are_lost() {
        let (fold, w) = (Fold::new(&spec(10)), NodeId([1; 32]));
        let mut s = steward(&fold);
        let (held, ran) = (Range::new(0, 4), RangeSet::from_range(Range::new(1, 2)));
        s.pool.remove(held);
        s.leased.insert(held, w, Tag { attempt: 7, hops: 0, kind: LeaseKind::Normal });
        assert_eq!(s.take_back(w, &ran, &fold), (4, vec![(1, 7)]));
        assert_eq!((s.pool.len(), s.leased.len()), (10, 0));
        assert_eq!(s.take_back(w, &ran, &fold), (0, vec![]), "nothing is left");
    }

    #[test]
    fn a_worker_that_says_it_runs_millions_of_tasks_costs_one_fact() {
        let (fold, w, all) =
            (Fold::new(&spec(5_000_000)), NodeId([1; 32]), Range::new(0, 5_000_000));
        let mut s = steward(&fold);
        s.pool.remove(all);
        s.leased.insert(all, w, Tag { attempt: 7, hops: 0, kind: LeaseKind::Normal });
        let (tasks, lost) = s.take_back(w, &RangeSet::from_range(all), &fold);
        assert_eq!((tasks, lost.len()), (5_000_000, limits::MAX_LOST));
    }

    #[test]
    fn a_steward_grants_once_its_round_is_on_disk_and_it_knows_what_is_free() {
        let fold = Fold::new(&spec(10));
        let mut s = steward(&fold);
        s.grace_over = true;
        assert_eq!(s.grantable(0), 0, "its round is not on disk");
        s.durable = true;
        assert_eq!(s.grantable(0), 10);
        s.grace_over = false;
        assert_eq!(s.grantable(0), 0, "others may hold tasks");
        s.handed = Some(RangeSet::from_range(Range::new(2, 5)));
        assert_eq!(s.grantable(0), 3, "what the last steward knew to be free");
    }
}
