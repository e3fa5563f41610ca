//! Receiving of blobs from untrusted peers.

use std::collections::hash_map::Entry;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use filch_disk::{open_rw, remove, write_sparse_at};
use filch_types::BlobId;

use crate::error::{PutError, ReceiveError};
use crate::pieces::{Walk, WalkStep};
use crate::put::COPY_BUFFER;
use crate::store::{BlobStore, Inner, Take};
use crate::tail::Tail;
use crate::{MAX_BLOB, SMALL_MAX};

/// Maximum number of unfinished transfers whose progress is remembered. Others are checked again when
/// they continue.
const MAX_LEFTOVERS: usize = 4096;

/// Number of bytes after which the disk begins to write.
const AHEAD: u64 = 8 << 20;

/// A blob that is being received. There is one receiver per blob at a time. When the receiver of a blob
/// larger than `SMALL_MAX` is dropped, the verified bytes are kept and the next receiver continues
/// there, even after a restart.
pub struct Receiver {
    store: BlobStore,
    id: BlobId,
    len: u64,
    /// Number of verified bytes.
    at: u64,
    sink: Sink,
    tail: Option<Arc<Tail>>,
}

enum Sink {
    /// The blob is already in the store.
    Present,
    Memory(Vec<u8>),
    Partial(Partial),
}

struct Partial {
    data: File,
    outboard: File,
    /// Verified bytes that are not written yet. They end at `Receiver::at`.
    buffer: Vec<u8>,
    /// Verified inner nodes that are not written yet, with their places.
    nodes: Vec<(u64, [u8; 64])>,
}

impl Partial {
    /// Writes the inner nodes. Those of one buffer are mostly neighbours, so that they need few writes.
    fn write_nodes(&mut self) -> io::Result<()> {
        let mut nodes = std::mem::take(&mut self.nodes);
        nodes.sort_unstable_by_key(|(at, _)| *at);
        for row in nodes.chunk_by(|a, b| a.0 + 64 == b.0) {
            let bytes: Vec<u8> = row.iter().flat_map(|(_, node)| *node).collect();
            self.outboard.write_all_at(&bytes, row.first().map_or(0, |(at, _)| *at))?;
        }
        Ok(())
    }
}

impl std::fmt::Debug for Receiver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Receiver({} at {} of {})", self.id.short(), self.at, self.len)
    }
}

impl BlobStore {
    /// Starts or continues to receive a blob of `len` bytes. A wrong length is detected like wrong
    /// data, at the first piece that it affects. Returns `Busy` if another receiver of this blob
    /// exists, and `Full` if the rest does not fit on the disk.
    pub fn receive(&self, id: BlobId, len: u64) -> Result<Receiver, PutError> {
        if len > MAX_BLOB {
            return Err(PutError::TooLarge { len, max: MAX_BLOB });
        }
        self.with_room(|| self.try_receive(id, len))
    }

    fn try_receive(&self, id: BlobId, len: u64) -> Result<Receiver, PutError> {
        match self.inner.state().receiving.entry(id) {
            Entry::Occupied(_) => return Err(PutError::Busy(id)),
            Entry::Vacant(place) => place.insert((len, 0)),
        };
        // From here on, dropping the receiver allows another one.
        let mut receiver = Receiver {
            store: self.clone(),
            id,
            len,
            at: 0,
            sink: Sink::Memory(Vec::new()),
            tail: None,
        };
        if self.len(id) == Some(len) {
            (receiver.at, receiver.sink) = (len, Sink::Present);
            return Ok(receiver);
        }
        if len > SMALL_MAX {
            let (partial, at) = self.inner.open_partial(id, len)?;
            (receiver.at, receiver.sink) = (at, Sink::Partial(partial));
            receiver.tell();
        }
        self.inner.check_room(len - receiver.at)?;
        Ok(receiver)
    }
}

impl Inner {
    fn open_partial(&self, id: BlobId, len: u64) -> Result<(Partial, u64), PutError> {
        let path = self.layout.partial(id);
        let io = |e| self.put_error(&path, len, e);
        let data = filch_disk::with_its_dir(&path, open_rw).map_err(io)?;
        let outboard = open_rw(&self.layout.partial_outboard(id)).map_err(io)?;
        let claim = self.layout.partial_len(id);
        let same = std::fs::read(&claim).is_ok_and(|claimed| claimed == len.to_le_bytes());
        if !same {
            data.set_len(0).and_then(|()| outboard.set_len(0)).map_err(io)?;
            std::fs::write(&claim, len.to_le_bytes()).map_err(io)?;
            self.state().leftovers.remove(&id);
        }
        let remembered = self.state().leftovers.remove(&id).filter(|(l, _)| *l == len);
        let at = match remembered {
            Some((_, at)) => at,
            None => verified_prefix(id, len, &data, &outboard),
        };
        // Zeros are not written, so there must be nothing else where they come.
        data.set_len(at).and_then(|()| data.set_len(len)).map_err(io)?;
        Ok((Partial { data, outboard, buffer: Vec::new(), nodes: Vec::new() }, at))
    }
}

/// Returns the number of bytes from the start that the stored inner nodes prove.
fn verified_prefix(id: BlobId, len: u64, data: &File, outboard: &File) -> u64 {
    let mut walk = Walk::new(id, len, 0..len);
    let mut good = 0;
    loop {
        let step = walk.next(|step, buf| match step {
            WalkStep::Node(at) => outboard.read_exact_at(buf, at),
            WalkStep::Bytes(at) => data.read_exact_at(buf, at),
        });
        match step {
            Ok(Some((WalkStep::Node(_), true))) => {}
            Ok(Some((WalkStep::Bytes(_), true))) => good += walk.buf.len() as u64,
            _ => return good,
        }
    }
}

