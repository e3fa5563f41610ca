//! Native part of the Python package `filch`: makes `filch_client` available with blocking methods,
//! during which other Python threads can run.

mod arguments;
mod calls;
mod graph;
mod kept;
mod locks;
mod news;
mod recent;
mod snapshot;
mod ticket;

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use filch_client::api::files::StoredBlob;
use filch_client::api::routes::MAX_PAGE;
use filch_client::api::{Code, Disk, JobState, Member, TaskCause, TaskState};
use filch_client::needs::Needs;
use filch_client::types::items::DATA;
use filch_client::types::manifest::InFile;
use filch_client::types::{BlobId, JobId, Mode, NodeId};
use filch_client::{Call, Calls, Client, ClientError, Function, News, Streams};
use filch_disk::links;
use pyo3::exceptions::{PyConnectionRefusedError, PyPermissionError, PyValueError};
use pyo3::import_exception;
use pyo3::prelude::*;
use pyo3::types::PyBytes;
use tokio::io::AsyncReadExt;
use tokio::runtime::Runtime;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use calls::Calling;
use graph::Graph;
use news::WAITING;
use recent::RecentFiles;
use ticket::{Callee, Handle};

import_exception!(filch.errors, NodeError);
import_exception!(filch.errors, NoSuchJob);

/// Calls are made in one thread and dropped in another, which takes the system's allocator twice as long.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Time between two looks for signals such as that of Ctrl-C.
const SIGNALS: Duration = Duration::from_millis(200);
/// Time that the node gets to hear that the program ends.
const FAREWELL: Duration = Duration::from_secs(2);
/// Time between two attempts to say that the program is there.
const AGAIN: Duration = Duration::from_millis(500);

/// Runs requests to their end, which may be a minute away if the node is. Ctrl-C ends them.
fn finish<T: Send>(
    py: Python<'_>,
    runtime: &Runtime,
    work: impl Future<Output = Result<T, ClientError>> + Send,
) -> PyResult<T> {
    let mut work = Box::pin(work);
    loop {
        let step = async { tokio::time::timeout(SIGNALS, &mut work).await };
        match py.detach(|| runtime.block_on(step)) {
            Ok(done) => return done.map_err(|e| refused(&e)),
            Err(_) => py.check_signals()?,
        }
    }
}

fn refused(e: &ClientError) -> PyErr {
    let hint = e.hint().map(|hint| format!("; {hint}")).unwrap_or_default();
    match e {
        ClientError::Problem(p) if matches!(p.code, Code::NoSuchJob | Code::NoSuchTask) => {
            NoSuchJob::new_err(format!("{e}{hint}"))
        }
        _ => NodeError::new_err(format!("{e}{hint}")),
    }
}

/// Does what `os.memfd_create` does. A Python that was built for old systems lacks that, such as the one of conda.
#[pyfunction]
fn memfd_create(name: String) -> PyResult<libc::c_long> {
    let name = std::ffi::CString::new(name)?;
    // SAFETY: the name ends with a zero, and is only read.
    match unsafe { libc::syscall(libc::SYS_memfd_create, name.as_ptr(), libc::MFD_CLOEXEC) } {
        -1 => Err(std::io::Error::last_os_error().into()),
        fd => Ok(fd),
    }
}

/// Raises `PermissionError` if a link of another user leads to a private file: on the way to `path`, or to one of the files in it.
#[pyfunction]
fn refuse_exposed(path: PathBuf, inner: Vec<PathBuf>) -> PyResult<()> {
    let real = if inner.is_empty() { PathBuf::new() } else { path.canonicalize()? };
    let inner = inner.iter().map(|file| (real.join(file), links::Among::All));
    for (file, among) in inner.chain([(path, links::Among::Planted)]) {
        let why = match links::exposes(&file, among) {
            Ok(true) => links::EXPOSED.to_owned(),
            // Who reads the file says that it is missing.
            Err(e) if e.kind() != std::io::ErrorKind::NotFound => format!("cannot be read: {e}"),
            _ => continue,
        };
        return Err(PyPermissionError::new_err(format!("{} {why}", file.display())));
    }
    Ok(())
}

/// Raises `PermissionError` if a link of another user leads from a path to what is not that user's.
#[pyfunction]
fn refuse_planted(path: PathBuf) -> PyResult<()> {
    let refused = |e| PyPermissionError::new_err(format!("{}: {e}", path.display()));
    links::real(&path).map(drop).map_err(refused)
}

/// Begins the name of data of the cluster, in place of a path.
const NAMED: &str = "data:";

