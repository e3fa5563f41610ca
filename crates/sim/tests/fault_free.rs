//! Runs without faults, in which every task runs exactly once and everything ends.

use filch_sim::{JobPlan, Options, Profile, Sim, World};

use crate::common;

#[test]
fn work_spreads_over_the_cluster() {
    let mut sim = Sim::new(Options::calm(2, 4, 2));
    sim.run_until(2_000_000).unwrap();
    let job = sim.submit(JobPlan { at: 2_000_000, ..JobPlan::array(800, 50_000) });
    // 800 tasks of 50 ms on 8 slots take 5 s. Leases must add no more than a few heartbeats to
    // that.
    sim.run_until(10_000_000).unwrap();
    assert_eq!(sim.job(job).unwrap().counts.finals, 800);
    // The other copies learn the results by anti-entropy.
    sim.run_until_done(60_000_000).unwrap();
}

#[test]
fn drawn_runs() {
    let runs = common::sweep(Profile::FaultFree, 0, 50);
    assert!(runs.iter().map(|r| r.jobs).sum::<u64>() > 30, "jobs are really submitted");
}

#[test]
fn a_world_without_jobs_ends_at_once() {
    let mut world = World::new(Options::calm(3, 3, 1));
    assert!(world.run_until(10_000_000));
    assert!(world.outstanding().is_none());
}
