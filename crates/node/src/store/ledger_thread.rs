//! The ledger thread, which commits in groups. It takes all groups that wait, makes their blobs
//! durable (P1), commits their records in one transaction, and answers group by group, in order.
//! The queue needs no limit, because the core bounds the number of its groups. None may be lost.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use filch_blobs::{BlobStore, PutError, SyncError};
use filch_core::{Input, Ticket};
use filch_ledger::{CommitError, Ledger};
use filch_types::BlobId;
use filch_types::limits::RESULT_BATCH_BYTES;
use filch_types::record::Record;
use tokio::sync::oneshot;

use super::brief_ledger::LatestFacts;
use crate::driver::Inbox;
use crate::process::stats::Stats;

/// Maximum number of notes that wait for room on the disk. Further ones are dropped.
const REFUSED: usize = 4096;

/// Maximum number of records in one transaction, unless a single group has more.
const GROUP: usize = 4096;

/// Full result batches that follow each other within this time wait as long for the next one, until they are `TOGETHER`. They come
/// from many short tasks, and a transaction with all that follows it takes as long as one of those.
const LINGER: Duration = Duration::from_millis(50);
const TOGETHER: usize = 4;

struct Note {
    key: String,
    value: Option<Vec<u8>>,
    /// Receives the result once the note is durable.
    done: Option<oneshot::Sender<Result<(), String>>>,
}

enum LedgerOrder {
    Commit(WriteGroup),
    Note(Note),
    Stop,
}

struct WriteGroup {
    ticket: Ticket,
    blobs: Vec<BlobId>,
    records: Vec<Record>,
}

impl WriteGroup {
    /// Returns true if it has a result batch of about the size at which one is closed.
    fn is_full(&self) -> bool {
        self.records.iter().any(|record| matches!(record, Record::Fact(_, _, fact) if fact.bytes.len() >= RESULT_BATCH_BYTES * 15 / 16))
    }
}

/// Time at which the last full result batch came.
#[derive(Default)]
struct LastFullBatch(Option<Instant>);

impl LastFullBatch {
    /// Returns how long groups wait for a further one, now that the last of them has come.
    fn linger(&mut self, groups: &[WriteGroup], now: Instant) -> Option<Duration> {
        groups.last().filter(|last| last.is_full())?;
        let is_quick = self.0.replace(now).is_some_and(|before| now - before < LINGER);
        let waits = is_quick && groups.len() < TOGETHER && groups.iter().all(WriteGroup::is_full);
        waits.then_some(LINGER)
    }
}

/// Called when the disk fails for good. Ends the process (P2), except in tests.
pub type Fatal = Box<dyn Fn(&str) + Send>;

/// Handle to the ledger thread.
#[derive(Clone)]
pub struct Disk {
    queue: Sender<LedgerOrder>,
    inbox: Arc<Inbox>,
    /// Number of groups without an answer.
    under_way: Arc<AtomicUsize>,
    /// Takes records without the thread, on a private node.
    latest: Option<Arc<LatestFacts>>,
}

impl Disk {
    /// Returns the handle and the body of the thread.
    pub fn new(
        ledger: Box<dyn Ledger>,
        blobs: BlobStore,
        inbox: Arc<Inbox>,
        stats: Arc<Stats>,
        fatal: Fatal,
    ) -> (Self, impl FnOnce() + Send + 'static) {
        let (queue, jobs) = channel();
        let disk = Self { queue, inbox: inbox.clone(), under_way: Arc::default(), latest: None };
        let writer = LedgerWriter {
            under_way: disk.under_way.clone(),
            ledger,
            blobs,
            inbox,
            stats,
            fatal,
            full: false,
            refused: BTreeMap::new(),
        };
        (disk, move || writer.run(&jobs))
    }
    /// Lets the memory of a private node's ledger take what it can.
    pub fn with_latest(self, latest: Option<Arc<LatestFacts>>) -> Self {
        Self { latest, ..self }
    }
    /// Commits records. The core gets `Input::Committed`, `CommitFailed` or `CommitLacks` as the answer.
    pub fn commit(&self, ticket: Ticket, blobs: Vec<BlobId>, records: Vec<Record>) {
        let is_next = blobs.is_empty() && self.under_way.load(Ordering::Acquire) == 0;
        if is_next && self.latest.as_ref().is_some_and(|latest| latest.take(&records)) {
            return self.inbox.push(Input::Committed(ticket));
        }
        self.under_way.fetch_add(1, Ordering::AcqRel);
        let _ = self.queue.send(LedgerOrder::Commit(WriteGroup { ticket, blobs, records }));
    }
    /// Writes a note without waiting. Without a value, the note is removed.
    pub fn note(&self, key: impl Into<String>, value: Option<Vec<u8>>) {
        let _ = self.queue.send(LedgerOrder::Note(Note { key: key.into(), value, done: None }));
    }
    /// Writes a note and waits until it is durable.
    pub async fn note_durably(&self, key: String, value: Option<Vec<u8>>) -> Result<(), String> {
        let (done, wait) = oneshot::channel();
        let _ = self.queue.send(LedgerOrder::Note(Note { key, value, done: Some(done) }));
        wait.await.unwrap_or_else(|_| Err("the node is shutting down".into()))
    }
    /// Ends the thread after everything that is queued.
    pub fn stop(&self) {
        let _ = self.queue.send(LedgerOrder::Stop);
    }
}

