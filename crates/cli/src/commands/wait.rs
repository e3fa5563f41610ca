//! `filch wait`.

use std::collections::{HashSet, VecDeque};
use std::time::Duration;

use clap::Args;
use filch_api::Role;
use filch_types::JobId;
use filch_types::manifest::Step;

use super::{find_all, is_call, split_call, warn_not_final};
use crate::context::Context;
use crate::error::Error;
use crate::follow::{Options, code, follow, outcome, whole};
use crate::render::words;

/// Wait for jobs to end and print their results like `filch map`
///
/// Prints existing results first. Works on every node, not only where the job was submitted. With
/// `--timeout 0s`, prints no results; the exit code tells whether the jobs have ended.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  filch wait 1a2b3c4d
  filch wait --timeout 0s 1a2b3c4d && filch fetch 1a2b3c4d   # if it has succeeded
  filch wait -q --timeout 10m 1a2b3c4d >/dev/null; echo $?   # 0 succeeded, 1 some failed, 3 cancelled, 124 not over")]
pub(crate) struct WaitArgs {
    /// Ids of the jobs, or their first 4 or more digits
    #[arg(required = true, value_name = "JOB")]
    jobs: Vec<String>,
    /// Print results in the order of the tasks
    #[arg(short, long)]
    keep_order: bool,
    /// Begin each output line with the values of its task and a tab
    #[arg(long)]
    tag: bool,
    /// Stop waiting after this time, e.g. 90s or 2h; the job continues
    #[arg(long, value_name = "TIME", value_parser = crate::usage::time)]
    timeout: Option<Duration>,
}

pub(crate) async fn run(args: WaitArgs, cx: &mut Context) -> Result<u8, Error> {
    let begun = std::time::Instant::now();
    let mut worst = 0;
    for (id, _) in args.jobs.iter().map(|id| split_call(id)) {
        if args.timeout.is_some_and(|t| t.is_zero()) {
            for job in find_all(&cx.client.impatient(), id).await? {
                worst = worst.max(ask(cx, job).await?);
            }
            continue;
        }
        let left = || args.timeout.map(|t| t.saturating_sub(begun.elapsed()));
        let find = async {
            let of_program = is_call(&cx.client, id).await;
            find_all(&cx.client, id).await.map(|jobs| (jobs, of_program))
        };
        let Ok(found) = tokio::time::timeout(left().unwrap_or(Duration::MAX), find).await else {
            cx.say("--timeout has passed");
            return Ok(code::TIMEOUT);
        };
        let (jobs, of_program) = found?;
        let (mut seen, mut jobs) = (HashSet::new(), VecDeque::from(jobs));
        while let Some(job) = jobs.pop_front() {
            let options = Options {
                keep_order: args.keep_order,
                tag: args.tag.then(whole),
                timeout: left(),
                of_program,
                ..Options::default()
            };
            worst = worst.max(follow(cx, job, None, None, options).await?);
            if cx.signals.is_ending() {
                return Ok(worst);
            }
            say_files(cx, job).await;
            warn_not_final(cx, job).await;
            seen.insert(job);
            // The program may have made further calls meanwhile.
            if of_program && jobs.is_empty() && worst != code::TIMEOUT {
                let now = find_all(&cx.client, id).await.unwrap_or_default();
                jobs.extend(now.into_iter().filter(|job| !seen.contains(job)));
            }
        }
    }
    if worst != code::TIMEOUT {
        super::warn_of_parts(cx, &args.jobs).await;
    }
    Ok(worst)
}

/// Says how output files arrive here, if only the node that took the job delivers them. The results
/// are printed, so a node that is gone by now is no error.
pub(super) async fn say_files(cx: &Context, job: JobId) {
    let Ok(job) = cx.client.job(&job.to_string()).await else { return };
    // Files that only later steps need stay in the cluster.
    let comes_back = |step: &Step| !step.outputs.is_empty() && !step.internal;
    let writes = job.spec.is_some_and(|spec| spec.steps.iter().any(comes_back));
    if writes && job.complete && job.delivery.is_none() {
        let id = job.summary.job.short();
        let text = format!("the output files are not delivered here: `filch fetch {id}` does it");
        // On the node that took the job, the next command of a script may count on them.
        if job.summary.role == Role::Owner { cx.warn(text) } else { cx.say(text) }
    }
}

/// Returns the exit code for the present state of the job, without waiting.
async fn ask(cx: &Context, job: JobId) -> Result<u8, Error> {
    let job = cx.client.impatient().job(&job.to_string()).await?;
    let s = &job.summary;
    if job.complete {
        return Ok(outcome(&job));
    }
    cx.say(format_args!("job {} goes on: {}", s.job.short(), words::counts(&s.counts)));
    Ok(code::TIMEOUT)
}
