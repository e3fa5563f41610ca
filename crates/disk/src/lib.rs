//! Safe writes: a [`Database`] in one file that goes on after its disk was full, functions that keep
//! files whole, and the rule for [`links`] that the node and the command line share.

mod database;
mod error;
mod file;
mod file_system;
mod guard;
pub mod links;
mod reserve;
mod sparse;
mod spelling;
mod stoppable;

use std::fs::{File, OpenOptions, TryLockError};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

pub use database::{Database, WriteError, only_full, version};
pub use error::OpenError;
pub use file::FileStorage;
pub use file_system::{confirm_writes, hides_writes};
pub use guard::Guarded;
pub use reserve::Reserve;
pub use sparse::write_sparse_at;
pub use spelling::Spelling;
pub use stoppable::Stoppable;

/// Space of a file system in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// Free bytes for this user.
    pub free: u64,
    /// Total size.
    pub total: u64,
}

/// Makes a directory that only this user may enter, unless it is there.
///
/// # Errors
/// It cannot be made, for example because the one above is missing.
pub fn make_private_dir(dir: &Path) -> io::Result<()> {
    match std::fs::DirBuilder::new().mode(0o700).create(dir) {
        Err(e) if e.kind() != io::ErrorKind::AlreadyExists => Err(e),
        _ => Ok(()),
    }
}

/// Creates something with `create`, and its directory first if that is missing: cleaners of `/tmp` and of scratch disks remove empty ones.
///
/// # Errors
/// That of `create`, or of [`make_private_dir`].
pub fn with_its_dir<T>(path: &Path, create: impl Fn(&Path) -> io::Result<T>) -> io::Result<T> {
    match (create(path), path.parent()) {
        (Err(e), Some(dir)) if e.kind() == io::ErrorKind::NotFound => {
            make_private_dir(dir).and_then(|()| create(path))
        }
        (made, _) => made,
    }
}

/// Returns the space on the file system of `path`; `None` if the system does not tell. One that has no inodes left is full.
pub fn space(path: &Path) -> Option<Space> {
    let fs = rustix::fs::statvfs(path).ok()?;
    // One without a limit on files says 0 for both numbers.
    let has_inodes = fs.f_files == 0 || fs.f_favail > 0;
    Some(Space {
        free: if has_inodes { fs.f_bavail.saturating_mul(fs.f_frsize) } else { 0 },
        total: fs.f_blocks.saturating_mul(fs.f_frsize),
    })
}

/// Returns true if the file system refuses a megabyte in a new file of this name, whatever [`space`] says: root gets more, and a
/// user with a quota less.
pub fn refuses_room(probe: &Path) -> bool {
    let flags = rustix::fs::FallocateFlags::empty();
    let room =
        File::create_new(probe).and_then(|f| Ok(rustix::fs::fallocate(f, flags, 0, 1 << 20)?));
    let _ = std::fs::remove_file(probe);
    room.is_err_and(|e| lacks_room(&e))
}

/// Number of bytes that is displayed as `512 bytes` or `10.7 MiB`.
#[derive(Clone, Copy, Debug)]
pub struct Size(pub u64);

impl std::fmt::Display for Size {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
        match units.into_iter().find(|(bits, _)| self.0 >> bits > 0) {
            Some((bits, name)) => {
                let tenth = ((self.0 & ((1 << bits) - 1)) * 10) >> bits;
                write!(f, "{}.{tenth} {name}", self.0 >> bits)
            }
            None => write!(f, "{} bytes", self.0),
        }
    }
}

/// Returns true if an error says that there is no room, rather than that something is broken.
pub fn is_full(e: &io::Error) -> bool {
    lacks_room(e) || e.kind() == io::ErrorKind::FileTooLarge
}

