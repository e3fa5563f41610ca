//! Tombstones have a bound, and no keeper that was away brings a job back for that (P11).

use filch_core::Input;
use filch_core::io::ClientId;
use filch_types::record::Record;
use filch_types::time::Span;
use filch_types::wire::Message;
use filch_types::{FactBody, JobId, Load};

use crate::common::*;

/// Number of deletes after which a node has forgotten all that it may forget.
const MANY: usize = 3 * TOMBSTONES;

fn size(w: &World, n: u8, table: &str) -> usize {
    w.node(n).table_sizes().into_iter().find(|(name, _)| *name == table).unwrap().1
}

fn delete(w: &mut World, job: JobId) {
    w.input(id(1), Input::Revoke { client: ClientId(0), job, delete: true });
}

fn submit_and_delete_many(w: &mut World) {
    for _ in 0..MANY {
        let job = w.submit(1, spec(1));
        w.run_all(1000);
        delete(w, job);
    }
}

/// Returns the job of node 1, deleted before its end while its keeper 3 is away.
fn deleted_behind_a_keeper(w: &mut World) -> JobId {
    let job = w.submit(1, spec(100));
    w.kill(3);
    w.pass(Span::secs(10));
    delete(w, job);
    job
}

#[test]
fn only_the_latest_tombstones_stay_in_memory_and_on_disk() {
    for nodes in [1, 3] {
        let mut w = World::new(nodes, 2);
        submit_and_delete_many(&mut w);
        w.pass(Span::secs(10));
        for n in 1..=nodes {
            // The last one was not acked yet when it was written.
            assert!((TOMBSTONES..=TOMBSTONES + 1).contains(&size(&w, n, "tombstones")));
            assert_eq!(size(&w, n, "ends untold"), 0);
            let count = |kind: fn(&&Record) -> bool| w.disks[&id(n)].iter().filter(kind).count();
            let on_disk = count(|r| matches!(r, Record::Forget(..)));
            assert_eq!(on_disk, size(&w, n, "tombstones"));
            assert!(count(|r| matches!(r, Record::Untold(..))) <= 1);
        }
        assert!(nodes > 1 || w.node(1).poll_timeout().is_none(), "nobody is to be told");
    }
}

#[test]
fn a_tombstone_waits_for_a_keeper_that_is_away_also_over_restarts() {
    let mut w = World::new(3, 2);
    let job = deleted_behind_a_keeper(&mut w);
    for n in [1, 2] {
        w.kill(n);
        w.restart(n, 2);
    }
    submit_and_delete_many(&mut w);
    w.restart(3, 2);
    w.pass(Span::secs(120));
    assert!((1..=3).all(|n| is_gone(&w, n, job)));
    assert!(w.launched.is_empty());
    submit_and_delete_many(&mut w);
    assert!(w.disks[&id(1)].iter().all(|r| r.job() != job), "then it goes like all others");
}

#[test]
fn no_tombstone_waits_for_a_keeper_that_is_removed() {
    let mut w = World::new(3, 2);
    let job = deleted_behind_a_keeper(&mut w);
    assert_eq!(size(&w, 1, "ends untold"), 1);
    w.input(id(1), Input::PutOut { all: vec![id(3)], removed: vec![id(3)] });
    submit_and_delete_many(&mut w);
    assert!(w.disks[&id(1)].iter().all(|r| r.job() != job));
}

fn is_gone(w: &World, n: u8, job: JobId) -> bool {
    w.node(n).job(job).is_none_or(|view| view.manifest.is_none())
}

/// Returns five nodes, of which 4 and 5 have not come yet.
fn three_of_five() -> World {
    let mut w = World::new(5, 2);
    [4, 5].into_iter().for_each(|n| w.kill(n));
    w.pass(Span::secs(10));
    w
}

#[test]
fn a_delete_outlasts_all_who_kept_the_job_and_all_whom_they_told() {
    let mut w = three_of_five();
    let job = deleted_behind_a_keeper(&mut w);
    for (comes, go) in [(4, &[1, 2][..]), (5, &[4])] {
        w.restart(comes, 2);
        w.pass_ms(10);
        go.iter().for_each(|n| w.kill(*n));
    }
    w.kill(5);
    w.restart(5, 2);
    w.restart(3, 2);
    w.pass_ms(10);
    assert!(is_gone(&w, 3, job));
    assert_eq!(size(&w, 5, "ends untold"), 0);
}

#[test]
fn only_a_few_wait_for_a_keeper_and_only_until_it_is_back() {
    let mut w = three_of_five();
    let job = deleted_behind_a_keeper(&mut w);
    [4, 5].into_iter().for_each(|n| w.restart(n, 2));
    w.pass(Span::secs(600));
    let waiting = |w: &World| [1, 2, 4, 5].map(|n| size(w, n, "ends untold"));
    assert_eq!(waiting(&w), [1, 1, 1, 0]);
    w.restart(3, 2);
    w.pass(Span::secs(120));
    assert!(is_gone(&w, 3, job));
    assert_eq!(waiting(&w), [0; 4]);
}

#[test]
fn a_member_with_a_full_disk_does_not_wait_for_a_keeper() {
    let mut w = three_of_five();
    let job = w.submit(1, spec(100));
    w.kill(3);
    w.pass(Span::secs(10));
    w.run_all(1000);
    [4, 5].into_iter().for_each(|n| w.restart(n, 2));
    for second in 0..60 {
        w.input(id(4), Input::DiskFull { tasks_fit: false });
        w.input(id(4), Input::Load(Load::default()));
        w.pass(Span::secs(1));
        if second == 40 {
            delete(&mut w, job);
        }
    }
    assert_eq!([4, 5].map(|n| size(&w, n, "ends untold")), [0, 1]);
}

#[test]
fn a_keeper_acks_a_delete_only_when_its_disk_has_room_for_it() {
    let mut w = World::new(3, 2);
    let job = w.submit(1, spec(100));
    w.full.insert(id(3));
    delete(&mut w, job);
    w.pass(Span::secs(20));
    assert_eq!(size(&w, 1, "ends untold"), 1);
    w.full.clear();
    w.pass(Span::secs(20));
    assert_eq!(size(&w, 1, "ends untold"), 0);
}

#[test]
fn only_a_fact_that_deletes_is_taken_over() {
    let mut w = World::new(3, 2);
    let job = w.submit(1, spec(100));
    let untold = vec![(sign(job, id(2), FactBody::Cancel), vec![id(3)])];
    w.input(id(1), Input::Message(id(2), Message::Untold(untold)));
    assert!(!is_gone(&w, 1, job) && size(&w, 1, "tombstones") == 0);
}
