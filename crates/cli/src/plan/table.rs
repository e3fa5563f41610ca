//! The values of all tasks, from their sources.

use filch_client::Rows;

use super::completed::Done;
use super::names::Names;
use super::read::Reading;
use super::sources::{Source, product};
use super::{PlanError, sources::Record};

/// Number of values that each task gets from one source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Chunk {
    #[default]
    One,
    /// So many, and fewer for the last task. With 0, the command gets none.
    Count(usize),
    /// An even share for this number of slots, but not more than fit a command line.
    Spread(usize),
    /// As many as fit a command line.
    Full,
}

/// Maximum number of bytes of values in one command line. A shell takes lines of 128 KiB.
const LINE: usize = 100_000;

#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) rows: Rows,
    pub(crate) names: Names,
}

/// The tasks that are made of the rows, and their order.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Order<'a> {
    pub(crate) shuffle: bool,
    /// Tasks to leave out.
    pub(crate) done: &'a Done,
    /// Number of tasks before these.
    pub(crate) before: u32,
}

impl Order<'_> {
    /// Returns true if all tasks run in the order of their values.
    pub(crate) fn is_plain(&self) -> bool {
        !self.shuffle && self.done.is_empty()
    }
}

/// Rows with their numbers, without those that are left out.
struct Numbered<'a> {
    rows: Rows,
    next: u32,
    done: &'a Done,
}

impl Numbered<'_> {
    fn push(&mut self, values: &[String]) -> Result<(), PlanError> {
        self.next = self.next.saturating_add(1);
        if !self.done.has(self.next, values) {
            self.rows.push_as(self.next - 1, values)?;
        }
        Ok(())
    }
}

pub(crate) fn table(
    sources: &[Source],
    how: &Reading,
    chunk: Chunk,
    Order { shuffle, done, before }: Order<'_>,
) -> Result<Table, PlanError> {
    let mut rows = Numbered { rows: Rows::ragged(), next: before, done };
    let mut columns = Vec::new();
    if let (Chunk::One, false) = (chunk, shuffle) {
        columns = product(sources, how, &mut |values| rows.push(values))?;
    } else {
        let mut all: Vec<Record> = Vec::new();
        let mut held: Record = Vec::new();
        let mut many = 0;
        let named = product(sources, how, &mut |values| {
            match chunk {
                Chunk::Count(0) => rows.push(values)?,
                Chunk::Count(n) if !shuffle => {
                    held.extend_from_slice(values);
                    many += 1;
                    if many == n {
                        rows.push(&held)?;
                        held.clear();
                        many = 0;
                    }
                }
                _ => all.push(values.to_vec()),
            }
            Ok(())
        })?;
        if !held.is_empty() {
            rows.push(&held)?;
        }
        if shuffle {
            shuffled(&mut all);
        }
        chunked(&all, chunk, &mut rows)?;
        if chunk == Chunk::One {
            columns = named;
        }
    }
    let Numbered { mut rows, next, .. } = rows;
    done.note(&columns, next);
    if rows.count() == 0 && next > before {
        return Err(PlanError::Done(next));
    }
    if rows.count() == 0 {
        let names: Vec<String> = sources.iter().map(Source::name).collect();
        return Err(PlanError::Empty(names.join(" ")));
    }
    if chunk == Chunk::Count(0) {
        rows = rows.only_named();
    }
    rows.name(&columns)?;
    let (width, ragged, tasks) = (rows.width(), rows.differ(), rows.count());
    let names = Names { columns, width, ragged, tasks, last: next, replace: None };
    Ok(Table { rows, names })
}

/// Adds records to the rows, several in each.
fn chunked(all: &[Record], chunk: Chunk, rows: &mut Numbered<'_>) -> Result<(), PlanError> {
    let most = match chunk {
        Chunk::One => 1,
        Chunk::Count(n) => n.max(1),
        Chunk::Spread(slots) => all.len().div_ceil(slots.max(1)),
        Chunk::Full => usize::MAX,
    };
    let mut rest = all;
    while !rest.is_empty() {
        let mut bytes = 0;
        let fit = rest.iter().take(most).take_while(|record| {
            // Quotes and spaces count, too.
            bytes += record.iter().map(|value| value.len() + 3).sum::<usize>();
            bytes <= LINE
        });
        let (now, later) = rest.split_at(fit.count().max(1));
        rows.push(&now.concat())?;
        rest = later;
    }
    Ok(())
}

/// Puts records into a random order.
fn shuffled(all: &mut [Record]) {
    use std::hash::{BuildHasher, RandomState};
    let random = RandomState::new();
    for last in (1..all.len()).rev() {
        let draw = random.hash_one(last) % (last as u64 + 1);
        all.swap(last, usize::try_from(draw).unwrap_or(0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::sources::Kind;

    fn widths(count: usize, chunk: Chunk, shuffle: bool) -> (u32, usize) {
        let values = (0..count).map(|n| n.to_string()).collect();
        let order = Order { shuffle, done: &Done::default(), before: 0 };
        let table =
            table(&[Kind::Values(values).into()], &Reading::default(), chunk, order).unwrap();
        (table.rows.count(), table.names.width)
    }

    #[test]
    fn several_values_in_one_task() {
        for shuffle in [false, true] {
            assert_eq!(widths(7, Chunk::One, shuffle), (7, 1));
            assert_eq!(widths(7, Chunk::Count(3), shuffle), (3, 3));
            assert_eq!(widths(7, Chunk::Spread(3), shuffle), (3, 3));
            assert_eq!(widths(7, Chunk::Full, shuffle), (1, 7));
        }
        assert_eq!(widths(50_000, Chunk::Full, false).0, 4);
        let of = |values: Vec<String>, done: &[u32]| {
            let done = &Done::new(done.iter().map(|n| (*n, true)).collect());
            let order = Order { shuffle: false, done, before: 0 };
            table(&[Kind::Values(values).into()], &Reading::default(), Chunk::One, order)
        };
        assert!(matches!(of(vec![], &[]), Err(PlanError::Empty(_))));
        assert!(matches!(of(vec!["a".into()], &[1]), Err(PlanError::Done(1))));
        assert_eq!(of(vec!["a".into(), "b".into()], &[1]).unwrap().rows.count(), 1);
    }
}
