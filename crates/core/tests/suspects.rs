//! Tasks that take their node down, and those that were only there (P14).

use std::collections::BTreeSet;

use filch_core::io::Launch;
use filch_core::view::Role;
use filch_types::ranges::Range;
use filch_types::wire::{JobState, Unfinished};
use filch_types::{JobId, NodeId};

use crate::common::*;

/// Times of a [`run`], in steps of 100 ms.
#[derive(Clone, Copy, Debug, Default)]
struct Times {
    /// From the start of the bad task until its node ends. With 0 that is before a regular heartbeat.
    ends: u64,
    /// Duration of the other tasks, beyond the first step.
    takes: u64,
    /// Until a lost node is back, if it returns: for one loss and the next in turn.
    back: Option<[u64; 2]>,
}

/// Runs a job whose task `poison` ends its node. Returns the nodes that were lost.
fn run(w: &mut World, job: JobId, poison: u32, slots: u16, times: Times) -> Vec<u8> {
    let is_bad = |l: &Launch| (l.tasks.lo..l.tasks.hi).contains(&poison);
    let (mut lost, mut away, mut running) = (Vec::new(), Vec::new(), Vec::new());
    for step in 0..3000 {
        for (node, launch) in std::mem::take(&mut w.launched) {
            let end = step + if is_bad(&launch) { times.ends } else { times.takes };
            running.push((end, node, launch));
        }
        if let Some(&(_, node, _)) = running.iter().find(|(end, _, l)| *end <= step && is_bad(l)) {
            // A program takes a moment to begin.
            w.pass_ms(1);
            let there = running.extract_if(.., |(_, n, _)| *n == node).map(|(.., l)| {
                let task = if is_bad(&l) { poison } else { l.tasks.lo };
                Unfinished { job, task, attempt: l.attempt }
            });
            w.unfinished.insert(node, there.collect());
            lost.push(node.0[0]);
            away.extend(times.back.map(|back| (step + back[lost.len() % 2], node)));
            w.kill(node.0[0]);
        }
        for (_, node) in away.extract_if(.., |(at, _)| *at <= step) {
            w.restart(node.0[0], slots);
        }
        for (_, node, launch) in running.extract_if(.., |(end, _, l)| *end <= step && !is_bad(l)) {
            w.launched.push_front((node, launch));
            w.finish_one((times.takes + 1) * 100_000, ok());
        }
        w.pass_ms(100);
        let over = |n: &filch_core::Node| {
            n.job(job).is_none_or(|v| v.role != Role::Replica || v.state != JobState::Active)
        };
        if w.nodes.iter().all(|(id, n)| w.down.contains(id) || over(n)) {
            return lost;
        }
    }
    panic!("the job does not end; lost: {lost:?}");
}

/// Checks that this task alone failed, as the nodes see it that are left.
fn failed_alone(w: &World, job: JobId, task: u32) {
    let keeps = |n: &filch_core::Node| n.job(job).is_some_and(|v| v.role == Role::Replica);
    let left = w.nodes.iter().find(|(id, n)| !w.down.contains(id) && keeps(n));
    let node = left.expect("a keeper is left").1;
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
        let lost = run(&mut w, job, poison, 4, Times::default());
        assert_eq!(lost.len(), 2, "{poison}: {lost:?}");
        failed_alone(&w, job, poison);
    }
}

#[test]
fn a_command_that_ends_its_node_costs_two_nodes() {
    let mut w = World::new(5, 4);
    let job = w.submit(1, spec(1));
    assert_eq!(run(&mut w, job, 0, 4, Times::default()).len(), 2);
}

#[test]
fn each_retry_is_worth_one_more_node() {
    let mut w = World::new(9, 4);
    let mut spec = spec(40);
    spec.steps[0].retries = 1;
    let job = w.submit(1, spec);
    assert_eq!(run(&mut w, job, 7, 4, Times::default()).len(), 3);
    failed_alone(&w, job, 7);
}

