//! Options of `map` and `submit` that say where values come from.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use clap::Args;
use regex::Regex;

use crate::context::Context;
use crate::error::Error;
use crate::plan::{Chunk, Done, Kind, Order, PlanError, Portions, Reading, Source, arrays};

/// Placeholders of a value and of parts of a path.
const PLACES: [&str; 7] = ["{}", "{.}", "{..}", "{/}", "{//}", "{/.}", "{+.}"];

#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Values")]
pub(crate) struct SourceArgs {
    /// One task per line of this file, `-` for stdin; as `::::` [repeatable]
    #[arg(short = 'a', long = "arg-file", visible_alias = "each-line", value_name = "FILE")]
    files: Vec<PathBuf>,
    /// One task per number, e.g. 1-1000, 0-99:2 or 1,3,5-9
    #[arg(long, value_name = "LIST", allow_hyphen_values = true)]
    array: Option<String>,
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
    header: Option<String>,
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
    max_args: Option<usize>,
    /// As -n; with --pipe, a record has so many lines
    #[arg(short = 'L', long, value_name = "N", hide = true)]
    max_lines: Option<usize>,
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
    /// Leave out empty values
    #[arg(short = 'r', long)]
    no_run_if_empty: bool,
    /// Run the tasks in a random order
    #[arg(long)]
    shuf: bool,
    /// Text that stands for the value in the command, in place of {}
    #[arg(short = 'I', long, value_name = "TEXT")]
    replace: Option<String>,
    /// Number of slots in the cluster, for `--spread`.
    #[arg(skip)]
    slots: usize,
    /// Tasks to leave out.
    #[arg(skip)]
    done: Done,
    /// Stdin, if it is read in portions.
    #[arg(skip)]
    portions: Option<Portions>,
    /// Number of tasks in the portions before.
    #[arg(skip)]
    before: u32,
}

impl SourceArgs {
    /// Returns the options for a file of commands that end with a NUL byte.
    pub(crate) fn commands(file: &Path) -> Self {
        Self { files: vec![file.to_owned()], null: true, ..Self::default() }
    }

    /// Returns the sources that options name.
    pub(crate) fn sources(&self) -> Result<Vec<Source>, PlanError> {
        let files = |paths: &[PathBuf], kind: fn(PathBuf) -> Kind| {
            paths.iter().cloned().map(kind).map(Source::from).collect::<Vec<_>>()
        };
        let mut all = files(&self.files, Kind::Lines);
        if let Some(list) = &self.array {
            all.push(Kind::Numbers(arrays(list)?).into());
        }
        all.extend(self.glob.iter().cloned().map(Kind::Glob).map(Source::from));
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
            stdin: self.portions.clone(),
        }
    }

    pub(crate) fn chunk(&self) -> Chunk {
        match self.max_args.or(self.max_lines) {
            Some(n) => Chunk::Count(n),
            None if self.spread || self.whole_words => Chunk::Spread(self.slots),
            None if self.xargs => Chunk::Full,
            None => Chunk::One,
        }
    }

    pub(crate) fn order(&self) -> Order<'_> {
        Order { shuffle: self.shuf, done: &self.done, before: self.before }
    }

    /// Reads stdin in portions from now on, if it gives the first values. Each portion becomes a job,
    /// so that tasks start while further values still come.
    pub(crate) fn in_portions(&mut self, sources: &[Source]) -> Result<(), Error> {
        let stdin = Kind::Lines("-".into());
        let plain = self.chunk() == Chunk::One && !self.shuf && !self.link;
        let alone = sources.get(1).is_none_or(|next| !next.linked);
        let reading = self.reading();
        if let ([delimiter], true) = (&*reading.delimiter, plain && alone)
            && sources.first().is_some_and(|first| first.kind == stdin)
        {
            self.portions = Some(Portions::stdin(*delimiter, reading.header)?);
        }
        Ok(())
    }

    /// Begins the next portion of stdin, after this number of tasks. Returns false if there is none.
    pub(crate) fn next_portion(&mut self, before: u32) -> bool {
        self.after(before);
        self.portions.as_ref().is_some_and(Portions::next)
    }

    /// Counts further tasks after this number.
    pub(crate) fn after(&mut self, before: u32) {
        self.before = before;
    }

    /// Returns the files, the number of records in a piece and of lines in a record, and whether there
    /// is a header, for `--pipe`.
    pub(crate) fn for_pieces(&self) -> (&[PathBuf], (Option<usize>, usize), bool) {
        (&self.files, (self.max_args, self.max_lines.unwrap_or(1)), self.header.is_some())
    }

    /// Refuses a command in which a value is a part of a word that -X of GNU parallel repeats.
    pub(crate) fn check(&self, command: &[String]) -> Result<(), PlanError> {
        let mut words = command.iter().flat_map(|word| word.split_whitespace());
        let part = |word: &&str| {
            let inner = word.trim_matches(['\'', '"']);
            let ends = inner.starts_with('{') && inner.ends_with('}');
            !(ends && inner.matches('{').count() == 1) && PLACES.iter().any(|p| inner.contains(p))
        };
        match words.find(part).filter(|_| self.whole_words) {
            Some(word) => Err(PlanError::Context(word.to_owned())),
            None => Ok(()),
        }
    }

    pub(crate) fn replaces(&self) -> Option<String> {
        self.replace.clone().filter(|text| !text.is_empty() && text != "{}")
    }

    /// Sets the tasks to leave out, and returns the ones before.
    pub(crate) fn leave_out(&mut self, done: Done) -> Done {
        std::mem::replace(&mut self.done, done)
    }

    /// Notes which tasks to leave out. Asks the node for the number of slots in the cluster, if that
    /// matters.
    pub(crate) async fn prepare(&mut self, cx: &Context, done: Done) -> Result<(), Error> {
        self.done = done;
        if self.spread || self.whole_words {
            self.slots = cx.slots().await? as usize;
        }
        Ok(())
    }
}
