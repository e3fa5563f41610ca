//! The connection of the node to a spawner.

use std::io::{self, Read};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use rustix::process::{Pid, WaitId, WaitIdOptions, prlimit, setpriority_process, waitid};

use crate::config::ExecConfig;
use crate::executor::Fault;
use crate::groups::Group;
use crate::handle::Handle;
use crate::lock::lock;
use crate::orphans;
use crate::procs;
use crate::signals;
use crate::spawner::DIR_VAR;
use crate::spawner::group::GROUP_VAR;
use crate::spawner::proto::{self, Frames, FromSpawner, Run, ToSpawner};
use crate::stop::Stop;
use crate::task::Unusable;

/// Time limit for a spawner to read a few kilobytes. After it the spawner is killed.
const WRITE_LIMIT: Duration = Duration::from_secs(5);
const END_LIMIT: Duration = Duration::from_secs(2);
/// Time between two checks of a spawner that says nothing.
pub(crate) const LOOK: Duration = Duration::from_secs(1);
/// Time after which a spawner that was stopped (SIGSTOP) is ended. Somebody who suspends a whole node
/// continues its processes one after the other.
const STOPPED: Duration = Duration::from_secs(3);

pub(crate) struct Link {
    child: Child,
    pid: Pid,
    /// Directory of the slot, by which the processes of its tasks are known.
    slot: PathBuf,
    handle: Arc<Handle>,
    reader: UnixStream,
    writer: Arc<Mutex<UnixStream>>,
    frames: Frames,
    /// Number of the task that was started last.
    serial: u64,
    /// Time at which the spawner was first seen stopped.
    stopped: Option<Instant>,
    /// Control group of the spawner, which is removed after its end.
    group: Option<Group>,
    /// True once [`Stopper::lower`] was called.
    lowered: Arc<AtomicBool>,
}

/// The reason why a task could not be passed to a spawner or got no answer.
#[derive(Debug)]
pub(crate) enum LinkError {
    /// The command line is too long for any system.
    TooLong,
    /// The spawner is dead or sent an invalid answer.
    Dead(io::Error),
}

impl From<LinkError> for Stop {
    fn from(e: LinkError) -> Self {
        match e {
            LinkError::TooLong => {
                Unusable::Program("the arguments and environment are too long".to_owned()).into()
            }
            LinkError::Dead(e) => {
                Fault::once(format!("the process that watched over the task died: {e}")).into()
            }
        }
    }
}

impl Link {
    /// Starts a spawner for the slot with this directory.
    pub(crate) fn start(config: &ExecConfig, slot: &Path) -> io::Result<Self> {
        let (program, args) = config.spawner.split_first().ok_or(io::ErrorKind::NotFound)?;
        let (ours, theirs) = UnixStream::pair()?;
        ours.set_write_timeout(Some(WRITE_LIMIT))?;
        ours.set_read_timeout(Some(LOOK))?;
        let writer = Arc::new(Mutex::new(ours.try_clone()?));
        let mut command = Command::new(program);
        command.args(args).env_clear().env(DIR_VAR, slot.join("")).current_dir("/");
        command.stdin(OwnedFd::from(theirs)).stdout(Stdio::null()).stderr(Stdio::inherit());
        let group = config.groups.make();
        command.envs(group.iter().map(|group| (GROUP_VAR, group.path())));
        let child = command.spawn()?;
        drop(command);
        let pid = i32::try_from(child.id())
            .ok()
            .and_then(Pid::from_raw)
            .ok_or(io::ErrorKind::InvalidData)?;
        let handle = Arc::new(Handle::of(pid)?);
        for (which, limit) in &config.limits {
            prlimit(Some(pid), *which, *limit)?;
        }
        tracing::debug!(pid = child.id(), fd = ours.as_raw_fd(), "spawner started");
        let frames = Frames::default();
        let (reader, serial, stopped, lowered) = (ours, 0, None, Arc::default());
        let slot = slot.to_owned();
        Ok(Self {
            child,
            pid,
            slot,
            handle,
            reader,
            writer,
            frames,
            serial,
            stopped,
            group,
            lowered,
        })
    }

    /// Returns a handle that ends the task with this serial number.
    pub(crate) fn interrupt(&self, serial: u64) -> Stopper {
        let (writer, handle) = (self.writer.clone(), self.handle.clone());
        Stopper { serial, spawner: self.id(), writer, handle, lowered: self.lowered.clone() }
    }

    /// Returns whether a task of this spawner has got the lowest priority.
    pub(crate) fn was_lowered(&self) -> bool {
        self.lowered.load(Ordering::Relaxed)
    }

    /// Runs a task and waits for its end.
    pub(super) fn run(&mut self, run: Run) -> Result<FromSpawner, LinkError> {
        self.begin(run)?;
        loop {
            if let Some(reply) = self.read()? {
                return Ok(reply);
            }
        }
    }

    /// Starts a task. [`Link::read`] reports its end.
    pub(crate) fn begin(&mut self, run: Run) -> Result<(), LinkError> {
        self.serial = run.serial;
        match proto::write(&mut &*lock(&self.writer), &ToSpawner::Run(Box::new(run))) {
            Ok(()) => Ok(()),
            Err(e) if e.kind() == io::ErrorKind::InvalidInput => Err(LinkError::TooLong),
            Err(e) => Err(LinkError::Dead(e)),
        }
    }

