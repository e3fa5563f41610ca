//! Lines of shell with placeholders: puts the values of a task into them, and finds their words. Nothing outside of
//! this module knows what a character means to a shell.

mod command;
mod paste;
mod reader;
mod scan;
mod twice;
mod words;

pub use paste::{PASTED, paste};
pub use scan::{alternatives, is_line, joined, may_have_pipe, pieces, quote, variables};
pub use words::{Word, all_words, words};

use self::reader::{CharRole, Inside, Reader};
use self::twice::BothStreams;
use crate::paths;
use crate::template::{Context, Part, Template, push_quoted};

/// Number of values that a line gets as variables. Further ones stand in the line itself, where that is safe.
const VARIABLES: usize = 1000;
/// Bytes that a line takes for a variable.
const REFERENCE: usize = 32;

/// Returns the bytes that a value takes in a line at most, unless it is among the first thousand, which may take 32.
pub fn room_for(value: &str) -> usize {
    if is_only_text(value, "") { value.len() + 3 } else { (quote(value).len() + 3).max(REFERENCE) }
}

/// Returns the line for one task as people would type it. An empty line stands for the values as they are.
pub fn expand(line: &Template, cx: &Context<'_>) -> String {
    fill(line, cx, &mut |reader, value, out| reader.quote(value, out))
}

/// Returns the line for one task as a shell runs it, with the variables that it needs. Each value is one word
/// outside of quotes and text within them. A shell does not read the text of a variable again, so no value can
/// become a command, even where the reader takes a quote for something else.
pub fn runnable(line: &Template, cx: &Context<'_>) -> (String, Vec<(String, String)>) {
    let mut variables: Vec<(String, String)> = Vec::new();
    let mut references = 0;
    let line = fill(line, cx, &mut |reader, value, out| {
        if references >= VARIABLES && reader.takes_as_text(value) {
            return reader.quote(value, out);
        }
        references += 1;
        let known = variables.iter().take(32).position(|(_, known)| known == value);
        let n = known.unwrap_or_else(|| {
            variables.push((format!("filch_{}", variables.len() + 1), value.to_owned()));
            variables.len() - 1
        });
        // This is one word inside of double quotes and outside of them, and no pattern.
        reader.refer(&format!("${{filch_{0}+\"$filch_{0}\"}}", n + 1), value, out);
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

/// Returns a line with further words for its last command. Returns `None` if that takes none: the line ends in a here-document, in the text of
/// a comment, with `;` or `&`, or with a word such as `done` or `exit`.
pub fn appended(line: &Template, words: Vec<Template>) -> Option<Template> {
    let (mut line, mut reader) = (line.clone(), Reader::default());
    // Behind a line feed, a word would be a program.
    if let Some(Part::Text(text)) = line.0.last_mut()
        && let Some(end) = text[text.trim_end().len()..].find('\n')
        && !text.trim_end().ends_with('\\')
    {
        text.truncate(text.trim_end().len() + end);
    }
    for part in &line.0 {
        match part {
            Part::Text(text) => reader.read_all(text),
            _ => reader.pass_value(),
        }
    }
    // People drop a value with a bare `#`.
    let text = line.to_string();
    let takes_none = match reader.in_comment {
        true => !text.trim_end().ends_with('#'),
        false => matches!(reader.inside.last(), Some(Inside::Here { .. })) || is_complete(&text),
    };
    if takes_none {
        return None;
    }
    let space = || std::iter::once(Part::Text(" ".into()));
    line.0.extend(words.into_iter().flat_map(|word| space().chain(word.0)));
    Some(line)
}

/// Returns true if the last command of a line takes no further word.
fn is_complete(line: &str) -> bool {
    let line = line.trim_end();
    let is_ended =
        line.strip_suffix([';', '&']).is_some_and(|rest| !rest.ends_with(['\\', '&', '|']));
    let last = line.rsplit(['\n', ';']).next().unwrap_or_default();
    is_ended
        || match *Vec::from_iter(last.split_whitespace()) {
            ["done" | "esac" | "fi" | "}"] => true,
            ["exit", code] => !code.ends_with(['\'', '"']),
            _ => false,
        }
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
    let mut is_behind_dollar = false;
    for (n, part) in line.0.iter().enumerate() {
        let follows_value = n > 0 && !matches!(line.0[n - 1], Part::Text(_));
        let Part::Text(text) = part else {
            // A backslash in front of a placeholder has no meaning, except that a dollar before it is text.
            if std::mem::take(&mut reader.escaped) {
                out.pop();
                if is_behind_dollar {
                    out.insert(out.len() - 1, '\\');
                }
            }
            // A value must not go on with the name of a variable.
            if let Some(name) = open_name.take() {
                out.replace_range(out.len() - name.len().., &format!("{{{name}}}"));
            }
            let (mut words, one) = (Vec::new(), Template(vec![part.clone()]));
            one.push_words(cx, &mut words);
            if one.is_file() && reader.is_at_program() {
                words.iter_mut().for_each(|path| *path = paths::as_program(path));
            }
            for (n, word) in words.iter().enumerate() {
                out.push_str(if n == 0 { "" } else { " " });
                both.before_value(word, &mut out);
                put(&reader, word, &mut out);
            }
            reader.pass_value();
            continue;
        };
        (open_name, is_behind_dollar) = (None, false);
        // A value must not become the number of a stream.
        if follows_value
            && text.starts_with(['<', '>'])
            && reader.is_unquoted()
            && ends_in_number(&out)
        {
            out.push_str("''");
        }
        for (at, c) in text.char_indices() {
            let rest = &text[at + c.len_utf8()..];
            let role = reader.read(c, rest);
            open_name = open_name.or((role == CharRole::Variable(rest)).then_some(rest));
            is_behind_dollar |=
                (c, rest, role) == ('$', "\\", CharRole::Unknown) && !out.ends_with('$');
            both.before(c, rest, role, &reader, &mut out);
            out.push(c);
        }
    }
    both.end(&mut out);
    out
}

impl Reader {
    /// Returns true if a value may stand in the line itself: it needs no quotes, or the line is so plain that they are sure to hold.
    fn takes_as_text(&self, value: &str) -> bool {
        let is_in_here = self.inside.iter().any(|inside| matches!(inside, Inside::Here { .. }));
        !self.is_unsure || !is_in_here && is_only_text(value, "")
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
            Some(Inside::Commands { .. } | Inside::Backquotes | Inside::Parameter { .. })
            | None => {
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
            Some(Inside::Parameter { quoted: true }) => {
                out.push('"');
                escape(out, "\\\"$`");
                out.push('"');
            }
            Some(Inside::Commands { .. } | Inside::Backquotes | Inside::Parameter { .. })
            | None => {
                push_quoted(out, value);
                let is_plain = out.len() - begin == value.len();
                let is_syntax = value.contains('=') || is_language(value);
                if is_plain && is_syntax && self.command.takes_program() {
                    out.insert(begin, '\\');
                } else if is_plain
                    && self.in_braces
                    && (value.contains(',') || value.contains(".."))
                {
                    out.replace_range(begin.., &format!("'{value}'"));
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

/// Returns true if the last word of a line is only digits.
fn ends_in_number(line: &str) -> bool {
    let before = line.trim_end_matches(|c: char| c.is_ascii_digit());
    before.len() < line.len() && before.chars().last().is_none_or(|c| " \t\n;|&(".contains(c))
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
