//! `filch fetch`.

use std::path::PathBuf;

use clap::Args;
use filch_api::{Delivery, FetchLine, JobDetail};
use filch_client::{ClientError, Lines};
use filch_types::JobId;

use super::{find, warn_not_final, warn_of_fault};
use crate::context::Context;
use crate::error::Error;
use crate::follow::{code, unwritten};
use crate::render::{text, words};
use crate::submit::delivery_dir;

/// Number of beats, a second apart, after which the node has found the keepers of a job that runs.
const STEADY: u64 = 5;

/// Write a job's output files into a directory
///
/// Works on every node. Waits until the job ends, unless --now is given. Replaces existing files, but not
/// those that have changed here since the job was submitted: the file of the job gets a name beside them.
/// In the job's own directory, files that its tasks have removed go, too. In any other one, and on other
/// machines, it replaces only what filch has written.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  filch fetch 1a2b3c4d
  filch fetch 1a2b3c4d results/
  filch fetch --now 1a2b3c4d             # files so far of a running job")]
pub(crate) struct FetchArgs {
    /// Id of the job, or its first 4 or more digits
    job: String,
    /// Directory for the files [default: the working directory, or the job's own one if that is below it]
    #[arg(value_parser = crate::usage::plain_path)]
    dir: Option<PathBuf>,
    /// Write the files that exist now; do not wait for the job to end
    #[arg(long)]
    now: bool,
    /// Write also the files that only later steps of the job need
    #[arg(long)]
    all: bool,
    /// Replace existing files in any case
    #[arg(long)]
    force: bool,
}

impl FetchArgs {
    /// Returns the options that write named data.
    pub(super) fn data(job: JobId, dir: Option<PathBuf>, force: bool) -> Self {
        Self { job: job.to_string(), dir, now: true, all: true, force }
    }
}

/// Says which tasks have made no files, and where further files are: in the cluster if only later steps need them, or in an earlier job of
/// which this one is a part or has repeated some tasks.
async fn say_more(cx: &Context, detail: JobDetail, all: bool, none: bool) {
    let (job, counts) = (detail.summary.job.short(), detail.summary.counts);
    for (count, how) in [(counts.failed, "failed"), (counts.cancelled, "cancelled")] {
        // Named data are the input of their job.
        if count > 0 && detail.summary.data.is_none() {
            cx.warn(format_args!(
                "filch: {count} of {} {how}: their files may be missing here, or be older ones; `filch show {job} --tasks` lists them",
                words::count(counts.total, "task")
            ));
        }
    }
    let Some(spec) = detail.spec else { return };
    if none && !all && spec.steps.iter().any(|g| g.internal && !g.outputs.is_empty()) {
        cx.say(format_args!(
            "its files are for later steps and stay in the cluster: `filch fetch --all {job}` writes them"
        ));
    }
    let Some(first) = spec.limits.and_then(|limits| limits.with) else { return };
    if cx.client.job(&first.to_string()).await.is_ok() {
        let (first, option) = (first.short(), if all { " --all" } else { "" });
        cx.say(format_args!(
            "job {job} ran only a part of the tasks; the files of others are in job {first}: `filch fetch{option} {first}`"
        ));
    }
}

/// Returns the directory for the files of a job if none is named. Those that `--output-dir` has kept apart must not replace the inputs here.
async fn usual_dir(cx: &Context, job: JobId) -> Result<String, Error> {
    let here = delivery_dir(None)?;
    let detail = cx.client.impatient().job(&job.to_string()).await;
    let own = detail.ok().and_then(|job| job.delivery).map(|delivery| PathBuf::from(delivery.dir));
    match own.filter(|own| own.starts_with(&here)) {
        Some(own) => delivery_dir(Some(&own)),
        None => Ok(here),
    }
}

pub(crate) async fn run(args: FetchArgs, cx: &mut Context) -> Result<u8, Error> {
    let job = find(cx, &args.job).await?;
    let dir = match &args.dir {
        Some(dir) => delivery_dir(Some(dir))?,
        None => usual_dir(cx, job).await?,
    };
    let had_files = std::fs::read_dir(&dir).is_ok_and(|mut all| all.next().is_some());
    let (client, dir) = (&cx.client, dir.as_ref());
    // What is written already stays when the request is repeated.
    let fetch = || async {
        let (lines, mut beats) = (client.fetch(job, dir, args.now, args.all, args.force).await?, 0);
        match written(cx, job, lines, &mut beats).await {
            // All was well for a while, so this is a new absence, with a time limit of its own.
            Err(e) if beats > STEADY && e.may_pass() => Ok(None),
            done => done.map(Some),
        }
    };
    let delivery = loop {
        if let Some(delivery) = client.persist(fetch).await? {
            break delivery;
        }
    };
    unwritten(job, &delivery, args.all).iter().for_each(|line| cx.warn(line));
    cx.print(&delivery, text::fetched)?;
    if let Ok(detail) = cx.client.job(&job.to_string()).await {
        // Of the directory of the submit, that has said it.
        let is_other = detail.delivery.as_ref().is_none_or(|first| first.dir != delivery.dir);
        if had_files && is_other && delivery.files > 0 && detail.summary.data.is_none() {
            cx.say("filch: the directory was not empty: older files stay beside those of this job");
        }
        say_more(cx, detail, args.all, delivery.files + delivery.failed == 0).await;
    }
    warn_of_fault(cx, job).await;
    warn_not_final(cx, job).await;
    super::warn_of_parts(cx, &[&args.job]).await;
    Ok(if delivery.failed > 0 { code::INFRASTRUCTURE } else { 0 })
}

/// Waits until all files are written. Counts the `beats` that say that the job still runs.
pub(super) async fn written(
    cx: &Context,
    job: JobId,
    mut lines: Lines<FetchLine>,
    beats: &mut u64,
) -> Result<Delivery, ClientError> {
    loop {
        match lines.next().await? {
            Some(FetchLine::Progress(_)) => {}
            Some(FetchLine::Waiting(counts)) => {
                *beats += 1;
                if *beats == 1 {
                    let open = counts.waiting.saturating_add(counts.running);
                    let text = "tasks have not ended yet; waiting for them (--now writes the files so far)";
                    cx.say(format_args!("{open} of {} {text}", counts.total));
                    warn_of_fault(cx, job).await;
                }
            }
            Some(FetchLine::Done(delivery)) => return Ok(delivery),
            Some(FetchLine::Problem(problem)) => return Err(problem.into()),
            None => return Err(ClientError::Lost("before all files were written".into())),
        }
    }
}
