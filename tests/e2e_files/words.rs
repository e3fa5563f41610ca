//! Words of a command line that are, or are not, files and variables.

use super::transcript;
use crate::harness::{Cluster, NodeOptions};

#[test]
fn a_value_that_a_shell_would_run_is_named() {
    let c = Cluster::start(1);
    let warns = |line: &str| c.nodes[0].shell(line).run().ok().err.contains("\"a;true\" as code");
    assert!(warns("filch map -- sh -c 'echo {}' ::: b 'a;true'"));
    assert!(warns("filch map -- env bash -ec 'echo {}' ::: 'a;true'"));
    assert!(!warns("filch map -- sh -c 'echo $1' _ {} ::: 'a;true'"));
    assert!(warns(r#"filch map "sh -c true; sh -c 'echo {}'" ::: 'a;true'"#));
    assert!(warns(r#"filch map -- sh -c 'exec "$@"' _ sh -c 'echo {}' ::: 'a;true'"#));
    assert!(!warns("filch map -- sh -c 'echo $2' sh -c x{} ::: 'a;true'"));
    assert!(!warns("filch map 'echo {}' ::: 'a;true'"));
    let step = "[step.s]\nvalues = ['a;true']\nrun = ['sh', '-c', 'echo {}']";
    std::fs::write(c.nodes[0].work().join("s.toml"), step).unwrap();
    assert!(warns("filch submit s.toml"));
    c.down();
}

#[test]
fn keywords_of_the_shell_are_no_files() {
    let c = Cluster::start(1);
    let lines = [
        ("touch done do in; filch run 'for i in 1; do for j in 2; do ls; done; done'", ""),
        ("touch done do in; filch run -- sh -c 'for i in 1; do ls; done'", ""),
        ("touch done do in; filch run -- sh -c 'for i in 1; do cat in; ls; done'", "in\n"),
        (
            "filch run ls done; filch run 'if ls done; then :; fi'; filch map ls ::: done",
            "done\ndone\ndone\n",
        ),
    ];
    transcript(&c.nodes[0], &lines);
    c.down();
}

#[test]
fn variables_go_along_from_sums_and_whatever_their_names_and_bytes() {
    let c = Cluster::start(1);
    let lines = [
        ("SEED=1000 filch map -k 'echo $((SEED+{}))' ::: 1 2", "1001\n1002\n"),
        ("echo 'echo $((2*N)) $TERMS' >s.sh; N=4 TERMS=x filch run sh s.sh", "8 x\n"),
        (r#"L=$(printf 'caf\351') filch run 'printf %s "$L" | wc -c'"#, "4\n"),
    ];
    transcript(&c.nodes[0], &lines);
    c.down();
}

#[test]
fn nothing_happens_to_data_and_tasks_that_were_not_named() {
    let c = Cluster::start(1);
    let lines = [
        ("echo 1 >q; filch data put q >&2; rm q; filch data rm q@; echo $?", "2\n"),
        ("mkdir w; cd w; filch run --data q -o '**' 'echo >x' && ls -A", "x\n"),
        ("filch cancel $(filch submit true):9 2>&1 | grep -c 'no such task'", "1\n"),
    ];
    transcript(&c.nodes[0], &lines);
    c.down();
}

#[test]
fn a_dot_as_a_command_is_no_directory() {
    let c = Cluster::of(&[NodeOptions::default()]);
    let line = "echo A=1 >env.sh; touch other; filch run '. ./env.sh; echo $A; ls'";
    assert_eq!(c.nodes[0].shell(line).run().ok().text(), "1\nenv.sh\n");
    let all = c.nodes[0].shell("filch run 'ls $(echo -1) .'").run().ok();
    assert_eq!(all.text(), "env.sh\nother\n");
}

#[test]
fn an_argument_of_run_that_looks_like_an_operator_is_an_argument() {
    let c = Cluster::start(1);
    let line = "printf '>a\\nAC\\n>b\\n' > reads.fa; filch run grep -c '>' reads.fa";
    transcript(&c.nodes[0], &[(line, "2\n")]);
    c.down();
}

#[test]
fn advice_repeats_a_command_with_a_name_that_is_no_utf8() {
    let c = Cluster::start(1);
    let line = r"name=$'caf\xe9'; echo hi > $name; echo $name > $name.list; filch map 'cat {}; touch log' :::: $name.list";
    let done = c.nodes[0].bash(line).run().ok();
    assert_eq!(done.text(), "hi\n");
    done.tells(&["`log`", "filch map --"]);
    c.down();
}

#[test]
fn values_begin_and_end_ranges_of_bash() {
    let c = Cluster::start(1);
    let line = "SHELL=$BASH filch map 'echo {{1}..{2}} {1..{2}}' ::: 2 ::: 4";
    assert_eq!(c.nodes[0].bash(line).run().ok().text(), "2 3 4 1 2 3 4\n");
    c.down();
}

#[test]
fn an_option_that_names_a_file_gets_its_bytes_or_refuses_them() {
    let c = Cluster::start(1);
    let lines = r#"x=$'\xe9'; filch keygen key$x; filch map -q --joblog log$x true ::: 1
        filch map -q --joblog +log$x true ::: 2; wc -l < log$x
        job=$(filch submit -q -o 'o{}' 'touch o{}' ::: 1); filch wait -q $job
        filch fetch $job to$x; echo $?; filch map --output-dir to$x -o o 'touch o' ::: 1; echo $?
        filch data put key$x; echo $?; LC_ALL=C ls -b | grep -v filch-"#;
    let done = c.nodes[0].bash(lines).run().ok();
    assert_eq!(done.text(), "3\n2\n2\n2\nkey\\351\nlog\\351\no1\n");
    assert_eq!(done.err.matches("is not UTF-8").count(), 3, "{done:?}");
    c.down();
}

#[test]
fn a_variable_names_the_file_that_it_has_in_the_task() {
    let c = Cluster::start(1);
    transcript(
        &c.nodes[0],
        &[
            ("echo 1 > log; filch run --env L=log --collect 'echo 2 >> $L'; cat log", "1\n2\n"),
            ("touch private ref; REF=private filch run --env REF=ref 'ls; : $REF'", "ref\n"),
            ("echo a > a.txt; filch map --env F={}.txt 'cat $F; : {}' ::: a", "a\n"),
        ],
    );
    c.down();
}

#[test]
fn dots_behind_a_link_give_no_task_the_wrong_file() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    n.shell("mkdir -p r/v2 v3; echo new > r/conf; echo old > conf; touch r/v2/n v3/n; ln -s r/v2 now; ln -s v3 near").run().ok();
    for line in [
        "filch run 'cat now/n; cmp conf now/../conf'",
        "filch run --collect 'cat now/n; echo >> now/../log'",
        "filch map cat now/n conf ::: now/../conf",
        "mkdir now/sub; filch run --collect 'cat now/n conf; rm now//sub/./../../conf'",
    ] {
        n.shell(line).run().refused(2, &["behind a symbolic link"]);
    }
    let fine = "filch run cat near/n near/../conf; filch map -i {} cat {in} ::: now/../conf
        mkdir p; mv r now p; filch run -i p cat p/now/../conf";
    assert_eq!(n.shell(fine).run().ok().text(), "old\nnew\nnew\n");
    c.down();
}
