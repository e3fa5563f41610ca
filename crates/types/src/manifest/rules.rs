//! Rules of a manifest that its types do not express.

use super::{EdgeKind, Generator, JobSpec, Program, Step};
use crate::codec::CodecError;
use crate::limits;
use crate::template::TemplateError;

/// The reason why a manifest is not accepted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ManifestError {
    /// The manifest cannot be decoded.
    #[error("manifest: {0}")]
    Codec(#[from] CodecError),
    /// The signature is invalid.
    #[error("manifest: the signature is not its owner's")]
    Signature,
    /// A placeholder names something that the tasks do not have.
    #[error("step `{step}`: {error}")]
    Template {
        /// Name of the step.
        step: String,
        /// The error in the template.
        error: TemplateError,
    },
    /// The manifest breaks a rule.
    #[error("manifest: {0}")]
    Rule(&'static str),
    /// The job has too many tasks.
    #[error("a job of {got} tasks; at most {} are allowed", limits::MAX_TASKS)]
    TooManyTasks {
        /// Number of tasks.
        got: u64,
    },
}

impl JobSpec {
    /// Checks the rules that the types do not express.
    pub fn check(&self) -> Result<(), ManifestError> {
        let total: u64 = self.steps.iter().map(|g| u64::from(g.tasks.count())).sum();
        if total > u64::from(limits::MAX_TASKS) {
            return Err(ManifestError::TooManyTasks { got: total });
        }
        rule(
            !self.steps.is_empty() && self.steps.len() <= limits::MAX_STEPS,
            "needs 1 to 256 steps",
        )?;
        rule(self.name.len() <= limits::MAX_NAME, "its name is longer than 200 bytes")?;
        rule(self.account.len() <= limits::MAX_NAME, "its account is longer than 200 bytes")?;
        rule(self.program.len() <= limits::MAX_NAME, "its program is longer than 200 bytes")?;
        rule(
            self.data.as_ref().is_none_or(|data| data.is_all_of(self)),
            "named data are one file or directory with a plain name, and nothing else",
        )?;
        rule(self.sources.len() <= limits::MAX_REPLICAS, "more than 8 nodes that have its inputs")?;
        rule(self.after.len() <= limits::MAX_AFTER, "waits for more than 1024 other jobs")?;
        let limits = self.limits.as_ref();
        rule(limits.is_none_or(|l| l.at_once != Some(0)), "at most 0 tasks at once")?;
        let priorities = limits.map_or(0, |l| l.priorities.len());
        rule(priorities == 0 || priorities == self.steps.len(), "a priority for some steps only")?;
        rule(
            !self.is_one_by_one() || self.steps.iter().all(|g| g.reduce().is_none()),
            "a limit on the start of tasks, but its function splits its work",
        )?;
        for (n, g) in self.steps.iter().enumerate() {
            rule(g.tasks.count() > 0, "a step without tasks")?;
            rule(g.name.len() <= limits::MAX_NAME, "a step's name is longer than 200 bytes")?;
            rule(g.retries <= limits::MAX_RETRIES, "more than 200 retries")?;
            rule(g.inputs.len() <= limits::MAX_FILES, "more than 4096 inputs")?;
            rule(g.outputs.len() <= limits::MAX_FILES, "more than 4096 outputs")?;
            rule(g.needs.len() <= limits::MAX_EDGES, "more than 64 edges into one step")?;
            rule(g.shared_inputs.len() <= limits::MAX_SHARED_RUNS, "more than 2000 shared inputs")?;
            g.check_needs()?;
            for e in &g.needs {
                rule(usize::from(e.step) < n, "an edge must come from an earlier step")?;
                let same = self.steps[usize::from(e.step)].tasks.count() == g.tasks.count();
                rule(
                    e.kind == EdgeKind::All || same,
                    "an element-wise edge between steps of different size",
                )?;
            }
            for f in &g.inputs {
                rule(crate::paths::is_place(&f.path), "an input outside the directory")?;
            }
            g.check_program()?;
            g.check_templates()
                .map_err(|error| ManifestError::Template { step: g.name.clone(), error })?;
            if let Generator::Array { first, step, count } = g.tasks {
                let last =
                    step.checked_mul(i64::from(count) - 1).and_then(|d| first.checked_add(d));
                rule(last.is_some(), "an array whose values overflow 64 bits")?;
            }
        }
        Ok(())
    }
}

pub(super) fn rule(ok: bool, what: &'static str) -> Result<(), ManifestError> {
    if ok { Ok(()) } else { Err(ManifestError::Rule(what)) }
}

impl Step {
    /// Checks placeholders against the declared outputs only: the numbers of values and inputs may
    /// be in an item list.
    fn check_templates(&self) -> Result<(), TemplateError> {
        let env = self.env.iter().map(|(_, value)| value);
        let mut all = self.program.args().iter().chain(env).chain(&self.launch.workdir);
        all.try_for_each(|t| t.check(usize::MAX, usize::MAX, self.outputs.len()))?;
        self.outputs.iter().try_for_each(|o| o.path.check(usize::MAX, usize::MAX, 0))
    }
    fn check_needs(&self) -> Result<(), ManifestError> {
        let (needs, nodes) = (&self.resources, &self.nodes);
        let names = needs.named.keys().chain(&nodes.on).chain(&nodes.not_on);
        let few = needs.named.len() <= 16 && nodes.on.len() <= 16 && nodes.not_on.len() <= 16;
        rule(few, "more than 16 resources or labels")?;
        rule(
            names.into_iter().all(|n| n.len() <= limits::MAX_NAME),
            "a label longer than 200 bytes",
        )?;
        let whole = needs.gpu_percent <= 100 || needs.gpu_percent.is_multiple_of(100);
        rule(whole, "a part of a GPU beside a whole one")?;
        rule(
            needs.is_plain() || self.reduce().is_none(),
            "resources for a function that splits its work",
        )
    }
    fn check_program(&self) -> Result<(), ManifestError> {
        let words = |argv: usize, args: usize| {
            let few = argv.saturating_add(args) <= limits::MAX_ARGV;
            rule(argv > 0 && few, "needs 1 to 4096 arguments")
        };
        match &self.program {
            Program::Command { argv } => words(argv.len(), 0)?,
            Program::Shell { shell, .. } => rule(!shell.is_empty(), "a line without a shell")?,
            Program::Worker { argv, args } => words(argv.len(), args.len())?,
            Program::Function { name, args } | Program::Divisible { name, args, .. } => {
                let named = !name.is_empty() && name.len() <= limits::MAX_NAME;
                rule(named, "a function needs a name of up to 200 bytes")?;
                rule(args.len() <= limits::MAX_ARGV, "more than 4096 arguments")?;
            }
        }
        rule(self.launch.nice <= 19, "a niceness above 19")?;
        if let Program::Divisible { reduce, .. } = &self.program {
            let components = 1..=limits::MAX_TALLY;
            rule(components.contains(&reduce.len()), "a tally has 1 to 16 components")?;
            let files = self.inputs.len() + self.outputs.len();
            let fed = self.needs.iter().any(|e| e.files);
            rule(files == 0 && !fed, "a divisible step has no files")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::{InFile, NamedData, Program, Step};
    use crate::{BlobId, Mode, Output};

    #[test]
    fn named_data_bring_no_other_files() {
        let job = |name: &str, place: &str, outputs: &[&str]| {
            let program = Program::Function { name: "noop".into(), args: Vec::new() };
            let (path, blob) = (place.to_owned(), BlobId::of(b"x"));
            let input = InFile { path, blob, len: 1, mode: Mode::PLAIN, moved: true };
            let outputs = outputs.iter().map(|text| Output::parse(text).unwrap()).collect();
            let step = Step { inputs: vec![input], outputs, ..Step::new(program) };
            let data = NamedData { name: name.into(), version: 1, bytes: 1, before: None };
            JobSpec { steps: vec![step], data: Some(data), ..JobSpec::default() }.check().is_ok()
        };
        assert!(job("words", "words", &["?words"]) && job("words", "words/", &["?words/"]));
        assert!(!job("words", "words", &["?words", "?.profile"]));
        assert!(!job("words", ".profile", &["?.profile"]));
        assert!(!job("../words", "../words", &["?words"]));
    }
}
