//! Passes each message, request, answer and durable record to the part of the protocol that it is for.

use std::collections::BTreeMap;
use std::sync::Arc;

use filch_types::fact::{FactBody, SignedFact};
use filch_types::wire::{JobState, Message, Refusal, Request, Response};
use filch_types::{BlobId, FactId, JobId, NodeId};

use super::cx::Cx;
use super::facts::Opened;
use super::fetches::EndedFetch;
use super::job::Job;
use super::peers::Peer;
use super::sync::Pull;
use super::work::Thief;
use super::{AfterCommit, Asker, FactOrigin, Node, RequestKind, Timer};
use crate::io::{FetchId, Output, ReqId, Ticket, Token};

impl Node {
    pub(super) fn on_message(&mut self, from: NodeId, m: Message) {
        match m {
            Message::Facts(facts) => {
                self.on_facts(from, facts);
            }
            Message::Stored { job, store, facts } => {
                if self.cx.speaks_of(from, store) {
                    self.cx.tombstones.acked(job, from, &facts);
                    self.at(job, |job, cx| job.on_stored(from, store, facts, cx));
                }
            }
            Message::Held { job, store } => self.at(job, |job, cx| job.on_held(from, store, cx)),
            Message::Fetching { job, bytes } => {
                self.at(job, |job, cx| job.on_fetching(from, bytes, cx));
            }
            Message::Untold(deletes) => self.on_untold(from, deletes),
            Message::Left(job) => self.at(job, |job, cx| job.on_left(from, cx)),
            Message::Gift { job, epoch, runs, parts } => {
                self.at(job, |job, cx| job.on_gift(from, epoch, runs, parts, cx));
            }
            Message::Handover { job, epoch, free } => {
                self.at(job, |job, cx| job.on_handover(from, epoch, free, cx));
            }
            Message::Announce(list) => {
                for s in list.into_iter().take(256) {
                    self.on_summary(s, Some(from));
                }
            }
        }
    }

    pub(super) fn on_request(&mut self, from: NodeId, token: Token, r: Request) {
        match r {
            Request::Hello(h) => self.on_hello_request(from, token, h),
            Request::Beat(b) => self.on_beat(from, token, b),
            Request::Replicate(m) => self.on_replicate(from, token, m),
            Request::Revoke { job, delete } => self.on_revoke_request(from, token, job, delete),
            Request::Jobs(wanted) => self.on_jobs_request(token, wanted),
            Request::GetFacts { job, facts } => {
                let facts = facts.into_iter().take(4096).collect();
                self.cx.emit(Output::RespondFacts(token, job, facts));
            }
            Request::Claim { job, .. }
            | Request::Steal { job, .. }
            | Request::Digest { job, .. }
            | Request::Leave(job)
            | Request::Manifest(job) => match self.jobs.get_mut(&job) {
                Some(job) => job.on_request(from, token, r, &mut self.cx),
                None => self.cx.on_request_for_unknown(from, token, job, &r),
            },
        }
    }

