//! Facts are on this disk: they are folded, then acked, and what follows from them is done (P2, P6).

use std::collections::BTreeMap;
use std::sync::Arc;

use filch_types::fact::{Fact, FactBody, PinRun};
use filch_types::ranges::Range;
use filch_types::{Cause, FactId, NodeId, Outcome, PartId};

use crate::io::Event;
use crate::node::cx::Cx;
use crate::node::divide::Grown;
use crate::node::job::Job;
use crate::node::{FactOrigin, Timer};
use crate::view::Role;

/// Changes that some facts brought.
#[derive(Default)]
struct FactChanges {
    /// Tasks with a result, and the attempt that it came from.
    touched: Vec<(Range, u64)>,
    /// Whether more of the task graph may run.
    ready: bool,
    grown: Vec<Grown>,
    /// Facts that their authors sent while they were on their way to the disk.
    awaited: BTreeMap<NodeId, Vec<FactId>>,
    /// Facts with results.
    result_batches: Vec<FactId>,
    /// A result batch whose row had rotted: it is in the fold still, and what it completes was complete before.
    returned: bool,
    lost: Vec<(u32, u64)>,
    lost_parts: Vec<(PartId, u64)>,
    cancel: bool,
    /// Pins of this owner that it had forgotten, heard from others: as final as those that it makes.
    back: Vec<PinRun>,
}

impl Job {
    /// Folds them, says so, acts on them.
    pub fn facts_durable(
        &mut self,
        facts: Vec<(FactId, Arc<Fact>)>,
        ack: Option<NodeId>,
        origin: FactOrigin,
        cx: &mut Cx,
    ) {
        let id = self.id;
        let news = self.fold_in(&facts, origin, cx);
        let joined = self.members_changed(cx);
        cx.agenda.add(id);
        cx.timers.ensure(Timer::AntiEntropy(id), cx.now + cx.cfg.timing.anti_entropy);
        self.say_durable(&facts, &news, ack, cx);
        self.own_fact_durable(&facts, &news.result_batches, origin, cx);
        if !news.back.is_empty() {
            cx.event(Event::Final(id, news.back));
        }
        if matches!(origin, FactOrigin::Pin | FactOrigin::Here | FactOrigin::Revocation(_)) {
            self.push_to_replicas(facts.iter().map(|f| f.0).collect(), cx);
        }
        if origin == FactOrigin::Here {
            let added = facts.iter().filter_map(|(_, f)| match f.body {
                FactBody::AddReplica(n) => Some(n),
                _ => None,
            });
            self.ask_to_join(added.collect(), cx);
        }
        if joined {
            self.hear_early(cx);
            self.begin_holding(cx);
        }
        facts.iter().for_each(|(_, fact)| self.result_came(fact, cx));
        self.learn_exclusions(&facts, cx);
        self.steward_after_facts(&news.touched, news.ready, cx);
        news.grown.iter().for_each(|g| self.tree_grew(g, cx));
        if !news.lost.is_empty() {
            self.enforce_budget(&news.lost, cx);
        }
        if !news.lost_parts.is_empty() {
            self.enforce_part_budget(&news.lost_parts, cx);
        }
        if !news.touched.is_empty() {
            cx.event(Event::Results(id, news.touched.into_iter().map(|(r, _)| r).collect()));
        }
        self.try_pin(cx);
        if news.cancel && origin == FactOrigin::Elsewhere {
            self.sync.cancel_came(self.replication.replicas());
            cx.timers.sooner(Timer::AntiEntropy(id), cx.now);
        } else if news.cancel && cx.disk_was_ever_full() {
            // Results that did not fit here are on the other disks, however long ago the last try was.
            self.sync.may_be_ahead(self.replication.replicas());
        }
        self.refresh_state(news.cancel, cx);
        self.maybe_drop(cx);
    }

