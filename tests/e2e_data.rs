//! Named data with versions: files and directories that the cluster keeps, and that jobs read by name.

use rustix::process::Signal;
use serde_json::Value;

use crate::harness::{Cluster, LONG, Node, NodeOptions, check, until};
use crate::scripted::{Scripted, answer};

/// Runs lines of shell as a user would, and compares what they print.
#[track_caller]
fn transcript(node: &Node, lines: &[(&str, &str)]) {
    for (line, want) in lines {
        assert_eq!(node.shell(line).run().ok().text(), *want, "{line}");
    }
}

#[test]
fn a_job_that_a_list_only_calls_data_is_not_written() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let line = "echo 1 > words; filch data put words >&2; filch submit -q -i words -o Makefile 'touch Makefile; : {}' ::: 1";
    let job = n.shell(line).run().ok().text();
    let other: Value = n.get(&format!("/v1/jobs/{}", job.trim())).unwrap();
    let mut list: Value = n.get("/v1/jobs?data=true").unwrap();
    list["jobs"][0]["job"] = job.trim().into();
    let lying = Scripted::new(
        [&list, &other, &other].map(|json| answer("200 OK", &json.to_string())).into(),
    );
    let get = n.filch(["data", "get", "words", "--force"]).env("FILCH_SOCKET", lying.socket());
    get.env("FILCH_RECONNECT", "0s").run().tells(&["no node that answers has `words@1`"]);
    c.down();
}

#[test]
fn a_job_has_the_version_that_was_there_whatever_comes_later() {
    let c = Cluster::start(3);
    let [a, b] = [&c.nodes[0], &c.nodes[1]];
    let put = a.shell("seq 3 > hg38.fa; filch data put hg38.fa --name hg38").run().ok().text();
    assert!(put.starts_with("hg38@1: 6 B, 3 copies ("), "{put}");
    let gate = b.dir.join("gate");
    let line = format!(
        "filch submit --data hg38 --array 1-2 'until [ -e {} ]; do sleep 0.01; done; sum=$(cat $FILCH_DATA/hg38 | wc -l); echo {{}} $sum'",
        gate.display()
    );
    let early = b.shell(&line).run().ok().text();
    transcript(
        a,
        &[
            ("filch data put hg38.fa --name hg38", ""),
            ("seq 4 > hg38.fa; filch data put hg38.fa --name hg38 | cut -d, -f1", "hg38@2: 8 B\n"),
        ],
    );
    std::fs::write(&gate, "").unwrap();
    let early = early.trim();
    transcript(
        b,
        &[
            (&format!("filch wait -k {early}"), "1 3\n2 3\n"),
            ("filch map -k --data hg38 'tail -1 $FILCH_DATA/hg38; echo {}' ::: x", "4\nx\n"),
            ("filch run --data hg38@1 -- sh -c 'tail -1 $FILCH_DATA/hg38'", "3\n"),
            ("filch data log hg38 | awk 'NR > 1 {print $1, $2, $3}'", "hg38 2 8\nhg38 1 6\n"),
            ("filch data ls | wc -l; filch ls | grep -c hg38@; true", "2\n0\n"),
            ("filch data get hg38@1 there >/dev/null; cat there/hg38", "1\n2\n3\n"),
            ("filch data rm hg38@1", "hg38@1 is removed\n"),
        ],
    );
    b.shell("filch run --data hg38@1 -- true")
        .run()
        .refused(2, &["there is no version `hg38@1`", "log hg38"]);
    b.shell("filch run --data hg19 -- true")
        .run()
        .refused(2, &["there are no data `hg19`", "filch data ls"]);
    a.shell("seq 5 > hg38.fa; filch data put hg38.fa --name hg38; filch run --data hg38@2 --data hg38@3 true")
        .run()
        .expect(2)
        .tells(&["only one version"]);
    let collect = "mkdir new; cd new; filch map --collect --data hg38 'echo {} | tee -a $FILCH_DATA/hg38 > made' ::: 1; ls -A";
    transcript(b, &[(collect, "made\n")]);
    a.shell("filch data put hg38.fa --name a/b")
        .run()
        .refused(2, &["`a/b` cannot be the name of data"]);
    c.down();
}

