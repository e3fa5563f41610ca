//! Members that went away without a word. They stay in the list of nodes, so that an alert can name
//! them, also when this node starts again: until they return, until another node takes their name,
//! until somebody says that they are gone for good, or for [`KEPT`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use filch_core::view::PeerView;
use filch_net::{Members, Rights};
use filch_types::{Load, MachineId, NodeId, StoreId, codec};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::driver::DriverError;
use crate::process::elapsed::Passed;
use crate::store::ledger_thread::Disk;
use crate::tools::Tools;

/// Key of the note in the ledger.
pub const KEY: &str = "missing";
/// Time that a missing node stays in the list.
const KEPT: Duration = Duration::from_secs(7 * 86_400);
/// Maximum number of missing nodes that are noted.
const MOST: usize = 256;
/// Maximum size of the note in bytes.
const NOTE: usize = 1024 * 1024;
/// Time between two looks for nodes that went away.
const EVERY: Duration = Duration::from_secs(2);

/// A node as it was when it went away.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Gone {
    name: String,
    store: StoreId,
    machine: MachineId,
    slots: u16,
    load: Option<Load>,
    /// Time at which it went away ([`Passed`]).
    since_ms: u64,
    /// Other nodes that had the same name then. They do not replace this one.
    namesakes: Vec<NodeId>,
    /// Somebody said that the node does not come back.
    forgotten: bool,
}

impl Gone {
    fn new(peer: &PeerView, all: &[PeerView], now_ms: u64) -> Self {
        Self {
            name: peer.name.clone(),
            store: peer.store,
            machine: peer.machine,
            slots: peer.slots,
            load: peer.load,
            since_ms: now_ms,
            namesakes: named(all, &peer.name).take(MOST).collect(),
            forgotten: false,
        }
    }
    /// Returns whether the node still belongs into the list.
    fn is_missed(&self, all: &[PeerView], now_ms: u64) -> bool {
        let age = Duration::from_millis(now_ms.saturating_sub(self.since_ms));
        let replaced = named(all, &self.name).any(|id| !self.namesakes.contains(&id));
        !self.forgotten && age < KEPT && !replaced
    }
    fn view(&self, id: NodeId) -> PeerView {
        PeerView {
            id,
            name: self.name.clone(),
            store: self.store,
            machine: self.machine,
            slots: self.slots,
            has: Default::default(),
            alive: false,
            draining: false,
            queued: 0,
            idle: 0,
            load: self.load,
            disk_full: false,
            rtt_us: 0,
        }
    }
}

/// Returns the living nodes with this name.
fn named<'a>(all: &'a [PeerView], name: &'a str) -> impl Iterator<Item = NodeId> + 'a {
    all.iter().filter(move |p| p.alive && p.name == name).map(|p| p.id)
}

/// The missing members, as the module describes.
pub struct Missing {
    disk: Disk,
    passed: Passed,
    gone: Mutex<BTreeMap<NodeId, Gone>>,
}

impl Missing {
    /// Reads the note. One that cannot be read counts as empty.
    pub fn new(disk: Disk, passed: Passed, note: Option<Vec<u8>>) -> Self {
        let gone = note.and_then(|n| codec::decode(&n, NOTE).ok()).unwrap_or_default();
        Self { disk, passed, gone: Mutex::new(gone) }
    }

    fn write(&self, gone: &BTreeMap<NodeId, Gone>) {
        if let Ok(value) = codec::encode(gone, NOTE) {
            self.disk.note(KEY, Some(value));
        }
    }

    /// Returns the members that `peers` lists, without those that are not missed any more, and with
    /// those that went away before this node started. Nobody misses a node that was removed.
    pub fn complete(&self, peers: Vec<PeerView>, members: &Members) -> Vec<PeerView> {
        let mut gone = self.gone.lock();
        let (mut list, changed) = complete(&mut gone, peers, self.passed.now_ms());
        if changed {
            self.write(&gone);
        }
        list.retain(|p| p.alive || members.rights(p.id) != Some(Rights::NONE));
        list
    }

    /// Returns when a missing node was last there ([`Passed`]).
    pub fn since(&self, id: &NodeId) -> Option<u64> {
        self.gone.lock().get(id).map(|gone| gone.since_ms)
    }

