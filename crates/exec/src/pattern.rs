//! Patterns for outputs: `*`, `?` and `[a-z]` match within a name, as in a shell, and `**` matches
//! any number of directories. With a `/` at its end, a pattern takes only directories.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use filch_types::template::{Part, is_hidden_from, plain_pattern};
use filch_types::{Output, OutputKind, text};
use glob::Pattern as Name;

use crate::tree::{Pick, is_too_deep};

/// Component of a pattern.
enum Component {
    Name(Name),
    /// `**`.
    Any,
}

/// A pattern for paths in a task's directory.
pub(crate) struct Pattern {
    parts: Vec<Component>,
    /// Path that matches literally, for a file whose name contains wildcards.
    literal: String,
    /// True if only directories match, and no links to them. The caller looks at that: paths do not tell.
    pub(crate) only_directories: bool,
}

impl Pattern {
    /// Parses a pattern. An invalid one matches only a file with exactly this name.
    pub(crate) fn new(pattern: &str, literal: &str) -> Self {
        let (only_directories, mut pattern) =
            (pattern.ends_with('/'), pattern.trim_end_matches('/'));
        if only_directories && pattern.rsplit('/').next() == Some("**") {
            // The directories at the top bring all others.
            pattern = &pattern[..pattern.len() - 1];
        }
        let part = |text: &str| match text {
            "**" => Ok(Component::Any),
            _ => Name::new(&plain_pattern(text)).map(Component::Name),
        };
        let parts = pattern.split('/').map(part).collect::<Result<_, _>>().unwrap_or_default();
        Self { parts, literal: literal.to_owned(), only_directories }
    }

    /// Returns whether a path is skipped, entered or taken.
    pub(crate) fn pick(&self, path: &Path) -> Pick {
        let path = text::from_path(path);
        let names: Vec<&str> = path.split('/').collect();
        let literal = Path::new(&self.literal);
        let by_name = if literal == Path::new(&*path) {
            Pick::Take
        } else if literal.starts_with(&*path) {
            Pick::Enter
        } else {
            Pick::Skip
        };
        by_name.max(look(&self.parts, &names))
    }

    /// Returns whether a path is taken, or a directory that contains it.
    pub(crate) fn has(&self, path: &Path) -> bool {
        let is_looked_at = |above: &&Path| !above.as_os_str().is_empty() && !is_too_deep(above);
        let mut all = path.ancestors().filter(is_looked_at);
        all.any(|above| self.pick(above) == Pick::Take)
    }

    /// Returns the same for a path that is no directory.
    pub(crate) fn has_file(&self, path: &Path) -> bool {
        let taken = if self.only_directories { path.parent() } else { Some(path) };
        taken.is_some_and(|path| self.has(path))
    }
}

