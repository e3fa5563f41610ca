//! A machine that slept, and a replica without room: what a node does, and says, until it knows more.

use filch_core::Input;
use filch_core::io::ClientId;
use filch_core::view::{Missing, Winner};
use filch_types::ranges::Range;
use filch_types::wire::JobState;

use crate::common::{World, config, id, ok, spec};

/// A job of three nodes with two slots each, in the middle of which node 1, its owner and steward, stands still for a minute.
fn slept() -> (World, filch_types::JobId) {
    let mut w = World::new(3, 2);
    let job = w.submit(1, spec(60));
    for _ in 0..20 {
        w.finish_one(100_000, ok());
        w.pass_ms(50);
    }
    assert!(w.node(1).queued() > 0, "something is queued at the one that will sleep");
    w.sleep(1);
    w.pass_ms(20_000);
    for _ in 0..10 {
        // Who found nothing asks again after two seconds at the latest.
        w.run_all(100_000);
        w.pass_ms(3_000);
    }
    (w, job)
}

/// P8: a cut-off worker starts nothing new. What it had queued was done by others while it slept.
#[test]
fn who_slept_starts_nothing_before_it_heard_a_steward() {
    let (mut w, job) = slept();
    assert_eq!(w.node(2).job(job).unwrap().state, JobState::Succeeded, "the others went on");
    let before = w.launches;
    w.wake(1);
    w.pass_ms(20_000);
    assert_eq!(w.launches, before, "the job was over");
    assert_eq!(w.node(1).job(job).unwrap().state, JobState::Succeeded);
    assert_eq!(w.node(1).queued(), 0);
}

/// Alone with its job nobody can have taken over: it goes on at once.
#[test]
fn a_job_of_one_node_goes_on_at_once_after_a_sleep() {
    let mut w = World::new(1, 2);
    let job = w.submit(1, spec(60));
    for _ in 0..10 {
        w.finish_one(100_000, ok());
        w.pass_ms(50);
    }
    w.sleep(1);
    w.pass_ms(60_000);
    w.wake(1);
    w.finish_one(100_000, ok());
    w.finish_one(100_000, ok());
    w.pass_ms(100);
    assert_eq!(w.launched.len(), 2, "both slots go on");
    w.run_all(100_000);
    assert_eq!(w.node(1).job(job).unwrap().counts.finals, 60);
    assert!(w.executed.values().all(|n| *n == 1));
}

#[test]
fn the_owner_says_whose_disk_keeps_results_from_becoming_final() {
    let mut w = World::new(2, 1);
    let job = w.submit(1, spec(2));
    assert_eq!(w.node(1).job(job).unwrap().delay, None);
    w.full.insert(id(2));
    w.finish_one(100_000, ok());
    w.finish_one(100_000, ok());
    w.pass_ms(3_000);
    let view = w.node(1).job(job).unwrap();
    assert_eq!(
        (view.state, view.counts.succeeded, view.counts.finals),
        (JobState::Succeeded, 2, 0)
    );
    let delay = view.delay.expect("it says why");
    assert_eq!((delay.copies, delay.missing), (2, vec![(id(2), Missing::DiskFull)]));
    assert_eq!(w.node(2).job(job).unwrap().delay, None, "only the owner knows");
    // A submit does not wait for a copy on that disk.
    let next = w.submit(1, spec(1));
    w.pass_ms(100);
    assert_eq!(w.accepted(next), Some(vec![id(1)]));
    w.full.clear();
    w.pass_ms(20_000);
    let view = w.node(1).job(job).unwrap();
    assert_eq!((view.counts.finals, view.delay), (2, None));
}

/// A finished job of three nodes. Its owner has lost all facts, is back alone, and has run the tasks again.
fn run_again_after_damage() -> (World, filch_types::JobId, Vec<Winner>) {
    let mut w = World::new(3, 1);
    let job = w.submit(1, spec(6));
    w.run_all(100_000);
    w.pass_ms(10_000);
    let first = w.node(1).winners(job, Range::new(0, 6), 6);
    assert!(first.iter().all(|w| w.is_final));
    (1..=3).for_each(|n| w.kill(n));
    w.restart_damaged(1, 1);
    w.pass_ms(20_000);
    w.run_all(100_000);
    w.pass_ms(120_000);
    let counts = w.node(1).job(job).unwrap().counts;
    assert_eq!((counts.succeeded, counts.finals), (6, 0));
    (w, job, first)
}

/// S5: what was final before the damage stays so.
#[test]
fn an_owner_that_has_lost_records_makes_nothing_final_before_it_has_met_all_keepers() {
    let (mut w, job, first) = run_again_after_damage();
    let mut awaited = w.node(1).job(job).unwrap().delay.expect("it says why").uncompared;
    awaited.sort();
    assert_eq!(awaited, [id(2), id(3)]);
    for n in [2, 3] {
        assert!(w.node(1).may_have_lost_pins());
        w.restart(n, 1);
        w.pass_ms(20_000);
    }
    for n in 1..=3 {
        assert_eq!(w.node(n).winners(job, Range::new(0, 6), 6), first, "node {n}");
    }
    assert_eq!(w.node(1).job(job).unwrap().delay, None);
    assert!(!w.node(1).may_have_lost_pins());
}

/// Else the next start would be an ordinary one, before the jobs have come back.
#[test]
fn a_loss_is_not_over_before_another_node_was_met() {
    let mut w = World::new(2, 1);
    (1..=2).for_each(|n| w.kill(n));
    w.restart_damaged(1, 1);
    w.pass_ms(120_000);
    assert!(w.node(1).may_have_lost_pins());
    w.restart(2, 1);
    w.pass_ms(5_000);
    assert!(!w.node(1).may_have_lost_pins());
}

#[test]
fn an_owner_that_has_lost_records_does_not_wait_for_ever() {
    let (mut w, job, _) = run_again_after_damage();
    w.pass(config(1, 1).timing.absence);
    assert_eq!(w.node(1).job(job).unwrap().counts.finals, 6);
}

/// Else `filch retry` runs a task again whose success is on the other disk only.
#[test]
fn p10_after_its_own_cancel_a_node_asks_for_what_did_not_fit_a_while_ago() {
    for was_full in [false, true] {
        let mut w = World::new(2, 1);
        let job = w.submit(1, spec(4));
        if was_full {
            w.input(id(1), Input::DiskFull { tasks_fit: true });
        }
        w.pass_ms(30_000);
        assert!(!w.node(1).disk_is_full());
        w.sleep(2);
        w.input(id(1), Input::Revoke { client: ClientId(99), job, delete: false });
        assert_eq!(w.node(1).job(job).unwrap().behind, was_full);
        w.wake(2);
        w.pass_ms(30_000);
        assert!(!w.node(1).job(job).unwrap().behind);
    }
}

#[test]
fn the_owner_says_who_is_gone_while_it_waits_for_them() {
    let mut w = World::new(2, 1);
    let job = w.submit(1, spec(2));
    w.kill(2);
    w.pass_ms(1_000);
    w.finish_one(100_000, ok());
    w.pass_ms(4_000);
    let delay = w.node(1).job(job).unwrap().delay.expect("it says why");
    assert_eq!(delay.missing, vec![(id(2), Missing::Unreachable)]);
}
