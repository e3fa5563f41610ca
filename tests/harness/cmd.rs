//! Commands with a time limit and captured output.

use std::ffi::OsStr;
use std::io::{Read, Write};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use rustix::fs::Mode;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use super::LONG;

/// Environment variables that a process of a test has from who started the tests.
const KEPT: [&str; 3] = ["TMPDIR", "RUST_BACKTRACE", "LLVM_PROFILE_FILE"];

/// Returns the `PATH` of who started the tests, without the scripts of pyenv and its like: each node would spend a second on them.
pub fn path() -> String {
    let all = std::env::var("PATH").unwrap_or_default();
    all.split(':').filter(|dir| !dir.ends_with("/shims")).collect::<Vec<_>>().join(":")
}

/// Returns whether a line of shell can run: it names no Python, or there is one. Says SKIP if not.
pub fn has_python_for(line: &str) -> bool {
    let there = |dir: &str| Path::new(dir).join("python3").exists();
    let can = !line.contains("python3") || path().split(':').any(there);
    if !can {
        super::skip(line, "needs python3");
    }
    can
}

/// Returns a command whose process finds what it has in a fresh shell, however the tests were
/// started: by `nohup`, a service, or a shell with settings of its own.
pub fn fresh(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.env_clear().envs(KEPT.iter().filter_map(|var| Some((var, std::env::var_os(var)?))));
    // Nodes would warn of root on some machines and not on others.
    command.env("PATH", path()).env("container", "tests");
    // SAFETY: `settle` only makes system calls, which is allowed between fork and exec.
    unsafe { command.pre_exec(settle) };
    command
}

/// Restores the default functions of all signals, unblocks them, and sets the usual umask.
fn settle() -> std::io::Result<()> {
    for signal in 1..32 {
        // SAFETY: this installs no function. It fails for SIGKILL and SIGSTOP, which have none.
        unsafe { libc::signal(signal, libc::SIG_DFL) };
    }
    // SAFETY: all zeros are the empty set, and no old one is asked for.
    unsafe { libc::sigprocmask(libc::SIG_SETMASK, &std::mem::zeroed(), std::ptr::null_mut()) };
    rustix::process::umask(Mode::WGRP | Mode::WOTH);
    Ok(())
}

/// Hides all system calls that are newer than Linux 3.10, as CentOS 7 has it, from this process and those that it starts.
fn hide_new_calls() -> std::io::Result<()> {
    use libc::{BPF_ABS, BPF_JGE, BPF_JMP, BPF_K, BPF_LD, BPF_RET, BPF_W, sock_filter, sock_fprog};
    const FIRST_NEW: u32 = if cfg!(target_arch = "x86_64") { 314 } else { 274 };
    const MISSING: u32 = libc::SECCOMP_RET_ERRNO | libc::ENOSYS as u32;
    let line = |code: u32, jf, k| sock_filter { code: code as u16, jt: 0, jf, k };
    let mut lines = [
        line(BPF_LD | BPF_W | BPF_ABS, 0, 0),
        line(BPF_JMP | BPF_JGE | BPF_K, 1, FIRST_NEW),
        line(BPF_RET | BPF_K, 0, MISSING),
        line(BPF_RET | BPF_K, 0, libc::SECCOMP_RET_ALLOW),
    ];
    let program = sock_fprog { len: lines.len() as u16, filter: lines.as_mut_ptr() };
    // SAFETY: the kernel copies the filter, which lives until the end of this function.
    let set = unsafe {
        libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) == 0
            && libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &program) == 0
    };
    if set { Ok(()) } else { Err(std::io::Error::last_os_error()) }
}

/// A command to run.
pub struct Cmd {
    command: Command,
    input: Vec<u8>,
    limit: Duration,
}

/// A command that has ended.
#[derive(Clone)]
pub struct Done {
    pub argv: String,
    pub status: ExitStatus,
    pub out: Vec<u8>,
    pub err: String,
}

