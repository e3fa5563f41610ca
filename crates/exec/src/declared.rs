//! Decides which files a task may leave: those that its job declares, and no others. The node that
//! runs a task collects all changes by this rule. Every node that takes a result, or writes its
//! files for a user, checks them by the same rule, because the node that sent them may run another
//! program than this one.

mod hidden;

use std::collections::{BTreeSet, HashMap};
use std::fs::File;
use std::io::{self, Cursor};
use std::ops::Bound::{Included, Unbounded};
use std::path::{Component, Path, PathBuf};

use filch_types::manifest::DATA_DIR;
use filch_types::ranges::Range;
use filch_types::result::OutFile;
use filch_types::template::{Part, Template};
use filch_types::{
    BlobId, BlobRef, Content, Manifest, Output, OutputKind, ResultRun, paths, shell, text,
};

use self::hidden::HiddenPlaces;
use crate::host::{Host, HostError};
use crate::pattern::Pattern;
use crate::task::{Paths, Plan, PlanError, Task, Unusable};
use crate::tree::{self, Node};

/// Directory in the user's one that has a directory for each task which has changed an input and failed.
pub const FAILED: &str = ".filch-failed";

/// What the reason for a refused result says of a file that its task may not leave.
pub const UNDECLARED: &str = "which is no declared output";

/// The outputs that one task declares.
#[derive(Default)]
pub struct Declared {
    /// Files, and directories with everything in them.
    paths: Vec<PathBuf>,
    patterns: Vec<Pattern>,
    /// Paths of the inputs that the submitter has sent, if all changes are outputs.
    changes: Option<BTreeSet<PathBuf>>,
    /// Paths of those of them that have another one at the submitter's.
    moved: Vec<PathBuf>,
    /// Contents of those that are files.
    contents: HashMap<PathBuf, BlobRef>,
    /// Paths and archives of those that are directories.
    archives: Vec<(PathBuf, BlobRef)>,
    /// Paths of the inputs that are write-protected, or directories.
    protected: Vec<PathBuf>,
    /// Files to which the command sends output, if all changes are outputs.
    written: Vec<PathBuf>,
    /// Place of the submitter's working directory.
    here: PathBuf,
    /// The top, and directories in the paths that the command names. Outside of `here`, only these get new files.
    beside: Vec<PathBuf>,
    /// Paths of all outputs as they are written. Their directories are there when the task starts.
    prepared: Vec<PathBuf>,
}

impl Declared {
    pub(crate) fn of(task: &Task<'_>) -> Result<Self, Unusable> {
        let outputs = &task.step.outputs;
        let is_in = |part: &Part| matches!(part, Part::In(_));
        let named = outputs.iter().any(|o| o.is_changes() || o.path.0.iter().any(is_in));
        let place = |path: &str| paths::place(path).map_or_else(|_| path.to_owned(), |(p, _)| p);
        let sent = task.inputs().take(if named { task.declared() } else { 0 });
        let paths = task.with_outputs(sent.map(|f| place(&f.path)).collect())?;
        let here = text::to_path(task.step.launch.below()).into_owned();
        let protected = task
            .inputs()
            .take(task.declared())
            .filter(|f| !f.moved && (f.path.ends_with('/') || f.mode.bits() & 0o222 == 0));
        let protected = protected
            .map(|f| text::to_path(f.path.trim_start_matches("./")).into_owned())
            .collect();
        let prepared = paths.outputs.iter().map(|path| text::to_path(path).into_owned()).collect();
        let mut all = Self { here, protected, prepared, ..Self::default() };
        for (output, path) in outputs.iter().zip(&paths.outputs) {
            if output.is_changes() {
                // Named data do not come from the submitter's directory, so they never go there.
                let inputs = paths.inputs.iter().filter(|path| !path.starts_with(DATA_DIR));
                let inputs = inputs.map(|p| if p == "." { "" } else { p });
                all.changes = Some(inputs.map(|path| text::to_path(path).into_owned()).collect());
                let moved = task.inputs().zip(&paths.inputs).filter(|(file, _)| file.moved);
                let moved = moved.map(|(_, p)| if p == "." { "" } else { p });
                all.moved = moved.map(|path| text::to_path(path).into_owned()).collect();
                for (file, path) in task.inputs().zip(&paths.inputs) {
                    let path = text::to_path(if path == "." { "" } else { path }).into_owned();
                    match file.path.ends_with('/') {
                        true => all.archives.push((path, file.content())),
                        false => drop(all.contents.insert(path, file.content())),
                    }
                }
                all.written = written(task, &paths)?;
                all.beside.extend(text::to_path(path).parent().map(Path::to_owned));
            } else if let Some(output) = anywhere(output, paths.inputs.len()) {
                all.patterns.push(Pattern::new(&task.pattern(&output, &paths), ""));
            } else if output.kind == OutputKind::Pattern {
                all.patterns.push(Pattern::new(&task.pattern(output, &paths), path));
            } else {
                all.paths.push(text::to_path(path).into_owned());
            }
        }
        Ok(all)
    }

