//! Jobs that need attention: those about which something may still have to be said or done, and those to look at once an input is handled.

use std::collections::BTreeSet;

use filch_types::JobId;

/// See the module.
#[derive(Clone, Debug, Default)]
pub(super) struct Agenda {
    live: BTreeSet<JobId>,
    /// Those of them that may be active or have tasks here. A program that makes one call after the other leaves thousands of others.
    busy: BTreeSet<JobId>,
    leaving: Vec<JobId>,
    ended: Vec<JobId>,
}

impl Agenda {
    /// Notes that something may have to be said or done about a job.
    pub fn add(&mut self, id: JobId) {
        self.live.insert(id);
        self.busy.insert(id);
    }
    /// Notes that nothing is to be said or done about a job until something of it changes.
    pub fn remove(&mut self, id: &JobId) {
        self.live.remove(id);
        self.busy.remove(id);
    }
    /// Notes that a job has ended, and that this node holds nothing of it.
    pub fn rest(&mut self, id: &JobId) {
        self.busy.remove(id);
    }
    /// Returns the jobs that may be active or have tasks here.
    pub fn busy(&self) -> impl Iterator<Item = &JobId> {
        self.busy.iter()
    }
    /// Returns the jobs about which something may still have to be said or done.
    pub fn live(&self) -> impl Iterator<Item = &JobId> {
        self.live.iter()
    }
    /// Notes that this node may have nothing more to do with a job.
    pub fn may_leave(&mut self, id: JobId) {
        self.leaving.push(id);
    }
    /// Notes that a job has ended: others may wait for that.
    pub fn ended(&mut self, id: JobId) {
        self.ended.push(id);
    }
    /// Removes and returns the jobs that have ended.
    pub fn take_ended(&mut self) -> Vec<JobId> {
        std::mem::take(&mut self.ended)
    }
    /// Removes and returns the jobs that this node may have nothing more to do with.
    pub fn take_leaving(&mut self) -> Vec<JobId> {
        std::mem::take(&mut self.leaving)
    }
}
