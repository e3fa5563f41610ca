//! Tests of full disks: commands are refused with a reason, nodes do not crash (P2), and finished
//! jobs make room.

use rustix::process::Signal;
use serde_json::json;

use crate::harness::cluster::job_id;
use crate::harness::disk::{self, possible};
use crate::harness::{
    Cluster, Cmd, LONG, Node, NodeOptions, check, each, http, tree, until, write_files,
};

/// Returns options for a node with a disk of so many megabytes.
fn small(megabytes: u32) -> NodeOptions {
    NodeOptions { slots: Some(1), disk: Some(megabytes), ..NodeOptions::default() }
}

/// Starts a node with a disk of so many megabytes, or skips the calling test.
fn with_disk(test: &str, megabytes: u32) -> Option<Cluster> {
    possible(test).then(|| Cluster::of(&[small(megabytes)]))
}

#[test]
fn an_input_that_does_not_fit_is_refused() {
    let Some(c) = with_disk("an_input_that_does_not_fit_is_refused", 48) else { return };
    let n = &c.nodes[0];
    write_files(&n.work(), [("big".to_owned(), 64 << 20), ("small".to_owned(), 1000)]);
    n.filch(["run", "-i", "big", "--", "wc", "-c", "big"]).run().expect(125).tells(&["full"]);
    let done = n.filch(["map", "-i", "{}", "--", "wc", "-c", "{in}", ":::", "big"]).run().expect(4);
    assert!(done.err.contains("full"), "{done:?}");
    assert_eq!(n.jobs(), Ok(vec![]), "nothing was sent");
    // The node continues, and the incomplete data does not take up the disk.
    let done = n.filch(["run", "-i", "small", "--", "cat", "small"]).run().ok();
    assert_eq!(done.out.len(), 1000);
    // Long pieces of a stream are sent, because the node does not see this directory.
    std::fs::write(n.work().join("lines"), "1234567\n".repeat(400_000)).unwrap();
    let line = ["map", "-k", "--pipe", "--block", "2M", "-a", "lines", "--", "wc", "-c"];
    assert_eq!(n.filch(line).run().ok().text(), "2097160\n1102840\n");
    c.down();
}

#[test]
fn an_edited_input_without_room_is_no_copy() {
    if !possible("an_edited_input_without_room_is_no_copy") {
        return;
    }
    let idle = NodeOptions { slots: Some(0), ..NodeOptions::default() };
    let c = Cluster::of(&[NodeOptions { slots: Some(0), ..small(32) }, idle]);
    let n = &c.nodes[0];
    n.shell("head -c 40M /dev/urandom > big; filch submit -i big 'wc -c big'").run().ok();
    assert!(n.filch(["ls"]).run().ok().text().contains(" 2/2 "));
    n.shell("echo other > big").run().ok();
    until("one copy is left", LONG, || {
        let shown = n.filch(["ls"]).run().ok().text();
        check(shown.contains(" 1/2 "), shown)
    });
    c.down();
}

#[test]
fn a_disk_without_programs_is_named() {
    if !possible("a_disk_without_programs_is_named") {
        return;
    }
    let mut c = Cluster::prepare(&[small(64)]);
    let data = c.nodes[0].dir.join("data");
    Cmd::new("mount").args(["-o", "remount,noexec"]).arg(data).run().ok();
    c.start_all();
    let n = &c.nodes[0];
    n.shell("printf '#!/bin/sh\\necho hi\\n' > hi.sh; chmod +x hi.sh").run().ok();
    for line in ["filch run ./hi.sh", "filch run './hi.sh; exit $?'", "filch map ./hi.sh ::: 1"] {
        let done = n.shell(line).run();
        assert!(done.code() != 0 && done.err.contains("mounted with `noexec`"), "{done:?}");
    }
    let found = n.filch(["doctor"]).run().expect(1).text();
    assert!(found.contains("mounted with `noexec`"), "{found}");
    c.down();
}

#[test]
fn a_replica_whose_disk_is_full_does_not_stop_the_job() {
    if !possible("a_replica_whose_disk_is_full_does_not_stop_the_job") {
        return;
    }
    // The owner waits for the replica for a multiple of this time. The default is 8 s.
    let config = "[timing]\nlonely_pin = \"1s\"\n".to_owned();
    let one = NodeOptions { slots: Some(1), config: config.clone(), ..NodeOptions::default() };
    // The second node only keeps copies. A task that fills the disk there would fail.
    let keeper = NodeOptions { slots: Some(0), config, ..small(24) };
    let c = Cluster::of(&[one, keeper]);
    // The results have 60 MB, and the second node has room for only a part of them.
    let script = r#"head -c 2000000 /dev/urandom > "$1""#;
    let args =
        ["submit", "--array", "1-30", "-o", "out/{#}", "--", "sh", "-c", script, "_", "{out}"];
    let id = job_id(&c.filch(args).run().ok());
    until("the owner says whom the results wait for", LONG, || {
        let shown = c.filch(["show", &id]).run().ok().out;
        check(String::from_utf8_lossy(&shown).contains("(its disk is full)"), shown)
    });
    let d = c.nodes[0].succeeded(&id, LONG);
    assert_eq!(d.summary.counts.succeeded, 30);
    let out = c.nodes[0].work().join("out");
    until("all files are there", LONG, || {
        let lens: Vec<usize> = tree(&out).values().map(Vec::len).collect();
        check(lens == [2_000_000; 30], lens)
    });
    c.nodes[1].info().expect("the node with the full disk still answers");
    // An orderly shutdown would take long, because the owner would try to deliver what the other
    // node cannot store.
}

#[test]
fn a_disk_without_inodes_is_full() {
    if !possible("a_disk_without_inodes_is_full") {
        return;
    }
    let c = Cluster::of(&[NodeOptions::default(), small(64)]);
    let data = c.nodes[1].data();
    crate::harness::Cmd::new("mount").args(["-o", "remount,nr_inodes=2000"]).arg(&data).run().ok();
    (0..).map(|n| std::fs::write(data.join(format!("ballast{n}")), "")).find(Result::is_err);
    std::fs::write(c.nodes[0].work().join("big"), vec![7; 3_000_000]).unwrap();
    c.filch(["submit", "-i", "big", "wc -c < big"]).run().ok();
    until("others say why it has no copy", LONG, || {
        let nodes = c.filch(["nodes"]).run().ok().text();
        check(nodes.contains("full"), nodes)
    });
}

#[test]
fn a_node_with_a_full_disk_lets_others_answer() {
    if !possible("a_node_with_a_full_disk_lets_others_answer") {
        return;
    }
    let config = "[timing]\nlonely_pin = \"1s\"\n".to_owned();
    let one = NodeOptions { slots: Some(1), config, ..NodeOptions::default() };
    let c = Cluster::of(&[one, NodeOptions { slots: Some(0), ..small(24) }]);
    let (n, full) = (&c.nodes[0], &c.nodes[1]);
    let go = c.path("go").display().to_string();
    let task = format!("until test -e {go}; do sleep 0.05; done; seq {{}} 30000 | tee out/{{}}");
    let id = job_id(&n.filch(["submit", "--array", "1-3", "-o", "out/{}", &task]).run().ok());
    let mut early = full.filch(["wait", "-k", &id]).start();
    early.until("it follows the job", |_, err| err.contains("1 running").then_some(()));
    let mut watcher = full.filch(["watch", &id]).start();
    watcher.until("it watches the job", |out, _| out.contains("0 of 3").then_some(()));
    let ballast = full.data().join("ballast");
    disk::fill(&ballast);
    std::fs::write(&go, "").unwrap();
    n.succeeded(&id, LONG);
    watcher.wait().ok();

    let all = n.filch(["wait", "-k", &id]).run().ok().text();
    assert_eq!(early.wait().ok().text(), all);
    for ask in [&["wait", "-k", &id][..], &["logs", &id], &["logs", &id, "1"]] {
        assert_eq!(full.filch(ask).run().ok().text(), n.filch(ask).run().ok().text(), "{ask:?}");
    }
    for ask in [&["show", &id][..], &["show", &id, "--tasks"], &["explain", &id]] {
        let said = full.filch(ask).run().ok().text();
        assert!(said.contains("succeeded") && !said.contains("running"), "{ask:?}: {said}");
    }
    let unread = job_id(&n.filch(["submit", "echo", "precious"]).run().ok());
    n.succeeded(&unread, LONG);
    full.shell(&format!("filch wait {unread} > /dev/full")).run().tells(&["No space left"]);
    let spared = n.filch(["prune", "--dry-run"]).run().ok().text();
    assert!(spared.contains(&id[..8]) && !spared.contains(&unread[..8]), "{spared}");
    let done = full.filch(["fetch", &id]).run().expect(4);
    done.tells(&["the disk is full", &full.data().display().to_string(), "run the command on n0"]);
    std::fs::remove_file(&ballast).unwrap();
    until("there is room", LONG, || {
        let done = full.filch(["fetch", &id]).run();
        check(done.code() == 0 && tree(&full.work()).len() == 3, &done)
    });
    c.down();
}

