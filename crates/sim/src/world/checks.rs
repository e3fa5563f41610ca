//! The interface between the world and the oracles.

use filch_core::Node;
use filch_core::view::{JobView, Role};
use filch_types::JobId;

use super::World;
use crate::oracle::{Oracle, Seen, Violation};

impl World {
    /// Records a broken rule. Only the first one counts.
    pub fn violate(&mut self, rule: &'static str, text: String) {
        if self.violation.is_none() {
            self.note(|| format!("VIOLATION {rule}: {text}"));
            self.violation = Some(Violation { rule, at: self.now, text });
        }
    }

    /// Lets the oracles check something, until one of them finds a broken rule.
    fn ask(&mut self, mut check: impl FnMut(&mut dyn Oracle, &Self) -> Result<(), String>) {
        if self.violation.is_some() {
            return;
        }
        let mut oracles = std::mem::take(&mut self.oracles);
        let broken =
            oracles.iter_mut().find_map(|(rule, o)| Some((*rule, check(&mut **o, self).err()?)));
        self.oracles = oracles;
        if let Some((rule, text)) = broken {
            self.violate(rule, text);
        }
    }
    /// Shows an event to the oracles.
    pub(crate) fn seen(&mut self, seen: &Seen<'_>) {
        self.ask(|oracle, world| oracle.saw(world, seen));
    }
    /// Lets the oracles check the whole world.
    pub(crate) fn look(&mut self, last: bool) {
        if self.deep && self.violation.is_none() {
            self.mix_states();
        }
        self.ask(|oracle, world| if last { oracle.at_end(world) } else { oracle.look(world) });
    }

    /// Adds the state of all nodes to the digest, as far as views show it.
    fn mix_states(&mut self) {
        let digest = &mut self.digest;
        for node in self.hosts.iter().filter_map(|h| h.node.as_ref()) {
            digest.mix_debug(&(node.poll_timeout().map(|d| d.at), node.counters(), node.peers()));
            node.table_sizes().into_iter().for_each(|(_, size)| digest.mix(size as u64));
            for view in node.jobs() {
                let id = view.job;
                // The manifest is known from the submit.
                digest.mix_debug(&JobView { manifest: None, ..view });
                digest.mix_debug(&(node.fingerprint(id), node.leases(id), node.holding(id)));
            }
        }
    }

    /// Returns what is outstanding, with the rule that requires its end.
    pub fn outstanding(&self) -> Option<(&'static str, String)> {
        let down = |h: &usize| self.settling && !self.hosts[*h].frozen && !self.hosts[*h].is_up();
        if let Some(h) = (0..self.hosts.len()).find(down) {
            return Some(("L1", format!("n{h} is on its way back")));
        }
        self.oracles.iter().find_map(|(rule, o)| Some((*rule, o.waits(self)?)))
    }
    /// Returns what has not finished in a run whose faults end by themselves: faults, jobs, and
    /// everything else that must end.
    pub fn unfinished(&self) -> Option<String> {
        let to_come = self.options.faults.iter().filter(|p| p.at >= self.now).count();
        let under_way =
            self.active.iter().filter(|f| !self.options.faults[**f].fault.is_for_good()).count();
        if to_come + under_way > 0 {
            return Some(format!("{to_come} faults are to come and {under_way} under way"));
        }
        let late = self.options.jobs.iter().position(|j| j.at >= self.now);
        if let Some(plan) = late {
            return Some(format!("job {plan} has not been submitted"));
        }
        self.outstanding().map(|(rule, text)| format!("{rule}: {text}"))
    }
    /// Tells the oracles that the cluster should be quiet from now on.
    pub fn begin_quiet(&mut self) {
        self.ask(|oracle, world| {
            oracle.quiet(world);
            Ok(())
        });
    }

    /// Returns whether a node's disk has everything to continue a job alone: manifest, input blobs,
    /// and the record that it holds the job.
    pub fn holds_all(&self, h: usize, job: JobId) -> bool {
        let host = &self.hosts[h];
        let kept = host.disk.image.jobs.get(&job);
        kept.is_some_and(|k| k.manifest.is_some() && k.held)
            && self.closure_durable(h, job)
            && !self.gives_up(h, job)
    }
    /// Returns whether a node is about to drop its copy of a job because it needs the room.
    fn gives_up(&self, h: usize, job: JobId) -> bool {
        let keeps = |n: &Node| n.standing(job).is_some_and(|(role, _)| role == Role::Replica);
        self.history.leave_asked.contains(&(h, job))
            && self.hosts[h].node.as_ref().is_some_and(|n| !keeps(n))
    }
    /// Returns whether all input blobs of a job are durable on a node.
    pub fn closure_durable(&self, h: usize, job: JobId) -> bool {
        self.known
            .jobs
            .get(&job)
            .is_some_and(|j| j.closure.iter().all(|b| self.hosts[h].blob_store.durable(b.id)))
    }
    /// Returns whether all missing input blobs of a job are only damaged without anybody having
    /// noticed.
    pub fn rot_alone(&self, h: usize, job: JobId) -> bool {
        let blob_store = &self.hosts[h].blob_store;
        let fine = |b| blob_store.durable(b) || blob_store.rotted(b);
        self.hosts[h].rotten.contains(&job)
            || self.known.jobs.get(&job).is_some_and(|j| j.closure.iter().all(|b| fine(b.id)))
    }
    /// Returns whether a delete of this job is durable on any node.
    pub fn deleted_anywhere(&self, job: JobId) -> bool {
        self.history.revoke_asked.get(&job) == Some(&true)
    }
}
