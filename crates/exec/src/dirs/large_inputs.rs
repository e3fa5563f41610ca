//! Copies of large input files that a task has not touched. They serve the next task of the slot, so a thousand tasks that read one genome do not
//! copy it a thousand times.

use std::fs::{self, File, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use filch_types::manifest::InFile;
use filch_types::{BlobId, Mode};

use super::trash::remove;
use crate::changed::{content, hides_writes};

/// Minimum length of such a file in bytes, and maximum number of them.
const FROM: u64 = 1 << 20;
const MOST: usize = 64;
/// Bytes that must be free on the disk for copies to be kept.
const FREE: u64 = 1 << 30;

/// What every change of a file changes, if its time of modification is not the present one: inode, length, and both times.
type Stamp = (u64, u64, [i64; 4]);

fn stamp(meta: &Metadata) -> Stamp {
    (meta.ino(), meta.len(), [meta.mtime(), meta.mtime_nsec(), meta.ctime(), meta.ctime_nsec()])
}

struct InputCopy {
    of: (BlobId, Mode),
    path: PathBuf,
    /// `None` until the task is about to start.
    stamp: Option<Stamp>,
}

impl InputCopy {
    /// Moves the file, unless it has changed.
    fn move_to(&self, to: PathBuf) -> Option<Self> {
        let now = |path: &Path| fs::symlink_metadata(path).ok().map(|meta| stamp(&meta));
        now(&self.path).filter(|now| Some(*now) == self.stamp)?;
        fs::rename(&self.path, &to).ok()?;
        Some(Self { of: self.of, stamp: now(&to), path: to })
    }
}

/// The large inputs of one slot.
#[derive(Default)]
pub(crate) struct LargeInputs {
    /// Those in the directory of the attempt.
    used: Vec<InputCopy>,
    /// Those beside it.
    spare: Vec<InputCopy>,
}

impl LargeInputs {
    /// Removes the spare copies, except those of these files.
    pub(crate) fn keep_only<'a>(&mut self, files: impl Iterator<Item = &'a InFile>) {
        if self.spare.is_empty() {
            return;
        }
        let wanted: Vec<_> = files.filter(|f| f.len >= FROM).map(|f| (f.blob, f.mode)).collect();
        self.spare
            .extract_if(.., |copy| !wanted.contains(&copy.of))
            .for_each(|copy| remove(&copy.path));
    }

    /// Puts a spare copy of a file into its place, or else has `make` make one.
    pub(crate) fn put<E>(
        &mut self,
        file: &InFile,
        to: &Path,
        make: impl FnOnce() -> Result<(), E>,
    ) -> Result<(), E> {
        let of = (file.blob, file.mode);
        let spare =
            self.spare.iter().position(|copy| copy.of == of).map(|at| self.spare.swap_remove(at));
        let moved = spare.as_ref().and_then(|copy| copy.move_to(to.to_owned()));
        let is_written = moved.is_some() && hides_writes(to) && content(to) != Some(file.blob);
        if is_written {
            remove(to);
        }
        if moved.is_none() || is_written {
            spare.inspect(|copy| remove(&copy.path));
            make()?;
        }
        // A later input may take the place of an earlier one.
        self.used.retain(|copy| copy.path != to);
        if file.len >= FROM && self.used.len() < MOST {
            self.used.push(InputCopy { of, path: to.to_owned(), stamp: None });
        }
        Ok(())
    }

    /// Forgets the copies in the directory of the attempt, because something else may be in their place.
    pub(crate) fn forget(&mut self) {
        self.used.clear();
    }

    /// Gives the files an earlier time, because a clock may stand still until the task's first change.
    /// No two get the same one: programs would take those of one length to be equal.
    pub(super) fn predate(&mut self) {
        let mut earlier = SystemTime::now() - Duration::from_secs(2);
        self.used.retain(|copy| {
            earlier += Duration::from_micros(1);
            File::open(&copy.path).and_then(|file| file.set_modified(earlier)).is_ok()
        });
    }

    /// Notes how the files are when the task starts.
    pub(super) fn note(&mut self) {
        for copy in &mut self.used {
            copy.stamp = fs::symlink_metadata(&copy.path).ok().map(|meta| stamp(&meta));
        }
    }

    /// Moves those that the task has not touched into the directory of the slot.
    pub(super) fn rescue(&mut self, slot: &Path) {
        let used = std::mem::take(&mut self.used);
        if used.is_empty() {
            return;
        }
        self.keep_only(std::iter::empty());
        if filch_disk::space(slot).is_some_and(|space| space.free >= FREE) {
            let moved = used
                .iter()
                // A task may have moved a directory away, and left a link to it.
                .filter(|copy| copy.path.canonicalize().is_ok_and(|real| real == copy.path))
                .enumerate()
                .filter_map(|(n, copy)| copy.move_to(slot.join(format!("i{n}"))));
            self.spare.extend(moved);
        }
    }
}
