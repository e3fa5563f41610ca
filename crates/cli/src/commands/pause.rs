//! `filch pause` and `filch resume`.

use std::time::Duration;

use clap::Args;
use filch_api::PauseRequest;

use crate::context::Context;
use crate::error::Error;
use crate::render::words;

/// Take no tasks on this machine for a while
///
/// The node keeps its jobs and results, and commands work as always. Tasks that run go on at lowest
/// priority; what has not started goes to other nodes.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  filch pause                           # until `filch resume`
  filch pause --for 2h
  filch pause --now                     # also end running tasks here; other nodes run them again")]
pub(crate) struct PauseArgs {
    /// Take tasks again after this time, e.g. 2h [default: after `filch resume`]
    #[arg(long = "for", value_name = "TIME", value_parser = crate::usage::time)]
    time: Option<Duration>,
    /// End running tasks, so that they run elsewhere
    #[arg(long)]
    now: bool,
}

/// Take tasks on this machine again after `filch pause`
#[derive(Debug, Args)]
pub(crate) struct ResumeArgs {}

pub(crate) async fn pause(args: PauseArgs, cx: &mut Context) -> Result<u8, Error> {
    let for_ms = args.time.map(|t| u64::try_from(t.as_millis()).unwrap_or(u64::MAX));
    let answer = cx.client.pause(&PauseRequest { for_ms, now: args.now }).await?;
    let until = match for_ms {
        _ if cx.client.node().await.is_ok_and(|node| node.draining) => {
            "anyway: its node is shutting down".into()
        }
        Some(ms) => format!("for {}", words::span(ms)),
        None => "until `filch resume`".into(),
    };
    cx.print(&answer, |a| {
        let rest = match a.running {
            0 => String::new(),
            n => format!("; {} to come to an end, at lowest priority", words::count(n, "task")),
        };
        format!("this machine takes no tasks {until}{rest}\n")
    })?;
    Ok(0)
}

pub(crate) async fn resume(_: ResumeArgs, cx: &mut Context) -> Result<u8, Error> {
    let answer = cx.client.resume().await?;
    let node = cx.client.node().await?;
    let when = match (node.slots, answer.waits_for_idle) {
        _ if node.draining => "no tasks all the same: its node is shutting down",
        (0, _) => "no tasks all the same: its node has no slots",
        (_, true) => "tasks when nobody uses it, as --when-idle says",
        (_, false) => "tasks again",
    };
    cx.print(&answer, |_| format!("this machine takes {when}\n"))?;
    Ok(0)
}
