//! Host names that lead to members: each may have many addresses, which change. The names are looked
//! up again as long as somebody is missing, and seldom after that.

use std::time::{Duration, Instant};

use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;

/// Time between two look-ups while members are missing. It doubles from the first to the second.
const MISSING: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(60));
/// Time between two look-ups while this node is connected to all that a name stands for.
const COMPLETE: Duration = Duration::from_secs(300);
/// Maximum number of names.
const MAX_NAMES: usize = 16;
/// Maximum number of addresses of a name.
pub(crate) const MAX_ADDRESSES: usize = 256;

struct Name {
    /// The name and the port, as a multiaddress.
    name: Multiaddr,
    /// Addresses that the last look-up found.
    found: Vec<Multiaddr>,
    /// Addresses that turned out to be this node's own.
    own: Vec<Multiaddr>,
    /// Time of the next look-up, and the wait after it. `None` during a look-up.
    next: Option<Instant>,
    wait: Duration,
}

/// Consequence of a look-up.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct AddressChange {
    /// Addresses at which nobody is known.
    pub dial: Vec<Multiaddr>,
    /// Addresses that the name had before and has no more.
    pub gone: Vec<Multiaddr>,
}

/// The host names from the configuration.
#[derive(Default)]
pub(crate) struct HostNames(Vec<Name>);

/// Returns whether an address begins with a host name.
pub(crate) fn is_name(addr: &Multiaddr) -> bool {
    matches!(addr.iter().next(), Some(Protocol::Dns(_) | Protocol::Dns4(_) | Protocol::Dns6(_)))
}

impl HostNames {
    /// Adds a name, which is looked up at once.
    pub fn add(&mut self, name: Multiaddr, now: Instant) {
        self.0.retain(|n| n.name != name);
        if self.0.len() < MAX_NAMES {
            let (found, own) = (Vec::new(), Vec::new());
            self.0.push(Name { name, found, own, next: Some(now), wait: MISSING.0 });
        }
    }

    /// Returns the names to look up now. Each waits until `found` is called for it.
    pub fn due(&mut self, now: Instant) -> Vec<Multiaddr> {
        let due = self.0.iter_mut().filter(|n| n.next.is_some_and(|at| at <= now));
        due.map(|n| {
            n.next = None;
            n.name.clone()
        })
        .collect()
    }

    /// Returns when to call `due` again.
    pub fn deadline(&self) -> Option<Instant> {
        self.0.iter().filter_map(|n| n.next).min()
    }

    /// Takes the result of a look-up, nothing if it failed. `met` says whether this node is
    /// connected to the member at an address, or has the address itself.
    pub fn found(
        &mut self,
        name: &Multiaddr,
        mut addrs: Vec<Multiaddr>,
        met: impl Fn(&Multiaddr) -> bool,
        now: Instant,
    ) -> AddressChange {
        let Some(n) = self.0.iter_mut().find(|n| n.name == *name) else {
            return AddressChange::default();
        };
        if addrs.is_empty() {
            // The server may be down. What it said before may still be true.
            addrs = n.found.clone();
        }
        addrs.truncate(MAX_ADDRESSES);
        n.own.retain(|a| addrs.contains(a));
        let before = std::mem::replace(&mut n.found, addrs);
        let missing = n.found.iter().filter(|a| !n.own.contains(a) && !met(a));
        let dial: Vec<Multiaddr> = missing.cloned().collect();
        let alone = !n.found.iter().any(|a| !n.own.contains(a) && met(a));
        if dial.is_empty() && !alone {
            (n.next, n.wait) = (Some(now + COMPLETE), MISSING.0);
        } else {
            n.next = Some(now + n.wait);
            n.wait = (n.wait * 2).min(MISSING.1);
        }
        let gone = before.into_iter().filter(|a| !n.found.contains(a)).collect();
        AddressChange { dial, gone }
    }

    /// Returns whether the last look-up of a name found an address.
    pub fn leads_to(&self, name: &Multiaddr, addr: &Multiaddr) -> bool {
        self.0.iter().any(|n| n.name == *name && n.found.contains(addr))
    }

    /// Records that an address is this node's own.
    pub fn is_own(&mut self, addr: &Multiaddr) {
        for n in self.0.iter_mut().filter(|n| n.found.contains(addr) && !n.own.contains(addr)) {
            n.own.push(addr.clone());
        }
    }

    /// Records that a member is gone. It may come back with another address.
    pub fn lost(&mut self, now: Instant) {
        for n in &mut self.0 {
            n.wait = MISSING.0;
            n.next = n.next.map(|at| at.min(now + MISSING.0));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addr(n: u8) -> Multiaddr {
        format!("/ip4/10.0.0.{n}/tcp/7000").parse().unwrap()
    }

    #[test]
    fn a_name_is_looked_up_until_all_of_its_members_are_met() {
        let mut now = Instant::now();
        let name: Multiaddr = "/dns/filch/tcp/7000".parse().unwrap();
        let mut names = HostNames::default();
        names.add(name.clone(), now);
        assert_eq!(names.due(now), std::slice::from_ref(&name));
        assert_eq!((names.due(now), names.deadline()), (vec![], None), "it is being looked up");
        let change = names.found(&name, vec![addr(1), addr(2)], |_| false, now);
        assert_eq!(change, AddressChange { dial: vec![addr(1), addr(2)], gone: vec![] });
        names.is_own(&addr(1));

        now = names.deadline().unwrap();
        assert_eq!(names.due(now).len(), 1);
        let met = |a: &Multiaddr| *a == addr(2);
        assert_eq!(names.found(&name, vec![addr(1), addr(2)], met, now), AddressChange::default());
        assert_eq!(names.deadline(), Some(now + COMPLETE));

        // The member comes back elsewhere, after a moment in which the name has no address.
        names.lost(now);
        now = names.deadline().unwrap();
        assert!(names.due(now).len() == 1 && names.found(&name, vec![], met, now).gone.is_empty());
        now = names.deadline().unwrap();
        names.due(now);
        let change = names.found(&name, vec![addr(1), addr(3)], |_| false, now);
        assert_eq!(change, AddressChange { dial: vec![addr(3)], gone: vec![addr(2)] });
    }

    #[test]
    fn look_ups_become_rare_but_never_end() {
        let mut now = Instant::now();
        let name: Multiaddr = "/dns/nowhere/tcp/1".parse().unwrap();
        let mut names = HostNames::default();
        names.add(name.clone(), now);
        for _ in 0..20 {
            assert_eq!(names.due(now).len(), 1);
            names.found(&name, vec![], |_| false, now);
            let next = names.deadline().unwrap();
            assert!(next > now && next <= now + MISSING.1);
            now = next;
        }
    }
}
