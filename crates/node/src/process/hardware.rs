//! What this machine has for tasks: memory, GPUs, and labels by which jobs choose their nodes.
//!
//! GPUs are asked for where their drivers tell: `nvidia-smi` for those of NVIDIA, `/sys/class/kfd` for those of AMD. Nothing is linked or
//! loaded for it, so one program serves machines with and without them.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use filch_exec::{Gpus, MemorySource};
use filch_types::Resources;

use super::load::field;

/// Longest wait for `nvidia-smi`, which starts the driver if that does not run.
const PATIENCE: Duration = Duration::from_secs(5);

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hardware {
    /// Memory and GPUs.
    pub has: Resources,
    /// How programs are told of their GPUs.
    pub gpus: Gpus,
    /// Bytes of memory of the smallest GPU.
    pub gpu_memory: u64,
    /// System, architecture, and what is special.
    pub labels: Vec<String>,
}

impl Hardware {
    /// Looks at this machine. With `must_be_named`, it has no GPUs unless a variable names them.
    pub fn look(must_be_named: bool) -> Self {
        let (variables, found): (&[&str], _) = match nvidia() {
            Some(all) => (&["CUDA_VISIBLE_DEVICES", "NVIDIA_VISIBLE_DEVICES"], all),
            None => {
                (&["ROCR_VISIBLE_DEVICES"], amd(Path::new("/sys/class/kfd/kfd/topology/nodes")))
            }
        };
        // `NVIDIA_VISIBLE_DEVICES` is for the engine of a container: the driver shows only what that has let in.
        let visible = variables.first().and_then(|name| std::env::var(name).ok());
        let found = if must_be_named && visible.is_none() { Vec::new() } else { found };
        let (names, memory) = allowed(found, visible);
        let mut labels = vec![std::env::consts::OS.to_owned(), std::env::consts::ARCH.to_owned()];
        labels.extend((!names.is_empty()).then(|| "gpu".to_owned()));
        labels.extend(
            has_battery(Path::new("/sys/class/power_supply")).then(|| "battery".to_owned()),
        );
        let with_value = |name| Some((name, std::env::var(name).ok()?));
        let inherited =
            ["CUDA_VISIBLE_DEVICES", "CUDA_DEVICE_ORDER", "ROCR_VISIBLE_DEVICES"].into_iter();
        let inherited = inherited.filter_map(with_value).collect();
        let total = MemorySource::default().least().all;
        let gpu_percent = u32::try_from(names.len() * 100).unwrap_or(0);
        Self {
            has: Resources { memory: total, gpu_percent, ..Resources::default() },
            gpus: Gpus { variables, names, inherited },
            gpu_memory: memory,
            labels,
        }
    }
}

/// A GPU: its name in lists of them, and its memory in bytes.
type Gpu = (String, u64);

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

/// Returns the GPUs that this process may use, if a variable says which, and the memory of the smallest.
fn allowed(all: Vec<Gpu>, visible: Option<String>) -> (Vec<String>, u64) {
    let least = all.iter().map(|(_, memory)| *memory).min();
    // Other names than numbers stand for GPUs or parts of them, which only the driver knows.
    let find = |name: &str| match name.starts_with("GPU-") || name.starts_with("MIG-") {
        true => Some((name.to_owned(), least?)),
        false => all.iter().find(|(number, _)| number == name).cloned(),
    };
    let all: Vec<Gpu> = match visible.filter(|list| list != "all") {
        Some(list) => BTreeSet::from_iter(list.split(',').map(str::trim))
            .into_iter()
            .filter_map(find)
            .collect(),
        None => all.clone(),
    };
    let memory = all.iter().map(|(_, memory)| *memory).min().unwrap_or(0);
    (all.into_iter().map(|(name, _)| name).collect(), memory)
}

