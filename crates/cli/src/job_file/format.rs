//! The format of job files. Every table refuses unknown keys. Keys that are options of `filch map`
//! have the same names and meanings there. The comments are the texts of `filch schema`.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;

use indexmap::IndexMap;
use serde::Deserialize;
use toml::Spanned;
use utoipa::{OpenApi, ToSchema};

use super::options;

/// A job of several tasks, or maps of tasks, that can wait for each other and use each other's
/// files.
#[derive(Clone, Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct File {
    /// Name of the job, for display. Default: the name of the file.
    pub name: Option<String>,
    /// Jobs with a higher priority run first. Default: 0.
    pub priority: Option<i16>,
    /// Maximum number of tasks of the job that run at once, in the whole cluster.
    pub jobs: Option<u32>,
    /// Ends the job after so many tasks: `now,fail=1`, `soon,fail=3`, `now,success=1`, `soon,done=50%`.
    /// `soon` lets running tasks end.
    #[schema(value_type = Option<String>)]
    pub halt: Option<Spanned<Scalar>>,
    /// Minimum time between the starts of two tasks, in the whole cluster, as in `500ms`. A number is
    /// in seconds.
    #[schema(value_type = Option<Scalar>)]
    pub delay: Option<Spanned<Scalar>>,
    /// Number of copies until the job is accepted.
    pub copies: Option<u8>,
    /// Directory for output files. Default: the working directory.
    #[schema(value_type = Option<String>)]
    pub output_dir: Option<PathBuf>,
    /// Settings of all tasks that do not set them themselves.
    #[serde(default)]
    pub defaults: Settings,
    /// The tasks by name.
    #[schema(value_type = BTreeMap<String, Task>)]
    pub task: BTreeMap<Spanned<String>, Task>,
}

/// A task, or a map: one task for each value.
#[derive(Clone, Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Task {
    /// Command: a text is a line of shell; a list is a program with its arguments, run without a
    /// shell. `{}` is the value of the task, `{in}` and `{out}` are its files.
    #[schema(value_type = Option<Texts>)]
    pub run: Option<Spanned<Texts>>,
    /// Name of a function of the nodes that runs instead of a command, with `run` as its arguments.
    pub function: Option<String>,
    /// Program that starts once in each slot and gets one task after another, with `run` as their
    /// arguments.
    pub worker: Option<String>,

    /// One task for each of these values. A table of lists, as in `{ rate = [0.1, 0.01], seed = [1, 2] }`,
    /// gives a task for every combination, a list of tables one for each table; their names are
    /// placeholders: `{rate}`.
    #[schema(value_type = Option<Values>)]
    pub values: Option<Spanned<Values>>,
    /// One task for each file or directory here that matches this pattern, as in `photos/*.jpg`.
    #[schema(value_type = Option<Texts>)]
    pub glob: Option<Spanned<Texts>>,
    /// One task for each number, as in `1-1000` or `0-99:2`.
    #[schema(value_type = Option<String>)]
    pub array: Option<Spanned<String>>,
    /// One task for each line of this file.
    #[schema(value_type = Option<String>)]
    pub each_line: Option<Spanned<PathBuf>>,
    /// One task for each row of this table, whose first row names the columns: `{name}`. The columns of
    /// a file that ends with `.tsv` are separated by tabs.
    #[schema(value_type = Option<String>)]
    pub csv: Option<Spanned<PathBuf>>,
    /// One task for each line of this file, a JSON object whose keys are placeholders.
    #[schema(value_type = Option<String>)]
    pub from_json: Option<Spanned<PathBuf>>,
    /// Separator of the columns in `csv`, as in `;`, or of those in the lines of `each-line`, which are
    /// `{1}`, `{2}` and so on: a regular expression.
    #[schema(value_type = Option<String>)]
    pub colsep: Option<Spanned<String>>,
    /// True if a task takes one value from each source, false if there is one for every combination.
    /// Shorter sources begin again.
    #[serde(default)]
    pub link: bool,
    /// One task for each task of this one, with the same value. It starts when that one has
    /// succeeded, and finds its output files under the same paths.
    #[schema(value_type = Option<String>)]
    pub over: Option<Spanned<String>>,

    /// Tasks that must succeed before. Their output files are there under the same paths.
    #[schema(value_type = Option<Texts>)]
    pub needs: Option<Spanned<Texts>>,
    /// Tasks that must succeed before, without their files.
    #[schema(value_type = Option<Texts>)]
    pub after: Option<Spanned<Texts>>,

    /// Files and directories here that the task reads.
    #[schema(value_type = Option<Texts>)]
    pub input: Option<Spanned<Texts>>,
    /// Files and directories that the task leaves. They come back, unless another task needs them.
    #[schema(value_type = Option<Texts>)]
    pub output: Option<Spanned<Texts>>,
    /// True if the output files come back in any case, false if they never do.
    pub keep: Option<bool>,

    /// Variables in the environment of the task.
    #[serde(default)]
    pub env: BTreeMap<String, Scalar>,
    /// Of the tasks that could start, those with a higher priority start first. Default: 0.
    pub priority: Option<i16>,
}

