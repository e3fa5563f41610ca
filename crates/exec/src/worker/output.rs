//! Files for the stdout and stderr of a worker, and the part of each that belongs to one task.

use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::control::LiveFile;
use crate::output_capture::{self, CapturedOutput, LONG};

/// File for stdout or stderr.
pub(super) struct Output {
    path: Arc<Path>,
    file: File,
    /// Offset at which the running task's part begins.
    from: u64,
    /// Offset at which it ends, if the next task has begun.
    to: Option<u64>,
    /// File that a task's long part is copied to.
    long: PathBuf,
}

impl Output {
    pub(super) fn create(path: &Path) -> io::Result<Self> {
        let file =
            File::options().read(true).write(true).create_new(true).mode(0o600).open(path)?;
        Ok(Self { path: path.into(), file, from: 0, to: None, long: path.with_extension("task") })
    }

    /// Returns the file and the offset at which the running task's output can be followed.
    pub(super) fn live(&self) -> LiveFile {
        LiveFile { path: self.path.clone(), from: self.from }
    }

    pub(super) fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    /// Ends the task's part at this offset, because the next task has begun.
    pub(super) fn end_at(&mut self, end: u64) {
        self.to = Some(end);
    }

    /// Returns the output of the task and its total length. Of a very long output, returns the head
    /// and the tail. The output of the next task begins here.
    pub(super) fn take(&mut self) -> io::Result<CapturedOutput<'_>> {
        let (len, to) = (self.len()?, self.to.take());
        let end = to.filter(|to| *to >= self.from).map_or(len, |to| to.min(len));
        // A program that truncates its own output writes from the beginning.
        let from = if end < self.from { 0 } else { self.from };
        let printed = if end - from > LONG {
            output_capture::copy(&self.file, from, end - from, &self.long)?;
            CapturedOutput::File(&self.long)
        } else {
            CapturedOutput::read(&self.file, from, end - from)?
        };
        self.from = end;
        // What the next task has written already must stay.
        if end > LONG && to.is_none() {
            self.file.set_len(0)?;
            self.from = 0;
        }
        Ok(printed)
    }
}
