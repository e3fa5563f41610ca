//! Cancel and delete: facts like all others, so that no partition loses them (P11, S9).

use std::collections::BTreeSet;

use filch_types::fact::{FactBody, SignedFact};
use filch_types::ranges::Range;
use filch_types::record::Record;
use filch_types::wire::{JobState, Refusal, Request, Response};
use filch_types::{Cause, JobId, NodeId, Outcome, ResultRun, TaskOutput, Usage, limits};

use super::cx::Cx;
use super::job::Job;
use super::replication::MAX_GUESSES;
use super::{AfterCommit, Asker, FactOrigin, Node, RequestKind, Timer};
use crate::ClientError;
use crate::io::{ClientId, Event, Output, Reply, Token};
use crate::view::Role;

impl Cx {
    /// Answers whoever asked for a revocation, once it is on disk (P2).
    pub(super) fn revoked(&mut self, id: JobId, asker: Asker) {
        match asker {
            Asker::Client(c) => self.emit(Output::Reply(c, Reply::Revoked(id))),
            Asker::Peer(token) => self.respond(token, Response::Done),
            Asker::Sender(p, fact) => self.send_stored(p, id, &[fact]),
        }
    }

    /// Returns whether a member may cancel and delete. With one cluster key every member may.
    pub(super) fn may_revoke(&self, _who: NodeId) -> bool {
        true
    }

    /// Asks the next of R. `known` says that a node that was out of reach, or did not do it, may
    /// have the job.
    pub(super) fn revoke_next(
        &mut self,
        job: JobId,
        client: Option<ClientId>,
        delete: bool,
        mut left: Vec<NodeId>,
        mut known: bool,
    ) {
        while !left.is_empty() {
            let p = left.remove(0);
            if p != self.me && self.alive(p) {
                return self.ask(
                    p,
                    Request::Revoke { job, delete },
                    RequestKind::Revoke { job, client, delete, left, known },
                );
            }
            known |= p != self.me;
        }
        if let Some(c) = client {
            let why = if known { ClientError::Unreachable } else { ClientError::UnknownJob };
            self.emit(Output::Reply(c, Reply::Refused(why)));
        }
    }

    pub(super) fn revoke_failed(&mut self, asker: Asker, why: &str) {
        match asker {
            Asker::Client(c) => {
                self.emit(Output::Reply(c, Reply::Refused(ClientError::DiskFull(why.to_owned()))))
            }
            Asker::Peer(token) => self.refuse(token, Refusal::Full(why.to_owned())),
            // It comes again.
            Asker::Sender(..) => {}
        }
    }

    /// Handles a tombstone that found the disk full. The job is gone all the same, and its
    /// tombstone is written as soon as there is room.
    pub(super) fn bury_failed(&mut self, id: JobId, askers: Vec<Asker>, why: &str) {
        for a in askers {
            self.revoke_failed(a, why);
        }
        tracing::warn!(job = ?id, why, "the disk is full: the end of a deleted job is written later");
        self.timers.set(Timer::Bury(id), self.now + self.cfg.timing.resend);
    }

    pub(super) fn forgotten(&mut self, id: JobId, askers: Vec<Asker>) {
        self.registry.take_undone(&id);
        self.emit(Output::Release(id));
        for a in askers {
            self.revoked(id, a);
        }
    }
}

impl Node {
    pub(super) fn on_revoke(&mut self, client: ClientId, id: JobId, delete: bool) {
        if self.cx.tombstones.has(&id) {
            return self.gone_already(id, Asker::Client(client));
        }
        if self.speaks_for(id) {
            return self.revoke_here(id, delete, Asker::Client(client));
        }
        let known = self.members_heard_of(id).map(<[NodeId]>::to_vec);
        let Some(mut asked) = known else {
            return self.cx.refuse_client(client, ClientError::UnknownJob);
        };
        // R as it was heard of may be out of date, or made up: whoever else is there is asked after it.
        let others: Vec<NodeId> =
            self.cx.usable_peers().into_iter().filter(|p| !asked.contains(p)).collect();
        asked.extend(others.into_iter().take(MAX_GUESSES));
        self.cx.revoke_next(id, Some(client), delete, asked, false);
    }

    /// Cancels tasks by a result that says so. It counts like any other: a success that is already
    /// known stays, and the job's steward ends what still runs.
    pub(super) fn on_revoke_tasks(&mut self, client: ClientId, id: JobId, tasks: Range) {
        if !self.speaks_for(id) {
            return self.cx.refuse_client(client, ClientError::UnknownJob);
        }
        self.at(id, |job, cx| job.cancel_tasks(tasks, cx));
        self.cx.emit(Output::Reply(client, Reply::Revoked(id)));
    }

