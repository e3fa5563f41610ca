//! Control groups (cgroup v2), from which the usage of tasks is read.
//!
//! The node uses them only where a part of the tree was given to it: in a systemd unit with `Delegate=yes`, and in a
//! container that may write to its own group. Each spawner then has a group of its own, which costs nothing when a task
//! starts. Elsewhere, and after any error, `wait4` says what tasks used.
//!
//! A group with processes of its own cannot count the memory of the groups below it, so the node moves itself into one
//! that is called `filch`, unless other processes are there.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

/// The environment variable by which the unit of `filch service install` says that its group was given to the node.
const GIVEN_VAR: &str = "FILCH_GROUP_GIVEN";
/// Name of the group of the node itself.
const NODE: &str = "filch";
/// Beginning of the names of groups for spawners.
const SPAWNER: &str = "filch-slot-";

/// The groups of a node.
#[derive(Debug, Default)]
pub(crate) struct Groups {
    /// Directory of the group that contains the others. `None` if no groups are used.
    base: Option<PathBuf>,
    /// Number of groups that were made.
    made: AtomicU32,
}

/// The group of a spawner. It is removed when the value is dropped, after the last process has ended.
#[derive(Debug)]
pub(crate) struct Group(PathBuf);

impl Groups {
    /// Finds the part of the tree that was given to this process, and prepares it.
    pub(crate) fn open() -> Self {
        let prepared = own().and_then(|own| {
            given(&own)?;
            sweep(&own);
            let memory = count_memory(&own);
            Ok((own, memory))
        });
        match prepared {
            Ok((base, memory)) => {
                tracing::debug!(?base, ?memory, "tasks run in control groups");
                Self { base: Some(base), ..Self::default() }
            }
            Err(error) => {
                tracing::debug!(%error, "tasks run without control groups");
                Self::default()
            }
        }
    }

    /// Makes a group for a spawner.
    pub(crate) fn make(&self) -> Option<Group> {
        let number = self.made.fetch_add(1, Ordering::Relaxed);
        let path = self.base.as_ref()?.join(format!("{SPAWNER}{}-{number}", std::process::id()));
        let made = fs::create_dir(&path);
        made.inspect_err(|error| tracing::debug!(%error, ?path, "no control group")).ok()?;
        Some(Group(path))
    }

    /// Leaves the tree as it was. Call this after the end of all spawners.
    pub(crate) fn close(&self) {
        let Some(base) = &self.base else { return };
        sweep(base);
        if own().is_ok_and(|own| own != *base) {
            // Both fail if somebody else has made groups there in the meantime.
            let _ = fs::write(base.join("cgroup.subtree_control"), "-memory");
            let _ = fs::write(base.join("cgroup.procs"), "0");
            let _ = fs::remove_dir(base.join(NODE));
        }
    }
}

impl Group {
    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}

/// Removes the groups of spawners that have no processes.
fn sweep(base: &Path) {
    let all = fs::read_dir(base).into_iter().flatten().flatten();
    for entry in all.filter(|e| e.file_name().to_string_lossy().starts_with(SPAWNER)) {
        let _ = fs::remove_dir(entry.path());
    }
}

/// Lets the groups below `base` count memory. This process leaves `base` for that.
fn count_memory(base: &Path) -> io::Result<()> {
    let offered = fs::read_to_string(base.join("cgroup.controllers"))?;
    if !offered.split_whitespace().any(|name| name == "memory") {
        return Err(io::Error::other("the controller for memory is not offered"));
    }
    let there = fs::read_to_string(base.join("cgroup.procs"))?;
    if there.trim() != std::process::id().to_string() {
        return Err(io::Error::other("other processes are in the same group"));
    }
    match fs::create_dir(base.join(NODE)) {
        Err(e) if e.kind() != io::ErrorKind::AlreadyExists => return Err(e),
        _ => fs::write(base.join(NODE).join("cgroup.procs"), "0")?,
    }
    fs::write(base.join("cgroup.subtree_control"), "+memory")
}

/// Returns the directory of the group of this process.
fn own() -> io::Result<PathBuf> {
    let (groups, mounts) =
        (fs::read_to_string("/proc/self/cgroup")?, crate::procs::read("/proc/self/mountinfo")?);
    place(&groups, &mounts).ok_or_else(|| io::Error::other("no control groups of version 2"))
}

/// Returns the directory of a group from `/proc/PID/cgroup` and `/proc/PID/mountinfo`.
fn place(groups: &str, mounts: &str) -> Option<PathBuf> {
    let path = Path::new(groups.lines().find_map(|line| line.strip_prefix("0::"))?);
    mounts.lines().find_map(|line| {
        let (mount, kind) = line.split_once(" - ")?;
        let mut mount = mount.split(' ').skip(3);
        let (root, at) = (mount.next()?, mount.next()?);
        kind.starts_with("cgroup2 ")
            .then(|| Some(Path::new(at).join(path.strip_prefix(root).ok()?)))?
    })
}

/// Checks that a group was given to this process. The systemd of the machine marks such groups, that of a user does not.
/// A container has its own as the root of what it sees. The root of the whole machine belongs to nobody.
fn given(base: &Path) -> io::Result<()> {
    if std::env::var_os(GIVEN_VAR).is_some() {
        return Ok(());
    }
    let mut mark = [0; 8];
    let marked = rustix::fs::getxattr(base, "user.delegate", &mut mark);
    if matches!(marked, Ok(1)) && mark[0] == b'1' {
        return Ok(());
    }
    let root = fs::read_to_string("/proc/self/cgroup")?;
    let root = root.lines().any(|line| line == "0::/");
    if root && base.join("cgroup.type").exists() {
        return Ok(rustix::fs::access(base, rustix::fs::Access::WRITE_OK)?);
    }
    Err(io::Error::other(format!("{} was not given to this process", base.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_its_group_however_it_is_mounted() {
        let v2 = "29 22 0:25 / /sys/fs/cgroup rw,nosuid - cgroup2 cgroup2 rw\n";
        let at = |groups, mounts| place(groups, mounts).map(|p| p.display().to_string());
        let found = at("0::/system.slice/filch.service\n", v2).unwrap();
        assert_eq!(found, "/sys/fs/cgroup/system.slice/filch.service");
        let hybrid = "1 1 0:1 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu\n\
            2 1 0:2 / /sys/fs/cgroup/unified rw shared:4 - cgroup2 cgroup2 rw\n";
        assert_eq!(at("4:cpu:/a\n0::/\n", hybrid).unwrap(), "/sys/fs/cgroup/unified/");
        let inner = "1 1 0:1 /pod/one /sys/fs/cgroup ro - cgroup2 cgroup rw\n";
        assert_eq!(at("0::/pod/one\n", inner).unwrap(), "/sys/fs/cgroup/");
        assert_eq!(at("0::/pod/two\n", inner), None);
        assert_eq!(at("4:cpu:/a\n", hybrid), None);
    }
}
