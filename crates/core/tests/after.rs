//! Jobs that wait for other jobs.

use filch_core::Input;
use filch_core::io::ClientId;
use filch_core::view::JobView;
use filch_types::wire::JobState;
use filch_types::{JobId, JobSpec, NodeId};

use crate::common::{World, failed, id, spec};

/// Returns the view of a living node that keeps the job.
fn seen(w: &World, job: JobId) -> JobView {
    let keepers: Vec<NodeId> = w.accepted(job).expect("accepted");
    let keeper = keepers.iter().find(|k| !w.down.contains(k)).expect("one lives");
    w.nodes[keeper].job(job).expect("kept")
}

/// Submits two jobs on different nodes. The second waits for the first.
fn stages(w: &mut World) -> (JobId, JobId) {
    let first = w.submit(1, spec(6));
    let second = w.submit(5, JobSpec { after: vec![first], ..spec(4) });
    w.pass_ms(1_000);
    assert!(w.launched.iter().all(|(_, l)| l.job == first), "nothing of the second starts");
    assert_eq!((seen(w, second).counts.blocked, seen(w, second).state), (4, JobState::Active));
    (first, second)
}

#[test]
fn a_job_waits_no_longer_for_one_whose_keepers_are_all_removed() {
    let mut w = World::new(2, 1);
    let (client, nonce, first) = (ClientId(99), filch_types::Nonce([99; 16]), Box::new(spec(1)));
    w.input(id(2), Input::Submit { client, nonce, now_ms: 0, spec: first, copies: Some(1) });
    let first = w.node(2).jobs()[0].job;
    w.run_all(1_000);
    w.input(id(1), Input::Find { client, wanted: filch_types::jobs::Wanted::one(first) });
    w.input(id(1), Input::Watch(first));
    w.pass_ms(1_000);
    w.kill(2);
    w.pass_ms(10_000);
    let second = w.submit(1, JobSpec { after: vec![first], ..spec(1) });
    w.pass_ms(30_000);
    assert_eq!(seen(&w, second).after, [(first, None)]);
    w.input(id(1), Input::PutOut { all: vec![id(2)], removed: vec![id(2)] });
    w.pass_ms(30_000);
    assert_eq!(seen(&w, second).after, [(first, Some(JobState::Succeeded))]);
}

#[test]
fn the_second_stage_starts_though_its_submitter_is_gone() {
    let mut w = World::new(5, 1);
    let (first, second) = stages(&mut w);
    w.kill(5);
    // Time for the next steward to become the steward and to check the first job.
    w.pass_ms(12_000);
    assert_eq!(seen(&w, second).after, [(first, None)]);
    w.run_all(1_000);
    w.pass_ms(12_000);
    w.run_all(1_000);
    let view = seen(&w, second);
    assert_eq!((view.state, view.counts.succeeded), (JobState::Succeeded, 4));
    assert_eq!(view.after, [(first, Some(JobState::Succeeded))]);
    assert!((0..4).all(|i| w.executed[&(second, i)] == 1), "{:?}", w.executed);
}

#[test]
fn jobs_that_have_nothing_to_do_for_now_do_not_hide_one_that_has() {
    let mut w = World::new(1, 2);
    let first = w.submit(1, spec(1));
    for _ in 0..100 {
        w.submit(1, JobSpec { after: vec![first], ..spec(1) });
    }
    let last = w.submit(1, spec(1));
    w.pass_ms(1_000);
    let running: Vec<JobId> = w.launched.iter().map(|(_, l)| l.job).collect();
    assert_eq!(running, [first, last], "one slot was free");
    w.run_all(1_000);
    w.pass_ms(2_000);
    w.run_all(1_000);
    assert_eq!(w.executed.len(), 102, "the others had their turn then");
}

#[test]
fn a_first_stage_that_fails_or_goes_cancels_the_second() {
    for end in [JobState::Failed, JobState::Cancelled, JobState::Deleted] {
        let mut w = World::new(5, 1);
        let (first, second) = stages(&mut w);
        match end {
            JobState::Failed => {
                w.finish_one(1_000, failed(1));
                w.run_all(1_000);
            }
            _ => {
                let (client, delete) = (ClientId(900), end == JobState::Deleted);
                w.input(id(1), Input::Revoke { client, job: first, delete });
            }
        }
        w.pass_ms(12_000);
        w.run_all(1_000);
        let view = seen(&w, second);
        assert_eq!((view.state, view.counts.cancelled), (JobState::Cancelled, 4), "{end:?}");
        assert_eq!(view.after, [(first, Some(end))]);
    }
}

#[test]
fn what_is_known_of_the_first_stage_outlives_it_and_every_node() {
    let mut w = World::new(3, 1);
    let first = w.submit(1, spec(1));
    let second = w.submit(1, JobSpec { after: vec![first], ..spec(3) });
    w.run_all(1_000);
    w.pass_ms(1_000);
    w.input(id(1), Input::Revoke { client: ClientId(900), job: first, delete: true });
    (1..=3).for_each(|n| w.kill(n));
    (1..=3).for_each(|n| w.restart(n, 1));
    w.pass_ms(12_000);
    w.run_all(1_000);
    assert_eq!(seen(&w, second).state, JobState::Succeeded);
}

#[test]
fn a_job_that_only_waits_for_the_end_of_another_runs_however_that_ended() {
    let mut w = World::new(5, 1);
    let first = w.submit(1, spec(6));
    let second = w.submit(5, JobSpec { after: vec![first], after_any: true, ..spec(4) });
    w.pass_ms(1_000);
    assert!(w.launched.iter().all(|(_, l)| l.job == first), "nothing of the second starts");
    w.finish_one(1_000, failed(1));
    w.run_all(1_000);
    w.pass_ms(12_000);
    w.run_all(1_000);
    assert_eq!(
        (seen(&w, first).state, seen(&w, second).state),
        (JobState::Failed, JobState::Succeeded)
    );
}
