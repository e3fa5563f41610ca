//! Notices when a path leads to a file that is spelled otherwise, as on exFAT or a Windows share. For the task, those were two files.

use std::collections::HashSet;
use std::os::fd::OwnedFd;

use filch_types::text;
use rustix::fs::{AtFlags, Dir, Mode as Bits, openat, statat};

use super::DIR;

/// Names in the directories that were listed last, one for each depth.
#[derive(Default)]
pub(super) struct Spelling(Vec<(String, HashSet<String>)>);

impl Spelling {
    /// Returns the first name in `path` that has other capitals below `top`, as it is spelled there.
    pub(super) fn other(&mut self, top: &OwnedFd, path: &str) -> Option<String> {
        let has =
            |path: &str| statat(top, &*text::to_path(path), AtFlags::SYMLINK_NOFOLLOW).is_ok();
        if !has(path) {
            return None;
        }
        let mut dir = ".".to_owned();
        for (depth, name) in path.split('/').enumerate() {
            // Where capitals matter, this is rarely true, and so nothing is listed.
            if respelled(name).is_some_and(|other| has(&format!("{dir}/{other}"))) {
                self.0.resize_with(self.0.len().max(depth + 1), Default::default);
                let (listed, names) = self.0.get_mut(depth)?;
                if *listed != dir || !names.contains(name) {
                    (*listed, *names) = (dir.clone(), list(top, &dir)?);
                }
                if !names.contains(name) {
                    let folded = name.to_uppercase();
                    return names.iter().find(|other| other.to_uppercase() == folded).cloned();
                }
            }
            dir = format!("{dir}/{name}");
        }
        None
    }
}

/// Returns the name with other capitals, if it has letters. File systems agree only on those of ASCII, so these come first.
fn respelled(name: &str) -> Option<String> {
    let swapped = |letter: char| {
        let both = [letter.to_uppercase().to_string(), letter.to_lowercase().to_string()];
        // No file system takes `ß` for `SS`.
        let other =
            both.iter().filter_map(|other| other.parse().ok()).find(|c: &char| *c != letter);
        Some(name.replacen(letter, &other?.to_string(), 1))
    };
    name.chars().filter(char::is_ascii).chain(name.chars()).find_map(swapped)
}

fn list(top: &OwnedFd, dir: &str) -> Option<HashSet<String>> {
    let entries = Dir::new(openat(top, &*text::to_path(dir), DIR, Bits::empty()).ok()?).ok()?;
    entries.map(|entry| Some(text::from_bytes(entry.ok()?.file_name().to_bytes()).into())).collect()
}
