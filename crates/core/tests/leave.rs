//! A node that needs room gives up its own copies of finished jobs; others keep theirs (P12).

use filch_core::io::ClientId;
use filch_core::view::Role;
use filch_core::{Input, Reply};
use filch_types::wire::JobState;
use filch_types::{JobId, JobSpec, Load, NodeId, Outcome, TaskOutput};

use crate::common::*;

/// Has a node ask for the room twice: at first it may have to see whether the others are there.
fn leaves(w: &mut World, n: u8, job: JobId) -> bool {
    leaves_now(w, n, job) || leaves_now(w, n, job)
}

fn leaves_now(w: &mut World, n: u8, job: JobId) -> bool {
    let before = w.replies.len();
    w.input(id(n), Input::Leave { client: ClientId(90 + u64::from(n)), job });
    // The first of R may have to answer.
    w.pass_ms(100);
    match &w.replies[before..] {
        [(_, Reply::Revoked(_))] => true,
        [(_, Reply::Refused(_))] => false,
        other => panic!("{other:?}"),
    }
}

/// Returns the nodes that hold the job, as each of them says of itself.
fn keepers(w: &World, job: JobId) -> Vec<NodeId> {
    let keeps = |n: &NodeId| {
        let view = w.nodes[n].job(job).filter(|v| v.role == Role::Replica);
        !w.down.contains(n) && view.is_some_and(|v| v.holders.iter().any(|(holder, _)| holder == n))
    };
    w.nodes.keys().copied().filter(keeps).collect()
}

fn done(nodes: u8) -> (World, JobId) {
    let mut w = World::new(nodes, 2);
    let job = w.submit(1, spec(6));
    w.run_all(1000);
    w.pass_ms(10_000);
    (w, job)
}

#[test]
fn a_copy_goes_from_one_node_only_and_another_node_replaces_it() {
    let (mut w, job) = done(5);
    let before = keepers(&w, job);
    assert_eq!((before.len(), before[0]), (3, id(1)));
    assert!(leaves(&mut w, 1, job));
    assert_eq!(keepers(&w, job), before[1..]);
    let seen = w.node(1).job(job).expect("it knows who keeps it");
    assert_eq!((seen.state.is_over(), seen.counts.succeeded), (true, 6));
    assert!(!seen.replicas.contains(&id(1)));
    // Reading it brings no copy back.
    w.input(id(1), Input::Watch(job));
    // Repairs give it to a node that had none, not back to the one without room.
    w.pass_ms(400_000);
    let after = keepers(&w, job);
    assert!(after.len() == 3 && !after.contains(&id(1)), "{after:?}");
}

#[test]
fn the_copy_of_a_removed_node_is_replaced_at_once_and_that_of_an_absent_one_later() {
    let (mut w, job) = done(6);
    let number = |node: NodeId| (1..=6).find(|n| id(*n) == node).unwrap();
    let removed = keepers(&w, job)[1];
    for n in (1..=6).map(id).filter(|n| *n != removed) {
        w.input(n, Input::PutOut { all: vec![removed], removed: vec![removed] });
    }
    assert_eq!(w.node(1).job(job).unwrap().holders.len(), 2, "before its silence is noticed");
    w.kill(number(removed));
    w.pass_ms(30_000);
    let after = keepers(&w, job);
    assert_eq!(after.len(), 3);
    w.kill(number(after[2]));
    w.pass_ms(60_000);
    assert_eq!(keepers(&w, job), after[..2]);
}

#[test]
fn a_keeper_that_is_back_and_one_that_has_come_meanwhile_count_each_other() {
    let mut w = World::new(4, 2);
    w.kill(4);
    w.pass_ms(10_000);
    let job = w.submit(1, spec(6));
    w.run_all(1000);
    w.pass_ms(10_000);
    w.kill(3);
    w.restart(4, 2);
    let put_out = |w: &mut World, at: u8, nodes: &[u8]| {
        let all = Vec::from_iter(nodes.iter().copied().map(id));
        w.input(id(at), Input::PutOut { removed: all.clone(), all });
    };
    w.kill(1);
    [2, 4].into_iter().for_each(|n| put_out(&mut w, n, &[1]));
    w.pass_ms(60_000);
    w.kill(2);
    put_out(&mut w, 4, &[1, 2]);
    w.pass_ms(60_000);
    w.restart(3, 2);
    put_out(&mut w, 3, &[1, 2]);
    w.pass_ms(60_000);
    assert_eq!([3, 4].map(|n| w.node(n).job(job).unwrap().holders.len()), [2, 2]);
}

#[test]
fn a_cancelled_job_is_left_to_others_too() {
    for (ended, leaver) in [(0, 1), (0, 3), (2, 1), (2, 3)] {
        let mut w = World::new(3, 2);
        let job = w.submit(1, spec(20));
        w.pass_ms(1000);
        (0..ended)
            .for_each(|_| assert!(w.finish_one(1000, Outcome::Success(TaskOutput::default()))));
        w.pass_ms(1000);
        w.input(id(2), Input::Revoke { client: ClientId(7), job, delete: false });
        w.run_all(1000);
        w.pass_ms(10_000);
        assert_eq!(w.node(1).job(job).unwrap().state, JobState::Cancelled);
        assert!(leaves(&mut w, leaver, job), "{ended} {leaver}");
        w.pass_ms(400_000);
        assert!(keepers(&w, job).len() == 2 && !keepers(&w, job).contains(&id(leaver)));
    }
}

