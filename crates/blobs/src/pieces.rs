//! Blobs piece by piece, each checked with the hash tree before it is used.
//!
//! A transfer is the pre-order walk of bao's hash tree with groups of 16 KiB: inner nodes (two
//! hashes each) and groups of bytes, from the group at the starting offset to the end. The length
//! is not sent, because the receiver knows what it asked for.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;

use bao_tree::iter::{BaoChunk, ResponseIter};
use bao_tree::{BaoTree, BlockSize, ChunkNum, ChunkRanges};
use blake3::Hash;
use blake3::hazmat::{HasherExt, Mode, merge_subtrees_non_root, merge_subtrees_root};
use filch_types::BlobId;

use crate::PIECE;
use crate::error::ReadError;
use crate::layout::{Temp, create_new};
use crate::lent::Lent;
use crate::parallel::{Span, hash_large};
use crate::put::COPY_BUFFER;
use crate::state::{Entry, Place};
use crate::store::Inner;

/// Groups of 16 chunks of 1 KiB.
const GROUP: BlockSize = BlockSize::from_chunk_log(4);

/// Returns the hash tree for a blob of this length.
pub(crate) fn tree(len: u64) -> BaoTree {
    BaoTree::new(len, GROUP)
}

/// Returns the hash of a group of bytes at its place in the tree.
pub(crate) fn leaf_hash(start: ChunkNum, bytes: &[u8], is_root: bool) -> Hash {
    if is_root {
        return blake3::hash(bytes);
    }
    let mut hasher = blake3::Hasher::new();
    hasher.set_input_offset(start.to_bytes());
    hasher.update(bytes);
    Hash::from(hasher.finalize_non_root())
}

/// Splits an inner node into its two hashes.
pub(crate) fn split_pair(pair: &[u8; 64]) -> (Hash, Hash) {
    let (mut left, mut right) = ([0; 32], [0; 32]);
    left.copy_from_slice(&pair[..32]);
    right.copy_from_slice(&pair[32..]);
    (Hash::from(left), Hash::from(right))
}

/// Returns the hash of an inner node from those of its children.
pub(crate) fn parent_hash(left: &Hash, right: &Hash, is_root: bool) -> Hash {
    if is_root {
        merge_subtrees_root(left.as_bytes(), right.as_bytes(), Mode::Hash)
    } else {
        Hash::from(merge_subtrees_non_root(left.as_bytes(), right.as_bytes(), Mode::Hash))
    }
}

/// Hashes exactly `len` bytes and writes the inner nodes in order. Returns `UnexpectedEof` if there
/// are fewer bytes.
pub(crate) fn hash_file(data: impl Read, len: u64, outboard: impl Write) -> io::Result<BlobId> {
    let data = BufReader::with_capacity(COPY_BUFFER, data);
    let root = bao_tree::io::sync::outboard_post_order(data, tree(len), outboard)?;
    Ok(BlobId(*root.as_bytes()))
}

/// Subject of a step of a walk.
#[derive(Clone, Copy)]
pub(crate) enum WalkStep {
    /// An inner node, at this offset in the file of inner nodes.
    Node(u64),
    /// Bytes of the blob from this offset on.
    Bytes(u64),
}

/// A walk over the hash tree of a blob. Each step is checked with the hashes above it.
pub(crate) struct Walk {
    tree: BaoTree,
    steps: ResponseIter,
    stack: Vec<Hash>,
    /// The inner node or the bytes of the last step.
    pub(crate) buf: Vec<u8>,
}

impl Walk {
    /// Starts a walk over some bytes of a blob. They begin where a piece does, and end where a piece or the blob does.
    pub(crate) fn new(id: BlobId, len: u64, bytes: Range<u64>) -> Self {
        let (from, to) = (ChunkNum::full_chunks(bytes.start), ChunkNum::full_chunks(bytes.end));
        let chunks = if bytes.end < len { (from..to).into() } else { ChunkRanges::from(from..) };
        let steps = ResponseIter::new(tree(len), chunks);
        Self { tree: tree(len), steps, stack: vec![Hash::from(id.0)], buf: Vec::new() }
    }

