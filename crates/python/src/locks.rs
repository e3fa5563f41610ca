//! Reads files of the user without dropping the program's locks.
//!
//! A process loses its POSIX locks on a file when it closes any descriptor of it. SQLite depends on them, and loses rows without. In Linux
//! they belong to the table of descriptors, so a thread with a table of its own leaves them alone.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::PathBuf;
use std::thread;

use pyo3::prelude::*;
use pyo3::types::PyBytes;

/// Returns the contents of a file. Where a sandbox allows no second table, the locks are lost as with any other read.
#[pyfunction]
pub(crate) fn read_keeping_locks(py: Python<'_>, path: PathBuf) -> PyResult<Bound<'_, PyBytes>> {
    let len = usize::try_from(py.detach(|| fs::metadata(&path))?.len())?;
    let (mut filled, mut rest) = (0, Vec::new());
    let bytes = PyBytes::new_with(py, len, |mut room| {
        let read = || {
            let mut file = File::open(&path)?;
            io::copy(&mut (&file).take(len as u64), &mut room)?;
            filled = len - room.len();
            file.read_to_end(&mut rest).map(drop)
        };
        Ok(py.detach(|| with_own_table(read))?)
    })?;
    // Only a file that has another length than it said is in memory twice.
    Ok(match filled == len && rest.is_empty() {
        true => bytes,
        false => PyBytes::new(py, &[&bytes.as_bytes()[..filled], &rest].concat()),
    })
}

/// Runs `read` in a thread with its own table of descriptors. It must close those that it opens, and use no others.
fn with_own_table(read: impl FnOnce() -> io::Result<()> + Send) -> io::Result<()> {
    let apart = || {
        // SAFETY: this thread uses only the descriptor that it opens, and passes it to nobody. The range has none to close.
        unsafe {
            // Docker allows only the second call, and kernels before 5.9 have only the first.
            if libc::unshare(libc::CLONE_FILES) != 0 {
                libc::syscall(libc::SYS_close_range, u32::MAX, u32::MAX, libc::CLOSE_RANGE_UNSHARE);
            }
        }
        read()
    };
    thread::scope(|scope| {
        thread::Builder::new()
            .spawn_scoped(scope, apart)?
            .join()
            .map_err(|_| io::ErrorKind::Other)?
    })
}
