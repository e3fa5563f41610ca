//! Unpacks directories that tasks made into the submitter's directory. Several tasks may add files
//! to one directory, but not the same file with different contents.
//!
//! What a task has made of an input may be among what cannot be written. So each of these rounds needs those before it: new files,
//! inputs that have grown, those of the same length, shorter ones and links, removals.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::io::{self, Cursor, Read};
use std::path::{Path, PathBuf};

use filch_exec::tree::{self, Node};
use filch_types::{Content, Mode, paths, text};

use super::Destination;
use super::sent::{Got, Unreadable};
use super::target::{DeliverError, Target, unreadable};
use super::write::{Outcome, TaskOutputs};

/// What has become of an entry: its length, if a file or link is in its place now.
type Made = Result<Option<u64>, DeliverError>;

/// Unpacks a directory that this task made. Adds what the task has removed from it to `removed`. Blocks.
pub(super) fn write(
    target: &mut Target,
    from: &TaskOutputs<'_>,
    removed: &mut BTreeSet<PathBuf>,
    out: &mut Outcome,
) {
    let (file, declared) = (&from.left.file, from.declared);
    let dir = match paths::place(&file.path) {
        Ok((dir, _)) => dir,
        Err(e) => return out.problems.push((file.path.clone(), e.to_string())),
    };
    let packed = match open(from) {
        Ok(packed) => packed,
        Err(e) => return out.note(file, Err(e)),
    };
    let dir = if dir == "." { "" } else { &dir };
    let at = text::to_path(dir);
    let made = match declared.has(&at) {
        _ if dir.is_empty() => Ok(()),
        true if from.to.distrusts(dir) && target.leads_here(dir) => Ok(()),
        true => from.check_hidden(target, dir).and_then(|()| target.directory(dir, file.mode)),
        false => Err(from.undeclared(&file.path)),
    };
    out.note(file, made.map(|()| None));
    let [mut grown, mut equal, mut replaced] = [const { BTreeSet::new() }; 3];
    each(packed, from, out, &mut |inner, mode, node| {
        let place = at.join(inner);
        let path = &*text::from_path(&place);
        if !declared.has_entry(&at, inner, &node) {
            return Err(from.undeclared(path));
        }
        let allowed = match node {
            Node::Removed => from.check_name(target, path),
            _ => from.check_hidden(target, path),
        };
        if let Err(e) = allowed {
            let is_here = matches!(node, Node::Directory) && target.leads_here(path);
            return if is_here { Ok(None) } else { Err(e) };
        }
        let is_input = from.guards(&place) && !target.has_written(path);
        let input = is_input.then(|| from.to.dir.join(&place).symlink_metadata().ok()).flatten();
        match (node, input) {
            (Node::Removed, _) => removed.insert(place.clone()),
            (Node::File(_, len), Some(old)) if len > old.len() => grown.insert(place.clone()),
            (Node::File(_, len), Some(old)) if len == old.len() => equal.insert(place.clone()),
            (Node::File(..) | Node::Link(_), Some(_)) => replaced.insert(place.clone()),
            (node, _) => return entry(target, from, &place, mode, node),
        };
        Ok(None)
    });
    for inputs in [grown, equal, replaced].iter().filter(|inputs| !inputs.is_empty()) {
        replace(target, from, &at, inputs, out);
    }
}

/// Opens the archive of the directory.
fn open<'a>(from: &TaskOutputs<'a>) -> Result<Box<dyn Read + 'a>, DeliverError> {
    let file = &from.left.file;
    match &file.content {
        Content::Inline(bytes) => Ok(Box::new(Cursor::new(bytes))),
        Content::Blob(blob) => match from.tools.store.open_read(blob.id, 0) {
            Ok(reader) => Ok(Box::new(reader)),
            Err(e) => Err(DeliverError::new(&file.path, unreadable(&e))),
        },
    }
}