/// Connection to the node that listens on one socket. Must not be used after a fork.
#[pyclass(frozen)]
struct Session {
    runtime: Runtime,
    /// Waits for a node that has gone away.
    client: Client,
    streams: Streams,
    incoming: String,
    /// Name of the node.
    #[pyo3(get)]
    name: String,
    functions: Mutex<Vec<Arc<Callee>>>,
    sender: mpsc::Sender<News>,
    news: Mutex<mpsc::Receiver<News>>,
    graph: Arc<Mutex<Graph>>,
    recent: RecentFiles,
    /// As long as this exists, the node knows that the program is there. With the task that tells it.
    attends: Mutex<Option<(Staying, JoinHandle<()>)>>,
}

/// Dropped when the program takes its leave.
type Staying = watch::Sender<()>;

#[pymethods]
impl Session {
    /// Connects to the node of this user, or to the one at `socket`. Raises `ConnectionRefusedError` if this user has
    /// none, and `NodeError` for all else. Nobody starts a `private` node again, so nothing waits for it.
    #[new]
    #[pyo3(signature = (socket=None, private=false))]
    fn new(py: Python<'_>, socket: Option<String>, private: bool) -> PyResult<Self> {
        // A program that names no socket gets a private node if there is no other.
        let waits = socket.is_some();
        let socket = match socket {
            Some(path) => PathBuf::from(path),
            None => Client::discover().map_err(|e| refused(&e))?.socket().to_owned(),
        };
        // The program may go to another directory.
        let socket = std::path::absolute(&socket).unwrap_or(socket);
        let client = Client::new(socket).reusing_connections();
        let patience = filch_client::patience().map_err(NodeError::new_err)?;
        let patient = client.clone().patient(if private { Duration::ZERO } else { patience });
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).thread_name("filch").enable_all().build()?;
        let asked = async {
            let began = std::time::Instant::now();
            loop {
                match if waits { &patient } else { &client }.node().await {
                    Err(ClientError::NoNode { .. }) if !waits => return Ok(None),
                    // A node that has too many connections drops some, and is well.
                    Err(ClientError::Lost(_)) if !waits && began.elapsed() < patience => {
                        tokio::time::sleep(AGAIN).await
                    }
                    answer => return answer.map(Some),
                }
            }
        };
        let node = finish(py, &runtime, asked)?;
        let node = node.ok_or_else(|| PyConnectionRefusedError::new_err("no node runs here"))?;
        let (sender, news) = mpsc::channel(WAITING);
        Ok(Self {
            runtime,
            streams: Streams::new(client.patient(patience)),
            client: patient,
            incoming: format!("{}/incoming", node.data_dir),
            name: node.name,
            functions: Mutex::default(),
            sender,
            news: Mutex::new(news),
            graph: Arc::default(),
            recent: RecentFiles::default(),
            attends: Mutex::default(),
        })
    }

    /// Says to the node that this program is there. If it is killed from now on, its calls end.
    fn attend(&self) {
        let (staying, stay) = watch::channel(());
        let task = self.runtime.spawn(attend(self.client.clone(), stay));
        *lock(&self.attends) = Some((staying, task));
    }

    /// Says to the node that this program ends, and that its calls go on.
    fn leave(&self, py: Python<'_>) {
        if let Some((staying, task)) = lock(&self.attends).take() {
            drop(staying);
            let end = async { tokio::time::timeout(FAREWELL, task).await };
            py.detach(|| _ = self.runtime.block_on(end));
        }
    }

    /// Registers a function. `files` are the files of its worker, with their
    /// contents. `names` are its own, that for lists of jobs, and that of the program. With `printed`, news tell what its calls write.
    ///
    /// `needs` are pairs of the name of a need and its text, such as `("memory", "8GB")`.
    #[pyo3(signature = (names, argv, env, files, retries, timeout, priority, copies, printed, detached, needs))]
    #[allow(clippy::too_many_arguments)] // keywords in Python
    fn function(
        &self,
        py: Python<'_>,
        names: (String, String, String),
        argv: Vec<String>,
        env: Vec<(String, String)>,
        files: Vec<(String, Vec<u8>)>,
        retries: u16,
        timeout: Option<f64>,
        priority: i16,
        copies: Option<u8>,
        printed: bool,
        detached: bool,
        needs: Vec<(String, String)>,
    ) -> PyResult<Handle> {
        let (own_name, name, program) = names;
        let mut all = Needs::default();
        needs
            .iter()
            .try_for_each(|(name, text)| all.set(name, text))
            .map_err(PyValueError::new_err)?;
        // Nodes have the versions of Python that they run as labels.
        all.nodes.on.extend(argv.first().cloned());
        let needs = all;
        let timeout = timeout.and_then(|t| Duration::try_from_secs_f64(t).ok());
        let mut held = Vec::with_capacity(files.len());
        let put = async {
            let mut stored: Vec<(String, StoredBlob)> = Vec::with_capacity(files.len());
            for (path, bytes) in files {
                let (blob, file) = self.streams.put(&self.client, bytes.into()).await?;
                stored.push((path, blob));
                held.push(file);
            }
            let files = stored;
            let function = Function {
                name,
                program,
                argv,
                needs,
                env,
                files,
                retries,
                timeout,
                priority,
                copies,
                printed,
                detached,
            };
            let graph = Arc::downgrade(&self.graph);
            let leaves = move |id| graph.upgrade().is_some_and(|graph| lock(&graph).is_needed(id));
            Ok(Calls::new(self.streams.clone(), function, self.sender.clone(), Arc::new(leaves)))
        };
        let calls = finish(py, &self.runtime, put)?;
        let (new, mut functions) = (Arc::new(Callee::new(own_name, calls)), lock(&self.functions));
        // Functions end only here: in a forked process, where Python may drop the last handle, nothing must touch the runtime.
        if functions.len() == functions.capacity() {
            functions.retain(|function| Arc::strong_count(function) > 1);
            let used = functions.len();
            functions.reserve(used);
        }
        functions.push(new.clone());
        Ok(Handle { callee: new, _files: held })
    }

    /// Returns the path of the node's socket.
    fn socket(&self) -> PathBuf {
        self.client.socket().to_owned()
    }

    /// Returns the directory from which the node can take files without a copy. It may not exist
    /// here, if the node is in a container.
    fn incoming(&self) -> &str {
        &self.incoming
    }

    /// Cancels a job, or only one task of it.
    #[pyo3(signature = (job, task=None))]
    fn cancel(&self, py: Python<'_>, job: &str, task: Option<u32>) -> PyResult<()> {
        let job = id(job)?;
        let cancel = async {
            match task {
                Some(task) => self.client.cancel_tasks(job, task, 1).await,
                None => self.client.cancel(job).await,
            }
        };
        finish(py, &self.runtime, cancel).map(drop)
    }

    /// Cancels `count` tasks of a job.
    fn cancel_tasks(&self, py: Python<'_>, job: &str, first: u32, count: u32) -> PyResult<()> {
        finish(py, &self.runtime, self.client.cancel_tasks(id(job)?, first, count)).map(drop)
    }

    /// Returns the tasks of a job that do not run yet.
    fn waiting(&self, py: Python<'_>, job: &str) -> PyResult<Vec<u32>> {
        let job = id(job)?;
        let list = async {
            let (mut all, mut from) = (Vec::new(), Some(0));
            while let Some(first) = from {
                let page = self.client.tasks(job, Some(TaskState::Waiting), first, None).await?;
                all.extend(page.tasks.iter().flat_map(|row| row.task..row.task + row.count));
                from = page.next;
            }
            Ok(all)
        };
        finish(py, &self.runtime, list)
    }

    /// Returns what a task wrote to stdout or stderr so far, or only the `first` part of it, which is an error before the task begins.
    #[pyo3(signature = (job, task, stderr, first=false))]
    fn logs<'py>(
        &self,
        py: Python<'py>,
        job: &str,
        task: u32,
        stderr: bool,
        first: bool,
    ) -> PyResult<Bound<'py, PyBytes>> {
        let job = id(job)?;
        let read = async {
            let mut chunks = match self.client.logs(job, task, stderr, false).await {
                Err(ClientError::Problem(p)) if p.code == Code::NotStarted && !first => {
                    return Ok(Vec::new());
                }
                chunks => chunks?,
            };
            let mut all = Vec::new();
            while let Some(chunk) = chunks.next().await? {
                all.extend_from_slice(&chunk);
                if first {
                    break;
                }
            }
            Ok(all)
        };
        Ok(PyBytes::new(py, &finish(py, &self.runtime, read)?))
    }

    /// Returns the full id of the job that begins with these digits, and the number of its tasks.
    fn find(&self, py: Python<'_>, job: &str) -> PyResult<(String, u64)> {
        let found = self.at_once(py, |client| async move { client.job(job).await })?.summary;
        Ok((found.job.to_string(), found.counts.total))
    }

    /// Returns the state of a task: `waiting`, `running`, `succeeded`, `failed` or `cancelled`. One that waits for its next attempt is `running`.
    /// With `at_once` it does not wait for members that are away.
    #[pyo3(signature = (job, task, at_once = false))]
    fn state(&self, py: Python<'_>, job: &str, task: u32, at_once: bool) -> PyResult<&'static str> {
        let job = id(job)?;
        let page = match at_once {
            true => self
                .at_once(py, |client| async move { client.tasks(job, None, task, Some(1)).await }),
            false => finish(py, &self.runtime, self.client.tasks(job, None, task, Some(1))),
        }?;
        match page.tasks.first() {
            Some(row) if row.cause == Some(TaskCause::Cancelled) => Ok(TaskState::Cancelled.word()),
            Some(row) if row.state == TaskState::Waiting && row.tries > 0 => Ok("running"),
            Some(row) => Ok(row.state.word()),
            None => Err(NoSuchJob::new_err(format!("job {} has no task {task}", job.short()))),
        }
    }

    /// Tells the node that somebody has the id of a call, and may ask for its result later.
    fn want(&self, py: Python<'_>, job: &str) -> PyResult<()> {
        let told = self.client.want(id(job)?, filch_client::api::Wanter::Anybody);
        // A node that stands still reads the request later, if at all.
        finish(py, &self.runtime, async {
            tokio::time::timeout(AGAIN, told).await.unwrap_or(Ok(()))
        })
    }

    /// Returns whether a job is on as many disks as it should be, or on `most`, or on those of all nodes that are there and have room.
    fn has_copies(&self, py: Python<'_>, job: &str, most: u8) -> PyResult<bool> {
        finish(py, &self.runtime, async {
            let job = self.client.job(job).await?.summary;
            let want = job.want_copies.min(most);
            if job.copies == 0 || job.copies >= want {
                return Ok(job.copies > 0);
            }
            let nodes = self.client.nodes().await?.nodes;
            let could = |n: &&Member| n.this || n.alive && !n.draining && n.disk != Disk::Full;
            Ok(nodes.iter().filter(could).count() <= job.copies.into())
        })
    }

    /// Returns the nodes that take tasks: the name of each, its slots, and the versions of Python that
    /// it has, such as `python3.11`.
    fn nodes(&self, py: Python<'_>) -> PyResult<Vec<(String, u16, Vec<String>)>> {
        let list = finish(py, &self.runtime, self.client.nodes())?;
        let versions = |capabilities: Vec<String>| {
            capabilities.into_iter().filter(|offer| offer.starts_with("python")).collect()
        };
        let nodes = list.nodes.into_iter().filter(takes);
        Ok(nodes.map(|n| (n.name, n.slots, versions(n.capabilities))).collect())
    }

    /// Returns the id, the name and the number of running tasks of jobs, the newest first: the `active` ones, or else all, with the calls of
    /// each program as one.
    fn jobs(&self, py: Python<'_>, active: bool) -> PyResult<Vec<(String, String, u64)>> {
        let list = self.client.jobs(Some(MAX_PAGE), active.then_some(JobState::Active), active);
        let jobs = finish(py, &self.runtime, list)?.jobs.into_iter();
        Ok(jobs.map(|job| (job.job.to_string(), job.name, job.counts.running)).collect())
    }

    /// Moves files into a job that keeps them, and returns its id. `files` are pairs of a name and an absolute path.
    fn keep(&self, py: Python<'_>, name: String, files: Vec<(String, String)>) -> PyResult<String> {
        Ok(finish(py, &self.runtime, kept::keep(&self.client, name, files))?.to_string())
    }

    /// Follows a task that another program called. `news` reports its end under this number.
    fn follow(&self, job: &str, task: u32, call: u64) -> PyResult<()> {
        let job = id(job)?;
        let (streams, news) = (self.streams.clone(), self.sender.clone());
        self.runtime.spawn(filch_client::follow_task(streams, job, task, call, news));
        Ok(())
    }
}

