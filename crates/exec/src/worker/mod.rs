//! Workers: programs that start once per slot and then get one task after another.
//! `docs/workers.md` describes the protocol.

mod frames;
mod meter;
mod next;
mod output;
mod process;
mod python;
mod running;

use std::collections::VecDeque;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use filch_types::manifest::{InFile, Launch, Program};
use filch_types::template::Template;
use filch_types::{
    BlobId, Cause, Content, JobId, Mode, Outcome, Output, Resources, TaskOutput, items,
};

use crate::ExecConfig;
use crate::collect::{Collector, Take};
use crate::command::{env, room};
use crate::executor::{Attempt, Executor, Fault, Runner, SlotInfo, Verdict};
use crate::executor_pool::clip;
use crate::host::Host;
use crate::output_capture::{CapturedOutput, unread};
use crate::outputs;
use crate::spawner::proto::{Input, Raw, Run};
use crate::stage_inputs;
use crate::stop::Stop;
use crate::task::Paths;
use frames::{Answer, TaskFrame};
pub(crate) use process::FAREWELL;
use process::{Home, Process};
use running::{Reply, Worker};

/// Directory of a worker in that of its slot.
pub(crate) const HOME: &str = "worker";
/// Directory for files that can differ between jobs of the same worker.
const CALL: &str = "call/";
/// Environment variables of a task that a worker does not have, because they differ between tasks.
const OF_TASK: [&str; 4] = ["FILCH_JOB", "FILCH_TASK", "FILCH_INDEX", "FILCH_ATTEMPT"];
/// Line for a task whose output may lack something.
const EMPTIED: &str = "filch: in a worker, `> /dev/stdout` and `> /dev/stderr` erase what was printed before, maybe by another task: write `>>`\n";
/// Line for a task whose worker was still starting.
const NO_GREETING: &str = "filch: the worker has not greeted, though its start has had a minute more than the time limit: give a longer --timeout\n";

pub(crate) struct WorkerExecutor {
    /// Versions of Python that this node has.
    pythons: Vec<String>,
}

impl WorkerExecutor {
    pub(crate) fn new(config: &ExecConfig) -> Self {
        Self { pythons: python::versions(&config.path).into_iter().collect() }
    }
}

impl Executor for WorkerExecutor {
    fn capabilities(&self) -> Vec<String> {
        // Every node that runs commands also runs workers.
        self.pythons.clone()
    }
    fn takes(&self, program: &Program) -> bool {
        matches!(program, Program::Worker { .. })
    }
    fn runner(&self, slot: &SlotInfo) -> Box<dyn Runner> {
        Box::new(WorkerRunner {
            info: slot.clone(),
            serial: 0,
            shortages: 0,
            worker: None,
            served: VecDeque::new(),
        })
    }
}

/// Number of commands that take turns in a slot without a new worker each time.
const SERVED: usize = 64;

/// Properties that two jobs must have in common to share a worker.
#[derive(PartialEq, Eq)]
struct WorkerKind {
    argv: Vec<String>,
    env: Vec<(String, Template)>,
    launch: Launch,
    resources: Resources,
    gpus: Vec<u16>,
    files: Vec<(String, BlobId, Mode)>,
}

impl WorkerKind {
    fn of(attempt: &Attempt<'_>, argv: &[String]) -> Self {
        let step = attempt.task.step;
        let own = step.inputs.iter().filter(|f| !f.path.starts_with(CALL));
        Self {
            argv: argv.to_vec(),
            env: step.env.clone(),
            // Each job of a command has its own mark.
            launch: Launch { shared_by: None, ..step.launch.clone() },
            resources: step.resources.clone(),
            gpus: attempt.gpus.to_vec(),
            files: own.map(|f| (f.path.clone(), f.blob, f.mode)).collect(),
        }
    }
}

struct WorkerRunner {
    info: SlotInfo,
    serial: u64,
    /// Number of times that the disk was found full before the present attempt.
    shortages: u64,
    worker: Option<Worker>,
    /// First jobs of the last commands for which a worker has answered in place. The present one has started after these did.
    served: VecDeque<JobId>,
}

impl Drop for WorkerRunner {
    /// Removes the worker's copies of inputs and data, which may be of a job that is deleted.
    fn drop(&mut self) {
        self.worker = None;
        let _ = crate::dirs::remove_tree(&self.info.dir.join(HOME));
    }
}

