//! Runs every `console` block of README.md and docs/, and compares what is printed with what the document says.
//!
//! The blocks of a document run one after another, in the home directory of a user `ada` on a machine `laptop` with two
//! slots. A prompt such as `desktop$` names a further machine. Machines are network namespaces on one switch, which needs
//! root; without it, documents with such prompts are skipped. `ssh` and `scp` lead to the other machines and their home directories. Commands in a comment
//! `<!-- prepare` run too and are not shown; `FILCH_SOURCE` is the folder of this repository.
//!
//! Ids, times and sizes differ from run to run and are compared by their form; a line `...` stands for any lines. The line
//! `job … accepted` may come before the results, after them or not at all, and a document may leave it out. All numbers that
//! the simulator prints are compared by their form: they change with every change of the protocol.
//!
//! `SNAPSHOTS=overwrite cargo test -p filch -- args docs reference` writes what is printed into the documents, and the
//! references of the command line and of the settings (`crates/cli/src/reference.rs`).

use std::collections::BTreeSet;
use std::fs;
use std::ops::Range;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use regex::Regex;
use snapbox::{Assert, IntoData};

use crate::harness::netns::{Lan, possible};
use crate::harness::{Cmd, FILCH, procs, skip};

macro_rules! documents {
    ($($test:ident: $path:literal,)*) => {
        $(#[test]
        fn $test() {
            check($path);
        })*
        const DOCUMENTS: &[&str] = &[$($path),*];
    };
}

