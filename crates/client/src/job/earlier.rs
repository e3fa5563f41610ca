//! Files of earlier steps that `{in}` can name. Their paths follow from the values of the task, so the
//! command gets them as text.

use filch_types::manifest::{Edge, EdgeKind, Program, Step};
use filch_types::template::{Part, Template, is_wild};
use filch_types::{Output, OutputKind, paths, shell};

use super::JobError;
use super::plan::Plan;

/// Files of earlier steps that each task of a step surely gets.
#[derive(Clone, Debug, Default)]
pub(super) struct Earlier {
    /// Paths of the files, in terms of the values of the tasks.
    paths: Vec<Template>,
    /// Number of them that come before the inputs of the step itself: those of the task that each one
    /// follows.
    first: usize,
    /// Output of that task which `{in}` should count, and cannot. Further ones that may be missing need not count.
    unknown: Option<Output>,
}

impl Earlier {
    /// Returns the files of these steps up to the first whose path is not known.
    pub(super) fn of(steps: &[Plan], needs: &[Edge]) -> Self {
        let mut earlier = Self::default();
        for need in needs.iter().filter(|need| need.files) {
            let (plan, each) =
                (steps.get(usize::from(need.step)), need.kind == EdgeKind::Elementwise);
            let Some(plan) = plan.filter(|plan| each || plan.count() == 1) else { break };
            let (all, before) = (plan.step.outputs.len(), earlier.paths.len());
            earlier.paths.extend((0..all).map_while(|output| path(plan, output, each)));
            if each {
                earlier.first = earlier.paths.len();
                let rest = &plan.step.outputs[earlier.first - before..];
                let counts = earlier.first == before || rest.iter().any(is_sure);
                earlier.unknown = rest.first().filter(|_| counts).cloned();
            }
            if earlier.paths.len() < before + all {
                break;
            }
        }
        earlier
    }

    pub(super) fn paths(&self) -> &[Template] {
        &self.paths
    }

    pub(super) fn len(&self) -> usize {
        self.paths.len()
    }

    /// Numbers `{in}` anew, so that the step's own inputs come first.
    pub(super) fn sort(&self, template: &mut Template, inputs: usize) {
        for part in &mut template.0 {
            if let Part::In(n) = part {
                let old = usize::from(*n);
                let new = match old.checked_sub(self.first) {
                    None => inputs + old,
                    Some(own) if own < inputs => own,
                    Some(_) => old,
                };
                *n = u8::try_from(new).unwrap_or(u8::MAX);
            }
        }
    }

    /// Refuses an `{in}` that would count a file whose path is not known. `place` is where the template stands.
    pub(super) fn check(&self, template: &Template, place: &str) -> Result<(), JobError> {
        let is_behind = |part: &&Part| matches!(part, Part::In(n) if usize::from(*n) >= self.first);
        let Some((output, part)) = self.unknown.as_ref().zip(template.0.iter().find(is_behind))
        else {
            return Ok(());
        };
        let why = format!(
            "it counts the output `{output}` of the step before, whose path is not known in advance; write the path itself"
        );
        let name = Template(vec![part.clone()]).to_string();
        Err(JobError::misplaced(&name, place, &template.to_string(), &why))
    }

    /// Replaces the placeholders of these files in the program and the variables of a step.
    pub(super) fn name(
        &self,
        step: &mut Step,
        inputs: usize,
        values: usize,
    ) -> Result<(), JobError> {
        if self.paths.is_empty() {
            return Ok(());
        }
        let variables = step.env.iter_mut().map(|(_, value)| value);
        variables.chain(&mut step.launch.workdir).for_each(|text| self.fill(text, inputs));
        if let Program::Shell { line, .. } = &mut step.program {
            let pasted = shell::paste(line, |part| self.find(part, inputs), values, &mut step.env);
            *line = pasted.map_err(|path| {
                let why = "write its end without quotes: <<END";
                JobError::misplaced("{in}", "a here-document for", &path.to_string(), why)
            })?;
            return Ok(());
        }
        if let Program::Command { argv } = &mut step.program
            && let Some(program) = argv.first_mut()
            && let [part] = program.0.as_slice()
            && let Some(path) = self.find(part, inputs)
        {
            *program = path.as_program();
        }
        step.program.args_mut().iter_mut().for_each(|word| self.fill(word, inputs));
        Ok(())
    }

    /// Replaces them in an output. Refuses a name that has a meaning there, as `a[1]` has.
    pub(super) fn name_output(&self, output: &mut Output, inputs: usize) -> Result<(), JobError> {
        let is_odd = |path: &String| match output.kind {
            OutputKind::Path => path.starts_with('?'),
            _ => path.contains(is_wild) || path.starts_with('+'),
        };
        let named = output.path.0.iter().filter_map(|part| self.find(part, inputs));
        if let Some(path) = named.map(Template::to_string).find(is_odd) {
            let why = "that name would be a pattern; give one of the two outputs another name";
            return Err(JobError::misplaced("{in}", "an output for", &path, why));
        }
        self.fill(&mut output.path, inputs);
        Ok(())
    }

    /// Returns the path for a placeholder of one of these files.
    fn find(&self, part: &Part, inputs: usize) -> Option<&Template> {
        let Part::In(n) = part else { return None };
        self.paths.get(usize::from(*n).checked_sub(inputs)?)
    }

    /// Replaces the placeholders of these files by their paths.
    fn fill(&self, template: &mut Template, inputs: usize) {
        for part in std::mem::take(&mut template.0) {
            match self.find(&part, inputs) {
                Some(path) => path.0.iter().for_each(|part| template.push(part.clone())),
                None => template.push(part),
            }
        }
    }
}

/// Returns true for an output that is always one file or directory.
fn is_sure(output: &Output) -> bool {
    !output.optional && matches!(output.kind, OutputKind::Path | OutputKind::Directory)
}

/// Returns the path of an output as a later step can write it, if it is known before the tasks run:
/// in terms of the values if `each` task follows one task, which has the same ones.
fn path(plan: &Plan, output: usize, each: bool) -> Option<Template> {
    let Output { path, .. } = plan.step.outputs.get(output).filter(|output| is_sure(output))?;
    if !each {
        let task = plan.task(0).ok()?;
        let path = task.outputs.get(output)?.trim_end_matches('/');
        return Some(Template::literal(paths::as_argument(path)));
    }
    let mut parts = Template::default();
    for part in &path.0 {
        match part {
            Part::In(n) => {
                let input = plan.inputs.get(usize::from(*n))?;
                let place = match &input.name {
                    None if !plan.moved.contains(&usize::from(*n)) => &input.path,
                    _ => return None,
                };
                place.0.iter().for_each(|part| parts.push(part.clone()));
            }
            part => parts.push(part.clone()),
        }
    }
    // A bare `{}` is a word for each value.
    let is_bare = matches!(parts.0.as_slice(), [Part::Value { source: None, .. }]);
    let mut needs_dot = false;
    plan.walk(&mut |task| {
        needs_dot =
            paths::is_like_option(&task.outputs[output]) || is_bare && task.cx.values.len() > 1;
        Ok(!needs_dot)
    })
    .ok()?;
    parts.0.splice(..0, needs_dot.then(|| Part::Text("./".to_owned())));
    Some(parts)
}
