//! Explains why tasks of a job do not run.

use filch_types::manifest::{EdgeKind, Step};
use filch_types::ranges::{Range, RangeSet};
use filch_types::resources::{Candidate, has, unmet};

use super::cx::Cx;
use super::job::Job;
use crate::view::{StepWait, Waits};

fn count(set: &RangeSet, range: Range) -> u64 {
    set.overlapping(range).map(|part| u64::from(part.len())).sum()
}

impl Job {
    /// Returns the reasons why tasks of the job do not run; `ahead` jobs go first. Takes as long for a
    /// million tasks as for a few, unless every other one has ended.
    pub(super) fn waits(&self, ahead: usize, cx: &Cx) -> Waits {
        let peers = cx.peers.iter().filter(|(_, p)| p.alive());
        let others = peers.filter_map(|(id, p)| {
            let h = p.hello().filter(|h| h.slots > 0)?;
            Some((*id, Candidate { capabilities: &h.capabilities, has: &h.has, load: p.load() }))
        });
        let own =
            Candidate { capabilities: &cx.cfg.capabilities, has: cx.slots.has(), load: cx.load() };
        let own = Some((cx.me, own)).filter(|_| !cx.slots.is_empty());
        let (ids, nodes): (Vec<_>, Vec<_>) = own.into_iter().chain(others).unzip();
        let offered = |need: &&String| nodes.iter().any(|n| has(n.capabilities, need));
        let spec = &self.manifest.spec;
        let open = |n: usize| {
            let all = spec.step_range(n);
            u64::from(all.len()) - count(self.facts.fold().done(), all)
        };
        let fitting = |step: &Step| {
            let fits = |c: &Candidate<'_>| unmet(&step.resources, &step.nodes, &[*c]).is_none();
            ids.iter().zip(&nodes).filter(|(_, c)| fits(c)).map(|(id, _)| *id).collect()
        };
        let choosy =
            spec.steps.iter().find(|step| !step.resources.is_plain() || !step.nodes.on.is_empty());
        let fitting = choosy.map(fitting).unwrap_or_default();
        let unmet = |(n, step): (usize, &Step)| {
            let why = unmet(&step.resources, &step.nodes, &nodes)?;
            Some((open(n), why)).filter(|(tasks, _)| *tasks > 0)
        };
        let grants = if self.stewardship.is_steward() {
            self.stewardship.grants()
        } else {
            cx.alive(self.stewardship.steward_id())
        };
        Waits {
            steps: steps(self),
            ahead,
            lacking: self.work.needs().iter().find(|need| !offered(need)).cloned(),
            unmet: spec.steps.iter().enumerate().filter_map(unmet).collect(),
            fitting,
            nobody_grants: !grants,
        }
    }
}

/// Returns the steps with waiting tasks, each with the step that holds most of them up.
fn steps(job: &Job) -> Vec<StepWait> {
    let spec = &job.manifest.spec;
    let mut all = Vec::new();
    if !job.facts.fold().awaited().all_succeeded() {
        return all;
    }
    for (n, step) in spec.steps.iter().enumerate().filter(|(_, g)| !g.needs.is_empty()) {
        let tasks = count(job.facts.fold().waiting(), spec.step_range(n));
        if tasks == 0 {
            continue;
        }
        let wait = |edge: &filch_types::manifest::Edge| {
            let range = spec.step_range(usize::from(edge.step));
            let done = job.facts.fold().succeeded_among(range);
            let total = u64::from(range.len());
            let wait = StepWait { tasks, on: edge.step, done, total };
            // An edge that waits for everything holds up all tasks.
            (done < total)
                .then_some(((edge.kind == EdgeKind::Elementwise, done * 1000 / total), wait))
        };
        let slowest = step.needs.iter().filter_map(wait).min_by_key(|(rank, _)| *rank);
        all.extend(slowest.map(|(_, wait)| wait));
    }
    all
}
