//! The oracles, one file per rule of the protocol. Each file begins with the rule in words. Oracles
//! see the whole world and every event; from nodes they read only the public views.

mod disks;
mod drains;
mod l1;
mod l10;
mod l2;
mod l3;
mod l4;
mod l5;
mod l6;
mod l7;
mod l8;
mod l9;
mod parts;
mod s1;
mod s10;
mod s11;
mod s12;
mod s13;
mod s14;
mod s15;
mod s2;
mod s3;
mod s4;
mod s5;
mod s6;
mod s7;
mod s8;
mod s9;
mod stores;

use filch_core::view::Role;
use filch_core::{ClientId, Input, Output, Reply};
use std::collections::BTreeSet;

use filch_types::record::Record;
use filch_types::wire::Response;
use filch_types::{BlobId, JobId, NodeId};

use crate::blob_store::Print;
use crate::fault::DiskAfter;
use crate::history::Run;
use crate::options::{Checks, Options, Profile};
use crate::world::World;

/// An event. The world is in the state directly before it.
#[derive(Debug)]
pub enum Seen<'a> {
    /// A process started; its ledger was replayed.
    Started { host: usize },
    /// A process ended.
    Crashed {
        host: usize,
        /// State in which the process left the disk.
        disk: DiskAfter,
    },
    /// A node is given an input.
    Fed { host: usize, input: &'a Input },
    /// A node wants something done.
    Did { host: usize, output: &'a Output },
    /// A record becomes durable.
    Durable {
        host: usize,
        record: &'a Record,
        /// True if no disk had the record before, or if it is an invalid fact.
        new: bool,
    },
    /// A node answers a request.
    Answered {
        /// The node that answers.
        host: usize,
        /// The node that asked.
        to: usize,
        response: &'a Response,
    },
    /// A node sends a blob.
    Served {
        /// The sender.
        host: usize,
        /// The receiver.
        to: usize,
        blob: BlobId,
        /// The content that is sent.
        print: Print,
    },
    /// A process is about to end, or to be told to: it is still as it was.
    Struck { host: usize },
    /// A node answers a client.
    Replied {
        host: usize,
        /// The call.
        client: ClientId,
        reply: &'a Reply,
    },
    /// A task begins to execute. It is not in the history yet.
    Runs {
        host: usize,
        job: JobId,
        index: u32,
        /// The execution as it will be in the history.
        run: &'a Run,
    },
}

/// A broken rule.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{rule} broken at {at} us: {text}")]
pub struct Violation {
    /// Name of the rule: S1 to S15, L1 to L10.
    pub rule: &'static str,
    /// Virtual time in microseconds.
    pub at: u64,
    /// Description of what happened.
    pub text: String,
}

/// A check of one rule.
pub trait Oracle {
    /// Checks an event. The error describes what is wrong.
    fn saw(&mut self, _world: &World, _seen: &Seen<'_>) -> Result<(), String> {
        Ok(())
    }
    /// Checks the whole world. Called now and then.
    fn look(&mut self, _world: &World) -> Result<(), String> {
        Ok(())
    }
    /// Returns what is still missing before the run counts as settled, if anything. That this ends
    /// is the liveness of the protocol. Called only after faults have ended.
    fn waits(&self, _world: &World) -> Option<String> {
        None
    }
    /// Tells that the cluster should be quiet from now on.
    fn quiet(&mut self, _world: &World) {}
    /// Checks the world after everything has settled.
    fn at_end(&mut self, world: &World) -> Result<(), String> {
        self.look(world)
    }
}

/// Oracles with the names of their rules in the protocol.
pub type Oracles = Vec<(&'static str, Box<dyn Oracle>)>;

/// Returns the oracles for a run.
pub fn all(options: &Options) -> Oracles {
    // Some checks take longer in a larger cluster.
    let costly = options.checks != Checks::Cheap;
    // Some rules do not hold if more is lost than the protocol promises to survive.
    let kept = options.profile != Profile::OverBudget;
    let all: [(&str, bool, Box<dyn Oracle>); 26] = [
        ("S3", costly, Box::new(s3::S3::default())),
        ("S4", true, Box::new(s4::S4)),
        ("S6", true, Box::new(s6::S6)),
        ("S6", true, Box::new(parts::Parts::default())),
        ("S7", costly, Box::new(s7::S7)),
        ("S8", true, Box::new(s8::S8)),
        ("S9", costly, Box::new(s9::S9::default())),
        ("S10", true, Box::new(s10::S10::default())),
        ("S11", true, Box::new(s11::S11::default())),
        ("S12", true, Box::new(s12::S12::default())),
        ("S13", true, Box::new(s13::S13::default())),
        ("S14", costly, Box::new(s14::S14::default())),
        ("S15", true, Box::new(s15::S15)),
        ("S1", costly && kept, Box::new(s1::S1::default())),
        ("S2", costly && kept, Box::new(s2::S2::default())),
        ("S5", costly && kept, Box::new(s5::S5::default())),
        ("L4", kept, Box::new(l4::L4::default())),
        ("L4", costly && kept, Box::new(drains::Drains::default())),
        ("L5", costly && kept, Box::new(l5::L5::default())),
        ("L1", kept, Box::new(l1::L1::default())),
        ("L2", kept, Box::new(l2::L2)),
        ("L3", costly && kept, Box::new(l3::L3)),
        ("L6", costly && kept, Box::new(l6::L6)),
        ("L7", costly && kept, Box::new(l7::L7::default())),
        ("L8", costly && kept, Box::new(l8::L8)),
        ("L10", options.profile == Profile::Shares, Box::new(l10::L10::default())),
    ];
    all.into_iter().filter(|(_, checked, _)| *checked).map(|(rule, _, o)| (rule, o)).collect()
}

/// Returns the accepted jobs that nobody asked to delete and that a remaining node still holds
/// completely.
pub(crate) fn live_jobs(world: &World) -> Vec<JobId> {
    let accepted = world.history.accepted.keys().copied().filter(|j| !world.deleted_anywhere(*j));
    let held = |h: usize, job| !world.hosts[h].frozen && world.holds_all(h, job);
    // Members first: nearly always one of them holds the job, which saves a search among thousands
    // of nodes.
    let by_member = |j: &JobId| {
        replicas(world, *j).iter().filter_map(|id| world.host_of(id)).any(|h| held(h, *j))
    };
    accepted.filter(|j| by_member(j) || (0..world.hosts.len()).any(|h| held(h, *j))).collect()
}

/// Returns the nodes that are up and keep a job as a replica.
pub(crate) fn core_keepers(world: &World, job: JobId) -> Vec<usize> {
    let keeps = |h: &usize| {
        let host = &world.hosts[*h];
        let known = host.node.as_ref().and_then(|n| n.standing(job));
        known.is_some_and(|(role, _)| role == Role::Replica)
    };
    (0..world.hosts.len()).filter(keeps).collect()
}

/// Returns the replica list of a job according to all facts in the world.
pub(crate) fn replicas(world: &World, job: JobId) -> BTreeSet<NodeId> {
    let mut out: BTreeSet<NodeId> =
        world.info(job).iter().flat_map(|i| i.manifest.replicas.iter().copied()).collect();
    out.extend(world.known.added.get(&job).into_iter().flatten());
    out.retain(|id| !world.host_of(id).is_some_and(|h| has_left(world, job, h)));
    out
}

/// Returns whether a node gave up its copy of a job because it needed the room.
pub(crate) fn has_left(world: &World, job: JobId, h: usize) -> bool {
    let keeps = || world.hosts[h].disk.image.jobs.get(&job).is_some_and(|k| k.held);
    world.history.leave_asked.contains(&(h, job)) && !keeps()
}

/// Returns the number of copies that a job has on running nodes, and the number that it should
/// have. Cancelled jobs count too, since their results are kept.
pub(crate) fn copies(world: &World, job: JobId) -> Option<(usize, usize)> {
    let info = world.info(job)?;
    let could = |h: &usize| world.hosts[*h].is_up() && !has_left(world, job, *h);
    let up = (0..world.hosts.len()).filter(could).count();
    let have = core_keepers(world, job).iter().filter(|h| world.holds_all(**h, job)).count();
    Some((have, usize::from(info.manifest.k).min(up)))
}
