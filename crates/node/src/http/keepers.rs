//! Decides whether a node that does not keep a job may answer for it. What it has read earlier may be old, so it needs the whole job,
//! or a keeper that answers.

use std::time::{Duration, Instant};

use filch_api::Code;
use filch_core::view::{JobView, Role};
use filch_types::jobs::Wanted;
use filch_types::{JobId, NodeId};

use super::App;
use super::find::{self, is_removed, names};
use super::input::others;
use super::problem::{Fail, fail};
use super::relay::living;

/// Time between two checks of the keepers of a job that a client waits for.
const CHECKS: Duration = Duration::from_secs(3);
/// Number of checks after which keepers that are there are asked whether they still have the job.
const CHECKS_PER_SEARCH: u32 = 4;

/// Returns the other keepers of a job that are away, and may come back.
pub async fn absent(app: &App, view: &JobView) -> Vec<NodeId> {
    let living = living(app, &view.replicas).await;
    let others = others(app, view).into_iter();
    others.filter(|id| !living.contains(id) && !is_removed(app, *id)).collect()
}

/// Returns the job if only its keepers can tell the rest of it.
async fn incomplete(app: &App, job: JobId) -> Result<Option<JobView>, Fail> {
    let is_whole = |here: &JobView| here.state.is_over() && here.manifest.is_some() && !here.behind;
    let here = app.driver.read(move |n| n.job(job)).await?;
    Ok(here.filter(|here| here.role != Role::Replica && !is_whole(here)))
}

/// Fails if this node needs a keeper for the rest of a job, and none answers.
pub async fn check_needed(app: &App, job: JobId) -> Result<(), Fail> {
    match incomplete(app, job).await? {
        Some(view) => check_reachable(app, &view).await,
        None => Ok(()),
    }
}

/// Returns the error of [`check_needed`] if a keeper may come back. If all were removed, what is here is all that is left.
pub async fn awaited(app: &App, view: &JobView) -> Option<Fail> {
    if view.role == Role::Replica || absent(app, view).await.is_empty() {
        return None;
    }
    check_needed(app, view.job).await.err()
}

/// Fails if some keepers of a job are away, and no other one answers.
pub async fn check_reachable(app: &App, view: &JobView) -> Result<(), Fail> {
    let listed = others(app, view);
    if living(app, &listed).await == listed {
        return Ok(());
    }
    // Those that are there may have dropped their copies, and others may have got one.
    let found = find::find(app, Wanted::one(view.job)).await?;
    if found.jobs.is_empty() && found.deleted.is_empty() {
        return Err(out_of_reach(app, view.job).await);
    }
    Ok(())
}

/// Repeats [`check_needed`] for a client that waits for a job, and notices keepers that have lost it.
pub struct KeeperChecks {
    last: Instant,
    made: u32,
}

impl KeeperChecks {
    /// Begins after a check.
    pub fn new() -> Self {
        Self { last: Instant::now(), made: 0 }
    }

    /// Checks if that is due.
    pub async fn check(&mut self, app: &App, job: JobId) -> Result<(), Fail> {
        if self.last.elapsed() < CHECKS {
            return Ok(());
        }
        self.made = (self.made + 1) % CHECKS_PER_SEARCH;
        if let Some(view) = incomplete(app, job).await? {
            check_reachable(app, &view).await?;
            if self.made == 0
                && let Err(lost) = find::job(app, &job.to_string()).await
                && lost.0.code == Code::NoSuchJob
            {
                return Err(lost);
            }
        }
        self.last = Instant::now();
        Ok(())
    }
}

/// Returns the error for a job whose keepers do not answer. It names them, so that clients wait.
pub async fn out_of_reach(app: &App, id: JobId) -> Fail {
    let view = app.driver.read(move |n| n.job(id)).await.ok().flatten();
    let all = view.map(|v| others(app, &v)).unwrap_or_default();
    let living = living(app, &all).await;
    let (removed, mut keepers): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|id| is_removed(app, *id));
    // One that is there and has not answered with the job keeps it no longer.
    if keepers.iter().any(|id| !living.contains(id)) {
        keepers.retain(|id| !living.contains(id));
    }
    if keepers.is_empty() && !removed.is_empty() {
        let names = names(&app.names.of(&removed).await);
        let why = format!("job {} was only kept by who has been removed: {names}", id.short());
        return fail(Code::NoSuchJob, why).hint("submit it again");
    }
    let keepers = app.names.of(&keepers).await;
    let (id, names) = (id.short(), names(&keepers));
    let why = format!("job {id} is kept by {names}, and none of them can be reached");
    fail(Code::Unreachable, why).hint("ask again when one of them is back").away(keepers)
}
