//! Connections come and go, members introduce themselves, and silence is noticed.

use filch_types::time::Span;
use filch_types::wire::{Hello, Request};
use filch_types::{NodeId, StoreId, limits};

use super::{MAX_DOUBTS, Peer};
use crate::io::ReqId;
use crate::node::cx::Cx;
use crate::node::{RequestKind, Timer};

impl Cx {
    /// Notes a connection to a peer, and introduces this node.
    pub fn peer_up(&mut self, p: NodeId) {
        if p == self.me
            || (self.peers.all.len() >= limits::MAX_PEERS && !self.peers.all.contains_key(&p))
        {
            return;
        }
        let now = self.now;
        let peer = self.peers.all.entry(p).or_default();
        peer.connected = true;
        peer.down_since = None;
        peer.last_heard = now;
        peer.unanswered_since = None;
        peer.beat_in_flight = false;
        peer.told = None;
        (peer.announced, peer.greeted) = (false, false);
        peer.doubts = 0;
        peer.doubted = None;
        self.say_hello(p);
        self.timers.sooner(Timer::Beat(p), now + self.cfg.timing.beat);
    }

    /// Notes that the last connection to a peer is gone. Returns the requests that it will not answer, or `None` for an unknown peer.
    pub fn peer_down(&mut self, p: NodeId) -> Option<Vec<ReqId>> {
        tracing::debug!(peer = ?p, "the last connection is gone");
        let now = self.now;
        let peer = self.peers.all.get_mut(&p)?;
        peer.connected = false;
        peer.down_since = Some(now);
        self.timers.sooner(Timer::Silence(p), now + self.cfg.timing.down_grace);
        Some(self.effects.requests_to(p))
    }

    /// Notes that a peer lives. Returns whether it was believed dead.
    pub fn heard_from(&mut self, p: NodeId) -> bool {
        let now = self.now;
        let Some(peer) = self.peers.all.get_mut(&p) else { return false };
        peer.last_heard = now;
        if peer.unanswered_since.take().is_some() && peer.connected {
            self.timers.cancel(Timer::Silence(p));
        }
        let back = peer.dead && peer.connected;
        peer.dead &= !back;
        back && peer.hello.is_some()
    }

    /// Checks whether a peer has been silent for too long. Returns whether it is believed dead from now on.
    pub fn fell_silent(&mut self, p: NodeId) -> bool {
        let (now, t) = (self.now, &self.cfg.timing);
        let Some(peer) = self.peers.all.get_mut(&p) else { return false };
        let down = peer.down_since.filter(|_| !peer.connected);
        let gone = down.is_some_and(|since| now.since(since) >= t.down_grace);
        let silent = peer.unanswered_since.is_some_and(|since| now.since(since) >= t.dead_after);
        if gone || silent {
            if !peer.dead {
                // The network closes a connection that has been silent for a whole request.
                peer.silent = down.unwrap_or(now).since(peer.last_heard) >= t.request;
            }
            return !std::mem::replace(&mut peer.dead, true) && peer.hello.is_some();
        }
        let next =
            [down.map(|s| s + t.down_grace), peer.unanswered_since.map(|s| s + t.dead_after)];
        if let Some(at) = next.into_iter().flatten().min() {
            self.timers.set(Timer::Silence(p), at);
        }
        false
    }

    /// Returns what this node says of itself.
    pub fn own_hello(&self) -> Hello {
        Hello {
            store: self.cfg.store,
            machine: self.cfg.machine,
            boot: self.cfg.boot,
            name: self.cfg.name.clone(),
            slots: self.cfg.slots,
            capabilities: self.cfg.capabilities.clone(),
            has: self.slots.has().clone(),
            draining: self.is_draining(),
            unfinished: self.cfg.unfinished.clone(),
        }
    }

    /// Returns whether a node is believed alive. This one is.
    pub fn alive(&self, p: NodeId) -> bool {
        p == self.me || self.peers.all.get(&p).is_some_and(Peer::alive)
    }

    /// Returns the store of a node, if that is known.
    pub fn store_of(&self, p: NodeId) -> Option<StoreId> {
        if p == self.me {
            Some(self.cfg.store)
        } else {
            self.peers.all.get(&p)?.hello.as_ref().map(|h| h.store)
        }
    }

    /// Returns whether `store` is the current store of `p`, as far as this node knows. Returns
    /// false while that is in doubt.
    pub fn speaks_of(&self, p: NodeId, store: StoreId) -> bool {
        let asked = self.peers.all.get(&p).and_then(|p| p.doubted);
        let doubted = asked.is_some_and(|at| self.now.since(at) < self.cfg.timing.request);
        self.store_of(p).is_none_or(|s| s == store) && !doubted
    }

    /// Introduces this node to a peer, which answers in the same way.
    pub fn say_hello(&mut self, p: NodeId) {
        let hello = self.own_hello();
        self.ask(p, Request::Hello(hello), RequestKind::Hello);
    }

    /// Updates the round trip to a peer after an answer.
    pub fn measured(&mut self, p: NodeId, rtt: Span) {
        if let Some(peer) = self.peers.all.get_mut(&p) {
            // Quick to fall, slow to rise: an answer may have waited for a connection, a disk or a slot, none is faster than the way.
            peer.rtt = if peer.rtt.0 == 0 || rtt < peer.rtt {
                rtt
            } else {
                Span((peer.rtt.0 * 7 + rtt.0) / 8)
            };
        }
    }

    /// Asks a peer for its hello again after it contradicted the one before. One of the two may be
    /// a late answer of a process that has ended, so only the new answer counts.
    pub fn doubt(&mut self, p: NodeId) {
        if let Some(peer) = self.peers.all.get_mut(&p)
            && peer.doubts < MAX_DOUBTS
        {
            peer.doubts += 1;
            self.say_hello(p);
        }
    }

    /// Ends the doubt about which store a peer has.
    pub fn certain(&mut self, p: NodeId) {
        if let Some(peer) = self.peers.all.get_mut(&p) {
            peer.doubted = None;
        }
    }

    /// Returns connected members that are alive and not draining: they could keep a job or run
    /// tasks.
    pub fn usable_peers(&self) -> Vec<NodeId> {
        let usable = self.peers.all.iter().filter(|(_, p)| p.is_usable());
        usable.map(|(id, _)| *id).collect()
    }
}
