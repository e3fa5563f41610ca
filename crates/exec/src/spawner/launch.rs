//! Starts one program in the way of a shell, but without one.

use std::env::consts::ARCH;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use filch_types::manifest::Launch;
use filch_types::text;
use rustix::fs::{Access, Mode, OFlags};
use rustix::io::{Errno, retry_on_intr};
use rustix::pipe::{PipeFlags, SpliceFlags, fcntl_setpipe_size, pipe_with, splice};
use rustix::process::{getpriority_process, setpriority_process};

use super::process::Image;
use super::proto::{Input, Run};

/// The reason why a program was not started.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The program is at fault: exit code 127 or 126, and the reason.
    NotRun(i32, String),
    /// The machine is at fault at the moment.
    Fault(String),
}

/// Exit code if a node lacks the directory to run in.
const NO_DIRECTORY: i32 = 75;
const NOT_FOUND: i32 = 127;
pub(super) const NOT_EXECUTABLE: i32 = 126;
/// Advice about a disk on which no program can be started.
pub(super) const NOEXEC: &str = "their disk is mounted with `noexec`; mount it without that, or start the node with a --data-dir elsewhere";
/// Number of attempts to start a program file that another process still has open for writing,
/// which lasts only a moment.
const BUSY_TRIES: u32 = 40;
const BUSY_WAIT: Duration = Duration::from_millis(5);
/// Bytes that a pipe for standard input may hold.
const FED: usize = 1 << 20;

/// Starts the program in its directory, in the way that the job describes. Returns the process id.
pub(super) fn launch(
    run: &Run,
    stdout: BorrowedFd<'_>,
    stderr: BorrowedFd<'_>,
) -> Result<i32, Refusal> {
    let Launch { stdin: _, workdir: _, shared_by, nice, umask } = &run.launch;
    // Done here and not in the child, to distinguish a missing directory from a missing program.
    std::env::set_current_dir(run.dir.path())
        .map_err(|e| fault("cannot enter the task's directory", e))?;
    if let Some(dir) = &run.workdir {
        enter(dir, shared_by.as_deref())?;
    }
    let old = umask.map(|mode| rustix::process::umask(Mode::from_raw_mode(mode.bits())));
    let start = || start(run, stdout, stderr);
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
    match std::env::set_current_dir(&path) {
        Err(e) => refused(format!("this node has no such directory to run in ({e})")),
        Ok(()) if shared_by.is_some_and(|file| !text::to_path(file).exists()) => {
            refused("this node has another directory of that name: it does not share it".to_owned())
        }
        Ok(()) => Ok(()),
    }
}

