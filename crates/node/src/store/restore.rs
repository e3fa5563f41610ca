//! Restores the state at the start: loads the ledger into the core and makes the blob store
//! consistent with it.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use filch_blobs::{BlobStore, PutError};
use filch_core::Node;
use filch_core::view::Role;
use filch_ledger::{CommitError, LOST_FACTS, Ledger, RedbLedger, SALVAGED};
use filch_types::jobs::Counts;
use filch_types::record::Record;
use filch_types::{BlobId, FactId, JobId, Manifest, SignedFact};

use crate::delivery;
use crate::error::UpError;
use crate::store::damage::{self, Lost};
use crate::store::data_dir::DataDir;
use crate::tools::Tools;

/// Key of the note with the id of the store that the ledger belongs to.
const STORE: &str = "store";
/// Time between two looks at the jobs after a loss.
const LOOK: Duration = Duration::from_secs(5);

/// Content of the ledger at the start that other parts need.
pub struct Restored {
    /// Jobs whose inputs are completely on this node, according to the ledger.
    pub held: Vec<JobId>,
    /// Jobs with tasks that have no result yet.
    pub active: HashSet<JobId>,
    /// Jobs that this node submitted.
    pub jobs: Vec<(JobId, Arc<Manifest>)>,
    /// Notes about deliveries.
    pub notes: Vec<(String, Vec<u8>)>,
    /// Results whose blobs are missing.
    pub lost: Vec<(JobId, Lost)>,
    /// True if the ledger has lost facts, and the node may not have met the other keepers since.
    pub has_lost_facts: bool,
}

/// Gives the store a new id if it has lost its ledger or rows of it. Other nodes then do not count
/// on data that this node does not have any more.
pub fn settle_store(dir: &mut DataDir, ledger: &mut RedbLedger) -> Result<(), UpError> {
    let reader = ledger.reader();
    if reader.meta(SALVAGED)?.is_some() {
        tracing::warn!(
            "the ledger has lost rows; this node continues as a new store, so that no other node relies on the lost data"
        );
        dir.renew_store()?;
        note(ledger, STORE, Some(&dir.store.0))?;
        return note(ledger, SALVAGED, None);
    }
    let note_there = reader.meta(STORE)?;
    if note_there.as_deref() == Some(&dir.store.0[..]) {
        return Ok(());
    }
    let mut empty = true;
    if note_there.is_none() {
        ledger.replay(&mut |_| empty = false)?;
    }
    if empty && dir.boot > 1 {
        tracing::warn!("the ledger of this store is missing; this node continues as a new store");
        dir.renew_store()?;
        note(ledger, LOST_FACTS, Some(&[]))?;
    }
    note(ledger, STORE, Some(&dir.store.0))
}

fn note(ledger: &mut RedbLedger, key: &str, value: Option<&[u8]>) -> Result<(), UpError> {
    match ledger.put_meta(key, value) {
        Ok(()) => Ok(()),
        // The next start with enough room writes the note.
        Err(CommitError::Full(why)) => {
            tracing::warn!(why, key, "no room for a note in the ledger");
            Ok(())
        }
        Err(CommitError::Fatal(why)) => Err(filch_ledger::LedgerError::Storage(why).into()),
    }
}

