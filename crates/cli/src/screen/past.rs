//! How busy each node was during the last two minutes.

use std::collections::BTreeMap;

use filch_api::{Overview, SlotTask};
use filch_types::NodeId;

/// Length of the time that is shown, in milliseconds.
const SPAN: u64 = 120_000;
/// Heights of a column.
const LEVELS: [char; 9] = [' ', '▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

/// Past activity of slots, by node.
#[derive(Debug, Default)]
pub(crate) struct Past(BTreeMap<NodeId, NodeHistory>);

#[derive(Debug, Default)]
struct NodeHistory {
    running: Vec<SlotTask>,
    /// Ends by slot and start.
    ended: BTreeMap<(u16, u64), u64>,
}

impl Past {
    pub(super) fn add(&mut self, next: &Overview) {
        let old = next.at_ms.saturating_sub(SPAN);
        self.0.retain(|id, _| next.lanes.iter().any(|lane| lane.node == *id));
        for lane in &next.lanes {
            let node = self.0.entry(lane.node).or_default();
            node.running.clone_from(&lane.running);
            node.ended.extend(lane.ended.iter().map(|s| ((s.slot, s.from), s.to)));
            node.ended.retain(|_, to| *to >= old);
        }
    }

    pub(super) fn running(&self, node: NodeId) -> &[SlotTask] {
        self.0.get(&node).map_or(&[], |n| &n.running)
    }

    /// Returns the share of busy slots over time as a line of columns, the latest one at the end.
    pub(super) fn columns(&self, node: NodeId, slots: u16, now: u64, wide: usize) -> String {
        let Some(node) = self.0.get(&node).filter(|_| wide > 0 && slots > 0) else {
            return " ".repeat(wide);
        };
        let ended = node.ended.iter().map(|((_, from), to)| (*from, *to));
        let all: Vec<(u64, u64)> =
            ended.chain(node.running.iter().map(|r| (r.from, now))).collect();
        let step = SPAN / wide as u64;
        let column = |n: usize| {
            let to = now.saturating_sub(step * (wide - 1 - n) as u64);
            let from = to.saturating_sub(step);
            let busy = |(a, b): &(u64, u64)| (*b).min(to).saturating_sub((*a).max(from));
            let share = all.iter().map(busy).sum::<u64>() as f64 / (step * u64::from(slots)) as f64;
            LEVELS[((share * 8.0).ceil() as usize).min(8)]
        };
        (0..wide).map(column).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use filch_api::{Lane, NodeRef, Stretch};
    use filch_types::JobId;

    #[test]
    fn busy_slots_make_high_columns() {
        let (node, job) = (NodeId([1; 32]), JobId([2; 32]));
        let (task, tasks, failed) = (0, 1, 0);
        let ended = vec![Stretch { slot: 0, job, task, tasks, failed, from: 880_000, to: 940_000 }];
        let running = vec![SlotTask { slot: 1, job, task, from: 970_000 }];
        let mut past = Past::default();
        past.add(&Overview {
            at_ms: 1_000_000,
            node: NodeRef { id: node, name: "a".into() },
            nodes: vec![],
            jobs: vec![],
            more: false,
            active: Default::default(),
            lanes: vec![Lane { node, running, ended }],
        });
        assert_eq!(past.columns(node, 2, 1_000_000, 4), "▄▄ ▄");
        assert_eq!(past.columns(NodeId([9; 32]), 2, 1_000_000, 4), "    ");
    }
}
