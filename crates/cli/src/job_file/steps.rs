//! Makes a job from the steps of a job file.

use std::fmt::Display;
use std::path::Path;

use filch_client::{JobBuilder, JobError, JobErrorKind as Kind, StepsPlan};
use filch_sim::scenario::{Invalid, nearest};
use filch_types::limits::MAX_STEPS;
use filch_types::manifest::{Edge, EdgeKind};

use super::keys::StepKeys;
use super::sources;
use super::table::KeyTable;
use crate::commands::shell_context;
use crate::options::TaskOptions;
use crate::plan::{PlanError, Table};

/// A step of a job file.
pub(super) struct FileStep<'a> {
    pub name: &'a str,
    pub table: KeyTable<'a>,
    pub keys: StepKeys,
}

impl FileStep<'_> {
    /// Returns an error of this step, at a word in one of these keys.
    pub fn wrong(&self, keys: &[&str], word: &str, why: impl Display) -> Invalid {
        self.table.wrong(keys, word, format!("step \"{}\": {why}", self.name))
    }

    /// Returns the steps that it waits for, each behind the key that names it.
    pub fn links(&self) -> impl Iterator<Item = (&'static str, &String)> {
        let StepKeys { over, needs, after, .. } = &self.keys;
        let keys = [("over", over.as_slice()), ("needs", needs), ("after", after)];
        keys.into_iter().flat_map(|(key, names)| names.iter().map(move |name| (key, name)))
    }

    /// Returns what it waits for among the steps before it. What comes first says more: `needs` waits as `after` does.
    fn edges(&self, before: &[&FileStep<'_>]) -> Vec<Edge> {
        let mut edges: Vec<Edge> = Vec::new();
        for (key, name) in self.links() {
            let step = before.iter().position(|step| step.name == name).unwrap_or(0) as u16;
            let kind = if key == "over" { EdgeKind::Elementwise } else { EdgeKind::All };
            if edges.iter().all(|edge| edge.step != step) {
                edges.push(Edge { step, kind, files: key != "after" });
            }
        }
        edges
    }

    /// Returns the job of this step, with these tasks or a single one.
    fn job(&self, tasks: Option<&Table>) -> Result<JobBuilder, Invalid> {
        let (StepKeys { run, options, .. }, names) = (&self.keys, tasks.map(|tasks| &tasks.names));
        let wrong = |e: PlanError| {
            let word = if let PlanError::Column { name, .. } = &e { name } else { "" };
            self.wrong(&["run", "input", "output", "env"], word, &e)
        };
        let resolve = |word: &String| names.map_or(Ok(word.clone()), |names| names.resolve(word));
        let words: Vec<String> =
            run.iter().map(resolve).collect::<Result<_, _>>().map_err(wrong)?;
        let variables = shell_context::variables(words.iter().chain(&options.worker));
        let job = match (options.program(&words), self.table.get("run")) {
            (Some(job), _) => job,
            (None, Some(run)) if run.get_ref().is_str() => JobBuilder::shell(words.concat()),
            (None, _) => JobBuilder::command(words),
        };
        let job = shell_context::set(job, variables);
        let job = options.write(job, names).map_err(wrong)?.named_files();
        Ok(tasks.cloned().into_iter().fold(job, |job, tasks| tasks.add_to(job)))
    }

    /// Returns an error of its plan with its place in the file, and advice in terms of the file.
    fn described(&self, error: &JobError) -> Invalid {
        let keys: &[&str] = match error.kind {
            Kind::Input | Kind::NoMatch | Kind::InputPlace => &["input"],
            Kind::Output | Kind::OutputBlocked | Kind::SameOutput | Kind::OutputClash => {
                &["output"]
            }
            Kind::OfOtherStep => &["input", "run"],
            Kind::NoCommand => &[],
            _ => &["run", "input", "output", "env"],
        };
        let hint = match error.kind {
            Kind::NoCommand => Some("add one, as in `run = \"sort -u list.txt\"`"),
            Kind::NoFile => Some(
                "`{out}` is an `output`; `{in}` is an `input`, or the only file of a step that this one needs; several files have their names, as in `cat *.txt`",
            ),
            Kind::NoValue => Some(
                "`{}` is a value of `values`, `glob`, `array`, `each-line`, `csv`, `from-json` or `over`",
            ),
            Kind::SameOutput => Some(
                "put something that differs into `output`: {#}, {/} or {/.}; a directory that all of them add to ends with a `/`",
            ),
            Kind::Input => None,
            _ => crate::plan::hint(error),
        };
        Invalid { hint: hint.map(str::to_owned), ..self.wrong(keys, &error.about, error) }
    }
}

