//! The outbox of a worker (P5): result batches on its own disk that it sends again until r replicas have
//! acked them, also after a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use filch_types::fact::{Fact, FactBody, SignedFact};
use filch_types::record::Record;
use filch_types::time::Span;
use filch_types::wire::{JobState, Message};
use filch_types::{BlobId, FactId, JobId, NodeId, ResultRun, StoreId, Timestamp};

use crate::io::Output;
use crate::node::cx::Cx;
use crate::node::job::Job;
use crate::node::outbox::OutResultBatch;
use crate::node::{AfterCommit, FactOrigin, Timer};
use crate::view::Role;

/// A result batch on its way to a member of R, with its bytes if the ledger has not got them yet.
type Send = (NodeId, FactId, Option<SignedFact>);

impl Job {
    /// Remembers that a result batch was delivered although the disk was too full to record it. The record
    /// is written later, or else the result batch would be sent again after a restart.
    pub fn delivered_failed(&mut self, result_batch: FactId, cx: &mut Cx) {
        self.outbox.delivered.insert(result_batch);
        cx.timers.ensure(Timer::Resend(self.id), cx.now + cx.cfg.timing.resend);
    }

    /// Has the node check, once the input is handled, whether it has nothing more to do with this job.
    pub fn maybe_drop(&mut self, cx: &mut Cx) {
        if self.replication.role() == Role::Helper {
            cx.agenda.may_leave(self.id);
        }
    }

    /// Returns whether this node only helped with the job, it is over, and nothing is owed.
    pub fn is_done_with(&self) -> bool {
        let over = self.work.is_over()
            || self.sync.summary().is_some_and(|h| h.state != JobState::Active)
            || self.state != JobState::Active;
        // A node that submits it again waits for an answer: R may ask this node to keep it.
        let idle = self.outbox.result_batches.is_empty()
            && self.work.is_idle()
            && self.divide.is_idle()
            && !self.replication.is_awaited();
        self.replication.role() == Role::Helper && over && idle && self.facts.none_coming()
    }

    /// Handles a store's message that it holds facts durably.
    pub fn on_stored(&mut self, from: NodeId, store: StoreId, facts: Vec<FactId>, cx: &mut Cx) {
        let me = cx.me;
        self.known_there();
        self.sync.may_hold(&from);
        let (owner, steward) = (self.manifest.owner, self.stewardship.steward_id());
        let counts = self.replication.replicas().contains(&from);
        for f in facts.into_iter().take(4096) {
            if let Some(out) = self.outbox.result_batches.get_mut(&f) {
                if counts {
                    out.acked.insert(from, store);
                }
                if from == steward {
                    self.unacked_done(&f);
                }
                self.check_outbox(f, cx);
            }
            if owner == me && counts {
                self.copy_known(f, from, store, cx);
            }
        }
        self.try_pin(cx);
    }

    /// Stops listing the tasks of a result batch in heartbeats, because the steward has the results or this
    /// node no longer owes them.
    pub fn unacked_done(&mut self, result_batch: &FactId) {
        let Some(out) = self.outbox.result_batches.get(result_batch) else { return };
        for (r, attempt) in &out.ranges {
            self.work.acked(*r, *attempt);
        }
        self.divide.acked(&out.parts);
    }

    /// Removes a result batch from the outbox once enough replicas and the steward have it.
    pub fn check_outbox(&mut self, result_batch: FactId, cx: &mut Cx) {
        let id = self.id;
        let me = cx.me;
        let Some(out) = self.outbox.result_batches.get(&result_batch) else { return };
        let need = self.r();
        let steward = self.stewardship.steward_id();
        let steward_has = out.acked.contains_key(&steward) || (steward != me && !cx.alive(steward));
        if out.acked.len() < need || !steward_has {
            return;
        }
        let alone = self.replication.replicas() == [me];
        // A steward that is gone acks nothing; the next one hears of the results from those who took them, or not at all, if they are
        // lost: then nobody must take the tasks for held here.
        self.unacked_done(&result_batch);
        self.outbox.result_batches.remove(&result_batch);
        if !alone {
            // Also when the acks were faster than this disk: tickets commit in order.
            cx.commit(
                Vec::new(),
                vec![Record::OutboxDone(id, result_batch)],
                AfterCommit::Delivered(id, result_batch),
            );
        }
        self.maybe_drop(cx);
    }

    /// Gives up result batches whose rows the ledger had to drop before this start. They can be sent to
    /// nobody, and their tasks run again.
    pub fn write_off(&mut self, cx: &mut Cx) {
        let id = self.id;
        let gone: Vec<FactId> = self
            .outbox
            .result_batches
            .keys()
            .filter(|f| !self.facts.fold().has(f))
            .copied()
            .collect();
        if gone.is_empty() {
            return;
        }
        gone.iter().for_each(|f| drop(self.outbox.result_batches.remove(f)));
        let records = gone.into_iter().map(|f| Record::Lost(id, f)).collect();
        cx.commit(Vec::new(), records, AfterCommit::Nothing);
    }

