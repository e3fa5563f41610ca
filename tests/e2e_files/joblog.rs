//! `--joblog` and `--resume` beside files.

use super::transcript;
use crate::harness::{Cluster, LONG, check, until};

#[test]
fn a_log_that_is_resumed_changes_no_file_twice() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let job = "job() { filch map --joblog data/log $1 -i data --collect \"until test -e $PWD/go; do sleep 0.05; done; echo x >> data/{}\" ::: a b; }";
    let cut = "mkdir data; touch data/a data/b; job 2> said & until grep -qs accepted said; do sleep 0.05; done; pkill -P $!; wait $!; touch go";
    n.shell(&format!("{job}; {cut}")).run().ok();
    n.filch(["wait", &n.jobs().unwrap()[0].job.to_string()]).run().ok();
    let again =
        n.shell(&format!("{job}; touch data/README; job --resume; cat data/a data/b")).run();
    assert_eq!(again.ok().tells(&["count all the same"]).text(), "x\nx\n");
    // With another number of slots, tasks would have other values.
    let spread = "filch map -m --joblog shares echo ::: 1; filch map -m --joblog shares --resume echo ::: 2 1";
    n.shell(spread).run().expect(2).tells(&["give -n in place of -m"]);
    c.down();
}

#[test]
fn a_joblog_destroys_nothing_and_waits_for_no_pipe_beside_it() {
    let c = Cluster::start(1);
    let lines = [
        ("(echo old; filch map --joblog /dev/stdout echo ::: a) >all; cut -f1 all", "old\nSeq\na\n1\n"),
        ("echo old >all; filch map -q --joblog /dev/stderr true ::: a 2>>all; cut -f1 all", "old\nSeq\n1\n"),
        ("printf 'a\\nb' >mine; filch map --joblog +mine true ::: a; cut -f1 mine", "a\nb\n1\n"),
        ("mkdir r; mkfifo r/a; filch map --results r/{} echo ::: a 2>&1 | grep -c 'in the way'", "1\n"),
        ("(filch map --joblog /dev/stdout --resume true ::: a; echo $?) | cat", "2\n"),
        (
            "filch map --joblog log true ::: a; mkfifo log.filch-jobs
            for more in '' --resume; do filch map --joblog log $more true ::: a b; echo $?; cut -f1 log; done",
            "2\nSeq\n1\n2\nSeq\n1\n",
        ),
    ];
    transcript(&c.nodes[0], &lines);
    c.down();
}

#[test]
fn no_commands_are_taken_from_a_log_that_a_stranger_has_put_there() {
    if !crate::harness::root("no_commands_are_taken_from_a_log_that_a_stranger_has_put_there") {
        return;
    }
    let c = Cluster::start(1);
    let line = "mkdir -m 1777 tmp; filch map -q --joblog tmp/log false ::: a; chown 54321 tmp/log
        filch map --joblog tmp/log --retry-failed";
    c.nodes[0].shell(line).run().expect(2).tells(&["it belongs to another user"]);
    for how in ["--resume", ""] {
        let line = format!("filch map --joblog tmp/log {how} false ::: a");
        c.nodes[0].shell(&line).run().expect(2).tells(&["it belongs to another user"]);
    }
    let of_team = "mkdir -m 2775 tmp/team; mv tmp/log tmp/team; filch map --joblog tmp/team/log --resume false ::: a";
    assert!(!c.nodes[0].shell(of_team).run().err.contains("another user"));
    let theirs = "chown 54321:54321 tmp/team; filch map --joblog tmp/team/log --resume false ::: a";
    c.nodes[0].shell(theirs).run().expect(2).tells(&["it belongs to another user"]);
    let pipe = "mkfifo tmp/pipe; chown 54321 tmp/pipe; filch map --joblog tmp/pipe true ::: a";
    c.nodes[0].shell(pipe).run().expect(2).tells(&["it belongs to another user"]);
    // Nor does a stranger's file get an output.
    let results = "echo theirs > tmp/a; chown 54321 tmp/a; umask 77
        filch map -q --results 'tmp/{}' echo ::: a; stat -c '%u %a' tmp/a; cat tmp/a";
    assert_eq!(c.nodes[0].shell(results).run().ok().text(), "0 600\na\n");
    c.down();
}

