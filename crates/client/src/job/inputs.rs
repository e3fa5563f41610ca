//! Finds and checks the input files of every task.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use filch_types::manifest::Edge;
use filch_types::{OutputKind, text};

use super::files::{Files, InputFile, whole};
use super::implicit_inputs::{MATCHES_HERE, Name, is_covered, link_before_turn};
use super::outputs::Match;
use super::pattern::unread;
use super::plan::{Plan, Task};
use super::{JobError, JobErrorKind};

impl Plan {
    /// Finds the files of all tasks. `steps` are the names of all steps.
    pub(super) fn find_inputs(&mut self, steps: &[String]) -> Result<(), JobError> {
        self.check_reads(steps)?;
        let (mut files, implicit) = (Files::default(), &self.implicit);
        let mut own = !self.settings.pieces.is_empty() || self.inputs.iter().any(InputFile::varies);
        let differ = own || implicit.differs() || !self.step.outputs.is_empty();
        let check_fault = || match unread(implicit.fault()) {
            Some(why) => Err(JobErrorKind::Disk.error("", why)),
            None => Ok(()),
        };
        self.walk(&mut |task| {
            self.check_declared(task, steps, &mut files)?;
            let names = implicit.names(&task.cx);
            check_fault()?;
            let names = names.map_err(|path| {
                let why = format!("the input `{path}` matches no file below this directory");
                self.error(JobErrorKind::NoMatch, task.index, &path, &why)
            })?;
            self.check_turns(task, &names)?;
            for name in &names {
                if is_covered(&name.place, &task.places) {
                    self.check_hidden(task, name)?;
                } else if name.is_too_many && name.is_declared {
                    let why = format!("`{}` matches more than {MATCHES_HERE} files", name.text);
                    return Err(JobErrorKind::TooManyMatches.error(&name.text, why));
                } else if name.is_too_many {
                    files.too_large.insert(name.text.clone());
                } else if self.is_made(task, name) {
                    // Another task may read what this one writes.
                    own |= !name.varies && self.count() > 1 && self.writes(task, &name.place);
                } else if name.is_declared {
                    files
                        .find(&name.text)
                        .map_err(|why| self.bad_input(task.index, &name.text, &why))?;
                    self.check_around(task, name)?;
                    own |= name.varies;
                } else if files.find_along(&name.text, implicit.fault(), || self.old_in(&name.text)) {
                    self.check_around(task, name)?;
                    own |= name.varies;
                }
            }
            check_fault()?;
            if let Some(path) = (task.index == 0).then(|| implicit.left_above(task)).flatten() {
                let why = format!(
                    "is above this directory; beside -i, -o, --output-dir or a job file, say `-i {path}`, and {{in}} in the command"
                );
                files.unreadable.get_or_insert((path, why));
            }
            let has_home = || self.step.env.iter().any(|(name, _)| name == "HOME");
            if let Some(path) =
                (task.index == 0 && !has_home()).then(|| implicit.home(task)).flatten()
            {
                let why = format!("`~/{path}` is in your home, and tasks have one of their own");
                return Err(JobErrorKind::Home.error(&path, why));
            }
            Ok(differ)
        })?;
        (self.files, self.own_inputs) = (files, own);
        Ok(())
    }

    /// Returns all input files of a task: the local path, and that in its directory, which ends with `/` for a directory.
    pub(super) fn all_inputs(&self, task: &Task<'_>) -> Vec<(String, String)> {
        let mut named = self.implicit.names(&task.cx).unwrap_or_default();
        named.retain(|name| self.files.get(&name.text).is_some() && !self.is_made(task, name));
        let dirs = named.iter().filter(|name| self.files.is_directory(&name.text));
        let dirs: Vec<&str> = dirs.map(|name| name.place.as_str()).collect();
        let mut seen = std::collections::HashSet::new();
        let named = named.iter().filter(|Name { place, .. }| {
            let is_inside = |dir: &&str| dir != place && is_covered(place, &[dir]);
            !is_covered(place, &task.places) && !dirs.iter().any(is_inside) && seen.insert(place)
        });
        let all =
            task.paths.iter().zip(&task.places).chain(named.map(|name| (&name.text, &name.place)));
        let end = |path| if self.files.is_directory(path) { "/" } else { "" };
        all.map(|(path, place)| (path.clone(), format!("{place}{}", end(path)))).collect()
    }

