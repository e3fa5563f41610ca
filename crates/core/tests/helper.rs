//! A node that only helps with a job, or reads along: it keeps what it owes and nothing else.

use filch_core::io::{ClientId, LaunchId, Reply};
use filch_core::{ClientError, Input, Output};
use filch_types::record::Record;
use filch_types::wire::{
    Beat, JobBeatAck, JobState, LeaseKind, LeaseRun, Message, Refusal, Request, Response,
};
use filch_types::{
    BlobId, BlobRef, Epoch, FactBody, FactId, JobId, JobSpec, NodeId, Outcome, ResultRun,
    SignedFact, StoreId,
};

use crate::common::alone::{Alone, fetch, records};
use crate::common::{
    World, divisible, failed, id, job_beat, kept_by, ok, printed, result, sign, spec, summary,
};

/// A job of node 1 that a helper hears of, kept by `r`; what it does then.
fn hears_of(a: &mut Alone, r: &[u8], epoch: Epoch, spec: JobSpec) -> (JobId, Vec<Output>) {
    r.iter().for_each(|n| a.peer(*n));
    let signed = kept_by(r, 1, spec);
    let job = signed.job();
    let out = a.give(Input::Gossip(summary(job, r, epoch)));
    (job, a.answer(&out, |r| matches!(r, Request::Manifest(_)), Response::Manifest(signed)))
}

fn claims(r: &Request) -> bool {
    matches!(r, Request::Claim { .. })
}

/// Tells the node that node 1 has these facts on disk.
fn stored(a: &mut Alone, job: JobId, facts: Vec<FactId>) -> Vec<Output> {
    let store = StoreId([1; 16]);
    a.give(Input::Message(id(1), Message::Stored { job, store, facts }))
}

/// A helper that was granted task 0 of a job of node 1, as attempt 1 of an epoch; what it did then.
fn helps(a: &mut Alone, epoch: Epoch, granted_in: Epoch) -> (JobId, Vec<Output>) {
    let (job, out) = hears_of(a, &[1], epoch, spec(1));
    let out = a.answer(&out, claims, grant(granted_in, 1, 1));
    (job, out)
}

fn grant(epoch: Epoch, grant: u64, attempt: u64) -> Response {
    let runs = vec![LeaseRun { lo: 0, count: 1, attempt, hops: 0, kind: LeaseKind::Normal }];
    Response::Grant { epoch, grant, runs, parts: vec![] }
}

fn launched(out: &[Output]) -> Option<(LaunchId, u64)> {
    out.iter().find_map(|o| match o {
        Output::Launch(l) => Some((l.id, l.attempt)),
        _ => None,
    })
}

/// The launch of task 0 ends so; everything that is done until its result is on its way.
fn ends(a: &mut Alone, launch: LaunchId, attempt: u64, outcome: Outcome) -> Vec<Output> {
    let mut out =
        a.give(Input::Finished { launch, runs: vec![ResultRun::one(0, attempt, 5, outcome)] });
    out.extend(a.pass(2_500));
    out
}

#[test]
fn s11_a_retry_is_taken_though_the_ack_of_the_failure_is_still_on_its_way() {
    let mut a = Alone::new(2);
    let (job, out) = helps(&mut a, Epoch::FIRST, Epoch::FIRST);
    let (launch, attempt) = launched(&out).expect("it runs");
    a.give(Input::Finished { launch, runs: vec![ResultRun::one(0, attempt, 1, failed(1))] });
    // It had asked for its other slot before.
    let out = a.answer(&out, claims, grant(Epoch::FIRST, 2, 2));
    assert_eq!(launched(&out).map(|l| l.1), Some(2));
    // The ack of the first attempt says nothing of the second.
    let (launch, _) = launched(&out).unwrap();
    a.give(Input::Finished { launch, runs: vec![ResultRun::one(0, 2, 1, ok())] });
    let facts = a.node.facts(job);
    stored(&mut a, job, facts);
    let held = a
        .beats(1000)
        .into_iter()
        .find_map(|b| b.jobs.into_iter().find(|j| j.job == job))
        .map(|j| j.held);
    assert_eq!(held.map(|h| h[0].attempt), Some(2), "until its own ack it is listed");
}

