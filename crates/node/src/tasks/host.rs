//! Access of the executors to the blob store.

use std::fs::Permissions;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use filch_blobs::{BlobStore, PutError, ReadError, Take};
use filch_exec::{Host, HostError};
use filch_types::items::Reader;
use filch_types::manifest::InFile;
use filch_types::{BlobId, BlobRef, Content};

use crate::transfer::{Kind, Lists};

/// Function that is told of a missing blob that the node should have.
pub type Lost = Arc<dyn Fn(BlobId) + Send + Sync>;

/// The blob store and the item lists, as executors see them.
pub struct StoreHost {
    store: BlobStore,
    lists: Arc<Lists>,
    lost: Lost,
}

impl StoreHost {
    pub fn new(store: BlobStore, lists: Arc<Lists>, lost: Lost) -> Self {
        Self { store, lists, lost }
    }

    fn unread(&self, blob: BlobId, e: &ReadError, why: String) -> HostError {
        if matches!(e, ReadError::Missing(_) | ReadError::Damaged(_)) {
            (self.lost)(blob);
            return HostError::Unavailable(why);
        }
        HostError::Io(why)
    }

    /// Makes room if a write of `len` bytes has failed for want of it. Returns true if it is there now.
    fn made_room(&self, e: &std::io::Error, len: u64) -> bool {
        if filch_disk::lacks_room(e) {
            self.store.was_refused(len, len / 2);
        }
        filch_disk::is_full(e) && self.store.ask_for_room(len)
    }

    fn kept(&self, put: Result<BlobRef, PutError>) -> Result<Content, HostError> {
        put.map(Content::from).map_err(|e| {
            let why = e.to_string();
            match why.strip_prefix("the disk is full: ") {
                Some(why) if e.is_full() => HostError::Full(why.to_owned()),
                _ => HostError::Io(why),
            }
        })
    }
}

impl Host for StoreHost {
    fn items(&self, list: BlobId, len: u64) -> Result<Arc<Reader<Vec<u8>>>, HostError> {
        self.lists.get(list, len).map_err(|e| {
            if e.kind == Kind::Lost {
                (self.lost)(list);
            }
            HostError::Unavailable(e.to_string())
        })
    }

    fn place(&self, file: &InFile, dest: &Path) -> Result<(), HostError> {
        let place = || self.store.place(file.blob, dest, 0o600);
        let placed = match place() {
            Err(ReadError::Io { source, .. }) if self.made_room(&source, file.len) => place(),
            placed => placed,
        };
        let made = placed.map_err(|e| self.unread(file.blob, &e, format!("{}: {e}", file.path)))?;
        // The umask of this process must not matter.
        made.set_permissions(Permissions::from_mode(file.mode.bits()))
            .map_err(|e| HostError::Io(format!("{}: {e}", file.path)))
    }

    fn lacked_room(&self, left_by_quota: Option<u64>) {
        if let Some(free) = left_by_quota {
            self.store.was_refused(free, free);
        }
        // Nobody knows what the task needs. The next attempt finds twice as much, or what finished jobs can give.
        let free = self.store.usage().free;
        let _ = [1, 2, 4, 8]
            .iter()
            .any(|part| self.store.ask_for_room(free.saturating_add(free / part)));
    }

    fn path(&self, blob: BlobId) -> Result<Option<PathBuf>, HostError> {
        self.store.file(blob).map_err(|e| self.unread(blob, &e, e.to_string()))
    }

    fn read(&self, blob: BlobId, len: u64) -> Result<Vec<u8>, HostError> {
        self.store.read(blob, len).map_err(|e| self.unread(blob, &e, e.to_string()))
    }

    fn open(&self, blob: BlobId) -> Result<Box<dyn Read>, HostError> {
        match self.store.open_read(blob, 0) {
            Ok(reader) => Ok(Box::new(reader)),
            Err(e) => {
                if matches!(e, ReadError::Missing(_) | ReadError::Damaged(_)) {
                    (self.lost)(blob);
                }
                Err(HostError::Unavailable(e.to_string()))
            }
        }
    }

    fn keep(
        &self,
        path: &Path,
        inline_max: usize,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<Content, HostError> {
        let io = |e: std::io::Error| HostError::Io(format!("{}: {e}", path.display()));
        let len = std::fs::metadata(path).map_err(io)?.len();
        if usize::try_from(len).is_ok_and(|len| len <= inline_max) {
            // No process is left that could make the file longer.
            return Ok(Content::Inline(std::fs::read(path).map_err(io)?));
        }
        self.kept(self.store.put_file_unless(path, Take::Move, is_stopped))
    }

    fn keep_bytes(&self, bytes: Vec<u8>, inline_max: usize) -> Result<Content, HostError> {
        if bytes.len() <= inline_max {
            return Ok(Content::Inline(bytes));
        }
        self.kept(self.store.put_bytes(&bytes))
    }
}
