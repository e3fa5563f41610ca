//! `--resume`, `--resume-failed` and `--retry-failed`: follows the jobs that the command of a log has left in the
//! cluster to their end, and leaves out what the log lists then.

use std::collections::BTreeSet;
use std::io::Write;
use std::path::Path;

use filch_api::{Delivery, JobDetail, JobState};
use filch_client::{ClientError, Plan, PlannedTask, Rows, Values};
use filch_disk::links;
use filch_types::ranges::Range;
use filch_types::{JobId, Output, limits};
use tempfile::NamedTempFile;

use super::changed::changed;
use super::fetch::written;
use super::job_args::JobArgs;
use super::output_args::OutputArgs;
use super::planner::Planner;
use crate::context::Context;
use crate::error::Error;
use crate::follow::{Joblog, Logged, Options, Unshown, code, follow, hangup, not_written};
use crate::plan::{Names, Numbering};
use crate::render::words;
use crate::submit::delivery_dir;

/// Returns true if an earlier job has output files, and these do not come to where this command wants them.
fn goes_elsewhere(args: &JobArgs, detail: &JobDetail) -> bool {
    // A directory that is gone after all files were written may be this one, under a new name.
    let has_moved = |to: &Delivery| to.pending + to.failed == 0 && !Path::new(&to.dir).exists();
    let has_none = detail.summary.counts.succeeded == 0;
    if detail.summary.state.is_over()
        && (has_none || detail.delivery.as_ref().is_some_and(has_moved))
    {
        return false;
    }
    let mut outputs =
        detail.spec.iter().flat_map(|spec| &spec.steps).flat_map(|step| &step.outputs).peekable();
    let wanted = links::real(args.task.whole.output_dir.as_deref().unwrap_or(Path::new(".")));
    let (Some(_), Ok(wanted)) = (outputs.peek(), wanted) else { return false };
    // The files of a command that names `../a` go to a directory above.
    let may_be_above = outputs.all(Output::is_changes);
    let dir = detail.delivery.as_ref().and_then(|to| links::real(to.dir.as_ref()).ok());
    !dir.is_some_and(|dir| wanted == dir || may_be_above && wanted.starts_with(dir))
}

impl OutputArgs {
    /// With --retry-failed, lets the job run the commands that have failed according to the log. Returns
    /// the file that it reads them from.
    pub(crate) fn retry(&self, job: &mut JobArgs) -> Result<Option<NamedTempFile>, Error> {
        let Some(path) = self.joblog.as_deref().filter(|_| self.retry_failed) else {
            return Ok(None);
        };
        if !path.exists() {
            let why = format!("--retry-failed: there is no log {}", path.display());
            return Err(Error::usage(why, "give --joblog the file of the first run"));
        }
        let mut file = NamedTempFile::new()?;
        let failed = Joblog::failed(path)?;
        file.write_all(&failed)?;
        let needed = Unshown::is_in(&failed).then(String::new).or(Joblog::marked(path)?);
        job.take_commands(file.path(), needed.as_deref())?;
        Ok(Some(file))
    }

    /// Returns the log, if its command is to be continued.
    pub(super) fn continued(&self) -> Option<&Path> {
        let again = self.resume || self.resume_failed || self.retry_failed;
        self.joblog.as_deref().filter(|_| again)
    }

    /// Returns what the log says of the tasks that need not run again.
    fn logged(&self, path: &Path) -> Result<Logged, Error> {
        let mut logged = Joblog::read(path)?;
        if self.retry_failed {
            // What is not in the log did not fail.
            let last = logged.tasks.last_key_value().map_or(0, |(last, _)| *last);
            for task in 1..=last.min(limits::MAX_TASKS) {
                logged.tasks.entry(task).or_insert(true);
            }
        }
        if !self.resume {
            logged.tasks.retain(|_, good| *good);
        }
        Ok(logged)
    }

    /// Returns the tasks that need not run again according to the log.
    pub(crate) fn numbering(&self, cx: &Context) -> Result<Numbering, Error> {
        let Some(path) = self.continued() else { return Ok(Numbering::default()) };
        let logged = self.logged(path)?;
        if logged.damaged > 0 {
            let (lines, path) = (words::count(logged.damaged, "incomplete line"), path.display());
            cx.warn(format_args!(
                "filch: {path} has {lines}; a task that is in no other line runs again"
            ));
        }
        let left = (!self.retry_failed).then(Rows::default);
        Ok(Numbering { logged: logged.tasks, left, ..Numbering::default() })
    }

