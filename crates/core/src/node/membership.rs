//! Members come, go and restart: what that means for jobs. Who is believed alive is in `peers`.

use filch_types::wire::{Beat, Hello, JobBeatAck, JobDigest, JobState, Message, Response, Summary};
use filch_types::{JobId, NodeId, StoreId, Timestamp, limits};

use super::cx::Cx;
use super::job::Job;
use super::peers::Peer;
use super::{Node, Timer};
use crate::io::{Event, Output, Token};
use crate::view::Role;

impl Job {
    /// Removes a peer from the holders of everything that it acked with an earlier store.
    fn store_changed(&mut self, p: NodeId, store: StoreId) {
        self.replication.store_changed(p, store);
        self.sync.store_changed(&p);
        self.earlier.agrees(p);
        self.pins.store_changed(p, store);
        self.outbox.store_changed(p, store);
    }

    fn peer_restarted(&mut self, p: NodeId, cx: &mut Cx) {
        self.worker_restarted(p, cx);
        self.vacate(p, cx);
    }

    /// Handles a member that is there, or there again: it may have missed something.
    fn peer_came_back(&mut self, p: NodeId, cx: &mut Cx) {
        if self.replication.replicas().contains(&p) {
            self.sync.differs(&p);
            self.sync.may_hold(&p);
            self.sync.may_be_ahead(&[p]);
            // It is asked first, not when its turn comes among all peers.
            self.outbox.known();
            if !self.outbox.is_empty() {
                cx.timers.sooner(Timer::Resend(self.id), cx.now);
            }
            self.nudge_submission(cx);
            self.look_again(cx);
            let (timer, at) = (Timer::AntiEntropy(self.id), cx.now + cx.cfg.timing.beat);
            match self.replication.role() {
                Role::Observer => cx.timers.sooner(timer, at),
                _ => cx.timers.ensure(timer, at),
            }
        }
        self.choose_steward(cx);
        self.copies_changed(cx);
        self.charge_unfinished(p, cx);
        // A handover may overtake the hello that says that its sender drains.
        self.take_over(cx);
    }

    fn peer_died(&mut self, p: NodeId, cx: &mut Cx) {
        self.earlier.gone(&p);
        self.reclaim(p, cx);
        self.choose_steward(cx);
        self.nudge_submission(cx);
        self.copies_changed(cx);
        if !self.outbox.is_empty() {
            cx.timers.sooner(Timer::Resend(self.id), cx.now);
        }
    }

    /// Handles the end of a suspend of the machine or the process.
    pub(super) fn woke_up(&mut self, cx: &mut Cx) {
        self.steward_woke_up(cx);
        self.sync.came_back();
        self.sync.may_be_ahead(self.replication.replicas());
        // Nobody else grants a job that nobody else keeps.
        if self.replication.replicas() != [cx.me] {
            self.work.stood_still(cx.now);
        }
    }
}

impl Node {
    pub(super) fn peer_down(&mut self, p: NodeId) {
        let Some(lost) = self.cx.peer_down(p) else { return };
        for id in lost {
            self.on_request_failed(id);
        }
        self.at_live(|job, cx| job.part_peer_down(p, cx));
    }

    /// Treats a worker as absent that was looked for and did not answer.
    pub(super) fn not_found(&mut self, w: NodeId) {
        if self.cx.peers.not_found(&w) {
            self.at_live(|job, cx| job.part_holder_absent(w, cx));
        }
    }

    pub(super) fn heard_from(&mut self, p: NodeId) {
        if self.cx.heard_from(p) {
            tracing::debug!(peer = ?p, "a peer that was believed dead lives");
            self.cx.event(Event::PeerJoined(p));
            self.peer_came_back(p);
        }
    }

    pub(super) fn on_hello_request(&mut self, from: NodeId, token: Token, h: Hello) {
        let own = self.cx.own_hello();
        self.cx.respond(token, Response::Hello(own));
        if !self.cx.peers.get(&from).is_some_and(Peer::is_connected) {
            self.cx.peer_up(from);
        }
        self.on_hello(from, h);
    }

    pub(super) fn on_hello(&mut self, from: NodeId, mut h: Hello) {
        // The name goes into logs of lines and columns.
        h.name.retain(|c| !c.is_control());
        h.name.truncate(h.name.floor_char_boundary(limits::MAX_NAME));
        h.capabilities.truncate(256);
        h.unfinished.truncate(limits::MAX_UNFINISHED);
        h.unfinished.retain(|one| one.task < limits::MAX_TASKS);
        let Some(told) = self.cx.peers.greet(&from, h, self.cx.now) else { return };
        if let Some(store) = told.other_store {
            tracing::debug!(peer = ?from, ?store, "a peer has another store: copies in the old one do not count");
            self.jobs.values_mut().for_each(|job| job.store_changed(from, store));
        }
        if told.restarted {
            tracing::debug!(peer = ?from, "a peer has restarted");
            self.jobs.values_mut().for_each(|job| job.peer_restarted(from, &mut self.cx));
        }
        if told.restarted || told.other_store.is_some() {
            self.cx.doubt(from);
        } else if told.known {
            self.cx.certain(from);
        }
        if told.joined {
            self.cx.event(Event::PeerJoined(from));
        }
        // Both ends of a connection ask for a hello, so most come twice.
        if !told.again {
            self.peer_came_back(from);
        }
    }

