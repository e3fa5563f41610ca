//! Search for jobs that other nodes keep.

use filch_core::io::{ClientId, Found, Reply};
use filch_core::view::Role;
use filch_core::{ClientError, Input, Output};
use filch_types::jobs::Wanted;
use filch_types::wire::{JobState, Refusal, Request, Response};
use filch_types::{JobId, JobSpec, NodeId};

use crate::common;
use crate::common::alone::Alone;
use crate::common::{World, id, spec};

fn find(w: &mut World, n: u8, wanted: Wanted) -> Found {
    let before = w.replies.len();
    w.input(id(n), Input::Find { client: ClientId(900), wanted });
    // Requests to absent members time out.
    w.pass_ms(7_000);
    let found = w.replies[before..].iter().find_map(|(who, r)| match r {
        Reply::Found(found) if *who == id(n) => Some(found.clone()),
        _ => None,
    });
    found.expect("answered")
}

fn ids(found: &Found) -> Vec<JobId> {
    found.jobs.iter().map(|k| k.summary.job).collect()
}

/// Five nodes with a job that has ended, and one that keeps no copy of it.
fn ended() -> (World, JobId, u8) {
    let mut w = World::new(5, 1);
    let job = w.submit(1, spec(20));
    w.run_all(1_000);
    let keepers = w.accepted(job).expect("accepted");
    let other = (1..=5).find(|n| !keepers.contains(&id(*n))).expect("three copies");
    (w, job, other)
}

#[test]
fn a_node_that_started_again_finds_a_job_that_it_keeps_no_copy_of_and_reads_it() {
    let (mut w, job, other) = ended();
    w.kill(other);
    w.restart(other, 1);
    assert!(w.node(other).job(job).is_none(), "nobody tells of what is over");
    let digits = job.to_string()[..6].to_owned();
    for wanted in [Wanted::one(job), Wanted::beginning(&digits).unwrap()] {
        let found = find(&mut w, other, wanted);
        assert_eq!(ids(&found), [job]);
        assert_eq!(found.jobs[0].counts.succeeded, 20);
        assert_eq!((found.away, found.next), (vec![], None));
    }
    w.input(id(other), Input::Watch(job));
    w.pass_ms(2_000);
    let view = w.node(other).job(job).unwrap();
    assert_eq!((view.role, view.state, view.behind), (Role::Observer, JobState::Succeeded, false));
    assert_eq!(view.counts.succeeded, 20);
}

#[test]
fn a_new_node_lists_what_others_keep_and_says_who_did_not_answer() {
    let (mut w, job, other) = ended();
    let second = w.submit(other, spec(1));
    w.run_all(1_000);
    w.disks.insert(id(6), vec![]);
    w.restart(6, 1);
    let list = |most| Wanted::list(None, None, most);
    let mut all = vec![job, second];
    all.sort();
    all.reverse();
    assert_eq!(ids(&find(&mut w, 6, list(10))), all, "newest first");
    let page = find(&mut w, 6, list(1));
    assert_eq!(ids(&page), all[..1]);
    assert!(page.next.is_some());
    assert_eq!(ids(&find(&mut w, 6, Wanted::list(None, page.next, 10))), all[1..]);
    assert_eq!(ids(&find(&mut w, 6, Wanted::list(Some(JobState::Active), None, 10))), []);

    let keepers: Vec<NodeId> = w.accepted(job).unwrap();
    (1..=5).filter(|n| keepers.contains(&id(*n))).for_each(|n| w.kill(n));
    let found = find(&mut w, 6, Wanted::one(job));
    assert_eq!(ids(&found), []);
    assert!(keepers.iter().all(|k| found.away.contains(k)), "those may know it: {found:?}");
}

