//! The outputs of all tasks of a job: checks that they do not collide and that nothing here is in their way, and
//! tells which step makes a file.
//!
//! Only 16 bytes of the hash of each path are kept, so a million outputs take 24 MB and one sort.

use std::collections::HashSet;
use std::path::Path;

use filch_types::template::{Part, is_wild};
use filch_types::{BlobId, Output, OutputKind, limits, text};
use glob::Pattern;

use super::plan::Plan;
use super::{JobError, JobErrorKind};

pub(super) type Key = [u8; 16];

pub(super) fn key(path: &str) -> Key {
    let mut key = [0; 16];
    key.copy_from_slice(&BlobId::of(path.as_bytes()).0[..16]);
    key
}

/// Returns the directories above a path, from the top, and the path itself.
fn way(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices('/').map(|(at, _)| &path[..at]).chain([path])
}

fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(dir, _)| dir)
}

/// The way in which a path belongs to an output, the surest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Match {
    /// A task declares it, or a directory above it.
    File,
    /// Tasks add files to this directory.
    Directory,
    /// The pattern of an output matches it.
    Pattern,
    /// It is in a directory to which tasks add files, or a task with other values would make it.
    Perhaps,
}

/// Outputs of a job, by their normalised paths.
#[derive(Debug, Default)]
pub(super) struct Outputs {
    /// Declared files and directories, each with its step and task. Sorted by `check`.
    files: Vec<(Key, u32, u32)>,
    /// Directories that contain outputs, also further down.
    dirs: HashSet<Key>,
    /// What is known of each declared output beyond that.
    forms: Vec<OutputForm>,
}

#[derive(Debug)]
struct OutputForm {
    step: usize,
    kind: OutputKind,
    /// Its path, with `*` for each placeholder.
    pattern: Option<Pattern>,
    /// Directories in which tasks put their files.
    dirs: HashSet<Key>,
    /// That of the last task, and whether it is here already. Most tasks have the one of the task before.
    last: Option<(String, bool)>,
}

impl OutputForm {
    fn new(step: usize, Output { path, kind, .. }: &Output) -> Self {
        let text = |part: &Part| match part {
            Part::Text(text) => text.clone(),
            _ => "*".to_owned(),
        };
        let pattern =
            path.0.iter().map(text).collect::<String>().replace("**/", "*").replace("**", "*");
        let pattern = Pattern::new(pattern.trim_start_matches("./").trim_end_matches('/')).ok();
        Self { step, kind: *kind, pattern, dirs: HashSet::new(), last: None }
    }

    fn matches(&self, place: &str) -> Option<Match> {
        let has = |dir| self.dirs.contains(&key(dir));
        let is_like = || self.pattern.as_ref().is_some_and(|pattern| pattern.matches(place));
        match self.kind {
            OutputKind::Directory if has(place) => Some(Match::Directory),
            OutputKind::Directory => way(place).any(has).then_some(Match::Perhaps),
            OutputKind::Path => (is_like() && has(parent(place))).then_some(Match::Perhaps),
            OutputKind::Pattern if !is_like() => None,
            OutputKind::Pattern => {
                Some(if has(parent(place)) { Match::Pattern } else { Match::Perhaps })
            }
            OutputKind::Changed => None,
        }
    }
}

impl Outputs {
    /// Adds the outputs of the next step. Fails if something here is in their way: output files never go through a
    /// symbolic link, nor through a file. The node looks again when it writes them.
    pub(super) fn add(&mut self, plan: &Plan) -> Result<(), JobError> {
        let (outputs, to) = (&plan.step.outputs, plan.settings.deliver_to.as_deref());
        let mut forms: Vec<_> = outputs.iter().map(|o| OutputForm::new(plan.index, o)).collect();
        plan.walk(&mut |task| {
            if task.outputs.iter().map(String::len).sum::<usize>() > limits::INLINE_RESULT {
                let why = format!(
                    "the paths of its outputs are longer than {} bytes in all",
                    limits::INLINE_RESULT
                );
                return Err(plan.error(JobErrorKind::Rule, task.index, "", &why));
            }
            for (form, path) in forms.iter_mut().zip(&task.outputs) {
                let dir = match form.kind {
                    OutputKind::Path => parent(path),
                    OutputKind::Directory => path,
                    OutputKind::Pattern => parent(path.split(is_wild).next().unwrap_or_default()),
                    OutputKind::Changed => continue,
                };
                let check = |part: &str, is_dir| match to
                    .and_then(|to| Some((to, obstacle(to, part, is_dir)?)))
                {
                    Some((to, is)) => {
                        let why = format!("output `{path}`: `{part}` is {is} in {}", to.display());
                        Err(plan.error(JobErrorKind::OutputBlocked, task.index, "", &why))
                    }
                    None => Ok(()),
                };
                if form.last.as_ref().is_none_or(|(last, _)| last != dir) {
                    form.dirs.insert(key(dir));
                    let mut new =
                        way(dir).filter(|dir| !dir.is_empty() && self.dirs.insert(key(dir)));
                    new.try_for_each(|dir| check(dir, true))?;
                    let is_here = to.is_some_and(|to| to.join(text::to_path(dir)).is_dir());
                    form.last = Some((dir.to_owned(), is_here));
                }
                if form.kind == OutputKind::Path {
                    if let Some((_, true)) = form.last {
                        check(path, false)?;
                    }
                    self.files.push((key(path), plan.index as u32, task.index));
                }
            }
            Ok(outputs.iter().any(|output| output.kind == OutputKind::Path || output.path.varies()))
        })?;
        self.forms.extend(forms);
        Ok(())
    }

