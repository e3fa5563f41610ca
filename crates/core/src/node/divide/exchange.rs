//! Parts of divided tasks on their way between workers: split off for a node that has nothing to do, passed on, taken, taken back.

use filch_types::time::Span;
use filch_types::wire::{GivenPart, HeldPart, Message, Response};
use filch_types::{Content, NodeId, limits};

use super::parts::Waiting;
use super::{Receiver, Split};
use crate::io::{AskId, LaunchId, Output};
use crate::node::Timer;
use crate::node::cx::Cx;
use crate::node::job::Job;
use crate::node::work::RETRY;

impl Job {
    /// Asks the executor to split something that runs, for `to`. Returns `false` if nothing may be split.
    pub fn ask_split(&mut self, to: Receiver, cx: &mut Cx) -> bool {
        let rtt = cx.peers.rtt(&to.peer()).map_or(0, |rtt| rtt.0);
        // A part is worth at least two round trips.
        let least = Span(2 * rtt.max(200));
        let launches = self.work.launches().filter_map(|l| {
            let task = cx.slots.get(l)?.division()?;
            Some((task.room_for_split()?, *l))
        });
        let Some((_, launch)) = launches.min() else { return false };
        let ask = AskId(cx.fresh());
        cx.split_begins(ask, Split { job: self.id, launch, receiver: to });
        cx.emit(Output::Split { launch, ask, least });
        true
    }

    /// Handles the answer to a call to split a launch: `part` is what was split off.
    pub fn on_split(&mut self, split: Split, launch: LaunchId, part: Option<Content>, cx: &mut Cx) {
        let to = split.receiver;
        if let Receiver::Waiter(_) = to {
            self.work.lines_mut().answered();
        }
        let part = part.filter(|_| launch == split.launch);
        match part.and_then(|part| cx.give_part(launch, to.peer(), part)) {
            Some(given) => self.hand_over(to, given, cx),
            None => self.nothing_split(to, cx),
        }
    }

    fn hand_over(&mut self, to: Receiver, given: GivenPart, cx: &mut Cx) {
        let (epoch, runs, parts) = (self.stewardship.epoch(), Vec::new(), vec![given]);
        match to {
            Receiver::Thief(_, token) => {
                cx.respond(token, Response::Stolen { epoch, runs, parts });
            }
            Receiver::Waiter(p) => {
                cx.emit(Output::Send(p, Message::Gift { job: self.id, epoch, runs, parts }));
                cx.counters.gifts += 1;
                self.serve_waiters(cx);
            }
        }
    }

    /// Has a node wait for which too little was left to split.
    fn nothing_split(&mut self, to: Receiver, cx: &mut Cx) {
        match to {
            Receiver::Thief(p, token) => self.remember_or_refuse(p, Span(0), token, cx),
            Receiver::Waiter(p) => {
                self.work.lines_mut().again(p, cx.now);
                cx.timers.ensure(Timer::Lifeline(self.id), cx.now + RETRY);
            }
        }
    }

    /// Removes a part that waits here and cannot start now, for somebody who can start it.
    pub fn pass_on(&mut self, to: NodeId, cx: &mut Cx) -> Option<GivenPart> {
        if cx.slots.free().is_some() {
            return None;
        }
        // The receiver lists it within a heartbeat.
        self.divide.parts.pass_on(to, cx.now + Span(2 * cx.cfg.timing.beat.0))
    }

    /// Removes a part that this node can spare, as the steward or as a worker, for a node that waits for work.
    pub fn spare_part(&mut self, to: NodeId, cx: &mut Cx) -> Vec<GivenPart> {
        match self.grant_parts(to, 1, cx) {
            Some((_, _, parts)) => parts,
            None => self.pass_on(to, cx).into_iter().collect(),
        }
    }

    /// Takes parts that somebody gave. Those beyond the limit, or not for this node, are left: their steward finds that nobody has them.
    pub fn take_parts(&mut self, from: NodeId, parts: Vec<GivenPart>, cx: &Cx) {
        let (fold, tree) = (self.facts.fold(), self.facts.fold().tree());
        let unsuited = self.work.unsuited(&self.manifest.spec, cx);
        for given in parts.into_iter().take(limits::MAX_GRANT_PARTS) {
            let id = given.id(self.id);
            let runs = given.root < fold.total() && tree.divisible(given.root);
            let wanted = runs && !unsuited.contains(given.root) && !tree.has_result(id);
            self.divide.parts.add(Waiting { id, given, from }, wanted);
        }
    }

    /// Handles the end of the connection to `p`, as the steward, and as a worker that passed parts on to it: nobody has those now. The steward
    /// is told so at once, and again until it answers, since it may not know yet that there are such parts.
    pub fn part_peer_down(&mut self, p: NodeId, cx: &mut Cx) {
        self.part_holder_absent(p, cx);
        if self.divide.parts.receiver_gone(p, cx.now + cx.cfg.timing.lease) {
            self.report(cx);
        }
    }

    /// Forgets parts that were passed on long enough ago. The steward hears of that: if nobody else has listed them, they are lost.
    pub fn forget_passed_on(&mut self, cx: &mut Cx) {
        if self.divide.parts.forget_passed_on(cx.now) {
            self.work.dropped(cx.now);
        }
    }

    /// Lists the parts that this node holds, for a heartbeat.
    pub fn held_parts(&self, cx: &Cx) -> Vec<HeldPart> {
        self.divide.parts.list(|launch| {
            let l = cx.slots.get(launch)?;
            Some((l.tag(), l.executes(cx.now, cx.cfg.timing.batch)))
        })
    }

    /// Drops attempts at parts that the steward does not want: they are done, or somebody else's.
    pub fn parts_revoked(&mut self, list: &[(u64, u64)], cx: &mut Cx) {
        let attempt = |launch: &LaunchId| cx.slots.get(launch).map(|l| l.tag().attempt);
        let stop = self.divide.parts.revoke(list, attempt);
        stop.into_iter().for_each(|l| cx.stop_division(l));
    }
}

impl Cx {
    /// Adds what was split off to the parts that a launch gave away.
    fn give_part(&mut self, launch: LaunchId, to: NodeId, part: Content) -> Option<GivenPart> {
        let l = self.slots.get_mut(&launch)?;
        let (attempt, times) = (l.tag().attempt, (l.since(), self.now));
        let (given, end) = l.division_mut()?.give(attempt, to, part, times, &self.cfg.timing);
        self.timers.set(Timer::Checkpoint(launch), end);
        self.counters.given += 1;
        Some(given)
    }
}
