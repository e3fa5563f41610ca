//! Further providers of a large blob. They send its end while the first provider sends its beginning, so a provider that is slow or stalls
//! holds nobody up.

use std::io::{BufReader, Read};
use std::sync::Arc;
use std::time::Duration;

use filch_blobs::{ReceiveError, Receiver, Tail};
use filch_types::ask::{Ask, Since};
use filch_types::{BlobRef, NodeId};
use tokio::runtime::Handle;
use tokio_util::io::{InspectReader, SyncIoBridge};
use tokio_util::sync::CancellationToken;

use super::SharedPeers;
use super::fetch::SILENCE;
use super::frame::{self, Head};
use super::patient::{self, Patient};
use crate::process::stats::Stats;

/// Maximum number of further providers of one blob at a time.
const AT_ONCE: usize = 3;
/// Time that the first provider has alone. By then a fast one is done, and nodes that want the blob from here have said so.
const ALONE: Duration = Duration::from_secs(1);

/// Providers of a large blob.
pub struct Helpers {
    pub blob: BlobRef,
    /// The node that is sending it.
    pub first: NodeId,
    /// The others, the nearest first.
    pub nodes: Vec<NodeId>,
    pub peers: SharedPeers,
    pub stats: Arc<Stats>,
    /// Ends the streams of all providers, also that of the first one.
    pub done: CancellationToken,
}

impl Helpers {
    /// Receives the blob from the first provider and from the others. Blocks. Fails with the error of the first one if they cannot make up for it.
    pub fn receive(
        &self,
        mut receiver: Receiver,
        first: &mut dyn Read,
    ) -> Result<(), ReceiveError> {
        let Some(tail) = receiver.tail() else {
            return receiver.feed(first).and_then(|()| receiver.finish());
        };
        let (runtime, left) = (Handle::current(), parking_lot::Mutex::new(self.nodes.iter()));
        let alone = self.done.child_token();
        let help = || {
            let _inside = runtime.enter();
            let _ = runtime.block_on(tokio::time::timeout(ALONE, alone.cancelled()));
            let next = || left.lock().next().filter(|_| !self.done.is_cancelled());
            if !tail.is_relayed() {
                std::iter::from_fn(next).for_each(|node| self.ask(&runtime, *node, &tail));
            }
        };
        let fed = std::thread::scope(|scope| {
            for _ in 0..self.nodes.len().min(AT_ONCE) {
                // Without a thread, the first provider does it alone.
                let _ = std::thread::Builder::new().name("helper".into()).spawn_scoped(scope, help);
            }
            let fed = receiver.feed(first);
            // If the first provider has failed, the others go on.
            if fed.as_ref().is_err_and(is_theirs) { &alone } else { &self.done }.cancel();
            fed
        });
        match (receiver.finish(), fed) {
            (Ok(()), Err(e)) if is_theirs(&e) => self.peers.blame(self.first, &self.stats, &e),
            (Ok(()), _) => {}
            (Err(ReceiveError::Incomplete { .. }), Err(e)) | (Err(e), _) => return Err(e),
        }
        Ok(())
    }

    /// Gets spans from one node for as long as it sends them.
    fn ask(&self, runtime: &Handle, node: NodeId, tail: &Tail) {
        let opened = runtime.block_on(self.done.run_until_cancelled(self.peers.open(node)));
        let Some(Ok(stream)) = opened else { return };
        let count = |bytes: &[u8]| self.stats.bytes_fetched.add(bytes.len() as u64);
        let stream = Patient::new(stream, SILENCE).until(self.done.clone());
        let stream = SyncIoBridge::new(InspectReader::new(stream, count));
        let mut stream = BufReader::with_capacity(frame::BUFFER, stream);
        while let Some(claim) = tail.claim() {
            let (BlobRef { id, len }, bytes) = (self.blob, claim.bytes());
            let ask =
                Ask { blobs: vec![(id, bytes.start)], direct: true, since: Since::End(bytes.end) };
            let asked = frame::write_ask(stream.get_mut(), &ask);
            if asked.and_then(|()| frame::read_head(&mut stream)).ok() != Some(Head::Here(len)) {
                // It lacks the blob, is busy with it, or is too old for this request.
                return;
            }
            match claim.feed(&mut stream) {
                Ok(()) => {}
                Err(e) if is_theirs(&e) => return self.peers.blame(node, &self.stats, &e),
                Err(_) => return,
            }
        }
        self.done.cancel();
    }
}

/// Returns true if a provider is the cause of an error.
fn is_theirs(e: &ReceiveError) -> bool {
    match e {
        ReceiveError::Broken { source, .. } => !patient::was_ended(source),
        e => matches!(e, ReceiveError::BadPiece { .. }),
    }
}
