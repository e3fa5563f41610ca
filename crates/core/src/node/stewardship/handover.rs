//! An orderly change of steward: whoever leaves it says which tasks nobody holds, and the next steward grants those at once. All others wait until
//! it has listened for a lease, as after a death (P7). Parts of divided tasks always do.
//!
//! A steward that runs suspects says so in advance, in the same way: they are free if it dies, and may be the reason (P14).

use filch_types::ranges::{Range, RangeSet};
use filch_types::wire::Message;
use filch_types::{Epoch, NodeId, limits};

use crate::io::Output;
use crate::node::cx::Cx;
use crate::node::job::Job;
use crate::view::Role;

/// Tasks that nobody holds once the steward of an epoch is gone.
#[derive(Clone, Debug)]
pub(super) struct Handed {
    pub from: NodeId,
    pub epoch: Epoch,
    pub free: RangeSet,
}

impl Job {
    /// Tells the next steward which tasks nobody holds, when this one leaves. Tasks that are queued
    /// here and have not started go back in the same moment.
    pub fn hand_to(&mut self, next: NodeId, cx: &mut Cx) {
        let Some(s) = self.stewardship.steward.as_ref() else { return };
        // A second attempt that is queued here is of a task that runs elsewhere.
        let queued = self.work.queued_first_attempts();
        let free: Vec<Range> = s.open().chain(queued).take(limits::MAX_HANDED_RUNS).collect();
        if !free.is_empty() {
            cx.emit(Output::Send(next, Message::Handover { job: self.id, epoch: s.epoch, free }));
        }
    }

    /// Tells the other replicas which suspects run here, if this node is the steward: no other node would know.
    pub fn name_own_suspects(&self, running: &[Range], cx: &mut Cx) {
        let Some(s) = self.stewardship.steward.as_ref() else { return };
        for &to in self.replication.replicas() {
            if to != cx.me && cx.alive(to) {
                let free = running.to_vec();
                cx.emit(Output::Send(to, Message::Handover { job: self.id, epoch: s.epoch, free }));
            }
        }
    }

    /// Takes the word of a steward for which tasks nobody holds once it is gone.
    pub fn on_handover(&mut self, from: NodeId, epoch: Epoch, free: Vec<Range>, cx: &mut Cx) {
        tracing::debug!(job = ?self.id, %epoch, "a steward says what is free once it is gone");
        self.hear_epoch(epoch, cx);
        if self.replication.role() != Role::Replica {
            return;
        }
        let mut set = RangeSet::default();
        let valid = |r: &Range| r.lo < r.hi && r.hi <= self.facts.fold().total();
        free.into_iter().filter(valid).take(limits::MAX_HANDED_RUNS).for_each(|r| set.insert(r));
        self.stewardship.handed = Some(Handed { from, epoch, free: set });
        self.take_over(cx);
    }

    /// Grants what it was handed by its predecessor, if that goes down in an orderly way and nobody else came in between.
    pub fn take_over(&mut self, cx: &mut Cx) {
        let Some(s) = self.stewardship.steward.as_mut() else { return };
        let handed = self.stewardship.handed.take_if(|h| h.epoch == s.after && cx.drains(h.from));
        if let Some(Handed { free, .. }) = handed.filter(|_| !s.grace_over && s.handed.is_none()) {
            (s.handed, s.before) = (Some(free), None);
            self.with_steward(|_| (), cx);
        }
    }
}
