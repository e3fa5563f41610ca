//! Blobs that tasks left for those that wait for them. As in a real node, a worker finds their names
//! in the results that it has, or those of a node that it can ask.

use filch_types::fact::FactBody;
use filch_types::manifest::EdgeKind;
use filch_types::ranges::Range;
use filch_types::{BlobId, BlobRef, JobId, Manifest, NodeId};

use crate::digest::Digest;
use crate::known::JobInfo;
use crate::world::World;

/// Returns the tasks whose files task `index` gets.
pub(crate) fn sources(manifest: &Manifest, index: u32) -> Vec<Range> {
    let spec = &manifest.spec;
    let Some((_, step, number)) = spec.locate(index) else { return Vec::new() };
    let edges = step.needs.iter().filter(|edge| edge.files);
    let range = |edge: &filch_types::manifest::Edge| {
        let all = spec.step_range(usize::from(edge.step));
        match edge.kind {
            EdgeKind::All => all,
            EdgeKind::Elementwise => Range::new(all.lo + number, all.lo + number + 1),
        }
    };
    edges.map(range).collect()
}

/// Returns the blob that a task leaves, if every attempt leaves the same.
pub(crate) fn blob_of(job: JobId, index: u32) -> BlobId {
    let mut salt = Digest::default();
    salt.mix(u64::from(index));
    BlobId::of(&[&job.0[..], &salt.value().to_le_bytes()].concat())
}

impl World {
    /// Returns the blobs that earlier tasks left for these. If nobody knows a result, there is a blob
    /// that nobody has.
    pub(crate) fn fed(
        &self,
        h: usize,
        job: JobId,
        info: &JobInfo,
        tasks: Range,
        from: &[NodeId],
    ) -> Vec<BlobRef> {
        let all = tasks.lo..tasks.hi;
        let mut ranges: Vec<Range> = all.flat_map(|i| sources(&info.manifest, i)).collect();
        ranges.dedup();
        let others = from.iter().filter_map(|id| self.host_of(id));
        let asked: Vec<usize> =
            std::iter::once(h).chain(others.filter(|p| *p != h && self.stream(h, *p))).collect();
        let of = |index: u32| {
            let known = asked.iter().find_map(|p| self.left(*p, job, index));
            known.unwrap_or_else(|| {
                vec![BlobRef { id: BlobId::of(b"a result that nobody knows"), len: 1 }]
            })
        };
        ranges.into_iter().flat_map(|r| r.lo..r.hi).flat_map(of).collect()
    }

    /// Returns the blobs of the result that counts, if host `p` knows that the task has succeeded.
    fn left(&self, p: usize, job: JobId, index: u32) -> Option<Vec<BlobRef>> {
        let winners = self.hosts[p].node.as_ref()?.winners(job, Range::new(index, index + 1), 1);
        let winner = winners.first().filter(|w| w.success)?;
        let FactBody::ResultBatch(runs) = &self.known.facts.get(&winner.result_batch)?.fact.body
        else {
            return None;
        };
        let run = runs.iter().find(|r| (r.lo..r.range().hi).contains(&index))?;
        Some(run.outcome.output().blobs().collect())
    }
}
