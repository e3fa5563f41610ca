//! The stewardship of a job (P7): wrong beliefs end by asking whoever is believed to be the steward.

use filch_core::{Event, Input, Output};
use filch_types::ranges::Range;
use filch_types::record::Record;
use filch_types::wire::{
    Beat, JobBeatAck, JobState, LeaseKind, LeaseRun, Message, Request, Response, Summary, Term,
};
use filch_types::{BlobId, Epoch, FactBody, JobId, NodeId, RangeSet, ResultRun, StoreId};

use crate::common;
use crate::common::alone::{Alone, fetch, records};
use crate::common::{id, job_beat, kept_by, ok, printed, result_batch, sign, spec};

const MS_OF_BEATS: u64 = 2500;

/// Node 2 keeps a job together with nodes 1 and 3, whose owner is gone if `r` begins with node 4, and takes node 1 for the steward in the second round.
fn member(r: &[u8]) -> (Alone, JobId) {
    keeps(Alone::new(2), r)
}

fn keeps(mut a: Alone, r: &[u8]) -> (Alone, JobId) {
    a.peer(1);
    a.peer(3);
    let (job, _) = a.keep(1, kept_by(r, 2, spec(5)));
    a.give(Input::Gossip(summary(job, r, 1)));
    assert_eq!(a.node.job(job).map(|v| v.steward), Some(id(1)));
    (a, job)
}

/// Returns the summary by node 1, the steward of the job in the second round.
fn summary(job: JobId, r: &[u8], seq: u64) -> Summary {
    let epoch = Epoch::new(2, &StoreId([1; 16]));
    Summary {
        owner: id(r[0]),
        steward: id(1),
        seq,
        total: 5,
        grantable: 0,
        is_data: false,
        ..common::summary(job, r, epoch)
    }
}

fn third() -> Epoch {
    Epoch::new(3, &StoreId([5; 16]))
}

/// Returns the epochs in which the node becomes the steward.
fn taken(out: &[Output]) -> Vec<Epoch> {
    let of = |o: &Output| if let Output::Event(Event::Steward(_, e)) = o { Some(*e) } else { None };
    out.iter().filter_map(of).collect()
}

fn becomes_steward(out: &[Output]) -> bool {
    !taken(out).is_empty()
}

fn says(job: JobId, steward: Option<NodeId>, epoch: Epoch) -> JobBeatAck {
    JobBeatAck::new(job, steward, epoch, JobState::Active)
}

/// Answers the next heartbeat to node `n`: whom it takes for the steward.
fn denies(a: &mut Alone, n: u8, ack: JobBeatAck) -> Vec<Output> {
    let out = a.pass(MS_OF_BEATS);
    let asked = |b: &Beat| b.terms.iter().any(|o| o.job == ack.job);
    let req = out.iter().find_map(|o| match o {
        Output::Request(to, req, Request::Beat(b)) if *to == id(n) && asked(b) => Some(*req),
        _ => None,
    });
    let jobs = vec![ack];
    a.give(Input::Response(
        req.expect("it asks whom it believes in"),
        Response::Beat { jobs, digests: vec![] },
    ))
}

/// Asks node 2 as if it were the steward, and says what it answers.
fn inquires(a: &mut Alone, from: u8, job: JobId, epoch: Epoch) -> (JobBeatAck, Vec<Output>) {
    let beat = Beat { terms: vec![Term { job, epoch }], ..Beat::default() };
    let (r, out) = a.ask(from, Request::Beat(beat));
    let Response::Beat { mut jobs, .. } = r else { panic!("{r:?}") };
    (jobs.remove(0), out)
}

/// Two members that each take the other for the steward, found by seed `disks 1210`: one of them had lost its disk, so that their epochs differ.
#[test]
fn l1_two_that_believe_in_each_other_do_not_wait_for_ever() {
    let (mut a, job) = member(&[4, 2, 1, 3]);
    let out = denies(&mut a, 1, says(job, Some(id(2)), Epoch::new(1, &StoreId([4; 16]))));
    assert!(becomes_steward(&out), "the first of R that lives");
    let (mut a, job) = member(&[1, 2, 3]);
    let out = denies(&mut a, 1, says(job, Some(id(2)), Epoch::new(1, &StoreId([4; 16]))));
    assert!(
        !becomes_steward(&out),
        "the first of R lives: it is asked again, and hears by that that it is to take the stewardship"
    );
    let out = a.give(Input::PeerDown(id(1)));
    assert!(!becomes_steward(&out));
    assert!(becomes_steward(&a.pass(MS_OF_BEATS)));
}

