//! Makes a process and executes a program in it, with six system calls. `posix_spawn` of glibc, which the standard library
//! uses, makes 140: it asks for the handler of each signal. The spawner's own handlers may run in the new process, so that is not needed.

use std::ffi::{CString, OsStr, c_char, c_int, c_void};
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd, BorrowedFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::sync::atomic::{AtomicI32, Ordering};

use rustix::process::{Pid, WaitOptions, waitpid};

use super::environment::Environment;

/// Stack of the new process until it executes the program. It has room for the frame of a signal.
#[repr(align(16))]
struct Stack(#[expect(dead_code, reason = "only its address is used")] [u8; 32 * 1024]);

/// A program with its arguments and environment, in the form that the system takes.
pub(super) struct Image<'a> {
    program: CString,
    argv: Vec<CString>,
    env: &'a Environment,
}

/// What the new process reads from the memory of this one, and where it leaves its error.
struct ChildSetup {
    program: *const c_char,
    argv: Vec<*const c_char>,
    env: Vec<*const c_char>,
    streams: [RawFd; 3],
    errno: AtomicI32,
}

impl<'a> Image<'a> {
    /// Fails if a word has a NUL byte.
    pub(super) fn new(
        program: &OsStr,
        argv: impl Iterator<Item = Vec<u8>>,
        env: &'a Environment,
    ) -> io::Result<Self> {
        let argv = argv.map(CString::new).collect::<Result<_, _>>()?;
        Ok(Self { program: CString::new(program.as_bytes())?, argv, env })
    }

    /// Starts the program as the leader of a new process group, and returns its process id. `streams` become its stdin,
    /// stdout and stderr; none of them may be one of those here.
    pub(super) fn start(&self, streams: [BorrowedFd<'_>; 3]) -> io::Result<i32> {
        let (argv, env) = (
            self.argv.iter().map(|word| word.as_ptr()),
            self.env.entries().into_iter().map(|entry| entry.as_ptr().cast()),
        );
        let shared = ChildSetup {
            program: self.program.as_ptr(),
            argv: argv.chain([std::ptr::null()]).collect(),
            env: env.chain([std::ptr::null()]).collect(),
            streams: streams.map(|fd| fd.as_raw_fd()),
            errno: AtomicI32::new(0),
        };
        let mut stack = MaybeUninit::<Stack>::uninit();
        let top = stack.as_mut_ptr().wrapping_add(1).cast();
        let flags = libc::CLONE_VM | libc::CLONE_VFORK | libc::SIGCHLD;
        // SAFETY: this thread waits until the child has executed the program or has ended, so `stack` and `shared`
        // outlive their use, and nobody else uses this thread's `errno` meanwhile.
        let pid = unsafe { libc::clone(child, top, flags, (&raw const shared).cast_mut().cast()) };
        if pid < 0 {
            return Err(io::Error::last_os_error());
        }
        match shared.errno.load(Ordering::Acquire) {
            0 => Ok(pid),
            errno => {
                rustix::io::retry_on_intr(|| waitpid(Pid::from_raw(pid), WaitOptions::empty()))?;
                Err(io::Error::from_raw_os_error(errno))
            }
        }
    }
}

/// Runs in the new process, in the memory of its parent: it must not allocate, lock or unwind.
extern "C" fn child(shared: *mut c_void) -> c_int {
    // SAFETY: `Image::start` passes a `ChildSetup` whose pointers lead to strings, and to lists that end with a null.
    // All functions here are plain system calls.
    unsafe {
        let shared = &*shared.cast::<ChildSetup>();
        // The spawner blocks SIGCHLD. All zeros are the empty set.
        libc::sigprocmask(libc::SIG_SETMASK, &std::mem::zeroed(), std::ptr::null_mut());
        let mut streams = shared.streams.iter().zip(0..);
        if libc::setpgid(0, 0) == 0 && streams.all(|(fd, to)| libc::dup2(*fd, to) == to) {
            libc::execve(shared.program, shared.argv.as_ptr(), shared.env.as_ptr());
        }
        shared.errno.store(*libc::__errno_location(), Ordering::Release);
        libc::_exit(127)
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::Read;
    use std::os::fd::AsFd;

    use super::*;

    fn image<'a>(argv: &[&str], env: &'a Environment) -> io::Result<Image<'a>> {
        Image::new(argv[0].as_ref(), argv.iter().map(|word| word.as_bytes().to_vec()), env)
    }

    #[test]
    fn a_program_gets_its_words_variables_streams_and_a_group_of_its_own() {
        let line =
            "read -r _ _ _ _ group _ < /proc/$$/stat; echo $1 $A $((group - $$)); cat; echo e >&2";
        let mut env = Environment::new();
        env.set("A", "2");
        let image = image(&["/bin/sh", "-c", line, "sh", "x"], &env).unwrap();
        let (null, (mut reader, writer)) = (File::open("/dev/null").unwrap(), io::pipe().unwrap());
        let pid = image.start([null.as_fd(), writer.as_fd(), writer.as_fd()]).unwrap();
        drop(writer);
        let mut said = String::new();
        reader.read_to_string(&mut said).unwrap();
        assert_eq!(said, "x 2 0\ne\n");
        waitpid(Pid::from_raw(pid), WaitOptions::empty()).unwrap();
    }

    #[test]
    fn a_program_that_cannot_start_is_an_error_and_leaves_no_process() {
        let null = File::open("/dev/null").unwrap();
        let env = Environment::new();
        let started = image(&["/no/such/program"], &env).unwrap().start([null.as_fd(); 3]);
        assert_eq!(started.unwrap_err().kind(), io::ErrorKind::NotFound);
        // Not every kernel has this list.
        assert_eq!(std::fs::read_to_string("/proc/thread-self/children").unwrap_or_default(), "");
        assert!(image(&["/bin/true", "a\0b"], &env).is_err());
    }
}
