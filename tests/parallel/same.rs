//! Command lines that print the same with GNU parallel and with `filch map`. `cases.txt` has them, and
//! docs/coming-from-parallel.md those that print something else, with the reason.

use libtest_mimic::Trial;

use crate::harness::{User, skip};
use crate::{ONE, new_dir, test};

/// Definition of the command `parallel` for each program.
const GNU: &str = r#"parallel() { command parallel --will-cite "$@"; }"#;
const OURS: &str = r#"parallel() { filch -q map "$@"; }"#;

/// Where GNU parallel keeps what it finds out about a machine, which takes it half a second.
const KNOWN_TO_GNU: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/parallel");

/// Command lines in the table of differences.
fn known() -> Vec<String> {
    let page = include_str!("../../docs/coming-from-parallel.md");
    let (_, table) = page.split_once("## What is different").expect("a chapter");
    let lines = table.lines().take_while(|line| !line.starts_with("## "));
    let cell =
        |line: &str| Some(line.strip_prefix("| `")?.split_once("` | ")?.0.replace(r"\|", "|"));
    lines.filter_map(cell).collect()
}

/// Runs a line in a new directory with the files of `prepare`. Returns its stdout, and whether it
/// succeeded.
fn run(user: &User, program: &str, line: &str) -> (String, bool) {
    let dir = new_dir();
    let shell = |script: &str| {
        let here = user.bash(script).dir(dir.path()).env("HOME", dir.path());
        let here = here.env("PARALLEL_HOME", KNOWN_TO_GNU);
        here.env("LC_ALL", "C.UTF-8").env("SHELL", "/bin/bash").run()
    };
    shell(include_str!("prepare")).ok();
    let done = shell(&format!("{program}\n{line}"));
    (done.out.escape_ascii().to_string(), done.code() == 0)
}

pub fn tests() -> Vec<Trial> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    if !std::env::split_paths(&path).any(|dir| dir.join("parallel").exists()) {
        skip("command lines of GNU parallel", "needs GNU parallel (apt-get install parallel)");
        return Vec::new();
    }
    let lines = include_str!("cases.txt").lines();
    let cases: Vec<&str> =
        lines.filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
    std::fs::create_dir_all(KNOWN_TO_GNU).expect("a directory");
    let known: Vec<String> = known();
    let stray: Vec<_> = known.iter().filter(|line| !cases.contains(&line.as_str())).collect();
    assert!(stray.is_empty(), "in the document, but not in tests/parallel/cases.txt: {stray:#?}");
    let one = |line: &'static str| {
        let differs = known.iter().any(|known| known == line);
        test("as GNU parallel", line, move || {
            let (gnu, ours) = ONE.with(|node| (run(node, GNU, line), run(node, OURS, line)));
            assert_eq!(
                gnu != ours,
                differs,
                "docs/coming-from-parallel.md must list exactly the lines that differ: {line}\n  parallel: {gnu:?}\n  filch:    {ours:?}"
            );
        })
    };
    cases.into_iter().map(one).collect()
}
