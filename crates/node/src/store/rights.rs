//! Checks whether this user may use a data directory, and says whose it is if not.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use filch_exec::OWN_MARK;
use rustix::fs::{Access, AtFlags, CWD, StatxAttributes, StatxFlags};
use rustix::io::Errno;

use super::data_dir::io_at;
use crate::error::UpError;

/// Files of the data directory that every start reads and writes.
const USED: [&str; 7] = ["lock", "format", "boot", "identity", "store", "ledger.redb", "filch.log"];

/// Directories in the data directory. Each may be a link or a mount.
pub const PARTS: [&str; 3] = ["blobs", "work", "incoming"];

/// Names that a data directory may contain before its first start is complete: files that this
/// start makes first, files that a user may put there, and `lost+found` of a new file system.
const EARLY: [&str; 7] =
    ["lock", "format", "format.new", "filch.log", "filch.sock", "cluster.key", "lost+found"];

/// Returns an error if the directory has files of something else, because a start would close it to
/// other users and fill it, or if this user may not write there. Changes nothing.
///
/// # Errors
/// The directory has such files, or cannot be read and written.
pub fn check_ours(path: &Path) -> Result<(), UpError> {
    check_access(path)?;
    let me = rustix::process::geteuid().as_raw();
    if let Some(dir) = planted_on_way(path) {
        let message = format!("{} belongs to another user, who could read the keys", dir.display());
        return Err(UpError::usage(
            message,
            "give --data-dir a place that is neither that one nor below it",
        ));
    }
    for part in PARTS.map(|part| path.join(part)) {
        if let Some(dir) = planted_on_way(&part) {
            let dir = dir.display();
            return Err(UpError::usage(
                format!("{dir} belongs to another user, who could change what tasks run"),
                format!("let {} lead to a place of your own, or remove it", part.display()),
            ));
        }
    }
    let entries = match fs::read_dir(path) {
        Ok(entries) => entries,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(e) => return Err(io_at(path)(e)),
    };
    let is_open = fs::metadata(path).is_ok_and(|meta| meta.mode() & 0o002 != 0);
    let has = |name| path.join(name).is_file();
    let is_made = has("format") && (has("lock") || has("identity"));
    for entry in entries {
        let name = entry.map_err(io_at(path))?.file_name();
        let is_used = is_made || EARLY.iter().any(|early| name == *early);
        if is_open && is_used {
            let file = path.join(&name);
            let check = |meta| filch_api::paths::refuse_planted(&file, &meta, me);
            file.symlink_metadata().and_then(check).map_err(|e| {
                UpError::usage(
                    format!("{}: {e}", file.display()),
                    "give --data-dir a new directory",
                )
            })?;
        }
        if !is_used {
            let found: String =
                name.to_string_lossy().chars().filter(|c| !c.is_control()).take(80).collect();
            let what = "is not empty and not a data directory of filch";
            let message =
                format!("{} {what}: it has `{found}`, and not the files of a node", path.display());
            return Err(UpError::usage(message, "give --data-dir a new or empty directory"));
        }
    }
    Ok(())
}

