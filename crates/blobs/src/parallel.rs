//! Hashing of large files with several threads.

use std::fs::File;
use std::io::{self, Write};
use std::num::NonZero;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU64, Ordering};

use bao_tree::ChunkNum;
use blake3::Hash;
use filch_disk::write_sparse_at;
use filch_types::BlobId;

use crate::PIECE;
use crate::pieces::{hash_file, leaf_hash, parent_hash};

/// Number of bytes that a thread hashes at a time: a whole subtree, so a power of two. They stay in
/// the cache of a processor between reading and hashing.
const PART: u64 = 256 << 10;
/// Number of parts whose inner nodes are in memory at the same time.
const ROUND: u64 = 4096;
/// Maximum number of threads. More would wait for the disk or the memory.
const THREADS: usize = 4;

/// A subtree that is not the whole tree: its hash and its inner nodes in post-order.
type Subtree = (Hash, Vec<u8>);

/// Bytes of a file that are hashed, and copied at the same time if there is an empty file for that.
#[derive(Clone, Copy)]
pub(crate) struct Span<'a> {
    pub(crate) file: &'a File,
    pub(crate) at: u64,
    pub(crate) len: u64,
    pub(crate) copy: Option<&'a File>,
}

impl Span<'_> {
    fn read(&self, bytes: &mut [u8], from: u64) -> io::Result<()> {
        self.file.read_exact_at(bytes, self.at + from)?;
        self.copy.map_or(Ok(()), |copy| write_sparse_at(copy, bytes, from))
    }
}

/// Hashes bytes of a file and writes the inner nodes in order, as [`hash_file`] does.
pub(crate) fn hash_large(from: Span<'_>, mut outboard: impl Write) -> io::Result<BlobId> {
    let len = from.len;
    from.copy.map_or(Ok(()), |copy| copy.set_len(len))?;
    if len <= PART {
        let mut bytes = vec![0; len as usize];
        from.read(&mut bytes, 0)?;
        return hash_file(&bytes[..], len, outboard);
    }
    let threads = std::thread::available_parallelism().map_or(1, NonZero::get).min(THREADS);
    let parts = len.div_ceil(PART);
    let mut left: Vec<Hash> = Vec::new();
    for begin in (0..parts).step_by(ROUND as usize) {
        let round = begin..parts.min(begin + ROUND);
        for (number, (hash, nodes)) in round.clone().zip(hash_round(from, round, threads)?) {
            outboard.write_all(&nodes)?;
            left.push(hash);
            // Every pair of complete subtrees of the same size becomes one, and the last part
            // completes all that are left.
            let last = number + 1 == parts;
            let mut pairs = (number + 1).trailing_zeros();
            while let (true, [.., a, b]) = (last || pairs > 0, left.as_slice()) {
                outboard.write_all(a.as_bytes())?;
                outboard.write_all(b.as_bytes())?;
                let parent = parent_hash(a, b, last && left.len() == 2);
                left.truncate(left.len() - 2);
                left.push(parent);
                pairs = pairs.saturating_sub(1);
            }
        }
    }
    let root = left.pop().ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok(BlobId(*root.as_bytes()))
}

/// Hashes some parts of a file and returns them in order.
fn hash_round(
    span: Span<'_>,
    parts: std::ops::Range<u64>,
    threads: usize,
) -> io::Result<Vec<Subtree>> {
    let next = AtomicU64::new(parts.start);
    let work = || {
        let mut done = Vec::new();
        let mut bytes = vec![0; PART as usize];
        loop {
            let number = next.fetch_add(1, Ordering::Relaxed);
            if number >= parts.end {
                return Ok(done);
            }
            let from = number * PART;
            bytes.truncate(usize::try_from(span.len - from).unwrap_or(usize::MAX));
            span.read(&mut bytes, from)?;
            let mut nodes = Vec::with_capacity((PART / PIECE) as usize * 64);
            let hash = subtree(&bytes, from, &mut nodes);
            done.push((number, (hash, nodes)));
        }
    };
    let done: Vec<io::Result<Vec<(u64, Subtree)>>> = std::thread::scope(|scope| {
        // If the system gives no threads, this one does all.
        let start = |_| std::thread::Builder::new().spawn_scoped(scope, work).ok();
        let others: Vec<_> = (1..threads).filter_map(start).collect();
        let mut done = vec![work()];
        let panicked = |_| Err(io::Error::other("a thread that hashes a file panicked"));
        done.extend(others.into_iter().map(|thread| thread.join().unwrap_or_else(panicked)));
        done
    });
    let mut all = Vec::new();
    for some in done {
        all.extend(some?);
    }
    all.sort_unstable_by_key(|(number, _)| *number);
    Ok(all.into_iter().map(|(_, part)| part).collect())
}

/// Hashes the bytes that begin at `from`, and adds the inner nodes in post-order.
fn subtree(bytes: &[u8], from: u64, nodes: &mut Vec<u8>) -> Hash {
    let pieces = bytes.len().div_ceil(PIECE as usize);
    if pieces <= 1 {
        return leaf_hash(ChunkNum::full_chunks(from), bytes, false);
    }
    // The left side has as many pieces as possible that are a power of two.
    let (left, right) = bytes.split_at((1 << (pieces - 1).ilog2()) * PIECE as usize);
    let a = subtree(left, from, nodes);
    let b = subtree(right, from + left.len() as u64, nodes);
    nodes.extend_from_slice(a.as_bytes());
    nodes.extend_from_slice(b.as_bytes());
    parent_hash(&a, &b, false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gives_the_same_tree_as_one_thread() {
        let bytes: Vec<u8> = (0..7 * PART + 3 * PIECE).map(|n| ((n * n) >> 7) as u8).collect();
        for len in [
            PART + 1,
            2 * PART,
            3 * PART - 1,
            4 * PART,
            5 * PART + PIECE,
            6 * PART,
            7 * PART + 3 * PIECE - 5,
        ] {
            let file = tempfile::tempfile().unwrap();
            file.write_all_at(&bytes[..len as usize], 3).unwrap();
            let (mut one, mut many) = (Vec::new(), Vec::new());
            let id = hash_file(&bytes[..len as usize], len, &mut one).unwrap();
            let copy = tempfile::tempfile().unwrap();
            let span = Span { file: &file, at: 3, len, copy: Some(&copy) };
            assert_eq!(hash_large(span, &mut many).unwrap(), id, "{len}");
            assert!(one == many, "the inner nodes of {len} bytes");
            let mut copied = vec![0; len as usize];
            copy.read_exact_at(&mut copied, 0).unwrap();
            assert!(copied == bytes[..len as usize], "the copy of {len} bytes");
            let short = hash_large(Span { at: 4, ..span }, &mut many).unwrap_err();
            assert_eq!(short.kind(), io::ErrorKind::UnexpectedEof);
        }
    }
}
