//! Rows of the ledger that rot while the node runs.

use filch_core::io::ClientId;
use filch_core::{Input, Output};
use filch_types::fact::PinRun;
use filch_types::record::Record;
use filch_types::wire::JobState;
use filch_types::{FactBody, FactId, JobId, SignedFact};

use crate::common::alone::{Alone, records};
use crate::common::{World, id, kept_by, ok, result, sign, spec};

fn results(f: &FactBody) -> bool {
    matches!(f, FactBody::ResultBatch(_))
}
fn pins(f: &FactBody) -> bool {
    matches!(f, FactBody::Pin(_))
}

/// A job that ran on these nodes, and all that they told each other after it.
fn done(nodes: u8) -> (World, JobId) {
    let mut w = World::new(nodes, 2);
    let job = w.submit(1, spec(40));
    w.run_all(2000);
    w.pass_ms(20_000);
    assert_eq!(w.node(1).job(job).unwrap().counts.finals, 40);
    (w, job)
}

fn state(w: &World, n: u8, job: JobId) -> (JobState, u64) {
    let v = w.node(n).job(job).unwrap();
    (v.state, v.counts.finals)
}

#[test]
fn a_row_that_rots_comes_back_from_the_others() {
    let (mut w, job) = done(3);
    for n in [1, 2] {
        for kind in [results as fn(&FactBody) -> bool, pins] {
            let gone = w.rot(n, kind);
            assert!(!gone.is_empty());
            w.input(id(n), Input::RowsLost(job));
            assert_eq!(state(&w, n, job), (JobState::Succeeded, 40), "what was final stays so");
            w.pass_ms(20_000);
            assert!(gone.iter().all(|f| w.facts.contains_key(&(id(n), *f))), "node {n}");
            assert_eq!(w.node(n).fingerprint(job), w.node(3).fingerprint(job));
        }
    }
    assert!(w.executed.values().all(|n| *n == 1), "nothing ran again");
}

#[test]
fn a_row_that_is_gone_is_not_listed() {
    let (mut w, job) = done(3);
    (1..=2).for_each(|n| w.kill(n));
    let gone = w.rot(3, results);
    w.input(id(3), Input::RowsLost(job));
    w.pass_ms(60_000);
    let listed = w.node(3).facts(job);
    assert!(
        !gone.is_empty() && gone.iter().all(|f| !listed.contains(f)),
        "or others would count on it"
    );
    assert_eq!(state(&w, 3, job), (JobState::Succeeded, 40), "all of it is final");
}

#[test]
fn p4_results_whose_rows_nobody_has_run_again() {
    let mut w = World::new(2, 2);
    let job = w.submit(1, spec(40));
    // The owner is gone before anything is final.
    w.kill(1);
    w.pass_ms(15_000);
    w.run_all(2000);
    assert_eq!(state(&w, 2, job), (JobState::Succeeded, 0));
    let ran: u32 = w.executed.values().sum();
    assert!(!w.rot(2, results).is_empty());
    w.input(id(2), Input::RowsLost(job));
    w.pass_ms(30_000);
    assert_eq!(state(&w, 2, job).0, JobState::Active);
    w.run_all(2000);
    assert_eq!(state(&w, 2, job).0, JobState::Succeeded);
    assert!(w.executed.values().sum::<u32>() > ran);
    // The ledger has what it says it has.
    let kept = w.facts_of(id(2), job);
    assert!(w.node(2).facts(job).iter().all(|f| kept.iter().any(|(k, _)| k == f)));
}

#[test]
fn a_cancel_whose_row_rots_stays_in_force() {
    let mut w = World::new(1, 2);
    let job = w.submit(1, spec(40));
    w.input(id(1), Input::Revoke { client: ClientId(9), job, delete: false });
    w.pass_ms(5_000);
    let launches = w.launches;
    assert_eq!(w.rot(1, |f| matches!(f, FactBody::Cancel)).len(), 1);
    w.input(id(1), Input::RowsLost(job));
    w.pass_ms(60_000);
    assert_eq!((state(&w, 1, job).0, w.launches), (JobState::Cancelled, launches));
    let kept = w.facts_of(id(1), job).into_iter().filter_map(|(_, f)| f.decode().ok());
    assert!(kept.into_iter().any(|f| f.body == FactBody::Cancel), "the next start knows it, too");
}

