//! The beginning and end of faults.

use std::collections::BTreeSet;

use filch_core::Input;
use filch_types::sign::Simulated;
use filch_types::wire::Message;
use filch_types::{Fact, FactBody, JobId, NodeId, Outcome, ResultRun, SignedFact, TaskOutput};

use crate::conns::Conn;
use crate::fault::{DiskAfter, Fault, Planned, Skipped};
use crate::host::{Host, Paused};
use crate::oracle::Seen;
use crate::timeline::Mark;
use crate::world::{Ev, World};

/// Interval at which a fault is tried again that cannot take place yet.
const FAULT_AGAIN_US: u64 = 10_000;

impl World {
    /// Plans a fault for a test.
    pub fn inject(&mut self, at: u64, fault: Fault) {
        if matches!(fault, Fault::Hostile { .. }) {
            self.hostile.listen();
        }
        self.options.faults.push(Planned { at, fault });
        let fault = self.options.faults.len() - 1;
        self.queue.push(at.max(self.now), Ev::Fault(fault));
    }

    pub(crate) fn fault(&mut self, n: usize) {
        if self.settling {
            return self.skip(n);
        }
        let fault = self.options.faults[n].fault.clone();
        self.note(|| format!("fault {n}: {fault:?}"));
        if !self.begin_fault(&fault) {
            // Faults of a test are tried again for a while.
            let until = self.options.faults[n].at.saturating_add(self.fault_patience_us);
            if self.now < until {
                return self.after(FAULT_AGAIN_US, Ev::Fault(n));
            }
            return self.skip(n);
        }
        self.stats.faults += 1;
        let lasts_us = fault.lasts_us();
        let until = lasts_us.map(|us| self.now.saturating_add(us));
        self.chronicle(Mark::Fault { fault: n, until });
        let Some(for_us) = lasts_us else { return };
        self.active.insert(n);
        // The time away of a drained node begins when its process ends: `drain_ends`.
        if !matches!(fault, Fault::Drain { node, .. } if self.hosts[node].is_up()) {
            self.after(for_us, Ev::FaultEnd(n));
        }
    }

    fn skip(&mut self, fault: usize) {
        let (at, why) = (self.now, self.in_the_way(&self.options.faults[fault].fault));
        self.refused.push(Skipped { fault, at, why });
    }

