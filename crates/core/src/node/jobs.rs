//! Which jobs this node has: they come by submits, requests to keep them and summaries, and go when nothing is left to do.

use filch_types::record::Record;
use filch_types::wire::{JobState, Message, Refusal, Request, Response, Summary};
use filch_types::{JobId, JobSpec, Manifest, NodeId, Nonce, SignedManifest, limits};

use super::cx::Cx;
use super::job::Job;
use super::{AfterCommit, Node, RequestKind, Timer};
use crate::ClientError;
use crate::io::{ClientId, Event, Output, Reply, Token};
use crate::view::Role;

impl Node {
    pub(super) fn on_submit(
        &mut self,
        client: ClientId,
        nonce: Nonce,
        now_ms: u64,
        spec: JobSpec,
        copies: Option<u8>,
    ) {
        if let Some(id) = self.cx.registry.submitted(&nonce) {
            return match self.jobs.get_mut(&id) {
                Some(job) => job.resubmit(client, &mut self.cx),
                None => self.cx.refuse_client(client, ClientError::UnknownJob),
            };
        }
        let (signed, manifest) = match self.new_manifest(nonce, now_ms, spec, copies) {
            Ok(new) => new,
            Err(e) => return self.cx.refuse_client(client, e),
        };
        let id = signed.job();
        let closure = manifest.spec.closure_blobs > 0;
        let mut job = Job::new(id, signed, manifest);
        job.replication.submit(client, job.manifest.k);
        let job = self.jobs.entry(id).or_insert_with(|| Box::new(job));
        self.cx.agenda.add(id);
        self.cx.registry.add_submitted(nonce, id);
        self.cx.timers.set(Timer::Submit(id), self.cx.now + self.cx.cfg.timing.submit);
        self.cx.emit(Output::Reply(client, Reply::Submitted(id)));
        self.cx.event(Event::JobKnown(id));
        if closure {
            job.fetch_closure(&mut self.cx);
        } else {
            job.hold(&mut self.cx);
        }
    }

    /// Returns the manifest of a new job, with its members chosen, or why there can be none.
    fn new_manifest(
        &mut self,
        nonce: Nonce,
        now_ms: u64,
        spec: JobSpec,
        copies: Option<u8>,
    ) -> Result<(SignedManifest, Manifest), ClientError> {
        // A task that this node waits for may make calls, and would wait for the node.
        let is_busy = usize::from(self.cx.slots.idle()) < self.cx.slots.len();
        if self.cx.is_draining() && (spec.program.is_empty() || !is_busy) {
            return Err(Refusal::Draining.into());
        }
        if self.jobs.len() >= limits::MAX_JOBS {
            return Err(Refusal::Limit("jobs".into()).into());
        }
        spec.check()?;
        let mut replicas = vec![self.cx.me];
        replicas.extend(self.cx.place(copies, &spec));
        let k = copies.map_or(replicas.len() as u8, |c| c.clamp(1, limits::MAX_REPLICAS as u8));
        if usize::from(k) > replicas.len() {
            let why = "there are not enough nodes".to_owned();
            return Err(ClientError::Copies { have: 0, want: k, why });
        }
        let (owner, r) = (self.cx.me, self.cx.cfg.result_copies.clamp(1, k));
        let manifest = Manifest { owner, nonce, created_ms: now_ms, k, r, replicas, spec };
        Ok((SignedManifest::sign(&manifest, &*self.cx.keys)?, manifest))
    }

    pub(super) fn on_replicate(&mut self, from: NodeId, token: Token, signed: SignedManifest) {
        let id = signed.job();
        if let Some(tomb) = self.cx.tombstones.get(&id).cloned() {
            self.cx.refuse(token, Refusal::Invalid("the job was deleted".into()));
            return self.cx.emit(Output::Send(from, Message::Facts(vec![tomb])));
        }
        if self.cx.registry.has_left(&id) {
            self.cx.say_left(from, id);
            return self.cx.refuse(token, Refusal::Full("it gave up its copy of the job".into()));
        }
        if let Some(job) = self.jobs.get_mut(&id) {
            return job.on_replicate(from, token, &mut self.cx);
        }
        if self.cx.is_draining() {
            return self.cx.refuse(token, Refusal::Draining);
        }
        if self.jobs.len() >= limits::MAX_JOBS {
            return self.cx.refuse(token, Refusal::Limit("jobs".into()));
        }
        let manifest = match signed.open(&*self.cx.keys) {
            Ok(m) => m,
            Err(e) => {
                self.cx.reject(from, e.to_string());
                return self.cx.refuse(token, Refusal::Invalid(e.to_string()));
            }
        };
        if self.cx.has_just_refused(manifest.spec.closure_bytes) {
            return self.cx.refuse(token, Refusal::Full("the disk was full a moment ago".into()));
        }
        let mut job = Job::new(id, signed, manifest);
        if job.manifest.owner == self.cx.me {
            // Its client may ask for it again.
            self.cx.registry.add_submitted(job.manifest.nonce, id);
            job.expect_earlier_pins(&self.cx);
        }
        job.earlier.asks(from);
        job.replication.invite(from, self.cx.now);
        job.sync.set_summary(self.cx.registry.take_summary(&id));
        let job = self.jobs.entry(id).or_insert_with(|| Box::new(job));
        self.cx.agenda.add(id);
        self.cx.event(Event::JobKnown(id));
        self.cx.respond(token, Response::Replicating);
        job.begin_holding(&mut self.cx);
    }

