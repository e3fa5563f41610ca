//! S12: crash budgets. A task is charged only for attempts that executed: it began, or another task
//! of the same launch did (such a launch is a few milliseconds of work, and executors do not report
//! each start). A task fails as `NodeLost` only if it was charged often enough and really began
//! more than once, or if it had a node for itself that was lost after another one. Whether it ran on the
//! first one, too, nobody may know. Guards P14: queued tasks, tasks that wait for inputs, and orderly
//! shutdowns cost nothing.

use std::collections::{BTreeMap, BTreeSet};

use filch_core::{LaunchId, Output};
use filch_types::part::TaskRef;
use filch_types::ranges::Range;
use filch_types::record::Record;
use filch_types::{Cause, FactBody, JobId, Outcome, PartId, limits};

use super::{Oracle, Seen};
use crate::history::Run;
use crate::world::World;

/// A launch on a node: tasks, launch, node and its life.
type Launched = (Range, LaunchId, usize, u32);

#[derive(Default)]
pub struct S12 {
    charged: BTreeSet<(JobId, u32, u64)>,
    /// Attempts that were charged to parts of divided tasks.
    parts: BTreeMap<PartId, BTreeSet<u64>>,
    /// Launches by job and attempt.
    launched: BTreeMap<(JobId, u64), Vec<Launched>>,
    /// Nodes that went away at any time.
    went: BTreeSet<usize>,
}

impl S12 {
    fn executed(&self, world: &World, job: JobId, index: u32, attempt: u64) -> bool {
        let whole = world.history.of_part(job, TaskRef::Index(index));
        if whole.iter().any(|r| r.attempt == attempt) {
            return true;
        }
        let launches = self.launched.get(&(job, attempt)).map_or(&[][..], Vec::as_slice);
        launches.iter().filter(|(r, ..)| r.lo <= index && index < r.hi).any(
            |&(tasks, launch, host, life)| {
                let this = |r: &Run| (r.launch, r.host, r.life) == (launch, host, life);
                (tasks.lo..tasks.hi).any(|i| world.history.of(job, i).iter().any(this))
            },
        )
    }
}

impl Oracle for S12 {
    fn saw(&mut self, world: &World, seen: &Seen<'_>) -> Result<(), String> {
        if let Seen::Did { host, output: Output::Launch(l) } = seen {
            let life = world.hosts[*host].life;
            self.launched.entry((l.job, l.attempt)).or_default().push((l.tasks, l.id, *host, life));
        }
        if let Seen::Crashed { host, .. } = seen {
            self.went.insert(*host);
        }
        let Seen::Durable { host, record: Record::Fact(job, id, _), new: true } = seen else {
            return Ok(());
        };
        let Some(info) = world.known.facts.get(id) else { return Ok(()) };
        match &info.fact.body {
            FactBody::Lost(list) => {
                for (index, attempt) in list {
                    if !self.executed(world, *job, *index, *attempt) {
                        return Err(format!(
                            "n{host} charges {job:?}#{index} for attempt {attempt:#x}, which did not execute"
                        ));
                    }
                    self.charged.insert((*job, *index, *attempt));
                }
            }
            FactBody::LostParts(list) => {
                for (part, attempt) in list {
                    let runs = world.history.of_part(*job, TaskRef::Part(*part));
                    if !runs.iter().any(|r| r.attempt == *attempt) {
                        return Err(format!(
                            "n{host} charges {part:?} for attempt {attempt:#x}, which did not execute"
                        ));
                    }
                    self.parts.entry(*part).or_default().insert(*attempt);
                }
            }
            FactBody::ResultBatch(runs) => {
                for run in
                    runs.iter().filter(|r| matches!(r.outcome, Outcome::Failed(Cause::NodeLost, _)))
                {
                    if self.parts.values().any(|n| n.len() >= limits::CRASH_BUDGET as usize) {
                        continue;
                    }
                    for i in run.range().lo..run.range().hi {
                        let times = self.charged.range((*job, i, 0)..=(*job, i, u64::MAX)).count();
                        let whole = world.history.of_part(*job, TaskRef::Index(i)).len();
                        let begun = world.history.of(*job, i).len() + whole;
                        let often = times >= limits::CRASH_BUDGET as usize && begun > 1;
                        if !often && (times == 0 || self.went.len() < 2) {
                            return Err(format!(
                                "n{host} gives up {job:?}#{i} after {times} losses, {begun} starts"
                            ));
                        }
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}
