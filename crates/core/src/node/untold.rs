//! Deletes that a keeper of their job has not acked (P11).
//!
//! They are sent again until it does, or else it would bring the job back. While it is away, two other members, the heirs, take over the same
//! duty, so the delete outlasts all who kept the job. Each node chooses the members with the lowest ids, so heirs mostly choose each other.

use std::collections::BTreeMap;

use filch_types::fact::{FactBody, SignedFact};
use filch_types::wire::{JobState, Message, Summary};
use filch_types::{JobId, NodeId};

use super::cx::Cx;
use super::peers::Peer;
use super::{Asker, Node, Timer};
use crate::io::Output;

/// Maximum number of tombstones that are sent to a node again at a time. Each of them costs it a write and an ack.
const TOLD_AT_ONCE: usize = 512;
/// Maximum number of tombstones in a message to an heir: so many fit a frame, each with all its keepers.
const IN_A_MESSAGE: usize = 64;
/// Number of heirs: with the node itself, as many as keep a job by default.
const HEIRS: usize = crate::DEFAULT_COPIES as usize - 1;

impl Cx {
    /// Sends the tombstone to somebody who kept the job, and again until it is acked: so no loss of a message, and no partition, brings the
    /// job back. Returns whether that node was not being told already.
    pub(super) fn tell(&mut self, id: JobId, keeper: NodeId) -> bool {
        if self.removed.contains(&keeper) || !self.tombstones.add_untold(id, keeper) {
            return false;
        }
        if let Some(tomb) = self.tombstones.get(&id).filter(|_| self.alive(keeper)) {
            self.emit(Output::Send(keeper, Message::Facts(vec![tomb.clone()])));
        }
        self.timers.sooner(Timer::Tell, self.now + self.cfg.timing.resend);
        true
    }

    /// Handles a change of the members: a keeper may be back, or another node be an heir now.
    pub(super) fn tell_soon(&mut self) {
        if self.tombstones.untold().next().is_some() {
            self.timers.sooner(Timer::Tell, self.now);
        }
    }

    /// Sends each keeper that is there, and each heir, the oldest tombstones that it has not acked.
    pub(super) fn tell_again(&mut self) {
        if self.tombstones.untold().next().is_none() {
            return;
        }
        let mut owed: BTreeMap<NodeId, Vec<SignedFact>> = BTreeMap::new();
        for (tomb, keepers) in self.tombstones.untold() {
            for keeper in keepers.iter().filter(|keeper| self.alive(**keeper)) {
                let list = owed.entry(*keeper).or_default();
                list.extend((list.len() < TOLD_AT_ONCE).then(|| tomb.clone()));
            }
        }
        let mut sent: Vec<(NodeId, Message)> =
            owed.into_iter().map(|(keeper, list)| (keeper, Message::Facts(list))).collect();
        // What a full disk has in reserve is for the jobs of its own node.
        let is_fit = |p: &NodeId| {
            !self.removed.contains(p) && !self.peers.get(p).is_some_and(Peer::disk_full)
        };
        for heir in self.usable_peers().into_iter().filter(is_fit).take(HEIRS).collect::<Vec<_>>() {
            let is_away = |keeper: &NodeId| !self.peers.get(keeper).is_some_and(Peer::alive);
            let list = self.tombstones.hand_on(heir, is_away, TOLD_AT_ONCE);
            sent.extend(
                list.chunks(IN_A_MESSAGE).map(|some| (heir, Message::Untold(some.to_vec()))),
            );
        }
        let t = &self.cfg.timing;
        let again = if sent.is_empty() { t.seldom() } else { t.resend };
        self.timers.set(Timer::Tell, self.now + again);
        sent.into_iter().for_each(|(to, message)| self.emit(Output::Send(to, message)));
    }

    /// Sends the tombstone to a steward that announces a deleted job: all who kept it may have lost
    /// its end with their disks (S9).
    pub(super) fn tell_who_goes_on(&mut self, heard: &Summary) {
        let steward = heard.steward;
        if heard.state == JobState::Deleted
            || steward == self.me
            || self.peers.get(&steward).is_none()
        {
            return;
        }
        self.tell(heard.job, steward);
    }
}

impl Node {
    /// Takes over deletes as an heir. Each is acked once it is on disk with its keepers.
    pub(super) fn on_untold(&mut self, from: NodeId, deletes: Vec<(SignedFact, Vec<NodeId>)>) {
        for (tomb, keepers) in deletes.into_iter().take(IN_A_MESSAGE) {
            let fact = tomb.open(&*self.cx.keys).ok();
            let Some(fact) =
                fact.filter(|f| f.body == FactBody::Delete && self.cx.may_revoke(f.by))
            else {
                self.cx.reject(from, "a tombstone that deletes nothing");
                continue;
            };
            let (id, me, asker) = (fact.job, self.cx.me, Asker::Sender(from, tomb.id()));
            if self.cx.burying(id) {
                // It comes again.
                continue;
            }
            let mut is_news = !self.cx.tombstones.has(&id);
            if is_news {
                self.drop_job(id, tomb);
            }
            for keeper in keepers.into_iter().filter(|keeper| *keeper != me) {
                is_news |= self.cx.tell(id, keeper);
            }
            match is_news {
                true => self.bury(id, vec![asker]),
                false => self.gone_already(id, asker),
            }
        }
    }
}
