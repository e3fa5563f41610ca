//! Options of `run`, `submit` and `map` for each task.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use filch_client::{JobBuilder, Plan};
use filch_types::manifest::InFile;
use filch_types::{Halt, JobId, NodeId};

use super::at_once::AtOnce;
use super::data;
use super::file_args::FileArgs;
use super::shell_context;
use crate::context::Context;
use crate::error::Error;
use crate::job_file;
use crate::options::TaskOptions;
use crate::plan::{PlanError, quote};
use crate::render::words;
use crate::submit::delivery_dir;

#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
pub(crate) struct TaskArgs {
    /// Input file or directory, copied to the node that runs the task; {in} is its path there
    /// [repeatable: {in2}, …]. PATH=NAME gives it another name there; patterns as in 'logs/*.log'; with ?
    /// in front, as in '?cache/', if it may be missing
    #[arg(short, long = "input", value_name = "PATH")]
    pub(crate) inputs: Vec<String>,
    /// Output file or directory, copied back from that node; {out} is its path there [repeatable:
    /// {out2}, …]. `results/` if several tasks add to it; patterns as in 'plots/*.png'; with ? in
    /// front, as in '?log.txt', if it may be missing
    #[arg(short, long = "output", value_name = "PATH")]
    pub(crate) outputs: Vec<String>,
    /// Directory for output files [default: the working directory]
    #[arg(long, value_name = "DIR", value_parser = crate::usage::path, help_heading = "Seldom needed")]
    pub(crate) output_dir: Option<PathBuf>,
    /// Give each task named data of the cluster, as `$FILCH_DATA/NAME` [repeatable]; NAME@2 is the second
    /// version. See `filch data`
    #[arg(long, value_name = "NAME")]
    pub(crate) data: Vec<String>,
    /// Set a variable in the task's environment, to a text that may have placeholders; NAME alone passes on
    /// the one that is set here [repeatable], and `_` all that are exported. Those that the command or its script names, as in
    /// $REF, are passed on without it
    #[arg(long, value_name = "NAME[=VALUE]")]
    pub(crate) env: Vec<String>,
    /// Run a Rust function that the nodes have under this name, with the words as arguments: noop,
    /// sleep, spin, fail, hash, or uts, which counts a tree and is split between nodes while it
    /// runs
    #[arg(long, alias = "handler", value_name = "NAME", help_heading = "Seldom needed")]
    pub(crate) function: Option<String>,
    /// Start this program once in each slot, and give it one task after another, with the words as
    /// their arguments: for programs that take long to start. See docs/workers.md for the protocol
    #[arg(
        long,
        value_name = "COMMAND",
        conflicts_with = "function",
        help_heading = "Seldom needed"
    )]
    pub(crate) worker: Option<String>,
    /// Run at most so many tasks of the job at once, in the whole cluster, or on a part of its
    /// slots: 8, 50%, -1 for all but one [default: as many as there are slots]
    #[arg(
        short,
        long,
        alias = "max-procs",
        short_alias = 'P',
        value_name = "N",
        allow_negative_numbers = true,
        default_value = "0",
        hide_default_value = true
    )]
    pub(crate) jobs: AtOnce,
    /// End the job after so many tasks: now,fail=1 soon,fail=3 now,success=1 soon,done=50%; `soon` lets
    /// running tasks end
    #[arg(long, value_name = "WHEN")]
    pub(crate) halt: Option<Halt>,
    /// Start at most one task of the job in this time, in the whole cluster, e.g. 500ms
    #[arg(long, value_name = "TIME", value_parser = crate::usage::limit, help_heading = "Seldom needed")]
    pub(crate) delay: Option<Duration>,
    /// Name of the job for display
    #[arg(long, help_heading = "Seldom needed")]
    pub(crate) name: Option<String>,
    /// Priority; jobs with a higher one run first
    #[arg(
        long,
        value_name = "N",
        default_value_t = 0,
        allow_negative_numbers = true,
        help_heading = "Seldom needed"
    )]
    pub(crate) priority: i16,
    /// Number of copies until the job is accepted [default: 3, or as many as there are nodes]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=8), help_heading = "Seldom needed")]
    pub(crate) copies: Option<u8>,
    #[command(flatten)]
    pub(crate) options: TaskOptions,
    #[command(flatten)]
    pub(crate) files: FileArgs,
    /// First job of the same command, whose tasks count for `-j`, too.
    #[arg(skip)]
    pub(crate) limited_with: Option<JobId>,
    /// What `--data` names, once the node was asked.
    #[arg(skip)]
    pub(crate) found: Vec<(InFile, Vec<NodeId>)>,
}

