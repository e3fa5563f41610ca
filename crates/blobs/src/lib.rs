//! Bytes named by their BLAKE3 hash, on disk.
//!
//! # On disk
//! ```text
//! lock                 held by the one process that has the store open
//! index.redb           which blobs there are, where, and which jobs hold them; what it does not name does not exist
//! index.damaged        the index before, if it was damaged
//! index.reserve        room for the index on a full disk
//! packs/00000001       blobs of up to 1 MiB, one after another, each behind a header that names it
//! files/ab/abcd…       one larger blob each, or a piece of a stream, and beside it abcd….obao, the inner nodes of its hash tree
//! lent/abcd….0.9       a link to somebody's file: 9 bytes of it, from its start, are a blob that was not copied yet
//! partial/abcd…        larger blobs on their way in, with an .obao of what has been verified
//! tmp/                 files being written; emptied at open
//! ```
//!
//! # Durability
//! `put_*` makes a blob visible in this process, `sync` makes it durable: segment and files are fsynced, then directories, then one
//! redb transaction commits the rows of everything put so far. So a row never names bytes that are not on disk, and after a
//! crash a blob is there whole or not at all: a tail of the segment or a file without a row is cut off or removed at open.
//! Callers that sync at the same time share one round.
//!
//! # Trust
//! Nothing that is read is believed: whole blobs are hashed, streams and transfers are checked piece by piece against the hash
//! tree before a byte is handed on. What does not match is dropped from the store and reported, so that it is fetched again.
//! The tree beside a large blob is only a cache, rebuilt from the blob when it does not match. So is the index in the end: one that
//! is damaged is made again from segments and files, every blob hashed; only who holds what has to be said again.

mod changes;
mod copied;
mod error;
mod flush;
mod index;
mod layout;
mod lent;
mod parallel;
mod pieces;
mod put;
mod read;
mod rebuild;
mod receive;
mod recover;
mod relay;
mod retain;
mod room;
mod scrub;
mod segments;
mod state;
mod store;
mod tail;

pub use crate::changes::Changed;
pub use crate::error::{PutError, ReadError, ReceiveError, SyncError};
pub use crate::read::BlobReader;
pub use crate::rebuild::Rebuilt;
pub use crate::receive::Receiver;
pub use crate::room::OnFull;
pub use crate::scrub::{ScrubCursor, Scrubbed};
pub use crate::store::{BlobStore, Fsync, OnDamage, OnFatal, Options, SystemFsync, Take, Usage};
pub use crate::tail::{Claim, Tail};
pub use filch_disk::OpenError;

/// Length of a verified piece in bytes. Transfers start at multiples of it.
pub const PIECE: u64 = 16 * 1024;
/// Maximum length of a blob that shares a segment with others instead of getting its own file. Up
/// to this length a copy costs less than another fsync, and the blob can be hashed in memory.
pub const SMALL_MAX: u64 = 1 << 20;
/// Maximum length of a blob.
pub const MAX_BLOB: u64 = 1 << 46;
/// The version of the format that this build writes.
pub const FORMAT: u32 = 1;