/// Loads the ledger into the core.
pub fn restore(
    mut node: Node,
    ledger: &mut RedbLedger,
    store: &BlobStore,
) -> Result<(Node, Restored), UpError> {
    let mut held = Vec::new();
    let mut deleted = HashSet::new();
    let mut results = (store.rebuilt().is_some() || store.has_lost()).then(Results::default);
    let stats = ledger.replay(&mut |record| {
        match &record {
            Record::Held(job) => held.push(*job),
            Record::Forget(job, _) => drop(deleted.insert(*job)),
            _ => {}
        }
        if let (Some(results), Record::Fact(job, id, fact)) = (&mut results, &record) {
            results.keep(store, *job, *id, fact);
        }
        node.restore(record);
    })?;
    tracing::info!(?stats, "ledger replayed");
    let lost = results.map(|r| r.lost(store)).unwrap_or_default();
    release_unknown(&node, store, &deleted);
    let me = node.id();
    let all = node.jobs();
    let is_active = |c: &Counts| c.succeeded + c.failed + c.cancelled < c.total;
    let active = all.iter().filter(|j| is_active(&j.counts)).map(|j| j.job).collect();
    all.iter().filter_map(|j| j.manifest.as_ref()?.spec.versions()).for_each(|v| store.is_next(v));
    let jobs = all.into_iter().filter(|j| j.role == Role::Replica || j.owner == me);
    let jobs =
        jobs.filter_map(|j| Some((j.job, j.manifest?))).filter(|(_, m)| m.owner == me).collect();
    let has_lost_facts = stats.dropped > 0 || ledger.reader().meta(LOST_FACTS)?.is_some();
    if has_lost_facts {
        note(ledger, LOST_FACTS, Some(&[]))?;
        node.restore_loss();
    }
    let notes = ledger.reader().metas(delivery::PREFIX)?;
    Ok((node, Restored { held, active, jobs, notes, lost, has_lost_facts }))
}

/// Removes the note of a loss before this start once no job waits for a keeper because of it, so that the next start is an ordinary one.
pub async fn forget_loss(tools: Arc<Tools>) {
    // A keeper that has just come has the time of one look to bring back its jobs.
    let mut was_settled = false;
    while tokio::time::timeout(LOOK, tools.ending.cancelled()).await.is_err() {
        let is_settled = matches!(tools.driver.read(Node::may_have_lost_pins).await, Ok(false));
        if is_settled && was_settled {
            return tools.disk.note(LOST_FACTS, None);
        }
        was_settled = is_settled;
    }
}

/// Blobs of results, when some may be missing. If the index of the blob store was rebuilt, no job holds them any more.
#[derive(Default)]
struct Results {
    lost: BTreeMap<JobId, Lost>,
}

impl Results {
    fn keep(&mut self, store: &BlobStore, job: JobId, id: FactId, signed: &SignedFact) {
        let Ok(fact) = signed.decode() else { return };
        let rebuilt = store.rebuilt().is_some();
        if rebuilt {
            let ids: Vec<BlobId> = fact.closure().map(|b| b.id).collect();
            warn(store.retain(job, &ids), "the blobs of results cannot be held");
        }
        let is_gone = |b: &BlobId| (rebuilt || store.is_lost(*b)) && !store.has(*b);
        if let Some(lost) = damage::lost_of(id, signed, is_gone) {
            self.lost.entry(job).or_default().push(lost);
        }
    }

    fn lost(self, store: &BlobStore) -> Vec<(JobId, Lost)> {
        warn(store.sync(&[]).map_err(PutError::Sync), "the blobs of results cannot be held");
        for (job, lost) in &self.lost {
            tracing::warn!(
                ?job,
                result_batches = lost.len(),
                "blobs of results are gone; they are fetched from the job's other replicas"
            );
        }
        self.lost.into_iter().collect()
    }
}

/// Ends the holds of jobs that are not known. Removes the blobs of deleted ones. The process may also have
/// ended before a new job was on disk: its client submits it again, and the blobs are still needed.
fn release_unknown(node: &Node, store: &BlobStore, deleted: &HashSet<JobId>) {
    let holding = match store.holding() {
        Ok(jobs) => jobs,
        Err(e) => return warn(Err(e), "cannot read which jobs hold blobs"),
    };
    for job in holding.into_iter().filter(|job| node.job(*job).is_none()) {
        let done = if deleted.contains(&job) {
            store.release(job).map(|bytes| tracing::info!(?job, bytes, "released a deleted job"))
        } else {
            tracing::info!(?job, "this job never began; a later submit can use its blobs");
            store.let_go(job)
        };
        warn(done, "blobs of a job that is not known any more cannot be released");
    }
    let done = store.sync(&[]).map_err(PutError::Sync);
    warn(done, "the next start lets go of the same jobs again");
}

fn warn(result: Result<(), PutError>, what: &str) {
    if let Err(e) = result {
        tracing::warn!(%e, "{what}");
    }
}
