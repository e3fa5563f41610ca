//! G4: tasks of 20 ms on two slots, as the ideal time divided by the measured time.

use std::process::Command;

use filch_client::JobBuilder;

use crate::figures::{Samples, heading, line, timed};
use crate::rig::Rig;
use crate::{Plan, procs};

pub(crate) async fn run(plan: &Plan) -> anyhow::Result<()> {
    heading("G4", "200 tasks of 20 ms on 2 slots: share of ideal", ">= 98 %");
    let n = plan.size(200, 20);
    let ideal = f64::from(n) * 0.02 / 2.0;
    let rig = Rig::start(plan, &[2]).await?;
    let [mut command, mut function, mut xargs] = <[Samples; 3]>::default();
    for _ in 0..plan.rounds() {
        command.add(rig.run(JobBuilder::command(["sleep", "0.02"]), n).await?);
        function.add(rig.run(JobBuilder::function("sleep", ["20ms"]), n).await?);
        if procs::which("xargs").is_some() {
            xargs.add(timed(|| {
                procs::feed(Command::new("xargs").args(["-P2", "-I{}", "sleep", "0.02"]), n)
            })?);
        }
    }
    let share = |s: &Samples| format!("{:.1} %", 100.0 * ideal / s.median());
    if xargs.len() > 0 {
        line("xargs -P2 -n1 sleep 0.02", share(&xargs));
    }
    line("filch, command `sleep 0.02`", share(&command));
    line("filch, function `sleep`", share(&function));
    Ok(())
}
