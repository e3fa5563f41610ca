//! Notes which tasks read the same large file.

use std::collections::HashMap;

use filch_types::manifest::{InFile, SharedInput};
use filch_types::{BlobId, limits};

/// Minimum length in bytes of a file that is worth a thought about where it is.
const LARGE: u64 = 1 << 20;

/// The large files of the tasks so far.
#[derive(Debug, Default)]
pub(super) struct Sharing {
    /// Numbers of the files; tasks without a large one have the number of `None`.
    files: HashMap<Option<BlobId>, u32>,
    runs: Vec<SharedInput>,
}

impl Sharing {
    /// Adds the next task.
    pub fn add(&mut self, inputs: &[InFile]) {
        if self.runs.len() > limits::MAX_SHARED_RUNS {
            return;
        }
        let large = inputs.iter().filter(|file| file.len >= LARGE).max_by_key(|file| file.len);
        let next = u32::try_from(self.files.len()).unwrap_or(u32::MAX);
        let file = *self.files.entry(large.map(|file| file.blob)).or_insert(next);
        match self.runs.last_mut().filter(|run| run.file == file) {
            Some(run) => run.tasks += 1,
            None => self.runs.push(SharedInput { tasks: 1, file }),
        }
    }

    /// Returns which tasks read which file; nothing if all read the same, no two do, or they change too often.
    pub fn end(self) -> Vec<SharedInput> {
        let again = self.runs.len() > self.files.len() || self.runs.iter().any(|run| run.tasks > 1);
        let useful = again && self.files.len() > 1 && self.runs.len() <= limits::MAX_SHARED_RUNS;
        if useful { self.runs } else { Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use filch_types::Mode;

    use super::*;

    fn shared(files: &[u8]) -> Vec<(u32, u32)> {
        let mut sharing = Sharing::default();
        for n in files {
            let (path, blob, mode) = (String::new(), BlobId([*n; 32]), Mode::PLAIN);
            let len = if *n == 0 { 10 } else { LARGE };
            sharing.add(&[InFile { path, blob, len, mode, moved: false }]);
        }
        sharing.end().iter().map(|run| (run.tasks, run.file)).collect()
    }

    #[test]
    fn tasks_that_read_the_same_large_file_are_known() {
        assert_eq!(shared(&[1, 1, 2, 2, 2, 1]), [(2, 0), (3, 1), (1, 0)]);
        assert_eq!(shared(&[1, 0, 1]), [(1, 0), (1, 1), (1, 0)]);
        for none in [&[][..], &[1], &[1, 1, 1], &[1, 2, 3], &[0, 0]] {
            assert_eq!(shared(none), [], "{none:?}");
        }
    }
}
