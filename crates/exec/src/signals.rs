//! Signals that ask a process to end, and whether a task has sent them.
//!
//! A careless `pkill -u $USER` in a task reaches the task's node, too. If the node ended for it, it would hand the task back in an
//! orderly way, and the task would go on to end every other node. So neither a node nor a spawner ends for a signal from a process
//! that descends from it. A sender that is gone by the time the signal arrives may have been anybody: the node ends, and it counts as a
//! fault of each task that it could not finish.

use std::ffi::{CStr, c_int, c_void};
use std::io::{self, Write};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, AtomicU8, Ordering};
use std::time::Duration;

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};

/// The signals, with their names. Programs use the last three to talk to each other, and batch systems to warn of a time limit.
const ENDS: [(c_int, &str); 6] = [
    (libc::SIGTERM, "SIGTERM"),
    (libc::SIGINT, "SIGINT"),
    (libc::SIGHUP, "SIGHUP"),
    (libc::SIGUSR1, "SIGUSR1"),
    (libc::SIGUSR2, "SIGUSR2"),
    (libc::SIGALRM, "SIGALRM"),
];
/// Limit on the processes between a sender and this process.
const DEPTH: usize = 256;
/// Time for which a spawner reaps nothing after a signal of its task, so that the node still finds the sender.
const HOLD: Duration = Duration::from_secs(1);
/// Number of signals that a spawner takes from one task. More of them would keep it from ending the task, so it ends itself.
const PATIENCE: u8 = 8;

/// A signal that asks the node to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndSignal {
    /// Its name, such as `SIGTERM`.
    pub name: &'static str,
    /// True if a task of this node has sent it.
    pub of_task: bool,
}

impl EndSignal {
    /// Catches SIGTERM and SIGINT; and SIGHUP, SIGUSR1, SIGUSR2 and SIGALRM unless they are ignored, as under `nohup`. Returns a socket that
    /// does not block and gets a byte for each signal, which [`EndSignal::from_byte`] reads.
    pub fn catch() -> io::Result<UnixStream> {
        let (reader, writer) = UnixStream::pair()?;
        reader.set_nonblocking(true)?;
        writer.set_nonblocking(true)?;
        let writer = Arc::new(writer);
        for ((signal, _), n) in ENDS.into_iter().zip(0u8..) {
            if ![libc::SIGTERM, libc::SIGINT].contains(&signal) && is_ignored(signal) {
                continue;
            }
            let writer = writer.clone();
            let tell = move |info: &libc::siginfo_t| {
                let sender = Sender::of(info);
                if sender == Sender::Gone {
                    UNEXPLAINED.store(signal, Ordering::Relaxed);
                }
                let _ = (&*writer).write(&[n << 1 | u8::from(sender == Sender::Descendant)]);
            };
            // SAFETY: `tell` only makes system calls; it does not allocate, lock or panic.
            unsafe { signal_hook_registry::register_sigaction(signal, tell) }?;
        }
        Ok(reader)
    }

    /// Returns the signal that a byte from the socket of [`EndSignal::catch`] stands for.
    pub fn from_byte(byte: u8) -> Option<Self> {
        let (_, name) = ENDS.get(usize::from(byte >> 1))?;
        Some(Self { name, of_task: byte & 1 == 1 })
    }
}

/// Last signal that this node has got from a sender that was gone; 0 without one.
static UNEXPLAINED: AtomicI32 = AtomicI32::new(0);

/// Returns the fault of a task that is stopped because this node ends, if one of its tasks may have sent the signal.
pub(crate) fn unexplained_end() -> Option<String> {
    blame(UNEXPLAINED.load(Ordering::Relaxed)).map(|why| format!("its node {why}"))
}

/// Returns what to say of a process that has ended by a signal, if that is SIGKILL or one that asks for an end.
pub(crate) fn blame(signal: c_int) -> Option<String> {
    let mut known = ENDS.into_iter().chain([(libc::SIGKILL, "SIGKILL")]);
    let (_, name) = known.find(|(end, _)| *end == signal)?;
    Some(format!("was ended by {name}, which the task may have sent (kill, pkill, killall)"))
}