impl Receiver {
    /// Returns the number of verified bytes, at which the next sender must start.
    pub fn offset(&self) -> u64 {
        self.at
    }

    /// Lets further providers send the end of the blob. What they have sent is kept only if the blob is finished. Returns `None` for a blob
    /// without a file of its own.
    pub fn tail(&mut self) -> Option<Arc<Tail>> {
        let Sink::Partial(partial) = &self.sink else { return None };
        let (data, outboard) = (partial.data.try_clone().ok()?, partial.outboard.try_clone().ok()?);
        let tail = Tail::new(self.store.clone(), self.id, self.len, data, outboard);
        Some(self.tail.insert(Arc::new(tail)).clone())
    }

    fn is_whole(&self) -> bool {
        self.at >= self.tail.as_ref().map_or(self.len, |tail| tail.start())
    }

    /// Reads the output of `BlobStore::encode(id, self.offset())`, and no byte more. Stops at the
    /// [`tail`](Self::tail), and at the first wrong piece. All correct pieces are kept, even after an error.
    pub fn feed(&mut self, from: &mut dyn Read) -> Result<(), ReceiveError> {
        let fed = self.pieces(from);
        // Verified bytes are kept whatever came after them.
        fed.and(self.write_out())
    }

    fn pieces(&mut self, from: &mut dyn Read) -> Result<(), ReceiveError> {
        let mut walk = Walk::new(self.id, self.len, self.at..self.len);
        while !self.is_whole()
            && let Some((step, good)) =
                walk.next(|_, buf| from.read_exact(buf)).map_err(|e| self.broken(e))?
        {
            match (step, &mut self.sink) {
                _ if !good => return Err(self.bad_piece()),
                (WalkStep::Bytes(_), _) => self.keep(&walk.buf)?,
                (WalkStep::Node(at), Sink::Partial(partial)) => {
                    partial.nodes.extend(walk.buf.first_chunk().map(|node| (at, *node)));
                }
                (WalkStep::Node(_), _) => {}
            }
        }
        Ok(())
    }

    fn keep(&mut self, piece: &[u8]) -> Result<(), ReceiveError> {
        self.at += piece.len() as u64;
        match &mut self.sink {
            Sink::Present => {}
            Sink::Memory(bytes) => bytes.extend_from_slice(piece),
            Sink::Partial(partial) => {
                partial.buffer.extend_from_slice(piece);
                if partial.buffer.len() >= COPY_BUFFER {
                    return self.write_out();
                }
            }
        }
        Ok(())
    }

    /// Writes the buffer. After a failure the receiver continues from what is in the file.
    fn write_out(&mut self) -> Result<(), ReceiveError> {
        let Sink::Partial(partial) = &mut self.sink else { return Ok(()) };
        let buffer = std::mem::take(&mut partial.buffer);
        if buffer.is_empty() {
            return Ok(());
        }
        let need = buffer.len() as u64;
        let start = self.at.saturating_sub(need);
        let written = self.store.inner.check_room(need).and_then(|()| {
            let written =
                partial.write_nodes().and_then(|()| write_sparse_at(&partial.data, &buffer, start));
            written.map_err(|e| {
                self.store.inner.put_error(&self.store.inner.layout.partial(self.id), need, e)
            })
        });
        match written {
            Ok(()) => {
                // The disk works while more arrives, so that a sync finds little to do.
                if start / AHEAD != self.at / AHEAD {
                    let from = (start / AHEAD * AHEAD).saturating_sub(AHEAD);
                    filch_disk::begin_to_write(&partial.data, from, self.at - from);
                }
                partial.buffer = buffer;
                partial.buffer.clear();
                self.tell();
                Ok(())
            }
            Err(e) => {
                self.at = start;
                Err(e.into())
            }
        }
    }

    /// Tells those who serve the blob on how much of it is in its file.
    fn tell(&self) {
        if let Some(known) = self.store.inner.state().receiving.get_mut(&self.id) {
            *known = (self.len, self.at);
        }
    }

    /// Adds the complete blob to the store. Durable after `sync`, as after a put.
    pub fn finish(mut self) -> Result<(), ReceiveError> {
        if !self.is_whole() {
            return Err(ReceiveError::Incomplete { id: self.id, offset: self.at, len: self.len });
        }
        // An empty blob has no piece that proves its id.
        if self.len == 0 && self.id != BlobId::of(&[]) {
            return Err(self.bad_piece());
        }
        let inner = &self.store.inner;
        match &self.sink {
            Sink::Present => return Ok(()),
            Sink::Memory(bytes) => inner.put_small(self.id, bytes)?,
            Sink::Partial(_) => {
                let layout = &inner.layout;
                inner.adopt(
                    self.id,
                    self.len,
                    &layout.partial(self.id),
                    &layout.partial_outboard(self.id),
                    Take::Move,
                )?;
                let claim = layout.partial_len(self.id);
                remove(&claim).map_err(|e| PutError::io(&claim, e))?;
            }
        }
        self.sink = Sink::Present;
        Ok(())
    }

    fn bad_piece(&self) -> ReceiveError {
        ReceiveError::BadPiece { id: self.id, offset: self.at }
    }

    fn broken(&self, source: io::Error) -> ReceiveError {
        ReceiveError::Broken { id: self.id, offset: self.at, len: self.len, source }
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        let mut state = self.store.inner.state();
        if matches!(self.sink, Sink::Partial(_)) && state.leftovers.len() < MAX_LEFTOVERS {
            state.leftovers.insert(self.id, (self.len, self.at));
        }
        state.receiving.remove(&self.id);
        state.relayed.remove(&self.id);
    }
}
