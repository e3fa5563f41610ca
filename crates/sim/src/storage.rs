//! Commits, and transfers of blobs.

use std::collections::BTreeSet;
use std::sync::Arc;

use filch_core::{FetchId, Input, Ticket};
use filch_types::record::Record;
use filch_types::{BlobId, BlobRef, JobId, Manifest, NodeId};

use crate::blob_store::{Print, Read};
use crate::disk::Pending;
use crate::host::{Fetch, FetchFor};
use crate::options::DiskOptions;
use crate::oracle::Seen;
use crate::world::{Do, World};

/// Maximum number of transfers of a fetch without result.
const MAX_STEPS: u32 = 10_000;

impl World {
    pub(crate) fn commit(
        &mut self,
        h: usize,
        ticket: Ticket,
        blobs: Vec<BlobId>,
        records: Vec<Record>,
    ) {
        for r in &records {
            match r {
                Record::Manifest(job, m) => {
                    self.known.job(*job, m);
                }
                Record::Fact(_, id, f) => {
                    self.known.fact(*id, f);
                }
                _ => {}
            }
        }
        self.hosts[h].disk.waiting.push_back(Pending { ticket, blobs, records });
        self.write_on(h);
    }

    fn write_on(&mut self, h: usize) {
        let group = self.options.disk.group;
        if self.hosts[h].disk.begin(group) {
            let DiskOptions { commit_us, jitter_us, .. } = self.options.disk;
            let us = commit_us + self.streams.commits.tail(jitter_us);
            let delay = us * u64::from(self.hosts[h].disk.slow.max(1));
            self.later(h, delay, Do::Commit);
        }
    }

    pub(crate) fn committed(&mut self, h: usize) {
        let group = std::mem::take(&mut self.hosts[h].disk.writing);
        self.stats.commits += 1;
        let full = self.hosts[h].disk.full > 0;
        // If a blob of a group was found damaged and dropped meanwhile, it cannot be synced, and
        // only that group is refused.
        let dropped = |b: &&BlobId| self.hosts[h].blob_store.was_dropped(**b);
        let gone = Vec::from_iter(group.iter().map(|p| p.blobs.iter().find(dropped).copied()));
        for (pending, _) in group.iter().zip(&gone).filter(|(_, gone)| !full && gone.is_none()) {
            self.make_durable(h, pending);
        }
        for (pending, gone) in group.into_iter().zip(gone) {
            let input = match gone {
                _ if full => Input::CommitFailed(pending.ticket, "no room".into()),
                Some(blob) => Input::CommitLacks(pending.ticket, blob),
                None => Input::Committed(pending.ticket),
            };
            self.feed(h, input);
        }
        self.write_on(h);
    }

    /// Makes a group durable: first its blobs, then its records (P1).
    pub(crate) fn make_durable(&mut self, h: usize, pending: &Pending) {
        for blob in &pending.blobs {
            if !self.hosts[h].blob_store.sync(*blob) {
                let text = format!(
                    "n{h} commits {:?} with a blob that is not here: {blob:?}",
                    pending.ticket
                );
                self.violate("S14", text);
            }
        }
        for record in &pending.records {
            let new = matches!(record, Record::Fact(_, id, _) if self.known.is_written(id));
            self.seen(&Seen::Durable { host: h, record, new });
            self.hosts[h].disk.image.apply(record);
            if let Record::Fact(job, id, _) = record {
                self.decays(h, *job, id);
            }
        }
    }

    pub(crate) fn fetch_closure(
        &mut self,
        h: usize,
        job: JobId,
        manifest: Arc<Manifest>,
        from: Vec<NodeId>,
    ) {
        self.known.decoded(job, &manifest);
        let blobs = self.info(job).map(|i| i.closure.clone()).unwrap_or_default();
        for blob in &blobs {
            self.hosts[h].blob_store.retain(job, blob.id);
        }
        self.fetch(h, FetchFor::Closure(job), job, blobs, from);
    }

    pub(crate) fn fetch_blobs(
        &mut self,
        h: usize,
        fetch: FetchId,
        job: JobId,
        blobs: Vec<BlobRef>,
        from: Vec<NodeId>,
    ) {
        self.fetch(h, FetchFor::Blobs(fetch), job, blobs, from);
    }

