//! Finds hidden places that a result has in an input directory, although they did not go along. Only the directory's archive tells that.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};

use filch_types::BlobId;

use super::{Declared, has_hidden_name};
use crate::host::Host;
use crate::tree::{self, Node};

/// Hidden places that files of a result need: by the archive that must have them, the path there and the one in the task's directory.
#[derive(Default)]
pub(super) struct HiddenPlaces(BTreeMap<BlobId, BTreeMap<PathBuf, PathBuf>>);

impl HiddenPlaces {
    /// Notes the last hidden directory on the way to a file, or the file if it is hidden at the top.
    pub(super) fn add(&mut self, declared: &Declared, file: &Path) {
        let file = declared.of_failure(file).unwrap_or(file);
        let is_top = |dir: &Path| dir == Path::new("") || dir == declared.here;
        let mut above = file.ancestors().skip(usize::from(!file.parent().is_some_and(is_top)));
        let Some(place) = above.find(|p| has_hidden_name(p)) else { return };
        let mut named = declared.changes.iter().flatten().chain(&declared.prepared);
        if declared.names(file) || named.any(|p| p.starts_with(place)) {
            return;
        }
        if let Some((archive, inner)) = declared.archive(place) {
            self.0.entry(archive).or_default().insert(inner.to_owned(), place.to_owned());
        }
    }

    /// Returns a place that its archive lacks. A node without that archive is no replica, and leaves the decision to those.
    pub(super) fn new_one(self, host: &dyn Host) -> Option<PathBuf> {
        self.0.into_iter().find_map(|(archive, places)| {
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
