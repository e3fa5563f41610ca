//! Packs a directory into one blob: a tar archive of files, directories and symbolic links in the
//! order of their names, without times and owners. The same directory always gives the same blob.
//!
//! A symbolic link that stays inside the directory stays a link. One that leads out of it is
//! followed: wherever it leads in a directory of the user ([`Outside::Follow`]), and only inside the
//! task's directory in one that a task made ([`Outside::Within`]).

use std::collections::HashSet;
use std::ffi::OsStr;
use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, BufRead, BufReader, Read, Seek, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Component, Path, PathBuf};

use filch_types::limits;
use tar::{Archive, Builder, EntryType, Header};

use crate::collect::within;

/// Treatment of symbolic links that lead out of a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outside<'a> {
    /// The target of the link is packed in its place.
    Follow,
    /// The target is packed if it is inside this directory, given by its canonical path. Otherwise
    /// the directory cannot be packed.
    Within(&'a Path),
}

/// Error when a directory is packed or unpacked.
#[derive(Debug, thiserror::Error)]
pub enum TreeError {
    /// The directory contains something that cannot be packed.
    #[error("`{}` {why}", path.display())]
    Odd {
        /// Path, relative to the directory.
        path: PathBuf,
        why: String,
    },
    /// The directory has too many entries.
    #[error("more than {} files and directories", limits::MAX_TREE)]
    TooMany,
    /// An error of the file system.
    #[error("`{}`: {source}", path.display())]
    Io {
        /// Path, relative to the directory.
        path: PathBuf,
        source: io::Error,
    },
    /// The archive cannot be read, or the packed bytes not be written.
    #[error(transparent)]
    Archive(#[from] io::Error),
}

/// Writes a new file from its start, with holes in place of zeros, so that a sparse file stays one.
#[derive(Debug)]
pub struct Sparse<'a>(pub &'a File);

impl Write for Sparse<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if bytes.iter().any(|byte| *byte != 0) {
            return self.0.write(bytes);
        }
        self.0.seek_relative(i64::try_from(bytes.len()).map_err(io::Error::other)?)?;
        Ok(bytes.len())
    }
    /// Gives the file its length, which a hole at its end does not.
    fn flush(&mut self) -> io::Result<()> {
        self.0.set_len(self.0.stream_position()?)
    }
}

/// Treatment of an entry of a directory that is packed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pick {
    /// The entry is not packed.
    Skip,
    /// The directory may contain something to pack.
    Enter,
    /// The directory is packed, and of what is in it what is picked.
    Open,
    /// The entry is packed, a directory as a whole.
    Take,
}

/// Packs the selected entries of a directory, by their relative paths. Returns the number of
/// entries.
pub fn pack(
    dir: &Path,
    outside: Outside<'_>,
    pick: &dyn Fn(&Path) -> Pick,
    out: impl Write,
) -> Result<usize, TreeError> {
    pack_changes(dir, outside, Selection { pick, ..Selection::ALL }, out)
}

/// Entries of a directory that are packed.
#[derive(Clone, Copy)]
pub(crate) struct Selection<'a> {
    pub(crate) pick: &'a dyn Fn(&Path) -> Pick,
    /// Returns whether an entry of a directory that is taken as a whole is packed.
    pub(crate) may_have: &'a dyn Fn(&Path) -> bool,
    /// Returns whether links may be at a path inside the directory, and lead to it. Others are followed.
    pub(crate) may_lead: &'a dyn Fn(&Path) -> bool,
    /// True if what cannot be packed is left out, such as a link that leads out of the task's directory.
    pub(crate) skips_odd: bool,
    /// Paths of entries that were removed.
    pub(crate) removed: &'a [PathBuf],
}

impl Selection<'_> {
    /// All entries.
    pub(crate) const ALL: Self = Self {
        pick: &|_| Pick::Take,
        may_have: &|_| true,
        may_lead: &|_| true,
        skips_odd: false,
        removed: &[],
    };
}

/// Packs the selected entries of a directory. Returns the number of entries.
pub(crate) fn pack_changes(
    dir: &Path,
    outside: Outside<'_>,
    selection: Selection<'_>,
    out: impl Write,
) -> Result<usize, TreeError> {
    let mut packer = Packer {
        top: dir,
        outside,
        selection,
        out: Builder::new(out),
        above: Vec::new(),
        reach: 0o777,
        entries: 0,
        // Holes take no room, but the time to read them.
        room: filch_disk::space(dir)
            .map(|disk| disk.total)
            .filter(|all| *all > 0)
            .unwrap_or(u64::MAX),
    };
    packer.directory(dir, Path::new(""), false)?;
    for path in selection.removed {
        packer.removed(path)?;
    }
    packer.out.finish()?;
    Ok(packer.entries)
}

