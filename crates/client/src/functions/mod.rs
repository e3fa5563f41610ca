//! Calls of functions that workers serve, in any number. Calls that arrive during a submit become
//! the tasks of the next job.

pub(crate) mod files;
mod follow;
mod sender;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use filch_api::TaskCause;
use filch_api::files::StoredBlob;
use filch_types::manifest::InFile;
use filch_types::{BlobRef, JobId, NodeId};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

pub use self::files::HeldFile;
pub use self::follow::{follow_task, value_left};
use self::sender::Sender;
use crate::needs::Needs;
use crate::streams::Streams;

/// Maximum number of calls that wait to be sent. Further calls block.
const MAX_WAITING: usize = 200_000;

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
    /// The job of the call was deleted before its answer came. Has the text of that error.
    Deleted(String),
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
