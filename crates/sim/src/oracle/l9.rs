//! L9: every node finds every job that a living member keeps, even if the node has forgotten the job or
//! never heard of it. Deleted jobs are not found.
//!
//! When a run has settled, a client asks every node for each job and for a list of all. A job may only be
//! missing from an answer if the answer names a keeper as unreachable.

use std::collections::BTreeSet;

use filch_core::Input;
use filch_core::io::Found;
use filch_types::JobId;
use filch_types::jobs::{MAX_LISTED, Wanted};

use crate::clients::Purpose;
use crate::oracle::core_keepers;
use crate::world::World;

/// Jobs that each node is asked for by id: a node runs a limited number of searches at once.
const MAX_ASKED: usize = 48;

impl World {
    /// Asks every node that is up. Skipped with an overlay, where nodes only know their neighbours.
    pub(crate) fn look_for_jobs(&mut self) {
        if self.options.overlay.is_some() {
            return;
        }
        let jobs: Vec<JobId> = self.known.jobs.keys().copied().take(MAX_ASKED).collect();
        let nobody = |job: &JobId| core_keepers(self, *job).is_empty();
        self.kept_by_nobody = self.known.jobs.keys().copied().filter(nobody).collect();
        let up = |h: &usize| {
            let host = &self.hosts[*h];
            host.is_up() && host.paused.is_none()
        };
        for h in (0..self.hosts.len()).filter(up).collect::<Vec<_>>() {
            let list = Wanted::list(None, None, MAX_LISTED as u16);
            let one = |job: &JobId| (Some(*job), Wanted::one(*job));
            for (job, wanted) in jobs.iter().map(one).chain([(None, list)]) {
                let client = self.call(h, Purpose::Find(job));
                self.feed(h, Input::Find { client, wanted });
            }
        }
    }

    /// Returns whether `h` believes that `other` lives.
    fn has_met(&self, h: usize, other: usize) -> bool {
        let peers = self.hosts[h].node.as_ref().map(|n| n.peers()).unwrap_or_default();
        h == other || peers.iter().any(|p| p.id == self.hosts[other].id && p.alive)
    }

    /// Checks the answer to a search for `job`, or for a list if that is `None`.
    pub(crate) fn found(&mut self, h: usize, job: Option<JobId>, found: &Found) {
        let listed: BTreeSet<JobId> = found.jobs.iter().map(|k| k.summary.job).collect();
        let all: Vec<JobId> = self.known.jobs.keys().copied().collect();
        for id in all.into_iter().filter(|id| job.is_none_or(|job| job == *id)) {
            let keepers = core_keepers(self, id);
            let silent = keepers.iter().any(|k| found.away.contains(&self.hosts[*k].id));
            // A replica need not be found while it lacks inputs, or while the node has not met it.
            let kept = keepers.iter().any(|k| self.holds_all(*k, id) && self.has_met(h, *k));
            let hidden = found.next.is_some() || silent || self.deleted_anywhere(id);
            if kept && !hidden && !listed.contains(&id) {
                return self.violate(
                    "L9",
                    format!("n{h} does not find {id:?}, which {keepers:?} keep: {found:?}"),
                );
            }
            // A job that was deleted during the search may be in the answer.
            if keepers.is_empty() && self.kept_by_nobody.contains(&id) && listed.contains(&id) {
                return self
                    .violate("L9", format!("n{h} finds {id:?}, which nobody keeps: {found:?}"));
            }
        }
    }
}
