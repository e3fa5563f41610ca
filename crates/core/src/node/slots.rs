//! The slots of this node: what runs in them, how much waits for them, and which jobs may use them.

use std::collections::BTreeMap;

use filch_types::ranges::{Range, RangeSet};
use filch_types::time::Span;
use filch_types::wire::LeaseKind;
use filch_types::{JobId, PartId, Resources, Timestamp};

use super::divide::Division;
use super::job::Tag;
use super::room::{Extra, Room};
use super::shares::Shares;
use super::turn::Turn;
use super::work::{BEGUN, SLOT_DEPTH};
use crate::io::LaunchId;

/// Time for which a task that needs much waits before others leave it room.
const PATIENCE: Span = Span::secs(1);

/// Returns whether others leave room for a task that has waited so long. They do for a second, then not for four, then for two, and so on:
/// once that is longer than they take, it begins. What it waits for may last for hours, and would otherwise stop the whole node.
fn gets_room(waited: Span) -> bool {
    let Some(us) = waited.0.checked_sub(PATIENCE.0) else { return false };
    let round = 1 << (us / (5 * PATIENCE.0) + 1).ilog2();
    us - 5 * PATIENCE.0 * (round - 1) < PATIENCE.0 * round
}

/// A batch in execution.
#[derive(Clone, Debug)]
pub(super) struct RunningBatch {
    job: JobId,
    /// Tasks that the executor has not reported yet.
    left: Range,
    tag: Tag,
    slot: usize,
    /// Share of the slot's depth that the batch takes.
    weight: u8,
    /// What it has besides the slot.
    extra: Option<Box<Extra>>,
    /// Time since which the batch has been the first of its slot, with its inputs here.
    since: Timestamp,
    /// Time since which the inputs are on their way. Nothing of the batch executes yet.
    staging: Option<Timestamp>,
    /// The batch was told to end, and nobody waits for its results.
    unwanted: bool,
    /// The tasks of the batch that had not begun were called back.
    recalled: bool,
    /// Inputs of the batch had to come from elsewhere, now or ahead of time.
    fetched: bool,
    /// State of the divided task, if the batch is one.
    division: Option<Division>,
}

impl RunningBatch {
    /// Creates a batch that begins at `since`. `fetched` says whether its inputs were asked for ahead.
    pub fn new(
        job: JobId,
        tasks: Range,
        tag: Tag,
        since: Timestamp,
        fetched: bool,
        division: Option<Division>,
    ) -> Self {
        Self {
            job,
            left: tasks,
            tag,
            slot: 0,
            weight: 0,
            extra: None,
            since,
            staging: None,
            unwanted: false,
            recalled: false,
            fetched,
            division,
        }
    }
    /// Returns the job that the batch belongs to.
    pub fn job(&self) -> JobId {
        self.job
    }
    /// Returns the tasks that are not reported yet.
    pub fn left(&self) -> Range {
        self.left
    }
    /// Returns what travelled with the tasks.
    pub fn tag(&self) -> Tag {
        self.tag
    }
    /// Returns the time since which the batch has been the first of its slot, with its inputs here.
    pub fn since(&self) -> Timestamp {
        self.since
    }
    /// Returns what each task needs, if that is more than a slot.
    pub fn needs(&self) -> Option<&Resources> {
        self.extra.as_ref().map(|extra| &extra.needs).filter(|needs| !needs.is_plain())
    }
    /// Returns whether the inputs are still on their way.
    pub fn is_staging(&self) -> bool {
        self.staging.is_some()
    }
    /// Returns whether the batch was told to end because nobody waits for its results.
    pub fn is_unwanted(&self) -> bool {
        self.unwanted
    }
    /// Returns whether the batch was called back.
    pub fn is_recalled(&self) -> bool {
        self.recalled
    }
    /// Returns whether inputs had to come from elsewhere.
    pub fn was_fetched(&self) -> bool {
        self.fetched
    }
    /// Returns the slots that the batch takes besides its own.
    fn further(&self) -> &[usize] {
        self.extra.as_ref().map_or(&[], |extra| &extra.slots)
    }
    /// Returns what the batch takes of all slots.
    fn whole_weight(&self) -> u32 {
        u32::from(self.weight) + u32::from(SLOT_DEPTH) * self.further().len() as u32
    }
    /// Returns whether the batch has surely begun: it has its inputs, and had the time.
    pub fn executes(&self, now: Timestamp, batch: Span) -> bool {
        self.staging.is_none() && now.since(self.since) >= batch
    }
    /// Returns the state of the divided task, if the batch is one.
    pub fn division(&self) -> Option<&Division> {
        self.division.as_ref()
    }
    /// Returns the same for a change.
    pub fn division_mut(&mut self) -> Option<&mut Division> {
        self.division.as_mut()
    }
    /// Removes and returns the state of the divided task: the batch is a plain one from now on.
    pub fn take_division(&mut self) -> Option<Division> {
        self.division.take()
    }
    /// Returns the part of a divided task that the batch is, if it is one.
    pub fn part(&self) -> Option<PartId> {
        self.division.as_ref().and_then(Division::part)
    }

