//! Who belongs to the cluster: one certificate for each node that was let in or put out, signed by a member that may do that.
//!
//! Every member knows all certificates, and passes new ones on. The latest one about a node counts. A node shows its own one, and those of the
//! members that lead from the founder to it, before it reaches any protocol: so somebody who does not know it yet can check it. What a node
//! has signed counts as long as it may invite. So who puts a node out signs anew for those that it has let in, as far as it knows of them.
//! A node that gets around its removal, by a later certificate that the remover does not accept, is put out for good.
//! Earlier certificates of a node that has signed for others are passed on, too: a member that was away follows them to those.
//!
//! A cluster without certificates is an open one: everybody who has its key is a member.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use filch_types::codec::{self, CodecError};
use filch_types::limits::MAX_NAME;
use filch_types::sign::{Ed25519, Keyring, Sig};
use filch_types::{BlobId, NodeId};
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};

/// Maximum number of nodes that were ever let in.
pub const MOST: usize = 4096;
/// Maximum size of all certificates in bytes.
pub const MAX_BYTES: usize = 2 * 1024 * 1024;
/// Maximum number of earlier certificates that are passed on beside the latest ones.
const MAX_EARLIER: usize = 1024;
/// Rounds that a removal is ahead of the last certificate. Members that have not heard of it may sign anew for the same node meanwhile, each
/// time with one round more, and that must not undo it.
const REMOVAL_LEAD: u32 = 1024;
/// Round of a removal that nothing replaces.
const FOR_GOOD: u32 = u32::MAX;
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
    pub name: String,
    /// Number of the decision about this node, from 1. The highest one counts.
    round: u32,
    pub rights: Rights,
    /// Time of the decision in milliseconds since 1970, by the clock of `by`.
    pub at_ms: u64,
    /// The member that decided.
    pub by: NodeId,
    sig: Sig,
}

impl Certificate {
    /// Returns a number that grows each time that the node is put out, and not when it is let in.
    pub fn removals(&self) -> u64 {
        u64::from(self.round).saturating_sub((self.rights != Rights::NONE).into())
    }
    fn signed(&self) -> Vec<u8> {
        let all = ("filch certificate", self.node, &self.name, self.round, self.rights);
        codec::encode(&(all, self.at_ms, self.by), MAX_SHOWN).unwrap_or_default()
    }
    fn is_valid(&self) -> bool {
        let bytes = self.signed();
        let any = Ed25519::from_secret(&[0; 32]);
        self.name.len() <= MAX_NAME && !bytes.is_empty() && any.verify(self.by, &bytes, &self.sig)
    }
    /// Returns whether this one counts, of two about the same node. Of two decisions at the same time, the one to put it out does.
    fn replaces(&self, other: &Self) -> bool {
        let rank = |c: &Self| (c.round, !c.rights.0, c.sig.0);
        rank(self) > rank(other)
    }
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
    #[error("that node is out for good: the machine can come back only without its data directory")]
    ForGood,
}

/// Certificates by their nodes.
#[derive(Default)]
struct Table {
    latest: BTreeMap<NodeId, Certificate>,
    /// Those that have let in a node which may invite, if later ones have replaced them. With their rounds.
    earlier: BTreeMap<(NodeId, u32), Certificate>,
}

impl Table {
    fn get(&self, node: &NodeId) -> Option<&Certificate> {
        self.latest.get(node)
    }
    fn has_room_for(&self, node: &NodeId) -> bool {
        self.latest.len() < MOST || self.latest.contains_key(node)
    }
    fn insert(&mut self, new: Certificate) {
        let old =
            self.latest.insert(new.node, new).filter(|old| old.rights.include(Rights::INVITE));
        if let Some(old) = old.filter(|_| self.earlier.len() < MOST) {
            self.earlier.insert((old.node, old.round), old);
        }
    }
    /// Returns whether `host` has signed for a node, even if somebody else has done so since.
    fn has_let_in(&self, host: NodeId, guest: &Certificate) -> bool {
        let mut earlier = self.earlier.range((guest.node, 0)..=(guest.node, u32::MAX));
        guest.by == host || earlier.any(|(_, c)| c.by == host)
    }
    /// Returns whether a certificate would count, if its signer may decide.
    fn is_news(&self, new: &Certificate) -> bool {
        self.has_room_for(&new.node) && self.get(&new.node).is_none_or(|old| new.replaces(old))
    }
    /// Returns the earlier certificates of the nodes that have signed some, and then all latest ones.
    fn history(&self) -> Vec<Certificate> {
        let signers: BTreeSet<NodeId> =
            self.earlier.values().chain(self.latest.values()).map(|c| c.by).collect();
        let earlier = self.earlier.values().filter(|c| signers.contains(&c.node)).take(MAX_EARLIER);
        earlier.chain(self.latest.values()).cloned().collect()
    }
    /// Returns the certificates that have let in a node, those that have let in their signers, and so on.
    fn path(&self, node: NodeId) -> Vec<Certificate> {
        let (mut path, mut seen, mut next) =
            (Vec::new(), BTreeSet::from([node]), VecDeque::from([node]));
        while let Some(node) = next.pop_front().filter(|_| path.len() < MAX_PATH) {
            let latest = self.get(&node).filter(|c| c.rights != Rights::NONE);
            let earlier = self.earlier.range((node, 0)..=(node, u32::MAX)).map(|(_, c)| c);
            for c in latest.into_iter().chain(earlier.take(MAX_PATH / 8)) {
                path.push(c.clone());
                next.extend(seen.insert(c.by).then_some(c.by));
            }
        }
        path.truncate(MAX_PATH);
        path
    }
    /// Adds the admissions that are news and were signed by somebody who may do that. Returns them.
    fn let_in(&mut self, mut said: Vec<Certificate>) -> Vec<Certificate> {
        let mut news = Vec::new();
        said.sort_by_key(|c| c.round);
        // Whoever signed one may be let in by another one of them.
        loop {
            let before = said.len();
            said.retain(|new| {
                // Only the first member signs for itself. Another one would shed its host so, and stay when that is put out.
                if !self.is_news(new) || new.by == new.node {
                    return false;
                }
                if !may(self, new.by, Rights::INVITE) {
                    return true;
                }
                if new.is_valid() {
                    self.insert(new.clone());
                    news.push(new.clone());
                }
                false
            });
            if said.len() == before {
                return news;
            }
        }
    }
    /// Does the same for removals. Who may sign them is judged before any of them counts, for their order is not known.
    fn put_out(&mut self, mut said: Vec<Certificate>) -> Vec<Certificate> {
        said.retain(|new| self.is_news(new) && may(self, new.by, Rights::INVITE) && new.is_valid());
        said.retain(|new| {
            let is_news = self.is_news(new);
            if is_news {
                self.insert(new.clone());
            }
            is_news
        });
        said
    }
}

