//! A deterministic simulator for `filch_core` nodes: virtual time, links, disks, executors, clocks,
//! clients and faults. Oracles check the rules of the protocol while a run goes on. The core is the
//! same one that real nodes run.
//!
//! The crate uses no clock, files or environment variables: a run depends only on its seed and
//! options.
//!
//! # A cluster for your own tests
//!
//! A few lines create a cluster that runs your functions. The functions really compute; the time
//! that they take is virtual. In this example a node dies in the middle, and the results are still
//! correct:
//!
//! ```
//! use filch_sim::{Cluster, Done, Fault, Job, millis, secs};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let mut cluster = Cluster::builder()
//!     .nodes(5)
//!     .slots(2)
//!     .function("count", |task| {
//!         let words = task.input().split(u8::is_ascii_whitespace).filter(|w| !w.is_empty()).count();
//!         Ok(Done::new(words.to_string()).takes(millis(300)))
//!     })
//!     .build()?;
//! let texts = ["to be or not to be", "that is the question", ""].repeat(40);
//! let job = cluster.submit(Job::map("count", texts))?;
//! cluster.at(secs(1), Fault::crash(2, secs(20)))?;
//!
//! cluster.advance(secs(2))?;
//! assert!(!cluster.is_up(2));
//! cluster.run_until_done(job)?;
//! assert_eq!(cluster.result(job, 0)?, b"6");
//! assert_eq!(cluster.result(job, 119)?, b"0");
//! assert!(cluster.executions(job) < 130, "what the dead node ran, and nothing else, ran twice");
//! # Ok(())
//! # }
//! ```
//!
//! All rules of the protocol are checked on the way. [`Cluster::advance`] and the other methods
//! that run the cluster return an error if one is broken. [`Sim`] is the same simulation without
//! functions, for tests of filch itself.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

pub mod blob_store;
pub mod check;
pub mod churn;
pub mod clients;
pub mod clock;
#[warn(missing_docs)]
pub mod cluster;
mod conns;
pub mod corpus;
mod corruption;
pub mod digest;
pub mod disk;
pub mod divide;
#[warn(missing_docs)]
pub mod fault;
mod fed;
pub mod history;
pub mod host;
mod hostile;
mod inject;
pub mod known;
pub mod load;
pub mod model;
mod names;
mod net;
pub mod options;
pub mod oracle;
mod overlay;
mod profile;
mod programs;
mod queue;
#[warn(missing_docs)]
pub mod report;
pub mod rng;
mod rows;
#[warn(missing_docs)]
pub mod scenario;
pub mod schedule;
pub mod shrink;
pub mod sim;
mod storage;
pub mod swarm;
pub mod timeline;
pub mod timeline_text;
mod trace;
mod work;
pub mod world;

pub use cluster::{Cluster, Done, Job, JobRef, Task, millis, secs};
pub use fault::{DiskAfter, Fault, Planned};
pub use filch_types::wire::JobState;
pub use options::{JobPlan, Options, Profile};
pub use oracle::Violation;
pub use report::Report;
pub use scenario::Scenario;
pub use schedule::Schedule;
pub use shrink::{Shrunk, shrink};
pub use sim::{Failure, Sim, Submitted, Summary};
pub use world::World;