#[test]
fn l1_a_steward_that_lost_its_round_hears_of_the_later_epoch() {
    let mut a = Alone::new(2);
    let later = Epoch::new(2, &StoreId([3; 16]));
    let (job, out) = helps(&mut a, later, Epoch::new(1, &StoreId([1; 16])));
    assert_eq!(launched(&out), None, "granted in an epoch that is over");
    let said = a.beats(1000).into_iter().find_map(|b| b.jobs.into_iter().find(|j| j.job == job));
    assert_eq!(said.map(|j| j.epoch), Some(later));
}

/// Helpers ask any living node about the end of a job when all of R are gone: a node that knows of
/// it may be no member of R.
#[test]
fn l6_a_helper_whose_members_of_r_are_gone_hears_of_the_delete_from_others() {
    let mut a = Alone::new(2);
    let (job, out) = helps(&mut a, Epoch::FIRST, Epoch::FIRST);
    let (launch, attempt) = launched(&out).unwrap();
    let out = ends(&mut a, launch, attempt, ok());
    a.commit_all(&out);
    a.give(Input::PeerDown(id(1)));
    a.peer(3);
    let asks =
        |o: &Output| matches!(o, Output::Request(to, _, Request::Digest { .. }) if *to == id(3));
    let mut asked = false;
    for _ in 0..100 {
        asked |= a.pass(3_000).iter().any(asks);
        a.hear(3);
    }
    assert!(asked, "nobody of R acks its result");
    let tomb = sign(job, id(1), FactBody::Delete);
    let out = a.tell(3, vec![tomb]);
    a.commit_all(&out);
    assert!(a.node.job(job).is_none(), "nothing of it is left");
}

/// Found by a seed of `disks`: all who kept a deleted job had lost its end, and a helper that knew of it heard them announce the job.
#[test]
fn s9_who_knows_of_the_end_tells_a_steward_that_goes_on() {
    let mut a = Alone::new(2);
    let (job, _) = hears_of(&mut a, &[1], Epoch::FIRST, spec(2));
    let tomb = sign(job, id(1), FactBody::Delete);
    let out = a.tell(1, vec![tomb.clone()]);
    a.commit_all(&out);
    let told = |out: Vec<Output>| {
        let tomb = Message::Facts(vec![tomb.clone()]);
        out.into_iter()
            .filter(|o| matches!(o, Output::Send(to, m) if *to == id(1) && *m == tomb))
            .count()
    };
    let out = a.give(Input::Gossip(summary(job, &[1], Epoch::FIRST)));
    assert_eq!(told(out), 1);
    assert!(told(a.pass(5_000)) > 0, "the message may be lost");
    stored(&mut a, job, vec![tomb.id()]);
    assert_eq!(told(a.pass(60_000)), 0, "it knows now");
}

/// 200 seconds in which these live, and know nothing of the job: who is asked about it.
fn nobody_knows(a: &mut Alone, mut out: Vec<Output>, peers: &[u8]) -> Vec<NodeId> {
    let mut asked = Vec::new();
    for _ in 0..200 {
        while let Some(o) = out.pop() {
            if let Output::Request(
                to,
                req,
                Request::Claim { .. } | Request::Steal { .. } | Request::Digest { .. },
            ) = o
            {
                asked.push(to);
                out.extend(a.give(Input::Response(req, Response::Refused(Refusal::UnknownJob))));
            }
        }
        peers.iter().for_each(|n| out.extend(a.hear(*n)));
        out.extend(a.pass(1_000));
    }
    asked
}

