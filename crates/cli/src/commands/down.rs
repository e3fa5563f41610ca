//! `filch down`.

use std::time::Duration;

use clap::Args;
use filch_api::{JobState, JobSummary, Role};
use filch_client::ClientError;
use tokio::time::{Instant, sleep};

use crate::context::Context;
use crate::error::Error;
use crate::find_node;
use crate::render::words;

/// Time that the node may take to end after the grace period.
const HAND_OVER: Duration = Duration::from_secs(60);
/// Time between two checks.
const LOOK: Duration = Duration::from_millis(20);

/// Shut down the node on this machine
///
/// The node takes no new tasks and returns those that have not started. Running tasks can go on
/// until the grace period ends. The node then hands over its results. If the node is shutting down
/// already, the command waits for it; --grace then counts from now.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  filch down
  filch down --grace 0s                 # end running tasks now; other nodes run them again")]
pub(crate) struct DownArgs {
    /// Time for running tasks to end [default: the node's setting, 10s]
    #[arg(long, value_name = "TIME", value_parser = crate::usage::time)]
    grace: Option<Duration>,
}

pub(crate) async fn run(args: DownArgs, cx: &mut Context) -> Result<u8, Error> {
    let grace_ms = args.grace.map(|g| u64::try_from(g.as_millis()).unwrap_or(u64::MAX));
    let alone = kept_here_only(cx).await;
    let process = cx.client.process().await;
    let answer = cx.client.down(grace_ms).await?;
    if !alone.is_empty() {
        cx.warn(format_args!(
            "only this node keeps {alone}: its tasks wait until the node is back"
        ));
    }
    if answer.running > 0 {
        cx.say(format_args!("waiting for {} to end", words::count(answer.running, "task")));
    }
    let patience = args.grace.unwrap_or(Duration::from_secs(3600)).saturating_add(HAND_OVER);
    let until = Instant::now() + patience;
    while !has_ended(cx, answer.pid, process == Some(answer.pid)).await {
        if Instant::now() > until {
            return Err(Error::failed(
                format!(
                    "the node (process {}) has not ended after {}",
                    answer.pid,
                    words::span(patience.as_secs() * 1000)
                ),
                "a later `filch down --grace` may have given its tasks more time, else its log says what it waits for; `kill` ends it, and accepted jobs are not lost",
            ));
        }
        sleep(LOOK).await;
    }
    cx.print(&answer, |a| format!("{} is down\n", a.node.short()))?;
    Ok(0)
}

/// Returns the active jobs that stop with this node, though there are others; empty if none does.
async fn kept_here_only(cx: &Context) -> String {
    let Ok(nodes) = cx.client.nodes().await else { return String::new() };
    if !nodes.nodes.iter().any(|n| n.alive && !n.draining && !n.this) {
        return String::new();
    }
    let Ok(list) = cx.client.jobs(None, Some(JobState::Active), false).await else {
        return String::new();
    };
    // A replica hears late of the other copies.
    let has_owner = |job: &JobSummary| nodes.nodes.iter().any(|n| n.alive && n.id == job.owner.id);
    let here = |job: &&JobSummary| {
        let is_keeper = job.role == Role::Owner || job.role == Role::Replica && !has_owner(job);
        is_keeper && job.copies <= 1 && (job.counts.waiting > 0 || job.counts.running > 0)
    };
    let ids: Vec<String> = list.jobs.iter().filter(here).map(|job| job.job.short()).collect();
    match &ids[..] {
        [] => String::new(),
        [id] => format!("job {id}"),
        [first, ..] => format!("{} ({first}, …)", words::count(ids.len() as u64, "job")),
    }
}

fn alive(pid: u32) -> bool {
    let process = i32::try_from(pid).ok().and_then(rustix::process::Pid::from_raw);
    // A process that we must not signal exists, too. A zombie has ended.
    process.is_some_and(|it| rustix::process::test_kill_process(it) != Err(rustix::io::Errno::SRCH))
        && find_node::state(pid) != Some('Z')
}

/// Returns true if the node has ended. `seen` says that this process sees the one of the node under the
/// same id. If not, one of them is in a container, and the socket tells: the node leaves it last.
async fn has_ended(cx: &Context, pid: u32, seen: bool) -> bool {
    if seen && !alive(pid) {
        return true;
    }
    match cx.client.node().await {
        Ok(node) => node.pid != pid,
        Err(ClientError::NoNode { .. } | ClientError::Lost(_)) => !seen,
        Err(_) => false,
    }
}