impl Runner for WorkerRunner {
    fn run(&mut self, attempt: &mut Attempt<'_>) -> Verdict {
        self.shortages = filch_disk::shortages();
        let verdict = self.attempt(attempt);
        attempt.control.slot.set_interrupt(None);
        let well = matches!(verdict, Ok(_) | Err(Stop::Unusable(_) | Stop::Later(_)));
        let is_stopped = attempt.control.slot.is_stopped();
        let fills_disk = !matches!(verdict, Ok(Outcome::Success(_))) && attempt.workspace.is_full();
        let left_by_quota = fills_disk.then(|| attempt.workspace.left_by_quota()).flatten();
        // A task that was stopped just after its end may have taken the worker with it.
        if !well || is_stopped || fills_disk {
            if self.recall() {
                attempt.workspace.clean();
            }
            self.worker = None;
        }
        // What the worker has printed or left would stay until the next one starts, and none does on a full disk.
        let is_fault = !is_stopped && matches!(&verdict, Err(Stop::Fault(_)));
        if fills_disk || is_fault {
            let _ = crate::dirs::remove_tree(&self.info.dir.join(HOME));
        }
        if left_by_quota.is_some() || is_fault && self.shortages != filch_disk::shortages() {
            attempt.workspace.remove();
            self.info.host.lacked_room(left_by_quota);
        }
        attempt.workspace.clean();
        self.worker.iter_mut().for_each(Worker::rest);
        let program = &attempt.task.step.program;
        verdict.map_or_else(|stop| stop.verdict(program), Verdict::Done)
    }
    fn recall(&mut self) -> bool {
        let Some(worker) = self.worker.take_if(|w| w.begun.is_some() || w.ahead.is_some()) else {
            return false;
        };
        worker.process.interrupt().stop(Some(0));
        true
    }
    fn rest(&self, _: Duration) -> Duration {
        self.info.config.worker_rest
    }
}

impl WorkerRunner {
    fn attempt(&mut self, attempt: &mut Attempt<'_>) -> Result<Outcome, Stop> {
        let Program::Worker { argv, args } = &attempt.task.step.program else {
            return Err(Fault::once("not a worker").into());
        };
        let begun = self.worker.as_ref().and_then(|w| w.begun);
        let mut sent = begun == Some(attempt.control.launch);
        loop {
            let (paths, frame) = if sent {
                (Paths::default(), Vec::new())
            } else {
                self.prepare(attempt, argv, args)?
            };
            let Some(worker) = &mut self.worker else {
                return Err(Fault::once("no worker").into());
            };
            if !attempt.control.slot.set_interrupt(Some(worker.process.interrupt())) {
                return Err(Fault::passing("stopped").into());
            }
            attempt.control.slot.set_live(Some(worker.process.live()));
            let reply = worker.ask(&frame, attempt, &self.info)?;
            *attempt.used = worker.used;
            match reply {
                Reply::Answer(answer, value) => {
                    if worker.key.launch.is_in_place() && !self.served.contains(&attempt.first) {
                        self.served.truncate(SERVED);
                        self.served.push_front(attempt.first);
                    }
                    return self.conclude(attempt, &paths, answer, value);
                }
                Reply::Broken(cause) => return self.broken(cause, attempt),
                // Another worker gets the task.
                Reply::Unread => sent = false,
            }
        }
    }

    /// Makes everything ready for a task: its files and a worker. Returns the frame for the worker.
    fn prepare(
        &mut self,
        attempt: &mut Attempt<'_>,
        argv: &[String],
        args: &[Template],
    ) -> Result<(Paths, Vec<u8>), Stop> {
        let step = attempt.task.step;
        let no_dir = |e| Fault::lasting(format!("cannot make a task's directory: {e}"));
        let dir = attempt.workspace.work().map_err(no_dir)?.to_owned();
        let paths = attempt.task.paths()?;
        stage_inputs::stage_own(
            &attempt.task,
            &paths,
            (&dir, &mut attempt.workspace.inputs),
            &*self.info.host,
        )?;
        attempt.workspace.note(step.outputs.iter().any(Output::is_changes)).map_err(no_dir)?;
        let args = attempt.task.expand(args, &absolute(&paths, step.inputs.len(), &dir))?;
        let data = attempt.task.inputs().find(|file| file.path == items::DATA);
        let data = data.map(|file| long_data(file, &dir, &*self.info.host)).transpose()?;
        self.ready(attempt, argv)?;
        let Some(worker) = &mut self.worker else { return Err(Fault::once("no worker").into()) };
        let call = worker.call(step, &self.info)?;
        let frame = TaskFrame {
            task: attempt.task.index,
            attempt: attempt.attempt,
            job: attempt.job.to_string(),
            args: &args,
            dir: &dir.to_string_lossy(),
            call: call.as_deref().and_then(Path::to_str),
            file: data.as_deref().and_then(Path::to_str),
            len: attempt.task.data().len(),
        };
        let frame = frame
            .encode(attempt.task.data())
            .map_err(|e| Fault::once(format!("cannot write a task down: {e}")))?;
        Ok((paths, frame))
    }