    /// Checks that no two tasks of these steps write the same file, and that no file has the name of a directory of
    /// outputs. Reports the first conflict in the order of the tasks.
    pub(super) fn check(&mut self, steps: &[Plan]) -> Result<(), JobError> {
        self.files.sort_unstable();
        let same = self.files.windows(2).filter(|w| w[0].0 == w[1].0).map(|w| (w[1], Some(w[0])));
        let nested =
            self.files.iter().filter(|file| self.dirs.contains(&file.0)).map(|file| (*file, None));
        let first = same.chain(nested).min_by_key(|((_, step, task), _)| (*step, *task));
        let Some(((wanted, step, b), other)) = first else { return Ok(()) };
        let mut paths = steps[step as usize].task(b)?.outputs.into_iter();
        let path = paths.find(|path| key(path) == wanted).unwrap_or_default();
        let clash = |why| JobErrorKind::OutputClash.error("", why);
        let error = match other {
            None => clash(format!(
                "task {b} would write the file `{path}`, which is a directory in the output of another one"
            )),
            Some((_, other, _)) if other != step => clash(format!(
                "it would write `{path}`, as \"{}\" does",
                steps[other as usize].step.name
            )),
            Some((.., a)) if a == b => {
                clash(format!("two outputs of task {a} would both be `{path}`"))
            }
            Some((.., a)) => JobErrorKind::SameOutput
                .error("", format!("tasks {a} and {b} would both write `{path}`")),
        };
        Err(error.of_step(step as usize))
    }

    /// Returns the declared files and directories.
    pub(super) fn files(&self) -> impl Iterator<Item = Key> {
        self.files.iter().map(|(key, ..)| *key)
    }

    /// Returns the directories that contain outputs.
    pub(super) fn dirs(&self) -> impl Iterator<Item = Key> {
        self.dirs.iter().copied()
    }

    /// Returns the steps that make or may make a path, the surest first.
    pub(super) fn makers(&self, place: &str) -> Vec<(usize, Match)> {
        let place = place.trim_start_matches("./").trim_end_matches('/');
        let file = |path| self.files.binary_search_by_key(&key(path), |file| file.0).ok();
        let files = way(place).filter_map(file).map(|at| (self.files[at].1 as usize, Match::File));
        let others = self.forms.iter().filter_map(|form| Some((form.step, form.matches(place)?)));
        let mut all: Vec<_> = files.chain(others).collect();
        all.sort_by_key(|(_, how)| *how);
        all
    }

    /// Returns true if a path that a task of `step` names is that of an output. What a pattern has `found` need only
    /// look like one of another step. A task may name what another one of its own step writes.
    pub(super) fn has(&self, place: &str, found: bool, step: usize) -> bool {
        self.makers(place).into_iter().any(|(maker, how)| match (maker == step, found) {
            (true, _) => found && how == Match::File,
            (false, _) => found || how <= Match::Directory,
        })
    }

    /// Returns true if there are outputs below this directory; the empty path is the top.
    pub(super) fn is_above(&self, dir: &str) -> bool {
        if dir.is_empty() { !self.forms.is_empty() } else { self.dirs.contains(&key(dir)) }
    }
}

/// Returns what is at a path below `to`, if no output can go there. A link or a named pipe would be replaced, and its owner would lose it.
fn obstacle(to: &Path, path: &str, is_dir: bool) -> Option<&'static str> {
    let meta = to.join(text::to_path(path)).symlink_metadata().ok()?;
    match meta.file_type() {
        kind if kind.is_symlink() => Some("a symbolic link"),
        kind if kind.is_dir() => None,
        _ if is_dir => Some("not a directory"),
        kind => (!kind.is_file()).then_some("a named pipe, a socket or a device"),
    }
}
