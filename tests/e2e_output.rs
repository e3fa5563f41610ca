//! Tests of output that is shown while a task runs, on any node, and of readers that go away.

use crate::harness::cluster::job_id;
use crate::harness::{Cluster, FILCH, LONG, NodeOptions, check, until};

/// Starts three nodes, of which only the second runs tasks.
fn one_works() -> Cluster {
    let slots = |n| NodeOptions { slots: Some(n), ..NodeOptions::default() };
    Cluster::of(&[slots(0), slots(1), slots(0)])
}

/// Returns a script that writes a line, waits for a file, and writes another line.
fn two_lines(go: &std::path::Path) -> String {
    format!(
        "echo one; echo warning >&2; while [ ! -e {} ]; do sleep 0.05; done; echo two",
        go.display()
    )
}

#[test]
fn run_shows_what_a_task_on_another_node_writes_while_it_runs() {
    let c = one_works();
    let go = c.path("go");
    let mut run = c.filch(["run", "--live", "--", "sh", "-c", &two_lines(&go)]).start();
    run.until("the first line of both streams", |out, err| {
        (out == "one\n" && err == "warning\n").then_some(())
    });
    std::fs::write(&go, "").unwrap();
    let done = run.wait().ok();
    assert_eq!(
        (done.text().as_str(), done.err.as_str()),
        ("one\ntwo\n", "warning\n"),
        "each line once"
    );
    c.down();
}

/// Returns a script that writes its attempt's number, then waits for the file `go` and removes it.
/// The first attempt fails.
fn twice(go: &std::path::Path, tried: &std::path::Path) -> String {
    format!(
        "echo $FILCH_ATTEMPT; while [ ! -e {go} ]; do sleep 0.05; done; rm {go}; test -e {tried} || {{ touch {tried}; exit 3; }}",
        go = go.display(),
        tried = tried.display()
    )
}

#[test]
fn a_pipe_gets_the_output_that_counts_and_nothing_else() {
    let c = one_works();
    let (go, tried) = (c.path("go"), c.path("tried"));
    let run = c.filch(["run", "--retries", "1", "--", "sh", "-c", &twice(&go, &tried)]).start();
    let jobs = || {
        c.nodes[0]
            .jobs()
            .and_then(|jobs| jobs.first().map(|j| j.job.to_string()).ok_or("no job".into()))
    };
    let id = until("the job is there", LONG, jobs);
    let mut logs = c.nodes[2].filch(["logs", "--follow", &id]).start();
    logs.until("the first attempt", |out, _| (out.lines().count() == 1).then_some(()));
    std::fs::write(&go, "").unwrap();
    logs.until("the second attempt", |out, _| (out.lines().count() == 2).then_some(()));
    std::fs::write(&go, "").unwrap();
    let (run, logs) = (run.wait().ok(), logs.wait().ok());
    assert!(logs.text().ends_with(&run.text()) && logs.err.contains("next one"), "{logs:?}");
    assert_eq!(run.text().lines().count(), 1, "{run:?}");
    c.down();
}

#[test]
fn what_there_is_so_far_has_an_end() {
    let c = Cluster::start(1);
    // Faster than it can be asked for, and not so fast that it fills the disk.
    let script = "while printf 'y\\ny\\n'; do :; done";
    let id = job_id(&c.filch(["submit", "--copies", "1", "--", "sh", "-c", script]).run().ok());
    until("it writes", LONG, || {
        let done = c.filch(["logs", &id, "0"]).run();
        check(done.out.starts_with(b"y\ny\n"), format!("{} bytes, {}", done.out.len(), done.err))
    });
    c.filch(["cancel", &id]).run().ok();
    c.down();
}

#[test]
fn logs_follow_a_task_from_a_node_that_has_nothing_to_do_with_it() {
    let c = one_works();
    let go = c.path("go");
    let id =
        job_id(&c.filch(["submit", "--copies", "1", "--", "sh", "-c", &two_lines(&go)]).run().ok());
    until("the third node has heard of the job", LONG, || c.nodes[2].job(&id).map(drop));
    // The task number may be left out, because there is only one task.
    let mut logs = c.nodes[2].filch(["logs", "--follow", &id]).start();
    logs.until("the first line", |out, _| (out == "one\n").then_some(()));
    std::fs::write(&go, "").unwrap();
    assert_eq!(logs.wait().ok().text(), "one\ntwo\n");
    let id = job_id(&c.filch(["submit", "--array", "1-2", "--", "true"]).run().ok());
    c.filch(["logs", "--follow", &id]).run().expect(2).tells(&["has 2 tasks", "0 --follow"]);
    c.down();
}