/// Nobody else could tell after the next start.
#[test]
fn s5_who_keeps_a_job_alone_says_again_what_was_final() {
    let (mut w, job) = done(1);
    let kept = |w: &World| -> u32 {
        let facts = w.facts_of(id(1), job).into_iter().filter_map(|(_, f)| f.decode().ok());
        let pins =
            facts.filter_map(|f| if let FactBody::Pin(runs) = f.body { Some(runs) } else { None });
        pins.flatten().map(|run| run.count).sum()
    };
    assert_eq!(kept(&w), 40);
    assert!(!w.rot(1, pins).is_empty());
    w.input(id(1), Input::RowsLost(job));
    w.pass_ms(1000);
    assert_eq!((kept(&w), state(&w, 1, job)), (40, (JobState::Succeeded, 40)));
}

#[test]
fn damage_that_is_told_again_and_again_costs_one_reading_at_a_time() {
    let (mut w, job) = done(2);
    w.rot(2, results);
    for _ in 0..100 {
        w.input(id(2), Input::RowsLost(job));
    }
    w.pass_ms(20_000);
    assert_eq!(w.facts_of(id(2), job).len(), w.facts_of(id(1), job).len());
    // And none of a job that is not there.
    w.input(id(2), Input::RowsLost(JobId([7; 32])));
}

/// Found by seeds of the `disks` profile: it sent the result batch that it had no more for ever, and never forgot the job.
#[test]
fn p5_a_result_batch_that_the_ledger_lost_before_a_start_is_owed_no_more() {
    for member in [false, true] {
        let mut a = Alone::new(1);
        let signed = kept_by(&[2, if member { 1 } else { 3 }], 2, spec(10));
        let (job, result_batch) = (signed.job(), FactId([5; 32]));
        a.node.restore(Record::Manifest(job, signed));
        if member {
            a.node.restore(Record::Held(job));
        }
        a.node.restore(Record::Outbox(job, result_batch));
        let mut out = a.give(Input::PeerUp(id(2)));
        let more = a.commit_all(&out);
        out.extend(more);
        let records = records(&out);
        assert!(records.contains(&Record::Lost(job, result_batch)), "{records:?}");
        assert_eq!(
            records.contains(&Record::Drop(job)),
            !member,
            "a helper has nothing left of it"
        );
    }
}

/// Found by a seed of `disks`: it had read along before it was started again, and so knew that its own result was final.
#[test]
fn l2_a_helper_owes_no_final_result_whose_row_is_gone() {
    let mut a = Alone::new(1);
    a.peer(2);
    let signed = kept_by(&[2, 3], 2, spec(1));
    let job = signed.job();
    let own = result(job, id(1), ok());
    let body = FactBody::Pin(vec![PinRun { lo: 0, count: 1, result_batch: own.id() }]);
    let pin = sign(job, id(2), body);
    let row = |f: &SignedFact| Record::Fact(job, f.id(), f.clone());
    let rows = [Record::Manifest(job, signed), row(&own), Record::Outbox(job, own.id()), row(&pin)];
    rows.into_iter().for_each(|r| a.node.restore(r));
    a.give(Input::RowsLost(job));
    let out = a.give(Input::FactsRead(job, vec![(pin.id(), pin)]));
    let lets_go = |o: &Output| matches!(o, Output::Commit { records, .. } if records == &[Record::Lost(job, own.id())]);
    assert!(out.iter().any(lets_go), "it could be sent to nobody: {out:?}");
}

/// Found by a seed of the `disks` profile: a cancel reached all of R, and not who kept the job without being named in R any more.
#[test]
fn p12_who_keeps_the_job_and_is_named_by_nobody_joins_again() {
    let joins = |f: &FactBody| matches!(f, FactBody::AddReplica(_));
    let mut w = World::new(4, 2);
    let job = w.submit(1, spec(40));
    let first = w.accepted(job).expect("it is accepted");
    w.run_all(2000);
    let of = |w: &World, inside: bool| {
        (2..=4).find(|n| first.contains(&id(*n)) == inside && !w.down.contains(&id(*n)))
    };
    let lost = of(&w, true).unwrap();
    w.kill(lost);
    w.pass_ms(400_000);
    w.restart(lost, 2);
    let joined = of(&w, false).unwrap();
    assert!(w.disks[&id(joined)].contains(&Record::Held(job)), "repair made another copy");
    // A node that said so is forgotten everywhere.
    for n in 1..=4 {
        w.kill(n);
        w.rot(n, joins);
        let says = |r: &Record| matches!(r, Record::Fact(_, _, f) if f.decode().is_ok_and(|f| joins(&f.body)));
        w.disks.get_mut(&id(n)).unwrap().retain(|r| !says(r));
    }
    (1..=4).for_each(|n| w.restart(n, 2));
    w.pass_ms(20_000);
    w.input(id(1), Input::Revoke { client: ClientId(9), job, delete: false });
    w.pass_ms(20_000);
    for n in 2..=4 {
        assert_eq!(w.node(n).fingerprint(job), w.node(1).fingerprint(job), "node {n}");
    }
}
