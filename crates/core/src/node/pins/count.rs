//! The owner: counts the copies of results and pins the winners once there are enough (P6, P9).

use std::collections::BTreeSet;

use filch_types::fact::FactBody;
use filch_types::ranges::Range;
use filch_types::time::Span;
use filch_types::{FactId, NodeId, StoreId, limits};

use crate::node::cx::Cx;
use crate::node::job::Job;
use crate::node::pins::MAX_ELSEWHERE;
use crate::node::{FactOrigin, Timer};

impl Job {
    /// Counts a store that is known to hold a result batch (P6).
    pub fn copy_known(&mut self, result_batch: FactId, who: NodeId, store: StoreId, cx: &mut Cx) {
        let open = match self.facts.fold().result_batch(&result_batch) {
            Some(_) => self.facts.fold().unpinned(&result_batch).next().is_some(),
            // Pins and the like are acked, too.
            None if self.facts.fold().has(&result_batch) => false,
            // Heard from another replica before the result batch itself arrived.
            None => {
                self.pins.copies.contains_key(&result_batch)
                    || self.pins.copies.len() < MAX_ELSEWHERE
            }
        };
        if open {
            if self.pins.copies.entry(result_batch).or_default().insert(who, store).is_none() {
                self.pins.last_copy = cx.now;
            }
            // What others have and is not here yet is looked at once it is: there may be thousands of them, and this runs for each fact.
            if self.facts.fold().result_batch(&result_batch).is_some() {
                self.pins.pinnable.insert(result_batch);
            }
            cx.timers.ensure(Timer::Lonely(self.id), cx.now + cx.cfg.timing.lonely_pin);
        } else {
            self.pins.copies.remove(&result_batch);
        }
    }

    /// Handles a divided task that is complete here. If it has parts, what is pinned is their sum.
    pub fn divided_done(&mut self, index: u32, cx: &mut Cx) {
        if self.facts.fold().needs_sum(index) {
            self.pins.unsummed.insert(index);
            cx.timers.ensure(Timer::Lonely(self.id), cx.now + cx.cfg.timing.lonely_pin);
        }
    }

    /// Repeats `divided_done` after a restart for all tasks that were complete before.
    pub fn divided_done_before(&mut self, cx: &mut Cx) {
        if !self.facts.fold().tree().any() {
            return;
        }
        let all = Range::new(0, self.facts.fold().total());
        for index in self.facts.fold().pins().gaps(all).into_iter().flat_map(|r| r.lo..r.hi) {
            self.divided_done(index, cx);
        }
    }

    /// Writes the sums that are missing, as many as one fact takes. Returns whether there are any.
    fn sum_up(&mut self, cx: &mut Cx) -> bool {
        let fold = self.facts.fold();
        self.pins.unsummed.retain(|index| fold.needs_sum(*index));
        let sums = self.pins.unsummed.iter().filter_map(|index| fold.tree().sum(*index));
        let sums = Vec::from_iter(sums.take(limits::MAX_PART_RESULTS));
        if sums.is_empty() {
            return false;
        }
        self.pins.in_flight = true;
        self.make_fact(FactBody::Parts(sums), FactOrigin::Pin, cx);
        true
    }

    /// Notes that a replica holds these facts, or all that are held here if `facts` is `None`.
    pub fn copies_listed(&mut self, who: NodeId, facts: Option<&BTreeSet<FactId>>, cx: &mut Cx) {
        let (me, store) = (cx.me, cx.store_of(who));
        let (Some(store), true) =
            (store, self.manifest.owner == me && self.replication.replicas().contains(&who))
        else {
            return;
        };
        for result_batch in &self.pins.pinnable {
            if facts.is_none_or(|f| f.contains(result_batch)) {
                self.pins.copies.entry(*result_batch).or_default().insert(who, store);
            }
        }
        self.try_pin(cx);
    }

    /// Pins what r replicas hold. One pin fact in flight per job, so one per task (P9).
    pub fn try_pin(&mut self, cx: &mut Cx) {
        let id = self.id;
        let (me, now, lonely) = (cx.me, cx.now, cx.cfg.timing.lonely_pin);
        // An owner that lost its disk and only helps would start over when it is asked to keep the job again, pins and all (S5).
        let pinning = self.pins.in_flight || self.facts.missing().pins_come();
        if self.manifest.owner != me
            || !self.replication.kept()
            || !self.pins.has_results()
            || pinning
        {
            return;
        }
        if self.earlier_pins_may_come(cx) {
            return cx.timers.ensure(Timer::Lonely(id), now + Span(lonely.0 / 4 + 1));
        }
        self.earlier.all_were_met();
        if self.sum_up(cx) {
            return;
        }
        let (enough, short) = self.copies_to_pin(cx);
        let word = self.final_elsewhere(cx);
        self.pins.short_since = if short { self.pins.short_since.or(Some(now)) } else { None };
        let facts = (self.facts.fold(), self.facts.missing());
        let mut runs = self.pins.choose(facts, me, enough, &word);
        if short && !self.pins.pinnable.is_empty() {
            cx.timers.ensure(Timer::Lonely(id), now + Span(lonely.0 / 4 + 1));
        }
        if runs.is_empty() {
            return;
        }
        runs.sort_by_key(|r| r.lo);
        runs.dedup_by_key(|r| r.lo);
        debug_assert!(!self.pins.in_flight, "one pin at a time, so one per task (P9)");
        tracing::trace!(job = ?id, runs = runs.len(), "results become final");
        self.pins.in_flight = true;
        self.make_fact(FactBody::Pin(runs), FactOrigin::Pin, cx);
    }

    /// Returns how many copies a result needs now, and whether fewer than r members are there to
    /// make them.
    fn copies_to_pin(&self, cx: &Cx) -> (usize, bool) {
        let (now, lonely) = (cx.now, cx.cfg.timing.lonely_pin);
        let alive = self.replication.replicas().iter().filter(|r| cx.alive(**r)).count().max(1);
        let short = alive < self.r();
        let enough = match self.pins.short_since {
            Some(since) if short && now.since(since) >= lonely => alive,
            // They live but cannot store: a full disk must not keep finished files from their owner.
            _ if now.since(self.pins.last_copy) >= Span(4 * lonely.0) => 1,
            _ => self.r(),
        };
        (enough, short)
    }

    /// Pins with fewer copies if they do not come.
    pub fn on_lonely_timer(&mut self, cx: &mut Cx) {
        self.hear_the_others(cx);
        self.try_pin(cx);
        if self.pins.has_results() && self.manifest.owner == cx.me {
            cx.timers
                .ensure(Timer::Lonely(self.id), cx.now + Span(cx.cfg.timing.lonely_pin.0 / 4 + 1));
        }
    }
}
