//! Copies of jobs: made at submit (P3), never taken away (P11).

use std::collections::BTreeSet;

use filch_types::fact::FactBody;
use filch_types::record::Record;
use filch_types::time::Span;
use filch_types::wire::{JobState, Message, Refusal, Request, Response};
use filch_types::{FactId, NodeId, StoreId, limits};

use crate::ClientError;
use crate::io::{Event, Output, Token};
use crate::node::cx::Cx;
use crate::node::job::Job;
use crate::node::outbox::OutResultBatch;
use crate::node::{RequestKind, Timer};
use crate::view::Role;

impl Job {
    /// Returns whether what the ledger had of the job at start is of no use: this node is no
    /// member, and others have all that it did.
    pub fn only_helped(&mut self, cx: &Cx) -> bool {
        self.refresh_replicas(cx);
        let member = self.replication.held()
            || self.replication.replicas.contains(&cx.me)
            || self.manifest.owner == cx.me;
        !member && self.outbox.is_empty() && !self.facts.fold().cancelled()
    }

    /// Replays a record of the ledger. Returns whether it was of use.
    pub fn restore(&mut self, record: Record) -> bool {
        match record {
            Record::Held(_) => self.replication.restore_held(),
            Record::Fact(id, fact_id, signed) => match signed.decode() {
                Ok(fact) if fact.job == id && signed.id() == fact_id => {
                    if let FactBody::ResultBatch(runs) = &fact.body {
                        self.stewardship.learn_pace(&self.manifest.spec, runs);
                    }
                    self.facts.restore(fact_id, &fact);
                }
                _ => return false,
            },
            Record::Outbox(_, fact) => {
                self.outbox.insert(fact, OutResultBatch::restored(Vec::new()));
            }
            Record::OutboxDone(_, fact) => self.outbox.remove(&fact),
            Record::Round(_, round) => self.stewardship.restore_round(round),
            // A ledger drops the fact itself.
            _ => {}
        }
        true
    }

    /// Takes up the job after a restart, when the ledger was replayed.
    pub fn resume(&mut self, cx: &mut Cx) {
        let (me, store) = (cx.me, cx.cfg.store);
        self.refresh_replicas(cx);
        let member = self.replication.replicas.contains(&me);
        if !self.replication.held()
            && member
            && self.outbox.is_empty()
            && self.facts.fold().digest().0 > 0
        {
            self.start_over(cx);
        }
        self.replication.role = if self.replication.held() || (member && self.outbox.is_empty()) {
            Role::Replica
        } else if self.outbox.is_empty() {
            Role::Observer
        } else {
            Role::Helper
        };
        self.state = self.folded_state();
        // Its disk does not tell whether it had been lost, and pins of before may be elsewhere still.
        if self.manifest.owner == me && self.replication.replicas.len() > 1 {
            self.expect_earlier_pins(cx);
        }
        let outbox: Vec<_> = self.outbox.result_batches().copied().collect();
        for f in outbox {
            let ranges: Vec<_> = self
                .facts
                .fold()
                .result_batch(&f)
                .map(|p| p.runs.iter().map(|(r, best)| (*r, best.attempt)).collect())
                .unwrap_or_default();
            self.outbox.insert(f, OutResultBatch::restored(ranges));
        }
        if self.replication.role == Role::Replica {
            self.outbox.kept_here(me, store);
        }
        let result_batches: Vec<_> = self.facts.fold().result_batches().copied().collect();
        let (owner, held, role, state) =
            (self.manifest.owner, self.replication.held(), self.replication.role, self.state);
        if held {
            self.replication.holders.insert(me, store);
        }
        cx.agenda.add(self.id);
        if owner == me {
            for p in result_batches {
                self.copy_known(p, me, store, cx);
            }
            self.divided_done_before(cx);
            cx.timers.set(Timer::Lonely(self.id), cx.now + cx.cfg.timing.beat);
        }
        if role == Role::Replica {
            if !held {
                self.fetch_closure(cx);
            }
            cx.timers.set(Timer::AntiEntropy(self.id), cx.now + cx.cfg.timing.beat);
            cx.timers.set(Timer::Repair(self.id), cx.now + cx.cfg.timing.beat);
        }
        if state == JobState::Active {
            self.set_runnable(true, cx);
            // Time to hear from the steward.
            let wait = filch_types::time::Span(2 * cx.cfg.timing.down_grace.0);
            cx.timers.set(Timer::Elect(self.id), cx.now + wait);
        }
        cx.timers.set(Timer::Resend(self.id), cx.now + cx.cfg.timing.beat);
    }

