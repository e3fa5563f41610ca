//! The input closure of a job: nobody holds the job without it (P1).

use std::collections::BTreeSet;

use filch_types::NodeId;
use filch_types::time::Span;
use filch_types::wire::Message;

use crate::ClientError;
use crate::io::Output;
use crate::node::Timer;
use crate::node::cx::Cx;
use crate::node::job::Job;
use crate::view::Role;

/// Peers asked for a job, or its inputs, where nobody who is known to keep it is of help.
pub const MAX_GUESSES: usize = 16;
/// Doublings of the pause between looks for a closure that nobody has.
const MAX_STARVED: u32 = 5;

impl Job {
    /// Handles a closure that could not be had. Returns whether the job is to be forgotten: its submitter lacks an input, and
    /// nothing was promised.
    pub fn on_closure_failed(&mut self, why: &str, full: bool, cx: &mut Cx) -> bool {
        tracing::debug!(job = ?self.id, why, "the inputs could not be had");
        self.replication.fetching = false;
        self.replication.starved = self.replication.starved.saturating_add(1);
        match full {
            true => self.replication.unable.insert(cx.me, why.to_owned()),
            false => self.replication.unable.remove(&cx.me),
        };
        let own =
            self.manifest.owner == cx.me && !self.replication.held() && !self.facts.recorded();
        // A job that is on disk may have results and pins already: forgetting it could make a second value final (S5).
        if let Some(s) = self.replication.submission.take_if(|_| own) {
            let error = if full { ClientError::DiskFull } else { ClientError::InputMissing };
            s.clients.into_iter().for_each(|c| cx.refuse_client(c, error(why.to_owned())));
            return true;
        }
        if full
            && cx.load().is_some_and(|load| self.manifest.spec.fits_task_by_task(load.disk_free))
        {
            self.set_runnable(true, cx);
        }
        let again = self.closure_pause(cx);
        cx.timers.ensure(Timer::Resend(self.id), cx.now + again);
        self.ask_around(cx);
        false
    }

    /// Asks the driver for the input closure, from whoever may have it.
    pub fn fetch_closure(&mut self, cx: &mut Cx) {
        let me = cx.me;
        if self.replication.fetching {
            return;
        }
        let mut from: Vec<NodeId> = self.replication.holders.keys().copied().collect();
        from.extend(self.replication.replicas.iter().chain(&self.manifest.spec.sources).copied());
        let mut seen = BTreeSet::from([me]);
        from.retain(|n| seen.insert(*n) && cx.alive(*n));
        if from.is_empty() {
            // R may have changed since this node last heard of it: whoever is there is asked.
            from = cx.usable_peers();
            from.truncate(MAX_GUESSES);
        }
        self.replication.fetching = true;
        let manifest = self.manifest.clone();
        cx.emit(Output::FetchClosure { job: self.id, manifest, from });
    }

    /// Handles the arrival of all inputs.
    pub fn on_closure_held(&mut self, cx: &mut Cx) {
        self.replication.fetching = false;
        self.replication.unable.remove(&cx.me);
        if !self.replication.held() {
            self.hold(cx);
        }
    }

    /// Asks peers in turn for a job whose inputs nobody known has. It may have been deleted where this node was not heard of (it was away, and whoever
    /// remembers has restarted since, or is no member of R).
    fn ask_around(&mut self, cx: &mut Cx) {
        if self.replication.role != Role::Replica || self.replication.held() {
            return;
        }
        let starved = self.replication.starved as usize;
        // Who does not know by which fact it is a member is known to fewer others.
        let most = if self.replication.replicas.contains(&cx.me) { 1 } else { MAX_GUESSES };
        let mut peers = cx.usable_peers();
        let first = starved % peers.len().max(1);
        peers.rotate_left(first);
        for p in peers.into_iter().take(most) {
            self.compare_with(p, cx);
        }
    }

    /// Returns the pause before a closure is looked for again: twice as long each time that nobody had it, until a replica comes back.
    pub fn closure_pause(&self, cx: &Cx) -> Span {
        let starved = self.replication.starved;
        Span(cx.cfg.timing.resend.0 << starved.saturating_sub(1).min(MAX_STARVED))
    }

    /// Looks for the inputs again, because a replica is there that may have them.
    pub fn look_again(&mut self, cx: &mut Cx) {
        if !self.replication.held() && std::mem::take(&mut self.replication.starved) > 0 {
            cx.timers.sooner(Timer::Resend(self.id), cx.now);
        }
    }

    /// Tells the owner how many bytes of the inputs have come.
    pub fn on_closure_progress(&mut self, bytes: u64, cx: &mut Cx) {
        let owner = self.manifest.owner;
        if owner != cx.me {
            cx.emit(Output::Send(owner, Message::Fetching { job: self.id, bytes }));
        }
    }
}