    /// Starts a fetch. Blobs that are already in the store are only made durable.
    pub(crate) fn fetch(
        &mut self,
        h: usize,
        what: FetchFor,
        job: JobId,
        blobs: Vec<BlobRef>,
        from: Vec<NodeId>,
    ) {
        let number = self.fetch_number().0;
        let host = &mut self.hosts[h];
        let missing = blobs.iter().filter(|b| !host.blob_store.has(b.id)).copied().collect();
        for blob in &blobs {
            host.blob_store.retain(job, blob.id);
        }
        let all = blobs.iter().map(|b| b.id).collect();
        let fetch =
            Fetch { what, job, all, missing, from, step: None, steps: 0, liars: BTreeSet::new() };
        host.fetches.insert(number, fetch);
        let delay = self.streams.blobs.between(50, 2_000);
        self.later(h, delay, Do::Fetch(number));
    }

    /// Returns whether a stream between two nodes works now.
    pub(crate) fn stream(&self, h: usize, peer: usize) -> bool {
        let p = &self.hosts[peer];
        p.is_up()
            && p.paused.is_none()
            && self.hosts[h].paused.is_none()
            && self.hosts[h].ends.any_to(peer)
            && p.ends.any_to(h)
            && !self.net.blocked(h, peer)
            && !self.net.blocked(peer, h)
    }

    pub(crate) fn fetch_step(&mut self, h: usize, number: u64) {
        let Some(mut fetch) = self.hosts[h].fetches.remove(&number) else { return };
        if let Some((peer, blobs)) = fetch.step.take() {
            self.fetch_landed(h, peer, blobs, &mut fetch);
        }
        fetch.steps += 1;
        if fetch.missing.is_empty() {
            return self.fetched(h, fetch);
        }
        let from: Vec<usize> =
            fetch.from.iter().filter_map(|id| self.host_of(id)).filter(|p| *p != h).collect();
        let full = self.hosts[h].disk.full > 0;
        let sound = |p: &usize| !full && !fetch.liars.contains(p) && self.stream(h, *p);
        let source = from.into_iter().filter(sound).find_map(|p| {
            let has: Vec<_> = fetch
                .missing
                .iter()
                .filter(|b| self.hosts[p].blob_store.has(b.id))
                .copied()
                .collect();
            (!has.is_empty()).then_some((p, has))
        });
        let Some((peer, blobs)) = source.filter(|_| fetch.steps < MAX_STEPS) else {
            let (job, of_results) = (fetch.job, matches!(fetch.what, FetchFor::Blobs(_)));
            self.fetch_failed(h, fetch, if full { "no room" } else { "no provider" });
            if full && of_results {
                self.history.leave_asked.insert((h, job));
                self.feed(h, Input::TooLarge(job));
            }
            return;
        };
        let here =
            |b: &BlobRef| self.hosts[h].blob_store.partial(b.id).map_or(0, |p| p.len.min(b.len));
        let bytes = blobs.iter().map(|b| b.len - here(b)).sum();
        let clog = self.net.clogs.get(&(peer, h)).copied().unwrap_or(0);
        let delay = self.links.transfer(peer, h, bytes) + clog;
        fetch.step = Some((peer, blobs));
        self.hosts[h].fetches.insert(number, fetch);
        self.later(h, delay, Do::Fetch(number));
    }

    fn fetch_landed(&mut self, h: usize, peer: usize, blobs: Vec<BlobRef>, fetch: &mut Fetch) {
        if self.hosts[h].disk.full > 0 {
            return;
        }
        if !self.stream(h, peer) {
            return self.broke_off(h, &blobs);
        }
        for BlobRef { id: blob, len } in blobs {
            if self.receive(h, peer, fetch, blob, len) {
                self.stats.blobs += 1;
                fetch.missing.retain(|b| b.id != blob);
            }
        }
        if let FetchFor::Closure(job) = fetch.what {
            let total = self.info(job).map_or(0, |i| i.closure.iter().map(|b| b.len).sum());
            let left: u64 = fetch.missing.iter().map(|b| b.len).sum();
            if left > 0 {
                self.feed(h, Input::ClosureProgress(job, total.saturating_sub(left)));
            }
        }
    }

    /// Keeps what arrived of the first blob when a stream broke.
    fn broke_off(&mut self, h: usize, blobs: &[BlobRef]) {
        let Some(&BlobRef { id: blob, len }) = blobs.first() else { return };
        let came = self.streams.blobs.below(len.max(1));
        self.hosts[h].blob_store.interrupt(blob, came);
    }

    /// Stores a blob that arrived. Returns false if its bytes were wrong.
    fn receive(
        &mut self,
        h: usize,
        peer: usize,
        fetch: &mut Fetch,
        blob: BlobId,
        len: u64,
    ) -> bool {
        let Read::Bytes(sent) = self.read_checked(peer, blob) else { return false };
        self.seen(&Seen::Served { host: peer, to: h, blob, print: sent });
        let torn = self.hosts[h].blob_store.partial(blob).is_some_and(|p| p.torn);
        if torn {
            // The transfer starts again from the beginning.
            self.hosts[h].blob_store.discard(blob);
            return false;
        }
        if sent != Print::of(blob) {
            fetch.liars.insert(peer);
            return false;
        }
        self.hosts[h].blob_store.put_bytes(fetch.job, blob, len, sent, false);
        true
    }

