//! Calls of functions that workers serve, in any number. Calls that arrive during a submit become
//! the tasks of the next job.

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use filch_api::files::StoredBlob;
use filch_api::{
    CallsRequest, Code, Data, JobState, Problem, SubmitRequest, TaskCause, TaskResult, TaskState,
    routes,
};
use filch_types::items::{Item, Writer};
use filch_types::manifest::{Generator, InFile, Program, Step, TaskLimits, Timeout};
use filch_types::template::Template;
use filch_types::{BlobId, BlobRef, JobId, JobSpec, Mode, NodeId, limits};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{OwnedSemaphorePermit, mpsc, watch};
use tokio::time::{Instant, timeout_at};

use crate::needs::Needs;
use crate::streams::{Following, Streams};
use crate::submit::{StoredInput, Submit};
use crate::{Client, ClientError, Follow, JobError, Stage, Update, Updates};

/// Maximum number of calls in one job. The first results should not wait until a long queue is
/// packed.
const MAX_BATCH: usize = 20_000;
/// Number of calls in a row that are worth a job of their own.
const ROW: usize = 1000;
/// Maximum size of the arguments in one job, without files.
const MAX_BATCH_BYTES: usize = 16 * 1024 * 1024;
/// Maximum number of calls that wait to be sent. Further calls block.
const MAX_WAITING: usize = 200_000;
/// Shortest time that a call takes when there are many. As long as a node has enough of them, further calls are gathered, up to `MAX_GATHERING`:
/// each job costs the node some milliseconds, however few calls it has.
const EACH: Duration = Duration::from_micros(20);
const MAX_GATHERING: Duration = Duration::from_millis(100);
/// Longest time for which a job is followed after its last result.
const LINGER: Duration = Duration::from_millis(10);
/// Longest time for which a call waits for those that follow it.
const FOLLOWING: Duration = Duration::from_millis(10);
/// Size in bytes from which on a result is read from the node's own file if possible.
const LONG_VALUE: u64 = 1024 * 1024;
/// Maximum size in bytes of one result, and of what a call has printed.
const MAX_VALUE: usize = 8 * 1024 * 1024 * 1024;

/// A function that a worker serves: a program that starts once and then gets calls
/// (`docs/workers.md`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Function {
    /// Name of the function.
    pub name: String,
    /// Name of the program that calls it.
    pub program: String,
    /// Program and arguments of the worker.
    pub argv: Vec<String>,
    /// What each call needs of its node. Nodes that have a version of Python have a label such as `python3.11`.
    pub needs: Needs,
    /// Environment of the worker.
    pub env: Vec<(String, String)>,
    /// Files of the worker, as [`Streams::put`] has stored them. Files below `call/` can differ between
    /// functions that share a worker.
    pub files: Vec<(String, StoredBlob)>,
    /// Number of further attempts after a failure.
    pub retries: u16,
    /// Time limit of an attempt.
    pub timeout: Option<Duration>,
    /// Jobs with a higher priority run first.
    pub priority: i16,
    /// Number of nodes that keep the calls, if not the usual one.
    pub copies: Option<u8>,
    /// True if [`News::Printed`] is wanted.
    pub printed: bool,
    /// True if the calls go on when this process is killed, although it says that it is there ([`Client::attend`]).
    pub detached: bool,
}

/// One call of a function.
#[derive(Clone, Debug, Default)]
pub struct Call {
    /// Number that the caller chooses. All news about the call carry it.
    pub id: u64,
    /// The call in a line for people, such as `train(0.1, seed=5)`. May be empty.
    pub made: String,
    /// Data for the worker.
    pub data: Vec<u8>,
    /// Input files of the call.
    pub files: Vec<InFile>,
    /// Nodes that have some of these files.
    pub sources: Box<[NodeId]>,
    /// Jobs that must have ended before it begins, in whatever way.
    pub after: Vec<JobId>,
    /// True if another call follows at once. This one waits for it for a moment, so that they are tasks of one job and begin in their order.
    pub has_more: bool,
}

/// News about calls.
#[derive(Debug)]
pub enum News {
    /// The node has stored calls as tasks of a job.
    Sent {
        /// The job.
        job: JobId,
        /// The index of each task, and its call.
        calls: Vec<(u32, u64)>,
    },
    /// The call has written something. `Done` follows.
    Printed {
        /// The call.
        id: u64,
        /// Text on stdout.
        stdout: Vec<u8>,
        /// Text on stderr.
        stderr: Vec<u8>,
    },
    /// The call has ended.
    Done {
        /// The call.
        id: u64,
        /// The way in which the call ended.
        ending: Ending,
    },
}