#[test]
fn data_on_a_node_without_slots_are_no_stalled_job() {
    let c = Cluster::of(&[NodeOptions { slots: Some(0), ..Default::default() }]);
    c.nodes[0].shell("echo 1 > ref; filch data put ref; filch submit --array 1-5 true").run().ok();
    until("only the job is stalled", LONG, || {
        let (_, metrics) = crate::harness::http::open(&c.nodes[0].socket, "/metrics").unwrap();
        let text = std::io::read_to_string(metrics).unwrap();
        let has = |end: &str| text.lines().any(|line| line.ends_with(end));
        // The data came first: with their task, there would never be five.
        check(has(r#"state="stalled"} 1"#) && has(r#"state="waiting"} 5"#), &text)
    });
}

#[test]
fn a_directory_stays_until_somebody_removes_it() {
    let c = Cluster::start(2);
    let [a, b] = [&c.nodes[0], &c.nodes[1]];
    transcript(
        a,
        &[
            (
                "mkdir -p ref/sub; echo 1 > ref/sub/x; filch data put ref | cut -d, -f2 | cut -d' ' -f2,3",
                "2 copies\n",
            ),
            ("filch run -- true; filch prune --all 2>/dev/null | grep -c ref; true", "0\n"),
        ],
    );
    transcript(
        b,
        &[
            ("filch map --data ref -o {} 'cp $FILCH_DATA/ref/sub/x {}' ::: y; cat y", "1\n"),
            ("filch data get ref >/dev/null; cat ref/sub/x", "1\n"),
            ("filch data rm ref; filch data ls | wc -l", "ref@1 is removed\n1\n"),
        ],
    );
    c.down();
}

#[test]
fn data_of_a_node_that_runs_no_tasks_can_be_had() {
    let c = Cluster::of(
        &[0, 1].map(|slots| NodeOptions { slots: Some(slots), ..NodeOptions::default() }),
    );
    let put = "mkdir -p ref/sub; echo 1 > ref/sub/x; ln -s sub ref/link; printf '#!/bin/sh\\necho 2' > tool; chmod +x tool
        filch data put ref >/dev/null && filch data put tool >/dev/null";
    transcript(&c.nodes[0], &[(put, "")]);
    let get = "filch data get ref there >/dev/null; filch data get tool there >/dev/null; cat there/ref/link/x; there/tool";
    c.nodes.iter().for_each(|node| transcript(node, &[(get, "1\n2\n")]));
    // A new version replaces what an earlier one has written.
    let again = "echo 3 > ref/sub/x; filch data put ref >/dev/null; filch data get ref there >/dev/null; cat there/ref/sub/x";
    transcript(&c.nodes[0], &[(again, "3\n")]);
    c.down();
}

#[test]
fn each_copy_that_a_put_names_is_one() {
    let mut c = Cluster::of(
        &[0, 0].map(|slots| NodeOptions { slots: Some(slots), ..NodeOptions::default() }),
    );
    let put =
        |copies| format!("filch data put big --copies {copies} | cut -d, -f2 | cut -d' ' -f2");
    transcript(
        &c.nodes[0],
        &[("seq 900000 > big", ""), (&put(1), "1\n"), (&put(2), "2\n"), (&put(2), "")],
    );
    let usual = "filch data put few | cut -d, -f2 | cut -d' ' -f2";
    transcript(
        &c.nodes[0],
        &[
            ("echo > few; filch data put few --copies 1 >/dev/null", ""),
            (usual, "2\n"),
            (usual, ""),
        ],
    );
    c.nodes[0].bash("filch data put <(seq 3) --name x").run().expect(2).tells(&["is a pipe"]);
    transcript(&c.nodes[0], &[("seq 900001 > big", ""), (&put(2), "2\n")]);
    c.nodes.iter_mut().for_each(Node::kill);
    std::fs::remove_file(c.nodes[0].work().join("big")).unwrap();
    c.nodes[0].start();
    c.nodes[0].ready();
    transcript(&c.nodes[0], &[("filch data get big >/dev/null; tail -n 1 big", "900001\n")]);
}

#[test]
fn of_two_versions_that_were_put_at_once_none_is_taken_by_chance() {
    let mut c = Cluster::start(2);
    // A node notes whom it has met without waiting for the disk. That is written with this job at the latest.
    c.nodes[0].shell("filch wait $(filch submit --copies 2 true)").run().ok();
    c.nodes.iter_mut().for_each(Node::kill);
    for here in [0, 1] {
        c.nodes[here].restart();
        let put = c.nodes[here].shell(&format!("echo {here} > x; filch data put x")).run().ok();
        assert!(put.text().starts_with("x@1: "), "{put:?}");
        put.tells(&["did not answer"]);
        let job = c.nodes[here].shell("filch run --data x true").run().ok();
        job.tells(&["taking x@1, which may not be the newest"]);
        // The same content is a new version, too, for the other node may have a later one.
        let again = c.nodes[here].shell("filch data put x; filch data rm x@2").run().ok();
        assert!(again.text().starts_with("x@2: "), "{again:?}");
        c.nodes[here].kill();
    }
    c.nodes.iter_mut().for_each(|node| drop(node.restart()));
    c.meshed();
    let (n, read) = (&c.nodes[0], "filch run --data x -- sh -c 'cat $FILCH_DATA/x'");
    n.shell(read).run().refused(2, &["`x` are 2 versions", "filch data rm"]);
    transcript(n, &[("filch data put x | cut -d: -f1", "x@2\n"), (read, "0\n")]);
    c.down();
}

#[test]
fn a_put_that_fails_adds_no_version() {
    let config = |more: &str| format!("{more}[timing]\nsubmit = \"5s\"\n");
    let small = NodeOptions { config: config("disk = \"100MB\"\n"), ..NodeOptions::default() };
    let c = Cluster::of(&[NodeOptions { config: config(""), ..NodeOptions::default() }, small]);
    let n = &c.nodes[0];
    n.shell("echo 1 > x; filch data put x --copies 1").run().ok();
    let put = n.shell("head -c 110000000 /dev/zero > x; filch data put x --copies 2").run();
    put.expect(4).tells(&["nothing was added", "--copies"]);
    transcript(n, &[("filch run --data x -- sh -c 'cat $FILCH_DATA/x'", "1\n")]);
    c.down();
}

#[test]
fn ctrl_c_twice_cancels_a_submit_that_waits_for_copies() {
    let options = |more: &str| NodeOptions {
        config: format!("{more}[timing]\nsubmit = \"600s\"\n"),
        ..NodeOptions::default()
    };
    let c = Cluster::of(&[options(""), options("disk = \"100MB\"\n")]);
    c.nodes[0].shell("head -c 110000000 /dev/zero > x").run().ok();
    let mut submit = c.filch(["submit", "--copies", "2", "--on", "nowhere", "wc x"]).start();
    for said in ["copies", "Ctrl-C again"] {
        submit.until(said, |_, err| err.contains(said).then_some(()));
        submit.signal(Signal::INT);
    }
    let done = submit.wait().tells(&["cancelling job"]);
    assert_eq!(done.status.code(), None, "only an end by the signal stops a script");
    assert!(c.filch(["ls"]).run().ok().text().contains("cancelled"));
}

#[test]
fn a_put_that_is_interrupted_adds_no_version() {
    let config = |more: &str| format!("{more}[timing]\nsubmit = \"600s\"\n");
    let small = NodeOptions { config: config("disk = \"100MB\"\n"), ..NodeOptions::default() };
    let c = Cluster::of(&[NodeOptions { config: config(""), ..NodeOptions::default() }, small]);
    let n = &c.nodes[0];
    // The second copy of the next version never comes.
    n.shell("echo 1 > x; filch data put x --copies 1; head -c 110000000 /dev/zero > x").run().ok();
    let put = n.filch(["data", "put", "x", "--copies", "2"]).start();
    until("the node has the version", LONG, || {
        let versions = n.filch(["data", "log", "x"]).run().text();
        check(versions.lines().count() == 3, versions)
    });
    put.signal(Signal::INT);
    put.wait().expect(130).tells(&["interrupted"]);
    until("the first version is the newest", LONG, || {
        let versions = n.filch(["data", "log", "x"]).run().text();
        check(versions.lines().count() == 2, versions)
    });
    c.down();
}

#[test]
fn a_put_does_not_rely_on_a_damaged_copy() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    transcript(n, &[("seq 500000 > x; filch data put x >/dev/null", "")]);
    crate::e2e_files::damage(n);
    let again =
        "filch data put x >/dev/null; rm x; filch data get x >/dev/null; seq 500000 | cmp x";
    transcript(n, &[(again, "")]);
    c.down();
}

/// Returns two nodes of which only the first keeps the data `x`.
fn one_keeper() -> Cluster {
    let mut c = Cluster::start(2);
    c.nodes[1].down();
    c.nodes[0].shell("seq 500000 > x; filch data put x --copies 1").run().ok();
    c.nodes[1].restart();
    c.meshed();
    c
}

#[test]
fn a_put_does_not_rely_on_a_copy_that_it_cannot_check() {
    let c = one_keeper();
    crate::e2e_files::damage(&c.nodes[0]);
    transcript(
        &c.nodes[1],
        &[("seq 500000 > x; filch data put x --copies 1 | cut -d: -f1", "x@2\n")],
    );
    c.down();
}

#[test]
fn a_put_waits_for_its_own_node_but_not_for_the_keeper_of_the_version_before() {
    let mut c = one_keeper();
    c.nodes[1].shell("filch run --data x true && echo 2 > x").run().ok();
    c.nodes[0].kill();
    c.nodes[1].kill();
    let put = c.nodes[1].filch(["data", "put", "x", "--copies", "1"]);
    let mut put = put.env("FILCH_RECONNECT", "1h").start();
    put.until("it waits", |_, err| err.contains("waiting up to").then_some(()));
    c.nodes[1].restart();
    put.wait().ok();
    transcript(&c.nodes[1], &[("rm x; filch data get x >/dev/null; cat x", "2\n")]);
}

#[test]
fn commands_wait_for_those_that_may_keep_the_data() {
    let mut c = one_keeper();
    c.nodes[0].kill();
    let get = c.nodes[1].filch(["data", "get", "x"]).env("FILCH_RECONNECT", "0s").run();
    get.expect(4).tells(&["no node that answers has data `x`"]);
    let get = c.nodes[1].shell("filch data get x 2> said > /dev/null; seq 500000 | cmp x").start();
    until("it waits", LONG, || {
        let said = std::fs::read_to_string(c.nodes[1].work().join("said")).unwrap_or_default();
        check(said.contains("n0"), said)
    });
    c.nodes[0].restart();
    get.wait().ok();
    c.down();
}

/// The keeper's file is a pipe until the kill, so the copy cannot end before.
#[test]
fn a_submit_outlasts_a_restart_during_the_copy_of_its_input() {
    for (line, victim) in [("run --data x true", 0), ("retry $job", 0), ("retry $job", 1)] {
        let mut c = Cluster::start(2);
        c.nodes[1].down();
        let (job, ok) = (c.path("job"), c.path("ok"));
        let (job, ok) = (job.display(), ok.display());
        let first = format!(
            "seq 500000 > x; filch data put x --copies 1
            filch submit --copies 1 -i x test -e {ok} > {job}; filch wait $(cat {job}); touch {ok}"
        );
        c.nodes[0].shell(&first).run().ok();
        c.nodes[1].restart();
        c.meshed();
        let file =
            format!("f=$(echo {}/*/*[0-9a-f]); ", c.nodes[0].data().join("blobs/files").display());
        c.nodes[0].shell(&format!("{file} rm $f; mkfifo $f")).run().ok();
        let command = c.nodes[1].shell(&format!("job=$(cat {job}); filch {line}")).start();
        until("the copy has begun", LONG, || {
            let jobs = c.nodes[1].jobs()?;
            check(jobs.iter().any(|job| !job.state.is_over()), jobs)
        });
        c.nodes[victim].kill();
        c.nodes[0].shell(&format!("{file} rm $f; cp x $f")).run().ok();
        c.nodes[victim].restart();
        command.wait().ok();
    }
}

#[test]
fn commands_wait_for_a_keeper_whose_jobs_their_node_has_seen() {
    let mut c = one_keeper();
    let job = c.nodes[0].shell("filch submit --copies 1 --on n0 sleep 600").run().ok().text();
    c.nodes[1].shell(&format!("filch show {job}\nfilch run --data x true")).run().ok();
    c.nodes[0].kill();
    until("it is missed", LONG, || {
        let list = c.nodes[1].shell("filch data ls").run().text();
        check(!list.contains("1/1"), list)
    });
    let listed = c.nodes[1].filch(["ls"]).run().ok().text();
    assert!(!listed.contains("x@1"), "data are no job: {listed}");
    let near = c.nodes[1].shell("filch submit --copies 1 sleep 600").run().ok().text();
    let both = format!("{} {}", job.trim(), near.trim());
    let waiting = [("data", "get x"), ("cancel", &both)].map(|(command, rest)| {
        let started = c.nodes[1].shell(&format!("filch {command} {rest} 2> {command}")).start();
        until("it waits", LONG, || {
            let said = std::fs::read_to_string(c.nodes[1].work().join(command)).unwrap_or_default();
            check(said.contains("n0"), said)
        });
        started
    });
    c.nodes[1].filch(["wait", near.trim()]).run().expect(3);
    c.nodes[0].restart();
    waiting.into_iter().for_each(|command| drop(command.wait().ok()));
    c.down();
}

#[test]
fn a_version_that_an_older_one_overtakes_is_named() {
    let mut c = Cluster::start(2);
    c.nodes[1].down();
    let two = "for n in 1 2; do echo $n > x; filch data put x --copies 1; done; filch data rm x@1";
    c.nodes[0].shell(two).run().ok();
    c.nodes[0].down();
    c.nodes[1].restart();
    c.nodes[1].shell("echo new > x; filch data put x --copies 1").run().ok();
    c.nodes[0].restart();
    c.meshed();
    let job = c.nodes[1].shell("filch run --data x true").run().ok();
    job.tells(&["taking x@2, but x@1 seems to be newer"]);
    c.down();
}

#[test]
fn hidden_files_of_data_come_back_where_they_were_put() {
    let c = Cluster::start(1);
    let line = "mkdir -p in/model; echo 1 > in/model/.keep; filch data put in/model >&2; filch data get model >&2; cat model/.keep";
    transcript(&c.nodes[0], &[(line, "1\n")]);
    c.down();
}

#[test]
fn a_retry_makes_no_second_version_of_the_same_number() {
    let c = Cluster::start(1);
    let line = "echo 1 > x; filch data put x; filch retry $(filch data log x | awk 'NR == 2 { print $NF }')";
    c.nodes[0].shell(line).run().tells(&["is a version of named data", "`filch data put` again"]);
    c.down();
}

#[test]
fn stored_files_that_were_removed_while_no_node_ran_are_fetched_again() {
    let mut c = Cluster::start(2);
    let make = "head -c 3M /dev/urandom";
    let line = format!(
        "{make} > big; filch data put big; job=$(filch submit -o o '{make} > o'); filch wait $job; echo $job"
    );
    let job = c.nodes[0].shell(&line).run().ok().text().lines().last().unwrap().to_owned();
    let find =
        format!("find {} -type f -size +1M", c.nodes[1].data().join("blobs/files").display());
    let has_both = |c: &Cluster| {
        until("the second node has both files", LONG, || {
            let found = c.nodes[0].shell(&find).run().text();
            check(found.lines().count() == 2, found)
        });
    };
    has_both(&c);
    c.nodes[1].down();
    c.nodes[0].shell(&format!("{find} -delete")).run().ok();
    c.nodes[1].restart();
    has_both(&c);
    c.nodes[0].down();
    let read = format!(
        "filch data get big big && filch fetch {job} . && find . -type f | xargs cat | wc -c"
    );
    assert!(c.nodes[1].shell(&read).run().ok().text().ends_with("6291456\n"));
    c.down();
}

#[test]
fn a_keeper_that_has_missed_a_removal_does_not_use_that_version() {
    let mut c = Cluster::start(3);
    for round in 0..4 {
        let put =
            format!("for n in kept removed; do echo $n > x{round}; filch data put x{round}; done");
        c.nodes[0].shell(&put).run().ok();
        c.nodes[2].down();
        c.filch(["data", "rm", &format!("x{round}@2")]).run().ok();
        c.nodes[..2].iter_mut().for_each(crate::harness::Node::down);
        c.nodes[2].restart();
        c.nodes[..2].iter_mut().for_each(crate::harness::Node::start);
        c.nodes[..2].iter_mut().for_each(|n| drop(n.ready()));
        let read = format!("filch run --data x{round} 'cat $FILCH_DATA/x{round}'");
        let done = c.nodes[2].shell(&read).run().ok();
        if done.text() != "kept\n" {
            done.tells(&["may not be the newest"]);
        }
        c.meshed();
    }
    c.down();
}