#[test]
fn logs_that_follow_have_the_tag_and_say_that_the_task_was_cancelled() {
    let c = Cluster::start(1);
    let script = "printf 'one\\ntwo'; sleep 1000 # {}";
    let id = job_id(&c.filch(["submit", "--", "sh", "-c", script, ":::", "a"]).run().ok());
    let mut logs = c.filch(["logs", "--follow", "--tag", &id]).start();
    logs.until("both lines", |out, _| (out == "a\tone\na\ttwo").then_some(()));
    c.filch(["cancel", &id]).run().ok();
    assert_eq!(logs.wait().ok().tells(&["task 0 was cancelled"]).text(), "a\tone\na\ttwo\n");
    c.down();
}

#[test]
fn each_attempt_is_shown_and_the_exit_code_is_the_last_ones() {
    let c = one_works();
    let (go, tried) = (c.path("go"), c.path("tried"));
    // Each attempt runs long enough to be seen.
    let mut run =
        c.filch(["run", "--live", "--retries", "1", "--", "sh", "-c", &twice(&go, &tried)]).start();
    for lines in 1..=2 {
        run.until("an attempt's line", |out, _| (out.lines().count() == lines).then_some(()));
        std::fs::write(&go, "").unwrap();
    }
    let done = run.wait().ok();
    assert!(
        done.text().lines().count() == 2 && done.err.contains("the next one has begun"),
        "{done:?}"
    );
    c.down();
}

#[test]
fn a_reader_that_goes_away_ends_the_command() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    // The reader's exit ends `yes`, as it would in a local pipe.
    let line = |command: &str, reader: &str| {
        format!("{{ {FILCH} {command}; echo $? > code; }} | {reader}")
    };
    let code = || std::fs::read_to_string(n.work().join("code")).unwrap();
    let done = n.shell(&line("run --live -- yes", "head -1")).run().ok();
    assert_eq!((done.text().as_str(), done.err.as_str(), code().as_str()), ("y\n", "", "141\n"));
    n.runs(0);
    // A task without output is ended, too.
    n.shell(&line("run -- sleep 600", "true")).run().ok();
    assert_eq!(code(), "141\n");
    n.runs(0);
    // Other jobs continue without a reader.
    let done = n.shell(&line("map -- sleep 600 ::: 1", "true")).run().ok();
    assert!(
        done.err.contains("nobody reads stdout any more") && done.err.contains("filch wait"),
        "{done:?}"
    );
    assert_eq!(code(), "141\n");
    let job = n
        .jobs()
        .unwrap()
        .into_iter()
        .find(|j| !j.state.is_over())
        .expect("it is not over")
        .job
        .to_string();
    n.filch(["cancel", &job]).run().ok();
    n.runs(0);
    // With output files, the job continues whether its output is read or not.
    n.shell(&line("run -o late -- sh -c 'sleep 1; echo x > late'", "true")).run().ok();
    let late = || std::fs::read_to_string(n.work().join("late")).unwrap();
    assert_eq!((code().as_str(), late().as_str()), ("0\n", "x\n"));
    let task = "run --live -o late -- sh -c 'for i in 1 2 3 4 5; do echo $i; sleep 0.5; done; echo y > late'";
    n.shell(&line(task, "head -1")).run().ok();
    assert_eq!((code().as_str(), late().as_str()), ("0\n", "y\n"));
    c.down();
}

