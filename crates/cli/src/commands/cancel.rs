//! `filch cancel`.

use clap::Args;

use super::{find, split_call};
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

/// Number of jobs among which the calls of a program are looked for.
const LISTED: u32 = 100;

pub(crate) async fn run(args: CancelArgs, cx: &mut Context) -> Result<u8, Error> {
    // Look up all ids first, so that a mistyped one cancels nothing.
    let mut jobs = Vec::new();
    for id in &args.jobs {
        // Single tasks cannot be deleted.
        let (id, task) = if args.delete { (&**id, None) } else { split_call(id) };
        jobs.push((find(cx, id).await?, task));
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
        let listed = cx.client.jobs(Some(LISTED), None, false).await?.jobs;
        if let Some(row) = listed.iter().find(|row| row.job == job && row.jobs > 1) {
            let (id, name) = (job.short(), words::tame(&row.name, 60));
            cx.say(format_args!("{id} is only the last of {name}: `filch ls --calls` lists all"));
        }
    }
    Ok(0)
}
