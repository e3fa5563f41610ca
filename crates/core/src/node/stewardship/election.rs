//! The stewardship of a job (P7). Each node has its own belief about who is the steward of a job. This
//! soft state is corrected by asking whoever is believed to be the steward.
//!
//! - A belief is a member of R and the highest epoch that was heard of. Epochs only grow; a steward that hears of a later one steps down.
//! - Only the believed one itself can show that it is not the steward: by saying so, by asking this node as if this were the steward, or by
//!   having restarted. Every member of R asks it in each heartbeat, so a wrong belief lasts no longer than one, whatever it came from.
//! - A stewardship that nobody holds goes to the first member of R that lives, in a later epoch than any that was heard of. A returning higher member
//!   does not pre-empt, unless it has refused a result, which the steward may believe.

use filch_types::fact::FactBody;
use filch_types::ranges::Range;
use filch_types::record::Record;
use filch_types::wire::{JobBeatAck, JobState};
use filch_types::{Epoch, NodeId};

use super::Steward;
use super::job_limits::RateLimit;
use super::locality::Locality;
use crate::io::Event;
use crate::node::cx::Cx;
use crate::node::job::Job;
use crate::node::peers::Peer;
use crate::node::{AfterCommit, FactOrigin, Timer};
use crate::view::Role;

impl Job {
    /// Steps down because somebody took over in a later epoch. The epoch's number says who, if this
    /// node knows the store of that member of R; else a summary does.
    fn superseded(&mut self, epoch: Epoch, cx: &mut Cx) {
        tracing::debug!(job = ?self.id, %epoch, "somebody took over in a later epoch");
        self.step_down(cx);
        let took = |n: &NodeId| *n != cx.me && cx.store_of(*n).is_some_and(|s| epoch.is_of(&s));
        if let Some(who) = self.replication.replicas().iter().copied().find(took) {
            self.stewardship.steward_id = who;
        }
        self.choose_steward(cx);
    }

    /// Answers a member of R that takes this node for the steward.
    pub fn answer_as_steward(&mut self, from: NodeId, epoch: Epoch, cx: &mut Cx) -> JobBeatAck {
        self.asked_as_steward(from, epoch, cx);
        JobBeatAck::new(
            self.id,
            Some(self.stewardship.steward_id),
            self.stewardship.epoch,
            self.state,
        )
    }

    /// Hands over the stewardship of this node because it goes down. The next steward takes it at
    /// once, and listens while the tasks that run here end.
    pub fn hand_over_at_shutdown(&mut self, cx: &mut Cx) {
        debug_assert!(cx.is_draining(), "only a node that goes down hands over for that reason");
        let next = self.candidate(cx).filter(|n| *n != cx.me && self.stewardship.steward.is_some());
        if let Some(next) = next {
            self.hand_to(next, cx);
            self.pass_stewardship(next, cx);
        }
    }

    /// Hands over the stewardship because results do not fit here: it would never count them, nor grant what waits for them. Jobs that share
    /// their limits stay with their owner, because only one steward can count for all of them.
    pub fn hand_over_for_lack_of_room(&mut self, cx: &mut Cx) {
        let is_fit = |n: &NodeId| {
            !cx.is_full(*n) && !cx.drains(*n) && self.replication.holders().contains_key(n)
        };
        if self.stewardship.is_steward()
            && !(self.manifest.owner == cx.me && self.shares_limits(cx))
            && let Some(next) = self.candidate(cx).filter(is_fit)
        {
            self.pass_stewardship(next, cx);
        }
    }

    fn pass_stewardship(&mut self, next: NodeId, cx: &mut Cx) {
        self.step_down(cx);
        self.believe(next, true, cx);
        cx.beat_soon(next);
    }

    /// Checks who should be the steward of a job, after any change of replicas or liveness (P7).
    pub fn choose_steward(&mut self, cx: &mut Cx) {
        if (self.state != JobState::Active && self.stewardship.steward.is_none())
            || cx.timers.is_set(Timer::Elect(self.id))
        {
            return;
        }
        if self.must_replace_steward(cx) {
            return self.become_steward(false, cx);
        }
        let keeps = !self.stewardship.vacant
            && self.replication.replicas().contains(&self.stewardship.steward_id)
            && (if self.stewardship.steward_id == cx.me {
                self.stewardship.steward.is_some()
            } else {
                cx.alive(self.stewardship.steward_id)
            });
        if keeps {
            return;
        }
        let Some(next) = self.candidate(cx) else { return self.name_itself(cx) };
        if next == cx.me {
            if self.replication.held() && self.replication.role() == Role::Replica {
                self.become_steward(false, cx);
            }
        } else {
            self.believe(next, true, cx);
        }
    }

