//! Jobs that one command makes of its input, one after the other.

use std::collections::HashSet;

use filch_types::limits;

use super::outputs::{Key, key};
use super::plan::Plan;
use super::{JobError, JobErrorKind};

/// The jobs that a command has made so far of input that still arrives.
#[derive(Debug, Default)]
pub struct Parts {
    count: u32,
    /// Files that their tasks declare, up to as many as a job has tasks.
    files: HashSet<Key>,
}

impl Parts {
    /// Returns true before the first job.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Adds the next job. Its name says which part it is, so that nobody takes its results for all. Fails if one of
    /// its tasks would write the file of an earlier one.
    pub fn add(&mut self, plan: &mut Plan) -> Result<(), JobError> {
        if plan.made.files().any(|file| self.files.contains(&file)) {
            plan.walk(&mut |task| {
                let Some(path) = task.outputs.iter().find(|path| self.files.contains(&key(path)))
                else {
                    return Ok(true);
                };
                let why =
                    format!("task {} would write `{path}`, as an earlier one does", task.cx.index);
                Err(JobErrorKind::SameOutput.error("", why))
            })?;
        }
        if self.files.len() < limits::MAX_TASKS as usize {
            self.files.extend(plan.made.files());
        }
        self.count += 1;
        let (name, ending) = (&mut plan.settings.spec.name, format!(", part {}", self.count));
        name.replace_range(name.floor_char_boundary(limits::MAX_NAME - ending.len()).., &ending);
        Ok(())
    }
}
