//! Locality: tasks that read the same large file go to the same node as long as others have enough to do, so that the file moves once.

use std::collections::BTreeSet;

use filch_types::ranges::{Range, RangeSet};
use filch_types::{JobSpec, NodeId};

use super::Steward;

/// See the module. Soft state: a new steward begins anew.
#[derive(Clone, Debug, Default)]
pub(crate) struct Locality {
    /// For each file the tasks of its step, and those of them that read it.
    files: Vec<(Range, Vec<Range>)>,
    /// Files, by their index in `files`, that nodes got with their tasks.
    given: BTreeSet<(usize, NodeId)>,
}

impl Locality {
    pub fn new(spec: &JobSpec) -> Self {
        let mut files = Vec::new();
        for (n, step) in spec.steps.iter().enumerate() {
            let (tasks, before) = (spec.step_range(n), files.len());
            let mut at = tasks.lo;
            for run in &step.shared_inputs {
                let file = before + (run.file as usize).min(step.shared_inputs.len());
                files.resize(files.len().max(file + 1), (tasks, Vec::new()));
                let end = at.saturating_add(run.tasks);
                files[file].1.push(Range::new(at, end).intersect(tasks));
                at = end;
            }
        }
        Self { files, given: BTreeSet::new() }
    }

    fn has(&self, file: usize, node: Option<NodeId>) -> bool {
        let nodes = node.map_or((NodeId([0; 32]), NodeId([u8::MAX; 32])), |n| (n, n));
        self.given.range((file, nodes.0)..=(file, nodes.1)).next().is_some()
    }
}

impl Steward {
    /// Returns the next tasks for `to` that are not `kept` from it, of the step whose turn it is: of a file that it has, else of one that
    /// nobody has, else of the one with most tasks left.
    pub fn next_open(&mut self, to: NodeId, kept: &RangeSet) -> Option<Range> {
        let first = self.first_open(kept)?;
        let files = if self.grace_over { &self.locality.files[..] } else { &[] };
        let open = |file: usize| {
            let runs = files[file].1.iter().flat_map(|run| self.pool.overlapping(*run));
            runs.flat_map(|run| kept.gaps(run))
        };
        let rank = |file: usize| {
            let left: u64 = open(file).map(|r| u64::from(r.len())).sum();
            let has = |node| self.locality.has(file, node);
            (left > 0).then_some((has(Some(to)), !has(None), left))
        };
        let its = |file: &usize| (files[*file].0.lo..files[*file].0.hi).contains(&first.lo);
        let ranks = (0..files.len()).rev().filter(its).filter_map(|file| Some((rank(file)?, file)));
        let Some((_, file)) = ranks.max_by_key(|(rank, _)| *rank) else { return Some(first) };
        let next = open(file).next();
        self.locality.given.insert((file, to));
        next
    }
}

#[cfg(test)]
mod tests {
    use filch_types::Epoch;
    use filch_types::manifest::SharedInput;

    use super::*;
    use crate::node::facts::Fold;
    use crate::node::testing::spec;

    #[test]
    fn each_node_gets_tasks_of_its_own_files_first() {
        let mut spec = spec(24);
        // Tasks 0 and 1 read the first file, 2 and 3 the second; so do 12 and 13, 14 and 15.
        let runs = (0..12).map(|run| SharedInput { tasks: 2, file: run % 6 });
        spec.steps[0].shared_inputs = runs.collect();
        let mut s = Steward::new(Epoch::FIRST, Epoch::FIRST);
        s.locality = Locality::new(&spec);
        s.repool(&Fold::new(&spec), Range::new(0, 24));
        s.grace_over = true;
        let mut next = |node: u8| {
            let got = s.next_open(NodeId([node; 32]), &RangeSet::default())?;
            s.pool.remove(got);
            Some(got.lo)
        };
        assert_eq!([next(1), next(2), next(1), next(2)], [Some(0), Some(2), Some(12), Some(14)]);
        assert_eq!([next(1), next(2), next(1), next(2)], [Some(4), Some(6), Some(16), Some(18)]);
        assert_eq!(
            [next(1), next(1)],
            [Some(8), Some(20)],
            "what it has comes before what nobody has"
        );
        assert_eq!([next(1), next(2)], [Some(10), Some(22)], "and another's file last");
        assert_eq!(next(1), None);
    }

    #[test]
    fn steps_keep_their_order() {
        let mut spec = spec(2);
        spec.steps[0].shared_inputs =
            vec![SharedInput { tasks: 1, file: 0 }, SharedInput { tasks: 1, file: 1 }];
        spec.steps.push(spec.steps[0].clone());
        let mut s = Steward::new(Epoch::FIRST, Epoch::FIRST);
        s.locality = Locality::new(&spec);
        s.repool(&Fold::new(&spec), Range::new(0, 4));
        s.grace_over = true;
        s.locality.given.insert((2, NodeId([1; 32])));
        let next = s.next_open(NodeId([1; 32]), &RangeSet::default());
        assert_eq!(next, Some(Range::new(0, 1)), "though it has a file of the second step");
    }
}
