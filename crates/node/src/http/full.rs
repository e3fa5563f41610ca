//! Finds out whether a full disk keeps tasks from running.

use filch_core::Node;
use filch_core::view::{JobView, PeerView};
use filch_types::{Load, NodeId};

use super::App;
use crate::process::rlimits;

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

/// Returns whether another node cannot store the inputs of a job.
pub fn for_job(p: &PeerView, view: &JobView) -> bool {
    let bytes = view.manifest.as_ref().map_or(0, |m| m.spec.closure_bytes);
    Load::lacks_room(p.load.as_ref(), p.disk_full, bytes)
        || view.unable.iter().any(|(node, _)| *node == p.id)
}

/// Returns the node whose disk must get room before the job goes on, and the reason: this node, or
/// another one if none that may run its tasks has room.
pub async fn disk(app: &App, view: &JobView) -> Option<(NodeId, String)> {
    let c = view.counts;
    let stands = c.running == 0 && c.blocked + c.queued + c.leased > 0;
    let (has_slots, job, seen) = (app.config.slots > 0, view.job, view.clone());
    let read = move |n: &Node| {
        if n.lacks_room_for(job) || is_full(n.load()) {
            return Some((n.id(), n.load()));
        }
        let fitting = stands.then(|| n.waits(job).unwrap_or_default())?.fitting;
        let may = |id: NodeId| fitting.is_empty() || fitting.contains(&id);
        let mut able = n.peers();
        able.retain(|p| p.alive && p.slots > 0 && may(p.id));
        let spec = seen.manifest.as_ref().map(|m| &m.spec);
        let each = spec.map_or(0, |spec| spec.closure_bytes / u64::from(spec.total().max(1)));
        let too_small = |load: Load| load.disk > 0 && load.disk_free < each;
        let helps = |load: Load| spec.is_some_and(|spec| spec.fits_task_by_task(load.disk_free));
        let lacks = |p: &PeerView| {
            (for_job(p, &seen) && (there(p) || !p.load.is_some_and(helps)))
                || p.load.is_some_and(too_small)
        };
        let nowhere = !(has_slots && may(n.id())) && able.iter().all(lacks);
        able.first().map(|p| (p.id, p.load)).filter(|_| nowhere)
    };
    let (node, load) = app.driver.read(read).await.ok()??;
    let bytes = view.manifest.as_ref().map_or(0, |m| m.spec.closure_bytes);
    let has_room = load.is_none_or(|l| l.disk == 0 || !Load::lacks_room(Some(&l), true, bytes));
    if let Some((_, why)) = view.unable.iter().find(|(n, _)| has_room && *n == node) {
        return Some((node, format!("{why}; the job goes on when that is mended")));
    }
    let place = match node == app.net.id() {
        true => format!("in {}", app.config.data_dir.display()),
        false => "there".to_owned(),
    };
    let mut why = match rlimits::longest_file().filter(|_| node == app.net.id()) {
        Some(most) => format!(
            "a file has more than {most} (ulimit -f), or the disk is full: start the node without that limit, or free some space {place}"
        ),
        None if has_room && node == app.net.id() => format!(
            "the disk is full for what the job needs, or cannot be written: free some space {place}, as `filch prune` does, or ask `filch doctor`; the node goes on by itself"
        ),
        None => format!(
            "the disk is full: free some space {place}, or remove finished jobs with `filch prune` on the machines that submitted them; the node goes on by itself"
        ),
    };
    if node == app.net.id() && view.replicas.len() > 1 {
        let job = view.job.short();
        why += &format!(
            ". If the results are too large for it, `filch fetch {job}` on another node gets the files, `filch logs {job}` the output"
        );
    }
    Some((node, why))
}
