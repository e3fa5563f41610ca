//! Tests of a healthy cluster of real processes.

use std::collections::BTreeSet;
use std::fs::Permissions;
use std::io::{BufRead, Read};
use std::os::unix::fs::PermissionsExt;

use crate::harness;
use crate::harness::cluster::job_id;
use crate::harness::{
    Cluster, Cmd, FILCH, LONG, Node, NodeOptions, check, compress, each, same_files, tree, until,
    write_files,
};

/// Creates files in `in/` of this node's user.
fn inputs(node: &Node, count: usize) -> Vec<String> {
    let names: Vec<String> = (0..count).map(|n| format!("in/{n:02}.dat")).collect();
    write_files(
        &node.work(),
        names.iter().enumerate().map(|(n, name)| (name.clone(), n * n * 700)),
    );
    names
}

#[test]
fn any_node_submits_and_the_results_are_those_of_a_local_run() {
    let c = Cluster::start(3);
    each(&c.nodes, |n| {
        let names = inputs(n, 24);
        compress(n, "true", &names);
        let sums = n
            .filch(["map", "-k", "-i", "{}", "--", "sha256sum", "{in}", ":::"])
            .args(&names)
            .run()
            .ok();
        let local = Cmd::new("sha256sum").args(&names).dir(n.work()).run().ok();
        assert_eq!(sums.text(), local.text(), "stdout of {}", n.name);
    });
    // The tasks worked on copies of their inputs, so no other file has changed or appeared.
    for n in &c.nodes {
        assert_eq!(tree(&n.work()).len(), 48, "{:?}", tree(&n.work()).keys());
    }
    c.down();
}

#[test]
fn work_spreads_over_the_nodes() {
    let c = Cluster::start(3);
    let script = format!("{}; echo $FILCH_NODE $FILCH_INDEX", c.all_meet());
    let map = ["map", "--no-speculation", "--array", "1-60", "--", "sh", "-c", &script];
    let out = c.filch(map).run().ok().text();
    let pairs: Vec<(&str, u32)> = out
        .lines()
        .map(|l| l.split_once(' ').map(|(n, i)| (n, i.parse().unwrap())).unwrap())
        .collect();
    let nodes: BTreeSet<&str> = pairs.iter().map(|p| p.0).collect();
    let indices: BTreeSet<u32> = pairs.iter().map(|p| p.1).collect();
    assert_eq!((pairs.len(), indices.len()), (60, 60));
    assert_eq!(nodes.len(), 3, "everybody had something to do: {out}");
    assert_eq!(c.executions(), 60);
    c.down();
}

#[test]
fn the_new_users_first_lines() {
    let home = tempfile::Builder::new().prefix("filch-t").tempdir().unwrap();
    let filch = |args: &[&str]| {
        Cmd::new(harness::FILCH).args(args).env("HOME", home.path()).dir(home.path())
    };
    filch(&["up", "--detach"]).run().ok();
    let out = filch(&["map", "--array", "1-1000", "--", "sh", "-c", "echo $FILCH_INDEX"])
        .run()
        .ok()
        .text();
    let distinct: BTreeSet<u32> = out.lines().map(|l| l.parse().unwrap()).collect();
    assert_eq!((out.lines().count(), distinct.len()), (1000, 1000));
    // By default no other machine or user can reach the node.
    let this = filch(&["nodes", "--this", "--json"]).run().ok().json();
    let pid = this["pid"].as_u64().and_then(|p| u32::try_from(p).ok()).expect("a pid");
    assert_eq!(harness::procs::exposed(pid), Vec::<String>::new());
    let mode = |key: &str| {
        let path = this[key].as_str().unwrap_or_else(|| panic!("no {key} in {this}"));
        std::os::unix::fs::PermissionsExt::mode(&std::fs::metadata(path).unwrap().permissions())
            & 0o777
    };
    assert_eq!((mode("data_dir"), mode("socket")), (0o700, 0o600));
    // A second `up` finds the first node and says so, whatever its exit code.
    let again = filch(&["up", "--detach"]).run();
    assert!(again.err.contains("already") || again.err.contains("in use"), "{again:?}");
    filch(&["down"]).run().ok();
    until("nothing is left", LONG, || {
        let left = harness::procs::of(home.path());
        check(left.is_empty(), left)
    });
}

#[test]
fn values_reach_the_command_as_they_were_typed() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    std::fs::write(n.work().join("sim.py"), "echo \"sim $1\"\n").unwrap();
    std::fs::write(n.work().join("-dash.txt"), "12345").unwrap();
    for (line, want) in [
        ("filch map -k -i sim.py -- sh sim.py ::: 3.5 3.6", "sim 3.5\nsim 3.6\n"),
        ("filch map -- sh -c 'echo ${1}' _ {} ::: a.txt", "a.txt\n"),
        ("filch map -- sh -c 'x=$1; echo ${x%.txt}' _ {} ::: a.txt", "a\n"),
        ("filch map -i {} -- wc -c ::: -dash.txt", "5 ./-dash.txt\n"),
        ("filch map -i {} -- wc -c -- {} ::: -dash.txt", "5 -dash.txt\n"),
        (
            "filch map -i {} -o {}.gz -- sh -c 'gzip -c {in} > {out}; wc -c {in}' ::: -dash.txt",
            "5 ./-dash.txt\n",
        ),
        ("filch map -- echo ::: -5", "-5\n"),
        ("filch map 'echo {} | tr a b' ::: \"a  \\$x 'a\"", "b  $x 'b\n"),
        ("filch run 'echo one; echo $((1+1))'", "one\n2\n"),
        ("SECRET=s filch run --env 'X=a b' -- sh -c 'echo $X; env | grep SECR || :'", "a b\n"),
    ] {
        assert_eq!(n.shell(line).run().ok().text(), want, "{line}");
    }
    assert!(n.work().join("-dash.txt.gz").exists());
    c.down();
}

