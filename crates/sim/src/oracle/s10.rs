//! S10: every table, queue and byte count stays below its limit. Table sizes of all nodes are
//! checked now and then; frames, outputs per input and launches per slot are checked where they
//! occur. The views of a node are checked too: no peer appears twice, all peers are members, and
//! counters never decrease during a life.

use std::collections::{BTreeMap, BTreeSet};

use filch_core::view::Counters;
use filch_core::{Node, Output, Reply};
use filch_types::JobId;

use super::{Oracle, Seen};
use crate::world::World;

#[derive(Default)]
pub struct S10 {
    /// The last counters of each node, and its life at that time.
    counted: BTreeMap<usize, (u32, Counters)>,
    /// Submitted jobs. Their first record may wait for a busy disk, and they are not in `known`
    /// before it is written.
    submitted: BTreeSet<JobId>,
    /// The node with which the next check begins.
    next: usize,
}

/// Maximum number of jobs that hostile peers invent. The protocol's limit is far higher.
const RUMOURS: usize = 5_000;
/// Maximum number of nodes per check. The next check continues with the others.
const AT_ONCE: usize = 1_000;

fn grew(now: &Counters, before: &Counters) -> bool {
    let of = |c: &Counters| {
        let work = [c.launched, c.finished, c.stolen, c.steal_requests, c.given, c.gifts];
        (work, [c.granted, c.copied, c.reclaimed, c.result_batches, c.facts, c.rejected])
    };
    let ((a, b), (c, d)) = (of(now), of(before));
    a.iter().chain(&b).zip(c.iter().chain(&d)).all(|(now, before)| now >= before)
}

/// Checks the peers that a node shows.
fn peers(world: &World, h: usize, node: &Node) -> Result<(), String> {
    let mut last = None;
    for (id, name) in node.peer_names() {
        if world.has_rogues() && id == world.rogue_of(h) {
            continue;
        }
        let known = world.host_of(&id).filter(|p| *p != h);
        let named = name.strip_prefix('n').and_then(|n| n.parse().ok());
        if known.is_none() || known != named || last.replace(id) >= Some(id) {
            return Err(format!("n{h} shows {id:?}, {name}, among its peers, or out of order"));
        }
    }
    Ok(())
}

/// Returns the limit of a table in a run with this few jobs. It is far below the protocol's limit,
/// so that a leak shows.
fn cap(name: &str, nodes: usize, jobs: usize) -> usize {
    match name {
        // One more for a hostile peer.
        "peers" => nodes + 1,
        "jobs" | "summaries" | "tombstones" | "ends untold" | "rows undone" => jobs,
        "requests" => 64 + nodes * (16 + 8 * jobs),
        // All members may send facts to this disk at the same time.
        "commits" => 4_096.max(8 * nodes),
        "fetches" => 1_024,
        "launches" => 256,
        "outbox" => 4_096,
        _ => 8_192,
    }
}

impl Oracle for S10 {
    fn saw(&mut self, _: &World, seen: &Seen<'_>) -> Result<(), String> {
        if let Seen::Did { output: Output::Reply(_, Reply::Submitted(job)), .. } = seen {
            self.submitted.insert(*job);
        }
        Ok(())
    }

    fn look(&mut self, world: &World) -> Result<(), String> {
        let first = self.next;
        self.next = if first + AT_ONCE < world.hosts.len() { first + AT_ONCE } else { 0 };
        self.check(world, first, AT_ONCE)
    }

    fn at_end(&mut self, world: &World) -> Result<(), String> {
        self.check(world, 0, world.hosts.len())
    }
}

impl S10 {
    fn check(&mut self, world: &World, first: usize, most: usize) -> Result<(), String> {
        let unwritten =
            self.submitted.iter().filter(|job| !world.known.jobs.contains_key(*job)).count();
        let (nodes, jobs) = (world.hosts.len(), world.known.jobs.len() + unwritten);
        for (h, host) in world.hosts.iter().enumerate().skip(first).take(most) {
            let Some(node) = &host.node else { continue };
            let rumours = if world.has_rogues() { RUMOURS } else { 0 };
            let most =
                |name| cap(name, nodes, jobs) + if name == "summaries" { rumours } else { 0 };
            if let Some((name, size)) =
                node.table_sizes().into_iter().find(|(name, size)| *size > most(name))
            {
                return Err(format!("n{h} has {size} {name}"));
            }
            peers(world, h, node)?;
            let counted = node.counters();
            let before =
                self.counted.insert(h, (host.life, counted)).filter(|(life, _)| *life == host.life);
            if before.is_some_and(|(_, before)| !grew(&counted, &before)) {
                return Err(format!("n{h} counts {counted:?} after {before:?}"));
            }
        }
        Ok(())
    }
}
