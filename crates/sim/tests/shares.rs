//! Jobs share the cluster, whoever came first, and tasks run where there is room for them. Equal shares are a rule of the simulator: L10.

use filch_sim::{JobPlan, Options, Sim};
use filch_types::Resources;

const S: u64 = 1_000_000;

/// Returns a job that is submitted at this time to this node.
fn job(node: usize, at: u64, tasks: u32, task_us: u64) -> JobPlan {
    JobPlan { node, at, ..JobPlan::array(tasks, task_us) }
}

#[test]
fn a_short_job_behind_a_long_one_starts_at_once() {
    for (seed, nodes) in [(1, 1), (2, 2), (3, 5)] {
        let mut sim = Sim::new(Options::calm(seed, nodes, 2));
        let long = sim.submit(job(0, 2 * S, 20_000, 50_000));
        let short = sim.submit(job(nodes - 1, 8 * S, 5, 10_000));
        sim.run_until(10 * S).unwrap();
        assert_eq!(sim.job(short).unwrap().counts.succeeded, 5, "{nodes} nodes");
        let ended = sim.job(long).unwrap().counts.succeeded as usize;
        assert!(ended > nodes * 2 * 18 * 6, "the long one loses only what they take: {ended}");
    }
}

/// What a large task waits for may last for long: small ones go on meanwhile.
#[test]
fn a_task_that_waits_for_a_long_one_does_not_stop_its_node() {
    let mut sim = Sim::new(Options::calm(7, 1, 4));
    sim.submit(job(0, 2 * S, 1, 600 * S));
    let mut large = job(0, 3 * S, 1, S);
    large.steps[0].resources.cpus = 4;
    let large = sim.submit(large);
    let small = sim.submit(job(0, 4 * S, 9_000, 300_000));
    sim.run_until(304 * S).unwrap();
    let ran = sim.job(small).unwrap().counts.succeeded;
    assert!(ran > 3 * 3 * 300 * 6 / 10, "{ran} of 3,000 in three slots");
    assert_eq!(sim.job(large).unwrap().counts.succeeded, 0);
}

/// A stream whose own needs leave a slot free does not keep a large task from its turn.
#[test]
fn a_large_task_does_not_starve_behind_a_stream_with_needs() {
    let mut options = Options::calm(8, 1, 4);
    options.nodes[0].has.gpu_percent = 100;
    let mut sim = Sim::new(options);
    let mut stream = job(0, 2 * S, 3_000, 700_000);
    stream.steps[0].resources.gpu_percent = 30;
    sim.submit(stream);
    let mut large = job(0, 4 * S, 3, S);
    large.steps[0].resources.cpus = 4;
    let large = sim.submit(large);
    sim.run_until(30 * S).unwrap();
    assert_eq!(sim.job(large).unwrap().counts.succeeded, 3);
}

#[test]
fn long_and_short_tasks_have_the_same_time() {
    let mut sim = Sim::new(Options::calm(5, 2, 2));
    let long = sim.submit(job(0, 2 * S, 100, 3 * S));
    let short = sim.submit(job(1, 2 * S, 200_000, 1_000));
    sim.run_until(62 * S).unwrap();
    let ran = |job| sim.world.history.of_job(sim.id(job).unwrap());
    let (long, short) = (ran(long) * 3_000, ran(short));
    assert!(long.abs_diff(short) < 24_000, "{long} and {short} ms of 240,000");
}

#[test]
fn a_large_task_gets_its_turn_among_small_ones() {
    let mut options = Options::calm(6, 2, 4);
    options.nodes[1].has.gpu_percent = 100;
    let mut sim = Sim::new(options);
    let small = sim.submit(job(0, 2 * S, 40_000, 300_000));
    let mut large = job(0, 5 * S, 3, S);
    large.steps[0].resources = Resources { cpus: 3, gpu_percent: 100, ..Resources::default() };
    let large = sim.submit(large);
    sim.run_until(20 * S).unwrap();
    assert_eq!(sim.job(large).unwrap().counts.succeeded, 3);
    let runs = &sim.world.history.runs[&sim.id(large).unwrap()];
    assert!(runs.values().flatten().all(|run| run.host == 1), "only that one has a GPU");
    let ended = sim.job(small).unwrap().counts.succeeded;
    assert!(ended > 8 * 3 * 14, "small ones fill what it leaves: {ended}");
}
