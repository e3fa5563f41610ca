//! Tests of nodes that die at the worst moments. An accepted job must finish, and no result may be
//! lost.

use std::path::Path;
use std::time::Duration;

use filch_api::JobState;
use rustix::process::Signal;

use crate::harness;
use crate::harness::cluster::job_id;
use crate::harness::{Cluster, Cmd, LONG, Node, NodeOptions, check, files_arrive, numbered, until};

/// Configuration with the proportions of the defaults.
const SHORT_LEASES: &str = "[timing]
beat = \"300ms\"
lease = \"1500ms\"
lease_worker = \"1200ms\"
request = \"900ms\"
dead_after = \"1300ms\"
";

/// Asserts that the submitter has exactly the expected files. Each job needs a directory of its own: a node that was killed may
/// write those of an earlier job again.
#[track_caller]
fn delivered(node: &Node, out: &str, count: usize) {
    files_arrive(&node.work().join(out), &numbered(count));
}

/// Asserts that each of `count` tasks started at least once, with at most `extra` additional starts
/// in total.
#[track_caller]
fn ran(path: &Path, count: usize, extra: usize) {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let mut times = vec![0usize; count];
    for line in text.lines() {
        times[line.parse::<usize>().unwrap_or_else(|e| panic!("{line:?}: {e}")) - 1] += 1;
    }
    assert!(times.iter().all(|t| *t > 0), "some never ran: {times:?}");
    let all: usize = times.iter().sum();
    assert!(
        all <= count + extra,
        "{} tasks ran again, at most {extra} were lost: {times:?}",
        all - count
    );
}

/// Waits until the job has `done` finished tasks according to this node.
#[track_caller]
fn progressed(node: &Node, id: &str, done: u64) {
    until(&format!("{done} tasks of {id} are done"), LONG, || {
        let counts = node.job(id)?.summary.counts;
        check(counts.done() >= done, counts)
    });
}

#[test]
fn a_worker_is_killed() {
    let mut c = Cluster::start(3);
    let marks = c.path("ran");
    let id = c.nodes[0].submit(80, "0.1", &marks, "out").start().id();
    c.nodes[2].has_finished(2);
    c.nodes[2].kill();
    let d = c.nodes[0].succeeded(&id, LONG);
    assert_eq!(d.summary.counts.succeeded, 80);
    delivered(&c.nodes[0], "out", 80);
    // The lost tasks: queued, running, or finished without having been delivered. There are two
    // slots, with two seconds of work ahead.
    ran(&marks, 80, 60);
    // The processes of the dead node's tasks died with it.
    until("no task of the dead node is left", LONG, || {
        let dir = c.nodes[2].dir.clone();
        let left = harness::procs::of(&dir);
        check(left.is_empty(), left)
    });
    c.nodes[2].restart();
    c.meshed();
    c.nodes[2].succeeded(&id, LONG);
    c.down();
}

#[test]
fn the_submitter_is_killed_right_after_the_id() {
    let mut c = Cluster::start(3);
    for delay in [0, 10, 100] {
        let marks = c.path(&format!("ran{delay}"));
        let out = format!("out{delay}");
        let id = c.nodes[0].submit(30, "0.05", &marks, &out).start().id();
        std::thread::sleep(Duration::from_millis(delay)); // This is the experiment, not a wait for something.
        c.nodes[0].kill();
        for n in &c.nodes[1..] {
            let d = n.succeeded(&id, LONG);
            assert_eq!(d.summary.counts.succeeded, 30, "{delay} ms");
            n.filch(["wait", &id]).run().ok();
        }
        c.nodes[0].restart();
        c.meshed();
        delivered(&c.nodes[0], &out, 30);
        let counts = c.nodes[0].succeeded(&id, LONG).summary.counts;
        assert_eq!((counts.succeeded, counts.failed), (30, 0));
        ran(&marks, 30, 30);
    }
    c.down();
}

