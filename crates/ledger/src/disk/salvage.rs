//! The repair of a damaged ledger: all intact rows are copied to a new file. Each row has its own
//! check, so it does not matter which pages contain it.

use std::io;
use std::ops::Bound;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use filch_disk::{Database, FileStorage, Fresh, Reserve, WriteError};
use redb::{
    BackendError, Builder, ConcurrencyMode, Key, ReadOnlyDatabase, ReadTransaction,
    ReadableDatabase, ReadableTable, StorageBackend, TableDefinition,
};

use super::tables::{self, Tag, is_good, put_note, reading};
use super::{CACHE_BYTES, RedbLedger};
use crate::{FORMAT, LOST_FACTS, OpenError, SALVAGED};

/// Bytes of rows per transaction.
const BATCH: usize = 4 << 20;

/// A read-only file that looks as if a writer had it open. Otherwise redb would refuse a damaged
/// file.
#[derive(Debug)]
struct AsItIs(FileStorage, AtomicU32);

/// Number of locks that redb takes as a reader before it asks whether a writer has the file open.
/// The earlier ones are for other versions of redb.
const READERS_LOCKS: u32 = 2;

impl StorageBackend for AsItIs {
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }
    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.0.read(offset, out)
    }
    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }
    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }
    fn write(&self, _: u64, _: &[u8]) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }
    fn try_lock_range(&self, _: Bound<u64>, _: Bound<u64>) -> Result<bool, BackendError> {
        Ok(true)
    }
    fn try_lock_shared_range(&self, _: Bound<u64>, _: Bound<u64>) -> Result<bool, BackendError> {
        self.1.fetch_add(1, Relaxed);
        Ok(true)
    }
    fn lock_range(&self, _: Bound<u64>, _: Bound<u64>) -> Result<(), BackendError> {
        Ok(())
    }
    fn lock_shared_range(&self, _: Bound<u64>, _: Bound<u64>) -> Result<(), BackendError> {
        Ok(())
    }
    fn unlock_range(&self, _: Bound<u64>, _: Bound<u64>) -> Result<(), BackendError> {
        Ok(())
    }
    fn query_lock_range(&self, _: Bound<u64>, _: Bound<u64>) -> Result<bool, BackendError> {
        Ok(self.1.load(Relaxed) >= READERS_LOCKS)
    }
}

/// Creates a new ledger at `path` from the intact rows of the damaged one, which is kept beside it
/// as `ledger.damaged`. Returns false without any change if no row is intact or the file is not a
/// ledger.
pub(super) fn salvage(path: &Path, reserve: &Arc<Reserve>) -> Result<bool, OpenError> {
    let io = |source| OpenError::Io { path: path.to_owned(), source };
    let file = AsItIs(FileStorage::open(path, None).map_err(io)?, AtomicU32::new(0));
    let Some(Some(old)) = unwound(|| open(file)) else { return Ok(false) };
    let fresh = Fresh::for_place(path).map_err(io)?;
    let new = RedbLedger::open_file(path, fresh.path(), reserve)?;
    let (rows, bad, torn) = take_over(&old, &new).map_err(|e| io(io::Error::other(e)))?;
    if rows == 0 {
        filch_disk::remove(fresh.path()).map_err(io)?;
        return Ok(false);
    }
    drop((old, new));
    // The damaged file is kept for later analysis. If that fails, the repair continues.
    let kept = path.with_extension("damaged");
    let _ = filch_disk::remove(&kept).and_then(|()| std::fs::hard_link(path, &kept));
    fresh.put().map_err(io)?;
    tracing::warn!(
        rows,
        bad,
        torn,
        path = %path.display(),
        "the ledger was damaged: what is whole was taken over, the rest comes from other nodes"
    );
    Ok(true)
}

/// Copies the rows. Returns the number of copied and of damaged rows, and whether there may be
/// more.
fn take_over(old: &ReadOnlyDatabase, new: &RedbLedger) -> Result<(u64, u64, bool), WriteError> {
    let mut copy = Copy { db: &new.shared.db, rows: 0, bad: 0, torn: false };
    copy.all(old)?;
    Ok((copy.rows, copy.bad, copy.torn))
}

