//! All manifests and facts that ever existed in a run, decoded once, so that the oracles need not
//! ask nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use filch_types::manifest::{InFile, SignedManifest};
use filch_types::sign::Simulated;
use filch_types::{
    BlobId, BlobRef, Fact, FactBody, FactId, JobId, Manifest, NodeId, Nonce, Outcome, SignedFact,
};
use filch_types::{codec, limits};

use crate::digest::Digest;

/// A job that exists.
#[derive(Clone, Debug)]
pub struct JobInfo {
    pub manifest: Arc<Manifest>,
    /// All input blobs: item lists, the inputs that they name, and step inputs.
    pub closure: Vec<BlobRef>,
    /// Index of the planned job.
    pub plan: Option<usize>,
    /// Number of tasks.
    pub total: u32,
}

/// A fact that exists.
#[derive(Clone, Debug)]
pub struct FactInfo {
    pub fact: Fact,
    /// The blobs that the fact names.
    pub closure: Vec<BlobId>,
}

/// All jobs and facts of a run.
#[derive(Clone, Debug, Default)]
pub struct Known {
    pub jobs: BTreeMap<JobId, Arc<JobInfo>>,
    pub facts: BTreeMap<FactId, Arc<FactInfo>>,
    /// Facts that were not on any disk yet.
    unwritten: BTreeSet<FactId>,
    /// Members that `AddReplica` facts name.
    pub added: BTreeMap<JobId, BTreeSet<NodeId>>,
    /// The inputs that item lists name.
    pub lists: BTreeMap<BlobId, Vec<BlobRef>>,
    /// Bytes of parts that are stored as blobs.
    pub parts: BTreeMap<BlobId, Vec<u8>>,
    /// Planned jobs by nonce.
    pub plans: BTreeMap<Nonce, usize>,
}

impl Known {
    /// Adds a manifest. Returns `None` if its signature is invalid.
    pub fn job(&mut self, job: JobId, signed: &SignedManifest) -> Option<Arc<JobInfo>> {
        if let Some(info) = self.jobs.get(&job) {
            return Some(info.clone());
        }
        if signed.job() != job {
            return None;
        }
        let manifest = Arc::new(signed.open(&Simulated(NodeId::default())).ok()?);
        Some(self.insert(job, manifest))
    }
    fn insert(&mut self, job: JobId, manifest: Arc<Manifest>) -> Arc<JobInfo> {
        let info = Arc::new(JobInfo {
            closure: self.closure(&manifest),
            plan: self.plans.get(&manifest.nonce).copied(),
            total: manifest.spec.total(),
            manifest,
        });
        self.jobs.insert(job, info.clone());
        info
    }
    /// Adds a manifest that a node uses. Returns `None` if it does not belong to the job.
    pub fn decoded(&mut self, job: JobId, manifest: &Arc<Manifest>) -> Option<Arc<JobInfo>> {
        if let Some(info) = self.jobs.get(&job) {
            return Some(info.clone());
        }
        let bytes = codec::encode(&**manifest, limits::MAX_MANIFEST).ok()?;
        (JobId::of(&bytes) == job).then(|| self.insert(job, manifest.clone()))
    }
    /// Adds a fact. Returns `None` if its signature is invalid.
    pub fn fact(&mut self, id: FactId, signed: &SignedFact) -> Option<Arc<FactInfo>> {
        if let Some(info) = self.facts.get(&id) {
            return Some(info.clone());
        }
        if signed.id() != id {
            return None;
        }
        let fact = signed.open(&Simulated(NodeId::default())).ok()?;
        if let FactBody::AddReplica(node) = fact.body {
            self.added.entry(fact.job).or_default().insert(node);
        }
        let closure = fact.closure().map(|b| b.id).collect();
        let info = Arc::new(FactInfo { fact, closure });
        self.facts.insert(id, info.clone());
        self.unwritten.insert(id);
        Some(info)
    }
    /// Records that a fact is on a disk. Returns true the first time, and for facts that are not
    /// known: a check of their content then holds for all disks.
    pub fn is_written(&mut self, id: &FactId) -> bool {
        self.unwritten.remove(id) || !self.facts.contains_key(id)
    }
    fn closure(&self, manifest: &Manifest) -> Vec<BlobRef> {
        let mut out = BTreeSet::new();
        for step in &manifest.spec.steps {
            out.extend(step.inputs.iter().map(InFile::content));
            if let Some(list) = step.tasks.list() {
                out.insert(list);
                out.extend(self.lists.get(&list.id).into_iter().flatten().copied());
            }
        }
        out.into_iter().collect()
    }
}

/// Returns a hash of an outcome, to compare values.
pub fn value_of(outcome: &Outcome) -> u64 {
    let mut d = Digest::default();
    match filch_types::codec::encode(outcome, usize::MAX) {
        Ok(bytes) => d.mix_bytes(&bytes),
        Err(_) => d.mix_debug(outcome),
    }
    d.value()
}
