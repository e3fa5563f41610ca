//! Simulated clusters for tests of programs that use filch. The core is the one that real nodes
//! run.

mod builder;
mod error;
mod job;
mod task;

use std::time::Duration;

use filch_types::ranges::Range;
use filch_types::wire::JobState;
use filch_types::{BlobRef, Content, FactBody, JobId, Outcome, ResultRun};

pub use builder::Builder;
pub use error::{BuildError, FaultError, ResultError, RunError, SubmitError};
pub use job::Job;
pub use task::{Done, Task};

use crate::check;
use crate::fault::{Fault, Planned, us};
use crate::report::Report;
use crate::sim::{Failure, Sim, Submitted};
use crate::world::World;
use filch_core::view::{Counts, JobView};

/// Returns a duration in seconds.
pub const fn secs(n: u64) -> Duration {
    Duration::from_secs(n)
}
/// Returns a duration in milliseconds.
pub const fn millis(n: u64) -> Duration {
    Duration::from_millis(n)
}

/// Interval at which a job is checked for its end, in microseconds.
const STEP_US: u64 = 10_000;

/// Interval at which all rules are checked, in microseconds.
const LOOK_US: u64 = 1_000_000;
/// Maximum time for the nodes to connect, in microseconds.
const MEET_US: u64 = 2_000_000;
/// Maximum time that a fault waits until it can take place, in microseconds.
const FAULT_PATIENCE_US: u64 = 1_000_000;

/// A reference to a job of a [`Cluster`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct JobRef(Submitted);

/// A simulated cluster. Time is virtual and passes only in [`advance`](Self::advance) and the
/// methods that run the cluster. The same seed, functions and calls give the same run. Nodes are
/// numbered from 0.
///
/// All rules of the protocol are checked while the cluster runs. Results take the same way as on
/// real nodes: they are packed, copied and made final, and those over 4 KiB are stored as blobs.
pub struct Cluster {
    sim: Sim,
    patience_us: u64,
    /// World time at which the nodes were connected, which is the cluster's time 0.
    start_us: u64,
}

impl Cluster {
    /// Returns a builder for a cluster of three nodes with two slots each, without faults.
    pub fn builder() -> Builder {
        Builder::default()
    }
    /// Starts the cluster and waits until its nodes are connected: a node without peers would keep
    /// a job alone.
    pub(crate) fn new(mut sim: Sim, patience: Duration) -> Result<Self, BuildError> {
        sim.world.fault_patience_us = FAULT_PATIENCE_US;
        while sim.world.now < MEET_US && !met(&sim.world) {
            let next = sim.world.now + STEP_US;
            sim.run_until(next).map_err(|f| BuildError::Broken(f.violation))?;
        }
        let start_us = sim.world.now;
        Ok(Self { sim, patience_us: us(patience), start_us })
    }
    fn since_start(&self, at: u64) -> Duration {
        Duration::from_micros(at.saturating_sub(self.start_us))
    }

    /// Returns the virtual time since the start, when all nodes were connected.
    pub fn now(&self) -> Duration {
        self.since_start(self.sim.world.now)
    }
    /// Returns whether the process of a node runs. False for a node that does not exist.
    pub fn is_up(&self, node: usize) -> bool {
        self.sim.world.hosts.get(node).is_some_and(crate::host::Host::is_up)
    }
    /// Returns the underlying simulation with nodes, disks, history and counters.
    pub fn sim(&self) -> &Sim {
        &self.sim
    }
    /// Returns the figures of the run so far.
    pub fn report(&self) -> Report {
        Report::of(&self.sim.world)
    }

    /// Submits a job now, at the job's node. If the node is down, the client tries again until it
    /// is up.
    pub fn submit(&mut self, job: Job) -> Result<JobRef, SubmitError> {
        let (mut plan, spelled, lists) = job.spell(&mut self.sim.world)?;
        plan.at = self.sim.world.now;
        plan.check(self.sim.world.hosts.len()).map_err(SubmitError::Job)?;
        self.sim.world.known.lists.extend(lists);
        let next = self.sim.world.options.jobs.len();
        self.sim.world.programs.spell(next, spelled);
        Ok(JobRef(self.sim.submit(plan)))
    }

