//! Copies of a job: which nodes are to keep it, which of them do, and whether this one does (P1, P3, P11, P12).

mod closure;
mod copies;
mod leave;
mod owner;
mod repair;

use std::collections::{BTreeMap, BTreeSet};

use filch_types::ranges::{Range, RangeSet};
use filch_types::{NodeId, StoreId, Timestamp, limits};

use crate::io::ClientId;
use crate::view::Role;

pub(super) use closure::MAX_GUESSES;

/// Looks for the inputs of a job in vain after which a replica no longer says that it knows it.
const GAVE_UP: u32 = 3;

/// A submit that waits for its copies (P3).
#[derive(Clone, Debug, Default)]
struct Submission {
    clients: Vec<ClientId>,
    want: u8,
    why: String,
    /// Bytes of the inputs that have arrived at members of R.
    arrived: BTreeMap<NodeId, u64>,
}

/// What the disk of this node has of a job's manifest and inputs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OwnCopy {
    /// Nothing that others may count on.
    None,
    /// Nothing yet, and the job was just submitted here: nobody can hold a lease of it.
    New,
    /// Not all of it any more. The lost inputs are fetched again, and the facts here are never started over.
    Damaged,
    /// All of it.
    Whole,
}

/// See the module.
#[derive(Clone, Debug)]
pub(crate) struct Replication {
    role: Role,
    /// R: the manifest's, then those added.
    replicas: Vec<NodeId>,
    copy: OwnCopy,
    /// The closure is being fetched, or its record is on its way to the disk.
    fetching: bool,
    /// How often in a row the closure could not be had.
    starved: u32,
    /// Nodes that hold the job, and their stores (P3).
    holders: BTreeMap<NodeId, StoreId>,
    /// Members of R that could not store the inputs at their last try, with the reason. This node may be among them.
    unable: BTreeMap<NodeId, String>,
    /// Nodes that must be told `Held` once it is true.
    tell_held: BTreeSet<NodeId>,
    /// When this node was last asked to keep it.
    invited: Timestamp,
    /// Time before which no files of results are fetched, because they fill the disk.
    rests_until: Timestamp,
    submission: Option<Submission>,
    /// Tasks that were cancelled while the job was new.
    cancelled: RangeSet,
    /// Since when fewer than k holders are alive.
    under_replicated_since: Option<Timestamp>,
    /// Members that keep the job no longer, because they needed the room.
    left: BTreeSet<NodeId>,
    /// The job's owner is one of them, and has said so itself.
    passed_on: bool,
    /// Members that were removed from the cluster, and whose places in R others have now.
    replaced: BTreeSet<NodeId>,
}

