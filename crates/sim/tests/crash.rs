//! Runs in which nodes crash and come back with their disks. No accepted job and no acked result is
//! lost.

use filch_sim::options::{Leaves, StepPlan, Work};
use filch_sim::{DiskAfter, Fault, JobPlan, Options, Profile, Sim};
use filch_types::manifest::EdgeKind;

use crate::common;

const S: u64 = 1_000_000;

/// Three steps: the second gets the blobs of the first one by one, the third all of the second.
#[test]
fn what_tasks_leave_reaches_those_that_wait_for_it() {
    for seed in 0..20 {
        let mut sim = Sim::new(Options::calm(seed, 5, 2));
        let step = |tasks, needs| StepPlan { tasks, needs, retries: 2, ..StepPlan::default() };
        let each = vec![(0, EdgeKind::Elementwise)];
        let steps = vec![step(60, vec![]), step(60, each), step(4, vec![(1, EdgeKind::All)])];
        let plan = JobPlan::array(0, 150_000);
        let work = Work { leaves: Leaves::Blob(20_000), fed: true, ..plan.work.clone() };
        let job = sim.submit(JobPlan { at: S, steps, work, ..plan });
        for node in 0..5 {
            let disk = if node == 3 { DiskAfter::Wiped } else { DiskAfter::Kept };
            let crash = Fault::Crash { node, down_us: 2 * S, disk, power: node % 2 == 0 };
            sim.inject(2 * S + 2 * S * node as u64, crash);
        }
        sim.run_until_done(300 * S).unwrap();
        assert_eq!(sim.job(job).unwrap().counts.succeeded, 124, "seed {seed}");
    }
}

#[test]
fn a_job_that_is_over_is_found_by_who_has_forgotten_it_and_by_who_is_new() {
    let mut options = Options::calm(13, 6, 2);
    options.nodes[5].start_us = 30_000_000;
    let mut sim = Sim::new(options);
    let job = sim.submit(JobPlan { at: 1_000_000, ..JobPlan::array(50, 100_000) });
    sim.run_until(20_000_000).unwrap();
    let id = sim.id(job).unwrap();
    let keepers = &sim.world.history.accepted[&id].holders;
    let other = (0..5).find(|h| !keepers.contains(&sim.world.hosts[*h].id)).unwrap();
    let crash = Fault::Crash { node: other, down_us: S, disk: DiskAfter::Kept, power: false };
    sim.inject(20_000_000, crash);
    sim.run_until(40_000_000).unwrap();
    for node in [other, 5] {
        let knows = sim.world.hosts[node].node.as_ref().unwrap().job(id);
        assert!(knows.is_none(), "nobody tells n{node} of a job that is over");
    }
    sim.find_everything().unwrap();
    for node in [other, 5] {
        assert!(sim.world.hosts[node].node.as_ref().unwrap().job(id).is_some(), "n{node}");
    }
}

#[test]
fn drawn_runs() {
    let runs = common::sweep(Profile::Crash, 0, 50);
    assert!(runs.iter().map(|r| r.stats.faults).sum::<u64>() > 100, "nodes really crash");
}
