//! GPUs and named resources, such as licences, that workers still have between their tasks.
//!
//! The core gives these to tasks, and takes them back when a task ends. But a worker has loaded its model or checked out its licence
//! until it ends. So a worker without a task is ended as soon as another process needs what it has.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use filch_types::Resources;

use crate::command::link::Stopper;
use crate::lock::lock;

/// Hundredths of a whole GPU.
const WHOLE: u32 = 100;
/// Time between SIGTERM and SIGKILL for a worker that makes way, in milliseconds.
const GRACE_MS: u32 = 2000;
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
    Idle(Stopper),
    Ending(Stopper),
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

    /// Ends an idle worker if more of a kind is in use than there is. Returns true as long as that is worth waiting for.
    fn frees(&self, kind: &Kind) -> bool {
        let there = match kind {
            Kind::Gpu(_) => WHOLE,
            Kind::Named(name) => self.named.get(name).copied().unwrap_or(0),
        };
        let all = &mut lock(&self.holders).all;
        all.retain(|_, one| !matches!(&one.state, State::Ending(worker) if worker.has_ended()));
        let used: u64 =
            all.values().filter_map(|one| one.has.get(kind)).map(|n| u64::from(*n)).sum();
        if used <= there.into() {
            return false;
        }
        let mut others: Vec<_> =
            all.values_mut().filter(|one| one.has.contains_key(kind)).collect();
        others.iter().any(|one| matches!(one.state, State::Ending(_)))
            || others.iter_mut().any(|one| {
                let State::Idle(worker) = &one.state else { return false };
                worker.stop(Some(GRACE_MS));
                one.state = State::Ending(worker.clone());
                true
            })
    }
}

impl Held {
    /// Notes that the worker has no task, so that it may be ended.
    pub(crate) fn rest(&self, worker: Stopper) {
        let mut holders = lock(&self.of.holders);
        if let Some(Holder { state: state @ State::Busy, .. }) = holders.all.get_mut(&self.id) {
            *state = State::Idle(worker);
        }
    }

    /// Notes that the worker gets another task. Returns false if it has had to make way.
    pub(crate) fn resume(&self) -> bool {
        let mut holders = lock(&self.of.holders);
        let own = holders.all.get_mut(&self.id);
        let own = own.filter(|own| !matches!(own.state, State::Ending(_)));
        own.map(|own| own.state = State::Busy).is_some()
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        lock(&self.of.holders).all.remove(&self.id);
    }
}
