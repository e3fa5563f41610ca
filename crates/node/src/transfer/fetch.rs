//! Fetches blobs from other nodes over several streams at a time. Continues what an earlier attempt
//! left, and changes to the next provider after the first invalid piece or after silence.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use filch_blobs::BlobStore;
use filch_types::ask::Since;
use filch_types::{BlobRef, NodeId};
use futures::StreamExt;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::answers::{AnswerError, Hint, How, Stream, ask};
use super::bad_copies::BadCopies;
use super::closure::blocking;
use super::flights::{Flights, Want};
use super::helpers::Helpers;
use super::patient::Patient;
use super::peers::Providers;
use super::{Kind, Origins, SharedPeers, TransferError};
use crate::process::stats::Stats;

/// Maximum number of streams of one fetch.
const PER_FETCH: usize = 4;
/// Maximum number of streams of all fetches.
const STREAMS: usize = 16;
/// Maximum number of blobs in one request.
const CHUNK_BLOBS: usize = 128;
/// Maximum number of bytes in one request, unless a single blob is longer.
pub const CHUNK_BYTES: u64 = 8 * 1024 * 1024;
/// Number of bytes from which on it matters how near a provider is.
pub const HEAVY: u64 = 1024 * 1024;
/// How long a provider can be silent before the next one is asked.
pub const SILENCE: Duration = Duration::from_secs(10);
/// Number of blobs that are looked up in the store before other tasks of the runtime get a turn.
const LOOK_UPS: usize = 256;

pub struct Fetcher {
    store: BlobStore,
    peers: SharedPeers,
    streams: Semaphore,
    flights: Arc<Flights>,
    bad_copies: BadCopies,
    stats: Arc<Stats>,
    /// Files that clients gave to this node.
    pub origins: Origins,
}

/// Why providers did not give what they were asked for.
#[derive(Default)]
struct Refusals {
    /// What the last one said.
    last: Option<String>,
    /// Those that did not answer, or not to the end.
    away: Vec<NodeId>,
    /// True if every provider has answered, and none has a certain blob.
    absent: bool,
}

impl Refusals {
    fn no_answer(&mut self, provider: NodeId, why: String) {
        self.last = Some(why);
        self.away.push(provider);
    }

    fn add(&mut self, other: Self) {
        if !self.absent {
            self.last = other.last.or(self.last.take());
        }
        self.absent |= other.absent;
        self.away.extend(other.away);
    }
}

impl Fetcher {
    pub fn new(store: BlobStore, peers: SharedPeers, stats: Arc<Stats>) -> Self {
        let (streams, flights) = (Semaphore::new(STREAMS), Arc::default());
        let (bad_copies, origins) = Default::default();
        Self { store, peers, streams, flights, bad_copies, stats, origins }
    }

    /// Returns the blobs of `want` that are not in the store, without duplicates.
    pub async fn missing(&self, want: &[BlobRef]) -> Want {
        let mut seen = HashSet::new();
        let mut missing = Vec::new();
        for part in want.chunks(LOOK_UPS) {
            missing.extend(
                part.iter().filter(|b| seen.insert(b.id) && !self.store.has(b.id)).copied(),
            );
            tokio::task::yield_now().await;
        }
        missing
    }

    /// Returns when all of `want` is in the store, but not necessarily durable. Calls `progress`
    /// with the number of bytes that arrived, or were here before.
    pub async fn fetch(
        &self,
        want: &[BlobRef],
        from: &[NodeId],
        progress: &(dyn Fn(u64) + Send + Sync),
    ) -> Result<(), TransferError> {
        let mut missing = self.read_again(self.missing(want).await).await?;
        progress(size(want).saturating_sub(size(&missing)));
        let mut refusals = Refusals::default();
        let mut by_others = in_steps(size(&missing), progress);
        // Every round fetches blobs that nobody else fetches, or waits for those who do. The loop
        // ends when a round fetched nothing.
        while !missing.is_empty() {
            let (flight, mine, theirs) = self.flights.take(missing);
            let left = if mine.is_empty() {
                self.flights.wait(&theirs, &mut by_others).await;
                Vec::new()
            } else {
                let progress = |bytes| {
                    flight.brings(bytes);
                    progress(bytes);
                };
                let (left, why) = self.fetch_mine(mine, from, &progress).await?;
                refusals.add(why);
                left
            };
            drop(flight);
            if let Some(first) = left.first() {
                let (missing, first, asked) = (left.len(), first.id, from.len());
                let kind = if refusals.absent { Kind::Absent } else { Kind::Other };
                let last = refusals.last.map(|l| format!(", the last said: {l}"));
                let last = last.unwrap_or_default();
                let why = format_args!(
                    "{missing} blobs are missing, the first is {first:?}; asked {asked} nodes{last}"
                );
                let mut away = refusals.away;
                away.sort_unstable();
                away.dedup();
                let missing = Some(first);
                return Err(TransferError { away, missing, ..TransferError::new(kind, why) });
            }
            missing = self.missing(&theirs).await;
        }
        Ok(())
    }

