//! S5: a task never has two final values. Two `Final` events for a task name the same result batch, on
//! whatever nodes and at whatever times. A final value is on the owner's disk, with pin, result batch and
//! blobs, before any node hears of it. Guards P6, P9.
//!
//! An owner whose disk was wiped, or that lost rows of its pins and started again, has forgotten
//! pins. It compares with the replicas before it pins again. Another value is allowed only if no
//! replica could have told it: none that keeps the job and the earlier pin was within its reach for
//! [`TOLD_US`] without a restart of either, and no answer was still on its way. An owner whose disk
//! was rolled back cannot know that it has forgotten pins, so it may choose another value. No owner
//! pins a task again while the earlier pin is on its disk.

use std::collections::{BTreeMap, BTreeSet};

use filch_core::{Event, Output};
use filch_types::fact::PinRun;
use filch_types::ranges::Range;
use filch_types::record::Record;
use filch_types::{Fact, FactBody, FactId, JobId, RangeMap};

use super::{Oracle, Seen, replicas};
use crate::fault::DiskAfter;
use crate::host::Host;
use crate::world::World;

#[derive(Default)]
pub struct S5 {
    finals: BTreeMap<JobId, RangeMap<FactId>>,
    /// Final values that their owner has forgotten.
    earlier: BTreeMap<JobId, RangeMap<FactId>>,
    /// All values that were final and then forgotten. An owner that loses its disk twice may hear
    /// of two for a task.
    before: BTreeSet<(JobId, u32, FactId)>,
    /// Owners whose disk was lost, with the life in which they came back.
    forgetful: BTreeMap<usize, u32>,
    /// Pins that were on their owner's disk at any time.
    made: BTreeSet<FactId>,
    /// The latest pin of each task.
    tasks: BTreeMap<JobId, RangeMap<FactId>>,
    /// The pins that a later one overlaps.
    covered: BTreeMap<JobId, Vec<(Range, FactId)>>,
    /// The time since which an owner that lost its disk reaches another node, with the lives of
    /// both.
    reach: BTreeMap<(usize, usize), ((u32, u32), u64)>,
}

/// Time after which a reachable replica has told what it has.
const TOLD_US: u64 = 10_000_000;

/// Returns whether two nodes reach each other without any disturbance.
fn in_reach(world: &World, a: usize, b: usize) -> bool {
    let well = |h: usize| {
        let host = &world.hosts[h];
        host.is_up() && host.paused.is_none() && host.disk.full == 0 && host.disk.slow <= 1
    };
    let linked = |a: usize, b: usize| world.hosts[a].ends.any_to(b);
    well(a) && well(b) && linked(a, b) && linked(b, a) && world.path_is_good(a, b)
}

/// Returns whether a disk has a result batch and a pin of these tasks that names it.
fn keeps_pin(world: &World, h: usize, job: JobId, tasks: Range, result_batch: FactId) -> bool {
    let Some(kept) = world.hosts[h]
        .disk
        .image
        .jobs
        .get(&job)
        .filter(|k| k.held && k.facts.contains_key(&result_batch))
    else {
        return false;
    };
    kept.facts.keys().any(|id| match world.known.facts.get(id).map(|f| &f.fact.body) {
        Some(FactBody::Pin(pins)) => pins
            .iter()
            .any(|p| p.result_batch == result_batch && !p.range().intersect(tasks).is_empty()),
        _ => false,
    })
}

/// Returns whether a disk has a fact, of any job.
fn kept_anywhere(host: &Host, id: &FactId) -> bool {
    host.disk.image.jobs.values().any(|k| k.facts.contains_key(id))
}