    fn in_the_way(&self, fault: &Fault) -> &'static str {
        let host = fault.node().and_then(|n| self.hosts.get(n));
        match fault {
            _ if host.is_some_and(|h| h.frozen) => "the node has left",
            _ if host.is_some_and(|h| !h.is_up()) => "the node is down",
            Fault::Pause { .. } => "the node is paused already",
            Fault::Crash { .. } | Fault::Leave { .. } => {
                "more would be lost than the protocol promises to survive"
            }
            Fault::BitRot { .. } | Fault::RowRot { .. } => {
                "the node has no bytes to damage that another node has too"
            }
            Fault::Hostile { .. } => "the node has a hostile peer already",
            Fault::Forge { .. } => "there is no job to forge a result of",
            _ => "the time of faults is over",
        }
    }

    /// Begins a fault. Returns false if it cannot take place now.
    fn begin_fault(&mut self, fault: &Fault) -> bool {
        if fault.node().is_some_and(|n| !self.hosts.get(n).is_some_and(Host::is_up)) {
            return false;
        }
        match *fault {
            Fault::Crash { node, disk, power, .. } => {
                if disk != DiskAfter::Kept && !self.may_lose(node) {
                    return false;
                }
                self.crash(node, disk, power);
            }
            Fault::Pause { node, suspend, .. } => {
                if self.hosts[node].paused.is_some() {
                    return false;
                }
                self.hosts[node].paused = Some(Paused { suspend, since: self.now });
                if suspend {
                    // The node does not answer any more. Its connections break when the peers give
                    // up.
                    self.drop_far_ends(node);
                }
            }
            Fault::Cut { .. } => self.cut(fault),
            Fault::Clog { a, b, extra_us, .. } => {
                for pair in [(a, b), (b, a)] {
                    *self.net.clogs.entry(pair).or_default() += extra_us;
                }
            }
            Fault::Loss { ppm, .. } => self.net.loss_ppm = ppm,
            Fault::DiskFull { node, .. } => self.hosts[node].disk.full += 1,
            Fault::DiskSlow { node, factor, .. } => self.hosts[node].disk.slow = factor,
            Fault::BitRot { node } => return self.rot(node),
            Fault::RowRot { node } => return self.rot_row(node),
            Fault::ClockJump { node, by_us } => {
                let now = self.now;
                self.hosts[node].clock.jump(now, by_us);
                self.hosts[node].armed = None;
                self.arm(node);
            }
            Fault::Drain { node, .. } => {
                self.seen(&Seen::Struck { host: node });
                self.hosts[node].draining = true;
                self.feed(node, Input::Drain);
            }
            Fault::Sick { node, .. } => {
                self.seen(&Seen::Struck { host: node });
                self.hosts[node].sick += 1;
            }
            Fault::Hostile { node, does, .. } => return self.rogue_comes(node, does),
            Fault::Forge { node } => return self.forge(node),
            Fault::Leave { node } => {
                let works = |h: &Host| !h.frozen && h.options.able && h.options.slots > 0;
                let others = self.hosts.iter().enumerate().any(|(o, h)| o != node && works(h));
                if !others || !self.may_lose(node) {
                    return false;
                }
                self.leave(node);
            }
        }
        true
    }

    pub(crate) fn fault_end(&mut self, n: usize) {
        if !self.active.remove(&n) {
            return;
        }
        self.note(|| format!("fault {n} ends"));
        let fault = self.options.faults[n].fault.clone();
        match fault {
            Fault::Crash { node, .. } | Fault::Drain { node, .. } => self.start(node),
            Fault::Pause { node, .. } => self.resume(node),
            Fault::Cut { .. } => self.uncut(&fault),
            Fault::Clog { a, b, extra_us, .. } => {
                for pair in [(a, b), (b, a)] {
                    *self.net.clogs.entry(pair).or_default() -= extra_us;
                }
            }
            Fault::Loss { .. } => self.net.loss_ppm = 0,
            Fault::DiskFull { node, .. } => {
                self.hosts[node].disk.full -= 1;
                self.make_room(node);
            }
            Fault::DiskSlow { node, .. } => self.hosts[node].disk.slow = 1,
            Fault::Sick { node, .. } => self.hosts[node].sick -= 1,
            Fault::Hostile { node, .. } => self.rogue_goes(node),
            Fault::BitRot { .. }
            | Fault::RowRot { .. }
            | Fault::ClockJump { .. }
            | Fault::Forge { .. }
            | Fault::Leave { .. } => {}
        }
    }

    /// Returns whether drains are the only current faults.
    pub fn only_drains(&self) -> bool {
        let drains = |n: &usize| matches!(self.options.faults[*n].fault, Fault::Drain { .. });
        self.active.iter().all(drains)
    }

    /// Returns the directions in which a cut blocks messages.
    fn blocked_by(&self, cut: &Fault) -> Vec<(usize, usize)> {
        let Fault::Cut { side, from, one_way, .. } = cut else { return Vec::new() };
        let side: BTreeSet<usize> = side.iter().copied().collect();
        let from: BTreeSet<usize> = match from[..] {
            [] => (0..self.hosts.len()).filter(|h| !side.contains(h)).collect(),
            _ => from.iter().copied().collect(),
        };
        let leaves = |a: usize, b: usize| side.contains(&a) && from.contains(&b);
        let all = 0..self.hosts.len();
        let pairs = all.clone().flat_map(|a| all.clone().map(move |b| (a, b)));
        pairs.filter(|&(a, b)| leaves(a, b) || (leaves(b, a) && !one_way)).collect()
    }

    fn cut(&mut self, cut: &Fault) {
        let blocked: BTreeSet<(usize, usize)> = self.blocked_by(cut).into_iter().collect();
        for pair in &blocked {
            *self.net.cuts.entry(*pair).or_default() += 1;
        }
        self.paths_changed();
        // Connections across the cut break sooner or later, or survive it.
        for conn in 0..self.net.conns.len() {
            let across = |c: &Conn| blocked.contains(&(c.a, c.b)) || blocked.contains(&(c.b, c.a));
            if !self.net.conn(conn).is_some_and(across) {
                continue;
            }
            let (lo, hi) = match self.streams.churn.below(3) {
                0 => (1_000, 300_000),
                1 => (1_000_000, 30_000_000),
                _ => continue,
            };
            // Each end notices after its own delay.
            for at_a in [true, false] {
                let delay = self.streams.churn.between(lo, hi);
                self.after(delay, Ev::ConnDown { conn, at_a });
            }
        }
    }

    fn uncut(&mut self, cut: &Fault) {
        self.paths_changed();
        for pair in self.blocked_by(cut) {
            let Some(n) = self.net.cuts.get_mut(&pair) else { continue };
            *n -= 1;
            if *n == 0 {
                self.net.cuts.remove(&pair);
                self.heal(pair.0, pair.1);
            }
        }
    }

    /// Sends a node the result of a task that never ran, in the name of another member.
    fn forge(&mut self, h: usize) -> bool {
        let jobs: Vec<JobId> = self.hosts[h].disk.image.jobs.keys().copied().collect();
        let peers: Vec<usize> = self.hosts[h].ends.peers().collect();
        let dice = &mut self.streams.churn;
        let (Some(job), Some(from), Some(name)) =
            (dice.pick(&jobs), dice.pick(&peers), dice.pick(&peers))
        else {
            return false;
        };
        let total = self.info(job).map_or(1, |i| i.total);
        let index = self.streams.churn.below(u64::from(total)) as u32;
        let result = ResultRun::one(index, 1, 1, Outcome::Success(TaskOutput::default()));
        let (by, keys) = (self.hosts[name].id, Simulated(NodeId::default()));
        let Ok(fact) =
            SignedFact::sign(&Fact { job, by, body: FactBody::ResultBatch(vec![result]) }, &keys)
        else {
            return false;
        };
        let from = self.hosts[from].id;
        self.feed(h, Input::Message(from, Message::Facts(vec![fact])));
        true
    }
}