    /// Plans a fault for a virtual time since the start. A fault that takes a disk away waits up to
    /// a second, until everything that must survive it is on other disks. A fault that cannot take
    /// place is an error when its time comes.
    pub fn at(&mut self, when: Duration, fault: Fault) -> Result<(), FaultError> {
        let planned = Planned { at: us(when).saturating_add(self.start_us), fault };
        if when < self.now() {
            return Err(FaultError::Past { at: when, now: self.now() });
        }
        check::units(&planned)
            .and_then(|()| planned.check(self.sim.world.hosts.len()))
            .map_err(|why| FaultError::Unusable { fault: format!("{:?}", planned.fault), why })?;
        self.sim.inject(planned.at, planned.fault);
        Ok(())
    }

    /// Lets virtual time pass.
    pub fn advance(&mut self, time: Duration) -> Result<(), RunError> {
        self.run_to(self.sim.world.now.saturating_add(us(time)))
    }

    fn run_to(&mut self, at: u64) -> Result<(), RunError> {
        let second = self.sim.world.now / LOOK_US;
        self.sim.run_until(at).map_err(broken)?;
        if at / LOOK_US > second {
            self.sim.look().map_err(broken)?;
        }
        match self.sim.world.refused.first() {
            None => Ok(()),
            Some(skipped) => Err(self.impossible(skipped.fault)),
        }
    }

    fn impossible(&self, fault: usize) -> RunError {
        let world = &self.sim.world;
        let planned = &world.options.faults[fault];
        let down = planned.fault.node().filter(|n| !world.hosts[*n].is_up());
        let why = match down {
            Some(n) => format!("node {n} was not running"),
            None => "its node was in that state already, or more would have been lost than the protocol promises to survive \
                     (a test of that sets the profile OverBudget)"
                .to_owned(),
        };
        RunError::Impossible {
            fault: format!("{:?}", planned.fault),
            at: self.since_start(planned.at),
            why,
        }
    }

    /// Runs until a job has ended, successfully or not, and its results can be read. If that takes
    /// longer than the cluster's patience (one virtual hour by default), the error says what the
    /// job waits for.
    pub fn run_until_done(&mut self, job: JobRef) -> Result<(), RunError> {
        let until = self.sim.world.now.saturating_add(self.patience_us);
        while !self.has_ended(job) {
            let (standing, node) = (self.standing(job), self.sim.world.options.jobs[job.0.0].node);
            if standing.given_up || (!standing.accepted && self.is_killed(node)) {
                return Err(RunError::NotAccepted { node });
            }
            if self.sim.world.now >= until {
                return Err(self.not_done(job));
            }
            self.run_to((self.sim.world.now + STEP_US).min(until))?;
        }
        Ok(())
    }

    /// Runs until faults are over, jobs have ended and copies agree, and for one more minute, then
    /// checks all rules once more. Without faults, this includes that every task ran exactly once.
    pub fn finish(mut self) -> Result<Report, RunError> {
        let until = self.sim.world.now.saturating_add(self.patience_us);
        while let Some(waits) = self.sim.world.unfinished() {
            if self.sim.world.now >= until {
                return Err(RunError::Unfinished { after: self.now(), waits });
            }
            self.run_to((self.sim.world.now + STEP_US * 100).min(until))?;
        }
        self.sim.rest().map_err(broken)?;
        Ok(self.report())
    }

    fn standing(&self, job: JobRef) -> crate::clients::Standing {
        self.sim.world.clients.jobs.get(&job.0.0).copied().unwrap_or_default()
    }
    fn is_killed(&self, node: usize) -> bool {
        let w = &self.sim.world;
        let faults = w.active.iter().map(|f| &w.options.faults[*f].fault);
        faults.filter(|f| f.is_for_good()).any(|f| f.node() == Some(node))
    }
    fn view(&self, job: JobRef) -> Option<JobView> {
        self.sim.job(job.0)
    }
    fn has_ended(&self, job: JobRef) -> bool {
        self.standing(job).accepted && self.view(job).is_some_and(|v| v.state != JobState::Active)
    }
    fn not_done(&self, job: JobRef) -> RunError {
        let waits =
            self.sim.world.outstanding().map_or_else(|| "nothing".to_owned(), |(_, text)| text);
        RunError::NotDone { after: self.now(), counts: self.counts(job), waits }
    }

