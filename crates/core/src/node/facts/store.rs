//! Facts come in, become durable, are folded, are acked, and leave the outbox (P1, P2, P4, P5).

use std::collections::BTreeSet;
use std::sync::Arc;

use filch_types::fact::{Fact, FactBody, SignedFact};
use filch_types::part::TaskRef;
use filch_types::ranges::Range;
use filch_types::record::Record;
use filch_types::time::Span;
use filch_types::wire::{JobState, Message};
use filch_types::{BlobId, BlobRef, FactId, JobId, NodeId, PartId};

use crate::io::{Event, FetchId, Output};
use crate::node::cx::{Cx, FULL_FOR};
use crate::node::job::Job;
use crate::node::outbox::OutResultBatch;
use crate::node::{AfterCommit, FactOrigin, Fetch, Timer};
use crate::view::Role;

/// Facts of one job between arrival and durability: beyond it senders have to come again.
const MAX_IN_FLIGHT: usize = 65_536;
/// Facts kept in mind for a job that is not kept here yet.
const MAX_EARLY: usize = 256;
/// A fetch that fails sooner failed because somebody said that there is nothing, not for lack of an answer.
const SOON: Span = Span::secs(2);

/// Returns whether a member of R says who joins it. Such a fact is kept before the job itself, since nobody holds a job who is not in R.
fn joins(job: &Job, fact: &Fact) -> bool {
    matches!(fact.body, FactBody::AddReplica(_)) && job.replication.was_member(&fact.by)
}

/// Tasks with their attempts.
pub type Attempts<T> = Vec<(T, u64)>;

/// Returns the tasks and the parts of divided ones whose results a result batch has, with their attempts.
pub fn tasks_of(body: &FactBody) -> (Attempts<Range>, Attempts<PartId>) {
    let (mut ranges, mut parts) = (Vec::new(), Vec::new());
    match body {
        FactBody::ResultBatch(runs) => ranges.extend(runs.iter().map(|r| (r.range(), r.attempt))),
        FactBody::Parts(results) => results.iter().for_each(|r| match r.task {
            TaskRef::Index(i) => ranges.push((Range::new(i, i.saturating_add(1)), r.attempt)),
            TaskRef::Part(part) => parts.push((part, r.attempt)),
        }),
        _ => {}
    }
    (ranges, parts)
}

pub type Opened = (FactId, SignedFact, Arc<Fact>);

/// Decision on a fact that arrives.
enum Verdict {
    /// The fact is to be kept.
    New,
    /// The fact is kept already.
    Known,
    /// The fact is not kept, or not yet: a node that has it sends it again.
    Not,
}

impl Job {
    /// Checks facts from a peer, fetches their blobs, and stores them. Returns how many are new and on their way to the disk.
    pub fn on_facts(&mut self, from: NodeId, mut facts: Vec<Opened>, cx: &mut Cx) -> usize {
        debug_assert!(facts.iter().all(|(_, _, f)| f.job == self.id), "facts go to their own job");
        // Result batches first: a pin is only kept next to the result batches that it names (P4).
        facts.sort_by_key(|(_, _, f)| {
            !matches!(f.body, FactBody::ResultBatch(_) | FactBody::Parts(_))
        });
        let invited = facts.iter().any(|(_, _, f)| f.body == FactBody::AddReplica(cx.me));
        let with_blobs = invited || self.keeps_blobs(cx);
        let (mut direct, mut fetch, mut known) =
            (Vec::<Opened>::new(), Vec::<Opened>::new(), Vec::new());
        for fact in facts {
            match self.judge(from, &fact, &direct, cx) {
                Verdict::New if with_blobs && fact.2.has_files() => fetch.push(fact),
                Verdict::New => direct.push(fact),
                Verdict::Known => known.push(fact.0),
                Verdict::Not => {}
            }
        }
        if self.replication.role() == Role::Replica && self.replication.held() {
            // A helper that sends something again may wait for members that are gone: it hears who has joined.
            let added: Vec<FactId> = self.facts.fold.added_by().collect();
            if !known.is_empty()
                && !added.is_empty()
                && !self.replication.replicas().contains(&from)
            {
                cx.emit(Output::SendFacts(from, self.id, added));
            }
            self.send_stored(from, known, cx);
        }
        let new = direct.len() + fetch.len();
        self.store_facts(direct, with_blobs, Some(from), cx);
        if !fetch.is_empty() {
            self.fetch_for_facts(from, fetch, cx);
        }
        new
    }

