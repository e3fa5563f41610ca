//! Full screens that follow the cluster: `filch top` and `filch watch`.

mod paint;
mod past;
mod terminal;
mod views;

use std::time::Duration;

use filch_api::{JobNow, JobSummary, Overview};
use filch_client::{ClientError, Lines};
use filch_types::{JobId, JobSpec};
use tokio::time::sleep;

use self::past::Past;
use self::terminal::{Key, Terminal};
pub(crate) use self::views::progress;
use crate::context::Context;
use crate::error::Error;

/// Time between two attempts to reach a node that has gone away.
const AGAIN: Duration = Duration::from_secs(1);

pub(crate) struct State {
    pub(crate) overview: Overview,
    pub(crate) past: Past,
    /// Index of the chosen job in the overview.
    chosen: usize,
    /// The job that is followed by itself.
    job: Option<JobId>,
    /// Description of the only job that is followed.
    spec: Option<JobSpec>,
    /// True while the node does not answer.
    away: bool,
}

impl State {
    /// Returns the job that is followed by itself.
    fn followed(&self) -> Option<&JobNow> {
        self.overview.jobs.iter().find(|j| Some(j.summary.job) == self.job)
    }

    /// Returns the name of a task's step in the job that is followed, if it has one.
    fn step(&self, task: u32) -> Option<&str> {
        let spec = self.spec.as_ref()?;
        spec.step_name(spec.locate(task)?.0)
    }

    /// Shows the next picture. There is none while the node does not answer.
    fn take(&mut self, next: Option<Overview>) {
        self.away = next.is_none();
        let Some(next) = next else { return };
        self.past.add(&next);
        // The chosen job stays chosen, wherever it is now. The first place means no choice.
        let job = self.overview.jobs.get(self.chosen).filter(|_| self.chosen > 0);
        let place =
            job.and_then(|job| next.jobs.iter().position(|j| j.summary.job == job.summary.job));
        self.chosen = place.unwrap_or(self.chosen).min(next.jobs.len().saturating_sub(1));
        self.overview = next;
    }

    /// Returns false if the key ends the screen.
    fn press(&mut self, key: Key, alone: bool) -> bool {
        match key {
            Key::Quit => return false,
            Key::Back if self.job.is_none() || alone => return false,
            Key::Back => self.job = None,
            Key::Up => self.chosen = self.chosen.saturating_sub(1),
            Key::Down => {
                self.chosen = (self.chosen + 1).min(self.overview.jobs.len().saturating_sub(1));
            }
            Key::Enter if !alone => {
                self.job = self.overview.jobs.get(self.chosen).map(|j| j.summary.job);
            }
            Key::Enter | Key::Other => {}
        }
        true
    }
}

/// Follows the cluster on the terminal, or one job until it ends. Returns the job then, and nothing
/// if the user left.
pub(crate) async fn show(cx: &Context, job: Option<JobId>) -> Result<Option<JobNow>, Error> {
    let mut lines = cx.client.overview(true).await?;
    let first = lines.next().await?.ok_or_else(|| lost("before it said anything"))?;
    let past = Past::default();
    let spec = match job {
        Some(job) => cx.client.job(&job.to_string()).await?.spec,
        None => None,
    };
    let mut state = State { overview: first.clone(), past, chosen: 0, job, spec, away: false };
    state.take(Some(first));
    let mut terminal = Terminal::open()?;
    loop {
        if let Some(old) = state.job.filter(|_| !state.away && state.followed().is_none()) {
            match look(cx, old).await {
                Ok(Some(now)) => state.overview.jobs.push(now),
                // The next picture may have it.
                Ok(None) => state.away = true,
                Err(e) if job.is_some() => return Err(e),
                // It was deleted.
                Err(_) => state.job = None,
            }
        }
        if let Some(now) = state.followed().filter(|j| job.is_some() && j.summary.state.is_over()) {
            return Ok(Some(now.clone()));
        }
        if let Some(job) = job.filter(|_| !state.away)
            && let Some(now) = ended(cx, job).await
        {
            return Ok(Some(now));
        }
        terminal.draw(|size| views::screen(&state, size))?;
        tokio::select! {
            next = following(cx, &mut lines) => state.take(next),
            key = terminal.key() => if !state.press(key, job.is_some()) {
                return Ok(None);
            },
        }
    }
}

fn lost(when: &str) -> Error {
    Error::Client(ClientError::Lost(when.to_owned()))
}

/// Returns the present state of a job, or nothing if nobody who knows it answers. Pictures have only the
/// newest jobs.
pub(crate) async fn look(cx: &Context, job: JobId) -> Result<Option<JobNow>, Error> {
    match cx.client.impatient().job(&job.to_string()).await {
        Err(e) if !e.away().is_empty() => Ok(None),
        detail => Ok(Some(now(detail?.summary))),
    }
}

/// Returns a job if it has ended. The pictures of a node without room for its results never say so.
pub(crate) async fn ended(cx: &Context, job: JobId) -> Option<JobNow> {
    look(cx, job).await.ok()?.filter(|now| now.summary.state.is_over())
}

/// Returns a job as pictures have it.
pub(crate) fn now(summary: JobSummary) -> JobNow {
    let (waits, failures) = Default::default();
    JobNow {
        summary,
        rate: None,
        left_ms: None,
        fault: None,
        unwritten: None,
        waits,
        failures,
        retried: false,
    }
}

/// Returns the next picture, or nothing if the node does not answer. The next call tries again then.
pub(crate) async fn following(cx: &Context, lines: &mut Lines<Overview>) -> Option<Overview> {
    if let Ok(Some(next)) = lines.next().await {
        return Some(next);
    }
    // It may start anew.
    sleep(AGAIN).await;
    *lines = cx.client.impatient().overview(true).await.ok()?;
    lines.next().await.ok().flatten()
}
