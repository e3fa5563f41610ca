//! Programs that tasks run: words with placeholders.

use filch_types::manifest::Program;
use filch_types::template::{Context, Form, Part, Template};
use filch_types::{Output, OutputKind, limits, shell};

use super::earlier::Earlier;
use super::files::InputFile;
use super::{JobError, JobErrorKind};

/// Values and files that placeholders can stand for.
#[derive(Clone, Copy)]
pub(super) struct Scope<'a> {
    /// Number of values of each task, or the largest one.
    pub(super) values: usize,
    /// True if some tasks may have fewer values.
    pub(super) ragged: bool,
    /// True for a single command, without values and without a number.
    pub(super) is_one: bool,
    pub(super) is_step: bool,
    pub(super) inputs: &'a [InputFile],
    /// Files of earlier steps, which follow the inputs.
    pub(super) earlier: &'a Earlier,
    pub(super) outputs: &'a [Output],
}

impl Scope<'_> {
    /// Returns a text with its placeholders, which must have a meaning for each task. `place` is where the
    /// text stands. For one command, only its files have placeholders.
    pub(super) fn template(&self, text: &str, place: &str) -> Result<Template, JobError> {
        let inputs = self.inputs.len() + self.earlier.len();
        let mut t = match (self.is_one, inputs + self.outputs.len(), self.is_step) {
            (true, 0, is_step) => {
                // A step must have the files that it names.
                if let (Ok(t), true) = (Template::parse(text), is_step) {
                    t.check(usize::MAX, 0, 0)?;
                }
                return Ok(Template::literal(text));
            }
            (true, _, false) => Template::parse_files(text),
            _ => Template::parse(text)?,
        };
        self.earlier.check(&t, place)?;
        t.check(self.values, inputs, self.outputs.len())?;
        self.earlier.sort(&mut t, self.inputs.len());
        let is_pattern = |(n, output): (u8, &Output)| {
            matches!(output.kind, OutputKind::Pattern | OutputKind::Changed)
                && t.0.contains(&Part::Out(n))
        };
        if (0..=u8::MAX).zip(self.outputs).any(is_pattern) {
            let why = "that output is a pattern, not one file";
            return Err(JobError::misplaced("{out}", place, text, why));
        }
        if self.values == 0 && t.uses_value() {
            let why =
                "there are no values; `filch map` has them, and a literal brace is written `{{`";
            return Err(JobError::misplaced("{}", place, text, why));
        }
        Ok(t)
    }

    /// Returns the value of an environment variable with its placeholders. Without values, only the slot
    /// and files are some.
    pub(super) fn variable(&self, text: &str) -> Result<Template, JobError> {
        let t = self.template(text, "a variable")?;
        let of_slot = |t: &Template| t.0.contains(&Part::Slot) && t.check(0, 0, 0).is_ok();
        let slot = Template::parse(text).ok().filter(|t| of_slot(t) && !t.uses_value());
        Ok(slot.filter(|_| !t.varies()).unwrap_or(t))
    }

    /// Finds the placeholders in the words of a program. With `append`, one that is the same for all tasks gets their values.
    pub(super) fn parse(self, program: &mut Program, append: bool) -> Result<(), JobError> {
        let words = program.args().len();
        if words > limits::MAX_ARGV {
            let why =
                format!("the command has {words} words; a task takes at most {}", limits::MAX_ARGV);
            return Err(JobErrorKind::TooManyWords.error("", why));
        }
        if first_word(program).is_none() {
            return Err(JobErrorKind::NoCommand.error("", "no command"));
        }
        for word in program.args_mut() {
            *word = self.template(&word.expand(&Context::default()), "the command")?;
        }
        let unsaid = if append { unsaid(program.args(), self) } else { Vec::new() };
        match program {
            Program::Shell { line, .. } if line.is_text("") || unsaid.is_empty() => {}
            Program::Shell { line, .. } => {
                let why = "the command has no placeholder, and the value cannot follow at its end; write {} where it belongs, or `# {}` to leave it out";
                *line = shell::appended(line, unsaid)
                    .ok_or_else(|| JobErrorKind::Rule.error("", why))?;
            }
            Program::Command { argv: args }
            | Program::Worker { args, .. }
            | Program::Function { args, .. }
            | Program::Divisible { args, .. } => args.extend(unsaid),
        }
        Ok(())
    }
}