#[test]
fn a_member_that_does_not_know_the_job_is_passed_over() {
    let (mut a, job) = member(&[1, 2, 3]);
    let out = denies(&mut a, 1, says(job, None, Epoch::FIRST));
    assert!(becomes_steward(&out), "the next of R");
}

/// Found by a seed of `disks`: the steward was gone, and the next of R had lost its disk and fetched the inputs of the job for minutes.
#[test]
fn l5_a_member_without_a_copy_that_waits_for_a_dead_steward_is_passed_over() {
    let (mut a, job) = member(&[3, 1, 2]);
    a.give(Input::PeerDown(id(3)));
    let out = denies(&mut a, 1, says(job, Some(id(3)), Epoch::new(2, &StoreId([1; 16]))));
    assert!(becomes_steward(&out));
}

#[test]
fn who_is_asked_as_the_steward_says_who_is_or_becomes_steward() {
    let (mut a, job) = member(&[4, 2, 1, 3]);
    let (ack, out) = inquires(&mut a, 3, job, third());
    assert_eq!(
        (ack.steward, becomes_steward(&out)),
        (Some(id(1)), false),
        "it believes in another one, which has to be asked itself"
    );
    let (ack, out) = inquires(&mut a, 1, job, third());
    assert_eq!(ack.steward, Some(id(2)), "whom it believed in believes in it");
    assert!(becomes_steward(&out));
    assert!(ack.epoch.round() > 3, "later than any epoch that it heard of: {}", ack.epoch);
}

#[test]
fn a_steward_that_hears_of_a_later_epoch_steps_down_and_of_a_lie_does_not() {
    let (mut a, job) = member(&[4, 2, 1, 3]);
    let (ack, _) = inquires(&mut a, 1, job, third());
    let (lie, _) = inquires(&mut a, 3, job, Epoch::new(5000, &StoreId([3; 16])));
    assert_eq!((lie.steward, lie.epoch), (Some(id(2)), ack.epoch));
    // The number names who is the steward: the last of R.
    let later = Epoch::new(ack.epoch.round() + 1, &StoreId([3; 16]));
    let (heard, _) = inquires(&mut a, 1, job, later);
    assert_eq!((heard.steward, heard.epoch), (Some(id(3)), later));
    let out = denies(&mut a, 3, says(job, Some(id(1)), later));
    assert!(!becomes_steward(&out), "it follows whom that one names");
}

#[test]
fn who_goes_down_hands_over_to_the_next_one_at_once() {
    let (mut a, job) = member(&[4, 2, 1, 3]);
    let (_, out) = inquires(&mut a, 1, job, Epoch::FIRST);
    assert!(becomes_steward(&out));
    a.give(Input::Drain);
    let told = a.beats(10).into_iter().any(|b| b.terms.iter().any(|o| o.job == job));
    assert!(told, "the next one hears that the stewardship is its own");
    let (ack, out) = inquires(&mut a, 3, job, Epoch::FIRST);
    assert_ne!(ack.steward, Some(id(2)));
    assert!(!becomes_steward(&out));
}

/// Returns the tasks that a node is granted, one call after the other.
fn granted(a: &mut Alone, to: u8, job: JobId) -> RangeSet {
    let mut got = RangeSet::default();
    let claim = Request::Claim { job, want: 40, idle: 2 };
    while let Response::Grant { runs, .. } = a.ask(to, claim.clone()).0 {
        runs.iter().for_each(|run| got.insert(run.range()));
    }
    got
}

#[test]
fn what_nobody_held_when_a_steward_went_down_is_granted_by_the_next_one_at_once() {
    let epoch = Epoch::new(2, &StoreId([1; 16]));
    for first in ["the handover", "the stewardship"] {
        let (mut a, job) = member(&[4, 2, 1, 3]);
        let free = vec![Range::new(0, 2), Range::new(3, 4), Range::new(4, 99)];
        let handover = Input::Message(id(1), Message::Handover { job, epoch, free });
        if first == "the handover" {
            a.give(handover.clone());
        }
        let (ack, out) = inquires(&mut a, 1, job, epoch);
        assert_eq!(ack.steward, Some(id(2)));
        assert!(granted(&mut a, 3, job).is_empty(), "no stewardship without its round on disk");
        a.commit_all(&out);
        a.give(handover);
        assert!(granted(&mut a, 3, job).is_empty(), "one that stays still runs them");
        a.drains(1);
        let got: Vec<Range> = granted(&mut a, 3, job).iter().collect();
        assert_eq!(
            got,
            [Range::new(0, 2), Range::new(3, 4)],
            "{first} first; the others may be with somebody"
        );
        a.beats(10_000);
        let mut all = granted(&mut a, 3, job);
        a.node.holding(job).into_iter().for_each(|r| all.insert(r));
        assert_eq!(all.len(), 5, "nobody has said that it holds any");
    }
}