struct LedgerWriter {
    ledger: Box<dyn Ledger>,
    blobs: BlobStore,
    inbox: Arc<Inbox>,
    stats: Arc<Stats>,
    fatal: Fatal,
    under_way: Arc<AtomicUsize>,
    /// The last group was refused, because the disk is full.
    full: bool,
    /// Notes for which there was no room, by their keys.
    refused: BTreeMap<String, Option<Vec<u8>>>,
}

/// Reason why a group was not committed.
enum Refusal {
    Full(String),
    Lacks(BlobId),
    Fatal(String),
}

impl From<CommitError> for Refusal {
    fn from(e: CommitError) -> Self {
        match e {
            CommitError::Full { .. } => Refusal::Full(e.to_string()),
            CommitError::Fatal(_) => Refusal::Fatal(e.to_string()),
        }
    }
}
impl From<SyncError> for Refusal {
    fn from(e: SyncError) -> Self {
        match e {
            SyncError::Fatal(_) => Refusal::Fatal(e.to_string()),
            SyncError::Missing(blob) => Refusal::Lacks(blob),
            SyncError::Full { .. } => Refusal::Full(e.to_string()),
        }
    }
}
impl From<PutError> for Refusal {
    fn from(e: PutError) -> Self {
        if e.is_fatal() { Refusal::Fatal(e.to_string()) } else { Refusal::Full(e.to_string()) }
    }
}

impl LedgerWriter {
    fn run(mut self, jobs: &Receiver<LedgerOrder>) {
        let mut groups = Vec::new();
        let mut notes = Vec::new();
        let mut pace = LastFullBatch::default();
        while let Ok(first) = jobs.recv() {
            let mut stop = take(first, &mut groups, &mut notes);
            let mut records: usize = groups.iter().map(|g: &WriteGroup| g.records.len()).sum();
            while !stop && records < GROUP {
                let linger = pace.linger(&groups, Instant::now()).filter(|_| notes.is_empty());
                let Ok(job) = jobs.recv_timeout(linger.unwrap_or_default()) else { break };
                if let LedgerOrder::Commit(g) = &job {
                    records += g.records.len();
                }
                stop = take(job, &mut groups, &mut notes);
            }
            let count = groups.len();
            self.commit_all(std::mem::take(&mut groups));
            self.under_way.fetch_sub(count, Ordering::AcqRel);
            self.write_notes(std::mem::take(&mut notes));
            if stop {
                break;
            }
        }
    }

    fn commit_all(&mut self, mut groups: Vec<WriteGroup>) {
        if groups.is_empty() {
            return;
        }
        match self.commit(&mut groups) {
            Ok(()) => groups.iter().for_each(|g| self.inbox.push(Input::Committed(g.ticket))),
            Err(Refusal::Fatal(why)) => (self.fatal)(&why),
            Err(Refusal::Full(why)) if groups.len() == 1 => self.refuse(groups, &why),
            Err(Refusal::Lacks(blob)) if groups.len() == 1 => {
                tracing::warn!(?blob, "a result is not kept: a blob of it is missing or damaged");
                groups.iter().for_each(|g| self.inbox.push(Input::CommitLacks(g.ticket, blob)));
            }
            // One big group must not make small ones fail.
            Err(_) => groups.into_iter().for_each(|g| self.commit_all(vec![g])),
        }
    }

