//! Damage to rows of a ledger: a fact seems to be there, but no read returns it. A read that finds
//! a damaged row drops it and tells the core; a restart replays the remaining rows. Other rows of a
//! ledger are in memory from the start on and are written anew when they change, so they cannot be
//! damaged here.

use filch_core::Input;
use filch_types::{FactBody, FactId, JobId, SignedFact};

use crate::host::Host;
use crate::world::{Do, World};

/// Time until a scrub reads rows that nobody else reads.
const SCRUB_US: u64 = 10_000_000;

/// Drops all damaged rows, because a start reads everything.
pub(crate) fn find_at_start(host: &mut Host) {
    let jobs: Vec<JobId> = host.disk.image.jobs.keys().copied().collect();
    for job in jobs {
        host.disk.image.find_rot(job, |_| true);
    }
}

/// Records that the core has read the remaining rows of a job.
pub(crate) fn told(host: &mut Host, job: JobId, facts: &[(FactId, SignedFact)]) {
    let Some(untold) = host.untold.get_mut(&job) else { return };
    untold.retain(|id| facts.iter().any(|(f, _)| f == id));
}

impl World {
    /// Damages the row of a fact: one of an accepted job that another node has too, or a result batch that
    /// is still in its author's outbox.
    pub(crate) fn rot_row(&mut self, h: usize) -> bool {
        let mut found = Vec::new();
        for (&job, kept) in &self.hosts[h].disk.image.jobs {
            let owner = self.info(job).is_some_and(|i| i.manifest.owner == self.hosts[h].id);
            let promised = self.history.accepted.contains_key(&job);
            for id in kept.facts.keys().filter(|id| !kept.bad.contains(id)) {
                let result_batch = |id| {
                    self.known
                        .facts
                        .get(id)
                        .is_some_and(|i| matches!(i.fact.body, FactBody::ResultBatch(_)))
                };
                let nowhere =
                    |id| !(0..self.hosts.len()).any(|o| o != h && self.hosts[o].ever_had(job, id));
                let owed = kept.outbox.contains(id)
                    && !owner
                    && result_batch(id)
                    && nowhere(id)
                    && !self.is_final(job, id, None);
                if owed
                    || (promised
                        && (0..self.hosts.len()).any(|o| o != h && self.has_result(o, job, id)))
                {
                    found.push((job, *id));
                }
            }
        }
        let Some((job, id)) = self.streams.rows.pick(&found) else { return false };
        self.hosts[h].disk.image.rot(job, &id);
        self.note(|| format!("the row of {id:?} of {job:?} rots at n{h}"));
        self.hosts[h].perished.insert(id);
        let delay = self.streams.rows.between(1_000, SCRUB_US);
        self.later(h, delay, Do::ScrubRows(job));
        true
    }

    /// Reads rows of a job. Returns true if some of them were damaged.
    pub(crate) fn find_rows(
        &mut self,
        h: usize,
        job: JobId,
        read: impl Fn(&FactId) -> bool,
    ) -> bool {
        let host = &mut self.hosts[h];
        let found = host.disk.image.find_rot(job, read);
        let any = !found.is_empty();
        if any {
            host.untold.entry(job).or_default().extend(found);
        }
        any
    }

    pub(crate) fn scrub_rows(&mut self, h: usize, job: JobId) {
        if self.find_rows(h, job, |_| true) {
            self.feed(h, Input::RowsLost(job));
        }
    }
}