#[test]
fn s11_what_somebody_runs_while_the_next_steward_listens_stays_with_it() {
    let epoch = Epoch::new(2, &StoreId([1; 16]));
    let (mut a, job) = member(&[4, 2, 1, 3]);
    a.drains(1);
    a.give(Input::Message(id(1), Message::Handover { job, epoch, free: vec![Range::new(0, 2)] }));
    let (_, out) = inquires(&mut a, 1, job, epoch);
    a.commit_all(&out);
    // It takes longer than a lease.
    let attempt = epoch.attempt(1);
    let held = vec![LeaseRun { lo: 2, count: 1, attempt, hops: 0, kind: LeaseKind::Normal }];
    let jobs = vec![job_beat(job, epoch, 1, held)];
    let mut all = RangeSet::default();
    for _ in 0..10 {
        a.ask(1, Request::Beat(Beat { jobs: jobs.clone(), ..Beat::default() }));
        a.pass(1_000);
        granted(&mut a, 3, job).iter().for_each(|r| all.insert(r));
        a.node.holding(job).into_iter().for_each(|r| all.insert(r));
    }
    assert_eq!(all.iter().collect::<Vec<_>>(), [Range::new(0, 2), Range::new(3, 5)]);
}

#[test]
fn a_handover_says_nothing_once_somebody_else_has_been_steward() {
    let (mut a, job) = member(&[4, 2, 1, 3]);
    let epoch = Epoch::new(1, &StoreId([3; 16]));
    a.drains(3);
    a.give(Input::Message(id(3), Message::Handover { job, epoch, free: vec![Range::new(0, 5)] }));
    let (_, out) = inquires(&mut a, 1, job, epoch);
    a.commit_all(&out);
    assert!(granted(&mut a, 3, job).is_empty());
}

#[test]
fn who_goes_down_hands_on_what_nobody_holds() {
    let mut a = Alone::new(1);
    a.peer(2);
    let (job, _) = a.submit(40, 2);
    let Response::Grant { runs, .. } = a.ask(2, Request::Claim { job, want: 4, idle: 2 }).0 else {
        panic!("there is work")
    };
    let out = a.give(Input::Drain);
    let free = out.iter().find_map(|o| match o {
        Output::Send(to, Message::Handover { free, .. }) if *to == id(2) => {
            Some(free.iter().copied().collect::<RangeSet>())
        }
        _ => None,
    });
    let free = free.expect("the next one is told");
    let held = runs.iter().any(|run| free.gaps(run.range()).is_empty());
    assert!(!held && free.len() >= 20, "{free:?}");
}

/// A node that has lost its disk, or rows of it, has forgotten its rounds, and takes one of them
/// again if nobody tells it.
#[test]
fn p13_a_steward_with_a_new_disk_never_grants_the_numbers_of_the_old_one() {
    let epochs = [2, 9].map(|store| {
        let (mut a, job) = keeps(Alone::with_store(2, StoreId([store; 16])), &[4, 2, 1, 3]);
        inquires(&mut a, 1, job, Epoch::FIRST).0.epoch
    });
    assert_eq!(epochs[0].round(), epochs[1].round());
    assert_ne!(epochs[0].attempt(1), epochs[1].attempt(1));
}

/// Found by a seed of `swarm`: its client asked again after a restart, an input had to be fetched again, and it took the job for a new one.
#[test]
fn p13_a_submitter_that_was_started_again_never_begins_anew() {
    let epochs = |a: &mut Alone, job: Option<JobId>| {
        a.peer(2);
        let (_, mut out) = a.submits(spec(2), 2);
        if let Some(job) = job {
            a.give(Input::ClosureLost(job));
            out.extend(a.give(Input::ClosureHeld(job)));
        }
        out.extend(a.commit_all(&out.clone()));
        out.extend(a.pass(20_000));
        (taken(&out), out)
    };
    let mut a = Alone::new(1);
    let (first, out) = epochs(&mut a, None);
    assert_eq!(first, [Epoch::FIRST]);
    let mut a = Alone::new(1);
    records(&out).into_iter().for_each(|r| a.node.restore(r));
    let job = a.node.jobs().first().map(|j| j.job).expect("it is on disk");
    let (later, _) = epochs(&mut a, Some(job));
    assert!(later.iter().all(|e| *e > Epoch::FIRST) && !later.is_empty(), "{later:?}");
}

