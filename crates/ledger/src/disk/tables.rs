//! The tables and the format of their rows: `check (8) ‖ payload`. The check covers table, key and
//! payload.

use filch_types::record::Record;
use filch_types::sign::Sig;
use filch_types::{FactId, JobId, NodeId, SignedFact, SignedManifest};

use super::facts::{Changes, FactIndex};
use redb::{
    ReadOnlyTable, ReadTransaction, ReadableTable, Table, TableDefinition, TableError,
    WriteTransaction,
};

pub(super) type JobKey = &'static [u8; 32];
pub(super) type FactKey = &'static [u8; 64];
/// A job's id and the number of a fact, big-endian.
pub(super) type RowKey = &'static [u8; 40];
type Def<K> = TableDefinition<'static, K, &'static [u8]>;

pub(super) const MANIFESTS: Def<JobKey> = TableDefinition::new("manifests");
/// Facts by job and number, in the order of their arrival; see `facts`.
pub(super) const FACTS: Def<RowKey> = TableDefinition::new("facts");
pub(super) const OUTBOX: Def<FactKey> = TableDefinition::new("outbox");
pub(super) const HELD: Def<JobKey> = TableDefinition::new("held");
pub(super) const ROUNDS: Def<JobKey> = TableDefinition::new("rounds");
pub(super) const TOMBSTONES: Def<JobKey> = TableDefinition::new("tombstones");
/// Keepers of deleted jobs that are still to be told.
pub(super) const UNTOLD: Def<JobKey> = TableDefinition::new("untold");
pub(super) const META: Def<&'static str> = TableDefinition::new("meta");

/// A byte for each table. It is part of every check, so that a row is valid only in its own table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tag {
    Manifest = 1,
    Fact = 2,
    Outbox = 3,
    Held = 4,
    Round = 5,
    Tombstone = 6,
    Meta = 7,
    Untold = 8,
}

fn check(tag: Tag, key: &[u8], payload: &[u8]) -> [u8; 8] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&[tag as u8]).update(key).update(payload);
    let mut out = [0; 8];
    hasher.finalize_xof().fill(&mut out);
    out
}

/// Returns the bytes of a row.
pub(super) fn seal(tag: Tag, key: &[u8], payload: &[&[u8]]) -> Vec<u8> {
    let mut row = Vec::with_capacity(8 + payload.iter().map(|p| p.len()).sum::<usize>());
    row.extend_from_slice(&[0; 8]);
    payload.iter().for_each(|p| row.extend_from_slice(p));
    let (head, body) = row.split_at_mut(8);
    head.copy_from_slice(&check(tag, key, body));
    row
}

/// Writes a row of `META`.
pub(super) fn put_note(txn: &WriteTransaction, key: &str, value: &[u8]) -> Result<(), redb::Error> {
    txn.open_table(META)?.insert(key, seal(Tag::Meta, key.as_bytes(), &[value]).as_slice())?;
    Ok(())
}

/// Returns the payload of a row if its check is correct.
pub(super) fn unseal<'a>(tag: Tag, key: &[u8], row: &'a [u8]) -> Option<&'a [u8]> {
    let (head, body) = row.split_at_checked(8)?;
    (check(tag, key, body) == head).then_some(body)
}

fn signed(payload: &[u8]) -> Option<(Sig, Vec<u8>)> {
    let (sig, bytes) = payload.split_first_chunk::<64>()?;
    Some((Sig(*sig), bytes.to_vec()))
}

pub(super) fn manifest(job: JobId, row: &[u8]) -> Option<SignedManifest> {
    let (sig, bytes) = signed(unseal(Tag::Manifest, &job.0, row)?)?;
    Some(SignedManifest { bytes, sig }).filter(|m| m.job() == job)
}

pub(super) fn round(job: &[u8; 32], row: &[u8]) -> Option<u32> {
    unseal(Tag::Round, job, row)?.try_into().ok().map(u32::from_le_bytes)
}

pub(super) fn fact_key(job: JobId, id: FactId) -> [u8; 64] {
    let mut key = [0; 64];
    let (left, right) = key.split_at_mut(32);
    left.copy_from_slice(&job.0);
    right.copy_from_slice(&id.0);
    key
}

pub(super) fn row_key(job: JobId, number: u64) -> [u8; 40] {
    let mut key = [0; 40];
    let (left, right) = key.split_at_mut(32);
    left.copy_from_slice(&job.0);
    right.copy_from_slice(&number.to_be_bytes());
    key
}