/// The way in which a call ended.
#[derive(Debug)]
pub enum Ending {
    /// The call succeeded with this result of the worker.
    Value(Vec<u8>),
    /// The call succeeded, and this file has the result. It belongs to the node, which may remove it:
    /// open it soon, and only for reading.
    File(PathBuf),
    /// The call succeeded, and its result has stayed on the node, as a blob of this job ([`value_left`]).
    Left(JobId, BlobRef),
    /// The call failed: the cause, the value that the worker returned nevertheless, and the end of
    /// its stderr.
    Failed(TaskCause, Vec<u8>, String),
    /// The call was cancelled.
    Cancelled,
    /// No answer will arrive, for this reason.
    Lost(String),
}

/// Says of a call whether its result stays on the node, if it is too long to come with the news of its end.
pub type Leaves = Arc<dyn Fn(u64) -> bool + Send + Sync>;

/// Sends the calls of one function.
#[derive(Clone, Debug)]
pub struct Calls {
    queue: mpsc::Sender<Box<Call>>,
    /// Time until which calls do not gather.
    hurries: watch::Sender<Instant>,
}

impl Calls {
    /// Begins to accept calls of a function. News about them go to `news`; when that is closed, the
    /// calls end. Needs a tokio runtime.
    pub fn new(
        streams: Streams,
        function: Function,
        news: mpsc::Sender<News>,
        leaves: Leaves,
    ) -> Self {
        let (queue, calls) = mpsc::channel(MAX_WAITING);
        let (function, open_calls) = (Arc::new(function), Arc::default());
        let sender = Sender { streams, function, news, leaves, open_calls };
        let (hurries, hurried) = watch::channel(Instant::now());
        tokio::spawn(sender.run(calls, hurried));
        Self { queue, hurries }
    }
    /// Sends the calls of the next second at once, also if the node has enough to do: somebody waits until it has them.
    pub fn hurry(&self) {
        self.hurries.send_replace(Instant::now() + Duration::from_secs(1));
    }
    /// Makes a call. Waits while too many calls wait to be sent. Returns false if nobody receives
    /// the news any more.
    pub async fn call(&self, call: Box<Call>) -> bool {
        self.queue.send(call).await.is_ok()
    }
    /// Makes a call, unless that needs waiting: then the call comes back.
    pub fn try_call(&self, call: Box<Call>) -> Option<Box<Call>> {
        self.queue.try_send(call).err().map(TrySendError::into_inner)
    }
    /// Makes a call like [`Calls::call`], but from a thread outside of the runtime.
    pub fn call_blocking(&self, call: Box<Call>) -> bool {
        self.queue.blocking_send(call).is_ok()
    }
}

/// Calls in their order. Each is moved several times on its way, so it has a box.
type Queue = VecDeque<Box<Call>>;

/// A job with calls that is to be submitted.
struct Request {
    calls: CallsRequest,
    how: Follow,
    /// Files of its function, for a node that has removed them.
    files: Vec<Bytes>,
}

#[derive(Clone)]
struct Sender {
    streams: Streams,
    function: Arc<Function>,
    news: mpsc::Sender<News>,
    leaves: Leaves,
    /// Number of calls in jobs that have not ended.
    open_calls: Arc<AtomicU32>,
}

impl Sender {
    async fn run(
        self,
        mut calls: mpsc::Receiver<Box<Call>>,
        mut hurried: watch::Receiver<Instant>,
    ) {
        let (mut batch, mut left) = (Vec::new(), Queue::new());
        loop {
            if left.is_empty() {
                if calls.recv_many(&mut batch, MAX_BATCH).await == 0 {
                    return;
                }
                let until = Instant::now() + FOLLOWING;
                while batch.last().is_some_and(|call| call.has_more)
                    && let Ok(1..) = timeout_at(until, calls.recv_many(&mut batch, MAX_BATCH)).await
                {
                }
                let enough = EACH.saturating_mul(self.open_calls.load(Ordering::Relaxed));
                if enough.as_millis() > 0 && batch.len() < MAX_BATCH {
                    let hurry = hurried.wait_for(|until| *until > Instant::now());
                    let _ = tokio::time::timeout(enough.min(MAX_GATHERING), hurry).await;
                }
            }
            let permit = self.streams.permit().await;
            left.extend(batch.drain(..));
            while left.len() < MAX_BATCH
                && let Ok(call) = calls.try_recv()
            {
                left.push_back(call);
            }
            let now = take(&mut left);
            let ids: Vec<u64> = now.iter().map(|c| c.id).collect();
            match self.prepare(now).await {
                Ok(request) => self.begin(request, ids, permit).await,
                Err(e) => self.lost(ids, &e).await,
            }
        }
    }

