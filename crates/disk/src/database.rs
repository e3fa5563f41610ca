//! A database in one redb file, which can be used again after its disk was full.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, PoisonError, RwLock, RwLockReadGuard};
use std::time::Duration;

use redb::{
    DatabaseError, Durability, ReadTransaction, ReadableDatabase, StorageBackend, StorageError,
    TableDefinition, TableError, TableHandle, WriteTransaction,
};

use crate::file::{Faults, FileStorage, Watched};
use crate::{OpenError, Reserve, is_full};

/// Rows "version" and "commits", the number of commits so far.
const FORMAT: TableDefinition<'static, &'static str, u64> = TableDefinition::new("format");
const VERSION: &str = "version";
const COMMITS: &str = "commits";

/// Time between two attempts to open a file again on a full disk.
const PAUSE: Duration = Duration::from_secs(1);

/// Error when a transaction is committed.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    /// The disk is full. Nothing of the transaction was kept. Later ones may succeed.
    #[error("the disk is full: {0}")]
    Full(String),
    /// Any other failure, such as that of fsync. It is unknown what is on disk, so the process must
    /// end without trying again.
    #[error("the database failed and this process must end: {0}")]
    Fatal(String),
}

/// Returns true if a failure only says that the disk is full.
pub fn only_full(e: &redb::Error) -> bool {
    matches!(e, redb::Error::Io(io) if is_full(io))
}

/// Returns the format version of a database; 0 if it has the table for it but no version.
pub fn version(txn: &ReadTransaction) -> Result<Option<u64>, redb::Error> {
    match txn.open_table(FORMAT) {
        Ok(table) => Ok(Some(table.get(VERSION)?.map_or(0, |v| v.value()))),
        Err(TableError::TableDoesNotExist(_)) => Ok(None),
        Err(e) => Err(e.into()),
    }
}

type OpenDatabase =
    Box<dyn Fn(&Arc<Faults>) -> Result<redb::Database, DatabaseError> + Send + Sync>;

/// A redb database. redb accepts no more writes after one has failed. If the disk was full, the
/// transaction is rolled back and the file is opened again, while readers wait. Any other failure
/// is final, and every later write returns it.
pub struct Database {
    db: RwLock<Option<redb::Database>>,
    open: OpenDatabase,
    faults: Arc<Faults>,
    reserve: Option<Arc<Reserve>>,
    failed: OnceLock<String>,
    /// Path for errors.
    name: PathBuf,
}

impl std::fmt::Debug for Database {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Database").finish_non_exhaustive()
    }
}

impl Database {
    /// Opens or makes the database at `path` with a page cache of `cache` bytes. Uses `reserve`
    /// when the disk is full. Errors mention `name`.
    pub fn open(
        name: &Path,
        path: &Path,
        cache: usize,
        reserve: Option<Arc<Reserve>>,
    ) -> Result<Self, OpenError> {
        let (at, kept) = (path.to_owned(), reserve.clone());
        let open = move || FileStorage::open(&at, kept.clone());
        let mut database = Self::open_on(name, cache, open)?;
        database.reserve = reserve;
        Ok(database)
    }

    /// Opens or makes a database on any storage. After a full disk, `open` is called again and must
    /// return the same bytes.
    pub fn open_on<B: StorageBackend>(
        name: &Path,
        cache: usize,
        open: impl Fn() -> io::Result<B> + Send + Sync + 'static,
    ) -> Result<Self, OpenError> {
        let faults = Arc::new(Faults::default());
        let open: OpenDatabase = Box::new(move |faults| {
            open_redb(cache, Watched { inner: open()?, faults: faults.clone() })
        });
        let db = open(&faults).map_err(|e| OpenError::of(name, e.into()))?;
        let db = RwLock::new(Some(db));
        let name = name.to_owned();
        Ok(Self { db, open, faults, reserve: None, failed: OnceLock::new(), name })
    }

    /// Fails for a database of a version above `known` and for one of another program. Returns true
    /// if the database has content.
    pub fn check_format(&self, known: u32) -> Result<bool, OpenError> {
        let read = self.read(|txn| {
            let first = txn.list_tables()?.next();
            Ok((version(txn)?, first.map(|table| table.name().to_owned())))
        });
        let corrupt = |why| OpenError::Corrupt { path: self.name.clone(), why };
        match read.map_err(|e| OpenError::of(&self.name, e))? {
            (None, None) => Ok(false),
            (None, Some(table)) => {
                Err(corrupt(format!("it is another program's database, with a table `{table}`")))
            }
            (Some(0), _) => Err(corrupt("it has no format version".to_owned())),
            (Some(found), _) if found <= u64::from(known) => Ok(true),
            (Some(found), _) => {
                let found = u32::try_from(found).unwrap_or(u32::MAX);
                Err(OpenError::NewerVersion { path: self.name.clone(), found, known })
            }
        }
    }

    /// Writes the version of the format and makes the tables.
    pub fn make(
        &self,
        version: u32,
        tables: impl Fn(&WriteTransaction) -> Result<(), redb::Error>,
    ) -> Result<(), OpenError> {
        let made = self.write(|txn| {
            txn.open_table(FORMAT)?.insert(VERSION, u64::from(version))?;
            tables(txn)
        });
        made.map_err(|e| {
            let source = match e {
                WriteError::Full(why) => io::Error::new(io::ErrorKind::StorageFull, why),
                WriteError::Fatal(why) => io::Error::other(why),
            };
            OpenError::Io { path: self.name.clone(), source }
        })
    }

