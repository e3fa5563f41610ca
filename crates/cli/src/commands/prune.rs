//! `filch prune`.

use std::io::{BufRead, IsTerminal, Write};
use std::time::Duration;

use clap::Args;
use filch_api::{PruneList, Spared};

use crate::context::Context;
use crate::error::Error;
use crate::render::{self, text, words};

/// Remove finished jobs, to free disk space
///
/// Removes jobs that were submitted on this machine, succeeded, and whose results were fetched or
/// delivered, with all their data on all nodes. Jobs of removed machines count as this one's, and with --all
/// those that it keeps for a machine that had no room for them.
/// Delivered files stay. Nodes also remove jobs by
/// themselves 30 days after their end (`keep` in the configuration), and earlier if a disk is full.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  filch prune                           # shows what would go, and asks
  filch prune --older-than 2d --yes     # for a cron job
  filch prune --all --dry-run           # what would go with the jobs that somebody may still want?")]
pub(crate) struct PruneArgs {
    /// Only jobs that ended at least this long ago, e.g. 2d or 12h
    #[arg(long, value_name = "TIME", value_parser = crate::usage::time)]
    older_than: Option<Duration>,
    /// Also jobs that failed or were cancelled, and those whose results nobody has fetched
    #[arg(long)]
    all: bool,
    /// Show the jobs that would be removed, and remove nothing
    #[arg(short = 'n', long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

pub(crate) async fn run(args: PruneArgs, cx: &mut Context) -> Result<u8, Error> {
    let found = cx.client.prunable(args.older_than.unwrap_or_default(), args.all).await?;
    let bytes = words::bytes(found.jobs.iter().map(|job| job.bytes).sum());
    let jobs = words::count(found.jobs.len() as u64, "job");
    if args.dry_run || !args.yes {
        cx.print_all(&found.jobs, text::prunable)?;
    }
    if let Some(text) = spared(&found.spared) {
        cx.say(text);
    }
    if found.jobs.is_empty() {
        cx.say("nothing to remove");
        return Ok(0);
    }
    if args.dry_run {
        cx.say(format_args!("{jobs} would go, and free {bytes} here"));
        return Ok(0);
    }
    if !args.yes && !agreed(&format!("remove {jobs} everywhere, and free {bytes} here?"))? {
        cx.say("nothing was removed");
        return Ok(0);
    }
    remove(&found, cx).await?;
    cx.say(format_args!("removed {jobs}, {bytes}"));
    Ok(0)
}

/// Returns a text like `3 more jobs stay, as somebody may want them: 2 failed, …`.
fn spared(s: &Spared) -> Option<String> {
    let all = [
        (s.failed, "failed"),
        (s.cancelled, "cancelled"),
        (s.unfetched, "with results that nobody has fetched, or that a program may still use"),
        (s.retries, "with the retry of a job that stays"),
    ];
    let some = all.iter().filter(|(n, _)| *n > 0).map(|(n, why)| format!("{n} {why}"));
    let why = some.collect::<Vec<_>>().join(", ");
    let total = all.iter().map(|(n, _)| n).sum();
    let (jobs, verb) = (words::count(total, "more job"), if total == 1 { "stays" } else { "stay" });
    (total > 0).then(|| format!("{jobs} {verb} ({why}): --all removes such jobs, too"))
}

async fn remove(found: &PruneList, cx: &mut Context) -> Result<(), Error> {
    for job in &found.jobs {
        let answer = cx.client.delete(job.job).await?;
        if cx.json {
            render::object(&answer)?;
        }
    }
    Ok(())
}

/// Asks the user at the terminal.
fn agreed(question: &str) -> Result<bool, Error> {
    let stdin = std::io::stdin();
    if !stdin.is_terminal() {
        return Err(Error::usage(
            "stdin is not a terminal, so nobody can confirm",
            "add --yes to remove them, or --dry-run to see what would go",
        ));
    }
    write!(anstream::stderr(), "{question} [y/N] ")?;
    let mut answer = String::new();
    stdin.lock().read_line(&mut answer)?;
    Ok(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
}
