//! A slot, which runs one task at a time: its queue, its current task, and the ways to stop it.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use filch_types::JobId;
use filch_types::ranges::Range;

use crate::batch::{Batch, LiveStream, Running};
use crate::command::link::Stopper;
use crate::control::{Live, LiveFile};
use crate::lock::lock;
use crate::result_buffer::ResultBuffer;
use crate::slot_history::SlotHistory;
use crate::stopped::Stopped;
use crate::times::{StepKey, Times};

/// Maximum number of waiting batches. The core sends two.
const MAX_QUEUE: usize = 64;
/// Maximum number of waiting requests to split. The core sends one at a time.
const MAX_ASKS: usize = 16;

/// A request to split a running part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ask {
    /// Id of the request, chosen by the core.
    pub id: u64,
    /// Minimum time that the new part must take in this slot.
    pub least: Duration,
}

struct Current {
    launch: u64,
    job: JobId,
    index: u32,
    /// Last task of the batch.
    last: u32,
    attempt: u64,
    since: Instant,
    live: Option<Live>,
    /// Time limit in percent of the median of this step.
    percent: Option<(u32, StepKey)>,
    /// Time that does not count for that limit.
    extension: Duration,
    /// True if the task has reached that limit.
    overdue: bool,
    /// Bytes of memory that the task had when it was ended because the machine had no more.
    outgrown: Option<u64>,
    /// The open requests to split, or `None` unless the task is divisible and runs.
    asks: Option<VecDeque<Ask>>,
}

impl Current {
    /// Ends the batch with the running task, and returns the tasks after it.
    fn take_rest(&mut self) -> Range {
        Range::new(self.index + 1, std::mem::replace(&mut self.last, self.index) + 1)
    }
}

#[derive(Default)]
struct Inner {
    queue: VecDeque<Queue>,
    current: Option<Current>,
    interrupt: Option<Stopper>,
    /// Grace period of the current stop, if it has its own.
    grace_ms: Option<u32>,
    /// True if a runner has a task that was stopped before its turn.
    recalled: bool,
    /// True if the machine needs the memory of runners as soon as they are idle.
    sheds: bool,
    closing: bool,
}

/// A waiting batch.
struct Queue {
    batch: Batch,
    /// True if the batch must end as soon as it begins.
    checkpoint: bool,
    /// True if a runner has its first task already.
    given: bool,
    /// True if that task was called back, and is bounced if the runner can take it back.
    is_wanted_back: bool,
}

/// The result of queueing a batch.
pub(crate) enum Queued {
    /// The batch waits or runs.
    Yes,
    /// There is no room, or the node is shutting down.
    No(Batch, &'static str),
}

/// The next action of a slot's thread.
pub(crate) enum Next {
    /// Run this batch.
    Batch(Batch),
    /// End the task that a runner got before its turn.
    Recall,
    /// Free resources that are kept only for speed, because there is no work.
    Rest,
    /// Drop all runners, because the machine needs their memory.
    Shed,
    /// End, because the slot is closed.
    Closed,
}

/// The shared state of a slot.
pub(crate) struct Slot {
    pub(crate) number: u16,
    pub(crate) results: Mutex<ResultBuffer>,
    pub(crate) history: Mutex<SlotHistory>,
    pub(crate) stopped_output: Mutex<Stopped>,
    inner: Mutex<Inner>,
    wake: Condvar,
    stopped: AtomicBool,
    /// True if there may be a request to split. Checked between steps, so it must be cheap.
    asked: AtomicBool,
    checkpoint: AtomicBool,
}

impl Slot {
    pub(crate) fn new(number: u16) -> Self {
        Self {
            number,
            results: Mutex::default(),
            history: Mutex::default(),
            stopped_output: Mutex::default(),
            inner: Mutex::default(),
            wake: Condvar::new(),
            stopped: AtomicBool::new(false),
            asked: AtomicBool::new(false),
            checkpoint: AtomicBool::new(false),
        }
    }

    pub(crate) fn push(&self, batch: Batch) -> Queued {
        let mut inner = lock(&self.inner);
        if inner.closing {
            return Queued::No(batch, "the node is shutting down");
        }
        if inner.queue.len() >= MAX_QUEUE {
            return Queued::No(batch, "the slot's queue is full");
        }
        inner.queue.push_back(Queue {
            batch,
            checkpoint: false,
            given: false,
            is_wanted_back: false,
        });
        self.wake.notify_all();
        Queued::Yes
    }