    /// Facts that came too early may be in time now.
    pub fn hear_early(&mut self, cx: &mut Cx) {
        for (from, signed) in std::mem::take(&mut self.facts.early) {
            match signed.open(&*cx.keys) {
                Ok(fact) => {
                    self.on_facts(from, vec![(signed.id(), signed, Arc::new(fact))], cx);
                }
                Err(e) => cx.reject(from, e.to_string()),
            }
        }
    }

    /// Handles facts whose blobs could not be had from the node that sent them. If they are `absent` everywhere, the attempts have failed.
    pub fn on_fetch_failed(&mut self, mut f: Fetch, absent: bool, cx: &mut Cx) {
        let wanted = !cx.disk_is_full();
        if wanted && f.facts.len() > 1 && (absent || cx.now.since(f.since) < SOON) {
            // A blob that nobody has must not keep the others away.
            let rest = f.facts.split_off(f.facts.len() / 2);
            self.fetch_for_facts(f.from, f.facts, cx);
            return self.fetch_for_facts(f.from, rest, cx);
        }
        if !wanted {
            self.results_find_no_room(cx);
        }
        // The sender, or anti-entropy, comes again.
        for (id, _, fact) in f.facts {
            self.facts.coming.remove(&id);
            if self.manifest.owner == cx.me {
                self.earlier.show(id);
            }
            if absent {
                self.facts.missing.is_absent(id);
                let why = "no node has the bytes that it names";
                self.attempts_refused(fact.by, tasks_of(&fact.body).0, why, cx);
            }
            self.result_came(&fact, cx);
        }
    }

    /// Notes that results of other nodes do not fit here, so that another node has to count them.
    fn results_find_no_room(&mut self, cx: &mut Cx) {
        self.facts.full_until = cx.now + FULL_FOR;
        if self.state == JobState::Active {
            self.hand_over_for_lack_of_room(cx);
        }
    }

    /// Writes facts to the disk. They count once they are there (P2).
    pub fn store_facts(
        &mut self,
        facts: Vec<Opened>,
        with_blobs: bool,
        ack: Option<NodeId>,
        cx: &mut Cx,
    ) {
        let id = self.id;
        if facts.is_empty() {
            return;
        }
        let named = facts.iter().filter(|_| with_blobs);
        let blobs = named.flat_map(|(_, _, f)| f.closure().map(|b| b.id)).collect();
        let mut records: Vec<Record> =
            self.facts.manifest_first(self.id, &self.signed).into_iter().collect();
        records.extend(facts.iter().map(|(f, signed, _)| Record::Fact(id, *f, signed.clone())));
        let facts = facts.into_iter().map(|(f, _, fact)| (f, fact)).collect();
        cx.commit(
            blobs,
            records,
            AfterCommit::Facts { job: id, facts, ack, origin: FactOrigin::Elsewhere },
        );
    }

    /// Tells a node that these facts are kept here.
    pub fn send_stored(&mut self, to: NodeId, facts: Vec<FactId>, cx: &mut Cx) {
        if facts.is_empty() {
            return;
        }
        if to == cx.me {
            return self.on_stored(to, cx.cfg.store, facts, cx);
        }
        cx.send_stored(to, self.id, &facts);
    }

    /// Handles a full disk: facts of others come again later; an own result batch is delivered all the same.
    pub fn facts_failed(
        &mut self,
        facts: &[(FactId, Arc<Fact>)],
        origin: FactOrigin,
        why: &str,
        cx: &mut Cx,
    ) {
        tracing::debug!(job = ?self.id, facts = facts.len(), why, "facts found the disk full");
        facts.iter().for_each(|(_, fact)| self.result_came(fact, cx));
        for (f, _) in facts {
            self.facts.coming.remove(f);
            self.facts.missing.came(f);
        }
        // The manifest may have been in the same group: the next one has it again.
        self.facts.recorded = self.facts.written;
        if origin == FactOrigin::Elsewhere {
            self.results_find_no_room(cx);
        }
        match origin {
            FactOrigin::Pin => self.pins.ended(),
            FactOrigin::ResultBatch => {
                cx.timers.sooner(Timer::Resend(self.id), cx.now + cx.cfg.timing.resend)
            }
            FactOrigin::Revocation(asker) => cx.revoke_failed(asker, why),
            FactOrigin::Here | FactOrigin::Elsewhere => self.maybe_drop(cx),
        }
    }

