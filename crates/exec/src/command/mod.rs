//! Command tasks: programs of the host, started by the slot's spawner.

pub(crate) mod env;
pub(crate) mod link;
mod logs;
mod pipe;
pub(crate) mod room;

use std::io::Write;

use filch_types::manifest::{Program, Stdin, TaskLimits, Timeout};
use filch_types::{Cause, JobId, Outcome, Output, TaskOutput, text};

use crate::dirs::mend;
use crate::executor::{Attempt, Executor, Fault, Runner, SlotInfo, Verdict};
use crate::output_capture::{CapturedOutput, unread};
use crate::outputs;
use crate::spawner::proto::{Done, Ended, FromSpawner, Input, Run, Status};
use crate::stage_inputs;
use crate::stop::Stop;
use crate::task::{Paths, Unusable};
use link::{Link, LinkError};
use logs::Logs;
use rustix::fs::OFlags;
use rustix::process::{Resource, getrlimit};

/// Maximum time between SIGTERM and SIGKILL that a task may ask for.
const MAX_GRACE_MS: u32 = 600_000;

/// Number of results of a job with examples of lost changes, in each slot.
const EXAMPLES: u8 = 4;

/// Name of the file that a task reads from standard input, in the directory of its slot.
const STDIN: &str = "stdin";

pub(crate) struct CommandExecutor;

impl Executor for CommandExecutor {
    fn capabilities(&self) -> Vec<String> {
        vec!["command".to_owned()]
    }
    fn takes(&self, program: &Program) -> bool {
        matches!(program, Program::Command { .. } | Program::Shell { .. })
    }
    fn runner(&self, slot: &SlotInfo) -> Box<dyn Runner> {
        Box::new(CommandRunner {
            info: slot.clone(),
            link: None,
            logs: None,
            serial: 0,
            told: None,
            shortages: 0,
        })
    }
}

struct CommandRunner {
    info: SlotInfo,
    link: Option<Link>,
    logs: Option<Logs>,
    serial: u64,
    /// The last job whose tasks changed files that nobody asked for, and how often that was told.
    told: Option<(JobId, u8)>,
    /// Number of times that a disk was full before the task began ([`filch_disk::shortages`]).
    shortages: u64,
}

impl Runner for CommandRunner {
    fn run(&mut self, attempt: &mut Attempt<'_>) -> Verdict {
        let verdict = self.attempt(attempt);
        let is_fault = matches!(verdict, Err(_) | Ok(Outcome::Failed(Cause::Fault(_), _)));
        if is_fault && self.shortages != filch_disk::shortages() {
            let left_by_quota = attempt.workspace.left_by_quota();
            // The node has to see the room that the attempt had.
            attempt.workspace.remove();
            self.info.host.lacked_room(left_by_quota);
        }
        attempt.workspace.clean();
        if attempt.task.stdin().is_some() {
            let _ = std::fs::remove_file(self.info.dir.join(STDIN));
        }
        let program = &attempt.task.step.program;
        verdict.map_or_else(|stop| stop.verdict(program), Verdict::Done)
    }
}

