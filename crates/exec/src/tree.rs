//! Packs a directory into one blob: a tar archive of files, directories and symbolic links in the
//! order of their names, without times and owners. The same directory always gives the same blob.
//!
//! A symbolic link that stays inside the directory stays a link. One that leads out of it is
//! followed: wherever it leads in a directory of the user ([`Outside::Follow`]), and only inside the
//! task's directory in one that a task made ([`Outside::Within`]).

mod unpack;

use std::fs::{self, File, Metadata};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Component, Path, PathBuf};

use filch_disk::links;
use filch_types::limits;
use tar::{Builder, EntryType, Header};

pub use self::unpack::{Node, Take, each};
pub(crate) use self::unpack::{check_same, skim, unpack};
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
        foreign_link: None,
        is_planted: outside == Outside::Follow && links::is_planted(dir)?,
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
    /// The last link of another user that was followed to what is not theirs.
    foreign_link: Option<PathBuf>,
    /// True if such a link is on the way to the top.
    is_planted: bool,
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
        if at.as_os_str().len() >= limits::MAX_PATH {
            return odd("has too long a path".to_owned());
        }
        let Selection { pick, may_have, .. } = self.selection;
        let pick = match whole {
            true if may_have(inner) => Pick::Take,
            true => Pick::Skip,
            false => pick(inner),
        };
        // What is left out may be gone by now.
        if pick == Pick::Skip {
            return Ok(());
        }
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
        let is_link = meta.is_symlink();
        if is_link {
            let target = fs::read_link(at).map_err(failed)?;
            if self.stays_link(at, inner, &target) {
                let (mut header, name) =
                    (self.header(&meta, EntryType::Symlink), self.name(inner)?);
                return Ok(self.out.append_link(&mut header, name, target)?);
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
        let among = match self.is_behind_foreign_link(at, is_link) {
            true => Some(links::Among::All),
            false => self.is_planted.then_some(links::Among::Planted),
        };
        if let Some(among) = among
            && links::exposes(at, among).map_err(failed)?
        {
            return odd(links::EXPOSED.to_owned());
        }
        if meta.is_dir() {
            self.append(self.header(&meta, EntryType::Directory), inner, io::empty())?;
            return self.directory(at, inner, pick == Pick::Take);
        }
        self.file(at, inner, &meta)
    }

    /// Returns true if another user has chosen by a link what an entry of an input is. Asked for each entry, in their order.
    fn is_behind_foreign_link(&mut self, at: &Path, is_link: bool) -> bool {
        self.foreign_link.take_if(|link| !at.starts_with(link));
        // The user has chosen the way to the directory, and what is in it goes along anyway.
        let is_harmless = || {
            let link = at.parent()?.canonicalize().ok()?.join(at.file_name()?);
            let is_inside = at.canonicalize().ok()?.starts_with(self.top.canonicalize().ok()?);
            Some(is_inside || links::real(&link).is_ok())
        };
        if is_link && self.outside == Outside::Follow && is_harmless() != Some(true) {
            self.foreign_link.get_or_insert_with(|| at.to_owned());
        }
        self.foreign_link.is_some()
    }

    /// Returns true if the link `at`, which is `inner` in the archive, is packed as a link.
    fn stays_link(&self, at: &Path, inner: &Path, target: &Path) -> bool {
        let Selection { may_lead, skips_odd, .. } = self.selection;
        let Some(to) = leads_to(inner, target).filter(|to| may_lead(inner) && may_lead(to)) else {
            return false;
        };
        let real = at.canonicalize().ok();
        // A link to what is left out, or by way of it, would lead nowhere, and may take the place of an input.
        let travels =
            |real: &PathBuf| real.starts_with(self.top) && (real.is_file() || real.is_dir());
        let end = real.as_ref().and_then(|real| real.strip_prefix(self.top).ok());
        let above = to.ancestors().skip(1).filter(|part| self.top.join(part).is_symlink());
        // Behind a link that was followed, the same text may lead elsewhere.
        self.top.join(&to).canonicalize().ok() == real
            && above.chain(end).all(may_lead)
            && (!skips_odd || real.as_ref().is_some_and(travels))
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
        let has_bytes = meta.len() == 0 && file.read(&mut [0]).is_ok_and(|n| n > 0);
        if has_bytes && file.metadata().is_ok_and(|now| now.len() == 0) {
            return odd("has a size that is made up, as in /proc".to_owned());
        }
        let mut header = self.header(meta, EntryType::Regular);
        header.set_size(meta.len());
        // A file that grows in the meantime is cut, and one that shrinks is an error, because its
        // header cannot be changed any more.
        let mut exactly =
            Exactly { left: meta.len(), from: file.take(meta.len()), has_failed: false };
        let written = self.append(header, inner, &mut exactly);
        written.map_err(|e| if exactly.has_failed { failed(e) } else { e.into() })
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
        Ok(self.append(header, inner, io::empty())?)
    }

    fn append(&mut self, mut header: Header, inner: &Path, data: impl Read) -> io::Result<()> {
        let name = self.name(inner)?;
        self.out.append_data(&mut header, name, data)
    }

    /// Returns the name for the header of the next entry. `tar` can fail on a long path that is no UTF-8, so that is written here, as GNU does it.
    fn name<'p>(&mut self, inner: &'p Path) -> io::Result<&'p Path> {
        let (path, mut header) = (inner.as_os_str().as_encoded_bytes(), Header::new_gnu());
        if path.len() <= header.as_old().name.len() || inner.to_str().is_some() {
            return Ok(inner);
        }
        header.set_entry_type(EntryType::GNULongName);
        header.set_size(path.len() as u64 + 1);
        self.out.append_data(&mut header, "@LongLink", path.chain(&[0][..]))?;
        Ok(Path::new("long"))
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
    /// Whether the last read has failed: an error of a copy may be the writer's, too.
    has_failed: bool,
}

impl<R: Read> Read for Exactly<R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.has_failed = true;
        let n = self.from.read(buf)?;
        if n == 0 && self.left > 0 && !buf.is_empty() {
            return Err(io::Error::other("a file became shorter while it was read"));
        }
        (self.left, self.has_failed) = (self.left.saturating_sub(n as u64), false);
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

#[cfg(test)]
mod tests;
