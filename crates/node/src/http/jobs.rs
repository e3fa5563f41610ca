//! Lists of jobs, details of one job, and ways to cancel and delete it.

use std::collections::HashSet;
use std::time::Duration;

use axum::Json;
use axum::extract::{Path, State};
use filch_api::{
    Awaited, Code, Counts, Delay, ExcludedNode, JobDetail, JobList, JobState, JobSummary, Missing,
    MissingCopy, NodeRef, PruneList, RevokeAnswer, Role, Spared,
};
use filch_core::Input;
use filch_core::io::{ClientId, Reply};
use filch_core::view::{self, JobView};
use filch_types::jobs::{Kept, MAX_LISTED, Wanted};
use filch_types::ranges::Range;
use filch_types::{JobId, JobSpec, NodeId};
use serde::Deserialize;

use super::find::find;
use super::input::Query;
use super::problem::{Fail, fail, internal, of_client};
use super::{App, SharedApp, fault, input};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JobsQuery {
    limit: Option<u32>,
    state: Option<JobState>,
    /// True if the calls of programs are wanted one by one.
    #[serde(default)]
    calls: bool,
    /// A call, if only those of the same program are wanted.
    with: Option<JobId>,
    /// True if versions of named data are wanted.
    #[serde(default)]
    data: bool,
}

/// Returns the numbers of a job's tasks in the form of the API.
pub fn counts(c: &view::Counts) -> Counts {
    Counts {
        total: c.total,
        succeeded: c.succeeded,
        failed: c.failed,
        running: c.running,
        waiting: c.blocked + c.queued + c.leased.saturating_sub(c.running),
        cancelled: c.cancelled,
        finals: c.finals,
    }
}

fn role(app: &App, view: &JobView) -> Role {
    match view.role {
        _ if view.owner == app.net.id() => Role::Owner,
        view::Role::Replica => Role::Replica,
        view::Role::Observer => Role::Observer,
        view::Role::Helper => Role::Helper,
    }
}

/// Returns what a list says of a job.
pub fn summary(app: &App, view: &JobView, owner: NodeRef) -> JobSummary {
    let name = match view.jobs {
        0 | 1 => view.name.clone(),
        _ => format!("{} calls in {}", view.counts.total, view.name),
    };
    JobSummary {
        job: view.job,
        name,
        state: view.state,
        owner,
        created_ms: view.since_ms,
        priority: view.priority,
        role: role(app, view),
        counts: counts(&view.counts),
        copies: u8::try_from(view.holders.len()).unwrap_or(u8::MAX),
        want_copies: view.k,
        wall_us: view.used.wall_us,
        used: (&view.used).into(),
        jobs: view.jobs,
        data: view.data.clone(),
    }
}

/// `GET /v1/jobs`: jobs of the whole cluster.
pub async fn list(
    State(app): State<SharedApp>,
    Query(options): Query<JobsQuery>,
) -> Result<Json<JobList>, Fail> {
    let limit = options.limit.unwrap_or(1000).min(10_000) as usize;
    let (by_program, data) = (!options.calls, options.data);
    let wanted = Wanted { by_program, data, ..Wanted::list(options.state, None, 0) };
    let Some(call) = options.with else { return newest(&app, wanted, limit).await.map(Json) };
    let found = find(&app, Wanted::one(call)).await?;
    match found.jobs.first().and_then(|job| job.summary.program) {
        Some(program) => of_program(&app, wanted, limit, Some(program)).await.map(Json),
        None => Ok(Json(JobList::default())),
    }
}

/// Returns the newest jobs of the whole cluster that are `wanted`.
pub async fn newest(app: &App, wanted: Wanted, limit: usize) -> Result<JobList, Fail> {
    of_program(app, wanted, limit, None).await
}