    /// Takes blobs from the files that clients gave to this node. Returns those that are still
    /// missing.
    async fn read_again(&self, missing: Want) -> Result<Want, TransferError> {
        let mut left = Vec::new();
        for blob in missing {
            if let Some(again) = self.origins.get(&blob.id) {
                blocking(move || {
                    again();
                    Ok(())
                })
                .await?;
                if self.store.has(blob.id) {
                    tracing::info!(blob = ?blob.id, "a file was read again, because its copy was damaged");
                    continue;
                }
                self.origins.forget(&blob.id);
            }
            left.push(blob);
        }
        Ok(left)
    }

    async fn fetch_mine(
        &self,
        mine: Want,
        from: &[NodeId],
        progress: &(dyn Fn(u64) + Send + Sync),
    ) -> Result<(Want, Refusals), TransferError> {
        if let Some(made_up) = mine.iter().find(|blob| blob.len > filch_blobs::MAX_BLOB) {
            let why = format_args!("no node can have a blob of {} bytes", made_up.len);
            return Err(TransferError::new(Kind::Absent, why));
        }
        let idle: Mutex<Vec<(NodeId, Stream)>> = Mutex::default();
        let heavy = from.len() > 1 && mine.iter().map(|b| b.len.min(HEAVY)).sum::<u64>() >= HEAVY;
        let round_trips = if heavy { self.peers.round_trips().await } else { HashMap::new() };
        let providers = Providers::new(from, &round_trips);
        let tries = chunks(mine).into_iter().enumerate();
        let tries =
            tries.map(|(n, chunk)| self.fetch_chunk(chunk, (&providers, n), &idle, progress));
        let mut results = futures::stream::iter(tries).buffer_unordered(PER_FETCH);
        let (mut left, mut refusals) = (Vec::new(), Refusals::default());
        while let Some(result) = results.next().await {
            let (rest, why) = result?;
            left.extend(rest);
            refusals.add(why);
        }
        Ok((left, refusals))
    }

    /// Fetches one chunk, from one provider after the other. Returns the blobs that no provider
    /// had.
    async fn fetch_chunk(
        &self,
        mut chunk: Want,
        (providers, turn): (&Providers, usize),
        idle: &Mutex<Vec<(NodeId, Stream)>>,
        progress: &(dyn Fn(u64) + Send + Sync),
    ) -> Result<(Want, Refusals), TransferError> {
        let (mut refusals, mut absent) = (Refusals::default(), true);
        let since = chunk.first().and_then(|blob| self.store.before(blob.id));
        let how = How { direct: false, since: since.map_or(Since::Unknown, Since::Blob) };
        let all = providers.in_turn(turn);
        let mut order: VecDeque<_> = all.iter().map(|node| (*node, how)).collect();
        let total = size(&chunk);
        let mut reached = in_steps(total, progress);
        while let Some((provider, how)) = order.pop_front() {
            if chunk.is_empty() {
                break;
            }
            let Ok(_permit) = self.streams.acquire().await else { break };
            let stream = match take_idle(idle, provider) {
                Some(stream) => stream,
                None => match self.peers.open(provider).await {
                    Ok(stream) => Patient::new(stream, SILENCE),
                    Err(e) => {
                        self.stats.fetch_errors.add(1);
                        // Whom a provider names may be nobody.
                        absent &= !all.contains(&provider);
                        refusals.no_answer(provider, e.to_string());
                        continue;
                    }
                },
            };
            let before = total - size(&chunk);
            let others = providers.near().iter().filter(|node| !refusals.away.contains(node));
            let helpers = self.helpers(&chunk, provider, others.copied());
            let arrived = &mut |bytes| reached(before + bytes);
            let tried =
                ask(&self.store, &self.stats, stream, (chunk, how), helpers, arrived).await?;
            let next = self.follow(tried.hint, provider, how);
            let is_asked_again = !next.is_empty();
            next.into_iter().for_each(|next| order.push_front(next));
            if let Some(stream) = tried.stream {
                idle.lock().push((provider, stream));
            }
            chunk = tried.left;
            reached(total - size(&chunk));
            match tried.error {
                Some(AnswerError::Own(e)) => return Err(e),
                Some(AnswerError::Provider(why)) => {
                    self.peers.blame(provider, &self.stats, &why);
                    let is_bad = tried.stuck.is_some_and(|at| self.bad_copies.note(provider, at));
                    absent &= is_bad;
                    refusals.last = Some(format!("{provider:?}: {why}"));
                    refusals.away.extend((!is_bad).then_some(provider));
                }
                None if !chunk.is_empty() => {
                    absent &= tried.absent || is_asked_again;
                    refusals.last = Some(format!("{provider:?}: the node does not have them"))
                }
                None => {}
            }
        }
        if chunk.is_empty() {
            return Ok((chunk, Refusals::default()));
        }
        refusals.absent = absent && refusals.last.is_some();
        Ok((chunk, refusals))
    }

