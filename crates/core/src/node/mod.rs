//! The node: which input concerns which job. Everything about one job is in [`Job`]; what all jobs share is in [`Cx`].
//!
//! Contract, as for quinn-proto: call `handle_input` or `handle_timeout`, then drain `poll_output` to `None`, then sleep until
//! `poll_timeout`. Nothing here blocks, fails or reads a clock; work per call is bounded.

mod agenda;
mod beats;
mod commits;
mod cx;
mod dispatch;
mod divide;
mod effects;
mod execution;
mod explain;
mod facts;
mod fetches;
mod job;
mod jobs;
mod membership;
mod outbox;
mod peers;
mod pins;
mod registry;
mod replication;
mod revoke;
mod room;
mod search;
mod shares;
mod slots;
mod stewardship;
mod sync;
#[cfg(test)]
mod testing;
mod timers;
mod tombstones;
mod turn;
mod untold;
mod views;
mod work;

use std::collections::BTreeMap;

use filch_types::sign::Keyring;
use filch_types::wire::JobState;
use filch_types::{JobId, NodeId, Timestamp};

use crate::Config;
use crate::io::{Deadline, Input, Output};
use commits::{AfterCommit, Asker, FactOrigin};
use cx::Cx;
use effects::RequestKind;
use fetches::Fetch;
use job::Job;
use timers::Timer;

/// Maximum number of timers that fire in one call. More would mean that they set each other; the next call goes on, when time has passed.
const MOST_FIRED: u32 = 1 << 20;

/// One node of the cluster. See the module for the contract. A clone goes its own way from there: for exhaustive search.
#[derive(Clone, Debug)]
#[repr(C)]
pub struct Node {
    cx: Cx,
    jobs: BTreeMap<JobId, Box<Job>>,
}

impl Node {
    /// Creates a node that knows nothing yet. `seed` is its only source of randomness.
    pub fn new(cfg: Config, keys: Box<dyn Keyring>, seed: [u8; 32], now: Timestamp) -> Self {
        Self { cx: Cx::new(cfg, keys, seed, now), jobs: BTreeMap::new() }
    }

    /// Handles an input. Never fails, never blocks, and does a bounded amount of work.
    pub fn handle_input(&mut self, now: Timestamp, input: Input) {
        self.start();
        self.advance(now);
        match input {
            Input::PeerUp(p) => self.cx.peer_up(p),
            Input::PeerDown(p) => self.peer_down(p),
            Input::Message(from, m) => {
                self.heard_from(from);
                self.on_message(from, m);
            }
            Input::Request(from, token, r) => {
                self.heard_from(from);
                self.on_request(from, token, r);
            }
            Input::Response(id, r) => self.on_response(id, r),
            Input::RequestFailed(id) => self.on_request_failed(id),
            Input::Gossip(s) => self.on_summary(s, None),
            Input::Committed(t) => self.on_committed(t),
            Input::CommitFailed(t, why) => self.on_commit_failed(t, &why),
            Input::CommitLacks(t, blob) => self.on_commit_lacks(t, blob),
            Input::ClosureHeld(j) => self.at(j, Job::on_closure_held),
            Input::ClosureFailed { job, why, full } => self.on_closure_failed(job, &why, full),
            Input::ClosureProgress(j, bytes) => {
                self.at(j, |job, cx| job.on_closure_progress(bytes, cx))
            }
            Input::ClosureLost(j) => self.at(j, Job::on_closure_lost),
            Input::ResultsLost(j, facts) => self.at(j, |job, cx| job.on_results_lost(facts, cx)),
            Input::RowsLost(j) => self.at(j, Job::on_rows_lost),
            Input::FactsRead(j, facts) => self.at(j, |job, cx| job.on_facts_read(facts, cx)),
            Input::DiskFull { tasks_fit } => self.cx.on_disk_full(tasks_fit),
            Input::Fetched(f) => self.on_fetched(f, Vec::new()),
            Input::Refused(f, results) => self.on_fetched(f, results),
            Input::FetchFailed(f, _why) => self.on_fetch_failed(f, false),
            Input::TooLarge(job) => self.at(job, Job::on_too_large),
            Input::Absent(f) => self.on_fetch_failed(f, true),
            Input::FetchedAhead { job, tasks, here } => {
                self.at(job, |job, cx| job.on_fetched_ahead(tasks, here, cx));
            }
            Input::Staging(_)
            | Input::Staged(_)
            | Input::Finished { .. }
            | Input::EndsSoon(_)
            | Input::Split { .. }
            | Input::DivisionEnded { .. }
            | Input::DivisionFailed { .. }
            | Input::Bounced { .. } => self.on_execution(input),
            Input::Load(load) => self.cx.on_load(load),
            Input::Submit { client, nonce, now_ms, spec, copies } => {
                self.on_submit(client, nonce, now_ms, *spec, copies);
            }
            Input::Revoke { client, job, delete } => self.on_revoke(client, job, delete),
            Input::Leave { client, job } => self.on_leave(client, job),
            Input::RevokeTasks { client, job, tasks } => self.on_revoke_tasks(client, job, tasks),
            Input::PutOut { all, removed } => self.on_put_out(&all, &removed),
            Input::Find { client, wanted } => self.on_find(client, wanted),
            Input::Watch(job) => self.on_watch(job),
            Input::Pause(why) => self.on_pause(why),
            Input::Drain => self.on_drain(),
        }
        self.settle();
        self.pump();
        self.settle();
    }

