//! Tests of complete jobs: the commands that they run, and the errors for invalid ones.

use filch_api::IngestedFile;
use filch_types::BlobId;
use filch_types::items::Reader;
use filch_types::manifest::{EdgeKind, Generator, Program};
use filch_types::template::Template;
use proptest::prelude::*;

use super::*;

/// Returns a job of these words, with the values after `:::`.
fn job(words: &[&str]) -> JobBuilder {
    let mut parts = words.split(|w| *w == ":::");
    let job = JobBuilder::command(parts.next().unwrap().iter().copied());
    match [parts.next(), parts.next()] {
        [None, _] => job,
        [Some(one), None] => job.values(one),
        [Some(one), Some(two)] => {
            let mut rows = Rows::default();
            for a in one {
                two.iter().for_each(|b| rows.push(&[a, b]).unwrap());
            }
            job.rows(rows)
        }
    }
}
fn lines(job: JobBuilder) -> Vec<String> {
    let mut out = Vec::new();
    job.plan()
        .unwrap()
        .each(&mut |task| {
            out.push(task.argv.join(" "));
            true
        })
        .unwrap();
    out
}
fn refused(job: JobBuilder) -> String {
    job.plan().unwrap_err().to_string()
}
fn with(job: JobBuilder, inputs: &[&str], outputs: &[&str]) -> JobBuilder {
    let job = inputs.iter().fold(job, |job, path| job.input(*path));
    outputs.iter().fold(job, |job, path| job.output(*path))
}

impl Plan {
    fn spec(self, files: &[IngestedFile]) -> Result<(JobSpec, Option<bytes::Bytes>), JobError> {
        let mut spec = self.settings.spec.clone();
        let list = self.add_to(&mut spec, files)?;
        steps::finish(&mut spec).map(|()| (spec, list))
    }
}

/// Returns the files as a node would report them.
fn ingested(plan: &Plan) -> Vec<IngestedFile> {
    let file = |(n, path): (usize, &String)| {
        let bytes = std::fs::read(path).unwrap();
        IngestedFile {
            index: n as u32,
            blob: BlobId::of(&bytes),
            len: bytes.len() as u64,
            mode: Default::default(),
            written_ms: None,
            is_remembered: false,
        }
    };
    plan.files.paths().iter().enumerate().map(file).collect()
}

#[test]
fn commands_as_in_gnu_parallel() {
    assert_eq!(lines(job(&["echo", ":::", "a", "b"])), ["echo a", "echo b"]);
    assert_eq!(
        lines(job(&["echo", ":::", "a", "b", ":::", "1", "2"])),
        ["echo a 1", "echo a 2", "echo b 1", "echo b 2"]
    );
    assert_eq!(
        lines(job(&["echo", "{2}-{1}", ":::", "a", ":::", "1", "2"])),
        ["echo 1-a", "echo 2-a"]
    );
    assert_eq!(lines(job(&["echo", "{}", ":::", "a b", ":::", "c"])), ["echo a b c"]);
    assert_eq!(lines(job(&["echo", "{#}", ":::", "a", "b"])), ["echo 1", "echo 2"]);
    assert_eq!(
        lines(job(&["echo", "{/.}", "{//}", "{.}", ":::", "d/e.tar.gz"])),
        ["echo e.tar d d/e.tar"]
    );
    assert_eq!(lines(job(&["awk", "{print $1}", ":::", "f"])), ["awk {print $1} f"]);
}

#[test]
fn variables_have_placeholders_if_they_were_given_as_text() {
    let all = |job: JobBuilder| {
        job.env("AS_IT_IS", "{}").variable("ONE", "1").variable("GPU", "{%}").variable("X", "x {}")
    };
    let plan = all(job(&["echo", ":::", "a b"])).plan().unwrap();
    let env = plan.step.env.iter().map(|(name, value)| format!("{name}={value}"));
    assert_eq!(env.collect::<Vec<_>>(), ["AS_IT_IS={{}", "ONE=1", "GPU={%}", "X=x {}"]);
    // A single command has no values, but a slot.
    let plan = all(job(&["echo", "{}"])).plan().unwrap();
    let env = plan.step.env.iter().map(|(name, value)| format!("{name}={value}"));
    assert_eq!(env.collect::<Vec<_>>(), ["AS_IT_IS={{}", "ONE=1", "GPU={%}", "X=x {{}"]);
}

