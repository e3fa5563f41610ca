//! Reads files of the user without dropping the program's locks.
//!
//! A process loses its POSIX locks on a file when it closes any descriptor of it. SQLite depends on them, and loses rows without. In Linux
//! they belong to the table of descriptors, so a thread with a table of its own leaves them alone.

use std::io;
use std::path::PathBuf;

use pyo3::prelude::*;

/// Returns the contents of a file. Where a sandbox allows no second table, the locks are lost as with any other read.
#[pyfunction]
pub(crate) fn read_keeping_locks(py: Python<'_>, path: PathBuf) -> io::Result<Vec<u8>> {
    let read = move || {
        // SAFETY: this thread uses only the descriptor that it opens, and passes it to nobody. The range has none to close.
        unsafe {
            // Docker allows only the second call, and kernels before 5.9 have only the first.
            if libc::unshare(libc::CLONE_FILES) != 0 {
                libc::syscall(libc::SYS_close_range, u32::MAX, u32::MAX, libc::CLOSE_RANGE_UNSHARE);
            }
        }
        std::fs::read(path)
    };
    py.detach(|| {
        std::thread::Builder::new().spawn(read)?.join().map_err(|_| io::ErrorKind::Other)?
    })
}
