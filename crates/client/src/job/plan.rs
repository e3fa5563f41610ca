//! A step whose texts are parsed, and its tasks as they will run.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use filch_types::items::{BLOCK, Item, Reader};
use filch_types::manifest::{Generator, ManifestError, Program, Step};
use filch_types::paths::normalise;
use filch_types::template::{Context, Part, Template, is_wild};
use filch_types::{BlobId, Output, OutputKind, limits, shell, text};

use super::command::{Scope, first_word, follow};
use super::earlier::Earlier;
use super::files::{Files, InputFile};
use super::implicit_inputs::Implicit;
use super::outputs::Outputs;
use super::parts::Declared;
use super::{JobBuilder, JobError, JobErrorKind, Rows, Settings, Stdin};

/// Maximum number of inputs that `{in}` can name.
const MOST_NAMED: usize = 255;

/// Checked job, or step of one. Only the contents of its input files are missing.
#[derive(Clone, Debug)]
pub struct Plan {
    earlier: Earlier,
    /// The step, still without `inputs`.
    pub(super) step: Step,
    /// Its index in the job.
    pub(super) index: usize,
    pub(super) settings: Settings,
    /// The values of the tasks, without input files.
    pub(super) list: Option<Reader<Bytes>>,
    pub(super) inputs: Vec<InputFile>,
    /// Inputs that have another path in the directory of some task than locally.
    pub(super) moved: Vec<usize>,
    pub(super) implicit: Implicit,
    /// The different input files of all tasks, and true if tasks differ in them.
    pub(super) files: Files,
    pub(super) own_inputs: bool,
    /// Outputs of all steps of the job.
    pub(super) made: Arc<Outputs>,
    /// Those of the other jobs of its command.
    pub(super) of_parts: Arc<Declared>,
    /// Names of the variables that only scripts ask for.
    script_variables: Vec<String>,
}

/// Task as it will run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedTask {
    /// Index of the task in its step.
    pub index: u32,
    /// Number of the task for `{#}`, from 0.
    pub number: u32,
    /// Values of the task, one per source.
    pub values: Vec<String>,
    /// Input files: the local path, and the path in the task's directory.
    pub inputs: Vec<(String, String)>,
    /// Outputs, with the same path in the task's directory and locally; directories end with `/`.
    pub outputs: Vec<String>,
    /// Program and arguments; `function:NAME` for a function.
    pub argv: Vec<String>,
    /// The command as a line of shell.
    pub line: String,
}

/// Task with the files that its step declares.
pub(super) struct Task<'a> {
    pub(super) index: u32,
    /// Its values and its number.
    pub(super) cx: Context<'a>,
    /// Paths of the inputs here, and in the task's directory.
    pub(super) paths: Vec<String>,
    pub(super) places: Vec<String>,
    pub(super) outputs: Vec<String>,
}

