//! Marks of the jobs that have ended: when that was, and whether somebody has fetched their results. A job that loses its mark counts as
//! not fetched and cannot make room, so marks are noted in the ledger and outlast this node's copy of the job.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use filch_api::Wanter;
use filch_types::JobId;
use tokio::time::Instant;

/// Prefix of the keys of notes about ended jobs; the job follows.
pub const PREFIX: &str = "ended/";
/// Time between two things that a client reads of a job.
pub const READING: Duration = Duration::from_secs(10);
/// The same after the start of this node, for jobs that ran or had just ended. Commands wait for a minute until it is back.
const RETURN: Duration = Duration::from_secs(90);

/// State of a job that has ended.
#[derive(Clone, Copy, Debug)]
pub struct Mark {
    /// Time of the end ([`Passed`](crate::process::elapsed::Passed)).
    pub at: u64,
    /// Whether all results of the job have reached somebody; unknown until a client has tried.
    pub seen: Option<bool>,
    /// Time until which a client may still read what the results name, such as long outputs.
    pub in_use: Instant,
    /// True if this node has given up its copy. It may get one again after a restart, and must know then that the results were fetched.
    left: bool,
    /// True if the ledger has a note of this state.
    noted: bool,
}

impl Mark {
    /// Returns the mark of a job that has just ended. Somebody may be about to wait for it.
    fn at(at: u64) -> Self {
        let in_use = Instant::now() + READING;
        Self { at, seen: None, left: false, in_use, noted: false }
    }

    /// Returns the time since the end.
    pub fn age(&self, now_ms: u64) -> Duration {
        Duration::from_millis(now_ms.saturating_sub(self.at))
    }

    fn to_note(self) -> Vec<u8> {
        let seen = self.seen.map_or(0, |seen| 2 - u8::from(seen));
        [&self.at.to_le_bytes()[..], &[seen, self.left.into()]].concat()
    }

    fn from_note(note: &[u8], now_ms: u64) -> Option<Self> {
        let (at, rest) = note.split_first_chunk::<8>()?;
        let at = u64::from_le_bytes(*at);
        let mut mark = Self {
            seen: rest.first().filter(|byte| **byte > 0).map(|byte| *byte == 1),
            left: rest.get(1) == Some(&1),
            // The count may have begun anew since.
            noted: at <= now_ms,
            ..Self::at(at.min(now_ms))
        };
        if mark.age(now_ms) < RETURN * 2 {
            // Whoever read it when this node ended waits for its return.
            mark.in_use = Instant::now() + RETURN;
        }
        Some(mark)
    }
}

/// What happens to a client that reads the results of a job and gives a receipt for them.
#[derive(Clone, Copy, Debug)]
pub enum ReaderEvent {
    Connected,
    /// All results are on their way to it.
    AllSent,
    /// It has passed all of them on. A quick one says that before [`AllSent`](Self::AllSent).
    Receipt,
    Gone,
}

/// Such clients of one job, while any is connected.
#[derive(Default)]
struct Readers {
    connected: usize,
    /// Number of those among them that have given their receipt.
    receipts: usize,
    is_all_sent: bool,
}

/// A set of [`Wanter`]s, with a bit for each.
#[derive(Clone, Copy, Default)]
struct Wanters(u8);

impl Wanters {
    fn with(self, by: Wanter) -> Self {
        Self(self.0 | 1 << u8::from(by == Wanter::Anybody))
    }
}

/// Writes the note with a key, or removes it.
type Note = Box<dyn Fn(String, Option<Vec<u8>>) + Send>;

/// The marks of all ended jobs. Times in milliseconds are those of [`Passed`](crate::process::elapsed::Passed).
pub struct Ended {
    marks: HashMap<JobId, Mark>,
    readers: HashMap<JobId, Readers>,
    /// Who will ask for the results of a job later. That may be said before it has ended, and is noted behind its mark.
    wanters: HashMap<JobId, Wanters>,
    /// Jobs that had not ended when this node started, with the time until which their submits may come back.
    restored: HashMap<JobId, Instant>,
    note: Note,
}

impl Ended {
    /// Continues with the notes whose keys begin with [`PREFIX`].
    pub fn new(notes: &[(String, Vec<u8>)], now_ms: u64, note: Note) -> Self {
        let marks = notes.iter().filter_map(|(key, note)| {
            Some((key.strip_prefix(PREFIX)?.parse().ok()?, Mark::from_note(note, now_ms)?))
        });
        let wanters = notes.iter().filter_map(|(key, note)| {
            let by = Wanters(note.get(10)?.checked_add(1)?);
            Some((key.strip_prefix(PREFIX)?.parse().ok()?, by))
        });
        let (readers, restored) = Default::default();
        Self { marks: marks.collect(), wanters: wanters.collect(), readers, restored, note }
    }

    /// Takes note of the jobs that this node has at its start. A submit that came back after one of them is gone would run it anew.
    pub fn restore(&mut self, jobs: impl Iterator<Item = JobId>) {
        let running = jobs.filter(|job| !self.marks.contains_key(job));
        self.restored = running.map(|job| (job, Instant::now() + RETURN)).collect();
    }

