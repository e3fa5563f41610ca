//! A running worker: what it gets, what it answers, and what it uses.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use filch_types::manifest::{InFile, Step};
use filch_types::{BlobId, Cause, Usage};

use super::frames::{Answer, VERSION};
use super::meter::{Meter, PACE};
use super::next::{self, Next};
use super::process::{Event, Process};
use super::{CALL, WorkerKind, put};
use crate::executor::{Attempt, Fault, SlotInfo};
use crate::executor_pool::clip;
use crate::scarce::Held;
use crate::spawner::proto::{FromSpawner, Status};
use crate::stop::Stop;

/// Time between two checks of how much the memory has grown.
const LOOK: Duration = Duration::from_millis(200);
/// Longest time between two looks at the memory of a task.
const LONGEST: Duration = Duration::from_secs(1);
/// Maximum number of sets of files below `call/` that are kept for one worker.
const CALLS: usize = 8;
/// Number of the last sets that stay whatever their size is: those of the task that runs, and of one that was sent ahead.
const CALLS_IN_USE: usize = 2;
/// The others stay as long as all take less than this part of the disk.
const CALLS_SHARE: u64 = 20;

pub(super) struct Worker {
    pub key: WorkerKind,
    pub process: Process,
    /// Its GPUs and licences. They are given back after the end of the process, which is dropped first.
    held: Option<Held>,
    pub greeted: bool,
    has_answered: bool,
    /// Directories with files below `call/`, each with its bytes, the newest one last.
    calls: VecDeque<(PathBuf, u64)>,
    /// Memory after the first task, and the time of the last check.
    memory: Option<(u64, Instant)>,
    /// True if the memory has grown too much.
    grown: bool,
    /// Counters of the process. They exist when its first task has ended or takes long.
    meter: Option<Meter>,
    /// Usage of the last task.
    pub used: Usage,
    /// Batch whose first task the worker got before its turn, until it has answered.
    pub begun: Option<u64>,
    /// True if the worker can have a task in addition to the one that it is busy with.
    pub takes_ahead: bool,
    /// That task.
    pub ahead: Option<Next>,
}

pub(super) enum Reply {
    Answer(Answer, Vec<u8>),
    Broken(Cause),
    /// The worker ended after the task before, without reading this one.
    Unread,
}

impl Drop for Worker {
    /// Takes its input back, so that the process closes it.
    fn drop(&mut self) {
        self.resume();
    }
}

impl Worker {
    pub(super) fn new(key: WorkerKind, process: Process, held: Option<Held>) -> Self {
        Self {
            key,
            process,
            held,
            greeted: false,
            has_answered: false,
            calls: VecDeque::new(),
            memory: None,
            grown: false,
            meter: None,
            used: Usage::default(),
            begun: None,
            takes_ahead: false,
            ahead: None,
        }
    }

    /// Lets others have what it holds, unless it has its next task already.
    pub(super) fn rest(&mut self) {
        if let Some(held) =
            self.held.as_ref().filter(|_| self.begun.is_none() && self.ahead.is_none())
        {
            held.rest(self.process.interrupt(), &mut self.process.tasks);
        }
    }

    /// Takes that back. Returns false if it has had to make way.
    pub(super) fn resume(&mut self) -> bool {
        self.held.as_ref().is_none_or(|held| held.resume(&mut self.process.tasks))
    }