/// A value is left out only if the command names something else that belongs to its task.
#[test]
fn what_a_command_without_placeholders_gets() {
    let dir = tempfile::tempdir().unwrap();
    for name in ["sim.py", "a", "a.csv", "b.csv", "b"] {
        std::fs::write(dir.path().join(name), name).unwrap();
    }
    let here = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let (script, own, csv) = (here("sim.py"), here("{}"), here("{}.csv"));
    for (inputs, outputs, words, want) in [
        (&[&*script][..], &[][..], &["sim", ":::", "a", "b"][..], "sim a"),
        (&[&script], &["{}.out"], &["sim", ":::", "a", "b"], "sim a"),
        (&[&script], &[], &["sim", "{in}", ":::", "a", "b"], "sim sim.py a"),
        (&[&own], &[], &["sim", ":::", "a", "b"], "sim a"),
        (&[&csv], &[], &["sim", ":::", "a", "b"], "sim a.csv"),
        (&[&csv, &script, &own], &[], &["sim", ":::", "a", "b"], "sim a.csv a"),
        (&[&csv.replace("{}", "{1}")], &[], &["sim", ":::", "a", "b", ":::", "1"], "sim a.csv 1"),
        (&[&csv.replace("{}", "{2}")], &[], &["sim", ":::", "1", ":::", "a", "b"], "sim 1 a.csv"),
        (&[&own.replace("{}", "{//}/sim.py")], &[], &["sim", ":::", "a", "b"], "sim a"),
        (&[&own], &[], &["sim", "{in}", ":::", "a", "b"], "sim a"),
        (&[&script], &["{}.out"], &["sim", "{out}", ":::", "a", "b"], "sim a.out"),
        (&[&script], &[], &["sim", "{#}", ":::", "a", "b"], "sim 1"),
    ] {
        let first = lines(with(job(words), inputs, outputs)).swap_remove(0);
        assert_eq!(first, want, "{inputs:?} {outputs:?} {words:?}");
    }
    // A command can name a file that has the same name in every task.
    let named = |words: &[&str]| lines(job(words).input_as(&own, "in.txt"));
    assert_eq!(named(&["wc", ":::", "a", "b"]), ["wc in.txt"; 2]);
    assert_eq!(named(&["wc", "in.txt", ":::", "a", "b"]), ["wc in.txt"; 2]);
}

#[test]
fn an_array_appends_nothing() {
    assert_eq!(lines(job(&["sh", "-c", "echo $FILCH_INDEX"]).array(1, 1, 2)).len(), 2);
    assert_eq!(
        lines(job(&["echo", "{}", "{#}"]).array(3, 2, 3)),
        ["echo 3 1", "echo 5 2", "echo 7 3"]
    );
}

#[test]
fn an_array_of_ten_million_is_a_few_bytes() {
    let (spec, list) = job(&["true"]).array(1, 1, 10_000_000).plan().unwrap().spec(&[]).unwrap();
    assert!(list.is_none());
    assert_eq!(spec.steps[0].tasks, Generator::Array { first: 1, step: 1, count: 10_000_000 });
    assert!(job(&["true"]).array(1, 1, 10_000_001).plan().is_err());
    assert!(job(&["true"]).array(i64::MAX, 1, 2).plan().is_err());
}

#[test]
fn functions_get_the_values_as_arguments() {
    let hash = || JobBuilder::function("hash", [""; 0]).values(["a", "b"]);
    assert_eq!(lines(hash()), ["function:hash a", "function:hash b"]);
    let (spec, list) = hash().plan().unwrap().spec(&[]).unwrap();
    let program =
        Program::Function { name: "hash".into(), args: vec![Template::parse("{1}").unwrap()] };
    assert_eq!((&spec.steps[0].program, spec.name.as_str()), (&program, "hash"));
    assert_eq!(Reader::new(list.unwrap()).unwrap().get(1).unwrap().values, ["b"]);
}