    /// Submits a job. If members are away that may know a job which it waits for, that is tried again beside later ones.
    async fn begin(&self, request: Request, ids: Vec<u64>, permit: OwnedSemaphorePermit) {
        let is_early = |sent: &Result<Updates, ClientError>| {
            sent.as_ref().is_err_and(|e| !e.away().is_empty())
        };
        let sent = self.submit(&request).await;
        if !is_early(&sent) {
            return self.follow(sent, request.how, ids, permit).await;
        }
        let (this, until) = (self.clone(), Instant::now() + self.streams.client().patience);
        tokio::spawn(async move {
            loop {
                let permit = this.streams.next_try().await;
                let sent = this.submit(&request).await;
                if !is_early(&sent) || Instant::now() >= until {
                    return this.follow(sent, request.how, ids, permit).await;
                }
            }
        });
    }

    /// Reports that calls were sent, and from then on their results.
    async fn follow(
        &self,
        sent: Result<Updates, ClientError>,
        how: Follow,
        ids: Vec<u64>,
        permit: OwnedSemaphorePermit,
    ) {
        let updates = match sent {
            Ok(updates) => updates,
            Err(e) => return self.lost(ids, &e).await,
        };
        let (job, calls) = (updates.job(), (0..).zip(ids.iter().copied()).collect());
        let _ = self.news.send(News::Sent { job, calls }).await;
        let (this, count) = (self.clone(), u32::try_from(ids.len()).unwrap_or(u32::MAX));
        this.open_calls.fetch_add(count, Ordering::Relaxed);
        tokio::spawn(async move {
            let Self { streams, function, news, leaves, open_calls } = this;
            let updates = Following::begin(&streams, how, (updates, permit));
            let (open, wishes) = ((0..).zip(ids).collect(), (function.printed, &*leaves));
            follow(streams.client(), Ok(updates), open, wishes, &news).await;
            open_calls.fetch_sub(count, Ordering::Relaxed);
        });
    }

    async fn lost(&self, ids: Vec<u64>, why: &ClientError) {
        for id in ids {
            let _ = self.news.send(News::Done { id, ending: Ending::Lost(why.to_string()) }).await;
        }
    }

    /// Makes one job of calls.
    async fn prepare(&self, mut calls: Queue) -> Result<Request, ClientError> {
        let mut list = Writer::default();
        let mut closure = (0u64, 0u32);
        let name = self.name(calls.make_contiguous());
        let after = calls.front().map(|call| call.after.clone()).unwrap_or_default();
        let sources = crate::data::sources(calls.iter().flat_map(|c| c.sources.to_vec()).collect());
        for call in calls {
            closure.0 += call.files.iter().map(|f| f.len).sum::<u64>();
            closure.1 += u32::try_from(call.files.len()).unwrap_or(u32::MAX);
            let values = Some(call.made).filter(|made| !made.is_empty()).into_iter().collect();
            let item = Item { values, inputs: call.files, data: call.data, ..Item::default() };
            list.push(&item).map_err(JobError::from)?;
        }
        let count = list.count();
        let list = Bytes::from(list.finish());
        let short = list.len() <= routes::MAX_CALLS_LIST;
        let id = match short {
            true => BlobId::of(&list),
            false => self.streams.client().put_blob(list.clone()).await?.blob,
        };
        let spec = self.spec(BlobRef { id, len: list.len() as u64 }, count, closure);
        let spec = JobSpec { name, after, after_any: true, sources, ..spec };
        // No files are delivered, so the umask does not matter, and to find it takes time.
        let (nonce, umask) = (crate::nonce()?, Mode::from(0o022));
        let (deliver_to, read_ms, copies) = (None, None, self.function.copies);
        let job =
            SubmitRequest { nonce, spec, deliver_to, umask, read_ms, elsewhere: false, copies };
        let request = CallsRequest::new(job, short.then_some(&list));
        let files = self.streams.kept(&self.function.files);
        let given = files.iter().cloned().chain([list]).map(StoredInput::Bytes).collect();
        let submit = Submit { given, ..request.job.clone().into() };
        let how = Follow { submit: Some(Arc::new(submit)), ..how() };
        Ok(Request { calls: request, how, files })
    }

