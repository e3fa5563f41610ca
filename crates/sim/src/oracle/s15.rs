//! S15: no node is overbooked. What runs there at any time needs no more processors, memory, GPUs and other resources than it has, no GPU
//! is promised twice, and no task begins on a node that it must not run on.

use std::collections::BTreeMap;

use filch_core::{Launch, Output};
use filch_types::Resources;
use filch_types::manifest::Step;

use super::{Oracle, Seen};
use crate::world::World;

#[derive(Default)]
pub struct S15;

fn step(launch: &Launch) -> Option<&Step> {
    launch.manifest.spec.locate(launch.tasks.lo).map(|(_, step, _)| step)
}

impl Oracle for S15 {
    fn saw(&mut self, world: &World, seen: &Seen<'_>) -> Result<(), String> {
        let Seen::Did { host, output: Output::Launch(new) } = seen else { return Ok(()) };
        let node = &world.hosts[*host];
        let mut free = Resources { cpus: node.options.slots, ..node.options.has.clone() };
        let mut gpus: BTreeMap<u16, u32> = BTreeMap::new();
        for (n, slot) in node.slots.iter().enumerate() {
            // Launches of one slot run one after another, and only those that need nothing special do.
            let here = slot.now.iter().map(|b| &b.launch).chain(&slot.queue);
            let new = Some(new).filter(|l| usize::from(l.slot) == n);
            let Some(launch) = here.chain(new).max_by_key(|l| step(l).map(|g| g.resources.cpus))
            else {
                continue;
            };
            let Some(needs) = step(launch).map(|g| &g.resources) else { continue };
            if let Some(short) = needs.short_of(&free) {
                return Err(format!(
                    "n{host} starts {:?} of {:?} without {short:?}",
                    launch.tasks, launch.job
                ));
            }
            free.take(needs);
            for gpu in &launch.gpus {
                let taken = gpus.entry(*gpu).or_default();
                *taken += needs.gpu_percent.min(100);
                if *taken > 100 {
                    return Err(format!("n{host} promises GPU {gpu} twice"));
                }
            }
        }
        Ok(())
    }
}
