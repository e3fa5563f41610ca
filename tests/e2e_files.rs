//! Files that go along with tasks and come back: directories, patterns, other names.

use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};

use crate::harness;
use crate::harness::cluster::job_id;
use crate::harness::{Cluster, LONG, NodeOptions, check, tree, until};

/// Runs lines of shell as a user would, and compares what they print.
#[track_caller]
fn transcript(node: &harness::Node, lines: &[(&str, &str)]) {
    for (line, want) in lines {
        assert_eq!(node.shell(line).run().ok().text(), *want, "{line}");
    }
}

#[test]
fn inputs_from_elsewhere_directories_and_other_names() {
    let c = Cluster::start(2);
    let n = &c.nodes[0];
    let work = n.work();
    std::fs::create_dir_all(work.join("data/sub/empty")).unwrap();
    std::fs::write(work.join("data/a.txt"), "a\n").unwrap();
    std::fs::write(work.join("data/sub/run.sh"), "#!/bin/sh\ncat ../a.txt\n").unwrap();
    std::fs::set_permissions(work.join("data/sub/run.sh"), PermissionsExt::from_mode(0o755))
        .unwrap();
    symlink("a.txt", work.join("data/link")).unwrap();
    symlink("../../table.json", work.join("data/out")).unwrap();
    std::fs::write(n.dir.join("table.json"), "{}\n").unwrap();
    std::fs::write(work.join("lr=0.1.json"), "0.1\n").unwrap();
    transcript(
        n,
        &[
            ("filch run -i ../table.json -- cat table.json", "{}\n"),
            ("filch run -i ../table.json=t.json -- cat t.json", "{}\n"),
            ("filch run -i lr=0.1.json -- cat lr=0.1.json", "0.1\n"),
            ("filch map -k -i {}=in.txt -- cat in.txt ::: data/a.txt lr=0.1.json", "a\n0.1\n"),
            ("filch map -i {} 'wc -l < {}' ::: $PWD/../table.json", "1\n"),
            (
                "filch run -i data 'cd data/sub && ./run.sh; ls empty; readlink ../link; cat ../out'",
                "a\na.txt\n{}\n",
            ),
            (
                "filch run -i data -i ../table.json=data/t -- sh -c 'ls data'",
                "a.txt\nlink\nout\nsub\nt\n",
            ),
            ("filch run -i . -- cat data/sub/../a.txt", "a\n"),
            // A word may be almost as long as Linux allows.
            ("filch run -- expr length $(head -c 120000 /dev/zero | tr '\\0' '{')", "120000\n"),
        ],
    );
    let clash = n.shell("filch run -i data -i ../table.json=data/a.txt -- true").run().expect(2);
    assert!(
        clash.err.contains("data") && clash.err.contains("../table.json=data/a.txt")
            || clash.err.contains("`../table.json`"),
        "{clash:?}"
    );
    symlink("/nowhere", work.join("data/dead")).unwrap();
    n.shell("filch run -i data -- true").run().tells(&["`dead` is a link to nothing"]);
    c.down();
}

#[test]
fn a_file_that_was_forgotten_is_said_once() {
    let c = Cluster::start(2);
    let n = &c.nodes[0];
    std::fs::write(n.work().join("sim.py"), "x").unwrap();
    let line = "filch map --no-files -- sh sim.py ::: $(seq 20)";
    let failed = n.shell(line).run().expect(1);
    // Failures that come later than others are counted again, but not explained.
    let advice = "this does it: filch map -i sim.py --no-files -- sh sim.py ::: 1 2 3 …";
    assert_eq!(failed.err.matches(advice).count(), 1, "{failed:?}");
    let told = failed.err.lines().filter_map(|l| l.strip_prefix("filch: ")?.split_once(" task"));
    let counts = told.filter_map(|(n, _)| n.trim_end_matches(" more").parse::<u32>().ok());
    assert_eq!(counts.sum::<u32>(), 20, "{failed:?}");
    let failed = n.shell("filch run --no-files -- sh sim.py").run().expect(2);
    assert!(failed.err.contains("filch run -i sim.py --no-files -- sh sim.py"), "{failed:?}");
    // Failures that differ are said one by one.
    let failed = n.shell("filch map 'echo {} >&2; exit {}' ::: 1 2").run().expect(1);
    assert!(failed.err.contains("exit 1") && failed.err.contains("exit 2"), "{failed:?}");
    c.down();
}

#[test]
fn stdin_goes_along() {
    let c = Cluster::start(2);
    let n = &c.nodes[0];
    std::fs::write(n.work().join("big"), vec![b'x'; 3_000_000]).unwrap();
    std::fs::write(n.work().join("sort.sh"), "filch run -- sort\n").unwrap();
    transcript(
        n,
        &[
            ("echo hello | filch run -- cat", "hello\n"),
            ("echo hello | timeout 60 filch run -- cat", "hello\n"),
            ("cat big big | filch run 'cat | wc -c'", "6000000\n"),
            ("filch run -- wc -c < big", "3000000\n"),
            ("filch run -- cat < /dev/null", ""),
            ("filch run -n -- wc -c < big", "0\n"),
            // A loop keeps its lines, a script its input.
            ("printf '1\n2\n' | while read x; do filch run -- echo $x; done", "1\n2\n"),
            ("printf '2\n1\n' | sh -c 'filch run --stdin -- sort; true'", "1\n2\n"),
            // Nothing is waited for that is not wanted.
            ("mkfifo p; exec 3<>p; filch run -n -- echo now <&3", "now\n"),
        ],
    );
    n.shell("yes | filch run -- true").run().expect(2).tells(&["more than 1.0 GiB", "-n runs"]);
    let shared = n.shell("printf '2\n1\n' | (sh sort.sh; exit $?)").run();
    assert!(shared.code() != 0 && shared.err.contains("--stdin"), "{shared:?}");
    c.down();
}

#[test]
fn a_file_may_change_while_tasks_read_its_pieces() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let (lines, go) = (n.work().join("lines"), n.work().join("go"));
    let before: String = (0..400_000).map(|n| format!("{n:09}\n")).collect();
    // A child that another test starts could inherit the open file, and then it could not be guarded.
    n.shell("seq -f %09g 0 399999 > lines").run().ok();
    let began = std::time::Instant::now();
    let wait = format!("until [ -e {} ]; do sleep 0.02; done; cat", go.display());
    let line = ["map", "-k", "--pipe", "--block", "1M", "-a", "lines", "--", "sh", "-c", &wait];
    let map = n.filch(line).start();
    until("all pieces belong to a job", LONG, || {
        let tasks = n.jobs()?.iter().map(|job| job.counts.total).sum::<u64>();
        check(tasks == 4, tasks)
    });
    n.runs(2);
    let kept = || tree(&n.data().join("blobs/files")).values().map(Vec::len).sum::<usize>();
    // After half a minute, pieces are made durable anyway.
    let is_lent = kept() < before.len() || began.elapsed().as_secs() >= 30;
    assert!(is_lent, "no piece is copied before somebody needs that");
    // Who writes to the file waits until filch has its own copy.
    std::fs::write(&lines, "other\n".repeat(700_000)).unwrap();
    assert!(kept() >= before.len());
    std::fs::write(&go, "").unwrap();
    assert!(map.wait().ok().text() == before, "tasks have read what the file had before");
}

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
fn a_directory_that_only_one_of_client_and_node_sees_is_refused() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    std::fs::write(n.work().join("f"), "the node's\n").unwrap();
    let gone = "mkdir gone && cd gone && rmdir ../gone && filch run";
    assert_eq!(n.shell(&format!("{gone} -- echo hi")).run().ok().text(), "hi\n");
    let deleted = n.shell(&format!("{gone} -o f -- touch f")).run();
    assert!(deleted.err.contains("working directory does not exist any more"), "{deleted:?}");
    if harness::root("a_directory_that_only_one_of_client_and_node_sees_is_refused") {
        let inside = "mount -t tmpfs none . && cd \"$PWD\" && echo mine > f && filch run";
        for options in ["-i f -- cat f", "-o g -- touch g"] {
            let line = format!("unshare --mount sh -c '{inside} {options}'");
            let refused = n.shell(&line).run();
            assert!(refused.code() != 0 && refused.out.is_empty(), "{refused:?}");
            assert!(refused.err.contains("the node does not see your `"), "{refused:?}");
        }
        assert!(!n.work().join("g").exists());
        for command in ["run cat f", "data put f"] {
            let line =
                format!("touch mine; unshare --mount sh -c 'mount --bind mine f; filch {command}'");
            n.shell(&line).run().tells(&["the node does not see your `"]);
        }
    }
    c.down();
}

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
    let failed = n.shell(&format!("{map} 2 x")).run().expect(1);
    assert!(failed.text() == "4\n" && failed.err.contains("x is no number"), "{failed:?}");
    c.down();
}

