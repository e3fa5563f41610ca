//! Builds jobs: describes the work, checks it as a whole, submits it and reads the results.
//!
//! Words, inputs and outputs are templates. `{}` is the value of a task, `{.} {/} {//} {/.}` are
//! parts of it, `{1}` is the value of the first source, `{#}` is the number of the task from 1,
//! `{in}` and `{out}` are paths of declared files, and `{{` is a brace.

mod check;
mod command;
mod declared_outputs;
mod earlier;
mod error;
mod files;
mod handle;
mod implicit_inputs;
mod old_outputs;
mod output_dir;
mod outputs;
mod plan;
mod rows;
mod send;
mod sharing;
mod steps;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::time::Duration;

use command::Words;
use earlier::Earlier;
pub use error::JobError;
use filch_api::StoredBlob;
use filch_types::manifest::{self, Generator, InFile, JobLimits, Program, Timeout};
use filch_types::template::Template;
use filch_types::{Halt, JobId, NodeId};
pub use handle::JobHandle;
pub use plan::{Plan, PlannedTask};
pub use rows::Rows;
pub use send::{Prepared, Stdin};
pub use steps::{Need, Step, StepsError, StepsPlan};

use crate::{Client, ClientError};

/// Builder of a job that runs one command or function for every value.
#[derive(Clone, Debug)]
pub struct JobBuilder {
    words: Words,
    tasks: Tasks,
    /// Local paths, and names in the task's directory.
    inputs: Vec<(String, Option<String>)>,
    outputs: Vec<String>,
    /// True if files that a task names go along.
    names_files: bool,
    /// True if these files may be above the working directory.
    above: bool,
    /// Variables whose values may have placeholders.
    variables: Vec<(String, String)>,
    workdir: Option<String>,
    name: Option<String>,
    priority: i16,
    attended: bool,
    /// How the tasks run. Its program, tasks and files come from the fields above.
    step: manifest::Step,
    deliver_to: Option<PathBuf>,
    copies: Option<u8>,
    limits: JobLimits,
    stdin: Stdin,
    /// Files of earlier steps that each task gets.
    earlier: Earlier,
    /// Standard input of each task, if they differ.
    pieces: Vec<StoredBlob>,
    /// Files that the cluster has, and nodes that keep them.
    data: (Vec<InFile>, Vec<NodeId>),
    /// First error in what was added.
    wrong: Option<JobError>,
}

#[derive(Clone, Debug)]
enum Tasks {
    Plain(Generator),
    Rows(Rows),
}

