//! The owner: submits (P3).

use filch_types::record::Record;
use filch_types::{JobSpec, NodeId, limits};

use crate::ClientError;
use crate::io::{ClientId, Event, Output, Reply};
use crate::node::cx::Cx;
use crate::node::job::Job;
use crate::node::peers::Peer;
use crate::node::replication::Submission;
use crate::node::{AfterCommit, Timer};

impl Job {
    /// Handles the same submit once more: its client has not heard the answer.
    pub fn resubmit(&mut self, client: ClientId, cx: &mut Cx) {
        let k = self.manifest.k;
        let s = self
            .replication
            .submission
            .get_or_insert_with(|| Submission { want: k, ..Submission::default() });
        s.clients.push(client);
        cx.emit(Output::Reply(client, Reply::Submitted(self.id)));
        cx.timers.ensure(Timer::Submit(self.id), cx.now + cx.cfg.timing.submit);
        self.resend_replication(cx);
        // Members of R may have gone since; the repair of a job that nobody waited for was in no hurry.
        self.copies_changed(cx);
        cx.timers.sooner(Timer::Repair(self.id), cx.now + cx.cfg.timing.resend);
        self.nudge_submission(cx);
    }

    /// Notes that the manifest and its closure are durable here. The job may start, and copies may
    /// be made.
    pub fn now_held(&mut self, cx: &mut Cx) {
        tracing::debug!(job = ?self.id, "the job is durably here");
        let (me, now, store) = (cx.me, cx.now, cx.cfg.store);
        let new = self.replication.now_held();
        self.earlier.kept(now);
        self.facts.job_held();
        self.sync.facts_changed();
        if !self.manifest.replicas.contains(&me) {
            self.sync.may_be_ahead(&self.replication.replicas);
        }
        if self.manifest.owner != me && cx.removed.contains(&self.manifest.owner) {
            self.ask_whether_over(cx);
        }
        self.replication.holders.insert(me, store);
        self.outbox.kept_here(me, store);
        let tell: Vec<NodeId> =
            std::mem::take(&mut self.replication.tell_held).into_iter().collect();
        let unheard_of = self.facts.fold().digest().0 == 0 && self.stewardship.is_untouched();
        let fresh = new && self.replication.submission.is_some() && unheard_of;
        for p in tell {
            cx.emit(Output::Send(p, filch_types::wire::Message::Held { job: self.id, store }));
        }
        cx.agenda.add(self.id);
        if fresh {
            self.resend_replication(cx);
            self.become_steward(true, cx);
        } else {
            self.choose_steward(cx);
        }
        for tasks in std::mem::take(&mut self.replication.cancelled).iter() {
            self.cancel_tasks(tasks, cx);
        }
        self.set_runnable(true, cx);
        self.copies_changed(cx);
        self.nudge_submission(cx);
        cx.timers.ensure(Timer::AntiEntropy(self.id), cx.now + cx.cfg.timing.anti_entropy);
        self.hear_early(cx);
    }

    /// Accepts a submit once k distinct stores hold manifest and closure.
    pub fn nudge_submission(&mut self, cx: &mut Cx) {
        let id = self.id;
        let Some(s) = &self.replication.submission else { return };
        if !self.replication.held() || self.replication.holders.len() < usize::from(s.want) {
            return;
        }
        let holders: Vec<NodeId> = self.replication.holders.keys().copied().collect();
        let clients = self.replication.submission.take().map(|s| s.clients).unwrap_or_default();
        let copies = self.replication.holders.iter().map(|(n, s)| (*n, *s)).collect();
        cx.timers.cancel(Timer::Submit(id));
        cx.event(Event::Copies(id, copies));
        for c in clients {
            cx.emit(Output::Reply(c, Reply::Accepted { job: id, holders: holders.clone() }));
        }
    }

    /// Starts the time limit of a submit again if more of its inputs have arrived at a member of R.
    pub fn on_fetching(&mut self, from: NodeId, bytes: u64, cx: &mut Cx) {
        let is_member = self.replication.replicas.contains(&from);
        let Some(s) = self.replication.submission.as_mut().filter(|_| is_member) else { return };
        let arrived = s.arrived.entry(from).or_default();
        if bytes > *arrived {
            *arrived = bytes;
            cx.timers.set(Timer::Submit(self.id), cx.now + cx.cfg.timing.submit);
        }
    }

    /// Refuses a submit for which there were not enough copies in time.
    pub fn on_submit_timer(&mut self, cx: &mut Cx) {
        let Some(s) = self.replication.submission.take() else { return };
        let have = self.replication.holders.len() as u8;
        let lacking =
            self.replication.replicas.iter().filter(|n| !self.replication.holders.contains_key(n));
        let names =
            lacking.map(|n| cx.peers.hello(n).map_or_else(|| n.short(), |h| h.name.clone()));
        let why = match s.why.is_empty() {
            true => format!("none has arrived on {}", Vec::from_iter(names).join(", ")),
            false => s.why,
        };
        let e = ClientError::Copies { have, want: s.want, why };
        tracing::debug!(job = ?self.id, have, want = s.want, "a submit ran out of time");
        for c in s.clients {
            cx.emit(Output::Reply(c, Reply::Refused(e.clone())));
        }
        self.maybe_drop(cx);
    }

    /// Writes manifest and the statement that the closure is here.
    pub fn hold(&mut self, cx: &mut Cx) {
        let id = self.id;
        let me = cx.me;
        if !self.replication.replicas.contains(&me) {
            // A copy that does not know that it is in R could not carry the job on alone: the fact that says so comes first.
            return;
        }
        self.replication.fetching = true;
        let mut records = self.facts.rows_to_drop(id);
        records.extend([Record::Manifest(id, (*self.signed).clone()), Record::Held(id)]);
        self.facts.manifest_coming();
        cx.commit(Vec::new(), records, AfterCommit::Held(id));
    }
}

impl Cx {
    /// Chooses who keeps a new job besides the submitter: live members, on machines as different as
    /// possible. Those that have inputs already come first, those that would be filled last.
    pub fn place(&mut self, copies: Option<u8>, spec: &JobSpec) -> Vec<NodeId> {
        let mut peers = self.usable_peers();
        let start = self.below(peers.len());
        peers.rotate_left(start);
        let is_tight =
            |p: &NodeId| self.peers.get(p).is_some_and(|p| p.is_filled_by(spec.closure_bytes));
        peers.sort_by_key(|peer| (!spec.sources.contains(peer), is_tight(peer)));
        // Full disks count only for who wants more copies than there is room for.
        let fits = |peer: &Peer| peer.has_room(spec.closure_bytes);
        let (mut peers, full): (Vec<_>, Vec<_>) =
            peers.into_iter().partition(|p| self.peers.get(p).is_some_and(fits));
        let want = usize::from(
            copies.unwrap_or(crate::DEFAULT_COPIES).clamp(1, limits::MAX_REPLICAS as u8),
        ) - 1;
        if copies.is_some() && peers.len() < want {
            peers.extend(full);
        }
        let machine = |n: &Cx, p: NodeId| n.peers.hello(&p).map(|h| h.machine);
        let mut seen = vec![Some(self.cfg.machine)];
        let mut chosen = Vec::new();
        for distinct in [true, false] {
            for p in &peers {
                let m = machine(self, *p);
                if chosen.len() < want && !chosen.contains(p) && (!distinct || !seen.contains(&m)) {
                    chosen.push(*p);
                    seen.push(m);
                }
            }
        }
        chosen
    }
}