#[test]
fn resume_tells_if_a_number_means_another_index_or_piece() {
    let c = Cluster::start(1);
    let lines = [
        (
            "for all in 5-6 5-7 1-7; do filch map --joblog a --resume --array $all true 2>&1 | grep -o 'task 1 was.*now'; done",
            "task 1 was `true # --array 5` according to a, and is `true # --array 1` now\n",
        ),
        (
            "job() { seq $1 $2 | filch map --joblog p --resume --pipe -n$3 wc 2>&1 | grep -c 'task 1 was'; }
            job 1 2 2; job 1 6 2; job 1 6 2; job 1 6 3; job 2 7 2",
            "0\n0\n0\n1\n1\n",
        ),
        ("seq 2 | filch map --joblog /dev/stdout --pipe false >s; filch map --joblog s --retry-failed; echo $?", "2\n"),
    ];
    transcript(&c.nodes[0], &lines);
    c.down();
}

#[test]
fn one_command_at_a_time_continues_a_log() {
    let c = Cluster::start(1);
    let line =
        "mkfifo values; filch map --joblog log --resume echo <values & exec 3>values; echo a >&3
        until grep -qs 'echo a' log; do sleep 0.1; done
        job() { filch map --joblog ./log --resume echo ::: a b; echo $?; }
        job; kill -9 $!; wait; job";
    transcript(&c.nodes[0], &[(line, "a\n2\nb\n0\n")]);
    c.down();
}

/// Defines `job`, and `cut`, which ends it once it is accepted. Its tasks end after that.
fn interrupted(options: &str, task: &str) -> String {
    format!(
        "go=$PWD/go; job() {{ filch map --joblog log $1 {options} \"until test -e $go; do sleep 0.05; done; {task}\" ::: a; }}
        cut() {{ rm -f $go; job 2> said & until grep -qs accepted said; do sleep 0.05; done; pkill -P $!; wait $!; touch $go; }}"
    )
}

#[test]
fn resume_notices_that_a_directory_has_lost_a_file_or_is_another_one() {
    let c = Cluster::start(1);
    let job = interrupted("-i src", "cat src/*; : {}");
    for (dir, change, says) in [("x", "rm src/2", "1\n"), ("y", "mv src v1; mv v2 src", "3\n")] {
        let files = "mkdir src v2; echo 1 > src/1; echo 2 > src/2; echo 3 > v2/1";
        let line = format!("mkdir {dir}; cd {dir}; {job}; {files}; cut; {change}; job --resume");
        assert_eq!(c.nodes[0].shell(&line).run().ok().tells(&["has changed"]).text(), says);
    }
    c.down();
}

#[test]
fn resume_takes_a_directory_that_the_job_has_made_in_its_input_for_no_change() {
    let c = Cluster::start(1);
    let job = interrupted("-i src -o 'src/{}/'", "mkdir -p src/{}/empty; echo >> $PWD/runs");
    let written = "until test -e src/a/empty; do sleep 0.05; done";
    let line = format!("{job}; mkdir src; touch src/f; cut; {written}; job --resume; wc -l < runs");
    assert_eq!(c.nodes[0].shell(&line).run().ok().text(), "1\n");
    c.down();
}

#[test]
fn resume_says_that_the_files_of_its_job_go_to_another_directory() {
    let c = Cluster::start(1);
    let job = interrupted("-o out", "echo {} > out");
    let line = format!("{job}; mkdir a b; cd a; cut; cp log* ../b; cd ../b; job --resume");
    c.nodes[0].shell(&line).run().expect(4).tells(&["are not written here", "filch fetch"]);
    c.nodes[0].shell(&format!("{job}; cd b; job --resume")).run().ok();
    c.down();
}

#[test]
fn resume_ends_with_1_for_a_failure_in_a_job_that_was_cancelled() {
    let c = Cluster::start(1);
    let job = "job() { filch map -j1 --joblog log $1 \"until test -e $PWD/go{}; do sleep 0.05; done; test {} = b\" ::: a b; }";
    let cut = "job 2> said & until grep -qs accepted said; do sleep 0.05; done; pkill -P $!; wait $!; touch goa";
    let n = &c.nodes[0];
    n.shell(&format!("{job}; {cut}")).run().ok();
    until("a task has failed", LONG, || {
        let jobs = n.jobs()?;
        check(jobs[0].counts.failed == 1, jobs)
    });
    n.filch(["cancel", &n.jobs().unwrap()[0].job.to_string()]).run().ok();
    n.shell(&format!("{job}; touch gob; job --resume")).run().expect(1).tells(&["(a) failed"]);
    c.down();
}
