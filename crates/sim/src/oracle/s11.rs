//! S11: without faults, there is exactly one execution per task, plus one for each retry after a
//! failure of the task itself. With faults, a task runs once more only if it was leased, held or on
//! its way back when a node died or came back, and only once per such moment. Leases granted before
//! the cluster has noticed the fault (one lease, and the time that a new steward listens) count as
//! granted at the fault. Guards P7, P8, P13 against leases that lapse for no reason, double grants,
//! and steals after which both sides keep a task.
//!
//! The second half is checked only in runs whose faults affect processes. Where links lose, delay
//! or block messages, or disks forget, the two sides of a link disagree about leases, and both
//! sides of a partition run the rest of a job.
//!
//! Speculative copies are an exception: near the end of a job, a steward may have a task that has
//! executed for at least two heartbeats run a second time on another node, once per task. Without
//! faults, a task has exactly the executions above and this one.
//!
//! A failure that a steward attributed to the node does not count: the task runs on another one.

use std::collections::BTreeMap;

use filch_core::{Event, Output};
use filch_types::ranges::RangeSet;
use filch_types::{FactBody, JobId, ranges::Range};

use super::{Oracle, Seen};
use crate::fault::Class;
use crate::history::{End, Run};
use crate::options::{Checks, Options, Profile};
use crate::world::World;

/// Maximum number of nodes for which executions are counted while only cheap checks are on: each
/// fault requires a look at every node's tasks.
const MOST_NODES: usize = 2_000;

/// A moment at which tasks may have been lost.
struct Edge {
    at: u64,
    exposed: BTreeMap<JobId, RangeSet>,
}

#[derive(Default)]
pub struct S11 {
    edges: Vec<Edge>,
}

fn calm(world: &World) -> bool {
    world.options.profile == Profile::FaultFree && world.stats.faults == 0
}

/// Returns whether executions can be attributed to faults in such a run.
fn countable(options: &Options) -> bool {
    let of_processes = |c| matches!(c, Class::Crash | Class::Drain | Class::Sick | Class::Forge);
    let links = options.link.loss_ppm == 0
        && options.link.dup_ppm == 0
        && options.link.unreachable_ppm == 0;
    let small = options.nodes.len() <= MOST_NODES || options.checks != Checks::Cheap;
    options.profile != Profile::OverBudget
        && small
        && links
        && options.faults.iter().all(|p| of_processes(p.fault.class()))
}

/// Returns the tasks of all jobs that are leased, held or on their way back, and the results that
/// only this host has, as r = 1 allows.
fn exposed(world: &World, host: usize) -> BTreeMap<JobId, RangeSet> {
    let mut out: BTreeMap<JobId, RangeSet> = BTreeMap::new();
    for node in world.hosts.iter().filter_map(|h| h.node.as_ref()) {
        for &job in world.known.jobs.keys() {
            let leased = node.leases(job).map(|l| l.held).unwrap_or_default();
            let all: Vec<Range> =
                leased.into_iter().map(|(r, _)| r).chain(node.holding(job)).collect();
            if !all.is_empty() {
                let set = out.entry(job).or_default();
                all.into_iter().for_each(|r| set.insert(r));
            }
        }
    }
    let up = world.hosts.iter().filter(|h| h.is_up());
    let owed = up.flat_map(|h| h.disk.image.jobs.values()).flat_map(|k| &k.outbox);
    let one = |job: &JobId| world.info(*job).is_some_and(|i| i.manifest.r == 1);
    let elsewhere = |job, fact| {
        (0..world.hosts.len()).any(|h| h != host && world.hosts[h].disk.image.has_fact(job, fact))
    };
    let here = world.hosts[host].disk.image.jobs.iter().filter(|(job, _)| one(job));
    let alone =
        here.flat_map(|(job, kept)| kept.facts.keys().filter(move |f| !elsewhere(*job, *f)));
    for info in owed.chain(alone).filter_map(|id| world.known.facts.get(id)) {
        if let FactBody::ResultBatch(runs) = &info.fact.body {
            let set = out.entry(info.fact.job).or_default();
            runs.iter().for_each(|run| set.insert(run.range()));
        }
    }
    out
}

/// Returns the number of executions of a task beyond those that it needs: one, and one for every
/// failure that is retried.
fn extra(runs: &[&Run], retries: usize) -> usize {
    let counts = |r: &&&Run| !matches!(r.end, Some((_, End::Stopped)));
    let failures = runs.iter().filter(|r| ended(r, false)).count();
    let needed = if failures > retries { failures } else { failures + 1 };
    runs.iter().filter(counts).count().saturating_sub(needed)
}

/// Returns whether no remaining node has the result of this attempt.
fn nobody_has(world: &World, job: JobId, index: u32, attempt: u64) -> bool {
    let of = |body: &FactBody| match body {
        FactBody::ResultBatch(runs) => {
            runs.iter().any(|r| r.attempt == attempt && (r.lo..r.range().hi).contains(&index))
        }
        _ => false,
    };
    let result_batches =
        world.known.facts.iter().filter(|(_, i)| i.fact.job == job && of(&i.fact.body));
    let left = || world.hosts.iter().filter(|h| !h.frozen);
    result_batches.into_iter().all(|(id, _)| !left().any(|h| h.disk.image.has_fact(job, id)))
}

fn ended(run: &Run, well: bool) -> bool {
    matches!(run.end, Some((_, End::Done { success, .. })) if success == well)
}

