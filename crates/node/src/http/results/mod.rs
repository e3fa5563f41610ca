//! `GET /v1/jobs/{id}/results`.

mod behind;
pub mod due;
mod news;

use std::time::{Duration, Instant};

use axum::extract::{Extension, Path, State};
use axum::http::HeaderMap;
use axum::response::Response;
use filch_api::{JobState, ResultLine, SubmitLine, routes};
use filch_core::Input;
use filch_core::view::{JobView, Role};
use filch_types::ranges::{Range, RangeSet};
use filch_types::{JobId, Manifest};
use serde::Deserialize;
use tokio::sync::broadcast::Receiver;

use self::behind::Behind;
use super::input::Query;
use super::jobs::{counts, delayed, excluded};
use super::keepers::{self, KeeperChecks};
use super::losses::Losses;
use super::ndjson::{self, Gone, Lines, Stop};
use super::problem::Fail;
use super::{SharedApp, fault, input, relay};
use crate::events::Happening;
use crate::store::ended::ReaderEvent;

/// Time between two lines about progress.
const PACE: Duration = Duration::from_millis(100);

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields)]
pub struct ResultsQuery {
    #[serde(default)]
    follow: bool,
    #[serde(default)]
    ordered: bool,
    from: Option<String>,
    stage: Option<Stage>,
    task: Option<u32>,
    /// Number of tasks from `task` on, if not one.
    count: Option<u32>,
    /// See [`routes::WITHOUT_FILES`]. Older nodes refuse an unknown parameter, but not an unknown header.
    #[serde(skip)]
    without_files: bool,
    /// See [`routes::WITH_RECEIPT`].
    #[serde(skip)]
    with_receipt: bool,
    /// See [`routes::RELAYED`].
    #[serde(skip)]
    accepts_relay: bool,
    /// True if another node asks. Whether its client gets the results is not known here, so they do not count as fetched.
    #[serde(skip)]
    is_relayed: bool,
}

#[derive(Deserialize, Clone, Copy, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
enum Stage {
    Final,
    Visible,
}

pub async fn results(
    State(app): State<SharedApp>,
    Path(id): Path<String>,
    Query(mut options): Query<ResultsQuery>,
    headers: HeaderMap,
    relayed: Option<Extension<relay::Relayed>>,
) -> Result<Response, Fail> {
    options.is_relayed = relayed.is_some();
    let has = |header| input::has(&headers, header);
    options.accepts_relay = has(routes::RELAYED);
    options.without_files = has(routes::WITHOUT_FILES);
    options.with_receipt = has(routes::WITH_RECEIPT) && !options.is_relayed;
    // A client that follows sees new results as they come. Other clients want all results that any
    // node has now.
    let follow = options.follow;
    let view = match options.task {
        Some(task) => input::job_with_task(&app, &id, task).await?.0,
        None if follow => input::watched_job(&app, &id).await?,
        None => input::current_job(&app, &id).await?.0,
    };
    if follow && view.role == Role::Replica && !view.state.is_over() {
        // A call may need these results as its arguments, and the next regular comparison is seconds away.
        let (job, one) = (view.job, options.task.map(|task| Range::new(task, task + 1)));
        if app.driver.read(move |n| one.is_none_or(|one| n.winners(job, one, 1).is_empty())).await?
        {
            app.inbox.push(Input::Watch(job));
        }
    }
    if follow && options.task.is_none() && view.role != Role::Replica {
        // Before the answer begins: with that, a client tells its user that the wait is over.
        keepers::check_needed(&app, view.job).await?;
    }
    let watched = app.clone();
    Ok(ndjson::stream(&app, move |lines| write(watched, view, options, lines, follow)))
}

/// Returns the answer to `POST /v1/calls`: `first`, then the results of the job as they come.
pub fn follow(app: &SharedApp, view: JobView, first: SubmitLine) -> Result<Response, Fail> {
    let stage = Some(Stage::Visible);
    let options = ResultsQuery { follow: true, stage, ..ResultsQuery::default() };
    let watched = app.clone();
    Ok(ndjson::stream(app, move |mut lines| async move {
        lines.now(&first).await?;
        write(watched, view, options, lines, false).await
    }))
}

/// Writes the results of a job, with a line about its progress before them if `progress` is true.
async fn write(
    app: SharedApp,
    view: JobView,
    options: ResultsQuery,
    mut lines: Lines,
    progress: bool,
) -> Result<(), Gone> {
    let hold = options.with_receipt.then(|| Hold::new(app.clone(), view.job));
    let done = async {
        let mut reader = Reader::new(app, view, &options).await?;
        if progress {
            let view = reader.view().await?;
            lines.now(&reader.progress(&view).await).await?;
        }
        reader.run(&mut lines).await
    };
    match done.await {
        Ok(()) => {
            if hold.is_some() {
                // The client may print for a long time yet.
                lines.gone().await;
            }
            Ok(())
        }
        Err(Stop::Gone) => Err(Gone),
        Err(Stop::Fail(fail)) => lines.now(&ResultLine::Problem(fail.0)).await,
    }
}