/// Found by a seed of `swarm`: neighbours were asked for parts of a task that had gone with all who kept it, every other second.
#[test]
fn l7_a_helper_whose_steward_is_gone_grows_quiet_though_neighbours_answer() {
    let mut a = Alone::new(2);
    a.peer(4);
    let (_, out) = hears_of(&mut a, &[1], Epoch::FIRST, divisible());
    let nothing = Response::Nothing { steward: id(1), victims: vec![], state: JobState::Active };
    let mut out = a.answer(&out, claims, nothing);
    out.extend(a.give(Input::PeerDown(id(1))));
    let asked = nobody_knows(&mut a, out, &[4]);
    assert!(asked.contains(&id(4)) && asked.len() < 30, "{}", asked.len());
}

/// Found by a seed of `swarm`: its last facts had found the disk full, and nobody looked again whether it may forget the job.
#[test]
fn l6_a_helper_forgets_a_job_whose_last_facts_a_full_disk_refused() {
    let mut a = Alone::new(2);
    let (job, out) = helps(&mut a, Epoch::FIRST, Epoch::FIRST);
    let (launch, attempt) = launched(&out).unwrap();
    let out = ends(&mut a, launch, attempt, ok());
    let facts = out.iter().flat_map(|o| match o {
        Output::Send(_, Message::Facts(facts)) => facts.iter().map(SignedFact::id).collect(),
        _ => vec![],
    });
    // Delivered before it is on the own disk.
    stored(&mut a, job, facts.collect());
    let over = Response::Nothing { steward: id(1), victims: vec![], state: JobState::Succeeded };
    for o in a.pass(5_000) {
        if let Output::Request(_, req, Request::Claim { .. }) = o {
            a.give(Input::Response(req, over.clone()));
        }
    }
    assert!(a.node.job(job).is_some_and(|v| v.manifest.is_some()), "its facts are under way");
    a.refuse_all(&out);
    a.pass(10_000);
    assert!(
        a.node.job(job).is_none_or(|v| v.manifest.is_none()),
        "nothing of it is wanted any more"
    );
}

/// Found by a seed of `swarm`: the steward had lost its disk, and was asked for work for ever, though others had the tombstone.
#[test]
fn l6_a_helper_that_asks_who_does_not_know_the_job_turns_to_the_next() {
    let mut a = Alone::new(2);
    a.peer(4);
    let (job, out) = hears_of(&mut a, &[1, 3], Epoch::FIRST, spec(1));
    let asked = nobody_knows(&mut a, out, &[1, 3, 4]);
    assert_eq!(asked[..2], [id(1), id(3)], "the members of R first");
    assert!(asked.contains(&id(4)), "then whoever is there: {asked:?}");
    assert!(asked.len() < 20, "ever more rarely: {asked:?}");
    assert!(a.node.job(job).is_some(), "that nobody knows it means nothing (P11)");
}

/// Found by a seed of `disks`: it listed the tasks as its own for ever, and they ran nowhere.
#[test]
fn p4_a_helper_that_reads_along_gives_up_results_whose_bytes_or_rows_nobody_has() {
    for rows in [false, true] {
        let mut a = Alone::new(2);
        let (job, out) = helps(&mut a, Epoch::FIRST, Epoch::FIRST);
        let (launch, attempt) = launched(&out).unwrap();
        let blob = BlobId([5; 32]);
        a.give(Input::Watch(job));
        let mut out = ends(&mut a, launch, attempt, printed(blob, 9000));
        a.commit_all(&out);
        let result_batch = a.node.facts(job)[0];
        out = if rows {
            a.give(Input::RowsLost(job));
            a.give(Input::FactsRead(job, vec![]))
        } else {
            a.give(Input::ResultsLost(
                job,
                vec![(result_batch, vec![BlobRef { id: blob, len: 9000 }])],
            ))
        };
        let mut gone = Vec::new();
        for _ in 0..40 {
            if let Some(f) = fetch(&out) {
                out.extend(a.give(Input::FetchFailed(f, "nobody".into())));
            }
            gone.extend(records(&out));
            out = a.pass(500);
        }
        assert!(gone.contains(&Record::Lost(job, result_batch)), "rows {rows}: {gone:?}");
    }
}

