//! Tasks run where there is what they need, and machines are left to their owners.

use crate::harness::cluster::job_id;
use crate::harness::{Cluster, LONG, NodeOptions, check, until};

/// Returns the options of a node with two slots, these labels and one licence.
fn labelled(label: &str) -> NodeOptions {
    let config = format!("labels = [\"{label}\"]\nresources = {{ licence = 1 }}\n");
    NodeOptions { slots: Some(2), config, ..NodeOptions::default() }
}

#[test]
fn a_job_file_says_what_its_tasks_need() {
    let c = Cluster::of(&[labelled("ssd"), labelled("plain")]);
    let n = &c.nodes[1];
    std::fs::write(
        n.work().join("steps.toml"),
        r#"
[step.one]
array = "1-4"
cpus = 2
on = ["ssd", "n0,n1"]
run = "echo {} $FILCH_NODE $OMP_NUM_THREADS"

[step.two]
resource = { licence = 1 }
not-on = "ssd"
run = "echo $FILCH_NODE"
"#,
    )
    .unwrap();
    let said = n.shell("filch wait $(filch submit -q steps.toml) | sort").run().ok().text();
    assert_eq!(said, "1 n0 2\n2 n0 2\n3 n0 2\n4 n0 2\nn1\n");
    let show = n.filch(["show", &n.jobs().unwrap()[0].job.to_string()]).run().ok().text();
    for line in
        ["needs     2 processors", "on        ssd", "not on    ssd", "needs     1 of licence"]
    {
        assert!(show.contains(line), "{line}: {show}");
    }
    c.down();
}

#[test]
fn a_job_waits_for_a_node_that_has_what_it_needs() {
    let mut c = Cluster::start(1);
    let submit = ["submit", "--on", "late", "--resource", "licence=1", "--", "true"];
    let job = c.nodes[0].filch(submit).run().ok().tells(&["none has the labels or name `late`"]);
    let id = job_id(&job);
    let why = c.nodes[0].filch(["explain", &id]).run().ok().text();
    assert!(why.contains("1 task waits"), "{why}");
    // That is no progress, so -q does not hide it.
    for command in ["run -q --on typo true", "map -q --on typo echo ::: a"] {
        let line = format!(
            "rm -f said; filch {command} 2> said & until grep -qs 'name .typo' said; do sleep 0.05; done; kill $!; wait"
        );
        c.nodes[0].shell(&line).run().ok();
    }
    c.add(labelled("late")).restart();
    c.nodes[0].succeeded(&id, LONG);
    c.down();
}

#[test]
fn a_paused_machine_takes_no_tasks_and_gives_away_what_it_runs() {
    let mut c = Cluster::start(2);
    let [a, b] = [&c.nodes[0], &c.nodes[1]];
    let id = job_id(&a.filch(["submit", "--on", "n0", "--", "sleep", "600"]).run().ok());
    a.runs(1);
    a.filch(["pause", "--now"]).run().ok();
    let ran = a.filch(["map", "--array", "1-40", "--", "sh", "-c", "echo $FILCH_NODE"]).run().ok();
    assert!(ran.text().lines().all(|node| node == "n1"), "{ran:?}");
    let waits = |counts: filch_api::Counts| counts.running == 0 && counts.waiting == 1;
    assert!(waits(a.job(&id).unwrap().summary.counts), "only this machine may run it");
    until("others know of the pause", LONG, || {
        let nodes = b.filch(["nodes"]).run().ok().text();
        check(nodes.contains("alive, paused"), nodes)
    });
    c.nodes[0].kill();
    c.nodes[0].restart();
    let a = &c.nodes[0];
    let nodes = a.filch(["nodes"]).run().ok().text();
    assert!(nodes.contains("this node, paused"), "until it is told otherwise: {nodes}");
    a.filch(["resume"]).run().ok();
    a.runs(1);
    a.filch(["cancel", &id]).run().ok();
    c.down();
}

