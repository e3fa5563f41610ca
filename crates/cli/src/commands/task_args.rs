//! Options of `run`, `submit` and `map` for each task.

use std::path::Path;

use clap::Args;
use filch_client::{JobBuilder, Plan};
use filch_types::manifest::InFile;
use filch_types::{JobId, NodeId, shell};

use super::file_args::FileArgs;
use super::review::Review;
use super::{data, shell_context};
use crate::context::Context;
use crate::error::Error;
use crate::follow::capabilities;
use crate::job_file;
use crate::options::{JobOptions, TaskOptions};
use crate::plan::{Names, PlanError};
use crate::render::words;
use crate::submit::delivery_dir;

#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
pub(crate) struct TaskArgs {
    #[command(flatten)]
    pub(crate) options: TaskOptions,
    /// Give each task named data of the cluster, as `$FILCH_DATA/NAME` [repeatable]; NAME@2 is the second
    /// version. See `filch data`
    #[arg(long, value_name = "NAME")]
    pub(crate) data: Vec<String>,
    #[command(flatten)]
    pub(crate) whole: JobOptions,
    #[command(flatten)]
    pub(crate) files: FileArgs,
    /// First job of the same command, whose tasks count for `-j`, too.
    #[arg(skip)]
    pub(crate) limited_with: Option<JobId>,
    /// What `--data` names, once the node was asked.
    #[arg(skip)]
    pub(crate) found: Vec<(InFile, Vec<NodeId>)>,
    /// Number of slots in the cluster, if the node was asked.
    #[arg(skip)]
    pub(crate) slots: u32,
}

impl TaskArgs {
    /// Returns the job that runs these words. Its tasks are still to be added; `names` are what placeholders can
    /// name in them, unless it is a single command.
    pub(crate) fn job(
        &self,
        words: Vec<String>,
        names: Option<&Names>,
    ) -> Result<JobBuilder, Error> {
        self.build(words, names, true)
    }

    /// Returns the job of `filch run`, in which `|` and `>` are words like all others.
    pub(crate) fn one_command(&self, words: Vec<String>) -> Result<JobBuilder, Error> {
        self.build(words, None, false)
    }