    /// Ends what runs here of jobs that only nodes keep which are `out`, and the active jobs of those that were `removed`: whoever
    /// has done that may not know of all.
    pub(super) fn on_put_out(&mut self, out: &[NodeId], removed: &[NodeId]) {
        self.cx.removed = removed.iter().copied().collect();
        self.cx.tombstones.give_up(&self.cx.removed);
        self.cx.tell_soon();
        for id in self.jobs.keys().copied().collect::<Vec<_>>() {
            let Some(job) = self.jobs.get_mut(&id) else { continue };
            if job.replication.role() == Role::Replica {
                job.refresh_replicas(&self.cx);
            }
            if job.has_lost_a_copy(&self.cx) {
                self.cx.timers.sooner(Timer::Repair(id), self.cx.now + self.cx.cfg.timing.resend);
            }
            let is_kept_by =
                |nodes: &[NodeId]| job.replication.replicas().iter().all(|r| nodes.contains(r));
            let is_theirs =
                job.manifest.owner != self.cx.me && removed.contains(&job.manifest.owner);
            match job.replication.role() {
                Role::Helper if is_kept_by(out) => {
                    self.at(id, |job, cx| job.revoked_elsewhere(true, cx))
                }
                _ if job.state.is_over() || !is_theirs => {}
                // Nobody is left who could tell those who wait for it.
                Role::Observer if is_kept_by(removed) => self.delete_here(id, Vec::new()),
                Role::Replica if !self.cx.timers.is_set(Timer::Orphan(id)) => {
                    job.sync.may_be_ahead(job.replication.replicas());
                    job.ask_whether_over(&mut self.cx);
                }
                _ => {}
            }
        }
    }

    /// Returns whether this node may end the job by itself: others of R hear it from one of R only.
    fn speaks_for(&self, id: JobId) -> bool {
        let job = self.jobs.get(&id);
        job.is_some_and(|j| {
            j.replication.role() == Role::Replica && j.replication.replicas().contains(&self.cx.me)
        })
    }

    pub(super) fn on_revoke_answer(
        &mut self,
        id: JobId,
        client: Option<ClientId>,
        delete: bool,
        left: Vec<NodeId>,
        known: bool,
        r: Response,
    ) {
        match (r, client) {
            (Response::Done, Some(c)) => {
                self.at(id, |job, cx| job.revoked_elsewhere(delete, cx));
                self.cx.emit(Output::Reply(c, Reply::Revoked(id)));
            }
            (Response::Done, None) => {}
            (r, _) => {
                let unknown = matches!(r, Response::Refused(Refusal::UnknownJob));
                self.cx.revoke_next(id, client, delete, left, known || !unknown);
            }
        }
    }

    pub(super) fn on_revoke_request(
        &mut self,
        from: NodeId,
        token: Token,
        id: JobId,
        delete: bool,
    ) {
        if self.cx.tombstones.has(&id) {
            return self.gone_already(id, Asker::Peer(token));
        }
        if !self.cx.may_revoke(from) {
            return self.cx.refuse(token, Refusal::Invalid("not permitted".into()));
        }
        if !self.speaks_for(id) {
            return self.cx.refuse(token, Refusal::UnknownJob);
        }
        self.revoke_here(id, delete, Asker::Peer(token));
    }

    /// Answers once the tombstone is on disk (P2): it may be on its way there, or wait for room.
    pub(super) fn gone_already(&mut self, id: JobId, asker: Asker) {
        if self.cx.burying(id) || self.cx.timers.is_set(Timer::Bury(id)) {
            self.bury(id, vec![asker]);
        } else {
            self.cx.revoked(id, asker);
        }
    }

    fn revoke_here(&mut self, id: JobId, delete: bool, asker: Asker) {
        if !delete {
            return self.at(id, |job, cx| job.cancel(asker, cx));
        }
        self.delete_here(id, vec![asker]);
    }

    fn delete_here(&mut self, id: JobId, askers: Vec<Asker>) {
        let fact = filch_types::Fact { job: id, by: self.cx.me, body: FactBody::Delete };
        if let Ok(signed) = SignedFact::sign(&fact, &*self.cx.keys) {
            self.delete_job(id, signed, askers);
        }
    }

    /// Drops everything about a job but its tombstone, and writes that.
    pub(super) fn delete_job(&mut self, id: JobId, tomb: SignedFact, askers: Vec<Asker>) {
        self.drop_job(id, tomb);
        self.bury(id, askers);
    }

