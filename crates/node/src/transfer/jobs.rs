//! Fetches what the core asks for: the inputs of jobs and the blobs of results. Each request has
//! its own task, and the number of tasks that work at the same time is limited.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use filch_core::io::Providers;
use filch_core::{FetchId, Input};
use filch_disk::Size;
use filch_exec::{CheckError, Checker, Host};
use filch_types::fact::{Fact, FactBody};
use filch_types::{BlobId, BlobRef, FactId, JobId, Load, Manifest, NodeId};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::AbortHandle;

use super::closure::{Holder, blocking, item_lists, items_have_inputs};
use super::fetch::HEAVY;
use super::{Kind, TransferError};
use crate::tools::Tools;

/// Maximum number of heavy closures, and of light ones, that are fetched at the same time.
const CLOSURES: usize = 4;
/// Maximum number of sets of result blobs that are fetched at the same time.
const SETS: usize = 16;
/// Time between two reports about the progress of a closure.
pub const PROGRESS: Duration = Duration::from_millis(250);
/// Time for which a submit waits for a node that has its inputs and is away.
const AWAY: Duration = Duration::from_secs(60);
/// Time between two lines of the log about results that do not fit.
const SAY_FULL: Duration = Duration::from_secs(60);

/// Results with the manifest of their job.
type Results = (Arc<Manifest>, Vec<(FactId, Arc<Fact>)>);

/// Returns the results with files that their tasks do not declare, or with a false length, each with the reason. `len` gives the length of
/// a blob on this node. Blocks.
fn refused(
    manifest: &Manifest,
    results: &[(FactId, Arc<Fact>)],
    host: &dyn Host,
    len: impl Fn(BlobId) -> Option<u64>,
) -> Result<Vec<(FactId, String)>, TransferError> {
    let (mut checker, mut refused) = (Checker::new(manifest, host), Vec::new());
    for (id, fact) in results {
        let FactBody::ResultBatch(runs) = &fact.body else { continue };
        // A blob that was here already has not been compared with its length.
        let is_false = |blob: BlobRef| len(blob.id).is_some_and(|len| len != blob.len);
        if let Some(run) = runs.iter().find(|run| run.outcome.output().blobs().any(is_false)) {
            refused.push((*id, format!("task {} left an output with a false length", run.lo)));
            continue;
        }
        match checker.check(runs) {
            Ok(()) => {}
            Err(e @ CheckError::Refused { .. }) => refused.push((*id, e.to_string())),
            Err(CheckError::Unreadable(e)) => return Err(TransferError::new(Kind::Other, e)),
        }
    }
    Ok(refused)
}

/// Fetches for the core. The core limits the number of waiting requests.
pub struct Jobs {
    tools: Arc<Tools>,
    holder: Holder,
    /// For heavy closures and for light ones, which do not wait for those.
    closures: [Semaphore; 2],
    sets: Semaphore,
    at_work: Mutex<HashMap<JobId, AbortHandle>>,
    said_full: Mutex<Option<Instant>>,
}

impl Jobs {
    pub fn new(tools: Arc<Tools>) -> Arc<Self> {
        let (closures, sets) = ([CLOSURES; 2].map(Semaphore::new), Semaphore::new(SETS));
        let holder = tools.holder();
        Arc::new(Self {
            tools,
            holder,
            closures,
            sets,
            at_work: Mutex::default(),
            said_full: Mutex::default(),
        })
    }

    /// Fetches the closure of a job. Answers with `ClosureHeld` or `ClosureFailed`. A second
    /// request for the same job has no effect while the first one runs.
    pub fn closure(self: &Arc<Self>, job: JobId, manifest: Arc<Manifest>, from: Providers) {
        let nothing = manifest.spec.steps.iter().all(|g| g.inputs.is_empty())
            && item_lists(&manifest).next().is_none();
        if nothing {
            return self.tools.inbox.push(Input::ClosureHeld(job));
        }
        if let Some(why) = self.too_large(&manifest) {
            tracing::info!(?job, why, "no copy of a job is kept here");
            return self.tools.inbox.push(Input::ClosureFailed { job, why, full: true });
        }
        let mut at_work = self.at_work.lock();
        if at_work.contains_key(&job) {
            return;
        }
        let me = self.clone();
        let task = self.tools.runtime.spawn(async move {
            let result = me.hold(job, manifest, &from).await;
            let mut at_work = me.at_work.lock();
            if at_work.remove(&job).is_none() {
                return;
            }
            match result {
                Ok(()) => {
                    me.tools.held.add(job);
                    me.tools.inbox.push(Input::ClosureHeld(job));
                }
                Err(e) => {
                    tracing::info!(?job, %e, "the inputs of a job cannot be held now");
                    me.full(&e);
                    let (why, full) = (e.to_string(), e.kind == Kind::Full);
                    me.tools.inbox.push(Input::ClosureFailed { job, why, full });
                }
            }
        });
        at_work.insert(job, task.abort_handle());
    }

