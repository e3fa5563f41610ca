//! L7: a quiet cluster sends few messages. Guards lifelines, back-off, and every timer that should
//! have stopped.
//!
//! When every job has ended and the copies agree, there is no gossip and no write, and nodes only
//! probe each other. The limit is [`PROBES`] messages per node, peer and minute, and one per minute
//! and period for each observer, which asks whether its job still exists. A cluster with a job that
//! waits for a slow repair is not quiet.
//!
//! While jobs wait for their last tasks, and nothing starts, ends or is ready to run, nodes send
//! little besides heartbeats. The limits are [`BEATS`] messages per node, peer and minute and
//! [`LOOKS`] per node, job and minute: idle nodes ask less and less often.

use filch_core::Node;
use filch_core::view::{JobView, Role};
use filch_types::wire::JobState;
use filch_types::{FactBody, JobId};

use super::{Oracle, copies, live_jobs};
use crate::world::{Stats, World};

/// Messages per node, peer and minute in a quiet cluster.
pub const PROBES: u64 = 8;
/// Messages per node, peer and minute while a job is active, mostly heartbeats.
pub const BEATS: u64 = 75;
/// Messages per node, job and minute: claims by idle nodes (every other second, and now and then to
/// a few victims), announcements, and agreement among replicas.
pub const LOOKS: u64 = 200;
/// Time after which the pauses of idle nodes have grown to their longest.
const WARM_US: u64 = 10_000_000;
/// Shortest time over which messages are counted.
const SPAN_US: u64 = 5_000_000;
const MINUTE_US: u64 = 60_000_000;

/// A time in which nothing has started, ended, come or gone.
#[derive(Clone, Copy)]
struct Still {
    since: u64,
    /// The values that must not change.
    mark: (u64, u64, u64, usize),
    /// The time from which messages are counted, and the counters at that time.
    from: Option<(u64, Stats)>,
}

#[derive(Default)]
pub struct L7 {
    before: Option<(u64, Stats, u64)>,
    still: Option<Still>,
}

fn views(world: &World) -> impl Iterator<Item = JobView> + '_ {
    world.hosts.iter().filter_map(|h| h.node.as_ref()).flat_map(filch_core::Node::jobs)
}

/// Returns the nodes that keep an active job, with that job.
fn active(world: &World) -> impl Iterator<Item = (&Node, JobId)> + '_ {
    let keeps = |n: &Node, job| n.standing(job) == Some((Role::Replica, JobState::Active));
    let nodes = world.hosts.iter().filter_map(|h| h.node.as_ref());
    nodes.flat_map(move |n| {
        world.known.jobs.keys().filter(move |j| keeps(n, **j)).map(move |j| (n, *j))
    })
}

fn said(now: &Stats, before: &Stats) -> u64 {
    now.messages + now.requests - before.messages - before.requests
}

/// Returns whether a node remembers a final result that was lost with all nodes that had it. Other
/// nodes do not accept it as a fact (P4), but it must not be forgotten (S5), so the copies go on
/// comparing.
fn remembers_lost(world: &World) -> bool {
    let pins = |f| match world.known.facts.get(f).map(|i| &i.fact.body) {
        Some(FactBody::Pin(runs)) => runs.clone(),
        _ => Vec::new(),
    };
    world.hosts.iter().filter(|h| h.is_up()).any(|h| {
        h.disk.image.jobs.values().any(|kept| {
            let lost =
                |pin| pins(pin).iter().any(|run| !kept.facts.contains_key(&run.result_batch));
            kept.held && kept.facts.keys().any(lost)
        })
    })
}