#[test]
fn a_submitter_with_a_full_disk_prints_what_others_have() {
    if !possible("a_submitter_with_a_full_disk_prints_what_others_have") {
        return;
    }
    let worker = NodeOptions { slots: Some(6), ..NodeOptions::default() };
    let c = Cluster::of(&[NodeOptions { slots: Some(0), ..small(24) }, worker]);
    let (full, n, go) = (&c.nodes[0], &c.nodes[1], c.path("go"));
    let task = format!("until test -e {}; do sleep 0.05; done; seq {{}} 90000", go.display());
    let id = job_id(&full.filch(["submit", "--array", "1-2", &task]).run().ok());
    let writes = format!("{task} | tee out");
    let with_file = job_id(&full.filch(["submit", "-o", "out", &writes, ":::", "3"]).run().ok());
    let never = format!("{task}; test {{}} = 1 || sleep 1000");
    let half = job_id(&full.filch(["submit", "--array", "1-2", &never]).run().ok());
    let first = format!("{task} > first{{}}");
    let halts =
        ["submit", "--halt", "now,success=1", "-j1", "-o", "first{}", &first, ":::", "4", "5"];
    let halted = job_id(&full.filch(halts).run().ok());
    let mut early = full.filch(["wait", "-k", &id]).start();
    early.until("it follows the job", |_, err| err.contains(" running").then_some(()));
    let ballast = full.data().join("ballast");
    disk::fill(&ballast);
    std::fs::write(&go, "").unwrap();

    let all = n.filch(["wait", "-k", &id]).run().ok().text();
    assert!(early.wait().ok().text() == all);
    for ask in [&["wait", "-k", &id][..], &["logs", &id]] {
        let done = full.filch(ask).run().ok();
        assert!(done.text() == all, "{ask:?}");
        done.tells(&["2 results are not final"]);
    }
    assert_eq!(full.filch(["logs", &id, "0"]).run().ok().text().lines().count(), 90000);
    full.filch(["wait", "--timeout", "0s", &id]).run().ok();
    full.filch(["watch", &id]).run().ok();
    let shown = full.filch(["show", &id]).run().ok().text();
    assert!(shown.contains("2 succeeded; 0 final") && shown.contains("is full"), "{shown}");

    until("a task has ended", LONG, || {
        let printed = n.filch(["logs", &half]).run().ok();
        printed.out.first().copied().ok_or(printed.err)
    });
    full.filch(["cancel", &half]).run().ok();
    assert_eq!(full.filch(["logs", &half]).run().ok().text().lines().count(), 90000);

    let mut quiet = full.filch(["wait", "-q", &with_file]).start();
    quiet.until("it says what it waits for", |_, err| err.contains("is full").then_some(()));
    drop(quiet);

    // Exit 0 of `wait` promises the files.
    let printed = n.filch(["wait", &with_file]).run().ok().out;
    assert!(full.filch(["logs", &with_file]).run().ok().out == printed);
    full.filch(["fetch", "--now", &with_file]).run().ok().tells(&["is full"]);
    for limit in ["0s", "2s"] {
        full.filch(["wait", "--timeout", limit, &with_file]).run().expect(124);
    }
    n.filch(["wait", &halted]).run().ok();
    full.filch(["wait", "--timeout", "0s", &halted]).run().expect(124);
    std::fs::remove_file(&ballast).unwrap();
    full.filch(["wait", &halted]).run().ok();
    assert!(full.work().join("first4").exists());
    full.filch(["wait", &with_file]).run().ok();
    assert!(std::fs::read(full.work().join("out")).unwrap() == printed);
    c.down();
}

#[test]
fn short_results_do_not_stop_a_job_whose_submitter_is_full() {
    if !possible("short_results_do_not_stop_a_job_whose_submitter_is_full") {
        return;
    }
    let c = Cluster::of(&[NodeOptions { slots: Some(0), ..small(24) }, NodeOptions::default()]);
    let (full, n, go) = (&c.nodes[0], &c.nodes[1], c.path("go"));
    // They are kept in the ledger, and are more than its reserve.
    let task =
        format!("until test -e {}; do sleep 0.05; done; seq {{}} 1000 | head -c 950", go.display());
    let id = job_id(&full.filch(["submit", "-j2", "--array", "1-600", &task]).run().ok());
    let ballast = full.data().join("ballast");
    disk::fill(&ballast);
    std::fs::write(&go, "").unwrap();
    let all = n.filch(["wait", "-k", &id]).run().ok().out;
    std::fs::remove_file(&ballast).unwrap();
    assert!(full.filch(["wait", "-k", &id]).run().ok().out == all);
    c.down();
}

#[test]
fn a_result_that_is_too_large_for_the_submitter_holds_up_nothing_else() {
    if !possible("a_result_that_is_too_large_for_the_submitter_holds_up_nothing_else") {
        return;
    }
    let c = Cluster::of(&[NodeOptions { slots: Some(0), ..small(24) }, NodeOptions::default()]);
    let (small, n) = (&c.nodes[0], &c.nodes[1]);
    let task = "test {} = 2 || head -c 30000000 /dev/zero | tr '\\0' x; test {} = 3";
    let id = job_id(&small.filch(["submit", "-j1", "--array", "1-3", task]).run().ok());
    let all = n.filch(["wait", "-k", &id]).run().expect(1).out;
    assert_eq!(all.len(), 60_000_000, "the tasks behind the first one have run");

    let waited = small.filch(["wait", "-k", &id]).run().expect(1);
    assert!(waited.out == all);
    waited.tells(&["not final"]);
    // It knows of one failure, and there are two.
    small.filch(["retry", &id]).run().expect(4).tells(&["do not fit"]);
    let other = small.filch(["map", "sleep 2; echo {}", ":::", "1"]).run().ok();
    assert!(!other.err.contains("disk"), "{}", other.err);
    c.down();
}

#[test]
fn output_through_a_node_that_falls_silent_goes_on() {
    if !possible("output_through_a_node_that_falls_silent_goes_on") {
        return;
    }
    let owner = NodeOptions { slots: Some(0), ..NodeOptions::default() };
    let c =
        Cluster::of(&[owner, NodeOptions::default(), NodeOptions { slots: Some(0), ..small(24) }]);
    let (n, full, go) = (&c.nodes[0], &c.nodes[2], c.path("go"));
    let task = format!("echo one; until test -e {}; do sleep 0.05; done; echo two", go.display());
    let id = job_id(&n.filch(["submit", &task]).run().ok());
    disk::fill(&full.data().join("ballast"));
    until("it knows that it is full", LONG, || {
        let shown = full.filch(["doctor"]).run().text();
        check(shown.contains("it is full"), shown)
    });
    let mut follower = full.filch(["logs", "--follow", &id, "0"]).start();
    follower.until("the first line", |out, _| out.contains("one").then_some(()));
    n.signal(Signal::STOP);
    std::fs::write(go, "").unwrap();
    follower.until("the second line", |out, _| out.contains("two").then_some(()));
    n.signal(Signal::CONT);
    follower.wait().ok();
    c.down();
}

