//! Read-only views: API, metrics, oracles.

use std::collections::{BTreeMap, BTreeSet};

use filch_types::jobs::Kept;
use filch_types::ranges::{Range, RangeMap, RangeSet};
use filch_types::wire::{JobState, LeaseRun, Summary};
use filch_types::{FactId, JobId, Load, NodeId, Nonce, Resources, StoreId, Usage};

use super::cx::Cx;
use super::job::Job;
use super::stewardship::Steward;
use super::{Node, RequestKind};
use crate::view::{
    Counters, Counts, Delay, Excluded, JobView, Leases, Missing, PeerView, Role, Waits, Winner,
};

/// Reason why a node runs no tasks of a job whose owner has no certificate.
const STRANGER: &str = "the job is of a node that never was a member of this cluster";

/// Limit on the unfinished result batches that a view looks at.
const RESULT_BATCHES_LOOKED_AT: usize = 64;

/// Limit on the nodes that a view names as excluded from a job.
const MAX_EXCLUDED_SHOWN: usize = 64;

fn told_excluded(s: &Summary) -> Vec<Excluded> {
    let all = s.excluded.iter().take(MAX_EXCLUDED_SHOWN);
    all.map(|(node, why)| Excluded { node: *node, why: why.clone(), again: None }).collect()
}

/// Returns whether a summary told of more than the facts here.
fn behind(job: &Job) -> bool {
    let told = |h: &Summary| {
        u64::from(h.succeeded) + u64::from(h.failed) > job.facts.fold().done().len()
            || (h.state != JobState::Active && job.state == JobState::Active)
    };
    job.sync
        .summary()
        .map_or(job.replication.role() == Role::Observer && job.facts.fold().digest().0 == 0, told)
}

/// Returns the state to show. For a helper it comes from a summary, as its own facts say nothing of
/// the end.
fn shown_state(job: &Job) -> JobState {
    match job.sync.summary() {
        Some(h) if job.state == JobState::Active && job.replication.role() == Role::Helper => {
            h.state
        }
        _ => job.state,
    }
}

/// Returns the tasks of a job by state according to a summary.
fn heard_counts(s: &Summary) -> Counts {
    let (total, succeeded, failed) =
        (u64::from(s.total), u64::from(s.succeeded), u64::from(s.failed));
    let open = total.saturating_sub(succeeded + failed);
    let counts = Counts { total, succeeded, failed, ..Counts::default() };
    if s.state != JobState::Active {
        return Counts { cancelled: open, ..counts };
    }
    let leased = u64::from(s.leased).min(open);
    let running = u64::from(s.running).min(leased);
    Counts { leased, running, queued: open - leased, ..counts }
}

/// Returns the view of a job that is known by a summary only.
fn heard_view(s: &Summary) -> JobView {
    let (summary, counts) = (s.clone(), heard_counts(s));
    let (holders, used) = (Vec::new(), Usage::default());
    let view = JobView::from(&Kept {
        summary,
        counts,
        k: 0,
        holders,
        used,
        jobs: 1,
        since_ms: s.created_ms,
        data: None,
    });
    JobView { excluded: told_excluded(s), ..view }
}

impl Job {
    /// Returns the tasks of the job by state.
    pub(super) fn counts(&self) -> Counts {
        let total = u64::from(self.facts.fold().total());
        let mut c = Counts {
            total,
            succeeded: self.facts.fold().succeeded(),
            failed: self.facts.fold().failed(),
            finals: self.facts.fold().pins().len(),
            blocked: self.facts.fold().waiting().len(),
            cancelled: self.facts.fold().skipped().len(),
            ..Counts::default()
        };
        // What a steward elsewhere said is newer than what a helper's or observer's own facts say.
        if let Some(h) = self.sync.summary().filter(|_| self.replication.role() != Role::Replica) {
            c.succeeded = c.succeeded.max(u64::from(h.succeeded));
            c.failed = c.failed.max(u64::from(h.failed));
        }
        let ended = c.succeeded + c.failed + c.cancelled;
        if matches!(self.state, JobState::Cancelled | JobState::Deleted) {
            c.blocked = 0;
            c.cancelled = total.saturating_sub(c.succeeded + c.failed);
        } else {
            let open = total.saturating_sub(ended + c.blocked);
            let begun = self.facts.fold().tree().rooted().len();
            let (leased, running) = match (self.stewardship.steward(), self.sync.summary()) {
                (Some(s), _) => (s.leased() + begun, s.running() + begun),
                (None, Some(h)) => (u64::from(h.leased), u64::from(h.running)),
                (None, None) => (self.work.running(), self.work.running()),
            };
            c.leased = leased.min(open);
            c.running = running.min(c.leased);
            c.queued = open - c.leased;
        }
        c
    }

