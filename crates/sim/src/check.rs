//! Validation of options, so that a schedule written by hand is refused with a message and not with
//! a panic.

use filch_types::limits;
use filch_types::manifest::EdgeKind;
use serde::Serialize;
use serde_json::Value;

use crate::fault::{Fault, Planned};
use crate::options::{Duration, JobPlan, Leaves, Options, Work};

/// Maximum number of nodes.
pub const MAX_NODES: usize = 100_000;
/// Maximum of any time in the options, in microseconds: about 35 years.
pub const MAX_US: u64 = 1 << 50;
/// Minimum of the protocol's periods, in microseconds.
const LEAST_US: u64 = 1_000;
/// Maximum number of jobs, and of faults.
pub const MAX_PLANS: usize = 100_000;
/// Maximum mean time of a task, in microseconds: 12 days.
pub const MAX_TASK_US: u64 = 1 << 40;
/// Maximum factor by which a straggler takes longer.
pub const MAX_STRAGGLE: u32 = 100_000;
const MILLION: u64 = 1_000_000;

fn most<N: Copy + Ord + std::fmt::Display>(what: &str, is: N, limit: N) -> Result<(), String> {
    if is > limit { Err(format!("`{what}` is {is}, more than {limit}")) } else { Ok(()) }
}

/// Checks all times, periods and shares, which are known by their names.
pub(crate) fn units(options: &impl Serialize) -> Result<(), String> {
    named("", &serde_json::to_value(options).map_err(|e| e.to_string())?)
}

fn named(name: &str, value: &Value) -> Result<(), String> {
    let inner = |key: &str| if name.is_empty() { key.to_owned() } else { format!("{name}.{key}") };
    match value {
        Value::Object(all) => all.iter().try_for_each(|(key, v)| named(&inner(key), v)),
        Value::Array(all) => {
            all.iter().enumerate().try_for_each(|(n, v)| named(&inner(&n.to_string()), v))
        }
        Value::Number(number) => {
            let number = number.as_i64().map_or(u64::MAX, i64::unsigned_abs);
            let count = matches!(name, "timing.lifelines" | "timing.asks");
            let period = name.starts_with("timing.") && !count;
            if period && number < LEAST_US {
                return Err(format!("`{name}` is {number} us, less than {LEAST_US} us"));
            }
            if name.ends_with("ppm") {
                most(name, number, MILLION)
            } else if period || name.ends_with("_us") || name.ends_with("at") {
                most(name, number, MAX_US)
            } else {
                Ok(())
            }
        }
        _ => Ok(()),
    }
}

impl Options {
    /// Checks the options. The error names the field.
    pub fn check(&self) -> Result<(), String> {
        most("nodes (how many)", self.nodes.len(), MAX_NODES)?;
        if self.nodes.is_empty() {
            return Err("`nodes` is empty".into());
        }
        most("jobs (how many)", self.jobs.len(), MAX_PLANS)?;
        most("faults (how many)", self.faults.len(), MAX_PLANS)?;
        most("faults_until", self.faults_until, MAX_US)?;
        units(self)?;
        if self.link.blob_bytes_per_s == 0 {
            return Err("`link.blob_bytes_per_s` is 0".into());
        }
        if self.disk.group == 0 {
            return Err("`disk.group` is 0".into());
        }
        for (n, node) in self.nodes.iter().enumerate() {
            let at = |e| format!("node {n}: {e}");
            most("slots", node.slots, 1_024).map_err(at)?;
            most("speed_pct", node.speed_pct, 100_000).map_err(at)?;
            most("clock_ppm (without its sign)", node.clock_ppm.unsigned_abs(), 500_000)
                .map_err(at)?;
        }
        for (n, job) in self.jobs.iter().enumerate() {
            job.check(self.nodes.len()).map_err(|e| format!("job {n}: {e}"))?;
        }
        for (n, planned) in self.faults.iter().enumerate() {
            planned.check(self.nodes.len()).map_err(|e| format!("fault {n}: {e}"))?;
        }
        Ok(())
    }
}

impl JobPlan {
    pub(crate) fn check(&self, nodes: usize) -> Result<(), String> {
        node("node", self.node, nodes)?;
        if self.steps.is_empty() {
            return Err("`steps` is empty".into());
        }
        most("steps (how many)", self.steps.len(), limits::MAX_STEPS)?;
        for (g, step) in self.steps.iter().enumerate() {
            let at = |e: String| format!("step {g}: {e}");
            if step.tasks == 0 {
                return Err(at("`tasks` is 0".into()));
            }
            for &(on, kind) in &step.needs {
                let Some(before) = self.steps.get(usize::from(on)).filter(|_| usize::from(on) < g)
                else {
                    return Err(at(format!("`needs` names step {on}, which does not come first")));
                };
                if kind == EdgeKind::Elementwise && before.tasks != step.tasks {
                    return Err(at(format!(
                        "`needs` pairs {} tasks with {} of step {on}",
                        step.tasks, before.tasks
                    )));
                }
            }
        }
        for &(delay, who, _) in &self.then {
            most("then (delay)", delay, MAX_US)?;
            node("then (node)", who, nodes)?;
        }
        let tasks: u64 = self.steps.iter().map(|g| u64::from(g.tasks)).sum();
        most("steps (tasks in all)", tasks, u64::from(limits::MAX_TASKS))?;
        self.work.check()
    }
}

impl Work {
    fn check(&self) -> Result<(), String> {
        let w = self;
        let longest = match w.takes {
            Duration::Fixed(us) | Duration::Tail(us) => us,
            Duration::Uniform(lo, hi) if lo > hi => {
                return Err(format!("`work.takes` is from {lo} to {hi}"));
            }
            Duration::Uniform(_, hi) => hi,
        };
        most("work.takes", longest, MAX_TASK_US)?;
        most("work.straggle", w.straggle, MAX_STRAGGLE)?;
        most("work.unit_us", w.unit_us, MAX_TASK_US)?;
        if let Some(tree) = &w.tree {
            tree.parse::<filch_functions::Tree>().map_err(|e| format!("`work.tree`: {e}"))?;
        }
        match w.leaves {
            Leaves::Inline(n) => most("work.leaves", usize::from(n), limits::INLINE_OUTPUT),
            Leaves::Nothing | Leaves::Blob(_) => Ok(()),
        }
    }
}

impl Planned {
    pub(crate) fn check(&self, nodes: usize) -> Result<(), String> {
        if let Some(n) = self.fault.node() {
            node("node", n, nodes)?;
        }
        match &self.fault {
            Fault::Cut { side, from, .. } => {
                side.iter().chain(from).try_for_each(|n| node("side", *n, nodes))
            }
            Fault::Clog { a, b, .. } => {
                node("a", *a, nodes)?;
                node("b", *b, nodes)
            }
            _ => Ok(()),
        }
    }
}

fn node(what: &str, is: usize, nodes: usize) -> Result<(), String> {
    if is < nodes {
        Ok(())
    } else {
        Err(format!("`{what}` is {is}, the last node is {}", nodes.saturating_sub(1)))
    }
}
