//! All certificates that a node has taken, and who is a member by them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use filch_types::{BlobId, NodeId};

use super::{Certificate, MAX_CERTIFICATES, MAX_PATH, MOST, Rights, Standing};

/// Members, each with the certificate by which it is one.
type Inside<'a> = BTreeMap<NodeId, &'a Certificate>;

/// Returns who is a member by these certificates: the first one, whoever has removed a node, and whom a member has let in; but nobody who is
/// removed. A remover needs no host, or nobody could remove its own.
fn inside<'a>(all: impl Iterator<Item = &'a Certificate> + Clone) -> Inside<'a> {
    let removals = all.clone().filter(|c| c.is_removal());
    let (removed, removers): (BTreeSet<_>, BTreeSet<_>) = removals.map(|c| (c.node, c.by)).unzip();
    let (mut guests, mut next) = (BTreeMap::<_, Vec<_>>::new(), VecDeque::new());
    for c in all.filter(|c| !removed.contains(&c.node)) {
        if c.by == c.node || removers.contains(&c.node) {
            next.push_back(c);
        }
        guests.entry(c.by).or_default().push(c);
    }
    let mut members = Inside::new();
    while let Some(c) = next.pop_front() {
        if members.get(&c.node).is_none_or(|known| !known.may_invite() && c.may_invite()) {
            members.insert(c.node, c);
            next.extend(guests.get(&c.node).filter(|_| c.may_invite()).into_iter().flatten());
        }
    }
    members
}

/// Certificates of a cluster. None is ever replaced or dropped.
#[derive(Default)]
pub(super) struct Table {
    /// Those about each node, in the order in which they came.
    about: BTreeMap<NodeId, Vec<Certificate>>,
    count: usize,
    /// Members with the certificates that count, as of the last [`Table::judge`].
    members: BTreeMap<NodeId, Certificate>,
}

impl Table {
    /// Returns a table of certificates that are trusted as they are.
    pub fn of(list: Vec<Certificate>) -> Self {
        let mut table = Self::default();
        for c in list {
            table.count += 1;
            table.about.entry(c.node).or_default().push(c);
        }
        table.judge();
        table
    }
    pub fn all(&self) -> impl Iterator<Item = &Certificate> + Clone {
        self.about.values().flatten()
    }
    pub fn about(&self, node: NodeId) -> &[Certificate] {
        self.about.get(&node).map_or(&[], Vec::as_slice)
    }
    pub fn members(&self) -> &BTreeMap<NodeId, Certificate> {
        &self.members
    }
    pub fn may_invite(&self, node: NodeId) -> bool {
        self.members.get(&node).is_some_and(Certificate::may_invite)
    }
    pub fn is_removed(&self, node: NodeId) -> bool {
        self.about(node).iter().any(Certificate::is_removal)
    }
    /// Returns whether half of the room is left.
    pub fn is_roomy(&self) -> bool {
        self.count < MAX_CERTIFICATES / 2
    }
    /// Returns whether a node has come in through `host`, or may have: its first certificates do not lead to the first member without it.
    pub fn has_come_through(&self, host: NodeId, mut node: NodeId) -> bool {
        for _ in 0..MAX_PATH {
            match self.about(node).iter().find(|c| !c.is_removal()) {
                Some(first) if first.by == node => return false,
                Some(first) if first.by != host => node = first.by,
                _ => break,
            }
        }
        true
    }
    /// Returns the certificate that says the same as this one, if there is one.
    pub fn same(&self, new: &Certificate) -> Option<&Certificate> {
        self.about(new.node).iter().find(|c| (c.by, c.rights) == (new.by, new.rights))
    }
    /// Adds a certificate that is new and has room. The first removal of a known node always has. [`Table::judge`] must follow.
    pub fn insert(&mut self, new: &Certificate) -> bool {
        let is_known = self.about.contains_key(&new.node);
        let ends = is_known && new.is_removal() && !self.is_removed(new.node);
        let has_room = self.count < MAX_CERTIFICATES && (is_known || self.about.len() < MOST);
        let fits = (ends || has_room) && self.same(new).is_none();
        if fits {
            self.count += 1;
            self.about.entry(new.node).or_default().push(new.clone());
        }
        fits
    }
    /// Finds out anew who is a member.
    pub fn judge(&mut self) {
        self.members = inside(self.all()).into_iter().map(|(node, c)| (node, c.clone())).collect();
    }
    /// Adds the certificates whose signers may invite, and returns those that are new. A signer may be let in by another one of them. Their
    /// order is not known, so no removal among them counts against a signer.
    pub fn take(&mut self, mut said: Vec<Certificate>) -> Vec<Certificate> {
        // Only the first member signs for itself.
        said.retain(|c| c.by != c.node && self.same(c).is_none() && c.is_valid());
        if said.is_empty() {
            return said;
        }
        let admissions = said.iter().filter(|c| !c.is_removal());
        let inside = inside(self.all().chain(admissions));
        let hosts: BTreeSet<_> =
            inside.values().filter(|c| c.may_invite()).map(|c| c.node).collect();
        said.retain(|c| hosts.contains(&c.by) && self.insert(c));
        self.judge();
        said
    }
    /// Takes the certificates of another table, and returns whether both have the same members then.
    pub fn would_agree_with(&mut self, other: &Self) -> bool {
        self.take(other.all().cloned().collect());
        self.members.keys().eq(other.members.keys())
    }
    /// Returns the certificates that have let in a node, those that have let in their signers, and so on. Of each node, these are the one
    /// that counts and the first ones, which a member needs that was away.
    pub fn path(&self, node: NodeId) -> Vec<Certificate> {
        let (mut path, mut seen, mut next) =
            (Vec::new(), BTreeSet::from([node]), VecDeque::from([node]));
        while let Some(node) = next.pop_front().filter(|_| path.len() < MAX_PATH) {
            let counts = self.members.get(&node);
            let others = self.about(node).iter().filter(|c| !c.is_removal() && Some(*c) != counts);
            for c in counts.into_iter().chain(others.take(MAX_PATH / 8)) {
                path.push(c.clone());
                next.extend(seen.insert(c.by).then_some(c.by));
            }
        }
        path.truncate(MAX_PATH);
        path
    }
    /// Returns what is decided about each node.
    pub fn standings(&self) -> Vec<Standing> {
        let firsts = self.about.values().filter_map(|about| about.first());
        let standing = |first: &Certificate| {
            let counts = self.members.get(&first.node);
            let host = counts.filter(|_| !self.members.contains_key(&first.by)).unwrap_or(first);
            Standing {
                node: first.node,
                name: first.name.clone(),
                since_ms: first.at_ms,
                by: host.by,
                rights: counts.map_or(Rights::NONE, |c| c.rights),
                is_removed: self.is_removed(first.node),
            }
        };
        firsts.map(standing).collect()
    }
    /// Returns a hash of all certificates, whatever their order.
    pub fn digest(&self) -> BlobId {
        let sigs: BTreeSet<_> = self.all().map(|c| (c.node, c.sig.0)).collect();
        BlobId::of(&sigs.into_iter().flat_map(|(_, sig)| sig).collect::<Vec<u8>>())
    }
}
