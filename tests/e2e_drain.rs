//! Tests of busy nodes that are shut down, again and again (`FILCH_TEST_DRAINS` times). Running
//! tasks may finish, waiting ones are given back, and every task runs exactly once. With an older program in `FILCH_TEST_OLD`, the
//! nodes begin with that one, and are updated machine by machine while jobs run.

use rustix::process::Signal;

use crate::harness::cluster::job_id;
use crate::harness::{
    Cluster, LONG, Node, NodeOptions, check, files_arrive, numbered, procs, until,
};

const TASKS: usize = 60;

fn rounds() -> usize {
    std::env::var("FILCH_TEST_DRAINS").ok().and_then(|n| n.parse().ok()).unwrap_or(6)
}

#[test]
fn busy_nodes_end_in_an_orderly_way() {
    let program = std::env::var_os("FILCH_TEST_OLD");
    let options = NodeOptions { slots: Some(2), program, ..NodeOptions::default() };
    let mut c = Cluster::of(&vec![options; 3]);
    for round in 0..rounds() {
        // Mostly workers, and in one of three rounds the submitter, which is also the steward.
        let who = [1, 2, 0][round % 3];
        let marks = c.path(&format!("ran-{round}"));
        let out = format!("out-{round}");
        // Else the job may be over before a slow test has seen the node at work.
        let hold = marks.with_extension("hold");
        std::fs::write(&hold, "").unwrap();
        let id = job_id(&c.nodes[0].submit(TASKS, "0.05", &marks, &out).run().ok());
        until("it is busy", LONG, || {
            let running = c.nodes[who].info()?.running;
            check(running > 0, running)
        });
        std::fs::remove_file(hold).unwrap();
        c.nodes[who].signal([Signal::TERM, Signal::HUP, Signal::INT][round % 3]);
        let status = c.nodes[who].ended();
        assert!(status.success(), "round {round}: {} ended with {status}", c.nodes[who].name);
        assert!(!c.nodes[who].socket.exists(), "round {round}: the socket is gone");
        let left = procs::of(&c.nodes[who].dir);
        assert!(left.is_empty(), "round {round}: {left:?}");
        let attempts: Vec<_> = std::fs::read_dir(c.nodes[who].data().join("work"))
            .map(|dir| dir.flatten().map(|e| e.file_name()).filter(|name| name != "lock").collect())
            .unwrap_or_default();
        assert!(
            attempts.is_empty(),
            "round {round}: directories of attempts are left: {attempts:?}"
        );
        c.nodes[who].options.program = None;
        c.nodes[who].restart();
        c.nodes[0].succeeded(&id, LONG);
        files_arrive(&c.nodes[0].work().join(&out), &numbered(TASKS));
        let ran = std::fs::read_to_string(&marks).expect("marks");
        let mut ran: Vec<usize> = ran.lines().map(|n| n.parse().expect("a number")).collect();
        ran.sort_unstable();
        assert!(ran.iter().copied().eq(1..=TASKS), "round {round}: each task ran once: {ran:?}");
        c.meshed();
    }
    c.down();
}

#[test]
fn a_node_that_ends_right_after_it_joined_is_not_missed() {
    let mut c = Cluster::start(2);
    for round in 2..6 {
        c.add(NodeOptions::default()).start();
        until("it has joined", LONG, || {
            let seen = c.nodes[0].sees()?;
            check(seen.contains(&format!("n{round}")), seen)
        });
        c.nodes[round].signal(Signal::TERM);
        assert!(c.nodes[round].ended().success());
    }
    // The second node may have heard of them only for a moment.
    for n in &c.nodes[..2] {
        until("nobody is missing", LONG, || {
            let nodes = n.filch(["nodes"]).run().text();
            check(nodes.matches("alive").count() == 1 && !nodes.contains("missing"), nodes)
        });
    }
    c.down();
}

#[test]
fn a_killed_node_is_missed_until_it_is_forgotten() {
    let mut c = Cluster::start(2);
    let missing = |n: &Node, count: usize| {
        until("the list is right", LONG, || {
            let nodes = n.filch(["nodes"]).run().text();
            check(nodes.matches("missing").count() == count, nodes)
        });
    };
    c.nodes[0].filch(["nodes", "--forget", "n1"]).run().refused(2, &["n1", "missing"]);
    c.nodes[1].kill();
    missing(&c.nodes[0], 1);
    c.nodes[0].signal(Signal::TERM);
    assert!(c.nodes[0].ended().success());
    c.nodes[0].restart();
    missing(&c.nodes[0], 1);
    c.nodes[0].filch(["nodes", "--forget", "n1"]).run().ok();
    missing(&c.nodes[0], 0);
    // A node that is back is listed again.
    c.nodes[1].start();
    until("both are there", LONG, || {
        let seen = c.nodes[0].sees()?;
        check(seen == ["n1"], seen)
    });
    c.down();
}

#[test]
fn no_time_is_too_long_for_the_clock() {
    let mut c = Cluster::start(1);
    let line = "FILCH_RECONNECT=500000000000y filch down --grace 500000000000y";
    c.nodes[0].shell(line).run().ok();
    assert!(c.nodes[0].ended().success());
}

#[test]
fn a_node_that_shuts_down_says_so_and_a_second_down_costs_no_task() {
    let mut c = Cluster::start(1);
    let (ran, hold) = (c.path("ran"), c.path("ran.hold"));
    std::fs::write(&hold, "").unwrap();
    let n = &mut c.nodes[0];
    let id = job_id(&n.submit(1, "0", &ran, "out").run().ok());
    n.runs(1);
    let downs = [&["down", "--grace", "1h"][..], &["down"]].map(|args| {
        let mut down = n.filch(args).start();
        down.until("it waits", |_, said| said.contains("waiting for 1 task").then_some(()));
        down
    });
    for command in ["pause", "resume"] {
        let said = n.filch([command]).run().ok().text();
        assert!(said.contains("its node is shutting down"), "{said}");
    }
    n.filch(["up", "--detach"]).run().refused(2, &["still shutting down", "--grace 0s"]);
    std::fs::remove_file(hold).unwrap();
    for down in downs {
        down.wait().ok();
    }
    assert!(n.ended().success());
    n.restart();
    n.succeeded(&id, LONG);
    assert_eq!(std::fs::read_to_string(ran).unwrap(), "1\n", "the task ran once");
    c.down();
}
