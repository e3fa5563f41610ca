//! Files for the stdout and stderr of a worker, and the part of each that belongs to one task.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::control::LiveFile;
use crate::output_capture::{self, CapturedOutput, LONG};

/// First bytes of each file. They are gone if somebody has emptied it, as `> /dev/stdout` does.
const MARK: [u8; 8] = *b"\0filch\0\n";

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
        let long = path.with_extension("task");
        let mut output = Self { path: path.into(), file, from: 0, to: None, long };
        output.begin()?;
        Ok(output)
    }

    /// Makes an empty file ready for a task.
    fn begin(&mut self) -> io::Result<()> {
        self.from = MARK.len() as u64;
        self.file.write_all_at(&MARK, 0)
    }

    /// Returns true if the worker has emptied the file, so that what it had printed before is lost.
    pub(super) fn was_emptied(&self) -> bool {
        let mut first = [0; MARK.len()];
        self.file.read_exact_at(&mut first, 0).is_err() || first != MARK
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

    /// Returns the output of the task, and whether it [`was_emptied`](Self::was_emptied). The output of the next task begins here.
    pub(super) fn take(&mut self) -> io::Result<(CapturedOutput<'_>, bool)> {
        let (len, to, was_emptied) = (self.len()?, self.to.take(), self.was_emptied());
        let from = if was_emptied { 0 } else { self.from.min(len) };
        let end = to.filter(|to| *to >= from).map_or(len, |to| to.min(len));
        let short = match end - from > LONG {
            true => output_capture::copy(&self.file, from, end - from, &self.long).map(|_| None)?,
            false => Some(CapturedOutput::read(&self.file, from, end - from)?),
        };
        self.from = end;
        // What the next task has written already must stay.
        if (end > LONG || was_emptied) && to.is_none() {
            self.file.set_len(0)?;
            self.begin()?;
        }
        Ok((short.unwrap_or(CapturedOutput::File(&self.long)), was_emptied))
    }
}
