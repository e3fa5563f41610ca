//! Storing of bytes and files.

use std::fs::File;
use std::io::{self, BufWriter, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use filch_disk::{Stoppable, remove};
use filch_types::{BlobId, BlobRef};

use crate::copied::Version;
use crate::error::{PutError, SyncError};
use crate::flush::MAX_PENDING;
use crate::layout::{Temp, create_new, make_dir};
use crate::lent::LEAST;
use crate::parallel::{Span, hash_large};
use crate::segments::STRETCH;
use crate::state::{Entry, Place, State, minute};
use crate::store::{BlobStore, Inner, Take};
use crate::{MAX_BLOB, SMALL_MAX};

/// Number of bytes that are copied at a time.
pub(crate) const COPY_BUFFER: usize = 256 * 1024;

impl BlobStore {
    /// Stores bytes. The blob is visible at once and durable after `sync`.
    pub fn put_bytes(&self, bytes: &[u8]) -> Result<BlobRef, PutError> {
        self.with_room(|| self.try_put_bytes(bytes))
    }

    /// Hashes and stores a regular file. The blob is visible at once and durable after `sync`.
    pub fn put_file(&self, path: &Path, take: Take) -> Result<BlobRef, PutError> {
        self.put_file_unless(path, take, &|| false)
    }

    /// Does the same, but fails as soon as `is_stopped` returns true. That is asked while a long file is read.
    pub fn put_file_unless(
        &self,
        path: &Path,
        take: Take,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<BlobRef, PutError> {
        self.with_room(|| self.try_put_file(path, take, is_stopped))
    }

    fn try_put_bytes(&self, bytes: &[u8]) -> Result<BlobRef, PutError> {
        let len = bytes.len() as u64;
        if len <= SMALL_MAX {
            let id = BlobId::of(bytes);
            self.inner.state().offer(id);
            self.inner.put_small(id, bytes)?;
            return Ok(BlobRef { id, len });
        }
        self.inner.check_room(len)?;
        let temp = Temp { path: self.inner.layout.temp() };
        let written = create_new(&temp.path).and_then(|mut f| f.write_all(bytes));
        written.map_err(|e| self.inner.put_error(&temp.path, len, e))?;
        let file = File::open(&temp.path).map_err(|e| PutError::io(&temp.path, e))?;
        let span = Span { file: &file, at: 0, len, copy: None };
        let id = self.inner.adopt_unhashed(&temp, span, &temp.path, Take::Move, &|| false)?;
        Ok(BlobRef { id, len })
    }

    fn try_put_file(
        &self,
        path: &Path,
        take: Take,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<BlobRef, PutError> {
        let mut file = File::open(path).map_err(|e| PutError::io(path, e))?;
        let meta = file.metadata().map_err(|e| PutError::io(path, e))?;
        if !meta.is_file() {
            return Err(PutError::NotAFile { path: path.to_owned() });
        }
        let len = meta.len();
        // A file with holes can be longer than its disk. To read it would take hours.
        let has_holes = take == Take::Move && meta.blocks() * 512 < len;
        let disk = filch_disk::space(&self.inner.layout.root).filter(|_| has_holes);
        let max = disk.map_or(MAX_BLOB, |disk| disk.total.clamp(SMALL_MAX, MAX_BLOB));
        if len > max {
            return Err(PutError::TooLarge { len, max });
        }
        let stays = matches!(take, Take::Copy | Take::Lend);
        let version = Version::of(&meta).filter(|_| stays);
        if let Some(id) = version.and_then(|v| self.inner.copied.blob(&v))
            && self.inner.refresh(&mut self.inner.state(), id, take)
        {
            return Ok(BlobRef { id, len });
        }
        let version = version.filter(|v| v.settles(&file));
        // A file that need not be synced costs less than a copy.
        let id = if len <= SMALL_MAX && take != Take::Later {
            let bytes = read_small(&mut file, len).map_err(|e| PutError::io(path, e))?;
            let bytes = bytes.ok_or_else(|| PutError::Changed { path: path.to_owned() })?;
            let id = BlobId::of(&bytes);
            self.inner.state().offer(id);
            self.inner.put_small(id, &bytes)?;
            id
        } else {
            // A file with several names is copied: moving one name would leave the others with
            // access to the store's file.
            let alone = meta.nlink() == 1;
            self.inner.check_quota(len)?;
            let temp = Temp { path: self.inner.layout.temp() };
            if !stays && alone && std::fs::rename(path, &temp.path).is_ok() {
                return self
                    .inner
                    .adopt_moved(&temp, len, path, take, is_stopped)
                    .map(|id| BlobRef { id, len });
            }
            self.inner.copy_in(&file, len, path, &temp, take, is_stopped)?
        };
        let after = file.metadata().ok().and_then(|meta| Version::of(&meta));
        if let Some(version) = version.filter(|v| Some(*v) == after) {
            self.inner.copied.add(version, id);
        }
        if !stays && let Err(error) = remove(path) {
            tracing::debug!(%error, path = %path.display(), "a file that was taken in stays where it was");
        }
        Ok(BlobRef { id, len })
    }
}

/// Reads a small file completely. Returns `None` if its length has changed.
fn read_small(file: &mut File, len: u64) -> io::Result<Option<Vec<u8>>> {
    let mut bytes = Vec::with_capacity(usize::try_from(len).unwrap_or(0) + 1);
    file.take(len + 1).read_to_end(&mut bytes)?;
    Ok((bytes.len() as u64 == len).then_some(bytes))
}

impl Inner {
    /// Syncs if too many changes are waiting. A full disk is not a reason to refuse blobs that were
    /// stored already.
    pub(crate) fn relieve(&self) -> Result<(), PutError> {
        let (waiting, upto) = {
            let state = self.state();
            (state.pending.len() + state.hold_rows, state.seq)
        };
        if waiting >= MAX_PENDING { Ok(self.flush_to(upto)?) } else { Ok(()) }
    }

    /// Stores bytes that are known to hash to `id`.
    pub(crate) fn put_small(&self, id: BlobId, bytes: &[u8]) -> Result<(), PutError> {
        self.relieve()?;
        let len = bytes.len() as u64;
        // Asked before the lock is taken, for which other threads with small files wait.
        let disk = self.check_disk(len);
        let mut state = self.state();
        if let Some(why) = &state.failed {
            return Err(PutError::Sync(SyncError::Fatal(why.clone())));
        }
        if self.refresh(&mut state, id, Take::Move) {
            drop(state);
            self.drop_if_damaged(id);
            state = self.state();
            if self.refresh(&mut state, id, Take::Move) {
                return Ok(());
            }
        }
        disk.and_then(|()| self.check_quota(len))?;
        let place = self.append(&mut state, id, bytes)?;
        let stored = minute();
        state.add(id, Entry { len, stored, place });
        let completed = state.current.as_ref().and_then(|segment| segment.completed_by(len));
        drop(state);
        if let Some((file, from)) = completed {
            filch_disk::begin_to_write(&file, from, STRETCH);
        }
        Ok(())
    }

    /// Returns true if the blob is here; if so, it counts as put now.
    pub(crate) fn refresh(&self, state: &mut State, id: BlobId, take: Take) -> bool {
        let Some(entry) = self.locate_in(state, id) else { return false };
        let stored = minute();
        state.offer(id);
        if entry.stored != stored {
            state.touch(id, Entry { stored, ..entry });
        }
        if !matches!(take, Take::Later | Take::Lend) {
            state.own(id);
        }
        true
    }

    /// Hashes bytes that are in `temp`, or copied to it, and adds that as a blob. `source` is the path for
    /// errors.
    pub(crate) fn adopt_unhashed(
        self: &Arc<Self>,
        temp: &Temp,
        bytes: Span<'_>,
        source: &Path,
        take: Take,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<BlobId, PutError> {
        let outboard = Temp { path: self.layout.temp() };
        let id = self.hash_new(&outboard, bytes, source, is_stopped)?;
        self.state().offer(id);
        self.adopt(id, bytes.len, &temp.path, &outboard.path, take)?;
        Ok(id)
    }

    /// Hashes bytes and writes the inner nodes into a new file.
    pub(crate) fn hash_new(
        &self,
        outboard: &Temp,
        bytes: Span<'_>,
        source: &Path,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<BlobId, PutError> {
        let hashed = create_new(&outboard.path).and_then(|out| {
            let mut out = Stoppable { to: BufWriter::with_capacity(COPY_BUFFER, out), is_stopped };
            let id = hash_large(bytes, &mut out)?;
            out.flush()?;
            Ok(id)
        });
        hashed.map_err(|e| match e.kind() {
            io::ErrorKind::UnexpectedEof => PutError::Changed { path: source.to_owned() },
            _ => self.put_error(source, bytes.len, e),
        })
    }

    /// As `adopt_unhashed` for a file that was just moved into `tmp`. The file is moved back if it
    /// cannot be stored.
    fn adopt_moved(
        self: &Arc<Self>,
        temp: &Temp,
        len: u64,
        path: &Path,
        take: Take,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<BlobId, PutError> {
        let outboard = Temp { path: self.layout.temp() };
        let private = std::os::unix::fs::PermissionsExt::from_mode(0o600);
        let result = std::fs::set_permissions(&temp.path, private)
            .and_then(|()| File::open(&temp.path))
            .map_err(|e| PutError::io(path, e))
            .and_then(|file| {
                let bytes = Span { file: &file, at: 0, len, copy: None };
                let id = self.hash_new(&outboard, bytes, path, is_stopped)?;
                if file.metadata().map_err(|e| PutError::io(path, e))?.len() != len {
                    return Err(PutError::Changed { path: path.to_owned() });
                }
                self.state().offer(id);
                self.adopt(id, len, &temp.path, &outboard.path, take).map(|()| id)
            });
        if result.is_err()
            && let Err(error) = std::fs::rename(&temp.path, path)
        {
            tracing::error!(%error, path = %path.display(), "a file could neither be stored nor moved back");
        }
        result
    }

    /// Adds a hashed file in `tmp` or `partial` as a blob, with its inner nodes.
    pub(crate) fn adopt(
        self: &Arc<Self>,
        id: BlobId,
        len: u64,
        data: &Path,
        outboard: &Path,
        take: Take,
    ) -> Result<(), PutError> {
        self.relieve()?;
        self.drop_if_damaged(id);
        let mut state = self.state();
        if let Some(why) = &state.failed {
            return Err(PutError::Sync(SyncError::Fatal(why.clone())));
        }
        if self.refresh(&mut state, id, take) {
            let removed = remove(data).and_then(|()| remove(outboard));
            return removed.map_err(|e| PutError::io(data, e));
        }
        let moved = make_dir(&self.layout.shard(id))
            .and_then(|()| std::fs::rename(outboard, self.layout.outboard(id)))
            .and_then(|()| std::fs::rename(data, self.layout.file(id)));
        moved.map_err(|e| self.put_error(data, len, e))?;
        let stored = minute();
        let entry = Entry { len, stored, place: Place::File };
        state.was_hashed(id, self.layout.file(id).metadata());
        let due = Instant::now() + self.later;
        if take != Take::Later || filch_disk::is_brief() {
            state.add(id, entry);
        } else if state.add_late(id, entry, due) {
            self.sync_later(due);
        }
        Ok(())
    }

    /// Adds a private copy in `tmp` as a blob. It shares blocks if the file system can.
    fn copy_in(
        self: &Arc<Self>,
        from: &File,
        len: u64,
        source: &Path,
        temp: &Temp,
        take: Take,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<BlobId, PutError> {
        let to = create_new(&temp.path).map_err(|e| self.put_error(&temp.path, len, e))?;
        let shared = self.reflink(from, &to);
        if !shared && take == Take::Lend && len >= LEAST {
            let meta = from.metadata().map_err(|e| PutError::io(source, e))?;
            if let Some(id) = self.try_lend(from, &meta, (0, len), take)? {
                return Ok(id);
            }
        }
        if !shared {
            // Holes need no room.
            let blocks = from.metadata().map_or(u64::MAX, |meta| meta.blocks());
            self.check_room(len.min(blocks.saturating_mul(512)))?;
        }
        let (file, copy) = if shared { (&to, None) } else { (from, Some(&to)) };
        self.adopt_unhashed(temp, Span { file, at: 0, len, copy }, source, take, is_stopped)
    }

    /// Shares the blocks of `from` with `to`, if the file system can.
    pub(crate) fn reflink(&self, from: &File, to: &File) -> bool {
        if self.no_reflink.load(Relaxed) {
            return false;
        }
        let done = reflink_copy::reflink_file(from, to);
        if let Err(e) = &done
            && !matches!(
                e.raw_os_error().map(rustix::io::Errno::from_raw_os_error),
                Some(rustix::io::Errno::XDEV)
            )
        {
            self.no_reflink.store(true, Relaxed);
        }
        done.is_ok()
    }
}