    /// Makes a fact of this node's own and stores it.
    pub fn make_fact(&mut self, body: FactBody, origin: FactOrigin, cx: &mut Cx) {
        let id = self.id;
        let fact = Fact { job: id, by: cx.me, body };
        let signed = match SignedFact::sign(&fact, &*cx.keys) {
            Ok(s) => s,
            Err(e) => return self.not_signed(fact.body, origin, &e, cx),
        };
        let fact_id = signed.id();
        let me = cx.me;
        if origin == FactOrigin::Here && self.facts.coming.contains_key(&fact_id) {
            return;
        }
        let mut records: Vec<Record> =
            self.facts.manifest_first(self.id, &self.signed).into_iter().collect();
        records.push(Record::Fact(id, fact_id, signed.clone()));
        let blobs: Vec<BlobId> = fact.closure().map(|b| b.id).collect();
        if origin == FactOrigin::ResultBatch {
            let alone = self.replication.replicas() == [me];
            if !alone {
                records.push(Record::Outbox(id, fact_id));
            }
            let hedge = self.manifest.spec.attended && blobs.is_empty();
            let out = OutResultBatch::new(signed.clone(), tasks_of(&fact.body), hedge);
            self.outbox.insert(fact_id, out);
        }
        self.facts.coming.insert(fact_id, false);
        self.facts.missing.coming(fact_id, &fact);
        cx.agenda.add(id);
        let facts = vec![(fact_id, Arc::new(fact))];
        cx.commit(blobs, records, AfterCommit::Facts { job: id, facts, ack: None, origin });
        if origin == FactOrigin::ResultBatch {
            self.send_outbox(true, cx);
        }
    }

    /// Decides whether a fact is to be kept; `beside` are those that are kept with it.
    fn judge(
        &mut self,
        from: NodeId,
        (fact_id, signed, fact): &Opened,
        beside: &[Opened],
        cx: &mut Cx,
    ) -> Verdict {
        let (me, now) = (cx.me, cx.now);
        if self.facts.fold.has(fact_id) {
            return if self.facts.missing.has(fact_id) { Verdict::Not } else { Verdict::Known };
        }
        // A replica keeps facts once it keeps the job itself (P1).
        let kept = match self.replication.role() {
            Role::Replica => self.replication.held(),
            Role::Observer => true,
            Role::Helper => false,
        } || fact.body == FactBody::Cancel
            || ((self.replication.role() == Role::Replica || !self.outbox.is_empty())
                && joins(self, fact));
        if !kept && self.replication.role() == Role::Replica && self.facts.early.len() < MAX_EARLY {
            self.facts.early.push((from, signed.clone()));
            return Verdict::Not;
        }
        if self.facts.refused.contains(fact_id) {
            self.answer_refused(*fact_id, fact.by, cx);
            return Verdict::Not;
        }
        if let Some(author_waits) = self.facts.coming.get_mut(fact_id) {
            *author_waits |= from == fact.by;
            return Verdict::Not;
        }
        let rests = self.replication.rests(now) && fact.has_files();
        if !kept || rests || self.facts.coming.len() >= MAX_IN_FLIGHT {
            return Verdict::Not;
        }
        let may = match &fact.body {
            FactBody::ResultBatch(_) | FactBody::Parts(_) if self.is_forged(from, fact.by, cx) => {
                self.on_forged(from, *fact_id, fact, cx);
                return Verdict::Not;
            }
            FactBody::ResultBatch(_) | FactBody::Parts(_) | FactBody::Cancel | FactBody::Delete => {
                true
            }
            FactBody::Pin(runs) => {
                let kept = |p: &FactId| {
                    self.facts.fold.result_batch(p).is_some() && !self.facts.missing.is_shaky(p)
                };
                if !runs
                    .iter()
                    .all(|r| kept(&r.result_batch) || beside.iter().any(|d| d.0 == r.result_batch))
                {
                    let keeps =
                        self.replication.replicas().contains(&from) || self.earlier.asked(&from);
                    if fact.by == me && self.manifest.owner == me && keeps {
                        self.earlier.tell(from, now, runs);
                        self.earlier.show(*fact_id);
                    }
                    if fact.by == self.manifest.owner {
                        self.facts.missing.pin_waits(runs);
                    }
                    return Verdict::Not;
                }
                fact.by == self.manifest.owner
            }
            FactBody::Lost(_)
            | FactBody::LostParts(_)
            | FactBody::AddReplica(_)
            | FactBody::Awaited(..) => {
                // What a member said before it left R still holds, also for those who hear of it later.
                self.replication.was_member(&fact.by)
            }
        };
        if !may {
            cx.reject(from, "a fact by somebody who may not say it");
            return Verdict::Not;
        }
        self.facts.coming.insert(*fact_id, false);
        self.facts.missing.coming(*fact_id, fact);
        Verdict::New
    }

