//! Job files as people write them, with their mistakes.

use filch_types::manifest::EdgeKind;

use super::*;

const GOOD: &str = r#"
name = "reads"
jobs = 8

[defaults]
retries = 2

[step.report]
needs = "sort"
run = "cat *.bam > all.bam"
output = "all.bam"

[step.index]
run = "bwa index ref.fa"
output = "ref.fa.*"

[step.align]
values = ["a.fq", "b.fq"]
needs = "index"
run = "bwa mem ref.fa {} > {out}"
output = "{.}.sam"
env = { THREADS = 4 }

[step.sort]
over = "align"
run = "samtools sort {in} -o {out}"
output = "{.}.bam"
"#;

fn read(source: &str, json: bool) -> Result<StepsPlan, Invalid> {
    plan(source, json, "test", &TaskArgs::default())
}

#[track_caller]
fn refused(source: &str, json: bool) -> String {
    match read(source, json) {
        Ok(_) => panic!("accepted"),
        Err(e) => {
            let Error::Usage { message, hint } = error(Path::new("f"), e) else { panic!() };
            hint.map_or(message.clone(), |hint| format!("{message} ({hint})"))
        }
    }
}

#[test]
fn tasks_come_after_those_that_they_need() {
    let plan = read(GOOD, false).unwrap();
    let steps: Vec<_> = plan
        .steps()
        .iter()
        .map(|plan| {
            let step = plan.step();
            let needs = step.needs.iter().map(|n| (n.step, n.kind == EdgeKind::Elementwise));
            (step.name.as_str(), plan.count(), needs.collect::<Vec<_>>(), step.internal)
        })
        .collect();
    assert_eq!(
        steps,
        [
            ("index", 1, vec![], true),
            ("align", 2, vec![(0, false)], true),
            ("sort", 2, vec![(1, true)], true),
            ("report", 1, vec![(2, false)], false),
        ]
    );
    let sort = &plan.steps()[2];
    let second = sort.task(1).unwrap();
    assert_eq!(
        (second.line, second.outputs),
        ("samtools sort b.sam -o b.bam".into(), vec!["b.bam".into()])
    );
    let mut out = Vec::new();
    crate::plan::preview::write(&plan, true, false, &mut out).unwrap().unwrap();
    let text = String::from_utf8(out).unwrap();
    assert!(text.contains("sort: 2 tasks, each after its align; its files stay"), "{text}");
}

#[test]
fn json_has_the_same_keys_and_places() {
    let file: toml::Value = toml::from_str(GOOD).unwrap();
    let json = serde_json::to_string_pretty(&file).unwrap();
    let names =
        |plan: StepsPlan| plan.steps().iter().map(|s| s.step().name.clone()).collect::<Vec<_>>();
    assert_eq!(names(read(&json, true).unwrap()).len(), 4);
    let odd = r#"{"task": {"a": {
        "run": ["printf", "\"\u00e9\\\n:\/"]}}}"#;
    let plan = read(odd, true).unwrap();
    assert_eq!(plan.steps()[0].task(0).unwrap().argv[1], "\"é\\\n:/");
    assert_eq!(
        refused("{\"task\": {\"a\": {\n\"run\": \"x\",\n\"needs\": [\"b\"]}}}", true),
        "f: line 3: step \"a\" needs \"b\" (the steps of this file are a)"
    );
    assert_eq!(refused("{\"task\":\n {,}}", true), "f: line 2: key must be a string");
    assert!(refused("{\"name\":\nnull}", true).starts_with("f: line 2: `null` is no value here"));
}

