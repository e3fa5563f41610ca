//! Results that are refused are failed attempts of the node that made them, and their tasks run again elsewhere.

use filch_core::{Event, Input};
use filch_types::result::{OutFile, Outcome};
use filch_types::sign::{Keyring, Simulated};
use filch_types::time::Span;
use filch_types::wire::{
    Beat, Given, JobBeat, JobBeatAck, JobState, LeaseKind, LeaseRun, Message, Request, Response,
};
use filch_types::{
    BlobId, Cause, Epoch, Fact, FactBody, JobId, ResultRun, SignedFact, TaskOutput, codec, limits,
};

use crate::common::alone::{Alone, facts, fetch};
use crate::common::{
    World, config, id, job_beat, kept_by, left_a_file, ok, printed, result, result_batch, sign,
    spec, summary,
};

#[test]
fn a_node_whose_results_are_refused_gets_no_more_tasks() {
    for owner in [1, 3] {
        let mut w = World::new(3, 2);
        w.liars.insert(id(2));
        let job = w.submit(owner, spec(40));
        let mut by_liar = 0;
        for _ in 0..1_000 {
            if w.launched.is_empty() {
                w.pass_ms(300);
            }
            by_liar +=
                w.launched.front().map_or(0, |(n, l)| if *n == id(2) { l.tasks.len() } else { 0 });
            w.finish_one(1_000, left_a_file());
            w.pass_ms(1);
        }
        let view = w.node(owner).job(job).unwrap();
        assert_eq!((view.state, view.counts.succeeded), (JobState::Succeeded, 40));
        assert!((1..=16).contains(&by_liar), "{by_liar} tasks");
        let told = w.events.iter().any(|(_, e)| {
            matches!(e, Event::TriedElsewhere { node, why, .. } if *node == id(2) && why.contains("`x`"))
        });
        assert!(told, "the node is named");
        w.pass(Span::secs(60));
        let tables = w.node(2).table_sizes();
        let owed = tables.iter().find(|(name, _)| *name == "outbox").map(|(_, n)| *n);
        assert_eq!(owed, Some(0), "its author does not send it for ever");
    }
}

/// It has ended the job by its own results, and would never grant their tasks again.
#[test]
fn a_steward_whose_results_are_refused_is_replaced() {
    for (nodes, is_killed) in [(2, false), (2, true), (3, false), (3, true)] {
        let mut w = World::new(nodes, 2);
        w.liars.extend((2..=nodes).map(id));
        let job = w.submit(1, spec(12));
        if is_killed {
            w.kill(1)
        } else {
            w.sleep(1)
        };
        let work = |w: &mut World, seconds: u32| {
            for _ in 0..10 * seconds {
                w.pass_ms(100);
                w.finish_one(1_000, left_a_file());
            }
        };
        work(&mut w, 30);
        assert!(nodes > 2 || w.node(2).job(job).unwrap().state == JobState::Succeeded);
        if is_killed {
            w.restart(1, 2)
        } else {
            w.wake(1)
        };
        work(&mut w, 60);
        let view = w.node(1).job(job).unwrap();
        assert_eq!((view.state, view.counts.finals), (JobState::Succeeded, 12), "{view:?}");
    }
}

#[test]
fn the_keepers_of_an_absent_submitter_finish_without_a_liar_among_them() {
    for liar in [2, 3] {
        let mut w = World::new(3, 2);
        w.liars.insert(id(liar));
        let job = w.submit(1, spec(12));
        w.kill(1);
        for _ in 0..900 {
            w.pass_ms(100);
            w.finish_one(1_000, left_a_file());
        }
        assert_eq!(w.node(5 - liar).job(job).unwrap().counts.succeeded, 12, "{liar} lies");
    }
}

#[test]
fn tasks_end_that_only_a_node_can_run_whose_results_are_refused() {
    for tasks in [1, 20] {
        let mut w = World::with_slots(&[0, 2]);
        w.liars.insert(id(2));
        let job = w.submit(1, spec(tasks));
        for second in 0..200 {
            let failed = w.node(1).job(job).unwrap().counts.failed;
            let may_end = second > 100 || tasks > 1;
            assert!(may_end || failed == 0, "it may be honest, and notice the damage");
            w.pass_ms(1000);
            w.finish_one(1_000, left_a_file());
        }
        assert!(tasks > 1 || w.launches == 1, "it believes that the job has ended");
        let view = w.node(1).job(job).unwrap();
        assert_eq!(
            (view.state, view.counts.failed),
            (JobState::Failed, tasks.into()),
            "{:?}",
            view.counts
        );
    }
}

