//! Advice about files and programs that are on this machine and not where a task ran: the usual
//! reason for "no such file" on another machine, and for results that nobody finds.

use std::path::{Path, PathBuf};

use filch_api::{TaskCause, TaskResult};
use filch_client::Plan;
use filch_types::paths::normalise;
use filch_types::shell::quote;
use filch_types::{Change, Unclaimed};

use super::INSTALL;
use crate::commands::shell_context;
use crate::commands::task_args::TaskArgs;

/// Number of values that are shown of a long command line.
const VALUES: usize = 3;
/// Maximum number of files beside an input that are named.
const BESIDE: usize = 8;

/// Texts in messages of programs that miss a file or directory.
const MISSING: [&str; 6] = [
    "no such file",
    "nonexistent",
    "not a directory",
    "does not exist",
    "cannot open",
    "can't open",
];

/// Knowledge of the command whose results are shown.
#[derive(Debug, Default)]
pub(crate) struct Advice {
    /// True if its tasks run in directories of their own.
    apart: bool,
    /// True if `--here` would do, because the command names no files to send or to bring back.
    may_be_here: bool,
    /// True for `--collect`.
    collects: bool,
    /// True if the tasks have the PATH of this command.
    has_path: bool,
    /// Files and directories of the first task. The latter end with `/`.
    sent: Vec<String>,
    /// Directory of the tasks in their own one, if that is not the same.
    below: String,
    /// Values of the first task.
    values: Vec<String>,
}

impl Advice {
    pub(crate) fn of(plan: &Plan, task: &TaskArgs) -> Self {
        let first = plan.task(0).ok();
        let path = |(path, place): &(String, String)| {
            let end = if place.ends_with('/') { "/" } else { "" };
            format!("{}{end}", path.trim_end_matches('/').trim_start_matches("./"))
        };
        let sent = first.iter().flat_map(|task| &task.inputs).map(path);
        let all = task.all_options();
        Self {
            apart: task.files.is_apart(),
            may_be_here: all.inputs.is_empty() && all.outputs.is_empty(),
            collects: task.files.collect,
            has_path: task.passes("PATH"),
            sent: sent.collect(),
            below: plan.below(),
            values: first.map(|task| task.values).unwrap_or_default(),
        }
    }

    /// Returns a message about changes that nobody sees, with a command line that keeps them.
    /// `alone` is true if all nodes are on this machine.
    pub(crate) fn on_changes(&self, all: &[Unclaimed], alone: bool) -> Option<String> {
        if all.is_empty() {
            return None;
        }
        let kind = |u: &Unclaimed| {
            let what = match u.change {
                Change::Made => "made",
                Change::Changed => "changed",
                Change::Removed => "removed",
                Change::Rights => "changed the rights of",
            };
            format!("{what} `{}`", crate::render::words::one_line(&self.called_here(&u.path)))
        };
        let all: Vec<String> = all.iter().map(kind).collect();
        let what = match all.split_last() {
            Some((last, rest)) if !rest.is_empty() => format!("{} and {last}", rest.join(", ")),
            _ => all.concat(),
        };
        let what =
            format!("a task {what}, but in a directory of its own: here nothing has changed");
        let line = self.keeping(alone).and_then(|option| command_with(&[option]));
        Some(match line {
            Some(line) if self.is_here(alone) => {
                format!("{what}. This runs the tasks here, as GNU parallel does: {line}")
            }
            Some(line) => format!("{what}. This brings changes back: {line}"),
            None => format!("{what}. `filch map --collect` brings changes back"),
        })
    }

    /// Returns a path in the directory of a task as it is called in this one.
    fn called_here(&self, path: &str) -> String {
        let inner = path.strip_prefix(&*self.below).and_then(|path| path.strip_prefix('/'));
        match inner {
            _ if self.below.is_empty() => path.to_owned(),
            Some(inner) => inner.to_owned(),
            None => format!("{}{path}", "../".repeat(self.below.split('/').count())),
        }
    }

    fn is_here(&self, alone: bool) -> bool {
        alone && self.may_be_here
    }

