//! Steals, from both sides: a victim yields the unstarted tail half of its queue, a thief takes it.

use filch_types::ranges::Range;
use filch_types::time::Span;
use filch_types::wire::{Given, JobState, LeaseRun, Response};
use filch_types::{NodeId, Timestamp, limits};

use super::placement::Thief;
use crate::io::{Event, Token};
use crate::node::cx::Cx;
use crate::node::divide::Receiver;
use crate::node::job::{Job, Tag, lease_run};

impl Job {
    /// Answers a thief: it gets tasks that have not started, a part that has not, a part of what
    /// runs, or is remembered.
    pub fn on_steal(&mut self, from: NodeId, token: Token, want: u32, thief: Thief, cx: &mut Cx) {
        let runs = self.yield_tail(from, want, thief, cx);
        let (epoch, active, held) = (
            self.stewardship.epoch(),
            self.state == JobState::Active,
            cx.now < self.work.lease_until,
        );
        if !runs.is_empty() {
            self.report(cx);
            return cx.respond(token, Response::Stolen { epoch, runs, parts: Vec::new() });
        }
        if active
            && held
            && let Some(part) = self.pass_on(from, cx)
        {
            return cx.respond(token, Response::Stolen { epoch, runs, parts: vec![part] });
        }
        if active && held && thief.idle > 0 && self.ask_split(Receiver::Thief(from, token), cx) {
            return;
        }
        self.remember_or_refuse(from, thief.wait, token, cx);
    }

    /// Takes up to half of what has not started from the end of the queue, for somebody else; never crumbs, nor what would begin
    /// here before its inputs are there.
    pub fn yield_tail(
        &mut self,
        to: NodeId,
        want: u32,
        thief: Thief,
        cx: &mut Cx,
    ) -> Vec<LeaseRun> {
        let rtt = cx.peers.rtt(&to).unwrap_or(Span::millis(1));
        let slots = cx.slots.len().max(1) as u64;
        let now = cx.now;
        let (kept, _) = self.kept_from(to, cx);
        let w = &mut self.work;
        let pace = w.queue.len().saturating_mul(w.task_ns.unwrap_or(u64::MAX)) / 1000 / slots;
        // Tasks that ended say nothing of one that lasts: the queue waits for it at least as long again.
        let work_us = pace.max(cx.slots.busy_for(now).0);
        let crumbs = work_us < (2 * rtt.0.max(200)).saturating_add(thief.wait.0);
        let mut runs = Vec::new();
        if crumbs || now >= w.lease_until || self.state != JobState::Active || w.given.len() >= 1024
        {
            return runs;
        }
        // Half, so that both end up with the same; two busy nodes would pass the odd one back and forth.
        let half = (w.queue.len() / 2).max(w.queue.len().min(u64::from(thief.idle)));
        let mut left = half.min(u64::from(want.max(1))) as u32;
        let stay = kept.iter().flat_map(|r| w.queue.overlapping(r)).map(|(r, tag)| (r, *tag));
        let stay: Vec<(Range, Tag)> = stay.collect();
        stay.iter().for_each(|(r, _)| w.queue.remove(*r));
        while left > 0 && runs.len() < limits::MAX_GRANT_RUNS {
            let Some((r, tag)) = w.queue.take_back(left) else { break };
            if tag.is_speculative() || tag.hops >= limits::MAX_HOPS {
                w.queue.insert(r, tag);
                break;
            }
            cx.slots.dequeue(u64::from(r.len()));
            w.supply.begins(r);
            let run = lease_run(r, Tag { hops: tag.hops + 1, ..tag });
            left -= r.len();
            w.given_seq += 1;
            w.given.push_back(Given { seq: w.given_seq, to, run });
            runs.push(run);
        }
        stay.into_iter().for_each(|(r, tag)| w.queue.insert(r, tag));
        cx.counters.given += runs.iter().map(|r| u64::from(r.count)).sum::<u64>();
        runs
    }

    /// Handles the answer of a node that was asked for some of its tasks.
    pub fn on_steal_answer(&mut self, from: NodeId, sent: Timestamp, r: Response, cx: &mut Cx) {
        let id = self.id;
        let lines = &mut self.work.lines;
        lines.asked = lines.asked.saturating_sub(1);
        match r {
            Response::Stolen { epoch, runs, parts, .. }
                if !runs.is_empty() || !parts.is_empty() =>
            {
                let tasks = runs.iter().fold(parts.len() as u32, |n, r| n.saturating_add(r.count));
                cx.counters.stolen += u64::from(tasks);
                cx.event(Event::Stole { job: id, from, tasks });
                self.hear_epoch(epoch, cx);
                let runs = self.return_declined(from, runs, cx);
                let ranges = !runs.is_empty();
                self.take_grant(sent, epoch, None, runs, cx);
                self.take_parts(from, parts, cx);
                if ranges {
                    self.report(cx);
                }
            }
            r => {
                if !self.replication.replicas().iter().any(|n| cx.alive(*n)) {
                    // A neighbour that has nothing is no news, unless nobody is left who keeps the job.
                    self.unknown_there(cx);
                }
                self.work.lines.left =
                    self.work.lines.left.saturating_add(u8::from(r == Response::Waiting));
                self.next_or_back_off(cx);
            }
        }
    }
}
