//! Results as they arrive, with new connections if the node goes away and comes back.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use filch_api::{CallsRequest, Code, Counts, JobState, ResultLine as Update, TaskResult, routes};
use filch_types::JobId;
use filch_types::ranges::{Range, RangeSet};
use tokio::time::{Instant, sleep_until};

use crate::http::{Body, query};
use crate::lines::Lines;
use crate::{Client, ClientError, Submission, Submit};

/// Interval of attempts to reach a node that went away.
const RETRY: Duration = Duration::from_millis(250);
/// Time for which a new connection must hold, unless it brings a new result, to count as the node's return.
const STEADY: Duration = Duration::from_secs(5);

/// Time at which a result is sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stage {
    /// The result is sent when it can no longer change.
    #[default]
    Final,
    /// The result is sent as soon as the node has it. This is earlier, but in rare cases another
    /// attempt becomes final.
    Visible,
}

/// Options for following results.
#[derive(Clone, Debug, Default)]
pub struct Follow {
    /// Wait for further results until the job has ended and its files are delivered.
    pub follow: bool,
    /// Order results by the index of their task instead of by their arrival.
    pub ordered: bool,
    /// Time at which a result is sent.
    pub stage: Stage,
    /// Continue after this cursor.
    pub from: Option<String>,
    /// Return only the result of this task.
    pub task: Option<u32>,
    /// Output files are not needed, and the node may leave them out of the results.
    pub without_files: bool,
    /// The results count as fetched only after [`Client::receipt`], which must come before the [`Updates`] are dropped.
    pub with_receipt: bool,
    /// Tasks whose results are known, so that they are left out.
    pub known: RangeSet,
    /// Request that made the job. It is sent again if the node ended before the job was on its disk.
    pub submit: Option<Arc<Submit>>,
}

/// The results of a job as they arrive.
#[derive(Debug)]
pub struct Updates {
    client: Client,
    job: JobId,
    how: Follow,
    source: Connection,
    /// Time at which the connection was made again, until it is known to hold.
    reopened: Option<Instant>,
    /// Time since which no connection has held.
    unsteady: Option<Instant>,
    /// Tasks whose results have arrived, as long as the node may send them again.
    seen: RangeSet,
    /// True if the node itself was away. Then it may not have heard of the job again yet.
    was_cut_off: bool,
    /// True if the last error was an answer of the node.
    is_answered: bool,
    /// The answer to the last submit that was sent from here.
    again: Option<Submission>,
    ready: VecDeque<Update>,
    ended: bool,
}

#[derive(Debug)]
enum Connection {
    Here(Box<Lines<Update>>),
    Away {
        /// The time at which to give up.
        until: Instant,
        next: Instant,
    },
}

impl Updates {
    fn new(client: Client, job: JobId, how: Follow, source: Connection) -> Self {
        Self {
            client,
            job,
            seen: how.known.clone(),
            how,
            source,
            reopened: None,
            unsteady: None,
            was_cut_off: false,
            is_answered: false,
            again: None,
            ready: VecDeque::new(),
            ended: false,
        }
    }

    /// Returns the id of the job, which is another one after the job was submitted again.
    pub fn job(&self) -> JobId {
        self.job
    }

    /// Takes the answer to the submit if that was sent again. It has the reason if the node has dropped the job.
    pub fn take_submission(&mut self) -> Option<Submission> {
        self.again.take()
    }

    /// Returns true while it has no connection, and tries to get one.
    pub(crate) fn is_away(&self) -> bool {
        !self.ended && matches!(self.source, Connection::Away { .. })
    }

    /// Returns true while it waits for other nodes, which may have the job. Its own one answers.
    pub(crate) fn waits_for_keepers(&self) -> bool {
        self.is_away() && self.is_answered
    }

    /// Notes that the job is on enough disks, under this id, so that it is never submitted again.
    pub fn accepted(&mut self, job: JobId) {
        (self.job, self.how.submit, self.again) = (job, None, None);
    }

    /// Begins again with the job that takes the place of one that the node has dropped.
    pub async fn restart(&mut self, job: JobId) -> Result<(), ClientError> {
        *self = self.client.results(job, &self.how).await?;
        Ok(())
    }

