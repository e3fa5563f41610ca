//! A directory for an attempt that knows whether it is like new.

use std::ffi::{CStr, CString};
use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use filch_types::text;
use rustix::fs::{AtFlags, CWD, Dir, FileType, Mode, OFlags, StatxFlags};

use crate::mounts;

/// Maximum number and size of files that a slot removes itself between two tasks.
const MAX_SWEEP: usize = 64;
const MAX_SWEEP_BYTES: i64 = 4 * 1024 * 1024;

/// Type and permissions of a directory that is made for the files of a task.
const NEW_INNER: u32 = libc::S_IFDIR | 0o755;

/// A directory that only one attempt has used.
pub(super) struct Fresh {
    pub(super) path: PathBuf,
    pub(super) dir: File,
    id: FileId,
    /// Mount that it is on.
    mount: Option<u64>,
    /// The state of the directory when it was new.
    state: DirProperties,
    /// Time of its last change of any kind (entries, mode, attributes), which only the kernel can
    /// set.
    changed: (i64, i64),
    /// Names of the empty directories that the last attempt has left in it.
    inner: Vec<CString>,
    /// True once an attempt may use it.
    given: bool,
}

/// All properties in which an empty directory can differ, except times.
#[derive(Clone, Debug, PartialEq, Eq)]
struct DirProperties {
    mode: u32,
    owner: (u32, u32),
    links: u64,
    size: i64,
    /// Length of the list of extended attributes, such as access control lists.
    attributes: usize,
    /// Flags as set by `chattr`, or zero if the file system has none.
    flags: u32,
}

impl Fresh {
    pub(super) fn make(path: PathBuf) -> io::Result<Self> {
        rustix::fs::mkdir(&path, Mode::RWXU)?;
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let dir = File::from(rustix::fs::openat(CWD, &path, flags, Mode::empty())?);
        let (state, changed) = look(dir.as_fd())?;
        let (id, mount) = (FileId::of(&dir)?, mount(dir.as_fd()));
        Ok(Self { path, dir, id, mount, state, changed, inner: Vec::new(), given: false })
    }
    /// Returns true if nothing has changed in the directory, and it has no inner ones.
    pub(super) fn untouched(&self) -> bool {
        self.inner.is_empty()
            && self.id.found_at(&self.path).is_some_and(|now| change_time(&now) == self.changed)
    }
    /// Gives the directory to an attempt. Of the directories that are left in it, only those that are `needed`
    /// stay.
    pub(super) fn give(&mut self, needed: &dyn Fn(&str) -> bool) -> io::Result<()> {
        if std::mem::replace(&mut self.given, true) { Ok(()) } else { self.keep_only(needed) }
    }
    fn keep_only(&mut self, needed: &dyn Fn(&str) -> bool) -> io::Result<()> {
        for name in std::mem::take(&mut self.inner) {
            if needed(&text::from_bytes(name.as_bytes())) {
                self.inner.push(name);
            } else {
                rustix::fs::unlinkat(&self.dir, &name, AtFlags::REMOVEDIR)?;
                self.changed = change_time(&self.dir.metadata()?);
            }
        }
        Ok(())
    }
    /// Returns whether the path still leads to this directory.
    pub(super) fn in_place(&self) -> bool {
        self.id.is_at(&self.path)
    }
    /// Restores the directory to its state when new, if that is quick. This is far cheaper than
    /// removing it and creating another one, which on ext4 waits for the journal. Returns false if
    /// any property differs. `is_exact` is true if the time of a directory shows every change.
    pub(super) fn renew(&mut self, is_exact: bool) -> bool {
        let Some(now) = self.id.found_at(&self.path) else { return false };
        let is_same = is_exact && change_time(&now) == self.changed;
        is_same && self.inner.is_empty() || self.sweep(is_same).unwrap_or(false)
    }
    /// Removes the entries of the directory if they are few and small, except empty directories that are
    /// like new ones. Returns false if it is not like new then. If it `is_same`, only the inner directories can have changed.
    fn sweep(&mut self, mut is_same: bool) -> io::Result<bool> {
        let dir = self.dir.as_fd();
        let mut few = Few { mount: self.mount, ..Few::default() };
        let are_few = match is_same {
            true => self.inner.iter().try_fold(true, |are_few, name| {
                io::Result::Ok(are_few && few.add_entry(dir, None, name)?)
            })?,
            false => few.add(&mut Dir::read_from(dir)?, None)?,
        };
        if !are_few || few.crosses && !mounts::below(&self.path)?.is_empty() {
            return Ok(false);
        }
        let new = DirProperties { mode: NEW_INNER, ..self.state.clone() };
        (self.given, self.inner) = (false, Vec::new());
        for (parent, name, own) in few.entries {
            let fd = |n: Option<usize>| few.inner.get(n?)?.as_ref()?.fd().ok();
            match fd(own) {
                Some(inner) if parent.is_none() && look(inner)?.0 == new => self.inner.push(name),
                inner => {
                    is_same &= parent.is_some();
                    let flags = inner.map_or(AtFlags::empty(), |_| AtFlags::REMOVEDIR);
                    let at = parent.map_or(Some(dir), |n| fd(Some(n)));
                    rustix::fs::unlinkat(at.ok_or(io::ErrorKind::NotFound)?, name, flags)?;
                }
            }
        }
        if is_same {
            return Ok(true);
        }
        let (mut state, changed) = look(dir)?;
        // On most file systems, each inner directory is a link to this one.
        if state.links == self.state.links + self.inner.len() as u64 {
            state.links = self.state.links;
        }
        self.changed = changed;
        if state != self.state && !self.inner.is_empty() {
            self.keep_only(&|_| false)?;
            state = look(self.dir.as_fd())?.0;
        }
        Ok(state == self.state)
    }
}