/// Steps on two nodes: each task gets the files of the one that it follows, the last one gets all,
/// and only the last one's come back.
#[test]
fn files_of_one_step_are_there_in_the_next() {
    let c = Cluster::start(2);
    let n = &c.nodes[0];
    std::fs::write(
        n.work().join("steps.toml"),
        r#"
[step.seed]
run = "echo 100 > seed; mkdir d; head -c 100000 /dev/zero > d/big"
output = ["seed", "d"]

[step.make]
array = "1-40"
needs = "seed"
run = "test $(stat -c %s d/big) = 100000 && echo $(( {} + $(cat seed) )) > {out}; echo {} > all/{}"
output = ["n/{}", "all/"]

[step.double]
over = "make"
run = "echo $(( $(cat {in}) * 2 )) > {out}"
output = "twice/{}"

[step.sum]
needs = ["double", "make"]
run = "cat twice/* | awk '{ s += $1 } END { print s }' > sum; ls all | wc -l >> sum"
output = "sum"
"#,
    )
    .unwrap();
    let dry = n.shell("filch submit --dry-run steps.toml").run().ok();
    assert!(dry.text().contains("double: 40 tasks, each after its make"), "{dry:?}");
    n.shell("filch wait $(filch submit steps.toml)").run().ok();
    // Twice the sum of 101 to 140.
    assert_eq!(std::fs::read_to_string(n.work().join("sum")).unwrap(), "9640\n40\n");
    assert_eq!(tree(&n.work()).len(), 2, "{:?}", tree(&n.work()));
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
        ["filch run -o 'part-*' 'touch part-$FILCH_JOB'", "filch run -o '?log' 'date > log'"]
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
fn a_match_that_cannot_be_read_is_named() {
    let c = Cluster::start(1);
    let run = |line: &str| c.nodes[0].shell(line).run();
    run("mkdir d; echo a > d/a.log; ln -s /nowhere d/b.log").ok();
    let link = "`d/b.log`: it is a link to nothing";
    run("filch run -q 'cat d/*.log'").ok().tells(&[link]);
    run("filch map --glob 'd/*.log' cat").expect(1).tells(&[link]);
    run("filch map -i 'd/*.log' true ::: 1").expect(2).tells(&["`d/b.log` is a link to nothing"]);
    run("filch run -i '?d/b.log' true").ok();
    c.down();
}

#[test]
fn a_value_that_a_shell_would_run_is_named() {
    let c = Cluster::start(1);
    let warns = |line: &str| c.nodes[0].shell(line).run().ok().err.contains("\"a;true\" as code");
    assert!(warns("filch map -- sh -c 'echo {}' ::: b 'a;true'"));
    assert!(warns("filch map -- env bash -ec 'echo {}' ::: 'a;true'"));
    assert!(!warns("filch map -- sh -c 'echo $1' _ {} ::: 'a;true'"));
    assert!(!warns("filch map 'echo {}' ::: 'a;true'"));
    let step = "[step.s]\nvalues = ['a;true']\nrun = ['sh', '-c', 'echo {}']";
    std::fs::write(c.nodes[0].work().join("s.toml"), step).unwrap();
    assert!(warns("filch submit s.toml"));
    c.down();
}

/// Steps get the files here that their commands name, and from other steps what those make, also if an
/// old file of that name is here.
#[test]
fn steps_use_files_from_here_and_new_ones_of_each_other() {
    let c = Cluster::start(2);
    let n = &c.nodes[0];
    let run = |file: &str, text: &str| {
        std::fs::write(n.work().join(file), text).unwrap();
        n.shell(&format!("filch wait $(filch submit -q {file})")).run()
    };
    let setup = "mkdir scripts ref reads parts; echo black > black.txt; echo old > a.txt; echo old > parts/a
        echo G > ref/g.fa; echo 'cat $1 $2' > scripts/call.sh; echo 1 > reads/1.fq; echo 2 > reads/2.fq
        echo 2 > reads/._2.fq; echo old > 3.count";
    n.shell(setup).run().ok();
    let named = r#"
[step.a]
run = "echo a > a.txt; mkdir parts; echo b > parts/b"
output = ["a.txt", "parts"]

[step.b]
needs = "a"
run = "cat black.txt a.txt parts/* > final"
output = "final"
"#;
    run("named.toml", named).ok();
    assert_eq!(std::fs::read_to_string(n.work().join("final")).unwrap(), "black\na\nb\n");
    let over = r#"
output-dir = "new"

[step.align]
glob = "reads/*.fq"
run = "cat {} > {out}"
output = "{/.}.bam"

[step.call]
over = "align"
run = "sh scripts/call.sh ref/g.fa {in} > {out}"
output = "{/.}.count"

[step.all]
needs = "call"
run = "cat *.count > all"
output = "all"
"#;
    run("over.toml", over).ok();
    assert_eq!(std::fs::read_to_string(n.work().join("new/all")).unwrap(), "G\n1\nG\n2\n");
    // Files of one name from several tasks would hide each other.
    let clash = r#"
[step.qc]
values = [1, 2, 3]
run = "echo {} > qc/Log.final.out; echo same > qc/same"
output = "qc/"

[step.sum]
needs = "qc"
run = "cat qc/*"
"#;
    let failed = run("clash.toml", clash).expect(1);
    assert!(failed.err.contains("`Log.final.out`"), "{failed:?}");
    let fine = clash.replace("Log.final.out", "{}.log");
    let done = run("fine.toml", &fine).ok();
    assert_eq!(done.text(), "1\n2\n3\nsame\n");
    assert!(!done.err.contains("filch fetch"), "all files stay in the cluster: {done:?}");
    let fetched = n.shell("filch fetch $(filch submit -q fine.toml)").run().ok();
    assert!(fetched.err.contains("filch fetch --all"), "{fetched:?}");
    // What the tasks make beside their inputs is no input of the next run.
    let beside =
        "[step.x]\nglob = \"reads/*.fq\"\nrun = \"cat {} > {out}\"\noutput = \"{.}-x.fq\"\n";
    run("beside.toml", beside).ok();
    run("beside.toml", beside).ok();
    assert_eq!(n.shell("ls reads").run().ok().text(), "1-x.fq\n1.fq\n2-x.fq\n2.fq\n");
    for line in ["true x.o", "ls . > /dev/null"] {
        let old = format!("echo old > x.o; filch run -o x.o '{line}' || cat x.o");
        assert_eq!(n.shell(&old).run().ok().text(), "old\n", "{line}");
    }
    c.down();
}

/// A retry takes the files of tasks that succeeded from the old job.
#[test]
fn a_retry_goes_on_where_a_step_failed() {
    let c = Cluster::start(2);
    let n = &c.nodes[0];
    std::fs::write(n.work().join("fix"), "exit 1").unwrap();
    std::fs::write(
        n.work().join("steps.toml"),
        r#"
[step.make]
array = "1-3"
run = "echo {} > {out}"
output = "n/{}"

[step.copy]
over = "make"
input = "fix"
run = "test {} != 2 || . ./fix; cp {in} {out}"
output = "copy/{}"

[step.join]
needs = "copy"
run = "cat copy/* > joined"
output = "joined"
"#,
    )
    .unwrap();
    let job = n.shell("filch submit -q steps.toml").run().ok().text();
    let job = job.trim();
    n.filch(["wait", job]).run().expect(1).tells(&["task 4 (copy: 2) failed: exit 1"]);
    let failed = n.filch(["show", job, "--tasks", "failed"]).run().ok().text();
    assert!(failed.contains("STEP") && failed.contains("copy"), "{failed}");
    std::fs::write(n.work().join("fix"), "true").unwrap();
    let again = n.filch(["retry", "--failed", "--fresh", job]).run().ok();
    again.tells(&["2 tasks again", "the job file is not read again"]);
    let new = n.jobs().unwrap()[0].job.to_string();
    let rest = format!("filch fetch --all {}", &job[..10]);
    std::fs::create_dir(n.work().join("all")).unwrap();
    n.filch(["fetch", "--all", &new, "all"]).run().ok().tells(&[&rest]);
    assert_eq!(std::fs::read_to_string(n.work().join("joined")).unwrap(), "1\n2\n3\n");
    c.down();
}

#[test]
fn files_that_a_command_names_go_along_and_what_it_makes_comes_back() {
    let c = Cluster::start(2);
    let n = &c.nodes[0];
    let odd = std::ffi::OsStr::new("a b\n");
    let odd = [odd.as_encoded_bytes(), b"\xe9"].concat();
    let odd: std::ffi::OsString = std::os::unix::ffi::OsStringExt::from_vec(odd);
    std::fs::write(n.work().join(odd), "odd\n").unwrap();
    transcript(
        n,
        &[
            ("printf 'b\na\n' > list; printf 'c\n' > other; mkdir d; echo deep > d/file", ""),
            (
                "filch map --collect 'sort {} > {}.sorted' ::: list other d/file; ls d",
                "file\nfile.sorted\n",
            ),
            ("cat list.sorted d/file.sorted", "a\nb\ndeep\n"),
            // Programs keep files in their home, which is the directory of the task.
            (
                "filch map --collect 'echo x >> {}; cat list > ~/.history' ::: other; cat other",
                "c\nx\n",
            ),
            ("ls -A | grep history; echo $?", "1\n"),
            ("filch map --trc {}.gz gzip -k {} ::: list; gzip -dc list.gz", "b\na\n"),
            (
                "printf '#!/bin/sh\ncat $1\n' > tool; chmod +x tool; filch map ./tool ::: list",
                "b\na\n",
            ),
            ("printf '%s\\0' a* | filch map -0 --collect 'cp {} {}.copy'; cat a*.copy", "odd\n"),
        ],
    );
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

/// Changes some bytes of the largest file that a node keeps.
pub fn damage(n: &harness::Node) {
    let files = tree(&n.data().join("blobs/files"));
    let (name, mut bytes) = files.into_iter().max_by_key(|(_, bytes)| bytes.len()).unwrap();
    let at = bytes.len() / 2;
    bytes[at..at + 4].iter_mut().for_each(|byte| *byte ^= 0xff);
    std::fs::write(n.data().join("blobs/files").join(name), bytes).unwrap();
}

#[test]
fn a_damaged_copy_is_made_again_from_the_file() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let file = n.work().join("big");
    std::fs::write(&file, harness::noise(1, 3_000_000)).unwrap();
    let run = || n.filch(["run", "-i", "big", "--", "cksum", "big"]).run().ok().text();
    let first = run();
    damage(n);
    assert_eq!(run(), first);
    c.down();
}

#[test]
fn a_file_between_steps_that_every_disk_has_lost_fails_the_tasks_that_need_it() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let go = n.work().join("go");
    let steps = format!(
        r#"[step.make]
        values = ["3000000", "100000"]
        run = "head -c {{}} /dev/urandom > {{}}.bin"
        output = "{{}}.bin"
        [step.gate]
        after = "make"
        run = "until [ -e {} ]; do sleep 0.1; done"
        [step.each]
        over = "make"
        after = "gate"
        run = "wc -c < {{in}}"
        [step.all]
        needs = "make"
        after = "gate"
        run = "cat *.bin | wc -c"
        "#,
        go.display()
    );
    std::fs::write(n.work().join("steps.toml"), steps).unwrap();
    let job = job_id(&n.filch(["submit", "steps.toml"]).run().ok());
    until("the files are made", LONG, || {
        let said = n.filch(["show", &job, "--json"]).run().text();
        check(said.contains(r#""final":2"#), said)
    });
    damage(n);
    std::fs::write(go, "").unwrap();
    let said = n.shell(&format!("filch wait {job} 2>&1; echo exit $?")).run().ok().text();
    let what = ["100000\n", "input `3000000.bin`", "damaged on every node", "exit 1\n"];
    assert!(what.iter().all(|what| said.contains(what)), "{said}");
    c.down();
}

#[test]
fn output_that_every_disk_has_lost_is_no_mistake_of_the_user() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let job = job_id(&n.filch(["submit", "head -c 3000000 /dev/urandom"]).run().ok());
    n.shell(&format!("filch wait {job} > /dev/null")).run().ok();
    damage(n);
    transcript(n, &[(&format!("filch wait {job} > /dev/null; echo $?"), "4\n")]);
    c.down();
}

#[test]
fn an_input_that_no_node_has_is_named_and_can_be_given_again() {
    let config = "[timing]\nlonely_pin = \"1s\"\n".to_owned();
    let one = NodeOptions { slots: Some(1), config, ..NodeOptions::default() };
    let mut c = Cluster::of(&[one, NodeOptions { slots: Some(0), ..NodeOptions::default() }]);
    // It has the other copy, and is away all the time.
    let mut other = c.nodes.pop().unwrap();
    let n = &c.nodes[0];
    let (file, away) = (n.work().join("big"), n.work().join("away"));
    std::fs::write(&file, harness::noise(1, 3_000_000)).unwrap();
    let submit = |line: &str| job_id(&n.shell(&format!("filch submit {line}")).run().ok());
    let first = submit("sleep 1000");
    let jobs = ["-i big 'cksum < big'", "-i {} 'cksum < {}' ::: big"].map(submit);
    other.kill();
    damage(n);
    std::fs::rename(&file, &away).unwrap();
    n.filch(["cancel", &first]).run().ok();
    for restarted in [false, true] {
        let n = &mut c.nodes[0];
        if restarted {
            n.kill();
            n.restart();
        }
        for job in &jobs {
            until("the input is named", LONG, || {
                let said = n.filch(["explain", job]).run().text();
                let what = ["for an input that no node has", "has input `big`: wait for n1, give"];
                check(what.iter().all(|what| said.contains(what)), said)
            });
            n.filch(["wait", "--timeout", "1s", job]).run().expect(124).tells(&["has input `big`"]);
            let listed = n.jobs().unwrap().iter().any(|j| j.job.to_string() == *job);
            assert!(listed, "it is there, though it cannot run");
        }
    }
    let n = &c.nodes[0];
    std::fs::rename(&away, &file).unwrap();
    n.filch(["run", "-i", "big", "true"]).run().ok();
    let sum = n.shell("cksum < big").run().ok().text();
    for job in &jobs {
        assert_eq!(n.filch(["wait", job]).run().ok().text(), sum);
    }
    c.down();
}

#[test]
fn a_job_changes_no_file_that_it_did_not_get() {
    let c = Cluster::of(&[NodeOptions { slots: Some(1), ..NodeOptions::default() }]);
    transcript(
        &c.nodes[0],
        &[
            // An input from elsewhere only has the name of a file here.
            (
                "mkdir far; echo far > far/a; echo mine > a; filch run --collect -i far/a=a 'gzip {in}'; cat a far/a; rm a.gz",
                "mine\nfar\n",
            ),
            (
                "filch run --collect -i far/a=a 'echo more >> {in}'; echo $?; cat a a.filch-*",
                "125\nmine\nfar\nmore\n",
            ),
            // To know what a file has is not to have got it.
            (
                r#"echo known > lic; printf 'f=li; case $1 in 1) echo known > ${f}c;; 2) touch e; ln -s e ${f}c;; esac' > t.sh
                filch map -j1 --collect sh t.sh ::: 1 2; echo $?; cat lic"#,
                "4\nknown\n",
            ),
            // Outputs of --results do not go through a link that a task has made.
            (
                r#"printf 'if [ $1 = z ]; then mkdir res; ln -s ../a res/y.log; fi; echo evil' > t.sh
                filch run -q --collect sh t.sh z > /dev/null; filch map --results 'res/{}.log' sh t.sh ::: y || cat a"#,
                "mine\n",
            ),
            // What would not come back is not removed.
            (
                "filch run --collect 'n=.hid; mv a $n' 2>&1 | grep -c 'only if -o names it'; cat a",
                "1\nmine\n",
            ),
            ("filch run --collect 'n=.hid; mv a $n; echo >> $n' || cat a", "mine\n"),
            // Who appends gets what is there, also by an absolute path.
            ("echo 1 > log; filch run --collect 'mkdir -p new; echo 2 >> log'; cat log", "1\n2\n"),
            (r#"filch run --collect -i "$(pwd -P)/log" 'sed -i 1d {in}'; cat log"#, "2\n"),
            // In another directory are other files.
            (
                "mkdir to; echo other > to/a; filch map --collect --output-dir to gzip ::: a; cat a to/a",
                "mine\nother\n",
            ),
            // So are those of a directory that takes the place of the old one.
            (
                r#"mkdir d e2; echo 1 > d/f; echo 2 > e2/f; wait="until test -e '$PWD'/moved; do sleep 0.1; done"
                job=$(filch submit -q --collect "$wait; gzip {}" ::: d/f); mv d d1; mv e2 d; touch moved; filch wait $job; echo $?; cat d/f"#,
                "4\n2\n",
            ),
            // A retry has the old input, so an edit since then is newer.
            (
                r#"echo old > paper; job=$(filch submit -q --collect "test -e '$PWD'/go && gzip {}" ::: paper); filch wait -q $job
                echo edit >> paper; touch go; filch retry $job; echo $?; cat paper"#,
                "4\nold\nedit\n",
            ),
        ],
    );
    c.down();
}

#[test]
fn collect_treats_a_hidden_directory_that_went_along_like_any_other() {
    let c = Cluster::start(1);
    transcript(
        &c.nodes[0],
        &[
            (
                "mkdir .old; echo 1 > a; filch run --collect 'mv a .old/'; ls . .old | grep -c '^a'; cat .old/a",
                "1\n1\n",
            ),
            (
                "mkdir -p p/.git/o; echo 2 > p/.git/o/a; filch run --collect -i p 'cd p/.git; mkdir new; mv o/a new/b'; find p -type f",
                "p/.git/new/b\n",
            ),
            // New ones stay on the node, also in a directory that went along. So nothing is removed.
            (
                "echo 3 > p/c; filch run --collect -i p 'cd p; mkdir .new; mv c .new'; cat p/c; ls -A p",
                "3\n.git\nc\n",
            ),
            // Of a hidden directory, only the file went along.
            (
                "filch run --collect -i .old/a 'n=.ol; cd ${n}d; mkdir d; mv a d' || cat .old/a",
                "1\n",
            ),
        ],
    );
    c.down();
}

#[test]
fn collect_replaces_only_what_the_task_got() {
    let c = Cluster::start(1);
    let both = |input: &str, file: &str| {
        format!(
            r#"rm -f go-* {file}*; echo 0 > {file}; echo 1 > a; echo 2 > b
            add() {{ filch submit -q --collect -i {input} -i $1 --no-files "until test -e '$PWD'/go-$1; do sleep 0.05; done; cat $1 >> {file}; rm $1"; }}
            first=$(add a); second=$(add b); touch go-a; filch wait $first; touch go-b; filch wait $second; echo $?; cat {file} b"#
        )
    };
    transcript(
        &c.nodes[0],
        &[
            // What is behind a link is not removed, which is said.
            (
                "mkdir real; touch real/x; ln -s real inbox; filch run --collect 'mv inbox/x done'; echo $?; ls real",
                "125\nx\n",
            ),
            // The second job has not seen what the first one added.
            (&both("all", "all"), "4\n0\n1\n2\n"),
            (&format!("mkdir d; {}", both("d", "d/all")), "4\n0\n1\n2\n"),
            // A file that neither of them got is that of the later one.
            (
                r#"rm go-*; make() { filch submit -q --collect -i d --no-files "until test -e '$PWD'/go-$1; do sleep 0.05; done; echo $1 > d/new"; }
                first=$(make a); second=$(make b); touch go-a; filch wait $first; touch go-b; filch wait $second; cat d/new*"#,
                "b\n",
            ),
            // A retry replaces what the failed task has left.
            (
                r#"job=$(filch submit -q --collect -i d --no-files "echo half | tee d/r >> d/new; test -e '$PWD'/well && echo whole | tee d/r >> d/new")
                filch wait $job; touch well; filch retry $job; echo $?; cat d/r* d/new*"#,
                "0\nwhole\nb\nhalf\nwhole\n",
            ),
            // Another directory has taken the place of the one that went along.
            (
                r#"mkdir p q; echo old | tee p/f > p/g; echo mine | tee q/f > q/g; wait="until test -e '$PWD'/swapped; do sleep 0.05; done"
                job=$(filch submit -q --collect -i p --no-files "$wait; gzip p/f; echo more >> p/g"); mv p p0; mv q p; touch swapped
                filch wait $job; echo $?; cat p/f p/g"#,
                "4\nmine\nmine\n",
            ),
            // To replace one name of a file changes the time of the others.
            (
                r#"mkdir h; echo 1 > h/a; ln h/a h/b; ln h/a h/c; filch run -q --collect -i h 'echo 2 | tee h/a > h/b; rm -f h/c'; echo $?; cat h/*"#,
                "0\n2\n2\n",
            ),
            // The only copy would stay on the node.
            (
                "echo only > z; for end in true false; do filch run --collect \"mv z .z.orig; : > z; $end\"; done; cat z",
                "only\n",
            ),
            // One after the other, each gets what is there.
            (
                "for n in 3 4; do filch run --collect \"echo $n >> all\"; done; cat all",
                "0\n1\n3\n4\n",
            ),
            (
                r#"mkdir v1 v2; echo old > v1/f; echo mine > v2/f; wait="until test -e '$PWD'/moved; do sleep 0.05; done"
                job=$(filch submit -q --collect "$wait; echo more >> {}" ::: v1/f); mv v1 v0; mv v2 v1; touch moved; filch wait $job; echo $?; cat v1/f"#,
                "4\nmine\n",
            ),
            (
                "ln -s all link; filch run --collect 'echo 5 >> link' 2>&1 | grep -c 'is a symbolic link'; readlink link",
                "1\nall\n",
            ),
            (
                "mkdir e; ln -s ../all e/l; filch run --collect -i e 'cd e; echo 6 >> l' || readlink e/l",
                "../all\n",
            ),
        ],
    );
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
fn an_input_that_is_moved_to_where_nothing_comes_back_stays() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let moves = [
        ("mkdir -p ../archive; mv $1 ../archive", Some("outside of the task's directory")),
        ("mv $1 .hidden", Some("is hidden")),
        ("rm $1; mkfifo $1", Some("`a.csv` is neither a file nor a directory")),
        ("gzip $1; mkdir .done; mv $1.gz .done", Some("`.done/a.csv.gz`, which is hidden")),
        ("mv $1 .hidden; sed -i s/o/0/ .hidden", Some("is hidden")),
        ("gzip -c $1 > ../packed; rm $1", Some("`../packed`, which is outside")),
        ("test ! -e ../packed && mkdir .cache && touch .cache/x && rm $1", None),
        ("mv $1 $TMPDIR", None),
        ("mv $1 $TMPDIR; exit 1", Some("exit")),
        ("mkdir ../../s3; mv $1 ../../s3", Some("`../../s3")),
        ("rm -r ../../s3; mkdir -p ../../done/a; mv $1 ../../done/a", Some("`../../done")),
        ("mv $1 ../../done/a/again", Some("`../../done")),
    ];
    for (script, why) in moves {
        std::fs::write(n.work().join("a.csv"), "only copy").unwrap();
        std::fs::write(n.work().join("s.sh"), script).unwrap();
        let done = n.filch(["map", "--collect", "sh", "s.sh", ":::", "a.csv"]).run();
        assert_eq!(n.work().join("a.csv").exists(), why.is_some(), "{done:?}");
        done.expect(why.is_some().into()).tells(why.as_slice());
    }
    c.down();
}

#[test]
fn a_keeper_that_never_got_an_output_does_not_wait_for_it_when_all_copies_are_damaged() {
    let mut c = Cluster::start(3);
    let go = c.path("go");
    let task = format!(
        "until [ -e {} ]; do sleep 0.1; done; head -c 3000000 /dev/urandom > big",
        go.display()
    );
    let first = c.nodes[0].name.clone();
    let job = job_id(&c.filch(["submit", "--on", &first, "-o", "big", &task]).run().ok());
    c.nodes[2].kill();
    std::fs::write(go, "").unwrap();
    c.filch(["wait", &job]).run().ok();
    until("two nodes have it", LONG, || {
        check(!tree(&c.nodes[1].data().join("blobs/files")).is_empty(), "no")
    });
    c.nodes[..2].iter().for_each(damage);
    c.nodes[2].restart();
    let late = &c.nodes[2];
    late.filch(["fetch", &job]).run().tells(&["is damaged on every node", &first]);
    late.filch(["wait", &job]).run().ok();
    late.filch(["cancel", &job]).run().tells(&["is damaged on every node"]);
    let next = job_id(&late.filch(["submit", "--after", &job, "--", "true"]).run().ok());
    late.filch(["wait", &next]).run().ok();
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
fn an_input_from_elsewhere_hides_no_file_that_a_task_names() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let setup =
        "mkdir -p d ../old/d; echo new | tee a b > d/x; echo old | tee ../old/a > ../old/d/x";
    n.shell(setup).run().ok();
    for line in [
        "filch map -i ../old/a 'diff {in} a; : {}' ::: 1",
        "filch map -i $PWD/../old/a 'cat {in} {}' ::: b a",
        "filch map -i ../old/d 'diff -r {in} d; : {}' ::: 1",
        "filch map -i ../old/d 'diff {in}/x d/x; : {}' ::: 1",
        "filch map -i ../old/a 'cat {in}; ls . {}' ::: b",
        "filch map -i ../old/a=d/x 'cat {in}; ls {}' ::: d",
    ] {
        n.shell(line).run().refused(2, &["that is here", "-i PATH=NAME"]);
    }
    transcript(
        n,
        &[
            ("filch run -i ../old/a=was cat {in} a", "old\nnew\n"),
            ("filch run -i ../old/a=a cat a", "old\n"),
            ("filch map -i ../old/{} 'cat {in}' ::: a", "old\n"),
            ("filch run -i ../old/a=d/y ls d", "x\ny\n"),
            ("filch run -i ../old/a cat {in} b", "old\nnew\n"),
            ("filch run -i $PWD/a cat {in} a", "new\nnew\n"),
            ("filch map -i {} -o {/} 'sed -i s/o/O/ {/}' ::: ../old/a; cat a", "Old\n"),
        ],
    );
    c.down();
}

#[test]
fn a_file_that_one_step_names_clashes_with_that_in_the_directory_of_another() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let step = |name: &str, text: &str, output: &str| {
        format!("[step.{name}]\nrun = 'mkdir -p out; echo {text} > out/f'\noutput = '{output}'\n")
    };
    let run = |file: String| {
        std::fs::write(n.work().join("j.toml"), file).unwrap();
        n.shell("rm -rf out; filch wait $(filch submit -q j.toml)").run()
    };
    let reader = "[step.c]\nneeds = ['a', 'b']\nrun = 'cat out/f'\n";
    for [a, b] in [["out/", "out/f"], ["out/f", "out/*"]] {
        let both = step("a", "1", a) + &step("b", "2", b);
        run(both.clone()).expect(4).tells(&["both made this file"]);
        run(both + reader).expect(1).tells(&["several earlier tasks made"]);
        assert_eq!(run(step("a", "1", a) + &step("b", "1", b) + reader).ok().text(), "1\n");
    }
    for [a, b] in [["out/", "out/f"], ["out/f", "out/*"]] {
        run(step("a", "raw", a) + "keep = true\n" + &step("b", "final", b) + "needs = 'a'").ok();
        transcript(n, &[("cat out/f", "final\n")]);
    }
    // One that has made the same as `a` is no less its maker, whichever ends first.
    let after_a = |name, text| step(name, text, "out/") + "after = 'a'\n";
    for [b, c] in [["1", "2"], ["2", "1"]] {
        run(step("a", "1", "out/") + &after_a("b", b) + &after_a("c", c)).expect(4);
    }
    std::fs::create_dir(n.dir.join("out")).unwrap();
    for (keys, told) in [
        ("needs = 'a'\ninput = '../out'", "where a file of \"a\" goes"),
        ("needs = 'a'\nover = 'a'", "is `over` it, too"),
        ("after = 'a'\nover = 'a'", "is `over` it, too"),
    ] {
        let file = step("a", "1", "out/") + "values = [1]\n[step.b]\nrun = 'true'\n" + keys;
        std::fs::write(n.work().join("j.toml"), file).unwrap();
        n.shell("filch submit j.toml").run().refused(2, &[told]);
    }
    c.down();
}

#[test]
fn a_restart_does_not_forget_which_step_made_a_file() {
    let mut c = Cluster::start(1);
    let [file, link] = ["echo $x > out/f", "echo $x > out/$x; ln -s $x out/f"];
    let cases = [
        (file, "output = 'out/f'", 4, "a\n"),
        (link, "output = 'out/'", 4, "a\n"),
        (file, "output = 'out/f'\nafter = 'a'", 0, "b\n"),
        (file, "output = 'out/'\nafter = 'a'", 0, "b\n"),
    ];
    let n = &mut c.nodes[0];
    let mut jobs = Vec::new();
    for (dir, (make, second, code, stays)) in cases.into_iter().enumerate() {
        // The second step waits for a label that the node gets at its next start.
        let file = format!(
            "[step.a]\nrun = 'x=a; {make}'\noutput = 'out/'\n[step.b]\nrun = 'x=b; {make}'\non = 'late'\n{second}"
        );
        std::fs::write(n.work().join("j.toml"), file).unwrap();
        let line = format!(
            "mkdir {dir}; cd {dir}; cp ../j.toml .; filch submit -q j.toml; until [ -e out/f ]; do sleep 0.1; done"
        );
        jobs.push((n.shell(&line).run().ok().text(), dir, code, stays));
    }
    n.down();
    n.options.args.extend(["--label".into(), "late".into()]);
    n.restart();
    for (job, dir, code, stays) in jobs {
        n.filch(["wait", job.trim()]).run().expect(code);
        transcript(n, &[(&format!("cat {dir}/out/f"), stays)]);
    }
    c.down();
}

#[test]
fn other_nodes_take_what_an_honest_one_has_made_of_links() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let hidden = "filch run -q --collect 'mkdir -p run/.hydra; touch run/.hydra/c run/r; ln -s $PWD/run latest'; find latest -type f";
    let above = "mkdir w; echo T > t; cd w; filch run -q --collect 'test -f ../t; ln -s t ../last'; cat ../last";
    transcript(n, &[(hidden, "latest/r\n"), (above, "T\n")]);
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
fn a_retry_starts_no_step_before_all_that_it_waits_for() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let here = n.work().display().to_string();
    let file = format!(
        "[step.build]\nrun = 'test -e {here}/ok'\n[step.test]\nrun = 'until test -e {here}/ok; do sleep 0.05; done'\n\
         [step.deploy]\nafter = ['build', 'test']\nrun = 'echo deployed'"
    );
    std::fs::write(n.work().join("job.toml"), file).unwrap();
    let job = job_id(&n.filch(["submit", "job.toml"]).run().ok());
    until("the build has failed", LONG, || {
        let retry = n.filch(["retry", &job]).run();
        check(retry.err.contains("try again when it has ended"), retry.err)
    });
    n.shell(&format!("filch cancel {job}; filch wait {job}; touch ok")).run().ok();
    let retry = n.filch(["retry", "--failed", &job]).run();
    assert_eq!(retry.tells(&["also waits for others", "runs those, too"]).text(), "");
    assert_eq!(n.filch(["retry", &job]).run().ok().text(), "deployed\n");
    c.down();
}

