//! Contents of the files of functions. A node removes them with the last job that has them, and a program may call again after that.

use std::collections::VecDeque;

use bytes::Bytes;
use filch_types::BlobId;

/// Bytes that a program keeps. What was used longest ago goes first.
const MOST: usize = 256 << 20;
/// Number of files that it keeps.
const FILES: usize = 4096;

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct FunctionFiles {
    files: VecDeque<(BlobId, Bytes)>,
    bytes: usize,
}

impl FunctionFiles {
    /// Keeps a file, unless it is too large.
    pub(crate) fn add(&mut self, id: BlobId, content: Bytes) {
        if content.len() > MOST || self.get(id).is_some() {
            return;
        }
        self.bytes += content.len();
        self.files.push_front((id, content));
        while (self.bytes > MOST || self.files.len() > FILES)
            && let Some((_, old)) = self.files.pop_back()
        {
            self.bytes -= old.len();
        }
    }

    /// Returns a file, which counts as a use.
    pub(crate) fn get(&mut self, id: BlobId) -> Option<Bytes> {
        let file = self.files.remove(self.files.iter().position(|(known, _)| *known == id)?)?;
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
        [1, 2, 3, 1, 4].into_iter().for_each(|n| files.add(BlobId([n; 32]), third.clone()));
        let kept = [1, 2, 3, 4].map(|n| files.get(BlobId([n; 32])).is_some());
        assert_eq!(kept, [true, false, true, true]);
    }
}