impl Session {
    /// Makes a request that a web page may wait for. If only members that are away may have the answer, that is a `NodeError` at once.
    fn at_once<T: Send, F: Future<Output = Result<T, ClientError>> + Send>(
        &self,
        py: Python<'_>,
        request: impl FnOnce(Client) -> F,
    ) -> PyResult<T> {
        let work = request(self.client.without_waiting_for_members());
        let answer = finish(py, &self.runtime, async { Ok(work.await) })?;
        answer.map_err(|e| match e.away() {
            [] => refused(&e),
            _ => NodeError::new_err(refused(&e).value(py).to_string()),
        })
    }

    /// Puts the long data and the files of a call into the store of the node.
    async fn store(
        &self,
        call: &mut Call,
        long: Option<String>,
        files: Vec<(String, String)>,
    ) -> Result<(), ClientError> {
        if let Some(path) = long {
            let StoredBlob { blob, len } = store_long(&self.client, path).await?;
            call.files.push(input(DATA.into(), blob, len, Mode::PLAIN));
        }
        let (data, files): (Vec<_>, Vec<_>) =
            files.into_iter().partition(|(_, path)| path.starts_with(NAMED));
        for (place, name) in data {
            let (file, nodes) = self.named(name.trim_start_matches(NAMED)).await?;
            let end = if file.path.ends_with('/') { "/" } else { "" };
            call.files.push(input(format!("{place}{end}"), file.blob, file.len, file.mode));
            call.sources = call.sources.iter().copied().chain(nodes).collect();
        }
        let (places, paths): (Vec<String>, Vec<String>) = files.into_iter().unzip();
        let files = self.recent.ingest(&self.client, &paths).await?;
        for (place, file) in places.into_iter().zip(files) {
            call.files.push(input(place, file.blob, file.len, file.mode));
        }
        Ok(())
    }