#[test]
fn files_that_a_full_disk_has_cut_are_no_results() {
    let Some(c) = with_disk("files_that_a_full_disk_has_cut_are_no_results", 24) else { return };
    // The script does not look at errors. There is no other node that could run it.
    let script = r#"head -c 32000000 /dev/urandom > "$1"; true"#;
    let done = c.filch(["run", "-o", "out", "--", "sh", "-c", script, "_", "{out}"]).run();
    assert!(done.code() != 0 && done.err.contains("the disk"), "{done:?}");
    assert!(!c.nodes[0].work().join("out").exists());
    c.nodes[0].info().expect("the node still answers");
}

#[test]
fn what_a_task_prints_of_a_file_that_was_cut_is_no_result() {
    let Some(c) = with_disk("what_a_task_prints_of_a_file_that_was_cut_is_no_result", 24) else {
        return;
    };
    // It leaves room for what it prints.
    let line = "head -c 100k /dev/zero > pad; said=$(head -c 60M /dev/zero 2>&1 > x); rm pad; echo $said >&2; wc -c < x";
    let done = c.nodes[0].filch(["run", line]).run().expect(125);
    assert!(done.out.is_empty() && done.err.contains("the disk was full"), "{done:?}");
    c.down();
}

#[test]
fn a_file_that_was_cut_is_no_result_when_there_is_room_again() {
    let name = "a_file_that_was_cut_is_no_result_when_there_is_room_again";
    if !possible(name) {
        return;
    }
    let c = Cluster::of(&[NodeOptions { slots: Some(2), ..small(48) }]);
    let n = &c.nodes[0];
    let at = n.work().display().to_string();
    let submit = |options: &[&str], script: String| {
        let line = ["submit"].into_iter().chain(options.iter().copied());
        job_id(&n.filch(line.chain(["--", "sh", "-c", &script])).run().ok())
    };
    let until = |mark: &str| format!("until [ -e {at}/{mark} ]; do sleep 0.01; done");
    let (full, cut, go) = (until("full"), until("cut"), until("go"));
    // The first task does not look at errors. The second one fills the disk and then makes room.
    let script =
        format!("{full}; head -c 8000000 /dev/zero > out 2>/dev/null; touch {at}/cut; {go}");
    let careless = submit(&["-o", "out"], script);
    let greedy = submit(
        &[],
        format!("head -c 64000000 /dev/zero > big 2>/dev/null; touch {at}/full; {cut}"),
    );
    n.filch(["wait", &greedy]).run().ok();
    std::fs::write(n.work().join("go"), "").unwrap();
    n.filch(["wait", &careless]).run().ok();
    n.filch(["fetch", &careless]).run().ok();
    assert_eq!(std::fs::metadata(n.work().join("out")).unwrap().len(), 8_000_000);
    c.down();
}

#[test]
fn on_a_full_disk_jobs_are_ended_and_deleted_and_the_node_goes_on_when_there_is_room() {
    let Some(c) = with_disk("on_a_full_disk_jobs_are_ended_and_deleted", 24) else { return };
    let n = &c.nodes[0];
    let submit = |script| job_id(&n.filch(["submit", "--", "sh", "-c", script]).run().ok());
    let (old, running) = (submit("echo old"), submit("sleep 1000"));
    n.succeeded(&old, LONG);
    n.runs(1);
    let waiting = submit("echo new");
    let ballast = n.data().join("ballast");
    disk::fill(&ballast);

    for args in [&["run", "--", "true"][..], &["submit", "--", "true"]] {
        let done = n.filch(args).run();
        let (code, data) = (done.code(), n.data());
        assert!([4, 125].contains(&code), "{done:?}");
        assert!(
            done.err.contains("the disk is full") && done.err.contains("filch prune"),
            "{done:?}"
        );
        assert!(done.err.contains(data.to_str().unwrap()), "{done:?}");
    }
    // Who waits learns which disk is full.
    let data = n.data().display().to_string();
    until("the full disk is named", LONG, || {
        let [nodes, explained] =
            [&["nodes"][..], &["explain", &waiting]].map(|a| n.filch(a).run().text());
        let named = explained.contains("1 for room on a disk") && explained.contains(&data);
        check(named && nodes.contains("disk full"), (nodes, explained))
    });
    let done = n.filch(["wait", "--timeout", "2s", &waiting]).run().expect(124);
    assert!(done.err.contains(&data) && done.err.contains("filch prune"), "{done:?}");
    n.filch(["cancel", &running]).run().ok();
    n.filch(["cancel", "--delete", &running, &waiting, &old]).run().ok();
    assert_eq!(n.jobs(), Ok(vec![]));

    std::fs::remove_file(&ballast).unwrap();
    until("it goes on", LONG, || {
        let done = n.filch(["run", "--", "echo", "again"]).run();
        check(done.text() == "again\n", &done)
    });
    c.down();
}

