//! Options of `map` and `submit` that say where values come from.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use clap::Args;
use filch_types::shell;
use filch_types::template::{Part, Template};
use regex::Regex;

use crate::plan::{Chunk, Kind, PlanError, Reading, Results, Source, arrays, matches};

#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Values")]
pub(crate) struct SourceArgs {
    /// One task per line of this file, `-` for stdin; as `::::` [repeatable]
    #[arg(short = 'a', long = "arg-file", visible_alias = "each-line", value_name = "FILE")]
    pub(super) files: Vec<PathBuf>,
    /// One task per number, e.g. 1-1000, 0-99:2 or 1,3,5-9
    #[arg(long, value_name = "LIST", allow_hyphen_values = true)]
    pub(super) array: Option<String>,
    /// One task per file that matches, except earlier outputs of this command; for more files than a
    /// command line takes [repeatable]
    #[arg(long, value_name = "PATTERN")]
    glob: Vec<String>,
    /// One task per row of this table, whose first row names the columns: {name} [repeatable]
    #[arg(long, value_name = "FILE")]
    csv: Vec<PathBuf>,
    /// One task per line of this file, each a JSON object; its keys are placeholders [repeatable]
    #[arg(long, value_name = "FILE")]
    from_json: Vec<PathBuf>,
    /// The first value of each source names it, or its columns: `--header :` makes {name} from it
    #[arg(long, value_name = ":", value_parser = [":"])]
    pub(super) header: Option<String>,
    /// Cut each value into columns {1} {2} … at this separator, a regular expression
    #[arg(short = 'C', long, value_name = "REGEX", value_parser = Regex::new, allow_hyphen_values = true)]
    colsep: Option<Regex>,
    /// Values in files end with a NUL byte, as `find -print0` writes them
    #[arg(short = '0', long, conflicts_with = "delimiter")]
    null: bool,
    /// Values in files end with this text instead of a line feed; \t, \r\n and \x1f are known
    #[arg(short, long, value_name = "TEXT", value_parser = crate::plan::delimiter)]
    delimiter: Option<std::vec::Vec<u8>>,
    /// Give each task so many values
    #[arg(short = 'n', long, short_alias = 'N', alias = "max-replace-args", value_name = "N")]
    pub(super) max_args: Option<usize>,
    /// As -n; with --pipe, a record has so many lines
    #[arg(short = 'L', long, value_name = "N", hide = true)]
    pub(super) max_lines: Option<usize>,
    /// Give each task many values: an even share for each slot of the cluster
    #[arg(short = 'm', long = "spread", conflicts_with_all = ["max_args", "max_lines"])]
    spread: bool,
    /// As --spread, if the values are words of their own
    #[arg(short = 'X', hide = true, conflicts_with_all = ["max_args", "max_lines", "spread"])]
    whole_words: bool,
    /// Give each task as many values as fit a command line
    #[arg(long, conflicts_with_all = ["max_args", "max_lines", "spread"])]
    xargs: bool,
    /// Take one value from each source for a task, instead of all combinations; as `:::+`, but
    /// shorter sources begin again
    #[arg(long, alias = "xapply")]
    link: bool,
    /// Remove white space from values: l(eft), r(ight), lr or n(one) [default: n, with --colsep lr]
    #[arg(long, value_name = "SIDES", value_parser = ["n", "l", "r", "lr", "rl"])]
    trim: Option<String>,
    /// Leave out values that are empty or blank
    #[arg(short = 'r', long)]
    no_run_if_empty: bool,
    /// Run the tasks in a random order
    #[arg(long)]
    shuf: bool,
    /// Text that stands for the value in the command, in place of {}
    #[arg(short = 'I', long, value_name = "TEXT")]
    replace: Option<String>,
}

impl SourceArgs {
    /// Returns true if the numbers of the tasks are their values.
    pub(crate) fn is_array(&self) -> bool {
        self.array.is_some()
    }

    /// Returns true if an option gives values that are no lines of a file.
    pub(crate) fn has_values(&self) -> bool {
        self.is_array() || self.glob.len() + self.csv.len() + self.from_json.len() > 0
    }

    /// Returns the options for a file of commands that end with a NUL byte.
    pub(crate) fn commands(file: &Path) -> Self {
        Self { files: vec![file.to_owned()], null: true, ..Self::default() }
    }

    /// Returns the sources that options name. A pattern that is the only one leaves out these results.
    pub(crate) fn sources(&self, results: Results<'_>) -> Result<Vec<Source>, PlanError> {
        let files = |paths: &[PathBuf], kind: fn(PathBuf) -> Kind| {
            paths.iter().cloned().map(kind).map(Source::from).collect::<Vec<_>>()
        };
        let mut all = files(&self.files, Kind::Lines);
        if let Some(list) = &self.array {
            all.push(Kind::Numbers(arrays(list)?).into());
        }
        // Patterns are one list, as in a job file, unless their files are to go together.
        let lists = self.glob.chunks(if self.link { 1 } else { self.glob.len().max(1) });
        let is_alone = all.len() + lists.len() + self.csv.len() + self.from_json.len() == 1;
        let results = if is_alone { results } else { Results::default() };
        for patterns in lists {
            all.push(matches(patterns, false, results)?.into());
        }
        all.extend(files(&self.csv, Kind::Csv));
        all.extend(files(&self.from_json, Kind::Json));
        Ok(all)
    }

    /// Returns stdin as a source, unless somebody would have to type it.
    pub(crate) fn stdin() -> Result<Source, PlanError> {
        if std::io::stdin().is_terminal() {
            return Err(PlanError::NoSource);
        }
        Ok(Kind::Lines("-".into()).into())
    }

    pub(crate) fn reading(&self) -> Reading {
        let plain = Reading::default();
        let delimiter = if self.null { Some(vec![0]) } else { self.delimiter.clone() };
        let trim = self.trim.as_deref().unwrap_or(if self.colsep.is_some() { "lr" } else { "n" });
        Reading {
            delimiter: delimiter.unwrap_or(plain.delimiter),
            colsep: self.colsep.clone(),
            header: self.header.is_some(),
            trim: [trim.contains('l'), trim.contains('r')],
            skip_empty: self.no_run_if_empty,
            link: self.link,
            shuffle: self.shuf,
            ..Reading::default()
        }
    }

    /// Returns true if the values of a task depend on the slots of the cluster.
    pub(crate) fn spreads(&self) -> bool {
        self.spread || self.whole_words
    }

    pub(crate) fn chunk(&self, slots: u32) -> Chunk {
        match self.max_args.or(self.max_lines) {
            Some(n) => Chunk::Count(n),
            None if self.spreads() => Chunk::Spread(slots as usize),
            None if self.xargs => Chunk::Full,
            None => Chunk::One,
        }
    }

    /// Refuses a command in which a value is a part of a word that -X of GNU parallel repeats.
    pub(crate) fn check(&self, command: &[String]) -> Result<(), PlanError> {
        let lines = command
            .iter()
            .filter(|_| self.whole_words)
            .filter_map(|line| Template::parse(line).ok());
        let mut words = lines
            .flat_map(|line| shell::words(&line, &|_| Some(Template::literal("$"))))
            .map(|word| word.text);
        let is_all = |part: &Part| matches!(part, Part::Value { source: None, .. });
        let word = words.find(|word| word.0.len() > 1 && word.0.iter().any(is_all));
        word.map_or(Ok(()), |word| Err(PlanError::Context(word.to_string())))
    }

    pub(crate) fn replaces(&self) -> Option<String> {
        self.replace.clone().filter(|text| !text.is_empty() && text != "{}")
    }
}
