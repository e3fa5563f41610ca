//! Tests of `filch-core` from outside, in one program.

mod after;
mod cluster;
mod common;
mod copies;
mod divided;
mod earlier_pins;
mod faults;
mod helper;
mod hostile;
mod leave;
mod node_faults;
mod placement;
mod protocol;
mod refusals;
mod removal;
mod rows;
mod search;
mod slow_disk;
mod standstill;
mod stewardship;
mod strangers;
mod suspects;
mod sweeps;
mod tombstones;
