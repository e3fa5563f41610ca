//! Messages, requests and gossip between nodes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use filch_core::{Input, ReqId, Token};
use filch_types::wire::{Message, Request, Response, Summary};
use filch_types::{FactId, JobId, NodeId, SignedFact, codec, limits};

use crate::conns::Conn;
use crate::oracle::Seen;
use crate::world::{Do, Ev, World};

/// A packet on a connection.
#[derive(Clone, Debug)]
pub(crate) enum Packet {
    Message(Message),
    Request { call: u64, body: Request },
    Response { call: u64, body: Response },
}

/// A request without an answer yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OpenRequest {
    pub from: usize,
    pub life: u32,
    pub req: ReqId,
    /// The connection, unless the request waits for one.
    pub conn: Option<usize>,
}

/// Packets that wait for the end of a cut, with their connections.
type Parked = Vec<(usize, Box<Packet>)>;

/// The state of all links.
#[derive(Default)]
pub(crate) struct Net {
    /// All connections by number, and `None` for those that are gone. A table, since every packet
    /// looks up its connection.
    pub conns: Vec<Option<Conn>>,
    pub calls: BTreeMap<u64, OpenRequest>,
    /// Time limits of calls. All last equally long, so they are in order.
    pub limits: VecDeque<(u64, u64)>,
    /// The nodes that gossip of a node reaches, cached until a connection changes.
    pub flooded: BTreeMap<usize, Vec<bool>>,
    /// Calls by token, with the node that is to answer and its life.
    pub tokens: BTreeMap<u64, (u64, usize, u32)>,
    /// Blocked directions, with the number of faults that block them.
    pub cuts: BTreeMap<(usize, usize), u32>,
    /// Additional latency by direction.
    pub clogs: BTreeMap<(usize, usize), u64>,
    /// Loss by a current fault.
    pub loss_ppm: u32,
    /// Packets that wait for the end of a cut, as in a transport's buffers.
    pub parked: BTreeMap<(usize, usize), Parked>,
    /// Packets that wait for a connection on demand.
    pub waiting: BTreeMap<(usize, usize), Vec<Packet>>,
    /// Dials in progress.
    pub dialing: BTreeSet<(usize, usize)>,
    /// Latest arrival by connection and direction, if links keep the order.
    pub order: BTreeMap<(usize, usize), u64>,
}

/// Time limit of a request in the transport.
const CALL_LIMIT_US: u64 = 10_000_000;
/// Maximum number of packets that wait in one blocked direction.
const MAX_PARKED: usize = 2_000;
/// One in this many packets is encoded and decoded, as on a real network.
const WIRE_CHECK: u64 = 16;

impl Net {
    /// Returns the connections of a node, oldest first, and whether the node is end `a`.
    pub fn conns_of(&self, h: usize) -> Vec<(usize, bool)> {
        let of = |(id, c): (usize, &Option<Conn>)| {
            c.as_ref().filter(|c| c.a == h || c.b == h).map(|c| (id, c.a == h))
        };
        self.conns.iter().enumerate().filter_map(of).collect()
    }
    pub fn conn(&self, id: usize) -> Option<&Conn> {
        self.conns.get(id)?.as_ref()
    }
    pub fn blocked(&self, from: usize, to: usize) -> bool {
        !self.cuts.is_empty() && self.cuts.contains_key(&(from, to))
    }
}

impl World {
    /// Returns whether no fault affects the messages between two nodes.
    pub(crate) fn path_is_good(&self, a: usize, b: usize) -> bool {
        let bad = |pair| {
            self.net.cuts.contains_key(&pair) || self.net.clogs.get(&pair).is_some_and(|us| *us > 0)
        };
        self.net.loss_ppm == 0 && !bad((a, b)) && !bad((b, a)) && self.reaches(a, b)
    }
    /// Returns whether two nodes can be connected. All can after faults have ended, since the
    /// protocol promises progress only to nodes that reach each other.
    pub(crate) fn reaches(&self, a: usize, b: usize) -> bool {
        self.settling || self.links.reachable(a, b)
    }
    fn carry(&mut self, conn: usize, from: usize, to: usize, what: Packet) {
        self.hostile.hear(&what);
        if self.net.blocked(from, to) {
            return self.park(conn, from, to, Box::new(what));
        }
        let carried = self.links.carry(from, to, self.net.loss_ppm);
        let clog = self.net.clogs.get(&(from, to)).copied().unwrap_or(0);
        // Packets sent before the other end is up wait in the transport's buffers.
        let whole = self.net.conn(conn).map_or(0, |c| c.whole_at);
        if let Some(delay) = carried.again
            && !matches!(what, Packet::Response { .. })
        {
            self.queue.push(
                (self.now + delay + clog).max(whole),
                Ev::Packet { conn, from, to, what: Box::new(what.clone()) },
            );
        }
        if let Some(delay) = carried.first {
            let mut at = (self.now + delay + clog).max(whole);
            if self.options.in_order {
                let last = self.net.order.entry((conn, from)).or_default();
                at = at.max(*last);
                *last = at;
            }
            self.queue.push(at, Ev::Packet { conn, from, to, what: Box::new(what) });
        }
    }

