//! Explains why tasks of a job do not run.

use filch_types::manifest::{EdgeKind, Group};
use filch_types::ranges::{Range, RangeSet};
use filch_types::resources::{Candidate, has, unmet};

use super::cx::Cx;
use super::job::Job;
use crate::view::{GroupWait, Waits};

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
            let all = spec.group_range(n);
            u64::from(all.len()) - count(self.facts.fold().done(), all)
        };
        let fitting = |group: &Group| {
            let fits = |c: &Candidate<'_>| unmet(&group.resources, &group.nodes, &[*c]).is_none();
            ids.iter().zip(&nodes).filter(|(_, c)| fits(c)).map(|(id, _)| *id).collect()
        };
        let choosy = spec
            .groups
            .iter()
            .find(|group| !group.resources.is_plain() || !group.nodes.on.is_empty());
        let fitting = choosy.map(fitting).unwrap_or_default();
        let unmet = |(n, group): (usize, &Group)| {
            let why = unmet(&group.resources, &group.nodes, &nodes)?;
            Some((open(n), why)).filter(|(tasks, _)| *tasks > 0)
        };
        let grants = if self.stewardship.is_steward() {
            self.stewardship.grants()
        } else {
            cx.alive(self.stewardship.steward_id())
        };
        Waits {
            groups: groups(self),
            ahead,
            lacking: self.work.needs().iter().find(|need| !offered(need)).cloned(),
            unmet: spec.groups.iter().enumerate().filter_map(unmet).collect(),
            fitting,
            nobody_grants: !grants,
        }
    }
}

/// Returns the groups with waiting tasks, each with the group that holds most of them up.
fn groups(job: &Job) -> Vec<GroupWait> {
    let spec = &job.manifest.spec;
    let mut all = Vec::new();
    if !job.facts.fold().awaited().all_succeeded() {
        return all;
    }
    for (n, group) in spec.groups.iter().enumerate().filter(|(_, g)| !g.needs.is_empty()) {
        let tasks = count(job.facts.fold().waiting(), spec.group_range(n));
        if tasks == 0 {
            continue;
        }
        let wait = |edge: &filch_types::manifest::Edge| {
            let range = spec.group_range(usize::from(edge.group));
            let done = job.facts.fold().succeeded_among(range);
            let total = u64::from(range.len());
            let wait = GroupWait { tasks, on: edge.group, done, total };
            // An edge that waits for everything holds up all tasks.
            (done < total)
                .then_some(((edge.kind == EdgeKind::Elementwise, done * 1000 / total), wait))
        };
        let slowest = group.needs.iter().filter_map(wait).min_by_key(|(rank, _)| *rank);
        all.extend(slowest.map(|(_, wait)| wait));
    }
    all
}
