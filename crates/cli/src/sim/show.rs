//! Shows a run as a table for people and as an object for programs.

use std::time::Duration;

use filch_sim::report::Check;
use filch_sim::timeline_text::{TimedLine, tell};
use filch_sim::{Report, Schedule, World};
use serde_json::{Map, Value, json};

use super::quantity::time;
use crate::error::Error;
use crate::render::words::{count, tame};
use crate::render::{self, table::table};

/// Maximum number of lines of a timeline.
pub(super) const LINES: usize = 60;
/// Maximum length of a line.
const WIDTH: usize = 200;

/// Parts of a run that are shown besides its report.
pub(super) struct Seen {
    trace: Vec<String>,
    pub(super) timeline: Option<Vec<TimedLine>>,
}

impl Seen {
    /// Begins to keep what is wanted.
    pub(super) fn begin(world: &mut World, trace: bool, timeline: bool) {
        if trace {
            world.trace_on();
        }
        if timeline {
            world.chronicle_on();
        }
    }

    pub(super) fn of(world: &World, timeline: bool) -> Self {
        let trace = world.trace().map(str::to_owned).collect();
        Self { trace, timeline: timeline.then(|| tell(world, LINES)) }
    }

    pub(super) fn trace(&self) -> String {
        self.trace.iter().flat_map(|line| [line, "\n"]).collect()
    }

    /// Prints the trace and the report as JSON, with more fields in front.
    pub(super) fn print(
        &self,
        report: &Report,
        mut front: Vec<(&'static str, Value)>,
    ) -> Result<(), Error> {
        self.trace.iter().try_for_each(|line| render::object(&json!({ "trace": line })))?;
        front.extend(self.timeline.as_ref().map(|timeline| ("timeline", json!(timeline))));
        let mut map: Map<String, Value> =
            front.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
        if let Ok(Value::Object(rest)) = serde_json::to_value(report) {
            map.extend(rest);
        }
        render::object(&map)
    }
}

/// Returns lines of `key  value`, with the keys in bold.
pub(super) fn facts(pairs: &[(&str, String)]) -> String {
    let wide = pairs.iter().map(|(key, _)| key.len()).max().unwrap_or(0);
    pairs.iter().map(|(key, value)| format!("  \x1b[1m{key:wide$}\x1b[0m  {value}\n")).collect()
}

pub(super) fn percent(share: f64) -> String {
    format!("{:.1} %", share * 100.0)
}

pub(super) fn good(ok: bool, text: &str) -> String {
    format!("\x1b[{}m{text}\x1b[0m", if ok { "32" } else { "31;1" })
}

/// Returns a duration like `1.3 s`.
pub(super) fn wall(took: Duration) -> String {
    format!("{:.1} s", took.as_secs_f64())
}

pub(super) fn report(r: &Report, took: Duration) -> String {
    let mut out = checks(&r.checks);
    let rules = match &r.violation {
        None => format!("{} checked, none broken", r.rules.len()),
        Some(v) => good(false, &format!("BROKEN {v}")),
    };
    let jobs = match r.jobs.as_slice() {
        [one] => one.state.to_owned(),
        many => {
            let ended = many.iter().filter(|j| j.ended_us.is_some()).count();
            format!("{ended} of {} ended", many.len())
        }
    };
    let mut pairs = vec![
        ("rules", rules),
        ("cluster", format!("{}, {}", count(r.nodes as u64, "node"), count(r.slots, "slot"))),
        ("jobs", format!("{jobs}; {}, {} failed", count(r.tasks, "task"), r.failed)),
        (
            "executions",
            format!(
                "{}, {} of them again, {} lost with their node",
                r.executions, r.redone, r.lost
            ),
        ),
        ("moved", format!("{} stolen, {} taken back", count(r.stolen, "task"), r.reclaimed)),
        ("faults", faults(r)),
        ("messages", format!("{}, {:.2} a task", r.messages, r.messages_per_task)),
        (
            "slots",
            format!(
                "{} of their time went into results, {} into executions",
                percent(r.efficiency),
                percent(r.busy)
            ),
        ),
        ("took", format!("{} from the first submit to the end of the last job", time(r.took_us))),
        (
            "simulated",
            format!("{} in {}: {}", time(r.simulated_us), wall(took), count(r.events, "event")),
        ),
        ("digest", r.digest.clone()),
    ];
    if !r.refused.is_empty() {
        pairs.insert(
            3,
            (
                "refused",
                format!("submits, for a time or for good: {}", tame(&r.refused.join("; "), 400)),
            ),
        );
    }
    if let Some(open) = &r.unfinished {
        pairs.insert(0, ("unfinished", good(false, &tame(open, 400))));
    }
    out.push_str(&facts(&pairs));
    out
}

/// Returns the number of faults, and the reasons why others did not happen.
fn faults(r: &Report) -> String {
    if r.faults_skipped == 0 {
        return r.faults.to_string();
    }
    format!(
        "{}, and {} that could not take place: {}",
        r.faults,
        r.faults_skipped,
        tame(&r.skipped.join("; "), 400)
    )
}

/// Returns a table with expectations and results.
pub(super) fn checks(checks: &[Check]) -> String {
    if checks.is_empty() {
        return String::new();
    }
    let mut rows = vec![["", "EXPECTED", "", "GOT"].map(str::to_owned).to_vec()];
    for c in checks {
        let mark = if c.held { "  ok" } else { "  NOT" };
        rows.push(vec![mark.into(), c.what.clone(), c.wanted.clone(), c.got.clone()]);
    }
    // Colours are added last, because they would count for the width.
    table(&rows).replace("  NOT", &format!("  {}", good(false, "NOT"))) + "\n"
}

pub(super) fn timeline(lines: &[TimedLine]) -> String {
    lines
        .iter()
        .map(|l| format!("{:>12.3} s  {}\n", l.at_us as f64 / 1e6, tame(&l.what, WIDTH)))
        .collect()
}

/// Returns the options of a run that differ from those of a calm LAN.
pub(super) fn drawn(schedule: &Schedule, shrunk: bool) -> String {
    let what = if shrunk { "what remains of it" } else { "what was drawn" };
    let lines = schedule.to_text().lines().map(|l| format!("    {l}\n")).collect::<String>();
    format!("  {what}, where it differs from a calm LAN:\n{lines}")
}
