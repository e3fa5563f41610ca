//! Prepares the inputs of tasks that are about to run. If all of them are here, the task starts
//! without a change of the thread. Otherwise they are fetched first; if that fails, the launch is
//! returned.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use filch_blobs::BlobStore;
use filch_core::AskId;
use filch_core::{Input, Launch, LaunchId};
use filch_exec::{Batch, Fed};
use filch_types::items::BLOCK;
use filch_types::manifest::{EdgeKind, InFile, Step, Timeout};
use filch_types::ranges::Range;
use filch_types::time::Span;
use filch_types::{BlobId, BlobRef, Content, JobId, Manifest, NodeId};
use parking_lot::Mutex;

use super::closure::{Holder, blocking, inputs_in, items_have_inputs};
use super::lists::{List, unusable};
use super::{Kind, TransferError};
use crate::tasks::earlier_outputs::{self, Earlier};
use crate::tasks::task_times::Medians;
use crate::tools::Tools;

/// Launches that wait for inputs, and jobs whose inputs are all here.
pub struct Stager {
    tools: Arc<Tools>,
    holder: Holder,
    /// Launches whose inputs are being fetched. The core limits them to two per slot.
    waiting: Mutex<HashMap<LaunchId, tokio::task::AbortHandle>>,
    medians: Arc<Medians>,
}

/// Files that whole steps have left, by the step's index in the job.
type StepFiles = HashMap<(JobId, u16), Arc<[InFile]>>;

/// Jobs whose inputs are all here and durable, as far as this process knows.
#[derive(Default)]
pub struct HeldJobs {
    jobs: Mutex<HashSet<JobId>>,
    /// Jobs that are to be kept here, and why their inputs could not be had.
    lacking: Mutex<HashMap<JobId, String>>,
    /// Files that all tasks of a step have left, for later steps whose tasks get them all.
    fed: Mutex<StepFiles>,
}

impl HeldJobs {
    pub fn add(&self, job: JobId) {
        self.lacking.lock().remove(&job);
        self.jobs.lock().insert(job);
    }
    /// Notes why the inputs of a job could not be had.
    pub fn lack(&self, job: JobId, why: String) {
        self.lacking.lock().insert(job, why);
    }
    /// Returns why the inputs of a job could not be had, if they are not here since.
    pub fn lacking(&self, job: JobId) -> Option<String> {
        self.lacking.lock().get(&job).cloned()
    }
    pub fn remove(&self, job: JobId) -> bool {
        self.lacking.lock().remove(&job);
        self.fed.lock().retain(|(of, _), _| *of != job);
        self.jobs.lock().remove(&job)
    }
    /// Removes and returns the jobs that have lost something. `lost` may block.
    pub fn take(&self, lost: impl Fn(JobId) -> bool) -> Vec<JobId> {
        self.fed.lock().clear();
        let mut jobs: Vec<JobId> = self.jobs.lock().iter().copied().collect();
        jobs.retain(|job| lost(*job) && self.jobs.lock().remove(job));
        jobs
    }
    pub fn has(&self, job: JobId) -> bool {
        self.jobs.lock().contains(&job)
    }
}

/// Tasks of one step that need their inputs, and nodes that may have these.
struct Wanted<'a> {
    job: JobId,
    manifest: &'a Manifest,
    tasks: Range,
    from: &'a [NodeId],
    /// Blob with the state of a part of a divided task.
    content: Option<BlobRef>,
}

impl<'a> Wanted<'a> {
    fn of(launch: &'a Launch) -> Self {
        let (job, tasks) = (launch.job, launch.tasks);
        let content = launch.part.as_ref().and_then(|part| part.content.blob());
        Self { job, manifest: &launch.manifest, tasks, from: &launch.from, content }
    }

    /// Returns the step of the tasks and the number of the first of them in it.
    fn step(&self) -> Option<(&'a Step, u32)> {
        self.manifest.spec.locate(self.tasks.lo).map(|(_, step, number)| (step, number))
    }
}

/// Returns true if tasks of this step get files of earlier tasks.
fn is_fed(step: &Step) -> bool {
    step.needs.iter().any(|edge| edge.files)
}