    /// Returns true if the job makes what a task names, so that what is here is an old result.
    pub(super) fn is_made(&self, task: &Task<'_>, name: &Name) -> bool {
        let is_of_other = |&(step, how): &(usize, Match)| step != self.index && how == Match::File;
        let is_of_step = || match name.is_declared {
            true => name.is_found && self.made.makers(&name.place).iter().any(is_of_other),
            false => self.made.has(&name.place, name.is_found, self.index),
        };
        self.writes(task, &name.place)
            || self.fills(task, name)
            || self.settings.is_step && is_of_step()
    }

    /// Returns true if a word of the command names a directory to which all tasks add their files. With the old ones in it, each task
    /// would return those of the others.
    pub(super) fn fills(&self, task: &Task<'_>, name: &Name) -> bool {
        let mut all = self.step.outputs.iter().zip(&task.outputs);
        let is_word = !name.varies && !name.is_declared && name.place != ".";
        is_word
            && all.any(|(output, path)| {
                output.kind == OutputKind::Directory && !output.path.varies() && *path == name.place
            })
    }

    /// Returns true if a task declares this place as an output, or a directory above it.
    fn writes(&self, task: &Task<'_>, place: &str) -> bool {
        let mut all = self.step.outputs.iter().zip(&task.outputs);
        all.any(|(output, path)| output.kind == OutputKind::Path && is_covered(place, &[path]))
    }

