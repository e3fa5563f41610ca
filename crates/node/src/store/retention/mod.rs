//! Removes finished jobs some time after their end. The ledger notes when each job ended and whether
//! a client has read its results. A node removes only jobs that were submitted to it, and old ones
//! whose node is long gone or keeps them no longer: the fact that deletes a job removes it from all other
//! nodes, too.

mod absences;
mod count;
mod room;

use std::cmp::Reverse;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use filch_api::{JobState, Prunable, Removed, Wanter};
use filch_core::Input;
use filch_core::io::{ClientId, Reply};
use filch_core::view::{JobView, Role};
use filch_ledger::LedgerError;
use filch_types::{JobId, NodeId};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use self::absences::Absences;
use super::ended::{self, Ended, ReaderEvent};
use crate::clock::Clock;
use crate::delivery::Deliveries;
use crate::tools::Tools;

/// Key of the note about jobs that were removed automatically.
const REMOVED: &str = "removed";

/// Maximum time between two searches for jobs that are old enough.
const PACE: Duration = Duration::from_secs(3600);
/// Time between the end of a job and its note.
const SETTLE: Duration = Duration::from_secs(1);
/// Factor by which jobs stay longer if nobody has fetched their results.
const UNFETCHED: u32 = 3;
/// Time between two looks at whether room is short: other programs take some, and keepers come back who allow a copy to go.
const LOOK_AT_DISK: Duration = Duration::from_secs(15);
/// Time for which a node remembers a job that it has given up, if jobs are kept for ever.
const LEFT: Duration = Duration::from_secs(30 * 24 * 3600);
/// Time limit for the removal of a job.
const PATIENCE: Duration = Duration::from_secs(30);

/// A finished job that may be removed.
struct Finished {
    /// True if it was submitted here.
    own: bool,
    /// True if the node that it was submitted to needed the room, and keeps it no longer.
    passed_on: bool,
    /// Node that it was submitted to, if that is away and still keeps it.
    absent: Option<NodeId>,
    /// True if that node was removed from the cluster. One that is merely no member may be of a cluster to which this machine returns.
    is_orphan: bool,
    /// True if other nodes may keep it, and all of them are away: the copy here cannot go without theirs.
    is_left_alone: bool,
    /// Time until which a client may still read it.
    in_use: Instant,
    /// True if its results were read, but will be asked for again: they do not count as fetched.
    is_wanted: bool,
    /// True if a call that has not ended takes one of its results.
    is_needed: bool,
    /// True if a program has left a long result here, which its open or later calls may take.
    is_held: bool,
    /// True if it has calls of a program that still runs.
    is_attended: bool,
    /// Time since its end.
    age: Duration,
    job: Prunable,
}

/// Returns the account and the program of a job with calls.
fn caller(job: &JobView) -> Option<(String, String)> {
    let spec = &job.manifest.as_ref()?.spec;
    (!spec.program.is_empty()).then(|| (spec.account.clone(), spec.program.clone()))
}

fn living_peers(node: &filch_core::Node) -> HashSet<NodeId> {
    node.peers().into_iter().filter(|p| p.alive).map(|p| p.id).collect()
}

/// The calls that have not ended.
struct OpenCalls {
    callers: HashSet<(String, String)>,
    /// Jobs whose results they take.
    needed: HashSet<JobId>,
}

impl OpenCalls {
    fn of(jobs: &[JobView]) -> Self {
        let open = || jobs.iter().filter(|j| !j.state.is_over() && caller(j).is_some());
        let needed = open().flat_map(|j| &j.after).map(|(job, _)| *job).collect();
        Self { callers: open().filter_map(caller).collect(), needed }
    }

    fn has_caller_of(&self, job: &JobView) -> bool {
        caller(job).is_some_and(|caller| self.callers.contains(&caller))
    }
}

/// What the core says about the jobs that may be removed here.
struct Candidates {
    jobs: Vec<JobView>,
    /// All jobs, also the others.
    known: HashSet<JobId>,
    open: OpenCalls,
    /// Those whose other keepers are all away.
    alone: HashSet<JobId>,
}

