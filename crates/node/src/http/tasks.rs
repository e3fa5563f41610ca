//! `GET /v1/jobs/{id}/tasks`: the state of every task, with neighbouring tasks in the same state in
//! one row.

use std::collections::BTreeSet;

use axum::Json;
use axum::extract::{Path, State};
use filch_api::{TaskPage, TaskRow, TaskState, Used, routes};
use filch_core::view::{Leases, Winner};
use filch_types::activity::Activity;
use filch_types::look::Question;
use filch_types::ranges::{Range, RangeMap, RangeSet};
use filch_types::{JobId, Manifest, NodeId, Outcome, Usage};
use futures::future::OptionFuture;
use serde::Deserialize;

use super::input::Query;
use super::problem::{Fail, internal};
use super::results::due::{by_step, place};
use super::{SharedApp, input};
use crate::clock::Clock;
use crate::delivery::collect;

/// Default number of rows of a page.
const ROWS: u32 = 1000;
/// Number of tasks of a job up to which each one that took long has a row of its own.
const ONE_BY_ONE: u32 = 1000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TasksQuery {
    state: Option<TaskState>,
    from: Option<u32>,
    limit: Option<u32>,
}

/// `GET /v1/jobs/{id}/tasks`.
pub async fn tasks(
    State(app): State<SharedApp>,
    Path(id): Path<String>,
    Query(options): Query<TasksQuery>,
) -> Result<Json<TaskPage>, Fail> {
    let input::CaughtUp { view, manifest, .. } = input::caught_up_job(&app, &id).await?;
    let limit = options.limit.unwrap_or(ROWS).clamp(1, routes::MAX_PAGE) as usize;
    let total = manifest.spec.total();
    let now = Now::look(&app, view.job, view.state.is_over()).await;
    let mut rows: Vec<TaskRow> = Vec::new();
    let mut at = options.from.unwrap_or(0).min(total);
    while at < total && rows.len() < limit {
        let span = Range::new(at, at.saturating_add(collect::SPAN).min(total));
        let part = look(&app, view.job, &manifest, span, &now).await?;
        at = span.hi;
        for row in part.into_iter().filter(|r| options.state.is_none_or(|s| s == r.state)) {
            if rows.len() == limit {
                at = row.task;
                break;
            }
            rows.push(row);
        }
    }
    Ok(Json(TaskPage { tasks: rows, next: (at < total).then_some(at) }))
}

/// Tasks of a job that run now.
#[derive(Default)]
pub struct Now {
    /// True if the job is over, so that nothing runs.
    over: bool,
    running: Vec<(Range, Standing)>,
    /// Nodes that said what they run. For others, what they said to the steward counts.
    asked: BTreeSet<NodeId>,
}

impl Now {
    pub async fn look(app: &SharedApp, job: JobId, over: bool) -> Self {
        if over {
            return Self { over, ..Self::default() };
        }
        let me = app.net.id();
        let one = |task: u32| Range::new(task, task.saturating_add(1));
        let here = app.exec.running().into_iter().filter(|r| r.job == job).map(|r| {
            let elapsed = u64::try_from(r.elapsed.as_millis()).unwrap_or(0);
            let started_ms = Clock.wall_ms().saturating_sub(elapsed);
            (one(r.index), (TaskState::Running, Some(r.attempt), Some(me), started_ms))
        });
        let mut now = Self { over, running: here.collect(), asked: BTreeSet::from([me]) };
        // No stretches of time that have ended, only what runs.
        let question = Question::Activity(u64::MAX);
        for (node, activity) in app.live.ask_others::<Activity>(&question).await {
            let begun = |from| Clock.wall_ms().saturating_sub(activity.now_ms.saturating_sub(from));
            let there = activity
                .running
                .iter()
                .filter(|r| r.job == job)
                .map(|r| (one(r.task), (TaskState::Running, None, Some(node), begun(r.from))));
            now.running.extend(there);
            now.asked.insert(node);
        }
        now
    }