#[test]
fn a_submit_that_is_repeated_on_a_full_disk_gets_the_job_that_runs() {
    let test = "a_submit_that_is_repeated_on_a_full_disk_gets_the_job_that_runs";
    let Some(mut c) = with_disk(test, 24) else { return };
    let submit = |n: &Node, nonce: u8| {
        let spec = r#"{"name":"long","steps":[{"program":{"command":{"argv":["sleep","600"]}}}]}"#;
        let request = format!(r#"{{"spec":{spec},"nonce":"{nonce:032}"}}"#);
        http::post(&n.socket, "/v1/jobs", &request).unwrap()
    };
    let n = &mut c.nodes[0];
    assert!(submit(n, 1).contains("accepted"));
    n.kill();
    disk::fill(&n.data().join("ballast"));
    n.restart();
    let (new, again) = (submit(n, 2), submit(n, 1));
    assert!(new.contains("disk is full") && again.contains("accepted"), "{new}\n{again}");
    n.kill();
}

#[test]
fn a_job_makes_no_room_while_its_submit_may_come_back() {
    let test = "a_job_makes_no_room_while_its_submit_may_come_back";
    let Some(mut c) = with_disk(test, 96) else { return };
    let submit = |n: &Node, nonce: u8| {
        let script = "until test -e \"$0/go\"; do sleep 0.1; done; head -c 20M /dev/urandom >out";
        let program = json!({"command": {"argv": ["sh", "-c", script, n.work()]}});
        let spec = json!({"name": "large", "steps": [{"program": program, "outputs": ["out"]}]});
        let request =
            json!({"spec": spec, "nonce": format!("{nonce:032}"), "deliver_to": n.work()});
        http::post(&n.socket, "/v1/jobs", &request.to_string()).unwrap()
    };
    let n = &mut c.nodes[0];
    assert!(submit(n, 1).contains("accepted"));
    let job = n.jobs().unwrap()[0].job.to_string();
    n.kill();
    n.restart();
    n.shell("touch go").run().ok();
    n.succeeded(&job, LONG);
    until("it is delivered", LONG, || check(n.work().join("out").exists(), "no `out`"));
    disk::fill(&n.data().join("ballast"));
    submit(n, 2);
    let again = submit(n, 1);
    assert!(again.contains(&job), "{again}");
    n.filch(["wait", &job]).run().ok();
    assert_eq!(n.shell("filch run echo room").run().ok().text(), "room\n");
    n.kill();
}

#[test]
fn a_node_starts_on_a_full_disk() {
    let Some(mut c) = with_disk("a_node_starts_on_a_full_disk", 24) else { return };
    let n = &mut c.nodes[0];
    let job = job_id(&n.filch(["submit", "--", "echo", "kept"]).run().ok());
    n.succeeded(&job, LONG);
    let ballast = n.data().join("ballast");
    for _ in 0..3 {
        n.kill();
        disk::fill(&ballast);
        n.restart();
        assert_eq!(n.filch(["wait", &job]).run().ok().text(), "kept\n");
    }
    std::fs::remove_file(&ballast).unwrap();
    until("it takes work again", LONG, || {
        let done = n.filch(["run", "--", "echo", "again"]).run();
        check(done.text() == "again\n", &done)
    });
    c.down();
}

#[test]
fn old_results_that_were_delivered_make_room_for_new_ones() {
    let Some(c) = with_disk("old_results_that_were_delivered_make_room", 40) else { return };
    let n = &c.nodes[0];
    // Nobody has these: they stay.
    let script = "head -c 3000000 /dev/urandom > out";
    let unseen = ["submit", "--array", "1", "--", "sh", "-c", "echo $FILCH_INDEX"];
    let unseen = job_id(&n.filch(unseen).run().ok());
    for round in 0..16 {
        let done = n.filch(["run", "-o", "out", "--", "sh", "-c", script]).run();
        assert_eq!(done.code(), 0, "round {round}: {done:?}");
        assert_eq!(std::fs::metadata(n.work().join("out")).unwrap().len(), 3_000_000);
    }
    let jobs = n.jobs().unwrap();
    assert!(jobs.len() < 17 && jobs.iter().any(|j| j.job.to_string() == unseen), "{jobs:?}");
    n.filch(["ls"]).run().ok().tells(&["old job", "`keep`"]);
    c.down();
}

#[test]
fn old_jobs_make_room_for_a_directory() {
    let Some(c) = with_disk("old_jobs_make_room_for_a_directory", 96) else { return };
    // Also while tasks have their copies, more is free than the tenth for which a node removes jobs by itself.
    let fill = "for i in $(seq 9); do head -c 7000000 /dev/urandom > old; filch run wc -c old || exit; done";
    c.nodes[0].shell(fill).run().ok();
    c.nodes[0]
        .shell("mkdir d; head -c 99M /dev/urandom > d/big; filch data put d")
        .run()
        .expect(4)
        .tells(&["full"]);
    assert_eq!(c.nodes[0].jobs().unwrap().len(), 9, "none is removed in vain");
    c.nodes[0].shell("head -c 38000000 /dev/urandom > d/big; filch data put d").run().ok();
    c.down();
}

#[test]
fn old_jobs_make_room_for_what_a_task_unpacks_packs_or_prints() {
    let test = "old_jobs_make_room_for_what_a_task_unpacks_packs_or_prints";
    let lines = [
        (9, "mkdir d; head -c 18M /dev/urandom > d/big; filch run ls d"),
        (9, "filch run 'head -c 35M /dev/urandom' > printed"),
        // They are less than what is free.
        (4, "filch run -o d 'mkdir d; head -c 36M /dev/urandom > d/big'"),
    ];
    std::thread::scope(|scope| {
        for (old, line) in lines {
            scope.spawn(move || {
                let Some(c) = with_disk(test, 96) else { return };
                let one = "head -c 7M /dev/urandom > old; filch run wc -c old || exit";
                c.nodes[0].shell(&format!("for i in $(seq {old}); do {one}; done")).run().ok();
                c.nodes[0].shell(line).run().ok();
                c.down();
            });
        }
    });
}

#[test]
fn a_quota_holds_and_what_was_used_last_stays() {
    let config = "disk = \"100MB\"\n".to_owned();
    let c = Cluster::of(&[NodeOptions { config, ..NodeOptions::default() }]);
    let n = &c.nodes[0];
    let make = "head -c 28000000 /dev/urandom > out";
    let run =
        |name: &str| n.filch(["run", "--name", name, "-o", "out", "--", "sh", "-c", make]).run();
    for name in ["first", "second", "third"] {
        run(name).ok();
    }
    let left = n.filch(["nodes", "--this", "--json"]).run().ok().json()["disk_free"].as_u64();
    assert!(left < Some(17_000_000), "{left:?}");
    let first = n.jobs().unwrap().into_iter().find(|job| job.name == "first").unwrap();
    n.filch(["wait", &first.job.to_string()]).run().ok();
    run("fourth").ok();
    let names: Vec<String> = n.jobs().unwrap().into_iter().map(|job| job.name).collect();
    assert!(!names.contains(&"second".to_owned()) && names.len() == 3, "{names:?}");
    c.down();
}

#[test]
fn a_full_disk_costs_its_own_copies_only() {
    if !possible("a_full_disk_costs_its_own_copies_only") {
        return;
    }
    let c = Cluster::of(&[small(40), NodeOptions::default(), NodeOptions::default()]);
    let (n, other) = (&c.nodes[0], &c.nodes[1]);
    let script = "head -c 3000000 /dev/urandom > out; echo done";
    for round in 0..16 {
        let done = n.filch(["run", "-o", "out", "--", "sh", "-c", script]).run();
        assert_eq!(done.code(), 0, "round {round}: {done:?}");
    }
    let jobs = other.jobs().unwrap();
    assert_eq!(jobs.len(), 16, "{jobs:?}");
    // Also those that this node keeps no longer can be read here.
    for job in jobs.iter().map(|j| j.job.to_string()) {
        n.filch(["wait", &job]).run().ok();
        assert_eq!(n.filch(["logs", &job]).run().ok().text(), "done\n");
    }
    c.down();
}

#[test]
fn a_full_disk_deletes_no_job_whose_other_keeper_is_away() {
    if !possible("a_full_disk_deletes_no_job_whose_other_keeper_is_away") {
        return;
    }
    let mut c = Cluster::of(&[small(96), NodeOptions::default()]);
    let fetched = |n: &Node, out: &str| {
        let task = format!("head -c 15M /dev/urandom > {out}; echo done");
        let id = job_id(&n.filch(["submit", "-o", out, &task]).run().ok());
        n.filch(["wait", &id]).run().ok();
        id
    };
    let shared = fetched(&c.nodes[0], "shared");
    c.nodes[1].down();
    let n = &c.nodes[0];
    until("it is alone", LONG, || n.sees().and_then(|all| check(all.is_empty(), all)));
    // Only this node keeps the later job, whose turn comes second.
    let alone = fetched(n, "alone");
    disk::fill(&n.data().join("ballast"));
    let has = |id: &str| n.jobs().map(|jobs| jobs.iter().any(|j| j.job.to_string() == id));
    until("it has made room", LONG, || check(!(has(&shared)? && has(&alone)?), "both are there"));
    assert_eq!((has(&shared), has(&alone)), (Ok(true), Ok(false)));
    let data = n.data();
    disk::fill(&data.join("more"));
    c.nodes[1].restart();
    until("it has dropped its copy, now that it can", LONG, || {
        let space = rustix::fs::statvfs(&data).unwrap();
        check(space.f_bavail * space.f_frsize > 10 << 20, space.f_bavail)
    });
    c.nodes[1].filch(["fetch", &shared]).run().ok();
    assert_eq!(std::fs::metadata(c.nodes[1].work().join("shared")).unwrap().len(), 15 << 20);
    c.down();
}

#[test]
fn a_retry_on_a_full_node_names_one_that_keeps_the_job() {
    if !possible("a_retry_on_a_full_node_names_one_that_keeps_the_job") {
        return;
    }
    let c = Cluster::of(&[NodeOptions::default(), NodeOptions { slots: Some(0), ..small(40) }]);
    let job = job_id(&c.filch(["submit", "--copies", "1", "false"]).run().ok());
    c.filch(["wait", &job]).run().expect(1);
    let full = &c.nodes[1];
    disk::fill(&full.data().join("ballast"));
    // It may notice that only now. Whether it waits for n0 shows in the test's time limit.
    let done = full.filch(["retry", &job]).env("FILCH_RECONNECT", "1h").run().expect(4);
    done.tells(&["free some space"]);
    c.down();
}

#[test]
fn an_idle_node_makes_room_and_still_answers_for_a_job_whose_files_it_has_written() {
    if !possible("an_idle_node_makes_room_and_still_answers_for_a_job_whose_files_it_has_written") {
        return;
    }
    let c = Cluster::of(&[NodeOptions { slots: Some(0), ..small(64) }, NodeOptions::default()]);
    let (n, task) = (&c.nodes[0], "head -c 20M /dev/urandom > out; echo done");
    let id = job_id(&n.filch(["submit", "-o", "out", task]).run().ok());
    n.filch(["wait", &id]).run().ok();
    disk::fill(&n.data().join("ballast"));
    until("it has dropped its copy", LONG, || {
        let space = rustix::fs::statvfs(n.data()).unwrap();
        check(space.f_bavail * space.f_frsize > 15 << 20, space.f_bavail)
    });
    disk::fill(&n.data().join("more"));
    assert_eq!(n.filch(["wait", &id]).run().ok().text(), "done\n");
    c.down();
}

#[test]
fn the_oldest_fetched_jobs_go_when_a_node_has_too_many() {
    let few = NodeOptions { config: "keep_jobs = 10\n".into(), ..NodeOptions::default() };
    let c = Cluster::of(&[few.clone(), NodeOptions::default(), few]);
    let [own, many, small] = [&c.nodes[0], &c.nodes[1], &c.nodes[2]];
    let submit =
        |n: &Node, copies| job_id(&n.filch(["submit", "--copies", copies, "echo"]).run().ok());
    let jobs_here = |n: &Node| {
        let metrics =
            std::io::read_to_string(crate::harness::http::open(&n.socket, "/metrics").unwrap().1)
                .unwrap();
        let line = metrics.lines().find(|line| line.contains("table=\"jobs\"")).unwrap().to_owned();
        line.rsplit(' ').next().unwrap().parse::<usize>().unwrap()
    };
    let unseen = submit(own, "1");
    let run = |n: &Node, copies, reader: &Node| {
        let job = submit(n, copies);
        reader.filch(["wait", &job]).run().ok();
        job
    };
    let fetched = Vec::from_iter((0..12).map(|_| run(own, "1", own)));
    until("the node has removed some", LONG, || check(jobs_here(own) <= 10, jobs_here(own)));
    own.filch(["show", &fetched[0]]).run().expect(2).tells(&["deleted"]);
    for job in [&unseen, &fetched[11]] {
        own.filch(["wait", job]).run().ok();
    }
    // Of the jobs of others, only the copy goes, and what was read along.
    let kept =
        Vec::from_iter(["3", "1"].repeat(11).into_iter().map(|copies| run(many, copies, small)));
    until("the node has left some", LONG, || check(jobs_here(small) <= 10, jobs_here(small)));
    for job in &kept[..2] {
        assert_eq!(small.filch(["wait", job]).run().ok().text(), "\n");
    }
    c.down();
}

#[test]
fn finished_jobs_go_by_age_or_when_they_are_told_to() {
    let keeps = NodeOptions { config: "keep = \"2s\"\n".into(), ..NodeOptions::default() };
    let mut c = Cluster::of(&[NodeOptions::default(), keeps]);
    let run = |n: &Node| n.filch(["run", "--", "echo", "hello"]).run().ok();
    let submit = |n: &Node| job_id(&n.filch(["submit", "--", "echo", "unseen"]).run().ok());
    run(&c.nodes[1]);
    let n = &c.nodes[0];
    run(n);
    let unseen = submit(n);
    n.succeeded(&unseen, LONG);
    // The other node's job goes everywhere, those of this one stay.
    until("the old job is gone", LONG, || {
        let jobs = n.jobs()?;
        check(jobs.len() == 2 && jobs.iter().all(|j| j.owner.name == n.name), &jobs)
    });

    n.filch(["prune"]).run().expect(2).tells(&["--yes"]);
    n.filch(["prune", "--older-than", "1h", "--yes"]).run().ok().tells(&["nothing to remove"]);
    let done = n.filch(["prune", "--dry-run"]).run().ok();
    assert!(done.text().lines().count() == 2 && done.err.contains("--all"), "{done:?}");
    assert_eq!(n.jobs().unwrap().len(), 2);
    n.filch(["prune", "--yes"]).run().ok();
    let left: Vec<String> = n.jobs().unwrap().iter().map(|j| j.job.to_string()).collect();
    assert_eq!(left, [unseen]);
    n.filch(["prune", "--all", "--yes"]).run().ok();
    assert_eq!(n.jobs(), Ok(vec![]));

    // Nobody else removes the job of a node that never comes back.
    let orphan = submit(n);
    c.nodes[1].succeeded(&orphan, LONG);
    c.nodes[0].kill();
    until("the job of the lost node is gone", LONG, || {
        let jobs = c.nodes[1].jobs()?;
        check(jobs.is_empty(), &jobs)
    });
}

#[test]
fn results_that_reached_nobody_are_not_fetched() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let long = job_id(&n.shell("filch submit --array 1-3 'seq 200000'").run().ok());
    let file = job_id(&n.shell("filch submit -o model 'touch model; echo 0.93'").run().ok());
    for job in [&long, &file] {
        n.succeeded(job, LONG);
    }
    n.shell(&format!("filch wait {long} | head -n 1")).run().ok();
    n.shell(&format!("filch wait {file} > /dev/full")).run().tells(&["No space left"]);
    n.shell(&format!("filch logs {long} | head -n 1")).run().ok();
    n.shell(&format!("filch logs {file} > /dev/full")).run().tells(&["No space left"]);
    n.filch(["wait", "--json", &long]).run().ok();
    n.shell("filch run echo lost > /dev/full").run().expect(125);
    n.filch(["prune", "--yes"]).run().ok();
    assert_eq!(n.jobs().unwrap().len(), 3);
    for job in [&long, &file] {
        n.filch(["wait", job]).run().ok();
    }
    n.filch(["prune", "--yes"]).run().ok();
    assert_eq!(n.jobs().unwrap().len(), 1);
    c.down();
}

