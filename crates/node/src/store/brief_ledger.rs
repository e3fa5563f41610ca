//! The ledger of a private node, which has no next start. It keeps only facts, since nothing else is read while a node runs, and the latest
//! ones in memory: a call of a Python function then waits for no transaction and no other thread.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use filch_ledger::{CommitError, Ledger, LedgerError, LedgerReader, ReplayStats};
use filch_types::record::Record;
use filch_types::{FactId, JobId, SignedFact, SignedManifest};
use parking_lot::Mutex;

/// Maximum size of the facts in memory, in bytes. Then they go to the disk, all at once.
const MAX_BYTES: usize = 1024 * 1024;
/// Bytes that a fact takes in memory beyond its own.
const OVERHEAD: usize = 200;

/// A ledger on disk, with the latest facts in front of it.
pub struct BriefLedger {
    disk: Box<dyn Ledger>,
    latest: Arc<LatestFacts>,
}

/// Facts that are not on the disk. Reads go on to the disk.
pub struct LatestFacts {
    kept: Mutex<InMemory>,
    disk: Arc<dyn LedgerReader>,
}

#[derive(Default)]
struct InMemory {
    facts: BTreeMap<(JobId, FactId), SignedFact>,
    /// Size of all that came since memory was last empty.
    bytes: usize,
    /// Jobs with facts on the disk.
    on_disk: HashSet<JobId>,
}

impl BriefLedger {
    pub fn new(disk: Box<dyn Ledger>) -> Self {
        let latest = Arc::new(LatestFacts { kept: Mutex::default(), disk: disk.reader() });
        Self { disk, latest }
    }

    /// Returns the part that takes records in any thread, as long as no commit is under way.
    pub fn latest(&self) -> Arc<LatestFacts> {
        self.latest.clone()
    }

    /// Moves the facts from memory to the disk. They stay if that is full.
    fn spill(&mut self) -> Result<(), CommitError> {
        let record = |(&(job, id), fact): (&(JobId, FactId), &SignedFact)| {
            Record::Fact(job, id, fact.clone())
        };
        let facts: Vec<Record> = self.latest.kept.lock().facts.iter().map(record).collect();
        self.write(&facts)?;
        let mut kept = self.latest.kept.lock();
        (kept.facts, kept.bytes) = Default::default();
        Ok(())
    }

    /// Commits records on the disk.
    fn write(&mut self, records: &[Record]) -> Result<(), CommitError> {
        self.disk.commit(records)?;
        let mut kept = self.latest.kept.lock();
        for record in records {
            kept.remove(record);
            match record {
                Record::Fact(job, ..) => kept.on_disk.insert(*job),
                Record::Drop(job) => kept.on_disk.remove(job),
                _ => false,
            };
        }
        Ok(())
    }
}

impl LatestFacts {
    /// Commits records without the disk. Returns false, and has changed nothing, if they do not fit or remove something from the disk.
    pub fn take(&self, records: &[Record]) -> bool {
        let bytes = |record: &Record| match record {
            Record::Fact(.., fact) => fact.bytes.len() + OVERHEAD,
            _ => 0,
        };
        let mut kept = self.kept.lock();
        let bytes = kept.bytes + records.iter().map(bytes).sum::<usize>();
        if bytes > MAX_BYTES
            || records.iter().any(|r| removes(r) && kept.on_disk.contains(&r.job()))
        {
            return false;
        }
        kept.bytes = bytes;
        for record in records {
            kept.remove(record);
            if let Record::Fact(job, id, fact) = record {
                kept.facts.insert((*job, *id), fact.clone());
            }
        }
        true
    }
}

impl InMemory {
    fn of(&self, job: JobId) -> impl Iterator<Item = (FactId, &SignedFact)> {
        let all = self.facts.range((job, FactId([0; 32]))..=(job, FactId([u8::MAX; 32])));
        all.map(|((_, id), fact)| (*id, fact))
    }

    fn remove(&mut self, record: &Record) {
        let gone = match record {
            Record::Drop(job) | Record::Forget(job, _) => self.of(*job).map(|(id, _)| id).collect(),
            Record::Lost(_, id) => vec![*id],
            _ => Vec::new(),
        };
        for id in gone {
            self.facts.remove(&(record.job(), id));
        }
    }
}

fn removes(record: &Record) -> bool {
    matches!(record, Record::Drop(_) | Record::Forget(..) | Record::Lost(..))
}

