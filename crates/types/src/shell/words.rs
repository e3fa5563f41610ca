//! Finds the words of a line of shell, some of which name files.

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
            (reader.escaped, reader.in_word, reader.has_words) = (false, true, true);
            words.part(part);
            continue;
        };
        for (at, c) in text.char_indices() {
            let rest = &text[at + c.len_utf8()..];
            match reader.read(c, rest) {
                CharRole::Text { quoted } => words.letter(c, quoted),
                CharRole::Syntax => words.open.begun = true,
                CharRole::Space => {
                    words.end();
                    words.goes_on |= c == '<';
                    words.reads |= c == '<';
                }
                CharRole::Output => {
                    words.end();
                    words.goes_on = true;
                    // Who appends needs what is there, as does `<>`.
                    words.appends = rest.starts_with('>') || text[..at].ends_with(['>', '<']);
                    words.writes = !words.appends;
                }
                CharRole::End => {
                    words.end_command();
                    words.goes_on = c == ')';
                }
                CharRole::Unknown => words.open.is_unknown = true,
                CharRole::Inner => {
                    words.open.is_unknown |= reader.begins;
                    words.end_command();
                    (words.open.is_unknown, words.goes_on) = (!reader.begins, !reader.begins);
                }
                CharRole::Home => (words.open.begun, words.open.in_home) = (true, true),
                CharRole::Variable(name) => match variable(name) {
                    Some(value) => value.0.iter().for_each(|part| words.part(part)),
                    None => words.open.is_unknown = true,
                },
                CharRole::Skipped => {}
            }
        }
    }
    words.end_command();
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
    begun: bool,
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
    /// Number of words that the present command has so far, and true if it begins with `for`, `case` or `select`.
    count: usize,
    takes_in: bool,
    /// True if the present command has its program, behind words such as `NAME=VALUE`.
    has_program: bool,
    /// True if the next word is written to.
    writes: bool,
    appends: bool,
    /// True if the next word is read from.
    reads: bool,
    /// True behind a redirection or an inner command, where the first word is no keyword.
    goes_on: bool,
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
        self.open.begun = true;
        self.open.text.push(part.clone());
        self.open.pattern.push(part.clone());
    }

    fn letter(&mut self, c: char, quoted: bool) {
        self.open.begun = true;
        self.open.has_braces |= c == '{' && !quoted;
        push(&mut self.open.text, c);
        if is_wild(c) && quoted {
            ['[', c, ']'].into_iter().for_each(|c| push(&mut self.open.pattern, c));
        } else {
            self.open.is_wild |= is_wild(c);
            push(&mut self.open.pattern, c);
        }
    }

    fn end(&mut self) {
        let OpenWord { text, pattern, begun, is_wild, has_braces, is_unknown, in_home } =
            std::mem::take(&mut self.open);
        if !begun {
            return;
        }
        self.count += 1;
        let is_written = std::mem::take(&mut self.writes);
        let is_appended = std::mem::take(&mut self.appends);
        let text = Template(if is_wild { pattern } else { text });
        if self.count == 1 {
            self.takes_in = ["for", "case", "select"].iter().any(|word| text.is_text(word));
        }
        // `for x in` is the language of the shell.
        let is_keyword = self.count == 1 && !self.goes_on && is_keyword(&text);
        let is_language = is_keyword || self.takes_in && self.count == 3 && text.is_text("in");
        if is_keyword && !self.takes_in {
            // A command follows.
            self.count = 0;
            return;
        }
        let sets = matches!(text.0.first(), Some(Part::Text(text)) if text.contains('='));
        let is_redirected = std::mem::take(&mut self.reads) || is_written || is_appended;
        let is_program = !sets && !is_redirected && !std::mem::replace(&mut self.has_program, true);
        if !is_unknown && !is_language && !text.0.is_empty() {
            let is_line = self.found.last().is_some_and(|last| last.text.is_text("-c"));
            self.found.push(Word {
                text,
                is_pattern: is_wild,
                has_braces,
                in_home,
                is_written,
                is_appended,
                is_program,
                is_line,
            });
        }
    }

    fn end_command(&mut self) {
        self.end();
        (self.count, self.has_program) = (0, false);
        (self.reads, self.writes, self.appends) = (false, false, false);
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
        let all = words(&Template::literal("LC_ALL=C sort 'a|b' | uniq -c; ./x & (wc)"), &|_| None);
        let programs = all.iter().filter(|word| word.is_program).map(|word| word.text.to_string());
        assert_eq!(programs.collect::<Vec<_>>(), ["sort", "uniq", "./x", "wc"]);
    }

    #[test]
    fn words_without_their_quotes() {
        for (line, want) in [
            ("grep -h host{} logs/*.log | wc -l", "grep -h host{} *:logs/*.log wc -l"),
            ("cp {} kept/; x < in >> out/{/}.n 2>&1", "cp {} kept/ x in out/{}.n 2 1"),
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
