//! Jobs that one command makes of its input, one after the other.

use std::collections::HashSet;
use std::sync::Arc;

use filch_types::limits;

use super::outputs::{Key, key};
use super::plan::Plan;
use super::{JobError, JobErrorKind};

/// Stands between the name of such a job and its number.
const PART: &str = ", part ";

/// The jobs that a command has made so far of input that still arrives.
#[derive(Debug, Default)]
pub struct Parts {
    count: u32,
    made: Arc<Declared>,
}

/// Outputs that the tasks of earlier parts declare, up to as many as a job has tasks.
#[derive(Clone, Debug, Default)]
pub(super) struct Declared {
    pub(super) files: HashSet<Key>,
    /// Directories that contain them, also further down.
    pub(super) dirs: HashSet<Key>,
}

impl Parts {
    /// Returns true before the first job.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns which part the job with this name is, from 1, if it is one.
    pub fn number(name: &str) -> Option<u32> {
        name.rsplit_once(PART)?.1.parse().ok()
    }

    /// Adds the next job. Its name says which part it is, so that nobody takes its results for all. Fails if one of
    /// its tasks would write the file of an earlier one.
    pub fn add(&mut self, plan: &mut Plan) -> Result<(), JobError> {
        if plan.made.files().any(|file| self.made.files.contains(&file)) {
            plan.walk(&mut |task| {
                let Some(path) =
                    task.outputs.iter().find(|path| self.made.files.contains(&key(path)))
                else {
                    return Ok(true);
                };
                let why =
                    format!("task {} would write `{path}`, as an earlier one does", task.cx.index);
                Err(JobErrorKind::SameOutput.error("", why))
            })?;
        }
        // The plan before has been sent, so nothing is copied.
        let made = Arc::make_mut(&mut self.made);
        if made.files.len() < limits::MAX_TASKS as usize {
            made.files.extend(plan.made.files());
            made.dirs.extend(plan.made.dirs());
        }
        plan.of_parts = self.made.clone();
        self.count += 1;
        let (name, ending) = (&mut plan.settings.spec.name, format!("{PART}{}", self.count));
        name.replace_range(name.floor_char_boundary(limits::MAX_NAME - ending.len()).., &ending);
        Ok(())
    }
}
