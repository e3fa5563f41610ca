//! The store: opening, look-ups, and the state that threads share.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use filch_disk::{Lock, Reserve, Space, remove, space};
use filch_types::BlobId;

use crate::OpenError;
use crate::copied::Copied;
use crate::error::ReadError;
use crate::index::Index;
use crate::layout::Layout;
use crate::rebuild::{self, Rebuilt};
use crate::recover::MAX_READ;
use crate::room::{OnFull, Refusal};
use crate::state::{Change, Entry, Place, State};

/// An interface to fsync, so that tests can observe it and make it fail.
pub trait Fsync: Send + Sync + std::fmt::Debug {
    /// Syncs the content of `file`, which has the path `path`.
    fn file(&self, path: &Path, file: &File) -> io::Result<()>;
    /// Syncs the entries of a directory.
    fn dir(&self, path: &Path) -> io::Result<()>;
}

/// The fsync of the system.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemFsync;

impl Fsync for SystemFsync {
    fn file(&self, _: &Path, file: &File) -> io::Result<()> {
        filch_disk::sync(file)
    }
    fn dir(&self, path: &Path) -> io::Result<()> {
        filch_disk::sync_dir(path)
    }
}

/// Options of a store.
#[derive(Clone, Debug)]
pub struct Options {
    /// Most bytes that the blobs may take; as many as the disk has if absent.
    pub quota: Option<u64>,
    /// Bytes that the store leaves free on its disk, so that the ledger has room when blobs have
    /// filled the rest. Default: 64 MiB, or a fiftieth of the disk if that is less.
    pub reserve: Option<u64>,
    /// Time after which blobs that were put with [`Take::Later`] become durable. Default: 30 seconds.
    /// By then, Linux has written most of them by itself.
    pub later: Duration,
    /// Method that syncs files to the disk. The index has its own.
    pub fsync: Arc<dyn Fsync>,
}

impl Default for Options {
    fn default() -> Self {
        let fsync = Arc::new(SystemFsync);
        Self { quota: None, reserve: None, later: Duration::from_secs(30), fsync }
    }
}

/// Number of attempts to lock the state before a thread sleeps; some tens of microseconds.
const SPINS: u32 = 200;

/// Treatment of the source file by `put_file`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Take {
    /// Leave the file. The store shares its blocks if the file system can, else it copies them.
    Copy,
    /// As `Copy`, but a large file is not copied if the system can keep others from writing to it: the blob is
    /// read from there. It survives the end of this process only if the file stays as it is, and `sync` does
    /// not change that; [`BlobStore::own`] does.
    Lend,
    /// Remove the file. The store renames it if possible, otherwise it copies and then removes it.
    /// A process that still has the file open could change the store, so all writers must have
    /// ended.
    Move,
    /// As `Move`, for a blob that serves nobody after a loss of power: `sync` does not wait for it, and
    /// it becomes durable half a minute later. If the process is killed, the blob is still there.
    Later,
}

/// Space that the store uses and has left.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Total size of the blobs.
    pub bytes: u64,
    pub blobs: u64,
    /// Bytes that it may still take, the reserve included.
    pub free: u64,
}

/// A store of blobs in a directory. Clones share the store. All methods may be called from any
/// thread and may block on the disk.
#[derive(Clone)]
pub struct BlobStore {
    pub(crate) inner: Arc<Inner>,
}

impl std::fmt::Debug for BlobStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BlobStore").field("dir", &self.inner.layout.root).finish_non_exhaustive()
    }
}

