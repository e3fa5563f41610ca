//! Divided tasks at the steward: parts are lent to whoever has them, granted if nobody has them, and fail their task if they may not run again.

use filch_types::fact::FactBody;
use filch_types::result::{Cause, Content, Outcome, Stream, TaskOutput};
use filch_types::time::Span;
use filch_types::wire::{GivenPart, HeldPart, JobState};
use filch_types::{Epoch, NodeId, PartId, ResultRun, limits};

use super::{Grown, NOBODY, first_attempt};
use crate::io::Event;
use crate::node::cx::Cx;
use crate::node::job::Job;
use crate::node::peers::Peer;
use crate::node::{FactOrigin, Timer};

impl Job {
    /// Has parts of a worker whose connection is down begun again, as long as others have nothing to do. A second attempt never counts twice.
    pub fn part_holder_absent(&mut self, w: NodeId, cx: &mut Cx) {
        if self.divide.leases.worker_absent(w) && self.work.lines().any_waits() {
            self.divide.leases.take_from_absent();
            self.offer_parts(cx);
        }
    }

    /// Lends up to `want` parts that nobody has to `to`. Returns them with the epoch and the number of the grant.
    pub fn grant_parts(
        &mut self,
        to: NodeId,
        want: u32,
        cx: &mut Cx,
    ) -> Option<(Epoch, u64, Vec<GivenPart>)> {
        let free = self.divide.leases.pool();
        let s = self.stewardship.steward_mut()?;
        if !s.grants_all() || self.state != JobState::Active || free == 0 {
            return None;
        }
        let (epoch, grant) = s.number_grant();
        let fair = free.div_ceil(2 * s.workers().max(1));
        let (tree, until) = (self.facts.fold().tree(), cx.now + cx.cfg.timing.lease);
        let want = fair.min(want as usize).max(1);
        let parts = self.divide.leases.grant(tree, epoch, to, until, want);
        self.expect_beats(to, cx);
        cx.counters.granted += parts.len() as u64;
        (!parts.is_empty()).then_some((epoch, grant, parts))
    }

    /// Follows new facts: parts that are worth running now are lent to the nodes that got them, others are forgotten.
    pub fn tree_grew(&mut self, grown: &Grown, cx: &mut Cx) {
        if grown.is_empty() || !self.stewardship.is_steward() {
            return;
        }
        for part in &grown.opened {
            self.part_opened(*part, cx);
        }
        grown.closed.iter().for_each(|part| self.divide.leases.forget(*part));
        for part in &grown.failed {
            self.part_failed(*part, cx);
        }
        self.offer_parts(cx);
    }

    fn part_opened(&mut self, part: PartId, cx: &mut Cx) {
        let Some((to, parent_attempt)) = self.facts.fold().tree().hint(part) else { return };
        // What is on its way even to this node itself is not here yet.
        let gone = to == NOBODY || cx.peers.get(&to).is_some_and(Peer::is_dead);
        let absent = cx.peers.get(&to).is_some_and(|p| !p.is_connected());
        let (attempt, until) = (first_attempt(parent_attempt), cx.now + cx.cfg.timing.lease);
        if !self.divide.leases.open(part, attempt, (!gone).then_some(to), until) {
            return;
        }
        if absent {
            self.divide.leases.worker_absent(to);
        }
        self.expect_beats(to, cx);
        cx.look_for(to);
        if absent && self.work.lines().any_waits() {
            self.divide.leases.take_from_absent();
        }
    }

    /// Gives parts that nobody has to those who wait. If nobody does, announces them.
    pub fn offer_parts(&mut self, cx: &mut Cx) {
        if !self.has_parts_to_grant() {
            return;
        }
        self.serve_waiters(cx);
        if self.has_parts_to_grant() {
            self.work.ask_soon(cx.now);
            cx.timers.sooner(Timer::Announce(self.id), cx.now + Span::millis(20));
        }
    }

    fn has_parts_to_grant(&self) -> bool {
        let any = self.divide.leases.pool() > 0;
        debug_assert!(!any || self.stewardship.is_steward(), "only the steward lends parts");
        any && self.stewardship.steward().is_some_and(|s| s.grants_all())
    }