/// A running command. It is killed with its process group when dropped.
pub struct Running {
    argv: String,
    child: Child,
    out: Arc<Mutex<Vec<u8>>>,
    err: Arc<Mutex<Vec<u8>>>,
    readers: Vec<std::thread::JoinHandle<()>>,
    limit: Duration,
    reaped: bool,
}

impl Cmd {
    pub fn new(program: impl AsRef<OsStr>) -> Self {
        Self { command: fresh(program), input: vec![], limit: LONG }
    }
    pub fn arg(mut self, arg: impl AsRef<OsStr>) -> Self {
        self.command.arg(arg);
        self
    }
    pub fn args<S: AsRef<OsStr>>(mut self, args: impl IntoIterator<Item = S>) -> Self {
        self.command.args(args);
        self
    }
    pub fn env(mut self, key: impl AsRef<OsStr>, value: impl AsRef<OsStr>) -> Self {
        self.command.env(key, value);
        self
    }
    pub fn dir(mut self, dir: impl AsRef<Path>) -> Self {
        self.command.current_dir(dir);
        self
    }
    pub fn input(mut self, bytes: impl Into<Vec<u8>>) -> Self {
        self.input = bytes.into();
        self
    }
    pub fn limit(mut self, limit: Duration) -> Self {
        self.limit = limit;
        self
    }
    /// Runs it as on a kernel that is older than ten years.
    pub fn on_old_kernel(mut self) -> Self {
        // SAFETY: `hide_new_calls` only makes system calls, which is allowed between fork and exec.
        unsafe { self.command.pre_exec(hide_new_calls) };
        self
    }

    /// Starts the command in its own process group.
    #[track_caller]
    pub fn start(self) -> Running {
        let mut cmd = self.command;
        cmd.process_group(0).stdout(Stdio::piped()).stderr(Stdio::piped());
        cmd.stdin(if self.input.is_empty() { Stdio::null() } else { Stdio::piped() });
        let words = std::iter::once(cmd.get_program()).chain(cmd.get_args());
        let argv = words.map(|a| a.to_string_lossy()).collect::<Vec<_>>().join(" ");
        let mut child = cmd.spawn().unwrap_or_else(|e| panic!("{argv}: {e}"));
        let mut readers = Vec::new();
        if let Some(mut stdin) = child.stdin.take() {
            // A command may end without reading all its input.
            readers.push(std::thread::spawn(move || drop(stdin.write_all(&self.input))));
        }
        let (out, read_out) = collect(child.stdout.take().expect("piped"));
        let (err, read_err) = collect(child.stderr.take().expect("piped"));
        readers.extend([read_out, read_err]);
        Running { argv, child, out, err, readers, limit: self.limit, reaped: false }
    }

    /// Runs the command to its end. If it exceeds its time limit, it is killed and the test fails.
    #[track_caller]
    pub fn run(self) -> Done {
        self.start().wait()
    }
}

fn collect(
    mut from: impl Read + Send + 'static,
) -> (Arc<Mutex<Vec<u8>>>, std::thread::JoinHandle<()>) {
    let kept = Arc::new(Mutex::new(Vec::new()));
    let into = kept.clone();
    let reader = std::thread::spawn(move || {
        let mut buf = [0; 16 * 1024];
        while let Ok(n @ 1..) = from.read(&mut buf) {
            into.lock().unwrap().extend_from_slice(&buf[..n]);
        }
    });
    (kept, reader)
}