documents! {
    readme: "README.md",
    coming_from_parallel: "docs/coming-from-parallel.md",
    command_line: "docs/command-line.md",
    configuration: "docs/configuration.md",
    deploy: "docs/deploy.md",
    files: "docs/files.md",
    job_files: "docs/job-files.md",
    machines: "docs/machines.md",
    guarantees: "docs/guarantees.md",
    monitoring: "docs/monitoring.md",
    python: "docs/python.md",
    rust: "docs/rust.md",
    security: "docs/security.md",
    simulation: "docs/simulation.md",
    workers: "docs/workers.md",
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

#[test]
fn every_document_is_run() {
    let found = fs::read_dir(root().join("docs")).expect("a folder of documents").flatten();
    let found = found.map(|e| format!("docs/{}", e.file_name().to_string_lossy()));
    let listed: BTreeSet<String> =
        DOCUMENTS.iter().filter(|d| d.starts_with("docs/")).map(|d| (*d).to_owned()).collect();
    let found = found.filter(|name| name.ends_with(".md"));
    assert_eq!(found.collect::<BTreeSet<_>>(), listed, "add it to `documents!`");
}

/// Links between documents lead somewhere, and so do paths of source files that a document names.
#[test]
fn paths_in_documents_exist() {
    let link = Regex::new(r"\]\(([^)#: ]+)(?:#[^)]*)?\)").unwrap();
    let path = Regex::new(r"`((?:[\w.-]+/)+[\w.-]*)`").unwrap();
    let mut dead = Vec::new();
    let others = ["ARCHITECTURE.md", "BENCHMARKS.md", "CONTRIBUTING.md", "crates/core/README.md"];
    for document in DOCUMENTS.iter().copied().chain(others) {
        let text = fs::read_to_string(root().join(document)).expect(document);
        let here = root().join(document).parent().expect("a folder").to_owned();
        let links = link.captures_iter(&text).filter(|c| !here.join(&c[1]).exists());
        dead.extend(links.map(|c| format!("{document}: {}", &c[1])));
        if others.contains(&document) {
            let gone =
                |p: &str| !root().join(p).exists() && !root().join("crates").join(p).exists();
            let paths = path.captures_iter(&text).filter(|c| !c[1].starts_with("target/"));
            dead.extend(paths.filter(|c| gone(&c[1])).map(|c| format!("{document}: {}", &c[1])));
        }
    }
    assert!(dead.is_empty(), "these do not exist:\n{}", dead.join("\n"));
}

/// One command and what the document says that it prints.
#[derive(Debug)]
struct Step {
    /// Line of the command, from 0.
    line: usize,
    machine: String,
    command: String,
    /// Lines of the output; none for a command that is not shown.
    output: Option<Range<usize>>,
}

impl Step {
    /// A line behind the prompt: more of the command, or what it prints.
    fn more(&mut self, n: usize, line: &str) {
        let command = match &mut self.output {
            None => line,
            Some(output) => match line.strip_prefix("> ").filter(|_| Range::is_empty(output)) {
                Some(command) => {
                    *output = n + 1..n + 1;
                    command
                }
                None => return output.end = n + 1,
            },
        };
        self.command.push('\n');
        self.command.push_str(command);
    }
}

/// Host that stands for any machine.
const LAPTOP: &str = "laptop";

fn steps(text: &str) -> Vec<Step> {
    let prompt = Regex::new(r"^(\w*)\$ (.*)$").unwrap();
    let mut steps: Vec<Step> = Vec::new();
    let (mut shown, mut hidden) = (false, false);
    for (n, line) in text.lines().enumerate() {
        match line.trim_end() {
            "```console" => shown = true,
            "```" => shown = false,
            "<!-- prepare" => hidden = true,
            "-->" => hidden = false,
            line if shown || hidden => match prompt.captures(line).map(|found| found.extract()) {
                Some((_, [machine, command])) => steps.push(Step {
                    line: n,
                    machine: if machine.is_empty() { LAPTOP } else { machine }.to_owned(),
                    command: command.to_owned(),
                    output: shown.then_some(n + 1..n + 1),
                }),
                None => steps.last_mut().expect("a block begins with a prompt").more(n, line),
            },
            _ => {}
        }
    }
    steps
}

/// Machines with a home directory each.
struct World {
    dir: tempfile::TempDir,
    machines: Vec<String>,
    lan: Option<Lan>,
    /// Exit code of the last command.
    last: i32,
    names: Names,
}

impl World {
    fn new(steps: &[Step]) -> Self {
        let mut machines = vec![LAPTOP.to_owned()];
        for step in steps {
            if !machines.contains(&step.machine) {
                machines.push(step.machine.clone());
            }
        }
        let lan = (machines.len() > 1).then(|| Lan::new(machines.len()));
        // Short, because a socket's path is.
        let dir = tempfile::Builder::new().prefix("fd").tempdir_in("/tmp").expect("a directory");
        let bin = dir.path().join("bin");
        fs::create_dir(&bin).unwrap();
        std::os::unix::fs::symlink(FILCH, bin.join("filch")).unwrap();
        let top = dir.path().display();
        let mut ssh =
            "#!/bin/sh\nwhile [ \"$1\" != -- ]; do shift || exit 0; done\ncase $2 in\n".to_owned();
        for (n, machine) in machines.iter().enumerate() {
            let wrap: Vec<String> = lan
                .iter()
                .flat_map(|lan| lan.wrap(n))
                .map(|word| word.to_string_lossy().into_owned())
                .collect();
            ssh += &format!(
                "{machine}) exec env HOME={top}/{machine} {} sh -c \"$3\";;\n",
                wrap.join(" ")
            );
        }
        ssh += "*) echo \"ssh: Could not resolve hostname $2\" >&2; exit 255;;\nesac\n";
        let crontab = "#!/bin/sh\ncase $1 in -l) cat ~/.crontab 2> /dev/null || true;; *) cat > ~/.crontab;; esac\n";
        for (name, script) in [
            ("ssh", &*ssh),
            ("scp", &format!("#!/bin/sh\ncp \"$1\" \"{top}/${{2%%:*}}/\"\n")),
            ("crontab", crontab),
        ] {
            fs::write(bin.join(name), script).unwrap();
            fs::set_permissions(bin.join(name), fs::Permissions::from_mode(0o755)).unwrap();
        }
        for machine in &machines {
            let config = dir.path().join(machine).join(".config/filch");
            fs::create_dir_all(&config).unwrap();
            fs::write(config.join("config.toml"), format!("name = \"{machine}\"\nslots = 2\n"))
                .unwrap();
        }
        Self { dir, machines, lan, last: 0, names: Names::default() }
    }

    fn home(&self, machine: &str) -> PathBuf {
        self.dir.path().join(machine)
    }

    /// Runs a step and returns what the command prints on stdout and stderr.
    fn run(&mut self, step: &Step) -> String {
        let home = self.home(&step.machine);
        let mut argv = Vec::new();
        if let Some(lan) = &self.lan {
            let n = self.machines.iter().position(|m| *m == step.machine).expect("one of them");
            argv.extend(lan.wrap(n));
        }
        let command = self.names.here(&step.command);
        let script = format!("exec 2>&1\n(exit {})\n{command}\n", self.last);
        argv.extend(["bash".into(), "-c".into(), script.into()]);
        let path = crate::harness::cmd::path();
        let done = Cmd::new(&argv[0])
            .args(&argv[1..])
            .env("HOME", &home)
            .env("PATH", format!("{}:{path}", self.dir.path().join("bin").display()))
            .env("LC_ALL", "C.UTF-8")
            .env("FILCH_SOURCE", root())
            .dir(&home)
            .run();
        self.last = done.code();
        done.text().replace(&*home.to_string_lossy(), "/home/ada")
    }
}

impl Drop for World {
    fn drop(&mut self) {
        procs::kill_all(self.dir.path());
    }
}

/// Ids in the document, and what they are called in this run.
#[derive(Default)]
struct Names(Vec<(String, String)>);

static ID: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\b([0-9a-f]{4,64}|12D3\w+)\b").unwrap());

impl Names {
    fn learn(&mut self, said: &str, seen: &str) {
        let ids = |text: &str| -> Vec<String> {
            ID.find_iter(text).map(|m| m.as_str().to_owned()).filter(|t| t.len() >= 8).collect()
        };
        let (said, seen) = (ids(said), ids(seen));
        if said.len() == seen.len() {
            self.0.extend(said.into_iter().zip(seen));
        }
    }
    fn translate(text: &str, name: impl Fn(&str) -> Option<String>) -> String {
        ID.replace_all(text, |m: &regex::Captures<'_>| {
            name(&m[0]).unwrap_or_else(|| m[0].to_owned())
        })
        .into_owned()
    }
    /// A command of the document, with the ids of this run.
    fn here(&self, command: &str) -> String {
        Self::translate(command, |id| {
            let (_, seen) = self.0.iter().rev().find(|(said, _)| said.starts_with(id))?;
            seen.get(..id.len()).map(str::to_owned)
        })
    }
    /// Returns the printed text with the ids of the document.
    fn there(&self, printed: &str) -> String {
        Self::translate(printed, |id| {
            let (said, _) = self.0.iter().find(|(_, seen)| seen.starts_with(id))?;
            said.get(..id.len()).map(str::to_owned)
        })
    }
}

