//! A node among members that send arbitrary messages with valid signatures, while its disk and
//! executor act within their rules. The node must not panic, work without end, exceed the limits of
//! its tables, or ack what is not on disk, and after a restart it must have the same jobs and
//! facts.

use std::collections::{BTreeMap, VecDeque};

use filch_core::io::{ClientId, Launch, Token};
use filch_core::view::Role;
use filch_core::{Config, Input, Node, Output, ReqId, Timing};
use filch_types::manifest::{Generator, JobSpec, Program, Step};
use filch_types::ranges::Range;
use filch_types::record::Record;
use filch_types::sign::Simulated;
use filch_types::time::Span;
use filch_types::wire::{Hello, Message, Request, Response, Summary};
use filch_types::{
    Cause, Fact, FactBody, FactId, JobId, MachineId, Manifest, NodeId, Nonce, Outcome, ResultRun,
    SignedFact, SignedManifest, StoreId, TaskOutput, Timestamp, limits,
};
use serde::{Deserialize, Serialize};

/// Number of members besides the node under test, which has number 1.
const PEERS: u8 = 3;
/// Maximum number of steps per input.
const STEPS: usize = 256;
/// Maximum number of timeouts in a row without progress of time.
const DUE: usize = 10_000;
/// Maximum number of outputs per step.
const OUTPUTS: usize = 100_000;

/// An event for the node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Turn {
    /// A member sends a message.
    Message(u8, Message),
    /// A member sends a request.
    Request(u8, Request),
    /// A member answers one of the node's requests.
    Answer(u8, Response),
    /// A request of the node gets no answer.
    Silence(u8),
    /// A summary arrives by gossip.
    Gossip(Summary),
    /// A fact arrives: its sender, its signer, the number of a known job, and its body.
    Fact(u8, u8, u8, FactBody),
    /// A member asks the node to keep a job.
    Job(u8, Box<Manifest>),
    /// Time passes, in milliseconds.
    Pass(u32),
    /// A connection opens.
    Up(u8),
    /// A connection closes.
    Down(u8),
    /// The oldest commit, fetch or transfer of inputs succeeds.
    Done,
    /// The oldest commit, fetch or transfer of inputs fails.
    Fails,
    /// A launch ends: successfully, with a failure, or bounced.
    Ends(u8, u8),
    /// A client submits a job.
    Submit(u8, Box<JobSpec>),
    /// A client cancels or deletes a known job.
    Revoke(u8, bool),
    /// A client reads a job.
    Watch(u8),
    /// The executor gives tasks back.
    Bounce(u8, Range),
    /// The node is told to shut down.
    Drain,
}

fn id(n: u8) -> NodeId {
    NodeId([1 + n % (PEERS + 1); 32])
}

/// Creates a node without any state that has been started `boot` times.
pub fn node(boot: u64) -> Node {
    let config = Config {
        store: StoreId([1; 16]),
        machine: MachineId([1; 16]),
        boot,
        name: "under test".into(),
        slots: 2,
        capabilities: vec!["command".into(), "handler:noop".into()],
        has: Default::default(),
        unfinished: vec![],
        result_copies: 2,
        tombstones: 1000,
        timing: Timing::default(),
    };
    Node::new(config, Box::new(Simulated(id(0))), [7; 32], Timestamp(1_000_000))
}

/// Fires all due timers, ignoring the node's outputs.
pub fn settle(node: &mut Node, now: Timestamp) {
    for _ in 0..DUE {
        while node.poll_output().is_some() {}
        match node.poll_timeout() {
            Some(d) if d.at <= now => node.handle_timeout(now),
            _ => return,
        }
    }
    panic!("it never settles: {:?}", node.poll_timeout());
}

enum Wanted {
    Commit(filch_core::io::Ticket, Vec<Record>),
    Closure(JobId),
    Blobs(filch_core::io::FetchId),
}

struct Talk {
    now: Timestamp,
    node: Node,
    asked: VecDeque<(NodeId, ReqId)>,
    wanted: VecDeque<Wanted>,
    launches: Vec<(Launch, u32)>,
    jobs: Vec<JobId>,
    disk: Vec<Record>,
    /// Facts on disk.
    facts: BTreeMap<(JobId, FactId), SignedFact>,
    next: u64,
}

