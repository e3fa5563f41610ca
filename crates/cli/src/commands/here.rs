//! What a `--here` job needs: the mark by which nodes know that they share its directory, and the time zone.

use std::fs::{self, DirEntry, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::error::Error;

/// Beginning of the name of the directory that has the marks of one user.
const MARKS: &str = ".filch-here-";
/// The one file among the marks. They are links to it, so that `find -type f` passes over them, as git does.
const IGNORE: &str = ".gitignore";
/// Its content.
const ALL: &str = "*\n";
/// Time for which a mark stays: its job may outlive the command, and may be retried.
const KEPT: Duration = Duration::from_secs(90 * 24 * 3600);
/// Number of older marks that stay, too: the clock may have been set since they were made.
const SPARED: usize = 100;
/// Number of random characters in the name of a mark.
const RANDOM: usize = 12;

/// Makes a mark with a new name below `dir`, which no earlier copy of `dir` has, and removes old ones.
pub(super) fn mark(dir: &Path) -> Result<PathBuf, Error> {
    let make = || {
        let all = marks(dir)?;
        // Nodes take it only from this owner.
        let owner = format!("{}-", fs::metadata(&all)?.uid());
        let marks = fs::read_dir(&all)?.flatten().filter(|entry| is_mark(entry, &owner));
        let mut old: Vec<_> = marks.filter_map(|mark| if_old(&mark)).collect();
        old.sort();
        old.iter().skip(SPARED).for_each(|(_, path)| _ = fs::remove_file(path));
        // Some file systems have no links.
        let link = |at: &Path| symlink(IGNORE, at).or_else(|_| fs::File::create_new(at).map(drop));
        let made = tempfile::Builder::new().prefix(&owner).rand_bytes(RANDOM).make_in(all, link)?;
        made.keep().map(|((), path)| path).map_err(|e| e.error)
    };
    make().map_err(|e| {
        Error::usage(
            format!("--here: cannot write to {}: {e}", dir.display()),
            "the nodes know a shared directory by a mark that each command makes in it",
        )
    })
}

/// Returns the directory with the marks of this user. Makes it, with a name that no other user can take first, if there is none.
fn marks(dir: &Path) -> io::Result<PathBuf> {
    let me = rustix::process::geteuid().as_raw();
    let is_own = |entry: &DirEntry| {
        entry.file_name().to_string_lossy().starts_with(MARKS)
            && entry.metadata().is_ok_and(|meta| meta.is_dir() && meta.uid() == me)
            && fs::metadata(entry.path().join(IGNORE))
                .is_ok_and(|file| file.len() == ALL.len() as u64)
    };
    if let Some(own) = fs::read_dir(dir)?.flatten().find(is_own) {
        return Ok(own.path());
    }
    let new = tempfile::Builder::new().prefix(MARKS).tempdir_in(dir)?;
    // Nodes may run as other users.
    let _ = fs::set_permissions(&new, Permissions::from_mode(0o755));
    fs::write(new.path().join(IGNORE), ALL)?;
    Ok(new.keep())
}

/// Returns this machine's time zone as a value of `TZ`, if it has one.
pub(super) fn zone() -> Option<String> {
    let file = fs::canonicalize("/etc/localtime").ok()?;
    let name = file.to_str().and_then(|path| path.split_once("/zoneinfo/"));
    Some(name.map_or(":/etc/localtime", |(_, name)| name).to_owned())
}

/// Returns true for a mark of this owner. Whoever may write to the directory above can put one with other files in the place of the marks.
fn is_mark(entry: &DirEntry, owner: &str) -> bool {
    let name = entry.file_name();
    let random = name.to_str().and_then(|name| name.strip_prefix(owner));
    let is_empty = || entry.metadata().is_ok_and(|meta| meta.is_file() && meta.len() == 0);
    random
        .is_some_and(|text| text.len() == RANDOM && text.bytes().all(|b| b.is_ascii_alphanumeric()))
        && fs::read_link(entry.path()).map_or_else(|_| is_empty(), |to| to == Path::new(IGNORE))
}

/// Returns the age and the path of a mark that is older than `KEPT`.
fn if_old(mark: &DirEntry) -> Option<(Duration, PathBuf)> {
    let age = mark.metadata().and_then(|meta| meta.modified()).ok()?.elapsed().ok()?;
    (age > KEPT).then(|| (age, mark.path()))
}

#[cfg(test)]
mod tests {
    use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, utimensat};

    use super::*;

    #[test]
    fn each_mark_is_new_and_old_ones_go() {
        let dir = tempfile::tempdir().unwrap();
        let [young, old @ ..] = [(); SPARED + 2].map(|()| mark(dir.path()).unwrap());
        let own = [IGNORE, "results.csv"].map(|name| young.with_file_name(name));
        fs::write(&own[1], "").unwrap();
        for (day, path) in (0..).zip(own.iter().chain(&old)) {
            let at = Timespec { tv_sec: day * 86_400, tv_nsec: 0 };
            let times = Timestamps { last_access: at, last_modification: at };
            utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW).unwrap();
        }
        let new = mark(dir.path()).unwrap();
        assert!(!old[0].exists() && young.exists() && new.exists());
        assert!(own.iter().all(|file| file.exists()), "they are no marks");
        assert!(old[1..].iter().all(|mark| mark.exists()), "their jobs may have begun in 1970");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
