//! Input that arrives slowly: what comes in each moment becomes a job, while more still comes.

use std::io::Read;
use std::time::Duration;

use tokio::sync::mpsc::{Receiver, channel};
use tokio::time::{Instant, timeout_at};

use super::PlanError;
use crate::error::Error;
use crate::stdin::chunks;

/// Time in which values are collected for the first job. Whatever is read faster is a single job.
const MOMENT: Duration = Duration::from_millis(400);
/// Longest time of a portion: hours of input make fewer jobs.
const LONGEST: Duration = Duration::from_secs(5);
/// Size of a piece of stdin, number of pieces that are read ahead, and bytes at which a portion of values ends.
const CHUNK: usize = 64 * 1024;
const AHEAD: usize = 16;
const MOST: usize = 8 << 20;

/// Things that arrive, in portions.
#[derive(Debug)]
pub(crate) struct Portions<T> {
    pub(crate) from: Receiver<Result<T, Error>>,
    /// Time in which the next portion is collected; `None` if there is only one.
    pub(crate) moment: Option<Duration>,
    /// Factor by which each time is longer than the one before.
    pub(crate) longer: f32,
    /// Returns the room that one thing takes.
    pub(crate) size: fn(&T) -> usize,
    /// Room at which a portion ends.
    pub(crate) most: usize,
}

impl<T> Portions<T> {
    /// Returns true if more may come.
    pub(crate) fn has_more(&self) -> bool {
        !self.from.is_closed() || !self.from.is_empty()
    }

    /// Returns the next portion, which is empty at the end. Its time begins with its first thing.
    pub(crate) async fn next(&mut self) -> Result<Vec<T>, Error> {
        let (mut all, mut bytes, mut until) = (Vec::new(), 0, None);
        while bytes < self.most
            && until.is_none_or(|until| all.is_empty() || Instant::now() < until)
        {
            let next = match until {
                Some(until) => timeout_at(until, self.from.recv()).await.unwrap_or(None),
                None => self.from.recv().await,
            };
            let Some(next) = next.transpose()? else { break };
            bytes += (self.size)(&next);
            all.push(next);
            until = until.or_else(|| self.moment.map(|moment| Instant::now() + moment));
        }
        self.moment = self.moment.map(|moment| LONGEST.min(moment.mul_f32(self.longer)));
        Ok(all)
    }
}

impl Portions<Vec<u8>> {
    /// Reads whole values that end with this byte, in a thread that the process does not wait for.
    pub(crate) fn values(input: impl Read + Send + 'static, end: u8) -> std::io::Result<Self> {
        let ((to, from), mut held) = (channel(AHEAD), Vec::new());
        let give = move |read: std::io::Result<Vec<u8>>| {
            let read = read.map(|chunk| {
                held.extend_from_slice(&chunk);
                let whole = held.iter().rposition(|byte| *byte == end).map_or(0, |at| at + 1);
                // The last value needs no end, and one that is too long is refused later.
                let is_all = chunk.is_empty() || held.len() - whole > 2 * CHUNK;
                let rest = held.split_off(if is_all { held.len() } else { whole });
                std::mem::replace(&mut held, rest)
            });
            let read = read.map_err(|source| PlanError::Read { path: "-".into(), source }.into());
            read.as_ref().is_ok_and(Vec::is_empty) || to.blocking_send(read).is_ok()
        };
        std::thread::Builder::new().name("values".into()).spawn(|| chunks(input, CHUNK, give))?;
        Ok(Self { from, moment: Some(MOMENT), longer: 1.02, size: Vec::len, most: MOST })
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[tokio::test]
    async fn a_portion_ends_after_a_value() {
        let (from, mut to) = std::io::pipe().unwrap();
        let mut portions = Portions::values(from, b'\n').unwrap();
        portions.moment = Some(Duration::ZERO);
        to.write_all(b"a\nb").unwrap();
        assert_eq!(portions.next().await.unwrap(), [b"a\n"]);
        to.write_all(b"c\nd").unwrap();
        assert_eq!(portions.next().await.unwrap(), [b"bc\n"]);
        drop(to);
        assert_eq!(portions.next().await.unwrap(), [b"d"]);
        assert!(portions.next().await.unwrap().is_empty());
    }
}
