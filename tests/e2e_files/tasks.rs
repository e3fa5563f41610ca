//! What a task finds in its directory, and what it leaves to the next one.

use super::transcript;
use crate::harness;
use crate::harness::{Cluster, NodeOptions};

#[test]
fn a_worker_in_another_language_does_task_after_task() {
    if std::process::Command::new("node").arg("--version").output().is_err() {
        return harness::skip("a_worker_in_another_language", "needs node (JavaScript)");
    }
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let example = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/workers/square.js");
    std::fs::copy(example, n.work().join("square.js")).unwrap();
    let map = "filch map -k --worker 'node square.js' -i square.js :::";
    assert_eq!(n.shell(&format!("{map} 1 2 3")).run().ok().text(), "1\n4\n9\n");
    assert_eq!(n.shell(&map.replace(":::", "--array 4-5")).run().ok().text(), "16\n25\n");
    let kept = format!("{} 3; cat r/1/3/stdout", map.replace("-k", "--results r"));
    assert_eq!(n.shell(&kept).run().ok().text(), "9");
    let failed = n.shell(&format!("{map} 2 x")).run().expect(1);
    assert!(failed.text() == "4\n" && failed.err.contains("x is no number"), "{failed:?}");
    c.down();
}

#[test]
fn a_worker_finds_the_files_of_all_earlier_tasks_also_in_a_retry() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let worker = r#"exec > "$FILCH_ANSWERS"; echo '{"worker": 1}'
        while read -r line; do
            dir=$(echo "$line" | sed 's/.*"dir": *"\([^"]*\)".*/\1/'); cat "$dir"/part/* > "$dir/all"
            echo "$line" | sed 's/.*\("task": *[0-9]*\).*/{\1, "ok": true}/'
        done"#;
    let steps = format!(
        "[step.part]\narray = '1-3'\nrun = 'test {{}} != 2 -o -e {}/go && echo {{}} > {{out}}'\noutput = 'part/{{}}'
        [step.all]\nneeds = 'part'\nworker = 'sh w.sh'\ninput = 'w.sh'\noutput = 'all'",
        n.work().display()
    );
    std::fs::write(n.work().join("w.sh"), worker).unwrap();
    std::fs::write(n.work().join("j.toml"), steps).unwrap();
    let line =
        "job=$(filch submit -q j.toml); filch wait -q $job; touch go; filch retry $job; cat all";
    transcript(n, &[(line, "1\n2\n3\n")]);
    c.down();
}

#[test]
fn tasks_run_here_while_values_still_come() {
    let c = Cluster::start(2);
    let n = &c.nodes[0];
    let slow = "(echo a; until [ -e a.seen ]; do sleep 0.02; done; echo b) |
        filch map -k --here 'touch {}.seen; echo {#} {}'";
    assert_eq!(n.shell(slow).run().ok().text(), "1 a\n2 b\n");
    c.down();
}

#[test]
fn what_a_task_leaves_does_not_keep_its_slot() {
    let c = Cluster::of(&[NodeOptions { slots: Some(1), ..NodeOptions::default() }]);
    transcript(
        &c.nodes[0],
        &[
            (r#"filch run -o out/ 'mkfifo "$PWD.tar"; echo x > out/x'; cat out/x"#, "x\n"),
            (
                r#"filch run 'mkdir "$PWD.tar"'; filch run -o out/ 'echo z > out/x'; cat out/x"#,
                "z\n",
            ),
            // One more byte than the disk has, or the file system does not allow so many.
            (
                r#"filch run -o out/ 'truncate -s $(($(stat -f -c "%b * %S" .) + 1)) out/y' 2> said; echo $(($? > 0)); ls out"#,
                "1\nx\n",
            ),
        ],
    );
    c.down();
}

#[test]
fn a_worker_has_its_own_inputs_beside_those_of_its_tasks() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let worker = r#"cfg=$(cat cfg); exec > $FILCH_ANSWERS; echo '{"worker":1}'
        while read -r line; do
            task=$(echo "$line" | sed 's/.*"task":\([0-9]*\).*/\1/')
            set -- $(echo "$line" | sed 's/.*"args":\[\([^]]*\)\].*/\1/; s/[",]/ /g')
            echo $cfg $(cat $2) >> $1; echo '{"task":'$task',"ok":true,"file":"a"}'
        done"#;
    std::fs::write(n.work().join("w.sh"), worker).unwrap();
    for cfg in ["old", "new"] {
        let line = format!(
            "seq 9000 > a; echo {cfg} > cfg; filch map -q --collect -i {{}} -i cfg -i w.sh --worker 'sh w.sh' {{in1}} {{in2}} ::: a > said && cmp a said && tail -n 1 a"
        );
        transcript(n, &[(&line, &format!("{cfg} {cfg}\n"))]);
    }
    c.down();
}

#[test]
fn a_job_finds_nothing_that_another_one_has_written_above_its_directory() {
    let c = Cluster::of(&[NodeOptions { slots: Some(1), ..NodeOptions::default() }]);
    let line = "filch run 'test -e ../cache && echo old; echo new | tee ../cache'";
    transcript(&c.nodes[0], &[(line, "new\n"), (line, "new\n")]);
    c.down();
}

#[test]
fn writers_in_the_background_are_found_whatever_their_name_and_descent() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let script = "printf '#!/bin/sh\\nsleep .5; echo late' > обработка.sh; chmod +x *.sh";
    let nested = "filch map -q --array 1-40 -o 'n{}' '( ( (sleep .05; echo) & ) & ) >{out} &'";
    transcript(
        n,
        &[
            (
                &format!("{script}; filch run -q -o o './обработка.sh >o & sleep .1'; cat o"),
                "late\n",
            ),
            (&format!("{nested}; cat n* | wc -l"), "40\n"),
        ],
    );
    let cut = n.filch(["run", "--here", "exec >log 2>&1; sleep 600 &"]).run();
    cut.ok().tells(&["log` open for writing: it is ended"]);
    c.down();
}

#[test]
fn what_a_task_does_to_its_stdout_does_not_reach_the_next_one() {
    let c = Cluster::of(&[NodeOptions { slots: Some(1), ..NodeOptions::default() }]);
    let line = "filch run -q 'flock -n /dev/stdout stat -Lc %a /dev/stdout; chmod 400 /dev/stdout; flock 1'";
    transcript(&c.nodes[0], &[(line, "600\n"), (line, "600\n")]);
    c.down();
}
