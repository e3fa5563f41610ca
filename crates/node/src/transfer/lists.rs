//! Item lists that are in use. Each is read once, and the executor and the transfers use the same
//! copy.

use std::fmt::Display;
use std::sync::Arc;

use filch_blobs::{BlobStore, ReadError};
use filch_types::items::Reader;
use filch_types::manifest::Generator;
use filch_types::{BlobId, BlobRef};
use parking_lot::Mutex;

use super::{Kind, TransferError};

pub type List = Arc<Reader<Vec<u8>>>;

/// Maximum size of all lists in memory. The list that was used last stays, whatever its size.
const KEEP: usize = 64 * 1024 * 1024;
/// Maximum size of a list: 10 million items of 100 bytes.
const LONGEST: u64 = 1024 * 1024 * 1024;

/// Returns the error of an item list that cannot be used.
pub fn unusable(list: BlobId, kind: Kind, why: impl Display) -> TransferError {
    TransferError::new(kind, format_args!("item list {list:?}: {why}"))
}

/// Refuses a list that is too long to be read.
pub fn check_length(list: BlobRef) -> Result<(), TransferError> {
    if list.len > LONGEST {
        let why = format_args!("{} bytes, at most {LONGEST} are allowed", list.len);
        return Err(unusable(list.id, Kind::Other, why));
    }
    Ok(())
}

/// Item lists that were used last.
pub struct Lists {
    store: BlobStore,
    kept: Mutex<Vec<(BlobId, usize, List)>>,
}

impl Lists {
    pub fn new(store: BlobStore) -> Self {
        Self { store, kept: Mutex::default() }
    }

    pub fn cached(&self, id: BlobId) -> Option<List> {
        let mut kept = self.kept.lock();
        let at = kept.iter().position(|(k, ..)| *k == id)?;
        let entry = kept.remove(at);
        let list = entry.2.clone();
        kept.push(entry);
        Some(list)
    }

    /// Returns the values of the task with this number in its step; `None` if they are not on this
    /// node. Blocks.
    pub fn values(&self, tasks: &Generator, number: u32) -> Option<Vec<String>> {
        let list = tasks.list().map(|list| self.get(list.id, list.len)).transpose().ok()?;
        Some(tasks.item(list.as_deref(), number).ok()?.values)
    }

    /// Returns the list; reads it if necessary. Blocks.
    pub fn get(&self, id: BlobId, len: u64) -> Result<List, TransferError> {
        if let Some(list) = self.cached(id) {
            return Ok(list);
        }
        check_length(BlobRef { id, len })?;
        let bytes = self.store.read(id, len).map_err(|e| {
            let lost = matches!(e, ReadError::Missing(_) | ReadError::Damaged(_));
            unusable(id, if lost { Kind::Lost } else { Kind::Other }, e)
        })?;
        let size = bytes.len();
        let list = Arc::new(Reader::new(bytes).map_err(|e| unusable(id, Kind::Other, e))?);
        let mut kept = self.kept.lock();
        if !kept.iter().any(|(k, ..)| *k == id) {
            kept.push((id, size, list.clone()));
        }
        let mut total: usize = kept.iter().map(|(_, n, _)| n).sum();
        while total > KEEP && kept.len() > 1 {
            total -= kept.remove(0).1;
        }
        Ok(list)
    }
}