fn batch(launch: Launch, fed: Fed) -> Batch {
    Batch {
        launch: launch.id.0,
        job: launch.job,
        manifest: launch.manifest,
        tasks: launch.tasks,
        attempt: launch.attempt,
        slot: launch.slot,
        gpus: launch.gpus,
        fed: Arc::new(fed),
        part: launch.part.map(|part| part.content),
    }
}

/// Fetches the output files of tasks that have succeeded.
pub async fn left(
    tools: &Tools,
    job: JobId,
    tasks: Range,
    from: &[NodeId],
) -> Result<Vec<(u32, InFile)>, TransferError> {
    left_or_lost(tools, (job, tasks), from, None).await
}

/// Does the same. With `lost`, files that will never be here are added to it and are no error.
async fn left_or_lost(
    tools: &Tools,
    (job, tasks): (JobId, Range),
    from: &[NodeId],
    mut lost: Option<&mut Vec<BlobId>>,
) -> Result<Vec<(u32, InFile)>, TransferError> {
    let found = earlier_outputs::find(tools, job, tasks, from).await;
    let found = found.map_err(|why| TransferError::new(Kind::Other, why))?;
    let store = tools.store.clone();
    let files = blocking(move || found.into_iter().map(|left| input(&store, left)).collect());
    let files: Vec<(u32, InFile)> = files.await?;
    let mut blobs: Vec<BlobRef> = files.iter().map(|(_, f)| f.content()).collect();
    // Each round leaves out a blob.
    while let Err(e) = tools.holder().get(job, &blobs, from).await {
        let missing = files.iter().find(|(_, file)| e.missing == Some(file.blob));
        match (missing, &mut lost) {
            (Some((task, file)), Some(lost))
                if e.away.is_empty() && is_for_good(tools, job, *task, from).await =>
            {
                blobs.retain(|blob| blob.id != file.blob);
                lost.push(file.blob);
            }
            _ => return Err(e.made_by(&files, job)),
        }
    }
    Ok(files)
}

/// Returns true if a file of this task is lost for good when neither this node nor those that were `asked` have it: no other node keeps the
/// job, and the task does not run again, because its result is final.
async fn is_for_good(tools: &Tools, job: JobId, task: u32, asked: &[NodeId]) -> bool {
    let known: Vec<NodeId> = asked.iter().copied().chain([tools.net.id()]).collect();
    let is = move |n: &filch_core::Node| {
        let winners = n.winners(job, Range::new(task, task.saturating_add(1)), 1);
        winners.first().is_some_and(|w| w.is_final)
            && n.job(job).is_some_and(|view| view.replicas.iter().all(|r| known.contains(r)))
    };
    tools.driver.read(is).await.unwrap_or(false)
}

/// Makes an output file an input. The content of a short one is in the result and goes into the
/// store.
fn input(store: &BlobStore, (task, file): Earlier) -> Result<(u32, InFile), TransferError> {
    let BlobRef { id, len } = match file.content {
        Content::Blob(blob) => blob,
        Content::Inline(bytes) => store.put_bytes(&bytes)?,
    };
    Ok((task, InFile { path: file.path, blob: id, len, mode: file.mode, moved: false }))
}

/// Returns the inputs that the items of these tasks name.
fn item_inputs(
    list: &List,
    number: u32,
    count: u32,
) -> Result<Vec<BlobRef>, filch_types::codec::CodecError> {
    let end = number.saturating_add(count);
    let mut out = Vec::new();
    for block in number / BLOCK..end.div_ceil(BLOCK) {
        let first = block * BLOCK;
        for (n, item) in list.block(block)?.into_iter().enumerate() {
            let at = first.saturating_add(u32::try_from(n).unwrap_or(u32::MAX));
            if (number..end).contains(&at) {
                out.extend(item.inputs.iter().map(InFile::content));
            }
        }
    }
    out.sort_unstable();
    out.dedup();
    Ok(out)
}

impl Stager {
    pub fn new(tools: Arc<Tools>) -> Arc<Self> {
        let holder = tools.holder();
        Arc::new(Self { tools, holder, waiting: Mutex::default(), medians: Arc::default() })
    }

