//! Placeholders in the syntax of GNU parallel: `{} {.} {..} {/} {//} {/.} {+.} {#} {%} {1} {in}
//! {out}`.
//!
//! The client parses and checks templates before it sends a job. The node that runs a task expands
//! them.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{paths, readable};

/// The part of a value that a placeholder takes, if the value is a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Form {
    /// `{}`: the whole value.
    Whole,
    /// `{.}`, `{..}`, `{...}`: the value without this number of extensions, or all of it if it has
    /// fewer.
    NoExt(u8),
    /// `{/}`: the last component.
    Base,
    /// `{//}`: the value without its last component, or `.` if it has only one.
    Dir,
    /// `{+/}`: the text before the last slash, or nothing if there is none.
    Above,
    /// `{/.}`, `{/..}`, `{/...}`: the last component without this number of extensions, or all of it.
    BaseNoExt(u8),
    /// `{+.}`, `{+..}`, `{+...}`: the last extensions, or nothing if there are fewer.
    Ext(u8),
}

/// A piece of a template.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Part {
    /// Text without placeholders.
    Text(String),
    /// `{}`, `{2/.}`: a value of the item (0-based), or all values joined by a space.
    Value {
        /// Index of the source, or `None` for all. -1 is the last value of the task.
        source: Option<i16>,
        /// The part of the value.
        form: Form,
    },
    /// `{#}`: the number of the task, from 1.
    Number,
    /// `{%}`: the slot in which the task runs, from 1.
    Slot,
    /// `{in}`, `{in2}`: the path of an input file, by its index from 0.
    In(u8),
    /// `{out}`, `{out2}`: the path of an output file, by its index from 0.
    Out(u8),
}

/// A text with placeholders.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema), schema(value_type = String))]
pub struct Template(pub Vec<Part>);

/// All forms, each with the text between its braces.
const FORMS: [(&str, Form); 13] = [
    ("", Form::Whole),
    (".", Form::NoExt(1)),
    ("..", Form::NoExt(2)),
    ("...", Form::NoExt(3)),
    ("/", Form::Base),
    ("//", Form::Dir),
    ("+/", Form::Above),
    ("/.", Form::BaseNoExt(1)),
    ("/..", Form::BaseNoExt(2)),
    ("/...", Form::BaseNoExt(3)),
    ("+.", Form::Ext(1)),
    ("+..", Form::Ext(2)),
    ("+...", Form::Ext(3)),
];

impl Form {
    fn text(self) -> &'static str {
        FORMS.iter().find(|(_, form)| *form == self).map_or("", |(text, _)| text)
    }
}

impl Serialize for Template {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        readable::serialize(self, &self.0, s)
    }
}
impl<'de> Deserialize<'de> for Template {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        readable::deserialize(d, Template)
    }
}

/// Writes the text that parses to this template. A placeholder directly after a `$` has no such text.
impl fmt::Display for Template {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number = |n: u8| if n == 0 { String::new() } else { (u16::from(n) + 1).to_string() };
        for part in &self.0 {
            match part {
                Part::Text(text) => f.write_str(&text.replace('{', "{{"))?,
                Part::Number => f.write_str("{#}")?,
                Part::Slot => f.write_str("{%}")?,
                Part::In(n) => write!(f, "{{in{}}}", number(*n))?,
                Part::Out(n) => write!(f, "{{out{}}}", number(*n))?,
                Part::Value { source: None, form } => write!(f, "{{{}}}", form.text())?,
                Part::Value { source: Some(n), form } => {
                    write!(f, "{{{}{}}}", number_of(*n), form.text())?;
                }
            }
        }
        Ok(())
    }
}

impl FromStr for Template {
    type Err = TemplateError;
    fn from_str(text: &str) -> Result<Self, TemplateError> {
        Self::parse(text)
    }
}

