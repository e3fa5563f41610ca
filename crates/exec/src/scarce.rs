//! GPUs and named resources, such as licences, that workers still have between their tasks.
//!
//! The core gives these to tasks, and takes them back when a task ends. But a worker has loaded its model or checked out its licence
//! until it ends. So a worker without a task is ended as soon as another process needs what it has.

use std::collections::BTreeMap;
use std::fs::File;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use filch_types::Resources;

use crate::command::link::Stopper;
use crate::lock::lock;
use crate::worker::FAREWELL;

/// Hundredths of a whole GPU.
const WHOLE: u32 = 100;
/// Longest wait for such workers, and the time between two looks.
const PATIENCE: Duration = Duration::from_secs(10);
const LOOK: Duration = Duration::from_millis(5);

/// A GPU by its number, or another resource by its name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Gpu(u16),
    Named(String),
}

enum State {
    Busy,
    /// A worker without a task since that time, with its input. It ends when that is closed.
    Idle(Stopper, Instant, Option<File>),
    /// Its input was closed at that time.
    Ending(Stopper, Instant),
}

struct Holder {
    has: BTreeMap<Kind, u32>,
    state: State,
}

/// The tasks and workers of a node that have any. There are at most two for each slot.
#[derive(Default)]
pub(crate) struct Scarce {
    /// Amount of each named resource that the node has.
    named: BTreeMap<String, u32>,
    holders: Mutex<Holders>,
}

#[derive(Default)]
struct Holders {
    all: BTreeMap<u64, Holder>,
    last: u64,
}

/// What one task or worker has, until this value is dropped.
pub(crate) struct Held {
    of: Arc<Scarce>,
    id: u64,
}

impl Scarce {
    pub(crate) fn new(named: BTreeMap<String, u32>) -> Self {
        Self { named, holders: Mutex::default() }
    }

    /// Takes what a new process needs, and waits for the end of idle workers without which there is not enough. Returns `None` if it
    /// needs nothing.
    pub(crate) fn take(self: &Arc<Self>, needs: &Resources, gpus: &[u16]) -> Option<Held> {
        let gpus = gpus.iter().map(|n| (Kind::Gpu(*n), needs.gpu_percent.min(WHOLE)));
        let named = needs.named.iter().map(|(name, n)| (Kind::Named(name.clone()), *n));
        let has: BTreeMap<Kind, u32> = gpus.chain(named).filter(|(_, n)| *n > 0).collect();
        if has.is_empty() {
            return None;
        }
        let id = {
            let mut holders = lock(&self.holders);
            holders.last += 1;
            let id = holders.last;
            holders.all.insert(id, Holder { has: has.clone(), state: State::Busy });
            id
        };
        let until = Instant::now() + PATIENCE;
        while has.keys().any(|kind| self.frees(kind)) && Instant::now() < until {
            std::thread::sleep(LOOK);
        }
        Some(Held { of: self.clone(), id })
    }

    /// Ends the worker that has been idle longest if more of a kind is in use than there is. Returns true as long as that is worth waiting for.
    fn frees(&self, kind: &Kind) -> bool {
        let there = match kind {
            Kind::Gpu(_) => WHOLE,
            Kind::Named(name) => self.named.get(name).copied().unwrap_or(0),
        };
        let all = &mut lock(&self.holders).all;
        all.retain(|_, one| !matches!(&one.state, State::Ending(worker, _) if worker.has_ended()));
        let used: u64 =
            all.values().filter_map(|one| one.has.get(kind)).map(|n| u64::from(*n)).sum();
        if used <= there.into() {
            return false;
        }
        let mut longest: Option<(Instant, &mut Holder)> = None;
        for one in all.values_mut().filter(|one| one.has.contains_key(kind)) {
            match one.state {
                State::Ending(ref worker, since) => {
                    if since.elapsed() >= FAREWELL {
                        worker.stop(Some(0));
                    }
                    return true;
                }
                State::Idle(_, since, _) if longest.as_ref().is_none_or(|(at, _)| since < *at) => {
                    longest = Some((since, one));
                }
                _ => {}
            }
        }
        let Some((_, one)) = longest else { return false };
        if let State::Idle(worker, ..) = &one.state {
            one.state = State::Ending(worker.clone(), Instant::now());
        }
        true
    }
}

impl Held {
    /// Notes that the worker has no task, and takes its input, by which it may be ended.
    pub(crate) fn rest(&self, worker: Stopper, input: &mut Option<File>) {
        let mut holders = lock(&self.of.holders);
        if let Some(Holder { state: state @ State::Busy, .. }) = holders.all.get_mut(&self.id) {
            *state = State::Idle(worker, Instant::now(), input.take());
        }
    }

    /// Gives the worker its input back. Returns false if it has had to make way.
    pub(crate) fn resume(&self, input: &mut Option<File>) -> bool {
        let mut holders = lock(&self.of.holders);
        let Some(own) = holders.all.get_mut(&self.id) else { return false };
        if let State::Idle(_, _, kept) = &mut own.state {
            *input = kept.take();
            own.state = State::Busy;
        }
        matches!(own.state, State::Busy)
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        lock(&self.of.holders).all.remove(&self.id);
    }
}
