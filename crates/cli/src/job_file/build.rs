//! Makes a job from a job file.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

use filch_client::{JobBuilder, JobError, Need, Step, StepsError, StepsPlan};
use filch_sim::scenario::Invalid;
use filch_types::paths::normalise;
use filch_types::template::{TemplateError, is_wild};
use toml::Spanned;

use super::format::{Scalar, Settings, Texts};
use super::links::{Named, place, sorted};
use super::sources::{self, Tasks};
use super::{Parsed, options};
use crate::commands::at_once::AtOnce;
use crate::commands::task_args::TaskArgs;
use crate::plan::Names;

pub(super) fn plan(
    Parsed { source, mut file, defaults, options }: Parsed,
    name: &str,
    args: &TaskArgs,
) -> Result<StepsPlan, Invalid> {
    let source = source.as_str();
    let tasks = sorted(source, &mut file)?;
    let whole = TaskArgs {
        name: args.name.clone().or_else(|| file.name.clone()).or_else(|| Some(name.to_owned())),
        priority: if args.priority == 0 { file.priority.unwrap_or(0) } else { args.priority },
        jobs: match args.jobs.tasks() {
            0 => AtOnce::Tasks(file.jobs.unwrap_or(0)),
            _ => args.jobs,
        },
        copies: args.copies.or(file.copies),
        output_dir: args.output_dir.clone().or_else(|| file.output_dir.clone()),
        halt: args
            .halt
            .or(setting(source, "halt", &file.halt, |text| text.parse().map_err(str::to_owned))?),
        delay: args.delay.or(setting(source, "delay", &file.delay, crate::usage::limit)?),
        ..TaskArgs::default()
    };
    for task in &tasks {
        check_files(source, task, &tasks)?;
    }
    let mut steps: Vec<(Step, JobBuilder)> = Vec::with_capacity(tasks.len());
    let mut names: Vec<Names> = Vec::with_capacity(tasks.len());
    for (n, task) in tasks.iter().enumerate() {
        let (its_tasks, its_names) = sources::tasks(source, &tasks, n, (&steps, &names))?;
        let own = options.get(&task.name).cloned().unwrap_or_default();
        let options = options::parse(source, &defaults, &own)?;
        let job = job(source, task, &file.defaults, (its_tasks, &its_names))?;
        let job = job.each(|step| options.write(step));
        names.push(its_names);
        let needed = tasks.iter().flat_map(|t| &t.links).any(|l| l.to == n && l.files);
        let needs = task.links.iter().map(|l| Need { step: l.to, each: l.each, files: l.files });
        let step = Step {
            name: task.name.clone(),
            needs: needs.collect(),
            internal: !task.task.keep.unwrap_or(!needed),
            renews: task.task.keep.is_none(),
            priority: task.task.priority.unwrap_or(0),
        };
        steps.push((step, whole.of_whole(job).attended(false)));
    }
    StepsPlan::new(steps).map_err(|e| described(source, &tasks, e))
}

fn setting<T>(
    source: &str,
    key: &str,
    value: &Option<Spanned<Scalar>>,
    parse: impl Fn(&str) -> Result<T, String>,
) -> Result<Option<T>, Invalid> {
    let Some(value) = value else { return Ok(None) };
    let text = value.get_ref().to_string();
    let wrong = |why| Invalid::at(source, Some(value.span()), format!("{key} \"{text}\": {why}"));
    parse(&text).map(Some).map_err(wrong)
}