    /// Returns the stores that hold the job, except those of nodes that are gone or still wait for its results.
    pub(super) fn holders_there(&self, cx: &Cx) -> Vec<(NodeId, StoreId)> {
        // Those who keep a job are connected. Others may have no connection to a node that is there.
        let member = self.replication.role() == Role::Replica;
        let away = |n: &NodeId| !cx.alive(*n) && (member || cx.peers.get(n).is_some());
        let gone = |n: &NodeId| away(n) || cx.removed.contains(n);
        let there = self.replication.holders().iter().filter(|(n, _)| !gone(n));
        let mut holders: Vec<(NodeId, StoreId)> =
            there.filter(|(n, _)| !self.is_filling(n, cx)).map(|(n, store)| (*n, *store)).collect();
        // A copy that gets its results from another one again is none without that.
        if self.facts.missing().any() && holders.len() > 1 {
            holders.retain(|(node, _)| *node != cx.me);
        }
        holders
    }

    fn view(&self, cx: &Cx) -> JobView {
        JobView {
            job: self.id,
            manifest: Some(self.manifest.clone()),
            name: self.manifest.spec.name.clone(),
            owner: self.manifest.owner,
            created_ms: self.manifest.created_ms,
            role: self.replication.role(),
            steward: self.stewardship.steward_id(),
            replicas: self.replication.replicas().to_vec(),
            passed_on: self.replication.passed_on(),
            awaited: self.replication.is_awaited(),
            holders: self.holders_there(cx),
            unable: self.replication.unable(),
            k: self.manifest.k,
            state: shown_state(self),
            counts: self.counts(),
            used: self.facts.fold().used(),
            running_here: self.work.running(),
            faulted: self.facts.fold().faulted(),
            blocked_by: match cx.keys.was_member(self.manifest.owner) {
                false if self.state == JobState::Active => Some(STRANGER.to_owned()),
                _ => self.work.blocked_by(cx.now).cloned(),
            },
            priority: self.manifest.spec.priority,
            after: self.facts.fold().awaited().iter().collect(),
            delay: self.delay(cx),
            excluded: self.excluded(cx),
            behind: behind(self) || self.members_ahead(cx).next().is_some(),
            lacks_final: self.facts.lacks_final(),
            jobs: 1,
            since_ms: self.manifest.created_ms,
            data: self.manifest.spec.data.clone(),
        }
    }

    /// Returns the nodes on which tasks of the job only fail, as its steward sees it.
    fn excluded(&self, cx: &Cx) -> Vec<Excluded> {
        match self.stewardship.steward() {
            Some(s) => s.excluded(cx.now, MAX_EXCLUDED_SHOWN),
            None => self.sync.summary().map(told_excluded).unwrap_or_default(),
        }
    }

