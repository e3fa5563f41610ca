//! Measures how long a node has waited in vain for results that others have.

use std::time::{Duration, Instant};

/// Time without a new result and without a transfer.
#[derive(Default)]
pub struct Behind {
    idle: Duration,
    /// Time of the last look, and the number of results that were here then.
    last: Option<(Instant, u64)>,
}

impl Behind {
    /// Notes a look at the job, and returns the time waited since the last result came. A transfer stops
    /// this clock but does not reset it: one that fails for want of room begins again and again.
    pub fn look(&mut self, now: Instant, results: u64, is_receiving: bool) -> Duration {
        match self.last.replace((now, results)) {
            Some((_, before)) if before != results => self.idle = Duration::ZERO,
            Some((then, _)) if !is_receiving => self.idle += now - then,
            _ => {}
        }
        self.idle
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transfers_that_bring_nothing_do_not_make_the_wait_endless() {
        let (mut behind, start) = (Behind::default(), Instant::now());
        let mut look = |second, results, is_receiving| {
            behind.look(start + Duration::from_secs(second), results, is_receiving).as_secs()
        };
        assert_eq!([look(0, 0, false), look(4, 0, false)], [0, 4]);
        assert_eq!([look(100, 0, true), look(103, 0, false)], [4, 7]);
        assert_eq!([look(104, 1, false), look(105, 1, false)], [0, 1]);
    }
}
