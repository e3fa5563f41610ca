//! Options of `map` for what it prints and keeps of the results.

use std::ops::Deref;
use std::path::{Path, PathBuf};

use clap::Args;
use filch_types::template::Template;

use super::job_args::JobArgs;
use crate::error::Error;
use crate::follow::{Flow, Joblog, Keep, Options, ResultsDir, Written, whole};
use crate::plan::Names;

/// Group of the options that come first in the help.
const EVERYDAY: Option<&'static str> = None;

#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Results")]
pub(crate) struct OutputArgs {
    /// Print results in the order of the tasks
    #[arg(short, long, help_heading = EVERYDAY)]
    pub(crate) keep_order: bool,
    /// Begin each output line with the values of its task and a tab
    #[arg(long, help_heading = EVERYDAY)]
    tag: bool,
    /// Begin each output line with this text and a tab; it may have placeholders, and \t for a tab
    #[arg(long, value_name = "TEXT", overrides_with = "tag")]
    tagstring: Option<String>,
    /// Print output while the tasks run, in whole lines, and not when each task has ended
    #[arg(long, aliases = ["linebuffer", "lb"])]
    line_buffer: bool,
    /// Print output while the tasks run, as it comes
    #[arg(short = 'u', long, overrides_with = "line_buffer")]
    ungroup: bool,
    /// Print the command of each task before its output
    #[arg(short = 'v', long = "print-command")]
    commands: bool,
    /// Print the command of each task to stderr
    #[arg(short = 't', long)]
    verbose: bool,
    /// Write a line about each task to this file, in the columns of GNU parallel; +FILE keeps its
    /// lines
    #[arg(long, value_name = "FILE")]
    pub(super) joblog: Option<LogFile>,
    /// Leave out the tasks that --joblog lists already
    #[arg(long, requires = "joblog", conflicts_with = "shuf")]
    pub(super) resume: bool,
    /// Leave out the tasks that have succeeded according to --joblog
    #[arg(long, requires = "joblog", conflicts_with = "shuf")]
    pub(super) resume_failed: bool,
    /// Run the commands again that have failed according to --joblog, whatever is given as the command
    #[arg(long, requires = "joblog", conflicts_with_all = ["resume", "resume_failed"])]
    pub(super) retry_failed: bool,
    /// Write the output of each task to files instead: DIR/1/VALUE/stdout, or DIR/{}.log with
    /// placeholders
    #[arg(long, value_name = "DIR")]
    pub(super) results: Option<String>,
    /// Options of GNU parallel that describe what filch does anyway.
    #[arg(
        long = "will-cite", hide = true, action = clap::ArgAction::Count,
        aliases = ["bar", "eta", "progress", "group", "gnu", "plus", "quote", "cleanup", "no-notice", "compress", "silent"],
    )]
    _granted: u8,
    /// What `--results` has written so far.
    #[arg(skip)]
    written: Written,
}

/// Value of `--joblog`.
#[derive(Clone, Debug)]
pub(super) struct LogFile {
    path: PathBuf,
    /// True if lines are added to those that are there: `+FILE`.
    adds: bool,
}

impl From<String> for LogFile {
    fn from(value: String) -> Self {
        let added_to = value.strip_prefix('+').filter(|path| !path.is_empty());
        let path = filch_types::text::to_path(added_to.unwrap_or(&value)).into_owned();
        Self { path, adds: added_to.is_some() }
    }
}

impl Deref for LogFile {
    type Target = Path;
    fn deref(&self) -> &Path {
        &self.path
    }
}

impl OutputArgs {
    /// Returns the text in front of each line of output, with placeholders.
    pub(crate) fn tag(&self, names: &Names) -> Result<Option<Template>, Error> {
        let plain =
            |text: &str| text.replace(r"\t", "\t").replace(r"\n", "\n").replace(r"\r", "\r");
        let text =
            self.tagstring.as_deref().map(|text| names.template(&plain(text))).transpose()?;
        Ok(text.or_else(|| self.tag.then(whole)))
    }

    /// Returns how output appears while tasks run. A tag needs whole lines.
    pub(crate) fn flow(&self) -> Option<Flow> {
        let tagged = self.tag || self.tagstring.is_some();
        match (self.ungroup, self.line_buffer) {
            (true, _) if !tagged => Some(Flow::Bytes),
            (true, _) | (_, true) => Some(Flow::Lines),
            _ => None,
        }
    }

    /// Returns how the results of a job are shown, and opens the places where they are kept. `continued` is true for a
    /// further job of the same command.
    pub(crate) fn options(
        &self,
        names: &Names,
        continued: bool,
        args: &JobArgs,
    ) -> Result<Options, Error> {
        let again = self.resume || self.resume_failed || self.retry_failed || continued;
        let joblog = self.joblog.as_ref();
        let joblog = joblog.map(|log| Joblog::open(log, again || log.adds, &args.command()));
        let joblog = joblog.transpose()?;
        let results = self.results.as_deref();
        let results =
            results.map(|dir| ResultsDir::new(dir, names, self.written.clone())).transpose()?;
        let keep = Keep {
            joblog,
            unshown: args.unshown(),
            results,
            commands: [self.commands, self.verbose],
        };
        let (keep_order, tag, flow) = (self.keep_order, self.tag(names)?, self.flow());
        Ok(Options { keep_order, tag, flow, keep, ..Options::default() })
    }
}