impl Plan {
    /// Parses the texts of a step that comes after these. Does not look for its files.
    pub(super) fn parse(job: JobBuilder, before: &[Plan]) -> Result<Self, JobError> {
        let JobBuilder { mut step, rows, mut settings, .. } = job;
        job.wrong.map_or(Ok(()), Err)?;
        let is_one = rows.is_none() && step.tasks == Generator::Once;
        // A worker has no variable with the number of its task.
        let is_worker = matches!(step.program, Program::Worker { .. });
        let plain = (usize::from(!is_one), false, is_worker && !is_one, 0);
        let (values, ragged, append, above) =
            rows.as_ref().map_or(plain, |r| (r.width, r.ragged, !r.only_named, r.above));
        let list = rows.map(Rows::finish).transpose()?;
        step.tasks = list.as_ref().map_or(step.tasks, tasks_of);
        if settings.spec.name.is_empty() {
            let word = first_word(&step.program).unwrap_or_default();
            let name = word.rsplit('/').next().unwrap_or_default();
            settings.spec.name = name[..name.floor_char_boundary(60)].to_owned();
        }
        let first = step.tasks.item(list.as_ref(), 0).unwrap_or_default().values;
        let (loose, fixed): (Vec<_>, Vec<_>) = job.inputs.into_iter().partition(is_loose);
        let loose = loose.iter().map(|(path, _)| Output::parse(path)).collect::<Result<_, _>>()?;
        let (inputs, earlier) = (inputs(&fixed, &first, values)?, Earlier::of(before, &step.needs));
        let mut outputs = outputs(&job.outputs, values, inputs.len(), &earlier)?;
        let is_step = settings.is_step;
        let scope = Scope {
            values,
            ragged,
            is_one,
            is_step,
            inputs: &inputs,
            earlier: &earlier,
            outputs: &outputs,
        };
        scope.parse(&mut step.program, append)?;
        super::worker_inputs::check_outputs(&step.program, &inputs, &outputs)?;
        launch(&mut step, job.variables, job.workdir.as_deref(), scope)?;
        let may_leave = !is_step
            && inputs.is_empty()
            && outputs.iter().all(Output::is_changes)
            && settings.deliver_to.as_deref().is_none_or(|dir| dir == Path::new("."));
        let implicit = Implicit::of(&step, loose, job.names_files, may_leave.then_some(above));
        if outputs.iter().any(Output::is_changes) {
            // As here, the directories that the command writes into are there from the start.
            for dir in implicit.directories(&step.program) {
                outputs.push(Output::parse(&format!("+{dir}/"))?);
            }
        }
        if !implicit.base.is_empty() {
            step.launch.workdir = vec![Template::literal(implicit.base.join("/"))];
            let above =
                crate::working_dir()?.ancestors().nth(implicit.base.len()).map(Path::to_owned);
            settings.deliver_to = settings.deliver_to.and(above);
        }
        step.outputs = outputs;
        let (index, own_inputs) = (before.len(), false);
        let (moved, files, made, of_parts, script_variables) = Default::default();
        let mut plan = Self {
            earlier,
            step,
            index,
            settings,
            list,
            inputs,
            moved,
            implicit,
            files,
            own_inputs,
            made,
            of_parts,
            script_variables,
        };
        plan.moved = plan.find_moved()?;
        follow(&mut plan.step.program, &plan.inputs, &plan.moved, values);
        plan.earlier.name(&mut plan.step, plan.inputs.len(), values)?;
        Ok(plan)
    }

    fn find_moved(&self) -> Result<Vec<usize>, JobError> {
        let mut moved = vec![false; self.inputs.len()];
        self.walk(&mut |task| {
            for ((moved, path), place) in moved.iter_mut().zip(&task.paths).zip(&task.places) {
                *moved |= normalise(path).as_ref() != Ok(place);
            }
            Ok(self.inputs.iter().any(InputFile::varies))
        })?;
        Ok((0..moved.len()).filter(|n| moved[*n]).collect())
    }

    /// Returns the directory of the tasks in their own one, which corresponds to a directory above
    /// the present one then.
    pub fn below(&self) -> String {
        self.implicit.base.join("/")
    }

    /// Returns the paths of the files from earlier steps that `{in}` can name.
    pub fn earlier_paths(&self) -> &[Template] {
        self.earlier.paths()
    }

    /// Returns the number of tasks.
    pub fn count(&self) -> u32 {
        self.step.tasks.count()
    }

    /// Returns the step, still without its input files.
    pub fn step(&self) -> &Step {
        &self.step
    }

    /// Sets the standard input of each task. Without this call it is empty.
    pub fn stdin(&mut self, stdin: Stdin) {
        self.settings.stdin = stdin;
    }

    /// Adds the means to give the standard input of tasks again, if the node loses it before the job is accepted.
    pub fn keep(&mut self, pieces: impl IntoIterator<Item = std::sync::Arc<dyn crate::KeptPiece>>) {
        self.settings.kept.extend(pieces);
    }

    /// Sets an environment variable of the tasks. Returns false, and leaves it, if it is set already.
    pub fn env(&mut self, name: String, value: String) -> bool {
        let is_new = !self.step.env.iter().any(|(known, _)| *known == name);
        self.step.env.extend(is_new.then(|| (name, Template::literal(value))));
        is_new
    }

    /// Does the same for a variable that a script names, or a value that is a command.
    pub fn env_of_script(&mut self, name: &str, value: &str) {
        if self.env(name.to_owned(), value.to_owned()) {
            self.script_variables.push(name.to_owned());
        }
    }

    /// Returns the names of the variables that tasks have only for that reason.
    pub fn script_variables(&self) -> &[String] {
        &self.script_variables
    }

    /// Returns the number of files that go along only because tasks name them, and their size.
    pub fn named_files(&self) -> (u64, u64) {
        self.files.along
    }

    /// Returns the directories that a task names and that stay here, because they have too many files to go
    /// along unasked.
    pub fn too_large(&self) -> impl Iterator<Item = &str> {
        self.files.too_large.iter().map(String::as_str)
    }

