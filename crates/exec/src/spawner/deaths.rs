//! The news that a child of the spawner has died: SIGCHLD as a file that can be polled.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, FromRawFd, OwnedFd};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};

/// Readable when a child has died or was stopped.
pub(super) struct Deaths(OwnedFd);

impl Deaths {
    /// Blocks SIGCHLD and no other signal. Call it while the process has one thread.
    pub(super) fn watch() -> io::Result<Self> {
        // SAFETY: all zeros are the empty set, the pointers are to a live local variable, and nobody else owns the new descriptor.
        unsafe {
            let mut set: libc::sigset_t = std::mem::zeroed();
            libc::sigaddset(&mut set, libc::SIGCHLD);
            libc::sigprocmask(libc::SIG_SETMASK, &set, std::ptr::null_mut());
            match libc::signalfd(-1, &set, libc::SFD_CLOEXEC | libc::SFD_NONBLOCK) {
                ..0 => Err(io::Error::last_os_error()),
                fd => Ok(Self(OwnedFd::from_raw_fd(fd))),
            }
        }
    }

    /// Waits for news. Returns false if there is none in time.
    pub(super) fn come_within(&self, limit: Duration) -> bool {
        let limit = Timespec::try_from(limit).unwrap_or_default();
        poll(&mut [PollFd::new(self, PollFlags::IN)], Some(&limit)) != Ok(0)
    }

    /// Takes the news. Several deaths are one signal, so all dead children must be reaped after this.
    pub(super) fn take(&self) {
        let _ = rustix::io::read(&self.0, &mut [0; size_of::<libc::signalfd_siginfo>()]);
    }
}

impl AsFd for Deaths {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}
