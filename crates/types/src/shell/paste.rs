//! Puts paths into a line before its job is sent. They are as safe there as the values that a node puts in.

use super::{Inside, Reader};
use crate::template::{Part, Template};

/// Beginning of the names of variables that hold such a path.
pub const PASTED: &str = "filch_in";

/// Replaces each placeholder of a line for which `path_of` returns a path. Tasks have this number of `values`.
/// A path that a shell might read as more than text becomes one of the `variables`, which tasks must get.
///
/// # Errors
/// Returns such a path if it stands in a here-document with a quoted end, where variables do not count.
pub fn paste<'p>(
    line: &Template,
    path_of: impl Fn(&Part) -> Option<&'p Template>,
    values: usize,
    variables: &mut Vec<(String, Template)>,
) -> Result<Template, Template> {
    let (mut reader, mut out) = (Reader::default(), Template::default());
    for part in &line.0 {
        if let Part::Text(text) = part {
            reader.read_all(text);
            out.push(part.clone());
            continue;
        }
        let is_program = is_at_program(&reader, &out);
        let is_escaped = reader.escaped;
        reader.pass_value();
        let Some(path) = path_of(part) else {
            out.push(part.clone());
            continue;
        };
        let path = if is_program { path.as_program() } else { path.clone() };
        let mut follows_name = false;
        if let Some(Part::Text(before)) = out.0.last_mut() {
            before.truncate(before.len() - usize::from(is_escaped));
            let is_of_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
            follows_name = before.trim_end_matches(is_of_name).ends_with('$');
        }
        if !follows_name && is_plain(&path, values, &reader) {
            path.0.into_iter().for_each(|part| out.push(part));
        } else if matches!(reader.inside.last(), Some(Inside::Here { quoted: true, .. })) {
            return Err(path);
        } else {
            let (name, mut text) = (format!("{PASTED}{}", variables.len() + 1), String::new());
            reader.refer(&format!("${{{name}}}"), "", &mut text);
            out.push(Part::Text(text));
            variables.push((name, path));
        }
    }
    Ok(out)
}

/// Returns true if a program follows this beginning of a line: no text of a here-document, rest of a word, or pattern of `case`.
fn is_at_program(reader: &Reader, before: &Template) -> bool {
    let before = before.to_string();
    let is_blank = |c: char| c.is_whitespace() || "\"'".contains(c);
    let before = before.trim_end_matches(is_blank);
    let mut before_patterns = before;
    while let Some(rest) = before_patterns.strip_suffix('|') {
        let is_of_pattern = |c: char| !c.is_whitespace() && !";|)".contains(c);
        before_patterns = rest.trim_end().trim_end_matches(is_of_pattern).trim_end();
    }
    let is_pattern =
        before.contains("case") && [";;", " in"].iter().any(|end| before_patterns.ends_with(end));
    reader.is_at_program() && !is_pattern
}

/// Returns true if a path is one word that means nothing to a shell. A number does, as in `cat 1>out`.
fn is_plain(path: &Template, values: usize, reader: &Reader) -> bool {
    let is_end = |inside: &Inside| matches!(inside, Inside::Here { end, .. } if path.is_text(end));
    let is_in_here = matches!(reader.inside.last(), Some(Inside::Here { .. }));
    let signs = if is_in_here { "_-./=,:+" } else { "_-./" };
    let is_text = |part: &Part| match part {
        Part::Text(text) => text.chars().all(|c| c.is_alphanumeric() || signs.contains(c)),
        Part::Value { source: None, .. } => values == 1,
        _ => true,
    };
    path.0.iter().all(is_text)
        && !path.to_string().bytes().all(|byte| byte.is_ascii_digit())
        && !reader.inside.iter().any(is_end)
}
