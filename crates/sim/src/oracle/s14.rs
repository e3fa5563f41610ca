//! S14: the order of P1 holds in every crash image: input blobs, manifest, facts, acks. When a
//! record becomes durable, everything that it depends on is durable: the input blobs for `Held`,
//! its blobs for a result batch (on replicas and on its author), its result batches for a pin, the manifest for a
//! fact. A node that only reads a job may have facts without their blobs, but no longer once it
//! holds the job. Guards P1, P4.

use filch_types::record::Record;
use filch_types::{FactBody, FactId, JobId};

use super::disks::Disks;
use super::{Oracle, Seen};
use crate::world::World;

#[derive(Default)]
pub struct S14 {
    disks: Disks,
}

fn rests(world: &World, h: usize, job: JobId, id: &FactId, disks: &Disks) -> Result<(), String> {
    let Some(info) = world.known.facts.get(id) else { return Ok(()) };
    let host = &world.hosts[h];
    // The author may later become an observer of the job, when it has no undelivered results.
    let anew = || !disks.any_has(world, job, id);
    let keeps = is_member(world, h, job) || (info.fact.by == host.id && anew());
    if !keeps || world.deleted_anywhere(job) {
        return Ok(());
    }
    // Damage that nobody has noticed is not the node's fault.
    let fine =
        |b| host.blob_store.durable(b) || host.blob_store.rotted(b) || host.decayed.contains(id);
    if let Some(b) = info.closure.iter().find(|b| !fine(**b)) {
        return Err(format!("n{h} keeps {id:?} of {job:?} without its blob {b:?}"));
    }
    let kept = host.disk.image.jobs.get(&job);
    if kept.is_none_or(|k| k.manifest.is_none() && k.tombstone.is_none()) {
        return Err(format!("n{h} keeps {id:?} without the manifest of {job:?}"));
    }
    if let FactBody::Pin(runs) = &info.fact.body
        && let Some(run) = runs.iter().find(|r| {
            !host.disk.image.has_fact(job, &r.result_batch)
                && !host.perished.contains(&r.result_batch)
        })
    {
        return Err(format!(
            "n{h} keeps a pin of {job:?} without the result batch {:?} that it names",
            run.result_batch
        ));
    }
    Ok(())
}

/// Returns whether the node's own disk says that it is a holder. A node that is in R only by a fact does not hold the job yet, and one that gave
/// up its copy only reads the job, though the manifest names it.
fn is_member(world: &World, h: usize, job: JobId) -> bool {
    world.hosts[h].disk.image.jobs.get(&job).is_some_and(|kept| kept.held)
}

/// Checks everything that the disk has of a job that the node holds from now on.
fn holds(world: &World, h: usize, job: JobId) -> Result<(), String> {
    let host = &world.hosts[h];
    if world.rot_alone(h, job) || world.deleted_anywhere(job) {
        return Ok(());
    }
    if !world.closure_durable(h, job) {
        return Err(format!("n{h} records that it holds {job:?} before its closure is durable"));
    }
    let facts = host.disk.image.jobs.get(&job).into_iter().flat_map(|k| k.facts.keys());
    for id in facts {
        let blobs = world.known.facts.get(id).into_iter().flat_map(|f| f.closure.iter());
        if let Some(b) =
            blobs.copied().find(|b| !host.blob_store.durable(*b) && !host.decayed.contains(id))
        {
            return Err(format!("n{h} holds {job:?} and keeps {id:?} without its blob {b:?}"));
        }
    }
    Ok(())
}

impl Oracle for S14 {
    fn saw(&mut self, world: &World, seen: &Seen<'_>) -> Result<(), String> {
        // If groups survive a crash out of order, the order is not the node's.
        if world.options.disk.independent || world.options.disk.torn {
            return Ok(());
        }
        let verdict = match seen {
            Seen::Durable { host, record: Record::Held(job), .. } => holds(world, *host, *job),
            Seen::Durable { host, record: Record::Fact(job, id, _), .. } => {
                rests(world, *host, *job, id, &self.disks)
            }
            _ => Ok(()),
        };
        self.disks.saw(seen);
        verdict
    }
}
