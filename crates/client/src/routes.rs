//! The routes of the API, one method each.

use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use bytes::{Buf, Bytes};
use filch_api::files::{
    BlobFile, DirectoriesRequest, FileLine, FilePart, FilesRequest, IngestedFile, SeenDirectory,
    StoredBlob,
};
use filch_api::job::*;
use filch_api::{
    Admissions, AdmitAnswer, AdmitRequest, Code, Data, Event, ExpelRequest, Expelled, Explanation,
    ForgetRequest, Forgotten, JobState, MemberList, NodeInfo, NodeRef, Overview, PauseAnswer,
    PauseRequest, WebAnswer, WebRequest, routes,
};
use filch_types::{BlobId, JobId};
use http_body_util::BodyExt;
use hyper::Method;
use hyper::body::Incoming;
use tokio::sync::mpsc;

use crate::http::{Body, collect, decode, query};
use crate::lines::Lines;
use crate::reconnect::Absence;
use crate::{Client, ClientError};

/// Maximum number of directories that are checked before a job is sent.
const MAX_CHECKED: usize = 16;

/// A submitted job that is not accepted yet.
#[derive(Debug)]
pub struct Submission {
    /// Id of the job, which may run from now on.
    pub job: JobId,
    /// True if the nonce was known, so that no new job was made.
    pub known: bool,
    /// What people should know about the job.
    pub notes: Vec<String>,
    pub(crate) lines: Lines<SubmitLine>,
}

impl Submission {
    /// Returns the next line. The last one is `Accepted`.
    pub async fn next(&mut self) -> Result<SubmitLine, ClientError> {
        match self.lines.next().await? {
            Some(SubmitLine::Problem(p)) => Err(p.into()),
            Some(line) => Ok(line),
            None => Err(ClientError::Lost("before the job was accepted".into())),
        }
    }
    /// Waits for `Accepted`. Returns the nodes that hold a copy.
    pub async fn accepted(mut self) -> Result<Vec<NodeRef>, ClientError> {
        loop {
            if let SubmitLine::Accepted { holders, .. } = self.next().await? {
                return Ok(holders);
            }
        }
    }
}

/// Files that are being read into the node's store.
#[derive(Debug)]
pub struct Ingest<'a> {
    client: &'a Client,
    take: bool,
    later: bool,
    paths: &'a [String],
    without: &'a [String],
    part: Option<FilePart>,
    /// Number of files that were returned.
    seen: usize,
    /// Indexes of the paths in the present request.
    batch: Range<usize>,
    lines: Option<Lines<FileLine>>,
    absence: Absence,
}

impl<'a> Ingest<'a> {
    /// Leaves out these files and directories inside of the directories that are read.
    pub fn without(self, without: &'a [String]) -> Self {
        Self { without, ..self }
    }
    /// Returns the next file with its index, in the order of the paths, or `None` after the last.
    pub async fn next(&mut self) -> Result<Option<IngestedFile>, ClientError> {
        loop {
            let Some(lines) = &mut self.lines else {
                let rest = self.paths.get(self.seen..).unwrap_or_default();
                if rest.is_empty() {
                    return Ok(None);
                }
                let now = &rest[..batch(rest)];
                let response = self.ask(now).await?;
                self.batch = self.seen..self.seen + now.len();
                self.lines = Some(Lines::new(response.into_body()));
                continue;
            };
            let lost = match lines.next().await {
                Ok(Some(FileLine::File(file))) => {
                    let index = self.batch.start + file.index as usize;
                    if index != self.seen {
                        return Err(ClientError::Protocol("files came out of order".into()));
                    }
                    self.seen += 1;
                    self.absence.end(self.client);
                    let index = u32::try_from(index).unwrap_or(u32::MAX);
                    return Ok(Some(IngestedFile { index, ..file }));
                }
                Ok(Some(FileLine::Progress { .. })) => continue,
                Ok(Some(FileLine::Problem(p))) => return Err(p.into()),
                Ok(None) if self.seen == self.batch.end => {
                    self.lines = None;
                    continue;
                }
                Ok(None) => ClientError::Lost("before all files were read".into()),
                Err(e) => e,
            };
            if self.take {
                return Err(lost);
            }
            self.absence.outlast(self.client, lost).await?;
            self.lines = None;
        }
    }

