//! Transfer of blobs between nodes: a small protocol over one stream. Blobs travel in verified
//! pieces, a transfer can be continued, and several nodes can provide the blobs.

mod answers;
mod bad_copies;
pub mod closure;
pub mod facts;
pub mod fetch;
mod flights;
pub mod frame;
mod helpers;
pub mod jobs;
mod lines;
mod lists;
mod origins;
mod patient;
mod peers;
mod pump;
pub mod serve;
pub mod stage;

use std::fmt::Display;

use filch_blobs::{PutError, SyncError};
use filch_types::manifest::InFile;
use filch_types::{BlobId, JobId, NodeId};
use tokio::io::{AsyncRead, AsyncWrite};

pub use fetch::Fetcher;
pub use lists::Lists;
pub use origins::Origins;
pub use patient::Patient;
pub use peers::{OverNetwork, SharedPeers};
pub use serve::Server;

/// Stream to a peer, in both directions.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// Reason why blobs cannot be fetched, read or kept on this node.
#[derive(Debug, thiserror::Error)]
#[error("{why}")]
pub struct TransferError {
    why: String,
    pub kind: Kind,
    /// Nodes that did not answer, and may have what is missing.
    pub away: Vec<NodeId>,
    /// A blob that none of those who were asked has.
    missing: Option<BlobId>,
}

/// Meaning of a failure for this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A blob that should be here is missing or damaged.
    Lost,
    /// A blob does not fit: the disk is full or cannot be written, or the system allows no file of its length.
    Full,
    /// All nodes that were asked have answered, and none of them has a certain blob.
    Absent,
    Other,
}

impl TransferError {
    fn new(kind: Kind, why: impl Display) -> Self {
        Self { why: why.to_string(), kind, away: Vec::new(), missing: None }
    }

    /// Creates the error of a store that does not take what a provider sends.
    fn of_store(e: PutError) -> Self {
        match e {
            PutError::Io { .. } => Self { kind: Kind::Full, ..e.into() },
            e => e.into(),
        }
    }

    /// Names the missing blob as the job does, if it is one of these inputs.
    fn naming(mut self, mut inputs: impl Iterator<Item = InFile>) -> Self {
        if let Some(file) = inputs.find(|file| self.missing == Some(file.blob)) {
            self.why = format!("no node that answers has input `{}`", file.path);
        }
        self
    }

    /// Names the missing blob, if it is one of these files that tasks of a job have made, and says what to do.
    fn made_by(mut self, files: &[(u32, InFile)], job: JobId) -> Self {
        if let Some((task, file)) = files.iter().find(|(_, file)| self.missing == Some(file.blob)) {
            let (path, job) = (&file.path, job.short());
            self.why = format!(
                "no node that answers has a whole copy of `{path}`, which task {task} has made; unless one that is away has, `filch cancel {job}` and submit it again"
            );
        }
        self
    }
}

impl From<PutError> for TransferError {
    fn from(e: PutError) -> Self {
        let lacks_room = e.is_full() || matches!(e, PutError::TooLong { .. });
        let kind = if lacks_room { Kind::Full } else { Kind::Other };
        Self::new(kind, format_args!("blobs cannot be kept: {e}"))
    }
}

impl From<SyncError> for TransferError {
    fn from(e: SyncError) -> Self {
        Self::new(Kind::Other, format_args!("blobs cannot be made durable: {e}"))
    }
}

#[cfg(test)]
mod tests;
