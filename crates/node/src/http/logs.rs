//! `GET /v1/jobs/{id}/logs/{task}`.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use filch_api::{Code, JobState, routes};
use filch_core::view::JobView;
use filch_types::look::{Look, Seen};
use filch_types::ranges::Range;
use filch_types::{BlobRef, Content, Manifest};
use serde::Deserialize;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;

use super::input::Query;
use super::problem::{Fail, fail, internal};
use super::{SharedApp, blobs, input, tallies};
use crate::tasks::live_output::QuestionStream;

/// Time between two requests for the output of a running attempt.
const LOOK: Duration = Duration::from_millis(200);
/// Time between two questions to other nodes whether a job is still there.
const ASK: Duration = Duration::from_secs(5);
/// Time between two checks for the result of an attempt that has ended.
const SOON: Duration = Duration::from_millis(20);
/// Time limit for the result of an attempt that has ended to be known here.
const RESULT: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LogsQuery {
    stream: Option<Which>,
    #[serde(default)]
    follow: bool,
}

#[derive(Deserialize, Clone, Copy, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
enum Which {
    Stdout,
    Stderr,
}

/// Output stream of a task that a client asked for.
struct WantedLog {
    view: JobView,
    manifest: Arc<Manifest>,
    task: u32,
    stderr: bool,
}

pub async fn logs(
    State(app): State<SharedApp>,
    Path((id, task)): Path<(String, u32)>,
    Query(options): Query<LogsQuery>,
) -> Result<Response, Fail> {
    let (view, manifest) = input::job_with_task(&app, &id, task).await?;
    let stderr = options.stream == Some(Which::Stderr);
    let (job, steward) = (view.job, view.steward);
    let wanted = WantedLog { view, manifest, task, stderr };
    if let Some((attempt, kept)) = wanted.kept(&app).await? {
        return wanted.whole(&app, attempt, kept).await;
    }
    let look = Look { job, task, stderr, attempt: None, from: 0 };
    let cancelled = wanted.view.state == JobState::Cancelled;
    let mut found = app.live.find(look, steward).await;
    if cancelled && !matches!(found, Ok((_, Seen::Output { .. }))) {
        found = app.live.find_stopped(look).await.map_or(found, Ok);
    }
    match found {
        Ok((place, seen @ Seen::Output { attempt, written, .. })) => {
            let (to, from) = mpsc::channel::<Result<Bytes, std::io::Error>>(4);
            let follow = Follow {
                look: Look { attempt: Some(attempt), ..look },
                place,
                wanted,
                until: (!options.follow || cancelled).then_some(written),
                asked: None,
            };
            tokio::spawn(async move { follow.run(&app, seen, &to).await });
            let head = [
                (header::CONTENT_TYPE.as_str(), routes::OCTETS.to_owned()),
                (if cancelled { routes::RESULT } else { routes::ATTEMPT }, attempt.to_string()),
            ];
            Ok((head, Body::from_stream(ReceiverStream::new(from))).into_response())
        }
        Ok(_) => match wanted.kept(&app).await? {
            // The attempt ended in the meantime.
            Some((attempt, kept)) => wanted.whole(&app, attempt, kept).await,
            None if cancelled => {
                let detail = format_args!("task {task}, and nothing that it printed was kept");
                Err(fail(Code::Cancelled, detail).hint("`filch retry JOB` runs it again"))
            }
            None if app.driver.read(move |n| n.is_skipped(job, task)).await? => {
                let detail = format_args!("task {task} waited for one that failed");
                Err(fail(Code::Cancelled, detail).hint("`filch retry JOB` runs both"))
            }
            None => {
                Err(fail(Code::NotStarted, format_args!("task {task}")).hint("ask again later"))
            }
        },
        Err(node) => {
            let node = app.names.one(node).await;
            let who = if node.name.is_empty() { node.id.short() } else { node.name.clone() };
            let detail = format_args!("the task was given to {who}, which this node cannot reach");
            Err(fail(Code::RunsElsewhere, detail)
                .hint("run the command on that node")
                .away(vec![node]))
        }
    }
}

