//! Values that arrive slowly on stdin: those of each moment become a job, while others still come.

use std::io::Read;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::stdin::chunks;

/// Time in which values are collected for one job. Whatever is read faster is a single job.
const MOMENT: Duration = Duration::from_millis(400);
/// Longest such time, after hundreds of portions.
const LONGEST: Duration = Duration::from_secs(5);
/// Size of a piece that is read, and number of pieces that are read ahead.
const CHUNK: usize = 64 * 1024;
const AHEAD: usize = 16;

/// Stdin in portions. Each ends after a value, when its time is over.
#[derive(Clone, Debug)]
pub(crate) struct Portions(Arc<Mutex<Arrivals>>);

#[derive(Debug)]
struct Arrivals {
    from: Receiver<std::io::Result<Vec<u8>>>,
    /// Time in which the values of this portion are collected.
    moment: Duration,
    /// Byte at the end of a value.
    delimiter: u8,
    held: Vec<u8>,
    /// First value, if each portion begins with it.
    header: Option<Vec<u8>>,
    keeps_header: bool,
    /// Rest of the first value, which this portion begins with.
    again: Vec<u8>,
    /// Time of the first byte of this portion.
    begun: Option<Instant>,
    /// True if the last byte that was read ended a value.
    between: bool,
    /// True if the portion has ended, or all of stdin.
    over: bool,
    ended: bool,
}

impl Portions {
    /// Reads stdin in a thread that the process does not wait for.
    pub(crate) fn stdin(delimiter: u8, header: bool) -> std::io::Result<Self> {
        Self::of(|| std::io::stdin().lock(), MOMENT, delimiter, header)
    }

    fn of<R: Read>(
        open: impl FnOnce() -> R + Send + 'static,
        moment: Duration,
        delimiter: u8,
        header: bool,
    ) -> std::io::Result<Self> {
        let (to, from) = sync_channel(AHEAD);
        let give = move |read: std::io::Result<Vec<u8>>| to.send(read).is_ok();
        let work = move || chunks(open(), CHUNK, give);
        std::thread::Builder::new().name("values".into()).spawn(work)?;
        Ok(Self(Arc::new(Mutex::new(Arrivals {
            from,
            moment,
            delimiter,
            held: Vec::new(),
            header: None,
            keeps_header: header,
            again: Vec::new(),
            begun: None,
            between: true,
            over: false,
            ended: false,
        }))))
    }

    fn state(&self) -> std::sync::MutexGuard<'_, Arrivals> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Begins the next portion. Returns false if stdin has ended.
    pub(crate) fn next(&self) -> bool {
        let mut state = self.state();
        if state.ended {
            return false;
        }
        (state.over, state.begun) = (false, None);
        // Hours of input make fewer jobs.
        state.moment = LONGEST.min(state.moment.mul_f32(1.02));
        state.again = state.header.clone().unwrap_or_default();
        true
    }
}

impl Arrivals {
    /// Waits for bytes. Returns false if the portion is over.
    fn wait(&mut self) -> std::io::Result<bool> {
        while self.held.is_empty() {
            let left = match self.begun {
                Some(begun) if self.between => self.moment.saturating_sub(begun.elapsed()),
                _ => Duration::from_secs(3600),
            };
            match self.from.recv_timeout(left) {
                Ok(chunk) => self.held = chunk?,
                Err(RecvTimeoutError::Disconnected) => {
                    self.ended = true;
                    return Ok(false);
                }
                Err(RecvTimeoutError::Timeout) if self.begun.is_some() && self.between => {
                    return Ok(false);
                }
                Err(RecvTimeoutError::Timeout) => {}
            }
        }
        Ok(true)
    }

    fn keep_header(&mut self, given: &[u8]) {
        if !self.keeps_header {
            return;
        }
        let header = self.header.get_or_insert_default();
        let end = given.iter().position(|b| *b == self.delimiter);
        header.extend_from_slice(&given[..end.map_or(given.len(), |at| at + 1)]);
        self.keeps_header = end.is_none();
    }
}

impl Read for Portions {
    fn read(&mut self, buf: &mut [u8]) -> std::io::Result<usize> {
        let mut state = self.state();
        if state.over || buf.is_empty() {
            return Ok(0);
        }
        if !state.again.is_empty() {
            let n = state.again.len().min(buf.len());
            let given: Vec<u8> = state.again.drain(..n).collect();
            buf[..n].copy_from_slice(&given);
            return Ok(n);
        }
        if !state.wait()? {
            state.over = true;
            return Ok(0);
        }
        let late = state.begun.is_some_and(|begun| begun.elapsed() >= state.moment);
        state.begun.get_or_insert_with(Instant::now);
        let mut n = state.held.len().min(buf.len());
        if late && state.between {
            state.over = true;
            return Ok(0);
        }
        if late {
            // The value that has begun belongs to this portion.
            let end = state.held.iter().position(|b| *b == state.delimiter);
            n = end.map_or(n, |at| (at + 1).min(n));
        }
        let given: Vec<u8> = state.held.drain(..n).collect();
        buf[..n].copy_from_slice(&given);
        state.between = given.last() == Some(&state.delimiter);
        state.keep_header(&given);
        Ok(n)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Gives one piece after another, each when it is asked for.
    struct Pieces(Receiver<&'static [u8]>);

    impl Read for Pieces {
        fn read(&mut self, buf: &mut [u8]) -> std::io::Result<usize> {
            let piece = self.0.recv().unwrap_or_default();
            buf[..piece.len()].copy_from_slice(piece);
            Ok(piece.len())
        }
    }

    #[test]
    fn a_portion_ends_after_a_value() {
        let (to, from) = sync_channel(9);
        let portions = Portions::of(|| Pieces(from), Duration::ZERO, b'\n', true).unwrap();
        let read = || {
            let mut text = String::new();
            portions.clone().read_to_string(&mut text).unwrap();
            text
        };
        to.send(b"name\na\nb").unwrap();
        to.send(b"c\nd\n").unwrap();
        assert_eq!(read(), "name\na\nbc\n");
        assert!(portions.next());
        assert_eq!(read(), "name\nd\n");
    }
}
