//! Contents of the files in directories that went along with a job. A task replaces or removes only what it got.

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use filch_blobs::BlobStore;
use filch_exec::Declared;
use filch_exec::tree::{self, Node};
use filch_types::{BlobId, BlobRef};
use parking_lot::Mutex;

use super::target::copy;

/// Maximum number of archives that are remembered. Each has up to 100,000 files.
const REMEMBERED: usize = 8;
/// Maximum number of inputs whose aliases are remembered.
const INPUTS: usize = 10_000;

/// Paths that lead to a file by way of a symbolic link, by the real path of that file.
pub(super) type Aliases = HashMap<PathBuf, Vec<PathBuf>>;

/// Path of an input, and its archive if it is a directory. Two steps may get different parts of one.
type Input = (PathBuf, Option<BlobId>);

/// Entries of an archive by their paths, with the content of those that are files.
type Entries = HashMap<PathBuf, Option<BlobRef>>;

/// Files of archived directories by their paths in them. Each archive is read when it is needed first.
#[derive(Default)]
pub(super) struct SentFiles {
    contents: Mutex<HashMap<BlobId, Entries>>,
    aliases: Mutex<HashMap<Input, Arc<Aliases>>>,
}

impl SentFiles {
    /// Returns the content of a file in an archive; `None` if it has no such file, or cannot be read here. Blocks.
    pub(super) fn content(
        &self,
        store: &BlobStore,
        archive: BlobId,
        path: &Path,
    ) -> Option<BlobRef> {
        self.look(store, archive, |files| files.get(path).copied())??
    }

    /// Returns true if a path leads into an input directory that is known to have gone along without it. Blocks.
    pub(super) fn lacks(&self, store: &BlobStore, task: &Declared, path: &Path) -> bool {
        let mut around = task
            .inputs()
            .filter_map(|(input, archive)| Some((path.strip_prefix(input).ok()?, archive)))
            .peekable();
        around.peek().is_some()
            && around.all(|(inner, archive)| {
                archive.and_then(|id| {
                    self.look(store, id, |files| {
                        inner == Path::new("") || files.contains_key(inner)
                    })
                }) == Some(false)
            })
    }

    fn look<T>(
        &self,
        store: &BlobStore,
        archive: BlobId,
        at: impl FnOnce(&Entries) -> T,
    ) -> Option<T> {
        let mut all = self.contents.lock();
        if !all.contains_key(&archive) {
            if all.len() >= REMEMBERED {
                all.clear();
            }
            all.insert(archive, list(store, archive)?);
        }
        all.get(&archive).map(at)
    }

    /// Returns the aliases in `dir` that a task got as files of their own, for each input that has some. Blocks.
    pub(super) fn aliases(
        &self,
        store: &BlobStore,
        dir: &Path,
        task: &Declared,
    ) -> Vec<Arc<Aliases>> {
        let mut all = self.aliases.lock();
        if all.len() >= INPUTS {
            all.clear();
        }
        let inputs = task.inputs().filter(|(input, _)| !task.is_from_elsewhere(input));
        let of = |(input, archive): (&Path, Option<BlobId>)| {
            let files = || match archive.and_then(|archive| list(store, archive)) {
                Some(files) => files
                    .iter()
                    .filter_map(|(inner, file)| file.map(|_| input.join(inner)))
                    .collect(),
                None => vec![input.to_owned()],
            };
            all.entry((input.to_owned(), archive))
                .or_insert_with(|| aliases(dir, files()).into())
                .clone()
        };
        inputs.map(of).filter(|aliases| !aliases.is_empty()).collect()
    }
}

/// Returns the aliases among some files of a directory. All paths are relative to it.
fn aliases(dir: &Path, files: Vec<PathBuf>) -> Aliases {
    let (dir, mut found) = (dir.canonicalize().unwrap_or_else(|_| dir.to_owned()), Aliases::new());
    for file in files {
        if let Ok(real) = dir.join(&file).canonicalize()
            && let Ok(real) = real.strip_prefix(&dir)
            && real != file
        {
            found.entry(real.to_owned()).or_default().push(file);
        }
    }
    found
}

fn list(store: &BlobStore, archive: BlobId) -> Option<Entries> {
    let mut files = HashMap::new();
    let read = tree::each(store.open_read(archive, 0).ok()?, &mut |path, _, node| {
        let content = match node {
            Node::File(bytes, _) => Some(copy(bytes, &mut io::sink())?),
            _ => None,
        };
        files.insert(path.to_owned(), content);
        Ok(())
    });
    read.ok().map(|()| files)
}