    /// Returns whether this node has refused results while another one is the steward, and is the first member of R that did not make
    /// them. Nobody passes over the owner.
    fn must_replace_steward(&self, cx: &Cx) -> bool {
        let refused = &self.stewardship.refused;
        let is_trusted = |n: &&NodeId| **n == self.manifest.owner || !refused.contains(n);
        let mut trusted = self.replication.replicas().iter().filter(is_trusted);
        !refused.is_empty()
            && !self.stewardship.is_steward()
            && self.replication.held()
            && self.replication.role() == Role::Replica
            && trusted.find(|n| self.is_fit(n, cx)) == Some(&cx.me)
    }

    /// Notes that results of `by` were refused, and takes over if it is for this node to do so.
    pub(super) fn distrust(&mut self, by: NodeId, cx: &mut Cx) {
        // One that is no member of R says no more than any other such node.
        if self.stewardship.refused.is_empty() || self.replication.replicas().contains(&by) {
            self.stewardship.refused.extend(Some(by).filter(|by| *by != cx.me));
        }
        if self.must_replace_steward(cx) {
            self.choose_steward(cx);
        }
    }

    /// Returns whether a member of R lives, keeps the job as far as is known, does not drain, and has room to write a round.
    fn is_fit(&self, n: &NodeId, cx: &Cx) -> bool {
        cx.alive(*n) && !self.sync.lacks(n) && !cx.drains(*n) && !cx.is_full(*n)
    }

    /// Adds this node to R if it keeps the job. Called when no member of R lives: the fact that
    /// named this node was lost with them, and it goes on alone.
    pub fn name_itself(&mut self, cx: &mut Cx) {
        let me = cx.me;
        if !self.replication.held() || self.replication.role() != Role::Replica {
            return;
        }
        if self.replication.has_room(&cx.removed) && !self.replication.replicas().contains(&me) {
            self.make_fact(FactBody::AddReplica(me), FactOrigin::Here, cx);
        }
    }

    /// Returns the first living member of R. Members that are known not to keep the job, that
    /// drain, or that have no room to write a round come last.
    fn candidate(&self, cx: &Cx) -> Option<NodeId> {
        let lives = |n: &NodeId| cx.alive(*n);
        let fit = |n: &NodeId| self.is_fit(n, cx);
        let mut members = self.replication.replicas().iter().copied();
        members.find(fit).or_else(|| self.replication.replicas().iter().copied().find(lives))
    }

    /// Takes `who` for the steward from now on. If this node holds tasks, `who` gets a heartbeat:
    /// at once if `soon` is set and the stewardship was not vacant, else at the next regular time.
    fn believe(&mut self, who: NodeId, soon: bool, cx: &mut Cx) {
        tracing::debug!(job = ?self.id, peer = ?who, "another node is believed to be the steward");
        self.stewardship.steward_id = who;
        let was_vacant = std::mem::replace(&mut self.stewardship.vacant, false);
        if self.holds_any() {
            if soon && !was_vacant {
                cx.beat_soon(who);
            } else {
                cx.timers.sooner(Timer::Beat(who), cx.now + cx.cfg.timing.beat);
            }
        }
    }

    /// Notes that `p` is not the steward that this node took it for, and chooses the next one.
    pub fn vacate(&mut self, p: NodeId, cx: &mut Cx) {
        let me = cx.me;
        if self.stewardship.steward.is_none()
            && (self.stewardship.steward_id == p || self.stewardship.steward_id == me)
        {
            tracing::debug!(job = ?self.id, peer = ?p, "the believed steward is not in stewardship");
            self.stewardship.vacant = true;
            self.choose_steward(cx);
        }
    }

    /// Notes a later epoch that was heard of. A steward of an earlier epoch steps down, and the
    /// next takeover happens in a later one.
    pub fn hear_epoch(&mut self, epoch: Epoch, cx: &mut Cx) {
        if self.stewardship.hear(epoch) && self.stewardship.is_steward() {
            self.superseded(epoch, cx);
        }
    }

    /// Handles the steward's own word that its epoch is `epoch`, earlier than the one heard of.
    /// Returns whether the later epoch was made up, and is forgotten.
    pub fn took_a_lie_for(&mut self, epoch: Epoch) -> bool {
        let lie = self.stewardship.forget_lie(epoch);
        if lie {
            self.sync.set_summary(None);
        }
        lie
    }

    /// Notes that `from` takes this node for the steward in this epoch, and so is not the steward
    /// itself.
    pub fn asked_as_steward(&mut self, from: NodeId, epoch: Epoch, cx: &mut Cx) {
        self.hear_epoch(epoch, cx);
        self.vacate(from, cx);
    }

