//! Starts queued tasks in slots, and ends them when nobody wants them any more.

use std::collections::BTreeSet;

use filch_types::manifest::Program;
use filch_types::part::TaskRef;
use filch_types::ranges::{Range, RangeSet};
use filch_types::time::Span;
use filch_types::wire::{JobState, LeaseKind};
use filch_types::{BlobId, JobId, Manifest, NodeId, Resources, Timestamp};

use crate::io::{Launch, LaunchId, Output, Part};
use crate::node::Timer;
use crate::node::cx::Cx;
use crate::node::divide::Division;
use crate::node::execution::{Survey, WorkSearch};
use crate::node::job::{Job, Tag};
use crate::node::room::Extra;
use crate::node::slots::RunningBatch;
use crate::node::stewardship::{ALONE, is_able};
use crate::view::Role;

/// Launches that wait in a slot behind the executing one, for tasks too short to fetch one by one.
pub const SLOT_DEPTH: u8 = 2;
/// Time that a task of a short job may take before what waits behind it is called back.
const LONG: Span = Span::millis(200);
/// Time after which a launch has begun that may take this node down.
pub const BEGUN: Span = Span(100);

/// Longest time for which others leave the room of a launch that has ended to the next task of its job. A mere slot waits for at most a
/// [`PART`] of the time that the launch took, and not at all after one of less than [`LONG`].
const NEXT: Span = Span::millis(250);
const PART: u64 = 10;

/// Room that tasks leave for those that are first in line and have found none.
#[derive(Default)]
pub struct KeptRoom {
    /// True for a job that goes before the line: nobody leaves room for it.
    is_out_of_line: bool,
    /// The [`rarest`] needs of the tasks that come before the others and have found no room.
    awaited: BTreeSet<String>,
    /// The room that others leave, if that is due.
    room: Option<Resources>,
}

impl KeptRoom {
    /// Returns that for a job which goes before the line.
    pub fn out_of_line() -> Self {
        Self { is_out_of_line: true, ..Self::default() }
    }

    /// Notes that a task of a job has found no room. Of those that wait for the same, only the first can have others leave some: one that
    /// waits for a licence for hours must not take that right from one that needs processors.
    fn wait(&mut self, job: JobId, needs: &Resources, others: u64, cx: &mut Cx) {
        let what = rarest(needs);
        if !self.is_out_of_line
            && cx.slots.could_hold(needs, others)
            && self.awaited.insert(what.to_owned())
            && cx.slots.finds_none(job, what, needs, cx.now)
        {
            self.keep(needs);
        }
    }

    /// Has others leave room for a task with these needs.
    fn keep(&mut self, needs: &Resources) {
        let Some(room) = &mut self.room else { return self.room = Some(needs.clone()) };
        needs.named.keys().for_each(|name| _ = room.named.entry(name.clone()).or_default());
        room.give_back(needs);
    }
}

/// Returns the name of what a task needs that others are least likely to need.
fn rarest(needs: &Resources) -> &str {
    match needs.named.keys().next() {
        Some(name) => name,
        None if needs.gpu_percent > 0 => "gpu_percent",
        None if needs.memory > 0 => "memory",
        None => "cpus",
    }
}

/// Returns a number for whoever started a job.
fn account(manifest: &Manifest) -> u64 {
    let name = [&manifest.owner.0[..], manifest.spec.account.as_bytes()].concat();
    BlobId::of(&name).0.iter().take(8).fold(0, |n, byte| n << 8 | u64::from(*byte))
}

/// A launch that is about to begin.
pub struct Begin {
    pub launch: LaunchId,
    pub tasks: Range,
    pub tag: Tag,
    pub slot: usize,
    /// Part of the slot's depth that the launch takes.
    pub weight: u8,
    /// What the launch gets besides its slot.
    pub extra: Option<Box<Extra>>,
    /// The inputs were asked for ahead.
    pub fetched: bool,
    /// State that is kept of a divided task while it runs.
    pub division: Option<Division>,
    /// Part of a divided task that the executor is given.
    pub part: Option<Part>,
    /// Node that surely has the part's bytes.
    pub first: Option<NodeId>,
}

impl Job {
    /// Adds what is queued here to the sum over all jobs.
    pub fn survey(&self, all: &mut Survey, cx: &Cx) {
        let w = &self.work;
        all.parts += self.divide.waiting();
        // What waits for a steward that is gone must not keep the slots from other jobs.
        let starts = if cx.now < w.lease_until { w.queue.len() } else { 0 };
        let here = (starts + w.running.len() + self.divide.here()).min(w.at_once);
        let priority = self.manifest.spec.priority;
        if here > 0 || self.may_get_work(cx) {
            all.compete(priority);
        }
        all.filled += here;
    }

