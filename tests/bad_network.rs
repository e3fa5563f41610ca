//! Tests of network faults: a partition that heals, and lost packets.

use std::time::{Duration, Instant};

use crate::harness::cluster::job_id;
use crate::harness::netns::{Lan, hosts, possible};
use crate::harness::{Cluster, LONG, check, files_arrive, numbered, skip, until};

fn connected(n: usize) -> (Lan, Cluster) {
    let (lan, mut c) = hosts(n, 2);
    c.start_all();
    c.meshed();
    (lan, c)
}

fn submit(c: &Cluster, tasks: usize) -> String {
    job_id(&c.nodes[0].submit(tasks, "0.15", &c.path("ran"), "out").run().ok())
}

/// Asserts that all nodes agree that each task succeeded once, and that the submitter has the
/// files.
#[track_caller]
fn complete(c: &Cluster, id: &str, tasks: usize) {
    for n in &c.nodes {
        let counts = n.succeeded(id, LONG).summary.counts;
        assert_eq!((counts.total, counts.succeeded), (tasks as u64, tasks as u64), "{}", n.name);
    }
    let out = c.nodes[0].work().join("out");
    files_arrive(&out, &numbered(tasks));
    let results = c.filch(["show", id, "--json"]).run().ok();
    assert!(results.text().contains(id), "{results:?}");
}

#[test]
fn a_partition_of_half_a_minute_heals() {
    if !possible("a_partition_of_half_a_minute_heals", true) {
        return;
    }
    let (lan, c) = connected(3);
    let id = submit(&c, 200);
    until("everybody works", LONG, || {
        let done: Vec<u64> = c
            .nodes
            .iter()
            .map(|n| n.info().map(|i| i.counters.finished))
            .collect::<Result<_, _>>()?;
        check(done.iter().all(|d| *d >= 2), done)
    });
    // The submitter, which is also the steward, is alone on one side.
    lan.cut(0);
    let cut = Instant::now();
    until("both sides take note", LONG, || {
        let seen: Vec<usize> =
            c.nodes.iter().map(|n| n.sees().map(|s| s.len())).collect::<Result<_, _>>()?;
        check(seen == [0, 1, 1], seen)
    });
    std::thread::sleep(Duration::from_secs(30).saturating_sub(cut.elapsed())); // The partition itself.
    lan.heal(0);
    c.meshed();
    complete(&c, &id, 200);
    // Each side of the partition may have run every task.
    let ran = std::fs::read_to_string(c.path("ran")).unwrap().lines().count();
    assert!((200..=400).contains(&ran), "{ran}");
    c.down();
}

#[test]
fn packets_get_lost() {
    if !possible("packets_get_lost", true) {
        return;
    }
    let (lan, c) = connected(3);
    for n in 0..3 {
        lan.lossy(n, 10);
    }
    let id = submit(&c, 60);
    complete(&c, &id, 60);
    c.down();
}

#[test]
fn results_that_are_slow_to_come_are_not_taken_for_missing() {
    let name = "results_that_are_slow_to_come_are_not_taken_for_missing";
    if !possible(name, false) {
        return;
    }
    let (lan, mut c) = hosts(2, 1);
    c.nodes[0].options.slots = Some(0);
    c.start_all();
    c.meshed();
    let go = c.path("go");
    let task = format!(
        "until test -e {}; do sleep 0.05; done; head -c 2M /dev/urandom > {{out}}; echo {{}}",
        go.display()
    );
    let submit = ["submit", "-j1", "--halt", "now,success=2", "-o", "r{}", &task];
    let id = job_id(&c.filch(submit).args([":::", "1", "2", "3", "4"]).run().ok());
    c.nodes[0].kill();
    std::fs::write(go, "").unwrap();
    c.nodes[1].over(&id, LONG);
    if let Err(why) = lan.slow(0, "2mbit") {
        return skip(name, &why);
    }
    c.nodes[0].restart();
    c.nodes[0].over(&id, LONG);
    // The cancel has come, and the results have not.
    c.nodes[1].kill();
    let mut wait = c.filch(["wait", "-k", &id]).start();
    wait.until("it misses the other node", |_, err| err.contains("answer from n1").then_some(()));
    c.filch(["retry", &id]).env("FILCH_RECONNECT", "1s").run().expect(4).tells(&["all results"]);
    c.nodes[1].restart();
    c.meshed();
    assert_eq!(c.filch(["logs", &id]).run().ok().text(), "1\n2\n");
    assert_eq!(wait.wait().ok().text(), "1\n2\n");
    c.down();
}
