//! `--dry-run`: prints the commands that would run.

use std::io::{self, Write};

use filch_client::{Plan, PlannedTask, StepsPlan};
use filch_types::manifest::{Edge, EdgeKind};
use filch_types::text;
use serde_json::json;

use super::PlanError;
use crate::context::Context;
use crate::error::Error;
use crate::render;
use crate::render::words::{count, visible_json};

/// Number of tasks that are shown of each step of a job file.
const SHOWN: u32 = 3;

/// Prints a plan; `is_file` is true for that of a job file.
pub(crate) fn preview(cx: &Context, plan: &StepsPlan, is_file: bool) -> Result<u8, Error> {
    let mut out = io::BufWriter::new(io::stdout().lock());
    render::stdout(write(plan, is_file, cx.json, &mut out)?.and_then(|()| out.flush()))?;
    let tasks = count(plan.steps().iter().map(|step| u64::from(step.count())).sum(), "task");
    let steps = is_file.then(|| format!(" in {}", count(plan.steps().len() as u64, "step")));
    cx.say(format_args!("{tasks}{}; nothing was sent", steps.unwrap_or_default()));
    Ok(0)
}

/// Writes the command of every task, of the first ones for a job file, or as JSON all details of all tasks.
pub(crate) fn write(
    plan: &StepsPlan,
    is_file: bool,
    as_json: bool,
    out: &mut dyn Write,
) -> Result<io::Result<()>, PlanError> {
    let name = |need: &Edge| plan.steps()[usize::from(need.step)].step().name.as_str();
    let mut written = Ok(());
    for tasks in plan.steps() {
        let needs: Vec<&str> = tasks.step().needs.iter().map(name).collect();
        tasks.each(&mut |task| {
            let is_last = is_file && !as_json && task.index == SHOWN;
            let indented = || task.line.trim_end().replace('\n', "\n    ");
            let line = match task.index {
                _ if as_json => {
                    visible_json(details(&task, is_file.then_some((&tasks.step().name, &needs))))
                }
                _ if !is_file => task.line.clone(),
                0 => format!("{}\n    {}", head(tasks, &needs), indented()),
                SHOWN => format!("    … and {} more", tasks.count() - SHOWN),
                _ => format!("    {}", indented()),
            };
            let line = line + "\n";
            // JSON is UTF-8, whatever bytes a value has.
            let bytes = if as_json { line.as_bytes().into() } else { text::to_bytes(&line) };
            written = out.write_all(&bytes);
            written.is_ok() && !is_last
        })?;
    }
    Ok(written)
}

/// Returns the first line of a step, which needs those with these names.
fn head(plan: &Plan, needs: &[&str]) -> String {
    let step = plan.step();
    let after = |(need, name): (&Edge, &&str)| match need.kind {
        EdgeKind::Elementwise => format!("each after its {name}"),
        EdgeKind::All => format!("after {name}"),
    };
    let waits = step.needs.iter().zip(needs).map(after).collect::<Vec<_>>().join(" and ");
    let comma = if waits.is_empty() { "" } else { ", " };
    let goes = if step.internal { "; its files stay in the cluster" } else { "" };
    format!("{}: {}{comma}{waits}{goes}", step.name, count(plan.count().into(), "task"))
}

fn details(task: &PlannedTask, step: Option<(&str, &[&str])>) -> String {
    let inputs = task.inputs.iter().map(|(from, to)| json!({"file": from, "path": to}));
    let mut all = json!({
        "task": task.index, "values": task.values, "argv": task.argv,
        "inputs": inputs.collect::<Vec<_>>(), "outputs": task.outputs,
    });
    if let Some((name, needs)) = step {
        (all["step"], all["needs"]) = (name.into(), needs.into());
    }
    all.to_string()
}
