//! Reads a line of shell one character after the other, and says what each one means.

use super::command::{Command, WordKind};
use super::name;

/// Context of a position in a line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Inside {
    /// Commands. `open` is the number of parentheses that end with them. Within their open `cases`, a parenthesis ends a pattern.
    Commands {
        open: u32,
        cases: u32,
    },
    Backquotes,
    Double,
    Single,
    /// Single quotes in which backslashes count: `$'…'`.
    Escaping,
    /// A variable with more than its name, as in `${A:-b}`, and true if that is in double quotes.
    Parameter {
        quoted: bool,
    },
    /// Arithmetic: `$((…))`.
    Sum {
        open: u32,
    },
    /// The lines of a here-document up to this one. If that was quoted, no character has a meaning.
    Here {
        end: String,
        quoted: bool,
    },
}

/// Meaning of a character.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CharRole<'a> {
    Text {
        quoted: bool,
    },
    /// Part of a word that is not in its text.
    Syntax,
    /// Ends a word.
    Space,
    /// Ends a word; the next one is written to.
    Output,
    /// Ends a command.
    End,
    /// Begins or ends a command within a word.
    Inner,
    /// Begins the home directory, as in `~/`.
    Home,
    /// Begins a variable.
    Variable(&'a str),
    /// Begins something whose value is not known before the line runs.
    Unknown,
    /// Belongs to what began before.
    Skipped,
}

/// Reader of a line, one character after the other.
#[derive(Default)]
pub(super) struct Reader {
    pub(super) inside: Vec<Inside>,
    pub(super) escaped: bool,
    /// Number of characters that belong to what has begun.
    skip: usize,
    /// True if the last inner command has begun, and not ended.
    pub(super) begins: bool,
    /// Here-documents that begin on the next line, one behind the other.
    here: Vec<Inside>,
    /// The end of a `((` or `$[` of this line that is open. There, `<<` is a shift.
    sum_end: Option<&'static str>,
    /// The present line of a here-document.
    line: String,
    /// True behind the first character of a word.
    in_word: bool,
    /// True behind what shells read in different ways, or in several layers. Only a variable is safe there.
    pub(super) is_unsure: bool,
    /// True behind an unquoted `{` of this word, until it is closed.
    pub(super) in_braces: bool,
    /// The innermost command.
    pub(super) command: Command,
    /// The commands that go on behind the inner ones, each with its `trap`.
    outer: Vec<(Command, Option<Box<Reader>>)>,
    /// What the word was that the last character has ended.
    pub(super) ended: Option<WordKind>,
    /// True directly behind quotes, where no comment begins.
    is_joined: bool,
    /// True in a comment. It goes on behind a placeholder.
    pub(super) in_comment: bool,
    /// Reader of the text of a `trap` that has begun, as the shell will read it when the signal comes.
    pub(super) trap: Option<Box<Reader>>,
}

