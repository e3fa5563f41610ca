//! Small clusters without latency: who does what, and how often.

use filch_core::Event;
use filch_types::JobSpec;
use filch_types::manifest::Program;
use filch_types::wire::JobState;

use crate::common::{World, config, id, ok, spec};

#[test]
fn three_nodes_share_a_job_and_each_task_runs_once() {
    let mut w = World::new(3, 2);
    let job = w.submit(1, spec(3000));
    assert_eq!(w.accepted(job).unwrap().len(), 3);
    w.run_all(2000);
    w.pass_ms(10_000);
    for n in 1..=3 {
        let v = w.node(n).job(job).unwrap();
        assert_eq!((v.state, v.counts.succeeded), (JobState::Succeeded, 3000), "node {n}");
        assert_eq!(v.counts.finals, 3000, "node {n}");
        assert!(w.node(n).counters().finished > 300, "node {n} did its share");
        assert_eq!(w.node(n).fingerprint(job), w.node(1).fingerprint(job));
    }
    assert!(w.executed.values().all(|n| *n == 1) && w.executed.len() == 3000);
}

/// Each change of the job in a slot starts another worker.
#[test]
fn jobs_with_workers_do_not_take_turns_for_each_task() {
    let (mut w, mut calls) = (World::new(1, 1), spec(100));
    calls.steps[0].program = Program::Worker { argv: vec!["python".into()], args: Vec::new() };
    let jobs = [(); 4].map(|()| w.submit(1, calls.clone()));
    let mut turns = Vec::new();
    while let Some((_, launch)) = w.launched.front() {
        let is_new = turns.last() != Some(&launch.job);
        let ms = if is_new { 200 } else { 10 };
        turns.extend(is_new.then_some(launch.job));
        w.pass_ms(ms);
        w.finish_one(1000 * ms, ok());
    }
    w.pass_ms(1000);
    assert!(jobs.iter().all(|job| w.node(1).job(*job).unwrap().state == JobState::Succeeded));
    assert!(turns.len() < 60, "{} workers for 400 tasks", turns.len());
    assert!(jobs.iter().all(|job| turns[..8].contains(job)), "they still share the slot");
}

#[test]
fn a_job_with_workers_leaves_its_slots_to_a_task_that_needs_them_all() {
    let (mut w, mut calls, mut wide) = (World::new(1, 2), spec(10_000), spec(1));
    calls.steps[0].program = Program::Worker { argv: vec!["python".into()], args: Vec::new() };
    wide.steps[0].resources.cpus = 2;
    w.submit(1, calls);
    // A slow first call makes the turn last beyond the second in which others leave room.
    w.pass_ms(4_000);
    let wide = w.submit(1, wide);
    let began = (0..300).any(|_| {
        w.finish_one(1_000_000, ok());
        w.pass_ms(10);
        w.launched.iter().any(|(_, launch)| launch.job == wide)
    });
    assert!(began);
}

/// Each task of another job on the GPU ends the worker, which then loads its model again.
#[test]
fn a_worker_keeps_its_gpu_for_as_long_as_its_start_took() {
    for (slots, other_has_worker, owner) in
        [(1, false, 1), (3, false, 1), (3, false, 2), (3, true, 2)]
    {
        let mut node = config(1, slots);
        node.has.gpu_percent = 100;
        let (mut w, mut other) = (World::with_configs(vec![node, config(2, 0)]), spec(300));
        other.steps[0].resources.gpu_percent = 100;
        let mut calls = other.clone();
        calls.steps[0].program = Program::Worker { argv: vec!["python".into()], args: Vec::new() };
        if other_has_worker {
            other = calls.clone();
        }
        other.steps[0].resources.cpus = slots;
        let jobs = [w.submit(1, other), w.submit(owner, calls)];
        let mut turns = Vec::new();
        while let Some((_, launch)) = w.launched.front() {
            let is_new = turns.last() != Some(&launch.job);
            let loads = is_new && (other_has_worker || launch.job == jobs[1]);
            let ms = if loads { 31_000 } else { 1000 };
            turns.extend(is_new.then_some(launch.job));
            w.pass_ms(ms);
            w.finish_one(1000 * ms, ok());
        }
        w.pass_ms(1000);
        assert!(jobs.iter().all(|job| w.node(1).job(*job).unwrap().state == JobState::Succeeded));
        let starts = turns.iter().filter(|job| **job == jobs[1]).count();
        assert!((3..=11).contains(&starts), "{starts} starts: {slots} slots, owner {owner}");
    }
}

