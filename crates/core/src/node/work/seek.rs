//! The worker's side of work moving: it claims or steals before it runs dry.

use std::collections::VecDeque;

use filch_types::time::Span;
use filch_types::wire::{Hello, JobState, LeaseRun, Refusal, Request, Response};
use filch_types::{Epoch, NodeId, Timestamp, limits};

use crate::node::cx::Cx;
use crate::node::execution::WorkSearch;
use crate::node::job::Job;
use crate::node::stewardship::is_able;
use crate::node::{RequestKind, Timer};
use crate::view::Role;

/// Number of nodes named by a steward that are asked for a part of a divided task.
const HINTS: usize = 1;

impl Job {
    /// Asks for work where less is queued than should be. Returns whether it asked anybody, this
    /// node itself included.
    pub fn seek(&mut self, look: &mut WorkSearch, cx: &mut Cx) -> bool {
        let ahead = cx.cfg.timing.ahead.0;
        let w = &self.work;
        let here = w.queue.len() + w.running.len() + self.divide.here();
        let (ending, next) = self.about_to_end(cx);
        if let Some(next) = next {
            look.again(next);
        }
        let slots = look.part(self.manifest.spec.priority, here.min(w.at_once)).min(w.at_once);
        let long = w.task_ns.is_none_or(|ns| ns / 1000 > ahead);
        if slots == 0 || (here == 0 && long && look.is_crowded()) {
            return false;
        }
        let desired = w.task_ns.map_or(slots, |ns| {
            (ahead.saturating_mul(1000).saturating_mul(slots) / ns.max(1)).max(slots)
        });
        let want = desired.saturating_sub(here.saturating_sub(ending));
        let queued_us = w.queue.len().saturating_mul(w.task_ns.unwrap_or(0)) / 1000 / slots;
        if want == 0 || queued_us >= ahead / 2 || w.asking {
            look.serves(u64::from(w.asking));
            return false;
        }
        if w.held_runs() > limits::MAX_HELD_RUNS
            || self.state != JobState::Active
            || w.listening.is_some()
            || self.waits_for_a_word()
            || self.waits_for_disk(cx)
        {
            return false;
        }
        let from = self.asks_next();
        if cx.now < from {
            look.again(from);
            return false;
        }
        // Claims look seconds ahead; a steal only pays when this node is about to run dry, else two nodes take the same
        // tasks from each other in turn.
        if !w.victims.is_empty() && !self.nearly_dry(cx) {
            return false;
        }
        look.serves(want.min(slots));
        self.ask_for_work(want.min(1 << 22) as u32, cx);
        true
    }

    /// Returns whether this node may come by tasks of the job: it asks for some, or does not pause.
    pub fn may_get_work(&self, cx: &Cx) -> bool {
        self.state == JobState::Active && (self.work.asking || cx.now >= self.asks_next())
    }

    /// Returns the time from which this node asks for tasks of the job again.
    pub fn asks_next(&self) -> Timestamp {
        self.work.next_ask.max(self.work.hindered_until)
    }

    /// Returns whether tasks of the job are queued or run here.
    pub fn has_work(&self) -> bool {
        self.work.queue.len() + self.work.running.len() + self.divide.here() > 0
    }

    /// Returns whether the queued tasks of a job end within two round trips (or batches).
    fn nearly_dry(&self, cx: &Cx) -> bool {
        let slots = cx.slots.len().max(1) as u64;
        let rtt =
            self.work.victims.front().and_then(|(v, _)| cx.peers.rtt(v)).map_or(0, |rtt| rtt.0);
        let soon = (2 * rtt).max(2 * cx.cfg.timing.batch.0) + self.inputs_wait().0;
        let queue = self.work.queue.len();
        match self.work.task_ns {
            Some(ns) => queue.saturating_mul(ns) / 1000 / slots < soon,
            None => queue < slots,
        }
    }

    fn ask_for_work(&mut self, want: u32, cx: &mut Cx) {
        let (me, now) = (cx.me, cx.now);
        let w = &self.work;
        let (elsewhere, leased) = (self.stewardship.steward_id() != me, now < w.lease_until);
        // Neighbours come first once it is known that the steward has nothing: it knows of parts by results only, and thousands would have to
        // connect to it.
        if w.lines.dry && w.victims.is_empty() && elsewhere {
            self.turn_to_neighbours(cx);
            self.ask_victims(want, cx);
        } else if !w.victims.is_empty() {
            self.ask_victims(want, cx);
        }
        let w = &mut self.work;
        // But without a lease of the steward nothing starts.
        if (w.lines.asked > 0 && (leased || w.lines.claimed)) || w.lines.claiming {
            w.asking = true;
            return;
        }
        self.claim(want, cx);
    }

