//! Two machines with a node each and ssh between them, for scripts. Needs root, `ip` and an ssh server.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};

use crate::Plan;
use crate::figures::note;

/// Returns true if the machines can be made. Otherwise says what is missing.
pub(crate) fn is_possible() -> bool {
    let possible = rustix::process::geteuid().is_root() && Path::new("/usr/sbin/sshd").exists();
    if !possible {
        note("  needs root for network namespaces, and openssh-server");
    }
    possible
}

/// Runs a script on files of `mib` MiB below `parent`. Returns the `N` figures of each line that it prints.
pub(crate) fn run<const N: usize>(
    plan: &Plan,
    script: &str,
    parent: &Path,
    mib: u32,
) -> anyhow::Result<Vec<[f64; N]>> {
    let dir = tempfile::Builder::new().prefix("filch-bench-").tempdir_in(parent)?;
    let mut bash = Command::new("bash");
    bash.args(["-c", &[include_str!("pair.sh"), script].concat(), "pair"])
        .arg(&plan.filch)
        .arg(dir.path());
    let out = bash.args([mib.to_string(), plan.rounds().to_string()]).output()?;
    ensure!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr));
    let figures = |line: &str| {
        let all: Vec<f64> = line.split_whitespace().map(str::parse).collect::<Result<_, _>>()?;
        all.try_into().ok().with_context(|| format!("not {N} figures: {line}"))
    };
    String::from_utf8_lossy(&out.stdout).lines().map(figures).collect()
}
