//! Jobs can be queried on every node, and a node works independently of the environment in which it
//! was started.

use std::io::{BufRead, Read, Write};
use std::path::Path;
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};

use crate::harness;
use crate::harness::cluster::job_id;
use crate::harness::cmd::{Done, fresh};
use crate::harness::{Cluster, Cmd, FILCH, LONG, Node, NodeOptions, check, each, tree, until};

/// Three of five nodes hold the job. All five are asked while it runs and when it has ended, then
/// one that was killed and restarted, and one that is new.
#[test]
fn whatever_node_is_asked_gives_all_of_a_job() {
    let mut c = Cluster::start(5);
    let line =
        "filch submit --name many --array 1-30 -o out/{}.txt 'sleep 0.1; echo {}; echo {} > {out}'";
    let id = job_id(&c.nodes[0].shell(line).run().ok());
    each(&c.nodes, |n| {
        assert!(n.jobs().unwrap().iter().any(|j| j.job.to_string() == id), "{}", n.name);
        n.filch(["fetch", &id, "there"]).run().ok();
        assert_eq!(tree(&n.work().join("there")).len(), 30, "{}", n.name);
        let logs = n.filch(["logs", &id]).run().ok().text();
        assert_eq!(logs.lines().count(), 30, "{}", n.name);
        assert_eq!(n.filch(["logs", &id, "7"]).run().ok().text(), "8\n");
    });

    let keepers: Vec<String> =
        c.nodes[0].job(&id).unwrap().holders.into_iter().map(|h| h.name).collect();
    assert_eq!(keepers.len(), 3);
    let other = c.nodes.iter_mut().find(|n| !keepers.contains(&n.name)).expect("two keep none");
    other.kill();
    other.restart();
    c.add(NodeOptions::default()).restart();
    each(c.nodes.iter().filter(|n| !keepers.contains(&n.name)), |n| {
        let row = [&id[..10], "many", "succeeded", "30", "30", "0", "0", "0"];
        until("it lists the job", LONG, || {
            let list = n.filch(["ls"]).run().ok().text();
            let job = list.lines().nth(1).unwrap_or_default().split_whitespace();
            check(job.take(row.len()).eq(row), &list)
        });
        assert_eq!(n.filch(["wait", "--timeout", "0s", &id[..6]]).run().ok().text(), "");
        assert_eq!(n.filch(["wait", &id]).run().ok().text().lines().count(), 30, "{}", n.name);
        n.filch(["fetch", &id[..4], "again"]).run().ok();
        assert_eq!(tree(&n.work().join("again")).len(), 30, "{}", n.name);
    });
    c.nodes[5].filch(["cancel", "--delete", &id[..8]]).run().ok();
    each(&c.nodes, |n| {
        until("the job is gone", LONG, || {
            let wait = n.filch(["wait", &id]).run();
            check(wait.code() == 2 && wait.err.contains("was deleted"), &wait)?;
            let jobs = n.jobs()?;
            check(jobs.is_empty(), &jobs)
        });
    });
    c.down();
}

#[test]
fn counts_add_up_tries_are_counted_and_a_question_is_answered_at_once() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let cells = |args: &[&str], line: usize| -> Vec<String> {
        let text = n.filch(args).run().ok().text();
        text.lines().nth(line).unwrap_or_default().split_whitespace().map(str::to_owned).collect()
    };
    let fails = ["map", "--retries", "3", "--", "sh", "-c", "test $1 != 2", "_", "{}", ":::", "1"];
    n.filch(fails).args(["2", "3"]).run().expect(1);
    let id = n.jobs().unwrap()[0].job.to_string();
    assert_eq!(cells(&["ls"], 1)[2..8], ["failed", "3", "2", "1", "0", "0"]);
    let failed = ["show", &id, "--tasks", "failed"];
    assert_eq!(cells(&failed, 1)[..3], ["1", "failed", "4"]);
    let asked = n.filch(["wait", "--timeout", "0s", &id]).run().expect(1);
    assert_eq!((asked.text(), asked.err), (String::new(), String::new()));

    let long = job_id(&n.filch(["submit", "--array", "1-5", "--", "sleep", "600"]).run().ok());
    until("two run", LONG, || {
        let counts = n.job(&long)?.summary.counts;
        check((counts.running, counts.waiting, counts.total) == (2, 3, 5), counts)
    });
    assert_eq!(cells(&["ls"], 1)[2..8], ["active", "5", "0", "0", "2", "3"]);
    // Tasks that did not start in the same millisecond have rows of their own.
    let first = &cells(&["show", &long, "--tasks", "running"], 1)[..2];
    assert!(first == ["0", "running"] || first == ["0-1", "running"], "{first:?}");
    let asked = n.filch(["wait", "--timeout", "0s", &long]).run().expect(124);
    assert!(asked.err.contains("goes on: 2 running, 3 waiting"), "{asked:?}");
    n.filch(["cancel", &long]).run().ok();
    assert_eq!(cells(&["ls"], 1)[2..9], ["cancelled", "5", "0", "0", "0", "0", "5"]);
    n.filch(["wait", "--timeout", "0s", &long]).run().expect(3);
    c.down();
}

#[test]
fn a_second_stage_starts_when_the_first_has_succeeded_and_not_otherwise() {
    let mut c = Cluster::start(4);
    let flag = c.path("flag").display().to_string();
    let submit = |n: &Node, args: &[&str]| job_id(&n.filch(["submit"]).args(args).run().ok());
    let gate = r#"until test -e "$0"; do sleep 0.05; done"#;
    let first = submit(&c.nodes[0], &["--", "sh", "-c", gate, &flag]);
    let second = submit(&c.nodes[1], &["--after", &first[..8], "--", "test", "-e", &flag]);
    let never = submit(&c.nodes[0], &["--", "sleep", "600"]);
    let skipped = submit(&c.nodes[0], &["--after", &never, "--", "true"]);
    // The submitter does not come back.
    c.nodes[1].kill();
    let other = &c.nodes[2];
    other.filch(["wait", "--timeout", "0s", &second]).run().expect(124);
    std::fs::write(&flag, "").unwrap();
    other.filch(["wait", &second]).run().ok();

    other.filch(["cancel", &never]).run().ok();
    let wait = other.filch(["wait", &skipped]).run().expect(3);
    let why = format!("job {}, which comes first, was cancelled", &never[..10]);
    assert!(wait.err.contains(&why), "{wait:?}");
    let show = other.filch(["show", &skipped]).run().ok().text();
    assert!(show.contains(&format!("cancelled: {why}")), "{show}");

    let before = other.jobs().unwrap().len();
    let unknown = ["submit", "--after", "dead0000", "--", "true"];
    let unknown = other.filch(unknown).env("FILCH_RECONNECT", "0s").run().expect(4);
    assert!(unknown.err.contains("no such job: `dead0000`"), "{unknown:?}");
    assert!(unknown.err.contains("n1 did not answer and may know it"), "{unknown:?}");
    let late = other.filch(["submit", "--after", &never, "--", "true"]).run().expect(2);
    assert!(late.err.contains("nothing would ever start after it"), "{late:?}");
    assert_eq!(other.jobs().unwrap().len(), before);
    c.down();
}

#[test]
fn a_retry_is_refused_when_what_failed_before_it_is_deleted() {
    let c = Cluster::start(1);
    let submit = |args: &[&str]| job_id(&c.filch(["submit"]).args(args).run().ok());
    let first = submit(&["--", "sleep", "600"]);
    let second = submit(&["--after", &first, "--", "true"]);
    // This one never learns how the first one ends.
    let early = submit(&["--after", &first, "--", "true"]);
    c.filch(["cancel", &early]).run().ok();
    c.filch(["cancel", &first]).run().ok();
    c.filch(["wait", &second]).run().expect(3);
    c.filch(["cancel", "--delete", &first]).run().ok();
    for job in [second, early] {
        c.filch(["retry", &job]).run().expect(4).tells(&["not known to have succeeded"]);
    }
    c.down();
}