    /// Asks the next nodes that may have something.
    fn ask_victims(&mut self, want: u32, cx: &mut Cx) {
        let (idle, wait) = (cx.slots_to_fill(), self.inputs_wait());
        let at_once =
            if self.facts.fold().tree().any() { usize::from(cx.cfg.timing.asks.max(1)) } else { 1 };
        // One that is slow to answer must not keep the others from being asked.
        let more = at_once.saturating_sub(self.work.lines.asked).max(1);
        let asked: Vec<_> = (0..more).filter_map(|_| self.work.victims.pop_front()).collect();
        self.work.asking = true;
        self.work.lines.asked += asked.len();
        cx.counters.steal_requests += asked.len() as u64;
        for (victim, _) in asked {
            cx.ask(
                victim,
                Request::Steal { job: self.id, want, idle, wait },
                RequestKind::Steal(self.id),
            );
        }
    }

    fn claim(&mut self, want: u32, cx: &mut Cx) {
        self.work.lines.claimed = true;
        let steward = self.stewardship.steward_id();
        if steward == cx.me {
            return self.claim_from_self(want, cx);
        }
        self.work.asking = true;
        if cx.alive(steward) {
            self.work.lines.claiming = true;
            let idle = cx.slots.idle();
            cx.ask(
                steward,
                Request::Claim { job: self.id, want, idle },
                RequestKind::Claim(self.id),
            );
        } else {
            self.back_off(cx);
            self.choose_steward(cx);
        }
    }

    fn claim_from_self(&mut self, want: u32, cx: &mut Cx) {
        if let Some((epoch, grant, parts)) = self.grant_parts(cx.me, want, cx) {
            let me = cx.me;
            self.take_grant(cx.now, epoch, Some(grant), Vec::new(), cx);
            return self.take_parts(me, parts, cx);
        }
        let (granted, victims) = self.grant_or_speculate(cx.me, want, cx.slots.idle(), cx);
        if let Some((epoch, grant, runs)) = granted {
            return self.take_grant(cx.now, epoch, Some(grant), runs, cx);
        }
        self.set_victims(victims, cx);
        if self.work.victims.is_empty() {
            return self.back_off(cx);
        }
        if self.nearly_dry(cx) {
            self.ask_for_work(want, cx);
        }
    }

    /// Sets whom to ask next, as named by a steward that has nothing itself.
    fn set_victims(&mut self, victims: Vec<(NodeId, u32)>, cx: &mut Cx) {
        let me = cx.me;
        let victims = victims.into_iter().filter(|(n, _)| *n != me).take(4).collect();
        let mut list = VecDeque::from(cx.nearest(victims));
        self.work.lines.dry = true;
        if self.facts.fold().tree().any() {
            // What a steward knows of parts is as old as the last results. If all waited where it points to, nobody would wait at
            // those who have come by work since.
            list.truncate(HINTS);
        }
        self.work.victims = list;
        self.turn_to_neighbours(cx);
    }

    /// Adds neighbours to the nodes that are asked for parts of a divided task. Anybody may have a
    /// part to give, and whoever has none now remembers who asked. So gifts spread from node to
    /// node.
    fn turn_to_neighbours(&mut self, cx: &mut Cx) {
        let lines = usize::from(cx.cfg.timing.lifelines);
        if !self.facts.fold().tree().any() || std::mem::replace(&mut self.work.lines.around, true) {
            return;
        }
        self.work.lines.left = 0;
        let needs = &self.work.needs;
        let mut list = std::mem::take(&mut self.work.victims);
        let mut others = cx.usable_peers();
        let fits = |h: &Hello| h.slots > 0 && is_able(&h.capabilities, needs);
        others.retain(|p| cx.peers.hello(p).is_some_and(fits));
        while list.len() < lines && !others.is_empty() {
            let p = others.swap_remove(cx.below(others.len()));
            if !list.iter().any(|(n, _)| *n == p) {
                list.push_front((p, 0));
            }
        }
        self.work.victims = list;
    }

    /// Goes on after a node that was asked had nothing: the next of the list may, then the steward.
    pub fn next_or_back_off(&mut self, cx: &mut Cx) {
        let full = cx.slots_to_fill() == 0;
        let (full, w) = (full && self.facts.fold().tree().any(), &mut self.work);
        if !w.victims.is_empty() || (w.lines.around && !w.lines.claimed) {
            w.asking = false;
        } else if full {
            // Somebody else had something: no reason to pause once it is done.
            w.asking &= w.lines.asked > 0;
        } else if w.lines.asked == 0 && !w.lines.claiming {
            self.back_off(cx);
        }
    }