#[test]
fn words_without_files_and_values_are_taken_as_they_are() {
    assert_eq!(lines(job(&["/usr/bin/awk", "{nope} {} {#}"])), ["/usr/bin/awk {nope} {} {#}"]);
    let (spec, _) = job(&["/usr/bin/awk", "{nope} {}"]).plan().unwrap().spec(&[]).unwrap();
    assert_eq!(spec.name, "awk");
    let Program::Command { argv, .. } = &spec.steps[0].program else { panic!() };
    assert_eq!(argv[1].expand(&Default::default()), "{nope} {}");
    let program = "print(f'{x} {}')";
    assert_eq!(
        lines(job(&["python3", "-c", program, "{out}"]).output("o"))[0],
        format!("python3 -c {program} o")
    );
}

#[test]
fn what_cannot_be_is_said_before_anything_is_sent() {
    let refuse = |inputs: &[&str], outputs: &[&str], words: &[&str]| {
        refused(with(job(words), inputs, outputs))
    };
    let two = &["x", "{}", ":::", "a", "b"];
    let many = |n: usize| vec!["Cargo.toml"; n];
    insta::assert_snapshot!(
        [
            refuse(&[], &[], &["echo", "{nope}", ":::", "a"]),
            refuse(&[], &[], &["echo", "{3}", ":::", "a"]),
            refuse(&[], &[], &["echo", "{in}", ":::", "a"]),
            refuse(&[], &[], &["echo", "{out}", ":::", "a"]),
            refuse(&[], &[], &[":::", "a"]),
            refuse(&["missing-{}"], &[], two),
            refuse(&[".."], &[], two),
            refuse(&["/dev/null"], &[], two),
            refuse(&["src", "../api/src/lib.rs=src/lib.rs"], &[], two),
            refuse(&[], &["{}/*.png"], &["x", "{out}", ":::", "a"]),
            refuse(&[], &["d/", "{}"], &["x", ":::", "d"]),
            refuse(&["{%}"], &[], two),
            refuse(&["{in}"], &[], two),
            refuse(&[], &["out"], two),
            refuse(&[], &["../{}"], two),
            refuse(&[], &["/tmp/{}"], two),
            refuse(&[], &["{%}"], two),
            refuse(&[], &["{}", "{}"], two),
            refuse(&[], &["{}", "a/x"], two),
            refuse(&["../api/Cargo.toml", "../node/Cargo.toml"], &[], two),
            refuse(
                &["../api/Cargo.toml", "{}/Cargo.toml"],
                &[],
                &["x", ":::", "../api", "../node"]
            ),
            refused(job(two).input_as("Cargo.toml", "../x")),
            refused(job(two).env("X=", "")),
            refused(job(&["x".repeat(60_000).as_str(); 3])),
            refused(job(two).retries(201)),
            refused(job(&["x"; 4097])),
            refused(job(two).name("x".repeat(201))),
            refused(JobBuilder::function(&"x".repeat(201), [""; 0])),
            refused(JobBuilder::function("", [""; 0])),
            refuse(&many(4097), &[], &["x"]),
            refused((0..4097).fold(job(&["x"]), |job, n| job.output(n.to_string()))),
            refused(job(&["x", ":::", &"v".repeat(65_537)])),
            refused(job(&["x"]).values([""; 0])),
        ]
        .join("\n")
    );
}

#[test]
fn a_worker_cannot_go_on_with_a_file_that_it_has_elsewhere() {
    let worker = JobBuilder::worker("w", ["{out}"]);
    assert!(refused(with(worker, &["Cargo.toml"], &["Cargo.toml"])).contains("-i Cargo.toml=old"));
}