#[test]
fn that_results_were_fetched_outlasts_a_full_disk_and_a_restart() {
    let name = "that_results_were_fetched_outlasts_a_full_disk_and_a_restart";
    let Some(mut c) = with_disk(name, 48) else { return };
    let n = &mut c.nodes[0];
    let job = job_id(&n.shell("filch submit echo once").run().ok());
    n.succeeded(&job, LONG);
    disk::fill(&n.data().join("ballast"));
    assert_eq!(n.filch(["wait", &job]).run().ok().text(), "once\n");
    std::fs::remove_file(n.data().join("ballast")).unwrap();
    n.down();
    n.restart();
    n.filch(["prune", "--yes"]).run().ok();
    assert_eq!(n.jobs(), Ok(vec![]));
    c.down();
}

#[test]
fn results_of_a_cancelled_job_count_as_fetched_only_when_they_are() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let [found, empty] = ["0", "600"].map(|first| {
        let id =
            job_id(&n.filch(["submit", "sleep {}; echo found", ":::", first, "600"]).run().ok());
        until("the short task has ended", LONG, || {
            let counts = n.job(&id)?.summary.counts;
            check(first != "0" || counts.finals == 1, counts)
        });
        n.filch(["cancel", &id]).run().ok();
        id
    });
    let fetched = || {
        let listed = n.filch(["prune", "-n", "--all", "--json"]).run().ok().text();
        let all: Vec<serde_json::Value> =
            listed.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        [&found, &empty].map(|id| all.iter().find(|job| job["job"] == **id)?["fetched"].as_bool())
    };
    until("both have ended", LONG, || check(!fetched().contains(&None), fetched()));
    assert_eq!(fetched(), [Some(false), Some(true)]);
    assert_eq!(n.filch(["wait", &found]).run().expect(3).text(), "found\n");
    until("it counts as fetched", LONG, || check(fetched() == [Some(true); 2], fetched()));
    c.down();
}

#[test]
fn a_prune_spares_what_somebody_may_still_want() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    n.filch(["run", "false"]).run().expect(1);
    let cancelled = job_id(&n.filch(["submit", "sleep 600"]).run().ok());
    n.filch(["cancel", &cancelled]).run().ok();
    n.filch(["wait", &cancelled]).run().expect(3);
    // Its file cannot be written where a directory is.
    std::fs::create_dir(n.work().join("y")).unwrap();
    std::fs::write(n.work().join("y/other"), "").unwrap();
    n.filch(["run", "-o", "y", "echo precious > y"]).run().expect(125).tells(&["not written"]);
    n.filch(["run", "true"]).run().ok();

    let done = n.filch(["prune", "--yes"]).run().ok();
    done.tells(&["1 failed", "1 cancelled", "1 with results that nobody has fetched", "--all"]);
    assert_eq!(n.jobs().unwrap().len(), 3);
    let owed = n.jobs().unwrap().iter().find(|j| j.name.contains("echo")).unwrap().job.to_string();
    std::fs::remove_dir_all(n.work().join("y")).unwrap();
    n.filch(["fetch", &owed]).run().ok();
    assert_eq!(std::fs::read_to_string(n.work().join("y")).unwrap(), "precious\n");
    n.filch(["prune", "--yes"]).run().ok();
    assert_eq!(n.jobs().unwrap().len(), 2);
    c.down();
}