/// Returns the job of one task of the file, or of all tasks of a map.
fn job(
    source: &str,
    named: &Named,
    defaults: &Settings,
    (tasks, names): (Tasks<'_>, &Names),
) -> Result<JobBuilder, Invalid> {
    let (name, task) = (&named.name, &named.task);
    // Placeholders with names become numbered ones.
    let resolve = |key: &str, text: &str| match tasks {
        Tasks::Once => Ok(text.to_owned()),
        _ => names.resolve(text).map_err(|e| {
            let at = task.place(key).map(|span| place(source, &span, text));
            Invalid::at(source, at, format!("task \"{name}\": {e}"))
        }),
    };
    let resolved = |key: &str, texts: &Option<Spanned<Texts>>| {
        let all = texts.iter().flat_map(|texts| texts.get_ref().list());
        all.map(|text| resolve(key, text)).collect::<Result<Vec<String>, Invalid>>()
    };
    let words = resolved("run", &task.run)?;
    let mut job = match (&task.function, &task.worker, task.run.as_ref().map(Spanned::get_ref)) {
        (Some(_), Some(_), _) => {
            let text = format!("task \"{name}\" has both a `function` and a `worker`");
            return Err(Invalid::at(source, Some(named.at.clone()), text));
        }
        (Some(function), None, _) => JobBuilder::function(function, words),
        (None, Some(worker), _) => JobBuilder::worker(worker, words),
        (None, None, Some(Texts::One(_))) => JobBuilder::shell(words.concat()),
        (None, None, Some(Texts::Many(_))) => JobBuilder::command(words),
        (None, None, None) => {
            let text = format!("task \"{name}\" has no command");
            let hint = "add one, as in `run = \"sort -u list.txt\"`";
            return Err(Invalid::at(source, Some(named.at.clone()), text).hint(hint));
        }
    };
    job = resolved("input", &task.input)?.into_iter().fold(job, JobBuilder::input);
    job = resolved("output", &task.output)?.into_iter().fold(job, JobBuilder::output);
    let env: BTreeMap<&String, &Scalar> = defaults.env.iter().chain(&task.env).collect();
    for (name, value) in env {
        job = job.variable(name, resolve("env", &value.to_string())?);
    }
    Ok(tasks.of(job).named_files())
}

/// Refuses inputs and lists of values that another task of the file makes. A file of that name that is
/// here already is from an earlier run.
fn check_files(source: &str, named: &Named, all: &[Named]) -> Result<(), Invalid> {
    let task = &named.task;
    for list in [&task.each_line, &task.csv, &task.from_json].into_iter().flatten() {
        let path = list.get_ref().to_string_lossy();
        let makes = |other: &&Named| {
            let outputs = other.task.output.iter().flat_map(|o| o.get_ref().list());
            other.name != named.name && outputs.into_iter().any(|o| makes(o, &path, false))
        };
        if let Some(maker) = all.iter().find(makes) {
            let (name, maker) = (&named.name, &maker.name);
            let text = format!(
                "the values of task \"{name}\" come from `{path}`, which \"{maker}\" makes"
            );
            let hint = format!(
                "values are read when you submit: run \"{maker}\" first, in a file of its own"
            );
            return Err(Invalid::at(source, Some(list.span()), text).hint(hint));
        }
    }
    let Some(inputs) = &named.task.input else { return Ok(()) };
    for input in inputs.get_ref().list() {
        for (n, maker) in all.iter().enumerate().filter(|(_, t)| t.name != named.name) {
            let link = named.links.iter().find(|l| l.to == n && l.files);
            let outputs = maker.task.output.iter().flat_map(|o| o.get_ref().list());
            if !outputs.into_iter().any(|o| makes(o, input, link.is_some_and(|l| l.each))) {
                continue;
            }
            let text = format!(
                "the input `{input}` of task \"{}\" is made by \"{}\"",
                named.name, maker.name
            );
            let hint = match link {
                Some(_) => "it is there without being an input: leave it out".to_owned(),
                None => format!("write `needs = \"{}\"`, and leave the input out", maker.name),
            };
            let at = place(source, &inputs.span(), input);
            return Err(Invalid::at(source, Some(at), text).hint(hint));
        }
    }
    Ok(())
}

/// Returns whether a declared output is surely this input. Placeholders mean the same only if both
/// tasks have the same values.
fn makes(output: &str, input: &str, same_values: bool) -> bool {
    let output = output.strip_prefix('?').unwrap_or(output);
    // Tasks add files to such a directory; others in it can be from here.
    let is_shared = output.ends_with('/');
    if output.contains('{') || input.contains('{') {
        return same_values && output == input;
    }
    let (Ok(output), Ok(input)) = (normalise(output), normalise(input)) else { return false };
    output == input
        || !is_shared && Path::new(&input).starts_with(&output)
        || glob::Pattern::new(&output).is_ok_and(|p| p.matches(&input))
}

/// Returns an error with its place in the file.
fn described(source: &str, tasks: &[Named], e: StepsError) -> Invalid {
    let name = |n: usize| tasks.get(n).map_or("", |t| &t.name);
    match e {
        StepsError::Step { step, error } => {
            let text = format!("task \"{}\": {error}", name(step));
            let at = tasks.get(step).map(|task| at(source, task, &error));
            let invalid = Invalid::at(source, at, text);
            match hint(&error) {
                Some(hint) => invalid.hint(hint),
                None => invalid,
            }
        }
        StepsError::SameOutput { a, b, path } => {
            let text =
                format!("tasks \"{}\" and \"{}\" would both write `{path}`", name(a), name(b));
            let at = tasks.get(b).and_then(|t| t.task.place("output"));
            Invalid::at(source, at, text).hint("give one of the two files another name")
        }
        StepsError::NotNeeded { step, maker, path } => {
            let text =
                format!("task \"{}\" names `{path}`, which \"{}\" makes", name(step), name(maker));
            let task = tasks.get(step);
            let at = task.and_then(|t| Some(place(source, &t.task.place("run")?, &path)));
            Invalid::at(source, at, text).hint(format!("write `needs = \"{}\"`", name(maker)))
        }
        StepsError::Whole(error) => Invalid::at(source, None, error.to_string()),
    }
}

fn at(source: &str, named: &Named, error: &JobError) -> Range<usize> {
    let (key, word) = match error {
        JobError::Input { path, .. } => ("input", path.as_str()),
        JobError::InputPlace { second, .. } => ("input", second.as_str()),
        JobError::Output { .. }
        | JobError::OutputBlocked { .. }
        | JobError::SameOutput { .. }
        | JobError::TwiceOutput { .. }
        | JobError::OutputIsDir { .. }
        | JobError::LongOutputs { .. } => ("output", ""),
        JobError::Misplaced { place: "the input", text, .. } => ("input", text.as_str()),
        JobError::Misplaced { place: "the output", text, .. } => ("output", text.as_str()),
        JobError::Template(TemplateError::Unknown { text, .. }) => {
            let holds = |key: &&str| {
                let place = named.task.place(key);
                place.and_then(|at| source.get(at)).is_some_and(|value| value.contains(text))
            };
            (["input", "output"].into_iter().find(holds).unwrap_or("run"), text.as_str())
        }
        JobError::Retries(_) => ("retries", ""),
        _ => ("run", ""),
    };
    named.task.place(key).map_or(named.at.clone(), |span| place(source, &span, word))
}

/// Returns advice in terms of the file.
fn hint(error: &JobError) -> Option<&'static str> {
    Some(match error {
        JobError::Template(TemplateError::Unknown { .. }) => "a literal brace is written `{{`",
        JobError::Template(TemplateError::Missing { name, .. }) if name.starts_with("in") => {
            "`{in}` is an `input`, or the only file of a task that this one needs; several files have their names, as in `cat *.txt`"
        }
        JobError::Template(TemplateError::Missing { .. }) => {
            "`{out}` is an `output`, `{}` a value of `values`, `glob`, `array`, `each-line`, `csv`, `from-json` or `over`"
        }
        JobError::Input { path, .. } if path.contains(is_wild) => return crate::plan::hint(error),
        JobError::SameOutput { .. } => {
            "put something that differs into `output`: {#}, {/} or {/.}; a directory that all of them add to ends with a `/`"
        }
        _ => return None,
    })
}
