//! The clock that the protocol of a node runs on. Nothing else in the node reads one for it.

use std::time::Duration;

use filch_types::Timestamp;
use rustix::time::{ClockId, clock_gettime};

/// Clock that reads `CLOCK_BOOTTIME`: monotonic, and it goes on while the machine is suspended, so
/// that leases also run out then (P8).
#[derive(Clone, Copy, Debug, Default)]
pub struct Clock;

impl Clock {
    /// Returns the microseconds since the machine booted.
    pub fn now(self) -> Timestamp {
        let t = clock_gettime(ClockId::Boottime);
        let secs = u64::try_from(t.tv_sec).unwrap_or(0);
        let micros = u64::try_from(t.tv_nsec).unwrap_or(0) / 1000;
        Timestamp(secs.saturating_mul(1_000_000).saturating_add(micros))
    }
    /// Returns the time left until `at`; zero if that has passed.
    pub fn until(self, at: Timestamp) -> Duration {
        Duration::from_micros(at.since(self.now()).0)
    }
    /// Returns the milliseconds since 1970 of the wall clock. For display only.
    pub fn wall_ms(self) -> u64 {
        let since =
            std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    }
}