impl CommandRunner {
    fn attempt(&mut self, attempt: &mut Attempt<'_>) -> Result<Outcome, Stop> {
        self.shortages = filch_disk::shortages();
        let paths = attempt.task.paths()?;
        let _held = self.info.scarce.take(&attempt.task.step.resources, attempt.gpus);
        let run = self.prepare(attempt, &paths)?;
        let done = match self.execute(attempt, run)? {
            FromSpawner::Done(done) => done,
            FromSpawner::NotRun { code, message, .. } => {
                return Err(Stop::Failed(Cause::Exit(code), Some(message)));
            }
            FromSpawner::Fault { message, .. } => {
                // An earlier task may have made them read-only.
                self.logs = None;
                return Err(Fault::lasting(message).into());
            }
        };
        *attempt.used = done.used;
        let mut outcome = self.conclude(attempt, &paths, &done);
        if let (Ok(Outcome::Success(output) | Outcome::Failed(_, output)), true) =
            (&mut outcome, self.loses_changes(attempt))
        {
            output.unclaimed = attempt.workspace.examples();
            // The directory to run in is made for the task.
            let inside = attempt.task.workdir(&paths).ok().flatten().unwrap_or_default() + "/";
            output
                .unclaimed
                .retain(|one| !(one.path.ends_with('/') && inside.starts_with(&one.path)));
            if !output.unclaimed.is_empty() {
                let times = self.told.filter(|(job, _)| *job == attempt.job).map_or(0, |(_, n)| n);
                self.told = Some((attempt.job, times + 1));
            }
        }
        self.reset_logs(&done);
        if done.is_spoiled {
            self.link = None;
            attempt.workspace.remove();
        }
        outcome.map_err(|fault| Stop::after_start(fault, attempt.task.step))
    }

    /// Prepares directory, inputs and the request to the spawner.
    fn prepare(&mut self, attempt: &mut Attempt<'_>, paths: &Paths) -> Result<Run, Stop> {
        let step = attempt.task.step;
        let (argv, values) = attempt.task.start(paths)?;
        if argv.iter().chain(values.iter().map(|(_, value)| value)).any(|a| a.contains('\0')) {
            return Err(Unusable::Program("an argument contains a NUL byte".to_owned()).into());
        }
        let no_dir = |e| Fault::lasting(format!("cannot make a task's directory: {e}"));
        mend(&self.info.dir).map_err(no_dir)?;
        attempt.workspace.turn_to(attempt.job);
        let temp = attempt.workspace.temp().map_err(no_dir)?.to_owned();
        let needed = |name: &str| stage_inputs::makes(&attempt.task, paths, name);
        let dir = attempt.workspace.work_with(&needed).map_err(no_dir)?.to_owned();
        stage_inputs::stage(
            &attempt.task,
            paths,
            (&dir, &mut attempt.workspace.inputs),
            &*self.info.host,
        )?;
        let watched = self.loses_changes(attempt) && attempt.task.inputs().next().is_some();
        let changes = step.outputs.iter().any(Output::is_changes);
        attempt.workspace.note(watched || changes).map_err(no_dir)?;
        let mut env = env::build(&self.info.config, attempt, paths, &dir, &temp)?;
        values.iter().for_each(|(name, value)| env.set(name, &*text::to_path(value)));
        if self.logs.is_none() {
            let no_logs =
                |e| Fault::lasting(format!("cannot make the files for a task's output: {e}"));
            self.logs = Some(Logs::create(&self.info.dir).map_err(no_logs)?);
        }
        let Some(logs) = &self.logs else {
            return Err(Fault::lasting("no files for a task's output").into());
        };
        let live = logs.live();
        let TaskLimits { timeout, grace_ms, .. } = step.limits;
        self.serial += 1;
        Ok(Run {
            serial: self.serial,
            dir: dir.as_path().into(),
            stdout: (&*live.stdout.path).into(),
            stderr: (&*live.stderr.path).into(),
            has_same_logs: logs.were_given,
            stdin: self.stdin(attempt, step.launch.stdin)?,
            argv,
            env,
            workdir: attempt.task.workdir(paths)?,
            launch: step.launch.clone(),
            outputs: Some(paths.outputs.clone()),
            timeout_ms: match timeout {
                Some(Timeout::Ms(ms)) => Some(ms),
                _ => None,
            },
            memory: step.resources.memory,
            grace_ms: grace_ms.min(MAX_GRACE_MS),
        })
    }

