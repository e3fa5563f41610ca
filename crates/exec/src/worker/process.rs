//! The process of a worker, with its directory, its two pipes and the spawner that watches it.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::{FileType, Mode, OFlags};
use rustix::time::Timespec;

use super::HOME;
use super::frames::{Answer, Incoming};
use super::meter::Meter;
use super::output::Output;
use crate::command::link::{LOOK, Link, LinkError, Stopper};
use crate::control::Live;
use crate::executor::SlotInfo;
use crate::procs;
use crate::spawner::proto::{FromSpawner, Input, Run};
use crate::spawner::record;

/// Time in which a worker must end after its last task. Then it is killed.
pub(crate) const FAREWELL: Duration = Duration::from_secs(2);
/// Number of bytes that are read at a time.
const CHUNK: usize = 64 * 1024;

/// Directories and files of a worker, below the directory of the slot.
pub(super) struct Home {
    pub root: PathBuf,
    pub work: PathBuf,
    /// Directory for temporary files.
    pub temp: PathBuf,
    /// Pipe for the standard input of the worker.
    pub tasks: PathBuf,
    /// Pipe for the answers of the worker.
    pub answers: PathBuf,
}

impl Home {
    /// Makes new directories and pipes and removes the old ones.
    pub(super) fn make(slot: &Path) -> io::Result<Self> {
        let root = slot.join(HOME);
        crate::dirs::remove_tree(&root)?;
        let home = Self {
            work: root.join("work"),
            temp: root.join("tmp"),
            tasks: root.join("tasks"),
            answers: root.join("answers"),
            root,
        };
        fs::create_dir_all(&home.root)?;
        let private = Mode::RUSR | Mode::WUSR;
        for dir in [&home.work, &home.temp] {
            rustix::fs::mkdir(dir, Mode::RWXU)?;
        }
        for pipe in [&home.tasks, &home.answers] {
            rustix::fs::mknodat(rustix::fs::CWD, pipe, FileType::Fifo, private, 0)?;
        }
        Ok(home)
    }
}

pub(super) enum Event {
    Answer(Answer, Vec<u8>),
    /// The worker broke the protocol.
    Confused(String),
    /// The worker ended or did not start.
    Ended(FromSpawner),
    /// Nothing happened within the time.
    Late,
}

pub(super) struct Process {
    link: Link,
    serial: u64,
    /// Input of the worker. It is closed to end the worker.
    pub tasks: Option<File>,
    answers: File,
    incoming: Incoming,
    pub stdout: Output,
    pub stderr: Output,
    pub home: Home,
    ended: bool,
}

impl Process {
    /// Starts a worker. Sets the directory, output files and pipes in `run`.
    pub(super) fn start(info: &SlotInfo, home: Home, mut run: Run) -> Result<Self, LinkError> {
        let dead = LinkError::Dead;
        let stdout = Output::create(&home.root.join("stdout")).map_err(dead)?;
        let stderr = Output::create(&home.root.join("stderr")).map_err(dead)?;
        run.dir = home.work.as_path().into();
        run.stdin = Input::File(home.tasks.as_path().into());
        run.stdout = (&*stdout.live().path).into();
        run.stderr = (&*stderr.live().path).into();
        let nonblocking = i32::try_from(OFlags::NONBLOCK.bits()).unwrap_or(0);
        // Open for reading and writing, so that the open in the worker succeeds at once, and data
        // is kept until the worker opens its end.
        let open = |path: &Path| {
            File::options().read(true).write(true).custom_flags(nonblocking).open(path)
        };
        let tasks = open(&home.tasks).map_err(dead)?;
        let answers = open(&home.answers).map_err(dead)?;
        let mut link = Link::start(&info.config, &home.root).map_err(dead)?;
        let serial = run.serial;
        link.begin(run)?;
        Ok(Self {
            link,
            serial,
            tasks: Some(tasks),
            answers,
            incoming: Incoming::default(),
            stdout,
            stderr,
            home,
            ended: false,
        })
    }

    /// Returns a handle that ends the worker.
    pub(super) fn interrupt(&self) -> Stopper {
        self.link.interrupt(self.serial)
    }

    /// Returns whether the worker has got the lowest priority for a pause of its node.
    pub(super) fn was_lowered(&self) -> bool {
        self.link.was_lowered()
    }

    /// Returns the places at which the output of the worker can be followed.
    pub(super) fn live(&self) -> Live {
        Live { stdout: self.stdout.live(), stderr: self.stderr.live() }
    }

    fn pid(&self) -> Option<i32> {
        Some(record::read(&self.home.root)?.pid)
    }

    /// Begins to count what the worker uses.
    pub(super) fn meter(&self) -> Option<Meter> {
        Meter::new(self.pid()?, self.link.id(), self.link.group()).ok()
    }

    /// Returns the memory of the worker's main process in bytes.
    pub(super) fn memory(&self) -> Option<u64> {
        Some(procs::status(self.pid()?, "VmRSS:")? * 1024)
    }

    /// Returns the lengths of stdout and stderr. A file whose length is unknown counts as too long.
    pub(super) fn printed(&self) -> [u64; 2] {
        [&self.stdout, &self.stderr].map(|output| output.len().unwrap_or(u64::MAX))
    }

    /// Ends the output of a task at these lengths, because the next task may have begun.
    pub(super) fn end_output(&mut self, [stdout, stderr]: [u64; 2]) {
        self.stdout.end_at(stdout);
        self.stderr.end_at(stderr);
    }

