//! A client for filch nodes. Rust programs can do everything with it that the command line can.
//!
//! ```no_run
//! # async fn example() -> Result<(), filch_client::ClientError> {
//! use filch_client::{Client, JobBuilder};
//!
//! let client = Client::discover()?;
//! // A program that runs somewhere in the cluster, called like a function.
//! let call = JobBuilder::command(["uname", "-a"]).submit(&client).await?;
//! println!("{:?}", call.state().await?);
//! println!("{}", String::from_utf8_lossy(&call.result().await?));
//!
//! // A thousand tasks, with their results as they arrive.
//! let job = JobBuilder::command(["sh", "-c", "echo $FILCH_INDEX"]).array(1, 1, 1000).submit(&client).await?;
//! let mut updates = job.follow().await?;
//! while let Some(update) = updates.next().await? {
//!     println!("{update:?}");
//! }
//! # Ok(())
//! # }
//! ```
//!
//! A client keeps no connection: each request opens one to the Unix socket of the node on this
//! machine, which is cheap. The client needs a tokio runtime with IO and time enabled.

#![warn(missing_docs)]

mod account;
mod data;
mod error;
mod functions;
mod http;
mod job;
mod lines;
pub mod needs;
mod reconnect;
mod routes;
mod streams;
mod submit;
mod umask;
mod updates;
mod values;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use account::account;
pub use data::{Version, Versions};
pub use error::ClientError;
pub use filch_api as api;
/// News about a followed job: the lines of the API, and what a client notes between them.
pub use filch_api::ResultLine as Update;
pub use filch_types as types;
pub use functions::{
    Call, Calls, Ending, Function, HeldFile, Leaves, News, follow_task, value_left,
};
pub use job::{
    JobBuilder, JobError, JobErrorKind, JobHandle, Parts, Plan, PlannedTask, Prepared, Rows, Stdin,
    StepsPlan, find,
};
pub use lines::Lines;
pub use routes::{Chunks, Ingest, Submission};
pub use streams::Streams;
pub use submit::{KeptPiece, Submit};
pub use umask::umask;
pub use updates::{Follow, Stage, Updates};
pub use values::Values;

/// A client of the node that listens on one Unix socket.
#[derive(Clone, Debug)]
pub struct Client {
    socket: Arc<Path>,
    /// True once a node was there.
    answered: Arc<AtomicBool>,
    /// True if a node was killed here, so that it may soon be back.
    expected: Arc<AtomicBool>,
    /// Number of times that a request has waited for the node.
    absences: Arc<AtomicU64>,
    /// Maximum time to wait for a node that has gone away.
    patience: Duration,
    /// True if the id in a request may be mistyped.
    shortened: bool,
    /// True if requests wait for members that are away, too.
    waits_for_members: bool,
    /// See [`Client::accepting_relays`].
    accepts_relays: bool,
    listener: reconnect::Listener,
    connections: Option<Arc<http::Connections>>,
}

impl Client {
    /// Creates a client of the node with this socket. Connects only when a request is sent.
    pub fn new(socket: impl Into<PathBuf>) -> Self {
        Self {
            socket: socket.into().into(),
            answered: Arc::default(),
            expected: Arc::default(),
            absences: Arc::default(),
            patience: Duration::ZERO,
            shortened: false,
            waits_for_members: true,
            accepts_relays: false,
            listener: reconnect::Listener::default(),
            connections: None,
        }
    }
    /// Returns a client that uses connections again. It and its clones must stay in one runtime, whose tasks run all the time.
    #[must_use]
    pub fn reusing_connections(self) -> Self {
        Self { connections: Some(Arc::default()), ..self }
    }
    /// Returns a client that only looks at jobs. If their node is too full to make results final, it gets those of other nodes.
    #[must_use]
    pub fn accepting_relays(self) -> Self {
        Self { accepts_relays: true, ..self }
    }
    /// Creates a client of this user's node. `filch_api::paths` describes how the socket is found.
    pub fn discover() -> Result<Self, ClientError> {
        Ok(Self::new(filch_api::paths::Surroundings::of_user(None, None).socket()?))
    }
    /// Returns the path of the socket.
    pub fn socket(&self) -> &Path {
        &self.socket
    }
}

/// Returns the maximum time to wait for a node that has gone away: 60 seconds, or what
/// `FILCH_RECONNECT` says. Fails if that is not a time.
pub fn patience() -> Result<Duration, String> {
    match std::env::var("FILCH_RECONNECT") {
        Ok(text) if !text.is_empty() => humantime::parse_duration(&text)
            .map(|time| time.min(filch_types::limits::MAX_TIME))
            .map_err(|e| format!("FILCH_RECONNECT=`{text}` is not a time: {e}")),
        _ => Ok(Duration::from_secs(60)),
    }
}

/// Returns the working directory of this process.
pub fn working_dir() -> Result<PathBuf, JobError> {
    std::env::current_dir().map_err(|_| {
        JobErrorKind::Directory.error("", "the working directory does not exist any more")
    })
}

/// Returns the time in milliseconds since 1970, for
/// [`SubmitRequest::read_ms`](filch_api::job::SubmitRequest).
pub fn now_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}

/// Returns a random nonce for a new job.
pub fn nonce() -> Result<filch_types::Nonce, ClientError> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes)
        .map_err(|e| ClientError::Io(std::io::Error::other(e.to_string())))?;
    Ok(filch_types::Nonce(bytes))
}
