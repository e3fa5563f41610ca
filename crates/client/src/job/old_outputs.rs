//! Results of an earlier run in the directories that go along. They stay out: a task must not take an old
//! result for its own.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use filch_api::routes;
use filch_types::{OutputKind, text};
use glob::Pattern;

use super::JobError;
use super::implicit_inputs::is_covered;
use super::plan::Plan;

impl Plan {
    /// Returns the files and directories that tasks are about to write inside of those `inputs` that are
    /// directories, unless a task names them itself.
    pub(super) fn stale(&self, inputs: &[String]) -> Result<BTreeSet<PathBuf>, JobError> {
        let mut stale = BTreeSet::new();
        let dirs = inputs.iter().filter(|path| path.ends_with('/'));
        let (Some(to), true) = (&self.deliver_to, dirs.clone().next().is_some()) else {
            return Ok(stale);
        };
        let here = &crate::working_dir()?;
        let to = &here.join(to);
        let dirs: Vec<PathBuf> = dirs.map(|dir| whole(here, dir)).collect();
        let is_known = |kind| matches!(kind, OutputKind::Path | OutputKind::Directory);
        if !self.step.outputs.iter().any(|output| is_known(output.kind)) {
            return Ok(stale);
        }
        let mut bytes = 0;
        self.walk(&mut |plan, task, values| {
            let inputs = plan.places(task, values);
            let paths = plan.output_paths(task, values, &inputs);
            for (_, path) in plan.step.outputs.iter().zip(paths).filter(|(o, _)| is_known(o.kind)) {
                let path = whole(to, &path);
                let inside = dirs.iter().any(|dir| path != *dir && path.starts_with(dir));
                if inside && path.symlink_metadata().is_ok() {
                    bytes += path.as_os_str().len();
                    stale.insert(path);
                }
            }
            Ok(bytes < routes::MAX_BODY / 4)
        })?;
        if stale.is_empty() {
            return Ok(stale);
        }
        let mut keep = |path: &str| {
            for path in whole(here, path).ancestors() {
                stale.remove(path);
            }
        };
        self.walk(&mut |plan, task, values| {
            values.iter().for_each(|value| keep(value));
            plan.inputs_of(task, values).for_each(|(path, _)| keep(&path));
            let written = plan.written(task, values, &plan.places(task, values), false);
            for name in plan.implicit.names(values, plan.number(task)) {
                let place = plan.implicit.place(&name.text);
                if !name.is_found && place.is_some_and(|place| !is_covered(&place, &written)) {
                    keep(&name.text);
                }
            }
            Ok(true)
        })?;
        Ok(stale)
    }

    /// Returns an output of an earlier run that is where a task would put its own, unless the task has
    /// it as an input.
    pub(super) fn old_output(&self) -> Result<Option<String>, JobError> {
        let Some(to) = &self.deliver_to else { return Ok(None) };
        let mut old = None;
        self.walk(&mut |plan, task, values| {
            let inputs = plan.places(task, values);
            let paths = plan.output_paths(task, values, &inputs);
            let mut outputs = plan.step.outputs.iter().zip(paths);
            old = outputs
                .find(|(output, path)| !inputs.contains(path) && is_there(to, output.kind, path))
                .map(|(_, path)| path);
            Ok(old.is_none() && !plan.step.outputs.is_empty())
        })?;
        Ok(old)
    }

    /// Returns the places of the declared inputs in the directory of a task.
    fn places(&self, task: u32, values: &[String]) -> Vec<String> {
        self.inputs_of(task, values).map(|(_, place)| place.unwrap_or_default()).collect()
    }
}

/// Returns true if a directory has what an output of this kind would leave.
fn is_there(dir: &Path, kind: OutputKind, path: &str) -> bool {
    let at = dir.join(text::to_path(path));
    match kind {
        OutputKind::Path => at.symlink_metadata().is_ok(),
        OutputKind::Directory => at.read_dir().is_ok_and(|mut entries| entries.next().is_some()),
        OutputKind::Pattern => {
            let pattern = format!("{}/{path}", Pattern::escape(&dir.to_string_lossy()));
            glob::glob(&pattern).is_ok_and(|mut found| found.next().is_some())
        }
        OutputKind::Changed => false,
    }
}

/// Returns the whole path of a name in `dir`, without `.` in it.
fn whole(dir: &Path, name: &str) -> PathBuf {
    dir.join(text::to_path(name)).components().collect()
}
