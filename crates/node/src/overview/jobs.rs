//! The active and the newest jobs of the cluster, with their speed and the causes of failures.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use filch_api::{ActiveJobs, Counts, FailureGroup, JobList, JobNow, JobState, JobSummary};
use filch_core::view::{JobView, Role};
use filch_types::jobs::Wanted;
use filch_types::{JobId, Manifest};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::clock::Clock;
use crate::http::jobs::{self, counts, newest};
use crate::http::problem::Fail;
use crate::http::{SharedApp, explain, failures, fault, retry};

/// Number of jobs in a picture.
const SHOWN: usize = 30;
/// Number of failed jobs that a picture has however many others are active.
const FAILED: usize = 5;
/// Maximum number of active jobs that are counted.
const ACTIVE: usize = 1000;
/// Time between two searches for jobs on all nodes.
const SEARCH: Duration = Duration::from_secs(5);
/// The same while nothing is active.
const SEARCH_IDLE: Duration = Duration::from_secs(30);
/// How long the first picture waits for the first search. Without it, the cluster would seem to have no jobs.
const FIRST_SEARCH: Duration = Duration::from_secs(5);
/// Time over which the speed of a job is measured.
const WINDOW: Duration = Duration::from_secs(30);
/// Number of tasks that must have ended within the window; the speed since the submit counts if there
/// are fewer.
const ENOUGH: u64 = 10;
/// Maximum number of tasks of a job with steps whose remaining time is estimated.
const MOST_IN_STEPS: u32 = 100_000;
/// Groups of failures that a picture has for each job.
const GROUPS: usize = 3;
/// How long a picture waits for causes of failures. What comes later is in the next one.
const PATIENCE: Duration = Duration::from_millis(250);

#[derive(Default)]
pub struct Jobs {
    /// Result of the last search, from its task.
    found: Arc<Mutex<JobSearch>>,
    /// Tells that a search has found other jobs than the one before.
    pub news: Arc<Notify>,
    asked: Option<Instant>,
    speeds: BTreeMap<JobId, VecDeque<(Instant, u64)>>,
    causes: Arc<Mutex<BTreeMap<JobId, Causes>>>,
}

/// Why tasks of a job failed.
#[derive(Default)]
struct Causes {
    groups: Vec<FailureGroup>,
    /// Number of failed tasks when this was asked for.
    failed: u64,
    asking: bool,
}

/// Result of a search.
#[derive(Default, PartialEq)]
struct JobSearch {
    /// The active and the newest jobs. Each is there once.
    jobs: Vec<JobSummary>,
    /// True if there are more jobs.
    more: bool,
    /// True if there are more active jobs.
    more_active: bool,
    searching: bool,
}

/// The jobs of a picture.
pub struct Shown {
    pub jobs: Vec<JobNow>,
    pub active: ActiveJobs,
    /// True if there are jobs that are not shown.
    pub more: bool,
}

/// Returns the time until the tasks of all steps have ended, if each takes as long as others of its
/// step. `None` while none of a step has ended, and for large jobs.
async fn left_of_steps(
    app: &SharedApp,
    job: JobId,
    manifest: Arc<Manifest>,
    running: u64,
) -> Option<u64> {
    if manifest.spec.total() > MOST_IN_STEPS {
        return None;
    }
    let look = move |n: &filch_core::Node| {
        (0..manifest.spec.steps.len()).try_fold(0u64, |sum, step| {
            let range = manifest.spec.step_range(step);
            let ended = n.winners(job, range, usize::MAX).into_iter().map(|w| w.tasks.len());
            match range.len().saturating_sub(ended.sum()) {
                0 => Some(sum),
                open => {
                    let each = n.median_us(job, step)?;
                    Some(sum.saturating_add(each.saturating_mul(open.into())))
                }
            }
        })
    };
    let us = app.driver.read(look).await.ok()??;
    Some(us / 1000 / running.max(1))
}