/// Found by seed `crash 102`: who reads along has facts without their blobs, and the fact that adds it to R came together with results.
#[test]
fn p4_a_reader_that_hears_that_it_is_in_r_keeps_results_with_their_blobs() {
    let mut a = Alone::new(2);
    let (job, out) = helps(&mut a, Epoch::FIRST, Epoch::FIRST);
    assert!(launched(&out).is_some(), "it knows the job");
    a.give(Input::Watch(job));
    let blob = BlobId::of(b"output");
    let result = result(job, id(1), printed(blob, 6));
    let body = FactBody::AddReplica(id(2));
    let added = sign(job, id(1), body);
    let out = a.tell(1, vec![result, added]);
    let got = fetch(&out).expect("fetches what the result names");
    a.commit_all(&out);
    let out = a.give(Input::Fetched(got));
    assert!(out.iter().any(|o| matches!(o, Output::Commit { blobs, .. } if blobs == &[blob])));
}

/// Found by a seed of `over-budget`: the group with the manifest found the disk full, and the next one did not.
#[test]
fn p1_results_have_their_manifest_with_them_until_it_is_on_disk() {
    let mut a = Alone::new(2);
    let (job, mut last) = helps(&mut a, Epoch::FIRST, Epoch::FIRST);
    let mut written = Vec::new();
    for n in 1..=4 {
        let (launch, attempt) = launched(&last).expect("it runs");
        let outcome = failed(1);
        let mut out = ends(&mut a, launch, attempt, outcome);
        let group = out.iter().find_map(|o| match o {
            Output::Commit { ticket, records, .. } => Some((*ticket, records)),
            _ => None,
        });
        let (ticket, records) = group.expect("results go to the disk");
        written.push(records.iter().any(|r| matches!(r, Record::Manifest(j, _) if *j == job)));
        if n == 3 {
            a.give(Input::Committed(ticket));
        }
        out.extend(last);
        last = a.answer(&out, claims, grant(Epoch::FIRST, n + 1, n + 1));
    }
    assert_eq!(written, [true, true, true, false]);
}

/// Found by a seed of `disks`: the fold had been made again for want of another result, and did not know any more that this one was owed.
#[test]
fn p4_rows_that_rot_one_after_the_other_are_all_given_up() {
    let mut a = Alone::new(2);
    let (job, out) = helps(&mut a, Epoch::FIRST, Epoch::FIRST);
    let mut result_batches = Vec::new();
    let (launch, attempt) = launched(&out).unwrap();
    for (n, outcome) in [failed(1), printed(BlobId([5; 32]), 9000)].into_iter().enumerate() {
        let (launch, attempt) = if n == 0 {
            (launch, attempt)
        } else {
            let out = a.answer(&out, claims, grant(Epoch::FIRST, 2, 2));
            launched(&out).unwrap()
        };
        let out = ends(&mut a, launch, attempt, outcome);
        a.commit_all(&out);
        result_batches.extend(a.node.facts(job).into_iter().find(|f| !result_batches.contains(f)));
    }
    let (first, second) = (result_batches[0], result_batches[1]);
    let mut gone = Vec::new();
    let mut out = a.give(Input::RowsLost(job));
    // Only the second one is left; it rots while the first one goes.
    let left = result(job, id(2), printed(BlobId([5; 32]), 9000));
    out.extend(a.give(Input::FactsRead(job, vec![(second, left)])));
    a.give(Input::RowsLost(job));
    for _ in 0..60 {
        for o in std::mem::take(&mut out) {
            match o {
                Output::Commit { ticket, records, .. } => {
                    gone.extend(records);
                    out.extend(a.give(Input::Committed(ticket)));
                }
                Output::ReadFacts(_) => out.extend(a.give(Input::FactsRead(job, vec![]))),
                _ => {}
            }
        }
        out.extend(a.pass(500));
    }
    assert!([first, second].into_iter().all(|f| gone.contains(&Record::Lost(job, f))), "{gone:?}");
}

