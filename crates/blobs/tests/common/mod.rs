//! Shared parts of the tests.
#![allow(dead_code)]

use std::path::{Path, PathBuf};

use filch_blobs::{BlobStore, Options};
use filch_types::{BlobId, JobId};

pub struct Fixture {
    pub dir: tempfile::TempDir,
    pub store: BlobStore,
}

pub fn options() -> Options {
    Options { reserve: Some(0), ..Options::default() }
}

pub fn open(dir: &Path) -> BlobStore {
    open_at(&dir.join("blobs"))
}

/// Opens a store, once the one before it has let go: the thread that guards lent files holds it while it looks at them.
pub fn open_at(dir: &Path) -> BlobStore {
    let until = std::time::Instant::now() + std::time::Duration::from_secs(60);
    loop {
        match BlobStore::open(dir, options()) {
            Err(filch_blobs::OpenError::Locked { .. }) if std::time::Instant::now() < until => {
                std::thread::yield_now()
            }
            store => return store.expect("open"),
        }
    }
}

impl Fixture {
    pub fn new() -> Self {
        let dir = tempfile::tempdir().expect("dir");
        let store = open(dir.path());
        Self { dir, store }
    }
    /// Creates a file outside the store.
    pub fn file(&self, name: &str, bytes: &[u8]) -> PathBuf {
        let path = self.dir.path().join(name);
        std::fs::write(&path, bytes).expect("write");
        path
    }
    pub fn reopen(self) -> Self {
        let Self { dir, store } = self;
        drop(store);
        let store = open(dir.path());
        Self { dir, store }
    }
    pub fn root(&self) -> PathBuf {
        self.dir.path().join("blobs")
    }
    /// Returns the path of a large blob's file in the store.
    pub fn large(&self, id: BlobId) -> PathBuf {
        self.root().join("files").join(&id.to_string()[..2]).join(id.to_string())
    }
    pub fn segments(&self) -> Vec<PathBuf> {
        let mut segments: Vec<_> = std::fs::read_dir(self.root().join("packs"))
            .expect("packs")
            .map(|e| e.expect("entry").path())
            .collect();
        segments.sort();
        segments
    }
}

/// Returns bytes that are determined by a seed.
pub fn bytes(seed: u64, len: usize) -> Vec<u8> {
    let mut out = vec![0; len];
    let mut hasher = blake3::Hasher::new();
    hasher.update(&seed.to_le_bytes());
    hasher.finalize_xof().fill(&mut out);
    out
}

pub fn job(n: u8) -> JobId {
    JobId([n; 32])
}

pub fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("dir");
    for entry in std::fs::read_dir(from).expect("read") {
        let entry = entry.expect("entry");
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_dir(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).expect("copy");
        }
    }
}
