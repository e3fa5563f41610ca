//! Places of a line that a shell reads a second time, with the values in them: the text of `trap`, and in bash the word behind `>&`.

use super::{CharRole, Inside, Reader};

/// The command `trap`, up to the end of its text.
pub(super) struct Trap {
    /// Length of `Reader::inside` at the command.
    depth: usize,
    /// Number of characters that are left before the text.
    before: usize,
    /// Reader of the text, as the shell will read it when the signal comes.
    inner: Reader,
}

impl Reader {
    /// Notes where a `trap` begins and ends, and passes on the characters of its text.
    pub(super) fn follow_trap(
        &mut self,
        c: char,
        rest: &str,
        role: CharRole<'_>,
        may_be_program: bool,
    ) {
        let depth = self.inside.len();
        let is_in_text = self.for_trap(|_, _| {}).is_some();
        let is_in_double = is_in_text && self.inside.last() == Some(&Inside::Double);
        let Some(trap) = &mut self.trap else {
            if may_be_program && c == 't' && role == (CharRole::Text { quoted: false }) {
                let trap = |before| Box::new(Trap { depth, before, inner: Reader::default() });
                self.trap = before_text(rest).map(trap);
            }
            return;
        };
        if trap.before > 0 {
            trap.before -= 1;
            return;
        }
        match role {
            _ if depth < trap.depth || depth == trap.depth && ends_word(role) => self.trap = None,
            // In double quotes, a backslash stays in front of most characters.
            CharRole::Syntax
                if c == '\\' && is_in_double && !rest.starts_with(['$', '`', '"', '\\', '\n']) =>
            {
                trap.inner.role_of(c, rest);
            }
            CharRole::Syntax | CharRole::Skipped => {}
            _ if !is_in_text => {}
            CharRole::Text { .. } => drop(trap.inner.role_of(c, rest)),
            // What the line puts there is taken for a plain word.
            _ => drop(trap.inner.role_of('x', "")),
        }
    }

    /// Returns what `write` writes for the second reading, if the reader is in the text of a `trap`.
    pub(super) fn for_trap(&self, write: impl FnOnce(&Reader, &mut String)) -> Option<String> {
        let trap = self.trap.as_ref().filter(|trap| trap.before == 0)?;
        let within = self.inside.get(trap.depth..)?;
        matches!(within, [] | [Inside::Single | Inside::Double | Inside::Escaping]).then(|| {
            let mut text = String::new();
            write(&trap.inner, &mut text);
            text
        })
    }
}

/// Turns `>& WORD` into `> WORD 2>&1` if bash would find more than text in a value of that word. Both mean the same for a file.
#[derive(Default)]
pub(super) struct BothStreams(Option<Target>);

/// The word behind a `>&`.
struct Target {
    /// Length of `Reader::inside` at the `>&`.
    depth: usize,
    /// Position of the `&` in the line, until it is removed.
    and: Option<usize>,
    has_begun: bool,
}

impl BothStreams {
    /// Takes a character that the reader has read, before it is added to the line.
    pub(super) fn before(
        &mut self,
        c: char,
        rest: &str,
        role: CharRole<'_>,
        reader: &Reader,
        line: &mut String,
    ) {
        let begins_here = c == '\n' && matches!(reader.inside.last(), Some(Inside::Here { .. }));
        let depth = reader.inside.len() - usize::from(begins_here);
        match &mut self.0 {
            Some(word) if !word.has_begun && (c == '&' || role == CharRole::Space) => {}
            Some(word) if depth > word.depth || depth == word.depth && !ends_word(role) => {
                word.has_begun = true;
            }
            _ => {
                self.end(line);
                if role == CharRole::Output && rest.starts_with('&') && is_of_stdout(line) {
                    self.0 = Some(Target { depth, and: Some(line.len() + 1), has_begun: false });
                }
            }
        }
    }

    /// Takes a value, before it is added to the line.
    pub(super) fn before_value(&mut self, value: &str, line: &mut String) {
        let Some(word) = &mut self.0 else { return };
        word.has_begun = true;
        let is_plain = value.chars().all(|c| c.is_alphanumeric() || "_-./".contains(c));
        if let Some(at) = word.and.take_if(|at| !is_plain && line.get(*at..=*at) == Some("&")) {
            line.remove(at);
        }
    }

    /// Ends the word.
    pub(super) fn end(&mut self, line: &mut String) {
        if self.0.take().is_some_and(|word| word.and.is_none()) {
            line.push_str(" 2>&1");
        }
    }
}

/// Returns true if a `>` behind this line is that of stdout. Other streams cannot go to a file by `>&`.
fn is_of_stdout(line: &str) -> bool {
    let word = line.rsplit([' ', '\t', '\n', ';', '|', '&', '(']).next().unwrap_or_default();
    word.is_empty() || word == "1" || !word.bytes().all(|byte| byte.is_ascii_digit())
}

fn ends_word(role: CharRole<'_>) -> bool {
    matches!(role, CharRole::Space | CharRole::Output | CharRole::End)
}

/// Returns the number of characters between the first letter of `trap` and its text, if `rest` is behind that letter.
fn before_text(rest: &str) -> Option<usize> {
    const BLANKS: [char; 2] = [' ', '\t'];
    let words = rest.strip_prefix("rap")?.strip_prefix(BLANKS)?.trim_start_matches(BLANKS);
    let text = words.strip_prefix("-- ").unwrap_or(words).trim_start_matches(BLANKS);
    Some(rest.len() - text.len())
}