/// Returns true if a directory is a link or a mount.
pub fn is_elsewhere(dir: &Path) -> bool {
    let stat = rustix::fs::statx(CWD, dir, AtFlags::empty(), StatxFlags::empty());
    let device = |path: &Path| path.metadata().ok().map(|meta| meta.dev());
    let is_mount = stat.is_ok_and(|is| is.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
        || dir.is_dir() && device(dir) != dir.parent().and_then(device);
    is_mount || dir.is_symlink()
}

/// Marks a part of the data directory as the node's if it is a link or a mount, and empty. The node removes what it finds in these parts.
///
/// # Errors
/// It has files, and no mark.
pub fn adopt(dir: &Path) -> Result<(), UpError> {
    if !is_elsewhere(dir) {
        return Ok(());
    }
    let (mark, part) = (dir.join(OWN_MARK), dir.file_name().unwrap_or_default().as_encoded_bytes());
    let is_ours = match fs::read(&mark) {
        Ok(of) => of.is_empty() || of == part,
        Err(_) => {
            fs::read_dir(dir).map_err(io_at(dir))?.flatten().all(|e| e.file_name() == "lost+found")
        }
    };
    if !is_ours {
        return Err(UpError::usage(
            format!("{} is a link or a mount with files, which the node may remove", dir.display()),
            format!(
                "let it lead to an empty directory of its own; if all there may go: touch {}",
                mark.display()
            ),
        ));
    }
    // At each start, so that cleaners of old files leave it. On a full disk the file itself suffices.
    fs::write(&mark, part).or_else(|e| if mark.exists() { Ok(()) } else { Err(io_at(&mark)(e)) })
}

/// Returns a directory or link that a stranger has put on the way to a directory, or in its place.
pub fn planted_on_way(path: &Path) -> Option<PathBuf> {
    let me = rustix::process::geteuid().as_raw();
    // The owner of a directory above can put another one in its place. That of a working group is not open to all.
    let way = filch_api::paths::way(path);
    let is_planted = |dir: &&PathBuf| {
        fs::symlink_metadata(dir).is_ok_and(|meta| {
            // All may write to a link, by its mode. Root writes anywhere, also where it was never invited.
            let is_open = meta.mode() & 0o002 != 0 || me == 0 || !is_of_own_group(&meta);
            (Some(*dir) == way.last() || is_open)
                && filch_api::paths::is_planted(dir, meta.uid(), me)
        })
    };
    way.iter().rev().find(is_planted).cloned()
}

/// Returns true if a directory belongs to a group of this user. A stranger can give it any mode or access list, but not that.
fn is_of_own_group(meta: &fs::Metadata) -> bool {
    let groups = rustix::process::getgroups().unwrap_or_default();
    groups.into_iter().chain([rustix::process::getegid()]).any(|group| group.as_raw() == meta.gid())
}

/// Returns an error if the directory, or a file that a start needs, exists and cannot be read and
/// written.
fn check_access(dir: &Path) -> Result<(), UpError> {
    let both = Access::READ_OK | Access::WRITE_OK;
    one(dir, dir, both | Access::EXEC_OK)?;
    USED.iter().try_for_each(|name| one(dir, &dir.join(name), both))
}

fn one(dir: &Path, path: &Path, need: Access) -> Result<(), UpError> {
    let why = match rustix::fs::access(path, need) {
        Ok(()) | Err(Errno::NOENT) => return Ok(()),
        Err(why) => why,
    };
    let (place, me) = (dir.display(), rustix::process::getuid().as_raw());
    match fs::metadata(path).map(|meta| meta.uid()) {
        Ok(owner) if owner != me && why == Errno::ACCESS => {
            let (owner, me) = (user(owner), user(me));
            Err(UpError::failed(
                format!("{} belongs to {owner}, and the node runs as {me}", path.display()),
                format!(
                    "end the node that {owner} runs there, if there is one, then: sudo chown -R {me} {place}"
                ),
            ))
        }
        _ => Err(UpError::failed(
            format!("{} cannot be written: {}", path.display(), io::Error::from(why)),
            format!("make {place} writable for this user, or choose another --data-dir"),
        )),
    }
}

/// Returns the name of a user, or the number if this machine has no name for it.
fn user(id: u32) -> String {
    let all = fs::read_to_string("/etc/passwd").unwrap_or_default();
    named(&all, id).map_or_else(|| id.to_string(), str::to_owned)
}

fn named(passwd: &str, id: u32) -> Option<&str> {
    let id = id.to_string();
    let entry = passwd.lines().find(|line| line.split(':').nth(2) == Some(&id))?;
    entry.split(':').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_have_names() {
        let passwd = "root:x:0:0:root:/root:/bin/sh\nada:x:1000:0::/home/ada:/bin/sh\n";
        assert_eq!((named(passwd, 0), named(passwd, 1000)), (Some("root"), Some("ada")));
        assert_eq!(named(passwd, 100), None);
    }
}