    /// Returns the inputs of a task that come from elsewhere, each with its path here and its place.
    fn moved<'a>(
        &'a self,
        task: &'a Task<'_>,
    ) -> impl Iterator<Item = (&'a InputFile, &'a str, &'a str)> {
        let one = |n: &usize| {
            Some((self.inputs.get(*n)?, &**task.paths.get(*n)?, &**task.places.get(*n)?))
        };
        self.moved.iter().filter_map(one)
    }

    /// Refuses `..` behind a symbolic link. A task has a directory in its place, unless the link stays within an input directory.
    fn check_turns(&self, task: &Task<'_>, names: &[Name]) -> Result<(), JobError> {
        let named = || names.iter().map(|name| &name.text);
        let stays = |link: &String| {
            let link = text::to_path(link);
            let is_around = |dir: &String| {
                let dir = text::to_path(dir).canonicalize().unwrap_or_default();
                let is_in =
                    |path: PathBuf| path.canonicalize().is_ok_and(|real| real.starts_with(&dir));
                dir.is_absolute()
                    && is_in(link.join(".."))
                    && is_in(Path::new(".").join(link.with_file_name("")))
            };
            link.read_link().is_ok_and(|to| to.is_relative())
                && named().chain(task.paths.iter()).any(is_around)
        };
        let values = named().filter(|name| !task.paths.contains(name));
        let mut all = self.implicit.turning.iter().chain(values);
        let Some(path) = all.find(|path| link_before_turn(path).is_some_and(|link| !stays(&link)))
        else {
            return Ok(());
        };
        let why = "has `..` behind a symbolic link, which tasks do not have: name its real path";
        Err(self.bad_input(task.index, path, why))
    }

    /// Refuses a file that the command names if an input from elsewhere would be in its place, unless that was given this name.
    fn check_hidden(&self, task: &Task<'_>, name: &Name) -> Result<(), JobError> {
        let is_unread = !self.implicit.reads_values && task.cx.values.contains(&name.text);
        let hides = |&(input, path, place): &(&InputFile, &str, &str)| {
            let got = below(path, &name.place, place).filter(|_| input.name.is_none());
            got.is_some_and(|got| is_other(&text::to_path(&name.text), &got))
        };
        match self.moved(task).find(hides).filter(|_| !is_unread && !self.is_made(task, name)) {
            Some((_, path, place)) => Err(self.both(task, (path, place), &name.text)),
            None => Ok(()),
        }
    }

    /// Refuses a directory that goes along if it has another file in the place of an input from elsewhere.
    fn check_around(&self, task: &Task<'_>, dir: &Name) -> Result<(), JobError> {
        for (_, path, place) in self.moved(task) {
            let here = below(&dir.text, place, &dir.place);
            let here = here.filter(|here| is_other(here, &text::to_path(path)));
            let here = here.map(|here| text::from_path(&here).into_owned());
            if let Some(here) = here.filter(|here| !self.old_in(&dir.text).contains(&whole(here))) {
                return Err(self.both(task, (path, place), &here));
            }
        }
        Ok(())
    }

    /// Returns the error for an input from elsewhere whose place is also that of something here.
    fn both(&self, task: &Task<'_>, (path, place): (&str, &str), here: &str) -> JobError {
        let why = format!(
            "the input `{path}` would be `{place}` in the task's directory, in the place of the `{here}` that is here and goes along"
        );
        self.error(JobErrorKind::InputPlace, task.index, path, &why)
    }

    /// Refuses a command that names a file of a step that it does not need.
    fn check_reads(&self, steps: &[String]) -> Result<(), JobError> {
        let gets = |(step, _): &(usize, Match)| {
            *step == self.index
                || self.step.needs.iter().any(|need| usize::from(need.step) == *step)
        };
        for path in self.implicit.reads.iter().filter(|_| steps.len() > 1) {
            let makers = self.made.makers(path);
            if let Some((maker, Match::File)) = makers.first().filter(|_| !makers.iter().any(gets))
            {
                let why = format!("it names `{path}`, which \"{}\" makes", steps[*maker]);
                return Err(JobErrorKind::OfOtherStep.error(path, why));
            }
        }
        Ok(())
    }

    /// Checks that the declared inputs of a task can be read, that no two have the same place, and that none is
    /// below another. An input that is named twice counts once. Inputs may lie in a directory that is itself an input.
    fn check_declared(
        &self,
        task: &Task<'_>,
        steps: &[String],
        files: &mut Files,
    ) -> Result<(), JobError> {
        let mut all = Vec::with_capacity(task.paths.len());
        for (path, place) in task.paths.iter().zip(&task.places) {
            let is_other =
                |(step, how): &(usize, Match)| *step != self.index && *how <= Match::Pattern;
            let makers = if steps.len() > 1 { self.made.makers(path) } else { Vec::new() };
            if let Some((maker, _)) = makers.into_iter().find(is_other) {
                let why = format!("the input `{path}` is made by \"{}\"", steps[maker]);
                return Err(JobErrorKind::OfOtherStep.error(path, why));
            }
            let is_got = |(step, how): &(usize, Match)| {
                let is_needed = |need: &Edge| usize::from(need.step) == *step && need.files;
                *how <= Match::Pattern && self.step.needs.iter().any(is_needed)
            };
            let makers = if steps.len() > 1 { self.made.makers(place) } else { Vec::new() };
            if let Some((maker, _)) = makers.into_iter().find(is_got) {
                let why = format!(
                    "the input `{path}` would be `{place}` in the task's directory, where a file of \"{}\" goes",
                    steps[maker]
                );
                return Err(self.error(JobErrorKind::InputPlace, task.index, path, &why));
            }
            let file = files.find(path).map_err(|why| self.bad_input(task.index, path, &why))?;
            all.push((place != ".", place.as_str(), file, path));
        }
        all.sort_by_key(|&(inner, place, file, _)| (inner, place, file));
        let mut seen: HashMap<&str, (u32, &String)> = HashMap::new();
        for (_, place, file, path) in all {
            let above = place.match_indices('/').map(|(at, _)| &place[..at]);
            let clash = ["."].into_iter().chain(above).chain([place]).find_map(|at| {
                let (other, dir) = *seen.get(at)?;
                let inner = Path::new(place).strip_prefix(at).unwrap_or(Path::new(place));
                let is_free = || {
                    files.is_directory(dir) && files.is_free_for(&Path::new(dir).join(inner), file)
                };
                (if at == place { other != file } else { !is_free() }).then_some(dir)
            });
            if let Some(first) = clash {
                let why = format!(
                    "the inputs `{first}` and `{path}` would both be `{place}` in the task's directory"
                );
                return Err(self.error(JobErrorKind::InputPlace, task.index, path, &why));
            }
            seen.entry(place).or_insert((file, path));
        }
        Ok(())
    }
}

/// Returns where `place` is here, if it is `top` or below it, and `top` is `path` here.
fn below(path: &str, place: &str, top: &str) -> Option<PathBuf> {
    let inner =
        if top == "." { place } else { Path::new(place).strip_prefix(top).ok()?.to_str()? };
    Some(text::to_path(path).components().chain(text::to_path(inner).components()).collect())
}

/// Returns true if there is something at `here`, and it is not what is at `other`.
fn is_other(here: &Path, other: &Path) -> bool {
    here.canonicalize().is_ok_and(|here| other.canonicalize().ok() != Some(here))
}
