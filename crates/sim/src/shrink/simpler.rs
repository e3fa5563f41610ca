//! Single changes that make a run smaller or simpler.

use std::collections::BTreeSet;

use filch_core::Timing;
use filch_types::Resources;

use crate::fault::{Class, Fault, Planned};
use crate::options::{
    DiskOptions, Duration, JobPlan, Leaves, LinkOptions, NodeOptions, Options, Profile, StepPlan,
    Work,
};

/// The shortest duration of a fault: longer than a request, shorter than a lease.
const SHORT_US: u64 = 50_000;
/// Earliest time of a job in fault-free runs, whose exact counts need connected nodes.
const MET_US: u64 = 2_000_000;

/// Returns whether options are still meaningful: without a working node, for example, no job would
/// ever end.
pub(super) fn sound(o: &Options) -> bool {
    let works = o.nodes.iter().any(|n| n.able && n.slots > 0);
    let met = o.profile != Profile::FaultFree || o.jobs.iter().all(|j| j.at >= MET_US);
    works && met && o.check().is_ok()
}

/// Returns the classes of the planned faults.
pub(super) fn classes(o: &Options) -> BTreeSet<Class> {
    o.faults.iter().map(|p| p.fault.class()).collect()
}

/// Leaves out a node. Its jobs are submitted to the first remaining one.
pub(super) fn without_node(o: &mut Options, gone: usize) {
    if gone >= o.nodes.len() {
        return;
    }
    o.nodes.remove(gone);
    let moved = |n: usize| if n == gone { None } else { Some(n - usize::from(n > gone)) };
    o.faults.retain_mut(|p| renumber(&mut p.fault, &moved));
    for job in &mut o.jobs {
        job.node = moved(job.node).unwrap_or(0);
        job.then.iter_mut().for_each(|(_, node, _)| *node = moved(*node).unwrap_or(0));
    }
}

/// Renumbers the nodes of a fault. Returns false if the fault needs the removed node.
fn renumber(fault: &mut Fault, moved: &impl Fn(usize) -> Option<usize>) -> bool {
    let set = |n: &mut usize| {
        moved(*n).is_some_and(|m| {
            *n = m;
            true
        })
    };
    if let Some(node) = fault.node_mut() {
        return set(node);
    }
    match fault {
        Fault::Clog { a, b, .. } => set(a) && set(b),
        Fault::Cut { side, from, .. } => {
            let all_others = from.is_empty();
            for half in [&mut *side, &mut *from] {
                *half = half.iter().filter_map(|n| moved(*n)).collect();
            }
            !side.is_empty() && from.is_empty() == all_others
        }
        _ => true,
    }
}

/// Leaves out a step of a job that has others.
pub(super) fn without_step(job: &mut JobPlan, gone: usize) {
    if job.steps.len() < 2 || gone >= job.steps.len() {
        return;
    }
    job.steps.remove(gone);
    for step in &mut job.steps {
        step.needs.retain(|(on, _)| usize::from(*on) != gone);
        step.needs
            .iter_mut()
            .filter(|(on, _)| usize::from(*on) > gone)
            .for_each(|(on, _)| *on -= 1);
    }
}

/// Moves all plans forward by `by` microseconds.
pub(super) fn shift(o: &mut Options, by: u64) {
    o.jobs.iter_mut().for_each(|j| j.at = j.at.saturating_sub(by));
    o.faults.iter_mut().for_each(|p| p.at = p.at.saturating_sub(by));
    o.faults_until = o.faults_until.saturating_sub(by);
}

/// Simplifications of the whole run.
pub(super) const PLAIN: [fn(&mut Options); 20] = [
    |o| (o.link, o.disk) = (LinkOptions::default(), DiskOptions::default()),
    |o| o.link = LinkOptions::default(),
    |o| (o.link.spike_ppm, o.link.spike_us) = (0, 0),
    |o| o.link.loss_ppm = 0,
    |o| o.link.dup_ppm = 0,
    |o| o.link.unreachable_ppm = 0,
    |o| o.link.gossip_loss_ppm = 0,
    |o| o.link.gossip_us = LinkOptions::default().gossip_us,
    |o| o.link.dial_us = LinkOptions::default().dial_us,
    |o| o.link.jitter_us = LinkOptions::default().jitter_us,
    |o| {
        (o.link.near_us, o.link.far_us) =
            (LinkOptions::default().near_us, LinkOptions::default().far_us)
    },
    |o| o.disk = DiskOptions { image_us: o.disk.image_us, ..DiskOptions::default() },
    |o| o.disk.image_us = 0,
    |o| o.disk.independent = false,
    |o| o.disk.torn = false,
    |o| o.timing = Timing::default(),
    |o| o.bounce_ppm = 0,
    |o| o.core_extra = usize::MAX,
    |o| o.in_order = true,
    |o| {
        o.nodes
            .iter_mut()
            .for_each(|n| *n = NodeOptions { machine: n.machine, ..NodeOptions::default() })
    },
];

/// Simplifications of one node.
pub(super) const PLAIN_NODE: [fn(&mut NodeOptions); 4] = [
    |n| (n.clock_ppm, n.clock_us) = (0, NodeOptions::default().clock_us),
    |n| n.start_us = 0,
    |n| n.slots = n.slots.min(1),
    |n| n.able = true,
];

/// Simplifications of one job.
pub(super) const PLAIN_JOB: [fn(&mut JobPlan); 13] = [
    |j| j.work = Work { takes: Duration::Fixed(mean(&j.work.takes)), ..Work::default() },
    |j| j.steps = vec![StepPlan { tasks: j.total(), ..StepPlan::default() }],
    |j| j.steps.iter_mut().for_each(|g| g.needs.clear()),
    |j| j.steps.iter_mut().for_each(|g| g.inputs.clear()),
    |j| j.steps.iter_mut().for_each(|g| g.item_bytes = None),
    |j| j.steps.iter_mut().for_each(|g| g.retries = 0),
    |j| j.steps.iter_mut().for_each(|g| g.resources = Resources::default()),
    |j| j.work.takes = Duration::Fixed(mean(&j.work.takes)),
    |j| (j.work.straggle_ppm, j.work.straggle) = (0, 1),
    |j| (j.work.broken_ppm, j.work.flaky_ppm) = (0, 0),
    |j| j.work.poison = None,
    |j| (j.work.leaves, j.work.varies) = (Leaves::Nothing, false),
    |j| (j.copies, j.attended) = (None, false),
];

/// Simplifications of one fault, repeated while they help.
pub(super) const PLAIN_FAULT: [fn(&mut Planned); 2] = [
    |p| {
        if let Some(us) = p.fault.time_mut().filter(|us| **us > SHORT_US) {
            *us /= 2;
        }
    },
    |p| match &mut p.fault {
        Fault::Crash { power, .. } => *power = false,
        Fault::Pause { suspend, .. } => *suspend = false,
        Fault::Cut { one_way, .. } => *one_way = false,
        _ => {}
    },
];

fn mean(takes: &Duration) -> u64 {
    match *takes {
        Duration::Fixed(us) | Duration::Tail(us) => us,
        Duration::Uniform(lo, hi) => lo.midpoint(hi),
    }
}
