//! Declared files that come back, and where they are written.

use std::os::unix::fs::MetadataExt;

use super::transcript;
use crate::harness::cluster::job_id;
use crate::harness::{Cluster, NodeOptions, tree};

#[test]
fn directories_patterns_and_what_may_be_missing_come_back() {
    let c = Cluster::start(2);
    let n = &c.nodes[0];
    let work = n.work();
    transcript(
        n,
        &[
            (
                "filch run -o out 'mkdir -p out/d/empty; echo 1 > out/d/f; ln -s d/f out/l; chmod 600 out/d/f' && cat out/l",
                "1\n",
            ),
            (
                "filch map -o results/ 'echo {} > results/{}.txt' ::: a b c && cat results/*",
                "a\nb\nc\n",
            ),
            (
                "filch map -o 'plots/*.png' 'echo {} > plots/{}.png; touch plots/{}.tmp' ::: x y && ls plots",
                "x.png\ny.png\n",
            ),
            (
                "filch run -o '?log.txt' -o '?*.gz' -o done -- touch done && ls log.txt done 2>&1 | tail -1",
                "done\n",
            ),
            // A second run finds what the first one left.
            ("filch run -o out 'mkdir -p out/d; echo 2 > out/d/f' && cat out/d/f", "2\n"),
        ],
    );
    assert!(work.join("out/d/empty").is_dir());
    assert_eq!(std::fs::metadata(work.join("out/d/f")).unwrap().mode() & 0o777, 0o600);
    n.shell("filch run -o '*.png' -- true").run().expect(1).tells(&["*.png"]);
    let leads_out = n.shell("filch run -o d 'mkdir d; ln -s /etc/passwd d/x'").run().expect(1);
    let why = "`d/x` is a link that leads out of the task's directory, to `/etc/passwd`";
    assert!(leads_out.err.contains(why) && !work.join("d").exists(), "{leads_out:?}");

    // Two tasks that make one file of a shared directory: one is there, and it is said.
    let clash =
        n.shell("filch map -o shared/ 'echo {} > shared/f; echo same > shared/g' ::: 1 2").run();
    assert_ne!(clash.code(), 0, "{clash:?}");
    assert!(clash.err.contains("`shared/f`") && clash.err.contains("tasks"), "{clash:?}");
    // Writing them again would end in the same way.
    assert!(clash.err.contains("$PARALLEL_SEQ") && !clash.err.contains("filch fetch"), "{clash:?}");
    assert_eq!(tree(&work.join("shared")).len(), 2);
    let refused = n.shell("filch map -o shared 'mkdir shared' ::: 1 2").run().expect(2);
    assert!(refused.err.contains("ends with a `/`"), "{refused:?}");
    c.down();
}

#[test]
fn files_that_nobody_asked_for_are_said_once() {
    let c = Cluster::start(2);
    let n = &c.nodes[0];
    for name in ["a", "b", "c", "d"] {
        std::fs::write(n.work().join(name), name).unwrap();
    }
    // Nothing is left of these tasks: a script must not go on and remove the files.
    let told = n.shell("filch map -i {} -- gzip -k {} ::: a b c d").run().expect(4);
    assert_eq!(told.err.matches("here nothing has changed").count(), 1, "{told:?}");
    // Files that -i names have other places with `--here`.
    let fixed = "filch map --collect -i '{}' -- gzip -k '{}' ::: a b c";
    assert!(told.err.contains(fixed), "{told:?}");
    n.shell("filch map -o {}.gz -i {} -- gzip -k {} ::: a b c d").run().ok();
    assert!(n.work().join("d.gz").exists());
    for line in [
        "filch map 'echo {} > res_{}' ::: 1",
        "filch map 'mkdir -p out; sort {} > out/{}' ::: a b",
        "filch map -v 'echo {} > res_{}' ::: 1",
        "filch --json map 'echo {} > res_{}' ::: 1",
        // The first task leaves nothing that looks like a result.
        "filch map -j 1 'test {} = 1 && touch scratch || echo {} > res_{}' ::: 1 2",
    ] {
        n.shell(line).run().expect(4).tells(&["here nothing has changed. This "]);
    }
    for line in [
        "'echo {} | tee res_{}' ::: 1",
        "--json 'echo {} | tee res_{}' ::: 1",
        "'touch scratch; test {} = a' ::: a",
    ] {
        n.shell(&format!("filch map {line}")).run().ok().tells(&["nothing has changed"]);
    }
    let objects = n.shell("filch --json map -v echo ::: 1").run().ok();
    assert!(objects.text().lines().all(|line| line.starts_with('{')), "{objects:?}");
    let quiet = n.shell("filch map -i {} -- cat {} ::: a b c d").run().ok();
    assert!(!quiet.err.contains("nothing has changed"), "{quiet:?}");
    c.down();
}

