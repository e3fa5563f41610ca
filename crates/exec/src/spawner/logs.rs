//! Output of a running task. All of it is kept as long as the node has some room left on the disk.
//!
//! A command writes into pipes, and this process copies them to the log files. If the command wrote
//! into the files itself, only the command would know of a write that failed because the disk was
//! full, and most programs do not look.

use std::fs::File;
use std::io::{self, ErrorKind, PipeReader, PipeWriter, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::time::{Duration, Instant};

use rustix::buffer::spare_capacity;
use rustix::fs::{FlockOperation, Mode, OFlags};
use rustix::io::Errno;

use super::proto::Written;

/// Time between two checks of logs that grow slowly.
pub(super) const SLOW: Duration = Duration::from_millis(250);
/// Time between two checks of logs that grow fast and could fill the disk soon.
const FAST: Duration = Duration::from_millis(20);
/// Growth between two checks that counts as fast.
const FAST_BYTES: u64 = 4 * 1024 * 1024;
/// Maximum output of a task that is never blamed for a full disk.
const LITTLE: u64 = 1024 * 1024;
/// Free space that tasks must leave, or a fiftieth of a small disk. The blob store leaves the same.
const RESERVE: u64 = 64 * 1024 * 1024;

/// Number of bytes that are copied at a time, as many as a pipe holds.
const CHUNK: usize = 64 * 1024;
/// Maximum number of bytes that are copied before anything else is looked at.
const ROUND: usize = 1024 * 1024;
/// Pause before more is copied if there was little. Short tasks end before the first copy.
const PAUSE: Duration = Duration::from_millis(2);
/// Time for which output waits for room on a full disk.
const PATIENCE: Duration = Duration::from_secs(1);
/// Pause between two attempts to write to a full disk.
const RETRY: Duration = Duration::from_millis(50);
/// Maximum number of rounds after the end of a task. Its processes are dead, so that one is enough
/// unless a stranger writes into its pipe.
const LAST_ROUNDS: usize = 64;

/// A pipe for the stdout or stderr of a slot's commands, one after another.
pub(super) struct Pipe {
    reader: PipeReader,
    writer: PipeWriter,
    /// Bytes that were read and are not in the file yet.
    held: Vec<u8>,
    /// True if something came since the last task began.
    used: bool,
}

impl Pipe {
    pub(super) fn new() -> io::Result<Self> {
        let (reader, writer) = io::pipe()?;
        rustix::fs::fcntl_setfl(&reader, OFlags::NONBLOCK)?;
        Ok(Self { reader, writer, held: Vec::new(), used: false })
    }

    /// Moves what is in the pipe to the end of the file. Returns the number of bytes.
    fn empty_into(&mut self, mut file: &File) -> io::Result<usize> {
        let mut moved = 0;
        while moved < ROUND {
            if self.held.is_empty() {
                self.held.reserve(CHUNK);
                match rustix::io::read(&self.reader, spare_capacity(&mut self.held)) {
                    Ok(0) | Err(Errno::AGAIN) => break,
                    Ok(_) | Err(Errno::INTR) => continue,
                    Err(e) => return Err(e.into()),
                }
            }
            match file.write(&self.held) {
                Ok(n) => {
                    self.held.drain(..n);
                    moved += n;
                }
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        self.used |= moved > 0;
        Ok(moved)
    }
}

pub(super) struct Log<'a> {
    file: File,
    /// Offset at which the task's part begins.
    from: u64,
    /// The pipe that the task writes into. Without one, it writes into the file.
    pipe: Option<&'a mut Pipe>,
}

/// The size of a log, and whether the file still has exactly one name.
pub(super) struct LogSize {
    pub(super) written: Written,
    pub(super) intact: bool,
}

impl<'a> Log<'a> {
    /// Creates the state for a task that has not started.
    pub(super) fn new(file: File, pipe: Option<&'a mut Pipe>) -> io::Result<Self> {
        let from = u64::try_from(rustix::fs::fstat(&file)?.st_size).unwrap_or(0);
        if let Some(pipe) = &pipe {
            // Earlier tasks shared the flags, rights and lock of the pipe, and some programs change them.
            rustix::fs::fcntl_setfl(&pipe.writer, OFlags::empty())?;
            let _ = rustix::fs::fchmod(&pipe.writer, Mode::RUSR | Mode::WUSR);
            let _ = rustix::fs::flock(&pipe.writer, FlockOperation::Unlock);
        }
        Ok(Self { file, from, pipe })
    }

    /// Returns the file or pipe that is the task's stdout or stderr.
    pub(super) fn target(&self) -> BorrowedFd<'_> {
        self.pipe.as_ref().map_or(self.file.as_fd(), |pipe| pipe.writer.as_fd())
    }

    pub(super) fn size(&self) -> io::Result<LogSize> {
        let stat = rustix::fs::fstat(&self.file)?;
        let end = u64::try_from(stat.st_size).unwrap_or(0);
        // A program that truncates its own output writes from the beginning.
        let from = if end < self.from { 0 } else { self.from };
        Ok(LogSize { written: Written { from, bytes: end - from }, intact: stat.st_nlink == 1 })
    }

    fn len(&self) -> u64 {
        self.size().map_or(0, |s| s.written.bytes)
    }

    fn copy(&mut self) -> io::Result<usize> {
        self.pipe.as_mut().map_or(Ok(0), |pipe| pipe.empty_into(&self.file))
    }
}

/// State of the disk after a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Copied {
    /// The pipes were empty.
    Nothing,
    Some,
    /// The disk is full, and the output waits.
    Waits,
    /// The disk was full for too long.
    Lost,
}