    /// Returns named data of the cluster, such as `hg38` or `hg38@2`, and the nodes that have them.
    async fn named(&self, text: &str) -> Result<(InFile, Vec<NodeId>), ClientError> {
        let (name, version) = text.split_once('@').unwrap_or((text, ""));
        let found = self.client.versions_with(name, version).await?;
        let overtaken = found.overtaken().filter(|_| version.is_empty());
        let file = match (&found.named(version)[..], overtaken) {
            ([], _) => None,
            ([(_, job)], None) => self.client.file_of(job).await?,
            ([(top, _)], Some(other)) => {
                let (top, other) = (top.version, other.version);
                let why = format!(
                    "{name}@{other} seems to be newer than {name}@{top}; name one, or remove the wrong one with `filch data rm`"
                );
                return Err(std::io::Error::other(why).into());
            }
            _ => {
                let why =
                    format!("two nodes have put `{text}` at once; see `filch data log {name}`");
                return Err(std::io::Error::other(why).into());
            }
        };
        file.ok_or_else(|| {
            let why = format!("there are no data `{text}`; `filch data ls` lists the names");
            std::io::Error::new(std::io::ErrorKind::NotFound, why).into()
        })
    }
}

/// Puts a file into the store of the node, which may take it away.
async fn store_long(client: &Client, path: String) -> Result<StoredBlob, ClientError> {
    let file = tokio::fs::File::open(&path).await;
    match client.take_file(path).await {
        Ok(file) => Ok(StoredBlob { blob: file.blob, len: file.len }),
        Err(ClientError::Problem(p))
            if !matches!(p.code, Code::FileMissing | Code::FileUnreadable) =>
        {
            Err((*p).into())
        }
        // A node in a container, or of another user, has no access to this program's files. One that
        // ended may have taken the file before.
        Err(_) => {
            let mut bytes = Vec::new();
            file?.read_to_end(&mut bytes).await?;
            client.put_blob(bytes).await
        }
    }
}

