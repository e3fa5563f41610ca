//! Lets one command at a time continue a log. Two would both run all that it lacks.

use std::fs::{File, OpenOptions, TryLockError};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use filch_types::BlobId;
use rustix::fs::OFlags;

use crate::error::Error;

/// Locked file in the temporary directory. Beside the log it would be among the values of `find . | filch map`, and
/// a lock on the log itself would keep readers out on SMB.
#[derive(Debug)]
pub(super) struct ResumeLock {
    path: PathBuf,
    file: File,
}

impl ResumeLock {
    /// Takes the lock of a log, unless this machine has no place for it.
    ///
    /// # Errors
    /// Another command of this user has it.
    pub(super) fn take(log: &Path) -> Result<Option<Self>, Error> {
        let Some((path, file)) = open(log) else { return Ok(None) };
        let is_taken = matches!(file.try_lock(), Err(TryLockError::WouldBlock));
        // A file that its last owner has just removed keeps nobody out.
        if is_taken || file.metadata()?.nlink() == 0 {
            let why = format!("another command continues {} at the moment", log.display());
            return Err(Error::usage(why, "nothing was sent; wait for its end, or end it"));
        }
        Ok(Some(Self { path, file }))
    }
}

impl Drop for ResumeLock {
    fn drop(&mut self) {
        // A file that stays serves the next command.
        let _ = std::fs::remove_file(&self.path).and_then(|()| self.file.unlock());
    }
}

/// Opens the lock file of a log. A device needs none, and that of another user does not count.
fn open(log: &Path) -> Option<(PathBuf, File)> {
    let log = filch_disk::links::real(log).ok().filter(|log| log.is_file() || !log.exists())?;
    let me = rustix::process::geteuid().as_raw();
    let name = format!(".filch-resume-{me}-{}", BlobId::of(log.as_os_str().as_bytes()));
    let path = std::env::temp_dir().join(name);
    let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed();
    let file =
        OpenOptions::new().create(true).append(true).mode(0o600).custom_flags(flags).open(&path);
    if path.symlink_metadata().is_ok_and(|there| there.uid() != me) {
        crate::context::say(format_args!(
            "filch: {} belongs to another user, so nothing keeps a second command from continuing this log; set TMPDIR to a directory of your own",
            path.display()
        ));
        return None;
    }
    file.ok().filter(|file| file.metadata().is_ok_and(|it| it.uid() == me)).map(|file| (path, file))
}