#[test]
fn what_comes_faster_than_it_can_be_followed_arrives_whole() {
    let c = Cluster::start(1);
    // The end of the output is written only if its beginning was seen.
    let go = c.path("go");
    let script = format!(
        "echo first; while [ ! -e {} ]; do sleep 0.05; done; head -c 30000000 /dev/zero | tr '\\0' x; echo; echo last",
        go.display()
    );
    let mut run = c.filch(["run", "--live", "--", "sh", "-c", &script]).start();
    run.until("the first line", |out, _| out.starts_with("first\n").then_some(()));
    std::fs::write(&go, "").unwrap();
    let done = run.wait().ok();
    assert!(done.out.ends_with(b"x\nlast\n"), "{}", done.err);
    assert_eq!(done.out.len(), 30_000_012);
    c.down();
}

#[test]
fn all_of_a_long_output_arrives() {
    let c = one_works();
    let all = c.nodes[0].shell("seq 1 2000000").run().ok().out;
    let arrives = |node: usize, args: &[&str]| {
        let out = c.nodes[node].filch(args).run().ok().out;
        assert!(out == all, "{args:?}: {} bytes of {}", out.len(), all.len());
    };
    arrives(0, &["run", "--", "seq", "1", "2000000"]);
    arrives(0, &["run", "--live", "--", "seq", "1", "2000000"]);
    // Long enough to be followed while it runs, too.
    arrives(0, &["run", "--live", "--", "sh", "-c", "seq 1 500000; sleep 1; seq 500001 2000000"]);
    arrives(0, &["map", "--", "seq", "1", "{}", ":::", "2000000"]);
    let id = c.nodes[0].jobs().unwrap()[0].job.to_string();
    arrives(0, &["logs", &id, "0"]);
    // On a node that does not keep the job, perhaps.
    arrives(2, &["wait", &id]);
    c.down();
}

#[test]
fn half_an_output_is_no_result() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let script = "echo 1 > late; (sleep 2; echo 2 >> late) & exit 0";
    n.filch(["run", "-o", "late", "--", "sh", "-c", script]).run().ok();
    assert_eq!(std::fs::read_to_string(n.work().join("late")).unwrap(), "1\n2\n");
    let numbers: String = (0..300_000).rev().map(|n| format!("{n}\n")).collect();
    std::fs::write(n.work().join("in"), numbers).unwrap();
    let sort = "cat {in} > >(sleep 1.5; sort -n > sorted)";
    n.filch(["run", "-i", "in", "-o", "sorted", "--", "bash", "-c", sort]).run().ok();
    let sorted = std::fs::read_to_string(n.work().join("sorted")).unwrap();
    assert_eq!(sorted.lines().count(), 300_000);
    let args = ["run", "--timeout", "1s", "-o", "late", "--", "sh", "-c", "sleep 99 & exit 0"];
    n.filch(args).run().expect(124).tells(&["`sleep`", "its stdout open"]);
    c.down();
}

#[test]
fn bytes_of_a_task_are_counted_once() {
    let c = Cluster::start(1);
    // Longer than the time from which bytes are counted.
    let script = "head -c 30000000 /dev/zero; sleep 0.05";
    let id = job_id(&c.filch(["submit", "--", "sh", "-c", script]).run().ok());
    let used = c.nodes[0].succeeded(&id, LONG).summary.used;
    let all = 30_000_000..31_000_000;
    assert!(all.contains(&used.read) && all.contains(&used.written), "{used:?}");
    c.down();
}

#[test]
fn nobody_is_told_to_wait_for_the_output_of_a_task_that_will_not_run() {
    let c = Cluster::start(1);
    let steps = "[step.a]\nrun = 'false'\n[step.b]\nafter = 'a'\nrun = 'true'\n[step.c]\nrun = 'sleep 600'\n";
    std::fs::write(c.nodes[0].work().join("job.toml"), steps).unwrap();
    let id = job_id(&c.filch(["submit", "job.toml"]).run().ok());
    until("the first step has failed", LONG, || {
        let shown = c.filch(["show", &id, "--json"]).run().text();
        check(shown.contains(r#""failed":1"#), shown)
    });
    for follow in [&[][..], &["--follow"]] {
        let logs = c.filch(["logs", &id, "1"]).args(follow).run();
        assert_ne!(logs.tells(&["waited for one that failed", "filch retry"]).code(), 0);
    }
    c.filch(["cancel", &id]).run().ok();
    c.down();
}
