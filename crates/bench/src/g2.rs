//! G2: the rate of no-op function tasks from one submitter through two node processes, with durable
//! results.

use filch_client::JobBuilder;

use crate::Plan;
use crate::figures::{Samples, heading, line};
use crate::rig::Rig;

pub(crate) async fn run(plan: &Plan) -> anyhow::Result<()> {
    heading(
        "G2",
        "no-op functions through two node processes, durable and returned",
        ">= 100,000/s; floor 30,000/s",
    );
    let n = plan.size(1_000_000, 5_000);
    let rig = Rig::start(plan, &[1, 1]).await?;
    let [mut time, mut shares] = <[Samples; 2]>::default();
    for _ in 0..plan.rounds() {
        let before = rig.counters().await?;
        time.add(rig.run(JobBuilder::function("noop", Vec::<String>::new()), n).await?);
        let after = rig.counters().await?;
        let by = after.iter().zip(&before).map(|(a, b)| a.finished - b.finished);
        shares.add(by.min().unwrap_or(0) as f64 / f64::from(n));
    }
    line("filch, submit to last result", format!("{:.0} tasks/s", f64::from(n) / time.median()));
    line("share of the node that did less", format!("{:.0} %", 100.0 * shares.median()));
    Ok(())
}