    /// Takes note that a job has ended. It reaches the ledger with [`Ended::note_news`].
    pub fn add(&mut self, job: JobId, now_ms: u64) -> &mut Mark {
        let mark = self.marks.entry(job).or_insert_with(|| Mark::at(now_ms));
        if let Some(until) = self.restored.remove(&job) {
            mark.in_use = mark.in_use.max(until);
        }
        mark
    }

    /// Writes the marks that have changed.
    pub fn note_news(&mut self) {
        let news = self.marks.iter().filter(|(_, mark)| !mark.noted).map(|(job, _)| *job);
        news.collect::<Vec<_>>().into_iter().for_each(|job| self.write(job));
    }

    /// Makes the note of a job agree with its mark.
    fn write(&mut self, job: JobId) {
        let wanter = self.wanters.get(&job).map(|by| by.0 - 1);
        let note = self.marks.get_mut(&job).map(|mark| {
            mark.noted = true;
            mark.to_note().into_iter().chain(wanter).collect()
        });
        (self.note)(format!("{PREFIX}{job}"), note);
    }

    /// Takes note that all results of a job that is over have reached somebody.
    pub fn fetched(&mut self, job: JobId, now_ms: u64) {
        // Whoever was waited for after a restart is back.
        self.add(job, now_ms).in_use = Instant::now();
        self.set_seen(job, true);
    }

    /// Takes note that somebody will ask for the results of a job later, whoever has read them.
    pub fn want(&mut self, job: JobId, by: Wanter) {
        if !self.is_wanted(job, by) {
            let all = self.wanters.entry(job).or_default();
            *all = all.with(by);
            if self.marks.contains_key(&job) {
                self.write(job);
            }
        }
    }

    /// Returns whether somebody has said that of any job.
    pub fn has_wanters(&self) -> bool {
        !self.wanters.is_empty()
    }

    /// Returns whether that was said of a job.
    pub fn is_wanted(&self, job: JobId, by: Wanter) -> bool {
        self.wanters.get(&job).is_some_and(|all| all.with(by).0 == all.0)
    }

    /// Takes note of what has happened to a reader. Results are fetched if all were sent and there is a receipt.
    pub fn on_reader(&mut self, job: JobId, event: ReaderEvent, now_ms: u64) {
        let mut readers = self.readers.remove(&job).unwrap_or_default();
        match event {
            ReaderEvent::Connected => readers.connected += 1,
            ReaderEvent::AllSent => readers.is_all_sent = true,
            ReaderEvent::Receipt => readers.receipts = readers.connected.min(readers.receipts + 1),
            ReaderEvent::Gone => {
                readers.connected = readers.connected.saturating_sub(1);
                readers.receipts = readers.receipts.saturating_sub(1);
            }
        }
        if readers.is_all_sent && readers.receipts > 0 {
            self.fetched(job, now_ms);
        } else if matches!(event, ReaderEvent::Connected | ReaderEvent::AllSent)
            || self.marks.get(&job).is_some_and(|mark| mark.seen.is_none())
        {
            // Somebody wants what the tasks have printed, and may still print it after a restart of this node.
            self.set_seen(job, false);
        }
        if readers.connected > 0 {
            self.readers.insert(job, readers);
        }
    }

    /// Returns whether a reader of the job has yet to give its receipt.
    pub fn has_readers(&self, job: JobId) -> bool {
        self.readers.get(&job).is_some_and(|readers| readers.connected > readers.receipts)
    }

    fn set_seen(&mut self, job: JobId, seen: bool) {
        self.touch(job);
        if self.marks.get_mut(&job).is_some_and(|mark| mark.seen.replace(seen) != Some(seen)) {
            self.write(job);
        }
    }

    /// Takes note that a client reads something that the results of a job name.
    pub fn touch(&mut self, job: JobId) {
        if let Some(mark) = self.marks.get_mut(&job) {
            mark.in_use = mark.in_use.max(Instant::now() + READING);
        }
    }

    /// Returns whether a client may still read something of the job.
    pub fn is_in_use(&self, job: JobId) -> bool {
        self.marks.get(&job).is_some_and(|mark| mark.in_use > Instant::now())
    }

    /// Takes note that this node has given up its copy of a job whose results were fetched.
    pub fn left(&mut self, job: JobId, now_ms: u64) {
        let mark = self.add(job, now_ms);
        (mark.seen, mark.left) = (Some(true), true);
        self.write(job);
    }

    /// Returns whether it has.
    pub fn has_left(&self, job: JobId) -> bool {
        self.marks.get(&job).is_some_and(|mark| mark.left)
    }

    /// Drops the mark of a job that is deleted.
    pub fn remove(&mut self, job: JobId) {
        self.wanters.remove(&job);
        if self.marks.remove(&job).is_some() {
            self.write(job);
        }
    }