    /// Sends a short frame that is not needed at once. Returns false if there is no room for it.
    pub(super) fn send(&mut self, frame: &[u8]) -> bool {
        let Some(tasks) = &mut self.tasks else { return false };
        matches!(tasks.write(frame), Ok(n) if n == frame.len())
    }

    /// Removes the last short frame, of `len` bytes, from the worker's input. Returns false unless just that was unread.
    pub(super) fn take_back(&mut self, len: usize) -> bool {
        let is_next = |tasks: &&mut File| rustix::io::ioctl_fionread(tasks) == Ok(len as u64);
        let Some(tasks) = self.tasks.as_mut().filter(is_next) else { return false };
        let mut frame = vec![0; len];
        let got = tasks.read(&mut frame).unwrap_or(0);
        if got < len {
            // The worker has begun to read it in this moment. The pipe is empty, so the rest fits.
            frame.truncate(got);
            self.send(&frame);
        }
        got == len
    }

    /// Returns true if the worker has not read all that was sent.
    pub(super) fn has_unread(&self) -> bool {
        self.tasks.as_ref().is_some_and(|t| rustix::io::ioctl_fionread(t).is_ok_and(|n| n > 0))
    }

    /// Returns what the worker has sent after its last answer, as far as it is read.
    pub(super) fn rest(&self) -> &[u8] {
        self.incoming.rest()
    }

    /// Fails if the worker has stopped its spawner, which then neither ends it nor tells of its end.
    pub(super) fn check(&mut self) -> Result<(), LinkError> {
        self.link.check()
    }

    /// Returns true if the worker has ended without a task.
    pub(super) fn is_gone(&mut self) -> bool {
        self.ended || !matches!(self.next(&mut &[][..], Some(Instant::now())), Ok(Event::Late))
    }

    /// Writes as much of `frame` as the worker takes, and returns the next event of the worker.
    pub(super) fn next(
        &mut self,
        frame: &mut &[u8],
        until: Option<Instant>,
    ) -> Result<Event, LinkError> {
        let is_late = || until.is_some_and(|until| Instant::now() >= until);
        let mut has_read = false;
        loop {
            match self.incoming.next() {
                Ok(Some((answer, value))) => return Ok(Event::Answer(answer, value)),
                // A worker may write without end.
                Ok(None) if has_read && is_late() => return Ok(Event::Late),
                Ok(None) => {}
                Err(why) => return Ok(Event::Confused(why)),
            }
            let Some([ended, answered, writable]) = self.wait(!frame.is_empty(), until)? else {
                if is_late() {
                    return Ok(Event::Late);
                }
                self.link.check()?;
                continue;
            };
            if answered {
                self.read().map_err(LinkError::Dead)?;
                has_read = true;
                continue;
            }
            if ended && let Some(end) = self.link.read()? {
                self.ended = true;
                return Ok(Event::Ended(end));
            }
            if writable && let Some(tasks) = &mut self.tasks {
                match tasks.write(frame) {
                    Ok(n) => *frame = frame.get(n..).unwrap_or_default(),
                    Err(e) if is_early(&e) => {}
                    Err(e) => return Err(LinkError::Dead(e)),
                }
            }
        }
    }

    /// Waits for the spawner, for an answer, or for room in the worker's input. Returns `None`
    /// after the time has passed, or when the spawner should be checked.
    fn wait(&self, write: bool, until: Option<Instant>) -> Result<Option<[bool; 3]>, LinkError> {
        let timeout = until.map_or(LOOK, |until| until.saturating_duration_since(Instant::now()));
        let timeout = Timespec::try_from(timeout.min(LOOK)).unwrap_or_default();
        let socket = self.link.socket();
        let mut fds = vec![
            PollFd::from_borrowed_fd(socket, PollFlags::IN),
            PollFd::from_borrowed_fd(self.answers.as_fd(), PollFlags::IN),
        ];
        fds.extend(
            self.tasks
                .as_ref()
                .filter(|_| write)
                .map(|f| PollFd::from_borrowed_fd(f.as_fd(), PollFlags::OUT)),
        );
        match poll(&mut fds, Some(&timeout)) {
            Ok(0) => Ok(None),
            Ok(_) => {
                Ok(Some([0, 1, 2].map(|n| fds.get(n).is_some_and(|f| !f.revents().is_empty()))))
            }
            Err(rustix::io::Errno::INTR) => Ok(Some([false; 3])),
            Err(e) => Err(LinkError::Dead(e.into())),
        }
    }

    fn read(&mut self) -> io::Result<()> {
        let mut chunk = [0; CHUNK];
        match self.answers.read(&mut chunk) {
            Ok(n) => self.incoming.push(chunk.get(..n).unwrap_or_default()),
            Err(e) if is_early(&e) => {}
            Err(e) => return Err(e),
        }
        Ok(())
    }
}

fn is_early(e: &io::Error) -> bool {
    matches!(e.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted)
}

impl Drop for Process {
    /// Closes the input of the worker and waits for a moment until the worker ends. The link then
    /// kills what is left.
    fn drop(&mut self) {
        self.tasks = None;
        let until = Instant::now() + FAREWELL;
        while !self.ended && Instant::now() < until {
            match self.next(&mut &[][..], Some(until)) {
                Ok(Event::Answer(..)) => {}
                _ => break,
            }
        }
    }
}
