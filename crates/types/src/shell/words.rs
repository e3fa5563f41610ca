//! Finds the words of a line of shell, some of which name files.

use super::command::WordKind;
use super::{CharRole, Reader, pieces};
use crate::template::{Part, Template, is_wild};

/// A word of a line, without its quotes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Word {
    /// The text. If it is a pattern, quoted wildcards are in brackets.
    pub text: Template,
    /// True if it has wildcards outside of quotes.
    pub is_pattern: bool,
    /// True if it has a brace outside of quotes, as in `{a,b}`.
    pub has_braces: bool,
    /// True if it begins in the home directory; `text` is the path there.
    pub in_home: bool,
    /// True if output goes there: `> word`.
    pub is_written: bool,
    /// True if output is added to it: `>> word`, `<> word`.
    pub is_appended: bool,
    /// True if it is the program of a command.
    pub is_program: bool,
    /// True if it follows `-c`, as a line for another shell does.
    pub is_line: bool,
}

impl Word {
    /// Returns the parts of it that may be paths or names themselves. Those of a line lack the keywords of that.
    pub fn pieces(&self) -> Vec<Template> {
        let is_keyword = |piece: &Template| piece.is_text("in") || is_keyword(piece);
        let mut all = pieces(&self.text);
        if self.is_line && all.iter().any(is_keyword) {
            let inner = words(&self.text, &|_| Some(Template::literal("$")));
            let named: Vec<_> = inner.iter().flat_map(|word| pieces(&word.text)).collect();
            all.retain(|piece| !is_keyword(piece) || named.contains(piece));
        }
        all
    }
}

/// Returns the words of a line, also those of commands within words, but not those that depend on more than the
/// values of `variable`.
pub fn words(line: &Template, variable: &dyn Fn(&str) -> Option<Template>) -> Vec<Word> {
    let (mut reader, mut words) = (Reader::default(), Words::default());
    for part in &line.0 {
        let Part::Text(text) = part else {
            reader.pass_value();
            words.part(part);
            continue;
        };
        for (at, c) in text.char_indices() {
            let rest = &text[at + c.len_utf8()..];
            match reader.read(c, rest) {
                CharRole::Text { quoted } => words.letter(c, quoted),
                CharRole::Space | CharRole::Output | CharRole::End => words.end(reader.ended),
                CharRole::Unknown => words.open.is_unknown = true,
                CharRole::Inner => {
                    words.end(reader.ended);
                    words.open.is_unknown = !reader.begins;
                }
                CharRole::Home => words.open.in_home = true,
                CharRole::Variable(name) => match variable(name) {
                    Some(value) => value.0.iter().for_each(|part| words.part(part)),
                    None => words.open.is_unknown = true,
                },
                CharRole::Syntax | CharRole::Skipped => {}
            }
        }
    }
    words.end(reader.command.end_word());
    words.found
}

/// Returns the words of a line behind `-c`, and then those of the line itself. `variable` is as for [`words`].
pub fn all_words(line: &Template, variable: &dyn Fn(&str) -> Option<Template>) -> Vec<Word> {
    let words = |line: &Template| words(line, variable);
    let outer = words(line);
    let inner = outer.iter().filter(|word| word.is_line).flat_map(|word| words(&word.text));
    inner.chain(outer.iter().cloned()).collect()
}

/// Word that is being read.
#[derive(Default)]
struct OpenWord {
    text: Vec<Part>,
    /// The same with quoted wildcards in brackets.
    pattern: Vec<Part>,
    is_wild: bool,
    has_braces: bool,
    is_unknown: bool,
    in_home: bool,
}

/// Words of a line as they are found.
#[derive(Default)]
struct Words {
    open: OpenWord,
    found: Vec<Word>,
}

fn push(to: &mut Vec<Part>, c: char) {
    match to.last_mut() {
        Some(Part::Text(text)) => text.push(c),
        _ => to.push(Part::Text(c.to_string())),
    }
}

/// Words that belong to the shell at the start of a command.
const KEYWORDS: [&str; 13] = [
    "case", "do", "done", "elif", "else", "esac", "fi", "for", "if", "select", "then", "until",
    "while",
];

fn is_keyword(text: &Template) -> bool {
    KEYWORDS.iter().any(|word| text.is_text(word))
}