#[test]
fn results_says_when_two_tasks_have_one_path() {
    let c = Cluster::start(1);
    let line = |values| {
        format!(
            "filch map --results 'r/{{/}}' echo ::: {values} 2>&1 | grep -c 'several tasks have the path'; true"
        )
    };
    transcript(&c.nodes[0], &[(&line("x/a y/a z/a"), "1\n"), (&line("x/a x/a x/b"), "0\n")]);
    for (values, told) in
        [("a ./a", "1\n"), ("a a.err", "1\n"), ("a.seq a", "1\n"), ("a.seq a.err", "0\n")]
    {
        transcript(&c.nodes[0], &[(&line(values).replace("{/}'", "{}' -k"), told)]);
    }
    c.down();
}

#[test]
fn nothing_writes_through_a_directory_that_another_user_has_made_again() {
    let c = Cluster::start(1);
    let run = c.nodes[0].work().join("run");
    let script = r#"mkdir -p run/out private
        job=$(filch submit -q --output-dir run/out -o 'f{}' "test {} = 1 -o -e $PWD/go && echo > {out}" ::: 1 2)
        filch wait -q $job; touch go; rm -r run/out; ln -s ../private run/out; echo $job"#;
    let job = c.nodes[0].shell(script).run().ok().text();
    if std::os::unix::fs::chown(run, Some(54_321), None).is_ok() {
        let job = job.trim();
        for again in [&["retry", job][..], &["fetch", job, "run/out"]] {
            c.nodes[0].filch(again).run().expect(2).tells(&["another user (54321)"]);
        }
        c.nodes[0].filch(["fetch", job, "other"]).run().ok();
        assert_eq!(c.nodes[0].shell("find private other -type f").run().text(), "other/f1\n");
    } else {
        crate::harness::skip(
            "nothing_writes_through_a_directory_that_another_user_has_made_again",
            "it needs root",
        );
    }
    c.down();
}

#[test]
fn a_large_output_stays_in_the_others_that_have_it() {
    let c = Cluster::start(1);
    let both = "filch run -q --no-files -o best -o ckpt/ -o '*.csv' -o r.csv 'seq 9000 | tee r.csv > ckpt/2; ln -s ckpt/2 best'
        cmp best ckpt/2 && cmp best r.csv";
    let input =
        "seq 9000 > a; filch run -q --collect -o b 'ln -s a b'; seq 9000 | cmp a && cmp a b";
    let unwritten =
        "mkdir a.gz; filch run -q --collect -o a.gz 'gzip a' 2> said; echo $?; seq 9000 | cmp a";
    let small = "filch run -q -o s $(seq -f '-o l%g' 6) 'seq 1000 > s; for n in $(seq 6); do ln -s s l$n; done'; seq 1000 | cmp l6";
    transcript(&c.nodes[0], &[(both, ""), (input, ""), (unwritten, "125\n"), (small, "")]);
    c.down();
}

#[test]
fn a_file_with_the_longest_name_gets_one_beside_it() {
    let c = Cluster::start(1);
    let line = r#"n=$(printf 'ä%.0s' $(seq 127)); echo mine > $n
        filch run -q --no-files --collect 'echo new > $(printf "ä%.0s" $(seq 127))' 2> /dev/null; cat $n ää*.filch-*"#;
    transcript(&c.nodes[0], &[(line, "mine\nnew\n")]);
    c.down();
}

#[test]
fn no_output_replaces_a_named_pipe() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let named = "mkdir out; mkfifo out/p; filch run -o out/p 'echo x > out/p'";
    n.shell(named).run().tells(&["`out/p` is a named pipe"]);
    n.shell("filch map -o out/ 'echo {} > out/p' ::: x").run().expect(4).tells(&["named pipe"]);
    transcript(n, &[("test -p out/p && cat out/p.filch-*", "x\n")]);
    n.shell("filch fetch --force $(filch ls | awk 'NR == 2 { print $1 }')").run().expect(0);
    transcript(n, &[("test -f out/p && cat out/p", "x\n")]);
    c.down();
}

