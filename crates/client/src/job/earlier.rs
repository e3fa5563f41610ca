//! Files of earlier steps that `{in}` can name. Their paths follow from the values of the task, so the
//! command gets them as text.

use filch_types::manifest::{Edge, EdgeKind, Program};
use filch_types::template::{Part, Template};
use filch_types::{Output, OutputKind, paths, shell};

use super::plan::Plan;

/// Files of earlier steps that each task of a step surely gets.
#[derive(Clone, Debug, Default)]
pub(super) struct Earlier {
    /// Paths of the files, in terms of the values of the tasks.
    paths: Vec<Template>,
    /// Number of them that come before the inputs of the step itself: those of the task that each one
    /// follows.
    first: usize,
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
            }
            if earlier.paths.len() < before + all {
                break;
            }
        }
        earlier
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

    /// Replaces the placeholders of these files in a program.
    pub(super) fn name(&self, program: &mut Program, inputs: usize) {
        let is_line = matches!(program, Program::Shell { .. });
        program.args_mut().iter_mut().for_each(|word| self.fill(word, inputs, is_line));
    }

    /// Replaces the placeholders of these files by their paths, which are quoted for a line of shell.
    pub(super) fn fill(&self, template: &mut Template, inputs: usize, quoted: bool) {
        if self.paths.is_empty() {
            return;
        }
        let mut parts = Vec::with_capacity(template.0.len());
        for part in std::mem::take(&mut template.0) {
            let path = match part {
                Part::In(n) => usize::from(n).checked_sub(inputs).and_then(|n| self.paths.get(n)),
                _ => None,
            };
            let Some(path) = path else {
                push(&mut parts, part);
                continue;
            };
            for part in &path.0 {
                match part {
                    Part::Text(text) if quoted => push(&mut parts, Part::Text(shell::quote(text))),
                    part => push(&mut parts, part.clone()),
                }
            }
        }
        template.0 = parts;
    }
}

/// Adds a part. Texts that follow each other become one.
fn push(parts: &mut Vec<Part>, part: Part) {
    match (parts.last_mut(), part) {
        (Some(Part::Text(old)), Part::Text(new)) => old.push_str(&new),
        (_, part) => parts.push(part),
    }
}

/// Returns the path of an output as a later step can write it, if it is known before the tasks run:
/// in terms of the values if `each` task follows one task, which has the same ones.
fn path(plan: &Plan, output: usize, each: bool) -> Option<Template> {
    let Output { path, kind, optional } = plan.step.outputs.get(output)?;
    if *optional || !matches!(kind, OutputKind::Path | OutputKind::Directory) {
        return None;
    }
    if !each {
        let task = plan.task(0).ok()?;
        let path = task.outputs.get(output)?.trim_end_matches('/');
        return Some(Template::literal(paths::as_argument(path)));
    }
    let mut parts = Vec::new();
    for part in &path.0 {
        match part {
            Part::In(n) => {
                let input = plan.inputs.get(usize::from(*n))?;
                let place = match &input.name {
                    None if !plan.moved.contains(&usize::from(*n)) => &input.path,
                    _ => return None,
                };
                place.0.iter().for_each(|part| push(&mut parts, part.clone()));
            }
            part => push(&mut parts, part.clone()),
        }
    }
    let mut is_like_option = false;
    plan.walk(&mut |task| {
        is_like_option = paths::is_like_option(&task.outputs[output]);
        Ok(!is_like_option)
    })
    .ok()?;
    parts.splice(..0, is_like_option.then(|| Part::Text("./".to_owned())));
    Some(Template(parts))
}
