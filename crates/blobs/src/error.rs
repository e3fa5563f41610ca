//! Errors of the blob store, one type per operation.

use std::io;
use std::path::{Path, PathBuf};

use filch_disk::Size;
use filch_types::BlobId;

/// Error when bytes are put into the store. None of them are kept.
#[derive(Debug, thiserror::Error)]
pub enum PutError {
    /// The disk is full. The store can be used further and keeps a reserve for the ledger.
    #[error(
        "the disk is full: {} {}; {} more are needed",
        path.display(),
        match is_quota {
            true => "refuses writes although it reports room, as with a quota".to_owned(),
            false => format!("has {} free, of which {} are kept back", Size(*free), Size(*reserve)),
        },
        Size(*need)
    )]
    Full {
        /// Directory of the store.
        path: PathBuf,
        /// Number of bytes to store.
        need: u64,
        /// Number of free bytes.
        free: u64,
        /// Number of bytes that the store leaves free.
        reserve: u64,
        /// True if the disk reports room all the same. Then `free` is an estimate.
        is_quota: bool,
    },
    /// Another receiver of this blob exists.
    #[error("blob {0} is being received already")]
    Busy(BlobId),
    /// The blob is longer than allowed, or than the disk of the store.
    #[error("a file of {} is too long; here it can have {}", Size(*len), Size(*max))]
    TooLarge {
        /// Claimed length in bytes.
        len: u64,
        max: u64,
    },
    /// The system allows no file of this length. To remove others would not help.
    #[error("the node may not write a file of {} (`ulimit -f`, or the kind of its disk)", Size(*len))]
    TooLong {
        /// Number of bytes to store.
        len: u64,
    },
    /// The path leads to a directory, a device or something else that is not a regular file.
    #[error("{} is not a regular file", path.display())]
    NotAFile { path: PathBuf },
    /// The file was changed while it was read, or does not have the size that the system gives for it.
    #[error(
        "{} changed while it was read, or its size is made up, as in /proc: give filch a copy of it",
        path.display()
    )]
    Changed { path: PathBuf },
    /// The system returned an error about the source or the store.
    #[error("{}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
    /// A sync that had to come first failed.
    #[error(transparent)]
    Sync(#[from] SyncError),
}

/// Error when blobs are made durable.
#[derive(Debug, thiserror::Error)]
pub enum SyncError {
    /// There is no room for the index. Stored blobs stay visible and can be synced later.
    #[error("the disk is full: {why}")]
    Full { why: String },
    /// The blob is not in the store.
    #[error("blob {0} is not in the store")]
    Missing(BlobId),
    /// Any other failure, such as that of fsync. It is unknown what is on disk, so the process must
    /// end without trying again.
    #[error("the blob store failed and this process must end: {0}")]
    Fatal(String),
}

/// Error when a blob is read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The blob is not in the store.
    #[error("blob {0} is not in the store")]
    Missing(BlobId),
    /// The bytes of the blob did not match its name. It was dropped; fetch it again.
    #[error("blob {0} was damaged on disk and has been dropped; it has to be fetched again")]
    Damaged(BlobId),
    /// The blob is longer than the reader allows.
    #[error("blob of {len} bytes, at most {max} were wanted")]
    TooLong {
        len: u64,
        /// Maximum length that the reader allows.
        max: u64,
    },
    /// A transfer of this blob cannot start at this offset.
    #[error(
        "offset {from} of a blob of {len} bytes: not inside it or not a multiple of {}",
        crate::PIECE
    )]
    Offset { from: u64, len: u64 },
    /// The system returned an error about the store or the destination.
    #[error("{}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
}

/// Error that stopped a transfer. The good bytes before it are kept.
#[derive(Debug, thiserror::Error)]
pub enum ReceiveError {
    /// The data at this offset does not belong to the blob, because of the sender or the
    /// connection.
    #[error("the piece at offset {offset} does not belong to blob {id}")]
    BadPiece {
        id: BlobId,
        /// Number of verified bytes before it.
        offset: u64,
    },
    /// The stream ended early or failed.
    #[error("the transfer of blob {id} broke off at {offset} of {len} bytes: {source}")]
    Broken {
        id: BlobId,
        /// Number of verified bytes so far.
        offset: u64,
        len: u64,
        source: io::Error,
    },
    /// `finish` was called before all bytes had arrived.
    #[error("only {offset} of {len} bytes of blob {id} have come")]
    Incomplete {
        id: BlobId,
        /// Number of verified bytes so far.
        offset: u64,
        len: u64,
    },
    /// The store could not take the blob.
    #[error(transparent)]
    Put(#[from] PutError),
}

impl PutError {
    /// Returns true if all that is wrong is a full disk.
    pub fn is_full(&self) -> bool {
        matches!(self, PutError::Full { .. } | PutError::Sync(SyncError::Full { .. }))
    }
    /// Returns true if the process has to end (P2).
    pub fn is_fatal(&self) -> bool {
        matches!(self, PutError::Sync(SyncError::Fatal(_)))
    }
    pub(crate) fn io(path: &Path, source: io::Error) -> Self {
        PutError::Io { path: path.to_owned(), source }
    }
}

impl ReadError {
    pub(crate) fn io(path: &Path, source: io::Error) -> Self {
        ReadError::Io { path: path.to_owned(), source }
    }
}
