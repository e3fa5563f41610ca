//! S4: equal sets of facts fold to equal bytes, in whatever order the facts came. Nodes with equal
//! facts of a job have the same fingerprint of it. Besides, the fold of a node equals the result of
//! a second, simple implementation of the rule: the pin if there is one, else the minimum by
//! (success before failure, first successful or last failed attempt, fact id). The node's
//! counts and the state of the job, which exit codes tell, agree with those results.

use std::collections::{BTreeMap, BTreeSet};

use filch_core::view::{Role, Winner};
use filch_types::fact::PinRun;
use filch_types::part::{Child, PartOutcome, TaskRef};
use filch_types::ranges::Range;
use filch_types::wire::JobState;
use filch_types::{FactBody, FactId, JobId, PartId};

use super::Oracle;
use crate::world::World;

#[derive(Default)]
pub struct S4;

/// Returns the order of an attempt among those with the same outcome.
fn order(failed: bool, attempt: u64) -> u64 {
    if failed { u64::MAX - attempt } else { attempt }
}

/// For each task: (failed, order, result batch), and whether it is pinned.
type Plain = BTreeMap<u32, ((bool, u64, FactId), bool)>;

/// The node that folded these facts first, and its fingerprint.
type Folded = (usize, Option<[u8; 32]>);

/// Returns the results of divided tasks whose parts are all there. A pin of an incomplete result
/// has no effect yet: an older image of a disk may have the pin without the parts.
fn complete(world: &World, facts: &[FactId]) -> BTreeMap<u32, BTreeSet<(bool, u64, FactId)>> {
    let mut results = Vec::new();
    for id in facts {
        let Some(info) = world.known.facts.get(id) else { continue };
        let FactBody::Parts(list) = &info.fact.body else { continue };
        for r in list.iter().filter(|r| matches!(r.outcome, PartOutcome::Ended { .. })) {
            let name = |(n, c): (usize, &Child)| {
                PartId::of(info.fact.job, r.task, r.attempt, n as u32, &c.content)
            };
            let children: Vec<PartId> = r.children().iter().enumerate().map(name).collect();
            results.push((r.task, (false, r.attempt, *id), children));
        }
    }
    let mut done: BTreeSet<PartId> = BTreeSet::new();
    let mut whole: BTreeMap<u32, BTreeSet<_>> = BTreeMap::new();
    loop {
        let before = (done.len(), whole.values().map(BTreeSet::len).sum::<usize>());
        for (task, key, children) in &results {
            if children.iter().all(|c| done.contains(c)) {
                match task {
                    TaskRef::Part(id) => {
                        done.insert(*id);
                    }
                    TaskRef::Index(i) => {
                        whole.entry(*i).or_default().insert(*key);
                    }
                }
            }
        }
        if before == (done.len(), whole.values().map(BTreeSet::len).sum()) {
            return whole;
        }
    }
}

fn plain(world: &World, facts: &[FactId]) -> Plain {
    let mut best: Plain = BTreeMap::new();
    let mut by_result_batch: BTreeMap<(FactId, u32), (bool, u64, FactId)> = BTreeMap::new();
    let mut pins = Vec::new();
    for id in facts {
        let Some(info) = world.known.facts.get(id) else { continue };
        match &info.fact.body {
            FactBody::ResultBatch(runs) => {
                for run in runs {
                    let failed = !run.outcome.is_success();
                    let key = (failed, order(failed, run.attempt), *id);
                    for i in run.range().lo..run.range().hi {
                        by_result_batch.insert((*id, i), key);
                        let entry = best.entry(i).or_insert((key, false));
                        entry.0 = entry.0.min(key);
                    }
                }
            }
            FactBody::Pin(runs) => pins.extend(runs.iter().copied()),
            _ => {}
        }
    }
    for (i, keys) in complete(world, facts) {
        for key in keys {
            by_result_batch.entry((key.2, i)).or_insert(key);
            let entry = best.entry(i).or_insert((key, false));
            entry.0 = entry.0.min(key);
        }
    }
    // An owner that lost its disk may pin a task twice. The lower result batch then counts, so that all
    // nodes agree.
    pins.sort_unstable_by_key(|pin: &PinRun| std::cmp::Reverse(pin.result_batch));
    for pin in pins {
        for i in pin.range().lo..pin.range().hi {
            if let Some(key) = by_result_batch.get(&(pin.result_batch, i)) {
                best.insert(i, (*key, true));
            }
        }
    }
    best
}

fn agrees(world: &World, h: usize, job: JobId) -> Result<(), String> {
    let (Some(node), Some(info)) = (&world.hosts[h].node, world.info(job)) else { return Ok(()) };
    let plain = plain(world, &node.facts(job));
    let all = Range::new(0, info.total);
    let winners: Vec<Winner> = node.winners(job, all, usize::MAX);
    for w in &winners {
        for i in w.tasks.lo..w.tasks.hi {
            let have = ((!w.success, order(!w.success, w.attempt), w.result_batch), w.is_final);
            if plain.get(&i) != Some(&have) {
                return Err(format!(
                    "n{h} folds {job:?}#{i} to {have:?}, its facts say {:?}",
                    plain.get(&i)
                ));
            }
        }
    }
    let won: u64 = winners.iter().map(|w| u64::from(w.tasks.len())).sum();
    // A success always ends a task; a failure only when the retries are used up.
    let sure = plain.values().filter(|((failed, ..), _)| !failed).count() as u64;
    if won < sure {
        return Err(format!("n{h} sees {won} winners of {job:?}, its facts have {sure} successes"));
    }
    let Some(view) = node.job(job).filter(|view| view.role == Role::Replica) else { return Ok(()) };
    let (counts, state) = (view.counts, view.state);
    let is_success = state == JobState::Succeeded;
    if (counts.succeeded, counts.failed) != (sure, won - sure) || is_success && sure < counts.total
    {
        return Err(format!(
            "n{h} has {sure} successes among {won} winners of {job:?}, but says {state:?}, {counts:?}"
        ));
    }
    Ok(())
}

/// Returns whether rows of the job were lost here and have not come back. Their content stays in
/// force although they are not listed any more.
fn hides(world: &World, h: usize, job: JobId) -> bool {
    let host = &world.hosts[h];
    let gone = |f: &&FactId| world.known.facts.get(f).is_some_and(|i| i.fact.job == job);
    host.perished.iter().filter(gone).any(|f| !host.disk.image.has_fact(job, f))
}

impl Oracle for S4 {
    fn at_end(&mut self, world: &World) -> Result<(), String> {
        let mut seen: BTreeMap<(JobId, Vec<FactId>), Folded> = BTreeMap::new();
        for (h, host) in world.hosts.iter().enumerate() {
            let Some(node) = &host.node else { continue };
            for view in node.jobs() {
                if view.role == Role::Helper {
                    continue;
                }
                if hides(world, h, view.job) {
                    continue;
                }
                agrees(world, h, view.job)?;
                let mut facts = node.facts(view.job);
                facts.sort_unstable();
                let print = node.fingerprint(view.job);
                let (first, other) = *seen.entry((view.job, facts)).or_insert((h, print));
                if other != print {
                    return Err(format!(
                        "n{first} and n{h} hold equal facts of {:?} and fold them differently",
                        view.job
                    ));
                }
            }
        }
        Ok(())
    }
}