/// Returns what is in `dir` and could be this output of a task with any values. Single files are looked for only `beside` those
/// that tasks name, in these directories. Blocks.
pub fn like_output(output: &Output, dir: &Path, beside: &BTreeSet<PathBuf>) -> Vec<PathBuf> {
    let mut form = String::new();
    for part in &output.path.0 {
        let text = if let Part::Text(text) = part { text } else { "*" };
        form.push_str(if form.ends_with('*') { text.trim_start_matches('*') } else { text });
    }
    let form = form.trim_start_matches("./");
    match (output.kind, Name::new(form)) {
        (OutputKind::Pattern, _) => find(&Pattern::new(form, ""), dir),
        // Everything looks like an output that is only a placeholder.
        (OutputKind::Path, Ok(name)) if form != "*" => {
            let entries =
                beside.iter().flat_map(|inner| dir.join(inner).read_dir()).flatten().flatten();
            let fits = |path: &PathBuf| {
                path.strip_prefix(dir).is_ok_and(|inner| name.matches(&text::from_path(inner)))
            };
            entries.map(|entry| entry.path()).filter(fits).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns what a pattern takes in a directory. Follows no link.
fn find(pattern: &Pattern, dir: &Path) -> Vec<PathBuf> {
    let (mut open, mut found) = (vec![PathBuf::new()], Vec::new());
    while let Some(inner) = open.pop() {
        for entry in dir.join(&inner).read_dir().into_iter().flatten().flatten() {
            let path = inner.join(entry.file_name());
            let is_dir = || entry.file_type().is_ok_and(|kind| kind.is_dir());
            match pattern.pick(&path) {
                Pick::Take if pattern.only_directories && !is_dir() => {}
                Pick::Take => found.push(dir.join(path)),
                Pick::Enter if is_dir() => open.push(path),
                _ => {}
            }
        }
    }
    found
}

/// Follows all ways through the pattern at once: to try one after the other would take for ever with several `**`.
fn look(parts: &[Component], names: &[&str]) -> Pick {
    // Whether the names so far lead to each component, or to the end.
    let mut reached: Vec<bool> = (0..=parts.len()).map(|at| at == 0).collect();
    for name in names {
        let mut next = vec![false; reached.len()];
        for (at, part) in parts.iter().enumerate() {
            match part {
                _ if !reached[at] => {}
                Component::Name(part) => {
                    next[at + 1] |= !is_hidden_from(part.as_str(), name) && part.matches(name)
                }
                Component::Any if at + 1 == parts.len() => return Pick::Take,
                Component::Any => {
                    reached[at + 1] = true;
                    // As in a shell, hidden directories are not searched.
                    next[at] |= !name.starts_with('.');
                }
            }
        }
        reached = next;
    }
    match reached.iter().rposition(|is| *is) {
        Some(at) if at == parts.len() => Pick::Take,
        Some(_) => Pick::Enter,
        None => Pick::Skip,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_double_stars_cost_little() {
        let (pattern, deep) = (Pattern::new(&("**/".repeat(30) + "x"), ""), "d/".repeat(60));
        assert_eq!(pattern.pick(Path::new(&format!("{deep}y"))), Pick::Enter);
        assert_eq!(pattern.pick(Path::new(&format!("{deep}x"))), Pick::Take);
    }

    #[test]
    fn with_a_slash_files_count_only_in_directories() {
        for text in ["*/", "**/"] {
            let (pattern, at) = (Pattern::new(text, ""), Path::new);
            assert!(pattern.has(at("d")) && pattern.has_file(at("d/.x")), "{text}");
            assert!(!pattern.has_file(at("Makefile")) && !pattern.has(at(".git")), "{text}");
        }
    }

    #[test]
    fn as_a_shell_does() {
        for (pattern, path, want) in [
            ("plots/*.png", "plots/a.png", Pick::Take),
            ("plots/*.png", "plots", Pick::Enter),
            ("plots/*.png", "plots/a.txt", Pick::Skip),
            ("plots/*.png", "plots/d/a.png", Pick::Skip),
            ("*.png", ".a.png", Pick::Skip),
            ("*.*", ".bashrc", Pick::Skip),
            ("**/*.git", "d/.git", Pick::Skip),
            ("[.]a", ".a", Pick::Skip),
            (".*", ".a", Pick::Take),
            ("*", "d", Pick::Take),
            ("**/*.log", "a.log", Pick::Take),
            ("**/*.log", "d/e/a.log", Pick::Take),
            ("**/*.log", "d/e", Pick::Enter),
            ("**/*.log", "d/.e/a.log", Pick::Skip),
            ("d/**", "d/x", Pick::Take),
            ("x[12]", "x1", Pick::Take),
            ("[[:alpha:]][[:space:]]", "é ", Pick::Take),
            ("x[^1]", "x1", Pick::Skip),
            ("x[[:digit:]]", "x1", Pick::Take),
            ("x[1].csv", "x[1].csv", Pick::Take),
            ("d/x[", "d", Pick::Enter),
            ("d/x[", "d/x[", Pick::Take),
        ] {
            assert_eq!(
                Pattern::new(pattern, pattern).pick(Path::new(path)),
                want,
                "{pattern} {path}"
            );
        }
    }
}
