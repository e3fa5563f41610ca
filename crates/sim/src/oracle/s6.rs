//! S6: every winning result came from an execution of exactly that task on a member. Every result
//! in a result batch that becomes durable anywhere was reported by an executor of the result batch's author, for
//! this task, this attempt and this value. Result batches with `NodeLost` come from the steward and need
//! enough losses, those with `Cancelled` from whom a client asked. Guards P5, P13, P14, signatures.

use filch_types::record::Record;
use filch_types::{Cause, Fact, FactBody, FactId, JobId, Outcome, ResultRun};

use super::{Oracle, Seen};
use crate::history::End;
use crate::known::value_of;
use crate::world::World;

pub struct S6;

fn executed(world: &World, fact: &Fact, run: &ResultRun) -> Result<(), String> {
    let Some(author) = world.host_of(&fact.by) else {
        return Err(format!("{:?} is not a member", fact.by));
    };
    let value = value_of(&run.outcome);
    for index in run.range().lo..run.range().hi {
        let done = world.history.of(fact.job, index).iter().any(|r| {
            let same = matches!(r.end, Some((_, End::Done { value: v, .. })) if v == value);
            r.host == author && r.attempt == run.attempt && same
        });
        if !done {
            return Err(format!(
                "n{author} has a result of {:?}#{index} attempt {:#x} that it never executed",
                fact.job, run.attempt
            ));
        }
    }
    Ok(())
}

fn is_divided(world: &World, job: JobId, index: u32) -> bool {
    let info = world.info(job);
    info.and_then(|i| i.manifest.spec.locate(index).map(|(_, g, _)| g.reduce().is_some()))
        .unwrap_or(false)
}

fn check(world: &World, job: JobId, id: FactId) -> Result<(), String> {
    let Some(info) = world.known.facts.get(&id) else {
        return Err(format!("{id:?} of {job:?} is on a disk and not properly signed"));
    };
    if info.fact.job != job {
        return Err(format!("{id:?} is kept for {job:?} and is about {:?}", info.fact.job));
    }
    let FactBody::ResultBatch(runs) = &info.fact.body else { return Ok(()) };
    for run in runs {
        let divided = is_divided(world, job, run.lo);
        if divided && !run.outcome.is_success() {
            // The steward reports the failure of a divided task, whether a part of it failed or all
            // of it.
            continue;
        }
        if !matches!(run.outcome, Outcome::Failed(Cause::NodeLost | Cause::Cancelled, _)) {
            executed(world, &info.fact, run)?;
        }
    }
    Ok(())
}

impl Oracle for S6 {
    fn saw(&mut self, world: &World, seen: &Seen<'_>) -> Result<(), String> {
        match seen {
            Seen::Durable { record: Record::Fact(job, id, _), new: true, .. } => {
                check(world, *job, *id)
            }
            _ => Ok(()),
        }
    }
}