/// Runs the steps in `bytes`. The first byte selects the initial state.
pub fn talk(bytes: &[u8]) {
    let Some((start, mut rest)) = bytes.split_first() else { return };
    let mut t = Talk::new(*start);
    for _ in 0..STEPS {
        let Ok((step, later)) = postcard::take_from_bytes::<Turn>(rest) else { break };
        rest = later;
        t.step(step);
    }
    t.end();
}

/// A plain job.
pub fn spec(tasks: u32) -> JobSpec {
    let program = Program::Function { name: "noop".into(), args: vec![] };
    let tasks = Generator::Array { first: 0, step: 1, count: tasks };
    let step = Step { tasks, retries: 1, ..Step::new(program) };
    JobSpec { name: "job".into(), attended: true, steps: vec![step], ..JobSpec::default() }
}

/// Returns the manifest of a job of member `owner` that the node under test keeps, too.
pub fn manifest(owner: u8, tasks: u32) -> Manifest {
    Manifest {
        owner: id(owner),
        nonce: Nonce([owner; 16]),
        created_ms: 1,
        k: 2,
        r: 1,
        replicas: vec![id(owner), id(0)],
        spec: spec(tasks),
    }
}

impl Talk {
    fn new(start: u8) -> Self {
        let mut t = Self {
            now: Timestamp(1_000_000),
            node: node(1),
            asked: VecDeque::new(),
            wanted: VecDeque::new(),
            launches: Vec::new(),
            jobs: Vec::new(),
            disk: Vec::new(),
            facts: BTreeMap::new(),
            next: 0,
        };
        for p in 1..=PEERS {
            t.input(Input::PeerUp(id(p)));
            if start & 4 == 0 {
                let hello = Hello {
                    store: StoreId([p + 1; 16]),
                    machine: MachineId([p + 1; 16]),
                    boot: 1,
                    name: format!("n{p}"),
                    slots: 2,
                    capabilities: vec!["handler:noop".into()],
                    has: Default::default(),
                    draining: false,
                    unfinished: vec![],
                };
                t.request(p, Request::Hello(hello));
            }
        }
        if start & 1 != 0 {
            t.step(Turn::Submit(1, Box::new(spec(20))));
            t.all_done();
        }
        if start & 2 != 0 {
            t.step(Turn::Job(2, Box::new(manifest(2, 30))));
            t.all_done();
        }
        t
    }

    fn step(&mut self, step: Turn) {
        match step {
            Turn::Message(p, m) => self.peer(p, |from| Input::Message(from, m)),
            Turn::Request(p, r) => self.request(p, r),
            Turn::Answer(n, r) => {
                if let Some((_, req)) = self.question(n) {
                    self.input(Input::Response(req, r));
                }
            }
            Turn::Silence(n) => {
                if let Some((_, req)) = self.question(n) {
                    self.input(Input::RequestFailed(req));
                }
            }
            Turn::Gossip(s) => self.input(Input::Gossip(s)),
            Turn::Fact(p, by, job, body) => self.fact(p, by, job, body),
            Turn::Job(p, m) => {
                if let Ok(signed) = SignedManifest::sign(&m, &Simulated(m.owner)) {
                    self.know(signed.job());
                    self.request(p, Request::Replicate(signed));
                }
            }
            Turn::Pass(ms) => self.pass(ms),
            Turn::Up(p) => self.peer(p, Input::PeerUp),
            Turn::Down(p) => self.peer(p, Input::PeerDown),
            Turn::Done => self.done(true),
            Turn::Fails => self.done(false),
            Turn::Ends(n, how) => self.ends(n, how),
            Turn::Submit(n, spec) => {
                self.next += 1;
                let (client, nonce) = (ClientId(self.next), Nonce([n; 16]));
                self.input(Input::Submit {
                    client,
                    nonce,
                    now_ms: 5,
                    spec,
                    copies: (n % 4 > 0).then_some(n % 4),
                });
            }
            Turn::Revoke(n, delete) => {
                self.next += 1;
                if let Some(job) = self.job(n) {
                    self.input(Input::Revoke { client: ClientId(self.next), job, delete });
                }
            }
            Turn::Watch(n) => {
                if let Some(job) = self.job(n) {
                    self.input(Input::Watch(job));
                }
            }
            Turn::Bounce(n, tasks) => {
                if let Some((l, _)) = self.launches.get(usize::from(n)) {
                    let launch = l.id;
                    self.input(Input::Bounced { launch, tasks, why: "no reason".into() });
                }
            }
            Turn::Drain => self.input(Input::Drain),
        }
    }