    async fn ask(&self, paths: &[String]) -> Result<hyper::Response<Incoming>, ClientError> {
        let any = paths.iter().any(|path| path.ends_with('/'));
        let without = if any { self.without.to_vec() } else { Vec::new() };
        let (paths, take, later, part) = (paths.to_vec(), self.take, self.later, self.part);
        let body = Body::json(&FilesRequest { paths, take, later, without, part })?;
        // A file that the node has moved is not there a second time.
        match take {
            true => self.client.send_once(Method::POST, routes::FILES, body).await,
            false => self.client.send(Method::POST, routes::FILES, body).await,
        }
    }
}

/// Returns the only file of a request.
async fn only(mut file: Ingest<'_>) -> Result<IngestedFile, ClientError> {
    let read = file.next().await?;
    read.ok_or_else(|| ClientError::Protocol("the node did not answer for a file".into()))
}

/// Returns the number of paths that go into one request: at least one, and so few that the body
/// stays well under its limit.
fn batch(paths: &[String]) -> usize {
    let mut bytes = 0;
    let fit = paths.iter().take(routes::MAX_FILES).take_while(|path| {
        bytes += path.len();
        bytes <= routes::MAX_BODY / 4
    });
    fit.count().max(1).min(paths.len())
}

impl Client {
    /// Returns information about the node.
    pub async fn node(&self) -> Result<NodeInfo, ClientError> {
        self.json(Method::GET, routes::NODE, Body::Empty).await
    }
    /// Returns the members that the node knows.
    pub async fn nodes(&self) -> Result<MemberList, ClientError> {
        self.json(Method::GET, routes::NODES, Body::Empty).await
    }
    /// Reads files into the node's store. Paths must be absolute.
    pub fn ingest<'a>(&'a self, paths: &'a [String]) -> Ingest<'a> {
        Ingest {
            client: self,
            take: false,
            later: false,
            paths,
            without: &[],
            part: None,
            seen: 0,
            batch: 0..0,
            lines: None,
            absence: Absence::default(),
        }
    }
    /// Moves a file into the node's store, or copies it if it cannot be moved. The path must be
    /// absolute, and nobody may have the file open for writing.
    pub async fn take_file(&self, path: String) -> Result<IngestedFile, ClientError> {
        self.take(path, false).await
    }
    /// Does the same for a piece of a stream whose rest is lost with this process. It may reach the
    /// disk half a minute after a job that needs it was accepted.
    pub async fn take_piece(&self, path: String) -> Result<IngestedFile, ClientError> {
        self.take(path, true).await
    }
    /// Reads a part of a file into the node's store. With `later`, the bytes may stay in the file until half
    /// a minute after a job that needs them was accepted.
    pub async fn put_part(
        &self,
        path: String,
        part: FilePart,
        later: bool,
    ) -> Result<IngestedFile, ClientError> {
        only(Ingest { part: Some(part), later, ..self.ingest(&[path]) }).await
    }
    async fn take(&self, path: String, later: bool) -> Result<IngestedFile, ClientError> {
        only(Ingest { take: true, later, ..self.ingest(&[path]) }).await
    }
    /// Checks that the node sees the same directories or files as this process, which is not so if one of
    /// them runs in a container. Looks at a few of them. Paths must be absolute.
    pub async fn check_paths<'a>(
        &self,
        paths: impl IntoIterator<Item = &'a Path>,
    ) -> Result<(), ClientError> {
        let mut distinct: Vec<&Path> = Vec::new();
        for path in paths {
            if distinct.len() < MAX_CHECKED && !distinct.contains(&path) {
                distinct.push(path);
            }
        }
        use rustix::fs::{Mode, OFlags};
        // As long as they are open, what replaces one of them meanwhile gets another inode.
        let _open: Vec<_> = distinct
            .iter()
            .map(|path| rustix::fs::open(*path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty()))
            .collect();
        let seen = || distinct.iter().copied().filter_map(SeenDirectory::at).collect::<Vec<_>>();
        let mut request = DirectoriesRequest { directories: seen() };
        while !request.directories.is_empty() {
            let answer = self.send(Method::POST, routes::DIRECTORIES, Body::json(&request)?).await;
            let asked = request.directories.len();
            if let Err(ClientError::Problem(_)) = answer {
                // What was replaced meanwhile proves nothing.
                let now = seen();
                request.directories.retain(|one| now.contains(one));
            }
            if request.directories.len() == asked {
                return answer.map(drop);
            }
        }
        Ok(())
    }
    /// Stores bytes in the node's store and checks the id in the answer.
    pub async fn put_blob(&self, bytes: impl Into<Bytes>) -> Result<StoredBlob, ClientError> {
        let bytes = bytes.into();
        let want = StoredBlob { blob: BlobId::of(&bytes), len: bytes.len() as u64 };
        let got: StoredBlob = self.json(Method::PUT, routes::BLOBS, Body::Octets(bytes)).await?;
        if got == want {
            Ok(got)
        } else {
            Err(ClientError::Protocol(
                "the id of the stored blob does not match the sent bytes".into(),
            ))
        }
    }
    /// Puts bytes into the local store as they arrive, in any number and at any speed. An error in
    /// the stream ends the upload.
    pub async fn put_stream(
        &self,
        bytes: tokio::sync::mpsc::Receiver<std::io::Result<Bytes>>,
    ) -> Result<StoredBlob, ClientError> {
        self.stream(Method::PUT, routes::BLOBS, bytes).await
    }
    /// Returns the bytes of a blob in chunks. If the node does not have the blob, it fetches it
    /// from the holders of the job.
    pub async fn blob(&self, id: BlobId, job: Option<JobId>) -> Result<Chunks, ClientError> {
        let path = query(routes::of(routes::BLOB, id), &[("job", job.map(|j| j.to_string()))]);
        let chunks = Chunks::new(self.send(Method::GET, &path, Body::Empty).await?);
        Ok(Chunks { again: Some((self.clone(), path)), ..chunks })
    }
    /// Returns the path of the file in which the node keeps a blob, for programs on the same machine.
    /// The file may be removed at any time.
    pub async fn blob_file(&self, id: BlobId, job: Option<JobId>) -> Result<BlobFile, ClientError> {
        let path = query(routes::of(routes::BLOB_FILE, id), &[("job", job.map(|j| j.to_string()))]);
        self.json(Method::GET, &path, Body::Empty).await
    }
    /// Returns the bytes of a blob, at most `max`.
    pub async fn blob_bytes(
        &self,
        id: BlobId,
        job: Option<JobId>,
        max: usize,
    ) -> Result<Bytes, ClientError> {
        let path = query(routes::of(routes::BLOB, id), &[("job", job.map(|j| j.to_string()))]);
        let ask =
            || async { collect(self.send_once(Method::GET, &path, Body::Empty).await?, max).await };
        self.persist(ask).await
    }
    /// Returns a part of a result in chunks, from the result itself or from the store.
    pub async fn data(&self, data: &Data, job: JobId) -> Result<Chunks, ClientError> {
        match (data, data.inline()) {
            (Data::Blob { id, .. }, _) => self.blob(*id, Some(job)).await,
            (_, Some(Ok(bytes))) => Ok(Chunks { inline: bytes.into(), ..Chunks::default() }),
            _ => Err(ClientError::Protocol("a result is not valid base64".into())),
        }
    }
    /// Returns a part of a result as a whole, at most `max` bytes of a blob.
    pub(crate) async fn data_bytes(
        &self,
        data: &Data,
        job: JobId,
        max: usize,
    ) -> Result<Vec<u8>, ClientError> {
        match data {
            Data::Blob { id, .. } => Ok(self.blob_bytes(*id, Some(job), max).await?.to_vec()),
            inline => Ok(self.data(inline, job).await?.inline.into()),
        }
    }
    /// Runs tasks of a job again that have not succeeded, as a new job. The same tasks with the same files
    /// give the same job.
    pub async fn retry(
        &self,
        job: &str,
        request: &RetryRequest,
    ) -> Result<Submission, ClientError> {
        self.submit_to(&routes::of(routes::RETRY, job), Body::json(request)?).await
    }
    /// Sends a job and reads its id, with which the answer begins. The nonce in it makes sure that a
    /// repeated request gives the same job.
    pub(crate) async fn submit_to(&self, path: &str, job: Body) -> Result<Submission, ClientError> {
        self.persist(|| self.submit_once(path, job.clone())).await
    }
    pub(crate) async fn submit_once(
        &self,
        path: &str,
        job: Body,
    ) -> Result<Submission, ClientError> {
        let response = self.send_once(Method::POST, path, job).await?;
        let mut lines = Lines::<SubmitLine>::new(response.into_body());
        match lines.next().await? {
            Some(SubmitLine::Submitted { job, known, notes }) => {
                Ok(Submission { job, known, notes, lines })
            }
            Some(SubmitLine::Problem(p)) => Err(p.into()),
            Some(_) => Err(ClientError::Protocol(
                "the answer to a submit does not begin with `submitted`".into(),
            )),
            None => Err(ClientError::Lost("before the job had an id".into())),
        }
    }
    /// Returns the jobs that the node knows, the newest first. Unless `calls` is true, all calls of a program are one.
    pub async fn jobs(
        &self,
        limit: Option<u32>,
        state: Option<JobState>,
        calls: bool,
    ) -> Result<JobList, ClientError> {
        let (limit, state) = (limit.map(|l| l.to_string()), state.map(|s| s.word().into()));
        let calls = calls.then(|| "true".to_owned());
        let path =
            query(routes::JOBS.into(), &[("limit", limit), ("state", state), ("calls", calls)]);
        self.json(Method::GET, &path, Body::Empty).await
    }
    /// Returns all calls of the program that made this one, the newest first. Empty if the job is no call of a program.
    pub async fn calls_with(&self, call: JobId) -> Result<JobList, ClientError> {
        let [limit, calls, with] =
            ["10000".to_owned(), "true".to_owned(), call.to_string()].map(Some);
        let path =
            query(routes::JOBS.into(), &[("limit", limit), ("calls", calls), ("with", with)]);
        self.json(Method::GET, &path, Body::Empty).await
    }
    /// Returns the versions of all named data.
    pub async fn named_data(&self) -> Result<JobList, ClientError> {
        let options = [("limit", Some("10000".to_owned())), ("data", Some("true".to_owned()))];
        self.json(Method::GET, &query(routes::JOBS.into(), &options), Body::Empty).await
    }
    /// Tells the node that this process is there, until `leave` is dropped at its other end. If the process is killed
    /// before, the node cancels the jobs that it has called functions with.
    pub async fn attend(
        &self,
        leave: mpsc::Receiver<std::io::Result<Bytes>>,
    ) -> Result<(), ClientError> {
        let path = query(routes::ATTEND.into(), &[("account", Some(crate::account(true)))]);
        self.stream(Method::POST, &path, leave).await
    }
    /// Returns a job by its id or a prefix of at least four digits.
    pub async fn job(&self, id: &str) -> Result<JobDetail, ClientError> {
        let client = self.looking_for(id);
        client.json(Method::GET, &routes::of(routes::JOB, id), Body::Empty).await
    }
    /// Returns a page of a job's tasks.
    pub async fn tasks(
        &self,
        job: JobId,
        state: Option<TaskState>,
        from: u32,
        limit: Option<u32>,
    ) -> Result<TaskPage, ClientError> {
        let pairs = [
            ("state", state.map(|s| s.word().to_owned())),
            ("from", (from > 0).then(|| from.to_string())),
            ("limit", limit.map(|l| l.to_string())),
        ];
        self.json(Method::GET, &query(routes::of(routes::TASKS, job), &pairs), Body::Empty).await
    }
    /// Returns the stdout of a task, or its stderr if `stderr` is set, in chunks. With `follow`,
    /// the stream continues until the task ends.
    pub async fn logs(
        &self,
        job: JobId,
        task: u32,
        stderr: bool,
        follow: bool,
    ) -> Result<Chunks, ClientError> {
        let pairs = [
            ("stream", stderr.then(|| "stderr".to_owned())),
            ("follow", follow.then(|| "true".to_owned())),
        ];
        let path = routes::of(routes::LOGS, job).replace("{task}", &task.to_string());
        let path = query(path, &pairs);
        let chunks = Chunks::new(self.send(Method::GET, &path, Body::Empty).await?);
        Ok(Chunks { again: chunks.result.map(|_| (self.clone(), path)), ..chunks })
    }
    /// Cancels a job. Returns once the cancellation is durable on the node.
    pub async fn cancel(&self, job: JobId) -> Result<RevokeAnswer, ClientError> {
        self.json(Method::POST, &routes::of(routes::CANCEL, job), Body::Empty).await
    }
    /// Tells the node that results have reached somebody, if they were followed [`with_receipt`](crate::Follow::with_receipt).
    pub async fn receipt(&self, job: JobId) -> Result<(), ClientError> {
        self.send_once(Method::POST, &routes::of(routes::RECEIPT, job), Body::Empty).await.map(drop)
    }
    /// Tells the node that results will be asked for later, although they were followed to their end.
    pub async fn want(&self, job: JobId, by: filch_api::Wanter) -> Result<(), ClientError> {
        let by = if by == filch_api::Wanter::Program { "program" } else { "anybody" };
        let path = format!("{}?by={by}", routes::of(routes::WANTED, job));
        self.send_once(Method::POST, &path, Body::Empty).await.map(drop)
    }
    /// Cancels `count` tasks of a job. The other tasks go on.
    pub async fn cancel_tasks(
        &self,
        job: JobId,
        first: u32,
        count: u32,
    ) -> Result<RevokeAnswer, ClientError> {
        let pairs = [("task", Some(first.to_string())), ("count", Some(count.to_string()))];
        self.json(Method::POST, &query(routes::of(routes::CANCEL, job), &pairs), Body::Empty).await
    }
    /// Returns finished jobs that were submitted to this node, ended at least `age` ago, and may be
    /// deleted. With `all`, includes jobs whose results nobody has fetched.
    pub async fn prunable(&self, age: Duration, all: bool) -> Result<PruneList, ClientError> {
        let pairs = [
            ("older_than_ms", Some(age.as_millis().to_string())),
            ("all", all.then(|| "true".to_owned())),
        ];
        self.json(Method::GET, &query(routes::PRUNABLE.into(), &pairs), Body::Empty).await
    }
    /// Returns the reasons why tasks of a job do not run. `id` may be a prefix.
    pub async fn explain(&self, id: &str) -> Result<Explanation, ClientError> {
        let client = self.looking_for(id);
        client.json(Method::GET, &routes::of(routes::EXPLAIN, id), Body::Empty).await
    }
    /// Deletes a job on all nodes. One that is deleted already is no error: the answer to the first request may have been lost.
    pub async fn delete(&self, job: JobId) -> Result<RevokeAnswer, ClientError> {
        match self.json(Method::DELETE, &routes::of(routes::JOB, job), Body::Empty).await {
            Err(ClientError::Problem(p)) if p.code == Code::JobDeleted => {
                Ok(RevokeAnswer { job, state: JobState::Deleted, away: Vec::new() })
            }
            answer => answer,
        }
    }
    /// Writes a job's output files into an existing directory, given by its absolute path. Those
    /// that are only for later tasks of the job are written if `all` is true. Files that have changed
    /// there since the job was submitted are replaced only if `force` is true. To wait for nodes that are away, call it
    /// in [`Client::persist`].
    pub async fn fetch(
        &self,
        job: JobId,
        dir: &Path,
        now: bool,
        all: bool,
        force: bool,
    ) -> Result<Lines<FetchLine>, ClientError> {
        self.check_paths([dir]).await?;
        let dir = crate::job::utf8(dir)?;
        let (dir, umask) = (dir.to_owned(), crate::umask());
        let body = Body::json(&FetchRequest { dir, umask, now, all, force })?;
        Ok(Lines::new(
            self.send_once(Method::POST, &routes::of(routes::FETCH, job), body).await?.into_body(),
        ))
    }
    /// Returns the events on the node from now on.
    pub async fn events(&self, job: Option<&str>) -> Result<Lines<Event>, ClientError> {
        let path = query(routes::EVENTS.into(), &[("job", job.map(str::to_owned))]);
        Ok(Lines::new(self.send(Method::GET, &path, Body::Empty).await?.into_body()))
    }
    /// Returns the state of the whole cluster as this node sees it. With `follow`, each line has the
    /// state again after a change; otherwise there is one line.
    pub async fn overview(&self, follow: bool) -> Result<Lines<Overview>, ClientError> {
        let path = query(routes::OVERVIEW.into(), &[("follow", follow.then(|| "true".to_owned()))]);
        Ok(Lines::new(self.send(Method::GET, &path, Body::Empty).await?.into_body()))
    }
    /// Opens the page for browsers and returns an address that signs in one of them, or closes it.
    pub async fn web(&self, request: &WebRequest) -> Result<WebAnswer, ClientError> {
        self.json(Method::POST, routes::WEB, Body::json(request)?).await
    }
    /// Removes missing nodes of this name from the node's list. Returns their number.
    pub async fn forget(&self, node: &str) -> Result<u64, ClientError> {
        let request = Body::json(&ForgetRequest { node: node.to_owned() })?;
        let answer: Forgotten = self.json(Method::POST, routes::FORGET, request).await?;
        Ok(answer.nodes)
    }
    /// Has the node take no tasks for a while.
    pub async fn pause(&self, request: &PauseRequest) -> Result<PauseAnswer, ClientError> {
        self.json(Method::POST, routes::PAUSE, Body::json(request)?).await
    }
    /// Has the node take tasks again.
    pub async fn resume(&self) -> Result<PauseAnswer, ClientError> {
        self.json(Method::POST, routes::RESUME, Body::Empty).await
    }
    /// Returns who belongs to the cluster.
    pub async fn members(&self) -> Result<Admissions, ClientError> {
        self.json(Method::GET, routes::MEMBERS, Body::Empty).await
    }
    /// Lets a node in.
    pub async fn admit(&self, request: &AdmitRequest) -> Result<AdmitAnswer, ClientError> {
        self.json(Method::POST, routes::MEMBERS, Body::json(request)?).await
    }
    /// Puts the nodes with this name, or whose id begins so, out of the cluster. Without `force`, one
    /// that has the last copy of named data or of a finished job is refused.
    pub async fn expel(&self, node: &str, force: bool) -> Result<Expelled, ClientError> {
        let request = Body::json(&ExpelRequest { node: node.to_owned(), force })?;
        self.json(Method::POST, routes::EXPEL, request).await
    }
    /// Shuts the node down.
    pub async fn down(&self, grace_ms: Option<u64>) -> Result<DownAnswer, ClientError> {
        let body = Body::json(&DownRequest { grace_ms })?;
        decode(self.send_once(Method::POST, routes::DOWN, body).await?).await
    }
}

