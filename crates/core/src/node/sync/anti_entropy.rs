//! Anti-entropy among the replicas of a job: merge is union (P10), absence means nothing (P11).

use std::collections::BTreeSet;

use filch_types::wire::{JobState, Refusal, Request, Response, Summary};
use filch_types::{FactId, JobId, NodeId};

use crate::io::{Output, Token};
use crate::node::cx::Cx;
use crate::node::facts::bits_of;
use crate::node::job::Job;
use crate::node::{RequestKind, Timer};
use crate::view::Role;

/// Fact ids of one answer, and facts asked for at once: a frame holds most facts of that many ids.
const MAX_IDS: usize = 1024;
/// Facts pushed at once.
const MAX_PUSH: usize = 512;
/// A sweep that brought so many facts and left some out is followed by another at once.
const WORTH: usize = 16;

/// One question of a comparison with a peer.
#[derive(Clone, Copy, Debug)]
pub struct Comparison {
    pub job: JobId,
    /// Of the numbers of its buckets.
    bits: u32,
    /// Digest of the facts that were here when the sweep began: an answer says nothing of what came
    /// since.
    own: (u32, FactId),
    /// The first bucket asked for.
    from: u16,
    /// In earlier buckets the peer has facts that are not here yet.
    lacks: bool,
    /// And some that were not even shown.
    unheard: bool,
    /// Facts that this sweep has brought.
    taken: usize,
    /// Some were asked for and not taken: they did not fit a frame, or are pins whose result batches come later (P4).
    left: bool,
}

/// A call for facts, as a step of a sweep over all buckets.
#[derive(Clone, Copy, Debug)]
pub struct Pull {
    at: Comparison,
    asked: usize,
    /// The bucket from where it goes on.
    next: Option<u16>,
}

impl Pull {
    pub fn job(&self) -> JobId {
        self.at.job
    }
}

/// Returns the facts here that are in these buckets.
fn in_buckets<'a>(
    job: &'a Job,
    buckets: &'a [u16],
    bits: u32,
) -> impl Iterator<Item = FactId> + 'a {
    buckets
        .iter()
        .filter(move |b| *b >> bits == 0)
        .flat_map(move |b| job.facts.fold().facts().bucket(*b, bits))
}

impl Job {
    /// Goes on with a sweep after a call for facts: `came` of them, of which `taken` are on their way to the disk.
    pub fn on_pulled(&mut self, from: NodeId, pull: Pull, came: usize, taken: usize, cx: &mut Cx) {
        let Pull { at: mut c, asked, next } = pull;
        debug_assert_eq!(c.job, self.id, "an answer goes to the job that it is for");
        c.taken += taken;
        c.left |= came < asked || taken < came;
        self.sweep_on(from, c, next, cx);
    }

    /// Answers a node that compares its facts with those here.
    pub fn on_digest(
        &mut self,
        from: NodeId,
        token: Token,
        buckets: &[u64],
        first: u16,
        keeps: bool,
        cx: &mut Cx,
    ) {
        if keeps {
            // It may have said the contrary before it was asked to keep the job again.
            self.sync.non_holders.remove(&from);
        }
        // A member of R that does not keep the job (its disk went back to before it did) has to be asked again.
        let (Role::Replica, Some(bits)) = (self.replication.role(), bits_of(buckets.len())) else {
            return cx.refuse(token, Refusal::UnknownJob);
        };
        let own = self.facts.fold().facts().buckets(bits);
        let (mut covered, mut facts, mut more) = (Vec::new(), Vec::new(), false);
        let differ = (0u16..)
            .zip(own.iter().zip(buckets))
            .filter(|(_, (own, theirs))| own != theirs)
            .map(|(b, _)| b);
        for b in differ.skip_while(|b| *b < first) {
            let ids: Vec<FactId> = self.facts.fold().facts().bucket(b, bits).collect();
            if facts.len() + ids.len() > MAX_IDS && !covered.is_empty() {
                more = true;
                break;
            }
            covered.push(b);
            facts.extend(ids.into_iter().take(MAX_IDS));
        }
        cx.respond(token, Response::FactIds { buckets: covered, facts, more });
    }

