//! Repair: where copies of a job are lost for long, another member joins R (P12).

use filch_types::NodeId;
use filch_types::fact::FactBody;
use filch_types::time::Span;

use crate::node::cx::Cx;
use crate::node::job::Job;
use crate::node::peers::Peer;
use crate::node::{FactOrigin, Timer};
use crate::view::Role;

/// Number of peers asked whether they are there, before one of them becomes a member of R.
const PROBED: usize = 4;

impl Job {
    /// Starts or stops the clock of a repair after a change of liveness or holdings, and checks
    /// whether pins may go on.
    pub fn copies_changed(&mut self, cx: &mut Cx) {
        let now = cx.now;
        if self.replication.role != Role::Replica {
            return;
        }
        let counts = |h: &&NodeId| **h == cx.me || cx.alive(**h) && !self.is_filling(h, cx);
        let alive = self.replication.holders.keys().filter(counts).count();
        let under_replicated = alive < usize::from(self.manifest.k);
        self.replication.under_replicated_since = if under_replicated {
            self.replication.under_replicated_since.or(Some(now))
        } else {
            None
        };
        if under_replicated {
            let timing = &cx.cfg.timing;
            let wait = if self.has_lost_a_copy(cx) { timing.resend } else { timing.repair };
            cx.timers.ensure(Timer::Repair(self.id), now + wait);
        }
        self.try_pin(cx);
    }

    /// Returns whether this node keeps the job, and R has too few members without those that were removed from the cluster.
    pub fn has_lost_a_copy(&self, cx: &Cx) -> bool {
        let members = &self.replication.replicas;
        let left = members.iter().filter(|r| !cx.removed.contains(r)).count();
        self.replication.role == Role::Replica && left < members.len().min(self.manifest.k.into())
    }

    /// Returns whether a node has joined R later, and may not have the results yet.
    pub fn is_filling(&self, node: &NodeId, cx: &Cx) -> bool {
        if self.manifest.replicas.contains(node) || self.replication.is_awaited() {
            return false;
        }
        match *node == cx.me {
            true => {
                self.counts().finals < self.counts().total
                    && self.unheard_members(cx).next().is_some()
            }
            false => self.state.is_over() && !self.sync.was_settled(node),
        }
    }

    /// Returns whether a node lives and holds the job, and has its results or room for them.
    fn is_a_keeper(&self, node: &NodeId, cx: &Cx) -> bool {
        let is_full = cx.peers.get(node).is_some_and(Peer::disk_full);
        cx.alive(*node)
            && self.replication.holders.contains_key(node)
            && !(is_full && self.is_filling(node, cx))
    }

    /// Adds a peer to R that keeps the job although no fact names it as a member: the one that did
    /// is lost. Nobody would tell the peer anything, and it could not carry the job on alone.
    pub fn name_keeper(&mut self, p: NodeId, cx: &mut Cx) {
        if self.replication.left.remove(&p) {
            // It started again since, and was asked to keep the job.
            return self.refresh_replicas(cx);
        }
        if self.replication.has_room(&cx.removed)
            && !self.replication.replicas.contains(&p)
            && self.first_holder(cx)
        {
            self.make_fact(FactBody::AddReplica(p), FactOrigin::Here, cx);
        }
    }

    /// Returns whether this node is the first of R that lives and holds the job.
    pub fn first_holder(&self, cx: &Cx) -> bool {
        let holds = |r: &&NodeId| self.is_a_keeper(r, cx);
        self.replication.held() && self.replication.replicas.iter().find(holds) == Some(&cx.me)
    }

    /// Asks which members of R hold the job: the digests of the next heartbeats tell.
    fn ask_who_holds(&mut self, cx: &mut Cx) {
        let unsure: Vec<NodeId> = self
            .replication
            .replicas
            .iter()
            .copied()
            .filter(|r| !self.replication.holders.contains_key(r))
            .collect();
        unsure.iter().for_each(|r| self.sync.differs(r));
        cx.agenda.add(self.id);
        for r in unsure {
            if cx.alive(r) {
                cx.beat_soon(r);
            }
        }
    }

