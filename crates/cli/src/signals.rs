//! Ctrl-C and SIGTERM for commands that follow jobs.
//!
//! A thread of its own handles them, so that they work whatever the command waits for: a pipe that nobody
//! reads, a stopped terminal, a node that does not answer. It asks the command to end, and ends the process
//! if that takes too long.

use std::io::{IsTerminal, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::sync_channel;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use filch_client::{Client, ClientError};
use filch_types::JobId;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::context::{is_open, say};
use crate::error::Error;
use crate::follow::code;

/// Time in which a second Ctrl-C cancels the jobs.
const SECOND: Duration = Duration::from_secs(2);
/// Time that the command has to print the last results and to end.
const GRACE: Duration = Duration::from_secs(1);
/// Time that the node has to cancel the jobs.
const ANSWER: Duration = Duration::from_secs(2);
/// Time that a message may take. A stopped terminal takes none.
const MESSAGE: Duration = Duration::from_millis(100);

/// Says that a command has ended before its input.
pub(crate) const NOT_SUBMITTED: &str =
    "filch: the rest of the input was not submitted; with --joblog, --resume goes on with it";

/// Makes a write beyond `ulimit -f` an error, which can be told. Programs start with the default again, which they would not if the signal
/// were ignored.
pub(crate) fn outlive_long_files() {
    extern "C" fn nothing(_: i32) {}
    // SAFETY: the handler does nothing, so it may run at any time.
    unsafe { libc::signal(libc::SIGXFSZ, nothing as *const () as libc::sighandler_t) };
}

/// True from the first Ctrl-C on that a command has handled.
static INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// Ctrl-C, which never comes if this process was told to ignore SIGINT, as by `&` in a script.
pub(crate) struct CtrlC(Option<Signal>);

impl CtrlC {
    /// Handles it from now on.
    pub(crate) fn new() -> std::io::Result<Self> {
        (!is_ctrl_c_ignored()).then(|| signal(SignalKind::interrupt())).transpose().map(Self)
    }

    /// Waits for the next one, and notes that it was handled.
    pub(crate) async fn recv(&mut self) {
        let Some(signal) = &mut self.0 else { return std::future::pending().await };
        signal.recv().await;
        INTERRUPTED.store(true, Ordering::Relaxed);
    }
}

fn is_ctrl_c_ignored() -> bool {
    // SAFETY: zeros are a valid action, and without a new one the call only fills it in.
    unsafe {
        let mut now: libc::sigaction = std::mem::zeroed();
        libc::sigaction(libc::SIGINT, std::ptr::null(), &raw mut now);
        now.sa_sigaction == libc::SIG_IGN
    }
}

/// Ends the process by SIGINT if it has handled one. After any other end, bash goes on with the next line of a script.
pub(crate) fn pass_on_ctrl_c() {
    if INTERRUPTED.load(Ordering::Relaxed) {
        // SAFETY: both calls take only numbers, and no handler runs.
        unsafe {
            libc::signal(libc::SIGINT, libc::SIG_DFL);
            libc::raise(libc::SIGINT);
        }
    }
}

/// Jobs that a command follows, and what a signal does with them.
#[derive(Debug)]
pub(crate) struct Signals(Arc<Watched>);

#[derive(Debug)]
struct Watched {
    client: Client,
    quiet: bool,
    /// Jobs in their order, with whether some of their copies are still missing.
    jobs: Mutex<Vec<(JobId, bool)>>,
    /// Exit code with which the command is to end now.
    left: watch::Sender<Option<u8>>,
    listening: OnceLock<()>,
    /// True once a signal has ended the command.
    ending: AtomicBool,
    /// True while the command has input that it has not submitted.
    reading: AtomicBool,
}

impl Signals {
    pub(crate) fn new(client: Client, quiet: bool) -> Self {
        let (jobs, left, listening, ending, reading) = Default::default();
        Self(Arc::new(Watched { client, quiet, jobs, left, listening, ending, reading }))
    }

    /// Notes whether the command has input that it has not submitted.
    pub(crate) fn reading(&self, has_more: bool) {
        self.0.reading.store(has_more, Ordering::Relaxed);
    }

    /// Adds a job, or notes whether its copies are still missing. The first one replaces what signals do
    /// otherwise: end the process.
    pub(crate) fn watch(&self, job: JobId, is_thin: bool) -> Result<(), Error> {
        let mut jobs = self.0.jobs();
        match jobs.iter_mut().find(|(known, _)| *known == job) {
            Some((_, was_thin)) => *was_thin = is_thin,
            None => jobs.push((job, is_thin)),
        }
        drop(jobs);
        if self.0.listening.set(()).is_ok() {
            listen(self.0.clone())?;
        }
        Ok(())
    }

    /// Removes a job that the command has followed to its end.
    pub(crate) fn over(&self, job: JobId) {
        self.0.jobs().retain(|(known, _)| *known != job);
    }

    /// Cancels all jobs that the command has not followed to their end.
    pub(crate) async fn cancel_all(&self) -> Result<(), ClientError> {
        self.0.cancel_all().await
    }

    /// Waits until the command is to leave its jobs. Returns its exit code.
    pub(crate) fn left(&self) -> impl Future<Output = u8> + 'static {
        let mut left = self.0.left.subscribe();
        async move {
            let code = left.wait_for(Option::is_some).await.ok().and_then(|code| *code);
            match code {
                Some(code) => code,
                None => std::future::pending().await,
            }
        }
    }

    /// Returns at once unless Ctrl-C was pressed. Then the handler of that ends the process.
    pub(crate) async fn decided(&self) {
        if INTERRUPTED.load(Ordering::Relaxed) {
            std::future::pending().await
        }
    }

    /// Returns true if the command is to follow no further job.
    pub(crate) fn is_ending(&self) -> bool {
        self.0.ending.load(Ordering::Relaxed)
    }

    /// Returns how to come back to the jobs.
    pub(crate) fn way_back(&self) -> String {
        self.0.way_back()
    }
}

