//! The supervision of one task from its start to the death of its last process.

use std::io;
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, poll};
use rustix::process::{
    Pid, Resource, Signal, getpriority_process, getrlimit, kill_process, kill_process_group,
    setpriority_process,
};
use rustix::time::Timespec;

use super::deaths::Deaths;
use super::group::Limit;
use super::launch::{NOT_EXECUTABLE, Refusal, launch};
use super::logs::{Log, Logs};
use super::meter::Meter;
use super::programs::{NOEXEC, is_noexec};
use super::proto::{Done, Ended, FromSpawner, Run, Status, ToSpawner};
use super::record::since_boot;
use super::session::SessionNice;
use super::writers::{KeptFiles, Writer};
use super::{Link, Next, SpawnerState, open_log};
use crate::procs::{self, Proc};
use crate::shortage::size;

/// Maximum wait for processes that still write after a program that failed or is a worker.
const LAST_WORDS: Duration = Duration::from_secs(1);
/// Time in which a killed process must die. One that waits for a hung disk or driver does not.
const DYING: Duration = Duration::from_secs(15);
/// Time between two checks for processes that may still write: at first, and later.
const LOOK: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(500));
/// Time after which the task's stderr names the process that is waited for.
const TELL: Duration = Duration::from_secs(10);
/// Running time after which a task gets a lower priority, and by how much.
const LASTS: Duration = Duration::from_millis(200);
const NICER: i32 = 5;
/// The same for the session of a worker. The program that makes its calls often runs beside it, and all nodes wait for that one.
const NICER_WORKER: i32 = 10;
/// Time between two looks at the memory of a task.
const WEIGH: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The main process runs.
    Running,
    /// The main process ended; others may still write to what is kept.
    Lingering,
    /// All processes got SIGTERM. SIGKILL follows at this time.
    Terminating(Instant),
    /// Processes are killed until none is left.
    Killing,
}

/// State of the wait for the processes that the main process left behind.
struct Linger {
    since: Instant,
    /// Time of the next search for writers, and the pause after it.
    next: Instant,
    pause: Duration,
    told: bool,
}

struct Supervised<'a> {
    run: &'a Run,
    link: &'a mut Link,
    main: Pid,
    logs: Logs<'a>,
    deadline: Option<Instant>,
    /// Time of the next look at the memory of a task that has a limit.
    weigh: Option<Instant>,
    /// The control group that keeps to the limit. Without one, the memory of all processes is added up again and again.
    limited: Option<Limit<'a>>,
    /// Memory of the task when it was more than its limit.
    outgrown: Option<u64>,
    /// The task has a lower priority than others.
    stands_back: bool,
    nice: &'a mut SessionNice,
    phase: Phase,
    /// Status of the main process.
    end: Option<Status>,
    meter: Meter<'a>,
    linger: Option<Linger>,
    ended: Option<Ended>,
    killed: u32,
    deaths: &'a Deaths,
    node_gone: bool,
}