    fn commit(&mut self, groups: &mut Vec<WriteGroup>) -> Result<(), Refusal> {
        let mut blobs = Vec::new();
        for g in groups.iter() {
            if let (false, Some(record)) = (g.blobs.is_empty(), g.records.first()) {
                self.blobs.retain(record.job(), &g.blobs)?;
                blobs.extend_from_slice(&g.blobs);
            }
        }
        if !blobs.is_empty() {
            self.blobs.sync(&blobs)?;
        }
        let count: usize = groups.iter().map(|g| g.records.len()).sum();
        if let [one] = groups.as_slice() {
            self.ledger.commit(&one.records)?;
        } else {
            let counts: Vec<usize> = groups.iter().map(|g| g.records.len()).collect();
            let mut all: Vec<Record> =
                groups.iter_mut().flat_map(|g| std::mem::take(&mut g.records)).collect();
            let result = self.ledger.commit(&all);
            if result.is_err() {
                // Give each group its records back, for the retry one by one.
                for (g, n) in groups.iter_mut().zip(counts).rev() {
                    g.records = all.split_off(all.len().saturating_sub(n));
                }
            }
            result?;
        }
        if std::mem::take(&mut self.full) {
            tracing::info!("there is room on the disk again");
        }
        self.stats.commits.add(1);
        self.stats.records.add(count as u64);
        Ok(())
    }

    fn refuse(&mut self, groups: Vec<WriteGroup>, why: &str) {
        // Logged only once: the core tries again, and the log may be on the same disk.
        if !std::mem::replace(&mut self.full, true) {
            tracing::warn!("{why}; the node goes on when there is room again");
        }
        for g in groups {
            self.stats.commit_failures.add(1);
            self.inbox.push(Input::CommitFailed(g.ticket, why.to_owned()));
        }
    }

    /// Writes the last one of several notes with the same key, and answers all who wait for that
    /// key. Notes that a full disk has refused are written first, as soon as there is room.
    fn write_notes(&mut self, notes: Vec<Note>) {
        for note in &notes {
            self.refused.remove(&note.key);
        }
        while let Some(note) = self.refused.first_entry()
            && self.ledger.put_meta(note.key(), note.get().as_deref()).is_ok()
        {
            note.remove();
        }
        let mut last: HashMap<String, usize> = HashMap::new();
        for (n, note) in notes.iter().enumerate() {
            last.insert(note.key.clone(), n);
        }
        let mut results: HashMap<String, Result<(), String>> = HashMap::new();
        for (n, note) in notes.iter().enumerate() {
            if last.get(&note.key) != Some(&n) {
                continue;
            }
            let result = match self.ledger.put_meta(&note.key, note.value.as_deref()) {
                Ok(()) => Ok(()),
                Err(CommitError::Fatal(why)) => {
                    (self.fatal)(&why);
                    Err(why)
                }
                Err(e) => {
                    // Who waits for a note hears that it was refused, and does without it.
                    if note.done.is_none() && self.refused.len() < REFUSED {
                        self.refused.insert(note.key.clone(), note.value.clone());
                    }
                    Err(e.to_string())
                }
            };
            results.insert(note.key.clone(), result);
        }
        for note in notes {
            if let (Some(done), Some(result)) = (note.done, results.get(&note.key)) {
                let _ = done.send(result.clone());
            }
        }
    }
}

