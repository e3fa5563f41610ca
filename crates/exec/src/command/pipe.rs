//! Pipes with a program that the node lacks. A shell counts only the last program of a pipe, so the task would
//! succeed without its data.

use std::cell::LazyCell;

use filch_types::manifest::{Program, Step};
use filch_types::shell::{self, Word};
use filch_types::template::Template;

/// Number of bytes of stderr that are looked through.
pub(super) const READ: u64 = 64 << 10;
/// Ends of the lines in which `env` says that it could not start a program.
const ENV_ERRORS: [&str; 2] = ["No such file or directory", "Permission denied"];

/// Returns true if a program is a line of shell that may have a pipe.
pub(super) fn is_in(program: &Program) -> bool {
    let is_line = matches!(program, Program::Shell { .. });
    (is_line || program.args().iter().any(|word| word.is_text("-c")))
        && shell::may_have_pipe(program.args())
}

/// Returns true if stderr says that a program of the line could not be started, and the line has no alternative (`||`). The program is
/// missing or may not be executed, or so is its interpreter. `fill` puts the task's values into a template.
pub(super) fn lacks_program(
    step: &Step,
    fill: &dyn Fn(&Template) -> String,
    stderr: &[u8],
) -> bool {
    let line = LazyCell::new(|| step.program.line());
    let (text, words) =
        (LazyCell::new(|| fill(&line)), LazyCell::new(|| shell::all_words(&line, &|_| None)));
    // A program of the line may do without one that it starts itself.
    let is_named = |path: &str| {
        let has_name = |text: &str| text.contains(last_part(path));
        let is_used = |name: &str| shell::variables(&text).any(|used| used == name);
        has_name(&text)
            || step.env.iter().any(|(name, value)| is_used(name) && has_name(&fill(value)))
            || runs_variable(&line)
    };
    let is_program = |path: &str| {
        let is_of_path = words.iter().all(|one| fill(&one.text) != path);
        let name = if is_of_path && path.starts_with('/') { last_part(path) } else { path };
        words.iter().any(|one| one.is_program && fill(&one.text) == name)
    };
    let missing = |said: &str| {
        let mut parts = said.split(": ");
        let name = match last_part(parts.next()?) {
            // As in `bash: line 1: ./x: Permission denied`. The same is said of files that are no programs.
            "bash" | "sh" | "dash" => match parts.find(|part| !is_line_number(part))? {
                "hash" | "type" => None,
                name if said.ends_with(" not found") => is_named(name).then_some(name),
                path => (path.contains('/') && is_program(path)).then_some(path),
            },
            // As in `/usr/bin/env: 'ruby': No such file or directory`, which does not name the script.
            "env" if ENV_ERRORS.iter().any(|error| said.ends_with(error)) => parts.next(),
            _ => None,
        };
        Some(last_part(name?.trim_matches(['\'', '‘', '’'])).to_owned())
    };
    let stderr = String::from_utf8_lossy(stderr);
    stderr.lines().filter_map(missing).any(|name| !has_alternative(&line, &words, &name))
}

/// Returns true if a variable stands in the place of a program, where it may have any name.
fn runs_variable(line: &Template) -> bool {
    let words = shell::all_words(line, &|_| Some(Template::literal("$")));
    words.iter().any(|word| word.is_program && last_part(&word.text.to_string()).contains('$'))
}

fn last_part(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

fn is_line_number(text: &str) -> bool {
    text.trim_start_matches("line ").parse::<u32>().is_ok()
}

/// Returns true if a line has a `||` that may be meant for a program. One in a word without that name, as for awk, is not.
fn has_alternative(line: &Template, words: &[Word], program: &str) -> bool {
    let count = |text: &Template| text.to_string().matches("||").count();
    let is_it = |piece: &Template| last_part(&piece.to_string()) == program;
    let others = words.iter().filter(|word| !word.is_line && !word.pieces().iter().any(is_it));
    count(line) > others.map(|word| count(&word.text)).sum()
}