/// Runs one task.
pub(super) fn run(run: &Run, link: &mut Link, kept: &mut SpawnerState) -> io::Result<Next> {
    let SpawnerState { recorder, pipes, files, program, group, nice, deaths } = kept;
    let group = group.as_ref();
    nice.set(session_nice(run));
    let serial = run.serial;
    // The output of a worker is divided between its tasks by its place in the file when they end.
    let [out, err] = pipes.each_mut().map(|pipe| run.outputs.is_some().then_some(pipe));
    let fault = |message: String| Ok(Next::Go(FromSpawner::Fault { serial, message }));
    let opened = match files.take().filter(|_| run.has_same_logs) {
        Some(files) => Ok(files),
        None => open_log(run.stdout.path()).and_then(|o| Ok([o, open_log(run.stderr.path())?])),
    };
    let (out, err) = match opened.and_then(|[o, e]| Ok((Log::new(o, out)?, Log::new(e, err)?))) {
        Ok(logs) => logs,
        Err(e) => return fault(format!("cannot open the files for a task's output: {e}")),
    };
    let (before, mut meter) = (since_boot(), Meter::new(group));
    let limited = group.filter(|_| run.memory > 0).and_then(|group| group.limit(run.memory));
    if limited.is_some() {
        meter.notice_kills();
    }
    let pid = match launch(run, program, [out.target(), err.target()]) {
        Ok(pid) => pid,
        Err(Refusal::Fault(message)) => return fault(message),
        Err(Refusal::NotRun(code, message)) => {
            return Ok(Next::Go(FromSpawner::NotRun { serial, code, message }));
        }
    };
    recorder.write(pid, (before, since_boot()));
    let Some(main) = Pid::from_raw(pid) else { return fault("no process id".to_owned()) };
    let mut task = Supervised {
        run,
        link,
        main,
        logs: Logs::new(out, err),
        deadline: run
            .timeout_ms
            .and_then(|ms| meter.began().checked_add(Duration::from_millis(ms))),
        weigh: (run.memory > 0).then(Instant::now),
        outgrown: None,
        limited,
        stands_back: false,
        nice,
        phase: Phase::Running,
        end: None,
        meter,
        linger: None,
        ended: None,
        killed: 0,
        deaths,
        node_gone: false,
    };
    if let Some(grace) = task.link.stop_for(serial) {
        task.stop(grace);
    }
    // A stop that arrived together with the task is in the buffer already, so no poll would report
    // it.
    task.obey()?;
    let whole = task.supervise()?;
    if task.node_gone {
        return Ok(Next::End(None));
    }
    if !whole {
        return Ok(Next::End(Some(task.outlived()?)));
    }
    let done = task.done(None)?;
    // A file with output may be moved into the store, or removed for its space.
    let is_unused = done.stdout.bytes == 0 && done.stderr.bytes == 0 && run.outputs.is_some();
    *files = is_unused.then(|| task.logs.into_files());
    Ok(Next::Go(FromSpawner::Done(done)))
}

/// Returns how much nicer than the node the session of a task is.
fn session_nice(run: &Run) -> i32 {
    i32::from(run.launch.nice) + if run.outputs.is_some() { NICER } else { NICER_WORKER }
}