    /// Notes the room of a launch that has ended.
    pub(super) fn note_vacated(&mut self, ended: &RunningBatch, cx: &Cx) {
        let took = cx.now.since(ended.since());
        self.work.vacated = match ended.needs() {
            Some(needs) => Some(Box::new((cx.now + NEXT, needs.clone()))),
            None if took < LONG || ended.division().is_some() => None,
            None => Some(Box::new((cx.now + NEXT.min(Span(took.0 / PART)), Resources::default()))),
        };
    }

    /// Asks for the next task if one has just ended and none is queued, and has the jobs behind this one leave its room until the answer.
    /// Long tasks are asked for one by one, so a job that has waited with a queued one would else get every second turn, whatever its
    /// priority and its share.
    pub fn keep_room_for_next(&mut self, kept: &mut KeptRoom, cx: &mut Cx) {
        if self.vacated(cx).is_some() && !cx.waits_for_room() {
            self.seek(&mut WorkSearch::new(self.work.running.len() + 1, Survey::default()), cx);
        }
        match self.vacated(cx).filter(|_| self.work.asking || self.awaits_limit(cx)) {
            Some((until, needs)) => {
                kept.keep(needs);
                cx.timers.sooner(Timer::Seek, *until);
            }
            None => self.work.vacated = None,
        }
    }

    /// Returns whether the next task may be about to come though the steward has none now: for a limit such as `-j`, the one that has
    /// just ended counts until its result is there. The pauses of a job with a delay are for others.
    pub fn awaits_limit(&self, cx: &Cx) -> bool {
        let spec = &self.manifest.spec;
        self.vacated(cx).is_some()
            && spec.is_one_by_one()
            && spec.limits.as_ref().is_some_and(|limits| limits.delay_ms == 0)
    }

    /// Returns the room of a task that has just ended, and until when it may be kept, unless the next one is queued.
    fn vacated(&self, cx: &Cx) -> Option<&(Timestamp, Resources)> {
        self.work.vacated.as_deref().filter(|room| cx.now < room.0 && self.work.queue.is_empty())
    }

    /// Launches queued tasks of one step, if there is room. Returns whether it did.
    pub fn launch_next(&mut self, kept: &mut KeptRoom, cx: &mut Cx) -> bool {
        if self.state != JobState::Active || cx.now >= self.work.lease_until {
            return false;
        }
        if self.divide.waiting() > 0 {
            // What was begun comes first.
            let Some(slot) = cx.slots.free().filter(|_| kept.room.is_none()) else { return false };
            self.launch_part(slot, cx);
            return true;
        }
        let manifest = self.manifest.clone();
        let mut from = 0;
        while let Some((first, tag)) = self.work.next_queued(from) {
            let Some((n, step, _)) = manifest.spec.locate(first.lo) else { return false };
            let all = manifest.spec.step_range(n);
            let (batch, short) = self.batch(first.lo, tag, cx);
            let depth = if short { SLOT_DEPTH } else { 1 };
            if cx.is_busier_than(step.resources.busy) {
                from = all.hi;
                continue;
            }
            if tag.kind == LeaseKind::Alone && self.waits_for_suspect(cx) {
                from = first.hi;
                continue;
            }
            let (needs, others) = (self.needs_of(n, step, cx), cx.memory_of_others());
            let worker = matches!(step.program, Program::Worker { .. }).then_some(self.id);
            if let Some(place) = cx.slots.find((&needs, worker), depth, others, kept.room.as_ref())
            {
                cx.slots.note_turn((place.0, place.1.as_deref()), worker, cx.now);
                self.launch(place, first.intersect(all), tag, batch, short, cx);
                return true;
            }
            kept.wait(self.id, &needs, others, cx);
            from = all.hi;
        }
        false
    }

    /// Returns whether a suspect of another job has just begun here. Stewards do not know of each other's suspects, and each
    /// would blame its own if this node ended. Meanwhile an idle node can steal that of this job.
    fn waits_for_suspect(&self, cx: &mut Cx) -> bool {
        let is_other = |l: &&RunningBatch| l.tag().kind == LeaseKind::Alone && l.job() != self.id;
        let until = cx.slots.launches().filter(is_other).map(|l| l.since() + ALONE).min();
        let Some(until) = until.filter(|until| cx.now < *until) else { return false };
        cx.timers.sooner(Timer::Seek, until);
        true
    }