    /// Returns the next update, or `None` after `End`. Cancel-safe.
    pub async fn next(&mut self) -> Result<Option<Update>, ClientError> {
        loop {
            if let Some(update) = self.ready.pop_front() {
                return Ok(Some(update));
            }
            if self.ended {
                return Ok(None);
            }
            match &mut self.source {
                Connection::Here(lines) => match lines.next().await {
                    Ok(Some(line)) => self.take(line)?,
                    Ok(None) => self.lost(ClientError::Lost("before the job's end".into()))?,
                    Err(e) => self.lost(e)?,
                },
                Connection::Away { .. } => self.reconnect().await?,
            }
        }
    }

    /// Tries once to get a connection again. Fails if there is none, and it is too late for another try.
    pub(crate) async fn reconnect(&mut self) -> Result<(), ClientError> {
        let Connection::Away { until, next } = self.source else { return Ok(()) };
        sleep_until(next).await;
        match self.open().await {
            Ok(lines) => {
                self.source = Connection::Here(Box::new(lines));
                self.reopened = Some(Instant::now());
                self.ready.extend(self.unsteady.is_none().then_some(Update::Back));
            }
            Err(e) if self.note_error(&e) && Instant::now() < until => {
                self.source = Connection::Away { until, next: Instant::now() + RETRY };
            }
            Err(e) => self.end(e)?,
        }
        Ok(())
    }

    /// Opens the results again. Submits the job again if the node does not know it.
    async fn open(&mut self) -> Result<Lines<Update>, ClientError> {
        let lines = self.client.open_results(self.job, &self.how).await;
        let (Err(ClientError::Problem(p)), Some(submit)) = (&lines, &self.how.submit) else {
            return lines;
        };
        if p.code != Code::NoSuchJob {
            return lines;
        }
        self.job = self.again.insert(self.client.submit_with_inputs(submit).await?).job;
        self.client.open_results(self.job, &self.how).await
    }

    /// Returns the next update if it has arrived already.
    pub fn buffered(&mut self) -> Result<Option<Update>, ClientError> {
        loop {
            if let Some(update) = self.ready.pop_front() {
                return Ok(Some(update));
            }
            let Connection::Here(lines) = &mut self.source else { return Ok(None) };
            if self.ended {
                return Ok(None);
            }
            match lines.buffered()? {
                Some(line) => self.take(line)?,
                None => return Ok(None),
            }
        }
    }

    fn take(&mut self, line: Update) -> Result<(), ClientError> {
        if self.reopened.is_some_and(|at| at.elapsed() >= STEADY) {
            self.holds();
        }
        match line {
            Update::Result(r) => self.result(r),
            Update::Problem(p) => return self.lost(p.into()),
            line => {
                self.ended = matches!(line, Update::End { .. });
                self.ready.push_back(line);
            }
        }
        Ok(())
    }

    /// Notes that the connection is a good one. After several that broke, only this is the node's return.
    fn holds(&mut self) {
        self.reopened = None;
        self.ready.extend(self.unsteady.take().map(|_| Update::Back));
    }

    /// Passes on the tasks of a result that have not arrived yet. After a new connection the node
    /// may start again, with other ranges.
    fn result(&mut self, r: TaskResult) {
        if !self.client.is_patient() && self.how.known.is_empty() {
            return self.ready.push_back(Update::Result(r));
        }
        let all = Range::new(r.task, r.task.saturating_add(r.count));
        for new in self.seen.gaps(all) {
            self.holds();
            self.ready.push_back(Update::Result(cut(&r, new)));
        }
        self.seen.insert(all);
        if self.how.ordered {
            self.how.from = Some(r.cursor);
        }
    }

    /// Ends the updates with an error. That somebody has deleted the job is none, but its state.
    fn end(&mut self, e: ClientError) -> Result<(), ClientError> {
        if !is_deleted(&e) {
            return Err(e);
        }
        let (counts, state) = (Counts::default(), JobState::Deleted);
        self.ended = true;
        self.ready.push_back(Update::End { counts, state, delivery: None });
        Ok(())
    }