    /// Sends a task and waits for the answer, up to the time limit of the task. Then the next task begins
    /// at once, if there is one.
    pub(super) fn ask(
        &mut self,
        mut frame: &[u8],
        attempt: &mut Attempt<'_>,
        info: &SlotInfo,
    ) -> Result<Reply, Stop> {
        let began = Instant::now();
        let start = info.config.worker_start;
        let mut until =
            if self.greeted { attempt.control.deadline } else { attempt.control.extend(start) };
        // Time to make the next task ready, afterwards to look at the memory.
        let mut wake = began + next::BUSY;
        let mut prepared = false;
        let mut next = None;
        let mut late = false;
        let mut confused = None;
        let grace = attempt.task.step.limits.grace_ms;
        loop {
            let mut nothing: &[u8] = &[];
            // Nothing is sent before the worker's greeting.
            let to_send = if self.greeted { &mut frame } else { &mut nothing };
            let first = until.is_none_or(|until| wake < until);
            let event = self.process.next(to_send, if first { Some(wake) } else { until })?;
            // With a limit in percent, another thread stops the worker. What it answers then may be half a result.
            late |= attempt.control.slot.is_overdue();
            match event {
                Event::Late if first && !prepared => {
                    prepared = true;
                    wake = began + PACE;
                    next = Next::prepare(self, attempt, info);
                    // A worker that reads both at once cannot give one back.
                    if frame.is_empty() && !self.process.has_unread() {
                        next = next.and_then(|next| next.send_ahead(self, attempt));
                    }
                }
                Event::Late if first => {
                    self.process.check()?;
                    Next::take_back(self, attempt);
                    self.meter().map(Meter::look);
                    wake = Instant::now() + began.elapsed().min(LONGEST);
                }
                Event::Answer(_, _) if late || confused.is_some() => self.process.check()?,
                Event::Answer(answer, _) if !self.greeted => {
                    confused = self.greet(&answer);
                    until = attempt.control.extend(attempt.control.slot.elapsed().min(start));
                }
                Event::Answer(..) if self.has_sent_too_much() => {
                    confused = Some("the worker sent more than `len` says: count bytes".to_owned());
                }
                Event::Answer(answer, value) if answer.task == Some(attempt.task.index) => {
                    self.has_answered = true;
                    self.go_on(&answer, next, attempt, info);
                    self.used = self.meter().map(Meter::task).unwrap_or_default();
                    return Ok(Reply::Answer(answer, value));
                }
                Event::Answer(..) => {
                    confused = Some("the worker answered a task that it does not have".to_owned());
                }
                Event::Confused(why) => confused = Some(format!("the worker {why}")),
                Event::Late => {
                    late = true;
                    until = None;
                    self.process.interrupt().stop(Some(grace));
                }
                Event::Ended(end) => {
                    let is_unread = !frame.is_empty() || self.process.has_unread();
                    return self.end(end, attempt, (late, is_unread), confused);
                }
            }
            if confused.is_some() && !late {
                until = None;
                self.process.interrupt().stop(Some(0));
            }
        }
    }

    /// Returns true if bytes follow an answer that do not begin the next one. Its result is cut off then.
    fn has_sent_too_much(&self) -> bool {
        self.process.rest().first().is_some_and(|first| self.ahead.is_none() || *first != b'{')
    }

    /// Takes the first frame of the worker. Returns what is wrong with it.
    fn greet(&mut self, answer: &Answer) -> Option<String> {
        match answer.worker {
            Some(VERSION) => {
                self.greeted = true;
                self.takes_ahead = answer.ahead;
                None
            }
            Some(version) => Some(format!(
                "the worker speaks version {version} of the protocol, this node version {VERSION}"
            )),
            None => Some("the worker answered before it greeted".to_owned()),
        }
    }

    /// Ends the output of the task that was answered, and begins the next one, if there is one.
    fn go_on(
        &mut self,
        answer: &Answer,
        next: Option<Next>,
        attempt: &mut Attempt<'_>,
        info: &SlotInfo,
    ) {
        self.begun = self.ahead.take().map(|next| next.launch);
        if self.begun.is_some() {
            let printed = answer.printed.unwrap_or_else(|| self.process.printed());
            self.process.end_output(printed);
        } else if let Some(next) = next
            && !self.has_grown(info.config.worker_growth)
        {
            next.begin(self, attempt);
        }
    }

    fn meter(&mut self) -> Option<&mut Meter> {
        if self.meter.is_none() {
            self.meter = self.process.meter();
        }
        self.meter.as_mut()
    }