impl Ledger for BriefLedger {
    fn replay(&mut self, sink: &mut dyn FnMut(Record)) -> Result<ReplayStats, LedgerError> {
        self.disk.replay(sink)
    }

    fn commit(&mut self, records: &[Record]) -> Result<(), CommitError> {
        if self.latest.take(records) {
            return Ok(());
        }
        // A full disk may still take records that end a job.
        if let Err(fatal @ CommitError::Fatal(_)) = self.spill() {
            return Err(fatal);
        }
        let read = |record: &Record| match record {
            Record::Forget(job, _) => Some(Record::Drop(*job)),
            Record::Fact(..) | Record::Drop(_) | Record::Lost(..) => Some(record.clone()),
            _ => None,
        };
        self.write(&Vec::from_iter(records.iter().filter_map(read)))
    }

    fn put_meta(&mut self, key: &str, value: Option<&[u8]>) -> Result<(), CommitError> {
        self.disk.put_meta(key, value)
    }

    fn reader(&self) -> Arc<dyn LedgerReader> {
        self.latest.clone()
    }
}

// A fact leaves memory only when the disk has it, so memory is read first.
impl LedgerReader for LatestFacts {
    fn fact(&self, job: JobId, id: FactId) -> Result<Option<SignedFact>, LedgerError> {
        let kept = self.kept.lock().facts.get(&(job, id)).cloned();
        kept.map_or_else(|| self.disk.fact(job, id), |fact| Ok(Some(fact)))
    }

    fn facts(
        &self,
        job: JobId,
        sink: &mut dyn FnMut(FactId, SignedFact),
    ) -> Result<(), LedgerError> {
        let mut kept: BTreeMap<FactId, SignedFact> =
            self.kept.lock().of(job).map(|(id, fact)| (id, fact.clone())).collect();
        self.disk.facts(job, &mut |id, fact| {
            kept.remove(&id);
            sink(id, fact);
        })?;
        kept.into_iter().for_each(|(id, fact)| sink(id, fact));
        Ok(())
    }

    fn manifest(&self, _: JobId) -> Result<Option<SignedManifest>, LedgerError> {
        Ok(None)
    }

    fn meta(&self, key: &str) -> Result<Option<Vec<u8>>, LedgerError> {
        self.disk.meta(key)
    }

    fn metas(&self, prefix: &str) -> Result<Vec<(String, Vec<u8>)>, LedgerError> {
        self.disk.metas(prefix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use filch_ledger::RedbLedger;
    use filch_types::sign::Sig;

    fn fact(n: u32) -> SignedFact {
        SignedFact { bytes: n.to_le_bytes().repeat(1000), sig: Sig([0; 64]) }
    }

    fn count(reader: &dyn LedgerReader, job: JobId) -> usize {
        let mut count = 0;
        reader.facts(job, &mut |_, _| count += 1).unwrap();
        count
    }

    #[test]
    fn each_fact_is_read_once_from_memory_or_disk_until_it_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let disk = RedbLedger::open(&dir.path().join("ledger")).unwrap();
        let on_disk = disk.reader();
        let mut ledger = BriefLedger::new(Box::new(disk));
        let (reader, jobs) = (ledger.reader(), [JobId([1; 32]), JobId([2; 32])]);
        let record = |n: u32| Record::Fact(jobs[n as usize % 2], fact(n).id(), fact(n));
        for n in (0..600).chain([0]) {
            ledger.commit(&[Record::Round(jobs[0], n), record(n)]).unwrap();
            assert_eq!(reader.fact(jobs[n as usize % 2], fact(n).id()).unwrap(), Some(fact(n)));
        }
        assert!((200..300).contains(&count(&*on_disk, jobs[0])), "the latest are in memory");
        assert_eq!(jobs.map(|job| count(&*reader, job)), [300, 300]);
        ledger.commit(&[Record::Lost(jobs[1], fact(599).id())]).unwrap();
        ledger.commit(&[record(600)]).unwrap();
        ledger.commit(&[Record::Drop(jobs[0])]).unwrap();
        assert_eq!(jobs.map(|job| count(&*reader, job)), [0, 299]);
        // A new job begins like this.
        assert!(ledger.latest().take(&[Record::Drop(jobs[0]), record(0)]));
        assert_eq!((count(&*reader, jobs[0]), count(&*on_disk, jobs[0])), (1, 0));
    }
}
