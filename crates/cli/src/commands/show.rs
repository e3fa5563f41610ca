//! `filch show`.

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use filch_api::{JobDetail, TaskState};
use filch_client::Values;

use super::{call_id, calls, find, split_call};
use crate::context::Context;
use crate::error::Error;
use crate::follow::capabilities;
use crate::render::{text, words};

/// Number of rows in one request.
const PAGE: u32 = 1000;
/// Number of failed tasks that are shown without `--tasks`.
const FAILED: u32 = 10;

/// Show a job, or its tasks
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  filch show 1a2b3c4d
  filch show 1a2b3c4d --tasks failed
  filch show 1a2b3c4d --tasks --json | jq .cause")]
pub(crate) struct ShowArgs {
    /// Id of the job, or its first 4 or more digits
    job: String,
    /// Show the tasks, all or those in this state
    #[arg(long, value_name = "STATE", num_args = 0..=1, default_missing_value = "all",
        value_parser = PossibleValuesParser::new(["all", "waiting", "running", "succeeded", "failed", "cancelled"])
            .map(|word| serde_json::from_value::<TaskState>(word.into()).ok()))]
    tasks: Option<ShownState>,
}

/// State of the tasks to show; `None` for all.
type ShownState = Option<TaskState>;

pub(crate) async fn run(args: ShowArgs, cx: &mut Context) -> Result<u8, Error> {
    if let (id, Some(task)) = split_call(&args.job) {
        let job = find(cx, id).await?;
        let values = load(cx, &cx.client.job(id).await?).await?;
        let page = cx.client.tasks(job, None, task, Some(1)).await?;
        return cx.print_all(&page.tasks, |page| text::tasks(page, &values, true)).map(|()| 0);
    }
    let calls = calls(&cx.client, &args.job).await?;
    if !calls.is_empty() {
        let Some(wanted) = args.tasks else {
            return cx.print_all(&calls, |calls| text::jobs_by(calls, &call_id)).map(|()| 0);
        };
        for call in &calls {
            if cx.client.tasks(call.job, wanted, 0, Some(1)).await?.tasks.is_empty() {
                continue;
            }
            cx.say(format_args!("{} {}", call_id(call.job), words::tame(&call.name, 60)));
            tasks(cx, &cx.client.job(&call.job.to_string()).await?, wanted).await?;
        }
        return Ok(0);
    }
    let detail = cx.client.job(&args.job).await?;
    let job = detail.summary.job;
    let failed = detail.summary.counts.failed;
    let Some(wanted) = args.tasks else {
        cx.print(&detail, text::job)?;
        if let Some(why) = capabilities::wanting(cx, &detail).await? {
            cx.say(format_args!("filch: {why}"));
        }
        // Most people want to see the failures next.
        if failed > 0 && !cx.json {
            let values = load(cx, &detail).await?;
            let page = cx.client.tasks(job, Some(TaskState::Failed), 0, Some(FAILED)).await?;
            cx.print_all(&page.tasks, |page| text::tasks(page, &values, true))?;
            if page.next.is_some() {
                cx.say(format_args!(
                    "more failed tasks: `filch show {} --tasks failed`",
                    job.short()
                ));
            }
        }
        return Ok(0);
    };
    tasks(cx, &detail, wanted).await?;
    Ok(0)
}

/// Prints the tasks of a job.
async fn tasks(cx: &Context, detail: &JobDetail, wanted: ShownState) -> Result<(), Error> {
    let values = if cx.json { Values::default() } else { load(cx, detail).await? };
    let mut from = 0;
    loop {
        let page = cx.client.tasks(detail.summary.job, wanted, from, Some(PAGE)).await?;
        cx.print_all(&page.tasks, |page| text::tasks(page, &values, from == 0))?;
        match page.next {
            Some(next) if next > from => from = next,
            _ => return Ok(()),
        }
    }
}

async fn load(cx: &Context, detail: &JobDetail) -> Result<Values, Error> {
    Ok(match &detail.spec {
        Some(spec) => Values::load(&cx.client, detail.summary.job, spec).await?,
        None => Values::default(),
    })
}
