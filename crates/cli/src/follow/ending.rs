//! The end of a job for the command that waited: its exit code, and what is said of files that were not written.

use std::path::Path;

use filch_api::{Delivery, JobDetail, JobState};
use filch_types::JobId;
use filch_types::halt::Counted;
use filch_types::template::push_quoted;

use crate::render::words;

/// Exit codes.
pub(crate) mod code {
    pub(crate) const FAILED: u8 = 1;
    pub(crate) const CANCELLED: u8 = 3;
    pub(crate) const INFRASTRUCTURE: u8 = 4;
    pub(crate) const TIMEOUT: u8 = 124;
    pub(crate) const DETACHED: u8 = 130;
    pub(crate) const TERMINATED: u8 = 143;
    /// Codes of commands whose jobs have come to their end.
    pub(crate) const ENDED: [u8; 3] = [0, FAILED, INFRASTRUCTURE];
}

/// Advice about a directory in which several tasks made the same file.
const CLASHES: &str = "give the files of each task names of their own, for example with its number: `{#}` in the command, or $PARALLEL_SEQ";

/// Returns what to do if the node has lost its notes about the output files of a job with its data directory.
pub(crate) fn undelivered(job: JobId) -> String {
    let job = job.short();
    format!(
        "output files are missing: the node no longer knew that they go here; `filch fetch {job}` writes them"
    )
}

/// Returns which output files of a job were not written, and what to do about it.
pub(crate) fn not_written(job: JobId, d: &Delivery) -> Vec<String> {
    let mut lines = unwritten(job, d, false);
    lines.extend(still_missing(job, d));
    lines
}

/// Returns how many output files of a job are nowhere in its directory, also under no other name, and how to get them.
pub(crate) fn still_missing(job: JobId, d: &Delivery) -> Option<String> {
    // `unwritten` says what helps.
    let rest = if d.in_doubt { 0 } else { d.failed.saturating_sub(d.clashes + d.changed) };
    let (files, fetch) = (words::count(rest, "file"), fetch("", job, d));
    (rest > 0).then(|| format!("{files} could not be written; try again with `{fetch}`"))
}

/// Returns which output files of a job were not written, and what to do about those that will not be
/// written the next time, either. `all` is true if those for later steps were wanted, too.
pub(crate) fn unwritten(job: JobId, d: &Delivery, all: bool) -> Vec<String> {
    let mut lines: Vec<String> =
        d.problems.iter().map(|p| format!("not written: {}", words::one_line(p))).collect();
    let elsewhere = || {
        format!(
            "check that disk; `filch fetch {} DIR` writes the files into another directory",
            job.short()
        )
    };
    lines.extend(d.in_doubt.then(elsewhere));
    lines.extend((d.clashes > 0).then(|| CLASHES.to_owned()));
    let options = if all { "--force --all " } else { "--force " };
    let others = match d.failed > d.clashes + d.changed {
        true => ", also hidden ones that are refused without it",
        false => "",
    };
    let take = || {
        format!(
            "`{}` replaces the files that are here by those of the job{others}: use it only if you trust the nodes of the job, and need none of those files",
            fetch(options, job, d)
        )
    };
    lines.extend((d.changed > 0).then(take));
    lines
}

/// Returns the command that writes the output files of a job again.
fn fetch(options: &str, job: JobId, d: &Delivery) -> String {
    let mut line = format!("filch fetch {options}{}", job.short());
    if std::env::current_dir().is_ok_and(|here| here != Path::new(&d.dir)) {
        line.push(' ');
        push_quoted(&mut line, &d.dir);
    }
    line
}

/// Reason why a job is cancelled although nobody cancelled it.
pub(crate) const HALTED: &str = "--halt has ended the job";

/// Returns the exit code if `--halt` has ended the job.
pub(crate) fn halted(job: &JobDetail) -> Option<u8> {
    let (state, c) = (job.summary.state, &job.summary.counts);
    let halt = job.spec.as_ref()?.limits.as_ref()?.halt?;
    // The success that was sought may be that of the last task.
    let is_found = state == JobState::Failed && halt.what == Counted::Succeeded;
    let ended =
        (state == JobState::Cancelled || is_found) && halt.reached(c.failed, c.succeeded, c.total);
    let failed = halt.what == Counted::Failed || halt.what == Counted::Any && c.failed > 0;
    ended.then(|| {
        exit(if failed { JobState::Failed } else { JobState::Succeeded }, job.delivery.as_ref())
    })
}

/// Returns the exit code of a command that finds a job ended.
pub(crate) fn outcome(job: &JobDetail) -> u8 {
    halted(job).unwrap_or_else(|| exit(job.summary.state, job.delivery.as_ref()))
}

/// Returns the exit code of a command that has waited for the end of a job.
pub(super) fn exit(state: JobState, delivery: Option<&Delivery>) -> u8 {
    match state {
        JobState::Failed => code::FAILED,
        JobState::Cancelled | JobState::Deleted => code::CANCELLED,
        JobState::Succeeded | JobState::Active => {
            if delivery.is_some_and(|d| d.failed > 0) {
                code::INFRASTRUCTURE
            } else {
                0
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hint_for_force_always_asks_for_trust() {
        for failed in [1, 2] {
            let d = Delivery { failed, changed: 1, ..Delivery::default() };
            let hint = unwritten(JobId([1; 32]), &d, false).pop().unwrap();
            assert!(hint.contains("--force") && hint.contains("only if you trust"), "{hint}");
            assert_eq!(hint.contains("hidden"), failed == 2);
        }
    }

    #[test]
    fn exit_codes() {
        let lost = Delivery { failed: 1, ..Delivery::default() };
        for (state, delivery, want) in [
            (JobState::Succeeded, None, 0),
            (JobState::Succeeded, Some(&lost), 4),
            (JobState::Failed, Some(&lost), 1),
            (JobState::Cancelled, None, 3),
        ] {
            assert_eq!(exit(state, delivery), want);
        }
    }
}
