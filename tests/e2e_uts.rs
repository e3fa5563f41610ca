//! Tests of work that splits while it runs on real nodes: UTS trees are counted exactly although
//! nodes die.

use crate::harness::{Cluster, LONG, Node, NodeOptions, check, until};

/// The published counts: nodes, leaves and depth.
const T1: &str = "4130071 3305118 10\n";
const T3: &str = "4112897 3599034 1572\n";
const T1L: &str = "102181082 81746377 13\n";

fn slots(n: u16) -> NodeOptions {
    NodeOptions { slots: Some(n), ..NodeOptions::default() }
}

/// Starts three connected nodes of one slot each.
fn three() -> Cluster {
    Cluster::of(&[slots(1), slots(1), slots(1)])
}

fn count(node: &Node, tree: &str) -> String {
    // Tasks have the lowest priority, so they take long while something else is built, for example.
    node.filch(["run", "--function", "uts", "--", tree]).limit(6 * LONG).run().ok().text()
}

fn launched(node: &Node) -> u64 {
    node.info().map_or(0, |i| i.counters.launched)
}

#[test]
fn trees_are_counted_exactly() {
    let c = three();
    assert_eq!(count(&c.nodes[0], "T1"), T1);
    assert_eq!(count(&c.nodes[1], "T3"), T3);
    c.down();
}

#[test]
fn every_value_is_a_tree_of_its_own_and_any_node_shows_the_results() {
    let c = three();
    let trees = ["geo:4,5,19", "T1", "bin:200,0.1,8,3", "geo:0,3,1"];
    let map = c.filch(["map", "-k", "--tag", "--function", "uts", ":::"]).args(trees).run().ok();
    let lines: Vec<String> = map.text().lines().map(str::to_owned).collect();
    assert_eq!(lines.len(), trees.len(), "{lines:?}");
    assert_eq!(lines[1], format!("T1\t{}", T1.trim_end()));
    assert_eq!(lines[3], "geo:0,3,1\t1 1 0", "a root without children");
    let id = c.nodes[0].jobs().unwrap()[0].job.to_string();
    for node in &c.nodes {
        node.succeeded(&id, LONG);
        assert_eq!(node.filch(["logs", &id, "1"]).run().ok().text(), T1, "{}", node.name);
        let show = node.filch(["show", &id]).run().ok().text();
        assert!(show.contains("function:uts"), "{show}");
    }
    c.down();
}

#[test]
fn a_node_is_killed_while_it_counts() {
    let mut c = three();
    let mut submit = c.filch(["submit", "--function", "uts", "--", "T1L"]).start();
    let id = submit.id();
    until("all nodes count", LONG, || {
        let by: Vec<u64> = c.nodes.iter().map(launched).collect();
        check(by.iter().all(|n| *n > 0), by)
    });
    c.nodes[2].kill();
    c.nodes[0].succeeded(&id, 3 * LONG);
    assert_eq!(c.filch(["logs", &id, "0"]).run().ok().text(), T1L);
    c.nodes[2].restart();
    c.meshed();
    c.nodes[2].succeeded(&id, LONG);
    assert_eq!(c.nodes[2].filch(["logs", &id, "0"]).run().ok().text(), T1L);
    c.down();
}

#[test]
fn the_submitter_is_killed_while_it_counts() {
    let mut c = three();
    let mut submit = c.filch(["submit", "--function", "uts", "--", "T1L"]).start();
    let id = submit.id();
    until("the job is accepted and others count", LONG, || {
        let job = c.nodes[1].job(&id)?;
        let now = launched(&c.nodes[1]);
        check(job.summary.copies >= 2 && now > 0, (job.summary.copies, now))
    });
    drop(submit);
    c.nodes[0].kill();
    let d = c.nodes[1].over(&id, 3 * LONG);
    assert_eq!(d.summary.counts.succeeded, 1, "{d:?}");
    assert_eq!(c.nodes[1].filch(["logs", &id, "0"]).run().ok().text(), T1L);
    c.nodes[0].restart();
    c.nodes[0].succeeded(&id, LONG);
    assert_eq!(c.filch(["logs", &id, "0"]).run().ok().text(), T1L);
    c.down();
}

#[test]
fn mistakes_are_found_before_the_job_exists() {
    let c = three();
    for (words, want) in [
        (vec!["run", "--function", "uts", "--", "T9"], "`T9` is not a tree; known are T1, T3, T1L"),
        (vec!["run", "--function", "uts"], "uts: give one tree"),
        (
            vec!["run", "--function", "uts", "--", "geo:4,5000,1"],
            "DEPTH of a tree must be at most 1000",
        ),
        (vec!["map", "--function", "uts", ":::", "T1", "T9"], "task 1: uts: `T9` is not a tree"),
        (
            vec!["map", "--function", "uts", "--array", "99-101", "--", "geo:{},3,19"],
            "task 2: uts: B0 of a tree must be 0 to 100",
        ),
        (vec!["run", "--function", "uts", "-o", "x", "--", "T1"], "a divisible step has no files"),
    ] {
        c.filch(&words).run().expect(2).tells(&[want]);
    }
    assert!(c.nodes.iter().all(|n| n.jobs().unwrap().is_empty()), "nothing was submitted");
    // An infinite tree fails its task with a reason. The node is not affected.
    let infinite = ["run", "--function", "uts", "--", "bin:2000,1,100,7"];
    c.filch(infinite).run().expect(1).tells(&["most likely it is infinite"]);
    c.down();
}