    /// Returns what the program reads from standard input: a copy beside the task's directory. By `/dev/stdin`, it
    /// could write to the file of the node.
    fn stdin(&self, attempt: &Attempt<'_>, stdin: Stdin) -> Result<Input, Stop> {
        let file = match (stdin, attempt.task.stdin()) {
            (Stdin::Empty, _) => return Ok(Input::Empty),
            (Stdin::Unreadable, _) => return Ok(Input::Unreadable),
            (Stdin::Input, None) => {
                return Err(Unusable::Program("it has no input for stdin".to_owned()).into());
            }
            (Stdin::Input, Some(file)) => file,
        };
        let path = self.info.dir.join(STDIN);
        let _ = std::fs::remove_file(&path);
        self.info.host.place(file, &path)?;
        Ok(Input::File(path.as_path().into()))
    }

    /// Lets the spawner run the task. If the spawner dies, this attempt fails and the task's
    /// processes are killed.
    fn execute(&mut self, attempt: &Attempt<'_>, run: Run) -> Result<FromSpawner, Stop> {
        let link = match &mut self.link {
            Some(link) => link,
            none => {
                let started = Link::start(&self.info.config, &self.info.dir);
                none.insert(
                    started
                        .map_err(|e| Fault::lasting(format!("cannot start the spawner: {e}")))?,
                )
            }
        };
        if let Some(logs) = &self.logs {
            attempt.control.slot.set_live(Some(logs.live()));
        }
        if !attempt.control.slot.set_interrupt(Some(link.interrupt(run.serial))) {
            attempt.control.slot.set_interrupt(None);
            return Err(Fault::passing("stopped").into());
        }
        let reply = link.run(run);
        self.logs.iter_mut().for_each(|logs| logs.were_given |= reply.is_ok());
        attempt.control.slot.set_interrupt(None);
        attempt.control.slot.keep_output();
        // From here on the output may be moved elsewhere.
        attempt.control.slot.set_live(None);
        if let Err(LinkError::Dead(_)) = reply {
            (self.link, self.logs) = (None, None);
        }
        Ok(reply?)
    }

    fn conclude(
        &self,
        attempt: &Attempt<'_>,
        paths: &Paths,
        done: &Done,
    ) -> Result<Outcome, Fault> {
        tracing::debug!(
            job = ?attempt.job,
            task = attempt.task.index,
            attempt = attempt.attempt,
            status = ?done.status,
            used = ?done.used,
            killed = done.killed,
            "task ended"
        );
        if done.ended == Some(Ended::Full) {
            // The output is not kept, because its space is needed.
            let printed = [done.stdout.bytes, done.stderr.bytes];
            let of_tasks =
                self.info.config.limits.iter().find(|(which, _)| *which == Resource::Fsize);
            let limit =
                of_tasks.map_or_else(|| getrlimit(Resource::Fsize), |(_, limit)| *limit).current;
            let is_limited = limit.is_some_and(|limit| printed.iter().any(|bytes| *bytes >= limit));
            let why = match printed.iter().sum::<u64>() / 1_000_000 {
                _ if is_limited => {
                    format!(
                        "the task printed {}, and files of this node can have no more (ulimit -f)",
                        filch_disk::Size(printed.iter().sum())
                    )
                }
                0 => "the disk is full: no room for what the task printed".to_owned(),
                mb => format!("the disk is full: the task had printed {mb} MB when it was ended"),
            };
            if !is_limited {
                filch_disk::note_shortage();
            }
            return Err(Fault::once(why));
        }
        let cause = match (done.ended, done.status) {
            (Some(Ended::TimedOut), _) => Some(Cause::TimedOut),
            (Some(Ended::Stopped), _) if attempt.control.slot.is_overdue() => Some(Cause::TimedOut),
            (Some(Ended::Stopped | Ended::Full), _) => return Err(Fault::passing("stopped")),
            (None, Status::Exited(0)) if self.lacks_program(attempt, paths, done) => {
                Some(Cause::Exit(127))
            }
            (None, Status::Exited(0)) => None,
            (None, Status::Exited(code)) => Some(Cause::Exit(code)),
            (None, Status::Signalled(signal)) => Some(Cause::Signal(signal)),
        };
        let said = self.lacked_room(attempt, done);
        let matters = cause.is_some() || said.is_some() || !attempt.task.step.outputs.is_empty();
        // The probe is a write, which a task that has succeeded on a disk with room does not pay for.
        let may_be_full = cause.is_some() || said.is_some() || !attempt.workspace.reports_room();
        let full = may_be_full && attempt.workspace.is_full();
        if full {
            // Others learn of it, because this task's directory is removed now and leaves room.
            filch_disk::note_shortage();
        }
        if matters && self.shortages != filch_disk::shortages() {
            let why = "the disk was full while the task ran, so its files may be incomplete";
            return Err(if full { Fault::lasting(why) } else { Fault::once(why) });
        }
        if cause.is_some()
            && !attempt.task.step.launch.is_in_place()
            && let Some(said) = said
        {
            return Err(Fault::once(format!("a disk was full while the task ran: {said}")));
        }
        // Only what counts is stored.
        let (host, printed) = (&*self.info.host, |note: &str| self.output(done, note));
        if let Some(cause) = cause {
            let output = outputs::of_failure(attempt, host, printed)?;
            return Ok(Outcome::Failed(cause, output));
        }
        outputs::conclude(attempt, paths, host, printed("")?)
    }

