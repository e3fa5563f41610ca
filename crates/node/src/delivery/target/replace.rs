//! Decides whether a job may replace what is in the submitter's directory, and notes which job has written a file.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use filch_exec::Declared;
use filch_types::{BlobRef, Content, Mode};
use rustix::fs::{AtFlags, FileType, Stat, readlinkat, statat};
use walkdir::WalkDir;

use super::file::{TargetFile, if_there};
use super::{DeliverError, Target, Written};
use crate::clock::Clock;
use crate::delivery::sent::{Got, SentFiles};
use crate::delivery::stamps::{Stamp, StampKey, Worth};
use crate::delivery::{Destination, changed_ms, is_temporary};

/// Maximum number of entries that tell whose a directory is.
const MAX_LOOKED_AT: usize = 10_000;

/// What the job has said of the path that is written.
#[derive(Default)]
pub(super) enum Expected {
    /// It is an output, which replaces what is older.
    #[default]
    Output,
    /// It is an output, and the task has got what is there if that is write-protected.
    InPlace,
    /// Nothing: what is there stays, unless a job has written it.
    Addition,
    /// It went along from here, by itself or in a directory. With the content that the task got, if that is known.
    Sent(Option<BlobRef>),
    /// It went along as a link or a directory, and something else is there now.
    Replaced,
}

impl Target {
    /// Notes that the files of another task follow, and whether they are [final](Worth::Final).
    pub(in crate::delivery) fn begin_task(&mut self, is_final: bool) {
        self.worth = if is_final { Worth::Final } else { Worth::Draft };
        self.made.get_mut().clear();
    }

    /// Notes which task has left the path that is written next, and what the job has said of it. Fails if that cannot be
    /// known now.
    pub(in crate::delivery) fn expect(
        &mut self,
        task: u32,
        declared: &Declared,
        sent: &SentFiles,
        path: &Path,
    ) -> Result<(), DeliverError> {
        self.task = task;
        self.may_remove = declared.has_removal(Path::new(""));
        self.expected = if self.read_ms == Destination::FORCE {
            Expected::Output
        } else if declared.is_addition(path, self.only_adds) {
            Expected::Addition
        } else if !self.only_adds && declared.was_sent(path) && !declared.is_from_elsewhere(path) {
            self.in_input(declared, sent, path)?
        } else if !self.only_adds && declared.got_protected(path) {
            Expected::InPlace
        } else {
            Expected::Output
        };
        Ok(())
    }

    /// Returns what is expected at the path of an input, or in one.
    fn in_input(
        &mut self,
        declared: &Declared,
        sent: &SentFiles,
        path: &Path,
    ) -> Result<Expected, DeliverError> {
        let there = statat(&self.dir, path, AtFlags::SYMLINK_NOFOLLOW);
        let there = if_there(&filch_types::text::from_path(path), there)?;
        let kind = there.map(|stat| FileType::from_raw_mode(stat.st_mode));
        if matches!(kind, None | Some(FileType::Directory)) {
            // Most jobs only add files, and then no archive is read.
            return Ok(Expected::Sent(declared.content(path)));
        }
        self.has_met_inputs = true;
        let link = || {
            let to = readlinkat(&self.dir, path, Vec::new()).ok()?;
            Some(Got::link(OsStr::from_bytes(to.as_bytes()).as_ref()))
        };
        Ok(match sent.got(&self.store, declared, path) {
            Ok(Got::File(content)) => Expected::Sent(Some(content)),
            Err(_) if self.has_written(&filch_types::text::from_path(path)) => Expected::Sent(None),
            Err(e) => return Err(e.at(path)),
            Ok(_) if declared.is_output(path) => Expected::Sent(None),
            Ok(Got::Other) if kind != Some(FileType::RegularFile) => Expected::Sent(None),
            Ok(got @ Got::Link(_)) if link() == Some(got) => Expected::Sent(None),
            Ok(Got::Other | Got::Link(_)) => Expected::Replaced,
            Ok(Got::Nothing) => Expected::Addition,
        })
    }

    /// Returns the task of this job that has written what is in this place.
    pub(super) fn maker(&self, place: &TargetFile) -> Option<u32> {
        let stamp = self.shared.stamps.get(&place.stat().ok().filter(|s| self.is_of_a_job(s))?)?;
        stamp.task.filter(|_| self.is_of_this_job(stamp))
    }

    /// Returns true if a stamp is of a job that goes on with this one. Times do not tell that for jobs from elsewhere.
    fn is_of_its_retry(&self, stamp: Stamp) -> bool {
        self.read_ms == 0 && stamp.first == Some(self.job) && stamp.job != stamp.first
    }