    /// Has this node read along for a client, or catch up if it keeps the job.
    pub fn on_watch(&mut self, cx: &mut Cx) {
        self.replication.read_along();
        if self.replication.role() == Role::Observer {
            cx.timers.sooner(Timer::AntiEntropy(self.id), cx.now);
        }
        self.compare_with_those_ahead(cx);
        // A result goes at once only to as many replicas as it needs copies. The steward is one of them.
        let steward = self.stewardship.steward_id();
        let lags = self.replication.role() == Role::Replica
            && self.replication.held()
            && self.state == JobState::Active
            && !cx.disk_is_full();
        if lags && steward != cx.me && cx.alive(steward) {
            if cx.compares_with(steward, self.id) {
                cx.timers.sooner(Timer::AntiEntropy(self.id), cx.now + cx.cfg.timing.hedge);
            } else {
                self.compare_with(steward, cx);
            }
        }
        self.refresh_state(false, cx);
    }

    /// Compares the facts here with those of all members that may have more results.
    pub fn compare_with_those_ahead(&mut self, cx: &mut Cx) {
        let unasked = self.members_ahead(cx).filter(|p| !cx.compares_with(*p, self.id));
        for p in unasked.collect::<Vec<_>>() {
            self.compare_with(p, cx);
        }
    }

    /// Returns the living members of R that may have results which this replica lacks: one of the two was away, or a cancel has come.
    pub fn members_ahead(&self, cx: &Cx) -> impl Iterator<Item = NodeId> {
        let fold = self.facts.fold();
        let lacks = self.replication.role() == Role::Replica
            && self.replication.held()
            && !fold.complete()
            && (self.state.is_over() || !cx.disk_is_full());
        self.unheard_members(cx).filter(move |_| lacks)
    }

    /// Returns another member of R, if this one was away lately and has not compared its facts with any since. Its tasks may fail only because
    /// it has no network, and a final failure would overrule what the others have done meanwhile (P9).
    pub fn missed_since_return(&self, cx: &Cx) -> Option<NodeId> {
        let cannot_compare = |p: NodeId| self.sync.lacks(&p) || cx.disk_is_full();
        let waits = self.sync.is_apart
            && self.replication.role() == Role::Replica
            && cx.now.since(cx.back_since) < cx.cfg.timing.absence
            && !self.living_members(cx).any(cannot_compare);
        let mut others = self.replication.replicas().iter().copied();
        others.find(|p| waits && *p != cx.me && !cx.removed.contains(p))
    }

    /// Returns a member of R that has fallen silent lately, if no other one lives. This node cannot tell that from the loss of its own network.
    pub fn cut_off_from(&self, cx: &Cx) -> Option<NodeId> {
        let is_recent = |since| cx.now.since(since) < cx.cfg.timing.absence;
        let is_silent = |n: &NodeId| {
            let peer = cx.peers.get(n).filter(|_| !cx.removed.contains(n));
            peer.is_some_and(|p| p.is_silent() && is_recent(p.last_heard()))
        };
        let silent = self.replication.replicas().iter().copied().find(is_silent);
        silent.filter(|_| self.living_members(cx).next().is_none())
    }

    /// Returns the living members of R that may have any facts which never came here.
    pub fn unheard_members(&self, cx: &Cx) -> impl Iterator<Item = NodeId> {
        self.living_members(cx).filter(|p| self.sync.ahead.contains(p) && !self.sync.lacks(p))
    }

    /// Compares the facts here with those of another node, if they may differ.
    pub fn on_anti_entropy_timer(&mut self, cx: &mut Cx) {
        if self.replication.role() == Role::Helper {
            return;
        }
        if cx.now < self.outbox.quiet_until() {
            return cx.timers.set(Timer::AntiEntropy(self.id), self.outbox.quiet_until());
        }
        if self.replication.role() == Role::Replica && !self.replication.held() {
            cx.timers.set(Timer::AntiEntropy(self.id), cx.now + cx.cfg.timing.anti_entropy);
            return self.decline(cx);
        }
        let active = self.state == JobState::Active;
        let observer = self.replication.role() == Role::Observer;
        let settled = self.living_members(cx).all(|r| self.sync.settled.contains(&r));
        let busy = active
            || !settled
            || !self.outbox.is_empty()
            || !self.pins.is_idle()
            || !self.replication.held();
        if let Some(p) = self.next_to_compare(cx) {
            self.compare_with(p, cx);
        }
        if busy && (active || !observer) {
            let again = if observer { cx.cfg.timing.beat } else { cx.cfg.timing.anti_entropy };
            cx.timers.set(Timer::AntiEntropy(self.id), cx.now + again);
        } else if observer {
            // Nobody tells an observer that the job was deleted: it asks, seldom.
            let t = &cx.cfg.timing;
            let again = if settled { t.seldom() } else { t.anti_entropy };
            cx.timers.set(Timer::AntiEntropy(self.id), cx.now + again);
        } else {
            cx.agenda.remove(&self.id);
        }
    }