impl Replication {
    /// Creates the state of a job that this node has only heard of.
    pub fn new(replicas: Vec<NodeId>) -> Self {
        Self {
            role: Role::Helper,
            replicas,
            copy: OwnCopy::None,
            fetching: false,
            starved: 0,
            holders: BTreeMap::new(),
            unable: BTreeMap::new(),
            tell_held: BTreeSet::new(),
            invited: Timestamp::default(),
            rests_until: Timestamp::default(),
            submission: None,
            cancelled: RangeSet::default(),
            under_replicated_since: None,
            left: BTreeSet::new(),
            passed_on: false,
            replaced: BTreeSet::new(),
        }
    }
    pub fn role(&self) -> Role {
        self.role
    }
    /// Returns whether manifest and closure are durably here.
    pub fn held(&self) -> bool {
        self.copy == OwnCopy::Whole
    }
    /// Returns whether the disk says that this node is a holder.
    pub fn kept(&self) -> bool {
        matches!(self.copy, OwnCopy::Damaged | OwnCopy::Whole)
    }
    /// Returns the members of R.
    pub fn replicas(&self) -> &[NodeId] {
        &self.replicas
    }
    /// Returns the nodes that hold the job, and their stores.
    pub fn holders(&self) -> &BTreeMap<NodeId, StoreId> {
        &self.holders
    }
    /// Returns the members of R that cannot store the inputs, with the reason.
    pub fn unable(&self) -> Vec<(NodeId, String)> {
        let lacking = self.unable.iter().filter(|(n, _)| !self.holders.contains_key(n));
        lacking.map(|(n, why)| (*n, why.clone())).collect()
    }
    /// Returns whether this replica never had the job's inputs, and has long found them nowhere: nobody
    /// should wait for such a member.
    pub fn in_name_only(&self) -> bool {
        self.role == Role::Replica && !self.kept() && self.starved >= GAVE_UP
    }
    /// Returns whether no files of results are fetched now.
    pub fn rests(&self, now: Timestamp) -> bool {
        now < self.rests_until
    }
    /// Returns whether a client waits for the job to be accepted.
    pub fn is_awaited(&self) -> bool {
        self.submission.is_some()
    }
    /// Makes this node the owner of a new job.
    pub fn submit(&mut self, client: ClientId, want: u8) {
        debug_assert!(self.submission.is_none() && self.copy == OwnCopy::None, "a new job");
        (self.role, self.copy) = (Role::Replica, OwnCopy::New);
        self.submission = Some(Submission { clients: vec![client], want, ..Submission::default() });
    }
    /// Notes cancelled tasks for later if the job is new, and returns whether it is. With a result before its first steward, that
    /// one would wait for a lease.
    pub fn cancels_later(&mut self, tasks: Range) -> bool {
        let is_new = self.copy == OwnCopy::New;
        if is_new {
            self.cancelled.insert(tasks);
        }
        is_new
    }
    /// Removes and returns the clients that wait for the job to be accepted.
    pub fn take_clients(&mut self) -> Vec<ClientId> {
        self.submission.take().map(|s| s.clients).unwrap_or_default()
    }
    /// Notes that `by` asked this node to keep the job.
    pub fn invite(&mut self, by: NodeId, now: Timestamp) {
        self.role = Role::Replica;
        self.tell_held.insert(by);
        self.invited = now;
    }
    /// Makes this node a replica because R names it.
    pub fn join(&mut self) {
        self.role = Role::Replica;
    }
    /// Makes this node read along for a client, unless it keeps the job.
    pub fn read_along(&mut self) {
        if self.role == Role::Helper {
            self.role = Role::Observer;
        }
    }
    /// Notes whether a node holds the job, and in which store.
    pub fn set_holder(&mut self, p: NodeId, store: Option<StoreId>) {
        match store {
            Some(store) => self.holders.insert(p, store),
            None => self.holders.remove(&p),
        };
    }
    /// Notes that inputs are gone from the disk: this node is no holder until they are fetched again.
    pub fn inputs_lost(&mut self, me: &NodeId) {
        self.fetching = false;
        if self.held() {
            self.copy = OwnCopy::Damaged;
        }
        self.holders.remove(me);
    }
    /// Forgets what a node held in an earlier store.
    pub fn store_changed(&mut self, p: NodeId, store: StoreId) {
        if self.holders.get(&p).is_some_and(|s| *s != store) {
            self.holders.remove(&p);
        }
    }
    /// Notes that the facts here are started over: nothing on the disk is a copy.
    pub fn started_over(&mut self) {
        debug_assert!(!self.held(), "a whole copy is never started over (P11)");
        if self.kept() {
            self.copy = OwnCopy::None;
        }
    }
    /// Notes that the disk has the closure, when the ledger is replayed.
    pub fn restore_held(&mut self) {
        self.copy = OwnCopy::Whole;
    }
    /// Notes that manifest and closure are on the disk. Returns whether the job was just submitted here.
    fn now_held(&mut self) -> bool {
        let before = std::mem::replace(&mut self.copy, OwnCopy::Whole);
        self.fetching = false;
        before == OwnCopy::New
    }
    /// Notes that a member keeps the job no longer, because it needed the room.
    fn leaves(&mut self, member: NodeId) {
        self.holders.remove(&member);
        self.left.insert(member);
    }
    /// Returns whether a member keeps the job no longer.
    pub fn has_left(&self, member: &NodeId) -> bool {
        self.left.contains(member)
    }
    /// Returns whether the job's owner has said that it keeps the job no longer.
    pub fn passed_on(&self) -> bool {
        self.passed_on
    }
    /// Returns the number of members of R, with those that were replaced.
    pub fn members_ever(&self) -> usize {
        self.replicas.len() + self.replaced.len()
    }
    /// Returns whether a node is a member of R, or has been one.
    pub fn was_member(&self, node: &NodeId) -> bool {
        self.replicas.contains(node) || self.left.contains(node) || self.replaced.contains(node)
    }
    /// Returns whether another node may join R. Those that left still count, those that were `removed` from the cluster do not.
    pub fn has_room(&self, removed: &BTreeSet<NodeId>) -> bool {
        let all = self.replicas.iter().chain(&self.left);
        all.filter(|n| !removed.contains(n)).count() < limits::MAX_REPLICAS
    }
    /// Makes R of the nodes that manifest and facts have `named`. If they are too many, `removed` ones give up their places.
    pub fn set_replicas(
        &mut self,
        named: impl Iterator<Item = NodeId>,
        removed: &BTreeSet<NodeId>,
    ) {
        let mut replicas = Vec::new();
        for n in named {
            if !replicas.contains(&n) {
                replicas.push(n);
            }
            if replicas.len() > limits::MAX_REPLICAS {
                let gone = replicas.iter().rposition(|r| removed.contains(r));
                self.replaced.extend(gone.map(|at| replicas.remove(at)));
                replicas.truncate(limits::MAX_REPLICAS);
            }
        }
        replicas.retain(|n| !self.left.contains(n));
        debug_assert!(replicas.len() >= self.replicas.len().min(1), "R never becomes empty");
        self.replicas = replicas;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(n: u8) -> NodeId {
        NodeId([n; 32])
    }

    #[test]
    fn who_keeps_a_job_does_not_become_a_reader() {
        let mut c = Replication::new(vec![node(1)]);
        c.read_along();
        assert_eq!(c.role(), Role::Observer);
        c.invite(node(1), Timestamp(5));
        c.read_along();
        assert_eq!(c.role(), Role::Replica);
    }

    #[test]
    fn a_replica_without_inputs_is_one_in_name_only_after_some_looks() {
        let mut c = Replication::new(vec![node(1)]);
        c.join();
        c.starved = GAVE_UP;
        assert!(c.in_name_only());
        c.restore_held();
        assert!(!c.in_name_only());
        c.inputs_lost(&node(1));
        assert!(c.kept() && !c.in_name_only(), "it has the job, though not all of its inputs");
    }
}