impl Candidates {
    fn of(n: &filch_core::Node) -> Self {
        let there = living_peers(n);
        let mut jobs = n.jobs();
        // That results were fetched must outlast a time in which the job cannot go, such as that until it is accepted.
        let known: HashSet<JobId> = jobs.iter().map(|j| j.job).collect();
        let open = OpenCalls::of(&jobs);
        jobs.retain(|j| j.state.is_over() && j.role == Role::Replica && !j.awaited);
        // Named data stay until somebody removes them.
        jobs.retain(|j| j.data.is_none());
        jobs.retain(|j| !there.contains(&j.owner) || j.passed_on);
        let is_left_alone = |job: &JobId| {
            let others = n.other_keepers(*job).unwrap_or_default();
            !others.is_empty() && !others.iter().any(|id| there.contains(id))
        };
        let alone: HashSet<JobId> = jobs.iter().map(|j| j.job).filter(is_left_alone).collect();
        Self { jobs, known, open, alone }
    }
}

/// Removes finished jobs, as the module describes.
pub struct Keeper {
    tools: Arc<Tools>,
    /// Tell whether the output files of a job are complete.
    deliveries: Arc<Deliveries>,
    /// Time that a finished job stays; for ever if absent.
    keep: Option<Duration>,
    /// Number of jobs above which finished ones go earlier.
    keep_jobs: usize,
    /// Lock that is held while they go, with the time before which nobody looks for them again.
    thinning: tokio::sync::Mutex<Instant>,
    ended: Mutex<Ended>,
    removed: Mutex<Removed>,
    /// Notified when a job has ended that is not noted yet.
    news: Notify,
    /// Notified when there is less room than there should be.
    short: Notify,
    /// Lock that lets only one caller make room at a time.
    making: tokio::sync::Mutex<()>,
    /// Time of the last sweep for want of room.
    swept: Mutex<Option<Instant>>,
}

impl Keeper {
    /// Continues with the state in the notes, and the jobs that the node has `restored`.
    pub fn new(
        tools: Arc<Tools>,
        deliveries: Arc<Deliveries>,
        (keep, keep_jobs): (Option<Duration>, usize),
        restored: impl Iterator<Item = JobId>,
    ) -> Result<Arc<Self>, LedgerError> {
        let disk = tools.disk.clone();
        let note = move |key, value| {
            // Notes are for the next start of the node, which a private one does not have.
            if !filch_disk::is_brief() {
                disk.note(key, value);
            }
        };
        let notes = tools.reader.metas(ended::PREFIX)?;
        let mut ended = Ended::new(&notes, tools.passed.now_ms(), Box::new(note));
        ended.restore(restored);
        let removed = tools.reader.meta(REMOVED)?;
        let removed = removed.and_then(|note| serde_json::from_slice(&note).ok());
        Ok(Arc::new(Self {
            tools,
            deliveries,
            keep,
            keep_jobs,
            thinning: tokio::sync::Mutex::new(Instant::now()),
            ended: Mutex::new(ended),
            removed: Mutex::new(removed.unwrap_or_default()),
            news: Notify::new(),
            short: Notify::new(),
            making: tokio::sync::Mutex::default(),
            swept: Mutex::default(),
        }))
    }

    /// Returns the counts of jobs that the node removed by itself.
    pub fn removed(&self) -> Removed {
        self.removed.lock().clone()
    }

    /// Takes note that the job reached another state. Does not block.
    pub fn state(&self, job: JobId, state: JobState) {
        if state.is_over() {
            self.ended.lock().add(job, self.tools.passed.now_ms());
            self.news.notify_one();
        }
    }

    /// Takes note that all results of a job that is over have reached somebody.
    pub fn fetched(&self, job: JobId) {
        self.ended.lock().fetched(job, self.tools.passed.now_ms());
    }

    /// Takes note that somebody will ask for the results of a job later.
    pub fn want(&self, job: JobId, by: Wanter) {
        self.ended.lock().want(job, by);
    }

    /// Takes note of what has happened to a client that gives a receipt.
    pub fn on_reader(&self, job: JobId, event: ReaderEvent) {
        self.ended.lock().on_reader(job, event, self.tools.passed.now_ms());
    }

