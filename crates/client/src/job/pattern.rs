//! Finds files by a pattern, as a shell does: `*` leaves out names that begin with a dot, and `**`
//! stands for any number of directories, at the end for all that is in them. With a `/` at its end, it finds only directories. Names need not be UTF-8.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use filch_disk::FirstFault;
use filch_types::template::{is_hidden_from, is_wild, plain_pattern};
use filch_types::text;
use glob::{Pattern, PatternError};

/// Returns the files and directories that match a pattern, sorted by name within each directory.
///
/// # Errors
/// The pattern is malformed, or a directory cannot be read for a fault of its disk. The text says which.
pub fn find(pattern: &str) -> Result<Vec<String>, String> {
    let listings = Listings::default();
    let found = listings.find(pattern).map_err(|e| e.msg)?;
    unread(&listings.fault).map_or(Ok(found), Err)
}

/// Returns the words for a fault of a disk, which may hide files.
pub(super) fn unread(fault: &FirstFault) -> Option<String> {
    fault.get().map(|(path, why)| format!("`{}` cannot be read: {why}", text::from_path(path)))
}

/// Names in the directories that were read. Each is read once, even if every task has a pattern for it.
#[derive(Clone, Debug, Default)]
pub(super) struct Listings {
    names: Arc<Mutex<HashMap<String, Arc<Vec<String>>>>>,
    /// If there is one, matches may be missing.
    pub(super) fault: FirstFault,
}

impl Listings {
    /// Returns what was read at a path, if anything.
    fn seen<T>(&self, path: &str, read: io::Result<T>) -> Option<T> {
        self.fault.watch(&text::to_path(path), read).ok()
    }

    /// Returns what matches a pattern.
    pub(super) fn find(&self, pattern: &str) -> Result<Vec<String>, PatternError> {
        let mut found = vec![if pattern.starts_with('/') { "/" } else { "" }.to_owned()];
        let files = (pattern.rsplit('/').next() == Some("**")).then_some("*");
        for part in pattern.split('/').filter(|part| !part.is_empty()).chain(files) {
            let mut inner = Vec::new();
            for dir in &found {
                self.add(dir, part, &mut inner)?;
            }
            found = inner;
        }
        let paths = found.iter().filter_map(|path| path.strip_suffix('/'));
        let exists = |path: &&str| match pattern.ends_with('/') {
            true => self.seen(path, text::to_path(path).metadata()).is_some_and(|m| m.is_dir()),
            false => self.seen(path, text::to_path(path).symlink_metadata()).is_some(),
        };
        Ok(paths.filter(exists).map(str::to_owned).collect())
    }

    /// Adds what one part of a pattern matches in a directory, each with a `/` at its end. `**` follows no links.
    fn add(&self, dir: &str, part: &str, to: &mut Vec<String>) -> Result<(), PatternError> {
        let Some(wild) = part.find(is_wild) else {
            to.push(format!("{dir}{part}/"));
            return Ok(());
        };
        let (names, begin, any_depth) = (self.entries(dir), &part[..wild], part == "**");
        let pattern = Pattern::new(&plain_pattern(if any_depth { "*" } else { part }))?;
        to.extend(any_depth.then(|| dir.to_owned()));
        let from = names.partition_point(|name| name.as_str() < begin);
        let names = names[from..].iter().take_while(|name| name.starts_with(begin));
        for name in names.filter(|name| !is_hidden_from(part, name) && pattern.matches(name)) {
            let path = format!("{dir}{name}");
            if !any_depth {
                to.push(path + "/");
            } else if self
                .seen(&path, text::to_path(&path).symlink_metadata())
                .is_some_and(|meta| meta.is_dir())
            {
                self.add(&(path + "/"), part, to)?;
            }
        }
        Ok(())
    }

    /// Returns the sorted names in a directory, which ends with `/` unless it is this one.
    pub(super) fn entries(&self, dir: &str) -> Arc<Vec<String>> {
        let read = || {
            let path = if dir.is_empty() { "." } else { dir };
            let entries = self.seen(path, std::fs::read_dir(text::to_path(path)));
            let entries = entries.into_iter().flatten().filter_map(|entry| self.seen(path, entry));
            let names = entries.map(|e| text::from_path(e.file_name().as_ref()).into_owned());
            let mut names: Vec<String> = names.collect();
            names.sort_unstable();
            Arc::new(names)
        };
        let mut all = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        all.entry(dir.to_owned()).or_insert_with(read).clone()
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStringExt;

    use super::*;

    #[test]
    fn the_same_files_as_in_a_shell() {
        let dir = tempfile::tempdir().unwrap();
        let odd = std::ffi::OsString::from_vec(b"d/\xe9.fq".to_vec());
        std::fs::create_dir_all(dir.path().join("d/e")).unwrap();
        std::fs::create_dir(dir.path().join("d/.h")).unwrap();
        for name in ["b.fq", "a.fq", "._a.fq", "d/c.fq", "d/e/x.fq", "d/.h/y.fq"] {
            std::fs::write(dir.path().join(name), "").unwrap();
        }
        std::fs::write(dir.path().join(&odd), "").unwrap();
        let odd = text::from_path(odd.as_ref()).into_owned();
        let root = format!("{}/", dir.path().display());
        let found = |pattern: &str| -> Vec<String> {
            let found = find(&format!("{root}{pattern}")).unwrap();
            found.iter().map(|path| path.strip_prefix(&root).unwrap().to_owned()).collect()
        };
        assert_eq!(found("*.fq"), ["a.fq", "b.fq"]);
        assert_eq!(found(".*.fq"), ["._a.fq"]);
        assert_eq!(found("*.*"), ["a.fq", "b.fq"]);
        assert!(found("d/*.h").is_empty());
        assert_eq!(found("d/?.fq"), ["d/c.fq", &odd]);
        assert_eq!(found("*"), ["a.fq", "b.fq", "d"]);
        assert_eq!(found("**/*.fq"), ["a.fq", "b.fq", "d/c.fq", &odd, "d/e/x.fq"]);
        assert_eq!(found("*/"), ["d"]);
        assert_eq!(found("d/**"), ["d/c.fq", "d/e", &odd, "d/e/x.fq"]);
        assert_eq!(found("d/**/"), ["d", "d/e"]);
        assert_eq!(found("[^a].fq"), ["b.fq"]);
        assert_eq!(found("[[:lower:]].fq"), ["a.fq", "b.fq"]);
        assert_eq!(found("*/c.fq"), ["d/c.fq"]);
        assert!(found("*/no").is_empty() && find("a[").is_err());
    }
}
