//! Reads the parts of a request: bodies, queries and job ids.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use filch_api::{Code, routes};
use filch_core::Input;
use filch_core::view::{JobView, Role};
use filch_types::ranges::Range;
use filch_types::{JobId, Manifest, NodeId};
use serde::de::DeserializeOwned;
use tokio::sync::broadcast::Receiver;
use tokio::time::Instant;

pub use super::find::job;
use super::find::{meet, names};
use super::problem::{Fail, fail};
use super::{App, keepers};
use crate::events::{Happening, job_of};
use crate::transfer::TransferError;

fn bad(why: impl std::fmt::Display) -> Fail {
    fail(Code::BadRequest, why)
}

/// Reads a JSON body; no body is an object without fields. Errors name line, column and field.
pub async fn json<T: DeserializeOwned>(body: Body) -> Result<T, Fail> {
    let limit = routes::MAX_BODY;
    let bytes = axum::body::to_bytes(body, limit)
        .await
        .map_err(|_| fail(Code::TooLarge, format_args!("a body has at most {limit} bytes")))?;
    serde_json::from_slice(if bytes.is_empty() { b"{}" } else { &bytes }).map_err(bad)
}

/// Returns whether a request has this header with this value.
pub fn has(headers: &axum::http::HeaderMap, (name, value): (&str, &str)) -> bool {
    headers.get_all(name).iter().any(|given| given == value)
}

/// The query of a request. Errors name the field.
pub struct Query<T>(pub T);

impl<T: DeserializeOwned, S: Sync> FromRequestParts<S> for Query<T> {
    type Rejection = Fail;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Fail> {
        let query = axum::extract::Query::<T>::try_from_uri(&parts.uri);
        query.map(|query| Self(query.0)).map_err(|e| bad(e.body_text()))
    }
}

/// Time that a node waits for what others know of a job.
pub const CATCH_UP: Duration = Duration::from_secs(10);
/// Maximum time between two checks whether the node has caught up.
pub const LOOK: Duration = Duration::from_millis(200);

/// Returns the job as [`job`] does. If it is not kept here, the node receives news of it from now
/// on.
pub async fn watched_job(app: &App, text: &str) -> Result<JobView, Fail> {
    let view = job(app, text).await?;
    if view.role != Role::Replica {
        app.inbox.push(Input::Watch(view.job));
    }
    Ok(view)
}

/// Returns the job as [`caught_up_job`] does. Fails if results may be missing because all keepers are away; clients ask again.
pub async fn current_job(app: &App, text: &str) -> Result<(JobView, Arc<Manifest>), Fail> {
    let CaughtUp { view, manifest, stale } = caught_up_job(app, text).await?;
    stale.map_or(Ok((view, manifest)), Err)
}

/// A job of which this node has as much as it can get at the moment.
pub struct CaughtUp {
    pub view: JobView,
    pub manifest: Arc<Manifest>,
    /// Why results may be missing: all keepers are away.
    pub stale: Option<Fail>,
}

/// Returns the job as [`watched_job`] does, once this node has as many results as others, or has waited for them long enough.
/// Fails if results are still on their way; clients ask again.
pub async fn caught_up_job(app: &App, text: &str) -> Result<CaughtUp, Fail> {
    let mut events = app.events.watch();
    let view = watched_job(app, text).await?;
    let (mut view, manifest) = with_manifest(app, view, &mut events).await?;
    if view.role == Role::Replica && !view.state.is_over() {
        meet(app, others(app, &view).len()).await;
        view = known_job(app, view.job).await?;
    }
    let mut stale = keepers::awaited(app, &view).await;
    if stale.is_none() {
        view = catch_up(app, view, &mut events).await?;
        if view.behind {
            // The last one may have gone meanwhile.
            stale = keepers::awaited(app, &view).await;
        }
    }
    Ok(CaughtUp { view, manifest, stale })
}

/// Waits up to [`CATCH_UP`] for the results that others have. Fails if some are still on their way.
async fn catch_up(
    app: &App,
    mut view: JobView,
    events: &mut Receiver<(u64, Happening)>,
) -> Result<JobView, Fail> {
    let until = Instant::now() + CATCH_UP;
    while view.behind && Instant::now() < until {
        if view.role == Role::Replica {
            app.inbox.push(Input::Watch(view.job));
        }
        let next = (Instant::now() + LOOK).min(until);
        let _ = tokio::time::timeout_at(next, events.recv()).await;
        view = known_job(app, view.job).await?;
    }
    // Of a job that still runs, nobody expects all results.
    let (job, is_due) = (view.job, view.behind && view.counts.leased == 0);
    let is_keeper = view.role == Role::Replica;
    let lacks = move |n: &filch_core::Node| {
        let is_coming = n.is_receiving(job) && !n.runs_elsewhere(job);
        // The disk may have turned out to be full only now. Then a keeper answers the next request.
        let has_no_room = !is_keeper && super::full::here(n);
        is_due && (is_coming || has_no_room) || n.lacks_last_results(job, true)
    };
    if app.driver.read(lacks).await? {
        return Err(not_here_yet(app, &view, "all results").await);
    }
    Ok(view)
}