/// Looks for the newest jobs and, however old they are, for the active and the last failed ones.
async fn find(app: &SharedApp) -> Result<JobSearch, Fail> {
    let wanted = |state| Wanted { by_program: true, ..Wanted::list(state, None, 0) };
    let JobList { mut jobs, more, .. } = newest(app, wanted(None), SHOWN).await?;
    let mut more_active = false;
    if more {
        let failed = newest(app, wanted(Some(JobState::Failed)), FAILED).await?;
        let active = newest(app, wanted(Some(JobState::Active)), ACTIVE).await?;
        jobs = join(join(jobs, failed.jobs), active.jobs);
        more_active = active.more;
    }
    Ok(JobSearch { jobs, more, more_active, searching: false })
}

/// Joins two lists that can have the same jobs. They are of different moments, and in between a job
/// may have ended: it is over if one of them says so.
fn join(mut jobs: Vec<JobSummary>, others: Vec<JobSummary>) -> Vec<JobSummary> {
    for other in others {
        match jobs.iter_mut().find(|j| j.job == other.job) {
            None => jobs.push(other),
            Some(known) if !known.state.is_over() => *known = other,
            Some(_) => {}
        }
    }
    jobs
}

/// Returns the place of a job in a picture: first what runs, then what waits, then what is over, and
/// the newest first.
fn place(job: &JobSummary, busy: &BTreeSet<JobId>) -> impl Ord + use<> {
    let over = job.state.is_over();
    (over, !over && !busy.contains(&job.job), Reverse((job.created_ms, job.job)))
}

/// Marks the jobs whose failed tasks another job runs again.
async fn mark_retried(app: &SharedApp, jobs: &mut [JobNow]) {
    let mut failed: Vec<&mut JobNow> =
        jobs.iter_mut().filter(|j| j.summary.counts.failed > 0).collect();
    if failed.is_empty() {
        return;
    }
    let ids: Vec<JobId> = failed.iter().map(|j| j.summary.job).collect();
    let again = |n: &filch_core::Node, id| n.nonces().any(|(_, nonce)| retry::repeats(&nonce, id));
    let read = move |n: &filch_core::Node| ids.iter().map(|id| again(n, *id)).collect();
    let retried: Vec<bool> = app.driver.read(read).await.unwrap_or_default();
    for (job, retried) in failed.iter_mut().zip(retried) {
        job.retried = retried;
    }
}

/// Counts active jobs. `busy` are those of which tasks run.
fn count<'a>(jobs: impl Iterator<Item = &'a JobSummary>, busy: &BTreeSet<JobId>) -> ActiveJobs {
    let mut active = ActiveJobs::default();
    for job in jobs.filter(|j| !j.state.is_over()) {
        match busy.contains(&job.job) {
            true => active.running += 1,
            false => active.waiting += 1,
        }
    }
    active
}

impl Jobs {
    /// Makes the next picture search again: a job is new, has ended, or has lost a copy.
    pub fn stale(&mut self) {
        self.asked = None;
    }

    /// Returns the first jobs by [`place`] and the last failed ones, and how many are active. `busy` are those of which tasks run.
    pub async fn look(&mut self, app: &SharedApp, busy: &BTreeSet<JobId>) -> Shown {
        self.search(app).await;
        let (mut jobs, more, more_active) = {
            let found = self.found.lock();
            (found.jobs.clone(), found.more, found.more_active)
        };
        jobs.sort_by_key(|j| place(j, busy));
        let mut rest = jobs.split_off(SHOWN.min(jobs.len()));
        jobs.extend(rest.extract_if(.., |j| j.state == JobState::Failed).take(FAILED));
        let ids: Vec<JobId> = jobs.iter().map(|j| j.job).collect();
        let read = move |n: &filch_core::Node| ids.iter().map(|id| n.job(*id)).collect();
        let views: Vec<Option<JobView>> = app.driver.read(read).await.unwrap_or_default();
        let mut out = Vec::new();
        for (summary, view) in jobs.into_iter().zip(views) {
            out.push(self.describe(app, summary, view).await);
        }
        self.explain(app, &mut out).await;
        mark_retried(app, &mut out).await;
        let shown = |id: &JobId| out.iter().any(|j| j.summary.job == *id);
        self.speeds.retain(|id, _| shown(id));
        self.causes.lock().retain(|id, _| shown(id));
        out.sort_by_key(|j| place(&j.summary, busy));
        let all = out.iter().map(|j| &j.summary).chain(&rest);
        let active = ActiveJobs { more: more_active, ..count(all, busy) };
        Shown { active, more: more || !rest.is_empty(), jobs: out }
    }

