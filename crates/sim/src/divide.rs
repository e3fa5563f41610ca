//! Execution of divided tasks: real functions in virtual time, with a fixed time per unit of work. A
//! slot processes one chunk at a time, as a real one does between two looks at its messages. A part
//! that is split off contains only work after the current chunk.

use filch_core::{AskId, Input, Launch, LaunchId};
use filch_functions::{Divisible, ENDS_SOON_US, Progress};
use filch_types::part::TaskRef;
use filch_types::result::Cause;
use filch_types::{BlobId, BlobRef, Content, JobId, limits};

use crate::history::{End, Run};
use crate::known::JobInfo;
use crate::world::{Do, World};

/// Time of one chunk.
const CHUNK_US: u64 = 1_000;
/// Maximum time until a slot sees a request to split.
const POLL_US: u64 = 100;

/// Returns the published counts of a UTS tree: nodes, leaves, depth.
pub fn known_counts(tree: &str) -> Option<[u64; 3]> {
    match tree {
        "T1" => Some([4_130_071, 3_305_118, 10]),
        "T3" => Some([4_112_897, 3_599_034, 1_572]),
        "T1L" => Some([102_181_082, 81_746_377, 13]),
        "T3L" => Some([111_345_631, 89_076_904, 17_844]),
        "T1XL" => Some([1_635_119_272, 1_308_100_063, 15]),
        _ => None,
    }
}

/// A divided task in a slot.
pub struct Divided {
    work: Box<dyn Divisible>,
    job: JobId,
    task: TaskRef,
    started: u64,
    unit_us: u64,
    /// Units done so far. The history gets them at the end, because it is slow to search.
    units: u64,
    /// True if nothing is left after the current chunk.
    done: Result<bool, String>,
    /// True if the part was told to end at the next chunk.
    ends: bool,
    /// True if the core was told that the part ends soon.
    soon: bool,
    /// Time at which the execution fails if it has not ended.
    fails: Option<u64>,
}

/// Maximum time until a failing execution fails.
const FAILS_US: u64 = 100_000;

impl World {
    /// Returns whether a launch is a divided task.
    pub(crate) fn is_divided(&self, launch: &Launch) -> bool {
        launch.manifest.spec.locate(launch.tasks.lo).is_some_and(|(_, g, _)| g.reduce().is_some())
    }

    /// Returns the blob of a part that is too long to travel in a message.
    pub(crate) fn part_blob(launch: &Launch) -> Option<BlobRef> {
        launch.part.as_ref()?.content.blob()
    }

    fn open_part(&self, info: &JobInfo, launch: &Launch) -> Result<Box<dyn Divisible>, String> {
        let (_, step, _) = info.manifest.spec.locate(launch.tasks.lo).ok_or("no such task")?;
        let filch_types::manifest::Program::Divisible { name, args, .. } = &step.program else {
            return Err("not divisible".into());
        };
        let kind = self.kinds.get(name).ok_or_else(|| format!("no function {name}"))?;
        match &launch.part {
            None => {
                let cx = filch_types::template::Context {
                    values: &[],
                    inputs: &[],
                    outputs: &[],
                    index: launch.tasks.lo,
                    slot: 0,
                };
                kind.start(&args.iter().map(|a| a.expand(&cx)).collect::<Vec<_>>())
            }
            Some(part) => match &part.content {
                Content::Inline(bytes) => kind.unpack(bytes),
                Content::Blob(blob) => {
                    kind.unpack(self.known.parts.get(&blob.id).map_or(&[][..], Vec::as_slice))
                }
            },
        }
    }

