//! Who belongs to the cluster: signed certificates, each of which lets a node in or removes it.
//!
//! A member is a node that a member has let in and nobody has removed. A removal is for good: a machine that comes back is a new node. So
//! certificates need no order, and members merge them by union. A node takes a certificate only while its signer is a member that may invite.
//!
//! Nobody can tell whether a node has signed before or after its removal, so its guests would be out with it. Who removes a node therefore
//! signs anew for all members that it knows of. A node shows the certificates that lead from the first member to it before it reaches any
//! protocol: so somebody who does not know it yet can check it.
//!
//! A cluster without certificates is an open one: everybody who has its key is a member.

mod table;

use std::collections::VecDeque;

use filch_types::codec::{self, CodecError};
use filch_types::limits::MAX_NAME;
use filch_types::sign::{Ed25519, Keyring, Sig};
use filch_types::{BlobId, NodeId};
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};

use table::Table;

/// Maximum number of nodes that were ever let in.
pub const MOST: usize = 4096;
/// Maximum number of certificates. One removal of each node comes on top.
const MAX_CERTIFICATES: usize = 7 * 1024;
/// Maximum size of all certificates in bytes.
pub const MAX_BYTES: usize = 4 * 1024 * 1024;
/// Maximum number of peers whose other certificates are kept.
const DISSENTERS: usize = 16;
/// Maximum number of certificates that a node shows.
const MAX_PATH: usize = 32;
/// Maximum size of what it shows.
pub(crate) const MAX_SHOWN: usize = 16 * 1024;

/// What a node may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rights(u8);

impl Rights {
    /// Nothing: the node was put out.
    pub const NONE: Self = Self(0);
    /// Run tasks and submit jobs. Later versions may tell roles apart by further bits.
    pub const MEMBER: Self = Self(1);
    /// The same, and let nodes in and put them out.
    pub const INVITE: Self = Self(3);

    /// Returns whether these include all of `other`.
    pub fn include(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }
}

/// A decision about one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    pub node: NodeId,
    /// Name of the machine when it was let in.
    name: String,
    /// Only for earlier versions, for which the highest number about a node counts.
    round: u32,
    rights: Rights,
    /// Time of the decision in milliseconds since 1970, by the clock of `by`.
    at_ms: u64,
    /// The member that decided.
    by: NodeId,
    sig: Sig,
}

impl Certificate {
    fn is_removal(&self) -> bool {
        self.rights == Rights::NONE
    }
    fn may_invite(&self) -> bool {
        self.rights.include(Rights::INVITE)
    }
    fn signed(&self) -> Vec<u8> {
        let all = ("filch certificate", self.node, &self.name, self.round, self.rights);
        codec::encode(&(all, self.at_ms, self.by), MAX_SHOWN).unwrap_or_default()
    }
    fn is_valid(&self) -> bool {
        let bytes = self.signed();
        let any = Ed25519::from_secret(&[0; 32]);
        (self.is_removal() || self.rights.include(Rights::MEMBER))
            && self.name.len() <= MAX_NAME
            && !bytes.is_empty()
            && any.verify(self.by, &bytes, &self.sig)
    }
}

/// What is decided about a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Standing {
    pub node: NodeId,
    /// Name of the machine when it was let in.
    pub name: String,
    /// Time at which it was let in, in milliseconds since 1970.
    pub since_ms: u64,
    /// The member that has let it in, or one that has signed for it if that is out.
    pub by: NodeId,
    /// [`Rights::NONE`] if it is out.
    pub rights: Rights,
    /// True if somebody has removed it. Other nodes are out only because their host is, and can be let in again.
    pub is_removed: bool,
}

/// What two members tell each other of certificates.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Certified {
    /// Hash of all that the sender has.
    pub digest: BlobId,
    /// Those that the other one may lack.
    pub list: Vec<Certificate>,
}

/// A reason why a node cannot be let in or put out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    #[error("everybody who has the key is a member of this cluster")]
    Open,
    #[error("this machine may not let others in or put them out")]
    NoRight,
    #[error("the cluster has had {MOST} members, and can have no more")]
    TooMany,
    #[error("that node was removed, and its machine can come back only as a new node")]
    Removed,
}