impl S5 {
    /// Checks a final value of an owner that lost its disk: no replica could have told it of
    /// another value.
    fn forgotten(&self, world: &World, h: usize, job: JobId, run: &PinRun) -> Result<(), String> {
        let Some(earlier) = self.earlier.get(&job) else { return Ok(()) };
        let host = &world.hosts[h];
        if self.forgetful.get(&h) != Some(&host.life) || host.fetches_facts(job) {
            return Ok(());
        }
        let other = |(tasks, result_batch): &(Range, &FactId)| {
            **result_batch != run.result_batch
                && !self.before.contains(&(job, tasks.lo.max(run.lo), run.result_batch))
        };
        for (tasks, result_batch) in earlier.overlapping(run.range()).filter(other) {
            let told = |p: &usize| {
                let lives = (host.life, world.hosts[*p].life);
                let since =
                    self.reach.get(&(h, *p)).filter(|(l, _)| *l == lives).map(|(_, since)| *since);
                since.is_some_and(|s| s + TOLD_US <= world.now)
                    && replicas(world, job).contains(&world.hosts[*p].id)
                    && keeps_pin(world, *p, job, tasks, *result_batch)
            };
            if let Some(p) = (0..world.hosts.len()).filter(|p| *p != h).find(told) {
                return Err(format!(
                    "n{h} lost its disk and makes {job:?}#{} final as {:?}; n{p} knows it as {result_batch:?} and could be asked",
                    tasks.lo, run.result_batch
                ));
            }
        }
        Ok(())
    }

    fn forgets(&mut self, world: &World, h: usize, disk: DiskAfter) {
        let id = world.hosts[h].id;
        self.forgetful.insert(h, world.hosts[h].life + 1);
        let owned: Vec<JobId> = self.finals.keys().copied().collect();
        for job in
            owned.into_iter().filter(|j| world.info(*j).is_some_and(|i| i.manifest.owner == id))
        {
            let finals = self.finals.remove(&job).unwrap_or_default();
            match disk {
                DiskAfter::Wiped => finals.iter().for_each(|(r, result_batch)| {
                    self.before.extend((r.lo..r.hi).map(|i| (job, i, *result_batch)));
                    self.earlier.entry(job).or_default().insert(r, *result_batch);
                }),
                _ => drop(self.earlier.remove(&job)),
            }
        }
    }

    /// Records that an owner lost rows of its own pins and has started again, so that it has
    /// forgotten them.
    fn forgets_rows(&mut self, world: &World, h: usize) {
        let host = &world.hosts[h];
        let own = |f: &FactId| world.known.facts.get(f).filter(|i| i.fact.by == host.id);
        for info in host.perished.iter().filter(|f| !kept_anywhere(host, f)).filter_map(own) {
            let FactBody::Pin(pins) = &info.fact.body else { continue };
            let Some(finals) = self.finals.get_mut(&info.fact.job) else { continue };
            self.forgetful.insert(h, host.life);
            let earlier = self.earlier.entry(info.fact.job).or_default();
            for pin in pins {
                finals.remove(pin.range());
                self.before
                    .extend((pin.lo..pin.range().hi).map(|i| (info.fact.job, i, pin.result_batch)));
                earlier.insert(pin.range(), pin.result_batch);
            }
        }
    }

