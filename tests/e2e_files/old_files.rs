//! Results of earlier jobs in the directory of a new one.

use super::transcript;
use crate::harness::cluster::job_id;
use crate::harness::{Cluster, NodeOptions};

#[test]
fn an_old_result_that_the_command_names_is_told_of_also_beside_its_directory() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    transcript(n, &[("mkdir out; touch out/r", "")]);
    for (inputs, is_told) in [("", true), ("-i .", true), ("-i out", false), ("-i out/r", false)] {
        let done = n.shell(&format!("filch run {inputs} -o out/ touch out/r")).run().ok();
        assert_eq!(done.err.contains("`out/r` goes along"), is_told, "{inputs}: {done:?}");
    }
    c.down();
}

/// A step whose files were results is the first of two now: what the first run left is renewed.
#[test]
fn old_files_do_not_lie_beside_new_results() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let conv =
        r#"[step.conv]\nglob = "in/*"\ninput = "{}"\nrun = "cp {} {out}"\noutput = "res-{/}"\n"#;
    let sum = r#"[step.sum]\nneeds = "conv"\nrun = "cat res-* > sum"\noutput = "sum"\n"#;
    let run = "filch wait $(filch submit p.toml)";
    n.shell(&format!("mkdir in; echo v1 > in/a; printf '{conv}' > p.toml; {run}")).run().ok();
    let renewed = n.shell(&format!("echo v2 > in/a; printf '{sum}' >> p.toml; {run}")).run().ok();
    assert!(renewed.err.contains("`res-a` is here, perhaps from an earlier run"), "{renewed:?}");
    assert_eq!(n.shell("cat res-a sum").run().ok().text(), "v2\nv2\n");
    // Files that were not here before stay in the cluster, and so does whatever is not to be kept.
    n.shell(&format!("rm res-a; {run}; ! test -e res-a")).run().ok();
    let never = "sed -i 's/^glob/keep = false\\n&/' p.toml; echo mine > res-a";
    n.shell(&format!("{never}; {run}; test $(cat res-a) = mine")).run().ok();
    // In a directory they stay, which is said.
    let make =
        |name| n.shell(&format!("filch run -o out 'mkdir out; touch out/{name}'")).run().ok();
    assert!(!make("a").err.contains("here already"));
    make("b").tells(&["`out` is here already"]);
    let tells = |line: &str| n.shell(line).run().ok().err.contains("here already");
    for line in
        ["filch run -o 'part-*' 'touch part-$FILCH_JOB'", "filch run -q -o '?log' 'date > log'"]
    {
        assert_eq!([tells(line), tells(line)], [false, true], "{line}");
    }
    // Of whichever task.
    for (output, make) in [("?hit{}", "true"), ("r{}/", "true {out}"), ("p{}_*", "touch p{}_1")] {
        let line = format!("filch map -o '{output}' '{make}' ::: 1 2");
        let old = "mkdir -p r2; touch hit2 r2/old p2_0";
        assert!(tells(&format!("{old}; {line}")), "{line}");
    }
    assert!(tells("filch map -o 'r{}/' 'touch r{}/late; ls r{}' ::: 2 3"), "it goes along");
    let job = job_id(&n.shell("filch submit -o new 'mkdir new; touch new/a'").run().ok());
    let stay = |dir| n.filch(["fetch", &job, dir]).run().ok().err.contains("stay beside");
    assert_eq!([stay("."), stay("empty"), stay("r2")], [false, false, true]);
    let deep = n.shell("mkdir d; touch d/x; filch run -o 'd/**' 'ls d'").run().ok();
    deep.tells(&["`d/**` matches files that go along"]);
    assert!(!tells("filch run -i log -o 'l*' 'date >> log'"), "an input is no old result");
    let plot =
        || n.shell("mkdir -p plots; filch run -o 'plots/*.png' 'date > plots/a.png; ls plots'");
    let tells = || plot().run().ok().err.contains("`plots/*.png` matches files that go along");
    assert_eq!([tells(), tells()], [false, true]);
    std::fs::write(n.work().join("d.toml"), "[step.d]\nrun = 'mkdir out'\noutput = 'out'").unwrap();
    n.shell("filch submit d.toml").run().ok().tells(&["`out` is here already"]);
    // They are no values for the next run.
    let copy = "filch map --glob 'in/**/*' --output-dir in/done -o '{/}.2' 'cp {} {out}'";
    let twice = n.shell(&format!("{copy} && {copy} && ls in/done")).run().ok();
    assert_eq!(twice.text(), "a.2\n");
    // Nor is what is in the directory of a task. Of a shared one nobody knows, which is said.
    let own = "filch map --glob 'g/**/*.txt' -o '{.}.d' 'mkdir {.}.d; cp {} {.}.d; echo {}'";
    let twice = n.shell(&format!("mkdir g; touch g/a.txt; {own} && {own}")).run().ok();
    assert_eq!(twice.text(), "g/a.txt\ng/a.txt\n");
    let shared = "filch map --glob 's/**/*.txt' -o s/out/ 'cp {} s/out/{/.}.x.txt'";
    let twice = n.shell(&format!("mkdir s; touch s/a.txt; {shared} && {shared}")).run().ok();
    assert_eq!(twice.err.matches("`s/out/a.x.txt` gets a task").count(), 1, "{twice:?}");
    // A pattern of inputs does not take what another step makes.
    let steps = "[step.a]\nrun = 'cp raw a.csv'\noutput = 'a.csv'\nkeep = true
        [step.b]\nneeds = 'a'\ninput = '*.csv'\nrun = 'cat *.csv > all'\noutput = 'all'";
    std::fs::write(n.work().join("p.toml"), steps).unwrap();
    let both = format!("echo mine > m.csv; for v in 1 2; do echo $v > raw; {run}; cat all; done");
    assert_eq!(n.shell(&both).run().ok().text(), "1\nmine\n2\nmine\n");
    c.down();
}

