//! `filch run`.

use std::io::ErrorKind::BrokenPipe;
use std::io::IsTerminal;

use clap::Args;
use filch_api::{Delivery, JobState, TaskCause, TaskResult, TaskState};
use filch_client::{Follow, Plan, Stage, Stdin, Update, Updates, Values};
use filch_types::JobId;
use tokio::time::{Instant, sleep_until};

use super::task_args::TaskArgs;
use crate::context::{Context, close_line};
use crate::error::Error;
use crate::follow::{
    self, Advice, Faults, INSTALL, Printer, Progress, Running, capabilities, code, hangup,
};
use crate::render::words;
use crate::stdin::{self, StdinArgs};
use crate::submit::{Pending, Submitted, explain_missing_job, submit};

/// Run one command on a node of the cluster
///
/// Passes on stdout, stderr and the exit code of the command. A terminal shows output at once. A
/// pipe or a file gets the stdout of the successful attempt when it has ended, unless --live is
/// given. The command runs without a shell, unless it is one word with spaces in it. {in} and {out}
/// are replaced if -i or -o is given; other words are taken as they are.
///
/// A piped or redirected stdin is read to its end first and becomes the stdin of the command. A
/// stdin that is shared with a surrounding script or loop is not read (--stdin) unless that is of another user, as under sudo; nor is a device: to some programs it looks empty then.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  filch run -- uname -a
  filch run -i notes.txt -- wc -w notes.txt
  filch run -i photo.jpg -o small.jpg -- convert {in} -resize 512 {out}
  filch run -- sh -c 'exit 3'; echo $?               # 3
  zcat big.csv.gz | filch run -- sort -u > sorted.csv
  filch run --live -- ping -c 9 attic | grep ttl
  filch run --function uts -- T1                      # 4130071 3305118 10

Trees of uts: T1 T3 T1L T3L T1XL, geo:B0,DEPTH,SEED (e.g. geo:4,10,19), bin:B0,Q,M,SEED (e.g. bin:2000,0.124875,8,42). Printed are nodes, leaves, depth.")]
pub(crate) struct RunArgs {
    /// Pass on stdout while the task runs, also to a pipe or a file. Output of a lost attempt stays
    /// there
    #[arg(long)]
    live: bool,
    #[command(flatten)]
    stdin: StdinArgs,
    #[command(flatten)]
    task: TaskArgs,
    /// Program and arguments
    #[arg(trailing_var_arg = true, value_name = "COMMAND")]
    words: Vec<String>,
}

pub(crate) async fn run(args: RunArgs, cx: &mut Context) -> Result<u8, Error> {
    one(args, cx).await.map_err(|e| match e {
        // A closed pipe is not an error.
        e if matches!(e.exit(), 2 | UNREAD) => e,
        e => Error::NotRun(Box::new(e)),
    })
}

/// Returns the job with its stdin, once it is known that some node can run it.
async fn plan(
    RunArgs { words, task, stdin, .. }: &mut RunArgs,
    cx: &Context,
) -> Result<(Plan, Stdin), Error> {
    if words.is_empty() && task.options.is_command() {
        return Err(Error::usage("no command", "say what to run, as in `filch run -- uname -a`"));
    }
    task.ask(cx).await?;
    let mut plan = task.plan(task.one_command(words.clone())?)?;
    task.check(cx, &plan, true).await?;
    let stdin = if task.options.is_command() {
        stdin::pass_on(cx, *stdin, &mut plan).await?
    } else {
        Stdin::Empty
    };
    if stdin == Stdin::Unreadable && words.iter().any(|word| word.contains("/dev/stdin")) {
        cx.warn(format_args!("{}; -n says that it is not meant", stdin::NOT_PASSED_ON));
    }
    plan.stdin(stdin);
    Ok((plan, stdin))
}

/// Follows the job. Without output files, the first visible result is enough.
async fn results(cx: &Context, pending: &Pending, files: bool) -> Result<Updates, Error> {
    let stage = if files { Stage::Final } else { Stage::Visible };
    let submit = pending.request.clone();
    let how = Follow { follow: true, stage, submit, with_receipt: true, ..Follow::default() };
    Ok(cx.client.results(pending.submission.job, &how).await?)
}

