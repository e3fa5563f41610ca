//! The spawner: a small process per slot that starts the slot's command tasks and outlives none of their processes.
//!
//! The spawner is a process of its own because it is small (starting a program from a process with
//! a large heap costs milliseconds), and because it is the subreaper of its tasks: every process
//! that a task leaves behind becomes its child, so that it can kill and count them all. It runs one
//! task at a time, has one thread, and lives until its node's end of the socket closes.

mod deaths;
pub(crate) mod environment;
pub(crate) mod group;
mod inherited;
mod launch;
mod logs;
mod meter;
mod process;
mod programs;
pub(crate) mod proto;
pub(crate) mod record;
mod session;
mod supervise;
mod writers;

pub(crate) use session::lower_session;

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;

use deaths::Deaths;
use group::Group;
use inherited::Inherited;
use logs::Pipe;
use programs::LastProgram;
use proto::{Done, Frames, FromSpawner, ToSpawner};
use record::Recorder;
pub use record::boot_id;
use rustix::fs::Mode;
use session::SessionNice;

/// The environment variable with the slot's directory, with a slash at its end. It also identifies
/// the spawner for a later run that looks for leftover processes.
pub(crate) const DIR_VAR: &str = "FILCH_SPAWNER";

/// Runs the hidden subcommand that starts tasks. Its standard input is the socket to the node. Call
/// this at the beginning of `main`, before any thread exists.
pub fn spawner_main() -> ! {
    let code = match serve() {
        Ok(()) => 0,
        Err(e) => {
            tracing::error!(error = %e, "spawner");
            1
        }
    };
    std::process::exit(code)
}

/// The socket to the node, with received data.
struct Link {
    socket: UnixStream,
    frames: Frames,
    /// The last stop, with the serial number of its task.
    stopped: Option<(u64, Option<u32>)>,
}

impl Link {
    /// Reads once from the socket. Returns false if the node has closed it.
    fn fill(&mut self) -> io::Result<bool> {
        let Self { socket, frames, .. } = self;
        match frames.fill(|buf| socket.read(buf)) {
            Ok(n) => Ok(n > 0),
            Err(e) if e.kind() == io::ErrorKind::Interrupted => Ok(true),
            Err(e) if e.kind() == io::ErrorKind::ConnectionReset => Ok(false),
            Err(e) => Err(e),
        }
    }
    fn send(&mut self, reply: &FromSpawner) -> io::Result<()> {
        proto::write(&mut &self.socket, reply)
    }
    /// Returns the grace period of a stop for task `serial`, if there was one.
    fn stop_for(&self, serial: u64) -> Option<Option<u32>> {
        self.stopped.filter(|(s, _)| *s == serial).map(|(_, grace)| grace)
    }
}

/// What serves one task after another.
struct SpawnerState {
    recorder: Recorder,
    pipes: [Pipe; 2],
    /// Files for stdout and stderr, if the last task has printed nothing.
    files: Option<[File; 2]>,
    program: LastProgram,
    group: Option<Group>,
    nice: SessionNice,
    deaths: Deaths,
}

/// Next step after a task.
enum Next {
    /// Send this answer, then run the next task.
    Go(FromSpawner),
    /// End this process, because the node is gone or a process of the task cannot be killed.
    End(Option<FromSpawner>),
}

fn serve() -> io::Result<()> {
    let dir = std::env::var_os(DIR_VAR).map(PathBuf::from).ok_or(io::ErrorKind::InvalidInput)?;
    settle()?;
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut link = Link { socket, frames: Frames::default(), stopped: None };
    let mut state = SpawnerState {
        recorder: Recorder::create(&dir)?,
        pipes: [Pipe::new()?, Pipe::new()?],
        files: None,
        program: LastProgram::default(),
        group: Group::enter(),
        nice: SessionNice::default(),
        deaths: Deaths::watch()?,
    };
    let mut inherited = None;
    loop {
        let run = match link.frames.next::<ToSpawner>()? {
            Some(ToSpawner::Run(run)) => run,
            Some(ToSpawner::Stop { serial, grace_ms }) => {
                link.stopped = Some((serial, grace_ms));
                continue;
            }
            None if link.fill()? => continue,
            None => return Ok(()),
        };
        // The node sets the limits of this process before it sends the first task.
        let before = inherited.map_or_else(Inherited::now, Ok)?;
        crate::signals::next_task();
        match supervise::run(&run, &mut link, &mut state)? {
            Next::Go(FromSpawner::Done(done)) => {
                let is_spoiled = before != Inherited::now()?;
                link.send(&FromSpawner::Done(Done { is_spoiled, ..done }))?;
            }
            Next::Go(reply) => link.send(&reply)?,
            Next::End(reply) => return reply.map_or(Ok(()), |r| link.send(&r)),
        }
        inherited = Some(before);
    }
}

/// Prepares this process for tasks that inherit its properties: own session, default signal
/// handlers, no open files, usual umask.
fn settle() -> io::Result<()> {
    // Fails only for a process that leads a session already.
    let _ = rustix::process::setsid();
    rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?;
    rustix::process::umask(Mode::WGRP | Mode::WOTH);
    for signal in 1..32 {
        if ![libc::SIGKILL, libc::SIGSTOP].contains(&signal) {
            // SAFETY: this installs no handler, it only restores the default; there is one thread.
            unsafe { libc::signal(signal, libc::SIG_DFL) };
        }
    }
    // A write beyond the limit on files or into a closed pipe is an error, and does not end this process.
    // Programs start with the default again, which they would not if the signal were ignored.
    extern "C" fn nothing(_: i32) {}
    for signal in [libc::SIGXFSZ, libc::SIGPIPE] {
        // SAFETY: the handler does nothing, so it may run at any time, also in a process that is being started.
        unsafe { libc::signal(signal, nothing as *const () as libc::sighandler_t) };
    }
    crate::signals::outlive_tasks();
    // Neither this process nor its tasks may get file descriptors that the node inherited.
    let open: Vec<i32> = std::fs::read_dir("/proc/self/fd")?
        .filter_map(|fd| fd.ok()?.file_name().to_str()?.parse().ok())
        .collect();
    for fd in open.into_iter().filter(|fd| *fd > 2) {
        // SAFETY: nothing in this process owns a descriptor beyond the standard streams yet.
        unsafe { libc::close(fd) };
    }
    Ok(())
}

/// Opens a log file of the slot for one task.
fn open_log(path: &std::path::Path) -> io::Result<File> {
    use rustix::fs::OFlags;
    crate::dirs::open_regular(path, OFlags::WRONLY | OFlags::APPEND)
}