    /// Does one step, for which `read` fills the buffer. Returns whether that is what belongs there.
    pub(crate) fn next<E>(
        &mut self,
        read: impl FnOnce(WalkStep, &mut [u8]) -> Result<(), E>,
    ) -> Result<Option<(WalkStep, bool)>, E> {
        let Some(chunk) = self.steps.next() else { return Ok(None) };
        let want = self.stack.pop();
        let (step, found) = match chunk {
            BaoChunk::Parent { node, is_root, left, right, .. } => {
                let at = self.tree.post_order_offset(node).map(|at| at.value() * 64);
                let step = WalkStep::Node(at.unwrap_or(u64::MAX));
                let mut pair = [0; 64];
                read(step, &mut pair)?;
                let (l, r) = split_pair(&pair);
                self.stack.extend(right.then_some(r));
                self.stack.extend(left.then_some(l));
                self.buf.clear();
                self.buf.extend_from_slice(&pair);
                (step, parent_hash(&l, &r, is_root))
            }
            BaoChunk::Leaf { start_chunk, size, is_root, .. } => {
                let step = WalkStep::Bytes(start_chunk.to_bytes());
                self.buf.resize(size, 0);
                read(step, &mut self.buf)?;
                (step, leaf_hash(start_chunk, &self.buf, is_root))
            }
        };
        Ok(Some((step, want == Some(found))))
    }
}

/// The reason why the walk stopped.
enum Stop {
    /// The bytes do not match.
    Data,
    /// The inner nodes do not match. The bytes may still be correct.
    Outboard,
    Io(io::Error),
}

impl From<io::Error> for Stop {
    fn from(e: io::Error) -> Self {
        Stop::Io(e)
    }
}

/// The source of the bytes.
pub(crate) enum Bytes {
    Memory(Vec<u8>),
    File(File),
    Lent(Lent),
}

impl Bytes {
    /// Returns the file and the place of the first byte in it.
    pub(crate) fn file(&self) -> Option<(&File, u64)> {
        match self {
            Bytes::Memory(_) => None,
            Bytes::File(file) => Some((file, 0)),
            Bytes::Lent(lent) => Some((lent.file(), lent.at)),
        }
    }

    fn read(&self, out: &mut [u8], at: u64) -> io::Result<()> {
        match self {
            Bytes::File(file) => file.read_exact_at(out, at),
            Bytes::Lent(lent) => lent.file().read_exact_at(out, lent.at.saturating_add(at)),
            Bytes::Memory(bytes) => {
                let start = usize::try_from(at).map_err(io::Error::other)?;
                let from = bytes.get(start..).and_then(|b| b.get(..out.len()));
                out.copy_from_slice(from.ok_or(io::ErrorKind::UnexpectedEof)?);
                Ok(())
            }
        }
    }
}

/// A verified walk over one blob.
pub(crate) struct Pieces {
    id: BlobId,
    entry: Entry,
    bytes: Range<u64>,
    data: Bytes,
    outboard: Bytes,
    walk: Walk,
    /// Number of steps so far, to return to this place after the inner nodes were rebuilt.
    done: u64,
    rebuilt: bool,
}

impl Pieces {
    /// Starts a walk over whole pieces. `bytes` may reach beyond the blob.
    pub(crate) fn open(
        store: &Inner,
        id: BlobId,
        entry: Entry,
        bytes: Range<u64>,
    ) -> Result<Self, ReadError> {
        let Range { start: from, end } = bytes;
        let ends = end >= entry.len || (end > from && end.is_multiple_of(PIECE));
        if !from.is_multiple_of(PIECE) || (from >= entry.len && from > 0) || !ends {
            return Err(ReadError::Offset { from, len: entry.len });
        }
        let (data, outboard, rebuilt) = match entry.place {
            Place::Segment { .. } => {
                let bytes = store.read_small(id, &entry)?;
                let mut outboard = Vec::new();
                hash_file(&bytes[..], entry.len, &mut outboard)
                    .map_err(|e| ReadError::io(&store.layout.root, e))?;
                (Bytes::Memory(bytes), Bytes::Memory(outboard), true)
            }
            Place::File => {
                let data = store.open_bytes(id, &entry)?;
                match File::open(store.layout.outboard(id)) {
                    Ok(outboard) => (data, Bytes::File(outboard), false),
                    Err(_) => {
                        let outboard = store.rebuild(id, &entry, &data)?;
                        (data, Bytes::File(outboard), true)
                    }
                }
            }
        };
        let walk = Walk::new(id, entry.len, from..end);
        Ok(Self { id, entry, bytes: from..end, data, outboard, walk, done: 0, rebuilt })
    }

    /// Returns the next step with its content, after a check. `Damaged` means that the blob did not
    /// match its id and was dropped.
    pub(crate) fn next(&mut self, store: &Inner) -> Result<Option<(WalkStep, &[u8])>, ReadError> {
        let step = match self.step() {
            Err(Stop::Outboard) if !self.rebuilt => {
                self.outboard = Bytes::File(store.rebuild(self.id, &self.entry, &self.data)?);
                self.rebuilt = true;
                self.again(store)?
            }
            Err(_) if store.has_moved(self.id, &self.data) => {
                self.data = store.open_bytes(self.id, &self.entry)?;
                self.again(store)?
            }
            step => step,
        };
        match step {
            Ok(step) => Ok(step.map(|step| (step, &*self.walk.buf))),
            Err(e) => Err(self.stopped(store, e)),
        }
    }