/// Lets a node say that so much of its disk of 1,000 MB is free.
fn has_free(w: &mut World, n: u8, megabytes: u64) {
    let load = Load { disk: 1000 << 20, disk_free: megabytes << 20, ..Load::default() };
    w.input(id(n), Input::Load(load));
}

#[test]
fn a_finished_job_gets_another_copy_only_where_there_is_room_to_spare() {
    let (mut w, job) = done(4);
    let before = keepers(&w, job);
    let other = (1..=4).find(|n| !before.contains(&id(*n))).expect("three keep it");
    has_free(&mut w, other, 150);
    w.pass_ms(60_000);
    assert!(leaves(&mut w, 1, job));
    w.pass_ms(400_000);
    assert_eq!(keepers(&w, job), before[1..]);
    has_free(&mut w, other, 250);
    w.pass_ms(400_000);
    assert!(keepers(&w, job).contains(&id(other)));
}

#[test]
fn members_leave_one_after_the_other_and_the_last_copy_stays() {
    let (mut w, job) = done(2);
    assert!(leaves(&mut w, 1, job) && !leaves(&mut w, 2, job));
    w.pass_ms(400_000);
    assert_eq!(keepers(&w, job), [id(2)]);
}

#[test]
fn a_keeper_that_is_away_counts_until_it_has_left_or_is_removed() {
    let (mut w, job) = done(2);
    w.kill(2);
    w.pass_ms(400_000);
    assert!(!w.node(1).other_keepers(job).unwrap().is_empty() && !leaves(&mut w, 1, job));
    w.kill(1);
    w.restart(1, 2);
    assert!(!w.node(1).other_keepers(job).unwrap().is_empty(), "it has heard nobody yet");
    w.restart(2, 2);
    has_free(&mut w, 2, 150);
    for _ in 0..200 {
        w.pass_ms(100);
        assert!(!w.node(1).other_keepers(job).unwrap().is_empty());
    }
    assert!(leaves(&mut w, 1, job) && w.node(2).other_keepers(job).unwrap().is_empty());
    // Who has left is not on disk, but is found out.
    w.kill(2);
    w.restart(2, 2);
    w.pass_ms(20_000);
    assert!(!leaves(&mut w, 2, job) && w.node(2).other_keepers(job).unwrap().is_empty());

    let (mut w, job) = done(2);
    w.input(id(1), Input::PutOut { all: vec![id(2)], removed: vec![id(2)] });
    assert!(w.node(1).other_keepers(job).unwrap().is_empty());
}

#[test]
fn a_member_without_room_for_the_inputs_is_no_keeper_after_a_restart_either() {
    let mut w = World::new(2, 2);
    let job = w.submit(1, JobSpec { closure_blobs: 1, closure_bytes: 10, ..spec(6) });
    w.run_all(1000);
    w.pass_ms(10_000);
    assert!(leaves(&mut w, 2, job));
    w.small.insert(id(2));
    [1, 2].into_iter().for_each(|n| w.kill(n));
    [2, 1].into_iter().for_each(|n| w.restart(n, 2));
    has_free(&mut w, 2, 150);
    w.pass_ms(60_000);
    // It knows the job now, and this one has forgotten what it has answered.
    w.kill(1);
    w.restart(1, 2);
    w.pass_ms(60_000);
    assert!(!leaves(&mut w, 1, job));
    assert_eq!(w.node(1).other_keepers(job), Some([].into()));
}

#[test]
fn one_that_is_not_the_first_leaves_if_the_first_one_stays() {
    let (mut w, job) = done(3);
    assert!(leaves(&mut w, 3, job));
    assert_eq!(keepers(&w, job), [id(1), id(2)]);
    // Both at once: one of them stays.
    for n in [1, 2] {
        w.input(id(n), Input::Leave { client: ClientId(n.into()), job });
    }
    w.pass_ms(1000);
    assert_eq!(keepers(&w, job).len(), 1);
}

#[test]
fn after_a_restart_members_leave_as_before() {
    let (mut w, job) = done(3);
    assert!(leaves(&mut w, 1, job));
    (1..=3).for_each(|n| w.kill(n));
    (1..=3).for_each(|n| w.restart(n, 2));
    w.pass_ms(20_000);
    let before = keepers(&w, job).len();
    assert!(leaves(&mut w, 2, job), "{:?}", keepers(&w, job));
    assert_eq!(keepers(&w, job).len(), before - 1);
}