#[test]
fn nothing_waits_for_a_job_that_a_success_cancels() {
    let c = Cluster::start(1);
    let first = job_id(&c.filch(["submit", "--halt", "now,success=1", "sleep 600"]).run().ok());
    c.filch(["submit", "--after", &first, "true"]).run().refused(2, &["--halt", "filch wait"]);
    c.down();
}

/// Has a job end on other nodes while its submitter's is killed or stopped. Returns what `then` does as soon as that is back.
fn ends_while_away(submit: &str, away: Signal, then: &str) -> Done {
    let with = |slots| NodeOptions { slots: Some(slots), ..NodeOptions::default() };
    let mut c = Cluster::of(&[with(0), with(1), with(1)]);
    let wait = format!("until test -e {}; do sleep 0.05; done", c.path("go").display());
    let id = job_id(&c.nodes[0].shell(&submit.replace("WAIT", &wait)).run().ok());
    if away == Signal::KILL {
        c.nodes[0].kill();
    } else {
        c.nodes[0].signal(away);
    }
    std::fs::write(c.path("go"), "").unwrap();
    c.nodes[1].over(&id, LONG);
    if away == Signal::KILL {
        c.nodes[0].restart();
    } else {
        c.nodes[0].signal(Signal::CONT);
    }
    let done = c.nodes[0].shell(&then.replace("JOB", &id)).run();
    c.down();
    done
}

#[test]
fn a_submitter_that_was_away_when_its_job_halted_gets_all_results() {
    let submit = "filch submit -j1 --halt now,success=2 -o 'r{}' 'WAIT; head -c 20M /dev/zero > {out}; echo {}' ::: 1 2 3 4";
    each([Signal::KILL, Signal::STOP], |away| {
        let done = ends_while_away(
            submit,
            away,
            "filch wait JOB > said && sort said && cat r1 r2 | wc -c",
        );
        assert_eq!(done.ok().text(), "1\n2\n41943040\n", "{away:?}");
    });
}

#[test]
fn a_node_that_has_just_started_knows_what_failed_without_it() {
    let submit = "filch submit 'WAIT; echo {}; test {} != 2' ::: 1 2 3";
    ends_while_away(submit, Signal::KILL, "filch retry JOB").tells(&["1 task again"]);
    assert_eq!(ends_while_away(submit, Signal::KILL, "filch logs JOB").text(), "1\n2\n3\n");
}

#[test]
fn a_retry_takes_the_files_of_an_earlier_step_and_no_older_ones() {
    let c = Cluster::start(1);
    let (n, go) = (&c.nodes[0], c.path("go").display().to_string());
    let steps = format!(
        "[step.make]\nrun = 'for v in x y; do echo new > d/$v; done'\noutput = 'd/'\n\
         [step.use]\nneeds = 'make'\nvalues = ['x', 'y']\noutput = '{{}}.out'\n\
         run = 'test -e {go} && cat d/{{}} > {{out}}'\n"
    );
    std::fs::write(n.work().join("steps.toml"), steps).unwrap();
    let job = job_id(&n.shell("mkdir d; echo old > d/y; filch submit steps.toml").run().ok());
    n.filch(["wait", &job]).run().expect(1);
    std::fs::write(go, "").unwrap();
    n.filch(["retry", &job]).run().ok();
    assert_eq!(n.shell("cat x.out y.out").run().ok().text(), "new\nnew\n");
    c.down();
}

#[test]
fn a_retry_is_not_pruned_before_the_job_that_it_repeats() {
    let c = Cluster::start(1);
    let flag = c.path("flag").display().to_string();
    let first = job_id(&c.filch(["submit", "--", "rm", &flag]).run().ok());
    c.filch(["wait", &first]).run().expect(1);
    std::fs::write(&flag, "").unwrap();
    c.filch(["retry", &first]).run().ok();
    c.filch(["prune", "--yes"]).run().ok().tells(&["1 with the retry of a job that stays"]);
    c.filch(["retry", &first]).run().ok().tells(&["has run them again"]);
    c.filch(["prune", "--all", "--yes"]).run().ok().tells(&["removed 2 jobs"]);
    c.down();
}

#[test]
fn a_retry_waits_for_what_came_first() {
    let c = Cluster::start(1);
    let flag = c.path("flag").display().to_string();
    let submit = |args: &[&str]| job_id(&c.filch(["submit"]).args(args).run().ok());
    let first = submit(&["--", "sh", "-c", r#"until test -e "$0"; do sleep 0.05; done"#, &flag]);
    let second = submit(&["--after", &first, "--", "test", "-e", &flag]);
    c.filch(["cancel", &first]).run().ok();
    c.filch(["wait", &second]).run().expect(3);
    c.filch(["retry", &second]).run().expect(4).tells(&["which comes first, is cancelled"]);
    let [_, second] =
        [first, second].map(|job| job_id(&c.filch(["retry", "--detach", &job]).run().ok()));
    c.filch(["wait", "--timeout", "0s", &second]).run().expect(124);
    std::fs::write(&flag, "").unwrap();
    c.filch(["wait", &second]).run().ok();
    c.down();
}

#[test]
fn a_retry_names_what_has_changed_and_takes_it_if_told_to() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let script = n.work().join("job.sh");
    std::fs::write(&script, "echo old; exit 1").unwrap();
    n.filch(["map", "-i", "job.sh", "--", "sh", "job.sh", ":::", "a"]).run().expect(1);
    let id = n.jobs().unwrap()[0].job.to_string();
    let same = n.filch(["retry", &id]).run().expect(1);
    assert!(!same.err.contains("changed") && !same.err.contains("before"), "{same:?}");
    std::fs::write(&script, "echo new; exit 0").unwrap();
    n.filch(["retry", &id]).run().expect(1).tells(&["`job.sh` has changed", "--fresh"]);
    std::fs::create_dir(n.work().join("sub")).unwrap();
    let elsewhere = n.shell(&format!("cd sub && filch retry --fresh {id}")).run().expect(2);
    elsewhere.tells(&["`job.sh` is not in", "where the job was submitted"]);
    let fresh = n.filch(["retry", "--fresh", &id]).run().ok();
    assert_eq!(fresh.text(), "new\n");
    fresh.tells(&["has repeated some of them before"]);

    // Back to a script whose results another one has replaced.
    for word in ["other", "new"] {
        std::fs::write(&script, format!("echo {word}; exit 0")).unwrap();
        assert_eq!(n.filch(["retry", "--fresh", &id]).run().ok().text(), format!("{word}\n"));
    }

    // What the task calls `own.sh` is not the file of that name here, which nobody has named.
    std::fs::write(&script, "echo old; exit 1").unwrap();
    let job = n.filch(["submit", "-i", "job.sh=own.sh", "--", "sh", "own.sh"]).run().ok();
    let id = job_id(&job);
    n.filch(["wait", &id]).run().expect(1);
    std::fs::write(n.work().join("own.sh"), "echo private; exit 0").unwrap();
    let fresh = n.filch(["retry", "--fresh", &id]).run().expect(1);
    let fresh = fresh.tells(&["`own.sh` was not taken from this directory by that name"]);
    assert!(!fresh.err.contains("no input file has changed"), "{fresh:?}");

    std::fs::write(n.work().join("tool"), "#!/bin/sh\necho hi").unwrap();
    let id = job_id(&n.filch(["submit", "-i", "tool", "--", "./tool"]).run().ok());
    n.filch(["wait", &id]).run().expect(1);
    n.filch(["retry", "--fresh", &id]).run().expect(1).tells(&["no input file has changed"]);
    n.shell("filch data put tool && chmod +x tool && filch data put tool").run().ok();
    assert_eq!(n.filch(["retry", "--fresh", &id]).run().ok().text(), "hi\n");
    n.filch(["run", "--no-files", "--data", "tool", "$FILCH_DATA/tool x"]).run().ok();
    c.down();
}

#[test]
fn a_job_follows_any_retry_that_has_done_all_that_came_first() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let (script, flag) = (n.work().join("a.sh"), c.path("flag").display().to_string());
    std::fs::write(&script, r#"until test -e "$1"; do sleep 0.05; done; exit 1"#).unwrap();
    let first = job_id(&n.filch(["submit", "-i", "a.sh", "--", "sh", "a.sh", &flag]).run().ok());
    let second = job_id(&n.filch(["submit", "--after", &first, "--", "echo", "2"]).run().ok());
    std::fs::write(&flag, "").unwrap();
    n.filch(["wait", &second]).run().expect(3);
    n.filch(["retry", &first]).run().expect(1);
    n.filch(["retry", &second]).run().expect(4).tells(&["which comes first, is failed"]);
    std::fs::write(&script, "exit 0").unwrap();
    n.filch(["retry", "--fresh", &first]).run().ok();
    assert_eq!(n.filch(["retry", &second]).run().ok().text(), "2\n");
    c.down();
}

#[test]
fn files_of_an_earlier_step_are_never_taken_from_the_directory() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let write = |name: &str, text: &str| std::fs::write(n.work().join(name), text).unwrap();
    let one = "[step.one]\nrun = 'echo new > mid'\noutput = 'mid'\nkeep = false";
    let two = "[step.two]\nneeds = 'one'\nrun = 'sh two.sh > all'\noutput = 'all'";
    write("job.toml", &format!("{one}\n{two}"));
    write("mid", "old\n");
    write("two.sh", "exit 1");
    let mut job = job_id(&n.filch(["submit", "job.toml"]).run().ok());
    for next in ["exit 2", "cat mid"] {
        n.filch(["wait", &job]).run().expect(1);
        write("two.sh", next);
        job = job_id(&n.filch(["retry", "--fresh", "--detach", &job]).run().ok());
    }
    n.filch(["wait", &job]).run().ok();
    assert_eq!(std::fs::read_to_string(n.work().join("all")).unwrap(), "new\n");
    c.down();
}