#[test]
fn a_task_that_prints_more_than_the_disk_holds_ends_with_the_reason() {
    let Some(c) = with_disk("a_task_that_prints_more_than_the_disk_holds_ends_with_the_reason", 48)
    else {
        return;
    };
    let n = &c.nodes[0];
    // The second attempt begins when the reason of the first one has been told.
    let go = c.path("go");
    let line = format!(
        "test $FILCH_ATTEMPT = 1 || until test -e {}; do sleep 0.05; done; exec yes",
        go.display()
    );
    let mut run = n.filch(["run", "--", "sh", "-c", &line]).start();
    run.until("it is said while it is tried again", |_, err| err.contains("(try ").then_some(()));
    std::fs::write(&go, "").unwrap();
    let done = run.wait().expect(125);
    assert!(done.out.is_empty() && done.err.contains("the disk is full"), "{done:?}");
    assert_eq!(n.filch(["run", "--", "echo", "on"]).run().ok().text(), "on\n");
    c.down();
}

/// Their list is stored on a thread of the runtime, which must then wait for room.
#[test]
fn calls_on_a_full_disk_get_the_reason() {
    let Some(c) = with_disk("calls_on_a_full_disk_get_the_reason", 24) else { return };
    let n = &c.nodes[0];
    let job = job_id(&n.filch(["submit", "sleep", "600"]).run().ok());
    let job = json!({"nonce": "0".repeat(32), "spec": n.job(&job).unwrap().spec});
    disk::fill(&n.data().join("other"));
    let calls = json!({"list": "AAAA".repeat(5000), "job": job}).to_string();
    let answer = http::post(&n.socket, filch_api::routes::CALLS, &calls).unwrap();
    assert!(answer.contains("full"), "{answer}");
}

#[test]
fn a_call_in_place_that_meets_a_full_disk_runs_once_and_keeps_its_output() {
    let test = "a_call_in_place_that_meets_a_full_disk_runs_once_and_keeps_its_output";
    let Some(c) = with_disk(test, 48) else { return };
    let n = &c.nodes[0];
    let worker = r#"exec 3> "$FILCH_ANSWERS"; echo '{"worker": 1}' >&3; read -r task
        echo >> runs; echo begun; cat /dev/zero > "$TMPDIR/all" 2> /dev/null
        echo '{"task": 0, "ok": false, "error": "No space left on device"}' >&3; read -r end"#;
    std::fs::write(n.work().join("worker.sh"), worker).unwrap();
    let done = n.filch(["map", "--here", "--worker", "sh worker.sh", ":::", "1"]).run().expect(1);
    assert!(done.text().contains("begun") || done.err.contains("begun"), "{done:?}");
    assert_eq!(std::fs::read_to_string(n.work().join("runs")).unwrap(), "\n");
    c.down();
}

#[test]
fn a_worker_that_fails_on_a_full_disk_gets_another_attempt_whatever_it_says() {
    let test = "a_worker_that_fails_on_a_full_disk_gets_another_attempt_whatever_it_says";
    let Some(c) = with_disk(test, 48) else { return };
    for (n, fails) in ["exit 1", r#"echo '{"task":0,"error":"no luck"}' >&3"#].iter().enumerate() {
        let once = c.path(&format!("once{n}"));
        let worker = format!(
            r#"exec 3>$FILCH_ANSWERS; echo '{{"worker":1}}' >&3; read task
            if mkdir {} 2>/dev/null; then cat /dev/zero >big 2>/dev/null; {fails}
            else echo '{{"task":0,"ok":true}}' >&3; fi; read end"#,
            once.display()
        );
        std::fs::write(c.nodes[0].work().join("w.sh"), worker).unwrap();
        c.nodes[0].filch(["map", "-i", "w.sh", "--worker", "sh w.sh", ":::", "1"]).run().ok();
    }
    c.down();
}

#[test]
fn a_worker_that_prints_more_than_the_disk_holds_leaves_it_free() {
    let Some(c) = with_disk("a_worker_that_prints_more_than_the_disk_holds_leaves_it_free", 48)
    else {
        return;
    };
    let n = &c.nodes[0];
    let done = n.filch(["map", "--worker", "yes", ":::", "1"]).run().expect(1);
    assert!(done.err.contains("No space") || done.err.contains("full"), "{done:?}");
    assert_eq!(n.filch(["run", "--", "echo", "on"]).run().ok().text(), "on\n");
    c.down();
}

#[test]
fn what_tasks_print_while_the_disk_is_full_is_not_lost() {
    let Some(c) = with_disk("what_tasks_print_while_the_disk_is_full_is_not_lost", 24) else {
        return;
    };
    let n = &c.nodes[0];
    let fill = "head -c 60000000 /dev/zero >big 2>/dev/null; echo result $1";
    let brief = format!("{fill}; rm big");
    let args = ["map", "-k", "--", "sh", "-c", &brief, "_", ":::", "1", "2", "3", "4"];
    assert_eq!(n.filch(args).run().ok().text(), "result 1\nresult 2\nresult 3\nresult 4\n");
    // Here the disk stays full for as long as the task runs.
    let long = format!("{fill}; exec sleep 1000");
    let done = n.filch(["run", "--", "sh", "-c", &long, "_", "1"]).run().expect(125);
    assert!(done.out.is_empty() && done.err.contains("the disk is full: no room"), "{done:?}");
    assert_eq!(n.filch(["run", "--", "echo", "on"]).run().ok().text(), "on\n");
    c.down();
}

#[test]
fn a_copy_that_does_not_fit_keeps_no_other_tasks_away() {
    if !possible("a_copy_that_does_not_fit_keeps_no_other_tasks_away") {
        return;
    }
    let config = "[timing]\nsubmit = \"3s\"\n".to_owned();
    let c =
        Cluster::of(&[NodeOptions { slots: Some(0), config, ..NodeOptions::default() }, small(24)]);
    let n = &c.nodes[0];
    write_files(&n.work(), [("big".to_owned(), 32 << 20)]);
    // The job stays, and the small node is asked for its copy again and again.
    n.shell("filch submit --copies 2 --on n0 -i big -- true").run().expect(4);
    assert_eq!(n.filch(["run", "--", "echo", "small"]).run().ok().text(), "small\n");
    // It keeps small jobs, and is not called full for them.
    n.shell("filch submit true").run().ok().tells(&["2 copies"]);
    let nodes = n.filch(["nodes"]).run().ok().text();
    assert!(!nodes.contains("full"), "{nodes}");
    // A task that has to run there says what it waits for.
    let job = job_id(&n.shell("filch submit --copies 1 --on n1 -i big -- true").run().ok());
    until("the disk is named", LONG, || {
        let said = n.filch(["explain", &job]).run().ok().text();
        check(said.contains("the disk is full"), said)
    });
    // It cannot submit a job with such an input either, and says why.
    n.shell("filch data put big --copies 1").run().ok();
    c.nodes[1].shell("filch run --data big true").run().expect(125).tells(&["the disk is full"]);
}

#[test]
fn finished_jobs_make_room_for_the_directory_of_a_task() {
    let Some(c) = with_disk("finished_jobs_make_room_for_the_directory_of_a_task", 64) else {
        return;
    };
    let n = &c.nodes[0];
    write_files(&n.work(), [("in".to_owned(), 15 << 20)]);
    for (line, said) in [
        ("filch run -i in -- wc -c in", "15728640 in\n"),
        (
            "filch run -o small 'head -c 30000000 /dev/zero > large && wc -c < large | tee small'",
            "30000000\n",
        ),
    ] {
        n.shell(
            "filch prune --yes; filch map -o {} 'head -c 10000000 /dev/urandom > {}' ::: a b c",
        )
        .run()
        .ok();
        assert_eq!(n.shell(line).run().ok().text(), said);
    }
    c.down();
}

