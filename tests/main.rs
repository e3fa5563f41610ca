//! Tests of the program `filch` from outside, in one program. README.md lists them.

mod bad_input;
mod bad_network;
mod chaos;
mod deploy;
mod docs;
mod e2e_add;
mod e2e_anywhere;
mod e2e_basic;
mod e2e_crash;
mod e2e_data;
mod e2e_demo;
mod e2e_disk;
mod e2e_drain;
mod e2e_file_systems;
mod e2e_files;
mod e2e_here;
mod e2e_lost_input;
mod e2e_needs;
mod e2e_output;
mod e2e_parts;
mod e2e_pause;
mod e2e_uts;
mod harness;
mod netns_lan;
mod prometheus;
#[path = "../crates/client/tests/scripted/mod.rs"]
mod scripted;
mod scripted_node;
mod sim_commands;
mod wasm;
