//! Tools for tests of several parts.

use filch_types::JobSpec;
use filch_types::manifest::{Generator, Program, Step};

/// Returns a job of `count` tasks that need nothing.
pub fn spec(count: u32) -> JobSpec {
    spec_of(Program::Function { name: "noop".into(), args: vec![] }, count)
}

/// Returns a job of `count` tasks that run this program.
pub fn spec_of(program: Program, count: u32) -> JobSpec {
    let tasks = Generator::Array { first: 0, step: 1, count };
    JobSpec { steps: vec![Step { tasks, ..Step::new(program) }], ..JobSpec::default() }
}
