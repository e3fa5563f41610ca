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

/// Returns true if these words may have a pipe, and have no alternative (`||`).
pub fn may_have_pipe(words: &[Template]) -> bool {
    let parts = || words.iter().flat_map(|word| &word.0);
    let has = |what| parts().any(|part| matches!(part, Part::Text(text) if text.contains(what)));
    has("|") && !has("||")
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

/// Returns the variables that a text names, as `$REF` or `${REF}`.
pub fn variables(text: &str) -> impl Iterator<Item = &str> {
    text.split('$').skip(1).filter_map(|text| {
        let text = text.strip_prefix('{').unwrap_or(text);
        let (name, _) = super::name(text.strip_prefix('#').unwrap_or(text));
        name.starts_with(|c: char| !c.is_ascii_digit()).then_some(name)
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn variables_that_a_line_names() {
        let names: Vec<_> = super::variables("a $REF '${X_1:-y}' ${#N} $$ $1 $(pwd) $").collect();
        assert_eq!(names, ["REF", "X_1", "N"]);
    }
}