    /// Notes the inputs of the batch as on their way, or as here. Returns how long they took.
    pub fn stage(&mut self, waits: bool, now: Timestamp) -> Option<Span> {
        let began = std::mem::replace(&mut self.staging, waits.then_some(now));
        self.fetched = true;
        let began = began.filter(|_| !waits)?;
        self.since = now;
        Some(now.since(began))
    }
    /// Notes that nobody waits for results of the batch. Returns whether that is new.
    pub fn stop(&mut self) -> bool {
        !std::mem::replace(&mut self.unwanted, true)
    }
    /// Takes the report of an attempt at some tasks. Returns whether it is about the next ones of this batch.
    pub fn report(&mut self, tasks: Range, attempt: u64) -> bool {
        let next = tasks.lo == self.left.lo && tasks.hi <= self.left.hi;
        let valid = next && attempt == self.tag.attempt;
        if valid {
            self.left.lo = tasks.hi;
        }
        valid
    }
    /// Notes that these tasks were not run. Returns those of them that were left.
    pub fn give_back(&mut self, tasks: Range) -> Range {
        let back = tasks.intersect(self.left);
        if self.recalled && back.lo > self.left.lo && back.hi == self.left.hi {
            // The task before them still runs.
            self.left.hi = back.lo;
        } else {
            self.left.lo = self.left.lo.max(back.hi);
        }
        back
    }
    /// Notes that all tasks up to `next` have ended; all if the task is divided.
    pub fn end_up_to(&mut self, next: u32) {
        let divided = self.division.is_some();
        self.left.lo = if divided { self.left.hi } else { next.clamp(self.left.lo, self.left.hi) };
    }
}

/// See the module.
#[derive(Clone, Debug)]
#[repr(C)]
pub(super) struct Slots {
    /// Share of each slot's depth that its launches take.
    taken: Vec<u8>,
    /// Number of queued tasks of all jobs, as heartbeats report it.
    queued: u64,
    launches: BTreeMap<LaunchId, RunningBatch>,
    /// Jobs that this node might run tasks of.
    shares: Shares,
    room: Room,
    /// For each resource that the node has: the first job in line that found no room for want of it, and since when.
    waits: BTreeMap<String, (JobId, Timestamp)>,
    /// The turn in each slot whose last launch needed a worker.
    turns: BTreeMap<usize, Turn>,
}

