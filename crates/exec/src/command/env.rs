//! The environment of a command task, as documented for the crate.

use std::path::{Path, PathBuf};

use filch_types::manifest::{DATA_DIR, Program};
use filch_types::output::Output;
use filch_types::text;

use crate::config::ExecConfig;
use crate::executor::Attempt;
use crate::spawner::environment::Environment;
use crate::task::{Paths, Unusable};

/// Variables by which libraries for numbers learn how many threads to start.
const THREADS: [&str; 5] = [
    "OMP_NUM_THREADS",
    "OPENBLAS_NUM_THREADS",
    "MKL_NUM_THREADS",
    "NUMEXPR_NUM_THREADS",
    "RAYON_NUM_THREADS",
];

/// Variable that says how GPUs are counted.
pub(crate) const GPU_ORDER: &str = "CUDA_DEVICE_ORDER";

/// Returns all variables.
pub(crate) fn build(
    config: &ExecConfig,
    attempt: &Attempt<'_>,
    paths: &Paths,
    dir: &Path,
    temp: &Path,
) -> Result<Environment, Unusable> {
    let step = attempt.task.step;
    let mut env = Environment::new();
    env.set("PATH", &config.path);
    env.set("HOME", dir);
    // Makefiles take it for granted: without it, `$(PWD)/build` is `/build`.
    match attempt.task.workdir(paths)? {
        // The tasks of a worker have other directories than it has.
        _ if matches!(step.program, Program::Worker { .. }) && !step.launch.is_in_place() => {}
        Some(other) => {
            env.set("PWD", PathBuf::from_iter(dir.join(text::to_path(&other)).components()))
        }
        None => env.set("PWD", dir),
    }
    env.set("TMPDIR", temp);
    if !step.env.iter().any(|(name, _)| name == "LANG") {
        // With `LANG`, each program would read ten files about other things than characters.
        env.set("LC_CTYPE", "C.UTF-8");
    }
    env.set("TZ", "UTC");
    config.gpus.inherited.iter().for_each(|(name, list)| env.set(name, list));
    if step.outputs.iter().any(Output::is_changes) {
        // Each task would return other bytes for the same file in `__pycache__`.
        env.set("PYTHONDONTWRITEBYTECODE", "1");
    }
    let cpus = match step.resources.cpus {
        0 => config.cpus_per_slot,
        cpus => {
            // Libraries start as many threads as the machine has processors, unless one of these tells them.
            THREADS.iter().for_each(|name| env.set(name, cpus.to_string()));
            cpus.into()
        }
    };
    for (name, value) in &step.env {
        let value = attempt.task.text(value, paths)?;
        if name.is_empty() || name.contains(['=', '\0']) || value.contains('\0') {
            return Err(Unusable::Program(format!(
                "the environment variable `{}` cannot be set",
                name.escape_debug()
            )));
        }
        env.set(name, &*text::to_path(&value));
    }
    // After those of the job, which may come from the submitter's shell.
    if !attempt.gpus.is_empty() {
        let names = attempt.gpus.iter().filter_map(|n| config.gpus.names.get(usize::from(*n)));
        let list = names.map(String::as_str).collect::<Vec<_>>().join(",");
        config.gpus.variables.iter().for_each(|name| env.set(name, &list));
        // Otherwise CUDA counts the fastest GPU as the first one.
        env.set(GPU_ORDER, "PCI_BUS_ID");
    }
    env.set("FILCH_DIR", dir);
    if attempt.task.inputs().any(|file| file.path.starts_with(DATA_DIR)) {
        env.set("FILCH_DATA", dir.join(DATA_DIR));
    }
    env.set("FILCH_JOB", attempt.job.to_string());
    env.set("FILCH_TASK", attempt.task.index.to_string());
    env.set("FILCH_INDEX", attempt.task.public_index().to_string());
    env.set("FILCH_ATTEMPT", attempt.attempt.to_string());
    match config.node_name.as_str() {
        "" => env.set("FILCH_NODE", config.node.short()),
        name => env.set("FILCH_NODE", name),
    }
    env.set("FILCH_SLOT", attempt.task.slot.to_string());
    env.set("FILCH_CPUS", cpus.to_string());
    // Scripts that were written for GNU parallel use these.
    env.set("PARALLEL_SEQ", (u64::from(attempt.task.place()) + 1).to_string());
    env.set("PARALLEL_JOBSLOT", (u32::from(attempt.task.slot) + 1).to_string());
    Ok(env)
}