    /// Starts a search if one is due. Waits for it only the first time: a node that has just died
    /// would hold up everything.
    async fn search(&mut self, app: &SharedApp) {
        let pause = {
            let found = self.found.lock();
            let active = found.jobs.iter().any(|j| !j.state.is_over());
            if found.searching {
                return;
            }
            if active { SEARCH } else { SEARCH_IDLE }
        };
        let first = self.asked.is_none() && self.found.lock().jobs.is_empty();
        if self.asked.is_some_and(|at| at.elapsed() < pause) {
            return;
        }
        self.asked = Some(Instant::now());
        self.found.lock().searching = true;
        let (app, found, news) = (app.clone(), self.found.clone(), self.news.clone());
        let search = tokio::spawn(async move {
            let new = find(&app).await;
            let mut found = found.lock();
            found.searching = false;
            if let Ok(new) = new
                && *found != new
            {
                *found = new;
                news.notify_one();
            }
        });
        if first {
            let _ = tokio::time::timeout(FIRST_SEARCH, search).await;
        }
    }

    async fn describe(
        &mut self,
        app: &SharedApp,
        mut summary: JobSummary,
        view: Option<JobView>,
    ) -> JobNow {
        // Of the calls of a program, only the newest is known here.
        let view = view.filter(|_| summary.jobs == 1);
        if let Some(view) = &view {
            let now = counts(&view.counts);
            if view.role == Role::Replica {
                summary = jobs::summary(app, view, summary.owner);
            } else if now.done() >= summary.counts.done() {
                (summary.counts, summary.state) = (now, view.state);
            }
        }
        let (rate, left_ms) = if summary.state.is_over() {
            (None, None)
        } else {
            self.speed(summary.job, &summary.counts, summary.created_ms)
        };
        let manifest = view.as_ref().and_then(|view| view.manifest.clone());
        let left_ms = match manifest.filter(|m| m.spec.steps.len() > 1) {
            Some(manifest) if left_ms.is_some() => {
                left_of_steps(app, summary.job, manifest, summary.counts.running).await
            }
            _ => left_ms,
        };
        let idle = summary.counts.running == 0 && summary.counts.waiting > 0;
        let waits = match &view {
            Some(view) if idle && view.role == Role::Replica && !summary.state.is_over() => {
                explain::waits(app, view).await.unwrap_or_default()
            }
            _ => Vec::new(),
        };
        let fault = match &view {
            Some(view) if !summary.state.is_over() => fault::fault(app, view).await,
            _ => None,
        };
        let unwritten = app.deliveries.view(summary.job).filter(|files| files.failed > 0);
        JobNow {
            summary,
            rate,
            left_ms,
            fault,
            unwritten,
            waits,
            failures: Vec::new(),
            retried: false,
        }
    }

