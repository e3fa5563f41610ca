//! Bytes that are gone from this node's own disk: damaged, found so by a read, and dropped by the store (P4).
//!
//! Inputs are fetched again, and until then this node is no holder. Blobs that results name are fetched from the other members of R. If
//! nobody has them, the fact goes, as if it had never been here: losing the bytes loses "done", and the task runs again. If another member
//! finds the bytes after all, the fact comes back by anti-entropy. What is final stays: another value must never become so (S5).
//!
//! Rows of the ledger rot, too. A fact whose row is gone is not told, listed or counted any more, so anti-entropy fetches it as one that
//! was never here; what it said stays in force meanwhile, since a cancel, a pin or a member that was forgotten for a moment would do harm.
//! Results that nobody else has go as those without bytes do.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use filch_types::fact::{FactBody, PinRun, SignedFact};
use filch_types::ranges::{Range, RangeSet};
use filch_types::record::Record;
use filch_types::time::Span;
use filch_types::wire::JobState;
use filch_types::{BlobRef, Fact, FactId, NodeId, Timestamp, limits};

use crate::io::{Event, FetchId, Output};
use crate::node::cx::Cx;
use crate::node::facts::Fold;
use crate::node::job::Job;
use crate::node::{AfterCommit, FactOrigin, Timer};
use crate::view::Role;

/// Facts of a job without their blobs that are kept in mind; more are found again by the next read.
const MAX_MISSING: usize = 4096;
/// Facts whose blobs are fetched together.
const MAX_REFETCHED: usize = 64;
/// Rounds without success before a fact is given up.
const PATIENCE: u32 = 3;
/// Doublings of the pause between rounds, for what is final and nobody has.
const MAX_DOUBLINGS: u32 = 6;

/// Facts of a job that are here without their blobs.
#[derive(Clone, Debug, Default)]
pub(crate) struct MissingBlobs {
    /// Blobs that are missing, by fact, with lengths.
    facts: BTreeMap<FactId, Vec<BlobRef>>,
    /// Facts whose blobs are being fetched now.
    refetching: Option<(FetchId, Vec<FactId>)>,
    /// Rounds in a row without success.
    rounds: u32,
    next: Timestamp,
    /// Being dropped: the ledger is told, then the fold is made again from what is left there.
    going: BTreeSet<FactId>,
    /// Pins on their way to the disk: what they name is final as soon as they are there.
    pins: BTreeSet<FactId>,
    /// Facts that became durable while all facts are being read.
    meanwhile: Option<Vec<(FactId, Arc<Fact>)>>,
    /// Facts whose rows are gone from the ledger.
    rows: BTreeSet<FactId>,
    /// Members asked for them in a row, without success.
    asked: u32,
    ask_next: Timestamp,
    /// Rows were damaged after the reading that is under way may have begun.
    suspect: bool,
    /// Result batches that never came here, because no node had their blobs.
    absent: BTreeSet<FactId>,
    /// One of those that the owner has made final: its tasks do not run again, and never end here.
    absent_final: Option<FactId>,
}