    pub(super) fn on_closure_failed(&mut self, id: JobId, why: &str, full: bool) {
        let refused = |job: &mut Box<Job>| job.on_closure_failed(why, full, &mut self.cx);
        if self.jobs.get_mut(&id).is_some_and(refused) {
            self.forget_unaccepted(id);
        }
    }

    /// Forgets a job whose submit was refused before anything was promised.
    pub(super) fn forget_unaccepted(&mut self, id: JobId) {
        let Some(mut job) = self.jobs.remove(&id) else { return };
        self.cx.registry.forget_submitted(&job.manifest.nonce);
        job.set_runnable(false, &mut self.cx);
        self.cx.agenda.remove(&id);
        self.cx.timers.drop_job(id);
        self.cx.emit(Output::Release(id));
    }

    /// Handles gossip or an announcement. Both are hints: they may be old, wrong or forged.
    pub(super) fn on_summary(&mut self, s: Summary, from: Option<NodeId>) {
        if s.replicas.is_empty() || s.replicas.len() > limits::MAX_REPLICAS {
            return;
        }
        if self.cx.tombstones.has(&s.job) {
            return self.cx.tell_who_goes_on(&s);
        }
        let id = s.job;
        if s.state != JobState::Active {
            self.cx.agenda.ended(id);
        }
        if let Some(job) = self.jobs.get_mut(&id) {
            return job.on_summary(s, from, &mut self.cx);
        }
        let steward = s.steward;
        if self.cx.registry.hear(s) {
            self.cx.event(Event::JobKnown(id));
        }
        let whom = if self.cx.alive(steward) { Some(steward) } else { from };
        if let Some(whom) = whom {
            self.cx.ask_for_manifest(id, whom);
        }
    }

    /// Has this node read a job along for a client.
    pub(super) fn on_watch(&mut self, id: JobId) {
        match self.jobs.get_mut(&id) {
            Some(job) => job.on_watch(&mut self.cx),
            None => self.cx.on_watch(id),
        }
    }

    /// Takes the manifest of a job that this node heard of, to help with it or to read along.
    pub(super) fn on_manifest(&mut self, from: NodeId, id: JobId, signed: SignedManifest) {
        if self.jobs.contains_key(&id) || self.cx.tombstones.has(&id) {
            return;
        }
        if self.jobs.len() >= limits::MAX_JOBS {
            return;
        }
        let manifest = match signed.open(&*self.cx.keys) {
            Ok(m) if signed.job() == id => m,
            Ok(_) => return self.cx.reject(from, "a manifest of another job"),
            Err(e) => return self.cx.reject(from, e.to_string()),
        };
        let mut job = Job::new(id, signed, manifest);
        if self.cx.registry.has_left(&id) {
            job.leaves(self.cx.me, &self.cx);
        }
        let watched = self.cx.registry.unwatch(&id);
        if job.replication.replicas().contains(&self.cx.me) {
            job.replication.join();
        } else if watched {
            job.replication.read_along();
        }
        if let Some(s) = self.cx.registry.take_summary(&id) {
            job.stewardship.introduce(s.steward, s.epoch);
            job.sync.set_summary(Some(s));
        }
        let active = job.sync.summary().is_none_or(|h| h.state == JobState::Active);
        let job = self.jobs.entry(id).or_insert_with(|| Box::new(job));
        self.cx.agenda.add(id);
        self.cx.event(Event::JobKnown(id));
        if active {
            job.set_runnable(true, &mut self.cx);
        }
        match job.replication.role() {
            Role::Replica => job.resend_replication(&mut self.cx),
            Role::Observer => self.cx.timers.set(Timer::AntiEntropy(id), self.cx.now),
            Role::Helper => {}
        }
        job.choose_steward(&mut self.cx);
    }

