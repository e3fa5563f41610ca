//! A filch node: the core together with disk, network, processes and the local HTTP API.
//!
//! [`up`] runs one. One thread owns the core ([`driver`]), another one the ledger (`disk`). Slots
//! are threads of the executor. Everything else runs as tasks on a small tokio runtime. Every queue
//! has a limit; the module of each queue says what happens beyond it.
//!
//! # Own functions
//! A program that embeds a node can register Rust functions by name. Jobs of any member can name
//! them, and every node that has a function of that name can run them. `examples/own-functions.rs`
//! is a complete program.
//! ```no_run
//! let mut config = filch_node::Config::load(None, filch_node::Settings::default())?;
//! config.registry.register("shout", |cx| Ok(cx.args().join(" ").to_uppercase().into_bytes()));
//! filch_node::up(config, |ready| eprintln!("{ready}"))?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//! For work that can be split while it runs, implement [`Divisible`] and add it with
//! [`Functions::divisible`].

#![warn(missing_docs)]

pub mod clock;
pub mod cluster_key;
pub mod config;
mod delivery;
pub mod driver;
mod error;
mod events;
mod http;
mod members;
mod metrics;
mod overview;
mod process;
mod store;
mod tasks;
mod tools;
mod transfer;
mod up;
mod web;

pub use cluster_key::ClusterKey;
pub use config::{Config, Settings, TimingSettings};
pub use error::UpError;
pub use filch_core::DEFAULT_COPIES;
pub use filch_disk::ends_with_process;
pub use filch_exec::{
    Divisible, DivisibleKind, FunctionCx, Functions, Kinds, Progress, Reduce, UNDECLARED,
};
pub use filch_net::{Admission, ConnectionSlot, Remote, mdns_socket};
pub use process::fatal::EXIT as FATAL_EXIT;
pub use process::huge_pages::spawner_main;
pub use process::shutdown::Down;
pub use store::checksum::forget_checksum;
pub use store::data_dir::{clusters_of, identity, join_members, members_file};
pub use store::rights::check_ours;
pub use store::successor::Successor;
pub use up::{Ready, RunningNode, up};
