//! Nodes that run twice. A data directory that was copied, or the image of a whole machine, gives two
//! processes one identity. Others then take each for the other after a restart, and jobs stand still.

use std::collections::HashMap;

use filch_api::Twins;
use filch_types::wire::Hello;
use filch_types::{MachineId, NodeId};
use parking_lot::Mutex;

/// Time for which a node is reported after it was last found to run twice.
const AGE_MS: u64 = 3600 * 1000;

/// A process, as it introduces itself. `boot` counts the starts on its data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Process {
    boot: u64,
    name: String,
    machine: MachineId,
}

#[derive(Debug)]
struct Sightings {
    last: Process,
    /// Names of both processes, and the time at which they were last found to run.
    twins: Option<(Vec<String>, u64)>,
}

/// Members by what they last said of themselves. There are as many as the cluster has members.
#[derive(Default)]
pub struct Identities(Mutex<HashMap<NodeId, Sightings>>);

impl Identities {
    /// Takes what a member says of itself.
    pub fn heard(&self, id: NodeId, hello: &Hello, now_ms: u64) {
        let now = Process { boot: hello.boot, name: hello.name.clone(), machine: hello.machine };
        let mut all = self.0.lock();
        let Some(known) = all.get_mut(&id) else {
            all.insert(id, Sightings { last: now, twins: None });
            return;
        };
        // A process that has ended does not speak again after the next one.
        if known.last != now && now.boot <= known.last.boot {
            if known.twins.is_none() {
                tracing::warn!(node = %id, one = known.last.name, other = now.name, "two nodes run with the same identity, because a data directory was copied: end one of them, and start it with an empty one");
            }
            known.twins = Some((vec![known.last.name.clone(), now.name.clone()], now_ms));
        }
        known.last = now;
    }

    /// Returns the nodes that ran twice within the last hour.
    pub fn twins(&self, now_ms: u64) -> Vec<Twins> {
        let all = self.0.lock();
        let twice = all.iter().filter_map(|(id, known)| {
            let (names, at_ms) = known.twins.as_ref()?;
            let is_new = now_ms.saturating_sub(*at_ms) < AGE_MS;
            is_new.then(|| Twins { id: *id, names: names.clone() })
        });
        twice.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_is_no_twin_and_an_old_process_that_speaks_again_is() {
        let (all, id) = (Identities::default(), NodeId([1; 32]));
        let heard = |name: &str, boot| {
            let hello = Hello {
                store: Default::default(),
                machine: MachineId::default(),
                boot,
                name: name.into(),
                slots: 1,
                capabilities: vec![],
                has: Default::default(),
                draining: false,
                unfinished: vec![],
            };
            all.heard(id, &hello, 0);
            all.twins(0).into_iter().flat_map(|t| t.names).collect::<Vec<_>>()
        };
        for (name, boot) in [("a", 1), ("a", 1), ("a", 2), ("b", 3)] {
            assert!(heard(name, boot).is_empty(), "{name} {boot}");
        }
        assert_eq!(heard("a", 2), ["b", "a"]);
        assert_eq!(heard("b", 3), ["b", "a"]);
        assert!(all.twins(AGE_MS).is_empty());
    }
}