#[test]
fn inputs_are_placed_and_lists_carry_them() {
    let dir = tempfile::tempdir().unwrap();
    let absolute = dir.path().join("abs.txt");
    std::fs::write(&absolute, "abs").unwrap();
    let absolute = absolute.to_str().unwrap();
    let job = || {
        let job = job(&["cat", ":::", "Cargo.toml", absolute, "./src/lib.rs"]);
        with(job, &["{}"], &["out/{/}.gz", "{in}.bak"])
    };
    assert_eq!(lines(job()), ["cat Cargo.toml", "cat abs.txt", "cat src/lib.rs"]);
    let plan = job().plan().unwrap();
    assert_eq!(plan.files.paths(), ["Cargo.toml", absolute, "./src/lib.rs"]);
    let files = ingested(&plan);
    let (spec, list) = plan.spec(&files).unwrap();
    let list = Reader::new(list.unwrap()).unwrap();
    let item = list.get(1).unwrap();
    assert_eq!(
        (item.inputs[0].path.as_str(), item.inputs[0].blob),
        ("abs.txt", BlobId::of(b"abs"))
    );
    assert_eq!(list.get(2).unwrap().inputs[0].path, "src/lib.rs");
    assert_eq!(spec.closure_blobs, 4);
    assert!(spec.steps[0].inputs.is_empty());
}

#[test]
fn one_file_said_in_several_ways_is_one_input() {
    let inputs = ["Cargo.toml", "./Cargo.toml", "src/..//src/../Cargo.toml"];
    let job = || with(job(&["cat", "{in}", "{in2}", "{in3}"]), &inputs, &[]);
    assert_eq!(lines(job()), ["cat Cargo.toml Cargo.toml Cargo.toml"]);
    let plan = job().plan().unwrap();
    assert_eq!(plan.files.paths(), ["Cargo.toml"]);
    let files = ingested(&plan);
    let inputs = plan.spec(&files).unwrap().0.steps.remove(0).inputs;
    assert_eq!(inputs.iter().map(|f| f.path.as_str()).collect::<Vec<_>>(), ["Cargo.toml"; 3]);
}

/// Checks the place of inputs in the task's directory, and their names in the command.
#[test]
fn inputs_have_the_names_that_programs_expect() {
    let dir = tempfile::tempdir().unwrap();
    for name in ["table.json", "lr=0.1.json", "lr"] {
        std::fs::write(dir.path().join(name), name).unwrap();
    }
    let here = |name: &str| format!("{}/{name}", dir.path().display());
    let of = |job: JobBuilder| {
        let task = job.plan().unwrap().task(0).unwrap();
        (task.argv.join(" "), task.inputs.into_iter().map(|(_, place)| place).collect::<Vec<_>>())
    };
    for (inputs, words, want, places) in [
        (vec![here("table.json")], &["x", "{in}"][..], "x table.json", &["table.json"][..]),
        (vec![here("table.json=t.json")], &["x", "{in}"], "x t.json", &["t.json"]),
        (vec![here("table.json=d/")], &["x", "{in}"], "x d/table.json", &["d/table.json"]),
        (vec![here("lr=0.1.json")], &["x", "{in}"], "x lr=0.1.json", &["lr=0.1.json"]),
        (vec![here("lr=0.1.json=a=b")], &["x", "{in}"], "x a=b", &["a=b"]),
        (
            vec!["src".into(), "src/lib.rs".into()],
            &["x", "{in2}"],
            "x src/lib.rs",
            &["src/", "src/lib.rs"],
        ),
        (vec!["src=.".into()], &["x", "{in}"], "x .", &["./"]),
        (vec![".".into()], &["x", "{in}"], "x .", &["./"]),
    ] {
        let job = inputs.iter().fold(job(words), |job, path| job.input(path));
        assert_eq!(of(job), (want.to_owned(), places.iter().map(|p| (*p).to_owned()).collect()));
    }
    // A value that names a file from elsewhere becomes the name of the file on the node.
    let own = || job(&["x", "{}", "{/}", ":::", &here("lr")]).input("{}");
    assert_eq!(of(own()).0, "x lr lr");
}

#[test]
fn an_input_that_all_tasks_share_stays_out_of_the_list() {
    let job = job(&["grep", "{}", "{in}"]).array(1, 1, 1_000_000).input("Cargo.toml");
    let plan = job.plan().unwrap();
    let files = ingested(&plan);
    let (spec, list) = plan.spec(&files).unwrap();
    assert!(list.is_none());
    assert_eq!(spec.steps[0].inputs[0].path, "Cargo.toml");
    assert_eq!(spec.closure_blobs, 1);
}

