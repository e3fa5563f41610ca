//! The protocol rule by rule: exact inputs, exact outputs.

use filch_core::io::{ClientId, Reply};
use filch_core::{Event, Input, Node, Output};
use filch_types::fact::FactBody;
use filch_types::halt::{Counted, Halt};
use filch_types::manifest::{Edge, EdgeKind, Generator, JobLimits, Step};
use filch_types::record::Record;
use filch_types::sign::{Keyring, Simulated};
use filch_types::wire::{
    Beat, Given, Hello, JobBeat, JobDigest, JobState, LeaseKind, LeaseRun, Message, Refusal,
    Request, Response,
};
use filch_types::{
    BlobId, BlobRef, Epoch, JobId, JobSpec, MachineId, NodeId, Nonce, ResultRun, SignedFact,
    StoreId, Timestamp, Usage,
};

use crate::common;
use crate::common::alone::{Alone, facts, fetch, records, tickets};
use crate::common::{
    World, config, failed, id, job_beat, kept_by, ok, printed, result, sign, spec,
};

fn accepted(out: &[Output]) -> bool {
    out.iter().any(|o| matches!(o, Output::Reply(_, Reply::Accepted { .. })))
}

fn stored_to(out: &[Output], n: u8) -> bool {
    out.iter().any(|o| matches!(o, Output::Send(to, Message::Stored { .. }) if *to == id(n)))
}

fn result_batch(job: JobId, by: NodeId, lo: u32, count: u32) -> SignedFact {
    let run = ResultRun { lo, count, attempt: 1, used: Usage::time(1), outcome: ok() };
    common::result_batch(job, by, vec![run])
}

fn beat(job: JobId, seen_grant: u64, held: Vec<LeaseRun>) -> Request {
    says(job_beat(job, Epoch::FIRST, seen_grant, held))
}

fn says(of_job: JobBeat) -> Request {
    Request::Beat(Beat { jobs: vec![of_job], ..Beat::default() })
}

/// Returns the number of tasks that a worker holds, as node `a` knows as their steward.
fn held_by(a: &Alone, job: JobId, n: u8) -> u32 {
    let held = a.node.leases(job).unwrap().held;
    held.iter().filter(|(_, w)| *w == id(n)).map(|(r, _)| r.len()).sum()
}

/// Returns a step that waits for an earlier one, and is like the first one otherwise.
fn after(spec: &JobSpec, name: &str, step: u16, kind: EdgeKind) -> Step {
    let needs = vec![Edge { step, kind, files: false }];
    Step { name: name.into(), needs, ..spec.steps[0].clone() }
}

#[test]
fn p3_a_job_is_accepted_only_when_k_stores_hold_it() {
    let mut a = Alone::new(1);
    a.peer(2);
    a.peer(3);
    let (job, out) = a.submit(10, 3);
    assert!(!accepted(&out), "the own copy is one of three");
    let asked: Vec<_> =
        out.iter().filter(|o| matches!(o, Output::Request(_, _, Request::Replicate(_)))).collect();
    assert_eq!(asked.len(), 2);
    assert!(!accepted(&a.held(2, job)));
    assert!(!accepted(&a.held(2, job)), "the same store counts once");
    assert!(accepted(&a.held(3, job)));
}

#[test]
fn p3_a_repeated_submit_is_the_same_job() {
    let mut a = Alone::new(1);
    let (job, out) = a.submit(10, 1);
    assert!(accepted(&out));
    let again = Input::Submit {
        client: ClientId(2),
        nonce: Nonce([9; 16]),
        now_ms: 77,
        spec: Box::new(spec(10)),
        copies: None,
    };
    let out = a.give(again);
    assert!(
        out.iter()
            .any(|o| matches!(o, Output::Reply(ClientId(2), Reply::Submitted(j)) if *j == job))
    );
    assert!(accepted(&out) && tickets(&out).is_empty());
}

