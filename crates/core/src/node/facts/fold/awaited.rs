//! Other jobs that a job waits for. None of its tasks starts before all of them have succeeded.

use std::collections::{BTreeMap, BTreeSet};

use filch_types::wire::JobState;
use filch_types::{FactId, JobId};

/// Awaited jobs and how they ended.
#[derive(Clone, Debug, Default)]
pub(crate) struct Awaited {
    jobs: Vec<JobId>,
    /// Ends of each, with the facts that say so.
    ended: BTreeMap<JobId, BTreeSet<(JobState, FactId)>>,
}

impl Awaited {
    pub fn new(jobs: &[JobId]) -> Self {
        Self { jobs: jobs.to_vec(), ended: BTreeMap::new() }
    }
    /// Adds the end of an awaited job.
    pub fn hear(&mut self, fact: FactId, job: JobId, state: JobState) {
        if self.jobs.contains(&job) && state != JobState::Active {
            self.ended.entry(job).or_default().insert((state, fact));
        }
    }
    /// Adds all ends known to `other`.
    pub fn hear_all(&mut self, other: &Self) {
        for (job, ends) in &other.ended {
            self.ended.entry(*job).or_default().extend(ends);
        }
    }
    /// Returns the facts that contain ends.
    pub fn facts(&self) -> impl Iterator<Item = &FactId> {
        self.ended.values().flatten().map(|(_, fact)| fact)
    }
    /// Returns whether the job waits for no other.
    pub fn is_empty(&self) -> bool {
        self.jobs.is_empty()
    }
    /// Returns each awaited job with its end. Two stewards may record different ends of a job that was
    /// deleted. Success then loses, so that a cancelled job stays cancelled.
    pub fn iter(&self) -> impl Iterator<Item = (JobId, Option<JobState>)> + '_ {
        let end = |job: &JobId| {
            let said = self.ended.get(job).into_iter().flatten().map(|(state, _)| *state);
            said.max_by_key(|state| (*state != JobState::Succeeded, *state))
        };
        self.jobs.iter().map(move |job| (*job, end(job)))
    }
    /// Returns the jobs whose end is not known.
    pub fn open(&self) -> impl Iterator<Item = JobId> + '_ {
        self.iter().filter(|(_, end)| end.is_none()).map(|(job, _)| job)
    }
    /// Returns whether a job is one of those.
    pub fn is_open(&self, job: JobId) -> bool {
        self.jobs.contains(&job) && !self.ended.contains_key(&job)
    }
    /// Returns whether all have succeeded.
    pub fn all_succeeded(&self) -> bool {
        self.iter().all(|(_, end)| end == Some(JobState::Succeeded))
    }
    /// Returns whether one of them ended without success: the waiting job is then cancelled.
    pub fn in_vain(&self) -> bool {
        self.ended.values().flatten().any(|(state, _)| *state != JobState::Succeeded)
    }
}
