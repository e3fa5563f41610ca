//! The memory that this process and its tasks may use: that of the machine, or less if a control group says so, as in a container.

use std::fs::read_to_string;
use std::path::{Path, PathBuf};

/// Names of what the two versions of control groups tell: how `/proc/self/cgroup` marks the group, its folder, the files with limit and use,
/// and what stands before the names of file caches.
const VERSIONS: [(&str, &str, &str, &str, &str); 2] = [
    ("0::/", "", "memory.max", "memory.current", ""),
    (":memory:/", "memory", "memory.limit_in_bytes", "memory.usage_in_bytes", "total_"),
];

/// Sizes in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Memory {
    pub all: u64,
    /// What programs could still take without swapping.
    pub free: u64,
}

/// Where the system tells of memory.
#[derive(Clone, Debug)]
pub struct MemorySource {
    /// A file in the form of `/proc/meminfo`.
    pub meminfo: PathBuf,
    /// A file in the form of `/proc/self/cgroup`.
    pub membership: PathBuf,
    /// Folder with the control groups.
    pub groups: PathBuf,
}

impl Default for MemorySource {
    fn default() -> Self {
        Self {
            meminfo: "/proc/meminfo".into(),
            membership: "/proc/self/cgroup".into(),
            groups: "/sys/fs/cgroup".into(),
        }
    }
}

impl MemorySource {
    /// Returns the memory of the machine, then that of each control group with a limit.
    pub(crate) fn look(&self) -> Vec<Memory> {
        let read = |path: &Path| read_to_string(path).unwrap_or_default();
        let meminfo = read(&self.meminfo);
        let kib = |name| number(&meminfo, name).map(|kib| kib.saturating_mul(1024));
        let machine = kib("MemTotal:").zip(kib("MemAvailable:"));
        let machine = machine.map_or_else(without_proc, |(all, free)| Memory { all, free });
        let mut found = vec![machine];
        let membership = read(&self.membership);
        for (mark, folder, limit, used, total) in VERSIONS {
            let own = membership.lines().find_map(|line| line.split_once(mark));
            for dir in Path::new(own.map_or("", |(_, own)| own)).ancestors() {
                let dir = self.groups.join(folder).join(dir);
                let size = |name| read(&dir.join(name)).trim().parse::<u64>().ok();
                let Some(all) = size(limit) else { continue };
                if all >= machine.all {
                    continue;
                }
                let stat = read(&dir.join("memory.stat"));
                let files = |kind| number(&stat, &format!("{total}{kind}_file")).unwrap_or(0);
                let cached = files("inactive") + files("active") / 2;
                let used = size(used).unwrap_or(0).saturating_sub(cached);
                found.push(Memory { all, free: all.saturating_sub(used) });
            }
        }
        found
    }

    /// Returns the least of these sizes: what tasks may count on.
    pub fn least(&self) -> Memory {
        let found = self.look();
        let least = |of: fn(&Memory) -> u64| found.iter().map(of).min().unwrap_or(0);
        Memory { all: least(|m| m.all), free: least(|m| m.free) }
    }
}

/// Returns the memory of a machine that hides `/proc/meminfo`, as systemd's `ProcSubset=pid` does. All of it counts as free, because
/// the kernel does not tell there how much is only used for caches.
fn without_proc() -> Memory {
    let info = rustix::system::sysinfo();
    let all = u128::from(info.totalram) * u128::from(info.mem_unit);
    let all = u64::try_from(all).unwrap_or(u64::MAX);
    Memory { all, free: all }
}

/// Returns the number behind a name at the beginning of a line.
fn number(text: &str, name: &str) -> Option<u64> {
    let mut lines = text.lines().map(str::split_ascii_whitespace);
    lines.find_map(|mut words| (words.next() == Some(name)).then(|| words.next()?.parse().ok())?)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_smallest_limit_counts() {
        let dir = tempfile::tempdir().unwrap();
        let put = |path: &str, text: &str| {
            let path = dir.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        put("meminfo", "MemTotal: 16 kB\nMemFree: 1 kB\nMemAvailable: 9 kB\n");
        put("own", "4:memory:/pod\n0::/a/b\n");
        let [meminfo, membership] = ["meminfo", "own"].map(|name| dir.path().join(name));
        let source = MemorySource { meminfo, membership, groups: dir.path().to_owned() };
        assert_eq!(source.least(), Memory { all: 16384, free: 9216 });
        put("a/b/memory.max", "max\n");
        put("a/memory.max", "8192\n");
        put("a/memory.current", "5000\n");
        put("a/memory.stat", "anon 1\ninactive_file 2000\nactive_file 400\n");
        assert_eq!(source.least(), Memory { all: 8192, free: 8192 - 2800 });
        put("memory/pod/memory.limit_in_bytes", "4096\n");
        put("memory/pod/memory.usage_in_bytes", "96\n");
        assert_eq!(source.least(), Memory { all: 4096, free: 4000 });
        put("memory/pod/memory.limit_in_bytes", "9223372036854771712\n");
        assert_eq!(source.look().len(), 2, "the machine and one group");
        fs::remove_file(&source.meminfo).unwrap();
        assert_eq!(source.look()[0], without_proc());
        assert_eq!(source.look().len(), 2, "a group without a limit is none without the file, too");
    }
}
