//! Decides what `--collect` brings back, and fails a task if something of worth would stay behind.

use std::cell::OnceCell;
use std::path::{Path, PathBuf};

use filch_types::result::OutFile;
use filch_types::text;

use crate::collect::{CollectError, Collector, odd};
use crate::declared::{Declared, has_hidden_name};
use crate::dirs::Workspace;
use crate::executor::Fault;
use crate::task::Task;
use crate::tree::{Pick, Selection};

/// How a task has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Ended {
    Well,
    /// It may have stopped half-way: what it has removed stays as it was, and what cannot travel is left out.
    Failed,
}

/// The directory of a task that has ended, and what its job declares.
struct Changes<'a> {
    declared: Declared,
    ended: Ended,
    workspace: &'a Workspace,
    dir: &'a Path,
    /// Working directory of the command, relative to `dir`.
    here: &'a Path,
    /// Files that come back by themselves.
    singles: &'a [PathBuf],
    /// The first change that was seen outside of all that is declared.
    stray: OnceCell<PathBuf>,
}

/// Returns everything that the task has made, changed or removed, as far as that is declared, without the `singles`.
pub(super) fn changes(
    task: &Task<'_>,
    ended: Ended,
    singles: &[PathBuf],
    workspace: &Workspace,
    collector: &mut Collector<'_>,
) -> Result<Option<OutFile>, CollectError> {
    let declared = Declared::of(task).unwrap_or_default();
    let (dir, here) = (collector.dir, &*text::to_path(task.step.launch.below()));
    let all = Changes { declared, ended, workspace, dir, here, singles, stray: OnceCell::new() };
    let found = all.removed().and_then(|removed| {
        collector.selected(Selection {
            pick: &|path| all.pick(path),
            may_have: &|path| all.is_declared(path) && !all.is_left_out(path),
            may_lead: &|to| all.may_lead(to),
            skips_odd: ended == Ended::Failed,
            removed: &removed,
        })
    });
    // Else an input may be removed while what has become of it stays behind.
    if let Some(why) = workspace.fault() {
        return Err(Fault::once(why).into());
    }
    let found = found?;
    let Some(path) = all.stray.get().filter(|_| ended == Ended::Well) else { return Ok(found) };
    let up = "../".repeat(task.step.launch.below().split('/').count());
    odd(format!(
        "of --collect lacks `{up}{}`, which is in no directory that the command names; start filch in a directory that has both",
        path.display()
    ))
}

impl Changes<'_> {
    /// Returns the inputs that the submitter is to remove. Fails if an input may have become something that does not come back.
    fn removed(&self) -> Result<Vec<PathBuf>, CollectError> {
        let Self { declared, workspace, .. } = self;
        if self.ended == Ended::Failed {
            workspace.remove_strays();
            return Ok(Vec::new());
        }
        let mut removed = workspace.removed();
        removed.retain(|path| declared.has_removal(path));
        let above = workspace.remove_strays();
        if let Some(name) = above.or_else(|| removed.first().and_then(|_| workspace.stray_above()))
        {
            return odd(format!(
                "of --collect lacks `../{}`, which is outside of the task's directory; start filch in a directory that has both",
                name.display()
            ));
        }
        let comes_back =
            |path: &Path| declared.names(path) || path.ancestors().all(|part| self.is_taken(part));
        let Some((input, left)) = workspace.left_behind(&removed, &comes_back) else {
            return Ok(removed);
        };
        let (input, left) = (input.display(), left.display());
        odd(format!(
            "of --collect lacks `{left}`, which is hidden and comes back only if -o names it; so `{input}` stays as it is"
        ))
    }

    /// Returns whether the job declares a path, and notes the `stray`.
    fn is_declared(&self, path: &Path) -> bool {
        let is_declared = self.declared.has(path);
        if !is_declared && self.declared.is_outside(path) {
            self.stray.get_or_init(|| path.to_owned());
        }
        is_declared
    }

    fn is_new_hidden(&self, path: &Path) -> bool {
        has_hidden_name(path) && !self.workspace.had(path)
    }

    fn pick(&self, path: &Path) -> Pick {
        let is_single = || self.singles.iter().any(|one| one == path);
        match self.workspace.changed(path) {
            _ if self.is_new_hidden(path) && path.parent() == Some(self.here) => Pick::Skip,
            Pick::Take if self.is_new_hidden(path) && self.is_copy_of_directory(path) => Pick::Skip,
            Pick::Take | Pick::Open if !self.is_declared(path) || is_single() => Pick::Skip,
            pick => pick,
        }
    }

    /// Returns whether this is a link that would come back as a directory.
    fn is_copy_of_directory(&self, path: &Path) -> bool {
        let at = self.dir.join(path);
        let is_copied =
            |real: PathBuf| real.strip_prefix(self.dir).is_ok_and(|to| !self.may_lead(to));
        at.is_symlink() && at.is_dir() && at.canonicalize().is_ok_and(is_copied)
    }

    fn is_taken(&self, path: &Path) -> bool {
        path == Path::new("") || self.pick(path) != Pick::Skip
    }

    /// Returns whether something stays behind because it is new and hidden.
    fn is_left_out(&self, path: &Path) -> bool {
        let is_named = self.ended == Ended::Well && self.declared.names(path);
        let is_hidden = || {
            self.is_new_hidden(path) && !self.is_taken(path)
                || path.ancestors().skip(1).any(|dir| self.is_new_hidden(dir))
        };
        !is_named && is_hidden() && self.dir.join(path).symlink_metadata().is_ok()
    }

    /// Returns whether a link to this path finds the same thing at the submitter.
    fn may_lead(&self, to: &Path) -> bool {
        self.declared.has_freely(to)
            && !self.declared.is_from_elsewhere(to)
            && !self.is_left_out(to)
    }
}
