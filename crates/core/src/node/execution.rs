//! Work of all jobs in the slots of this node: what starts next, what is asked for, and what the executor reports.

use std::cmp::Reverse;

use filch_types::manifest::Step;
use filch_types::time::Span;
use filch_types::usage::Pause;
use filch_types::wire::LeaseKind;
use filch_types::{JobId, JobSpec, NodeId, Timestamp};

use super::cx::Cx;
use super::job::Job;
use super::slots::RunningBatch;
use super::work::{KeptRoom, SLOT_DEPTH};
use super::{Node, Timer};
use crate::io::{Input, LaunchId};

/// Jobs with something to do that are looked at per call, and all that are passed over: bounds the work of one input.
const LOOK: usize = 64;
const PASSED: usize = 4096;

/// What some jobs have here.
#[derive(Default)]
pub(super) struct Survey {
    /// Slots that have work or will have, each job counted by itself.
    pub filled: u64,
    /// Parts of divided tasks.
    pub parts: usize,
    /// Highest priority of those that have tasks here or may get some, and how many jobs have it.
    competing: Option<(i16, u64)>,
}

impl Survey {
    /// Counts a job that has tasks here or may get some.
    pub fn compete(&mut self, priority: i16) {
        self.competing = match self.competing {
            Some((top, count)) if top == priority => Some((top, count + 1)),
            Some((top, count)) if top > priority => Some((top, count)),
            _ => Some((priority, 1)),
        };
    }
}

/// One look for work over the jobs of this node, in the order of their turn.
pub(super) struct WorkSearch {
    slots: u64,
    all: Survey,
    /// Jobs that were looked at and have something here, or asked for it.
    served: u64,
    /// Time of the next look.
    wake: Option<Timestamp>,
}

impl WorkSearch {
    /// Begins a look for work for so many slots.
    pub fn new(slots: u64, all: Survey) -> Self {
        Self { slots, all, served: 0, wake: None }
    }
    /// Returns for how many slots a job should have work here, which fills `own` of them: its share, and what others leave.
    pub fn part(&self, priority: i16, own: u64) -> u64 {
        let spare = self.slots.saturating_sub(self.all.filled);
        let equals = self.all.competing.filter(|(top, _)| *top == priority);
        let share = equals.map_or(0, |(_, count)| self.slots.div_ceil(count.max(1)));
        share.max((own + spare).min(self.slots))
    }
    /// Returns whether so many jobs come first that a task would wait for long.
    pub fn is_crowded(&self) -> bool {
        self.served >= self.slots
    }
    /// Notes that a job has tasks here, or may get more for so many slots.
    pub fn serves(&mut self, more: u64) {
        self.served += 1;
        self.all.filled += more;
    }
    pub fn again(&mut self, at: Timestamp) {
        self.wake = Some(self.wake.map_or(at, |wake| wake.min(at)));
    }
}

impl Node {
    /// Starts and asks for whatever the slots have room for. Runs after every input.
    pub(super) fn pump(&mut self) {
        if self.cx.is_draining() {
            // Last of all, so that nothing is left to do once it says so.
            return self.check_drained();
        }
        if self.cx.slots.is_empty() {
            return;
        }
        if self.cx.is_paused() {
            // Others may still have something on its way to this node.
            let ids = if self.cx.slots.queued() > 0 { self.line() } else { Vec::new() };
            return ids.into_iter().for_each(|id| self.at(id, Job::give_up_queued));
        }
        // What a node grants to itself can start at once; each round either takes work or ends.
        for _ in 0..64 {
            self.fill_slots();
            let ids = self.line();
            let before = self.survey(&ids);
            let (parts, queued) = (before.parts, self.cx.slots.queued());
            let asked = self.seek(&ids, before);
            if !asked || (self.cx.slots.queued() == queued && self.survey(&ids).parts == parts) {
                ids.into_iter().for_each(|id| self.at(id, Job::serve_surplus));
                break;
            }
        }
    }