/// The two logs of a task, and the time of the next check.
pub(super) struct Logs<'a> {
    pub(super) out: Log<'a>,
    pub(super) err: Log<'a>,
    pub(super) next: Instant,
    seen: u64,
    /// Time from which on output in the pipes ends a wait.
    pub(super) awake: Instant,
    /// Time since which the disk has been full.
    full: Option<Instant>,
}

impl<'a> Logs<'a> {
    pub(super) fn new(mut out: Log<'a>, mut err: Log<'a>) -> Self {
        let now = Instant::now();
        // The end of a pause wakes this process, too: that pays only for tasks that print.
        let pipes = [&mut out.pipe, &mut err.pipe].into_iter().flatten();
        let prints = pipes.fold(false, |any, pipe| any | std::mem::take(&mut pipe.used));
        let awake = if prints { now + PAUSE } else { now };
        Self { out, err, next: now + FAST, seen: 0, awake, full: None }
    }

    /// Copies new output and checks the logs when it is time. Returns false if the disk is full.
    pub(super) fn look(&mut self, now: Instant) -> io::Result<bool> {
        if now >= self.awake && self.copy(now)? == Copied::Lost {
            return Ok(false);
        }
        if now < self.next {
            return Ok(true);
        }
        let printed = self.out.len().saturating_add(self.err.len());
        let grown = printed.saturating_sub(std::mem::replace(&mut self.seen, printed));
        self.next = now + if grown >= FAST_BYTES { FAST } else { SLOW };
        Ok(grown == 0 || printed < LITTLE || room(&self.out.file))
    }

    /// Returns the pipes to wait for.
    pub(super) fn pipes(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        [&self.out, &self.err].into_iter().filter_map(|l| Some(l.pipe.as_ref()?.reader.as_fd()))
    }

    fn copy(&mut self, now: Instant) -> io::Result<Copied> {
        let (mut moved, mut full) = (0, false);
        for log in [&mut self.out, &mut self.err] {
            match log.copy() {
                Ok(n) => moved += n,
                Err(e)
                    if matches!(
                        e.kind(),
                        ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge
                    ) =>
                {
                    full = true;
                }
                Err(e) => return Err(e),
            }
        }
        if full {
            self.awake = now + RETRY;
            let since = *self.full.get_or_insert(now);
            let lost = now.saturating_duration_since(since) >= PATIENCE;
            return Ok(if lost { Copied::Lost } else { Copied::Waits });
        }
        self.full = None;
        self.awake = if (1..CHUNK / 2).contains(&moved) { now + PAUSE } else { now };
        Ok(if moved == 0 { Copied::Nothing } else { Copied::Some })
    }

    /// Copies the rest after the last process of the task is dead. Returns false if it does not fit.
    pub(super) fn finish(&mut self) -> io::Result<bool> {
        for _ in 0..LAST_ROUNDS {
            match self.copy(Instant::now())? {
                Copied::Nothing => return Ok(true),
                Copied::Some => {}
                Copied::Waits => std::thread::sleep(RETRY),
                Copied::Lost => break,
            }
        }
        // What is left must not become the output of the next task.
        for pipe in [&mut self.out.pipe, &mut self.err.pipe].into_iter().flatten() {
            **pipe = Pipe::new()?;
        }
        Ok(self.full.is_none())
    }

    /// Returns the files for stdout and stderr.
    pub(super) fn into_files(self) -> [File; 2] {
        [self.out.file, self.err.file]
    }

    /// Adds a line of the node to the stderr of the task.
    pub(super) fn say(&mut self, text: &str) {
        if let Err(e) = writeln!(&self.err.file, "filch: {text}") {
            tracing::debug!(error = %e, text, "not said on a task's stderr");
        }
    }
}

fn room(file: &File) -> bool {
    let Ok(disk) = rustix::fs::fstatvfs(file) else { return true };
    let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
    bytes(disk.f_bavail) >= RESERVE.min(bytes(disk.f_blocks) / 50)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_waits_for_room_on_a_full_disk_but_not_for_ever() {
        let full = || File::options().write(true).open("/dev/full").unwrap();
        let (mut out, mut err) = (Pipe::new().unwrap(), Pipe::new().unwrap());
        let log = |pipe| Log::new(full(), Some(pipe)).unwrap();
        let mut logs = Logs::new(log(&mut out), log(&mut err));
        let print = |logs: &Logs<'_>| rustix::io::write(logs.out.target(), b"hello\n").unwrap();
        let now = Instant::now();
        assert_eq!(logs.copy(now).unwrap(), Copied::Nothing);
        print(&logs);
        assert_eq!(logs.copy(now).unwrap(), Copied::Waits);
        let room = tempfile::NamedTempFile::new().unwrap();
        logs.out.file = room.reopen().unwrap();
        assert_eq!(logs.copy(now).unwrap(), Copied::Some);
        assert_eq!(std::fs::read(room.path()).unwrap(), b"hello\n");
        logs.out.file = full();
        print(&logs);
        assert_eq!(logs.copy(now).unwrap(), Copied::Waits);
        assert_eq!(logs.copy(now + PATIENCE).unwrap(), Copied::Lost);
        assert!(!logs.finish().unwrap());
        assert!(logs.finish().unwrap(), "nothing is left for the next task");
    }
}