#[test]
fn p7_a_task_that_is_cancelled_at_once_holds_up_no_others() {
    let mut a = Alone::new(1);
    let (job, mut out) = a.submits(spec(10), 1);
    let tasks = filch_types::ranges::Range::new(3, 4);
    out.extend(a.give(Input::RevokeTasks { client: ClientId(2), job, tasks }));
    let out = a.commit_all(&out);
    let grants_at_once = |o: &Output| matches!(o, Output::Event(Event::Steward(_, Epoch::FIRST)));
    assert!(out.iter().any(grants_at_once), "{out:?}");
    a.commit_all(&out);
    assert_eq!(a.node.job(job).unwrap().counts.failed, 1);
}

#[test]
fn a_cancelled_task_does_not_begin_on_a_node_that_keeps_its_job() {
    let mut w = World::new(2, 1);
    let job = w.submit(1, spec(400));
    for _ in 0..20 {
        w.finish_one(50_000, ok());
        w.pass_ms(25);
    }
    let held = w.node(1).leases(job).unwrap().held;
    let is_launched =
        |task: u32| w.launched.iter().any(|(_, l)| l.tasks.hi > task && l.tasks.lo <= task);
    let waits = |task: &u32| !is_launched(*task) && !w.executed.contains_key(&(job, *task));
    let queued = Vec::from_iter(held.iter().flat_map(|(r, _)| r.lo..r.hi).filter(waits));
    assert!(
        [1, 2].iter().all(|n| w.node(*n).holding(job).iter().any(|r| queued.contains(&(r.hi - 1))))
    );
    for task in &queued {
        let tasks = filch_types::ranges::Range::new(*task, task + 1);
        w.input(id(1), Input::RevokeTasks { client: ClientId(2), job, tasks });
    }
    w.run_all(50_000);
    assert_eq!(queued.iter().find(|task| w.executed.contains_key(&(job, **task))), None);
    assert_eq!(w.executed.len() + queued.len(), 400);
}

#[test]
fn p2_facts_are_acked_only_after_they_are_durable() {
    let mut a = Alone::new(1);
    a.peer(2);
    let (job, _) = a.submit(10, 1);
    let fact = result_batch(job, id(2), 0, 10);
    let out = a.tell(2, vec![fact.clone()]);
    assert!(!stored_to(&out, 2));
    assert!(a.tell(2, vec![fact.clone()]).is_empty(), "on its way already");
    let done = a.commit_all(&out);
    assert!(stored_to(&done, 2));
    let out = a.tell(2, vec![fact]);
    assert!(
        stored_to(&out, 2) && tickets(&out).is_empty(),
        "known facts are acked at once and not written again"
    );
}

/// Found by a seed of `swarm`: the author went on sending what had come from somebody else meanwhile.
#[test]
fn p5_an_author_hears_that_its_results_are_kept_whoever_brought_them() {
    let mut a = Alone::new(1);
    a.peer(2);
    a.peer(3);
    let (job, _) = a.submit(10, 1);
    let fact = result_batch(job, id(2), 0, 10);
    let out = a.tell(3, vec![fact.clone()]);
    a.tell(2, vec![fact]);
    let done = a.commit_all(&out);
    assert!(stored_to(&done, 2) && stored_to(&done, 3));
}

#[test]
fn p2_a_full_disk_refuses_and_goes_on() {
    let mut a = Alone::new(1);
    a.peer(2);
    let (job, _) = a.submit(10, 1);
    let fact = result_batch(job, id(2), 0, 10);
    let out = a.tell(2, vec![fact.clone()]);
    let failed = a.give(Input::CommitFailed(tickets(&out)[0], "full".into()));
    assert!(!stored_to(&failed, 2));
    let out = a.tell(2, vec![fact]);
    assert!(stored_to(&a.commit_all(&out), 2), "the resend is stored");
}

