//! G10: the next version of a large file for a node that has the one before, beside rsync.

use crate::figures::{heading, line, note};
use crate::{Plan, pair, procs};

pub(crate) async fn run(plan: &Plan) -> anyhow::Result<()> {
    heading("G10", "the next version of a file with 1 % edited", "<= 3 % of the bytes");
    if procs::which("rsync").is_none() {
        note("  needs rsync");
    } else if pair::is_possible() {
        let mib = plan.size(1024, 16);
        let moved = |bytes: f64, ms: f64| {
            let share = 100.0 * bytes / f64::from(mib << 20);
            format!("{:.1} MB, {share:.2} % of {mib} MiB, in {:.1} s", bytes / 1e6, ms / 1e3)
        };
        for [ours, our_ms, theirs, their_ms] in
            pair::run(plan, include_str!("g10.sh"), &std::env::temp_dir(), mib)?
        {
            line("filch data put", moved(ours, our_ms));
            line("rsync", moved(theirs, their_ms));
        }
    }
    Ok(())
}
