//! Follows one simple command of a shell word by word, to tell its program from keywords, variables, redirections and arguments.

/// Keywords that a command follows, or the end of one.
const BEFORE_COMMAND: &str = "! { } coproc do done elif else esac fi if then until while";

/// What a word is for its command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WordKind {
    /// A keyword, the number of a stream, or a word that passes on to a program, such as `command -p`.
    Language,
    Program,
    /// An argument, a variable that is set, or a file that is only read.
    Other,
    /// The target of `>`.
    Written,
    /// The target of `>>` or `<>`.
    Appended,
}

/// What the next word of a command can be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Next {
    /// A keyword, or all that can follow one.
    #[default]
    Keyword,
    /// The same, or an option of `time`.
    Timed,
    /// The program, or a variable in front of it.
    Program,
    /// The program, or an option of `command`, `builtin` or `exec`.
    Wrapped,
    /// The name behind `function`.
    Function,
    /// The word behind `for`, `select` or `case`.
    Subject,
    /// The `in` behind that.
    In,
    /// The text that `trap` gives to the shell.
    TrapText,
    Argument,
}

/// What is known of the word that is being read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Spelling {
    /// No word has begun.
    #[default]
    None,
    /// Only unquoted letters.
    Plain,
    /// Only letters, with quotes or backslashes.
    Quoted,
    /// It has a part whose text is not known.
    Unknown,
    /// It begins with `NAME=`.
    Assignment,
}

/// A redirection whose word has not ended.
#[derive(Clone, Copy, Debug)]
struct Redirection {
    kind: WordKind,
    /// True if the word may be a stream, as in `>&2`.
    to_stream: bool,
}

/// Position of a reader in a command.
#[derive(Debug, Default)]
pub(super) struct Command {
    next: Next,
    redirection: Option<Redirection>,
    spelling: Spelling,
    /// The letters of the present word.
    letters: String,
}

impl Command {
    /// Returns true if the present or next word can be a keyword.
    pub(super) fn takes_keyword(&self) -> bool {
        self.redirection.is_none() && matches!(self.next, Next::Keyword | Next::Timed)
    }

    /// Returns true if the present or next word can be the program.
    pub(super) fn takes_program(&self) -> bool {
        self.takes_keyword()
            || self.redirection.is_none() && matches!(self.next, Next::Program | Next::Wrapped)
    }

    /// Returns true if the present or next word is the text of a `trap`.
    pub(super) fn takes_trap_text(&self) -> bool {
        self.redirection.is_none() && self.next == Next::TrapText
    }

    /// Takes a letter of a word.
    pub(super) fn letter(&mut self, c: char, quoted: bool) {
        match self.spelling {
            _ if quoted => self.quote(),
            Spelling::None => self.spelling = Spelling::Plain,
            Spelling::Plain if c == '=' && is_name(self.letters.trim_end_matches('+')) => {
                self.spelling = Spelling::Assignment;
            }
            _ => {}
        }
        self.letters.push(c);
    }

    /// Takes a quote or a backslash.
    pub(super) fn quote(&mut self) {
        if matches!(self.spelling, Spelling::None | Spelling::Plain) {
            self.spelling = Spelling::Quoted;
        }
    }

    /// Takes a part of a word whose text is not known, such as a variable.
    pub(super) fn unknown(&mut self) {
        if self.spelling != Spelling::Assignment {
            self.spelling = Spelling::Unknown;
        }
    }

    /// Takes a `<` or `>`. Returns what the word in front of it was.
    pub(super) fn redirect(&mut self, c: char) -> Option<WordKind> {
        let goes_on = self.redirection.is_some() && self.spelling == Spelling::None;
        let is_stream = self.spelling == Spelling::Plain && is_digits(&self.letters);
        let ended = if is_stream && self.redirection.is_none() {
            self.spelling = Spelling::None;
            self.letters.clear();
            Some(WordKind::Language)
        } else {
            self.end_word()
        };
        let kind = match c {
            '>' if goes_on => WordKind::Appended,
            '>' => WordKind::Written,
            _ => WordKind::Other,
        };
        self.redirection = Some(Redirection { kind, to_stream: false });
        ended
    }

    /// Takes a character that ends commands, unless it belongs to a redirection, as in `>&` and `>|`. Returns what the last word was.
    pub(super) fn end(&mut self, c: char) -> Option<WordKind> {
        if let Some(redirection) = &mut self.redirection
            && self.spelling == Spelling::None
            && matches!(c, '&' | '|')
        {
            redirection.to_stream = c == '&';
            return None;
        }
        let ended = self.end_word();
        (self.next, self.redirection) = (Next::Keyword, None);
        ended
    }

    /// Ends the present word. Returns what it was, if one has begun.
    pub(super) fn end_word(&mut self) -> Option<WordKind> {
        if self.spelling == Spelling::None {
            return None;
        }
        let (kind, next) = match self.redirection.take() {
            Some(Redirection { kind, to_stream }) => {
                let is_stream = to_stream && is_digits(self.letters.trim_end_matches('-'));
                let is_first = matches!(self.next, Next::Keyword | Next::Timed);
                let kind = if is_stream && self.is_known() { WordKind::Language } else { kind };
                (kind, if is_first { Next::Program } else { self.next })
            }
            None => self.classify(),
        };
        (self.next, self.spelling) = (next, Spelling::None);
        self.letters.clear();
        Some(kind)
    }

    fn is_known(&self) -> bool {
        matches!(self.spelling, Spelling::Plain | Spelling::Quoted)
    }

    /// Returns what the present word is, and what can follow it.
    fn classify(&self) -> (WordKind, Next) {
        use WordKind::{Language, Other, Program};
        let word = if self.is_known() { self.letters.as_str() } else { "" };
        let is_keyword = self.spelling == Spelling::Plain && self.takes_keyword();
        match (self.next, word) {
            (Next::In, "do") | (Next::Function, _) => (Language, Next::Keyword),
            (Next::In, "in") => (Language, Next::Argument),
            (Next::Subject, _) => (Other, Next::In),
            (Next::TrapText, "--") => (Language, Next::TrapText),
            (Next::In | Next::TrapText | Next::Argument, _) => (Other, Next::Argument),
            (Next::Timed | Next::Wrapped, "-p" | "--") => (Language, self.next),
            // Other options take a value, or only ask about a program.
            (Next::Timed | Next::Wrapped, _) if word.starts_with('-') => (Other, Next::Argument),
            _ if self.spelling == Spelling::Assignment => (Other, Next::Program),
            (_, "time") if is_keyword => (Language, Next::Timed),
            (_, "function") if is_keyword => (Language, Next::Function),
            (_, "case" | "for" | "select") if is_keyword => (Language, Next::Subject),
            _ if is_keyword && BEFORE_COMMAND.split(' ').any(|known| known == word) => {
                (Language, Next::Keyword)
            }
            (_, "builtin" | "command" | "exec") => (Language, Next::Wrapped),
            (_, "trap") => (Program, Next::TrapText),
            _ => (Program, Next::Argument),
        }
    }
}

fn is_name(text: &str) -> bool {
    super::name(text).1.is_empty() && text.starts_with(|c: char| !c.is_ascii_digit())
}

fn is_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}
