//! The ledger on disk: one redb file, one durable transaction per group.

mod facts;
mod read;
mod salvage;
mod tables;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock};

use filch_disk::{Database, Fresh, Lock, Reserve, Size};
use filch_types::JobId;
use filch_types::fact::FactBody;
use filch_types::record::Record;
use redb::{StorageBackend, WriteTransaction};

use crate::{CommitError, FORMAT, Ledger, LedgerError, LedgerReader, OpenError, ReplayStats};
use facts::{Changes, FactIndex};
use tables::{BadRow, Tag, Writing};

/// Size of redb's page cache, for reads and unwritten pages together. It is small because an idle
/// node must be small; the system's cache holds more.
const CACHE_BYTES: usize = 8 << 20;
/// Maximum number of damaged rows that wait to be removed. The next replay finds the others again.
const MAX_BAD_ROWS: usize = 4096;
/// Bytes that a commit leaves free on the disk beyond its own needs.
const ROOM_MARGIN: u64 = 256 * 1024;

/// A ledger in one redb file, with reserved disk space beside it. With that, jobs can be ended and
/// deleted when the disk is full.
pub struct RedbLedger {
    shared: Arc<Shared>,
    /// The lock that keeps other processes out.
    _lock: Option<Lock>,
}

/// A callback for jobs with a damaged or missing fact. Called on the thread that read the fact, so
/// it must not block.
pub type OnDamage = Box<dyn Fn(JobId) + Send + Sync>;

impl std::fmt::Debug for RedbLedger {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RedbLedger").finish_non_exhaustive()
    }
}

struct Shared {
    db: Database,
    /// The file, to ask for free space before a commit. Absent if the storage is not a file.
    place: Option<(PathBuf, Arc<Reserve>)>,
    /// Index of the facts; `None` until a pass over all of them has built it.
    facts: RwLock<Option<FactIndex>>,
    bad: Mutex<Vec<BadRow>>,
    on_damage: OnceLock<OnDamage>,
}

impl RedbLedger {
    /// Sets the callback for damaged rows, which is called once for each. Only the first call has
    /// an effect.
    pub fn on_damage(&self, told: OnDamage) {
        let _ = self.shared.on_damage.set(told);
    }

    /// Opens or creates the ledger at `path`, in an existing directory, and locks `path` with the
    /// extension `lock`. After a crash the file is first checked and repaired, about as fast as it
    /// can be read. If the file is damaged, all intact rows are copied to a new one, which gets the
    /// note [`crate::SALVAGED`].
    pub fn open(path: &Path) -> Result<Self, OpenError> {
        let io = |source| OpenError::Io { path: path.to_owned(), source };
        let lock = filch_disk::lock(&path.with_extension("lock")).map_err(io)?;
        let lock = lock.ok_or_else(|| OpenError::Locked { path: path.to_owned() })?;
        let reserve = Arc::new(Reserve::open(&path.with_extension("reserve")).map_err(io)?);
        if !path.try_exists().map_err(io)? {
            let fresh = Fresh::for_place(path).map_err(io)?;
            drop(Self::open_file(path, fresh.path(), &reserve)?);
            fresh.put().map_err(io)?;
        }
        let mut ledger = match Self::open_file(path, path, &reserve) {
            Err(OpenError::Corrupt { .. }) if salvage::salvage(path, &reserve)? => {
                Self::open_file(path, path, &reserve)?
            }
            opened => opened?,
        };
        if let Some(shared) = Arc::get_mut(&mut ledger.shared) {
            shared.place = Some((path.to_owned(), reserve));
        }
        Ok(Self { _lock: Some(lock), ..ledger })
    }

    /// Opens the ledger in the file `at`. Errors mention `name`.
    fn open_file(name: &Path, at: &Path, reserve: &Arc<Reserve>) -> Result<Self, OpenError> {
        Self::with(Database::open(name, at, CACHE_BYTES, Some(reserve.clone()))?)
    }

    /// Opens or creates a ledger on any storage, without a lock. `open` is called again after a
    /// full disk and must return the same bytes. `name` appears only in errors. Meant for fault
    /// injection.
    pub fn open_on<B: StorageBackend>(
        name: &Path,
        open: impl Fn() -> io::Result<B> + Send + Sync + 'static,
    ) -> Result<Self, OpenError> {
        Self::with(Database::open_on(name, CACHE_BYTES, open)?)
    }

    fn with(db: Database) -> Result<Self, OpenError> {
        if !db.check_format(FORMAT)? {
            db.make(FORMAT, |txn| {
                txn.open_table(tables::META)?;
                drop(Writing::open(txn, &FactIndex::default())?);
                Ok(())
            })?;
        }
        let shared = Shared {
            db,
            place: None,
            facts: RwLock::new(None),
            bad: Mutex::default(),
            on_damage: OnceLock::new(),
        };
        Ok(Self { shared: Arc::new(shared), _lock: None })
    }
}

impl Shared {
    /// Fails if `need` bytes would take the space that more important records need. Calls `use_`
    /// only if there is little space.
    fn room(&self, need: u64, use_: impl FnOnce() -> Use) -> Result<(), CommitError> {
        let Some((path, reserve)) = &self.place else { return Ok(()) };
        let free = match filch_disk::space(path) {
            Some(space) if space.free < need.saturating_add(ROOM_MARGIN) => space.free,
            _ => return Ok(()),
        };
        let enough = match use_() {
            Use::Ends => true,
            // Half of the reserve is for results, so that running tasks can finish.
            Use::Results => free + reserve.left() >= need + reserve.size() / 2,
            Use::New => false,
        };
        if enough {
            return Ok(());
        }
        let (path, free, need) = (path.display(), Size(free), Size(need));
        Err(CommitError::Full(format!("{path} has {free} free, {need} more are needed")))
    }

