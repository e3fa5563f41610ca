//! Damage to blobs on disk, which stays unnoticed until the blobs are read.

use filch_core::Input;
use filch_types::{BlobId, BlobRef, FactBody, FactId, JobId};

use crate::blob_store::{BlobStore, Print, Read};
use crate::world::{Do, World};

impl World {
    /// Damages a blob of a node: an input of a job, or one that a result names.
    pub(crate) fn rot(&mut self, h: usize) -> bool {
        if self.streams.churn.chance(500_000) && self.rot_result(h) {
            return true;
        }
        self.rot_input(h)
    }

    /// Damages an input blob of a job that another node holds too.
    fn rot_input(&mut self, h: usize) -> bool {
        let other = |w: &World, job| {
            (0..w.hosts.len()).any(|o| {
                o != h
                    && !w.hosts[o].frozen
                    && w.holds_all(o, job)
                    && !w.hosts[o].rotten.contains(&job)
            })
        };
        let jobs: Vec<JobId> =
            self.hosts[h].disk.image.jobs.keys().copied().filter(|j| other(self, *j)).collect();
        let Some(job) = self.streams.churn.pick(&jobs) else { return false };
        let blobs: Vec<_> =
            self.info(job).map(|i| i.closure.iter().map(|b| b.id).collect()).unwrap_or_default();
        let Some(blob) = self.streams.churn.pick(&blobs) else { return false };
        if !self.hosts[h].blob_store.durable(blob) || !self.hosts[h].blob_store.rot(blob) {
            return false;
        }
        self.note(|| format!("blob {blob:?} of {job:?} rots at n{h}"));
        // Including jobs whose record is still on its way to the disk.
        let needs =
            |j: &JobId| self.info(*j).is_some_and(|i| i.closure.iter().any(|b| b.id == blob));
        let here =
            |j: &JobId| self.hosts[h].disk.image.jobs.contains_key(j) || self.rot_alone(h, *j);
        let jobs: Vec<JobId> =
            self.known.jobs.keys().copied().filter(|j| needs(j) && here(j)).collect();
        for job in jobs {
            self.hosts[h].rotten.insert(job);
            let delay = self.streams.churn.between(1_000, 10_000_000);
            self.later(h, delay, Do::Scrub(job));
        }
        true
    }

    /// Damages a blob that a fact on this disk names. Either another node has it too, or its result batch
    /// is still in the outbox of its author, so that nothing was promised yet.
    fn rot_result(&mut self, h: usize) -> bool {
        let mut found = Vec::new();
        for (&job, kept) in &self.hosts[h].disk.image.jobs {
            for id in kept.facts.keys() {
                let Some(info) = self.known.facts.get(id) else { continue };
                let elsewhere =
                    || (0..self.hosts.len()).any(|o| o != h && self.has_result(o, job, id));
                // An owner may make a result final that exists only here, before it notices the
                // damage.
                let owner = self.info(job).is_some_and(|i| i.manifest.owner == self.hosts[h].id);
                if !info.closure.is_empty() && ((kept.outbox.contains(id) && !owner) || elsewhere())
                {
                    found.extend(info.closure.iter().map(|b| (job, *id, *b)));
                }
            }
        }
        let Some((job, fact, blob)) = self.streams.churn.pick(&found) else { return false };
        let shared = self.known.facts.iter().any(|(f, i)| *f != fact && i.closure.contains(&blob));
        let input = self.known.jobs.values().any(|i| i.closure.iter().any(|b| b.id == blob));
        if shared
            || input
            || !self.hosts[h].blob_store.durable(blob)
            || !self.hosts[h].blob_store.rot(blob)
        {
            return false;
        }
        self.note(|| format!("blob {blob:?} of {fact:?} of {job:?} rots at n{h}"));
        self.hosts[h].decayed.insert(fact);
        let delay = self.streams.churn.between(1_000, 10_000_000);
        self.later(h, delay, Do::Scrub(job));
        true
    }

    /// Records that a fact on this disk names damaged blobs, which nobody has noticed yet.
    pub(crate) fn decays(&mut self, h: usize, job: JobId, fact: &FactId) {
        let Some(info) = self.known.facts.get(fact).cloned() else { return };
        if info.closure.iter().any(|b| self.hosts[h].blob_store.rotted(*b)) {
            // The fact may be in the list already, from an earlier process.
            self.hosts[h].decayed.insert(*fact);
            let delay = self.streams.rows.between(1_000, 10_000_000);
            self.later(h, delay, Do::Scrub(job));
        }
    }

    /// Returns whether a node keeps a job with this fact and all its blobs, and has not left.
    /// Helpers forget both, so they do not count.
    pub(crate) fn has_result(&self, h: usize, job: JobId, fact: &FactId) -> bool {
        let host = &self.hosts[h];
        let blobs = self.known.facts.get(fact).map(|i| &i.closure);
        let keeps = host.disk.image.jobs.get(&job).is_some_and(|k| k.held);
        keeps
            && !host.frozen
            && host.disk.image.has_sound_fact(job, fact)
            && blobs.is_some_and(|b| b.iter().all(|b| host.blob_store.durable(*b)))
    }