    /// Returns the first file that a task names and that stays here because it cannot be read, and the reason.
    pub fn unreadable(&self) -> Option<&(String, String)> {
        self.files.unreadable.as_ref()
    }

    /// Returns a symbolic link from one input to another one, if the changes of tasks are collected. They get a copy in its
    /// place, and may remove the only real file as a duplicate.
    pub fn copied_link(&self) -> Option<std::path::PathBuf> {
        self.step.outputs.iter().any(Output::is_changes).then(|| self.files.link_between())?
    }

    /// Calls `look` with every task as it will run, in order, until it returns false.
    pub fn each(&self, look: &mut dyn FnMut(PlannedTask) -> bool) -> Result<(), JobError> {
        self.walk(&mut |task| Ok(look(self.view(task))))
    }

    /// Returns one task as it will run.
    pub fn task(&self, index: u32) -> Result<PlannedTask, JobError> {
        Ok(self.view(&self.declared(index, &self.step.tasks.item(self.list.as_ref(), index)?)?))
    }

    /// Calls `look` for every task, until that returns false.
    pub(super) fn walk(
        &self,
        look: &mut dyn FnMut(&Task<'_>) -> Result<bool, JobError>,
    ) -> Result<(), JobError> {
        let mut index = 0;
        while index < self.count() {
            let items = match &self.list {
                Some(list) => list.block(index / BLOCK)?,
                None => vec![self.step.tasks.item::<Bytes>(None, index)?],
            };
            for item in &items {
                if !look(&self.declared(index, item)?)? {
                    return Ok(());
                }
                index += 1;
            }
        }
        Ok(())
    }

    fn declared<'a>(&self, index: u32, item: &'a Item) -> Result<Task<'a>, JobError> {
        let cx = Context {
            values: &item.values,
            index: item.number.unwrap_or(index),
            ..Context::default()
        };
        let (mut paths, mut places) = (Vec::new(), Vec::new());
        for (path, place) in self.inputs.iter().map(|input| input.of(&cx)) {
            places.push(place.map_err(|why| self.bad_input(index, &path, &why))?);
            paths.push(path);
        }
        let output = |output: &Output| {
            let path = normalise(&output.path.expand_path(&Context { inputs: &places, ..cx }));
            path.map_err(|why| {
                self.error(JobErrorKind::Output, index, "", &format!("output: {why}"))
            })
        };
        let outputs = self.step.outputs.iter().map(output).collect::<Result<_, _>>()?;
        Ok(Task { index, cx, paths, places, outputs })
    }

    /// Returns an error of a task, which it names unless that is the only one.
    pub(super) fn error(&self, kind: JobErrorKind, task: u32, about: &str, why: &str) -> JobError {
        let task = if self.count() > 1 { format!("task {task}: ") } else { String::new() };
        kind.error(about, task + why)
    }

    pub(super) fn bad_input(&self, task: u32, path: &str, why: &str) -> JobError {
        self.error(JobErrorKind::Input, task, path, &format!("the input `{path}` {why}"))
    }

    pub(super) fn view(&self, task: &Task<'_>) -> PlannedTask {
        let cx = Context { inputs: &task.places, outputs: &task.outputs, ..task.cx };
        let output = |(path, output): (&String, &Output)| match output.kind {
            OutputKind::Directory => format!("{path}/"),
            OutputKind::Changed => format!("+{}", path.trim_end_matches("**")),
            OutputKind::Path | OutputKind::Pattern => path.clone(),
        };
        let first = match &self.step.program {
            Program::Command { .. } | Program::Shell { .. } => Vec::new(),
            Program::Worker { argv, .. } => argv.clone(),
            Program::Function { name, .. } | Program::Divisible { name, .. } => {
                vec![format!("function:{name}")]
            }
        };
        PlannedTask {
            index: task.index,
            number: cx.index,
            values: cx.values.to_vec(),
            inputs: self.all_inputs(task),
            outputs: task.outputs.iter().zip(&self.step.outputs).map(output).collect(),
            argv: [first, self.step.program.argv(&cx)].concat(),
            line: shell::expand(&self.step.program.line(), &cx),
        }
    }
}

