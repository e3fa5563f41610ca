//! Pipes with a program that the node lacks. A shell counts only the last program of a pipe, so the task would
//! succeed without its data.

use std::cell::LazyCell;
use std::io::Read;
use std::path::Path;

use filch_types::manifest::Program;
use filch_types::shell;
use filch_types::template::Template;
use rustix::fs::OFlags;

/// Number of bytes of stderr that are looked through.
pub(super) const READ: u64 = 64 << 10;

/// Returns true if a program is a line of shell with a pipe and no alternative (`||`) to a program that may be missing.
pub(super) fn is_in(program: &Program) -> bool {
    let is_line = matches!(program, Program::Shell { .. });
    (is_line || program.args().iter().any(|word| word.is_text("-c")))
        && shell::may_have_pipe(program.args())
}

/// Returns true if stderr says that a program of the line could not be started: it is missing or may not be executed, or so is its
/// interpreter. `dir` is where the task ran.
pub(super) fn lacks_program(program: &Program, dir: &Path, stderr: &[u8]) -> bool {
    let programs = LazyCell::new(|| programs(&program.line()));
    String::from_utf8_lossy(stderr).lines().any(|line| {
        let mut parts = line.split(": ");
        match parts.next().and_then(|path| path.rsplit('/').next()) {
            // As in `bash: line 1: ./x: Permission denied`. The same is said of files that are no programs.
            Some("bash" | "sh" | "dash") => {
                line.ends_with(" not found")
                    || parts.take(2).any(|name| programs.iter().any(|one| one == name))
            }
            // As in `/usr/bin/env: 'ruby': No such file or directory`. A script may do without one that it calls itself.
            Some("env") => parts.next().is_some_and(|name| {
                let name = name.trim_matches(['\'', '‘', '’']);
                programs.iter().any(|script| is_run_by(&dir.join(script), name))
            }),
            _ => false,
        }
    })
}

/// Returns true if the first line of a script names this interpreter.
fn is_run_by(script: &Path, interpreter: &str) -> bool {
    let mut start = [0; 256];
    let read = crate::dirs::open_regular(script, OFlags::RDONLY)
        .and_then(|mut file| file.read(&mut start));
    let text = String::from_utf8_lossy(&start[..read.unwrap_or(0)]);
    let line = text.lines().next().and_then(|line| line.strip_prefix("#!"));
    line.is_some_and(|line| line.split_whitespace().any(|word| word == interpreter))
}

/// Returns the programs that a line names by their paths, also in a line behind `-c`.
fn programs(line: &Template) -> Vec<String> {
    let words = |line: &Template| shell::words(line, &|_| None);
    let mut all = words(line);
    let inner: Vec<_> =
        all.iter().filter(|word| word.is_line).flat_map(|word| words(&word.text)).collect();
    all.extend(inner);
    let programs = all.iter().filter(|word| word.is_program).map(|word| word.text.to_string());
    programs.filter(|path| path.contains('/')).collect()
}