    /// Starts a divided launch.
    pub(crate) fn divided_starts(&mut self, h: usize, slot: u16) {
        let Some(launch) =
            self.hosts[h].slots[usize::from(slot)].now.as_ref().map(|b| b.launch.clone())
        else {
            return;
        };
        let (job, attempt, life) = (launch.job, launch.attempt, self.hosts[h].life);
        let Some(info) = self.info(job) else { return };
        let plan = self.work_of(&info);
        let task =
            launch.part.as_ref().map_or(TaskRef::Index(launch.tasks.lo), |p| TaskRef::Part(p.id));
        let run = Run { attempt, host: h, life, launch: launch.id, start: self.now, end: None };
        let same = |r: &&Run| r.attempt == attempt && !matches!(r.end, Some((_, End::Stopped)));
        let twice = self.history.of_part(job, task).iter().find(same);
        if let Some(e) = twice.filter(|_| !self.history.forgetful && !self.has_rogues()) {
            let text = format!(
                "{task:?} of {job:?} runs twice as attempt {attempt:#x}: at n{} and at n{h}",
                e.host
            );
            self.violate("S13", text);
        }
        self.history.parts.entry((job, task)).or_default().push(run);
        self.note(|| format!("n{h} runs {task:?} of {job:?} attempt {attempt:#x}"));
        let speed = u64::from(self.hosts[h].options.speed_pct.max(1));
        let (work, done) = match self.open_part(&info, &launch) {
            Ok(work) => (work, Ok(false)),
            Err(e) => (Box::new(Nothing) as Box<dyn Divisible>, Err(e)),
        };
        let unit_us = (plan.unit_us.max(1) * 100 / speed).max(1);
        let ends = self.ends_early.remove(&(h, launch.id));
        let flaky = plan.flaky_ppm > 0 && self.streams.split.chance(plan.flaky_ppm);
        let fails = flaky.then(|| self.now + self.streams.split.below(FAILS_US));
        let started = self.now;
        let divided =
            Divided { work, job, task, started, unit_us, units: 0, done, ends, soon: false, fails };
        self.divided.insert((h, launch.id), divided);
        self.divided_chunk(h, slot, launch.id);
    }

    /// Processes the next chunk of a launch. The end of the chunk is the next step of the slot.
    fn divided_chunk(&mut self, h: usize, slot: u16, launch: LaunchId) {
        let Some(d) = self.divided.get_mut(&(h, launch)) else { return };
        let mut units = 0;
        if d.done == Ok(false) && d.fails.is_some_and(|at| at <= self.now) {
            d.done = Err("flaky".into());
        }
        if d.done == Ok(false) {
            match d.work.process((CHUNK_US / d.unit_us).max(1)) {
                Ok(Progress::More(n)) => units = n,
                Ok(Progress::Done(n)) => (units, d.done) = (n, Ok(true)),
                Err(e) => d.done = Err(e),
            }
        }
        d.units += units;
        let us = units * d.unit_us;
        let left = if d.done == Ok(true) { 0 } else { d.work.left() };
        let left_us = left.saturating_mul(d.unit_us);
        let soon = !d.soon && us.saturating_add(left_us) <= CHUNK_US + ENDS_SOON_US;
        d.soon |= soon;
        self.history.units += units;
        let step = self.number();
        if let Some(batch) = &mut self.hosts[h].slots[usize::from(slot)].now {
            batch.step = step;
        }
        self.later(h, us, Do::Exec { slot, step });
        if soon {
            let at = (us + left_us).saturating_sub(ENDS_SOON_US);
            self.later(h, at, Do::Feed(Box::new(Input::EndsSoon(launch))));
        }
    }

    /// Ends a chunk. Returns whether the launch is a divided one.
    pub(crate) fn divided_step(&mut self, h: usize, slot: u16) -> bool {
        let Some(launch) = self.hosts[h].slots[usize::from(slot)].now.as_ref().map(|b| b.launch.id)
        else {
            return false;
        };
        let Some(d) = self.divided.get(&(h, launch)) else { return false };
        let wall_us = self.now - d.started;
        let input = match &d.done {
            Ok(false) if !d.ends => {
                self.divided_chunk(h, slot, launch);
                return true;
            }
            Ok(done) => {
                let rest = (!done).then(|| d.work.pack());
                let tally = d.work.tally();
                self.divided_ends(h, launch, End::Done { value: 0, success: true });
                self.history.finished += 1;
                let job = self.hosts[h].slots[usize::from(slot)].now.as_ref().map(|b| b.launch.job);
                let rest = rest.zip(job).map(|(bytes, job)| self.content(h, job, bytes));
                Input::DivisionEnded { launch, tally, rest, wall_us }
            }
            Err(text) => {
                let text = text.clone();
                self.divided_ends(h, launch, End::Done { value: 0, success: true });
                Input::DivisionFailed { launch, cause: Cause::Function(text.clone()), text }
            }
        };
        self.hosts[h].slots[usize::from(slot)].now = None;
        self.feed(h, input);
        self.next_launch(h, slot);
        true
    }

