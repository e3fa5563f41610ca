//! Sets apart the inputs that a worker gets once, in its own directory, if its tasks have further ones of their own.

use filch_types::Output;
use filch_types::manifest::{InFile, Program, Step};
use filch_types::template::{Context, Part};

use super::error::{JobError, JobErrorKind};
use super::files::InputFile;
use super::plan::{Plan, Task};

/// Fails if an output would replace an input that is in the worker's directory: the task would begin it anew in its own.
pub(super) fn check_outputs(
    program: &Program,
    inputs: &[InputFile],
    outputs: &[Output],
) -> Result<(), JobError> {
    let fixed =
        inputs.iter().filter(|input| matches!(program, Program::Worker { .. }) && !input.varies());
    let mut places = fixed.filter_map(|input| input.of(&Context::default()).1.ok());
    let Some(place) = places.find(|place| outputs.iter().any(|o| o.path.is_text(place))) else {
        return Ok(());
    };
    let why = format!(
        "`{place}` is an input and an output, but a worker has it in its own directory, and writes in that of the task; give the input another name, as with `-i {place}=old`"
    );
    Err(JobErrorKind::Rule.error(&place, why))
}

/// The inputs of a step that are the same for all tasks. None if its program is no worker.
#[derive(Default)]
pub(super) struct WorkerInputs {
    files: Vec<InFile>,
    /// For each declared input, true if it is among them. Those come first among the inputs of a task.
    declared: Vec<bool>,
}

impl WorkerInputs {
    /// Finds them among all `inputs` of the first task.
    pub fn of(plan: &Plan, task: &Task<'_>, inputs: &[InFile]) -> Self {
        if !matches!(plan.step.program, Program::Worker { .. }) {
            return Self::default();
        }
        let declared: Vec<bool> = plan.inputs.iter().map(|input| !input.varies()).collect();
        let names = plan.implicit.names(&task.cx).unwrap_or_default();
        let is_fixed = |(n, file): &(usize, &InFile)| {
            let is_named = || {
                names
                    .iter()
                    .any(|name| !name.varies && name.place == file.path.trim_end_matches('/'))
            };
            declared
                .get(*n)
                .copied()
                .unwrap_or_else(|| plan.settings.data.contains(file) || is_named())
        };
        let files =
            inputs.iter().enumerate().filter(is_fixed).map(|(_, file)| file.clone()).collect();
        Self { files, declared }
    }

    /// Removes them from the inputs of a task.
    pub fn take_from(&self, inputs: &mut Vec<InFile>) {
        let mut declared = self.declared.iter().copied();
        inputs.retain(|file| !declared.next().unwrap_or_else(|| self.files.contains(file)));
    }

    /// Makes them the inputs of the step. Those come before the inputs of a task, so `{in}` gets other numbers.
    pub fn give_to(self, step: &mut Step) {
        let Program::Worker { args, .. } = &mut step.program else { return };
        let templates =
            args.iter_mut().chain(step.outputs.iter_mut().map(|output| &mut output.path));
        for part in templates.flat_map(|template| &mut template.0) {
            let Part::In(n) = part else { continue };
            let Some(is_fixed) = self.declared.get(usize::from(*n)) else { continue };
            let alike = self
                .declared
                .iter()
                .take(usize::from(*n))
                .filter(|other| *other == is_fixed)
                .count();
            let first = if *is_fixed { 0 } else { self.files.len() };
            *n = u8::try_from(first + alike).unwrap_or(u8::MAX);
        }
        step.inputs = self.files;
    }
}
