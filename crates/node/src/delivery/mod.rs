//! Writes output files into the directory that the submitter named, as soon as results are final
//! (P6).
//!
//! The ledger notes what was delivered, after the files are safe on their disk and at most once a
//! second. A restart goes on from there. With `--collect`, to change or remove an input again could
//! undo what a later job has done, so such a delivery ends only with its note. The directory is noted
//! under the nonce of the job before the core gets the job, so no crash leaves a job without its
//! directory.

pub mod collect;
mod destination;
mod disks;
mod makers;
mod places;
mod rights;
mod sent;
mod stamps;
mod state;
pub mod target;
mod trees;
mod write;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use filch_api::{Delivery as View, EventKind};
use filch_core::view::Winner;
use filch_ledger::LedgerError;
use filch_types::fact::PinRun;
use filch_types::ranges::Range;
use filch_types::wire::JobState;
use filch_types::{JobId, Manifest, NodeId, Nonce, text};
use parking_lot::Mutex;
use rustix::fs::{FileType, Stat};
use tokio::sync::{Notify, Semaphore};
use walkdir::WalkDir;

use crate::events::Happening;
use crate::tools::Tools;
pub use destination::Destination;
pub use makers::Makers;
use places::Places;
pub(crate) use places::is_temporary;
use stamps::Stamps;
pub use state::Note;
use state::{Doubt, Progress};
pub use target::{DeliverError, Target};
pub use write::{Outcome, write_somehow};

/// Maximum number of jobs whose files are written at the same time.
const AT_WORK: u32 = 32;
/// Usual number of such jobs, and the time after which another one joins them: their directories may be on a server that is gone.
const TURNS: (usize, Duration) = (2, Duration::from_secs(2));
/// Maximum number of result batches whose files are in memory at the same time.
const RESULT_BATCHES: usize = 8;
/// Time between two notes about a job. Before each, everything that was written is synced.
const PACE: Duration = Duration::from_secs(1);
/// Prefix of the keys of notes in the ledger; the nonce follows.
pub const PREFIX: &str = "deliver/";

/// Deliveries of all jobs that were submitted here with a directory.
pub struct Deliveries {
    tools: Arc<Tools>,
    jobs: Mutex<HashMap<JobId, Arc<JobDelivery>>>,
    at_work: Semaphore,
    turns: Semaphore,
    shared: Shared,
}

/// What all deliveries of a node know of the files here.
#[derive(Clone, Default)]
pub struct Shared {
    stamps: Arc<Stamps>,
    places: Arc<Places>,
    disks: Arc<disks::Disks>,
}

struct JobDelivery {
    makers: Arc<Makers>,
    nonce: Nonce,
    manifest: Arc<Manifest>,
    progress: Mutex<Progress>,
    /// Time of the last note. Locked while the progress is noted, so that no older note replaces a newer one.
    noted: tokio::sync::Mutex<Option<Instant>>,
    /// Tells that no more files are being written, or that a note is.
    rests: Notify,
}

fn key(nonce: Nonce) -> String {
    format!("{PREFIX}{nonce}")
}

/// Returns the time of the last change of a file in milliseconds since 1970.
fn changed_ms(stat: &Stat) -> u64 {
    let ms = i128::from(stat.st_ctime) * 1000 + i128::from(stat.st_ctime_nsec) / 1_000_000;
    u64::try_from(ms).unwrap_or_default()
}

/// Returns how many output files for the submitter the tasks in these ranges declare.
fn declared(manifest: &Manifest, ranges: impl Iterator<Item = Range>) -> u64 {
    let spec = &manifest.spec;
    let delivered = spec.steps.iter().enumerate().filter(|(_, step)| !step.internal);
    let all: Vec<(Range, u64)> =
        delivered.map(|(n, step)| (spec.step_range(n), step.outputs.len() as u64)).collect();
    ranges.flat_map(|r| all.iter().map(move |(g, n)| u64::from(g.intersect(r).len()) * n)).sum()
}

impl Deliveries {
    /// Continues with the notes about files that earlier jobs have written.
    pub fn new(tools: Arc<Tools>) -> Result<Arc<Self>, LedgerError> {
        let at_work = Semaphore::new(AT_WORK as usize);
        let stamps = Arc::new(Stamps::load(&tools.reader.metas(stamps::PREFIX)?));
        let shared =
            Shared { stamps, places: Arc::new(Places::new(tools.net.id())), disks: Arc::default() };
        Ok(Arc::new(Self {
            tools,
            jobs: Mutex::default(),
            at_work,
            turns: Semaphore::new(TURNS.0),
            shared,
        }))
    }