impl TaskArgs {
    /// Returns the job that runs these words. Its tasks are still to be added.
    pub(crate) fn job(&self, mut words: Vec<String>) -> Result<JobBuilder, Error> {
        if self.function.is_none() && self.worker.is_none() {
            job_file::refuse(&words)?;
        }
        if let Some(line) = joined(&words).filter(|_| !are_behind_dashes(&words)) {
            words = vec![line];
        }
        if let [line, option, ..] = words.as_slice()
            && is_line(line)
            && option.starts_with('-')
        {
            return Err(Error::usage(
                format!("`{option}` comes after the command, which is a whole line of shell"),
                "options of filch go before the command, those of the program into the line",
            ));
        }
        let mut job = match (&self.function, &self.worker) {
            (Some(name), _) => JobBuilder::function(name, words.iter()),
            (None, Some(line)) => JobBuilder::worker(line, words.iter()),
            (None, None) => self.command(&words),
        };
        job = self.inputs.iter().fold(self.files.enter(job)?, |job, path| job.input(path));
        job = self.outputs.iter().fold(job, |job, path| job.output(path));
        let data = self.found.iter().cloned();
        job = data.fold(job, |job, (file, nodes)| job.data(file, nodes));
        if self.files.go_along() {
            job = job.named_files_above();
        }
        for (name, value) in
            shell_context::variables(words.iter().chain(&self.worker).map(|w| w.as_str()))
        {
            job = job.env(name, value);
        }
        if self.files.here {
            job = set(job, shell_context::environment(true));
        }
        for variable in &self.env {
            job = match variable.split_once('=') {
                Some((name, value)) => job.variable(name, value),
                None if variable == "_" => set(job, shell_context::environment(false)),
                None if shell_context::is_function(variable) => job,
                None => {
                    let here = std::env::var(variable);
                    job.env(variable, here.map_err(|_| PlanError::Env(variable.clone()))?)
                }
            };
        }
        job = self.of_whole(job.each(|step| self.options.write(step)));
        let limited = self.jobs.tasks() > 0 || self.delay.is_some();
        let first = self.limited_with.filter(|_| limited);
        Ok(first.into_iter().fold(job, JobBuilder::limited_with))
    }
    /// Sets the options that concern the whole job.
    pub(crate) fn of_whole(&self, mut job: JobBuilder) -> JobBuilder {
        job = job.priority(self.priority);
        job = job.deliver_to(self.output_dir.clone().unwrap_or_else(|| PathBuf::from(".")));
        job = self.halt.into_iter().fold(job, JobBuilder::halt);
        job = self.delay.into_iter().fold(job, JobBuilder::delay);
        if self.jobs.tasks() > 0 {
            job = job.at_once(self.jobs.tasks());
        }
        job = self.name.iter().fold(job, JobBuilder::name);
        self.copies.into_iter().fold(job, JobBuilder::copies)
    }
    fn command(&self, words: &[String]) -> JobBuilder {
        let functions = shell_context::functions(words, &self.env);
        let mut job = match words {
            // Only bash knows exported functions.
            [line] if !functions.is_empty() => JobBuilder::shell_of("bash", line),
            _ if !functions.is_empty() => {
                let quoted: Vec<String> = words.iter().map(|word| quote(word)).collect();
                JobBuilder::shell_of("bash", quoted.join(" "))
            }
            // The values of each task are its command.
            [] => JobBuilder::shell_of(shell_context::shell(), ""),
            [line] if is_line(line) => JobBuilder::shell_of(shell_context::shell(), line),
            _ => JobBuilder::command(words.iter()),
        };
        for (name, value) in
            shell_context::variables(functions.iter().map(|(_, body)| body.as_str()))
        {
            job = job.env(name, value);
        }
        functions.iter().fold(job, |job, (name, body)| job.env(name, body))
    }
    /// Asks the node for what the options need: the named data, and the slots of the cluster.
    pub(crate) async fn ask(&mut self, cx: &Context) -> Result<(), Error> {
        self.found = data::inputs(cx, &self.data).await?;
        self.count_slots(cx).await
    }
    /// Compares `-j` with the slots of the cluster.
    async fn count_slots(&mut self, cx: &Context) -> Result<(), Error> {
        if self.jobs == AtOnce::default() {
            return Ok(());
        }
        let slots = cx.slots().await?;
        self.jobs = AtOnce::Tasks(self.jobs.of(slots));
        if self.jobs.tasks() > slots {
            cx.say(format_args!(
                "filch: -j {}: {} run at once, one in each slot; `filch up --slots N` gives a node more",
                self.jobs.tasks(),
                words::count(slots.into(), "task"),
            ));
        }
        Ok(())
    }
    /// Returns the checked job. Its tasks get the variables that their scripts name.
    pub(crate) fn plan(&self, job: JobBuilder) -> Result<Plan, Error> {
        let plan = job.plan().map_err(PlanError::from)?;
        let named = shell_context::named_in_scripts(&plan);
        Ok(plan.with_env(named).map_err(PlanError::from)?)
    }
    /// Says what goes along and what does not. Refuses too many bytes that nobody asked for.
    pub(crate) async fn check(&self, cx: &Context, plan: &Plan) -> Result<(), Error> {
        if !self.passes("PATH")
            && let Some(warning) = shell_context::other_program(cx, plan).await?
        {
            cx.warn(warning);
        }
        self.files.check(cx, plan.named_files(), plan.too_large())
    }
    /// Returns true if tasks have this variable as it is here.
    pub(crate) fn passes(&self, name: &str) -> bool {
        let is = |v: &String| v.split_once('=').map_or(v.as_str(), |(name, _)| name) == name;
        self.files.here || self.env.iter().any(is)
    }
    /// Adds the files that options of GNU parallel name to those of `-i` and `-o`.
    pub(crate) fn with_all_files(mut self) -> Self {
        self.inputs.extend(self.files.inputs());
        self.outputs.extend(self.files.outputs());
        self
    }
    pub(crate) fn has_outputs(&self) -> bool {
        !self.outputs.is_empty() || !self.files.outputs().is_empty()
    }
    /// Makes the directory that output files are written into, if there are any.
    pub(crate) fn make_output_dir(&self) -> Result<(), Error> {
        if self.has_outputs() {
            delivery_dir(self.output_dir.as_deref())?;
        }
        Ok(())
    }
}