/// Calls `take` with each entry of an archive, and counts what it returns.
fn each(
    packed: impl Read,
    from: &TaskOutputs<'_>,
    out: &mut Outcome,
    take: &mut dyn FnMut(&Path, u32, Node<'_>) -> Made,
) {
    let file = &from.left.file;
    let read = tree::each(packed, &mut |inner, mode, node| {
        out.note(file, take(inner, mode, node));
        Ok(())
    });
    let failed = |e: io::Error| match e.kind() {
        io::ErrorKind::InvalidInput => from.refused(&file.path, e),
        _ => DeliverError::new(&file.path, e),
    };
    out.note(file, read.map(|_| None).map_err(failed));
}

/// Writes a directory, link or file that has been checked.
fn entry(
    target: &mut Target,
    from: &TaskOutputs<'_>,
    place: &Path,
    mode: u32,
    node: Node<'_>,
) -> Made {
    let (task, path) = (from.left.task, &*text::from_path(place));
    target.expect(task, from.declared, &from.makers.sent, place)?;
    let may = |content, there| from.makers.note(path, (from.manifest, task), content, there);
    match node {
        Node::Directory => target.directory(path, Mode::of(mode)).map(|()| None),
        Node::Link(to) => target.link(path, &to, &may).map(|_| Some(0)),
        Node::File(bytes, len) => {
            target.write_from(path, Mode::of(mode), bytes, &may).map(|_| Some(len))
        }
        Node::Removed => Ok(None),
    }
}

/// Writes the entries of the directory `at` that take the place of these inputs.
fn replace(
    target: &mut Target,
    from: &TaskOutputs<'_>,
    at: &Path,
    inputs: &BTreeSet<PathBuf>,
    out: &mut Outcome,
) {
    let packed = match open(from) {
        Ok(packed) => packed,
        Err(e) => return out.note(&from.left.file, Err(e)),
    };
    // A link needs the other files in their places; else it is enough that they are beside them.
    let has_problems = out.problems.len() > from.problems_before;
    let kind = out.lasting();
    let lacks_files = out.missing() > from.missing_before;
    each(packed, from, out, &mut |inner, mode, node| {
        let place = at.join(inner);
        let spare = || target.spare(&text::from_path(&place), "changed", kind).map(|()| None);
        match &node {
            // An archive may have a path twice.
            _ if !inputs.contains(&place) || !from.declared.has_entry(at, inner, &node) => Ok(None),
            Node::File(..) if lacks_files => spare(),
            Node::Link(_) if has_problems => spare(),
            Node::Link(to) if from.leads_to(&place.with_file_name(to), &place) => {
                Err(only_real_one(&place, to))
            }
            _ => entry(target, from, &place, mode, node),
        }
    });
}

/// Removes what a task has removed, each directory after its content.
pub(super) fn remove(
    target: &mut Target,
    from: &TaskOutputs<'_>,
    all: &BTreeSet<PathBuf>,
    out: &mut Outcome,
) {
    let TaskOutputs { left, to, declared, makers, tools, .. } = from;
    let aliases = LazyCell::new(|| makers.sent.aliases(&tools.store, &to.dir, declared));
    let kept_alias = |file: &PathBuf| -> Result<_, Unreadable> {
        if !from.guards(file) || to.dir.join(file).symlink_metadata().is_err() {
            return Ok(None);
        }
        let aliases = aliases.as_ref().map_err(|e| *e)?;
        let mut aliases = aliases.iter().filter_map(|of_input| of_input.get(file)).flatten();
        Ok(aliases.find(|alias| !all.contains(*alias) && from.leads_to(alias, file)))
    };
    // Before any link on the way is gone.
    let kept = Vec::from_iter(all.iter().map(kept_alias));
    for (place, alias) in all.iter().zip(kept).rev() {
        let path = &*text::from_path(place);
        let gone = if makers.has(path) || !declared.is_from_here(place) {
            Ok(())
        } else if out.problems.len() > from.problems_before {
            target.spare(path, "removed", out.lasting())
        } else if !declared.was_sent(place) && !target.leads_here(path) {
            // Of what is around the files that were sent, a task can remove directories, not links.
            Ok(())
        } else if has_stayed_here(target, from, place) {
            // A task may have got such a file from an earlier step, and such a directory for its outputs.
            let is_honest = from.manifest.spec.steps.len() > 1 || target.leads_here(path);
            let why = "it did not go along, so its removal is refused";
            if is_honest { Ok(()) } else { Err(from.refused(path, why)) }
        } else {
            match alias {
                Ok(None) => target
                    .expect(left.task, declared, &makers.sent, place)
                    .and_then(|()| target.remove(path)),
                Ok(Some(alias)) => Err(only_real_one(place, alias)),
                Err(e) => Err(e.at(place)),
            }
        };
        out.note(&left.file, gone.map(|()| None));
    }
}

/// Returns true if what is at this path was left out of its input directory. Nothing tells whether an earlier step has made a directory,
/// so in a job of several only hidden ones count.
fn has_stayed_here(target: &Target, from: &TaskOutputs<'_>, place: &Path) -> bool {
    let may_be_of_step =
        from.manifest.spec.steps.len() > 1 && from.declared.hidden_directory(place).is_none();
    !from.to.only_adds
        && matches!(from.makers.sent.got(&from.tools.store, from.declared, place), Ok(Got::Nothing))
        && from
            .to
            .dir
            .join(place)
            .symlink_metadata()
            .is_ok_and(|meta| !(meta.is_dir() && may_be_of_step))
        && !target.has_written(&text::from_path(place))
}

/// Returns the error for a file that a task also got by way of a symbolic link, and may have taken for a duplicate.
fn only_real_one(file: &Path, alias: &Path) -> DeliverError {
    let (file, alias) = (file.display(), alias.display());
    DeliverError::Changed(format!(
        "`{file}` stays, though a task removed it: `{alias}` leads to it by a link, where the task had a copy"
    ))
}

impl TaskOutputs<'_> {
    /// Returns true if what is at this path went along from here, and nobody has forced its replacement.
    pub(super) fn guards(&self, path: &Path) -> bool {
        self.to.read_ms != Destination::FORCE && !self.to.only_adds && self.declared.was_sent(path)
    }

    /// Returns true if `alias` leads to `file` now, which is no link itself.
    fn leads_to(&self, alias: &Path, file: &Path) -> bool {
        let [alias, file] = [alias, file].map(|path| self.to.dir.join(path));
        !file.is_symlink()
            && alias.canonicalize().is_ok_and(|real| Some(real) == file.canonicalize().ok())
    }
}