/// Runs a function that reads a damaged file with redb. Returns `None` if it panics.
fn unwound<T>(run: impl FnOnce() -> T) -> Option<T> {
    catch_unwind(AssertUnwindSafe(run)).ok()
}

fn open(file: AsItIs) -> Option<ReadOnlyDatabase> {
    let mut builder = Builder::new();
    builder.set_cache_size(CACHE_BYTES).set_concurrency_mode(ConcurrencyMode::SingleWriter);
    let db = builder.open_read_only_with_backend(file).ok()?;
    let version = filch_disk::version(&db.begin_read().ok()?).ok()??;
    (1..=u64::from(FORMAT)).contains(&version).then_some(db)
}

struct Copy<'a> {
    db: &'a Database,
    rows: u64,
    bad: u64,
    /// True if some rows could not even be read.
    torn: bool,
}

type Row = (Vec<u8>, Vec<u8>);

impl Copy<'_> {
    fn all(&mut self, old: &ReadOnlyDatabase) -> Result<(), WriteError> {
        self.table(old, tables::MANIFESTS, Tag::Manifest)?;
        self.table(old, tables::FACTS, Tag::Fact)?;
        self.table(old, tables::OUTBOX, Tag::Outbox)?;
        self.table(old, tables::HELD, Tag::Held)?;
        self.table(old, tables::ROUNDS, Tag::Round)?;
        self.table(old, tables::TOMBSTONES, Tag::Tombstone)?;
        self.table(old, tables::UNTOLD, Tag::Untold)?;
        self.table(old, tables::META, Tag::Meta)?;
        self.db.write(|txn| {
            put_note(txn, SALVAGED, &[1])?;
            put_note(txn, LOST_FACTS, &[])
        })
    }

    /// Reads a table forwards up to an error, then backwards. Only the rows in between are lost.
    fn table<K: Key + 'static>(
        &mut self,
        old: &ReadOnlyDatabase,
        def: TableDefinition<'static, K, &'static [u8]>,
        tag: Tag,
    ) -> Result<(), WriteError> {
        for backwards in [false, true] {
            let mut batch: Vec<Row> = Vec::new();
            let (mut size, mut rows, mut bad) = (0, 0, 0);
            let mut failed = None;
            let whole = unwound(|| {
                let mut pass = |txn: &ReadTransaction| -> Result<(), redb::Error> {
                    let Some(table) = reading(txn, def)? else { return Ok(()) };
                    let mut all = table.iter()?;
                    while let Some(row) = if backwards { all.next_back() } else { all.next() } {
                        let (key, row) = row?;
                        let key = K::as_bytes(&key.value()).as_ref().to_vec();
                        let row = row.value().to_vec();
                        if !is_good(tag, &key, &row) {
                            bad += 1;
                            continue;
                        }
                        rows += 1;
                        size += key.len() + row.len();
                        batch.push((key, row));
                        if size >= BATCH {
                            size = 0;
                            if let Err(e) = self.commit(def, std::mem::take(&mut batch)) {
                                failed = Some(e);
                                return Ok(());
                            }
                        }
                    }
                    Ok(())
                };
                old.begin_read().map_err(redb::Error::from).and_then(|txn| pass(&txn))
            });
            if let Some(e) = failed {
                return Err(e);
            }
            self.commit(def, batch)?;
            (self.rows, self.bad) = (self.rows + rows, self.bad + bad);
            if matches!(whole, Some(Ok(()))) {
                break;
            }
            self.torn = true;
        }
        Ok(())
    }

    fn commit<K: Key + 'static>(
        &self,
        def: TableDefinition<'static, K, &'static [u8]>,
        batch: Vec<Row>,
    ) -> Result<(), WriteError> {
        if batch.is_empty() {
            return Ok(());
        }
        self.db.write(|txn| {
            let mut table = txn.open_table(def)?;
            for (key, row) in &batch {
                table.insert(K::from_bytes(key), row.as_slice())?;
            }
            Ok(())
        })
    }
}