/// Settings of all tasks.
#[derive(Clone, Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Settings {
    /// Variables in the environment of the tasks.
    #[serde(default)]
    pub env: BTreeMap<String, Scalar>,
}

/// A text or a list of texts.
#[derive(Clone, Debug, Deserialize, ToSchema)]
#[serde(untagged, expecting = "this key takes a text or a list of texts")]
pub(super) enum Texts {
    One(String),
    Many(Vec<String>),
}

impl Texts {
    pub fn list(&self) -> &[String] {
        match self {
            Texts::One(text) => std::slice::from_ref(text),
            Texts::Many(texts) => texts,
        }
    }
}

/// Values of the tasks: a list, columns with names, or rows with such columns.
#[derive(Clone, Debug, Deserialize, ToSchema)]
#[serde(
    untagged,
    expecting = "`values` takes a list of values, as in `[1, 2]`, or lists with names, as in `{ rate = [0.1, 0.01], seed = [1, 2] }`"
)]
pub(super) enum Values {
    List(Vec<Scalar>),
    Columns(Columns),
    Rows(Vec<Row>),
}

/// Lists of values by their names. Where a command names no value, it gets them in the order in which
/// they are written here.
#[derive(Clone, Debug, Deserialize, ToSchema)]
#[schema(value_type = BTreeMap<String, Vec<Scalar>>)]
pub(super) struct Columns(pub IndexMap<String, Vec<Scalar>>);

/// Values of one task by their names, in the order of the first table.
#[derive(Clone, Debug, Deserialize, ToSchema)]
#[schema(value_type = BTreeMap<String, Scalar>)]
pub(super) struct Row(pub IndexMap<String, Scalar>);

/// A value: text, a number, or true or false.
#[derive(Clone, Debug, Deserialize, ToSchema)]
#[serde(untagged, expecting = "a value is a text, a number, true or false")]
pub(super) enum Scalar {
    Text(String),
    Whole(i64),
    Number(f64),
    Bool(bool),
}

impl std::fmt::Display for Scalar {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Scalar::Text(text) => f.write_str(text),
            Scalar::Whole(n) => write!(f, "{n}"),
            Scalar::Number(n) => write!(f, "{n}"),
            Scalar::Bool(b) => write!(f, "{b}"),
        }
    }
}

impl Task {
    /// Returns where in the source the key of an option is that an error may be about.
    pub fn place(&self, key: &str) -> Option<Range<usize>> {
        let texts = match key {
            "input" => &self.input,
            "output" => &self.output,
            _ => &self.run,
        };
        texts.as_ref().map(Spanned::span)
    }
}

#[derive(OpenApi)]
#[openapi(components(schemas(File, Task, Settings, Texts, Values, Columns, Row, Scalar)))]
struct Schemas;

/// Returns the JSON Schema of job files.
pub(crate) fn schema() -> serde_json::Value {
    let mut components = serde_json::json!(Schemas::openapi().components);
    for table in ["Task", "Settings"] {
        let properties = &mut components["schemas"][table]["properties"];
        options::schema().for_each(|(name, schema)| properties[name] = schema);
    }
    serde_json::json!({
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "title": "filch job file",
        "$ref": "#/components/schemas/File",
        "components": components,
    })
}
