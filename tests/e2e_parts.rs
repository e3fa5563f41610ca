//! Commands that make several jobs: of input that arrives slowly, or of a log that an earlier one has left.

use crate::harness::cluster::job_id;
use crate::harness::{Cluster, Done, LONG, Node, check, until};

/// Runs `filch map` in bash. Each value is sent once the task of the one before has printed a line.
fn slowly(node: &Node, values: &str, command: &str) -> Done {
    let line = format!(
        r#": > .out; n=0; for v in {values}; do echo "$v"; n=$((n+1))
            while [ $(wc -l < .out) -lt $n ] && [ ! -e .end ]; do sleep 0.05; done
        done | {{ {command} > .out; code=$?; touch .end; exit $code; }}
        code=$?; rm .end; cat .out; exit $code"#
    );
    node.shell(&line).env("SHELL", "/bin/bash").env("TOKEN", "t").run()
}

#[test]
fn the_header_of_slow_input_is_its_first_line_that_counts() {
    let c = Cluster::start(1);
    let ran = slowly(&c.nodes[0], "'\nn\n1' 2 3", "filch map -k -r --header : echo {n}");
    assert_eq!(ran.ok().text(), "1\n2\n3\n");
    c.down();
}

#[test]
fn values_that_arrive_late_are_checked_as_the_first_ones() {
    let c = Cluster::start(1);
    let node = &c.nodes[0];
    for value in ["a[$(echo ran)]", r"a[${x:=\\044(echo ran)}${x@P}]"] {
        let ran = slowly(node, &format!("1 '{value}'"), "filch map '[[ {} -eq 1 ]]; echo done'");
        assert_eq!(ran.expect(2).tells(&["bash runs the value"]).text(), "done\n");
    }
    node.shell("filch map --dry-run '[[ {} -eq 1 ]]' ::: 'a[$(echo)]'").run().expect(2);
    let ran = slowly(node, "a 'b c' 'd e'", "filch map -- sh -c 'echo {}'").ok();
    assert_eq!(ran.err.matches("as code").count(), 1, "{}", ran.err);
    node.shell("echo echo > a.sh; echo 'echo $TOKEN' | tee b.sh > c.sh").run().ok();
    let ran = slowly(node, "a.sh b.sh c.sh", "filch map sh").ok();
    assert_eq!([ran.err.matches("$TOKEN").count(), ran.err.matches("along").count()], [1, 1]);
    c.down();
}

#[test]
fn later_parts_have_the_sources_and_columns_of_the_first() {
    let c = Cluster::start(1);
    let node = &c.nodes[0];
    let command = "exec 4<&0; echo x | filch map echo :::: - /dev/fd/3 3<&0 <&4";
    assert_eq!(slowly(node, "a b", command).ok().text(), "a x\nb x\n");
    let ran = slowly(node, "a,b,c d,e", "filch map -C , echo {1}-{3}");
    assert_eq!(ran.ok().text(), "a-c\nd-\n");
    slowly(node, "x/a y/a", "filch map -v --results 'res/{/}' echo").ok().tells(&["several tasks"]);
    c.down();
}

#[test]
fn later_parts_do_not_get_the_results_of_earlier_ones() {
    let c = Cluster::start(1);
    let line = r#"mkdir data; : > data/in
        { echo a; until [ -e data/a/out ]; do sleep 0.05; done; echo b; } |
        filch map -k -o 'data/{}/out' 'find data -type f; : > {out}'"#;
    assert_eq!(c.nodes[0].shell(line).run().ok().text(), "data/in\ndata/in\n");
    c.down();
}

#[test]
fn a_value_in_a_log_does_not_become_code() {
    let c = Cluster::start(1);
    let line = r#"export SHELL=/bin/bash; filch map --joblog log '(( {} > 1 ))' ::: '$(echo ran >&2)' 2> /dev/null
        filch map --joblog log --retry-failed"#;
    c.nodes[0].shell(line).run().expect(2).tells(&["--resume-failed"]);
    let line = "filch map --joblog two 'false;# {}' ::: 'a\ntouch ran'; filch map --joblog two --retry-failed";
    c.nodes[0].shell(line).run().expect(2).tells(&["--resume-failed"]);
    c.down();
}

