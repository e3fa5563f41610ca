//! Follows a job: results go to stdout as they come, progress to stderr.

mod advice;
pub(crate) mod capabilities;
mod ending;
mod faults;
mod group_failures;
pub(crate) mod hangup;
mod job_order;
mod joblog;
mod keep;
mod print;
mod progress;
mod rate;
mod running;
mod tag;

use std::pin::Pin;
use std::time::Duration;

use filch_api::{Counts, Data, Delivery, JobState, SubmitLine, TaskResult};
use filch_client::{ClientError, Follow, Update, Updates, Values};
use filch_types::JobId;
use filch_types::ranges::RangeSet;
use filch_types::template::{Form, Part, Template};
use tokio::time::{Instant, sleep_until};

use crate::context::Context;
use crate::error::Error;
use crate::render::words;
use crate::submit::{Pending, explain_missing_job};

pub(crate) use advice::Advice;
use ending::exit;
pub(crate) use ending::{
    HALTED, code, halted, not_written, outcome, still_missing, undelivered, unwritten,
};
pub(crate) use faults::Faults;
pub(crate) use job_order::{Turn, Turns};
pub(crate) use joblog::{Joblog, Logged, Unshown};
pub(crate) use keep::{Keep, ResultsDir, Written};
pub(crate) use print::{INSTALL, Printer, behind};
pub(crate) use progress::Progress;
use running::Shown;
pub(crate) use running::{Flow, Running};
pub(crate) use tag::Tagger;

#[derive(Debug, Default)]
pub(crate) struct Options {
    /// Value of `-k`.
    pub(crate) keep_order: bool,
    /// Text in front of each line of output.
    pub(crate) tag: Option<Template>,
    /// The way in which output appears while tasks run. Without it, it appears when they end.
    pub(crate) flow: Option<Flow>,
    /// Value of `--timeout`.
    pub(crate) timeout: Option<Duration>,
    /// True for a further job of the same command.
    pub(crate) continued: bool,
    /// Tasks whose results are known and left out.
    pub(crate) known: RangeSet,
    /// True if only the output of tasks is printed, and no values that are for the program that called them.
    pub(crate) of_program: bool,
    /// Place among the jobs of the command that are followed at the same time.
    pub(crate) turn: Turn,
    /// Places where results are kept.
    pub(crate) keep: Keep,
}

/// Returns the text of `--tag`: the values of the task.
pub(crate) fn whole() -> Template {
    Template(vec![Part::Value { source: None, form: Form::Whole }])
}

/// Next event for the command.
enum Event {
    Output(Shown),
    Update(Option<Box<Update>>),
    Submit(Result<SubmitLine, ClientError>),
    /// A signal has ended the command, with this exit code.
    Left(u8),
    /// `--timeout` has passed.
    Late,
    /// Time to check why no task has started.
    Look,
    /// Time to report which tasks failed.
    Tell,
    /// Nobody reads the results any more.
    Unread,
}

/// Waits for something, or for ever if there is nothing to wait for.
async fn if_any<F: Future>(wait: Option<F>) -> F::Output {
    match wait {
        Some(wait) => wait.await,
        None => std::future::pending().await,
    }
}

struct Following<'a> {
    cx: &'a Context,
    job: JobId,
    printer: Printer<'a>,
    /// The tasks that run, if their output is shown.
    running: Option<Running>,
    faults: Faults,
    /// Submit that is not accepted yet.
    pending: Option<Pending>,
    /// True if output files are to be written here.
    files: bool,
    /// Completes with the exit code when a signal has ended the command.
    left: Pin<Box<dyn Future<Output = u8>>>,
    deadline: Option<Instant>,
    /// Time to check if any node has the function of the job.
    look: Option<Instant>,
    /// Completes when nobody reads the results any more.
    unread: Pin<Box<dyn Future<Output = ()>>>,
    keep: Keep,
    /// True for a further job of the same command.
    continued: bool,
    of_program: bool,
    turn: Turn,
}