    fn build(
        &self,
        mut words: Vec<String>,
        names: Option<&Names>,
        with_operators: bool,
    ) -> Result<JobBuilder, Error> {
        let options = self.all_options();
        if options.is_command() {
            job_file::refuse(&words)?;
        }
        let is_verbatim = are_behind_dashes(&words);
        if let Some(names) = names {
            // As for GNU parallel, the values are commands if there is no other.
            words.drain(..usize::from(words == ["{}"] && options.is_command()));
            words = words.iter().map(|text| names.resolve(text)).collect::<Result<_, _>>()?;
        }
        if let Some(line) = shell::joined(&words).filter(|_| with_operators && !is_verbatim) {
            words = vec![line];
        }
        if let [line, option, ..] = words.as_slice()
            && is_line(line)
            && option.starts_with('-')
        {
            return Err(Error::usage(
                format!("`{option}` comes after the command, which is a whole line of shell"),
                "options of filch go before the command, those of the program into the line",
            ));
        }
        if let [line] = words.as_slice()
            && is_line(line)
            && Path::new(line).is_file()
        {
            return Err(Error::usage(
                format!("{line:?} is a line of shell, and also the name of a file here"),
                "put ./ in front of it for the file, or a space for the line",
            ));
        }
        self.files.check_place(&options)?;
        self.refuse_placeholders(options.worker.as_deref())?;
        let mut job = options.program(&words).unwrap_or_else(|| self.command(&words));
        job = self.found.iter().cloned().fold(job, |job, (file, nodes)| job.data(file, nodes));
        job =
            shell_context::set(job, shell_context::variables(words.iter().chain(&options.worker)));
        job = options.write(self.files.write(job, names)?, names)?;
        Ok(self.whole.write(job.deliver_to("."), self.slots).limits(|limits| {
            // A worker in place serves the jobs of one command, and none of them replaces the files of another.
            let shares = limits.at_once.is_some() || limits.delay_ms > 0 || !self.files.is_apart();
            limits.with = self.limited_with.filter(|_| shares || self.has_outputs());
        }))
    }
    /// Refuses placeholders in options that are the same for all tasks.
    fn refuse_placeholders(&self, worker: Option<&str>) -> Result<(), Error> {
        if worker.is_some_and(|line| line.contains("{%}")) {
            let hint = "write $FILCH_SLOT, which counts from 0";
            return Err(Error::usage("--worker has no placeholders such as {%}", hint));
        }
        let new = self.whole.output_dir.as_ref().filter(|dir| !dir.exists());
        if new.is_some_and(|dir| dir.to_string_lossy().contains('{')) {
            let hint = "put them into -o; if the name is meant as it is, make the directory first";
            return Err(Error::usage("--output-dir has no placeholders", hint));
        }
        Ok(())
    }
    fn command(&self, words: &[String]) -> JobBuilder {
        let functions = shell_context::functions(words, &self.options.env);
        let job = match words {
            // Only bash knows exported functions.
            [line] if !functions.is_empty() => JobBuilder::shell_of("bash", line),
            _ if !functions.is_empty() => {
                let quoted: Vec<String> = words.iter().map(|word| shell::quote(word)).collect();
                JobBuilder::shell_of("bash", quoted.join(" "))
            }
            // The values of each task are its command.
            [] => JobBuilder::shell_of(shell_context::shell(), ""),
            [line] if is_line(line) => JobBuilder::shell_of(shell_context::shell(), line),
            _ => JobBuilder::command(words.iter()),
        };
        let variables = shell_context::variables(functions.iter().map(|(_, body)| body));
        shell_context::set(job, [variables, functions].concat())
    }
    /// Asks the node for what the options need: the named data, and the slots of the cluster.
    pub(crate) async fn ask(&mut self, cx: &Context) -> Result<(), Error> {
        self.found = data::inputs(cx, &self.data).await?;
        let Some(jobs) = self.whole.jobs else { return Ok(()) };
        self.slots = cx.slots().await?;
        if let Some(tasks) = jobs.of(self.slots).filter(|tasks| *tasks > self.slots) {
            let slots = words::count(self.slots.into(), "task");
            cx.say(format_args!(
                "filch: -j {tasks}: {slots} run at once, one in each slot; `filch up --slots N` gives a node more"
            ));
        }
        Ok(())
    }
    /// Returns the checked job. Its tasks get the variables that their scripts name.
    pub(crate) fn plan(&self, job: JobBuilder) -> Result<Plan, Error> {
        let mut plan = job.plan().map_err(PlanError::from)?;
        shell_context::set_for_scripts(&mut plan);
        Ok(plan)
    }
    /// Checks what only the node knows, says what goes along and what does not, and makes the directory for output files.
    /// Returns the review for further jobs of the command.
    pub(super) async fn check<'a>(
        &self,
        cx: &'a Context,
        plan: &Plan,
        attended: bool,
    ) -> Result<Review<'a>, Error> {
        capabilities::check(cx, self.options.function.as_deref(), attended).await?;
        if !self.passes("PATH")
            && let Some(warning) = shell_context::other_program(cx, plan).await?
        {
            cx.warn(warning);
        }
        let mut review = Review::new(cx);
        review.check(std::slice::from_ref(plan))?;
        if self.has_outputs() {
            delivery_dir(self.whole.output_dir.as_deref())?;
        }
        Ok(review)
    }
    /// Returns true if tasks have this variable as it is here.
    pub(crate) fn passes(&self, name: &str) -> bool {
        let is = |v: &String| v.split_once('=').map_or(v.as_str(), |(name, _)| name) == name;
        self.files.here || self.options.env.iter().any(is)
    }
    /// Returns the options with the files that those of GNU parallel name.
    pub(crate) fn all_options(&self) -> TaskOptions {
        self.files.add_to(self.options.clone())
    }
    pub(crate) fn has_outputs(&self) -> bool {
        !self.all_options().outputs.is_empty()
    }
}

/// Returns true if `--` stands in front of these words on the command line: no shell looks at them then.
fn are_behind_dashes(words: &[String]) -> bool {
    let mut behind = std::env::args_os().skip_while(|arg| arg != "--").skip(1);
    behind.next().is_some_and(|first| words.first().is_some_and(|word| first == word.as_str()))
}

/// Returns true if a single word is a whole line of shell, as people type it for `parallel` or
/// `ssh`, and not the path of a program. That has a slash before its first space, so no file can stand in for `make test`.
fn is_line(word: &str) -> bool {
    let is_path = word.split(' ').next().is_some_and(|first| first.contains('/'));
    shell::is_line(word) && !(is_path && Path::new(word).exists())
}
