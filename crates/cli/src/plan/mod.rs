//! From a command line to a job: where its tasks come from. What the job is, `filch_client::JobBuilder` checks.

mod array;
mod hints;
mod input;
mod names;
mod pieces;
mod portions;
pub(crate) mod preview;
mod read;
mod sources;
mod table;
mod tables;
#[cfg(test)]
mod tests;

use std::path::PathBuf;

use filch_client::JobError;

pub(crate) use array::arrays;
pub(crate) use hints::hint;
pub(crate) use input::{FileSpan, Input};
pub(crate) use names::Names;
pub(crate) use pieces::{Begun, Cut, Piece, Pieces, size};
pub(crate) use portions::Portions;
pub(crate) use preview::preview;
pub(crate) use read::{Reading, boundary, delimiter, open_to_send};
pub(crate) use sources::{Kind, Results, Source, matches, split};
pub(crate) use table::{Chunk, Numbering, Table};

/// Reason why a command line gives no tasks.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PlanError {
    #[error(transparent)]
    Job(#[from] JobError),
    #[error(
        "nothing to map over: give values (`::: a b c`), a file of values (`:::: FILE`), or `--array 1-100`"
    )]
    NoSource,
    #[error("--array `{text}`: {why}; write it as `1-1000`, `0-99:2` or `1,3,5-9`")]
    Array { text: String, why: &'static str },
    #[error("more than {} sources", sources::MAX_SOURCES)]
    Sources,
    #[error(
        "a row has more or fewer columns than its header or the other rows, which would shift those of the next source; -r leaves out empty lines, and --csv names the line"
    )]
    Ragged,
    #[error("--glob `{pattern}`: {why}")]
    Glob { pattern: String, why: String },
    #[error("--glob `{0}` matches no file")]
    NoMatch(String),
    #[error("cannot read {}: {source}", path.display())]
    Read { path: PathBuf, source: std::io::Error },
    #[error("{}:{line}: {why}", path.display())]
    Line { path: PathBuf, line: u64, why: &'static str },
    #[error("cannot read {}: {why}", path.display())]
    Table { path: PathBuf, why: String },
    #[error("no column for `{{{name}}}` in `{text}`{near}; the columns are {known}")]
    Column { name: String, text: String, near: String, known: String },
    #[error(
        "`{{{0}}}` is a column of one row, and a task has several: write {{}}, or {{1}} {{2}} …"
    )]
    Grouped(String),
    #[error("`{{{0}}}` names two columns: write {{{1}}} or {{{2}}}")]
    Twice(String, usize, usize),
    #[error(
        "-X cannot repeat `{0}` for each value: give whole words, as in `ls *.txt | filch map -X rm {{}}`, or each task one value"
    )]
    Context(String),
    #[error("`{0}` is Perl, which filch does not run")]
    Perl(String),
    #[error("--env `{0}`: there is no such variable here; write NAME=VALUE, or set it first")]
    Env(String),
}

impl PlanError {
    /// Returns advice for the user, if there is any.
    pub(crate) fn hint(&self) -> Option<String> {
        Some(match self {
            Self::Job(e) => hint(e)?.to_owned(),
            Self::Perl(_) => "for parts of a path there are {.} {..} {/} {//} {/.} {+.}; for the rest use the shell, as in 'x={}; echo \"${x%_1.fq}\"'".to_owned(),
            _ => return None,
        })
    }
}
