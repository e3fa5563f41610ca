//! `GET /v1/jobs/{id}/tasks/{task}`.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::{Path, State};
use filch_api::{AttemptInfo, TaskDetail, TaskState, Used};
use filch_core::view::{JobView, Winner};
use filch_types::ranges::Range;
use filch_types::{JobId, Manifest, Outcome};
use futures::future::OptionFuture;

use super::problem::{Fail, internal};
use super::tasks::{Now, waited};
use super::{App, SharedApp, input};
use crate::clock::Clock;

/// Maximum number of values that are shown.
const VALUES: usize = 16;

pub async fn task(
    State(app): State<SharedApp>,
    Path((id, task)): Path<(String, u32)>,
) -> Result<Json<TaskDetail>, Fail> {
    let (view, manifest) = input::job_with_task(&app, &id, task).await?;
    let job = view.job;
    let one = Range::new(task, task + 1);
    let read = move |n: &filch_core::Node| {
        let running = n.leases(job).and_then(|l| {
            l.running.iter().find(|(r, _)| (r.lo..r.hi).contains(&task)).map(|(_, node)| *node)
        });
        (n.attempts(job, task), n.winners(job, one, 1).pop(), running)
    };
    let (ended, winner, lent) = app.driver.read(read).await?;
    let mut attempts = past(&app, &manifest, job, ended).await?;
    let over = winner.is_some() || view.state.is_over();
    let running = Now::look(&app, job, over).await.find(task, lent.filter(|_| !over));
    let state = state(&view, winner.as_ref(), running.is_some());
    if let Some((attempt, node, started_ms)) = running {
        let elapsed = Clock.wall_ms().saturating_sub(started_ms);
        attempts.push(AttemptInfo {
            attempt,
            state: TaskState::Running,
            ended: "running".into(),
            node: Some(app.names.one(node).await),
            wall_us: (started_ms > 0).then(|| elapsed.saturating_mul(1000)),
            waited_ms: waited(&manifest, started_ms),
            used: Used::default(),
        });
    }
    let values = values(&app, &manifest, task).await;
    Ok(Json(TaskDetail { task, state, values, attempts }))
}

fn state(view: &JobView, winner: Option<&Winner>, runs: bool) -> TaskState {
    match winner {
        Some(w) if w.success => TaskState::Succeeded,
        Some(_) => TaskState::Failed,
        None if view.state.is_over() => TaskState::Cancelled,
        None if runs => TaskState::Running,
        None => TaskState::Waiting,
    }
}

/// Describes the attempts that ended.
async fn past(
    app: &App,
    manifest: &Manifest,
    job: JobId,
    ended: BTreeMap<u64, Option<Winner>>,
) -> Result<Vec<AttemptInfo>, Fail> {
    let result_batches = app.result_batches.clone();
    let read = tokio::task::spawn_blocking(move || {
        let describe = |(attempt, result): (u64, Option<Winner>)| {
            let lost =
                (attempt, TaskState::Cancelled, "lost with its machine".to_owned(), None, None);
            let Some(w) = result else { return lost };
            let Ok(Some(result_batch)) = result_batches.get(job, w.result_batch) else {
                return lost;
            };
            let run = result_batch.of(&w).find(|run| run.attempt == attempt);
            let (state, ended) = match run.as_ref().map(|run| &run.outcome) {
                Some(Outcome::Failed(cause, _)) => (TaskState::Failed, cause.to_string()),
                _ => (TaskState::Succeeded, "succeeded".to_owned()),
            };
            (attempt, state, ended, Some(result_batch.by), run.map(|run| run.used))
        };
        ended.into_iter().map(describe).collect::<Vec<_>>()
    });
    let mut out = Vec::new();
    for (attempt, state, ended, node, used) in read.await.map_err(internal)? {
        let node = OptionFuture::from(node.map(|id| app.names.one(id))).await;
        let wall_us = used.map(|used| used.wall_us);
        let waited_ms = used.and_then(|used| waited(manifest, used.started_ms));
        let used = used.as_ref().map(Used::from).unwrap_or_default();
        let attempt = Some(attempt);
        out.push(AttemptInfo { attempt, state, ended, node, wall_us, waited_ms, used });
    }
    Ok(out)
}

/// Returns the values of a task, if its list is on this node.
async fn values(app: &App, manifest: &Manifest, task: u32) -> Vec<String> {
    let Some((_, step, number)) = manifest.spec.locate(task) else { return Vec::new() };
    let (lists, tasks) = (app.lists.clone(), step.tasks.clone());
    let read = tokio::task::spawn_blocking(move || lists.values(&tasks, number));
    let mut values = read.await.ok().flatten().unwrap_or_default();
    values.truncate(VALUES);
    values
}