    /// Takes note that a client reads something that the results of a job name.
    pub fn touch(&self, job: JobId) {
        self.ended.lock().touch(job);
    }

    /// Returns whether this node has given up its copy of a job of its own, whose results were fetched.
    pub fn has_left(&self, job: JobId) -> bool {
        self.ended.lock().has_left(job)
    }

    /// Returns the finished jobs that were submitted here, or to a node that is away or keeps them no longer: the oldest first, without their sizes.
    async fn all_finished(&self) -> Vec<Finished> {
        let me = self.tools.net.id();
        // Without an answer the state is unknown, so nothing is removed.
        let Ok(Candidates { jobs, known, open, alone }) =
            self.tools.driver.read(Candidates::of).await
        else {
            return Vec::new();
        };
        let removed = self.tools.net.members().removed();
        let (passed, mut all) = (&self.tools.passed, self.ended.lock());
        let now_ms = passed.now_ms();
        all.retain(&known, self.keep.unwrap_or(LEFT), now_ms);
        let mut found: Vec<Finished> = jobs
            .into_iter()
            .map(|j| {
                let ended = *all.add(j.job, now_ms);
                let (own, passed_on) = (j.owner == me, j.passed_on);
                let is_attended = own
                    && j.manifest
                        .as_ref()
                        .is_some_and(|m| self.tools.attending.has(&m.spec.account));
                let is_read = !all.has_readers(j.job)
                    && self.deliveries.doubt(j.job).is_none_or(|doubt| doubt.is_made_up_for)
                    && (passed_on || ended.seen.unwrap_or_else(|| self.has_delivered(&j)));
                let is_needed = open.needed.contains(&j.job);
                let is_held = all.is_wanted(j.job, Wanter::Program)
                    && (is_attended || open.has_caller_of(&j));
                let is_wanted =
                    is_read && (is_needed || is_held || all.is_wanted(j.job, Wanter::Anybody));
                let job = Prunable {
                    job: j.job,
                    state: j.state,
                    ended_ms: passed.wall_ms(ended.at),
                    bytes: 0,
                    fetched: is_read && !is_wanted,
                    name: j.name,
                };
                let (age, in_use) = (ended.age(now_ms), ended.in_use);
                let absent = (!own && !passed_on).then_some(j.owner);
                let is_left_alone = alone.contains(&j.job);
                Finished {
                    own,
                    passed_on,
                    absent,
                    is_orphan: absent.is_some_and(|owner| removed.contains(&owner)),
                    is_left_alone,
                    in_use,
                    is_wanted,
                    is_needed,
                    is_held,
                    is_attended,
                    age,
                    job,
                }
            })
            .collect();
        all.note_news();
        found.sort_by_key(|f| (Reverse(f.age), f.job.job));
        found
    }

    /// Returns the jobs that ended at least `age` ago. A program that runs may give each of its results to another call, so they are not fetched yet.
    pub async fn prunable(&self, age: Duration) -> Vec<Prunable> {
        let found = self.all_finished().await.into_iter();
        let found = found.filter(|f| f.own || f.is_orphan || f.passed_on);
        // Whether one runs on another node is not known here.
        let job = |f: Finished| {
            let may_be_wanted = f.is_attended || f.passed_on && !f.own;
            Prunable { fetched: f.job.fetched && !may_be_wanted, ..f.job }
        };
        found.filter(|f| f.age >= age).map(job).collect()
    }

    /// Adds the sizes that removing these jobs would free.
    pub async fn with_sizes(&self, mut jobs: Vec<Prunable>) -> Vec<Prunable> {
        let ids: Vec<JobId> = jobs.iter().map(|job| job.job).collect();
        let store = self.tools.store.clone();
        match tokio::task::spawn_blocking(move || store.sizes(&ids)).await {
            Ok(Ok(sizes)) => jobs.iter_mut().zip(sizes).for_each(|(job, bytes)| job.bytes = bytes),
            Ok(Err(error)) => tracing::warn!(%error, "the sizes of jobs cannot be read"),
            Err(error) => tracing::error!(%error, "the sizes of jobs cannot be read"),
        }
        jobs
    }

