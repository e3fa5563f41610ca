//! The keys of job files. They are read as options of the command line are, and most of them are such options.
//! The comments are the texts of `filch schema`.

use std::path::PathBuf;

use clap::{ArgAction, Args, Command};
use regex::Regex;
use serde_json::{Map, Value, json};

use crate::options::{JobOptions, TaskOptions};

/// Keys at the top of a file.
#[derive(Args)]
pub(super) struct FileKeys {
    /// Options of all steps that do not set them themselves
    #[arg(long)]
    defaults: bool,
    /// The steps by name
    #[arg(long, alias = "task")]
    step: bool,
    #[command(flatten)]
    pub job: JobOptions,
}

/// Keys of a step: one task, or one for each value.
#[derive(Args)]
pub(super) struct StepKeys {
    /// Command: a text is a line of shell; a list is a program with its arguments, run without a
    /// shell. `{}` is the value of the task, `{in}` and `{out}` are its files
    #[arg(long)]
    pub run: Vec<String>,
    /// One task for each of these values. A table of lists, as in `{ rate = [0.1, 0.01], seed = [1, 2] }`,
    /// gives a task for every combination, a list of tables one for each table; their names are
    /// placeholders: `{rate}`
    #[arg(long)]
    values: bool,
    /// One task for each file or directory here that matches this pattern, as in `photos/*.jpg`
    #[arg(long)]
    pub glob: Vec<String>,
    /// One task for each number, as in `1-1000` or `0-99:2`
    #[arg(long)]
    pub array: Option<String>,
    /// One task for each line of this file
    #[arg(long)]
    pub each_line: Option<PathBuf>,
    /// One task for each row of this table, whose first row names the columns: `{name}`. The columns of
    /// a file that ends with `.tsv` are separated by tabs
    #[arg(long)]
    pub csv: Option<PathBuf>,
    /// One task for each line of this file, a JSON object whose keys are placeholders
    #[arg(long)]
    pub from_json: Option<PathBuf>,
    /// Separator of the columns in `csv`, as in `;`, or of those in the lines of `each-line`, which are
    /// `{1}`, `{2}` and so on: a regular expression
    #[arg(long, value_parser = Regex::new)]
    pub colsep: Option<Regex>,
    /// Take one value from each source for a task, instead of all combinations; shorter sources begin again
    #[arg(long)]
    pub link: bool,
    /// One task for each task of this step, with the same value. It starts when that one has
    /// succeeded, and finds its output files under the same paths
    #[arg(long)]
    pub over: Option<String>,
    /// Steps that must succeed before. Their output files are there under the same paths
    #[arg(long)]
    pub needs: Vec<String>,
    /// Steps that must succeed before, without their files
    #[arg(long)]
    pub after: Vec<String>,
    /// True if the output files come back in any case, false if they never do. Without it, they do unless
    /// another step needs them
    #[arg(long)]
    pub keep: Option<bool>,
    /// Of the tasks that could start, those with a higher priority start first
    #[arg(long, default_value_t = 0)]
    pub priority: i16,
    #[command(flatten)]
    pub options: TaskOptions,
}

/// Keys whose values are more than an option can take. Others read them.
pub(super) const NESTED: [&str; 4] = ["defaults", "step", "task", "values"];

/// Returns the parser of some keys.
pub(super) fn parser<T: Args>() -> Command {
    T::augment_args(Command::new("keys").no_binary_name(true).disable_help_flag(true))
}

/// Returns the JSON Schema of job files.
pub(crate) fn schema() -> Value {
    let mut file = table::<FileKeys>();
    file["$schema"] = "https://json-schema.org/draft/2020-12/schema".into();
    file["title"] = "filch job file".into();
    file["properties"]["defaults"] = table::<TaskOptions>();
    file["properties"]["step"]["additionalProperties"] = table::<StepKeys>();
    file
}

fn table<T: Args>() -> Value {
    let key = |option: &clap::Arg| {
        let (name, help) = (option.get_long()?.to_owned(), option.get_help()?.to_string());
        let kinds: &[&str] = match option.get_action() {
            _ if NESTED.contains(&name.as_str()) => &["object", "array"],
            ArgAction::SetTrue => &["boolean"],
            ArgAction::Append => &["string", "array", "object"],
            _ => &["string", "number", "boolean"],
        };
        Some((name, json!({ "type": kinds, "description": help })))
    };
    let keys: Map<_, _> = parser::<T>().get_arguments().filter_map(key).collect();
    json!({ "type": "object", "properties": keys, "additionalProperties": false })
}