struct Packer<'a, W: Write> {
    top: &'a Path,
    outside: Outside<'a>,
    selection: Selection<'a>,
    out: Builder<W>,
    /// Directories above the present one, by device and inode.
    above: Vec<(u64, u64)>,
    /// Permission bits that have an effect below directories that are not packed themselves.
    reach: u32,
    entries: usize,
    /// Bytes that further files may have.
    room: u64,
}

impl<W: Write> Packer<'_, W> {
    /// Packs the entries of the directory `at`, which is `inner` in the archive.
    fn directory(&mut self, at: &Path, inner: &Path, whole: bool) -> Result<(), TreeError> {
        let failed = |source| TreeError::Io { path: inner.to_owned(), source };
        let odd = |why: &str| TreeError::Odd { path: inner.to_owned(), why: why.to_owned() };
        let meta = fs::metadata(at).map_err(failed)?;
        let id = (meta.dev(), meta.ino());
        if self.above.contains(&id) {
            return Err(odd("leads back to a directory that contains it"));
        }
        if self.above.len() >= limits::MAX_TREE_DEPTH {
            return Err(odd("lies too deep"));
        }
        self.unlock(at, &meta, 0o700).map_err(failed)?;
        self.above.push(id);
        let mut names = Vec::new();
        for entry in fs::read_dir(at).map_err(failed)? {
            names.push(entry.map_err(failed)?.file_name());
            if names.len() > limits::MAX_TREE {
                return Err(TreeError::TooMany);
            }
        }
        names.sort_unstable();
        for name in names {
            match self.entry(&at.join(&name), &inner.join(&name), whole) {
                Err(TreeError::Odd { .. }) if self.selection.skips_odd => {}
                packed => packed?,
            }
        }
        self.above.pop();
        Ok(())
    }

    fn entry(&mut self, at: &Path, inner: &Path, whole: bool) -> Result<(), TreeError> {
        let failed = |source| TreeError::Io { path: inner.to_owned(), source };
        let odd = |why: String| Err(TreeError::Odd { path: inner.to_owned(), why });
        let Selection { pick, may_have, may_lead, .. } = self.selection;
        let pick = match whole {
            true if may_have(inner) => Pick::Take,
            true => Pick::Skip,
            false => pick(inner),
        };
        let mut meta = fs::symlink_metadata(at).map_err(failed)?;
        match pick {
            Pick::Take | Pick::Open => {}
            Pick::Enter if meta.is_dir() => {
                let reach = self.reach;
                self.reach = within(reach, meta.mode());
                let packed = self.directory(at, inner, false);
                self.reach = reach;
                return packed;
            }
            Pick::Enter | Pick::Skip => return Ok(()),
        }
        self.entries += 1;
        if self.entries > limits::MAX_TREE {
            return Err(TreeError::TooMany);
        }
        if meta.is_symlink() {
            let target = fs::read_link(at).map_err(failed)?;
            // Behind a link that was followed, the same text may lead elsewhere.
            let is_same = |to: &Path| {
                let real = at.canonicalize().ok();
                // A link by way of one that is left out would lead nowhere, and may take the place of an input.
                let is_lost = || {
                    self.selection.skips_odd
                        && !real.as_ref().is_some_and(|real| real.starts_with(self.top))
                };
                self.top.join(to).canonicalize().ok() == real && !is_lost()
            };
            if leads_to(inner, &target)
                .is_some_and(|to| may_lead(inner) && may_lead(&to) && is_same(&to))
            {
                return Ok(self.out.append_link(
                    &mut self.header(&meta, EntryType::Symlink),
                    inner,
                    target,
                )?);
            }
            meta = match fs::metadata(at) {
                Ok(meta) => meta,
                Err(e) if e.kind() == io::ErrorKind::NotFound || self.selection.skips_odd => {
                    return odd(leads_nowhere(&target));
                }
                Err(e) => return Err(failed(e)),
            };
            if let Outside::Within(root) = self.outside
                && !fs::canonicalize(at).map_err(failed)?.starts_with(root)
            {
                return odd(leads_out(&target));
            }
        }
        if meta.is_dir() {
            self.out.append_data(
                &mut self.header(&meta, EntryType::Directory),
                inner,
                io::empty(),
            )?;
            return self.directory(at, inner, pick == Pick::Take);
        }
        self.file(at, inner, &meta)
    }

    fn file(&mut self, at: &Path, inner: &Path, meta: &Metadata) -> Result<(), TreeError> {
        let failed = |source| TreeError::Io { path: inner.to_owned(), source };
        let odd = |why: String| Err(TreeError::Odd { path: inner.to_owned(), why });
        if !meta.is_file() {
            return odd("is neither a file nor a directory".to_owned());
        }
        if self.outside != Outside::Follow {
            let Some(room) = self.room.checked_sub(meta.len()) else {
                return odd("is larger than the whole disk, with the other files".to_owned());
            };
            self.room = room;
        }
        self.unlock(at, meta, 0o400).map_err(failed)?;
        let mut file = File::open(at).map_err(failed)?;
        let mut header = self.header(meta, EntryType::Regular);
        header.set_size(meta.len());
        // A file that grows in the meantime is cut, and one that shrinks is an error, because its
        // header cannot be changed any more.
        let mut exactly = Exactly { left: meta.len(), from: (&mut file).take(meta.len()) };
        Ok(self.out.append_data(&mut header, inner, &mut exactly)?)
    }
}

