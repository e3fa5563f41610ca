//! Values of `--array`, such as `1-1000:2`.

use filch_client::JobError;
use filch_types::limits;

use super::PlanError;

/// An arithmetic sequence of values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Array {
    pub(crate) first: i64,
    pub(crate) step: i64,
    pub(crate) count: u32,
}

impl Array {
    /// Reads `A-B`, `A-B:STEP` or `A`. `B` is included if a step reaches it.
    pub(crate) fn parse(text: &str) -> Result<Self, PlanError> {
        let fail = |why| PlanError::Array { text: text.to_owned(), why };
        if text.contains('%') {
            return Err(fail("`%` is no part of it; `-j 2` runs at most two tasks at once"));
        }
        let number = |s: &str| s.trim().parse::<i64>().map_err(|_| fail("not a number of 64 bits"));
        let (range, step) = match text.split_once(':') {
            Some((range, step)) => (range, number(step)?),
            None => (text, 1),
        };
        if step <= 0 {
            return Err(fail("the step must be at least 1"));
        }
        // A leading minus belongs to the number.
        let cut = range.char_indices().skip(1).find(|(_, c)| *c == '-').map(|(at, _)| at);
        let (first, last) = match cut {
            Some(at) => (number(&range[..at])?, number(&range[at + 1..])?),
            None => (number(range)?, number(range)?),
        };
        if last < first {
            return Err(fail("the last number is smaller than the first"));
        }
        let count = (i128::from(last) - i128::from(first)) / i128::from(step) + 1;
        match u32::try_from(count) {
            Ok(count) if count <= limits::MAX_TASKS => Ok(Self { first, step, count }),
            _ => Err(JobError::too_many(u64::try_from(count).unwrap_or(u64::MAX)).into()),
        }
    }

    pub(crate) fn values(self) -> impl Iterator<Item = String> {
        let value = move |n| self.first.saturating_add(self.step.saturating_mul(i64::from(n)));
        (0..self.count).map(move |n| value(n).to_string())
    }
}

/// Reads a list such as `1,3,5-9`.
pub(crate) fn arrays(text: &str) -> Result<Vec<Array>, PlanError> {
    let all: Vec<Array> = text.split(',').map(Array::parse).collect::<Result<_, _>>()?;
    match all.iter().map(|a| u64::from(a.count)).sum() {
        got if got > u64::from(limits::MAX_TASKS) => Err(JobError::too_many(got).into()),
        _ => Ok(all),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn lists() {
        let values =
            |text| arrays(text).unwrap().into_iter().flat_map(Array::values).collect::<Vec<_>>();
        assert_eq!(values("1,3,5-9:2"), ["1", "3", "5", "7", "9"]);
        assert!(arrays("1,,2").is_err() && arrays("1-9000000,1-9000000").is_err());
    }

    #[test]
    fn the_limit_of_slurm_is_an_option() {
        assert!(arrays("1-4%2").unwrap_err().to_string().contains("`-j 2`"));
    }

    #[test]
    fn forms() {
        for (text, first, step, count) in [
            ("1-1000", 1, 1, 1000),
            ("1-1000:2", 1, 2, 500),
            ("0-9:3", 0, 3, 4),
            ("7", 7, 1, 1),
            ("-5-5:5", -5, 5, 3),
            ("-5--4", -5, 1, 2),
        ] {
            assert_eq!(Array::parse(text).unwrap(), Array { first, step, count }, "{text}");
        }
        for text in
            ["", "-", "1-", "a-b", "5-1", "1-5:0", "1-5:-1", "1-5:", "1-99999999999999999999"]
        {
            assert!(matches!(Array::parse(text), Err(PlanError::Array { .. })), "{text}");
        }
        for many in ["1-10000001", "-9223372036854775808-9223372036854775807"] {
            let error = Array::parse(many).unwrap_err();
            assert!(matches!(
                error,
                PlanError::Job(JobError { kind: filch_client::JobErrorKind::TooManyTasks, .. })
            ));
        }
    }

    proptest! {
        #[test]
        fn never_panics(text in "[-0-9:, a]{0,24}") { let _ = Array::parse(&text); }
        #[test]
        fn values_stay_within(first in -1000i64..1000, len in 0i64..1000, step in 1i64..50) {
            let a = Array::parse(&format!("{first}-{}:{step}", first + len)).unwrap();
            let value = |n: u32| a.first + a.step * i64::from(n);
            prop_assert!(value(a.count - 1) <= first + len);
            prop_assert!(value(a.count) > first + len);
        }
    }
}