    /// Handles the answer of `from` that it is not the steward. `named` is the steward in `epoch`
    /// as far as `from` knows, or `None` if it knows nothing of the job.
    pub fn denied(&mut self, from: NodeId, named: Option<NodeId>, epoch: Epoch, cx: &mut Cx) {
        let me = cx.me;
        let gone = named.is_none_or(|n| n != me && !cx.alive(n));
        if self.stewardship.steward.is_some() || self.stewardship.steward_id != from {
            return named.into_iter().for_each(|n| self.learn_steward(n, epoch, cx));
        }
        // It was asked as the next steward. If it waits for one that is gone, it may have no copy yet, and that can take long.
        if gone
            && self.replication.replicas().contains(&from)
            && (named.is_none() || !self.replication.holders().contains_key(&from))
        {
            self.sync.add_non_holder(from);
        }
        self.stewardship.vacant = true;
        if let Some(named) = named.filter(|n| *n != me) {
            self.learn_steward(named, epoch, cx);
        }
        // Its belief is older than this node's own: nothing that it says of others counts.
        if self.stewardship.vacant {
            self.hear_epoch(epoch, cx);
            self.choose_steward(cx);
        }
    }

    /// Handles a claim about who is the steward. The higher epoch is right. Beliefs about who is
    /// alive do not change.
    pub fn learn_steward(&mut self, steward: NodeId, epoch: Epoch, cx: &mut Cx) {
        let me = cx.me;
        if steward == me {
            // Said by somebody who takes this node for the steward.
            if self.stewardship.steward.is_none() && epoch >= self.stewardship.epoch {
                self.vacate(me, cx);
            }
            return;
        }
        if (epoch, steward) == (self.stewardship.epoch, self.stewardship.steward_id) {
            return;
        }
        let believed = self.stewardship.steward_id;
        let (newer, older, vacant) = (
            epoch > self.stewardship.epoch,
            epoch < self.stewardship.epoch,
            self.stewardship.vacant,
        );
        let own_is_better = self.stewardship.steward.as_ref().is_some_and(|s| s.epoch >= epoch);
        let stays = !newer && !vacant && cx.alive(believed);
        if own_is_better || older || stays || !cx.alive(steward) {
            return;
        }
        self.step_down(cx);
        self.stewardship.epoch = epoch;
        self.believe(steward, newer, cx);
        if self.must_replace_steward(cx) {
            self.choose_steward(cx);
        }
        if !self.outbox.is_empty() {
            cx.timers.sooner(Timer::Resend(self.id), cx.now);
        }
    }

    /// Takes the stewardship. Only the submitter of a new job grants at once: nobody else can hold a lease of it.
    pub fn become_steward(&mut self, fresh: bool, cx: &mut Cx) {
        let id = self.id;
        let (me, store) = (cx.me, cx.cfg.store);
        if self.stewardship.steward.is_some() {
            return;
        }
        let epoch = if fresh { Epoch::FIRST } else { self.stewardship.next_epoch(&store) };
        debug_assert!(fresh || epoch > self.stewardship.epoch, "epochs only grow (P7)");
        let mut s = Steward::new(epoch, self.stewardship.epoch);
        s.before = Some(self.stewardship.steward_id).filter(|n| *n != me);
        s.rate_limit = RateLimit::new(&self.manifest.spec);
        if !fresh {
            s.rate_limit.assume_a_start(cx.now);
        }
        s.locality = Locality::new(&self.manifest.spec);
        let first = self.manifest.spec.limits.as_ref().and_then(|l| l.with);
        if let Some(first) = first.filter(|_| self.manifest.spec.is_one_by_one()) {
            cx.shared_limits.join(first, id);
        }
        s.repool(self.facts.fold(), Range::new(0, self.facts.fold().total()));
        self.facts.fold().lost_tasks().for_each(|i| s.suspects.charge(i, cx.now));
        (s.durable, s.grace_over) = (fresh, fresh);
        self.stewardship.steward = Some(s);
        self.stewardship.refused.clear();
        self.divide.become_steward(self.facts.fold().tree().open());
        self.stewardship.steward_id = me;
        self.stewardship.vacant = false;
        self.stewardship.epoch = epoch;
        let (round, waits) = (self.stewardship.round, !self.facts.fold().awaited().is_empty());
        cx.agenda.add(id);
        if waits {
            cx.timers.set(Timer::After(id), cx.now);
        }
        self.results_come(cx);
        cx.timers.cancel(Timer::Elect(id));
        cx.event(Event::Steward(id, epoch));
        tracing::debug!(job = ?id, %epoch, fresh, "this node is the steward now");
        if !fresh {
            cx.commit(Vec::new(), vec![Record::Round(id, round)], AfterCommit::Round(id));
            cx.timers.set(Timer::Grace(id), cx.now + cx.cfg.timing.lease);
            cx.timers.set(Timer::AntiEntropy(id), cx.now);
        }
        self.set_runnable(true, cx);
        cx.timers.set(Timer::Announce(id), cx.now);
        cx.timers.set(Timer::Repair(id), cx.now + cx.cfg.timing.beat);
        cx.beat_soon(me);
        self.take_over(cx);
    }