impl Words {
    /// Takes a placeholder, or text that has no meaning to the shell.
    fn part(&mut self, part: &Part) {
        if let Part::Text(text) = part {
            return text.chars().for_each(|c| self.letter(c, true));
        }
        self.open.text.push(part.clone());
        self.open.pattern.push(part.clone());
    }

    fn letter(&mut self, c: char, quoted: bool) {
        self.open.has_braces |= c == '{' && !quoted;
        push(&mut self.open.text, c);
        if is_wild(c) && quoted {
            ['[', c, ']'].into_iter().for_each(|c| push(&mut self.open.pattern, c));
        } else {
            self.open.is_wild |= is_wild(c);
            push(&mut self.open.pattern, c);
        }
    }

    /// Ends the open word, which was of this kind. Without one, it is the part of a word in front of an inner command.
    fn end(&mut self, kind: Option<WordKind>) {
        let OpenWord { text, pattern, is_wild, has_braces, is_unknown, in_home } =
            std::mem::take(&mut self.open);
        let Some(kind) = kind.filter(|kind| *kind != WordKind::Language) else { return };
        if is_unknown || text.is_empty() {
            return;
        }
        self.found.push(Word {
            text: Template(if is_wild { pattern } else { text }),
            is_pattern: is_wild,
            has_braces,
            in_home,
            is_written: kind == WordKind::Written,
            is_appended: kind == WordKind::Appended,
            is_program: kind == WordKind::Program,
            is_line: self.found.last().is_some_and(|last| last.text.is_text("-c")),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(line: &str) -> Vec<String> {
        let variable = |name: &str| (name == "REF").then(|| Template::literal("ref/hg38.fa"));
        let show = |word: Word| {
            let part = |p: &Part| match p {
                Part::Text(text) => text.clone(),
                _ => "{}".to_owned(),
            };
            let text: String = word.text.0.iter().map(part).collect();
            let home = if word.in_home { "~/" } else { "" };
            let written = if word.is_written { ">" } else { "" };
            format!("{written}{}{home}{text}", if word.is_pattern { "*:" } else { "" })
        };
        words(&Template::parse(line).unwrap(), &variable).into_iter().map(show).collect()
    }

    #[test]
    fn programs_of_a_line() {
        for (line, want) in [
            ("LC_ALL=C sort 'a|b' | uniq -c; ./x & (wc)", "sort uniq ./x wc"),
            ("a $(b) c <(d) e; $(f) g; X=$(h) i", "a b d f h i"),
            ("2>&1 <in a >&2 b | { time -p c; } | command -p d; command -v e", "a c d"),
            ("for x in a; do b; done; function f { c; }; 'if' d", "b c if"),
        ] {
            let all = words(&Template::literal(line), &|_| None);
            let programs = all.iter().filter(|word| word.is_program);
            assert_eq!(Vec::from_iter(programs.map(|word| word.text.to_string())).join(" "), want);
        }
    }

    #[test]
    fn words_without_their_quotes() {
        for (line, want) in [
            ("grep -h host{} logs/*.log | wc -l", "grep -h host{} *:logs/*.log wc -l"),
            ("cp {} kept/; x < in >> out/{/}.n 2>&1", "cp {} kept/ x in out/{}.n"),
            ("x 2>e 3 >&- >&log >|new 4<&0; time -p y; { z; }", "x >e 3 >log >new y z"),
            ("x > $NOT_SET in", "x in"),
            ("ls 'ab' \"c*\" d\\* 'e*'*", "ls ab c* d* *:e[*]*"),
            ("echo \"$(cat x/*.y)\" `ls z`; w", "echo cat *:x/*.y ls z w"),
            (
                "echo $((3 * {})) ${NOT_SET:-a b} $1 $REF ${REF}.fai end",
                "echo ref/hg38.fa ref/hg38.fa.fai end",
            ),
            ("cat ~/a \"$HOME/b\" ${HOME}/c x~/d", "cat ~/a ~/b ~/c x~/d"),
            ("for i in 1 d; do x in; done", "i 1 d x in"),
            ("do x; done <done >>do; y <(z) done `w` fi $(v) do", "x done do y z done w fi v do"),
            ("(cd d && ls); f # isn't it", "cd d ls f"),
            ("cat <<E > out\nno word\nE\nls", "cat E >out ls"),
        ] {
            assert_eq!(of(line).join(" "), want, "{line}");
        }
    }
}
