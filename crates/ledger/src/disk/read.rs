//! Reads: the replay and single rows. Every row is checked.

use std::sync::PoisonError;

use filch_types::record::Record;
use filch_types::{FactId, JobId, SignedFact, SignedManifest};
use redb::{ReadTransaction, ReadableTable, TableDefinition};

use super::Shared;
use super::facts::FactIndex;
use super::tables::{self, Tag, fact_row, manifest, reading, record, row_key, unseal};
use crate::{LedgerError, LedgerReader, ReplayStats};

impl From<redb::Error> for LedgerError {
    fn from(e: redb::Error) -> Self {
        match e {
            e if filch_disk::only_full(&e) => LedgerError::Full(e.to_string()),
            other => LedgerError::Storage(other.to_string()),
        }
    }
}

type Rows<const N: usize> = TableDefinition<'static, &'static [u8; N], &'static [u8]>;

struct Replay<'a> {
    shared: &'a Shared,
    txn: &'a ReadTransaction,
    dropped: u64,
    /// The places of the facts that were passed on.
    index: FactIndex,
    sink: &'a mut dyn FnMut(Record),
}

impl Replay<'_> {
    /// Passes on the records of one table. Returns their number.
    fn table<const N: usize>(&mut self, rows: Rows<N>, tag: Tag) -> Result<u64, redb::Error> {
        let Some(table) = reading(self.txn, rows)? else { return Ok(0) };
        let mut count = 0;
        for row in table.iter()? {
            let (key, value) = row?;
            let Some(record) = record(tag, key.value(), value.value()) else {
                self.dropped += 1;
                self.shared.note_bad(tag, key.value());
                continue;
            };
            if let (Record::Fact(job, id, _), Some(number)) = (&record, key.value().last_chunk()) {
                self.index.insert(*job, *id, u64::from_be_bytes(*number));
            }
            count += 1;
            (self.sink)(record);
        }
        Ok(count)
    }

    fn run(mut self) -> Result<ReplayStats, redb::Error> {
        let stats = ReplayStats {
            manifests: self.table(tables::MANIFESTS, Tag::Manifest)?,
            held: self.table(tables::HELD, Tag::Held)?,
            facts: self.table(tables::FACTS, Tag::Fact)?,
            rounds: self.table(tables::ROUNDS, Tag::Round)?,
            outbox: self.table(tables::OUTBOX, Tag::Outbox)?,
            tombstones: self.table(tables::TOMBSTONES, Tag::Tombstone)?,
            untold: self.table(tables::UNTOLD, Tag::Untold)?,
            dropped: self.dropped,
        };
        *self.shared.facts.write().unwrap_or_else(PoisonError::into_inner) = Some(self.index);
        Ok(stats)
    }
}

impl Shared {
    fn read<T>(
        &self,
        read: impl FnOnce(&ReadTransaction) -> Result<T, redb::Error>,
    ) -> Result<T, LedgerError> {
        Ok(self.db.read(read)?)
    }

    fn pass<'a>(&'a self, txn: &'a ReadTransaction, sink: &'a mut dyn FnMut(Record)) -> Replay<'a> {
        Replay { shared: self, txn, dropped: 0, index: FactIndex::default(), sink }
    }

    pub(super) fn replay(&self, sink: &mut dyn FnMut(Record)) -> Result<ReplayStats, LedgerError> {
        let stats = self.read(|txn| self.pass(txn, sink).run())?;
        if stats.dropped > 0 {
            tracing::warn!(
                rows = stats.dropped,
                "ledger rows did not match their check and were dropped"
            );
        }
        Ok(stats)
    }

    fn get<T, const N: usize>(
        &self,
        rows: Rows<N>,
        tag: Tag,
        key: &[u8; N],
        decode: impl FnOnce(&[u8]) -> Option<T>,
    ) -> Result<Option<T>, LedgerError> {
        self.read(|txn| {
            let Some(table) = reading(txn, rows)? else { return Ok(None) };
            let Some(row) = table.get(key)? else { return Ok(None) };
            let value = decode(row.value());
            if value.is_none() {
                tracing::warn!(?tag, "a ledger row did not match its check and is dropped");
                self.note_bad(tag, key);
            }
            Ok(value)
        })
    }
}

