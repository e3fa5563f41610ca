//! Memory of tasks that do not say what they need. What ended here shows it, and no more of them start than fit. After one had to end because
//! the machine had no memory left, the next one has the node for itself.

use std::borrow::Cow;
use std::collections::BTreeMap;

use filch_types::manifest::Step;
use filch_types::{Load, Resources, ResultRun};

use super::faults::fault;
use crate::node::cx::Cx;
use crate::node::job::Job;

/// What is known of the tasks of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Takes {
    /// No task that ended had more bytes.
    AtMost(u64),
    /// More than there was, and nothing has ended since.
    TooMuch,
}

/// Steps of a job whose tasks need so much memory that it matters.
pub(crate) type Memory = BTreeMap<usize, Takes>;

impl Job {
    /// Learns from the end of tasks what they take.
    pub fn learn_memory(&mut self, run: &ResultRun, cx: &Cx) {
        let bytes = run.used.memory_kib << 10;
        if !is_much(bytes, cx) && self.work.memory.is_empty() {
            return;
        }
        let Some((n, ..)) = self.manifest.spec.locate(run.lo) else { return };
        let ended = (fault(run).is_some(), run.outcome.is_success());
        if let Some(takes) = learn(self.work.memory.get(&n), bytes, is_much(bytes, cx), ended) {
            self.work.memory.insert(n, takes);
        }
    }

    /// Returns what a task of a step needs here, as it says or as others showed.
    pub fn needs_of<'a>(&self, n: usize, step: &'a Step, cx: &Cx) -> Cow<'a, Resources> {
        let said = &step.resources;
        let more = match self.work.memory.get(&n).filter(|_| said.memory == 0) {
            Some(Takes::TooMuch) => Resources { cpus: cx.slots.has().cpus, ..said.clone() },
            Some(Takes::AtMost(bytes)) if is_much(*bytes, cx) => {
                let memory = with_margin(*bytes, cx.slots.has().memory, cx.memory_of_others());
                Resources { memory, ..said.clone() }
            }
            _ => return Cow::Borrowed(said),
        };
        Cow::Owned(more)
    }
}

/// Returns the memory to set aside for a task that takes so many bytes: a tenth more, or its share of what the node keeps free.
fn with_margin(bytes: u64, all: u64, of_others: u64) -> u64 {
    let most = all.saturating_sub(of_others);
    let usable = most.saturating_sub(Load::memory_kept_free(all)).max(1);
    let share = u128::from(bytes) * u128::from(most) / u128::from(usable);
    u64::try_from(share).unwrap_or(most).max(bytes + bytes / 10).min(most)
}

/// Returns what the end of a task shows of its step, if it shows anything. `ended` says whether it was a fault of the node, and whether it was a
/// success: what failed early says little, and a small task was not ended for its size.
fn learn(known: Option<&Takes>, bytes: u64, much: bool, ended: (bool, bool)) -> Option<Takes> {
    match (known, ended) {
        (_, (true, _)) => much.then_some(Takes::TooMuch),
        (Some(Takes::AtMost(most)), _) => Some(Takes::AtMost(bytes.max(*most))),
        (_, (_, true)) => Some(Takes::AtMost(bytes)),
        _ => None,
    }
}

/// Returns whether tasks that take so many bytes each could fill half of the memory.
fn is_much(bytes: u64, cx: &Cx) -> bool {
    let has = cx.slots.has();
    bytes > 0 && bytes.saturating_mul(has.cpus.into()) > has.memory / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_more_tasks_start_than_fit_beside_what_stays_free() {
        let at_once = |task: u64, all: u64| (all << 20) / with_margin(task << 20, all << 20, 0);
        assert_eq!([at_once(330, 800), at_once(330, 100), at_once(1000, 16_000)], [1, 1, 14]);
    }

    #[test]
    fn only_what_a_task_took_says_what_others_need() {
        let (fault, success, failure) = ((true, false), (false, true), (false, false));
        assert_eq!(learn(None, 9, true, fault), Some(Takes::TooMuch));
        assert_eq!(learn(None, 1, false, fault), None, "its node had another problem");
        assert_eq!(learn(Some(&Takes::TooMuch), 1, false, failure), None, "it failed at once");
        assert_eq!(learn(Some(&Takes::TooMuch), 7, true, success), Some(Takes::AtMost(7)));
        assert_eq!(learn(Some(&Takes::AtMost(7)), 5, true, success), Some(Takes::AtMost(7)));
    }
}