/// Returns the job as [`current_job`] does, if it has this task. For one whose result is here, no keeper is needed.
pub async fn job_with_task(
    app: &App,
    text: &str,
    task: u32,
) -> Result<(JobView, Arc<Manifest>), Fail> {
    let CaughtUp { view, manifest, stale } = caught_up_job(app, text).await?;
    check_task(&manifest, task)?;
    let (job, one) = (view.job, Range::new(task, task + 1));
    if let Some(stale) = stale
        && app.driver.read(move |n| n.winners(job, one, 1).is_empty()).await?
    {
        return Err(stale);
    }
    Ok((view, manifest))
}

/// Fails unless a job has this task.
pub fn check_task(manifest: &Manifest, task: u32) -> Result<(), Fail> {
    let total = manifest.spec.total();
    if task >= total {
        let detail = format!("{task}; the job has {total} tasks, from 0");
        return Err(fail(Code::NoSuchTask, detail));
    }
    Ok(())
}

/// Returns what this node knows of a job that it has known before.
pub async fn known_job(app: &App, job: JobId) -> Result<JobView, Fail> {
    let view = app.driver.read(move |n| n.job(job)).await?;
    view.ok_or_else(|| fail(Code::JobDeleted, format_args!("`{}`", job.short())))
}

/// Returns the other nodes that keep a job.
pub fn others(app: &App, view: &JobView) -> Vec<NodeId> {
    view.replicas.iter().copied().filter(|n| *n != app.net.id()).collect()
}

/// Waits for the manifest of a job that this node knows only by name.
pub async fn with_manifest(
    app: &App,
    mut view: JobView,
    events: &mut Receiver<(u64, Happening)>,
) -> Result<(JobView, Arc<Manifest>), Fail> {
    let until = Instant::now() + CATCH_UP;
    let job = view.job;
    let known = view.manifest.is_some();
    loop {
        if let Some(manifest) = view.manifest.clone() {
            if !known {
                app.inbox.push(Input::Watch(job));
            }
            return Ok((view, manifest));
        }
        match tokio::time::timeout_at(until, events.recv()).await {
            Err(_) => return Err(not_here_yet(app, &view, "the details").await),
            Ok(Ok((_, Happening::Core(event)))) if job_of(&event) != Some(job) => continue,
            Ok(_) => {}
        }
        if let Some(now) = app.driver.read(move |n| n.job(job)).await? {
            view = now;
        }
    }
}

/// Returns the problem of a job that this node does not know enough of yet.
pub async fn not_here_yet(app: &App, view: &JobView, what: &str) -> Fail {
    let keepers = app.names.of(&others(app, view)).await;
    let is_full = app.driver.read(super::full::here).await.unwrap_or_default();
    let reason = if is_full { ", and its disk is full" } else { "" };
    let why = format!("this node does not have {what} of job {} yet{reason}", view.job.short());
    let job = view.job;
    if app.driver.read(move |n| n.lacks_room_for_results(job)).await.unwrap_or_default() {
        let hint = "free some space on this machine, or run the command on another one";
        return fail(Code::DiskFull, why).hint(hint).away(keepers);
    }
    fail(Code::Unreachable, why)
        .hint("ask again in a moment, or ask a node that keeps it")
        .away(keepers)
}

/// Returns the problem of data that could not be fetched. Nodes that did not answer may have them.
pub async fn not_fetched(app: &App, what: impl std::fmt::Display, why: &TransferError) -> Fail {
    if why.kind == crate::transfer::Kind::Full {
        let hint = "free some space on this machine, or run the command on another one";
        return fail(Code::DiskFull, why.to_string().trim_start_matches("the disk is full: "))
            .hint(hint);
    }
    let problem = fail(Code::NoSuchBlob, format_args!("{what}: {why}"));
    let away =
        Vec::from_iter(why.away.iter().copied().filter(|id| !super::find::is_removed(app, *id)));
    if away.is_empty() {
        return problem;
    }
    let away = app.names.of(&away).await;
    problem.hint(format!("ask again when there is an answer from {}", names(&away))).away(away)
}
