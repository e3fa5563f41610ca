//! Writes what tasks have left into a directory, as far as their job declares it.

use std::collections::BTreeSet;
use std::sync::Arc;

use filch_exec::{Checker, Declared};
use filch_types::result::OutFile;
use filch_types::{JobId, Manifest, NodeId, text};

use super::collect::{self, Left};
use super::makers::may_be_replaced;
use super::sent::Got;
use super::target::{DeliverError, Lasting, Target};
use super::{Destination, Makers, trees};
use crate::tools::Tools;
use crate::transfer::TransferError;

/// Result of writing files.
#[derive(Default)]
pub struct Outcome {
    /// Files that were written or were there already.
    pub files: u64,
    pub bytes: u64,
    /// Path and reason for each file that could not be written.
    pub problems: Vec<(String, String)>,
    /// Number of those that several tasks made with different contents.
    pub clashes: u64,
    /// Number of those that somebody has changed since the job took them.
    pub changed: u64,
    /// Number of those that were refused because they are hidden.
    pub hidden: u64,
    /// True if inputs that were still here may have been changed or removed.
    pub has_met_inputs: bool,
    /// Reason why some lack a blob for now: those that have it are away, or there is no room for it.
    pub obstacle: Option<TransferError>,
}

impl Outcome {
    /// Returns the number of files that are neither in their place nor beside it.
    pub(super) fn missing(&self) -> u64 {
        (self.problems.len() as u64).saturating_sub(self.changed)
    }

    /// Returns the kind of the problems, if no file is missing but for clashes.
    pub(super) fn lasting(&self) -> Option<Lasting> {
        let kind = if self.clashes > 0 { DeliverError::Clash } else { DeliverError::Changed };
        (self.clashes == self.missing()).then_some(kind)
    }

    /// Counts what has become of an output, or of an entry in it. `written` has the length if that is a file.
    pub(super) fn note(&mut self, output: &OutFile, written: Result<Option<u64>, DeliverError>) {
        match written {
            Ok(Some(len)) => {
                self.files += 1;
                self.bytes = self.bytes.saturating_add(len);
            }
            Ok(None) => {}
            Err(e) => {
                self.clashes += u64::from(matches!(e, DeliverError::Clash(_)));
                self.changed += u64::from(matches!(e, DeliverError::Changed(_)));
                self.hidden += u64::from(matches!(e, DeliverError::Hidden(_)));
                self.problems.push((output.path.clone(), e.to_string()));
            }
        }
    }
}

/// Limit on the tries to write a file. The values of its task, the file, and the input that it replaces may be damaged, and each try finds one.
const TRIES: usize = 4;

/// Fetches missing blobs and writes the files. The store drops a blob when it finds it damaged, so
/// another try can fetch it again from a node that has it intact.
pub async fn write_somehow(
    tools: &Arc<Tools>,
    manifest: &Arc<Manifest>,
    to: &Destination,
    makers: &Arc<Makers>,
    mut files: Vec<Left>,
    from: &[NodeId],
) -> Outcome {
    let mut all = Outcome::default();
    makers.sent.take_unreadable();
    let mut inputs = Vec::new();
    for number in 1..=TRIES {
        let mut blobs = collect::blobs(manifest, &files);
        blobs.extend_from_slice(&inputs);
        let obstacle = collect::bring(&tools.fetcher, &blobs, from).await;
        let owned = (to.clone(), tools.clone(), manifest.clone(), makers.clone());
        let work = move || {
            let (to, tools, manifest, makers) = owned;
            blobs.retain(|blob| tools.store.has(blob.id));
            let written = write_all(&to, &tools, &manifest, &makers, &files);
            let dropped =
                written.missing() > 0 && !blobs.iter().all(|blob| tools.store.has(blob.id));
            (files, written, dropped)
        };
        let (back, written, dropped) = match tokio::task::spawn_blocking(work).await {
            Ok(done) => done,
            Err(e) => {
                all.problems.push(("results".into(), format!("not all files were written: {e}")));
                break;
            }
        };
        all.files += written.files;
        all.has_met_inputs |= written.has_met_inputs;
        all.bytes = all.bytes.saturating_add(written.bytes);
        let tried = std::mem::replace(&mut inputs, makers.sent.take_unreadable());
        let has_news = number == 1 || dropped || inputs.iter().any(|input| !tried.contains(input));
        // Another try changes nothing about files that somebody else has made, or that are refused.
        if number == TRIES || !has_news || written.missing() == written.clashes + written.hidden {
            all.obstacle = obstacle.filter(|_| !written.problems.is_empty());
            all.problems = written.problems;
            (all.clashes, all.changed) = (written.clashes, written.changed);
            break;
        }
        files = back;
        files.retain(|left| written.problems.iter().any(|(path, _)| *path == left.file.path));
    }
    all
}

/// What a task left, and what it may leave.
#[derive(Clone, Copy)]
pub(super) struct TaskOutputs<'a> {
    pub(super) left: &'a Left,
    pub(super) to: &'a Destination,
    pub(super) declared: &'a Declared,
    pub(super) makers: &'a Makers,
    pub(super) manifest: &'a Manifest,
    /// True if the job has several outputs: a file that one names may be in the directory of another.
    may_clash: bool,
    /// Number of problems before the first file of the task.
    pub(super) problems_before: usize,
    /// Number of [missing](Outcome::missing) files among them.
    pub(super) missing_before: u64,
    pub(super) tools: &'a Tools,
}