/// Follows a job to its end and returns the exit code. `pending` is a submit that is not accepted
/// yet. `values` are the values of the tasks, if known.
pub(crate) async fn follow(
    cx: &Context,
    job: JobId,
    mut pending: Option<Pending>,
    values: Option<Values>,
    options: Options,
) -> Result<u8, Error> {
    let submit = pending.as_ref().and_then(|pending| pending.request.clone());
    let files = submit.as_ref().is_some_and(|submit| submit.request.deliver_to.is_some());
    let how = Follow {
        follow: true,
        ordered: options.keep_order,
        submit,
        without_files: !cx.json,
        with_receipt: true,
        known: options.known,
        ..Follow::default()
    };
    cx.signals.watch(job, pending.is_some())?;
    let mut progress = Progress::new(cx);
    progress.in_order = match &values {
        Some(values) => values.has_order(),
        None if progress.is_silent() => false,
        None => explain_missing_job(cx.client.job(&job.to_string()).await, pending.as_mut())
            .await?
            .spec
            .is_some_and(|spec| spec.steps.iter().any(|step| !step.needs.is_empty())),
    };
    let mut updates =
        explain_missing_job(cx.client.results(job, &how).await, pending.as_mut()).await?;
    let flow = options.flow.filter(|_| !cx.json && options.keep.results.is_none());
    let mut f = Following {
        cx,
        job,
        printer: Printer::new(cx, job, values, options.tag.clone(), progress),
        running: flow.map(|flow| Running::new(&cx.client, job, flow, options.keep_order)),
        faults: Faults::default(),
        files,
        // The results are lost at the same time, and say so.
        pending: pending.map(Pending::silent),
        left: Box::pin(cx.signals.left()),
        deadline: options.timeout.and_then(|t| Instant::now().checked_add(t)),
        look: Some(Instant::now() + capabilities::LOOK),
        unread: Box::pin(hangup::reader_gone()),
        keep: options.keep,
        continued: options.continued,
        of_program: options.of_program && !cx.json,
        turn: options.turn,
    };
    let ended = explain_missing_job(f.run(&mut updates).await, f.pending.as_mut()).await;
    f.printer.progress.finish();
    let (job, way_back) = (f.job, cx.signals.way_back());
    cx.signals.over(job);
    drop(updates);
    match ended {
        Err(Error::Stdout(e)) if e.kind() == std::io::ErrorKind::BrokenPipe => {
            f.log().into_iter().for_each(Joblog::take_back);
            cx.say(format_args!("nobody reads stdout any more; {way_back}"));
            Err(Error::Stdout(e))
        }
        Err(e @ Error::Stdout(_)) => {
            let job = job.short();
            let back = format!(
                "the job is not affected: `filch wait {job}` prints its results again, `filch cancel {job}` ends it"
            );
            Err(Error::failed(e.to_string(), &back))
        }
        ended => ended,
    }
}

