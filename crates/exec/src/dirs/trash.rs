//! The removal of used directories, in the background if it takes long.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use crate::mounts;

/// Maximum number of directories that wait for removal. Beyond it the slots remove their own.
const MAX_TRASH: usize = 256;
/// A thread that removes directories. Ends when the last handle is dropped.
#[derive(Clone)]
pub(crate) struct Trash(SyncSender<PathBuf>);

impl Trash {
    pub(crate) fn new() -> (Self, Receiver<PathBuf>) {
        let (tx, rx) = sync_channel(MAX_TRASH);
        (Self(tx), rx)
    }
    pub(super) fn throw(&self, path: PathBuf) {
        if let Err(e) = self.0.try_send(path) {
            let (std::sync::mpsc::TrySendError::Full(path)
            | std::sync::mpsc::TrySendError::Disconnected(path)) = e;
            remove(&path);
        }
    }
}

pub(crate) fn empty(trash: &Receiver<PathBuf>) {
    trash.iter().for_each(|path| remove(&path));
}

pub(super) fn remove(path: &Path) {
    if let Err(e) = remove_tree(path) {
        tracing::warn!(path = %path.display(), error = %e, "cannot remove a task's directory; do so by hand");
    }
}

/// Removes a file or a whole tree, even if its directories are not readable. Does not follow links, and removes nothing that is mounted there.
pub fn remove_tree(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(e) => Err(e),
        Ok(m) if !m.is_dir() => fs::remove_file(path),
        Ok(_) => mounts::end_below(path).and_then(|()| remove_flat(path)),
    }
}

/// Removes a tree. The task determines the depth, so there is no recursion, and paths stay short: directories first move up to `root`.
fn remove_flat(root: &Path) -> io::Result<()> {
    let (mut todo, mut number) = (vec![root.to_owned()], 0u64);
    while let Some(dir) = todo.pop() {
        fs::set_permissions(&dir, fs::Permissions::from_mode(0o700))?;
        for entry in fs::read_dir(&dir)? {
            let entry = entry?;
            let path = entry.path();
            match entry.file_type()?.is_dir() {
                false => fs::remove_file(path)?,
                true if dir == root => todo.push(path),
                true => todo.push(move_up(&path, root, &mut number)?),
            }
        }
        if dir != root {
            fs::remove_dir(dir)?;
        }
    }
    fs::remove_dir(root)
}

/// Moves a directory into `root`, under a name that is free there.
fn move_up(path: &Path, root: &Path, number: &mut u64) -> io::Result<PathBuf> {
    fs::set_permissions(path, fs::Permissions::from_mode(0o700))?;
    loop {
        *number += 1;
        let to = root.join(format!(".removed-{number}"));
        if fs::symlink_metadata(&to).is_err() {
            return fs::rename(path, &to).map(|()| to);
        }
    }
}
