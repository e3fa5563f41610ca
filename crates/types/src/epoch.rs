//! Epochs: the terms of a job's stewards, and the numbers of the attempts that they grant
//! (P7, P13).

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::ids::StoreId;

/// Number of bits for the steward's store.
const NAME_BITS: u32 = 20;
/// Number of bits of an attempt number that count the grants of one task in one epoch.
const GRANT_BITS: u32 = 16;
/// The highest round for which attempt numbers stay below 2^53, so that JSON can represent them.
const MAX_ROUND: u64 = (1 << (53 - NAME_BITS - GRANT_BITS)) - 1;

/// A steward's term, ordered by round. Two members that take the same round without
/// knowing of each other differ by a name of a few bits. The position in the replica list would not
/// work as a name, because two members that are added during a partition may get the same one. The
/// name comes from the store and not from the node, because a node that has lost its disk has
/// forgotten its rounds and may take one again.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Epoch(u64);

impl Epoch {
    /// The epoch of the submitter from the moment of the submit, when no other node can be the
    /// steward.
    pub const FIRST: Epoch = Epoch(0);

    /// Creates the epoch of a member that takes over, from its store. `round` counts from 1.
    pub fn new(round: u32, by: &StoreId) -> Self {
        Epoch(u64::from(round) << NAME_BITS | name(by))
    }

    /// Returns the round: the minimum number of changes of the steward.
    pub fn round(self) -> u32 {
        u32::try_from(self.0 >> NAME_BITS).unwrap_or(u32::MAX)
    }

    /// Returns whether the steward has this store. Unknown for the first epoch.
    pub fn is_of(self, store: &StoreId) -> bool {
        self != Self::FIRST && self.0 & ((1 << NAME_BITS) - 1) == name(store)
    }

    /// Returns the number of a task's `grants`-th attempt in this epoch, which is below 2^53.
    /// Numbers are unique for 131,071 rounds of 65,535 grants.
    pub fn attempt(self, grants: u32) -> u64 {
        let grants = u64::from(grants).min((1 << GRANT_BITS) - 1);
        let round = (self.0 >> NAME_BITS).min(MAX_ROUND);
        (round << NAME_BITS | self.0 & ((1 << NAME_BITS) - 1)) << GRANT_BITS | grants
    }

    /// Returns how often the steward of an attempt had granted its task, with that attempt.
    pub fn grants_of(attempt: u64) -> u64 {
        attempt & ((1 << GRANT_BITS) - 1)
    }

    /// Returns the epoch in which an attempt was granted.
    pub fn of_attempt(attempt: u64) -> Self {
        Epoch(attempt >> GRANT_BITS)
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:05x}", self.round(), self.0 & ((1 << NAME_BITS) - 1))
    }
}

fn name(store: &StoreId) -> u64 {
    let hash = blake3::hash(&store.0);
    let [a, b, c, ..] = *hash.as_bytes();
    u64::from(u32::from_le_bytes([a, b, c, 0])) & ((1 << NAME_BITS) - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: StoreId = StoreId([1; 16]);
    const B: StoreId = StoreId([2; 16]);

    #[test]
    fn p13_two_that_take_the_same_round_grant_different_numbers() {
        let (a, b) = (Epoch::new(3, &A), Epoch::new(3, &B));
        assert_ne!(a.attempt(1), b.attempt(1));
        assert!(a.is_of(&A) && !a.is_of(&B));
        assert!(Epoch::new(4, &A) > a.max(b));
    }

    #[test]
    fn attempt_numbers_name_their_epoch_and_fit_json() {
        let last = Epoch::new(u32::MAX, &A);
        assert!(last.attempt(u32::MAX) < 1 << 53);
        assert_eq!(Epoch::FIRST.attempt(7), 7);
        let e = Epoch::new(131_071, &B);
        assert_eq!(Epoch::of_attempt(e.attempt(9)), e);
        assert!(e.attempt(1) > Epoch::new(131_070, &B).attempt(65_535));
    }
}