#[test]
fn run_is_transparent() {
    let c = Cluster::start(2);
    let n = &c.nodes[0];
    let noise = harness::noise(3, 700_000);
    std::fs::write(n.work().join("bytes"), &noise).unwrap();
    let done = n.filch(["run", "-i", "bytes", "--", "cat", "bytes"]).run().ok();
    assert!(
        done.out == noise,
        "stdout is passed on byte by byte: {} of {}",
        done.out.len(),
        noise.len()
    );
    let both = n.filch(["run", "--", "sh", "-c", "echo out; echo err >&2"]).run().ok();
    assert_eq!(both.text(), "out\n");
    assert!(both.err.contains("err\n"), "{both:?}");
    c.down();
}

#[test]
fn exit_codes_of_run() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let sh = |script: &str| n.filch(["run", "--", "sh", "-c", script]).run().code();
    assert_eq!(sh("exit 0"), 0);
    assert_eq!(sh("exit 1"), 1);
    assert_eq!(sh("exit 77"), 77);
    assert_eq!(sh("kill -9 $$"), 137);
    assert_eq!(sh("kill -15 $$"), 143);
    assert_eq!(n.filch(["run", "--timeout", "1s", "--", "sleep", "60"]).run().code(), 124);
    let none = ["run", "--", "no-such-program-here"];
    n.filch(none).run().expect(127).tells(&["not found", "on n0; "]);
    assert_eq!(n.filch(["run", "--", "/etc"]).run().code(), 126);
    // A file that is named twice is one input, available under both placeholders.
    std::fs::write(n.work().join("twice"), "2").unwrap();
    let map = [
        "map", "-k", "-i", "twice", "-i", "{}", "--", "cat", "{in}", "{in2}", ":::", "twice",
        "./twice",
    ];
    assert_eq!(n.filch(map).run().ok().text().trim_end(), "2222");
    assert_eq!(n.filch(["run", "-o", "missing", "--", "true"]).run().code(), 1);
    assert_eq!(n.filch(["map", "--", "sh", "-c", "exit {}", ":::", "0", "0"]).run().code(), 0);
    assert_eq!(n.filch(["map", "--", "sh", "-c", "exit {}", ":::", "0", "5"]).run().code(), 1);
    c.down();
}

#[test]
fn a_failed_tasks_output_is_kept() {
    let c = Cluster::start(2);
    let script = "echo out $FILCH_INDEX; echo err $FILCH_INDEX >&2; exit 3";
    let id = job_id(&c.filch(["submit", "--", "sh", "-c", script]).run().ok());
    // The second node must fetch the output from the first.
    for n in &c.nodes {
        n.filch(["wait", &id]).run().expect(1);
        let logs = n.filch(["logs", &id, "0"]).run().ok();
        assert_eq!((logs.text(), logs.err), ("out 0\n".to_owned(), "err 0\n".to_owned()));
        assert_eq!(n.filch(["logs", "--stderr", &id, "0"]).run().ok().text(), "err 0\n");
        let shown = n.filch(["show", &id]).run().ok().text();
        assert!(shown.contains("exit 3"), "{shown}");
    }
    c.down();
}

#[test]
fn retries_use_a_fresh_directory_and_another_attempt() {
    let c = Cluster::start(1);
    let tries = c.path("tries");
    let script = r#"test -e mark && exit 9; touch mark; echo $FILCH_ATTEMPT >> "$1"; test "$(wc -l < "$1")" -ge 3"#;
    let done = c.filch(["run", "--retries", "5", "--", "sh", "-c", script, "_"]).arg(&tries).run();
    done.ok();
    let attempts = std::fs::read_to_string(&tries).unwrap();
    let distinct: BTreeSet<&str> = attempts.lines().collect();
    assert_eq!((attempts.lines().count(), distinct.len()), (3, 3), "{attempts}");
    // There are no more retries than requested.
    std::fs::remove_file(&tries).unwrap();
    let script = r#"echo x >> "$1"; exit 4"#;
    c.filch(["run", "--retries", "2", "--", "sh", "-c", script, "_"]).arg(&tries).run().expect(4);
    assert_eq!(std::fs::read_to_string(&tries).unwrap(), "x\nx\nx\n");
    c.down();
}

#[test]
fn short_and_long_tasks_of_one_job() {
    let c = Cluster::start(2);
    // The first to end is short, but the other three have to run at the same time.
    let meet = c.path("meet");
    std::fs::create_dir(&meet).unwrap();
    let wait = format!(
        "test {{}} = 2 || {{ cd '{}'; touch {{}}; until [ $(ls | wc -l) = 3 ]; do sleep 0.05; done; }}",
        meet.display()
    );
    c.filch(["map", &wait, ":::", "1", "2", "3", "4"]).limit(LONG).run().ok();
    // A failure counts while another task goes on for long, on a node where none has succeeded yet.
    let halt = ["map", "--halt", "now,fail=1", "test {} = 2 && exit 3; sleep 600", ":::", "1", "2"];
    let halted = c.filch(halt).limit(LONG).run();
    assert!(halted.err.contains("1 failed, 1 cancelled"), "{halted:?}");
    // `submit` and `wait` say the same.
    for (halt, code) in [("now,fail=1", 1), ("now,success=1", 0)] {
        let line = format!(
            "filch submit -q --halt {halt} 'test {{}} = 2 && exit {code}; sleep 600' ::: 1 2"
        );
        let job = c.nodes[0].shell(&line).run().ok().text();
        let wait = c.filch(["wait", job.trim()]).limit(LONG).run().expect(code);
        assert!(wait.err.contains("--halt has ended the job"), "{wait:?}");
        c.filch(["wait", "--timeout", "0s", job.trim()]).run().expect(code);
    }
    // It uses up its retries, and the last attempt is the one that is shown.
    let tries = "echo $FILCH_ATTEMPT; exit 1$FILCH_ATTEMPT";
    let last = c.filch(["run", "--retries", "2", tries]).run();
    assert_eq!((last.code(), last.text().trim()), (13, "3"), "{last:?}");
    c.down();
}

