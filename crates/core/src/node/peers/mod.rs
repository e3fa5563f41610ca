//! The members of the cluster that this node knows, and which of them it believes alive. Stewards, leases and placement rest on this soft
//! state.

mod beats;
mod liveness;

use std::collections::{BTreeMap, BTreeSet};

use filch_types::time::Span;
use filch_types::wire::{Beat, Hello};
use filch_types::{Load, NodeId, StoreId, Timestamp, limits};

/// Limit on the times that a peer with contradicting hellos is asked again, per connection.
const MAX_DOUBTS: u8 = 8;

/// A member as this node knows it. Simulated clusters have thousands of nodes with dozens of peers
/// each, so the fields that every message touches are small and together.
#[derive(Clone, Debug, Default)]
#[repr(C)]
pub(crate) struct Peer {
    last_heard: Timestamp,
    /// Time at which the oldest unanswered probe was sent.
    unanswered_since: Option<Timestamp>,
    hello: Option<Box<Hello>>,
    connected: bool,
    dead: bool,
    /// The peer had been silent for a while when it was last given up.
    silent: bool,
    beat_in_flight: bool,
    beat_again: bool,
    /// The peer said that its disk is full.
    disk_full: bool,
    /// The peer was told of the running jobs.
    announced: bool,
    /// The peer has introduced itself since it connected.
    greeted: bool,
    /// Number of times that the peer was asked again for its hello, since it connected.
    doubts: u8,
    /// Time at which the peer named another store than before. It is asked again, and until it
    /// answers, its messages may be about the earlier store.
    doubted: Option<Timestamp>,
    /// Smoothed round trip; zero if unknown.
    rtt: Span,
    queued: u64,
    /// Number of slots without work, and load, as of the last heartbeat.
    idle: u16,
    load: Option<Box<Load>>,
    down_since: Option<Timestamp>,
    /// Time of the next probe. `None` while something is shared with the peer, or nothing is
    /// connected.
    probe_at: Option<Timestamp>,
    /// Time at which the peer last named another store than before. Messages about the earlier
    /// store may still be on their way.
    renewed: Option<Timestamp>,
    /// Time of the last heartbeat to the peer.
    told: Option<Timestamp>,
    /// That heartbeat said that the disk here is full.
    told_full: bool,
}

impl Peer {
    /// Returns whether the peer has introduced itself and is not believed dead.
    pub fn alive(&self) -> bool {
        self.hello.is_some() && !self.dead
    }
    /// Returns whether the peer is alive, connected and stays.
    pub fn is_usable(&self) -> bool {
        self.alive() && self.connected && self.hello().is_some_and(|h| !h.draining)
    }
    /// Returns what the peer said of itself.
    pub fn hello(&self) -> Option<&Hello> {
        self.hello.as_deref()
    }
    /// Returns whether the hello is of the process that is connected now. Other messages of a new process can come before its own.
    pub fn has_greeted(&self) -> bool {
        self.connected && self.greeted
    }
    /// Returns whether there is a connection to the peer.
    pub fn is_connected(&self) -> bool {
        self.connected
    }
    /// Returns whether the peer is believed dead.
    pub fn is_dead(&self) -> bool {
        self.dead
    }
    /// Returns whether the peer is believed dead only because it does not answer. The network of this node may be gone as well.
    pub fn is_silent(&self) -> bool {
        self.dead && self.silent
    }
    /// Returns whether the disk of the peer is full, as it said last.
    pub fn disk_full(&self) -> bool {
        self.disk_full
    }
    /// Returns whether the peer can keep a job with so many bytes of inputs, as far as is known of its disk.
    pub fn has_room(&self, bytes: u64) -> bool {
        !Load::lacks_room(self.load.as_deref(), self.disk_full, bytes)
    }
    /// Returns whether twice as much as the peer keeps free is left beside so many bytes, as far as is known.
    pub fn can_spare(&self, bytes: u64) -> bool {
        let spare =
            |load: &Load| load.disk_free.saturating_sub(bytes) >= 2 * Load::kept_free(load.disk);
        self.load.as_deref().is_none_or(spare)
    }
    /// Returns whether so many bytes would leave the peer short of room, and take more than half of what it has.
    pub fn is_filled_by(&self, bytes: u64) -> bool {
        !self.can_spare(bytes)
            && self.load.as_deref().is_some_and(|load| bytes > load.disk_free / 2)
    }
    /// Returns when the peer was last heard from.
    pub fn last_heard(&self) -> Timestamp {
        self.last_heard
    }
    /// Returns when the peer named another store than before, until it has confirmed that.
    pub fn doubted(&self) -> Option<Timestamp> {
        self.doubted
    }
    /// Returns when the peer last named another store than before.
    pub fn renewed(&self) -> Option<Timestamp> {
        self.renewed
    }
    /// Returns the smoothed round trip; zero if it is unknown.
    pub fn rtt(&self) -> Span {
        self.rtt
    }
    /// Returns the number of tasks queued at the peer, as of its last heartbeat.
    pub fn queued(&self) -> u64 {
        self.queued
    }
    /// Returns the number of slots without work at the peer, as of its last heartbeat.
    pub fn idle(&self) -> u16 {
        self.idle
    }
    /// Returns the load of the peer's machine, as of its last heartbeat.
    pub fn load(&self) -> Option<Load> {
        self.load.as_deref().copied()
    }
}

