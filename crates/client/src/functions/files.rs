//! Contents of the files of functions. A node removes them with the last job that has them, and a program may call again after that.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use filch_types::BlobId;

/// Bytes that a program keeps, beside the files that it holds. What was used longest ago goes first.
const MOST: usize = 256 << 20;
/// Number of files that it keeps.
const FILES: usize = 4096;

/// A file of a function that can be stored again as long as this exists.
#[derive(Debug)]
pub struct HeldFile {
    _content: Option<Arc<Bytes>>,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct FunctionFiles {
    files: VecDeque<(BlobId, Arc<Bytes>)>,
    bytes: usize,
    /// Those that had to go and were held then.
    held: HashMap<BlobId, Weak<Bytes>>,
}

impl FunctionFiles {
    /// Keeps a file, unless it is too large.
    pub(crate) fn add(&mut self, id: BlobId, content: Bytes) -> HeldFile {
        let known = self.get(id);
        if content.len() > MOST || known.is_some() {
            return HeldFile { _content: known };
        }
        self.bytes += content.len();
        let content = Arc::new(content);
        self.files.push_front((id, content.clone()));
        while (self.bytes > MOST || self.files.len() > FILES)
            && let Some((id, old)) = self.files.pop_back()
        {
            self.bytes -= old.len();
            if Arc::strong_count(&old) > 1 {
                self.held.retain(|_, file| file.strong_count() > 0);
                self.held.insert(id, Arc::downgrade(&old));
            }
        }
        HeldFile { _content: Some(content) }
    }

    /// Returns a file, which counts as a use.
    pub(crate) fn get(&mut self, id: BlobId) -> Option<Arc<Bytes>> {
        let Some(at) = self.files.iter().position(|(known, _)| *known == id) else {
            return self.held.get(&id)?.upgrade();
        };
        let file = self.files.remove(at)?;
        self.files.push_front(file.clone());
        Some(file.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_used_longest_ago_goes_first() {
        let (mut files, third) = (FunctionFiles::default(), Bytes::from(vec![0; MOST / 3]));
        [1, 2, 3, 1, 4].into_iter().for_each(|n| drop(files.add(BlobId([n; 32]), third.clone())));
        let kept = [1, 2, 3, 4].map(|n| files.get(BlobId([n; 32])).is_some());
        assert_eq!(kept, [true, false, true, true]);
    }

    #[test]
    fn a_file_that_is_held_outlasts_any_number_of_others() {
        let (mut files, rare) = (FunctionFiles::default(), BlobId::of(b"rare"));
        let held = files.add(rare, Bytes::new());
        (0..=FILES).for_each(|n| drop(files.add(BlobId::of(&n.to_le_bytes()), Bytes::new())));
        assert!(files.get(rare).is_some());
        drop(held);
        assert!(files.get(rare).is_none());
    }
}