/// The reason why a template cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    /// The text contains an unknown `{name}`.
    #[error(
        "unknown placeholder `{{{name}}}` in `{text}`; known are {{}} {{.}} {{/}} {{//}} {{/.}} {{#}} {{%}} {{1}} {{in}} {{out}}"
    )]
    Unknown {
        /// The text between the braces.
        name: String,
        /// The whole text.
        text: String,
    },
    /// The task lacks what a placeholder names: `{3}` with two sources, `{in}` without `-i`,
    /// `{out}` without `-o`.
    #[error("`{{{name}}}` needs {needs}, but the task has {has}")]
    Missing {
        /// The placeholder.
        name: String,
        /// Description of what the placeholder needs.
        needs: String,
        /// Description of what the task has.
        has: String,
    },
    /// The text does not fit a manifest.
    #[error("an argument is longer than {} KiB", crate::limits::MAX_MANIFEST / 1024)]
    TooLong,
}

/// The values of the placeholders for one task.
#[derive(Clone, Copy, Debug, Default)]
pub struct Context<'a> {
    /// Values of the item, one per source.
    pub values: &'a [String],
    /// Paths of the input files.
    pub inputs: &'a [String],
    /// Paths of the output files.
    pub outputs: &'a [String],
    /// Number of the task in its step, from 0.
    pub index: u32,
    /// Number of the slot, from 0.
    pub slot: u32,
}

fn digits(s: &str) -> Option<u8> {
    (!s.is_empty() && s.bytes().all(|b| b.is_ascii_digit())).then(|| s.parse().ok())?
}

fn form(s: &str) -> Option<Form> {
    FORMS.iter().find(|(text, _)| *text == s).map(|(_, form)| *form)
}

/// Returns whether the text between two braces is a range of a shell, as in `{1..9}` or
/// `{a..e..2}`.
fn is_range(word: &str) -> bool {
    let mut ends = word.split("..");
    ends.clone().count() > 1 && ends.all(|e| !e.is_empty() && !e.contains(['.', '/', '#', '%']))
}

/// Appends the path of a declared file. At the beginning of a word, `-x` becomes `./-x`.
fn push_path(out: &mut String, path: &str) {
    let begins = |c: char| c.is_whitespace() || "'\"`(;|&<>".contains(c);
    if out.chars().next_back().is_none_or(begins) {
        out.push_str(&paths::as_argument(path));
    } else {
        out.push_str(path);
    }
}

/// Returns the placeholder between two braces, or `None` if the text is not one.
fn placeholder(name: &str) -> Option<Part> {
    match name {
        "#" => return Some(Part::Number),
        "%" => return Some(Part::Slot),
        _ => {}
    }
    for (prefix, make) in [("in", Part::In as fn(u8) -> Part), ("out", Part::Out as fn(u8) -> Part)]
    {
        if let Some(rest) = name.strip_prefix(prefix) {
            if rest.is_empty() {
                return Some(make(0));
            }
            if let Some(n) = digits(rest).filter(|n| *n > 0) {
                return Some(make(n - 1));
            }
        }
    }
    let cut = name.find(|c: char| !c.is_ascii_digit() && c != '-').unwrap_or(name.len());
    let (number, rest) = name.split_at(cut);
    let form = form(rest)?;
    let source = match number {
        "" => None,
        number => match number.parse::<i16>().ok()? {
            0 => return None,
            n @ 1.. => Some(n - 1),
            n => Some(n),
        },
    };
    Some(Part::Value { source, form })
}

/// Returns the number of a source as a placeholder has it.
fn number_of(source: i16) -> i16 {
    if source < 0 { source } else { source.saturating_add(1) }
}

/// Returns the place of a source among the values of a task, unless the task lacks it.
fn place(source: i16, values: usize) -> Option<usize> {
    let n = usize::from(source.unsigned_abs());
    let at = if source < 0 { values.checked_sub(n)? } else { n };
    (at < values).then_some(at)
}

impl Template {
    /// Creates a template without placeholders.
    pub fn literal(text: impl Into<String>) -> Self {
        Self(vec![Part::Text(text.into())])
    }