/// Changes that a hello tells of.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Greeting {
    /// The peer is new here, or was believed dead.
    pub joined: bool,
    /// The peer has another store than before: copies in the old one do not count.
    pub other_store: Option<StoreId>,
    /// The peer's process is another one than before.
    pub restarted: bool,
    /// The peer had introduced itself before.
    pub known: bool,
    /// The peer says the same as before, on the same connection.
    pub again: bool,
}

/// See the module.
#[derive(Clone, Debug, Default)]
pub(super) struct Peers {
    all: BTreeMap<NodeId, Peer>,
    /// Workers out of sight that were asked whether they are there.
    sought: BTreeSet<NodeId>,
}

impl Peers {
    /// Returns a known peer.
    pub fn get(&self, p: &NodeId) -> Option<&Peer> {
        self.all.get(p)
    }
    /// Returns what a known peer said of itself.
    pub fn hello(&self, p: &NodeId) -> Option<&Hello> {
        self.all.get(p)?.hello.as_deref()
    }
    /// Returns all known peers.
    pub fn iter(&self) -> impl Iterator<Item = (&NodeId, &Peer)> {
        self.all.iter()
    }
    /// Returns all peers with a connection.
    pub fn connected(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.all.iter().filter(|(_, p)| p.connected).map(|(id, _)| *id)
    }
    /// Returns the smoothed round trip to a peer; `None` for an unknown peer.
    pub fn rtt(&self, p: &NodeId) -> Option<Span> {
        self.all.get(p).map(|p| p.rtt)
    }
    /// Returns the number of known peers.
    pub fn len(&self) -> usize {
        self.all.len()
    }
    /// Returns the number of workers that were asked whether they are there.
    pub fn sought(&self) -> usize {
        self.sought.len()
    }

