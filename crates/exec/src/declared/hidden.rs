//! Finds hidden places that a result has, although they did not go along. In an input directory, only its archive tells that.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};

use filch_types::BlobId;

use super::{Declared, has_hidden_name};
use crate::host::Host;
use crate::tree::{self, Node};

/// Hidden places that a result needs.
#[derive(Default)]
pub(super) struct HiddenPlaces {
    /// By the archive that must have them, what that must have and the path in the task's directory.
    archived: BTreeMap<BlobId, BTreeMap<(Need, PathBuf), PathBuf>>,
    /// The first one that is in no input directory.
    outside: Option<PathBuf>,
}

/// What an archive must have at a path.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Need {
    Anything,
    /// A file will not do: the `.git` of a submodule is one, and must not become a directory with hooks.
    Directory,
}

impl HiddenPlaces {
    /// Notes the last hidden directory on the way to a file, or the file if it is hidden at the top.
    pub(super) fn add_file(&mut self, declared: &Declared, file: &Path) {
        let (file, need) = Self::origin(declared, file);
        let is_top = |dir: &Path| dir == Path::new("") || dir == declared.here;
        match file.parent().filter(|dir| !is_top(dir)) {
            Some(dir) => self.add(declared, file, dir, need),
            None => self.add(declared, file, file, Need::Anything),
        }
    }

    /// Notes a directory if it is hidden, or else the last hidden one on the way to it.
    pub(super) fn add_directory(&mut self, declared: &Declared, dir: &Path) {
        let (dir, need) = Self::origin(declared, dir);
        self.add(declared, dir, dir, need);
    }

    /// Returns the path that an entry had in the task's directory, and what its directories need. Those of a failed task replace nothing.
    fn origin<'p>(declared: &Declared, path: &'p Path) -> (&'p Path, Need) {
        declared.of_failure(path).map_or((path, Need::Directory), |inner| (inner, Need::Anything))
    }

    /// Notes the last hidden part of `way`, which leads to `entry`.
    fn add(&mut self, declared: &Declared, entry: &Path, way: &Path, need: Need) {
        let Some(place) = way.ancestors().find(|p| has_hidden_name(p)) else { return };
        let mut named = declared.changes.iter().flatten().chain(&declared.prepared);
        let was_file = need == Need::Directory && declared.contents.contains_key(place);
        if declared.names(entry) || !was_file && named.any(|p| p.starts_with(place)) {
            return;
        }
        if let Some((archive, inner)) = declared.archive(place) {
            self.archived
                .entry(archive)
                .or_default()
                .insert((need, inner.to_owned()), place.to_owned());
        } else if !declared.here.starts_with(place) {
            self.outside.get_or_insert_with(|| place.to_owned());
        }
    }

    /// Returns a place about which only an archive can tell.
    pub(super) fn in_archive(self) -> Option<PathBuf> {
        self.archived.into_values().flat_map(BTreeMap::into_values).next()
    }

    /// Returns a place that did not go along. A node that cannot read the archive leaves the decision to the one that writes the files.
    pub(super) fn new_one(self, host: &dyn Host) -> Option<PathBuf> {
        if self.outside.is_some() {
            return self.outside;
        }
        self.archived.into_iter().find_map(|(archive, mut left)| {
            let mut take = |path: &Path, _, node: Node<'_>| {
                let is_directory = matches!(node, Node::Directory);
                for place in path.ancestors().filter(|place| has_hidden_name(place)) {
                    left.remove(&(Need::Anything, place.to_owned()));
                    if is_directory || place != path {
                        left.remove(&(Need::Directory, place.to_owned()));
                    }
                }
                Ok(())
            };
            match host.path(archive).ok()? {
                Some(path) => tree::skim(File::open(path).ok()?, &mut take).ok()?,
                None => tree::each(host.open(archive).ok()?, &mut take).ok()?,
            }
            left.into_values().next()
        })
    }
}