/// Returns whether a node takes tasks.
fn takes(node: &Member) -> bool {
    node.alive && !node.draining && node.slots > 0
}

/// Tells the node that this process is there until `stay` closes, again if the node was away.
async fn attend(client: Client, mut stay: watch::Receiver<()>) {
    while stay.has_changed().is_ok() {
        let (leave, pieces) = mpsc::channel(1);
        let attended = client.attend(pieces);
        tokio::pin!(attended);
        tokio::select! {
            _ = &mut attended => tokio::time::sleep(AGAIN).await,
            _ = stay.changed() => {
                drop(leave);
                let _ = attended.await;
            }
        }
    }
}

fn input(path: String, blob: BlobId, len: u64, mode: Mode) -> InFile {
    InFile { path, blob, len, mode, moved: false }
}

fn id(text: &str) -> PyResult<JobId> {
    text.parse().map_err(|_| NodeError::new_err(format!("`{text}` is no id of a job")))
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

#[pymodule]
fn _filch(m: &Bound<'_, PyModule>) -> PyResult<()> {
    m.add_function(wrap_pyfunction!(locks::read_keeping_locks, m)?)?;
    m.add_function(wrap_pyfunction!(memfd_create, m)?)?;
    m.add_function(wrap_pyfunction!(refuse_exposed, m)?)?;
    m.add_function(wrap_pyfunction!(refuse_planted, m)?)?;
    m.add_class::<Session>()?;
    m.add_class::<Calling>()
}