async fn one(mut args: RunArgs, cx: &mut Context) -> Result<u8, Error> {
    let (plan, stdin) = plan(&mut args, cx).await?;
    cx.advice = Advice::of(&plan, &args.task);
    let Submitted { mut pending, values } = submit(cx, plan, Vec::new()).await?;
    let ended = to_its_end(&args, stdin, &mut pending, values, cx).await;
    explain_missing_job(ended, Some(&mut pending)).await
}

/// Returns whether stdout and stderr are shown while the task runs.
fn live_streams(args: &RunArgs, cx: &Context) -> [bool; 2] {
    // Functions, and results as JSON, have their output only at the end.
    let program = args.task.options.function.is_none() && !cx.json;
    [program && (args.live || std::io::stdout().is_terminal()), program]
}

/// Prints what the task prints, and returns its exit code.
async fn to_its_end(
    args: &RunArgs,
    stdin: Stdin,
    pending: &mut Pending,
    values: Values,
    cx: &mut Context,
) -> Result<u8, Error> {
    let (files, mut job) = (args.task.has_outputs(), pending.submission.job);
    let mut updates = results(cx, pending, files).await?;
    cx.signals.watch(job, false)?;
    let mut left = std::pin::pin!(cx.signals.left());
    let mut printer = Printer::new(cx, job, Some(values), None, Progress::silent());
    let mut look = Some(Instant::now() + capabilities::LOOK);
    let wanted = live_streams(args, cx);
    let mut live = Running::alone(&cx.client, job, wanted);
    let mut unread = std::pin::pin!(hangup::reader_gone());
    let (mut exit, mut faults) = (None, Faults::default());
    let code = loop {
        let update = tokio::select! {
            code = &mut left => return Ok(code),
            // The output files are still needed.
            () = &mut unread, if !files => return Err(unread_while_running(cx, job, BrokenPipe.into()).await?),
            shown = live.next() => {
                if shown.again {
                    cx.say("filch: that attempt failed; the next one has begun");
                }
                match printer.piece(shown.stderr, &shown.bytes) {
                    Ok(()) => {}
                    Err(e) if files && e.exit() == UNREAD => live.stop(),
                    Err(Error::Stdout(e)) => return Err(unread_while_running(cx, job, e).await?),
                    Err(other) => return Err(other),
                }
                continue;
            }
            () = sleep_until(look.unwrap_or_else(Instant::now)), if look.is_some() => {
                look = None;
                capabilities::look(cx, job).await.iter().for_each(|why| cx.warn(format_args!("filch: {why}")));
                continue;
            }
            update = updates.next() => update?,
        };
        if updates.job() != job {
            cx.signals.over(job);
            job = updates.job();
            cx.signals.watch(job, false)?;
            printer.rename(job);
            live = Running::alone(&cx.client, job, wanted);
        }
        update.iter().for_each(|update| faults.tell(cx, update));
        look = update.as_ref().and_then(capabilities::next_look).or(look);
        match update {
            Some(Update::Result(result)) => {
                match print(&mut printer, &mut live, &result, cx.json).await {
                    Err(e) if files && e.exit() == UNREAD => {}
                    Err(e) => return Err(unwritten(e, job)),
                    Ok(()) => {}
                }
                explain(cx, &result, stdin).await;
                exit = Some(exit_code(&result));
                if !files {
                    break exit_code(&result);
                }
            }
            Some(Update::Problem(problem)) => return Err(problem.into()),
            Some(Update::End { delivery, state, .. }) => {
                match pending.successor_by_either(&mut updates, state).await? {
                    Some(next) => updates.restart(next).await?,
                    None => break ended(cx, job, exit, (files, delivery), state),
                }
            }
            Some(_) => {}
            None => return Ok(exit.unwrap_or(OURS)),
        }
    };
    printer.give_receipt().await.map_err(|e| unwritten(e, job))?;
    Ok(code)
}