    /// Notes which job wrote which file, for the next start.
    pub fn note_files(&self) {
        // A private node has none.
        if !filch_disk::is_brief() {
            self.shared.stamps.save(|key, note| self.tools.disk.note(key, note));
        }
    }

    /// Returns when the last job that wants a file as it is here has read its inputs. Returns nothing if no
    /// job has written it, or if somebody has changed it since. For a directory, which ends with `/`, returns
    /// the latest such time or other change of a file in it.
    pub fn written_ms(&self, path: &str) -> Option<u64> {
        let at = text::to_path(path);
        if !path.ends_with('/') {
            return self.shared.stamps.last(&rustix::fs::lstat(&*at).ok()?);
        }
        let mut latest = 0;
        for entry in WalkDir::new(at).min_depth(1) {
            let stat = rustix::fs::lstat(entry.ok()?.path()).ok()?;
            if FileType::from_raw_mode(stat.st_mode) != FileType::Directory {
                latest = latest.max(self.shared.stamps.last(&stat).unwrap_or(changed_ms(&stat)));
            }
        }
        Some(latest)
    }

    /// Returns an empty list of who made the files of a job.
    pub fn makers(&self, job: JobId) -> Arc<Makers> {
        Arc::new(Makers::new(job, self.shared.clone()))
    }

    /// Checks that files can be written into a directory.
    pub fn check(&self, to: &Destination) -> Result<(), DeliverError> {
        let target = Target::open(to, self.tools.store.clone(), self.shared.clone())?;
        target
            .check_writable()
            .map_err(|e| DeliverError::Failed(format!("{}: {}", to.dir.display(), e)))
    }

    /// Notes durably the directory of a job that is about to be submitted. If the nonce is
    /// submitted again, the new directory replaces the old one.
    pub async fn announce(&self, nonce: Nonce, to: &Destination) -> Result<(), String> {
        let kept = Note::new(to.clone());
        self.tools.disk.note_durably(key(nonce), Some(kept.encode())).await
    }

    /// Removes the note of a submit that failed.
    pub fn withdraw(&self, nonce: Nonce) {
        self.tools.disk.note(key(nonce), None);
    }

    /// Begins to deliver the results of a job, now that it has an id.
    pub fn begin(self: &Arc<Self>, id: JobId, manifest: Arc<Manifest>, to: &Destination) {
        if self.find(id).is_none_or(|job| job.progress.lock().kept.to.dir != to.dir) {
            self.take_up(id, manifest, Note::new(to.clone()));
        }
    }

    /// Goes on with the deliveries in the notes after a restart. Drops notes of jobs that are not
    /// known any more.
    pub fn resume(
        self: &Arc<Self>,
        notes: Vec<(String, Vec<u8>)>,
        jobs: Vec<(JobId, Arc<Manifest>)>,
    ) {
        let mut by_nonce: HashMap<String, (JobId, Arc<Manifest>)> =
            jobs.into_iter().map(|(id, m)| (key(m.nonce), (id, m))).collect();
        for (key, value) in notes {
            match (by_nonce.remove(&key), Note::decode(&value)) {
                (Some((id, manifest)), Some(kept)) => self.take_up(id, manifest, kept),
                (None, _) | (_, None) => self.tools.disk.note(key, None),
            }
        }
    }

    fn take_up(self: &Arc<Self>, id: JobId, manifest: Arc<Manifest>, kept: Note) {
        let all = Range::new(0, manifest.spec.total());
        if kept.doubt.is_some() {
            target::distrust_memory();
        }
        let mut progress = Progress::from(kept);
        progress.look_at(all);
        let (nonce, makers) = (manifest.nonce, self.makers(id));
        let (progress, (noted, rests)) = (Mutex::new(progress), Default::default());
        let job = Arc::new(JobDelivery { makers, nonce, manifest, progress, noted, rests });
        self.jobs.lock().insert(id, job);
        self.wake(id);
    }

    fn find(&self, id: JobId) -> Option<Arc<JobDelivery>> {
        self.jobs.lock().get(&id).cloned()
    }

    /// Takes note of results that became final. Called for every job; does not block.
    pub fn finals(self: &Arc<Self>, id: JobId, runs: &[PinRun]) {
        let Some(job) = self.find(id) else { return };
        {
            let mut progress = job.progress.lock();
            for r in runs {
                progress.look_at(r.range());
            }
        }
        self.wake(id);
    }

    pub fn state(self: &Arc<Self>, id: JobId, state: JobState) {
        if state == JobState::Deleted
            && let Some(job) = self.jobs.lock().remove(&id)
        {
            self.withdraw(job.nonce);
        }
    }

    /// Returns the progress of a delivery, if this node delivers the job.
    pub fn view(&self, id: JobId) -> Option<View> {
        let job = self.find(id)?;
        let progress = job.progress.lock();
        let mut view = progress.kept.view();
        view.pending = declared(&job.manifest, progress.open());
        Some(view)
    }

