//! Errors in the description of a job.

use std::path::PathBuf;

use filch_types::limits;
use filch_types::manifest::ManifestError;
use filch_types::paths::PathError;
use filch_types::template::TemplateError;

/// Reason why a job is invalid. Tasks are named by their number, from 0.
#[derive(Clone, Debug, thiserror::Error)]
pub enum JobError {
    /// A placeholder in a word, an input or an output is invalid.
    #[error(transparent)]
    Template(#[from] TemplateError),
    /// The job has no command.
    #[error("no command")]
    NoCommand,
    /// The job has too many tasks.
    #[error("{0} tasks; a job has at most {max}", max = limits::MAX_TASKS)]
    TooMany(u64),
    /// A value of this task is too long.
    #[error("a value of task {0} is longer than {max} KiB", max = limits::MAX_TEXT / 1024)]
    LongValue(u64),
    /// Tasks do not all have the same number of values.
    #[error("task {task} has {got} values, the tasks before it have {want}")]
    Uneven {
        /// Number of the task.
        task: u64,
        /// Number of its values.
        got: usize,
        /// Number of values of the other tasks.
        want: usize,
    },
    /// A placeholder is used where it has no meaning.
    #[error("`{placeholder}` cannot be used in {place} `{text}`: {why}")]
    Misplaced {
        /// The placeholder.
        placeholder: &'static str,
        /// Kind of the text that contains the placeholder.
        place: &'static str,
        /// The text.
        text: String,
        /// Reason why the placeholder cannot be used there.
        why: &'static str,
    },
    /// The command names a file in the home of the user, by this path in it.
    #[error("`~/{0}` is in your home, and tasks have one of their own")]
    Home(String),
    /// An input cannot be read.
    #[error("{}the input `{path}` {why}", of_task(*task))]
    Input {
        /// Number of the task; `None` if the job has only one.
        task: Option<u32>,
        /// Path of the file.
        path: String,
        /// The reason.
        why: String,
    },
    /// Two inputs would have the same place in the task's directory.
    #[error("{}the inputs `{first}` and `{second}` would both be `{place}` in the task's directory", of_task(*task))]
    InputPlace {
        /// Number of the task; `None` if the job has only one.
        task: Option<u32>,
        /// Path of one input.
        first: String,
        /// Path of the other input.
        second: String,
        /// The common place.
        place: String,
    },
    /// The path of an output cannot be used.
    #[error("{}output: {why}", of_task(*task))]
    Output {
        /// Number of the task; `None` if the job has only one.
        task: Option<u32>,
        /// Reason why the path cannot be used.
        why: PathError,
    },
    /// An existing file prevents an output.
    #[error("{}output `{path}`: `{part}` is {is} in {}", of_task(*task), dir.display())]
    OutputBlocked {
        /// Number of the task; `None` if the job has only one.
        task: Option<u32>,
        /// Path of the output.
        path: String,
        /// Component of the path that exists already.
        part: String,
        /// Kind of the existing file.
        is: &'static str,
        /// Directory for output files.
        dir: PathBuf,
    },
    /// Two tasks would write the same file.
    #[error("tasks {a} and {b} would both write `{path}`")]
    SameOutput {
        /// Number of one task.
        a: u32,
        /// Number of the other task.
        b: u32,
        /// Path of the file.
        path: String,
    },
    /// A task would write the same file twice.
    #[error("two outputs of task {task} would both be `{path}`")]
    TwiceOutput {
        /// Number of the task.
        task: u32,
        /// Path of the file.
        path: String,
    },
    /// A file of one task has the name of a directory of another task.
    #[error(
        "task {task} would write the file `{path}`, which is a directory in the output of another one"
    )]
    OutputIsDir {
        /// Number of the task.
        task: u32,
        /// The path.
        path: String,
    },
    /// The paths of the outputs are too long in all: of this task, or of the only one.
    #[error("{}the paths of its outputs are longer than {} bytes in all", of_task(*.0), limits::INLINE_RESULT)]
    LongOutputs(Option<u32>),
    /// The name of an environment variable is invalid.
    #[error("`{0}` cannot be the name of an environment variable")]
    Env(String),
    /// The number of retries is too high.
    #[error("{0} retries; a task gets at most {max}", max = limits::MAX_RETRIES)]
    Retries(u16),
    /// The command has too many words.
    #[error("the command has {0} words; a task takes at most {max}", max = limits::MAX_ARGV)]
    Words(usize),
    /// A name is too long.
    #[error("the name of the {0} has {1} bytes; at most {max}", max = limits::MAX_NAME)]
    Name(&'static str, usize),
    /// The name of the function is empty.
    #[error("the name of the function is empty")]
    NoFunction,
    /// The job breaks a rule that holds for all jobs.
    #[error("this job is not possible: {}", plainly(.0))]
    Rule(#[from] ManifestError),
    /// The description of the job is too long.
    #[error("the job's description is longer than {} KiB: put what is long into a file that goes along", limits::MAX_MANIFEST / 1024)]
    Description,
    /// The list of values cannot be packed.
    #[error("the values do not fit a list: {0}")]
    List(String),
    /// The working directory was deleted.
    #[error("the working directory does not exist any more")]
    NoWorkingDir,
    /// A path is not UTF-8.
    #[error("the path `{}` is not UTF-8", .0.display())]
    NotUtf8(PathBuf),
}

fn of_task(task: Option<u32>) -> String {
    task.map(|n| format!("task {n}: ")).unwrap_or_default()
}

/// Returns the message without the word "manifest", which users do not know.
fn plainly(error: &ManifestError) -> String {
    match error {
        ManifestError::Rule(what) => (*what).to_owned(),
        other => other.to_string(),
    }
}