#[test]
fn old_results_do_not_go_along() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let twice = |line: &str| format!("{line} > first && {line} > second && cat second");
    let list = |options: &str, values: &str| {
        twice(&format!("filch map -k -o '{{}}.out' {options} 'ls d; echo > {{out}}' {values}"))
    };
    let lines: [&str; 6] = [
        "mkdir -p d/e; touch d/a d/b d/e/f",
        // In a directory that the command names, and in a declared one.
        &list("", "::: d/a d/e/f"),
        &list("-i d", "::: d/a d/b"),
        &list("-i . --glob 'd/?'", ""),
        // A value names an old result.
        "filch map -o '{}.out' 'ls {}; : > {out}' ::: d/a.out",
        // An output that is not written is missing, even if there is an old one.
        "filch map -i d -o '{}.out' true {} ::: d/a; echo $?",
    ];
    let seen = "a\nb\ne\na\nb\ne\n";
    transcript(
        n,
        &lines.into_iter().zip(["", seen, seen, seen, "d/a.out\n", "1\n"]).collect::<Vec<_>>(),
    );
    c.down();
}

/// Starts a job that makes `r.txt` from this text once there is a file of the same name, and waits until it is
/// accepted. What it says goes to `TEXT.said`.
const LATER: &str = r#"later() {
    : > $1.said
    filch map --no-files -o r.txt "until test -e $PWD/go-{}; do sleep 0.05; done; echo {} > r.txt" ::: $1 2> $1.said &
    until grep -q accepted $1.said; do sleep 0.05; done
}
"#;