    /// Returns whether a node has room for the inputs, and is to get a copy.
    fn can_keep(&self, p: &NodeId, cx: &Cx) -> bool {
        let fits = |peer: &Peer| peer.has_room(self.manifest.spec.closure_bytes);
        let is_able = !self.replication.unable.contains_key(p);
        *p == cx.me || is_able && cx.peers.get(p).is_some_and(fits) && self.may_get(p, cx)
    }

    /// Adds another member to R if there were too few live copies for too long (P12).
    pub fn on_repair_timer(&mut self, cx: &mut Cx) {
        self.copies_changed(cx);
        let (now, wait) = (cx.now, cx.cfg.timing.repair);
        let Some(since) = self.replication.under_replicated_since else { return };
        // One of R does it.
        let mine = self.first_holder(cx);
        // A submit that waits for its copies does not wait five minutes for a member that died.
        let urgent = self.replication.submission.is_some() || self.has_lost_a_copy(cx);
        let due = since + if urgent { cx.cfg.timing.resend } else { wait };
        if now < due {
            return cx.timers.set(Timer::Repair(self.id), due);
        }
        cx.timers.set(Timer::Repair(self.id), now + cx.cfg.timing.resend);
        if !self.replication.replicas.iter().any(|r| cx.alive(*r)) {
            return self.name_itself(cx);
        }
        // Members of R that live but do not hold it yet are on their way, unless their disk is full; or they have said so long ago, to a
        // life of this node before.
        let is_coming = |r: &&NodeId| {
            cx.alive(**r) && !self.replication.holders.contains_key(r) && self.can_keep(r, cx)
        };
        let coming = self.replication.replicas.iter().filter(is_coming).count();
        let alive = self.replication.holders.keys().filter(|h| self.is_a_keeper(h, cx)).count();
        let is_enough = alive + coming >= usize::from(self.manifest.k);
        if is_enough || coming > 0 {
            if mine { self.resend_replication(cx) } else { self.ask_who_holds(cx) }
        }
        if is_enough || !mine || !self.replication.has_room(&cx.removed) {
            return;
        }
        let mut others = cx.usable_peers();
        others.retain(|p| !self.replication.replicas.contains(p) && !self.replication.has_left(p));
        others.retain(|p| self.can_keep(p, cx));
        let results = self.facts.fold().bytes();
        others.retain(|p| cx.peers.get(p).is_some_and(|peer| !peer.is_filled_by(results)));
        if let Some(new) = cx.one_heard_of_late(others) {
            tracing::info!(job = ?self.id, peer = ?new, "copies are missing for long: another node is to keep the job");
            self.make_fact(FactBody::AddReplica(new), FactOrigin::Here, cx);
        }
    }
}

impl Cx {
    /// Returns whether a peer was heard from in this last time.
    pub fn heard_within(&self, p: &NodeId, time: Span) -> bool {
        self.peers.get(p).is_some_and(|p| self.now.since(p.last_heard()) < time)
    }

    /// Returns one of these peers that was heard from recently. R never forgets a member, so none
    /// is spent on a peer that fell silent since its last probe. If nobody was heard from recently,
    /// some are asked, for the next time.
    fn one_heard_of_late(&mut self, peers: Vec<NodeId>) -> Option<NodeId> {
        let late = Span(2 * self.cfg.timing.resend.0);
        let there: Vec<NodeId> =
            peers.iter().copied().filter(|p| self.heard_within(p, late)).collect();
        let n = self.below(there.len());
        if there.is_empty() {
            let first = self.below(peers.len());
            peers
                .iter()
                .cycle()
                .skip(first)
                .take(PROBED.min(peers.len()))
                .for_each(|p| self.probe_now(*p));
        }
        there.get(n).copied()
    }
}
