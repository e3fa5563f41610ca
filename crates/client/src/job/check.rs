//! Checks the files of every task: inputs must exist, nothing may prevent an output, and no output
//! may occur twice.

use std::collections::HashMap;
use std::path::Path;

use filch_types::manifest::Generator;
use filch_types::template::is_wild;
use filch_types::{OutputKind, limits, paths};

use super::JobError;
use super::files::{Files, There};
use super::implicit_inputs::is_covered;
use super::output_dir::{Obstacle, Target};
use super::outputs::{Collision, Outputs};
use super::plan::Plan;

/// Maximum number of tasks of an array whose files are looked for.
const NAMED_BY_NUMBERS: u32 = 100_000;

/// Results of checking the files of a job's tasks.
#[derive(Debug, Default)]
pub(super) struct Found {
    /// Different input files of the job.
    pub(super) files: Files,
    /// Inputs that have another path in the directory of some task than locally.
    pub(super) moved: Vec<usize>,
    /// True if a value names a file that goes along.
    pub(super) values_go: bool,
}

/// Checks the files and output paths of every task, if there are any. Returns the different input
/// files.
pub(super) fn tasks(plan: &Plan) -> Result<Found, JobError> {
    let mut found = Found::default();
    let values_may_go = !plan.implicit.is_off()
        && match plan.tasks {
            Generator::Items { .. } => true,
            Generator::Array { count, .. } => {
                plan.implicit.makes_names() && count <= NAMED_BY_NUMBERS
            }
            Generator::Once => false,
        };
    if plan.inputs.is_empty() && plan.step.outputs.is_empty() && plan.implicit.is_off() {
        return Ok(found);
    }
    let mut outputs = Outputs::default();
    let mut target = plan.deliver_to.as_deref().map(Target::new);
    let alike = !plan.own_inputs() && plan.step.outputs.is_empty() && !values_may_go;
    plan.walk(&mut |plan, task, values| {
        let inputs = inputs(plan, task, values, &mut found)?;
        let values_here = if values_may_go { values } else { &[] };
        let names = plan.implicit.names(values_here, plan.number(task));
        if let Err(path) = plan.implicit.of_patterns(values_here, plan.number(task)) {
            let why = "matches no file below this directory".to_owned();
            return Err(JobError::Input { task: of(plan, task), path, why });
        }
        let written = match names.as_slice() {
            [] => Vec::new(),
            _ => plan.written(task, values, &inputs, false),
        };
        for name in names {
            let place = plan.implicit.place(&name.text);
            let covered = |by| place.as_ref().is_some_and(|place| is_covered(place, by));
            if covered(&inputs) || !plan.implicit.goes(&name) {
                continue;
            }
            if covered(&written) {
                // Another task may read what this one writes.
                found.values_go |= values_may_go;
            } else if name.is_declared && found.files.find(&name.text).is_ok()
                || found.files.find_along(&name.text)
            {
                found.values_go |= name.varies;
            }
        }
        outputs_of(plan, (task, values), &inputs, &mut outputs, target.as_mut())?;
        Ok(!alike)
    })?;
    match outputs.check() {
        None => Ok(found),
        Some(collision) => Err(name(plan, &collision, &outputs)),
    }
}

/// Returns the task that an error about files names; `None` if the job has only one task.
fn of(plan: &Plan, task: u32) -> Option<u32> {
    (plan.count() > 1).then_some(task)
}

/// Checks the inputs of a task and returns their paths in its directory.
fn inputs(
    plan: &Plan,
    task: u32,
    values: &[String],
    found: &mut Found,
) -> Result<Vec<String>, JobError> {
    let task_no = of(plan, task);
    let mut all = Vec::with_capacity(plan.inputs.len());
    for (n, (path, place)) in plan.inputs_of(task, values).enumerate() {
        let bad = |why| JobError::Input { task: task_no, path: path.clone(), why };
        let file = found.files.find(&path).map_err(bad)?;
        let place = place.map_err(bad)?;
        if paths::normalise(&path).as_deref() != Ok(&place) && !found.moved.contains(&n) {
            found.moved.push(n);
        }
        all.push(Placed { place, file, path });
    }
    distinct(&all, &found.files, task_no)?;
    Ok(all.into_iter().map(|p| p.place).collect())
}