#[test]
fn all_are_killed_at_once() {
    let mut c = Cluster::start(3);
    let marks = c.path("ran");
    let id = c.nodes[0].submit(60, "0.1", &marks, "out").start().id();
    progressed(&c.nodes[0], &id, 15);
    for n in &mut c.nodes {
        n.kill();
    }
    c.nothing_left();
    c.start_all();
    let d = c.nodes[0].succeeded(&id, LONG);
    assert_eq!(d.summary.counts.succeeded, 60);
    delivered(&c.nodes[0], "out", 60);
    ran(&marks, 60, 60);
    c.meshed();
    c.down();
}

#[test]
fn a_lonely_node_is_killed_again_and_again() {
    let mut c = Cluster::start(1);
    let marks = c.path("ran");
    let id = c.nodes[0].submit(40, "0.1", &marks, "out").start().id();
    for round in 1..=4 {
        progressed(&c.nodes[0], &id, round * 6);
        c.nodes[0].kill();
        c.nodes[0].restart();
    }
    c.nodes[0].succeeded(&id, LONG);
    delivered(&c.nodes[0], "out", 40);
    c.down();
}

#[test]
fn a_task_that_kills_its_node_at_once_fails_after_four_nodes() {
    let options = NodeOptions { config: SHORT_LEASES.into(), ..NodeOptions::default() };
    let mut c = Cluster::of(&[options]);
    let pid = c.path("pid");
    let line = format!(
        "until [ -s {0} ]; do sleep 0.02; done; kill -9 $(cat {0}); sleep 60",
        pid.display()
    );
    let id = job_id(&c.nodes[0].filch(["submit", "--", "sh", "-c", &line]).run().ok());
    for _ in 0..4 {
        std::fs::write(&pid, c.nodes[0].pid().as_raw_nonzero().to_string()).unwrap();
        assert!(!c.nodes[0].ended().success());
        std::fs::remove_file(&pid).unwrap();
        c.nodes[0].restart();
    }
    assert_eq!(c.nodes[0].over(&id, LONG).summary.state, JobState::Failed);
    let shown = c.filch(["show", &id, "--tasks", "failed"]).run().text();
    let row = shown.lines().find(|line| line.starts_with("0 ")).expect(&shown);
    assert!(!row.contains("n0"), "who gives a task up need not have run it: {row}");
    c.down();
}

#[test]
fn a_node_goes_on_when_its_task_sends_sigterm_to_it() {
    let c = Cluster::start(1);
    let node = c.nodes[0].pid().as_raw_nonzero();
    for signal in ["TERM", "INT", "HUP", "USR1", "USR2", "ALRM"] {
        let line = format!("kill -{signal} {node} $PPID; echo sent");
        assert_eq!(c.filch(["run", "--", "sh", "-c", &line]).run().ok().text(), "sent\n");
    }
    // As `pkill -u`: a program of its own, which ends the task's shell, too, and is gone at once. The shell does not wait
    // for it: on a busy machine it could reap the sender before the node looks, and such a one counts as somebody else.
    let line = format!("sh -c \"kill {node} $PPID $$\" & exec sleep 60");
    c.filch(["run", "--", "sh", "-c", &line]).run().expect(128 + 15);
    assert_eq!(c.filch(["run", "echo", "there"]).run().ok().text(), "there\n");
    assert!(!c.nodes[0].info().unwrap().draining);
    c.down();
}

