//! Divisible functions, whose work splits while it runs: the traits, and the functions that come with
//! filch.
//!
//! A divisible task runs as one or more *parts*. A part processes a bounded number of units at a
//! time; between two such steps its open work can be split, packed and sent to another node. The
//! result is a *tally*: numbers that are joined one by one ([`Reduce`]) over all parts, however the
//! work was split. This crate uses no clock, files or threads, so that real nodes and the simulator
//! run the same code.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod kinds;
mod uts;

pub use filch_types::manifest::Reduce;
pub use kinds::Kinds;
pub use uts::{Tree, TreeError, Uts};

/// The outcome of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The number of units processed; some are left.
    More(u64),
    /// The number of units processed; none is left.
    Done(u64),
}

/// Remaining time in microseconds at which an executor reports that a part ends soon: a few round
/// trips, so that the next part arrives in time.
pub const ENDS_SOON_US: u64 = 1_000;

/// A part of a divisible task: its open work and its tally.
///
/// For every schedule of steps, splits and packs, the joined tallies of all parts must be the same.
pub trait Divisible: Send {
    /// Processes about `budget` units, at least one if any is left. A unit should take far less
    /// than a millisecond. An error fails the task on every node, so it must come from the task's
    /// data and not from the machine.
    fn process(&mut self, budget: u64) -> Result<Progress, String>;
    /// Splits off every other entry of the frontier and returns it packed. (The older half would be
    /// worth nearly everything or nearly nothing.) Returns `None` if that part is estimated at less
    /// than `least` units, since moving it would cost more than it saves.
    fn split(&mut self, least: u64) -> Option<Vec<u8>>;
    /// Returns the open work without the tally. It can move to another node only if it has at most
    /// `limits::MAX_PART` bytes.
    fn pack(&self) -> Vec<u8>;
    /// Returns what was counted since the start or since unpacking.
    fn tally(&self) -> Vec<u64>;
    /// Returns an estimate of the units left: at least the number of entries, and 0 only if none is
    /// left.
    fn left(&self) -> u64;
}

/// A kind of divisible task.
pub trait DivisibleKind: Send + Sync {
    /// Returns the name that jobs ask for. Nodes offer it as `divisible:NAME`.
    fn name(&self) -> &str;
    /// Returns how to join each number of the tallies, at most `limits::MAX_TALLY` of them.
    fn reduce(&self) -> Vec<Reduce>;
    /// Creates the whole task. The error is shown to the person who wrote the arguments.
    fn start(&self, args: &[String]) -> Result<Box<dyn Divisible>, String>;
    /// Unpacks a part. The bytes come from another node and may be anything.
    fn unpack(&self, part: &[u8]) -> Result<Box<dyn Divisible>, String>;
}
