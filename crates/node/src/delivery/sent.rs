//! Contents of the files in directories that went along with a job. A task replaces or removes only what it got.

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};

use filch_blobs::BlobStore;
use filch_exec::tree::{self, Node};
use filch_types::{BlobId, BlobRef};
use parking_lot::Mutex;

use super::target::copy;

/// Maximum number of archives that are remembered. Each has up to 100,000 files.
const REMEMBERED: usize = 8;

/// Files of archived directories by their paths in them. Each archive is read when it is needed first.
#[derive(Default)]
pub(super) struct SentFiles(Mutex<HashMap<BlobId, HashMap<PathBuf, BlobRef>>>);

impl SentFiles {
    /// Returns the content of a file in an archive; `None` if it has no such file, or cannot be read here. Blocks.
    pub(super) fn content(
        &self,
        store: &BlobStore,
        archive: BlobId,
        path: &Path,
    ) -> Option<BlobRef> {
        let mut all = self.0.lock();
        if !all.contains_key(&archive) {
            if all.len() >= REMEMBERED {
                all.clear();
            }
            all.insert(archive, list(store, archive)?);
        }
        all.get(&archive)?.get(path).copied()
    }
}

fn list(store: &BlobStore, archive: BlobId) -> Option<HashMap<PathBuf, BlobRef>> {
    let mut files = HashMap::new();
    let read = tree::each(store.open_read(archive, 0).ok()?, &mut |path, _, node| {
        if let Node::File(bytes, _) = node {
            files.insert(path.to_owned(), copy(bytes, &mut io::sink())?);
        }
        Ok(())
    });
    read.ok().map(|()| files)
}