/// It had asked for more before its own result was on its disk, and never starts anything of a job that has ended.
#[test]
fn a_keeper_that_believes_in_its_refused_result_gives_the_task_back() {
    let mut a = Alone::new(2);
    a.peer(1);
    let (job, mut out) = a.keep(1, kept_by(&[1, 2], 2, spec(1)));
    let told = vec![summary(job, &[1, 2], Epoch::FIRST)];
    out.extend(a.give(Input::Message(id(1), Message::Announce(told))));
    out.extend(a.pass(100));
    let result = a.tell(1, vec![result(job, id(2), ok())]);
    a.commit_all(&result);
    assert_eq!(a.node.job(job).unwrap().state, JobState::Succeeded);
    let runs = vec![LeaseRun { lo: 0, count: 1, attempt: 2, hops: 0, kind: LeaseKind::Normal }];
    let grant = Response::Grant { epoch: Epoch::FIRST, grant: 1, runs, parts: vec![] };
    a.answer(&out, |r| matches!(r, Request::Claim { .. }), grant);

    let holds = |b: &Beat| b.jobs.iter().any(|j| !j.held.is_empty());
    out.extend(a.pass(1_500));
    let jobs = vec![JobBeatAck::new(job, Some(id(1)), Epoch::FIRST, JobState::Active)];
    a.answer(&out, |r| matches!(r, Request::Beat(_)), Response::Beat { jobs, digests: vec![] });
    let later = a.beats(3_000);
    assert!(!later.is_empty() && !later.iter().any(holds), "{later:?}");
}

/// Signs results without the checks of `SignedFact::sign`.
fn unchecked(job: JobId, by: u8, signer: u8, runs: Vec<ResultRun>) -> SignedFact {
    let fact = Fact { job, by: id(by), body: FactBody::ResultBatch(runs) };
    let bytes = codec::encode(&fact, limits::MAX_FACT).unwrap();
    let sig = Simulated(id(signer)).sign(&bytes);
    SignedFact { bytes, sig }
}

/// Each of these was dropped without a word, and the task stayed with the node that had sent it.
#[test]
fn what_is_unreadable_breaks_a_rule_or_has_a_wrong_signature_is_a_failed_attempt() {
    let outside =
        OutFile { path: "../x".into(), mode: Default::default(), content: Default::default() };
    let outside = Outcome::Success(TaskOutput { files: vec![outside], ..TaskOutput::default() });
    for (signer, outcome, cut, why) in
        [(2, outside, 0, "\"../x\""), (9, ok(), 0, "signature"), (2, ok(), 1, "malformed")]
    {
        let mut a = Alone::with(1, config(1, 0));
        a.peer(2);
        let (job, _) = a.submit(1, 1);
        let claim = Request::Claim { job, want: 1, idle: 1 };
        let (Response::Grant { runs, .. }, _) = a.ask(2, claim.clone()) else { panic!("a grant") };
        let result = ResultRun::one(0, runs[0].attempt, 5, outcome);
        let mut bad = unchecked(job, 2, signer, vec![result]);
        bad.bytes.truncate(bad.bytes.len() - cut);
        // It may have been damaged on its way.
        assert!(facts(&a.tell(2, vec![bad.clone()])).is_empty());
        let out = a.tell(2, vec![bad]);
        let FactBody::ResultBatch(failed) = &facts(&out)[0] else { panic!("{out:?}") };
        let Outcome::Failed(Cause::Fault(text), _) = &failed[0].outcome else {
            panic!("{failed:?}")
        };
        assert!(text.contains("n2") && text.contains(why), "{text}");
        a.commit_all(&out);
        a.peer(3);
        assert!(!matches!(a.ask(2, claim).0, Response::Grant { .. }), "others get it");
        let claim = Request::Claim { job, want: 1, idle: 1 };
        assert!(matches!(a.ask(3, claim).0, Response::Grant { .. }));
    }
}