    /// Notes that the round of this steward is on disk: it may grant.
    pub fn round_durable(&mut self, cx: &mut Cx) {
        self.with_steward(|s| s.durable = true, cx);
    }

    /// Steps down because the disk is full: there is no stewardship without a round on disk. The choice
    /// of a steward is repeated later.
    pub fn round_failed(&mut self, cx: &mut Cx) {
        tracing::warn!(job = ?self.id, "the disk is full: this node cannot become the steward");
        self.step_down(cx);
        cx.timers.set(Timer::Elect(self.id), cx.now + cx.cfg.timing.resend);
    }

    /// Ends the time for which a new steward listens: whoever holds tasks has said so.
    pub fn on_grace_timer(&mut self, cx: &mut Cx) {
        tracing::debug!(job = ?self.id, "all that hold tasks have said so: everything else is granted");
        let ran = cx.peers.iter().filter_map(|(id, p)| Some((p.hello()?.unfinished.len(), *id)));
        let mut tell: Vec<_> = ran.chain([(cx.cfg.unfinished.len(), cx.me)]).collect();
        tell.retain(|(tasks, _)| *tasks > 0);
        // A suspect runs alone, so a node that ended with several tasks was lost before.
        tell.sort_by_key(|(tasks, _)| std::cmp::Reverse(*tasks));
        tell.into_iter().for_each(|(_, w)| self.charge_unfinished(w, cx));
        self.suspect_last_steward(cx);
        self.with_steward(|s| s.grace_over = true, cx);
        cx.beat_soon(cx.me);
    }

    /// Changes the state of the steward, and offers what it may grant since.
    pub fn with_steward(&mut self, f: impl FnOnce(&mut Steward), cx: &mut Cx) {
        if let Some(s) = self.stewardship.steward.as_mut() {
            f(s);
            if s.granting() {
                cx.timers.set(Timer::Announce(self.id), cx.now);
                self.look_over_parts(cx);
                self.offer_parts(cx);
            }
        }
    }

    /// Gives up the stewardship of this node, with all leases.
    pub fn step_down(&mut self, cx: &mut Cx) {
        let id = self.id;
        if let Some(s) = self.stewardship.steward.take() {
            self.divide.end_leases();
            for w in s.workers.keys() {
                cx.timers.cancel(Timer::Lease(id, *w));
            }
            cx.timers.cancel(Timer::Grace(id));
            cx.timers.cancel(Timer::Announce(id));
        }
    }

    /// Handles the end of a suspend. Others may have a new steward and new leases, so this steward
    /// listens for one lease before it grants again, unless it alone keeps the job.
    pub fn steward_woke_up(&mut self, cx: &mut Cx) {
        let id = self.id;
        let until = cx.now + cx.cfg.timing.lease;
        let me = cx.me;
        let alone = self.replication.replicas() == [me];
        let Some(s) = self.stewardship.steward.as_mut() else { return };
        if !alone {
            (s.grace_over, s.handed) = (false, None);
        }
        for (w, lease) in &mut s.workers {
            lease.expires = until;
            cx.timers.set(Timer::Lease(id, *w), until);
        }
        if !alone {
            cx.timers.set(Timer::Grace(id), until);
        }
    }
}

impl Cx {
    pub(in crate::node) fn is_full(&self, n: NodeId) -> bool {
        if n == self.me {
            self.disk_is_full()
        } else {
            self.peers.get(&n).is_some_and(Peer::disk_full)
        }
    }

    /// Returns whether the process of a lost node has ended, as far as that shows: one that sleeps keeps its connection.
    pub(super) fn has_ended(&self, n: NodeId) -> bool {
        self.peers.get(&n).is_some_and(|p| !p.is_connected())
    }

    /// Returns whether a node goes down in an orderly way.
    pub(super) fn drains(&self, n: NodeId) -> bool {
        if n == self.me {
            self.is_draining()
        } else {
            self.peers.hello(&n).is_some_and(|h| h.draining)
        }
    }
}
