//! The end of a large blob, which further providers send while the first one sends the beginning.
//!
//! They take one span after the other, from the last one down, until they meet the [`Receiver`](crate::Receiver). So each sends as much
//! as its speed allows, and what they send is what other nodes that are getting the blob have least of.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::{Mutex, MutexGuard, PoisonError};

use filch_disk::write_sparse_at;
use filch_types::BlobId;

use crate::error::ReceiveError;
use crate::pieces::{Walk, WalkStep};
use crate::store::BlobStore;

/// Length of a span in bytes. Each provider has one of them in flight, in memory.
const SPAN: u64 = 2 << 20;

/// The end of a blob that is being received. Any number of threads may fill it.
pub struct Tail {
    store: BlobStore,
    id: BlobId,
    len: u64,
    data: File,
    outboard: File,
    spans: Mutex<Spans>,
}

/// Spans by their numbers.
#[derive(Default)]
struct Spans {
    /// The first one from which on all are written.
    written: u64,
    /// Earlier ones that are written, too.
    apart: BTreeSet<u64>,
    /// Those that a provider is asked for.
    claimed: BTreeSet<u64>,
}

/// A span that one provider is to send. Others may claim it when this is dropped.
pub struct Claim<'a> {
    tail: &'a Tail,
    number: u64,
}

impl Tail {
    pub(crate) fn new(store: BlobStore, id: BlobId, len: u64, data: File, outboard: File) -> Self {
        let spans = Mutex::new(Spans { written: len.div_ceil(SPAN), ..Spans::default() });
        Self { store, id, len, data, outboard, spans }
    }

    fn spans(&self) -> MutexGuard<'_, Spans> {
        self.spans.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the first byte from which on all are written.
    pub(crate) fn start(&self) -> u64 {
        (self.spans().written * SPAN).min(self.len)
    }

    /// Returns true if another node gets the blob from this one as it arrives. That node needs it in order.
    pub fn is_relayed(&self) -> bool {
        self.store.inner.state().relayed.contains(&self.id)
    }

    /// Returns the span that a provider is to be asked for next; `None` once all bytes are here. When nothing else is left, that is one which
    /// another provider has not finished, so that nobody waits for one that stalls.
    pub fn claim(&self) -> Option<Claim<'_>> {
        let (_, head) = self.store.inner.state().receiving.get(&self.id).copied()?;
        let mut spans = self.spans();
        let mut missing = (head / SPAN..spans.written).rev().filter(|_| head < self.len);
        let last = missing.clone().next()?;
        let free = missing.find(|n| !spans.apart.contains(n) && !spans.claimed.contains(n));
        let number = free.unwrap_or(last);
        spans.claimed.insert(number);
        Some(Claim { tail: self, number })
    }
}

impl Claim<'_> {
    /// Returns the place of the span in the blob.
    pub fn bytes(&self) -> Range<u64> {
        self.number * SPAN..((self.number + 1) * SPAN).min(self.tail.len)
    }

    /// Reads what [`BlobStore::encode_span`] writes for the span, and no byte more. Keeps it if all of it is right.
    pub fn feed(self, from: &mut dyn Read) -> Result<(), ReceiveError> {
        let (tail, bytes) = (self.tail, self.bytes());
        let (id, len, inner) = (tail.id, tail.len, &tail.store.inner);
        let unwritten = |e| inner.put_error(&inner.layout.partial(id), SPAN, e);
        let mut walk = Walk::new(id, len, bytes.clone());
        let mut span = Vec::with_capacity(SPAN as usize);
        loop {
            let offset = bytes.start + span.len() as u64;
            let step = walk.next(|_, buf| from.read_exact(buf));
            match step.map_err(|source| ReceiveError::Broken { id, offset, len, source })? {
                None => break,
                Some((_, false)) => return Err(ReceiveError::BadPiece { id, offset }),
                Some((WalkStep::Bytes(_), true)) => span.extend_from_slice(&walk.buf),
                Some((WalkStep::Node(at), true)) => {
                    tail.outboard.write_all_at(&walk.buf, at).map_err(unwritten)?;
                }
            }
        }
        inner.check_room(SPAN)?;
        write_sparse_at(&tail.data, &span, bytes.start).map_err(unwritten)?;
        filch_disk::begin_to_write(&tail.data, bytes.start, SPAN);
        tail.spans().add(self.number);
        Ok(())
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.tail.spans().claimed.remove(&self.number);
    }
}

impl Spans {
    fn add(&mut self, number: u64) {
        if number < self.written {
            self.apart.insert(number);
        }
        while self.written > 0 && self.apart.remove(&(self.written - 1)) {
            self.written -= 1;
        }
    }
}
