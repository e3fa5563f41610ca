//! A job that was checked as a whole, before anything is sent.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use filch_api::StoredBlob;
use filch_types::items::{BLOCK, Reader};
use filch_types::manifest::{Generator, InFile, JobLimits, JobSpec, ManifestError, Program, Step};
use filch_types::paths::normalise;
use filch_types::template::{Context, Part, Template, is_wild};
use filch_types::{BlobId, NodeId, Output, OutputKind, limits, shell, text};

use super::check;
use super::command::{Known, follow, program, varies};
use super::declared_outputs::Made;
use super::earlier::Earlier;
use super::files::{Files, InputFile, size};
use super::implicit_inputs::{Implicit, Steps, read_paths};
use super::{JobBuilder, JobError, Stdin, Tasks};

/// Maximum number of inputs that `{in}` can name.
const MOST_NAMED: usize = 255;

/// Checked job. Only the contents of its input files are missing.
#[derive(Clone, Debug)]
pub struct Plan {
    pub(super) name: String,
    pub(super) priority: i16,
    pub(super) attended: bool,
    /// Step of the tasks, still without `tasks` and `inputs`.
    pub(super) step: Step,
    pub(super) tasks: Generator,
    /// The packed values of the tasks, without input files.
    pub(super) list: Option<Reader<Bytes>>,
    pub(super) inputs: Vec<InputFile>,
    pub(super) files: Files,
    pub(super) implicit: Implicit,
    /// Inputs that a pattern finds, or that may be missing.
    declared: Vec<Output>,
    /// Numbers of the tasks for `{#}`, from 0, unless each is the place of its task.
    pub(super) numbers: Vec<u32>,
    pub(super) deliver_to: Option<PathBuf>,
    pub(super) copies: Option<u8>,
    pub(super) limits: JobLimits,
    /// Inputs that have another path in the directory of some task than locally.
    pub(super) moved: Vec<usize>,
    pub(super) stdin: Stdin,
    /// Standard input of each task, if they differ.
    pub(super) pieces: Vec<StoredBlob>,
    /// Files that the cluster has, and nodes that keep them.
    pub(super) data: (Vec<InFile>, Vec<NodeId>),
}

/// Task as it will run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedTask {
    /// Number of the task, from 0.
    pub number: u32,
    /// Values of the task, one per source.
    pub values: Vec<String>,
    /// Input files: the local path, and the path in the task's directory.
    pub inputs: Vec<(String, String)>,
    /// Outputs, with the same path in the task's directory and locally; directories end with `/`.
    pub outputs: Vec<String>,
    /// Program and arguments; `handler:NAME` for a function.
    pub argv: Vec<String>,
    /// The command as a line of shell.
    pub line: String,
}

/// Function that gets the number and the values of a task. Returns false to stop.
pub(super) type TaskVisitor<'a> = dyn FnMut(&Plan, u32, &[String]) -> Result<bool, JobError> + 'a;

/// Parts of a description that are needed to find the files of its tasks.
struct Finding {
    /// Files that may go along, if any do.
    implicit: Option<Implicit>,
    /// Values of the first task.
    first: Vec<String>,
    /// Number of values of each task.
    values: usize,
    earlier: Earlier,
}

fn parsed(paths: impl Iterator<Item = String>) -> Result<Vec<Output>, JobError> {
    paths.map(|path| Ok(Output::parse(&path)?)).collect()
}

impl Plan {
    pub(super) fn new(job: JobBuilder) -> Result<Self, JobError> {
        let (mut plan, found) = Self::without_files(job)?;
        let Finding { implicit, first, values, earlier } = found;
        if let Some(implicit) = implicit {
            plan.go_along(implicit, &first)?;
        }
        let found = check::tasks(&plan)?;
        plan.files = found.files;
        plan.implicit.varies = found.values_go;
        follow(&mut plan.step.program, &plan.inputs, &found.moved, values);
        plan.moved = found.moved;
        earlier.name(&mut plan.step.program, plan.inputs.len());
        plan.check_description()?;
        Ok(plan)
    }

    /// Returns the plan before anybody has looked for its files.
    pub(super) fn lines(job: JobBuilder) -> Result<Self, JobError> {
        Ok(Self::without_files(job)?.0)
    }