    /// Returns how many tasks should go into one launch, and whether they are so short that it may wait in a slot behind another one.
    fn batch(&self, next: u32, tag: Tag, cx: &Cx) -> (u32, bool) {
        let ns = self.work.task_ns.filter(|_| !self.facts.fold().tree().divisible(next));
        let us = cx.cfg.timing.batch.0;
        match ns.filter(|_| tag.kind != LeaseKind::Alone) {
            Some(ns) => ((us * 1000 / ns.max(1)).clamp(1, 8192) as u32, ns / 1000 < 10 * us),
            None => (1, false),
        }
    }

    /// Fetches inputs of the next tasks while all slots are busy. Returns whether any task is queued.
    pub fn look_ahead(&mut self, cx: &mut Cx) -> bool {
        let Some((first, tag)) = self.work.next_queued(0) else { return false };
        let (batch, _) = self.batch(first.lo, tag, cx);
        self.fetch_ahead(batch, cx);
        true
    }

    /// Sets whether tasks of the job may use the slots of this node.
    pub fn set_runnable(&mut self, on: bool, cx: &mut Cx) {
        let steps = self.manifest.spec.steps.iter().filter(|g| cx.suits(cx.me, g));
        let at_once = steps.map(|g| g.resources.times_in(cx.slots.has())).max().unwrap_or(0);
        self.work.at_once = at_once;
        let able = at_once > 0 && is_able(&cx.cfg.capabilities, &self.work.needs);
        // A job of a key that never was a member would outlast the removal of whoever has made it.
        let able = able && cx.keys.was_member(self.manifest.owner);
        if on && able && self.state == JobState::Active && !cx.is_draining() {
            cx.slots.admit(self.id, self.manifest.spec.priority, account(&self.manifest));
        } else {
            cx.slots.dismiss(&self.id);
        }
    }

    fn launch(
        &mut self,
        (slot, extra): (usize, Option<Box<Extra>>),
        first: Range,
        tag: Tag,
        batch: u32,
        short: bool,
        cx: &mut Cx,
    ) {
        let launch = LaunchId(cx.fresh());
        let slots = cx.slots.len() as u64;
        // Leave something for the other slots.
        let share = (self.work.queue.len() / slots).max(1).min(u64::from(batch)) as u32;
        let tasks = Range::new(first.lo, first.lo + share.min(first.len()));
        self.work.unqueue(tasks, cx);
        let fetched = self.work.supply.begins(tasks);
        self.work.running.insert(tasks, tag);
        let divided = self.facts.fold().tree().divisible(tasks.lo);
        // Nothing waits behind a task that may take the node down, or that may last: another job's
        // short ones would be held up by it while other slots are free.
        let alone = tag.kind == LeaseKind::Alone || divided || !short;
        let weight = if alone { SLOT_DEPTH } else { 1 };
        if !alone {
            cx.timers.ensure(Timer::Behind(self.id), cx.now + LONG);
        }
        let division = divided.then(|| Division::new(TaskRef::Index(tasks.lo), tasks.lo));
        let (part, from) = (None, None);
        self.begin(
            Begin { launch, tasks, tag, slot, weight, extra, fetched, division, part, first: from },
            cx,
        );
        if divided {
            self.division_begins(launch, cx);
        }
        if tag.kind == LeaseKind::Alone {
            self.tell_of_suspect(cx);
        }
    }

    /// Tells the steward of a task that may take this node down, as soon as it has begun.
    pub fn tell_of_suspect(&mut self, cx: &mut Cx) {
        cx.timers.sooner(Timer::Behind(self.id), cx.now + BEGUN);
        let suspects = self.work.running.iter().filter(|(_, tag)| tag.kind == LeaseKind::Alone);
        self.name_own_suspects(&suspects.map(|(r, _)| r).collect::<Vec<_>>(), cx);
    }

    /// Calls back what waits in a slot behind a task that lasts, for a free slot here or elsewhere.
    pub fn recall_stuck(&mut self, cx: &mut Cx) {
        if self.work.running.iter().any(|(_, tag)| tag.kind == LeaseKind::Alone) {
            self.report(cx);
        }
        let (stuck, others) = cx.slots.recall(self.id, cx.now, LONG);
        stuck.into_iter().for_each(|launch| cx.emit(Output::Recall(launch)));
        if others {
            cx.timers.ensure(Timer::Behind(self.id), cx.now + LONG);
        }
    }

