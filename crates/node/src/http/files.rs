//! Files and directories of the user that go into the store.

use std::collections::HashSet;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use filch_api::{
    Code, DirectoriesRequest, FileLine, FilePart, FilesRequest, IngestedFile, Problem,
    SeenDirectory, routes,
};
use filch_blobs::{BlobStore, PutError, Take};
use filch_disk::links;
use filch_exec::tree::{self, TreeError};
use filch_types::{BlobRef, Load, Mode, text};
use futures::StreamExt;
use tempfile::NamedTempFile;

use super::ndjson;
use super::problem::{Fail, disk_full, fail, internal};
use super::{App, SharedApp, input};
use crate::delivery::is_temporary;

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
        PutError::Io { source, .. } if source.kind() == std::io::ErrorKind::ReadOnlyFilesystem => {
            Problem::new(Code::Refused)
                .detail(what)
                .hint("the node cannot write to its disk: see `filch doctor`")
        }
        // One loop reads and writes, so the error may be of either disk.
        PutError::Io { source, .. } if path.is_some() && filch_disk::is_fault(source) => {
            let why =
                format!("{} cannot be copied to the node: {source}", path.unwrap_or_default());
            tracing::warn!(error = %e, "an input cannot be copied");
            Problem::new(Code::Refused)
                .detail(why)
                .hint("check the disk of that file, and with `filch doctor` that of the node")
        }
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

/// Returns the problem of a failed write.
pub fn full_or(e: &std::io::Error) -> Problem {
    if filch_disk::is_full(e) { disk_full(&e.to_string()) } else { internal(e) }
}

/// Reads one file into the store, or a directory as one packed blob. Blocks.
fn ingest(
    store: &BlobStore,
    incoming: &Path,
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
    if links::exposes(at, links::Among::Planted).map_err(|e| unreadable(&e))? {
        let why = format!("{path} {}", links::EXPOSED);
        let hint = "if you mean to send it, name it by its real path";
        return Err(Problem::new(Code::FileUnreadable).detail(why).hint(hint));
    }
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
    if !matches!(take, Take::Copy | Take::Lend) && room(store, incoming).is_err() {
        // The file is on this disk already, so finished jobs need only give back the reserve.
        store.ask_for_room(0);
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
    incoming: &Path,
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
pub fn room(store: &BlobStore, dir: &Path) -> Result<(), Problem> {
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
        let above = paths.iter().flat_map(|path| path.ancestors().skip(1)).map(Path::to_owned);
        Self { above: above.collect(), paths }
    }

    fn pick(&self, path: &Path) -> tree::Pick {
        match () {
            () if self.paths.contains(path) || is_temporary(path) => tree::Pick::Skip,
            () if path.ends_with(filch_exec::FAILED) => tree::Pick::Skip,
            () if self.above.contains(path) => tree::Pick::Enter,
            () => tree::Pick::Open,
        }
    }
}

/// Makes a file in the directory for incoming ones. That is mostly empty, so a cleaner may have removed it.
pub fn temp_in(incoming: &Path) -> std::io::Result<NamedTempFile> {
    filch_disk::make_private_dir(incoming)?;
    NamedTempFile::new_in(incoming)
}

/// Packs a directory into one blob. Finished jobs make room for it, unless that would not be enough.
fn pack(
    store: &BlobStore,
    incoming: &Path,
    path: &str,
    without: &Without,
) -> Result<BlobRef, Problem> {
    let dir = text::to_path(path);
    let pick = &|inner: &Path| without.pick(&dir.join(inner));
    let pack_to = |to: &mut dyn Write, most| {
        let mut out = std::io::BufWriter::new(Measure { to, bytes: 0, most });
        tree::pack(&dir, tree::Outside::Follow, pick, &mut out)?;
        out.flush()?;
        Ok::<_, TreeError>(out.get_ref().bytes)
    };
    let write = |most| {
        let temp = temp_in(incoming)?;
        pack_to(&mut tree::Sparse(temp.as_file()), most)?;
        Ok(temp)
    };
    let makes_room = || {
        let all = store.space().map_or(0, |space| space.total);
        pack_to(&mut std::io::sink(), all).is_ok_and(|bytes| store.ask_for_room(bytes))
    };
    // Beyond this, the node would remove finished jobs meanwhile.
    let spare = filch_disk::space(incoming)
        .filter(|disk| disk.total > 0)
        .map_or(u64::MAX, |disk| disk.free.saturating_sub(Load::kept_free(disk.total)));
    let written = match write(spare) {
        Err(TreeError::Archive(e)) if filch_disk::lacks_room(&e) && makes_room() => write(u64::MAX),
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

/// Writer that counts the bytes which take room, and fails as a full disk does after the `most` of them.
struct Measure<'a> {
    to: &'a mut dyn Write,
    bytes: u64,
    most: u64,
}

impl Write for Measure<'_> {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        if bytes.iter().any(|byte| *byte != 0) {
            self.bytes += bytes.len() as u64;
        }
        if self.bytes > self.most {
            return Err(std::io::ErrorKind::StorageFull.into());
        }
        self.to.write_all(bytes).map(|()| bytes.len())
    }
    fn flush(&mut self) -> std::io::Result<()> {
        self.to.flush()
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