    fn peer(&mut self, p: u8, input: impl FnOnce(NodeId) -> Input) {
        if id(p) != id(0) {
            self.input(input(id(p)));
        }
    }

    fn request(&mut self, p: u8, r: Request) {
        self.next += 1;
        let token = Token(self.next);
        self.peer(p, |from| Input::Request(from, token, r));
    }

    fn question(&mut self, n: u8) -> Option<(NodeId, ReqId)> {
        let at = usize::from(n).checked_rem(self.asked.len())?;
        self.asked.remove(at)
    }

    fn job(&self, n: u8) -> Option<JobId> {
        self.jobs.get(usize::from(n).checked_rem(self.jobs.len())?).copied()
    }

    fn know(&mut self, job: JobId) {
        if !self.jobs.contains(&job) && self.jobs.len() < 64 {
            self.jobs.push(job);
        }
    }

    fn fact(&mut self, p: u8, by: u8, job: u8, body: FactBody) {
        let Some(job) = self.job(job) else { return };
        // No other member has the node's own key.
        let by = if id(by) == id(0) { id(1) } else { id(by) };
        if let Ok(signed) = SignedFact::sign(&Fact { job, by, body }, &Simulated(by)) {
            self.peer(p, |from| Input::Message(from, Message::Facts(vec![signed])));
        }
    }

    fn pass(&mut self, ms: u32) {
        let until = self.now + Span::millis(u64::from(ms % 600_000));
        self.timers(until);
        // The rest of a long time passes at once, as after a suspend, instead of with minutes of
        // heartbeats.
        self.now = until;
        self.node.handle_timeout(self.now);
        self.drain();
    }

    fn all_done(&mut self) {
        for _ in 0..64 {
            self.done(true);
        }
    }

    fn done(&mut self, well: bool) {
        let why = || "no room".to_owned();
        let input = match self.wanted.pop_front() {
            None => return,
            Some(Wanted::Commit(ticket, records)) if well => {
                self.store(records);
                Input::Committed(ticket)
            }
            Some(Wanted::Commit(ticket, _)) => Input::CommitFailed(ticket, why()),
            Some(Wanted::Closure(job)) if well => Input::ClosureHeld(job),
            Some(Wanted::Closure(job)) => Input::ClosureFailed { job, why: why(), full: false },
            Some(Wanted::Blobs(fetch)) if well => Input::Fetched(fetch),
            Some(Wanted::Blobs(fetch)) => Input::FetchFailed(fetch, why()),
        };
        self.input(input);
    }

    fn store(&mut self, records: Vec<Record>) {
        for r in &records {
            match r {
                Record::Fact(job, fact, signed) => {
                    self.facts.insert((*job, *fact), signed.clone());
                }
                Record::Forget(job, _) | Record::Drop(job) => {
                    let gone = *job;
                    self.facts.retain(|(j, _), _| *j != gone);
                    self.disk.retain(|d| d.job() != gone);
                }
                _ => {}
            }
        }
        self.disk.extend(records);
    }

    fn ends(&mut self, n: u8, how: u8) {
        let Some(at) = usize::from(n).checked_rem(self.launches.len()) else { return };
        let (launch, next) = self.launches[at].clone();
        let left = Range::new(next, launch.tasks.hi);
        let (id, attempt) = (launch.id, launch.attempt);
        let outcome = match how % 4 {
            0 | 1 => Outcome::Success(TaskOutput::default()),
            2 => Outcome::Failed(Cause::Exit(1), TaskOutput::default()),
            _ => {
                self.launches.remove(at);
                return self.input(Input::Bounced { launch: id, tasks: left, why: "sick".into() });
            }
        };
        self.launches[at].1 += 1;
        if left.len() <= 1 {
            self.launches.remove(at);
        }
        let runs = vec![ResultRun::one(next, attempt, 1000 * u64::from(how), outcome)];
        self.input(Input::Finished { launch: id, runs });
    }

