//! Preparation of a task's directory: input files, and directories for output files.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fs::{self, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use filch_types::items;
use filch_types::manifest::InFile;
use filch_types::template::is_wild;
use filch_types::text;
use filch_types::{Mode, Output, OutputKind};

use crate::changed::set_times;
use crate::dirs::LargeInputs;
use crate::executor::Fault;
use crate::host::Host;
use crate::stop::Stop;
use crate::task::{Paths, Task, Unusable};
use crate::tree::{self, Node};

/// Most by which the clock of files is behind. No input may seem newer than what the task makes of it.
const TICK: Duration = Duration::from_millis(100);
/// Bytes up to which a node keeps an input in a file with others.
const SHORT: u64 = 1 << 20;

/// Prepares the new directory of `task`.
pub(crate) fn stage(
    task: &Task<'_>,
    paths: &Paths,
    to: (&Path, &mut LargeInputs),
    host: &dyn Host,
) -> Result<(), Stop> {
    let dir = to.0;
    stage_some(|_, _| true, task, paths, to, host)?;
    // The directory in which the task starts is none of its changes.
    let below = task.step.launch.below();
    make_directories(dir, below)
        .map_err(|e| refuse(&e, |why| Unusable::Input { path: below.to_owned(), why }))
}

/// Returns true if [`stage`] makes a directory of this name in that of the task.
pub(crate) fn makes(task: &Task<'_>, paths: &Paths, name: &str) -> bool {
    let outputs = task.step.outputs.iter().zip(&paths.outputs);
    let mut outputs = outputs.filter(|(o, _)| o.kind == OutputKind::Path).map(|(_, path)| path);
    let leads = |path: &String| path.split_once('/').is_some_and(|(first, _)| first == name);
    (paths.inputs.iter().any(leads) || outputs.any(leads))
        && !paths.inputs.iter().any(|p| p == name)
}

/// Puts the files of a worker's task into its new directory, except those of its step and its
/// data.
pub(crate) fn stage_own(
    task: &Task<'_>,
    paths: &Paths,
    to: (&Path, &mut LargeInputs),
    host: &dyn Host,
) -> Result<(), Stop> {
    let shared = task.step.inputs.len();
    stage_some(|n, file| n >= shared && file.path != items::DATA, task, paths, to, host)
}

fn stage_some(
    wanted: impl Fn(usize, &InFile) -> bool,
    task: &Task<'_>,
    paths: &Paths,
    to: (&Path, &mut LargeInputs),
    host: &dyn Host,
) -> Result<(), Stop> {
    let staged = put_all(wanted, task, paths, to, host);
    if matches!(&staged, Err(Stop::Fault(fault)) if fault.passing) {
        // Short files lie side by side, so damage comes in numbers. The host drops what it cannot read, and all is fetched at once.
        for file in task.inputs().filter(|file| file.len <= SHORT) {
            let _ = host.read(file.blob, file.len);
        }
    }
    staged
}