/// Returns the same, or only the calls of one run of a program.
async fn of_program(
    app: &App,
    wanted: Wanted,
    limit: usize,
    program: Option<u64>,
) -> Result<JobList, Fail> {
    let (mut views, mut next, mut programs) = (Vec::new(), None, HashSet::new());
    let away = loop {
        let most = (limit - views.len()).min(MAX_LISTED) as u16;
        let mut found = find(app, Wanted { after: next, most, ..wanted }).await?;
        let mut is_new = |job: &Kept| job.summary.program.is_none_or(|p| programs.insert(p));
        found.jobs.retain(|job| !wanted.by_program || is_new(job));
        if program.is_some() {
            found.jobs.retain(|job| job.summary.program == program);
            found.unconfirmed.clear();
        }
        let page = here(app, found.jobs, found.unconfirmed).await?;
        views.extend(page);
        next = found.next;
        if next.is_none() || views.len() >= limit {
            break found.away;
        }
    };
    let more = next.is_some() || views.len() > limit;
    views.truncate(limit);
    let owners: Vec<NodeId> = views.iter().map(|v| v.owner).collect();
    let owners = app.names.of(&owners).await;
    let jobs = views.iter().zip(owners).map(|(v, owner)| summary(app, v, owner)).collect();
    Ok(JobList { jobs, more, removed: app.keeper.removed(), away: app.names.of(&away).await })
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PruneOptions {
    #[serde(default)]
    older_than_ms: u64,
    #[serde(default)]
    all: bool,
}

/// `GET /v1/prunable`.
pub async fn prunable(
    State(app): State<SharedApp>,
    Query(options): Query<PruneOptions>,
) -> Result<Json<PruneList>, Fail> {
    let mut jobs = app.keeper.prunable(Duration::from_millis(options.older_than_ms)).await;
    let mut spared = Spared::default();
    if !options.all {
        for job in jobs.extract_if(.., |job| !job.is_done_with()) {
            *match job.state {
                JobState::Failed => &mut spared.failed,
                JobState::Cancelled => &mut spared.cancelled,
                _ => &mut spared.unfetched,
            } += 1;
        }
    }
    let going: HashSet<JobId> = jobs.iter().map(|job| job.job).collect();
    let needed = app.driver.read(move |n| super::retry::of_kept_jobs(n, &going)).await?;
    spared.retries = jobs.extract_if(.., |job| needed.contains(&job.job)).count() as u64;
    let jobs = app.keeper.with_sizes(jobs).await;
    Ok(Json(PruneList { jobs, spared }))
}

/// Converts found jobs to views, newest first, and adds this node's role in them.
async fn here(app: &App, kept: Vec<Kept>, heard: Vec<JobId>) -> Result<Vec<JobView>, Fail> {
    let read = app.driver.read(move |n| {
        let kept = kept.iter().map(|k| {
            let role = n.standing(k.summary.job).map_or(view::Role::Helper, |(role, _)| role);
            JobView { role, ..k.into() }
        });
        let mut all: Vec<JobView> =
            kept.chain(heard.into_iter().filter_map(|id| n.job(id))).collect();
        all.sort_by_key(|v| std::cmp::Reverse((v.created_ms, v.job)));
        all
    });
    Ok(read.await?)
}

/// `GET /v1/jobs/{id}`.
pub async fn detail(
    State(app): State<SharedApp>,
    Path(id): Path<String>,
) -> Result<Json<JobDetail>, Fail> {
    let mut events = app.events.watch();
    let view = input::watched_job(&app, &id).await?;
    // A node that did not know the job fetches its manifest first.
    let (_, manifest) = input::with_manifest(&app, view.clone(), &mut events).await?;
    Ok(Json(detail_here(&app, &view, &manifest.spec).await))
}

/// Returns the details of a job as this node knows them.
pub async fn detail_here(app: &App, view: &JobView, spec: &JobSpec) -> JobDetail {
    let holders: Vec<NodeId> = view.holders.iter().map(|(n, _)| *n).collect();
    let owner = app.names.one(view.owner).await;
    JobDetail {
        summary: summary(app, view, owner),
        spec: Some(spec.clone()),
        steward: app.names.one(view.steward).await,
        replicas: app.names.of(&view.replicas).await,
        holders: app.names.of(&holders).await,
        running_here: view.running_here,
        complete: is_complete(app, view),
        after: view.after.iter().map(|(job, end)| Awaited { job: *job, end: *end }).collect(),
        delivery: app.deliveries.view(view.job),
        delay: delayed(app, view).await,
        fault: fault::fault(app, view).await,
        excluded: excluded(app, view).await,
    }
}

/// Returns the nodes that get no tasks of a job for now, with their names.
pub async fn excluded(app: &App, view: &JobView) -> Vec<ExcludedNode> {
    let ids: Vec<NodeId> = view.excluded.iter().map(|u| u.node).collect();
    let nodes = app.names.of(&ids).await.into_iter();
    let all = nodes.zip(&view.excluded).map(|(node, u)| ExcludedNode {
        node,
        why: u.why.clone(),
        again_ms: u.again.map(|again| again.0 / 1000),
    });
    all.collect()
}

/// Returns whether nothing is left to wait for. Only the submitter's node knows which results are
/// final. Elsewhere the end of the job suffices.
fn is_complete(app: &App, view: &JobView) -> bool {
    let (state, c) = (view.state, &view.counts);
    let unsure = view.owner == app.net.id() && state != JobState::Cancelled;
    state.is_over()
        && (!unsure || c.finals >= c.succeeded + c.failed)
        && app.deliveries.idle(view.job)
}

/// Returns the nodes, with their names, for which complete results still wait.
pub async fn delayed(app: &App, view: &JobView) -> Option<Delay> {
    let delay = view.delay.as_ref()?;
    let nodes: Vec<NodeId> = delay.missing.iter().map(|(n, _)| *n).collect();
    let why = delay.missing.iter().map(|(_, why)| match why {
        view::Missing::DiskFull => Missing::DiskFull,
        view::Missing::Unreachable => Missing::Unreachable,
        view::Missing::NoWord => Missing::NoWord,
    });
    let nodes = app.names.of(&nodes).await;
    let missing = nodes.into_iter().zip(why).map(|(node, why)| MissingCopy { node, why }).collect();
    Some(Delay { copies: delay.copies, missing, uncompared: app.names.of(&delay.uncompared).await })
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CancelOptions {
    task: Option<u32>,
    count: Option<u32>,
}

/// `POST /v1/jobs/{id}/cancel`.
pub async fn cancel(
    State(app): State<SharedApp>,
    Path(id): Path<String>,
    Query(options): Query<CancelOptions>,
) -> Result<Json<RevokeAnswer>, Fail> {
    let view = input::job(&app, &id).await?;
    if let Some((task, manifest)) = options.task.zip(view.manifest.as_ref()) {
        input::check_task(manifest, task)?;
    }
    if view.state.is_over() {
        return Ok(Json(RevokeAnswer { job: view.job, state: view.state, away: Vec::new() }));
    }
    // It may have ended long ago, which this node never learns.
    if view.lacks_final
        && let Some((fail, _)) = super::relay::hindrance(&app, &view).await
    {
        return Err(fail);
    }
    let job = view.job;
    let Some(task) = options.task else {
        let all = move |client| Input::Revoke { client, job, delete: false };
        return revoke(&app, &view, JobState::Cancelled, all).await;
    };
    if view.role != view::Role::Replica {
        if view.counts.total == 1 {
            let all = move |client| Input::Revoke { client, job, delete: false };
            return revoke(&app, &view, JobState::Cancelled, all).await;
        }
        let (job, keepers) = (job.short(), app.names.of(&view.replicas).await);
        let why = format_args!("only a node that keeps job {job} cancels single tasks of it");
        let hint = format!("ask {}, or cancel the whole job", super::find::names(&keepers));
        return Err(fail(Code::Refused, why).hint(hint));
    }
    let tasks = Range::new(task, task.saturating_add(options.count.unwrap_or(1)));
    revoke(&app, &view, JobState::Active, move |client| Input::RevokeTasks { client, job, tasks })
        .await
}

/// `POST /v1/jobs/{id}/receipt`.
pub async fn receipt(
    State(app): State<SharedApp>,
    Path(id): Path<String>,
) -> Result<axum::http::StatusCode, Fail> {
    let job =
        id.parse().map_err(|e| fail(Code::BadId, format_args!("`{id}` is no job id: {e}")))?;
    app.keeper.on_reader(job, crate::store::ended::ReaderEvent::Receipt);
    Ok(axum::http::StatusCode::NO_CONTENT)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WantedQuery {
    by: filch_api::Wanter,
}

/// `POST /v1/jobs/{id}/wanted`.
pub async fn wanted(
    State(app): State<SharedApp>,
    Path(id): Path<String>,
    Query(WantedQuery { by }): Query<WantedQuery>,
) -> Result<axum::http::StatusCode, Fail> {
    let job =
        id.parse().map_err(|e| fail(Code::BadId, format_args!("`{id}` is no job id: {e}")))?;
    app.keeper.want(input::known_job(&app, job).await?.job, by);
    Ok(axum::http::StatusCode::NO_CONTENT)
}

/// `DELETE /v1/jobs/{id}`.
pub async fn delete(
    State(app): State<SharedApp>,
    Path(id): Path<String>,
) -> Result<Json<RevokeAnswer>, Fail> {
    let view = input::job(&app, &id).await?;
    let job = view.job;
    let input = move |client| Input::Revoke { client, job, delete: true };
    revoke(&app, &view, JobState::Deleted, input).await
}

/// Returns the members that keep a job which has not ended, and are away. Only a keeper is connected to all the others.
async fn keepers_away(app: &App, view: &JobView) -> Vec<NodeRef> {
    if view.state.is_over() || view.role != view::Role::Replica {
        return Vec::new();
    }
    let members = app.missing.members(app).await.unwrap_or_default().into_iter();
    let away = members.filter(|p| !p.alive && view.replicas.contains(&p.id));
    away.map(|p| NodeRef { id: p.id, name: p.name }).collect()
}

/// Passes a revocation to the core. `state` is the state of the job afterwards, if it is not over yet.
async fn revoke(
    app: &App,
    view: &JobView,
    state: JobState,
    input: impl FnOnce(ClientId) -> Input + Send + 'static,
) -> Result<Json<RevokeAnswer>, Fail> {
    let mut call = app.driver.call(input)?;
    match call.next().await? {
        Reply::Revoked(job) => {
            let now = app.driver.read(move |n| n.job(job).map(|j| j.state)).await.ok().flatten();
            let ended = now.filter(|now| now.is_over() && state != JobState::Deleted);
            let away = keepers_away(app, view).await;
            Ok(Json(RevokeAnswer { job, state: ended.unwrap_or(state), away }))
        }
        Reply::Refused(filch_core::ClientError::Unreachable) => {
            Err(super::keepers::out_of_reach(app, view.job).await)
        }
        Reply::Refused(e) => Err(Fail(of_client(&e))),
        other => {
            Err(Fail(internal(format_args!("an unexpected reply to a revocation: {other:?}"))))
        }
    }
}