#[test]
fn who_did_not_hear_that_a_member_left_is_told() {
    let (mut w, job) = done(3);
    w.cut.insert((id(1), id(2)));
    assert!(leaves(&mut w, 1, job));
    assert!(w.node(2).job(job).unwrap().replicas.contains(&id(1)));
    w.cut.clear();
    w.kill(2);
    w.restart(2, 2);
    w.pass_ms(20_000);
    assert!(!w.node(2).job(job).unwrap().replicas.contains(&id(1)));
    assert_eq!(keepers(&w, job), [id(2), id(3)]);
}

#[test]
fn a_job_goes_on_where_it_is_and_alone_nobody_leaves() {
    let mut w = World::new(3, 2);
    let job = w.submit(1, spec(6));
    assert!(!leaves(&mut w, 1, job), "it has not ended");
    w.run_all(1000);
    w.pass_ms(10_000);
    w.kill(2);
    w.kill(3);
    w.pass_ms(10_000);
    assert!(!leaves(&mut w, 1, job), "nobody else is there");
    assert_eq!(keepers(&w, job), [id(1)]);
}

#[test]
fn a_lost_copy_goes_to_no_node_that_is_too_small_for_the_results() {
    let mut w = World::new(4, 2);
    let job = w.submit(1, spec(1));
    w.finish_one(1000, printed(filch_types::BlobId([7; 32]), 600 << 20));
    w.pass_ms(10_000);
    let spare = (1..=4).find(|n| !keepers(&w, job).contains(&id(*n))).unwrap();
    w.kill(1);
    for (free, copies) in [(500, 2), (900, 3)] {
        has_free(&mut w, spare, free);
        w.pass_ms(400_000);
        assert_eq!(keepers(&w, job).len(), copies, "{free} MB");
    }
}

#[test]
fn keepers_without_room_for_the_results_leave_once_these_are_final_elsewhere() {
    for small in [&[3][..], &[2, 3]] {
        let mut w = World::new(3, 2);
        w.small.extend(small.iter().copied().map(id));
        let job = w.submit(1, spec(2));
        assert!(w.finish_one(1000, left_a_file()));
        w.pass_ms(120_000);
        assert_eq!(keepers(&w, job).len(), 3, "it still runs");
        assert!(w.finish_one(1000, left_a_file()));
        w.pass_ms(120_000);
        assert_eq!(keepers(&w, job), [id(1), id(2)][..3 - small.len()]);
        let view = w.node(1).job(job).unwrap();
        assert_eq!((view.counts.finals, view.holders.len()), (2, 3 - small.len()));
    }
}

#[test]
fn an_owner_without_room_for_the_results_lets_another_node_hand_out_the_tasks() {
    let mut w = World::new(3, 2);
    let mut one_by_one = spec(4);
    one_by_one.limits.get_or_insert_default().at_once = Some(1);
    let job = w.submit(1, one_by_one);
    w.small.insert(id(1));
    let go_on = |w: &mut World| {
        for _ in 0..30 {
            w.small
                .clone()
                .into_iter()
                .for_each(|n| w.input(n, Input::DiskFull { tasks_fit: false }));
            w.finish_one(1000, left_a_file());
            w.pass_ms(3000);
        }
    };
    go_on(&mut w);
    assert_eq!(w.node(2).job(job).unwrap().counts.succeeded, 4);
    assert!(w.node(1).job(job).unwrap().counts.finals < 4);
    w.small.clear();
    go_on(&mut w);
    assert_eq!(w.node(1).job(job).unwrap().counts.finals, 4);
    assert!(w.executed.values().all(|times| *times == 1), "{:?}", w.executed);
}

#[test]
fn only_a_common_limit_keeps_a_later_part_with_an_owner_without_room() {
    for at_once in [None, Some(2)] {
        let (mut w, first) = done(3);
        let mut part = spec(12);
        let limits = part.limits.get_or_insert_default();
        (limits.with, limits.at_once) = (Some(first), at_once);
        let job = w.submit(1, part);
        w.small.insert(id(1));
        for _ in 0..4 {
            w.input(id(1), Input::DiskFull { tasks_fit: false });
            w.finish_one(1000, left_a_file());
            w.pass_ms(3000);
        }
        assert_eq!(w.node(2).job(job).unwrap().steward == id(1), at_once.is_some());
    }
}

#[test]
fn a_steward_without_room_for_the_results_makes_way_and_the_job_goes_on() {
    let mut w = World::new(3, 2);
    let mut one_by_one = spec(4);
    one_by_one.limits.get_or_insert_default().at_once = Some(1);
    let job = w.submit(1, one_by_one);
    w.kill(1);
    w.pass_ms(20_000);
    w.restart(1, 2);
    w.pass_ms(20_000);
    assert_ne!(w.node(1).job(job).unwrap().steward, id(1));
    w.small.extend([id(2), id(3)]);
    for _ in 0..100 {
        (2..=3).for_each(|n| w.input(id(n), Input::DiskFull { tasks_fit: false }));
        w.finish_one(1000, left_a_file());
        w.pass_ms(3000);
    }
    assert_eq!(w.node(1).job(job).unwrap().counts.finals, 4);
    assert_eq!(keepers(&w, job), [id(1)]);
}
