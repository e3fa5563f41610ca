//! Tasks that a node was lost with (P14). Each of them may have ended it, and would end the next one, too. So they run last, each on a node that
//! does nothing else. If the process of that one ends as well, only these two nodes get the task again, and if neither comes back it has failed,
//! unless its job allows retries: each of them is worth one more node.
//!
//! Most nodes are lost for other reasons, with many tasks. So suspects that find no idle node may run together, but only once: after
//! that, each is isolated from the others of its job, and from the steward.
//!
//! Soft state of a steward. The next one learns from the facts, and from what this one has said of its own tasks (`handover.rs`).

use filch_types::ranges::{Range, RangeMap, RangeSet};
use filch_types::time::Span;
use filch_types::wire::LeaseKind;
use filch_types::{NodeId, Timestamp};

use super::Steward;
use super::faults::{PATIENCE, load};
use crate::node::cx::Cx;
use crate::node::facts::Fold;
use crate::node::job::{Job, Tag};
use crate::node::peers::Peer;

/// Time for which a suspect waits for a node that does nothing else.
pub(crate) const ALONE: Span = Span::secs(5);
/// Time for which a task that ended two nodes waits for one of them, and one that may have for any node but the steward.
const BACK: Span = Span::secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Suspect {
    /// Time of the last loss.
    since: Timestamp,
    /// The node that was lost with the task, if that is known.
    first: Option<NodeId>,
    /// The node whose process ended after that, while it ran no other suspect.
    second: Option<NodeId>,
    /// Whether the process of a node has ended while it ran as a suspect.
    is_repeat: bool,
    /// Whether a node has asked for tasks when only suspects were left. Then `since` is that time.
    is_due: bool,
}

impl Suspect {
    fn new(since: Timestamp, first: Option<NodeId>) -> Self {
        Self { since, first, second: None, is_repeat: false, is_due: false }
    }
    fn is_of(&self, n: &NodeId) -> bool {
        [self.first, self.second].contains(&Some(*n))
    }
    fn any_is(&self, alive: impl Fn(NodeId) -> bool) -> bool {
        [self.first, self.second].into_iter().flatten().any(alive)
    }
}

/// What would be lost with a node that asks for suspects.
#[derive(Clone, Copy)]
enum Claimer {
    /// Nothing: it does nothing else.
    Idle,
    /// Other tasks.
    Busy,
    /// A copy of the job, and what it knows of suspects, while another node could run them.
    Steward,
}

/// See the module.
#[derive(Clone, Debug, Default)]
pub(crate) struct Suspects(RangeMap<Suspect>);