    /// Returns the first jobs in line that have something here, or may get it now. However many have nothing for a while, those behind them
    /// get their turn.
    fn line(&mut self) -> Vec<JobId> {
        let (mut passed, mut wake) = (0, None::<Timestamp>);
        let ids = self.cx.slots.line(LOOK, |id| {
            let Some(job) = self.jobs.get(id) else { return false };
            let wants = passed >= PASSED
                || job.has_work()
                || job.may_get_work(&self.cx)
                || job.awaits_limit(&self.cx);
            if !wants {
                passed += 1;
                let next = Some(job.asks_next()).filter(|next| *next > self.cx.now);
                wake = wake.into_iter().chain(next).min();
            }
            wants
        });
        if let Some(at) = wake {
            self.cx.timers.sooner(Timer::Seek, at);
        }
        ids
    }

    /// Starts queued tasks while there is room, each time of the first job in line that has one which fits.
    fn fill_slots(&mut self) {
        while let Some(slot) = self.cx.slots.emptiest(SLOT_DEPTH) {
            let (mut line, mut kept) = (self.line(), KeptRoom::default());
            let turns = self.cx.slots.scarce_turns(self.cx.now);
            if !turns.is_empty() {
                let priority = |id: &JobId| self.jobs.get(id).map(|j| j.manifest.spec.priority);
                line.sort_by_key(|id| Reverse((priority(id), turns.contains(id))));
            }
            if self.continue_turn(slot, &line) {
                continue;
            }
            let begun = line.iter().any(|id| {
                let Some(job) = self.jobs.get_mut(id) else { return false };
                if line.last() != Some(id) {
                    job.keep_room_for_next(&mut kept, &mut self.cx);
                }
                job.launch_next(&mut kept, &mut self.cx)
            });
            if !begun {
                return;
            }
        }
        for id in self.line() {
            if self.jobs.get_mut(&id).is_some_and(|job| job.look_ahead(&mut self.cx)) {
                return;
            }
        }
    }

    /// Launches more of the job whose turn in a slot goes on, unless the first one in line has a higher priority or needs
    /// room. Returns whether it did.
    fn continue_turn(&mut self, slot: usize, line: &[JobId]) -> bool {
        let Some(id) = self.cx.slots.whose_turn(slot, self.cx.now) else { return false };
        let spec = |id: &JobId| self.jobs.get(id).map(|job| &job.manifest.spec);
        let may_wait = |first: &JobSpec, own: &JobSpec| {
            let is_like_own = |g: &Step| own.steps.iter().any(|one| one.resources == g.resources);
            first.priority <= own.priority
                && first.steps.iter().all(|g| g.resources.is_plain() || is_like_own(g))
        };
        self.cx.slots.is_runnable(&id)
            && line.first().and_then(spec).zip(spec(&id)).is_some_and(|(a, b)| may_wait(a, b))
            && (self.jobs.get_mut(&id))
                .is_some_and(|job| job.launch_next(&mut KeptRoom::out_of_line(), &mut self.cx))
    }

    fn survey(&self, ids: &[JobId]) -> Survey {
        let mut all = Survey::default();
        let jobs = ids.iter().filter_map(|id| self.jobs.get(id));
        jobs.for_each(|job| job.survey(&mut all, &self.cx));
        all
    }

    /// Asks for work where less is queued than should be. Returns whether it asked anybody, this
    /// node itself included.
    fn seek(&mut self, ids: &[JobId], all: Survey) -> bool {
        let slots = self.cx.slots.len() as u64;
        if self.cx.waits_for_room() {
            return false;
        }
        let mut look = WorkSearch::new(slots, all);
        let mut asked = false;
        for id in ids {
            let Some(job) = self.jobs.get_mut(id) else { continue };
            if job.seek(&mut look, &mut self.cx) {
                asked = true;
                if look.all.filled > 4 * slots {
                    break;
                }
            }
        }
        if let Some(at) = look.wake {
            self.cx.timers.sooner(Timer::Seek, at);
        }
        asked
    }

