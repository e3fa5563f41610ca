//! Values of `-j`.

use std::str::FromStr;

/// Maximum number of tasks of a job that run at once, as users of GNU parallel write it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AtOnce {
    /// So many; with 0, as many as there are slots.
    Tasks(u32),
    /// Share of the cluster's slots in percent.
    Percent(u32),
    /// All slots but so many.
    AllBut(u32),
}

impl AtOnce {
    /// Returns the limit in a cluster with so many slots, if there is one.
    pub(crate) fn of(self, slots: u32) -> Option<u32> {
        match self {
            Self::Tasks(0) | Self::Percent(100..) => None,
            Self::Tasks(n) => Some(n),
            Self::Percent(n) => Some((u64::from(slots) * u64::from(n) / 100).max(1) as u32),
            Self::AllBut(n) => Some(slots.saturating_sub(n).max(1)),
        }
    }
}

impl FromStr for AtOnce {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let number = |text: &str| text.parse().ok();
        let found = match (text.strip_suffix('%'), text.strip_prefix('-'), text.strip_prefix('+')) {
            (Some(share), ..) => number(share).filter(|n| *n > 0).map(Self::Percent),
            (_, Some(less), _) => number(less).map(Self::AllBut),
            // There are no more than all slots.
            (.., Some(more)) => number(more).map(|_| Self::Tasks(0)),
            _ => number(text).map(Self::Tasks),
        };
        found.ok_or_else(|| {
            "write a number of tasks, or a part of the cluster's slots: 8, 50%, -1".to_owned()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_of_a_cluster() {
        for (text, want) in [
            ("3", 3),
            ("0", 0),
            ("+0", 0),
            ("50%", 4),
            ("1%", 1),
            ("200%", 0),
            ("-1", 7),
            ("-9", 1),
        ] {
            assert_eq!(text.parse::<AtOnce>().unwrap().of(8).unwrap_or(0), want, "{text}");
        }
        for bad in ["", "x", "0%", "-", "1.5", "--1"] {
            assert!(bad.parse::<AtOnce>().is_err(), "{bad}");
        }
    }
}
