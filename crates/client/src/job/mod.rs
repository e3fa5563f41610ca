//! Builds jobs: describes the work, checks it as a whole, submits it and reads the results.
//!
//! Words, inputs and outputs are templates. `{}` is the value of a task, `{.} {/} {//} {/.}` are
//! parts of it, `{1}` is the value of the first source, `{#}` is the number of the task from 1,
//! `{in}` and `{out}` are paths of declared files, and `{{` is a brace.

mod command;
mod earlier;
mod error;
mod files;
mod handle;
mod implicit_inputs;
mod inputs;
mod old_outputs;
mod outputs;
mod parts;
mod pattern;
mod plan;
mod rows;
mod send;
mod sharing;
mod steps;
#[cfg(test)]
mod tests;
mod worker_inputs;

use std::path::PathBuf;

pub use error::{JobError, JobErrorKind};
use filch_api::StoredBlob;
use filch_types::NodeId;
use filch_types::manifest::{Edge, Generator, InFile, JobLimits, JobSpec, Program, Step, Timeout};
use filch_types::template::Template;
pub use handle::JobHandle;
pub use parts::Parts;
pub use pattern::find;
pub use plan::{Plan, PlannedTask};
pub use rows::Rows;
pub(crate) use send::utf8;
pub use send::{Prepared, Stdin};
pub use steps::StepsPlan;

use crate::{Client, ClientError};

/// Builder of a job that runs one command or function for every value.
#[derive(Clone, Debug)]
pub struct JobBuilder {
    /// The step as far as it needs no check. Its program has the words as they were given.
    step: Step,
    rows: Option<Rows>,
    /// Local paths, and names in the task's directory.
    inputs: Vec<(String, Option<String>)>,
    outputs: Vec<String>,
    /// True if files that a task names go along.
    names_files: bool,
    /// Variables whose values may have placeholders.
    variables: Vec<(String, String)>,
    workdir: Option<String>,
    settings: Settings,
    /// First error in what was added.
    wrong: Option<JobError>,
}

/// What a plan takes over from its builder.
#[derive(Clone, Debug, Default)]
struct Settings {
    /// The job without its steps.
    spec: JobSpec,
    deliver_to: Option<PathBuf>,
    copies: Option<u8>,
    stdin: Stdin,
    /// Standard input of each task, if they differ.
    pieces: Vec<StoredBlob>,
    /// Those of `stdin` and `pieces` that can be given again.
    kept: Vec<std::sync::Arc<dyn crate::KeptPiece>>,
    /// Files that the cluster has.
    data: Vec<InFile>,
    /// True for a step with a name; its priority, and whether its files come back if that was said.
    is_step: bool,
    priority: i16,
    keep: Option<bool>,
}

fn literals<S: Into<String>>(words: impl IntoIterator<Item = S>) -> Vec<Template> {
    words.into_iter().map(Template::literal).collect()
}

