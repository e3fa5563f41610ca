//! Programs that tasks run: words with placeholders.

use filch_types::manifest::Program;
use filch_types::template::{Form, Part, Template};
use filch_types::{Output, OutputKind, limits};

use super::JobError;
use super::earlier::Earlier;
use super::files::InputFile;

/// Program with arguments, a line of shell, or the arguments of a function.
#[derive(Clone, Debug)]
pub(super) enum Words {
    Command(Vec<String>),
    /// Name of the shell, and the line that it runs. If the line is empty, the values are commands.
    Shell(String, String),
    /// Line of shell that starts the worker, and the arguments of each task.
    Worker(String, Vec<String>),
    Function(String, Vec<String>),
}

impl Words {
    fn list(&self) -> &[String] {
        match self {
            Words::Command(words) | Words::Worker(_, words) | Words::Function(_, words) => words,
            Words::Shell(_, line) => std::slice::from_ref(line),
        }
    }

    /// Returns the name of the job if it was not given one.
    pub(super) fn name(&self) -> String {
        let first = match self {
            Words::Function(name, _) => name,
            Words::Command(words) => words.first().map_or("", |w| w),
            Words::Shell(shell, line) if line.is_empty() => shell,
            Words::Shell(_, line) | Words::Worker(line, _) => {
                line.split_whitespace().next().unwrap_or_default()
            }
        };
        let mut name = first.rsplit('/').next().unwrap_or_default().to_owned();
        name.truncate(name.floor_char_boundary(60));
        name
    }

    pub(super) fn check(&self) -> Result<(), JobError> {
        if self.list().len() > limits::MAX_ARGV {
            return Err(JobError::Words(self.list().len()));
        }
        match self {
            Words::Function(name, _) if name.is_empty() => Err(JobError::NoFunction),
            Words::Function(name, _) if name.len() > limits::MAX_NAME => {
                Err(JobError::Name("function", name.len()))
            }
            Words::Command(words) if words.is_empty() => Err(JobError::NoCommand),
            Words::Worker(line, _) if line.trim().is_empty() => Err(JobError::NoCommand),
            _ => Ok(()),
        }
    }
}

/// Values and files that placeholders can stand for.
#[derive(Clone, Copy)]
pub(super) struct Known<'a> {
    /// Number of values of each task, or the largest one.
    pub(super) values: usize,
    /// True if some tasks may have fewer values.
    pub(super) ragged: bool,
    /// True if `{#}` counts tasks without values.
    pub(super) numbered: bool,
    /// True if a command that is the same for all tasks gets them.
    pub(super) append: bool,
    pub(super) inputs: &'a [InputFile],
    /// Files of earlier steps, which follow the inputs.
    pub(super) earlier: &'a Earlier,
    pub(super) outputs: &'a [Output],
}

impl Known<'_> {
    /// Returns a text with its placeholders, which must have a meaning for each task. `place` is where the
    /// text stands. For one command, only its files have placeholders.
    pub(super) fn template(&self, text: &str, place: &'static str) -> Result<Template, JobError> {
        let files = self.inputs.len() + self.earlier.len() + self.outputs.len();
        let is_one = self.values == 0 && !self.numbered;
        let mut t = match (is_one, files, self.earlier.is_step) {
            (true, 0, false) => return Ok(Template::literal(text)),
            (true, 0, true) => {
                // A step must have the files that it names.
                if let Ok(t) = Template::parse(text) {
                    t.check(usize::MAX, 0, 0)?;
                }
                return Ok(Template::literal(text));
            }
            (true, _, false) => Template::parse_files(text),
            _ => Template::parse(text)?,
        };
        t.check(self.values, self.inputs.len() + self.earlier.len(), self.outputs.len())?;
        self.earlier.sort(&mut t, self.inputs.len());
        let is_pattern = |part: &Part| match part {
            Part::Out(n) => self
                .outputs
                .get(usize::from(*n))
                .is_some_and(|o| matches!(o.kind, OutputKind::Pattern | OutputKind::Changed)),
            _ => false,
        };
        let misplaced =
            |placeholder, why| JobError::Misplaced { placeholder, place, text: text.into(), why };
        if t.0.iter().any(is_pattern) {
            return Err(misplaced("{out}", "that output is a pattern, not one file"));
        }
        if self.values == 0 && t.uses_value() {
            let why =
                "there are no values; `filch map` has them, and a literal brace is written `{{`";
            return Err(misplaced("{}", why));
        }
        Ok(t)
    }

    /// Returns the value of an environment variable with its placeholders. Without values, only the slot
    /// and files are some.
    pub(super) fn variable(&self, text: &str) -> Result<Template, JobError> {
        let t = self.template(text, "a variable")?;
        let of_slot = |t: &Template| t.0.contains(&Part::Slot) && t.check(0, 0, 0).is_ok();
        let slot = Template::parse(text).ok().filter(|t| of_slot(t) && !t.uses_value());
        Ok(slot.filter(|_| !varies(&t)).unwrap_or(t))
    }
}