    /// Drops the marks of jobs that are not `known`. That of a job which this node has left stays until `remembered` after its end.
    pub fn retain(&mut self, known: &HashSet<JobId>, remembered: Duration, now_ms: u64) {
        self.wanters.retain(|job, _| known.contains(job) || self.marks.contains_key(job));
        let stays =
            |job, mark: &Mark| known.contains(job) || mark.left && mark.age(now_ms) < remembered;
        let gone = self.marks.iter().filter(|(job, mark)| !stays(*job, mark)).map(|(job, _)| *job);
        gone.collect::<Vec<_>>().into_iter().for_each(|job| self.remove(job));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use parking_lot::Mutex;

    use super::*;

    const JOB: JobId = JobId([1; 32]);
    const DAY: Duration = Duration::from_secs(86_400);

    /// The notes of a node.
    #[derive(Clone, Default)]
    struct Ledger(Arc<Mutex<BTreeMap<String, Vec<u8>>>>);

    impl Ledger {
        fn start(&self, now_ms: u64) -> Ended {
            let (notes, all) = (Vec::from_iter(self.0.lock().clone()), self.0.clone());
            let note = move |key, value| match value {
                Some(value) => drop(all.lock().insert(key, value)),
                None => drop(all.lock().remove(&key)),
            };
            Ended::new(&notes, now_ms, Box::new(note))
        }
    }

    #[test]
    fn a_mark_outlasts_a_restart() {
        let ledger = Ledger::default();
        let mut ended = ledger.start(0);
        ended.add(JOB, 7);
        ended.note_news();
        let mut ended = ledger.start(8);
        assert_eq!((ended.add(JOB, 8).at, ended.add(JOB, 8).seen), (7, None));
        ended.fetched(JOB, 9);
        assert_eq!(ledger.start(10).add(JOB, 10).seen, Some(true));
        assert_eq!(ledger.start(3).add(JOB, 4).at, 3, "the count of time has begun anew");
        assert!(Mark::from_note(b"short", 0).is_none());
    }

    #[test]
    fn who_wants_results_later_outlasts_a_restart() {
        let ledger = Ledger::default();
        let mut ended = ledger.start(0);
        ended.want(JOB, Wanter::Anybody);
        ended.fetched(JOB, 1);
        let wanted = |e: &Ended| [Wanter::Program, Wanter::Anybody].map(|by| e.is_wanted(JOB, by));
        assert_eq!(wanted(&ledger.start(2)), [false, true]);
        ended.want(JOB, Wanter::Program);
        assert_eq!(wanted(&ledger.start(2)), [true, true]);
        ended.retain(&HashSet::new(), DAY, 3);
        assert_eq!((wanted(&ended), ledger.0.lock().len()), ([false; 2], 0));
    }

    #[test]
    fn a_job_that_was_left_is_still_fetched_when_it_comes_back() {
        let ledger = Ledger::default();
        let mut ended = ledger.start(0);
        ended.left(JOB, 0);
        ended.retain(&HashSet::new(), DAY, 1);
        let mut ended = ledger.start(2);
        ended.retain(&HashSet::new(), DAY, 3);
        assert_eq!(ended.add(JOB, 4).seen, Some(true));
        ended.retain(&HashSet::new(), DAY, DAY.as_millis() as u64);
        assert!(ledger.0.lock().is_empty());
    }

    #[test]
    fn a_mark_stays_as_long_as_its_job_is_known() {
        let ledger = Ledger::default();
        let mut ended = ledger.start(0);
        ended.fetched(JOB, 0);
        ended.retain(&HashSet::from([JOB]), Duration::ZERO, 1);
        assert_eq!(ended.add(JOB, 2).seen, Some(true));
        ended.retain(&HashSet::new(), DAY, 3);
        assert!(ledger.0.lock().is_empty());
    }

    #[test]
    fn results_that_are_read_again_are_not_fetched_after_a_restart() {
        let ledger = Ledger::default();
        let mut ended = ledger.start(0);
        ended.fetched(JOB, 0);
        ended.on_reader(JOB, ReaderEvent::Connected, 1);
        assert_eq!(ledger.start(2).add(JOB, 2).seen, Some(false));
    }

    #[test]
    fn results_are_fetched_with_a_receipt_and_stay_for_other_readers() {
        use ReaderEvent::{AllSent, Connected, Gone, Receipt};
        let after = |events: &[ReaderEvent]| {
            let mut ended = Ledger::default().start(0);
            ended.add(JOB, 0);
            events.iter().for_each(|event| ended.on_reader(JOB, *event, 0));
            (ended.add(JOB, 0).seen, ended.has_readers(JOB))
        };
        assert_eq!(after(&[Connected, AllSent, Receipt]), (Some(true), false));
        assert_eq!(after(&[Connected, Receipt, AllSent, Gone]), (Some(true), false));
        assert_eq!(after(&[Connected, AllSent, Gone, Receipt]), (Some(false), false));
        assert_eq!(after(&[Connected, Receipt, Gone, Connected, AllSent]), (Some(false), true));
        assert_eq!(after(&[Connected, Connected, AllSent, Receipt, Gone]), (Some(true), true));
    }
}
