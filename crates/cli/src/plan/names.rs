//! Placeholders that depend on the sources: names of columns, places from the end, the number of
//! tasks. They become numbered placeholders, which every job has.

use filch_client::JobError;
use filch_types::template::{Part, Template};

use super::PlanError;

/// Everything that such a placeholder can name.
#[derive(Clone, Debug, Default)]
pub(crate) struct Names {
    /// Names of the columns; empty ones have none.
    pub(crate) columns: Vec<String>,
    /// True if a task has several rows, so that a name stands for none of its values.
    pub(crate) is_grouped: bool,
    /// Number of values of each task.
    pub(crate) width: usize,
    /// True if tasks differ in their number of values.
    pub(crate) ragged: bool,
    pub(crate) tasks: u32,
    /// Text that stands for the value in place of `{}`, as `-I` sets it.
    pub(crate) replace: Option<String>,
}

impl Names {
    /// Returns the text with numbered placeholders.
    pub(crate) fn resolve(&self, text: &str) -> Result<String, PlanError> {
        let Some(name) = &self.replace else { return self.numbered(text, text) };
        let parts = text.split(name.as_str()).map(|part| self.numbered(part, text));
        Ok(parts.collect::<Result<Vec<_>, _>>()?.join("{}"))
    }

    /// Returns the path of a file with numbered placeholders. `{}` is known there, too.
    pub(crate) fn resolve_file(&self, path: &str) -> Result<String, PlanError> {
        let name = self.replace.as_deref().unwrap_or("{}");
        Names { replace: None, ..self.clone() }.resolve(&path.replace(name, "{}"))
    }

    /// Returns a part of a text with numbered placeholders.
    fn numbered(&self, part: &str, text: &str) -> Result<String, PlanError> {
        let mut rest = part;
        let mut out = String::with_capacity(rest.len());
        while let Some(open) = rest.find('{') {
            let (before, from) = rest.split_at(open);
            out.push_str(before);
            let of_shell = before.ends_with('$');
            let double = from.starts_with("{{");
            // A range of the shell that begins with a value: `{{1}..9}`.
            let behind = from
                .trim_start_matches('{')
                .trim_start_matches(|c: char| c.is_alphanumeric() || "#./_".contains(c));
            if double && !of_shell && !from.starts_with("{{{") && behind.starts_with("}..") {
                out.push_str("{{");
                rest = &from[1..];
                continue;
            }
            let close = from.find('}').filter(|_| !of_shell && !double);
            if let Some(end) = from.find("=}").filter(|_| !of_shell && from.starts_with("{=")) {
                return Err(PlanError::Perl(from[..end + 2].to_owned()));
            }
            let number = close.map(|close| self.number(&from[1..close], text)).transpose()?;
            let taken = match (number.flatten(), close) {
                (Some(number), Some(close)) => {
                    out.push_str(&number);
                    close + 1
                }
                (_, close) => {
                    let word = close.map(|close| &from[1..close]);
                    let plain = word.map_or(self.replace.is_some(), |word| self.is_text(word));
                    out.push_str(if double || plain { "{{" } else { "{" });
                    if double { 2 } else { 1 }
                }
            };
            rest = &from[taken..];
        }
        out.push_str(rest);
        Ok(out)
    }

    /// Returns a text of the command line with placeholders for values, which are filled in here.
    pub(crate) fn template(&self, text: &str) -> Result<Template, PlanError> {
        let template = Template::parse(&self.resolve(text)?).map_err(JobError::from)?;
        if template.0.contains(&Part::Slot) {
            let why = "only the node of a task knows its slot; use {#}";
            return Err(JobError::misplaced("{%}", "an option for results", text, why).into());
        }
        if template.0.iter().any(|part| matches!(part, Part::In(_) | Part::Out(_))) {
            let why = "only the node of a task knows its files; use {}";
            return Err(
                JobError::misplaced("{in}` or `{out}", "an option for results", text, why).into()
            );
        }
        template.check(self.width, 0, 0).map_err(JobError::from)?;
        Ok(template)
    }

