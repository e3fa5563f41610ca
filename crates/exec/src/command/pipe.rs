//! Pipes with a program that the node lacks. A shell counts only the last program of a pipe, so the task would
//! succeed without its data.

use std::cell::LazyCell;

use filch_types::manifest::Program;
use filch_types::shell;
use filch_types::template::Template;

/// Number of bytes of stderr that are looked through.
pub(super) const READ: u64 = 64 << 10;

/// Returns true if a program is a line of shell with a pipe and no alternative (`||`) to a program that may be missing.
pub(super) fn is_in(program: &Program) -> bool {
    let is_line = matches!(program, Program::Shell { .. });
    (is_line || program.args().iter().any(|word| word.is_text("-c")))
        && shell::may_have_pipe(program.args())
}

/// Returns true if stderr says that a program could not be started: it is missing or may not be executed, or so is its interpreter or a library.
pub(super) fn lacks_program(program: &Program, stderr: &[u8]) -> bool {
    let programs = LazyCell::new(|| programs(&program.line()));
    String::from_utf8_lossy(stderr).lines().any(|line| {
        let mut parts = line.split(": ");
        match parts.next().and_then(|path| path.rsplit('/').next()) {
            // As in `bash: line 1: ./x: Permission denied`. The same is said of files that are no programs.
            Some("bash" | "sh" | "dash") => {
                line.ends_with(" not found")
                    || parts.take(2).any(|name| programs.iter().any(|one| one.is_text(name)))
            }
            Some("env") => line.ends_with(": No such file or directory"),
            _ => parts.next() == Some("error while loading shared libraries"),
        }
    })
}

/// Returns the programs that a line names by their paths, also in a line behind `-c`.
fn programs(line: &Template) -> Vec<Template> {
    let words = |line: &Template| shell::words(line, &|_| None);
    let mut all = words(line);
    let inner: Vec<_> =
        all.iter().filter(|word| word.is_line).flat_map(|word| words(&word.text)).collect();
    all.extend(inner);
    all.into_iter()
        .filter(|word| word.is_program && word.text.to_string().contains('/'))
        .map(|word| word.text)
        .collect()
}
