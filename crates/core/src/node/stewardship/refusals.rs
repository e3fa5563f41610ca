//! Attempts whose results are refused. The node that made them gets no tasks of the step for ten minutes.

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
    /// As steward, counts attempts of `by` as failed by a fault of that node, as far as it holds these tasks.
    pub fn attempts_refused(&mut self, by: NodeId, tasks: Attempts<Range>, why: &str, cx: &mut Cx) {
        let (id, now) = (self.id, cx.now);
        // A node chooses its name, and may take that of another one.
        let name = cx.peers.hello(&by).map_or("node", |hello| &hello.name);
        let node = format!("{name} ({})", by.short());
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
                s.exclusions.refuse(by, step as u16, why, now);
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
        let mut why = format!("it has refused the result of {node}: {why}");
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
