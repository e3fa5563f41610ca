//! Large files that were copied into the store, so that who sends the same file again need not wait until it is read.

use std::collections::BTreeMap;
use std::fs::{File, Metadata};
use std::os::unix::fs::MetadataExt;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use filch_types::BlobId;

/// Minimum length of a file that is remembered, in bytes. Shorter ones are read in no time.
const FROM: u64 = 16 << 20;
/// Maximum number of files that are remembered. One more, and all are forgotten.
const MOST: usize = 1000;
/// Age at which a change has another time than the next one: on every file system, and on those whose times have parts of a second.
const SETTLED: Duration = Duration::from_secs(3);
const SETTLED_FINE: Duration = Duration::from_millis(500);

/// What every write to a file changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Version {
    device: u64,
    inode: u64,
    len: u64,
    /// Time of the last change in seconds and nanoseconds.
    changed: (i64, i64),
}

impl Version {
    /// Returns the version of a file that is worth remembering.
    pub fn of(meta: &Metadata) -> Option<Self> {
        let changed = (meta.ctime(), meta.ctime_nsec());
        let version = Self { device: meta.dev(), inode: meta.ino(), len: meta.len(), changed };
        (version.len >= FROM).then_some(version)
    }

    /// Makes the next write show as another version. Returns false if it may not.
    pub fn settles(&self, file: &File) -> bool {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let (seconds, nanos) = (self.changed.0.try_into(), self.changed.1.try_into());
        let (Ok(seconds), Ok(nanos @ 0..1_000_000_000)) = (seconds, nanos) else { return false };
        let age = now.saturating_sub(Duration::new(seconds, nanos));
        let is_settled = age > if nanos == 0 { SETTLED } else { SETTLED_FINE };
        // Of several writes through a memory map, only the first one after a sync changes the time.
        is_settled && !filch_disk::hides_writes(file) && file.sync_data().is_ok()
    }
}

/// The blobs of files that were copied.
#[derive(Default)]
pub(crate) struct Copied(Mutex<BTreeMap<Version, BlobId>>);

impl Copied {
    pub fn blob(&self, version: &Version) -> Option<BlobId> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(version).copied()
    }
    pub fn add(&self, version: Version, blob: BlobId) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if known.len() >= MOST {
            known.clear();
        }
        known.insert(version, blob);
    }
}

impl crate::BlobStore {
    /// Returns the blob of a file that would not be read again as it is now.
    pub fn remembered(&self, meta: &Metadata) -> Option<BlobId> {
        self.inner.copied.blob(&Version::of(meta)?)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Seek, Write};

    use super::*;
    use crate::{BlobStore, Options, Take};

    #[test]
    fn a_large_file_is_read_again_only_if_it_has_changed() {
        // Beside this program, because files in memory are not remembered.
        let beside = std::env::current_exe().expect("a program");
        let dir = tempfile::tempdir_in(beside.parent().expect("a directory")).expect("a directory");
        let store =
            BlobStore::open(&dir.path().join("store"), Options::default()).expect("a store");
        let path = dir.path().join("large");
        let mut file = File::create_new(&path).expect("a file");
        file.write_all(&vec![7; FROM as usize]).expect("written");
        let version = || Version::of(&path.metadata().expect("data")).expect("it is large");
        let first = version();
        while !first.settles(&file) {
            std::thread::sleep(Duration::from_millis(50));
        }
        let blob = store.put_file(&path, Take::Copy).expect("stored");
        assert_eq!(store.inner.copied.blob(&first), Some(blob.id));
        assert_eq!(store.put_file(&path, Take::Copy).expect("stored"), blob);
        file.rewind().and_then(|()| file.write_all(b"8")).expect("written");
        assert_eq!(store.remembered(&path.metadata().expect("data")), None);
        assert_ne!(store.put_file(&path, Take::Copy).expect("stored"), blob);
        // One that has just changed could change again at the same time.
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).expect("a time");
        assert!(!Version { changed: (now.as_secs() as i64 + 60, 1), ..first }.settles(&file));
    }
}
