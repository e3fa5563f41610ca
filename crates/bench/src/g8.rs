//! G8: a large file for another node, beside `scp` and `sync`.

use crate::figures::{Samples, heading, line};
use crate::{Plan, pair};

pub(crate) async fn run(plan: &Plan) -> anyhow::Result<()> {
    heading("G8", "a large file on another node", "1.5 x the speed of `scp` and `sync`");
    if !pair::is_possible() {
        return Ok(());
    }
    let mib = plan.size(1024, 8);
    for (place, parent) in
        [("from disk to disk", std::env::temp_dir()), ("in memory", "/dev/shm".into())]
    {
        let (mut filch, mut scp) = (Samples::default(), Samples::default());
        for [ours, theirs] in pair::run(plan, include_str!("g8.sh"), &parent, mib)? {
            filch.add(ours / 1e3);
            scp.add(theirs / 1e3);
        }
        let (ours, theirs) = (filch.median(), scp.median());
        line(
            &format!("{mib} MiB {place}"),
            format!("{ours:.1} s; scp and sync {theirs:.1} s: {:.2} x", theirs / ours),
        );
    }
    Ok(())
}
