//! Options of `map` and `submit` for the tasks of a job.

use std::path::Path;

use clap::Args;
use filch_api::JobState;
use filch_client::Plan;
use filch_types::halt::Counted;
use filch_types::{BlobId, JobId};

use super::pipe_args::PipeArgs;
use super::source_args::SourceArgs;
use super::task_args::TaskArgs;
use super::{check, shell_context};
use crate::context::Context;
use crate::error::Error;
use crate::follow::Unshown;
use crate::plan::{Results, split};

#[derive(Clone, Debug, Default, Args)]
pub(crate) struct JobArgs {
    /// Print the commands that would run, and submit nothing
    #[arg(long, alias = "dryrun")]
    pub(crate) dry_run: bool,
    /// Start when this job has succeeded; if it fails or is cancelled, this one is cancelled, too.
    /// Input files are read now, not then [repeatable]
    #[arg(long, value_name = "JOB", help_heading = "Seldom needed")]
    pub(crate) after: Vec<String>,
    /// Program, arguments, and `:::` values
    #[arg(trailing_var_arg = true, value_name = "COMMAND")]
    pub(crate) words: Vec<String>,
    // Each of these begins a group of options in the help, so they come last.
    #[command(flatten)]
    pub(crate) task: TaskArgs,
    #[command(flatten)]
    pub(crate) source: SourceArgs,
    #[command(flatten)]
    pub(crate) pipe: PipeArgs,
}

impl JobArgs {
    /// Returns the option that the tasks of a plan need besides their commands in a log; an empty text if none would be enough.
    pub(crate) fn unlogged(&self, plan: &Plan) -> Option<&'static str> {
        let exceeds = self.exceeds_log() || shell_context::is_unsafe_as_text(plan);
        exceeds.then_some("").or(self.place())
    }

    /// Returns what tells the tasks apart although their commands may be the same.
    pub(crate) fn unshown(&self) -> Option<Unshown> {
        let index = self.source.is_array().then_some(Unshown::Index);
        self.pipe.pipe.then_some(Unshown::Piece).or(index)
    }

    /// Returns the option that says where tasks start.
    fn place(&self) -> Option<&'static str> {
        let files = &self.task.files;
        if files.here { Some("--here") } else { files.workdir.as_ref().map(|_| "--wd") }
    }

    /// Returns true if the tasks get or give back something that their commands in a log do not show.
    fn exceeds_log(&self) -> bool {
        let task = self.task.all_options();
        let lists = [&task.inputs, &task.outputs, &task.env, &self.task.data];
        let is_command = task.worker.is_none() && task.function.is_none();
        lists.iter().any(|list| !list.is_empty())
            || !is_command
            || self.unshown().is_some()
            || self.task.files.workdir.as_ref().is_some_and(|dir| dir.contains('{'))
    }

    /// Takes the lines of this file as commands, whatever was given. They end with a NUL byte. `needed` is what
    /// [`JobArgs::unlogged`] said when they were logged.
    pub(crate) fn take_commands(&mut self, file: &Path, needed: Option<&str>) -> Result<(), Error> {
        if self.exceeds_log() || needed == Some("") {
            return Err(Error::usage(
                "--retry-failed takes the commands from --joblog, which does not know -i, -o, --data, --env, --array, --pipe, --worker, placeholders in --wd, and where a value with signs of the shell ends",
                "give the whole command again, with --resume-failed",
            ));
        }
        if let Some(option) = needed.filter(|_| self.place().is_none()) {
            return Err(Error::usage(
                format!(
                    "--retry-failed: the tasks of this log ran with {option}, and would not find their files without it"
                ),
                "give that option again",
            ));
        }
        self.words.clear();
        self.pipe = PipeArgs::default();
        self.source = SourceArgs::commands(file);
        Ok(())
    }

    /// Returns true if no option describes tasks. A job file does that itself.
    pub(crate) fn only_whole_job(&self) -> bool {
        let task = TaskArgs { whole: self.task.whole.clone(), ..TaskArgs::default() };
        self.task == task
            && !self.pipe.pipe
            && self.source.sources(Results::default()).is_ok_and(|all| all.is_empty())
    }

    /// Returns a digest of what the tasks do, whatever their values are. Those of `--array` count, as no command may show them.
    pub(crate) fn command(&self) -> String {
        let TaskArgs { options: task, whole, data, files, .. } = &self.task;
        let words = split(self.words.clone()).0;
        let all = (words, &task.inputs, &task.outputs, &whole.output_dir, data, self.pipe.pipe);
        let all = format!("{all:?} {:?} {:?} {files:?}", task.function, task.worker);
        let all = all + self.source.array.as_deref().unwrap_or_default();
        BlobId::of(all.as_bytes()).to_string().chars().take(16).collect()
    }

    /// Returns the jobs of `--after`. A job that is unknown or can no longer succeed is an error. `steps` are those that wait.
    pub(crate) async fn after(&self, cx: &Context, steps: &[Plan]) -> Result<Vec<JobId>, Error> {
        let mut jobs = Vec::new();
        for id in &self.after {
            check(id)?;
            let detail = cx.client.job(id).await?;
            super::warn_of_parts(cx, &self.after).await;
            let s = detail.summary;
            let halt = detail.spec.as_ref().and_then(|spec| spec.limits.as_ref()?.halt);
            if let Some(halt) = halt.filter(|halt| halt.what != Counted::Failed)
                && s.state != JobState::Succeeded
            {
                let job = s.job.short();
                return Err(Error::usage(
                    format!("job {job} has --halt {halt}, which cancels it and what waits for it"),
                    &format!("wait here instead of --after: `filch wait {job} && filch submit …`"),
                ));
            }
            let writes = detail.spec.is_some_and(|s| s.steps.iter().any(|g| !g.outputs.is_empty()));
            let reads = !self.task.options.inputs.is_empty()
                || steps.iter().any(|plan| plan.named_files().0 > 0);
            if writes && reads && !s.state.is_over() {
                let job = s.job.short();
                cx.say(format_args!(
                    "filch: job {job} still writes files, and files go along as they are now; if this job reads those, wait first: `filch wait {job} && filch submit …`"
                ));
            }
            if s.state.is_over() && s.state != JobState::Succeeded {
                let job = s.job.short();
                return Err(Error::usage(
                    format!("job {job} is {}: nothing would ever start after it", s.state.word()),
                    &format!(
                        "`filch retry {job}` runs its tasks again, as a new job; --after needs the id of that one"
                    ),
                ));
            }
            // Nothing waits for a job that has succeeded: this node may have that news from another one only.
            jobs.extend((s.state != JobState::Succeeded).then_some(s.job));
        }
        Ok(jobs)
    }
}
