//! Finds hidden places that a result has, although they did not go along. In an input directory, only its archive tells that.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};

use filch_types::BlobId;

use super::{Declared, has_hidden_name};
use crate::host::Host;
use crate::tree::{self, Node};

/// Hidden places that a result needs.
#[derive(Default)]
pub(super) struct HiddenPlaces {
    /// By the archive that must have them, the path there and the one in the task's directory.
    archived: BTreeMap<BlobId, BTreeMap<PathBuf, PathBuf>>,
    /// The first one that is in no input directory.
    outside: Option<PathBuf>,
}

impl HiddenPlaces {
    /// Notes the last hidden directory on the way to a file, or the file if it is hidden at the top.
    pub(super) fn add_file(&mut self, declared: &Declared, file: &Path) {
        let file = declared.of_failure(file).unwrap_or(file);
        let is_top = |dir: &Path| dir == Path::new("") || dir == declared.here;
        self.add(declared, file, file.parent().filter(|dir| !is_top(dir)).unwrap_or(file));
    }

    /// Notes a directory if it is hidden, or else the last hidden one on the way to it.
    pub(super) fn add_directory(&mut self, declared: &Declared, dir: &Path) {
        let dir = declared.of_failure(dir).unwrap_or(dir);
        self.add(declared, dir, dir);
    }

    /// Notes the last hidden part of `way`, which leads to `entry`.
    fn add(&mut self, declared: &Declared, entry: &Path, way: &Path) {
        let Some(place) = way.ancestors().find(|p| has_hidden_name(p)) else { return };
        let mut named = declared.changes.iter().flatten().chain(&declared.prepared);
        if declared.names(entry) || named.any(|p| p.starts_with(place)) {
            return;
        }
        if let Some((archive, inner)) = declared.archive(place) {
            self.archived.entry(archive).or_default().insert(inner.to_owned(), place.to_owned());
        } else if !declared.here.starts_with(place) {
            self.outside.get_or_insert_with(|| place.to_owned());
        }
    }

    /// Returns a place that did not go along. A node without its archive is no replica, and leaves the decision to those.
    pub(super) fn new_one(self, host: &dyn Host) -> Option<PathBuf> {
        if self.outside.is_some() {
            return self.outside;
        }
        self.archived.into_iter().find_map(|(archive, places)| {
            let mut left: BTreeSet<&Path> = places.keys().map(PathBuf::as_path).collect();
            let mut take = |path: &Path, _, _: Node<'_>| {
                path.ancestors().for_each(|above| _ = left.remove(above));
                Ok(())
            };
            match host.path(archive).ok()? {
                Some(path) => tree::skim(File::open(path).ok()?, &mut take).ok()?,
                None => tree::each(host.open(archive).ok()?, &mut take).ok()?,
            }
            places.get(*left.first()?).cloned()
        })
    }
}