    /// Takes the slot, and tells the executor.
    pub fn begin(&mut self, b: Begin, cx: &mut Cx) {
        let from = self.providers(b.first, cx);
        self.work.launches.insert(b.launch);
        let manifest = self.manifest.clone();
        cx.counters.launched += u64::from(b.tasks.len());
        let (job, tasks, tag, slot) = (self.id, b.tasks, b.tag, b.slot as u16);
        let running = RunningBatch::new(job, tasks, tag, cx.now, b.fetched, b.division);
        let gpus = b.extra.as_ref().map(|extra| extra.gpus.clone()).unwrap_or_default();
        cx.slots.begin(b.launch, b.slot, b.weight, b.extra, running);
        let attempt = tag.attempt;
        cx.emit(Output::Launch(Launch {
            id: b.launch,
            job,
            manifest,
            tasks,
            attempt,
            slot,
            gpus,
            from,
            part: b.part,
        }));
    }

    /// Returns the nodes that may have a job's inputs, best first. A helper may not have the facts
    /// that say who has joined R; its steward and summaries name them.
    pub fn providers(&self, first: Option<NodeId>, cx: &Cx) -> Vec<NodeId> {
        let heard = self.sync.summary().into_iter().flat_map(|h| h.replicas.iter().copied());
        let mut from: Vec<NodeId> =
            first.into_iter().chain(self.replication.replicas().iter().copied()).collect();
        from.push(self.stewardship.steward_id());
        from.extend(heard);
        let mut seen = BTreeSet::from([cx.me]);
        from.retain(|n| seen.insert(*n) && cx.alive(*n));
        from
    }

    /// Stops what runs of these tasks. Other attempts at them have succeeded, and are on their steward's disk.
    pub fn stop_losers(&mut self, ended: RangeSet, cx: &mut Cx) {
        if ended.is_empty() {
            return;
        }
        let lost = |l: &LaunchId| cx.slots.get(l).is_some_and(|l| ended.gaps(l.left()).is_empty());
        let losers: Vec<LaunchId> = self.work.launches.iter().copied().filter(lost).collect();
        losers.into_iter().for_each(|l| cx.stop_launch(l));
    }

    /// Drops cancelled tasks at once: the answer to the next heartbeat would come after short ones have run.
    pub fn drop_cancelled(&mut self, tasks: Range, cx: &mut Cx) {
        self.work.unqueue(tasks, cx);
        self.stop_losers(RangeSet::from_range(tasks), cx);
    }

    /// Starts nothing more of a job that is over or cancelled. With `kill`, stops what runs, too (S9).
    pub fn stop_work(&mut self, kill: bool, cx: &mut Cx) {
        let all = Range::new(0, self.facts.fold().total());
        self.work.unqueue(all, cx);
        self.work.supply.begins(all);
        self.work.given.clear();
        self.stewardship.forget_handover();
        let parts = self.divide.job_stops();
        self.work.lines = Default::default();
        // Of a job that has ended only what lost to another attempt still runs. A replica believes its own fold only.
        let over =
            kill || self.replication.role() != Role::Replica || self.state != JobState::Active;
        let launches: Vec<LaunchId> =
            if over { self.work.launches.iter().copied().collect() } else { Vec::new() };
        for l in launches {
            cx.stop_launch(l);
        }
        // Parts of a job that has ended count for nothing.
        parts.into_iter().filter(|_| !over).for_each(|l| cx.stop_division(l));
        if kill {
            self.divide.all_acked();
            self.work.unacked = Default::default();
            self.work.failed = Default::default();
            self.work.failures = Default::default();
        }
        // On a replica only its own fold ends a job: whoever said that it is over may have been the last to know why.
        if self.replication.role() != Role::Replica || self.state != JobState::Active {
            self.work.over = self.replication.role() == Role::Helper;
            self.set_runnable(false, cx);
        } else {
            self.back_off(cx);
        }
        self.maybe_drop(cx);
    }
}

impl Cx {
    /// Has a launch end whose results nobody waits for.
    pub fn stop_launch(&mut self, launch: LaunchId) {
        let Some(l) = self.slots.get_mut(&launch) else { return };
        if l.division().is_some() {
            return self.stop_division(launch);
        }
        if l.stop() {
            self.emit(Output::Stop(launch));
        }
    }
}
