//! Turns the results of a job into news about its calls.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use filch_api::{Code, Data, JobState, Problem, TaskResult, TaskState};
use filch_types::{BlobRef, JobId};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::{Ending, News};
use crate::streams::{Following, Streams};
use crate::updates::is_deleted;
use crate::{Client, ClientError, Follow, Stage, Update};

/// Longest time for which a job is followed after its last result.
const LINGER: Duration = Duration::from_millis(10);
/// Size in bytes from which on a result is read from the node's own file if possible.
const LONG_VALUE: u64 = 1024 * 1024;
/// Maximum size in bytes of one result, and of what a call has printed.
const MAX_VALUE: usize = 8 * 1024 * 1024 * 1024;

/// Follows a task that another program called. Reports its end as that of the call `id`.
pub async fn follow_task(
    streams: Streams,
    job: JobId,
    task: u32,
    id: u64,
    news: mpsc::Sender<News>,
) {
    let how = Follow { task: Some(task), ..how() };
    let open = streams.open(job, &how, Instant::now()).await;
    let updates = open.map(|open| Following::begin(&streams, how, open));
    follow(streams.client(), updates, BTreeMap::from([(task, id)]), (false, &|_| false), &news)
        .await;
}

pub(super) fn how() -> Follow {
    Follow { follow: true, stage: Stage::Visible, ..Follow::default() }
}

/// Reports the results of a job until it has ended, with what its tasks wrote if `printed` is true.
pub(super) async fn follow(
    client: &Client,
    updates: Result<Following, ClientError>,
    mut open: BTreeMap<u32, u64>,
    (printed, leaves): (bool, &(dyn Fn(u64) -> bool + Send + Sync)),
    news: &mpsc::Sender<News>,
) {
    let end = async {
        let mut updates = updates?;
        let (first, mut has_left) = (updates.job(), false);
        let mut job = first;
        while !open.is_empty() {
            match updates.next().await? {
                Some(Update::Result(result)) => {
                    let tasks = result.task..result.task.saturating_add(result.count);
                    for task in tasks {
                        let Some(id) = open.remove(&task) else { continue };
                        let ending = async {
                            if printed {
                                report_printed(client, (job, id), &result, news).await?;
                            }
                            ending(client, job, &result, || leaves(id)).await
                        };
                        let ending = ending.await.unwrap_or_else(|e| without_answer(&e));
                        if matches!(ending, Ending::Left(..)) && !has_left {
                            has_left = true;
                            // An older node does not know this request.
                            let _ = client.want(job, filch_api::Wanter::Program).await;
                        }
                        if news.send(News::Done { id, ending }).await.is_err() {
                            return Ok(());
                        }
                    }
                }
                // It was sent again to a node that had lost it, which has dropped it.
                Some(Update::End { state: JobState::Deleted, .. }) | None
                    if updates.job() != first =>
                {
                    let why = "the node has lost the call and its arguments; make it again";
                    return Err(Problem::new(Code::InputGone).detail(why).into());
                }
                // Nobody knows any more whether they have run.
                Some(Update::End { state: JobState::Deleted, .. }) | None => {
                    return Err(Problem::new(Code::JobDeleted).into());
                }
                Some(Update::End { .. }) => break,
                Some(_) if updates.job() != job => {
                    job = updates.job();
                    let calls = open.iter().map(|(task, id)| (*task, *id)).collect();
                    let _ = news.send(News::Sent { job, calls }).await;
                }
                Some(_) => {}
            }
        }
        // The end follows at once, mostly, and then the connection serves the next job.
        let rest = async { while let Ok(Some(_)) = updates.next().await {} };
        let _ = tokio::time::timeout(LINGER, rest).await;
        Ok::<(), ClientError>(())
    };
    let end = end.await.err();
    for id in open.into_values() {
        let ending = end.as_ref().map_or(Ending::Cancelled, without_answer);
        let _ = news.send(News::Done { id, ending }).await;
    }
}

fn without_answer(why: &ClientError) -> Ending {
    if is_deleted(why) { Ending::Deleted(why.to_string()) } else { Ending::Lost(why_lost(why)) }
}

/// Returns the words for an error that ends calls. They begin with "no such job" only if no node may know it.
pub(super) fn why_lost(e: &ClientError) -> String {
    match e.hint().filter(|_| !e.away().is_empty()) {
        Some(hint) => format!("machines are away: {e}; {hint}"),
        None => e.to_string(),
    }
}

/// Returns a result that has stayed on the node, as [`Ending::Value`] or [`Ending::File`].
///
/// # Errors
/// The node cannot be reached, or no node has the result any more.
pub async fn value_left(client: &Client, job: JobId, blob: BlobRef) -> Result<Ending, ClientError> {
    let BlobRef { id, len } = blob;
    if len >= LONG_VALUE
        && let Some(path) = client.blob_file(id, Some(job)).await?.path.map(PathBuf::from)
        // The node may be in a container with other files.
        && std::fs::File::open(&path).is_ok()
    {
        return Ok(Ending::File(path));
    }
    client.data_bytes(&Data::Blob { id, len }, job, MAX_VALUE).await.map(Ending::Value)
}

async fn ending(
    client: &Client,
    job: JobId,
    result: &TaskResult,
    leaves: impl Fn() -> bool,
) -> Result<Ending, ClientError> {
    if let (TaskState::Succeeded, &Data::Blob { id, len }) = (result.state, &result.value) {
        let blob = BlobRef { id, len };
        return if leaves() {
            Ok(Ending::Left(job, blob))
        } else {
            value_left(client, job, blob).await
        };
    }
    let value = client.data_bytes(&result.value, job, MAX_VALUE).await?;
    Ok(match (&result.state, &result.cause) {
        (TaskState::Succeeded, _) => Ending::Value(value),
        (_, Some(cause)) => {
            let stderr = client.data_bytes(&result.stderr.kept, job, MAX_VALUE).await?;
            Ending::Failed(cause.clone(), value, String::from_utf8_lossy(&stderr).into_owned())
        }
        _ => Ending::Cancelled,
    })
}

/// Reports what a call wrote to stdout and to stderr, unless that is nothing.
async fn report_printed(
    client: &Client,
    (job, id): (JobId, u64),
    result: &TaskResult,
    news: &mpsc::Sender<News>,
) -> Result<(), ClientError> {
    let (stdout, stderr) = (&result.stdout.kept, &result.stderr.kept);
    if [stdout, stderr] != [&Data::default(); 2] {
        let stdout = client.data_bytes(stdout, job, MAX_VALUE).await?;
        let stderr = client.data_bytes(stderr, job, MAX_VALUE).await?;
        let _ = news.send(News::Printed { id, stdout, stderr }).await;
    }
    Ok(())
}