    /// Returns the process id of the spawner, from which all processes of a task descend.
    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Returns the directory of the spawner's control group.
    pub(crate) fn group(&self) -> Option<&Path> {
        self.group.as_ref().map(Group::path)
    }

    /// Returns the socket. It is readable when there is something for [`Link::read`].
    pub(crate) fn socket(&self) -> BorrowedFd<'_> {
        self.reader.as_fd()
    }

    /// Ends the spawner if it has been stopped for some time. A task can stop it, and would then never
    /// end.
    pub(crate) fn check(&mut self) -> Result<(), LinkError> {
        let how = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let stopped = matches!(waitid(WaitId::Pid(self.pid), how), Ok(Some(_)))
            || crate::procs::is_held_by_tracer(self.id());
        self.stopped = stopped.then(|| self.stopped.unwrap_or_else(Instant::now));
        if self.stopped.is_some_and(|since| since.elapsed() >= STOPPED) {
            let _ = self.child.kill();
            // Nobody can wait for it as long as its tracer lives. What remains is told when the link is dropped.
            let _ = orphans::kill_slot(&self.slot);
            let why = "something had stopped it (SIGSTOP or a debugger), so the node ended it";
            return Err(LinkError::Dead(io::Error::other(why)));
        }
        Ok(())
    }

    /// Reads once. Returns how the task that was started last ended, if that is known now.
    pub(crate) fn read(&mut self) -> Result<Option<FromSpawner>, LinkError> {
        let Self { frames, reader, .. } = self;
        match frames.fill(|buf| reader.read(buf)) {
            Ok(0) => return Err(LinkError::Dead(self.end())),
            Ok(_) => {}
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => self.check()?,
            Err(e) => return Err(LinkError::Dead(e)),
        }
        match self.frames.next::<FromSpawner>().map_err(LinkError::Dead)? {
            Some(reply) if serial_of(&reply) != self.serial => {
                Err(LinkError::Dead(io::Error::other("an answer to another task")))
            }
            reply => Ok(reply),
        }
    }

    /// Returns how the spawner has ended, which has closed its socket.
    fn end(&self) -> io::Error {
        self.handle.ends(END_LIMIT);
        let how = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let status = waitid(WaitId::Pid(self.pid), how).ok().flatten();
        match status.and_then(|status| signals::blame(status.terminating_signal()?)) {
            Some(why) => io::Error::other(format!("it {why}")),
            None => io::ErrorKind::UnexpectedEof.into(),
        }
    }
}

impl Drop for Link {
    /// Closes the socket. The spawner then kills what still runs, and ends. If it fails, the node kills them.
    fn drop(&mut self) {
        let _ = self.reader.shutdown(std::net::Shutdown::Both);
        if !self.handle.ends(END_LIMIT) {
            let _ = self.child.kill();
        }
        if !self.child.wait().is_ok_and(|status| status.success())
            && let Err(count) = orphans::kill_slot(&self.slot)
        {
            let slot = self.slot.display();
            tracing::error!(count, %slot, "processes of a task cannot be killed");
        }
    }
}

fn serial_of(reply: &FromSpawner) -> u64 {
    match reply {
        FromSpawner::Done(d) => d.serial,
        FromSpawner::NotRun { serial, .. } | FromSpawner::Fault { serial, .. } => *serial,
    }
}

/// A way to end a running task from another thread.
#[derive(Clone)]
pub(crate) struct Stopper {
    serial: u64,
    /// Process id of the spawner.
    spawner: u32,
    writer: Arc<Mutex<UnixStream>>,
    handle: Arc<Handle>,
    lowered: Arc<AtomicBool>,
}

impl Stopper {
    /// Gives the threads of the task the lowest priority. Only root could raise it again, so a worker is replaced after this.
    pub(crate) fn lower(&self) {
        self.lowered.store(true, Ordering::Relaxed);
        for thread in procs::family(self.spawner).into_iter().flat_map(procs::threads) {
            let _ = setpriority_process(Some(thread), 19);
        }
        crate::spawner::lower_session(self.spawner);
    }
    /// Returns the resident memory of all processes of the task in bytes.
    pub(crate) fn memory(&self) -> u64 {
        procs::memory_of(self.spawner)
    }

    /// Returns true if no process of the task is left.
    pub(crate) fn has_ended(&self) -> bool {
        procs::family(self.spawner).is_empty()
    }

    /// Ends the task: first with SIGTERM, then after `grace_ms` with SIGKILL. Without `grace_ms`
    /// the task's own time applies. Does not block.
    pub(crate) fn stop(&self, grace_ms: Option<u32>) {
        let frame = ToSpawner::Stop { serial: self.serial, grace_ms };
        if let Err(e) = proto::write(&mut &*lock(&self.writer), &frame) {
            tracing::debug!(error = %e, "the spawner to be stopped is gone");
        }
    }
    /// Ends the task by force, whatever state the runner is in.
    pub(crate) fn kill(&self) {
        let _ = self.handle.kill();
    }
}