    pub(super) fn on_response(&mut self, id: ReqId, r: Response) {
        let Some(p) = self.cx.effects.close(id) else { return };
        let (peer, sent) = (p.peer, p.sent);
        self.heard_from(peer);
        self.cx.measured(peer, self.cx.now.since(sent));
        match (p.kind, r) {
            (RequestKind::Hello, Response::Hello(h)) => {
                self.cx.peers.found(&peer);
                let doubted = self.cx.peers.get(&peer).and_then(Peer::doubted);
                self.on_hello(peer, h);
                if doubted.is_some_and(|since| sent >= since) {
                    self.cx.certain(peer);
                }
            }
            (RequestKind::Beat(compared), Response::Beat { jobs, digests }) => {
                self.on_beat_answer(peer, sent, compared, jobs, digests);
            }
            (RequestKind::Claim(job), r) => {
                self.at(job, |job, cx| job.on_claim_answer(peer, sent, r, cx));
            }
            (RequestKind::Steal(job), r) => {
                self.at(job, |job, cx| job.on_steal_answer(peer, sent, r, cx));
            }
            (RequestKind::Replicate(job), Response::Refused(why)) => {
                self.at(job, |job, cx| job.replicate_refused(peer, why, cx));
            }
            (RequestKind::Replicate(job), Response::Replicating) => {
                self.at(job, |job, cx| job.replicating(peer, cx));
            }
            (RequestKind::Manifest(job), Response::Manifest(m)) => self.on_manifest(peer, job, m),
            (RequestKind::Manifest(job), Response::Refused(Refusal::UnknownJob)) => {
                self.at(job, |job, _| job.does_not_know(peer));
                self.cx.read_through_next(peer, job);
            }
            (RequestKind::Digest(c), Response::FactIds { buckets, facts, more }) => {
                self.at(c.job, |job, cx| job.on_fact_ids(peer, c, buckets, facts, more, cx));
            }
            (RequestKind::GetFacts(pull), Response::Facts(facts)) => {
                self.on_pulled(peer, pull, facts)
            }
            (RequestKind::Digest(c), Response::Refused(Refusal::UnknownJob)) => {
                self.at(c.job, |job, cx| job.replica_lacks(peer, cx));
            }
            (RequestKind::Revoke { job, client, delete, left, known }, r) => {
                self.on_revoke_answer(job, client, delete, left, known, r);
            }
            (RequestKind::Jobs(seeker), r) => self.on_jobs_answer(seeker, peer, Some(r)),
            (RequestKind::Leave(job, client), r) => self.on_leave_answer(peer, job, client, &r),
            (_, Response::Refused(_)) => {}
            (kind, _) => self.cx.reject(peer, format!("a wrong kind of answer to {kind:?}")),
        }
    }

    pub(super) fn on_request_failed(&mut self, id: ReqId) {
        let Some(p) = self.cx.effects.close(id) else { return };
        match p.kind {
            RequestKind::Hello if self.cx.peers.get(&p.peer).is_some_and(Peer::is_connected) => {
                self.cx.say_hello(p.peer);
            }
            RequestKind::Hello => self.not_found(p.peer),
            RequestKind::Beat(_) => self.cx.beat_failed(p.peer),
            RequestKind::Claim(job) => self.at(job, Job::claim_failed),
            RequestKind::Steal(job) => self.at(job, |job, cx| job.ask_failed(p.peer, cx)),
            RequestKind::Revoke { job, client, delete, left, .. } => {
                self.cx.revoke_next(job, client, delete, left, true);
            }
            RequestKind::Manifest(job) => self.cx.read_through_next(p.peer, job),
            RequestKind::Jobs(seeker) => self.on_jobs_answer(seeker, p.peer, None),
            RequestKind::Leave(_, None) => {}
            RequestKind::Leave(_, Some(client)) => {
                self.cx.refuse_client(client, crate::ClientError::Unreachable);
            }
            RequestKind::Replicate(_) | RequestKind::Digest(_) | RequestKind::GetFacts(_) => {}
        }
    }

    pub(super) fn on_committed(&mut self, ticket: Ticket) {
        for then in self.cx.committed(ticket) {
            self.follow(then);
        }
        self.cx.commit_waiting();
    }

    fn follow(&mut self, then: AfterCommit) {
        match then {
            AfterCommit::Held(job) => self.at(job, Job::now_held),
            AfterCommit::Facts { job: id, facts, ack, origin } => {
                match (self.jobs.get_mut(&id), origin) {
                    (Some(job), _) => job.facts_durable(facts, ack, origin, &mut self.cx),
                    // The job was deleted meanwhile: whoever asked for its end has it all the same.
                    (None, FactOrigin::Revocation(asker)) => self.cx.revoked(id, asker),
                    (None, _) => {}
                }
            }
            AfterCommit::Round(job) => self.at(job, Job::round_durable),
            AfterCommit::Lost(job) => self.at(job, Job::facts_lost),
            AfterCommit::Forgotten { askers, job } => self.cx.forgotten(job, askers),
            AfterCommit::Dropped(job) => drop(self.cx.registry.take_undone(&job)),
            AfterCommit::Delivered(..) | AfterCommit::Nothing => {}
        }
    }

    pub(super) fn on_commit_failed(&mut self, ticket: Ticket, why: &str) {
        self.cx.on_disk_full(false);
        for then in self.cx.committed(ticket) {
            self.follow_failed(then, why);
        }
        self.cx.commit_waiting();
    }

