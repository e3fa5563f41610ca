//! Takes the declared outputs of a task out of its directory: files one by one, directories and
//! everything that matches a pattern packed. Links are followed as long as they lead to something in
//! the task's directory.

use std::borrow::Cow;
use std::cell::{LazyCell, OnceCell};
use std::collections::HashMap;
use std::fs;
use std::io::{BufWriter, ErrorKind, Write};
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};

use filch_types::result::OutFile;
use filch_types::{Cause, Mode, Outcome, Output, OutputKind, TaskOutput, text};
use rustix::fs::{Mode as Bits, OFlags, ResolveFlags, openat2};

use crate::collect::{self, CollectError, Take, inline_left};
use crate::declared::Declared;
use crate::dirs::{Workspace, new_file};
use crate::executor::Fault;
use crate::executor_pool::clip;
use crate::host::Host;
use crate::pattern::Pattern;
use crate::task::{Paths, Task};
use crate::tree::{self, Outside, Pick, Selection, Sparse, TreeError};

/// Adds what a failed task has made or changed to `output`, if the changes are its outputs: people look there
/// for the reason. Leaves out what cannot travel. What it has removed stays: it may have stopped half-way.
pub(crate) fn collect_changes(
    task: &Task<'_>,
    workspace: &Workspace,
    host: &dyn Host,
    output: &mut TaskOutput,
) {
    if task.step.outputs.iter().any(Output::is_changes)
        && let Err(CollectError::Fault(f)) = changes(task, workspace, (None, &[]), host, output)
    {
        tracing::warn!(why = f.why, "what a failed task has changed cannot be kept");
    }
    if check(task, host, output).is_err() {
        output.files.clear();
    }
}

/// Fails if other nodes would refuse a directory of this result. They would take this node for a liar, and try the task elsewhere.
fn check(task: &Task<'_>, host: &dyn Host, output: &TaskOutput) -> Result<(), CollectError> {
    let declared = LazyCell::new(|| Declared::of(task).unwrap_or_default());
    for file in output.files.iter().filter(|file| file.path.ends_with('/')) {
        if let Ok(Some(what)) = declared.fault(file, host) {
            return odd(format!("`{}` has {what}", file.path));
        }
    }
    Ok(())
}

/// Returns the outcome of a task that has ended well, with all of its outputs.
pub(crate) fn conclude(
    task: &Task<'_>,
    paths: &Paths,
    workspace: &Workspace,
    host: &dyn Host,
    mut output: TaskOutput,
) -> Result<Outcome, Fault> {
    let collected = collect(task, paths, workspace, host, &mut output);
    let cause = match collected.and_then(|()| check(task, host, &output)) {
        Ok(()) => return Ok(Outcome::Success(output)),
        Err(CollectError::Task(cause)) => cause,
        Err(CollectError::Fault(f)) if f.passing => return Err(f),
        Err(CollectError::Fault(f)) => Cause::Fault(clip(&f.why).to_owned()),
    };
    output.files.clear();
    Ok(Outcome::Failed(cause, output))
}

