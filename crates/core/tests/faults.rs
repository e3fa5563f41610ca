//! Attempts that come to nothing by a fault of their node: the disk is full, no process can be started.

use std::collections::BTreeSet;

use filch_core::Input;
use filch_core::io::Launch;
use filch_types::limits::FAULT_BUDGET;
use filch_types::ranges::Range;
use filch_types::wire::JobState;
use filch_types::{Cause, FactBody, JobId, Load, NodeId, Outcome, TaskOutput};

use crate::common::*;

fn fault() -> Outcome {
    Outcome::Failed(Cause::Fault("the disk is full".into()), TaskOutput::default())
}

/// Ends the next attempt like this, however long it takes to begin, and returns the node that made
/// it.
fn next(w: &mut World, outcome: Outcome) -> NodeId {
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

/// Returns nodes with so many GiB of memory, the long tasks that keep the last `busy` of them busy, and a job whose task has
/// had faults on the others for so many seconds.
fn beside_busy_nodes(
    sizes: &[u64],
    busy: u8,
    seconds: u64,
) -> (World, JobId, Vec<(NodeId, Launch)>) {
    let last = sizes.len() as u8;
    let mut w = World::new(last, 1);
    for (n, gib) in (1..).zip(sizes) {
        w.input(id(n), Input::Load(Load { memory: gib << 30, ..Load::default() }));
    }
    w.pass_ms(30_000);
    (0..busy).for_each(|n| _ = w.submit(last - n, spec(1)));
    let long = w.launched.drain(..).collect();
    let job = w.submit(1, spec(1));
    fault_for(&mut w, seconds);
    (w, job, long)
}

fn fault_for(w: &mut World, seconds: u64) {
    for _ in 0..seconds {
        w.finish_one(
            1000,
            Outcome::Failed(Cause::Fault(Cause::NO_MEMORY.into()), TaskOutput::default()),
        );
        w.pass_ms(1000);
    }
}

/// It waits for an equal one only with its last attempt, and goes to whichever is free first.
#[test]
fn a_task_that_is_too_large_for_the_idle_nodes_waits_for_a_busy_one() {
    let cases =
        [(&[1, 9][..], 1, 2), (&[1, 1, 1, 1, 1, 1, 9], 1, 2), (&[1, 1], 1, 4), (&[1, 9, 9], 2, 2)];
    for (sizes, busy, tries) in cases {
        for first in 0..usize::from(busy) {
            let (mut w, job, long) = beside_busy_nodes(sizes, busy, 2000);
            assert_eq!(w.node(1).job(job).unwrap().faulted.map(|seen| seen.tries), Some(tries));
            w.launched.push_back(long[first].clone());
            w.finish_one(1000, ok());
            assert_eq!(next(&mut w, ok()), long[first].0);
            assert_eq!(w.node(1).job(job).unwrap().state, JobState::Succeeded);
        }
    }
}

#[test]
fn a_task_does_not_wait_for_a_node_that_is_smaller_or_has_gone() {
    let (w, job, _) = beside_busy_nodes(&[2, 1], 1, 60);
    assert_eq!(w.node(1).job(job).unwrap().state, JobState::Failed);
    let (mut w, job, _) = beside_busy_nodes(&[1, 1, 9], 1, 60);
    w.kill(3);
    fault_for(&mut w, 120);
    assert_eq!(w.node(1).job(job).unwrap().state, JobState::Failed);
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
