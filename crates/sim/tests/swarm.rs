//! Runs in which everything is random and whole classes of faults are left out. All rules must
//! hold. CI goes on from these seeds to thousands.

use filch_sim::options::Checks;
use filch_sim::{Options, Profile, Sim};

use crate::common;

#[test]
fn all_faults() {
    let runs = common::sweep(Profile::Swarm, 0, 100);
    assert!(runs.iter().map(|r| r.stats.faults).sum::<u64>() > 200, "faults really happen");
    assert!(runs.iter().map(|r| r.stats.stolen).sum::<u64>() > 50, "work is really stolen");
}

#[test]
fn two_nodes() {
    common::sweep(Profile::Minimal, 0, 50);
}

#[test]
fn disks_are_wiped_while_copies_are_made() {
    let runs = common::sweep(Profile::Disks, 0, 40);
    assert!(runs.iter().map(|r| r.stats.faults).sum::<u64>() > 200, "disks are really wiped");
}

#[test]
fn members_that_send_garbage_lies_and_floods() {
    common::sweep(Profile::Hostile, 0, 50);
}

#[test]
fn every_rule_holds_after_every_event() {
    let long = [Profile::Scale, Profile::Shares];
    for profile in Profile::ALL.into_iter().filter(|p| !long.contains(p)) {
        for seed in 0..8 {
            let options = Options { checks: Checks::Each, ..Options::draw(profile, seed) };
            Sim::new(options).run().unwrap_or_else(|e| panic!("{e}"));
        }
    }
}

#[test]
fn more_losses_than_promised_to_survive() {
    common::sweep(Profile::OverBudget, 0, 50);
}
