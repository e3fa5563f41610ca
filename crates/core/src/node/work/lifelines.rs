//! Lifelines: whoever found nothing is remembered by a few peers, which push work to it once they have some, parts of divided tasks
//! and ranges of unstarted ones alike. So an idle cluster sends next to nothing, and fills again within a few hops.

use std::collections::VecDeque;

use filch_types::time::Span;
use filch_types::wire::{GivenPart, JobState, LeaseRun, Message, Response};
use filch_types::{Epoch, NodeId, Timestamp, limits};

use super::placement::Thief;
use crate::io::{Output, Token};
use crate::node::Timer;
use crate::node::cx::Cx;
use crate::node::divide::Receiver;
use crate::node::job::Job;

/// Pause before a task that could not be split is looked at again, as long as somebody waits: its
/// tree may have grown.
pub const RETRY: Span = Span::millis(5);
/// Calls to split for those who wait that may be open at once.
const AT_ONCE: usize = 4;

/// Somebody who waits for work.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Waiter {
    node: NodeId,
    since: Timestamp,
    /// How long a task's inputs take to come to it.
    wait: Span,
}

/// Nodes that wait here for work of a job, and the places where this node waits.
#[derive(Clone, Debug, Default)]
pub(crate) struct Lifelines {
    /// In the order that they came.
    waiters: VecDeque<Waiter>,
    /// Peers that this node waits at.
    pub(super) left: u8,
    /// Peers that it has asked for a part and that have not answered.
    pub(super) asked: usize,
    /// The node has asked around among its neighbours, and its steward, since it last had work or
    /// paused.
    pub(super) around: bool,
    pub(super) claimed: bool,
    /// A claim is under way.
    pub(super) claiming: bool,
    /// The steward had nothing when it was last asked, and has not said since that it has.
    pub(super) dry: bool,
    /// Calls to split that are for a waiter.
    open: usize,
}

impl Lifelines {
    /// Returns whether anybody waits here for work.
    pub fn any_waits(&self) -> bool {
        !self.waiters.is_empty()
    }
    /// Returns the number of nodes that wait here for work.
    pub fn waiting(&self) -> usize {
        self.waiters.len()
    }
    /// Has a node wait on, before all others.
    pub fn again(&mut self, node: NodeId, since: Timestamp) {
        if !self.waiters.iter().any(|w| w.node == node) {
            self.waiters.push_back(Waiter { node, since, wait: Span(0) });
        }
    }
    /// Begins a new round of questions, because this node has come by work, or pauses.
    pub fn new_round(&mut self) {
        (self.around, self.claimed) = (false, false);
    }
    /// Notes that a call to split something for a waiter was answered.
    pub fn answered(&mut self) {
        self.open = self.open.saturating_sub(1);
    }
}

impl Job {
    /// Remembers a node that asked and got nothing. Returns `false` if too many wait already.
    pub fn remember_waiter(&mut self, p: NodeId, wait: Span, cx: &mut Cx) -> bool {
        let now = cx.now;
        if self.state != JobState::Active || self.work.over {
            return false;
        }
        let lines = &mut self.work.lines;
        lines.waiters.retain(|w| w.node != p);
        if lines.waiters.len() >= limits::MAX_LIFELINES {
            return false;
        }
        lines.waiters.push_back(Waiter { node: p, since: now, wait });
        let divided =
            |l: &crate::io::LaunchId| cx.slots.get(l).is_some_and(|l| l.division().is_some());
        if self.work.launches.iter().any(divided) {
            cx.timers.ensure(Timer::Lifeline(self.id), now + RETRY);
        }
        true
    }

    /// Answers a thief for whom there is nothing.
    pub fn remember_or_refuse(&mut self, p: NodeId, wait: Span, token: Token, cx: &mut Cx) {
        let epoch = self.stewardship.epoch();
        if self.remember_waiter(p, wait, cx) {
            return cx.respond(token, Response::Waiting);
        }
        cx.respond(token, Response::Stolen { epoch, runs: Vec::new(), parts: Vec::new() });
    }