#[test]
fn what_is_newer_stays_whichever_job_ends_first() {
    let mut c = Cluster::start(1);
    let n = &c.nodes[0];
    let says = |line: &str, want: &str| {
        assert_eq!(n.shell(&format!("{LATER}{line}")).run().ok().text(), want, "{line}");
    };
    // Older files are replaced, also those of the same command.
    says(
        "echo old > r.txt; touch go-1; later 1; wait $!; later 1; wait $!; echo $?; cat r.txt*",
        "0\n1\n",
    );
    // A file that was edited stays until it is given up.
    says(
        "later 2; echo mine > r.txt; touch go-2; wait $!; echo $?; cat r.txt r.txt.filch-*
        again=$(grep -o 'filch fetch --force [0-9a-f]*' 2.said)
        filch fetch ${again##* } > said 2>&1; echo $?; cat r.txt; $again > said 2>&1; cat r.txt; rm r.txt*",
        "4\nmine\n2\n4\nmine\n2\n",
    );
    // So does the file beside it, once it was edited, too.
    says(
        "later 5; echo mine > r.txt; touch go-5; wait $!; again=$(grep -o 'filch fetch --force [0-9a-f]*' 5.said)
        first=$(ls r.txt.filch-*); echo edited > $first
        for n in 1 2; do filch fetch ${again##* } > said 2>&1; echo $?; done; cat r.txt*; rm r.txt*",
        "4\n4\nmine\nedited\n5\n",
    );
    // Of two jobs, the one that was submitted later has the last word.
    let both = "later 3; first=$!; later 4; second=$!";
    says(
        &format!(
            "{both}; touch go-3; wait $first; cat r.txt; touch go-4; wait $second; echo $?; cat r.txt*; rm go-*"
        ),
        "3\n0\n4\n",
    );
    says(
        &format!(
            "{both}; touch go-4; wait $second; touch go-3; wait $first; echo $?; cat r.txt r.txt.filch-*; rm r.txt*"
        ),
        "4\n4\n3\n",
    );
    // A restart in between changes nothing.
    let submit = "filch submit --no-files -o r.txt 'until test -e '$PWD'/go-{}; do sleep 0.05; done; echo {} > r.txt' :::";
    let [older, newer] = [6, 7]
        .map(|value| n.shell(&format!("{submit} {value}")).run().ok().text().trim().to_owned());
    let both = "filch submit -o 'both/' 'test {} = 1 || until test -e '$PWD'/go-7; do sleep 0.05; done; echo {} > both/f' ::: 1 2";
    let both = n.shell(both).run().ok().text().trim().to_owned();
    says(
        &format!(
            "touch go-6; filch wait {older}; cat r.txt; until test -s both/f; do sleep 0.05; done"
        ),
        "6\n",
    );
    n.shell("filch down --grace 0s").run().ok();
    let n = &mut c.nodes[0];
    assert!(n.ended().success());
    n.restart();
    let line = format!(
        "touch go-7; filch wait {newer}; echo $?; cat r.txt*; filch wait {both}; echo $?; cat both/f"
    );
    assert_eq!(n.shell(&line).run().ok().text(), "0\n7\n4\n1\n");
    c.down();
}

#[test]
fn a_link_that_was_there_already_is_of_the_later_job() {
    let c = Cluster::start(1);
    let line = "new() { filch run -q --no-files -o out/ 'ln -s new out/latest'; }; new
        job=$(filch submit -q --no-files -o out/ \"until test -e $PWD/go; do sleep 0.05; done; ln -s old out/latest\")
        new; touch go; filch wait $job 2> said; echo $?; readlink out/latest";
    transcript(&c.nodes[0], &[(line, "4\nnew\n")]);
    c.down();
}

#[test]
fn old_files_in_a_directory_with_a_placeholder_are_told_also_if_all_tasks_share_it() {
    let c = Cluster::start(1);
    let line = "touch a b; for n in 1 2; do
        filch map -o 'o/{2}/' cp {1} o/{2}/ ::: a b ::: x 2>&1 | grep -c '`o/x/`'; done";
    transcript(&c.nodes[0], &[(line, "0\n1\n")]);
    c.down();
}

#[test]
fn an_old_result_that_goes_along_by_its_name_is_told() {
    let c = Cluster::start(1);
    let line = "for how in -oo/ -oo/ '-oo/a*' -oo/a '-oo/ -io/a'; do
        filch run $how 'echo x >>o/a' 2>&1 | grep -c '`o/a` goes along'; done; true";
    transcript(&c.nodes[0], &[(line, "0\n1\n1\n0\n0\n")]);
    c.down();
}

#[test]
fn a_shared_directory_of_outputs_begins_empty_also_if_the_command_names_it() {
    let c = Cluster::start(1);
    let lines = [
        (
            "for n in 1 2; do echo $n | tee a b >c; filch map -o o/ cp {} o/ ::: a b c 2>said && cat o/*; grep -c 'old files stay' said; done",
            "1\n1\n1\n0\n2\n2\n2\n1\n",
        ),
        ("filch run -i o -o o/ ls o; filch map -o {}/ ls ::: o", "a\nb\nc\na\nb\nc\n"),
    ];
    transcript(&c.nodes[0], &lines);
    c.down();
}

#[test]
fn notes_on_a_directory_that_is_input_and_output() {
    let c = Cluster::of(&[NodeOptions::default()]);
    let run = |line: &str| c.nodes[0].shell(line).run().ok();
    run("mkdir d; echo 1 >d/a; filch run -i d -o d 'gzip d/a'").tells(&["stay beside the new"]);
    let done = run("filch run -i '?d/' -o d/ 'ls d'");
    assert!(!done.err.contains("name it as an input"), "{done:?}");
}

#[test]
fn who_appends_to_an_output_hears_that_it_begins_empty() {
    let c = Cluster::start(1);
    let tells = |line: &str| c.nodes[0].shell(line).run().ok().err.contains("`>>` begins with");
    let inner = "run -o other -- sh -c 'echo 1 >> other'";
    for line in [inner, "run -o log 'echo 1 >> log'", "map -o '{}.log' 'echo {} >>{out}' ::: a"] {
        let line = format!("filch {line}");
        assert_eq!([tells(&line), tells(&line)], [false, true], "{line}");
    }
    assert!(!tells("filch run -o log 'true > log; echo 1 >> log'"));
    assert!(!tells("filch run -i log -o log 'echo 2 >> log'"));
    transcript(&c.nodes[0], &[("cat log", "1\n2\n")]);
    c.down();
}

#[test]
fn who_puts_a_file_in_the_way_does_not_choose_the_group_of_the_one_beside_it() {
    if !crate::harness::root("who_puts_a_file_in_the_way_does_not_choose_the_group") {
        return;
    }
    let c = Cluster::start(1);
    let line = "job=$(filch submit -q -o out \"until [ -e $PWD/go ]; do sleep 0.05; done; echo secret > out\")
        echo theirs > out; chown 54321:54321 out; touch go; filch wait $job; stat -c %g out.filch-*";
    assert_eq!(c.nodes[0].shell(line).run().ok().text(), "0\n");
    c.down();
}

#[test]
fn a_file_beside_a_private_one_is_private() {
    let c = Cluster::start(1);
    let line = "umask 022; echo old > out; chmod 600 out
        job=$(filch submit -q -o out \"until test -e $PWD/go; do sleep 0.05; done; echo new > out\")
        touch submitted; until test out -nt submitted; do echo edit >> out; done
        touch go; filch wait $job; stat -c %a out*";
    assert_eq!(c.nodes[0].shell(line).run().text(), "600\n600\n");
    c.down();
}
