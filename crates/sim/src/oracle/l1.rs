//! L1: every job completes. After faults have ended, every accepted job that was not revoked ends
//! within the time limit, at every remaining node that keeps it. Every task that can succeed has
//! succeeded, unless it used up its crash budget. Guards P5, P7, P8, P13.

use std::collections::BTreeMap;

use filch_core::view::Role;
use filch_types::record::Record;
use filch_types::wire::JobState;
use filch_types::{JobId, Manifest};

use super::{Oracle, Seen, core_keepers, live_jobs};
use crate::world::World;

#[derive(Default)]
pub struct L1 {
    /// The time since which a node has kept a job.
    kept: BTreeMap<(usize, JobId), u64>,
}

/// Number of rounds of anti-entropy after which a new replica knows all results.
const ROUNDS: u64 = 4;

impl Oracle for L1 {
    fn saw(&mut self, world: &World, seen: &Seen<'_>) -> Result<(), String> {
        if let Seen::Durable { host, record: Record::Held(job), .. } = seen {
            self.kept.insert((*host, *job), world.now);
        }
        Ok(())
    }

    fn waits(&self, world: &World) -> Option<String> {
        for job in live_jobs(world) {
            let keepers = core_keepers(world, job);
            let wants_end =
                |h: &usize| view(world, *h, job).is_none_or(|v| v.state == JobState::Active);
            if let Some(h) = keepers.iter().copied().find(wants_end) {
                let view = view(world, h, job).map(|v| (v.state, v.counts, v.steward));
                return Some(format!("{job:?} does not complete at n{h}: {view:?}"));
            }
        }
        None
    }

    fn at_end(&mut self, world: &World) -> Result<(), String> {
        let new = world.now.saturating_sub(ROUNDS * world.options.timing.anti_entropy.0);
        for job in live_jobs(world) {
            for h in core_keepers(world, job) {
                // A late repair may still be in progress.
                let joins = self.kept.get(&(h, job)).is_some_and(|since| *since > new);
                if !joins && !world.hosts[h].fetches_facts(job) {
                    exact(world, h, job)?;
                }
            }
        }
        Ok(())
    }
}

fn view(world: &World, h: usize, job: JobId) -> Option<filch_core::view::JobView> {
    world.hosts[h].node.as_ref()?.job(job).filter(|v| v.role == Role::Replica)
}

/// Checks that the tasks ended as they must.
fn exact(world: &World, h: usize, job: JobId) -> Result<(), String> {
    let (Some(view), Some(info)) = (view(world, h, job), world.info(job)) else { return Ok(()) };
    let c = view.counts;
    if c.blocked + c.queued + c.leased + c.succeeded + c.failed + c.cancelled != c.total {
        return Err(format!("n{h}: counts of {job:?} do not add up: {c:?}"));
    }
    if world.history.revoke_asked.contains_key(&job) {
        return Ok(());
    }
    let work = world.work_of(&info);
    let hopeless = (0..info.total).filter(|i| world.is_broken(job, *i, &work)).count() as u64;
    // Tasks that take their node down, and tasks in the same launch, may use up their crash budget;
    // flaky tasks may use up their retries.
    let lucky = work.poison.is_none()
        && work.flaky_ppm == 0
        && world.history.lost == 0
        && world.stats.faults == 0;
    // A node that lacks a program costs no task its result. Other reasons only count for a limited
    // time while the other nodes are busy, and a broken task next to it looks like a second such node.
    let lacks = |code: &i32| *code != 127 || hopeless > 0;
    let lucky = lucky && !world.hosts.iter().any(|h| h.options.fails.as_ref().is_some_and(lacks));
    let chained = info.manifest.spec.steps.iter().any(|g| !g.needs.is_empty());
    if lucky && !chained && (c.failed != hopeless || c.succeeded != c.total - hopeless) {
        return Err(format!("n{h}: {job:?} should have {hopeless} failures: {c:?}"));
    }
    let wrong = match view.state {
        JobState::Succeeded => c.succeeded != c.total,
        JobState::Failed => c.failed == 0 && !skips(&info.manifest),
        _ => true,
    };
    if wrong { Err(format!("n{h}: {job:?} is {:?} with {c:?}", view.state)) } else { Ok(()) }
}

fn skips(manifest: &Manifest) -> bool {
    manifest.spec.steps.iter().any(|g| !g.needs.is_empty())
}