#[test]
fn values_have_the_names_of_their_columns() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    std::fs::write(n.work().join("runs.csv"), "seed,lr\n7,0.1\n").unwrap();
    let map = n.filch(["map", "--csv", "runs.csv", "test {} = 8"]).run().expect(1);
    map.tells(&["task 0 (seed=7 lr=0.1) failed"]);
    let sweep = "[step.train]\nvalues = { seed = [1, 2], lr = [0.1] }\nrun = 'echo {}; exit 3'";
    std::fs::write(n.work().join("sweep.toml"), sweep).unwrap();
    let job = n.filch(["submit", "-q", "sweep.toml"]).run().ok().text();
    let done = n.filch(["wait", "-k", job.trim()]).run().expect(1);
    assert_eq!(done.text(), "1 0.1\n2 0.1\n");
    done.tells(&["task 1 (train: seed=2 lr=0.1) failed: exit 3"]);
    c.down();
}

#[test]
fn every_node_knows_what_runs_and_what_a_cancelled_task_had_printed() {
    let one = || NodeOptions { slots: Some(1), ..NodeOptions::default() };
    let c = Cluster::of(&[one(), one(), one()]);
    let job = job_id(&c.filch(["submit", "--array", "1-4", "echo hello {}; sleep 600"]).run().ok());
    for n in &c.nodes {
        until("the node lists the tasks of all nodes", LONG, || {
            let shown = n.filch(["show", &job, "--tasks", "running"]).run().ok().text();
            check(c.nodes.iter().all(|other| shown.contains(&other.name)), shown)
        });
    }
    let waits = n_waiting(&c.nodes[0], &job);
    let printed = |n: &Node, task: u32| n.filch(["logs", &job, &task.to_string()]).run();
    let ran: Vec<u32> = (0..4).filter(|task| *task != waits).collect();
    for task in &ran {
        until("it has printed", LONG, || {
            let logs = printed(&c.nodes[1], *task);
            check(logs.text().contains("hello"), logs)
        });
    }
    // Counts come with heartbeats, later than the lists above.
    until("the owner counts them", LONG, || {
        let counts = c.nodes[0].job(&job)?.summary.counts;
        check(counts.running == 3, counts)
    });
    c.nodes[0].filch(["logs", &job]).run().ok().tells(&["running task", "filch logs -f"]);
    let follow = c.nodes[2].filch(["logs", "--follow", &job, &ran[0].to_string()]).start();
    c.filch(["cancel", &job]).run().ok();
    for n in &c.nodes {
        until("the node knows of the cancel", LONG, || {
            let state = n.job(&job)?.summary.state;
            check(state == filch_api::JobState::Cancelled, state)
        });
    }
    for task in &ran {
        for n in &c.nodes {
            assert_eq!(printed(n, *task).ok().text(), format!("hello {}\n", task + 1));
        }
    }
    assert_eq!(follow.wait().ok().text(), format!("hello {}\n", ran[0] + 1));
    c.filch(["logs", &job]).run().ok().tells(&["without 4 tasks that did not end"]);
    printed(&c.nodes[1], waits).expect(2).tells(&["the task was cancelled", "filch retry"]);
    c.down();
}

/// Returns the number of the only task that waits.
fn n_waiting(n: &Node, job: &str) -> u32 {
    let shown = n.filch(["show", job, "--tasks", "waiting", "--json"]).run().ok().text();
    let row: serde_json::Value = serde_json::from_str(shown.lines().next().unwrap()).unwrap();
    row["task"].as_u64().unwrap() as u32
}

/// Starts three nodes. `greet` is installed on the last two, and the user works on the first one.
fn without_greet() -> Cluster {
    let mut c = Cluster::prepare(&[]);
    let tools = c.path("tools");
    std::fs::create_dir(&tools).unwrap();
    let tool = tools.join("greet");
    std::fs::write(&tool, "#!/bin/sh\nsleep ${2:-0}\necho hello $1\n").unwrap();
    std::fs::set_permissions(&tool, Permissions::from_mode(0o755)).unwrap();
    let two = NodeOptions { slots: Some(2), ..NodeOptions::default() };
    let path = crate::harness::cmd::path();
    let path = format!("PATH={}:{path}", tools.display());
    let has = NodeOptions { wrap: vec!["env".into(), path.into()], ..two.clone() };
    for options in [two, has.clone(), has] {
        c.add(options);
    }
    c.start_all();
    c.meshed();
    c
}

#[test]
fn a_node_that_lacks_the_program_costs_no_task() {
    let c = without_greet();
    let values: Vec<String> = (1..=39).map(|n| n.to_string()).collect();
    let want: String = values.iter().map(|v| format!("hello {v}\n")).collect();
    // A shell that does not find it, and what only looks at it, fail with codes of their own.
    for command in
        [&["greet"][..], &["sh", "-c", "greet $1", "_"], &["sh", "-c", "greet $1 || exit 1", "_"]]
    {
        let done = c.filch(["map", "-k", "--"]).args(command).args(["{}", ":::"]).args(&values);
        let done = done.run().ok();
        assert_eq!(done.text(), want, "{command:?}");
        assert_eq!(done.err.matches("these tasks fail on n0").count(), 1, "{done:?}");
        assert!(!done.err.contains("task "), "no failure is told: {done:?}");
    }
    assert_eq!(c.filch(["run", "--", "greet", "you"]).run().ok().text(), "hello you\n");
    let nowhere = c.filch(["map", "--", "no-such-program", "{}", ":::", "1", "2", "3"]).run();
    assert_eq!(nowhere.status.code(), Some(1), "{nowhere:?}");
    let nowhere = c.filch(["run", "--", "no-such-program"]).run();
    assert_eq!(nowhere.status.code(), Some(127), "{nowhere:?}");
    c.down();
}

