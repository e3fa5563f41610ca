//! Attempts that come to nothing by a fault of their node: the disk is full, no process can be started.

use std::collections::BTreeSet;

use filch_core::Input;
use filch_core::io::Launch;
use filch_types::limits::FAULT_BUDGET;
use filch_types::ranges::Range;
use filch_types::wire::JobState;
use filch_types::{Cause, FactBody, JobId, Load, Outcome, TaskOutput};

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

/// Returns nodes of which the last one is large and busy, and a job whose task has had faults on the others for so many seconds.
fn beside_a_busy_node(small: u8, seconds: u64) -> (World, JobId, Launch) {
    let mut w = World::new(small + 1, 1);
    let large = small + 1;
    for n in 1..=large {
        let memory = if n == large { 16 << 30 } else { 1 << 30 };
        w.input(id(n), Input::Load(Load { memory, ..Load::default() }));
    }
    w.pass_ms(30_000);
    w.submit(large, spec(1));
    let (node, long) = w.launched.pop_front().unwrap();
    assert_eq!(node, id(large));
    let job = w.submit(1, spec(1));
    fault_for(&mut w, seconds);
    (w, job, long)
}

fn fault_for(w: &mut World, seconds: u64) {
    for _ in 0..seconds {
        w.finish_one(1000, fault());
        w.pass_ms(1000);
    }
}

#[test]
fn a_task_that_is_too_large_for_the_idle_nodes_waits_for_a_busy_one() {
    for small in [1, 6] {
        let (mut w, job, long) = beside_a_busy_node(small, 2000);
        assert_eq!(w.node(1).job(job).unwrap().faulted.map(|seen| seen.tries), Some(2));
        w.launched.push_back((id(small + 1), long));
        w.finish_one(1000, ok());
        assert_eq!(next(&mut w, ok()), id(small + 1));
        assert_eq!(w.node(1).job(job).unwrap().state, JobState::Succeeded);
    }
}

#[test]
fn a_task_does_not_wait_for_a_node_that_has_gone() {
    let (mut w, job, long) = beside_a_busy_node(2, 60);
    w.kill(3);
    fault_for(&mut w, 120);
    assert_eq!([job, long.job].map(|job| w.node(1).job(job).unwrap().state), [JobState::Failed; 2]);
}

#[test]
fn a_disk_that_stays_full_uses_up_no_attempts() {
    let mut w = World::new(1, 1);
    let free = |disk_free| Input::Load(Load { disk: 1 << 30, disk_free, ..Load::default() });
    let job = w.submit(1, spec(1));
    w.input(id(1), free(0));
    fault_for(&mut w, 300);
    assert_eq!(w.launches, 1);
    w.input(id(1), free(1 << 29));
    next(&mut w, ok());
    assert_eq!(w.node(1).job(job).unwrap().state, JobState::Succeeded);
}
