//! Results that are not taken: their files are not what the job declares, or they break a rule. They count as failed attempts of the node
//! that made them.

use filch_types::fact::{Fact, FactBody, FactError};
use filch_types::{Cause, FactId, NodeId, Outcome};

use super::tasks_of;
use crate::node::FactOrigin;
use crate::node::cx::Cx;
use crate::node::job::Job;
use crate::view::Role;

/// Refused facts that are kept in mind for a job; beyond it, all are looked at again when they come.
const MAX_REFUSED: usize = 4096;

impl Job {
    /// Refuses results for good, whoever sends them again. They count against their author, or against the node that they came `from`
    /// if the author was never met: no honest node passes them on.
    pub fn refuse(&mut self, from: NodeId, id: FactId, fact: &Fact, why: &str, cx: &mut Cx) {
        let is_met = fact.by == cx.me || cx.peers.get(&fact.by).is_some();
        let liar = if is_met { fact.by } else { from };
        cx.reject(liar, format!("results of job {} are refused: {why}", self.id.short()));
        if self.facts.refused.len() >= MAX_REFUSED {
            self.facts.refused.clear();
        }
        self.facts.refused.insert(id);
        self.facts.coming.remove(&id);
        if self.manifest.owner == cx.me {
            self.earlier.show(id);
        }
        self.answer_refused(id, fact.by, cx);
        self.attempts_refused(liar, tasks_of(&fact.body).0, why, cx);
        self.result_came(fact, cx);
    }

    /// Returns whether results that come `from` a node have an author whom it has made up. A job may be of another cluster, with
    /// results of its members: so its owner is believed, and nodes that did not keep it from the start believe its keepers.
    pub(super) fn is_forged(&self, from: NodeId, author: NodeId, cx: &Cx) -> bool {
        let (owner, is_first) = (self.manifest.owner, self.manifest.replicas.contains(&cx.me));
        let only_reads = self.replication.role() == Role::Observer;
        let is_believed =
            from == owner || only_reads || !is_first && self.replication.was_member(&from);
        !is_believed && !cx.keys.was_member(author) && cx.keys.was_member(owner)
    }

    /// Drops such results. The certificate of their author may be on its way, so they count against their sender only if they come again.
    pub(super) fn on_forged(&mut self, from: NodeId, id: FactId, fact: &Fact, cx: &mut Cx) {
        let why = "its results are signed with a key that is no member's";
        cx.reject(from, why);
        self.on_bad_fact(id, from, Some(fact.body.clone()), why, cx);
    }

    /// Drops a fact of the node that sent it, which breaks a rule or has a wrong signature. If it was damaged on its way, it comes again in
    /// good order. If it comes like this again, its results are failed attempts. Without a `body` that can be read, they may be those
    /// of any task that the node holds.
    pub fn on_bad_fact(
        &mut self,
        id: FactId,
        by: NodeId,
        body: Option<FactBody>,
        why: &str,
        cx: &mut Cx,
    ) {
        if self.facts.bad.len() >= MAX_REFUSED {
            self.facts.bad.clear();
        }
        if !self.facts.bad.insert(id) {
            let tasks = body.map_or_else(|| self.attempts_held_by(by), |body| tasks_of(&body).0);
            self.attempts_refused(by, tasks, why, cx);
        }
    }

    /// Sends results of this node's own that do not fit one fact in several. A single one that does not fit is a fault.
    pub fn not_signed(&mut self, body: FactBody, origin: FactOrigin, e: &FactError, cx: &mut Cx) {
        cx.reject(cx.me, e.to_string());
        let FactBody::ResultBatch(mut runs) = body else { return };
        let rest = runs.split_off(runs.len().div_ceil(2));
        if rest.is_empty() {
            runs.retain(|run| !matches!(run.outcome, Outcome::Failed(Cause::Fault(_), _)));
            let why = format!("its result cannot be sent: {e}");
            runs = runs.into_iter().map(|run| run.into_fault(&*why)).collect();
        }
        for runs in [runs, rest].into_iter().filter(|runs| !runs.is_empty()) {
            self.make_fact(FactBody::ResultBatch(runs), origin, cx);
        }
    }

    /// Tells the author that the matter is settled, or it would send the results for ever. The owner counts such answers as copies, and so
    /// gets none.
    pub fn answer_refused(&mut self, id: FactId, author: NodeId, cx: &mut Cx) {
        if author != self.manifest.owner {
            self.send_stored(author, vec![id], cx);
        }
    }
}
