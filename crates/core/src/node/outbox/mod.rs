//! Result batches of this node's own on their way to the replicas (P5), and how patiently they are sent to nodes that do not ack.

mod send;
mod strays;

use std::collections::{BTreeMap, BTreeSet};

use filch_types::fact::SignedFact;
use filch_types::ranges::Range;
use filch_types::time::Span;
use filch_types::{FactId, NodeId, PartId, StoreId, Timestamp};

use super::facts::Attempts;

/// Limits the doublings of the pause between rounds of result batches that nobody acks.
const MAX_UNHEARD: u32 = 6;
/// Limits the doublings of the pause before a job is asked after that nobody knows.
const MAX_STRAYED: u32 = 16;

/// A result batch of this node's own on its way to the replicas (P5).
#[derive(Clone, Debug, Default)]
pub(crate) struct OutResultBatch {
    /// Stores that have it.
    acked: BTreeMap<NodeId, StoreId>,
    /// Durable here.
    durable: bool,
    /// The tasks whose results it has, with their attempts.
    ranges: Vec<(Range, u64)>,
    /// The parts of divided tasks, too.
    parts: Vec<(PartId, u64)>,
    /// Bytes of the result batch as long as the ledger does not have them.
    signed: Option<SignedFact>,
    last_sent: Option<Timestamp>,
    /// The result batch is sent again soon, once.
    hedge: bool,
}

impl OutResultBatch {
    /// Creates a result batch that is not on disk yet.
    pub fn new(
        signed: SignedFact,
        (ranges, parts): (Attempts<Range>, Attempts<PartId>),
        hedge: bool,
    ) -> Self {
        Self { ranges, parts, signed: Some(signed), hedge, ..Self::default() }
    }
    /// Creates a result batch that the ledger had at start.
    pub fn restored(ranges: Vec<(Range, u64)>) -> Self {
        Self { ranges, durable: true, ..Self::default() }
    }
}

/// See the module.
#[derive(Clone, Debug, Default)]
pub(crate) struct Outbox {
    result_batches: BTreeMap<FactId, OutResultBatch>,
    /// Delivered result batches whose row in the outbox found the disk full when it was to go.
    delivered: BTreeSet<FactId>,
    /// When somebody was last asked what has become of result batches that nobody acks.
    probed: Option<Timestamp>,
    /// Rounds of result batches in a row that nobody acked.
    unheard: u32,
    /// Answers in a row that the job is unknown, to a node that does not keep it itself.
    strayed: u32,
    /// Nothing is asked or said about the job before.
    quiet_until: Timestamp,
}