pub(crate) struct Inner {
    pub(crate) layout: Layout,
    pub(crate) index: Index,
    pub(crate) bytes: Arc<AtomicU64>,
    quota: u64,
    pub(crate) refusal: Mutex<Option<Refusal>>,
    pub(crate) reserve: u64,
    pub(crate) later: Duration,
    pub(crate) fsync: Arc<dyn Fsync>,
    /// Held while the index is written. Locked before `state`.
    pub(crate) commit: Mutex<()>,
    state: Mutex<State>,
    pub(crate) round_done: Condvar,
    /// Set if the file system cannot share blocks.
    pub(crate) no_reflink: AtomicBool,
    pub(crate) copied: Copied,
    rebuilt: Option<Rebuilt>,
    on_damage: std::sync::OnceLock<OnDamage>,
    pub(crate) on_fatal: std::sync::OnceLock<OnFatal>,
    pub(crate) on_full: std::sync::OnceLock<OnFull>,
    _lock: Lock,
}

/// A callback for blobs that were dropped as damaged. Called on the thread that read the blob, so
/// it must not block.
pub type OnDamage = Box<dyn Fn(BlobId) + Send + Sync>;

/// A callback for a failure after which it is unknown what is on disk. It gets the reason.
pub type OnFatal = Box<dyn Fn(&str) + Send + Sync>;

impl BlobStore {
    /// Sets the callback for damaged blobs. Only the first call has an effect.
    pub fn on_damage(&self, told: OnDamage) {
        let _ = self.inner.on_damage.set(told);
    }

    /// Sets the callback for the failure that ends the use of the store, whichever operation finds it.
    /// It should end the process. Only the first call has an effect.
    pub fn on_fatal(&self, told: OnFatal) {
        let _ = self.inner.on_fatal.set(told);
    }

    /// Opens or creates the store in `dir`. After a crash the index is checked first, and blobs
    /// without a row are taken over if they are whole; other files are removed. A damaged index
    /// is rebuilt, which reads all blobs; see `rebuilt`.
    pub fn open(dir: &Path, options: Options) -> Result<Self, OpenError> {
        let io = |source| OpenError::Io { path: dir.to_owned(), source };
        let layout = Layout::create(dir).map_err(io)?;
        let lock = filch_disk::lock(&layout.lock()).map_err(io)?;
        let lock = lock.ok_or_else(|| OpenError::Locked { path: dir.to_owned() })?;
        layout.clean_temp().map_err(io)?;
        let room = Reserve::open(&layout.index().with_extension("reserve")).map_err(io)?;
        let (index, loaded, rebuilt) = rebuild::open(&layout, &Arc::new(room))?;
        let quota = options.quota.unwrap_or(u64::MAX);
        let total = space(dir).map_or(u64::MAX, |space| space.total).min(quota);
        let reserve = options.reserve.unwrap_or((64 << 20).min(total / 50));
        let bytes = Arc::new(AtomicU64::new(loaded.totals.bytes));
        let mut state = State { totals: loaded.totals, bytes: bytes.clone(), ..State::default() };
        state.segments.extend(loaded.segments);
        let inner = Inner {
            layout,
            index,
            bytes,
            quota,
            refusal: Mutex::default(),
            reserve,
            later: options.later,
            fsync: options.fsync,
            commit: Mutex::new(()),
            state: Mutex::new(state),
            round_done: Condvar::new(),
            no_reflink: AtomicBool::new(false),
            copied: Copied::default(),
            rebuilt,
            on_damage: std::sync::OnceLock::new(),
            on_fatal: std::sync::OnceLock::new(),
            on_full: std::sync::OnceLock::new(),
            _lock: lock,
        };
        inner.recover().map_err(io)?;
        let inner = Arc::new(inner);
        inner.recover_lent(MAX_READ).map_err(io)?;
        Ok(Self { inner })
    }

    /// Returns the result of building the index again, if it was damaged or missing when the store
    /// was opened, as it is in a new store. No job holds any blob then: retain again, or the second
    /// sweep takes them all.
    pub fn rebuilt(&self) -> Option<&Rebuilt> {
        self.inner.rebuilt.as_ref()
    }

    /// Returns true if the blob is here. It may still turn out to be damaged when it is read.
    pub fn has(&self, id: BlobId) -> bool {
        self.len(id).is_some()
    }

