//! Guards for root. A node that runs so gets a warning, also one that is alone: it may call members that it remembers, or be opened later.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::error::Error;

/// Files that container engines make.
const MARKS: [&str; 3] = [".dockerenv", "run/.containerenv", "run/systemd/container"];
/// Variables that they set.
const VARIABLES: [&[u8]; 2] = [b"container=", b"KUBERNETES_SERVICE_HOST="];

pub(super) const WHAT: &str =
    "the node runs as root, so everybody who has the cluster key is root on this machine";
pub(super) const MEND: &str = "run it as a user of its own: `filch down`, then `sudo filch service install --system --user NAME -- OPTIONS`";

/// Returns whether a process is root of this machine. Root of a container has no more than that.
pub(super) fn is_root(pid: u32) -> bool {
    look(&Path::new("/proc").join(pid.to_string()))
}

/// Warns if the process of a node is root, also with `-q` and `--json`.
pub(super) fn warn(pid: u32) {
    if is_root(pid) {
        crate::context::say(format_args!("{WHAT}; {MEND}"));
    }
}

/// Fails if this process is root and a path is another user's, or below a directory of one. Tasks of that user can put links and settings
/// there, which root would follow.
pub(crate) fn check_owner(path: &Path) -> Result<(), Error> {
    /// Stands for all users that a user namespace does not have.
    const UNKNOWN: u32 = 65534;
    let is_other = |owner: &u32| *owner != 0 && (*owner != UNKNOWN || is_root(std::process::id()));
    let of_other = |place: &Path| {
        let owners = [place.symlink_metadata(), place.metadata()].into_iter().flatten();
        Some((place.display().to_string(), owners.map(|meta| meta.uid()).find(is_other)?))
    };
    match path.ancestors().find_map(of_other) {
        Some((place, owner)) if rustix::process::geteuid().is_root() => Err(Error::usage(
            format!("{place} belongs to another user, who would become root by this"),
            &format!(
                "give this command as that user (`sudo -H -u '#{owner}' filch …`); a node of root needs a home and a data directory of root"
            ),
        )),
        _ => Ok(()),
    }
}

fn look(process: &Path) -> bool {
    let is_root = std::fs::metadata(process).is_ok_and(|meta| meta.uid() == 0);
    // Any other user namespace maps fewer users.
    let users = std::fs::read_to_string(process.join("uid_map")).unwrap_or_default();
    let of_machine = users.split_whitespace().eq(["0", "0", "4294967295"]);
    let marked = MARKS.iter().any(|mark| process.join("root").join(mark).exists());
    let environment = std::fs::read(process.join("environ")).unwrap_or_default();
    let told = environment
        .split(|byte| *byte == 0)
        .any(|variable| VARIABLES.iter().any(|name| variable.starts_with(name)));
    is_root && of_machine && !marked && !told
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn root_of_a_container_is_not_root_of_the_machine() {
        let process = tempfile::tempdir().unwrap();
        let at = |name: &str| process.path().join(name);
        let own = std::fs::metadata(process.path()).unwrap().uid() == 0;
        let machine = "         0          0 4294967295\n";
        std::fs::create_dir_all(at("root/run")).unwrap();
        for (users, environment, mark, want) in [
            (machine, "HOME=/root\0", None, own),
            ("0 1000 1\n", "", None, false),
            (machine, "A=1\0container=podman\0", None, false),
            (machine, "", Some("root/run/.containerenv"), false),
        ] {
            std::fs::write(at("uid_map"), users).unwrap();
            std::fs::write(at("environ"), environment).unwrap();
            mark.iter().for_each(|mark| std::fs::write(at(mark), "").unwrap());
            assert_eq!(look(process.path()), want, "{users} {environment} {mark:?}");
        }
    }
}
