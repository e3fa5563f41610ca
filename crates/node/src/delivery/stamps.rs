//! Remembers which job wrote a file here last, so that of two jobs that make the same file the one that
//! was submitted later has the last word, whichever ends first. Notes in the ledger keep it over a
//! restart.

use std::collections::{BTreeSet, HashMap, VecDeque};

use filch_types::codec;
use parking_lot::Mutex;
use rustix::fs::Stat;
use serde::{Deserialize, Serialize};

/// Prefix of the keys of the notes in the ledger; the number of the part follows.
pub(super) const PREFIX: &str = "written/";
/// Number of files in a part. The last part is written again whenever it has grown.
const PART: usize = 512;
/// Number of parts after which the oldest one is forgotten. A forgotten file counts as changed by
/// somebody else.
const PARTS: usize = 400;
/// Maximum size of a note in bytes.
const NOTE_BYTES: usize = 80 * PART;

/// Tells who has written a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stamp {
    /// Time at which the job read its inputs.
    pub(super) read_ms: u64,
    /// Missing in the notes of earlier versions, as are the next two.
    pub(super) task: Option<u32>,
    /// First bytes of the id of the job.
    pub(super) job: Option<u64>,
    /// The same, but for a retry or a later part those of the first job.
    pub(super) first: Option<u64>,
    pub(super) worth: Worth,
}

/// What is lost if a file of a task is replaced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Worth {
    /// Nothing that a retry should keep.
    #[default]
    Draft,
    /// The task has succeeded, and none that waits for it may bring the same files back: a retry or a later part of its job has only unrelated ones.
    Final,
    /// The task has removed an input, of which this may be all that is left.
    Remains,
}

/// Files as jobs wrote them here.
#[derive(Default)]
pub struct Stamps(Mutex<Table>);

/// Inode of a file, and the time of its last change in nanoseconds: they differ whenever the file does.
pub(super) type StampKey = (u64, i64);

#[derive(Default)]
struct Table {
    /// Stamp of the last job that wants a file as it is, and the last part with this file.
    files: HashMap<StampKey, (Stamp, u32)>,
    /// Files in the order in which they were written, in parts with numbers that grow.
    parts: VecDeque<(u32, Vec<(StampKey, Stamp)>)>,
    /// Numbers of the parts whose notes are not up to date.
    unsaved: BTreeSet<u32>,
}

fn key(stat: &Stat) -> StampKey {
    let seconds = stat.st_ctime.saturating_mul(1_000_000_000);
    // Where times are whole seconds, only the length tells of a change within the same one.
    let rest = if stat.st_ctime_nsec == 0 {
        stat.st_size % 1_000_000_000
    } else {
        stat.st_ctime_nsec as i64
    };
    (stat.st_ino, seconds.saturating_add(rest))
}

/// A part in the ledger: the files with their times, then one list for each field that a stamp has got since.
type Lists =
    (Vec<(StampKey, u64)>, Vec<Option<u32>>, Vec<Option<u64>>, Vec<Worth>, Vec<Option<u64>>);

fn encode(files: &[(StampKey, Stamp)]) -> Option<Vec<u8>> {
    let split = files.iter().map(|(key, s)| ((*key, s.read_ms), s.task, s.first, s.worth, s.job));
    codec::encode(&split.collect::<Lists>(), NOTE_BYTES).ok()
}

fn decode(note: &[u8]) -> Option<Vec<(StampKey, Stamp)>> {
    // A list that an earlier version has left out is read as an empty one, which is a zero.
    let filled = |lacking| codec::decode::<Lists>(&[note, &vec![0; lacking]].concat(), NOTE_BYTES);
    let (times, tasks, firsts, worths, jobs) = (0..5).find_map(|lacking| filled(lacking).ok())?;
    let stamp = |n: usize, read_ms| {
        let (task, first) = (tasks.get(n).copied().flatten(), firsts.get(n).copied().flatten());
        // Notes without jobs have a task only for a first job.
        let job = jobs.get(n).copied().unwrap_or(task.and(first));
        Stamp { read_ms, task, job, first, worth: worths.get(n).copied().unwrap_or_default() }
    };
    Some(times.into_iter().enumerate().map(|(n, (key, ms))| (key, stamp(n, ms))).collect())
}

impl Stamps {
    /// Continues with the notes of the ledger, which are sorted by their keys.
    pub(super) fn load(notes: &[(String, Vec<u8>)]) -> Self {
        let mut table = Table::default();
        for (name, note) in notes {
            let number = name.strip_prefix(PREFIX).and_then(|n| u32::from_str_radix(n, 16).ok());
            let (Some(number), Some(files)) = (number, decode(note)) else { continue };
            table.files.extend(files.iter().map(|(key, stamp)| (*key, (*stamp, number))));
            table.parts.push_back((number, files));
        }
        Self(Mutex::new(table))
    }

    /// Notes that a file is as this job wants it.
    pub(super) fn note(&self, stat: &Stat, stamp: Stamp) -> StampKey {
        self.0.lock().add(key(stat), stamp);
        key(stat)
    }

