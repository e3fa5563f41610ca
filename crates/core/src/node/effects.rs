//! What leaves the core: outputs in order, and requests to peers until they are answered or late.

use std::collections::{BTreeMap, VecDeque};

use filch_types::wire::{Refusal, Request, Response};
use filch_types::{JobId, NodeId, Timestamp};

use super::cx::Cx;
use super::search::Seeker;
use super::sync::{Comparison, Pull};
use crate::io::{ClientId, Event, Output, ReqId, Token};

/// Kind of a request, with what has to be known when its answer comes.
#[derive(Clone, Debug)]
pub(super) enum RequestKind {
    Hello,
    /// A heartbeat, with the jobs whose digests were in it.
    Beat(Vec<JobId>),
    Claim(JobId),
    Steal(JobId),
    Replicate(JobId),
    Manifest(JobId),
    Digest(Comparison),
    GetFacts(Pull),
    Revoke {
        job: JobId,
        client: Option<ClientId>,
        delete: bool,
        left: Vec<NodeId>,
        /// A node that was asked before may have the job.
        known: bool,
    },
    /// A search for jobs.
    Jobs(Seeker),
    /// A copy that this node wants to give up, for a client or by itself.
    Leave(JobId, Option<ClientId>),
}

/// A request that is not answered yet.
#[derive(Clone, Debug)]
pub(super) struct Pending {
    pub peer: NodeId,
    pub sent: Timestamp,
    pub kind: RequestKind,
}

/// See the module.
#[derive(Clone, Debug, Default)]
pub(super) struct Effects {
    outputs: VecDeque<Output>,
    /// Time limits of requests, oldest first, as all have the same limit. The first one always
    /// belongs to an open request.
    limits: VecDeque<(Timestamp, ReqId)>,
    requests: BTreeMap<ReqId, Pending>,
    last_number: u64,
}

impl Effects {
    /// Returns whether nothing waits to be done.
    pub fn is_empty(&self) -> bool {
        self.outputs.is_empty()
    }
    /// Removes and returns the next output.
    pub fn next(&mut self) -> Option<Output> {
        let next = self.outputs.pop_front();
        if next.is_none() {
            // Room for the largest burst would stay with each of thousands of simulated nodes.
            self.outputs = VecDeque::new();
        }
        next
    }
    /// Returns the number of open requests.
    pub fn requests(&self) -> usize {
        self.requests.len()
    }
    /// Returns the open requests to a peer.
    pub fn requests_to(&self, p: NodeId) -> Vec<ReqId> {
        self.requests.iter().filter(|(_, r)| r.peer == p).map(|(id, _)| *id).collect()
    }
    /// Returns the peers that have not answered a request of some kind.
    pub fn asked(&self, kind: impl Fn(&RequestKind) -> bool) -> impl Iterator<Item = NodeId> {
        self.requests.values().filter(move |r| kind(&r.kind)).map(|r| r.peer)
    }
    /// Returns the oldest open request, and its time limit.
    pub fn next_limit(&self) -> Option<(Timestamp, ReqId)> {
        self.limits.front().copied()
    }
    /// Closes a request and returns what was known of it.
    pub fn close(&mut self, id: ReqId) -> Option<Pending> {
        let closed = self.requests.remove(&id);
        while self.limits.front().is_some_and(|(_, id)| !self.requests.contains_key(id)) {
            self.limits.pop_front();
        }
        debug_assert!(self.limits.len() >= self.requests.len(), "each open request has a limit");
        closed
    }
}

impl Cx {
    /// Returns a number that was not used before.
    pub fn fresh(&mut self) -> u64 {
        self.effects.last_number += 1;
        self.effects.last_number
    }

    pub fn emit(&mut self, o: Output) {
        self.effects.outputs.push_back(o);
    }

    pub fn event(&mut self, e: Event) {
        self.emit(Output::Event(e));
    }

    /// Drops something of a peer that breaks a rule, and says why.
    pub fn reject(&mut self, from: NodeId, why: impl Into<String>) {
        let why = why.into();
        tracing::debug!(peer = ?from, why, "something that breaks a rule was dropped");
        self.counters.rejected += 1;
        self.event(Event::Rejected(from, why));
    }

    pub fn respond(&mut self, token: Token, r: Response) {
        self.emit(Output::Respond(token, r));
    }

    pub fn refuse(&mut self, token: Token, r: Refusal) {
        self.respond(token, Response::Refused(r));
    }

    /// Sends a request. Its answer, or its end without one, comes back with `kind`.
    pub fn ask(&mut self, peer: NodeId, request: Request, kind: RequestKind) {
        let id = ReqId(self.fresh());
        let old = self.effects.requests.insert(id, Pending { peer, sent: self.now, kind });
        debug_assert!(old.is_none(), "numbers are used once");
        self.effects.limits.push_back((self.now + self.cfg.timing.request, id));
        self.emit(Output::Request(peer, id, request));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_limit_is_that_of_an_open_request() {
        let (mut effects, peer) = (Effects::default(), NodeId([1; 32]));
        for n in 1..=3 {
            let pending = Pending { peer, sent: Timestamp(n), kind: RequestKind::Hello };
            effects.requests.insert(ReqId(n), pending);
            effects.limits.push_back((Timestamp(100 + n), ReqId(n)));
        }
        assert!(effects.close(ReqId(2)).is_some() && effects.close(ReqId(2)).is_none());
        assert_eq!(effects.next_limit(), Some((Timestamp(101), ReqId(1))));
        effects.close(ReqId(1));
        assert_eq!(effects.next_limit(), Some((Timestamp(103), ReqId(3))));
        assert_eq!(effects.requests_to(peer), [ReqId(3)]);
    }
}
