//! A node that needs room gives up its copy of a job that has ended. Others go on keeping theirs, and it is no member of R any more (P12). The
//! first of R decides who may leave, so that two members never do in favour of each other: it stays itself if another one goes.
//!
//! A member that has no room for the results asks by itself: the part that it has is of use to nobody, and keeps other work away.
//!
//! That it left is soft state. A member that has not heard of it asks it to keep the job again, and is told.

use std::collections::BTreeSet;

use filch_types::ranges::Range;
use filch_types::record::Record;
use filch_types::time::Span;
use filch_types::wire::{JobState, Message, Refusal, Request, Response};
use filch_types::{JobId, NodeId};

use crate::ClientError;
use crate::io::{ClientId, Output, Token};
use crate::node::cx::Cx;
use crate::node::job::Job;
use crate::node::{AfterCommit, Asker, Node, RequestKind};
use crate::view::Role;

impl Node {
    /// Returns the other nodes that may keep a job which is here: all that were meant to, unless they are there and known not to.
    pub fn other_keepers(&self, id: JobId) -> Option<BTreeSet<NodeId>> {
        let (job, cx) = (self.jobs.get(&id)?, &self.cx);
        let (holders, unable) = (job.replication.holders(), job.replication.unable());
        let lacks = |n: &NodeId| match holders.contains_key(n) {
            true => cx.is_full(*n) && job.is_filling(n, cx),
            false => job.sync.lacks(n) || unable.iter().any(|(node, _)| node == n),
        };
        let all = job.replication.replicas().iter().chain(holders.keys()).copied();
        let others = all.filter(|n| *n != cx.me && !cx.removed.contains(n));
        Some(others.filter(|n| !(cx.alive(*n) && lacks(n))).collect())
    }

    /// Gives up this node's copy of a job for a client, if others have everything, or if it has only read along.
    pub(in crate::node) fn on_leave(&mut self, client: ClientId, id: JobId) {
        let Some(job) = self.jobs.get_mut(&id) else {
            return self.cx.refuse_client(client, ClientError::UnknownJob);
        };
        if job.replication.role() == Role::Observer && job.state.is_over() {
            job.replication.role = Role::Helper;
            self.drop_if_idle(id);
            return match self.jobs.contains_key(&id) {
                true => self.cx.refuse_client(client, ClientError::Unreachable),
                false => self.cx.revoked(id, Asker::Client(client)),
            };
        }
        let first =
            job.replication.replicas().first().copied().filter(|first| *first != self.cx.me);
        if let Some(first) = first.filter(|first| job.is_settled_here() && self.cx.alive(*first)) {
            return self.cx.ask(first, Request::Leave(id), RequestKind::Leave(id, Some(client)));
        }
        let others = job.others_with_everything(&self.cx);
        let next = others.first().copied().filter(|_| first.is_none() && job.is_settled_here());
        let Some(next) = next else {
            job.greet_others(&mut self.cx);
            job.ask_members_without_a_copy(&mut self.cx);
            return self.cx.refuse_client(client, ClientError::Unreachable);
        };
        self.give_up(Some(client), id, next);
    }

    /// Handles the word of the first of R.
    pub(in crate::node) fn on_leave_answer(
        &mut self,
        first: NodeId,
        id: JobId,
        client: Option<ClientId>,
        r: &Response,
    ) {
        let can_go = |job: &Job| match client {
            Some(_) => job.is_settled_here(),
            None => job.nothing_runs_or_arrives() && !job.outbox.owes(&first),
        };
        match r {
            Response::Done if self.jobs.get(&id).is_some_and(|job| can_go(job)) => {
                return self.give_up(client, id, first);
            }
            // It has left itself, and nobody said so; or it never had a copy.
            Response::Refused(Refusal::UnknownJob) if client.is_some() => {
                self.at(id, |job, cx| job.goes_on_without(first, cx));
            }
            _ => {}
        }
        if let Some(client) = client {
            self.cx.refuse_client(client, ClientError::Unreachable);
        }
    }