    /// Returns true if a stamp is of this very job.
    fn is_of_this_job(&self, stamp: Stamp) -> bool {
        self.has_made(stamp) && stamp.job == Some(self.job)
    }

    /// Returns true if a stamp is of this job, or of one of its command with the same time, as all from elsewhere have.
    fn has_made(&self, stamp: Stamp) -> bool {
        stamp.read_ms == self.read_ms && stamp.first.is_none_or(|first| first == self.first)
    }

    /// Notes that the file was as the job wants it. One that the job may not replace does not become its own by that.
    pub(super) fn same(&self, place: &TargetFile) -> Written {
        let stays = |stat: Stat| {
            let is_link = FileType::from_raw_mode(stat.st_mode) == FileType::Symlink;
            self.is_foreign(&stat)
                || self.is_protected(&stat)
                || is_link && !self.is_of_a_job(&stat)
        };
        if !place.stat().is_ok_and(stays) {
            self.stamp(place);
        }
        Written::Same
    }

    /// Notes that the file is of this job.
    pub(super) fn stamp(&self, place: &TargetFile) -> Option<StampKey> {
        let stat = place.stat().ok().filter(|_| self.read_ms != Destination::FORCE)?;
        let (task, job, first) = (Some(self.task), Some(self.job), Some(self.first));
        let stamp = Stamp { read_ms: self.read_ms, task, job, first, worth: self.worth };
        let key = self.shared.stamps.note(&stat, stamp);
        self.made.borrow_mut().push(key);
        Some(key)
    }

    /// Gives a file with this content its place by `rename`. It inherits what remains of inputs in a file that the task got.
    pub(super) fn take_place<T>(
        &self,
        place: &TargetFile,
        content: &Content,
        rename: impl FnOnce() -> Result<T, DeliverError>,
    ) -> Result<T, DeliverError> {
        let got = place.stat().ok().filter(|_| matches!(self.expected, Expected::Sent(_)));
        let worth = got.and_then(|stat| self.shared.stamps.get(&stat)).map(|stamp| stamp.worth);
        if content.is_empty() && got.is_some_and(|stat| stat.st_size > 0) {
            // To empty an input is to remove it.
            self.shared.stamps.raise(self.made.take());
        }
        let renamed = rename()?;
        let key = self.stamp(place);
        self.shared.stamps.raise(key.filter(|_| worth == Some(Worth::Remains)));
        Ok(renamed)
    }

    /// Returns true if no job has written the file, and this one has said nothing of it or is a guest here.
    fn is_foreign(&self, stat: &Stat) -> bool {
        let has_no_claim = matches!(self.expected, Expected::Addition) || self.is_guest;
        has_no_claim && !self.is_of_a_job(stat)
    }

    /// Returns true if a job has written the file. None makes hard links, and a stamp does not tell under which name a job has met it.
    fn is_of_a_job(&self, stat: &Stat) -> bool {
        stat.st_nlink <= 1 && self.shared.stamps.get(stat).is_some()
    }

    /// Returns true if the file is write-protected, and no job has made it so.
    fn is_protected(&self, stat: &Stat) -> bool {
        stat.st_mode & 0o222 == 0 && !self.is_of_a_job(stat)
    }

    /// Returns true if this job has written the file, and nobody has changed it since.
    pub(super) fn is_own(&self, place: &TargetFile) -> bool {
        place.stat().is_ok_and(|stat| {
            self.shared.stamps.get(&stat).is_some_and(|stamp| self.has_made(stamp))
        })
    }

    /// Returns the same for a path.
    pub fn has_written(&self, path: &str) -> bool {
        let stat = rustix::fs::statat(
            &self.dir,
            &*filch_types::text::to_path(path),
            rustix::fs::AtFlags::SYMLINK_NOFOLLOW,
        );
        stat.is_ok_and(|stat| {
            self.shared.stamps.get(&stat).is_some_and(|stamp| self.has_made(stamp))
        })
    }

    /// Returns true if there is a file below a directory that no job has written. The path is absolute.
    pub(in crate::delivery) fn has_own_files(&self, dir: &Path) -> bool {
        let mut last = self.looked_at.borrow_mut();
        last.take_if(|(other, _)| other != dir);
        last.get_or_insert_with(|| (dir.to_owned(), self.find_own_file(dir))).1
    }