/// Text of `GOOD`, its replacement, and the beginning of the error.
const MISTAKES: &[(&str, &str, &str)] = &[
    (
        "needs = \"index\"",
        "needs = \"indx\"",
        "f: line 19: step \"align\" needs \"indx\"; did you mean \"index\"?",
    ),
    (
        "needs = \"index\"",
        "needs = [\n  \"index\",\n  \"other\",\n]",
        "f: line 21: step \"align\" needs \"other\" (the steps of this file are report, index, align, sort)",
    ),
    ("retries = 2", "retrys = 2", "f: line 6: unknown key `retrys`; did you mean `retries`?"),
    ("retries = 2", "retries = 201", "f: line 6: retries \"201\": 201 is not in 0..=200"),
    (
        "run = \"bwa index ref.fa\"",
        "needs = \"report\"\nrun = \"x\"",
        "f: line 14: step \"index\" needs \"report\", which needs \"sort\", which needs \"align\", which needs \"index\" (so none of its tasks can start)",
    ),
    (
        "needs = \"sort\"",
        "needs = \"report\"",
        "f: line 9: step \"report\" needs \"report\" (so none",
    ),
    (
        "run = \"bwa index ref.fa\"\n",
        "",
        "f: line 13: step \"index\": no command (add one, as in `run = \"sort -u list.txt\"`)",
    ),
    (
        "output = \"{.}.bam\"",
        "output = \"{.}.sam\"",
        "f: line 27: step \"sort\": it would write `a.sam`, as \"align\" does (give one of the two outputs another name)",
    ),
    (
        "output = \"{.}.bam\"",
        "output = \"x.bam\"",
        "f: line 27: step \"sort\": tasks 0 and 1 would both write `x.bam` (put something that differs into `output`: {#}, {/} or {/.}; a directory that all of them add to ends with a `/`)",
    ),
    (
        "env = { THREADS = 4 }",
        "input = \"no-such-file\"",
        "f: line 22: step \"align\": task 0: the input `no-such-file` does not exist",
    ),
    (
        "env = { THREADS = 4 }",
        "input = \"data/*.fa\"",
        "f: line 22: step \"align\": task 0: the input `data/*.fa` matches no file below this directory (nothing was sent; a ? in front",
    ),
    (
        "env = { THREADS = 4 }",
        "input = \"ref.fa.bwt\"",
        "f: line 22: step \"align\": the input `ref.fa.bwt` is made by \"index\" (a step that `needs` another one has its files",
    ),
    (
        "values = [\"a.fq\", \"b.fq\"]",
        "glob = \"no-such-dir/*.fq\"",
        "f: line 18: step \"align\": glob `no-such-dir/*.fq` matches no file",
    ),
    (
        "over = \"align\"",
        "over = \"align\"\narray = \"1-3\"",
        "f: line 26: step \"sort\": it has both `over` and `array` (`over` takes the values of the other step)",
    ),
    (
        "run = \"bwa index ref.fa\"",
        "run = \"bwa index all.bam\"",
        "f: line 14: step \"index\": it names `all.bam`, which \"report\" makes (a step that `needs`",
    ),
    (
        "values = [\"a.fq\", \"b.fq\"]",
        "each-line = \"ref.fa.list\"",
        "f: line 18: step \"align\": its values come from `ref.fa.list`, which \"index\" makes (values are read when you submit",
    ),
    ("retries = 2", "retries = [1, 2]", "f: line 6: retries \"1 2\": takes one value"),
    ("retries = 2", "no-speculation = 2", "f: line 6: no-speculation \"2\": takes true or false"),
    ("retries = 2", "retries = [[1]]", "f: line 6: `retries` takes texts or numbers"),
    ("retries = 2", "output = { a = 1 }", "f: line 6: `output` takes texts or numbers"),
    ("[step.index]", "[task.index]", "f: line 13: the file has both `step` and `task`"),
    ("jobs = 8", "retries = 8", "f: line 3: unknown key `retries` (this is for tasks"),
    (
        "env = { THREADS = 4 }",
        "function = \"a\"\nworker = \"b\"",
        "f: line 17: the key 'function <NAME>' cannot be used with 'worker",
    ),
    ("{in} -o", "{inn} -o", "f: line 26: step \"sort\": unknown placeholder `{inn}`"),
    ("cat *.bam", "cat {in}", "f: line 10: step \"report\": `{in}` needs a declared input"),
    (
        "cat *.bam > all.bam\"\noutput = \"all.bam\"",
        "cat {in}\"",
        "f: line 10: step \"report\": `{in}` needs a declared input",
    ),
    (
        "needs = \"sort\"\nrun = \"cat *.bam > all.bam\"\noutput = \"all.bam\"",
        "run = \"date > {out}\"",
        "f: line 9: step \"report\": `{out}` needs a declared output",
    ),
];

#[test]
fn every_mistake_has_its_line() {
    let change = |from: &str, to: &str| {
        assert!(GOOD.contains(from), "{from}");
        refused(&GOOD.replacen(from, to, 1), false)
    };
    for (from, to, want) in MISTAKES {
        let got = change(from, to);
        assert!(got.starts_with(want), "{got}\n{want}");
    }
    assert!(refused("name = \"x\"", false).starts_with("f: line 1: "));
    assert!(refused("[step]", false).starts_with("f: line 1: the file has 0 steps"));
}

