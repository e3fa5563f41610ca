//! `filch submit`.

use clap::Args;
use filch_api::{NodeRef, SubmitLine};
use filch_client::ClientError;
use filch_types::JobId;
use serde_json::json;

use super::job_args::JobArgs;
use super::planner::Planner;
use super::review::{Review, dry_run};
use crate::context::Context;
use crate::error::Error;
use crate::follow::Progress;
use crate::follow::capabilities;
use crate::job_file;
use crate::render::words::{self, tame};
use crate::stdin;
use crate::submit::{Pending, delivery_dir, is_dropped, submit};

/// Submit a job and return: prints its id when enough nodes have a copy
///
/// Takes the same options as `filch map`. Without values, the command is a single task. After
/// `accepted`, this machine can be switched off.
///
/// With the name of a job file, submits that: several steps in TOML or JSON that wait for each other
/// and use each other's files. See docs/job-files.md.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  job=$(filch submit -i {} -o 'out/{/}.gz' -- sh -c 'gzip -c \"$1\" > \"$2\"' _ {in} {out} ::: big/*)
  filch wait $job
  filch submit --after $job -- ./mail-the-report.sh
  filch submit --copies 2 -- ./nightly.sh
  filch submit --dry-run pipeline.toml
  filch wait $(filch submit pipeline.toml)")]
pub(crate) struct SubmitArgs {
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(args: SubmitArgs, cx: &mut Context) -> Result<u8, Error> {
    if job_file::is_one(&args.job.words) {
        return file(args.job, cx).await;
    }
    detached(args.job, true, cx).await
}

/// Submits a job file.
async fn file(mut args: JobArgs, cx: &mut Context) -> Result<u8, Error> {
    let path = &*filch_types::text::to_path(args.words.first().map_or("", String::as_str));
    if !args.only_whole_job() {
        return Err(Error::usage(
            format!("{} says itself what its tasks are", path.display()),
            "beside a job file only these options count: --name --priority --jobs --halt --delay --copies --output-dir --after --dry-run; put the others into the file",
        ));
    }
    if !args.dry_run {
        args.task.slots = cx.slots().await?;
        args.task.ask(cx).await?;
    }
    let plan = job_file::load(path, &args.task)?;
    for (step, path) in &plan.renewed {
        cx.say(format_args!(
            "filch: `{path}` is here, perhaps from an earlier run, so the files of {step} come back, too"
        ));
    }
    if args.dry_run {
        return dry_run(cx, &plan, true);
    }
    Review::new(cx).check(plan.steps())?;
    let after = args.after(cx, plan.steps()).await?;
    delivery_dir(plan.output_dir())?;
    let pending = submit(cx, plan, after).await?.pending;
    accepted(pending, cx).await
}

/// Submits and waits for the copies only.
pub(crate) async fn detached(args: JobArgs, once: bool, cx: &mut Context) -> Result<u8, Error> {
    let mut planner = Planner::new(args, false, once)?.start(cx).await?;
    let stdin = if planner.is_single() { Some(stdin::refuse(cx).await?) } else { None };
    let Some((mut plan, _)) = planner.next().await? else {
        cx.say(planner.why_nothing());
        return Ok(0);
    };
    if planner.args.dry_run {
        return dry_run(cx, &plan.into(), false);
    }
    if let Some(stdin) = stdin.filter(|_| planner.args.task.options.is_command()) {
        plan.stdin(stdin);
    }
    let after = planner.args.after(cx, std::slice::from_ref(&plan)).await?;
    planner.args.task.check(cx, &plan, false).await?;
    let pending = submit(cx, plan, after).await?.pending;
    accepted(pending, cx).await
}

/// Waits for the copies and prints the id.
pub(crate) async fn accepted(pending: Pending, cx: &mut Context) -> Result<u8, Error> {
    let (job, holders) = copied(pending, cx).await?;
    cx.say(format_args!("accepted: {}", words::copies(&holders)));
    let answer = json!({ "job": job.to_string(), "holders": holders });
    cx.print(&answer, |_| format!("{job}\n"))?;
    if let Some(why) = capabilities::look_at_needs(cx, job).await {
        cx.warn(format_args!("filch: {why}"));
    }
    Ok(0)
}

/// Waits for the copies. Returns the nodes that have one.
async fn copied(pending: Pending, cx: &Context) -> Result<(JobId, Vec<NodeRef>), Error> {
    let first = pending.submission.job;
    cx.signals.watch(first, true)?;
    let copies = copies_of(pending, cx).await;
    // A second Ctrl-C may be on its way.
    cx.signals.decided().await;
    cx.signals.over(first);
    let job = first.short();
    Ok(copies.inspect_err(|error| match is_dropped(error) {
        true => cx.say(format_args!("job {job} is not accepted")),
        false => cx.warn(format_args!(
            "job {job} is not accepted, but may run all the same: look at `filch show {job}` before you submit again, which makes another job"
        )),
    })?)
}

/// Does the same, and leaves signals and a job that is not accepted to the caller.
pub(super) async fn copies_of(
    mut pending: Pending,
    cx: &Context,
) -> Result<(JobId, Vec<NodeRef>), ClientError> {
    let mut progress = Progress::copying(cx);
    let mut has_warned = false;
    loop {
        match pending.next().await {
            Ok(SubmitLine::Accepted { job, holders }) => {
                progress.finish();
                return Ok((job, holders));
            }
            Ok(SubmitLine::Copies { have, want, missing_bytes, eta_ms, lost_input, .. }) => {
                if let Some(why) = lost_input.filter(|_| !has_warned) {
                    progress.suspend(|| cx.warn(format_args!("filch: {}", tame(&why, 500))));
                    has_warned = true;
                }
                progress.copies(have, want, missing_bytes, eta_ms);
                progress.tell();
            }
            Ok(_) => {}
            Err(error) => {
                progress.finish();
                return Err(error);
            }
        }
    }
}
