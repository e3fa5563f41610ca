//! Tasks that run in a directory of the user, and work on real files.

use crate::harness::{self, Cluster};

#[test]
fn a_copy_of_a_directory_is_not_the_shared_one() {
    let c = Cluster::start(1);
    // The first task puts the copy into the place of the directory, as another machine would have it.
    let line = "mkdir a; cd a; filch map -q --here true ::: 1; cp -a ../a ../copy
        filch map -j 1 --here 'test {} = 2 || { mv ../a ../was; mv ../copy ../a; }; echo {}' ::: 1 2";
    let done = c.nodes[0].shell(line).run().expect(1).tells(&["does not share it", ".filch-here-"]);
    assert_eq!(done.text(), "1\n");
    c.down();
}

#[test]
fn a_program_without_a_shell_knows_its_directory() {
    let c = Cluster::start(1);
    let line = r#"test "$(filch map --here printenv ::: PWD)" = "$(pwd -P)"
        echo $?; mkdir deep; filch run --wd ./deep -- printenv PWD | grep -c '[^.]/deep$'"#;
    assert_eq!(c.nodes[0].shell(line).run().ok().text(), "0\n1\n");
    c.down();
}

#[test]
fn tasks_that_hold_all_slots_run_tasks_of_their_own() {
    let c = Cluster::start(1);
    let node = &c.nodes[0];
    // The node is where a command looks for it if nothing else is said.
    let line = format!(
        r#"mkdir -p ~/.local/share; ln -s '{}' ~/.local/share/filch
        printf '#!/bin/sh\n"%s" map -k echo "$1" ::: x y\n' "$(command -v filch)" > inner; chmod +x inner
        filch map -k --here ./inner ::: a b c; filch map -k ./inner ::: d; filch ls --json | wc -l"#,
        node.data().display()
    );
    let done = node.shell(&line).run().ok().tells(&["runs in a task", "--socket"]);
    assert_eq!(done.text(), "a x\na y\nb x\nb y\nc x\nc y\nd x\nd y\n2\n");
    for need in ["--on n0", "--gpus 1", "--resource licence=1"] {
        let line = format!("filch run \"$(command -v filch) run {need} true\"");
        node.shell(&line).run().expect(2).tells(&["in a task, whose own node"]);
    }
    c.down();
}

#[test]
fn a_slow_task_has_its_files_for_itself() {
    let c = Cluster::start(2);
    // The last task ends when the same one of a later job has got a second attempt.
    let line = r#"slow() { filch submit -q "$@" --array 1-30 "test \$FILCH_INDEX != 30 || { echo >> '$PWD'/$log; $wait; }"; }
        log=here wait="until test -e '$PWD'/go; do sleep 0.05; done"; job=$(slow --here)
        until test -e here; do sleep 0.05; done
        log=apart wait="until test \$(wc -l < '$PWD'/apart) = 2; do sleep 0.05; done"; filch wait -q $(slow --no-files)
        touch go; filch wait -q $job; wc -l < here"#;
    assert_eq!(c.nodes[0].shell(line).run().ok().text(), "1\n");
    c.down();
}

#[test]
fn no_attempt_builds_on_what_a_failed_one_has_left() {
    let c = Cluster::start(2);
    for place in ["--here", "--wd $PWD"] {
        for fails in ["no-such-program", "false"] {
            let line = format!(
                "rm -f *.out; filch map {place} 'test -e {{}}.out || {fails} > {{}}.out' ::: $(seq 12)"
            );
            c.nodes[0].shell(&line).run().expect(1).tells(&["12 of 12 tasks failed"]);
        }
    }
    c.down();
}

#[test]
fn a_node_on_which_all_tasks_fail_leaves_most_of_them_to_others() {
    let c = Cluster::start(2);
    let line = "filch map --here 'echo {} >> all; test $FILCH_NODE = n0 && sleep 0.02 && echo {}' ::: $(seq 100) | wc -l; wc -l < all";
    let said = c.nodes[0].shell(line).run().text();
    let counts: Vec<u32> = said.lines().map(|n| n.parse().unwrap()).collect();
    assert!(counts[0] > 50 && counts[1] == 100, "{counts:?}");
    c.down();
}

#[test]
fn the_umask_is_that_of_the_user() {
    let c = Cluster::start(1);
    let line = "umask 077; filch run --here touch a; filch run --wd $PWD touch b; filch run --here --umask 027 touch c; stat -c %a a b c";
    assert_eq!(c.nodes[0].shell(line).run().ok().text(), "600\n600\n640\n");
    c.down();
}

