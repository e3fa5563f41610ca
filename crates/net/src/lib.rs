//! The libp2p adapter: commands in, events out, members only.
//!
//! One task owns the swarm and translates between libp2p and the core; it decides nothing about
//! jobs. The rules about which nodes to dial (`book`), how often to ask the LAN (`pace`) and who is
//! a member (`membership`) need no swarm, and have tests of their own.

pub mod address;
mod admission;
mod behaviour;
mod book;
mod certificates;
mod config;
mod counters;
mod driver;
mod exchange;
mod frame;
mod given;
mod handle;
mod lan;
mod membership;
mod messages;
mod mux;
mod names;
mod pace;
mod refusals;
mod requests;
#[cfg(test)]
mod rogue;
mod start;
mod streams;
mod transport;

pub use admission::{Admission, ConnectionSlot, Remote};
pub use certificates::{Certificate, Members, Refused, Rights, Standing};
pub use config::{NetConfig, NetError, NetLimits};
pub use counters::NetCounters;
pub use handle::{Command, Net, NetEvent, OtherKey, Overflow, Unreached};
pub use lan::mdns_socket;
pub use start::start;
pub use streams::{BlobStream, StreamError};