/// Returns the fact in a row with its id, or `None` if the row is damaged or its id does not match
/// the fact.
pub(super) fn fact_row(key: &[u8; 40], row: &[u8]) -> Option<(JobId, FactId, SignedFact)> {
    let job = JobId(*key.first_chunk()?);
    let (sig, bytes) = signed(row.get(8..)?)?;
    let fact = SignedFact { bytes, sig };
    let id = fact.id();
    unseal(Tag::Fact, &fact_key(job, id), row)?;
    Some((job, id, fact))
}

/// Returns the record in a row, or `None` if the row is damaged or belongs to another key.
pub(super) fn record(tag: Tag, key: &[u8], row: &[u8]) -> Option<Record> {
    let job = JobId(*key.first_chunk()?);
    Some(match tag {
        Tag::Manifest => Record::Manifest(job, manifest(job, row)?),
        Tag::Fact => {
            let (_, id, fact) = fact_row(key.try_into().ok()?, row)?;
            Record::Fact(job, id, fact)
        }
        Tag::Round => Record::Round(job, round(&job.0, row)?),
        Tag::Tombstone => {
            let (sig, bytes) = signed(unseal(tag, key, row)?)?;
            Record::Forget(job, SignedFact { bytes, sig })
        }
        Tag::Untold => {
            let keepers = unseal(tag, key, row)?.as_chunks().0;
            Record::Untold(job, keepers.iter().copied().map(NodeId).collect())
        }
        Tag::Outbox if unseal(tag, key, row).is_some() => {
            Record::Outbox(job, FactId(*key.last_chunk()?))
        }
        Tag::Held if unseal(tag, key, row).is_some() => Record::Held(job),
        Tag::Outbox | Tag::Held | Tag::Meta => return None,
    })
}

/// All tables for records, open for writing.
pub(super) struct Writing<'t> {
    manifests: Table<'t, JobKey, &'static [u8]>,
    facts: Table<'t, RowKey, &'static [u8]>,
    outbox: Table<'t, FactKey, &'static [u8]>,
    held: Table<'t, JobKey, &'static [u8]>,
    rounds: Table<'t, JobKey, &'static [u8]>,
    tombstones: Table<'t, JobKey, &'static [u8]>,
    untold: Table<'t, JobKey, &'static [u8]>,
    index: &'t FactIndex,
    pub(super) changes: Changes,
}

impl<'t> Writing<'t> {
    pub(super) fn open(
        txn: &'t WriteTransaction,
        index: &'t FactIndex,
    ) -> Result<Self, TableError> {
        Ok(Self {
            index,
            changes: Changes { next: index.next, ..Changes::default() },
            manifests: txn.open_table(MANIFESTS)?,
            facts: txn.open_table(FACTS)?,
            outbox: txn.open_table(OUTBOX)?,
            held: txn.open_table(HELD)?,
            rounds: txn.open_table(ROUNDS)?,
            tombstones: txn.open_table(TOMBSTONES)?,
            untold: txn.open_table(UNTOLD)?,
        })
    }

    pub(super) fn apply(&mut self, record: &Record) -> Result<(), redb::Error> {
        match record {
            Record::Manifest(job, m) => {
                let row = seal(Tag::Manifest, &job.0, &[&m.sig.0, &m.bytes]);
                self.manifests.insert(&job.0, row.as_slice())?;
            }
            Record::Held(job) => {
                self.held.insert(&job.0, seal(Tag::Held, &job.0, &[]).as_slice())?;
            }
            Record::Fact(job, id, f) => self.put_fact(*job, *id, f)?,
            Record::Outbox(job, id) => {
                let key = fact_key(*job, *id);
                self.outbox.insert(&key, seal(Tag::Outbox, &key, &[]).as_slice())?;
            }
            Record::OutboxDone(job, id) => {
                self.outbox.remove(&fact_key(*job, *id))?;
            }
            Record::Lost(job, id) => {
                if let Some(number) = self.find(*job, *id)? {
                    self.facts.remove(&row_key(*job, number))?;
                    self.changes.facts.insert((*job, *id), None);
                }
                self.outbox.remove(&fact_key(*job, *id))?;
            }
            Record::Round(job, new) => {
                let old = self.rounds.get(&job.0)?.and_then(|row| round(&job.0, row.value()));
                let new = old.map_or(*new, |old| old.max(*new));
                self.rounds
                    .insert(&job.0, seal(Tag::Round, &job.0, &[&new.to_le_bytes()]).as_slice())?;
            }
            Record::Drop(job) => self.drop_job(*job)?,
            Record::Forget(job, f) => {
                self.drop_job(*job)?;
                let row = seal(Tag::Tombstone, &job.0, &[&f.sig.0, &f.bytes]);
                self.tombstones.insert(&job.0, row.as_slice())?;
            }
            Record::Untold(job, keepers) if keepers.is_empty() => drop(self.untold.remove(&job.0)?),
            Record::Untold(job, keepers) => {
                let keepers = Vec::from_iter(keepers.iter().map(|node| &node.0[..]));
                self.untold.insert(&job.0, seal(Tag::Untold, &job.0, &keepers).as_slice())?;
            }
            Record::Expire(job) => {
                self.tombstones.remove(&job.0)?;
                self.untold.remove(&job.0)?;
            }
        }
        Ok(())
    }