    /// Returns true if a program in a pipe of the task is missing on this node.
    fn lacks_program(&self, attempt: &Attempt<'_>, paths: &Paths, done: &Done) -> bool {
        let Some(logs) = self.logs.as_ref().filter(|_| done.stderr.bytes > 0) else { return false };
        let step = &attempt.task.step;
        let fill = |text: &_| attempt.task.text(text, paths).unwrap_or_default();
        pipe::is_in(&step.program)
            && logs.err.begin(done.stderr).is_ok_and(|text| pipe::lacks_program(step, &fill, &text))
    }

    /// Returns what the task says of a disk that was full, if it does.
    fn lacked_room(&self, attempt: &Attempt<'_>, done: &Done) -> Option<String> {
        let logs = self.logs.as_ref().filter(|_| done.stderr.bytes > 0)?;
        let said = room::lacked(&logs.err.end(done.stderr).ok()?)?;
        (!room::is_elsewhere(&said, attempt.attempt, done.used.written, attempt.workspace.free()))
            .then_some(said)
    }

    /// Returns true if nobody asked for what the task changes, and that has to be told.
    fn loses_changes(&self, attempt: &Attempt<'_>) -> bool {
        let told = self.told.is_some_and(|(job, n)| job == attempt.job && n >= EXAMPLES);
        attempt.task.step.outputs.is_empty() && !told
    }

    fn output(&self, done: &Done, note: &str) -> Result<TaskOutput, Fault> {
        let mut output = TaskOutput::default();
        if done.stdout.bytes == 0 && done.stderr.bytes == 0 && note.is_empty() {
            return Ok(output);
        }
        let Some(logs) = &self.logs else { return Ok(output) };
        let host = &*self.info.host;
        output.stdout = logs.out.take(done.stdout).map_err(unread)?.keep(host, &output)?;
        let mut stderr = logs.err.take(done.stderr).map_err(unread)?;
        match &mut stderr {
            _ if note.is_empty() => {}
            CapturedOutput::Bytes(text) => text.extend_from_slice(note.as_bytes()),
            CapturedOutput::File(path) => {
                let file = crate::dirs::open_regular(path, OFlags::WRONLY | OFlags::APPEND);
                file.and_then(|mut file| file.write_all(note.as_bytes())).map_err(unread)?;
            }
        }
        output.stderr = stderr.keep(host, &output)?;
        Ok(output)
    }

    /// Drops the log files if the next task cannot use them.
    fn reset_logs(&mut self, done: &Done) {
        let ready = self.logs.as_mut().is_some_and(|l| l.reusable(done.stdout, done.stderr));
        if !ready || !done.intact {
            self.logs = None;
        }
    }
}
