//! The event queue: events in the order of their times, and in the order of insertion at equal
//! times.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BinaryHeap};

/// Width of a bucket in microseconds, as a power of two.
const WIDTH_BITS: u32 = 10;

/// An event with its time and the number of its insertion.
struct QueuedEvent<E> {
    at: u64,
    seq: u64,
    event: E,
}

impl<E> QueuedEvent<E> {
    fn key(&self) -> (u64, u64) {
        (self.at, self.seq)
    }
}
impl<E> PartialEq for QueuedEvent<E> {
    fn eq(&self, other: &Self) -> bool {
        self.key() == other.key()
    }
}
impl<E> Eq for QueuedEvent<E> {}
impl<E> PartialOrd for QueuedEvent<E> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
impl<E> Ord for QueuedEvent<E> {
    /// The earliest entry is the greatest, because a heap has that on top.
    fn cmp(&self, other: &Self) -> Ordering {
        other.key().cmp(&self.key())
    }
}

/// A queue of events in virtual time. Only the events of the current millisecond are kept sorted,
/// so that an event costs as little in a large simulation as in a small one.
pub struct Queue<E> {
    /// The events planned before the end of the current bucket.
    now: BinaryHeap<QueuedEvent<E>>,
    /// Number of the current bucket.
    current: u64,
    /// The other events, by the number of their bucket.
    later: BTreeMap<u64, Vec<QueuedEvent<E>>>,
    seq: u64,
}

impl<E> Default for Queue<E> {
    fn default() -> Self {
        Self { now: BinaryHeap::new(), current: 0, later: BTreeMap::new(), seq: 0 }
    }
}

impl<E> Queue<E> {
    /// Adds an event for time `at`.
    pub fn push(&mut self, at: u64, event: E) {
        self.seq += 1;
        let entry = QueuedEvent { at, seq: self.seq, event };
        match at >> WIDTH_BITS {
            bucket if bucket > self.current => self.later.entry(bucket).or_default().push(entry),
            _ => self.now.push(entry),
        }
    }
    /// Returns the time of the next event.
    pub fn next_at(&mut self) -> Option<u64> {
        if self.now.is_empty()
            && let Some((bucket, entries)) = self.later.pop_first()
        {
            (self.current, self.now) = (bucket, entries.into());
        }
        self.now.peek().map(|e| e.at)
    }
    /// Removes and returns the next event.
    pub fn pop(&mut self) -> Option<(u64, E)> {
        self.next_at()?;
        self.now.pop().map(|entry| (entry.at, entry.event))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        /// The queue behaves like a sorted list, whatever the times of the events.
        #[test]
        fn order_is_that_of_time_and_making(steps in prop::collection::vec((0u8..4, 0u64..40_000_000), 1..400)) {
            let mut queue = Queue::default();
            let mut model: BTreeMap<(u64, u64), u64> = BTreeMap::new();
            let mut now = 0;
            for (n, (what, far)) in steps.into_iter().enumerate() {
                let n = n as u64;
                let ahead = match what {
                    0 => far,
                    1 => far % 5_000,
                    _ => far % 5_000_000,
                };
                if what < 3 {
                    queue.push(now + ahead, n);
                    model.insert((now + ahead, n), n);
                } else {
                    let want = model.pop_first().map(|((at, _), n)| (at, n));
                    prop_assert_eq!(queue.next_at(), want.map(|w| w.0));
                    prop_assert_eq!(queue.pop(), want);
                    now = want.map_or(now, |w| w.0);
                }
            }
            while let Some(((at, _), n)) = model.pop_first() {
                prop_assert_eq!(queue.pop(), Some((at, n)));
            }
            prop_assert_eq!(queue.pop(), None);
        }
    }
}