    /// Handles a disk that was full when the job was to be kept. Returns whether the job is to be forgotten: its submit was refused.
    pub fn hold_failed(&mut self, why: &str, cx: &mut Cx) -> bool {
        tracing::warn!(job = ?self.id, why, "the disk is full: the job is not kept here yet");
        self.facts.manifest_failed();
        self.replication.fetching = false;
        let own = self.manifest.owner == cx.me;
        if let Some(s) = self.replication.submission.take_if(|_| own) {
            for c in s.clients {
                cx.refuse_client(c, ClientError::DiskFull(why.to_owned()));
            }
            return true;
        }
        cx.timers.ensure(Timer::Resend(self.id), cx.now + cx.cfg.timing.resend);
        false
    }

    /// Handles a request to keep the job on a node that knows it already.
    pub fn on_replicate(&mut self, from: NodeId, token: Token, cx: &mut Cx) {
        let (me, now, store) = (cx.me, cx.now, cx.cfg.store);
        // Own result batches came with their blobs; anything else may be without.
        let read_along = self.facts.fold().digest().0 as usize > self.outbox.len();
        if self.replication.role != Role::Replica && !self.replication.held() && read_along {
            // What the asker has is safe with it and comes back from there.
            if self.outbox.owes(&from) {
                return cx
                    .refuse(token, Refusal::Limit("result batches that are on their way".into()));
            }
            self.start_over(cx);
        }
        if self.manifest.owner == me && !self.replication.kept() {
            self.expect_earlier_pins(cx);
        }
        self.earlier.asks(from);
        self.replication.tell_held.insert(from);
        self.replication.role = Role::Replica;
        // Nobody had its inputs: who calls again and again does not change that.
        let in_vain = self.replication.starved > 0
            && now.since(self.replication.invited) < cx.cfg.timing.beat;
        self.replication.invited = now;
        tracing::debug!(job = ?self.id, peer = ?from, "asked to keep a job");
        let held = self.replication.held();
        // It tries again all the same: its disk may have been mended.
        match self.replication.unable.get(&me).filter(|_| !held) {
            Some(why) => cx.refuse(token, Refusal::Full(why.clone())),
            None => cx.respond(token, Response::Replicating),
        }
        self.refresh_state(false, cx);
        if held {
            cx.emit(Output::Send(from, Message::Held { job: self.id, store }));
        } else if !in_vain {
            self.begin_holding(cx);
        }
    }

    /// Drops facts that were stored while this node only read along. They came without their blobs
    /// and are no basis for a copy (P4). A cancel has no blobs, nor has the fact that makes this
    /// node a member. Both stay, as they may be remembered nowhere else (P11).
    pub fn start_over(&mut self, cx: &mut Cx) {
        tracing::debug!(job = ?self.id, "facts without their blobs are dropped");
        let id = self.id;
        let owed: Vec<FactId> = self.outbox.result_batches().copied().collect();
        owed.iter().for_each(|result_batch| self.unacked_done(result_batch));
        let coming = cx.words_coming(id);
        let records = self.facts.start_over(id, &self.manifest.spec, coming);
        self.state = self.folded_state();
        self.replication.started_over();
        self.outbox.clear();
        self.sync.facts_changed();
        if !records.is_empty() {
            cx.commit(Vec::new(), records, crate::node::AfterCommit::Nothing);
        }
    }

    /// Does the same as `start_over` on a node that goes on reading along, or helping. Afterwards
    /// there is work again, or the job is known to be cancelled.
    pub fn start_over_beside(&mut self, cx: &mut Cx) {
        self.start_over(cx);
        match self.state {
            JobState::Active => self.set_runnable(true, cx),
            _ => self.stop_work(true, cx),
        }
    }

    /// Begins to keep the job: fetches its inputs, then writes it to the disk.
    pub fn begin_holding(&mut self, cx: &mut Cx) {
        // From now on it matters whether the others of R live: the next idle probe may be long off.
        let others: Vec<NodeId> =
            self.replication.replicas.iter().copied().filter(|r| *r != cx.me).collect();
        others
            .into_iter()
            .for_each(|r| cx.timers.sooner(Timer::Beat(r), cx.now + cx.cfg.timing.beat));
        if self.manifest.spec.closure_blobs > 0 {
            self.fetch_closure(cx);
        } else if !self.replication.held() && !self.replication.fetching {
            self.hold(cx);
        }
        cx.timers.ensure(Timer::AntiEntropy(self.id), cx.now + cx.cfg.timing.anti_entropy);
    }