    /// Gives up this node's copy of a job. `next` goes on keeping it.
    fn give_up(&mut self, client: Option<ClientId>, id: JobId, next: NodeId) {
        let Some(job) = self.jobs.get_mut(&id) else { return };
        tracing::debug!(job = ?id, "the copy here is given up: others keep the job");
        job.leaves(self.cx.me, &self.cx);
        job.step_down(&mut self.cx);
        job.stewardship.suppose(next);
        let members = job.replication.replicas().to_vec();
        let summary = job.summary(&self.cx);
        self.cx.registry.leave(summary);
        members.into_iter().for_each(|p| self.cx.say_left(p, id));
        job.set_runnable(false, &mut self.cx);
        self.jobs.remove(&id);
        self.cx.agenda.remove(&id);
        self.cx.timers.drop_job(id);
        let askers = Vec::from_iter(client.map(Asker::Client));
        let then = AfterCommit::Forgotten { askers, job: id };
        self.cx.commit(Vec::new(), vec![Record::Drop(id)], then);
    }
}

impl Job {
    /// Returns whether nothing is left to be done for the job here.
    pub(super) fn is_settled_here(&self) -> bool {
        self.has_all_final_results() && self.outbox.is_empty() && self.work.is_idle()
    }

    /// Returns the same, but for results that other members have not taken.
    fn has_all_final_results(&self) -> bool {
        let fold = self.facts.fold();
        let mut done = fold.done().overlapping(Range::new(0, fold.total()));
        matches!(self.state, JobState::Succeeded | JobState::Failed | JobState::Cancelled)
            && done.all(|r| fold.pins().gaps(r).is_empty())
            && self.nothing_runs_or_arrives()
    }

    /// Returns whether nothing of the job runs or arrives here.
    fn nothing_runs_or_arrives(&self) -> bool {
        self.work.has_reported_all() && self.facts.none_coming() && !self.replication.is_awaited()
    }

    /// Returns the first of R that has not been removed from the cluster.
    fn first_member(&self, cx: &Cx) -> Option<NodeId> {
        self.replication.replicas().iter().copied().find(|n| !cx.removed.contains(n))
    }

    /// Asks to give up the copy here because its results fill the disk. The first of R refuses while the job runs.
    pub(in crate::node) fn on_too_large(&mut self, cx: &mut Cx) {
        let first = self.first_member(cx).filter(|first| *first != cx.me && cx.alive(*first));
        let Some(first) = first.filter(|_| self.replication.kept()) else { return };
        // Else one fetch would begin before the other has failed, for ever.
        self.replication.rests_until = cx.now + cx.cfg.timing.resend;
        if self.nothing_runs_or_arrives() {
            cx.ask(first, Request::Leave(self.id), RequestKind::Leave(self.id, None));
        }
    }

    /// Returns the other members of R that have the same facts, and so the results (P4), if that is enough for these to survive. Only those count
    /// that were heard a moment ago: a machine that has nothing to say is not missed for a while.
    fn others_with_everything(&self, cx: &Cx) -> Vec<NodeId> {
        let lately = |n: &NodeId| cx.heard_within(n, Span(2 * cx.cfg.timing.beat.0));
        let others: Vec<NodeId> = self.members_in_agreement(cx).filter(lately).collect();
        let enough = others.len() >= self.r().min(self.keepers_without(cx.me, cx));
        others.into_iter().filter(|_| enough).collect()
    }

    /// Returns the other living members of R that have the same facts.
    fn members_in_agreement(&self, cx: &Cx) -> impl Iterator<Item = NodeId> {
        self.living_members(cx).filter(|n| self.sync.is_settled(n))
    }

    /// Returns whether another member lacks facts, and the room for them.
    fn is_stuck(&self, n: &NodeId, cx: &Cx) -> bool {
        *n != cx.me && cx.is_full(*n) && !self.sync.is_settled(n)
    }

    /// Returns the number of members besides one that keep the job or will. If those without room counted, nodes that are all short of it
    /// would wait for each other.
    fn keepers_without(&self, member: NodeId, cx: &Cx) -> usize {
        let keeps = |n: &&NodeId| {
            (self.replication.holders.contains_key(n) || self.may_get(n, cx))
                && !cx.removed.contains(n)
                && !self.is_stuck(n, cx)
        };
        self.replication.replicas().iter().filter(|n| **n != member).filter(keeps).count()
    }

