//! `filch sim run`: runs scenario files.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use filch_sim::{Report, Scenario, World};
use serde_json::json;

use super::error::scenario;
use super::quantity::time;
use super::show::{self, Seen};
use super::voice::{self, Voice};
use super::{INTERRUPTED, pool, stop};
use crate::error::Error;
use crate::render::{self, table::table};

/// Run scenario files and check their expectations
///
/// A scenario is a TOML file with a cluster, its network and disks, jobs, faults and expectations.
/// See `simulations/` for examples; its README describes every key. Every run also checks all rules
/// of the protocol. The same seed gives the same run.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  filch sim run simulations/steal-storm.toml
  filch sim run simulations/*.toml                  # all, on all processors
  filch sim run simulations/partition-and-heal.toml --timeline
  filch sim run simulations/stragglers.toml --seed 7 --json | jq .efficiency

Exit codes: 0 as expected, 1 not as expected, 2 invalid file, 130 ended by
Ctrl-C")]
pub(super) struct RunArgs {
    /// Scenario files
    #[arg(required = true, value_name = "FILE", value_parser = crate::usage::plain_path)]
    files: Vec<PathBuf>,
    /// Seed of all random numbers [default: from the file, or 0]
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    seed: Option<u64>,
    /// Number of nodes, instead of `cluster.nodes`; groups of nodes are added to it. The
    /// expectations may not fit then
    #[arg(long, value_name = "N", allow_negative_numbers = true, value_parser = clap::value_parser!(u32).range(1..=20_000))]
    nodes: Option<u32>,
    /// Print every input and output of every node: the last 200,000 lines
    #[arg(long)]
    trace: bool,
    /// Print the main events
    #[arg(long)]
    timeline: bool,
}

/// Run that has ended or was interrupted.
struct Ran {
    place: usize,
    report: Report,
    took: Duration,
    interrupted: bool,
    seen: Seen,
}

pub(super) fn run(args: &RunArgs, voice: Voice) -> Result<u8, Error> {
    let scenarios = parse(args)?;
    let several = scenarios.len() > 1;
    let (mut progress, total) = (voice.progress(), several.then_some(scenarios.len() as u64));
    let mut all: Vec<Ran> = Vec::new();
    if several {
        let items = scenarios.iter().enumerate();
        pool::work(
            items,
            pool::processors(),
            |(n, s)| simulate(args, n, s, |_| ()),
            |done| {
                all.extend(done);
                voice::show(&mut progress, (all.len() as u64, total), || "scenarios".into());
            },
        );
        all.sort_by_key(|r| r.place);
    } else {
        for (n, s) in scenarios.iter().enumerate() {
            all.push(simulate(args, n, s, |w| voice::show(&mut progress, (0, total), || state(w))));
        }
    }
    progress.finish();
    let missing = scenarios.len() - all.len();
    for ran in &all {
        tell_one(args, &scenarios[ran.place], ran, several, voice)?;
    }
    if several && !voice.json {
        render::put(&overview(args, &all))?;
    }
    if missing > 0 {
        voice.say(format_args!("{missing} of {} files were not run", scenarios.len()));
    }
    let interrupted = missing > 0 || all.iter().any(|r| r.interrupted);
    // An interrupted run has not failed, unless it broke a rule.
    let failed = all
        .iter()
        .any(|r| if r.interrupted { r.report.violation.is_some() } else { !r.report.held() });
    Ok(if failed {
        1
    } else if interrupted {
        INTERRUPTED
    } else {
        0
    })
}

/// Reads all files before the first run begins.
fn parse(args: &RunArgs) -> Result<Vec<Scenario>, Error> {
    let nodes = args.nodes.map(|n| n as usize);
    args.files.iter().map(|path| scenario(path, args.seed, nodes)).collect()
}

fn simulate(
    args: &RunArgs,
    place: usize,
    scenario: &Scenario,
    mut look: impl FnMut(&World),
) -> Ran {
    let begun = Instant::now();
    let running = scenario.start(args.seed, args.nodes.map(|n| n as usize));
    let Ok(mut running) = running else {
        // These options were checked before.
        unreachable!("options are drawn the same way every time")
    };
    Seen::begin(&mut running.sim.world, args.trace, args.timeline);
    let mut interrupted = false;
    while running.advance() {
        look(&running.sim.world);
        interrupted = stop::stopped();
        if interrupted {
            break;
        }
    }
    let mut report = running.report();
    if interrupted {
        report.unfinished =
            Some(format!("ended by Ctrl-C after {} of virtual time", time(report.simulated_us)));
    }
    let seen = Seen::of(&running.sim.world, args.timeline);
    Ran { place, report, took: begun.elapsed(), interrupted, seen }
}

fn state(w: &World) -> String {
    let tasks: u64 = w.options.jobs.iter().map(|j| u64::from(j.total())).sum();
    let done = w.history.finished.min(tasks);
    format!(
        "{} of virtual time, {done} of {tasks} tasks, {} of {} faults",
        time(w.now),
        w.stats.faults,
        w.options.faults.len()
    )
}

/// Prints the results of one file. With several files, a successful one has only its row in the
/// overview.
fn tell_one(
    args: &RunArgs,
    scenario: &Scenario,
    ran: &Ran,
    several: bool,
    voice: Voice,
) -> Result<(), Error> {
    let path = &args.files[ran.place];
    let r = &ran.report;
    if voice.json {
        let front = vec![
            ("file", json!(path.display().to_string())),
            ("as_expected", json!(r.held())),
            ("interrupted", json!(ran.interrupted)),
            ("wall_ms", json!(ran.took.as_millis() as u64)),
        ];
        return ran.seen.print(r, front);
    }
    let mut text = ran.seen.trace();
    if !several || !r.held() || args.timeline {
        text.push_str(&format!(
            "\x1b[1m{}\x1b[0m, seed {}: {}\n",
            path.display(),
            r.seed,
            verdict(ran)
        ));
        if !several {
            text.extend(scenario.about().lines().map(|l| format!("  {l}\n")));
        }
        text.push('\n');
        text.extend(ran.seen.timeline.iter().map(|lines| show::timeline(lines) + "\n"));
        if !several || !r.held() {
            text.push_str(&show::report(r, ran.took));
            text.push_str(if several { "\n" } else { "" });
        }
    }
    render::put(&text)
}

fn verdict(ran: &Ran) -> String {
    match (ran.report.held(), ran.interrupted) {
        (_, true) => "ended by Ctrl-C".into(),
        (true, _) => show::good(true, "as expected"),
        (false, _) => show::good(false, "NOT as expected"),
    }
}

fn overview(args: &RunArgs, all: &[Ran]) -> String {
    let heads = [
        "SCENARIO",
        "AS EXPECTED",
        "TOOK",
        "TASKS",
        "AGAIN",
        "STOLEN",
        "FAULTS",
        "SLOTS USED",
        "MESSAGES/TASK",
        "REAL TIME",
    ];
    let mut rows = vec![heads.map(str::to_owned).to_vec()];
    for ran in all {
        let r = &ran.report;
        let held = r.checks.iter().filter(|c| c.held).count();
        let verdict = match (r.held(), ran.interrupted) {
            (_, true) => "ended".into(),
            (true, _) => format!("yes, {held} of {held}"),
            (false, _) if r.violation.is_some() => "NO, a rule broke".into(),
            (false, _) if r.unfinished.is_some() => "NO, not finished".into(),
            (false, _) => format!("NO, {held} of {}", r.checks.len()),
        };
        rows.push(vec![
            args.files[ran.place].display().to_string(),
            verdict,
            time(r.took_us),
            r.tasks.to_string(),
            r.redone.to_string(),
            r.stolen.to_string(),
            r.faults.to_string(),
            show::percent(r.efficiency),
            format!("{:.2}", r.messages_per_task),
            show::wall(ran.took),
        ]);
    }
    table(&rows)
}