/// Such a job has no task queued when one ends, and the job that has waited has one.
#[test]
fn a_job_with_long_tasks_gets_what_its_priority_and_its_share_say() {
    let cases = [(100, 4, 1), (100, 4, 2), (0, 1, 1), (0, 1, 2)];
    for ((gpu_percent, slots, owner), at_once) in
        cases.into_iter().flat_map(|c| [(c, None), (c, Some(1))])
    {
        let order = |priority, second_ms| {
            let mut node = config(1, slots);
            node.has.gpu_percent = 100;
            let (mut w, mut spec) = (World::with_configs(vec![node, config(2, 0)]), spec(30));
            spec.steps[0].resources.gpu_percent = gpu_percent;
            w.submit(1, spec.clone());
            spec.limits.get_or_insert_default().at_once = at_once;
            let second = w.submit(owner, JobSpec { priority, ..spec });
            let mut order = String::new();
            while let Some((_, launch)) = w.launched.front() {
                let (ms, sign) = if launch.job == second { (second_ms, 'b') } else { (9000, 'a') };
                order.push(sign);
                w.pass_ms(ms);
                w.finish_one(1000 * ms, ok());
                w.pass_ms(100);
            }
            assert_eq!(order.len(), 60);
            order
        };
        let (urgent, shorter) = (order(10, 3000), order(0, 1500));
        assert!(urgent.contains(&"b".repeat(30)), "{urgent}: {slots} slots, owner {owner}");
        let others = shorter.trim_end_matches('a').matches('a').count();
        assert!((3..=7).contains(&others), "{shorter}: {slots} slots, owner {owner}");
    }
}

#[test]
fn others_get_the_gpu_in_the_pauses_of_a_job_with_a_delay() {
    let mut node = config(1, 2);
    node.has.gpu_percent = 100;
    let (mut w, mut spec) = (World::with_configs(vec![node]), spec(100));
    spec.steps[0].resources.gpu_percent = 100;
    let mut urgent = JobSpec { priority: 1, ..spec.clone() };
    urgent.limits.get_or_insert_default().delay_ms = 200;
    w.submit(1, urgent);
    let other = w.submit(1, spec);
    for _ in 0..500 {
        w.pass_ms(10);
        w.finish_one(10_000, ok());
    }
    assert_eq!(w.executed.keys().filter(|(job, _)| *job == other).count(), 100);
}

#[test]
fn short_tasks_do_not_wait_behind_a_long_one() {
    let mut w = World::new(1, 2);
    w.submit(1, spec(1));
    let (_, long) = w.launched.pop_front().unwrap();
    let job = w.submit(1, spec(500));
    for _ in 0..1000 {
        let Some((_, launch)) = w.launched.front() else { break };
        assert_ne!(launch.slot, long.slot);
        w.finish_one(1000, ok());
        w.pass_ms(1);
    }
    w.pass_ms(1000);
    assert_eq!(w.node(1).job(job).unwrap().state, JobState::Succeeded);
}

#[test]
fn a_job_of_higher_priority_gets_the_next_free_slots() {
    let mut w = World::new(2, 2);
    let many = w.submit(1, spec(500));
    for _ in 0..20 {
        w.finish_one(400_000, ok());
    }
    let urgent = w.submit(1, JobSpec { priority: 2, ..spec(3) });
    let mut others = 0;
    while w.node(1).job(urgent).unwrap().state == JobState::Active && w.finish_one(400_000, ok()) {
        others += 1;
    }
    assert!(others < 40, "{others} tasks ended first");
    assert_eq!(w.node(1).job(many).unwrap().state, JobState::Active);
}

#[test]
fn an_owner_whose_results_are_all_final_waits_for_no_copies() {
    let mut w = World::new(3, 2);
    let job = w.submit(1, spec(300));
    w.run_all(2000);
    w.pass_ms(10_000);
    assert_eq!(w.node(1).job(job).unwrap().counts.finals, 300);
    // Replicas ack pins, too: an owner that took these for results looked for more copies of them for ever.
    for _ in 0..100 {
        w.pass_ms(100);
        let due = w.node(1).poll_timeout().map(|d| d.reason);
        assert_ne!(due, Some("pin with fewer copies"));
    }
}

