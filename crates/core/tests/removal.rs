//! Nodes that keep a job are removed from the cluster (P12).

use filch_core::io::ClientId;
use filch_core::view::Role;
use filch_core::{Input, Reply};
use filch_types::jobs::Wanted;
use filch_types::wire::JobState;
use filch_types::{BlobId, BlobRef, JobId, NodeId};

use crate::common::*;

/// Tells all nodes that are there of these removals.
fn tell(w: &mut World, removed: &[NodeId]) {
    for n in Vec::from_iter(w.nodes.keys().copied()) {
        w.input(n, Input::PutOut { all: removed.to_vec(), removed: removed.to_vec() });
    }
}

/// Returns the copies that any keeper counts.
fn counted(w: &World, job: JobId) -> Vec<NodeId> {
    let views = w.nodes.iter().filter(|(n, _)| !w.down.contains(n)).filter_map(|n| n.1.job(job));
    let holders = views.filter(|v| v.role == Role::Replica).flat_map(|v| v.holders);
    let mut all = Vec::from_iter(holders.map(|(node, _)| node));
    all.sort();
    all.dedup();
    all
}

/// Removes the oldest keeper of a finished job again and again, each time as soon as it has three copies.
#[test]
fn removed_keepers_use_up_no_places() {
    let times = 20;
    let mut w = World::new(times + 3, 2);
    let job = w.submit(1, spec(6));
    w.run_all(1000);
    w.pass_ms(10_000);
    let mut keepers = counted(&w, job);
    for n in 0..usize::from(times) {
        w.kill(keepers[n].0[0]);
        tell(&mut w, &keepers[..=n]);
        let new = (0..1200).find_map(|_| {
            w.pass_ms(100);
            counted(&w, job).into_iter().find(|node| !keepers.contains(node))
        });
        keepers.push(new.unwrap_or_else(|| panic!("keeper {n} is not replaced")));
    }
    for node in counted(&w, job) {
        w.kill(node.0[0]);
        w.restart(node.0[0], 2);
        tell(&mut w, &keepers[..times.into()]);
    }
    w.pass_ms(30_000);
    let last = counted(&w, job);
    assert_eq!(last.len(), 3);
    assert!(last.iter().all(|n| w.nodes[n].job(job).unwrap().state == JobState::Succeeded));
}

#[test]
fn a_keeper_that_lags_does_not_cancel_what_a_removed_owner_has_finished() {
    let mut w = World::new(3, 2);
    let job = w.submit(1, spec(6));
    w.kill(3);
    for _ in 0..2 {
        w.run_all(1000);
        w.pass_ms(10_000);
    }
    assert_eq!(w.node(2).job(job).unwrap().state, JobState::Succeeded);
    w.kill(1);
    w.restart(3, 2);
    tell(&mut w, &[id(1)]);
    for _ in 0..200 {
        assert_ne!(w.node(3).job(job).unwrap().state, JobState::Cancelled);
        w.pass_ms(100);
    }
    assert_eq!(w.node(3).job(job).unwrap().state, JobState::Succeeded);
}

#[test]
fn what_a_removed_owner_has_not_finished_is_cancelled() {
    for nodes in [2, 3] {
        let mut w = World::new(nodes, 2);
        let job = w.submit(1, spec(60));
        w.kill(1);
        tell(&mut w, &[id(1)]);
        w.pass_ms(10_000);
        assert_eq!(w.node(2).job(job).unwrap().state, JobState::Cancelled);
        assert!(w.launched.is_empty());
    }
}

/// Removes the owner of a finished job. Returns its keepers that are left, and the node that has just begun to keep it.
fn replaced_owner() -> (World, JobId, Vec<NodeId>, NodeId) {
    let mut w = World::new(5, 2);
    let job = w.submit(1, spec(6));
    while w.finish_one(1000, left_a_file()) {
        w.pass_ms(300);
    }
    w.pass_ms(10_000);
    w.starved = w.nodes.keys().copied().collect();
    w.kill(1);
    tell(&mut w, &[id(1)]);
    let old = counted(&w, job);
    let new = (0..60_000).find_map(|_| {
        w.pass_ms(1);
        w.nodes[&old[0]].job(job)?.replicas.get(3).copied()
    });
    assert_eq!(counted(&w, job), old, "it lacks the results");
    w.starved.retain(|n| Some(*n) == new);
    (w, job, old, new.unwrap())
}

#[test]
fn a_new_keeper_without_room_for_the_results_is_replaced() {
    let (mut w, job, _, new) = replaced_owner();
    for _ in 0..80 {
        w.input(new, Input::DiskFull { tasks_fit: true });
        w.pass_ms(5000);
        assert!(!counted(&w, job).contains(&new));
    }
    let copies =
        w.nodes.values().skip(1).filter(|n| n.job(job).is_some_and(|v| v.counts.finals == 6));
    assert_eq!(copies.count(), 3);
}

#[test]
fn a_new_keeper_that_is_left_alone_runs_nothing_of_a_removed_owner() {
    let (mut w, _, old, _) = replaced_owner();
    old.iter().for_each(|n| w.kill(n.0[0]));
    let before = w.launches;
    w.pass_ms(60_000);
    assert_eq!(w.launches, before);
}

#[test]
fn a_keeper_without_the_results_is_no_second_copy() {
    for lags in [false, true] {
        let mut w = World::new(2, 2);
        w.starved.extend(lags.then_some(id(2)));
        let job = w.submit(1, spec(1));
        w.finish_one(1000, left_a_file());
        w.pass_ms(2000);
        w.input(id(2), Input::Find { client: ClientId(99), wanted: Wanted::list(None, None, 9) });
        let Some((_, Reply::Found(found))) = w.replies.last() else { panic!("no answer") };
        assert_eq!(found.only_at, Vec::from_iter(lags.then_some((job, id(1)))));
    }
}

#[test]
fn a_keeper_that_fetches_damaged_results_again_is_no_second_copy() {
    let mut w = World::new(2, 2);
    let job = w.submit(1, spec(1));
    w.finish_one(1000, left_a_file());
    w.pass_ms(2000);
    w.starved.insert(id(2));
    let blob = BlobRef { id: BlobId([5; 32]), len: 9000 };
    let lost = w.facts.keys().map(|(_, fact)| (*fact, vec![blob])).collect();
    w.input(id(2), Input::ResultsLost(job, lost));
    w.input(id(2), Input::Find { client: ClientId(99), wanted: Wanted::list(None, None, 9) });
    let Some((_, Reply::Found(found))) = w.replies.last() else { panic!("no answer") };
    assert_eq!(found.only_at, [(job, id(1))]);
}