    /// Returns the other members of R that are believed alive.
    pub fn living_members(&self, cx: &Cx) -> impl Iterator<Item = NodeId> {
        self.replication.replicas().iter().copied().filter(|r| *r != cx.me && cx.alive(*r))
    }

    /// Returns the node to compare facts with next: a member of R with other facts, if there is one.
    fn next_to_compare(&self, cx: &mut Cx) -> Option<NodeId> {
        let observer = self.replication.role() == Role::Observer;
        let strayed = self.outbox.strayed() as usize;
        let mut others: Vec<NodeId> =
            self.living_members(cx).filter(|r| !self.sync.settled.contains(r)).collect();
        // A member that does not know the job says nothing of its end: others of R may, whom this reader agreed with before it.
        let astray = observer && strayed > 0;
        if astray || others.is_empty() && (self.state == JobState::Active || observer) {
            others = self.living_members(cx).collect();
        }
        // All of R may have lost the job, or be gone. A node that helped may have heard that it was deleted: they are asked in turn.
        let in_turn = astray || observer && others.is_empty();
        if in_turn {
            let members: BTreeSet<NodeId> = others.iter().copied().collect();
            others.extend(cx.usable_peers().into_iter().filter(|p| !members.contains(p)));
        }
        let n = if in_turn { strayed % others.len().max(1) } else { cx.below(others.len()) };
        others.get(n).copied()
    }

    /// Asks which facts `p` has of the job: the start of a sweep.
    pub fn compare_with(&mut self, p: NodeId, cx: &mut Cx) {
        let (bits, own) = (self.facts.fold().facts().bits(), self.facts.fold().digest());
        let start = Comparison {
            job: self.id,
            bits,
            own,
            from: 0,
            lacks: false,
            unheard: false,
            taken: 0,
            left: false,
        };
        self.compare(p, start, cx);
    }

    fn compare(&mut self, p: NodeId, c: Comparison, cx: &mut Cx) {
        let (buckets, keeps) =
            (self.facts.fold().facts().buckets(c.bits), self.replication.role() == Role::Replica);
        cx.ask(
            p,
            Request::Digest { job: c.job, buckets, from: c.from, keeps },
            RequestKind::Digest(c),
        );
    }

    /// Goes on with a sweep. Regular rounds wait for it; should it break off, they come.
    fn sweep_on(&mut self, p: NodeId, c: Comparison, next: Option<u16>, cx: &mut Cx) {
        let now = cx.now;
        match next {
            Some(from) => {
                cx.timers.set(Timer::AntiEntropy(c.job), now + cx.cfg.timing.anti_entropy);
                self.compare(p, Comparison { from, ..c }, cx);
            }
            None if c.left && c.taken >= WORTH => {
                cx.timers.sooner(Timer::AntiEntropy(c.job), now + cx.cfg.timing.quiet_min);
            }
            None => {}
        }
    }

    /// Returns facts in these buckets that a peer lacks. Result batches come first: a pin is only kept next to them (P4).
    fn lacking_there(&self, buckets: &[u16], bits: u32, theirs: &BTreeSet<FactId>) -> Vec<FactId> {
        let extra = in_buckets(self, buckets, bits).filter(|f| !theirs.contains(f));
        let (mut extra, rest): (Vec<FactId>, Vec<_>) =
            extra.partition(|f| self.facts.fold().result_batch(f).is_some());
        extra.extend(rest);
        extra.truncate(MAX_PUSH);
        extra
    }