    /// Sends result batches that replicas have not acked; with `only_new`, only result batches that were never sent.
    pub fn send_outbox(&mut self, only_new: bool, cx: &mut Cx) {
        let id = self.id;
        let now = cx.now;
        if self.outbox.result_batches.is_empty() {
            return;
        }
        if now < self.outbox.quiet_until {
            return cx.timers.sooner(Timer::Resend(id), self.outbox.quiet_until);
        }
        let there = self.replication.replicas().iter().any(|r| *r != cx.me && cx.alive(*r));
        // A steward that waits for them hears of them at the usual pace; else those who never ack are tried ever more rarely.
        let waits = there && self.holds_any();
        self.outbox.unheard = if waits { 0 } else { self.outbox.unheard };
        let (hedge, again) = (
            cx.cfg.timing.hedge,
            Span(cx.cfg.timing.resend.0 << self.outbox.unheard.saturating_sub(1)),
        );
        let due = |out: &OutResultBatch| {
            out.last_sent.map(|at| at + if out.hedge { hedge } else { again })
        };
        let sends = self.due_result_batches(only_new, &due, cx);
        let probe = if sends.is_empty() && !only_new { self.probe(cx) } else { None };
        // All of R may be gone: then nobody is sent anything, and whoever else may know of the job's end is asked all the same.
        if !only_new && (!sends.is_empty() || !there) && !waits {
            self.outbox.nobody_acked();
        }
        let mut stored: BTreeMap<NodeId, Vec<FactId>> = BTreeMap::new();
        if let Some((to, fact)) = probe {
            self.outbox.probed = Some(now);
            stored.insert(to, vec![fact]);
        }
        let mut direct = Vec::new();
        for (to, fact, signed) in sends {
            if let Some(out) = self.outbox.result_batches.get_mut(&fact) {
                out.hedge &= out.last_sent.is_none_or(|at| at == now);
                out.last_sent = Some(now);
            }
            match signed {
                Some(s) => direct.push((to, s)),
                None => stored.entry(to).or_default().push(fact),
            }
        }
        for (to, s) in direct {
            cx.emit(Output::Send(to, Message::Facts(vec![s])));
        }
        for (to, facts) in stored {
            cx.emit(Output::SendFacts(to, id, facts));
        }
        // What nobody could be sent now is tried again after a whole period.
        let next = self.outbox.result_batches.values().filter_map(due).filter(|at| *at > now).min();
        cx.timers.sooner(Timer::Resend(id), next.unwrap_or(now + again));
    }

    /// Returns the result batches to send now and their receivers: the steward and the owner first, then as
    /// many others as r asks for.
    fn due_result_batches(
        &self,
        only_new: bool,
        due: &impl Fn(&OutResultBatch) -> Option<Timestamp>,
        cx: &Cx,
    ) -> Vec<Send> {
        let (me, now, mut sends) = (cx.me, cx.now, Vec::new());
        let mut order = vec![self.stewardship.steward_id(), self.manifest.owner];
        order.extend(self.replication.replicas().iter().copied());
        let mut seen = BTreeSet::from([me]);
        order
            .retain(|n| seen.insert(*n) && self.replication.replicas().contains(n) && cx.alive(*n));
        let own = usize::from(self.replication.role() == Role::Replica && self.replication.held());
        let need = self.r();
        for (fact, out) in &self.outbox.result_batches {
            let fresh = out.last_sent.is_none();
            if (only_new && !fresh) || due(out).is_some_and(|at| at > now) {
                continue;
            }
            let mut have = own.max(out.acked.len());
            for to in &order {
                // Who did not ack a first time may never: then the others get it, too.
                let wanted = *to == self.stewardship.steward_id()
                    || *to == self.manifest.owner
                    || have < need
                    || !fresh;
                if wanted && !out.acked.contains_key(to) {
                    sends.push((*to, *fact, out.signed.clone()));
                    have += 1;
                }
            }
            if sends.len() > 512 {
                break;
            }
        }
        sends
    }

    /// Returns a member to ask about the job, and a result batch to ask with. A helper does so now and then
    /// while its result batches wait for members of R that are gone: others may have joined, or the job may
    /// have been deleted, and nobody tells a helper.
    fn probe(&self, cx: &Cx) -> Option<(NodeId, FactId)> {
        let lately = |at| cx.now.since(at) < cx.cfg.timing.seldom();
        if self.replication.role() == Role::Replica || self.outbox.probed.is_some_and(lately) {
            return None;
        }
        let steward = [self.stewardship.steward_id()];
        let to = steward
            .iter()
            .chain(self.replication.replicas())
            .copied()
            .find(|n| *n != cx.me && cx.alive(*n))?;
        let fact = self.outbox.result_batches.iter().find(|(_, o)| o.durable).map(|(f, _)| *f)?;
        Some((to, fact))
    }