/// The form of an output: the same for each run.
fn form(text: &str, simulated: bool) -> String {
    static NUMBER: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\d+(\.\d+)?").unwrap());
    static VARIES: LazyLock<[(Regex, &str); 13]> = LazyLock::new(|| {
        [
            // The load of a machine, which others hear a moment later.
            (
                r"( {2,}(\d+%( of \d+)?|\d+ of \d+ GB free|-)){3} {2,}([\d.]+ [KMGT]?i?B/s|-)",
                "  LOAD",
            ),
            (r"\b[0-9a-f]{8,64}\b", "ID"),
            (r"\b12D3\w+", "PEER"),
            (r"\d{4}-\d\d-\d\dT[\d:.]+Z", "DATE"),
            // What is `now` on a fast machine is `1m ago` on one that waits for its disk.
            (r" {2,}(now|\d\w+ ago)\b", "  WHEN"),
            (r"\b(\d+(\.\d+)? ?([KMGT]i?B|B|us|ms|s|min|h)|(\d+(h|ms|m|s))+)\b", "AMOUNT"),
            (r"\b\d+%", "SHARE"),
            (r"process \d+", "process N"),
            (r"ExecStart=/\S+", "ExecStart=PROGRAM"),
            (r"/tcp/\d+", "/tcp/PORT"),
            (r"\b(laptop|desktop|attic|office)(, (laptop|desktop|attic|office))*", "MACHINE"),
            // On a busy machine they meet a little later.
            (r"^(found|no other node found yet;) .*", "COMPANY"),
            (r" {2,}", "  "),
        ]
        .map(|(varies, name)| (Regex::new(varies).expect(varies), name))
    });
    // Only on a busy machine does a command take so long that it tells how far it is.
    static PROGRESS: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"^filch: (\d+ (tasks?: |of \d+ seeds, )|.* of virtual time, )").unwrap()
    });
    let lines = text.lines().filter(|line| !PROGRESS.is_match(line)).map(|line| {
        let form = |line: String, (varies, name): &(Regex, &str)| {
            varies.replace_all(&line, *name).into_owned()
        };
        let line = VARIES.iter().fold(line.trim_end().to_owned(), form) + "\n";
        if simulated { NUMBER.replace_all(&line, "N").into_owned() } else { line }
    });
    lines.collect()
}

