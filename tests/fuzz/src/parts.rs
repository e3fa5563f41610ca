//! Parts of divisible tasks, which come from other nodes and may contain anything.

use filch_functions::{DivisibleKind, Progress, Uts};
use filch_types::limits;

/// Maximum number of units of work per input.
const BUDGET: u64 = 20_000;

/// Processes, splits and packs an accepted part for a while. Everything that it packs must be
/// accepted again.
pub fn parts(bytes: &[u8]) {
    let Ok(mut work) = Uts.unpack(bytes) else { return };
    let mut spent = 0;
    let mut rounds = 0;
    while spent < BUDGET && rounds < 64 {
        rounds += 1;
        match work.process(500) {
            Ok(Progress::More(n)) => {
                assert!(n > 0, "a step without progress would never end");
                spent += n;
            }
            Ok(Progress::Done(_)) => {
                assert_eq!(work.left(), 0);
                break;
            }
            Err(why) => return assert!(!why.is_empty()),
        }
        if let Some(part) = work.split(2) {
            taken(&part);
        }
    }
    assert_eq!(work.tally().len(), Uts.reduce().len());
    taken(&work.pack());
}

fn taken(content: &[u8]) {
    if content.len() <= limits::MAX_PART {
        assert!(Uts.unpack(content).is_ok(), "a packed part is accepted");
    }
}