impl MissingBlobs {
    /// Returns whether the fact is here and its bytes are not: this node is no holder of it.
    pub fn has(&self, id: &FactId) -> bool {
        self.facts.contains_key(id)
    }
    /// Returns whether any fact is here without its bytes.
    pub fn any(&self) -> bool {
        !self.facts.is_empty()
    }
    fn open(&self) -> impl Iterator<Item = (&FactId, &Vec<BlobRef>)> {
        self.facts.iter().filter(|(f, _)| !self.going.contains(*f))
    }
    /// Returns whether the fact is about to be dropped.
    pub fn is_going(&self, id: &FactId) -> bool {
        self.going.contains(id)
    }
    /// Returns whether nothing may rest on the fact: its row is gone, or is about to be dropped.
    pub fn is_shaky(&self, id: &FactId) -> bool {
        self.is_going(id) || self.rows.contains(id)
    }
    /// Notes that a result batch is not kept, because no node has its blobs.
    pub fn is_absent(&mut self, id: FactId) {
        if self.absent.len() >= MAX_MISSING {
            self.absent.pop_first();
        }
        self.absent.insert(id);
    }
    /// Notes a pin of the owner that is not kept, because a result batch that it names is not here.
    pub fn pin_waits(&mut self, runs: &[PinRun]) {
        let absent = runs.iter().map(|run| run.result_batch).find(|id| self.absent.contains(id));
        self.absent_final = absent.or(self.absent_final);
    }
    /// Returns whether a final result cannot come here.
    pub fn lacks_final(&self) -> bool {
        self.absent_final.is_some_and(|id| self.absent.contains(&id))
    }
    /// Notes that a fact is on its way to the disk.
    pub fn coming(&mut self, id: FactId, fact: &Fact) {
        if matches!(fact.body, FactBody::Pin(_)) {
            self.pins.insert(id);
        }
    }
    /// Returns whether a pin is on its way to the disk.
    pub fn pins_come(&self) -> bool {
        !self.pins.is_empty()
    }
    /// Notes that the pin is not on its way to the disk any more.
    pub fn came(&mut self, id: &FactId) {
        self.pins.remove(id);
    }
    /// Notes that a fact is durable: it must not be missing in a fold that is being made from an older reading of the ledger.
    pub fn durable(&mut self, id: FactId, fact: &Arc<Fact>) {
        self.absent.remove(&id);
        if self.rows.remove(&id) {
            self.asked = 0;
        }
        if let Some(list) = &mut self.meanwhile {
            list.push((id, fact.clone()));
        }
    }
}

impl Job {
    /// Ends a round of refetching.
    pub fn refetched(&mut self, fetch: FetchId, here: bool, cx: &mut Cx) {
        let (me, store, now, resend) = (cx.me, cx.cfg.store, cx.now, cx.cfg.timing.resend.0);
        let owner = self.manifest.owner == me;
        let missing = &mut self.facts.missing;
        // The job may have been started over meanwhile.
        let Some((_, facts)) = missing.refetching.take_if(|(f, _)| *f == fetch) else { return };
        if here {
            missing.rounds = 0;
            facts.iter().for_each(|f| drop(missing.facts.remove(f)));
            for f in facts.into_iter().filter(|_| owner) {
                self.copy_known(f, me, store, cx);
            }
            self.refetch(cx);
            return self.try_pin(cx);
        }
        missing.rounds = missing.rounds.saturating_add(1);
        let pause = Span(resend << (missing.rounds - 1).min(MAX_DOUBLINGS));
        missing.next = now + pause;
        cx.timers.sooner(Timer::Resend(self.id), now + pause);
        if self.facts.missing.rounds >= PATIENCE {
            self.give_up(cx);
        }
    }

    /// Fetches the inputs again, because one of them is gone or damaged.
    pub fn on_closure_lost(&mut self, cx: &mut Cx) {
        tracing::warn!(job = ?self.id, "inputs are missing or damaged: they are fetched again");
        let me = cx.me;
        // A helper fetches what it needs when it needs it.
        if self.replication.role() != Role::Replica {
            return;
        }
        self.replication.inputs_lost(&me);
        self.sync.facts_changed();
        cx.agenda.add(self.id);
        self.fetch_closure(cx);
    }

    /// Blobs that these facts name are gone.
    pub fn on_results_lost(&mut self, lost: Vec<(FactId, Vec<BlobRef>)>, cx: &mut Cx) {
        tracing::warn!(job = ?self.id, facts = lost.len(), "results are missing or damaged: they are fetched again");
        let me = cx.me;
        for (fact, blobs) in lost {
            // Who only reads along never had them.
            let mine = self.replication.role() == Role::Replica || self.outbox.contains(&fact);
            let new =
                !self.facts.missing.is_shaky(&fact) && self.facts.missing.facts.len() < MAX_MISSING;
            if !mine || !new || self.facts.fold.result_batch(&fact).is_none() {
                continue;
            }
            self.facts.missing.facts.insert(fact, blobs);
            self.pins.lost_by(&fact, &me);
        }
        self.refetch(cx);
    }