#[test]
fn a_node_that_lacks_the_program_is_named_with_the_reason() {
    let c = without_greet();
    let values: Vec<String> = (1..=200).map(|n| n.to_string()).collect();
    let submitted = c.filch(["submit", "--", "greet", "{}", "1", ":::"]).args(&values).run().ok();
    let job = job_id(&submitted);
    let why = "greet: command not found on this node";
    for node in &c.nodes {
        until(&format!("{} knows it", node.name), LONG, || {
            let said = node.filch(["nodes"]).run().ok().err;
            check(
                said.contains(&format!("n0 gets no tasks of job {} for now: {why}", &job[..10])),
                &said,
            )
        });
        let shown = node.filch(["show", &job]).run().ok().text();
        assert!(shown.contains(&format!("n0: {why}")), "{shown}");
        until("its free slots do not count", LONG, || {
            let said = node.filch(["explain", &job]).run().ok().text();
            let named = said.contains(&format!("no tasks for now on n0: {why}"));
            check(named && said.contains("for a free slot of another node"), &said)
        });
    }
    c.filch(["cancel", &job]).run().ok();
    c.down();
}

#[test]
fn cancel_ends_what_runs_and_starts_nothing_new() {
    let c = Cluster::start(2);
    let started = c.path("started");
    let script = r#"echo $$ >> "$1"; exec sleep 600"#;
    let id = job_id(
        &c.filch(["submit", "--array", "1-50", "--", "sh", "-c", script, "_"])
            .arg(&started)
            .run()
            .ok(),
    );
    let count = || std::fs::read_to_string(&started).unwrap_or_default().lines().count();
    until("all slots are busy", LONG, || check(count() == 4, count()));
    c.nodes[1].filch(["cancel", &id]).run().ok();
    for n in &c.nodes {
        n.filch(["wait", &id]).run().expect(3);
    }
    until("every task of it is gone", LONG, || {
        let left: Vec<_> = harness::procs::of(c.dir.path())
            .into_iter()
            .filter(|(_, a)| a.contains("sleep 600"))
            .collect();
        check(left.is_empty(), left)
    });
    let running = || c.nodes.iter().map(|n| n.info().map(|i| i.running)).sum::<Result<u64, _>>();
    until("slots are free again", LONG, || check(running() == Ok(0), running()));
    assert_eq!(c.filch(["run", "--", "echo", "next"]).run().ok().text(), "next\n");
    assert_eq!(count(), 4, "nothing new started");
    c.down();
}

#[test]
fn retry_runs_what_failed() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let flag = c.path("flag");
    let runs = c.path("runs");
    let script = r#"echo {} >> "$2"; test {} = a || test -e "$1""#;
    let cmd = n
        .filch(["map", "--", "sh", "-c", script, "_"])
        .arg(&flag)
        .arg(&runs)
        .args([":::", "a", "b", "c"]);
    cmd.run().expect(1);
    let id = n.jobs().unwrap()[0].job.to_string();
    std::fs::write(&flag, "").unwrap();
    n.filch(["retry", &id]).run().ok();
    assert_eq!(n.jobs().unwrap().len(), 2, "a retry is a job of its own");
    n.filch(["retry", &id]).run().ok().tells(&["all succeeded"]);
    assert_eq!(n.jobs().unwrap().len(), 2, "what the first retry mended does not run again");
    let mut runs: Vec<String> =
        std::fs::read_to_string(&runs).unwrap().lines().map(str::to_owned).collect();
    runs.sort();
    assert_eq!(runs, ["a", "b", "b", "c", "c"], "only what failed runs again");
    c.down();
}

#[test]
fn input_that_arrives_slowly_is_checked_and_halted_as_a_whole() {
    let c = Cluster::start(1);
    let line = "(echo a/x; until [ -s x.out ]; do sleep 0.05; done; echo b/x) | filch map -o '{/}.out' 'echo {} > {out}'";
    c.nodes[0].shell(line).run().expect(2).tells(&["task 1 would write `x.out`"]);
    assert_eq!(std::fs::read_to_string(c.nodes[0].work().join("x.out")).unwrap(), "a/x\n");
    // The pause is longer than the time in which values are collected for a job.
    let line = "(echo 1; sleep 1; echo 2; echo 3) | filch map -j1 --halt now,fail=2 'test {} != 3 || sleep 600; false'";
    c.nodes[0].shell(line).run().expect(1).tells(&["--halt has ended the job"]);
    c.down();
}

#[test]
fn a_map_that_is_ended_says_that_the_rest_of_its_input_was_not_submitted() {
    let c = Cluster::start(1);
    // The pipe stays open.
    let line = "mkfifo values; filch map --line-buffer 'echo {}; sleep 600' < values > out & exec 3> values
        echo 1 >&3; until [ -s out ]; do sleep 0.05; done; kill $!; wait $!";
    c.nodes[0].shell(line).run().expect(143).tells(&["the rest of the input was not submitted"]);
    let job = c.nodes[0].jobs().unwrap()[0].job.to_string();
    c.filch(["cancel", &job]).run().ok();
    // Also if its jobs have ended. Their names say that they are not all.
    let line = "filch map --name cut echo < values > done & exec 3> values
        echo 1 >&3; until [ -s done ]; do sleep 0.05; done; filch ls; kill $!; wait $!";
    let cut = c.nodes[0].shell(line).run().expect(143);
    assert!(cut.text().contains("cut, part 1"), "{}", cut.text());
    cut.tells(&["the rest of the input was not submitted"]);
    c.down();
}