impl Outbox {
    pub fn is_empty(&self) -> bool {
        self.result_batches.is_empty()
    }
    pub fn len(&self) -> usize {
        self.result_batches.len()
    }
    pub fn contains(&self, result_batch: &FactId) -> bool {
        self.result_batches.contains_key(result_batch)
    }
    /// Returns the result batches that are on their way.
    pub fn result_batches(&self) -> impl Iterator<Item = &FactId> {
        self.result_batches.keys()
    }
    pub fn insert(&mut self, id: FactId, result_batch: OutResultBatch) {
        self.result_batches.insert(id, result_batch);
    }
    pub fn remove(&mut self, result_batch: &FactId) {
        self.result_batches.remove(result_batch);
    }
    pub fn clear(&mut self) {
        self.result_batches.clear();
    }
    /// Returns whether `p` has not acked all result batches.
    pub fn owes(&self, p: &NodeId) -> bool {
        self.result_batches.values().any(|o| !o.acked.contains_key(p))
    }
    /// Returns whether `p` was sent a result batch and has not acked it.
    pub fn waits_for(&self, p: &NodeId) -> bool {
        self.result_batches.values().any(|o| o.last_sent.is_some() && !o.acked.contains_key(p))
    }
    /// Notes that a result batch is on this disk, and with `kept` that this store counts as a copy.
    pub fn durable(&mut self, result_batch: &FactId, kept: Option<(NodeId, StoreId)>) {
        if let Some(out) = self.result_batches.get_mut(result_batch) {
            (out.durable, out.signed) = (true, None);
            out.acked.extend(kept);
        }
    }
    /// Notes that this node keeps the job now: result batches on its disk are copies.
    pub fn kept_here(&mut self, me: NodeId, store: StoreId) {
        for out in self.result_batches.values_mut().filter(|o| o.durable) {
            out.acked.insert(me, store);
        }
    }
    /// Notes that a node does not have a result batch any more.
    pub fn lost_by(&mut self, result_batch: &FactId, p: &NodeId) {
        if let Some(out) = self.result_batches.get_mut(result_batch) {
            out.acked.remove(p);
        }
    }
    /// Forgets what a node acked with an earlier store.
    pub fn store_changed(&mut self, p: NodeId, store: StoreId) {
        for out in self
            .result_batches
            .values_mut()
            .filter(|o| o.acked.get(&p).is_some_and(|s| *s != store))
        {
            out.acked.remove(&p);
        }
    }
    /// Has everything sent again to a node that begins to keep the job: it dropped what came before.
    pub fn send_again(&mut self, p: &NodeId) {
        for out in self.result_batches.values_mut().filter(|o| !o.acked.contains_key(p)) {
            out.last_sent = None;
        }
    }
    /// Remembers result batches that were delivered and whose rows are still in the ledger.
    pub fn add_delivered(&mut self, result_batches: impl IntoIterator<Item = FactId>) {
        self.delivered.extend(result_batches);
    }
    /// Removes and returns these result batches.
    pub fn take_delivered(&mut self) -> BTreeSet<FactId> {
        std::mem::take(&mut self.delivered)
    }
    /// Notes that result batches were sent and nobody acked them: the next pause is longer.
    fn nobody_acked(&mut self) {
        debug_assert!(self.unheard <= MAX_UNHEARD, "the pause has a limit");
        self.unheard = (self.unheard + 1).min(MAX_UNHEARD);
    }
    /// Returns whether nobody has acked anything for long.
    fn is_given_up(&self) -> bool {
        self.unheard >= MAX_UNHEARD
    }
    /// Forgets the pause: there is somebody new to take what nobody acked.
    pub fn try_soon(&mut self) {
        self.unheard = 0;
    }
    /// Returns the time before which nothing is asked or said about the job.
    pub fn quiet_until(&self) -> Timestamp {
        self.quiet_until
    }
    /// Returns how many nodes in a row did not know the job.
    pub fn strayed(&self) -> u32 {
        self.strayed
    }
    /// Notes that a node which should know the job does not: the quiet is longer each time, up to `most`.
    fn unknown(&mut self, now: Timestamp, first: Span, most: Span) {
        debug_assert!(first <= most, "the quiet grows");
        self.strayed = self.strayed.saturating_add(1);
        self.quiet_until = now + Span((first.0 << self.strayed.min(MAX_STRAYED)).min(most.0));
    }
    /// Ends the quiet, because somebody may keep the job.
    pub fn end_quiet(&mut self) {
        self.quiet_until = Timestamp::default();
    }
    /// Ends the quiet and forgets who did not know the job, because a keeper is there.
    pub fn known(&mut self) {
        (self.strayed, self.unheard) = (0, 0);
        self.end_quiet();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORE: StoreId = StoreId([1; 16]);

    fn node(n: u8) -> NodeId {
        NodeId([n; 32])
    }

    #[test]
    fn a_copy_in_a_store_that_is_gone_does_not_count() {
        let (mut outbox, result_batch) = (Outbox::default(), FactId([1; 32]));
        outbox.insert(result_batch, OutResultBatch::restored(vec![]));
        outbox.kept_here(node(1), STORE);
        assert!(!outbox.owes(&node(1)) && outbox.owes(&node(2)));
        outbox.store_changed(node(1), STORE);
        assert!(!outbox.owes(&node(1)), "the same store");
        outbox.store_changed(node(1), StoreId([2; 16]));
        assert!(outbox.owes(&node(1)));
    }

    #[test]
    fn the_quiet_about_a_job_that_nobody_knows_grows_up_to_a_limit() {
        let (mut outbox, now) = (Outbox::default(), Timestamp(1_000));
        let mut pauses = Vec::new();
        for _ in 0..5 {
            outbox.unknown(now, Span(10), Span(100));
            pauses.push(outbox.quiet_until().since(now).0);
        }
        assert_eq!(pauses, [20, 40, 80, 100, 100]);
        outbox.known();
        assert_eq!((outbox.strayed(), outbox.quiet_until()), (0, Timestamp::default()));
    }
}
