//! Lines of shell with placeholders: puts the values of a task into them, and finds their words. Nothing outside of
//! this module knows what a character means to a shell.

mod paste;
mod scan;
mod twice;
mod words;

pub use paste::{PASTED, paste};
pub use scan::{alternatives, is_line, joined, may_have_pipe, pieces, quote, variables};
pub use words::{Word, all_words, words};

use self::twice::{BothStreams, Trap};
use crate::paths;
use crate::template::{Context, Part, Template, push_quoted};

/// Maximum number of variables with values. Further values stand in the line itself.
const VARIABLES: usize = 1000;

/// Returns the line for one task as people would type it. An empty line stands for the values as they are.
pub fn expand(line: &Template, cx: &Context<'_>) -> String {
    fill(line, cx, &mut |reader, value, out| reader.quote(value, out))
}

/// Returns the line for one task as a shell runs it, with the variables that it needs. Each value is one word
/// outside of quotes and text within them. A shell does not read the text of a variable again, so no value can
/// become a command, even where the reader takes a quote for something else.
pub fn runnable(line: &Template, cx: &Context<'_>) -> (String, Vec<(String, String)>) {
    let mut variables: Vec<(String, String)> = Vec::new();
    let line = fill(line, cx, &mut |reader, value, out| {
        let known = variables.iter().take(32).position(|(_, known)| known == value);
        if known.is_none() && variables.len() >= VARIABLES && !reader.is_unsure {
            return reader.quote(value, out);
        }
        let n = known.unwrap_or_else(|| {
            variables.push((format!("filch_{}", variables.len() + 1), value.to_owned()));
            variables.len() - 1
        });
        reader.refer(&format!("${{filch_{}}}", n + 1), value, out);
    });
    (line, variables)
}

/// Returns a value that a quoted here-document of the line cannot take, because it could be more than text.
pub fn lost_value(line: &Template, cx: &Context<'_>) -> Option<String> {
    let mut lost = None;
    fill(line, cx, &mut |reader, value, _| {
        if let Some(Inside::Here { end, quoted: true }) = reader.inside.last()
            && !is_only_text(value, end)
        {
            lost.get_or_insert(value.to_owned());
        }
    });
    lost
}

/// Returns the line with each value as `put` writes it.
fn fill(
    line: &Template,
    cx: &Context<'_>,
    put: &mut dyn FnMut(&Reader, &str, &mut String),
) -> String {
    if line.is_text("") {
        return cx.values.join(" ");
    }
    let (mut reader, mut out) = (Reader::default(), String::new());
    let (mut open_name, mut both) = (None::<&str>, BothStreams::default());
    for part in &line.0 {
        let Part::Text(text) = part else {
            // A backslash in front of a placeholder has no meaning.
            if std::mem::take(&mut reader.escaped) {
                out.pop();
            }
            // A value must not go on with the name of a variable.
            if let Some(name) = open_name.take() {
                out.replace_range(out.len() - name.len().., &format!("{{{name}}}"));
            }
            let (mut words, one) = (Vec::new(), Template(vec![part.clone()]));
            one.push_words(cx, &mut words);
            if one.is_file() && !reader.in_word && !reader.has_program {
                words.iter_mut().for_each(|path| *path = paths::as_program(path));
            }
            (reader.in_word, reader.has_words) = (true, true);
            for (n, word) in words.iter().enumerate() {
                out.push_str(if n == 0 { "" } else { " " });
                both.before_value(word, &mut out);
                put(&reader, word, &mut out);
            }
            continue;
        };
        open_name = None;
        for (at, c) in text.char_indices() {
            let rest = &text[at + c.len_utf8()..];
            let role = reader.read(c, rest);
            open_name = open_name.or((role == CharRole::Variable(rest)).then_some(rest));
            both.before(c, rest, role, &reader, &mut out);
            out.push(c);
        }
    }
    both.end(&mut out);
    out
}