    /// Returns the directory of a job, if this node delivers it.
    pub fn destination(&self, id: JobId) -> Option<Destination> {
        Some(self.find(id)?.progress.lock().kept.to.clone())
    }

    /// Takes note that a fetch has written all files of a job, with this `outcome`. If that was into its own directory, forgets those that
    /// could not be written.
    pub fn made_up_for(self: &Arc<Self>, id: JobId, outcome: &Note) {
        let Some(job) = self.find(id) else { return };
        let mut progress = job.progress.lock();
        let (is_idle, kept) = (progress.idle(), &mut progress.kept);
        let (is_home, lacks) = (kept.to.dir == outcome.to.dir, kept.view().failed > 0);
        match &mut kept.doubt {
            Some(doubt) if !is_home && outcome.view().files > 0 => doubt.is_made_up_for = true,
            None if is_home && is_idle && lacks => {
                *kept = outcome.clone().with_destination(kept.to.clone());
            }
            _ => return,
        }
        if progress.plan_note() {
            self.note_soon(id, job.clone());
        }
    }

    /// Returns what a failed sync of the directory of a job has left.
    pub fn doubt(&self, id: JobId) -> Option<Doubt> {
        self.find(id)?.progress.lock().kept.doubt.clone()
    }

    /// Returns true if everything that is final is delivered, and noted if it has changed inputs.
    pub fn idle(&self, id: JobId) -> bool {
        self.find(id).is_none_or(|job| {
            let progress = job.progress.lock();
            progress.idle() && !progress.owes_note()
        })
    }

    /// Waits for up to a second until a delivery is [idle](Self::idle). A note that it lacks for that is written at once.
    pub async fn settle(self: &Arc<Self>, id: JobId) {
        let Some(job) = self.find(id) else { return };
        let settled = async {
            loop {
                let rests = job.rests.notified();
                if self.idle(id) {
                    return;
                }
                if job.progress.lock().lacks_only_note() {
                    let (me, job) = (self.clone(), job.clone());
                    tokio::spawn(async move { me.note(id, &job).await });
                }
                rests.await;
            }
        };
        let _ = tokio::time::timeout(PACE, settled).await;
    }

    /// Waits until all that is delivered is noted. Nothing is delivered after that.
    pub async fn end(&self) {
        let _ = self.at_work.acquire_many(AT_WORK).await.map(|permits| permits.forget());
        let jobs: Vec<_> = self.jobs.lock().iter().map(|(id, job)| (*id, job.clone())).collect();
        for (id, job) in jobs {
            self.note(id, &job).await;
        }
    }

    /// Starts a task that delivers the job, unless one runs.
    fn wake(self: &Arc<Self>, id: JobId) {
        let Some(job) = self.find(id) else { return };
        if !job.progress.lock().start() {
            return;
        }
        let me = self.clone();
        self.tools.runtime.spawn(async move { me.work(id, job).await });
    }

    async fn work(self: Arc<Self>, id: JobId, job: Arc<JobDelivery>) {
        while self.work_on(id, &job).await {
            if tokio::time::timeout(PACE, self.tools.ending.cancelled()).await.is_ok() {
                return;
            }
        }
        job.rests.notify_waiters();
    }

    /// Delivers what is final. Returns true if some files have to be tried again.
    async fn work_on(self: &Arc<Self>, id: JobId, job: &Arc<JobDelivery>) -> bool {
        let _turn = tokio::time::timeout(TURNS.1, self.turns.acquire()).await;
        let Ok(_permit) = self.at_work.acquire().await else { return false };
        loop {
            let Some(span) = job.progress.lock().next(collect::SPAN) else { return false };
            let Some(files) = self.deliver(id, job, span).await else {
                job.progress.lock().look_at(span);
                return true;
            };
            if files > 0 {
                self.tools.stats.files_delivered.add(files);
                let dir = job.progress.lock().kept.to.dir.display().to_string();
                self.tools
                    .events
                    .tell(Happening::Node(Some(id), EventKind::Delivered { files, dir }));
            }
            if job.progress.lock().plan_note() {
                self.note_soon(id, job.clone());
            }
        }
    }

    /// Notes what is delivered, but not at once if that was done just now.
    fn note_soon(self: &Arc<Self>, id: JobId, job: Arc<JobDelivery>) {
        // Whoever waits must not keep the node's data directory locked.
        let me = Arc::downgrade(self);
        self.tools.runtime.spawn(async move {
            let last = *job.noted.lock().await;
            if let Some(last) = last {
                tokio::time::sleep_until((last + PACE).into()).await;
            }
            if let Some(me) = me.upgrade() {
                me.note(id, &job).await;
            }
        });
    }