    /// Returns whether a node is to get a copy. That of a job for which nothing is left to be done goes only where there is room to spare:
    /// elsewhere it would drive out another such job, which would do the same on the next node.
    pub(super) fn may_get(&self, n: &NodeId, cx: &Cx) -> bool {
        let spec = &self.manifest.spec;
        let tight = cx.peers.get(n).is_some_and(|peer| !peer.can_spare(spec.closure_bytes));
        !tight || spec.data.is_some() || !self.is_settled_here()
    }

    /// Says hello to the other members, and compares facts with them: they may be there with everything, and only have had nothing to say since
    /// this node started.
    fn greet_others(&mut self, cx: &mut Cx) {
        let others = self.replication.replicas().iter().copied().filter(|p| *p != cx.me);
        let there: Vec<NodeId> = others.filter(|p| cx.alive(*p)).collect();
        for p in there {
            cx.say_hello(p);
            if !self.sync.is_settled(&p) {
                self.compare_with(p, cx);
            }
        }
    }

    /// Asks living members that are not known to hold the job whether they can. That one has no room for it is not on disk here.
    fn ask_members_without_a_copy(&self, cx: &mut Cx) {
        let same = |kind: &RequestKind| matches!(kind, RequestKind::Replicate(j) if *j == self.id);
        let asked: BTreeSet<NodeId> = cx.effects.asked(same).collect();
        let is_open = |p: &NodeId| {
            !self.replication.holders.contains_key(p) && !self.sync.lacks(p) && !asked.contains(p)
        };
        let others = self.replication.replicas().iter().copied().filter(|p| *p != cx.me);
        let open: Vec<NodeId> = others.filter(|p| cx.alive(*p) && is_open(p)).collect();
        if self.replication.held() {
            self.ask_to_join(open, cx);
        }
    }

    /// Answers a member that wants to give up its copy. It may if this node is the first of R, and enough others have everything.
    pub(in crate::node) fn on_leave_request(&mut self, from: NodeId, token: Token, cx: &mut Cx) {
        if self.replication.in_name_only() || !self.replication.kept() {
            return cx.refuse(token, Refusal::UnknownJob);
        }
        let without = self.keepers_without(from, cx);
        let others = match self.is_stuck(&from, cx) {
            // No whole copy goes, so it matters less whether they are there this very moment.
            true => self.members_in_agreement(cx).count(),
            false => self.others_with_everything(cx).into_iter().filter(|n| *n != from).count(),
        };
        let enough = others + 1 >= self.r().min(without);
        if self.first_member(cx) != Some(cx.me) || !self.has_all_final_results() || !enough {
            self.greet_others(cx);
            return cx.refuse(token, Refusal::Invalid("others lack it".to_owned()));
        }
        cx.respond(token, Response::Done);
        self.on_left(from, cx);
    }

    /// Removes a member from R that keeps the job no longer.
    pub fn leaves(&mut self, member: NodeId, cx: &Cx) {
        self.replication.leaves(member);
        self.refresh_replicas(cx);
    }

    /// Handles the word of a member that it keeps the job no longer. An owner says so once the results were fetched from it.
    pub fn on_left(&mut self, from: NodeId, cx: &mut Cx) {
        self.replication.passed_on |= from == self.manifest.owner;
        self.goes_on_without(from, cx);
    }

    fn goes_on_without(&mut self, from: NodeId, cx: &mut Cx) {
        let members = self.replication.replicas();
        if !members.contains(&from) || members.len() < 2 {
            return;
        }
        self.leaves(from, cx);
        self.vacate(from, cx);
        if self.stewardship.steward_id() == from
            && let Some(next) = self.replication.replicas().first()
        {
            self.stewardship.suppose(*next);
        }
        self.copies_changed(cx);
        self.outbox.try_soon();
        self.send_outbox(false, cx);
    }
}

impl Cx {
    /// Tells a node that this one keeps the job no longer.
    pub(in crate::node) fn say_left(&mut self, to: NodeId, id: JobId) {
        if to != self.me {
            self.emit(Output::Send(to, Message::Left(id)));
        }
    }
}
