//! Files and bytes that go into the store or come out of it.

use std::collections::HashSet;
use std::fs::File;
use std::io::{Read, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path as FsPath, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use filch_api::{
    BlobFile, Code, DirectoriesRequest, FileLine, FilePart, FilesRequest, IngestedFile, Problem,
    SeenDirectory, StoredBlob, routes,
};
use filch_blobs::{BlobStore, PutError, ReadError, Take};
use filch_exec::tree::{self, TreeError};
use filch_types::{BlobId, BlobRef, Mode, text};
use futures::StreamExt;
use serde::Deserialize;
use tempfile::NamedTempFile;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::input::Query;
use super::ndjson;
use super::problem::{Fail, disk_full, fail, internal};
use super::{App, SharedApp, input};
use crate::delivery::is_temporary;

/// Maximum size of a body that is received in memory.
const SMALL: usize = 1024 * 1024;
/// Number of bytes of a large body that are written at once. The room on the disk is then checked.
const BATCH: usize = 256 * 1024;
/// Size of the chunks in which a blob is sent.
const CHUNK: usize = 128 * 1024;
/// Maximum number of files that are read at the same time. More would only make a disk seek.
const READERS: usize = 2;
/// Number of turns in which they read the files of a request, if it has more.
const TURNS: usize = 64;

pub fn put_problem(e: &PutError, path: Option<&str>) -> Problem {
    if e.is_full() {
        return disk_full(&e.to_string());
    }
    let what = path.map_or_else(|| e.to_string(), |p| format!("{p}: {e}"));
    match e {
        PutError::NotAFile { .. } | PutError::Changed { .. } | PutError::Io { .. }
            if path.is_some() =>
        {
            Problem::new(Code::FileUnreadable).detail(e)
        }
        PutError::TooLarge { .. } | PutError::TooLong { .. } => {
            Problem::new(Code::TooLarge).detail(what)
        }
        _ => internal(what),
    }
}

/// Reads one file into the store, or a directory as one packed blob. Blocks.
fn ingest(
    store: &BlobStore,
    incoming: &FsPath,
    index: u32,
    path: &str,
    (take, without): (Take, &Without),
) -> Result<IngestedFile, Problem> {
    let unreadable = |why: &dyn std::fmt::Display| {
        Problem::new(Code::FileUnreadable)
            .detail(format_args!("{path}: {why}"))
            .hint("check its permissions")
    };
    let at = &*text::to_path(path);
    let meta = std::fs::metadata(at).map_err(|e| match e.kind() {
        std::io::ErrorKind::NotFound => {
            Problem::new(Code::FileMissing).detail(path).hint("check the path")
        }
        _ => unreadable(&e),
    })?;
    if path.ends_with('/') {
        let BlobRef { id: blob, len } = pack(store, incoming, path, without)?;
        let mode = Mode::of(meta.permissions().mode());
        return Ok(IngestedFile { index, blob, len, mode, written_ms: None, is_remembered: false });
    }
    if !meta.is_file() {
        return Err(
            Problem::new(Code::FileUnreadable).detail(format_args!("{path}: not a regular file"))
        );
    }
    if !matches!(take, Take::Copy | Take::Lend) {
        room(store, incoming)?;
    }
    // The node can read the file but may not own it. On the node that runs the task, it belongs to
    // that node's user.
    let mode = Mode::of(meta.permissions().mode() | 0o400);
    let BlobRef { id: blob, len } =
        store.put_file(at, take).map_err(|e| put_problem(&e, Some(path)))?;
    let is_remembered = store.remembered(&meta) == Some(blob);
    Ok(IngestedFile { index, blob, len, mode, written_ms: None, is_remembered })
}

/// Reads a file or directory of the user into the store as it is now. Blocks.
pub fn read(
    store: &BlobStore,
    incoming: &FsPath,
    path: &str,
    without: &Without,
) -> Result<IngestedFile, Problem> {
    ingest(store, incoming, 0, path, (Take::Copy, without))
}

/// Reads a part of a file into the store. Blocks.
fn ingest_part(
    store: &BlobStore,
    path: &str,
    part: FilePart,
    take: Take,
) -> Result<IngestedFile, Problem> {
    let unreadable =
        |e: std::io::Error| Problem::new(Code::FileUnreadable).detail(format_args!("{path}: {e}"));
    let file = File::open(&*text::to_path(path)).map_err(unreadable)?;
    let meta = file.metadata().map_err(unreadable)?;
    if (meta.dev(), meta.ino()) != (part.device, part.inode) {
        return Err(unreadable(std::io::Error::other("the node sees another file there")));
    }
    let put = store.put_part(&file, part.at, part.len, take);
    let BlobRef { id: blob, len } = put.map_err(|e| put_problem(&e, Some(path)))?;
    let mode = Mode::of(meta.permissions().mode());
    Ok(IngestedFile { index: 0, blob, len, mode, written_ms: None, is_remembered: false })
}

/// Returns an error if what arrives in `dir` uses up the reserve of the store.
fn room(store: &BlobStore, dir: &FsPath) -> Result<(), Problem> {
    match store.space() {
        Some(space) if space.free < store.reserve() => {
            Err(disk_full(&format!("{} does not hold what is sent", dir.display())))
        }
        _ => Ok(()),
    }
}

/// Paths that are left out of directories, and all directories above them.
#[derive(Default)]
pub struct Without {
    paths: HashSet<PathBuf>,
    above: HashSet<PathBuf>,
}

impl Without {
    pub fn new(paths: &[String]) -> Self {
        let paths: HashSet<PathBuf> = paths.iter().map(|p| text::to_path(p).into_owned()).collect();
        let above = paths.iter().flat_map(|path| path.ancestors().skip(1)).map(FsPath::to_owned);
        Self { above: above.collect(), paths }
    }

    fn pick(&self, path: &FsPath) -> tree::Pick {
        match () {
            () if self.paths.contains(path) || is_temporary(path) => tree::Pick::Skip,
            () if path.ends_with(filch_exec::FAILED) => tree::Pick::Skip,
            () if self.above.contains(path) => tree::Pick::Enter,
            () => tree::Pick::Open,
        }
    }
}

/// Makes a file in the directory for incoming ones. That is mostly empty, so a cleaner may have removed it.
fn temp_in(incoming: &FsPath) -> std::io::Result<NamedTempFile> {
    filch_disk::make_private_dir(incoming)?;
    NamedTempFile::new_in(incoming)
}

/// Packs a directory into one blob. Finished jobs make room for it, unless that would not be enough.
fn pack(
    store: &BlobStore,
    incoming: &FsPath,
    path: &str,
    without: &Without,
) -> Result<BlobRef, Problem> {
    let dir = text::to_path(path);
    let pick = &|inner: &FsPath| without.pick(&dir.join(inner));
    let write = || {
        let temp = temp_in(incoming)?;
        let mut file = std::io::BufWriter::new(tree::Sparse(temp.as_file()));
        tree::pack(&dir, tree::Outside::Follow, pick, &mut file)?;
        file.flush()?;
        drop(file);
        Ok(temp)
    };
    let makes_room = || {
        let mut size = Measure { bytes: 0, most: store.space().map_or(0, |space| space.total) };
        tree::pack(&dir, tree::Outside::Follow, pick, &mut size).is_ok()
            && store.ask_for_room(size.bytes)
    };
    // No room helps against `ulimit -f`.
    let is_for_room =
        |e: &std::io::Error| filch_disk::is_full(e) && e.kind() != std::io::ErrorKind::FileTooLarge;
    let written = match write() {
        Err(TreeError::Archive(e)) if is_for_room(&e) && makes_room() => write(),
        written => written,
    };
    let temp = written.map_err(|e| match e {
        TreeError::Archive(e) => full_or(&e),
        e => Problem::new(Code::FileUnreadable)
            .detail(format_args!("{path}: {e}"))
            .hint("name the files and directories that are needed, instead of all of it"),
    })?;
    store.put_file(temp.path(), Take::Move).map_err(|e| put_problem(&e, None))
}

/// Writer that only counts bytes, and fails after the `most` that matter.
struct Measure {
    bytes: u64,
    most: u64,
}

impl Write for Measure {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.bytes += bytes.len() as u64;
        if self.bytes > self.most {
            Err(std::io::ErrorKind::StorageFull.into())
        } else {
            Ok(bytes.len())
        }
    }
    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Returns true if large inputs may stay where they are: another node will have a copy before a job that needs
/// them is accepted, or nobody needs them once this one has ended.
async fn lends(app: &App) -> bool {
    let others = |n: &filch_core::Node| n.peers().iter().any(|peer| peer.alive);
    filch_disk::is_brief() || app.driver.read(others).await.unwrap_or(false)
}

/// `POST /v1/files`.
pub async fn files(State(app): State<SharedApp>, body: Body) -> Result<Response, Fail> {
    let request: FilesRequest = input::json(body).await?;
    if request.paths.len() > routes::MAX_FILES {
        let why = format!("{} paths in one request", request.paths.len());
        let hint = format!("send at most {} at a time", routes::MAX_FILES);
        return Err(fail(Code::TooLarge, why).hint(hint));
    }
    if let Some(path) = request.paths.iter().find(|p| !p.starts_with('/')) {
        return Err(fail(Code::BadRequest, format_args!("`{path}` is not an absolute path")));
    }
    if request.part.is_some() && request.paths.len() != 1 {
        return Err(fail(Code::BadRequest, "`part` needs exactly one path"));
    }
    if request.later {
        // Finished jobs go before a stream fills the disk.
        let room = app.keeper.room_for_a_job(&app.config.data_dir).await;
        room.map_err(|why| Fail(disk_full(&why)))?;
    }
    let (store, incoming) = (app.store.clone(), app.incoming.clone());
    let (deliveries, fetcher) = (app.deliveries.clone(), app.fetcher.clone());
    let part = request.part;
    let take = match (request.take || part.is_some(), request.later) {
        (false, _) if lends(&app).await => Take::Lend,
        (false, _) => Take::Copy,
        (true, false) => Take::Move,
        (true, true) => Take::Later,
    };
    let without = Arc::new(Without::new(&request.without));
    let read = Arc::new(move |index: u32, path: String| {
        if let Some(part) = part {
            return ingest_part(&store, &path, part, take);
        }
        let written_ms = deliveries.written_ms(&path);
        let file = ingest(&store, &incoming, index, &path, (take, &without))?;
        if matches!(take, Take::Copy | Take::Lend) {
            let (store, incoming, without) = (store.clone(), incoming.clone(), without.clone());
            let again = move || _ = ingest(&store, &incoming, index, &path, (take, &without));
            fetcher.origins.add(file.blob, Arc::new(again));
        }
        Ok(IngestedFile { written_ms, ..file })
    });
    // To change the thread takes longer than to read a small file.
    let together = (request.paths.len() / TURNS).max(1);
    Ok(ndjson::stream(&app, move |mut lines| async move {
        let turns = futures::stream::iter((0..).zip(request.paths)).chunks(together).map(|paths| {
            let read = read.clone();
            let all = move || paths.into_iter().map(|(n, path)| read(n, path)).collect::<Vec<_>>();
            let all = tokio::task::spawn_blocking(all);
            async { futures::stream::iter(all.await.unwrap_or_else(|e| vec![Err(internal(e))])) }
        });
        let mut reads = std::pin::pin!(turns.buffered(READERS).flatten());
        let quiet = Duration::from_millis(routes::HEARTBEAT_MS);
        let mut index = 0;
        loop {
            match tokio::time::timeout(quiet, reads.next()).await {
                Err(_) => lines.now(&FileLine::Progress { index, bytes: 0 }).await?,
                Ok(None) => return lines.flush().await,
                Ok(Some(Ok(file))) => {
                    index = file.index.saturating_add(1);
                    lines.line(&FileLine::File(file)).await?;
                }
                Ok(Some(Err(problem))) => return lines.now(&FileLine::Problem(problem)).await,
            }
        }
    }))
}

/// `POST /v1/directories`.
pub async fn directories(body: Body) -> Result<StatusCode, Fail> {
    let request: DirectoriesRequest = input::json(body).await?;
    check_directories(request.directories).await.map(|()| StatusCode::NO_CONTENT)
}

/// Checks that this node sees the same directories as a client.
pub async fn check_directories(directories: Vec<SeenDirectory>) -> Result<(), Fail> {
    let other = |seen: &SeenDirectory| match std::fs::metadata(&seen.path) {
        Ok(meta) => (meta.dev(), meta.ino()) != (seen.device, seen.inode),
        // Whatever needs the directory says what is wrong with it.
        Err(e) => e.kind() == std::io::ErrorKind::NotFound,
    };
    let find = move || directories.into_iter().find(other);
    let Some(found) = tokio::task::spawn_blocking(find).await.map_err(internal)? else {
        return Ok(());
    };
    let why = format!("the node does not see your `{}`", found.path);
    let hint = "one of you runs in a container: mount the directory at the same path in both, or start a node where you are";
    Err(fail(Code::DirectoryUnusable, why).hint(hint))
}

/// `PUT /v1/blobs`.
pub async fn put_blob(State(app): State<SharedApp>, body: Body) -> Result<Json<StoredBlob>, Fail> {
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

fn full_or(e: &std::io::Error) -> Problem {
    if filch_disk::is_full(e) { disk_full(&e.to_string()) } else { internal(e) }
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
    Ok(body(&app, here(&app, &id, options).await?))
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
        app.keeper.is_read(job);
    }
    if app.store.len(blob).is_none() {
        let Some(job) = options.job else { return Err(missing()) };
        bring(app, blob, &job).await?;
    }
    Ok(BlobRef { id: blob, len: app.store.len(blob).ok_or_else(missing)? })
}

/// Fetches the blob from the nodes that keep the job. Its length is in the results or inputs of the
/// job.
async fn bring(app: &SharedApp, blob: BlobId, job: &str) -> Result<(), Fail> {
    let (mut view, _) = input::current_job(app, job).await?;
    // Whoever asks may have seen the result on another node, a moment before it arrives here.
    let (until, mut pause) = (Instant::now() + RESULT_ON_ITS_WAY, Duration::from_millis(5));
    let len = loop {
        match length(app, &view, blob).await? {
            Some(len) => break len,
            None if view.state.is_over() || Instant::now() >= until => {
                return Err(fail(
                    Code::NoSuchBlob,
                    format_args!("{blob}: the job does not name it"),
                ));
            }
            None => tokio::time::sleep(pause).await,
        }
        pause = (pause * 2).min(input::LOOK);
        view = input::current_job(app, job).await?.0;
    };
    let from = input::others(app, &view);
    match app.fetcher.fetch(&[BlobRef { id: blob, len }], &from, &|_| ()).await {
        Ok(()) => Ok(()),
        Err(e) => {
            let what =
                format!("an output or input of job {} is damaged or lost here", view.job.short());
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