/// Adds all outputs of a task that has ended to `output`.
fn collect(
    task: &Task<'_>,
    paths: &Paths,
    workspace: &Workspace,
    host: &dyn Host,
    output: &mut TaskOutput,
) -> Result<(), CollectError> {
    let Some(first) = paths.outputs.first() else { return Ok(()) };
    let Some((dir, fd)) = workspace.opened() else { return missing(first) };
    // Links are followed before anything is moved away.
    let sources: Vec<_> = paths.outputs.iter().map(|path| follow(dir, fd, path)).collect();
    let outputs = task.step.outputs.iter().zip(&paths.outputs).zip(sources);
    let mut outputs: Vec<_> = outputs.enumerate().collect();
    // Single files come last: a large one is moved away, and would be missing in what contains it or leads to it.
    let is_single = |wanted: &Output, source: &Result<Cow<'_, str>, _>| {
        wanted.kind == OutputKind::Path
            && source.as_ref().is_ok_and(|from| !collect::is_directory(fd, from))
    };
    outputs.sort_by_cached_key(|(_, ((wanted, _), source))| is_single(wanted, source));
    let singles = outputs.iter().filter(|(_, ((wanted, _), source))| is_single(wanted, source));
    let singles: Vec<PathBuf> =
        singles.map(|(_, ((_, path), _))| text::to_path(path).into_owned()).collect();
    let mut taken: HashMap<String, usize> = HashMap::new();
    let (mut has_changes, mut order) = (false, Vec::new());
    for (place, ((wanted, path), source)) in outputs {
        order.truncate(output.files.len());
        order.push(place);
        if wanted.kind == OutputKind::Changed {
            // All changes are one output, in whatever directories they are.
            if !std::mem::replace(&mut has_changes, true) {
                changes(task, workspace, (Some(workspace.removed()), &singles), host, output)?;
            }
            continue;
        }
        if wanted.kind == OutputKind::Pattern {
            let pattern = Pattern::new(&task.pattern(wanted, paths), path);
            let pick = &|path: &Path| pattern.pick(path);
            let may_lead = &|to: &Path| pattern.has(to);
            let picked = Selection { pick, may_lead, ..Selection::ALL };
            let found = matches(path, picked, workspace, host, output);
            may_lack(wanted.optional, path, found)?;
            continue;
        }
        let from = source?;
        let number = output.files.len();
        if let Some(same) = taken.get(&*from).and_then(|n| output.files.get(*n)).cloned() {
            let end = if same.path.ends_with('/') { "/" } else { "" };
            output.files.push(OutFile { path: format!("{path}{end}"), ..same });
            continue;
        }
        let file = match wanted.kind {
            OutputKind::Path => {
                collect::collect((path, &from), (dir, fd), Take::Move, host, output)
            }
            _ => missing(path),
        };
        let found = match file {
            Err(CollectError::Task(_)) => directory(path, &from, workspace, host, output),
            found => found,
        };
        may_lack(wanted.optional, path, found)?;
        taken.extend((number < output.files.len()).then(|| (from.into_owned(), number)));
    }
    // Later steps get the files in the order of the outputs.
    let mut files: Vec<_> = order.into_iter().zip(std::mem::take(&mut output.files)).collect();
    files.sort_by_key(|(place, _)| *place);
    output.files.extend(files.into_iter().map(|(_, file)| file));
    Ok(())
}

/// Adds everything that the task has made or changed, and what is `removed`, as far as that is declared. That is `None` if it has failed.
/// `singles` are files that come back by themselves.
fn changes(
    task: &Task<'_>,
    workspace: &Workspace,
    (removed, singles): (Option<Vec<PathBuf>>, &[PathBuf]),
    host: &dyn Host,
    output: &mut TaskOutput,
) -> Result<(), CollectError> {
    let declared = Declared::of(task).unwrap_or_default();
    let (has_failed, mut removed) = (removed.is_none(), removed.unwrap_or_default());
    let stray = OnceCell::new();
    let may_have = &|path: &Path| {
        let is_declared = declared.has(path);
        if !is_declared && declared.is_outside(path) {
            stray.get_or_init(|| path.to_owned());
        }
        is_declared
    };
    let changed = &|path: &Path| match workspace.changed(path) {
        Pick::Take | Pick::Open if !may_have(path) || singles.iter().any(|one| one == path) => {
            Pick::Skip
        }
        pick => pick,
    };
    removed.retain(|path| declared.has_removal(path));
    if let Some(name) = workspace.remove_strays().filter(|_| !has_failed) {
        return odd(format!(
            "of --collect lacks `../{}`, which is outside of the task's directory; start filch in a directory that has both",
            name.display()
        ));
    }
    let is_taken = |path: &Path| path == Path::new("") || changed(path) != Pick::Skip;
    let comes_back = |path: &Path| declared.names(path) || path.ancestors().all(is_taken);
    if let Some((left, input)) = workspace.left_behind(&removed, &comes_back) {
        let (input, left) = (input.display(), left.display());
        return odd(format!(
            "of --collect lacks `{left}`, which is hidden and comes back only if -o names it; so `{input}` stays as it is"
        ));
    }
    let may_lead = &|to: &Path| declared.has_freely(to);
    let picked =
        Selection { pick: changed, may_have, may_lead, skips_odd: has_failed, removed: &removed };
    may_lack(true, "", matches("", picked, workspace, host, output))?;
    let up = "../".repeat(task.step.launch.below().split('/').count());
    stray.get().map_or(Ok(()), |path| {
        odd(format!(
            "of --collect lacks `{up}{}`, which is in no directory that the command names; start filch in a directory that has both",
            path.display()
        ))
    })
}

/// Ignores that an optional output is missing.
fn may_lack(
    optional: bool,
    path: &str,
    found: Result<(), CollectError>,
) -> Result<(), CollectError> {
    match found {
        Err(CollectError::Task(Cause::OutputMissing(what))) if optional && what == path => Ok(()),
        found => found,
    }
}

