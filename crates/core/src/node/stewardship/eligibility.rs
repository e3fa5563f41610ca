//! The rule that says which nodes may run which tasks of a job. The steward asks here before grants and second attempts, and when it decides
//! on failures; a worker asks before it gives queued tasks away. A new rule of this kind is a change of this file.

use std::collections::BTreeSet;

use filch_types::manifest::Step;
use filch_types::ranges::RangeSet;
use filch_types::resources::has;
use filch_types::time::Span;
use filch_types::{JobSpec, NodeId, Resources};

use super::Steward;
use super::exclusions::Symptoms;
use crate::node::cx::Cx;
use crate::node::job::Job;
use crate::node::peers::Peer;

/// How long a node that went away is expected to come back, for tasks that only it can run.
const BACK: Span = Span::secs(30);

/// Returns whether a node with these capabilities has all that a job needs.
pub(crate) fn is_able(capabilities: &[String], needs: &[String]) -> bool {
    needs.iter().all(|need| has(capabilities, need))
}

/// Returns the abilities that a node must offer to run any task of a job.
pub(crate) fn needs(spec: &JobSpec) -> Vec<String> {
    let mut out: BTreeSet<String> = spec.steps.iter().map(|g| g.program.capability()).collect();
    // Labels that only some steps want are looked at for each of them.
    let all = |on: &&String| spec.steps.iter().all(|g| g.nodes.on.contains(on));
    out.extend(spec.steps.first().into_iter().flat_map(|g| g.nodes.on.iter().filter(all).cloned()));
    out.into_iter().collect()
}

impl Cx {
    /// Returns whether a node may run tasks of a step, and has what one of them needs when it does nothing else.
    pub fn suits(&self, node: NodeId, step: &Step) -> bool {
        if !step.is_choosy() {
            return true;
        }
        let suits = |capabilities: &[String], has: &Resources| {
            step.nodes.allow(capabilities) && step.resources.short_of(has).is_none()
        };
        if node == self.me {
            return suits(&self.cfg.capabilities, self.slots.has());
        }
        self.peers.hello(&node).is_some_and(|h| suits(&h.capabilities, &h.has))
    }

    /// Returns the tasks of the steps that do not suit a node.
    pub fn unsuited(&self, node: NodeId, spec: &JobSpec) -> RangeSet {
        let steps = spec.steps.iter().enumerate().filter(|(_, step)| !self.suits(node, step));
        steps.map(|(n, _)| spec.step_range(n)).collect()
    }
}

impl Job {
    /// Returns the tasks that `to` must not get now, and whether it gets only a single one. Only the steward knows on which nodes tasks fail.
    pub fn kept_from(&self, to: NodeId, cx: &Cx) -> (RangeSet, bool) {
        let spec = &self.manifest.spec;
        let steward = self.stewardship.steward.as_ref().filter(|s| !s.exclusions.is_empty());
        let (mut kept, on_trial) = steward.map_or_else(Default::default, |s| {
            s.exclusions.kept_from(to, spec, cx.now, |step| self.others_could(s, to, step, cx))
        });
        cx.unsuited(to, spec).iter().for_each(|r| kept.insert(r));
        self.faulted_kept_from(to, cx).into_iter().for_each(|r| kept.insert(r));
        (kept, on_trial)
    }

    /// Returns whether `w` is excluded from some step, and so gets no tasks from other workers.
    pub fn only_fails(&self, w: NodeId) -> bool {
        let steward = self.stewardship.steward.as_ref();
        steward.is_some_and(|s| s.exclusions.is_excluded_at_all(&w))
    }