    /// Reads a blob with a check. A damaged one is dropped, and the core is told.
    pub(crate) fn read_checked(&mut self, h: usize, blob: BlobId) -> Read {
        let read = self.hosts[h].blob_store.read(blob);
        if read == Read::Damaged {
            let named = |k: &crate::disk::JobRecords| {
                k.facts
                    .keys()
                    .any(|f| self.known.facts.get(f).is_some_and(|i| i.closure.contains(&blob)))
            };
            let jobs = self.hosts[h].disk.image.jobs.iter().filter(|(_, k)| named(k));
            let results: Vec<JobId> = jobs.map(|(j, _)| *j).collect();
            for job in results {
                self.later(h, 0, Do::Scrub(job));
            }
            let needs =
                |j: &JobId| self.info(*j).is_some_and(|i| i.closure.iter().any(|b| b.id == blob));
            let jobs: Vec<JobId> =
                self.hosts[h].disk.image.jobs.keys().copied().filter(needs).collect();
            for job in jobs {
                self.hosts[h].rotten.insert(job);
                self.later(h, 0, Do::Scrub(job));
            }
        }
        read
    }

    fn fetched(&mut self, h: usize, fetch: Fetch) {
        let job = fetch.job;
        match fetch.what {
            FetchFor::Closure(_) => {
                let blobs = self.info(job).map(|i| i.closure.clone()).unwrap_or_default();
                // A blob may have been released or dropped as damaged meanwhile.
                if !blobs.iter().all(|b| self.hosts[h].blob_store.sync(b.id)) {
                    return self.feed(
                        h,
                        Input::ClosureFailed { job, why: "a blob went away".into(), full: false },
                    );
                }
                if self.closure_durable(h, job) {
                    self.hosts[h].rotten.remove(&job);
                } else if self.rot_alone(h, job) {
                    // A blob that was in the store before is damaged. The next scrub finds it.
                    self.hosts[h].rotten.insert(job);
                    let delay = self.streams.blobs.between(1_000, 10_000_000);
                    self.later(h, delay, Do::Scrub(job));
                }
                self.feed(h, Input::ClosureHeld(job));
            }
            FetchFor::Blobs(id) => {
                if !fetch.all.iter().all(|b| self.hosts[h].blob_store.sync(*b)) {
                    return self.feed(h, Input::FetchFailed(id, "a blob went away".into()));
                }
                self.feed(h, Input::Fetched(id));
            }
            FetchFor::Launch(slot, launch) => self.staged(h, slot, launch, true),
            FetchFor::Ahead(tasks) => self.feed(h, Input::FetchedAhead { job, tasks, here: true }),
        }
    }

    fn fetch_failed(&mut self, h: usize, fetch: Fetch, why: &str) {
        match fetch.what {
            FetchFor::Closure(job) => {
                self.feed(h, Input::ClosureFailed { job, why: why.into(), full: false })
            }
            FetchFor::Blobs(id) => self.feed(h, Input::FetchFailed(id, why.into())),
            FetchFor::Launch(slot, launch) => self.staged(h, slot, launch, false),
            FetchFor::Ahead(tasks) => {
                self.feed(h, Input::FetchedAhead { job: fetch.job, tasks, here: false })
            }
        }
    }

    /// Releases the blobs of a job and cancels its fetches.
    pub(crate) fn release(&mut self, h: usize, job: JobId) {
        self.hosts[h].blob_store.release(job);
        let open: Vec<u64> =
            self.hosts[h].fetches.iter().filter(|(_, f)| f.job == job).map(|(n, _)| *n).collect();
        for n in open {
            if let Some(fetch) = self.hosts[h].fetches.remove(&n) {
                self.called_off(h, fetch);
            }
        }
    }

    /// Ends a cancelled fetch. The core is told later, because its outputs are being carried out
    /// now.
    fn called_off(&mut self, h: usize, mut fetch: Fetch) {
        fetch.all.clear();
        fetch.missing = vec![BlobRef { id: BlobId::default(), len: 0 }];
        fetch.from.clear();
        fetch.step = None;
        let number = self.number();
        self.hosts[h].fetches.insert(number, fetch);
        self.later(h, 0, Do::Fetch(number));
    }
}
