//! Makes room on the disk.
//!
//! When the disk is full, what came only for a client goes first. Then the copies of finished jobs go whose results were fetched or delivered, then those of other nodes' jobs. Others go
//! on keeping theirs; only a job that no other node keeps is removed. A keeper that is away counts: the job stays until it is back.

use std::collections::HashMap;
use std::path::Path;
use std::time::Duration;

use filch_api::{Prunable, Wanter};
use filch_core::Input;
use filch_core::view::Role;
use filch_disk::Size;
use filch_types::{JobId, Load};
use tokio::time::Instant;

use super::{Keeper, living_peers};
use crate::store::ended::READING;
use crate::store::sweep::{MINUTES_IN_NEED, sweep};

/// Number of free bytes below which no job is taken.
const LEAST: u64 = Load::LEAST;
/// Number of jobs that are given up at once for want of room, if they are large enough.
const MANY: u64 = 50;
/// Time between two looks whether another caller has made room.
const LOOK: Duration = Duration::from_millis(50);
/// Time in which nodes that are there answer.
const ANSWER: Duration = Duration::from_millis(500);
/// Least time between two sweeps for want of room.
const SWEEP: Duration = Duration::from_secs(30);

impl Keeper {
    /// Returns how many bytes are free and how many should be.
    pub(super) fn room(&self) -> Option<(u64, u64)> {
        let space = self.tools.store.space()?;
        Some((space.free, Load::kept_free(space.total).max(self.tools.store.reserve())))
    }

    /// Checks whether there is room for a new job. If there is little, old jobs are removed meanwhile, and if there is none, before.
    /// Returns the reason if there is no room.
    pub async fn room_for_a_job(&self, dir: &Path) -> Result<(), String> {
        let Some((free, wanted)) = self.room().filter(|(free, wanted)| free < wanted) else {
            return Ok(());
        };
        if free >= LEAST.max(2 * self.tools.store.reserve()) {
            self.short.notify_one();
            return Ok(());
        }
        if self.needs(wanted).await || free >= LEAST {
            return Ok(());
        }
        let (free, least) = (Size(free), Size(LEAST));
        Err(format!("{} has {free} free, and a new job needs {least}", dir.display()))
    }

    /// Makes `want` bytes free for a write that is refused otherwise: by finished jobs, by what no job holds, and last by results that were read
    /// and may be asked for again. Returns whether it did.
    pub async fn needs(&self, want: u64) -> bool {
        if self.make_room(want, false).await {
            return true;
        }
        let is_due = {
            let mut swept = self.swept.lock();
            let is_due = swept.is_none_or(|at| at.elapsed() >= SWEEP);
            *swept = if is_due { Some(Instant::now()) } else { *swept };
            is_due
        };
        if is_due {
            sweep(&self.tools, MINUTES_IN_NEED).await;
        }
        (is_due || self.ended.lock().has_wanters()) && self.make_room(want, true).await
    }

    /// Makes `want` bytes free on the disk, for one caller at a time. Returns whether they are.
    pub(super) async fn make_room(&self, want: u64, with_wanted: bool) -> bool {
        let free = || self.tools.store.usage().free;
        let _one = loop {
            match tokio::time::timeout(LOOK, self.making.lock()).await {
                Ok(one) => break one,
                // Another caller wants more, and has made enough for this one.
                Err(_) if free() >= want => return true,
                Err(_) => {}
            }
        };
        // Another request may have made the room in the meantime.
        if free() < want {
            self.remove_spare_copies().await;
        }
        free() >= want || self.give_up_jobs(want, with_wanted).await
    }