    /// Follows the jobs that the same command has left, as it would have done itself, but without the tasks
    /// that it has logged. Returns the exit code.
    pub(crate) async fn take_over(&self, cx: &Context, args: &JobArgs) -> Result<u8, Error> {
        let Some(path) = self.continued().filter(|_| !args.dry_run) else { return Ok(0) };
        let (command, mut worst) = (args.command(), 0);
        for (job, of) in Joblog::jobs(path)? {
            let short = job.short();
            if of != command {
                cx.say(format_args!(
                    "filch: job {short} of this log had another command; `filch wait {short}` prints its results, `filch cancel {short}` ends it if it still runs"
                ));
                continue;
            }
            let detail = match cx.client.job(&job.to_string()).await {
                Err(ClientError::Problem(_)) => {
                    cx.warn(format_args!(
                        "filch: job {short} of this log is gone: tasks that the log lacks run anew, also if they have run"
                    ));
                    continue;
                }
                detail => detail?,
            };
            let code = self.follow_again(cx, args, path, detail).await?;
            if !code::ENDED.contains(&code) {
                return Ok(code);
            }
            worst = worst.max(code);
        }
        Ok(worst)
    }

    /// Follows an earlier job of the log. Returns the exit code.
    async fn follow_again(
        &self,
        cx: &Context,
        args: &JobArgs,
        path: &Path,
        detail: JobDetail,
    ) -> Result<u8, Error> {
        let (job, state) = (detail.summary.job, detail.summary.state);
        let (Some(spec), short) = (&detail.spec, job.short()) else { return Ok(0) };
        let values = Values::load(&cx.client, job, spec).await?;
        let logged = self.logged(path)?.tasks;
        let is_open = |task: &u32| !logged.contains_key(&values.number(*task).saturating_add(1));
        let mut open: BTreeSet<u32> = (0..spec.total()).filter(is_open).collect();
        let widths = || (0..spec.total()).map(|task| values.of(task).len());
        let (columns, width) = (values.columns().to_vec(), widths().max().unwrap_or(0));
        let (ragged, replace) = (widths().any(|other| other != width), args.source.replaces());
        let names =
            Names { columns, is_grouped: false, width, ragged, tasks: spec.total(), replace };
        let (what, changed) = changed(cx, args, &detail, (&values, &names), &open).await?;
        if !changed.is_empty() {
            let tasks = words::count(changed.len() as u64, "task");
            cx.say(format_args!(
                "filch: {what} has changed since job {short} of this log: running {tasks} anew that the log lacks; `filch cancel {short}` ends the old ones"
            ));
            open.retain(|task| !changed.contains(task));
        }
        let mut code = 0;
        if goes_elsewhere(args, &detail) && (changed.is_empty() || !open.is_empty()) {
            cx.warn(format_args!(
                "filch: the files of job {short} of this log are not written here, as it is from another directory or node; `filch fetch {short} DIR` writes them"
            ));
            code = code::INFRASTRUCTURE;
        } else if let Some(delivery) = detail.delivery.as_ref().filter(|_| state.is_over()) {
            code = self.write_files(cx, job, delivery).await?;
        }
        if open.is_empty() && (state.is_over() || !changed.is_empty()) {
            // Nobody got the exit code for tasks that are logged.
            return Ok(code.max(u8::from(state == JobState::Failed && self.resume)));
        }
        if !state.is_over() {
            // Who reads this line may press Ctrl-C at once.
            cx.signals.watch(job, false)?;
            cx.say(format_args!(
                "filch: job {short} of this log still runs; `filch cancel {short}` ends it"
            ));
        }
        let known = (0..spec.total()).filter(|task| !open.contains(task));
        let known = known.map(|task| Range::new(task, task + 1)).collect();
        let options = Options { known, ..self.options(&names, true, args)? };
        let numbers: Vec<u32> =
            open.iter().map(|task| values.number(*task).saturating_add(1)).collect();
        let last = follow(cx, job, None, Some(values), options).await?;
        if state == JobState::Cancelled && args.task.whole.halt.is_none() {
            let logged = self.logged(path)?.tasks;
            code = code.max(numbers.iter().any(|n| logged.get(n) == Some(&false)).into());
        }
        Ok(match last {
            // What was cancelled before runs anew, and so does what has failed if that is wanted.
            code::CANCELLED if state.is_over() => code,
            code::FAILED if state == JobState::Cancelled => code,
            code::FAILED if !self.resume => code,
            // The files that have changed here belong to tasks that run anew.
            code::INFRASTRUCTURE if !changed.is_empty() => code,
            last => last.max(code),
        })
    }

