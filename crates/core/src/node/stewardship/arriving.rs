//! Results on their way to a steward: it has heard the fact, and fetches the blobs that the fact names before it keeps it (P4). That may take
//! longer than the lease for which a new steward listens, and nobody runs these tasks again meanwhile.

use filch_types::NodeId;
use filch_types::fact::Fact;
use filch_types::ranges::Range;
use filch_types::time::Span;

use crate::node::Timer;
use crate::node::cx::Cx;
use crate::node::facts::tasks_of;
use crate::node::job::Job;

/// Returns the tasks that a fact has results of.
fn tasks(fact: &Fact, total: u32) -> impl Iterator<Item = Range> {
    tasks_of(&fact.body).0.into_iter().map(|(r, _)| r).filter(move |r| r.hi <= total)
}

impl Job {
    /// Keeps the tasks of a fact from being granted while its blobs are fetched.
    pub fn result_comes(&mut self, fact: &Fact) {
        let Some(s) = self.stewardship.steward.as_mut() else { return };
        for r in tasks(fact, self.facts.fold().total()) {
            s.pool.remove(r);
            s.coming.insert(r);
        }
    }

    /// Does the same for all facts whose blobs are fetched when this node becomes the steward.
    pub fn results_come(&mut self, cx: &mut Cx) {
        let id = self.id;
        cx.fetches.facts_from(id, |_| true).iter().for_each(|fact| self.result_comes(fact));
    }

    /// Stops waiting for results that a lost node was to give: they may still come from others.
    pub fn results_missed(&mut self, from: NodeId, cx: &mut Cx) {
        let id = self.id;
        cx.fetches.facts_from(id, |n| n == from).iter().for_each(|fact| self.result_came(fact, cx));
    }

    /// Ends the wait for a fact, because it is kept or was not to be had. Tasks without a result may be granted again.
    pub fn result_came(&mut self, fact: &Fact, cx: &mut Cx) {
        let Some(s) = self.stewardship.steward.as_mut().filter(|s| !s.coming.is_empty()) else {
            return;
        };
        let before = s.pool.len();
        for r in tasks(fact, self.facts.fold().total()) {
            s.coming.remove(r);
            s.repool(self.facts.fold(), r);
        }
        if s.pool.len() > before {
            cx.timers.sooner(Timer::Announce(self.id), cx.now + Span::millis(20));
        }
    }
}