/// Found by a seed of `disks`: its disk was lost, others gave it the job again, and its client asked once more before all of it was there.
#[test]
fn p13_a_submitter_that_got_its_job_back_from_others_never_begins_anew() {
    let mut a = Alone::new(1);
    a.peer(2);
    let (job, out) = a.submits(spec(2), 2);
    let manifest = records(&out).into_iter().find(|r| matches!(r, Record::Manifest(..)));
    let mut a = Alone::with_store(1, StoreId([9; 16]));
    a.node.restore(manifest.expect("it is kept"));
    a.peer(2);
    let (_, mut out) = a.submits(spec(2), 2);
    out.extend(a.give(Input::ClosureHeld(job)));
    let mut later = a.commit_all(&out);
    later.extend(a.pass(20_000));
    let epoch = taken(&later).first().copied();
    assert!(epoch.is_some_and(|e| e > Epoch::FIRST), "{epoch:?}");
}

/// Node 2 has this on its disk of a job that nodes 1 and 3 were to keep, and is alone for so long.
fn alone_with(
    records: impl FnOnce(JobId) -> Vec<Record>,
    seconds: u32,
) -> (Alone, JobId, Vec<Output>) {
    let signed = kept_by(&[1, 3], 1, spec(5));
    let job = signed.job();
    let mut a = Alone::new(2);
    a.node.restore(Record::Manifest(job, signed));
    records(job).into_iter().for_each(|r| a.node.restore(r));
    let mut all = Vec::new();
    for _ in 0..seconds {
        let out = a.pass(1_000);
        all.extend(a.commit_all(&out));
        all.extend(out);
    }
    (a, job, all)
}

/// Found by a seed of `disks`: the last who kept a job had lost the fact by which it was a member, and nobody was left to tell it.
#[test]
fn l5_who_alone_keeps_a_job_becomes_steward_though_no_fact_names_it() {
    let (a, job, all) = alone_with(|job| vec![Record::Held(job)], 20);
    assert!(becomes_steward(&all), "{:?}", a.node.job(job));
}

/// Found by a seed of `disks`: it was alone with a job that had ended, belonged to nobody's R, and so made no copies.
#[test]
fn l3_who_alone_keeps_a_job_that_is_over_joins_it() {
    let done = |job| {
        let runs = vec![ResultRun { count: 5, ..ResultRun::one(0, 1, 5, ok()) }];
        let done = result_batch(job, id(3), runs);
        vec![Record::Held(job), Record::Fact(job, done.id(), done)]
    };
    let (a, job, _) = alone_with(done, 400);
    let view = a.node.job(job).unwrap();
    assert_eq!((view.state, view.replicas.contains(&id(2))), (JobState::Succeeded, true));
}

/// Found by the same seed: that it was a member went with the results that it had without their bytes.
#[test]
fn l3_a_member_that_begins_anew_stays_a_member() {
    let joins = |job| {
        let body = FactBody::AddReplica(id(2));
        let fact = sign(job, id(1), body);
        vec![Record::Fact(job, fact.id(), fact)]
    };
    let (a, job, all) = alone_with(joins, 20);
    assert!(!records(&all).iter().any(|r| matches!(r, Record::Lost(..))));
    assert_eq!(a.node.facts(job).len(), 1);
    assert_eq!(a.node.job(job).map(|v| v.replicas), Some(vec![id(1), id(3), id(2)]));
}

/// A steward says that the job was cancelled, and is lost before anybody has the fact: then it was not.
#[test]
fn l1_who_heard_of_a_cancel_that_nobody_remembers_asks_for_work_again() {
    let (mut a, job) = member(&[1, 2, 3]);
    let mut over = says(job, Some(id(1)), Epoch::new(2, &StoreId([1; 16])));
    over.state = JobState::Cancelled;
    denies(&mut a, 1, over);
    a.give(Input::PeerDown(id(1)));
    let mut next = summary(job, &[1, 2, 3], 1);
    (next.steward, next.epoch, next.grantable) = (id(3), third(), 5);
    let mut out = a.give(Input::Message(id(3), Message::Announce(vec![next])));
    out.extend(a.pass(MS_OF_BEATS));
    assert!(
        out.iter()
            .any(|o| matches!(o, Output::Request(to, _, Request::Claim { .. }) if *to == id(3)))
    );
}

