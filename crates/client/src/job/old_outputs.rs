//! Results of an earlier run that are here. They stay out of the directories that go along: a task must not take
//! an old result for its own.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use filch_types::template::Template;
use filch_types::{Output, OutputKind, shell, text};
use glob::Pattern;

use super::JobError;
use super::files::whole;
use super::implicit_inputs::is_covered;
use super::outputs::{Match, key};
use super::pattern::Listings;
use super::plan::{Plan, PlannedTask, Task};

/// Maximum number of tasks whose outputs are looked for here before a submit, and that of patterns, each of which reads a directory.
const MAX_TASKS: usize = 100_000;
const MAX_SEARCHES: usize = 200;

impl Plan {
    /// Returns the directory for output files.
    fn target(&self) -> String {
        let to = self.settings.deliver_to.as_deref();
        to.map_or(".".into(), text::from_path).into_owned()
    }

    /// Returns what the job is about to write inside of a directory, by absolute paths.
    pub(super) fn old_in(&self, dir: &str) -> BTreeSet<PathBuf> {
        let (dir, mut old) = (whole(dir), BTreeSet::new());
        // A step gets the files of others under the paths that they have here, wherever they come back to.
        for top in
            [whole(&self.target())].into_iter().chain(self.settings.is_step.then(|| whole(".")))
        {
            let inner =
                dir.strip_prefix(&top).ok().or(top.starts_with(&dir).then_some(Path::new("")));
            let mut open: Vec<PathBuf> = inner.map(Path::to_owned).into_iter().collect();
            while let Some(dir) = open.pop() {
                let name = text::from_path(&dir);
                let is_above =
                    self.made.is_above(&name) || self.of_parts.dirs.contains(&key(&name));
                let entries = is_above.then(|| top.join(&dir).read_dir());
                for path in entries
                    .into_iter()
                    .flatten()
                    .flatten()
                    .flatten()
                    .map(|e| dir.join(e.file_name()))
                {
                    let name = text::from_path(&path);
                    let is_sure = |(step, how)| step != self.index || how <= Match::Directory;
                    let is_made = self.made.makers(&name).into_iter().any(is_sure);
                    match is_made || self.of_parts.files.contains(&key(&name)) {
                        true => drop(old.insert(top.join(path))),
                        false => open.push(path),
                    }
                }
            }
        }
        old
    }

    /// Returns the old results in all directories that go along, except those that a task names itself.
    pub(super) fn stale(&self) -> Result<BTreeSet<PathBuf>, JobError> {
        let dirs = self.files.paths().iter().filter(|path| path.ends_with('/'));
        let mut stale: BTreeSet<PathBuf> = dirs.flat_map(|dir| self.old_in(dir)).collect();
        self.walk(&mut |task| {
            let names = self.implicit.names(&task.cx).unwrap_or_default();
            let names = names.iter().filter(|name| !name.is_found && !self.is_made(task, name));
            for path in task.cx.values.iter().chain(&task.paths).chain(names.map(|name| &name.text))
            {
                whole(path).ancestors().for_each(|path| _ = stale.remove(path));
            }
            Ok(!stale.is_empty())
        })?;
        Ok(stale)
    }

