//! The values of a job's tasks, read from its item lists, for display.

use std::sync::{Mutex, PoisonError};

use bytes::Bytes;
use filch_types::codec::CodecError;
use filch_types::items::{BLOCK, Item, Reader};
use filch_types::manifest::{Generator, InFile, Step};
use filch_types::template::Context;
use filch_types::{JobId, JobSpec, Output, paths, shell};

use crate::{Client, ClientError};

/// Maximum length of an item list that a client reads.
const MAX_LIST: u64 = 4 * 1024 * 1024 * 1024;

/// A table of the tasks' values.
#[derive(Debug, Default)]
pub struct Values {
    steps: Vec<StepValues>,
}

/// Values of one step of tasks.
#[derive(Debug)]
struct StepValues {
    /// Name of the step. Empty if the job has no steps with names.
    name: String,
    step: Step,
    list: Option<Reader<Bytes>>,
    /// Block of the list that was read last, with its number: most look at one task after the other.
    last: Mutex<Option<(u32, Vec<Item>)>>,
    /// Names of the values, if they have any.
    columns: Vec<String>,
}

impl Values {
    /// Creates the table from a specification and its item lists, in the order of the steps that
    /// have one.
    pub fn new(spec: &JobSpec, lists: Vec<Bytes>) -> Result<Self, ClientError> {
        let mut lists = lists.into_iter();
        let mut steps = Vec::new();
        let damaged = |e: CodecError| ClientError::Protocol(e.to_string());
        for (n, step) in spec.steps.iter().enumerate() {
            let list = match step.tasks.list() {
                Some(_) => {
                    let missing = || ClientError::Protocol("an item list is missing".into());
                    Some(Reader::new(lists.next().ok_or_else(missing)?).map_err(damaged)?)
                }
                None => None,
            };
            let columns = list.as_ref().map_or(Ok(Vec::new()), Reader::names).map_err(damaged)?;
            let name = spec.step_name(n).unwrap_or_default().to_owned();
            steps.push(StepValues {
                name,
                step: step.clone(),
                list,
                last: Mutex::default(),
                columns,
            });
        }
        Ok(Self { steps })
    }
    /// Reads the item lists of a job through its node.
    pub async fn load(client: &Client, job: JobId, spec: &JobSpec) -> Result<Self, ClientError> {
        Self::new(spec, item_lists(client, job, spec).await?)
    }
    /// Returns the step of a task, and the number of the task in it, from 0.
    fn find(&self, task: u32) -> Option<(&StepValues, u32)> {
        let mut number = task;
        for values in &self.steps {
            if number < values.step.tasks.count() {
                return Some((values, number));
            }
            number -= values.step.tasks.count();
        }
        None
    }
    fn item(&self, task: u32) -> Option<Item> {
        let (step, number) = self.find(task)?;
        let Some(list) = &step.list else {
            return step.step.tasks.item::<Bytes>(None, number).ok();
        };
        let (block, place) = (number / BLOCK, (number % BLOCK) as usize);
        let mut last = step.last.lock().unwrap_or_else(PoisonError::into_inner);
        if last.as_ref().is_none_or(|(known, _)| *known != block) {
            *last = Some((block, list.block(block).ok()?));
        }
        last.as_ref()?.1.get(place).cloned()
    }
    /// Returns the number of a task for `{#}`, from 0, by its index in the job.
    pub fn number(&self, task: u32) -> u32 {
        let number = self.item(task).and_then(|item| item.number);
        number.or(self.find(task).map(|(_, number)| number)).unwrap_or(task)
    }
    /// Returns the values of a task by its index in the job. Empty if the task has none.
    pub fn of(&self, task: u32) -> Vec<String> {
        self.item(task).map(|item| item.values).unwrap_or_default()
    }
    /// Returns the command of a task as a line of shell, by its index in the job.
    pub fn line(&self, task: u32) -> String {
        let Some((StepValues { step, .. }, number)) = self.find(task) else { return String::new() };
        let item = self.item(task).unwrap_or_default();
        let place = |file: &InFile| file.path.trim_end_matches('/').to_owned();
        let inputs: Vec<String> = step.inputs.iter().chain(&item.inputs).map(place).collect();
        let index = item.number.unwrap_or(number);
        let cx = Context { values: &item.values, inputs: &inputs, index, ..Context::default() };
        let path =
            |output: &Output| paths::normalise(&output.path.expand_path(&cx)).unwrap_or_default();
        let outputs: Vec<String> = step.outputs.iter().map(path).collect();
        shell::expand(&step.program.line(), &Context { outputs: &outputs, ..cx })
    }
    /// Returns the input files that only this task has, by its index in the job.
    pub fn files(&self, task: u32) -> Vec<InFile> {
        self.item(task).map(|item| item.inputs).unwrap_or_default()
    }
    /// Returns the names of the values of the first step. There are none if the values have no names.
    pub fn columns(&self) -> &[String] {
        self.steps.first().map_or(&[], |step| &step.columns)
    }
    /// Returns the values of a task for people, with their names: `lr=0.1 seed=7`.
    pub fn text(&self, task: u32) -> String {
        let columns = self.find(task).map_or(&[][..], |(step, _)| &step.columns);
        let names = columns.iter().map(String::as_str).chain(std::iter::repeat(""));
        let value = |(value, name): (String, &str)| match name {
            "" => value,
            name => format!("{name}={value}"),
        };
        self.of(task).into_iter().zip(names).map(value).collect::<Vec<_>>().join(" ")
    }
    /// Returns the name of a task's step. Empty if the job has no steps with names.
    pub fn step(&self, task: u32) -> &str {
        self.find(task).map_or("", |(step, _)| &step.name)
    }
    /// Returns what tells a task from the others: `train: lr=0.1 seed=7`. Empty if nothing does.
    pub fn label(&self, task: u32) -> String {
        match (self.step(task), self.text(task)) {
            ("", text) => text,
            (step, text) if text.is_empty() => step.to_owned(),
            (step, text) => format!("{step}: {text}"),
        }
    }
    /// Returns true if the job has steps with names.
    pub fn has_steps(&self) -> bool {
        self.steps.iter().any(|step| !step.name.is_empty())
    }
    /// Returns true if tasks wait for other tasks of the job.
    pub fn has_order(&self) -> bool {
        self.steps.iter().any(|values| !values.step.needs.is_empty())
    }
}

/// Returns the item lists of a job, in the order of the steps that have one.
async fn item_lists(
    client: &Client,
    job: JobId,
    spec: &JobSpec,
) -> Result<Vec<Bytes>, ClientError> {
    let mut lists = Vec::new();
    for step in &spec.steps {
        if let Generator::Items { list, len, .. } = step.tasks {
            if len > MAX_LIST {
                return Err(ClientError::Protocol("an item list is longer than 4 GiB".into()));
            }
            let max = usize::try_from(len).unwrap_or(usize::MAX);
            lists.push(client.blob_bytes(list, Some(job), max).await?);
        }
    }
    Ok(lists)
}
