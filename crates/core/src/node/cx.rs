//! What all jobs of a node share: time, configuration, peers, slots, and the ways to get something done.

use std::collections::BTreeSet;
use std::sync::Arc;

use filch_types::sign::Keyring;
use filch_types::time::Span;
use filch_types::usage::Pause;
use filch_types::{Load, NodeId, Timestamp};
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use super::agenda::Agenda;
use super::commits::Commits;
use super::divide::Splits;
use super::effects::Effects;
use super::fetches::Fetches;
use super::peers::Peers;
use super::registry::Registry;
use super::search::Searches;
use super::slots::Slots;
use super::stewardship::SharedLimits;
use super::timers::{Timer, Timers};
use super::tombstones::Tombstones;
use crate::Config;
use crate::io::{Deadline, Output, ReqId};
use crate::view::Counters;

/// Time for which the disk counts as full after it has refused a write.
pub(super) const FULL_FOR: Span = Span::secs(10);

/// Phase in the life of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    /// The ledger is replayed.
    New,
    Running,
    /// The node takes nothing new, and delivers what it owes.
    Draining,
    Drained,
}

/// See the module. In memory as it stands here, with what every input touches at the front: a simulated cluster of thousands is
/// bound by memory.
#[derive(Clone, Debug)]
#[repr(C)]
pub(super) struct Cx {
    pub now: Timestamp,
    phase: Phase,
    pub slots: Slots,
    /// Load of this machine, as last measured.
    load: Option<Box<Load>>,
    /// Why this node takes no tasks, if it does not.
    pause: Option<Pause>,
    disk_full_until: Timestamp,
    /// Time until which no tasks are asked for, because the disk has no room for them either.
    no_tasks_until: Timestamp,
    /// Nodes that were removed from the cluster, and never come back.
    pub removed: BTreeSet<NodeId>,
    pub timers: Timers,
    pub effects: Effects,
    pub peers: Peers,
    pub shared_limits: SharedLimits,
    /// Time at which this process began, or last went on after it stood still.
    pub back_since: Timestamp,
    /// See `Node::restore_loss`.
    pub has_lost_facts: bool,
    /// Id of this node.
    pub me: NodeId,
    pub cfg: Config,
    pub keys: Arc<dyn Keyring>,
    rng: ChaCha8Rng,
    pub agenda: Agenda,
    pub registry: Registry,
    pub tombstones: Tombstones,
    pub commits: Commits,
    pub fetches: Fetches,
    pub splits: Splits,
    pub searches: Searches,
    pub counters: Counters,
}

impl Cx {
    pub fn new(cfg: Config, keys: Box<dyn Keyring>, seed: [u8; 32], now: Timestamp) -> Self {
        Self {
            me: keys.id(),
            slots: Slots::new(cfg.slots, cfg.has.clone()),
            cfg,
            keys: keys.into(),
            now,
            back_since: now,
            has_lost_facts: false,
            phase: Phase::New,
            rng: ChaCha8Rng::from_seed(seed),
            effects: Effects::default(),
            timers: Timers::default(),
            peers: Peers::default(),
            shared_limits: SharedLimits::default(),
            agenda: Agenda::default(),
            registry: Registry::default(),
            tombstones: Tombstones::default(),
            commits: Commits::default(),
            fetches: Fetches::default(),
            splits: Splits::default(),
            searches: Searches::default(),
            load: None,
            pause: None,
            disk_full_until: Timestamp::default(),
            no_tasks_until: Timestamp::default(),
            removed: BTreeSet::new(),
            counters: Counters::default(),
        }
    }

    /// Returns whether the ledger was replayed and the first input has come.
    pub fn is_started(&self) -> bool {
        self.phase > Phase::New
    }
    /// Returns whether this node takes nothing new, because it goes down.
    pub fn is_draining(&self) -> bool {
        self.phase >= Phase::Draining
    }
    /// Returns whether nothing is left to do before this node goes down.
    pub fn is_drained(&self) -> bool {
        self.phase == Phase::Drained
    }
    /// Notes the first input. Returns whether it is the first.
    pub fn begin(&mut self) -> bool {
        self.enter(Phase::Running)
    }
    /// Notes that this node goes down. Returns whether that is new.
    pub fn begin_draining(&mut self) -> bool {
        self.enter(Phase::Draining)
    }
    /// Tells that nothing is left to do before this node goes down.
    pub fn end_draining(&mut self) {
        debug_assert!(self.is_draining(), "only a node that goes down is drained");
        if self.enter(Phase::Drained) {
            self.emit(Output::Drained);
        }
    }
    fn enter(&mut self, phase: Phase) -> bool {
        let new = self.phase < phase;
        self.phase = self.phase.max(phase);
        new
    }