    /// Stops asking for work for a while, longer each time, until this node hears of work.
    pub fn back_off(&mut self, cx: &mut Cx) {
        let t = &cx.cfg.timing;
        let (parts_min, min, max) = (t.quiet_parts.0, t.quiet_min.0, t.quiet_max.0);
        let min = if self.facts.fold().tree().any() { parts_min } else { min };
        let min = if self.work.failures.stopped() { max } else { min };
        self.work.asking = false;
        self.work.lines.new_round();
        self.work.backoff = (self.work.backoff * 2).clamp(min, max);
        self.work.next_ask = (cx.now + Span(self.work.backoff)).max(self.outbox.quiet_until());
        let at = self.work.next_ask;
        cx.timers.sooner(Timer::Seek, at);
    }

    /// Goes on after a node did not answer whether it has work.
    pub fn ask_failed(&mut self, peer: NodeId, cx: &mut Cx) {
        self.work.victims.retain(|(n, _)| *n != peer);
        self.work.lines.asked = self.work.lines.asked.saturating_sub(1);
        self.next_or_back_off(cx);
    }

    /// Queues tasks that a steward granted in a numbered grant, or another worker gave.
    pub fn take_grant(
        &mut self,
        sent: Timestamp,
        epoch: Epoch,
        grant: Option<u64>,
        runs: Vec<LeaseRun>,
        cx: &mut Cx,
    ) {
        let lease = cx.cfg.timing.lease_worker;
        self.known_there();
        self.work.asking = false;
        self.work.backoff = 0;
        self.work.lines.left = 0;
        self.work.lines.new_round();
        self.work.next_ask = cx.now;
        if let Some(grant) = grant {
            if epoch < self.stewardship.epoch() {
                // A node that grants does not know of a later epoch: its disk was lost. It has to hear of it, or nothing goes on.
                self.work.outdated = true;
                return self.report(cx);
            }
            self.stewardship.granted_in(epoch);
            self.work.seen_grant = (epoch, grant);
        }
        self.work.renew(sent, lease);
        let total = self.facts.fold().total();
        for run in runs.iter().take(limits::MAX_GRANT_RUNS).filter(|r| r.range().hi <= total) {
            self.work.enqueue(run, &self.manifest.spec, cx);
        }
        cx.agenda.add(self.id);
        let (steward, now) = (self.stewardship.steward_id(), cx.now);
        cx.timers.sooner(Timer::Beat(steward), now + cx.cfg.timing.beat);
        self.give_back_declined(cx);
    }

    /// Goes on after the steward did not answer a claim.
    pub fn claim_failed(&mut self, cx: &mut Cx) {
        self.work.lines.claiming = false;
        self.back_off(cx);
    }

    /// Fetches the results that this member of R lacks from `from`, which says that the job is
    /// over. Until they had time to arrive, nobody is asked for work.
    fn catch_up(&mut self, from: NodeId, cx: &mut Cx) {
        let id = self.id;
        let pause = cx.cfg.timing.quiet_max;
        if self.replication.role() != Role::Replica
            || !self.replication.held()
            || self.state != JobState::Active
        {
            return;
        }
        self.work.victims.clear();
        self.work.backoff = pause.0;
        self.work.next_ask = cx.now + pause;
        if !cx.compares_with(from, id) {
            self.compare_with(from, cx);
        }
    }

    /// Handles the steward's answer to a claim.
    pub fn on_claim_answer(&mut self, from: NodeId, sent: Timestamp, r: Response, cx: &mut Cx) {
        self.work.lines.claiming = false;
        match r {
            Response::Grant { epoch, grant, runs, parts, .. } => {
                self.learn_steward(from, epoch, cx);
                self.take_grant(sent, epoch, Some(grant), runs, cx);
                self.take_parts(from, parts, cx);
            }
            Response::Nothing { steward, victims, state } => {
                let (me, lease) = (cx.me, cx.cfg.timing.lease_worker);
                self.work.asking = false;
                let denied = steward != from
                    && !self.stewardship.is_steward()
                    && self.stewardship.steward_id() == from;
                if denied && steward != me {
                    // Without its epoch this is a hint only; whoever is named says what it is when it is asked.
                    self.stewardship.suppose(steward);
                }
                if steward == from && state == JobState::Active {
                    // A node that says so is the steward: what peers give meanwhile may start.
                    self.work.lease_until = self.work.lease_until.max(sent + lease);
                }
                self.set_victims(victims, cx);
                if denied && steward == me {
                    self.vacate(from, cx);
                }
                match state {
                    JobState::Active if self.work.victims.is_empty() => self.back_off(cx),
                    JobState::Active => {}
                    _ => {
                        self.stop_work(
                            state != JobState::Succeeded && state != JobState::Failed,
                            cx,
                        );
                        self.sync.hear_state(state);
                        if state == JobState::Deleted {
                            self.owes_nothing(cx);
                        }
                        self.catch_up(from, cx);
                        self.maybe_drop(cx);
                    }
                }
            }
            Response::Refused(Refusal::UnknownJob) => {
                self.unknown_there(cx);
                self.denied(from, None, Epoch::FIRST, cx);
                self.back_off(cx);
            }
            _ => self.back_off(cx),
        }
    }
}
