//! A task of a manifest with its values, files and paths, computed only on demand.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use filch_types::items::{self, Item};
use filch_types::manifest::{Generator, InFile, Stdin, Step};
use filch_types::ranges::Range;
use filch_types::template::{Context, Part, Template};
use filch_types::{BlobId, Manifest, Output, limits, paths};

use crate::batch::Fed;
use crate::host::Host;

/// Maximum length of a task's expanded arguments, which is more than any system accepts.
const MAX_EXPANDED: usize = 16 * 1024 * 1024;

/// Program with its arguments, and the variables that it needs besides those of every task.
type Start = (Vec<String>, Vec<(String, String)>);

/// What is said of a file of an earlier task that no node has any more.
const LOST: &str = "an earlier step has made it, and it is damaged on every node that keeps the job; submit the job again";

/// An error in the manifest, which makes the task fail on every node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unusable {
    /// An output file is impossible.
    #[error("output `{path}`: {why}")]
    Output {
        /// Path of the file after expansion.
        path: String,
        why: String,
    },
    /// An input file is impossible.
    #[error("input `{path}`: {why}")]
    Input { path: String, why: String },
    /// The packed item list is invalid.
    #[error("the job's list of items: {0}")]
    Items(String),
    /// The program, its arguments or its environment are invalid.
    #[error("{0}")]
    Program(String),
}

/// The normalised paths of a task's files, relative to its directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Paths {
    /// Paths of the inputs: first those of the step, then those of the task. Directories do not
    /// end with `/`.
    pub inputs: Vec<String>,
    /// Paths of the outputs in the order of their declaration; for patterns, their text.
    pub outputs: Vec<String>,
}

pub struct Task<'a> {
    pub step: &'a Step,
    /// Index of the task in the job.
    pub index: u32,
    /// Number of the task in its step, from 0.
    pub number: u32,
    /// Number of the slot that runs it, from 0.
    pub slot: u16,
    /// True in the retry of a job file. What the tasks have left that do not run again is among its inputs from elsewhere.
    pub(crate) is_retried_step: bool,
    item: Option<&'a Item>,
    /// Files that earlier tasks left for this one, and those for all tasks of the batch.
    fed: (&'a [InFile], &'a [Arc<[InFile]>]),
    values: OnceCell<Vec<String>>,
}

