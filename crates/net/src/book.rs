//! The address book: which nodes to dial, and when. It has no swarm and no clock, and its
//! randomness comes from a seed.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use filch_types::limits;
use libp2p::{Multiaddr, PeerId};

/// The wait after the first failed dial. Each further failure doubles it, up to `RETRY_MAX`.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// The same for a node with another cluster key, which only a person can change.
const REFUSED_MIN: Duration = Duration::from_secs(30);
const REFUSED_MAX: Duration = Duration::from_secs(1800);
/// The head start of a dial: when two nodes learn of each other at once, the one with the larger id
/// waits this long.
const HEAD_START: Duration = Duration::from_millis(400);
/// Maximum number of addresses without a known node.
const MAX_SEEDS: usize = 256;

/// The target of a dial.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Target {
    Peer(PeerId),
    Seed(Multiaddr),
}

/// The reason why a dial failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// No answer, or the connection broke.
    Unreachable,
    /// Another node of this cluster answered.
    Other,
    /// The program that answered is not a member of this cluster.
    Refused,
    /// The address is this node's own. It is dialled seldom: anybody can pass a connection back.
    Self_,
}

/// The way in which an address became known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LearntBy {
    /// The node itself announced the address or answered there, in this run or an earlier one.
    Own,
    /// The address came by mDNS.
    Lan,
    /// Another member passed the address on.
    Member,
}

/// The dials to one target: whether one is in progress, how earlier ones ended, and when to try next.
struct Dials {
    busy: bool,
    failures: u32,
    refused: bool,
    next: Instant,
}

struct BookEntry {
    /// Addresses, the most promising first.
    addrs: Vec<Multiaddr>,
    /// Addresses at which another node has answered. A stranger can arrange that, so they count again when no other one is of use.
    doubted: Vec<Multiaddr>,
    /// Addresses of the dial in progress.
    dialled: Vec<Multiaddr>,
    /// The other addresses of a dial that a wrong node has ended by answering first. They get the next dial for themselves, or else a
    /// stranger could end each one from a new address.
    cut_short: Vec<Multiaddr>,
    connected: bool,
    /// True as long as only mDNS has told of the node. Anybody on the LAN can make up thousands of those.
    hearsay: bool,
    dials: Dials,
    used: u64,
}

struct Seed {
    addr: Multiaddr,
    /// The node that answered at this address. Once set, that node's entry decides about dials.
    peer: Option<PeerId>,
    dials: Dials,
}

pub(crate) struct Book {
    own: PeerId,
    max_peers: usize,
    max_dialling: usize,
    mesh: usize,
    entries: BTreeMap<PeerId, BookEntry>,
    seeds: Vec<Seed>,
    random: u64,
    tick: u64,
}

impl Book {
    pub fn new(own: PeerId, max_peers: usize, max_dialling: usize, mesh: usize, seed: u64) -> Self {
        let entries = BTreeMap::new();
        Self {
            own,
            max_peers,
            max_dialling,
            mesh,
            entries,
            seeds: Vec::new(),
            random: seed,
            tick: 0,
        }
    }

    /// Adds addresses of a node. Returns true if some are new; the node is then dialled soon,
    /// whatever its back-off.
    pub fn learn(
        &mut self,
        peer: PeerId,
        addrs: &[Multiaddr],
        source: LearntBy,
        now: Instant,
    ) -> bool {
        if peer == self.own || addrs.is_empty() {
            return false;
        }
        if !self.entries.contains_key(&peer) && !self.make_room() {
            return false;
        }
        let head_start = if self.own < peer { Duration::ZERO } else { HEAD_START };
        let soon = now + head_start + self.up_to(RETRY_MIN);
        self.tick += 1;
        let entry = self.entries.entry(peer).or_insert_with(|| BookEntry::new(now + head_start));
        entry.used = self.tick;
        entry.hearsay &= source == LearntBy::Lan;
        if source == LearntBy::Own {
            entry.addrs.truncate(limits::MAX_ADDRS);
        }
        let fresh: Vec<Multiaddr> =
            addrs.iter().filter(|a| !entry.addrs.contains(a)).cloned().collect();
        if fresh.is_empty() {
            // Another member is connected to the node, so it is probably up: try sooner than the
            // back-off says.
            if source == LearntBy::Member && !entry.dials.refused {
                entry.dials.next = entry.dials.next.min(soon + RETRY_MIN);
            }
            return false;
        }
        match source {
            LearntBy::Own => entry.addrs.splice(0..0, fresh),
            // Addresses from other members never displace those that the node itself announced.
            LearntBy::Lan | LearntBy::Member => entry.addrs.splice(entry.addrs.len().., fresh),
        };
        entry.trim();
        if !entry.dials.refused {
            entry.dials.failures = 0;
            entry.dials.next = entry.dials.next.min(now + head_start);
        }
        true
    }

