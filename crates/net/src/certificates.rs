//! Who belongs to the cluster: one certificate for each node that was let in or put out, signed by a member that may do that.
//!
//! Every member knows all certificates, and passes new ones on. The latest one about a node counts. A node shows its own one, and those of the
//! members that lead from the founder to it, before it reaches any protocol: so somebody who does not know it yet can check it. What a node
//! has signed counts as long as it may invite. So who puts a node out signs anew what that one has decided, as far as it knows of it.
//! The first certificate of a node that has signed for others is passed on beside its latest one: a member that was away follows it to them.
//!
//! A cluster without certificates is an open one: everybody who has its key is a member.

use std::collections::{BTreeMap, BTreeSet};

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
/// Maximum number of first certificates that are passed on beside the latest ones.
const MAX_FIRST: usize = 1024;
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
    /// Number of the decision about this node, from 1. The last one counts.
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
}

/// Certificates by their nodes.
#[derive(Default)]
struct Table {
    latest: BTreeMap<NodeId, Certificate>,
    /// Those that have let in a node which may invite, if later ones have replaced them.
    first: BTreeMap<NodeId, Certificate>,
}

impl Table {
    fn get(&self, node: &NodeId) -> Option<&Certificate> {
        self.latest.get(node)
    }
    fn has_room_for(&self, node: &NodeId) -> bool {
        self.latest.len() < MOST || self.latest.contains_key(node)
    }
    fn insert(&mut self, new: Certificate) {
        let is_in = new.rights != Rights::NONE;
        match self.latest.insert(new.node, new) {
            Some(old) if old.rights.include(Rights::INVITE) => {
                self.first.entry(old.node).or_insert(old);
            }
            Some(old) if old.rights == Rights::NONE && is_in => drop(self.first.remove(&old.node)),
            _ => {}
        }
    }
    /// Returns the first certificates of the nodes that have signed some, and then all latest ones.
    fn history(&self) -> Vec<Certificate> {
        let signers: BTreeSet<NodeId> =
            self.first.values().chain(self.latest.values()).map(|c| c.by).collect();
        let first = self.first.values().filter(|c| signers.contains(&c.node)).take(MAX_FIRST);
        first.chain(self.latest.values()).cloned().collect()
    }
}

