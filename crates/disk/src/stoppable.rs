//! A writer for long work that somebody may call off.

use std::io::{self, Write};

/// Writes to `to` until `is_stopped` returns true. Each write fails from then on.
pub struct Stoppable<'a, W> {
    /// Where the bytes go.
    pub to: W,
    /// Is asked before each write.
    pub is_stopped: &'a dyn Fn() -> bool,
}

impl<W: Write> Write for Stoppable<'_, W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if (self.is_stopped)() { Err(io::Error::other("stopped")) } else { self.to.write(bytes) }
    }
    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}
