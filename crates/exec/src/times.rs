//! How long the tasks of a step usually take, for time limits in percent of that. The node says it,
//! because it knows results of other nodes, too.

use std::sync::Mutex;
use std::time::Duration;

use filch_types::JobId;

use crate::lock::lock;

/// Maximum number of steps that are kept.
const STEPS: usize = 64;

/// A job, and the number of a step in it.
pub type StepKey = (JobId, usize);

/// Median times of steps, the newest last.
#[derive(Default)]
pub(crate) struct Times(Mutex<Vec<(StepKey, Duration)>>);

impl Times {
    pub(crate) fn set(&self, step: StepKey, median: Duration) {
        let mut all = lock(&self.0);
        all.retain(|(key, _)| *key != step);
        all.push((step, median));
        if all.len() > STEPS {
            all.remove(0);
        }
    }

    /// Returns the time limit of a task, if the median of its step is known.
    pub(crate) fn limit(&self, step: StepKey, percent: u32) -> Option<Duration> {
        let all = lock(&self.0);
        let (_, median) = all.iter().find(|(key, _)| *key == step)?;
        Some(median.saturating_mul(percent) / 100)
    }
}