/// Words that GNU parallel gives to a shell, and that hardly any program takes as an argument.
const OPERATORS: [&str; 11] = ["|", "|&", "||", "&&", ">", ">>", "<", "2>", "2>>", "2>&1", "&>"];

/// Returns the words as a line of shell if one of them is an operator, as in `sort {} \| uniq`.
/// The other words stay as they are.
fn joined(words: &[String]) -> Option<String> {
    let is_operator = |word: &String| OPERATORS.contains(&word.as_str());
    let line = words.iter().map(|word| if is_operator(word) { word.clone() } else { quote(word) });
    words.iter().any(is_operator).then(|| line.collect::<Vec<_>>().join(" "))
}

/// Returns true if `--` stands in front of these words on the command line: no shell looks at them then.
fn are_behind_dashes(words: &[String]) -> bool {
    let mut behind = std::env::args_os().skip_while(|arg| arg != "--").skip(1);
    behind.next().is_some_and(|first| words.first().is_some_and(|word| first == word.as_str()))
}

fn set(job: JobBuilder, variables: Vec<(String, String)>) -> JobBuilder {
    variables.into_iter().fold(job, |job, (name, value)| job.env(name, value))
}

/// Returns true if a single word is a whole line of shell, as people type it for `parallel` or
/// `ssh`, and not the name of a program.
pub(crate) fn is_line(word: &str) -> bool {
    word.contains(|c: char| c.is_whitespace() || ";|&<>()$`\"'".contains(c))
        && !Path::new(word).exists()
}