    /// Returns the option that keeps what tasks change, unless the command has it.
    fn keeping(&self, alone: bool) -> Option<&'static str> {
        if self.is_here(alone) { Some("--here") } else { (!self.collects).then_some("--collect") }
    }

    pub(crate) fn on_failure(&self, r: &TaskResult, alone: bool) -> Option<String> {
        let text = r.stderr.kept.inline().and_then(Result::ok).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let not_found = r.cause == Some(TaskCause::Exit(127));
        let of_files = || {
            let lines = text.lines().filter(|line| says(line, &MISSING));
            python_module(&text)
                .or_else(|| lines.into_iter().find_map(|line| self.missing_file(line, alone)))
                .or_else(|| self.beside(&text))
        };
        let of_programs = || {
            let program = missing_program(&text).map(|program| self.program(program, alone));
            program.or(Some(INSTALL.to_owned())).filter(|_| not_found)
        };
        self.apart.then(of_files).flatten().or_else(of_programs)
    }

    /// Returns advice about a program that a node does not have.
    fn program(&self, name: &str, alone: bool) -> String {
        match shell_context::which(name, &std::env::var_os("PATH").unwrap_or_default()) {
            Some(path) if !self.has_path => {
                let is =
                    format!("`{name}` is {} here, but not in the PATH of tasks", path.display());
                match command_with(&["--env", "PATH"]).filter(|_| alone) {
                    Some(line) => format!("{is}; this gives them yours: {line}"),
                    None => format!(
                        "{is}; --env PATH gives them yours, if the other machines have it there, too"
                    ),
                }
            }
            _ if !self.apart && self.has_path => {
                format!("install `{name}` on that node, or leave the node out with --not-on")
            }
            _ if Path::new(name).is_file() => {
                format!("a program of this directory is called `./{name}`, and then goes along")
            }
            _ => INSTALL.to_owned(),
        }
    }

    /// Returns advice about a file or directory that is here and that this message names.
    fn missing_file(&self, line: &str, alone: bool) -> Option<String> {
        let ends = |c: char| c.is_whitespace() || "'\"`‘’“”:,;()<>[]".contains(c);
        for token in line.split(ends).map(|word| word.trim_end_matches('.')) {
            let Some(name) = here(token) else {
                let dir = token.rsplit_once('/').and_then(|(dir, _)| here(dir));
                if let Some(dir) = dir.filter(|dir| Path::new(dir).is_dir() && !self.has(dir)) {
                    return self.directory(&dir, alone);
                }
                continue;
            };
            if !self.has(&name) {
                let is_value = self.values.contains(&name);
                let line = command_with(&["-i", if is_value { "{}" } else { &name }])?;
                return Some(format!(
                    "`{name}` is here, but was not sent along; this does it: {line}"
                ));
            }
        }
        None
    }

    /// Returns advice about a directory here that a task wanted to write into.
    fn directory(&self, dir: &str, alone: bool) -> Option<String> {
        let is = format!("`{dir}` is here, but not where the task ran");
        let dir = format!("{dir}/");
        Some(match self.keeping(alone) {
            Some("--here") => {
                let line = command_with(&["--here"])?;
                format!("{is}. This runs the tasks here, as GNU parallel does: {line}")
            }
            Some(collect) => {
                let line = command_with(&[collect, "-i", &dir])?;
                format!("{is}. This sends it along, and brings back what is written: {line}")
            }
            None => format!("{is}. This sends it along: {}", command_with(&["-i", &dir])?),
        })
    }

    /// Returns true if this was sent along with the first task.
    fn has(&self, path: &str) -> bool {
        let is = |place: &String| match place.strip_suffix('/') {
            Some(".") => true,
            Some(dir) => Path::new(path).starts_with(dir),
            None => place == path,
        };
        self.sent.iter().any(is)
    }

    /// Returns advice about files beside an input that have its name and one more extension, as an
    /// index has.
    fn beside(&self, text: &str) -> Option<String> {
        let files = self.sent.iter().filter(|name| !name.ends_with('/') && says(text, &["index"]));
        let (mut names, mut options) = (Vec::new(), Vec::new());
        for file in files {
            let dir = Path::new(file).parent().unwrap_or(Path::new(""));
            let list = if dir == Path::new("") { Path::new(".") } else { dir };
            let entries = std::fs::read_dir(list).into_iter().flatten().flatten();
            let mut all: Vec<String> = entries
                .filter_map(|entry| Some(dir.join(entry.file_name().into_string().ok()?)))
                .filter_map(|path| path.into_os_string().into_string().ok())
                .filter(|path| path.strip_prefix(file).is_some_and(|end| end.starts_with('.')))
                .filter(|path| !self.has(path))
                .collect();
            all.sort_unstable();
            for path in all {
                let end = path.strip_prefix(file).unwrap_or_default();
                let is_value = self.values.iter().any(|value| value == file);
                options.push("-i".to_owned());
                options.push(if is_value { format!("{{}}{end}") } else { path.clone() });
                names.push(format!("`{path}`"));
            }
        }
        if names.is_empty() || names.len() > BESIDE {
            return None;
        }
        let options: Vec<&str> = options.iter().map(String::as_str).collect();
        let (names, line) = (names.join(", "), command_with(&options)?);
        Some(format!(
            "not sent along, though beside a file that was: {names}; this does it: {line}"
        ))
    }
}

fn says(text: &str, any: &[&str]) -> bool {
    let text = text.to_lowercase();
    any.iter().any(|phrase| text.contains(phrase))
}

