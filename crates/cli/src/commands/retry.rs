//! `filch retry`.

use clap::Args;
use filch_api::{Code, RetryRequest, SeenDirectory};
use filch_client::ClientError;

use super::check;
use crate::context::Context;
use crate::error::Error;
use crate::follow::{Options, code, follow, still_missing, whole};
use crate::submit::{Pending, working_dir};

/// Run the failed and cancelled tasks of a job again, as a new job
///
/// Uses the same input files as the old job, which nodes keep together with it. If a file has
/// changed since (at the same path from the working directory), prints its name; --fresh uses the
/// new one. The commands, their variables and the names of the input files are always those of the old job. Output files go to the same places. The
/// same command once more runs only what has still not succeeded, unless tasks of the old job have ended in between: then it says which retry it repeats.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  filch retry 1a2b3c4d
  filch retry --failed 1a2b3c4d
  filch retry --fresh 1a2b3c4d         # after the script was corrected
  filch retry --detach 1a2b3c4d        # prints the new id")]
pub(crate) struct RetryArgs {
    /// Id of the job, or its first 4 or more digits
    job: String,
    /// Run only tasks that failed, and those that waited for them; not those that `filch cancel`
    /// or --halt ended
    #[arg(long)]
    failed: bool,
    /// Use the input files as they are now in the working directory
    #[arg(long)]
    fresh: bool,
    /// Return when the new job is accepted, and print its id
    #[arg(long)]
    detach: bool,
    /// Print results in the order of the tasks
    #[arg(short, long)]
    keep_order: bool,
    /// Begin each output line with the values of its task and a tab
    #[arg(long)]
    tag: bool,
}

pub(crate) async fn run(args: RetryArgs, cx: &mut Context) -> Result<u8, Error> {
    check(&args.job)?;
    super::warn_of_parts(cx, &[&args.job]).await;
    let request = RetryRequest {
        failed: args.failed,
        directory: SeenDirectory::at(&working_dir()?),
        fresh: args.fresh,
        umask: Some(filch_client::umask()),
    };
    let pending = send(cx, &args, &request).await?;
    if args.detach {
        return super::submit::accepted(pending, cx).await;
    }
    let job = pending.submission.job;
    let ended = match results(cx, &args, pending).await {
        // The node has ended before the new job was on its disk.
        Err(Error::Client(ClientError::Problem(p)))
            if p.code == Code::NoSuchJob && p.away.is_empty() =>
        {
            cx.signals.over(job);
            results(cx, &args, send(cx, &args, &request).await?).await?
        }
        ended => ended?,
    };
    let lacks_files = code::ENDED.contains(&ended) && warn_of_old_files(cx, &args.job).await;
    Ok(if lacks_files && ended == 0 { code::INFRASTRUCTURE } else { ended })
}

/// Asks the node for the new job, and prints its notes.
async fn send(cx: &Context, args: &RetryArgs, request: &RetryRequest) -> Result<Pending, Error> {
    let submission = cx.client.retry(&args.job, request).await?;
    let job = submission.job.short();
    submission.notes.iter().for_each(|note| cx.warn(format_args!("job {job}: {note}")));
    let mut pending = Pending::new(submission, None, cx.client.clone());
    pending.retry = Some((args.job.clone(), request.clone()));
    Ok(pending)
}

/// Follows the new job to its end. Returns the exit code.
async fn results(cx: &Context, args: &RetryArgs, pending: Pending) -> Result<u8, Error> {
    let (job, known) = (pending.submission.job, pending.submission.known);
    let options = Options {
        keep_order: args.keep_order,
        tag: args.tag.then(whole),
        of_program: super::is_call(&cx.client, &args.job).await,
        ..Options::default()
    };
    follow(cx, job, (!known).then_some(pending), None, options).await
}

/// Warns of files of the old job that could not be written, and returns whether there are any. Their tasks have succeeded, and do not run again.
async fn warn_of_old_files(cx: &Context, id: &str) -> bool {
    let Ok(old) = cx.client.impatient().job(id).await else { return false };
    let line = old.delivery.and_then(|delivery| still_missing(old.summary.job, &delivery));
    line.inspect(|line| cx.warn(format_args!("of the old job, {line}"))).is_some()
}
