//! `filch logs`.

use std::io::Write;
use std::time::Duration;

use clap::Args;
use filch_api::{Code, Counts, JobState, TaskState};
use filch_client::{Chunks, ClientError, Follow, Stage, Update};
use filch_types::JobId;

use super::{find, find_all, split_call, warn_of_fault};
use crate::context::Context;
use crate::error::Error;
use crate::follow::{Printer, Progress, Tagger, behind, whole};
use crate::render::words;

/// Time between two attempts to follow a task that has not started.
const AGAIN: Duration = Duration::from_millis(300);

/// Maximum number of bytes of an output in JSON.
const MAX_JSON: usize = 64 * 1024 * 1024;

/// Print the output of tasks, also of failed ones
///
/// For one task: what it has written so far, to stdout and stderr as it did. Without a task: the same of all tasks
/// that have ended.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  filch logs 1a2b3c4d 5
  filch logs 1a2b3c4d 5 --stderr --follow
  filch logs 1a2b3c4d --tag")]
pub(crate) struct LogsArgs {
    /// Id of the job, or its first 4 or more digits
    job: String,
    /// Number of the task, from 0
    task: Option<u32>,
    /// Print only stderr, to stdout
    #[arg(long)]
    stderr: bool,
    /// Continue until the task ends; only stdout, or only --stderr
    #[arg(short, long)]
    follow: bool,
    /// Begin each output line with the values of its task and a tab
    #[arg(long)]
    tag: bool,
}

pub(crate) async fn run(args: LogsArgs, cx: &mut Context) -> Result<u8, Error> {
    let (job, number) = args.task.map_or(split_call(&args.job), |task| (&args.job, Some(task)));
    if let Some(task) = number {
        let job = find(cx, job).await?;
        of_task(cx, job, task, &args).await?;
        super::warn_not_final(cx, job).await;
        return Ok(0);
    }
    for job in find_all(&cx.client, job).await? {
        if args.follow || args.stderr {
            of_task(cx, job, only_task(cx, job).await?, &args).await?;
        } else {
            of_job(cx, job, &args).await?;
        }
        super::warn_not_final(cx, job).await;
    }
    super::warn_of_parts(cx, &[job]).await;
    Ok(0)
}

/// Prints what the tasks of a job that have ended wrote to stdout and stderr.
async fn of_job(cx: &Context, job: JobId, args: &LogsArgs) -> Result<(), Error> {
    let how =
        Follow { stage: Stage::Visible, ordered: true, with_receipt: true, ..Follow::default() };
    let before = cx.client.job(&job.to_string()).await?.summary;
    let is_whole = matches!(before.state, JobState::Succeeded | JobState::Failed);
    let due =
        if is_whole { before.counts.succeeded.saturating_add(before.counts.failed) } else { 0 };
    let mut updates = cx.client.results(job, &how).await?;
    let mut printer = Printer::new(cx, job, None, args.tag.then(whole), Progress::silent());
    let (mut printed, mut cancelled) = (0, 0);
    while let Some(update) = updates.next().await? {
        if let Update::Away { why, away } = &update
            && let Some(line) = cx.left(why, away)
        {
            cx.say(format_args!("{line}"));
        }
        if matches!(update, Update::End { state: JobState::Deleted, .. }) {
            let what = format!("job {} was deleted while its output was printed", job.short());
            return Err(Error::failed(what, "the output is not complete; submit the job again"));
        }
        if let Update::End { counts, state, .. } = &update {
            if printed < due {
                warn_of_fault(cx, job).await;
                let what = format!("this node does not have all results of job {}", job.short());
                return Err(Error::failed(what, "ask again, or on a node that keeps the job"));
            }
            let lost = before.counts.succeeded.saturating_sub(counts.succeeded);
            if is_whole && before.counts.finals >= due && lost > 0 {
                let (tasks, job) = (words::count(lost, "task"), job.short());
                let what =
                    format!("the results of {tasks} are damaged on every node that had them");
                return Err(Error::failed(what, &format!("`filch retry {job}` makes them again")));
            }
            say_left_out(cx, job, counts, printed).await;
            if state.is_over() {
                printer.give_receipt().await?;
            }
        }
        if let Update::Result(result) = update {
            match result.state {
                TaskState::Cancelled => cancelled += u64::from(result.count),
                _ => printed += u64::from(result.count),
            }
            if cx.json {
                printer.result(&result, [0; 2]).await?;
            } else {
                printer.output(result).await?;
            }
            printer.flush()?;
        }
    }
    if cancelled > 0 {
        let (tasks, job) = (words::count(cancelled, "task"), job.short());
        cx.warn(format_args!(
            "without {tasks} that did not end: `filch logs {job} TASK` prints what one had written"
        ));
    }
    Ok(())
}

/// Says which tasks of a job are not among those that were `printed`.
async fn say_left_out(cx: &Context, job: JobId, counts: &Counts, printed: u64) {
    if counts.running > 0 {
        let (tasks, job) = (words::count(counts.running, "running task"), job.short());
        let task = if counts.total == 1 { "0" } else { "TASK" };
        cx.say(format_args!(
            "without {tasks}: `filch logs -f {job} {task}` prints what one writes"
        ));
    }
    let late = counts.succeeded.saturating_add(counts.failed).saturating_sub(printed);
    if late > 0 {
        cx.say(format_args!("without {} that ended just now", words::count(late, "task")));
    }
    if counts.waiting > 0 {
        let tasks = words::count(counts.waiting, "task");
        cx.say(format_args!("without {tasks} that this node has not seen begin"));
        warn_of_fault(cx, job).await;
    }
}

