//! Contents of the files in directories that went along with a job. A task replaces or removes only what it got.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::io;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use filch_blobs::BlobStore;
use filch_exec::Declared;
use filch_exec::tree::{self, Node};
use filch_types::{BlobId, BlobRef, text};
use parking_lot::Mutex;

use super::target::{DeliverError, copy};

/// Maximum number of archives that are remembered. Each has up to 100,000 files.
const REMEMBERED: usize = 8;
/// Maximum number of inputs whose aliases are remembered.
const INPUTS: usize = 10_000;

/// Paths that lead to a file by way of a symbolic link, by the real path of that file.
pub(super) type Aliases = HashMap<PathBuf, Vec<PathBuf>>;

/// Path of an input, and its archive if it is a directory. Two steps may get different parts of one.
type Input = (PathBuf, Option<BlobId>);

/// Entries of an archive by their paths.
type Entries = HashMap<PathBuf, Got>;

/// What a task got at a path.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Got {
    /// A file with this content.
    File(BlobRef),
    /// A symbolic link, with a hash of its target.
    Link(BlobId),
    /// Nothing, though the directory around it went along.
    Nothing,
    /// A directory; or the path is in no input.
    Other,
}

impl Got {
    /// Returns a link to this target, however its dots and slashes are written.
    pub(super) fn link(to: &Path) -> Self {
        let plain: PathBuf = to.components().filter(|part| *part != Component::CurDir).collect();
        Self::Link(BlobId::of(plain.as_os_str().as_encoded_bytes()))
    }
}

/// The archive of an input directory is missing on this node, or damaged.
#[derive(Clone, Copy)]
pub(super) struct Unreadable;

impl Unreadable {
    /// Returns the error for a file that stays as it is because of that.
    pub(super) fn at(self, path: &Path) -> DeliverError {
        let why = "it cannot be compared with what the task got, as this node has lost that; fetch the job into a new directory";
        DeliverError::new(&text::from_path(path), why)
    }
}

/// Files of archived directories by their paths in them. Each archive is read when it is needed first.
#[derive(Default)]
pub(super) struct SentFiles {
    contents: Mutex<HashMap<BlobId, Entries>>,
    aliases: Mutex<HashMap<Input, Arc<Aliases>>>,
    /// Archives that could not be read since [`Self::take_unreadable`].
    unreadable: Mutex<HashMap<BlobId, BlobRef>>,
}

impl SentFiles {
    /// Returns what a task got at a path. The innermost input that has something there counts. Blocks.
    pub(super) fn got(
        &self,
        store: &BlobStore,
        task: &Declared,
        path: &Path,
    ) -> Result<Got, Unreadable> {
        if let Some(content) = task.content(path) {
            return Ok(Got::File(content));
        }
        let inside = |(input, archive)| Some((path.strip_prefix::<&Path>(input).ok()?, archive));
        let mut around: Vec<_> = task.inputs().filter_map(inside).collect();
        around.sort_by_key(|(inner, _)| inner.as_os_str().len());
        for &(inner, archive) in &around {
            let Some(archive) = archive.filter(|_| inner != Path::new("")) else {
                return Ok(Got::Other);
            };
            if let Some(entry) = self.entry(store, archive, inner)? {
                return Ok(entry);
            }
        }
        Ok(if around.is_empty() { Got::Other } else { Got::Nothing })
    }

    /// Returns the archives that could not be read, so that they can be fetched for another try.
    pub(super) fn take_unreadable(&self) -> Vec<BlobRef> {
        self.unreadable.lock().drain().map(|(_, archive)| archive).collect()
    }

    fn entry(
        &self,
        store: &BlobStore,
        archive: BlobRef,
        path: &Path,
    ) -> Result<Option<Got>, Unreadable> {
        let mut all = self.contents.lock();
        if !all.contains_key(&archive.id) {
            if all.len() >= REMEMBERED {
                all.clear();
            }
            all.insert(archive.id, self.read(store, archive)?);
        }
        Ok(all.get(&archive.id).and_then(|entries| entries.get(path)).copied())
    }

    fn read(&self, store: &BlobStore, archive: BlobRef) -> Result<Entries, Unreadable> {
        list(store, archive.id).ok_or_else(|| {
            self.unreadable.lock().insert(archive.id, archive);
            Unreadable
        })
    }

    /// Returns the aliases in `dir` that a task got as files of their own, for each input that has some. Blocks.
    pub(super) fn aliases(
        &self,
        store: &BlobStore,
        dir: &Path,
        task: &Declared,
    ) -> Result<Vec<Arc<Aliases>>, Unreadable> {
        let mut all = self.aliases.lock();
        if all.len() >= INPUTS {
            all.clear();
        }
        let inputs = task.inputs().filter(|(input, _)| !task.is_from_elsewhere(input));
        let of = |(input, archive): (&Path, Option<BlobRef>)| {
            let new = match all.entry((input.to_owned(), archive.map(|archive| archive.id))) {
                Entry::Occupied(known) => return Ok(known.get().clone()),
                Entry::Vacant(new) => new,
            };
            let file = |(inner, got)| matches!(got, Got::File(_)).then(|| input.join(inner));
            let files = match archive {
                Some(archive) => self.read(store, archive)?.into_iter().filter_map(file).collect(),
                None => vec![input.to_owned()],
            };
            Ok(new.insert(aliases(dir, files).into()).clone())
        };
        // Not only up to the first error: all that is missing is fetched at once.
        let each: Vec<Result<Arc<Aliases>, _>> = inputs.map(of).collect();
        each.into_iter()
            .filter(|one| !one.as_ref().is_ok_and(|aliases| aliases.is_empty()))
            .collect()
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
            Node::File(bytes, _) => Got::File(copy(bytes, &mut io::sink())?),
            Node::Link(to) => Got::link(&to),
            _ => Got::Other,
        };
        files.insert(path.to_owned(), content);
        // An archive need not name its directories.
        let unnamed = path.ancestors().skip(1).take_while(|dir| !files.contains_key(*dir));
        files.extend(Vec::from_iter(unnamed.map(|dir| (dir.to_owned(), Got::Other))));
        Ok(())
    });
    read.ok().map(|()| files)
}
