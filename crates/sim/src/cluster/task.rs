//! The input and output of functions.

use std::sync::Arc;
use std::time::Duration;

use crate::fault::us;

/// One call of a function.
#[derive(Clone, Copy, Debug)]
pub struct Task<'a> {
    index: u32,
    attempt: u64,
    place: (usize, u16),
    own: Option<&'a [u8]>,
    files: &'a [(&'a str, Arc<[u8]>)],
}

impl<'a> Task<'a> {
    pub(crate) fn new(
        index: u32,
        attempt: u64,
        place: (usize, u16),
        own: Option<&'a [u8]>,
        files: &'a [(&'a str, Arc<[u8]>)],
    ) -> Self {
        Self { index, attempt, place, own, files }
    }
    /// Returns the index of the task in the job, from 0.
    pub fn index(&self) -> u32 {
        self.index
    }
    /// Returns the number of the attempt, which differs between attempts at one task.
    pub fn attempt(&self) -> u64 {
        self.attempt
    }
    /// Returns the node that runs the task, from 0.
    pub fn node(&self) -> usize {
        self.place.0
    }
    /// Returns the slot of the node, from 0.
    pub fn slot(&self) -> u16 {
        self.place.1
    }
    /// Returns the task's own input ([`Job::map`](super::Job::map)). Empty in an array.
    pub fn input(&self) -> &'a [u8] {
        self.own.unwrap_or_default()
    }
    /// Returns a file that all tasks of the job share ([`Job::file`](super::Job::file)).
    pub fn file(&self, name: &str) -> Option<&'a [u8]> {
        self.files.iter().find(|(n, _)| *n == name).map(|(_, bytes)| &**bytes)
    }
}

/// The value that a function returns: bytes, and the virtual time that the task took.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Done {
    bytes: Vec<u8>,
    us: Option<u64>,
}

impl Done {
    /// Creates a value of at most 64 MiB.
    pub fn new(bytes: impl Into<Vec<u8>>) -> Self {
        Self { bytes: bytes.into(), us: None }
    }
    /// Sets the virtual time that the task took. By default the job decides.
    pub fn takes(mut self, time: Duration) -> Self {
        self.us = Some(us(time));
        self
    }
    pub(crate) fn into_parts(self) -> (Vec<u8>, Option<u64>) {
        (self.bytes, self.us)
    }
}

impl<T: Into<Vec<u8>>> From<T> for Done {
    fn from(bytes: T) -> Self {
        Self::new(bytes)
    }
}