    /// Makes sure that a worker can take the task: the running one if it is suitable, otherwise a
    /// new one.
    fn ready(&mut self, attempt: &Attempt<'_>, argv: &[String]) -> Result<(), Stop> {
        let key = WorkerKind::of(attempt, argv);
        // Somebody may have changed the script, or replaced the directory, before this command.
        let is_new = key.launch.is_in_place() && !self.served.contains(&attempt.first);
        if let Some(worker) = &mut self.worker
            && worker.resume()
            && !is_new
            && worker.key == key
            && !worker.has_grown(self.info.config.worker_growth)
            && !worker.process.was_lowered()
            && !worker.process.is_gone()
        {
            return Ok(());
        }
        // The old worker must end first, because both may need the same memory.
        self.worker = None;
        let held = self.info.scarce.take(&key.resources, &key.gpus);
        let lasting = |e| Fault::lasting(format!("cannot make a worker's directory: {e}"));
        attempt.workspace.remove_strays();
        let home = Home::make(&self.info.dir).map_err(lasting)?;
        for file in attempt.task.step.inputs.iter().filter(|f| !f.path.starts_with(CALL)) {
            put(file, &file.path, &home.work, &self.info)?;
        }
        let mut env =
            env::build(&self.info.config, attempt, &Paths::default(), &home.work, &home.temp)?;
        OF_TASK.iter().for_each(|name| env.remove(name));
        if !attempt.gpus.is_empty() {
            let names = [self.info.config.gpus.variables, &[env::GPU_ORDER]].concat();
            env.set("FILCH_GIVEN", names.join(" "));
        }
        env.set("FILCH_ANSWERS", &home.answers);
        env.set("FILCH_CACHE", self.info.config.work_dir.with_file_name("cache"));
        env.set("FILCH_SOCKET", &self.info.config.socket);
        self.serial += 1;
        let run = Run {
            serial: self.serial,
            dir: Raw::new(""),
            stdin: Input::Empty,
            stdout: Raw::new(""),
            stderr: Raw::new(""),
            has_same_logs: false,
            argv: argv.to_vec(),
            env,
            workdir: attempt.task.workdir(&Paths::default())?,
            launch: attempt.task.step.launch.clone(),
            outputs: None,
            timeout_ms: None,
            memory: attempt.task.step.resources.memory,
            grace_ms: attempt.task.step.limits.grace_ms,
        };
        let process = Process::start(&self.info, home, run)?;
        self.worker = Some(Worker::new(key, process, held));
        Ok(())
    }

    /// Returns a fault for an attempt that has failed, if the disk is full; or if it was so meanwhile, and the worker has `said` that.
    /// Its words alone may be about another disk. Without them, the failure may be the task's own, and so counts from the second attempt on.
    fn check_room(&self, attempt: &Attempt<'_>, said: &[u8]) -> Result<(), Fault> {
        if attempt.task.step.launch.is_in_place() {
            return Ok(());
        }
        let (said, is_full) = (room::lacked(said), attempt.workspace.is_full());
        if is_full {
            filch_disk::note_shortage();
        } else if said.is_none() || self.shortages == filch_disk::shortages() {
            return Ok(());
        }
        match said {
            Some(said) => Err(Fault::once(format!("the disk was full while the task ran: {said}"))),
            None if attempt.attempt > 1 => Ok(()),
            None => Err(Fault::once("the task has failed while the disk was full")),
        }
    }