    /// Returns whether this node keeps facts only with their blobs. A node that only reads along
    /// has them without. A node that R names does not, though it may not know yet that it is to
    /// keep a copy (P4).
    fn keeps_blobs(&self, cx: &Cx) -> bool {
        self.replication.role() == Role::Replica || self.replication.replicas().contains(&cx.me)
    }

    fn fetch_for_facts(&mut self, from: NodeId, facts: Vec<Opened>, cx: &mut Cx) {
        let fetch = FetchId(cx.fresh());
        let blobs: BTreeSet<BlobRef> = facts.iter().flat_map(|(_, _, f)| f.closure()).collect();
        let mut providers = vec![from];
        providers.extend(facts.iter().map(|(_, _, f)| f.by));
        providers.extend(self.replication.replicas().iter().copied().filter(|r| cx.alive(*r)));
        facts.iter().for_each(|(_, _, fact)| self.result_comes(fact));
        let mut seen = BTreeSet::new();
        let me = cx.me;
        providers.retain(|p| *p != me && seen.insert(*p));
        let results = facts.iter().map(|(id, _, fact)| (*id, fact.clone())).collect();
        cx.fetches.begin(fetch, Fetch { job: self.id, facts, from, since: cx.now });
        cx.emit(Output::FetchBlobs {
            fetch,
            job: self.id,
            blobs: blobs.into_iter().collect(),
            from: providers,
            results: Some((self.manifest.clone(), results)),
        });
    }

    /// Sends facts to all members of R that live.
    pub fn push_to_replicas(&mut self, facts: Vec<FactId>, cx: &mut Cx) {
        let to: Vec<NodeId> = self
            .replication
            .replicas()
            .iter()
            .copied()
            .filter(|r| *r != cx.me && cx.alive(*r))
            .collect();
        for r in to {
            cx.emit(Output::SendFacts(r, self.id, facts.clone()));
        }
    }

    /// Recomputes the state from the fold and tells of a change.
    pub fn refresh_state(&mut self, cancel: bool, cx: &mut Cx) {
        let id = self.id;
        let new = self.folded_state();
        let old = std::mem::replace(&mut self.state, new);
        if new == old {
            if cancel {
                self.stop_work(true, cx);
            }
            return;
        }
        if new == JobState::Active {
            // A late success took back a failure that others waited on.
            self.set_runnable(true, cx);
        } else {
            if new == JobState::Cancelled {
                self.flush_result_batch(cx);
            }
            self.stop_work(new == JobState::Cancelled, cx);
            if self.stewardship.job_ended() {
                self.divide.end_leases();
                cx.timers.set(Timer::Announce(id), cx.now);
            }
        }
        tracing::debug!(job = ?id, state = ?new, "the job reached another state");
        cx.event(Event::State(id, new));
        if new != JobState::Active {
            cx.agenda.ended(id);
        }
    }
}

impl Cx {
    /// Tells a peer that these facts are kept here.
    pub fn send_stored(&mut self, to: NodeId, job: JobId, facts: &[FactId]) {
        let store = self.cfg.store;
        for chunk in facts.chunks(2048) {
            self.emit(Output::Send(to, Message::Stored { job, store, facts: chunk.to_vec() }));
        }
    }

    pub fn event_final(&mut self, id: JobId, facts: &[(FactId, Arc<Fact>)]) {
        for (_, f) in facts {
            if let FactBody::Pin(runs) = &f.body {
                self.event(Event::Final(id, runs.clone()));
            }
        }
    }
}