/// Handles SIGINT and SIGTERM from now on.
fn listen(state: Arc<Watched>) -> std::io::Result<()> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_io().enable_time().build()?;
    let signals = {
        let _guard = runtime.enter();
        (CtrlC::new()?, signal(SignalKind::terminate())?)
    };
    let work = move || {
        let code = runtime.block_on(state.handle(signals));
        pass_on_ctrl_c();
        std::process::exit(i32::from(code));
    };
    std::thread::Builder::new().name("signals".into()).spawn(work).map(drop)
}

impl Watched {
    fn jobs(&self) -> MutexGuard<'_, Vec<(JobId, bool)>> {
        self.jobs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Does what the signals ask for. Returns the exit code when the process has to end.
    async fn handle(&self, (mut interrupt, mut terminate): (CtrlC, Signal)) -> u8 {
        let code = tokio::select! {
            () = interrupt.recv() => self.leave(&mut interrupt, &mut terminate).await,
            _ = terminate.recv() => code::TERMINATED,
        };
        self.ending.store(true, Ordering::Relaxed);
        let why = if code == code::DETACHED { "detached:" } else { "ended by a signal;" };
        if code > code::INFRASTRUCTURE {
            if !self.jobs().is_empty() {
                self.say(&format!("{why} {}", self.way_back()));
            }
            if self.reading.load(Ordering::Relaxed) {
                self.print(NOT_SUBMITTED);
            }
            self.left.send_replace(Some(code));
        }
        // After a cancel, the command prints the end of its jobs.
        if self.left.receiver_count() > 0 && code != code::INFRASTRUCTURE {
            tokio::select! {
                () = tokio::time::sleep(GRACE) => {}
                () = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
        }
        code
    }

    /// Handles the first Ctrl-C: leaves the jobs, or cancels them if a second one comes in time.
    async fn leave(&self, interrupt: &mut CtrlC, terminate: &mut Signal) -> u8 {
        let (one, names) = match &self.names()[..] {
            [] => return code::DETACHED,
            [job] => ("the job", format!("job {job}")),
            all => ("the jobs", format!("jobs {}", all.join(" "))),
        };
        self.say(&format!("leaving; press Ctrl-C again to cancel {one}"));
        tokio::select! {
            () = tokio::time::sleep(SECOND) => return code::DETACHED,
            _ = terminate.recv() => return code::TERMINATED,
            () = interrupt.recv() => {}
        }
        self.say(&format!("cancelling {names}"));
        let answer = tokio::select! {
            answer = timeout(ANSWER, self.cancel_all()) => answer,
            () = interrupt.recv() => return code::CANCELLED,
            _ = terminate.recv() => return code::CANCELLED,
        };
        let why = match answer {
            Ok(Ok(())) => return code::CANCELLED,
            Ok(Err(e)) => e.to_string(),
            Err(_) => "the node does not answer".to_owned(),
        };
        self.print(&format!("not cancelled: {why}; {}", self.way_back()));
        code::INFRASTRUCTURE
    }

    async fn cancel_all(&self) -> Result<(), ClientError> {
        let jobs: Vec<JobId> = self.jobs().iter().map(|(job, _)| *job).collect();
        for job in jobs {
            self.client.cancel(job).await?;
        }
        Ok(())
    }

    fn names(&self) -> Vec<String> {
        self.jobs().iter().map(|(job, _)| job.short()).collect()
    }

    fn way_back(&self) -> String {
        let names = self.names();
        let jobs = names.join(" ");
        let go_on = if names.len() == 1 { "job {} goes on" } else { "jobs {} go on" };
        let safe = if self.jobs().iter().any(|(_, is_thin)| *is_thin) {
            ". Keep this node up: the job has not all its copies yet"
        } else {
            ""
        };
        format!(
            "{}. Come back with `filch wait {jobs}`, cancel with `filch cancel {jobs}`{safe}",
            go_on.replace("{}", &jobs)
        )
    }

    /// Prints a message for the user, which no script needs.
    fn say(&self, text: &str) {
        if !self.quiet {
            self.print(text);
        }
    }

    /// Prints a message, unless nothing can be printed.
    fn print(&self, text: &str) {
        let text = text.to_owned();
        let (done, wait) = sync_channel(1);
        let print = move || {
            let mut stderr = std::io::stderr();
            if stderr.is_terminal() && !is_open() {
                // A progress bar may be there.
                let _ = stderr.write_all(b"\r\x1b[K");
            }
            say(text);
            let _ = done.send(());
        };
        if std::thread::Builder::new().spawn(print).is_ok() {
            let _ = wait.recv_timeout(MESSAGE);
        }
    }
}