    /// Returns the open database. Opens it again if the last attempt failed because of a full disk.
    fn db(&self) -> Result<RwLockReadGuard<'_, Option<redb::Database>>, redb::Error> {
        let db = self.db.read().unwrap_or_else(PoisonError::into_inner);
        if db.is_some() {
            return Ok(db);
        }
        drop(db);
        let mut slot = self.db.write().unwrap_or_else(PoisonError::into_inner);
        if slot.is_none() {
            *slot = Some((self.open)(&self.faults)?);
        }
        drop(slot);
        Ok(self.db.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Runs `read` on one snapshot. During that time the file cannot be opened again.
    pub fn read<T>(
        &self,
        read: impl FnOnce(&ReadTransaction) -> Result<T, redb::Error>,
    ) -> Result<T, redb::Error> {
        let guard = self.db()?;
        let db = guard.as_ref().ok_or(redb::Error::DatabaseClosed)?;
        read(&db.begin_read()?)
    }

    /// Runs `change` in one transaction, which is durable when this returns.
    pub fn write<T>(
        &self,
        change: impl FnOnce(&WriteTransaction) -> Result<T, redb::Error>,
    ) -> Result<T, WriteError> {
        if let Some(why) = self.failed.get() {
            return Err(WriteError::Fatal(why.clone()));
        }
        let number = match self.last_commit() {
            Ok(last) => last.wrapping_add(1),
            Err(e) if only_full(&e) => return Err(WriteError::Full(e.to_string())),
            Err(e) => return Err(self.fatal(e)),
        };
        let mut made = None;
        let written = self.try_write(number, &mut made, change);
        if let Some(reserve) = self.reserve.as_ref().filter(|r| r.left() < r.size()) {
            reserve.refill();
        }
        if let Err(e) = written {
            self.give_up(&e, number)?;
            return made.ok_or_else(|| self.fatal(&e));
        }
        made.ok_or_else(|| self.fatal("a transaction without a result"))
    }

    fn try_write<T>(
        &self,
        number: u64,
        made: &mut Option<T>,
        change: impl FnOnce(&WriteTransaction) -> Result<T, redb::Error>,
    ) -> Result<(), redb::Error> {
        let guard = self.db()?;
        let db = guard.as_ref().ok_or(redb::Error::DatabaseClosed)?;
        let mut txn = db.begin_write()?;
        txn.set_durability(Durability::Immediate)?;
        txn.open_table(FORMAT)?.insert(COMMITS, number)?;
        *made = Some(change(&txn)?);
        Ok(txn.commit()?)
    }

    /// Returns the number of the last durable commit.
    fn last_commit(&self) -> Result<u64, redb::Error> {
        self.read(|txn| match txn.open_table(FORMAT) {
            Ok(table) => Ok(table.get(COMMITS)?.map_or(0, |n| n.value())),
            Err(TableError::TableDoesNotExist(_)) => Ok(0),
            Err(e) => Err(e.into()),
        })
    }

    /// Handles a failure of the transaction `number`. Returns `Full` if the disk was full and
    /// nothing else failed, otherwise `Fatal`, and Ok if the transaction is on disk nevertheless.
    /// Waits until the file is open again, because only then it is known if the transaction is in
    /// it.
    fn give_up(&self, e: &redb::Error, number: u64) -> Result<(), WriteError> {
        if !self.faults.take_only_full() {
            return Err(self.fatal(e));
        }
        *self.db.write().unwrap_or_else(PoisonError::into_inner) = None;
        tracing::warn!(error = %e, "the disk is full: a transaction is taken back");
        loop {
            match self.last_commit() {
                // The transaction was complete before the error, and the file is undamaged and
                // synced.
                Ok(last) if last == number => return Ok(()),
                Ok(_) => return Err(WriteError::Full(e.to_string())),
                Err(again) if only_full(&again) && self.faults.take_only_full() => {
                    std::thread::sleep(PAUSE);
                }
                Err(again) => {
                    return Err(
                        self.fatal(format_args!("{e}; and then, while opening it again: {again}"))
                    );
                }
            }
        }
    }

    /// Marks the database as failed: nothing is written from now on.
    fn fatal(&self, why: impl std::fmt::Display) -> WriteError {
        WriteError::Fatal(self.failed.get_or_init(|| why.to_string()).clone())
    }
}

/// Opens a database. A damaged file may make redb panic, which counts as corruption because only
/// the file is involved.
fn open_redb<B: StorageBackend>(
    cache: usize,
    storage: Watched<B>,
) -> Result<redb::Database, DatabaseError> {
    let open = || {
        let mut builder = redb::Database::builder();
        builder.set_cache_size(cache).set_check_integrity_on_open(true);
        builder.create_with_backend(storage)
    };
    catch_unwind(AssertUnwindSafe(open)).unwrap_or_else(|_| {
        Err(StorageError::Corrupted("its content is damaged".to_owned()).into())
    })
}
