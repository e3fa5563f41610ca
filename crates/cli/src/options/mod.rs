//! Options that the command line and job files have in common.

mod at_once;
mod job;
mod task;

pub(crate) use job::JobOptions;
pub(crate) use task::TaskOptions;

/// Heading of the options that come last in the help.
pub(crate) const SELDOM: &str = "Seldom needed";