    /// Runs `change` in one durable transaction, and updates the index after the commit.
    fn write(
        &self,
        change: impl Fn(&WriteTransaction, &FactIndex) -> Result<Changes, redb::Error>,
    ) -> Result<(), CommitError> {
        self.find_facts().map_err(|e| match e {
            LedgerError::Full(why) => CommitError::Full(why),
            LedgerError::Storage(why) => CommitError::Fatal(why),
        })?;
        let changes = {
            let index = self.facts.read().unwrap_or_else(PoisonError::into_inner);
            let index = index.as_ref().ok_or_else(|| CommitError::Fatal("no index".to_owned()))?;
            self.db.write(|txn| {
                self.drop_bad_rows(txn, index)?;
                change(txn, index)
            })?
        };
        if let Some(index) = &mut *self.facts.write().unwrap_or_else(PoisonError::into_inner) {
            index.apply(changes);
        }
        Ok(())
    }

    fn note_bad(&self, tag: Tag, key: &[u8]) {
        let row = BadRow { tag, key: key.to_vec() };
        let mut bad = self.bad.lock().unwrap_or_else(PoisonError::into_inner);
        if bad.len() >= MAX_BAD_ROWS || bad.contains(&row) {
            return;
        }
        bad.push(row);
        drop(bad);
        if let (Tag::Fact, Some(job)) = (tag, key.first_chunk::<32>()) {
            self.tell(JobId(*job));
        }
    }

    fn is_noted(&self, key: &[u8]) -> bool {
        let bad = self.bad.lock().unwrap_or_else(PoisonError::into_inner);
        bad.iter().any(|row| row.tag == Tag::Fact && row.key == key)
    }

    fn tell(&self, job: JobId) {
        if let Some(told) = self.on_damage.get() {
            told(job);
        }
    }

    /// Removes damaged rows before anything else is written, since the group may contain an intact
    /// copy of one.
    fn drop_bad_rows(&self, txn: &WriteTransaction, index: &FactIndex) -> Result<(), redb::Error> {
        let bad = std::mem::take(&mut *self.bad.lock().unwrap_or_else(PoisonError::into_inner));
        if bad.is_empty() {
            return Ok(());
        }
        if bad.iter().any(|row| row.tag == Tag::Fact) {
            tables::put_note(txn, crate::LOST_FACTS, &[])?;
        }
        let mut tables = Writing::open(txn, index)?;
        bad.iter().try_for_each(|row| tables.drop_row(row))
    }
}

/// Purpose of a group of records, which decides about the room that it may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Use {
    /// Records that end or remove jobs. They may use all space.
    Ends,
    /// Results, notes, and records that the nodes of a job exchange.
    Results,
    New,
}

impl Use {
    fn of(records: &[Record]) -> Self {
        let removes = |r: &Record| {
            matches!(r, Record::Forget(..) | Record::Untold(..) | Record::Expire(_))
                || matches!(r, Record::OutboxDone(..) | Record::Drop(_) | Record::Lost(..))
        };
        let cancels = |r: &Record| match r {
            Record::Fact(_, _, fact) => {
                fact.decode().is_ok_and(|fact| matches!(fact.body, FactBody::Cancel))
            }
            _ => false,
        };
        if records.iter().all(removes) || records.iter().any(cancels) {
            return Use::Ends;
        }
        let new = records.iter().any(|r| matches!(r, Record::Manifest(..) | Record::Held(_)));
        if new { Use::New } else { Use::Results }
    }
}

/// Returns the estimated space for a group of records: its rows, and the pages that copy-on-write
/// changes.
fn estimate(records: &[Record]) -> u64 {
    let bytes = |r: &Record| match r {
        Record::Manifest(_, m) => m.bytes.len() as u64 * 2 + 1024,
        Record::Fact(_, _, f) => f.bytes.len() as u64 * 2 + 1024,
        _ => 1024,
    };
    records.iter().map(bytes).sum::<u64>() + (64 << 10)
}

impl Ledger for RedbLedger {
    fn replay(&mut self, sink: &mut dyn FnMut(Record)) -> Result<ReplayStats, LedgerError> {
        self.shared.replay(sink)
    }

    fn commit(&mut self, records: &[Record]) -> Result<(), CommitError> {
        if records.is_empty() {
            return Ok(());
        }
        self.shared.room(estimate(records), || Use::of(records))?;
        self.shared.write(|txn, index| {
            let mut tables = Writing::open(txn, index)?;
            records.iter().try_for_each(|r| tables.apply(r))?;
            Ok(tables.changes)
        })
    }

    fn put_meta(&mut self, key: &str, value: Option<&[u8]>) -> Result<(), CommitError> {
        if let Some(value) = value {
            self.shared.room(8192 + 2 * value.len() as u64, || Use::Results)?;
        }
        self.shared.write(|txn, _| {
            match value {
                Some(value) => tables::put_note(txn, key, value)?,
                None => drop(txn.open_table(tables::META)?.remove(key)?),
            }
            Ok(Changes::default())
        })
    }

    fn reader(&self) -> Arc<dyn LedgerReader> {
        self.shared.clone()
    }
}
