//! Notices when two tasks of a job make the same file with different contents.

use std::collections::{HashMap, HashSet};

use filch_types::manifest::EdgeKind;
use filch_types::template::{Part, is_wild};
use filch_types::{BlobId, JobId, Manifest, Output};
use parking_lot::Mutex;

use super::Shared;
use super::sent::SentFiles;
use super::target::DeliverError;

/// Maximum number of files that are remembered. Further ones are not checked: the last one that is
/// written stays.
const REMEMBERED: usize = 2_000_000;

type Key = [u8; 16];

/// Files that several tasks of a job may make, each with a hash of its contents, and the first
/// and the last task that made these.
pub struct Makers {
    files: Mutex<HashMap<Key, ([u32; 2], Key)>>,
    pub(super) job: JobId,
    pub(super) shared: Shared,
    /// Files in the directories that the job got.
    pub(super) sent: SentFiles,
}

impl Makers {
    pub(super) fn new(job: JobId, shared: Shared) -> Self {
        Self { files: Mutex::default(), job, shared, sent: SentFiles::default() }
    }

    /// Notes which task made a file. Returns false if it is not to be written, because a task that has waited for this one
    /// has replaced it. Fails if a task has made it with other contents and neither has waited for the other. `there` is the task
    /// whose other contents are in its place: after a restart, nothing else tells of that one.
    pub(super) fn note(
        &self,
        path: &str,
        (manifest, task): (&Manifest, u32),
        content: BlobId,
        there: Option<u32>,
    ) -> Result<bool, DeliverError> {
        let (path_key, content) = (short(BlobId::of(path.as_bytes())), short(content));
        let mut all = self.files.lock();
        let waits = |task, other| task == other || waits_for(manifest, task, other) == Some(true);
        let makers = match all.get_mut(&path_key) {
            Some(([_, last], known)) if *known == content => {
                *last = if waits(*last, task) { *last } else { task };
                return Ok(true);
            }
            Some((makers, _)) => Some(*makers),
            None => there.map(|maker| [maker; 2]),
        };
        let mut others = makers.into_iter().flatten().filter(|other| !waits(task, *other));
        if let Some(other) = others.clone().find(|other| !waits(*other, task)) {
            return Err(DeliverError::Clash(format!(
                "`{path}`: tasks {other} and {task} both made this file, with different contents; it has those of task {other}"
            )));
        }
        let is_last = others.next().is_none();
        if is_last && (all.len() < REMEMBERED || all.contains_key(&path_key)) {
            all.insert(path_key, ([task; 2], content));
        }
        Ok(is_last)
    }

    /// Returns true if a task has made a file of this path.
    pub(super) fn has(&self, path: &str) -> bool {
        self.files.lock().contains_key(&short(BlobId::of(path.as_bytes())))
    }
}

fn short(id: BlobId) -> Key {
    id.0.first_chunk().copied().unwrap_or_default()
}

/// Returns true if a step that may bring back the same files waits for that of this task, also by way of further steps.
pub(super) fn may_be_replaced(manifest: &Manifest, task: u32) -> bool {
    let Some((first, own, _)) = manifest.spec.locate(task) else { return false };
    let meets = |later: &Output| {
        let (later, mut own) = (beginning(later), own.outputs.iter().map(beginning));
        own.any(|own| own.starts_with(later) || later.starts_with(own))
    };
    let mut before = HashSet::from([first]);
    for (at, step) in manifest.spec.steps.iter().enumerate().skip(first + 1) {
        if step.needs.iter().any(|edge| before.contains(&edge.step.into())) {
            if !step.internal && step.outputs.iter().any(meets) {
                return true;
            }
            before.insert(at);
        }
    }
    false
}

/// Returns the text with which all paths of an output begin. It is empty if that is not plain.
fn beginning(output: &Output) -> &str {
    let Some(Part::Text(text)) = output.path.0.first() else { return "" };
    let text = text.split(is_wild).next().unwrap_or_default();
    let is_plain = !text.contains("//") && !text.split('/').any(|name| matches!(name, "." | ".."));
    if is_plain { text } else { "" }
}

/// Returns whether a task starts only when another one has succeeded, also by way of further steps.
fn waits_for(manifest: &Manifest, task: u32, other: u32) -> Option<bool> {
    let ((step, _, number), (first, _, of_first)) =
        (manifest.spec.locate(task)?, manifest.spec.locate(other)?);
    // The steps that it waits for: with true for all their tasks, else for that with its number.
    let mut needed = HashMap::from([(step, false)]);
    for at in (first + 1..=step).rev() {
        let Some(whole) = needed.get(&at).copied() else { continue };
        for edge in &manifest.spec.steps.get(at)?.needs {
            *needed.entry(edge.step.into()).or_default() |= whole || edge.kind == EdgeKind::All;
        }
    }
    needed.get(&first).map(|whole| *whole || number == of_first)
}
