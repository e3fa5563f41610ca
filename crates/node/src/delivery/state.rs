//! Progress of the delivery of one job: in memory, and as a note in the ledger.

use std::time::{Duration, Instant};

use filch_api::Delivery as View;
use filch_core::view::Winner;
use filch_types::codec;
use filch_types::ranges::{Range, RangeSet};
use serde::{Deserialize, Serialize};

use super::disks::Before;
use super::{Destination, Outcome};

/// Maximum number of errors that are kept for display.
const PROBLEMS: usize = 20;
/// Maximum number of ranges in a note. What lies beyond is delivered again after a restart.
const NOTED: usize = 64 * 1024;
/// Maximum size of a note in bytes.
const NOTE_BYTES: usize = 2 * 1024 * 1024;

/// Progress of a delivery as the ledger keeps it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Note {
    /// Directory and umask for the files.
    pub to: Destination,
    /// Tasks whose files are written.
    delivered: Vec<Range>,
    files: u64,
    bytes: u64,
    failed: u64,
    clashes: u64,
    changed: u64,
    problems: Vec<String>,
    /// Set if a sync of the directory has failed. The note has it behind all else.
    #[serde(skip)]
    pub doubt: Option<Doubt>,
}

/// What follows from a failed sync. The system reports that once, and serves the files from memory as if they were whole.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Doubt {
    /// The error of the system.
    pub why: String,
    /// True if the files have been fetched into another directory since.
    pub is_made_up_for: bool,
}

impl Note {
    /// Returns the note of a delivery that has not begun.
    pub fn new(to: Destination) -> Self {
        Self { to, ..Self::default() }
    }
    /// Returns the same figures for another destination.
    pub fn with_destination(self, to: Destination) -> Self {
        Self { to, ..self }
    }
    pub fn encode(&self) -> Vec<u8> {
        let usual = (self, self.to.clock, &self.to.owners);
        match &self.doubt {
            Some(doubt) => codec::encode(&(usual, doubt), NOTE_BYTES),
            None => codec::encode(&usual, NOTE_BYTES),
        }
        .unwrap_or_default()
    }
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (usual, doubt) = codec::decode(bytes, NOTE_BYTES).ok().unzip();
        // Notes of earlier versions end sooner.
        let (mut note, clock, owners): (Self, _, _) = usual
            .map_or_else(|| codec::decode(bytes, NOTE_BYTES), Ok)
            .or_else(|_| {
                codec::decode(bytes, NOTE_BYTES).map(|(note, clock)| (note, clock, Vec::new()))
            })
            .or_else(|_| codec::decode(bytes, NOTE_BYTES).map(|note| (note, None, Vec::new())))
            .ok()?;
        (note.to.clock, note.to.owners, note.doubt) = (clock, owners, doubt);
        Some(note)
    }
    /// Adds files that were written and those that could not be.
    pub fn add(&mut self, outcome: &Outcome) {
        self.files += outcome.files;
        self.bytes = self.bytes.saturating_add(outcome.bytes);
        self.failed += outcome.problems.len() as u64;
        self.clashes += outcome.clashes;
        self.changed += outcome.changed;
        let room = PROBLEMS.saturating_sub(self.problems.len());
        let new = outcome.problems.iter().take(room);
        self.problems.extend(new.map(|(_, why)| why.chars().take(1000).collect()));
    }
    /// Returns the progress for clients, without the number of pending files.
    pub fn view(&self) -> View {
        let dir = self.to.dir.display().to_string();
        let doubt = |Doubt { why, .. }: &Doubt| {
            format!(
                "the disk of {dir} has reported an error, so any file of the job may be damaged there: {why}"
            )
        };
        let problems = self.doubt.iter().map(doubt).chain(self.problems.clone()).collect();
        View {
            dir,
            files: self.files,
            bytes: self.bytes,
            pending: 0,
            problems,
            failed: self.failed + u64::from(self.doubt.is_some()),
            in_doubt: self.doubt.is_some(),
            clashes: self.clashes,
            changed: self.changed,
        }
    }
}

/// Time after which files whose blobs cannot be had count as not written.
const PATIENCE: Duration = Duration::from_secs(300);

/// Progress of a delivery in memory.
#[derive(Debug, Default)]
pub struct Progress {
    /// What the last note said, and what was written since; without the delivered tasks.
    pub kept: Note,
    delivered: RangeSet,
    /// Tasks that may have become final and must be looked at.
    fresh: RangeSet,
    working: bool,
    /// Tasks that are being looked at.
    in_hand: Option<Range>,
    /// True if something was delivered of which no note says anything yet.
    unnoted: bool,
    /// True while a note is on its way to the disk.
    noting: bool,
    /// True if inputs may have been changed or removed here.
    pub has_met_inputs: bool,
    /// Disk of the directory, as it was before the first file that is not synced yet.
    pub unsynced: Option<Before>,
    /// Time since which files wait for their blobs.
    lacking: Option<Instant>,
}

impl From<Note> for Progress {
    fn from(note: Note) -> Self {
        let delivered = note.delivered.iter().copied().collect();
        Self { kept: note, delivered, ..Self::default() }
    }
}