    /// Gives up copies of finished jobs whose results were fetched until `want` bytes are free on the disk: first those that nobody
    /// has used for the longest time, those that can be retried last, and small ones only if the others are not enough. Gives up none if
    /// that cannot be reached.
    async fn give_up_jobs(&self, want: u64, with_wanted: bool) -> bool {
        let free = || self.tools.store.usage().free;
        let now = free();
        let mut found = self.all_finished().await;
        found.retain(|f| (f.own || f.passed_on) && (f.job.fetched || with_wanted && f.is_wanted));
        found.retain(|f| !f.is_left_alone);
        // What somebody still reads goes in a moment; after a restart it stays for longer.
        // Nobody waits for that before wanted results were looked at.
        let (begin, waits) = (Instant::now(), with_wanted || !self.ended.lock().has_wanters());
        let soon = if waits { begin + READING } else { begin };
        found.retain(|f| f.in_use <= soon);
        let in_use: HashMap<JobId, Instant> = found.iter().map(|f| (f.job.job, f.in_use)).collect();
        let mut jobs: Vec<Prunable> = found.into_iter().map(|f| f.job).collect();
        jobs.sort_by_key(|job| (!job.is_done_with(), in_use.get(&job.job)));
        jobs.extend(self.of_others().await);
        let mut jobs = self.with_sizes(jobs).await;
        jobs.sort_by_cached_key(|job| {
            let is_small = job.bytes < want.saturating_sub(now) / MANY;
            let is_read = in_use.get(&job.job).is_some_and(|until| *until > begin);
            (if with_wanted { self.turn(job, is_read, is_small) } else { 0 }, is_small)
        });
        let all: u64 = jobs.iter().map(|job| job.bytes).sum();
        if now.saturating_add(all) < want {
            return false;
        }
        let mut left: Vec<&Prunable> = jobs.iter().filter(|job| job.bytes > 0).collect();
        for again in [false, true] {
            if again {
                // The others get the time to say that they have everything.
                tokio::time::sleep(ANSWER).await;
            }
            for job in std::mem::take(&mut left) {
                let (name, freed) = (&job.name, Size(job.bytes));
                if let Some(until) = in_use.get(&job.job) {
                    tokio::time::sleep_until(*until).await;
                    // A task may have ended meanwhile, and its files are gone.
                    if free() >= want {
                        return true;
                    }
                    if self.is_awaited(job.job).await || self.ended.lock().is_in_use(job.job) {
                        continue;
                    }
                }
                if in_use.contains_key(&job.job) && self.is_last_keeper(job.job).await {
                    if self.remove(job).await {
                        tracing::info!(job = ?job.job, name, %freed, "removed: the disk is full, and no other node keeps it");
                    }
                } else if self.leave(job.job).await {
                    // Whether the jobs of others were fetched is known there.
                    if in_use.contains_key(&job.job) {
                        self.ended.lock().left(job.job, self.tools.passed.now_ms());
                    }
                    tracing::info!(job = ?job.job, name, %freed, "no longer kept here: the disk is full, and other nodes keep it");
                } else {
                    left.push(job);
                }
                if free() >= want {
                    return true;
                }
            }
            if left.is_empty() {
                break;
            }
        }
        false
    }

    /// Returns how late a job is given up, if wanted results go too. Only those of a program that runs are worth a wait for a reader.
    fn turn(&self, job: &Prunable, is_read: bool, is_small: bool) -> u8 {
        let is_wanted = |by| !job.fetched && self.ended.lock().is_wanted(job.job, by);
        match (is_read, is_small) {
            (true, true) => 4,
            _ if is_wanted(Wanter::Program) => 3,
            (true, false) => 2,
            _ => is_wanted(Wanter::Anybody).into(),
        }
    }

    /// Returns true if a submit waits for the job, or if that is unknown. One may have come back since the job was chosen.
    async fn is_awaited(&self, job: JobId) -> bool {
        let awaited = move |n: &filch_core::Node| n.job(job).is_some_and(|view| view.awaited);
        self.tools.driver.read(awaited).await.unwrap_or(true)
    }

    /// Returns true if no other node keeps the job at this moment, and false if that is unknown.
    async fn is_last_keeper(&self, job: JobId) -> bool {
        let others = self.tools.driver.read(move |n| n.other_keepers(job)).await;
        others.ok().flatten().is_some_and(|others| others.is_empty())
    }

    /// Removes the blobs that came here only for clients or tasks which have read them.
    async fn remove_spare_copies(&self) {
        let Some(due) = self.tools.spare.due() else { return };
        tokio::time::sleep_until(due).await;
        let (store, ids) = (self.tools.store.clone(), self.tools.spare.take(due));
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || store.discard(ids)).await {
            tracing::warn!(%error, "blobs that clients have read cannot be removed");
        }
    }

    /// Returns finished jobs that were submitted to other nodes, which are there and keep them: a copy here can go.
    async fn of_others(&self) -> Vec<Prunable> {
        let me = self.tools.net.id();
        let kept = move |n: &filch_core::Node| {
            let there = living_peers(n);
            let mut jobs = n.jobs();
            jobs.retain(|j| j.state.is_over() && j.role == Role::Replica && j.owner != me);
            jobs.retain(|j| j.data.is_none());
            jobs.retain(|j| there.contains(&j.owner) && !j.passed_on);
            jobs
        };
        let jobs = self.tools.driver.read(kept).await.unwrap_or_default().into_iter();
        let (ended_ms, bytes, fetched) = (0, 0, true);
        jobs.map(|j| Prunable {
            job: j.job,
            name: j.name,
            state: j.state,
            ended_ms,
            bytes,
            fetched,
        })
        .collect()
    }

    /// Gives up the copy of a job here, if others have everything.
    pub(super) async fn leave(&self, job: JobId) -> bool {
        self.give_up(job, move |client| Input::Leave { client, job }).await
    }
}