    fn without_files(job: JobBuilder) -> Result<(Self, Finding), JobError> {
        let values = match &job.tasks {
            Tasks::Plain(Generator::Array { .. }) => 1,
            Tasks::Plain(_) => 0,
            Tasks::Rows(rows) => rows.width(),
        };
        let append = matches!(&job.tasks, Tasks::Rows(rows) if rows.are_appended());
        let ragged = matches!(&job.tasks, Tasks::Rows(rows) if rows.differ());
        check_limits(&job)?;
        let above = if let Tasks::Rows(rows) = &job.tasks { rows.above() } else { 0 };
        let (tasks, list, numbers) = planned(job.tasks)?;
        let first = if tasks.count() > 0 { values_of(&tasks, &list, 0)? } else { Vec::new() };
        let (loose, fixed): (Vec<_>, Vec<_>) = job.inputs.into_iter().partition(is_loose);
        let declared = parsed(loose.iter().map(|(path, _)| path.clone()))?;
        let inputs = inputs(&fixed, &first, values)?;
        let (earlier, numbered) = (&job.earlier, !job.pieces.is_empty());
        let mut outputs = outputs(&job.outputs, values, inputs.len(), earlier)?;
        let known =
            Known { values, ragged, numbered, append, inputs: &inputs, earlier, outputs: &outputs };
        let program = program(&job.words, known)?;
        let mut step = job.step;
        for (name, text) in job.variables {
            let value = known.variable(&text)?;
            if varies(&value) && !matches!(program, Program::Command { .. } | Program::Shell { .. })
            {
                return Err(JobError::Misplaced {
                    placeholder: "{}",
                    place: "a variable",
                    text: name,
                    why: "this program starts once for many tasks; $FILCH_SLOT has its slot",
                });
            }
            step.env.push((name, value));
        }
        if let Some(dir) = &job.workdir {
            step.launch.workdir = workdir(dir, known)?;
        }
        let may_leave = job.above
            && inputs.is_empty()
            && outputs.iter().all(Output::is_changes)
            && job.deliver_to.as_deref().is_none_or(|dir| dir == Path::new("."));
        let implicit = Implicit::of(&program, &declared, may_leave.then_some(above));
        if outputs.iter().any(Output::is_changes) {
            // As here, the directories that the command writes into are there from the start.
            let directories = implicit.directories(&program).into_iter();
            outputs.extend(parsed(directories.map(|dir| format!("+{dir}/")))?);
        }
        (step.program, step.outputs) = (program, outputs);
        let only_declared = || (!declared.is_empty()).then(|| Implicit::declared(&declared));
        let implicit = if job.names_files { Some(implicit) } else { only_declared() };
        let plan = Self {
            name: job.name.unwrap_or_else(|| job.words.name()),
            priority: job.priority,
            attended: job.attended,
            step,
            tasks,
            list,
            inputs,
            files: Files::default(),
            implicit: Implicit::default(),
            declared,
            numbers,
            deliver_to: job.deliver_to,
            copies: job.copies,
            limits: job.limits,
            moved: Vec::new(),
            stdin: job.stdin,
            pieces: job.pieces,
            data: job.data,
        };
        Ok((plan, Finding { implicit, first, values, earlier: job.earlier }))
    }

    /// Lets files go along, and tasks run in a directory below their own if they name files above
    /// the present one. Fails if the first task names a file in the home of the user.
    fn go_along(&mut self, implicit: Implicit, first: &[String]) -> Result<(), JobError> {
        self.implicit = implicit;
        if self.tasks == Generator::Once && !self.implicit.is_step() {
            // An old result is left out of a directory, too.
            let mut made = Made::default();
            made.add(self)?;
            let steps = Steps { made: Arc::new(made), number: 0, is_fed: false };
            self.implicit = std::mem::take(&mut self.implicit).among(steps);
        }
        let places = self.inputs_of(0, first).filter_map(|(_, place)| place.ok());
        let places: Vec<String> = places.collect();
        let has_home = self.step.env.iter().any(|(name, _)| name == "HOME");
        if let Some(path) = self.implicit.home(first, &places).filter(|_| !has_home) {
            return Err(JobError::Home(path));
        }
        let base = self.below();
        if base.is_empty() {
            return Ok(());
        }
        self.step.launch.workdir = vec![Template::literal(base)];
        let here = crate::working_dir()?;
        let above = here.ancestors().nth(self.implicit.base.len()).map(Path::to_owned);
        self.deliver_to = above.filter(|_| self.deliver_to.is_some());
        Ok(())
    }