impl Progress {
    /// Marks tasks to be looked at because they may be final now.
    pub fn look_at(&mut self, r: Range) {
        for gap in self.delivered.gaps(r) {
            self.fresh.insert(gap);
        }
    }
    /// Returns true if there is work and nobody does it. The caller must then do it.
    pub fn start(&mut self) -> bool {
        let start = !self.working && !self.fresh.is_empty();
        self.working |= start;
        start
    }
    /// Returns the next tasks to look at. The work ends with `None`.
    pub fn next(&mut self, max: u32) -> Option<Range> {
        let next = self.fresh.take_front(max);
        (self.working, self.in_hand) = (next.is_some(), next);
        next
    }
    /// Returns the tasks that wait to be looked at, or whose files are being written.
    pub fn open(&self) -> impl Iterator<Item = Range> + '_ {
        let unwritten = self.in_hand.into_iter().flat_map(|r| self.delivered.gaps(r));
        unwritten.flat_map(|r| self.fresh.gaps(r)).chain(self.fresh.iter())
    }
    /// Returns true if nothing waits and nothing is being written.
    pub fn idle(&self) -> bool {
        !self.working && self.fresh.is_empty()
    }
    /// Returns the winners without those tasks that were delivered in the meantime.
    pub fn undelivered(&self, winners: Vec<Winner>) -> Vec<Winner> {
        let cut = |w: Winner| {
            self.delivered.gaps(w.tasks).into_iter().map(move |tasks| Winner { tasks, ..w })
        };
        winners.into_iter().flat_map(cut).collect()
    }
    /// Notes whether files lack their blobs for now. Returns true if they are to be tried again, and false after `PATIENCE`.
    pub fn waits(&mut self, lacks: bool) -> bool {
        self.lacking = lacks.then(|| self.lacking.unwrap_or_else(Instant::now));
        self.lacking.is_some_and(|since| since.elapsed() < PATIENCE)
    }
    /// Returns true if a restart would change or remove inputs once more.
    pub fn owes_note(&self) -> bool {
        self.has_met_inputs && (self.unnoted || self.noting)
    }
    /// Returns true if all files are written, and no note about that is on its way.
    pub fn lacks_only_note(&self) -> bool {
        self.idle() && self.unnoted && !self.noting
    }
    /// Notes that the files of these tasks are written.
    pub fn delivered(&mut self, tasks: &[Range]) {
        for r in tasks {
            self.delivered.insert(*r);
        }
    }
    /// Returns true if there is something to note and nobody does it. The caller must then do it.
    pub fn plan_note(&mut self) -> bool {
        !std::mem::replace(&mut self.unnoted, true)
    }
    /// Returns the note that was planned, if it was.
    pub fn note(&mut self) -> Option<Note> {
        let note =
            || Note { delivered: self.delivered.iter().take(NOTED).collect(), ..self.kept.clone() };
        self.noting = std::mem::take(&mut self.unnoted);
        self.noting.then(note)
    }
    /// Takes note that the last [note](Self::note) is written, or cannot be.
    pub fn noted(&mut self) {
        self.noting = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_continues_where_it_was_written() {
        let mut p =
            Progress::from(Note::new(Destination { dir: "/d".into(), ..Destination::default() }));
        p.look_at(Range::new(0, 100));
        assert!(p.start());
        assert!(!p.start(), "somebody is at it");
        assert_eq!(p.next(40), Some(Range::new(0, 40)));
        p.delivered(&[Range::new(0, 10), Range::new(20, 40)]);
        p.kept.add(&Outcome { files: 3, bytes: 30, ..Outcome::default() });
        assert!(p.plan_note() && !p.plan_note(), "one is planned");
        let kept = Note::decode(&p.note().unwrap().encode()).unwrap();
        assert_eq!(p.note(), None);
        let mut later = Progress::from(kept);
        later.look_at(Range::new(0, 50));
        assert_eq!(later.open().collect::<Vec<_>>(), [Range::new(10, 20), Range::new(40, 50)]);
        assert_eq!((later.kept.view().files, later.kept.view().dir.as_str()), (3, "/d"));
    }

    #[test]
    fn a_note_is_owed_from_a_change_of_inputs_until_it_is_written() {
        let mut p = Progress::default();
        assert!(p.plan_note() && !p.owes_note(), "new files may be written again");
        p.has_met_inputs = true;
        assert!(p.owes_note());
        assert!(p.note().is_some() && p.owes_note());
        p.noted();
        assert!(!p.owes_note());
    }

    #[test]
    fn a_note_keeps_the_setting_of_the_clock_if_it_has_one() {
        let note = |clock| Note::new(Destination { read_ms: 7, clock, ..Destination::default() });
        assert_eq!(Note::decode(&note(Some(-5)).encode()), Some(note(Some(-5))));
        let of_earlier_version = codec::encode(&note(None), NOTE_BYTES).unwrap();
        assert_eq!(Note::decode(&of_earlier_version), Some(note(None)));
        let without_owners = codec::encode(&(note(None), Some(3i64)), NOTE_BYTES).unwrap();
        assert_eq!(Note::decode(&without_owners), Some(note(Some(3))));
        let owned = Note::new(Destination { owners: vec![0, 1000], ..Destination::default() });
        assert_eq!(Note::decode(&owned.encode()), Some(owned.clone()));
        let doubt = Some(Doubt { why: "no disk".into(), is_made_up_for: false });
        let doubted = Note { doubt, ..owned };
        assert_eq!(Note::decode(&doubted.encode()), Some(doubted));
    }

    #[test]
    fn idle_means_nothing_waits_and_nothing_is_written() {
        let mut p = Progress::default();
        assert!(p.idle() && !p.start());
        p.look_at(Range::new(0, 1));
        assert!(p.start() && !p.idle());
        assert_eq!(p.next(9), Some(Range::new(0, 1)));
        assert!(!p.idle() && p.open().eq([Range::new(0, 1)]), "being written");
        assert_eq!(p.next(9), None);
        assert!(p.idle());
        p.look_at(Range::new(0, 1));
        assert!(p.start(), "work that came later is begun again");
    }
}