impl Shared {
    /// Builds the index of facts unless a replay has done so already.
    pub(super) fn find_facts(&self) -> Result<(), LedgerError> {
        if self.facts.read().unwrap_or_else(PoisonError::into_inner).is_some() {
            return Ok(());
        }
        // Locked for the whole pass, so that no commit changes the rows meanwhile.
        let mut index = self.facts.write().unwrap_or_else(PoisonError::into_inner);
        if index.is_none() {
            *index = Some(self.read(|txn| {
                let mut sink = |_| {};
                let mut pass = self.pass(txn, &mut sink);
                pass.table(tables::FACTS, Tag::Fact)?;
                Ok(pass.index)
            })?);
        }
        Ok(())
    }
}

impl LedgerReader for Shared {
    fn fact(&self, job: JobId, id: FactId) -> Result<Option<SignedFact>, LedgerError> {
        self.find_facts()?;
        let index = self.facts.read().unwrap_or_else(PoisonError::into_inner);
        let place = index.as_ref().and_then(|index| index.places.get(&(job, id)).copied());
        drop(index);
        let Some(number) = place else { return Ok(None) };
        let key = row_key(job, number);
        let found = self.get(tables::FACTS, Tag::Fact, &key, |row| fact_row(&key, row))?;
        if let Some((.., fact)) = found.filter(|(_, found, ..)| *found == id) {
            return Ok(Some(fact));
        }
        // Reported only once: an intact copy from a peer gets another place.
        if let Some(index) = &mut *self.facts.write().unwrap_or_else(PoisonError::into_inner)
            && index.places.remove(&(job, id)).is_some()
            && !self.is_noted(&key)
        {
            self.tell(job);
        }
        Ok(None)
    }

    fn facts(
        &self,
        job: JobId,
        sink: &mut dyn FnMut(FactId, SignedFact),
    ) -> Result<(), LedgerError> {
        self.read(|txn| {
            let Some(table) = reading(txn, tables::FACTS)? else { return Ok(()) };
            for row in table.range::<&[u8; 40]>(&row_key(job, 0)..=&row_key(job, u64::MAX))? {
                let (key, value) = row?;
                match fact_row(key.value(), value.value()) {
                    Some((_, id, fact)) => sink(id, fact),
                    None => self.note_bad(Tag::Fact, key.value()),
                }
            }
            Ok(())
        })
    }

    fn manifest(&self, job: JobId) -> Result<Option<SignedManifest>, LedgerError> {
        self.get(tables::MANIFESTS, Tag::Manifest, &job.0, |row| manifest(job, row))
    }

    fn meta(&self, key: &str) -> Result<Option<Vec<u8>>, LedgerError> {
        self.read(|txn| {
            let Some(table) = reading(txn, tables::META)? else { return Ok(None) };
            let row = table.get(key)?;
            Ok(row
                .and_then(|row| unseal(Tag::Meta, key.as_bytes(), row.value()).map(<[u8]>::to_vec)))
        })
    }

    fn metas(&self, prefix: &str) -> Result<Vec<(String, Vec<u8>)>, LedgerError> {
        self.read(|txn| {
            let Some(table) = reading(txn, tables::META)? else { return Ok(Vec::new()) };
            let mut found = Vec::new();
            for row in table.range(prefix..)? {
                let (key, value) = row?;
                let key = key.value();
                if !key.starts_with(prefix) {
                    break;
                }
                if let Some(value) = unseal(Tag::Meta, key.as_bytes(), value.value()) {
                    found.push((key.to_owned(), value.to_vec()));
                }
            }
            Ok(found)
        })
    }
}