/// Returns true if tasks differ in what it expands to.
pub(super) fn varies(t: &Template) -> bool {
    t.0.iter().any(|p| !matches!(p, Part::Text(_)))
}

/// Returns the program with its placeholders.
pub(super) fn program(words: &Words, known: Known<'_>) -> Result<Program, JobError> {
    let argv = words.list().iter().map(|word| known.template(word, "the command"));
    let mut argv = argv.collect::<Result<Vec<_>, _>>()?;
    let unsaid = if known.append { unsaid(&argv, known) } else { Vec::new() };
    if let Words::Shell(shell, text) = words {
        let mut line = argv.pop().unwrap_or_default();
        if !text.is_empty() {
            let space = || Part::Text(" ".into());
            line.0.extend(unsaid.into_iter().flat_map(|t| std::iter::once(space()).chain(t.0)));
        }
        return Ok(Program::Shell { shell: shell.clone(), line });
    }
    argv.extend(unsaid);
    Ok(match words {
        Words::Function(name, _) => Program::Function { name: name.clone(), args: argv },
        Words::Worker(line, _) => {
            Program::Worker { argv: vec!["sh".into(), "-c".into(), line.clone()], args: argv }
        }
        Words::Command(_) | Words::Shell(..) => Program::Command { argv },
    })
}

/// Returns the arguments that are appended to a command, as in GNU parallel: every value, or the
/// input file that is made from it. Returns none if the command already names something that
/// differs between tasks.
fn unsaid(argv: &[Template], known: Known<'_>) -> Vec<Template> {
    let names_task = |part: &Part| match part {
        Part::Text(_) => false,
        Part::In(n) => known.inputs.get(usize::from(*n)).is_none_or(InputFile::varies),
        Part::Out(n) => known.outputs.get(usize::from(*n)).is_some_and(|o| varies(&o.path)),
        Part::Value { .. } | Part::Number | Part::Slot => true,
    };
    if argv.iter().flat_map(|t| &t.0).any(names_task) {
        return Vec::new();
    }
    let only_values = known.earlier.len() == 0 && !known.inputs.iter().any(InputFile::varies);
    if (known.ragged || known.values > 1) && only_values {
        return vec![Template(vec![Part::Value { source: None, form: Form::Whole }])];
    }
    let mut parts: Vec<Part> = Vec::new();
    if known.earlier.len() > 0 {
        let all = known.inputs.len()..known.inputs.len() + known.earlier.len();
        let files = all.filter_map(|n| u8::try_from(n).ok()).map(Part::In);
        return files.map(|part| Template(vec![part])).collect();
    }
    for value in (0..known.values).filter_map(|n| i16::try_from(n).ok()) {
        let files: Vec<(u8, &InputFile)> =
            (0..=u8::MAX).zip(known.inputs).filter(|(_, i)| has_whole(&i.path, value)).collect();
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
