//! The history of a run for the oracles: executions, accepted jobs, revocations.

use std::collections::{BTreeMap, BTreeSet};

use filch_core::LaunchId;
use filch_types::part::TaskRef;
use filch_types::wire::JobState;
use filch_types::{JobId, NodeId};

/// The way in which an execution ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The task ended by itself with this value.
    Done {
        /// The value; see `known::value_of`. Parts of divided tasks have a tally instead, and 0 here.
        value: u64,
        success: bool,
    },
    /// The node died.
    Lost,
    /// The task was told to stop. Its execution does not count.
    Stopped,
}

/// One execution of one task, or of a part of one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run {
    pub attempt: u64,
    pub host: usize,
    /// The life of the host, which counts its starts.
    pub life: u32,
    pub launch: LaunchId,
    pub start: u64,
    /// Time and way of its end.
    pub end: Option<(u64, End)>,
}

/// The tally of an execution of a divided task, with its host.
pub type Counted = (usize, Vec<u64>);

/// A job that a client was told is accepted.
#[derive(Clone, Debug)]
pub struct Accepted {
    pub at: u64,
    /// The holders that were named to the client.
    pub holders: Vec<NodeId>,
}

/// The history of a run.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// Executions by job and task, in order.
    pub runs: BTreeMap<JobId, BTreeMap<u32, Vec<Run>>>,
    /// Executions of divided tasks and their parts.
    pub parts: BTreeMap<(JobId, TaskRef), Vec<Run>>,
    /// Tallies of those executions that ended.
    pub tallies: BTreeMap<(JobId, TaskRef), Vec<Counted>>,
    /// Units of divided tasks processed.
    pub units: u64,
    /// Units of executions that were lost or stopped.
    pub undone: u64,
    /// Number of parts split off.
    pub splits: u64,
    /// True if a steward's disk was lost, so that attempt numbers may repeat.
    pub forgetful: bool,
    /// Jobs that were accepted (P3).
    pub accepted: BTreeMap<JobId, Accepted>,
    /// Revocations that a client was told are done: whether the job was deleted or only cancelled,
    /// and when.
    pub revoked: BTreeMap<JobId, (bool, u64)>,
    /// Revocations that were requested, done or not.
    pub revoke_asked: BTreeMap<JobId, bool>,
    /// Nodes that were asked to give up their copies of ended jobs, or had no room for their results.
    pub leave_asked: BTreeSet<(usize, JobId)>,
    /// For each job, the time and state when a node first saw it end.
    pub ended: BTreeMap<JobId, (u64, JobState)>,
    /// Attempts that a steward started as speculative copies of a straggler.
    pub copies: BTreeMap<(JobId, u32), Vec<u64>>,
    /// Attempts whose failures a steward attributed to the node and had repeated on another one.
    pub excused: BTreeMap<(JobId, u32), Vec<u64>>,
    /// Refusals of planned jobs with their reasons and first times, up to a limit.
    pub refusals: BTreeMap<(usize, String), u64>,
    /// Number of executions started.
    pub executions: u64,
    /// Number of executions that ended with a result.
    pub finished: u64,
    /// Number of executions that died with their node.
    pub lost: u64,
}

impl History {
    /// Returns the executions of one task.
    pub fn of(&self, job: JobId, index: u32) -> &[Run] {
        self.runs.get(&job).and_then(|j| j.get(&index)).map_or(&[], Vec::as_slice)
    }
    /// Returns whether an attempt is a speculative copy.
    pub fn is_copy(&self, job: JobId, index: u32, attempt: u64) -> bool {
        self.copies.get(&(job, index)).is_some_and(|c| c.contains(&attempt))
    }
    /// Returns whether the failure of this attempt does not count.
    pub fn is_excused(&self, job: JobId, index: u32, attempt: u64) -> bool {
        self.excused.get(&(job, index)).is_some_and(|e| e.contains(&attempt))
    }
    /// Returns the number of executions of one job.
    pub fn of_job(&self, job: JobId) -> u64 {
        self.runs.get(&job).map_or(0, |j| j.values().map(|v| v.len() as u64).sum())
    }
    /// Returns the executions of a divided task or of one of its parts.
    pub fn of_part(&self, job: JobId, task: TaskRef) -> &[Run] {
        self.parts.get(&(job, task)).map_or(&[], Vec::as_slice)
    }
    /// Returns the current execution of a part on a host.
    pub fn open_part(&mut self, job: JobId, task: TaskRef, host: usize) -> Option<&mut Run> {
        open(self.parts.get_mut(&(job, task))?, host)
    }
    /// Returns the current execution of a task on a host.
    pub fn open(&mut self, job: JobId, index: u32, host: usize) -> Option<&mut Run> {
        open(self.runs.get_mut(&job)?.get_mut(&index)?, host)
    }
}

fn open(runs: &mut [Run], host: usize) -> Option<&mut Run> {
    runs.iter_mut().rev().find(|r| r.host == host && r.end.is_none())
}