fn take(job: LedgerOrder, groups: &mut Vec<WriteGroup>, notes: &mut Vec<Note>) -> bool {
    match job {
        LedgerOrder::Commit(g) => groups.push(g),
        LedgerOrder::Note(n) => notes.push(n),
        LedgerOrder::Stop => return true,
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::DriverWork;
    use filch_ledger::{LedgerError, LedgerReader, ReplayStats};
    use filch_types::JobId;
    use filch_types::fact::SignedFact;
    use filch_types::sign::Sig;

    #[test]
    fn only_full_result_batches_that_come_quickly_wait_for_more() {
        let group = |len| {
            let fact = SignedFact { bytes: vec![0; len], sig: Sig([0; 64]) };
            let records = vec![Record::Fact(JobId([1; 32]), fact.id(), fact)];
            WriteGroup { ticket: Ticket(0), blobs: vec![], records }
        };
        let (mut pace, now, full) = (LastFullBatch::default(), Instant::now(), RESULT_BATCH_BYTES);
        let mut waits = |lens: &[usize], at| {
            pace.linger(&Vec::from_iter(lens.iter().copied().map(group)), at).is_some()
        };
        assert!(!waits(&[full], now), "the first one");
        assert!(waits(&[full], now) && waits(&[full; TOGETHER - 1], now));
        assert!(!waits(&[full; TOGETHER], now));
        assert!(!waits(&[full, 100], now) && !waits(&[100, full], now) && !waits(&[], now));
        assert!(!waits(&[full], now + LINGER), "after a pause");
    }

    /// Ledger that keeps nothing and reports a full disk for groups of more than `room` records.
    struct Small {
        room: usize,
        fatal: bool,
    }

    impl Ledger for Small {
        fn replay(&mut self, _: &mut dyn FnMut(Record)) -> Result<ReplayStats, LedgerError> {
            Ok(ReplayStats::default())
        }
        fn commit(&mut self, records: &[Record]) -> Result<(), CommitError> {
            match () {
                () if self.fatal => Err(CommitError::Fatal("fsync".into())),
                () if records.len() > self.room => Err(CommitError::Full("small".into())),
                () => Ok(()),
            }
        }
        fn put_meta(&mut self, _: &str, _: Option<&[u8]>) -> Result<(), CommitError> {
            Ok(())
        }
        fn reader(&self) -> Arc<dyn LedgerReader> {
            unreachable!("nobody reads")
        }
    }

    /// Runs groups, given as record counts, as one batch. Returns how each of them ended, in order.
    fn run(room: usize, fatal: bool, groups: &[usize]) -> (Vec<(u64, bool)>, bool, u64) {
        let dir = tempfile::tempdir().unwrap();
        let blobs = BlobStore::open(dir.path(), filch_blobs::Options::default()).unwrap();
        let (inbox, stats) = (Arc::new(Inbox::default()), Arc::new(Stats::default()));
        let died = Arc::new(std::sync::atomic::AtomicBool::new(false));
        let flag = died.clone();
        let ledger = Small { room, fatal };
        let on_fatal =
            Box::new(move |_: &str| flag.store(true, std::sync::atomic::Ordering::SeqCst));
        let (disk, body) =
            Disk::new(Box::new(ledger), blobs, inbox.clone(), stats.clone(), on_fatal);
        for (n, count) in groups.iter().enumerate() {
            let records =
                (0..*count).map(|r| Record::Round(JobId([n as u8; 32]), r as u32)).collect();
            disk.commit(Ticket(n as u64), Vec::new(), records);
        }
        disk.stop();
        body();
        let mut out = Vec::new();
        if inbox.waiting() > 0 {
            inbox.take(&mut out, 1000, None);
        }
        let ended = out.into_iter().filter_map(|w| match w {
            DriverWork::Input(Input::Committed(t)) => Some((t.0, true)),
            DriverWork::Input(Input::CommitFailed(t, _)) => Some((t.0, false)),
            _ => None,
        });
        (ended.collect(), died.load(std::sync::atomic::Ordering::SeqCst), stats.commits.get())
    }

    #[test]
    fn what_waits_is_one_transaction_and_is_answered_in_order() {
        let (ended, died, commits) = run(100, false, &[1, 2, 3]);
        assert_eq!(ended, [(0, true), (1, true), (2, true)]);
        assert!(!died);
        assert_eq!(commits, 1);
    }

    #[test]
    fn a_big_group_does_not_take_small_ones_down() {
        let (ended, died, commits) = run(3, false, &[1, 9, 3]);
        assert_eq!(ended, [(0, true), (1, false), (2, true)]);
        assert!(!died);
        assert_eq!(commits, 2);
    }

    #[test]
    fn a_failed_fsync_is_never_answered() {
        let (ended, died, _) = run(3, true, &[1]);
        assert!(ended.is_empty() && died);
    }
}