    /// Returns what stands for a placeholder, if it is one of these.
    fn number(&self, word: &str, text: &str) -> Result<Option<String>, PlanError> {
        if word == "##" {
            return Ok(Some(self.tasks.to_string()));
        }
        if self.is_replaced(word) {
            return Ok(None);
        }
        let is_form = |rest: &str| rest.chars().all(|c| "./+".contains(c));
        if let Some(from_end) = word.strip_prefix('-').filter(|_| !self.ragged) {
            let cut = from_end.find(|c: char| !c.is_ascii_digit()).unwrap_or(from_end.len());
            let (digits, rest) = from_end.split_at(cut);
            let place = digits.parse::<usize>().ok().filter(|_| is_form(rest));
            let at = place.and_then(|n| (self.width + 1).checked_sub(n)).filter(|at| *at > 0);
            return Ok(at.map(|at| format!("{{{at}{rest}}}")));
        }
        let named = self.columns.iter().zip(1..).filter(|(name, _)| !name.is_empty());
        let fits = |(name, at): (&String, usize)| {
            word.strip_prefix(name.as_str())
                .filter(|rest| is_form(rest))
                .map(|rest| (rest.len(), at, rest.to_owned()))
        };
        if let Some((_, at, rest)) = named.filter_map(fits).min() {
            if self.is_grouped {
                return Err(PlanError::Grouped(word.to_owned()));
            }
            if let Some(other) =
                self.columns.iter().skip(at).position(|name| Some(name) == self.columns.get(at - 1))
            {
                return Err(PlanError::Twice(word.to_owned(), at, at + other + 1));
            }
            return Ok(Some(format!("{{{at}{rest}}}")));
        }
        if !self.is_grouped && self.columns.iter().any(|name| !name.is_empty()) && may_be_name(word)
        {
            return Err(self.unknown(word, text));
        }
        Ok(None)
    }

    /// Returns true for `{}`, `{1}` and `{-1}` if `-I` sets another text for the value, as in GNU
    /// parallel.
    fn is_replaced(&self, word: &str) -> bool {
        self.replace.is_some() && word.chars().all(|c| c == '-' || c.is_ascii_digit())
    }

    /// Returns true for a word in braces that means nothing here, as in `awk '{print}'`. GNU parallel
    /// leaves it as it is, too. What differs from `{in}` or `{out}` by a letter is a mistake.
    fn is_text(&self, word: &str) -> bool {
        let near = |name| strsim::damerau_levenshtein(word, name) < 2;
        let is_word = !word.is_empty() && word.chars().all(|c| c.is_ascii_lowercase());
        self.is_replaced(word) || is_word && !near("in") && !near("out")
    }

    fn unknown(&self, word: &str, text: &str) -> PlanError {
        let known = self.columns.iter().filter(|name| !name.is_empty());
        let near = known
            .clone()
            .map(|name| {
                (strsim::damerau_levenshtein(&word.to_lowercase(), &name.to_lowercase()), name)
            })
            .min()
            .filter(|(typos, _)| *typos <= word.chars().count().div_ceil(3));
        PlanError::Column {
            name: word.to_owned(),
            text: text.to_owned(),
            near: near.map_or(String::new(), |(_, name)| format!(": did you mean {{{name}}}")),
            known: known.map(|name| format!("{{{name}}}")).collect::<Vec<_>>().join(" "),
        }
    }
}

/// Returns true for words that look like the name of a column and have no other meaning.
fn may_be_name(word: &str) -> bool {
    let file = |prefix| {
        word.strip_prefix(prefix).is_some_and(|n: &str| n.chars().all(|c| c.is_ascii_digit()))
    };
    word.starts_with(|c: char| c.is_alphabetic())
        && word.chars().all(|c| c.is_alphanumeric() || c == '_')
        && !file("in")
        && !file("out")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(columns: &[&str]) -> Names {
        let columns: Vec<String> = columns.iter().map(|c| (*c).to_owned()).collect();
        Names { width: columns.len().max(2), columns, tasks: 9, ..Names::default() }
    }

    #[test]
    fn names_become_numbers() {
        let table = names(&["lr", "First name", "l"]);
        for (text, want) in [
            ("--lr {lr} {First name}", "--lr {1} {2}"),
            ("{l}{lr/.}{lr..}", "{3}{1/.}{1..}"),
            ("{-1} {-3/} {-4} {##}", "{3} {1/} {-4} 9"),
            (
                "{} {1} {#} {in} {out2} {{lr} ${lr} {\"a\": 1}",
                "{} {1} {#} {in} {out2} {{lr} ${lr} {\"a\": 1}",
            ),
        ] {
            assert_eq!(table.resolve(text).unwrap(), want);
        }
        assert_eq!(names(&[]).resolve("{print} {-1} {ou}").unwrap(), "{{print} {2} {ou}");
        let percent = Names { replace: Some("%".into()), ..names(&[]) };
        for (text, want) in [
            ("cp % %.bak", "cp {} {}.bak"),
            ("x % {} {1} {-1} {.} {1/}", "x {} {{} {{1} {{-1} {.} {1/}"),
            ("{%} ${x} {a b}", "{{{}} ${{x} {a b}"),
        ] {
            assert_eq!(percent.resolve(text).unwrap(), want);
        }
    }

    #[test]
    fn mistakes() {
        let why = |text: &str| names(&["lr", "seed"]).resolve(text).unwrap_err().to_string();
        let said = why("--seed {Sead}");
        assert!(said.contains("`{Sead}`") && said.contains("did you mean {seed}"), "{said}");
        assert!(why("{other}").contains("{lr} {seed}"));
        assert!(why("x {= s/a/b/ =}").contains("{= s/a/b/ =}"));
    }
}