impl WantedLog {
    /// Returns the number of the winning attempt and its output, if the task has a result.
    async fn kept(&self, app: &SharedApp) -> Result<Option<(u64, Content)>, Fail> {
        let (job, stderr) = (self.view.job, self.stderr);
        let one = Range::new(self.task, self.task.saturating_add(1));
        let m = self.manifest.clone();
        let read = app.driver.read(move |n| tallies::shown(n, job, &m, n.winners(job, one, 1)));
        let (mut winners, tallies) = read.await?;
        let Some(w) = winners.pop() else { return Ok(None) };
        let result_batches = app.result_batches.clone();
        let read = tokio::task::spawn_blocking(move || {
            let result_batch = result_batches.get(job, w.result_batch)?;
            let mut run = result_batch.and_then(|p| p.of(&w).next());
            run.iter_mut().for_each(|run| tallies::put(run, &w, &tallies));
            Ok::<_, filch_ledger::LedgerError>(run)
        });
        let run = read.await.map_err(internal)?.map_err(internal)?;
        Ok(run.map(|run| {
            let output = run.outcome.output();
            let stream = if stderr { &output.stderr } else { &output.stdout };
            (w.attempt, stream.kept.clone())
        }))
    }

    async fn whole(&self, app: &SharedApp, attempt: u64, kept: Content) -> Result<Response, Fail> {
        let of = [(routes::RESULT, attempt.to_string())];
        if let Content::Blob(blob) = kept
            && blob.len > filch_blobs::SMALL_MAX
        {
            blobs::probe(app, blob.id).await?;
            self.fetch(app, blob).await?;
            return Ok((of, blobs::body(app, blob)).into_response());
        }
        let kept = self.small(app, kept).await?;
        Ok((of, [(header::CONTENT_TYPE, routes::OCTETS)], kept).into_response())
    }

    async fn fetch(&self, app: &SharedApp, blob: BlobRef) -> Result<(), Fail> {
        let from = input::others(app, &self.view);
        let _in_use = app.tools.reads(&[blob]).await;
        match app.fetcher.fetch(&[blob], &from, &|_| ()).await {
            Ok(()) => Ok(()),
            Err(e) => Err(input::not_fetched(app, "the output", &e).await),
        }
    }

    /// Returns the whole of a short output, fetched from a node that has it if necessary.
    async fn small(&self, app: &SharedApp, content: Content) -> Result<Bytes, Fail> {
        let blob = match content {
            Content::Inline(bytes) => return Ok(bytes.into()),
            Content::Blob(blob) => blob,
        };
        let mut tries = 0;
        loop {
            self.fetch(app, blob).await?;
            // Read before the answer begins: a damaged blob is removed from the store and fetched
            // once more.
            let store = app.store.clone();
            match tokio::task::spawn_blocking(move || store.read(blob.id, blob.len))
                .await
                .map_err(internal)?
            {
                Ok(bytes) => return Ok(bytes.into()),
                Err(e) if tries > 0 => return Err(gone(&e)),
                Err(_) => tries += 1,
            }
        }
    }

    /// Sends what follows the first `from` bytes.
    async fn rest(
        &self,
        app: &SharedApp,
        content: Content,
        from: u64,
        to: &To,
    ) -> Result<(), Fail> {
        let blob = match content {
            Content::Blob(blob) if blob.len > from => blob,
            Content::Blob(..) => return Ok(()),
            Content::Inline(bytes) => {
                let at = usize::try_from(from).unwrap_or(usize::MAX).min(bytes.len());
                let _ = to.send(Ok(Bytes::from(bytes).slice(at..))).await;
                return Ok(());
            }
        };
        self.fetch(app, blob).await?;
        blobs::pour(app.store.clone(), blob.id, from, to).await.map_err(|e| gone(&e))
    }
}

fn gone(why: &dyn std::fmt::Display) -> Fail {
    fail(Code::NoSuchBlob, why)
}

/// Channel to the client that reads the output.
type To = mpsc::Sender<Result<Bytes, std::io::Error>>;

