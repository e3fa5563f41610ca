//! `filch cancel`.

use clap::Args;
use filch_api::RevokeAnswer;
use filch_client::Client;
use filch_types::JobId;

use super::{calls, find, split_call};
use crate::context::Context;
use crate::error::Error;
use crate::render::words;

/// Cancel jobs: running tasks end, and no more start
///
/// Results and output files so far are kept. Has no effect on a job that has ended.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  filch cancel 1a2b3c4d
  filch cancel --delete 1a2b3c4d       # and delete it on all nodes")]
pub(crate) struct CancelArgs {
    /// Ids of the jobs, or their first 4 or more digits
    #[arg(required = true, value_name = "JOB")]
    jobs: Vec<String>,
    /// Delete the jobs on all nodes, with their results
    #[arg(long)]
    delete: bool,
}

pub(crate) async fn run(args: CancelArgs, cx: &mut Context) -> Result<u8, Error> {
    // Look up all ids first, so that a mistyped one cancels nothing.
    let mut jobs = Vec::new();
    for id in &args.jobs {
        // Single tasks cannot be deleted.
        let (id, task) = if args.delete { (&**id, None) } else { split_call(id) };
        let mut all = if task.is_none() { calls(&cx.client, id).await? } else { Vec::new() };
        all.retain(|call| args.delete || !call.state.is_over());
        if all.is_empty() {
            jobs.push((find(cx, id).await?, task));
        }
        // The newest first, because they may wait for the others.
        jobs.extend(all.iter().rev().map(|call| (call.job, None)));
    }
    // A job whose keepers are away must not keep the others running.
    let mut later = Vec::new();
    for job in jobs {
        match cancel(job, args.delete, &cx.client.impatient(), cx).await {
            Err(Error::Client(_)) => later.push(job),
            done => done?,
        }
    }
    for job in later {
        cancel(job, args.delete, &cx.client, cx).await?;
    }
    if !args.delete {
        super::warn_of_parts(cx, &args.jobs).await;
    }
    Ok(0)
}

/// Cancels or deletes a job, or cancels one of its tasks, and says so.
async fn cancel(
    (job, task): (JobId, Option<u32>),
    delete: bool,
    client: &Client,
    cx: &Context,
) -> Result<(), Error> {
    if let Some(task) = task {
        let answer = client.cancel_tasks(job, task, 1).await?;
        warn_of_absent(cx, &answer);
        return cx.print(&answer, |a| format!("{}:{task} does not run any more\n", a.job.short()));
    }
    let answer = if delete { client.delete(job).await? } else { client.cancel(job).await? };
    warn_of_absent(cx, &answer);
    cx.print(&answer, |a| format!("{} {}\n", a.job.short(), a.state.word()))
}

/// Warns of nodes that may run the job still.
fn warn_of_absent(cx: &Context, answer: &RevokeAnswer) {
    if !answer.away.is_empty() {
        let (job, away) = (answer.job.short(), Vec::from_iter(answer.away.iter().map(words::node)));
        cx.warn(format_args!(
            "{} did not answer: job {job} may go on there until a node that knows of this is reached",
            away.join(", ")
        ));
    }
}