    fn end(
        &mut self,
        end: FromSpawner,
        attempt: &Attempt<'_>,
        (late, is_unread): (bool, bool),
        confused: Option<String>,
    ) -> Result<Reply, Stop> {
        if let FromSpawner::Done(done) = &end {
            self.used = self.meter.as_ref().map_or(done.used, |meter| meter.since(&done.used));
        }
        if late {
            return Ok(Reply::Broken(Cause::TimedOut));
        }
        if attempt.control.slot.is_stopped() {
            return Err(Fault::passing("stopped").into());
        }
        let is_between = self.begun.take().is_some() || self.has_answered && confused.is_none();
        // With a task ahead, what is unread is that one.
        if is_between && is_unread && self.ahead.is_none() {
            return Ok(Reply::Unread);
        }
        if let Some(why) = confused {
            return Ok(Reply::Broken(Cause::Function(clip(&why).to_owned())));
        }
        match end {
            FromSpawner::NotRun { code, message, .. } => {
                Err(Stop::Failed(Cause::Exit(code), Some(message)))
            }
            FromSpawner::Fault { message, .. } => Err(Fault::lasting(message).into()),
            FromSpawner::Done(done) => Ok(match done.status {
                Status::Exited(0) => {
                    Reply::Broken(Cause::Function("the worker ended without an answer".into()))
                }
                Status::Exited(code) => Reply::Broken(Cause::Exit(code)),
                Status::Signalled(signal) => Reply::Broken(Cause::Signal(signal)),
            }),
        }
    }

    /// Returns true if the memory should be checked before the next task.
    pub(super) fn is_look_due(&self) -> bool {
        self.grown || self.memory.is_none_or(|(_, looked)| looked.elapsed() >= LOOK)
    }

    /// Returns true if the worker's memory has grown by more than `limit` since its first task.
    pub(super) fn has_grown(&mut self, limit: u64) -> bool {
        if self.grown || !self.is_look_due() {
            return self.grown;
        }
        let Some(now) = self.process.memory() else { return false };
        let first = self.memory.map_or(now, |(first, _)| first);
        self.memory = Some((first, Instant::now()));
        self.grown = now > first.saturating_add(limit);
        self.grown
    }

    /// Returns the directory with the job's files below `call/`; `None` if it has none.
    pub(super) fn call(&mut self, step: &Step, info: &SlotInfo) -> Result<Option<PathBuf>, Stop> {
        let files: Vec<&InFile> = step.inputs.iter().filter(|f| f.path.starts_with(CALL)).collect();
        if files.is_empty() {
            return Ok(None);
        }
        let mut all = Vec::new();
        for file in &files {
            all.extend(
                [file.path.as_bytes(), &[0], &file.blob.0, &file.mode.bits().to_le_bytes()]
                    .concat(),
            );
        }
        let dir = self.process.home.root.join(format!("call-{}", BlobId::of(&all)));
        let bytes = files.iter().fold(0, |sum, file| file.len.saturating_add(sum));
        if let Some(at) = self.calls.iter().position(|(known, _)| *known == dir) {
            self.calls.remove(at);
        } else {
            self.remove_old_calls(bytes);
            for file in files {
                put(file, file.path.strip_prefix(CALL).unwrap_or(&file.path), &dir, info)?;
            }
        }
        self.calls.push_back((dir.clone(), bytes));
        Ok(Some(dir))
    }

    /// Removes the oldest directories of calls, before one with `new` bytes comes.
    fn remove_old_calls(&mut self, new: u64) {
        let disk = filch_disk::space(&self.process.home.root).map_or(0, |disk| disk.total);
        let is_much = |calls: &VecDeque<(PathBuf, u64)>| {
            let all = calls.iter().fold(new, |sum, (_, bytes)| sum.saturating_add(*bytes));
            calls.len() >= CALLS || calls.len() > CALLS_IN_USE && all > disk / CALLS_SHARE
        };
        while is_much(&self.calls)
            && let Some((old, _)) = self.calls.pop_front()
        {
            if let Err(e) = crate::dirs::remove_tree(&old) {
                tracing::debug!(error = %e, "cannot remove the files of an earlier call");
            }
        }
    }
}