/// Context of a position in a line.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Inside {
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
enum CharRole<'a> {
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
struct Reader {
    inside: Vec<Inside>,
    escaped: bool,
    /// Number of characters that belong to what has begun.
    skip: usize,
    /// True if the last inner command has begun, and not ended.
    begins: bool,
    /// Here-document that begins on the next line.
    here: Option<Inside>,
    /// The present line of a here-document.
    line: String,
    /// True behind the first character of a word.
    in_word: bool,
    /// True behind what shells read in different ways, or in several layers. Only a variable is safe there.
    is_unsure: bool,
    /// True behind an unquoted `{` of this word, until it is closed.
    in_braces: bool,
    /// True behind the program of a command.
    has_program: bool,
    /// True where no keyword can stand: behind other words of an inner command than `do` and the like.
    has_words: bool,
    /// True in a word that the program of its command follows, such as `if` or `LC_ALL=C`.
    in_prefix: bool,
    /// `has_program` and `in_prefix` of the commands that go on behind the inner ones.
    outer: Vec<(bool, bool)>,
    /// True directly behind quotes, where no comment begins.
    is_joined: bool,
    /// True in a comment. It goes on behind a placeholder.
    in_comment: bool,
    /// The command `trap` whose text has not ended.
    trap: Option<Box<Trap>>,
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
    fn read_all(&mut self, text: &str) {
        for (at, c) in text.char_indices() {
            self.read(c, &text[at + c.len_utf8()..]);
        }
    }