    fn fold_in(
        &mut self,
        facts: &[(FactId, Arc<Fact>)],
        origin: FactOrigin,
        cx: &mut Cx,
    ) -> FactChanges {
        let (me, store) = (cx.me, cx.cfg.store);
        let keeps = self.replication.role() == Role::Replica && self.replication.held();
        let comes_back = origin == FactOrigin::Elsewhere && self.manifest.owner == me && keeps;
        let mut news = FactChanges::default();
        debug_assert!(facts.iter().all(|(_, f)| f.job == self.id), "facts go to their own job");
        for (fact_id, fact) in facts {
            self.facts.missing.came(fact_id);
            let Some(author_waits) = self.facts.coming.remove(fact_id) else {
                // The job was started over meanwhile; the record is dropped again.
                continue;
            };
            if author_waits {
                news.awaited.entry(fact.by).or_default().push(*fact_id);
            }
            self.facts.written = true;
            cx.counters.facts += 1;
            self.facts.missing.durable(*fact_id, fact);
            if let FactBody::Pin(runs) = &fact.body
                && comes_back
            {
                news.back.extend(self.facts.fold.not_pinned(runs));
            }
            news.returned |= self.facts.fold.result_batch(fact_id).is_some();
            let change = self.facts.fold.apply(*fact_id, fact);
            news.touched.extend(change.touched);
            news.ready |= change.ready;
            news.grown.push(change.grown);
            match &fact.body {
                FactBody::ResultBatch(runs) => {
                    self.stewardship.learn_pace(&self.manifest.spec, runs);
                    news.result_batches.push(*fact_id);
                    for run in runs {
                        if matches!(run.outcome, Outcome::Failed(Cause::Cancelled, _)) {
                            self.drop_cancelled(run.range(), cx);
                        }
                    }
                }
                FactBody::Parts(_) => news.result_batches.push(*fact_id),
                FactBody::LostParts(list) => news.lost_parts.extend(list.iter().copied()),
                FactBody::Lost(list) => {
                    news.lost
                        .extend(list.iter().filter(|(task, _)| *task < self.facts.fold.total()));
                }
                FactBody::Cancel => news.cancel = true,
                FactBody::Awaited(..) => news.cancel |= self.facts.fold.cancelled(),
                _ => {}
            }
            self.outbox.durable(fact_id, keeps.then_some((me, store)));
        }
        news
    }

    /// Updates R after new facts. Returns whether this node has to keep the job now.
    fn members_changed(&mut self, cx: &mut Cx) -> bool {
        self.sync.facts_changed();
        let members = self.replication.members_ever();
        self.refresh_replicas(cx);
        let more = self.replication.members_ever() > members;
        if more && !self.outbox.is_empty() {
            // There is somebody new to take what nobody acked.
            self.outbox.try_soon();
            cx.timers.sooner(Timer::Resend(self.id), cx.now);
        }
        self.replication.role() == Role::Replica && !self.replication.held() && more
    }

    /// Tells the senders of the facts that they are kept here, and the owner, which counts copies.
    fn say_durable(
        &mut self,
        facts: &[(FactId, Arc<Fact>)],
        news: &FactChanges,
        ack: Option<NodeId>,
        cx: &mut Cx,
    ) {
        let (me, store) = (cx.me, cx.cfg.store);
        let owner = self.manifest.owner;
        if self.replication.role() == Role::Replica && self.replication.held() {
            if let Some(to) = ack {
                self.send_stored(to, facts.iter().map(|f| f.0).collect(), cx);
            }
            for (author, facts) in news.awaited.iter().filter(|(n, _)| Some(**n) != ack) {
                self.send_stored(*author, facts.clone(), cx);
            }
            if ack != Some(owner) && owner != me {
                self.send_stored(owner, news.result_batches.clone(), cx);
            }
        }
        if owner == me {
            for p in &news.result_batches {
                self.copy_known(*p, me, store, cx);
            }
            news.grown
                .iter()
                .flat_map(|g| &g.complete)
                .for_each(|(index, _)| self.divided_done(*index, cx));
            if news.returned {
                self.divided_done_before(cx);
            }
        }
    }

    /// Continues what waited for a fact of this node's own.
    fn own_fact_durable(
        &mut self,
        facts: &[(FactId, Arc<Fact>)],
        result_batches: &[FactId],
        origin: FactOrigin,
        cx: &mut Cx,
    ) {
        let id = self.id;
        match origin {
            FactOrigin::ResultBatch => {
                let steward_here = self.stewardship.steward_id() == cx.me;
                for p in result_batches {
                    if steward_here {
                        self.unacked_done(p);
                    }
                    self.check_outbox(*p, cx);
                }
            }
            FactOrigin::Pin => {
                self.pins.ended();
                cx.event_final(id, facts);
            }
            FactOrigin::Revocation(asker) => cx.revoked(id, asker),
            FactOrigin::Here | FactOrigin::Elsewhere => {}
        }
    }
}
