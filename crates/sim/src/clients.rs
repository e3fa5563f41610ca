//! Clients of the cluster: they submit jobs, wait for the ack, try again, cancel, delete and read.

use std::collections::BTreeMap;

use filch_core::view::Role;
use filch_core::{ClientError, ClientId, Input, Reply};
use filch_types::JobId;

use crate::history::Accepted;
use crate::load;
use crate::options::Action;
use crate::oracle::Seen;
use crate::world::{Ev, World};

/// The purpose of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Submits a planned job.
    Submit(usize),
    /// Performs an action on a planned job.
    Act(usize, usize),
    /// Wants the room that an ended job takes on the node.
    Leave(JobId),
    /// Searches for this job, or for all jobs.
    Find(Option<JobId>),
}

/// A call of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Call {
    /// The node that was called.
    pub host: usize,
    /// The life of that node, which counts its starts.
    pub life: u32,
    /// Time of the call.
    pub at: u64,
    /// The purpose of the call.
    pub purpose: Purpose,
}

/// The state of a planned job from its client's point of view.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    /// Id of the job, once a node has returned it.
    pub job: Option<JobId>,
    /// True if the job was accepted.
    pub accepted: bool,
    /// True if the client gave up or the job was refused for good.
    pub given_up: bool,
    /// Number of calls made.
    pub calls: u32,
    /// The number of copies that could not be made, if that was the reason of the last refusal.
    pub short_of: Option<u8>,
}

/// All clients.
#[derive(Clone, Debug, Default)]
pub struct Clients {
    /// Calls without an answer.
    pub open: BTreeMap<ClientId, Call>,
    /// Planned jobs.
    pub jobs: BTreeMap<usize, Standing>,
    /// Actions that are done, by (plan, action).
    pub done: BTreeMap<(usize, usize), bool>,
    next: u64,
}

/// Maximum number of submits of one job before its client gives up.
const MAX_CALLS: u32 = 200;
/// Number of refusals after which a client no longer insists on its number of copies.
const PATIENCE: u32 = 3;
/// Maximum number of refusals whose reasons are kept.
const MAX_REFUSALS: usize = 256;
/// The wall clock at the start, milliseconds since 1970.
const EPOCH_MS: u64 = 1_700_000_000_000;

impl Clients {
    /// Returns the number of calls made so far.
    pub fn made(&self) -> u64 {
        self.next
    }
}

impl World {
    pub(crate) fn call(&mut self, h: usize, purpose: Purpose) -> ClientId {
        self.clients.next += 1;
        let id = ClientId(self.clients.next);
        let call = Call { host: h, life: self.hosts[h].life, at: self.now, purpose };
        self.clients.open.insert(id, call);
        id
    }

    pub(crate) fn client_submit(&mut self, plan: usize) {
        let job = self.options.jobs[plan].clone();
        let h = job.node;
        let standing = self.clients.jobs.entry(plan).or_default();
        let busy = self.clients.open.values().any(|c| c.purpose == Purpose::Submit(plan));
        if standing.accepted || standing.given_up || busy {
            return;
        }
        let up = self.hosts.iter().filter(|h| h.is_up()).count();
        let hopeless =
            self.settling && standing.short_of.is_some_and(|want| usize::from(want) > up);
        if self.hosts[h].frozen || hopeless || standing.calls >= MAX_CALLS {
            standing.given_up = true;
            return;
        }
        if !self.hosts[h].is_up() || self.hosts[h].paused.is_some() {
            return self.after(1_000_000, Ev::Submit { plan });
        }
        standing.calls += 1;
        // A client that asked for more copies than there are nodes accepts fewer in the end.
        let copies = job.copies.filter(|_| standing.calls <= PATIENCE);
        let nonce = load::nonce(self.options.seed, plan);
        self.known.plans.insert(nonce, plan);
        let given = self.programs.spec(plan);
        let (spec, blobs) =
            given.unwrap_or_else(|| load::spec(self.options.seed, plan, &job, &mut self.known));
        for filch_types::BlobRef { id: blob, len } in blobs {
            // The client stores its files before it submits.
            self.hosts[h].blob_store.put(pending(plan), blob, len, false);
        }
        let client = self.call(h, Purpose::Submit(plan));
        let now_ms = EPOCH_MS + self.now / 1000;
        self.feed(h, Input::Submit { client, nonce, now_ms, spec: Box::new(spec), copies });
    }

    pub(crate) fn client_act(&mut self, plan: usize, action: usize) {
        let (_, h, what) = self.options.jobs[plan].then[action];
        let Some(job) = self.clients.jobs.get(&plan).and_then(|s| s.job) else { return };
        if self.clients.done.contains_key(&(plan, action)) {
            return;
        }
        if self.hosts[h].frozen {
            self.clients.done.insert((plan, action), false);
            return;
        }
        if !self.hosts[h].is_up() || self.hosts[h].paused.is_some() {
            return self.after(1_000_000, Ev::Act { plan, action });
        }
        match what {
            Action::Watch => {
                self.clients.done.insert((plan, action), true);
                self.feed(h, Input::Watch(job));
            }
            Action::Cancel | Action::Delete => {
                let delete = what == Action::Delete;
                *self.history.revoke_asked.entry(job).or_insert(false) |= delete;
                let client = self.call(h, Purpose::Act(plan, action));
                self.feed(h, Input::Revoke { client, job, delete });
            }
        }
    }