    /// Removes the missing nodes with this name, or whose id begins with it, from the list. Returns
    /// their number.
    pub fn forget(&self, name: &str) -> u64 {
        let mut gone = self.gone.lock();
        let by_id = name.len() >= filch_api::routes::MIN_PREFIX;
        let meant = |id: &NodeId, g: &Gone| {
            !g.forgotten && (g.name == name || (by_id && id.to_string().starts_with(name)))
        };
        let mut count = 0;
        for (_, node) in gone.iter_mut().filter(|(id, g)| meant(id, g)) {
            (node.forgotten, count) = (true, count + 1);
        }
        if count > 0 {
            self.write(&gone);
        }
        count
    }

    /// Notes who goes away, until this node ends.
    pub async fn watch(self: Arc<Self>, tools: Arc<Tools>) {
        while tokio::time::timeout(EVERY, tools.ending.cancelled()).await.is_err() {
            let Ok(_) = self.members(&tools).await else { return };
        }
    }

    /// Returns all members except this node, with the missing ones.
    pub async fn members(&self, tools: &Tools) -> Result<Vec<PeerView>, DriverError> {
        let peers = tools.driver.read(filch_core::Node::peers).await?;
        Ok(self.complete(peers, tools.net.members()))
    }
}

/// Does the work of [`Missing::complete`]. Returns also whether the note has changed.
fn complete(
    gone: &mut BTreeMap<NodeId, Gone>,
    mut peers: Vec<PeerView>,
    now_ms: u64,
) -> (Vec<PeerView>, bool) {
    let before = gone.len();
    // A node that says goodbye, or is back, is not missing.
    peers.iter().filter(|p| p.alive || p.draining).for_each(|p| drop(gone.remove(&p.id)));
    let known: BTreeSet<NodeId> = peers.iter().map(|p| p.id).collect();
    gone.retain(|id, g| known.contains(id) || g.is_missed(&peers, now_ms));
    let mut changed = gone.len() != before;
    for peer in peers.iter().filter(|p| !p.alive && !p.draining) {
        if gone.len() < MOST && !gone.contains_key(&peer.id) {
            gone.insert(peer.id, Gone::new(peer, &peers, now_ms));
            changed = true;
        }
    }
    let missed: BTreeSet<NodeId> =
        gone.iter().filter(|(_, g)| g.is_missed(&peers, now_ms)).map(|(id, _)| *id).collect();
    peers.retain(|p| !gone.contains_key(&p.id) || missed.contains(&p.id));
    let earlier = missed.iter().filter(|id| !known.contains(id));
    peers.extend(earlier.filter_map(|id| Some(gone.get(id)?.view(*id))));
    (peers, changed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(id: u8, name: &str, alive: bool) -> PeerView {
        let gone = Gone {
            name: name.into(),
            store: Default::default(),
            machine: Default::default(),
            slots: 1,
            load: None,
            since_ms: 0,
            namesakes: vec![],
            forgotten: false,
        };
        PeerView { alive, ..gone.view(NodeId([id; 32])) }
    }
    fn names(gone: &mut BTreeMap<NodeId, Gone>, peers: Vec<PeerView>, now_ms: u64) -> Vec<String> {
        complete(gone, peers, now_ms).0.into_iter().map(|p| p.name).collect()
    }

    #[test]
    fn who_went_away_stays_until_it_returns_or_is_replaced() {
        let gone = &mut BTreeMap::new();
        let (a, b) = (|alive| peer(1, "a", alive), |alive| peer(2, "b", alive));
        assert_eq!(names(gone, vec![a(true), b(false)], 0), ["a", "b"]);
        // This node has started again, and has only met `a` so far.
        assert_eq!(names(gone, vec![a(true)], 1), ["a", "b"]);
        assert_eq!(names(gone, vec![a(true), peer(3, "b", true)], 2), ["a", "b"], "replaced");
        assert!(gone.is_empty());

        assert_eq!(names(gone, vec![b(false)], 0), ["b"]);
        assert_eq!(names(gone, vec![b(true)], 1), ["b"]);
        assert_eq!(names(gone, vec![], 2).len(), 0, "it was there at last");

        assert_eq!(names(gone, vec![b(false)], 0), ["b"]);
        let late = KEPT.as_millis() as u64;
        assert_eq!(names(gone, vec![b(false)], late).len(), 0);
        assert_eq!(names(gone, vec![b(false)], late + 1).len(), 0, "it does not come back as new");
    }

    #[test]
    fn a_namesake_that_was_there_replaces_nobody() {
        let gone = &mut BTreeMap::new();
        let both = || vec![peer(1, "pi", true), peer(2, "pi", false)];
        assert_eq!(names(gone, both(), 0).len(), 2);
        assert_eq!(names(gone, both(), 1).len(), 2);
    }
}
