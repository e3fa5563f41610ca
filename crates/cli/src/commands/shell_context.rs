//! Context that tasks take from the shell in which a command was typed.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::ffi::{OsStr, OsString};
use std::fs::FileType;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use filch_client::{JobBuilder, Plan, PlannedTask};
use filch_types::manifest::{Generator, Program};
use filch_types::template::{self, Template};
use filch_types::{shell, text};

use crate::context::Context;
use crate::error::Error;

/// Variables that the node or the shell of the task sets. Names that begin with `FILCH_` are the node's, too.
const OWN: [&str; 11] =
    ["PATH", "HOME", "TMPDIR", "LANG", "TZ", "PWD", "OLDPWD", "SHLVL", "HOSTNAME", "OPTARG", "_"];

/// Variables that belong to a session on this machine. Those that end with `_` are beginnings.
const SESSION: [&str; 17] = [
    "DBUS_",
    "DISPLAY",
    "GPG_",
    "LS_COLORS",
    "SSH_",
    "TERM",
    "TERMCAP",
    "TERMINFO",
    "TERMINFO_",
    "TERM_PROGRAM",
    "TERM_PROGRAM_",
    "TERM_SESSION_ID",
    "TMUX",
    "TMUX_",
    "WAYLAND_",
    "XAUTHORITY",
    "XDG_",
];

/// Number of tasks whose scripts are looked for.
const MAX_TASKS: u32 = 256;
/// Number of files that are looked at for them.
const MAX_FILES: usize = 200_000;
/// Size of the largest script, in bytes.
const MAX_SCRIPT: u64 = 256 * 1024;

/// Directories in which programs are the same for everybody.
const SYSTEM: [&str; 6] =
    ["/bin", "/sbin", "/usr/bin", "/usr/sbin", "/usr/local/bin", "/usr/local/sbin"];

/// Returns the shell that runs lines: bash for people who use it or zsh, because their lines may
/// contain `[[ … ]]` or `{a,b}`, and sh for all others.
pub(crate) fn shell() -> &'static str {
    shell_of(&std::env::var_os("SHELL").unwrap_or_default())
}

fn shell_of(path: &OsStr) -> &'static str {
    match Path::new(path).file_name().and_then(OsStr::to_str) {
        Some("bash" | "zsh") => "bash",
        _ => "sh",
    }
}

/// Returns the place of the first word that a shell in a command runs as code: the one behind options that have `-c`.
pub(crate) fn code_at(words: &[impl AsRef<str>]) -> Option<usize> {
    let is_shell =
        |word: &str| matches!(word.rsplit('/').next(), Some("sh" | "bash" | "dash" | "zsh"));
    let (mut is_option, mut has_argument, mut has_code) = (false, false, false);
    for (at, word) in words.iter().map(AsRef::as_ref).enumerate() {
        if std::mem::take(&mut has_argument) {
            continue;
        }
        // Options of the shell end at its script.
        match word.strip_prefix(['-', '+']).filter(|_| is_option) {
            Some(long) if long.starts_with('-') => {
                has_argument = matches!(long, "-rcfile" | "-init-file")
            }
            Some(letters) => {
                has_code |= letters.contains('c');
                has_argument = letters.ends_with(['o', 'O']);
            }
            None if has_code => return Some(at),
            None => is_option = is_shell(word),
        }
    }
    // A value is added to such a command.
    has_code.then_some(words.len())
}

/// Returns a warning if values go into the text of `sh -c` as they are, and one of them is more to that shell than a word.
pub(crate) fn value_as_code(plan: &Plan) -> Option<String> {
    let commands: Vec<Vec<Template>> = match &plan.step().program {
        Program::Command { argv } => vec![argv.clone()],
        Program::Shell { line, .. } => {
            let path = |name: &str| {
                let (_, value) = plan.step().env.iter().find(|(known, _)| known == name)?;
                name.starts_with(shell::PASTED).then(|| value.clone())
            };
            let words = shell::words(line, &path);
            let commands = words.chunk_by(|_, next| !next.is_program);
            commands.map(|words| words.iter().map(|word| word.text.clone()).collect()).collect()
        }
        _ => return None,
    };
    commands.iter().find_map(|argv| {
        let words: Vec<String> = argv.iter().map(Template::to_string).collect();
        // The word behind the code is its `$0`. Further ones may start another shell, as those of `find -exec` do.
        let next = |at: &usize| Some(at + 2 + code_at(words.get(at + 2..)?)?);
        std::iter::successors(code_at(&words), next)
            .find_map(|at| value_in_code(plan, argv.get(at)?))
    })
}