/// Checks the outputs of a task whose names are known before it runs.
fn outputs_of(
    plan: &Plan,
    (task, values): (u32, &[String]),
    inputs: &[String],
    outputs: &mut Outputs,
    mut target: Option<&mut Target>,
) -> Result<(), JobError> {
    let task_no = of(plan, task);
    let mut bytes = 0;
    for (output, path) in plan.step.outputs.iter().zip(plan.output_paths(task, values, inputs)) {
        let path =
            paths::normalise(&path).map_err(|why| JobError::Output { task: task_no, why })?;
        bytes += path.len();
        let known = path.split(is_wild).next().and_then(|known| known.rsplit_once('/'));
        let dir = match output.kind {
            OutputKind::Path => None,
            OutputKind::Changed => Some(""),
            OutputKind::Directory => Some(path.as_str()),
            OutputKind::Pattern => Some(known.map_or("", |(dir, _)| dir)),
        };
        if let Some(target) = target.as_deref_mut() {
            let free = match dir {
                None => target.check(&path),
                Some(dir) => target.enter(dir).map(drop),
            };
            let blocked = |Obstacle { part, is }| {
                let (path, dir) = (path.clone(), target.dir().to_owned());
                JobError::OutputBlocked { task: task_no, path, part, is, dir }
            };
            free.map_err(blocked)?;
        }
        match dir {
            None => outputs.add(task, &path),
            Some(dir) => outputs.add_directory(dir),
        }
    }
    if bytes > limits::INLINE_RESULT {
        return Err(JobError::LongOutputs(task_no));
    }
    Ok(())
}

/// Returns the error for a collision. Only hashes of the paths were kept, so their names are
/// found again.
fn name(plan: &Plan, collision: &Collision, outputs: &Outputs) -> JobError {
    // There is no error here, because every task was checked before.
    let of = |task: u32| plan.task(task).map(|t| t.outputs).unwrap_or_default();
    match *collision {
        Collision::Same(a, b) if a == b => {
            let all = of(a);
            let twice = all.iter().enumerate().find(|(i, path)| all[..*i].contains(path));
            let path = twice.map(|(_, path)| path.clone()).unwrap_or_default();
            JobError::TwiceOutput { task: a, path }
        }
        Collision::Same(a, b) => {
            let second = of(b);
            let path = of(a).into_iter().find(|p| second.contains(p)).unwrap_or_default();
            JobError::SameOutput { a, b, path }
        }
        Collision::IsDir(task) => {
            let path = of(task).into_iter().find(|path| outputs.is_dir(path)).unwrap_or_default();
            JobError::OutputIsDir { task, path }
        }
    }
}

/// Input of a task with its place.
struct Placed {
    /// Path in the task's directory.
    place: String,
    file: u32,
    path: String,
}

/// Checks that no two inputs of a task have the same place, and that none is below another. An
/// input that is named twice counts once. Inputs may lie in a directory that is itself an input.
fn distinct(all: &[Placed], files: &Files, task: Option<u32>) -> Result<(), JobError> {
    if all.len() < 2 {
        return Ok(());
    }
    let mut sorted: Vec<&Placed> = all.iter().collect();
    sorted.sort_by_key(|p| (p.place != ".", &p.place, p.file));
    let mut seen: HashMap<&str, &Placed> = HashMap::new();
    for new in sorted {
        let place = new.place.as_str();
        let above = place.match_indices('/').map(|(at, _)| &place[..at]);
        let clash = ["."].into_iter().chain(above).chain([place]).find_map(|at| {
            let old = *seen.get(at)?;
            let free = if at == place {
                // Entries are sorted, so the same file may come several times in a row.
                old.file == new.file
            } else {
                let inner = if at == "." { place } else { &place[at.len() + 1..] };
                files.is_directory(&old.path)
                    && match files.there(&Path::new(&old.path).join(inner)) {
                        There::Nothing => true,
                        There::File(n) => n == new.file,
                        There::Other => false,
                    }
            };
            (!free).then_some(old)
        });
        if let Some(old) = clash {
            let (first, second) = (old.path.clone(), new.path.clone());
            return Err(JobError::InputPlace { task, first, second, place: new.place.clone() });
        }
        seen.entry(place).or_insert(new);
    }
    Ok(())
}