    /// Replaces a job by its tombstone in memory, and tells its keepers. [`Self::bury`] must follow.
    pub(super) fn drop_job(&mut self, id: JobId, tomb: SignedFact) {
        debug_assert!(!self.cx.tombstones.has(&id), "a job is deleted once");
        tracing::debug!(job = ?id, "the job is deleted");
        let mut keepers: BTreeSet<NodeId> = BTreeSet::new();
        if let Some(mut job) = self.jobs.remove(&id) {
            job.stop_work(true, &mut self.cx);
            let helped = job.is_done_with();
            job.step_down(&mut self.cx);
            job.set_runnable(false, &mut self.cx);
            self.cx.registry.forget_submitted(&job.manifest.nonce);
            for c in job.replication.take_clients() {
                self.cx.refuse_client(c, ClientError::UnknownJob);
            }
            // Who only helped, and owes nothing, tells only those who go on with it.
            if !helped {
                // Who holds it without being in R hears of it from nobody else.
                keepers.extend(job.replication.replicas());
                keepers.extend(job.replication.holders().keys());
                keepers.remove(&self.cx.me);
            }
        }
        self.cx.agenda.remove(&id);
        self.cx.timers.drop_job(id);
        self.cx.registry.delete(id);
        self.cx.tombstones.add(id, tomb);
        self.cx.event(Event::State(id, JobState::Deleted));
        keepers.into_iter().for_each(|keeper| _ = self.cx.tell(id, keeper));
    }

    /// Writes the tombstone, or for a job that was only helped with, that nothing of it is left.
    pub(super) fn bury(&mut self, id: JobId, askers: Vec<Asker>) {
        if let Some(records) = self.cx.tombstones.bury(id, self.cx.cfg.tombstones) {
            let then = AfterCommit::Forgotten { askers, job: id };
            self.cx.commit(Vec::new(), records, then);
        } else if let Some(job) = self.jobs.get_mut(&id) {
            // It was heard of again meanwhile. Its rows are there still, and go once it does.
            job.facts.manifest_coming();
            job.outbox.add_delivered(self.cx.registry.take_undone(&id));
            self.cx.timers.ensure(Timer::Resend(id), self.cx.now);
        } else {
            let then = AfterCommit::Forgotten { askers, job: id };
            self.cx.commit(Vec::new(), vec![Record::Drop(id)], then);
        }
    }
}

impl Job {
    /// Cancels the job of a removed owner, unless it may have ended already: a cancel would also end the jobs that wait for it.
    pub(super) fn on_orphan_timer(&mut self, cx: &mut Cx) {
        if self.state.is_over() || !self.replication.replicas().contains(&cx.me) {
            return;
        }
        let may_lag = match self.replication.held() {
            true => self.members_ahead(cx).next().is_some(),
            false => self.replication.holders().keys().any(|holder| cx.alive(*holder)),
        };
        // While results keep coming, no two members need ever have the same ones.
        let runs = self.stewardship.steward().is_some_and(|steward| steward.leased() > 0);
        if may_lag && !runs {
            return self.ask_whether_over(cx);
        }
        self.make_fact(FactBody::Cancel, FactOrigin::Here, cx);
    }

    /// Compares the facts here with those of the members that may have more, and leaves them time to answer.
    pub(super) fn ask_whether_over(&mut self, cx: &mut Cx) {
        self.compare_with_those_ahead(cx);
        cx.timers.set(Timer::Orphan(self.id), cx.now + cx.cfg.timing.resend);
    }

    /// Cancels the job, unless it is cancelled already.
    fn cancel(&mut self, asker: Asker, cx: &mut Cx) {
        tracing::debug!(job = ?self.id, "the job is cancelled");
        if self.facts.fold().cancelled() {
            return cx.revoked(self.id, asker);
        }
        // Who asks for the state right after the answer sees what had ended here.
        self.flush_result_batch(cx);
        self.make_fact(FactBody::Cancel, FactOrigin::Revocation(asker), cx);
    }

    /// Gives those of these tasks that have no result one that says that they are cancelled.
    pub(super) fn cancel_tasks(&mut self, tasks: Range, cx: &mut Cx) {
        if self.replication.cancels_later(tasks) {
            return;
        }
        let open = self
            .facts
            .fold()
            .done()
            .gaps(tasks.intersect(Range::new(0, self.facts.fold().total())));
        let cancelled = |r: Range| ResultRun {
            lo: r.lo,
            count: r.len(),
            attempt: 0,
            used: Usage::default(),
            outcome: Outcome::Failed(Cause::Cancelled, TaskOutput::default()),
        };
        open.iter().for_each(|tasks| self.drop_cancelled(*tasks, cx));
        let runs: Vec<ResultRun> = open.into_iter().map(cancelled).collect();
        for runs in runs.chunks(limits::MAX_RESULT_BATCH_RUNS) {
            self.make_fact(FactBody::ResultBatch(runs.to_vec()), FactOrigin::ResultBatch, cx);
        }
    }

    /// Handles the word of a replica that it cancelled or deleted the job for a client of this node.
    fn revoked_elsewhere(&mut self, delete: bool, cx: &mut Cx) {
        self.stop_work(true, cx);
        if delete {
            self.owes_nothing(cx);
        }
    }
}
