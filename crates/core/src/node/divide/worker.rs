//! Divided tasks in the slots of this node: they begin, end or fail, and their results go to the replicas.

use filch_types::fact::FactBody;
use filch_types::part::{PartOutcome, PartResult, TaskRef};
use filch_types::ranges::Range;
use filch_types::result::{Outcome, Stream, TaskOutput};
use filch_types::{Cause, Content, ResultRun, limits};

use super::parts::Waiting;
use super::{Division, NOBODY, tag};
use crate::io::{LaunchId, Output, Part};
use crate::node::cx::Cx;
use crate::node::job::Job;
use crate::node::slots::RunningBatch;
use crate::node::work::{Begin, SLOT_DEPTH};
use crate::node::{FactOrigin, Timer};

impl Job {
    /// Begins the first part that waits, in this slot.
    pub fn launch_part(&mut self, slot: usize, cx: &mut Cx) {
        let launch = LaunchId(cx.fresh());
        let Some(Waiting { id, given, from }) = self.divide.parts.begin(launch) else { return };
        let root = given.root;
        self.begin(
            Begin {
                launch,
                tasks: Range::new(root, root + 1),
                tag: tag(&given),
                slot,
                weight: SLOT_DEPTH,
                extra: None,
                fetched: true,
                division: Some(Division::new(TaskRef::Part(id), root)),
                part: Some(Part { id, content: given.content }),
                first: Some(from),
            },
            cx,
        );
        self.division_begins(launch, cx);
    }

    /// Has a divided launch end in time, and gives a part of it to those who wait.
    pub fn division_begins(&mut self, launch: LaunchId, cx: &mut Cx) {
        cx.timers.set(Timer::Checkpoint(launch), cx.now + cx.cfg.timing.part_run);
        if self.work.lines().any_waits() {
            cx.timers.sooner(Timer::Lifeline(self.id), cx.now);
        }
    }

    /// Handles the end of a divided launch: everything was processed or given away, but for `rest`.
    pub fn on_division_ended(
        &mut self,
        launch: LaunchId,
        tally: Vec<u64>,
        rest: Option<Content>,
        wall_us: u64,
        cx: &mut Cx,
    ) {
        let (me, draining) = (cx.me, cx.is_draining());
        let Some(l) = cx.slots.get_mut(&launch) else { return };
        let (tag, Some(task)) = (l.tag(), l.division_mut()) else { return };
        let step = self.manifest.spec.locate(task.root()).and_then(|(_, g, _)| g.reduce());
        let counts = step.map_or(0, <[_]>::len);
        if counts != tally.len() {
            let text = format!("a tally of {} numbers where the job expects {counts}", tally.len());
            return self.on_division_failed(launch, Cause::Function(text.clone()), text, cx);
        }
        let holder = if draining { NOBODY } else { me };
        let (result, rest) = task.result(tag.attempt, wall_us, tally, rest, holder);
        if !result.is_valid() {
            let text = "a part larger than 1 MiB, or more of them than one result names".to_owned();
            return self.on_division_failed(launch, Cause::Function(text.clone()), text, cx);
        }
        cx.counters.finished += 1;
        match result.task {
            TaskRef::Index(i) => self.work.divided_ended(i, tag),
            TaskRef::Part(part) => self.divide.parts.ended(part, tag),
        }
        if let Some(given) = rest.filter(|_| !draining) {
            self.divide.parts.add_rest(Waiting { id: given.id(self.id), given, from: me });
        }
        self.add_part_result(result, cx);
        self.close_division(launch, cx);
        self.flush_parts_in_time(cx);
    }