    /// Returns true if the blob is here. It then stays for a job that is about to come, also if its other jobs are deleted.
    pub fn keep_for_next_job(&self, id: BlobId) -> bool {
        self.inner.refresh(&mut self.inner.state(), id, crate::Take::Later)
    }

    /// Returns the length of a blob in bytes; `None` if it is not here.
    pub fn len(&self, id: BlobId) -> Option<u64> {
        self.inner.locate(id).map(|e| e.len)
    }

    /// Returns the space that the store uses and has left.
    pub fn usage(&self) -> Usage {
        let totals = self.inner.state().totals;
        let free = self.space().map_or(0, |space| space.free);
        Usage { bytes: totals.bytes, blobs: totals.blobs, free }
    }

    /// Returns the room for blobs: that of the disk or the quota, whichever has less left. `None` if the system does not tell.
    pub fn space(&self) -> Option<Space> {
        self.inner.space()
    }
}

impl Inner {
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        // Most hold it for the microseconds of one small write. To sleep and wake takes several times as long.
        for _ in 0..SPINS {
            match self.state.try_lock() {
                Ok(state) => return state,
                Err(_) => (0..8).for_each(|_| std::hint::spin_loop()),
            }
        }
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns how many more bytes of blobs the quota allows.
    pub(crate) fn quota_left(&self) -> u64 {
        self.quota.saturating_sub(self.bytes.load(Relaxed))
    }

    pub(crate) fn space(&self) -> Option<Space> {
        let disk = space(&self.layout.root)?;
        let total = self.hidden_quota().map_or(self.quota, |hidden| hidden.min(self.quota));
        let left = total.saturating_sub(self.bytes.load(Relaxed));
        Some(match disk.free <= left {
            true => disk,
            false => Space { free: left, total },
        })
    }

    /// Returns the place of a blob. An index that cannot be read has no blobs; the next sync says
    /// what is wrong with it.
    pub(crate) fn locate(&self, id: BlobId) -> Option<Entry> {
        let pending = self.state().pending.get(&id).map(|(_, change)| *change);
        pending.map_or_else(|| self.indexed(id), Change::entry)
    }

    /// As `locate` for a caller that has locked the state, so that the result stays valid.
    pub(crate) fn locate_in(&self, state: &State, id: BlobId) -> Option<Entry> {
        state.pending.get(&id).map_or_else(|| self.indexed(id), |(_, change)| change.entry())
    }

    fn indexed(&self, id: BlobId) -> Option<Entry> {
        self.index.get(id).unwrap_or_else(|error| {
            tracing::error!(%error, "the blob index cannot be read");
            None
        })
    }

    /// Drops a damaged blob unless it was replaced meanwhile. Returns the error to report.
    pub(crate) fn damaged(&self, id: BlobId, entry: &Entry) -> ReadError {
        self.damaged_in(self.state(), id, entry)
    }

    /// As `damaged` for a caller that has locked the state.
    pub(crate) fn damaged_in(
        &self,
        mut state: MutexGuard<'_, State>,
        id: BlobId,
        entry: &Entry,
    ) -> ReadError {
        let same = |e: &Entry| (e.place, e.len) == (entry.place, entry.len);
        if self.locate_in(&state, id).as_ref().is_some_and(same) {
            tracing::warn!(blob = %id, len = entry.len, "a blob is damaged and is dropped");
            state.subtract(id, entry);
            self.unlink(&mut state, id, entry);
        }
        drop(state);
        if let Some(told) = self.on_damage.get() {
            told(id);
        }
        ReadError::Damaged(id)
    }

    /// Removes the file of a blob, if it has one.
    pub(crate) fn unlink(&self, state: &mut State, id: BlobId, entry: &Entry) {
        if entry.place != Place::File {
            return;
        }
        self.forget_lent(state, id);
        for path in [self.layout.file(id), self.layout.outboard(id)] {
            if let Err(error) = remove(&path) {
                tracing::warn!(%error, path = %path.display(), "a file of a dropped blob stays until the next start");
            }
        }
    }
}