    pub(super) fn on_commit_lacks(&mut self, ticket: Ticket, blob: BlobId) {
        for then in self.cx.committed(ticket) {
            let own = match &then {
                AfterCommit::Facts { job, facts, origin: FactOrigin::ResultBatch, .. } => {
                    Some((*job, facts.clone()))
                }
                _ => None,
            };
            self.follow_failed(then, "a stored file is missing or damaged");
            if let Some((job, facts)) = own {
                self.at(job, |job, cx| job.take_back(&facts, blob, cx));
            }
        }
        self.cx.commit_waiting();
    }

    fn follow_failed(&mut self, then: AfterCommit, why: &str) {
        match then {
            AfterCommit::Held(id) => {
                let refused = |job: &mut Box<Job>| job.hold_failed(why, &mut self.cx);
                if self.jobs.get_mut(&id).is_some_and(refused) {
                    self.forget_unaccepted(id);
                }
            }
            AfterCommit::Facts { job: id, facts, origin, .. } => {
                match (self.jobs.get_mut(&id), origin) {
                    (Some(job), _) => job.facts_failed(&facts, origin, why, &mut self.cx),
                    (None, FactOrigin::Revocation(asker)) => self.cx.revoke_failed(asker, why),
                    (None, _) => {}
                }
            }
            AfterCommit::Round(job) => self.at(job, Job::round_failed),
            AfterCommit::Lost(job) => self.at(job, Job::lose_failed),
            AfterCommit::Delivered(id, result_batch) => match self.jobs.get_mut(&id) {
                Some(job) => job.delivered_failed(result_batch, &mut self.cx),
                None => self.cx.delivered_failed(id, result_batch),
            },
            // Rows of it are still there.
            AfterCommit::Dropped(job) => {
                self.cx.timers.set(Timer::Bury(job), self.cx.now + self.cx.cfg.timing.resend);
            }
            AfterCommit::Forgotten { askers, job } => self.cx.bury_failed(job, askers, why),
            AfterCommit::Nothing => {}
        }
    }

    /// Facts from a peer: checked, completed by their blobs, stored; only then acked. Returns how many are new and on their way to the
    /// disk.
    fn on_facts(&mut self, from: NodeId, facts: Vec<SignedFact>) -> usize {
        let mut by_job: BTreeMap<JobId, Vec<Opened>> = BTreeMap::new();
        for signed in facts {
            match signed.open(&*self.cx.keys) {
                Ok(fact) => {
                    by_job.entry(fact.job).or_default().push((signed.id(), signed, Arc::new(fact)));
                }
                Err(e) => self.on_bad_fact(from, &signed, &e.to_string()),
            }
        }
        by_job.into_iter().map(|(id, facts)| self.on_job_facts(from, id, facts)).sum()
    }

    /// Drops a fact that cannot be read, breaks a rule or has a wrong signature.
    fn on_bad_fact(&mut self, from: NodeId, signed: &SignedFact, why: &str) {
        self.cx.reject(from, why);
        let fact = signed.claimed();
        let head = fact.as_ref().map(|fact| (fact.job, fact.by)).or_else(|| signed.claimed_batch());
        // One that cannot be read may be of a later version, and only passed on.
        if let Some(job) = head
            .filter(|(_, by)| *by == from || fact.is_some())
            .and_then(|(id, _)| self.jobs.get_mut(&id))
        {
            job.on_bad_fact(signed.id(), from, fact.map(|fact| fact.body), why, &mut self.cx);
        }
    }

    fn on_job_facts(&mut self, from: NodeId, id: JobId, facts: Vec<Opened>) -> usize {
        if self.cx.burying(id) {
            let delete = facts.iter().find(|(_, _, f)| f.body == FactBody::Delete);
            if let Some((fact, ..)) = delete.filter(|_| self.cx.tombstones.has(&id)) {
                self.cx.answer_when_buried(id, Asker::Sender(from, *fact));
            }
            return 0;
        }
        if self.ends_with(from, id, &facts) {
            return 0;
        }
        if !self.jobs.contains_key(&id) && self.cx.registry.has_left(&id) {
            self.cx.say_left(from, id);
        }
        self.jobs.get_mut(&id).map_or(0, |job| job.on_facts(from, facts, &mut self.cx))
    }

