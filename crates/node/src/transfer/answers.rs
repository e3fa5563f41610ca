//! One request to one provider, and what its answers bring.

use std::collections::VecDeque;
use std::io::{self, Read};
use std::sync::Arc;

use filch_blobs::{BlobStore, PutError, ReceiveError, Receiver};
use filch_types::ask::{Ask, Since};
use filch_types::{BlobId, BlobRef, NodeId};
use tokio::io::AsyncWriteExt;
use tokio_util::io::InspectReader;

use super::bad_copies::Stuck;
use super::closure::blocking;
use super::flights::Want;
use super::frame::{self, Head};
use super::helpers::Helpers;
use super::patient::Patient;
use super::{Duplex, Kind, TransferError, pump};
use crate::process::stats::Stats;

pub type Stream = Patient<Box<dyn Duplex>>;

/// Blobs in the order in which they are asked for.
type BlobQueue = VecDeque<(BlobRef, Receiver)>;

/// Result of one attempt with one provider.
pub struct Tried {
    /// The stream, if it can be used again.
    pub stream: Option<Stream>,
    pub left: Want,
    /// True if the provider was asked for all these, and has answered without sending them.
    pub absent: bool,
    pub hint: Option<Hint>,
    pub error: Option<AnswerError>,
    pub stuck: Option<Stuck>,
}

/// How the blob can be had.
#[derive(Clone, Copy)]
pub enum Hint {
    /// This node is getting the blob from the provider, and sends it on.
    Elsewhere(NodeId),
    /// The provider has this earlier version, too.
    Earlier(BlobId),
    /// Not with the earlier version that is here: it must be damaged.
    Whole,
}

/// How a provider is asked.
#[derive(Clone, Copy)]
pub struct How {
    pub direct: bool,
    pub since: Since,
}

pub enum AnswerError {
    /// Another provider may help.
    Provider(String),
    /// No provider can help.
    Own(TransferError),
}

/// Asks a provider for blobs and receives them. Calls `arrived` with about how many of their bytes are here. Fails if they cannot be kept.
pub async fn ask(
    store: &BlobStore,
    stats: &Arc<Stats>,
    mut stream: Stream,
    (chunk, how): (Want, How),
    helpers: Option<Helpers>,
    arrived: &mut (dyn FnMut(u64) + Send),
) -> Result<Tried, TransferError> {
    let own = store.clone();
    let (mut queue, left) =
        blocking(move || receivers(&own, chunk).map_err(TransferError::of_store)).await?;
    let mut bytes_here: u64 = queue.iter().map(|(_, receiver)| receiver.offset()).sum();
    let blobs = queue.iter().map(|(blob, receiver)| (blob.id, receiver.offset())).collect();
    let ask = Ask { blobs, direct: how.direct, since: how.since };
    // With helpers, the stream may end in the middle of its answer.
    let (is_alone, none_busy) = (helpers.is_none(), left.is_empty());
    if let Some(helpers) = &helpers {
        stream = stream.until(helpers.done.clone());
    }
    let asked = async {
        stream.write_all(&ask.frame().map_err(io::Error::other)?).await?;
        stream.flush().await
    };
    let asked = asked.await;
    let (store, counts) = (store.clone(), stats.clone());
    let take = move |from: &mut dyn Read| {
        let mut answers =
            Answers { store, since: how.since, helpers, left, hint: None, stuck: None };
        let error = match asked {
            Ok(()) => answers.take(&counts, from, &mut queue),
            Err(e) => Some(AnswerError::Provider(e.to_string())),
        };
        let Answers { mut left, hint, stuck, .. } = answers;
        left.extend(queue.into_iter().map(|(blob, _)| blob));
        let absent = error.is_none() && none_busy;
        Tried { stream: None, left, absent, hint, error, stuck }
    };
    let count = |bytes: &[u8]| {
        stats.bytes_fetched.add(bytes.len() as u64);
        bytes_here += bytes.len() as u64;
        arrived(bytes_here);
    };
    let taken = pump::receive(&mut InspectReader::new(&mut stream, count), take).await;
    let (tried, is_well) = taken.map_err(|e| TransferError::new(Kind::Other, e))?;
    Ok(Tried {
        stream: Some(stream).filter(|_| is_well && is_alone && tried.error.is_none()),
        ..tried
    })
}