    /// Returns whether a node other than `w` could run the step and is not excluded from it. A pause may last all day, so a paused
    /// node counts only as long as no task of the step has succeeded on `w`.
    pub(super) fn others_could(&self, s: &Steward, w: NodeId, step: u16, cx: &Cx) -> bool {
        let tasks = self.manifest.spec.steps.get(usize::from(step));
        let suits = |n: &NodeId| tasks.is_some_and(|tasks| cx.suits(*n, tasks));
        let is_paused = |n: &NodeId| match cx.peers.get(n) {
            Some(peer) => peer.load().is_some_and(|load| load.pause.is_some()),
            None => cx.is_paused(),
        };
        let counts =
            |n: &NodeId| *n != w && !(is_paused(n) && self.facts.fold().succeeded_on(w, step));
        self.another_runs(|n| counts(n) && !s.exclusions.is_excluded(n, step) && suits(n), cx)
            || self.awaited_node(s, w, step, s.exclusions.symptoms(&w, step), cx).is_some()
    }

    /// Returns the absent node for which the failures of `w` in a step wait.
    pub(super) fn awaited_node(
        &self,
        s: &Steward,
        w: NodeId,
        step: u16,
        symptoms: Symptoms,
        cx: &Cx,
    ) -> Option<NodeId> {
        let with_program = symptoms.lacks.then(|| self.absent_with_program(s, w, step, cx));
        // Tasks that have worked and now only fail may need the network, and the rest of the job would fail within seconds.
        let has_worked =
            || self.facts.fold().succeeded_in(self.manifest.spec.step_range(step.into()));
        let is_stuck = symptoms.stopped && w == cx.me;
        with_program
            .flatten()
            .or_else(|| self.cut_off_from(cx).filter(|_| is_stuck && has_worked()))
    }

    /// Returns a node that is away and may have what `w` lacks for a step, or its results: it keeps the job, or tasks have succeeded
    /// there. A node on which they have succeeded itself waits for nobody.
    fn absent_with_program(&self, s: &Steward, w: NodeId, step: u16, cx: &Cx) -> Option<NodeId> {
        let (fold, tasks) = (self.facts.fold(), self.manifest.spec.steps.get(usize::from(step)));
        let is_recent = |since| cx.now.since(since) < cx.cfg.timing.absence;
        let is_away = |n: &NodeId| match cx.peers.get(n).and_then(|p| Some((p, p.hello()?))) {
            Some((peer, hello)) => {
                let suits = hello.slots > 0 && tasks.is_some_and(|tasks| cx.suits(*n, tasks));
                suits && (hello.draining || !peer.alive()) && is_recent(peer.last_heard())
            }
            // This node has not met it since its own start.
            None => is_recent(cx.back_since),
        };
        // One that was away at the submit has never seen the job.
        let keeps = |n: &&NodeId| {
            **n == self.manifest.owner
                || self.replication.holders().contains_key(n)
                || cx.peers.get(n).is_none()
        };
        let proven = cx.peers.iter().map(|(n, _)| n).filter(|n| fold.succeeded_on(**n, step));
        let others = self.replication.replicas().iter().filter(keeps).chain(proven);
        let mut others = others.filter(|n| ![w, cx.me].contains(n) && !cx.removed.contains(n));
        let found = others.find(|n| is_away(n) && !s.exclusions.is_excluded(n, step));
        found.copied().filter(|_| !fold.succeeded_on(w, step))
    }

    /// Returns whether a `fit` node offers what the job needs. Nodes that left recently count.
    pub(super) fn another_runs(&self, fit: impl Fn(&NodeId) -> bool, cx: &Cx) -> bool {
        let able = |capabilities: &[String]| is_able(capabilities, self.work.needs());
        let there = |p: &Peer| {
            let hello = p.hello().filter(|h| h.slots > 0 && able(&h.capabilities));
            let usable = |draining: bool| p.alive() && !draining && !p.disk_full();
            hello.is_some_and(|h| usable(h.draining) || cx.now.since(p.last_heard()) < BACK)
        };
        let here = !cx.is_draining() && !cx.slots.is_empty() && able(&cx.cfg.capabilities);
        (here && fit(&cx.me)) || cx.peers.iter().any(|(n, p)| fit(n) && there(p))
    }
}