#[test]
fn a_node_that_dies_amid_a_map_is_one_line_and_so_is_its_return() {
    let mut c = Cluster::start(2);
    let mut map = c.filch(["map", "--array", "1-8", "--", "sleep", "600"]).start();
    until("both work on it", LONG, || {
        let jobs = c.nodes[1].jobs()?;
        let id = jobs.first().ok_or("no job")?.job.to_string();
        let here = c.nodes[1].job(&id)?.running_here;
        check(here == 2, here)
    });
    c.nodes[1].kill();
    map.until("its end is told", |_, err| err.contains("node n1 is gone: its ").then_some(()));
    c.nodes[1].restart();
    map.until("its return is told", |_, err| err.contains("node n1 is back").then_some(()));
    assert_eq!(map.err().matches("node n1").count(), 2, "{}", map.err());
    drop(map);
    let id = c.nodes[0].jobs().unwrap()[0].job.to_string();
    c.filch(["cancel", &id]).run().ok();
    c.down();
}

#[test]
fn a_node_whose_words_nobody_reads_ends_when_it_is_told_to() {
    let home = tempfile::Builder::new().prefix("filch-t").tempdir().unwrap();
    let mut node = fresh(FILCH)
        .arg("up")
        .env("HOME", home.path())
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut words = std::io::BufReader::new(node.stderr.take().unwrap());
    words.read_line(&mut String::new()).unwrap();
    drop(words);
    let pid = Pid::from_raw(i32::try_from(node.id()).unwrap()).unwrap();
    until("it goes on", LONG, || {
        let done = Cmd::new(FILCH).args(["nodes", "--this"]).env("HOME", home.path()).run();
        check(done.code() == 0, done)
    });
    kill_process(pid, Signal::TERM).unwrap();
    let status =
        until("it ends", LONG, || node.try_wait().unwrap().ok_or_else(|| "it runs".to_owned()));
    assert!(status.success(), "{status}");
}

/// Returns a line of shell in the home of a user, with `$FILCH` as the program.
fn shell(home: &Path, line: &str) -> Cmd {
    let cmd = Cmd::new("sh").args(["-c", line]).dir(home).env("HOME", home).env("FILCH", FILCH);
    cmd.env("XDG_RUNTIME_DIR", home.join("run"))
}

#[track_caller]
fn ends_without_a_trace(home: &Path) {
    shell(home, "$FILCH down").run().ok();
    until("nothing is left", LONG, || {
        let left = harness::procs::of(home);
        check(left.is_empty(), left)
    });
}

#[test]
fn a_node_is_found_after_a_logout_and_from_cron() {
    let root = tempfile::Builder::new().prefix("filch-t").tempdir().unwrap();
    // The path is longer than the address of a socket can be.
    let home = root.path().join("d".repeat(120));
    std::fs::create_dir(&home).unwrap();
    shell(&home, "mkdir -m 700 run; $FILCH up --detach").run().ok();
    let logout = "rm -r $XDG_RUNTIME_DIR; mkdir -m 700 $XDG_RUNTIME_DIR; $FILCH nodes";
    shell(&home, logout).run().ok();
    let cron = "env -u XDG_RUNTIME_DIR $FILCH run -- echo hi";
    assert_eq!(shell(&home, cron).run().ok().text(), "hi\n");
    ends_without_a_trace(&home);

    // The socket that the user chose may be removed and is made again, and the node can be reached
    // without it.
    shell(&home, "$FILCH up --detach --socket run/s").run().ok();
    shell(&home, &format!("{logout} --socket run/s")).run().ok();
    assert_eq!(shell(&home, cron).run().ok().text(), "hi\n");
    let done = shell(&home, "$FILCH nodes --socket elsewhere").run().expect(4);
    assert!(done.err.contains("leave out --socket") && !done.err.contains("kill"), "{done:?}");
    ends_without_a_trace(&home);

    // The data directory is the one in the user's configuration.
    let configured = "mkdir -p .config/filch; echo 'data_dir = \"../../disk\"' > .config/filch/config.toml; $FILCH up --detach";
    shell(&home, configured).run().ok();
    assert_eq!(shell(&home, cron).run().ok().text(), "hi\n");
    assert!(home.join("disk/identity").exists());
    // The shell that started the node may have named the directory only by a variable.
    shell(&home, "FILCH_DATA_DIR=$HOME/other $FILCH nodes").run().expect(4).tells(&["filch up"]);
    ends_without_a_trace(&home);
}

#[test]
fn a_node_in_the_background_keeps_nothing_of_who_started_it() {
    let home = tempfile::Builder::new().prefix("filch-t").tempdir().unwrap();
    let home = home.path();
    let locked = "exec 9>lock; flock 9; $FILCH up --detach; exec 9>&-; flock -n lock true";
    shell(home, locked).run().ok();
    let this = shell(home, "$FILCH nodes --this --json").run().ok().json();
    let cwd = std::fs::read_link(format!("/proc/{}/cwd", this["pid"])).unwrap();
    assert_eq!(cwd, Path::new("/"));
    ends_without_a_trace(home);

    // A pipe that stays open would keep its reader waiting, such as this test.
    shell(home, "exec 8>&1; $FILCH up --detach").run().ok();
    ends_without_a_trace(home);
    // The same is true in the foreground, and tasks do not get the descriptor either.
    let locked = "exec 9>lock; flock 9; $FILCH up >log 2>&1 & exec 9>&-; until $FILCH nodes; do sleep 0.1; done; \
                  $FILCH run -- ls /proc/self/fd; flock -n lock true";
    let done = shell(home, locked).run().ok();
    assert!(done.text().ends_with("0\n1\n2\n3\n"), "{done:?}");
    ends_without_a_trace(home);
}