#[test]
fn p4_blobs_come_before_the_fact_that_names_them() {
    let mut a = Alone::new(1);
    a.peer(2);
    let (job, _) = a.submit(1, 1);
    let blob = BlobId::of(b"output");
    let fact = result(job, id(2), printed(blob, 6));
    let out = a.tell(2, vec![fact]);
    assert!(tickets(&out).is_empty());
    let fetch = out.iter().find_map(|o| match o {
        Output::FetchBlobs { fetch, blobs, from, .. } => {
            assert_eq!(
                (blobs.as_slice(), from.first()),
                ([BlobRef { id: blob, len: 6 }].as_slice(), Some(&id(2)))
            );
            Some(*fetch)
        }
        _ => None,
    });
    let out = a.give(Input::Fetched(fetch.expect("fetches")));
    assert!(matches!(&out[0], Output::Commit { blobs, .. } if blobs == &[blob]));
}

#[test]
fn forged_and_unauthorised_facts_are_dropped() {
    let mut a = Alone::new(1);
    a.peer(2);
    let (job, _) = a.submit(10, 1);
    let mut forged = result_batch(job, id(2), 0, 10);
    forged.sig = Simulated(id(3)).sign(&forged.bytes);
    let alien = sign(job, id(2), FactBody::Lost(vec![(0, 1)]));
    for fact in [forged, alien] {
        let out = a.tell(2, vec![fact]);
        assert!(tickets(&out).is_empty());
        assert!(out.iter().any(|o| matches!(o, Output::Event(Event::Rejected(..)))));
    }
}

#[test]
fn p8_a_grant_in_flight_is_not_taken_for_lost_but_an_unseen_one_comes_back() {
    let mut a = Alone::new(1);
    a.peer(2);
    let (job, _) = a.submit(1000, 1);
    let (r, _) = a.ask(2, Request::Claim { job, want: 10, idle: 0 });
    let Response::Grant { grant, runs, .. } = r else { panic!("{r:?}") };
    let leased = |a: &Alone| held_by(a, job, 2);
    assert_eq!(leased(&a), 10);
    a.ask(2, beat(job, 0, vec![]));
    assert_eq!(leased(&a), 10, "sent before the grant arrived");
    a.ask(2, beat(job, grant, runs.clone()));
    assert_eq!(leased(&a), 10);
    a.ask(2, beat(job, grant, vec![LeaseRun { count: 4, ..runs[0] }]));
    assert_eq!(leased(&a), 4, "what it no longer lists goes back");
    let (r, _) = a.ask(2, Request::Claim { job, want: 10, idle: 0 });
    assert!(matches!(r, Response::Grant { grant: next, .. } if next > grant));
    for _ in 0..6 {
        a.pass(1000);
        a.ask(2, beat(job, grant, vec![LeaseRun { count: 4, ..runs[0] }]));
    }
    assert_eq!(leased(&a), 4, "a grant that never arrived comes back after a lease time");
    a.pass(6000);
    assert_eq!(leased(&a), 0, "no heartbeat, no lease");
}

#[test]
fn p14_only_executing_tasks_are_charged_and_only_so_often() {
    let mut a = Alone::new(1);
    a.peer(2);
    let (job, _) = a.submit(1000, 1);
    let (r, _) = a.ask(2, Request::Claim { job, want: 10, idle: 0 });
    let Response::Grant { grant, runs, .. } = r else { panic!() };
    let running = vec![filch_types::ranges::Range::new(runs[0].lo, runs[0].lo + 2)];
    a.ask(2, says(JobBeat { running, ..job_beat(job, Epoch::FIRST, grant, runs) }));
    a.give(Input::PeerDown(id(2)));
    let out = a.pass(1000);
    let lost = facts(&out).into_iter().find_map(|f| match f {
        FactBody::Lost(lost) => Some(lost),
        _ => None,
    });
    assert_eq!(lost.unwrap().len(), 2);
}

