//! Work that splits while it runs: a divided task gives parts of what it still has to do to nodes that have nothing to do, and each part may be
//! split again.
//!
//! - `tree` is what results say of parts, the same on all nodes that have them. It belongs to the fold.
//! - `parts` are those that this node holds as a worker, `results` what came of them.
//! - `running` is what is known of a divided task while it executes, and `splits` are the open calls to split one.
//! - `leases` are the parts that this node has lent as the steward, and those that nobody has.
//!
//! `worker`, `exchange` and `steward` connect them with the other rooms of a job.

mod exchange;
mod leases;
mod parts;
mod results;
mod running;
mod splits;
mod steward;
mod tree;
mod worker;

use std::collections::BTreeSet;

use filch_types::wire::{GivenPart, LeaseKind};
use filch_types::{Epoch, NodeId, PartId};

use crate::io::LaunchId;
use crate::node::job::Tag;
use leases::Leases;
use parts::Parts;
use results::Results;

pub(crate) use running::Division;
pub(crate) use splits::{Receiver, Split, Splits};
pub(crate) use tree::{Grown, SUM, Tree};

/// Holder of a part that nobody holds: a node that drains leaves the rest of its parts to whomever the steward finds.
pub(crate) const NOBODY: NodeId = NodeId([0; 32]);

/// Returns the attempt number of a part that was never granted by a steward, whose own numbers begin at 2.
pub(crate) fn first_attempt(parent_attempt: u64) -> u64 {
    Epoch::of_attempt(parent_attempt).attempt(1)
}

/// Returns what travels with a part in a queue.
fn tag(given: &GivenPart) -> Tag {
    Tag { attempt: given.attempt, hops: given.hops, kind: LeaseKind::Normal }
}

/// The divided tasks of one job, on this node. See the module.
#[derive(Clone, Debug, Default)]
#[repr(C)]
pub(crate) struct Divide {
    /// Empty unless this node is the steward.
    leases: Leases,
    results: Results,
    parts: Parts,
}

impl Divide {
    /// Returns the number of parts that wait for a slot here.
    pub fn waiting(&self) -> usize {
        self.parts.waiting()
    }
    /// Returns the number of parts that wait or run here.
    pub fn here(&self) -> u64 {
        self.parts.here()
    }
    /// Returns the number of parts that were passed on and are still listed.
    pub fn passed_on(&self) -> usize {
        self.parts.passed_on()
    }
    /// Returns whether a steward has to hear of parts from this node.
    pub fn holds_any(&self) -> bool {
        self.parts.any()
    }
    /// Returns whether nothing is held here, and no result is still to be signed.
    pub fn is_idle(&self) -> bool {
        !self.holds_any() && self.results.is_empty()
    }
    /// Returns whether a gift is new here: of this task or part (by number), attempt, and way.
    pub fn is_new_gift(&mut self, name: u64, attempt: u64, hops: u8) -> bool {
        self.parts.is_new_gift(name, attempt, hops)
    }
    /// Notes that the steward has results of these attempts.
    pub fn acked(&mut self, parts: &[(PartId, u64)]) {
        self.parts.acked(parts);
    }
    /// Notes that the steward waits for no result any more.
    pub fn all_acked(&mut self) {
        self.parts.all_acked();
    }
    /// Drops the parts that wait here. Returns how many they were.
    pub fn drop_waiting(&mut self) -> usize {
        self.parts.drop_waiting()
    }
    /// Drops the parts that have not begun, because nothing of the job starts here any more. Returns the launches of the others.
    pub fn job_stops(&mut self) -> Vec<LaunchId> {
        self.parts.job_stops()
    }
    /// Notes that this node is the steward from now on. `open` are the parts that are worth running.
    pub fn become_steward(&mut self, open: &BTreeSet<PartId>) {
        self.leases = Leases::new(open);
    }
    /// Notes that this node is not the steward any more, or that nothing more is to be granted.
    pub fn end_leases(&mut self) {
        self.leases = Leases::default();
    }
    /// Returns the number of parts that nobody has, as far as this steward knows.
    pub fn to_grant(&self) -> usize {
        self.leases.pool()
    }
    /// Returns the number of parts that somebody has, as far as this steward knows.
    pub fn lent(&self) -> usize {
        self.leases.lent()
    }
    /// Has parts of absent workers granted again, if there are no others. Called when somebody has nothing to do.
    pub fn take_from_absent(&mut self) {
        self.leases.take_from_absent();
    }
    /// Drops results that are not signed yet.
    pub fn drop_results(&mut self) {
        self.results.take();
    }
}