#[test]
fn a_node_under_nohup_does_not_end_with_the_terminal() {
    let home = tempfile::Builder::new().prefix("filch-t").tempdir().unwrap();
    let home = home.path();
    shell(home, "(trap '' HUP; exec $FILCH up >log 2>&1) & until $FILCH nodes; do sleep 0.1; done; kill -HUP $!; kill -0 $!; $FILCH run -- true")
        .run()
        .ok();
    ends_without_a_trace(home);
}

/// The node can open few files, and on every port a client takes as many connections as it gets.
#[test]
fn one_client_does_not_use_up_the_connections() {
    let metrics = format!("127.0.0.1:{}", harness::host::free_port());
    let limited = ["sh", "-c", "ulimit -Sn 300; ulimit -Hn 1024; exec \"$@\"", "sh"];
    let c = Cluster::of(&[NodeOptions {
        wrap: limited.map(Into::into).to_vec(),
        args: vec!["--metrics".into(), (&metrics).into()],
        ..NodeOptions::default()
    }]);
    let node = &c.nodes[0];
    assert_eq!(
        node.filch(["run", "ulimit -Sn"]).run().ok().text(),
        "300\n",
        "a task has the usual"
    );

    let mut streams = Vec::new();
    let refused = loop {
        let (status, stream) = harness::http::open(&node.socket, "/v1/events").unwrap();
        if !status.contains(" 200 ") {
            break status;
        }
        streams.push(stream);
    };
    assert!(refused.contains(" 503 ") && streams.len() == 128, "{refused} after {}", streams.len());
    assert_eq!(node.filch(["run", "echo well"]).run().ok().text(), "well\n");

    let url = node.filch(["web"]).run().ok().text();
    for port in [url.split('/').nth(2).unwrap(), &metrics] {
        let connect = |_| std::net::TcpStream::connect(port).unwrap();
        let silent: Vec<_> = (0..400).map(connect).collect();
        let answer = ask_page(port, "GET /metrics HTTP/1.1\r\nHost: x\r\nConnection: close");
        assert!(answer.starts_with("HTTP/1.1 "), "{answer}");
        drop(silent);
        // Nor does it get much memory for each.
        let mut long = std::net::TcpStream::connect(port).unwrap();
        let _ = write!(
            long,
            "GET /metrics HTTP/1.1\r\nConnection: close\r\nX: {}\r\n\r\n",
            "x".repeat(100_000)
        );
        let mut status = [0; 12];
        assert!(long.read_exact(&mut status).is_err() || status.ends_with(b"431"), "{status:?}");
    }
}

#[test]
fn commands_that_wait_leave_a_way_to_end_them() {
    let limited = ["sh", "-c", "ulimit -n 256; exec \"$@\"", "sh"];
    let wrap = limited.map(Into::into).to_vec();
    let c = Cluster::of(&[NodeOptions { wrap, ..NodeOptions::default() }]);
    let node = &c.nodes[0];
    let long = node.filch(["run", "seq", "500000"]).run().ok().text();
    let long = format!("/v1/blobs/{}", blake3::hash(long.as_bytes()));
    let done = job_id(&node.filch(["submit", "-o", "x", "touch x"]).run().ok());
    node.succeeded(&done, LONG);
    let job = node.filch(["submit", "sleep {}; echo over", ":::", "0", "600"]).start().id();
    // Each of them is a source of its own, with a right to one of the 64 places.
    let waiting: Vec<_> = (0..70).map(|_| node.filch(["wait", &job]).start()).collect();
    until("all places are taken", LONG, || {
        let following = waiting.iter().filter(|wait| wait.out() == "over\n").count();
        check(following == 64, following)
    });
    assert!(node.filch(["ls"]).run().ok().text().contains(&job[..10]));
    assert!(node.filch(["doctor"]).run().text().contains(" runs\n"));
    // Those that have a place need a second one for long outputs, and at their end.
    let (blob, _) = harness::http::open(&node.socket, &format!("/v1/blobs/{job}")).unwrap();
    assert!(blob.contains(" 404 "), "{blob}");
    let (file, _) = harness::http::open(&node.socket, &format!("{long}/file")).unwrap();
    assert!(file.contains(" 200 "), "{file}");
    for notice in ["receipt", "wanted"] {
        let answer = harness::http::post(&node.socket, &format!("/v1/jobs/{job}/{notice}"), "{}");
        assert!(!answer.unwrap().contains("no connection left"));
    }
    // Outputs that nobody reads, as behind `| less`, cannot take all of these.
    let open = |_| harness::http::open(&node.socket, &long).unwrap();
    let (statuses, unread): (Vec<_>, Vec<_>) = (0..40).map(open).unzip();
    assert!(statuses[0].contains(" 200 ") && statuses[39].contains(" 503 "), "{statuses:?}");
    let mut fetch = node.filch(["fetch", &done, "new"]).start();
    fetch.until("it waits", |_, err| err.contains("waiting up to").then_some(()));
    node.filch(["cancel", &job[..10]]).run().ok();
    drop(unread);
    fetch.wait().ok();
    waiting.into_iter().for_each(|wait| drop(wait.wait().expect(3)));
    c.down();
}

/// Every user can read the arguments of `xdg-open`.
#[test]
fn the_browser_gets_the_address_of_the_page_in_a_private_file() {
    use std::os::unix::fs::PermissionsExt;
    let c = Cluster::start(1);
    let node = &c.nodes[0];
    let (fake, seen) = (node.dir.join("bin/xdg-open"), node.dir.join("seen"));
    std::fs::create_dir(node.dir.join("bin")).unwrap();
    let text =
        "#!/bin/sh\n{ stat -c %a \"$1\"; cat \"$1\"; echo \"$*\"; } >~/new; mv ~/new ~/seen\n";
    std::fs::write(&fake, text).unwrap();
    std::fs::set_permissions(&fake, PermissionsExt::from_mode(0o755)).unwrap();
    // A terminal is needed for it.
    let line =
        "unset SSH_CONNECTION; PATH=~/bin:$PATH DISPLAY=:0 script -qec 'filch web' /dev/null";
    let printed = node.shell(line).run().ok().text();
    let url = printed.lines().next().unwrap().trim();
    let seen = until("the browser is started", LONG, || {
        std::fs::read_to_string(&seen).map_err(|e| e.to_string())
    });
    let (file, arguments) = seen.trim_end().rsplit_once('>').unwrap();
    assert!(file.starts_with("600\n") && url.contains("token=") && file.contains(url), "{seen}");
    assert!(arguments.ends_with(".html") && !arguments.contains("token"), "{arguments}");
}

#[test]
fn a_node_ends_when_its_directory_is_removed() {
    let mut c = Cluster::start(1);
    std::fs::remove_dir_all(c.nodes[0].data()).unwrap();
    assert_eq!(c.nodes[0].ended().code(), Some(125));
    let log = std::fs::read_to_string(&c.nodes[0].log).unwrap();
    assert!(log.contains("data/lock was removed"), "{log}");
}

/// So it is in a shared home whose locks hold on each machine by itself.
#[test]
fn a_node_ends_when_another_one_takes_its_directory() {
    let mut c = Cluster::start(1);
    c.nodes[0].filch(["run", "true"]).run().ok();
    std::fs::write(c.nodes[0].data().join("lock"), "28 attic\n").unwrap();
    assert_eq!(c.nodes[0].ended().code(), Some(125));
    let log = std::fs::read_to_string(&c.nodes[0].log).unwrap();
    assert!(log.contains("another node (28 attic)"), "{log}");
}

#[test]
fn tasks_see_no_gpu_that_their_node_must_not_use() {
    let wrap = ["env", "CUDA_VISIBLE_DEVICES=2,3"].map(Into::into).to_vec();
    let c = Cluster::of(&[NodeOptions { wrap, ..NodeOptions::default() }]);
    assert_eq!(c.filch(["run", "printenv CUDA_VISIBLE_DEVICES"]).run().ok().text(), "2,3\n");
}