    /// Takes what a peer says of itself. Returns what has changed, or `None` for an unknown peer.
    pub fn greet(&mut self, from: &NodeId, mut h: Hello, now: Timestamp) -> Option<Greeting> {
        let peer = self.all.get_mut(from)?;
        // A process that goes down does not change its mind: this hello was overtaken by a later one.
        h.draining |= peer.hello().is_some_and(|old| old.draining && old.boot == h.boot);
        let was_dead = std::mem::take(&mut peer.dead);
        let greeted = std::mem::replace(&mut peer.greeted, true);
        let again = greeted && !was_dead && peer.doubted.is_none() && peer.hello() == Some(&h);
        let (store, boot) = (h.store, h.boot);
        let Some(old) = peer.hello.replace(Box::new(h)) else {
            return Some(Greeting { joined: true, ..Greeting::default() });
        };
        let other_store = (old.store != store).then_some(store);
        if other_store.is_some() {
            (peer.doubted, peer.renewed) = (Some(now), Some(now));
        }
        let restarted = old.boot != boot;
        Some(Greeting { joined: was_dead, other_store, restarted, known: true, again })
    }
    /// Takes what a heartbeat says of its sender.
    pub fn hear_beat(&mut self, from: &NodeId, beat: &mut Beat) {
        if let Some(peer) = self.all.get_mut(from) {
            (peer.queued, peer.idle, peer.load) = (beat.queued, beat.idle, beat.load.take());
            peer.disk_full = beat.full;
        }
    }
    /// Notes that a heartbeat was answered. Returns whether the next one is due at once.
    pub fn beat_answered(&mut self, p: &NodeId) -> bool {
        let Some(peer) = self.all.get_mut(p) else { return false };
        peer.beat_in_flight = false;
        std::mem::take(&mut peer.beat_again)
    }
    /// Notes that a heartbeat to a peer is due. Returns whether it can be sent.
    pub fn beat_due(&mut self, p: &NodeId) -> bool {
        let Some(peer) = self.all.get_mut(p) else { return false };
        peer.probe_at = None;
        peer.connected
    }
    /// Returns the peers whose probe is due.
    pub fn due_probes(&self, now: Timestamp) -> Vec<NodeId> {
        let due = self.all.iter().filter(|(_, p)| p.probe_at.is_some_and(|at| at <= now));
        due.map(|(id, _)| *id).collect()
    }
    /// Returns the time of the next probe.
    pub fn next_probe(&self) -> Option<Timestamp> {
        self.all.values().filter_map(|p| p.probe_at).min()
    }
    /// Notes that a peer is told of the running jobs. Returns whether it was not told before.
    pub fn announce_to(&mut self, p: &NodeId) -> bool {
        self.all.get_mut(p).is_some_and(|p| !std::mem::replace(&mut p.announced, true))
    }
    /// Notes that the own process stood still: no peer is silent for that.
    pub fn woke_up(&mut self, now: Timestamp) {
        for peer in self.all.values_mut() {
            (peer.unanswered_since, peer.last_heard) = (None, now);
        }
    }
    /// Notes that a worker without a connection is looked for. Returns whether it was not before.
    pub fn look_for(&mut self, w: NodeId) -> bool {
        let connected = self.all.get(&w).is_some_and(|p| p.connected);
        !connected && self.sought.len() < limits::MAX_PEERS && self.sought.insert(w)
    }
    /// Ends the search for a worker. Returns whether it was looked for and has no connection.
    pub fn not_found(&mut self, w: &NodeId) -> bool {
        self.sought.remove(w) && self.all.get(w).is_none_or(|p| !p.connected)
    }
    /// Notes that a worker which was looked for answered.
    pub fn found(&mut self, w: &NodeId) {
        self.sought.remove(w);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(1_000);

    fn hello(store: u8, boot: u64) -> Hello {
        Hello {
            store: StoreId([store; 16]),
            machine: Default::default(),
            boot,
            name: "test".into(),
            slots: 1,
            capabilities: vec![],
            has: Default::default(),
            draining: false,
            unfinished: vec![],
        }
    }

    #[test]
    fn a_hello_tells_what_has_changed() {
        let (mut peers, p) = (Peers::default(), NodeId([1; 32]));
        assert_eq!(peers.greet(&p, hello(1, 1), NOW), None, "nobody knows it");
        peers.all.insert(p, Peer::default());
        let new = Greeting { joined: true, ..Greeting::default() };
        assert_eq!(peers.greet(&p, hello(1, 1), NOW), Some(new));
        let same = Greeting { known: true, ..Greeting::default() };
        let again = Greeting { again: true, ..same };
        assert_eq!(peers.greet(&p, hello(1, 1), NOW), Some(again), "nothing has changed");
        let restarted = Greeting { restarted: true, ..same };
        assert_eq!(peers.greet(&p, hello(1, 2), NOW), Some(restarted));
        assert_eq!(peers.all[&p].doubted, None);
        let leaves = Hello { draining: true, ..hello(1, 2) };
        peers.greet(&p, leaves, NOW);
        peers.greet(&p, hello(1, 2), NOW);
        assert!(peers.all[&p].hello().unwrap().draining, "an old hello came late");
        let other_store = Some(StoreId([2; 16]));
        assert_eq!(peers.greet(&p, hello(2, 2), NOW), Some(Greeting { other_store, ..same }));
        assert_eq!(peers.all[&p].doubted, Some(NOW), "until it has said so again");
        assert_eq!(peers.greet(&p, hello(2, 2), NOW), Some(same), "the doubt ends");
    }

    #[test]
    fn a_worker_is_looked_for_once_and_only_without_a_connection() {
        let (mut peers, near, far) = (Peers::default(), NodeId([1; 32]), NodeId([2; 32]));
        peers.all.insert(near, Peer { connected: true, ..Peer::default() });
        assert!(!peers.look_for(near));
        assert!(peers.look_for(far) && !peers.look_for(far));
        assert!(peers.not_found(&far) && !peers.not_found(&far));
    }
}