    /// Returns the state of a job, or `None` before a node has accepted it.
    pub fn state(&self, job: JobRef) -> Option<JobState> {
        self.view(job).map(|v| v.state)
    }
    /// Returns the tasks of a job by state, as seen by its submitter or, if that is down, by
    /// another node.
    pub fn counts(&self, job: JobRef) -> Counts {
        self.view(job).map(|v| v.counts).unwrap_or_default()
    }
    /// Returns the number of executions of the job's tasks so far, those that died with their node
    /// included.
    pub fn executions(&self, job: JobRef) -> u64 {
        self.sim.id(job.0).map_or(0, |id| self.sim.world.history.of_job(id))
    }
    /// Returns the nodes on which task `index` was executed, in order.
    pub fn ran_on(&self, job: JobRef, index: u32) -> Vec<usize> {
        let runs =
            self.sim.id(job.0).map(|id| self.sim.world.history.of(id, index)).unwrap_or_default();
        runs.iter().map(|r| r.host).collect()
    }

    /// Returns the result of task `index`, as a client would read it now.
    pub fn result(&self, job: JobRef, index: u32) -> Result<Vec<u8>, ResultError> {
        let tasks = self.sim.world.options.jobs[job.0.0].total();
        if index >= tasks {
            return Err(ResultError::NoSuchTask { index, tasks });
        }
        let outcome = self.sim.id(job.0).and_then(|id| self.winner(id, index));
        match outcome {
            None => Err(ResultError::NotYet { index, counts: self.counts(job) }),
            Some(Outcome::Failed(cause, _)) => Err(ResultError::Failed { index, cause }),
            Some(Outcome::Success(output)) => match output.stdout.kept {
                Content::Inline(bytes) => Ok(bytes),
                Content::Blob(BlobRef { id, len }) => {
                    let bytes = self.sim.world.read_blob(id);
                    bytes.map(|b| b.to_vec()).ok_or(ResultError::OutOfReach { index, len })
                }
            },
        }
    }
    /// Returns all results in the order of the tasks.
    pub fn results(&self, job: JobRef) -> Result<Vec<Vec<u8>>, ResultError> {
        (0..self.sim.world.options.jobs[job.0.0].total())
            .map(|index| self.result(job, index))
            .collect()
    }

    /// Returns the winning result of a task at the first node that has it.
    fn winner(&self, job: JobId, index: u32) -> Option<Outcome> {
        let w = &self.sim.world;
        w.hosts.iter().find_map(|host| {
            let winner = host
                .node
                .as_ref()?
                .winners(job, Range::new(index, index + 1), 1)
                .into_iter()
                .next()?;
            let result_batch = w
                .known
                .facts
                .get(&winner.result_batch)
                .filter(|_| host.disk.image.has_fact(job, &winner.result_batch))?;
            let FactBody::ResultBatch(runs) = &result_batch.fact.body else { return None };
            let of = |r: &&ResultRun| {
                r.lo <= index && index < r.range().hi && r.attempt == winner.attempt
            };
            runs.iter().find(of).map(|r| r.outcome.clone())
        })
    }
}

fn broken(failure: Failure) -> RunError {
    RunError::Broken(failure.violation)
}

/// Returns whether every node is connected to all its contacts.
fn met(world: &World) -> bool {
    let all = world.hosts.len();
    let wants = |h: &crate::host::Host| {
        if world.options.overlay.is_some() { h.contacts.len() } else { all - 1 }
    };
    world.hosts.iter().all(|h| h.node.as_ref().is_some_and(|n| n.peer_names().count() >= wants(h)))
}
