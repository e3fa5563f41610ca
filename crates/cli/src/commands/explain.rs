//! `filch explain`.

use clap::Args;
use filch_api::{Explanation, WaitsFor};

use super::check;
use crate::context::Context;
use crate::error::Error;
use crate::render::words::{self, count};

/// Say why tasks of a job do not run
///
/// Counts the waiting tasks by what they wait for: a free slot, other tasks of the job, another job,
/// a node that can run them.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  filch explain 1a2b3c4d
  filch explain --json 1a2b3c4d | jq .waits")]
pub(crate) struct ExplainArgs {
    /// Id of the job, or its first 4 or more digits
    job: String,
}

pub(crate) async fn run(args: ExplainArgs, cx: &mut Context) -> Result<u8, Error> {
    check(&args.job)?;
    cx.print(&cx.client.explain(&args.job).await?, |found| text(found) + "\n")?;
    Ok(0)
}

/// Returns the reasons, and what nodes report, one a line.
fn text(e: &Explanation) -> String {
    let waits: Vec<String> =
        e.waits.iter().map(|w| format!("{} {}", w.tasks, words::waits_for(&w.reason))).collect();
    let first = if e.state.is_over() {
        format!("the job is over ({}): {}", e.state.word(), words::counts(&e.counts))
    } else if waits.is_empty() {
        format!("no task waits: {}", words::counts(&e.counts))
    } else {
        let verb = if e.counts.waiting == 1 { "waits" } else { "wait" };
        let tasks = count(e.counts.waiting, "task");
        // A slot is what tasks wait for if nothing else is known, and the next line knows more.
        let is_put_off = e.counts.running == 0
            && e.fault.as_ref().is_some_and(|fault| fault.limit.is_none())
            && e.waits.iter().all(|wait| wait.reason == WaitsFor::Slot { ahead: 0 });
        match is_put_off {
            true => format!("{tasks} {verb}"),
            false => format!("{tasks} {verb}: {}", waits.join(", ")),
        }
    };
    let mut lines = vec![first];
    lines.extend(e.fault.as_ref().map(words::fault));
    lines.extend(e.excluded.iter().map(|u| format!("no tasks for now on {}", words::excluded(u))));
    lines.extend(e.delay.as_ref().map(|d| format!("not final yet: {}", words::delay(d))));
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use filch_api::{Counts, JobState, Wait};

    use super::*;

    #[test]
    fn reasons_are_one_line() {
        let counts = Counts { total: 200, waiting: 118, running: 4, ..Counts::default() };
        let step = WaitsFor::Step { name: "index".into(), done: 8, total: 10 };
        let mut e = Explanation {
            job: Default::default(),
            state: JobState::Active,
            counts,
            waits: vec![
                Wait { tasks: 96, reason: WaitsFor::Slot { ahead: 3 } },
                Wait { tasks: 22, reason: step },
            ],
            fault: None,
            excluded: vec![],
            delay: None,
        };
        assert_eq!(
            text(&e),
            "118 tasks wait: 96 for a free slot (3 jobs ahead), 22 for \"index\" (80 % done)"
        );
        e.waits.clear();
        assert_eq!(text(&e), "no task waits: 4 running, 118 waiting");
    }
}