fn is_ignored(signal: c_int) -> bool {
    // SAFETY: all zeros are a valid action, and the call only fills it in.
    unsafe {
        let mut now: libc::sigaction = std::mem::zeroed();
        libc::sigaction(signal, std::ptr::null(), &mut now) == 0
            && now.sa_sigaction == libc::SIG_IGN
    }
}

/// Number of signals that the spawner has got from its current task.
static TAKEN: AtomicU8 = AtomicU8::new(0);

/// Has the spawner outlive the signals of its own task. Those of others end it at once, before it could take what they do to the task
/// for the task's result.
pub(crate) fn outlive_tasks() {
    extern "C" fn handle(signal: c_int, info: *mut libc::siginfo_t, _: *mut c_void) {
        // SAFETY: the system passes a valid description, and this thread has an `errno`.
        let (info, errno) = unsafe { (&*info, &mut *libc::__errno_location()) };
        let before = *errno;
        match (Sender::of(info) == Sender::Descendant)
            .then(|| TAKEN.fetch_add(1, Ordering::Relaxed))
        {
            Some(0) => std::thread::sleep(HOLD),
            Some(..PATIENCE) => {}
            // SAFETY: both are plain system calls. The signal arrives again when this handler returns.
            _ => unsafe {
                libc::signal(signal, libc::SIG_DFL);
                libc::kill(libc::getpid(), signal);
            },
        }
        *errno = before;
    }
    for (signal, _) in ENDS {
        // SAFETY: the handler does not allocate or lock, so it may run at any time, also in a process that is being started.
        unsafe {
            let mut action: libc::sigaction = std::mem::zeroed();
            action.sa_sigaction = handle as *const () as libc::sighandler_t;
            action.sa_flags = libc::SA_SIGINFO | libc::SA_RESTART;
            libc::sigaction(signal, &action, std::ptr::null_mut());
        }
    }
}

/// Notes that the spawner begins another task.
pub(crate) fn next_task() {
    TAKEN.store(0, Ordering::Relaxed);
}

/// Who has sent a signal to this process.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Sender {
    Descendant,
    Other,
    /// A process that does not exist any more.
    Gone,
}

impl Sender {
    /// Finds that out in the handler of the signal.
    fn of(info: &libc::siginfo_t) -> Self {
        // Codes above zero are those of the kernel, as for Ctrl-C.
        if info.si_code > 0 {
            return Self::Other;
        }
        // SAFETY: a signal that a process has sent has the id of that process. It is 0 for one outside of this container.
        let Some(sender) = Pid::from_raw(unsafe { info.si_pid() }.max(0)) else {
            return Self::Other;
        };
        let me = rustix::process::getpid().as_raw_pid();
        let above = std::iter::successors(parent(sender.as_raw_pid()), |pid| parent(*pid));
        if above.take(DEPTH).any(|pid| pid == me) {
            Self::Descendant
        } else if test_kill_process(sender) == Err(Errno::SRCH) {
            // `/proc` may hide the processes of other users, so it cannot tell this.
            Self::Gone
        } else {
            Self::Other
        }
    }
}

/// Returns the parent of a process, without allocating.
fn parent(pid: i32) -> Option<i32> {
    let (mut path, mut stat) = ([0; 32], [0; 128]);
    write!(&mut path[..], "/proc/{pid}/stat").ok()?;
    let path = CStr::from_bytes_until_nul(&path).ok()?;
    let file = rustix::fs::open(path, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty()).ok()?;
    let read = rustix::io::read(&file, &mut stat).ok()?;
    // The name of the process may contain anything. The state and the parent follow its closing parenthesis.
    let rest = stat.get(..read)?.rsplit(|b| *b == b')').next()?;
    str::from_utf8(rest).ok()?.split_ascii_whitespace().nth(1)?.parse().ok()
}
