//! Batches of tasks for an executor, and its reports.

use std::sync::Arc;
use std::time::Duration;

use filch_types::manifest::InFile;
use filch_types::ranges::Range;
use filch_types::{Cause, Content, JobId, Manifest, ResultRun};

use crate::control::Live;

/// Consecutive tasks of one step, for one slot.
#[derive(Clone, Debug)]
pub struct Batch {
    /// Id of the batch, chosen by the core.
    pub launch: u64,
    pub job: JobId,
    pub manifest: Arc<Manifest>,
    pub tasks: Range,
    pub attempt: u64,
    /// The slot, from 0.
    pub slot: u16,
    /// Numbers of the GPUs that the tasks have, from 0.
    pub gpus: Vec<u16>,
    /// Output files of earlier tasks that these get as inputs.
    pub fed: Arc<Fed>,
    /// A part of a divisible task, if not the whole task is to run. `tasks` then contains only that
    /// task.
    pub part: Option<Content>,
}

/// Output files of earlier tasks that are inputs of a batch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fed {
    /// The files of each task, in order. Empty if no task has files of its own.
    pub own: Vec<Vec<InFile>>,
    /// Files of every task, which follow its own ones.
    pub shared: Vec<Arc<[InFile]>>,
    /// Files among these that every disk has lost. Tasks that need one fail.
    pub lost: Vec<filch_types::BlobId>,
}

/// A report about tasks. Every task of a batch is reported exactly once, in order within its batch,
/// except that those which are [called back](crate::Exec::recall) may come first.
/// A batch of a divisible step has one task and is reported by `DivisionEnded`, `DivisionFailed` or `Bounced`.
/// Every request to split is answered by one `Split`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Report {
    /// Tasks ended, successfully or not.
    Finished {
        launch: u64,
        /// The results, which continue after the previous ones.
        runs: Vec<ResultRun>,
    },
    /// Tasks that did not run, or whose execution does not count: they were stopped, or the node
    /// cannot run them now.
    Bounced {
        launch: u64,
        tasks: Range,
        /// The reason, for people.
        why: String,
    },
    /// The answer to [`crate::Exec::split`]. It contains a part only if the end of the batch was
    /// not reported yet.
    Split {
        launch: u64,
        /// Id of the request.
        ask: u64,
        /// The part that was split off. `None` if there was too little work, the part could not be
        /// stored, or the batch does not run.
        part: Option<Content>,
    },
    /// The remaining work of a divisible batch will take about [`filch_functions::ENDS_SOON_US`].
    /// Sent at most once.
    EndsSoon { launch: u64 },
    /// A divisible batch ended: all work is done or given away, or it was told to stop.
    DivisionEnded {
        launch: u64,
        tally: Vec<u64>,
        /// The remaining work after [`crate::Exec::checkpoint`].
        rest: Option<Content>,
        wall_us: u64,
    },
    /// A divisible batch failed by its own fault.
    DivisionFailed {
        launch: u64,
        cause: Cause,
        /// The message, for people.
        text: String,
    },
}

/// A running task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Running {
    pub launch: u64,
    pub job: JobId,
    /// Index of the task in the job.
    pub index: u32,
    pub attempt: u64,
    /// The slot, from 0.
    pub slot: u16,
    /// Running time so far, the preparation of its directory included.
    pub elapsed: Duration,
    /// The files with its output, or `None` for functions. Later tasks use the same files, so read
    /// them with [`crate::Exec::read_live`].
    pub live: Option<Live>,
}

/// An output stream of a running task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LiveStream {
    Stdout,
    Stderr,
}