    /// Notes that a node holds the job.
    pub fn on_held(&mut self, from: NodeId, store: StoreId, cx: &mut Cx) {
        let id = self.id;
        if !cx.speaks_of(from, store) {
            return;
        }
        let first = self.replication.holders.insert(from, store).is_none();
        self.replication.unable.remove(&from);
        self.sync.may_hold(&from);
        // A result batch may have overtaken the call to keep the job: whoever keeps it only now dropped it.
        if first {
            self.outbox.send_again(&from);
        }
        let copies = self.replication.holders.iter().map(|(n, s)| (*n, *s)).collect();
        if first {
            self.send_outbox(true, cx);
        }
        cx.event(Event::Copies(id, copies));
        self.nudge_submission(cx);
        self.copies_changed(cx);
    }

    /// Handles a peer that begins to keep the job. If it is no member of R by the manifest, it gets
    /// the facts that added members.
    pub fn replicating(&mut self, p: NodeId, cx: &mut Cx) {
        self.replication.unable.remove(&p);
        if self.manifest.replicas.contains(&p) {
            return;
        }
        let facts: Vec<_> = self.facts.fold().added_by().collect();
        cx.emit(Output::SendFacts(p, self.id, facts));
    }

    /// Handles the refusal of a node to keep the job.
    pub fn replicate_refused(&mut self, from: NodeId, why: Refusal, cx: &mut Cx) {
        tracing::debug!(job = ?self.id, peer = ?from, %why, "a node does not keep the job");
        // Who owes result batches to a job whose R it knew is gone learns whom to send them to.
        self.replicating(from, cx);
        let name = cx.peers.hello(&from).map_or(String::new(), |h| h.name.clone());
        if let Some(s) = self.replication.submission.as_mut() {
            s.why = format!("{name}: {why}");
        }
        if let Refusal::Full(why) = why
            && self.replication.replicas.contains(&from)
        {
            self.replication.unable.insert(from, why.chars().take(limits::MAX_REASON).collect());
        }
    }

    /// Asks replicas that do not hold the job yet to keep it; retries a closure that could not be had.
    pub fn resend_replication(&mut self, cx: &mut Cx) {
        let id = self.id;
        let me = cx.me;
        if self.replication.role != Role::Replica || self.state == JobState::Deleted {
            return;
        }
        if !self.replication.held() {
            if self.manifest.spec.closure_blobs > 0 {
                self.fetch_closure(cx);
            } else if !self.replication.fetching {
                self.hold(cx);
            }
            let again = self.closure_pause(cx);
            cx.timers.ensure(Timer::Resend(id), cx.now + again);
            return;
        }
        // The owner spreads a new job; later any steward fills gaps, and without one the first live holder does.
        if self.manifest.owner != me && !self.stewardship.is_steward() && !self.first_holder(cx) {
            return;
        }
        let missing: Vec<NodeId> = self
            .replication
            .replicas
            .iter()
            .copied()
            .filter(|r| *r != me && !self.replication.holders.contains_key(r) && cx.alive(*r))
            .filter(|r| self.may_get(r, cx))
            .collect();
        let same = |kind: &RequestKind| matches!(kind, RequestKind::Replicate(j) if *j == id);
        let asked: BTreeSet<NodeId> = cx.effects.asked(same).collect();
        let manifest = (*self.signed).clone();
        let waiting = self.replication.submission.is_some() || !missing.is_empty();
        for r in missing.into_iter().filter(|r| !asked.contains(r)) {
            cx.ask(r, Request::Replicate(manifest.clone()), RequestKind::Replicate(id));
        }
        if waiting {
            cx.timers.ensure(Timer::Resend(id), cx.now + cx.cfg.timing.resend);
        }
    }

    /// Asks new members to keep the job, once the fact that adds them is on disk. If they were
    /// asked before, and a full disk or a crash took the fact away, they would wait for it for
    /// ever.
    pub fn ask_to_join(&self, new: Vec<NodeId>, cx: &mut Cx) {
        for n in new {
            let manifest = (*self.signed).clone();
            cx.ask(n, Request::Replicate(manifest), RequestKind::Replicate(self.id));
        }
    }

    /// Gives up a copy if no fact has made this node a member of R for long. The node that asked
    /// for the copy may have gone with the fact, and nobody counts on this copy. A node that does asks
    /// again.
    pub fn decline(&mut self, cx: &mut Cx) {
        let (me, now, patience) = (cx.me, cx.now, Span(2 * cx.cfg.timing.anti_entropy.0));
        // What its own disk calls a copy stays one, also if a crash took the fact that says so (P11).
        let member = self.replication.replicas.contains(&me)
            || self.replication.kept()
            || self.replication.fetching
            || !self.facts.none_coming();
        if member || now.since(self.replication.invited) < patience {
            return;
        }
        // Nobody else may remember a cancel.
        self.replication.role =
            if self.facts.fold().cancelled() { Role::Observer } else { Role::Helper };
        self.replication.tell_held.clear();
        self.facts.forget_early();
        self.work.set_over(self.replication.role == Role::Helper);
        self.maybe_drop(cx);
    }
}