#[test]
fn an_array_with_files_of_its_own_becomes_a_list() {
    let dir = tempfile::tempdir().unwrap();
    for n in 1..=3 {
        std::fs::write(dir.path().join(format!("p{n}")), n.to_string()).unwrap();
    }
    let path = format!("{}/p{{}}", dir.path().display());
    let plan = job(&["cat", "{in}", "{}"]).array(1, 1, 3).input(path).plan().unwrap();
    let files = ingested(&plan);
    let list = Reader::new(plan.spec(&files).unwrap().1.unwrap()).unwrap();
    assert_eq!(list.get(2).unwrap().values, ["3"]);
    assert_eq!(list.get(2).unwrap().inputs[0].path, "p3");
}

/// Returns the places of what goes along with the first task, and with a `-` what is left out of its directories.
fn sent(plan: &Plan) -> Vec<String> {
    let places = plan.task(0).unwrap().inputs.into_iter().map(|(_, place)| place);
    let left =
        |path: PathBuf| format!("-{}", path.strip_prefix(files::whole(".")).unwrap().display());
    places.chain(plan.stale().unwrap().into_iter().map(left)).collect()
}

#[test]
fn outputs_go_neither_through_a_link_nor_through_a_file() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(dir.path().join("a/b")).unwrap();
    std::fs::write(dir.path().join("a/file"), "").unwrap();
    std::os::unix::fs::symlink("/tmp", dir.path().join("link")).unwrap();
    let of = |path: &str| job(&["x"]).output(path).deliver_to(dir.path());
    for good in ["new", "a/new", "a/file", "a/b/new", "x/y/z", "a/b"] {
        of(good).plan().unwrap();
    }
    of("./~/new").plan().unwrap();
    assert!(refused(of("~/new")).contains("directory called `~`"));
    assert!(refused(of("a/file/x")).contains("`a/file` is not a directory"));
    for path in ["link", "link/", "link/x/y", "link/*.png"] {
        assert!(refused(of(path)).contains("`link` is a symbolic link"), "{path}");
    }
}

/// Old files of names that steps make do not go along; others do, as for a job of one step.
#[test]
fn a_step_gets_what_it_names_unless_a_step_makes_it() {
    let steps = |first: JobBuilder, second: JobBuilder, kind| {
        let needs = vec![Edge { step: 0, kind, files: true }];
        vec![first.step("a", Vec::new(), 0, None), second.step("b", needs, 0, None)]
    };
    let values = || ["Cargo.toml", "src/job/mod.rs"];
    for (output, line, want) in [
        ("src/lib.rs", "cat Cargo.toml src/lib.rs", "Cargo.toml"),
        ("src/lib.rs", "cat src/l*.rs", "src/lines.rs"),
        ("src/job", "cat src/job/mod.rs src/job/*", ""),
        ("src/job/", "cat src/job/mod.rs; ls src/job src/job/*", "src/job/mod.rs"),
        ("src/*.rs", "cat src/lib.rs src/l*.rs", "src/lib.rs"),
        ("src/l{}", "cat src/l*.rs src/lib.rs Cargo.toml", "Cargo.toml src/lib.rs"),
        ("tests/x", "ls tests", "tests/"),
        ("tests/fake_node.rs", "ls tests", "-tests/fake_node.rs tests/"),
        ("tests/*.rs", "ls tests", "-tests/fake_node.rs tests/"),
    ] {
        let first = JobBuilder::shell("x").values(["1", "2"]).output(output);
        let first =
            if output.contains('{') { first } else { JobBuilder::shell("x").output(output) };
        let second = JobBuilder::shell(line).named_files();
        let plan = StepsPlan::new(steps(first, second, EdgeKind::All)).unwrap();
        let mut inputs = sent(&plan.steps[1]);
        inputs.sort_unstable();
        assert_eq!(inputs.join(" "), want, "{output}: {line}");
    }
    // `{in}` is the file of the task that this one follows, then come its own inputs. The value goes along
    // only if the command names it.
    for (line, want, inputs) in [
        ("sh {in2} {in} > {out}", "sh src/lib.rs n/mod > n/mod.x", 1),
        ("join {in} {}", "join n/mod src/job/mod.rs", 2),
    ] {
        let first = JobBuilder::shell("x {} > {out}").values(values()).output("n/{/.}");
        let second = JobBuilder::shell(line).values(values()).named_files();
        let second = second.input("src/lib.rs").output("{in}.x");
        let plan = StepsPlan::new(steps(first, second, EdgeKind::Elementwise)).unwrap();
        let task = plan.steps[1].task(1).unwrap();
        assert_eq!((task.line.as_str(), task.inputs.len()), (want, inputs));
        assert_eq!(task.outputs, ["n/mod.x"]);
    }
}