#[test]
fn ctrl_c_once_detaches_and_twice_cancels() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let interrupt = rustix::process::Signal::INT;
    let go = c.path("go");
    let started = |what: &str| {
        let path = c.path(what);
        let wait = format!("until test -e {}; do sleep 0.05; done", go.display());
        (path.clone(), format!("echo x > {}; {wait}; echo done", path.display()))
    };

    let (flag, script) = started("first");
    let running = n.filch(["map", "--", "sh", "-c", &script, "_", "{}", ":::", "1"]).start();
    until("the task runs", LONG, || check(flag.exists(), "no flag"));
    running.signal(interrupt);
    let done = running.wait();
    let id = n.jobs().unwrap()[0].job.to_string();
    assert!(
        done.err.contains("wait") && done.err.contains(&id[..8]),
        "it says how to come back: {done:?}"
    );
    std::fs::write(&go, "").unwrap();
    n.filch(["wait", &id]).run().ok();

    std::fs::remove_file(&go).unwrap();
    let (flag, script) = started("second");
    let mut running = n.filch(["map", "--", "sh", "-c", &script, "_", "{}", ":::", "1"]).start();
    until("the task runs", LONG, || check(flag.exists(), "no flag"));
    running.signal(interrupt);
    // The kernel may merge two signals that arrive at once.
    running.until("it takes note", |_, err| err.contains("again to cancel").then_some(()));
    running.signal(interrupt);
    running.wait().expect(130);
    let id = n.jobs().unwrap()[0].job.to_string();
    n.filch(["wait", &id]).run().expect(3);
    c.down();
}

#[test]
fn signals_work_while_nobody_takes_the_output() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let fifo = n.work().join("full");
    n.shell("mkfifo full").run().ok();
    let reader = std::fs::File::options().read(true).write(true).open(&fifo).unwrap();
    // The pipe has no room for the output of the first task.
    let line = "yes {} | head -n 200000; test {} = 1 || sleep 600";
    let id = n.filch(["submit", line, ":::", "1", "2"]).run().ok().text();
    let map = format!("map '{line}' ::: 1 2");
    let wait = format!("wait {}", id.trim());
    let run = "run --live -- sh -c 'yes | head -n 200000; sleep 600'";
    let (int, term) = (rustix::process::Signal::INT, rustix::process::Signal::TERM);
    for (command, signals, code, told) in [
        (&*map, &[int, int][..], 130, "cancelling job"),
        (run, &[int, int], 130, "cancelling job"),
        (run, &[int], 130, "goes on"),
        (&*wait, &[term], 143, "goes on"),
        (&*wait, &[int, int], 130, "cancelling job"),
    ] {
        let mut running = n.shell(&format!("exec {FILCH} {command} > full")).start();
        let room = || Ok(rustix::io::ioctl_fionread(&reader).unwrap());
        until("the pipe is full", LONG, || room().and_then(|held| check(held > 60_000, held)));
        for signal in signals {
            running.signal(*signal);
            if *signal == int {
                running.until("it hears", |_, err| err.contains("again to cancel").then_some(()));
            }
        }
        running.wait().expect(code).tells(&[told]);
        let mut left = vec![0; usize::try_from(room().unwrap()).unwrap()];
        (&reader).read_exact(&mut left).unwrap();
    }
    c.down();
}

#[test]
fn down_waits_a_little_and_gives_the_rest_back() {
    let mut c = Cluster::start(2);
    let script = "sleep 0.2; echo $FILCH_INDEX";
    let id = job_id(&c.filch(["submit", "--array", "1-60", "--", "sh", "-c", script]).run().ok());
    c.nodes[1].has_finished(3);
    c.nodes[1].down();
    let done = c.nodes[0].succeeded(&id, LONG);
    assert_eq!(done.summary.counts.succeeded, 60);
    c.down();
}

#[test]
fn a_hundred_thousand_tasks_run_once_each() {
    let two = NodeOptions { slots: Some(2), ..NodeOptions::default() };
    let c = Cluster::of(&[two.clone(), two]);
    let submit = ["submit", "--no-speculation", "--function", "noop", "--array", "1-100000"];
    let id = job_id(&c.filch(submit).run().ok());
    let done = c.nodes[0].succeeded(&id, LONG);
    assert_eq!((done.summary.counts.total, done.summary.counts.succeeded), (100_000, 100_000));
    assert_eq!(c.executions(), 100_000);
    // The other node learns all results, too.
    let there = c.nodes[1].succeeded(&id, LONG);
    assert_eq!(there.summary.counts.succeeded, 100_000);
    c.down();
}

#[test]
fn big_files_travel_whole() {
    let c = Cluster::start(3);
    let n = &c.nodes[2];
    write_files(&n.work(), [("big".to_owned(), 20 << 20), ("tool".to_owned(), 10)]);
    std::fs::write(
        n.work().join("tool"),
        "#!/bin/sh\nsleep 0.2\nsha256sum < big\nrev=$1\ntac -s . big > \"$rev\"\n",
    )
    .unwrap();
    std::fs::set_permissions(n.work().join("tool"), Permissions::from_mode(0o755)).unwrap();
    // The user's own program and a shared file are both sent along.
    let map = ["map", "-i", "big", "-i", "tool", "-o", "out/{}", "--", "./tool", "{out}", ":::"];
    let out = n.filch(map).args((1..=9).map(|n| n.to_string())).run().ok().text();
    let local = Cmd::new("sh")
        .args(["-c", "sha256sum < big; tac -s . big > want"])
        .dir(n.work())
        .run()
        .ok()
        .text();
    assert_eq!(out, local.repeat(9));
    let want = std::fs::read(n.work().join("want")).unwrap();
    same_files(&n.work().join("out"), &(1..=9).map(|n| (n.to_string(), want.clone())).collect());
    let fetched: Vec<u64> =
        c.nodes.iter().map(|n| n.info().unwrap().counters.bytes_fetched).collect();
    assert!(
        fetched[0] > 20 << 20 && fetched[1] > 20 << 20,
        "the others ran some of it: {fetched:?}"
    );
    c.down();
}

