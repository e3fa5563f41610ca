//! Tasks that need not run because a log lists them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use filch_client::Rows;

/// Tasks to leave out, by their numbers from 1. Clones share what they find.
#[derive(Clone, Debug, Default)]
pub(crate) struct Done {
    /// Tasks that a log lists, with whether they succeeded.
    logged: Arc<BTreeMap<u32, bool>>,
    found: Arc<Mutex<Omissions>>,
}

/// What was learnt when tasks were left out.
#[derive(Debug, Default)]
struct Omissions {
    /// Tasks that were left out.
    left: Option<Rows>,
    /// True if the user knows that one of them was another task in the log.
    told: bool,
    /// Number of tasks that were left out although they had failed.
    failed: u32,
    /// Names of the columns of all tasks.
    columns: Vec<String>,
    /// Number of the last task that was read.
    last: u32,
}

impl Done {
    pub(crate) fn new(logged: BTreeMap<u32, bool>) -> Self {
        Self { logged: logged.into(), ..Self::default() }
    }

    fn found(&self) -> MutexGuard<'_, Omissions> {
        self.found.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns numbers and values of the tasks that were left out since the last call.
    pub(crate) fn take(&self) -> Option<Rows> {
        self.found().left.take()
    }

    /// Returns true the first time: one warning about other tasks is enough.
    pub(crate) fn is_news(&self) -> bool {
        !std::mem::replace(&mut self.found().told, true)
    }

    /// Returns how many tasks were left out although they had failed.
    pub(crate) fn failed(&self) -> u32 {
        self.found().failed
    }

    /// Returns the names of the columns of all tasks; there are none before they are read.
    pub(crate) fn columns(&self) -> Vec<String> {
        self.found().columns.clone()
    }

    /// Returns the number of the last task that was read, whether or not it was left out.
    pub(crate) fn last(&self) -> u32 {
        self.found().last
    }

    /// Notes the names of the columns, and the number of the last task that was read.
    pub(crate) fn note(&self, columns: &[String], last: u32) {
        let mut found = self.found();
        (found.columns, found.last) = (columns.to_vec(), last);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.logged.is_empty()
    }

    /// Returns true if the task with this number need not run.
    pub(crate) fn has(&self, number: u32, values: &[String]) -> bool {
        let Some(good) = self.logged.get(&number) else { return false };
        let mut found = self.found();
        found.failed += u32::from(!good);
        // Values that no job can have are told elsewhere.
        let left = found.left.get_or_insert_with(Rows::ragged);
        let _ = left.push_as(number.saturating_sub(1), values);
        true
    }
}