/// What a task declares as an output is not its input, unless it is named as one.
#[test]
fn old_outputs_do_not_go_along() {
    let inputs = |job: JobBuilder| sent(&job.named_files().plan().unwrap()).join(" ");
    let line = || JobBuilder::shell("cat Cargo.toml src/lib.rs");
    assert_eq!(inputs(line().output("src/lib.rs")), "Cargo.toml");
    assert_eq!(inputs(line().output("src")), "Cargo.toml");
    assert_eq!(inputs(line().output("src/lib.rs").input("src/lib.rs")), "src/lib.rs Cargo.toml");
    assert_eq!(inputs(line().output("src/*.rs")), "Cargo.toml src/lib.rs");
    let list = |output: &str| inputs(JobBuilder::shell("ls src").output(output));
    assert_eq!(list("src.list"), "src/");
    assert_eq!(list("src/lib.rs"), "src/ -src/lib.rs");
    // What other tasks write may be what this one is to read, as when all files are edited in place.
    let all = JobBuilder::shell("cat src/li*.rs").values(["a", "lib"]).output("src/{}.rs");
    assert_eq!(inputs(all), "src/lib.rs src/lines.rs");
    let each = JobBuilder::shell("cat Cargo.toml {}").values(["src/lib.rs", "src/call.rs"]);
    assert_eq!(inputs(each.clone().output("{}")), "Cargo.toml");
    assert_eq!(inputs(each.output("{.}.o")), "Cargo.toml src/lib.rs");
}

proptest! {
    #[test]
    fn outputs_collide_where_a_plain_search_says_so(paths in prop::collection::vec("[ab](/[ab]){0,2}", 1..6)) {
        let plain = paths.iter().enumerate().any(|(i, a)| {
            paths.iter().enumerate().any(|(j, b)| i != j && (a == b || b.starts_with(&format!("{a}/"))))
        });
        prop_assert_eq!(job(&["x"]).values(&paths).output("{}").plan().is_err(), plain);
    }

    #[test]
    fn any_words_make_a_plan_or_an_error(
        words in prop::collection::vec("[a{}/.#%0-9:-]{0,8}|:::", 0..8),
        input in "[{}a./]{0,6}",
        output in "[{}a./#]{0,8}",
    ) {
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let some = |text: &str| if text.is_empty() { vec![] } else { vec![text.to_owned()] };
        let (inputs, outputs) = (some(&input), some(&output));
        let job = inputs.iter().fold(job(&words), |job, path| job.input(path));
        let job = outputs.iter().fold(job, |job, path| job.output(path));
        if let Ok(plan) = job.plan() {
            // No files were read, so only plans without files are complete.
            if plan.files.paths().is_empty() {
                plan.spec(&[]).unwrap();
            }
        }
    }

    #[test]
    fn every_output_of_an_accepted_plan_is_inside_and_its_own(values in prop::collection::vec("[ab./]{1,4}", 1..6)) {
        if let Ok(plan) = job(&["x"]).values(&values).output("{}").plan() {
            let mut all = std::collections::BTreeSet::new();
            plan.each(&mut |task| {
                for path in task.outputs {
                    assert!(!path.starts_with('/') && !path.split('/').any(|c| c == ".."), "{path}");
                    assert!(all.insert(path));
                }
                true
            }).unwrap();
        }
    }
}
