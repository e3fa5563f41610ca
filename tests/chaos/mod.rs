//! Real nodes under faults that are drawn from a seed: five of them, with work from three. They are
//! killed, stopped and cut off, their disks are full, and stored files change. Every task ends with
//! exactly one right result, every file is as expected, and nothing is left over.
//!
//! `FILCH_TEST_CHAOS` is the number of seconds, 30 by default and 120 in CI, and `FILCH_TEST_SEED` the
//! seed. The same seed draws the same faults and the same work; what they meet depends on the
//! machine.
#![allow(clippy::print_stdout)]

mod faults;
mod work;

use std::time::Duration;

use faults::{Kind, Storm};

use crate::harness::netns::Lan;
use crate::harness::{Cluster, LONG, NodeOptions, User, check, disk, netns, same_files, until};

const NODES: usize = 5;
/// Nodes with users who have work.
const USERS: usize = 3;
/// Megabytes of each node's disk.
const DISK: u32 = 160;

fn number(variable: &str, default: u64) -> u64 {
    std::env::var(variable).ok().and_then(|n| n.parse().ok()).unwrap_or(default)
}

#[test]
fn whatever_happens_to_nodes_each_task_has_one_right_result() {
    let name = "whatever_happens_to_nodes_each_task_has_one_right_result";
    if !netns::possible(name, true) || !disk::possible(name) {
        return;
    }
    let (seed, time) = (number("FILCH_TEST_SEED", 1), number("FILCH_TEST_CHAOS", 30));
    println!("FILCH_TEST_SEED={seed} FILCH_TEST_CHAOS={time}");
    let lan = Lan::new(NODES);
    let on = |n| NodeOptions {
        slots: Some(2),
        wrap: lan.wrap(n),
        lan: true,
        disk: Some(DISK),
        ..NodeOptions::default()
    };
    let mut c = Cluster::prepare(&(0..NODES).map(on).collect::<Vec<_>>());
    c.start_all();
    c.meshed();

    let left = storm(&mut c, &lan, seed, Duration::from_secs(time));
    c.meshed();
    for n in &c.nodes {
        until("every job is over", LONG, || {
            let jobs = n.jobs()?;
            let open: Vec<_> =
                jobs.iter().filter(|j| !j.state.is_over() || j.name == work::DELETED).collect();
            check(open.is_empty(), open)
        });
        assert_eq!(n.filch(["run", "--", "echo", "well"]).run().ok().text(), "well\n");
    }
    for line in &left {
        same_files(&line.dir, &line.files);
    }
    println!("{} lines were right", left.len());
    c.down();
}

/// Lets users work while their nodes have faults. Returns when all their commands have ended.
fn storm(c: &mut Cluster, lan: &Lan, seed: u64, time: Duration) -> Vec<work::Left> {
    let users: Vec<User> = c.nodes.iter().map(|n| (**n).clone()).collect();
    let storm = Storm::new(time);
    std::thread::scope(|scope| {
        for (host, node) in c.nodes.iter_mut().enumerate() {
            let draw = |what: &str, kinds: &[Kind]| {
                let faults = faults::draw(seed, &format!("{host} {what}"), kinds, time);
                let list: Vec<String> = faults.iter().map(ToString::to_string).collect();
                println!("n{host} {what}: {}", list.join(", "));
                faults
            };
            let process = draw("process", &[Kind::Killed, Kind::Stopped]);
            let around = draw("surroundings", &[Kind::Cut, Kind::Full, Kind::Rotten]);
            let (storm, user) = (&storm, &users[host]);
            scope.spawn(move || faults::strike(node, &process, storm));
            scope.spawn(move || faults::disturb(user, host, lan, &around, storm, seed));
        }
        let workers = (0..2 * USERS).map(|n| {
            let (storm, user, users) = (&storm, &users[n % USERS], &users);
            scope.spawn(move || work::work(user, users, seed, &format!("w{n}"), storm))
        });
        let workers: Vec<_> = workers.collect();
        let ended = workers.into_iter().map(|w| w.join());
        ended.flat_map(|left| left.unwrap_or_else(|e| std::panic::resume_unwind(e))).collect()
    })
}