#[test]
fn a_mark_that_another_user_has_made_is_none() {
    if !harness::root("a_mark_that_another_user_has_made_is_none") {
        return;
    }
    let c = Cluster::start(1);
    let line = "filch map -j 1 --here 'chown -h 1234 .filch-here-*/*; echo {}' ::: 1 2";
    let done = c.nodes[0].shell(line).run().expect(1).tells(&["does not share it"]);
    assert_eq!(done.text(), "1\n");
    c.down();
}

#[test]
fn a_task_that_has_met_a_full_disk_is_not_run_again() {
    let c = Cluster::start(2);
    let line = "filch run --here 'echo >> runs; echo a: No space left on device >&2; exit 3'; echo $? $(wc -l < runs)";
    assert_eq!(c.nodes[0].shell(line).run().ok().text(), "3 1\n");
    c.down();
}

#[test]
fn files_are_refused_where_tasks_would_not_find_them() {
    let c = Cluster::start(1);
    for options in
        ["--wd /tmp -i {}", "--wd sub --collect", "--wd /tmp --return x", "--here --transfer"]
    {
        let line = format!("touch a; filch map {options} cat ::: a");
        c.nodes[0].shell(&line).run().expect(2).tells(&["starts in another one"]);
    }
    c.nodes[0].shell("filch map --wd ... --transfer cat ::: a").run().ok();
    c.down();
}

#[test]
fn failed_commands_of_a_log_are_not_repeated_without_their_directory() {
    let c = Cluster::start(1);
    for place in ["--here", "--wd $PWD"] {
        let line = format!(
            "rm -f mended made; filch map {place} --joblog log \"test -e $PWD/mended && echo {{}} > made\" ::: 1
            touch mended; filch map --joblog log --retry-failed; echo $?
            filch map {place} --joblog log --retry-failed; cat made; echo log*"
        );
        let done = c.nodes[0].shell(&line).run().ok().tells(&["would not find their files"]);
        assert_eq!(done.text(), "2\n1\nlog\n");
    }
    let mixed =
        "filch map --env X=5 --joblog log false ::: 1 2; filch map --here --joblog +log true ::: 2
        filch map --here --joblog log --retry-failed";
    c.nodes[0].shell(mixed).run().expect(2).tells(&["--resume-failed"]);
    c.down();
}

#[test]
fn a_worker_in_place_is_not_kept_for_the_next_job() {
    let c = Cluster::start(1);
    let line = r#"for word in old new; do
        cat > worker.sh <<END
echo '{"worker":1}' >> \$FILCH_ANSWERS
while read -r task; do
    number=\$(echo "\$task" | sed 's/.*"task":\([0-9]*\).*/\1/')
    printf '{"task":%s,"ok":true,"len":3}\n$word' \$number >> \$FILCH_ANSWERS
done
END
        filch map --wd $PWD --worker "sh $PWD/worker.sh" ::: $(seq 8) | sort -u; done"#;
    assert_eq!(c.nodes[0].shell(line).run().ok().text(), "old\nnew\n");
    // Input that comes slowly makes several jobs.
    let parts = r#"sed -i '1i echo >> starts' worker.sh; : > out
        for n in $(seq 12); do echo $n; until test $(wc -l < out) = $n; do sleep 0.02; done; done |
        filch map --here --worker 'sh worker.sh' > out; test $(wc -l < starts) -le 2"#;
    c.nodes[0].shell(parts).run().ok();
    let retried = r#"cp worker.sh good.sh; sed -i s/true/false/ worker.sh; : > said
        { echo 1; until grep -q failed said; do sleep 0.02; done; echo 2; } | filch map --here --worker 'sh worker.sh' > out 2> said
        cp good.sh worker.sh; filch retry $(filch ls --json | head -1 | cut -d'"' -f4)"#;
    assert_eq!(c.nodes[0].shell(retried).run().ok().text(), "new\n");
    let each = c.nodes[0].shell("filch map --wd {} --worker 'sh worker.sh' ::: a b").run();
    each.expect(2).tells(&["the directory", "starts once for many tasks"]);
    c.down();
}

#[test]
fn a_node_that_lacks_the_program_of_a_worker_leaves_its_tasks_to_others() {
    let c = Cluster::start(2);
    let line = r#"cat > worker.sh <<'END'
test $FILCH_NODE = n1 && { touch tried; exec no-such-program; }
until test -e tried; do sleep 0.05; done
echo '{"worker":1}' >> $FILCH_ANSWERS
while read -r task; do echo "$task" | sed 's/.*"task":\([0-9]*\).*/{"task":\1,"ok":true}/' >> $FILCH_ANSWERS; done
END
        filch map --here --worker 'sh worker.sh' ::: $(seq 40)"#;
    c.nodes[0].shell(line).run().ok();
    c.down();
}