/// Returns that warning for the text of one shell.
fn value_in_code(plan: &Plan, text: &Template) -> Option<String> {
    let is_odd =
        |path: &&Template| shell::is_line(&path.expand_path(&template::Context::default()));
    let mut odd = plan.earlier_paths().iter().filter(is_odd).map(Template::to_string);
    if let Some(path) = odd.find(|path| text.to_string().contains(path)) {
        return Some(format!(
            "filch: the shell of `-c` reads the name {path:?} as code; without `sh -c`, `{{in}}` is one word"
        ));
    }
    // A text that is only a placeholder is meant to be a command.
    if text.0.len() == 1 || !text.varies() {
        return None;
    }
    let found = first(plan, |task| task.values.into_iter().find(|value| shell::is_line(value)));
    Some(format!(
        "filch: the shell of `-c` reads the value {:?} as code; without `sh -c`, as in `filch map {}`, each value is one word",
        found?,
        shell::quote(&text.to_string())
    ))
}

/// Refuses a value that a line would not get as it is, or that bash could run where it computes.
pub(crate) fn check_values(plan: &Plan) -> Result<(), Error> {
    let Program::Shell { line, .. } = &plan.step().program else { return Ok(()) };
    let text = line.to_string();
    let lost = |task: PlannedTask| {
        let inputs = Vec::from_iter(task.inputs.into_iter().map(|(_, place)| place));
        let (values, outputs, index) = (&task.values, &task.outputs, task.number);
        let cx = template::Context { values, inputs: &inputs, outputs, index, slot: 0 };
        shell::lost_value(line, &cx)
    };
    if let Some(value) = text.contains("<<").then(|| first(plan, lost)).flatten() {
        return Err(Error::usage(
            format!("a here-document with a quoted end cannot take the value {value:?}"),
            "write its end without quotes: <<END",
        ));
    }
    // In a number, bash runs what is in the index of an array. One value can begin that, and another one go on with it.
    let runs = |PlannedTask { values, .. }| {
        let is_open = values.iter().any(|value| leaves_index_open(value));
        values.into_iter().find(|value| {
            let index = value.split_once('[').map_or("", |(_, index)| index);
            if is_open { value } else { index }.contains(['$', '`'])
        })
    };
    let computes = matches!(plan.step().tasks, Generator::Items { .. })
        && ["((", "[[", "${", "$["].iter().any(|sign| text.contains(sign));
    match computes.then(|| first(plan, runs)).flatten() {
        None => Ok(()),
        Some(value) => Err(Error::usage(
            format!("bash runs the value {value:?} as a command where it takes it for a number"),
            "leave out that value, or write the line without `((`, `[[` and `${`",
        )),
    }
}

/// Returns true if a value has a `[` that it may not close. Quotes and backslashes can hide a `]`.
fn leaves_index_open(value: &str) -> bool {
    let Some((_, index)) = value.split_once('[') else { return false };
    let depth =
        |open: usize, c: char| (open + usize::from(c == '[')).saturating_sub((c == ']').into());
    index.contains(['\'', '"', '\\']) || index.chars().fold(1, depth) > 0
}

/// Returns true if a value might become code in the line as it is printed and logged. Only the line that runs has values in variables.
pub(crate) fn is_unsafe_as_text(plan: &Plan) -> bool {
    let Program::Shell { line, .. } = &plan.step().program else { return false };
    let text = line.to_string().replace("{#}", "");
    let is_odd = |value: &String| value.contains(|c| "$`\\\"';&|()<>\n".contains(c));
    ["((", "$(", "${", "$[", "$'", "<<", "`", "#"].iter().any(|sign| text.contains(sign))
        && first(plan, |task| task.values.into_iter().find(is_odd)).is_some()
}

/// Returns what `find` finds first in a task.
fn first(plan: &Plan, find: impl Fn(PlannedTask) -> Option<String>) -> Option<String> {
    let mut found = None;
    let look = &mut |task: PlannedTask| {
        found = find(task);
        found.is_none()
    };
    plan.each(look).ok().and(found)
}

/// Returns the variables that these words name, as `$REF` or `${REF}`, and that are set here.
pub(crate) fn variables<'a>(words: impl Iterator<Item = &'a String>) -> Vec<(String, String)> {
    let names: BTreeSet<&str> = words.flat_map(|word| shell::variables(word)).collect();
    let names = names.into_iter().filter(|name| !OWN.contains(name) && !name.starts_with("FILCH_"));
    names.filter_map(|name| Some((name.to_owned(), exported(name)?))).collect()
}

