//! S2: a visible result survives the loss of any r-1 of its holders. When a worker decides to
//! remove a result batch from its outbox, r replicas (or all of R, if that is smaller) have the result batch and
//! its blobs on disk. A replica that was wiped counts until the worker hears of its new store. From
//! then on a remaining node has the result batch, unless as many holders were lost as the rule allows, or
//! more; damaged rows and blobs count as lost. Guards P4, P5, P6, and that holders are recorded by
//! store.
//!
//! Until it is removed, a result batch is in its author's outbox; otherwise a crash could leave it
//! undelivered (P5). An author that lost its disk, or died before its result batch was written, may get the
//! result batch back from others. It then keeps a copy like any other node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use filch_core::Output;
use filch_types::record::Record;
use filch_types::{FactBody, FactId, JobId, SignedFact};

use super::disks::Disks;
use super::stores::Stores;
use super::{Oracle, Seen, replicas};
use crate::fault::DiskAfter;
use crate::known::FactInfo;
use crate::world::World;

#[derive(Default)]
pub struct S2 {
    stores: Stores,
    disks: Disks,
    /// Nodes whose disk, and so their outbox, was lost.
    forgetful: BTreeSet<usize>,
    /// Result batches that were on the disk of a node other than their author.
    elsewhere: BTreeSet<FactId>,
    /// The last time at which each process sent records to its disk. Later decisions may wait until
    /// the disk is less busy.
    gave: BTreeMap<usize, u64>,
    /// Result batches that a process decided to remove from its outbox.
    decided: BTreeSet<(usize, FactId)>,
    /// Result batches that any process removed from its outbox, which makes them visible.
    visible: BTreeMap<FactId, Visible>,
}

/// A result batch that has enough copies.
struct Visible {
    job: JobId,
    /// The nodes that had the result batch at that time.
    holders: BTreeSet<usize>,
    /// Number of copies that may be lost while one must remain.
    spare: usize,
}

/// Returns whether a node's disk has a result batch with all its blobs.
fn has(world: &World, p: usize, job: JobId, result_batch: &FactId) -> bool {
    let host = &world.hosts[p];
    let blobs = |f: &Arc<FactInfo>| f.closure.iter().all(|b| host.blob_store.durable(*b));
    host.disk.image.has_fact(job, result_batch)
        && world.known.facts.get(result_batch).is_some_and(blobs)
}

impl S2 {
    fn let_go(
        &mut self,
        world: &World,
        h: usize,
        job: JobId,
        result_batch: &FactId,
    ) -> Result<(), String> {
        let (Some(info), true) = (world.info(job), world.known.facts.contains_key(result_batch))
        else {
            return Ok(());
        };
        if world.deleted_anywhere(job) {
            return Ok(());
        }
        let members: BTreeSet<usize> =
            replicas(world, job).iter().filter_map(|id| world.host_of(id)).collect();
        let r = members.len();
        let (holders, others): (BTreeSet<usize>, BTreeSet<usize>) =
            members.into_iter().partition(|p| has(world, *p, job, result_batch));
        // The worker still counts these replicas and cannot know better: their disks were lost or
        // their blobs damaged since.
        let since = self.gave.get(&h).copied().unwrap_or(0);
        let excused = |p: &usize| {
            self.stores.excused_since(world, h, *p, since) || world.hosts[*p].lost(result_batch)
        };
        let lost = others.into_iter().filter(excused).count();
        let want = usize::from(info.manifest.r).min(info.manifest.replicas.len()).min(r);
        if holders.len() + lost < want {
            return Err(format!(
                "n{h} removes {result_batch:?} of {job:?} from its outbox with {} of {want} copies",
                holders.len() + lost
            ));
        }
        if lost < want {
            let spare = want - 1 - lost;
            self.visible.entry(*result_batch).or_insert(Visible { job, holders, spare });
        }
        Ok(())
    }

    /// Checks that each visible result batch exists unless too many of its holders were lost.
    fn survive(&self, world: &World) -> Result<(), String> {
        for (result_batch, v) in &self.visible {
            let there = |p: usize| !world.hosts[p].frozen && has(world, p, v.job, result_batch);
            let rotted = |p: usize| world.hosts[p].frozen || world.hosts[p].lost(result_batch);
            let lost =
                v.holders.iter().filter(|p| self.forgetful.contains(p) || rotted(**p)).count();
            if lost <= v.spare
                && !world.deleted_anywhere(v.job)
                && !self.disks.ever(result_batch).any(there)
            {
                return Err(format!(
                    "nobody has {result_batch:?} of {:?} any more: {:?} had it, and {lost} of them lost their disks or left",
                    v.job, v.holders
                ));
            }
        }
        Ok(())
    }

    fn in_outbox(
        &self,
        world: &World,
        h: usize,
        job: JobId,
        result_batch: &FactId,
        signed: &SignedFact,
        records: &[Record],
    ) -> Result<(), String> {
        let host = &world.hosts[h];
        let own = signed
            .decode()
            .is_ok_and(|f| f.by == host.id && matches!(f.body, FactBody::ResultBatch(_)));
        let done = || {
            self.visible.contains_key(result_batch)
                || self.elsewhere.contains(result_batch)
                || self.forgetful.contains(&h)
        };
        let alone =
            || host.node.as_ref().and_then(|n| n.job(job)).is_none_or(|v| v.replicas == [host.id]);
        let there = || {
            let kept =
                host.disk.image.jobs.get(&job).is_some_and(|k| k.outbox.contains(result_batch));
            kept || records.iter().any(|r| matches!(r, Record::Outbox(_, p) if p == result_batch))
        };
        // A hostile peer may return a result batch that was lost here before any other node had it.
        if own && !done() && !alone() && !there() && !world.has_rogues() {
            return Err(format!(
                "n{h} writes its result batch {result_batch:?} of {job:?} without an entry in its outbox"
            ));
        }
        Ok(())
    }
}

impl Oracle for S2 {
    fn saw(&mut self, world: &World, seen: &Seen<'_>) -> Result<(), String> {
        self.stores.saw(world, seen);
        self.disks.saw(seen);
        match seen {
            Seen::Crashed { host, disk } => {
                self.decided.retain(|(h, _)| h != host);
                self.gave.remove(host);
                if *disk != DiskAfter::Kept {
                    self.forgetful.insert(*host);
                    return self.survive(world);
                }
                Ok(())
            }
            Seen::Durable { host, record: Record::Fact(_, id, _), .. } => {
                if world.known.facts.get(id).is_none_or(|f| f.fact.by != world.hosts[*host].id) {
                    self.elsewhere.insert(*id);
                }
                Ok(())
            }
            Seen::Did { host, output: Output::Commit { records, .. } } => {
                let verdict = records.iter().try_for_each(|record| match record {
                    Record::Fact(job, result_batch, signed) => {
                        self.in_outbox(world, *host, *job, result_batch, signed, records)
                    }
                    // A full disk may refuse the record, so that it comes again. The decision was
                    // made once.
                    Record::OutboxDone(job, result_batch)
                        if self.decided.insert((*host, *result_batch)) =>
                    {
                        self.let_go(world, *host, *job, result_batch)
                    }
                    _ => Ok(()),
                });
                // The round of a new steward is written before everything that waits.
                if !matches!(records[..], [Record::Round(..)]) {
                    self.gave.insert(*host, world.now);
                }
                verdict
            }
            _ => Ok(()),
        }
    }

    fn at_end(&mut self, world: &World) -> Result<(), String> {
        self.survive(world)
    }
}