/// The node is stopped until the sender has been reaped, as it happens by chance on a busy machine.
#[test]
fn a_signal_whose_sender_is_gone_ends_the_node_and_counts_against_its_task() {
    let options = NodeOptions { config: "grace = \"100ms\"".into(), ..NodeOptions::default() };
    let mut c = Cluster::of(&[options]);
    let (pid, sent) = (c.path("pid"), c.path("sent"));
    let line = format!(
        "until [ -s {0} ]; do sleep 0.02; done; n=$(cat {0}); kill -STOP $n
        while grep -L '^State:.*T' /proc/$n/task/*/status | grep -q .; do sleep 0.02; done
        sh -c \"kill $n\"; touch {1}; exec sleep 600",
        pid.display(),
        sent.display()
    );
    let id = job_id(&c.nodes[0].filch(["submit", "--", "sh", "-c", &line]).run().ok());
    for _ in 0..filch_types::limits::FAULT_BUDGET {
        std::fs::write(&pid, c.nodes[0].pid().as_raw_nonzero().to_string()).unwrap();
        until("the signal is sent", LONG, || check(sent.exists(), ()));
        c.nodes[0].signal(Signal::CONT);
        assert!(c.nodes[0].ended().success());
        [&pid, &sent].into_iter().for_each(|file| std::fs::remove_file(file).unwrap());
        c.nodes[0].restart();
    }
    let why = "its node was ended by SIGTERM, which the task may have sent";
    c.filch(["wait", &id]).run().expect(1).tells(&[why]);
    c.down();
}

#[test]
fn a_task_that_leaves_a_process_of_another_user_runs_once() {
    if !harness::root("a_task_that_leaves_a_process_of_another_user_runs_once") {
        return;
    }
    // Without this right, root is to other users what an ordinary one is to `sudo`.
    let wrap = ["setpriv", "--bounding-set=-kill", "--inh-caps=-kill"].map(Into::into).to_vec();
    let c = Cluster::of(&[NodeOptions { wrap, slots: Some(1), ..NodeOptions::default() }]);
    let pids = c.path("pids");
    let leaves = format!(
        "setpriv --reuid 65534 sleep 600 >/dev/null 2>&1 & echo $! >> {}
        while kill -0 $! 2>/dev/null; do sleep 0.05; done; echo started",
        pids.display()
    );
    let done = c.filch(["run", "--", "sh", "-c", &leaves]).run().ok();
    assert_eq!(done.tells(&["cannot be killed: it runs as another user"]).text(), "started\n");
    let with_file = format!("{leaves} > o");
    c.filch(["run", "-o", "o", "--", "sh", "-c", &with_file]).run().expect(1).tells(&["`wait`"]);
    let waits = format!("{leaves}; wait");
    c.filch(["run", "--timeout", "2s", "--", "sh", "-c", &waits]).run().expect(124);
    assert_eq!(c.filch(["run", "echo", "next"]).run().ok().text(), "next\n");
    let pids = std::fs::read_to_string(pids).unwrap();
    c.nodes[0].shell(&format!("kill {}", pids.replace('\n', " "))).run();
    assert_eq!((pids.lines().count(), c.executions()), (3, 4));
    c.down();
}

#[test]
fn a_task_longer_than_many_leases_runs_once() {
    let options = NodeOptions { slots: Some(1), ..NodeOptions::default() };
    let c = Cluster::of(&[options.clone(), options.clone(), options]);
    let marks = c.path("ran");
    let id = c.nodes[0].submit(3, "20", &marks, "out").start().id();
    let d = c.nodes[0].succeeded(&id, LONG);
    assert_eq!(d.summary.state, JobState::Succeeded);
    delivered(&c.nodes[0], "out", 3);
    ran(&marks, 3, 0);
    assert_eq!(c.executions(), 3);
    c.down();
}

#[test]
fn everybody_is_killed_at_some_time_and_every_job_ends() {
    const TASKS: usize = 80;
    let mut c = Cluster::start(4);
    let jobs: Vec<(usize, String)> = (0..4)
        .map(|n| {
            (n, c.nodes[n].submit(TASKS, "0.15", &c.path(&format!("ran{n}")), "out").start().id())
        })
        .collect();
    // One or two of the four nodes are down at any time. Each comes back when another one goes. A task that is lost four times has failed
    // (P14): with more rounds, that would happen by chance.
    let mut down = std::collections::VecDeque::new();
    for (round, victim) in [3, 0, 2, 1, 3].into_iter().enumerate() {
        c.nodes[victim].kill();
        down.push_back(victim);
        if down.len() > 1 {
            let back = down.pop_front().expect("two are down");
            c.nodes[back].restart();
        }
        // Some tasks must finish before the next node dies.
        let up: Vec<&Node> = c.nodes.iter().filter(|n| n.is_up()).collect();
        let finished = || {
            up.iter().map(|n| n.info().map(|i| i.counters.finished)).sum::<Result<u64, String>>()
        };
        let before = finished().expect("those that are up answer");
        until(&format!("something is done in round {round}"), LONG, || {
            let all_over = up[0].jobs()?.iter().all(|j| j.state.is_over());
            let more = finished()? - before;
            check(more >= 4 || all_over, more)
        });
    }
    c.start_all();
    for (owner, id) in &jobs {
        let d = c.nodes[*owner].succeeded(id, LONG);
        assert_eq!(d.summary.counts.succeeded, TASKS as u64);
        delivered(&c.nodes[*owner], "out", TASKS);
    }
    c.meshed();
    c.down();
}

/// A client that follows a job through a node that dies and comes back gets each result once.
#[test]
fn results_go_on_when_the_node_that_is_asked_is_killed_and_comes_back() {
    let mut c = Cluster::start(1);
    let script = ["--array", "1-40", "--", "sh", "-c", "sleep 0.05; echo $FILCH_INDEX"];
    let done = c.nodes[0].filch(["submit"]).args(script).run().ok();
    let id = harness::cluster::job_id(&done);
    for command in [vec!["wait", id.as_str()], [&["map"][..], &script].concat()] {
        let mut running = c.nodes[0].filch(&command).start();
        running.until("a first result", |out, _| out.contains('\n').then_some(()));
        c.nodes[0].kill();
        if command[0] == "map" {
            // The job of `wait` may have ended already. This one has not, and the command says what
            // it waits for.
            running.until("it waits for the node", |_, err| {
                err.contains("for it to come back").then_some(())
            });
        }
        c.nodes[0].restart();
        let done = running.wait().ok();
        let text = done.text();
        let mut lines: Vec<u32> = text.lines().map(|l| l.parse().unwrap()).collect();
        lines.sort_unstable();
        assert_eq!(lines, (1..=40).collect::<Vec<_>>(), "each once: {done:?}");
    }
    c.down();
}

/// Commands about a job go on when those that keep it are away for a while.
#[test]
fn who_asks_for_a_job_waits_for_those_that_keep_it() {
    let mut c = Cluster::start(1);
    let line = "filch submit -o long.txt 'seq 300000 | tee long.txt'";
    let [known, unknown] = [(); 2].map(|()| {
        let id = job_id(&c.nodes[0].shell(line).run().ok());
        c.nodes[0].succeeded(&id, LONG);
        id
    });
    c.add(NodeOptions::default()).restart();
    c.meshed();
    // The new node has heard of one job, but lacks its files.
    c.nodes[1].filch(["show", &known, "--tasks"]).run().ok();
    let names = ["show", "explain", "cancel"].each_ref().map(std::slice::from_ref);
    let asks = [&["wait"][..], &["fetch"], &["logs", "--follow"], &["watch"]];
    let asks = [&asks[..], &names].concat();
    for (id, asks) in [(known, &asks[..2]), (unknown, &asks[..])] {
        c.nodes[0].kill();
        let start = |ask: &&[&str]| c.nodes[1].filch(*ask).arg(&id).start();
        let mut all: Vec<_> = asks.iter().map(start).collect();
        for ask in &mut all {
            ask.until("it waits", |_, err| err.contains("for an answer from n0").then_some(()));
        }
        c.nodes[0].restart();
        for ask in all {
            let done = ask.wait().ok();
            assert_eq!(done.err.matches("for an answer from").count(), 1, "{done:?}");
        }
        let file = c.nodes[1].work().join("long.txt");
        assert_eq!(std::fs::read_to_string(&file).unwrap().lines().count(), 300_000);
        std::fs::remove_file(file).unwrap();
        c.meshed();
    }
    // With all there, a wrong id is a mistake at once.
    c.nodes[1].filch(["wait", "dead0000"]).run().refused(2, &["no such job"]);
    c.nodes[0].kill();
    let shown = c.nodes[1].filch(["show", "dead0000"]).run().expect(4);
    shown.tells(&["waiting up to 5s for an answer from n0", "n0 did not answer and may know it"]);
    // Ids as filch prints them are waited for as whole ones are.
    let mut wait = c.nodes[1].filch(["wait", "dead000000"]).env("FILCH_RECONNECT", "1h").start();
    wait.until("it waits", |_, err| err.contains("waiting up to 1h").then_some(()));
    c.nodes[0].restart();
    wait.wait().expect(2);
    c.down();
}

/// Values that still come when the node dies are not lost, and none is given twice.
#[test]
fn a_stream_goes_on_when_the_node_is_killed_and_comes_back() {
    let mut c = Cluster::start(1);
    for map in ["map -k 'echo {}'", "map -k --pipe --block 6 cat"] {
        let values = "for i in $(seq 60); do echo $i; sleep 0.05; done";
        let mut running = c.nodes[0].shell(&format!("({values}) | filch {map}")).start();
        running.until("a first result", |out, _| out.contains('\n').then_some(()));
        c.nodes[0].kill();
        c.nodes[0].restart();
        let done = running.wait().ok();
        let lines: Vec<u32> = done.text().lines().map(|l| l.parse().unwrap()).collect();
        assert_eq!(lines, (1..=60).collect::<Vec<_>>(), "{map}: {done:?}");
    }
    c.down();
}

/// Nothing of stdin is lost if the node is killed before it was asked, or while half of stdin is there.
#[test]
fn a_command_that_reads_stdin_waits_for_its_node() {
    let mut c = Cluster::start(1);
    for command in ["run -- cat", "map -k echo", "map -k --pipe cat"] {
        let go = c.path("go");
        let wait = format!("until [ -e {} ]; do sleep 0.01; done", go.display());
        let line = format!("(echo a; {wait}; echo b) | filch {command}");
        let mut running = c.nodes[0].shell(&line).start();
        c.nodes[0].kill();
        std::fs::write(&go, "").unwrap();
        running.until("it waits for the node", |_, err| {
            err.contains("for it to come back").then_some(())
        });
        c.nodes[0].restart();
        assert_eq!(running.wait().ok().text(), "a\nb\n", "{command}");
        std::fs::remove_file(&go).unwrap();
    }
    c.down();
}

/// A submit whose node dies before it is accepted prints the id of its only job, also if the other nodes
/// have fallen silent.
#[test]
fn a_submit_outlives_its_node_and_does_not_wait_for_silent_ones() {
    let mut c = Cluster::start(2);
    c.nodes[1].signal(Signal::STOP);
    let submit = c.nodes[0].filch(["submit", "--", "true"]).start();
    until("the job is known", LONG, || {
        let jobs = c.nodes[0].jobs()?.len();
        check(jobs == 1, jobs)
    });
    c.nodes[0].kill();
    c.nodes[0].restart();
    let id = harness::cluster::job_id(&submit.wait().ok().tells(&["1 copy"]));
    c.nodes[0].succeeded(&id, LONG);
    assert_eq!(c.nodes[0].jobs().unwrap().len(), 1);
    c.nodes[1].signal(Signal::CONT);
    c.meshed();
    c.down();
}

#[test]
fn a_command_says_when_its_node_has_lost_where_its_files_go() {
    let mut c = Cluster::start(3);
    let task = "'until test -e '$PWD'/go; do sleep 0.1; done; echo {} | tee {out}'";
    let line = format!("filch map -k -o {{}}.txt {task} ::: 1 2 3 4 5 6");
    let mut command = c.nodes[0].shell(&line).start();
    command.until("it is accepted", |_, err| err.contains("accepted").then_some(()));
    c.nodes[0].kill();
    std::fs::remove_file(c.nodes[0].data().join("ledger.redb")).unwrap();
    c.nodes[0].restart();
    std::fs::write(c.nodes[0].work().join("go"), "").unwrap();
    let done = command.wait().expect(4).tells(&["output files are missing", "filch fetch "]);
    assert_eq!(done.text(), "1\n2\n3\n4\n5\n6\n");
    let fetch = "$(grep -o 'filch fetch [0-9a-f]*' said); cat ?.txt";
    std::fs::write(c.nodes[0].work().join("said"), &done.err).unwrap();
    assert!(c.nodes[0].shell(fetch).run().ok().text().ends_with(&done.text()));
    c.down();
}

#[test]
fn a_copied_data_directory_is_noticed() {
    let mut c = Cluster::start(2);
    c.nodes[1].down();
    let from = c.nodes[1].data();
    let to = c.add(NodeOptions::default()).data();
    harness::Cmd::new("cp").arg("-r").arg(from).arg(to).run().ok();
    c.start_all();
    until("both are named", LONG, || {
        let done = c.filch(["nodes"]).run();
        check(done.err.contains("run with one identity"), done)
    });
    let found = c.filch(["doctor"]).run().expect(1).text();
    assert!(found.contains("identity"), "{found}");
    c.down();
}

/// Damages the result that has printed `a result of its own`, in the ledger of a node that is down.
fn damage_result(n: &Node) {
    damage_rows(n, b"a result of its own\n");
}

/// Damages the rows with these bytes in the ledger of a node that is down.
fn damage_rows(n: &Node, text: &[u8]) {
    let ledger = n.data().join("ledger.redb");
    let mut bytes = std::fs::read(&ledger).unwrap();
    let found: Vec<usize> =
        (0..bytes.len() - text.len()).filter(|at| bytes[*at..].starts_with(text)).collect();
    assert!(!found.is_empty(), "it is in the ledger");
    found.iter().for_each(|at| bytes[*at] ^= 1);
    std::fs::write(&ledger, bytes).unwrap();
}

#[test]
fn wait_warns_if_the_node_has_lost_where_the_files_go() {
    let mut c = Cluster::start(1);
    let submit = "filch submit --output-dir forgotten -o out 'echo new > out'";
    let job = job_id(&c.nodes[0].shell(submit).run().ok());
    c.filch(["wait", &job]).run().ok();
    c.nodes[0].down();
    damage_rows(&c.nodes[0], b"/forgotten");
    c.nodes[0].restart();
    c.filch(["wait", "-q", &job]).run().ok().tells(&["not delivered here", "filch fetch"]);
    c.down();
}

#[test]
fn a_result_that_only_an_absent_keeper_has_is_waited_for() {
    let mut c = Cluster::start(2);
    let submit = "filch submit -o out 'echo a result of its own | tee out'";
    let job = job_id(&c.nodes[0].shell(submit).run().ok());
    c.filch(["wait", &job]).run().ok();
    c.nodes[0].down();
    c.nodes[1].down();
    damage_result(&c.nodes[0]);
    c.nodes[0].restart();
    for words in [&["fetch", &job, "again"][..], &["wait", &job]] {
        let done = c.filch(words).env("FILCH_RECONNECT", "1s").run();
        done.expect(4).tells(&["does not have all results", "for an answer from"]);
    }
    let fetch = c.filch(["fetch", &job, "again"]).env("FILCH_RECONNECT", "1h").start();
    c.nodes[1].restart();
    fetch.wait().ok();
    assert!(c.nodes[0].work().join("again/out").is_file());
    c.down();
}

#[test]
fn a_final_result_stays_when_its_owner_has_lost_it_and_runs_the_task_again() {
    let mut c = Cluster::of(&[
        NodeOptions::default(),
        NodeOptions { slots: Some(0), ..NodeOptions::default() },
    ]);
    let job = job_id(&c.nodes[0].shell("filch submit -- date +%N").run().ok());
    let first = c.filch(["wait", &job]).run().ok().text();
    let id = until("the other node has the pin", LONG, || {
        let there = c.nodes[1].jobs()?;
        check(there[0].counts.finals == 1, &there).map(|()| there[0].clone())
    });
    c.nodes[1].down();
    c.nodes[0].down();
    // Each fact of this node begins with the ids of job and author, which the manifest does not.
    damage_rows(&c.nodes[0], &[id.job.0, id.owner.id.0].concat());
    // The second start finds no damage any more.
    c.nodes[0].restart();
    c.nodes[0].down();
    c.nodes[0].restart();
    let mut wait = c.filch(["wait", &job]).start();
    wait.until("it says why it waits", |_, err| err.contains("was damaged").then_some(()));
    let early = c.filch(["logs", &job]).run().ok().tells(&["not final", "was damaged"]);
    assert_ne!(early.text(), first);
    c.nodes[1].restart();
    assert_eq!(wait.wait().ok().text(), first);
    c.down();
}

#[test]
fn a_result_that_no_disk_has_any_more_is_a_failure_with_its_reason() {
    let mut c = Cluster::start(1);
    let n = &mut c.nodes[0];
    let job = job_id(&n.shell("filch submit -- echo 'a result of its own'").run().ok());
    n.succeeded(&job, LONG);
    n.down();
    damage_result(n);
    n.start();
    n.ready();
    let wait = n.shell(&format!("filch wait {job}")).run().expect(1);
    assert!(wait.err.contains("its result was damaged on the disk"), "{wait:?}");
    for command in ["logs", "fetch"] {
        let done = n.filch([command, &job]).run();
        assert!(
            done.code() != 0 && done.err.contains("1 task") && done.err.contains("damaged"),
            "{done:?}"
        );
    }
    assert_eq!(n.shell(&format!("filch retry {job}")).run().ok().text(), "a result of its own\n");
    c.down();
}

#[test]
fn a_large_input_is_not_copied_and_stays_as_it_was() {
    let mut c = Cluster::start(2);
    let (go, large) = (c.path("go"), c.nodes[0].work().join("large"));
    // A child that another test starts could inherit the open file, and then it could not be guarded.
    let sum = c.nodes[0].shell("yes | head -c 30M > large; cksum < large").run().ok().text();
    let line = format!("until [ -e {} ]; do sleep 0.05; done; cksum < large", go.display());
    let here = c.nodes[0].name.clone();
    let submit =
        ["submit", "--array", "1-5", "-i", "large", "--on", &here, "--", "sh", "-c", &line];
    let id = job_id(&c.nodes[0].filch(submit).run().ok());
    let kept = |node: &Node| -> u64 {
        let du = Cmd::new("du").args(["-sm"]).arg(node.data().join("blobs")).run().ok().text();
        du.split_whitespace().next().unwrap().parse().unwrap()
    };
    assert!(kept(&c.nodes[0]) < 10, "the submitter has a second copy");
    assert!(kept(&c.nodes[1]) >= 30, "no other node has the input");
    // Nobody guards the file while the node does not run.
    c.nodes[0].kill();
    std::fs::write(&large, b"edited").unwrap();
    c.nodes[0].restart();
    std::fs::write(&go, b"").unwrap();
    c.nodes[0].succeeded(&id, LONG);
    let all = c.nodes[0].filch(["wait", &id]).run().ok().text();
    assert_eq!(all.lines().collect::<Vec<_>>(), vec![sum.trim(); 5]);
    c.down();
}

#[test]
fn a_job_whose_input_was_lost_two_starts_ago_is_not_accepted() {
    let idle = NodeOptions { slots: Some(0), ..NodeOptions::default() };
    let mut c = Cluster::of(&[idle.clone(), idle]);
    c.nodes[0].shell("seq 1400000 > large").run().ok();
    c.nodes[1].signal(Signal::STOP);
    let submit = c.filch(["submit", "--copies", "2", "wc -l large"]);
    let mut submit = submit.env("FILCH_RECONNECT", "1h").start();
    submit.until("its node has it", |_, err| err.contains("1 of 2 copies").then_some(()));
    submit.signal(Signal::STOP);
    c.nodes[0].kill();
    std::fs::write(c.nodes[0].work().join("large"), "edited").unwrap();
    c.nodes[0].restart();
    c.nodes[0].kill();
    c.nodes[0].restart();
    let before = submit.err().len();
    submit.signal(Signal::CONT);
    let is_missed = |err: &str| err[before..].contains("0 of 2 copies");
    submit.until("that copy does not count", |_, err| is_missed(err).then_some(()));
    let is_named = |err: &str| err[before..].contains("`large`");
    submit.until("it names the file", |_, err| is_named(err).then_some(()));
    drop(submit);
    c.nodes[1].kill();
    c.down();
}

#[test]
fn inputs_that_a_node_has_lost_before_the_job_was_accepted_are_given_again() {
    let idle = NodeOptions { slots: Some(0), ..NodeOptions::default() };
    let mut c = Cluster::of(&[idle, NodeOptions::default()]);
    std::fs::write(c.nodes[0].work().join("a"), "first\n").unwrap();
    std::fs::write(c.nodes[0].work().join("b"), "second\n").unwrap();
    c.nodes[1].signal(Signal::STOP);
    let submit = c.nodes[0].shell("filch wait $(filch submit --copies 2 cat {} ::: a)").start();
    let map = c.nodes[0].shell("filch map --copies 2 cat {} ::: b").start();
    until("both jobs are known", LONG, || {
        let jobs = c.nodes[0].jobs()?;
        check(jobs.len() == 2, jobs)
    });
    // As if the node had been killed before anything was on its disk.
    c.nodes[0].kill();
    c.nodes[1].kill();
    std::fs::remove_file(c.nodes[0].data().join("ledger.redb")).unwrap();
    std::fs::remove_dir_all(c.nodes[0].data().join("blobs")).unwrap();
    c.nodes[1].restart();
    c.nodes[0].restart();
    assert_eq!(submit.wait().ok().text(), "first\n");
    assert_eq!(map.wait().ok().text(), "second\n");
    c.down();
}

#[test]
fn a_large_input_whose_file_was_removed_survives_the_loss_of_the_other_node() {
    let idle = NodeOptions { slots: Some(0), ..NodeOptions::default() };
    let mut c = Cluster::of(&[idle.clone(), idle]);
    let line = "head -c 6M /dev/urandom > big; filch submit wc -c big && rm big";
    let id = job_id(&c.nodes[0].shell(line).run().ok());
    c.nodes[0].down();
    c.nodes[1].kill();
    c.nodes[0].options.slots = Some(1);
    c.nodes[0].restart();
    assert_eq!(c.filch(["wait", &id]).run().ok().text(), "6291456 big\n");
}

#[test]
fn a_node_that_gets_no_more_threads_still_writes_outputs() {
    if !crate::harness::root("a_node_that_gets_no_more_threads_still_writes_outputs") {
        return;
    }
    // The limit counts the processes of a real user, and does not hold for root.
    let user = (50_000 + std::process::id() % 10_000).to_string();
    let wrap =
        format!("prlimit --nproc=64 setpriv --ruid {user} --bounding-set -sys_admin,-sys_resource");
    let wrap = wrap.split(' ').map(Into::into).collect();
    let limited = NodeOptions { wrap, slots: Some(0), ..NodeOptions::default() };
    let c = Cluster::of(&[limited, NodeOptions::default()]);
    // The task outlasts idle threads.
    let id = job_id(&c.filch(["submit", "-o", "out", "sleep 8; echo x > out"]).run().ok());
    let other =
        |_| crate::harness::Cmd::new("setpriv").args(["--ruid", &user, "sleep", "600"]).start();
    let _others: Vec<_> = (0..64).map(other).collect();
    c.filch(["wait", &id]).run().ok();
    assert!(c.nodes[0].work().join("out").exists());
}

#[test]
fn a_cancel_names_the_keepers_that_it_does_not_reach() {
    let mut c = Cluster::start(2);
    let [first, second] = [(); 2].map(|()| job_id(&c.filch(["submit", "sleep 1000"]).run().ok()));
    assert_eq!(c.filch(["cancel", &first]).run().ok().err, "");
    c.nodes[1].kill();
    until("it is missed", LONG, || {
        c.nodes[0].sees().and_then(|others| check(others.is_empty(), others))
    });
    c.filch(["cancel", "-q", &second]).run().ok().tells(&["n1 did not answer", "may go on there"]);
    assert_eq!(c.filch(["cancel", "--delete", &first]).run().ok().err, "", "it had ended");
}

#[test]
fn a_node_without_a_copy_cancels_the_only_task_of_a_job_and_says_who_cancels_others() {
    let c = Cluster::of(&[
        NodeOptions::default(),
        NodeOptions { slots: Some(0), ..NodeOptions::default() },
    ]);
    let submit = |tasks| {
        job_id(
            &c.filch(["submit", "--copies", "1", "--array", tasks, "sleep 1000; : {}"]).run().ok(),
        )
    };
    let (one, two) = (submit("1-1"), submit("1-2"));
    c.nodes[1].filch(["cancel", &format!("{one}:0")]).run().ok();
    c.filch(["wait", &one]).run().expect(3);
    c.nodes[1]
        .filch(["cancel", &format!("{two}:0")])
        .run()
        .expect(4)
        .tells(&["single tasks", "ask n0"]);
    c.filch(["cancel", &two]).run().ok();
    c.down();
}