impl TaskOutputs<'_> {
    /// Returns the error for what the job does not declare.
    pub(super) fn undeclared(&self, path: &str) -> DeliverError {
        self.refused(path, "the job does not declare it as an output, so it is not touched")
    }

    /// Fails for a name that the directory [distrusts](Destination::distrusts), unless the job has written that file before.
    pub(super) fn check_name(&self, target: &Target, path: &str) -> Result<(), DeliverError> {
        if self.to.distrusts(path) && !target.has_written(path) {
            return Err(DeliverError::Hidden(format!(
                "`{path}` is hidden, and the job was not submitted here; unless you trust it, fetch it into a new directory"
            )));
        }
        Ok(())
    }

    /// Fails for [such a name](Self::check_name), and for a path in a hidden directory of the user if the task got another one of that name.
    /// Neither counts as a file that has changed: for those, commands recommend `--force`.
    pub(super) fn check_hidden(&self, target: &Target, path: &str) -> Result<(), DeliverError> {
        self.check_name(target, path)?;
        let place = text::to_path(path);
        if let Some(dir) = self.declared.hidden_directory(&place)
            && self.to.read_ms != Destination::FORCE
            && (self.to.only_adds || self.declared.is_from_elsewhere(&place))
            && target.has_own_files(&self.to.dir.join(dir))
        {
            return Err(DeliverError::Hidden(format!(
                "`{path}` is for another `{}` than the one that is here; if you need it, fetch the job into a new directory",
                dir.display()
            )));
        }
        // A replica whose copy of the input is damaged has taken the result without this check.
        if self.guards(&place)
            && let Some(hidden) = self.declared.hidden_input(&place)
        {
            match self.makers.sent.got(&self.tools.store, self.declared, &hidden) {
                Ok(Got::Nothing) => return Err(self.undeclared(path)),
                Err(e) if !target.has_written(path) => return Err(e.at(&place)),
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns the error for what no honest node sends.
    pub(super) fn refused(&self, path: &str, why: impl std::fmt::Display) -> DeliverError {
        let (task, node) = (self.left.task, self.tools.names.known(self.left.by));
        DeliverError::new(path, format_args!("{why}; the node {node} sent it for task {task}"))
    }
}

/// Writes files into a directory, but only those that their tasks declare as outputs. Blocks.
fn write_all(
    to: &Destination,
    tools: &Tools,
    manifest: &Manifest,
    makers: &Makers,
    files: &[Left],
) -> Outcome {
    let mut out = Outcome::default();
    let mut target = match Target::open(to, tools.store.clone(), makers.shared.clone()) {
        Ok(target) => target,
        Err(e) => {
            let why = e.to_string();
            out.problems = files.iter().map(|l| (l.file.path.clone(), why.clone())).collect();
            return out;
        }
    };
    target.read_by_now_ms = to.read_by_now_ms(&tools.passed);
    let earlier = manifest.spec.limits.as_ref().and_then(|limits| limits.with);
    let short = |job: JobId| job.0.first_chunk().map_or(0, |id| u64::from_be_bytes(*id));
    (target.job, target.first) = (short(makers.job), short(earlier.unwrap_or(makers.job)));
    let may_clash = manifest.spec.steps.iter().flat_map(|step| &step.outputs).count() > 1;
    let mut declarations = Checker::new(manifest, &*tools.host);
    for of_task in files.chunk_by(|a, b| a.task == b.task) {
        let Some(first) = of_task.first() else { continue };
        target.begin_task(first.has_succeeded && !may_be_replaced(manifest, first.task));
        match declarations.declared(first.task) {
            Ok(declared) => {
                let from = TaskOutputs {
                    left: first,
                    to,
                    declared: &declared,
                    makers,
                    manifest,
                    may_clash,
                    problems_before: out.problems.len(),
                    missing_before: out.missing(),
                    tools,
                };
                write_task(&mut target, from, of_task, &mut out);
            }
            Err(e) => {
                out.problems.extend(of_task.iter().map(|l| (l.file.path.clone(), e.to_string())));
            }
        }
    }
    Outcome { has_met_inputs: target.has_met_inputs, ..out }
}

/// Writes all files of one task. Inputs are changed last, and removed behind that, so that nothing takes the place of one.
fn write_task<'a>(target: &mut Target, task: TaskOutputs<'a>, all: &'a [Left], out: &mut Outcome) {
    let (top, others): (Vec<_>, Vec<_>) = all.iter().partition(|left| left.file.path == "./");
    let mut removals = Vec::new();
    for left in others.into_iter().chain(top) {
        let from = TaskOutputs { left, ..task };
        if left.file.path.ends_with('/') {
            let mut removed = BTreeSet::new();
            trees::write(target, &from, &mut removed, out);
            removals.push((from, removed));
        } else {
            write_file(target, &from, out);
        }
    }
    removals.iter().for_each(|(from, removed)| trees::remove(target, from, removed, out));
}

/// Writes one file.
fn write_file(target: &mut Target, from: &TaskOutputs<'_>, out: &mut Outcome) {
    let file = &from.left.file;
    let path = text::to_path(&file.path);
    let task = from.left.task;
    let may = |content, there| from.makers.note(&file.path, (from.manifest, task), content, there);
    let written = match from.declared.has(&path) {
        true => from
            .check_hidden(target, &file.path)
            .and_then(|()| target.expect(task, from.declared, &from.makers.sent, &path))
            .and_then(|()| target.write(file, from.may_clash.then_some(&may))),
        false => Err(from.undeclared(&file.path)),
    };
    out.note(file, written.map(|_| Some(file.content.len())));
}
