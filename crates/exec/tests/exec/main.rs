//! Tests of the executor with real processes. The test binary also serves as the spawner, and as a
//! node that gets killed.

/// Lists the tests of a module with their names.
macro_rules! tests {
    ($($test:ident,)*) => {
        pub const TESTS: &[(&str, fn())] = &[$((stringify!($test), $test)),*];
    };
}

mod commands;
mod divisible;
mod endings;
mod files;
mod functions;
mod restart;
mod workers;
mod world;

use libtest_mimic::{Arguments, Trial};

fn main() {
    match std::env::args().nth(1).as_deref() {
        Some("__spawner") => filch_exec::spawner_main(),
        Some("__late_spawner") => endings::late_spawner(),
        Some("__victim") => restart::victim(),
        _ => {}
    }
    // Panics that functions cause on purpose would look like failures.
    let usual = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !panic.payload_as_str().is_some_and(|text| text.starts_with("on purpose")) {
            usual(panic);
        }
    }));
    let mut args = Arguments::from_args();
    // Most of them wait for a program.
    args.test_threads.get_or_insert(8);
    let mut trials = Vec::new();
    for (group, tests) in [
        ("commands", commands::TESTS),
        ("divisible", divisible::TESTS),
        ("endings", endings::TESTS),
        ("files", files::TESTS),
        ("functions", functions::TESTS),
        ("restart", restart::TESTS),
        ("workers", workers::TESTS),
    ] {
        trials.extend(tests.iter().map(|&(name, test)| {
            Trial::test(format!("{group}::{name}"), move || {
                test();
                Ok(())
            })
        }));
    }
    libtest_mimic::run(&args, trials).exit();
}