    fn input(&mut self, input: Input) {
        self.node.handle_input(self.now, input);
        self.drain();
        assert!(self.timers(self.now), "it never settles: {:?}", self.node.poll_timeout());
        for (table, size) in self.node.table_sizes() {
            assert!(size <= 20_000, "{table} has {size} entries after {STEPS} steps");
        }
    }

    /// Fires the timers that are due until then. Returns false if there is no end of them.
    fn timers(&mut self, until: Timestamp) -> bool {
        for _ in 0..DUE {
            match self.node.poll_timeout() {
                Some(d) if d.at <= until => {
                    self.now = self.now.max(d.at);
                    self.node.handle_timeout(self.now);
                    self.drain();
                }
                _ => return true,
            }
        }
        false
    }

    fn drain(&mut self) {
        for _ in 0..OUTPUTS {
            let Some(o) = self.node.poll_output() else { return };
            match o {
                Output::Request(to, req, _) => {
                    assert!(to != id(0), "it asks itself");
                    self.asked.push_back((to, req));
                    if self.asked.len() > 1024 {
                        self.asked.pop_front();
                    }
                }
                Output::Send(to, Message::Stored { job, facts, .. }) => {
                    assert!(to != id(0), "it tells itself");
                    // P2: acks only after fsync. Of a deleted job only the tombstone is left.
                    let gone =
                        self.disk.iter().any(|r| matches!(r, Record::Forget(j, _) if *j == job));
                    assert!(
                        gone || facts.iter().all(|f| self.facts.contains_key(&(job, *f))),
                        "acked before it is on disk"
                    );
                }
                Output::Commit { ticket, records, .. } => {
                    self.wanted.push_back(Wanted::Commit(ticket, records))
                }
                Output::FetchClosure { job, .. } => self.wanted.push_back(Wanted::Closure(job)),
                Output::FetchBlobs { fetch, .. } => self.wanted.push_back(Wanted::Blobs(fetch)),
                Output::Launch(l) => {
                    let lo = l.tasks.lo;
                    assert!(
                        !l.tasks.is_empty() && l.tasks.hi <= l.manifest.spec.total() && l.slot < 2
                    );
                    self.launches.push((l, lo));
                    assert!(self.launches.len() <= 64, "more launches than slots can hold");
                }
                Output::Stop(launch) => {
                    if let Some(at) = self.launches.iter().position(|(l, _)| l.id == launch) {
                        let (l, next) = self.launches.remove(at);
                        let tasks = Range::new(next, l.tasks.hi);
                        let why = "stopped".to_owned();
                        self.node.handle_input(self.now, Input::Bounced { launch, tasks, why });
                    }
                }
                Output::FetchAhead { job, tasks, .. } => {
                    self.node
                        .handle_input(self.now, Input::FetchedAhead { job, tasks, here: false });
                }
                Output::Event(filch_core::Event::JobKnown(job)) => self.know(job),
                _ => {}
            }
        }
        panic!("outputs without end");
    }

    /// Restarts the node from disk, and checks that its jobs and facts are the same.
    fn end(mut self) {
        for _ in 0..STEPS {
            if !self.wanted.iter().any(|w| matches!(w, Wanted::Commit(..))) {
                break;
            }
            self.done(true);
        }
        if self.wanted.iter().any(|w| matches!(w, Wanted::Commit(..))) {
            return;
        }
        let mut again = node(2);
        self.disk.iter().for_each(|r| again.restore(r.clone()));
        for job in &self.jobs {
            let kept = self.node.job(*job).is_some_and(|j| j.role == Role::Replica);
            let recorded =
                self.disk.iter().any(|r| matches!(r, Record::Manifest(j, _) if j == job));
            if kept && recorded {
                assert_eq!(
                    again.facts(*job),
                    self.node.facts(*job),
                    "facts of {job:?} after a restart"
                );
                assert_eq!(
                    again.fingerprint(*job),
                    self.node.fingerprint(*job),
                    "the fold of {job:?} after a restart"
                );
            }
        }
        settle(&mut again, self.now);
        assert!(self.jobs.len() < limits::MAX_JOBS);
    }
}
