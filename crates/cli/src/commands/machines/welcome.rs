//! What a machine that joins or leaves and a member tell each other.

use std::path::{Path, PathBuf};

use filch_api::{AdmitAnswer, NodeInfo};
use filch_node::{ClusterKey, Successor};
use filch_types::NodeId;
use serde::{Deserialize, Serialize};

use crate::render::words;

/// Longest welcome in bytes.
pub(super) const LONGEST: u64 = 8 * 1024 * 1024;

/// What a machine gets that joins a cluster.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Welcome {
    /// Key of the cluster.
    pub(super) key: String,
    /// Addresses of members.
    pub(super) bootstrap: Vec<String>,
    /// Who belongs to it, the new machine included.
    pub(super) admitted: Option<AdmitAnswer>,
    /// The node that it has to become, because its present one was removed or is of another cluster.
    #[serde(default)]
    pub(super) successor: Option<Successor>,
    /// Why it may not join. All else is empty then.
    #[serde(default)]
    pub(super) refused: Option<String>,
}

/// A node that may not run yet.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Guest {
    pub(super) id: NodeId,
    pub(super) name: String,
    /// The node that it would become if this one was removed, or comes from another cluster.
    #[serde(default)]
    pub(super) successor: Option<Successor>,
    /// Where it has been.
    #[serde(default)]
    pub(super) past: Past,
}

/// The clusters that a machine has been in.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Past {
    /// As [`filch_node::clusters_of`] returns them.
    pub(super) clusters: Vec<(String, Vec<NodeId>)>,
    /// True if it has the key of the one that it joins.
    pub(super) has_key: bool,
}

impl Past {
    /// Returns true if the machine has jobs, data and deletes of another cluster than that with this key.
    pub(super) fn is_elsewhere(&self, key: &str) -> bool {
        !self.has_key && self.clusters.iter().any(|(name, _)| !is_of(name, key))
    }
    /// Returns through whom it has come into the cluster with this key before.
    pub(super) fn hosts(&self, key: &str) -> Vec<NodeId> {
        let own = self.clusters.iter().find(|(name, _)| is_of(name, key));
        own.map(|(_, hosts)| hosts.clone()).unwrap_or_default()
    }
}

fn is_of(members_file: &str, key: &str) -> bool {
    let own = ClusterKey::parse(key).map(|key| filch_node::members_file("".as_ref(), &key));
    own.as_deref() == Some(members_file.as_ref())
}

/// A node that is to be removed.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Leaving {
    pub(super) id: NodeId,
    pub(super) name: String,
    /// Fingerprint of its key, if it has one. Earlier programs do not tell.
    #[serde(default)]
    pub(super) cluster: Option<String>,
}

/// A node that others reach.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Settled {
    pub(super) node: NodeInfo,
    /// True if nobody could reach it before.
    pub(super) opened: bool,
    /// True if it starts with the machine.
    pub(super) lasts: bool,
    /// True if all that members run is root there.
    pub(super) root: bool,
    /// Directory with the data of the node whose place it has taken.
    #[serde(default)]
    pub(super) aside: Option<PathBuf>,
}

/// Returns what a person is told of a machine that has become another node.
pub(super) fn came_back(aside: &Path) -> String {
    let aside = words::tame(&aside.display().to_string(), 300);
    format!(
        "it was out of the cluster or in another one, so it is a new node and starts empty; its old data are in {aside}"
    )
}
