//! Options of `map` and `submit` for the tasks of a job.

use std::path::Path;
use std::sync::Arc;

use clap::Args;
use filch_api::{JobState, StoredBlob};
use filch_client::{JobBuilder, Plan, Rows};
use filch_types::{BlobId, JobId};
use tokio::sync::Mutex;

use super::check;
use super::pipe_args::{PieceSource, PipeArgs};
use super::source_args::SourceArgs;
use super::task_args::TaskArgs;
use crate::context::Context;
use crate::error::Error;
use crate::follow::capabilities;
use crate::plan::{
    Array, Chunk, Done, Kind, Names, Order, PlanError, Source, Table, preview, split, table, unmade,
};

#[derive(Clone, Debug, Default, Args)]
pub(crate) struct JobArgs {
    /// Print the commands that would run, and submit nothing
    #[arg(long, alias = "dryrun")]
    pub(crate) dry_run: bool,
    /// Start when this job has succeeded; if it fails or is cancelled, this one is cancelled, too.
    /// Input files are read now, not then [repeatable]
    #[arg(long, value_name = "JOB", help_heading = "Seldom needed")]
    pub(crate) after: Vec<String>,
    /// Program, arguments, and `:::` values
    #[arg(trailing_var_arg = true, value_name = "COMMAND")]
    pub(crate) words: Vec<String>,
    // Each of these begins a group of options in the help, so they come last.
    #[command(flatten)]
    pub(crate) task: TaskArgs,
    #[command(flatten)]
    pub(crate) source: SourceArgs,
    #[command(flatten)]
    pub(crate) pipe: PipeArgs,
    /// Pieces of a stream that are in the store of the node.
    #[arg(skip)]
    pieces: Vec<StoredBlob>,
    /// Stream that the pieces come from.
    #[arg(skip)]
    stream: Option<Arc<Mutex<PieceSource>>>,
}

impl JobArgs {
    /// Takes the lines of this file as commands, whatever was given. They end with a NUL byte.
    pub(crate) fn take_commands(&mut self, file: &Path) -> Result<(), Error> {
        if self.task.has_outputs() || !self.task.inputs.is_empty() {
            return Err(Error::usage(
                "--retry-failed takes the commands from --joblog, which does not know the files of -i and -o",
                "give the whole command again, with --resume-failed",
            ));
        }
        self.words.clear();
        self.pipe = PipeArgs::default();
        self.source = SourceArgs::commands(file);
        Ok(())
    }

    /// Returns true if no option describes tasks. A job file does that itself.
    pub(crate) fn only_whole_job(&self) -> bool {
        let task = TaskArgs {
            name: self.task.name.clone(),
            priority: self.task.priority,
            jobs: self.task.jobs,
            halt: self.task.halt,
            delay: self.task.delay,
            copies: self.task.copies,
            output_dir: self.task.output_dir.clone(),
            ..TaskArgs::default()
        };
        self.task == task
            && !self.pipe.pipe
            && self.source.sources().is_ok_and(|all| all.is_empty())
    }

    /// Asks the node for what the plan needs, and gives it the pieces of a stream. `done` are the
    /// tasks to leave out. With `portions`, values that come slowly on stdin make
    /// several plans.
    pub(crate) async fn prepare(
        &mut self,
        cx: &Context,
        done: Done,
        portions: bool,
    ) -> Result<(), Error> {
        self.source.prepare(cx, done).await?;
        if !self.dry_run {
            self.task.ask(cx).await?;
        }
        if !self.pipe.pipe {
            if portions && let Some(sources) = self.sources(false)? {
                self.source.in_portions(&sources)?;
            }
            return Ok(());
        }
        if self.words.iter().any(|word| word.starts_with(":::")) {
            return Err(Error::usage(
                "--pipe gives each task a part of stdin, and no values",
                "leave out `:::`; a file is read with -a FILE",
            ));
        }
        // Mistakes in the command are told before anything is sent.
        self.pieces = vec![StoredBlob { blob: BlobId::default(), len: 0 }];
        let done = self.source.leave_out(Done::default());
        self.plan(true, false)?;
        self.source.leave_out(done);
        let (files, records, header) = self.source.for_pieces();
        let stream = self.pipe.stream(cx, files, records, header, portions).await?;
        self.stream = Some(Arc::new(Mutex::new(stream)));
        if !self.next_pieces(0).await? {
            return Err(PlanError::Empty("stdin".into()).into());
        }
        Ok(())
    }

    /// Returns the plan, after what [`JobArgs::prepare`] does. As in GNU parallel, it is no error if
    /// there is no task: returns the reason then.
    pub(crate) async fn planned(
        &mut self,
        cx: &Context,
        done: Done,
        attended: bool,
        once: bool,
    ) -> Result<Result<(Plan, Names), PlanError>, Error> {
        let planned = match self.prepare(cx, done, attended && !self.dry_run).await {
            Ok(()) => self.plan(attended, once),
            Err(e) => Err(e),
        };
        match planned {
            Err(Error::Plan(e)) if e.is_nothing() => Ok(Err(e)),
            planned => planned.map(Ok),
        }
    }

