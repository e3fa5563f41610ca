//! Attempts that come to nothing by a fault of their node: the disk is full, no process can be started.

use std::collections::BTreeSet;

use filch_types::limits::FAULT_BUDGET;
use filch_types::ranges::Range;
use filch_types::wire::JobState;
use filch_types::{Cause, FactBody, JobId, Outcome, TaskOutput};

use crate::common::*;

fn fault() -> Outcome {
    Outcome::Failed(Cause::Fault("the disk is full".into()), TaskOutput::default())
}

/// Ends the next attempt like this, however long it takes to begin, and returns the node that made
/// it.
fn next(w: &mut World, outcome: Outcome) -> filch_types::NodeId {
    for _ in 0..100 {
        if let Some((node, _)) = w.launched.front() {
            let node = *node;
            w.finish_one(1000, outcome);
            w.pass_ms(300);
            return node;
        }
        w.pass_ms(300);
    }
    panic!("it is not tried again");
}

/// Returns why task 0 of a job of node 1 failed.
fn cause(w: &World, job: JobId) -> Option<Cause> {
    let winner = w.node(1).winners(job, Range::new(0, 1), 1).pop()?;
    let FactBody::ResultBatch(runs) = w.facts[&(id(1), winner.result_batch)].decode().unwrap().body
    else {
        return None;
    };
    match &runs[0].outcome {
        Outcome::Failed(cause, _) => Some(cause.clone()),
        Outcome::Success(_) => None,
    }
}

#[test]
fn a_fault_that_always_comes_back_ends_the_task_with_its_reason() {
    for retries in [0, 3] {
        comes_back(retries);
    }
}

/// Each retry allows one fault more.
fn comes_back(retries: u16) {
    let mut w = World::new(3, 1);
    let mut spec = spec(1);
    spec.steps[0].retries = retries;
    let job = w.submit(1, spec);
    let mut tried = BTreeSet::new();
    for tries in 1..FAULT_BUDGET + usize::from(retries) {
        tried.insert(next(&mut w, fault()));
        let seen = w.node(1).job(job).unwrap().faulted.expect("seen meanwhile");
        assert_eq!((seen.task, seen.tries), (0, tries));
    }
    assert_eq!(tried.len(), 3, "on every node");
    next(&mut w, fault());
    w.pass_ms(30_000);
    let view = w.node(1).job(job).unwrap();
    assert_eq!((view.state, view.counts.finals), (JobState::Failed, 1));
    assert!(view.faulted.is_none() && w.launched.is_empty());
    assert_eq!(cause(&w, job), Some(Cause::Fault("the disk is full".into())));
}

#[test]
fn faults_use_up_no_retries_and_hide_no_failure() {
    let mut w = World::new(1, 1);
    let mut spec = spec(1);
    spec.steps[0].retries = 1;
    let job = w.submit(1, spec);
    let failed = failed(3);
    for outcome in [fault(), failed.clone(), fault(), failed] {
        assert_eq!(w.node(1).job(job).unwrap().state, JobState::Active);
        next(&mut w, outcome);
    }
    w.pass_ms(5000);
    assert_eq!(w.node(1).job(job).unwrap().state, JobState::Failed);
    assert_eq!(cause(&w, job), Some(Cause::Exit(3)));
}