#[test]
fn all_calls_of_a_program_are_one_entry_of_a_list() {
    let mut w = World::new(5, 1);
    let call = || JobSpec { program: "sweep.py".into(), name: "train(0.1)".into(), ..spec(2) };
    let calls: Vec<JobId> = (0..3).map(|_| w.submit(1, call())).collect();
    let (other, elsewhere) = (w.submit(1, spec(1)), w.submit(2, call()));
    w.run_all(1_000);
    for asked in [1, 5] {
        let list = |most, after| Wanted { by_program: true, ..Wanted::list(None, after, most) };
        let found = find(&mut w, asked, list(10, None));
        let amounts = found.jobs.iter().map(|k| (k.jobs, k.counts.succeeded));
        let mut amounts: Vec<_> = amounts.collect();
        amounts.sort_unstable();
        assert_eq!(amounts, [(1, 1), (1, 2), (3, 6)], "by node and program");
        assert!(ids(&found).contains(&other) && ids(&found).contains(&elsewhere));
        let all = found.jobs.iter().find(|k| k.jobs == 3).unwrap();
        assert_eq!((calls.iter().max(), &*all.summary.name), (Some(&all.summary.job), "sweep.py"));
        assert_eq!(ids(&find(&mut w, asked, Wanted::list(None, None, 10))).len(), 5);
    }
}

#[test]
fn a_job_whose_keepers_were_all_removed_is_in_no_list() {
    let (mut w, job, other) = ended();
    find(&mut w, other, Wanted::one(job));
    let keepers = w.accepted(job).unwrap();
    (1..=5).filter(|n| keepers.contains(&id(*n))).for_each(|n| w.kill(n));
    assert_eq!(find(&mut w, other, Wanted::list(None, None, 10)).unconfirmed, [job]);
    w.input(id(other), Input::PutOut { all: keepers.clone(), removed: keepers });
    assert_eq!(find(&mut w, other, Wanted::list(None, None, 10)).unconfirmed, []);
    assert_eq!(find(&mut w, other, Wanted::one(job)).unconfirmed, [job]);
}

#[test]
fn a_deleted_job_is_found_nowhere_and_what_was_heard_of_it_goes() {
    let (mut w, job, other) = ended();
    find(&mut w, other, Wanted::one(job));
    assert!(w.node(other).job(job).is_some());
    w.input(id(1), Input::Revoke { client: ClientId(901), job, delete: true });
    w.pass_ms(5_000);
    let found = find(&mut w, other, Wanted::one(job));
    assert_eq!((ids(&found), found.deleted, found.unconfirmed), (vec![], vec![job], vec![]));
    assert_eq!(ids(&find(&mut w, other, Wanted::list(None, None, 10))), []);
}

#[test]
fn a_search_ends_though_nobody_answers_and_there_are_not_many_at_once() {
    let mut a = Alone::new(1);
    a.peer(2);
    let wanted = Wanted::one(JobId([9; 32]));
    let mut out = Vec::new();
    for n in 0..70 {
        out.extend(a.give(Input::Find { client: ClientId(n), wanted }));
    }
    let refused = |o: &&Output| {
        matches!(o, Output::Reply(_, Reply::Refused(ClientError::Refused(Refusal::Limit(_)))))
    };
    assert_eq!(out.iter().filter(refused).count(), 6);
    let out = a.pass(4_000);
    let found =
        out.iter().filter(|o| matches!(o, Output::Reply(_, Reply::Found(f)) if f.away == [id(2)]));
    assert_eq!(found.count(), 64);
}

#[test]
fn a_member_that_has_no_manifest_for_a_reader_is_followed_by_the_next() {
    let mut a = Alone::new(9);
    (1..=3).for_each(|n| a.peer(n));
    let job = JobId([9; 32]);
    a.give(Input::Gossip(common::summary(job, &[1, 2, 3], filch_types::Epoch::FIRST)));
    let mut out = a.give(Input::Watch(job));
    for n in 1..=3 {
        let asked = |o: &Output| matches!(o, Output::Request(p, _, Request::Manifest(j)) if *p == id(n) && *j == job);
        assert!(out.iter().any(asked), "n{n}: {out:?}");
        out = a.answer(
            &out,
            |r| matches!(r, Request::Manifest(_)),
            Response::Refused(Refusal::UnknownJob),
        );
    }
    assert!(!out.iter().any(|o| matches!(o, Output::Request(_, _, Request::Manifest(_)))));
}