    fn find_own_file(&self, dir: &Path) -> bool {
        // What cannot be looked at may be the user's.
        WalkDir::new(dir).min_depth(1).into_iter().take(MAX_LOOKED_AT).any(|entry| match entry {
            Ok(entry) if entry.file_type().is_dir() || is_temporary(entry.path()) => false,
            Ok(entry) => rustix::fs::lstat(entry.path())
                .map_or_else(|e| filch_disk::is_fault(&e.into()), |stat| !self.is_of_a_job(&stat)),
            Err(e) => e.io_error().is_some_and(filch_disk::is_fault),
        })
    }

    /// Returns the reason why what is in this place must not be replaced, by a file with this `mode` or else by a link.
    pub(super) fn why_it_stays(
        &self,
        place: &TargetFile,
        stat: Stat,
        mode: Option<Mode>,
    ) -> Option<&'static str> {
        let kind = FileType::from_raw_mode(stat.st_mode);
        if kind == FileType::Directory {
            return None;
        }
        if !matches!(kind, FileType::RegularFile | FileType::Symlink)
            && self.read_ms != Destination::FORCE
        {
            return Some("is a named pipe, a socket or a device");
        }
        if let Some(why) = self.why_of_other_task(place, &stat) {
            return Some(why);
        }
        if self.changed(place, &stat, true) {
            return Some(match self.expected {
                Expected::Addition => "was here, and the job neither got nor named it",
                _ if self.is_guest => "was here already",
                _ if changed_ms(&stat) > Clock.wall_ms() => {
                    "may have changed here since the job was submitted (its time is in the future)"
                }
                _ => "has changed here since the job was submitted",
            });
        }
        // A task that never saw the file could not mind its protection. One that protects its own has made the old one so.
        let lifts = mode.is_none_or(|mode| mode.bits() & 0o222 != 0);
        let is_unseen =
            matches!(self.expected, Expected::Output) && self.read_ms != Destination::FORCE;
        if lifts && is_unseen && self.is_protected(&stat) {
            return Some("is write-protected");
        }
        // Its owner reads the file that it leads to, which the task may have got and changed.
        let keeps_link = match self.expected {
            Expected::Sent(_) => true,
            _ => self.read_ms != Destination::FORCE && !self.is_of_a_job(&stat),
        };
        (mode.is_some() && kind == FileType::Symlink && keeps_link).then_some("is a symbolic link")
    }

    /// Returns the reason why a file that a task of another job has made must stay, unless this task has got it.
    fn why_of_other_task(&self, place: &TargetFile, stat: &Stat) -> Option<&'static str> {
        let stamp = self.shared.stamps.get(stat).filter(|stamp| !self.is_of_this_job(*stamp))?;
        let is_same_command = self.job != self.first && stamp.first == Some(self.first);
        let why = match stamp.worth {
            _ if self.read_ms == Destination::FORCE => return None,
            Worth::Final | Worth::Remains if is_same_command => {
                "is of another task of this command"
            }
            Worth::Remains if matches!(self.expected, Expected::Addition) => {
                "is of a task that has removed an input, and the job has no -i to add to it or -o to replace it"
            }
            _ => return None,
        };
        let has_got =
            matches!(self.expected, Expected::Sent(Some(got)) if place.holds(&got.into()));
        (!has_got).then_some(why)
    }

    /// Returns true if this file has changed here since the job read its inputs, and not by this job or, with `may_undo`, one that it goes on with. What an earlier job has
    /// written does not count either, unless the task got this file: its changes would undo those of that job.
    pub(super) fn changed(&self, place: &TargetFile, stat: &Stat, may_undo: bool) -> bool {
        let written = self.shared.stamps.get(stat);
        let is_file = FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile;
        let is_own = written.is_some_and(|stamp| {
            self.has_made(stamp) || may_undo && stamp.first == Some(self.first)
        });
        let is_later = match written {
            Some(stamp) => self.is_later_job(stamp.read_ms) || self.is_of_its_retry(stamp),
            None => changed_ms(stat) > self.read_by_now_ms,
        };
        match self.expected {
            // Times do not tell if a directory on the way was replaced, and they change with each hard link that comes or goes.
            Expected::Sent(Some(got)) if is_file && !is_own => {
                is_later && written.is_some() || !place.holds(&got.into())
            }
            Expected::Replaced if !is_own => true,
            _ => is_later || self.is_foreign(stat),
        }
    }

    /// Returns true if the job that has read its inputs at this time may have done so after this one.
    fn is_later_job(&self, other_ms: u64) -> bool {
        // A time in the future is from before the clock was set back, and so before all times since.
        let now_ms = Clock.wall_ms();
        if other_ms > now_ms && self.read_ms != 0 {
            return self.read_ms > now_ms && other_ms > self.read_ms;
        }
        other_ms != self.read_ms && other_ms > self.read_by_now_ms
    }
}
