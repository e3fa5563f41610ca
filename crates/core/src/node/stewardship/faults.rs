//! Where tasks go that came to nothing by faults of their nodes, mostly for want of memory or disk.
//!
//! A small node is idle again at once, and would use up all attempts of a task while a large one is busy. So after its second
//! fault a task waits for a node that has not tried it, and for a larger one if there is any.
//!
//! Soft state of a steward. What it does not know costs one more attempt.

use std::collections::{BTreeMap, BTreeSet};

use filch_types::ranges::Range;
use filch_types::time::Span;
use filch_types::{Load, NodeId, Timestamp};

use crate::node::cx::Cx;
use crate::node::job::Job;

/// Faults of a task that are no chance. After the first one, its node runs it without neighbours.
const REPEATED: usize = 2;
/// How long a task waits for a node that has a free slot and does not take it.
const PATIENCE: Span = Span::secs(600);
/// Limit on the tasks that are remembered.
const MAX_TASKS: usize = 4096;

/// Faults of one task.
#[derive(Clone, Debug, Default)]
struct Tried {
    nodes: BTreeSet<NodeId>,
    /// End of its `PATIENCE`, if its faults have `REPEATED`.
    until: Option<Timestamp>,
}

/// Tasks with faults that have not ended.
#[derive(Clone, Debug, Default)]
pub(crate) struct Faults(BTreeMap<u32, Tried>);

impl Faults {
    /// Notes a fault of `node`, with which a task has had `count` of them.
    pub fn note(&mut self, task: u32, node: NodeId, count: usize, now: Timestamp) {
        if self.0.len() < MAX_TASKS || self.0.contains_key(&task) {
            let tried = self.0.entry(task).or_default();
            tried.nodes.insert(node);
            tried.until = (count >= REPEATED).then(|| now + PATIENCE);
        }
    }
    /// Forgets tasks that have ended.
    pub fn ended(&mut self, r: Range) {
        while let Some((&task, _)) = self.0.range(r.lo..r.hi).next() {
            self.0.remove(&task);
        }
    }
    /// Returns whether any of these tasks is for some nodes only.
    pub fn restrict(&self, r: Range) -> bool {
        self.0.range(r.lo..r.hi).any(|(_, tried)| tried.until.is_some())
    }
}

impl Job {
    /// Returns the tasks that wait for a more promising node than `to`.
    pub(super) fn faulted_kept_from(&self, to: NodeId, cx: &Cx) -> Vec<Range> {
        let Some(s) = self.stewardship.steward() else { return Vec::new() };
        let waits = |task: u32, tried: &Tried| {
            let (until, (n, step, _)) = (tried.until?, self.manifest.spec.locate(task)?);
            let own = promise(&to, &tried.nodes, cx);
            let is_better = |node: &NodeId| {
                promise(node, &tried.nodes, cx) > own
                    && free_slots(node, cx).is_some_and(|free| free == 0 || cx.now < until)
                    && cx.suits(*node, step)
                    && !s.exclusions.is_excluded(node, n as u16)
            };
            self.another_runs(is_better, cx).then(|| Range::new(task, task + 1))
        };
        s.faults.0.iter().filter_map(|(task, tried)| waits(*task, tried)).collect()
    }
}

/// How likely a task is to run on a node.
#[derive(PartialEq, PartialOrd)]
enum Promise {
    Tried,
    Untried,
    /// It has a quarter more memory than all that have tried, or twice their free disk.
    Larger,
}

fn promise(node: &NodeId, tried: &BTreeSet<NodeId>, cx: &Cx) -> Promise {
    let (own, others) = (load(node, cx), || tried.iter().map(|n| load(n, cx)));
    if tried.contains(node) {
        Promise::Tried
    } else if others().all(|other| own.memory / 5 > other.memory / 4)
        || others().all(|other| own.disk_free / 2 > other.disk_free)
    {
        Promise::Larger
    } else {
        Promise::Untried
    }
}

fn load(node: &NodeId, cx: &Cx) -> Load {
    let of_peer = || cx.peers.get(node).and_then(|peer| peer.load());
    if *node == cx.me { cx.load() } else { of_peer() }.unwrap_or_default()
}

/// Returns the number of free slots of a node, unless it takes no tasks now.
fn free_slots(node: &NodeId, cx: &Cx) -> Option<u16> {
    let free = match cx.peers.get(node) {
        Some(peer) => (peer.is_usable() && !peer.disk_full()).then(|| peer.idle()),
        None => Some(cx.slots.idle()),
    };
    let load = load(node, cx);
    free.filter(|_| load.pause.is_none() && !load.disk_full())
}