/// Found by a seed of `minimal`: it had tried to become the steward with a full disk, and believed in itself from then on.
#[test]
fn l5_who_could_not_become_steward_follows_who_is() {
    let (mut a, job) = member(&[1, 2, 3]);
    a.give(Input::PeerDown(id(1)));
    let out = a.pass(MS_OF_BEATS);
    assert!(becomes_steward(&out));
    a.refuse_all(&out);
    a.peer(1);
    let summary = summary(job, &[1, 2, 3], 2);
    a.give(Input::Message(id(1), Message::Announce(vec![summary])));
    assert_eq!(a.node.job(job).map(|v| v.steward), Some(id(1)));
}

/// Found by a seed of `crash`: an owner came back when its job had ended elsewhere, became the steward, and ran again what it was still fetching.
#[test]
fn s11_nobody_runs_a_task_again_whose_result_is_on_its_way() {
    let mut a = Alone::new(1);
    a.peer(2);
    let (job, _) = a.submit(40, 1);
    let last = ResultRun::one(39, 1, 5, printed(BlobId([5; 32]), 9000));
    let out = a.tell(2, vec![result_batch(job, id(2), vec![last])]);
    let fetches = fetch(&out).expect("closure first");
    let before = granted(&mut a, 2, job);
    assert!(before.contains(38) && !before.contains(39));
    a.give(Input::FetchFailed(fetches, "nobody".into()));
    assert!(granted(&mut a, 2, job).contains(39));
}

/// A faulty member says that it ran tasks which the job has not got: they must not come into the pool when their bytes do not.
#[test]
fn results_of_tasks_that_do_not_exist_make_none() {
    let mut a = Alone::new(1);
    a.peer(2);
    let (job, _) = a.submit(40, 1);
    let beyond = |lo| ResultRun::one(lo, 1, 5, printed(BlobId([5; 32]), 9000));
    let results = result_batch(job, id(2), (30..50).map(beyond).collect());
    let out = a.tell(2, vec![results]);
    a.give(Input::FetchFailed(fetch(&out).expect("closure first"), "nobody".into()));
    let got = granted(&mut a, 2, job);
    assert!(got.contains(39) && !got.contains(40));
}

/// Tasks that a worker lists are its own, also while their results are on their way here: if a
/// result does not come, nobody else runs the task.
#[test]
fn s11_a_task_whose_result_does_not_come_stays_with_who_has_it() {
    let (mut a, job) = member(&[4, 2, 1, 3]);
    let result =
        result_batch(job, id(3), vec![ResultRun::one(4, 7, 5, printed(BlobId([5; 32]), 9000))]);
    let out = a.tell(3, vec![result]);
    let fetches = fetch(&out).expect("closure first");
    let (ack, _) = inquires(&mut a, 1, job, Epoch::FIRST);
    assert_eq!(ack.steward, Some(id(2)), "it takes the stewardship meanwhile");
    let held = vec![LeaseRun { lo: 4, count: 1, attempt: 7, hops: 0, kind: LeaseKind::Normal }];
    let jobs = vec![job_beat(job, ack.epoch, 0, held)];
    a.ask(3, Request::Beat(Beat { jobs, ..Beat::default() }));
    a.give(Input::FetchFailed(fetches, "nobody".into()));
    let leased = a.node.leases(job).expect("in stewardship").held;
    assert!(leased.iter().any(|(r, n)| r.lo == 4 && *n == id(3)), "{leased:?}");
}

/// A member with a full disk has no room to write a round, so whoever is the steward stays there.
#[test]
fn l5_a_member_with_a_full_disk_is_no_candidate() {
    let (mut a, job) = member(&[2, 1, 3]);
    a.give(Input::PeerDown(id(1)));
    let out = a.pass(MS_OF_BEATS);
    assert!(becomes_steward(&out));
    a.refuse_all(&out);
    a.peer(1);
    let out = a.give(Input::Message(id(1), Message::Announce(vec![summary(job, &[2, 1, 3], 2)])));
    assert!(!becomes_steward(&out));
    assert_eq!(a.node.job(job).map(|v| v.steward), Some(id(1)));
}
