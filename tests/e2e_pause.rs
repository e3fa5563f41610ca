//! Tests of a node that stops without dying, like a suspended laptop: SIGSTOP for
//! `FILCH_TEST_PAUSE` seconds: 20 by default and 60 in CI.

use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::harness::cluster::job_id;
use crate::harness::{Cluster, LONG, check, files_arrive, numbered, until};

fn pause() -> Duration {
    let seconds = std::env::var("FILCH_TEST_PAUSE").ok().and_then(|s| s.parse().ok()).unwrap_or(20);
    Duration::from_secs(seconds)
}

/// Stops node `who` during a job of node 0 and continues it after the pause.
fn silence(who: usize) {
    let c = Cluster::start(3);
    let marks = c.path("ran");
    let id = job_id(&c.nodes[0].submit(120, "0.1", &marks, "out").run().ok());
    c.nodes[who].has_finished(2);
    c.nodes[who].signal(Signal::STOP);
    let stopped = Instant::now();
    let others: Vec<_> = (0..3).filter(|n| *n != who).collect();
    for n in &others {
        // The others finish without the stopped node, long before it continues.
        let d = c.nodes[*n].succeeded(&id, LONG);
        assert_eq!(d.summary.counts.succeeded, 120);
        until("it is given up", LONG, || {
            let seen = c.nodes[*n].sees()?;
            check(seen.len() == 1, seen)
        });
    }
    std::thread::sleep(pause().saturating_sub(stopped.elapsed())); // The silence itself, not a wait for something.
    c.nodes[who].signal(Signal::CONT);
    c.meshed();
    for n in &c.nodes {
        let counts = n.succeeded(&id, LONG).summary.counts;
        assert_eq!((counts.total, counts.succeeded, counts.failed), (120, 120, 0), "{}", n.name);
    }
    let out = c.nodes[0].work().join("out");
    files_arrive(&out, &numbered(120));
    // The node works as before.
    assert_eq!(c.nodes[who].filch(["run", "--", "echo", "awake"]).run().ok().text(), "awake\n");
    c.down();
}

#[test]
fn a_worker_sleeps() {
    silence(2);
}

#[test]
fn the_submitter_sleeps() {
    silence(0);
}

#[test]
fn a_command_says_that_its_node_is_stopped() {
    let c = Cluster::start(1);
    c.nodes[0].signal(Signal::STOP);
    let mut ls = c.filch(["ls"]).start();
    ls.until("the reason", |_, err| err.contains("`kill -CONT ").then_some(()));
    c.nodes[0].signal(Signal::CONT);
    ls.wait().ok();
    c.down();
}