/// Returns the value of an exported variable, whatever bytes it has.
pub(crate) fn exported(name: &str) -> Option<String> {
    std::env::var_os(name).map(|value| text::from_path(Path::new(&value)).into_owned())
}

/// Gives the tasks of a job these variables.
pub(crate) fn set(job: JobBuilder, variables: Vec<(String, String)>) -> JobBuilder {
    variables.into_iter().fold(job, |job, (name, value)| job.env(name, value))
}

/// Returns the name of the variable in which bash exports a function.
fn variable_of(function: &str) -> String {
    format!("BASH_FUNC_{function}%%")
}

/// Returns true if bash has exported a function with this name.
pub(crate) fn is_function(name: &str) -> bool {
    std::env::var_os(variable_of(name)).is_some()
}

/// Returns the functions that bash has exported and that a command or `--env` names, and those that
/// they call, each as the variable that has it. Of several words, only the first one can be a
/// function, unless that is a shell.
pub(crate) fn functions(words: &[String], named: &[String]) -> Vec<(String, String)> {
    functions_of(words, named, exported)
}

fn functions_of(
    words: &[String],
    named: &[String],
    exported: impl Fn(&str) -> Option<String>,
) -> Vec<(String, String)> {
    let mut found: Vec<(String, String)> = Vec::new();
    let of_shell = words.first().is_some_and(|word| word == "bash" || word.ends_with("/bash"));
    let named = named.iter().filter(|name| !name.contains('='));
    let mut texts: Vec<String> =
        words.iter().take(if of_shell { words.len() } else { 1 }).chain(named).cloned().collect();
    while let Some(text) = texts.pop() {
        for name in shell::pieces(&Template::literal(text)) {
            let variable = variable_of(&name.to_string());
            let known = found.iter().any(|(known, _)| *known == variable);
            if let Some(body) = (!known).then(|| exported(&variable)).flatten() {
                texts.push(body.clone());
                found.push((variable, body));
            }
        }
    }
    found
}

/// Returns the exported variables, with those that only make sense in this shell if `all` of them
/// are wanted.
pub(crate) fn environment(all: bool) -> Vec<(String, String)> {
    let of_shell = |name: &str| ["_", "PWD", "OLDPWD", "SHLVL"].contains(&name);
    let of_session = |name: &str| {
        OWN.contains(&name)
            || SESSION.iter().any(|one| *one == name || one.ends_with('_') && name.starts_with(one))
    };
    let text = |value: OsString| text::from_path(Path::new(&value)).into_owned();
    let exported = std::env::vars_os().map(|(name, value)| (text(name), text(value)));
    exported
        .filter(|(name, _)| !name.is_empty() && !name.starts_with("FILCH_") && !of_shell(name))
        .filter(|(name, _)| all || !of_session(name))
        .collect()
}

/// Gives the tasks of a plan the exported variables that their scripts name.
pub(crate) fn set_for_scripts(plan: &mut Plan) {
    let exported: HashMap<String, String> = environment(false).into_iter().collect();
    for (path, script) in files_of(plan).iter().filter_map(|path| Some((path, script(path)?))) {
        let computed = shell::variables(if is_for_shell(path, &script) { &script } else { "" });
        let named =
            names_in(&script).chain(computed).filter_map(|name| exported.get_key_value(name));
        named.for_each(|(name, value)| plan.env_of_script(name, value));
    }
}

/// Gives tasks whose values are commands the exported variables and functions that those name.
pub(crate) fn set_for_commands(plan: &mut Plan) {
    let has_functions = environment(true).iter().any(|(name, _)| name.starts_with("BASH_FUNC_"));
    let (mut named, mut called) = (BTreeMap::new(), BTreeMap::new());
    let look = &mut |task: PlannedTask| {
        let line = [task.values.join(" ")];
        let functions = if has_functions { functions(&line, &[]) } else { Vec::new() };
        named.extend(variables(line.iter().chain(functions.iter().map(|(_, body)| body))));
        called.extend(functions);
        true
    };
    // The plan was checked in the same way.
    let _ = plan.each(look);
    named.iter().for_each(|(name, value)| plan.env_of_script(name, value));
    called.into_iter().for_each(|(name, value)| _ = plan.env(name, value));
}