    /// Adds a part. Texts that follow each other become one.
    pub fn push(&mut self, part: Part) {
        match (self.0.last_mut(), part) {
            (Some(Part::Text(old)), Part::Text(new)) => old.push_str(&new),
            (_, part) => self.0.push(part),
        }
    }

    /// Returns a relative path as a program, which would be looked for in `PATH` without a slash.
    pub fn as_program(&self) -> Self {
        let has_slash = self.0.iter().any(|part| matches!(part, Part::Text(t) if t.contains('/')));
        let mut path = if has_slash { Self::default() } else { Self::literal("./") };
        self.0.iter().for_each(|part| path.push(part.clone()));
        path
    }

    /// Returns whether the template contains any placeholder.
    pub fn varies(&self) -> bool {
        self.0.iter().any(|part| !matches!(part, Part::Text(_)))
    }

    /// Returns whether the template contains the number of the task.
    pub fn is_numbered(&self) -> bool {
        self.0.contains(&Part::Number)
    }

    /// Returns whether the template is exactly the path of a declared file.
    pub fn is_file(&self) -> bool {
        matches!(self.0.as_slice(), [Part::In(_) | Part::Out(_)])
    }

    /// Returns whether the template is exactly this text.
    pub fn is_text(&self, text: &str) -> bool {
        matches!(self.0.as_slice(), [Part::Text(t)] if t == text)
    }