/// Returns the path of something in this directory that a program named: as it is, or below the
/// directory of a task.
fn here(token: &str) -> Option<String> {
    let ends =
        std::iter::once(token).chain(token.match_indices('/').map(|(at, _)| &token[at + 1..]));
    let mut paths = ends.filter_map(|end| normalise(end).ok());
    // A pipe or a device cannot go along.
    paths.find(|path| Path::new(path).is_file() || Path::new(path).is_dir())
}

/// Returns the name of a program that a shell or a node did not find.
fn missing_program(text: &str) -> Option<&str> {
    let ends = [": command not found", ": not found"];
    let line = text.lines().find_map(|line| ends.iter().find_map(|end| line.split_once(end)))?.0;
    let name = line.rsplit(": ").next().filter(|name| !name.is_empty())?;
    (!name.contains('/')).then_some(name)
}

/// Returns advice about a module that a Python program did not find.
fn python_module(text: &str) -> Option<String> {
    let (_, name) = text.split_once("No module named '")?;
    let name = name.split(['\'', '.']).next().filter(|name| !name.is_empty())?;
    let file = format!("{name}.py");
    let module = [file.as_str(), name].into_iter().find(|path| Path::new(path).exists());
    if let Some(module) = module {
        let line = command_with(&["-i", module])?;
        return Some(format!("`{module}` is here, but was not sent along; this does it: {line}"));
    }
    let home = PathBuf::from(std::env::var_os("HOME")?);
    let versions = std::fs::read_dir(home.join(".local/lib")).into_iter().flatten().flatten();
    let mut sites = versions.map(|version| version.path().join("site-packages"));
    sites.find(|site| site.join(name).exists() || site.join(&file).exists())?;
    let line = command_with(&["--env", "HOME"])?;
    Some(format!(
        "`{name}` is in your home, and tasks have one of their own; this gives them yours: {line}"
    ))
}

/// Returns the command line of this process with more options.
fn command_with(options: &[&str]) -> Option<String> {
    let text = |arg: std::ffi::OsString| {
        filch_types::text::from_bytes(arg.as_encoded_bytes()).into_owned()
    };
    with_options(std::env::args_os().map(text), options)
}

/// Returns a command line with more options, quoted for a shell.
fn with_options(args: impl Iterator<Item = String>, options: &[&str]) -> Option<String> {
    let mut line = vec!["filch".to_owned()];
    let mut args = args.skip(1);
    let is_command = |arg: &String| ["map", "run", "submit"].contains(&arg.as_str());
    loop {
        let arg = args.next()?;
        line.push(quote(&arg));
        if is_command(&arg) {
            line.extend(options.iter().map(|word| quote(word)));
            break;
        }
    }
    let mut values = None;
    for arg in args {
        match &mut values {
            Some(0) => {
                line.push("…".to_owned());
                break;
            }
            Some(left) => *left -= 1,
            None if arg == ":::" => values = Some(VALUES),
            None => {}
        }
        line.push(quote(&arg));
    }
    Some(line.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_that_a_message_names() {
        let advice = Advice { apart: true, sent: vec!["Cargo.toml".into()], ..Advice::default() };
        let of = |line: &str| here(line).filter(|name| !advice.has(name));
        assert_eq!(of("./src/lib.rs").as_deref(), Some("src/lib.rs"));
        assert_eq!(of("/var/lib/filch/work/0/w1/src").as_deref(), Some("src"));
        assert_eq!((of("none"), of("Cargo.toml"), of("..")), (None, None, None));
    }

    #[test]
    fn programs_that_are_missing() {
        for (text, want) in [
            ("filch: tool: command not found on this node\n", Some("tool")),
            ("bash: line 1: tool: command not found\n", Some("tool")),
            ("sh: 1: tool: not found\n", Some("tool")),
            ("sh: 1: ./tool: not found\n", None),
            ("error: 404\n", None),
        ] {
            assert_eq!(missing_program(text), want, "{text}");
        }
    }

    #[test]
    fn what_changed_is_told_in_one_sentence() {
        let change = |change, path: &str| Unclaimed { change, path: path.to_owned() };
        let all = [change(Change::Made, "a.gz"), change(Change::Removed, "a")];
        let advice = Advice { apart: true, may_be_here: true, ..Advice::default() };
        let said = advice.on_changes(&all, true).unwrap();
        assert!(said.starts_with("a task made `a.gz` and removed `a`, but in a"), "{said}");
        assert_eq!(
            (advice.keeping(true), advice.keeping(false)),
            (Some("--here"), Some("--collect"))
        );
    }

    #[test]
    fn the_command_that_works_can_be_typed() {
        let line = |text: &str| with_options(text.split(' ').map(str::to_owned), &["-i", "sim.py"]);
        assert_eq!(
            line("/x/filch -q map -- python sim.py ::: 1 2 3 4 5").unwrap(),
            "filch -q map -i sim.py -- python sim.py ::: 1 2 3 …"
        );
        assert_eq!(line("filch retry 1a2b"), None);
    }
}
