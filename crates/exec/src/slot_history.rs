//! Record of what a slot did during the last minutes, for people who watch the node.

use std::collections::VecDeque;
use std::time::Instant;

use filch_types::activity::Stretch;

/// Length of a stretch in milliseconds up to which tasks of the same job join it.
const JOIN: u64 = 1000;
/// Maximum number of stretches: two minutes of short tasks.
const KEPT: usize = 120;

/// Stretches of one slot, oldest first: tasks of one job that ran one after another.
#[derive(Debug, Default)]
pub(crate) struct SlotHistory(VecDeque<Stretch>);

impl SlotHistory {
    /// Adds a task that ended. Short tasks of the same job become one stretch.
    pub(crate) fn add(&mut self, task: Stretch) {
        if let Some(last) = self.0.back_mut()
            && last.job == task.job
            && task.to.saturating_sub(last.from) <= JOIN
        {
            (last.task, last.to) = (task.task, task.to);
            last.tasks = last.tasks.saturating_add(1);
            last.failed = last.failed.saturating_add(task.failed);
            return;
        }
        if self.0.len() >= KEPT {
            self.0.pop_front();
        }
        self.0.push_back(task);
    }

    /// Returns the stretches that ended at `since` or later, at most the last `most`.
    pub(crate) fn since(&self, since: u64, most: usize) -> impl Iterator<Item = Stretch> {
        self.0.iter().rev().take(most).take_while(move |p| p.to >= since).cloned()
    }
}

/// Returns a time in milliseconds after `zero`.
pub(crate) fn since_zero(zero: Instant, at: Instant) -> u64 {
    u64::try_from(at.saturating_duration_since(zero).as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use filch_types::JobId;

    use super::*;

    #[test]
    fn short_tasks_join_and_long_ones_stand_alone() {
        let mut track = SlotHistory::default();
        let add = |track: &mut SlotHistory, job: u8, from, to, failed| {
            let job = JobId([job; 32]);
            track.add(Stretch { slot: 0, job, task: 0, tasks: 1, failed, from, to });
        };
        for n in 0..15 {
            add(&mut track, 1, n * 100, n * 100 + 100, u32::from(n == 3));
        }
        add(&mut track, 1, 1500, 9000, 0);
        add(&mut track, 2, 9000, 9001, 0);
        let seen = |since| -> Vec<_> {
            track.since(since, 9).map(|s| (s.from, s.to, s.tasks, s.failed)).collect()
        };
        let all = [(9000, 9001, 1, 0), (1500, 9000, 1, 0), (1000, 1500, 5, 0), (0, 1000, 10, 1)];
        assert_eq!(seen(0), all);
        assert_eq!(seen(9000), all[..2]);
        (0..500).for_each(|n| add(&mut track, 1, n * 2000, n * 2000 + 1500, 0));
        assert_eq!(track.0.len(), KEPT);
    }
}
