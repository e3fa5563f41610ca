//! Values of the tasks of a job, encoded as they arrive.

use bytes::Bytes;
use filch_types::items::{Item, Reader, Writer};
use filch_types::limits;

use super::implicit_inputs::above;
use super::{JobError, JobErrorKind};

/// One row for each task, with one value for each source. Ten million rows are one piece of memory. A
/// placeholder for a value that a row lacks stands for nothing.
#[derive(Clone, Debug, Default)]
pub struct Rows {
    writer: Writer,
    item: Item,
    /// Largest number of values of a task.
    pub width: usize,
    /// True if tasks differ in their number of values.
    pub ragged: bool,
    /// True if a command gets only the values that it names.
    pub only_named: bool,
    /// Largest number of directories that a value leads up.
    pub(super) above: usize,
}

impl Rows {
    /// Names the values, in their order, for those who look at the tasks. Values without a name have an
    /// empty one.
    pub fn name(&mut self, names: &[String]) -> Result<(), JobError> {
        Ok(self.writer.name(names)?)
    }
    /// Adds a task with these values.
    pub fn push<S: AsRef<str>>(&mut self, values: &[S]) -> Result<(), JobError> {
        self.push_as(self.count(), values)
    }
    /// Adds a task with this number for `{#}`, from 0.
    pub fn push_as<S: AsRef<str>>(&mut self, number: u32, values: &[S]) -> Result<(), JobError> {
        let task = self.count();
        if task >= limits::MAX_TASKS {
            return Err(JobError::too_many(u64::from(task) + 1));
        }
        if values.iter().any(|v| v.as_ref().len() > limits::MAX_TEXT) {
            let why =
                format!("a value of task {task} is longer than {} KiB", limits::MAX_TEXT / 1024);
            return Err(JobErrorKind::TooLong.error("", why));
        }
        self.ragged |= task > 0 && values.len() != self.width;
        self.width = self.width.max(values.len());
        self.item.number = (number != task).then_some(number);
        self.item.values.resize(values.len(), String::new());
        for (to, from) in self.item.values.iter_mut().zip(values) {
            self.above = self.above.max(above(from.as_ref()));
            to.clear();
            to.push_str(from.as_ref());
        }
        Ok(self.writer.push(&self.item)?)
    }
    /// Returns the number of tasks so far.
    pub fn count(&self) -> u32 {
        self.writer.count()
    }
    pub(super) fn finish(self) -> Result<Reader<Bytes>, JobError> {
        Ok(Reader::new(self.writer.finish().into())?)
    }
}