    /// Fires everything that is due at `now`.
    pub fn handle_timeout(&mut self, now: Timestamp) {
        self.start();
        self.advance(now);
        for fired in 1..=MOST_FIRED {
            debug_assert!(fired < MOST_FIRED, "timers set each other without end");
            while let Some(id) = self.cx.late_request() {
                self.on_request_failed(id);
                self.settle();
            }
            let Some(timer) = self.cx.due_timer() else { break };
            self.on_timer(timer);
            self.settle();
        }
        self.pump();
        self.settle();
    }

    fn on_timer(&mut self, timer: Timer) {
        match timer {
            Timer::Beat(p) => self.on_beat_timer(p),
            Timer::Probes => self.on_probes_timer(),
            Timer::Silence(p) => self.on_silence_timer(p),
            Timer::Lease(j, w) => self.at(j, |job, cx| job.on_lease_timer(w, cx)),
            Timer::Grace(j) => self.at(j, Job::on_grace_timer),
            Timer::Elect(j) => self.at(j, Job::choose_steward),
            Timer::Announce(j) => self.at(j, Job::on_announce_timer),
            Timer::After(j) => self.on_after_timer(j),
            Timer::Behind(j) => self.at(j, Job::recall_stuck),
            Timer::ResultBatch(j) => self.at(j, Job::flush_result_batch),
            Timer::PartResults(j) => self.at(j, Job::flush_parts),
            Timer::Checkpoint(l) => self.cx.checkpoint(l),
            Timer::Lifeline(j) => self.at(j, Job::serve_waiters),
            Timer::Resend(j) => self.at(j, Job::on_resend_timer),
            Timer::AntiEntropy(j) => self.at(j, Job::on_anti_entropy_timer),
            Timer::Orphan(j) => self.at(j, Job::on_orphan_timer),
            Timer::Repair(j) => self.at(j, Job::on_repair_timer),
            Timer::Lonely(j) => self.at(j, Job::on_lonely_timer),
            Timer::Submit(j) => self.at(j, Job::on_submit_timer),
            Timer::Bury(j) => self.bury(j, Vec::new()),
            Timer::Tell => self.cx.tell_again(),
            Timer::Seek | Timer::Drain => {}
        }
    }

    /// Passes something to a job, if this node has it.
    fn at(&mut self, id: JobId, what: impl FnOnce(&mut Job, &mut Cx)) {
        if let Some(job) = self.jobs.get_mut(&id) {
            what(job, &mut self.cx);
        }
    }

    /// Passes something to all jobs about which something may still have to be said or done.
    fn at_live(&mut self, mut what: impl FnMut(&mut Job, &mut Cx)) {
        let live: Vec<JobId> = self.cx.agenda.live().copied().collect();
        live.into_iter().for_each(|id| self.at(id, &mut what));
    }

    /// Passes something to those of them that are active or have tasks here.
    fn at_busy(&mut self, mut what: impl FnMut(&mut Job, &mut Cx)) {
        for id in self.cx.agenda.busy().copied().collect::<Vec<_>>() {
            self.at(id, |job, cx| {
                what(job, cx);
                if job.state != JobState::Active && !job.has_news_for_steward() {
                    cx.agenda.rest(&id);
                }
            });
        }
    }

    /// Does what concerns more than one job, or ends one: after each input and each timer.
    fn settle(&mut self) {
        for id in self.cx.agenda.take_ended() {
            self.job_ended(id);
        }
        for id in self.cx.agenda.take_leaving() {
            self.drop_if_idle(id);
        }
        if !self.cx.shared_limits.is_empty() {
            self.cx.share_limits(|id| self.jobs.get(id)?.share());
        }
        let queued = || self.jobs.values().map(|job| job.work.queued()).sum::<u64>();
        // With thousands of jobs, this check would hold up a restart for minutes.
        debug_assert!(
            self.jobs.len() > 100 || self.cx.slots.queued() == queued(),
            "heartbeats say how much is queued here"
        );
    }

    /// Returns when `handle_timeout` is to be called next. While outputs are queued, this is not
    /// after the last `now`.
    pub fn poll_timeout(&self) -> Option<Deadline> {
        let now = |reason| Some(Deadline { at: self.cx.now, reason });
        if !self.cx.effects.is_empty() {
            return now("outputs to drain");
        }
        let anything = !self.jobs.is_empty() || self.cx.registry.has_orphans();
        if !self.cx.is_started() && anything {
            return now("start");
        }
        self.cx.next_due()
    }

    /// Returns the next output. Drain to `None` after every `handle_*`.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.cx.effects.next()
    }

    /// Returns the id of this node.
    pub fn id(&self) -> NodeId {
        self.cx.me
    }

    fn advance(&mut self, now: Timestamp) {
        if self.cx.advance(now) {
            self.woke_up();
        }
    }

    /// Handles the end of a suspend of the machine or the process. Leases granted here and beliefs
    /// about peers are unreliable then.
    fn woke_up(&mut self) {
        tracing::info!("the process stood still: leases and beliefs about peers are checked anew");
        let now = self.cx.now;
        self.cx.back_since = now;
        self.cx.peers.woke_up(now);
        self.jobs.values_mut().for_each(|job| job.woke_up(&mut self.cx));
        let peers: Vec<NodeId> = self.cx.peers.iter().map(|(id, _)| *id).collect();
        for p in peers {
            self.cx.timers.set(Timer::Beat(p), now);
        }
    }
}
