//! What is committed is there after a restart, and nothing else.

use std::collections::BTreeMap;

use filch_ledger::{Ledger, OpenError, RedbLedger, ReplayStats};
use filch_types::record::Record;
use filch_types::{FactId, JobId, NodeId};

use crate::common::{Own, a_fact, a_manifest, replayed};

fn sorted(mut records: Vec<Record>) -> Vec<String> {
    records.sort_by_key(|r| format!("{r:?}"));
    records.iter().map(|r| format!("{r:?}")).collect()
}

fn commit(ledger: &mut RedbLedger, records: &[Record]) {
    ledger.commit(records).expect("commit");
}

/// One job with one record of each kind.
fn job(seed: u64) -> (JobId, Vec<Record>) {
    let (job, manifest) = a_manifest(seed);
    let (id, fact) = a_fact(seed, 100);
    let (other, result_batch) = a_fact(seed + 1000, 5000);
    let records = vec![
        Record::Manifest(job, manifest),
        Record::Held(job),
        Record::Fact(job, id, fact),
        Record::Fact(job, other, result_batch),
        Record::Outbox(job, other),
        Record::Round(job, seed as u32),
    ];
    (job, records)
}

#[test]
fn every_kind_of_record_comes_back() {
    let mut ledger = Own::new();
    assert_eq!(
        replayed(&mut ledger),
        (Vec::new(), ReplayStats::default()),
        "a new ledger is empty"
    );
    let (a, mut records) = job(1);
    let (b, more) = job(2);
    commit(&mut ledger, &records);
    commit(&mut ledger, &more);
    commit(&mut ledger, &[]);
    records.extend(more);
    let reader = ledger.reader();
    for record in &records {
        match record {
            Record::Fact(job, id, fact) => {
                assert_eq!(reader.fact(*job, *id).expect("fact").as_ref(), Some(fact))
            }
            Record::Manifest(job, m) => {
                assert_eq!(reader.manifest(*job).expect("manifest").as_ref(), Some(m))
            }
            _ => {}
        }
    }
    assert_eq!(reader.fact(a, FactId([7; 32])).expect("fact"), None);
    assert_eq!(reader.fact(b, a_fact(1, 100).0).expect("fact"), None, "a fact of another job");
    assert_eq!(reader.manifest(JobId([7; 32])).expect("manifest"), None);
    drop(reader);
    let mut ledger = ledger.again();
    let (got, stats) = replayed(&mut ledger);
    assert_eq!(sorted(got), sorted(records));
    let want = ReplayStats {
        manifests: 2,
        facts: 4,
        held: 2,
        rounds: 2,
        outbox: 2,
        tombstones: 0,
        untold: 0,
        dropped: 0,
    };
    assert_eq!(stats, want);
}

#[test]
fn a_manifest_comes_before_what_belongs_to_it() {
    let mut ledger = Own::new();
    for seed in 0..20 {
        let (_, mut records) = job(seed);
        records.reverse();
        commit(&mut ledger, &records);
    }
    let mut ledger = ledger.again();
    let mut known = BTreeMap::new();
    for record in replayed(&mut ledger).0 {
        match record {
            Record::Manifest(job, _) => drop(known.insert(job, ())),
            other => assert!(known.contains_key(&other.job()), "{other:?} before its manifest"),
        }
    }
    assert_eq!(known.len(), 20);
}

#[test]
fn forget_keeps_only_the_tombstone() {
    let mut ledger = Own::new();
    let ((gone, records), (_, stays)) = (job(1), job(2));
    commit(&mut ledger, &records);
    commit(&mut ledger, &stays);
    let (_, delete) = a_fact(77, 50);
    commit(&mut ledger, &[Record::Forget(gone, delete.clone())]);
    assert_eq!(ledger.reader().manifest(gone).expect("manifest"), None);
    assert_eq!(ledger.reader().fact(gone, a_fact(1, 100).0).expect("fact"), None);
    let mut ledger = ledger.again();
    let mut want = stays;
    want.push(Record::Forget(gone, delete));
    assert_eq!(sorted(replayed(&mut ledger).0), sorted(want));
}