impl Reader {
    fn enter(&mut self, inside: Inside, skip: usize) -> CharRole<'static> {
        (self.skip, self.begins) = (skip, true);
        self.inside.push(inside);
        CharRole::Inner
    }

    fn leave(&mut self) -> CharRole<'static> {
        self.begins = false;
        self.inside.pop();
        CharRole::Inner
    }

    /// Takes the text between two placeholders.
    pub(super) fn read_all(&mut self, text: &str) {
        for (at, c) in text.char_indices() {
            self.read(c, &text[at + c.len_utf8()..]);
        }
    }

    /// Takes the next character; `rest` is the text behind it.
    pub(super) fn read<'a>(&mut self, c: char, rest: &'a str) -> CharRole<'a> {
        let joins_lines = c == '\n' && self.escaped || c == '\\' && rest.starts_with('\n');
        let role = self.role_of(c, rest);
        self.is_unsure |= !self.is_plain();
        self.ended = match role {
            CharRole::Syntax | CharRole::Text { .. } if joins_lines && !self.is_literal() => None,
            _ => {
                let ended = self.follow_command(c, role);
                self.follow_trap(c, rest, role);
                ended
            }
        };
        role
    }

    /// Takes a placeholder.
    pub(super) fn pass_value(&mut self) {
        if let Some(trap) = self.trap_reader() {
            trap.pass_value();
        }
        (self.escaped, self.in_word) = (false, true);
        self.command.unknown();
    }

    /// Returns true where a program can begin.
    pub(super) fn is_at_program(&self) -> bool {
        let is_in_here = matches!(self.inside.last(), Some(Inside::Here { .. }));
        !self.in_word && !is_in_here && self.command.takes_program()
    }

    /// Returns true among the words of a command, outside of quotes.
    pub(super) fn is_unquoted(&self) -> bool {
        matches!(self.inside.last(), None | Some(Inside::Commands { .. } | Inside::Backquotes))
    }

    /// Returns true where all shells read a line in the same way, and once: in commands and in plain quotes.
    fn is_plain(&self) -> bool {
        use Inside::{Commands, Double, Single};
        matches!(self.inside.last(), None | Some(Double | Single | Commands { cases: 0, .. }))
            && !self.in_comment
            && self.sum_end.is_none()
            && self.here.is_empty()
            && self.trap.is_none()
    }

    /// Returns true in quotes that keep a backslash at the end of a line.
    fn is_literal(&self) -> bool {
        matches!(self.inside.last(), Some(Inside::Single | Inside::Escaping))
    }

    /// Takes a character for what it means when the line is first read.
    fn role_of<'a>(&mut self, c: char, rest: &'a str) -> CharRole<'a> {
        self.in_comment &= c != '\n';
        if self.skip > 0 || self.in_comment {
            self.skip = self.skip.saturating_sub(1);
            return CharRole::Skipped;
        }
        if std::mem::take(&mut self.escaped) {
            self.is_joined = c != '\n';
            return CharRole::Text { quoted: true };
        }
        let begins_word = !self.in_word;
        let role = match (self.inside.last_mut(), c) {
            (Some(Inside::Here { quoted: false, .. }), '\\' | '`' | '$')
                if c != '$' || rest.starts_with('(') =>
            {
                self.line.push(c);
                match c {
                    '`' => self.enter(Inside::Backquotes, 0),
                    '$' => self.dollar(rest, false),
                    _ => {
                        self.skip = usize::from(rest.starts_with(['\\', '`', '$']));
                        return CharRole::Skipped;
                    }
                }
            }
            (Some(Inside::Here { end, .. }), _) => {
                if c != '\n' {
                    self.line.push(c);
                    return CharRole::Skipped;
                }
                if std::mem::take(&mut self.line).trim_start_matches('\t') == end {
                    self.inside.pop();
                }
                CharRole::End
            }
            (Some(Inside::Single | Inside::Escaping), '\'') | (Some(Inside::Double), '"') => {
                self.inside.pop();
                CharRole::Syntax
            }
            (Some(Inside::Single), _) => CharRole::Text { quoted: true },
            // A line that goes on between two words.
            (Some(Inside::Commands { .. }) | None, '\\')
                if rest.starts_with('\n') && begins_word && !self.is_joined =>
            {
                self.skip = 1;
                CharRole::Space
            }
            (_, '\\') => {
                self.escaped = true;
                CharRole::Syntax
            }
            (Some(Inside::Escaping), _) => CharRole::Text { quoted: true },
            (Some(Inside::Backquotes), '`') => self.leave(),
            (_, '`') => self.enter(Inside::Backquotes, 0),
            (_, '$') => self.dollar(rest, begins_word),
            (Some(Inside::Double), _) => CharRole::Text { quoted: true },
            (Some(&mut Inside::Parameter { quoted }), _) => self.parameter(c, quoted),
            (Some(Inside::Sum { open }), _) => {
                *open = if c == '(' { *open + 1 } else { *open - u32::from(c == ')') };
                if *open == 0 {
                    self.inside.pop();
                }
                CharRole::Unknown
            }
            (Some(Inside::Commands { .. } | Inside::Backquotes) | None, _) => {
                self.unquoted(c, rest, begins_word)
            }
        };
        self.advance(role);
        role
    }

    /// Notes whether the reader is in a word behind a character.
    fn advance(&mut self, role: CharRole<'_>) {
        self.in_word = match role {
            CharRole::Inner => !self.begins,
            CharRole::End | CharRole::Space | CharRole::Output => false,
            CharRole::Syntax => self.in_word,
            _ => true,
        };
        self.is_joined = role == CharRole::Syntax;
        self.in_braces &= self.in_word;
    }

    /// Passes a character on to its command. Returns what the word was that it ends.
    fn follow_command(&mut self, c: char, role: CharRole<'_>) -> Option<WordKind> {
        match role {
            CharRole::Text { quoted } => self.command.letter(c, quoted),
            CharRole::Syntax => self.command.quote(),
            CharRole::Home | CharRole::Variable(_) | CharRole::Unknown => self.command.unknown(),
            CharRole::Skipped => {}
            CharRole::Space if c != '<' => return self.command.end_word(),
            CharRole::Space | CharRole::Output => return self.command.redirect(c),
            CharRole::End => return self.command.end(c),
            CharRole::Inner if self.begins => {
                self.command.unknown();
                self.outer.push((std::mem::take(&mut self.command), self.trap.take()));
            }
            CharRole::Inner => {
                let ended = self.command.end_word();
                (self.command, self.trap) = self.outer.pop().unwrap_or_default();
                return ended;
            }
        }
        None
    }

    /// Takes a character within the braces of a variable.
    fn parameter(&mut self, c: char, quoted: bool) -> CharRole<'static> {
        match c {
            '}' => drop(self.inside.pop()),
            '"' => self.inside.push(Inside::Double),
            '\'' if !quoted => self.inside.push(Inside::Single),
            _ => {}
        }
        CharRole::Unknown
    }

    /// Takes an unquoted character of a command.
    fn unquoted<'a>(&mut self, c: char, rest: &str, begins_word: bool) -> CharRole<'a> {
        let ends_sum =
            |end: &mut &str| end.strip_prefix(c).is_some_and(|end| rest.starts_with(end));
        self.sum_end.take_if(|end| c == '\n' || ends_sum(end));
        if c == '(' && rest.starts_with('(') {
            self.sum_end = Some("))");
        }
        match c {
            '\'' => self.inside.push(Inside::Single),
            '"' => self.inside.push(Inside::Double),
            '~' if begins_word && rest.starts_with('/') => {
                self.skip = 1;
                return CharRole::Home;
            }
            ' ' | '\t' => return CharRole::Space,
            '<' | '>' if rest.starts_with('(') => {
                return self.enter(Inside::Commands { open: 1, cases: 0 }, 1);
            }
            '>' => return CharRole::Output,
            '#' if begins_word && !self.is_joined => {
                self.in_comment = true;
                return CharRole::Space;
            }
            '<' => {
                if rest.starts_with("<<") {
                    self.skip = 2;
                } else if let Some(end) = rest.strip_prefix('<').filter(|_| self.sum_end.is_none())
                {
                    self.here.push(here(end));
                    self.skip = 1;
                }
                return CharRole::Space;
            }
            '\n' => {
                self.inside.extend(self.here.drain(..).rev());
                return CharRole::End;
            }
            ';' | '|' | '&' => return CharRole::End,
            '(' | ')' => {
                if let Some(Inside::Commands { open, cases }) = self.inside.last_mut() {
                    *open = if c == '(' { *open + 1 } else { (*open - 1).max((*cases).min(1)) };
                    if *open == 0 {
                        return self.leave();
                    }
                }
                return CharRole::End;
            }
            _ => {
                if begins_word {
                    self.begin_word(c, rest);
                }
                self.in_braces = c == '{' || self.in_braces && c != '}';
                return CharRole::Text { quoted: false };
            }
        }
        CharRole::Syntax
    }

    /// Takes the first character of a word, which may begin or end a `case`.
    fn begin_word(&mut self, c: char, rest: &str) {
        if let Some(Inside::Commands { cases, .. }) = self.inside.last_mut() {
            match c {
                'c' if rest.starts_with("ase ") && self.command.takes_keyword() => *cases += 1,
                'e' if name(rest).0 == "sac" => *cases = cases.saturating_sub(1),
                _ => {}
            }
        }
    }

    /// Takes a dollar: a variable, a command, or a sum.
    fn dollar<'a>(&mut self, rest: &'a str, begins_word: bool) -> CharRole<'a> {
        if rest.starts_with("((") {
            self.enter(Inside::Sum { open: 2 }, 2);
            return CharRole::Unknown;
        }
        if rest.starts_with('(') {
            return self.enter(Inside::Commands { open: 1, cases: 0 }, 1);
        }
        if rest.starts_with('[') {
            self.sum_end = Some("]");
        }
        let quoted =
            matches!(self.inside.last(), Some(Inside::Double | Inside::Parameter { quoted: true }));
        if rest.starts_with('\'') && !quoted {
            self.enter(Inside::Escaping, 1);
            return CharRole::Unknown;
        }
        let in_braces = rest.strip_prefix('{');
        let text = in_braces.unwrap_or(rest);
        let (name, after) = name(text);
        let is_plain = in_braces.is_none() || after.starts_with('}');
        if !is_plain || name.is_empty() || name.starts_with(|c: char| c.is_ascii_digit()) {
            // In a sum, no value may be more than a number.
            if in_braces.is_some() && !matches!(self.inside.last(), Some(Inside::Sum { .. })) {
                // In a pattern, quotes count as if there were none around the variable.
                let operator = after.strip_prefix('[').and_then(|index| index.split_once(']'));
                let is_pattern =
                    operator.map_or(after, |(_, rest)| rest).starts_with(['#', '%', '/', '^', ',']);
                self.enter(Inside::Parameter { quoted: quoted && !is_pattern }, 1);
            }
            return CharRole::Unknown;
        }
        self.skip = name.len() + if in_braces.is_some() { 2 } else { 0 };
        let after = after.strip_prefix('}').filter(|_| in_braces.is_some()).unwrap_or(after);
        if name == "HOME" && begins_word && after.starts_with('/') {
            self.skip += 1;
            return CharRole::Home;
        }
        CharRole::Variable(name)
    }
}

/// Returns the here-document that begins with this text after `<<`.
fn here(text: &str) -> Inside {
    let word = text.trim_start_matches([' ', '\t', '-']);
    let end = word.find(|c: char| c.is_whitespace() || ";|&<>()".contains(c));
    let word = &word[..end.unwrap_or(word.len())];
    let is_quote = |c: char| "'\"\\".contains(c);
    Inside::Here { end: word.replace(is_quote, ""), quoted: word.contains(is_quote) }
}