#[test]
fn times_have_one_form_however_slow_the_machine_is() {
    let fast = form("laptop   4s ago  now        laptop\nid  3s  took 2.5 s", false);
    assert_eq!(form("laptop   1m ago  2s ago     laptop\nid  1m  took 1m12s", false), fast);
}

/// Moves the line about the copies of a job to the front, or removes it if `other` has none.
fn accepted(text: &str, other: &str) -> String {
    let is_it = |line: &&str| line.starts_with("job ") && line.contains(" accepted: ");
    let first = text.lines().filter(is_it).filter(|_| other.lines().any(|line| is_it(&line)));
    let rest = text.lines().filter(|line| !is_it(line));
    first.chain(rest).flat_map(|line| [line, "\n"]).collect()
}

fn check(document: &str) {
    let path = root().join(document);
    let text = fs::read_to_string(&path).expect(document);
    let mut lines: Vec<&str> = text.lines().collect();
    let steps = steps(&text);
    if steps.is_empty() {
        return;
    }
    // Alone, the laptop would wait for the others, and open its node to the real network.
    if steps.iter().any(|step| step.machine != LAPTOP) && !possible(document, false) {
        return;
    }
    let mut world = World::new(&steps);
    let mut wrong = Vec::new();
    for step in &steps {
        let seen = world.run(step);
        let Some(output) = &step.output else {
            assert_eq!(world.last, 0, "{document}:{}: {seen}", step.line + 1);
            continue;
        };
        let missing = |tool: &&&str| seen.contains(&format!("{tool}: command not found"));
        if let Some(tool) = ["curl", "jq"].iter().find(missing) {
            skip(document, &format!("`{}`: there is no {tool}", step.command));
            continue;
        }
        let said = lines[output.clone()].join("\n");
        world.names.learn(&said, &seen);
        let place = format!("{document}:{}: {}", step.line + 1, step.command);
        let (seen, said) = (accepted(&seen, &said), accepted(&said, &seen));
        let simulated = step.command.contains("filch sim ");
        let [seen_form, said_form] = [&seen, &said].map(|text| form(text, simulated).into_data());
        let same = Assert::new().normalize_paths(false).try_eq(Some(&place), seen_form, said_form);
        if let Err(difference) = same {
            wrong.push((output.clone(), world.names.there(&seen), difference.to_string()));
        }
    }
    if wrong.is_empty() {
        return;
    }
    if std::env::var("SNAPSHOTS").is_ok_and(|action| action == "overwrite") {
        for (output, seen, _) in wrong.iter().rev() {
            lines.splice(output.clone(), seen.lines());
        }
        fs::write(&path, lines.join("\n") + "\n").expect(document);
        return;
    }
    let wrong: Vec<String> = wrong.into_iter().map(|(_, _, difference)| difference).collect();
    panic!(
        "{document} is not what is printed; if the document is wrong, this mends it:\n    \
         SNAPSHOTS=overwrite cargo test -p filch -- args docs reference\n{}",
        wrong.join("\n")
    );
}