    /// Fetches and holds the closure of a job. One of this node waits for providers that are away, such as the keepers of named data: its
    /// submit would be refused.
    async fn hold(
        self: &Arc<Self>,
        job: JobId,
        manifest: Arc<Manifest>,
        from: &[NodeId],
    ) -> Result<(), TransferError> {
        let [heavy, light] = &self.closures;
        let turns = if manifest.spec.closure_bytes < HEAVY { light } else { heavy };
        let is_own = manifest.owner == self.tools.net.id();
        let mut since = None;
        loop {
            let permit = turns.acquire().await;
            let result =
                self.holder.hold_closure(job, manifest.clone(), from, &self.progress(job)).await;
            drop(permit);
            let Err(e) = result else { return Ok(()) };
            if e.missing.is_some() {
                self.tools.held.lack(job, e.to_string());
            }
            let may_come = is_own && e.kind != Kind::Full && !e.away.is_empty();
            if !may_come || since.get_or_insert_with(Instant::now).elapsed() >= AWAY {
                return Err(e);
            }
            tokio::time::sleep(AWAY / 60).await;
        }
    }

    /// Returns the reason if the inputs of all tasks of another node's job would fill this disk, even without other jobs. A part of them is
    /// no copy, and would leave no room to run the tasks.
    fn too_large(&self, manifest: &Manifest) -> Option<String> {
        let (store, bytes) = (&self.holder.store, manifest.spec.closure_bytes);
        let space = store.space().filter(|_| manifest.owner != self.tools.net.id())?;
        let room = (space.free + store.usage().bytes).saturating_sub(2 * store.reserve());
        (bytes > room && manifest.spec.total() > 1 && items_have_inputs(manifest))
            .then(|| format!("the disk has room for {} of its {}", Size(room), Size(bytes)))
    }

    /// Returns a function that reports progress to the core, at most once in `PROGRESS`.
    fn progress(self: &Arc<Self>, job: JobId) -> impl Fn(u64) + Send + Sync + use<> {
        let inbox = self.tools.inbox.clone();
        let told = Mutex::new(Instant::now());
        move |bytes| {
            let mut told = told.lock();
            if told.elapsed() >= PROGRESS {
                *told = Instant::now();
                inbox.push(Input::ClosureProgress(job, bytes));
            }
        }
    }

    /// Fetches blobs of results and checks the files of new ones. Answers with `Fetched`, `Refused` or
    /// `FetchFailed`.
    pub fn blobs(
        self: &Arc<Self>,
        fetch: FetchId,
        job: JobId,
        (blobs, from): (Vec<BlobRef>, Providers),
        results: Option<Results>,
    ) {
        let me = self.clone();
        self.tools.runtime.spawn(async move {
            let Ok(_permit) = me.sets.acquire().await else { return };
            let inputs = results.as_ref().map(|(manifest, _)| manifest.spec.closure_bytes);
            let taken = async {
                me.holder.hold(job, blobs, &from, &|_| ()).await?;
                let Some((manifest, results)) = results else { return Ok(Vec::new()) };
                let (host, store) = (me.tools.host.clone(), me.holder.store.clone());
                blocking(move || refused(&manifest, &results, &*host, |id| store.len(id))).await
            };
            let taken = taken.await;
            let is_full = taken.as_ref().is_err_and(|e| e.kind == Kind::Full);
            let answer = match taken {
                Ok(refused) if refused.is_empty() => Input::Fetched(fetch),
                Ok(refused) => Input::Refused(fetch, refused),
                Err(e) => {
                    // They come again and again, and the log is on the same disk.
                    if !is_full || me.is_time_to_say_full() {
                        tracing::info!(?job, %e, "the blobs of results cannot be held now");
                    }
                    me.full(&e);
                    match e.kind {
                        Kind::Absent => Input::Absent(fetch),
                        _ => Input::FetchFailed(fetch, e.to_string()),
                    }
                }
            };
            me.tools.inbox.push(answer);
            if let Some(inputs) = inputs.filter(|_| is_full)
                && me.takes_much(job, inputs).await
            {
                me.tools.inbox.push(Input::TooLarge(job));
            }
        });
    }

    /// Returns whether the disk would have enough room without the results of a job, which has so many bytes of inputs.
    /// If something else has filled it, the copy is worth keeping.
    async fn takes_much(&self, job: JobId, inputs: u64) -> bool {
        let store = self.holder.store.clone();
        let Some(space) = store.space() else { return false };
        let sizes = blocking(move || Ok(store.sizes(&[job])?)).await;
        let much = Load::kept_free(space.total).saturating_add(inputs);
        sizes.is_ok_and(|sizes| sizes.iter().any(|bytes| *bytes >= much))
    }

    /// Returns true at most once in `SAY_FULL`.
    fn is_time_to_say_full(&self) -> bool {
        let mut said = self.said_full.lock();
        let is_time = said.is_none_or(|at| at.elapsed() >= SAY_FULL);
        if is_time {
            *said = Some(Instant::now());
        }
        is_time
    }

    fn full(&self, e: &TransferError) {
        if e.kind == Kind::Full {
            let store = &self.holder.store;
            let tasks_fit = store.usage().free >= 2 * store.reserve();
            self.tools.inbox.push(Input::DiskFull { tasks_fit });
        }
    }

    /// Stops fetching for a job and releases its blobs.
    pub fn release(self: &Arc<Self>, job: JobId) {
        if let Some(task) = self.at_work.lock().remove(&job) {
            task.abort();
        }
        self.tools.held.remove(job);
        let store = self.holder.store.clone();
        self.tools.runtime.spawn_blocking(move || match store.release(job) {
            Ok(bytes) => tracing::debug!(?job, bytes, "released"),
            Err(e) => tracing::warn!(?job, %e, "blobs cannot be released"),
        });
    }
}