    /// Returns the members that the owner waits for, once it is more than a matter of moments.
    fn delay(&self, cx: &Cx) -> Option<Delay> {
        if self.manifest.owner != cx.me {
            return None;
        }
        let (copies, uncompared) = (self.r() as u8, Vec::from_iter(self.unmet_members(cx)));
        if !uncompared.is_empty() && !self.pins.is_idle() {
            return Some(Delay { copies, missing: Vec::new(), uncompared });
        }
        let holders =
            self.pins.fewest(self.facts.fold(), &cx.me, self.r(), RESULT_BATCHES_LOOKED_AT)?;
        let unable = self.replication.unable();
        let why = |n: &NodeId| match cx.peers.get(n) {
            _ if cx.alive(*n) && unable.iter().any(|(node, _)| node == n) => Missing::DiskFull,
            None if *n == cx.me && cx.disk_is_full() => Missing::DiskFull,
            None if *n == cx.me => Missing::NoWord,
            Some(p) if p.alive() && p.disk_full() => Missing::DiskFull,
            Some(p) if p.alive() => Missing::NoWord,
            _ => Missing::Unreachable,
        };
        let missing: Vec<_> = self
            .replication
            .replicas()
            .iter()
            .filter(|n| !holders.contains_key(*n))
            .map(|n| (*n, why(n)))
            .collect();
        let known = missing.iter().any(|(_, why)| *why == Missing::DiskFull);
        let late = cx.now.since(self.pins.last_copy()) >= cx.cfg.timing.resend;
        (known || late).then_some(Delay { copies, missing, uncompared: Vec::new() })
    }
}

impl Node {
    /// Returns ids and names of the members that `peers` shows, without copying anything.
    pub fn peer_names(&self) -> impl Iterator<Item = (NodeId, &str)> {
        self.cx.peers.iter().filter_map(|(id, p)| Some((*id, p.hello()?.name.as_str())))
    }

    /// Returns all known members except this node.
    pub fn peers(&self) -> Vec<PeerView> {
        let view = |(id, p): (&NodeId, &super::peers::Peer)| {
            let h = p.hello()?;
            Some(PeerView {
                id: *id,
                name: h.name.clone(),
                store: h.store,
                machine: h.machine,
                slots: h.slots,
                has: h.has.clone(),
                alive: p.alive(),
                draining: h.draining,
                queued: p.queued(),
                idle: p.idle(),
                load: p.load(),
                disk_full: p.disk_full(),
                rtt_us: p.rtt().0,
            })
        };
        self.cx.peers.iter().filter_map(view).collect()
    }

    /// Returns the load of this machine, as last measured.
    pub fn load(&self) -> Option<Load> {
        self.cx.load()
    }

    /// Returns what this node says of itself: everything by which jobs choose nodes, and what it has for its tasks.
    pub fn own(&self) -> (&[String], &Resources) {
        (&self.cx.cfg.capabilities, self.cx.slots.has())
    }

    /// Returns whether this node takes no new work because its disk is full.
    pub fn disk_is_full(&self) -> bool {
        self.cx.disk_is_full()
    }

    /// Returns whether the disk holds up this job. What it has refused may be much larger, and belong to another one.
    pub fn lacks_room_for(&self, id: JobId) -> bool {
        let was_refused = |job: &Job| {
            job.facts.found_no_room(self.cx.now)
                || job.replication.unable().iter().any(|(n, _)| *n == self.cx.me)
        };
        self.cx.is_too_full_for_tasks()
            || self.cx.disk_is_full() && self.jobs.get(&id).is_none_or(|job| was_refused(job))
    }

    /// Returns whether results of this job have found no room here a moment ago.
    pub fn lacks_room_for_results(&self, id: JobId) -> bool {
        self.jobs.get(&id).is_some_and(|job| job.facts.found_no_room(self.cx.now))
    }

    /// Returns whether a member has not yet heard the last thing that this node said of itself, such as
    /// that it goes down.
    pub fn is_introducing(&self) -> bool {
        self.cx.effects.asked(|kind| matches!(kind, RequestKind::Hello)).next().is_some()
    }

    /// Returns what a member said that it can run, as `Hello::capabilities`; nothing for an unknown
    /// member.
    pub fn capabilities(&self, peer: NodeId) -> &[String] {
        self.cx.peers.hello(&peer).map_or(&[], |h| &h.capabilities)
    }