    /// Adds a node that a person or the configuration names, and makes it due at once.
    pub fn wanted(&mut self, peer: PeerId, addr: &Multiaddr, now: Instant) {
        self.learn(peer, std::slice::from_ref(addr), LearntBy::Own, now);
        if let Some(entry) = self.entries.get_mut(&peer) {
            entry.dials.refused = false;
            entry.dials.failures = 0;
            entry.dials.next = now;
        }
    }

    /// Adds an address without a known node. It is dialled at once, and again until a node answers.
    pub fn seed(&mut self, addr: Multiaddr, now: Instant) {
        if let Some(seed) = self.seeds.iter_mut().find(|s| s.addr == addr) {
            seed.dials.next = now;
            seed.peer = None;
            return;
        }
        if self.seeds.len() >= MAX_SEEDS {
            self.seeds.remove(0);
        }
        self.seeds.push(Seed { addr, peer: None, dials: Dials::new(now) });
    }

    /// Removes an address without a known node.
    pub fn forget_seed(&mut self, addr: &Multiaddr) {
        self.seeds.retain(|s| s.addr != *addr);
    }

    /// Records that a connection to a node is up. `dialled` is its address if this node opened the
    /// connection. Returns true if that address is new.
    pub fn connected(&mut self, peer: PeerId, dialled: Option<&Multiaddr>, now: Instant) -> bool {
        if peer != self.own && !self.entries.contains_key(&peer) && self.make_room() {
            self.entries.insert(peer, BookEntry::new(now));
        }
        let mut news = false;
        if let Some(addr) = dialled {
            news = self.learn(peer, std::slice::from_ref(addr), LearntBy::Own, now);
            self.answered(addr, peer);
        }
        if let Some(entry) = self.entries.get_mut(&peer) {
            (entry.connected, entry.hearsay) = (true, false);
            entry.dialled.clear();
            entry.cut_short.clear();
            entry.dials.answered();
        }
        news
    }

    /// Records which node answered at the address of a seed.
    pub fn answered(&mut self, addr: &Multiaddr, peer: PeerId) {
        for seed in self.seeds.iter_mut().filter(|s| s.addr == *addr) {
            seed.peer = Some(peer);
            seed.dials.answered();
        }
    }

    /// Records that the last connection to a node is closed.
    pub fn disconnected(&mut self, peer: PeerId, now: Instant) {
        let head_start = if self.own < peer { Duration::ZERO } else { HEAD_START };
        let wait = head_start + self.up_to(RETRY_MIN / 4);
        if let Some(entry) = self.entries.get_mut(&peer) {
            entry.connected = false;
            entry.dials.failures = 0;
            entry.dials.next = now + wait;
        }
    }

    /// Records that a dial failed.
    pub fn failed(&mut self, target: &Target, failure: Failure, now: Instant) {
        if let Target::Peer(peer) = target
            && self.entries.get(peer).is_some_and(|entry| !entry.cut_short.is_empty())
        {
            // The other addresses have not failed, and are fewer each time.
            return self.not_needed(target, now);
        }
        if let Target::Peer(peer) = target
            && let Some(entry) = self.entries.get_mut(peer)
            && (failure != Failure::Other || entry.addrs.is_empty())
        {
            entry.doubted.retain(|addr| !entry.addrs.contains(addr));
            entry.addrs.append(&mut entry.doubted);
            entry.trim();
        }
        let random = self.next_random();
        let is_known =
            matches!(target, Target::Peer(p) if self.entries.get(p).is_some_and(|e| !e.hearsay));
        if let Some(dials) = self.dials(target) {
            dials.failed(failure, now, random);
            if is_known {
                // Who has refused may be a stranger at one of the member's addresses.
                dials.next = dials.next.min(now + RETRY_MAX);
            }
        }
    }