    /// Fetches what is gone from whoever else keeps the job.
    pub fn refetch(&mut self, cx: &mut Cx) {
        let id = self.id;
        let (me, now) = (cx.me, cx.now);
        let some: Vec<FactId> =
            self.facts.missing.open().map(|(f, _)| *f).take(MAX_REFETCHED).collect();
        if some.is_empty() || self.facts.missing.refetching.is_some() {
            return;
        }
        if now < self.facts.missing.next {
            return cx.timers.sooner(Timer::Resend(id), self.facts.missing.next);
        }
        let blobs: BTreeSet<BlobRef> = self
            .facts
            .missing
            .open()
            .take(MAX_REFETCHED)
            .flat_map(|(_, blobs)| blobs.iter().copied())
            .collect();
        let from: Vec<NodeId> = self
            .replication
            .replicas()
            .iter()
            .copied()
            .filter(|r| *r != me && cx.alive(*r))
            .collect();
        let fetch = FetchId(cx.fresh());
        self.facts.missing.refetching = Some((fetch, some));
        cx.fetches.begin_again(fetch, id);
        let blobs = blobs.into_iter().collect();
        cx.emit(Output::FetchBlobs { fetch, job: id, blobs, from, results: None });
    }

    /// Drops facts whose bytes nobody has, unless they are final.
    fn give_up(&mut self, cx: &mut Cx) {
        if !self.facts.missing.pins.is_empty() {
            // The next round knows what they make final.
            return;
        }
        let open = self.facts.missing.open().map(|(f, _)| f);
        let going: Vec<FactId> =
            open.filter(|f| !is_final(self, f)).take(MAX_REFETCHED).copied().collect();
        self.let_go(going, cx);
    }

    /// Removes facts from the ledger, then from the fold. Does nothing while others are being
    /// removed.
    pub fn let_go(&mut self, going: Vec<FactId>, cx: &mut Cx) {
        let id = self.id;
        let busy =
            |j: &Job| j.facts.missing.meanwhile.is_some() || !j.facts.missing.going.is_empty();
        if going.is_empty() || busy(self) {
            return;
        }
        going.iter().for_each(|f| self.unacked_done(f));
        self.facts.missing.going.extend(&going);
        let records = going.iter().map(|f| Record::Lost(id, *f)).collect();
        tracing::warn!(job = ?id, facts = going.len(), "nobody has these results: their tasks run again");
        cx.commit(Vec::new(), records, AfterCommit::Lost(id));
    }

    /// Makes the fold again from what the ledger has, after it dropped facts.
    pub fn facts_lost(&mut self, cx: &mut Cx) {
        self.facts.missing.meanwhile = Some(Vec::new());
        cx.emit(Output::ReadFacts(self.id));
    }

    /// Tries again later to drop facts, because the disk was full.
    pub fn lose_failed(&mut self, cx: &mut Cx) {
        self.facts.missing.going.clear();
        cx.timers.sooner(Timer::Resend(self.id), cx.now + cx.cfg.timing.resend);
        if std::mem::take(&mut self.facts.missing.suspect) {
            self.on_rows_lost(cx);
        }
    }

    /// Rows of the job in the ledger were damaged and are dropped: which, shows a comparison.
    pub fn on_rows_lost(&mut self, cx: &mut Cx) {
        tracing::warn!(job = ?self.id, "rows of the ledger were damaged");
        if self.facts.missing.meanwhile.is_some() || !self.facts.missing.going.is_empty() {
            self.facts.missing.suspect = true;
            return;
        }
        self.facts_lost(cx);
    }