#[test]
fn a_retry_does_not_undo_what_another_job_has_changed() {
    let c = Cluster::start(1);
    let line = "echo start > log; export GO=$(mktemp -u)
        other=$(filch submit -q --collect \"until test -e $GO; do sleep 0.05; done; echo other >> log\")
        job=$(filch submit -q --collect \"test -e $GO && echo mine >> log\"); filch wait $job 2> said
        touch $GO; filch wait $other 2> said; filch wait $(filch retry -q --detach $job) 2> said; echo $?; rm $GO; cat log log.filch-*";
    transcript(&c.nodes[0], &[(line, "4\nstart\nother\nstart\nmine\n")]);
    c.down();
}

#[test]
fn a_retry_does_not_remove_what_another_task_has_changed() {
    let c = Cluster::start(1);
    let line = "echo start > log; GO=$(mktemp -u)
        job=$(filch submit -q --collect -i log \"case {} in 1) echo one >> log;; 2) test -e $GO && rm log;; esac\" ::: 1 2)
        filch wait $job 2> said; touch $GO; filch wait $(filch retry -q --detach $job) 2> said; echo $?; rm $GO; cat log";
    transcript(&c.nodes[0], &[(line, "4\nstart\none\n")]);
    c.down();
}

#[test]
fn a_job_from_elsewhere_gains_nothing_by_knowing_a_file() {
    let c = Cluster::start(2);
    let (theirs, mine) = (&c.nodes[0], &c.nodes[1]);
    let (go, files) = (theirs.work().join("go"), "echo mine | tee a > b");
    let submit = |what: &str| {
        let line =
            format!("{files}; job=$(filch submit -q {what}); filch wait $job 2> said; printf $job");
        theirs.shell(&line).run().ok().text()
    };
    let failed = submit(&format!("--collect 'test -e {} && echo evil >> a && rm b'", go.display()));
    let same = submit("--no-files -o a 'echo mine > a'");
    let other = submit("--no-files -o a 'echo evil > a'");
    std::fs::write(go, "").unwrap();
    let retry = format!(
        "{files}; filch wait $(filch retry -q --detach {failed}) 2> said; echo $?; cat a b"
    );
    let fetch = format!("(filch fetch {same}; filch fetch {other}) > said 2>&1; echo $?; cat a");
    transcript(mine, &[(&retry, "4\nmine\nmine\n"), (&fetch, "4\nmine\n")]);
    c.down();
}

#[test]
fn a_failed_task_brings_back_what_can_travel() {
    let c = Cluster::start(1);
    let line = "filch run -q --collect 'echo why > log; mkdir env; ln -s /bin/sh env/sh; ln -s loop env; mkfifo p; touch ../x; exit 3'; echo $?; cat log; ls env";
    let moved = "echo mine > in; filch run -q --collect 'ln -s $TMPDIR t; mv in t/; ln -s t/in in; exit 1'; cat in";
    let aside = r#"rm -rf .filch-failed; for to in ../orig '$(mktemp)' .in; do
        filch run -q --collect "mv in $to; gzip .in; echo new > in; exit 1"; cat in; done; find .filch-failed -name in | xargs cat"#;
    let together = r#"rm -r .filch-failed; mkdir d; echo old > d/db
        filch run -q --collect -i d 'echo half >> d/db; echo undo > d/journal; ln -s db d/link; exit 1' 2>&1 | grep -c 'are in .filch-failed/'
        cat d/* .filch-failed/*/d/*; filch run -q -i . 'ls -A | grep failed | wc -l'"#;
    let others = "for does in 'chmod 0 in' 'mkfifo p; ln -sf p in' 'cp -p in t; echo your > in; touch -r t in'; do
        filch run -q --collect -i in \"$does; exit 1\"; cat in; done; find in -perm 0
        mkdir sub; cd sub; filch run -q --collect 'echo up >> ../in; exit 1'; cat ../in .filch-failed/*/in";
    let long = "filch run -q --collect 'echo long > log; n=$(printf %0200d 0); for i in $(seq 30); do mkdir $n; cd -P $n; done; exit 1'
        cat log; rm -rf 0*";
    let lines = [
        (line, "3\nwhy\n"),
        (moved, "mine\n"),
        (aside, "mine\nmine\nmine\nnew\nnew\nnew\n"),
        (together, "1\nold\nold\nhalf\nundo\nold\nhalf\n0\n"),
        (others, "mine\nmine\nmine\nmine\nmine\nup\n"),
        (long, "long\n"),
    ];
    transcript(&c.nodes[0], &lines);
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
fn a_node_goes_on_when_a_cleaner_has_removed_its_empty_directories() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let clean = format!("rmdir {0}/* {0}/blobs/* 2> /dev/null", n.data().display());
    transcript(
        n,
        &[
            (&format!("{clean}; mkdir d; echo x > d/f; filch run -i d cat d/f"), "x\n"),
            (&format!("{clean}; head -c 5000000 /dev/zero | filch run wc -c"), "5000000\n"),
        ],
    );
    c.down();
}

#[test]
fn a_file_that_is_being_delivered_is_no_input() {
    let c = Cluster::start(1);
    let line =
        "mkdir -p d/e; touch d/e/a d/e/.filch-0123456789abcdef.part; filch run -i d ls -A d/e";
    transcript(&c.nodes[0], &[(line, "a\n")]);
    c.down();
}

#[test]
fn what_stays_out_of_a_directory_is_named() {
    let c = Cluster::start(1);
    let line = "mkdir -p site/img; touch site/img/logo; filch run -o site/img/ find site -type f";
    c.nodes[0].shell(line).run().ok().tells(&["not sent: `site/img`;"]);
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
fn a_retry_with_fresh_files_sends_no_old_results() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let first = "mkdir data; echo 1 > data/a; echo old > data/report; echo exit 1 > tool.sh
        filch run -i data -o data/report sh tool.sh";
    n.shell(first).run().expect(1);
    let job = n.jobs().unwrap()[0].job;
    let same = n.shell(&format!("filch retry {job}")).run().expect(1);
    assert!(!same.err.contains("has changed"), "{same:?}");
    let again = format!(
        "echo 2 > data/a; echo 'cat data/a >> data/report' > tool.sh; filch retry --fresh {job}; cat data/report"
    );
    assert_eq!(n.shell(&again).run().ok().text(), "2\n");
    // Nor those of earlier retries, wherever they went.
    let chain = r#"mkdir d; touch d/in; last() { filch ls --json | head -1 | cut -d'"' -f4; }
        filch map -i d --output-dir d/o -o {}.out "test -e $PWD/go{} && find d -type f | wc -l > {out}" ::: 1 2 3
        for n in 1 2 3; do touch go$n; filch retry --fresh $(last); done; cat d/o/*"#;
    assert_eq!(n.shell(chain).run().ok().text(), "1\n1\n1\n");
    c.down();
}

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
fn a_command_says_that_it_may_not_write_so_long_a_file() {
    let c = Cluster::start(1);
    let done = c.nodes[0].shell("ulimit -f 100; seq 1000000 | filch run --stdin wc -l").run();
    done.expect(125).tells(&["too large", "ulimit -f"]);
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
fn a_command_that_needs_a_shared_stdin_hears_that_it_lacks_it() {
    let c = Cluster::start(1);
    for command in ["wc -l /dev/stdin", "'cat | wc -l'"] {
        let line = format!("seq 3 | (filch run -q {command}; true)");
        c.nodes[0].shell(&line).run().tells(&["stdin was not passed on"]);
    }
    c.nodes[0].shell("filch wait $(seq 3 | (filch submit cat; true))").run().expect(1);
    c.nodes[0].shell("filch wait $(true | (cat; filch submit cat; true))").run().ok();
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
fn a_joblog_destroys_nothing_and_waits_for_no_pipe_beside_it() {
    let c = Cluster::start(1);
    let lines = [
        ("(echo old; filch map --joblog /dev/stdout echo ::: a) >all; cut -f1 all", "old\nSeq\na\n1\n"),
        ("echo old >all; filch map -q --joblog /dev/stderr true ::: a 2>>all; cut -f1 all", "old\nSeq\n1\n"),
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

#[test]
fn inputs_of_one_length_have_different_times() {
    let c = Cluster::start(1);
    let line = "mkdir d; for n in a b c; do echo $n | tee $n >d/$n; done
        for how in -q --collect '-o ?none'; do for files in 'a b c' d; do
            filch run $how -- find $files -type f -printf '%T@\\n' | cut -c-17 | sort -u | wc -l
        done; done";
    let large = "truncate -s 2M a b c; filch run -o '?none' -- find a b c -printf '%T@\\n' | cut -c-17 | sort -u | wc -l";
    transcript(&c.nodes[0], &[(line, &"3\n".repeat(6)), (large, "3\n")]);
    c.down();
}

#[test]
fn an_input_does_not_change_while_its_backup_stays_away() {
    let c = Cluster::start(1);
    let line =
        "echo old >a; for first in 'cp a .a.bak' 'mkdir .bak; cp a .bak' 'echo 123 >.history'; do
        filch run --collect \"$first; sed -i s/old/new/ a\" && echo well; cat a; done";
    transcript(
        &c.nodes[0],
        &[
            (line, "old\nold\nwell\nnew\n"),
            ("filch run --collect 'sed -i s/new/end/ a; cp a .a' && cat a", "end\n"),
        ],
    );
    c.down();
}

#[test]
fn a_write_protected_file_stays_unless_the_task_got_it_or_protects_its_own() {
    let c = Cluster::start(1);
    let lines = [
        (
            "echo raw >a; chmod 444 a; for how in --collect -oa; do filch run $how 'echo x >a'; echo $?; done; cat a a.filch-*",
            "125\n125\nraw\nx\n",
        ),
        ("filch run -o a 'echo y >a; chmod 444 a' && cat a", "y\n"),
        ("filch run --collect 'chmod u+w a; echo z >>a' && cat a", "y\nz\n"),
        ("chmod 444 a; filch run -i a -o a 'chmod u+w a; echo in >a' && cat a", "in\n"),
        ("chmod 444 a; filch run -i . -o a 'echo out >a'; cat a", "in\n"),
        ("for text in in out; do filch run -o a \"echo $text >a\"; done; cat a", "in\n"),
        ("mkdir d; cp a d; filch run -o d 'mkdir d; touch d/b; ln -s b d/a'; cat d/a", "in\n"),
        ("filch run -i d -o d 'rm -f d/a; echo d >d/a' && cat d/a", "d\n"),
    ];
    transcript(&c.nodes[0], &lines);
    c.down();
}

#[test]
fn collect_names_a_link_that_becomes_a_second_file() {
    let c = Cluster::start(1);
    let line = "mkdir d e f; touch a d/b f/c; ln -s $PWD/f/c f/whole; ln -s a best; ln -s b d/in; ln -s ../d/b e/out
        for words in 'ls a best' 'ls d e' 'ls best d' 'ls a e' '-i . ls a best d e' 'ls f'; do
            echo $(filch run --collect $words 2>&1 | grep -o '`.*` is a link'); done";
    transcript(
        &c.nodes[0],
        &[(
            line,
            "`best` is a link\n`e/out` is a link\n\n\n`./f/whole` is a link\n`f/whole` is a link\n",
        )],
    );
    c.down();
}

#[test]
fn collect_changes_no_input_whose_new_place_cannot_be_written() {
    let c = Cluster::start(1);
    let lines = [
        ("mkdir big; ln -s big store; echo real >a", ""),
        ("filch run --collect 'mv a store/ && ln -s store/a a'; echo $?; cat a", "125\nreal\n"),
        (
            "touch big/all; filch run --collect 'cat a >>store/all && : >a'; rm big/all; cat a",
            "real\n",
        ),
        ("echo same >big/a; filch run --collect 'cp a store/a && : >a'; rm big/a; cat a", "real\n"),
        (
            "echo x >x; echo y >y; filch map --collect 'cat {} >>all && : >{}' ::: x y 2>&1 | grep 'try again'; sort all x y",
            "x\ny\n",
        ),
        (
            "for new in '' same longer; do filch run --collect \"cp a store/ && echo $new >a\"; echo $? $(cat a); done",
            "125 real\n125 real\n125 real\n",
        ),
        (
            "filch run --collect 'mv a big/ && ln -s big/a a' && readlink a && cat a",
            "big/a\nreal\n",
        ),
        (
            "filch run --collect 'gzip big/a; ln -sf big/a.gz a' && ls big && zcat <a",
            "a.gz\nreal\n",
        ),
    ];
    transcript(&c.nodes[0], &lines);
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
fn collect_keeps_a_file_whose_duplicate_is_a_link_to_it() {
    let c = Cluster::start(1);
    let lines = [
        ("mkdir d e; echo real >d/a; ln -s d/a best; ln -s d now; ln -s $PWD/d/a e/whole", ""),
        (
            "for line in 'cmp best d/a && rm d/a' 'cmp now/a d/a && rm d/a' 'ls e; rm -r d' 'ls best; ln -sf ../best d/a'; do
                filch run --collect \"$line\" 2>&1 | grep -o '`[a-z/.]*` leads to it'; done; cat d/a",
            "`best` leads to it\n`now/a` leads to it\n`e/whole` leads to it\n`../best` leads to it\nreal\n",
        ),
        ("ln -s d/a l; ln -s l m; filch run --collect 'cmp d/a m && rm d/a l'; rm m; cat d/a", "real\n"),
        ("filch run --collect 'cmp best d/a && rm best' && ls", "d\ne\nnow\n"),
        ("filch run --collect rm -r d e && ls", "now\n"),
    ];
    transcript(&c.nodes[0], &lines);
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
fn keywords_of_the_shell_are_no_files() {
    let c = Cluster::start(1);
    let lines = [
        ("touch done do in; filch run 'for i in 1; do for j in 2; do ls; done; done'", ""),
        (
            "filch run ls done; filch run 'if ls done; then :; fi'; filch map ls ::: done",
            "done\ndone\ndone\n",
        ),
    ];
    transcript(&c.nodes[0], &lines);
    c.down();
}

#[test]
fn a_retry_does_not_choose_between_the_files_of_earlier_tasks() {
    let c = Cluster::start(1);
    let line = r#"cat >j.toml <<'END'
step.a = { run = "echo A >d/x", output = "d/" }
step.b = { run = "echo B >d/x", output = "d/*" }
step.c = { needs = ["a", "b"], run = "cat d/x" }
END
        job=$(filch submit j.toml); for how in wait retry; do filch $how $job 2>&1 | grep -om1 'several earlier'; done"#;
    transcript(&c.nodes[0], &[(line, "several earlier\nseveral earlier\n")]);
    c.down();
}

#[test]
fn a_fresh_retry_sends_no_old_results_of_an_earlier_step() {
    let c = Cluster::start(1);
    let line = r#"mkdir d; echo old >d/9.part; for form in 'd/*' '{}'; do echo false >s.sh; cat >j.toml <<END
step.a = { values = ["d/1"], run = "echo new >{}.part", output = "$form.part" }
step.b = { needs = "a", input = "d", run = "sh s.sh" }
END
        job=$(filch submit j.toml); filch wait $job; echo 'cat d/*' >s.sh; echo own >d/own; filch retry --fresh $job; done"#;
    transcript(&c.nodes[0], &[(line, "new\nown\nnew\nown\n")]);
    c.down();
}

#[test]
fn a_job_file_tells_of_files_that_its_patterns_miss() {
    let c = Cluster::start(1);
    let line = r#"mkdir p; touch head.txt 1.txt; echo old >p/1; cat >j.toml <<'END'
step.a = { values = [1], run = "touch {}.txt p/2", output = ["{}.txt", "p/"] }
step.b = { needs = "a", glob = "p/*", run = "cat {} *.txt" }
step.c = { after = "b", each-line = "p/1", run = "echo {}" }
END
        filch submit j.toml"#;
    c.nodes[0].shell(line).run().ok().tells(&[
        "not sent: `head.txt`;",
        "the `glob` of",
        "the `each-line` of",
    ]);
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
fn notes_on_a_directory_that_is_input_and_output() {
    let c = Cluster::of(&[NodeOptions::default()]);
    let run = |line: &str| c.nodes[0].shell(line).run().ok();
    run("mkdir d; echo 1 >d/a; filch run -i d -o d 'gzip d/a'").tells(&["stay beside the new"]);
    let done = run("filch run -i '?d/' -o d/ 'ls d'");
    assert!(!done.err.contains("name it as an input"), "{done:?}");
}

#[test]
fn a_link_of_another_user_sends_nothing_private() {
    if !harness::root("a_link_of_another_user_sends_nothing_private") {
        return;
    }
    let c = Cluster::of(&[NodeOptions::default()]);
    let linked = |to: &str| {
        let line = format!("mkdir -p d; ln -sfn {to} d/x; chown -h 54321 d/x; filch run -i d true");
        c.nodes[0].shell(&line).run()
    };
    c.nodes[0].shell("mkdir home; (umask 77; echo secret >home/key)").run().ok();
    for private in ["../home/key", "../home"] {
        linked(private).expect(2).tells(&["is private, and a link of another user"]);
    }
    linked("/etc/passwd").ok();
    c.nodes[0].shell("cp -p home/key d/").run().ok();
    linked("$PWD/d/key").ok();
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
fn a_fetch_leaves_the_inputs_of_a_job_with_another_directory_alone() {
    let c = Cluster::start(1);
    let submit =
        "job=$(filch submit --output-dir res -i {} -o {} 'sed -i s/old/new/ {}' ::: a.txt)";
    let line = format!(
        "echo old > a.txt; {submit}; filch wait $job; rm -r res; filch fetch $job >&2; cat a.txt res/a.txt"
    );
    transcript(&c.nodes[0], &[(&line, "old\nnew\n")]);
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
fn a_retry_names_files_of_the_old_job_that_are_still_missing() {
    let c = Cluster::start(1);
    let (n, mended) = (&c.nodes[0], c.path("mended"));
    std::fs::create_dir_all(n.work().join("o1/sub")).unwrap();
    let task = format!("echo > o{{}}; test {{}} = 1 -o -e {}", mended.display());
    let id = job_id(&n.filch(["submit", "-o", "o{}", &task, ":::", "1", "2"]).run().ok());
    n.filch(["wait", &id]).run().expect(1);
    std::fs::remove_dir_all(n.work().join("o1")).unwrap();
    std::fs::write(mended, "").unwrap();
    n.filch(["retry", &id]).run().expect(4).tells(&["old job, 1 file could not", "filch fetch"]);
    n.filch(["fetch", &id]).run().ok();
    n.filch(["retry", &id]).run().ok();
    assert!(n.work().join("o1").is_file() && n.work().join("o2").is_file());
    c.down();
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
fn new_hidden_places_of_an_input_directory_stay_behind_and_take_nothing_with_them() {
    let c = Cluster::start(1);
    let run = |line: &str, then: &str| format!("filch run -q --collect {line} && {then}");
    let index = "-i . --data ref 'cp $FILCH_DATA/ref/g $FILCH_DATA/ref/index'";
    transcript(
        &c.nodes[0],
        &[
            ("mkdir -p p/.git ../ref; echo 1 | tee a p/.git/HEAD ../table > ../ref/g", ""),
            (&run("-i . 'mkdir .s; cp a .s/1f; ln -sf .s/1f a'", "cat a"), "1\n"),
            (&run("'cd p; mkdir .w; echo 2 > .w/o; ln -s .w/o r'", "cat p/r"), "2\n"),
            (&run("'cd p; echo 3 > .o; ln -s .o l'", "readlink p/l"), ".o\n"),
            (&run("'ls . ../table > list; echo > .coverage'", "rm list"), ""),
            (&run("-i . 'ln -s $PWD/p latest'", "cat latest/r"), "2\n"),
            (&run("-i ../table=t 'ln -s {in} copy'", "cat copy; rm copy"), "1\n"),
            ("filch data put ../ref > /dev/null", ""),
            (&run(index, "ls -A"), "a\nlatest\np\n"),
        ],
    );
    c.down();
}

#[test]
fn the_name_of_a_job_file_needs_no_utf8() {
    let c = Cluster::start(1);
    let lines = r#"x=$'\xe9'.toml; printf '[step.a]\nrun = "echo 1"' > $x; filch wait -q $(filch submit $x)"#;
    assert_eq!(c.nodes[0].bash(lines).run().ok().text(), "1\n");
    c.down();
}

#[test]
fn a_link_by_way_of_what_stays_behind_comes_back_as_a_copy() {
    let c = Cluster::start(1);
    let hidden = "mkdir .s; cp p/a .s/1; ln -s $PWD/.s p/.l; ln -sf .l/1 p/a";
    let latest = "mkdir r; echo 2 > r/m.pt; ln -s r latest; ln -s latest/m.pt best.pt";
    let fails = "mkdir .s; echo 3 > .s/r; ln -s .s/r l; false";
    transcript(
        &c.nodes[0],
        &[
            (
                &format!("mkdir p; echo 1 > p/a; filch run --collect -i . '{hidden}'; cat p/a"),
                "1\n",
            ),
            (&format!("filch run -o '**/*.pt' '{latest}'; cat best.pt"), "2\n"),
            (&format!("filch run --collect -i . -o .s '{fails}'; cat l"), "3\n"),
        ],
    );
    c.down();
}

/// A directory is closed only to others than root.
#[test]
fn neither_a_closed_directory_nor_named_data_hide_what_became_of_an_input() {
    let c = Cluster::start(1);
    let run = |line: &str| format!("filch run --collect -i . --data g '{line}'; ls p; cat p/*");
    transcript(
        &c.nodes[0],
        &[
            ("mkdir p; echo 1 | tee g > p/a; filch data put g > /dev/null", ""),
            (&run("echo half > p/a; chmod 644 p; false"), "a\n1\n"),
            (&run("mv p/a .bak; echo new > p/a; chmod 644 p"), "a\n1\n"),
            (&run("mv -f p/a $FILCH_DATA/g"), "a\n1\n"),
            (&run("mv p/a p/b; chmod 644 p"), "b\n1\n"),
        ],
    );
    c.down();
}