impl Supervised<'_> {
    /// Waits until no process is left. Returns false if one cannot be killed.
    fn supervise(&mut self) -> io::Result<bool> {
        loop {
            if self.phase == Phase::Killing {
                if !self.kill_round() || !self.deaths.come_within(DYING) {
                    return Ok(!self.reap()?);
                }
            } else {
                self.wait()?;
            }
            if !self.reap()? {
                return Ok(true);
            }
            self.advance(Instant::now())?;
        }
    }

    /// Reaps dead processes. Returns false once no child is left.
    fn reap(&mut self) -> io::Result<bool> {
        let mut some = false;
        self.deaths.take();
        self.meter.before_reaping();
        loop {
            match wait4()? {
                Reaped::Child(pid, status, usage) => {
                    self.meter.reaped(&usage);
                    if pid == self.main.as_raw_pid() {
                        self.end = Some(status);
                    }
                    some = true;
                }
                Reaped::NoneYet => {
                    if some && self.end.is_some() {
                        self.remains();
                    }
                    return Ok(true);
                }
                Reaped::NoChildren => return Ok(false),
            }
        }
    }

    /// Handles the death of the main process while others still live.
    fn remains(&mut self) {
        let now = Instant::now();
        if self.phase == Phase::Running {
            self.phase = Phase::Lingering;
            self.linger = Some(Linger { since: now, next: now, pause: LOOK.0, told: false });
        } else if let Some(linger) = &mut self.linger {
            (linger.next, linger.pause) = (linger.next.min(now + LOOK.0), LOOK.0);
        }
    }

    /// Copies new output, checks its size and all time limits, and changes the phase if one is
    /// exceeded.
    fn advance(&mut self, now: Instant) -> io::Result<()> {
        self.meter.look(now);
        if !self.logs.look(now)? {
            self.ended = self.ended.or(Some(Ended::Full));
            self.phase = Phase::Killing;
        }
        self.stand_back(now);
        self.weigh(now);
        match self.phase {
            Phase::Running | Phase::Lingering if self.deadline.is_some_and(|d| now >= d) => {
                let left = self.phase == Phase::Lingering;
                if let Some(writer) = left.then(|| self.writer()).flatten() {
                    self.logs.say(&format!("the time limit passed while {writer}"));
                }
                self.ended = Some(Ended::TimedOut);
                self.terminate(self.run.grace_ms);
            }
            Phase::Lingering => self.linger(now),
            Phase::Terminating(until) if now >= until => self.phase = Phase::Killing,
            _ => {}
        }
        Ok(())
    }

    /// Puts a task that lasts behind the programs of whoever sits at the machine: they come first at the processor and the disk, and the
    /// kernel ends the task before them and before the node if memory runs out.
    fn stand_back(&mut self, now: Instant) {
        self.nice.set(session_nice(self.run));
        if self.stands_back || now < self.meter.began() + LASTS {
            return;
        }
        self.stands_back = true;
        for pid in procs::family(std::process::id()) {
            for thread in procs::threads(pid) {
                let _ = getpriority_process(Some(thread))
                    .and_then(|nice| setpriority_process(Some(thread), nice + NICER));
                procs::lower_io(thread);
            }
            let _ = std::fs::write(format!("/proc/{pid}/oom_score_adj"), "500");
        }
    }

    /// Ends a task that has more memory than it may.
    fn weigh(&mut self, now: Instant) {
        if self.weigh.is_some_and(|at| now >= at) {
            self.weigh = Some(now + WEIGH);
            self.outgrown = self.outgrows();
            if self.outgrown.is_some() {
                (self.weigh, self.phase) = (None, Phase::Killing);
            }
        }
    }

    /// Returns the memory of the task if it has a limit, and that was not enough.
    fn outgrows(&self) -> Option<u64> {
        let may = self.run.memory;
        if self.limited.is_some() {
            return self.meter.out_of_memory().map(|_| may);
        }
        let much = may > 0 && procs::memory_of_children() > may;
        much.then(procs::own_memory_of_children).filter(|has| *has > may)
    }

    /// Returns a process that may still write to the logs or outputs of the task.
    fn writer(&self) -> Option<Writer> {
        let logs = [self.logs.out.target(), self.logs.err.target()];
        let outputs = self.run.outputs.as_deref().unwrap_or_default();
        KeptFiles::new(self.run.dir.path(), logs, outputs).writer()
    }

    /// Waits for all processes as long as one of them may still write. A process without open
    /// outputs may produce data for one that has some.
    fn linger(&mut self, now: Instant) {
        let Some(linger) = self.linger.as_ref().filter(|l| now >= l.next) else { return };
        let (waited, told) = (now.saturating_duration_since(linger.since), linger.told);
        let ended_well = self.end == Some(Status::Exited(0));
        let all = ended_well && self.run.outputs.is_some();
        let writer = if !all && waited >= LAST_WORDS { None } else { self.writer() };
        let Some(writer) = writer else {
            // In the user's directory any file may be a result, or the log of a server that never ends.
            if all
                && self.run.launch.is_in_place()
                && let Some(writer) = KeptFiles::any().writer()
            {
                self.logs.say(&format!(
                    "the program has ended, but {writer}: it is ended, too (add `wait` if that file matters)"
                ));
            }
            self.phase = Phase::Killing;
            return;
        };
        if waited >= TELL && !told {
            self.logs.say(&format!(
                "the program has ended, but {writer}: waiting for it (start a daemon with `>/dev/null 2>&1`)"
            ));
        }
        if let Some(linger) = &mut self.linger {
            linger.told |= waited >= TELL;
            linger.next = now + linger.pause;
            linger.pause = (linger.pause * 2).min(LOOK.1);
        }
    }

    fn stop(&mut self, grace: Option<u32>) {
        match self.phase {
            Phase::Running => {
                self.ended = Some(Ended::Stopped);
                self.terminate(grace.unwrap_or(self.run.grace_ms));
            }
            Phase::Terminating(until) => {
                let sooner = grace.map(|g| Instant::now() + Duration::from_millis(u64::from(g)));
                self.phase = Phase::Terminating(sooner.map_or(until, |s| s.min(until)));
            }
            Phase::Lingering => {
                self.ended = Some(Ended::Stopped);
                self.phase = Phase::Killing;
            }
            Phase::Killing => {}
        }
    }

    fn terminate(&mut self, grace_ms: u32) {
        if grace_ms == 0 {
            self.phase = Phase::Killing;
            return;
        }
        for signal in [Signal::TERM, Signal::CONT] {
            let _ = kill_process_group(self.main, signal);
            for p in procs::descendants(&procs::all(), std::process::id()) {
                if p.group != self.main.as_raw_pid() {
                    signal_to(p.pid, signal);
                }
            }
        }
        self.phase =
            Phase::Terminating(Instant::now() + Duration::from_millis(u64::from(grace_ms)));
    }

    /// Kills all children. Their own children then become ours, so each round ends with a death
    /// that starts the next one. Returns false if children are left and none can be killed.
    fn kill_round(&mut self) -> bool {
        if self.end.is_none() {
            let _ = kill_process_group(self.main, Signal::KILL);
        }
        let children = children();
        let mut killable = children.is_empty();
        for p in &children {
            let alive = signal_to(p.pid, Signal::KILL);
            killable |= alive || p.zombie;
            if alive && !p.zombie && p.pid != self.main.as_raw_pid() {
                self.killed = self.killed.saturating_add(1);
            }
        }
        killable
    }

    fn wait(&mut self) -> io::Result<()> {
        let now = Instant::now();
        let mut until = self.meter.next().map_or(self.logs.next, |at| at.min(self.logs.next));
        match self.phase {
            Phase::Running | Phase::Lingering => {
                let look = self.linger.as_ref().map(|l| l.next);
                until = [self.deadline, look].into_iter().flatten().fold(until, Instant::min);
            }
            Phase::Terminating(at) => until = until.min(at),
            Phase::Killing => until = now,
        }
        until = self.weigh.map_or(until, |at| until.min(at));
        if !self.stands_back {
            until = until.min(self.meter.began() + LASTS);
        }
        let all = [self.link.socket.as_fd(), self.deaths.as_fd()];
        let mut fds = Vec::from(all.map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN)));
        if now < self.logs.awake {
            until = until.min(self.logs.awake);
        } else {
            fds.extend(self.logs.pipes().map(|p| PollFd::from_borrowed_fd(p, PollFlags::IN)));
        }
        let timeout = Timespec::try_from(until.saturating_duration_since(now)).unwrap_or_default();
        match poll(&mut fds, Some(&timeout)) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(e) => return Err(e.into()),
        }
        let said = fds.first().is_some_and(|f| !f.revents().is_empty());
        drop(fds);
        if said { self.listen() } else { Ok(()) }
    }

    fn listen(&mut self) -> io::Result<()> {
        if !self.link.fill()? {
            self.node_gone = true;
            self.phase = Phase::Killing;
            return Ok(());
        }
        self.obey()
    }

    /// Handles the frames that have been received.
    fn obey(&mut self) -> io::Result<()> {
        while let Some(frame) = self.link.frames.next::<ToSpawner>()? {
            match frame {
                ToSpawner::Stop { serial, grace_ms } if serial == self.run.serial => {
                    self.stop(grace_ms)
                }
                ToSpawner::Stop { .. } => {}
                ToSpawner::Run(_) => return Err(io::Error::other("a second task while one runs")),
            }
        }
        Ok(())
    }

    /// Returns the reason for the end of the program, if it cannot know that itself.
    fn explain(&self) -> Option<String> {
        if let Some(has) = self.outgrown {
            let (has, may) = (size(has), size(self.run.memory));
            return Some(format!("the task took {has} of memory; its limit is {may} (--mem)"));
        }
        // A shell ends with 128 and the number of the signal that has ended its last program.
        let signal = match self.end.filter(|_| self.ended.is_none())? {
            Status::Exited(NOT_EXECUTABLE) if is_noexec(self.run.dir.path()) => {
                return Some(format!("files of tasks cannot be executed on this node: {NOEXEC}"));
            }
            Status::Signalled(signal) => signal,
            Status::Exited(code) => code - 128,
        };
        // The task has the limits of this process.
        let limit = |which| getrlimit(which).current;
        Some(match signal {
            libc::SIGKILL => {
                format!("{}; with -j, fewer tasks run at once", self.meter.out_of_memory()?)
            }
            libc::SIGXFSZ => format!(
                "files of tasks on this node can have only {} (ulimit -f)",
                size(limit(Resource::Fsize)?)
            ),
            libc::SIGXCPU => format!(
                "programs of tasks on this node get only {} s of a processor (ulimit -t)",
                limit(Resource::Cpu)?
            ),
            _ => return None,
        })
    }

    /// Returns the end of a task that has left a process which cannot be killed. One with output files fails, as the
    /// process may still write to them.
    fn outlived(&mut self) -> io::Result<FromSpawner> {
        let pid = children().iter().find(|p| !p.zombie).map_or(0, |p| p.pid);
        let name = procs::name(pid);
        let message = format!(
            "`{name}` (process {pid}) cannot be killed: it runs as another user, or hangs in the kernel"
        );
        let has_files = self.run.outputs.as_ref().is_some_and(|outputs| !outputs.is_empty());
        let mut result = "what it prints from now on is lost";
        if has_files && self.end == Some(Status::Exited(0)) {
            self.end = Some(Status::Exited(1));
            result = "the task fails, as its files may be incomplete: add `wait`";
        }
        let done = self.done(Some(format!("{message}; {result}")))?;
        Ok(FromSpawner::Done(Done { intact: false, is_spoiled: true, ..done }))
    }

    /// Returns the end of the task. `note` is a last line for its stderr.
    fn done(&mut self, note: Option<String>) -> io::Result<Done> {
        if self.stands_back {
            self.nice.forget();
        }
        // The system may have ended a part of the task since the last look, and a shell may have gone on without it.
        // Or the program had ended well, and what was ended still wrote its results.
        self.outgrown = self.outgrown.or_else(|| self.outgrows());
        if self.outgrown.is_some() {
            self.end = Some(Status::Signalled(libc::SIGKILL));
        }
        if !self.logs.finish()? {
            self.ended = Some(Ended::Full);
        }
        self.explain().into_iter().chain(note).for_each(|line| self.logs.say(&line));
        let (out, err) = (self.logs.out.size()?, self.logs.err.size()?);
        Ok(Done {
            serial: self.run.serial,
            status: self.end.unwrap_or(Status::Signalled(libc::SIGKILL)),
            ended: self.ended,
            used: self.meter.total(),
            killed: self.killed,
            stdout: out.written,
            stderr: err.written,
            intact: out.intact && err.intact,
            is_spoiled: false,
        })
    }
}

