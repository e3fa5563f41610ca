//! `filch map`.

use std::pin::pin;

use clap::Args;
use filch_client::Plan;
use filch_types::JobId;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::mpsc::{Receiver, Sender, channel};

use super::job_args::JobArgs;
use super::output_args::OutputArgs;
use crate::context::Context;
use crate::error::Error;
use crate::follow::{Advice, Keep, Options, Turns, code, follow};
use crate::plan::{Done, Names, PlanError};
use crate::submit::{Submitted, submit};

/// Run a command for every value, distributed over the cluster
///
/// Values come from `:::` (several give all combinations, `:::+` goes along with the one before),
/// from the lines of files (`::::`), or from stdin. Command lines of GNU parallel work as they are:
/// docs/coming-from-parallel.md.
///
/// Placeholders: {} the value, {.} without extension, {/} its last component, {//} its directory,
/// {/.} last component without extension, {1} {2/} the value of one source, {name} that of a column,
/// {#} the number of the task from 1, {%} its slot, {in} {out} {in2} … the files of -i and -o, `{{` a
/// brace; `${…}` belongs to the shell. Without a placeholder the values come last; with --array they
/// are only in FILCH_INDEX.
///
/// Files and directories go along if the command or a value names them by a relative path. What tasks
/// write there stays away unless --collect or -o brings it back; --here runs the tasks in this
/// directory, as GNU parallel does. The stdout of the tasks appears on stdout as they end.
///
/// A command in one quoted word is a line of shell, in which every value is one word. Several words
/// run without a shell.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  filch map gzip -t {} ::: logs/*.gz
  ls *.txt | filch map --collect 'sort {} > {.}.sorted'
  filch map -o 'thumbs/{/.}.webp' convert {} -resize 512 {out} ::: photos/*.jpg
  filch map -k --tag host ::: example.org example.net
  filch map --csv runs.csv ./train --lr {lr} --seed {seed}
  filch map --pipe --block 10M wc -l < huge.txt
  filch map --array 1-1000 -- sh -c 'echo $FILCH_INDEX'
  filch map --dry-run ./sim --lr {1} --seed {2} ::: 0.1 0.01 ::: 1 2 3")]
pub(crate) struct MapArgs {
    /// Return when the job is accepted, and print its id
    #[arg(long, help_heading = "Seldom needed", conflicts_with_all = ["joblog", "results"])]
    detach: bool,
    #[command(flatten)]
    pub(crate) job: JobArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub(crate) async fn run(mut args: MapArgs, cx: &mut Context) -> Result<u8, Error> {
    if args.detach && !args.job.dry_run {
        return super::submit::detached(&mut args.job, false, cx).await;
    }
    let commands = args.output.retry(&mut args.job)?;
    if let Some(file) = &commands
        && file.as_file().metadata()?.len() == 0
    {
        cx.say("no task has failed according to --joblog: nothing is left to do");
        return Ok(0);
    }
    let before = args.output.take_over(cx, &args.job).await?;
    if !code::ENDED.contains(&before) {
        return Ok(before);
    }
    let done = args.output.done(cx)?;
    let planned = args.job.planned(cx, done.clone(), true, false).await?;
    let output = args.output.clone();
    if args.job.dry_run {
        return match planned {
            Ok((plan, names)) => output.tag(&names).and_then(|_| args.job.preview(cx, &plan)),
            Err(nothing) => {
                cx.say(nothing);
                Ok(0)
            }
        };
    }
    output.other_task(&args.job, &done).iter().for_each(|text| cx.warn(text));
    let (plan, names) = match planned {
        Ok(planned) => planned,
        // Further values may still come.
        Err(nothing) => match more(&mut args.job, cx, (&output, &done), 0).await? {
            Some(planned) => planned,
            None => {
                let all = done.last();
                cx.say(if all > 0 { PlanError::Done(all) } else { nothing });
                return Ok(output.end(cx, &done, before).await);
            }
        },
    };
    output.tag(&names)?;
    let after = args.job.check(cx, &plan, true).await?;
    cx.advice = Advice::of(&plan, &args.job.task);
    let (to, from) = channel(WAITING);
    let mut send = pin!(send(args, cx, (plan, names), (after, done.clone()), to));
    let mut show = pin!(show(cx, from));
    let mut sent = None;
    loop {
        tokio::select! {
            result = &mut send, if sent.is_none() => sent = Some(result),
            code = &mut show => {
                if sent.is_none() && matches!(code, Ok(code::DETACHED | code::TERMINATED)) {
                    cx.warn("filch: the rest of the input was not submitted; with --joblog, --resume goes on with it");
                }
                sent.unwrap_or(Ok(()))?;
                return Ok(output.end(cx, &done, code?.max(before)).await);
            }
        }
    }
}

/// Number of jobs that may wait until their results are printed. Then nothing more is read.
const WAITING: usize = 64;

/// Job whose results are to be printed.
struct Sent {
    submitted: Submitted,
    options: Options,
    keep: Keep,
    /// Plan of the job, if `keep` needs it.
    plan: Option<Plan>,
}

/// Submits a job, and further ones as long as values arrive on stdin.
async fn send(
    args: MapArgs,
    cx: &Context,
    first: (Plan, Names),
    (after, done): (Vec<JobId>, Done),
    to: Sender<Sent>,
) -> Result<(), Error> {
    let MapArgs { mut job, output, .. } = args;
    let command = job.command()?;
    let mut next = Some(first);
    let mut continued = false;
    while let Some((plan, names)) = next.take() {
        let keep = output.keep(&names, continued, &command)?;
        let kept = keep.needs_plan().then(|| plan.clone());
        let (keep_order, tag) = (output.keep_order, output.tag(&names)?);
        let submitted = submit(cx, plan, after.clone()).await?;
        let id = submitted.pending.submission.job;
        keep.joblog.iter().try_for_each(|log| log.note(id))?;
        cx.signals.watch(id, true)?;
        job.task.limited_with.get_or_insert(id);
        let flow = output.flow();
        let options = Options { keep_order, tag, flow, continued, ..Options::default() };
        if to.send(Sent { submitted, options, keep, plan: kept }).await.is_err() {
            break;
        }
        continued = true;
        next = more(&mut job, cx, (&output, &done), names.last).await?;
    }
    Ok(())
}

/// Returns the plan of what still arrives on stdin, after `last` tasks that ran.
async fn more(
    job: &mut JobArgs,
    cx: &Context,
    (output, done): (&OutputArgs, &Done),
    last: u32,
) -> Result<Option<(Plan, Names)>, Error> {
    // Tasks that were left out have numbers, too.
    while let Some(planned) = job.next(last.max(done.last())).await? {
        output.other_task(job, done).iter().for_each(|text| cx.warn(text));
        if let Ok(planned) = planned {
            return Ok(Some(planned));
        }
    }
    Ok(None)
}

/// Prints the results of all jobs, in order or as they come. Returns the worst exit code.
async fn show(cx: &Context, mut from: Receiver<Sent>) -> Result<u8, Error> {
    let (mut worst, mut more, mut ordered) = (0, true, false);
    let (turns, mut shown) = (Turns::default(), FuturesUnordered::new());
    while more || !shown.is_empty() {
        let next = more && shown.len() < if ordered { 1 } else { WAITING };
        tokio::select! {
            Some(code) = shown.next(), if !shown.is_empty() => {
                let code = code?;
                worst = worst.max(code);
                if code > code::FAILED {
                    break;
                }
            }
            sent = from.recv(), if next => match sent {
                Some(Sent { submitted, options, keep, plan }) => {
                    ordered = options.keep_order;
                    let Submitted { pending, values } = submitted;
                    let (job, kept) = (pending.submission.job, Some((keep, plan)));
                    let options = Options { turn: turns.join(), ..options };
                    shown.push(follow(cx, job, Some(pending), Some(values), options, kept));
                }
                None => more = false,
            },
        }
    }
    Ok(worst)
}