    /// Returns nodes that get no tasks of an active job for now, with the job.
    pub fn excluded_nodes(&self) -> Vec<(JobId, Excluded)> {
        let active = self.jobs.values().filter(|j| shown_state(j) == JobState::Active);
        let known = active.flat_map(|j| j.excluded(&self.cx).into_iter().map(|u| (j.id, u)));
        let heard = self.cx.registry.summaries().filter(|s| s.state == JobState::Active);
        let heard = heard.flat_map(|s| told_excluded(s).into_iter().map(|u| (s.job, u)));
        known.chain(heard).take(MAX_EXCLUDED_SHOWN * 16).collect()
    }

    /// Returns the number of jobs that this node keeps, helps with or has read. At [`MAX_JOBS`](filch_types::limits::MAX_JOBS) it takes no more.
    pub fn job_count(&self) -> usize {
        self.jobs.len()
    }

    /// Returns all known jobs, oldest first.
    pub fn jobs(&self) -> Vec<JobView> {
        let mut out: Vec<JobView> = self.jobs.values().map(|j| j.view(&self.cx)).collect();
        out.extend(self.cx.registry.summaries().map(heard_view));
        out.sort_by_key(|j| (j.created_ms, j.job));
        out
    }

    /// Returns whether a job with an id from `first` to `last` [lacks a final result](JobView::lacks_final).
    pub fn lacks_final(&self, first: JobId, last: JobId) -> bool {
        first <= last && self.jobs.range(first..=last).any(|(_, job)| job.facts.lacks_final())
    }

    /// Returns one job.
    pub fn job(&self, id: JobId) -> Option<JobView> {
        self.jobs
            .get(&id)
            .map(|j| j.view(&self.cx))
            .or_else(|| self.cx.registry.summary(&id).map(heard_view))
    }

    /// Returns all jobs that were not cancelled and whose manifest is here, with their nonces.
    pub fn nonces(&self) -> impl Iterator<Item = (JobId, Nonce)> {
        let wanted = self.jobs.values().filter(|j| shown_state(j) != JobState::Cancelled);
        wanted.map(|j| (j.id, j.manifest.nonce))
    }

    /// Returns the job that this node has taken with this nonce. Other nodes can give theirs any.
    pub fn submitted(&self, nonce: &Nonce) -> Option<JobId> {
        let is_it = |job: &Job| job.manifest.nonce == *nonce && job.manifest.owner == self.cx.me;
        self.jobs.values().find(|job| is_it(job)).map(|job| job.id)
    }

    /// Returns the reasons why tasks of a job that this node keeps do not run.
    pub fn waits(&self, id: JobId) -> Option<Waits> {
        let job = self.jobs.get(&id)?;
        Some(job.waits(self.jobs_ahead(job), &self.cx))
    }

    /// Returns the number of jobs with a higher priority than this one that have waiting tasks.
    fn jobs_ahead(&self, job: &Job) -> usize {
        let own = job.manifest.spec.priority;
        let known = self.jobs.values().filter(|j| {
            j.state == JobState::Active && j.manifest.spec.priority > own && j.counts().queued > 0
        });
        let heard = self
            .cx
            .registry
            .summaries()
            .filter(|s| s.state == JobState::Active && s.grantable > 0 && s.priority > own);
        known.count() + heard.count()
    }

    /// Returns the role of this node for a job, and the job's state, as [`Self::job`] does.
    /// Cheaper, for callers that ask thousands of nodes.
    pub fn standing(&self, id: JobId) -> Option<(Role, JobState)> {
        let known = self.jobs.get(&id).map(|j| (j.replication.role(), shown_state(j)));
        known.or_else(|| self.cx.registry.summary(&id).map(|s| (Role::Helper, s.state)))
    }

    /// Returns the winners of tasks in `range` that are in this store, in order, at most `max`
    /// runs.
    pub fn winners(&self, id: JobId, range: Range, max: usize) -> Vec<Winner> {
        let Some(job) = self.jobs.get(&id) else { return Vec::new() };
        let range = range.intersect(Range::new(0, job.facts.fold().total()));
        let to = |(tasks, best, is_final): (Range, super::facts::Best, bool)| Winner {
            tasks,
            result_batch: best.result_batch,
            attempt: best.attempt,
            success: !best.failed,
            is_final,
        };
        job.facts.fold().winners(range).into_iter().take(max).map(to).collect()
    }