    /// Returns the paths that the command reads, as far as all tasks name the same ones.
    pub(super) fn named_paths(&self) -> Vec<String> {
        read_paths(&self.step.program)
    }

    /// Lets files go along that the tasks of a step name.
    pub(super) fn name_files(&mut self, steps: Steps) -> Result<(), JobError> {
        let implicit = Implicit::of(&self.step.program, &self.declared, None).among(steps);
        let any = self.count() > 0;
        let first = if any { values_of(&self.tasks, &self.list, 0)? } else { Vec::new() };
        self.go_along(implicit, &first)?;
        let found = check::tasks(self)?;
        (self.files, self.implicit.varies) = (found.files, found.values_go);
        self.check_description()
    }

    /// Returns the places of the declared output files of a task. Old files of these names do not go
    /// along. If tasks share their inputs, only what is the same for all of them counts.
    pub(super) fn written(
        &self,
        task: u32,
        values: &[String],
        inputs: &[String],
        shared: bool,
    ) -> Vec<String> {
        let differs = |output: &Output| output.path.uses_value() || output.path.is_numbered();
        let all = self.step.outputs.iter().zip(self.output_paths(task, values, inputs));
        let files = all
            .filter(|(output, _)| output.kind == OutputKind::Path && !(shared && differs(output)));
        files.filter_map(|(_, path)| normalise(&path).ok()).collect()
    }

    /// Returns the directory of the tasks in their own one, which corresponds to a directory above
    /// the present one then.
    pub fn below(&self) -> String {
        self.implicit.base.join("/")
    }

    /// Returns the number of tasks.
    pub fn count(&self) -> u32 {
        self.tasks.count()
    }

    /// Sets the standard input of each task.
    pub fn stdin(&mut self, stdin: Stdin) {
        self.stdin = stdin;
    }

