//! Paths in the directory of the store, and functions that make files there.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use filch_disk::with_its_dir;
use filch_types::BlobId;

#[derive(Debug)]
pub(crate) struct Layout {
    pub(crate) root: PathBuf,
    next_temp: AtomicU64,
}

impl Layout {
    /// Opens the file of a large blob. A task that had it as its stdin may have taken its rights away.
    pub(crate) fn open(&self, id: BlobId) -> io::Result<File> {
        let path = self.file(id);
        match File::open(&path) {
            Err(e) if e.kind() == io::ErrorKind::PermissionDenied => {
                std::fs::set_permissions(&path, PermissionsExt::from_mode(0o600)).map_err(|_| e)?;
                File::open(path)
            }
            opened => opened,
        }
    }

    /// Creates the missing directories.
    pub(crate) fn create(root: &Path) -> io::Result<Self> {
        for dir in ["packs", "files", "lent", "partial", "tmp"] {
            std::fs::DirBuilder::new().recursive(true).mode(0o700).create(root.join(dir))?;
        }
        Ok(Self { root: root.to_owned(), next_temp: AtomicU64::new(0) })
    }

    /// Returns the path of the file that says that no sync has failed.
    pub(crate) fn whole(&self) -> PathBuf {
        self.root.join("whole")
    }
    pub(crate) fn lock(&self) -> PathBuf {
        self.root.join("lock")
    }
    pub(crate) fn index(&self) -> PathBuf {
        self.root.join("index.redb")
    }
    pub(crate) fn segments(&self) -> PathBuf {
        self.root.join("packs")
    }
    pub(crate) fn segment(&self, number: u32) -> PathBuf {
        self.segments().join(format!("{number:08}"))
    }
    pub(crate) fn files(&self) -> PathBuf {
        self.root.join("files")
    }
    pub(crate) fn shard(&self, id: BlobId) -> PathBuf {
        let [first, ..] = id.0;
        self.files().join(format!("{first:02x}"))
    }
    pub(crate) fn file(&self, id: BlobId) -> PathBuf {
        self.shard(id).join(id.to_string())
    }
    pub(crate) fn outboard(&self, id: BlobId) -> PathBuf {
        self.shard(id).join(format!("{id}.obao"))
    }
    pub(crate) fn lent_dir(&self) -> PathBuf {
        self.root.join("lent")
    }
    /// Returns the path of the symbolic link to the file that has a lent blob.
    pub(crate) fn lent(&self, id: BlobId, at: u64, len: u64) -> PathBuf {
        self.lent_dir().join(format!("{id}.{at}.{len}"))
    }
    pub(crate) fn partials(&self) -> PathBuf {
        self.root.join("partial")
    }
    pub(crate) fn partial(&self, id: BlobId) -> PathBuf {
        self.partials().join(id.to_string())
    }
    pub(crate) fn partial_outboard(&self, id: BlobId) -> PathBuf {
        self.partials().join(format!("{id}.obao"))
    }
    /// Returns the path of the claimed length of a partial transfer.
    pub(crate) fn partial_len(&self, id: BlobId) -> PathBuf {
        self.partials().join(format!("{id}.len"))
    }
    /// Returns an unused path in `tmp`.
    pub(crate) fn temp(&self) -> PathBuf {
        self.root.join("tmp").join(self.next_temp.fetch_add(1, Relaxed).to_string())
    }

    /// Removes the temporary files of an earlier process.
    pub(crate) fn clean_temp(&self) -> io::Result<()> {
        for entry in std::fs::read_dir(self.root.join("tmp"))? {
            std::fs::remove_file(entry?.path())?;
        }
        Ok(())
    }
}

/// A file in `tmp` that is removed when dropped.
pub(crate) struct Temp {
    pub(crate) path: PathBuf,
}

impl Drop for Temp {
    fn drop(&mut self) {
        // The file is already gone if it was renamed into place.
        let _ = std::fs::remove_file(&self.path);
    }
}

/// Creates a new private file for reading and writing.
pub(crate) fn create_new(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create_new(true).mode(0o600);
    with_its_dir(path, |path| options.open(path))
}

/// Makes a private directory, unless it is there. So it does with the one above, which somebody may have removed to get room.
pub(crate) fn make_dir(path: &Path) -> io::Result<()> {
    with_its_dir(path, filch_disk::make_private_dir)
}
