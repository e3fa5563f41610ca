//! Bytes that a client sends to the store or reads from it.

use std::io::{Read, Write};
use std::time::{Duration, Instant};

use axum::Json;
use axum::body::{Body, HttpBody};
use axum::extract::{Path, State};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use filch_api::{BlobFile, Code, Problem, StoredBlob, routes};
use filch_blobs::{BlobStore, ReadError, Take};
use filch_types::{BlobId, BlobRef};
use futures::StreamExt;
use serde::Deserialize;
use tempfile::NamedTempFile;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::files::{full_or, put_problem, room, temp_in};
use super::input::Query;
use super::problem::{Fail, fail, internal};
use super::{App, SharedApp, input};

/// Maximum size of a body that is received in memory.
const SMALL: usize = 1024 * 1024;
/// Number of bytes of a large body that are written at once. The room on the disk is then checked.
const BATCH: usize = 256 * 1024;
/// Size of the chunks in which a blob is sent.
const CHUNK: usize = 128 * 1024;

/// `PUT /v1/blobs`.
pub async fn put_blob(State(app): State<SharedApp>, body: Body) -> Result<Json<StoredBlob>, Fail> {
    // For a stream without a known end, finished jobs would go in vain.
    if let Some(len) = body.size_hint().exact().filter(|len| *len > SMALL as u64) {
        let store = app.store.clone();
        let lacks =
            store.space().is_some_and(|space| space.free < len.saturating_add(store.reserve()));
        if lacks {
            tokio::task::spawn_blocking(move || store.ask_for_room(len)).await.map_err(internal)?;
        }
    }
    let mut body = body.into_data_stream();
    let mut small: Vec<u8> = Vec::new();
    let broken = |e: axum::Error| fail(Code::BadRequest, e);
    while let Some(chunk) = body.next().await {
        small.extend_from_slice(&chunk.map_err(broken)?);
        if small.len() > SMALL {
            return put_large(&app, small, body).await;
        }
    }
    let store = app.store.clone();
    let put =
        tokio::task::spawn_blocking(move || store.put_bytes(&small)).await.map_err(internal)?;
    Ok(Json(put.map_err(|e| put_problem(&e, None))?.into()))
}

/// Writes a large body to a temporary file and moves that into the store. Needs no thread while the
/// client pauses.
async fn put_large(
    app: &App,
    first: Vec<u8>,
    mut body: axum::body::BodyDataStream,
) -> Result<Json<StoredBlob>, Fail> {
    let (store, dir) = (app.store.clone(), app.incoming.clone());
    let append = |mut file: NamedTempFile, bytes: Vec<u8>| {
        let (store, dir) = (store.clone(), dir.clone());
        tokio::task::spawn_blocking(move || {
            file.write_all(&bytes).map_err(|e| full_or(&e))?;
            room(&store, &dir)?;
            Ok::<_, Problem>(file)
        })
    };
    let file = temp_in(&dir).map_err(|e| Fail(full_or(&e)))?;
    let mut written = append(file, first);
    loop {
        let mut batch = Vec::with_capacity(BATCH);
        while batch.len() < BATCH
            && let Some(chunk) = body.next().await
        {
            batch.extend_from_slice(&chunk.map_err(|e| fail(Code::BadRequest, e))?);
        }
        let file = written.await.map_err(internal)??;
        if batch.is_empty() {
            let put = move || store.put_file(file.path(), Take::Move);
            let put = tokio::task::spawn_blocking(put).await.map_err(internal)?;
            return Ok(Json(put.map_err(|e| put_problem(&e, None))?.into()));
        }
        written = append(file, batch);
    }
}

/// Time for which a request for a blob waits until a result of its active job names it.
const RESULT_ON_ITS_WAY: Duration = Duration::from_secs(30);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BlobQuery {
    job: Option<String>,
}

/// `GET /v1/blobs/{id}`.
pub async fn get_blob(
    State(app): State<SharedApp>,
    Path(id): Path<String>,
    Query(options): Query<BlobQuery>,
) -> Result<Response, Fail> {
    if let Ok(blob) = id.parse() {
        probe(&app, blob).await?;
    }
    Ok(body(&app, here(&app, &id, options).await?))
}

/// Opens a blob if it is here, because an error behind the head of an answer can only end the connection. One that turns out to be damaged
/// is dropped, and can be fetched then.
pub async fn probe(app: &SharedApp, blob: BlobId) -> Result<(), Fail> {
    let store = app.store.clone();
    let opened = tokio::task::spawn_blocking(move || store.open_read(blob, 0).map(drop));
    match opened.await.map_err(internal)? {
        Err(e @ ReadError::Io { .. }) => Err(Fail(internal(e))),
        _ => Ok(()),
    }
}

/// `GET /v1/blobs/{id}/file`.
pub async fn blob_file(
    State(app): State<SharedApp>,
    Path(id): Path<String>,
    Query(options): Query<BlobQuery>,
) -> Result<Json<BlobFile>, Fail> {
    let BlobRef { id: blob, len } = here(&app, &id, options).await?;
    let store = app.store.clone();
    let found = tokio::task::spawn_blocking(move || store.file(blob)).await.map_err(internal)?;
    let path = found.map_err(|e| match e {
        ReadError::Missing(_) | ReadError::Damaged(_) => fail(Code::NoSuchBlob, e),
        e => Fail(internal(e)),
    })?;
    // A client can name no path that is not UTF-8, and reads the bytes instead.
    let path = path.and_then(|path| path.into_os_string().into_string().ok());
    Ok(Json(BlobFile { path, len }))
}

