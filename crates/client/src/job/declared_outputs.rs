//! Names of the files that the steps of a job make. What has such a name here is from an earlier run:
//! it does not go along with the tasks of other steps.

use std::collections::HashSet;

use filch_types::paths::normalise;
use filch_types::template::{Part, Template, is_wild};
use filch_types::{Output, OutputKind};
use glob::{MatchOptions, Pattern};

use super::JobError;
use super::outputs::{Key, key};
use super::plan::Plan;

/// Values may contain a `/`, so a placeholder stands for any path.
const OPTIONS: MatchOptions = MatchOptions {
    case_sensitive: true,
    require_literal_separator: false,
    require_literal_leading_dot: false,
};

/// Files that steps make, by the number of the step.
#[derive(Debug, Default)]
pub(super) struct Made(Vec<Outputs>);

/// Outputs of one step.
#[derive(Debug, Default)]
struct Outputs {
    /// Declared files and directories.
    files: HashSet<Key>,
    /// Directories to which tasks add files.
    shared: HashSet<Key>,
    /// Directories that contain outputs, and those right above the declared files.
    above: HashSet<Key>,
    parents: HashSet<Key>,
    /// Names in `parents` that tasks with other values would make.
    names: Vec<Pattern>,
    /// Paths that an output with wildcards takes.
    paths: Vec<Pattern>,
}

impl Made {
    /// Adds the outputs of the next step.
    pub(super) fn add(&mut self, plan: &Plan) -> Result<(), JobError> {
        let mut made = Outputs::default();
        for output in &plan.step.outputs {
            made.declare(output);
        }
        plan.walk(&mut |plan, task, values| {
            let inputs: Vec<String> =
                plan.inputs_of(task, values).map(|(_, place)| place.unwrap_or_default()).collect();
            let paths = plan.output_paths(task, values, &inputs);
            for (output, path) in plan.step.outputs.iter().zip(paths) {
                made.expect(output.kind, &normalise(&path).unwrap_or(path));
            }
            Ok(!plan.step.outputs.is_empty())
        })?;
        self.0.push(made);
        Ok(())
    }

    /// Returns true if a file or directory comes from a step, for a task of `step`. What a pattern has
    /// `found` need only look like an output.
    pub(super) fn has(&self, place: &str, found: bool, step: usize) -> bool {
        let above = place.match_indices('/').map(|(at, _)| key(&place[..at]));
        let keys: Vec<Key> = above.chain([key(place)]).collect();
        let makes = |(n, made): (usize, &Outputs)| {
            keys.iter().any(|key| made.files.contains(key))
                || n != step && made.may_make(place, found, &keys)
        };
        self.0.iter().enumerate().any(makes)
    }

    /// Returns the step that surely makes a file, unless a task of `step` makes it or gets it from one
    /// of the steps in `known`.
    pub(super) fn maker(&self, place: &str, step: usize, known: &[usize]) -> Option<usize> {
        let above = place.match_indices('/').map(|(at, _)| key(&place[..at]));
        let keys: Vec<Key> = above.chain([key(place)]).collect();
        let makes = |made: &Outputs| keys.iter().any(|key| made.files.contains(key));
        let gets = |n: &usize| {
            self.0.get(*n).is_some_and(|made| makes(made) || made.may_make(place, true, &keys))
        };
        let maker = self.0.iter().position(makes)?;
        (maker != step && !known.iter().any(gets)).then_some(maker)
    }

    /// Returns true if steps write into this directory.
    pub(super) fn is_above(&self, place: &str) -> bool {
        let key = key(place);
        self.0.iter().any(|made| made.above.contains(&key))
    }
}

impl Outputs {
    /// Notes which names this output can have.
    fn declare(&mut self, output: &Output) {
        let text = |part: &Part| match part {
            Part::Text(text) if output.kind == OutputKind::Pattern => text.clone(),
            Part::Text(text) => Pattern::escape(text),
            _ => "*".to_owned(),
        };
        let pattern: String = output.path.0.iter().map(text).collect();
        let pattern = pattern.trim_start_matches("./");
        match output.kind {
            OutputKind::Pattern => self.paths.extend(Pattern::new(pattern)),
            OutputKind::Path if is_open(&output.path) => {
                let name = pattern.rsplit('/').next().unwrap_or(pattern);
                self.names.extend(Pattern::new(name));
            }
            _ => {}
        }
    }

    /// Notes an output of one task.
    fn expect(&mut self, kind: OutputKind, path: &str) {
        let path = match kind {
            OutputKind::Path => {
                self.files.insert(key(path));
                self.parents.insert(key(parent(path)));
                path
            }
            OutputKind::Directory => {
                self.shared.insert(key(path));
                path
            }
            OutputKind::Pattern => &path[..path.find(is_wild).unwrap_or(path.len())],
            OutputKind::Changed => return,
        };
        let mut dir = parent(path);
        while self.above.insert(key(dir)) && dir != "." {
            dir = parent(dir);
        }
    }

    fn may_make(&self, place: &str, found: bool, keys: &[Key]) -> bool {
        let like = |pattern: &Pattern, text: &str| pattern.matches_with(text, OPTIONS);
        let name = place.rsplit('/').next().unwrap_or(place);
        keys.last().is_some_and(|key| self.shared.contains(key))
            || found
                && (keys.iter().any(|key| self.shared.contains(key))
                    || self.paths.iter().any(|pattern| like(pattern, place))
                    || self.names.iter().any(|pattern| like(pattern, name))
                        && self.parents.contains(&key(parent(place))))
    }
}

/// Returns true if the path differs between tasks.
fn is_open(path: &Template) -> bool {
    path.0.iter().any(|part| !matches!(part, Part::Text(_)))
}

/// Returns the directory of a path; `.` is the directory of the task.
fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or(".", |(dir, _)| dir)
}