/// Returns true if removing other files would help against this error. It does not against `ulimit -f`.
pub fn lacks_room(e: &io::Error) -> bool {
    matches!(e.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Returns true if this error of a read says nothing about the file: the disk, its server or the system has failed. File systems have many
/// codes for that, so those are listed that follow from a name, or from the kind or the permissions of a file.
pub fn is_fault(e: &io::Error) -> bool {
    use rustix::io::Errno as E;
    let of_name = [E::NOENT, E::NOTDIR, E::LOOP, E::NAMETOOLONG, E::INVAL, E::ILSEQ, E::XDEV];
    let of_file = [E::ACCESS, E::PERM, E::ISDIR, E::NXIO, E::NODEV, E::OPNOTSUPP];
    E::from_io_error(e).is_some_and(|e| !of_name.contains(&e) && !of_file.contains(&e))
}

/// Returns `None` if a read has failed because of the name or the file, so that there is nothing to be had.
///
/// # Errors
/// The read has failed with a [fault](is_fault).
pub fn if_there<T>(read: Result<T, impl Into<io::Error>>) -> io::Result<Option<T>> {
    match read.map_err(Into::into) {
        Err(e) if is_fault(&e) => Err(e),
        read => Ok(read.ok()),
    }
}

/// The first [fault](is_fault) of many reads, for code that goes on without what it could not read and asks at its end.
#[derive(Clone, Debug, Default)]
pub struct FirstFault(Arc<OnceLock<(PathBuf, String)>>);

impl FirstFault {
    /// Passes on the result of a read at `path`, and notes a fault. Clones share what is noted.
    pub fn watch<T>(&self, path: &Path, read: io::Result<T>) -> io::Result<T> {
        if let Some(e) = read.as_ref().err().filter(|e| is_fault(e)) {
            self.0.get_or_init(|| (path.to_owned(), e.to_string()));
        }
        read
    }

    /// Returns the path and the error of the first fault.
    pub fn get(&self) -> Option<(&Path, &str)> {
        self.0.get().map(|(path, why)| (path.as_path(), why.as_str()))
    }
}

/// Number of times that this process has found a disk full.
static SHORTAGES: AtomicU64 = AtomicU64::new(0);

/// Returns how often this process has found a disk full. If the number has grown, something that
/// others wrote meanwhile may be cut, also if there is room again.
pub fn shortages() -> u64 {
    SHORTAGES.load(Ordering::Relaxed)
}

/// Counts a disk that is full, before anything is removed to make room.
pub fn note_shortage() {
    SHORTAGES.fetch_add(1, Ordering::Relaxed);
}

/// Counts the disk as full if an error says so.
pub fn note_if_full(e: &io::Error) {
    if lacks_room(e) {
        note_shortage();
    }
}

/// Removes a file that may not exist.
pub fn remove(path: &Path) -> io::Result<()> {
    match std::fs::remove_file(path) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(e),
        _ => Ok(()),
    }
}

/// Opens a file for reading and writing. If it is missing, makes it with mode 0600.
pub fn open_rw(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)
}

/// A lock file that this process has. Released when dropped or when the process ends.
#[derive(Debug)]
pub struct Lock(File);

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing is not enough: a process that another thread is about to start has the file open, too, for a moment.
        let _ = self.0.unlock();
    }
}

/// Takes a lock file. `None` if another process has it.
pub fn lock(path: &Path) -> io::Result<Option<Lock>> {
    let file = open_rw(path)?;
    match file.try_lock() {
        Ok(()) => Ok(Some(Lock(file))),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(e)) => Err(e),
    }
}

/// Set if no file of this process is needed after its end.
static BRIEF: AtomicBool = AtomicBool::new(false);

/// Declares that no file that this process writes is needed after its end. From now on, `sync` and
/// `sync_dir` do nothing, so nothing waits for the disk.
pub fn ends_with_process() {
    BRIEF.store(true, Ordering::Relaxed);
}

/// Returns true after [`ends_with_process`].
pub fn is_brief() -> bool {
    BRIEF.load(Ordering::Relaxed)
}

/// Makes the content of a file durable.
pub fn sync(file: &File) -> io::Result<()> {
    if is_brief() { Ok(()) } else { file.sync_data() }
}

/// Has the disk begin with a part of a file that a sync will need. Does not wait, and promises nothing.
pub fn begin_to_write(file: &File, from: u64, len: u64) {
    let (from, len) = (from.cast_signed(), len.cast_signed());
    if !is_brief() {
        // SAFETY: the call takes numbers, and the file is open.
        unsafe { libc::sync_file_range(file.as_raw_fd(), from, len, libc::SYNC_FILE_RANGE_WRITE) };
    }
}

/// Makes the entries of a directory durable.
pub fn sync_dir(path: &Path) -> io::Result<()> {
    if is_brief() { Ok(()) } else { File::open(path)?.sync_all() }
}

/// File that is written beside its final place and then renamed, so that a crash never leaves half
/// of it there.
#[derive(Debug)]
pub struct Fresh {
    path: PathBuf,
    place: PathBuf,
}

impl Fresh {
    /// Makes a new file for `place`. Removes the rest of an earlier attempt.
    pub fn for_place(place: &Path) -> io::Result<Self> {
        let path = place.with_extension("new");
        remove(&path)?;
        Ok(Self { path, place: place.to_owned() })
    }
    /// Returns the path at which to make the file.
    pub fn path(&self) -> &Path {
        &self.path
    }
    /// Moves the file to its final place, durably. Nobody may have it open any more.
    pub fn put(self) -> io::Result<()> {
        sync(&File::open(&self.path)?)?;
        std::fs::rename(&self.path, &self.place)?;
        let dir = self.place.parent().filter(|dir| !dir.as_os_str().is_empty());
        sync_dir(dir.unwrap_or(Path::new(".")))
    }
}

#[cfg(test)]
mod tests {
    use super::Size;

    #[test]
    fn sizes_are_readable() {
        let text = |bytes| Size(bytes).to_string();
        assert_eq!(text(0), "0 bytes");
        assert_eq!(text(1023), "1023 bytes");
        assert_eq!(text(11_299_999), "10.7 MiB");
        assert_eq!(text(u64::MAX), "16777215.9 TiB");
    }
}
