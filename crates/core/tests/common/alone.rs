//! One node whose peers are imaginary.

use filch_core::config::Config;
use filch_core::io::{ClientId, FetchId, Reply, Ticket, Token};
use filch_core::{Input, Node, Output};
use filch_types::record::Record;
use filch_types::sign::Simulated;
use filch_types::time::Span;
use filch_types::wire::{Beat, Hello, Message, Request, Response};
use filch_types::{
    FactBody, JobId, JobSpec, MachineId, Nonce, SignedFact, SignedManifest, StoreId, Timestamp,
};

use super::{config, id, spec};

/// One node with imaginary peers. Tests look at whatever it wants from them.
pub struct Alone {
    pub node: Node,
    pub now: Timestamp,
    token: u64,
}

impl Alone {
    pub fn new(n: u8) -> Self {
        Self::with(n, config(n, 2))
    }
    pub fn with(n: u8, config: Config) -> Self {
        let now = Timestamp(5_000_000);
        Self { node: Node::new(config, Box::new(Simulated(id(n))), [7; 32], now), now, token: 0 }
    }
    /// Creates the node with a disk of that name.
    pub fn with_store(n: u8, store: StoreId) -> Self {
        Self::with(n, Config { store, ..config(n, 2) })
    }
    pub fn give(&mut self, i: Input) -> Vec<Output> {
        self.node.handle_input(self.now, i);
        std::iter::from_fn(|| self.node.poll_output()).collect()
    }
    pub fn pass(&mut self, ms: u64) -> Vec<Output> {
        let until = self.now + Span::millis(ms);
        let mut out = Vec::new();
        while let Some(d) = self.node.poll_timeout().filter(|d| d.at <= until) {
            self.now = self.now.max(d.at);
            self.node.handle_timeout(self.now);
            out.extend(std::iter::from_fn(|| self.node.poll_output()));
        }
        self.now = until;
        out
    }
    pub fn peer(&mut self, n: u8) {
        self.peer_named(n, format!("n{n}"));
    }
    pub fn peer_named(&mut self, n: u8, name: String) {
        self.give(Input::PeerUp(id(n)));
        self.hello(n, name, false);
    }
    /// Has a peer say that it goes down.
    pub fn drains(&mut self, n: u8) {
        self.hello(n, format!("n{n}"), true);
    }
    fn hello(&mut self, n: u8, name: String, draining: bool) {
        let hello = Hello {
            store: StoreId([n; 16]),
            machine: MachineId([n; 16]),
            boot: 1,
            name,
            slots: 2,
            capabilities: vec!["handler:noop".into(), "divisible:x".into()],
            has: Default::default(),
            draining,
            unfinished: vec![],
        };
        self.ask(n, Request::Hello(hello));
    }
    /// Gives the node a peer's request, and returns the answer to it.
    pub fn ask(&mut self, from: u8, r: Request) -> (Response, Vec<Output>) {
        let mut out = self.request(from, r);
        (self.answered(&mut out).expect("answered"), out)
    }
    /// Gives the node a peer's request, and returns all that comes of it.
    pub fn request(&mut self, from: u8, r: Request) -> Vec<Output> {
        self.token += 1;
        self.give(Input::Request(id(from), Token(self.token), r))
    }
    /// Takes the answer to the last request out of `out`, if it is there.
    pub fn answered(&self, out: &mut Vec<Output>) -> Option<Response> {
        let last = |o: &Output| matches!(o, Output::Respond(t, _) if *t == Token(self.token));
        match out.remove(out.iter().position(last)?) {
            Output::Respond(_, r) => Some(r),
            _ => None,
        }
    }
    /// Gives the node facts that a peer sends.
    pub fn tell(&mut self, from: u8, facts: Vec<SignedFact>) -> Vec<Output> {
        self.give(Input::Message(id(from), Message::Facts(facts)))
    }
    /// Gives the node a sign of life of a peer.
    pub fn hear(&mut self, from: u8) -> Vec<Output> {
        self.give(Input::Message(id(from), Message::Announce(vec![])))
    }
    /// Has the node keep a job at the request of a peer. Returns what it does once the job is on disk.
    pub fn keep(&mut self, from: u8, job: SignedManifest) -> (JobId, Vec<Output>) {
        let id = job.job();
        let (_, out) = self.ask(from, Request::Replicate(job));
        (id, self.commit_all(&out))
    }
    /// Answers the one request in `out` that is meant.
    pub fn answer(
        &mut self,
        out: &[Output],
        meant: impl Fn(&Request) -> bool,
        r: Response,
    ) -> Vec<Output> {
        let req = out.iter().find_map(|o| match o {
            Output::Request(_, req, body) if meant(body) => Some(*req),
            _ => None,
        });
        self.give(Input::Response(req.expect("asked"), r))
    }
    /// Returns the heartbeats of so many milliseconds.
    pub fn beats(&mut self, ms: u64) -> Vec<Beat> {
        let beats = self.pass(ms).into_iter().filter_map(|o| match o {
            Output::Request(_, _, Request::Beat(b)) => Some(b),
            _ => None,
        });
        beats.collect()
    }
    pub fn commit_all(&mut self, out: &[Output]) -> Vec<Output> {
        let mut more = Vec::new();
        for t in tickets(out) {
            more.extend(self.give(Input::Committed(t)));
        }
        more
    }
    /// Refuses everything that was to be written, because the disk is full.
    pub fn refuse_all(&mut self, out: &[Output]) {
        tickets(out)
            .into_iter()
            .for_each(|t| drop(self.give(Input::CommitFailed(t, "full".into()))));
    }
    pub fn submit(&mut self, count: u32, copies: u8) -> (JobId, Vec<Output>) {
        let (job, out) = self.submits(spec(count), copies);
        (job, self.commit_all(&out))
    }
    /// Submits a job, always with the same nonce. Nothing is on disk yet.
    pub fn submits(&mut self, spec: JobSpec, copies: u8) -> (JobId, Vec<Output>) {
        let (client, nonce, spec) = (ClientId(1), Nonce([9; 16]), Box::new(spec));
        let out = self.give(Input::Submit { client, nonce, now_ms: 0, spec, copies: Some(copies) });
        let job = out.iter().find_map(|o| match o {
            Output::Reply(_, Reply::Submitted(j)) => Some(*j),
            _ => None,
        });
        (job.expect("submitted"), out)
    }
    pub fn held(&mut self, n: u8, job: JobId) -> Vec<Output> {
        self.give(Input::Message(id(n), Message::Held { job, store: StoreId([n; 16]) }))
    }
}

/// Returns what is to be written, step by step.
fn commits(out: &[Output]) -> impl Iterator<Item = (Ticket, &Vec<Record>)> {
    out.iter().filter_map(|o| match o {
        Output::Commit { ticket, records, .. } => Some((*ticket, records)),
        _ => None,
    })
}

pub fn tickets(out: &[Output]) -> Vec<Ticket> {
    commits(out).map(|(ticket, _)| ticket).collect()
}

pub fn records(out: &[Output]) -> Vec<Record> {
    commits(out).flat_map(|(_, records)| records).cloned().collect()
}

/// Returns the facts that are to be written.
pub fn facts(out: &[Output]) -> Vec<FactBody> {
    let facts = records(out).into_iter().filter_map(|r| match r {
        Record::Fact(_, _, f) => f.decode().ok(),
        _ => None,
    });
    facts.map(|f| f.body).collect()
}

/// Returns the first fetch of blobs that the node asks for.
pub fn fetch(out: &[Output]) -> Option<FetchId> {
    out.iter().find_map(|o| match o {
        Output::FetchBlobs { fetch, .. } => Some(*fetch),
        _ => None,
    })
}