/// Device and inode of a file or directory. They name no other one as long as it is open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FileId(u64, u64);

impl FileId {
    pub(crate) fn of(file: &File) -> io::Result<Self> {
        file.metadata().map(|meta| Self(meta.dev(), meta.ino()))
    }
    /// Returns whether a path leads to this file.
    pub(crate) fn is_at(self, path: &Path) -> bool {
        self.found_at(path).is_some()
    }
    fn found_at(self, path: &Path) -> Option<Metadata> {
        fs::symlink_metadata(path).ok().filter(|meta| Self(meta.dev(), meta.ino()) == self)
    }
}

fn look(dir: BorrowedFd<'_>) -> io::Result<(DirProperties, (i64, i64))> {
    let stat = rustix::fs::fstat(dir)?;
    let state = DirProperties {
        mode: stat.st_mode,
        owner: (stat.st_uid, stat.st_gid),
        links: stat.st_nlink as u64,
        size: stat.st_size,
        attributes: attributes(dir),
        flags: rustix::fs::ioctl_getflags(dir).map_or(0, |f| f.bits()),
    };
    Ok((state, (stat.st_ctime as i64, stat.st_ctime_nsec as i64)))
}

/// Returns the number of the mount that a directory is on, if the system tells (Linux 5.8).
fn mount(dir: BorrowedFd<'_>) -> Option<u64> {
    let stat = rustix::fs::statx(dir, c"", AtFlags::EMPTY_PATH, StatxFlags::MNT_ID).ok()?;
    (stat.stx_mask & StatxFlags::MNT_ID.bits() != 0).then_some(stat.stx_mnt_id)
}

fn change_time(meta: &Metadata) -> (i64, i64) {
    (meta.ctime(), meta.ctime_nsec())
}

fn attributes(fd: BorrowedFd<'_>) -> usize {
    match rustix::fs::flistxattr(fd, &mut [0u8; 512][..]) {
        Ok(len) => len,
        Err(rustix::io::Errno::RANGE) => usize::MAX,
        Err(_) => 0,
    }
}

/// What is in a directory that may be removed at once.
#[derive(Default)]
struct Few {
    /// Each inner directory, once all that is in it was added.
    inner: Vec<Option<Dir>>,
    /// The directory in `inner`, or none for the outer one, with the name, and the place of the entry itself in
    /// `inner` if it is a directory. What is in a directory comes before it.
    entries: Vec<(Option<usize>, CString, Option<usize>)>,
    bytes: i64,
    /// Mount of the outer directory.
    mount: Option<u64>,
    /// True unless all inner directories are known to be on the same mount.
    crosses: bool,
}

impl Few {
    /// Adds the entries of a directory. Returns false as soon as there are many or large ones.
    fn add(&mut self, dir: &mut Dir, number: Option<usize>) -> io::Result<bool> {
        while let Some(entry) = dir.read() {
            let entry = entry?;
            let name = entry.file_name();
            if name != c"." && name != c".." && !self.add_entry(dir.fd()?, number, name)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Adds one entry of a directory with all that is in it.
    fn add_entry(
        &mut self,
        dir: BorrowedFd<'_>,
        number: Option<usize>,
        name: &CStr,
    ) -> io::Result<bool> {
        let stat = rustix::fs::statat(dir, name, AtFlags::SYMLINK_NOFOLLOW)?;
        self.bytes = self.bytes.saturating_add(stat.st_size);
        if self.entries.len() + self.inner.len() >= MAX_SWEEP || self.bytes > MAX_SWEEP_BYTES {
            return Ok(false);
        }
        let mut own = None;
        if FileType::from_raw_mode(stat.st_mode) == FileType::Directory {
            let place = self.inner.len();
            own = Some(place);
            let open = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            let inner = rustix::fs::openat(dir, name, open, Mode::empty())?;
            self.crosses |= self.mount.is_none() || mount(inner.as_fd()) != self.mount;
            let mut inner = Dir::new(inner)?;
            self.inner.push(None);
            if !self.add(&mut inner, own)? {
                return Ok(false);
            }
            if let Some(place) = self.inner.get_mut(place) {
                *place = Some(inner);
            }
        }
        self.entries.push((number, name.to_owned(), own));
        Ok(true)
    }
}

/// Returns whether every change of a directory changes its ctime here. This is the case on common
/// file systems since Linux 6.13. Elsewhere the time is coarse, and two changes may have the same
/// time.
pub(crate) fn changes_show(root: &Path) -> bool {
    let probe = || -> io::Result<bool> {
        let dir = Fresh::make(root.join("probe"))?;
        let mut last = dir.changed;
        let mut all = true;
        for mode in [0o755, 0o700].iter().cycle().take(16) {
            fs::set_permissions(&dir.path, fs::Permissions::from_mode(*mode))?;
            let now = change_time(&dir.dir.metadata()?);
            all &= now != last;
            last = now;
        }
        fs::remove_dir(&dir.path)?;
        Ok(all)
    };
    probe().unwrap_or(false)
}
