//! Tasks that take their node down, and those that were only there (P14).

use std::collections::BTreeSet;

use filch_core::io::Launch;
use filch_types::ranges::Range;
use filch_types::wire::{JobState, Unfinished};
use filch_types::{JobId, NodeId};

use crate::common::*;

/// Runs a job whose task `poison` ends its node as soon as it has begun, before a regular heartbeat.
/// Tasks take 100 ms. Returns the nodes that were lost; each is back after `back` ms, if it returns.
fn run(w: &mut World, job: JobId, poison: u32, slots: u16, back: Option<u64>) -> Vec<NodeId> {
    let ends = |l: &Launch| (l.tasks.lo..l.tasks.hi).contains(&poison);
    let mut lost = Vec::new();
    let mut away: Vec<(u64, NodeId)> = Vec::new();
    for step in 0..3000 {
        if let Some((node, launch)) = w.launched.iter().find(|(_, l)| ends(l)).cloned() {
            // A program takes a moment to begin.
            w.pass_ms(1);
            lost.push(node);
            let unfinished = Unfinished { job, task: poison, attempt: launch.attempt };
            w.unfinished.insert(node, vec![unfinished]);
            away.extend(back.map(|ms| (step + ms / 100, node)));
            w.kill(node.0[0]);
        }
        for (_, node) in away.extract_if(.., |(at, _)| *at <= step).collect::<Vec<_>>() {
            w.restart(node.0[0], slots);
        }
        // Whatever runs now has ended 100 ms later.
        for _ in 0..w.launched.len() {
            match w.launched.pop_front() {
                Some(next) if ends(&next.1) => w.launched.push_back(next),
                Some(next) => {
                    w.launched.push_front(next);
                    w.finish_one(100_000, ok());
                }
                None => break,
            }
        }
        w.pass_ms(100);
        let over = |n: &filch_core::Node| n.job(job).is_some_and(|v| v.state != JobState::Active);
        if w.nodes.iter().all(|(id, n)| w.down.contains(id) || over(n)) {
            return lost;
        }
    }
    panic!("the job does not end; lost: {lost:?}");
}

/// Checks that this task alone failed, as the nodes see it that are left.
fn failed_alone(w: &World, job: JobId, task: u32) {
    let left = w
        .nodes
        .iter()
        .find(|(id, n)| !w.down.contains(id) && n.job(job).unwrap().counts.failed > 0);
    let node = left.expect("it failed").1;
    let counts = node.job(job).unwrap().counts;
    assert_eq!((counts.failed, counts.succeeded), (1, counts.total - 1));
    let winner = node.winners(job, Range::new(task, task + 1), 1);
    assert!(!winner[0].success);
}

#[test]
fn a_task_that_ends_its_node_at_once_costs_two_nodes() {
    for poison in [0, 7, 39] {
        let mut w = World::new(5, 4);
        let job = w.submit(1, spec(40));
        let lost = run(&mut w, job, poison, 4, None);
        assert_eq!(lost.len(), 2, "{poison}: {lost:?}");
        failed_alone(&w, job, poison);
    }
}

#[test]
fn a_command_that_ends_its_node_costs_two_nodes() {
    let mut w = World::new(5, 4);
    let job = w.submit(1, spec(1));
    assert_eq!(run(&mut w, job, 0, 4, None).len(), 2);
}

#[test]
fn each_retry_is_worth_one_more_node() {
    let mut w = World::new(9, 4);
    let mut spec = spec(40);
    spec.steps[0].retries = 1;
    let job = w.submit(1, spec);
    assert_eq!(run(&mut w, job, 7, 4, None).len(), 3);
    failed_alone(&w, job, 7);
}

#[test]
fn nodes_that_come_back_are_the_only_ones_that_try_again() {
    let mut w = World::new(5, 4);
    let job = w.submit(1, spec(40));
    let lost = run(&mut w, job, 7, 4, Some(5_000));
    let nodes: BTreeSet<NodeId> = lost.iter().copied().collect();
    // One more than the budget: nobody saw what the first one executed before it was back.
    assert!(nodes.len() <= 2 && lost.len() <= 5, "{lost:?}");
    w.pass_ms(10_000);
    failed_alone(&w, job, 7);
}
