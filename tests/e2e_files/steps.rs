//! Files between the steps of a job file.

use super::transcript;
use crate::harness::{Cluster, tree};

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
fn a_job_file_tells_of_files_that_its_patterns_miss() {
    let c = Cluster::start(1);
    let line = r#"mkdir p; touch head.txt 1.txt; echo old >p/1; cat >j.toml <<'END'
step.a = { values = [1], run = "touch {}.txt p/2", output = ["{}.txt", "p/"] }
step.b = { needs = "a", glob = "p/*", run = "cat {} *.txt" }
step.c = { after = "b", each-line = "p/1", run = "echo {}" }
step.d = { glob = "*.txt", run = "echo {}" }
END
        filch submit j.toml"#;
    c.nodes[0].shell(line).run().ok().tells(&[
        "not sent: `head.txt`;",
        "the `glob` of",
        "the `each-line` of",
        "also takes what \"a\" has made",
    ]);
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
fn a_file_of_an_earlier_step_keeps_its_name_wherever_it_stands() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let everywhere = r#"run = '''P=./; cat {in} "{in}" '{in}' $P{in} \{in} "$F" {in}>all
echo $(cat all) "`cat {in}`" "$(sh show.sh)"'''"#;
    std::fs::write(n.work().join("show.sh"), "cat \"$F\"").unwrap();
    for (first, link) in [
        (r#"values = ["a $(echo RAN) 'b\" *"], output = "{}""#, "needs"),
        (r#"output = "1""#, "needs"),
        (r#"values = ["x"], output = "my res/{}.txt""#, "over"),
        (r#"values = ["x"], output = "r{#}.txt""#, "over"),
        (r#"values = { r = [1], s = [2] }, output = "{}.txt""#, "over"),
    ] {
        let first = format!("step.a = {{ {first}, run = 'echo A > {{out}}' }}");
        let second = format!("[step.b]\n{link} = 'a'\nenv = ['F={{in}}']\n{everywhere}");
        std::fs::write(n.work().join("j.toml"), format!("{first}\n{second}")).unwrap();
        let done = n.shell("filch wait $(filch submit j.toml)").run().ok();
        assert_eq!(done.text(), "A A A A A A A A A\n", "{first}");
    }
    // The system has a program of this name, too.
    let programs = r##"cat >j.toml <<'END'
step.a = { run = 'printf "#!/bin/sh\necho mine" > {out}; chmod +x {out}', output = "true" }
step.b = { needs = "a", run = "{in} | cat" }
step.c = { needs = "a", run = ["{in}"] }
step.d = { needs = "a", after = ["b", "c"], run = "case true in x) ;; y|{in}) echo $(echo un){in};; esac; cat <<E\n{in}\nE" }
END
        filch wait $(filch submit j.toml)"##;
    transcript(n, &[(programs, "mine\nmine\nuntrue\ntrue\n")]);
    c.down();
}

#[test]
fn no_other_file_takes_the_place_of_one_from_an_earlier_step() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let own = r#"over = "a", input = "j.toml", run = "cat {in}""#;
    for (first, second, why) in [
        (r#"output = "?x""#, own, "not known in advance"),
        (r#"input = "j.toml=k", output = "{in}.1""#, own, "not known in advance"),
        (
            r#"output = "{}""#,
            r#"needs = "a", run = "true", output = "{in}.*""#,
            "would be a pattern",
        ),
        (r#"output = "{}""#, r#"needs = "a", run = "cat <<'E'\n{in}\nE""#, "without quotes"),
    ] {
        let first = format!("step.a = {{ values = ['a[1]'], run = 'echo {{}}', {first} }}");
        std::fs::write(n.work().join("j.toml"), format!("{first}\nstep.b = {{ {second} }}"))
            .unwrap();
        n.filch(["submit", "j.toml"]).run().expect(2).tells(&["`{in}` cannot be used", why]);
    }
    c.down();
}

#[test]
fn an_odd_name_from_an_earlier_step_is_named_if_another_shell_reads_it() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let dry = |output: &str, run: &str| {
        let first = format!("step.a = {{ run = 'true', output = '{output}' }}");
        let job = format!("{first}\nstep.b = {{ needs = 'a', run = {run} }}");
        std::fs::write(n.work().join("j.toml"), job).unwrap();
        n.filch(["submit", "--dry-run", "j.toml"]).run().ok()
    };
    for run in [r#"'sh -c "cat {in}"'"#, "['sh', '-c', 'cat {in}']"] {
        dry("a;b", run).tells(&["reads the name \"a;b\" as code"]);
    }
    assert!(!dry("a=1", "'if {in}; then :; fi'").text().contains("if a=1"), "no assignment");
    dry("lr=1,a+b", r#""cat <<'E'\n{in}\nE""#);
    c.down();
}