/// A node that names bytes which it does not have would keep the task for ever.
#[test]
fn a_result_whose_bytes_no_node_has_is_a_failed_attempt() {
    let mut a = Alone::with(1, config(1, 0));
    a.peer(2);
    let (job, _) = a.submit(2, 1);
    let claim = Request::Claim { job, want: 1, idle: 1 };
    let (Response::Grant { runs, .. }, _) = a.ask(2, claim.clone()) else { panic!("a grant") };
    let result = ResultRun::one(0, runs[0].attempt, 5, printed(BlobId([5; 32]), 9000));
    let out = a.tell(2, vec![result_batch(job, id(2), vec![result])]);
    let out = a.give(Input::Absent(fetch(&out).expect("bytes first")));
    let FactBody::ResultBatch(failed) = &facts(&out)[0] else { panic!("{out:?}") };
    assert!(matches!(failed[0].outcome, Outcome::Failed(Cause::Fault(_), _)), "{failed:?}");
    a.commit_all(&out);
    a.peer(3);
    assert!(!matches!(a.ask(2, claim).0, Response::Grant { .. }), "others get it");
}

#[test]
fn the_loss_of_a_task_that_the_job_does_not_have_means_nothing() {
    let mut a = Alone::with(1, config(1, 0));
    a.peer(2);
    let (job, _) = a.submit(1, 2);
    a.held(2, job);
    let out = a.tell(2, vec![sign(job, id(2), FactBody::Lost(vec![(7, 1), (u32::MAX, 1)]))]);
    assert_eq!(facts(&out).len(), 1, "it is kept");
    a.commit_all(&out);
    let (answer, _) = a.ask(2, Request::Claim { job, want: 9, idle: 9 });
    assert!(matches!(&answer, Response::Grant { runs, .. } if runs[0].lo == 0), "{answer:?}");
}

#[test]
fn the_name_of_a_peer_has_no_control_characters() {
    let mut a = Alone::new(1);
    a.peer_named(2, "x\t1\n2\x1b".into());
    assert_eq!(a.node.peers()[0].name, "x12");
}

/// An executor may return what no other node would take.
#[test]
fn a_result_that_cannot_be_sent_is_a_fault_of_the_node() {
    let long =
        Outcome::Failed(Cause::Function("x".repeat(limits::MAX_FACT)), TaskOutput::default());
    let path = "x".repeat(2 * limits::INLINE_RESULT);
    let file = OutFile { path, mode: Default::default(), content: Default::default() };
    let files = Outcome::Success(TaskOutput { files: vec![file], ..TaskOutput::default() });
    for bad in [long, files] {
        let mut w = World::new(1, 1);
        let job = w.submit(1, spec(3));
        for _ in 0..50 {
            w.pass_ms(300);
            let outcome = match w.launched.front() {
                Some((_, l)) if l.tasks.lo == 1 => bad.clone(),
                _ => ok(),
            };
            w.finish_one(1_000, outcome);
        }
        let view = w.node(1).job(job).unwrap();
        assert_eq!((view.state, view.counts.succeeded), (JobState::Failed, 2));
    }
}

/// It believes in its own result, so it never runs the task again, and lists the old attempt for ever.
#[test]
fn a_node_whose_result_was_refused_does_not_keep_the_next_attempt_that_it_steals() {
    let mut a = Alone::with(1, config(1, 0));
    [2, 3].into_iter().for_each(|n| a.peer(n));
    let (job, _) = a.submit(1, 1);
    let claim = Request::Claim { job, want: 1, idle: 1 };
    let (Response::Grant { runs: old, epoch, .. }, _) = a.ask(2, claim.clone()) else { panic!() };
    let result = ResultRun::one(0, old[0].attempt, 5, printed(BlobId([5; 32]), 9000));
    let out = a.tell(2, vec![result_batch(job, id(2), vec![result])]);
    let out = a.give(Input::Absent(fetch(&out).expect("bytes first")));
    a.commit_all(&out);
    let (Response::Grant { runs: new, .. }, _) = a.ask(3, claim.clone()) else { panic!() };
    let given = vec![Given { seq: 1, to: id(2), run: LeaseRun { hops: 1, ..new[0] } }];
    let beat = |one: JobBeat| Request::Beat(Beat { jobs: vec![one], ..Beat::default() });
    for _ in 0..8 {
        a.ask(3, beat(JobBeat { given: given.clone(), ..job_beat(job, epoch, 2, vec![]) }));
        a.ask(2, beat(job_beat(job, epoch, 1, old.clone())));
        a.pass(1000);
    }
    assert!(matches!(a.ask(3, claim).0, Response::Grant { .. }));
}