    /// Starts the tasks, at once or when their inputs are here. Does not block.
    pub fn launch(self: &Arc<Self>, launch: Launch) {
        let step = launch.manifest.spec.locate(launch.tasks.lo).map(|(_, step, _)| step);
        if step.is_some_and(|g| matches!(g.limits.timeout, Some(Timeout::Percent(_)))) {
            self.medians.follow(&self.tools);
        }
        if self.ready(&Wanted::of(&launch)) {
            return self.tools.exec.start(batch(launch, Fed::default()));
        }
        let me = self.clone();
        let id = launch.id;
        self.tools.inbox.push(Input::Staging(id));
        let mut waiting = self.waiting.lock();
        let task = self.tools.runtime.spawn(async move {
            let (tasks, staged) = (launch.tasks, me.stage(&Wanted::of(&launch)).await);
            let mut waiting = me.waiting.lock();
            // Either this task or `stop` removes the entry. The one that does it decides.
            if waiting.remove(&id).is_none() {
                return;
            }
            match staged {
                Ok(fed) => {
                    me.tools.inbox.push(Input::Staged(id));
                    me.tools.exec.start(batch(launch, fed));
                }
                Err(why) => me.tools.inbox.push(Input::Bounced {
                    launch: id,
                    tasks,
                    why: format!("input unavailable: {why}"),
                }),
            }
        });
        waiting.insert(id, task.abort_handle());
    }

    /// Fetches inputs that will be needed soon. Does not block. The core has at most one such
    /// request per slot.
    pub fn fetch_ahead(
        self: &Arc<Self>,
        job: JobId,
        manifest: Arc<Manifest>,
        tasks: Range,
        from: Vec<NodeId>,
    ) {
        let me = self.clone();
        self.tools.runtime.spawn(async move {
            let wanted = Wanted { job, manifest: &manifest, tasks, from: &from, content: None };
            let here = me.ready(&wanted) || me.stage(&wanted).await.is_ok();
            me.tools.inbox.push(Input::FetchedAhead { job, tasks, here });
        });
    }

    /// Ends a launch, one that runs only if it is `begun` or not. One that waits for inputs is
    /// reported as bounced.
    pub fn stop(&self, id: LaunchId, begun: bool) {
        let waiting = self.waiting.lock().remove(&id);
        match waiting {
            Some(task) => {
                task.abort();
                let all = filch_types::ranges::Range::new(0, u32::MAX);
                self.tools.inbox.push(Input::Bounced {
                    launch: id,
                    tasks: all,
                    why: "stopped before it began".into(),
                });
            }
            None if begun => self.tools.exec.stop(id.0),
            None => self.tools.exec.recall(id.0),
        }
    }

    /// Splits a part off a running launch. Returns nothing while the inputs are being fetched.
    pub fn split(&self, id: LaunchId, ask: AskId, least: Span) {
        self.tools.exec.split(id.0, ask.0, std::time::Duration::from_micros(least.0));
    }

    /// Stops a divided launch and keeps its state. One that has not begun is returned as a whole.
    pub fn checkpoint(&self, id: LaunchId) {
        if self.waiting.lock().contains_key(&id) {
            return self.stop(id, true);
        }
        self.tools.exec.checkpoint(id.0);
    }

    /// Returns true if all inputs are here. Does not block for long.
    fn ready(&self, wanted: &Wanted<'_>) -> bool {
        let Some((step, number)) = wanted.step() else { return true };
        if is_fed(step) {
            return false;
        }
        if wanted.content.is_some_and(|b| !self.holder.store.has(b.id)) {
            return false;
        }
        let list = step.tasks.list();
        if (list.is_none() && step.inputs.is_empty()) || self.tools.held.has(wanted.job) {
            return true;
        }
        let store = &self.holder.store;
        if !step.inputs.iter().all(|f| store.has(f.blob)) {
            return false;
        }
        match list {
            None => true,
            Some(list) if !items_have_inputs(wanted.manifest) => store.has(list.id),
            Some(list) => match self.holder.lists.cached(list.id) {
                Some(list) => item_inputs(&list, number, wanted.tasks.len())
                    .is_ok_and(|inputs| inputs.iter().all(|b| store.has(b.id))),
                None => false,
            },
        }
    }

