//! Damaged or missing blobs that a read found: tells the core which inputs and results are
//! affected. Damage is rare, and a search through the holds and facts of all jobs is cheap.

use std::collections::HashSet;
use std::sync::Arc;

use filch_blobs::BlobStore;
use filch_core::Input;
use filch_core::view::Role;
use filch_ledger::LedgerReader;
use filch_types::{BlobId, BlobRef, FactId, JobId, SignedFact};
use parking_lot::Mutex;

use crate::driver::{DriverHandle, Inbox};
use crate::transfer::stage::HeldJobs;

/// Maximum number of blobs in one search. Further ones are found again by the next read.
const MOST: usize = 4096;

/// Facts together with those of their blobs that are missing.
pub type Lost = Vec<(FactId, Vec<BlobRef>)>;

/// Searches the ledger for the results that name damaged blobs.
pub struct Damage {
    inbox: Arc<Inbox>,
    held: Arc<HeldJobs>,
    /// Says whether a job holds a blob that is gone.
    lacks: Box<dyn Fn(JobId) -> bool + Send + Sync>,
    reader: Arc<dyn LedgerReader>,
    driver: DriverHandle,
    runtime: tokio::runtime::Handle,
    /// Blobs that wait for a search. A search runs as long as there are any.
    found: Mutex<HashSet<BlobId>>,
}

/// Returns the blobs of a fact for which `gone` is true, if there are any.
pub fn lost_of(
    id: FactId,
    fact: &SignedFact,
    gone: impl Fn(&BlobId) -> bool,
) -> Option<(FactId, Vec<BlobRef>)> {
    let fact = fact.decode().ok()?;
    let blobs: Vec<BlobRef> = fact.closure().filter(|b| gone(&b.id)).collect();
    (!blobs.is_empty()).then_some((id, blobs))
}

impl Damage {
    /// Makes a search of the ledger behind `reader` that reports to `inbox`.
    pub fn new(
        inbox: Arc<Inbox>,
        held: Arc<HeldJobs>,
        store: &BlobStore,
        reader: Arc<dyn LedgerReader>,
        runtime: tokio::runtime::Handle,
    ) -> Arc<Self> {
        let driver = DriverHandle::new(inbox.clone());
        let lacks = Box::new(store.lacks());
        Arc::new(Self { inbox, held, lacks, reader, driver, runtime, found: Mutex::default() })
    }

    /// Reports that a blob is missing although the node should have it. Can be called from any
    /// thread; does not block.
    pub fn blob(self: &Arc<Self>, blob: BlobId) {
        let mut found = self.found.lock();
        let first = found.is_empty();
        if found.len() >= MOST || !found.insert(blob) {
            return;
        }
        drop(found);
        tracing::warn!(?blob, "a blob is missing or damaged; other nodes are asked for it");
        if first {
            let me = self.clone();
            self.runtime.spawn(async move { me.look().await });
        }
    }

    async fn look(self: Arc<Self>) {
        let keeps = |n: &filch_core::Node| -> Vec<JobId> {
            n.jobs().into_iter().filter(|j| j.role != Role::Observer).map(|j| j.job).collect()
        };
        let jobs = self.driver.read(keeps).await.unwrap_or_default();
        let me = self.clone();
        let looked = tokio::task::spawn_blocking(move || {
            let gone = std::mem::take(&mut *me.found.lock());
            for job in me.held.take(&me.lacks) {
                me.inbox.push(Input::ClosureLost(job));
            }
            jobs.into_iter().for_each(|job| me.look_into(job, &gone));
        });
        if let Err(error) = looked.await {
            tracing::error!(%error, "the search for damaged results failed");
        }
    }

    fn look_into(&self, job: JobId, gone: &HashSet<BlobId>) {
        let mut lost = Lost::new();
        let sink =
            &mut |id, fact: SignedFact| lost.extend(lost_of(id, &fact, |b| gone.contains(b)));
        if let Err(error) = self.reader.facts(job, sink) {
            tracing::error!(%error, "the facts of a job cannot be read");
        }
        if !lost.is_empty() {
            tracing::warn!(
                ?job,
                result_batches = lost.len(),
                "results need blobs that are damaged or missing here"
            );
            self.inbox.push(Input::ResultsLost(job, lost));
        }
    }

    /// Reads the facts that the core asked for with `Output::ReadFacts`.
    pub fn read_facts(self: &Arc<Self>, job: JobId) {
        let me = self.clone();
        self.runtime.spawn(async move {
            let reader = me.reader.clone();
            let read = tokio::task::spawn_blocking(move || {
                let mut facts = Vec::new();
                reader.facts(job, &mut |id, fact| facts.push((id, fact))).map(|()| facts)
            });
            match read.await {
                Ok(Ok(facts)) => me.inbox.push(Input::FactsRead(job, facts)),
                // As with any other failure of the disk: to go on with half of a ledger would lose
                // what was acknowledged (P2). A page with a damaged structure may also make the
                // database panic. The next start keeps what is readable.
                Ok(Err(error)) => crate::process::fatal::disk(&error.to_string()),
                Err(error) => crate::process::fatal::disk(&error.to_string()),
            }
        });
    }
}
