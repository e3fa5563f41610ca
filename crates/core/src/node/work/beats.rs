//! What this node tells the steward that it holds, and what the steward says of it (P8).

use filch_types::wire::{JobBeat, JobBeatAck, JobState};
use filch_types::{NodeId, Timestamp};

use super::same_tag;
use crate::node::cx::Cx;
use crate::node::job::{Job, Tag};
use crate::view::Role;

impl Job {
    /// Tells the steward at once what is held.
    pub fn report(&mut self, cx: &mut Cx) {
        cx.beat_soon(self.stewardship.steward_id());
    }

    /// Returns whether a heartbeat has something to say of this job.
    pub fn has_news_for_steward(&self) -> bool {
        self.holds_any() || self.work.outdated || self.work.unsaid.is_some()
    }

    /// Returns the job's part of a heartbeat to the steward, if there is anything to tell.
    pub fn job_beat(&self, cx: &Cx) -> Option<JobBeat> {
        if !self.has_news_for_steward() || cx.now < self.outbox.quiet_until() {
            return None;
        }
        Some(JobBeat {
            job: self.id,
            epoch: self.stewardship.epoch(),
            seen_grant: self.work.seen_grant(self.stewardship.epoch()),
            held: self.work.held(),
            running: cx.slots.executing(self.id, cx.now, cx.cfg.timing.batch),
            given: self.work.given.iter().copied().collect(),
            parts: self.held_parts(cx),
            failures: self.failure_reports(),
        })
    }

    /// Handles the steward's answer to a heartbeat.
    pub fn apply_beat_ack(&mut self, from: NodeId, sent: Timestamp, ack: JobBeatAck, cx: &mut Cx) {
        debug_assert_eq!(ack.job, self.id, "an answer goes to the job that it is for");
        let me = cx.me;
        let lease = cx.cfg.timing.lease_worker;
        if ack.state != JobState::Active {
            // An end is told by facts, whatever the epoch and the stewardship: nothing held has to be listed any more.
            self.work.unacked = Default::default();
            self.work.failed = Default::default();
            self.work.failures = Default::default();
            self.divide.all_acked();
        }
        if ack.steward != Some(from) {
            if ack.steward.is_none() && ack.state == JobState::Active {
                self.unknown_there(cx);
            }
            self.denied(from, ack.steward, ack.epoch, cx);
            return self.ended_there(ack.state, cx);
        }
        if ack.epoch < self.stewardship.epoch() && !self.took_a_lie_for(ack.epoch) {
            return;
        }
        self.work.outdated = false;
        // An answer to an earlier heartbeat does not cover it.
        self.work.unsaid = self.work.unsaid.filter(|since| sent <= *since);
        // After a suspend the own stewardship proves nothing: others may have taken it over, until one lease was listened for.
        if from != me || self.stewardship.grants() {
            self.work.heard_steward(sent);
        }
        self.work.renew(sent, lease);
        while self.work.given.front().is_some_and(|g| g.seq <= ack.given_upto) {
            self.work.given.pop_front();
        }
        for run in &ack.revoked {
            let tag = Tag::of(run);
            // What was given away and stolen back since the heartbeat is not what the steward spoke of.
            for r in same_tag(&self.work.queue, run.range(), tag) {
                self.work.unqueue(r, cx);
            }
            for r in same_tag(&self.work.unacked, run.range(), tag) {
                self.work.unacked.remove(r);
                self.work.failed.remove(r);
                self.work.failures.forget(r, run.attempt);
            }
        }
        self.parts_revoked(&ack.revoked_parts, cx);
        self.hear_charged(&ack.charged, cx);
        let later = self.stewardship.epoch() < ack.epoch;
        if from != me {
            self.learn_steward(from, ack.epoch, cx);
        }
        self.stop_losers(ack.ended.into_iter().collect(), cx);
        if ack.state == JobState::Active {
            self.outlived(later, cx);
        }
        self.known_there();
        self.ended_there(ack.state, cx);
    }

    /// Drops the facts of a helper or observer by which the job has ended, if its steward goes on with it and confirms that tasks are this node's, or
    /// became the steward later: these facts have outlived every replica that had them, and count for nothing (P4). A replica keeps
    /// its facts, which the steward may have refused, and gives back the tasks that it would never start.
    fn outlived(&mut self, later: bool, cx: &mut Cx) {
        let ended = matches!(self.state, JobState::Succeeded | JobState::Failed);
        let goes_on =
            !self.work.queue.is_empty() || (later && self.replication.role() == Role::Observer);
        if ended && self.replication.role() == Role::Replica {
            if !self.work.queue.is_empty() {
                self.work.dropped(cx.now);
            }
            self.give_up_queued(cx);
        } else if ended && self.outbox.is_empty() && goes_on {
            self.start_over_beside(cx);
        }
    }

    /// Stops work on a job as far as its state at a replica demands.
    fn ended_there(&mut self, state: JobState, cx: &mut Cx) {
        match state {
            JobState::Active => {}
            JobState::Cancelled => {
                self.flush_result_batch(cx);
                self.stop_work(true, cx);
            }
            JobState::Deleted => {
                self.stop_work(true, cx);
                self.owes_nothing(cx);
            }
            JobState::Succeeded | JobState::Failed => self.stop_work(false, cx),
        }
    }
}