    /// Fetches all inputs. Returns those that earlier tasks left.
    async fn stage(&self, wanted: &Wanted<'_>) -> Result<Fed, TransferError> {
        let Some((step, number)) = wanted.step() else { return Ok(Fed::default()) };
        let mut direct: Vec<BlobRef> = step.inputs.iter().map(InFile::content).collect();
        direct.extend(step.tasks.list());
        direct.extend(wanted.content);
        let inputs = step.inputs.iter().cloned();
        self.get(wanted, direct).await.map_err(|e| e.naming(inputs))?;
        if let Some(BlobRef { id: list, len }) = step.tasks.list()
            && items_have_inputs(wanted.manifest)
        {
            let (lists, count) = (self.holder.lists.clone(), wanted.tasks.len());
            let inputs = blocking(move || {
                let reader = lists.get(list, len)?;
                item_inputs(&reader, number, count).map_err(|e| unusable(list, Kind::Other, e))
            })
            .await?;
            let end = number.saturating_add(count).div_ceil(BLOCK);
            self.get_own(wanted, inputs).await.map_err(|e| {
                match self.holder.lists.cached(list) {
                    Some(list) => e.naming(inputs_in(&list, number / BLOCK..end)),
                    None => e,
                }
            })?;
        }
        if is_fed(step) { self.feed(wanted, step, number).await } else { Ok(Fed::default()) }
    }

    /// Finds and fetches the files that earlier tasks left for these.
    async fn feed(
        &self,
        wanted: &Wanted<'_>,
        step: &Step,
        number: u32,
    ) -> Result<Fed, TransferError> {
        let mut fed = Fed::default();
        for edge in step.needs.iter().filter(|edge| edge.files) {
            let source = wanted.manifest.spec.step_range(usize::from(edge.step));
            if edge.kind == EdgeKind::All {
                let files = self.feed_all(wanted, (edge.step, source), &mut fed.lost).await?;
                fed.shared.push(files);
                continue;
            }
            let lo = source.lo + number;
            let tasks = Range::new(lo, lo + wanted.tasks.len());
            fed.own.resize_with(wanted.tasks.len() as usize, Vec::new);
            let left =
                left_or_lost(&self.tools, (wanted.job, tasks), wanted.from, Some(&mut fed.lost));
            for (task, file) in left.await? {
                if let Some(own) = fed.own.get_mut((task - lo) as usize) {
                    own.push(file);
                }
            }
        }
        Ok(fed)
    }

    /// Returns the files that a whole step has left. They are looked up once.
    async fn feed_all(
        &self,
        wanted: &Wanted<'_>,
        (step, tasks): (u16, Range),
        lost: &mut Vec<BlobId>,
    ) -> Result<Arc<[InFile]>, TransferError> {
        let key = (wanted.job, step);
        let known = self.tools.held.fed.lock().get(&key).cloned();
        if let Some(files) = known {
            let blobs = files.iter().map(InFile::content).collect();
            if self.get(wanted, blobs).await.is_ok() {
                return Ok(files);
            }
            // A file may be lost, and its task has run again since.
            self.tools.held.fed.lock().remove(&key);
        }
        let files = left_or_lost(&self.tools, (wanted.job, tasks), wanted.from, Some(lost))
            .await?
            .into_iter()
            .map(|(_, file)| file);
        let files: Arc<[InFile]> = files.collect();
        self.tools.held.fed.lock().insert(key, Arc::clone(&files));
        Ok(files)
    }

    /// Fetches inputs that single tasks have. If those of all tasks do not fit on this disk, they make room for the next ones.
    async fn get_own(&self, wanted: &Wanted<'_>, blobs: Vec<BlobRef>) -> Result<(), TransferError> {
        let usage = self.holder.store.usage();
        // A larger one could be removed for the sake of its own task, again and again.
        let are_small = blobs.iter().all(|b| b.len <= (usage.free + usage.bytes) / 4);
        if wanted.manifest.spec.closure_bytes < usage.free || !are_small {
            return self.get(wanted, blobs).await;
        }
        let _read = self.tools.reads(&blobs).await;
        self.holder.fetcher.fetch(&blobs, wanted.from, &|_| ()).await
    }

    async fn get(&self, wanted: &Wanted<'_>, blobs: Vec<BlobRef>) -> Result<(), TransferError> {
        self.holder.get(wanted.job, &blobs, wanted.from).await
    }
}