    /// Returns the files and directories that its outputs name without a pattern.
    pub fn named(&self) -> &[PathBuf] {
        &self.paths
    }

    /// Returns whether the task may leave something at this path, relative to its directory.
    pub fn has(&self, path: &Path) -> bool {
        self.has_freely(path)
            || self.changes.is_some() && self.is_beside(path)
            || self.of_failure(path).is_some_and(|inner| inner == Path::new("") || self.has(inner))
    }

    /// Returns whether the task may leave something else than a directory at this path.
    fn has_file(&self, path: &Path) -> bool {
        match self.changes {
            Some(_) => self.has(path),
            None => {
                self.paths.iter().any(|output| path.starts_with(output))
                    || self.patterns.iter().any(|pattern| pattern.has_file(path))
            }
        }
    }

    /// Returns the path that a file had in the directory of a failed task, if this is its place below [`FAILED`].
    fn of_failure<'p>(&self, path: &'p Path) -> Option<&'p Path> {
        let mut parts = path.strip_prefix(self.here.join(FAILED)).ok()?.components();
        let is_plain =
            matches!(parts.next()?, Component::Normal(name) if !is_hidden(name.as_ref()));
        Some(parts.as_path()).filter(|inner| {
            is_plain && self.changes.is_some() && !inner.starts_with(self.here.join(FAILED))
        })
    }

    /// Returns whether the path is named, was sent, or is visible in the working directory. Only such ones may be links, and their targets.
    pub(crate) fn has_freely(&self, path: &Path) -> bool {
        let is_inside = || path.strip_prefix(&self.here).is_ok_and(|inner| !is_hidden(inner));
        self.names(path) || self.changes.is_some() && (is_inside() || self.was_sent(path))
    }

    /// Returns whether the path is outside of the working directory, and not hidden.
    pub(crate) fn is_outside(&self, path: &Path) -> bool {
        !path.starts_with(&self.here) && !is_hidden(path) && !has_hidden_name(path)
    }

    /// Returns whether a path outside of the working directory is beside one that the command names, or on the way to one.
    fn is_beside(&self, path: &Path) -> bool {
        let files = self.changes.iter().flatten().chain(&self.written);
        let mut dirs =
            files.filter_map(|file| file.parent()).chain(self.beside.iter().map(PathBuf::as_path));
        self.here.starts_with(path)
            || self.is_outside(path)
                && dirs.any(|dir| path.parent() == Some(dir) || dir.starts_with(path))
    }

    /// Returns whether an output names this path, by itself or by a pattern.
    pub(crate) fn names(&self, path: &Path) -> bool {
        self.paths.iter().any(|output| path.starts_with(output))
            || self.patterns.iter().any(|pattern| pattern.has(path))
    }

    /// Returns whether the job has said nothing of this path: the task may make such a file, but not replace one of the submitter.
    /// `elsewhere` is true if files go into another directory than that of the inputs.
    pub fn is_addition(&self, path: &Path, elsewhere: bool) -> bool {
        let known = if self.was_sent(path) { !elsewhere } else { self.is_output(path) };
        !self.names(path) && (!known || self.is_from_elsewhere(path))
    }

    /// Returns whether an output names this path, or the command sends output there.
    pub fn is_output(&self, path: &Path) -> bool {
        self.names(path) || self.written.iter().any(|output| path.starts_with(output))
    }

    /// Returns the first hidden directory on the way to a path that no output names. Those around the working directory and
    /// [`FAILED`] do not count.
    pub fn hidden_directory<'p>(&self, path: &'p Path) -> Option<&'p Path> {
        let hides = |dir: &&Path| has_hidden_name(dir) && !self.here.starts_with(dir);
        let first = path.ancestors().skip(1).filter(hides).last()?;
        (!self.names(path) && self.of_failure(path).is_none()).then_some(first)
    }

    /// Returns the hidden place in an input directory that the task must have got to leave this file.
    pub fn hidden_input(&self, file: &Path) -> Option<PathBuf> {
        let mut hidden = HiddenPlaces::default();
        hidden.add_file(self, file);
        hidden.in_archive()
    }

    /// Returns the content of the input file at this path, if all changes are outputs.
    pub fn content(&self, path: &Path) -> Option<BlobRef> {
        self.contents.get(path).copied()
    }

    /// Returns the paths of the inputs, with the archive of each directory, if all changes are outputs.
    pub fn inputs(&self) -> impl Iterator<Item = (&Path, Option<BlobRef>)> {
        let directories = self.archives.iter().map(|(dir, archive)| (&**dir, Some(*archive)));
        self.contents.keys().map(|file| (&**file, None)).chain(directories)
    }

    /// Returns the archive of the input directory that this path leads into, and the path in it, if all changes are outputs.
    fn archive<'p>(&self, path: &'p Path) -> Option<(BlobId, &'p Path)> {
        let around = self.archives.iter().filter(|(dir, _)| path.starts_with(dir));
        let (dir, archive) = around.max_by_key(|(dir, _)| dir)?;
        Some((archive.id, path.strip_prefix(dir).ok()?))
    }

    /// Returns whether the task got what is at this path from another path, as with `-i ../a` or `-i a=b`. What the submitter has at this
    /// one has nothing to do with it.
    pub fn is_from_elsewhere(&self, path: &Path) -> bool {
        self.inputs_around(path).next().is_some_and(|input| self.moved.contains(input))
    }

    /// Returns the inputs that this path is or is in, the innermost first, if all changes are outputs.
    fn inputs_around(&self, path: &Path) -> impl Iterator<Item = &PathBuf> {
        path.ancestors().filter_map(|outer| self.changes.as_ref()?.get(outer))
    }

    /// Returns the inputs that this path is or leads to, if all changes are outputs.
    fn inputs_within(&self, path: &Path) -> impl Iterator<Item = &PathBuf> {
        let later = self
            .changes
            .iter()
            .flat_map(move |all| all.range::<Path, _>((Included(path), Unbounded)));
        later.take_while(move |input| input.starts_with(path))
    }

    /// Returns whether the path is, is in, or leads to an input that has the same path at the submitter's.
    pub fn is_from_here(&self, path: &Path) -> bool {
        !self.is_from_elsewhere(path)
            && (self.was_sent(path)
                || self.inputs_within(path).any(|input| !self.moved.contains(input)))
    }

    /// Returns whether the submitter has sent what is at this path, if all changes are outputs.
    pub fn was_sent(&self, path: &Path) -> bool {
        let is_sent = |inner: &Path| inner.iter().all(|name| name != FAILED);
        let has_it = |input: &PathBuf| match self.contents.contains_key(input) {
            true => path == input,
            false => path.strip_prefix(input).is_ok_and(is_sent),
        };
        !path.starts_with(DATA_DIR) && self.inputs_around(path).any(has_it)
    }

    /// Returns whether the task has got the write-protected file at this path. What an output names stays out of a directory above it.
    pub fn got_protected(&self, path: &Path) -> bool {
        let output = self.paths.iter().filter(|output| path.starts_with(output)).max();
        let has_it = |input: &PathBuf| {
            path.starts_with(input) && output.is_none_or(|output| input.starts_with(output))
        };
        self.protected.iter().any(has_it)
    }

    /// Returns whether it is a result that the task has removed this path: only if the submitter has
    /// sent it, or something in it.
    pub fn has_removal(&self, path: &Path) -> bool {
        self.was_sent(path) || self.inputs_within(path).next().is_some()
    }

    /// Returns whether an entry of an archived directory is an output. `dir` is the path of the directory.
    /// Nobody who writes to an output must change something else through a link.
    pub fn has_entry(&self, dir: &Path, path: &Path, node: &Node<'_>) -> bool {
        let path = self.of_failure(dir).unwrap_or(dir).join(path);
        let leads = |to| tree::leads_to(&path, to).is_some_and(|to| self.has_freely(&to));
        match node {
            Node::Removed => self.has_removal(&path),
            Node::Link(to) => self.has_freely(&path) && self.has_file(&path) && leads(to),
            Node::Directory => self.has(&path),
            Node::File(..) => self.has_file(&path),
        }
    }

    /// Returns what is wrong with an output file, if anything is.
    pub(crate) fn fault(
        &self,
        file: &OutFile,
        host: &dyn Host,
    ) -> Result<Option<String>, HostError> {
        let undeclared = |path: &Path| format!("`{}`, {UNDECLARED}", path.display());
        let mut hidden = HiddenPlaces::default();
        let Some(dir) = file.path.strip_suffix('/') else {
            let path = text::to_path(&file.path);
            hidden.add_file(self, &path);
            let stray =
                if self.has_file(&path) { hidden.new_one(host) } else { Some(path.into_owned()) };
            return Ok(stray.as_deref().map(undeclared));
        };
        let dir = text::to_path(if dir == "." { "" } else { dir });
        if !dir.as_os_str().is_empty() && !self.has(&dir) {
            return Ok(Some(undeclared(&dir)));
        }
        hidden.add_directory(self, &dir);
        let mut found = None;
        let mut take = |path: &Path, _, node: Node<'_>| {
            if self.has_entry(&dir, path, &node) {
                match node {
                    Node::File(..) | Node::Link(_) => hidden.add_file(self, &dir.join(path)),
                    Node::Directory => hidden.add_directory(self, &dir.join(path)),
                    Node::Removed => {}
                }
                return Ok(());
            }
            found = Some(undeclared(&dir.join(path)));
            Err(io::ErrorKind::Other.into())
        };
        let gone = |e: io::Error| HostError::Io(e.to_string());
        let read = match &file.content {
            Content::Inline(bytes) => tree::skim(Cursor::new(bytes), &mut take),
            Content::Blob(blob) => match host.path(blob.id)? {
                Some(path) => tree::skim(File::open(path).map_err(gone)?, &mut take),
                None => tree::skim(Cursor::new(host.read(blob.id, blob.len)?), &mut take),
            },
        };
        let unusable = |e: io::Error| format!("`{}`, which cannot be unpacked: {e}", file.path);
        let found = found.or(read.err().map(unusable));
        Ok(found.or_else(|| hidden.new_one(host).as_deref().map(undeclared)))
    }
}