impl<'a> Task<'a> {
    /// Returns the value of the task if it is a single whole number, otherwise its place among the tasks of its
    /// command (`FILCH_INDEX`).
    pub fn public_index(&self) -> i64 {
        match self.step.tasks {
            Generator::Array { first, step, .. } => step
                .checked_mul(i64::from(self.number))
                .and_then(|d| first.checked_add(d))
                .unwrap_or(i64::MAX),
            _ => match self.item.map(|item| item.values.as_slice()) {
                Some([value]) => value.parse().ok(),
                _ => None,
            }
            .unwrap_or(i64::from(self.place())),
        }
    }
    /// Returns the number of the task among those that its command was given, from 0. Some of them may
    /// belong to other jobs.
    pub(crate) fn place(&self) -> u32 {
        self.item.and_then(|item| item.number).unwrap_or(self.number)
    }
    /// Returns the task's values, one per source.
    pub fn values(&self) -> &[String] {
        if let Some(item) = self.item {
            return &item.values;
        }
        match self.step.tasks {
            Generator::Array { .. } => {
                self.values.get_or_init(|| vec![self.public_index().to_string()])
            }
            _ => &[],
        }
    }
    /// Returns the input files in the task's directory: first those of the step, then its own, then
    /// those that earlier tasks left.
    pub fn inputs(&self) -> impl Iterator<Item = &'a InFile> + use<'a> {
        let (shared, own) = self.all_inputs();
        let (fed, fed_to_all) = self.fed;
        let left = fed.iter().chain(fed_to_all.iter().flat_map(|files| files.iter()));
        shared.iter().chain(own).take(self.declared()).chain(left)
    }
    /// Returns the number of inputs that earlier tasks have not left.
    pub(crate) fn declared(&self) -> usize {
        let (shared, own) = self.all_inputs();
        (shared.len() + own.len()).saturating_sub(usize::from(self.reads_input()))
    }
    /// Returns the file for standard input, if there is one.
    pub fn stdin(&self) -> Option<&'a InFile> {
        let (shared, own) = self.all_inputs();
        own.last().or(shared.last()).filter(|_| self.reads_input())
    }
    fn reads_input(&self) -> bool {
        self.step.launch.stdin == Stdin::Input
    }
    fn all_inputs(&self) -> (&'a [InFile], &'a [InFile]) {
        (&self.step.inputs, self.item.map_or(&[], |i| &i.inputs))
    }
    /// Returns the bytes that a worker gets with the task.
    pub fn data(&self) -> &'a [u8] {
        self.item.map_or(&[], |i| &i.data)
    }
    /// Returns true if it has files at all.
    pub fn has_files(&self) -> bool {
        !self.step.outputs.is_empty() || self.inputs().next().is_some()
    }

    /// Checks the paths of the task's files and returns them.
    pub fn paths(&self) -> Result<Paths, Unusable> {
        if !self.has_files() {
            return Ok(Paths::default());
        }
        let mut places = Vec::new();
        for f in self.inputs() {
            let place = paths::place(&f.path);
            places.push(
                place.map_err(|e| Unusable::Input { path: f.path.clone(), why: e.to_string() })?,
            );
        }
        check_inputs(&places, self.inputs().map(|f| f.blob))?;
        self.with_outputs(places.into_iter().map(|(path, _)| path).collect())
    }

    /// Adds the paths of the outputs to those of the inputs.
    pub(crate) fn with_outputs(&self, inputs: Vec<String>) -> Result<Paths, Unusable> {
        let mut p = Paths { inputs, outputs: Vec::new() };
        self.check_length(self.step.outputs.iter().map(|o| &o.path))?;
        let cx = self.context(&p);
        let mut outputs = Vec::new();
        for output in &self.step.outputs {
            let path = output.path.expand_path(&cx);
            outputs.push(
                paths::normalise(&path)
                    .map_err(|e| Unusable::Output { path, why: e.to_string() })?,
            );
        }
        // The limit of `ResultRun::is_valid`. Half of it is left for inline contents.
        if outputs.iter().map(String::len).sum::<usize>() > limits::INLINE_RESULT {
            return Err(Unusable::Output {
                path: outputs.swap_remove(0),
                why: format!(
                    "the paths of one task's outputs are longer than {} bytes in all",
                    limits::INLINE_RESULT
                ),
            });
        }
        p.outputs = outputs;
        Ok(p)
    }

    /// Returns the path of an output as a pattern. Characters in values have no special meaning.
    pub(crate) fn pattern(&self, output: &Output, paths: &Paths) -> String {
        let pattern = output.path.expand_pattern(&self.context(paths));
        let end = if pattern.ends_with('/') { "/" } else { "" };
        paths::normalise(&pattern).unwrap_or(pattern) + end
    }

    fn context<'b>(&'b self, paths: &'b Paths) -> Context<'b> {
        Context {
            values: self.values(),
            inputs: &paths.inputs,
            outputs: &paths.outputs,
            index: self.place(),
            slot: u32::from(self.slot),
        }
    }

    /// Expands arguments.
    pub fn expand(&self, templates: &[Template], paths: &Paths) -> Result<Vec<String>, Unusable> {
        if templates.is_empty() {
            return Ok(Vec::new());
        }
        self.check_length(templates.iter())?;
        let cx = self.context(paths);
        let mut words = Vec::with_capacity(templates.len());
        templates.iter().for_each(|t| t.push_words(&cx, &mut words));
        Ok(words)
    }

    /// Returns the program of the task with its arguments, and variables that it needs.
    pub(crate) fn start(&self, paths: &Paths) -> Result<Start, Unusable> {
        self.check_length(self.step.program.args().iter())?;
        Ok(self.step.program.start(&self.context(paths)))
    }

    /// Returns a path or the value of a variable for the task.
    pub(crate) fn text(&self, template: &Template, paths: &Paths) -> Result<String, Unusable> {
        self.check_length(std::iter::once(template))?;
        Ok(template.expand_path(&self.context(paths)))
    }

    /// Returns the directory in which the program starts, unless it is the task's own.
    pub(crate) fn workdir(&self, paths: &Paths) -> Result<Option<String>, Unusable> {
        let mut whole = PathBuf::new();
        for dir in &self.step.launch.workdir {
            whole.push(self.text(dir, paths)?);
        }
        Ok(Some(whole.to_string_lossy().into_owned()).filter(|dir| !dir.is_empty()))
    }

    /// Checks the length before the expansion, because a short manifest can refer to a long value
    /// many times.
    fn check_length<'t>(
        &self,
        templates: impl Iterator<Item = &'t Template>,
    ) -> Result<(), Unusable> {
        let values = self.values().iter().fold(0usize, |n, v| n.saturating_add(v.len() + 1));
        let part = |p: &Part| match p {
            Part::Text(t) => t.len(),
            Part::Value { .. } => values,
            Part::Number | Part::Slot => 10,
            Part::In(_) | Part::Out(_) => limits::MAX_PATH,
        };
        let all = templates.flat_map(|t| &t.0).fold(0usize, |n, p| n.saturating_add(part(p)));
        if all > MAX_EXPANDED {
            return Err(Unusable::Program(format!(
                "its arguments and paths could be longer than {MAX_EXPANDED} bytes"
            )));
        }
        Ok(())
    }
}

