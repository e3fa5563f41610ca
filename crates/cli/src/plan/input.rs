//! A file or pipe from which bytes go to other files.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{FileExt, FileTypeExt};
use std::path::Path;
use std::sync::Arc;

use rustix::io::retry_on_intr;
use rustix::pipe::{SpliceFlags, fcntl_setpipe_size, pipe, splice};

use super::PlanError;
use super::pieces::ToFile;
use super::read::open_file;

/// Bytes that a pipe may hold. With more than usual, both sides wait less often.
const HELD: usize = 1 << 20;

/// File, or stdin without the small buffer of the standard library.
#[derive(Debug)]
pub(crate) struct Input {
    from: Arc<File>,
    /// Both ends of a second pipe, if `from` is a pipe. While the system copies from a pipe to a
    /// file, nobody can write to the pipe. So bytes are moved to the second one first, which takes
    /// no copy.
    second: Option<(File, File)>,
}

impl Input {
    /// Opens a file; `-` is stdin.
    pub(crate) fn open(path: &Path) -> Result<Self, PlanError> {
        let failed = |source| PlanError::Read { path: path.to_owned(), source };
        let from = if path == Path::new("-") {
            std::io::stdin().as_fd().try_clone_to_owned().map_err(failed)?.into()
        } else {
            open_file(path)?
        };
        let is_pipe = from.metadata().map_err(failed)?.file_type().is_fifo();
        let second = is_pipe.then(|| second(&from)).transpose().map_err(failed)?;
        Ok(Self { from: Arc::new(from), second })
    }
}

/// Bytes of an open file.
#[derive(Clone, Debug)]
pub(crate) struct FileSpan {
    pub(crate) from: Arc<File>,
    pub(crate) at: u64,
    pub(crate) len: u64,
}

impl FileSpan {
    /// Copies the bytes to the end of another file. Blocks. The system's own copy from file to file goes
    /// page by page, which takes longer.
    pub(crate) fn copy(&self, mut to: impl Write) -> io::Result<()> {
        let mut buffer = vec![0; usize::try_from(self.len).unwrap_or(HELD).min(HELD)];
        let mut done = 0;
        while done < self.len {
            let most = usize::try_from(self.len - done).unwrap_or(HELD).min(HELD);
            let read = self.from.read_at(&mut buffer[..most], self.at + done)?;
            if read == 0 {
                return Err(io::Error::other("the file got shorter while it was read"));
            }
            to.write_all(&buffer[..read])?;
            done += read as u64;
        }
        Ok(())
    }
}

/// Makes a second pipe, and both as large as they may be.
fn second(first: &File) -> io::Result<(File, File)> {
    let (out, into) = pipe()?;
    // The system refuses large pipes to a user who has many.
    let _ = fcntl_setpipe_size(first, HELD);
    let _ = fcntl_setpipe_size(&into, HELD);
    Ok((out.into(), into.into()))
}

impl Read for Input {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.from.read(buf)
    }
}

impl ToFile for Input {
    fn skip(&mut self, n: u64) -> io::Result<bool> {
        let meta = self.from.metadata()?;
        // Files that the system makes up have no length.
        if !meta.is_file() || meta.len() < self.from.stream_position()?.saturating_add(n) {
            return Ok(false);
        }
        let n = i64::try_from(n).map_err(io::Error::other)?;
        self.from.seek(SeekFrom::Current(n)).map(|_| true)
    }

    fn part(&mut self, back: u64, len: u64) -> io::Result<FileSpan> {
        let at = self.from.stream_position()?.saturating_sub(back);
        Ok(FileSpan { from: self.from.clone(), at, len })
    }

    /// The system copies without a buffer in this process, and shares the blocks of two files if it
    /// can.
    fn copy_to(&mut self, to: &mut File, n: u64) -> io::Result<u64> {
        let mut left = n;
        while let (1.., Some((out, into))) = (left, &self.second) {
            let most = usize::try_from(left).unwrap_or(HELD).min(HELD);
            let moved = || splice(&self.from, None, into, None, most, SpliceFlags::empty());
            match retry_on_intr(moved) {
                Ok(0) => return Ok(n - left),
                Ok(moved) => left -= io::copy(&mut out.take(moved as u64), to)?,
                // Not every system can do that. What else is wrong comes up below.
                Err(_) => self.second = None,
            }
        }
        Ok(n - left + io::copy(&mut (&*self.from).take(left), to)?)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Seek, Write};

    use super::*;

    #[test]
    fn bytes_of_a_pipe_go_to_a_file() {
        let bytes: Vec<u8> = (0..3 * HELD).map(|n| (n / 7) as u8).collect();
        for through in [true, false] {
            let (out, into) = pipe().unwrap();
            let (from, mut into) = (File::from(out), File::from(into));
            let second = through.then(|| second(&from).unwrap());
            let mut input = Input { from: from.into(), second };
            let mut to = tempfile::tempfile().unwrap();
            std::thread::scope(|scope| {
                scope.spawn(|| {
                    into.write_all(&bytes).unwrap();
                    drop(into);
                });
                let most = bytes.len() as u64 - 5;
                assert_eq!(input.copy_to(&mut to, most).unwrap(), most);
                // The stream ends before.
                assert_eq!(input.copy_to(&mut to, most).unwrap(), 5);
            });
            let mut copied = Vec::new();
            to.rewind().unwrap();
            to.read_to_end(&mut copied).unwrap();
            assert!(copied == bytes, "{through}");
        }
    }
}