/// Returns true for what programs keep for themselves: whatever is hidden at the top, as in a home, and whatever
/// is in a hidden directory, such as `project/.git/hooks`. A file like `project/.gitignore` belongs to the rest of the project.
pub fn is_hidden(path: &Path) -> bool {
    let hides = |part: Component<'_>| matches!(part, Component::Normal(name) if name.as_encoded_bytes().starts_with(b"."));
    let mut above = path.parent().into_iter().flat_map(Path::components);
    above.any(hides) || path.components().next().is_some_and(hides)
}

/// Returns whether the last part of a path begins with a dot.
pub(crate) fn has_hidden_name(path: &Path) -> bool {
    path.file_name().is_some_and(|name| is_hidden(name.as_ref()))
}

/// Returns the files to which the command of a task sends output, as in `sort {} > {.}.sorted`.
fn written(task: &Task<'_>, inputs: &Paths) -> Result<Vec<PathBuf>, Unusable> {
    let line = task.step.program.line();
    // Without a command, the values are lines of shell.
    let line = if line.is_text("") { Template::literal(task.values().join(" ")) } else { line };
    let mut all = Vec::new();
    for word in shell::words(&line, &|_| None).iter().filter(|word| word.is_written) {
        let path = task.text(&word.text, inputs)?;
        let (mut dir, mut rest) = (text::to_path(task.step.launch.below()).into_owned(), &*path);
        while let Some(inner) = rest.strip_prefix("../").filter(|_| dir.pop()) {
            rest = inner;
        }
        all.extend(paths::normalise(rest).map(|path| dir.join(text::to_path(&path))));
    }
    Ok(all)
}

