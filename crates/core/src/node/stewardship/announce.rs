//! Summaries of jobs: what a steward tells the cluster, and what others make of it. Only ever a hint (P10).

use std::collections::BTreeSet;

use filch_types::wire::{JobState, Message, Request, Summary};
use filch_types::{BlobId, JobId, Manifest, NodeId, limits};

use super::is_able;
use crate::io::Output;
use crate::node::cx::Cx;
use crate::node::job::Job;
use crate::node::{RequestKind, Timer};
use crate::view::Role;

/// Jobs looked at for a member that just came.
const LOOK: usize = 64;
/// Open requests beyond which no manifest is asked for.
const MAX_REQUESTS: usize = 4096;
/// Limit on the workers that are told at a time to ask about their failures again.
const MAX_CALLED: usize = 256;

/// Returns a number for the run of the program whose calls the tasks of a job are.
pub(crate) fn program(manifest: &Manifest) -> Option<u64> {
    let (owner, spec) = (&manifest.owner.0[..], &manifest.spec);
    let run =
        || BlobId::of(&[owner, spec.account.as_bytes(), b"\n", spec.program.as_bytes()].concat());
    let number = |run: BlobId| run.0.iter().take(8).fold(0, |n, byte| n << 8 | u64::from(*byte));
    (!spec.program.is_empty()).then(run).map(number)
}

impl Job {
    /// Returns what this node tells others of the job.
    pub fn summary(&self, cx: &Cx) -> Summary {
        let s = self.stewardship.steward.as_ref();
        let mut name = self.manifest.spec.name.clone();
        name.truncate(name.floor_char_boundary(64));
        let mut needs = self.work.needs().to_vec();
        needs.truncate(8);
        let excluded = s.map(|s| s.exclusions.excluded()).unwrap_or_default();
        let short = |why: &str| {
            why.get(..why.floor_char_boundary(limits::MAX_REASON_TOLD)).unwrap_or_default().into()
        };
        let excluded =
            excluded.iter().take(limits::MAX_EXCLUDED_TOLD).map(|(n, f)| (*n, short(&f.why)));
        let begun = self.facts.fold().tree().rooted().len();
        Summary {
            job: self.id,
            owner: self.manifest.owner,
            name,
            program: program(&self.manifest),
            is_data: self.manifest.spec.data.is_some(),
            replicas: self.replication.replicas().to_vec(),
            steward: self.stewardship.steward_id,
            epoch: self.stewardship.epoch,
            seq: s.map_or(0, |s| s.seq),
            priority: self.manifest.spec.priority,
            needs,
            total: self.facts.fold().total(),
            succeeded: self.facts.fold().succeeded() as u32,
            failed: self.facts.fold().failed() as u32,
            leased: s.map_or(0, |s| (s.leased.len() + begun) as u32),
            running: s.map_or(0, |s| (s.leased.running() + begun) as u32),
            grantable: s.map_or(0, |s| s.grantable(self.divide.to_grant()) as u32)
                + u32::from(self.wants_speculation(cx)),
            excluded: excluded.collect(),
            state: self.state,
            created_ms: self.manifest.created_ms,
        }
    }

    /// Handles a summary from elsewhere. A hint: it may be old, wrong or forged.
    pub fn on_summary(&mut self, s: Summary, from: Option<NodeId>, cx: &mut Cx) {
        debug_assert_eq!(s.job, self.id, "a summary goes to the job that it is for");
        let (id, state, grantable) = (self.id, s.state, s.grantable);
        if self.sync.summary().is_some_and(|h| (h.epoch, h.seq) > (s.epoch, s.seq)) {
            return self.tell_of_later_epoch(&s, from, cx);
        }
        self.outbox.end_quiet();
        let (steward, epoch) = (s.steward, s.epoch);
        // An observer's facts may outlive every replica that had them: then they count for nothing (P4).
        let outdated =
            state == JobState::Active && epoch > self.stewardship.epoch && self.outbox.is_empty();
        let ended = matches!(self.state, JobState::Succeeded | JobState::Failed);
        if outdated && ended && self.replication.role() == Role::Observer {
            self.start_over_beside(cx);
        }
        self.sync.set_summary(Some(s));
        // Results that only the last steward had are gone with it: there is work again.
        let again =
            state == JobState::Active && grantable > 0 && self.replication.role() != Role::Replica;
        let again = again && self.state == JobState::Active && !cx.slots.is_runnable(&id);
        if again {
            self.work.set_over(false);
        }
        if grantable > 0 {
            self.work.hear_of_work(cx.now);
        }
        if again {
            self.set_runnable(true, cx);
        }
        if self.work.has_open_failures() {
            // The steward may have an answer for them now.
            self.report(cx);
        }
        self.learn_steward(steward, epoch, cx);
        if cx.alive(steward) && steward != cx.me && cx.timers.is_set(Timer::Elect(id)) {
            cx.timers.cancel(Timer::Elect(id));
            self.choose_steward(cx);
        }
        let told_stop = matches!(state, JobState::Cancelled | JobState::Deleted);
        if told_stop && self.stewardship.steward_id == steward && self.stewardship.steward.is_none()
        {
            self.stop_work(true, cx);
        }
        if state != JobState::Active {
            self.maybe_drop(cx);
        }
    }