/// Found by a seed of `minimal`: the rows of what had been delivered outlived the job, which was then heard of again, and nobody knew them.
#[test]
fn p5_what_was_delivered_is_owed_no_more_though_a_full_disk_kept_it() {
    let mut a = Alone::new(2);
    let (job, out) = helps(&mut a, Epoch::FIRST, Epoch::FIRST);
    let (launch, attempt) = launched(&out).unwrap();
    let out = ends(&mut a, launch, attempt, ok());
    a.commit_all(&out);
    let result_batch = a.node.facts(job)[0];
    let mut out = stored(&mut a, job, vec![result_batch]);
    let tomb = Response::Nothing { steward: id(1), victims: vec![], state: JobState::Succeeded };
    out.extend(a.pass(5_000));
    for o in &out {
        if let Output::Request(_, req, Request::Claim { .. }) = o {
            let more = a.give(Input::Response(*req, tomb.clone()));
            a.refuse_all(&more);
        }
    }
    a.refuse_all(&out);
    assert!(a.node.job(job).is_none_or(|v| v.manifest.is_none()), "it was dropped");
    let out = a.give(Input::Watch(job));
    a.answer(
        &out,
        |r| matches!(r, Request::Manifest(_)),
        Response::Manifest(kept_by(&[1], 1, spec(1))),
    );
    assert!(records(&a.pass(10_000)).contains(&Record::OutboxDone(job, result_batch)));
}

/// Found by a seed of `disks`: two helpers of a job that had gone with all who kept it each took the other for somebody who knows.
#[test]
fn l7_a_helper_whose_steward_is_gone_says_that_it_knows_none() {
    let mut a = Alone::new(2);
    a.peer(4);
    let (job, _) = hears_of(&mut a, &[1], Epoch::FIRST, spec(2));
    let asked = |a: &mut Alone| {
        let held = LeaseRun { lo: 0, count: 1, attempt: 1, hops: 0, kind: LeaseKind::Normal };
        let jobs = vec![job_beat(job, Epoch::FIRST, 0, vec![held])];
        match a.ask(4, Request::Beat(Beat { jobs, ..Beat::default() })).0 {
            Response::Beat { jobs, .. } => jobs[0].steward,
            r => panic!("{r:?}"),
        }
    };
    assert_eq!(asked(&mut a), Some(id(1)));
    a.give(Input::PeerDown(id(1)));
    a.pass(10_000);
    assert_eq!(asked(&mut a), None);
}

/// Found by a seed of `over-budget`: the disk of the only copy had gone back to before the cancel, and a reader remembered it.
#[test]
fn s9_a_reader_tells_of_a_cancel_that_was_forgotten_and_of_nothing_else() {
    let mut a = Alone::new(2);
    let (job, _) = hears_of(&mut a, &[1], Epoch::FIRST, spec(2));
    a.give(Input::Watch(job));
    let cancel = sign(job, id(1), FactBody::Cancel);
    let facts = vec![cancel.clone(), result(job, id(1), ok())];
    let out = a.tell(1, facts);
    a.commit_all(&out);
    let mut told = Vec::new();
    for _ in 0..200 {
        for o in a.pass(1_000) {
            if let Output::Request(_, req, Request::Digest { buckets, .. }) = o {
                let buckets =
                    (0u16..).zip(buckets).filter(|(_, own)| *own != 0).map(|(n, _)| n).collect();
                told.extend(a.give(Input::Response(
                    req,
                    Response::FactIds { buckets, facts: vec![], more: false },
                )));
            }
        }
        a.hear(1);
    }
    let sent = told.iter().find_map(|o| match o {
        Output::SendFacts(to, j, facts) if (*to, *j) == (id(1), job) => Some(facts.clone()),
        _ => None,
    });
    assert_eq!(sent, Some(vec![cancel.id()]));
}

/// A reader of a job of two tasks, which node 1 cancelled after the first result, of 100 bytes; both facts.
fn reads_along(a: &mut Alone) -> (JobId, SignedFact, SignedFact) {
    let (job, _) = hears_of(a, &[1], Epoch::FIRST, spec(2));
    a.give(Input::Watch(job));
    let cancel = sign(job, id(1), FactBody::Cancel);
    let result = result(job, id(1), printed(BlobId([5; 32]), 100));
    let out = a.tell(1, vec![cancel.clone(), result.clone()]);
    a.commit_all(&out);
    (job, cancel, result)
}