impl JobBuilder {
    fn new(words: Words) -> Self {
        Self {
            words,
            tasks: Tasks::Plain(Generator::Once),
            inputs: Vec::new(),
            outputs: Vec::new(),
            names_files: false,
            above: false,
            variables: Vec::new(),
            workdir: None,
            name: None,
            priority: 0,
            attended: true,
            step: manifest::Step::new(Program::Command { argv: Vec::new() }),
            deliver_to: None,
            copies: None,
            limits: JobLimits::default(),
            stdin: Stdin::default(),
            earlier: Earlier::default(),
            pieces: Vec::new(),
            data: Default::default(),
            wrong: None,
        }
    }
    /// Creates a job that runs a program on the nodes, without a shell.
    pub fn command<S: Into<String>>(argv: impl IntoIterator<Item = S>) -> Self {
        Self::new(Words::Command(argv.into_iter().map(Into::into).collect()))
    }
    /// Runs a line of shell. Each value is passed as it is, whatever characters it contains and
    /// however it is quoted.
    pub fn shell(line: impl Into<String>) -> Self {
        Self::shell_of("sh", line)
    }
    /// Runs a line of this shell, which the nodes must have. It has to understand `-c` and the quotes of `sh`.
    /// If the line is empty, the values of each task are its command.
    pub fn shell_of(shell: impl Into<String>, line: impl Into<String>) -> Self {
        Self::new(Words::Shell(shell.into(), line.into()))
    }
    /// Changes how each task runs: its limits, retries, niceness.
    pub fn each(mut self, set: impl FnOnce(&mut manifest::Step)) -> Self {
        set(&mut self.step);
        self
    }
    /// Starts the tasks in this directory of their nodes, which may have placeholders.
    pub fn workdir(mut self, dir: impl Into<String>) -> Self {
        self.workdir = Some(dir.into());
        self
    }
    /// Creates a job for a worker. A line of shell starts the worker once in each slot, and each
    /// task gets these arguments. See `docs/workers.md`.
    pub fn worker<S: Into<String>>(
        line: impl Into<String>,
        args: impl IntoIterator<Item = S>,
    ) -> Self {
        Self::new(Words::Worker(line.into(), args.into_iter().map(Into::into).collect()))
    }
    /// Creates a job that calls a Rust function of the nodes.
    pub fn function<S: Into<String>>(
        name: impl Into<String>,
        args: impl IntoIterator<Item = S>,
    ) -> Self {
        Self::new(Words::Function(name.into(), args.into_iter().map(Into::into).collect()))
    }
    /// Creates a job that calls a Rust function whose work can be split while it runs. The node to
    /// which the job is submitted must have the function. [`JobHandle::tally`] returns the result.
    pub fn divisible<S: Into<String>>(
        name: impl Into<String>,
        args: impl IntoIterator<Item = S>,
    ) -> Self {
        Self::function(name, args)
    }
    /// Disables speculative second attempts of stragglers, for tasks that must not run twice at the
    /// same time. A node that only seems dead may still run a task that was started again
    /// elsewhere.
    pub fn no_speculation(self) -> Self {
        self.each(|step| step.limits.speculate = false)
    }
    /// Sets the name of the job.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }
    /// Adds `count` tasks. Task `i` has the value `first + i * step`.
    pub fn array(mut self, first: i64, step: i64, count: u32) -> Self {
        self.tasks = Tasks::Plain(Generator::Array { first, step, count });
        self
    }
    /// Adds a task for each value. A command that is the same for all tasks gets the value as its
    /// last argument.
    pub fn values<S: AsRef<str>>(mut self, values: impl IntoIterator<Item = S>) -> Self {
        let mut rows = match self.tasks {
            Tasks::Rows(rows) => rows,
            _ => Rows::default(),
        };
        let added = values.into_iter().try_for_each(|value| rows.push(&[value]));
        self.wrong = self.wrong.or(added.err());
        self.tasks = Tasks::Rows(rows);
        self
    }
    /// Adds a task for each row, for tasks with several values.
    pub fn rows(mut self, rows: Rows) -> Self {
        self.tasks = Tasks::Rows(rows);
        self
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
        self.data.0.push(file);
        self.data.1.extend(nodes);
        self
    }
    /// Sends along the files and directories below the working directory that the command or a value
    /// names, under the same name. In a line of shell, patterns count, too.
    pub fn named_files(mut self) -> Self {
        self.names_files = true;
        self
    }
    /// Does the same for names that lead out of the working directory by `..`, unless the job declares
    /// inputs or outputs by name. Changes that come back are written there, too.
    pub fn named_files_above(mut self) -> Self {
        (self.names_files, self.above) = (true, true);
        self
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
    pub fn env(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.step.env.push((key.into(), Template::literal(value)));
        self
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
    /// Sets the priority. Jobs with a higher priority run first.
    pub fn priority(mut self, priority: i16) -> Self {
        self.priority = priority;
        self
    }
    /// Returns true if somebody waits for the results: they come in smaller result batches, sooner.
    pub fn attended(mut self, attended: bool) -> Self {
        self.attended = attended;
        self
    }
    /// Sets the directory for output files. It must exist when the job is submitted.
    pub fn deliver_to(mut self, dir: impl Into<PathBuf>) -> Self {
        self.deliver_to = Some(dir.into());
        self
    }
    /// Sets the number of copies before the job counts as accepted.
    pub fn copies(mut self, copies: u8) -> Self {
        self.copies = Some(copies);
        self
    }
    /// Sets the maximum number of tasks that run at once in the whole cluster.
    pub fn at_once(mut self, tasks: u32) -> Self {
        self.limits.at_once = Some(tasks);
        self
    }
    /// Sets the minimum time between the starts of two tasks, in the whole cluster.
    pub fn delay(mut self, delay: Duration) -> Self {
        self.limits.delay_ms = u32::try_from(delay.as_millis()).unwrap_or(u32::MAX);
        self
    }
    /// Lets the tasks of an earlier job count for `at_once` and `delay`, too.
    pub fn limited_with(mut self, job: JobId) -> Self {
        self.limits.with = Some(job);
        self
    }
    /// Ends the job early, after some of its tasks.
    pub fn halt(mut self, halt: Halt) -> Self {
        self.limits.halt = Some(halt);
        self
    }
    /// Sets the standard input of each task. Without this call it is empty.
    pub fn stdin(mut self, stdin: Stdin) -> Self {
        self.stdin = stdin;
        self
    }
    /// Adds a task for each of these blobs in the node's store, which is its standard input. Each has
    /// its number for `{#}`, from 0.
    pub fn pieces(mut self, pieces: impl IntoIterator<Item = (u32, StoredBlob)>) -> Self {
        let mut rows = Rows::default();
        for (number, piece) in pieces {
            self.wrong = self.wrong.or(rows.push_as(number, &[""; 0]).err());
            self.pieces.push(piece);
        }
        self.tasks = Tasks::Rows(rows);
        self
    }

    /// Checks placeholders, files of all tasks, and limits. Sends nothing.
    pub fn plan(mut self) -> Result<Plan, JobError> {
        match self.wrong.take() {
            Some(wrong) => Err(wrong),
            None => Plan::new(self),
        }
    }

    /// Returns a plan that shows the commands of the tasks, without a look at their files. It cannot be sent.
    pub fn command_lines(mut self) -> Result<Plan, JobError> {
        match self.wrong.take() {
            Some(wrong) => Err(wrong),
            None => Plan::lines(self),
        }
    }

    /// Sends the job with its files and returns as soon as the job has an id. `JobHandle::accepted`
    /// waits until the job is accepted.
    pub async fn submit(self, client: &Client) -> Result<JobHandle, ClientError> {
        let request = StepsPlan::from(self.plan()?).prepare(client, &mut |_| ()).await?.submit;
        let submission = client.submit(&request).await?;
        Ok(JobHandle { client: client.clone(), job: submission.job, request: request.into() })
    }
}