impl Running {
    pub fn pid(&self) -> Pid {
        Pid::from_child(&self.child)
    }
    pub fn signal(&self, signal: Signal) {
        let _ = kill_process(self.pid(), signal);
    }
    /// Returns the output on stdout so far.
    pub fn out(&self) -> String {
        String::from_utf8_lossy(&self.out.lock().unwrap()).into_owned()
    }
    /// Returns the output on stderr so far.
    pub fn err(&self) -> String {
        String::from_utf8_lossy(&self.err.lock().unwrap()).into_owned()
    }
    /// Waits until `probe` returns a value for the output on stdout and stderr.
    #[track_caller]
    pub fn until<T>(&mut self, what: &str, probe: impl Fn(&str, &str) -> Option<T>) -> T {
        let start = Instant::now();
        loop {
            let ended = self.child.try_wait().expect("a child can be waited for");
            let (out, err) = (self.out(), self.err());
            if let Some(found) = probe(&out, &err) {
                return found;
            }
            let told = format!("`{}`: {what}\nstdout: {out}\nstderr: {err}", self.argv);
            if let Some(status) = ended {
                // The last output may still be in the pipe.
                while let Some(r) = self.readers.pop() {
                    let _ = r.join();
                }
                return probe(&self.out(), &self.err())
                    .unwrap_or_else(|| panic!("ended with {status} before: {told}"));
            }
            assert!(start.elapsed() < self.limit, "not within {} s: {told}", self.limit.as_secs());
            std::thread::sleep(Duration::from_millis(2));
        }
    }
    /// Waits for the job's id that `filch submit` prints.
    #[track_caller]
    pub fn id(&mut self) -> String {
        self.until("the job's id on stdout", |out, _| {
            out.contains('\n').then(|| super::cluster::find_id(out)).flatten()
        })
    }
    #[track_caller]
    pub fn wait(mut self) -> Done {
        let start = Instant::now();
        let status = loop {
            if let Some(status) = self.child.try_wait().expect("a child can be waited for") {
                break status;
            }
            if start.elapsed() > self.limit {
                panic!(
                    "`{}` still runs after {} s\nstdout: {}\nstderr: {}",
                    self.argv,
                    self.limit.as_secs(),
                    self.out(),
                    self.err()
                );
            }
            std::thread::sleep(Duration::from_millis(2));
        };
        self.reaped = true;
        for r in self.readers.drain(..) {
            let _ = r.join();
        }
        let out = std::mem::take(&mut *self.out.lock().unwrap());
        Done { argv: self.argv.clone(), status, out, err: self.err() }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if !self.reaped {
            let _ = kill_process_group(self.pid(), Signal::KILL);
            let _ = self.child.wait();
        }
    }
}

impl std::fmt::Debug for Done {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let out = String::from_utf8_lossy(&self.out);
        let head: String = out.chars().take(4000).collect();
        write!(
            f,
            "`{}` ended with {}\n--- stdout\n{head}\n--- stderr\n{}",
            self.argv, self.status, self.err
        )
    }
}

impl Done {
    /// Returns the exit code, or 128+n for a signal, as a shell does.
    pub fn code(&self) -> i32 {
        self.status.code().unwrap_or_else(|| 128 + self.status.signal().unwrap_or(0))
    }
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.out).into_owned()
    }
    #[track_caller]
    pub fn expect(self, code: i32) -> Self {
        assert_eq!(self.code(), code, "{self:?}");
        self
    }
    #[track_caller]
    pub fn ok(self) -> Self {
        self.expect(0)
    }
    /// Asserts that stderr contains all of `words`.
    #[track_caller]
    pub fn tells(self, words: &[&str]) -> Self {
        for word in words {
            assert!(self.err.contains(word), "lacks `{word}`: {self:?}");
        }
        self
    }
    /// Asserts a refusal: the exit code, no output on stdout, and a short message on stderr that
    /// contains all of `words`.
    #[track_caller]
    pub fn refused(self, code: i32, words: &[&str]) {
        let done = self.expect(code).tells(words);
        assert!(done.out.is_empty(), "stdout is for results: {done:?}");
        let lines = done.err.lines().filter(|l| !l.trim().is_empty()).count();
        let clear = lines <= 3 && done.err.starts_with("error: ");
        assert!(clear, "one clear sentence and what to do: {done:?}");
        for noise in ["panicked", "backtrace", "Error {", "Err(", "RUST_"] {
            assert!(!done.err.contains(noise), "`{noise}` is not for people: {done:?}");
        }
    }
    /// Parses stdout as one JSON value.
    #[track_caller]
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.out).unwrap_or_else(|e| panic!("not JSON ({e}): {self:?}"))
    }
}