    /// Returns whether the job is deleted, here already or by one of these facts.
    fn ends_with(&mut self, from: NodeId, id: JobId, facts: &[Opened]) -> bool {
        if let Some(tomb) = self.cx.tombstones.get(&id).cloned() {
            // So that outboxes empty; whoever sends results of the job has not heard of its end.
            if facts.iter().any(|(_, _, f)| f.body != FactBody::Delete) {
                self.cx.emit(Output::Send(from, Message::Facts(vec![tomb])));
            }
            // A tombstone that waits for room on the disk is not acked (P2).
            let is_written = !self.cx.timers.is_set(Timer::Bury(id));
            let acked = facts.iter().filter(|(_, _, f)| is_written || f.body != FactBody::Delete);
            self.cx.send_stored(from, id, &acked.map(|f| f.0).collect::<Vec<_>>());
            return true;
        }
        let delete =
            facts.iter().find(|(_, _, f)| f.body == FactBody::Delete && self.cx.may_revoke(f.by));
        if let Some((fact_id, signed, _)) = delete {
            self.delete_job(id, signed.clone(), vec![Asker::Sender(from, *fact_id)]);
            return true;
        }
        false
    }

    fn on_pulled(&mut self, from: NodeId, pull: Pull, facts: Vec<SignedFact>) {
        let id = pull.job();
        if !self.jobs.contains_key(&id) {
            return;
        }
        let came = facts.len();
        let taken = self.on_facts(from, facts);
        self.at(id, |job, cx| job.on_pulled(from, pull, came, taken, cx));
    }

    pub(super) fn on_fetched(&mut self, fetch: FetchId, refused: Vec<(FactId, String)>) {
        match self.cx.fetches.end(fetch) {
            Some(EndedFetch::New(mut f)) => self.at(f.job, |job, cx| {
                for (id, why) in refused {
                    if let Some(at) = f.facts.iter().position(|(fact, ..)| *fact == id) {
                        let (_, _, fact) = f.facts.remove(at);
                        job.refuse(f.from, id, &fact, &why, cx);
                    }
                }
                job.store_facts(f.facts, true, Some(f.from), cx);
            }),
            Some(EndedFetch::Again(id)) => self.at(id, |job, cx| job.refetched(fetch, true, cx)),
            None => {}
        }
    }

    pub(super) fn on_fetch_failed(&mut self, fetch: FetchId, absent: bool) {
        match self.cx.fetches.end(fetch) {
            Some(EndedFetch::New(f)) => {
                self.at(f.job, |job, cx| job.on_fetch_failed(f, absent, cx))
            }
            Some(EndedFetch::Again(id)) => self.at(id, |job, cx| job.refetched(fetch, false, cx)),
            None => {}
        }
    }
}

impl Job {
    fn on_request(&mut self, from: NodeId, token: Token, r: Request, cx: &mut Cx) {
        match r {
            Request::Claim { want, idle, .. } => self.on_claim(from, token, want, idle, cx),
            Request::Steal { want, idle, wait, .. } => {
                self.on_steal(from, token, want, Thief { idle, wait }, cx);
            }
            Request::Digest { buckets, from: first, keeps, .. } => {
                self.on_digest(from, token, &buckets, first, keeps, cx);
            }
            Request::Leave(_) => self.on_leave_request(from, token, cx),
            Request::Manifest(_) if !self.replication.in_name_only() => {
                cx.respond(token, Response::Manifest((*self.signed).clone()));
            }
            _ => cx.refuse(token, Refusal::UnknownJob),
        }
    }
}

impl Cx {
    /// Answers a request about a job that this node does not have.
    fn on_request_for_unknown(&mut self, from: NodeId, token: Token, id: JobId, r: &Request) {
        let tomb = self.tombstones.get(&id).cloned();
        match (tomb, r) {
            (Some(_), Request::Claim { .. }) => {
                let (steward, victims, state) = (self.me, Vec::new(), JobState::Deleted);
                self.respond(token, Response::Nothing { steward, victims, state });
            }
            (Some(tomb), Request::Digest { .. }) => {
                self.refuse(token, Refusal::UnknownJob);
                self.emit(Output::Send(from, Message::Facts(vec![tomb])));
            }
            _ => self.refuse(token, Refusal::UnknownJob),
        }
    }
}