/// Begins to receive blobs. Returns those too that somebody else is receiving. Blocks.
fn receivers(store: &BlobStore, chunk: Want) -> Result<(BlobQueue, Want), PutError> {
    let (mut queue, mut busy) = (BlobQueue::new(), Want::new());
    for blob in chunk {
        match store.receive(blob.id, blob.len) {
            Ok(receiver) => queue.push_back((blob, receiver)),
            Err(PutError::Busy(_)) => busy.push(blob),
            Err(_) if store.has(blob.id) => {}
            Err(e) => return Err(e),
        }
    }
    Ok((queue, busy))
}

/// Answers of a provider, and what follows from them.
struct Answers {
    store: BlobStore,
    since: Since,
    helpers: Option<Helpers>,
    /// Blobs that did not come.
    left: Want,
    hint: Option<Hint>,
    stuck: Option<Stuck>,
}

impl Answers {
    /// Receives the blobs of `queue`.
    fn take(
        &mut self,
        stats: &Stats,
        from: &mut dyn Read,
        queue: &mut BlobQueue,
    ) -> Option<AnswerError> {
        while let Some((blob, receiver)) = queue.pop_front() {
            let head = frame::read_head(from);
            let taken = match head {
                Ok(Head::Missing) => {
                    self.left.push(blob);
                    continue;
                }
                Ok(Head::Elsewhere(node)) => {
                    self.left.push(blob);
                    self.hint = Some(Hint::Elsewhere(node));
                    continue;
                }
                Ok(Head::Earlier(before)) => {
                    self.left.push(blob);
                    self.hint = Some(Hint::Earlier(before));
                    continue;
                }
                Ok(Head::Here(found) | Head::Changes(found)) if found != blob.len => {
                    self.stuck = Some(Stuck { blob: blob.id, offset: 0, is_silent: false });
                    self.left.push(blob);
                    return Some(AnswerError::Provider(format!(
                        "blob {:?} has {found} bytes there, {} were expected",
                        blob.id, blob.len
                    )));
                }
                Ok(Head::Here(_)) => match &self.helpers {
                    Some(helpers) => helpers.receive(receiver, from),
                    None => receive(receiver, from),
                },
                Ok(Head::Changes(_)) => self.changes(receiver, from),
                Err(e) => {
                    self.stuck =
                        Some(Stuck { blob: blob.id, offset: receiver.offset(), is_silent: true });
                    self.left.push(blob);
                    return Some(AnswerError::Provider(e.to_string()));
                }
            };
            if let Err(e) = taken {
                self.left.push(blob);
                self.stuck = stuck_at(blob.id, &e);
                return Some(match e {
                    ReceiveError::Put(e) => AnswerError::Own(TransferError::of_store(e)),
                    e => AnswerError::Provider(e.to_string()),
                });
            }
            stats.blobs_fetched.add(1);
        }
        None
    }

    fn changes(&mut self, receiver: Receiver, from: &mut dyn Read) -> Result<(), ReceiveError> {
        self.hint = Some(Hint::Whole);
        let before = if let Since::Blob(before) = self.since { Some(before) } else { None };
        match before.and_then(|before| self.store.changed(before, &mut *from)) {
            Some(mut changed) => receive(receiver, &mut changed)?,
            // The earlier version has gone since, or nobody has asked for this.
            None => receive(receiver, &mut io::empty())?,
        }
        self.hint = None;
        Ok(())
    }
}

/// Returns where a transfer has failed, unless that was the fault of this node.
fn stuck_at(blob: BlobId, error: &ReceiveError) -> Option<Stuck> {
    let (offset, is_silent) = match error {
        ReceiveError::Put(_) => return None,
        ReceiveError::Broken { offset, source, .. } => {
            (*offset, source.kind() == io::ErrorKind::TimedOut)
        }
        ReceiveError::BadPiece { offset, .. } | ReceiveError::Incomplete { offset, .. } => {
            (*offset, false)
        }
    };
    Some(Stuck { blob, offset, is_silent })
}

fn receive(mut receiver: Receiver, from: &mut dyn Read) -> Result<(), ReceiveError> {
    receiver.feed(from).and_then(|()| receiver.finish())
}
