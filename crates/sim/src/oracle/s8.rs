//! S8: nothing runs without a manifest signed by a node that the executor's policy allows. Every
//! execution belongs to a job that a client submitted to its owner, byte for byte, and all
//! dependencies of the task have succeeded somewhere. What they left is here if the task gets it.
//! Guards signatures, and that the fold finds the tasks that are ready.

use filch_types::manifest::EdgeKind;
use filch_types::{BlobId, JobId, Manifest};

use super::{Oracle, Seen};
use crate::fed::{blob_of, sources};
use crate::history::End;
use crate::options::Leaves;
use crate::world::World;

#[derive(Default)]
pub struct S8;

fn succeeded(world: &World, job: JobId, index: u32) -> bool {
    world
        .history
        .of(job, index)
        .iter()
        .any(|r| matches!(r.end, Some((_, End::Done { success: true, .. }))))
}

fn ready(world: &World, job: JobId, manifest: &Manifest, index: u32) -> bool {
    let Some((_, step, n)) = manifest.spec.locate(index) else { return false };
    step.needs.iter().all(|edge| {
        let range = manifest.spec.step_range(usize::from(edge.step));
        match edge.kind {
            EdgeKind::All => (range.lo..range.hi).all(|i| succeeded(world, job, i)),
            EdgeKind::Elementwise => succeeded(world, job, range.lo + n),
        }
    })
}

impl Oracle for S8 {
    fn saw(&mut self, world: &World, seen: &Seen<'_>) -> Result<(), String> {
        let Seen::Runs { host, job, index, run } = seen else { return Ok(()) };
        let Some(info) = world.info(*job) else {
            return Err(format!("n{host} runs a task of an unknown job"));
        };
        let Some(plan) = info.plan else {
            return Err(format!("n{host} runs {job:?}, which nobody submitted"));
        };
        let owner = world.host_of(&info.manifest.owner);
        if world.options.jobs.get(plan).map(|p| p.node) != owner {
            return Err(format!("{job:?} was not submitted to its owner {owner:?}"));
        }
        if !ready(world, *job, &info.manifest, *index) {
            return Err(format!(
                "n{host} runs {job:?}#{index} before the tasks that it waits for have succeeded"
            ));
        }
        let work = &world.options.jobs[plan].work;
        if matches!(work.leaves, Leaves::Blob(_)) && !work.varies {
            let slots = world.hosts[*host].slots.iter().filter_map(|s| s.now.as_ref());
            let inputs: Vec<BlobId> = slots
                .filter(|b| b.launch.id == run.launch)
                .flat_map(|b| b.inputs.iter().map(|(blob, _)| *blob))
                .collect();
            let needed = sources(&info.manifest, *index).into_iter().flat_map(|r| r.lo..r.hi);
            if let Some(i) = needed.into_iter().find(|i| !inputs.contains(&blob_of(*job, *i))) {
                return Err(format!(
                    "n{host} runs {job:?}#{index} without what task {i} left for it"
                ));
            }
        }
        Ok(())
    }
}
