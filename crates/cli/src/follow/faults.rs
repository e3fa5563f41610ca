//! Messages about the nodes of a job that is followed. Each problem is reported once.

use std::collections::BTreeSet;

use filch_api::{ExcludedNode, NodeFault};
use filch_client::Update;
use filch_types::NodeId;

use crate::context::Context;
use crate::render::words;

/// Maximum number of different reasons that are reported for one job.
const TOLD: usize = 5;

/// Problems that were reported already.
#[derive(Debug, Default)]
pub(crate) struct Faults {
    reasons: Vec<String>,
    /// Nodes that get no tasks of the job for now.
    excluded: BTreeSet<(NodeId, bool)>,
}

/// Returns whether the news of an update are for quiet commands, too: somebody has to do something, such as to free some space, or to
/// put out a member that sends files which nobody has asked for.
pub(super) fn is_urgent(update: &Update) -> bool {
    let Update::Progress { fault, excluded, .. } = update else { return false };
    fault.as_ref().is_some_and(|fault| fault.task.is_none())
        || excluded.iter().any(|node| {
            node.why.starts_with(filch_types::wire::AWAITS)
                || node.why.contains(filch_node::UNDECLARED)
        })
}

impl Faults {
    /// Returns what an update says about nodes, if that is new.
    pub(crate) fn news(&mut self, cx: &Context, update: &Update) -> Vec<String> {
        match update {
            Update::Progress { fault, excluded, .. } => {
                let excluded = excluded.iter().filter_map(|u| self.excluded(u)).collect::<Vec<_>>();
                excluded.into_iter().chain(self.fault(fault.as_ref())).collect()
            }
            Update::Nodes { gone, tasks, back } => {
                vec![format!("filch: {}", words::nodes(gone, *tasks, back))]
            }
            Update::Away { why, away } => cx.left(why, away).into_iter().collect(),
            Update::Back => cx.returned().into_iter().collect(),
            Update::Result(_) | Update::End { .. } | Update::Problem(_) => Vec::new(),
        }
    }

    /// Prints those news.
    pub(crate) fn tell(&mut self, cx: &Context, update: &Update) {
        for text in self.news(cx, update) {
            if is_urgent(update) { cx.warn(text) } else { cx.say(text) }
        }
    }

    fn fault(&mut self, fault: Option<&NodeFault>) -> Option<String> {
        let t = fault.filter(|t| self.reasons.len() < TOLD && !self.reasons.contains(&t.why))?;
        self.reasons.push(t.why.clone());
        Some(format!("filch: {}", words::fault(t)))
    }

    fn excluded(&mut self, u: &ExcludedNode) -> Option<String> {
        let (node, why) = (words::tame(&words::node(&u.node), 30), words::tame(&u.why, 200));
        let waits = why.starts_with(filch_types::wire::AWAITS);
        self.excluded.insert((u.node.id, waits)).then(|| match waits {
            true => format!("filch: these tasks fail on {node}; {why}"),
            false => format!("filch: these tasks fail on {node}, so other nodes take over: {why}"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reason_is_told_once() {
        let node = serde_json::json!({"id": "ab".repeat(32), "name": "attic"});
        let full = serde_json::json!({"task": 3, "node": node, "why": "the disk is full", "tries": 1, "limit": 5});
        let mut fault: NodeFault = serde_json::from_value(full).unwrap();
        let mut all = Faults::default();
        let text = "filch: task 3 came back from attic (try 1 of 5): the disk is full";
        assert_eq!(all.fault(Some(&fault)).as_deref(), Some(text));
        fault.tries = 2;
        assert_eq!(all.fault(Some(&fault)), None);
        (fault.task, fault.why) = (None, "input unavailable: x".into());
        let text = "filch: tasks wait on attic: input unavailable: x";
        assert_eq!(all.fault(Some(&fault)).as_deref(), Some(text));
    }
}
