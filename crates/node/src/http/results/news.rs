//! Waits for events of a job whose results are followed, and notes whose results may be due since.

use std::time::{Duration, Instant};

use filch_api::routes;
use filch_core::Event;
use filch_types::ranges::Range;
use tokio::sync::broadcast::error::RecvError;

use super::{PACE, Reader, Stage};
use crate::events::{Happening, job_of};
use crate::http::input::LOOK;
use crate::http::ndjson::{Lines, Stop};

impl Reader {
    /// Waits for an event about the job, until the next line about progress is due.
    pub(super) async fn wait(&mut self, over: bool, lines: &Lines) -> Result<(), Stop> {
        let beat = Duration::from_millis(routes::HEARTBEAT_MS);
        let until = tokio::time::Instant::now() + self.behind.as_ref().map_or(beat, |_| LOOK);
        loop {
            let event = tokio::select! {
                event = tokio::time::timeout_at(until, self.events.recv()) => event,
                () = lines.gone() => return Err(Stop::Gone),
            };
            match event {
                Err(_) => {
                    // Some results come without an event: on a node that only follows the job, and
                    // on the owner when it gets its own final results back from other nodes.
                    if over {
                        self.everything();
                    }
                    self.told = Instant::now().checked_sub(PACE).unwrap_or(self.told);
                    return Ok(());
                }
                Ok(event) => {
                    if !self.news(event) {
                        continue;
                    }
                    while let Ok(more) = self.events.try_recv() {
                        self.news(Ok(more));
                    }
                    return Ok(());
                }
            }
        }
    }

    fn everything(&mut self) {
        self.sent.gaps(self.all).into_iter().for_each(|gap| self.todo.insert(gap));
    }

    /// Notes the tasks that an event concerns. Returns true if it is about the job.
    fn news(&mut self, event: Result<(u64, Happening), RecvError>) -> bool {
        if let Ok((_, Happening::Core(event))) = &event
            && self.losses.hear(self.job, event)
        {
            return true;
        }
        let event = match event {
            Ok((_, Happening::Core(event))) if job_of(&event) == Some(self.job) => event,
            Ok((_, Happening::Node(Some(job), _))) => return job == self.job,
            Ok(_) => return false,
            Err(_) => {
                self.everything();
                return true;
            }
        };
        match event {
            Event::Results(_, ranges) if self.stage == Stage::Visible || !self.owner => {
                self.add(ranges.into_iter())
            }
            Event::Final(_, runs) => self.add(runs.iter().map(|r| r.range())),
            Event::State(..) => self.everything(),
            Event::TriedElsewhere { .. } => {}
            _ => return false,
        }
        true
    }

    fn add(&mut self, ranges: impl Iterator<Item = Range>) {
        if self.ordered {
            // Only the task after the last one sent matters, and its result may have come earlier.
            if let Some(gap) = self.sent.gaps(self.all).first() {
                self.todo.insert(*gap);
            }
            return;
        }
        for r in ranges.map(|r| r.intersect(self.all)) {
            self.sent.gaps(r).into_iter().for_each(|gap| self.todo.insert(gap));
        }
    }
}
