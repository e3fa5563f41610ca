//! Limits `NetEvent::Refused`: the same refusal of the same peer is reported once every five
//! minutes, and the tables are bounded. Each kind has its own, so that strangers cannot keep the word of a member out.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use crate::OtherKey;

const AGAIN: Duration = Duration::from_secs(300);
const MAX: usize = 256;

#[derive(Default)]
pub(crate) struct Refusals {
    plain: Told,
    other_keys: Told,
    /// Of members that say that this node was put out.
    removals: Told,
}

type Told = HashMap<(String, String), Instant>;

impl Refusals {
    /// Returns whether to report a refusal now.
    pub fn tell(&mut self, who: &str, why: &str, key: Option<&OtherKey>, now: Instant) -> bool {
        let told = match key {
            None => &mut self.plain,
            Some(key) if key.removed => &mut self.removals,
            Some(_) => &mut self.other_keys,
        };
        let fresh = |at: &Instant| now.saturating_duration_since(*at) < AGAIN;
        let key = (who.to_owned(), why.to_owned());
        if told.get(&key).is_some_and(fresh) {
            return false;
        }
        if told.len() >= MAX {
            told.retain(|_, at| fresh(at));
        }
        if told.len() >= MAX {
            return false;
        }
        told.insert(key, now);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn once_in_a_while_and_bounded() {
        let now = Instant::now();
        let mut refusals = Refusals::default();
        assert!(refusals.tell("a", "x", None, now));
        assert!(!refusals.tell("a", "x", None, now));
        assert!(refusals.tell("a", "y", None, now));
        assert!(refusals.tell("a", "x", None, now + AGAIN));
        for i in 0..1000 {
            refusals.tell(&i.to_string(), "x", None, now + AGAIN);
        }
        assert!(refusals.plain.len() <= MAX);
        assert!(refusals.tell("a", "z", None, now + 2 * AGAIN));
    }

    #[test]
    fn strangers_keep_no_removal_out() {
        let (now, mut refusals) = (Instant::now(), Refusals::default());
        let (node, address) = (filch_types::NodeId([1; 32]), String::new());
        let other = OtherKey { node, address, came: true, outside: false, removed: false };
        for key in [None, Some(&other), Some(&OtherKey { removed: true, ..other.clone() })] {
            let told = (0..1000).filter(|i| refusals.tell(&i.to_string(), "x", key, now));
            assert_eq!(told.count(), MAX);
        }
    }
}