/// Sets the variables of a step, and the directory in which it starts. A relative one is below the present directory.
fn launch(
    step: &mut Step,
    variables: Vec<(String, String)>,
    dir: Option<&str>,
    scope: Scope<'_>,
) -> Result<(), JobError> {
    for (name, text) in variables {
        let value = scope.variable(&text)?;
        if value.varies() && !step.program.is_command() {
            let why = "this program starts once for many tasks; $FILCH_SLOT has its slot";
            return Err(JobError::misplaced("{}", "a variable", &name, why));
        }
        step.env.retain(|(known, _)| *known != name);
        step.env.push((name, value));
    }
    for (name, value) in &step.env {
        if name.is_empty() || name.contains(['=', '\0']) || value.to_string().contains('\0') {
            let why = format!("`{name}` cannot be the name of an environment variable");
            return Err(JobErrorKind::Rule.error(name, why));
        }
    }
    if let Some(dir) = dir {
        if !dir.starts_with('/') {
            step.launch.workdir.push(Template::literal(text::from_path(&crate::working_dir()?)));
        }
        let place = scope.template(dir, "the directory")?;
        if place.varies() && !step.program.is_command() {
            let why = "this program starts once for many tasks";
            return Err(JobError::misplaced("{}", "the directory", dir, why));
        }
        step.launch.workdir.push(place);
    }
    Ok(())
}

/// Returns the tasks of a list.
pub(super) fn tasks_of(list: &Reader<Bytes>) -> Generator {
    let (bytes, count) = (list.bytes(), list.count());
    Generator::Items { list: BlobId::of(bytes), len: bytes.len() as u64, count }
}

/// Returns true for an input that a pattern finds, or that may be missing: `{in}` does not count it.
fn is_loose((path, name): &(String, Option<String>)) -> bool {
    name.is_none() && path.contains(is_wild) && !text::to_path(path).exists()
}

/// Checks the placeholders in the path of an input, or of an output if `inputs` is their number.
fn check_path(
    path: &Template,
    text: &str,
    values: usize,
    inputs: Option<usize>,
) -> Result<(), JobError> {
    let wrong = path.0.iter().find_map(|part| match (part, inputs) {
        (Part::Slot, None) => Some(("{%}", "the slot is known only when the task starts")),
        (Part::Slot, _) => Some(("{%}", "two tasks may run in the same slot; use {#}")),
        (Part::In(_), None) => Some(("{in}", "it stands for an input itself")),
        (Part::Out(_), None) => Some(("{out}", "an output is not there before the task starts")),
        (Part::Out(_), _) => Some(("{out}", "it stands for an output itself")),
        (Part::Value { .. }, _) if values == 0 => Some(("{}", "there are no values")),
        _ => None,
    });
    let place = if inputs.is_some() { "the output" } else { "the input" };
    wrong.map_or(Ok(()), |(part, why)| Err(JobError::misplaced(part, place, text, why)))?;
    Ok(path.check(values, inputs.unwrap_or(0), 0)?)
}

/// Parses and checks the paths of input files. `first` are the values of the first task.
fn inputs(
    texts: &[(String, Option<String>)],
    first: &[String],
    values: usize,
) -> Result<Vec<InputFile>, JobError> {
    if texts.len() > limits::MAX_FILES {
        return Err(ManifestError::Rule("more than 4096 inputs").into());
    }
    let first = Context { values: first, ..Context::default() };
    let parse = |(path, name): &(String, Option<String>)| {
        let input = InputFile::parse(path, name.as_deref(), &first)?;
        input.templates().try_for_each(|t| check_path(t, path, values, None))?;
        Ok(input)
    };
    texts.iter().map(parse).collect()
}

/// Parses and checks the paths of output files.
fn outputs(
    texts: &[String],
    values: usize,
    inputs: usize,
    earlier: &Earlier,
) -> Result<Vec<Output>, JobError> {
    if earlier.len() > 0 && inputs + earlier.len() > MOST_NAMED {
        return Err(ManifestError::Rule("more than 255 inputs with those of earlier steps").into());
    }
    let parse = |text: &String| {
        let mut output = Output::parse(text)?;
        if text.trim_start_matches('?').starts_with("~/") {
            let why = "it would be a directory called `~` here. Name your home with --output-dir, or write `./~/`";
            return Err(JobError::misplaced("~", "the output", text, why));
        }
        earlier.check(&output.path, "the output")?;
        check_path(&output.path, text, values, Some(inputs + earlier.len()))?;
        earlier.sort(&mut output.path, inputs);
        earlier.name_output(&mut output, inputs)?;
        Ok(output)
    };
    texts.iter().map(parse).collect()
}
