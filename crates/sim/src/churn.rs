//! Crashes, pauses, drains, departures and restarts of nodes, and the choice of those that are left
//! at the end.

use std::collections::BTreeSet;

use filch_types::{BlobRef, FactId, JobId, StoreId};

use crate::blob_store::BlobStore;
use crate::clock::Clock;
use crate::disk::Disk;
use crate::fault::{DiskAfter, Fault, Planned};
use crate::host::Slot;
use crate::options::Profile;
use crate::oracle::Seen;
use crate::world::{Ev, World};

/// One in this many records is torn when the power fails while its group is being written.
const TORN: u64 = 4;

impl World {
    /// Returns whether the node's disk can be lost without losing more than the protocol promises
    /// to survive: another node that has not left must hold every accepted job and every result
    /// that was said to be visible.
    pub fn may_lose(&self, h: usize) -> bool {
        if self.options.profile == Profile::OverBudget {
            return true;
        }
        let others = || (0..self.hosts.len()).filter(move |&o| o != h && !self.hosts[o].frozen);
        for (&job, kept) in &self.hosts[h].disk.image.jobs {
            if self.deleted_anywhere(job) {
                continue;
            }
            let accepted = self.history.accepted.contains_key(&job);
            if accepted
                && !others().any(|o| self.holds_all(o, job) && !self.hosts[o].rotten.contains(&job))
            {
                return false;
            }
            // Results that are still in the outbox, and those of jobs that were not accepted, were
            // not promised to survive. Results that are damaged elsewhere must exist somewhere.
            let rotted = |id: &FactId| others().any(|o| self.hosts[o].lost(id));
            let counts = |id: &&FactId| (accepted && !kept.outbox.contains(*id)) || rotted(id);
            if !kept
                .facts
                .keys()
                .filter(counts)
                .all(|id| others().any(|o| self.has_result(o, job, id)))
            {
                return false;
            }
        }
        true
    }

    /// Ends the process of a node. With `power` the machine fails, so no peer is told.
    pub(crate) fn crash(&mut self, h: usize, disk: DiskAfter, power: bool) {
        self.note(|| format!("n{h} crashes, disk {disk:?}, power {power}"));
        self.seen(&Seen::Struck { host: h });
        let steps = self.hosts[h].fetches.values().filter_map(|f| f.step.as_ref());
        let under_way: Vec<_> = steps.filter_map(|(_, blobs)| blobs.first().copied()).collect();
        self.stop_process(h);
        self.drop_conns(h, |w| {
            if power {
                w.streams.churn.between(3_000_000, 40_000_000)
            } else {
                w.streams.churn.between(200, 6_000)
            }
        });
        let independent = self.options.disk.independent;
        let dice = &mut self.streams.disk;
        let count = self.hosts[h].disk.writing.len() + self.hosts[h].disk.waiting.len();
        // Writes in progress may have reached the disk; queued ones had not started.
        let cut = dice.below(count as u64 + 1) as usize;
        let coins: Vec<bool> =
            (0..count).map(|n| if independent { dice.one_in(2) } else { n < cut }).collect();
        for (n, mut pending) in self.hosts[h].disk.take_open().into_iter().enumerate() {
            if coins.get(n) == Some(&true) {
                if self.options.disk.torn {
                    pending.records.retain(|_| !self.streams.rows.one_in(TORN));
                }
                self.make_durable(h, &pending);
            }
        }
        for BlobRef { id: blob, len } in under_way {
            let came = self.streams.blobs.below(len.max(1));
            self.hosts[h].blob_store.interrupt(blob, came);
        }
        let mut dice = self.streams.disk.clone();
        self.hosts[h].blob_store.crash(|| dice.one_in(2));
        self.streams.disk = dice;
        self.history.forgetful |= disk != DiskAfter::Kept;
        self.lose_disk(h, disk);
        if power {
            // The machine starts again, so its clock starts near zero.
            let ppm = self.hosts[h].options.clock_ppm;
            let shows = self.streams.churn.between(1_000_000, 60_000_000);
            self.hosts[h].clock = Clock::new(self.now, shows, ppm);
        }
        self.seen(&Seen::Crashed { host: h, disk });
    }

    fn stop_process(&mut self, h: usize) {
        self.drain_ends(h);
        self.executors_die(h);
        self.calls_die(h);
        let slots = usize::from(self.hosts[h].options.slots);
        let host = &mut self.hosts[h];
        host.node = None;
        host.paused = None;
        host.backlog.clear();
        host.untold.clear();
        host.armed = None;
        host.fetches.clear();
        host.slots = vec![Slot::default(); slots];
    }

    fn lose_disk(&mut self, h: usize, disk: DiskAfter) {
        match disk {
            DiskAfter::Kept => {}
            DiskAfter::Wiped => {
                let store = StoreId(self.streams.churn.bytes());
                let host = &mut self.hosts[h];
                host.disk = Disk { full: host.disk.full, slow: host.disk.slow, ..Disk::default() };
                host.blob_store = BlobStore::default();
                host.store = store;
                host.boot = 0;
                host.rotten.clear();
                host.decayed.clear();
                host.perished.clear();
            }
            DiskAfter::RolledBack => {
                let images = self.hosts[h].disk.older.len();
                let pick = self.streams.churn.below(images as u64) as usize;
                let host = &mut self.hosts[h];
                if let Some(image) = host.disk.older.get(pick).cloned() {
                    host.disk.image = image;
                    host.disk.older.truncate(pick + 1);
                }
                self.misses_results(h);
            }
        }
    }