/// Returns the plan of a file. `whole` sets what concerns the whole job.
pub(super) fn plan(
    file: &KeyTable<'_>,
    output_dir: Option<&Path>,
    whole: &dyn Fn(JobBuilder) -> JobBuilder,
) -> Result<StepsPlan, Invalid> {
    let (defaults, mut all, mut sorted) = (file.inner("defaults")?, Vec::new(), Vec::new());
    defaults.parse::<TaskOptions>()?;
    if file.get("step").and(file.get("task")).is_some() {
        return Err(file
            .wrong(&["task"], "", "the file has both `step` and `task`")
            .hint("write `step`"));
    }
    let steps = file.inner(file.get("task").map_or("step", |_| "task"))?;
    for (name, _) in &steps.keys {
        let table = steps.inner(name)?.with(&defaults);
        all.push(FileStep { name, keys: table.parse()?, table });
    }
    if all.is_empty() || all.len() > MAX_STEPS {
        let why = format!("the file has {} steps, and needs 1 to {MAX_STEPS}", all.len());
        return Err(file
            .wrong(&[], "", why)
            .hint("a step begins with a line like `[step.convert]`"));
    }
    all.iter().try_for_each(|step| sort(&all, &mut vec![step], &mut sorted))?;
    let (mut jobs, mut tasks) = (Vec::new(), Vec::<Option<Table>>::new());
    for step in &sorted {
        let (own, edges) = (sources::tasks(step, &all, output_dir)?, step.edges(&sorted));
        let over = step.keys.over.as_ref().and(edges.first());
        tasks.push(over.map_or(own, |over| tasks[usize::from(over.step)].clone()));
        let job = whole(step.job(tasks[jobs.len()].as_ref())?);
        jobs.push(job.step(step.name, edges, step.keys.priority, step.keys.keep));
    }
    let mut plan = StepsPlan::new(jobs).map_err(|error| sorted[error.step].described(&error))?;
    plan.steps_mut().iter_mut().for_each(shell_context::set_for_scripts);
    Ok(plan)
}

/// Adds the last step of a path to `sorted`, behind those that it waits for. Each step of the path waits for the next.
fn sort<'a>(
    all: &'a [FileStep<'a>],
    path: &mut Vec<&'a FileStep<'a>>,
    sorted: &mut Vec<&'a FileStep<'a>>,
) -> Result<(), Invalid> {
    let is_new = |step: &&FileStep<'_>| sorted.iter().all(|known| known.name != step.name);
    let Some(step) = path.last().copied().filter(is_new) else { return Ok(()) };
    for (key, name) in step.links() {
        let wrong =
            |rest| step.table.wrong(&[key], name, format!("step \"{}\" needs {rest}", step.name));
        let Some(needed) = all.iter().find(|other| other.name == name) else {
            let names = all.iter().map(|other| other.name.to_owned());
            let others: Vec<String> = names.clone().filter(|name| name != step.name).collect();
            return Err(wrong(format!("\"{name}\"")).hint(match nearest(name, &others) {
                Some(near) => format!("did you mean \"{near}\"?"),
                None => {
                    format!("the steps of this file are {}", names.collect::<Vec<_>>().join(", "))
                }
            }));
        };
        if key != "over" && step.keys.over.as_ref() == Some(name) {
            return Err(wrong(format!("all tasks of \"{name}\", and is `over` it, too")).hint(format!(
                "leave one of them out, or put a step between that has `{key} = \"{name}\"`, and name that one here"
            )));
        }
        if let Some(begin) = path.iter().position(|other| other.name == name) {
            let names: Vec<_> =
                path[begin..].iter().map(|step| format!("\"{}\"", step.name)).collect();
            return Err(wrong(names.join(", which needs ")).hint("so none of its tasks can start"));
        }
        path.push(needed);
        sort(all, path, sorted)?;
        path.pop();
    }
    sorted.push(step);
    Ok(())
}