/// Returns the blob that a request names, once the blob is on this node.
async fn here(app: &SharedApp, id: &str, options: BlobQuery) -> Result<BlobRef, Fail> {
    let blob: BlobId =
        id.parse().map_err(|e| fail(Code::BadId, format_args!("`{id}` is no blob id: {e}")))?;
    let missing = || fail(Code::NoSuchBlob, blob);
    if let Some(job) = options.job.as_ref().and_then(|job| job.parse().ok()) {
        app.keeper.touch(job);
    }
    // Its length is not known yet, and does not matter for this.
    let _in_use = app.tools.reads(&[BlobRef { id: blob, len: 0 }]).await;
    if app.store.len(blob).is_none() {
        let Some(job) = options.job else { return Err(missing()) };
        bring(app, blob, &job).await?;
    }
    Ok(BlobRef { id: blob, len: app.store.len(blob).ok_or_else(missing)? })
}

/// Fetches the blob from the nodes that keep the job. Its length is in the results or inputs of the
/// job.
async fn bring(app: &SharedApp, blob: BlobId, job: &str) -> Result<(), Fail> {
    let look = async || {
        // A full node would wait in vain for the results that others have.
        if !app.driver.read(super::full::here).await? {
            return Ok::<_, Fail>((input::current_job(app, job).await?.0, false));
        }
        let mut events = app.events.watch();
        let view = input::watched_job(app, job).await?;
        Ok((input::with_manifest(app, view, &mut events).await?.0, true))
    };
    let (mut view, mut is_full) = look().await?;
    // Whoever asks may have seen the result on another node, a moment before it arrives here.
    let (until, mut pause) = (Instant::now() + RESULT_ON_ITS_WAY, Duration::from_millis(5));
    let len = loop {
        match length(app, &view, blob).await? {
            Some(len) => break len,
            // The result cannot come here, so a node that has it answers.
            None if is_full => {
                let keepers = app.names.of(&input::others(app, &view)).await;
                return Err(super::relay::no_room(app, &view, "another node").away(keepers));
            }
            None if view.state.is_over() || Instant::now() >= until => {
                return Err(fail(
                    Code::NoSuchBlob,
                    format_args!("{blob}: the job does not name it"),
                ));
            }
            None => tokio::time::sleep(pause).await,
        }
        pause = (pause * 2).min(input::LOOK);
        (view, is_full) = look().await?;
    };
    let from = input::others(app, &view);
    match app.fetcher.fetch(&[BlobRef { id: blob, len }], &from, &|_| ()).await {
        Ok(()) => Ok(()),
        Err(e) => {
            let is_keeper = view.role == filch_core::view::Role::Replica;
            let state = if is_keeper { "damaged or lost" } else { "not" };
            let what = format!("an output or input of job {} is {state} here", view.job.short());
            Err(input::not_fetched(app, what, &e).await)
        }
    }
}

/// Returns the length of a blob that the results of the job name.
async fn length(
    app: &SharedApp,
    view: &filch_core::view::JobView,
    blob: BlobId,
) -> Result<Option<u64>, Fail> {
    let job = view.job;
    let Some(manifest) = view.manifest.clone() else { return Ok(None) };
    use crate::transfer::closure::{item_lists, step_inputs};
    if let Some(found) = item_lists(&manifest).chain(step_inputs(&manifest)).find(|b| b.id == blob)
    {
        return Ok(Some(found.len));
    }
    let total = manifest.spec.total();
    let all = filch_types::ranges::Range::new(0, total);
    for span in crate::delivery::collect::spans(vec![all]) {
        let winners = app.driver.read(move |n| n.winners(job, span, usize::MAX)).await?;
        let result_batches = app.result_batches.clone();
        let found = tokio::task::spawn_blocking(move || {
            for w in winners {
                let Some(result_batch) =
                    result_batches.get(job, w.result_batch).map_err(internal)?
                else {
                    continue;
                };
                let mut blobs = result_batch.runs.iter().flat_map(|r| r.outcome.output().blobs());
                if let Some(found) = blobs.find(|b| b.id == blob) {
                    return Ok(Some(found.len));
                }
            }
            Ok::<_, Problem>(None)
        });
        if let Some(len) = found.await.map_err(internal)?? {
            return Ok(Some(len));
        }
    }
    Ok(None)
}

/// Returns the blob as a body of known length.
pub fn body(app: &SharedApp, blob: BlobRef) -> Response {
    let (to, from) = mpsc::channel::<Result<Bytes, std::io::Error>>(4);
    let store = app.store.clone();
    tokio::spawn(async move {
        if let Err(e) = pour(store, blob.id, 0, &to).await {
            let _ = to.send(Err(e)).await;
        }
    });
    let head = [
        (header::CONTENT_TYPE, routes::OCTETS.to_owned()),
        (header::CONTENT_LENGTH, blob.len.to_string()),
    ];
    (head, Body::from_stream(ReceiverStream::new(from))).into_response()
}

/// Sends the blob from byte `from` on. Needs no thread while the client pauses.
pub async fn pour(
    store: BlobStore,
    blob: BlobId,
    from: u64,
    to: &mpsc::Sender<Result<Bytes, std::io::Error>>,
) -> std::io::Result<()> {
    let mut reader = None;
    while let Ok(room) = to.reserve().await {
        let (store, open) = (store.clone(), reader.take());
        let read = tokio::task::spawn_blocking(move || {
            let open = open.map_or_else(|| store.open_read(blob, from), Ok);
            let mut open = open.map_err(|e: ReadError| std::io::Error::other(e))?;
            let mut chunk = vec![0; CHUNK];
            let n = open.read(&mut chunk)?;
            chunk.truncate(n);
            Ok::<_, std::io::Error>((open, chunk))
        });
        let (open, chunk) = read.await??;
        if chunk.is_empty() {
            break;
        }
        reader = Some(open);
        room.send(Ok(chunk.into()));
    }
    Ok(())
}
