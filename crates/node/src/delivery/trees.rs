//! Unpacks directories that tasks made into the submitter's directory. Several tasks may add files
//! to one directory, but not the same file with different contents.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::io::{self, Cursor, Read};
use std::path::{Path, PathBuf};

use filch_exec::tree::{self, Node};
use filch_types::{Content, Mode, paths, text};

use super::Destination;
use super::collect::Left;
use super::target::{DeliverError, Target, unreadable};
use super::write::{Outcome, TaskOutputs};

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
    let dir = if dir == "." { "" } else { &dir };
    let at = text::to_path(dir);
    let made = match declared.has(&at) {
        _ if dir.is_empty() => Ok(()),
        true if from.to.distrusts(dir) && target.leads_here(dir) => Ok(()),
        true => from.check_name(target, dir).and_then(|()| target.directory(dir, file.mode)),
        false => Err(from.undeclared(&file.path)),
    };
    out.note(file, made.map(|()| None));
    let (mut removed, may_go) = (BTreeSet::new(), may_go(from));
    let read = tree::each(packed, &mut |inner, mode, node| {
        let place = at.join(inner);
        let path = &*text::from_path(&place);
        target.expect(*task, declared, &makers.sent, &place);
        let may = |content, there| makers.note(path, maker, content, there);
        let named = from.check_name(target, path);
        let made = match node {
            _ if !declared.has_entry(&at, inner, &node) => Err(from.undeclared(path)),
            Node::Directory if named.is_err() && target.leads_here(path) => Ok(None),
            _ if named.is_err() => named.map(|()| None),
            Node::Directory => target.directory(path, Mode::of(mode)).map(|()| None),
            Node::Link(to) => may_go(&place, &BTreeSet::new())
                .and_then(|()| target.link(path, &to, &may))
                .map(|_| Some(0)),
            Node::Removed => {
                removed.insert(place.clone());
                Ok(None)
            }
            Node::File(bytes, len) => {
                target.write_from(path, Mode::of(mode), bytes, &may).map(|_| Some(len))
            }
        };
        out.note(file, made);
        Ok(())
    });
    let failed = |e: io::Error| match e.kind() {
        io::ErrorKind::InvalidInput => from.refused(&file.path, e),
        _ => DeliverError::new(&file.path, e),
    };
    out.problems.extend(read.err().map(|e| problem(failed(e).to_string())));
    remove(target, from, &removed, out);
}

/// Removes what a task has removed, each directory after its content.
fn remove(target: &mut Target, from: &TaskOutputs<'_>, all: &BTreeSet<PathBuf>, out: &mut Outcome) {
    let TaskOutputs { left, declared, makers, .. } = from;
    let may_go = may_go(from);
    for place in all.iter().rev() {
        let path = &*text::from_path(place);
        target.expect(left.task, declared, &makers.sent, place);
        let gone = if makers.has(path) || declared.is_from_elsewhere(place) {
            Ok(())
        } else if out.problems.len() > from.problems_before {
            // What a task made of a file that it removed may be among what could not be written.
            target.spare(path)
        } else if !declared.was_sent(place) && !target.leads_here(path) {
            // Of what is around the files that were sent, a task can remove directories, not links.
            Ok(())
        } else {
            may_go(place, all).and_then(|()| target.remove(path))
        };
        out.note(&left.file, gone.map(|()| None));
    }
}

/// Returns a check that fails for a file which the task also got by way of a symbolic link, unless that is among what it has removed.
/// It saw two files, and may have taken the only real one for a duplicate.
fn may_go(
    from: &TaskOutputs<'_>,
) -> impl Fn(&Path, &BTreeSet<PathBuf>) -> Result<(), DeliverError> {
    let TaskOutputs { to, declared, makers, tools, .. } = from;
    let aliases = LazyCell::new(|| makers.sent.aliases(&tools.store, &to.dir, declared));
    move |file, removed| {
        if to.read_ms == Destination::FORCE || to.only_adds || !declared.was_sent(file) {
            return Ok(());
        }
        let mut aliases = aliases.iter().filter_map(|of_input| of_input.get(file)).flatten();
        let Some(alias) = aliases.find(|alias| !removed.contains(*alias)) else { return Ok(()) };
        let (file, alias) = (file.display(), alias.display());
        Err(DeliverError::Changed(format!(
            "`{file}` stays, though a task removed it: `{alias}` leads to it by a link, where the task had a copy"
        )))
    }
}