    /// Adds nodes to the core so that for every fact with damaged blobs one of them has intact
    /// ones.
    pub(crate) fn keep_sound_copies(&self, core: &mut std::collections::BTreeSet<usize>) {
        let before = core.len();
        for h in core.clone() {
            let here = &self.hosts[h];
            for fact in here.decayed.iter().chain(&here.perished) {
                let Some(job) = self.known.facts.get(fact).map(|i| i.fact.job) else { continue };
                let sound = |o: &usize| self.has_result(*o, job, fact);
                let needed = here.perished.contains(fact) || here.disk.image.has_fact(job, fact);
                if needed && !core.iter().any(sound) {
                    core.extend((0..self.hosts.len()).find(sound));
                }
            }
        }
        if core.len() > before {
            self.keep_sound_copies(core);
        }
    }

    /// Returns whether a pin makes a result in this result batch final. Looks at the disk of node `at`, or
    /// at all disks.
    pub(crate) fn is_final(&self, job: JobId, fact: &FactId, at: Option<usize>) -> bool {
        let pins = |id: &FactId| match self.known.facts.get(id).map(|i| &i.fact.body) {
            Some(FactBody::Pin(runs)) => runs.iter().any(|r| r.result_batch == *fact),
            _ => false,
        };
        let hosts = self.hosts.iter().enumerate().filter(|(h, _)| at.is_none_or(|at| at == *h));
        hosts.filter_map(|(_, h)| h.disk.image.jobs.get(&job)).any(|k| k.facts.keys().any(pins))
    }

    /// Checks the blobs of a job and reports damaged ones to the core.
    pub(crate) fn scrub(&mut self, h: usize, job: JobId) {
        let blobs = self.info(job).map(|i| i.closure.clone()).unwrap_or_default();
        for BlobRef { id: blob, .. } in blobs {
            if self.hosts[h].blob_store.read(blob) == Read::Damaged {
                self.hosts[h].rotten.insert(job);
            }
        }
        self.scrub_results(h, job);
        // The job stays in the list until the blobs are back, because a paused node learns of the
        // damage later.
        if self.hosts[h].rotten.contains(&job) && !self.closure_durable(h, job) {
            self.feed(h, Input::ClosureLost(job));
        }
    }

    /// Checks the blobs that results of a job name.
    fn scrub_results(&mut self, h: usize, job: JobId) {
        let decayed: Vec<_> = self.hosts[h].decayed.iter().copied().collect();
        let mut lost = Vec::new();
        for id in decayed {
            let Some(info) = self.known.facts.get(&id).cloned().filter(|i| i.fact.job == job)
            else {
                continue;
            };
            let gone = |b: &BlobId, blob_store: &mut BlobStore| {
                blob_store.read(*b) != Read::Bytes(Print::of(*b))
            };
            let blob_store = &mut self.hosts[h].blob_store;
            let blobs: Vec<_> = info.fact.closure().filter(|b| gone(&b.id, blob_store)).collect();
            // The blobs are dropped in any case. The core is told only if it has a fact that names
            // them.
            if !blobs.is_empty() && self.hosts[h].disk.image.has_fact(job, &id) {
                lost.push((id, blobs));
            }
        }
        if !lost.is_empty() {
            self.feed(h, Input::ResultsLost(job, lost));
        }
    }

    /// Reports blobs of results that are missing after a roll-back: the ledger went back to a time
    /// before a job was deleted, but the blobs did not.
    pub(crate) fn misses_results(&mut self, h: usize) {
        let host = &self.hosts[h];
        let here = |f: &FactId| {
            self.known
                .facts
                .get(f)
                .is_none_or(|i| i.closure.iter().all(|b| host.blob_store.durable(*b)))
        };
        // A helper also has the blobs of its own results until they are delivered.
        let kept = host
            .disk
            .image
            .jobs
            .values()
            .flat_map(|k| k.facts.keys().filter(|f| k.held || k.outbox.contains(*f)));
        let gone: Vec<FactId> = kept.filter(|f| !here(f)).copied().collect();
        self.hosts[h].decayed.extend(gone);
    }

    pub(crate) fn scrub_after_start(&mut self, h: usize) {
        let host = &self.hosts[h];
        let named =
            |k: &crate::disk::JobRecords| host.decayed.iter().any(|f| k.facts.contains_key(f));
        let jobs: Vec<JobId> =
            host.disk.image.jobs.iter().filter(|(_, k)| named(k)).map(|(j, _)| *j).collect();
        for job in jobs {
            let delay = self.streams.blobs.below(3_000_000);
            self.later(h, delay, Do::Scrub(job));
        }
        let jobs: Vec<JobId> =
            self.hosts[h].disk.image.jobs.iter().filter(|(_, k)| k.held).map(|(j, _)| *j).collect();
        for job in jobs {
            if !self.closure_durable(h, job) {
                self.hosts[h].rotten.insert(job);
                let delay = self.streams.blobs.below(3_000_000);
                self.later(h, delay, Do::Scrub(job));
            }
        }
    }

    /// Gives the core all facts that the ledger has of a job.
    pub(crate) fn read_all_facts(&mut self, h: usize, job: JobId) {
        if self.find_rows(h, job, |_| true) {
            self.feed(h, Input::RowsLost(job));
        }
        let kept = self.hosts[h].disk.image.jobs.get(&job);
        let facts = kept
            .into_iter()
            .flat_map(|k| k.facts.iter().map(|(id, f)| (*id, (**f).clone())))
            .collect();
        self.feed(h, Input::FactsRead(job, facts));
    }
}