impl Slots {
    /// Creates empty slots of a node that has these resources.
    pub fn new(count: u16, has: Resources) -> Self {
        Self {
            taken: vec![0; usize::from(count)],
            queued: 0,
            launches: BTreeMap::new(),
            shares: Shares::default(),
            room: Room::new(Resources { cpus: count, ..has }),
            waits: BTreeMap::new(),
            turns: BTreeMap::new(),
        }
    }
    /// Returns the number of slots.
    pub fn len(&self) -> usize {
        self.taken.len()
    }
    /// Returns what this node has for its tasks.
    pub fn has(&self) -> &Resources {
        self.room.has()
    }
    /// Returns whether this node runs no tasks at all.
    pub fn is_empty(&self) -> bool {
        self.taken.is_empty()
    }
    /// Returns the first slot without work.
    pub fn free(&self) -> Option<usize> {
        self.taken.iter().position(|n| *n == 0)
    }
    /// Returns the number of slots without work.
    pub fn idle(&self) -> u16 {
        self.taken.iter().filter(|n| **n == 0).count() as u16
    }
    /// Returns the slot with the least work, if less than `depth` of it is taken.
    pub fn emptiest(&self, depth: u8) -> Option<usize> {
        (0..self.taken.len()).min_by_key(|s| self.taken[*s]).filter(|s| self.taken[*s] < depth)
    }
    /// Returns a slot for a task with these needs, and what it gets besides, if there is room now. `others_use` are the bytes of memory that
    /// other programs have, and `kept` is what must stay free for a task that waits. `worker` is its job if that needs one.
    pub fn find(
        &self,
        (needs, worker): (&Resources, Option<JobId>),
        depth: u8,
        others_use: u64,
        kept: Option<&Resources>,
    ) -> Option<(usize, Option<Box<Extra>>)> {
        if needs.is_plain() && kept.is_none() {
            return self.emptiest(depth).map(|slot| (slot, None));
        }
        let mut idle: Vec<usize> = (0..self.len()).filter(|s| self.taken[*s] == 0).collect();
        let warm = worker.and_then(|job| self.room.warm(job, needs, &idle));
        idle.sort_by_key(|slot| warm.is_none_or(|(warm, _)| warm != *slot));
        let (slot, others) = idle.split_first()?;
        let mut extra = self.room.find(needs, others, others_use, kept)?;
        warm.iter().for_each(|(_, gpus)| extra.gpus = gpus.to_vec());
        Some((*slot, Some(Box::new(extra))))
    }
    /// Returns whether a task with these needs fits if nothing else runs.
    pub fn could_hold(&self, needs: &Resources, others_use: u64) -> bool {
        self.room.could_hold(needs, others_use)
    }
    /// Notes that the first job in line for `what` finds no room for a task with these needs. Returns whether others have to leave it room by now.
    pub fn finds_none(
        &mut self,
        job: JobId,
        what: &str,
        needs: &Resources,
        now: Timestamp,
    ) -> bool {
        let since =
            self.waits.get(what).filter(|(id, _)| *id == job).map_or(now, |(_, since)| *since);
        self.waits.insert(what.to_owned(), (job, since));
        needs.is_plain() || gets_room(now.since(since))
    }

    /// Notes a launch in a slot, with its job if that needs a worker.
    pub fn note_turn(
        &mut self,
        (slot, extra): (usize, Option<&Extra>),
        job: Option<JobId>,
        now: Timestamp,
    ) {
        self.room.note_worker(slot, job, extra);
        let before = self.turns.remove(&slot);
        let is_scarce = extra.is_some_and(Extra::is_scarce);
        if is_scarce {
            // This may end idle workers of other jobs. Their next start begins a new turn.
            self.turns.retain(|at, t| !t.is_scarce || self.taken[*at] > 0 || Some(t.job) == job);
        }
        self.turns.extend(job.map(|job| (slot, Turn::after(before, job, is_scarce, now))));
    }
    /// Returns the job whose [`Turn`] in a slot goes on.
    pub fn whose_turn(&self, slot: usize, now: Timestamp) -> Option<JobId> {
        self.turns.get(&slot).filter(|turn| turn.lasts(now)).map(|turn| turn.job)
    }
    /// Returns the jobs whose [`Turn`] goes on, and whose worker waits for a task with its GPUs or named resources.
    pub fn scarce_turns(&self, now: Timestamp) -> Vec<JobId> {
        let idle = self.turns.iter().filter(|(at, turn)| turn.is_scarce && self.taken[**at] == 0);
        idle.filter(|(_, turn)| turn.lasts(now)).map(|(_, turn)| turn.job).collect()
    }

    /// Returns how long every slot has been busy with what it executes; zero if one is free.
    pub fn busy_for(&self, now: Timestamp) -> Span {
        let mut since = vec![None; self.len()];
        for l in self.launches.values() {
            // The first launch of a slot executes, the others wait behind it.
            for slot in l.further().iter().chain([&l.slot]) {
                since.get_mut(*slot).map(|first| first.get_or_insert(l.since));
            }
        }
        let busy = since.into_iter().map(|at| at.map_or(Span(0), |at| now.since(at)));
        busy.min().unwrap_or_default()
    }