/// Starts the program in the present directory.
fn start(run: &Run, stdout: BorrowedFd<'_>, stderr: BorrowedFd<'_>) -> Result<i32, Refusal> {
    let name =
        run.argv.first().ok_or_else(|| Refusal::NotRun(NOT_FOUND, "no program".to_owned()))?;
    let path = run
        .env
        .iter()
        .rev()
        .find(|(k, _)| k == "PATH")
        .map(|(_, v)| v.os().as_bytes())
        .unwrap_or_default();
    let program = find(name, path)?;
    let refused = |e| refusal(name, program.as_os_str(), &e);
    let argv = run.argv.iter().map(|word| text::to_bytes(word).into_owned());
    let env = run.env.iter().map(|(name, value)| (name.as_str(), value.os()));
    let image = Image::new(program.as_os_str(), argv, env).map_err(refused)?;
    let stdin = match &run.stdin {
        Input::Empty => File::open("/dev/null").map(OwnedFd::from),
        Input::File(path) => open_input(path.path()),
        Input::Part { path, at, len } => File::open(path.path()).and_then(|f| feed(f, *at, *len)),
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

/// Returns a pipe with a part of a file. The system passes on what it has in memory without a copy. Ends with
/// the reader.
fn feed(file: File, mut at: u64, len: u64) -> io::Result<OwnedFd> {
    let (out, into) = pipe_with(PipeFlags::CLOEXEC)?;
    // The system refuses large pipes to a user who has many.
    let _ = fcntl_setpipe_size(&into, FED);
    let end = at.saturating_add(len);
    let work = move || {
        while at < end {
            let most = usize::try_from(end - at).unwrap_or(FED).min(FED);
            let moved = || splice(&file, Some(&mut at), &into, None, most, SpliceFlags::empty());
            if !matches!(retry_on_intr(moved), Ok(1..)) {
                return;
            }
        }
    };
    std::thread::Builder::new().name("stdin".into()).spawn(work)?;
    Ok(out)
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

/// Returns the file to execute. A name with a slash is relative to the task's directory. Other
/// names are looked up in `PATH`, except in empty entries and in directories that cannot be
/// searched.
fn find(name: &str, path: &[u8]) -> Result<PathBuf, Refusal> {
    if name.contains('/') {
        let at = text::to_path(name);
        return match executable(&at) {
            Ok(()) => Ok(at.into_owned()),
            Err(Excluded::Unseen(Errno::NOENT | Errno::NOTDIR)) => {
                Err(Refusal::NotRun(NOT_FOUND, format!("{name}: no such file")))
            }
            Err(Excluded::Unseen(e) | Excluded::Seen(e)) => {
                Err(Refusal::NotRun(NOT_EXECUTABLE, format!("{name}: {}", reason(&at, e))))
            }
        };
    }
    let mut found = None;
    for dir in path.split(|b| *b == b':').filter(|d| !d.is_empty() && !name.is_empty()) {
        let candidate = Path::new(OsStr::from_bytes(dir)).join(text::to_path(name));
        match executable(&candidate) {
            Ok(()) => return Ok(candidate),
            Err(Excluded::Unseen(_) | Excluded::Seen(Errno::ISDIR)) => {}
            Err(Excluded::Seen(e)) => found = found.or(Some((candidate, e))),
        }
    }
    Err(match found {
        Some((at, e)) => {
            Refusal::NotRun(NOT_EXECUTABLE, format!("{}: {}", at.display(), reason(&at, e)))
        }
        None => Refusal::NotRun(NOT_FOUND, format!("{name}: command not found on this node")),
    })
}

/// Returns true if no program on the disk of this path can be started.
pub(super) fn is_noexec(path: &Path) -> bool {
    let flags = rustix::fs::statvfs(path).map(|fs| fs.f_flag);
    flags.is_ok_and(|flags| flags.contains(rustix::fs::StatVfsMountFlags::NOEXEC))
}

fn reason(path: &Path, e: Errno) -> String {
    match e {
        Errno::ACCESS if is_noexec(path) => format!("not executable: {NOEXEC}"),
        Errno::ACCESS => "not executable".to_owned(),
        Errno::ISDIR => "is a directory".to_owned(),
        e => io::Error::from(e).to_string(),
    }
}

/// The reason why a path does not lead to a program.
enum Excluded {
    /// The existence of the file is unknown.
    Unseen(Errno),
    /// The file exists.
    Seen(Errno),
}

fn executable(path: &Path) -> Result<(), Excluded> {
    let stat = rustix::fs::stat(path).map_err(Excluded::Unseen)?;
    match rustix::fs::FileType::from_raw_mode(stat.st_mode) {
        rustix::fs::FileType::Directory => Err(Excluded::Seen(Errno::ISDIR)),
        rustix::fs::FileType::RegularFile => {
            rustix::fs::access(path, Access::EXEC_OK).map_err(Excluded::Seen)
        }
        _ => Err(Excluded::Seen(Errno::ACCESS)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn looks_programs_up_as_a_shell_does() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("plain"), "").unwrap();
        let path = format!("::{}:/usr/bin:/bin", dir.path().display());
        let code = |name: &str| match find(name, path.as_bytes()) {
            Ok(_) => 0,
            Err(Refusal::NotRun(code, _)) => code,
            Err(e) => panic!("{e:?}"),
        };
        assert_eq!(code("sh"), 0);
        assert_eq!(code("plain"), 126);
        assert_eq!(code("no-such-program"), 127);
        assert_eq!(code(""), 127);
        assert_eq!(code("/bin/sh"), 0);
        assert_eq!(code("/"), 126);
        assert_eq!(code("./none"), 127);
    }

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

    /// A shell ignores directories that cannot be searched and reports "not found" in the end. A
    /// loop of links fails for root, too.
    #[test]
    fn a_directory_that_cannot_be_searched_is_passed_over() {
        let dir = tempfile::tempdir().unwrap();
        let (locked, round) = (dir.path().join("locked"), dir.path().join("round"));
        std::fs::create_dir(&locked).unwrap();
        let mode = |m| {
            std::fs::set_permissions(&locked, std::os::unix::fs::PermissionsExt::from_mode(m))
                .unwrap()
        };
        mode(0o000);
        std::os::unix::fs::symlink(&round, &round).unwrap();
        let path = format!("{}:{}:/bin", round.display(), locked.display());
        let not_found = find("no-such-program", path.as_bytes());
        let sh = find("sh", path.as_bytes());
        let direct = find(round.join("x").to_str().unwrap(), path.as_bytes());
        mode(0o700);
        assert!(matches!(not_found, Err(Refusal::NotRun(127, _))), "{not_found:?}");
        assert_eq!(sh, Ok(PathBuf::from("/bin/sh")));
        // For an explicit path, the error names the path and the reason.
        assert!(matches!(direct, Err(Refusal::NotRun(126, _))), "{direct:?}");
    }
}