    /// Returns the result of a task that the worker answered.
    fn conclude(
        &mut self,
        attempt: &Attempt<'_>,
        paths: &Paths,
        answer: Answer,
        value: Vec<u8>,
    ) -> Result<Outcome, Stop> {
        if !answer.ok && !answer.later {
            self.check_room(attempt, answer.error.as_deref().unwrap_or_default().as_bytes())?;
        }
        let mut output = self.output("")?;
        if answer.later {
            let why = answer.error.as_deref().map_or("its worker says that it must wait", clip);
            return Err(Stop::Later(why.to_owned()));
        }
        output.value = match &answer.file {
            None => CapturedOutput::Bytes(value).keep(&*self.info.host, &output)?.kept,
            Some(name) => {
                let take = if paths.outputs.is_empty() { Take::Move } else { Take::Copy };
                let from = Collector::of(attempt, &*self.info.host, &TaskOutput::default());
                match from.map(|mut from| from.file(name, name, take)).transpose()?.flatten() {
                    Some(file) => file.content,
                    None => return Ok(Outcome::Failed(Cause::OutputMissing(name.clone()), output)),
                }
            }
        };
        if !answer.ok {
            let why = answer.error.unwrap_or_else(|| "the worker says that it failed".to_owned());
            return Ok(Outcome::Failed(Cause::Function(clip(&why).to_owned()), output));
        }
        let host = &*self.info.host;
        Ok(outputs::conclude(attempt, paths, host, output)?)
    }

    /// Returns the result of a task during which the worker ended, with the output until then.
    fn broken(&mut self, cause: Cause, attempt: &Attempt<'_>) -> Result<Outcome, Stop> {
        let had_no_task = self.worker.as_ref().is_some_and(|worker| !worker.greeted);
        let note = if had_no_task && cause == Cause::TimedOut { NO_GREETING } else { "" };
        let output = self.output(note)?;
        self.worker = None;
        if let Content::Inline(said) = &output.stderr.kept
            && cause != Cause::TimedOut
        {
            self.check_room(attempt, said)?;
        }
        // Only what has not started in place is tried on another node.
        if let (Cause::Exit(126 | 127), Content::Inline(said)) = (&cause, &output.stderr.kept)
            && had_no_task
            && attempt.task.step.launch.is_in_place()
        {
            let why = format!("the worker did not start: {}", String::from_utf8_lossy(said).trim());
            return Err(Stop::Failed(cause, Some(why)));
        }
        Ok(Outcome::Failed(cause, output))
    }

    /// Returns what the task wrote to stdout and stderr, with a `note` behind it.
    fn output(&mut self, note: &str) -> Result<TaskOutput, Fault> {
        let mut output = TaskOutput::default();
        let Some(worker) = &mut self.worker else { return Ok(output) };
        let host = &*self.info.host;
        let (stdout, lost_out) = worker.process.stdout.take().map_err(unread)?;
        output.stdout = stdout.keep(host, &output)?;
        let (mut stderr, lost_err) = worker.process.stderr.take().map_err(unread)?;
        if let CapturedOutput::Bytes(text) = &mut stderr {
            let emptied = if lost_out || lost_err { EMPTIED } else { "" };
            text.extend(emptied.bytes().chain(note.bytes()));
        }
        output.stderr = stderr.keep(host, &output)?;
        Ok(output)
    }
}

/// Puts one input file below `dir`.
fn put(file: &InFile, path: &str, dir: &Path, info: &SlotInfo) -> Result<(), Stop> {
    let to = dir.join(filch_types::text::to_path(path));
    let parent = to.parent().unwrap_or(dir);
    fs::create_dir_all(parent)
        .map_err(|e| Fault::once(format!("cannot make a directory for a worker: {e}")))?;
    stage_inputs::put(file, &to, &*info.host)
}

/// Returns the path of a file with a task's long data: the node's own if there is one, so that it need
/// not be copied.
fn long_data(file: &InFile, dir: &Path, host: &dyn Host) -> Result<PathBuf, Stop> {
    if let Some(path) = host.path(file.blob)? {
        return Ok(path);
    }
    let path = dir.join(items::DATA);
    stage_inputs::put(file, &path, host)?;
    Ok(path)
}

/// Returns the paths for a worker. Its working directory is not that of the task, so paths of the
/// task's own files begin with `dir`.
fn absolute(paths: &Paths, shared: usize, dir: &Path) -> Paths {
    let below = |p: &String| dir.join(p).to_string_lossy().into_owned();
    let inputs = paths.inputs.iter().enumerate();
    Paths {
        inputs: inputs.map(|(n, p)| if n < shared { p.clone() } else { below(p) }).collect(),
        outputs: paths.outputs.iter().map(below).collect(),
    }
}