    /// Forgets a job that this node only helped with, once it is over and nothing is owed.
    pub(super) fn drop_if_idle(&mut self, id: JobId) {
        let Some(job) = self.jobs.get_mut(&id).filter(|job| job.is_done_with()) else { return };
        debug_assert!(job.outbox.is_empty(), "nothing is owed");
        tracing::debug!(job = ?id, "this node has nothing more to do with the job");
        let recorded = job.facts.has_rows();
        let heard = job.sync.summary().cloned();
        job.set_runnable(false, &mut self.cx);
        self.cx.agenda.remove(&id);
        self.cx.timers.drop_job(id);
        self.forget_help(id, recorded);
        if let Some(h) = heard {
            self.cx.registry.hear(h);
        }
    }

    /// Removes a job of which nothing is of use here any more.
    fn forget_help(&mut self, id: JobId, recorded: bool) {
        let delivered =
            self.jobs.remove(&id).map(|mut j| j.outbox.take_delivered()).unwrap_or_default();
        self.cx.registry.add_undone(id, delivered);
        if self.cx.registry.has_left(&id) {
            // A full disk may have refused the end of the copy here. Its blobs stay as long as the ledger says that they do.
            let then = AfterCommit::Forgotten { askers: Vec::new(), job: id };
            return self.cx.commit(Vec::new(), vec![Record::Drop(id)], then);
        }
        if recorded {
            self.cx.commit(Vec::new(), vec![Record::Drop(id)], AfterCommit::Dropped(id));
        }
        self.cx.emit(Output::Release(id));
    }

    /// Replays one record of the ledger; before any other input. Records that do not decode are ignored and counted.
    pub fn restore(&mut self, record: Record) {
        match record {
            Record::Manifest(id, signed) => match signed.open(&*self.cx.keys) {
                Ok(manifest) if signed.job() == id => {
                    if manifest.owner == self.cx.me {
                        self.cx.registry.add_submitted(manifest.nonce, id);
                    }
                    let mut job = Job::new(id, signed, manifest);
                    job.facts.manifest_written();
                    job.sync.came_back();
                    self.jobs.entry(id).or_insert_with(|| Box::new(job));
                }
                _ => self.cx.counters.rejected += 1,
            },
            Record::Drop(id) => drop(self.jobs.remove(&id)),
            Record::Forget(id, fact) => {
                self.jobs.remove(&id);
                self.cx.tombstones.add(id, fact);
            }
            Record::Untold(id, keepers) => {
                for keeper in keepers {
                    self.cx.tombstones.add_untold(id, keeper);
                }
                self.cx.timers.ensure(Timer::Tell, self.cx.now + self.cx.cfg.timing.resend);
            }
            Record::Expire(_) => {}
            record => {
                let (id, is_fact) = (record.job(), matches!(record, Record::Fact(..)));
                let taken = match self.jobs.get_mut(&id) {
                    Some(job) => job.restore(record),
                    None => {
                        self.cx.registry.add_orphan(id);
                        !is_fact
                    }
                };
                self.cx.counters.rejected += u64::from(!taken);
            }
        }
    }

    /// Sets up restored jobs: roles, stewards, resends. Runs before the first input.
    pub(super) fn start(&mut self) {
        if !self.cx.begin() {
            return;
        }
        for id in self.cx.registry.take_orphans() {
            self.cx.commit(Vec::new(), vec![Record::Drop(id)], AfterCommit::Nothing);
        }
        let ids: Vec<JobId> = self.jobs.keys().copied().collect();
        for id in ids {
            let Some(job) = self.jobs.get_mut(&id) else { continue };
            job.write_off(&mut self.cx);
            if job.only_helped(&self.cx) {
                self.forget_help(id, true);
            } else {
                job.resume(&mut self.cx);
            }
        }
    }
}

impl Cx {
    pub(super) fn refuse_client(&mut self, client: ClientId, why: ClientError) {
        self.emit(Output::Reply(client, Reply::Refused(why)));
    }

    /// Asks for the manifest of a job that a client wants to read.
    fn on_watch(&mut self, id: JobId) {
        let Some(s) = self.registry.summary(&id).filter(|_| !self.tombstones.has(&id)) else {
            return;
        };
        let whom = s.replicas.iter().copied().find(|r| *r != self.me && self.alive(*r));
        if let Some(p) = whom {
            self.registry.watch(id);
            self.ask(p, Request::Manifest(id), RequestKind::Manifest(id));
        }
    }
}