    /// Notes that these files are [what remains](Worth::Remains) of an input.
    pub(super) fn raise(&self, files: impl IntoIterator<Item = StampKey>) {
        let mut table = self.0.lock();
        for key in files {
            if let Some(&(stamp, _)) = table.files.get(&key) {
                table.add(key, Stamp { worth: Worth::Remains, ..stamp });
            }
        }
    }

    /// Returns the stamp of the last job that wants the file as it is.
    pub(super) fn get(&self, stat: &Stat) -> Option<Stamp> {
        self.0.lock().files.get(&key(stat)).map(|(stamp, _)| *stamp)
    }

    /// Returns when the last job that wants the file as it is has read its inputs. Returns nothing if
    /// somebody else has changed it.
    pub(super) fn last(&self, stat: &Stat) -> Option<u64> {
        self.get(stat).map(|stamp| stamp.read_ms)
    }

    /// Calls `note` with the key and the value of each note that has changed since the last call, one
    /// caller after the other. A note without a value is to be removed.
    pub(super) fn save(&self, mut note: impl FnMut(String, Option<Vec<u8>>)) {
        let mut table = self.0.lock();
        for number in std::mem::take(&mut table.unsaved) {
            let part = table.parts.iter().find(|(n, _)| *n == number);
            let value = part.and_then(|(_, files)| encode(files));
            note(format!("{PREFIX}{number:08x}"), value);
        }
    }
}

impl Table {
    fn add(&mut self, key: StampKey, mut stamp: Stamp) {
        if let Some(&(before, _)) = self.files.get(&key) {
            let last = if before.read_ms >= stamp.read_ms { before } else { stamp };
            // A file is final only for the jobs that go on with its own.
            let counts = |one: &Stamp| one.first == last.first || one.worth == Worth::Remains;
            let worth = [before, stamp].into_iter().filter(counts).map(|one| one.worth).max();
            stamp = Stamp { worth: worth.unwrap_or_default(), ..last };
            if stamp == before {
                return;
            }
        }
        let last = self.parts.back().map(|(number, files)| (*number, files.len()));
        let number = match last {
            Some((number, len)) if len < PART => number,
            last => {
                let next = last.map_or(0, |(number, _)| number.wrapping_add(1));
                self.parts.push_back((next, Vec::new()));
                next
            }
        };
        self.files.insert(key, (stamp, number));
        self.parts.back_mut().iter_mut().for_each(|(_, files)| files.push((key, stamp)));
        self.unsaved.insert(number);
        if self.parts.len() > PARTS
            && let Some((oldest, files)) = self.parts.pop_front()
        {
            for (key, _) in files {
                if self.files.get(&key).is_some_and(|(_, part)| *part == oldest) {
                    self.files.remove(&key);
                }
            }
            self.unsaved.insert(oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(read_ms: u64) -> Stamp {
        Stamp {
            read_ms,
            task: Some(9),
            job: Some(u64::MAX - 1),
            first: Some(u64::MAX),
            worth: Worth::Remains,
        }
    }

    #[test]
    fn notes_of_this_and_of_earlier_versions_are_read() {
        let files = vec![((1, 2), at(3))];
        assert_eq!(decode(&encode(&files).unwrap()), Some(files));
        let old = codec::encode(&vec![((1_u64, 2_i64), 3_u64)], NOTE_BYTES).unwrap();
        assert_eq!(
            decode(&old),
            Some(vec![(
                (1, 2),
                Stamp { read_ms: 3, task: None, job: None, first: None, worth: Worth::Draft }
            )])
        );
        let old =
            codec::encode(&(vec![((1_u64, 2_i64), 3_u64)], vec![Some(9_u32)]), NOTE_BYTES).unwrap();
        assert_eq!(
            decode(&old),
            Some(vec![((1, 2), Stamp { job: None, first: None, worth: Worth::Draft, ..at(3) })])
        );
    }

    #[test]
    fn a_restart_knows_what_was_written_last() {
        let (mut disk, mut stamps) = (std::collections::BTreeMap::new(), Stamps::default());
        let most = (PART * PARTS) as u64;
        let total = most + PART as u64;
        for file in 0..total {
            stamps.0.lock().add((file, 7), at(file));
            if file % 50_000 == 0 || file + 1 == total {
                stamps.save(|name, value| match value {
                    Some(value) => drop(disk.insert(name, value)),
                    None => drop(disk.remove(&name)),
                });
                stamps = Stamps::load(&disk.clone().into_iter().collect::<Vec<_>>());
            }
        }
        assert_eq!(disk.len(), PARTS);
        stamps.save(|name, _| panic!("{name} is saved already"));
        let table = stamps.0.lock();
        let known = |file: u64| table.files.get(&(file, 7)).map(|(stamp, _)| stamp.read_ms);
        assert_eq!((known(PART as u64 - 1), known(PART as u64)), (None, Some(PART as u64)));
        assert_eq!((known(total - 1), table.files.len() as u64), (Some(total - 1), most));
    }

    #[test]
    fn the_later_job_has_the_last_word() {
        let stamps = Stamps::default();
        for read_ms in [3, 5, 4] {
            stamps.0.lock().add((1, 1), at(read_ms));
        }
        assert_eq!(stamps.0.lock().files.get(&(1, 1)), Some(&(at(5), 0)));
    }
}
