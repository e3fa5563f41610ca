//! An orderly end of a node, as far as it concerns one job.

use filch_types::NodeId;
use filch_types::ranges::Range;
use filch_types::wire::Request;

use crate::io::LaunchId;
use crate::node::RequestKind;
use crate::node::cx::Cx;
use crate::node::job::Job;

impl Job {
    /// Gives back what has not started, and has the rest end soon.
    pub fn drain(&mut self, cx: &mut Cx) {
        // Who had lost the job may have got it again.
        self.sync.all_may_hold();
        self.give_up_queued(cx);
        let launches: Vec<LaunchId> = self.work.launches.iter().copied().collect();
        launches.into_iter().for_each(|l| cx.checkpoint(l));
        self.set_runnable(false, cx);
        self.flush_result_batch(cx);
        self.flush_parts(cx);
    }

    /// Gives back what has not started.
    pub fn give_up_queued(&mut self, cx: &mut Cx) {
        let all = Range::new(0, self.facts.fold().total());
        let dropped = self.work.unqueue(all, cx);
        let dropped = dropped + self.divide.drop_waiting() as u64;
        self.work.lines = Default::default();
        if dropped > 0 {
            self.report(cx);
        }
    }

    /// Asks members of R that do not ack results whether they keep the job. A member may have lost
    /// it with its disk: then this node does not wait for that member. The results are still on
    /// this node's disk when somebody keeps the job again.
    pub fn ask_who_keeps(&mut self, cx: &mut Cx) {
        if !cx.is_draining() {
            return;
        }
        let silent = |r: &NodeId| {
            *r != cx.me && cx.alive(*r) && !self.sync.lacks(r) && self.outbox.waits_for(r)
        };
        let silent: Vec<NodeId> =
            self.replication.replicas().iter().copied().filter(silent).collect();
        for p in silent {
            cx.ask(p, Request::Manifest(self.id), RequestKind::Manifest(self.id));
        }
    }

    /// Returns whether results are still to be delivered to members of R that live. Members that are gone, or do not know the job,
    /// are not waited for.
    pub fn owes(&self, cx: &Cx) -> bool {
        let takes = |r: &NodeId| *r != cx.me && cx.alive(*r) && !self.sync.lacks(r);
        self.replication.replicas().iter().any(|r| takes(r) && self.outbox.owes(r))
    }
}