    /// Handles the failure of a divided launch. What it gave away belongs to nothing.
    pub fn on_division_failed(
        &mut self,
        launch: LaunchId,
        cause: Cause,
        mut text: String,
        cx: &mut Cx,
    ) {
        text.truncate(text.floor_char_boundary(limits::INLINE_OUTPUT));
        let Some(l) = cx.slots.get_mut(&launch) else { return };
        let (tag, wall_us) = (l.tag(), cx.now.since(l.since()).0);
        let Some(task) = l.division().map(Division::task) else { return };
        match task {
            TaskRef::Index(i) => {
                // A whole task fails like any other.
                l.take_division();
                cx.timers.cancel(Timer::Checkpoint(launch));
                let (total, kept) = (text.len() as u64, Content::Inline(text.into_bytes()));
                let output = TaskOutput { stderr: Stream { kept, total }, ..TaskOutput::default() };
                let failed =
                    ResultRun::one(i, tag.attempt, wall_us, Outcome::Failed(cause, output));
                self.on_finished(launch, vec![failed], cx);
            }
            TaskRef::Part(part) => {
                let outcome = PartOutcome::Failed(cause, text);
                self.divide.parts.ended(part, tag);
                let result = PartResult { task, attempt: tag.attempt, wall_us, outcome };
                self.add_part_result(result, cx);
                self.close_division(launch, cx);
                self.flush_parts_in_time(cx);
            }
        }
    }

    /// Closes a divided launch, however it ended.
    pub fn close_division(&mut self, launch: LaunchId, cx: &mut Cx) {
        cx.timers.cancel(Timer::Checkpoint(launch));
        let Some(l) = cx.slots.get_mut(&launch) else { return };
        l.end_up_to(u32::MAX);
        if let Some(part) = l.take_division().and_then(|task| task.part()) {
            self.divide.parts.stopped(part);
        }
        self.close_launch(launch, cx);
    }

    fn add_part_result(&mut self, result: PartResult, cx: &mut Cx) {
        if !self.divide.results.fits(&result) {
            self.flush_parts(cx);
        }
        if self.divide.results.add(result) {
            self.flush_parts(cx);
        }
    }

    fn flush_parts_in_time(&mut self, cx: &mut Cx) {
        if self.divide.results.is_empty() {
            return;
        }
        if self.divide.here() == 0 && self.work.is_dry() {
            return self.flush_parts(cx);
        }
        cx.timers.ensure(Timer::PartResults(self.id), cx.now + cx.cfg.timing.part_flush);
    }

    /// Signs the results of parts that have gathered and sends them on their way.
    pub fn flush_parts(&mut self, cx: &mut Cx) {
        cx.timers.cancel(Timer::PartResults(self.id));
        let results = self.divide.results.take();
        if results.is_empty() || self.facts.fold().cancelled() || self.facts.fold().deleted() {
            return;
        }
        cx.counters.result_batches += 1;
        self.make_fact(FactBody::Parts(results), FactOrigin::ResultBatch, cx);
    }
}

impl Cx {
    /// Has a divided launch end where it is, because it has run long enough.
    pub fn checkpoint(&mut self, launch: LaunchId) {
        if self.division(launch).is_some_and(Division::end) {
            self.emit(Output::Checkpoint(launch));
        }
    }

    /// Stops a divided launch whose result nobody wants.
    pub fn stop_division(&mut self, launch: LaunchId) {
        if self.division(launch).is_some_and(Division::stop) {
            self.emit(Output::Stop(launch));
        }
    }

    /// Notes that little is left of a divided launch.
    pub fn on_ends_soon(&mut self, launch: LaunchId) {
        if let Some(task) = self.division(launch) {
            task.will_end_soon();
        }
    }

    /// Returns the state of a divided launch.
    pub fn division(&mut self, launch: LaunchId) -> Option<&mut Division> {
        self.slots.get_mut(&launch)?.division_mut()
    }

    /// Returns the number of slots that have no work, or whose part is nearly done.
    pub fn slots_to_fill(&self) -> u16 {
        let ends = |l: &&RunningBatch| l.division().is_some_and(Division::ends_soon);
        self.slots.idle() + self.slots.launches().filter(ends).count() as u16
    }
}
