//! Admits connections to a port. The rule is the same for every port of a node: to the network of
//! members, to the page, to metrics, and to the local API; and for that of an invitation.
//!
//! A source may have as many connections as there are free places. So a single source gets half of
//! them, two get a third each, and who has none finds a place. If a source has its share, or no
//! place is free, a connection goes that has proved nothing yet: the oldest one of the source that has
//! most, if that has more than this one, and else of this one.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio_util::sync::CancellationToken;

/// Where a connection comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Remote {
    /// A host with this address.
    Host(IpAddr),
    /// A process of this machine with this id.
    Process(i32),
}

/// The places of a port.
#[derive(Clone, Debug)]
pub struct Admission(Arc<Mutex<Places>>);

#[derive(Debug)]
struct Places {
    most: usize,
    /// Number of the next connection.
    next: u64,
    /// Connections in the order in which they came.
    taken: BTreeMap<u64, Taken>,
    /// Number of connections of each source.
    held: HashMap<Remote, usize>,
}

#[derive(Debug)]
struct Taken {
    source: Remote,
    proved: bool,
    replaced: CancellationToken,
}

/// The place of an open connection. It is free again when this is dropped.
#[derive(Debug)]
pub struct ConnectionSlot {
    places: Admission,
    number: u64,
    replaced: CancellationToken,
}

impl Admission {
    /// Makes a port with this number of places.
    pub fn new(most: usize) -> Self {
        let (taken, held) = (BTreeMap::new(), HashMap::new());
        Self(Arc::new(Mutex::new(Places { most: most.max(1), next: 0, taken, held })))
    }

    fn places(&self) -> MutexGuard<'_, Places> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Gives a new connection a place. `None` if its source has its share already, and none of these
    /// connections can go.
    pub fn admit(&self, source: Remote) -> Option<ConnectionSlot> {
        let mut places = self.places();
        let own = places.held.get(&source).copied().unwrap_or(0);
        if own >= places.most.saturating_sub(places.taken.len()) {
            let rank = |taken: &Taken| (places.held.get(&taken.source), taken.source == source);
            let unproved = places.taken.iter().filter(|(_, taken)| !taken.proved);
            let first = unproved.map(|(number, taken)| (rank(taken), Reverse(*number))).max();
            let (_, Reverse(oldest)) = first.filter(|((most, _), _)| *most >= Some(&own))?;
            places.free(oldest);
        }
        let (number, replaced) = (places.next, CancellationToken::new());
        places.next += 1;
        places.taken.insert(number, Taken { source, proved: false, replaced: replaced.clone() });
        *places.held.entry(source).or_default() += 1;
        Some(ConnectionSlot { places: self.clone(), number, replaced })
    }
}

impl Places {
    /// Frees a place. A connection that still has it ends.
    fn free(&mut self, number: u64) {
        let Some(taken) = self.taken.remove(&number) else { return };
        taken.replaced.cancel();
        if let Some(held) = self.held.get_mut(&taken.source) {
            *held -= 1;
            if *held == 0 {
                self.held.remove(&taken.source);
            }
        }
    }
}

impl ConnectionSlot {
    /// Notes that the other side has proved that it is welcome. It keeps its place from now on.
    pub fn prove(&self) {
        if let Some(taken) = self.places.places().taken.get_mut(&self.number) {
            taken.proved = true;
        }
    }

    /// Returns true if the connection has had to make room for another one.
    pub fn is_replaced(&self) -> bool {
        self.replaced.is_cancelled()
    }

    /// Does work for the connection. Returns `None` if it has to make room for another one before.
    pub async fn run<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        self.replaced.run_until_cancelled(work).await
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.places.places().free(self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: Remote = Remote::Process(1);
    const B: Remote = Remote::Process(2);

    fn gone(place: &ConnectionSlot) -> bool {
        place.is_replaced()
    }

    #[test]
    fn one_source_cannot_take_what_others_need() {
        let port = Admission::new(8);
        let many: Vec<ConnectionSlot> = (0..100).map(|_| port.admit(A).unwrap()).collect();
        assert!(many[..96].iter().all(gone) && !many[96..].iter().any(gone));
        let others: Vec<ConnectionSlot> = (0..2).map(|_| port.admit(B).unwrap()).collect();
        assert!(!others.iter().chain(&many[96..]).any(gone), "there was room for them");
        let third = port.admit(B).unwrap();
        assert!(gone(&many[96]) && !others.iter().any(gone), "who has more makes room");
        drop((many, others, third));
        assert!(port.places().taken.is_empty() && port.places().held.is_empty());
    }

    #[test]
    fn a_stranger_with_many_addresses_replaces_its_own_connections() {
        let port = Admission::new(8);
        let guest = port.admit(A).unwrap();
        let _all: Vec<_> =
            (2..8).cycle().take(100).map(|n| port.admit(Remote::Process(n))).collect();
        assert!(!gone(&guest));
    }

    #[test]
    fn who_has_proved_something_stays() {
        let port = Admission::new(8);
        let known: Vec<ConnectionSlot> = (0..4).map(|_| port.admit(A).unwrap()).collect();
        known.iter().for_each(ConnectionSlot::prove);
        assert!(port.admit(A).is_none(), "half of the places are for others");
        let others: Vec<ConnectionSlot> =
            (2..50).map(|n| port.admit(Remote::Process(n)).unwrap()).collect();
        assert!(!known.iter().any(gone));
        assert!(others[..44].iter().all(gone) && !others[44..].iter().any(gone));
    }
}
