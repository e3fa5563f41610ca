//! Groups of records on their way to the disk, and what follows once they are there (P1, P2).
//!
//! A disk may be much slower than results come in. So only so many groups are under way at a time: what comes beyond them becomes one group, which
//! costs the disk one sync. What was said before is durable before it all the same. Only the round of a new steward goes first: nobody else
//! grants meanwhile, and nothing that waits names it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use filch_types::record::Record;
use filch_types::{BlobId, Fact, FactBody, FactId, JobId, NodeId, limits};

use super::cx::Cx;
use crate::io::{ClientId, Output, Ticket, Token};

/// Action that follows once a group of records is durable.
#[derive(Clone, Debug)]
pub(super) enum AfterCommit {
    /// The job's manifest and closure are held.
    Held(JobId),
    /// Facts of one job, received from somebody or made here.
    Facts {
        job: JobId,
        facts: Vec<(FactId, Arc<Fact>)>,
        ack: Option<NodeId>,
        origin: FactOrigin,
    },
    /// Facts whose bytes nobody has left the ledger.
    Lost(JobId),
    /// A result batch left the outbox.
    Delivered(JobId, FactId),
    /// A helper has forgotten the job.
    Dropped(JobId),
    /// The steward's round.
    Round(JobId),
    /// The job is gone.
    Forgotten {
        askers: Vec<Asker>,
        job: JobId,
    },
    Nothing,
}

/// Origin of facts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FactOrigin {
    /// A peer.
    Elsewhere,
    /// A result batch of this worker.
    ResultBatch,
    /// A pin of this owner.
    Pin,
    /// Anything else of this node; goes to all replicas.
    Here,
    /// A revocation that somebody asked for.
    Revocation(Asker),
}

/// Party that waits for the end of a revocation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Asker {
    /// A client of this node.
    Client(ClientId),
    /// A peer, on behalf of a client of its own.
    Peer(Token),
    /// A peer that sent the fact.
    Sender(NodeId, FactId),
}

/// Groups under way at a time.
const MAX_OPEN: usize = 16;
/// Records of groups that become one.
const MAX_JOINED: usize = 4096;
/// Parties that wait for one tombstone: the keepers of a job tell each other.
const MAX_ASKERS: usize = 2 * limits::MAX_REPLICAS;

#[derive(Clone, Debug)]
struct CommitGroup {
    blobs: Vec<BlobId>,
    records: Vec<Record>,
    then: AfterCommit,
}

/// See the module.
#[derive(Clone, Debug, Default)]
pub(super) struct Commits {
    open: BTreeMap<Ticket, Vec<AfterCommit>>,
    waiting: VecDeque<CommitGroup>,
}

impl Commits {
    pub fn is_empty(&self) -> bool {
        self.open.is_empty() && self.waiting.is_empty()
    }
    /// Groups that are not durable yet, joined or not.
    pub fn len(&self) -> usize {
        self.open.values().map(Vec::len).sum::<usize>() + self.waiting.len()
    }
    /// Returns what is to follow each group once it is durable.
    pub fn all(&self) -> impl Iterator<Item = &AfterCommit> {
        self.open.values().flatten().chain(self.waiting.iter().map(|g| &g.then))
    }
    /// Removes and returns the first groups that wait, as many as become one.
    fn take(&mut self) -> Vec<CommitGroup> {
        let mut sum = 0;
        let fits = |g: &&CommitGroup| {
            let first = sum == 0;
            sum += g.records.len();
            first || sum <= MAX_JOINED
        };
        let n = self.waiting.iter().take_while(fits).count();
        self.waiting.drain(..n).collect()
    }
}

impl Cx {
    /// Closes a group of records. Returns what is to follow it.
    pub(super) fn committed(&mut self, ticket: Ticket) -> Vec<AfterCommit> {
        self.commits.open.remove(&ticket).unwrap_or_default()
    }

    /// Writes records to the disk, with the blobs that they name. `then` follows once they are durable.
    pub(super) fn commit(&mut self, blobs: Vec<BlobId>, records: Vec<Record>, then: AfterCommit) {
        let group = CommitGroup { blobs, records, then };
        let behind = !self.commits.waiting.is_empty() || self.commits.open.len() >= MAX_OPEN;
        if behind && !matches!(group.then, AfterCommit::Round(_)) {
            return self.commits.waiting.push_back(group);
        }
        self.commit_joined(vec![group]);
    }

    fn commit_joined(&mut self, groups: Vec<CommitGroup>) {
        let ticket = Ticket(self.fresh());
        let (mut blobs, mut records, mut then) = (Vec::new(), Vec::new(), Vec::new());
        for g in groups {
            blobs.extend(g.blobs);
            records.extend(g.records);
            then.push(g.then);
        }
        debug_assert!(!then.is_empty(), "a group on its way has a purpose");
        let old = self.commits.open.insert(ticket, then);
        debug_assert!(old.is_none(), "numbers are used once");
        self.emit(Output::Commit { ticket, blobs, records });
    }

    /// Commits what waited for a group to end.
    pub(super) fn commit_waiting(&mut self) {
        while self.commits.open.len() < MAX_OPEN && !self.commits.waiting.is_empty() {
            let groups = self.commits.take();
            self.commit_joined(groups);
        }
    }

    /// Returns the job's facts other than results that are on their way to the disk: cancels,
    /// additions to R, and ends of awaited jobs.
    pub(super) fn words_coming(&self, id: JobId) -> BTreeSet<FactId> {
        let facts = self.commits.all().filter_map(|t| match t {
            AfterCommit::Facts { job, facts, .. } if *job == id => Some(facts),
            _ => None,
        });
        facts
            .flatten()
            .filter(|(_, f)| {
                let body = &f.body;
                matches!(body, FactBody::Cancel | FactBody::AddReplica(_) | FactBody::Awaited(..))
            })
            .map(|(f, _)| *f)
            .collect()
    }

    /// Answers `asker` with the others when the job's tombstone, which is on its way, is on the disk. Beyond a limit it must ask again.
    pub(super) fn answer_when_buried(&mut self, id: JobId, asker: Asker) {
        let Commits { open, waiting } = &mut self.commits;
        let all = open.values_mut().flatten().chain(waiting.iter_mut().map(|g| &mut g.then));
        let last = all.rev().find_map(|then| match then {
            AfterCommit::Forgotten { askers, job } if *job == id => Some(askers),
            _ => None,
        });
        if let Some(askers) = last.filter(|a| a.len() < MAX_ASKERS && !a.contains(&asker)) {
            askers.push(asker);
        }
    }

    /// Returns whether the tombstone is on its way to the disk, behind records that may name blobs of the job.
    pub(super) fn burying(&self, id: JobId) -> bool {
        self.commits.all().any(|t| matches!(t, AfterCommit::Forgotten { job, .. } if *job == id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(records: usize) -> CommitGroup {
        let records = vec![Record::Drop(JobId([1; 32])); records];
        CommitGroup { blobs: vec![], records, then: AfterCommit::Nothing }
    }

    #[test]
    fn waiting_groups_become_one_up_to_a_limit() {
        let mut commits = Commits::default();
        commits.waiting.extend([1, MAX_JOINED - 1, 1, MAX_JOINED + 1, 1].map(group));
        let sizes: Vec<usize> = std::iter::from_fn(|| Some(commits.take().len()))
            .take_while(|groups| *groups > 0)
            .collect();
        assert_eq!(sizes, [2, 1, 1, 1], "a group beyond the limit goes alone");
        assert!(commits.is_empty());
    }
}