/// Found by seed `fault-free 112`: three hands, and the second is heard before the first.
#[test]
fn s11_what_went_through_several_hands_is_nobody_elses_whatever_order_they_speak_in() {
    let mut a = Alone::new(1);
    (2..=5).for_each(|n| a.peer(n));
    let (job, _) = a.submit(100, 1);
    let (r, _) = a.ask(2, Request::Claim { job, want: 100, idle: 0 });
    let Response::Grant { runs, .. } = r else { panic!() };
    let own = runs[0];
    let tail = own.count / 2;
    let part = |skip: u32, count: u32, hops: u8| LeaseRun {
        lo: own.lo + skip,
        count,
        attempt: own.attempt,
        hops,
        kind: LeaseKind::Normal,
    };
    let gave = |held: Vec<LeaseRun>, to: u8, run: LeaseRun| {
        let given = vec![Given { seq: 1, to: id(to), run }];
        says(JobBeat { given, ..job_beat(job, Epoch::FIRST, 1, held) })
    };
    a.ask(2, beat(job, 1, runs.clone()));
    let kept = part(tail, 2, 1);
    a.ask(3, gave(vec![kept], 4, part(tail + 2, 5, 2)));
    let rest = part(tail + 7, own.count - tail - 7, 0);
    a.ask(2, gave(vec![part(0, tail, 0), rest], 3, part(tail, 7, 1)));
    a.ask(3, beat(job, 0, vec![kept]));
    let of = |n| held_by(&a, job, n);
    assert_eq!((of(2), of(3), of(4)), (own.count - 7, 2, 5));
}

#[test]
fn a_steal_moves_the_tail_half_and_the_steward_learns_it_from_either_side() {
    let mut a = Alone::new(1);
    a.peer(2);
    a.peer(3);
    let (job, _) = a.submit(1000, 1);
    let (r, _) = a.ask(2, Request::Claim { job, want: 100, idle: 0 });
    let Response::Grant { runs, .. } = r else { panic!() };
    let own = runs[0];
    a.ask(2, beat(job, 1, runs.clone()));
    let loot = LeaseRun {
        lo: own.lo + 60,
        count: 40,
        attempt: own.attempt,
        hops: 1,
        kind: LeaseKind::Normal,
    };
    // The thief speaks first.
    let (r, _) = a.ask(3, beat(job, 0, vec![loot]));
    let Response::Beat { jobs, .. } = r else { panic!() };
    assert!(jobs[0].revoked.is_empty());
    let (r, _) = a.ask(2, beat(job, 1, vec![LeaseRun { count: 60, ..own }]));
    let Response::Beat { jobs, .. } = r else { panic!() };
    assert!(jobs[0].revoked.is_empty());
    let of = |n| held_by(&a, job, n);
    assert_eq!((of(2), of(3)), (60, 40));
}

#[test]
fn p9_one_pin_in_flight_and_p6_final_only_after_it_is_durable() {
    let mut a = Alone::new(1);
    a.peer(2);
    let (job, _) = a.submit(10, 1);
    let first = a.tell(2, vec![result_batch(job, id(2), 0, 5)]);
    let pin = a.commit_all(&first);
    let is_final =
        |out: &[Output]| out.iter().any(|o| matches!(o, Output::Event(Event::Final(..))));
    assert!(!is_final(&pin));
    assert_eq!(tickets(&pin).len(), 1);
    let second = a.tell(2, vec![result_batch(job, id(2), 5, 5)]);
    let none = a.commit_all(&second);
    assert!(tickets(&none).is_empty(), "the first pin is still in flight");
    let done = a.commit_all(&pin);
    assert!(is_final(&done));
    assert_eq!(tickets(&done).len(), 1, "then the rest is pinned");
    assert!(is_final(&a.commit_all(&done)));
}

#[test]
fn steps_wait_for_their_edges() {
    let mut w = World::new(2, 2);
    let mut s = spec(4);
    let second = after(&s, "second", 0, EdgeKind::Elementwise);
    let third = Step { tasks: Generator::Once, ..after(&s, "third", 1, EdgeKind::All) };
    s.steps.extend([second, third]);
    let job = w.submit(1, s);
    let mut order = Vec::new();
    for _ in 0..30 {
        if let Some((_, l)) = w.launched.front().cloned() {
            order.extend(l.tasks.lo..l.tasks.hi);
            w.finish_one(2_500_000, ok());
        }
        w.pass_ms(2500);
    }
    assert_eq!(order.len(), 9);
    let at = |i: u32| order.iter().position(|x| *x == i).unwrap();
    assert!((0..4).all(|i| at(i) < at(i + 4) && at(i + 4) < at(8)), "{order:?}");
    assert_eq!(w.node(1).job(job).unwrap().state, JobState::Succeeded);
}

