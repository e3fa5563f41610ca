//! The interface between executors and their node.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use filch_types::items;
use filch_types::manifest::InFile;
use filch_types::{BlobId, Content};

/// Error of the node, never of the task: the attempt comes back as bounced.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HostError {
    /// An input blob is missing or damaged.
    #[error("input unavailable: {0}")]
    Unavailable(String),
    /// There is no room for inputs or outputs.
    #[error("the disk is full: {0}")]
    Full(String),
    /// Any other problem between the node and its disk.
    #[error("{0}")]
    Io(String),
}

/// The node's blob store for executors. Called from slot threads; may block.
pub trait Host: Send + Sync {
    /// Returns the packed item list of a job, which is `len` bytes long. Repeated calls should be
    /// cheap.
    fn items(&self, list: BlobId, len: u64) -> Result<Arc<items::Reader<Vec<u8>>>, HostError>;
    /// Creates the file `dest` with the input's content and mode. Writing to it must not change the
    /// store. The node has fetched the blob before; the parent directory exists, and `dest` does
    /// not.
    fn place(&self, file: &InFile, dest: &Path) -> Result<(), HostError>;
    /// Tells the node that an attempt has found the disk full. It may make room for the next one.
    /// If the disk has reported room all the same, `left_by_quota` are the bytes that the attempt could write. They are free again.
    fn lacked_room(&self, _left_by_quota: Option<u64>) {}
    /// Returns the path of the file in which the node keeps an input, for reading only. `None` if the
    /// input has no file of its own; then it can be placed.
    fn path(&self, _blob: BlobId) -> Result<Option<PathBuf>, HostError> {
        Ok(None)
    }
    /// Takes a collected file into the store. The file may be moved, unless it has a second name,
    /// through which somebody could change the store. At most `inline_max` bytes may come back
    /// inline. Gives up a long file once `is_stopped` returns true.
    fn keep(
        &self,
        path: &Path,
        inline_max: usize,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<Content, HostError>;
    /// Returns a reader of a blob of any length, from its start.
    fn open(&self, blob: BlobId) -> Result<Box<dyn Read>, HostError>;
    /// Returns the bytes of a blob that the node has fetched before.
    fn read(&self, blob: BlobId, len: u64) -> Result<Vec<u8>, HostError>;
    /// Keeps bytes in memory, like `keep`.
    fn keep_bytes(&self, bytes: Vec<u8>, inline_max: usize) -> Result<Content, HostError>;
}
