//! A file that stays as it is while it is read.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

/// Number of the call that selects a signal, which `libc` lacks: see fcntl(2).
const F_SETSIG: libc::c_int = 10;

/// A file to which nobody can write for now. Who opens it for that waits until [`release`](Self::release) or
/// the end of this value, but no longer than 45 seconds by default. This is a lease of the system, see
/// fcntl(2).
#[derive(Debug)]
pub struct Guarded(File);

impl Guarded {
    /// Guards a file that is open for reading only. Fails if somebody has it open for writing, if it belongs to
    /// another user, or if its file system cannot do that. Elsewhere, as with FUSE, others can write past this machine.
    pub fn new(file: File) -> io::Result<Self> {
        if !crate::file_system::is_local(&file) {
            return Err(io::Error::other("its file system may have other writers"));
        }
        // The signal for somebody who waits would end this process. This one is ignored, and then nobody gets it.
        fcntl(&file, F_SETSIG, libc::SIGURG)?;
        fcntl(&file, libc::F_SETLEASE, libc::F_RDLCK)?;
        fcntl(&file, libc::F_SETOWN, 0)?;
        Ok(Self(file))
    }

    /// Returns false once somebody waits to write, or could have written.
    pub fn is_unchanged(&self) -> bool {
        fcntl(&self.0, libc::F_GETLEASE, 0).is_ok_and(|kind| kind == libc::F_RDLCK)
    }

    /// Lets those go on who wait to write.
    pub fn release(&self) {
        if let Err(error) = fcntl(&self.0, libc::F_SETLEASE, libc::F_UNLCK) {
            tracing::debug!(%error, "the lease of a file ends by itself");
        }
    }

    pub fn file(&self) -> &File {
        &self.0
    }
}

fn fcntl(file: &File, what: libc::c_int, value: libc::c_int) -> io::Result<libc::c_int> {
    // SAFETY: these calls take a number, and the file is open.
    match unsafe { libc::fcntl(file.as_raw_fd(), what, value) } {
        -1 => Err(io::Error::last_os_error()),
        result => Ok(result),
    }
}