/// Returns the path in the task's directory to which an output leads. Fails if it is a link that
/// leads elsewhere.
fn follow<'a>(dir: &Path, fd: BorrowedFd<'_>, path: &'a str) -> Result<Cow<'a, str>, CollectError> {
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    if openat2(fd, &*text::to_path(path), flags, Bits::empty(), ResolveFlags::NO_SYMLINKS).is_ok() {
        return Ok(path.into());
    }
    let at = dir.join(text::to_path(path));
    match fs::canonicalize(&at) {
        Ok(real) => match real.strip_prefix(dir).map(text::from_path) {
            Ok(inner) if !inner.is_empty() && inner != path => Ok(inner.into_owned().into()),
            Ok(_) => Ok(path.into()),
            Err(_) => odd(format!("`{path}` {}", tree::leads_out(&real))),
        },
        Err(e) if e.kind() == ErrorKind::NotFound => match fs::read_link(&at) {
            Ok(target) => odd(format!("`{path}` {}", tree::leads_nowhere(&target))),
            Err(_) => Ok(path.into()),
        },
        Err(_) => Ok(path.into()),
    }
}

fn odd<T>(why: String) -> Result<T, CollectError> {
    Err(CollectError::Task(Cause::OutputUnusable(why)))
}

/// Adds the selected and the removed entries of the task's directory.
fn matches(
    path: &str,
    picked: Selection<'_>,
    workspace: &Workspace,
    host: &dyn Host,
    output: &mut TaskOutput,
) -> Result<(), CollectError> {
    let Some((dir, _)) = workspace.opened() else { return missing(path) };
    let found = pack(dir, dir, Path::new(""), picked, output, host)?;
    match found {
        None => missing(path),
        Some(mut found) => {
            "./".clone_into(&mut found.path);
            output.files.push(found);
            Ok(())
        }
    }
}

fn directory(
    path: &str,
    from: &str,
    workspace: &Workspace,
    host: &dyn Host,
    output: &mut TaskOutput,
) -> Result<(), CollectError> {
    let Some((dir, fd)) = workspace.opened() else { return missing(path) };
    if !collect::is_directory(fd, from) {
        return missing(path);
    }
    let at = dir.join(text::to_path(from));
    let found = pack(dir, &at, &text::to_path(path), Selection::ALL, output, host)?;
    let mode = |found: &OutFile| collect::reachable(fd, from, found.mode);
    output.files.extend(found.map(|found| OutFile { mode: mode(&found), ..found }));
    Ok(())
}

fn missing<T>(path: &str) -> Result<T, CollectError> {
    Err(CollectError::missing(path))
}

/// Packs a directory below `root`. `inner` is its path there. Returns `None` if nothing in the
/// task's directory itself was selected.
fn pack(
    root: &Path,
    at: &Path,
    inner: &Path,
    picked: Selection<'_>,
    output: &TaskOutput,
    host: &dyn Host,
) -> Result<Option<OutFile>, CollectError> {
    // The archive lies beside the task's directory, so that it does not contain itself.
    let archive = root.with_extension("tar");
    let io =
        |e: std::io::Error| CollectError::Fault(Fault::once(format!("cannot pack an output: {e}")));
    let written = new_file(&archive).map_err(TreeError::from).and_then(|file| {
        let mut file = BufWriter::new(Sparse(&file));
        let entries = tree::pack_changes(at, Outside::Within(root), picked, &mut file)?;
        file.flush()?;
        Ok(entries)
    });
    let kept = match written {
        Ok(0) if inner == Path::new("") => Ok(None),
        Ok(_) => {
            let kept = host.keep(&archive, inline_left(output));
            kept.map(Some).map_err(|e| CollectError::Fault(e.into()))
        }
        Err(TreeError::Odd { path, why }) => odd(format!("`{}` {why}", inner.join(path).display())),
        Err(TreeError::TooMany) => odd(format!("`{}` has {}", inner.display(), TreeError::TooMany)),
        Err(TreeError::Io { source, .. } | TreeError::Archive(source)) => Err(io(source)),
    };
    match std::fs::remove_file(&archive) {
        // The archive was moved into the store.
        Err(e) if e.kind() != ErrorKind::NotFound => return Err(io(e)),
        _ => {}
    }
    let meta = std::fs::metadata(at).map_err(io)?;
    let mode = Mode::of(std::os::unix::fs::MetadataExt::mode(&meta));
    let path = format!("{}/", text::from_path(inner));
    Ok(kept?.map(|content| OutFile { path, mode, content }))
}