    /// Returns whom to ask after a hint of a provider, the first one last.
    fn follow(&self, hint: Option<Hint>, provider: NodeId, how: How) -> Vec<(NodeId, How)> {
        let direct = How { direct: true, since: Since::Nothing };
        match hint {
            // If that one fails, this one has to send it after all.
            Some(Hint::Elsewhere(node)) if !how.direct => vec![(provider, direct), (node, direct)],
            Some(Hint::Earlier(before)) if matches!(how.since, Since::Unknown) => {
                let here = self.store.has(before);
                let since = if here { Since::Blob(before) } else { Since::Nothing };
                vec![(provider, How { since, ..how })]
            }
            Some(Hint::Whole) if matches!(how.since, Since::Blob(_)) => vec![(provider, direct)],
            _ => Vec::new(),
        }
    }

    /// Returns who may send a part of a chunk beside the first provider, if it is one large blob.
    fn helpers(
        &self,
        chunk: &[BlobRef],
        first: NodeId,
        others: impl Iterator<Item = NodeId>,
    ) -> Option<Helpers> {
        let &[blob] = chunk else { return None };
        let nodes: Vec<NodeId> = others.filter(|node| *node != first).collect();
        let (peers, stats, done) =
            (self.peers.clone(), self.stats.clone(), CancellationToken::new());
        (blob.len >= CHUNK_BYTES && !nodes.is_empty()).then_some(Helpers {
            blob,
            first,
            nodes,
            peers,
            stats,
            done,
        })
    }
}

/// Returns the bytes that blobs have together.
pub fn size(blobs: &[BlobRef]) -> u64 {
    blobs.iter().fold(0, |sum, blob| sum.saturating_add(blob.len))
}

/// Returns a function that takes how many of `total` bytes are here, and tells `progress` by how many that is more than ever.
fn in_steps(total: u64, progress: &(dyn Fn(u64) + Send + Sync)) -> impl FnMut(u64) + Send {
    let mut told = 0;
    move |bytes| {
        let step = bytes.min(total).saturating_sub(told);
        told += step;
        progress(step);
    }
}

fn take_idle(idle: &Mutex<Vec<(NodeId, Stream)>>, provider: NodeId) -> Option<Stream> {
    let mut idle = idle.lock();
    let at = idle.iter().position(|(n, _)| *n == provider)?;
    Some(idle.swap_remove(at).1)
}

fn chunks(want: Want) -> Vec<Want> {
    let mut out: Vec<Want> = Vec::new();
    let mut bytes = 0u64;
    for blob in want {
        match out.last_mut() {
            Some(chunk)
                if chunk.len() < CHUNK_BLOBS && bytes.saturating_add(blob.len) <= CHUNK_BYTES =>
            {
                chunk.push(blob);
                bytes = bytes.saturating_add(blob.len);
            }
            _ => {
                out.push(vec![blob]);
                bytes = blob.len;
            }
        }
    }
    out
}