/// Returns the files that may be scripts of the first tasks: their inputs, and what their commands name in directories among those or by an
/// absolute path.
fn files_of(plan: &Plan) -> BTreeSet<PathBuf> {
    let (mut inputs, mut names, mut modules) = (BTreeSet::new(), HashSet::new(), BTreeSet::new());
    let look = &mut |task: PlannedTask| {
        let inner = task.argv.iter().flat_map(|line| words_of(line, plan));
        let mut is_module = false;
        for word in inner.chain(task.argv.iter().cloned()) {
            if std::mem::replace(&mut is_module, word == "-m") {
                let module = word.replace('.', "/");
                modules.extend([format!("{module}.py"), format!("{module}/__main__.py")]);
            }
            let path = text::to_path(&word).into_owned();
            names.extend(path.file_name().map(OsStr::to_owned));
            // It does not go along, but tasks may find it in the same place.
            inputs.extend((path.is_absolute() && path.is_file()).then_some(path));
        }
        inputs
            .extend(task.inputs.iter().map(|(input, _)| Path::new(".").join(text::to_path(input))));
        task.index + 1 < MAX_TASKS && inputs.len() < MAX_FILES
    };
    let _ = plan.each(look);
    let (mut dirs, mut files): (BTreeSet<_>, BTreeSet<_>) =
        inputs.into_iter().partition(|path| path.is_dir());
    let (mut left, mut links) = (MAX_FILES, HashSet::new());
    // Level by level, so that one large directory does not hide a script near the top.
    while !dirs.is_empty() {
        let entries =
            std::mem::take(&mut dirs).into_iter().flat_map(std::fs::read_dir).flatten().flatten();
        for entry in entries.take(left) {
            left -= 1;
            let (path, kind) = (entry.path(), entry.file_type());
            // Each once, because links may lead in circles.
            let is_linked = kind.as_ref().is_ok_and(FileType::is_symlink)
                && path.is_dir()
                && path.canonicalize().is_ok_and(|to| links.insert(to));
            if is_linked || kind.is_ok_and(|kind| kind.is_dir()) {
                dirs.insert(path);
            } else if names.contains(&entry.file_name())
                || modules.iter().any(|module| path.ends_with(module))
            {
                files.insert(path);
            }
        }
    }
    files
}

/// Returns the words of a line, with the variables of the plan, the exported ones and `~` filled in.
fn words_of(line: &str, plan: &Plan) -> impl Iterator<Item = String> + use<> {
    let value = |name: &str| {
        let set = plan.step().env.iter().find(|(known, _)| known == name);
        set.map(|(_, value)| value.clone()).or_else(|| exported(name).map(Template::literal))
    };
    shell::words(&Template::literal(line), &value).into_iter().map(move |word| match word.in_home {
        true => format!("{}/{}", exported("HOME").unwrap_or_default(), word.text),
        false => word.text.to_string(),
    })
}

/// Returns the text of a file if it is a script.
fn script(path: &Path) -> Option<String> {
    std::fs::metadata(path).ok().filter(|m| m.is_file() && m.len() <= MAX_SCRIPT)?;
    let (mut file, mut text) = (std::fs::File::open(path).ok()?, vec![0; 2]);
    file.read_exact(&mut text).ok()?;
    (is_script(path, &text) && file.read_to_end(&mut text).is_ok())
        .then(|| String::from_utf8_lossy(&text).into_owned())
}

/// Returns true for the beginning of a program. Data may contain the name of a variable by chance, and its
/// value, perhaps a password, must not travel for that.
fn is_script(path: &Path, text: &[u8]) -> bool {
    let end = path.extension().and_then(OsStr::to_str).unwrap_or_default();
    text.starts_with(b"#!")
        || ["sh", "bash", "py", "pl", "R", "r", "rb", "js", "jl", "awk", "mk"].contains(&end)
}

/// Returns true if the first line of a script, or else its ending, names a shell. Only there is `((N))` a variable of the environment.
fn is_for_shell(path: &Path, script: &str) -> bool {
    match script.strip_prefix("#!").and_then(|rest| rest.lines().next()) {
        Some(line) => line.split_whitespace().any(|word| word.ends_with("sh")),
        None => path.extension().is_some_and(|end| end == "sh" || end == "bash" || end == "mk"),
    }
}

/// Returns the words of a script that follow a dollar, a brace or a quote.
fn names_in(script: &str) -> impl Iterator<Item = &str> {
    let begins = script.match_indices(['$', '{', '"', '\'']);
    begins.filter_map(|(at, _)| {
        let rest = &script[at + 1..];
        let end = rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        Some(&rest[..end.unwrap_or(rest.len())]).filter(|name| !name.is_empty())
    })
}

/// Returns the path of a program in the directories of a `PATH`.
pub(crate) fn which(program: &str, path: &OsStr) -> Option<PathBuf> {
    let runs = |file: &PathBuf| {
        let executable = |m: std::fs::Metadata| m.is_file() && m.permissions().mode() & 0o111 != 0;
        std::fs::metadata(file).is_ok_and(executable)
    };
    std::env::split_paths(path).map(|dir| dir.join(program)).find(runs)
}