    /// Takes back the parts of a lost worker, and notes which of them executed (P14).
    pub fn reclaim_parts(&mut self, w: NodeId, cx: &mut Cx) {
        let (taken, mut lost) = self.divide.leases.worker_lost(w);
        lost.retain(|(part, _)| !self.facts.fold().tree().has_result(*part));
        for chunk in lost.chunks(limits::MAX_LOST) {
            self.make_fact(FactBody::LostParts(chunk.to_vec()), FactOrigin::Here, cx);
        }
        if taken > 0 {
            cx.counters.reclaimed += taken as u64;
            tracing::debug!(job = ?self.id, peer = ?w, parts = taken, "parts of a lost worker are granted again");
            let executing = lost.len() as u32;
            let queued = (taken as u32).saturating_sub(executing);
            cx.event(Event::Reclaimed { job: self.id, from: w, queued, executing });
        }
        self.offer_parts(cx);
    }

    /// Follows a worker's list of its parts. Returns the attempts that it is not to go on with.
    pub fn parts_listed(&mut self, w: NodeId, parts: &[HeldPart], cx: &Cx) -> Vec<(u64, u64)> {
        self.divide.leases.listed(self.facts.fold().tree(), w, parts, cx.now)
    }

    /// Ends tasks as failed whose parts took down too many nodes (P14).
    pub fn enforce_part_budget(&mut self, lost: &[(PartId, u64)], cx: &mut Cx) {
        for (part, _) in lost {
            if self.stewardship.is_steward() && self.facts.fold().part_over_budget(*part) {
                self.part_failed(*part, cx);
            }
        }
    }

    /// Fails the tasks with parts that failed or were lost too often, when a steward begins.
    pub fn look_over_parts(&mut self, cx: &mut Cx) {
        let fold = self.facts.fold();
        let over =
            |part: &&PartId| fold.tree().failure(**part).is_some() || fold.part_over_budget(**part);
        let failed: Vec<PartId> = fold.tree().open().iter().filter(over).copied().collect();
        failed.into_iter().for_each(|part| self.part_failed(part, cx));
    }

    /// Handles an open part that failed or may not run again: the attempt at its whole task failed, and its retries decide what follows.
    fn part_failed(&mut self, part: PartId, cx: &mut Cx) {
        tracing::trace!(job = ?self.id, ?part, "a part failed or took down too many nodes");
        let fold = self.facts.fold();
        if !self.stewardship.is_steward() || !fold.tree().open().contains(&part) {
            return;
        }
        let Some((index, attempt)) = fold.tree().root(part) else { return };
        let (cause, text) = match fold.tree().failure(part) {
            Some(f) => (f.cause.clone(), f.text.clone()),
            None if fold.part_over_budget(part) => (Cause::NodeLost, String::new()),
            None => return,
        };
        if fold.is_done(index) || !self.divide.leases.fail(index, attempt) {
            return;
        }
        let (total, kept) = (text.len() as u64, Content::Inline(text.into_bytes()));
        let output = TaskOutput { stderr: Stream { kept, total }, ..TaskOutput::default() };
        let run = ResultRun::one(index, attempt, 0, Outcome::Failed(cause, output));
        self.make_fact(FactBody::ResultBatch(vec![run]), FactOrigin::ResultBatch, cx);
    }

    /// Returns a few nodes that have parts or tasks of a divided job, to be asked for some.
    pub fn part_victims(&mut self, except: NodeId, cx: &mut Cx) -> Vec<(NodeId, u32)> {
        let mut from = [0; 32];
        from[0] = cx.below(256) as u8;
        from[1] = cx.below(256) as u8;
        if !self.facts.fold().tree().any() {
            return Vec::new();
        }
        let Some(s) = self.stewardship.steward() else { return Vec::new() };
        let parts = self.divide.leases.holders(NodeId(from));
        let mut out: Vec<(NodeId, u32)> = Vec::new();
        for n in parts.chain(s.holders()).filter(|n| *n != except).take(16) {
            if out.len() < 4 && !out.iter().any(|(o, _)| *o == n) && cx.alive(n) {
                out.push((n, 0));
            }
        }
        out
    }
}

impl Cx {
    /// Asks a worker once whether it is there. One that got a part from another worker need not be connected to this steward, and then no
    /// connection breaks when it dies.
    fn look_for(&mut self, w: NodeId) {
        if w != self.me && self.peers.look_for(w) {
            self.say_hello(w);
        }
    }
}