    /// Returns the plan of what arrives on stdin next, after `last` tasks, or the reason if that gives no
    /// task. Returns `None` at the end of stdin.
    pub(crate) async fn next(
        &mut self,
        last: u32,
    ) -> Result<Option<Result<(Plan, Names), PlanError>>, Error> {
        if !self.next_pieces(last).await? && !self.source.next_portion(last) {
            return Ok(None);
        }
        let job = std::mem::take(self);
        let reading = tokio::task::spawn_blocking(move || {
            let planned = job.plan(true, false);
            (job, planned)
        });
        let (job, planned) = reading.await.map_err(std::io::Error::from)?;
        *self = job;
        match planned {
            Err(Error::Plan(e)) if e.is_nothing() => Ok(Some(Err(e))),
            planned => Ok(Some(Ok(planned?))),
        }
    }

    /// Checks what only the node knows, and makes the directory for output files. Returns the jobs of
    /// `--after`.
    pub(crate) async fn check(
        &self,
        cx: &Context,
        plan: &Plan,
        attended: bool,
    ) -> Result<Vec<JobId>, Error> {
        capabilities::check(cx, self.task.function.as_deref(), attended).await?;
        self.task.check(cx, plan).await?;
        let after = self.after(cx).await?;
        self.task.make_output_dir()?;
        Ok(after)
    }

    /// Takes the next pieces of the stream, after this number of tasks. Returns false if there are
    /// none.
    async fn next_pieces(&mut self, before: u32) -> Result<bool, Error> {
        let Some(stream) = self.stream.clone() else { return Ok(false) };
        self.source.after(before);
        self.pieces = stream.lock().await.portion().await?;
        Ok(!self.pieces.is_empty())
    }

    /// Returns a digest of what the tasks do, whatever their values are.
    pub(crate) fn command(&self) -> Result<String, Error> {
        let task = &self.task;
        let words = match split(self.words.clone()) {
            // The plan says so.
            Err(e) if e.is_nothing() => Vec::new(),
            all => all?.0,
        };
        let all =
            (words, &task.inputs, &task.outputs, &task.output_dir, &task.data, self.pipe.pipe);
        let all = format!("{all:?} {:?} {:?} {:?}", task.function, task.worker, task.files);
        Ok(BlobId::of(all.as_bytes()).to_string().chars().take(16).collect())
    }

    /// Returns tasks with these numbers and values to show their commands, also if their files are gone.
    /// `columns` are the names of the values, `total` is the number of tasks for `{##}`.
    pub(crate) fn lines(
        &self,
        mut rows: Rows,
        columns: &[String],
        total: u32,
    ) -> Result<Plan, Error> {
        let (columns, width, ragged) = (columns.to_vec(), rows.width(), rows.differ());
        let names = Names { columns, width, ragged, tasks: total, ..Names::default() };
        let words = split(self.words.clone())?.0;
        if self.pipe.pipe {
            let piece = StoredBlob { blob: BlobId::default(), len: 0 };
            let pieces = (0..rows.count()).map(|place| (rows.number(place), piece));
            let job = self.named(words, &names)?.pieces(pieces);
            return Ok(job.command_lines().map_err(PlanError::from)?);
        }
        let sources = self.sources(false)?.unwrap_or_default();
        if self.source.chunk() == Chunk::Count(0) || names_all(&words, &sources) {
            rows = rows.only_named();
        }
        let job = self.named(words, &names)?.rows(rows);
        Ok(job.command_lines().map_err(PlanError::from)?)
    }

    /// Returns the sources of values. With `once`, there need not be any; otherwise values come from
    /// stdin.
    fn sources(&self, once: bool) -> Result<Option<Vec<Source>>, PlanError> {
        let mut sources = self.source.sources()?;
        let (command, named) = split(self.words.clone())?;
        self.source.check(&command)?;
        sources.extend(named);
        if sources.is_empty() {
            if once {
                return Ok(None);
            }
            sources.push(SourceArgs::stdin()?);
        }
        Ok(Some(sources))
    }

    /// Returns the plan. With `once`, a command without any source of values is one task; otherwise
    /// values come from stdin.
    pub(crate) fn plan(&self, attended: bool, once: bool) -> Result<(Plan, Names), Error> {
        let (words, _) = split(self.words.clone())?;
        let (job, mut names) = if self.pipe.pipe {
            self.piped(words)?
        } else if let Some(sources) = self.sources(once)? {
            self.mapped(words, &sources)?
        } else {
            (self.task.clone().with_all_files().job(words)?, Names::default())
        };
        names.replace = self.source.replaces();
        Ok((self.task.plan(job.attended(attended))?, names))
    }

