//! Checks of the settings and of the data directory.

use std::path::Path;

use filch_node::{ClusterKey, Config, Settings, UpError};

use super::Finding;
use crate::args::Global;

/// Returns what keeps `filch up` from starting a node with this user's settings. `runs` says that
/// there is one already: it may have got further options.
pub(super) fn settings(global: &Global, runs: bool) -> Option<Finding> {
    let over = Settings {
        data_dir: global.data_dir.clone(),
        socket: global.socket.clone(),
        lan: runs.then_some(true),
        ..Settings::default()
    };
    let check = || {
        let config = Config::load(None, over)?;
        config.cluster_key.as_deref().map(ClusterKey::read).transpose()?;
        if runs { Ok(()) } else { filch_node::check_ours(&config.data_dir) }
    };
    check().err().map(|error| wrong("settings", error))
}

/// Returns what is wrong with the data directory of a node that runs.
pub(super) fn lost(dir: &str) -> Option<Finding> {
    let path = Path::new(dir);
    let is_gone = |name: &&str| path.join(name).try_exists().is_ok_and(|is_there| !is_there);
    match ["format", "blobs/index.redb"].iter().any(is_gone) {
        true => Some(Finding::wrong(
            "disk",
            format!("the node's files in {dir} are gone"),
            "mount or restore them, then start the node again: filch down, filch up",
        )),
        false => filch_node::check_ours(path).err().map(|error| wrong("disk", error)),
    }
}

/// Returns that the node cannot store files, although there is room.
pub(super) fn read_only(dir: &str) -> Option<Finding> {
    let blobs = Path::new(dir).join("blobs");
    let flags = rustix::fs::statvfs(&blobs).ok()?.f_flag;
    flags.contains(rustix::fs::StatVfsMountFlags::RDONLY).then(|| {
        let what = format!("the disk of {} is read-only", blobs.display());
        Finding::wrong("disk", what, "look for its errors with `dmesg`, and mount it again")
    })
}

/// Returns that tasks cannot start the programs and scripts that go along with them.
pub(super) fn noexec(dir: &str) -> Option<Finding> {
    let flags = rustix::fs::statvfs(dir).ok()?.f_flag;
    flags.contains(rustix::fs::StatVfsMountFlags::NOEXEC).then(|| {
        Finding::wrong(
            "disk",
            format!(
                "the disk of {dir} is mounted with `noexec`: tasks cannot start their own files"
            ),
            "mount it without `noexec`, or start the node with a --data-dir elsewhere",
        )
    })
}

fn wrong(check: &'static str, error: UpError) -> Finding {
    let what = error.to_string();
    Finding::wrong(check, what, error.hint.unwrap_or_default())
}