/// Returns the first word of a program whose placeholders are not parsed yet.
pub(super) fn first_word(program: &Program) -> Option<String> {
    let first = |line: &str| line.split_whitespace().next().map(str::to_owned);
    let text = program.args().first().map(|word| word.expand(&Context::default()));
    match program {
        Program::Command { .. } => text,
        Program::Shell { shell, .. } => first(&text?).or(Some(shell.clone())),
        Program::Worker { argv, .. } => first(argv.last()?),
        Program::Function { name, .. } | Program::Divisible { name, .. } => Some(name.clone()),
    }
}

/// Returns the arguments that are appended to a command, as in GNU parallel: every value, or the
/// input file that is made from it. Returns none if the command already names something that
/// differs between tasks.
fn unsaid(argv: &[Template], scope: Scope<'_>) -> Vec<Template> {
    let names_task = |part: &Part| match part {
        Part::Text(_) => false,
        Part::In(n) => scope.inputs.get(usize::from(*n)).is_none_or(InputFile::varies),
        Part::Out(n) => scope.outputs.get(usize::from(*n)).is_some_and(|o| o.path.varies()),
        Part::Value { .. } | Part::Number | Part::Slot => true,
    };
    if argv.iter().flat_map(|t| &t.0).any(names_task) {
        return Vec::new();
    }
    let only_values = scope.earlier.len() == 0 && !scope.inputs.iter().any(InputFile::varies);
    if (scope.ragged || scope.values > 1) && only_values {
        return vec![Template(vec![Part::Value { source: None, form: Form::Whole }])];
    }
    let mut parts: Vec<Part> = Vec::new();
    if scope.earlier.len() > 0 {
        let all = scope.inputs.len()..scope.inputs.len() + scope.earlier.len();
        let files = all.filter_map(|n| u8::try_from(n).ok()).map(Part::In);
        return files.map(|part| Template(vec![part])).collect();
    }
    for value in (0..scope.values).filter_map(|n| i16::try_from(n).ok()) {
        let files: Vec<(u8, &InputFile)> =
            (0..=u8::MAX).zip(scope.inputs).filter(|(_, i)| has_whole(&i.path, value)).collect();
        if files.is_empty() {
            parts.push(Part::Value { source: Some(value), form: Form::Whole });
        }
        for (n, input) in files {
            if !parts.contains(&Part::In(n)) && !says_name(argv, input) {
                parts.push(Part::In(n));
            }
        }
    }
    parts.into_iter().map(|part| Template(vec![part])).collect()
}

/// Replaces `{}` in the command by `{in}` if the file of the value has another path on the node
/// than locally, unless the command names both.
pub(super) fn follow(program: &mut Program, inputs: &[InputFile], moved: &[usize], values: usize) {
    let words = program.args_mut();
    for (n, input) in moved.iter().filter_map(|n| Some((u8::try_from(*n).ok()?, inputs.get(*n)?))) {
        let [value @ Part::Value { form: Form::Whole, .. }] = input.path.0.as_slice() else {
            continue;
        };
        let parts = || words.iter().flat_map(|t| &t.0);
        if input.name.is_some() || parts().any(|part| *part == Part::In(n)) {
            continue;
        }
        // With a single value, `{}` and `{1}` are the same.
        let first = Part::Value { source: Some(0), form: Form::Whole };
        let all = Part::Value { source: None, form: Form::Whole };
        let same = |part: &Part| part == value || values == 1 && [&first, &all].contains(&part);
        for part in words.iter_mut().flat_map(|t| &mut t.0).filter(|part| same(part)) {
            *part = Part::In(n);
        }
    }
}

/// Returns true if this value is in it, and all of it.
fn has_whole(t: &Template, value: i16) -> bool {
    t.0.iter().any(|part| {
        matches!(part, Part::Value { source, form: Form::Whole } if source.is_none_or(|s| s == value))
    })
}

/// Returns true if the command mentions the fixed name that this input has in every task.
fn says_name(argv: &[Template], input: &InputFile) -> bool {
    let Some([Part::Text(name)]) = input.name.as_ref().map(|t| t.0.as_slice()) else {
        return false;
    };
    argv.iter().flat_map(|t| &t.0).any(|p| matches!(p, Part::Text(text) if text.contains(name)))
}