#[test]
fn events_tell_what_happens() {
    let c = Cluster::start(2);
    let n = &c.nodes[0];
    let (_, events) = harness::http::open(&n.socket, filch_api::routes::EVENTS).unwrap();
    let event = |line: std::io::Result<String>| {
        serde_json::from_str::<filch_api::Event>(&line.unwrap()).unwrap().event
    };
    let mut events = events.lines().map(event);
    assert!(matches!(events.next(), Some(filch_api::EventKind::Hello { .. })));
    let id = job_id(&n.filch(["submit", "--", "true"]).run().ok());
    let over = filch_api::EventKind::State { state: filch_api::JobState::Succeeded };
    assert!(events.any(|e| e == over), "the end of {id} is told");
    // A stream is never silent, and ends soon after its reader.
    n.shell("filch events --json | grep -m 1 quiet").run().ok();
    c.down();
}

#[test]
fn outputs_arrive_whatever_their_names_links_and_rights() {
    let c = Cluster::of(&[NodeOptions::ordinary()]);
    let n = &c.nodes[0];
    let long = "n".repeat(255);
    let script = format!(
        "head -c 3000000 /dev/zero >d/big; ln d/big {long}; head -c 9000 /dev/zero >d/sealed; chmod 0 d/sealed; chmod 555 d ."
    );
    n.filch(["run", "-o", "d/big", "-o", "d/sealed", "-o", &long, "--", "sh", "-c", &script])
        .run()
        .ok();
    let work = n.work();
    let len = |name: &str| std::fs::metadata(work.join(name)).unwrap().len();
    assert_eq!([len("d/big"), len("d/sealed"), len(&long)], [3_000_000, 9000, 3_000_000]);
    c.down();
}

#[test]
fn nobody_gets_more_rights_than_task_and_person_gave() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let modes = |umask: &str, command: &str, files: &str| {
        let line = format!("umask {umask}; {FILCH} {command} && stat -c %a {files}");
        n.shell(&line).run().ok().text().split_whitespace().map(str::to_owned).collect::<Vec<_>>()
    };
    assert_eq!(modes("077", "run -o a/p -- touch a/p", "a a/p"), ["700", "600"]);
    assert_eq!(modes("002", "run -o b/p -- touch b/p", "b b/p"), ["775", "644"]);
    let task = "sh -c 'head -c 9000 /dev/zero >q; chmod 4750 q'";
    assert_eq!(modes("022", &format!("run -o q -- {task}"), "q"), ["750"]);
    // A user who could not enter a directory where the task ran cannot read its files here.
    let task = "sh -c 'mkdir -m 700 d d/e; echo x >d/e/f'";
    assert_eq!(modes("022", &format!("run -o d -- {task}"), "d d/e d/e/f"), ["700", "700", "644"]);
    let task = "sh -c 'echo x >g/f; chmod 750 g'";
    assert_eq!(modes("022", &format!("run -o g/f -- {task}"), "g/f"), ["640"]);
    let task = "sh -c 'echo x >h/f; chmod 700 h'";
    assert_eq!(modes("022", &format!("run -o 'h/*' -- {task}"), "h/f"), ["600"]);
    // The permissions of an input are kept, as with `cp`.
    std::fs::write(n.work().join("secret"), "s").unwrap();
    n.shell("chmod 600 secret").run().ok();
    assert_eq!(modes("022", "run -i secret -o copy -- cp secret copy", "copy"), ["600"]);
    assert_eq!(modes("022", "run -i d -o d2 -- cp -a d d2", "d2"), ["700"]);
    let job = n.jobs().unwrap().last().unwrap().job;
    std::fs::create_dir(n.work().join("again")).unwrap();
    let fetch = format!("fetch {job} again >&2");
    assert_eq!(modes("027", &fetch, "again/a again/a/p"), ["750", "640"]);
    c.down();
}

#[test]
fn no_part_of_the_data_directory_lies_with_a_stranger() {
    if !harness::root("no_part_of_the_data_directory_lies_with_a_stranger") {
        return;
    }
    let mut c = Cluster::start(1);
    c.nodes[0].down();
    let (n, open) = (&c.nodes[0], c.path("open"));
    let make = "mkdir -p $d/scratch/mine && chmod 1777 $d && chown 65534 $d/scratch";
    n.shell(&format!("d={}; {make}", open.display())).run().ok();
    for part in ["blobs", "work", "incoming"] {
        let link = n.data().join(part);
        std::fs::remove_dir_all(&link).unwrap();
        std::os::unix::fs::symlink(open.join("scratch/mine"), &link).unwrap();
        let up = n.filch(["up", "--data-dir"]).arg(n.data());
        up.run().refused(2, &["scratch belongs to another user", part]);
        std::fs::remove_file(link).unwrap();
    }
}

#[test]
fn a_link_in_the_data_directory_costs_no_files() {
    let mut c = Cluster::start(1);
    for part in ["work", "incoming"] {
        c.nodes[0].down();
        let (link, large) = (c.nodes[0].data().join(part), c.path(part));
        std::fs::remove_dir_all(&link).unwrap();
        std::fs::create_dir_all(large.join("photos")).unwrap();
        std::os::unix::fs::symlink(&large, link).unwrap();
        let up = c.nodes[0].filch(["up", "--data-dir"]).arg(c.nodes[0].data());
        up.run().refused(2, &["is a link or a mount with files"]);
        std::fs::remove_dir(large.join("photos")).unwrap();
        c.nodes[0].restart();
        c.nodes[0].filch(["run", "true"]).run().ok();
        c.nodes[0].kill();
        c.nodes[0].restart();
    }
    c.down();
}