    /// Gives to those who wait what can be spared.
    pub fn serve_waiters(&mut self, cx: &mut Cx) {
        // A node that waits asks again after its longest pause: what is older is no lifeline any more.
        let oldest = 2 * cx.cfg.timing.quiet_max.0;
        let now = cx.now;
        for _ in 0..limits::MAX_LIFELINES {
            if self.state != JobState::Active {
                return;
            }
            // The node that came last is the least likely to have found something elsewhere.
            let Some(waiter) = self.work.lines.waiters.pop_back() else { return };
            let (p, since) = (waiter.node, waiter.since);
            let usable = cx.peers.get(&p).is_some_and(|p| p.alive() && p.is_connected());
            if !usable || now.since(since).0 > oldest {
                continue;
            }
            if self.give_spare(waiter, cx) {
                continue;
            }
            let full = self.work.lines.open >= AT_ONCE;
            if !full && self.ask_split(Receiver::Waiter(p), cx) {
                self.work.lines.open += 1;
                continue;
            }
            self.work.lines.waiters.push_back(waiter);
            return;
        }
    }

    /// Gives somebody a part or tasks that nobody has begun, if this node has some to spare.
    fn give_spare(&mut self, waiter: Waiter, cx: &mut Cx) -> bool {
        let p = waiter.node;
        let (parts, mut runs) = (self.spare_part(p, cx), Vec::new());
        if parts.is_empty() {
            runs = self.yield_tail(p, u32::MAX, Thief { idle: 0, wait: waiter.wait }, cx);
        }
        if runs.is_empty() && parts.is_empty() {
            return false;
        }
        let (epoch, told) = (self.stewardship.epoch(), !runs.is_empty());
        cx.counters.gifts += 1;
        cx.emit(Output::Send(p, Message::Gift { job: self.id, epoch, runs, parts }));
        if told {
            self.report(cx);
        }
        true
    }

    /// Gives what this node cannot begin itself to those who wait.
    pub fn serve_surplus(&mut self, cx: &mut Cx) {
        let w = &self.work;
        let surplus = self.divide.waiting() > 0 || w.queue.len() > 1;
        if surplus && !w.lines.waiters.is_empty() && cx.slots.free().is_none() {
            self.serve_waiters(cx);
        }
    }

    /// Takes work from a node at which this one waits.
    pub fn on_gift(
        &mut self,
        from: NodeId,
        epoch: Epoch,
        runs: Vec<LeaseRun>,
        parts: Vec<GivenPart>,
        cx: &mut Cx,
    ) {
        let id = self.id;
        let (draining, none) = (cx.is_draining(), cx.slots.is_empty());
        if self.state != JobState::Active || self.work.over {
            return;
        }
        // What is dropped here comes back to its steward: nobody lists it.
        if draining || none || epoch < self.stewardship.epoch() {
            return;
        }
        let total = self.facts.fold().total();
        let runs = self.return_declined(from, runs, cx);
        self.hear_epoch(epoch, cx);
        let mut added = 0;
        for run in runs
            .iter()
            .take(limits::MAX_GRANT_RUNS)
            .filter(|r| r.count > 0 && r.range().hi <= total)
        {
            if self.divide.is_new_gift(u64::from(run.lo), run.attempt, run.hops) {
                added += self.work.enqueue(run, &self.manifest.spec, cx);
            }
        }
        self.work.lines.left = 0;
        self.work.lines.new_round();
        self.work.ask_soon(cx.now);
        // Nothing starts beyond the lease that this node last had (P8); its steward renews it when it hears what is here.
        let lapsed = cx.now >= self.work.lease_until;
        cx.counters.stolen += added + parts.len() as u64;
        self.take_parts(from, parts, cx);
        cx.agenda.add(id);
        let steward = self.stewardship.steward_id();
        cx.timers.sooner(Timer::Beat(steward), cx.now + cx.cfg.timing.beat);
        if added > 0 || lapsed {
            self.report(cx);
        }
    }
}
