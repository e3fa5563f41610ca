//! Results of divisible tasks, whose work splits while it runs. A part that was given away is named
//! after its parent, and the parent's result names exactly the parts that it gave away.

use serde::{Deserialize, Serialize};

use crate::ids::{BlobId, JobId, NodeId, PartId};
use crate::limits;
use crate::result::{Cause, Content};

/// A divisible task: one of the job's own tasks, or a part that was split off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum TaskRef {
    /// The whole task with this index.
    Index(u32),
    /// A part of a task.
    Part(PartId),
}

impl PartId {
    /// Returns the id of child `number` of an attempt at `parent`. The id covers the origin and the
    /// bytes of the part; the number distinguishes equal parts.
    pub fn of(job: JobId, parent: TaskRef, attempt: u64, number: u32, content: &Content) -> Self {
        let mut h = blake3::Hasher::new();
        h.update(b"bag").update(&job.0);
        match parent {
            TaskRef::Index(i) => h.update(b"i").update(&i.to_le_bytes()),
            TaskRef::Part(id) => h.update(b"b").update(&id.0),
        };
        h.update(&attempt.to_le_bytes()).update(&number.to_le_bytes());
        let bytes = match content {
            Content::Inline(b) => BlobId::of(b),
            Content::Blob(blob) => blob.id,
        };
        Self(*h.update(&bytes.0).finalize().as_bytes())
    }
    /// Returns the first eight bytes, which distinguish the few hundred parts of a node.
    pub fn prefix(&self) -> u64 {
        let mut word = [0; 8];
        word.copy_from_slice(&self.0[..8]);
        u64::from_be_bytes(word)
    }
    /// Returns the smallest id with this prefix.
    pub fn first_with(prefix: u64) -> Self {
        let mut id = [0; 32];
        id[..8].copy_from_slice(&prefix.to_be_bytes());
        Self(id)
    }
}

/// A part that an execution gave away, or its own remaining work.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Child {
    /// The whole open work of the part, so that a visible result does not lose it with a node.
    pub content: Content,
    /// The node that got the part. Only a hint for the first lease.
    pub holder: NodeId,
}

/// The way in which an attempt at a divisible task ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PartOutcome {
    /// Everything was processed or given away.
    Ended {
        /// The tally of this attempt, with one number for each `Reduce` of the program.
        tally: Vec<u64>,
        /// The parts given away and the remaining work, in order.
        children: Vec<Child>,
    },
    /// The attempt failed, with the cause and a text for people.
    Failed(Cause, String),
}

/// The result of one attempt at a divisible task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartResult {
    /// The task.
    pub task: TaskRef,
    /// Number of the attempt (P13).
    pub attempt: u64,
    /// Running time in microseconds.
    pub wall_us: u64,
    /// The way in which the attempt ended.
    pub outcome: PartOutcome,
}

impl PartResult {
    /// Returns the parts that the attempt gave away.
    pub fn children(&self) -> &[Child] {
        match &self.outcome {
            PartOutcome::Ended { children, .. } => children,
            PartOutcome::Failed(..) => &[],
        }
    }
    /// Returns whether the result obeys the rules that its type does not express.
    pub fn is_valid(&self) -> bool {
        let task = match self.task {
            TaskRef::Index(i) => i < limits::MAX_TASKS,
            TaskRef::Part(_) => true,
        };
        let content = |c: &Child| match &c.content {
            Content::Inline(b) => b.len() <= limits::INLINE_OUTPUT,
            Content::Blob(blob) => blob.len <= limits::MAX_PART as u64,
        };
        task && match &self.outcome {
            PartOutcome::Ended { tally, children } => {
                tally.len() <= limits::MAX_TALLY
                    && children.len() <= limits::MAX_CHILDREN
                    && children.iter().all(content)
            }
            // A failure of a whole task is reported in a result batch, as for every task.
            PartOutcome::Failed(_, text) => {
                matches!(self.task, TaskRef::Part(_)) && text.len() <= limits::INLINE_OUTPUT
            }
        }
    }
    /// Returns the approximate number of bytes that the result adds to a fact.
    pub fn weight(&self) -> usize {
        let inline = |c: &Child| if let Content::Inline(b) = &c.content { b.len() } else { 40 };
        let text = if let PartOutcome::Failed(_, text) = &self.outcome { text.len() } else { 0 };
        128 + 8 * limits::MAX_TALLY
            + text
            + self.children().iter().map(|c| 40 + inline(c)).sum::<usize>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_tells_parent_attempt_number_and_bytes() {
        let (job, content) = (JobId([1; 32]), Content::Inline(vec![1, 2]));
        let id = PartId::of(job, TaskRef::Index(7), 1, 0, &content);
        let others = [
            PartId::of(JobId([2; 32]), TaskRef::Index(7), 1, 0, &content),
            PartId::of(job, TaskRef::Index(8), 1, 0, &content),
            PartId::of(job, TaskRef::Part(id), 1, 0, &content),
            PartId::of(job, TaskRef::Index(7), 2, 0, &content),
            PartId::of(job, TaskRef::Index(7), 1, 1, &content),
            PartId::of(job, TaskRef::Index(7), 1, 0, &Content::Inline(vec![1, 3])),
        ];
        assert!(others.iter().all(|o| *o != id));
        // The same bytes have the same id, whether inline or as a blob.
        let blob = Content::from(crate::BlobRef { id: BlobId::of(&[1, 2]), len: 2 });
        assert_eq!(PartId::of(job, TaskRef::Index(7), 1, 0, &blob), id);
        assert!(PartId::first_with(id.prefix()) <= id);
    }
}
