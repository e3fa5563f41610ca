//! `filch map`.

use std::pin::pin;

use clap::Args;
use filch_client::Plan;
use filch_types::JobId;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tokio::sync::mpsc::{Receiver, Sender, channel};

use super::changed::SharedFiles;
use super::job_args::JobArgs;
use super::output_args::OutputArgs;
use super::planner::Planner;
use super::read_ahead::Room;
use super::resume_lock::ResumeLock;
use super::review::{Review, dry_run};
use crate::context::Context;
use crate::error::Error;
use crate::follow::{Advice, Options, Turns, code, follow};
use crate::plan::Names;
use crate::signals::NOT_SUBMITTED;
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
/// run without a shell, unless one of them is an operator such as `|` or `>`. Behind `--`, none is.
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
    pub(crate) detach: bool,
    #[command(flatten)]
    pub(crate) job: JobArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub(crate) async fn run(
    MapArgs { detach, mut job, output }: MapArgs,
    cx: &mut Context,
) -> Result<u8, Error> {
    if detach && !job.dry_run {
        return super::submit::detached(job, false, cx).await;
    }
    let _lock = output.continued().filter(|_| !job.dry_run).map(ResumeLock::take).transpose()?;
    let commands = output.retry(&mut job)?;
    if let Some(file) = &commands
        && file.as_file().metadata()?.len() == 0
    {
        cx.say("no task has failed according to --joblog: nothing is left to do");
        return Ok(0);
    }
    let before = output.take_over(cx, &job).await?;
    if !code::ENDED.contains(&before) {
        return Ok(before);
    }
    let mut planner = Planner::new(job, true, false)?.start(cx).await?;
    planner.numbering = output.numbering(cx)?;
    let Some((plan, names)) = output.next(cx, &mut planner).await? else {
        cx.say(planner.why_nothing());
        return Ok(output.end(cx, &planner, before).await);
    };
    output.tag(&names)?;
    if planner.args.dry_run {
        return dry_run(cx, &plan.into(), false);
    }
    let after = planner.args.after(cx, std::slice::from_ref(&plan)).await?;
    cx.advice = Advice::of(&plan, &planner.args.task);
    let review = planner.args.task.check(cx, &plan, true).await?;
    let (to, from) = channel(WAITING);
    let (code, sent) = {
        let mut send = pin!(send(cx, &mut planner, &output, (plan, names), review, after, to));
        let (mut show, mut sent) = (pin!(show(cx, from)), None);
        loop {
            tokio::select! {
                result = &mut send, if sent.is_none() => sent = Some(result),
                code = &mut show => break (code, sent),
            }
        }
    };
    if planner.has_more() && !cx.signals.is_ending() && !matches!(code, Err(Error::Stdout(_))) {
        cx.warn(NOT_SUBMITTED);
    }
    sent.unwrap_or(Ok(()))?;
    Ok(output.end(cx, &planner, code?.max(before)).await)
}

/// Number of jobs that may wait until their results are printed. Then nothing more is read.
const WAITING: usize = 64;

/// Job whose results are to be printed.
type Sent = (Submitted, Options, Vec<Option<Room>>);

/// Submits a job, and further ones as long as values arrive on stdin.
async fn send(
    cx: &Context,
    planner: &mut Planner,
    output: &OutputArgs,
    first: (Plan, Names),
    mut review: Review<'_>,
    after: Vec<JobId>,
    to: Sender<Sent>,
) -> Result<(), Error> {
    let (mut next, mut shared) = (Some(first), SharedFiles::default());
    while let Some((plan, names)) = next {
        let continued = planner.args.task.limited_with.is_some();
        let options = Options { continued, ..output.options(&names, continued, &planner.args)? };
        if let Some(log) = &options.keep.joblog
            && let Some(option) = planner.args.unlogged(&plan)
        {
            log.mark_incomplete(option)?;
        }
        let submitted = submit(cx, plan, after.clone()).await?;
        let id = submitted.pending.submission.job;
        options.keep.joblog.iter().try_for_each(|log| log.note(id))?;
        cx.signals.reading(planner.has_more());
        cx.signals.watch(id, true)?;
        planner.args.task.limited_with.get_or_insert(id);
        if to.send((submitted, options, std::mem::take(&mut planner.room))).await.is_err() {
            cx.client.cancel(id).await?;
            break;
        }
        if continued || planner.has_more() {
            shared.compare(cx, id).await;
        }
        next = output.next(cx, planner).await?;
        next.iter().try_for_each(|(plan, _)| review.check(std::slice::from_ref(plan)))?;
        if let Some(delay) = planner.args.task.whole.delay.filter(|_| next.is_some()) {
            all_started(cx, id).await;
            tokio::time::sleep(delay).await;
        }
    }
    cx.signals.reading(false);
    Ok(())
}

/// Waits until no task of a job is left to start. Nodes keep `--delay` only within a job.
async fn all_started(cx: &Context, job: JobId) {
    const LOOK: std::time::Duration = std::time::Duration::from_millis(100);
    let job = job.to_string();
    while cx.client.job(&job).await.is_ok_and(|job| job.summary.counts.waiting > 0) {
        tokio::time::sleep(LOOK).await;
    }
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
                if code > code::INFRASTRUCTURE || (code > code::FAILED && cx.signals.is_ending()) {
                    break;
                } else if code == code::CANCELLED {
                    // As with one job: the rest ends, too, and what has finished is printed.
                    from.close();
                    cx.signals.cancel_all().await?;
                }
            }
            sent = from.recv(), if next => match sent {
                Some((Submitted { pending, values }, options, room)) => {
                    ordered = options.keep_order;
                    let (job, options) = (pending.submission.job, Options { turn: turns.join(), ..options });
                    shown.push(follow(cx, job, Some(pending), Some(values), options).inspect(|_| drop(room)));
                }
                None => more = false,
            },
        }
    }
    Ok(worst)
}
