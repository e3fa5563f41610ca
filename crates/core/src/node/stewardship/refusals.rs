//! Attempts whose results are refused. The node that made them gets no tasks of the step for ten minutes, if others can run them.

use filch_types::fact::FactBody;
use filch_types::ranges::Range;
use filch_types::result::{Outcome, TaskOutput};
use filch_types::{NodeId, ResultRun, limits};

use crate::io::Event;
use crate::node::FactOrigin;
use crate::node::cx::Cx;
use crate::node::facts::Attempts;
use crate::node::job::Job;

impl Job {
    /// As steward, returns the attempts that a node holds, in the order of the tasks.
    pub fn attempts_held_by(&self, node: NodeId) -> Attempts<Range> {
        let held = self.stewardship.steward().into_iter().flat_map(|s| s.leased.held_by(node));
        held.map(|(tasks, tag)| (tasks, tag.attempt)).collect()
    }

    /// As steward, counts attempts of `by` as failed by a fault of that node, as far as it holds these tasks. Another node may
    /// become the steward for that.
    pub fn attempts_refused(&mut self, by: NodeId, tasks: Attempts<Range>, why: &str, cx: &mut Cx) {
        self.distrust(by, cx);
        let (id, now) = (self.id, cx.now);
        let (fold, spec) = (self.facts.fold(), &self.manifest.spec);
        let Some(s) = self.stewardship.steward.as_mut() else { return };
        let mut failed = Vec::new();
        let mut next = 0;
        for (tasks, attempt) in tasks {
            let tasks = Range::new(tasks.lo.max(next), tasks.hi.min(fold.total()));
            if tasks.lo >= tasks.hi {
                continue;
            }
            next = tasks.hi;
            for (step, ..) in spec.by_step(tasks) {
                let all = spec.step_range(step);
                let part = Range::new(tasks.lo.max(all.lo), tasks.hi.min(all.hi));
                s.exclusions.refuse(by, step as u16, part, why, now);
            }
            for open in fold.done().gaps(tasks) {
                let held = s.parts_of(open).into_iter();
                let held = held.filter(|(_, holder)| holder.is_some_and(|(n, _)| n == by));
                failed.extend(held.map(|(r, _)| (r, attempt)));
            }
        }
        failed.sort_unstable();
        for (tasks, attempt) in &failed {
            let (tasks, attempt, why) = (*tasks, *attempt, why.to_owned());
            cx.event(Event::TriedElsewhere { job: id, node: by, tasks, attempt, why });
        }
        self.record_refused(by, &failed, why, cx);
    }

    /// Counts one more attempt for each refused task that only the same node could run, if that does nothing and yet does not take it.
    /// A node that believes in its result never does.
    pub(super) fn give_up_refused(&mut self, cx: &mut Cx) {
        let Some(s) = self.stewardship.steward().filter(|s| s.granting() && !s.is_at_limit())
        else {
            return;
        };
        let is_free = |w: &NodeId| {
            cx.peers
                .get(w)
                .is_some_and(|p| p.is_usable() && usize::from(p.idle()) >= cx.slots_of(*w))
        };
        let mut alone = s
            .exclusions
            .refused_long_ago(cx.now)
            .filter(|(w, n, _)| is_free(w) && !self.others_could(s, *w, *n, cx));
        let found = alone.find_map(|(w, _, f)| {
            let left = f.refused.iter().flat_map(|r| s.pool.overlapping(r));
            let left = Vec::from_iter(left.take(limits::MAX_RESULT_BATCH_RUNS));
            (!left.is_empty()).then(|| (w, left, f.why.clone()))
        });
        drop(alone);
        let (Some((w, left, why)), Some(s)) = (found, &mut self.stewardship.steward) else {
            return;
        };
        let failed = Vec::from_iter(left.into_iter().map(|r| {
            let next = s.tries.overlapping(r).map(|(_, n)| *n).max().unwrap_or(0) + 1;
            s.tries.insert(r, next);
            (r, s.epoch.attempt(next))
        }));
        self.record_refused(w, &failed, &why, cx);
    }

    /// Makes the facts that say that these attempts have come to nothing.
    fn record_refused(&mut self, by: NodeId, failed: &[(Range, u64)], why: &str, cx: &mut Cx) {
        // A node chooses its name, and may take that of another one.
        let name = cx.peers.hello(&by).map_or("node", |hello| &hello.name);
        let mut why = format!("it has refused the result of {name} ({}): {why}", by.short());
        why.truncate(why.floor_char_boundary(limits::MAX_REASON));
        let run = |(tasks, attempt): &(Range, u64)| {
            let run =
                ResultRun::one(tasks.lo, *attempt, 0, Outcome::Success(TaskOutput::default()));
            ResultRun { count: tasks.len(), ..run }.into_fault(why.clone())
        };
        for some in failed.chunks(limits::MAX_RESULT_BATCH_RUNS) {
            self.make_fact(
                FactBody::ResultBatch(some.iter().map(run).collect()),
                FactOrigin::ResultBatch,
                cx,
            );
        }
    }
}