/// Returns a job with limits.
fn limited(tasks: u32, set: impl FnOnce(&mut JobLimits)) -> JobSpec {
    let mut limits = JobLimits::default();
    set(&mut limits);
    JobSpec { limits: Some(limits), ..spec(tasks) }
}

fn running(w: &World) -> u32 {
    w.launched.iter().map(|(_, l)| l.tasks.len()).sum()
}

#[test]
fn jobs_of_one_command_share_their_limit() {
    let mut w = World::new(2, 4);
    let first = w.submit(1, limited(9, |l| l.at_once = Some(3)));
    let second = limited(9, |l| (l.at_once, l.with) = (Some(3), Some(first)));
    let second = w.submit(1, second);
    let mut ended = 0;
    while ended < 18 {
        assert!((1..=3).contains(&running(&w)), "{} run after {ended}", running(&w));
        ended += w.launched.front().map_or(0, |(_, l)| l.tasks.len());
        w.finish_one(300_000, ok());
        w.pass_ms(1500);
    }
    w.pass_ms(3000);
    for job in [first, second] {
        assert_eq!(w.node(1).job(job).unwrap().state, JobState::Succeeded);
    }
}

#[test]
fn time_passes_between_two_tasks_of_a_job_with_a_delay() {
    let mut w = World::new(2, 4);
    w.submit(1, limited(5, |l| l.delay_ms = 3000));
    for n in 1..=5 {
        assert_eq!(running(&w), n);
        w.pass_ms(2900);
        assert_eq!(running(&w), n);
        w.pass_ms(110);
    }
}

#[test]
fn a_new_steward_keeps_to_the_delay() {
    let mut w = World::with_slots(&[0, 4]);
    w.submit(1, limited(5, |l| l.delay_ms = 40_000));
    w.pass_ms(1000);
    w.kill(1);
    w.pass_ms(38_000);
    assert_eq!(running(&w), 1);
    w.pass_ms(10_000);
    assert_eq!(running(&w), 2);
}

#[test]
fn a_job_ends_early_and_lets_running_tasks_end() {
    for (soon, want) in [(true, 1), (false, 0)] {
        let mut w = World::new(1, 2);
        let halt = Halt { soon, what: Counted::Failed, count: 1, percent: false };
        let job = w.submit(1, limited(10, |l| l.halt = Some(halt)));
        assert_eq!(running(&w), 2);
        w.finish_one(1_000_000, failed(1));
        w.pass_ms(2000);
        assert_eq!(running(&w), want);
        w.finish_one(1_000_000, ok());
        w.pass_ms(2000);
        let v = w.node(1).job(job).unwrap();
        let counts = (v.counts.failed, v.counts.succeeded);
        assert_eq!((v.state, counts), (JobState::Cancelled, (1, want.into())));
    }
}

#[test]
fn steps_with_a_higher_priority_start_first() {
    let mut w = World::new(1, 1);
    let mut job = limited(3, |l| l.priorities = vec![0, 5]);
    job.steps.push(after(&job, "second", 0, EdgeKind::Elementwise));
    w.submit(1, job);
    let mut order = Vec::new();
    while let Some((_, l)) = w.launched.front().cloned() {
        order.extend(l.tasks.lo..l.tasks.hi);
        w.finish_one(5_000_000, ok());
        w.pass_ms(3000);
    }
    let at = |i: u32| order.iter().position(|x| *x == i).unwrap();
    assert!(order.len() == 6 && at(3) < at(2), "{order:?}");
}

