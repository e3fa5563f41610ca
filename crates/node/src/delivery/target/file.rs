//! One file of the submitter's directory: it is made under a temporary name, and gets its own when it is complete.

use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::rc::Rc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use filch_types::result::OutFile;
use filch_types::{BlobId, BlobRef, Content, Mode, text};
use rustix::fs::{
    AtFlags, FileType, Mode as Bits, OFlags, Stat, fstat, openat, renameat, statat, unlinkat,
};
use rustix::io::Errno;

use super::{DeliverError, NEW, Written};
use crate::delivery::places::Turn;
use crate::delivery::rights::{Replaced, Rights};

/// Maximum length of the name of a file in bytes.
const NAME_MAX: usize = 255;

/// The place of a file in the directory, which may not exist yet.
pub(super) struct TargetFile {
    /// Normalised path of the file.
    pub(super) path: String,
    /// The open directory, and the name in it.
    pub(super) dir: OwnedFd,
    pub(super) name: Vec<u8>,
    /// Name of the file beside which this one stands, if it does. It gets no more permissions than that.
    pub(super) beside: Option<Vec<u8>>,
    pub(super) rights: Rights,
    /// Keeps other deliveries away from the file, and from those beside it.
    pub(super) turn: Rc<Turn>,
}

/// Returns `None` if there is nothing of this path. A fault of the disk does not tell that.
pub(super) fn if_there(
    path: &str,
    stat: Result<Stat, Errno>,
) -> Result<Option<Stat>, DeliverError> {
    filch_disk::if_there(stat).map_err(|e| DeliverError::new(path, e))
}

impl TargetFile {
    pub(super) fn failed(&self, e: impl std::fmt::Display) -> DeliverError {
        DeliverError::new(&self.path, e)
    }

    /// Returns the error for a file that could not get its name.
    fn unnamed(&self, e: Errno) -> DeliverError {
        match e {
            Errno::ISDIR | Errno::NOTEMPTY | Errno::EXIST => {
                DeliverError::new(&self.path, "there is a directory of this name")
            }
            e => self.failed(e),
        }
    }

    /// Returns the place of a file whose name is longer by `ending`. A name that has no room for that is cut.
    pub(super) fn beside(&self, ending: &str) -> Result<Self, DeliverError> {
        let dir = self.dir.try_clone().map_err(|e| self.failed(e))?;
        let own = |path: &str| text::to_bytes(path.rsplit('/').next().unwrap_or(path)).into_owned();
        let mut path = self.path.clone();
        while own(&path).len() + ending.len() > NAME_MAX && path.pop().is_some() {}
        path.push_str(ending);
        let name = own(&path);
        let beside = Some(self.name.clone());
        Ok(Self { path, dir, name, beside, rights: self.rights, turn: self.turn.clone() })
    }

    pub(super) fn stat(&self) -> Result<Stat, Errno> {
        statat(&self.dir, &*self.name, AtFlags::SYMLINK_NOFOLLOW)
    }

    /// Returns what is in this place, or an error if that cannot be known now.
    pub(super) fn look(&self) -> Result<Option<Stat>, DeliverError> {
        if_there(&self.path, self.stat())
    }

    /// Makes a file under a temporary name, and removes it unless it gets its own.
    pub(super) fn make(
        &self,
        make: impl FnOnce(&str) -> Result<Written, DeliverError>,
    ) -> Result<Written, DeliverError> {
        let mut temp = self.turn.temporary_name();
        // In a directory like `/tmp`, another user may have taken the name.
        if unlinkat(&self.dir, &*temp, AtFlags::empty()).is_err_and(|e| e != Errno::NOENT) {
            temp = format!(".filch-{:016x}.part", RandomState::new().hash_one(&temp));
        }
        let made = make(&temp);
        if !matches!(made, Ok(Written::New)) {
            let _ = unlinkat(&self.dir, &*temp, AtFlags::empty());
        }
        made
    }

    pub(super) fn create(&self, temp: &str, mode: Mode) -> Result<File, DeliverError> {
        let made = openat(&self.dir, temp, NEW, Bits::from_raw_mode(self.rights.create(mode)));
        Ok(File::from(made.map_err(|e| self.failed(e))?))
    }

    /// Sets the permissions and the name of a complete file.
    pub(super) fn finish(
        &self,
        made: &File,
        temp: &str,
        file: &OutFile,
    ) -> Result<Written, DeliverError> {
        filch_disk::confirm_writes(made).map_err(|e| self.failed(e))?;
        let replaced = Replaced::of(&self.dir, self.beside.as_ref().unwrap_or(&self.name));
        // Who has put a file in the way does not choose the readers of the one beside it.
        let replaced = replaced.filter(|old| self.beside.is_none() || old.is_own);
        self.rights
            .finish(made.as_fd(), file.mode, replaced.as_ref())
            .map_err(|e| self.failed(e))?;
        self.rename(temp)
    }