    fn put_fact(&mut self, job: JobId, id: FactId, f: &SignedFact) -> Result<(), redb::Error> {
        let number = match self.find(job, id)? {
            Some(number) => number,
            None => {
                let number = self.changes.next;
                self.changes.next += 1;
                self.changes.facts.insert((job, id), Some(number));
                number
            }
        };
        let row = seal(Tag::Fact, &fact_key(job, id), &[&f.sig.0, &f.bytes]);
        self.facts.insert(&row_key(job, number), row.as_slice())?;
        Ok(())
    }

    /// Returns the number of a fact if it is stored.
    fn find(&self, job: JobId, id: FactId) -> Result<Option<u64>, redb::Error> {
        if let Some(number) = self.changes.facts.get(&(job, id)) {
            return Ok(*number);
        }
        let Some(number) = self.index.places.get(&(job, id)) else { return Ok(None) };
        let key = row_key(job, *number);
        let row = self.facts.get(&key)?;
        let fact = row.and_then(|row| fact_row(&key, row.value()));
        Ok(fact.filter(|(_, found, ..)| *found == id).map(|_| *number))
    }

    fn drop_job(&mut self, job: JobId) -> Result<(), redb::Error> {
        self.manifests.remove(&job.0)?;
        self.held.remove(&job.0)?;
        self.rounds.remove(&job.0)?;
        let changes = &mut self.changes.facts;
        let rows = (row_key(job, 0), row_key(job, u64::MAX));
        self.facts.retain_in::<&[u8; 40], _>(&rows.0..=&rows.1, |_, row| {
            let id = row.get(8 + 64..).map(FactId::of);
            changes.extend(id.map(|id| ((job, id), None)));
            false
        })?;
        let all = (fact_key(job, FactId([0; 32])), fact_key(job, FactId([0xff; 32])));
        self.outbox.retain_in::<&[u8; 64], _>(&all.0..=&all.1, |_, _| false)?;
        Ok(())
    }

    /// Removes a damaged row, unless an intact one has replaced it.
    pub(super) fn drop_row(&mut self, row: &BadRow) -> Result<(), redb::Error> {
        match row.tag {
            Tag::Manifest => drop_bad(&mut self.manifests, row),
            Tag::Held => drop_bad(&mut self.held, row),
            Tag::Round => drop_bad(&mut self.rounds, row),
            Tag::Tombstone => drop_bad(&mut self.tombstones, row),
            Tag::Untold => drop_bad(&mut self.untold, row),
            Tag::Fact => drop_bad(&mut self.facts, row),
            Tag::Outbox => drop_bad(&mut self.outbox, row),
            Tag::Meta => Ok(()),
        }
    }
}

fn drop_bad<const N: usize>(
    table: &mut Table<'_, &'static [u8; N], &'static [u8]>,
    row: &BadRow,
) -> Result<(), redb::Error> {
    let Ok(key) = <&[u8; N]>::try_from(&row.key[..]) else { return Ok(()) };
    let bad = table.get(key)?.is_some_and(|found| !is_good(row.tag, key, found.value()));
    if bad {
        table.remove(key)?;
    }
    Ok(())
}

/// Returns true if a row can be handed out.
pub(super) fn is_good(tag: Tag, key: &[u8], row: &[u8]) -> bool {
    match tag {
        Tag::Meta => unseal(tag, key, row).is_some(),
        _ => record(tag, key, row).is_some(),
    }
}

/// A damaged row, to be removed with the next commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BadRow {
    pub(super) tag: Tag,
    pub(super) key: Vec<u8>,
}

/// Opens a table for reading. Returns `None` if it was never written.
pub(super) fn reading<K: redb::Key>(
    txn: &ReadTransaction,
    def: Def<K>,
) -> Result<Option<ReadOnlyTable<K, &'static [u8]>>, TableError> {
    match txn.open_table(def) {
        Ok(table) => Ok(Some(table)),
        Err(TableError::TableDoesNotExist(_)) => Ok(None),
        Err(e) => Err(e),
    }
}
