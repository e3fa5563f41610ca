//! Types for files and bytes that are put into the local store.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use filch_types::{BlobId, BlobRef, Mode};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Problem;

/// A blob in the local store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StoredBlob {
    /// BLAKE3 hash of the bytes.
    pub blob: BlobId,
    /// Length in bytes.
    pub len: u64,
}

impl From<BlobRef> for StoredBlob {
    fn from(BlobRef { id, len }: BlobRef) -> Self {
        Self { blob: id, len }
    }
}

/// The body of `POST /v1/files`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FilesRequest {
    /// Absolute paths of plain files, at most `routes::MAX_FILES`. Symbolic links are followed. A
    /// path with a `/` at its end names a directory, whose blob is a tar archive of its contents.
    pub paths: Vec<String>,
    /// True if the files may be moved into the store, which is faster than a copy. Nobody may have
    /// them open for writing.
    #[serde(default)]
    pub take: bool,
    /// True if the files may reach the disk half a minute after a job that needs them was accepted.
    /// Only together with `take` or `part`.
    #[serde(default)]
    pub later: bool,
    /// Absolute paths inside of the directories in `paths` that are left out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub without: Vec<String>,
    /// Bytes that become the blob, instead of a whole file. Then `paths` has only that file. With `later`, they
    /// may stay there until they reach the disk. Who wants to change the file waits until they are copied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub part: Option<FilePart>,
}

/// Part of a file that the client has open.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FilePart {
    /// Number of the file's device, as `stat` gives it. If the path leads to another file, nothing is read.
    pub device: u64,
    /// Number of the file's inode.
    pub inode: u64,
    /// First byte, from 0.
    pub at: u64,
    /// Number of bytes.
    pub len: u64,
}

/// The file in which a node keeps a blob.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BlobFile {
    /// Path of the file, which is only to be read. `null` for a short blob, which has no file of its
    /// own.
    pub path: Option<String>,
    /// Length in bytes.
    pub len: u64,
}

/// A directory as a client sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SeenDirectory {
    /// Absolute path.
    pub path: String,
    /// Number of the device, as `stat` gives it.
    pub device: u64,
    /// Number of the inode.
    pub inode: u64,
}

impl SeenDirectory {
    /// Returns a directory as this process sees it, if it does and the path is UTF-8.
    pub fn at(path: &Path) -> Option<Self> {
        let meta = std::fs::metadata(path).ok()?;
        Some(Self { path: path.to_str()?.to_owned(), device: meta.dev(), inode: meta.ino() })
    }
}

/// The body of `POST /v1/directories`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DirectoriesRequest {
    /// Directories whose files the client is about to name.
    pub directories: Vec<SeenDirectory>,
}

/// A file as it was when the node read it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct IngestedFile {
    /// Index of the file in the request's paths, from 0.
    pub index: u32,
    /// BLAKE3 hash of the bytes.
    pub blob: BlobId,
    /// Length in bytes.
    pub len: u64,
    /// Permission bits of the file, in octal digits.
    pub mode: Mode,
    /// Time of the last submit whose job wants the file as it is here, in milliseconds since 1970. Absent
    /// if no job has written it, or if somebody has changed it since. For a directory, the latest such time
    /// or other change of a file in it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub written_ms: Option<u64>,
    /// True if the node would not read the file again as long as its inode, length and time of change stay.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_remembered: bool,
}

/// A line of the answer to `POST /v1/files`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum FileLine {
    /// A file of the request is in the store.
    File(IngestedFile),
    /// A large file is being read.
    Progress {
        /// Index of the file in the request's paths, from 0.
        index: u32,
        /// Number of bytes read so far.
        bytes: u64,
    },
    /// The stream ends here, for this reason. Files that were read before stay usable.
    Problem(Problem),
}