#[test]
fn a_tombstone_names_who_is_to_be_told_until_it_expires() {
    let mut ledger = Own::new();
    let [waits, told, old] = [1, 2, 3].map(|n| JobId([n; 32]));
    let forget = |job| Record::Forget(job, a_fact(77, 50).1);
    let untold = |job| Record::Untold(job, vec![NodeId([7; 32]), NodeId([8; 32])]);
    [waits, told, old].into_iter().for_each(|job| commit(&mut ledger, &[forget(job), untold(job)]));
    commit(&mut ledger, &[Record::Untold(told, Vec::new()), Record::Expire(old)]);
    assert_eq!(replayed(&mut ledger.again()).0, [forget(waits), forget(told), untold(waits)]);
}

#[test]
fn drop_keeps_nothing() {
    let mut ledger = Own::new();
    let ((gone, records), (_, stays)) = (job(1), job(2));
    commit(&mut ledger, &records);
    commit(&mut ledger, &stays);
    commit(&mut ledger, &[Record::Drop(gone), Record::Drop(JobId([9; 32]))]);
    let mut ledger = ledger.again();
    assert_eq!(sorted(replayed(&mut ledger).0), sorted(stays));
}

#[test]
fn a_group_applies_in_order() {
    let mut ledger = Own::new();
    let (job, records) = job(1);
    let (id, fact) = a_fact(5, 30);
    let mut group = records;
    group.push(Record::Drop(job));
    group.extend([
        Record::Fact(job, id, fact.clone()),
        Record::Outbox(job, id),
        Record::OutboxDone(job, id),
    ]);
    group.push(Record::Fact(job, id, fact.clone()));
    commit(&mut ledger, &group);
    let mut ledger = ledger.again();
    assert_eq!(replayed(&mut ledger).0, vec![Record::Fact(job, id, fact)]);
}

#[test]
fn the_same_fact_is_kept_once() {
    let mut ledger = Own::new();
    let ((a, _), (b, _)) = (a_manifest(1), a_manifest(2));
    let (id, fact) = a_fact(5, 30);
    let record = |job| Record::Fact(job, id, fact.clone());
    commit(&mut ledger, &[record(a), record(a), record(b)]);
    commit(&mut ledger, &[record(a)]);
    let mut ledger = ledger.again();
    commit(&mut ledger, &[record(b), record(a)]);
    assert_eq!(sorted(replayed(&mut ledger).0), sorted(vec![record(a), record(b)]));
    commit(&mut ledger, &[Record::Drop(a)]);
    assert_eq!(ledger.reader().fact(a, id).expect("fact"), None);
    assert_eq!(ledger.reader().fact(b, id).expect("fact"), Some(fact.clone()));
    commit(&mut ledger, &[record(a)]);
    let ledger = ledger.again();
    assert_eq!(
        ledger.reader().fact(a, id).expect("fact"),
        Some(fact.clone()),
        "also before any replay"
    );
}

#[test]
fn a_lost_fact_is_gone() {
    let mut ledger = Own::new();
    let ((job, manifest), (other, _)) = (a_manifest(1), a_manifest(2));
    let ((a, lost), (b, stays)) = (a_fact(5, 30), a_fact(6, 40));
    commit(
        &mut ledger,
        &[Record::Manifest(job, manifest.clone()), Record::Fact(job, a, lost.clone())],
    );
    commit(
        &mut ledger,
        &[
            Record::Outbox(job, a),
            Record::Fact(job, b, stays.clone()),
            Record::Fact(other, a, lost.clone()),
        ],
    );
    commit(&mut ledger, &[Record::Lost(job, a), Record::Lost(job, FactId([9; 32]))]);
    let all = |ledger: &RedbLedger| {
        let mut out = Vec::new();
        ledger.reader().facts(job, &mut |id, fact| out.push((id, fact))).expect("facts");
        out
    };
    assert_eq!(all(&ledger), vec![(b, stays.clone())]);
    assert_eq!(ledger.reader().fact(job, a).expect("fact"), None);
    let mut ledger = ledger.again();
    let want = vec![
        Record::Manifest(job, manifest),
        Record::Fact(job, b, stays.clone()),
        Record::Fact(other, a, lost.clone()),
    ];
    assert_eq!(sorted(replayed(&mut ledger).0), sorted(want));
    commit(&mut ledger, &[Record::Fact(job, a, lost.clone())]);
    let mut found = all(&ledger);
    found.sort_by_key(|(id, _)| *id);
    let mut both = vec![(a, lost), (b, stays)];
    both.sort_by_key(|(id, _)| *id);
    assert_eq!(found, both, "it may come back");
}

