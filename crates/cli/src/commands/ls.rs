//! `filch ls`.

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use filch_api::JobState;

use crate::context::Context;
use crate::error::Error;
use crate::render::{text, words};

/// List the jobs of the cluster, the newest first
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  filch ls
  filch ls --state active
  filch ls --json | jq -r .job")]
pub(crate) struct LsArgs {
    /// Only jobs in this state
    #[arg(long, value_parser = PossibleValuesParser::new(["active", "succeeded", "failed", "cancelled"])
        .try_map(|word| serde_json::from_value::<JobState>(word.into())))]
    state: Option<JobState>,
    /// Maximum number of jobs
    #[arg(short = 'n', long, value_name = "N", default_value_t = 50)]
    limit: u32,
    /// List each call of a program, not all of them as one job
    #[arg(long)]
    calls: bool,
}

pub(crate) async fn run(args: LsArgs, cx: &mut Context) -> Result<u8, Error> {
    let jobs = cx.client.jobs(Some(args.limit), args.state, args.calls).await?;
    let id = |job| if args.calls { super::call_id(job) } else { job.short() };
    cx.print_all(&jobs.jobs, |jobs| text::jobs_by(jobs, &id))?;
    if jobs.jobs.is_empty() && !jobs.away.is_empty() {
        let away = words::names(&jobs.away);
        cx.warn(format_args!(
            "{away} did not answer: jobs that only they keep are not in this list"
        ));
    }
    if jobs.more {
        cx.say("there are more jobs; use -n to show them");
    }
    if let Some(text) = words::removed(&jobs.removed) {
        cx.say(text);
    }
    Ok(0)
}