/// Engines set that variable to `void` in containers that have GPUs.
#[test]
fn a_node_in_a_container_has_the_gpus_that_its_driver_shows() {
    use std::os::unix::fs::PermissionsExt;
    let dir = tempfile::tempdir().unwrap();
    let smi = dir.path().join("nvidia-smi");
    // By another process: one that is forked while this one has the file open would keep it from running.
    Cmd::new("sh").args(["-c", r#"printf '#!/bin/sh\necho 0, 100\n' > "$0""#]).arg(&smi).run().ok();
    std::fs::set_permissions(&smi, std::fs::Permissions::from_mode(0o755)).unwrap();
    let path = format!("PATH={}:{}", dir.path().display(), harness::cmd::path());
    let wrap = ["env", "NVIDIA_VISIBLE_DEVICES=void", &path].map(Into::into).to_vec();
    let c = Cluster::of(&[NodeOptions { wrap, ..NodeOptions::default() }]);
    let done = c.filch(["run", "--gpus", "1", "printenv CUDA_VISIBLE_DEVICES"]).run();
    assert_eq!(done.ok().text(), "0\n");
}

#[test]
fn resume_says_why_a_node_still_takes_no_tasks() {
    for (slots, why) in [(1, "--when-idle"), (0, "no slots")] {
        let (slots, args) = (Some(slots), vec!["--when-idle".into()]);
        let c = Cluster::of(&[NodeOptions { slots, args, ..NodeOptions::default() }]);
        let said = c.filch(["resume"]).run().ok().text();
        assert!(said.contains(why), "{said}");
    }
}

/// The commands run in a copy of this machine's tree without the marks of a container.
#[test]
fn root_is_warned_and_kept_out_of_the_node_of_another_user() {
    let test = "root_is_warned_and_kept_out_of_the_node_of_another_user";
    let users = std::fs::read_to_string("/proc/self/uid_map").unwrap();
    if !users.contains("4294967295") || Cmd::new("unshare").args(["-m", "true"]).run().code() != 0 {
        return harness::skip(test, "needs root of the machine");
    }
    let dir = tempfile::tempdir().unwrap();
    let script = r#"
        mkdir root && mount -t tmpfs none root
        for top in /*; do
            if [ -L $top ]; then cp -P $top root/
            elif [ -d $top ] && [ $top != /run ]; then mkdir root$top && mount --rbind $top root$top; fi
        done
        exec env -u container HOME="$PWD" "$(PATH=/usr/sbin:$PATH command -v chroot)" root sh -c '
            "$0" -q up --detach && "$0" doctor >&2
            "$0" down; chown 54321 ~/.local/share
            "$0" up --detach; "$0" invite; true' "$0""#;
    let done = Cmd::new("unshare").args(["-m", "sh", "-ec", script, FILCH]).dir(dir.path()).run();
    let said = ["the node runs as root", "who would become root"];
    assert_eq!(said.map(|words| done.err.matches(words).count()), [2, 2], "{done:?}");
}

/// A soft limit on processor time is for tasks. The node says that a hard one will end it.
#[test]
fn a_node_raises_its_limit_on_processor_time() {
    let limited = ["sh", "-c", "ulimit -St 500; ulimit -Ht 900; exec \"$@\"", "sh"];
    let wrap = limited.map(Into::into).to_vec();
    let c = Cluster::of(&[NodeOptions { wrap, ..NodeOptions::default() }]);
    let node = &c.nodes[0];
    let pid = node.pid().as_raw_nonzero();
    let line = format!("ulimit -St; grep 'cpu time' /proc/{pid}/limits | tr -s ' '");
    let limits = node.filch(["run", "--", "sh", "-c", &line]).run().ok().text();
    assert_eq!(limits, "500\nMax cpu time 900 900 seconds \n");
    let log = std::fs::read_to_string(&node.log).unwrap();
    assert!(log.contains("900 s of processor time (ulimit -t)"), "{log}");
}

/// A limit that cannot be raised (`ulimit -f`) costs what does not fit, and not the node.
#[test]
fn a_limit_on_the_size_of_files_does_not_end_the_node() {
    let limited = ["sh", "-c", "ulimit -f 4096; exec \"$@\"", "sh"].map(Into::into).to_vec();
    let c = Cluster::of(&[NodeOptions { wrap: limited, ..NodeOptions::default() }]);
    let node = &c.nodes[0];
    harness::write_files(&node.work(), [("long".to_owned(), 6_000_000)]);
    node.filch(["run", "-i", "long", "wc -c long"]).run().expect(2).tells(&["ulimit -f"]);
    let checked = node.filch(["doctor"]).run().expect(1).text();
    assert!(checked.contains("refuses files of more than"), "{checked}");
    let much = node.filch(["run", "--retries", "0", "head -c 6000000 /dev/zero"]).run();
    much.expect(125).tells(&["ulimit -f"]);
    let file = node.filch(["run", "head -c 9000000 /dev/zero > x"]).run();
    file.expect(128 + 25).tells(&["files of tasks on this node", "ulimit -f"]);
    assert_eq!(node.filch(["run", "echo well"]).run().ok().text(), "well\n");
    // Short files share a file of the store.
    harness::write_files(&node.work(), (0..30).map(|n| (format!("short{n}"), 200_000 + n)));
    let counted = node.shell("filch map 'wc -c {}' ::: short* | wc -l").run();
    assert_eq!(counted.ok().text(), "30\n");
}

#[test]
fn a_node_that_cannot_store_an_input_holds_no_submit_up_and_says_why() {
    let wrap = ["sh", "-c", "ulimit -f 4096; exec \"$@\"", "sh"].map(Into::into).to_vec();
    let submitter = NodeOptions { slots: Some(0), ..NodeOptions::default() };
    let c = Cluster::of(&[submitter, NodeOptions { wrap, ..NodeOptions::default() }]);
    harness::write_files(&c.nodes[0].work(), [("long".to_owned(), 6_000_000)]);
    let id = job_id(&c.filch(["submit", "-i", "long", "wc -c long"]).run().ok());
    until("the limit is named", LONG, || {
        let shown = c.filch(["show", &id]).run().ok().text();
        check(shown.contains("`ulimit -f`"), shown)
    });
}

#[test]
fn a_result_above_the_limit_of_its_submitter_is_named_and_comes_elsewhere() {
    let wrap = ["sh", "-c", "ulimit -f 4096; exec \"$@\"", "sh"].map(Into::into).to_vec();
    let limited = NodeOptions { wrap, slots: Some(0), ..NodeOptions::default() };
    let c = Cluster::of(&[limited, NodeOptions::default()]);
    let id = job_id(&c.filch(["submit", "-o", "r", "head -c 6000000 /dev/urandom > r"]).run().ok());
    until("the limit is named", LONG, || {
        let shown = c.filch(["show", &id]).run().ok().text();
        check(shown.contains("(ulimit -f)") && shown.contains("on another node"), shown)
    });
    c.nodes[1].filch(["fetch", &id]).run().ok();
    assert_eq!(std::fs::metadata(c.nodes[1].work().join("r")).unwrap().len(), 6_000_000);
}

#[test]
fn a_node_opens_to_the_lan_on_a_machine_without_ipv6() {
    if !harness::netns::possible("a_node_opens_to_the_lan_on_a_machine_without_ipv6", false) {
        return;
    }
    let home = tempfile::Builder::new().prefix("filch-t").tempdir().unwrap();
    let line =
        "unshare --net sh -c 'ip link set lo up; echo 1 > /proc/sys/net/ipv6/conf/all/disable_ipv6
        $FILCH up --detach --lan'";
    shell(home.path(), line).run().ok();
    ends_without_a_trace(home.path());
}

/// The node is in a container, where its process has another id.
#[test]
fn a_node_in_a_container_is_shut_down_from_outside() {
    if !harness::root("a_node_in_a_container_is_shut_down_from_outside") {
        return;
    }
    let inside = ["unshare", "--pid", "--fork", "--mount-proc"].map(Into::into).to_vec();
    let mut c = Cluster::of(&[NodeOptions { wrap: inside, ..NodeOptions::default() }]);
    assert_eq!(c.nodes[0].info().unwrap().pid, 1);
    c.nodes[0].down();
}

#[test]
fn up_and_doctor_say_that_members_are_root() {
    let name = "up_and_doctor_say_that_members_are_root";
    let users = std::fs::read_to_string("/proc/self/uid_map").unwrap();
    if !users.split_whitespace().eq(["0", "0", "4294967295"]) {
        return harness::skip(name, "needs the users of the machine");
    }
    if !harness::root(name) {
        return;
    }
    // The node sees no mark of a container, also if the tests run in one, and it has another process id for itself than we see.
    let unmarked = r#"top=$HOME/top; mkdir "$top"; mount -t tmpfs top "$top"
        for dir in /*/; do [ "$dir" = /run/ ] || { mkdir "$top$dir"; mount --rbind "$dir" "$top$dir"; }; done
        exec chroot "$top" env -u container -u KUBERNETES_SERVICE_HOST "$@""#;
    let wrap = ["unshare", "--pid", "--fork", "--mount-proc", "sh", "-ec", unmarked, "sh"];
    let plain = NodeOptions::default();
    let mut c = Cluster::of(&[NodeOptions { wrap: wrap.map(Into::into).to_vec(), ..plain }]);
    let (n, warning) = (&mut c.nodes[0], "everybody who has the cluster key is root");
    // The node may answer before it has printed this.
    let said = || std::fs::read_to_string(&n.log).unwrap();
    until("the warning", LONG, || check(said().contains(warning), said()));
    let found = n.filch(["doctor"]).run().text();
    assert!(found.contains(warning), "{found}");
    n.down();
}

/// Sends a request over TCP and returns the head and the first bytes of the answer.
fn ask_page(address: &str, request: &str) -> String {
    let mut stream = std::net::TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(LONG)).unwrap();
    stream.write_all(format!("{request}\r\n\r\n").as_bytes()).unwrap();
    let mut answer = vec![0; 64 * 1024];
    let mut len = 0;
    while !answer[..len].windows(4).any(|end| end == b"\r\n\r\n") || len < 600 {
        match stream.read(&mut answer[len..]).unwrap() {
            0 => break,
            more => len += more,
        }
    }
    String::from_utf8_lossy(&answer[..len]).into_owned()
}

/// Signs a browser in to the page of a node. Returns what posts its requests.
fn browser(node: &Node) -> impl Fn(&str) -> String + use<> {
    let url = node.filch(["web"]).run().ok().text();
    let (address, path) = url.trim().strip_prefix("http://").unwrap().split_once('/').unwrap();
    let (address, folder) = (address.to_owned(), path.split('/').next().unwrap().to_owned());
    let head = format!("Host: {address}\r\nOrigin: http://{address}\r\nConnection: close");
    let entered = ask_page(&address, &format!("GET /{path} HTTP/1.1\r\n{head}"));
    let cookie = entered.lines().find_map(|l| l.strip_prefix("set-cookie: ")).expect("a cookie");
    let head = format!("{head}\r\nCookie: {}", cookie.split(';').next().unwrap());
    move |path| {
        let post = format!("POST /{folder}/{path} HTTP/1.1\r\n{head}\r\nContent-Length: 0");
        ask_page(&address, &post)
    }
}

#[test]
fn a_retry_is_one_job_whoever_asks_for_it_and_where() {
    // One node keeps neither the job nor its retry.
    let c = Cluster::start(5);
    let (n, again, go) = (&c.nodes[0], c.path("again"), c.path("go"));
    let steps = format!(
        r#"
[step.make]
array = "1-3"
run = "echo {{}} > {{out}}"
output = "n/{{}}"

[step.copy]
over = "make"
run = "test {{}} != 2 || {{ test -e {again} && until test -e {go}; do sleep 0.1; done; }} && cp {{in}} {{out}}"
output = "copy/{{}}"

[step.join]
needs = "copy"
run = "cat copy/* > joined"
output = "joined"
"#,
        again = again.display(),
        go = go.display()
    );
    std::fs::write(n.work().join("steps.toml"), steps).unwrap();
    let job = job_id(&n.filch(["submit", "steps.toml"]).run().ok());
    n.filch(["wait", &job]).run().expect(1);
    std::fs::write(&again, "").unwrap();

    let retry = format!("v1/jobs/{job}/retry");
    let answer = browser(&c.nodes[1])(&retry);
    assert!(answer.contains("2 tasks again"), "{answer}");
    let mut same: Vec<_> = c.nodes.iter().map(|n| n.filch(["retry", &job]).start()).collect();
    for one in &mut same {
        one.until("it is recognised", |_, err| err.contains("runs them already").then_some(()));
    }
    std::fs::write(&go, "").unwrap();
    same.into_iter().for_each(|one| drop(one.wait().ok()));
    let answer = browser(&c.nodes[2])(&retry);
    assert!(answer.contains("all succeeded") && answer.contains(r#""known":true"#), "{answer}");
    let all = n.jobs().unwrap();
    assert_eq!(all.len(), 2, "{all:?}");
    n.filch(["fetch", &all[0].job.to_string()]).run().ok();
    assert_eq!(std::fs::read_to_string(n.work().join("joined")).unwrap(), "1\n2\n3\n");
    c.down();
}

/// The browser test (`tests/page/run`) does more, where there is a browser.
#[test]
fn the_page_and_the_screens_show_the_cluster() {
    let c = Cluster::start(2);
    let script = "if [ {} = 3 ]; then echo 'no such texture' >&2; exit 4; fi";
    let id = job_id(&c.filch(["submit", "--array", "1-9", script]).run().ok());
    let watched = c.nodes[1].filch(["watch", &id]).run().expect(1);
    let last = watched.text().lines().last().unwrap_or_default().to_owned();
    assert!(last.ends_with(": 9 of 9, 1 failed, failed"), "{last}");
    let top = c.filch(["top"]).run().ok().text();
    assert!(top.contains("n1") && top.contains(&id[..10]), "{top}");
    // What still runs is there, however many jobs have come since. Whoever follows it learns that it was deleted.
    let old = job_id(&c.filch(["submit", "sleep 1000"]).run().ok());
    let many = "for job in $(seq 31); do filch run true; done; filch top";
    assert!(c.nodes[0].shell(many).run().ok().text().contains(&old[..10]));
    let logs = c.nodes[0].filch(["logs", "--follow", &old]).start();
    let deleted = format!("filch watch {old} & filch cancel --delete {old}; wait $!");
    c.nodes[0].shell(&deleted).run().expect(2).tells(&["was deleted"]);
    logs.wait();

    let url = c.nodes[1].filch(["web"]).run().ok().text();
    let [address, folder, path] =
        url.trim().strip_prefix("http://").unwrap().split('/').collect::<Vec<_>>()[..]
    else {
        panic!("{url}")
    };
    let get = |path: &str, host: &str, more: &str| {
        ask_page(
            address,
            &format!("GET /{folder}/{path} HTTP/1.1\r\nHost: {host}\r\nConnection: close{more}"),
        )
    };
    assert!(get("live", address, "").starts_with("HTTP/1.1 403"));
    assert!(get(path, "rebound.example", "").starts_with("HTTP/1.1 403"));
    let entered = get(path, address, "");
    let cookie = entered.lines().find_map(|l| l.strip_prefix("set-cookie: ")).expect("a cookie");
    let cookie = format!("\r\nCookie: {}", cookie.split(';').next().unwrap());
    assert!(get(path, address, "").starts_with("HTTP/1.1 403"), "it works once");
    let live = get("live", address, &cookie);
    assert!(live.starts_with("HTTP/1.1 200") && live.contains("data: {\"at_ms\":"), "{live}");
    let foreign = format!("{cookie}\r\nOrigin: http://rebound.example");
    assert!(get("live", address, &foreign).starts_with("HTTP/1.1 403"));
    for nothing in ["v1/nodes", "v1/blobs/0", "metrics", "v1/down"] {
        assert!(get(nothing, address, &cookie).starts_with("HTTP/1.1 403"), "{nothing}");
    }
    let failures = get(&format!("v1/jobs/{id}/failures"), address, &cookie);
    assert!(failures.contains("no such texture") && failures.contains("exit 4"), "{failures}");
    let task = get(&format!("v1/jobs/{id}/tasks/2"), address, &cookie);
    assert!(task.contains(r#""values":["3"]"#) && task.contains(r#""ended":"exit 4""#), "{task}");
    let post = format!(
        "POST /{folder}/v1/jobs/{id}/retry HTTP/1.1\r\nHost: {address}\r\nContent-Length: 0\r\nConnection: close{cookie}"
    );
    assert!(ask_page(address, &post).starts_with("HTTP/1.1 403"), "a form of another page");
    let own = format!("{post}\r\nOrigin: http://{address}");
    let again = ask_page(address, &own);
    assert!(again.starts_with("HTTP/1.1 200"), "{again}");
    until("one task runs again", LONG, || {
        let jobs = c.nodes[0].jobs()?;
        check(jobs.iter().any(|j| j.counts.total == 1 && j.counts.failed == 1), jobs)
    });

    // For a browser elsewhere the page gets one more name, at the same port.
    // A ticket for `localhost` could go to another user, who listens on ::1.
    for (host, named) in
        [("a.lan:80", "a.lan:80"), ("b.lan:80", "b.lan:80"), ("localhost:80", "127.0.0.1:80")]
    {
        let url = c.nodes[1].filch(["web", "--listen", address, "--host", host]).run().ok().text();
        assert!(url.starts_with(&format!("http://{named}/")), "{url}");
    }
    // Who asks for nothing gets an address that only this machine reaches.
    let own = c.nodes[1].filch(["web"]).run().ok().text();
    assert!(own.starts_with("http://127.0.0.1:") && !own.contains(address), "{own}");
    c.nodes[1].filch(["web", "--close"]).run().ok();
    let closed = |address| std::net::TcpStream::connect(address).is_err();
    let own = own.split('/').nth(2).unwrap();
    until("both ports are closed", LONG, || check(closed(address) && closed(own), own));
}

/// The kernel does not pass on the processor time of children that their parent ignores, so only a control group counts
/// it.
#[test]
fn a_control_group_counts_children_for_which_nobody_waits() {
    let name = "a_control_group_counts_children_for_which_nobody_waits";
    let mounts = std::fs::read_to_string("/proc/self/mounts").unwrap();
    let mount =
        mounts.lines().find_map(|l| l.split(' ').nth(1).filter(|_| l.contains(" cgroup2 ")));
    let Some(mount) = mount else { return harness::skip(name, "needs cgroup2") };
    let group = Path::new(mount).join(format!("filch-test-{}", std::process::id()));
    if std::fs::create_dir(&group).is_err() {
        return harness::skip(name, "needs a writable cgroup2");
    }
    // As systemd marks groups that it gives away.
    let flags = rustix::fs::XattrFlags::empty();
    rustix::fs::setxattr(&group, "user.delegate", b"1", flags).unwrap();
    let enter = format!("echo 0 > {}/cgroup.procs && exec \"$@\"", group.display());
    let wrap = ["sh", "-c", &enter, "sh"].map(Into::into).to_vec();
    let c = Cluster::of(&[NodeOptions { wrap, ..NodeOptions::default() }]);
    let script = "$SIG{CHLD} = 'IGNORE'; fork or do { 1 while (times)[0] < 0.5; exit }; wait";
    let id = job_id(&c.filch(["submit", "--", "perl", "-e", script]).run().ok());
    let job = c.nodes[0].succeeded(&id, LONG);
    assert!(job.summary.used.cpu_us >= 500_000, "{job:?}");
    c.down();
    std::fs::remove_dir(&group).expect("the node leaves no groups");
}

#[test]
fn a_retry_gets_its_inputs_from_the_only_node_that_has_them() {
    // The new job gets two of the four others at random, unless it is told who has its inputs.
    let idle = NodeOptions { slots: Some(0), ..NodeOptions::default() };
    let mut options = vec![idle; 5];
    options[0] = NodeOptions::default();
    let c = Cluster::of(&options);
    let (theirs, mine) = (&c.nodes[0], &c.nodes[1]);
    for round in 0..6 {
        let (input, go) =
            (format!("round {round}\n").repeat(10_000), c.path(&format!("go{round}")));
        std::fs::write(theirs.work().join("in"), &input).unwrap();
        let line = format!("test -e {} && wc -l < in", go.display());
        let submit = ["submit", "--copies", "1", "-i", "in", &line];
        let job = job_id(&theirs.filch(submit).run().ok());
        theirs.filch(["wait", &job]).run().expect(1);
        std::fs::write(&go, "").unwrap();
        assert_eq!(mine.filch(["retry", &job]).run().ok().text().trim(), "10000");
    }
    c.down();
}

#[test]
fn a_node_that_has_read_a_part_of_a_job_names_the_keeper_that_is_away() {
    let idle = NodeOptions { slots: Some(0), ..NodeOptions::default() };
    let mut c = Cluster::of(&[NodeOptions::default(), idle]);
    let go = c.path("go");
    let line = format!("until [ {{}} = 1 -o -e {} ]; do sleep 0.05; done; echo {{}}", go.display());
    let submit = ["submit", "--copies", "1", "--array", "1-2", &line];
    let job = job_id(&c.nodes[0].filch(submit).run().ok());
    let impatient = |n: &Node, words: &[&str]| n.filch(words).env("FILCH_RECONNECT", "1s");
    let mut wait = impatient(&c.nodes[1], &["wait", &job]).start();
    wait.until("it has the first result", |out, _| out.contains('1').then_some(()));
    let fetch = impatient(&c.nodes[1], &["fetch", &job]).start();
    c.nodes[0].kill();
    let away = ["is kept by n0, and none of them can be reached"];
    [wait, fetch].into_iter().for_each(|command| drop(command.wait().expect(4).tells(&away)));
    let n = &c.nodes[1];
    for words in [&["logs", &job][..], &["logs", &job, "1"], &["fetch", "--now", &job]] {
        impatient(n, words).run().expect(4).tells(&away);
    }
    assert_eq!(n.filch(["logs", &job, "0"]).run().ok().text(), "1\n");
    n.filch(["show", &job, "--tasks", "all"]).run().ok();
    std::fs::write(go, "").unwrap();
    let wait = n.filch(["wait", "-k", &job]).env("FILCH_RECONNECT", "1h").start();
    c.nodes[0].restart();
    assert_eq!(wait.wait().ok().text(), "1\n2\n");
    c.down();
}

#[test]
fn nobody_waits_for_a_job_that_its_only_keeper_has_lost() {
    let idle = NodeOptions { slots: Some(0), ..NodeOptions::default() };
    let mut c = Cluster::of(&[NodeOptions::default(), idle]);
    let submit = ["submit", "--copies", "1", "--array", "1-2", "[ {} = 1 ] || sleep 999; echo {}"];
    let job = job_id(&c.nodes[0].filch(submit).run().ok());
    let patient = |word| c.nodes[1].filch([word, &*job]).env("FILCH_RECONNECT", "1h").start();
    let (mut wait, fetch) = (patient("wait"), patient("fetch"));
    wait.until("it has the first result", |out, _| out.contains('1').then_some(()));
    c.nodes[0].kill();
    std::fs::remove_file(c.nodes[0].data().join("ledger.redb")).unwrap();
    c.nodes[0].restart();
    for command in [wait, fetch] {
        command.wait().expect(2).tells(&["no such job"]);
    }
    c.nodes[1].filch(["show", &job]).run().expect(2).tells(&["no such job"]);
    c.down();
}

#[test]
fn a_retry_names_no_new_job_while_the_keeper_of_its_inputs_is_away() {
    let idle = NodeOptions { slots: Some(0), ..NodeOptions::default() };
    let mut c = Cluster::of(&[NodeOptions::default(), idle]);
    let submit = "seq 100000 > in; filch submit --copies 1 -i in false";
    let job = job_id(&c.nodes[0].shell(submit).run().ok());
    c.nodes[1].filch(["wait", &job]).run().expect(1);
    c.nodes[0].down();
    let n = &c.nodes[1];
    until("it is alone", LONG, || n.sees().and_then(|all| check(all.is_empty(), all)));
    let done = n.filch(["retry", &job]).env("FILCH_RECONNECT", "0s").run().expect(4);
    assert!(!done.tells(&["is kept by n0"]).err.contains("task again"));
    c.down();
}

#[test]
fn a_retry_that_finds_nothing_names_the_keepers_that_are_away() {
    let idle = NodeOptions { slots: Some(0), ..NodeOptions::default() };
    let mut c = Cluster::of(&[idle.clone(), idle]);
    let job = job_id(&c.nodes[1].filch(["submit", "true"]).run().ok());
    c.nodes[1].down();
    let n = &c.nodes[0];
    until("it is alone", LONG, || n.sees().and_then(|all| check(all.is_empty(), all)));
    n.filch(["retry", &job]).run().expect(2).tells(&["as far as is known without n1"]);
    n.filch(["logs", &job]).run().ok().tells(&["is away and may have more results"]);
    c.down();
}

#[test]
fn a_retry_of_somebody_elses_job_leaves_the_files_here_alone() {
    let c = Cluster::start(2);
    let (mine, theirs, go) = (&c.nodes[0], &c.nodes[1], c.path("go"));
    let line = format!("test -e {} && echo theirs > x", go.display());
    let job = job_id(&theirs.filch(["submit", "-o", "?x", &line]).run().ok());
    theirs.filch(["wait", &job]).run().expect(1);
    std::fs::write(&go, "").unwrap();
    let x = mine.work().join("x");
    std::fs::write(&x, "mine").unwrap();
    let fresh = mine.filch(["retry", "--fresh", &job]).run();
    assert!(fresh.code() != 0 && fresh.err.contains("comes from elsewhere"), "{fresh:?}");
    let again = mine.filch(["retry", &job]).run();
    assert!(again.err.contains("1 task again"), "{again:?}");
    assert_eq!(std::fs::read_to_string(&x).unwrap(), "mine", "{again:?}");
    c.down();
}

#[test]
fn a_retry_of_somebody_elses_job_stays_theirs() {
    let c = Cluster::start(2);
    let (mine, theirs, go) = (&c.nodes[0], &c.nodes[1], c.path("go"));
    let line = format!("test -e {} && echo theirs | tee .bashrc > .profile", go.display());
    let job =
        job_id(&theirs.filch(["submit", "-o", ".bashrc", "-o", ".profile", &line]).run().ok());
    theirs.filch(["wait", &job]).run().expect(1);
    std::fs::write(mine.work().join(".bashrc"), "mine").unwrap();
    // The page names no directory, and this node owns the retry.
    let answer = browser(mine)(&format!("v1/jobs/{job}/retry"));
    let first = answer.lines().find_map(|line| serde_json::from_str(line).ok());
    let Some(filch_api::SubmitLine::Submitted { job: retry, .. }) = first else {
        panic!("{answer}")
    };
    let retry = &retry.to_string();
    mine.filch(["wait", retry]).run().expect(1);
    std::fs::write(&go, "").unwrap();
    mine.filch(["retry", "--fresh", retry]).run().tells(&["comes from elsewhere"]);
    mine.filch(["retry", retry]).run().expect(4).tells(&["`.profile` is hidden"]);
    assert_eq!(std::fs::read_to_string(mine.work().join(".bashrc")).unwrap(), "mine");
    assert!(!mine.work().join(".profile").exists());
    c.down();
}

#[test]
fn a_retry_says_which_files_have_gone_to_another_machine() {
    let c = Cluster::start(2);
    let (mine, theirs) = (&c.nodes[0], &c.nodes[1]);
    let line = format!("test -e {}{{}} && echo new > o{{}}", c.path("go").display());
    let job = job_id(&mine.filch(["submit", "-o", "o{}", &line, ":::", "1", "2"]).run().ok());
    mine.filch(["wait", &job]).run().expect(1);
    std::fs::write(c.path("go1"), "").unwrap();
    theirs.filch(["retry", &job]).run().expect(1);
    std::fs::write(c.path("go2"), "").unwrap();
    mine.filch(["retry", &job]).run().ok().tells(&["1 task again", "do not go to this machine"]);
    c.down();
}

#[test]
fn a_job_stays_ones_own_after_a_retry_by_another_node() {
    let c = Cluster::start(2);
    let (mine, theirs, go) = (&c.nodes[0], &c.nodes[1], c.path("go"));
    std::fs::write(mine.work().join(".out"), "old").unwrap();
    let line = format!("test -e {} && echo new > .out", go.display());
    let job = job_id(&mine.filch(["submit", "-o", ".out", &line]).run().ok());
    mine.filch(["wait", &job]).run().expect(1);
    theirs.filch(["retry", &job]).run().expect(1);
    std::fs::write(&go, "").unwrap();
    mine.filch(["retry", "--fresh", &job]).run().ok();
    assert_eq!(std::fs::read_to_string(mine.work().join(".out")).unwrap(), "new\n");
    c.down();
}

#[test]
fn hidden_files_of_somebody_elses_job_come_only_where_nothing_is() {
    let c = Cluster::start(2);
    let (mine, theirs) = (&c.nodes[0], &c.nodes[1]);
    let line = "echo key > .ssh/authorized_keys";
    let job = job_id(&theirs.filch(["submit", "-o", ".ssh/authorized_keys", line]).run().ok());
    theirs.filch(["wait", &job]).run().ok();
    std::fs::write(mine.work().join("mine"), "").unwrap();
    let refused = mine.filch(["fetch", &job]).run();
    let refused = refused.expect(4).tells(&["not submitted here", ".ssh/authorized_keys"]);
    assert!(!refused.err.contains("--force"), "that would write it: {}", refused.err);
    assert!(!mine.work().join(".ssh").exists());
    let line = "mkdir -p p/.git/hooks; touch p/.git/hooks/pre-commit p/.envrc p/plain";
    let inside = job_id(&theirs.filch(["submit", "-o", "p/", line]).run().ok());
    mine.filch(["fetch", &inside]).run().expect(4).tells(&["`p/.envrc` is hidden"]);
    assert_eq!(mine.shell("ls -A p").run().ok().text(), "plain\n");
    let again = mine.filch(["fetch", "--json", &inside]).run().expect(4).text();
    assert_eq!(serde_json::from_str::<serde_json::Value>(&again).unwrap()["files"], 1);
    let line = "echo key | tee mine > .ssh/authorized_keys";
    let both = ["submit", "-o", "mine", "-o", ".ssh/authorized_keys", line];
    let both = job_id(&theirs.filch(both).run().ok());
    mine.filch(["fetch", &both]).run().expect(4).tells(&["--force", "only if you trust"]);
    for _ in 0..2 {
        mine.filch(["fetch", &job, "new"]).run().ok();
        mine.filch(["fetch", &inside, "other"]).run().ok();
    }
    assert!(mine.work().join("new/.ssh/authorized_keys").exists());
    c.down();
}