    /// Returns true if nobody needs the job's results from here any more: all files were delivered,
    /// or the job was cancelled before it had any.
    fn has_delivered(&self, job: &JobView) -> bool {
        let done = job.counts.succeeded + job.counts.failed;
        let all = job.counts.finals >= done && self.deliveries.idle(job.job);
        let files = self.deliveries.view(job.job);
        let files = files.is_some_and(|d| d.files > 0 && d.pending == 0 && d.failed == 0);
        (all && files) || (job.state == JobState::Cancelled && done == 0)
    }

    /// Has the core give up a job, and removes its blobs. Returns whether it did.
    async fn give_up(
        &self,
        id: JobId,
        make: impl FnOnce(ClientId) -> Input + Send + 'static,
    ) -> bool {
        let call = async {
            let mut call = self.tools.driver.call(make).ok()?;
            matches!(call.next().await, Ok(Reply::Revoked(_))).then_some(())
        };
        if !matches!(tokio::time::timeout(PATIENCE, call).await, Ok(Some(()))) {
            return false;
        }
        let store = self.tools.store.clone();
        let released = tokio::task::spawn_blocking(move || store.release(id)).await;
        if let Ok(Err(error)) = released {
            tracing::warn!(%error, job = ?id, "the blobs of a removed job are still there");
        }
        true
    }

    /// Deletes a job everywhere.
    async fn remove(&self, job: &Prunable) -> bool {
        let id = job.job;
        if !self.give_up(id, move |client| Input::Revoke { client, job: id, delete: true }).await {
            tracing::warn!(job = ?id, "a finished job could not be removed");
            return false;
        }
        self.ended.lock().remove(id);
        let mut removed = self.removed.lock();
        (removed.jobs, removed.last_ms) = (removed.jobs + 1, Clock.wall_ms());
        let value = serde_json::to_vec(&*removed).ok();
        self.tools.disk.note(REMOVED, value);
        true
    }

    /// Notes which jobs ended, and regularly removes those that are old enough. Ends with the node.
    pub async fn run(self: Arc<Self>) {
        let ending = &self.tools.ending;
        let keep = self.keep.unwrap_or(Duration::MAX);
        let pace = keep.clamp(Duration::from_millis(100), PACE);
        let mut next = Instant::now() + pace;
        let mut absences = Absences::new(self.tools.reader.meta(absences::KEY).ok().flatten());
        let mut looks = tokio::time::interval_at(Instant::now() + LOOK_AT_DISK, LOOK_AT_DISK);
        looks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                () = ending.cancelled() => return,
                _ = looks.tick() => self.short.notify_one(),
                () = tokio::time::sleep_until(next) => {
                    self.remove_old(keep, &mut absences).await;
                    // Older ones are left to the sweep.
                    Instant::now().checked_sub(PACE).map(|then| self.tools.spare.take(then));
                    next = Instant::now() + pace;
                }
                () = self.short.notified() => {
                    self.thin().await;
                    if let Some((_, wanted)) = self.room() {
                        self.make_room(wanted, false).await;
                    }
                }
                () = self.tools.spare.unused.notified() => self.short.notify_one(),
                () = self.news.notified() => {
                    // Other jobs may end at the same moment.
                    let _ = tokio::time::timeout(SETTLE, ending.cancelled()).await;
                    self.ended.lock().note_news();
                    self.short.notify_one();
                }
            }
        }
    }

    async fn remove_old(&self, keep: Duration, absences: &mut Absences) {
        let (all, now_ms) = (self.all_finished().await, self.tools.passed.now_ms());
        if absences.update(all.iter().filter_map(|f| f.absent), now_ms) {
            self.tools.disk.note(absences::KEY, absences.note());
        }
        for Finished { absent, age, job, .. } in all {
            // A node that is away may come back for the results.
            let age = absent.map_or(age, |owner| age.min(absences.of(owner, now_ms)));
            let soon = absent.is_none() && job.fetched;
            let limit = if soon { keep } else { keep.saturating_mul(UNFETCHED) };
            if age >= limit && self.remove(&job).await {
                tracing::info!(job = ?job.job, name = job.name, "removed: it ended long ago (`keep`)");
            }
        }
    }
}