    /// Notes an error, and returns whether a later try may succeed. A node that has stayed, and hears from all members that they lack the job, knows that it is lost.
    fn note_error(&mut self, e: &ClientError) -> bool {
        self.is_answered = matches!(e, ClientError::Problem(_));
        match e {
            ClientError::Problem(p) if p.code == Code::NoSuchJob && p.away.is_empty() => {
                self.was_cut_off || self.how.submit.is_some()
            }
            _ => {
                self.was_cut_off |= e.away().is_empty();
                e.may_pass()
            }
        }
    }

    /// Handles the loss of the connection: with an error, or by waiting for the node.
    fn lost(&mut self, e: ClientError) -> Result<(), ClientError> {
        if !self.client.is_patient() || !self.note_error(&e) {
            return self.end(e);
        }
        let now = Instant::now();
        let has_held = self.reopened.take().is_none_or(|at| now - at >= STEADY);
        self.unsteady = if has_held { None } else { self.unsteady.or(Some(now)) };
        let until = self.unsteady.unwrap_or(now) + self.client.patience;
        if now > until {
            return self.end(e);
        }
        self.source = Connection::Away { until, next: if has_held { now } else { now + RETRY } };
        self.ready.push_back(Update::Away { why: e.why(), away: e.away().to_vec() });
        Ok(())
    }
}

/// Returns true if the error says that the job was deleted.
pub(crate) fn is_deleted(e: &ClientError) -> bool {
    matches!(e, ClientError::Problem(p) if p.code == Code::JobDeleted)
}

fn cut(r: &TaskResult, to: Range) -> TaskResult {
    let skipped = to.lo - r.task;
    let wall = u128::from(r.wall_us) * u128::from(to.len()) / u128::from(r.count.max(1));
    let wall_us = u64::try_from(wall).unwrap_or(u64::MAX);
    TaskResult {
        task: to.lo,
        count: to.len(),
        number: r.number.saturating_add(skipped),
        wall_us,
        ..r.clone()
    }
}

impl Client {
    /// Submits a job with its item list. Returns its results, which a later connection gets with `how`.
    pub(crate) async fn submit_calls(
        &self,
        request: &CallsRequest,
        how: &Follow,
    ) -> Result<Updates, ClientError> {
        let sent = self.submit_to(routes::CALLS, Body::json(request)?).await?;
        let source = Connection::Here(Box::new(sent.lines.then()));
        Ok(Updates::new(self.clone(), sent.job, how.clone(), source))
    }

    /// Returns the results of a job. If the node goes away, a patient client waits for it each time, and no
    /// result comes twice; that costs memory for the tasks that came, as ranges.
    pub async fn results(&self, job: JobId, how: &Follow) -> Result<Updates, ClientError> {
        let now = Instant::now();
        let away = Connection::Away { until: now, next: now };
        let mut updates = Updates::new(self.clone(), job, how.clone(), away);
        match updates.open().await {
            Ok(lines) => updates.source = Connection::Here(Box::new(lines)),
            Err(e) if self.has_left(&e) => updates.lost(e)?,
            Err(e) => return Err(e),
        }
        Ok(updates)
    }

    async fn open_results(&self, job: JobId, how: &Follow) -> Result<Lines<Update>, ClientError> {
        let yes = |b: bool| b.then(|| "true".to_owned());
        let pairs = [
            ("follow", yes(how.follow)),
            ("ordered", yes(how.ordered)),
            ("stage", (how.stage == Stage::Visible).then(|| "visible".to_owned())),
            ("from", how.from.clone()),
            ("task", how.task.map(|task| task.to_string())),
        ];
        let path = query(routes::of(routes::RESULTS, job), &pairs);
        let wishes =
            [(how.without_files, routes::WITHOUT_FILES), (how.with_receipt, routes::WITH_RECEIPT)];
        let headers =
            Vec::from_iter(wishes.into_iter().filter_map(|(is, header)| is.then_some(header)));
        let response = self.get_with(&path, &headers).await?;
        Ok(Lines::new(response.into_body()))
    }
}