/// Returns an output whose path only the node of the task knows as a pattern for all that it can be:
/// it names the slot, or a file of an earlier task. `None` for all others.
fn anywhere(output: &Output, inputs: usize) -> Option<Output> {
    let is_open = |part: &Part| match part {
        Part::Slot => true,
        Part::In(n) => usize::from(*n) >= inputs,
        _ => false,
    };
    let any = |part: &Part| if is_open(part) { Part::Text("*".into()) } else { part.clone() };
    let parts = &output.path.0;
    parts
        .iter()
        .any(is_open)
        .then(|| Output { path: Template(parts.iter().map(any).collect()), ..output.clone() })
}

/// Reason why a result is not taken, or cannot be judged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CheckError {
    /// The result has a file that its task may not leave.
    #[error("task {task} left {what}")]
    Refused {
        /// Index of the task in the job.
        task: u32,
        /// The file, and what is wrong with it.
        what: String,
    },
    /// The values or the files of the task cannot be read here now.
    #[error(transparent)]
    Unreadable(#[from] HostError),
}

/// Checks the files of results against what their job declares, most quickly in the order of the
/// tasks.
pub struct Checker<'a> {
    manifest: &'a Manifest,
    host: &'a dyn Host,
    plan: Option<(Range, Plan<'a>)>,
}