    /// Returns what stays out of the directories that go along, or of the matches of a pattern, because it looks like an output of the job: the first path, and their number.
    pub fn left_out(&self) -> Option<(String, usize)> {
        let mut all = self.stale().ok()?;
        let look = &mut |task: &Task<'_>| {
            for name in self.implicit.names(&task.cx).unwrap_or_default() {
                let is_unsure =
                    || self.made.makers(&name.place).iter().all(|(_, how)| *how >= Match::Pattern);
                if name.is_found
                    && self.is_made(task, &name)
                    && is_unsure()
                    && self.files.get(&name.text).is_none()
                    && !is_covered(&name.place, &task.places)
                {
                    all.insert(whole(&name.text));
                }
            }
            Ok(self.implicit.differs() && (task.index as usize) < MAX_SEARCHES)
        };
        self.settings.is_step.then(|| self.walk(look)).transpose().ok()?;
        let first = all.first()?;
        Some((
            text::from_path(first.strip_prefix(whole(".")).unwrap_or(first)).into_owned(),
            all.len(),
        ))
    }

    /// Returns the first output of any task for which `is_here` holds, and then `is_meant`, which takes longer.
    fn first_output(
        &self,
        is_here: impl Fn(&Output, &str) -> bool,
        is_meant: impl Fn(&Output, &str, &PlannedTask) -> bool,
    ) -> Option<String> {
        let (mut found, mut last, mut tasks, mut searches) = (None, Vec::new(), 0, 0);
        let look = &mut |task: &Task<'_>| {
            for (n, (output, path)) in self.step.outputs.iter().zip(&task.outputs).enumerate() {
                let is_pattern = output.kind == OutputKind::Pattern;
                if last.get(n) == Some(path) || is_pattern && searches >= MAX_SEARCHES {
                    continue;
                }
                searches += usize::from(is_pattern);
                if is_here(output, path) {
                    let planned = self.view(task);
                    let meant = planned.outputs.get(n).filter(|_| is_meant(output, path, &planned));
                    found = found.take().or(meant.cloned());
                }
            }
            tasks += 1;
            last.clone_from(&task.outputs);
            Ok(found.is_none() && !last.is_empty() && tasks < MAX_TASKS)
        };
        self.walk(look).ok().and(found)
    }

    /// Returns an output that has files here already which its task need not make again: a directory, a pattern, or a file that may be
    /// missing. Not a file among its inputs, nor a directory without a placeholder, which all tasks add to.
    pub fn may_stay(&self) -> Option<String> {
        let to = Place::new(&self.target());
        let is_here = |output: &Output, path: &str| match output.kind {
            OutputKind::Path if !output.optional => to.has(OutputKind::Directory, path),
            OutputKind::Directory if !output.path.varies() => false,
            kind => to.has(kind, path),
        };
        self.first_output(is_here, |output, path, task| {
            let places = Vec::from_iter(task.inputs.iter().map(|(_, at)| at.trim_end_matches('/')));
            let is_old = |path: &str| path != "." && !is_covered(path, &places);
            match output.kind {
                OutputKind::Pattern => to.found(path).any(|path| is_old(&path)),
                // If it goes along, that may be only because the command says where it writes.
                OutputKind::Directory => true,
                _ => is_old(path) || path != "." && to.has(OutputKind::Directory, path),
            }
        })
    }

    /// Returns an output file that is here already and to which the command appends, though its task does not get it.
    pub fn begins_anew(&self) -> Option<String> {
        shell::all_words(&self.step.program.line(), &|_| None)
            .iter()
            .find(|word| word.is_appended)?;
        let to = PathBuf::from(&*text::to_path(&self.target()));
        let is_here = |_: &Output, path: &str| {
            to.join(text::to_path(path)).metadata().is_ok_and(|is| is.is_file() && is.len() > 0)
        };
        self.first_output(is_here, |_, path, task| {
            let places = Vec::from_iter(task.inputs.iter().map(|(_, at)| at.trim_end_matches('/')));
            let is_it = |word: &Template| word.is_text(path) || word.is_text(&format!("./{path}"));
            // `a > log; b >> log` begins anew anywhere.
            let words = shell::all_words(&Template::literal(&task.line), &|_| None);
            let first = words.iter().find(|w| (w.is_written || w.is_appended) && is_it(&w.text));
            !is_covered(path, &places) && first.is_some_and(|word| word.is_appended)
        })
    }

    /// Returns a pattern for outputs that matches files in a directory which goes along. They may be old results, or inputs that the
    /// task changes: nothing tells.
    pub fn matches_inputs(&self) -> Option<String> {
        let is_pattern = |output: &Output| output.kind == OutputKind::Pattern;
        self.step.outputs.iter().find(|output| is_pattern(output))?;
        let here = Place::new(".");
        let is_here =
            |output: &Output, path: &str| is_pattern(output) && here.has(output.kind, path);
        self.first_output(is_here, |_, path, task| {
            let dirs = task.inputs.iter().filter(|(path, _)| text::to_path(path).is_dir());
            let dirs: Vec<&str> = dirs.map(|(_, at)| at.trim_end_matches('/')).collect();
            here.found(path).any(|path| !dirs.contains(&path.as_str()) && is_covered(&path, &dirs))
        })
    }

    /// Returns a shared directory of outputs that the command names, if it has files here which the tasks do not get.
    pub fn begins_empty(&self) -> Option<String> {
        let (here, mut found) = (Place::new("."), None);
        let look = &mut |task: &Task<'_>| {
            let names = self.implicit.names(&task.cx).unwrap_or_default();
            let declared = names.iter().filter(|name| name.is_declared).map(|name| &name.place);
            let places = Vec::from_iter(declared.chain(&task.places).cloned());
            let mut filled = names
                .into_iter()
                .filter(|name| self.fills(task, name) && !is_covered(&name.place, &places));
            found = filled.find(|name| here.has(OutputKind::Directory, &name.text));
            Ok(false)
        };
        self.walk(look).ok().and(found).map(|name| name.place)
    }

    /// Returns a file that goes along because the command names it, and that is in a shared directory of the step's outputs or matches
    /// a pattern of them. Values and declared inputs do not count.
    pub fn word_among_outputs(&self) -> Option<String> {
        let is_open = |o: &Output| matches!(o.kind, OutputKind::Directory | OutputKind::Pattern);
        let is_own = |&(step, how): &(usize, Match)| step == self.index && how >= Match::Pattern;
        let mut found = None;
        let is_above_output = |task: &Task<'_>, at: &str, file: &str| {
            let mut outputs = task.outputs.iter().map(|output| [output.trim_end_matches('/')]);
            outputs.any(|dir| is_covered(file, &dir) && !is_covered(at, &dir))
        };
        let look = &mut |task: &Task<'_>| {
            let mut names = self.implicit.names(&task.cx).unwrap_or_default().into_iter();
            found = names.find(|name| {
                // A directory that goes along and only has the outputs in it, as `.` does, says nothing of them.
                let mut around = task.places.iter().filter(|at| is_covered(&name.place, &[at]));
                let is_inside = around.clone().next().is_some();
                let is_meant = name.is_declared
                    || task.cx.values.contains(&name.text)
                    || around.any(|at| !is_above_output(task, at, &name.place));
                let is_sent = self.files.get(&name.text).is_some()
                    || is_inside && text::to_path(&name.text).is_file();
                let goes_along = is_sent && !self.is_made(task, name);
                goes_along && !is_meant && self.made.makers(&name.place).iter().any(is_own)
            });
            Ok(found.is_none() && self.implicit.differs() && (task.index as usize) < MAX_TASKS)
        };
        self.step.outputs.iter().any(is_open).then(|| self.walk(look))?.ok()?;
        found.map(|name| name.text)
    }

    /// Returns a file that is the value of a task, and lies in a shared directory of the step's outputs or matches a pattern of them.
    pub fn value_among_outputs(&self) -> Option<String> {
        let is_open = |o: &Output| matches!(o.kind, OutputKind::Directory | OutputKind::Pattern);
        let is_made = |value: &&String| {
            let is_own =
                |&(step, how): &(usize, Match)| step == self.index && how >= Match::Pattern;
            self.made.makers(value).iter().any(is_own) && text::to_path(value).is_file()
        };
        // If all are, the job works on them in place.
        let (mut found, mut has_others) = (None, false);
        let look = &mut |task: &Task<'_>| {
            match task.cx.values.iter().find(is_made) {
                Some(value) => _ = found.get_or_insert_with(|| value.clone()),
                None => has_others = true,
            }
            Ok(found.is_none() || !has_others)
        };
        self.step.outputs.iter().any(is_open).then(|| self.walk(look))?.ok()?;
        found.filter(|_| has_others)
    }

    /// Returns an output of an earlier run that is where a task would put its own, unless the task has
    /// it as an input.
    pub(super) fn old_output(&self) -> Result<Option<String>, JobError> {
        let (to, mut old) = (Place::new(&self.target()), None);
        self.walk(&mut |task| {
            let mut all = self.step.outputs.iter().zip(&task.outputs);
            let found =
                all.find(|(output, path)| !task.places.contains(path) && to.has(output.kind, path));
            old = found.map(|(_, path)| path.clone());
            Ok(old.is_none() && !task.outputs.is_empty())
        })?;
        Ok(old)
    }
}

/// A directory in which outputs are looked for. Each of its listings is read once.
struct Place {
    dir: String,
    listings: Listings,
}

impl Place {
    fn new(dir: &str) -> Self {
        Self { dir: dir.to_owned(), listings: Listings::default() }
    }

    /// Returns true if it has what an output of this kind would leave.
    fn has(&self, kind: OutputKind, path: &str) -> bool {
        let at = text::to_path(&self.dir).join(text::to_path(path));
        match kind {
            OutputKind::Path => at.symlink_metadata().is_ok(),
            OutputKind::Directory => at.read_dir().is_ok_and(|mut all| all.next().is_some()),
            OutputKind::Pattern => self.found(path).next().is_some(),
            OutputKind::Changed => false,
        }
    }

    /// Returns what matches a pattern, by its paths in there.
    fn found(&self, pattern: &str) -> impl Iterator<Item = String> {
        let all = self.listings.find(&format!("{}/{pattern}", Pattern::escape(&self.dir)));
        all.unwrap_or_default().into_iter().filter_map(|path| {
            let path = text::to_path(&path);
            Some(text::from_path(path.strip_prefix(text::to_path(&self.dir)).ok()?).into_owned())
        })
    }
}