#[test]
fn no_output_replaces_a_link_that_no_job_has_made() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    transcript(n, &[("echo old > far; mkdir out; ln -s ../far out/x; ln -s far x", "")]);
    for line in
        ["filch map -o out/ 'echo {} > out/x' ::: a", "filch map --collect 'echo {} > x' ::: b"]
    {
        n.shell(line).run().expect(4).tells(&["is a symbolic link"]);
    }
    transcript(
        n,
        &[
            ("filch run -i out/ -o out/ 'echo 1 > out/new' && readlink out/x", "../far\n"),
            ("cat out/x x out/x.filch-* x.filch-*", "old\nold\na\nb\n"),
            (
                "filch run --collect 'echo 1 > f; ln -s f own'; filch run --collect 'echo 2 > own'; cat f own",
                "1\n2\n",
            ),
        ],
    );
    c.down();
}

#[test]
fn a_job_that_has_halted_has_its_files_or_says_why_not() {
    let c = Cluster::start(2);
    let job = "filch map -q -j1 --halt now,success=1";
    let large =
        format!("{job} -o 'r{{}}' 'head -c 30M /dev/urandom > {{out}}' ::: 1 2 3 && wc -c < r1");
    let blocked = format!(
        "mkdir -p s/1; {job} -o 's/{{}}' 'echo > {{out}}' ::: 1 2 3 2> said; echo $?; grep -c 'not written' said"
    );
    // The log may lack results that come later, so it keeps their job.
    let resumed = "touch a b c; job() { filch map -q -j1 --joblog log $1 --collect \"test {} != b -o -e $PWD/go && echo x >> {}\" ::: a b c; }
        job '--halt now,fail=1'; wc -l < log.filch-jobs; touch go; job --resume; echo $?; job --resume-failed; cat a b c; echo log*";
    let in_vain = format!("{job} gzip ::: a b c; echo $?");
    let lines = [
        (&*large, "31457280\n"),
        (&*blocked, "4\n1\n"),
        (resumed, "1\n0\nx\nx\nx\nlog\n"),
        (&*in_vain, "4\n"),
    ];
    transcript(&c.nodes[0], &lines);
    c.down();
}

#[test]
fn a_sparse_file_in_a_directory_comes_back_sparse() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    n.shell("filch run -o d 'mkdir d; echo x > d/s; truncate -s 20M d/s'").run().ok();
    let back = std::fs::metadata(n.work().join("d/s")).unwrap();
    assert!(back.len() == 20 << 20 && back.blocks() < 2048, "{back:?}");
}

#[test]
fn a_sparse_file_on_stdin_is_kept_sparse() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let line = format!(
        "truncate -s 20M s; echo x >> s; truncate -s 40M s; [ \"$(filch run cksum < s)\" = \"$(cksum < s)\" ] && du -sk {}/blobs",
        n.data().display()
    );
    let kept = n.shell(&line).run().ok().text();
    assert!(kept.split('\t').next().unwrap().parse::<u32>().unwrap() < 20_000, "{kept}");
}

/// Half of a disk takes minutes to read, even as a hole.
#[test]
fn a_cancel_frees_a_slot_that_reads_long_outputs() {
    let c = Cluster::of(&[NodeOptions { slots: Some(1), ..NodeOptions::default() }]);
    let disk = filch_disk::space(&c.nodes[0].data()).unwrap().total;
    for output in ["d/", "d/hole"] {
        let script = format!(
            "rm -f pid; job=$(filch submit -q -o {output} \"mkdir -p d; truncate -s {} d/hole; echo \\$\\$ > $PWD/pid\")
            until [ -s pid ] && ! kill -0 $(cat pid) 2>/dev/null; do sleep 0.05; done
            filch cancel $job >&2; filch run echo free",
            disk / 2
        );
        assert_eq!(c.nodes[0].shell(&script).run().ok().text(), "free\n");
    }
    c.down();
}

#[test]
fn a_command_says_that_it_may_not_write_so_long_a_file() {
    let c = Cluster::start(1);
    let done = c.nodes[0].shell("ulimit -f 100; seq 1000000 | filch run --stdin wc -l").run();
    done.expect(125).tells(&["too large", "ulimit -f"]);
}

