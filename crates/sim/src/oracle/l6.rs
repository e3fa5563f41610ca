//! L6: storage returns to its baseline after a delete. After everything has settled, no remaining
//! node that kept a deleted job has blobs of it in its store, or anything but the tombstone in its
//! ledger. Nodes that only helped have no undelivered results of it. Guards Release, Forget, Drop.

use super::Oracle;
use crate::world::World;

#[derive(Default)]
pub struct L6;

impl Oracle for L6 {
    fn waits(&self, world: &World) -> Option<String> {
        for (job, (deleted, _)) in &world.history.revoked {
            if !deleted {
                continue;
            }
            let up = |h: &usize| world.hosts[*h].is_up();
            let known = |h: usize| {
                world.hosts[h].disk.image.jobs.get(job).is_some_and(|k| k.tombstone.is_some())
            };
            if !(0..world.hosts.len()).filter(up).any(known) {
                continue;
            }
            for h in (0..world.hosts.len()).filter(up) {
                let host = &world.hosts[h];
                let blobs =
                    host.blob_store.of_job(*job).filter(|b| host.blob_store.has(*b)).count();
                if blobs > 0 {
                    return Some(format!("n{h} still has {blobs} blobs of the deleted {job:?}"));
                }
                let kept = host
                    .disk
                    .image
                    .jobs
                    .get(job)
                    .filter(|k| k.manifest.is_some() || !k.facts.is_empty());
                if kept.is_some() {
                    return Some(format!("n{h} still has the deleted {job:?} in its ledger"));
                }
            }
        }
        None
    }
}
