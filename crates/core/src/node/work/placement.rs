//! Placement of work near its inputs. A member of R has all of them. Any other worker measures how
//! long a task's inputs take to arrive, fetches the next ones while something runs, and steals only
//! tasks that would wait longer than that.

use std::cmp::Reverse;

use filch_types::ranges::{Range, RangeMap};
use filch_types::time::Span;
use filch_types::{NodeId, Timestamp};

use crate::io::Output;
use crate::node::cx::Cx;
use crate::node::job::Job;

/// Inputs that take less to come are as good as here.
const HERE: Span = Span::millis(1);
/// Limit on the remembered ranges whose inputs were asked for ahead.
const MAX_ASKED: usize = 512;
/// Longer than any task is foreseen.
const FAR_US: u64 = 1 << 50;
/// Round trips that differ by less than a factor of two, or are below this, are the same.
const NEAR_US: u64 = 500;

/// State of a thief, as it describes itself.
#[derive(Clone, Copy, Debug, Default)]
pub struct Thief {
    /// Number of slots without work.
    pub idle: u16,
    /// Time that a task's inputs take to reach the thief.
    pub wait: Span,
}

/// Measured supply of a job's inputs to this node.
#[derive(Clone, Debug, Default)]
pub(crate) struct Supply {
    /// Time that the inputs of the last launch took to arrive.
    wait: Span,
    /// Queued tasks whose inputs were asked for ahead, and when.
    asked: RangeMap<Timestamp>,
    /// Number of such requests that are not answered yet.
    open: usize,
}

impl Supply {
    /// Notes that tasks begin or are gone. Returns whether their inputs were asked for ahead.
    pub fn begins(&mut self, tasks: Range) -> bool {
        let asked = self.asked.overlapping(tasks).next().is_some();
        self.asked.remove(tasks);
        asked
    }
}

impl Job {
    /// Returns how long a task's inputs take to arrive here; zero if they are here.
    pub fn inputs_wait(&self) -> Span {
        if self.replication.held() || self.work.supply.wait < HERE {
            Span(0)
        } else {
            self.work.supply.wait
        }
    }

    /// Notes how long the inputs of the last launch took to arrive.
    pub fn inputs_took(&mut self, took: Span) {
        self.work.supply.wait = took;
    }

    /// Asks for the inputs of what begins next, one launch ahead per slot.
    pub fn fetch_ahead(&mut self, batch: u32, cx: &mut Cx) {
        if self.inputs_wait() == Span(0) {
            return;
        }
        let slots = cx.slots.len().max(1);
        let supply = &mut self.work.supply;
        if supply.asked.run_count() > MAX_ASKED {
            supply.asked = RangeMap::default();
        }
        let mut next = Vec::new();
        let mut looked = 0;
        for (run, _) in self.work.queue.iter() {
            let mut lo = run.lo;
            while lo < run.hi && looked < slots {
                let Some((n, _, _)) = self.manifest.spec.locate(lo) else { break };
                let hi = lo
                    .saturating_add(batch.max(1))
                    .min(run.hi)
                    .min(self.manifest.spec.step_range(n).hi);
                let tasks = Range::new(lo, hi);
                let new = supply.asked.overlapping(tasks).next().is_none();
                if new
                    && supply.open + next.len() < slots
                    && !self.facts.fold().tree().divisible(lo)
                {
                    next.push(tasks);
                }
                (lo, looked) = (hi, looked + 1);
            }
            if looked >= slots {
                break;
            }
        }
        for tasks in &next {
            supply.asked.insert(*tasks, cx.now);
        }
        supply.open += next.len();
        let manifest = self.manifest.clone();
        for tasks in next {
            let from = self.providers(None, cx);
            cx.emit(Output::FetchAhead { job: self.id, manifest: manifest.clone(), tasks, from });
        }
    }

    /// Handles the end of a fetch ahead of time. `here` says whether the inputs came.
    pub fn on_fetched_ahead(&mut self, tasks: Range, here: bool, cx: &mut Cx) {
        let now = cx.now;
        let supply = &mut self.work.supply;
        supply.open = supply.open.saturating_sub(1);
        let since = supply.asked.overlapping(tasks).map(|(_, at)| *at).min();
        if let Some(since) = since.filter(|_| here) {
            supply.wait = now.since(since);
        }
    }

    /// Returns the number of tasks and parts that end before others could be here, and the time at
    /// which the next one will be among them. Work for their slots is looked for already.
    pub fn about_to_end(&self, cx: &Cx) -> (u64, Option<Timestamp>) {
        if self.work.launches.is_empty() {
            return (0, None);
        }
        let (wait, task_ns) = (self.inputs_wait(), self.work.task_ns);
        let mut ending = 0;
        let mut next: Option<Timestamp> = None;
        for l in self.work.launches.iter().filter_map(|l| cx.slots.get(l)) {
            if let Some(task) = l.division() {
                ending += u64::from(task.ends_soon());
                continue;
            }
            let Some(ns) = task_ns.filter(|_| wait > Span(0) && !l.is_staging()) else {
                continue;
            };
            let takes = (ns / 1000).saturating_mul(u64::from(l.left().len())).min(FAR_US);
            let at = l.since() + Span(takes.saturating_sub(wait.0));
            if at <= cx.now {
                ending += u64::from(l.left().len());
            } else {
                next = Some(next.map_or(at, |n| n.min(at)));
            }
        }
        (ending, next)
    }
}

impl Cx {
    /// Sorts the victims that a steward names, nearest first. The first is chosen at random among
    /// equally near ones that have about as much as the richest. If all thieves went to the same
    /// one, most would come too late.
    pub fn nearest(&mut self, mut victims: Vec<(NodeId, u32)>) -> Vec<(NodeId, u32)> {
        let alike = order(&mut victims, |n| self.peers.rtt(n).unwrap_or_default());
        if alike > 1 {
            let pick = self.below(alike);
            victims.swap(0, pick);
        }
        victims
    }
}

/// Sorts victims by distance, then by number of tasks. Returns how many of the first are as good as
/// each other.
fn order(victims: &mut [(NodeId, u32)], rtt: impl Fn(&NodeId) -> Span) -> usize {
    let far = |n: &NodeId| (rtt(n).0 / NEAR_US).checked_ilog2().map_or(0, |l| l + 1);
    victims.sort_by_key(|(n, tasks)| (far(n), Reverse(*tasks)));
    let Some((first, most)) = victims.first().copied() else { return 0 };
    let class = far(&first);
    victims.iter().take_while(|(n, tasks)| far(n) == class && *tasks >= most.div_ceil(2)).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn near_victims_come_first_and_rich_ones_before_poor_ones() {
        let id = |n: u8| NodeId([n; 32]);
        let rtt = |n: &NodeId| {
            [Span(300), Span(30_000), Span(400), Span(250), Span::default()][usize::from(n.0[0])]
        };
        let mut victims = vec![(id(1), 1000), (id(0), 4), (id(2), 10), (id(3), 6)];
        assert_eq!(order(&mut victims, rtt), 2, "the two on the LAN that have most");
        assert_eq!(victims, [(id(2), 10), (id(3), 6), (id(0), 4), (id(1), 1000)]);
        let mut one = vec![(id(1), 7), (id(4), 1)];
        assert_eq!(
            (order(&mut one, rtt), one[0].0),
            (1, id(4)),
            "of whom nothing is known is near"
        );
        assert_eq!(order(&mut [], rtt), 0);
    }
}