/// Attempt whose output is sent to a client while it runs.
struct Follow {
    wanted: WantedLog,
    place: QuestionStream,
    look: Look,
    /// Number of bytes after which the answer ends; `None` to go on until the attempt ends.
    until: Option<u64>,
    /// Time at which other nodes were asked whether the job is still there.
    asked: Option<Instant>,
}

/// State of an attempt whose node does not send its output any more.
enum AttemptState {
    /// The attempt ended. This is all of its output.
    Ended(Content),
    /// The attempt still runs. Its node stops sending to a slow reader, which then asks again.
    Runs(QuestionStream, Seen),
    /// The rest of the output cannot be had: the task is tried again, another attempt won, or the
    /// result takes too long.
    Lost,
}

impl Follow {
    async fn run(mut self, app: &SharedApp, mut seen: Seen, to: &To) {
        loop {
            match seen {
                Seen::Output { mut bytes, .. } if !bytes.is_empty() => {
                    if let Some(until) = self.until {
                        let left = usize::try_from(until.saturating_sub(self.look.from));
                        bytes.truncate(left.unwrap_or(usize::MAX));
                    }
                    self.look.from = self.look.from.saturating_add(bytes.len() as u64);
                    let done = self.until.is_some_and(|until| self.look.from >= until);
                    if to.send(Ok(bytes.into())).await.is_err() || done {
                        return;
                    }
                }
                Seen::Output { .. } if self.until.is_none() => {
                    tokio::select! {
                        () = tokio::time::sleep(LOOK) => {}
                        () = to.closed() => return,
                        () = app.ending.cancelled() => return,
                    }
                    if self.is_deleted(app).await {
                        return;
                    }
                }
                Seen::Output { .. } => return,
                Seen::At(_) | Seen::Not | Seen::Files { .. } => match self.next(app).await {
                    AttemptState::Ended(all) => {
                        let rest = self.wanted.rest(app, all, self.look.from, to).await;
                        if rest.is_err() {
                            let _ = to.send(Err(unseen())).await;
                        }
                        return;
                    }
                    AttemptState::Runs(place, again) => {
                        (self.place, seen) = (place, again);
                        continue;
                    }
                    AttemptState::Lost => {
                        let _ = to.send(Err(unseen())).await;
                        return;
                    }
                },
            }
            seen = self.place.ask(&app.live, self.look).await;
        }
    }

    /// Returns true if the job was deleted. Asks others only if this node does not know the job.
    async fn is_deleted(&mut self, app: &SharedApp) -> bool {
        let job = self.look.job;
        let knows = app.driver.read(move |n| n.standing(job).is_some()).await.unwrap_or(true);
        if knows || self.asked.is_some_and(|at| at.elapsed() < ASK) {
            return false;
        }
        self.asked = Some(Instant::now());
        let found = input::job(app, &job.to_string()).await;
        found.is_err_and(|Fail(problem)| problem.code == Code::JobDeleted)
    }

    async fn next(&mut self, app: &SharedApp) -> AttemptState {
        let limit = Instant::now() + RESULT;
        let any = Look { attempt: None, ..self.look };
        let job = self.look.job;
        while Instant::now() < limit {
            match self.wanted.kept(app).await {
                Ok(Some((attempt, kept))) if self.look.attempt == Some(attempt) => {
                    return AttemptState::Ended(kept);
                }
                Ok(None) => {}
                Ok(Some(_)) | Err(_) => return AttemptState::Lost,
            }
            let standing = app.driver.read(move |n| n.standing(job)).await.ok().flatten();
            if standing.is_some_and(|(_, state)| state == JobState::Cancelled) {
                // All that the attempt had written was sent.
                return AttemptState::Ended(Content::Inline(Vec::new()));
            }
            match app.live.find(any, self.wanted.view.steward).await {
                Ok((place, seen @ Seen::Output { attempt, .. })) => {
                    return if self.look.attempt == Some(attempt) {
                        AttemptState::Runs(place, seen)
                    } else {
                        AttemptState::Lost
                    };
                }
                _ => tokio::time::sleep(SOON).await,
            }
        }
        AttemptState::Lost
    }
}

fn unseen() -> std::io::Error {
    std::io::Error::other("the attempt ended before all of its output was sent")
}