    /// Takes the next character; `rest` is the text behind it.
    fn read<'a>(&mut self, c: char, rest: &'a str) -> CharRole<'a> {
        let may_be_program = !self.in_word && !self.has_words;
        let role = self.role_of(c, rest);
        self.follow_trap(c, rest, role, may_be_program);
        role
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
                self.is_unsure = true;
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
            (Some(Inside::Sum { open }), _) => {
                *open = if c == '(' { *open + 1 } else { *open - u32::from(c == ')') };
                if *open == 0 {
                    self.inside.pop();
                }
                CharRole::Unknown
            }
            (Some(Inside::Commands { .. } | Inside::Backquotes) | None, _) => {
                self.command(c, rest, begins_word)
            }
        };
        self.advance(role);
        role
    }

    /// Notes where in its command the reader is behind a character.
    fn advance(&mut self, role: CharRole<'_>) {
        match role {
            CharRole::Inner if self.begins => {
                self.outer.push((self.has_program, self.in_prefix));
                self.begin_command();
            }
            CharRole::Inner => {
                (self.has_program, self.in_prefix) = self.outer.pop().unwrap_or_default();
                (self.in_word, self.has_words) = (true, true);
            }
            CharRole::End => self.begin_command(),
            CharRole::Space if self.in_prefix => self.begin_command(),
            CharRole::Space | CharRole::Output => {
                self.has_program |= self.in_word;
                self.has_words |= role == CharRole::Output;
                (self.in_word, self.in_prefix) = (false, false);
            }
            CharRole::Syntax => self.has_words = true,
            CharRole::Skipped | CharRole::Text { quoted: false } => self.in_word = true,
            _ => (self.in_word, self.has_words) = (true, true),
        }
        self.is_joined = role == CharRole::Syntax;
        self.in_braces &= self.in_word;
    }

    /// Notes that the next word may be a program.
    fn begin_command(&mut self) {
        (self.has_program, self.has_words) = (false, false);
        (self.in_word, self.in_prefix) = (false, false);
    }

    /// Takes an unquoted character of a command.
    fn command<'a>(&mut self, c: char, rest: &str, begins_word: bool) -> CharRole<'a> {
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
                } else if let Some(end) = rest.strip_prefix('<') {
                    self.here = Some(here(end));
                    self.skip = 1;
                }
                return CharRole::Space;
            }
            '\n' => {
                self.inside.extend(self.here.take());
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

    /// Takes the first character of a word, which may belong to the language of the shell.
    fn begin_word(&mut self, c: char, rest: &str) {
        if let Some(Inside::Commands { cases, .. }) = self.inside.last_mut() {
            match c {
                'c' if rest.starts_with("ase ") && !self.has_words => *cases += 1,
                'e' if name(rest).0 == "sac" => *cases = cases.saturating_sub(1),
                _ => {}
            }
        }
        // A group also begins behind words: `function f {`.
        let is_group = c == '{' && rest.starts_with([' ', '\t', '\n']);
        self.in_prefix = !self.has_words && (is_group || is_prefix(c, rest));
        self.has_words = !is_group;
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
        if rest.starts_with('\'') && self.inside.last() != Some(&Inside::Double) {
            self.is_unsure = true;
            self.enter(Inside::Escaping, 1);
            return CharRole::Unknown;
        }
        let in_braces = rest.strip_prefix('{');
        let text = in_braces.unwrap_or(rest);
        let (name, after) = name(text);
        let is_plain = in_braces.is_none() || after.starts_with('}');
        if !is_plain || name.is_empty() || name.starts_with(|c: char| c.is_ascii_digit()) {
            // As far as the closing brace, quotes belong to the expression.
            let length = in_braces.and_then(|text| text.find('}'));
            self.skip = length.map_or(0, |length| text[..length].chars().count() + 2);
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

    /// Adds the variable that has this value.
    fn refer(&self, variable: &str, value: &str, out: &mut String) {
        // A shell counts from `{1..9}` before it looks at variables.
        let is_bound = is_bound(value) && begins_bound(out);
        let again = |inner: &Reader, text: &mut String| {
            if inner.in_braces && is_bound {
                text.push_str(value);
            } else {
                inner.refer(variable, value, text);
            }
        };
        if let Some(text) = self.for_trap(again) {
            return self.escape(&text, out);
        }
        match self.inside.last() {
            // A shell computes what a variable has in a sum, which can run commands.
            Some(Inside::Sum { .. }) if !is_number(value) => out.push_str("\"not a number\""),
            // Here a variable is only text.
            Some(Inside::Here { end, quoted: true }) if is_only_text(value, end) => {
                out.push_str(value);
            }
            Some(Inside::Double | Inside::Sum { .. } | Inside::Here { .. }) => {
                out.push_str(variable);
            }
            Some(Inside::Single) => out.extend(["'\"", variable, "\"'"]),
            Some(Inside::Escaping) => out.extend(["'\"", variable, "\"$'"]),
            _ if self.in_braces && is_bound => out.push_str(value),
            Some(Inside::Commands { .. } | Inside::Backquotes) | None => {
                out.extend(["\"", variable, "\""]);
            }
        }
    }

    /// Adds a value as people would write it here.
    fn quote(&self, value: &str, out: &mut String) {
        let text = self.for_trap(|inner, text| inner.quote(value, text));
        self.escape(text.as_deref().unwrap_or(value), out);
    }

    /// Adds a text so that it is that text when the line has been read once.
    fn escape(&self, value: &str, out: &mut String) {
        let begin = out.len();
        let escape = |out: &mut String, special: &str| {
            for c in value.chars() {
                if special.contains(c) {
                    out.push('\\');
                }
                out.push(c);
            }
        };
        match self.inside.last() {
            Some(Inside::Commands { .. } | Inside::Backquotes) | None => {
                push_quoted(out, value);
                let is_plain = out.len() - begin == value.len();
                if is_plain && !self.has_program && (value.contains('=') || is_language(value)) {
                    out.insert(begin, '\\');
                }
            }
            Some(Inside::Single) => out.push_str(&value.replace('\'', r"'\''")),
            Some(Inside::Escaping) if !value.contains(['\'', '\\']) => out.push_str(value),
            // Not all shells know these quotes.
            Some(Inside::Escaping) => out.extend(["'", &quote(value), "$'"]),
            Some(Inside::Double | Inside::Sum { .. }) => escape(out, "\\\"$`"),
            Some(Inside::Here { quoted, .. }) => escape(out, if *quoted { "" } else { "\\$`" }),
        }
        let ends = |inside: &Inside| {
            let is_end =
                |end: &String| value.lines().any(|line| line.trim_start_matches('\t') == end);
            matches!(inside, Inside::Here { end, .. } if is_end(end))
        };
        if self.inside.iter().any(ends) {
            // The rest of the value would be a command.
            let text = out.split_off(begin).replace('\n', " ");
            out.push_str(&text);
        }
        // Within backquotes, the shell takes these characters away first.
        for _ in self.inside.iter().filter(|inside| **inside == Inside::Backquotes) {
            let text = out.split_off(begin);
            for c in text.chars() {
                out.extend("\\$`".contains(c).then_some('\\'));
                out.push(c);
            }
        }
    }
}

/// Cuts a text behind the name of a variable at its beginning.
fn name(text: &str) -> (&str, &str) {
    text.split_at(text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len()))
}

/// Returns true if the word that begins with this character and this rest stands in front of a program.
fn is_prefix(first: char, rest: &str) -> bool {
    const PREFIXES: &str = "! builtin command do elif else exec if then time until while";
    let (more, after) = name(rest);
    let is_word = |word: &str| word.strip_prefix(first) == Some(more);
    (first.is_ascii_alphabetic() || first == '_') && after.trim_start_matches('+').starts_with('=')
        || after.starts_with([' ', '\t']) && PREFIXES.split(' ').any(is_word)
}

/// Returns true for a value that means nothing to a shell, and is no part of the line that ends a here-document.
fn is_only_text(value: &str, end: &str) -> bool {
    value.chars().all(|c| c.is_alphanumeric() || "_-./:,".contains(c)) && !end.contains(value)
}

/// Returns true for a whole number or a single letter, with which a range in braces can begin or end.
fn is_bound(value: &str) -> bool {
    let digits = value.strip_prefix('-').unwrap_or(value).as_bytes();
    matches!(value.as_bytes(), [one] if one.is_ascii_alphabetic())
        || !digits.is_empty() && digits.iter().all(u8::is_ascii_digit)
}

/// Returns true if a text in braces ends where a range begins or ends, or within that number.
fn begins_bound(text: &str) -> bool {
    let text = text.trim_end_matches(|c: char| c.is_ascii_digit() || c == '-');
    text.ends_with('{') || text.ends_with("..")
}

fn is_number(value: &str) -> bool {
    let digits = value.strip_prefix(['-', '+']).unwrap_or(value);
    digits.starts_with(|c: char| c.is_ascii_digit())
        && digits.chars().all(|c| c.is_ascii_hexdigit() || "xX.".contains(c))
}

/// Returns true for words that are no programs where one stands.
fn is_language(word: &str) -> bool {
    let words =
        "case coproc do done elif else esac fi for function if in select then time until while";
    words.split(' ').any(|known| known == word)
}

/// Returns the here-document that begins with this text after `<<`.
fn here(text: &str) -> Inside {
    let word = text.trim_start_matches([' ', '\t', '-']);
    let end = word.find(|c: char| c.is_whitespace() || ";|&<>()".contains(c));
    let word = &word[..end.unwrap_or(word.len())];
    let is_quote = |c: char| "'\"\\".contains(c);
    Inside::Here { end: word.replace(is_quote, ""), quoted: word.contains(is_quote) }
}

/// Returns the line that runs a program with these arguments.
pub fn line(argv: &[Template]) -> Template {
    let mut parts = Vec::new();
    for word in argv {
        if !parts.is_empty() {
            parts.push(Part::Text(" ".to_owned()));
        }
        parts.extend(word.0.iter().map(|part| match part {
            Part::Text(text) => Part::Text(quote(text)),
            other => other.clone(),
        }));
    }
    Template(parts)
}

#[cfg(test)]
mod tests;
