//! The variables of a task, from the slot to the start of its program.

use std::ffi::{CStr, OsStr};
use std::os::unix::ffi::OsStrExt;

use serde::{Deserialize, Serialize};

/// Entries `NAME=value`, each with a NUL byte after it, as the system takes them. One block of memory costs a short task a hundredth less
/// than a string for each name and value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Environment(#[serde(with = "filch_types::result::bytes")] Vec<u8>);

impl Environment {
    pub(crate) fn new() -> Self {
        Self(Vec::with_capacity(1024))
    }

    /// Sets a variable, in place of an earlier one of this name. The caller has seen to it that neither has a NUL byte.
    pub(crate) fn set(&mut self, name: &str, value: impl AsRef<OsStr>) {
        for part in [name.as_bytes(), b"=", value.as_ref().as_bytes(), b"\0"] {
            self.0.extend_from_slice(part);
        }
    }

    pub(crate) fn remove(&mut self, name: &str) {
        let others = self.all().filter(|entry| name_of(entry) != name.as_bytes());
        self.0 = others.flat_map(|entry| entry.iter().chain(&[0])).copied().collect();
    }

    pub(super) fn get(&self, name: &str) -> Option<&[u8]> {
        self.all()
            .filter_map(|entry| entry.strip_prefix(name.as_bytes())?.strip_prefix(b"="))
            .last()
    }

    /// Returns `NAME=value` for each name, sorted. A NUL byte follows it in memory.
    pub(super) fn entries(&self) -> Vec<&[u8]> {
        let mut all = Vec::with_capacity(32);
        all.extend(self.all().map(|entry| (name_of(entry), entry)));
        all.reverse();
        all.sort_by_key(|(name, _)| *name);
        all.dedup_by_key(|(name, _)| *name);
        all.into_iter().map(|(_, entry)| entry).collect()
    }

    /// Returns the entries in the order in which they were set.
    fn all(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = self.0.as_slice();
        std::iter::from_fn(move || {
            let entry = CStr::from_bytes_until_nul(rest).ok()?.to_bytes();
            rest = rest.get(entry.len() + 1..)?;
            Some(entry)
        })
    }
}

fn name_of(entry: &[u8]) -> &[u8] {
    entry.split(|byte| *byte == b'=').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_value_of_a_name_counts() {
        let mut env = Environment::new();
        for (name, value) in [("AB", "1"), ("A", "B=2"), ("C", ""), ("A", "3"), ("D", "4")] {
            env.set(name, value);
        }
        env.remove("D");
        assert_eq!(env.entries(), [b"A=3".as_slice(), b"AB=1", b"C="]);
        assert_eq!(
            [env.get("A"), env.get("C"), env.get("B")],
            [Some(b"3".as_slice()), Some(b""), None]
        );
    }
}