    /// Gives a complete file or link its name.
    pub(super) fn rename(&self, temp: &str) -> Result<Written, DeliverError> {
        renameat(&self.dir, temp, &self.dir, &*self.name).map_err(|e| self.unnamed(e))?;
        Ok(Written::New)
    }

    /// Returns true if the file exists already: a regular file with the same content and
    /// permissions.
    pub(super) fn has(&self, file: &OutFile) -> bool {
        self.stat().is_ok_and(|stat| self.rights.fits(stat.st_mode & 0o777, file.mode))
            && self.holds(&file.content)
    }

    /// Returns true if there is a symbolic link of this user to a regular file with this content.
    pub(super) fn leads_to(&self, content: &Content) -> bool {
        let is = |stat: &Stat, kind| FileType::from_raw_mode(stat.st_mode) == kind;
        let is_own = |link: Stat| {
            is(&link, FileType::Symlink) && link.st_uid == rustix::process::geteuid().as_raw()
        };
        let fits = |file: Stat| {
            is(&file, FileType::RegularFile) && u64::try_from(file.st_size) == Ok(content.len())
        };
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let read = || hash(openat(&self.dir, &*self.name, flags, Bits::empty())?);
        self.stat().is_ok_and(is_own)
            && statat(&self.dir, &*self.name, AtFlags::empty()).is_ok_and(fits)
            && read().is_ok_and(|got| got.id == id_of(content))
    }

    /// Returns true if there is a regular file with this content.
    pub(super) fn holds(&self, content: &Content) -> bool {
        let Ok(stat) = self.stat() else { return false };
        let plain = FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile;
        if !plain || u64::try_from(stat.st_size) != Ok(content.len()) {
            return false;
        }
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let Ok(fd) = openat(&self.dir, &*self.name, flags, Bits::empty()) else { return false };
        if fstat(fd.as_fd()).is_ok_and(|s| s.st_ino != stat.st_ino) {
            return false;
        }
        let fits = hash(fd).is_ok_and(|got| got.id == id_of(content));
        // Somebody may have saved it while it was read. The time of its last change would also tell of a new hard link.
        let version = |s: Stat| (s.st_ino, s.st_size, s.st_mtime, s.st_mtime_nsec);
        fits && self.stat().map(version) == Ok(version(stat))
    }
}

/// True once a disk with output files has failed. The system keeps in memory what it could not write, and serves that.
static DISTRUSTS_MEMORY: AtomicBool = AtomicBool::new(false);

/// Makes this process read from the disk from now on when it asks whether a file is there already.
pub fn distrust_memory() {
    DISTRUSTS_MEMORY.store(true, Relaxed);
}

/// Returns the hash and the length of a file.
fn hash(file: OwnedFd) -> io::Result<BlobRef> {
    if DISTRUSTS_MEMORY.load(Relaxed) {
        let _ = rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed);
    }
    copy(&mut File::from(file), &mut io::sink())
}

pub fn id_of(content: &Content) -> BlobId {
    match content {
        Content::Inline(bytes) => BlobId::of(bytes),
        Content::Blob(blob) => blob.id,
    }
}

/// Copies everything into an empty file, with holes in place of zeros. Returns the hash and the length of the content.
/// Reads to the end also after a write has failed, and returns that error beside the content.
pub(super) fn copy_sparse(from: &mut dyn Read, to: &File) -> io::Result<(BlobRef, io::Result<()>)> {
    struct Sparse<'a>(&'a File, u64, io::Result<()>);
    impl Write for Sparse<'_> {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            if self.2.is_ok() {
                self.2 = filch_disk::write_sparse_at(self.0, bytes, self.1);
            }
            self.1 += bytes.len() as u64;
            Ok(bytes.len())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let mut sparse = Sparse(to, 0, Ok(()));
    let blob = copy(from, &mut sparse)?;
    Ok((blob, sparse.2.and_then(|()| to.set_len(blob.len))))
}

/// Copies everything. Returns the hash and the length of the content.
pub fn copy(from: &mut dyn Read, to: &mut dyn Write) -> io::Result<BlobRef> {
    let mut hasher = blake3::Hasher::new();
    let mut buffer = vec![0; 64 * 1024];
    let mut len = 0;
    loop {
        let n = from.read(&mut buffer)?;
        let Some(bytes) = buffer.get(..n).filter(|b| !b.is_empty()) else {
            return Ok(BlobRef { id: BlobId(*hasher.finalize().as_bytes()), len });
        };
        hasher.update(bytes);
        to.write_all(bytes)?;
        len += n as u64;
    }
}