fn children() -> Vec<Proc> {
    let me = std::process::id();
    procs::all()
        .into_iter()
        .filter(|p| u32::try_from(p.parent).is_ok_and(|parent| parent == me))
        .collect()
}

/// Returns true if the signal could be sent. Children keep their ids until they are reaped.
fn signal_to(pid: i32, signal: Signal) -> bool {
    Pid::from_raw(pid).is_some_and(|pid| kill_process(pid, signal).is_ok())
}

enum Reaped {
    Child(i32, Status, libc::rusage),
    NoneYet,
    NoChildren,
}

fn wait4() -> io::Result<Reaped> {
    let mut status = 0;
    // SAFETY: all zeros are a valid value of this plain C struct.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: both pointers are to live local variables of the right types.
    let pid = unsafe { libc::wait4(-1, &mut status, libc::WNOHANG, &mut usage) };
    if pid > 0 {
        let status = if libc::WIFSIGNALED(status) {
            Status::Signalled(libc::WTERMSIG(status))
        } else {
            Status::Exited(libc::WEXITSTATUS(status))
        };
        return Ok(Reaped::Child(pid, status, usage));
    }
    if pid == 0 {
        return Ok(Reaped::NoneYet);
    }
    let e = io::Error::last_os_error();
    match e.raw_os_error() {
        Some(libc::ECHILD) => Ok(Reaped::NoChildren),
        Some(libc::EINTR) => Ok(Reaped::NoneYet),
        _ => Err(e),
    }
}
