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

    /// Notes where the word behind a `>&` begins and ends.
    pub(super) fn follow_duplication(&mut self, c: char, rest: &str, role: CharRole<'_>) {
        let here = self.inside.len();
        self.duplicates = match self.duplicates {
            _ if role == CharRole::Output => rest.starts_with('&').then_some((here, false)),
            Some((depth, false)) if c == '&' || role == CharRole::Space => Some((depth, false)),
            Some((depth, _)) if here > depth || here == depth && !ends_word(role) => {
                Some((depth, true))
            }
            _ => None,
        };
    }

    /// Turns a `>&` at the end of `line` into `&>` if bash would find more than text in the value that follows. Both mean the same for a file.
    pub(super) fn read_once(&mut self, value: &str, line: &mut String) {
        let Some((_, has_begun)) = &mut self.duplicates else { return };
        *has_begun = true;
        if value.chars().all(|c| c.is_alphanumeric() || "_-./".contains(c)) {
            return;
        }
        self.duplicates = None;
        let Some((before, _)) = line.rsplit_once(">&") else { return };
        let word = before.rsplit([' ', '\t', '\n', ';', '|', '&', '(']).next().unwrap_or_default();
        let is_stream = !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_digit());
        // Other streams than the first one cannot go to a file in this way.
        if !is_stream || word == "1" {
            line.replace_range(before.len() - usize::from(is_stream)..before.len() + 2, "&>");
        }
    }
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