#[test]
fn a_million_tasks_cost_a_few_messages() {
    let mut w = World::new(2, 2);
    let before = w.messages;
    let job = w.submit(1, spec(1_000_000));
    w.run_all(1);
    w.pass_ms(10_000);
    assert_eq!(w.node(1).job(job).unwrap().counts.finals, 1_000_000);
    assert!(w.executed.values().all(|n| *n == 1));
    assert!(w.messages - before < 3000, "{} messages", w.messages - before);
}

#[test]
fn all_nodes_die_at_once_and_the_job_ends_after_their_return() {
    let mut w = World::new(3, 2);
    let job = w.submit(2, spec(60));
    for _ in 0..10 {
        w.finish_one(50_000, ok());
    }
    (1..=3).for_each(|n| w.kill(n));
    (1..=3).for_each(|n| w.restart(n, 2));
    w.pass_ms(15_000);
    w.run_all(50_000);
    w.pass_ms(20_000);
    assert_eq!(w.node(2).job(job).unwrap().counts.finals, 60);
}

#[test]
fn cancel_reaches_everyone_and_starts_nothing_more() {
    use filch_core::Input;
    use filch_core::io::ClientId;
    let mut w = World::new(3, 1);
    let job = w.submit(1, spec(100));
    w.finish_one(500_000, ok());
    w.input(id(2), Input::Revoke { client: ClientId(99), job, delete: false });
    w.pass_ms(3000);
    assert!(w.launched.is_empty(), "running tasks were stopped");
    let before: u32 = w.executed.values().sum();
    w.run_all(1000);
    assert_eq!(w.executed.values().sum::<u32>(), before);
    for n in 1..=3 {
        assert_eq!(w.node(n).job(job).unwrap().state, JobState::Cancelled, "node {n}");
    }
    w.input(id(3), Input::Revoke { client: ClientId(100), job, delete: true });
    w.pass_ms(20_000);
    for n in 1..=3 {
        assert!(w.node(n).job(job).is_none(), "node {n}");
    }
}

/// Their results were still gathered for a batch.
#[test]
fn tasks_that_ended_just_before_a_cancel_count() {
    use filch_core::Input;
    use filch_core::io::ClientId;
    for nodes in [1, 3, 5] {
        let mut w = World::new(nodes, 1);
        let job = w.submit(1, spec(1000));
        w.pass_ms(500);
        (0..20).for_each(|_| assert!(w.finish_one(200_000, ok())));
        let ended = w.executed.len() as u64;
        w.input(id(1), Input::Revoke { client: ClientId(99), job, delete: false });
        w.pass_ms(3000);
        let view = w.node(1).job(job).unwrap();
        assert_eq!(
            (view.state, view.counts.succeeded),
            (JobState::Cancelled, ended),
            "{nodes} nodes"
        );
    }
}

#[test]
fn long_tasks_spread_over_all_slots_and_run_once() {
    let mut w = World::new(4, 2);
    w.submit(1, spec(8));
    w.pass_ms(5000);
    assert_eq!(w.launched.len(), 8, "eight slots, eight tasks");
    w.pass_ms(120_000);
    assert_eq!(w.launched.len(), 8, "a task longer than many leases runs once");
}

#[test]
fn a_replica_that_runs_nothing_notices_a_silent_steward_as_soon_as_a_worker() {
    let mut w = World::new(3, 0);
    w.pass_ms(12_000);
    w.submit(1, spec(10));
    for n in 2..=3 {
        w.cut.extend([(id(1), id(n)), (id(n), id(1))]);
    }
    // A heartbeat, then the patience with silence: not the pause between probes of members that share nothing.
    w.pass_ms(6_000);
    assert!(w.events.iter().any(|(n, e)| *n != id(1) && matches!(e, Event::Steward(..))));
}

#[test]
fn jobs_that_were_deleted_do_not_keep_others_from_the_slots() {
    use filch_core::Input;
    use filch_core::io::ClientId;
    let mut w = World::new(1, 1);
    for _ in 0..70 {
        let job = w.submit(1, spec(1_000));
        w.input(id(1), Input::Revoke { client: ClientId(900), job, delete: true });
    }
    let last = w.submit(1, spec(5));
    w.run_all(1_000);
    assert_eq!(w.node(1).job(last).unwrap().counts.succeeded, 5);
}