    /// Sets environment variables of the tasks, except those that are set already.
    pub fn with_env(
        mut self,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, JobError> {
        for (name, value) in variables {
            if !self.step.env.iter().any(|(known, _)| *known == name) {
                self.step.env.push((name, Template::literal(value)));
            }
        }
        self.check_description()?;
        Ok(self)
    }

    /// Returns the environment variables of the tasks.
    pub fn env(&self) -> &[(String, Template)] {
        &self.step.env
    }

    /// Returns the number of different input files.
    pub fn input_files(&self) -> usize {
        self.files.paths().len()
    }

    /// Returns the number of files that go along only because tasks name them, and their size.
    pub fn named_files(&self) -> (u64, u64) {
        let (files, bytes) = self.files.along;
        let stale = size(&self.stale(&self.files.along_dirs).unwrap_or_default());
        (files.saturating_sub(stale.0), bytes.saturating_sub(stale.1))
    }

    /// Returns the directories that a task names and that stay here, because they have too many files to go
    /// along unasked.
    pub fn too_large(&self) -> impl Iterator<Item = &str> {
        self.files.too_large.iter().map(String::as_str)
    }

    /// Returns the limits on the whole job, if there are any.
    pub(super) fn limits(&self) -> Option<JobLimits> {
        Some(&self.limits).filter(|l| **l != JobLimits::default()).cloned()
    }

    /// Returns true if tasks differ in their input files.
    pub(super) fn own_inputs(&self) -> bool {
        self.implicit.varies || !self.pieces.is_empty() || self.inputs.iter().any(InputFile::varies)
    }

    /// Checks the limits of a manifest. Leaves some room for additions by the node.
    fn check_description(&mut self) -> Result<(), JobError> {
        self.step.tasks = self.tasks.clone();
        let spec = JobSpec {
            name: self.name.clone(),
            priority: self.priority,
            attended: self.attended,
            steps: vec![self.step.clone()],
            limits: self.limits(),
            ..JobSpec::default()
        };
        spec.check()?;
        let encoded = filch_types::codec::encode(&spec, usize::MAX).map_or(usize::MAX, |b| b.len());
        let inputs = if self.own_inputs() {
            0
        } else {
            self.inputs_of(0, &[]).map(|(_, at)| at.map_or(0, |p| p.len()) + 48).sum()
        };
        if encoded.saturating_add(inputs) > limits::MAX_MANIFEST - 2048 {
            Err(JobError::Description)
        } else {
            Ok(())
        }
    }

    /// Calls `look` with every task as it will run, in order, until it returns false.
    pub fn each(&self, look: &mut dyn FnMut(PlannedTask) -> bool) -> Result<(), JobError> {
        self.walk(&mut |plan, task, values| Ok(look(plan.view(task, values))))
    }

    /// Calls `look` for every task with its number and values, until that returns false.
    pub(super) fn walk(&self, look: &mut TaskVisitor<'_>) -> Result<(), JobError> {
        let Some(list) = &self.list else {
            for n in 0..self.count() {
                if !look(self, n, &values_of(&self.tasks, &None, n)?)? {
                    break;
                }
            }
            return Ok(());
        };
        for block in 0..list.count().div_ceil(BLOCK) {
            let items = list.block(block).map_err(|e| JobError::List(e.to_string()))?;
            for (n, item) in (block * BLOCK..).zip(&items) {
                if !look(self, n, &item.values)? {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Returns the number of a task for `{#}`, from 0.
    pub fn number(&self, task: u32) -> u32 {
        self.numbers.get(task as usize).copied().unwrap_or(task)
    }

    /// Returns one task as it will run.
    pub fn task(&self, task: u32) -> Result<PlannedTask, JobError> {
        Ok(self.view(task, &values_of(&self.tasks, &self.list, task)?))
    }

    pub(super) fn view(&self, task: u32, values: &[String]) -> PlannedTask {
        let mut inputs: Vec<(String, String)> =
            self.inputs_of(task, values).map(|(path, at)| (path, at.unwrap_or_default())).collect();
        let mut places: Vec<String> = inputs.iter().map(|(_, place)| place.clone()).collect();
        let mut taken = places.clone();
        taken.extend(self.written(task, values, &places, !self.own_inputs()));
        let named = self.implicit.files((values, self.number(task)), &taken, &self.files);
        places.extend(named.iter().map(|(_, place)| place.clone()));
        inputs.extend(named);
        let mut outputs: Vec<String> =
            self.output_paths(task, values, &places).map(|p| normalise(&p).unwrap_or(p)).collect();
        let index = self.number(task);
        let cx = Context { values, inputs: &places, outputs: &outputs, index, slot: 0 };
        let program = &self.step.program;
        let mut argv = match program {
            Program::Command { .. } | Program::Shell { .. } => Vec::new(),
            Program::Worker { argv, .. } => argv.clone(),
            Program::Function { .. } | Program::Divisible { .. } => vec![program.capability()],
        };
        argv.extend(program.argv(&cx));
        let line = shell::expand(&program.line(), &cx);
        for (path, place) in &mut inputs {
            place.push_str(if self.files.is_directory(path) { "/" } else { "" });
        }
        for (path, output) in outputs.iter_mut().zip(&self.step.outputs) {
            match output.kind {
                OutputKind::Directory => path.push('/'),
                OutputKind::Changed => *path = format!("+{}", path.trim_end_matches("**")),
                OutputKind::Path | OutputKind::Pattern => {}
            }
        }
        PlannedTask { number: task, values: values.to_vec(), inputs, outputs, argv, line }
    }

    /// Returns the inputs of a task: the local path, and the path in the task's directory.
    pub(super) fn inputs_of<'a>(
        &'a self,
        task: u32,
        values: &'a [String],
    ) -> impl Iterator<Item = (String, Result<String, String>)> + 'a {
        let cx = Context { values, index: self.number(task), ..Context::default() };
        self.inputs.iter().map(move |input| input.of(&cx))
    }

    pub(super) fn output_paths<'a>(
        &'a self,
        task: u32,
        values: &'a [String],
        inputs: &'a [String],
    ) -> impl Iterator<Item = String> + 'a {
        let cx = Context { values, inputs, index: self.number(task), ..Context::default() };
        self.step.outputs.iter().map(move |output| output.path.expand_path(&cx))
    }
}

/// Returns the directory in which a program starts. A relative one is below the present directory.
fn workdir(dir: &str, known: Known<'_>) -> Result<Vec<Template>, JobError> {
    let dir = known.template(dir, "the directory")?;
    if matches!(dir.0.first(), Some(Part::Text(text)) if text.starts_with('/')) {
        return Ok(vec![dir]);
    }
    Ok(vec![Template::literal(text::from_path(&crate::working_dir()?)), dir])
}

type List = Option<Reader<Bytes>>;

/// Returns the tasks of a job, with their list, and their numbers for `{#}` unless each is the place
/// of its task.
fn planned(tasks: Tasks) -> Result<(Generator, List, Vec<u32>), JobError> {
    Ok(match tasks {
        Tasks::Plain(tasks) => (tasks, None, Vec::new()),
        Tasks::Rows(rows) => {
            let numbers = rows.numbers().to_vec();
            let list = rows.finish()?;
            (list_of(&list), Some(list), numbers)
        }
    })
}

/// Returns the tasks of a packed list.
pub(super) fn list_of(list: &Reader<Bytes>) -> Generator {
    let (bytes, count) = (list.bytes(), list.count());
    Generator::Items { list: BlobId::of(bytes), len: bytes.len() as u64, count }
}

fn values_of(tasks: &Generator, list: &List, task: u32) -> Result<Vec<String>, JobError> {
    let item = tasks.item(list.as_ref(), task).map_err(|e| JobError::List(e.to_string()))?;
    Ok(item.values)
}

/// Checks the program, retries, name and environment against the limits of a manifest.
fn check_limits(job: &JobBuilder) -> Result<(), JobError> {
    job.words.check()?;
    if job.step.retries > limits::MAX_RETRIES {
        return Err(JobError::Retries(job.step.retries));
    }
    if let Some(name) = job.name.as_ref().filter(|n| n.len() > limits::MAX_NAME) {
        return Err(JobError::Name("job", name.len()));
    }
    let settable = |name: &str, value: &str| {
        !name.is_empty() && !name.contains(['=', '\0']) && !value.contains('\0')
    };
    let literal = job.step.env.iter().map(|(name, value)| (name, value.to_string()));
    let placed = job.variables.iter().map(|(name, value)| (name, value.clone()));
    match literal.chain(placed).find(|(name, value)| !settable(name, value)) {
        Some((name, _)) => Err(JobError::Env(name.clone())),
        None => Ok(()),
    }
}

/// Returns true for an input that a pattern finds, or that may be missing: `{in}` does not count it.
fn is_loose((path, name): &(String, Option<String>)) -> bool {
    name.is_none() && path.contains(is_wild) && !text::to_path(path).exists()
}

/// Parses and checks the paths of input files.
fn inputs(
    texts: &[(String, Option<String>)],
    first: &[String],
    values: usize,
) -> Result<Vec<InputFile>, JobError> {
    if texts.len() > limits::MAX_FILES {
        return Err(ManifestError::Rule("more than 4096 inputs").into());
    }
    let mut inputs = Vec::with_capacity(texts.len());
    for (path, name) in texts {
        let first = Context { values: first, ..Context::default() };
        let input = InputFile::parse(path, name.as_deref(), &first)?;
        let wrong = input.templates().flat_map(|t| &t.0).find_map(|part| match part {
            Part::Slot => Some(("{%}", "the slot is known only when the task starts")),
            Part::In(_) => Some(("{in}", "it stands for an input itself")),
            Part::Out(_) => Some(("{out}", "an output is not there before the task starts")),
            Part::Value { .. } if values == 0 => Some(("{}", "there are no values")),
            _ => None,
        });
        if let Some((placeholder, why)) = wrong {
            let text = path.clone();
            return Err(JobError::Misplaced { placeholder, place: "the input", text, why });
        }
        input.templates().try_for_each(|t| t.check(values, 0, 0))?;
        inputs.push(input);
    }
    Ok(inputs)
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
    let mut outputs = Vec::with_capacity(texts.len());
    for text in texts {
        let mut output = Output::parse(text)?;
        let wrong = output.path.0.iter().find_map(|part| match part {
            Part::Slot => Some(("{%}", "two tasks may run in the same slot; use {#}")),
            Part::Out(_) => Some(("{out}", "it stands for an output itself")),
            Part::Value { .. } if values == 0 => Some(("{}", "there are no values")),
            _ => None,
        });
        if let Some((placeholder, why)) = wrong {
            let text = text.clone();
            return Err(JobError::Misplaced { placeholder, place: "the output", text, why });
        }
        output.path.check(values, inputs + earlier.len(), 0)?;
        earlier.sort(&mut output.path, inputs);
        earlier.fill(&mut output.path, inputs, false);
        outputs.push(output);
    }
    Ok(outputs)
}