    /// Tells the cluster where a job stands; directly, too, to some who hold nothing: gossip is only a hint.
    pub fn on_announce_timer(&mut self, cx: &mut Cx) {
        let me = cx.me;
        self.look_at_limits(cx);
        self.give_up_suspects(cx);
        self.give_up_refused(cx);
        let Some(s) = self.stewardship.steward.as_mut() else { return };
        s.seq += 1;
        s.exclusions.tidy(cx.now);
        let waiting: Vec<NodeId> = s.exclusions.waiting().take(MAX_CALLED).collect();
        let busy: BTreeSet<NodeId> = s.leased.holders().collect();
        if s.grantable(self.divide.to_grant()) > 0 {
            self.work.ask_soon(cx.now);
        }
        let summary = self.summary(cx);
        let active = summary.state == JobState::Active;
        if active {
            let next = cx.now + cx.cfg.timing.announce;
            cx.timers.set(Timer::Announce(self.id), self.pause().map_or(next, |end| end.min(next)));
        }
        let mut told = if active { cx.usable_peers() } else { busy.iter().copied().collect() };
        told.retain(|p| *p != me && (!active || !busy.contains(p)));
        let start = cx.below(told.len());
        told.rotate_left(start);
        told.truncate(8);
        if waiting.contains(&me) {
            self.report(cx);
        }
        told.extend(waiting.into_iter().filter(|p| *p != me));
        for p in told {
            cx.emit(Output::Send(p, Message::Announce(vec![summary.clone()])));
        }
        cx.emit(Output::Publish(summary));
    }

    /// Tells a steward that was away that its epoch is over. Otherwise nodes that know of the later one would never ask it.
    fn tell_of_later_epoch(&mut self, s: &Summary, from: Option<NodeId>, cx: &mut Cx) {
        if s.epoch >= self.stewardship.epoch || s.state != JobState::Active {
            return;
        }
        let free =
            self.stewardship.steward_id == s.steward || !cx.alive(self.stewardship.steward_id);
        if !free || from != Some(s.steward) || self.stewardship.steward.is_some() {
            return;
        }
        self.stewardship.steward_id = s.steward;
        self.work.tell_of_later_epoch();
        cx.beat_soon(s.steward);
    }
}

impl Cx {
    /// Asks for a job that was heard of, if this node could run something of it.
    pub fn ask_for_manifest(&mut self, id: JobId, whom: NodeId) {
        let Some(s) = self.registry.summary(&id) else { return };
        let runnable = s.state == JobState::Active
            && !self.is_draining()
            && !self.slots.is_empty()
            && is_able(&self.cfg.capabilities, &s.needs);
        // Of a divided task there is something to be had as long as it runs.
        let divided = s.needs.iter().any(|n| n.starts_with("divisible:"));
        let some = s.grantable > 0 || (divided && s.leased > 0);
        if !runnable
            || !some
            || !self.alive(whom)
            || whom == self.me
            || self.effects.requests() >= MAX_REQUESTS
        {
            return;
        }
        let same = |kind: &RequestKind| matches!(kind, RequestKind::Manifest(j) if *j == id);
        if self.effects.asked(same).next().is_none() {
            self.ask(whom, Request::Manifest(id), RequestKind::Manifest(id));
        }
    }

    /// Asks a steward that just came for jobs that this node has only heard of: their summaries may have come before it could be asked.
    pub fn ask_for_manifests(&mut self, p: NodeId) {
        let stewarded = self.registry.summaries().filter(|s| s.steward == p);
        let ids: Vec<JobId> = stewarded.map(|s| s.job).take(LOOK).collect();
        ids.into_iter().for_each(|id| self.ask_for_manifest(id, p));
    }
}
