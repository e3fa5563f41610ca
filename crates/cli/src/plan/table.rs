//! The values of all tasks, from their sources.

use std::collections::BTreeMap;

use filch_client::{JobBuilder, Rows};

use super::PlanError;
use super::array::Array;
use super::names::Names;
use super::read::Reading;
use super::sources::{Kind, Record, Source, product};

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

/// Maximum number of bytes of values in one command line. A shell takes lines of 128 KiB, and the names of a thousand variables take 30.
const LINE: usize = 98_000;

/// Numbers of the tasks of a command, from 1, and the tasks that need not run because a log lists them.
#[derive(Debug, Default)]
pub(crate) struct Numbering {
    /// Tasks that the log lists, with whether they succeeded.
    pub(crate) logged: BTreeMap<u32, bool>,
    /// Number of the last task that was read, whether or not it was left out.
    pub(crate) last: u32,
    /// Number of tasks that were left out although they had failed.
    pub(crate) failed: u32,
    /// Tasks that were left out, as long as somebody looks at them.
    pub(crate) left: Option<Rows>,
}

impl Numbering {
    /// Adds the next task to the rows, unless it is left out.
    fn push(&mut self, rows: &mut Rows, values: &[String]) -> Result<(), PlanError> {
        self.last = self.last.saturating_add(1);
        let logged = self.logged.get(&self.last);
        self.failed += u32::from(logged == Some(&false));
        let rows = if logged.is_some() { self.left.as_mut() } else { Some(rows) };
        Ok(rows.map_or(Ok(()), |rows| rows.push_as(self.last - 1, values))?)
    }
}

/// The tasks of a job or a step, and what their placeholders can name.
#[derive(Clone, Debug)]
pub(crate) struct Table {
    pub(crate) rows: Rows,
    /// The numbers, if they are all that there is. There are no rows then.
    array: Option<Array>,
    pub(crate) names: Names,
}

impl Table {
    /// Reads the next tasks.
    pub(crate) fn read(
        sources: &[Source],
        how: &Reading,
        chunk: Chunk,
        numbering: &mut Numbering,
    ) -> Result<Self, PlanError> {
        if let [Source { kind: Kind::Numbers(numbers), .. }] = sources
            && let [array] = **numbers
            && chunk == Chunk::One
            && !how.shuffle
            && numbering.logged.is_empty()
        {
            let names = Names { width: 1, tasks: array.count, ..Names::default() };
            return Ok(Self { rows: Rows::default(), array: Some(array), names });
        }
        let (mut rows, mut held) = (Rows::default(), Vec::<Record>::new());
        let columns = product(sources, how, &mut |values| {
            match chunk {
                Chunk::One if !how.shuffle => return numbering.push(&mut rows, values),
                Chunk::Count(0) => return numbering.push(&mut rows, values),
                _ => held.push(values.to_vec()),
            }
            if chunk == Chunk::Count(held.len()) && !how.shuffle {
                numbering.push(&mut rows, &std::mem::take(&mut held).concat())?;
            }
            Ok(())
        })?;
        if how.shuffle {
            shuffled(&mut held);
        }
        chunks(&held, chunk).try_for_each(|now| numbering.push(&mut rows, &now.concat()))?;
        Self::of(rows, columns, sources, chunk)
    }

    /// Returns so many next tasks without values.
    pub(crate) fn of_pieces(count: usize, numbering: &mut Numbering) -> Result<Self, PlanError> {
        let mut rows = Rows::default();
        (0..count).try_for_each(|_| numbering.push(&mut rows, &[]))?;
        Self::of(rows, Vec::new(), &[], Chunk::One)
    }

    /// Returns the table of rows from these sources. A command gets single numbers only where it names them.
    pub(crate) fn of(
        mut rows: Rows,
        columns: Vec<String>,
        sources: &[Source],
        chunk: Chunk,
    ) -> Result<Self, PlanError> {
        let is_grouped = !matches!(chunk, Chunk::One | Chunk::Count(1));
        let are_numbers = sources.iter().all(|s| matches!(s.kind, Kind::Numbers(_)));
        rows.only_named = chunk == Chunk::Count(0) || are_numbers && !is_grouped;
        rows.name(if is_grouped { &[] } else { &columns })?;
        let names = Names {
            columns,
            is_grouped,
            width: rows.width,
            ragged: rows.ragged,
            tasks: rows.count(),
            replace: None,
        };
        Ok(Self { rows, array: None, names })
    }

    /// Lets placeholders name the columns that the rows before these had, too.
    pub(crate) fn widened_to(mut self, before: &Names) -> Self {
        if before.width > self.names.width {
            (self.rows.width, self.rows.ragged) = (before.width, true);
            (self.names.width, self.names.ragged) = (before.width, true);
        }
        self
    }

    /// Gives a job these tasks.
    pub(crate) fn add_to(self, job: JobBuilder) -> JobBuilder {
        match self.array {
            Some(Array { first, step, count }) => job.array(first, step, count),
            None => job.rows(self.rows),
        }
    }
}

/// Returns the records of one task after another.
fn chunks(mut rest: &[Record], chunk: Chunk) -> impl Iterator<Item = &[Record]> {
    let (most, line) = match chunk {
        Chunk::One => (1, LINE),
        Chunk::Count(n) => (n, usize::MAX),
        Chunk::Spread(slots) => (rest.len().div_ceil(slots.max(1)), LINE),
        Chunk::Full => (usize::MAX, LINE),
    };
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fit = rest.iter().take(most).take_while(|record| {
            bytes += record.iter().map(|value| filch_types::shell::room_for(value)).sum::<usize>();
            bytes <= line
        });
        rest.split_off(..fit.count().max(1))
    })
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

    fn widths(count: usize, chunk: Chunk, shuffle: bool) -> (u32, usize) {
        let values = Kind::Values((0..count).map(|n| n.to_string()).collect());
        let how = Reading { shuffle, ..Reading::default() };
        let table = Table::read(&[values.into()], &how, chunk, &mut Numbering::default()).unwrap();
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
    }

    #[test]
    fn logged_tasks_are_left_out_and_keep_their_numbers() {
        let logged = [(1, true), (3, false)].into();
        let mut numbering =
            Numbering { logged, left: Some(Rows::default()), ..Numbering::default() };
        let counts =
            [1, 3].map(|count| Table::of_pieces(count, &mut numbering).unwrap().names.tasks);
        assert_eq!((counts, numbering.last, numbering.failed), ([0, 2], 4, 1));
        assert_eq!(numbering.left.unwrap().count(), 2);
    }
}