/// Facts that a reader has count for nothing once it is to keep the job, a cancel excepted: nobody else may remember it.
#[test]
fn s9_a_reader_that_is_asked_to_keep_the_job_remembers_its_cancel() {
    let mut a = Alone::new(2);
    let (job, cancel, result) = reads_along(&mut a);
    let (_, out) = a.ask(1, Request::Replicate(kept_by(&[1], 1, spec(2))));
    assert_eq!(records(&out), [Record::Lost(job, result.id())]);
    a.commit_all(&out);
    for _ in 0..60 {
        // A node that asked is gone before it says by which fact this node is a member.
        let out = a.pass(1_000);
        assert_eq!(records(&out), []);
    }
    assert_eq!(a.node.facts(job), [cancel.id()]);
    assert_eq!(a.node.job(job).map(|v| v.state), Some(JobState::Cancelled));
}

/// Results that came without their bytes leave the disk before the node calls itself a holder,
/// though the disk was full at first.
#[test]
fn p4_a_reader_holds_the_job_without_the_results_that_it_read() {
    let mut a = Alone::new(2);
    let (job, _, result) = reads_along(&mut a);
    let (_, out) = a.ask(1, Request::Replicate(kept_by(&[1], 1, spec(2))));
    a.refuse_all(&out);
    let body = FactBody::AddReplica(id(2));
    let named = sign(job, id(1), body);
    let mut out = a.tell(1, vec![named]);
    out = a.commit_all(&out);
    out.extend(a.pass(5_000));
    let written = records(&out);
    let at = |r: &Record| written.iter().position(|w| w == r);
    assert!(at(&Record::Lost(job, result.id())) < at(&Record::Held(job)), "{written:?}");
    assert!(written.contains(&Record::Lost(job, result.id())), "{written:?}");
}

/// Found by a seed of `swarm`: all who should have taken the result had lost the job with their disks.
#[test]
fn l4_who_goes_down_does_not_wait_for_ever_for_those_who_take_no_results() {
    let mut a = Alone::new(2);
    let (_, out) = helps(&mut a, Epoch::FIRST, Epoch::FIRST);
    let (launch, attempt) = launched(&out).unwrap();
    let out = ends(&mut a, launch, attempt, ok());
    a.commit_all(&out);
    let out = a.give(Input::Drain);
    a.commit_all(&out);
    let drained = |out: &[Output]| out.iter().any(|o| matches!(o, Output::Drained));
    let asks = |r: &Request| matches!(r, Request::Manifest(_));
    for second in 0.. {
        let out = a.pass(1_000);
        a.commit_all(&out);
        assert!(!drained(&out), "it waits for whoever may take long");
        a.hear(1);
        if second >= 30 && out.iter().any(|o| matches!(o, Output::Request(_, _, r) if asks(r))) {
            let out = a.answer(&out, asks, Response::Refused(Refusal::UnknownJob));
            return assert!(drained(&out));
        }
        assert!(second < 60, "it asks");
    }
}

/// Found by a seed of `drain-long-tasks`: it kept silent for longer than a lease, and its tasks ran again.
#[test]
fn s11_a_worker_that_hears_of_a_new_steward_from_the_old_one_tells_it_what_it_holds() {
    let mut a = Alone::new(2);
    let (job, out) = hears_of(&mut a, &[1, 3], Epoch::FIRST, spec(1));
    a.answer(&out, claims, grant(Epoch::FIRST, 1, 1));
    let later =
        JobBeatAck::new(job, Some(id(3)), Epoch::new(1, &StoreId([3; 16])), JobState::Active);
    let out = a.pass(1_100);
    a.answer(
        &out,
        |r| matches!(r, Request::Beat(_)),
        Response::Beat { jobs: vec![later], digests: vec![] },
    );
    let lists = |b: &Beat| b.jobs.iter().any(|j| j.job == job && !j.held.is_empty());
    let told = |o: &Output| matches!(o, Output::Request(to, _, Request::Beat(b)) if *to == id(3) && lists(b));
    assert!(a.pass(1_100).iter().any(told));
}