    /// Returns the pins of an owner that were on its disk at any time and cover any of these tasks.
    fn pins_of(&self, job: JobId, tasks: Range) -> impl Iterator<Item = FactId> + '_ {
        let latest = self
            .tasks
            .get(&job)
            .into_iter()
            .flat_map(move |t| t.overlapping(tasks))
            .map(|(_, id)| *id);
        let covered = self.covered.get(&job).into_iter().flatten();
        latest
            .chain(covered.filter(move |(r, _)| !r.intersect(tasks).is_empty()).map(|(_, id)| *id))
    }

    /// Checks that an owner never writes a second pin for a task while the first is on its disk or
    /// on the way there (P9).
    fn once(&mut self, world: &World, h: usize, job: JobId, id: &FactId) -> Result<(), String> {
        let host = &world.hosts[h];
        let Some(Fact { by, body: FactBody::Pin(new), .. }) =
            world.known.facts.get(id).map(|f| &f.fact)
        else {
            return Ok(());
        };
        // A pin from before the loss of the disk may come back from others.
        let again = self.forgetful.contains_key(&h) && self.made.contains(id);
        if *by != host.id || again || new.is_empty() {
            return Ok(());
        }
        let there = |f: &FactId| f != id && host.disk.image.has_fact(job, f);
        if let Some(twice) =
            new.iter().find(|run| self.pins_of(job, run.range()).any(|f| there(&f)))
        {
            return Err(format!("n{h} pins {job:?}#{:?} twice", twice.range()));
        }
        if self.made.insert(*id) {
            let tasks = self.tasks.entry(job).or_default();
            for run in new {
                let old: Vec<(Range, FactId)> =
                    tasks.overlapping(run.range()).map(|(r, f)| (r, *f)).collect();
                self.covered.entry(job).or_default().extend(old);
                tasks.insert(run.range(), *id);
            }
        }
        Ok(())
    }

    fn pinned(
        &mut self,
        world: &World,
        h: usize,
        job: JobId,
        runs: &[PinRun],
    ) -> Result<(), String> {
        let is_owner = world.info(job).is_some_and(|i| i.manifest.owner == world.hosts[h].id);
        if is_owner {
            runs.iter().try_for_each(|run| self.forgotten(world, h, job, run))?;
        }
        let finals = self.finals.entry(job).or_default();
        for run in runs {
            if let Some((r, other)) =
                finals.overlapping(run.range()).find(|(_, p)| **p != run.result_batch)
            {
                return Err(format!(
                    "n{h}: {job:?}#{}..{} is final as {other:?}, then as {:?}",
                    r.lo, r.hi, run.result_batch
                ));
            }
            finals.insert(run.range(), run.result_batch);
        }
        let host = &world.hosts[h];
        if !is_owner {
            return Ok(());
        }
        let Some(kept) = host.disk.image.jobs.get(&job) else {
            return Err(format!("n{h} calls tasks of {job:?} final that its disk does not know"));
        };
        for run in runs {
            let pin = self.pins_of(job, run.range()).any(|id| {
                let body = world.known.facts.get(&id).map(|f| &f.fact.body);
                let says = |p: &PinRun| {
                    p.result_batch == run.result_batch
                        && p.range().intersect(run.range()) == run.range()
                };
                kept.facts.contains_key(&id)
                    && matches!(body, Some(FactBody::Pin(pins)) if pins.iter().any(says))
            });
            if !pin {
                return Err(format!(
                    "n{h} calls {job:?}#{} final before its pin is on disk",
                    run.lo
                ));
            }
            let blobs = world
                .known
                .facts
                .get(&run.result_batch)
                .is_some_and(|f| f.closure.iter().all(|b| host.blob_store.durable(*b)));
            // The blobs may be damaged without anybody having noticed.
            let blobs = blobs || host.decayed.contains(&run.result_batch);
            if !(kept.facts.contains_key(&run.result_batch)
                || host.perished.contains(&run.result_batch))
                || !blobs
            {
                return Err(format!(
                    "n{h} calls {job:?}#{} final without its result on disk",
                    run.lo
                ));
            }
        }
        Ok(())
    }
}

impl Oracle for S5 {
    fn saw(&mut self, world: &World, seen: &Seen<'_>) -> Result<(), String> {
        match seen {
            Seen::Started { host } => {
                self.forgets_rows(world, *host);
                Ok(())
            }
            Seen::Crashed { host, disk } => {
                if *disk != DiskAfter::Kept {
                    self.forgets(world, *host, *disk);
                }
                Ok(())
            }
            Seen::Durable { host, record: Record::Fact(job, id, _), .. } => {
                self.once(world, *host, *job, id)
            }
            Seen::Did { host, output: Output::Event(Event::Final(job, runs)) } => {
                self.pinned(world, *host, *job, runs)
            }
            _ => Ok(()),
        }
    }

    fn look(&mut self, world: &World) -> Result<(), String> {
        let mut reach = BTreeMap::new();
        for &h in self.forgetful.keys() {
            for p in (0..world.hosts.len()).filter(|p| *p != h && in_reach(world, h, *p)) {
                let lives = (world.hosts[h].life, world.hosts[p].life);
                let before = self.reach.get(&(h, p)).filter(|(l, _)| *l == lives);
                reach.insert((h, p), (lives, before.map_or(world.now, |(_, since)| *since)));
            }
        }
        self.reach = reach;
        Ok(())
    }
}