#[test]
fn the_highest_round_wins() {
    let mut ledger = Own::new();
    let job = JobId([3; 32]);
    commit(&mut ledger, &[Record::Round(job, 5), Record::Round(job, 2)]);
    commit(&mut ledger, &[Record::Round(job, 4)]);
    let mut ledger = ledger.again();
    assert_eq!(replayed(&mut ledger).0, vec![Record::Round(job, 5)]);
    commit(&mut ledger, &[Record::Round(job, u32::MAX)]);
    assert_eq!(replayed(&mut ledger).0, vec![Record::Round(job, u32::MAX)]);
}

#[test]
fn bytes_that_are_not_the_id_are_not_handed_out() {
    let mut ledger = Own::new();
    let (job, manifest) = a_manifest(1);
    let ((id, fact), (other, wrong)) = (a_fact(1, 64), a_fact(2, 64));
    let (not_its, _) = a_manifest(2);
    commit(
        &mut ledger,
        &[Record::Manifest(job, manifest.clone()), Record::Fact(job, id, fact.clone())],
    );
    let (third, _) = a_fact(3, 64);
    commit(
        &mut ledger,
        &[Record::Fact(job, third, wrong.clone()), Record::Manifest(not_its, manifest.clone())],
    );
    let reader = ledger.reader();
    assert_eq!(reader.fact(job, third).expect("fact"), None);
    assert_eq!(reader.manifest(not_its).expect("manifest"), None);
    drop(reader);
    let mut ledger = ledger.again();
    let (records, stats) = replayed(&mut ledger);
    assert_eq!(
        records,
        vec![Record::Manifest(job, manifest.clone()), Record::Fact(job, id, fact.clone())]
    );
    assert_eq!(stats.dropped, 2);
    // A peer sends an intact copy, which replaces the damaged one.
    let good = a_fact(3, 64).1;
    commit(&mut ledger, &[Record::Fact(job, third, good.clone()), Record::Fact(job, other, wrong)]);
    assert_eq!(ledger.reader().fact(job, third).expect("fact"), Some(good));
    let (records, stats) = replayed(&mut ledger);
    assert_eq!((records.len(), stats.facts, stats.dropped), (4, 3, 0), "dropped rows do not stay");
}

#[test]
fn notes_are_kept() {
    let mut ledger = Own::new();
    for (key, value) in
        [("addr/b", "2"), ("addr/a", "1"), ("addr", "0"), ("addrs", "x"), ("b", "y")]
    {
        ledger.put_meta(key, Some(value.as_bytes())).expect("put");
    }
    ledger.put_meta("b", None).expect("remove");
    ledger.put_meta("never there", None).expect("remove");
    ledger.put_meta("addr/a", Some(b"one")).expect("replace");
    let mut ledger = ledger.again();
    let reader = ledger.reader();
    assert_eq!(reader.meta("addr/a").expect("meta"), Some(b"one".to_vec()));
    assert_eq!(reader.meta("b").expect("meta"), None);
    let found = reader.metas("addr/").expect("metas");
    assert_eq!(
        found,
        vec![("addr/a".to_owned(), b"one".to_vec()), ("addr/b".to_owned(), b"2".to_vec())]
    );
    assert_eq!(reader.metas("").expect("metas").len(), 4);
    assert_eq!(replayed(&mut ledger).0, Vec::new(), "notes are no records");
}

#[test]
fn a_second_open_is_refused_until_the_first_ends() {
    let dir = tempfile::tempdir().expect("dir");
    let path = dir.path().join("ledger.redb");
    let first = RedbLedger::open(&path).expect("open");
    let second = RedbLedger::open(&path);
    assert!(matches!(&second, Err(OpenError::Locked { path: p }) if *p == path), "{second:?}");
    drop(first);
    RedbLedger::open(&path).expect("open again");
}