    /// Closes the connections of a silent node at its peers after a while.
    pub(crate) fn drop_far_ends(&mut self, h: usize) {
        for (conn, is_a) in self.net.conns_of(h) {
            let far = self.streams.churn.between(5_000_000, 40_000_000);
            let near = far + self.streams.churn.between(0, 10_000_000);
            self.after(far, Ev::ConnDown { conn, at_a: !is_a });
            self.after(near, Ev::ConnDown { conn, at_a: is_a });
        }
    }

    pub(crate) fn resume(&mut self, h: usize) {
        let Some(paused) = self.hosts[h].paused.take() else { return };
        self.note(|| format!("n{h} resumes"));
        self.hosts[h].stood = Some((paused.since, self.now));
        let timers_first = self.streams.churn.one_in(2);
        self.hosts[h].armed = None;
        if timers_first {
            let local = self.hosts[h].clock.local(self.now);
            if let Some(node) = &mut self.hosts[h].node
                && node.poll_timeout().is_some_and(|d| d.at <= local)
            {
                node.handle_timeout(local);
                self.pump(h);
            }
        }
        let backlog = std::mem::take(&mut self.hosts[h].backlog);
        for input in backlog {
            self.feed(h, input);
        }
        self.pump(h);
        self.dial_all(h);
    }

    /// Removes a node for good.
    pub(crate) fn leave(&mut self, h: usize) {
        if self.hosts[h].is_up() {
            self.crash(h, DiskAfter::Kept, true);
        }
        self.hosts[h].frozen = true;
        self.note(|| format!("n{h} leaves for good"));
    }

    /// Ends the process after the core has reported that it is drained.
    pub(crate) fn drained(&mut self, h: usize) {
        self.note(|| format!("n{h} is drained"));
        self.stop_process(h);
        // Writes in progress are completed.
        for pending in &self.hosts[h].disk.take_open() {
            self.make_durable(h, pending);
        }
        self.drop_conns(h, |w| w.streams.churn.between(200, 6_000));
        self.seen(&Seen::Crashed { host: h, disk: DiskAfter::Kept });
        if self.settling {
            // The node drained before the cluster settled, and is needed again.
            self.after(1_000_000, Ev::Start(h));
        }
    }

    /// Schedules the restart of a drained node. Its time away counts from the end of its process.
    fn drain_ends(&mut self, h: usize) {
        let this = |n: &&usize| matches!(self.options.faults[**n].fault, Fault::Drain { node, .. } if node == h);
        let drain = self.active.iter().find(this).filter(|_| self.hosts[h].draining);
        if let Some(&n) = drain
            && let Some(back_us) = self.options.faults[n].fault.lasts_us()
        {
            self.after(back_us, Ev::FaultEnd(n));
        }
    }

    /// Crashes the node of a task that takes its node down.
    pub(crate) fn poisoned(&mut self, h: usize, after_us: u64) {
        let down_us = self.streams.churn.between(500_000, 8_000_000);
        let crash = Fault::Crash { node: h, down_us, disk: DiskAfter::Kept, power: false };
        self.options.faults.push(Planned { at: self.now + after_us, fault: crash });
        let fault = self.options.faults.len() - 1;
        self.after(after_us.max(1), Ev::Fault(fault));
    }

    /// Ends all faults. A core of nodes that holds a copy of every accepted job goes on alone; all
    /// others are frozen.
    pub fn settle(&mut self) {
        self.active.clone().into_iter().for_each(|n| self.fault_end(n));
        let core = self.choose_core();
        self.note(|| format!("faults end; the core is {core:?}"));
        for h in 0..self.hosts.len() {
            if !core.contains(&h) && !self.hosts[h].frozen {
                self.leave(h);
            }
        }
        self.settling = true;
        for &h in &core {
            self.start(h);
        }
        for &a in &core {
            self.dial_all(a);
        }
    }

    fn choose_core(&mut self) -> BTreeSet<usize> {
        let alive: Vec<usize> = (0..self.hosts.len()).filter(|h| !self.hosts[*h].frozen).collect();
        let mut order = alive.clone();
        self.streams.churn.shuffle(&mut order);
        let mut core = BTreeSet::new();
        let jobs: Vec<JobId> =
            self.history.accepted.keys().copied().filter(|j| !self.deleted_anywhere(*j)).collect();
        for job in jobs {
            let holds =
                |h: &usize| self.holds_all(*h, job) && !self.hosts[*h].rotten.contains(&job);
            if !core.iter().any(holds)
                && let Some(h) = order.iter().copied().find(holds)
            {
                core.insert(h);
            }
        }
        self.keep_sound_copies(&mut core);
        let works = |h: &usize| self.hosts[*h].options.slots > 0 && self.hosts[*h].options.able;
        if !core.iter().any(works)
            && let Some(h) = order.iter().copied().find(works)
        {
            core.insert(h);
        }
        let extra = self.options.core_extra;
        let rest: Vec<usize> =
            order.into_iter().filter(|h| !core.contains(h)).take(extra).collect();
        core.extend(rest);
        // The nodes added last may lack copies, too.
        self.keep_sound_copies(&mut core);
        core
    }
}
