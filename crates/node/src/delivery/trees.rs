//! Unpacks directories that tasks made into the submitter's directory. Several tasks may add files
//! to one directory, but not the same file with different contents.

use std::io::{self, Cursor, Read};

use filch_exec::tree::{self, Node};
use filch_types::{Content, Mode, paths, text};

use super::collect::Left;
use super::target::{DeliverError, Target, Written, unreadable};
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
    out.changed += u64::from(matches!(made, Err(DeliverError::Changed(_))));
    out.problems.extend(made.err().map(|e| problem(e.to_string())));
    let read = tree::each(packed, &mut |inner, mode, node| {
        let place = at.join(inner);
        let path = &*text::from_path(&place);
        target.expect(*task, declared, &makers.sent, &place);
        let may = |content, there| makers.note(path, maker, content, there);
        let mut size = 0;
        let named = from.check_name(target, path);
        let made = match node {
            _ if !declared.has_entry(&at, inner, &node) => Err(from.undeclared(path)),
            Node::Directory if named.is_err() && target.leads_here(path) => Ok(None),
            _ if named.is_err() => named.map(|()| None),
            Node::Directory => target.directory(path, Mode::of(mode)).map(|()| None),
            Node::Link(to) => target.link(path, &to, &may).map(Some),
            // What a task made of a file that it removed may be among what could not be written.
            Node::Removed if makers.has(path) || declared.is_from_elsewhere(&place) => Ok(None),
            Node::Removed if out.problems.len() > from.problems_before => {
                target.spare(path).map(|()| None)
            }
            // Of what is around the files that were sent, a task can remove directories, not links.
            Node::Removed if !declared.was_sent(&place) && !target.leads_here(path) => Ok(None),
            Node::Removed => target.remove(path).map(|()| None),
            Node::File(bytes, len) => {
                size = len;
                target.write_from(path, Mode::of(mode), bytes, &may).map(Some)
            }
        };
        match made {
            Ok(Some(Written::New | Written::Same)) => {
                out.files += 1;
                out.bytes = out.bytes.saturating_add(size);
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
    let failed = |e: io::Error| match e.kind() {
        io::ErrorKind::InvalidInput => from.refused(&file.path, e),
        _ => DeliverError::new(&file.path, e),
    };
    out.problems.extend(read.err().map(|e| problem(failed(e).to_string())));
}
