//! Places of a line that a shell reads a second time, with the values in them: the text of `trap`, and in bash the word behind `>&`.

use super::{CharRole, Inside, Reader};

impl Reader {
    /// Passes a character on to the second reading, if it is in the text of a `trap`.
    pub(super) fn follow_trap(&mut self, c: char, rest: &str, role: CharRole<'_>) {
        if ends_word(role) {
            self.trap = None;
            return;
        }
        let is_in_double = self.inside.last() == Some(&Inside::Double);
        let Some(trap) = self.trap_reader() else { return };
        match role {
            // In double quotes, a backslash stays in front of most characters.
            CharRole::Syntax
                if c == '\\' && is_in_double && !rest.starts_with(['$', '`', '"', '\\']) =>
            {
                trap.read(c, rest);
            }
            CharRole::Syntax | CharRole::Skipped => {}
            CharRole::Text { .. } => drop(trap.read(c, rest)),
            // What the line puts there is taken for a plain word.
            _ => trap.pass_value(),
        }
    }

    /// Returns the reader for the second reading, if this one is in the text of a `trap`.
    pub(super) fn trap_reader(&mut self) -> Option<&mut Reader> {
        self.is_in_trap().then(|| &mut **self.trap.get_or_insert_default())
    }

    /// Returns what `write` writes for the second reading, if the reader is in the text of a `trap`.
    pub(super) fn for_trap(&self, write: impl FnOnce(&Reader, &mut String)) -> Option<String> {
        self.is_in_trap().then(|| {
            let mut text = String::new();
            write(self.trap.as_deref().unwrap_or(&Reader::default()), &mut text);
            text
        })
    }

    fn is_in_trap(&self) -> bool {
        self.command.takes_trap_text() && !matches!(self.inside.last(), Some(Inside::Sum { .. }))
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
    // The digits of `a\ 2` are the end of a word, and no stream.
    let before = line[..line.len() - word.len()].bytes().rev().skip(1);
    let goes_on = before.take_while(|byte| *byte == b'\\').count() % 2 == 1;
    goes_on || word.is_empty() || word == "1" || !word.bytes().all(|byte| byte.is_ascii_digit())
}

fn ends_word(role: CharRole<'_>) -> bool {
    matches!(role, CharRole::Space | CharRole::Output | CharRole::End)
}
