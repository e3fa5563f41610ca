//! `filch watch`.

use std::io::IsTerminal;
use std::time::Duration;

use clap::Args;
use filch_api::JobNow;
use filch_types::JobId;
use tokio::time::Instant;

use super::{check, find};
use crate::context::Context;
use crate::error::Error;
use crate::follow::outcome;
use crate::render::words::tame;
use crate::screen;

/// Time between two lines about the progress.
const PACE: Duration = Duration::from_secs(5);

/// Follow one job until it ends: progress, speed, failures, what runs where
///
/// In a pipe, prints a line every few seconds if there is news. `filch wait` prints the results instead, and
/// waits for output files.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  filch watch 1a2b3c4d
  filch watch 1a2b3c4d | tee progress.log")]
pub(crate) struct WatchArgs {
    /// Id of the job, or its first 4 or more digits
    job: String,
}

pub(crate) async fn run(args: WatchArgs, cx: &mut Context) -> Result<u8, Error> {
    check(&args.job)?;
    let job = find(cx, &args.job).await?;
    let detail = cx.client.job(&job.to_string()).await?;
    if detail.summary.state.is_over() {
        let code = outcome(&detail);
        tell(cx, &screen::now(detail.summary))?;
        return Ok(code);
    }
    if !cx.json && std::io::stdout().is_terminal() {
        return match screen::show(cx, Some(job)).await? {
            None => Ok(0),
            Some(now) => {
                tell(cx, &now)?;
                Ok(outcome(&cx.client.job(&job.to_string()).await?))
            }
        };
    }
    lines(cx, job).await
}

/// Prints a line now and then until the job ends.
async fn lines(cx: &Context, job: JobId) -> Result<u8, Error> {
    let mut from = cx.client.overview(true).await?;
    let (mut told, mut away): (Option<(Instant, _)>, bool) = (None, false);
    loop {
        let next = screen::following(cx, &mut from).await;
        let known = next.map(|next| next.jobs.into_iter().find(|j| j.summary.job == job));
        let now = match known {
            Some(None) => screen::look(cx, job).await?,
            Some(Some(now)) if !now.summary.state.is_over() => {
                screen::ended(cx, job).await.or(Some(now))
            }
            known => known.flatten(),
        };
        let Some(now) = now else {
            if !std::mem::replace(&mut away, true) {
                cx.say("no answer about the job; trying again");
            }
            continue;
        };
        away = false;
        let reason = now.waits.first().map(|wait| wait.reason.clone());
        let (over, news) = (now.summary.state.is_over(), (now.summary.counts.done(), reason));
        let due = told.as_ref().is_none_or(|(at, before)| at.elapsed() >= PACE && *before != news);
        if over || due {
            tell(cx, &now)?;
            told = Some((Instant::now(), news));
        }
        if over {
            return Ok(outcome(&cx.client.job(&job.to_string()).await?));
        }
    }
}

fn tell(cx: &Context, now: &JobNow) -> Result<(), Error> {
    let text =
        |now: &JobNow| format!("{}: {}\n", tame(&now.summary.name, 40), screen::progress(now));
    cx.print(now, text)
}