    fn park(&mut self, conn: usize, from: usize, to: usize, what: Box<Packet>) {
        let parked = self.net.parked.entry((from, to)).or_default();
        if parked.len() < MAX_PARKED {
            parked.push((conn, what));
        }
    }

    pub(crate) fn arrive(&mut self, conn: usize, from: usize, to: usize, what: Box<Packet>) {
        if self.net.blocked(from, to) {
            return self.park(conn, from, to, what);
        }
        let host = &self.hosts[to];
        let life = host.life;
        if !host.is_up() || !self.net.conn(conn).is_some_and(|c| c.is_up_at(to, life)) {
            return;
        }
        let sender = self.hosts[from].id;
        match *what {
            Packet::Message(m) => self.feed(to, Input::Message(sender, m)),
            Packet::Request { call, body } => {
                let token = self.number();
                self.net.tokens.insert(token, (call, to, life));
                self.feed(to, Input::Request(sender, Token(token), body));
            }
            Packet::Response { call, body } => {
                if let Some(c) = self.net.calls.remove(&call)
                    && c.life == self.hosts[to].life
                {
                    self.feed(to, Input::Response(c.req, body));
                }
            }
        }
    }

    pub(crate) fn call_failed(&mut self, call: u64) {
        if let Some(c) = self.net.calls.remove(&call)
            && self.hosts[c.from].life == c.life
        {
            self.feed(c.from, Input::RequestFailed(c.req));
        }
    }

    fn on_the_wire<T>(&mut self, h: usize, what: &T)
    where
        T: serde::Serialize + serde::de::DeserializeOwned + PartialEq + std::fmt::Debug,
    {
        if !(self.stats.messages + self.stats.requests).is_multiple_of(WIRE_CHECK) {
            return;
        }
        match codec::encode(what, limits::MAX_FRAME) {
            Err(e) => {
                self.violate("S10", format!("n{h} sends a frame that cannot be encoded: {e}"))
            }
            Ok(bytes) => {
                if codec::decode::<T>(&bytes, limits::MAX_FRAME).as_ref() != Ok(what) {
                    self.violate(
                        "S10",
                        format!("n{h} sends a message that decodes to another one: {what:?}"),
                    );
                }
            }
        }
    }

    pub(crate) fn send(&mut self, h: usize, to: NodeId, message: Message) {
        self.stats.messages += 1;
        self.on_the_wire(h, &message);
        let Some(to) = self.host_of(&to) else { return };
        if let Some(conn) = self.pick_conn(h, to) {
            self.carry(conn, h, to, Packet::Message(message));
        }
    }

    pub(crate) fn request(&mut self, h: usize, to: NodeId, req: ReqId, body: Request) {
        self.stats.requests += 1;
        self.on_the_wire(h, &body);
        if self.ask_rogue(h, &to, req, &body) {
            return;
        }
        let life = self.hosts[h].life;
        let to = self.host_of(&to);
        let conn = to.and_then(|to| self.pick_conn(h, to).map(|c| (to, c)));
        let Some((to, conn)) = conn else {
            return self.request_on_demand(h, to, req, body);
        };
        let call = self.number();
        self.begin_call(call, OpenRequest { from: h, life, req, conn: Some(conn) });
        self.carry(conn, h, to, Packet::Request { call, body });
    }

    /// Handles a request without a connection: one is made if nodes connect on demand, else the
    /// request fails.
    fn request_on_demand(&mut self, h: usize, to: Option<usize>, req: ReqId, body: Request) {
        let life = self.hosts[h].life;
        let call = self.number();
        let waits = to.is_some_and(|to| self.wait_for_conn(h, to, Packet::Request { call, body }));
        if !waits {
            let delay = self.streams.net.between(1, 500);
            return self.later(h, delay, Do::Feed(Box::new(Input::RequestFailed(req))));
        }
        self.begin_call(call, OpenRequest { from: h, life, req, conn: None });
    }

    fn begin_call(&mut self, id: u64, call: OpenRequest) {
        self.net.calls.insert(id, call);
        self.net.limits.push_back((self.now + CALL_LIMIT_US, id));
    }
    /// Returns the time limit of the oldest call without an answer, and forgets calls that have
    /// one.
    pub(crate) fn next_limit(&mut self) -> Option<u64> {
        while let Some((at, call)) = self.net.limits.front() {
            if self.net.calls.contains_key(call) {
                return Some(*at);
            }
            self.net.limits.pop_front();
        }
        None
    }
    /// Ends the oldest call at its time limit.
    pub(crate) fn limit_passes(&mut self) {
        if let Some((_, call)) = self.net.limits.pop_front() {
            self.call_failed(call);
        }
    }