    /// Repeats the walk up to the current place, and does the next step.
    fn again(&mut self, store: &Inner) -> Result<Result<Option<WalkStep>, Stop>, ReadError> {
        self.walk = Walk::new(self.id, self.entry.len, self.bytes.clone());
        for _ in 0..std::mem::take(&mut self.done) {
            self.step().map_err(|e| self.stopped(store, e))?;
        }
        Ok(self.step())
    }

    fn stopped(&self, store: &Inner, e: Stop) -> ReadError {
        match e {
            Stop::Io(e) if e.kind() != io::ErrorKind::UnexpectedEof => {
                store.failed_read(self.id, &self.entry, &store.layout.file(self.id), e)
            }
            Stop::Io(_) | Stop::Data | Stop::Outboard => store.damaged(self.id, &self.entry),
        }
    }

    fn step(&mut self) -> Result<Option<WalkStep>, Stop> {
        let (data, outboard) = (&self.data, &self.outboard);
        let step = self.walk.next(|step, buf| match step {
            WalkStep::Node(at) => outboard.read(buf, at).map_err(|_| Stop::Outboard),
            WalkStep::Bytes(at) => Ok(data.read(buf, at)?),
        })?;
        match step {
            Some((WalkStep::Node(_), false)) => return Err(Stop::Outboard),
            Some((WalkStep::Bytes(_), false)) => return Err(Stop::Data),
            _ => self.done += 1,
        }
        Ok(step.map(|(step, _)| step))
    }
}

impl Inner {
    /// Opens the bytes of a large blob where they are.
    pub(crate) fn open_bytes(&self, id: BlobId, entry: &Entry) -> Result<Bytes, ReadError> {
        let lent = self.state().lent.get(&id).cloned();
        lent.map_or_else(
            || self.open_file(id, entry).map(Bytes::File),
            |lent| Ok(Bytes::Lent(lent)),
        )
    }

    /// Returns true if these bytes are in somebody's file, and those of the blob were copied since: that file
    /// may have changed.
    pub(crate) fn has_moved(&self, id: BlobId, bytes: &Bytes) -> bool {
        matches!(bytes, Bytes::Lent(lent) if !self.state().is_in(id, &lent.source))
            && self.locate(id).is_some()
    }

    /// Opens the file of a large blob. One that is in somebody's file is copied.
    pub(crate) fn open_file(&self, id: BlobId, entry: &Entry) -> Result<File, ReadError> {
        let path = self.layout.file(id);
        match self.bring_in(id, entry).and_then(|()| self.layout.open(id)) {
            Ok(file) => Ok(file),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Err(self.damaged(id, entry)),
            Err(e) => Err(ReadError::io(&path, e)),
        }
    }

    /// Rebuilds the inner nodes of a large blob, which checks all its bytes.
    pub(crate) fn rebuild(
        &self,
        id: BlobId,
        entry: &Entry,
        data: &Bytes,
    ) -> Result<File, ReadError> {
        let temp = Temp { path: self.layout.temp() };
        let io = |e| ReadError::io(&temp.path, e);
        let fresh = create_new(&temp.path).map_err(io)?;
        let mut out = BufWriter::with_capacity(COPY_BUFFER, &fresh);
        let (file, at) = data.file().ok_or(ReadError::Missing(id))?;
        let hashed = hash_large(Span { file, at, len: entry.len, copy: None }, &mut out)
            .and_then(|id| out.flush().map(|()| id));
        drop(out);
        match hashed {
            Ok(found) if found == id => {
                std::fs::rename(&temp.path, self.layout.outboard(id)).map_err(io)?;
                Ok(fresh)
            }
            _ if self.has_moved(id, data) => self.rebuild(id, entry, &self.open_bytes(id, entry)?),
            Ok(_) => Err(self.damaged(id, entry)),
            Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => Err(self.damaged(id, entry)),
            Err(e) => Err(self.failed_read(id, entry, &temp.path, e)),
        }
    }
}

/// Reads a shared file from its start, independently of its cursor.
pub(crate) struct AtStart<'a> {
    pub(crate) file: &'a File,
    pub(crate) at: u64,
}

impl Read for AtStart<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let n = self.file.read_at(buf, self.at)?;
        self.at += n as u64;
        Ok(n)
    }
}
