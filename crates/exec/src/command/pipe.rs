//! Pipes with a program that the node lacks. A shell counts only the last program of a pipe, so the task would
//! succeed without its data.

use filch_types::manifest::Program;
use filch_types::shell;

/// Number of bytes of stderr that are looked through.
pub(super) const READ: u64 = 64 << 10;

/// Returns true if a program is a line of shell with a pipe and no alternative (`||`) to a program that may be missing.
pub(super) fn is_in(program: &Program) -> bool {
    let is_line = matches!(program, Program::Shell { .. });
    (is_line || program.args().iter().any(|word| word.is_text("-c")))
        && shell::may_have_pipe(program.args())
}

/// Returns true if the shell itself says that there is no such program, as in `bash: line 1: x: command not found`.
pub(super) fn lacks_program(stderr: &[u8]) -> bool {
    String::from_utf8_lossy(stderr).lines().any(|line| {
        let shell = line.split(": ").next().and_then(|path| path.rsplit('/').next());
        matches!(shell, Some("bash" | "sh" | "dash")) && line.ends_with(" not found")
    })
}
