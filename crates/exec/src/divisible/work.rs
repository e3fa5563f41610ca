//! The processing of one part, from its beginning to its end.

use std::time::{Duration, Instant};

use filch_functions::{Divisible, DivisibleKind, ENDS_SOON_US, Progress};
use filch_types::manifest::Reduce;
use filch_types::{Content, limits};

use super::pace::Pace;
use crate::control::Control;
use crate::executor::{Fault, Verdict};
use crate::host::Host;
use crate::stop::Stop;

const ENDS_SOON: Duration = Duration::from_micros(ENDS_SOON_US);

/// The state of a part that is being processed.
pub(super) struct Work<'a> {
    kind: &'a dyn DivisibleKind,
    reduce: &'a [Reduce],
    host: &'a dyn Host,
    part: Box<dyn Divisible>,
    /// A part that was split off but could not be stored, because the disk is full or the part too
    /// long. It is processed here after the current one. While there is such a part no other is
    /// split off.
    returned: Option<Box<dyn Divisible>>,
    /// The joined tallies of the parts that were finished here.
    counted: Vec<u64>,
    pace: Pace,
    /// True if the remaining work could not be stored once, so that there is no point in trying at
    /// every step.
    stays: bool,
    /// True if it was reported that little work is left.
    soon: bool,
}

impl<'a> Work<'a> {
    pub(super) fn new(
        part: Box<dyn Divisible>,
        kind: &'a dyn DivisibleKind,
        reduce: &'a [Reduce],
        host: &'a dyn Host,
    ) -> Self {
        let counted = reduce.iter().map(|r| r.identity()).collect();
        Self {
            kind,
            reduce,
            host,
            part,
            returned: None,
            counted,
            pace: Pace::new(),
            stays: false,
            soon: false,
        }
    }

    pub(super) fn run(mut self, control: &Control<'_>) -> Result<Verdict, Stop> {
        loop {
            if control.slot.is_stopped() {
                return Err(Fault::passing("stopped").into());
            }
            if control.is_late() {
                return Err(Stop::late());
            }
            while let Some(ask) = control.slot.ask() {
                let part = self.give(ask.least)?;
                control.answer(ask, part);
            }
            if control.slot.is_checkpoint()
                && let Some(rest) = self.rest()
            {
                return Ok(Verdict::Counted { tally: self.tally()?, rest: Some(rest) });
            }
            if !self.step()? {
                if !self.soon
                    && self.returned.is_none()
                    && self.part.left() <= self.pace.units(ENDS_SOON)
                {
                    self.soon = true;
                    control.ends_soon();
                }
                continue;
            }
            self.counted = self.tally()?;
            match self.returned.take() {
                Some(next) => self.part = next,
                None => return Ok(Verdict::Counted { tally: self.counted, rest: None }),
            }
        }
    }

    /// Does one step. Returns whether the part is finished.
    fn step(&mut self) -> Result<bool, Stop> {
        let began = Instant::now();
        let progress = self.part.process(self.pace.budget()).map_err(Stop::Function)?;
        match progress {
            Progress::Done(_) => Ok(true),
            // Otherwise the part would stay in this slot forever.
            Progress::More(0) => Err(Stop::Function(format!(
                "{}: made no progress, and is not done",
                self.kind.name()
            ))),
            Progress::More(units) => {
                self.pace.learn(units, began.elapsed());
                Ok(false)
            }
        }
    }

    /// Splits off a part that takes at least the time `least`.
    fn give(&mut self, least: Duration) -> Result<Option<Content>, Stop> {
        if self.returned.is_some() {
            return Ok(None);
        }
        let Some(bytes) = self.part.split(self.pace.units(least)) else { return Ok(None) };
        if let Some(kept) = self.keep(&bytes) {
            return Ok(Some(kept));
        }
        self.returned = Some(self.kind.unpack(&bytes).map_err(Stop::Function)?);
        Ok(None)
    }

    /// Returns the remaining work, if it can be stored as one part.
    fn rest(&mut self) -> Option<Content> {
        if self.stays || self.returned.is_some() || self.part.left() == 0 {
            return None;
        }
        let kept = self.keep(&self.part.pack());
        self.stays = kept.is_none();
        kept
    }

    fn keep(&self, bytes: &[u8]) -> Option<Content> {
        if bytes.len() > limits::MAX_PART {
            tracing::warn!(
                function = self.kind.name(),
                bytes = bytes.len(),
                "a part is too long to be given away"
            );
            return None;
        }
        let kept = self.host.keep_bytes(bytes.to_vec(), limits::INLINE_OUTPUT);
        kept.inspect_err(|e| tracing::warn!(%e, "a part of a task cannot be given away")).ok()
    }

    /// Returns the tally so far.
    fn tally(&self) -> Result<Vec<u64>, Stop> {
        let new = self.part.tally();
        if new.len() != self.reduce.len() {
            let (got, want) = (new.len(), self.reduce.len());
            return Err(Stop::Function(format!(
                "{}: counted {got} numbers instead of {want}",
                self.kind.name()
            )));
        }
        Ok(self
            .reduce
            .iter()
            .zip(&self.counted)
            .zip(new)
            .map(|((r, a), b)| r.join(*a, b))
            .collect())
    }
}