/// Checks that no two files have the same path, and that none is below another input unless that is
/// a directory. A file that is declared twice counts once. Directories with the same path become one.
fn check_inputs(
    inputs: &[(String, bool)],
    blobs: impl Iterator<Item = BlobId>,
) -> Result<(), Unusable> {
    if inputs.len() < 2 {
        return Ok(());
    }
    let names = || inputs.iter().map(|(path, _)| path.as_str());
    let all: BTreeSet<&str> = names().collect();
    let directories: BTreeSet<&str> =
        inputs.iter().filter(|(_, dir)| *dir).map(|(path, _)| path.as_str()).collect();
    let named = inputs.iter().zip(blobs);
    let distinct: BTreeSet<(&str, BlobId)> = named
        .map(|((path, dir), blob)| (path.as_str(), if *dir { BlobId::default() } else { blob }))
        .collect();
    let twice = all.len() != distinct.len();
    for path in &all {
        let is_file = |p: &&str| all.contains(p) && !directories.contains(p);
        let parent = path.match_indices('/').map(|(at, _)| &path[..at]).find(is_file);
        if let Some(parent) = parent {
            let why = format!("lies below `{parent}`, which is another input");
            return Err(Unusable::Input { path: (*path).to_owned(), why });
        }
    }
    if twice {
        let mut seen = BTreeSet::new();
        let path = distinct
            .iter()
            .find(|(p, _)| !seen.insert(*p))
            .map(|(p, _)| (*p).to_owned())
            .unwrap_or_default();
        return Err(Unusable::Input { path, why: "is declared twice".to_owned() });
    }
    Ok(())
}

/// Reason why no task of a batch can be prepared.
#[derive(Debug)]
pub(crate) enum PlanError {
    /// The batch is bounced.
    Fault(String),
    /// The tasks of the batch fail.
    Unusable(Unusable),
}

/// The tasks of one batch, from the manifest and, block by block, from the item list.
pub(crate) struct Plan<'a> {
    pub(crate) step: &'a Step,
    first: u32,
    slot: u16,
    is_retried_step: bool,
    fed: Arc<Fed>,
    /// Number of the first task of the batch in its step.
    begins: u32,
    list: Option<(BlobId, Arc<items::Reader<Vec<u8>>>)>,
    /// The items that were decoded last. They may serve the next batch, too.
    pub(crate) block: Option<ItemBlock>,
}

/// A block of an item list.
pub(crate) struct ItemBlock {
    list: BlobId,
    number: u32,
    items: Vec<Item>,
}

impl<'a> Plan<'a> {
    /// Creates the plan of a batch, whose tasks must all be in one step.
    pub(crate) fn new(
        manifest: &'a Manifest,
        batch: &crate::Batch,
        host: &dyn Host,
    ) -> Result<Self, PlanError> {
        let plan = Self::of(manifest, batch.tasks, host)?;
        Ok(Self { slot: batch.slot, fed: batch.fed.clone(), ..plan })
    }

