//! Conditions that end a job early.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::readable;

/// End of a job after some of its tasks have ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Halt {
    /// True if tasks that run may end, false if they are cancelled.
    pub soon: bool,
    /// Tasks that count.
    pub what: Counted,
    /// Number of these tasks, or their share of all tasks in percent.
    pub count: u32,
    /// True if `count` is a share.
    pub percent: bool,
}

/// Tasks that a [`Halt`] counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Counted {
    /// Tasks that failed for good.
    Failed,
    /// Tasks that succeeded.
    Succeeded,
    /// Both.
    Any,
}

impl Halt {
    /// Returns whether the job is to end, given the numbers of its tasks.
    pub fn reached(&self, failed: u64, succeeded: u64, total: u64) -> bool {
        let have = match self.what {
            Counted::Failed => failed,
            Counted::Succeeded => succeeded,
            Counted::Any => failed + succeeded,
        };
        let count = u64::from(self.count);
        if self.percent { have > 0 && have * 100 >= count * total } else { have >= count }
    }
}

/// Help for people who write such a condition.
const HELP: &str = "write now,fail=1, soon,fail=3, now,success=1 or soon,done=50%; `soon` lets running tasks end, and without a condition all tasks run";

impl FromStr for Halt {
    type Err = &'static str;

    /// Parses a condition as GNU parallel writes it.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (soon, what) = match text.split_once(',') {
            Some(("now", what)) => (false, what),
            Some(("soon", what)) => (true, what),
            _ if text == "2" => (false, "fail=1"),
            _ if text == "1" => (true, "fail=1"),
            _ => return Err(HELP),
        };
        let (what, count) = what.split_once('=').ok_or(HELP)?;
        let what = match what {
            "fail" => Counted::Failed,
            "success" => Counted::Succeeded,
            "done" => Counted::Any,
            _ => return Err(HELP),
        };
        let (number, percent) = match count.strip_suffix('%') {
            Some(number) => (number, true),
            None => (count, false),
        };
        match number.parse() {
            Ok(count) if count > 0 => Ok(Self { soon, what, count, percent }),
            _ => Err(HELP),
        }
    }
}

impl Serialize for Halt {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        readable::serialize(self, &(self.soon, self.what, self.count, self.percent), s)
    }
}
impl<'de> Deserialize<'de> for Halt {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let halt = |(soon, what, count, percent)| Self { soon, what, count, percent };
        readable::deserialize(d, halt)
    }
}

impl fmt::Display for Halt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let when = if self.soon { "soon" } else { "now" };
        let what = match self.what {
            Counted::Failed => "fail",
            Counted::Succeeded => "success",
            Counted::Any => "done",
        };
        let unit = if self.percent { "%" } else { "" };
        write!(f, "{when},{what}={}{unit}", self.count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn when_a_job_halts() {
        let halt = |text: &str| text.parse::<Halt>().unwrap();
        assert!(halt("now,fail=2").reached(2, 0, 10) && !halt("now,fail=2").reached(1, 9, 10));
        assert!(halt("now,success=1").reached(0, 1, 10));
        assert!(halt("now,done=50%").reached(2, 3, 10) && !halt("now,done=50%").reached(2, 2, 10));
        assert!(halt("1").soon && !halt("2").soon);
        for text in ["now,fail=2", "soon,success=1", "soon,done=50%"] {
            assert_eq!(halt(text).to_string(), text);
        }
        for bad in ["", "now", "never,fail=1", "now,fail=0", "now,fail=x", "soon"] {
            assert!(bad.parse::<Halt>().is_err(), "{bad}");
        }
    }
}