impl L7 {
    /// Returns the values that must not change if no task is ready to run anywhere, else `None`.
    fn waiting(world: &World) -> Option<(u64, u64, u64, usize)> {
        let calm = world.settling
            || (world.options.faults.is_empty() && world.now > world.options.nodes.len() as u64);
        if !calm || !world.clients.open.is_empty() {
            return None;
        }
        let up = world.hosts.iter().filter(|h| h.is_up() && h.paused.is_none()).count();
        let all = world.hosts.iter().filter(|h| !h.frozen).count();
        let queued = world.hosts.iter().filter_map(|h| h.node.as_ref()).any(|n| n.queued() > 0);
        if up < all || queued {
            return None;
        }
        let under_replicated = live_jobs(world)
            .iter()
            .any(|j| copies(world, *j).is_some_and(|(have, want)| have < want));
        let mut active = active(world).peekable();
        let any = active.peek().is_some();
        let to_have = active.filter(|(n, job)| n.leases(*job).is_some()).any(|(n, job)| {
            // The view of a steward is always the latest one.
            n.job(job).is_some_and(|v| v.counts.queued > 0)
        });
        let h = &world.history;
        (any && !under_replicated && !to_have).then_some((
            h.executions,
            h.finished,
            world.stats.commits,
            up,
        ))
    }

    fn still(&mut self, world: &World) -> Result<(), String> {
        let mark = Self::waiting(world);
        let Some(still) = self.still.filter(|s| Some(s.mark) == mark) else {
            self.still = mark.map(|mark| Still { since: world.now, mark, from: None });
            return Ok(());
        };
        let Some((from, before)) = still.from else {
            if world.now - still.since >= WARM_US {
                self.still = Some(Still { from: Some((world.now, world.stats)), ..still });
            }
            return Ok(());
        };
        let span = world.now - from;
        let (n, jobs) = (mark.map_or(0, |m| m.3) as u64, world.known.jobs.len() as u64);
        let most = n * (BEATS * n.saturating_sub(1) + LOOKS * jobs) * span / MINUTE_US + n * n;
        let said = said(&world.stats, &before);
        if span >= SPAN_US && said > most {
            return Err(format!(
                "{said} messages in {span} us while no task was ready to run; the limit is {most}"
            ));
        }
        Ok(())
    }
}

impl Oracle for L7 {
    fn look(&mut self, world: &World) -> Result<(), String> {
        self.still(world)
    }

    fn quiet(&mut self, world: &World) {
        let under_replicated = live_jobs(world)
            .iter()
            .any(|j| copies(world, *j).is_some_and(|(have, want)| have < want));
        // A job that was not accepted and whose inputs are lost with its owner makes no progress,
        // and its nodes are not quiet.
        let stuck = active(world).next().is_some();
        // A cluster whose copies do not agree yet is not quiet either (L2 checks that they will).
        let behind = super::l2::L2.waits(world).is_some();
        let writes =
            world.hosts.iter().any(|h| !h.disk.writing.is_empty() || !h.disk.waiting.is_empty());
        // Results of a job that was not accepted are copied, too.
        let fetches = world.hosts.iter().any(|h| !h.fetches.is_empty());
        // A node with results for members that are gone asks, less and less often, which nodes keep
        // the job now.
        let owes = world
            .hosts
            .iter()
            .any(|h| h.is_up() && h.disk.image.jobs.values().any(|k| !k.outbox.is_empty()));
        let quiet = !under_replicated
            && !stuck
            && !behind
            && !writes
            && !fetches
            && !owes
            && !remembers_lost(world);
        self.before = quiet.then_some((world.now, world.stats, world.clients.made()));
    }

    fn at_end(&mut self, world: &World) -> Result<(), String> {
        let Some((since, before, calls)) = self.before else { return Ok(()) };
        let up = world.hosts.iter().filter(|h| h.is_up()).count() as u64;
        let span = world.now - since;
        let probes = PROBES * up * up.saturating_sub(1) * span / MINUTE_US;
        let observers = views(world).filter(|j| j.role == Role::Observer).count() as u64;
        // An observer asks now and then whether its job still exists.
        // Messages that a client's repeated calls cause do not count.
        let asked = 2 * up * (world.clients.made() - calls);
        let most = probes + asked + observers * (span / world.options.timing.idle_beat.0 + 2) + 4;
        let said = said(&world.stats, &before);
        if said > most {
            return Err(format!("{said} messages in {span} us of quiet; the limit is {most}"));
        }
        let (gossips, commits) =
            (world.stats.gossips - before.gossips, world.stats.commits - before.commits);
        // A node that was away when a job was deleted may hear of it late.
        let late = world.history.revoke_asked.len() as u64 * up;
        if gossips > 0 || commits > observers + late {
            return Err(format!("{gossips} summaries and {commits} commits in a quiet cluster"));
        }
        Ok(())
    }
}