fn put_all(
    wanted: impl Fn(usize, &InFile) -> bool,
    task: &Task<'_>,
    paths: &Paths,
    (dir, large): (&Path, &mut LargeInputs),
    host: &dyn Host,
) -> Result<(), Stop> {
    large.keep_only(task.inputs());
    let mut made = BTreeSet::new();
    let mut placed = BTreeSet::new();
    let inputs = || {
        let all = task.inputs().zip(&paths.inputs).enumerate();
        all.filter(|(n, (file, _))| wanted(*n, file))
    };
    let has_directories = inputs().any(|(_, (file, _))| file.path.ends_with('/'));
    // Files in archived directories, for all that earlier tasks left, and for each other path.
    let mut unpacked: HashMap<&str, HashSet<PathBuf>> = HashMap::new();
    // A later input replaces files of earlier ones: what earlier tasks left comes last.
    for (n, (file, path)) in inputs() {
        // A file that is declared twice exists once, and both placeholders name it.
        if paths.inputs.len() > 1 && !placed.insert((path, file.blob)) {
            continue;
        }
        parents(dir, path, &mut made)
            .map_err(|e| refuse(&e, |why| Unusable::Input { path: path.clone(), why }))?;
        let to = dir.join(text::to_path(path));
        let is_left = n >= task.declared() || file.moved && task.is_retried_step;
        if file.path.ends_with('/') {
            large.forget();
            let of = if is_left { "" } else { path.as_str() };
            unpack(file, &to, unpacked.entry(of).or_default(), host)?;
            continue;
        }
        if has_directories && is_left && !unpacked.entry("").or_default().insert(to.clone()) {
            let mut bytes = host.open(file.blob)?;
            tree::check_same(&mut Node::File(&mut bytes, file.len), &to, Path::new(path))
                .map_err(|e| refuse_input(file, &e))?;
            continue;
        }
        if has_directories && to.symlink_metadata().is_ok() {
            fs::remove_file(&to).map_err(|e| refuse_input(file, &e))?;
        }
        large.put(file, &to, || put(file, &to, host))?;
    }
    // A task whose changes are collected gets such times anyway.
    let (mut lengths, is_noted) =
        (HashSet::new(), task.step.outputs.iter().any(Output::is_changes));
    if !is_noted && (has_directories || inputs().any(|(_, (file, _))| !lengths.insert(file.len))) {
        // Whatever stands in the way, the task may not mind it.
        let _ = set_times(dir, SystemTime::now() - TICK, |_| Ok(()));
    }
    for (output, path) in task.step.outputs.iter().zip(&paths.outputs) {
        // The directory of the output as far as it is known, or the output itself if it is declared
        // as a directory.
        let known = match (output.kind, path.find(is_wild)) {
            (OutputKind::Pattern | OutputKind::Changed, Some(at)) => &path[..at],
            _ => path,
        };
        let ready = match output.kind {
            OutputKind::Directory => make_directories(dir, known),
            _ => parents(dir, known, &mut made),
        };
        ready.map_err(|e| refuse(&e, |why| Unusable::Output { path: path.clone(), why }))?;
    }
    Ok(())
}

/// Puts an input into its place, which must not exist yet. Its parent directory must exist.
pub(crate) fn put(file: &InFile, to: &Path, host: &dyn Host) -> Result<(), Stop> {
    if !file.path.ends_with('/') {
        return Ok(host.place(file, to)?);
    }
    unpack(file, to, &mut HashSet::new(), host)
}

/// Unpacks a directory among the files that others have put there. It gets the rights that it had, as its files do, unless
/// it is that of the task.
fn unpack(
    file: &InFile,
    to: &Path,
    among: &mut HashSet<PathBuf>,
    host: &dyn Host,
) -> Result<(), Stop> {
    let packed = host.open(file.blob)?;
    // A job that says nothing of them has those of a plain file.
    let is_known = file.mode != Mode::PLAIN && file.path != "./";
    let rights = Permissions::from_mode(file.mode.bits() | 0o700);
    fs::create_dir_all(to)
        .and_then(|()| if is_known { fs::set_permissions(to, rights) } else { Ok(()) })
        .and_then(|()| tree::unpack(packed, to, among))
        .map_err(|e| refuse_input(file, &e))
}

fn refuse_input(file: &InFile, e: &std::io::Error) -> Stop {
    refuse(e, |why| Unusable::Input { path: file.path.clone(), why })
}

fn parents<'a>(dir: &Path, path: &'a str, made: &mut BTreeSet<&'a str>) -> std::io::Result<()> {
    let Some((parent, _)) = path.rsplit_once('/') else { return Ok(()) };
    if made.insert(parent) { make_directories(dir, parent) } else { Ok(()) }
}

/// Makes the directories of a path as the task would have made them, whatever the node's umask is:
/// their rights go along with the outputs.
fn make_directories(dir: &Path, path: &str) -> std::io::Result<()> {
    let mut at = dir.to_owned();
    for part in path.split('/').filter(|part| !part.is_empty()) {
        at.push(text::to_path(part));
        if !at.is_dir() {
            fs::create_dir(&at)?;
            fs::set_permissions(&at, Permissions::from_mode(0o755))?;
        }
    }
    Ok(())
}

fn refuse(e: &std::io::Error, unusable: impl FnOnce(String) -> Unusable) -> Stop {
    filch_disk::note_if_full(e);
    let why = match e.kind() {
        ErrorKind::NotADirectory | ErrorKind::AlreadyExists | ErrorKind::IsADirectory => {
            "its directory is a file of the task".to_owned()
        }
        ErrorKind::PermissionDenied => {
            "a directory on its way went along without the right to write; see `chmod u+w`"
                .to_owned()
        }
        ErrorKind::InvalidFilename => "a name in it is too long".to_owned(),
        ErrorKind::InvalidInput => e.to_string(),
        _ => return Fault::once(format!("cannot make a directory for a task: {e}")).into(),
    };
    unusable(why).into()
}
