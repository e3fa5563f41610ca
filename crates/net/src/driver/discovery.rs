//! Discovery of members: dials what the address book says is due, and passes learned addresses on.

use std::sync::PoisonError;
use std::time::{Duration, Instant};

use filch_types::NodeId;
use filch_types::members::Known;
use libp2p::multiaddr::Protocol;
use libp2p::swarm::dial_opts::{DialOpts, PeerCondition};
use libp2p::{Multiaddr, PeerId};
use tokio::net::lookup_host;

use super::{Driver, Inbound};
use crate::address::{self, Address};
use crate::book::{Failure, LearntBy, Target};
use crate::exchange;
use crate::given;
use crate::handle::NetEvent;
use crate::names::MAX_ADDRESSES;

/// Interval at which addresses are exchanged with one random peer, so that every node learns of all
/// others in the end.
pub(super) const COMPARE: Duration = Duration::from_secs(300);
/// Number of random peers that are told of new addresses.
const SPREAD_TO: usize = 3;
/// Delay before they are told. When many nodes start at once, one message then covers many
/// addresses.
const SPREAD_AFTER: Duration = Duration::from_millis(700);
/// Maximum number of nodes whose failed dials are reported.
pub(super) const MAX_NAMED: usize = 64;
const LOOKUP_LIMIT: Duration = Duration::from_secs(5);
const MAX_LOOKED_UP: usize = 8;

impl Driver {
    /// Adds the addresses that a member had in an earlier run.
    pub fn remember(&mut self, node: NodeId, addrs: Vec<Address>, now: Instant) {
        let Some(peer) = address::peer_id(&node) else { return };
        let addrs: Vec<Multiaddr> = addrs.into_iter().map(|a| a.addr).collect();
        self.book_changed = true;
        self.book.learn(peer, &addrs, LearntBy::Own, now);
    }

    /// Notes an address that somebody on the LAN has announced.
    pub fn on_announced(&mut self, (peer, addr): (PeerId, Multiaddr), now: Instant) {
        if let Ok(found) = address::split(addr) {
            self.learn(peer, &[found.addr], LearntBy::Lan, now);
        }
    }

    /// Does what is due about other nodes: mDNS, dials and exchanges.
    pub fn discover(&mut self, now: Instant) {
        if let Some(lan) = &mut self.lan {
            lan.update(&self.listening, self.peers.len(), now);
        }
        if self.book_changed {
            self.tell_unreached();
        }
        if self.book_changed || self.book_deadline.is_some_and(|at| at <= now) {
            self.book_changed = true;
            for (target, addrs) in self.book.due(now) {
                self.look_up_and_dial(target, addrs, now);
            }
        }
        for name in self.names.due(now) {
            // There may be many members behind it.
            self.look_up(vec![name.clone()], MAX_ADDRESSES, |found| Inbound::Named(name, found));
        }
        if self.spread.is_some_and(|at| at <= now) {
            self.spread = None;
            self.exchange_with_some(SPREAD_TO);
        }
        if self.compare <= now {
            self.compare = now + COMPARE;
            self.exchange_with_some(1);
        }
    }

    /// Dials addresses. Host names are first looked up by the system, in a task of their own.
    fn look_up_and_dial(&mut self, target: Target, addrs: Vec<Multiaddr>, now: Instant) {
        if addrs.iter().all(|a| address::ip(a).is_some()) {
            return self.dial(target, addrs, now);
        }
        self.look_up(addrs, MAX_LOOKED_UP, |found| Inbound::Resolved(target, found));
    }

    /// Looks host names up in a task of its own, and passes on what `then` makes of the addresses.
    fn look_up(
        &self,
        names: Vec<Multiaddr>,
        most: usize,
        then: impl FnOnce(Result<Vec<Multiaddr>, String>) -> Inbound + Send + 'static,
    ) {
        let (to, stop) = (self.inbound_to.clone(), self.shared.stop.clone());
        tokio::spawn(async move {
            let found = tokio::time::timeout(LOOKUP_LIMIT, look_up(&names, most));
            if let Some(found) = stop.run_until_cancelled(found).await {
                let found = found.unwrap_or_else(|_| Err("the name was not found in time".into()));
                let _ = to.send(then(found)).await;
            }
        });
    }

    /// Dials the addresses of a name at which nobody is known.
    pub fn on_named(
        &mut self,
        name: &Multiaddr,
        found: Result<Vec<Multiaddr>, String>,
        now: Instant,
    ) {
        let found = found.unwrap_or_else(|why| {
            self.given.failed(|given| given.addr == *name, &why);
            self.refused(
                name.to_string(),
                format!("it cannot be reached: {why}; still trying"),
                now,
            );
            Vec::new()
        });
        let (book, listening) = (&self.book, &self.listening);
        let met = |addr: &Multiaddr| {
            let connected = book.members().any(|(_, addrs)| addrs.contains(addr));
            connected || listening.iter().any(|(_, own)| own == addr)
        };
        let change = self.names.found(name, found, met, now);
        self.book_changed = true;
        change.gone.iter().for_each(|addr| self.book.forget_seed(addr));
        for addr in change.dial {
            self.book.seed(addr, now);
        }
    }

    /// Publishes at which of the given addresses nobody was reached.
    fn tell_unreached(&mut self) {
        let (book, names) = (&self.book, &self.names);
        let list = self.given.unreached(|given| {
            let same = |addr: &Multiaddr| given.addr == *addr || names.leads_to(&given.addr, addr);
            book.members().any(|(peer, addrs)| given.peer == Some(*peer) || addrs.iter().any(same))
        });
        *self.shared.unreached.write().unwrap_or_else(PoisonError::into_inner) = list;
    }

