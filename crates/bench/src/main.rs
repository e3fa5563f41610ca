//! Measures the `filch` binary against the goals in BENCHMARKS.md, beside the limits of the same
//! machine in the same run.
//!
//! `cargo build --release && cargo run --release -p filch-bench -- [--quick] [--xl] [--rounds=N] [g1 g2 g3 g4 g5 g6 g7 g8 g9 g10 g11 g12 g14]`
//!
//! Compared programs alternate (A B A B …), and every figure is a median. Nothing is asserted: the
//! results are for people to judge.

mod cpus;
mod figures;
mod g1;
mod g10;
mod g11;
mod g12;
mod g14;
mod g2;
mod g3;
mod g4;
mod g5;
mod g6;
mod g7;
mod g8;
mod g9;
mod pair;
mod procs;
mod rig;

use std::path::PathBuf;

use anyhow::{Context, bail};

/// The measurements to take.
pub(crate) struct Plan {
    /// The binary to measure.
    pub filch: PathBuf,
    /// Run a smoke test: every measurement, with sizes too small for useful figures.
    pub quick: bool,
    /// Number of times that a comparison is repeated.
    pub rounds: usize,
    /// Count the largest UTS tree too, which takes about ten minutes.
    pub xl: bool,
    /// Number of nodes of the idle cluster.
    pub idle_nodes: usize,
}

impl Plan {
    /// Returns how often to repeat a comparison.
    pub fn rounds(&self) -> usize {
        if self.quick { 1 } else { self.rounds }
    }
    /// Returns the size for a real run or for a smoke test.
    pub fn size(&self, real: u32, quick: u32) -> u32 {
        if self.quick { quick } else { real }
    }
}

const ALL: [&str; 13] =
    ["g1", "g2", "g3", "g4", "g5", "g6", "g7", "g8", "g9", "g10", "g11", "g12", "g14"];

fn main() -> anyhow::Result<()> {
    let mut wanted = Vec::new();
    let mut plan = Plan {
        filch: binary()?,
        quick: cfg!(debug_assertions),
        rounds: 5,
        xl: false,
        idle_nodes: 3,
    };
    for arg in std::env::args().skip(1) {
        match arg.as_str() {
            "--quick" => plan.quick = true,
            "--xl" => plan.xl = true,
            // Passed by `cargo bench`.
            "--bench" => {}
            g if ALL.contains(&g) => wanted.push(g.to_owned()),
            other => match other.split_once('=').map(|(key, n)| (key, n.parse())) {
                Some(("--idle-nodes", Ok(n))) if (1..=64).contains(&n) => plan.idle_nodes = n,
                Some(("--rounds", Ok(n))) if (1..=100).contains(&n) => plan.rounds = n,
                _ => bail!(
                    "unknown argument `{other}`; known are --quick --xl --rounds=N --idle-nodes=N {}",
                    ALL.join(" ")
                ),
            },
        }
    }
    if wanted.is_empty() {
        wanted = ALL.iter().map(|s| (*s).to_owned()).collect();
    }
    figures::note(&format!(
        "filch-bench: {}{}",
        plan.filch.display(),
        if plan.quick { " (quick: the figures are not meaningful)" } else { "" }
    ));
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    for g in wanted {
        runtime.block_on(one(&g, &plan)).with_context(|| g.clone())?;
    }
    Ok(())
}

async fn one(g: &str, plan: &Plan) -> anyhow::Result<()> {
    match g {
        "g1" => g1::run(plan).await,
        "g2" => g2::run(plan).await,
        "g3" => g3::run(plan).await,
        "g4" => g4::run(plan).await,
        "g5" => g5::run(plan).await,
        "g6" => g6::run(plan).await,
        "g7" => g7::run(plan).await,
        "g8" => g8::run(plan).await,
        "g9" => g9::run(plan).await,
        "g10" => g10::run(plan).await,
        "g11" => g11::run(plan).await,
        "g14" => g14::run(plan).await,
        _ => g12::run(plan).await,
    }
}

/// Returns `$FILCH_BIN`, or `filch` beside this program.
fn binary() -> anyhow::Result<PathBuf> {
    let path = match std::env::var_os("FILCH_BIN") {
        Some(path) => PathBuf::from(path),
        None => std::env::current_exe()?.with_file_name("filch"),
    };
    if !path.is_file() {
        bail!(
            "there is no {}: build it first (cargo build --release), or set FILCH_BIN",
            path.display()
        );
    }
    Ok(std::fs::canonicalize(path)?)
}