/// Keeps a job from counting as fetched, until its reader gives a receipt or this is dropped.
struct Hold {
    app: SharedApp,
    job: JobId,
}

impl Hold {
    fn new(app: SharedApp, job: JobId) -> Self {
        app.keeper.on_reader(job, ReaderEvent::Connected);
        Self { app, job }
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.app.keeper.on_reader(self.job, ReaderEvent::Gone);
    }
}

struct Reader {
    app: SharedApp,
    job: JobId,
    manifest: std::sync::Arc<Manifest>,
    /// Tasks whose results are wanted.
    all: Range,
    owner: bool,
    stage: Stage,
    follow: bool,
    ordered: bool,
    is_relayed: bool,
    accepts_relay: bool,
    without_files: bool,
    with_receipt: bool,
    sent: RangeSet,
    /// Tasks whose results may be due.
    todo: RangeSet,
    /// Tasks that will never have a result, once that is known.
    absent: Option<RangeSet>,
    /// Wait for results that others may have of a job that has ended.
    behind: Option<Behind>,
    /// Number of results that were final and are on no disk any more.
    lost: u64,
    events: Receiver<(u64, Happening)>,
    losses: Losses,
    told: Instant,
    keepers: KeeperChecks,
    /// Number of nodes that were reported as excluded. Another one is reported at once.
    excluded: usize,
}

impl Reader {
    async fn new(app: SharedApp, view: JobView, options: &ResultsQuery) -> Result<Self, Fail> {
        let mut events = app.events.watch();
        let (view, manifest) = input::with_manifest(&app, view, &mut events).await?;
        let (count, whole) = (options.count.unwrap_or(1), Range::new(0, manifest.spec.total()));
        let some = options.task.map(|task| Range::new(task, task.saturating_add(count)));
        let all = some.map_or(whole, |some| some.intersect(whole));
        let mut sent = RangeSet::default();
        // After the cursor of an unordered stream, it starts again, and the client skips the results that it has.
        if let Some(next) = options.from.as_deref().and_then(|c| c.strip_prefix('o'))
            && let Ok(next) = next.parse::<u32>()
        {
            sent.insert(Range::new(0, next.min(all.hi)));
        }
        let todo = sent.gaps(all).into_iter().collect();
        Ok(Self {
            job: view.job,
            owner: view.owner == app.net.id(),
            app,
            manifest,
            all,
            stage: options.stage.unwrap_or(Stage::Final),
            follow: options.follow,
            ordered: options.ordered,
            without_files: options.without_files,
            with_receipt: options.with_receipt,
            is_relayed: options.is_relayed,
            accepts_relay: options.accepts_relay,
            sent,
            todo,
            absent: None,
            behind: None,
            lost: 0,
            events,
            losses: Losses::default(),
            told: Instant::now(),
            keepers: KeeperChecks::new(),
            excluded: 0,
        })
    }

    async fn run(&mut self, lines: &mut Lines) -> Result<(), Stop> {
        loop {
            if self.stage == Stage::Visible && self.follow {
                // These results are sent in any state of the job, so nothing else needs to be known.
                self.look(false, lines).await?;
                lines.flush().await?;
            }
            let view = self.view().await?;
            let over = view.state.is_over();
            self.losses.elsewhere = !over && view.steward != self.app.net.id();
            if self.follow && view.excluded.len() > self.excluded {
                self.excluded = view.excluded.len();
                lines.line(&self.progress(&view).await).await?;
            }
            self.absent = self.without_result(&view).await?;
            self.look(over, lines).await?;
            if over && !self.has_sent_all() {
                self.lost(lines).await?;
                self.check_absent(&view, lines).await?;
            }
            let is_complete = self.has_sent_all();
            let is_written = !self.is_whole() || self.app.deliveries.idle(self.job);
            if !self.follow || is_complete && is_written {
                if is_complete {
                    self.never_ran(self.all, lines).await?;
                }
                // Read the state again: results may have become final after the first look.
                let view = self.view().await?;
                let (mut counts, mut state) = (counts(&view.counts), view.state);
                if self.lost > 0 {
                    counts.succeeded = counts.succeeded.saturating_sub(self.lost);
                    (counts.failed, state) = (counts.failed + self.lost, JobState::Failed);
                }
                let delivery = self.app.deliveries.view(self.job);
                // Files that could not be written are still only here.
                let written = delivery.as_ref().is_none_or(|d| d.failed == 0);
                lines.flush().await?;
                if is_complete && self.is_whole() && written && !self.is_relayed {
                    match self.with_receipt {
                        true => self.app.keeper.on_reader(self.job, ReaderEvent::AllSent),
                        false => self.app.keeper.fetched(self.job),
                    }
                }
                return Ok(lines.now(&ResultLine::End { counts, state, delivery }).await?);
            }
            if self.told.elapsed() >= PACE {
                self.told = Instant::now();
                if view.role != Role::Replica {
                    self.keepers.check(&self.app, self.job).await?;
                }
                let hindrance = match self.owner && self.accepts_relay {
                    true => relay::ended_elsewhere(&self.app, &view).await,
                    false => relay::hindrance(&self.app, &view).await,
                };
                if let Some((fail, node)) = hindrance {
                    // The client asks again, and the other node answers.
                    return Err(fail.away(vec![node]).into());
                }
                lines.line(&self.progress(&view).await).await?;
            }
            if let Some(news) = self.losses.news(Instant::now()) {
                let (gone, back) = (&news.gone, &news.back);
                let (gone, back) = (self.app.names.of(gone).await, self.app.names.of(back).await);
                lines.line(&ResultLine::Nodes { gone, tasks: news.tasks, back }).await?;
            }
            lines.flush().await?;
            match is_complete {
                true => self.app.deliveries.settle(self.job).await,
                false => self.wait(over, lines).await?,
            }
        }
    }

