//! Answers the requests of peers for blobs. The number of streams that are served at the same time
//! is limited.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use filch_blobs::{BlobStore, ReadError};
use filch_types::ask::{Ask, Since};
use filch_types::{BlobId, NodeId};
use tokio::sync::Semaphore;
use tokio_util::io::InspectWriter;

use super::Duplex;
use super::fetch::CHUNK_BYTES;
use super::frame::{self, Head};
use super::lines::Lines;
use super::patient::Patient;
use super::pump;
use crate::process::stats::Stats;
use crate::tasks::host::Lost;

/// Maximum number of streams that are answered at the same time. Each takes a thread.
const AT_WORK: usize = 8;
/// Maximum number of open streams, waiting ones included.
const OPEN: usize = 128;
/// How long a peer can neither ask nor read before it is cut off.
const PATIENCE: Duration = Duration::from_secs(20);

/// Answers requests from the blob store.
#[derive(Clone)]
pub struct Server {
    store: BlobStore,
    stats: Arc<Stats>,
    open: Arc<Semaphore>,
    at_work: Arc<Semaphore>,
    lines: Arc<Lines>,
    lost: Lost,
}

impl Server {
    pub fn new(store: BlobStore, stats: Arc<Stats>, lost: Lost) -> Self {
        let open = Arc::new(Semaphore::new(OPEN));
        let (at_work, lines) = (Arc::new(Semaphore::new(AT_WORK)), Arc::default());
        Self { store, stats, open, at_work, lines, lost }
    }

    /// Answers requests until the peer closes the stream, is silent for too long or sends something
    /// invalid. Returns an error in the last two cases.
    pub async fn serve<S: Duplex + 'static>(&self, peer: NodeId, stream: S) -> io::Result<()> {
        let Ok(_open) = self.open.try_acquire() else {
            self.stats.serve_refused.add(1);
            return Err(io::Error::new(io::ErrorKind::ResourceBusy, "too many streams are open"));
        };
        let count = |bytes: &[u8]| self.stats.bytes_served.add(bytes.len() as u64);
        let mut stream = InspectWriter::new(Patient::new(stream, PATIENCE), count);
        while let Some(ask) = frame::read_ask(&mut stream).await? {
            let _at_work = self.at_work.acquire().await.map_err(io::Error::other)?;
            let me = self.clone();
            pump::send(&mut stream, move |to| me.answer(peer, &ask, to)).await?;
        }
        Ok(())
    }

    fn answer(&self, peer: NodeId, ask: &Ask, to: &mut dyn Write) -> io::Result<()> {
        for &(id, from) in &ask.blobs {
            let whole = self.store.len(id);
            if let Since::End(end) = ask.since {
                let len = whole.filter(|_| !self.lines.has(id));
                frame::write_head(to, len.map_or(Head::Missing, Head::Here))?;
                if len.is_some() {
                    self.sent(id, self.store.encode_span(id, from..end, to))?;
                }
                continue;
            }
            let Some(len) = whole
                .or_else(|| self.store.arriving(id, from, ask.direct))
                .filter(|len| from <= *len)
            else {
                frame::write_head(to, Head::Missing)?;
                continue;
            };
            let large = len >= CHUNK_BYTES;
            match (ask.since, self.store.before(id)) {
                (Since::Unknown, Some(before)) if large && whole.is_some() => {
                    frame::write_head(to, Head::Earlier(before))?;
                    continue;
                }
                (Since::Blob(before), _) if large && whole.is_some() && self.store.has(before) => {
                    frame::write_head(to, Head::Changes(len))?;
                    let sent = self.store.encode_changes(id, (from, before), to);
                    self.sent(id, sent)?;
                    continue;
                }
                _ => {}
            }
            if large
                && !ask.direct
                && let Some(node) = self.lines.queue(id, peer)
            {
                frame::write_head(to, Head::Elsewhere(node))?;
                continue;
            }
            let served = large.then(|| self.lines.serve(id, peer));
            frame::write_head(to, Head::Here(len))?;
            let sent = match whole {
                Some(_) => self.store.encode(id, from, to),
                None => self.store.encode_arriving(id, (len, from), to).inspect_err(|error| {
                    tracing::info!(%error, %peer, "a file that is on its way here is not passed on");
                }),
            };
            drop(served);
            self.sent(id, sent)?;
        }
        Ok(())
    }

    /// Tells of a blob that was damaged when it was sent.
    fn sent(&self, id: BlobId, sent: Result<(), ReadError>) -> io::Result<()> {
        sent.map_err(|e| {
            if matches!(e, ReadError::Damaged(_) | ReadError::Missing(_)) {
                (self.lost)(id);
            }
            io::Error::other(e)
        })
    }
}