impl Following<'_> {
    async fn run(&mut self, updates: &mut Updates) -> Result<u8, Error> {
        loop {
            match self.step(updates).await? {
                Event::Update(Some(update)) => {
                    self.rename(updates.job())?;
                    // Results that arrived together are written together.
                    let mut next = Some(*update);
                    while let Some(update) = next {
                        self.look = capabilities::next_look(&update).or(self.look);
                        if let Some(job) = self.successor(&update).await? {
                            updates.restart(job).await?;
                        } else if let Some(code) = self.update(update).await? {
                            return Ok(code);
                        }
                        next = updates.buffered()?;
                    }
                    self.flush()?;
                }
                Event::Update(None) => {
                    return Err(ClientError::Lost("before the job's end".into()).into());
                }
                Event::Output(Shown { task, stderr, bytes, again }) => {
                    if again {
                        self.tell_of_repeat(task);
                    }
                    self.printer.live(task, stderr, &bytes).await?;
                }
                Event::Submit(line) => {
                    if line.is_ok()
                        && let Some(job) =
                            self.pending.as_ref().and_then(|p| p.replacement_of(updates.job()))
                    {
                        updates.restart(job).await?;
                    }
                    if let Ok(SubmitLine::Accepted { job, .. }) = &line {
                        updates.accepted(*job);
                    }
                    self.rename(updates.job())?;
                    self.submit(line)?;
                }
                Event::Tell => {
                    self.printer.tell(false).await?;
                    self.flush()?;
                }
                Event::Left(code) => {
                    self.printer.tell(true).await?;
                    self.flush()?;
                    return Ok(code);
                }
                Event::Late => {
                    self.printer.tell(true).await?;
                    self.flush()?;
                    self.note(format_args!("--timeout has passed; {}", self.cx.signals.way_back()));
                    return Ok(code::TIMEOUT);
                }
                Event::Look => {
                    self.look = None;
                    if let Some(why) = capabilities::look(self.cx, self.job).await {
                        let warn = || self.cx.warn(format_args!("filch: {why}"));
                        self.printer.progress.suspend(warn);
                    }
                }
                Event::Unread => return Err(Error::Stdout(std::io::ErrorKind::BrokenPipe.into())),
            }
        }
    }

    /// Stops showing what a task prints. Returns how many bytes of its stdout and of its stderr were shown.
    fn end_live(&mut self, result: &TaskResult) -> [u64; 2] {
        if self.running.as_ref().is_some_and(|running| running.repeats(result)) {
            self.tell_of_repeat(result.task);
        }
        self.running.as_mut().map_or([0; 2], |running| running.end(result))
    }

    fn tell_of_repeat(&self, task: u32) {
        self.cx.warn(format_args!(
            "filch: task {task} has begun anew: what it had printed comes again"
        ));
    }

    /// Writes the collected output, and then the log of the tasks that it came from. A task in the log is
    /// not printed again, so failures that wait for others like them hold the log back.
    fn flush(&mut self) -> Result<(), Error> {
        self.printer.flush()?;
        if self.printer.due().is_some() {
            return Ok(());
        }
        self.log().map_or(Ok(()), Joblog::flush)
    }

    fn log(&mut self) -> Option<&mut Joblog> {
        self.keep.joblog.as_mut()
    }

    async fn step(&mut self, updates: &mut Updates) -> Result<Event, Error> {
        let (deadline, look) = (self.deadline, self.look);
        let tell = self.printer.due();
        let at = |when: Option<Instant>| if_any(when.map(sleep_until));
        let output = if_any(self.running.as_mut().map(|running| running.next()));
        let submit = if_any(self.pending.as_mut().map(Pending::next));
        Ok(tokio::select! {
            biased;
            code = &mut self.left => Event::Left(code),
            () = at(deadline) => Event::Late,
            () = at(look) => Event::Look,
            () = at(tell) => Event::Tell,
            () = &mut self.unread => Event::Unread,
            line = submit => Event::Submit(line),
            update = updates.next() => Event::Update(update?.map(Box::new)),
            shown = output => Event::Output(shown),
        })
    }

    /// Returns the job to go on with, if the update says that the job is deleted, but it is submitted again.
    async fn successor(&mut self, update: &Update) -> Result<Option<JobId>, ClientError> {
        match (update, &mut self.pending) {
            (Update::End { state, .. }, Some(pending)) => pending.successor(self.job, *state).await,
            _ => Ok(None),
        }
    }

    /// Goes on with another id of the job, which the node had lost before it was on any disk.
    fn rename(&mut self, job: JobId) -> Result<(), Error> {
        if job == self.job {
            return Ok(());
        }
        self.cx.signals.over(self.job);
        self.cx.signals.watch(job, self.pending.is_some())?;
        self.job = job;
        self.printer.rename(job);
        self.running.iter_mut().for_each(|running| running.rename(job));
        self.log().map_or(Ok(()), |log| log.note(job))
    }

    /// Handles one update. Returns the exit code if it was the last one.
    async fn update(&mut self, update: Update) -> Result<Option<u8>, Error> {
        for text in self.faults.news(self.cx, &update) {
            self.flush()?;
            match faults::is_urgent(&update) {
                true => self.printer.progress.suspend(|| self.cx.warn(text)),
                false => self.note(text),
            }
        }
        match update {
            Update::Result(mut result) => {
                if self.keep.is_any() {
                    self.keep
                        .result(self.cx, self.job, self.printer.values().await?, &result)
                        .await?;
                    let (end, to) = (result.task.saturating_add(result.count), self.keep.commands);
                    for task in (result.task..end).filter(|_| to.contains(&true)) {
                        let line = self.printer.values().await?.line(task);
                        self.printer.command(&line, to)?;
                    }
                }
                if self.keep.results.is_some() {
                    // The output is in its files.
                    (result.stdout, result.stderr, result.value) = Default::default();
                }
                if self.of_program {
                    result.value = Data::default();
                }
                let shown = self.end_live(&result);
                self.printer.result(&result, shown).await?;
                if self.log().is_some_and(|log| log.is_full()) {
                    self.printer.flush_all().await?;
                    self.flush()?;
                }
                Ok(None)
            }
            Update::Progress { counts, state, delivery, delay, .. } => {
                if self.turn.is_first() {
                    self.printer.progress.counts(&counts, state, delivery.as_ref(), delay.as_ref());
                }
                Ok(None)
            }
            Update::Nodes { .. } | Update::Away { .. } | Update::Back => Ok(None),
            Update::Problem(problem) => Err(problem.into()),
            Update::End { counts, state, delivery } => {
                self.printer.tell(true).await?;
                self.printer.end(&counts, state, delivery.as_ref())?;
                self.flush()?;
                self.printer.progress.finish();
                if self.log().is_some() && hangup::left_early().await {
                    self.log().into_iter().for_each(Joblog::take_back);
                }
                self.printer.give_receipt().await?;
                Ok(Some(self.conclude(&counts, state, delivery.as_ref()).await))
            }
        }
    }

    /// Says how the job has ended, and returns the exit code.
    async fn conclude(
        &mut self,
        counts: &Counts,
        state: JobState,
        delivery: Option<&Delivery>,
    ) -> u8 {
        let is_cancelled = state == JobState::Cancelled;
        let detail = match is_cancelled || state == JobState::Failed && counts.succeeded > 0 {
            true => self.cx.client.job(&self.job.to_string()).await.ok(),
            false => None,
        };
        let mut code = if let Some(halt) = detail.as_ref().and_then(halted) {
            self.note(format_args!("{HALTED}: {}", words::counts(counts)));
            let lines = delivery.iter().flat_map(|d| not_written(self.job, d));
            lines.for_each(|line| self.cx.warn(line));
            halt
        } else {
            detail
                .filter(|_| is_cancelled)
                .and_then(|d| words::in_vain(&d.after))
                .into_iter()
                .for_each(|why| self.cx.warn(why));
            self.summary(counts, state, delivery);
            exit(state, delivery)
        };
        if self.files && delivery.is_none() && state != JobState::Deleted {
            self.cx.warn(undelivered(self.job));
            code = code.max(code::INFRASTRUCTURE);
        }
        // The next command of a script may remove the files that the tasks were for.
        let in_vain = code == 0 && self.keep.results.is_none() && self.printer.was_in_vain();
        if in_vain { code::INFRASTRUCTURE } else { code }
    }

    fn submit(&mut self, line: Result<SubmitLine, ClientError>) -> Result<(), Error> {
        match line {
            Ok(SubmitLine::Accepted { holders, .. }) => {
                self.pending = None;
                let text =
                    format!("job {} accepted: {}", self.job.short(), words::copies(&holders));
                if !self.continued {
                    self.note(text);
                }
            }
            Ok(SubmitLine::Copies { have, want, missing_bytes, eta_ms, .. }) => {
                self.printer.progress.copies(have, want, missing_bytes, eta_ms);
            }
            Ok(_) => {}
            Err(error) if crate::submit::is_dropped(&error) => return Err(error.into()),
            Err(error) => {
                // The job runs on this node nevertheless. Only its copies are missing.
                self.pending = None;
                let text = format_args!("the job is not safe: {error}");
                self.printer.progress.suspend(|| self.cx.warn(text));
            }
        }
        if self.pending.is_none() {
            self.printer.progress.copied();
        }
        self.cx.signals.watch(self.job, self.pending.is_some())
    }

    fn summary(&self, counts: &Counts, state: JobState, delivery: Option<&Delivery>) {
        if let Some(d) = delivery {
            not_written(self.job, d).iter().for_each(|line| self.cx.warn(line));
        }
        let job = self.job.short();
        match state {
            JobState::Failed => self.cx.say(format_args!(
                "{} of {} failed; look closer with `filch show {job} --tasks failed`, run them again with `filch retry {job}`",
                counts.failed,
                words::count(counts.total, "task")
            )),
            JobState::Cancelled => self.cx.warn(format_args!("job {job} is cancelled")),
            JobState::Deleted => self.cx.warn(format_args!("job {job} is deleted")),
            JobState::Succeeded | JobState::Active => {}
        }
    }

    fn note(&self, text: impl std::fmt::Display) {
        self.printer.progress.suspend(|| self.cx.say(text));
    }
}