    /// Creates the plan of tasks of one step, without files that earlier tasks left for them.
    pub(crate) fn of(
        manifest: &'a Manifest,
        tasks: Range,
        host: &dyn Host,
    ) -> Result<Self, PlanError> {
        let located =
            manifest.spec.locate(tasks.lo).zip(manifest.spec.locate(tasks.hi.saturating_sub(1)));
        let Some(((no, step, number), (last, _, _))) = located else {
            return Err(PlanError::Fault("the job has no such task".to_owned()));
        };
        if no != last || tasks.is_empty() {
            return Err(PlanError::Fault("the batch spans several steps".to_owned()));
        }
        let list = match step.tasks {
            Generator::Items { list, len, count } => {
                let reader = host.items(list, len).map_err(|e| PlanError::Fault(e.to_string()))?;
                if reader.count() != count {
                    let why = format!("has {} tasks, the job says {count}", reader.count());
                    return Err(PlanError::Unusable(Unusable::Items(why)));
                }
                Some((list, reader))
            }
            _ => None,
        };
        Ok(Self {
            step,
            first: tasks.lo - number,
            slot: 0,
            is_retried_step: manifest.spec.step_name(no).is_some()
                && manifest.spec.limits.as_ref().is_some_and(|limits| limits.with.is_some()),
            fed: Arc::default(),
            begins: number,
            list,
            block: None,
        })
    }

    /// Returns task `index` of the job.
    pub(crate) fn task(&mut self, index: u32) -> Result<Task<'_>, Unusable> {
        let number = index.saturating_sub(self.first).max(self.begins);
        let item = match &self.list {
            None => None,
            Some((list, reader)) => {
                let (list, n) = (*list, number / items::BLOCK);
                if self.block.as_ref().is_none_or(|b| (b.list, b.number) != (list, n)) {
                    let items = reader.block(n).map_err(|e| Unusable::Items(e.to_string()))?;
                    self.block = Some(ItemBlock { list, number: n, items });
                }
                let found =
                    self.block.as_ref().and_then(|b| b.items.get((number % items::BLOCK) as usize));
                Some(found.ok_or_else(|| Unusable::Items(format!("has no task {number}")))?)
            }
        };
        let own = self.fed.own.get((number - self.begins) as usize).map_or(&[][..], Vec::as_slice);
        let mut all = own.iter().chain(self.fed.shared.iter().flat_map(|files| files.iter()));
        if !self.fed.lost.is_empty()
            && let Some(file) = all.find(|file| self.fed.lost.contains(&file.blob))
        {
            return Err(Unusable::Input { path: file.path.clone(), why: LOST.to_owned() });
        }
        Ok(Task {
            step: self.step,
            index,
            number,
            slot: self.slot,
            is_retried_step: self.is_retried_step,
            item,
            fed: (own, &self.fed.shared),
            values: OnceCell::new(),
        })
    }
}

#[cfg(test)]
mod tests {
    use filch_types::manifest::Program;

    use super::*;

    #[test]
    fn expansion_is_bounded() {
        let Ok(output) = Output::parse(&"{}".repeat(2000)) else { panic!() };
        let t = output.path.clone();
        let item = Item { values: vec!["x".repeat(60_000)], ..Item::default() };
        let program = Program::Command { argv: vec![] };
        let step = Step { outputs: vec![output], ..Step::new(program) };
        let values = OnceCell::new();
        let (item, fed) = (Some(&item), (&[][..], &[][..]));
        let task = Task {
            step: &step,
            index: 0,
            number: 0,
            slot: 0,
            is_retried_step: false,
            item,
            fed,
            values,
        };
        assert!(matches!(
            task.expand(std::slice::from_ref(&t), &Paths::default()),
            Err(Unusable::Program(_))
        ));
        assert!(matches!(task.paths(), Err(Unusable::Program(_))));
    }

    #[test]
    fn inputs_must_not_collide() {
        let paths = |p: &[&str]| {
            p.iter().map(|s| filch_types::paths::place(s).unwrap()).collect::<Vec<_>>()
        };
        let of =
            |p: &[&str]| check_inputs(&paths(p), (0..).map(|n: u64| BlobId::of(&n.to_le_bytes())));
        assert_eq!(of(&["a", "b/c", "b/d"]), Ok(()));
        assert_eq!(of(&["d/", "d/a", "./"]), Ok(()), "a file over a directory");
        assert_eq!(of(&["d/", "d/"]), Ok(()), "directories that several tasks add to");
        assert!(of(&["d/", "d"]).is_err(), "a directory and a file");
        assert_eq!(
            check_inputs(&paths(&["a", "a"]), std::iter::repeat(BlobId::default())),
            Ok(()),
            "one file"
        );
        assert!(matches!(of(&["a", "b", "a"]), Err(Unusable::Input { path, .. }) if path == "a"));
        assert!(
            matches!(of(&["a/b/c", "a-x", "a"]), Err(Unusable::Input { path, .. }) if path == "a/b/c")
        );
    }
}