/// Bytes in the chunks in which they arrive.
#[derive(Debug, Default)]
pub struct Chunks {
    inline: Bytes,
    body: Option<Incoming>,
    attempt: Option<u64>,
    result: Option<u64>,
    /// Client and path of the request, if its answer is always the same.
    again: Option<(Client, String)>,
    /// Number of bytes that were returned.
    taken: u64,
    /// Number of bytes to leave out, because they were returned before the connection was lost.
    skip: u64,
    /// True if the connection was lost and nothing has replaced it.
    is_cut: bool,
    /// Number of bytes that were returned when the connection was last lost.
    cut_at: Option<u64>,
    absence: Absence,
}

impl Chunks {
    fn new(response: hyper::Response<Incoming>) -> Self {
        let header = |name| response.headers().get(name).and_then(|v| v.to_str().ok());
        let attempt = header(routes::ATTEMPT).and_then(|v| v.parse().ok());
        let result = header(routes::RESULT).and_then(|v| v.parse().ok());
        Self { body: Some(response.into_body()), attempt, result, ..Self::default() }
    }
    /// Returns the running attempt whose output follows. `None` for finished tasks and for blobs.
    pub fn attempt(&self) -> Option<u64> {
        self.attempt
    }
    /// Returns the attempt that won, for `logs` of a task that has ended.
    pub fn result(&self) -> Option<u64> {
        self.result
    }
    /// Returns the next chunk, or `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        let Some(body) = &mut self.body else {
            return Ok(Some(std::mem::take(&mut self.inline)).filter(|bytes| !bytes.is_empty()));
        };
        if self.is_cut {
            return Err(ClientError::Lost("before the end of the data".into()));
        }
        loop {
            match body.frame().await {
                None => return Ok(None),
                Some(Ok(frame)) => {
                    let Ok(mut data) = frame.into_data() else { continue };
                    let known = data.len().min(usize::try_from(self.skip).unwrap_or(usize::MAX));
                    data.advance(known);
                    self.skip -= known as u64;
                    if !data.is_empty() {
                        self.taken += data.len() as u64;
                        self.again.iter().for_each(|(client, _)| self.absence.end(client));
                        return Ok(Some(data));
                    }
                }
                Some(Err(e)) => {
                    let lost = ClientError::Lost(e.to_string());
                    let Some((client, path)) = &self.again else { return Err(lost) };
                    self.is_cut = true;
                    // The node also ends an answer when it finds damage, and says so or has mended it when it is asked again.
                    if self.cut_at.replace(self.taken) == Some(self.taken) {
                        self.absence.outlast(client, lost).await?;
                    }
                    let next = Self::new(client.send(Method::GET, path, Body::Empty).await?);
                    let same = next.body.filter(|_| next.result == self.result);
                    *body =
                        same.ok_or_else(|| ClientError::Lost("another attempt counts now".into()))?;
                    (self.skip, self.is_cut) = (self.taken, false);
                }
            }
        }
    }
}