impl JobBuilder {
    fn new(program: Program) -> Self {
        let spec = JobSpec { attended: true, ..JobSpec::default() };
        Self {
            step: Step::new(program),
            rows: None,
            inputs: Vec::new(),
            outputs: Vec::new(),
            names_files: false,
            variables: Vec::new(),
            workdir: None,
            settings: Settings { spec, ..Settings::default() },
            wrong: None,
        }
    }
    /// Creates a job that runs a program on the nodes, without a shell.
    pub fn command<S: Into<String>>(argv: impl IntoIterator<Item = S>) -> Self {
        Self::new(Program::Command { argv: literals(argv) })
    }
    /// Runs a line of shell. Each value is passed as it is, whatever characters it contains and
    /// however it is quoted.
    pub fn shell(line: impl Into<String>) -> Self {
        Self::shell_of("sh", line)
    }
    /// Runs a line of this shell, which the nodes must have. It has to understand `-c` and the quotes of `sh`.
    /// If the line is empty, the values of each task are its command.
    pub fn shell_of(shell: impl Into<String>, line: impl Into<String>) -> Self {
        Self::new(Program::Shell { shell: shell.into(), line: Template::literal(line) })
    }
    /// Creates a job for a worker. A line of shell starts the worker once in each slot, and each
    /// task gets these arguments. See `docs/workers.md`.
    pub fn worker<S: Into<String>>(line: &str, args: impl IntoIterator<Item = S>) -> Self {
        let argv = ["sh", "-c", line].map(str::to_owned).into();
        Self::new(Program::Worker { argv, args: literals(args) })
    }
    /// Creates a job that calls a Rust function of the nodes. If its work can be split while it runs, the
    /// node to which the job is submitted must have it, and [`JobHandle::tally`] returns the result.
    pub fn function<S: Into<String>>(name: &str, args: impl IntoIterator<Item = S>) -> Self {
        Self::new(Program::Function { name: name.to_owned(), args: literals(args) })
    }
    /// Changes how each task runs: its limits, retries, niceness.
    pub fn each(mut self, set: impl FnOnce(&mut Step)) -> Self {
        set(&mut self.step);
        self
    }
    /// Changes what concerns the whole job: its name, priority, and whether somebody waits for its results.
    pub fn whole(mut self, set: impl FnOnce(&mut JobSpec)) -> Self {
        set(&mut self.settings.spec);
        self
    }
    /// Changes the limits on all tasks together: how many run at once, and when the job ends early.
    pub fn limits(self, set: impl FnOnce(&mut JobLimits)) -> Self {
        self.whole(|spec| set(spec.limits.get_or_insert_default()))
    }
    /// Makes this a step of a [`StepsPlan`] that waits for earlier ones. Tasks of steps with a higher priority
    /// start first. Unless `keep` says whether its output files come back, they stay on the nodes if a later
    /// step gets them and no earlier run has left one of them here.
    pub fn step(mut self, name: &str, needs: Vec<Edge>, priority: i16, keep: Option<bool>) -> Self {
        (self.step.name, self.step.needs) = (name.to_owned(), needs);
        self.settings = Settings { is_step: true, priority, keep, ..self.settings };
        self
    }
    /// Starts the tasks in this directory of their nodes, which may have placeholders.
    pub fn workdir(self, dir: impl Into<String>) -> Self {
        Self { workdir: Some(dir.into()), ..self }
    }
    /// Sets the name of the job.
    pub fn name(self, name: impl Into<String>) -> Self {
        self.whole(|spec| spec.name = name.into())
    }
    /// Adds `count` tasks. Task `i` has the value `first + i * step`.
    pub fn array(self, first: i64, step: i64, count: u32) -> Self {
        Self { rows: None, ..self }.each(|own| own.tasks = Generator::Array { first, step, count })
    }
    /// Adds a task for each value. A command that is the same for all tasks gets the value as its
    /// last argument.
    pub fn values<S: AsRef<str>>(mut self, values: impl IntoIterator<Item = S>) -> Self {
        let rows = self.rows.get_or_insert_default();
        let added = values.into_iter().try_for_each(|value| rows.push(&[value]));
        Self { wrong: self.wrong.or(added.err()), ..self }
    }
    /// Adds a task for each row, for tasks with several values.
    pub fn rows(self, rows: Rows) -> Self {
        Self { rows: Some(rows), ..self }
    }
    /// Adds a local input file or directory, in its state at the submit, or all that match a pattern
    /// (`logs/*.log`). A `?` in front marks one that may be missing. A relative path is the
    /// same in the task's directory; one from elsewhere keeps only its last component. `PATH=NAME`
    /// gives it another name there. Symbolic links in a directory stay links if they lead to
    /// something in it; others are followed.
    pub fn input(mut self, path: impl Into<String>) -> Self {
        self.inputs.push((path.into(), None));
        self
    }
    /// Adds a local input file or directory under another name, or below `name` if that ends with
    /// `/`.
    pub fn input_as(mut self, path: impl Into<String>, name: impl Into<String>) -> Self {
        self.inputs.push((path.into(), Some(name.into())));
        self
    }
    /// Adds a file that the cluster has already, and nodes that keep it.
    pub fn data(mut self, file: InFile, nodes: impl IntoIterator<Item = NodeId>) -> Self {
        self.settings.data.push(file);
        self.whole(|spec| spec.sources.extend(nodes))
    }
    /// Sends along the files and directories that the command or a value names by a relative path, under
    /// the same name. In a line of shell, patterns count, too. Those above the working directory go along
    /// unless this is a step, or the job declares inputs or outputs by name; changes come back there, too.
    pub fn named_files(self) -> Self {
        Self { names_files: true, ..self }
    }
    /// Adds an output of every task: a file or directory (`log.txt`), a directory that is there
    /// from the start and that several tasks may add to (`results/`), or everything that matches a
    /// pattern (`plots/*.png`). A `?` in front marks an output that may be missing. `+` is every file
    /// that a task makes or changes, and without those that it removes here; directories that the command
    /// writes into are there from the start.
    pub fn output(mut self, path: impl Into<String>) -> Self {
        self.outputs.push(path.into());
        self
    }
    /// Sets an environment variable of the tasks.
    pub fn env(self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.each(|step| step.env.push((key.into(), Template::literal(value))))
    }
    /// Sets an environment variable whose value may have placeholders, such as `{%}`, the slot of the task.
    pub fn variable(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.variables.push((key.into(), value.into()));
        self
    }
    /// Sets the number of further attempts after a task itself failed.
    pub fn retries(self, retries: u16) -> Self {
        self.each(|step| step.retries = retries)
    }
    /// Sets the time limit of an attempt: a duration, or a part of the median time that tasks of the
    /// job took.
    pub fn timeout(self, timeout: impl Into<Timeout>) -> Self {
        self.each(|step| step.limits.timeout = Some(timeout.into()))
    }
    /// Sets the directory for output files. It must exist when the job is submitted.
    pub fn deliver_to(mut self, dir: impl Into<PathBuf>) -> Self {
        self.settings.deliver_to = Some(dir.into());
        self
    }
    /// Sets the number of copies before the job counts as accepted.
    pub fn copies(mut self, copies: u8) -> Self {
        self.settings.copies = Some(copies);
        self
    }
    /// Gives each task one of these blobs in the node's store as its standard input, in their order.
    pub fn pieces(mut self, pieces: Vec<StoredBlob>) -> Self {
        self.settings.pieces = pieces;
        self
    }

    /// Checks placeholders, files of all tasks, and limits. Sends nothing.
    pub fn plan(self) -> Result<Plan, JobError> {
        Ok(StepsPlan::new(vec![self])?.steps.swap_remove(0))
    }

    /// Returns a plan that shows the commands of the tasks, without a look at their files. It cannot be sent.
    pub fn command_lines(self) -> Result<Plan, JobError> {
        Plan::parse(Self { names_files: false, ..self }, &[])
    }

    /// Sends the job with its files and returns as soon as the job has an id. `JobHandle::accepted`
    /// waits until the job is accepted.
    pub async fn submit(self, client: &Client) -> Result<JobHandle, ClientError> {
        let request = StepsPlan::new(vec![self])?.prepare(client, &mut |_| ()).await?.submit;
        let submission = client.submit(&request).await?;
        Ok(JobHandle { client: client.clone(), job: submission.job, request: request.into() })
    }
}