    /// Parses a text with placeholders. A brace directly after `$` belongs to the shell and stays
    /// text, and so do braces around anything but a word of `[a-z0-9#%./_]`: `${x%.txt}` and `awk
    /// '{print $1}'` need no escaping. `{{` stands for one brace.
    pub fn parse(text: &str) -> Result<Self, TemplateError> {
        // A literal brace is written as two.
        if text.len() > 2 * crate::limits::MAX_MANIFEST {
            return Err(TemplateError::TooLong);
        }
        let mut parts = Vec::new();
        let mut plain = String::new();
        let mut rest = text;
        while let Some(open) = rest.find('{') {
            let of_shell = rest[..open].ends_with('$');
            plain.push_str(&rest[..open]);
            rest = &rest[open + 1..];
            if let Some(after) = rest.strip_prefix('{') {
                plain.push('{');
                rest = after;
                continue;
            }
            let meant = |w: &&str| {
                w.chars()
                    .all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || "#%./_+-".contains(c))
                    && !is_range(w)
                    // These characters are common in program text.
                    && (!w.contains(['+', '-']) || placeholder(w).is_some())
            };
            let word = rest.find('}').map(|close| &rest[..close]);
            let word = word.filter(|w| !of_shell && meant(w));
            let Some(word) = word else {
                plain.push('{');
                continue;
            };
            let part = placeholder(word).ok_or_else(|| TemplateError::Unknown {
                name: word.to_owned(),
                text: text.to_owned(),
            })?;
            if !plain.is_empty() {
                parts.push(Part::Text(std::mem::take(&mut plain)));
            }
            parts.push(part);
            rest = &rest[word.len() + 1..];
        }
        plain.push_str(rest);
        if !plain.is_empty() || parts.is_empty() {
            parts.push(Part::Text(plain));
        }
        Ok(Self(parts))
    }

    /// Parses a text in which only `{in}` and `{out}` are placeholders, with their numbers.
    pub fn parse_files(text: &str) -> Self {
        let (mut parts, mut plain, mut rest) = (Vec::new(), String::new(), text);
        while let Some((before, after)) = rest.split_once('{') {
            plain.push_str(before);
            let part =
                after.split_once('}').and_then(|(name, rest)| Some((placeholder(name)?, rest)));
            match part {
                Some((part @ (Part::In(_) | Part::Out(_)), after)) if !before.ends_with('$') => {
                    if !plain.is_empty() {
                        parts.push(Part::Text(std::mem::take(&mut plain)));
                    }
                    parts.push(part);
                    rest = after;
                }
                _ => {
                    plain.push('{');
                    rest = after;
                }
            }
        }
        plain.push_str(rest);
        if !plain.is_empty() || parts.is_empty() {
            parts.push(Part::Text(plain));
        }
        Self(parts)
    }

    /// Returns whether the template contains a placeholder for a value, such as `{}` or `{2/.}`.
    pub fn uses_value(&self) -> bool {
        self.0.iter().any(|p| matches!(p, Part::Value { .. }))
    }

    /// Checks that everything that the template names exists.
    pub fn check(
        &self,
        sources: usize,
        inputs: usize,
        outputs: usize,
    ) -> Result<(), TemplateError> {
        let missing = |name: String, needs: &str, has: usize, what: &str| TemplateError::Missing {
            name,
            needs: needs.to_owned(),
            has: format!("{has} {what}"),
        };
        for part in &self.0 {
            match part {
                Part::Value { source: Some(n), .. } if place(*n, sources).is_none() => {
                    let needs = "that many sources (:::)";
                    return Err(missing(number_of(*n).to_string(), needs, sources, "sources"));
                }
                Part::In(n) if usize::from(*n) >= inputs => {
                    return Err(missing("in".into(), "a declared input (-i)", inputs, "inputs"));
                }
                Part::Out(n) if usize::from(*n) >= outputs => {
                    let needs = "a declared output (-o)";
                    return Err(missing("out".into(), needs, outputs, "outputs"));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns the argument for one task. No program takes `{in}` or `{out}` for an option; values stay
    /// as they are. Missing values give an empty text; `check` has refused them before.
    pub fn expand(&self, cx: &Context<'_>) -> String {
        self.fill(cx, &|out, text, declared| {
            if declared { push_path(out, text) } else { out.push_str(text) }
        })
    }

    /// Adds the arguments for one task: one for each value if the template is only `{}`, none if it is only
    /// a value that the task lacks, otherwise a single one.
    pub fn push_words(&self, cx: &Context<'_>, out: &mut Vec<String>) {
        match self.0.as_slice() {
            [Part::Value { source: None, form }] if cx.values.len() != 1 => {
                let one = Template(vec![Part::Value { source: Some(0), form: *form }]);
                let word =
                    |value| one.expand(&Context { values: std::slice::from_ref(value), ..*cx });
                out.extend(cx.values.iter().map(word));
            }
            [Part::Value { source: Some(n), .. }] if place(*n, cx.values.len()).is_none() => {}
            _ => out.push(self.expand(cx)),
        }
    }

    /// Returns the path for one task, with every value unchanged.
    pub fn expand_path(&self, cx: &Context<'_>) -> String {
        self.fill(cx, &|out, text, _| out.push_str(text))
    }

    /// Returns the pattern for one task. Wildcards count only in the text of the template, not in
    /// values.
    pub fn expand_pattern(&self, cx: &Context<'_>) -> String {
        self.fill(cx, &|out, text, _| {
            for c in text.chars() {
                if is_wild(c) { out.extend(['[', c, ']']) } else { out.push(c) }
            }
        })
    }

    /// Joins the parts. The last argument of `add` is true if the text is the path of a declared
    /// file.
    fn fill(&self, cx: &Context<'_>, add: &dyn Fn(&mut String, &str, bool)) -> String {
        let mut out = String::new();
        for part in &self.0 {
            match part {
                Part::Text(t) => out.push_str(t),
                Part::Number => out.push_str(&(u64::from(cx.index) + 1).to_string()),
                Part::Slot => out.push_str(&(u64::from(cx.slot) + 1).to_string()),
                Part::In(n) => add(&mut out, nth(cx.inputs, *n), true),
                Part::Out(n) => add(&mut out, nth(cx.outputs, *n), true),
                Part::Value { source: Some(n), form } => {
                    let value = place(*n, cx.values.len()).and_then(|at| cx.values.get(at));
                    add(&mut out, &cut(value.map_or("", String::as_str), *form), false);
                }
                Part::Value { source: None, form } => {
                    for (n, value) in cx.values.iter().enumerate() {
                        out.push_str(if n == 0 { "" } else { " " });
                        add(&mut out, &cut(value, *form), false);
                    }
                }
            }
        }
        out
    }
}

/// Returns whether a character makes a path a pattern.
pub fn is_wild(c: char) -> bool {
    matches!(c, '*' | '?' | '[')
}

/// Returns true if a name is hidden from one component of a pattern. As in a shell, only a dot at its beginning finds such a name: `*.*` does not.
pub fn is_hidden_from(component: &str, name: &str) -> bool {
    name.starts_with('.') && !component.starts_with('.')
}

/// Returns a pattern of a shell in the notation that the `glob` library knows: `[!0-9]` for `[^[:digit:]]`.
pub fn plain_pattern(pattern: &str) -> String {
    const SPELLINGS: [(&str, &str); 8] = [
        ("[^", "[!"),
        ("[:digit:]", "0-9"),
        ("[:xdigit:]", "0-9A-Fa-f"),
        ("[:lower:]", "a-z"),
        ("[:upper:]", "A-Z"),
        // Nearly all that follows Latin-1's signs is a letter.
        ("[:alpha:]", "A-Za-z\u{c0}-\u{10ffff}"),
        ("[:alnum:]", "0-9A-Za-z\u{c0}-\u{10ffff}"),
        ("[:space:]", " \t-\r"),
    ];
    SPELLINGS.iter().fold(pattern.to_owned(), |text, (shell, plain)| text.replace(shell, plain))
}

fn nth(all: &[String], n: u8) -> &str {
    all.get(usize::from(n)).map_or("", String::as_str)
}

/// Appends a word that a POSIX shell reads as exactly this text. Control characters, which a
/// terminal does not show, become a call of `printf`.
pub fn push_quoted(out: &mut String, word: &str) {
    let plain = |c: char| c.is_ascii_alphanumeric() || "_-+=./:,@%^".contains(c);
    if !word.is_empty() && word.chars().all(plain) {
        return out.push_str(word);
    }
    out.push('\'');
    for c in word.chars() {
        match c {
            '\'' => out.push_str(r"'\''"),
            '\n' | '\t' => out.push(c),
            c if c.is_control() => {
                out.push_str("'\"$(printf '");
                c.encode_utf8(&mut [0; 4])
                    .bytes()
                    .for_each(|b| out.push_str(&format!("\\{b:03o}")));
                out.push_str("')\"'");
            }
            c => out.push(c),
        }
    }
    out.push('\'');
}

/// Returns the text without its last `n` extensions, or all of it if it has fewer. A dot at its
/// beginning is part of the name.
fn stem(base: &str, n: u8) -> &str {
    let stem = (0..n).try_fold(base, |rest, _| {
        rest.rsplit_once('.').map(|(stem, _)| stem).filter(|stem| !stem.is_empty())
    });
    stem.unwrap_or(base)
}

/// Returns the directory of a path. A slash at its end does not count.
fn directory(path: &str) -> &str {
    match path.trim_end_matches('/').rsplit_once('/') {
        Some((dir, _)) if dir.trim_end_matches('/').is_empty() => "/",
        Some((dir, _)) => dir.trim_end_matches('/'),
        None if path.starts_with('/') => "/",
        None => ".",
    }
}

fn cut(value: &str, form: Form) -> String {
    let (above, base) = value.rsplit_once('/').unwrap_or(("", value));
    match form {
        Form::Whole => value,
        Form::Base => base,
        Form::BaseNoExt(n) => stem(base, n),
        Form::Dir => directory(value),
        Form::Above => above,
        Form::NoExt(n) => &value[..value.len() - base.len() + stem(base, n).len()],
        Form::Ext(n) => {
            let stem = stem(base, n);
            if stem.len() == base.len() { "" } else { &base[stem.len() + 1..] }
        }
    }
    .to_owned()
}

#[cfg(test)]
mod tests;
