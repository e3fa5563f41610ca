//! Functions that really compute, and the bytes that they read and return. The rest of the simulator
//! knows blobs only by id and length: whether a node may read a blob is up to its shelf, and the
//! content is stored here once for all nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use filch_types::manifest::{FUNCTION, Generator, JobSpec, Program};
use filch_types::result::{Cause, Stream};
use filch_types::{BlobId, BlobRef, Content, Outcome, TaskOutput, limits};

use crate::cluster::{Done, Task};
use crate::known::JobInfo;
use crate::world::World;

/// Maximum size of a function's value, as on real nodes.
const MAX_VALUE: usize = 64 * 1024 * 1024;
/// Minimum time of a task in microseconds.
const LEAST_US: u64 = 1;

/// A function function.
pub(crate) type Function = Box<dyn FnMut(&Task<'_>) -> Result<Done, String>>;

struct Registered {
    call: Function,
    /// The nodes that offer the function, or `None` for all.
    at: Option<BTreeSet<usize>>,
}

/// A job with an explicit specification, instead of one generated from a plan.
#[derive(Clone, Debug)]
pub(crate) struct Spelled {
    pub spec: JobSpec,
    pub blobs: Vec<BlobRef>,
    /// Time of a task whose function does not set it.
    pub usual_us: u64,
}

#[derive(Default)]
pub(crate) struct Programs {
    functions: BTreeMap<String, Registered>,
    contents: BTreeMap<BlobId, Arc<[u8]>>,
    jobs: BTreeMap<usize, Spelled>,
}

/// The outcome of one call.
pub(crate) struct Computed {
    pub us: u64,
    pub outcome: Outcome,
}

impl Programs {
    pub fn register(&mut self, name: String, at: Option<BTreeSet<usize>>, call: Function) {
        self.functions.insert(name, Registered { call, at });
    }
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.functions.keys().map(String::as_str)
    }
    pub fn has(&self, name: &str) -> bool {
        self.functions.contains_key(name)
    }
    /// Returns the names of the functions that node `h` offers, besides those of the simulator.
    pub fn capabilities(&self, h: usize) -> impl Iterator<Item = String> {
        let here = move |r: &Registered| r.at.as_ref().is_none_or(|at| at.contains(&h));
        self.functions
            .iter()
            .filter(move |(_, r)| here(r))
            .map(|(name, _)| format!("{FUNCTION}{name}"))
    }
    /// Stores bytes and returns their id and length.
    pub fn keep(&mut self, bytes: Vec<u8>) -> BlobRef {
        let blob = BlobRef { id: BlobId::of(&bytes), len: bytes.len() as u64 };
        self.contents.entry(blob.id).or_insert_with(|| bytes.into());
        blob
    }
    pub fn content(&self, id: BlobId) -> Option<Arc<[u8]>> {
        self.contents.get(&id).cloned()
    }
    pub fn spell(&mut self, plan: usize, job: Spelled) {
        self.jobs.insert(plan, job);
    }
    /// Returns the specification of planned job `plan` and its input blobs, if it has an explicit
    /// one.
    pub fn spec(&self, plan: usize) -> Option<(JobSpec, Vec<BlobRef>)> {
        self.jobs.get(&plan).map(|s| (s.spec.clone(), s.blobs.clone()))
    }

    /// Converts a function's value as real nodes do: it becomes the task's stdout, inside the result
    /// or as a blob.
    fn outcome(&mut self, value: Result<Vec<u8>, String>) -> Outcome {
        let value = match value {
            Ok(v) if v.len() > MAX_VALUE => {
                Err(format!("returned {} bytes; at most {MAX_VALUE} are kept", v.len()))
            }
            v => v,
        };
        let mut output = TaskOutput::default();
        match value {
            Ok(value) => {
                let total = value.len() as u64;
                let kept = if value.len() <= limits::INLINE_OUTPUT {
                    Content::Inline(value)
                } else {
                    self.keep(value).into()
                };
                output.stdout = Stream { kept, total };
                Outcome::Success(output)
            }
            Err(mut text) => {
                text.truncate(text.floor_char_boundary(limits::INLINE_OUTPUT));
                let kept = Content::Inline(text.clone().into_bytes());
                output.stderr = Stream { kept, total: text.len() as u64 };
                Outcome::Failed(Cause::Function(text), output)
            }
        }
    }
}

impl World {
    /// Calls the function of a task. Returns `None` if the task is only a model.
    pub(crate) fn compute(
        &mut self,
        h: usize,
        slot: u16,
        index: u32,
        attempt: u64,
        info: &JobInfo,
    ) -> Option<Computed> {
        let (_, step, number) = info.manifest.spec.locate(index)?;
        let Program::Function { name, .. } = &step.program else { return None };
        let own = match &step.tasks {
            Generator::Items { list, .. } => {
                self.known.lists.get(list).and_then(|l| l.get(number as usize))
            }
            _ => None,
        };
        let programs = &mut self.programs;
        let bytes = |id| programs.contents.get(&id).cloned().unwrap_or_default();
        let own = own.map(|b| bytes(b.id));
        let files: Vec<(&str, Arc<[u8]>)> =
            step.inputs.iter().map(|f| (f.path.as_str(), bytes(f.blob))).collect();
        let usual = info.plan.and_then(|p| programs.jobs.get(&p)).map_or(LEAST_US, |j| j.usual_us);
        let task = Task::new(index, attempt, (h, slot), own.as_deref(), &files);
        let done = (programs.functions.get_mut(name)?.call)(&task);
        let (value, us) = match done {
            Ok(done) => {
                let (bytes, us) = done.into_parts();
                (Ok(bytes), us.unwrap_or(usual))
            }
            Err(text) => (Err(text), usual),
        };
        Some(Computed { us: us.max(LEAST_US), outcome: programs.outcome(value) })
    }

    /// Returns the bytes of a blob if any running node has it.
    pub(crate) fn read_blob(&self, id: BlobId) -> Option<Arc<[u8]>> {
        self.hosts
            .iter()
            .any(|h| h.is_up() && h.blob_store.has(id))
            .then(|| self.programs.content(id))
            .flatten()
    }
}