/// Between sessions, most kernels look only at the niceness of the session.
#[test]
fn a_pause_lowers_the_session_of_a_task_until_it_ends() {
    if !std::path::Path::new("/proc/self/autogroup").exists() {
        let test = "a_pause_lowers_the_session_of_a_task_until_it_ends";
        return crate::harness::skip(test, "needs a kernel with autogroups");
    }
    let c = Cluster::of(&[NodeOptions { slots: Some(1), ..NodeOptions::default() }]);
    let lowest = "grep -q 'nice 19' /proc/self/autogroup";
    let line = format!("sleep 1; echo lasts; until {lowest}; do sleep 0.05; done");
    let mut first = c.filch(["run", "--live", &line]).start();
    first.until("it lasts", |out, _| out.contains("lasts").then_some(()));
    c.filch(["pause"]).run().ok();
    first.wait().ok();
    c.filch(["resume"]).run().ok();
    c.filch(["run", &format!("while {lowest}; do sleep 0.05; done")]).run().ok();
}

#[test]
fn watch_says_in_a_pipe_that_a_task_waits_no_longer() {
    let c = Cluster::start(1);
    c.filch(["pause"]).run().ok();
    let id = job_id(&c.filch(["submit", "sleep", "600"]).run().ok());
    let mut watch = c.filch(["watch", &id]).start();
    watch.until("it waits", |out, _| out.contains("waits").then_some(()));
    c.filch(["resume"]).run().ok();
    watch.until("it runs", |out, _| out.lines().any(|line| line.ends_with("0 of 1")).then_some(()));
}

#[test]
fn a_task_that_waits_for_a_licence_keeps_no_large_one_from_its_turn() {
    let config = "resources = { lic = 1 }".to_owned();
    let c = Cluster::of(&[NodeOptions { slots: Some(8), config, ..NodeOptions::default() }]);
    let submit = |line: &str| job_id(&c.nodes[0].shell(&format!("filch submit {line}")).run().ok());
    submit("--resource lic=1 sleep 900");
    c.nodes[0].runs(1);
    submit("--priority 1 --resource lic=1 true");
    submit("--array 1-100000 'sleep 0.$((300 + {} * 97 % 600))'");
    c.nodes[0].runs(8);
    c.filch(["run", "--priority", "1", "--cpus", "6", "true"]).run().ok();
}

#[test]
fn a_job_with_long_pauses_waits_for_its_turn_and_is_not_stalled() {
    let c = Cluster::of(&[NodeOptions { slots: Some(2), ..NodeOptions::default() }]);
    let submit = ["submit", "--delay", "1h", "--cpus", "2", "--array", "1-5", "true"];
    let id = job_id(&c.filch(submit).run().ok());
    until("four wait for their turn", LONG, || {
        let said = c.filch(["explain", &id]).run().ok().text();
        check(said.contains("4 for their turn"), said)
    });
    until("the job counts as waiting", LONG, || {
        let (_, metrics) = crate::harness::http::open(&c.nodes[0].socket, "/metrics").unwrap();
        let text = std::io::read_to_string(metrics).unwrap();
        check(text.contains(r#"filch_jobs{state="waiting"} 1"#), &text)
    });
}

/// A short job does not wait until the last task of a long one has begun.
#[test]
fn nobody_waits_for_somebody_elses_whole_job() {
    let c = Cluster::start(2);
    let long = job_id(&c.nodes[0].shell("filch submit --array 1-20000 'sleep 0.05'").run().ok());
    c.nodes[0].runs(1);
    let short = c.nodes[1].filch(["map", "--array", "1-5", "--", "echo"]).run().ok();
    assert_eq!(short.text().lines().count(), 5);
    assert_eq!(c.nodes[1].job(&long).unwrap().summary.state, filch_api::JobState::Active);
    c.nodes[0].filch(["cancel", &long]).run().ok();
    c.down();
}
