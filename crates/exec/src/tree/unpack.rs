//! Reads a packed directory. Whoever has packed it may lie: no entry leads out of it.

use std::collections::HashSet;
use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead, BufReader, Read, Seek, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Component, Path, PathBuf};

use filch_types::limits;
use tar::{Archive, EntryType};

use super::{Exactly, Sparse, is_too_deep, leads_to};

/// Entry of an archived directory.
pub enum Node<'a> {
    Directory,
    /// A file with its content and length.
    File(&'a mut dyn Read, u64),
    /// A symbolic link that stays inside.
    Link(PathBuf),
    /// A file or directory that a task has removed.
    Removed,
}

/// Function that gets the path, the permission bits and the content of an entry.
pub type Take<'a> = &'a mut dyn FnMut(&Path, u32, Node<'_>) -> io::Result<()>;

/// Calls `take` with the path, the permission bits and the content of every entry of a packed
/// directory. Links come after files, so that nothing is written through them, and removed entries
/// last, those in a directory before it. A path that leads out of the directory is `InvalidInput`.
pub fn each(archive: impl Read, take: Take<'_>) -> io::Result<()> {
    walk(Archive::new(archive).entries()?, take)
}

/// Does the same without reading what `take` does not read.
pub(crate) fn skim(mut archive: impl Read + Seek, take: Take<'_>) -> io::Result<()> {
    walk(Archive::new(&mut archive).entries_with_seek()?, take)?;
    // A seek beyond the end is no error, and what follows it looks like the end of the archive.
    if archive.stream_position()? > archive.seek(io::SeekFrom::End(0))? {
        return Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            "the archive of the directory is cut off",
        ));
    }
    Ok(())
}

fn walk<R: Read>(entries: tar::Entries<'_, R>, take: Take<'_>) -> io::Result<()> {
    let bad = |why: &str| io::Error::new(io::ErrorKind::InvalidInput, why.to_owned());
    let (mut links, mut removed) = (Vec::new(), Vec::new());
    for (n, entry) in entries.enumerate() {
        let mut entry = entry?;
        if n >= limits::MAX_TREE {
            return Err(bad("the archive of the directory has too many entries"));
        }
        let path = PathBuf::from(OsStr::from_bytes(&entry.path_bytes()));
        if path.as_os_str().is_empty()
            || !path.components().all(|c| matches!(c, Component::Normal(_)))
            || path.as_os_str().as_bytes().contains(&0)
        {
            return Err(bad("the archive of the directory has an entry outside of it"));
        }
        // Patterns and the file system must see the same names: `a//b` and `b/` have no empty one.
        let path: PathBuf = path.components().collect();
        if path.as_os_str().len() > limits::MAX_PATH || is_too_deep(&path) {
            return Err(bad("the archive of the directory has an entry whose path is too long"));
        }
        let mode = entry.header().mode()? & 0o777;
        match entry.header().entry_type() {
            EntryType::Directory => take(&path, mode, Node::Directory)?,
            EntryType::Regular => {
                let len = entry.size();
                let mut bytes = Exactly { left: len, from: &mut entry, has_failed: false };
                take(&path, mode, Node::File(&mut bytes, len))?;
            }
            EntryType::Symlink => {
                let target =
                    entry.link_name_bytes().ok_or_else(|| bad("a link without a target"))?;
                let target = PathBuf::from(OsStr::from_bytes(&target));
                if target.as_os_str().len() > limits::MAX_PATH || leads_to(&path, &target).is_none()
                {
                    return Err(bad(
                        "the archive of the directory has a link that leads out of it",
                    ));
                }
                links.push((path, mode, target));
            }
            EntryType::Char => removed.push(path),
            _ => return Err(bad("the archive of the directory has an entry of an unknown kind")),
        }
    }
    links.into_iter().try_for_each(|(path, mode, target)| take(&path, mode, Node::Link(target)))?;
    removed.iter().rev().try_for_each(|path| take(path, 0, Node::Removed))
}

/// Unpacks into an existing directory and replaces existing files. `InvalidInput` if a file is
/// already among those that were `unpacked`, with other contents, or if a link could lead out of the directory.
pub(crate) fn unpack(
    archive: impl Read,
    dir: &Path,
    unpacked: &mut HashSet<PathBuf>,
) -> io::Result<()> {
    let mut directories = Vec::new();
    each(archive, &mut |path, mode, mut node| {
        let at = dir.join(path);
        if matches!(node, Node::File(..) | Node::Link(_)) && !unpacked.insert(at.clone()) {
            return check_same(&mut node, &at, path);
        }
        // Its `..` would count from where the other one leads.
        let is_link = |above: &Path| !above.as_os_str().is_empty() && dir.join(above).is_symlink();
        if matches!(node, Node::Link(_)) && path.ancestors().skip(1).any(is_link) {
            let why = format!("the link `{}` would be behind another one", path.display());
            return Err(io::Error::new(io::ErrorKind::InvalidInput, why));
        }
        if let Some(parent) = at.parent() {
            fs::create_dir_all(parent)?;
        }
        match node {
            Node::Directory => {
                fs::create_dir_all(&at)?;
                directories.push((at, mode));
                Ok(())
            }
            Node::File(bytes, _) => {
                clear(&at)?;
                let mut options = OpenOptions::new();
                let file = options.write(true).create_new(true).mode(mode).open(&at)?;
                let mut to = Sparse(&file);
                io::copy(bytes, &mut to)?;
                to.flush()?;
                file.set_permissions(fs::Permissions::from_mode(mode))
            }
            Node::Link(target) => {
                clear(&at)?;
                std::os::unix::fs::symlink(target, &at)
            }
            // A directory stays if others have put something into it.
            Node::Removed if at.is_dir() => fs::remove_dir(&at).or(Ok(())),
            Node::Removed => clear(&at),
        }
    })?;
    // Permissions of directories come last, from the inside out, because a read-only directory
    // could not be filled.
    directories
        .iter()
        .rev()
        .try_for_each(|(at, mode)| fs::set_permissions(at, fs::Permissions::from_mode(*mode)))
}

/// Fails with `InvalidInput` unless a file or link has the same contents as the one that another task has left `at` its place.
pub(crate) fn check_same(node: &mut Node<'_>, at: &Path, name: &Path) -> io::Result<()> {
    if is_same(node, at)? {
        return Ok(());
    }
    let differ = format!(
        "several earlier tasks made `{}`, with different contents; give the files of each task names of their own",
        name.display()
    );
    Err(io::Error::new(io::ErrorKind::InvalidInput, differ))
}

/// Returns true if a file or link has the same contents as the one at this path.
fn is_same(node: &mut Node<'_>, at: &Path) -> io::Result<bool> {
    let bytes = match node {
        Node::File(bytes, len) if fs::symlink_metadata(at)?.len() == *len => bytes,
        Node::Link(target) => return Ok(fs::read_link(at).is_ok_and(|old| old == *target)),
        _ => return Ok(false),
    };
    let mut old = BufReader::new(File::open(at)?);
    let mut new = BufReader::new(bytes);
    loop {
        let (a, b) = (old.fill_buf()?, new.fill_buf()?);
        let n = a.len().min(b.len());
        if n == 0 {
            return Ok(a.len() == b.len());
        }
        if a[..n] != b[..n] {
            return Ok(false);
        }
        old.consume(n);
        new.consume(n);
    }
}

fn clear(at: &Path) -> io::Result<()> {
    match fs::remove_file(at) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(e),
        _ => Ok(()),
    }
}