/// Reports output files that were not written and a cancelled job. Returns the exit code; `exit` is
/// that of the result, if one came, and `files` is true if the task has output files.
fn ended(
    cx: &Context,
    job: JobId,
    exit: Option<u8>,
    (files, delivery): (bool, Option<Delivery>),
    state: JobState,
) -> u8 {
    if files && delivery.is_none() && exit == Some(0) {
        cx.warn(format_args!("filch: {}", follow::undelivered(job)));
        return OURS;
    }
    let lost = delivery.filter(|d| d.failed > 0);
    for line in lost.iter().flat_map(|d| follow::not_written(job, d)) {
        cx.warn(format_args!("filch: {line}"));
    }
    match exit {
        Some(0) if lost.is_some() => OURS,
        Some(code) => code,
        None if state == JobState::Deleted => {
            cx.warn("filch: the job was deleted, so it is unknown how its command ended");
            code::CANCELLED
        }
        // The job was cancelled before the task ran.
        None if state == JobState::Cancelled => {
            cx.warn(CANCELLED);
            code::CANCELLED
        }
        None => OURS,
    }
}

const CANCELLED: &str = "filch: the job was cancelled";

/// Exit code when nobody reads stdout any more.
const UNREAD: u8 = 141;

/// Exit code of failures that are not the program's own.
const OURS: u8 = 125;

async fn print(
    printer: &mut Printer<'_>,
    live: &mut Running,
    result: &TaskResult,
    as_json: bool,
) -> Result<(), Error> {
    if as_json {
        printer.result(result, [0; 2]).await?;
    } else {
        printer.rest(result, live.end(result)).await?;
    }
    printer.flush()
}

/// Explains a failure that the program could not explain itself.
async fn explain(cx: &Context, r: &TaskResult, stdin: Stdin) {
    let silent = r.stderr.total == 0;
    let failed = r.state == TaskState::Failed;
    let advice = if failed { cx.advice.on_failure(r, cx.is_alone().await) } else { None };
    match &r.cause {
        Some(TaskCause::Exit(126)) if !silent => {}
        Some(cause @ TaskCause::Exit(127)) => {
            let node =
                r.node.as_ref().map_or("a node".into(), |n| words::tame(&words::node(n), 30));
            let help = advice.as_deref().unwrap_or(INSTALL);
            match silent {
                true => cx.warn(format_args!("filch: {cause} on {node}; {help}")),
                false => cx.say(format_args!("filch: this was on {node}; {help}")),
            }
        }
        Some(TaskCause::Exit(code)) if *code != 126 && *code != 127 => {
            if let Some(advice) = advice {
                cx.say(format_args!("filch: {advice}"));
            }
        }
        // The text of the error may lack a line feed.
        Some(TaskCause::Function(_)) if !silent => close_line(),
        Some(cause) => cx.warn(format_args!("filch: {cause}")),
        None if r.state == TaskState::Cancelled => cx.warn(CANCELLED),
        None => {}
    }
    if stdin == Stdin::Unreadable && reads_stdin(r) {
        cx.warn(stdin::NOT_PASSED_ON);
    }
}

/// Returns true if a program says that it could not read from standard input. A pipeline succeeds all the same.
fn reads_stdin(r: &TaskResult) -> bool {
    let text = r.stderr.kept.inline().and_then(Result::ok).unwrap_or_default();
    String::from_utf8_lossy(&text).contains("Bad file descriptor")
}

fn exit_code(r: &TaskResult) -> u8 {
    match (&r.state, &r.cause) {
        (TaskState::Succeeded, _) => 0,
        (_, Some(cause)) => cause.exit_code(),
        (TaskState::Cancelled, None) => code::CANCELLED,
        _ => OURS,
    }
}

/// Returns the error for a stdout that cannot be written while the task runs. A closed pipe cancels
/// the job, as it would end a program on this machine.
async fn unread_while_running(
    cx: &Context,
    job: JobId,
    error: std::io::Error,
) -> Result<Error, Error> {
    if error.kind() == BrokenPipe {
        cx.client.cancel(job).await?;
        return Ok(Error::Stdout(error));
    }
    let job = job.short();
    let back = format!(
        "the task continues: `filch wait {job}` prints its output, `filch cancel {job}` ends it"
    );
    Ok(Error::failed(format!("cannot write to stdout: {error}"), &back))
}

/// Returns the error for a stdout that cannot be written after the task has run.
fn unwritten(error: Error, job: JobId) -> Error {
    match error {
        Error::Stdout(e) if e.kind() != BrokenPipe => {
            let job = job.short();
            let back = format!(
                "the task has run: `filch logs {job} 0` shows what it printed, `filch fetch {job}` writes its files"
            );
            Error::failed(format!("cannot write to stdout: {e}"), &back)
        }
        other => other,
    }
}
