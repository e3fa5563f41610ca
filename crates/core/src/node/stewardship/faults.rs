//! Where tasks go that came to nothing by faults of their nodes, mostly for want of memory or disk.
//!
//! An unfit node is idle again at once, and would use up all attempts of a task while a fit one is busy. So after its second
//! fault a task waits for a node that has more of what it lacked, and its last attempt waits for a node that has not tried it.
//!
//! Soft state of a steward. What it does not know costs one more attempt.

use std::collections::BTreeMap;

use filch_types::ranges::Range;
use filch_types::time::Span;
use filch_types::{Cause, Load, NodeId, Timestamp, limits};

use crate::node::cx::Cx;
use crate::node::facts::Fold;
use crate::node::job::Job;

/// Faults of a task that are no chance. The first one may be due to its neighbours.
const REPEATED: usize = 2;
/// How long a task waits for a node that is not busy and does not take it.
pub(super) const PATIENCE: Span = Span::secs(600);
/// Limit on the tasks that are remembered.
const MAX_TASKS: usize = 4096;

/// What a task had too little of.
#[derive(Clone, Copy, Debug)]
enum Lack {
    Memory,
    Disk,
}

impl Lack {
    /// Reads it from the reason of a fault, which is all that results have.
    fn of(why: &str) -> Option<Self> {
        let is_disk = ["disk is full", "disk was full", "No space"].iter().any(|s| why.contains(s));
        why.starts_with(Cause::NO_MEMORY).then_some(Self::Memory).or(is_disk.then_some(Self::Disk))
    }
}

/// Faults of one task.
#[derive(Clone, Debug, Default)]
struct Tried {
    /// Their number on each node.
    nodes: BTreeMap<NodeId, usize>,
    /// What was lacking the last time.
    lack: Option<Lack>,
    /// Whether the next fault ends the task.
    is_last: bool,
    /// End of its `PATIENCE`, if its faults have `REPEATED`.
    until: Option<Timestamp>,
}

impl Tried {
    /// Returns whether `a` has clearly more than `b` of what the task lacked.
    fn is_larger(&self, a: &NodeId, b: &NodeId, cx: &Cx) -> bool {
        let (a, b) = (load(a, cx), load(b, cx));
        self.lack.is_some_and(|lack| match lack {
            Lack::Memory => a.memory / 11 > b.memory / 10,
            Lack::Disk => a.disk_free / 2 > b.disk_free,
        })
    }

    /// Returns whether the task should wait for `other`, and not run on `to`.
    fn prefers(&self, other: &NodeId, to: &NodeId, cx: &Cx) -> bool {
        let faults = |node| self.nodes.get(node).copied().unwrap_or(0);
        if self.is_larger(other, to, cx) {
            return faults(other) < REPEATED
                && !self.nodes.keys().all(|n| self.is_larger(to, n, cx));
        }
        self.is_last && faults(to) > 0 && faults(other) == 0 && !self.is_larger(to, other, cx)
    }
}

/// Tasks with faults that have not ended.
#[derive(Clone, Debug, Default)]
pub(crate) struct FaultedTasks(BTreeMap<u32, Tried>);

impl FaultedTasks {
    /// Returns whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
    /// Notes a fault of `node`, which the fold has counted.
    pub fn note(&mut self, tasks: Range, node: NodeId, why: &str, fold: &Fold, now: Timestamp) {
        for (task, count) in fold.faults_in(tasks).take(MAX_TASKS) {
            if self.0.len() < MAX_TASKS || self.0.contains_key(&task) {
                let tried = self.0.entry(task).or_default();
                *tried.nodes.entry(node).or_default() += 1;
                tried.lack = Lack::of(why);
                tried.is_last =
                    count + 1 >= limits::FAULT_BUDGET + usize::from(fold.retries_of(task));
                tried.until = (count >= REPEATED).then(|| now + PATIENCE);
            }
        }
    }
    /// Forgets tasks that have ended.
    pub fn ended(&mut self, r: Range) {
        while let Some((&task, _)) = self.0.range(r.lo..r.hi).next() {
            self.0.remove(&task);
        }
    }
}

impl Job {
    /// Returns the tasks that wait for a more promising node than `to`.
    pub(super) fn faulted_kept_from(&self, to: NodeId, cx: &Cx) -> Vec<Range> {
        let Some(s) = self.stewardship.steward() else { return Vec::new() };
        let waits = |task: u32, tried: &Tried| {
            let (until, (n, step, _)) = (tried.until?, self.manifest.spec.locate(task)?);
            let is_better = |node: &NodeId| {
                tried.prefers(node, &to, cx)
                    && (cx.now < until || is_busy(node, cx))
                    && cx.suits(*node, step)
                    && !s.exclusions.is_excluded(node, n as u16)
            };
            self.another_runs(is_better, cx).then(|| Range::new(task, task + 1))
        };
        s.faults.0.iter().filter_map(|(task, tried)| waits(*task, tried)).collect()
    }
}

pub(super) fn load(node: &NodeId, cx: &Cx) -> Load {
    cx.peers.get(node).map_or_else(|| cx.load(), |peer| peer.load()).unwrap_or_default()
}

/// Returns whether a node takes tasks, but has no free slot.
fn is_busy(node: &NodeId, cx: &Cx) -> bool {
    let is_taken = match cx.peers.get(node) {
        Some(peer) => peer.is_usable() && !peer.disk_full() && peer.idle() == 0,
        None => cx.slots.idle() == 0,
    };
    is_taken && load(node, cx).pause.is_none()
}