    /// Returns true if a task will not run, because one that it waits for has failed.
    pub fn is_skipped(&self, id: JobId, task: u32) -> bool {
        self.jobs.get(&id).is_some_and(|job| job.facts.fold().skipped().contains(task))
    }

    /// Returns the tasks of a job that have no result in this store.
    pub fn without_result(&self, id: JobId) -> RangeSet {
        let Some(job) = self.jobs.get(&id) else { return RangeSet::default() };
        let fold = job.facts.fold();
        fold.done().gaps(Range::new(0, fold.total())).into_iter().collect()
    }

    /// Returns whether facts of a job, or the blobs that they name, are on their way to this disk.
    pub fn is_receiving(&self, id: JobId) -> bool {
        self.jobs.get(&id).is_some_and(|job| !job.facts.none_coming())
    }

    /// Returns whether the last word of a job's steward is that the job runs, and nothing here says otherwise.
    pub fn runs_elsewhere(&self, id: JobId) -> bool {
        let job = self.jobs.get(&id).filter(|job| job.state == JobState::Active);
        job.and_then(|job| job.sync.summary()).is_some_and(|told| told.state == JobState::Active)
    }

    /// Returns whether the last results of a cancelled job do not come here: they are still elsewhere when they `are_overdue`, as for want
    /// of room; or another node has halted it, and all who may have them have gone away.
    pub fn lacks_last_results(&self, id: JobId, are_overdue: bool) -> bool {
        let Some(job) = self.jobs.get(&id) else { return false };
        let is_away = |n: &NodeId| *n == self.cx.me || !self.cx.alive(*n);
        let are_away = job.sync.has_bare_cancel() && job.replication.replicas().iter().all(is_away);
        let are_stuck = are_overdue && job.members_ahead(&self.cx).next().is_some();
        job.state == JobState::Cancelled && (are_stuck || are_away && job.manifest.spec.halts())
    }

    /// Returns the tasks whose final results are gone: this disk has lost them, and nobody else who keeps the job has them.
    pub fn lost_results(&self, id: JobId) -> RangeSet {
        let Some(job) = self.jobs.get(&id) else { return RangeSet::default() };
        let has_no_more =
            |n: &NodeId| *n == self.cx.me || self.cx.alive(*n) && job.sync.is_settled(n);
        if !job.facts.none_coming() || !job.replication.replicas().iter().all(has_no_more) {
            return RangeSet::default();
        }
        self.absent_results(id)
    }

    /// Returns the tasks that are known to have a final result which is not on this disk.
    pub fn absent_results(&self, id: JobId) -> RangeSet {
        let Some(job) = self.jobs.get(&id) else { return RangeSet::default() };
        let fold = job.facts.fold();
        let lost = fold
            .pins()
            .iter()
            .filter(|(_, result_batch)| fold.result_batch(result_batch).is_none());
        lost.map(|(tasks, _)| tasks).collect()
    }

    /// Returns the microseconds that half of a step's tasks stayed under, if the results of some are
    /// here.
    pub fn median_us(&self, id: JobId, step: usize) -> Option<u64> {
        self.jobs.get(&id)?.stewardship.median_us(step)
    }

    /// Returns the attempts at tasks in `range` that failed or were lost, also of tasks that succeeded
    /// later.
    pub fn tried(&self, id: JobId, range: Range) -> RangeMap<BTreeSet<u64>> {
        self.jobs.get(&id).map(|j| j.facts.fold().tried(range)).unwrap_or_default()
    }

    /// Returns the winners of tasks that failed for good and are not in `known`, at most `max` runs.
    pub fn failures(&self, id: JobId, known: &RangeSet, max: usize) -> Vec<Winner> {
        let Some(job) = self.jobs.get(&id) else { return Vec::new() };
        let failed = job.facts.fold().failures().into_iter().flat_map(|r| known.gaps(r));
        failed.flat_map(|r| self.winners(id, r, max)).take(max).collect()
    }