    /// Returns the attempt at a task, if it runs, its node, and its start if that is known or 0. `lent` is
    /// the node that runs it as far as the steward knows.
    pub fn find(&self, task: u32, lent: Option<NodeId>) -> Option<(Option<u64>, NodeId, u64)> {
        let one = self.running.iter().find(|(r, _)| (r.lo..r.hi).contains(&task));
        match one {
            Some((_, (_, attempt, node, started_ms))) => Some((*attempt, (*node)?, *started_ms)),
            None => Some((None, lent.filter(|node| !self.asked.contains(node))?, 0)),
        }
    }
}

/// Attempts that failed or were lost, by task.
type Tried = RangeMap<BTreeSet<u64>>;

/// Splits tasks by number of tries. Returns, for each part, which try `attempt` was and how many there
/// were.
fn by_tries(tasks: Range, attempt: u64, tried: &Tried) -> Vec<(Range, u32, u32)> {
    let (mut out, mut at) = (Vec::new(), tasks.lo);
    for (same, attempts) in tried.overlapping(tasks) {
        out.extend((same.lo > at).then(|| (Range::new(at, same.lo), 1, 1)));
        let before = attempts.range(..attempt).count() as u32;
        let all = attempts.len() as u32 + u32::from(!attempts.contains(&attempt));
        out.push((same, before + 1, all));
        at = same.hi;
    }
    out.extend((tasks.hi > at).then(|| (Range::new(at, tasks.hi), 1, 1)));
    out
}

async fn look(
    app: &SharedApp,
    job: JobId,
    manifest: &std::sync::Arc<Manifest>,
    span: Range,
    now: &Now,
) -> Result<Vec<TaskRow>, Fail> {
    let (winners, tried, leases) = app
        .driver
        .read(move |n| (n.winners(job, span, usize::MAX), n.tried(job, span), n.leases(job)))
        .await?;
    let mut rows = ended(app, job, manifest, &winners, &tried).await?;
    let known: RangeSet = winners.iter().map(|w| w.tasks).collect();
    for gap in known.gaps(span) {
        rows.extend(not_ended(app, manifest, gap, leases.as_ref(), &tried, now).await);
    }
    rows.sort_by_key(|r| r.task);
    Ok(merge(rows, manifest.spec.total() > ONE_BY_ONE))
}

async fn ended(
    app: &SharedApp,
    job: JobId,
    manifest: &Manifest,
    winners: &[Winner],
    tried: &Tried,
) -> Result<Vec<TaskRow>, Fail> {
    let (result_batches, list) = (app.result_batches.clone(), winners.to_vec());
    let read = tokio::task::spawn_blocking(move || {
        let mut out = Vec::new();
        for w in list {
            let Some(result_batch) =
                result_batches.get(job, w.result_batch).map_err(|e| Fail(internal(e)))?
            else {
                continue;
            };
            for mut run in result_batch.of(&w) {
                let cause = match &run.outcome {
                    Outcome::Success(_) => None,
                    Outcome::Failed(cause, _) => Some(cause.clone()),
                };
                // The rows do not show the output.
                run.outcome = Outcome::Success(filch_types::TaskOutput::default());
                out.push((result_batch.by, run, cause));
            }
        }
        Ok::<_, Fail>(out)
    });
    let mut rows = Vec::new();
    for (by, run, cause) in read.await.map_err(internal)?? {
        // The node that gives a task up has not run it.
        let node =
            Some(app.names.one(by).await).filter(|_| cause != Some(filch_types::Cause::NodeLost));
        for piece in by_step(manifest, run) {
            for (tasks, nth, tries) in by_tries(piece.range(), piece.attempt, tried) {
                let (step, number) = place(manifest, tasks.lo);
                let used = piece.used.share(tasks.len(), piece.count);
                rows.push(TaskRow {
                    task: tasks.lo,
                    count: tasks.len(),
                    step,
                    number,
                    state: if cause.is_some() { TaskState::Failed } else { TaskState::Succeeded },
                    attempt: Some(piece.attempt),
                    nth,
                    tries,
                    cause: cause.clone(),
                    wall_us: used.wall_us,
                    waited_ms: waited(manifest, used.started_ms),
                    used: (&used).into(),
                    node: node.clone(),
                });
            }
        }
    }
    Ok(rows)
}