/// The certificates of a cluster, as one node knows them.
pub struct Members {
    keys: Ed25519,
    /// `None` in an open cluster.
    table: RwLock<Option<Table>>,
    /// What peers have shown, until the others are told.
    shown: Mutex<Vec<Certificate>>,
    saving: Mutex<()>,
    /// Peers that have other members, with all their certificates.
    dissenters: Mutex<VecDeque<(NodeId, Table)>>,
}

impl Members {
    /// Returns those of an open cluster. `secret` is the key of this node.
    pub fn open(secret: &[u8; 32]) -> Self {
        let (table, shown, saving, dissenters) = Default::default();
        Self { keys: Ed25519::from_secret(secret), table, shown, saving, dissenters }
    }
    /// Takes what [`Members::to_bytes`] has returned.
    pub fn read(secret: &[u8; 32], saved: &[u8]) -> Result<Self, CodecError> {
        let list: Vec<Certificate> = codec::decode(saved, MAX_BYTES)?;
        // One wrong bit could make a member of a node that was put out.
        if !list.iter().all(Certificate::is_valid) {
            return Err(CodecError::Malformed("a signature is wrong".into()));
        }
        Ok(Self { table: RwLock::new(Some(Table::of(list))), ..Self::open(secret) })
    }
    /// Returns all certificates, for the next start or for a new member.
    pub fn to_bytes(&self) -> Option<Vec<u8>> {
        codec::encode(&self.certificates()?, MAX_BYTES).ok()
    }
    /// Passes all certificates to `write`, for one caller at a time. Does nothing in an open cluster.
    pub fn save<E>(&self, write: impl FnOnce(&[u8]) -> Result<(), E>) -> Result<(), E> {
        let _one = self.saving.lock();
        self.to_bytes().map_or(Ok(()), |all| write(&all))
    }
    /// Returns what is decided about each node, also those that are out; `None` in an open cluster.
    pub fn all(&self) -> Option<Vec<Standing>> {
        self.table.read().as_ref().map(Table::standings)
    }
    /// Returns the nodes that somebody has removed.
    pub fn removed(&self) -> Vec<NodeId> {
        self.all().into_iter().flatten().filter(|one| one.is_removed).map(|one| one.node).collect()
    }
    /// Returns all certificates; `None` in an open cluster.
    pub(crate) fn certificates(&self) -> Option<Vec<Certificate>> {
        self.table.read().as_ref().map(|table| table.all().cloned().collect())
    }
    /// Makes an open cluster one with certificates, with this node as its first member.
    pub fn found(&self, name: &str, at_ms: u64) {
        let first = self.certify(&Table::default(), self.keys.id(), name, Rights::INVITE, at_ms);
        self.table.write().get_or_insert_with(|| Table::of(vec![first]));
    }
    /// Returns this node's certificate for a decision: the one that it has signed before, or a new one.
    fn certify(
        &self,
        table: &Table,
        node: NodeId,
        name: &str,
        rights: Rights,
        at_ms: u64,
    ) -> Certificate {
        let last = table.about(node).iter().map(|c| c.round).max().unwrap_or(0);
        let round = if rights == Rights::NONE { u32::MAX } else { last.saturating_add(1) };
        let (name, by) = (name.chars().take(MAX_NAME / 4).collect(), self.keys.id());
        let mut new = Certificate { node, name, round, rights, at_ms, by, sig: Sig([0; 64]) };
        new.sig = self.keys.sign(&new.signed());
        table.same(&new).cloned().unwrap_or(new)
    }
    /// Lets a node in, or removes it with [`Rights::NONE`]. Returns what others have to know: that certificate, and those for who stays.
    pub fn decide(
        &self,
        node: NodeId,
        name: &str,
        rights: Rights,
        at_ms: u64,
    ) -> Result<Vec<Certificate>, Refused> {
        let (mut table, me) = (self.table.write(), self.keys.id());
        let table = table.as_mut().ok_or(Refused::Open)?;
        if !table.may_invite(me) || node == me {
            return Err(Refused::NoRight);
        }
        if rights != Rights::NONE && table.is_removed(node) {
            return Err(Refused::Removed);
        }
        let add = |table: &mut Table, c: &Certificate| table.same(c).is_some() || table.insert(c);
        let (before, first) = (table.standings(), self.certify(table, node, name, rights, at_ms));
        if !add(table, &first) {
            return Err(Refused::TooMany);
        }
        table.judge();
        let mut news = vec![first];
        if rights == Rights::NONE {
            // Not only for those that need it here: other members may know of more removals, by which everybody depends on this node.
            for one in before.iter().filter(|one| ![node, me].contains(&one.node)) {
                let is_needed = !table.members().contains_key(&one.node);
                if one.rights != Rights::NONE && (is_needed || table.is_roomy()) {
                    let anew = self.certify(table, one.node, &one.name, one.rights, one.since_ms);
                    news.extend(add(table, &anew).then_some(anew));
                }
            }
            table.judge();
        }
        Ok(news)
    }
    /// Takes certificates that a member passes on. Returns those that are news.
    pub(crate) fn take(&self, said: Vec<Certificate>) -> Vec<Certificate> {
        self.table.write().as_mut().map_or_else(Vec::new, |table| table.take(said))
    }
    /// Returns the other members that have come in through a node.
    pub fn guests(&self, host: NodeId) -> Vec<NodeId> {
        let table = self.table.read();
        let Some(table) = table.as_ref() else { return Vec::new() };
        let others = table.members().keys().copied().filter(|node| *node != self.keys.id());
        others.filter(|node| table.has_come_through(host, *node)).collect()
    }
    /// Returns the certificates that a member has `given` to a machine, with those of the machine's `own` that this member would take.
    pub fn merged(given: &[u8], own: &[u8]) -> Result<Vec<u8>, CodecError> {
        let mut table = Table::of(codec::decode(given, MAX_BYTES)?);
        table.take(codec::decode(own, MAX_BYTES).unwrap_or_default());
        codec::encode(&Vec::from_iter(table.all()), MAX_BYTES)
    }
    /// Keeps what a peer has `said` if it has other members, whatever it is told. Returns false unless those are all its certificates.
    pub(crate) fn note(&self, peer: NodeId, said: Certified) -> bool {
        let mut theirs = Table::of(said.list);
        let is_all = theirs.digest() == said.digest;
        if let Some(own) = self.table.read().as_ref().filter(|_| is_all) {
            let mut others = self.dissenters.lock();
            others.retain(|(node, _)| *node != peer);
            if !theirs.would_agree_with(own) {
                others.truncate(DISSENTERS - 1);
                others.push_front((peer, theirs));
            }
        }
        is_all
    }
    /// Returns members that have other members than this node, although they know all that it knows. Some that were met last, at most.
    pub fn dissenters(&self) -> Vec<NodeId> {
        let table = self.table.read();
        let Some(own) = table.as_ref() else { return Vec::new() };
        let mut others = self.dissenters.lock();
        others.retain_mut(|(node, theirs)| {
            own.members().contains_key(node) && !theirs.would_agree_with(own)
        });
        others.iter().map(|(node, _)| *node).collect()
    }
    /// Takes what somebody shows who has the key, and is perhaps no member.
    pub(crate) fn look_at(&self, mut shown: Vec<Certificate>) {
        // Nobody else shows so many.
        if shown.len() <= MAX_PATH {
            // A removal counts only together with what its signer has signed anew.
            shown.retain(|c| !c.is_removal());
            let news = self.take(shown);
            self.shown.lock().extend(news);
        }
    }
    /// Returns what was shown since the last call, and was news.
    pub(crate) fn news(&self) -> Vec<Certificate> {
        std::mem::take(&mut *self.shown.lock())
    }
    /// Returns what this node shows to others. Empty in an open cluster.
    pub(crate) fn shown(&self) -> Vec<Certificate> {
        self.table.read().as_ref().map_or_else(Vec::new, |table| table.path(self.keys.id()))
    }
    /// Returns what is decided about a node: `None` if nothing is.
    pub fn rights(&self, node: NodeId) -> Option<Rights> {
        match self.table.read().as_ref() {
            None => Some(Rights::MEMBER),
            Some(table) if table.about(node).is_empty() => None,
            Some(table) => Some(table.members().get(&node).map_or(Rights::NONE, |c| c.rights)),
        }
    }
    /// Returns a hash of all certificates; that of nothing in an open cluster.
    pub(crate) fn digest(&self) -> BlobId {
        self.table.read().as_ref().map_or_else(|| BlobId::of(&[]), Table::digest)
    }
}

#[cfg(test)]
mod tests;