impl Suspects {
    /// Returns whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
    /// Returns all suspects.
    pub fn iter(&self) -> impl Iterator<Item = Range> + '_ {
        self.0.iter().map(|(r, _)| r)
    }
    /// Notes that a node was lost while it executed a task.
    pub fn charge(&mut self, task: u32, now: Timestamp) {
        if self.0.get(task).is_none() {
            let suspect = Suspect::new(now, None);
            self.0.insert(Range::new(task, task + 1), suspect);
        }
    }
    /// Notes that a process of `w` has ended while it executed a task, and with `only` no other one. What is known of other nodes stays.
    pub fn ended_with(&mut self, w: NodeId, task: u32, only: bool, now: Timestamp) {
        let next = match self.0.get(task).copied() {
            None => Suspect::new(now, Some(w)),
            Some(s) if s.is_of(&w) => return,
            Some(s) if s.first.is_none() => Suspect { first: Some(w), ..s },
            Some(s) if only && s.second.is_none() => {
                Suspect { since: now, second: Some(w), is_repeat: true, ..s }
            }
            Some(_) => return,
        };
        self.0.insert(Range::new(task, task + 1), next);
    }
    /// Notes the loss of `w`, which held some tasks and executed some of them. `ended` says whether its process has ended, as far as that shows.
    pub fn lost(
        &mut self,
        w: NodeId,
        held: &[(Range, Tag)],
        ran: &RangeSet,
        ended: bool,
        now: Timestamp,
    ) {
        let alone = |tag: &Tag| tag.kind == LeaseKind::Alone;
        let tried =
            held.iter().filter(|(_, tag)| alone(tag)).flat_map(|(r, _)| ran.overlapping(*r));
        let only = ended && tried.map(|r| r.len()).sum::<u32>() == 1;
        for (r, tag) in held {
            let next = match self.0.get(r.lo).filter(|_| alone(tag)) {
                Some(s) if s.second.is_some() => Suspect { since: now, ..*s },
                Some(s) if only && ran.contains(r.lo) && s.first != Some(w) => {
                    Suspect { since: now, second: Some(w), ..*s }
                }
                _ => Suspect::new(now, Some(w)),
            };
            let is_repeat = ended && alone(tag) && ran.overlapping(*r).next().is_some();
            self.0.insert(*r, Suspect { is_repeat, ..next });
        }
    }
    /// Notes that `w` is there, and that its last process executed `ran` when it ended: that of what it held nothing else can be the reason.
    pub fn returned(&mut self, w: NodeId, ran: &RangeSet) {
        let held = self.0.iter().filter(|(_, s)| s.is_of(&w)).flat_map(|(r, _)| ran.gaps(r));
        held.collect::<Vec<_>>().into_iter().for_each(|r| self.0.remove(r));
    }
    /// Returns whether a task must not run beside other suspects: two nodes were lost with it, and one more for each retry.
    /// The facts lack a first loss that came before any heartbeat.
    fn is_isolated(&self, task: u32, fold: &Fold) -> bool {
        let losses = |s: &Suspect| fold.losses(task).max(2 * u32::from(s.is_repeat));
        self.0.get(task).is_some_and(|s| losses(s) >= 2 + u32::from(fold.retries_of(task)))
    }
    /// Returns the tasks that are isolated, some of them twice.
    fn isolated<'a>(&'a self, fold: &'a Fold) -> impl Iterator<Item = u32> + 'a {
        let repeats = self.0.iter().filter(|(_, s)| s.is_repeat).flat_map(|(r, _)| r.lo..r.hi);
        fold.lost_tasks().chain(repeats).filter(|task| self.is_isolated(*task, fold))
    }
    /// Forgets tasks that have ended.
    pub fn ended(&mut self, r: Range) {
        self.0.remove(r);
    }
    /// Lets the wait for an idle node begin now, for the suspects that had to wait for other tasks so far.
    fn are_due(&mut self, now: Timestamp) {
        let new = self.0.iter().filter(|(_, s)| !s.is_due && !s.is_repeat && s.second.is_none());
        for (r, s) in new.map(|(r, s)| (r, *s)).collect::<Vec<_>>() {
            self.0.insert(r, Suspect { since: now, is_due: true, ..s });
        }
    }
    /// Returns the suspects that `to` must not get now.
    fn kept_from(
        &self,
        to: NodeId,
        claimer: Claimer,
        now: Timestamp,
        alive: impl Fn(NodeId) -> bool,
    ) -> Vec<Range> {
        let may = |s: &Suspect| {
            let waited = now.since(s.since);
            let waits_for_them = s.second.is_some() && (waited < BACK || !s.any_is(&alive));
            match claimer {
                _ if waits_for_them => s.is_of(&to),
                Claimer::Idle => true,
                Claimer::Steward if s.is_repeat => waited >= BACK,
                Claimer::Steward | Claimer::Busy => waited >= ALONE,
            }
        };
        self.0.iter().filter(|(_, s)| !may(s)).map(|(r, _)| r).collect()
    }
    /// Lets any node have a task that ended two nodes, as if only the first of them were lost.
    fn try_elsewhere(&mut self, task: u32, now: Timestamp) {
        if let Some(s) = self.0.get(task).copied() {
            let next = Suspect { since: now, first: s.second, second: None, ..s };
            self.0.insert(Range::new(task, task + 1), next);
        }
    }
    /// Returns the tasks that ended two nodes of which none has come back.
    fn hopeless(&self, now: Timestamp, alive: impl Fn(NodeId) -> bool) -> Vec<u32> {
        let over =
            |s: &Suspect| s.second.is_some() && now.since(s.since) >= BACK && !s.any_is(&alive);
        self.0.iter().filter(|(_, s)| over(s)).flat_map(|(r, _)| r.lo..r.hi).collect()
    }
}