    /// Writes the output files of an ended job for which there was no place. Returns the exit code for those
    /// that still have none.
    async fn write_files(&self, cx: &Context, job: JobId, d: &Delivery) -> Result<u8, Error> {
        // The user decides about files that have changed here.
        if d.failed <= d.clashes + d.changed {
            return Ok(0);
        }
        let dir = delivery_dir(Some(Path::new(&d.dir)))?;
        let fetch = || cx.client.fetch(job, dir.as_ref(), false, false, false);
        let lines = cx.client.persist(fetch).await?;
        let last = written(cx, job, lines, &mut 0).await?;
        if last.failed > 0 {
            not_written(job, &last).iter().for_each(|line| cx.warn(line));
            return Ok(code::INFRASTRUCTURE);
        }
        let short = job.short();
        cx.say(format_args!("filch: files of job {short} that were missing are written now"));
        self.joblog.iter().for_each(|path| Joblog::forget(path, |other| other == job));
        Ok(0)
    }

    /// Returns the next plan. Warns once if a task was left out that had another command or other values in the log.
    pub(crate) async fn next(
        &self,
        cx: &Context,
        planner: &mut Planner,
    ) -> Result<Option<(Plan, Names)>, Error> {
        let next = planner.next().await?;
        let Some((path, (left, pieces))) = self.joblog.as_deref().zip(planner.left_out()) else {
            return Ok(next);
        };
        let (commands, mut other) = (Joblog::commands(path)?, None);
        let _ = left.each(&mut |PlannedTask { index, number, values, line, .. }| {
            let is_logged = |line| commands.get(&(number + 1)) == Some(&Joblog::digest(line));
            let piece = pieces.get(index as usize).copied();
            let comment = planner.args.unshown().map(|what| what.comment(&values, piece));
            let whole = line.clone() + &comment.unwrap_or_default();
            // The log of GNU parallel has no comments.
            let is_same = is_logged(&whole) || is_logged(&line);
            other = (!is_same).then_some((number + 1, whole));
            is_same
        });
        if let Some((number, new)) = other
            && let Some(old) = Joblog::command_of(path, number)
        {
            let path = path.display();
            if planner.args.source.spreads() {
                return Err(Error::usage(
                    format!(
                        "task {number} was `{old}` according to {path}, and is `{new}` now: -m shares the values among the slots that are there"
                    ),
                    "give -n in place of -m, with the number of values that a task had",
                ));
            }
            cx.warn(format_args!(
                "filch: task {number} was `{old}` according to {path}, and is `{new}` now. --resume leaves out what has the number of a logged task; without {path} all tasks run"
            ));
            planner.numbering.left = None;
        }
        Ok(next)
    }

    /// Ends a command with this exit code: tells about failures in its log that it left out, and forgets
    /// the jobs of the log. Those stay whose files can still be written. Returns the exit code.
    pub(crate) async fn end(&self, cx: &Context, planner: &Planner, code: u8) -> u8 {
        let Some(path) = self.joblog.as_ref().filter(|_| !planner.args.dry_run) else {
            return code;
        };
        if planner.numbering.failed > 0 {
            let tasks = words::count(planner.numbering.failed.into(), "task");
            let path = path.display();
            cx.warn(format_args!(
                "filch: left out {tasks} that had failed according to {path}; --resume-failed runs such tasks again"
            ));
        }
        // The next command prints what the reader did not take.
        if code > code::INFRASTRUCTURE || hangup::is_gone() {
            return code;
        }
        let (mut open, halts) = (Vec::new(), planner.args.task.whole.halt.is_some());
        let Ok(jobs) = Joblog::jobs(path) else { return code };
        for (job, _) in jobs.into_iter().filter(|_| code > 0 || halts) {
            let Ok(detail) = cx.client.job(&job.to_string()).await else { continue };
            if goes_elsewhere(&planner.args, &detail) {
                continue;
            }
            // Results that were on their way still change files here.
            let may_have_more =
                detail.summary.state == JobState::Cancelled && detail.delivery.is_some();
            if may_have_more || detail.delivery.is_some_and(|d| d.failed > d.clashes + d.changed) {
                open.push(job);
            }
        }
        Joblog::forget(path, |job| !open.contains(&job));
        Joblog::unmark(path);
        code
    }
}
