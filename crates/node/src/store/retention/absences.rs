//! Tells how long the submitters of finished jobs have been away. A laptop that sleeps for a night still decides about its own jobs.

use std::collections::BTreeMap;
use std::time::Duration;

use filch_types::{NodeId, codec};

/// Key of the note in the ledger.
pub(super) const KEY: &str = "absences";
/// Maximum size of the note in bytes. Without a note, absences begin anew at the next start.
const NOTE: usize = 1 << 20;

/// Nodes that were missing at every look since some time ([`Passed`](crate::process::elapsed::Passed)).
#[derive(Debug, Default)]
pub(super) struct Absences(BTreeMap<NodeId, u64>);

impl Absences {
    /// Continues from the note of the last start.
    pub(super) fn new(note: Option<Vec<u8>>) -> Self {
        Self(note.and_then(|note| codec::decode(&note, NOTE).ok()).unwrap_or_default())
    }

    /// Takes note that just these nodes are missing now. Returns true if that is news.
    pub(super) fn update(
        &mut self,
        missing: impl IntoIterator<Item = NodeId>,
        now_ms: u64,
    ) -> bool {
        let old = std::mem::take(&mut self.0);
        self.0.extend(missing.into_iter().map(|node| (node, *old.get(&node).unwrap_or(&now_ms))));
        old != self.0
    }

    /// Returns how long a node has been away.
    pub(super) fn of(&self, node: NodeId, now_ms: u64) -> Duration {
        Duration::from_millis(self.0.get(&node).map_or(0, |since| now_ms.saturating_sub(*since)))
    }

    /// Returns the note for the next start.
    pub(super) fn note(&self) -> Option<Vec<u8>> {
        codec::encode(&self.0, NOTE).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_absence_outlasts_a_restart_and_ends_with_a_return() {
        let (laptop, mut before) = (NodeId::default(), Absences::default());
        assert!(before.update([laptop], 1000));
        let mut after = Absences::new(before.note());
        assert!(!after.update([laptop], 5000));
        assert_eq!(after.of(laptop, 5000).as_secs(), 4);
        assert!(after.update([], 6000) && after.update([laptop], 7000));
        assert_eq!(after.of(laptop, 8000).as_secs(), 1);
    }
}