#[test]
fn what_another_user_has_put_into_a_place_for_all_is_not_used() {
    use std::os::unix::fs::PermissionsExt;
    if !crate::harness::root("what_another_user_has_put_into_a_place_for_all_is_not_used") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    std::fs::set_permissions(dir.path(), std::fs::Permissions::from_mode(0o1777)).unwrap();
    let (data, socket) = (dir.path().join("data"), dir.path().join("s"));
    std::fs::create_dir(&data).unwrap();
    std::os::unix::fs::chown(&data, Some(65534), None).unwrap();
    let filch = || Cmd::new(crate::harness::FILCH).env("HOME", dir.path());
    filch().args(["up", "--data-dir"]).arg(&data).run().refused(2, &["another user"]);
    filch().args(["up", "--data-dir"]).arg(data.join("mine")).run().refused(2, &["another user"]);
    std::fs::set_permissions(&data, std::fs::Permissions::from_mode(0o777)).unwrap();
    filch().args(["up", "--data-dir"]).arg(data.join("mine")).run().refused(2, &["another user"]);
    std::os::unix::fs::symlink(&data, dir.path().join("link")).unwrap();
    filch()
        .args(["up", "--data-dir"])
        .arg(dir.path().join("link/mine"))
        .run()
        .refused(2, &["another user"]);
    let pipe = dir.path().join("c.toml");
    Cmd::new("mkfifo").arg(&pipe).run().ok();
    std::os::unix::fs::chown(&pipe, Some(65534), None).unwrap();
    filch().args(["up", "--config"]).arg(&pipe).run().refused(2, &["another user"]);
    for below in ["data/s", "link/run/s"] {
        let up = filch().args(["up", "--socket"]).arg(dir.path().join(below));
        up.run().refused(2, &["another user", "--socket"]);
    }
    // This changes the user of one thread only.
    let path = socket.clone();
    let listen = move || {
        let nobody = rustix::process::Uid::from_raw(65534);
        rustix::thread::set_thread_uid(nobody).unwrap();
        std::os::unix::net::UnixListener::bind(path).unwrap()
    };
    let _listener = std::thread::spawn(listen).join().unwrap();
    filch().args(["nodes", "--socket"]).arg(&socket).run().refused(4, &["another user"]);

    // Its owner may close it whenever filch looks.
    std::os::unix::fs::chown(&data, None, Some(65534)).unwrap();
    std::fs::set_permissions(&data, std::fs::Permissions::from_mode(0o755)).unwrap();
    let mine = data.join("mine");
    let check = move || {
        rustix::thread::set_thread_uid(rustix::process::Uid::from_raw(65533)).unwrap();
        filch_node::check_ours(&mine)
    };
    assert!(std::thread::spawn(check).join().unwrap().is_err());

    // An access list invites one user. Its entries: owner, that user, group, mask, others.
    let entries = [2u32, 0x7_0001, !0, 0x7_0002, 65533, 0x5_0004, !0, 0x7_0010, !0, 0x5_0020, !0];
    let (list, flags) = (entries.map(u32::to_le_bytes).concat(), rustix::fs::XattrFlags::empty());
    if rustix::fs::setxattr(&data, "system.posix_acl_access", &list, flags).is_err() {
        return crate::harness::skip(
            "a directory with an access list",
            "this file system has no access lists",
        );
    }
    for (group, is_used) in [(65534, false), (rustix::process::getegid().as_raw(), true)] {
        std::os::unix::fs::chown(&data, None, Some(group)).unwrap();
        let mine = data.join("mine");
        let check = move || {
            rustix::thread::set_thread_uid(rustix::process::Uid::from_raw(65533)).unwrap();
            filch_node::check_ours(&mine).is_ok()
        };
        assert_eq!(std::thread::spawn(check).join().unwrap(), is_used);
    }
}

#[test]
fn submit_does_not_ignore_what_it_is_given_on_stdin() {
    let c = Cluster::start(1);
    let node = &c.nodes[0];
    for line in ["seq 3 > lines; filch submit sort < lines", "filch submit bash < lines"] {
        node.shell(line).run().expect(2).tells(&["does not read stdin", "-a -"]);
    }
    // If the values are late, this is a warning.
    node.shell("seq 3 | filch submit echo").run().tells(&["does not read stdin"]);
    let line = "seq 2 | while read n; do filch wait -q $(filch submit echo $n); done
        filch wait -q $(seq 3 3 | filch submit -a - echo); : > empty; filch wait -q $(filch submit echo 4 < empty)";
    assert_eq!(node.shell(line).run().ok().text(), "1\n2\n3\n4\n");
    c.down();
}

#[test]
fn a_job_file_gets_variables_and_numbers_as_a_command_line_does() {
    let c = Cluster::start(1);
    let line = r#"echo 'echo $B $C' > s.sh
        printf '%s\n' '[step.a]' 'run = "echo $A {} $(sh s.sh)"' 'input = "s.sh"' 'values = [3.10]' 'env = ["C=file"]' > j.toml
        export A=a B=b C=c; filch wait -q $(filch submit j.toml)"#;
    assert_eq!(c.nodes[0].shell(line).run().ok().text(), "a 3.10 b file\n");
    c.down();
}