#[test]
fn room_that_is_made_while_a_task_runs_hides_no_write_that_it_has_lost() {
    let name = "room_that_is_made_while_a_task_runs_hides_no_write_that_it_has_lost";
    if !possible(name) {
        return;
    }
    let c = Cluster::of(&[NodeOptions { slots: Some(2), ..small(48) }]);
    let n = &c.nodes[0];
    let old =
        job_id(&n.shell("filch submit -o old 'head -c 25000000 /dev/urandom > old'").run().ok());
    n.succeeded(&old, LONG);
    let (cut, go) = (c.path("cut"), c.path("go"));
    let script = format!(
        "head -c 25000000 /dev/zero > out 2>/dev/null; touch {}; until test -e {}; do sleep 0.01; done",
        cut.display(),
        go.display()
    );
    let run = n.filch(["run", "-o", "out", "--", "sh", "-c", &script]).start();
    until("the write is cut", LONG, || check(cut.exists(), ()));
    n.filch(["cancel", "--delete", &old]).run().ok();
    until("there is room", LONG, || {
        let free = rustix::fs::statvfs(n.data()).unwrap();
        check(free.f_bavail * free.f_frsize > 20_000_000, free.f_bavail)
    });
    std::fs::write(&go, "").unwrap();
    run.wait().ok();
    assert_eq!(std::fs::metadata(n.work().join("out")).unwrap().len(), 25_000_000);
    c.down();
}

#[test]
fn a_cancel_does_not_undo_a_success_that_does_not_fit() {
    if !possible("a_cancel_does_not_undo_a_success_that_does_not_fit") {
        return;
    }
    each(0..2, |canceller: usize| {
        let without_slots = NodeOptions { slots: Some(0), ..small(64) };
        let c = Cluster::of(&[without_slots, NodeOptions::default()]);
        let task = "test {} = 1 || sleep 3600; head -c 90M /dev/urandom > {out}";
        let id = job_id(&c.filch(["submit", "-o", "r{}", task, ":::", "1", "2"]).run().ok());
        until("the result does not fit", LONG, || {
            let shown = c.filch(["show", &id]).run().ok().text();
            check(shown.contains("the disk is full"), shown)
        });
        // A result that is on no disk yet is no success: a cancel may be quicker.
        until("the other node has it", LONG, || {
            let counts = c.nodes[1].job(&id)?.summary.counts;
            check(counts.succeeded == 1, counts)
        });
        c.nodes[canceller].filch(["cancel", &id]).run().ok();
        c.filch(["wait", &id]).run().expect(3);
        let retry = c.filch(["retry", "--detach", &id]).env("FILCH_RECONNECT", "1s").run();
        retry.expect(4).tells(&["all results"]);
        c.down();
    });
}

#[test]
fn results_that_do_not_fit_are_not_taken_for_cancelled() {
    if !possible("results_that_do_not_fit_are_not_taken_for_cancelled") {
        return;
    }
    let without_slots = NodeOptions { slots: Some(0), ..small(64) };
    let mut c =
        Cluster::of(&[without_slots, NodeOptions { slots: Some(1), ..NodeOptions::default() }]);
    let go = c.path("go");
    let task = format!(
        "until test -e {}; do sleep 0.05; done; head -c 90M /dev/urandom > {{out}}",
        go.display()
    );
    let submit = ["submit", "-j1", "--halt", "now,success=1", "-o", "r{}", &task, ":::", "1", "2"];
    let id = job_id(&c.filch(submit).run().ok());
    c.nodes[0].kill();
    std::fs::write(go, "").unwrap();
    c.nodes[1].over(&id, LONG);
    c.nodes[0].restart();
    c.nodes[0].over(&id, LONG);
    c.filch(["retry", &id]).env("FILCH_RECONNECT", "1s").run().expect(4).tells(&["all results"]);
    let mut waits = c.filch(["wait", &id]).start();
    let said = waits.until("it has counted twice", |_, err| {
        (err.matches("2 tasks: ").count() > 1 && err.contains("is full")).then(|| err.to_owned())
    });
    assert!(said.contains("2 tasks: 2 waiting") && !said.contains("cancelled"), "{said}");
    drop(waits);
    c.down();
}

#[test]
fn others_answer_with_an_output_that_is_larger_than_the_disk() {
    if !possible("others_answer_with_an_output_that_is_larger_than_the_disk") {
        return;
    }
    let c = Cluster::of(&[NodeOptions::default(), NodeOptions { slots: Some(0), ..small(24) }]);
    let id = job_id(
        &c.filch(["submit", "--copies", "1", "-o", "o", "head -c 30M /dev/urandom | tee o"])
            .run()
            .ok(),
    );
    for ask in [&["wait", &id][..], &["logs", &id, "0"]] {
        assert_eq!(c.nodes[1].filch(ask).run().ok().out.len(), 30 << 20, "{ask:?}");
    }
    c.nodes[1].filch(["fetch", &id]).run().expect(4).tells(&["the disk is full"]);
}

#[test]
fn a_submitter_that_has_dropped_an_output_prints_it_without_room() {
    if !possible("a_submitter_that_has_dropped_an_output_prints_it_without_room") {
        return;
    }
    let c = Cluster::of(&[NodeOptions { slots: Some(0), ..small(48) }, NodeOptions::default()]);
    let id = job_id(&c.filch(["submit", "head -c 20M /dev/urandom"]).run().ok());
    let all = c.filch(["wait", &id]).run().ok().out;
    // Nobody fetches these, so the first job makes room for them.
    for _ in 0..2 {
        let other = job_id(&c.filch(["submit", "head -c 15M /dev/urandom"]).run().ok());
        c.nodes[0].succeeded(&other, LONG);
    }
    for ask in [&["wait", &id][..], &["logs", &id, "0"]] {
        assert!(c.filch(ask).run().ok().out == all, "{ask:?}");
    }
    // Who keeps it now can remove it.
    let lists = |args: &[&str]| c.nodes[1].filch(args).run().ok().text().contains(&id[..10]);
    until("the keeper would prune it", LONG, || check(lists(&["prune", "-n", "--all"]), "no"));
    assert!(!lists(&["prune", "-n"]));
}

#[test]
fn a_submitter_that_has_dropped_a_job_prints_it_while_its_disk_stays_full() {
    if !possible("a_submitter_that_has_dropped_a_job_prints_it_while_its_disk_stays_full") {
        return;
    }
    let c = Cluster::of(&[NodeOptions { slots: Some(0), ..small(48) }, NodeOptions::default()]);
    let id = job_id(&c.filch(["submit", "head -c 20M /dev/urandom"]).run().ok());
    let all = c.filch(["wait", &id]).run().ok().out;
    for _ in 0..2 {
        let other = job_id(&c.filch(["submit", "head -c 15M /dev/urandom"]).run().ok());
        c.nodes[0].succeeded(&other, LONG);
    }
    disk::fill(&c.nodes[0].data().join("ballast"));
    for ask in ["logs", "logs", "wait"] {
        assert!(c.filch([ask, &id]).run().ok().out == all, "{ask}");
    }
    // A keeper that is away is waited for as long as the own node would be.
    c.nodes[1].signal(Signal::KILL);
    let done = c.filch(["wait", &id]).env("FILCH_RECONNECT", "1s").run().expect(4);
    done.tells(&[&c.nodes[1].name]);
}

#[test]
fn keepers_that_are_too_small_for_the_results_drop_their_part_and_work_again() {
    if !possible("keepers_that_are_too_small_for_the_results_drop_their_part_and_work_again") {
        return;
    }
    each([("1-20", 0), ("1-21", 3)], |(tasks, code)| {
        let config = "[timing]\nlonely_pin = \"1s\"\n".to_owned();
        let large = NodeOptions { slots: Some(2), config, ..NodeOptions::default() };
        let c = Cluster::of(&[large, small(48), small(48)]);
        let task = "test {} -le 20 || sleep 3600; head -c 3M /dev/urandom";
        let id = job_id(
            &c.filch(["submit", "--on", &c.nodes[0].name, "--array", tasks, task]).run().ok(),
        );
        until("twenty have ended", LONG, || {
            let counts = c.nodes[0].job(&id)?.summary.counts;
            check(counts.succeeded == 20, counts)
        });
        if code != 0 {
            c.filch(["cancel", &id]).run().ok();
        }
        until("they count as copies no longer", LONG, || {
            let copies = c.nodes[0].job(&id)?.summary.copies;
            check(copies == 1, copies)
        });
        for n in &c.nodes[1..] {
            until("the room is free", LONG, || {
                let free =
                    rustix::fs::statvfs(n.data()).map(|fs| fs.f_bavail * fs.f_frsize).unwrap();
                check(free > 30 << 20, free)
            });
            c.filch(["run", "--on", &n.name, "true"]).run().ok();
        }
        assert_eq!(c.nodes[1].filch(["wait", &id]).run().expect(code).out.len(), 60 << 20);
        c.down();
    });
}

