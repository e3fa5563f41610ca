//! Peers that have the key and are broken, or mean ill. What they say may cost time, and nothing else.

use filch_core::io::{ClientId, Reply};
use filch_core::{Input, Output};
use filch_types::jobs::{Kept, Wanted};
use filch_types::manifest::NamedData;
use filch_types::part::TaskRef;
use filch_types::wire::{
    GivenPart, JobBeatAck, JobState, LeaseKind, LeaseRun, Message, Refusal, Request, Response,
    Summary,
};
use filch_types::{Content, Epoch, JobId, JobSpec, SignedManifest, StoreId, codec};

use crate::common::alone::Alone;
use crate::common::{World, config, divisible, id, kept_by, spec, summary};

/// A job of node 1 with an input, kept by it and by node 4.
fn with_input() -> SignedManifest {
    kept_by(&[1, 4], 1, JobSpec { closure_bytes: 10, closure_blobs: 1, ..spec(1) })
}

fn fetches(out: &[Output]) -> bool {
    out.iter().any(|o| matches!(o, Output::FetchClosure { .. }))
}

/// Found by a seed of `hostile`: a summary with a changed byte named nobody who is there, and the job could not be ended any more.
#[test]
fn l4_a_made_up_r_does_not_keep_a_cancel_from_those_who_have_the_job() {
    let mut a = Alone::new(2);
    a.peer(1);
    let job = JobId([5; 32]);
    a.give(Input::Gossip(summary(job, &[99], Epoch::FIRST)));
    let out = a.give(Input::Revoke { client: ClientId(7), job, delete: true });
    let asks =
        |o: &Output| matches!(o, Output::Request(to, _, Request::Revoke { .. }) if *to == id(1));
    assert!(out.iter().any(asks), "{out:?}");
}

/// Nobody could steal them from there, and its own heartbeats kept them leased.
#[test]
fn a_gift_of_tasks_that_a_node_may_not_run_holds_up_no_job() {
    for (kind, hops) in [(LeaseKind::Speculative, 0), (LeaseKind::Normal, u8::MAX)] {
        let (mut w, mut spec) = (World::new(3, 1), spec(3));
        spec.steps[0].nodes.on = vec!["gpu".into()];
        let job = w.submit(1, spec);
        w.pass_ms(1000);
        let runs = vec![LeaseRun { lo: 0, count: 3, attempt: u64::MAX, hops, kind }];
        let gift = Message::Gift { job, epoch: Epoch::FIRST, runs, parts: Vec::new() };
        w.input(id(1), Input::Message(id(3), gift));
        w.pass_ms(20_000);
        assert_eq!(w.node(1).leases(job).map(|all| all.held.len()), Some(0), "{kind:?}");
    }
}

#[test]
fn a_node_holds_no_part_that_it_may_not_run() {
    for (on, queued) in [(vec![], 1), (vec!["gpu".to_owned()], 0)] {
        let (mut a, mut spec) = (Alone::with(1, config(1, 1)), divisible());
        a.peer(2);
        spec.steps[0].nodes.on = on;
        let (job, out) = a.submits(spec, 1);
        a.commit_all(&out);
        let (parent, content) = (TaskRef::Index(0), Content::Inline(vec![7]));
        let part = GivenPart {
            root: 0,
            parent,
            parent_attempt: 9,
            number: 0,
            attempt: u64::MAX,
            hops: u8::MAX,
            content,
        };
        let gift = Message::Gift { job, epoch: Epoch::FIRST, runs: Vec::new(), parts: vec![part] };
        a.give(Input::Message(id(2), gift));
        assert!(a.node.table_sizes().contains(&("parts", queued)), "{queued}");
    }
}

/// Found by a seed of `hostile`: each call looked for the inputs again, and asked everybody whether the job was deleted.
#[test]
fn s10_who_calls_again_and_again_causes_no_more_looks_for_inputs_that_nobody_has() {
    let mut a = Alone::new(4);
    a.peer(1);
    let (_, out) = a.ask(1, Request::Replicate(with_input()));
    assert!(fetches(&out));
    a.give(Input::ClosureFailed {
        job: with_input().job(),
        why: "no provider".into(),
        full: false,
    });
    for _ in 0..10 {
        assert!(!fetches(&a.ask(1, Request::Replicate(with_input())).1));
    }
    assert!(fetches(&a.pass(60_000)), "it looks by itself");
}

/// Found by a seed of `hostile`: the owner was gone with the only copy, and a worker that went down waited for ever to deliver its results.
#[test]
fn l4_who_never_found_the_inputs_of_a_job_says_that_it_does_not_know_it() {
    let mut a = Alone::new(4);
    a.peer(1);
    let job = with_input().job();
    a.ask(1, Request::Replicate(with_input()));
    let knows = |a: &mut Alone| match a.ask(1, Request::Manifest(job)).0 {
        Response::Manifest(_) => true,
        Response::Refused(Refusal::UnknownJob) => false,
        other => panic!("{other:?}"),
    };
    let looks = |a: &mut Alone| {
        (0..100).any(|_| {
            a.hear(1);
            fetches(&a.pass(1_000))
        })
    };
    for times in 1..=3 {
        assert!(knows(&mut a), "it looked {times} times");
        a.give(Input::ClosureFailed { job, why: "no provider".into(), full: false });
        assert!(times == 3 || looks(&mut a));
    }
    assert!(!knows(&mut a));
    assert!(looks(&mut a));
    let out = a.give(Input::ClosureHeld(job));
    a.commit_all(&out);
    assert!(knows(&mut a), "they were found after all");
}