#[test]
fn nodes_that_come_back_are_the_only_ones_that_try_again() {
    let backs = [[3, 3], [3, 20], [20, 3], [10, 10], [20, 20], [50, 50], [80, 10], [200, 200]];
    let times = backs.map(Some).into_iter().chain([None]).flat_map(|back| {
        [(0, 0), (3, 20), (30, 10)].map(|(ends, takes)| Times { ends, takes, back })
    });
    for times in times {
        for (nodes, slots, tasks) in
            [(5, 4, 40), (5, 2, 80), (4, 2, 10), (5, 2, 10), (5, 1, 1), (6, 1, 12)]
        {
            for poison in 0..tasks.min(10) {
                let mut w = World::new(nodes, slots);
                let job = w.submit(1, spec(tasks));
                let lost = run(&mut w, job, poison, slots, times);
                let case = format!("{nodes} nodes, task {poison}, {times:?}: {lost:?}");
                // One more than the budget: nobody saw what the first one executed before it was back.
                assert!(BTreeSet::from_iter(&lost).len() <= 2 && lost.len() <= 5, "{case}");
                w.pass_ms(10_000);
                failed_alone(&w, job, poison);
            }
        }
    }
}

#[test]
fn suspects_of_two_jobs_share_a_node_only_if_no_other_one_is_idle() {
    for idle in [1, 2] {
        let mut w = World::with_slots(&[0, 2, 2, 2]);
        [3, 4].into_iter().for_each(|n| w.kill(n));
        w.pass_ms(10_000);
        let jobs = [(); 2].map(|()| w.submit(1, spec(1)));
        w.pass_ms(3000);
        (0..idle).for_each(|n| w.restart(3 + n, 2));
        w.pass_ms(10_000);
        w.kill(2);
        w.pass_ms(30_000);
        let nodes = jobs.map(|job| w.launched.iter().rfind(|(_, l)| l.job == job).unwrap().0);
        assert!(!nodes.contains(&id(2)));
        assert_eq!(BTreeSet::from(nodes).len(), usize::from(idle));
    }
}

/// Runs a job in which task `poison` ends its node after some seconds. The others take long, and longer on each further node.
fn run_long(w: &mut World, poison: u32, after: u64) {
    let mut running: Vec<(u64, NodeId, Launch)> = Vec::new();
    for now in 0..500 {
        for (node, launch) in std::mem::take(&mut w.launched) {
            let takes = if launch.tasks.lo == poison { after } else { 8 * u64::from(node.0[0]) };
            running.push((now + takes, node, launch));
        }
        for (_, node, launch) in running.extract_if(.., |(end, ..)| *end <= now) {
            if launch.tasks.lo == poison {
                w.kill(node.0[0]);
            } else if !w.down.contains(&node) {
                w.launched.push_front((node, launch));
                w.finish_one(30_000_000, ok());
            }
        }
        w.pass_ms(1000);
    }
}

#[test]
fn among_long_tasks_on_busy_nodes_it_costs_three_nodes_and_no_other_task() {
    let clusters: [(&[u16], u32); 5] = [
        (&[0, 4, 4, 4, 4, 4], 20),
        (&[4; 5], 20),
        (&[4; 6], 50),
        (&[1; 6], 20),
        (&[16, 2, 2, 1, 8], 60),
    ];
    for (slots, tasks) in clusters {
        for (poison, after) in (0..tasks).step_by(2).flat_map(|i| [(i, 0), (i, 20), (i, 60)]) {
            let mut w = World::with_slots(slots);
            let job = w.submit(1, spec(tasks));
            run_long(&mut w, poison, after);
            assert!(w.down.len() <= 3, "{slots:?}, task {poison} after {after} s: {:?}", w.down);
            failed_alone(&w, job, poison);
        }
    }
}

#[test]
fn a_steward_does_not_wait_for_ever_for_a_busy_worker() {
    let mut w = World::with_slots(&[2, 1, 2]);
    let job = w.submit(1, spec(5));
    for _ in 0..2 {
        w.pass_ms(20_000);
        w.kill(3);
        w.restart(3, 2);
    }
    w.pass_ms(20_000);
    w.kill(3);
    for _ in 0..700 {
        // What runs on the other worker never ends.
        w.launched.retain(|(node, _)| *node == id(1));
        w.finish_one(1_000_000_000, ok());
        w.pass_ms(1000);
    }
    let counts = w.nodes[&id(1)].job(job).unwrap().counts;
    assert_eq!((counts.finals, counts.queued), (4, 0), "only the endless one is left");
}

/// Found with a modified member.
#[test]
fn a_node_that_says_it_ran_a_task_beyond_all_numbers_changes_nothing() {
    let mut w = World::new(2, 1);
    let job = w.submit(1, spec(10));
    w.unfinished.insert(id(2), vec![Unfinished { job, task: u32::MAX, attempt: 1 }]);
    w.kill(2);
    w.restart(2, 1);
    w.pass_ms(10_000);
    w.run_all(1000);
    assert_eq!(w.node(1).job(job).unwrap().counts.succeeded, 10);
}