impl Job {
    /// Notes that a node asks for tasks. If only suspects are left, their wait for an idle one begins.
    pub(super) fn look_at_suspects(&mut self, cx: &Cx) {
        let Some(s) = self.stewardship.steward.as_mut().filter(|s| s.grants_all()) else { return };
        if !s.suspects.is_empty() && s.first_open(&s.suspects.iter().collect()).is_none() {
            s.suspects.are_due(cx.now);
        }
    }

    /// Returns the suspects that `to` must not get now, which has so many idle slots.
    pub(super) fn suspects_kept_from(&self, to: NodeId, idle: u16, cx: &Cx) -> Vec<Range> {
        let suspects = self.stewardship.steward().map(|s| &s.suspects).filter(|s| !s.is_empty());
        let Some(suspects) = suspects else { return Vec::new() };
        let other = |n: &NodeId| cx.peers.get(n).is_some_and(Peer::is_usable);
        let claimer = if to == cx.me && self.another_runs(other, cx) {
            Claimer::Steward
        } else if usize::from(idle) >= cx.slots_of(to) {
            Claimer::Idle
        } else {
            Claimer::Busy
        };
        [suspects.kept_from(to, claimer, cx.now, |n| cx.alive(n)), self.isolated_from(to, cx)]
            .concat()
    }

    /// Returns the suspects that must not run beside those that `to` holds. The steward leaves isolated ones to the other workers for some
    /// minutes: it may be the last node that keeps the job.
    pub(super) fn isolated_from(&self, to: NodeId, cx: &Cx) -> Vec<Range> {
        let steward = self.stewardship.steward().filter(|s| !s.suspects.is_empty());
        let Some(Steward { suspects, leased, workers, exclusions, .. }) = steward else {
            return Vec::new();
        };
        let (fold, mut held) = (self.facts.fold(), leased.held_by(to));
        held.retain(|(_, tag)| tag.kind == LeaseKind::Alone);
        let can_take = |n: &NodeId, task: u32| {
            let fails = self.only_fails(*n) || exclusions.waiting().any(|w| w == *n);
            let works = *n != to && load(n, cx).pause.is_none() && !fails;
            works && !self.kept_from(*n, cx).0.contains(task)
        };
        let is_for_others = |task: &u32| {
            suspects.0.get(*task).is_some_and(|s| cx.now.since(s.since) < PATIENCE)
                && workers.keys().any(|n| can_take(n, *task))
        };
        let one = |task| Range::new(task, task + 1);
        if held.iter().any(|(r, _)| suspects.is_isolated(r.lo, fold)) {
            suspects.iter().collect()
        } else if !held.is_empty() {
            suspects.isolated(fold).map(one).collect()
        } else if to == cx.me {
            suspects.isolated(fold).filter(is_for_others).map(one).collect()
        } else {
            Vec::new()
        }
    }

    /// Suspects what the last steward may have begun itself, if that one has died: the first of the tasks that nobody holds, and once more
    /// the suspects that it has named.
    pub(super) fn suspect_last_steward(&mut self, cx: &Cx) {
        let Some(s) = self.stewardship.steward.as_mut() else { return };
        let Some(last) = s.before.take().filter(|n| !cx.alive(*n)) else { return };
        let mut pool = s.pool.clone();
        let step = pool.iter().next().and_then(|r| self.manifest.spec.locate(r.lo));
        let median = step.and_then(|(n, ..)| self.stewardship.pace.median(n)).unwrap_or(u64::MAX);
        // One more for each slot may have ended, with its result still on that node.
        let ahead = (cx.cfg.timing.ahead.0 / median.max(1)).max(1) + 1;
        let mut left = (cx.slots_of(last) as u64).saturating_mul(ahead).min(pool.len()) as u32;
        while let Some(r) = pool.take_front(left) {
            left -= r.len();
            if !self.facts.fold().tree().divisible(r.lo) {
                for new in s.suspects.0.gaps(r) {
                    s.suspects.0.insert(new, Suspect::new(cx.now, Some(last)));
                }
            }
        }
        let named = self.stewardship.handed.take().filter(|h| h.epoch == s.after);
        let named = named.iter().flat_map(|h| h.free.iter());
        let open = named.flat_map(|r| s.pool.overlapping(r)).flat_map(|r| r.lo..r.hi);
        let open: Vec<u32> = open.take(cx.slots_of(last)).collect();
        let ended = cx.has_ended(last);
        for &task in &open {
            s.suspects.ended_with(last, task, ended && open.len() == 1, cx.now);
            if let Some(known) = s.suspects.0.get(task).copied() {
                let again = Suspect { since: cx.now, is_repeat: ended, ..known };
                s.suspects.0.insert(Range::new(task, task + 1), again);
            }
        }
    }

