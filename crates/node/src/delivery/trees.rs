//! Unpacks directories that tasks made into the submitter's directory. Several tasks may add files
//! to one directory, but not the same file with different contents.

use std::collections::HashMap;
use std::io::{Cursor, Read};
use std::sync::Arc;

use filch_exec::tree::{self, Node};
use filch_types::manifest::EdgeKind;
use filch_types::{BlobId, Content, Manifest, Mode, paths, text};
use parking_lot::Mutex;

use super::collect::Left;
use super::sent::SentFiles;
use super::stamps::Stamps;
use super::target::{DeliverError, Target, Written, unreadable};
use super::{Outcome, TaskOutputs};

/// Maximum number of files that are remembered. Further ones are not checked: the last one that is
/// written stays.
const REMEMBERED: usize = 2_000_000;

type Key = [u8; 16];

/// Files that several tasks of a job may make, each with the task that made it and a
/// hash of its contents.
pub struct Makers {
    files: Mutex<HashMap<Key, (u32, Key)>>,
    /// Files that jobs have written here.
    pub(super) stamps: Arc<Stamps>,
    /// Files in the directories that the job got.
    pub(super) sent: SentFiles,
}

impl Makers {
    pub(super) fn new(stamps: Arc<Stamps>) -> Self {
        Self { files: Mutex::default(), stamps, sent: SentFiles::default() }
    }

    /// Notes which task made a file. Fails if another task has made a file of this path with other
    /// contents, unless this one has waited for that. `is_there` is true if the job has written such a file, maybe before a restart.
    pub(super) fn note(
        &self,
        path: &str,
        (manifest, task): (&Manifest, u32),
        content: BlobId,
        is_there: bool,
    ) -> Result<(), DeliverError> {
        let short = |id: BlobId| id.0.first_chunk().copied().unwrap_or_default();
        let (path_key, content) = (short(BlobId::of(path.as_bytes())), short(content));
        let mut all = self.files.lock();
        if let Some((first, there)) = all.get_mut(&path_key) {
            if *first == task || *there == content {
                return Ok(());
            }
            if waits_for(manifest, task, *first) == Some(true) {
                (*first, *there) = (task, content);
                return Ok(());
            }
            return Err(DeliverError::Clash(format!(
                "`{path}`: tasks {first} and {task} both made this file, with different contents; it has those of task {first}"
            )));
        }
        if is_there {
            return Err(DeliverError::Clash(format!(
                "`{path}`: task {task} and another one both made this file, with different contents; it has those of the other one"
            )));
        }
        if all.len() < REMEMBERED {
            all.insert(path_key, (task, content));
        }
        Ok(())
    }

    /// Returns true if a task has made a file of this path.
    fn has(&self, path: &str) -> bool {
        let key = BlobId::of(path.as_bytes()).0.first_chunk().copied().unwrap_or_default();
        self.files.lock().contains_key(&key)
    }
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

/// Unpacks a directory that this task made. Blocks.
pub(super) fn write(target: &mut Target, from: &TaskOutputs<'_>, out: &mut Outcome) {
    let TaskOutputs { left: Left { task, file, .. }, declared, makers, tools, manifest, .. } = from;
    let maker = (*manifest, *task);
    let problem = |why: String| (file.path.clone(), why);
    let packed: Box<dyn Read + '_> = match &file.content {
        Content::Inline(bytes) => Box::new(Cursor::new(bytes)),
        Content::Blob(blob) => match tools.store.open_read(blob.id, 0) {
            Ok(reader) => Box::new(reader),
            Err(e) => {
                return out.problems.push(problem(format!("`{}`: {}", file.path, unreadable(&e))));
            }
        },
    };
    let dir = match paths::place(&file.path) {
        Ok((dir, _)) => dir,
        Err(e) => return out.problems.push(problem(e.to_string())),
    };
    let before = out.problems.len();
    let dir = if dir == "." { "" } else { &dir };
    let at = text::to_path(dir);
    let made = match declared.has(&at) {
        _ if dir.is_empty() => Ok(()),
        true => target.directory(dir, file.mode),
        false => Err(from.undeclared(&file.path)),
    };
    out.problems.extend(made.err().map(|e| problem(e.to_string())));
    let read = tree::each(packed, &mut |inner, mode, node| {
        let place = at.join(inner);
        let path = &*text::from_path(&place);
        target.expect(declared, &makers.sent, &place);
        let mut size = 0;
        let made = match node {
            _ if !declared.has_entry(&at, inner, &node) => Err(from.undeclared(path)),
            Node::Directory => target.directory(path, Mode::of(mode)).map(|()| None),
            Node::Link(to) => makers
                .note(path, maker, BlobId::of(to.as_os_str().as_encoded_bytes()), false)
                .and_then(|()| target.link(path, &to).map(Some)),
            // What a task made of a file that it removed may be among what could not be written.
            Node::Removed if makers.has(path) || declared.is_from_elsewhere(&place) => Ok(None),
            Node::Removed if out.problems.len() > before => target.spare(path).map(|()| None),
            // Of what is around the files that were sent, a task can remove directories, not links.
            Node::Removed if !declared.was_sent(&place) && !target.leads_here(path) => Ok(None),
            Node::Removed => target.remove(path).map(|()| None),
            Node::File(bytes, len) => {
                size = len;
                let may = |content, is_there| makers.note(path, maker, content, is_there);
                target.write_from(path, Mode::of(mode), bytes, &may).map(Some)
            }
        };
        match made {
            Ok(Some(Written::New | Written::Same)) => {
                out.files += 1;
                out.bytes += size;
            }
            Ok(None) => {}
            Err(e) => {
                out.clashes += u64::from(matches!(e, DeliverError::Clash(_)));
                out.changed += u64::from(matches!(e, DeliverError::Changed(_)));
                out.problems.push(problem(e.to_string()));
            }
        }
        Ok(())
    });
    out.problems.extend(read.err().map(|e| problem(format!("`{}`: {e}", file.path))));
}
