//! Recovery of what a process that ended at any moment has left behind.
//!
//! Rows of the index are written later than the blobs. A process that is killed loses only such rows: its
//! client may have been told that the blobs are here. So blobs without a row are taken over if their
//! bytes match their names. After a loss of power, many do not. After a failed sync none is taken over: the
//! system may still have bytes in memory that no disk has, and say that they are written.

use std::collections::{BTreeMap, HashSet};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use filch_disk::{open_rw, remove};
use filch_types::BlobId;

use crate::parallel::{Span, hash_large};
use crate::segments::{self, HEADER};
use crate::state::{Entry, Place, State, minute};
use crate::store::Inner;

/// Maximum number of bytes of large blobs that are read for this at a start: some seconds.
pub(crate) const MAX_READ: u64 = 8 << 30;

impl Inner {
    /// Takes over whole blobs that the index does not name, and removes all else that it does not
    /// name.
    pub(crate) fn recover(&self) -> io::Result<()> {
        let trusted = self.layout.whole().exists();
        self.recover_segments(trusted)?;
        let mut known = HashSet::new();
        let mut missing = Vec::new();
        let each = self.index.each(|id, entry| {
            if entry.place == Place::File {
                known.insert(id);
                missing.push((id, entry));
            }
        });
        each.map_err(io::Error::other)?;
        let (mut there, mut unnamed) = (HashSet::new(), BTreeMap::<BlobId, Vec<PathBuf>>::new());
        for shard in std::fs::read_dir(self.layout.files())? {
            for file in std::fs::read_dir(shard?.path())? {
                let path = file?.path();
                let name =
                    path.file_name().map(|n| n.to_string_lossy().into_owned()).unwrap_or_default();
                match name.strip_suffix(".obao").unwrap_or(&name).parse::<BlobId>() {
                    Ok(id) if known.contains(&id) => drop(there.insert(name)),
                    Ok(id) => unnamed.entry(id).or_default().push(path),
                    _ => remove(&path)?,
                }
            }
        }
        missing.retain(|(id, _)| !there.contains(&id.to_string()));
        let mut state = self.state();
        for (id, entry) in missing {
            tracing::warn!(blob = %id, "the file of a blob is gone; it has to be fetched again");
            state.subtract(id, &entry);
            state.lost.insert(id);
        }
        drop(state);
        let mut left = if trusted { MAX_READ } else { 0 };
        for (id, paths) in unnamed {
            if !self.take_over(id, &mut left)? {
                paths.iter().try_for_each(|path| remove(path))?;
            }
        }
        if !trusted && let Err(error) = File::create(self.layout.whole()) {
            tracing::debug!(%error, "the next start will not take over blobs without a row");
        }
        Ok(())
    }

    /// Adds a large blob without a row if its bytes match its name. Its hashes may be missing, as the disk may be full: who
    /// needs them makes them again. `left` is how many bytes may still be read.
    fn take_over(&self, id: BlobId, left: &mut u64) -> io::Result<bool> {
        let file = match self.layout.open(id) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(false),
            file => file?,
        };
        let len = file.metadata()?.len();
        if len > *left {
            return Ok(false);
        }
        *left -= len;
        if hash_large(Span { file: &file, at: 0, len, copy: None }, io::sink())? != id {
            return Ok(false);
        }
        let mut state = self.state();
        let stored = minute();
        state.add(id, Entry { len, stored, place: Place::File });
        Ok(true)
    }

    /// Does the same for segments. What follows the last whole blob is cut off.
    fn recover_segments(&self, trusted: bool) -> io::Result<()> {
        let mut state = self.state();
        for file in std::fs::read_dir(self.layout.segments())? {
            let path = file?.path();
            let number = path.file_name().and_then(|n| n.to_str()?.parse::<u32>().ok());
            let Some(number) = number else {
                remove(&path)?;
                continue;
            };
            let stat = state.segments.get(&number).copied();
            let size = stat.map_or(0, |stat| stat.size);
            let file = open_rw(&path)?;
            if file.metadata()?.len() > size {
                let end = match trusted {
                    true => self.take_over_end(&mut state, number, &path, size)?,
                    false => size,
                };
                file.set_len(end)?;
                if end > size {
                    state.dirty.insert(number, Arc::new(file));
                    state.new_segment |= stat.is_none();
                }
            }
            if !state.segments.contains_key(&number) {
                remove(&path)?;
            }
        }
        self.reopen_last_segment(&mut state)
    }

    /// Adds the blobs of a segment beyond its known size. Returns the new size.
    fn take_over_end(
        &self,
        state: &mut State,
        number: u32,
        path: &Path,
        size: u64,
    ) -> io::Result<u64> {
        let bytes = std::fs::read(path)?;
        let (mut end, mut live) = (size, 0);
        for record in segments::records(number, &bytes, size) {
            let whole = bytes.get(record.range.clone()).filter(|b| BlobId::of(b) == record.id);
            let Some(blob) = whole else { continue };
            if self.locate_in(state, record.id).is_some() {
                continue;
            }
            let (len, stored) = (blob.len() as u64, minute());
            let place = Place::Segment { segment: number, offset: record.range.start as u64 };
            state.add(record.id, Entry { len, stored, place });
            live += len + HEADER;
            end = record.range.end as u64;
        }
        if end > size {
            let stat = state.segments.entry(number).or_default();
            stat.dead += (end - size).saturating_sub(live);
            (stat.size, stat.changed) = (end, true);
        }
        Ok(end)
    }
}
