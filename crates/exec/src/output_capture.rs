//! Moves the printed output of tasks into the store. All of it is kept, and no more than a little
//! is in memory at a time.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::Path;

use filch_types::result::Stream;
use filch_types::{Content, TaskOutput};

use crate::collect;
use crate::executor::Fault;
use crate::host::Host;

/// Maximum size of an output that is kept from memory. Longer ones are kept as files.
pub(crate) const LONG: u64 = 1024 * 1024;

/// Complete output of a task to stdout or stderr.
pub(crate) enum CapturedOutput<'a> {
    /// Short output.
    Bytes(Vec<u8>),
    /// Long output: the whole file, which may be moved away.
    File(&'a Path),
}

impl CapturedOutput<'_> {
    /// Reads `len` bytes, at most `LONG`. Bytes that are missing because the task has shortened its
    /// own output are zero.
    pub(crate) fn read(file: &File, mut from: u64, len: u64) -> io::Result<Self> {
        let mut bytes = vec![0; usize::try_from(len.min(LONG)).unwrap_or(0)];
        let mut buf = &mut bytes[..];
        while !buf.is_empty() {
            match file.read_at(buf, from) {
                Ok(0) => break,
                Ok(n) => {
                    buf = buf.get_mut(n..).unwrap_or_default();
                    from += n as u64;
                }
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        Ok(Self::Bytes(bytes))
    }

    /// Puts the output into the store, as a part of `output`.
    pub(crate) fn keep(self, host: &dyn Host, output: &TaskOutput) -> Result<Stream, Fault> {
        let inline = collect::inline_left(output);
        let kept = match self {
            CapturedOutput::Bytes(bytes) if bytes.len() <= inline => Content::Inline(bytes),
            CapturedOutput::Bytes(bytes) => host.keep_bytes(bytes, inline)?,
            CapturedOutput::File(path) => host.keep(path, inline, &|| false)?,
        };
        Ok(Stream { total: kept.len(), kept })
    }
}

/// Copies `len` bytes of `file` into a new file.
pub(crate) fn copy(mut file: &File, from: u64, len: u64, to: &Path) -> io::Result<()> {
    file.seek(SeekFrom::Start(from))?;
    let copied =
        crate::dirs::new_file(to).and_then(|mut to| io::copy(&mut file.take(len), &mut to));
    if copied.is_err() {
        let _ = std::fs::remove_file(to);
    }
    copied.map(drop)
}

/// Returns the fault for an output that could not be read.
pub(crate) fn unread(e: io::Error) -> Fault {
    Fault::once(format!("cannot read a task's output back: {e}"))
}
