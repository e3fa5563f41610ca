//! Jobs for a simulated cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use filch_types::items::{Item, Writer};
use filch_types::manifest::{Generator, InFile, JobSpec, Program, Step};
use filch_types::{BlobId, BlobRef, codec, limits, paths};

use super::SubmitError;
use crate::fault::us;
use crate::options::{self, JobPlan, StepPlan, Work};
use crate::programs::Spelled;
use crate::world::World;

/// Default virtual time of a task.
const USUAL: Duration = Duration::from_millis(10);
/// Name of the file with a task's own input.
const OWN: &str = "in";
/// Bytes reserved in a manifest for everything but the specification.
const MANIFEST_ROOM: usize = 2 * 1024;

/// A job: many tasks that call one function.
#[derive(Clone, Debug)]
pub struct Job {
    function: String,
    tasks: JobTasks,
    node: usize,
    files: Vec<(String, Vec<u8>)>,
    retries: u16,
    copies: Option<u8>,
    usual: Duration,
}

#[derive(Clone, Debug)]
enum JobTasks {
    Array(u32),
    Items(Vec<Vec<u8>>),
}

/// The input blobs of each item list.
type Lists = BTreeMap<BlobId, Vec<BlobRef>>;

impl Job {
    fn new(function: impl Into<String>, tasks: JobTasks) -> Self {
        Self {
            function: function.into(),
            tasks,
            node: 0,
            files: Vec::new(),
            retries: 0,
            copies: None,
            usual: USUAL,
        }
    }
    /// Creates a job that calls a function for a number of tasks, which differ by their index.
    pub fn array(function: impl Into<String>, tasks: u32) -> Self {
        Self::new(function, JobTasks::Array(tasks))
    }
    /// Creates a job that calls a function once for each input.
    pub fn map<T: Into<Vec<u8>>>(
        function: impl Into<String>,
        inputs: impl IntoIterator<Item = T>,
    ) -> Self {
        Self::new(function, JobTasks::Items(inputs.into_iter().map(Into::into).collect()))
    }
    /// Sets the node to which the job is submitted. Default: 0.
    pub fn on(mut self, node: usize) -> Self {
        self.node = node;
        self
    }
    /// Adds a file that all tasks can read.
    pub fn file(mut self, name: impl Into<String>, bytes: impl Into<Vec<u8>>) -> Self {
        self.files.push((name.into(), bytes.into()));
        self
    }
    /// Sets the number of further attempts after a function has returned an error. Default: 0.
    pub fn retries(mut self, retries: u16) -> Self {
        self.retries = retries;
        self
    }
    /// Sets the number of nodes that must hold the job before it counts as accepted. Default:
    /// three, or all if there are fewer.
    pub fn copies(mut self, copies: u8) -> Self {
        self.copies = Some(copies);
        self
    }
    /// Sets the virtual time of tasks whose function does not set it. Default: 10 ms.
    pub fn takes(mut self, time: Duration) -> Self {
        self.usual = time;
        self
    }

    fn check(&self, world: &World) -> Result<(), SubmitError> {
        if !world.programs.has(&self.function) {
            let known: Vec<&str> = world.programs.names().collect();
            return Err(SubmitError::unknown_function(&self.function, &known));
        }
        let nodes = world.hosts.len();
        match self.copies.map(usize::from) {
            Some(copies) if copies == 0 || copies > nodes.min(limits::MAX_REPLICAS) => {
                Err(SubmitError::Copies { copies, most: nodes.min(limits::MAX_REPLICAS) })
            }
            _ => Ok(()),
        }
    }

    /// Returns the job as a planned job with its specification, and the blobs of its item lists.
    pub(super) fn spell(self, world: &mut World) -> Result<(JobPlan, Spelled, Lists), SubmitError> {
        self.check(world)?;
        let mut blobs = BTreeSet::new();
        let mut lists = Lists::new();
        let mut inputs = Vec::new();
        for (name, bytes) in self.files {
            let path = paths::normalise(&name)
                .map_err(|e| SubmitError::Job(format!("file `{name}`: {e}")))?;
            let BlobRef { id: blob, len } = world.programs.keep(bytes);
            inputs.push(InFile { path, blob, len, mode: Default::default(), moved: false });
        }
        blobs.extend(inputs.iter().map(InFile::content));
        let tasks = match self.tasks {
            JobTasks::Array(count) => Generator::Array { first: 0, step: 1, count },
            JobTasks::Items(items) => {
                let mut list = Writer::default();
                let mut named = Vec::with_capacity(items.len());
                for bytes in items {
                    let BlobRef { id: blob, len } = world.programs.keep(bytes);
                    named.push(BlobRef { id: blob, len });
                    let file = InFile {
                        path: OWN.into(),
                        blob,
                        len,
                        mode: Default::default(),
                        moved: false,
                    };
                    let item = Item { values: Vec::new(), inputs: vec![file], ..Item::default() };
                    list.push(&item).map_err(|e| SubmitError::Job(e.to_string()))?;
                }
                let count = list.count();
                let BlobRef { id: list, len } = world.programs.keep(list.finish());
                blobs.insert(BlobRef { id: list, len });
                blobs.extend(&named);
                lists.insert(list, named);
                Generator::Items { list, len, count }
            }
        };
        let count = tasks.count();
        let step = Step {
            name: self.function.clone(),
            tasks,
            inputs,
            retries: self.retries,
            ..Step::new(Program::Function { name: self.function.clone(), args: Vec::new() })
        };
        let spec = JobSpec {
            name: self.function,
            steps: vec![step],
            closure_bytes: blobs.iter().map(|b| b.len).sum(),
            closure_blobs: u32::try_from(blobs.len()).unwrap_or(u32::MAX),
            ..JobSpec::default()
        };
        spec.check().map_err(|e| SubmitError::Job(e.to_string()))?;
        codec::encode(&spec, limits::MAX_MANIFEST - MANIFEST_ROOM)
            .map_err(|e| SubmitError::Job(e.to_string()))?;
        let usual_us = us(self.usual);
        let plan = JobPlan {
            node: self.node,
            copies: self.copies,
            steps: vec![StepPlan { tasks: count, retries: self.retries, ..StepPlan::default() }],
            work: Work { takes: options::Duration::Fixed(usual_us), ..Work::default() },
            ..JobPlan::default()
        };
        Ok((plan, Spelled { spec, blobs: blobs.into_iter().collect(), usual_us }, lists))
    }
}