    /// Records that a dial was abandoned because it was not needed.
    pub fn not_needed(&mut self, target: &Target, now: Instant) {
        let wait = RETRY_MIN + self.up_to(RETRY_MIN);
        if let Some(dials) = self.dials(target) {
            (dials.busy, dials.next) = (false, now + wait);
        }
    }

    fn dials(&mut self, target: &Target) -> Option<&mut Dials> {
        match target {
            Target::Peer(peer) => self.entries.get_mut(peer).map(|e| &mut e.dials),
            Target::Seed(addr) => {
                self.seeds.iter_mut().find(|s| s.addr == *addr).map(|s| &mut s.dials)
            }
        }
    }

    /// Records that another node than expected answered at an address, which is left out
    /// of the next dial.
    pub fn answered_by_other(
        &mut self,
        expected: Option<PeerId>,
        found: PeerId,
        addr: &Multiaddr,
        now: Instant,
    ) {
        if let Some(entry) = expected.and_then(|p| self.entries.get_mut(&p)) {
            entry.doubted.truncate(limits::MAX_ADDRS);
            entry.doubted.extend(entry.addrs.extract_if(.., |a| a == addr));
            if entry.dialled.contains(addr) {
                entry.cut_short = entry.dialled.drain(..).filter(|a| a != addr).collect();
            }
        }
        if found == self.own {
            return;
        }
        self.learn(found, std::slice::from_ref(addr), LearntBy::Lan, now);
        self.answered(addr, found);
    }

    /// Returns the targets to dial now, with their addresses. Each counts as being dialled until
    /// `connected`, `failed` or `not_needed` is called for it.
    pub fn due(&mut self, now: Instant) -> Vec<(Target, Vec<Multiaddr>)> {
        let mut room = self.max_dialling.saturating_sub(self.busy());
        let mut list = Vec::new();
        self.settle_seeds();
        for seed in self
            .seeds
            .iter_mut()
            .filter(|s| s.peer.is_none() && !s.dials.busy && s.dials.next <= now)
        {
            if room == 0 {
                return list;
            }
            room -= 1;
            seed.dials.busy = true;
            list.push((Target::Seed(seed.addr.clone()), vec![seed.addr.clone()]));
        }
        if !self.wants_more() {
            return list;
        }
        // Hearsay comes last, and of it what is new first: a member need not wait until all that a flood has left was tried.
        let turn = |e: &BookEntry| {
            (e.hearsay.then_some((e.dials.failures, Reverse(e.used))), e.dials.next)
        };
        let due = self.entries.iter().filter(|(_, e)| e.is_due(now));
        let mut due: Vec<_> = due.map(|(p, e)| (turn(e), *p)).collect();
        due.sort();
        for (_, peer) in due.into_iter().take(room) {
            if let Some(entry) = self.entries.get_mut(&peer) {
                entry.dials.busy = true;
                entry.dialled = match entry.cut_short.is_empty() {
                    true => entry.addrs.clone(),
                    false => std::mem::take(&mut entry.cut_short),
                };
                list.push((Target::Peer(peer), entry.dialled.clone()));
            }
        }
        list
    }

    /// Returns when to call `due` again. `None` while the limit of dials is reached: the end of a
    /// dial is the next event.
    pub fn deadline(&self) -> Option<Instant> {
        if self.busy() >= self.max_dialling {
            return None;
        }
        let seeds = self
            .seeds
            .iter()
            .filter(|s| s.peer.is_none() && !s.dials.busy)
            .map(|s| s.dials.next)
            .min();
        let entries = self
            .entries
            .values()
            .filter(|e| e.is_idle() && !e.addrs.is_empty())
            .map(|e| e.dials.next)
            .min();
        let entries = entries.filter(|_| self.wants_more());
        [seeds, entries].into_iter().flatten().min()
    }

    /// Returns the number of dials in progress.
    fn busy(&self) -> usize {
        let entries = self.entries.values().map(|e| &e.dials);
        entries.chain(self.seeds.iter().map(|s| &s.dials)).filter(|d| d.busy).count()
    }

