//! Takes the declared outputs of a task out of its directory: files one by one, directories and
//! everything that matches a pattern packed. Links are followed as long as they lead to something in
//! the task's directory.

mod changes;

use std::borrow::Cow;
use std::cell::LazyCell;
use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::io::ErrorKind;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};

use filch_types::manifest::DATA_DIR;
use filch_types::result::OutFile;
use filch_types::{Cause, Content, Outcome, Output, OutputKind, TaskOutput, text};
use rustix::fs::{Mode as Bits, OFlags, ResolveFlags, openat2};

use crate::collect::{CollectError, Collector, Take, odd};
use crate::declared::{Declared, FAILED};
use crate::executor::{Attempt, Fault};
use crate::executor_pool::clip;
use crate::host::Host;
use crate::pattern::Pattern;
use crate::task::{Paths, Task};
use crate::tree::{self, Pick, Selection};
use changes::{Ended, changes};

/// Returns the output of a failed task, with what it has made if the changes are its outputs: people look there for the reason. If it has
/// changed an input, all of that goes into a directory of its own: it may have stopped half-way, and its files belong together. `printed` returns
/// its streams, with a note at the end.
pub(crate) fn of_failure(
    attempt: &Attempt<'_>,
    host: &dyn Host,
    printed: impl FnOnce(&str) -> Result<TaskOutput, Fault>,
) -> Result<TaskOutput, Fault> {
    let (task, workspace) = (&attempt.task, &*attempt.workspace);
    if !task.step.outputs.iter().any(Output::is_changes) {
        return printed("");
    }
    let aside = format!("{FAILED}/{}-{}/", attempt.job.short(), task.index);
    let note = workspace.changed_input().map(|input| {
        format!(
            "filch: this task has failed, so `{}` stays as it was; all its files are in {aside}\n",
            input.display()
        )
    });
    let mut output = printed(note.as_deref().unwrap_or_default())?;
    let collector = Collector::of(attempt, host, &output);
    match collector.map(|mut from| changes(task, Ended::Failed, &[], workspace, &mut from)) {
        Some(Ok(Some(all))) if note.is_some() => {
            let path = Path::new(task.step.launch.below()).join(aside).display().to_string();
            output.files.push(OutFile { path, ..all });
        }
        Some(Ok(found)) => output.files.extend(found),
        Some(Err(why)) => tracing::warn!(?why, "what a failed task has changed cannot be kept"),
        None => {}
    }
    if check(task, host, &output).is_err() {
        output.files.clear();
    }
    Ok(output)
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
    attempt: &Attempt<'_>,
    paths: &Paths,
    host: &dyn Host,
    mut output: TaskOutput,
) -> Result<Outcome, Fault> {
    let collected = collect(attempt, paths, host, &mut output);
    let cause = match collected.and_then(|()| check(&attempt.task, host, &output)) {
        Ok(()) => return Ok(Outcome::Success(output)),
        Err(CollectError::Task(cause)) => cause,
        Err(CollectError::Fault(f)) if f.passing => return Err(f),
        Err(CollectError::Fault(f)) => Cause::Fault(clip(&f.why).to_owned()),
    };
    output.files.clear();
    Ok(Outcome::Failed(cause, output))
}

/// Adds all outputs of a task that has ended to `output`, in their order: later steps get them so.
fn collect(
    attempt: &Attempt<'_>,
    paths: &Paths,
    host: &dyn Host,
    output: &mut TaskOutput,
) -> Result<(), CollectError> {
    let (task, workspace) = (&attempt.task, &*attempt.workspace);
    let Some(first) = paths.outputs.first() else { return Ok(()) };
    let mut collector =
        Collector::of(attempt, host, output).ok_or_else(|| CollectError::missing(first))?;
    // Links are followed before anything is moved away.
    let sources = paths.outputs.iter().map(|path| follow(collector.dir, collector.fd, path));
    let outputs = task.step.outputs.iter().zip(&paths.outputs).zip(sources).enumerate();
    let (files, packed): (Vec<_>, Vec<_>) = outputs.partition(|(_, ((wanted, _), source))| {
        wanted.kind == OutputKind::Path
            && source.as_ref().is_ok_and(|from| matches!(collector.is_directory(from), Ok(false)))
    });
    let singles: Vec<PathBuf> =
        files.iter().map(|(_, ((_, path), _))| text::to_path(path).into_owned()).collect();
    let (mut found, mut stored, mut has_changes) = (BTreeMap::new(), HashMap::new(), false);
    // Single files come last: a large one is moved away, and would be missing in what contains it or leads to it.
    for (number, ((wanted, path), source)) in packed.into_iter().chain(files) {
        let file = match wanted.kind {
            // All changes are one output, in whatever directories they are.
            OutputKind::Changed if std::mem::replace(&mut has_changes, true) => None,
            OutputKind::Changed => changes(task, Ended::Well, &singles, workspace, &mut collector)?,
            OutputKind::Pattern => {
                let pattern = Pattern::new(&task.pattern(wanted, paths), path);
                let is_of_data = path.starts_with(DATA_DIR);
                let dir = collector.dir;
                // What cannot be looked at is taken, so that packing tells the error.
                let is_file =
                    |path| dir.join(path).symlink_metadata().is_ok_and(|meta| !meta.is_dir());
                let pick = &|path: &Path| match pattern.pick(path) {
                    _ if path.starts_with(DATA_DIR) && !is_of_data => Pick::Skip,
                    Pick::Take if pattern.only_directories && is_file(path.to_owned()) => {
                        Pick::Skip
                    }
                    pick => pick,
                };
                let may_lead = &|to: &Path| pattern.has(to);
                collector.selected(Selection { pick, may_lead, ..Selection::ALL })?
            }
            kind => named(path, &source?, kind, &mut stored, &mut collector)?,
        };
        if file.is_none() && !wanted.optional && !wanted.is_changes() {
            return Err(CollectError::missing(path));
        }
        found.extend(file.map(|file| (number, file)));
    }
    output.files.extend(found.into_values());
    Ok(())
}

/// Returns the file or directory at `from` as the output `path`; they differ if links lead from one to the other. What is `stored`
/// already, by its source, is not read again.
fn named(
    path: &str,
    from: &str,
    kind: OutputKind,
    stored: &mut HashMap<String, OutFile>,
    collector: &mut Collector<'_>,
) -> Result<Option<OutFile>, CollectError> {
    if let Some(same) = stored.get(from) {
        let end = if same.path.ends_with('/') { "/" } else { "" };
        return Ok(Some(OutFile { path: format!("{path}{end}"), ..same.clone() }));
    }
    let found = match kind {
        _ if collector.is_directory(from)? => collector.directory(path, from)?,
        OutputKind::Path => collector.file(path, from, Take::Move)?,
        _ => None,
    };
    // Inline bytes count each time.
    let blob = found.as_ref().filter(|file| matches!(file.content, Content::Blob(..)));
    stored.extend(blob.map(|file| (from.to_owned(), file.clone())));
    Ok(found)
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