    /// Returns the number of queued tasks of all jobs.
    pub fn queued(&self) -> u64 {
        self.queued
    }
    /// Notes that tasks were queued.
    pub fn enqueue(&mut self, tasks: u64) {
        self.queued += tasks;
    }
    /// Notes that tasks left a queue.
    pub fn dequeue(&mut self, tasks: u64) {
        debug_assert!(tasks <= self.queued, "only what is queued leaves a queue");
        self.queued -= tasks;
    }

    /// Returns the first `most` jobs in line for the slots that want a turn.
    pub fn line(&self, most: usize, wants: impl FnMut(&JobId) -> bool) -> Vec<JobId> {
        self.shares.first(most, wants)
    }
    /// Returns whether a job may use the slots.
    pub fn is_runnable(&self, id: &JobId) -> bool {
        self.shares.contains(id)
    }
    /// Lets a job of this account use the slots.
    pub fn admit(&mut self, id: JobId, priority: i16, account: u64) {
        let own = self.launches.values().filter(|l| l.job == id);
        self.shares.add(id, priority, account, own.map(RunningBatch::whole_weight).sum());
    }
    /// Lets a job use the slots no more.
    pub fn dismiss(&mut self, id: &JobId) {
        self.shares.remove(id);
    }

    /// Returns a launch that has not ended.
    pub fn get(&self, launch: &LaunchId) -> Option<&RunningBatch> {
        self.launches.get(launch)
    }
    /// Returns a launch that has not ended, for a change.
    pub fn get_mut(&mut self, launch: &LaunchId) -> Option<&mut RunningBatch> {
        self.launches.get_mut(launch)
    }
    /// Returns all launches that have not ended.
    pub fn launches(&self) -> impl ExactSizeIterator<Item = &RunningBatch> {
        self.launches.values()
    }
    /// Begins a launch that takes `weight` of a slot's depth, and `extra` besides.
    pub fn begin(
        &mut self,
        launch: LaunchId,
        slot: usize,
        weight: u8,
        extra: Option<Box<Extra>>,
        running: RunningBatch,
    ) {
        debug_assert!(
            !running.left.is_empty() && slot < self.len(),
            "a launch has tasks and a slot"
        );
        if let Some(taken) = self.taken.get_mut(slot) {
            *taken += weight;
        }
        let running = RunningBatch { slot, weight, extra, ..running };
        running.further().iter().for_each(|s| self.taken[*s] += SLOT_DEPTH);
        running.extra.iter().for_each(|extra| self.room.take(extra));
        self.shares.begins(&running.job, running.whole_weight());
        self.waits.retain(|_, (id, _)| *id != running.job);
        let old = self.launches.insert(launch, running);
        debug_assert!(old.is_none(), "numbers are used once");
    }
    /// Marks the launches of a job with tasks that wait in or behind one that has executed for `long`, and
    /// returns them. Nothing more is put behind such a one: it has its slot for itself. Also returns
    /// whether other tasks of the job wait in a slot.
    pub fn recall(&mut self, id: JobId, now: Timestamp, long: Span) -> (Vec<LaunchId>, bool) {
        let mut seen = vec![None; self.len()];
        let (mut stuck, mut others) = (Vec::new(), false);
        for (launch, l) in &mut self.launches {
            let Some(lasts) = seen.get_mut(l.slot) else { continue };
            let is_first = lasts.is_none();
            let lasts = *lasts.get_or_insert(l.executes(now, long));
            if is_first && lasts {
                let more = SLOT_DEPTH.saturating_sub(l.weight);
                self.taken[l.slot] += more;
                self.shares.begins(&l.job, more.into());
                l.weight = l.weight.max(SLOT_DEPTH);
            }
            if l.job != id || l.recalled || l.unwanted || is_first && l.left.len() <= 1 {
                continue;
            }
            if lasts {
                l.recalled = true;
                stuck.push(*launch);
            } else {
                others = true;
            }
        }
        (stuck, others)
    }
    /// Removes a launch all of whose tasks were reported, and frees its slot.
    pub fn end(&mut self, launch: LaunchId, now: Timestamp) -> Option<RunningBatch> {
        self.launches.get(&launch).filter(|l| l.left.is_empty())?;
        let l = self.launches.remove(&launch)?;
        l.further().iter().for_each(|s| self.taken[*s] -= SLOT_DEPTH);
        l.extra.iter().for_each(|extra| self.room.give_back(extra));
        let time = now.since(l.since).0.saturating_mul(1 + l.further().len() as u64);
        self.shares.ended(&l.job, l.whole_weight(), time);
        if let Some(turn) = self.turns.get_mut(&l.slot).filter(|turn| turn.job == l.job) {
            turn.launch_ended(now);
        }
        // The next one of the slot begins only now.
        if let Some(next) = self.launches.values_mut().find(|next| next.slot == l.slot) {
            next.since = now;
        }
        if let Some(taken) = self.taken.get_mut(l.slot) {
            debug_assert!(*taken >= l.weight, "a slot has what its launches take");
            *taken = taken.saturating_sub(l.weight);
        }
        Some(l)
    }
    /// Returns the tasks of a job that a crash could take down (P14): those of the first launch of each
    /// slot, unless it waits for its inputs or is so young that it may not have begun; one that runs
    /// alone counts as soon as it has. A launch of several is a few milliseconds of work and counts as one.
    pub fn executing(&self, id: JobId, now: Timestamp, batch: Span) -> Vec<Range> {
        let mut seen = vec![false; self.len()];
        let mut out = RangeSet::default();
        for l in self.launches.values() {
            let first = seen.get_mut(l.slot).is_some_and(|s| !std::mem::replace(s, true));
            // Parts are charged by their own names.
            let young = if l.tag.kind == LeaseKind::Alone { BEGUN } else { batch };
            if first && l.job == id && l.executes(now, young) && l.part().is_none() {
                out.insert(l.left);
            }
        }
        out.iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const JOB: JobId = JobId([1; 32]);
    const BATCH: Span = Span(10);

    fn batch(lo: u32, hi: u32) -> RunningBatch {
        let tag = Tag { attempt: 1, hops: 0, kind: LeaseKind::Normal };
        RunningBatch::new(JOB, Range::new(lo, hi), tag, Timestamp(0), true, None)
    }

    #[test]
    fn a_launch_frees_its_slot_once_all_of_its_tasks_were_reported() {
        let mut slots = Slots::new(2, Resources::default());
        slots.begin(LaunchId(1), 0, 1, None, batch(0, 4));
        slots.begin(LaunchId(2), 0, 1, None, batch(4, 8));
        assert_eq!((slots.free(), slots.idle(), slots.emptiest(1)), (Some(1), 1, Some(1)));
        let first = slots.get_mut(&LaunchId(1)).expect("it runs");
        assert!(!first.report(Range::new(1, 2), 1), "out of order");
        assert!(!first.report(Range::new(0, 2), 2), "another attempt");
        assert!(first.report(Range::new(0, 2), 1));
        assert!(slots.end(LaunchId(1), Timestamp(50)).is_none(), "two tasks are left");
        slots.get_mut(&LaunchId(1)).expect("it runs").end_up_to(4);
        assert!(slots.end(LaunchId(1), Timestamp(50)).is_some());
        assert_eq!(slots.free(), Some(1), "the second launch has the slot");
        assert_eq!(slots.executing(JOB, Timestamp(55), BATCH), [], "it has just begun");
        assert_eq!(slots.executing(JOB, Timestamp(60), BATCH), [Range::new(4, 8)]);
    }

    #[test]
    fn what_waits_behind_a_long_task_is_called_back() {
        let (mut slots, long) = (Slots::new(2, Resources::default()), Span(100));
        slots.begin(LaunchId(1), 0, 1, None, batch(0, 1));
        slots.begin(LaunchId(2), 1, 1, None, batch(1, 2));
        slots.begin(LaunchId(3), 0, 1, None, batch(2, 3));
        assert_eq!(slots.recall(JOB, Timestamp(50), long), (vec![], true), "too early");
        assert_eq!(slots.busy_for(Timestamp(50)), Span(50));
        slots.get_mut(&LaunchId(2)).expect("it runs").end_up_to(2);
        slots.end(LaunchId(2), Timestamp(60));
        assert_eq!(slots.busy_for(Timestamp(70)), Span(0), "a slot is free");
        assert_eq!(slots.recall(JOB, Timestamp(100), long), (vec![LaunchId(3)], false));
        assert_eq!(slots.recall(JOB, Timestamp(200), long), (vec![], false), "once is enough");
        slots.get_mut(&LaunchId(3)).expect("it waits").give_back(Range::new(0, 9));
        slots.end(LaunchId(3), Timestamp(200));
        assert_eq!(slots.emptiest(SLOT_DEPTH), Some(1), "nothing more waits there");
        slots.begin(LaunchId(4), 1, SLOT_DEPTH, None, batch(2, 3));
        assert_eq!(slots.emptiest(SLOT_DEPTH), None);
        slots.get_mut(&LaunchId(1)).expect("it runs").end_up_to(1);
        slots.end(LaunchId(1), Timestamp(300));
        assert_eq!(slots.free(), Some(0));
    }

    #[test]
    fn the_rest_of_a_launch_that_lasts_is_called_back() {
        let (mut slots, long) = (Slots::new(1, Resources::default()), Span(100));
        slots.begin(LaunchId(1), 0, 1, None, batch(0, 9));
        assert_eq!(slots.recall(JOB, Timestamp(50), long), (vec![], true), "too early");
        assert_eq!(slots.recall(JOB, Timestamp(100), long), (vec![LaunchId(1)], false));
        let launch = slots.get_mut(&LaunchId(1)).expect("it runs");
        assert_eq!(launch.give_back(Range::new(3, 9)), Range::new(3, 9));
        assert!(launch.report(Range::new(0, 3), 1), "these had begun");
        assert!(slots.end(LaunchId(1), Timestamp(900)).is_some());
    }

    #[test]
    fn the_turn_of_a_worker_ends_also_if_it_gets_no_second_task() {
        let gpu = Resources { gpu_percent: 100, ..Resources::default() };
        let (mut slots, at) = (Slots::new(2, gpu.clone()), |s| Timestamp(0) + Span::secs(s));
        let (slot, extra) = slots.find((&gpu, Some(JOB)), 1, 0, None).expect("it is free");
        slots.note_turn((slot, extra.as_deref()), Some(JOB), at(0));
        slots.begin(LaunchId(1), slot, SLOT_DEPTH, extra, batch(0, 1));
        slots.get_mut(&LaunchId(1)).expect("it runs").end_up_to(1);
        slots.end(LaunchId(1), at(10));
        assert_eq!([19, 20].map(|s| slots.scarce_turns(at(s)).len()), [1, 0]);
    }

    #[test]
    fn others_leave_room_for_ever_longer_times_but_for_a_fifth_of_all() {
        let room = |ms| gets_room(Span::millis(ms));
        assert_eq!([900, 1000, 1999, 2000, 5999].map(room), [false, true, true, false, false]);
        assert_eq!([6000, 7999, 8000, 15_999, 16_000].map(room), [true, true, false, false, true]);
        let kept = (0..100_000).filter(|s| gets_room(Span::secs(*s))).count();
        assert!((15_000..35_000).contains(&kept), "{kept}");
    }

    #[test]
    fn a_task_with_two_processors_has_two_slots_and_gets_them_in_time() {
        let (mut slots, large) =
            (Slots::new(2, Resources::default()), Resources { cpus: 2, ..Resources::default() });
        let plain = Resources::default();
        slots.begin(LaunchId(1), 0, SLOT_DEPTH, None, batch(0, 1));
        assert!(slots.find((&large, None), 1, 0, None).is_none());
        assert!(!slots.finds_none(JOB, "", &large, Timestamp(0)), "small ones go on for a while");
        assert!(slots.finds_none(JOB, "", &large, Timestamp(0) + PATIENCE));
        assert!(slots.find((&plain, None), 1, 0, Some(&large)).is_none());
        slots.get_mut(&LaunchId(1)).expect("it runs").end_up_to(1);
        slots.end(LaunchId(1), Timestamp(9));
        let (slot, extra) = slots.find((&large, None), 1, 0, None).expect("both are free");
        slots.begin(LaunchId(2), slot, SLOT_DEPTH, extra, batch(1, 2));
        assert_eq!((slots.idle(), slots.emptiest(SLOT_DEPTH)), (0, None));
        slots.get_mut(&LaunchId(2)).expect("it runs").end_up_to(2);
        slots.end(LaunchId(2), Timestamp(19));
        assert_eq!(slots.idle(), 2);
    }
}