    /// Ends tasks as failed that ended two nodes of which none has come back. Those with retries may cost one more node for each.
    pub(super) fn give_up_suspects(&mut self, cx: &mut Cx) {
        let Some(s) = self.stewardship.steward.as_mut().filter(|s| s.granting()) else { return };
        let fold = self.facts.fold();
        let spent = |i: &u32| fold.losses(*i) > u32::from(fold.retries_of(*i));
        let hopeless = s.suspects.hopeless(cx.now, |n| cx.alive(n));
        let (over, again): (Vec<u32>, Vec<u32>) = hopeless.into_iter().partition(spent);
        again.into_iter().for_each(|i| s.suspects.try_elsewhere(i, cx.now));
        self.fail_as_lost(over, cx);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(1_000_000);

    fn node(n: u8) -> NodeId {
        NodeId([n; 32])
    }
    fn one(task: u32) -> Range {
        Range::new(task, task + 1)
    }
    /// Returns the suspects after node 1 was lost with ten tasks, of which it ran one.
    fn after_a_loss() -> Suspects {
        let mut s = Suspects::default();
        let tag = Tag { attempt: 7, hops: 0, kind: LeaseKind::Normal };
        s.lost(node(1), &[(Range::new(0, 10), tag)], &RangeSet::from_range(one(4)), true, NOW);
        s
    }
    fn lose(s: &mut Suspects, n: u8, ran: &[u32], now: Timestamp) {
        let tag = Tag { attempt: 8, hops: 0, kind: LeaseKind::Alone };
        let held: Vec<_> = ran.iter().map(|i| (one(*i), tag)).collect();
        s.lost(node(n), &held, &held.iter().map(|(r, _)| *r).collect(), true, now);
    }

    #[test]
    fn suspects_go_to_nodes_that_do_nothing_else_or_wait_a_little() {
        let mut s = after_a_loss();
        assert!(s.kept_from(node(2), Claimer::Idle, NOW, |_| false).is_empty());
        assert_eq!(s.kept_from(node(2), Claimer::Busy, NOW, |_| false), [Range::new(0, 10)]);
        assert!(s.kept_from(node(2), Claimer::Busy, NOW + ALONE, |_| false).is_empty());
        s.returned(node(1), &RangeSet::from_range(one(4)));
        assert_eq!(s.iter().collect::<Vec<_>>(), [one(4)], "it says what it executed");
        s.returned(node(1), &RangeSet::default());
        assert!(s.is_empty(), "its process never ended");
    }

    #[test]
    fn a_task_that_ended_two_nodes_costs_no_third_one() {
        let mut s = after_a_loss();
        lose(&mut s, 2, &[4], NOW);
        assert_eq!(s.kept_from(node(3), Claimer::Idle, NOW, |_| false), [one(4)]);
        assert!(s.kept_from(node(1), Claimer::Idle, NOW, |_| false).is_empty(), "it is back");
        let later = NOW + BACK;
        assert!(s.hopeless(NOW, |_| false).is_empty());
        assert_eq!(s.hopeless(later, |_| false), [4]);
        assert!(s.hopeless(later, |n| n == node(2)).is_empty());
        assert!(
            s.kept_from(node(3), Claimer::Idle, later, |n| n == node(2)).is_empty(),
            "it does not take it"
        );
    }

    #[test]
    fn of_two_that_run_together_nobody_knows_which_one_it_was() {
        let mut s = after_a_loss();
        lose(&mut s, 2, &[4, 5], NOW);
        assert!(s.hopeless(NOW + BACK, |_| false).is_empty());
        lose(&mut s, 3, &[5], NOW);
        assert_eq!(s.hopeless(NOW + BACK, |_| false), [5]);
    }
}