#[test]
fn files_go_where_a_link_led_at_the_submit_and_only_once() {
    let mut c = Cluster::start(1);
    let script = format!(
        "set -e; mkdir r1 r2; ln -s r1 latest
        job=$(filch submit -j1 --output-dir latest -o 'o{{}}' 'until test -e {0}; do sleep 0.05; done; echo > {{out}}' ::: 1 2 3)
        ln -sfn r2 latest; touch {0}; filch wait $job; mv r1 monday; echo */*",
        c.path("go").display()
    );
    assert_eq!(c.nodes[0].shell(&script).run().ok().text(), "monday/o1 monday/o2 monday/o3\n");
    c.nodes[0].down();
    std::fs::create_dir(c.nodes[0].work().join("r1")).unwrap();
    c.nodes[0].restart();
    let job = c.nodes[0].jobs().unwrap()[0].job.to_string();
    c.filch(["wait", &job]).run().ok();
    assert_eq!(std::fs::read_dir(c.nodes[0].work().join("r1")).unwrap().count(), 0);
    c.down();
}

#[test]
fn a_link_of_another_user_leads_only_to_what_that_user_owns() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let links = "mkdir mine theirs; ln -s mine bad; ln -s theirs good; ln -s bad own; chown -h 54321 bad good theirs";
    if n.shell(links).run().code() != 0 {
        let test = "a_link_of_another_user_leads_only_to_what_that_user_owns";
        return crate::harness::skip(test, "it needs root");
    }
    let job =
        job_id(&n.filch(["submit", "--output-dir", "good", "-o", "f", "echo > f"]).run().ok());
    n.filch(["wait", &job]).run().ok();
    let fetch = format!("fetch {job} own");
    for line in [
        &fetch,
        "run --output-dir bad -o f 'echo > f'",
        "map --results 'bad/{}' echo ::: f",
        "map --joblog bad/log echo ::: f",
    ] {
        n.shell(&format!("filch {line}")).run().tells(&["link of another user"]);
    }
    assert_eq!(n.shell("find mine theirs -type f").run().text(), "theirs/f\n");
    c.down();
}

#[test]
fn a_fetch_makes_up_for_files_that_could_not_be_written() {
    let c = Cluster::of(&[NodeOptions::default()]);
    let n = &c.nodes[0];
    let in_the_way = n.work().join("out/sub");
    std::fs::create_dir_all(&in_the_way).unwrap();
    let id = job_id(&n.filch(["submit", "-o", "out", "echo 1 > out"]).run().ok());
    n.filch(["wait", &id]).run().expect(4);
    std::fs::remove_dir_all(n.work().join("out")).unwrap();
    n.filch(["fetch", &id, "elsewhere"]).run().ok();
    n.filch(["wait", &id]).run().expect(4);
    n.filch(["fetch", &id]).run().ok();
    n.filch(["wait", &id]).run().ok();
    c.down();
}

#[test]
fn a_fetch_into_another_directory_replaces_only_what_filch_has_written() {
    let c = Cluster::start(1);
    let submit = |to: &str| {
        format!(
            "job=$(filch submit --output-dir ../res -i {{}} -o {{}} 'sed -i s/old/{to}/ {{}}' ::: a.txt); filch wait $job"
        )
    };
    let (first, second) = (submit("new"), submit("newer"));
    let line = format!(
        "mkdir in; cd in; echo old > a.txt; {first}; filch fetch $job >&2; echo $?; cat a.txt a.txt.filch-*
        filch fetch $job copy >&2; {second}; filch fetch $job copy >&2; cat copy/a.txt"
    );
    transcript(&c.nodes[0], &[(&line, "4\nold\nnew\nnewer\n")]);
    c.down();
}

#[test]
fn patterns_take_hidden_names_and_directories_as_in_a_shell() {
    let c = Cluster::start(1);
    transcript(
        &c.nodes[0],
        &[
            (
                "echo mine | tee .env Makefile > a.txt; filch run 'cat *.*; ls -A'; filch run -i '*.*' -- ls -A",
                "mine\na.txt\na.txt\n",
            ),
            (
                "filch run -o '*.*' 'mkdir .ssh; echo other | tee .env .ssh/key > b.txt'; ls -A; cat .env",
                ".env\nMakefile\na.txt\nb.txt\nmine\n",
            ),
            (
                "filch run -o '*/' 'mkdir -p r/d; echo other | tee r/d/x r/.y > Makefile'; cat Makefile r/d/x r/.y",
                "mine\nother\nother\n",
            ),
            ("filch run -o 'e*/' 'mkdir -m 700 empty'; stat -c %a empty", "700\n"),
            (
                r#"mkdir -p run_9; echo old > run_9/x; printf '[step.a]\nrun="mkdir run_1; echo new > run_1/x"\noutput="run_*/"\n[step.b]\nneeds="a"\nrun="cat run_*/x"' > j.toml
                filch wait $(filch submit j.toml); rm -r run_*"#,
                "new\n",
            ),
            ("filch run -i '*/' -- find -type f | LC_ALL=C sort", "./r/.y\n./r/d/x\n"),
            (
                "echo '>a' > s.fa; filch map grep -c '>' {} ::: s.fa 2>&1 | grep -c -e --here; cat s.fa",
                "0\n>a\n",
            ),
        ],
    );
    c.down();
}