impl<W: Write> Packer<'_, W> {
    /// Notes that an entry was removed: as a character device 0/0, as overlayfs does.
    fn removed(&mut self, inner: &Path) -> Result<(), TreeError> {
        self.entries += 1;
        if self.entries > limits::MAX_TREE {
            return Err(TreeError::TooMany);
        }
        let mut header = Header::new_gnu();
        header.set_entry_type(EntryType::Char);
        header.set_size(0);
        header.set_mode(0);
        header.set_device_major(0)?;
        header.set_device_minor(0)?;
        Ok(self.out.append_data(&mut header, inner, io::empty())?)
    }

    fn header(&self, meta: &Metadata, kind: EntryType) -> Header {
        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_size(0);
        let mode = meta.mode() & self.reach;
        header.set_mode(if kind == EntryType::Symlink { 0o777 } else { mode });
        header
    }

    /// Gives this user permissions on files that a task left without them. Does not change files of
    /// the user.
    fn unlock(&self, at: &Path, meta: &Metadata, rights: u32) -> io::Result<()> {
        if self.outside == Outside::Follow || meta.mode() & rights & 0o500 == rights & 0o500 {
            return Ok(());
        }
        fs::set_permissions(at, fs::Permissions::from_mode(meta.mode() | rights))
    }
}

/// Returns the description of a link that leads out of a task's directory.
pub(crate) fn leads_out(target: &Path) -> String {
    format!("is a link that leads out of the task's directory, to `{}`", target.display())
}

/// Returns the description of a link without a target.
pub(crate) fn leads_nowhere(target: &Path) -> String {
    format!("is a link to nothing: there is no `{}`", target.display())
}

/// Reader that returns exactly the announced number of bytes, or fails.
struct Exactly<R> {
    left: u64,
    from: R,
}

impl<R: Read> Read for Exactly<R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let n = self.from.read(buf)?;
        if n == 0 && self.left > 0 && !buf.is_empty() {
            return Err(io::Error::other("a file became shorter while it was read"));
        }
        self.left = self.left.saturating_sub(n as u64);
        Ok(n)
    }
}

/// Returns the path inside a directory to which a link in it leads, whatever other links there are.
/// `None` if it may lead out of the directory.
pub(crate) fn leads_to(link: &Path, target: &Path) -> Option<PathBuf> {
    let mut at = link.parent()?.to_owned();
    let mut down = false;
    for part in target.components() {
        match part {
            Component::ParentDir if !down && at.pop() => {}
            Component::Normal(name) => {
                down = true;
                at.push(name);
            }
            Component::CurDir => {}
            _ => return None,
        }
    }
    Some(at)
}

/// Returns whether a path has more components than any that is packed.
pub(crate) fn is_too_deep(path: &Path) -> bool {
    path.components().nth(limits::MAX_TREE_DEPTH).is_some()
}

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
pub(crate) fn skim(archive: impl Read + Seek, take: Take<'_>) -> io::Result<()> {
    walk(Archive::new(archive).entries_with_seek()?, take)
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
                take(&path, mode, Node::File(&mut entry, len))?;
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

#[cfg(test)]
mod tests;
