//! Notices when a path leads to a file that is spelled otherwise, as on exFAT or a Windows share. For the task, those were two files.

use std::collections::HashSet;
use std::ffi::{OsStr, OsString};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Dir, Mode, OFlags, openat, statat};

/// Names in the directories that were listed last, one for each depth.
#[derive(Debug, Default)]
pub struct Spelling(Vec<(PathBuf, HashSet<OsString>)>);

impl Spelling {
    /// Returns the first name in `path` that has other capitals below `top`, as it is spelled there.
    pub fn other(&mut self, top: &OwnedFd, path: &Path) -> Option<OsString> {
        let has = |path: &Path| statat(top, path, AtFlags::SYMLINK_NOFOLLOW).is_ok();
        if !has(path) {
            return None;
        }
        let mut dir = PathBuf::from(".");
        for (depth, name) in path.iter().enumerate() {
            // Where capitals matter, this is rarely true, and so nothing is listed.
            if respelled(name).iter().any(|other| has(&dir.join(other))) {
                let names = self.names(top, &dir, depth, name)?;
                if !names.contains(name) {
                    let fold = |name: &OsStr| name.to_string_lossy().to_uppercase();
                    let folded = fold(name);
                    return names.iter().find(|other| fold(other) == folded).cloned();
                }
            }
            dir.push(name);
        }
        None
    }

    /// Returns the first name in `path` that is the short one of another file below `top`, as `GIT~1` is for `.git` on Windows.
    pub fn short_name<'a>(&mut self, top: &OwnedFd, path: &'a Path) -> Option<&'a OsStr> {
        let mut dir = PathBuf::from(".");
        for (depth, name) in path.iter().enumerate() {
            if name.as_bytes().windows(2).any(|two| matches!(two, [b'~', b'0'..=b'9'])) {
                statat(top, dir.join(name), AtFlags::SYMLINK_NOFOLLOW).ok()?;
                if !self.names(top, &dir, depth, name)?.contains(name) {
                    return Some(name);
                }
            }
            dir.push(name);
        }
        None
    }

    /// Returns the names in a directory. It is listed anew unless it had `name` before.
    fn names(
        &mut self,
        top: &OwnedFd,
        dir: &Path,
        depth: usize,
        name: &OsStr,
    ) -> Option<&HashSet<OsString>> {
        self.0.resize_with(self.0.len().max(depth + 1), Default::default);
        let (listed, names) = self.0.get_mut(depth)?;
        if listed != dir || !names.contains(name) {
            (*listed, *names) = (dir.to_owned(), list(top, dir)?);
        }
        Some(names)
    }
}

/// Returns the name with other capitals, once for each letter. One of ASCII is enough: file systems agree on these.
fn respelled(name: &OsStr) -> Vec<OsString> {
    let mut bytes = name.as_bytes().to_vec();
    if let Some(letter) = bytes.iter_mut().find(|byte| byte.is_ascii_alphabetic()) {
        *letter ^= b'a' ^ b'A';
        return vec![OsString::from_vec(bytes)];
    }
    let name = name.to_str().unwrap_or_default();
    let swapped = |letter: char| {
        let both = [letter.to_uppercase().to_string(), letter.to_lowercase().to_string()];
        // No file system takes `ß` for `SS`.
        let other =
            both.iter().filter_map(|other| other.parse().ok()).find(|c: &char| *c != letter);
        Some(name.replacen(letter, &other?.to_string(), 1).into())
    };
    name.chars().filter_map(swapped).collect()
}

fn list(top: &OwnedFd, dir: &Path) -> Option<HashSet<OsString>> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let entries = Dir::new(openat(top, dir, flags, Mode::empty()).ok()?).ok()?;
    entries
        .map(|entry| Some(OsStr::from_bytes(entry.ok()?.file_name().to_bytes()).into()))
        .collect()
}