/// Prints what a task has written so far.
async fn of_task(cx: &Context, job: JobId, task: u32, args: &LogsArgs) -> Result<(), Error> {
    let text = one(cx, job, task, args, false).await;
    if matches!(text, Err(Error::Client(_))) {
        warn_of_fault(cx, job).await;
    }
    let text = text?;
    if !(cx.json || args.stderr || args.follow) {
        one(cx, job, task, &LogsArgs { stderr: true, ..args.clone() }, true).await?;
    }
    if cx.json {
        let stream = if args.stderr { "stderr" } else { "stdout" };
        crate::render::object(&serde_json::json!({
            "job": job.to_string(), "task": task, "stream": stream, "data": filch_api::Data::of(&text),
        }))?;
    }
    let rows = cx.client.tasks(job, None, task, Some(1)).await.unwrap_or_default().tasks;
    if rows.first().is_some_and(|row| row.task <= task && row.state == TaskState::Cancelled) {
        cx.warn(format_args!("task {task} was cancelled: this is what it had written until then"));
    }
    Ok(())
}

/// Output of a task that was shown so far.
#[derive(Default)]
struct Shown {
    attempt: u64,
    bytes: u64,
    /// Output that is kept for one line of JSON instead of being printed.
    text: Vec<u8>,
    /// True if it goes to stderr.
    aside: bool,
    /// Puts the values of the task in front of each line.
    tagger: Option<Tagger>,
}

impl Shown {
    fn turn_to(&mut self, attempt: u64, cx: &Context) -> Result<(), Error> {
        if self.attempt == attempt {
            return Ok(());
        }
        if self.bytes > 0 {
            self.finish()?;
            cx.say("filch: that attempt failed; this is the output of the next one");
        }
        *self = Self { attempt, aside: self.aside, tagger: self.tagger.take(), ..Self::default() };
        Ok(())
    }

    fn add(&mut self, new: &[u8], json: bool) -> Result<(), Error> {
        self.bytes += new.len() as u64;
        if json {
            self.text.extend_from_slice(new);
            if self.text.len() > MAX_JSON {
                let why = "this output is too long to be one line of JSON";
                return Err(Error::usage(why, "leave out --json: it is printed as it is"));
            }
            return Ok(());
        }
        let Some(tagger) = &mut self.tagger else { return self.write(new) };
        let mut lines = Vec::new();
        tagger.push(new, &mut lines);
        self.write(&lines)
    }

    /// Ends the last line if it has a tag.
    fn finish(&mut self) -> Result<(), Error> {
        let mut end = Vec::new();
        if let Some(tagger) = &mut self.tagger {
            tagger.finish(&mut end);
        }
        self.write(&end)
    }

    fn write(&self, new: &[u8]) -> Result<(), Error> {
        if self.aside {
            return Ok(std::io::stderr().write_all(new)?);
        }
        let mut stdout = std::io::stdout().lock();
        crate::render::stdout(stdout.write_all(new).and_then(|()| stdout.flush()))
    }
}

/// Prints one stream of one task; with `--follow`, until the task has a result. With JSON, returns
/// it instead.
async fn one(
    cx: &Context,
    job: JobId,
    task: u32,
    args: &LogsArgs,
    aside: bool,
) -> Result<Vec<u8>, Error> {
    let mut printer = Printer::new(cx, job, None, args.tag.then(whole), Progress::silent());
    let mut shown = Shown { aside, tagger: printer.tagger(task, task).await?, ..Shown::default() };
    loop {
        let mut chunks = begun(cx, job, task, args).await?;
        let (running, ended) = (chunks.attempt(), chunks.result());
        shown.turn_to(running.or(ended).unwrap_or_default(), cx)?;
        let mut skip = shown.bytes;
        loop {
            match chunks.next().await {
                Ok(Some(chunk)) => shown.add(behind(&chunk, &mut skip), cx.json)?,
                Ok(None) => break,
                // The end of the attempt is unknown: there is another attempt, or the result is
                // late.
                Err(_) if args.follow && running.is_some() => break,
                Err(e) => return Err(e.into()),
            }
        }
        if !args.follow || running.is_none() {
            shown.finish()?;
            return Ok(shown.text);
        }
        tokio::time::sleep(AGAIN).await;
    }
}

/// Returns the task of a job that has only one. Fails if there are more.
async fn only_task(cx: &Context, job: JobId) -> Result<u32, Error> {
    match cx.client.job(&job.to_string()).await?.summary.counts.total {
        1 => Ok(0),
        total => Err(Error::usage(
            format!(
                "job {} has {total} tasks, but --follow and --stderr work for one task",
                job.short()
            ),
            &format!("give its number, as in `filch logs {} 0 --follow`", job.short()),
        )),
    }
}

/// Returns the output of the task. With `--follow`, waits until the task starts.
async fn begun(
    cx: &Context,
    job: JobId,
    task: u32,
    args: &LogsArgs,
) -> Result<Chunks, ClientError> {
    let mut over = !args.follow;
    loop {
        match cx.client.logs(job, task, args.stderr, args.follow).await {
            Err(ClientError::Problem(p)) if !over && p.code == Code::NotStarted => {
                // After the end of the job once more: the task may have started and ended since.
                over = cx.client.job(&job.to_string()).await?.summary.state.is_over();
                if !over {
                    tokio::time::sleep(AGAIN).await;
                }
            }
            other => return other,
        }
    }
}