    /// Submits a job. The nonce stays the same, so that another attempt after a lost connection gives the same job.
    async fn submit(
        &self,
        Request { calls, how, files }: &Request,
    ) -> Result<Updates, ClientError> {
        let client = self.streams.client().without_waiting_for_members();
        match client.submit_calls(calls, how).await {
            Err(ClientError::Problem(p)) if p.code == Code::NoSuchBlob => {
                for file in files {
                    client.put_blob(file.clone()).await?;
                }
                client.submit_calls(calls, how).await
            }
            sent => sent,
        }
    }

    /// Returns the name of the job for these calls, such as `train(0.1, seed=5) in sweep.py`.
    fn name(&self, calls: &[Box<Call>]) -> String {
        let f = &*self.function;
        let what = match calls {
            [one] if !one.made.is_empty() => &one.made,
            _ => &f.name,
        };
        let place = if f.program.is_empty() { String::new() } else { format!(" in {}", f.program) };
        let room = limits::MAX_NAME.saturating_sub(place.len());
        let what = what.get(..what.floor_char_boundary(room)).unwrap_or_default();
        format!(
            "{what}{}",
            place.get(..place.floor_char_boundary(limits::MAX_NAME)).unwrap_or_default()
        )
    }

    fn spec(&self, list: BlobRef, count: u32, (bytes, blobs): (u64, u32)) -> JobSpec {
        let f = &*self.function;
        let len = list.len;
        let inputs = f.files.iter().map(|(path, blob)| InFile {
            path: path.clone(),
            blob: blob.blob,
            len: blob.len,
            mode: Default::default(),
            moved: false,
        });
        let step = Step {
            tasks: Generator::Items { list: list.id, len, count },
            env: f.env.iter().map(|(k, v)| (k.clone(), Template::literal(v))).collect(),
            inputs: inputs.collect(),
            // Callers use a result before it is final, so there must be no second one.
            limits: TaskLimits {
                timeout: f.timeout.map(Timeout::from),
                speculate: false,
                ..TaskLimits::default()
            },
            retries: f.retries,
            resources: f.needs.resources.clone(),
            nodes: f.needs.nodes.clone(),
            ..Step::new(Program::Worker { argv: f.argv.clone(), args: Vec::new() })
        };
        let own = f.files.iter().map(|(_, b)| b.len).sum::<u64>();
        JobSpec {
            account: crate::account(!f.detached),
            program: f.program.clone(),
            priority: f.priority,
            attended: true,
            steps: vec![step],
            closure_bytes: bytes + own + len,
            closure_blobs: blobs + 1 + u32::try_from(f.files.len()).unwrap_or(u32::MAX),
            ..JobSpec::default()
        }
    }
}

/// Takes the next calls that fit into one job: the first one, and others that wait for the same jobs. The rest stays in its order.
fn take(left: &mut Queue) -> Queue {
    let mut bytes = 0usize;
    let after = left.front().map(|c| c.after.clone()).unwrap_or_default();
    let mut now = Queue::with_capacity(left.len().min(MAX_BATCH));
    let all = left.len();
    for seen in 0..all {
        // Of a large graph, calls that wait for the same jobs come in rows: nothing needs to move for them.
        if seen == now.len()
            && seen >= ROW
            && (seen >= MAX_BATCH || left.front().is_some_and(|call| call.after != after))
        {
            break;
        }
        let Some(call) = left.pop_front() else { break };
        if call.after == after {
            bytes = bytes.saturating_add(call.made.len() + call.data.len() + 16);
        }
        if now.is_empty()
            || call.after == after && now.len() < MAX_BATCH && bytes <= MAX_BATCH_BYTES
        {
            now.push_back(call);
        } else {
            left.push_back(call);
        }
    }
    now
}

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

fn how() -> Follow {
    Follow { follow: true, stage: Stage::Visible, ..Follow::default() }
}

/// Reports the results of a job until it has ended, with what its tasks wrote if `printed` is true.
async fn follow(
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
                        let ending = ending.await.unwrap_or_else(|e| Ending::Lost(e.to_string()));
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
    let end = end.await.err().map(|e| e.to_string());
    for id in open.into_values() {
        let ending = end.clone().map_or(Ending::Cancelled, Ending::Lost);
        let _ = news.send(News::Done { id, ending }).await;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_that_wait_for_the_same_jobs_become_one_job() {
        let call = |id: u64| Call { id, after: vec![JobId([id as u8 % 2; 32])], ..Call::default() };
        let mut left: Queue = (0..5).map(call).map(Box::new).collect();
        let mut next = || take(&mut left).iter().map(|call| call.id).collect::<Vec<_>>();
        assert_eq!([next(), next(), next()], [vec![0, 2, 4], vec![1, 3], vec![]]);
    }
}