#[test]
fn a_write_through_a_memory_map_counts_on_a_disk_in_memory() {
    let Some(c) = with_disk("a_write_through_a_memory_map_counts_on_a_disk_in_memory", 2000) else {
        return;
    };
    let n = &c.nodes[0];
    if n.shell("command -v python3").run().code() != 0 {
        return crate::harness::skip("a_write_through_a_memory_map", "python3 is missing");
    }
    std::fs::write(n.work().join("big"), vec![1; 2 << 20]).unwrap();
    let add =
        "import mmap; f = open('big', 'r+b'); m = mmap.mmap(f.fileno(), 0); m[0] += 1; print(m[0])";
    let map = ["map", "-i", "big", "-o", "?none{}", "--", "python3", "-c", add, ":::", "a", "b"];
    assert_eq!(n.filch(map).run().ok().text(), "2\n2\n");
    n.filch(["run", "--collect", "-i", "big", "--", "python3", "-c", add]).run().ok();
    assert_eq!(std::fs::read(n.work().join("big")).unwrap()[0], 2);
    c.down();
}

#[test]
fn what_clients_have_read_of_other_nodes_makes_room() {
    if !possible("what_clients_have_read_of_other_nodes_makes_room") {
        return;
    }
    let c = Cluster::of(&[NodeOptions::default(), small(48)]);
    let (large, n) = (&c.nodes[0].name, &c.nodes[1]);
    for ask in ["logs", "fetch", "wait", "fetch"] {
        let task = "head -c 25M /dev/urandom | tee o";
        let submit = ["submit", "--copies", "1", "--on", large, "-o", "o", task];
        let id = job_id(&c.filch(submit).run().ok());
        c.filch(["wait", &id]).run().ok();
        let _ = std::fs::remove_file(n.work().join("o"));
        n.filch([ask, &id]).run().ok();
    }
    assert_eq!(std::fs::metadata(n.work().join("o")).unwrap().len(), 25 << 20);
    c.down();
}

#[test]
fn results_are_fetched_only_when_the_last_byte_is_printed() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    for ask in ["wait -k", "logs"] {
        let id = job_id(&n.filch(["submit", "seq {} 200000", ":::", "1", "2", "3"]).run().ok());
        n.succeeded(&id, LONG);
        let slowly = format!(
            "filch {ask} {id} | (read first; filch logs {id} >/dev/null; filch prune --yes >&2; wc -l)"
        );
        assert_eq!(n.shell(&slowly).run().ok().text(), "599996\n");
        n.filch(["prune", "--yes"]).run().ok();
        n.filch(["logs", &id]).run().expect(2);
    }
    let slowly =
        "filch run seq 200000 | (read first; filch prune --yes >&2; filch ls | grep -c seq; wc -l)";
    assert_eq!(n.shell(slowly).run().ok().text(), "1\n199999\n");
    c.down();
}

#[test]
fn fetch_writes_more_than_the_data_directory_holds() {
    if !possible("fetch_writes_more_than_the_data_directory_holds") {
        return;
    }
    let c = Cluster::of(&[NodeOptions::default(), small(48)]);
    let (large, n) = (&c.nodes[0], &c.nodes[1]);
    let job = "--copies 1 --array 1-12 -o {}.o 'head -c 7M /dev/urandom >{out}'";
    let id = job_id(&large.shell(&format!("filch submit --on {} {job}", large.name)).run().ok());
    large.filch(["wait", &id]).run().ok();
    n.filch(["fetch", &id]).run().ok();
    let [sent, got] = [large, n].map(|node| node.shell("cksum *.o").run().ok().text().to_owned());
    assert_eq!((got.lines().count(), &got), (12, &sent));
    c.down();
}

#[test]
fn a_stream_that_is_larger_than_the_disk_passes() {
    let Some(c) = with_disk("a_stream_that_is_larger_than_the_disk_passes", 100) else { return };
    let line = "seq 15000000 | filch map -k --pipe 'test {#} = 2 && sleep 5; tr 1 x' | wc -l";
    let done = c.nodes[0].shell(line).run().ok();
    assert_eq!(done.text(), "15000000\n", "{}", done.err);
    c.down();
}

#[test]
fn a_node_runs_tasks_whose_inputs_together_are_larger_than_its_disk() {
    if !possible("a_node_runs_tasks_whose_inputs_together_are_larger_than_its_disk") {
        return;
    }
    let c = Cluster::of(&[NodeOptions { slots: Some(0), ..NodeOptions::default() }, small(48)]);
    write_files(&c.nodes[0].work(), (0..80).map(|i| (format!("{i}.in"), 1 << 20)));
    let done = c.nodes[0].shell("filch map -k cksum ::: *.in").run().ok();
    assert_eq!(done.text(), c.nodes[0].shell("cksum *.in").run().text());
    c.down();
}

#[test]
fn files_that_are_there_need_no_room_in_a_full_working_directory() {
    if !possible("files_that_are_there_need_no_room_in_a_full_working_directory") {
        return;
    }
    let c = Cluster::start(1);
    let lines = r#"mkdir small; mount -t tmpfs -o size=5m small small; trap "umount -l $PWD/small" EXIT; cd small
        filch run -q -o d/ 'for i in 1 2 3 4; do head -c 1500000 /dev/urandom > d/$i; done'; echo $?; ls d"#;
    let done = c.nodes[0].bash(lines).run().ok();
    assert_eq!(done.text(), "125\n1\n2\n3\n");
    assert_eq!(done.err.matches("not written: ").count(), 1, "{done:?}");
    done.tells(&["`d/4`", "1 file could not be written"]);
    c.down();
}

#[test]
fn others_take_the_tasks_of_a_node_whose_disk_blocks_writes() {
    let config = "[timing]\nsubmit = \"2s\"\n".to_owned();
    let stuck = NodeOptions { slots: Some(1), config, ..NodeOptions::default() };
    let mut c = Cluster::of(&[NodeOptions { slots: Some(0), ..NodeOptions::default() }, stuck]);
    // Who opens a named pipe to write waits for a reader.
    let probe = c.nodes[1].data().join("probe");
    Cmd::new("mkfifo").arg(&probe).run().ok();
    let line = r#"filch map 'test $FILCH_NODE != n1 || sleep 600; echo {} $FILCH_NODE' ::: a"#;
    let command = c.nodes[0].shell(line).start();
    until("it is missed", LONG, || c.nodes[0].sees().and_then(|seen| check(seen.is_empty(), seen)));
    c.add(NodeOptions::default()).start();
    assert_eq!(command.wait().ok().text(), "a n2\n");
    std::fs::read(&probe).unwrap();
    c.meshed();
    c.nodes[0].shell("filch run --on n1 true").run().ok();
    c.down();
}

#[test]
fn a_task_that_tells_of_another_full_disk_keeps_its_exit_code_and_its_output() {
    let test = "a_task_that_tells_of_another_full_disk_keeps_its_exit_code_and_its_output";
    let Some(c) = with_disk(test, 2048) else { return };
    let n = &c.nodes[0];
    let task =
        "'echo >> '$PWD'/runs; echo report; echo server: No space left on device >&2; exit 11'";
    let done = n.shell(&format!("filch run {task}")).run().expect(11);
    assert_eq!(done.text(), "report\n");
    assert_eq!(std::fs::read_to_string(n.work().join("runs")).unwrap(), "\n\n\n");
    c.down();
}