/// The certificates of a cluster, as one node knows them.
pub struct Members {
    keys: Ed25519,
    /// `None` in an open cluster.
    table: RwLock<Option<Table>>,
    /// What peers have shown, until the others are told.
    shown: Mutex<Vec<Certificate>>,
    saving: Mutex<()>,
}

fn may(table: &Table, node: NodeId, what: Rights) -> bool {
    rights(table, node).is_some_and(|rights| rights.include(what))
}

/// Returns what a node may do: nothing if its certificate goes back to a node that is out, unless it has put that one out itself.
fn rights(table: &Table, node: NodeId) -> Option<Rights> {
    let own = table.get(&node)?;
    let mut guest = own;
    for _ in 0..MAX_PATH {
        match table.get(&guest.by).filter(|host| host.node != guest.node) {
            Some(host) if host.rights != Rights::NONE => guest = host,
            Some(host) if host.by != guest.node => return Some(Rights::NONE),
            _ => break,
        }
    }
    Some(own.rights)
}

impl Members {
    /// Returns those of an open cluster. `secret` is the key of this node.
    pub fn open(secret: &[u8; 32]) -> Self {
        let (shown, saving) = Default::default();
        Self { keys: Ed25519::from_secret(secret), table: RwLock::default(), shown, saving }
    }
    /// Takes what [`Members::to_bytes`] has returned.
    pub fn read(secret: &[u8; 32], saved: &[u8]) -> Result<Self, CodecError> {
        let list: Vec<Certificate> = codec::decode(saved, MAX_BYTES)?;
        // One wrong bit could make a member of a node that was put out.
        if !list.iter().all(Certificate::is_valid) {
            return Err(CodecError::Malformed("a signature is wrong".into()));
        }
        let mut table = Table::default();
        list.into_iter().for_each(|c| table.insert(c));
        Ok(Self { table: RwLock::new(Some(table)), ..Self::open(secret) })
    }
    /// Returns all certificates, for the next start or for a new member.
    pub fn to_bytes(&self) -> Option<Vec<u8>> {
        let list = self.history()?;
        codec::encode(&list, MAX_BYTES).ok()
    }
    /// Passes all certificates to `write`, for one caller at a time. Does nothing in an open cluster.
    pub fn save<E>(&self, write: impl FnOnce(&[u8]) -> Result<(), E>) -> Result<(), E> {
        let _one = self.saving.lock();
        self.to_bytes().map_or(Ok(()), |all| write(&all))
    }
    /// Returns all certificates, also of nodes that were put out; `None` in an open cluster.
    pub fn all(&self) -> Option<Vec<Certificate>> {
        self.table.read().as_ref().map(|table| table.latest.values().cloned().collect())
    }
    /// Returns the same, after the earlier certificates that another member may need to check them.
    pub(crate) fn history(&self) -> Option<Vec<Certificate>> {
        self.table.read().as_ref().map(Table::history)
    }
    /// Makes an open cluster one with certificates, with this node as its first member.
    pub fn found(&self, name: &str, at_ms: u64) {
        let mut table = self.table.write();
        if table.is_none() {
            let table = table.insert(Table::default());
            table.insert(self.certify(table, self.keys.id(), name, Rights::INVITE, at_ms));
        }
    }
    fn certify(
        &self,
        table: &Table,
        node: NodeId,
        name: &str,
        rights: Rights,
        at_ms: u64,
    ) -> Certificate {
        let lead = if rights == Rights::NONE { REMOVAL_LEAD } else { 1 };
        let round = table.get(&node).map_or(0, |last| last.round).saturating_add(lead);
        self.sign(node, name, round, rights, at_ms)
    }
    fn sign(
        &self,
        node: NodeId,
        name: &str,
        round: u32,
        rights: Rights,
        at_ms: u64,
    ) -> Certificate {
        let (name, by) = (name.chars().take(MAX_NAME / 4).collect(), self.keys.id());
        let mut new = Certificate { node, name, round, rights, at_ms, by, sig: Sig([0; 64]) };
        new.sig = self.keys.sign(&new.signed());
        new
    }
    /// Lets a node in, or puts it out. Returns what others have to know.
    pub fn decide(
        &self,
        node: NodeId,
        name: &str,
        rights: Rights,
        at_ms: u64,
    ) -> Result<Vec<Certificate>, Refused> {
        let mut table = self.table.write();
        let table = table.as_mut().ok_or(Refused::Open)?;
        if !may(table, self.keys.id(), Rights::INVITE) {
            return Err(Refused::NoRight);
        }
        if !table.has_room_for(&node) {
            return Err(Refused::TooMany);
        }
        if rights != Rights::NONE && table.get(&node).is_some_and(|c| c.round == FOR_GOOD) {
            return Err(Refused::ForGood);
        }
        let mut new = vec![self.certify(table, node, name, rights, at_ms)];
        if rights == Rights::NONE {
            // Not whom it has put out: a thief may have done that.
            let let_in = table
                .latest
                .values()
                .filter(|c| table.has_let_in(node, c) && may(table, c.node, Rights::MEMBER));
            let others = let_in.filter(|c| c.node != node && c.node != self.keys.id());
            new.extend(others.map(|c| self.certify(table, c.node, &c.name, c.rights, c.at_ms)));
        }
        new.iter().for_each(|c| table.insert(c.clone()));
        Ok(new)
    }
    /// Takes certificates that a member passes on. Returns those that are news.
    pub(crate) fn take(&self, said: Vec<Certificate>) -> Vec<Certificate> {
        let mut table = self.table.write();
        let Some(table) = table.as_mut() else { return Vec::new() };
        // Who was put out, or came back with fewer rights, may have decided something before.
        let (hosts, others): (_, Vec<_>) =
            said.into_iter().partition(|c| c.rights.include(Rights::INVITE));
        let (guests, outs) = others.into_iter().partition(|c| c.rights.include(Rights::MEMBER));
        [table.let_in(hosts), table.put_out(outs), table.let_in(guests)].concat()
    }
    /// Returns the certificates by which nodes are members here although `by` has put them out, as it has `said`.
    pub(crate) fn against_removals(&self, by: NodeId, said: &[Certificate]) -> Vec<Certificate> {
        let table = self.table.read();
        let Some(table) = table.as_ref() else { return Vec::new() };
        let removals = said.iter().filter(|c| c.by == by && c.rights == Rights::NONE);
        let in_vain = removals.filter(|c| may(table, c.node, Rights::MEMBER));
        in_vain.take(MAX_PATH).flat_map(|c| table.path(c.node)).collect()
    }
    /// Puts out for good whom this node has put out, if a member has `said` a later certificate for it that was not taken here: that member
    /// would overlook the removal. Returns what others have to know.
    pub(crate) fn insist(&self, said: &[Certificate]) -> Vec<Certificate> {
        let (mut table, me, mut news) = (self.table.write(), self.keys.id(), Vec::new());
        let Some(table) = table.as_mut().filter(|t| may(t, me, Rights::INVITE)) else {
            return news;
        };
        for later in said.iter().filter(|c| c.rights != Rights::NONE) {
            let own = table.get(&later.node).filter(|c| c.by == me && c.rights == Rights::NONE);
            if let Some(own) = own.filter(|own| later.replaces(own) && later.is_valid()) {
                let last = self.sign(own.node, &own.name, FOR_GOOD, Rights::NONE, own.at_ms);
                table.insert(last.clone());
                news.push(last);
            }
        }
        news
    }
    /// Takes what somebody shows who has the key, and is perhaps no member.
    pub(crate) fn look_at(&self, mut shown: Vec<Certificate>) {
        // Nobody else shows so many, or one that is made up.
        if shown.len() <= MAX_PATH && shown.iter().all(Certificate::is_valid) {
            // A removal counts only together with what its signer has signed anew.
            shown.retain(|c| c.rights != Rights::NONE);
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
            Some(table) => rights(table, node),
        }
    }
    /// Returns a hash of all certificates; that of nothing in an open cluster.
    pub(crate) fn digest(&self) -> BlobId {
        let table = self.table.read();
        let all = table.iter().flat_map(|table| table.latest.values()).flat_map(|c| c.sig.0);
        BlobId::of(&all.collect::<Vec<u8>>())
    }
}

#[cfg(test)]
mod tests;