#[test]
fn a_limited_job_runs_no_more_tasks_at_once() {
    let mut w = World::new(3, 4);
    let job = w.submit(1, limited(60, |l| l.at_once = Some(5)));
    let (mut ended, mut most) = (0, 0);
    while ended < 60 {
        let running: u32 = w.launched.iter().map(|(_, l)| l.tasks.len()).sum();
        assert!(running <= 5, "{running} run");
        assert!(running > 0, "nothing runs after {ended}");
        most = most.max(running);
        ended += w.launched.front().map_or(0, |(_, l)| l.tasks.len());
        w.finish_one(300_000, ok());
        w.pass_ms(200);
    }
    assert_eq!(most, 5);
    w.pass_ms(3000);
    assert_eq!(w.node(1).job(job).unwrap().state, JobState::Succeeded);
}

#[test]
fn a_failed_predecessor_skips_what_needs_it() {
    let mut w = World::new(1, 1);
    let mut s = spec(1);
    s.steps.push(after(&s, "second", 0, EdgeKind::All));
    let job = w.submit(1, s);
    w.finish_one(1000, failed(1));
    w.pass_ms(5000);
    assert!(w.launched.is_empty());
    let v = w.node(1).job(job).unwrap();
    assert_eq!((v.state, v.counts.failed, v.counts.cancelled), (JobState::Failed, 1, 1));
}

#[test]
fn restored_records_that_are_damaged_are_ignored() {
    let signed = kept_by(&[1], 1, spec(3));
    let job = signed.job();
    let mut broken = signed.clone();
    broken.bytes[10] ^= 1;
    let mut node = Node::new(config(1, 1), Box::new(Simulated(id(1))), [0; 32], Timestamp(1));
    node.restore(Record::Manifest(job, broken));
    let fact = result_batch(job, id(1), 0, 1);
    node.restore(Record::Fact(job, fact.id(), fact.clone()));
    node.restore(Record::Manifest(job, signed));
    node.restore(Record::Fact(job, filch_types::FactId([0; 32]), fact));
    assert_eq!(node.counters().rejected, 3);
    assert_eq!(node.job(job).unwrap().counts.succeeded, 0);
}

#[test]
fn s5_a_job_that_is_on_disk_is_not_forgotten_when_its_input_rots_before_the_ack() {
    let mut a = Alone::new(1);
    a.peer(2);
    let (job, _) = a.submits(JobSpec { closure_blobs: 1, ..spec(10) }, 2);
    let out = a.give(Input::ClosureHeld(job));
    a.commit_all(&out);
    a.give(Input::ClosureLost(job));
    let out = a.give(Input::ClosureFailed { job, why: "no provider".into(), full: false });
    assert!(a.node.job(job).is_some(), "it may have results and pins");
    assert!(!out.iter().any(|o| matches!(o, Output::Reply(_, Reply::Refused(_)))));
}

#[test]
fn p3_a_submit_waits_for_as_long_as_its_copies_grow() {
    let mut a = Alone::new(1);
    a.peer(2);
    let (job, _) = a.submit(1, 2);
    let mut is_refused_after = |bytes| {
        a.give(Input::Message(id(2), Message::Fetching { job, bytes }));
        a.pass(400_000).iter().any(|o| matches!(o, Output::Reply(_, Reply::Refused(_))))
    };
    assert_eq!([1, 2, 3, 3].map(&mut is_refused_after), [false, false, false, true]);
}

#[test]
fn p12_a_member_that_cannot_store_the_inputs_says_so_until_it_can() {
    let mut a = Alone::new(2);
    a.peer(1);
    let signed = kept_by(&[1, 2], 2, JobSpec { closure_blobs: 1, ..spec(5) });
    let (job, _) = a.keep(1, signed.clone());
    a.give(Input::ClosureFailed { job, why: "read-only".into(), full: true });
    let (answer, _) = a.ask(1, Request::Replicate(signed.clone()));
    assert_eq!(answer, Response::Refused(Refusal::Full("read-only".into())));
    a.give(Input::ClosureHeld(job));
    assert_eq!(a.ask(1, Request::Replicate(signed)).0, Response::Replicating);
}