    /// Waits for the next batch. With a limit, returns [`Next::Rest`] if none arrives in that time.
    pub(crate) fn next(&self, limit: Option<Duration>) -> Next {
        let rest = limit.map(|limit| Instant::now() + limit);
        let mut inner = lock(&self.inner);
        inner.current = None;
        inner.interrupt = None;
        loop {
            if inner.closing {
                return Next::Closed;
            }
            if std::mem::take(&mut inner.recalled) {
                return Next::Recall;
            }
            if let Some(Queue { batch, checkpoint, .. }) = inner.queue.pop_front() {
                inner.grace_ms = None;
                self.stopped.store(false, Ordering::Release);
                self.checkpoint.store(checkpoint, Ordering::Release);
                inner.current = Some(Current {
                    launch: batch.launch,
                    job: batch.job,
                    index: batch.tasks.lo,
                    last: batch.tasks.hi.saturating_sub(1),
                    attempt: batch.attempt,
                    since: Instant::now(),
                    live: None,
                    percent: None,
                    extension: Duration::ZERO,
                    overdue: false,
                    outgrown: None,
                    asks: None,
                });
                return Next::Batch(batch);
            }
            if std::mem::take(&mut inner.sheds) {
                return Next::Shed;
            }
            let Some(woken) = self.wait(inner, rest) else { return Next::Rest };
            inner = woken;
        }
    }

