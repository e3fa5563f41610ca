//! A worker says what it holds of a job, and its steward's table follows it (P8).

use filch_types::ranges::{Range, RangeSet};
use filch_types::wire::{Given, JobBeat, JobBeatAck, JobState, LeaseRun};
use filch_types::{JobId, NodeId, Timestamp, limits};

use super::Steward;
use super::steward::WorkerLease;
use crate::node::Timer;
use crate::node::cx::Cx;
use crate::node::facts::Fold;
use crate::node::job::{Job, Tag, lease_run};
use crate::view::Role;

/// Runs of an answer at most: the rest is said the next time.
const MAX_REVOKED: usize = 4096;

/// Tasks that a worker listed, and those that it may not go on with.
#[derive(Default)]
struct Heard {
    listed: RangeSet,
    revoked: Vec<LeaseRun>,
    /// Done elsewhere.
    ended: Vec<Range>,
}

fn valid(run: &LeaseRun, total: u32) -> bool {
    run.count > 0 && run.range().hi <= total
}

impl Steward {
    /// Returns the tasks in a range by who holds them; `None` stands for nobody.
    pub fn parts_of(&self, range: Range) -> Vec<(Range, Option<(NodeId, Tag)>)> {
        let mut out: Vec<(Range, Option<(NodeId, Tag)>)> =
            self.leased.overlapping(range).map(|(r, v)| (r, Some(*v))).collect();
        out.extend(self.leased.gaps(range).into_iter().map(|r| (r, None)));
        out
    }

    /// Moves tasks that `w` gave away to the lease of their new holder. Returns the holders whose lease goes on by that.
    fn gave(&mut self, w: NodeId, g: &Given, until: Timestamp) -> Vec<(NodeId, Timestamp)> {
        let mut thieves = Vec::new();
        for (r, holder) in self.parts_of(g.run.range()) {
            let Some((n, old)) = holder.filter(|_| g.to != w) else { continue };
            // A thief that gave its loot on may have been heard first, and so may the victim of a thief before its own victim.
            let fresh = old.attempt != g.run.attempt || old.hops < g.run.hops;
            let ahead = old.attempt == g.run.attempt && old.hops.saturating_add(1) < g.run.hops;
            if !(if n == w { fresh } else { ahead }) {
                continue;
            }
            self.leased.insert(r, g.to, Tag::of(&g.run));
            let thief = self.workers.entry(g.to).or_default();
            // What it last said of an earlier attempt says nothing of this one.
            thief.running.remove(r);
            let running = thief.running.clone();
            thief.incoming.push((r, until));
            thief.expires = thief.expires.max(until);
            thieves.push((g.to, thief.expires));
            self.set_running(g.to, &running);
        }
        thieves
    }

    /// Compares a run that `w` lists with the leases, and decides who holds it.
    fn lists(&mut self, fold: &Fold, w: NodeId, run: &LeaseRun, heard: &mut Heard) {
        let mut listed = RangeSet::from_range(run.range());
        let tag = Tag::of(run);
        for (r, holder) in self.parts_of(run.range()) {
            if self.hear_speculative(w, r, tag, holder) {
                continue;
            }
            match holder {
                // Said before it gave the tasks away and got them back, or before another attempt was granted to it.
                Some((n, old)) if n == w && (old.attempt, old.hops) > (tag.attempt, tag.hops) => {
                    // A node that believes in a refused result lists that attempt for ever, and never begins a later one.
                    if old.attempt > tag.attempt {
                        fold.failed_at(r, tag.attempt).into_iter().for_each(|r| listed.remove(r));
                    }
                }
                Some((n, old)) if n == w => {
                    if old != tag {
                        self.leased.insert(r, w, tag);
                    }
                }
                // A thief that lists its loot before its victim reported it.
                Some((_, old)) if old.attempt == tag.attempt && tag.hops > old.hops => {
                    self.leased.insert(r, w, tag)
                }
                Some(_) => heard.revoked.push(lease_run(r, tag)),
                None => self.lists_unleased(fold, w, r, tag, heard),
            }
        }
        listed.iter().for_each(|r| heard.listed.insert(r));
    }

    /// Leases listed tasks to the worker that nobody has a lease of, if they are still to be done;
    /// revokes the others.
    fn lists_unleased(&mut self, fold: &Fold, w: NodeId, r: Range, tag: Tag, heard: &mut Heard) {
        // Its result may be under way already, and not come.
        let mut back: RangeSet =
            self.pool.overlapping(r).chain(self.coming.overlapping(r)).collect();
        for failed in fold.failed_at(r, tag.attempt) {
            back.remove(failed);
            heard.revoked.push(lease_run(failed, tag));
        }
        for free in back.iter() {
            self.pool.remove(free);
            self.leased.insert(free, w, tag);
        }
        let begun = fold.tree().rooted().overlapping(r);
        heard.revoked.extend(begun.map(|begun| lease_run(begun, tag)));
        for done in fold.done().overlapping(r) {
            heard.revoked.push(lease_run(done, tag));
            heard.ended.push(done);
        }
    }