    /// Returns the load of this machine, as last measured. A disk that has just refused small writes has nothing free, whatever it says.
    pub fn load(&self) -> Option<Load> {
        let load = *self.load.as_deref()?;
        Some(if self.now < self.no_tasks_until { Load { disk_free: 0, ..load } } else { load })
    }
    /// Returns the bytes of memory that other programs of this machine used when that was last measured.
    pub fn memory_of_others(&self) -> u64 {
        self.load.as_ref().map_or(0, |load| load.memory_used.saturating_sub(load.memory_of_tasks))
    }
    /// Returns whether more than this share of the processors was busy, in thousandths, when that was last measured; never for 0.
    pub fn is_busier_than(&self, share: u16) -> bool {
        share > 0 && self.load.as_ref().is_some_and(|load| load.cpu > share)
    }
    /// Takes the load of this machine.
    pub fn set_load(&mut self, load: Load) {
        self.load = Some(Box::new(Load { pause: self.pause, ..load }));
    }
    /// Returns whether this node takes no tasks for now.
    pub fn is_paused(&self) -> bool {
        self.pause.is_some()
    }
    /// Sets why this node takes no tasks, if it does not. Returns whether that is new.
    pub fn set_pause(&mut self, why: Option<Pause>) -> bool {
        let new = self.pause != why;
        self.pause = why;
        if let Some(load) = &mut self.load {
            load.pause = why;
        }
        new
    }
    /// Returns whether the disk was full a moment ago.
    pub fn disk_is_full(&self) -> bool {
        self.now < self.disk_full_until
    }
    /// Returns whether the disk had no room even for tasks a moment ago.
    pub fn is_too_full_for_tasks(&self) -> bool {
        self.now < self.no_tasks_until
    }
    /// Returns whether the disk was full at any time since this process began.
    pub fn disk_was_ever_full(&self) -> bool {
        self.disk_full_until != Timestamp::default()
    }
    /// Returns whether the disk was full a moment ago, and would be so again for a job with so many bytes of inputs.
    pub fn has_just_refused(&self, bytes: u64) -> bool {
        self.disk_is_full() && Load::lacks_room(self.load().as_ref(), true, bytes)
    }
    /// Returns whether the disk had no room for tasks a moment ago. If so, this node looks for work again when it may have.
    pub fn waits_for_room(&mut self) -> bool {
        let waits = self.is_too_full_for_tasks();
        if waits {
            self.timers.sooner(Timer::Seek, self.no_tasks_until);
        }
        waits
    }

    /// Sets the time. Returns whether the process stood still since the last call.
    pub fn advance(&mut self, now: Timestamp) -> bool {
        let before = self.now;
        self.now = self.now.max(now);
        debug_assert!(self.now >= before, "time does not go back");
        let due = self.next_due().map_or(self.now, |d| d.at).max(before);
        // A timer this late means that the process stood still: what others believed meanwhile is unknown (P7, P8).
        self.now.since(due) >= self.cfg.timing.dead_after
    }

    /// Returns when something is due next.
    pub fn next_due(&self) -> Option<Deadline> {
        let limit =
            self.effects.next_limit().map(|(at, _)| Deadline { at, reason: "request time limit" });
        match (limit, self.timers.next()) {
            (Some(a), Some(b)) => Some(if a.at <= b.at { a } else { b }),
            (a, b) => a.or(b),
        }
    }
    /// Returns an open request whose time limit has passed.
    pub fn late_request(&self) -> Option<ReqId> {
        self.effects.next_limit().filter(|(at, _)| *at <= self.now).map(|(_, id)| id)
    }
    /// Removes and returns the next timer that is due.
    pub fn due_timer(&mut self) -> Option<Timer> {
        self.timers.pop(self.now).map(|(_, timer)| timer)
    }

    /// Notes that a write was refused. A copy that is too large is asked for again and again, and must not keep all tasks away.
    pub fn on_disk_full(&mut self, tasks_fit: bool) {
        self.disk_full_until = self.now + FULL_FOR;
        if !tasks_fit {
            if self.no_tasks_until <= self.now {
                tracing::warn!("the disk is full: nothing new is taken for a while");
            }
            self.no_tasks_until = self.disk_full_until;
        }
    }

    /// Returns a random number in `0..n`, or 0 for `n = 0`.
    pub fn below(&mut self, n: usize) -> usize {
        use rand_core::Rng;
        if n == 0 { 0 } else { (self.rng.next_u64() % n as u64) as usize }
    }
}