#[test]
fn variables_go_along_wherever_the_command_or_its_script_is() {
    let c = Cluster::start(1);
    let line = r#"export A=a B=b; mkdir src m; echo 'echo $A' > src/a.sh; echo 'echo $B' > b.sh
        filch map -k ::: 'echo 1' 'echo $A'
        filch run -i src sh src/a.sh
        filch map -k sh ::: src/a.sh b.sh
        for n in $(seq 20); do : > m/$n; done; filch run 'cat m/*; sh b.sh'
        filch map sh -c {} ::: 'echo $B'; filch run 'cd src && sh a.sh'; filch run -i . sh ./b.sh
        filch run --no-files 'echo b.sh; printenv B || :'"#;
    assert_eq!(c.nodes[0].shell(line).run().ok().text(), "1\na\na\na\nb\nb\nb\na\nb\nb.sh\n");
    let line = r#"export A=a B=b; filch run -i src=code sh code/a.sh; filch run -i . 'cd m && sh ../src/a.sh'
        (cd m; filch run -i ../src 'sh {in}/a.sh'); (cd m; touch $(seq 1100)); filch run 'cat m/*; sh src/a.sh'
        filch map timeout 60 /bin/sh -ec {} ::: 'echo $B'; filch run sh "$PWD/b.sh"
        echo 'echo $B' > src/mod.py; printf '#!/bin/sh\nsh src/mod.py' > python; chmod +x python; filch run -i src ./python -m src.mod
        mkdir p; ln -s ../src p/bin; filch run -i p sh p/bin/a.sh; filch run -i src ./python -m other.mod
        filch map -- sh -ce {} _ ::: 'echo $A'; D=$PWD filch map 'sh $D/b.sh' ::: x
        HOME=$PWD filch run --env HOME 'sh ~/src/a.sh'"#;
    assert_eq!(c.nodes[0].shell(line).run().ok().text(), "a\na\na\na\nb\nb\nb\na\n\na\nb\na\n");
    c.down();
}

#[test]
fn a_line_names_the_variables_that_only_a_script_asks_for() {
    let c = Cluster::start(1);
    let line = r#"export A=a B=b TOKEN=t; echo 'echo $A $B $TOKEN' > s.sh; filch run -q --env B 'sh s.sh $A'"#;
    c.nodes[0].shell(line).run().ok().tells(&["the tasks get your $TOKEN, named by a script"]);
    c.down();
}

#[test]
fn no_source_of_values_is_left_out_or_multiplied() {
    let c = Cluster::start(1);
    let node = &c.nodes[0];
    let line = r#"touch a.jpg b.jpg c.png d.png; printf 'f\nx\ny\n' > t.csv
        filch map -k --glob '*.jpg' --glob '[ac].*' --glob '*.png' echo; filch map -k --link --glob '*.jpg' --glob '*.png' echo
        filch map -k -n 2 --array 5-8 echo; filch map -k -n 1 --csv t.csv echo {f}"#;
    let want = "a.jpg\nb.jpg\nc.png\nd.png\na.jpg c.png\nb.jpg d.png\n5 6\n7 8\nx\ny\n";
    assert_eq!(node.shell(line).run().ok().text(), want);
    node.shell("filch map -n 2 --csv t.csv echo {f}").run().expect(2).tells(&["has several"]);
    node.shell("printf 'f,g,f\\n1,2,3' | filch map --csv - echo {f}")
        .run()
        .expect(2)
        .tells(&["{1} or {3}"]);
    let line = "mkdir d; for _ in 1 2; do filch map -k --glob '*/' --glob 'a.jpg' -o '{}.out/' 'echo x | tee {out}/r'; done";
    assert_eq!(node.shell(line).run().ok().text(), "x\nx\nx\nx\n");
    let line = "filch map --glob '*.jpg' --glob '*.pgn' echo";
    node.shell(line).run().ok().tells(&["`*.pgn` matches no file"]);
    node.shell("filch map --pipe --glob '*.jpg' wc").run().expect(2).tells(&["-a FILE"]);
    c.down();
}

#[test]
fn rights_that_a_task_takes_away_do_not_stop_the_next_one() {
    let c = Cluster::of(&[NodeOptions { slots: Some(1), ..NodeOptions::ordinary() }]);
    let n = &c.nodes[0];
    std::fs::write(n.work().join("in"), vec![1; 3_000_000]).unwrap();
    for place in ["/dev/stdin", "..", "../.."] {
        n.shell(&format!("echo 'chmod 0 {place}' > shut.sh; filch run sh shut.sh < in")).run();
        assert_eq!(n.shell("filch run wc -c < in").run().ok().text(), "3000000\n", "{place}");
    }
    // Nor is its stdin the only copy of named data.
    let line = "filch data put in >&2; filch run 'echo x > /dev/stdin' < in; rm in; filch data get in >&2; wc -c < in";
    assert_eq!(n.shell(line).run().ok().text(), "3000000\n");
    c.down();
}

/// Found by an hour of faults: the node was killed before it had answered, and the command asked again.
#[test]
fn to_delete_a_job_twice_is_no_error() {
    let c = Cluster::start(1);
    let id = job_id(&c.filch(["submit", "true"]).run().ok());
    for _ in 0..2 {
        assert!(c.filch(["cancel", "--delete", &id]).run().ok().text().ends_with(" deleted\n"));
    }
}

#[test]
fn json_has_control_characters_only_as_its_own_escapes() {
    let c = Cluster::start(1);
    let odd = "a\u{7f}\u{9b}\u{202e}b";
    for line in ["-i \"$X\" true ::: 1 2>&1", "echo ::: \"$X\"", "--dry-run echo ::: \"$X\""] {
        let all = c.nodes[0].shell(&format!("filch --json map {line}")).env("X", odd).run().text();
        let first: serde_json::Value = serde_json::from_str(all.lines().next().unwrap()).unwrap();
        assert!(first.to_string().contains(odd) && all.is_ascii(), "{line}: {all}");
    }
    c.down();
}