    /// Delivers what is final in the span. The rest is reported later by `finals`. Returns the number of files; `None` if some cannot be had now.
    async fn deliver(&self, id: JobId, job: &Arc<JobDelivery>, span: Range) -> Option<u64> {
        let (winners, from) = self
            .tools
            .driver
            .read(move |n| {
                let from: Vec<NodeId> = n.job(id).map(|j| j.replicas).unwrap_or_default();
                let me = n.id();
                let winners: Vec<Winner> =
                    n.winners(id, span, usize::MAX).into_iter().filter(|w| w.is_final).collect();
                (winners, from.into_iter().filter(|p| *p != me).collect::<Vec<_>>())
            })
            .await
            .unwrap_or_default();
        let winners = job.progress.lock().undelivered(winners);
        let mut files = 0;
        for part in winners.chunks(RESULT_BATCHES) {
            let tasks: Vec<Range> = part.iter().map(|w| w.tasks).collect();
            if declared(&job.manifest, tasks.iter().copied()) > 0 {
                files += self.deliver_part(id, job, part.to_vec(), &from).await?;
            }
            job.progress.lock().delivered(&tasks);
        }
        Some(files)
    }

    async fn deliver_part(
        &self,
        id: JobId,
        job: &Arc<JobDelivery>,
        winners: Vec<Winner>,
        from: &[NodeId],
    ) -> Option<u64> {
        let result_batches = self.tools.result_batches.clone();
        let files =
            tokio::task::spawn_blocking(move || collect::files(&result_batches, id, &winners))
                .await;
        let written = match files.map_err(|e| e.to_string()).and_then(|f| f) {
            Ok(mut files) => {
                files.retain(|left| job.manifest.spec.delivers(left.task));
                let to = job.progress.lock().kept.to.clone();
                let mut disk = job.progress.lock().unsynced.clone();
                if disk.is_none() && !files.is_empty() {
                    let (dir, disks) = (to.dir.clone(), self.shared.disks.clone());
                    disk = tokio::task::spawn_blocking(move || disks.before(&dir))
                        .await
                        .unwrap_or_default();
                }
                let written =
                    write_somehow(&self.tools, &job.manifest, &to, &job.makers, files, from).await;
                if written.files > 0 {
                    // A note may have taken it meanwhile.
                    job.progress.lock().unsynced = disk;
                }
                written
            }
            Err(why) => Outcome { problems: vec![("results".into(), why)], ..Outcome::default() },
        };
        job.progress.lock().has_met_inputs |= written.has_met_inputs;
        if job.progress.lock().waits(written.obstacle.is_some()) {
            return None;
        }
        job.progress.lock().kept.add(&written);
        for (path, why) in written.problems {
            tracing::warn!(job = ?id, path, why, "an output file could not be delivered");
            let event = EventKind::DeliveryFailed { path, why };
            self.tools.events.tell(Happening::Node(Some(id), event));
        }
        Some(written.files)
    }

    /// Syncs the directory and then notes what is delivered, unless a note says it already.
    async fn note(&self, id: JobId, job: &Arc<JobDelivery>) {
        let mut noted = job.noted.lock().await;
        let Some(kept) = job.progress.lock().note() else { return };
        *noted = Some(Instant::now());
        self.write_note(id, job, kept).await;
        job.progress.lock().noted();
        job.rests.notify_waiters();
    }

    async fn write_note(&self, id: JobId, job: &Arc<JobDelivery>, mut kept: Note) {
        let (dir, disk) = (kept.to.dir.clone(), job.progress.lock().unsynced.take());
        let has_files = disk.is_some() || kept.view().files > 0;
        let disks = self.shared.disks.clone();
        let synced = tokio::task::spawn_blocking(move || disks.sync(&dir, disk));
        self.note_files();
        let Ok(synced) = synced.await else { return };
        if let Some(why) = synced.err().filter(|_| has_files && kept.doubt.is_none()) {
            tracing::warn!(job = ?id, why, "the disk of the output files has failed: they may be damaged");
            target::distrust_memory();
            kept.doubt = Some(Doubt { why, is_made_up_for: false });
            job.progress.lock().kept.doubt.clone_from(&kept.doubt);
        }
        if !self.find(id).is_some_and(|now| Arc::ptr_eq(&now, job)) {
            return;
        }
        let (key, value) = (key(job.nonce), Some(kept.encode()));
        let is_awaited = job.progress.lock().owes_note();
        if !is_awaited || self.tools.disk.note_durably(key.clone(), value.clone()).await.is_err() {
            // On a full disk, this one is written when there is room.
            self.tools.disk.note(key, value);
        }
    }
}