    /// Waits until something changes. Returns `None` if the time has passed.
    fn wait<'a>(
        &self,
        inner: MutexGuard<'a, Inner>,
        until: Option<Instant>,
    ) -> Option<MutexGuard<'a, Inner>> {
        let Some(until) = until else {
            return Some(self.wake.wait(inner).unwrap_or_else(PoisonError::into_inner));
        };
        let left = until.saturating_duration_since(Instant::now());
        let woken =
            || self.wake.wait_timeout(inner, left).unwrap_or_else(PoisonError::into_inner).0;
        (!left.is_zero()).then(woken)
    }

    /// Returns the batch that comes next, if the running task is the last one of its batch.
    pub(crate) fn peek(&self) -> Option<Batch> {
        let inner = lock(&self.inner);
        inner.current.as_ref().filter(|c| c.index == c.last)?;
        inner.queue.front().map(|next| next.batch.clone())
    }

    /// Records that a runner gets the first task of the next batch before its turn. Returns false if it
    /// must not, because another batch comes next or the slot was stopped.
    pub(crate) fn give_next(&self, launch: u64) -> bool {
        let mut inner = lock(&self.inner);
        let able = !inner.closing && !self.is_stopped();
        let next = inner.queue.front_mut().filter(|next| able && next.batch.launch == launch);
        next.map(|next| next.given = true).is_some()
    }

    /// Records that the runner no longer has that task. Returns it if it was called back: the caller reports it.
    pub(crate) fn take_back_next(&self, launch: u64) -> Option<Range> {
        let mut inner = lock(&self.inner);
        let next = inner.queue.front_mut().filter(|next| next.batch.launch == launch)?;
        next.given = false;
        next.is_wanted_back.then(|| inner.queue.pop_front())?.map(|next| next.batch.tasks)
    }

    /// Records that the batch continues with this task. Returns false if that was called back.
    pub(crate) fn begin(&self, index: u32, now: Instant) -> bool {
        let mut inner = lock(&self.inner);
        let Some(c) = inner.current.as_mut().filter(|c| index <= c.last) else { return false };
        (c.index, c.since, c.live, c.extension) = (index, now, None, Duration::ZERO);
        (c.percent, c.overdue, c.outgrown) = (None, false, None);
        true
    }

    /// Returns the tasks of the running batch from `lo` on that were not called back. The caller reports them.
    pub(crate) fn take_from(&self, lo: u32) -> Range {
        let rest = lock(&self.inner).current.as_mut().map(Current::take_rest);
        Range::new(lo, rest.map_or(lo, |rest| rest.hi))
    }

    /// Sets a time limit in percent of the median of a step.
    pub(crate) fn set_percent(&self, percent: u32, step: StepKey) {
        if let Some(c) = &mut lock(&self.inner).current {
            c.percent = Some((percent, step));
        }
    }

    /// Sets the time that does not count for such a limit.
    pub(crate) fn extend(&self, extension: Duration) {
        if let Some(c) = &mut lock(&self.inner).current {
            c.extension = extension;
        }
    }

    /// Returns the time since the running task has begun.
    pub(crate) fn elapsed(&self) -> Duration {
        lock(&self.inner).current.as_ref().map(|c| c.since.elapsed()).unwrap_or_default()
    }

    /// Ends the running task if it has such a limit and reached it. Returns true if it may still reach
    /// it.
    pub(crate) fn look_at_limit(&self, times: &Times) -> bool {
        let mut inner = lock(&self.inner);
        let Some(c) = inner.current.as_ref() else { return false };
        let Some((percent, step)) = c.percent else { return false };
        let took = c.since.elapsed().saturating_sub(c.extension);
        let late = times.limit(step, percent).is_some_and(|limit| took >= limit);
        let Some(interrupt) = inner.interrupt.clone().filter(|_| late) else { return true };
        if let Some(c) = &mut inner.current {
            (c.percent, c.overdue) = (None, true);
        }
        interrupt.stop(None);
        false
    }

    /// Returns the step of the running task, if it has such a limit.
    pub(crate) fn timed_step(&self) -> Option<StepKey> {
        lock(&self.inner).current.as_ref()?.percent.map(|(_, step)| step)
    }

    pub(crate) fn is_overdue(&self) -> bool {
        lock(&self.inner).current.as_ref().is_some_and(|c| c.overdue)
    }

    /// Returns since when a program runs here, and the memory of all its processes in bytes.
    pub(crate) fn weigh(&self) -> Option<(Instant, u64)> {
        let inner = lock(&self.inner);
        let (since, processes) = (inner.current.as_ref()?.since, inner.interrupt.clone()?);
        drop(inner);
        Some((since, processes.memory()))
    }

    /// Gives the running task the lowest priority.
    pub(crate) fn lower(&self) {
        let processes = lock(&self.inner).interrupt.clone();
        processes.iter().for_each(Stopper::lower);
    }

    /// Ends the running task, which has so many bytes of memory, because the machine has no more.
    pub(crate) fn outgrows(&self, bytes: u64) {
        let mut inner = lock(&self.inner);
        if let Some(interrupt) = inner.interrupt.clone()
            && let Some(c) = &mut inner.current
        {
            c.outgrown = Some(bytes);
            interrupt.stop(Some(0));
        }
    }

    /// Has the slot end its worker as soon as no task waits.
    pub(crate) fn shed(&self) {
        lock(&self.inner).sheds = true;
        self.wake.notify_all();
    }

    /// Returns the memory of the task in bytes, if it was ended for that.
    pub(crate) fn outgrown(&self) -> Option<u64> {
        lock(&self.inner).current.as_ref()?.outgrown
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Acquire)
    }

    /// Stops a batch, its running task only if `begun` says so. Returns the tasks that the slot will not
    /// report; `None` if the batch is not here.
    pub(crate) fn stop(&self, launch: u64, begun: bool) -> Option<Range> {
        let mut inner = lock(&self.inner);
        if let Some(c) = inner.current.as_mut().filter(|c| c.launch == launch) {
            if !begun {
                return Some(c.take_rest());
            }
            self.stop_current(&mut inner, None);
            return Some(Range::new(0, 0));
        }
        let at = inner.queue.iter().position(|q| q.batch.launch == launch)?;
        // A task that a runner has may have begun: elsewhere it would run a second time.
        if let Some(next) = inner.queue.get_mut(at).filter(|next| next.given && !begun) {
            let all = next.batch.tasks;
            (next.is_wanted_back, next.batch.tasks.hi) = (true, all.lo + 1);
            return Some(Range::new(all.lo + 1, all.hi));
        }
        let waiting = inner.queue.remove(at)?;
        if waiting.given {
            inner.recalled = true;
            self.wake.notify_all();
        }
        Some(waiting.batch.tasks)
    }

    /// Closes the slot: stops the running batch and returns the waiting ones.
    pub(crate) fn close(&self, grace_ms: u32) -> Vec<Batch> {
        let mut inner = lock(&self.inner);
        inner.closing = true;
        self.stop_current(&mut inner, Some(grace_ms));
        std::mem::take(&mut inner.queue).into_iter().map(|q| q.batch).collect()
    }

    /// Allows requests to split the running task.
    pub(crate) fn open_asks(&self) {
        if let Some(c) = &mut lock(&self.inner).current {
            c.asks = Some(VecDeque::new());
        }
    }
    /// Refuses further requests to split, and returns the open ones.
    pub(crate) fn close_asks(&self) -> VecDeque<Ask> {
        self.asked.store(false, Ordering::Release);
        lock(&self.inner).current.as_mut().and_then(|c| c.asks.take()).unwrap_or_default()
    }
    /// Adds a request to split. Returns false if the batch does not run here, is not divisible, or
    /// has too many requests.
    pub(crate) fn split(&self, launch: u64, ask: Ask) -> bool {
        let mut inner = lock(&self.inner);
        let current = inner.current.as_mut().filter(|c| c.launch == launch);
        match current.and_then(|c| c.asks.as_mut()).filter(|a| a.len() < MAX_ASKS) {
            Some(asks) => {
                asks.push_back(ask);
                self.asked.store(true, Ordering::Release);
                true
            }
            None => false,
        }
    }
    /// Returns the oldest open request.
    pub(crate) fn ask(&self) -> Option<Ask> {
        if !self.asked.load(Ordering::Acquire) {
            return None;
        }
        lock(&self.inner).current.as_ref()?.asks.as_ref()?.front().copied()
    }
    /// Removes a request that was answered. Returns false if it was answered before.
    pub(crate) fn answered(&self, ask: Ask) -> bool {
        let mut inner = lock(&self.inner);
        let Some(asks) = inner.current.as_mut().and_then(|c| c.asks.as_mut()) else { return false };
        let waits = asks.front() == Some(&ask);
        if waits {
            asks.pop_front();
        }
        if asks.is_empty() {
            self.asked.store(false, Ordering::Release);
        }
        waits
    }
    /// Makes a divisible batch end early, as soon as it runs. Returns false if the batch is not
    /// here.
    pub(crate) fn end_division(&self, launch: u64) -> bool {
        let mut inner = lock(&self.inner);
        if inner.current.as_ref().is_some_and(|c| c.launch == launch) {
            self.checkpoint.store(true, Ordering::Release);
            return true;
        }
        let waiting = inner.queue.iter_mut().find(|q| q.batch.launch == launch);
        waiting.map(|q| q.checkpoint = true).is_some()
    }
    pub(crate) fn is_checkpoint(&self) -> bool {
        self.checkpoint.load(Ordering::Acquire)
    }

    /// Ends the running task by force.
    pub(crate) fn kill(&self) {
        let interrupt = lock(&self.inner).interrupt.clone();
        if let Some(i) = interrupt {
            i.kill();
        }
    }

    fn stop_current(&self, inner: &mut Inner, grace_ms: Option<u32>) {
        self.stopped.store(true, Ordering::Release);
        inner.grace_ms = grace_ms;
        if let Some(i) = &inner.interrupt {
            i.stop(grace_ms);
        }
        self.wake.notify_all();
    }

    /// Sets the way to end the running task. Returns false if the task was stopped before.
    pub(crate) fn set_interrupt(&self, interrupt: Option<Stopper>) -> bool {
        let mut inner = lock(&self.inner);
        inner.interrupt = interrupt;
        !self.is_stopped()
    }

    /// Keeps what the running task has written, if it was stopped.
    pub(crate) fn keep_output(&self) {
        let stopped = self.running().filter(|_| self.is_stopped());
        if let Some(Running { job, index, attempt, live: Some(live), .. }) = stopped {
            lock(&self.stopped_output).keep((job, index, attempt), &live);
        }
    }

    pub(crate) fn set_live(&self, live: Option<Live>) {
        if let Some(c) = &mut lock(&self.inner).current {
            c.live = live;
        }
    }

    /// Waits until a time (`None`: without limit) or until the batch is stopped.
    pub(crate) fn sleep_until(&self, until: Option<Instant>) {
        let mut inner = lock(&self.inner);
        while !self.is_stopped() {
            let Some(woken) = self.wait(inner, until) else { return };
            inner = woken;
        }
    }

    pub(crate) fn running(&self) -> Option<Running> {
        let inner = lock(&self.inner);
        let c = inner.current.as_ref()?;
        Some(Running {
            launch: c.launch,
            job: c.job,
            index: c.index,
            attempt: c.attempt,
            slot: self.number,
            elapsed: c.since.elapsed(),
            live: c.live.clone(),
        })
    }

    /// Returns the live file of an attempt, if that attempt is running.
    pub(crate) fn live(
        &self,
        job: JobId,
        index: u32,
        attempt: u64,
        which: LiveStream,
    ) -> Option<LiveFile> {
        let r = self.running().filter(|r| (r.job, r.index, r.attempt) == (job, index, attempt))?;
        match which {
            LiveStream::Stdout => r.live.map(|l| l.stdout),
            LiveStream::Stderr => r.live.map(|l| l.stderr),
        }
    }
}