/// Returns the GPUs of NVIDIA; `None` without a driver.
fn nvidia() -> Option<Vec<Gpu>> {
    let mut command = Command::new("nvidia-smi");
    command.args(["--query-gpu=index,memory.total", "--format=csv,noheader,nounits"]);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = command.spawn().ok()?;
    let until = Instant::now() + PATIENCE;
    while matches!(child.try_wait(), Ok(None)) {
        if Instant::now() >= until {
            tracing::warn!("nvidia-smi does not answer: this node offers no GPU");
            let _ = child.kill();
            // Something that it has started may still hold the pipe.
            let _ = child.wait();
            return None;
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    let out = child.wait_with_output().ok()?;
    let found = listed_by_nvidia(&String::from_utf8_lossy(&out.stdout));
    if !out.status.success() {
        tracing::warn!("nvidia-smi fails: this node offers no GPU until it starts anew");
    }
    Some(found).filter(|found| out.status.success() && !found.is_empty())
}

/// Reads lines like `0, 24564`, with the memory in MiB.
fn listed_by_nvidia(text: &str) -> Vec<Gpu> {
    let gpu = |line: &str| {
        let (name, mib) = line.split_once(',')?;
        name.trim().parse::<u16>().ok()?;
        Some((name.trim().to_owned(), mib.trim().parse::<u64>().unwrap_or(0) << 20))
    };
    text.lines().filter_map(gpu).collect()
}

/// Returns the GPUs of AMD. Their driver counts them in the order of these directories; processors have no id of a GPU.
fn amd(nodes: &Path) -> Vec<Gpu> {
    let entries = fs::read_dir(nodes).into_iter().flatten().flatten();
    let mut all: Vec<u32> = entries.filter_map(|e| e.file_name().to_str()?.parse().ok()).collect();
    all.sort_unstable();
    let dirs = all.iter().map(|n| nodes.join(n.to_string()));
    let gpus =
        dirs.filter(|dir| read(dir.join("gpu_id")).trim().parse().is_ok_and(|id: u64| id > 0));
    let memory = |dir: &Path| field(&read(dir.join("mem_banks/0/properties")), "size_in_bytes");
    gpus.enumerate().map(|(n, dir)| (n.to_string(), memory(&dir).unwrap_or(0))).collect()
}

fn has_battery(supplies: &Path) -> bool {
    let entries = fs::read_dir(supplies).into_iter().flatten().flatten();
    // Mice and headphones have batteries, too: those of devices.
    let own = |dir: &Path| {
        read(dir.join("type")).trim() == "Battery" && read(dir.join("scope")).trim() != "Device"
    };
    entries.into_iter().any(|e| own(&e.path()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(root: &Path, files: &[(&str, &str)]) {
        for (path, text) in files {
            let path = root.join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
    }

    #[test]
    fn gpus_of_both_makers() {
        let two = listed_by_nvidia("0, 24564\n1, 24564\nNo devices were found\n");
        assert_eq!(two, [("0".to_owned(), 24564 << 20), ("1".to_owned(), 24564 << 20)]);
        let one = (vec!["1".to_owned()], 24564 << 20);
        assert_eq!(
            allowed(two.clone(), Some("1".into())),
            one,
            "a batch system gave only this one"
        );
        let named = |list: &str| allowed(two.clone(), Some(list.into())).0.join("+");
        let lists = ["GPU-8f6d", "", "-1", "0,0", "1,", "all"];
        assert_eq!(lists.map(named), ["GPU-8f6d", "", "", "0", "1", "0+1"]);
        let dir = tempfile::tempdir().unwrap();
        put(
            dir.path(),
            &[
                ("0/gpu_id", "0\n"),
                ("10/gpu_id", "4242\n"),
                ("10/mem_banks/0/properties", "heap_type 1\nsize_in_bytes 8573157376\n"),
                ("2/gpu_id", "17\n"),
            ],
        );
        assert_eq!(amd(dir.path()), [("0".to_owned(), 0), ("1".to_owned(), 8_573_157_376)]);
    }

    #[test]
    fn batteries() {
        let dir = tempfile::tempdir().unwrap();
        put(dir.path(), &[("mouse/type", "Battery\n"), ("mouse/scope", "Device\n")]);
        assert!(!has_battery(dir.path()));
        put(dir.path(), &[("BAT0/type", "Battery\n")]);
        assert!(has_battery(dir.path()));
    }
}