/// Adds what is news and was signed by somebody who may do that. Returns it.
fn learn(table: &mut Table, mut said: Vec<Certificate>) -> Vec<Certificate> {
    let mut news = Vec::new();
    // Whoever signed one may be let in by another one of them.
    loop {
        let before = said.len();
        said.retain(|new| {
            let old = table.get(&new.node);
            if !table.has_room_for(&new.node) || old.is_some_and(|old| !new.replaces(old)) {
                return false;
            }
            if !may(table, new.by, Rights::INVITE) {
                return true;
            }
            if new.is_valid() {
                table.insert(new.clone());
                news.push(new.clone());
            }
            false
        });
        if said.len() == before {
            return news;
        }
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
        let round = table.get(&node).map_or(1, |last| last.round.saturating_add(1));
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
        let mut new = vec![self.certify(table, node, name, rights, at_ms)];
        if rights == Rights::NONE {
            let holds =
                |c: &&Certificate| c.rights == Rights::NONE || may(table, c.node, Rights::MEMBER);
            let decided = table.latest.values().filter(|c| c.by == node).filter(holds);
            let others = decided.filter(|c| c.node != node && c.node != self.keys.id());
            new.extend(others.map(|c| self.certify(table, c.node, &c.name, c.rights, c.at_ms)));
        }
        new.iter().for_each(|c| table.insert(c.clone()));
        Ok(new)
    }
    /// Takes certificates that a member passes on. Returns those that are news.
    pub(crate) fn take(&self, said: Vec<Certificate>) -> Vec<Certificate> {
        let mut table = self.table.write();
        let Some(table) = table.as_mut() else { return Vec::new() };
        // Who was put out may have let others in before.
        let (ins, mut outs): (Vec<_>, _) =
            said.into_iter().partition(|c| c.rights.include(Rights::MEMBER));
        let ins = learn(table, ins);
        // A node that has put out its host no longer depends on those who came before that.
        outs.sort_by_key(|out| table.get(&out.by).is_none_or(|signer| signer.by != out.node));
        [ins, learn(table, outs)].concat()
    }
    /// Takes what somebody shows who has the key, and is perhaps no member.
    pub(crate) fn look_at(&self, shown: Vec<Certificate>) {
        // Nobody else shows so many, or one that is made up.
        if shown.len() <= MAX_PATH && shown.iter().all(Certificate::is_valid) {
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
        self.path(self.keys.id())
    }
    fn path(&self, node: NodeId) -> Vec<Certificate> {
        let table = self.table.read();
        let Some(table) = table.as_ref() else { return Vec::new() };
        let mut path: Vec<Certificate> = Vec::new();
        let mut next = table.get(&node);
        while let Some(c) = next.filter(|c| path.iter().all(|p| p.node != c.node)) {
            path.push(c.clone());
            next = table.get(&c.by).filter(|_| path.len() < MAX_PATH);
        }
        path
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
mod tests {
    use super::*;

    fn node(n: u8) -> Members {
        Members::open(&[n; 32])
    }
    fn id(members: &Members) -> NodeId {
        members.keys.id()
    }
    /// Lets `new` in, as `filch add` does.
    fn join(by: &Members, new: u8, rights: Rights) -> Members {
        let id = id(&node(new));
        by.decide(id, &format!("node {new}"), rights, 0).unwrap();
        Members::read(&[new; 32], &by.to_bytes().unwrap()).unwrap()
    }
    /// Returns what `at` decides about a node that comes with what it shows.
    fn meets(at: &Members, other: &Members) -> bool {
        at.look_at(other.shown());
        at.rights(id(other)).is_some_and(|rights| rights.include(Rights::MEMBER))
    }
    fn founder() -> Members {
        let a = node(1);
        a.found("a", 0);
        a
    }

    #[test]
    fn every_wrong_bit_in_the_saved_certificates_is_noticed() {
        let saved = founder().to_bytes().unwrap();
        for at in 0..saved.len() {
            let mut damaged = saved.clone();
            damaged[at] ^= 1;
            assert!(Members::read(&[1; 32], &damaged).is_err(), "byte {at}");
        }
    }

    #[test]
    fn who_was_let_in_by_a_member_is_one_for_everybody() {
        let a = founder();
        let b = join(&a, 2, Rights::INVITE);
        let c = join(&a, 3, Rights::MEMBER);
        // Nobody has told `c` of `b` and `d`.
        let d = join(&b, 4, Rights::MEMBER);
        assert!(meets(&c, &d) && meets(&d, &c) && meets(&a, &d));
        // Without the right to invite, a certificate is worth nothing.
        assert_eq!(c.decide(id(&node(5)), "e", Rights::MEMBER, 0).unwrap_err(), Refused::NoRight);
        let own = node(3);
        own.found("c", 0);
        own.decide(id(&node(5)), "e", Rights::MEMBER, 0).unwrap();
        let e = Members::read(&[5; 32], &own.to_bytes().unwrap()).unwrap();
        assert!(!meets(&a, &e), "it comes from another cluster");
        assert!(meets(&node(9), &e), "an open cluster asks for no certificate");
    }

    #[test]
    fn who_was_put_out_stays_out_with_everything_that_it_had() {
        let a = founder();
        let (b, c) = (join(&a, 2, Rights::INVITE), join(&a, 3, Rights::INVITE));
        let d = join(&b, 4, Rights::INVITE);
        a.take(b.all().unwrap());
        let before = b.to_bytes().unwrap();
        a.decide(id(&b), "b", Rights::NONE, 0).unwrap();
        assert!(!meets(&a, &b) && meets(&a, &d), "whom it has let in stays");
        assert!(meets(&c, &b), "it was away, and has not heard of it");
        c.take(a.all().unwrap());
        assert!(!meets(&c, &b) && meets(&c, &d) && c.digest() == a.digest());
        // A copy of its data lets nobody in, not even a new node that it certifies.
        let copy = Members::read(&[2; 32], &before).unwrap();
        let thief = join(&copy, 8, Rights::INVITE);
        for _ in 0..5 {
            copy.decide(id(&b), "b", Rights::INVITE, 0).unwrap();
            copy.decide(id(&a), "a", Rights::NONE, 0).unwrap();
        }
        assert!(!meets(&c, &copy) && !meets(&c, &thief) && meets(&c, &a));
        // Nor does somebody help who was away and still believes it.
        let away = Members::read(&[4; 32], &before).unwrap();
        away.take(copy.all().unwrap());
        assert!(c.take(away.all().unwrap()).is_empty());
        // Somebody can let it in again.
        c.decide(id(&b), "b", Rights::MEMBER, 0).unwrap();
        assert_eq!(a.take(c.all().unwrap()).len(), 1);
        assert!(meets(&a, &b));
    }

    #[test]
    fn guests_of_a_removed_node_of_whom_the_remover_knew_nothing_are_out_for_all() {
        let a = founder();
        let (b, c) = (join(&a, 2, Rights::INVITE), join(&a, 3, Rights::INVITE));
        a.decide(id(&b), "b", Rights::NONE, 0).unwrap();
        let e = join(&b, 5, Rights::INVITE);
        let f = join(&e, 6, Rights::INVITE);
        assert!(meets(&c, &e) && meets(&c, &f), "it was away");
        c.take(a.all().unwrap());
        let d = join(&c, 4, Rights::INVITE);
        for member in [&a, &c, &d] {
            assert!(!meets(member, &e) && !meets(member, &f) && meets(member, &c));
        }
        c.decide(id(&e), "e", Rights::NONE, 0).unwrap();
        assert!(!meets(&c, &f), "it is not signed anew");
        c.decide(id(&f), "f", Rights::MEMBER, 0).unwrap();
        a.take(c.all().unwrap());
        assert!(meets(&a, &f) && !meets(&a, &e));
    }

    #[test]
    fn who_removes_its_host_stays() {
        let a = founder();
        let (b, c) = (join(&a, 2, Rights::INVITE), join(&a, 3, Rights::INVITE));
        assert!(meets(&b, &c));
        let d = join(&b, 4, Rights::INVITE);
        b.decide(id(&a), "a", Rights::NONE, 0).unwrap();
        c.take(b.all().unwrap());
        assert!(meets(&c, &b) && meets(&b, &c) && meets(&c, &d) && !meets(&c, &a));
        d.take(b.all().unwrap());
        d.decide(id(&b), "b", Rights::NONE, 0).unwrap();
        c.take(d.all().unwrap());
        assert!(meets(&c, &d) && meets(&d, &c) && !meets(&c, &b) && !meets(&c, &a));
    }

    #[test]
    fn a_member_that_was_away_learns_of_every_removal() {
        // Each of these is let in by the one before it. All orders of ids and of two removals are tried.
        for ids in [[2, 3, 4, 5], [5, 4, 3, 2], [3, 5, 2, 4], [4, 2, 5, 3]] {
            for (n, knows) in (0..256).flat_map(|n| [(n, false), (n, true)]) {
                let [first, stolen, second, retired] = [0, 2, 4, 6].map(|shift| n >> shift & 3);
                if first == stolen || [stolen, retired].contains(&second) || stolen == retired {
                    continue;
                }
                let a = founder();
                let away = join(&a, 9, Rights::INVITE);
                let mut all: Vec<Members> = Vec::new();
                for id in ids {
                    all.push(join(all.last().unwrap_or(&a), id, Rights::INVITE));
                }
                let tell = |news: Vec<Certificate>| {
                    all.iter().chain([&a]).for_each(|to| drop(to.take(news.clone())))
                };
                tell(all[3].history().unwrap());
                if knows {
                    away.take(a.history().unwrap());
                }
                tell(all[first].decide(id(&all[stolen]), "", Rights::NONE, 0).unwrap());
                tell(all[second].decide(id(&all[retired]), "", Rights::NONE, 0).unwrap());
                let restarted = Members::read(&[1; 32], &a.to_bytes().unwrap()).unwrap();
                away.take(restarted.history().unwrap());
                let case = (ids, knows, first, stolen, second, retired);
                assert_eq!(away.digest(), a.digest(), "{case:?}");
                for (n, one) in all.iter().enumerate() {
                    assert_eq!(
                        may(away.table.read().as_ref().unwrap(), id(one), Rights::MEMBER),
                        n != stolen && n != retired,
                        "{n} of {case:?}"
                    );
                }
            }
        }
    }

    #[test]
    fn each_removal_counts_and_no_admission() {
        let a = founder();
        let b = join(&a, 2, Rights::INVITE);
        let guest = join(&b, 3, Rights::INVITE);
        a.take(b.history().unwrap());
        let removals = || a.all().unwrap().iter().map(Certificate::removals).sum::<u64>();
        for (node, rights) in
            [(&b, Rights::NONE), (&guest, Rights::NONE), (&b, Rights::MEMBER), (&b, Rights::NONE)]
        {
            let before = removals();
            a.decide(id(node), "", rights, 0).unwrap();
            assert_eq!(removals() > before, rights == Rights::NONE);
        }
    }

    #[test]
    fn a_changed_certificate_is_worth_nothing() {
        let a = founder();
        let b = join(&a, 2, Rights::MEMBER);
        let mut shown = a.all().unwrap();
        shown.iter_mut().for_each(|c| (c.rights, c.round) = (Rights::INVITE, 7));
        assert!(a.take(shown.clone()).is_empty() && b.take(shown).is_empty());
        assert!(codec::encode(&vec![a.shown().remove(0); MAX_PATH], MAX_SHOWN).is_ok());
    }
}