    /// Handles what the executor says of a launch.
    pub(super) fn on_execution(&mut self, input: Input) {
        match input {
            Input::Staging(launch) => drop(self.cx.on_staging(launch, true)),
            Input::Staged(launch) => {
                if let Some((id, took)) = self.cx.on_staging(launch, false) {
                    let alone = |l: &RunningBatch| l.tag().kind == LeaseKind::Alone;
                    let told = self.cx.slots.get(&launch).is_some_and(alone);
                    self.at(id, |job, cx| {
                        job.inputs_took(took);
                        told.then(|| job.tell_of_suspect(cx));
                    });
                }
            }
            Input::EndsSoon(launch) => self.cx.on_ends_soon(launch),
            Input::Finished { launch, runs } => {
                let next = runs.last().map_or(0, |run| run.range().hi);
                self.at_launch(launch, next, |job, cx| job.on_finished(launch, runs, cx));
            }
            Input::Bounced { launch, tasks, why } => {
                let batch = self.cx.slots.get_mut(&launch);
                if let Some(batch) = batch.filter(|l| !self.jobs.contains_key(&l.job())) {
                    batch.give_back(tasks);
                }
                self.at_launch(launch, 0, |job, cx| job.on_bounced(launch, tasks, why, cx));
            }
            Input::DivisionEnded { launch, tally, rest, wall_us } => {
                self.at_launch(launch, u32::MAX, |job, cx| {
                    job.on_division_ended(launch, tally, rest, wall_us, cx);
                });
            }
            Input::DivisionFailed { launch, cause, text } => {
                self.at_launch(launch, u32::MAX, |job, cx| {
                    job.on_division_failed(launch, cause, text, cx);
                });
            }
            Input::Split { launch, ask, part } => {
                let Some(split) = self.cx.split_ends(ask) else { return };
                match self.jobs.get_mut(&split.job) {
                    Some(job) => job.on_split(split, launch, part, &mut self.cx),
                    None => self.cx.split_for_nobody(split),
                }
            }
            _ => {}
        }
    }

    /// Passes what was said of a launch to its job. If that is gone, all tasks of the launch up to `next` have ended.
    fn at_launch(&mut self, launch: LaunchId, next: u32, what: impl FnOnce(&mut Job, &mut Cx)) {
        let Some(id) = self.cx.slots.get(&launch).map(RunningBatch::job) else { return };
        match self.jobs.get_mut(&id) {
            Some(job) => what(job, &mut self.cx),
            None => self.cx.ended_for_nobody(launch, next),
        }
    }

    /// Begins or ends a time in which this node takes no tasks. What runs goes on.
    pub(super) fn on_pause(&mut self, why: Option<Pause>) {
        if !self.cx.set_pause(why) {
            return;
        }
        tracing::info!(?why, "this node takes tasks, unless there is a reason");
        let peers: Vec<NodeId> = self.cx.peers.connected().collect();
        peers.into_iter().take(LOOK).for_each(|p| self.cx.probe_now(p));
        self.at_live(|job, cx| {
            if cx.is_paused() {
                job.give_up_queued(cx);
            } else {
                job.work.ask_soon(cx.now);
            }
        });
    }

    /// Begins an orderly end: nothing new is taken, what has not started goes back, what is owed is delivered.
    pub(super) fn on_drain(&mut self) {
        if !self.cx.begin_draining() {
            return;
        }
        let peers: Vec<NodeId> = self.cx.peers.connected().collect();
        peers.into_iter().for_each(|p| self.cx.say_hello(p));
        self.jobs.values_mut().for_each(|job| job.hand_over_at_shutdown(&mut self.cx));
        self.jobs.values_mut().for_each(|job| job.drain(&mut self.cx));
    }

    fn check_drained(&mut self) {
        if self.cx.is_drained() {
            return;
        }
        let owed = self.jobs.values().any(|job| job.owes(&self.cx));
        if self.cx.slots.launches().len() == 0 && self.cx.commits.is_empty() && !owed {
            self.cx.end_draining();
        } else {
            self.cx.timers.set(Timer::Drain, self.cx.now + Span::millis(20));
        }
    }
}