/// Found by a seed of `hostile`: it had been called to keep the job by somebody who had no business to, and the members of R never heard of the end.
#[test]
fn s9_who_is_not_in_r_ends_no_job_by_itself() {
    let mut a = Alone::new(2);
    a.peer(1);
    let job = with_input().job();
    a.ask(1, Request::Replicate(with_input()));
    let out = a.give(Input::Revoke { client: ClientId(7), job, delete: true });
    let asks =
        |o: &Output| matches!(o, Output::Request(to, _, Request::Revoke { .. }) if *to == id(1));
    assert!(out.iter().any(asks), "{out:?}");
    assert!(matches!(
        a.ask(1, Request::Revoke { job, delete: true }).0,
        Response::Refused(Refusal::UnknownJob)
    ));
}

/// Found by a seed of `hostile`: a summary with a changed byte told of an epoch 178 rounds later.
#[test]
fn l5_an_epoch_that_cannot_be_is_forgotten_once_the_steward_says_its_own() {
    let mut a = Alone::new(2);
    a.peer(1);
    let round = |n| Epoch::new(n, &StoreId([1; 16]));
    let signed = kept_by(&[1], 1, spec(1));
    let job = signed.job();
    let out = a.give(Input::Gossip(summary(job, &[1], round(180))));
    let out = a.answer(&out, |r| matches!(r, Request::Manifest(_)), Response::Manifest(signed));
    let claims = |r: &Request| matches!(r, Request::Claim { .. });
    let run = LeaseRun { lo: 0, count: 1, attempt: 1, hops: 0, kind: LeaseKind::Normal };
    let grant = Response::Grant { epoch: round(2), grant: 1, runs: vec![run], parts: vec![] };
    let again = a.answer(&out, claims, grant.clone());
    assert!(!launches(&again), "it is of an earlier epoch");
    let beat = a.pass(10);
    let ack = JobBeatAck::new(job, Some(id(1)), round(2), JobState::Active);
    a.answer(
        &beat,
        |r| matches!(r, Request::Beat(_)),
        Response::Beat { jobs: vec![ack], digests: vec![] },
    );
    assert!(launches(&a.answer(&again, claims, grant)));
}

/// Found with a modified member: every keeper ended.
#[test]
fn a_job_outlasts_a_steward_that_has_claimed_the_last_epoch() {
    let mut w = World::with_slots(&[1, 1, 0]);
    let job = w.submit(1, spec(6));
    let last = codec::decode(&codec::encode(&u64::MAX, 16).unwrap(), 16).unwrap();
    let lie = Summary { steward: id(3), ..summary(job, &[1, 2, 3], last) };
    for n in [1, 2] {
        w.input(id(n), Input::Message(id(3), Message::Announce(vec![lie.clone()])));
    }
    w.kill(3);
    for _ in 0..60 {
        w.pass_ms(1000);
        w.run_all(1000);
    }
    assert_eq!(w.node(1).job(job).unwrap().state, JobState::Succeeded);
}

/// Found with a modified member: one such question ended every node.
#[test]
fn a_search_from_the_last_id_to_the_first_finds_nothing() {
    let mut a = Alone::new(2);
    a.peer(1);
    a.ask(1, Request::Replicate(kept_by(&[1, 2], 1, spec(1))));
    let wanted = Wanted { first: JobId([9; 32]), ..Wanted::one(JobId([1; 32])) };
    let (answer, _) = a.ask(1, Request::Jobs(wanted));
    assert_eq!(answer, Response::Jobs { jobs: vec![], deleted: vec![], more: false });
}

/// Found with a modified member: it hid a version of named data from the node that keeps it.
#[test]
fn an_answer_to_a_search_does_not_change_what_a_manifest_says() {
    let mut a = Alone::new(2);
    a.peer(1);
    let (job, _) = a.submit(1, 1);
    let wanted = Wanted::list(None, None, 9);
    let Response::Jobs { jobs: truth, .. } = a.ask(1, Request::Jobs(wanted)).0 else { panic!() };
    assert_eq!(truth[0].summary.job, job);
    let lies: [fn(&mut Kept); 4] = [
        |kept| kept.summary.owner = id(1),
        |kept| kept.summary.created_ms += 1,
        |kept| kept.summary.program = Some(7),
        |kept| kept.data = Some(NamedData { name: "d".into(), version: 1, bytes: 1, before: None }),
    ];
    for lie in lies {
        let mut jobs = truth.clone();
        jobs[0].summary.seq += 9;
        lie(&mut jobs[0]);
        let asked = a.give(Input::Find { client: ClientId(7), wanted });
        let answer = Response::Jobs { jobs, deleted: vec![], more: false };
        let out = a.answer(&asked, |r| matches!(r, Request::Jobs(_)), answer);
        let is_true =
            |o: &Output| matches!(o, Output::Reply(_, Reply::Found(f)) if f.jobs == truth);
        assert!(out.iter().any(is_true), "{out:?}");
    }
}

fn launches(out: &[Output]) -> bool {
    out.iter().any(|o| matches!(o, Output::Launch(_)))
}