    /// Takes back tasks that `w` holds by this table, does not list, and that are not on their way
    /// to it.
    fn misses(&mut self, fold: &Fold, w: NodeId, lease: &WorkerLease, listed: &RangeSet) {
        for (range, _) in self.leased.held_by(w) {
            for gap in listed.gaps(range) {
                let mut missing = RangeSet::from_range(gap);
                lease.pending.values().flat_map(|(rs, _)| rs).for_each(|r| missing.remove(*r));
                lease.incoming.iter().for_each(|(r, _)| missing.remove(*r));
                for r in missing.iter().collect::<Vec<_>>() {
                    self.leased.remove(r);
                    self.repool(fold, r);
                }
            }
        }
    }

    /// Returns the tasks that `w` executes, of those that it holds here. A heartbeat that was under
    /// way for long speaks of attempts that are over: it says nothing of the ones that came after
    /// them, and P14 would charge those.
    fn executing(&self, w: NodeId, jb: &JobBeat) -> RangeSet {
        let mut own = RangeSet::default();
        for run in &jb.held {
            let mine = |(r, (n, tag)): (Range, &(NodeId, Tag))| {
                (*n == w && tag.attempt == run.attempt).then_some(r)
            };
            self.leased.overlapping(run.range()).filter_map(mine).for_each(|r| own.insert(r));
            if run.count > 0 && self.speculation.has(run.range(), w, run.attempt) {
                own.insert(run.range());
            }
        }
        jb.running.iter().flat_map(|r| own.overlapping(*r).collect::<Vec<_>>()).collect()
    }
}

impl Job {
    /// Handles a heartbeat of `w` to this node as the steward of the job.
    pub fn steward_beat(&mut self, w: NodeId, jb: JobBeat, cx: &mut Cx) -> JobBeatAck {
        debug_assert_eq!(jb.job, self.id, "an input goes to the job that it is for");
        let (me, now, until) = (cx.me, cx.now, cx.now + cx.cfg.timing.lease);
        let says = |steward, epoch, state| JobBeatAck::new(jb.job, steward, epoch, state);
        if cx.tombstones.has(&jb.job) {
            return JobBeatAck { revoked: jb.held, ..says(Some(me), jb.epoch, JobState::Deleted) };
        }
        self.asked_as_steward(w, jb.epoch, cx);
        let lives =
            self.replication.role() == Role::Replica || cx.alive(self.stewardship.steward_id);
        let state = self.state;
        // A node that only helps, for somebody who is gone, knows as little as who never heard of the job.
        let named = Some(self.stewardship.steward_id).filter(|_| lives);
        let Some(s) = self.stewardship.steward.as_mut() else {
            return says(named, self.stewardship.epoch, state);
        };
        if !s.workers.contains_key(&w) && s.workers.len() >= limits::MAX_PEERS {
            return says(Some(me), s.epoch, state);
        }
        let (fold, total) = (self.facts.fold(), self.facts.fold().total());
        let mut lease = s.workers.get_mut(&w).map(std::mem::take).unwrap_or_default();
        lease.expires = until;
        let mut renewed = vec![(w, until)];
        for g in jb.given.iter().filter(|g| valid(&g.run, total)) {
            if g.seq > lease.given_seen {
                lease.given_seen = g.seq;
                renewed.extend(s.gave(w, g, until));
            }
        }
        if jb.epoch == s.epoch {
            lease.pending.retain(|grant, _| *grant > jb.seen_grant);
        }
        lease.pending.retain(|_, (_, until)| *until > now);
        let mut heard = Heard::default();
        jb.held
            .iter()
            .filter(|r| valid(r, total))
            .for_each(|run| s.lists(fold, w, run, &mut heard));
        for r in heard.listed.iter() {
            lease.incoming.retain(|(i, _)| i.intersect(r).is_empty());
        }
        lease.incoming.retain(|(_, until)| *until > now);
        s.misses(fold, w, &lease, &heard.listed);
        let coming: Vec<Range> = lease.pending.values().flat_map(|(rs, _)| rs).copied().collect();
        s.prune_speculation(w, &heard.listed, &coming);
        lease.running = s.executing(w, &jb);
        s.set_running(w, &lease.running);
        // Failures that wait for a decision are nothing to steal either.
        let failed: RangeSet = jb.failures.iter().flat_map(|f| f.tasks.iter().copied()).collect();
        s.leased.set_failed(w, failed.len());
        s.observe(w, &lease.running, now);
        let (given_upto, epoch) = (lease.given_seen, s.epoch);
        s.workers.insert(w, lease);
        let revoked_parts = self.parts_listed(w, &jb.parts, cx);
        let mut revoked = if state == JobState::Active { heard.revoked } else { jb.held };
        revoked.truncate(MAX_REVOKED);
        heard.ended.truncate(MAX_REVOKED);
        cx.renew_leases(jb.job, renewed);
        self.offer_parts(cx);
        let (elsewhere, counts) = self.judge_failures(w, jb.failures, cx);
        revoked.extend(elsewhere);
        let steward = self.stewardship.steward.as_ref();
        let mut charged = steward.map(|s| s.exclusions.charged_on(&w)).unwrap_or_default();
        charged.extend(counts);
        let says = says(Some(me), epoch, state);
        JobBeatAck { given_upto, revoked, revoked_parts, ended: heard.ended, charged, ..says }
    }
}

impl Cx {
    fn renew_leases(&mut self, id: JobId, leases: Vec<(NodeId, Timestamp)>) {
        leases.into_iter().for_each(|(n, until)| self.timers.set(Timer::Lease(id, n), until));
    }
}