    /// Sends again what was not acked, and asks again for copies and inputs.
    pub fn on_resend_timer(&mut self, cx: &mut Cx) {
        let id = self.id;
        let full: Vec<FactId> = self.outbox.result_batches.keys().copied().collect();
        for f in full {
            self.check_outbox(f, cx);
        }
        self.commit_again(cx);
        let delivered = std::mem::take(&mut self.outbox.delivered);
        for result_batch in delivered {
            cx.commit(
                Vec::new(),
                vec![Record::OutboxDone(id, result_batch)],
                AfterCommit::Delivered(id, result_batch),
            );
        }
        self.send_outbox(false, cx);
        self.ask_who_keeps(cx);
        self.ask_whether_it_is_over(cx);
        self.resend_replication(cx);
        self.refetch(cx);
        self.seek_rows(cx);
        // What a full disk refused may have been the last that was under way.
        self.maybe_drop(cx);
        if !self.outbox.result_batches.is_empty() {
            cx.timers.ensure(Timer::Resend(id), cx.now + cx.cfg.timing.resend);
        }
    }

    /// Asks another node about the job if nobody acks what this helper owes. R may have lost the
    /// job, and somebody else may know that it was deleted.
    fn ask_whether_it_is_over(&mut self, cx: &mut Cx) {
        if self.replication.role() == Role::Replica || !self.outbox.is_given_up() {
            return;
        }
        self.ask_anybody(cx);
    }

    /// Writes own result batches again that found the disk full: nobody else may have them.
    fn commit_again(&mut self, cx: &mut Cx) {
        let id = self.id;
        let me = cx.me;
        let alone = self.replication.replicas() == [me];
        let mut groups = Vec::new();
        for (fact_id, out) in &self.outbox.result_batches {
            let Some(signed) =
                out.signed.clone().filter(|_| !out.durable && !self.facts.is_coming(fact_id))
            else {
                continue;
            };
            if let Ok(fact) = signed.decode() {
                groups.push((*fact_id, signed, Arc::new(fact)));
            }
        }
        for (fact_id, signed, fact) in groups {
            self.facts.add_coming(fact_id);
            let mut records: Vec<Record> =
                self.facts.manifest_first(id, &self.signed).into_iter().collect();
            records.push(Record::Fact(id, fact_id, signed));
            if !alone {
                records.push(Record::Outbox(id, fact_id));
            }
            let blobs = fact.closure().map(|b| b.id).collect();
            let facts = vec![(fact_id, fact)];
            cx.commit(
                blobs,
                records,
                AfterCommit::Facts { job: id, facts, ack: None, origin: FactOrigin::ResultBatch },
            );
        }
    }

    /// Takes back own result batches that can never be written, because a blob of theirs is gone. Attempts that have made the blob count as
    /// faults of this node, and parts of divided tasks run again.
    pub fn take_back(&mut self, facts: &[(FactId, Arc<Fact>)], gone: BlobId, cx: &mut Cx) {
        let without = |run: &ResultRun| match run.outcome.output().blobs().any(|b| b.id == gone) {
            true => {
                run.clone().into_fault("its output was removed from the data directory, or damaged")
            }
            false => run.clone(),
        };
        for (id, fact) in facts {
            if !self.outbox.contains(id) || fact.closure().all(|b| b.id != gone) {
                continue;
            }
            let FactBody::ResultBatch(runs) = &fact.body else {
                self.unacked_done(id);
                self.outbox.remove(id);
                continue;
            };
            self.outbox.remove(id);
            let runs = runs.iter().map(without).collect();
            self.make_fact(FactBody::ResultBatch(runs), FactOrigin::ResultBatch, cx);
        }
    }

    /// Drops everything that a helper owes to a job, because the job was deleted.
    pub fn owes_nothing(&mut self, cx: &mut Cx) {
        if self.replication.role() != Role::Helper {
            return;
        }
        self.outbox.result_batches.clear();
        self.work.drop_results();
        self.divide.drop_results();
        self.maybe_drop(cx);
    }
}

impl Cx {
    /// Remembers a delivered result batch of a job that is gone: its row is still there.
    pub fn delivered_failed(&mut self, id: JobId, result_batch: FactId) {
        // Of a deleted job all rows go.
        if !self.tombstones.has(&id) {
            self.registry.add_undone(id, [result_batch]);
        }
    }
}