    /// Hides facts that are not in the ledger any more, so that other members give them again.
    fn rows_gone(&mut self, gone: BTreeSet<FactId>, cx: &mut Cx) {
        let me = cx.me;
        for f in &gone {
            self.facts.fold.hide(f);
            self.facts.missing.facts.remove(f);
            self.pins.lost_by(f, &me);
            self.outbox.lost_by(f, &me);
        }
        self.facts.missing.rows.extend(gone);
        self.facts.missing.asked = 0;
        self.sync.facts_changed();
        cx.agenda.add(self.id);
        cx.timers.sooner(Timer::AntiEntropy(self.id), cx.now);
    }

    /// Asks the others of R in turn for facts whose rows are gone; results that none of them has go.
    pub fn seek_rows(&mut self, cx: &mut Cx) {
        let (me, now, resend) = (cx.me, cx.now, cx.cfg.timing.resend.0);
        if self.facts.missing.rows.is_empty() {
            return;
        }
        if now < self.facts.missing.ask_next {
            return cx.timers.sooner(Timer::Resend(self.id), self.facts.missing.ask_next);
        }
        let keeps = self.replication.role() == Role::Replica && self.replication.held();
        // Who only helped compares with nobody, and owes the results: the tasks run again elsewhere.
        let others = self
            .replication
            .replicas()
            .iter()
            .copied()
            .filter(|r| keeps && *r != me && cx.alive(*r));
        let others: Vec<NodeId> = others.collect();
        let patience = if keeps { PATIENCE.max(others.len() as u32) } else { 0 };
        let asked = self.facts.missing.asked;
        let give_up = asked >= patience;
        // A node that reads along owes its own results only.
        let owed = |f: &FactId| self.outbox.contains(f);
        // A fold that was made again since knows nothing of them any more.
        let results = |f: &FactId| {
            owed(f)
                || self.facts.fold.result_batch(f).is_some()
                    && self.replication.role() != Role::Observer
        };
        // What is final is with those who keep the job: whoever only helps owes it no more, and would never get it back.
        let needed = |f: &FactId| self.replication.role() != Role::Helper && is_final(self, f);
        let goes = |f: &&FactId| results(f) && !self.facts.coming.contains_key(*f) && !needed(f);
        let going: Vec<FactId> = self
            .facts
            .missing
            .rows
            .iter()
            .filter(|f| give_up && goes(f))
            .take(MAX_REFETCHED)
            .copied()
            .collect();
        if let Some(p) = others.get(asked as usize % others.len().max(1)) {
            self.compare_with(*p, cx);
        }
        self.facts.missing.asked = asked.saturating_add(1);
        self.facts.missing.ask_next =
            now + Span(resend << asked.saturating_sub(patience).min(MAX_DOUBLINGS));
        cx.timers.sooner(Timer::Resend(self.id), self.facts.missing.ask_next);
        self.let_go(going, cx);
    }

    /// Makes the fold from all facts that the ledger has of the job.
    pub fn on_facts_read(&mut self, facts: Vec<(FactId, SignedFact)>, cx: &mut Cx) {
        let Some(meanwhile) = self.facts.missing.meanwhile.take() else { return };
        let gone = std::mem::take(&mut self.facts.missing.going);
        let suspect = std::mem::take(&mut self.facts.missing.suspect);
        let there: BTreeSet<FactId> =
            facts.iter().map(|(f, _)| *f).chain(meanwhile.iter().map(|(f, _)| *f)).collect();
        let missing: BTreeSet<FactId> = self
            .facts
            .fold
            .ids()
            .filter(|f| !there.contains(f) && !gone.contains(f))
            .copied()
            .collect();
        if !missing.is_empty() {
            self.rows_gone(missing, cx);
            self.say_again(&facts, cx);
        }
        if !gone.is_empty() {
            let facts = facts
                .into_iter()
                .filter_map(|(f, signed)| Some((f, Arc::new(signed.decode().ok()?))));
            self.fold_again(&gone, facts.chain(meanwhile).filter(|(f, _)| !gone.contains(f)), cx);
        }
        self.refetch(cx);
        self.seek_rows(cx);
        if suspect {
            self.on_rows_lost(cx);
        }
    }