/// Found by a seed of `swarm`: who cancelled it was told for ever that its nodes were away, and they were there.
#[test]
fn l4_a_job_that_all_of_r_have_forgotten_is_unknown_and_not_out_of_reach() {
    for (answer, what) in [
        (Refusal::UnknownJob, ClientError::UnknownJob),
        (Refusal::Full("disk".into()), ClientError::Unreachable),
    ] {
        let mut a = Alone::new(2);
        let (job, _) = hears_of(&mut a, &[1], Epoch::FIRST, spec(1));
        let out = a.give(Input::Revoke { client: ClientId(7), job, delete: false });
        let out =
            a.answer(&out, |r| matches!(r, Request::Revoke { .. }), Response::Refused(answer));
        assert!(
            out.iter().any(|o| matches!(o, Output::Reply(_, Reply::Refused(e)) if *e == what)),
            "{out:?}"
        );
    }
}

/// Found by a seed of `hostile`: the next steward answered a heartbeat before its announcement came, which then was no news.
#[test]
fn l5_a_reader_of_results_that_were_lost_hears_of_the_next_steward_in_a_heartbeat() {
    let mut a = Alone::new(2);
    let round = |n| Epoch::new(n, &StoreId([1; 16]));
    let (job, _) = hears_of(&mut a, &[1], round(2), spec(1));
    a.give(Input::Watch(job));
    let out = a.tell(1, vec![result(job, id(1), printed(BlobId([5; 32]), 100))]);
    a.commit_all(&out);
    assert_eq!(a.node.standing(job).map(|s| s.1), Some(JobState::Succeeded));
    a.give(Input::Message(id(1), Message::Announce(vec![summary(job, &[1], round(1))])));
    let out = a.pass(10);
    let later = JobBeatAck::new(job, Some(id(1)), round(3), JobState::Active);
    a.answer(
        &out,
        |r| matches!(r, Request::Beat(_)),
        Response::Beat { jobs: vec![later], digests: vec![] },
    );
    assert_eq!(a.node.standing(job).map(|s| s.1), Some(JobState::Active), "there is work again");
}

#[test]
fn a_replica_that_a_result_has_not_reached_asks_for_it_when_a_client_does() {
    let mut w = World::with_slots(&[0, 1, 0]);
    let job = w.submit(1, spec(1));
    w.pass_ms(2_100);
    w.finish_one(2_000_000, ok());
    w.pass_ms(100);
    let has = |w: &World| w.node(3).job(job).unwrap().counts.succeeded;
    assert_eq!(has(&w), 0, "two copies are enough");
    w.input(id(3), Input::Watch(job));
    assert_eq!(has(&w), 1);
}

#[test]
fn a_reader_asks_the_keepers_as_soon_as_they_are_back() {
    for away_ms in [10_000, 45_000, 100_000, 2_000_000] {
        let mut w = World::with_slots(&[1, 0, 0, 0, 0, 0, 0, 0]);
        let job = w.submit(1, spec(2));
        w.pass_ms(1000);
        let keepers = w.node(1).job(job).unwrap().replicas;
        let (keepers, others): (Vec<u8>, Vec<u8>) =
            (1..=8).partition(|n| keepers.contains(&id(*n)));
        w.input(id(others[0]), Input::Watch(job));
        w.pass_ms(3000);
        keepers.iter().for_each(|n| w.kill(*n));
        w.pass_ms(away_ms);
        keepers.iter().for_each(|n| w.restart(*n, u16::from(*n == 1)));
        for _ in 0..10 {
            w.run_all(1000);
            w.pass_ms(1000);
        }
        assert_eq!(w.node(1).job(job).unwrap().state, JobState::Succeeded);
        let seen = w.node(others[0]).job(job).unwrap();
        assert_eq!((seen.counts.finals, seen.behind), (2, false), "{away_ms}");
    }
}