    /// Returns whether the facts of this reader say that the job has ended while its steward grants tasks. Then every replica that had them is
    /// lost, and they count for nothing (P4).
    fn outlives_replicas(&self, me: NodeId) -> bool {
        let ended = matches!(self.state, JobState::Succeeded | JobState::Failed);
        let grants = |s: &Summary| s.state == JobState::Active && s.grantable > 0;
        let reader = self.replication.role() == Role::Observer && self.manifest.owner != me;
        reader && ended && self.sync.summary().is_some_and(grants)
    }

    /// Compares the facts of a peer in the buckets that differ: pulls what is missing here, pushes
    /// what is missing there.
    pub fn on_fact_ids(
        &mut self,
        from: NodeId,
        c: Comparison,
        buckets: Vec<u16>,
        facts: Vec<FactId>,
        more: bool,
        cx: &mut Cx,
    ) {
        let (me, id) = (cx.me, c.job);
        let next = buckets
            .iter()
            .max()
            .map(|b| b.saturating_add(1))
            .filter(|b| more && *b > c.from && b >> c.bits == 0);
        let theirs: BTreeSet<FactId> = facts.into_iter().collect();
        self.known_there();
        if self.replication.role() == Role::Helper && self.outbox.is_empty() {
            // It wants to know where the job stands, not all of its facts: that says a claim.
            self.stewardship.suppose(from);
            return;
        }
        if self.replication.role() == Role::Replica && !self.replication.held() {
            // It asked whether the job is over. Facts are kept once the job itself is (P1).
            return;
        }
        let missing: Vec<FactId> =
            theirs.iter().filter(|f| self.facts.lacks(f)).copied().take(MAX_IDS).collect();
        let mut extra = self.lacking_there(&buckets, c.bits, &theirs);
        let lacks = c.lacks || !theirs.iter().all(|f| self.facts.fold().has(f));
        let unheard = c.unheard
            || !theirs.iter().all(|f| self.facts.fold().has(f) || self.earlier.was_shown(f));
        if !more && !lacks {
            self.sync.caught_up(&from);
            self.earlier.agrees(from);
        }
        if !more && !unheard {
            self.compared(from);
        }
        if !extra.is_empty() && from == self.stewardship.steward_id() && self.outlives_replicas(me)
        {
            extra.retain(|f| !self.outbox.contains(f) && !self.facts.fold().is_cancel(f));
            return self.let_go(extra, cx);
        }
        if self.replication.role() == Role::Observer {
            // Its results count for nothing; a cancel holds wherever it is remembered (P11).
            extra.retain(|f| self.facts.fold().is_cancel(f));
        }
        let member =
            self.replication.role() != Role::Helper && self.replication.replicas().contains(&from);
        if c.from == 0
            && buckets.is_empty()
            && missing.is_empty()
            && self.facts.fold().digest() == c.own
        {
            self.sync.agrees(from);
            self.copies_listed(from, None, cx);
        } else {
            self.copies_listed(from, Some(&theirs), cx);
        }
        if member && !extra.is_empty() {
            cx.emit(Output::SendFacts(from, id, extra));
        }
        let at = Comparison { lacks, unheard, ..c };
        if missing.is_empty() {
            return self.sweep_on(from, at, next, cx);
        }
        let pull = Pull { at, asked: missing.len(), next };
        cx.ask(from, Request::GetFacts { job: id, facts: missing }, RequestKind::GetFacts(pull));
    }

    /// Asks a member of R again to keep the job, because it does not know it: its store was wiped, or the call got lost.
    pub fn replica_lacks(&mut self, p: NodeId, cx: &mut Cx) {
        self.unknown_there(cx);
        self.replication.set_holder(p, None);
        self.sync.settled.remove(&p);
        self.earlier.agrees(p);
        let manifest = (*self.signed).clone();
        if self.replication.held() && self.replication.replicas().contains(&p) {
            cx.ask(p, Request::Replicate(manifest), RequestKind::Replicate(self.id));
        }
        self.copies_changed(cx);
    }
}

impl Cx {
    /// Returns whether a sweep with `p` is under way.
    pub fn compares_with(&self, p: NodeId, id: JobId) -> bool {
        let same = |kind: &RequestKind| match kind {
            RequestKind::Digest(c) => c.job == id,
            RequestKind::GetFacts(pull) => pull.at.job == id,
            _ => false,
        };
        self.effects.asked(same).any(|peer| peer == p)
    }
}
