//! Starts one program in the way of a shell, but without one.

use std::env::consts::ARCH;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use filch_types::manifest::Launch;
use filch_types::text;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use rustix::process::{getpriority_process, setpriority_process};

use super::process::Image;
use super::programs::LastProgram;
use super::proto::{Input, Run};

/// The reason why a program was not started.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The program is at fault: exit code 127 or 126, and the reason.
    NotRun(i32, String),
    /// The machine is at fault at the moment.
    Fault(String),
}

/// The user as whom NFS and namespaces show those that they do not know.
const NOBODY: u32 = 65534;
/// Exit code if a node lacks the directory to run in.
const NO_DIRECTORY: i32 = 75;
pub(super) const NOT_FOUND: i32 = 127;
pub(super) const NOT_EXECUTABLE: i32 = 126;
/// Number of attempts to start a program file that another process still has open for writing,
/// which lasts only a moment.
const BUSY_TRIES: u32 = 40;
const BUSY_WAIT: Duration = Duration::from_millis(5);

/// Starts the program in its directory, in the way that the job describes. Returns the process id. `streams` are its stdout and stderr.
pub(super) fn launch(
    run: &Run,
    last: &mut LastProgram,
    streams: [BorrowedFd<'_>; 2],
) -> Result<i32, Refusal> {
    let Launch { stdin: _, workdir: _, shared_by, nice, umask } = &run.launch;
    // Done here and not in the child, to distinguish a missing directory from a missing program.
    std::env::set_current_dir(run.dir.path())
        .map_err(|e| fault("cannot enter the task's directory", e))?;
    if let Some(dir) = &run.workdir {
        enter(dir, shared_by.as_deref())?;
    }
    let old = umask.map(|mode| rustix::process::umask(Mode::from_raw_mode(mode.bits())));
    let mut start = || start(run, last, streams);
    let started = match i32::from(*nice) {
        0 => start(),
        // Each thread has its own niceness, which its processes inherit.
        nice => std::thread::scope(|scope| {
            let lowered = move || {
                let set =
                    getpriority_process(None).and_then(|n| setpriority_process(None, n + nice));
                set.map_err(|e| fault("cannot set a niceness", e.into()))?;
                start()
            };
            scope
                .spawn(lowered)
                .join()
                .unwrap_or_else(|_| Err(Refusal::Fault("cannot start".to_owned())))
        }),
    };
    old.map(rustix::process::umask);
    started
}

fn fault(what: &str, e: io::Error) -> Refusal {
    Refusal::Fault(format!("{what}: {e}"))
}

/// Enters the directory that a job names. A relative one is made in that of the task; an absolute one must be
/// there, and have this file in it.
fn enter(dir: &str, shared_by: Option<&str>) -> Result<(), Refusal> {
    let path = text::to_path(dir);
    if path.is_relative() {
        std::fs::create_dir_all(&path).map_err(|e| fault("cannot make a directory", e))?;
    }
    let refused = |why| Err(Refusal::NotRun(NO_DIRECTORY, format!("{dir}: {why}")));
    if let Err(e) = std::env::set_current_dir(&path) {
        return refused(format!("this node has no such directory to run in ({e})"));
    }
    shared_by.filter(|mark| !is_mark(&text::to_path(mark))).map_or(Ok(()), |mark| {
        refused(format!(
            "this node has another directory of that name: it does not share it, or `{mark}` was removed"
        ))
    })
}

/// Returns true if the mark of a shared directory is there. Any user could make a directory of that name on this machine, so it must
/// belong to the one whose id begins its name, or to one as whom a file system shows others: this user, root or nobody.
fn is_mark(mark: &Path) -> bool {
    let maker = mark.file_name().and_then(|name| name.to_str()?.split_once('-')?.0.parse().ok());
    let me = rustix::process::geteuid().as_raw();
    let is_by = |meta: std::fs::Metadata| {
        maker.is_none_or(|maker| [maker, me, 0, NOBODY].contains(&meta.uid()))
    };
    mark.exists() && mark.symlink_metadata().is_ok_and(is_by)
}

/// Starts the program in the present directory.
fn start(
    run: &Run,
    last: &mut LastProgram,
    [stdout, stderr]: [BorrowedFd<'_>; 2],
) -> Result<i32, Refusal> {
    let name =
        run.argv.first().ok_or_else(|| Refusal::NotRun(NOT_FOUND, "no program".to_owned()))?;
    let program = last.find(name, &run.env)?;
    let refused = |e| refusal(name, program.as_os_str(), &e);
    let argv = run.argv.iter().map(|word| text::to_bytes(word).into_owned());
    let image = Image::new(program.as_os_str(), argv, &run.env).map_err(refused)?;
    let stdin = match &run.stdin {
        // Each task opens it anew: flags and locks would pass to the next one.
        Input::Empty => File::open("/dev/null").map(OwnedFd::from),
        Input::File(path) => open_input(path.path()),
        Input::Unreadable => File::options().write(true).open("/dev/null").map(OwnedFd::from),
    };
    let stdin = stdin.map_err(|e| fault("cannot open its input", e))?;
    let start = || image.start([stdin.as_fd(), stdout, stderr]);
    for _ in 0..BUSY_TRIES {
        match start() {
            Err(e) if e.kind() == io::ErrorKind::ExecutableFileBusy => {
                std::thread::sleep(BUSY_WAIT)
            }
            started => return started.map_err(refused),
        }
    }
    start().map_err(refused)
}

/// Opens a file or a named pipe for standard input. Does not wait for a writer: the node that wrote to the pipe may be dead.
fn open_input(path: &Path) -> io::Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let input = rustix::fs::open(path, flags, Mode::empty())?;
    rustix::fs::fcntl_setfl(&input, OFlags::empty())?;
    Ok(input)
}

fn refusal(name: &str, program: &OsStr, e: &io::Error) -> Refusal {
    let errno = e.raw_os_error().map(Errno::from_raw_os_error);
    match errno {
        Some(Errno::AGAIN | Errno::NOMEM | Errno::MFILE | Errno::NFILE | Errno::IO) => {
            Refusal::Fault(format!("cannot start a process: {e}"))
        }
        Some(Errno::NOENT) => {
            Refusal::NotRun(NOT_FOUND, format!("{name}: its interpreter was not found"))
        }
        Some(Errno::TOOBIG) => Refusal::NotRun(
            NOT_EXECUTABLE,
            format!("{name}: the arguments and environment are too long for this system"),
        ),
        Some(Errno::NOEXEC) => {
            let why = match processor(program) {
                Some(other) if other != ARCH => {
                    format!("a program for {other}; this machine is {ARCH}")
                }
                _ => "not a program that this system can execute (a script needs #!)".to_owned(),
            };
            Refusal::NotRun(NOT_EXECUTABLE, format!("{name}: {why}"))
        }
        _ => Refusal::NotRun(NOT_EXECUTABLE, format!("{name}: {e}")),
    }
}

/// Returns the processor that a program was built for.
fn processor(program: &OsStr) -> Option<&'static str> {
    let mut start = [0; 20];
    File::open(program).and_then(|mut file| file.read_exact(&mut start)).ok()?;
    let [0x7f, b'E', b'L', b'F', .., low, high] = start else { return None };
    Some(match u16::from_le_bytes([low, high]) {
        3 => "x86",
        40 => "arm",
        62 => "x86_64",
        183 => "aarch64",
        243 => "riscv64",
        _ => "another processor",
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pipe_of_a_dead_node_is_an_empty_input() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("tasks");
        rustix::fs::mkfifoat(rustix::fs::CWD, &path, Mode::RWXU).unwrap();
        let input = open_input(&path).unwrap();
        assert!(!rustix::fs::fcntl_getfl(&input).unwrap().contains(OFlags::NONBLOCK));
        assert_eq!(File::from(input).read(&mut [0]).unwrap(), 0);
    }

    #[test]
    fn a_program_for_another_processor_is_named_as_such() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let told = |machine: u8| {
            let start = [b"\x7fELF".as_slice(), &[0; 14], &[machine, 0]].concat();
            std::fs::write(&file, start).unwrap();
            let e = Errno::NOEXEC.into();
            match refusal("./tool", file.path().as_os_str(), &e) {
                Refusal::NotRun(NOT_EXECUTABLE, why) => why,
                e => panic!("{e:?}"),
            }
        };
        assert_eq!(told(243), format!("./tool: a program for riscv64; this machine is {ARCH}"));
        let own = if ARCH == "aarch64" { 183 } else { 62 };
        assert!(told(own).contains("a script needs #!"));
    }
}
