//! `filch cancel`.

use clap::Args;

use super::{calls, find, split_call};
use crate::context::Context;
use crate::error::Error;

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
    for (job, task) in jobs {
        if let Some(task) = task {
            let answer = cx.client.cancel_tasks(job, task, 1).await?;
            cx.print(&answer, |a| format!("{}:{task} does not run any more\n", a.job.short()))?;
            continue;
        }
        let answer =
            if args.delete { cx.client.delete(job).await? } else { cx.client.cancel(job).await? };
        cx.print(&answer, |a| format!("{} {}\n", a.job.short(), a.state.word()))?;
    }
    Ok(0)
}
