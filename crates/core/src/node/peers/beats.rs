//! Heartbeats to peers that share a job with this node, and probes of those that do not.

use filch_types::time::Span;
use filch_types::wire::{Beat, JobBeatAck, JobState, LeaseRun, Request};
use filch_types::{Epoch, JobId, Load, NodeId, Timestamp};

use crate::node::cx::Cx;
use crate::node::{RequestKind, Timer};

/// Rounds of probes per period.
const PROBE_ROUNDS: u64 = 8;
/// Time after which a member hears the load of this machine again, if nothing else is said.
const TELL_LOAD: Span = Span(30_000_000);
/// Maximum number of members that are told at once.
const TELL_LOAD_TO: usize = 32;

impl Cx {
    /// Returns a heartbeat that says nothing of any job.
    pub fn new_beat(&self) -> Beat {
        let full = self.disk_is_full();
        let idle = if self.is_paused() { 0 } else { self.slots.idle() };
        let (queued, load) = (self.slots.queued(), self.load().map(Box::new));
        Beat { queued, idle, full, load, ..Beat::default() }
    }

    /// Sends a heartbeat that says something. If it says nothing, and no active job is `shared`, the peer is only probed, now and then.
    pub fn beat_or_probe(&mut self, p: NodeId, beat: Beat, shared: bool) {
        let Some(peer) = self.peers.all.get(&p) else { return };
        let (last_heard, in_flight) = (peer.last_heard, peer.beat_in_flight);
        let (every, idle) = (self.cfg.timing.beat, self.cfg.timing.idle_beat);
        let interest = shared || !beat.jobs.is_empty() || !beat.digests.is_empty();
        // One of the two probes, the other one only if it hears nothing.
        let idle = if self.me < p { idle } else { Span(idle.0 * 3 / 2) };
        let due = self.probe_round(last_heard + idle);
        if !interest && self.now < due {
            return self.probe_later(p, due);
        }
        if interest {
            self.timers.set(Timer::Beat(p), self.now + every);
        } else {
            self.probe_later(p, self.probe_round(self.now + idle));
        }
        if !in_flight {
            self.send_beat(p, beat);
        }
    }

    /// Answers a heartbeat about a job that this node does not have.
    pub fn beat_for_unknown(&self, id: JobId, epoch: Epoch, held: Vec<LeaseRun>) -> JobBeatAck {
        if self.tombstones.has(&id) {
            let deleted = JobBeatAck::new(id, Some(self.me), epoch, JobState::Deleted);
            return JobBeatAck { revoked: held, ..deleted };
        }
        JobBeatAck::new(id, None, epoch, JobState::Active)
    }

    /// Sends a heartbeat to `p` as soon as the last one is answered.
    pub fn beat_soon(&mut self, p: NodeId) {
        if p != self.me
            && let Some(peer) = self.peers.all.get_mut(&p)
            && peer.beat_in_flight
        {
            peer.beat_again = true;
            return;
        }
        self.timers.sooner(Timer::Beat(p), self.now);
    }

    /// Nothing is shared with `p` now. All such peers have one timer: there may be hundreds of them.
    fn probe_later(&mut self, p: NodeId, at: Timestamp) {
        if let Some(peer) = self.peers.all.get_mut(&p) {
            peer.probe_at = Some(at);
            self.timers.sooner(Timer::Probes, at);
        }
    }

    fn send_beat(&mut self, p: NodeId, beat: Beat) {
        if let Some(peer) = self.peers.all.get_mut(&p) {
            peer.beat_in_flight = true;
            (peer.told, peer.told_full) = (Some(self.now), beat.full);
            let since = *peer.unanswered_since.get_or_insert(self.now);
            self.timers.ensure(Timer::Silence(p), since + self.cfg.timing.dead_after);
        }
        let compared = beat.digests.iter().map(|d| d.job).collect();
        self.ask(p, Request::Beat(beat), RequestKind::Beat(compared));
    }

    /// Takes the load of this machine. Of two idle nodes, only one sends heartbeats; the other one
    /// tells its load from time to time.
    pub fn on_load(&mut self, load: Load) {
        self.set_load(load);
        let old = |at: Timestamp| self.now.since(at) >= TELL_LOAD;
        let late = self.peers.all.iter().filter(|(_, p)| p.connected && p.told.is_none_or(old));
        let late: Vec<NodeId> = late.map(|(id, _)| *id).take(TELL_LOAD_TO).collect();
        late.into_iter().for_each(|p| self.probe_now(p));
    }

    /// Tells a peer that the disk here has room again, if it has last heard the opposite: an answer to its probe does not say so.
    pub fn take_back_full(&mut self, p: NodeId) {
        if !self.disk_is_full() && self.peers.all.get(&p).is_some_and(|peer| peer.told_full) {
            self.probe_now(p);
        }
    }

    /// Asks a peer whether it is there, before its next probe is due.
    pub fn probe_now(&mut self, p: NodeId) {
        if self.peers.all.get(&p).is_some_and(|x| x.connected && !x.beat_in_flight) {
            let beat = self.new_beat();
            self.send_beat(p, beat);
        }
    }

    /// The last round of probes before `at`. A node that has hundreds of idle peers wakes up for many of them at once, and not when others do.
    fn probe_round(&self, at: Timestamp) -> Timestamp {
        let every = (self.cfg.timing.idle_beat.0 / PROBE_ROUNDS).max(1);
        let phase = (u64::from(u16::from_le_bytes([self.me.0[0], self.me.0[1]])) * every) >> 16;
        Timestamp(((at.0 + phase) / every * every).saturating_sub(phase))
    }

    /// Tries again later after a heartbeat was not answered.
    pub fn beat_failed(&mut self, p: NodeId) {
        let now = self.now;
        if let Some(peer) = self.peers.all.get_mut(&p) {
            peer.beat_in_flight = false;
            peer.beat_again = false;
            if peer.connected {
                self.timers.sooner(Timer::Beat(p), now + self.cfg.timing.beat);
            }
        }
    }
}