    /// Records the end of a divided launch.
    pub(crate) fn divided_ends(&mut self, h: usize, launch: LaunchId, end: End) {
        let Some(d) = self.divided.remove(&(h, launch)) else { return };
        let now = self.now;
        let tally = d.work.tally();
        if let Some(run) = self.history.open_part(d.job, d.task, h) {
            run.end = Some((now, end));
        }
        match end {
            End::Done { .. } => {
                self.history.tallies.entry((d.job, d.task)).or_default().push((h, tally));
            }
            End::Lost | End::Stopped => self.history.undone += d.units,
        }
    }

    /// Records the end of all divided launches of a node that dies.
    pub(crate) fn divided_die(&mut self, h: usize) {
        let gone: Vec<LaunchId> = self
            .divided
            .range((h, LaunchId(0))..=(h, LaunchId(u64::MAX)))
            .map(|((_, l), _)| *l)
            .collect();
        gone.into_iter().for_each(|l| self.divided_ends(h, l, End::Lost));
        self.ends_early.retain(|(host, _)| *host != h);
    }

    fn content(&mut self, h: usize, job: JobId, bytes: Vec<u8>) -> Content {
        if bytes.len() <= limits::INLINE_OUTPUT {
            return Content::Inline(bytes);
        }
        let (id, len) = (BlobId::of(&bytes), bytes.len() as u64);
        self.known.parts.insert(id, bytes);
        self.hosts[h].blob_store.put(job, id, len, false);
        Content::Blob(BlobRef { id, len })
    }

    fn waits_in_slot(&self, h: usize, launch: LaunchId) -> bool {
        let is = |l: &Launch| l.id == launch;
        self.hosts[h]
            .slots
            .iter()
            .any(|s| s.queue.iter().any(is) || s.now.as_ref().is_some_and(|b| is(&b.launch)))
    }

    /// Delivers the core's request to split, which the slot sees a moment later.
    pub(crate) fn ask_split(&mut self, h: usize, launch: LaunchId, ask: AskId, least_us: u64) {
        let delay = self.streams.split.between(1, POLL_US);
        self.later(h, delay, Do::Split { launch, ask, least_us });
    }

    pub(crate) fn split(&mut self, h: usize, launch: LaunchId, ask: AskId, least_us: u64) {
        if self.hosts[h].suspended() {
            return self.later(h, 100_000, Do::Split { launch, ask, least_us });
        }
        let Some(d) = self.divided.get_mut(&(h, launch)) else {
            if self.waits_in_slot(h, launch) {
                return self.ask_split(h, launch, ask, least_us);
            }
            return self.feed(h, Input::Split { launch, ask, part: None });
        };
        let open = d.done == Ok(false) && !d.ends;
        let part = if open { d.work.split(least_us / d.unit_us) } else { None };
        let job = d.job;
        self.history.splits += u64::from(part.is_some());
        let part = part.map(|bytes| self.content(h, job, bytes));
        self.feed(h, Input::Split { launch, ask, part });
    }

    pub(crate) fn checkpoint(&mut self, h: usize, launch: LaunchId) {
        let waits = self.waits_in_slot(h, launch);
        if let Some(d) = self.divided.get_mut(&(h, launch)) {
            d.ends = true;
        } else if waits {
            self.ends_early.insert((h, launch));
        }
    }
}

/// The work of a part that could not be opened.
struct Nothing;

impl Divisible for Nothing {
    fn process(&mut self, _budget: u64) -> Result<Progress, String> {
        Ok(Progress::Done(0))
    }
    fn split(&mut self, _least: u64) -> Option<Vec<u8>> {
        None
    }
    fn pack(&self) -> Vec<u8> {
        Vec::new()
    }
    fn tally(&self) -> Vec<u64> {
        Vec::new()
    }
    fn left(&self) -> u64 {
        0
    }
}
