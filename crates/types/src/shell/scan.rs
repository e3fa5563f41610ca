//! Looks through text whatever its quotes are: a word in quotes may be a line for another shell, as in `sh -c '…'`.

use crate::template::{Part, Template, push_quoted};

/// Characters that end a word, or begin an inner one.
const SYNTAX: &str = ";|&<>()$`\"'";
/// Words that GNU parallel gives to a shell, and that hardly any program takes as an argument.
const OPERATORS: [&str; 11] = ["|", "|&", "||", "&&", ">", ">>", "<", "2>", "2>>", "2>&1", "&>"];

/// Returns a word in quotes, if it needs them.
pub fn quote(word: &str) -> String {
    let mut out = String::new();
    push_quoted(&mut out, word);
    out
}

/// Returns true if a text is more to a shell than one plain word.
pub fn is_line(text: &str) -> bool {
    text.contains(|c: char| c.is_whitespace() || SYNTAX.contains(c))
}

/// Returns the words as a line of shell if one of them is an operator, as in `sort {} \| uniq`.
/// The other words stay as they are.
pub fn joined(words: &[String]) -> Option<String> {
    let is_operator = |word: &String| OPERATORS.contains(&word.as_str());
    let line = words.iter().map(|word| if is_operator(word) { word.clone() } else { quote(word) });
    words.iter().any(is_operator).then(|| line.collect::<Vec<_>>().join(" "))
}

/// Returns true if these words may have a pipe.
pub fn may_have_pipe(words: &[Template]) -> bool {
    let mut parts = words.iter().flat_map(|word| &word.0);
    parts.any(|part| matches!(part, Part::Text(text) if text.replace("||", "").contains('|')))
}

/// Returns the parts of a word that may be paths or names themselves, as in `--ref=genome.fa` or in a program in
/// quotes. Some may be empty.
pub fn pieces(word: &Template) -> Vec<Template> {
    let ends = |c: char| c.is_whitespace() || SYNTAX.contains(c) || "{}=,\0".contains(c);
    let (mut all, mut last) = (Vec::new(), Vec::new());
    for part in &word.0 {
        let Part::Text(text) = part else {
            last.push(part.clone());
            continue;
        };
        for (n, piece) in text.split(ends).enumerate() {
            all.extend((n > 0).then(|| Template(std::mem::take(&mut last))));
            last.extend((!piece.is_empty()).then(|| Part::Text(piece.to_owned())));
        }
    }
    all.push(Template(last));
    all
}

/// Maximum number of words for one with braces. It is more than a task can have files.
const MOST: usize = 5000;

/// Returns the words that bash makes of one with `{a,b}` or `{1..3}` in it, up to 5,000; none for other words.
pub fn alternatives(word: &Template) -> Vec<Template> {
    let (mut all, mut left) = (Vec::new(), first_braces(word));
    while let Some(one) = left.pop().filter(|_| all.len() < MOST) {
        match first_braces(&one) {
            inner if inner.is_empty() => all.push(one),
            inner => left.extend(inner.into_iter().take(MOST.saturating_sub(left.len()))),
        }
    }
    all
}

/// Returns the words for the first such braces that have no others inside.
fn first_braces(word: &Template) -> Vec<Template> {
    let choices = |inside: &str| -> Option<Vec<String>> {
        if inside.contains(',') {
            return Some(inside.split(',').map(str::to_owned).collect());
        }
        sequence(inside)
    };
    let found = word.0.iter().enumerate().find_map(|(at, part)| {
        let Part::Text(text) = part else { return None };
        text.match_indices('}').find_map(|(end, _)| {
            let (before, inside) = text[..end].rsplit_once('{')?;
            let with = |choice: String| {
                let mut parts = word.0.clone();
                parts[at] = Part::Text([before, &choice, &text[end + 1..]].concat());
                Template(parts)
            };
            Some(choices(inside).filter(|_| !inside.contains('}'))?.into_iter().map(with).collect())
        })
    });
    found.unwrap_or_default()
}

/// Returns the words of a sequence: `1..3`, `10..00..5` or `a..c`.
fn sequence(text: &str) -> Option<Vec<String>> {
    let (from, rest) = text.split_once("..")?;
    let (to, step) = rest.split_once("..").unwrap_or((rest, "1"));
    let letter = |end: &str| end.parse().ok().filter(char::is_ascii_alphabetic).map(u32::from);
    let letters = letter(from).zip(letter(to));
    let (first, last) = letters.or_else(|| from.parse().ok().zip(to.parse().ok()))?;
    let is_padded = [from, to].iter().any(|end| end.len() > 1 && end.starts_with('0'));
    let width = if is_padded { from.len().max(to.len()) } else { 0 };
    let step = step.trim_start_matches('-').parse::<usize>().ok()?.max(1);
    let numbers = (0..=first.abs_diff(last)).step_by(step).take(MOST);
    let numbers = numbers.map(|n| if first <= last { first + n } else { first - n });
    let word =
        |n| letters.and(char::from_u32(n)).map_or_else(|| format!("{n:0width$}"), String::from);
    Some(numbers.map(word).collect())
}

/// Returns the variables that a text names: as `$REF` or `${REF}`, or without a dollar where the shell computes, as in `$((N + 1))` or `${LIST[N]}`.
pub fn variables(text: &str) -> impl Iterator<Item = &str> {
    let plain = text.split('$').skip(1).map(|text| {
        let text = text.strip_prefix('{').unwrap_or(text);
        super::name(text.strip_prefix('#').unwrap_or(text)).0
    });
    let sums = text.match_indices("((").map(|(at, _)| enclosed(&text[at + 1..], ['(', ')']));
    let old_sums = text.split("$[").skip(1).map(|text| enclosed(text, ['[', ']']));
    let parts = text.split("${").skip(1).map(|text| super::name(enclosed(text, ['{', '}'])).1);
    let is_index = |rest: &&str| {
        rest.starts_with('[')
            || rest.strip_prefix(':').is_some_and(|rest| !rest.starts_with(['-', '=', '?', '+']))
    };
    let numbers = sums.chain(old_sums).chain(parts.filter(is_index));
    let bare =
        numbers.flat_map(|text| text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_'));
    plain.chain(bare).filter(|name| name.starts_with(|c: char| !c.is_ascii_digit()))
}

/// Returns the text that follows an opening bracket, up to the closing one, if that is among the next 1,000 characters.
fn enclosed(text: &str, [open, close]: [char; 2]) -> &str {
    let mut depth = 1;
    let end = text.char_indices().take(1000).find(|(_, c)| {
        depth += i32::from(*c == open) - i32::from(*c == close);
        depth == 0
    });
    end.map_or("", |(at, _)| &text[..at])
}

#[cfg(test)]
mod tests {
    #[test]
    fn variables_that_a_line_names() {
        let names: Vec<_> = super::variables("a $REF '${X_1:-y}' ${#N} $$ $1 $(pwd) $").collect();
        assert_eq!(names, ["REF", "X_1", "N"]);
        let sums = "$((2*(A+1)+B)) no ((C<3)) $[D] ${L[E]} ${S:F:2} (( open";
        assert_eq!(String::from_iter(super::variables(sums)), "LSABCDEF");
    }
}