    /// Says again what is final, and that the job was cancelled, while this node still knows it: nobody else keeps the job. The next start would
    /// know the ledger's word only, and might make other values final (S5).
    fn say_again(&mut self, kept: &[(FactId, SignedFact)], cx: &mut Cx) {
        let me = cx.me;
        if self.replication.replicas() != [me] {
            return;
        }
        let (mut pinned, mut cancelled) = (RangeSet::default(), false);
        for fact in kept.iter().filter_map(|(_, signed)| signed.decode().ok()) {
            match fact.body {
                FactBody::Pin(runs) => runs.iter().for_each(|run| pinned.insert(run.range())),
                FactBody::Cancel => cancelled = true,
                _ => {}
            }
        }
        let mut unsaid: Vec<PinRun> = Vec::new();
        for (r, result_batch) in self.facts.fold.pins().iter() {
            unsaid.extend(pinned.gaps(r).into_iter().map(|r| PinRun {
                lo: r.lo,
                count: r.len(),
                result_batch: *result_batch,
            }));
        }
        let cancel = self.facts.fold.cancelled() && !cancelled;
        for runs in unsaid.chunks(limits::MAX_PIN_RUNS) {
            self.make_fact(FactBody::Pin(runs.to_vec()), FactOrigin::Here, cx);
        }
        if cancel {
            self.make_fact(FactBody::Cancel, FactOrigin::Here, cx);
        }
    }

    /// Makes the fold from these facts, without those that are gone.
    fn fold_again(
        &mut self,
        gone: &BTreeSet<FactId>,
        facts: impl Iterator<Item = (FactId, Arc<Fact>)>,
        cx: &mut Cx,
    ) {
        let (me, store) = (cx.me, cx.cfg.store);
        let mut fold = Fold::new(&self.manifest.spec);
        facts.for_each(|(f, fact)| drop(fold.apply(f, &fact)));
        self.facts.missing.rows.retain(|f| !gone.contains(f));
        if !self.facts.missing.rows.is_empty() {
            fold.carry(&self.facts.fold);
        }
        self.facts.fold = fold;
        self.sync.facts_changed();
        for f in gone {
            self.facts.missing.facts.remove(f);
            self.outbox.remove(f);
        }
        self.pins.forget(gone);
        self.refresh_replicas(cx);
        let result_batches: Vec<FactId> = self
            .facts
            .fold
            .result_batches()
            .copied()
            .filter(|p| !self.facts.missing.facts.contains_key(p))
            .collect();
        let (owner, is_steward) = (self.manifest.owner == me, self.stewardship.is_steward());
        if owner {
            for p in result_batches {
                self.copy_known(p, me, store, cx);
            }
            self.divided_done_before(cx);
        }
        if is_steward {
            // Who has what of it is to be learned anew, as by a new steward.
            self.step_down(cx);
            self.vacate(me, cx);
        }
        cx.agenda.add(self.id);
        cx.timers.sooner(Timer::AntiEntropy(self.id), cx.now);
        cx.event(Event::ResultsLost { job: self.id, result_batches: gone.len() as u32 });
        self.refresh_state(false, cx);
        self.choose_steward(cx);
        if self.state == JobState::Active {
            self.set_runnable(true, cx);
        }
    }
}

/// Returns whether something that the fact says is final: it is pinned; of parts of divided tasks that is known of the whole job only.
fn is_final(job: &Job, fact: &FactId) -> bool {
    let Some(info) = job.facts.fold.result_batch(fact) else { return false };
    let all = Range::new(0, job.facts.fold.total());
    info.divided && job.facts.fold.pins().gaps(all).is_empty()
        || info
            .runs
            .iter()
            .any(|(r, _)| job.facts.fold.pins().overlapping(*r).any(|(_, p)| p == fact))
}