    /// Returns the number of tasks that end in a second, and the time until all have.
    fn speed(&mut self, job: JobId, counts: &Counts, created: u64) -> (Option<f64>, Option<u64>) {
        let (now, done) = (Instant::now(), counts.done());
        let samples = self.speeds.entry(job).or_default();
        samples.push_back((now, done));
        while samples.len() > 2 && samples.front().is_some_and(|(at, _)| at.elapsed() > WINDOW) {
            samples.pop_front();
        }
        let (from, before) = samples.front().copied().unwrap_or((now, done));
        let lately = done.saturating_sub(before);
        let rate = if lately >= ENOUGH {
            lately as f64 / from.elapsed().as_secs_f64()
        } else {
            done as f64 * 1000.0 / Clock.wall_ms().saturating_sub(created).max(1) as f64
        };
        if !rate.is_finite() || rate <= 0.0 {
            return (None, None);
        }
        let left = counts.total.saturating_sub(done) as f64 / rate * 1000.0;
        (Some(rate), Some(left.min(1e15) as u64))
    }

    /// Adds why tasks failed. Asks for it if more have failed than before. The nodes that know may
    /// have just died, so only jobs that are new here are waited for, and not for long.
    async fn explain(&self, app: &SharedApp, jobs: &mut [JobNow]) {
        let mut new = Vec::new();
        for (job, failed) in jobs.iter().map(|j| (j.summary.job, j.summary.counts.failed)) {
            let first = {
                let mut all = self.causes.lock();
                let first = !all.contains_key(&job);
                let causes = all.entry(job).or_default();
                if causes.asking || causes.failed == failed {
                    continue;
                }
                causes.asking = true;
                first
            };
            let (app, all) = (app.clone(), self.causes.clone());
            let ask = tokio::spawn(async move {
                let mut groups = failures::of(&app, job).await.groups;
                groups.truncate(GROUPS);
                groups.iter_mut().for_each(|g| g.tail = String::new());
                if let Some(causes) = all.lock().get_mut(&job) {
                    causes.asking = false;
                    if !groups.is_empty() {
                        (causes.groups, causes.failed) = (groups, failed);
                    }
                }
            });
            if first {
                new.push(ask);
            }
        }
        let _ = tokio::time::timeout(PATIENCE, futures::future::join_all(new)).await;
        let all = self.causes.lock();
        for job in jobs {
            job.failures = all.get(&job.summary.job).map(|c| c.groups.clone()).unwrap_or_default();
        }
    }
}

#[cfg(test)]
mod tests {
    use filch_api::{NodeRef, Role, Used};
    use filch_types::NodeId;

    use super::*;

    fn job(n: u8, state: JobState) -> JobSummary {
        JobSummary {
            job: JobId([n; 32]),
            name: n.to_string(),
            state,
            owner: NodeRef { id: NodeId([1; 32]), name: String::new() },
            created_ms: n.into(),
            priority: 0,
            role: Role::Observer,
            counts: Counts::default(),
            copies: 1,
            want_copies: 1,
            wall_us: 0,
            used: Used::default(),
            jobs: 1,
            data: None,
        }
    }

    fn ids(jobs: &[JobSummary]) -> Vec<u8> {
        jobs.iter().map(|j| j.job.0[0]).collect()
    }

    #[test]
    fn a_job_that_ends_between_two_lists_is_there_once() {
        use JobState::{Active, Failed};
        let newest = || vec![job(9, Active), job(8, Failed), job(7, Active)];
        // 8 is still active for a node that has not heard of its end; 7 has ended since the first list.
        let all = join(newest(), vec![job(9, Active), job(8, Active), job(1, Active)]);
        assert_eq!(ids(&all), [9, 8, 7, 1]);
        assert_eq!(all[1].state, Failed);
    }

    #[test]
    fn what_runs_comes_first() {
        use JobState::{Active, Succeeded};
        let mut all = [job(9, Succeeded), job(8, Active), job(1, Active), job(2, Active)];
        let busy = BTreeSet::from([JobId([1; 32]), JobId([9; 32])]);
        all.sort_by_key(|j| place(j, &busy));
        assert_eq!(ids(&all), [1, 8, 2, 9]);
        assert_eq!(count(all.iter(), &busy), ActiveJobs { running: 1, waiting: 2, more: false });
    }
}
