//! Finds out whether a full disk keeps tasks from running.

use filch_core::Node;
use filch_core::view::{JobView, PeerView};
use filch_types::{Load, NodeId};

use super::App;

fn is_full(load: Option<Load>) -> bool {
    load.is_some_and(|load| load.disk_full())
}

/// Returns whether the disk of this node is full.
pub fn here(n: &Node) -> bool {
    n.disk_is_full() || is_full(n.load())
}

/// Returns whether the disk of another node is full.
pub fn there(p: &PeerView) -> bool {
    p.disk_full || is_full(p.load)
}

/// Returns the node whose disk must get room before the job goes on, and the reason: this node, or
/// another one if none with slots has room.
pub async fn disk(app: &App, view: &JobView) -> Option<(NodeId, String)> {
    let c = view.counts;
    let stands = c.running == 0 && c.blocked + c.queued + c.leased > 0;
    let has_slots = app.config.slots > 0;
    let read = move |n: &Node| {
        if here(n) {
            return Some(n.id());
        }
        let mut first = None;
        if stands && !has_slots {
            for p in n.peers().into_iter().filter(|p| p.alive && p.slots > 0) {
                if !there(&p) {
                    return None;
                }
                first.get_or_insert(p.id);
            }
        }
        first
    };
    let node = app.driver.read(read).await.ok()??;
    let place = match node == app.net.id() {
        true => format!("in {}", app.config.data_dir.display()),
        false => "there".to_owned(),
    };
    let why = format!(
        "the disk is full: free some space {place}, or remove finished jobs with `filch prune` on the machines that submitted them; the node goes on by itself"
    );
    Some((node, why))
}