#[test]
fn resume_runs_anew_what_would_get_something_else() {
    let c = Cluster::start(1);
    // The task of the first command ends after that was killed. Then something changes.
    let resumed = |first: &str, change: &str, second: &str| {
        let line = format!(
            r#"top=$(mktemp -d "$PWD/XXXX"); mkdir "$top/w"; cd "$top/w"; echo old > ../t; export GO="$top/go"
            filch data put -q ../t --name t; wait='until [ -e "$GO" ]; do sleep 0.05; done'
            filch map --joblog log {first} & until [ -s log.filch-jobs ]; do sleep 0.05; done
            kill -9 $!; wait $!; touch "$GO"; {change}; filch map --joblog log --resume {second}"#
        );
        c.nodes[0].shell(&line).run().ok().text().lines().last().unwrap_or_default().to_owned()
    };
    let echo = r#""$wait; echo \$X {}" ::: 1"#;
    assert_eq!(resumed(&format!("--env X=a {echo}"), ":", &format!("--env X=b {echo}")), "b 1");
    assert_eq!(resumed(echo, "export X=b", echo), "b 1");
    for (files, change) in [
        (r#""$wait; cat ../t #{}""#, ""),
        (r#"-i ../t "$wait; cat {in} #{}""#, ""),
        (r#"--data t "$wait; cat \$FILCH_DATA/t #{}""#, "; filch data put -q ../t --name t"),
    ] {
        let command = format!("{files} ::: 1");
        assert_eq!(resumed(&command, &format!("echo new > ../t{change}"), &command), "new");
    }
    let index = |array| format!(r#"--array {array} "$wait; echo \$FILCH_INDEX""#);
    assert_eq!(resumed(&index(1), ":", &index(11)), "11");
    c.down();
}

#[test]
fn a_cancel_of_one_part_ends_the_others_and_what_has_finished_is_printed() {
    let c = Cluster::start(2);
    let line = r#"mkfifo values; filch map -k 'sleep {}; echo {}' < values & exec 3> values
        give() { echo $1 >&3; until filch ls | grep -q "part $2"; do sleep 0.05; done; }
        give 600 1; give 601 2; give 0 '3 *succeeded'
        filch cancel $(filch ls | awk '/part 1/ {print $1}') > /dev/null; wait $!"#;
    assert_eq!(c.nodes[0].shell(line).run().expect(3).text(), "0\n");
    let jobs = c.nodes[0].jobs().unwrap();
    assert!(jobs.iter().all(|job| job.state.is_over()), "{jobs:?}");
    let last = jobs.iter().find(|job| job.name.ends_with('3')).unwrap().job.to_string();
    for command in ["wait", "logs", "fetch", "cancel", "retry"] {
        c.filch([command, "-q", &last]).run().tells(&["is only part 3 of an input"]);
    }
    c.filch(["submit", "--after", &last, "true"]).run().ok().tells(&["is only part 3"]);
    c.down();
}

#[test]
fn a_file_that_cannot_be_written_does_not_end_the_input() {
    let c = Cluster::start(1);
    let line =
        "touch a.o; chmod 444 a.o; (echo a; until grep -qs a.o said; do sleep 0.05; done; echo b) |
        filch map -o '{}.o' 'echo {} > {out}' 2> said; echo $?; cat b.o";
    assert_eq!(c.nodes[0].shell(line).run().ok().text(), "4\nb\n");
    c.down();
}

#[test]
fn options_of_the_whole_job_have_no_placeholders() {
    let c = Cluster::start(1);
    for option in ["--worker 'w {%}'", "--output-dir 'r/{}' echo"] {
        let line = format!("filch map {option} ::: a");
        c.nodes[0].shell(&line).run().expect(2).tells(&["has no placeholders"]);
    }
    c.down();
}

#[test]
fn a_later_part_or_a_retry_does_not_replace_what_is_left_of_an_input() {
    let c = Cluster::start(1);
    let node = &c.nodes[0];
    let all = |place: &str| node.shell(&format!("cat {place} | sort -u")).run().ok().text();
    node.shell("mkdir a b all; echo A > a/x; echo B > b/x; echo 'mkdir all; mv $1 all; echo' > m")
        .run()
        .ok();
    let moved = slowly(node, "a/x b/x", "filch map --collect sh m");
    moved.expect(4).tells(&["`all/x` is of"]);
    assert_eq!(all("b/x all/x"), "A\nB\n");

    let script = "echo 'cat $1 >> log; rm $1' > s; echo E > e; echo F > f
        filch run --collect sh s e; filch run --collect sh s f";
    let kept = node.shell(script).run().expect(125);
    let kept =
        kept.tells(&["`log` is of a task that has removed an input", "need none of those files"]);
    assert!(!kept.err.contains("try again"), "it would be in vain: {}", kept.err);
    node.shell("filch run --collect -i log sh s f").run().ok();
    assert_eq!(all("log"), "E\nF\n");
    let more = "filch run --collect 'echo F >> log'; echo G > g; filch run --collect sh s g";
    node.shell(more).run().expect(125);
    let emptied = "echo 'cat $1 >> log2; : > $1' > s; echo H > h; filch run --collect sh s g; filch run --collect sh s h";
    node.shell(emptied).run().expect(125);
    assert_eq!(all("log log2*"), "E\nF\nG\nH\n");
    node.shell("filch run -o all/ 'echo A2 > all/x'; echo A > a/x").run().ok();
    slowly(node, "a/x b/x", "filch map --collect -o all/ 'mv {} all/; echo'").expect(4);
    assert_eq!(all("b/x all/x"), "A\nB\n");

    let draft = "filch run --collect 'echo head > out'
        job=$(filch submit -q --collect \"echo head > out; test -e $PWD/go && echo body >> out\")
        filch wait $job; touch go; filch retry $job";
    node.shell(draft).run().ok();
    assert_eq!(all("out"), "body\nhead\n");

    let added = "echo C > c; echo D > d; echo 0 > sum
        job=$(filch submit -q --collect \"test {} = c -o -e $PWD/ok && cat {} >> sum && rm {}\" ::: c d)
        filch wait $job; touch ok; filch retry $job";
    node.shell(added).run().expect(4).tells(&["`sum` is of another task"]);
    assert_eq!(all("d sum"), "0\nC\nD\n");

    let fetched = "mkdir again; cd again; echo 'cat $1 >> log2; rm $1' > s; echo I > i; echo J > j; job=$(filch submit -q --collect sh s i)
        filch wait $job; rm log2; filch fetch $job; filch run --collect sh s j";
    node.shell(fetched).run().expect(125);
    assert_eq!(all("again/log2 again/j"), "I\nJ\n");
    c.down();
}

#[test]
fn tasks_of_a_retry_do_not_replace_each_other_after_a_restart() {
    let mut c = Cluster::start(1);
    let (ok, go) = (c.path("ok"), c.path("go"));
    let node = &mut c.nodes[0];
    let (ok_path, go_path) = (ok.display(), go.display());
    let task = format!(
        "test -e {ok_path} || exit 1; until test {{}} = a -o -e {go_path}; do sleep 0.05; done; cat {{}} >> all; rm {{}}"
    );
    node.shell("echo A > a; echo B > b").run().ok();
    let first =
        job_id(&node.filch(["submit", "-j1", "--collect", &task, ":::", "a", "b"]).run().ok());
    node.filch(["wait", &first]).run().expect(1);
    std::fs::write(ok, "").unwrap();
    let retry = node.filch(["retry", &first]).start();
    until("the first input is gone", LONG, || {
        check(!node.work().join("a").exists(), "it is there")
    });
    node.filch(["down", "--grace", "0s"]).run().ok();
    node.ended();
    std::fs::write(go, "").unwrap();
    node.restart();
    retry.wait().expect(4).tells(&["both made this file"]);
    assert_eq!(node.shell("cat all b").run().ok().text(), "A\nB\n");
    c.down();
}

#[test]
fn a_retry_leaves_a_file_that_no_later_step_may_replace() {
    let c = Cluster::start(1);
    let (n, ok) = (&c.nodes[0], c.path("ok"));
    let steps = format!(
        "step.first = {{ run = 'echo first > out/note', output = 'out/' }}
        step.last = {{ after = 'first', values = ['1', '2'], output = 'out/', run = 'test {{}} = 1 -o -e {} || exit; echo {{}} > out/log; test {{}} = 1 || echo last > out/note' }}
        step.report = {{ after = 'last', run = 'echo > report', output = 'report' }}",
        ok.display()
    );
    std::fs::write(n.work().join("j.toml"), steps).unwrap();
    let job = job_id(&n.filch(["submit", "j.toml"]).run().ok());
    n.filch(["wait", &job]).run().expect(1);
    std::fs::write(ok, "").unwrap();
    n.filch(["retry", &job]).run().expect(4).tells(&["`out/log` is of another task"]);
    assert_eq!(n.shell("cat out/log out/log.* out/note*").run().ok().text(), "1\n2\nlast\n");
    c.down();
}

#[test]
fn a_file_that_changes_between_two_parts_is_named() {
    let c = Cluster::start(1);
    let line = "echo old > table; : > got
        { echo 1; until test -s got; do sleep 0.05; done; echo new > table; : > more; echo 2; } |
        filch map -q -i '?more' 'cat table # {}' > got; cat got";
    let done = c.nodes[0].shell(line).run().ok();
    assert_eq!(done.text(), "old\nnew\n");
    done.tells(&["`table` has changed while values arrive", "`more` has changed"]);
    c.down();
}

#[test]
fn on_another_node_too_a_retry_leaves_the_file_of_a_task_that_has_succeeded() {
    let c = Cluster::start(2);
    let (owner, other, ok) = (&c.nodes[0], &c.nodes[1], c.path("ok"));
    let task = format!("echo {{}} > out/log; test {{}} = 1 -o -e {}", ok.display());
    let job = job_id(&owner.filch(["submit", "-o", "out/", &task, ":::", "1", "2"]).run().ok());
    owner.filch(["wait", &job]).run();
    other.filch(["fetch", &job]).run();
    std::fs::write(ok, "").unwrap();
    other.filch(["retry", &job]).run().expect(4).tells(&["`out/log` is of another task"]);
    assert_eq!(other.shell("cat out/log out/log.*").run().ok().text(), "1\n2\n");
    c.down();
}