#[test]
fn p12_a_member_that_cannot_store_the_inputs_is_replaced() {
    let mut a = Alone::new(1);
    a.peer(2);
    let (_, out) = a.submit(1, 2);
    a.peer(3);
    let refused = Response::Refused(Refusal::Full("read-only".into()));
    let mut out = a.answer(&out, |r| matches!(r, Request::Replicate(_)), refused);
    for _ in 0..20 {
        out.extend([a.hear(2), a.hear(3), a.pass(500)].into_iter().flatten());
    }
    assert!(facts(&out).contains(&FactBody::AddReplica(id(3))));
}

#[test]
fn p12_nobody_says_that_it_holds_a_job_before_it_knows_that_it_is_in_r() {
    let mut a = Alone::new(4);
    a.peer(1);
    let signed = kept_by(&[1, 2], 2, spec(5));
    let job = signed.job();
    let holds =
        |out: &[Output]| out.iter().any(|o| matches!(o, Output::Send(_, Message::Held { .. })));
    let (r, out) = a.ask(1, Request::Replicate(signed));
    assert!(matches!(r, Response::Replicating));
    assert!(tickets(&out).is_empty() && !holds(&a.commit_all(&out)));
    let out = a.tell(1, vec![sign(job, id(1), FactBody::AddReplica(id(4)))]);
    let out = a.commit_all(&out);
    assert!(holds(&a.commit_all(&out)), "the fact first, then the job, then the word");
}

/// A member of R that keeps a result of node 1 with a blob, and found that blob damaged. What it wants then.
fn decayed(pinned: bool) -> (Alone, JobId, filch_types::FactId, Vec<Output>) {
    let mut a = Alone::new(2);
    a.peer(1);
    let (job, _) = a.keep(1, kept_by(&[1, 2], 2, spec(1)));
    let blob = BlobId([5; 32]);
    let result_batch = result(job, id(1), printed(blob, 9000));
    let fact = result_batch.id();
    let out = a.tell(1, vec![result_batch]);
    let out = a.give(Input::Fetched(fetch(&out).expect("closure first")));
    a.commit_all(&out);
    if pinned {
        let body =
            FactBody::Pin(vec![filch_types::fact::PinRun { lo: 0, count: 1, result_batch: fact }]);
        let pin = sign(job, id(1), body);
        let out = a.tell(1, vec![pin]);
        a.commit_all(&out);
    }
    assert_eq!(a.node.job(job).unwrap().state, JobState::Succeeded);
    let out = a.give(Input::ResultsLost(job, vec![(fact, vec![BlobRef { id: blob, len: 9000 }])]));
    (a, job, fact, out)
}

/// Fails the fetch, and those that follow in the next seconds.
fn nobody_has_it(a: &mut Alone, mut out: Vec<Output>) -> Vec<Output> {
    let mut all = Vec::new();
    for _ in 0..40 {
        if let Some(f) = fetch(&out) {
            all.extend(a.give(Input::FetchFailed(f, "nobody".into())));
        }
        out = a.pass(500);
        all.extend(out.iter().cloned());
    }
    all
}

#[test]
fn p4_a_result_whose_bytes_are_damaged_is_fetched_from_the_others() {
    let (mut a, job, _, out) = decayed(false);
    let f = fetch(&out).expect("asked for at once");
    let out = a.give(Input::Fetched(f));
    assert!(!out.iter().any(|o| matches!(o, Output::Commit { .. })));
    assert_eq!(a.node.job(job).unwrap().state, JobState::Succeeded);
}

#[test]
fn p4_losing_the_bytes_everywhere_loses_done() {
    let (mut a, job, fact, out) = decayed(false);
    let all = nobody_has_it(&mut a, out);
    let lost = all.iter().find_map(|o| match o {
        Output::Commit { ticket, records, .. } if records.contains(&Record::Lost(job, fact)) => {
            Some(*ticket)
        }
        _ => None,
    });
    let out = a.give(Input::Committed(lost.expect("the ledger is told first")));
    assert!(out.iter().any(|o| matches!(o, Output::ReadFacts(j) if *j == job)));
    a.give(Input::FactsRead(job, vec![]));
    assert_eq!(a.node.job(job).unwrap().state, JobState::Active, "the task runs again");
}