    /// Records why a dial failed, for the given addresses that it was about.
    pub fn note_unreached(&mut self, target: &Target, failure: Failure, why: &str) {
        let (book, names) = (&self.book, &self.names);
        let why = if failure == Failure::Self_ { "this node itself is there" } else { why };
        match target {
            Target::Peer(peer) => {
                let addrs = book.addresses(peer);
                let about = |a: &Address| {
                    a.peer == Some(*peer) || a.peer.is_none() && addrs.contains(&a.addr)
                };
                self.given.failed(about, why);
            }
            Target::Seed(addr) => {
                self.given.failed(|given| given.addr == *addr, why);
                if failure == Failure::Self_ {
                    // Normal for a name that stands for all members.
                    return;
                }
                let why = format!("{}: {why}", given::short(addr));
                self.given.failed(|given| names.leads_to(&given.addr, addr), &why);
            }
        }
    }

    pub fn dial(&mut self, target: Target, addrs: Vec<Multiaddr>, now: Instant) {
        self.count(|c| &c.dials);
        let opts = match (&target, addrs.first()) {
            (Target::Peer(peer), _) => DialOpts::peer_id(*peer)
                .addresses(addrs)
                .condition(PeerCondition::DisconnectedAndNotDialing)
                .build(),
            (Target::Seed(_), Some(addr)) => {
                DialOpts::unknown_peer_id().address(addr.clone()).build()
            }
            (Target::Seed(_), None) => {
                return self.dial_failed(&target, Failure::Unreachable, "no address", now);
            }
        };
        let id = opts.connection_id();
        self.dials.insert(id, target);
        if let Err(error) = self.swarm.dial(opts) {
            // Not every error is repeated as an event.
            self.outgoing_failed(id, None, error, now);
        }
    }

    /// Adds addresses of a node, and passes new ones on.
    pub fn learn(&mut self, peer: PeerId, addrs: &[Multiaddr], source: LearntBy, now: Instant) {
        if !self.book.learn(peer, addrs, source, now) {
            return;
        }
        self.book_changed = true;
        if !self.peers.contains_key(&peer) {
            return;
        }
        self.book.connected(peer, None, now);
        self.tell_reachable(&peer);
        if let Some(kad) = self.swarm.behaviour_mut().kad.as_mut() {
            for addr in addrs {
                kad.add_address(&peer, addr.clone());
            }
        }
        if self.config.exchange && self.peers.len() > 1 {
            self.spread.get_or_insert(now + SPREAD_AFTER);
        }
    }

    pub fn tell_reachable(&mut self, peer: &PeerId) {
        let Some(node) = address::node_id(peer) else { return };
        let addrs: Vec<String> =
            self.book.addresses(peer).iter().map(|a| address::shown(a, *peer)).collect();
        if !addrs.is_empty() {
            self.out.push_back(NetEvent::Reachable(node, addrs));
        }
    }

    /// Returns the addresses that this node tells a peer.
    pub fn known_to(&self, peer: &PeerId) -> Known {
        let loopback = self.over_loopback(peer);
        let own: Vec<Multiaddr> = self.listening.iter().map(|(_, addr)| addr.clone()).collect();
        exchange::tell(&own, self.book.members().filter(|(p, _)| *p != peer), loopback)
    }

    pub fn on_known(&mut self, from: PeerId, known: &Known, now: Instant) {
        for (peer, addrs) in exchange::read(known, from, self.over_loopback(&from)) {
            let source = if peer == from { LearntBy::Own } else { LearntBy::Member };
            self.learn(peer, &addrs, source, now);
        }
    }

    pub fn over_loopback(&self, peer: &PeerId) -> bool {
        self.peers.get(peer).is_some_and(|p| p.connections.values().any(|c| c.loopback))
    }

    pub fn exchange_with(&mut self, peer: &PeerId) {
        self.compare_certificates(peer);
        if self.config.exchange {
            let known = self.known_to(peer);
            self.swarm.behaviour_mut().exchange.send_request(peer, Ok(known));
        }
    }

    fn exchange_with_some(&mut self, count: usize) {
        let mut peers: Vec<PeerId> = self.peers.keys().copied().collect();
        for _ in 0..count.min(peers.len()) {
            // The order of the map is random per process, so a simple generator is enough.
            self.draws = self
                .draws
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            let peer = peers.swap_remove((self.draws >> 33) as usize % peers.len());
            self.exchange_with(&peer);
        }
    }
}

async fn look_up(addrs: &[Multiaddr], most: usize) -> Result<Vec<Multiaddr>, String> {
    let mut all = Vec::new();
    let mut why = String::new();
    for addr in addrs {
        let Some(name) = addr.iter().next() else { continue };
        let (host, v4, v6) = match &name {
            Protocol::Dns(host) => (host, true, true),
            Protocol::Dns4(host) => (host, true, false),
            Protocol::Dns6(host) => (host, false, true),
            _ => {
                all.push(addr.clone());
                continue;
            }
        };
        match lookup_host((host.as_ref(), 0)).await {
            Ok(found) => {
                let fit = found.map(|s| s.ip()).filter(|ip| if ip.is_ipv4() { v4 } else { v6 });
                for ip in fit.take(most) {
                    all.push(
                        std::iter::once(Protocol::from(ip)).chain(addr.iter().skip(1)).collect(),
                    );
                }
            }
            Err(error) => why = format!("`{host}` was not found: {error}"),
        }
    }
    if all.is_empty() { Err(why) } else { Ok(all) }
}