#[test]
fn sources_and_their_combinations() {
    let lines = |keys: &str, run: &str| {
        let plan = read(&format!("[step.a]\n{keys}\nrun = \"echo {run}\""), false).unwrap();
        let mut lines = Vec::new();
        let tasks = plan.steps()[0].each(&mut |task| {
            lines.push(task.line.trim_start_matches("echo ").to_owned());
            true
        });
        tasks.unwrap();
        lines.join(", ")
    };
    let columns = "values = { b = [1, 2], a = [\"x\", \"y\"] }";
    assert_eq!(lines(columns, "{a}{b}"), "x1, y1, x2, y2");
    assert_eq!(lines(columns, "{}"), "1 x, 1 y, 2 x, 2 y");
    assert_eq!(lines("values = [{ b = 1, a = 2 }, { a = 4, b = 3 }]", "{}"), "1 2, 3 4");
    assert_eq!(lines(&format!("{columns}\nlink = true"), "{a}{b}"), "x1, y2");
    assert_eq!(lines("values = [{ a = 1, b = 2 }, { a = 3, b = 4 }]", "{b}-{a}"), "2-1, 4-3");
    assert_eq!(lines("array = \"1-2\"\nvalues = [\"x\"]", "{1}{2}"), "1x, 2x");
    assert_eq!(lines("array = \"1,5-6\"", "{}"), "1, 5, 6");
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        std::fs::write(dir.path().join(name), text).unwrap();
        format!("\"{}/{name}\"", dir.path().display())
    };
    let tsv = file("a.tsv", "b\ta\n1,5\tx\n");
    assert_eq!(lines(&format!("csv = {tsv}"), "{a}{b}"), "x1,5");
    let other = file("a.csv", "b;a\n1,5;x\n");
    assert_eq!(lines(&format!("csv = {other}\ncolsep = \";\""), "{a}{b}"), "x1,5");
    let list = file("a.txt", "1 x\n2  y\n");
    assert_eq!(lines(&format!("each-line = {list}\ncolsep = \" +\""), "{2}{1}"), "x1, y2");
    let wrong = |keys: &str| refused(&format!("[step.a]\n{keys}\nrun = \"echo {{c}}\""), false);
    assert!(wrong("colsep = \"(\"\narray = \"1-2,7\"").contains("line 2: colsep \"(\""));
    assert!(
        wrong(columns).contains("line 3: step \"a\": no column for `{c}`"),
        "{}",
        wrong(columns)
    );
    let uneven = wrong("values = [{ a = 1 }, { b = 2 }]");
    assert!(uneven.contains("line 2: step \"a\": `values` takes a list"), "{uneven}");
    assert!(
        wrong("values = 1").contains("line 2: step \"a\": `values` takes a list"),
        "{}",
        wrong("values = 1")
    );
    assert!(wrong("values = []").contains("`values` has no values"), "{}", wrong("values = []"));
}

#[test]
fn a_step_sets_what_it_wants_otherwise_than_the_defaults() {
    let file = "[defaults]\nretries = 2\nnice = 3\nenv = { A = 1, B = 2 }\n[step.a]\nrun = \"x\"\nretries = 5\nenv = { B = 3 }";
    let plan = read(file, false).unwrap();
    let step = plan.steps()[0].step();
    let env: Vec<_> = step.env.iter().map(|(name, value)| format!("{name}={value}")).collect();
    assert_eq!((step.retries, step.launch.nice, env.join(" ").as_str()), (5, 3, "A=1 B=3"));
}

#[test]
fn times_are_texts_or_numbers() {
    let with = |keys: &str| format!("{keys}\n[step.a]\nrun = \"x\"");
    for keys in
        ["delay = 1", "delay = \"500ms\"", "[defaults]\ntimeout = 90", "[defaults]\ntimeout = 1.5"]
    {
        read(&with(keys), false).unwrap();
    }
    assert!(refused(&with("delay = true"), false).starts_with("f: line 1: delay \"true\": "));
}

#[test]
fn a_job_file_is_no_program() {
    let said = |line: &str| {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        match refuse(&words) {
            Ok(()) => String::new(),
            Err(Error::Usage { hint, .. }) => hint.unwrap(),
            Err(other) => panic!("{other:?}"),
        }
    };
    assert!(said("a.toml --dry-run").contains("`filch submit --dry-run a.toml`"));
    assert!(said("a.json").contains("`filch submit a.json`"));
    assert!(said("in.yaml").contains("TOML or JSON"));
    assert_eq!(said("cat a.toml"), "");
}

#[test]
fn the_schema_names_every_key() {
    let schema = schema();
    let task = &schema["properties"]["step"]["additionalProperties"]["properties"];
    for key in ["run", "over", "needs", "each-line", "csv", "priority", "no-speculation"] {
        assert!(task[key].is_object(), "{key}");
    }
    assert!(schema["properties"]["defaults"]["properties"]["retries"].is_object());
}