    /// Fails if final results are missing that only keepers have which are away. The client names those, and waits.
    async fn check_absent(&self, view: &JobView, lines: &mut Lines) -> Result<(), Stop> {
        let (job, others) = (self.job, input::others(&self.app, view));
        if self.has_sent_all() || !self.follow || view.role != Role::Replica {
            return Ok(());
        }
        let lacks =
            move |n: &filch_core::Node| !n.is_receiving(job) && !n.absent_results(job).is_empty();
        if others.is_empty()
            || !self.app.driver.read(lacks).await?
            || !relay::living(&self.app, &others).await.is_empty()
        {
            return Ok(());
        }
        lines.flush().await?;
        Err(input::not_here_yet(&self.app, view, "all results").await.into())
    }

    async fn view(&self) -> Result<JobView, Fail> {
        input::known_job(&self.app, self.job).await
    }

    async fn progress(&self, view: &JobView) -> ResultLine {
        let delivery = self.app.deliveries.view(self.job);
        let delay = delayed(&self.app, view).await;
        let (mut counts, mut state) = (counts(&view.counts), view.state);
        if state == JobState::Cancelled && self.waits_for_room(view).await {
            // Which of them were cancelled is not known here yet.
            (counts.waiting, counts.cancelled, state) = (counts.cancelled, 0, JobState::Active);
        }
        ResultLine::Progress {
            counts,
            state,
            delivery,
            delay,
            fault: fault::fault(&self.app, view).await,
            excluded: excluded(&self.app, view).await,
        }
    }

    /// Returns true if all tasks of the job are wanted, and not only one.
    fn is_whole(&self) -> bool {
        self.all.len() == self.manifest.spec.total()
    }

    /// Returns the tasks that will never have a result, once the job has ended and all its results are
    /// here.
    async fn without_result(&mut self, view: &JobView) -> Result<Option<RangeSet>, Fail> {
        if !view.state.is_over() || self.catches_up(view).await? {
            return Ok(None);
        }
        let job = self.job;
        let absent = self.app.driver.read(move |n| n.without_result(job)).await?;
        let ended = view.counts.succeeded.saturating_add(view.counts.failed);
        let here = u64::from(self.manifest.spec.total()).saturating_sub(absent.len());
        Ok((here >= ended).then_some(absent))
    }

    /// Asks for results that other nodes may have. Returns true while they are waited for.
    async fn catches_up(&mut self, view: &JobView) -> Result<bool, Fail> {
        if !self.follow || view.role != Role::Replica {
            return Ok(false);
        }
        let job = self.job;
        if view.behind {
            self.app.inbox.push(Input::Watch(job));
        }
        let is_receiving = self.app.driver.read(move |n| n.is_receiving(job)).await?;
        let ended = view.counts.succeeded.saturating_add(view.counts.failed);
        self.behind = view.behind.then(|| self.behind.take().unwrap_or_default());
        let waited = self.behind.as_mut().map(|b| b.look(Instant::now(), ended, is_receiving));
        let are_overdue = waited.is_some_and(|waited| waited >= input::CATCH_UP);
        // Who cancels a job wants its commands to end, and their exit code says that results are missing.
        let are_missed = are_overdue && self.manifest.spec.halts();
        if self.waits_for_room(view).await {
            return Ok(true);
        }
        if self.app.driver.read(move |n| n.lacks_last_results(job, are_missed)).await? {
            return Err(input::not_here_yet(&self.app, view, "all results").await);
        }
        Ok(view.behind && !are_overdue)
    }

    /// Returns true if `--halt` may have ended the job for results that do not fit here. They are waited for like those of a job that runs.
    async fn waits_for_room(&self, view: &JobView) -> bool {
        let job = self.job;
        view.behind
            && self.manifest.spec.halts()
            && self
                .app
                .driver
                .read(move |n| n.lacks_room_for_results(job))
                .await
                .unwrap_or_default()
    }

    /// Returns true if no further result is to be expected: the job has ended and all its results were
    /// sent, or that of the only task that is wanted.
    fn has_sent_all(&self) -> bool {
        let never = |gap| self.absent.as_ref().is_some_and(|absent| absent.gaps(gap).is_empty());
        (self.absent.is_some() || !self.is_whole())
            && self.sent.gaps(self.all).into_iter().all(never)
    }
}