    /// Has a node give up its copies of jobs that have ended, as if it needed the room. Damage that nobody has
    /// noticed yet and a copy that goes would be two losses at once.
    pub(crate) fn make_room(&mut self, h: usize) {
        let Some(node) = self.hosts[h].node.as_ref() else { return };
        let damaged = |job| self.hosts.iter().any(|h| h.rotten.contains(&job));
        let over = node.jobs().into_iter().filter(|j| j.state.is_over() && j.role == Role::Replica);
        let accepted = |job: &JobId| self.history.accepted.contains_key(job) && !damaged(*job);
        for job in over.map(|j| j.job).filter(accepted).collect::<Vec<_>>() {
            self.history.leave_asked.insert((h, job));
            let client = self.call(h, Purpose::Leave(job));
            self.feed(h, Input::Leave { client, job });
        }
    }

    pub(crate) fn client_reply(&mut self, h: usize, client: ClientId, reply: Reply) {
        self.seen(&Seen::Replied { host: h, client, reply: &reply });
        let Some(call) = self.clients.open.get(&client).copied() else {
            return self.violate(
                "L4",
                format!("n{h} answers a call twice, or one that nobody made: {client:?}"),
            );
        };
        if let Reply::Submitted(job) = reply {
            // The call ends with the ack, not here.
            return self.submitted(h, call, job);
        }
        self.clients.open.remove(&client);
        match (call.purpose, reply) {
            (Purpose::Submit(plan), Reply::Accepted { job, holders }) => {
                self.submitted(h, call, job);
                self.hosts[h].blob_store.release(pending(plan));
                self.clients.jobs.entry(plan).or_default().accepted = true;
                self.history.accepted.entry(job).or_insert(Accepted { at: self.now, holders });
                for action in 0..self.options.jobs[plan].then.len() {
                    let delay = self.options.jobs[plan].then[action].0;
                    self.after(delay, Ev::Act { plan, action });
                }
            }
            (Purpose::Submit(plan), Reply::Refused(ClientError::Spec(e))) => {
                self.violate("L1", format!("n{h} refuses a good spec, job {plan}: {e}"));
            }
            (Purpose::Submit(plan), Reply::Refused(e)) => {
                if self.history.refusals.len() < MAX_REFUSALS {
                    self.history.refusals.entry((plan, e.to_string())).or_insert(self.now);
                }
                let short_of =
                    if let ClientError::Copies { want, .. } = e { Some(want) } else { None };
                self.clients.jobs.entry(plan).or_default().short_of = short_of;
                let delay = self.streams.clients.between(500_000, 5_000_000);
                self.after(delay, Ev::Submit { plan });
            }
            (Purpose::Act(plan, action), Reply::Revoked(job)) => {
                let delete = self.options.jobs[plan].then[action].2 == Action::Delete;
                self.clients.done.insert((plan, action), true);
                let now = self.now;
                self.history.revoked.entry(job).or_insert((false, now)).0 |= delete;
            }
            (Purpose::Act(plan, action), Reply::Refused(e)) => {
                if e == ClientError::UnknownJob {
                    // This node has forgotten the job; another one may know it.
                    let nodes = self.hosts.len();
                    let place = &mut self.options.jobs[plan].then[action].1;
                    *place = (*place + 1) % nodes;
                }
                let delay = self.streams.clients.between(500_000, 5_000_000);
                self.after(delay, Ev::Act { plan, action });
            }
            (Purpose::Leave(_), Reply::Revoked(_) | Reply::Refused(_)) => {}
            (Purpose::Find(job), Reply::Found(found)) => self.found(h, job, &found),
            (purpose, reply) => {
                self.violate("L4", format!("n{h} answers {purpose:?} with {reply:?}"));
            }
        }
    }

    fn submitted(&mut self, h: usize, call: Call, job: JobId) {
        let Purpose::Submit(plan) = call.purpose else {
            return self.violate("L4", format!("n{h} answers {:?} with a new job", call.purpose));
        };
        self.clients.jobs.entry(plan).or_default().job = Some(job);
        if let Some(info) = self.info(job) {
            for filch_types::BlobRef { id: blob, .. } in &info.closure {
                self.hosts[h].blob_store.retain(job, *blob);
            }
        }
    }

    /// Ends all calls at a process that died. Their clients try again.
    pub(crate) fn calls_die(&mut self, h: usize) {
        let gone: Vec<(ClientId, Purpose)> = self
            .clients
            .open
            .iter()
            .filter(|(_, c)| c.host == h)
            .map(|(id, c)| (*id, c.purpose))
            .collect();
        for (id, purpose) in gone {
            self.clients.open.remove(&id);
            let delay = self.streams.clients.between(500_000, 5_000_000);
            match purpose {
                Purpose::Submit(plan) => self.after(delay, Ev::Submit { plan }),
                Purpose::Act(plan, action) => self.after(delay, Ev::Act { plan, action }),
                Purpose::Leave(_) | Purpose::Find(_) => {}
            }
        }
    }
}

/// Returns whether a placeholder stands for a client's job that has no id yet.
pub(crate) fn is_pending(job: JobId) -> bool {
    job.0[8..].iter().all(|b| *b == 0xff)
}

/// Returns the placeholder under which a client's blobs are kept until its job has an id.
fn pending(plan: usize) -> JobId {
    let mut out = [0xff; 32];
    out[..8].copy_from_slice(&(plan as u64).to_le_bytes());
    JobId(out)
}