/// Returns whether a task ran as often as it must without faults. A successful copy saves the retry
/// of the attempt that it copies.
fn exact(own: &[&Run], copies: &[&Run], retries: usize) -> bool {
    let failures = own.iter().filter(|r| ended(r, false)).count();
    let spared = copies.iter().any(|r| ended(r, true));
    let want = if failures > retries || (spared && failures > 0) { failures } else { failures + 1 };
    let most = if spared { failures + 1 } else { want };
    (want..=most).contains(&own.len()) && copies.len() <= 1
}

impl S11 {
    /// Returns the number of moments that may have cost this task an execution.
    fn excuses(&self, world: &World, job: JobId, index: u32, runs: &[Run]) -> usize {
        // Two leases: that of the lost node, and the one for which a new steward listens. Besides,
        // a dial may be necessary.
        let aware = 2 * world.options.timing.lease.0
            + 2 * world.options.link.dial_us
            + world.options.timing.request.0;
        let touched = |e: &&Edge| {
            let later = |r: &Run| r.start >= e.at && r.start <= e.at + aware;
            e.exposed.get(&job).is_some_and(|set| set.contains(index)) || runs.iter().any(later)
        };
        // A node that leaves for good takes the results with it that only it has, wherever they
        // were computed. With r = 1 one copy is enough to be visible.
        let again = |r: &Run| runs.iter().any(|o| o.start > r.start && !world.hosts[o.host].frozen);
        let taken =
            |r: &&Run| world.hosts[r.host].frozen || nobody_has(world, job, index, r.attempt);
        let taken = runs.iter().filter(|r| ended(r, true) && again(r)).filter(taken).count();
        self.edges.iter().filter(touched).count() + taken
    }

    fn check(&self, world: &World, calm: bool) -> Result<(), String> {
        for (job, tasks) in &world.history.runs {
            if world.history.revoke_asked.contains_key(job) {
                continue;
            }
            let Some(info) = world.known.jobs.get(job) else { continue };
            for (index, runs) in tasks {
                let retries =
                    info.manifest.spec.locate(*index).map_or(0, |(_, g, _)| usize::from(g.retries));
                let excused = |r: &&Run| world.history.is_excused(*job, *index, r.attempt);
                let counted = runs.iter().filter(|r| !(ended(r, false) && excused(r)));
                let (copies, own): (Vec<&Run>, Vec<&Run>) =
                    counted.partition(|r| world.history.is_copy(*job, *index, r.attempt));
                let more = extra(&own, retries).saturating_sub(copies.len());
                let excuses =
                    if calm || more == 0 { 0 } else { self.excuses(world, *job, *index, runs) };
                if if calm { !exact(&own, &copies, retries) } else { more > excuses } {
                    let list: Vec<_> =
                        runs.iter().map(|r| (r.host, r.attempt, r.start, r.end)).collect();
                    let why = if calm {
                        "without a fault".to_owned()
                    } else {
                        format!("at {excuses} faults")
                    };
                    return Err(format!(
                        "{job:?}#{index} ran {} times {why}: {list:?}",
                        runs.len()
                    ));
                }
            }
        }
        Ok(())
    }
}

/// Checks that only stragglers are copied, and only once.
fn copied(world: &World, seen: &Seen<'_>) -> Result<(), String> {
    let Seen::Did { output: Output::Event(Event::Copied { job, to, tasks, attempt }), .. } = seen
    else {
        return Ok(());
    };
    let least = 2 * world.options.timing.beat.0;
    let host = world.host_of(to);
    let begun = |i| {
        world
            .history
            .of(*job, i)
            .iter()
            .any(|r| r.start + least <= world.now && Some(r.host) != host)
    };
    if !(tasks.lo..tasks.hi).any(begun) {
        return Err(format!(
            "{job:?}#{tasks:?} is copied as attempt {attempt:#x} without a straggler on another node"
        ));
    }
    match (tasks.lo..tasks.hi).find(|i| world.history.copies.contains_key(&(*job, *i))) {
        Some(i) => Err(format!("{job:?}#{i} is copied a second time without a fault")),
        None => Ok(()),
    }
}

impl Oracle for S11 {
    fn saw(&mut self, world: &World, seen: &Seen<'_>) -> Result<(), String> {
        let edge = match seen {
            Seen::Struck { host } => Some(*host),
            Seen::Started { host } => Some(*host).filter(|h| world.hosts[*h].life > 1),
            _ => None,
        };
        if let Some(host) = edge.filter(|_| countable(&world.options)) {
            self.edges.push(Edge { at: world.now, exposed: exposed(world, host) });
        }
        if calm(world) { copied(world, seen) } else { Ok(()) }
    }

    fn at_end(&mut self, world: &World) -> Result<(), String> {
        let calm = calm(world);
        if calm && world.stats.reclaimed > 0 && world.history.revoke_asked.is_empty() {
            return Err(format!("{} tasks were taken back without a fault", world.stats.reclaimed));
        }
        if calm {
            for ((job, task), runs) in &world.history.parts {
                if runs.len() != 1 && !world.history.revoke_asked.contains_key(job) {
                    let list: Vec<_> =
                        runs.iter().map(|r| (r.host, r.attempt, r.start, r.end)).collect();
                    return Err(format!(
                        "{task:?} of {job:?} ran {} times without a fault: {list:?}",
                        runs.len()
                    ));
                }
            }
        }
        if calm || countable(&world.options) { self.check(world, calm) } else { Ok(()) }
    }
}