    /// Handles a member that is there, or there again: tells it what it may have missed, and checks
    /// who is the steward of each job.
    fn peer_came_back(&mut self, p: NodeId) {
        self.announce_to(p);
        self.jobs.values_mut().for_each(|job| job.peer_came_back(p, &mut self.cx));
        self.cx.ask_for_manifests(p);
        self.cx.beat_soon(p);
        self.cx.tell_soon();
    }

    /// Tells a member that just came of the jobs that this node is the steward of.
    fn announce_to(&mut self, p: NodeId) {
        if !self.cx.peers.announce_to(&p) {
            return;
        }
        let live = self.cx.agenda.live().filter_map(|id| self.jobs.get(id));
        let stewarded = live.filter(|j| j.stewardship.is_steward() && j.state == JobState::Active);
        let list: Vec<Summary> = stewarded.take(128).map(|job| job.summary(&self.cx)).collect();
        for chunk in list.chunks(64) {
            self.cx.emit(Output::Send(p, Message::Announce(chunk.to_vec())));
        }
    }

    pub(super) fn on_silence_timer(&mut self, p: NodeId) {
        if self.cx.fell_silent(p) {
            tracing::debug!(peer = ?p, "a peer is believed dead");
            self.cx.event(Event::PeerLost(p));
            self.jobs.values_mut().for_each(|job| job.peer_died(p, &mut self.cx));
        }
    }

    /// Sends a heartbeat: what is held of the jobs that `p` is the steward of, and digests of those that it keeps, too.
    pub(super) fn on_beat_timer(&mut self, p: NodeId) {
        if p == self.cx.me {
            return self.beat_self();
        }
        if !self.cx.peers.beat_due(&p) {
            return;
        }
        let (mut beat, mut shared) = (self.cx.new_beat(), false);
        self.at_live(|job, cx| shared |= job.add_to_beat(p, &mut beat, cx));
        self.cx.beat_or_probe(p, beat, shared);
    }

    pub(super) fn on_probes_timer(&mut self) {
        let due = self.cx.peers.due_probes(self.cx.now);
        due.into_iter().for_each(|p| self.on_beat_timer(p));
        if let Some(next) = self.cx.peers.next_probe() {
            self.cx.timers.set(Timer::Probes, next);
        }
    }

    /// Renews the leases of this node where it is its own steward, by the same rules as those of others.
    fn beat_self(&mut self) {
        let mut any = false;
        self.at_busy(|job, cx| any |= job.stewardship.steward_id() == cx.me && job.beat_self(cx));
        if any {
            self.cx.timers.set(Timer::Beat(self.cx.me), self.cx.now + self.cx.cfg.timing.beat);
        }
    }

    pub(super) fn on_beat(&mut self, from: NodeId, token: Token, mut beat: Beat) {
        self.cx.peers.hear_beat(&from, &mut beat);
        self.cx.take_back_full(from);
        let mut jobs = Vec::new();
        for jb in beat.jobs.into_iter().take(limits::MAX_BEAT_JOBS) {
            jobs.push(match self.jobs.get_mut(&jb.job) {
                Some(job) => job.steward_beat(from, jb, &mut self.cx),
                None => self.cx.beat_for_unknown(jb.job, jb.epoch, jb.held),
            });
        }
        for o in beat.terms.into_iter().take(limits::MAX_BEAT_JOBS) {
            jobs.push(match self.jobs.get_mut(&o.job) {
                Some(job) => job.answer_as_steward(from, o.epoch, &mut self.cx),
                None => self.cx.beat_for_unknown(o.job, o.epoch, Vec::new()),
            });
        }
        let mut digests = Vec::new();
        for d in beat.digests.into_iter().take(limits::MAX_BEAT_JOBS) {
            if let Some(tomb) = self.cx.tombstones.get(&d.job).cloned() {
                self.cx.emit(Output::Send(from, Message::Facts(vec![tomb])));
                continue;
            }
            self.at(d.job, |job, cx| {
                digests.extend(job.digest_of());
                job.compare_digest(from, d, cx);
            });
        }
        self.cx.respond(token, Response::Beat { jobs, digests });
    }

    pub(super) fn on_beat_answer(
        &mut self,
        p: NodeId,
        sent: Timestamp,
        compared: Vec<JobId>,
        jobs: Vec<JobBeatAck>,
        digests: Vec<JobDigest>,
    ) {
        if self.cx.peers.beat_answered(&p) {
            self.cx.timers.set(Timer::Beat(p), self.cx.now);
        }
        for ack in jobs {
            self.at(ack.job, |job, cx| job.apply_beat_ack(p, sent, ack, cx));
        }
        for id in compared.into_iter().filter(|id| !digests.iter().any(|d| d.job == *id)) {
            self.at(id, |job, _| job.does_not_know(p));
        }
        for d in digests {
            self.at(d.job, |job, cx| job.compare_digest(p, d, cx));
        }
    }
}