impl<'a> Checker<'a> {
    pub fn new(manifest: &'a Manifest, host: &'a dyn Host) -> Self {
        Self { manifest, host, plan: None }
    }

    /// Returns the outputs that a task declares. A task that cannot run declares none.
    pub fn declared(&mut self, task: u32) -> Result<Declared, HostError> {
        if let Some(data) = &self.manifest.spec.data {
            // `filch data get` writes them in place of results.
            return Ok(Declared { paths: vec![data.name.clone().into()], ..Declared::default() });
        }
        if !self.plan.as_ref().is_some_and(|(step, _)| step.lo <= task && task < step.hi) {
            let Some((n, ..)) = self.manifest.spec.locate(task) else {
                return Ok(Declared::default());
            };
            let step = self.manifest.spec.step_range(n);
            self.plan = match Plan::of(self.manifest, step, self.host) {
                Ok(plan) => Some((step, plan)),
                Err(PlanError::Fault(why)) => return Err(HostError::Unavailable(why)),
                Err(PlanError::Unusable(_)) => return Ok(Declared::default()),
            };
        }
        let task = self.plan.as_mut().map(|(_, plan)| plan.task(task));
        Ok(task.and_then(|task| Declared::of(&task.ok()?).ok()).unwrap_or_default())
    }

    /// Checks all files of these results.
    pub fn check(&mut self, results: &[ResultRun]) -> Result<(), CheckError> {
        for run in results.iter().filter(|run| !run.outcome.output().files.is_empty()) {
            let declared = self.declared(run.lo)?;
            for file in &run.outcome.output().files {
                if let Some(what) = declared.fault(file, self.host)? {
                    return Err(CheckError::Refused { task: run.lo, what });
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_place_of_a_failed_task_has_only_what_it_could_leave_elsewhere() {
        let collects = Declared { changes: Some(["d".into()].into()), ..Declared::default() };
        let (place, has) = (Path::new(".filch-failed/j-0"), |path| collects.has(Path::new(path)));
        assert!(collects.has(place) && has(".filch-failed/j-0/d/.git/index"));
        assert!(!has(".filch-failed/j-0/.git/config") && !has(".filch-failed/.git/config"));
        assert!(!has(".filch-failed") && !Declared::default().has(place));
        let link = |to: &str| collects.has_entry(place, Path::new("l"), &Node::Link(to.into()));
        assert!(!collects.has_removal(Path::new("d/.filch-failed/j-0/in")));
        assert!(link("d") && !link("../../.bashrc"));
    }

    #[test]
    fn no_link_leads_above_the_working_directory_unless_that_was_sent() {
        let changes = Some(["table.csv".into()].into());
        let declared = Declared { changes, here: "w".into(), ..Declared::default() };
        for (target, is_taken) in
            [("a.txt", true), ("../table.csv", true), ("..", false), ("../private", false)]
        {
            let link = Node::Link(target.into());
            let has = declared.has_entry(Path::new(""), Path::new("w/link"), &link);
            assert_eq!(has, is_taken, "{target}");
        }
    }
}