    /// Returns the connected nodes with their addresses.
    pub fn members(&self) -> impl Iterator<Item = (&PeerId, &[Multiaddr])> {
        self.entries.iter().filter(|(_, e)| e.connected).map(|(p, e)| (p, e.known()))
    }

    pub fn addresses(&self, peer: &PeerId) -> &[Multiaddr] {
        self.entries.get(peer).map_or(&[], BookEntry::known)
    }

    /// Assigns seeds to nodes that are connected or being dialled at the same address, so that they
    /// need no dial of their own.
    fn settle_seeds(&mut self) {
        for seed in self.seeds.iter_mut().filter(|s| s.peer.is_none() && !s.dials.busy) {
            let mut busy = self.entries.iter().filter(|(_, e)| !e.is_idle());
            seed.peer = busy.find(|(_, e)| e.addrs.contains(&seed.addr)).map(|(p, _)| *p);
        }
    }

    fn wants_more(&self) -> bool {
        self.entries.values().filter(|e| e.connected).count() < self.mesh
    }

    /// Makes room for one more node by forgetting an idle one: hearsay first, then the one with the most failures, the one
    /// unused for longest among equals. Returns false if no node is idle.
    fn make_room(&mut self) -> bool {
        if self.entries.len() < self.max_peers {
            return true;
        }
        let worst = self.entries.iter().filter(|(_, e)| e.is_idle());
        let worst = worst
            .max_by_key(|(_, e)| (e.hearsay, e.dials.refused, e.dials.failures, Reverse(e.used)))
            .map(|(p, _)| *p);
        let Some(worst) = worst else { return false };
        self.entries.remove(&worst);
        for seed in self.seeds.iter_mut().filter(|s| s.peer == Some(worst)) {
            seed.peer = None;
        }
        true
    }

    fn up_to(&mut self, max: Duration) -> Duration {
        jitter(max, self.next_random())
    }

    /// Returns the next number of splitmix64, which is good enough for jitter.
    fn next_random(&mut self) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.random;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
}

impl BookEntry {
    fn new(next: Instant) -> Self {
        Self {
            addrs: Vec::new(),
            doubted: Vec::new(),
            dialled: Vec::new(),
            cut_short: Vec::new(),
            connected: false,
            hearsay: true,
            dials: Dials::new(next),
            used: 0,
        }
    }

    /// Returns the addresses that are remembered and passed on.
    fn known(&self) -> &[Multiaddr] {
        &self.addrs[..self.addrs.len().min(limits::MAX_ADDRS)]
    }

    /// Keeps those, and as many of the latest others: all known ones may be old, or made up.
    fn trim(&mut self) {
        let beyond = self.addrs.len().saturating_sub(2 * limits::MAX_ADDRS);
        let known = self.known().len();
        self.addrs.drain(known..known + beyond);
    }

    fn is_idle(&self) -> bool {
        !self.connected && !self.dials.busy
    }

    fn is_due(&self, now: Instant) -> bool {
        self.is_idle() && self.dials.next <= now && !self.addrs.is_empty()
    }
}

fn jitter(max: Duration, random: u64) -> Duration {
    max.mul_f64((random >> 11) as f64 / (1u64 << 53) as f64)
}

impl Dials {
    fn new(next: Instant) -> Self {
        Self { busy: false, failures: 0, refused: false, next }
    }

    fn answered(&mut self) {
        (self.busy, self.failures, self.refused) = (false, 0, false);
    }

    /// Doubles the wait, with jitter over its second half.
    fn failed(&mut self, failure: Failure, now: Instant, random: u64) {
        self.busy = false;
        let refused = matches!(failure, Failure::Refused | Failure::Self_);
        if refused && !self.refused {
            self.failures = 0;
        }
        self.refused = refused;
        let (min, max) =
            if self.refused { (REFUSED_MIN, REFUSED_MAX) } else { (RETRY_MIN, RETRY_MAX) };
        let wait = min.saturating_mul(1 << self.failures.min(16)).min(max);
        self.failures = self.failures.saturating_add(1);
        self.next = now + wait / 2 + jitter(wait / 2, random);
    }
}

#[cfg(test)]
mod tests;