#[test]
fn s5_what_is_final_stays_though_nobody_has_its_bytes() {
    let (mut a, job, fact, out) = decayed(true);
    let all = nobody_has_it(&mut a, out);
    assert!(!records(&all).contains(&Record::Lost(job, fact)));
    assert!(fetch(&all).is_some(), "and is looked for, ever more rarely");
    assert_eq!(a.node.job(job).unwrap().state, JobState::Succeeded);
}

/// Found by seed `disks 1443`: the answer of a process that was gone came after the first word of its successor with another disk.
#[test]
fn p5_a_late_word_of_a_process_that_is_gone_does_not_stay_in_force() {
    let mut a = Alone::new(1);
    let hello = |store: u8, boot: u64| Hello {
        store: StoreId([store; 16]),
        machine: MachineId([2; 16]),
        boot,
        name: "n2".into(),
        slots: 1,
        capabilities: vec!["handler:noop".into()],
        has: Default::default(),
        draining: false,
        unfinished: vec![],
    };
    let asked = |out: &[Output]| {
        out.iter().find_map(|o| match o {
            Output::Request(_, req, Request::Hello(_)) => Some(*req),
            _ => None,
        })
    };
    let before = asked(&a.give(Input::PeerUp(id(2)))).expect("asks who it is");
    let (_, out) = a.ask(2, Request::Hello(hello(8, 1)));
    assert_eq!(asked(&out), None, "the first word is believed");
    let again =
        asked(&a.give(Input::Response(before, Response::Hello(hello(7, 2))))).expect("asks again");
    let (job, _) = a.submit(1, 2);
    let held = |store| Message::Held { job, store: StoreId([store; 16]) };
    let late = a.give(Input::Message(id(2), held(7)));
    assert!(!accepted(&late), "it may have been said before the disk was lost");
    a.give(Input::Response(again, Response::Hello(hello(8, 1))));
    let out = a.give(Input::Message(id(2), held(8)));
    assert!(accepted(&out), "its present store counts");
}

/// Found by seed `disks 7000032`: a heartbeat of the life before came after the hello of the new store, and counted for it.
#[test]
fn s1_a_late_digest_of_a_lost_store_is_no_copy_in_the_new_one() {
    let mut a = Alone::new(1);
    a.peer(2);
    let (job, _) = a.submit(1, 2);
    let hello = Hello {
        store: StoreId([8; 16]),
        machine: MachineId([2; 16]),
        boot: 1,
        name: "n2".into(),
        slots: 2,
        capabilities: vec![],
        has: Default::default(),
        draining: false,
        unfinished: vec![],
    };
    let (_, out) = a.ask(2, Request::Hello(hello.clone()));
    a.answer(&out, |r| matches!(r, Request::Hello(_)), Response::Hello(hello));
    let digests =
        vec![JobDigest { job, facts: 0, xor: filch_types::FactId::default(), held: true }];
    let beat = Request::Beat(Beat { digests, ..Beat::default() });
    assert!(!accepted(&a.ask(2, beat).1));
    let store = StoreId([8; 16]);
    let out = a.give(Input::Message(id(2), Message::Held { job, store }));
    assert!(accepted(&out), "what names the new store counts at once");
}

#[test]
fn a_cancel_after_the_end_changes_nothing() {
    let mut a = Alone::new(1);
    let (job, _) = a.submit(1, 1);
    let out = a.tell(4, vec![result(job, id(4), failed(1))]);
    a.commit_all(&out);
    let out = a.give(Input::Revoke { client: ClientId(2), job, delete: false });
    a.commit_all(&out);
    assert_eq!(a.node.job(job).map(|v| v.state), Some(JobState::Failed));
}
