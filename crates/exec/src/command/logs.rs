//! Files for the stdout and stderr of a slot's tasks. The output of each task is appended to that
//! of the one before. A file that has grown long is kept like an output file or removed, and the
//! next task gets a new one.
//!
//! Emptying it for each task would be dear: ext4 writes a file that was truncated to disk as soon as it is closed.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;

use rustix::fs::FallocateFlags;

use super::{pipe, room};
use crate::control::{Live, LiveFile};
use crate::dirs::{FileId, remove_tree};
use crate::output_capture::{self, CapturedOutput, LONG};
use crate::spawner::proto::Written;

/// The part of each task begins at a multiple of this size, so that everything before it can be cut
/// off.
const BLOCK: u64 = 4096;

pub(super) struct Log {
    path: Arc<Path>,
    file: File,
    id: FileId,
    /// Number of bytes that earlier tasks wrote.
    end: u64,
}

impl Log {
    fn create(path: &Path) -> io::Result<Self> {
        remove_tree(path)?;
        let file =
            File::options().read(true).write(true).create_new(true).mode(0o600).open(path)?;
        Ok(Self { path: path.into(), id: FileId::of(&file)?, file, end: 0 })
    }

    /// Returns true if the next task can go on after this one: not too long, and its path still
    /// leads to it. If not, it is gone.
    fn reusable(&mut self, last: Written) -> bool {
        self.end = last.from.saturating_add(last.bytes).next_multiple_of(BLOCK);
        let fits = self.end <= LONG && self.id.is_at(&self.path);
        if last.bytes > 0 && fits {
            return self.file.set_len(self.end).is_ok();
        }
        if !fits {
            // The file may have been moved away, or may be the one that fills the disk.
            let _ = fs::remove_file(&self.path);
        }
        fits
    }

    /// Returns the first bytes of the part of a task.
    pub(super) fn begin(&self, part: Written) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; part.bytes.min(pipe::READ) as usize];
        self.file.read_exact_at(&mut bytes, part.from)?;
        Ok(bytes)
    }

    /// Returns the last bytes of the part of a task.
    pub(super) fn end(&self, part: Written) -> io::Result<Vec<u8>> {
        let len = part.bytes.min(room::READ);
        let mut bytes = vec![0; len as usize];
        self.file.read_exact_at(&mut bytes, part.from + part.bytes - len)?;
        Ok(bytes)
    }

    /// Returns the part of a task.
    pub(super) fn take(&self, part: Written) -> io::Result<CapturedOutput<'_>> {
        if part.bytes > LONG {
            self.cut(part)?;
            return Ok(CapturedOutput::File(&self.path));
        }
        CapturedOutput::read(&self.file, part.from, part.bytes)
    }

    /// Reduces the file to the part of the last task. The file system cuts off everything before it
    /// if it can; otherwise the part is copied.
    fn cut(&self, part: Written) -> io::Result<()> {
        let shorten = || {
            rustix::fs::fallocate(&self.file, FallocateFlags::COLLAPSE_RANGE, 0, part.from).is_ok()
        };
        if self.id.is_at(&self.path) && (part.from == 0 || shorten()) {
            return Ok(());
        }
        let rest = self.path.with_extension("rest");
        output_capture::copy(&self.file, part.from, part.bytes, &rest)?;
        remove_tree(&self.path).and_then(|()| fs::rename(&rest, &self.path))
    }
}

/// The two log files of a slot.
pub(super) struct Logs {
    pub(super) out: Log,
    pub(super) err: Log,
    /// True once the spawner has got them with a task.
    pub(super) were_given: bool,
}

impl Logs {
    pub(super) fn create(slot: &Path) -> io::Result<Self> {
        fs::create_dir_all(slot)?;
        Ok(Self {
            out: Log::create(&slot.join("stdout"))?,
            err: Log::create(&slot.join("stderr"))?,
            were_given: false,
        })
    }
    /// Returns the places where the next task's output will be.
    pub(super) fn live(&self) -> Live {
        let of = |log: &Log| LiveFile { path: log.path.clone(), from: log.end };
        Live { stdout: of(&self.out), stderr: of(&self.err) }
    }
    /// Returns true if the next task can use them too.
    pub(super) fn reusable(&mut self, stdout: Written, stderr: Written) -> bool {
        // Both must be checked, so that neither stays and takes space.
        self.out.reusable(stdout) & self.err.reusable(stderr)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;

    #[test]
    fn a_long_output_is_a_file_of_its_own() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = Log::create(&dir.path().join("stdout")).unwrap();
        log.file.write_all_at(b"earlier", 0).unwrap();
        assert!(log.reusable(Written { from: 0, bytes: 7 }));
        assert_eq!(log.end, BLOCK);
        let text: Vec<u8> = (0..LONG + 5).map(|n| (n / 1000) as u8).collect();
        log.file.write_all_at(&text, log.end).unwrap();
        let part = Written { from: log.end, bytes: text.len() as u64 };
        assert!(
            matches!(log.take(part), Ok(CapturedOutput::File(path)) if fs::read(path).unwrap() == text)
        );
        assert!(!log.reusable(part) && !log.path.exists(), "nor does it stay");
    }
}