    /// Sends the packets that waited for a connection, which is now up at both ends.
    pub(crate) fn send_waiting(&mut self, conn: usize, from: usize, to: usize) {
        for what in self.net.waiting.remove(&(from, to)).unwrap_or_default() {
            if let Packet::Request { call, .. } = &what
                && let Some(c) = self.net.calls.get_mut(call)
            {
                c.conn = Some(conn);
                self.carry(conn, from, to, what);
            }
        }
    }

    pub(crate) fn respond(&mut self, h: usize, token: Token, body: Response) {
        self.on_the_wire(h, &body);
        let Some((call, host, life)) = self.net.tokens.remove(&token.0) else {
            return self.violate(
                "L4",
                format!(
                    "n{h} answers a request twice, or a request that does not exist: {token:?}"
                ),
            );
        };
        if host != h || life != self.hosts[h].life {
            return self
                .violate("L4", format!("n{h} answers a request of an earlier life: {token:?}"));
        }
        let Some(c) = self.net.calls.get(&call).copied() else { return };
        self.seen(&Seen::Answered { host: h, to: c.from, response: &body });
        if let Some(conn) = c.conn
            && self.net.conn(conn).is_some_and(|conn| conn.is_up_at(h, life))
        {
            self.carry(conn, h, c.from, Packet::Response { call, body });
        }
    }

    /// Reads facts from the ledger as a real node's driver does, and skips those that are missing.
    fn read_facts(&mut self, h: usize, job: JobId, facts: &[FactId]) -> Vec<SignedFact> {
        if self.find_rows(h, job, |id| facts.contains(id)) {
            self.later(h, 0, Do::Feed(Box::new(Input::RowsLost(job))));
        }
        let kept = self.hosts[h].disk.image.jobs.get(&job);
        facts.iter().filter_map(|id| kept?.facts.get(id)).map(|f| (**f).clone()).collect()
    }

    pub(crate) fn respond_facts(&mut self, h: usize, token: Token, job: JobId, facts: &[FactId]) {
        let mut room = limits::FRAME_BUDGET;
        let mut out = self.read_facts(h, job, facts);
        let fits = out.iter().take_while(|f| {
            let len = f.bytes.len() + 80;
            let ok = len <= room;
            room = room.saturating_sub(len);
            ok
        });
        out.truncate(fits.count());
        self.respond(h, token, Response::Facts(out));
    }

    pub(crate) fn send_facts(&mut self, h: usize, to: NodeId, job: JobId, facts: &[FactId]) {
        let mut frame = Vec::new();
        let mut room = limits::FRAME_BUDGET;
        for fact in self.read_facts(h, job, facts) {
            let len = fact.bytes.len() + 80;
            if len > room && !frame.is_empty() {
                self.send(h, to, Message::Facts(std::mem::take(&mut frame)));
                room = limits::FRAME_BUDGET;
            }
            room = room.saturating_sub(len);
            frame.push(fact);
        }
        if !frame.is_empty() {
            self.send(h, to, Message::Facts(frame));
        }
    }

    pub(crate) fn publish(&mut self, h: usize, summary: &Summary) {
        self.stats.gossips += 1;
        if let Err(e) = codec::encode(summary, limits::MAX_SUMMARY) {
            return self.violate("S10", format!("n{h} gossips a summary that is too long: {e}"));
        }
        let reached = match self.net.flooded.remove(&h) {
            Some(reached) => reached,
            None => self.flood(h),
        };
        let summary = Arc::new(summary.clone());
        for peer in (0..reached.len()).filter(|p| *p != h && reached[*p]) {
            if let Some(delay) = self.links.gossip(h, peer) {
                self.later(peer, delay, Do::Gossip(summary.clone()));
            }
        }
        self.net.flooded.insert(h, reached);
    }

    /// Returns the nodes that gossip reaches: all that are connected, directly or not.
    fn flood(&self, h: usize) -> Vec<bool> {
        let mut reached = vec![false; self.hosts.len()];
        reached[h] = true;
        let mut todo = vec![h];
        while let Some(at) = todo.pop() {
            for peer in self.hosts[at].ends.peers() {
                if !reached[peer] && self.hosts[peer].is_up() && !self.net.blocked(at, peer) {
                    reached[peer] = true;
                    todo.push(peer);
                }
            }
        }
        reached
    }
    /// Clears the cached ranges of gossip after a change of connections.
    pub(crate) fn paths_changed(&mut self) {
        self.net.flooded.clear();
    }

    /// Ends the cut of one direction. Packets in the transport's buffers arrive late.
    pub(crate) fn heal(&mut self, from: usize, to: usize) {
        for (conn, what) in self.net.parked.remove(&(from, to)).unwrap_or_default() {
            let delay = self.streams.net.between(1_000, 400_000);
            self.after(delay, Ev::Packet { conn, from, to, what });
        }
        self.dial_later(from, to);
    }
}
