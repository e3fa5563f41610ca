//! Results of divided tasks, which gather until they are signed together.

use filch_types::limits;
use filch_types::part::PartResult;

/// See the module.
#[derive(Clone, Debug, Default)]
pub(super) struct Results {
    list: Vec<PartResult>,
    /// Approximate number of bytes that they take in a fact.
    bytes: usize,
}

impl Results {
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }
    /// Removes and returns all results.
    pub fn take(&mut self) -> Vec<PartResult> {
        self.bytes = 0;
        std::mem::take(&mut self.list)
    }
    /// Returns whether a result still fits into the same fact.
    pub fn fits(&self, result: &PartResult) -> bool {
        self.bytes + result.weight() <= limits::RESULT_BATCH_BYTES
    }
    /// Adds a result. Returns whether no more of them fit into a fact.
    pub fn add(&mut self, result: PartResult) -> bool {
        debug_assert!(result.is_valid(), "no other node takes it");
        self.bytes += result.weight();
        self.list.push(result);
        self.list.len() >= limits::MAX_PART_RESULTS
    }
}