/// Returns the milliseconds from the submit of a job to the start of a task.
pub fn waited(manifest: &Manifest, started_ms: u64) -> Option<u64> {
    (started_ms > 0).then(|| started_ms.saturating_sub(manifest.created_ms))
}

/// State of a task without a result, its attempt, its node, and its start if that is known or 0.
type Standing = (TaskState, Option<u64>, Option<NodeId>, u64);

async fn not_ended(
    app: &SharedApp,
    manifest: &Manifest,
    gap: Range,
    leases: Option<&Leases>,
    tried: &Tried,
    now: &Now,
) -> Vec<TaskRow> {
    let mut pieces: Vec<(Range, Standing)> = Vec::new();
    let mut left = RangeSet::from_range(gap);
    let mut take = |range: Range, standing: Standing| {
        for part in left.overlapping(range).collect::<Vec<_>>() {
            pieces.push((part, standing));
            left.remove(part);
        }
    };
    if now.over {
        take(gap, (TaskState::Cancelled, None, None, 0));
    }
    for (range, standing) in &now.running {
        take(*range, *standing);
    }
    let unasked = |(_, node): &&(Range, NodeId)| !now.asked.contains(node);
    for (range, node) in leases.iter().flat_map(|l| &l.running).filter(unasked) {
        take(*range, (TaskState::Running, None, Some(*node), 0));
    }
    take(gap, (TaskState::Waiting, None, None, 0));
    let mut rows = Vec::new();
    for (range, (state, attempt, node, started_ms)) in pieces {
        let node = OptionFuture::from(node.map(|id| app.names.one(id))).await;
        // A running attempt is later than all that have ended.
        for (tasks, nth, tries) in by_tries(range, u64::MAX, tried) {
            let runs = state == TaskState::Running;
            let (nth, tries) = if runs { (nth, tries) } else { (0, tries - 1) };
            for (.., part) in manifest.spec.by_step(tasks) {
                let (step, number) = place(manifest, part.lo);
                rows.push(TaskRow {
                    task: part.lo,
                    count: part.len(),
                    step,
                    number,
                    state,
                    attempt,
                    nth,
                    tries,
                    cause: None,
                    wall_us: 0,
                    waited_ms: waited(manifest, started_ms),
                    used: Used { started_ms, ..Used::default() },
                    node: node.clone(),
                });
            }
        }
    }
    rows
}

fn usage(row: &TaskRow) -> Usage {
    Usage {
        wall_us: row.wall_us,
        started_ms: row.used.started_ms,
        cpu_us: row.used.cpu_us,
        memory_kib: row.used.memory / 1024,
        read: row.used.read,
        written: row.used.written,
    }
}

/// Returns whether one row can tell what the tasks of both used: similar amounts, or, of running
/// tasks, the same start.
fn alike(a: &TaskRow, b: &TaskRow, many: bool) -> bool {
    match a.state {
        TaskState::Running => a.used.started_ms == b.used.started_ms,
        _ if many => usage(a).is_near(a.count, &usage(b), b.count),
        _ => usage(a).is_like(a.count, &usage(b), b.count),
    }
}

/// Combines neighbouring rows that differ only in their tasks.
fn merge(rows: Vec<TaskRow>, many: bool) -> Vec<TaskRow> {
    let mut out: Vec<TaskRow> = Vec::new();
    for row in rows {
        match out.last_mut() {
            Some(last)
                if last.task + last.count == row.task
                    && (last.step, last.state, &last.cause)
                        == (row.step, row.state, &row.cause)
                    && (last.attempt, last.nth, last.tries, &last.node)
                        == (row.attempt, row.nth, row.tries, &row.node)
                    && alike(last, &row, many) =>
            {
                last.count += row.count;
                let mut sum = usage(last);
                sum.add(&usage(&row));
                last.wall_us = sum.wall_us;
                last.waited_ms = last.waited_ms.min(row.waited_ms);
                last.used = (&sum).into();
            }
            _ => out.push(row),
        }
    }
    out
}