/// Returns a warning if tasks on this machine run another program than the one that runs here.
pub(crate) async fn other_program(cx: &Context, plan: &Plan) -> Result<Option<String>, Error> {
    let Ok(task) = plan.task(0) else { return Ok(None) };
    let path = std::env::var_os("PATH").unwrap_or_default();
    let own = |program: &str| {
        let found = which(program, &path)?;
        (!SYSTEM.iter().any(|dir| found.parent() == Some(Path::new(dir)))).then_some(found)
    };
    let words = shell::words(&Template::literal(task.line), &|_| None);
    let programs = words.iter().filter(|word| word.is_program).map(|word| word.text.to_string());
    let own = programs
        .filter(|name| !name.contains('/'))
        .find_map(|name| own(&name).map(|own| (name, own)));
    let Some((name, own)) = own else { return Ok(None) };
    let of_tasks = which(&name, OsStr::new(&cx.client.node().await?.path));
    Ok(of_tasks.filter(|other| *other != own).map(|other| {
        let (other, own) = (other.display(), own.display());
        format!("filch: tasks run {other}, not {own}; --env PATH gives them your PATH")
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_c_of_a_shell_is_followed_by_code() {
        let at = |line: &str| code_at(&line.split(' ').collect::<Vec<_>>());
        assert_eq!(at("nice /bin/bash --norc -eo pipefail -pc x"), Some(6));
        assert_eq!(at("sh t.sh | sh -ce x"), Some(5));
        assert_eq!([at("sh -c -- x"), at("bash -c -e x"), at("bash -e -c")], [Some(3); 3]);
        assert_eq!(at("bash --rcfile rc -c x"), Some(4));
        assert_eq!([at("bash t.sh -c x"), at("sh t.sh | grep -c x")], [None, None]);
    }

    #[test]
    fn lines_run_in_the_shell_of_who_typed_them() {
        let of = |path: &str| shell_of(OsStr::new(path));
        assert_eq!([of("/bin/bash"), of("/usr/bin/zsh")], ["bash"; 2]);
        assert_eq!([of("/bin/sh"), of("/usr/bin/fish"), of("")], ["sh"; 3]);
    }

    #[test]
    fn functions_with_those_that_they_call() {
        let exported = |variable: &str| match variable {
            "BASH_FUNC_train%%" => Some("() {  prepare $1; }".to_owned()),
            "BASH_FUNC_prepare%%" => Some("() {  train; }".to_owned()),
            _ => None,
        };
        let of = |words: &[&str]| {
            let words: Vec<String> = words.iter().map(|w| (*w).to_owned()).collect();
            functions_of(&words, &[], exported).len()
        };
        assert_eq!(
            [of(&["train", "{}"]), of(&["cd d && train {}"]), of(&["echo", "train"])],
            [2, 2, 0]
        );
        assert_eq!(of(&["/bin/bash", "-c", "train {}"]), 2);
        assert_eq!(functions_of(&[], &["prepare".to_owned()], exported).len(), 2);
    }

    #[test]
    fn names_in_scripts() {
        let script = "echo $REF ${X:-1} $1; os.environ[\"SEED\"]; $ENV{N}; getenv('M') plain";
        let names: Vec<_> = names_in(script).collect();
        assert!(
            ["REF", "X", "SEED", "N", "M"].iter().all(|name| names.contains(name)),
            "{names:?}"
        );
        assert!(!names.contains(&"plain"));
        let is = |path: &str, text: &str| is_script(Path::new(path), text.as_bytes());
        assert!(is("aln.sh", "echo $REF") && is("tool", "#!/bin/sh\n"));
        assert!(!is("people.csv", "\"TOKEN\",\"USER\"") && !is("notes", "$TOKEN"));
        let is = |path: &str, text: &str| is_for_shell(Path::new(path), text);
        assert!(is("a.sh", "((N))") && is("tool", "#!/usr/bin/env bash\n((N))"));
        assert!(!is("a.py", "f((TOKEN, 1))") && !is("tool", "#!/usr/bin/python3\n# sh"));
    }

    #[test]
    fn variables_that_a_line_names() {
        let words = ["$CARGO_PKG_NAME $CARGO_PKG_NAME", "$HOME $NOT_SET_HERE"].map(str::to_owned);
        assert_eq!(variables(words.iter()), [("CARGO_PKG_NAME".into(), "filch".into())]);
    }
}