    /// Returns the attempts at a task that ended, by number: those with a result and its result batch, and
    /// those that were lost with their node.
    pub fn attempts(&self, id: JobId, task: u32) -> BTreeMap<u64, Option<Winner>> {
        let Some(job) = self.jobs.get(&id) else { return BTreeMap::new() };
        let (results, lost) = job.facts.fold().attempts(task);
        let tasks = Range::new(task, task.saturating_add(1));
        let mut out: BTreeMap<u64, Option<Winner>> = lost.into_iter().map(|a| (a, None)).collect();
        out.extend(results.into_iter().map(|b| {
            let (result_batch, attempt, success) = (b.result_batch, b.attempt, !b.failed);
            (attempt, Some(Winner { tasks, result_batch, attempt, success, is_final: false }))
        }));
        out
    }

    /// Returns the total of a divided task, component by component as its step's `reduce` says;
    /// `None` until its whole tree of parts is in this store.
    pub fn tally(&self, id: JobId, index: u32) -> Option<Vec<u64>> {
        self.jobs.get(&id)?.facts.fold().tally(index)
    }

    /// Returns the ids of all facts of a job that are folded here. For oracles.
    pub fn facts(&self, id: JobId) -> Vec<FactId> {
        self.jobs.get(&id).map(|j| j.facts.fold().ids().copied().collect()).unwrap_or_default()
    }

    /// Returns the hash of the fold of a job: equal fact sets fold to equal bytes (S4).
    pub fn fingerprint(&self, id: JobId) -> Option<[u8; 32]> {
        self.jobs.get(&id).map(|j| j.facts.fold().fingerprint())
    }

    /// Returns the leases that this steward has given, if it is one. For oracles (S13).
    pub fn leases(&self, id: JobId) -> Option<Leases> {
        self.jobs.get(&id)?.leases(&self.cx)
    }

    /// Returns the tasks of a job that this node holds as a worker: queued, executing, or executed
    /// and not acked by the steward. For oracles (S11).
    pub fn holding(&self, id: JobId) -> Vec<Range> {
        self.jobs
            .get(&id)
            .map(|j| j.work.held().iter().map(LeaseRun::range).collect())
            .unwrap_or_default()
    }

    /// Returns the sizes of all tables, by name: for metrics and the oracle that everything has a
    /// bound (S10).
    pub fn table_sizes(&self) -> Vec<(&'static str, usize)> {
        let stewards = || self.jobs.values().filter_map(|j| j.stewardship.steward());
        let mut sizes = vec![("peers", self.cx.peers.len()), ("jobs", self.jobs.len())];
        sizes.extend(self.cx.registry.sizes());
        sizes.extend(self.cx.tombstones.sizes());
        sizes.extend([
            ("requests", self.cx.effects.requests()),
            ("commits", self.cx.commits.len()),
            ("fetches", self.cx.fetches.len()),
            ("launches", self.cx.slots.launches().len()),
            ("splits", self.cx.splits.len()),
            ("sought", self.cx.peers.sought()),
            ("searches", self.cx.searches.len()),
            ("parts", self.jobs.values().map(|j| j.divide.waiting()).sum()),
            ("parts passed on", self.jobs.values().map(|j| j.divide.passed_on()).sum()),
            ("parts lent", self.jobs.values().map(|j| j.divide.lent()).sum()),
            ("waiters", self.jobs.values().map(|j| j.work.lines().waiting()).sum()),
            ("failing workers", stewards().map(Steward::failing).sum()),
            ("outbox", self.jobs.values().map(|j| j.outbox.len()).sum()),
            ("queued runs", self.jobs.values().map(|j| j.work.held_runs()).sum()),
        ]);
        sizes
    }

    /// Returns the number of tasks of all jobs that are queued here and not started.
    pub fn queued(&self) -> u64 {
        self.cx.slots.queued()
    }

    /// Returns whether a slot has tasks.
    pub fn has_launches(&self) -> bool {
        self.cx.slots.launches().len() > 0
    }

    /// Returns the counters since start.
    pub fn counters(&self) -> Counters {
        self.cx.counters
    }
}
