//! Messages between node and spawner: a length (u32, little endian) and postcard, one task at a
//! time.

use std::ffi::{OsStr, OsString};
use std::io::{self, Write};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use filch_types::Usage;
use filch_types::manifest::Launch;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::environment::Environment;

/// Maximum length of a frame. Kernels accept less than this for arguments and environment by
/// default.
pub(crate) const MAX_FRAME: usize = 4 * 1024 * 1024;
const HEAD: usize = 4;

/// A string of the operating system.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Raw(#[serde(with = "filch_types::result::bytes")] Vec<u8>);

impl Raw {
    pub(crate) fn new(s: impl Into<OsString>) -> Self {
        Self(s.into().into_vec())
    }
    pub(crate) fn os(&self) -> &OsStr {
        OsStr::from_bytes(&self.0)
    }
    pub(crate) fn path(&self) -> &Path {
        Path::new(self.os())
    }
}

impl From<&Path> for Raw {
    fn from(p: &Path) -> Self {
        Self::new(PathBuf::from(p))
    }
}

/// Standard input of a program.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Input {
    /// `/dev/null`.
    Empty,
    /// File or pipe for standard input. Without it, standard input is empty.
    File(Raw),
    /// Every read fails.
    Unreadable,
}

/// A request to run one task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Run {
    /// Number that node and spawner use for the task.
    pub serial: u64,
    pub dir: Raw,
    /// Standard input of the task.
    pub stdin: Input,
    /// Existing files to which the task's output is appended.
    pub stdout: Raw,
    pub stderr: Raw,
    /// True if these are the files of the task before.
    pub has_same_logs: bool,
    pub argv: Vec<String>,
    pub env: Environment,
    /// Directory in which the program starts, if not in `dir`.
    pub workdir: Option<String>,
    pub launch: Launch,
    /// Declared outputs: paths or patterns, relative to the directory. `None` for a worker: the
    /// processes that it leaves running are not waited for as long as others.
    pub outputs: Option<Vec<String>>,
    pub timeout_ms: Option<u64>,
    /// Bytes of memory beyond which the task ends; 0 if there is no limit.
    pub memory: u64,
    pub grace_ms: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ToSpawner {
    Run(Box<Run>),
    /// Ends this task, with the task's own grace period if none is given. May arrive before the
    /// task or after its end.
    Stop {
        serial: u64,
        grace_ms: Option<u32>,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Status {
    Exited(i32),
    Signalled(i32),
}

/// Reason why the spawner ended a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Ended {
    /// The time limit of the task passed.
    TimedOut,
    /// The node asked for it.
    Stopped,
    /// The task's output has filled the disk.
    Full,
}

/// The output of a task in a log file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Written {
    /// Offset of its first byte.
    pub from: u64,
    /// Length in bytes.
    pub bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Done {
    pub serial: u64,
    /// Status of the main process.
    pub status: Status,
    pub ended: Option<Ended>,
    /// Usage of its processes, from the start to the death of the last one.
    pub used: Usage,
    /// Number of processes that were left behind and killed.
    pub killed: u32,
    /// Parts of the log files that the task wrote.
    pub stdout: Written,
    pub stderr: Written,
    /// True if both log files still have exactly one name, so that they can be used again.
    pub intact: bool,
    /// True if the task has changed what others would inherit from its spawner, or has left a process. Neither the spawner nor the
    /// directory must be used again.
    pub is_spoiled: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum FromSpawner {
    Done(Done),
    /// The program cannot be executed. Contains exit code 126 or 127 and the reason.
    NotRun {
        serial: u64,
        code: i32,
        message: String,
    },
    /// The program could not be started here and now.
    Fault {
        serial: u64,
        message: String,
    },
}

/// Writes one frame. Returns `InvalidInput` without writing anything if it is too long.
pub(crate) fn write<T: Serialize>(to: &mut impl Write, value: &T) -> io::Result<()> {
    let malformed = |e: postcard::Error| io::Error::new(io::ErrorKind::InvalidData, e);
    let mut frame = postcard::to_extend(value, vec![0; HEAD]).map_err(malformed)?;
    let len = frame.len() - HEAD;
    let head =
        u32::try_from(len).ok().filter(|_| len <= MAX_FRAME).ok_or(io::ErrorKind::InvalidInput)?;
    if let Some(place) = frame.first_chunk_mut::<HEAD>() {
        *place = head.to_le_bytes();
    }
    to.write_all(&frame)
}

/// Received bytes, which are split into frames.
#[derive(Default)]
pub(crate) struct Frames {
    buf: Vec<u8>,
    filled: usize,
}

impl Frames {
    /// Adds the bytes of one read.
    pub(crate) fn fill(
        &mut self,
        read: impl FnOnce(&mut [u8]) -> io::Result<usize>,
    ) -> io::Result<usize> {
        if self.buf.len() < self.filled + 4096 {
            self.buf.resize(self.filled + 16 * 1024, 0);
        }
        let n = read(self.buf.get_mut(self.filled..).unwrap_or_default())?;
        self.filled += n;
        Ok(n)
    }

    /// Returns the next complete frame.
    pub(crate) fn next<T: DeserializeOwned>(&mut self) -> io::Result<Option<T>> {
        let have = self.buf.get(..self.filled).unwrap_or_default();
        let Some((head, rest)) = have.split_first_chunk::<HEAD>() else { return Ok(None) };
        let len = u32::from_le_bytes(*head) as usize;
        if len > MAX_FRAME {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let Some(body) = rest.get(..len) else { return Ok(None) };
        let value = postcard::from_bytes(body)
            .map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e))?;
        self.buf.copy_within(HEAD + len..self.filled, 0);
        self.filled -= HEAD + len;
        // The buffer of a long command line is not kept.
        if self.filled == 0 && self.buf.len() > 64 * 1024 {
            self.buf = Vec::new();
        }
        Ok(Some(value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_survive_any_cut() {
        let one = ToSpawner::Stop { serial: 3, grace_ms: Some(9) };
        let mut bytes = Vec::new();
        for _ in 0..3 {
            write(&mut bytes, &one).unwrap();
        }
        for step in 1..bytes.len() {
            let mut frames = Frames::default();
            let mut seen = 0;
            for part in bytes.chunks(step) {
                frames
                    .fill(|b| {
                        b[..part.len()].copy_from_slice(part);
                        Ok(part.len())
                    })
                    .unwrap();
                while let Some(got) = frames.next::<ToSpawner>().unwrap() {
                    assert_eq!(got, one);
                    seen += 1;
                }
            }
            assert_eq!(seen, 3);
        }
    }
}
