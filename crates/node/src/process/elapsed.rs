//! Time that has really passed on this node, for whatever is kept for some days and then removed. The
//! wall clock does not tell: a machine without a battery starts in 1970 and gets its time from the
//! network later, and people set clocks.

use filch_exec::boot_id;
use filch_types::{Timestamp, codec};
use serde::{Deserialize, Serialize};

use crate::clock::Clock;
use crate::store::ledger_thread::Disk;

/// Key of the note in the ledger.
pub const KEY: &str = "passed";
/// Maximum size of the note in bytes.
const NOTE: usize = 1024;
/// Most time that counts since a note from before the start of this machine. The wall clock may have been wrong at one end,
/// and the data directory may have come from another machine, so that the time since the start tells nothing, either.
const OFF: u64 = 24 * 3600 * 1000;
/// Milliseconds by which the clocks may seem to drift apart though nobody sets one.
const ROUNDING: u64 = 100;

/// All clocks at one moment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Reading {
    /// Milliseconds that have passed.
    passed: u64,
    /// Milliseconds since 1970 of the wall clock.
    wall: u64,
    /// Start of the machine, and the milliseconds since then.
    boot: String,
    up: u64,
}

impl Reading {
    /// Reads the clocks, `last` being the last note. Without one, the count begins at the wall clock.
    fn new(last: Option<&Self>, wall: u64, boot: String, up: u64) -> Self {
        let passed = match last {
            Some(last) if last.boot == boot => last.passed + up.saturating_sub(last.up),
            Some(last) => last.passed + wall.checked_sub(last.wall).unwrap_or(up).min(OFF),
            None => wall,
        };
        Self { passed, wall, boot, up }
    }
}

fn up(now: Timestamp) -> u64 {
    now.0 / 1000
}

/// Clock that goes as fast as time passes, also across restarts, and never jumps. Compare its times
/// only with each other.
#[derive(Clone, Debug)]
pub struct Passed(Reading);

impl Passed {
    /// Continues from the note of the last start.
    pub fn new(note: Option<Vec<u8>>) -> Self {
        let last = note.and_then(|n| codec::decode(&n, NOTE).ok());
        Self(Reading::new(last.as_ref(), Clock.wall_ms(), boot_id(), up(Clock.now())))
    }
    /// Returns the milliseconds that have passed.
    pub fn now_ms(&self) -> u64 {
        self.0.passed + up(Clock.now()).saturating_sub(self.0.up)
    }
    /// Returns what the wall clock would have shown then if it had always been as it is now.
    pub fn wall_ms(&self, at: u64) -> u64 {
        Clock.wall_ms().saturating_sub(self.now_ms().saturating_sub(at))
    }
    /// Returns the setting of the wall clock: a number that changes only when somebody sets it.
    pub fn setting(&self) -> i64 {
        // A pause between the two readings must not look like a clock that is set back, here and below.
        let wall = Clock.wall_ms();
        wall.wrapping_sub(self.now_ms()).cast_signed()
    }
    /// Returns by how many milliseconds the wall clock was set back since it had this setting.
    pub fn set_back_ms(&self, setting: i64) -> u64 {
        let passed = self.now_ms();
        let now = Clock.wall_ms().wrapping_sub(passed).cast_signed();
        u64::try_from(setting.saturating_sub(now)).ok().filter(|ms| *ms > ROUNDING).unwrap_or(0)
    }
    /// Notes the time, for the next start.
    pub fn note(&self, disk: &Disk) {
        let last = Some(&self.0);
        let now = Reading::new(last, Clock.wall_ms(), self.0.boot.clone(), up(Clock.now()));
        disk.note(KEY, codec::encode(&now, NOTE).ok());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 24 * 3600 * 1000;
    const IN_1971: u64 = 400 * DAY;
    const TODAY: u64 = 20_000 * DAY;

    fn at(last: Option<&Reading>, wall: u64, boot: &str, up: u64) -> Reading {
        Reading::new(last, wall, boot.into(), up)
    }

    #[test]
    fn a_clock_that_is_set_makes_nothing_older_or_younger() {
        for (before, after) in [(IN_1971, TODAY), (TODAY, IN_1971)] {
            let first = at(None, before, "a", 10);
            assert_eq!(first.passed, before);
            // The node goes on, or is started again, while the machine stays up.
            let set = at(Some(&first), after, "a", 1010);
            assert_eq!(set.passed, before + 1000);
            // The machine was off, and only the wall clock can tell how long.
            let started = at(Some(&first), after, "b", 50);
            assert!((before + 50..=before + OFF).contains(&started.passed), "{started:?}");
        }
    }

    #[test]
    fn a_move_to_a_machine_that_has_long_been_up_makes_nothing_older() {
        let first = at(None, TODAY, "a", 0);
        assert_eq!(at(Some(&first), TODAY, "b", 200 * DAY).passed, TODAY);
    }

    #[test]
    fn time_counts_while_the_machine_is_off() {
        let first = at(None, TODAY, "a", 0);
        assert_eq!(at(Some(&first), TODAY + DAY / 3, "b", 50).passed, TODAY + DAY / 3);
    }
}