    /// Returns the job that runs these words for every piece of the stream.
    fn piped(&self, words: Vec<String>) -> Result<(JobBuilder, Names), Error> {
        let Order { done, before, .. } = self.source.order();
        let tasks = u32::try_from(self.pieces.len()).unwrap_or(u32::MAX);
        let names = Names { tasks, last: before.saturating_add(tasks), ..Names::default() };
        let mut pieces: Vec<_> = (before..).zip(self.pieces.iter().copied()).collect();
        pieces.retain(|(number, _)| !done.has(number.saturating_add(1), &[]));
        done.note(&[], names.last);
        if pieces.is_empty() {
            return Err(PlanError::Done(names.last).into());
        }
        Ok((self.named(words, &names)?.pieces(pieces), names))
    }

    /// Returns the job that runs these words for every value.
    fn mapped(&self, words: Vec<String>, all: &[Source]) -> Result<(JobBuilder, Names), Error> {
        let (chunk, order) = (self.source.chunk(), self.source.order());
        if let ([Source { kind: Kind::Numbers(numbers), .. }], Chunk::One) = (all, chunk)
            && let [Array { first, step, count }] = **numbers
            && order.is_plain()
        {
            let names = Names { width: 1, tasks: count, ..Names::default() };
            return Ok((self.named(words, &names)?.array(first, step, count), names));
        }
        let task = self.task.clone().with_all_files();
        let found = match all {
            [Source { kind: Kind::Glob(pattern), .. }] => Some([unmade(pattern, &task.outputs)?]),
            _ => None,
        };
        let all = found.as_ref().map_or(all, |found| &found[..]);
        let Table { mut rows, names } = table(all, &self.source.reading(), chunk, order)?;
        if names_all(&words, all) {
            rows = rows.only_named();
        }
        Ok((self.named(words, &names)?.rows(rows), names))
    }

    /// Returns the job that runs these words, with the names of columns replaced by numbers.
    fn named(&self, words: Vec<String>, names: &Names) -> Result<JobBuilder, Error> {
        let names = Names { replace: self.source.replaces(), ..names.clone() };
        let no_words = words.is_empty() || words == ["{}"];
        let commands = no_words && self.task.function.is_none() && self.task.worker.is_none();
        let words = if commands {
            // As for GNU parallel, the values are commands.
            Vec::new()
        } else {
            words.iter().map(|text| names.resolve(text)).collect::<Result<_, _>>()?
        };
        let mut task = self.task.clone().with_all_files();
        for path in task.inputs.iter_mut().chain(&mut task.outputs) {
            *path = names.resolve_file(path)?;
        }
        for variable in &mut task.env {
            if let Some((name, value)) = variable.split_once('=') {
                *variable = format!("{name}={}", names.resolve(value)?);
            }
        }
        if let Some(dir) = &mut task.files.workdir {
            *dir = names.resolve(dir)?;
        }
        task.job(words)
    }

    /// Returns the jobs of `--after`. A job that is unknown or can no longer succeed is an error.
    pub(crate) async fn after(&self, cx: &Context) -> Result<Vec<JobId>, Error> {
        let mut jobs = Vec::new();
        for id in &self.after {
            check(id)?;
            let detail = cx.client.job(id).await?;
            let s = detail.summary;
            let writes = detail.spec.is_some_and(|s| s.steps.iter().any(|g| !g.outputs.is_empty()));
            if writes && !s.state.is_over() && !self.task.inputs.is_empty() {
                let job = s.job.short();
                cx.say(format_args!(
                    "filch: job {job} still writes files, and -i takes files as they are now; if it takes those, wait first: `filch wait {job} && filch submit …`"
                ));
            }
            if s.state.is_over() && s.state != JobState::Succeeded {
                let job = s.job.short();
                return Err(Error::usage(
                    format!("job {job} is {}: nothing would ever start after it", s.state.word()),
                    &format!("`filch retry {job}` runs its tasks again, as a new job"),
                ));
            }
            jobs.push(s.job);
        }
        Ok(jobs)
    }

    /// Writes the plan to stdout.
    pub(crate) fn preview(&self, cx: &Context, plan: &Plan) -> Result<u8, Error> {
        let mut out = std::io::BufWriter::new(std::io::stdout().lock());
        crate::render::stdout(preview(plan, &mut out, cx.json).map_err(PlanError::from)?)?;
        crate::render::stdout(std::io::Write::flush(&mut out))?;
        let tasks = crate::render::words::count(u64::from(plan.count()), "task");
        cx.say(format_args!("{tasks}; nothing was sent"));
        Ok(0)
    }
}

/// Returns true if a command gets only the values that it names.
fn names_all(words: &[String], sources: &[Source]) -> bool {
    let counts = words.iter().any(|word| word.contains("{##}"));
    counts || sources.iter().all(|source| matches!(source.kind, Kind::Numbers(_)))
}
