//! `POST /v1/jobs/{id}/fetch`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::Response;
use filch_api::count;
use filch_api::{Code, Delivery, FetchLine, FetchRequest, routes};
use filch_core::Event;
use filch_core::view::JobView;
use filch_types::ranges::Range;
use filch_types::wire::JobState;
use filch_types::{JobId, Manifest};
use futures::{Stream, StreamExt, TryStreamExt, stream};
use tokio::sync::broadcast::error::RecvError;

use super::jobs::counts;
use super::keepers::KeeperChecks;
use super::ndjson::{self, Gone, Lines, Stop};
use super::problem::{Fail, fail, internal};
use super::submit::destination;
use super::{App, SharedApp, input, relay};
use crate::delivery::collect::{self, Left};
use crate::delivery::{Destination, Note, write_somehow};
use crate::events::Happening;

/// Time between two lines.
const PACE: Duration = Duration::from_millis(100);
/// Maximum number of result batches whose files are in memory at the same time.
const RESULT_BATCHES: usize = 8;

pub async fn fetch(
    State(app): State<SharedApp>,
    Path(id): Path<String>,
    body: Body,
) -> Result<Response, Fail> {
    let request: FetchRequest = input::json(body).await?;
    relay::check_reach(&app, &input::job(&app, &id).await?).await?;
    let (view, manifest) = input::current_job(&app, &id).await?;
    let own = app.deliveries.destination(view.job);
    let read_ms = match &own {
        _ if request.force => Destination::FORCE,
        Some(to) => to.read_ms,
        // Whoever submitted it elsewhere has chosen the names: nothing of this machine gives way.
        None => 0,
    };
    let mut to = destination(&app, request.dir.clone(), request.umask, Some(read_ms)).await?;
    to.clock = own.as_ref().and_then(|own| own.clock);
    // The paths of a job with files from above its working directory begin there.
    let below = manifest.spec.steps.first().map_or("", |step| step.launch.below());
    let named = [to.dir.clone(), request.dir.into()];
    if let Some(own) = own.as_ref().filter(|own| named.contains(&own.dir.join(below))) {
        to.dir.clone_from(&own.dir);
        own.check().await.map_err(|e| fail(Code::DirectoryUnusable, e))?;
        to.owners.clone_from(&own.owners);
    }
    // Elsewhere are other files than those that the tasks got and removed.
    let is_other = own.as_ref().is_none_or(|own| own.dir != to.dir);
    let only_adds = is_other || own.is_some_and(|own| own.only_adds);
    // The names in data that were put here are the user's own.
    let takes_hidden = to.takes_hidden || view.data.is_some() && manifest.owner == app.net.id();
    let to = Destination { only_adds, is_other, takes_hidden, ..to };
    let watched = app.clone();
    Ok(ndjson::stream(&app, move |mut lines| async move {
        let ended = async |lines: &mut Lines| {
            let view = if request.now { view } else { at_its_end(&watched, view, lines).await? };
            write(&watched, view, &manifest, to, request.all, lines).await
        };
        let last = match ended(&mut lines).await {
            Ok(done) => FetchLine::Done(done),
            Err(Stop::Gone) => return Err(Gone),
            Err(Stop::Fail(fail)) => FetchLine::Problem(fail.0),
        };
        lines.now(&last).await
    }))
}

/// Waits until the job has ended, as far as this node knows.
async fn at_its_end(
    app: &SharedApp,
    mut view: JobView,
    lines: &mut Lines,
) -> Result<JobView, Stop> {
    let (job, mut events) = (view.job, app.events.watch());
    let beat = Duration::from_millis(routes::HEARTBEAT_MS);
    let mut keepers = KeeperChecks::new();
    while !view.state.is_over() {
        keepers.check(app, job).await?;
        lines.now(&FetchLine::Waiting(counts(&view.counts))).await?;
        let until = tokio::time::Instant::now() + beat;
        let ended = async {
            loop {
                match events.recv().await {
                    Ok((_, Happening::Core(Event::State(id, state))))
                        if id == job && state.is_over() =>
                    {
                        return;
                    }
                    Err(RecvError::Closed) => return std::future::pending().await,
                    _ => {}
                }
            }
        };
        tokio::select! {
            _ = tokio::time::timeout_at(until, ended) => {}
            () = lines.gone() => return Err(Stop::Gone),
        }
        view = input::known_job(app, job).await?;
        relay::check_reach(app, &view).await?;
    }
    Ok(view)
}

async fn write(
    app: &SharedApp,
    view: JobView,
    manifest: &Arc<Manifest>,
    to: Destination,
    all: bool,
    lines: &mut Lines,
) -> Result<Delivery, Stop> {
    let from = input::others(app, &view);
    let mut done = Note::new(to.clone());
    let mut told = Instant::now();
    let makers = app.deliveries.makers(view.job);
    let mut missing = None;
    // Before the results are read: one that comes later may be left out.
    let absent = check_results(app, &view, manifest).await;
    let mut batches = std::pin::pin!(match collect::named_data(manifest) {
        Some(file) => stream::iter([Ok(vec![file])]).left_stream(),
        None => results(app, view.job, manifest.spec.total()).right_stream(),
    });
    loop {
        let next = batches.try_next().await;
        // A deleted job has no more results, and lacks those that were about to be read.
        check_not_deleted(app, view.job).await?;
        let Some(mut files) = next? else { break };
        files.retain(|left| all || manifest.spec.delivers(left.task));
        let blobs: Vec<_> = files.iter().filter_map(|left| left.file.content.blob()).collect();
        let beat = Duration::from_millis(routes::HEARTBEAT_MS);
        let mut write = std::pin::pin!(async {
            let _in_use = app.tools.reads(&blobs).await;
            write_somehow(&app.tools, manifest, &to, &makers, files, &from).await
        });
        let written = loop {
            match tokio::time::timeout(beat, write.as_mut()).await {
                Ok(written) => break written,
                Err(_) => lines.now(&FetchLine::Progress(done.view())).await?,
            }
        };
        done.add(&written);
        missing = written.obstacle.or(missing);
        if told.elapsed() >= PACE {
            told = Instant::now();
            lines.now(&FetchLine::Progress(done.view())).await?;
        }
    }
    app.deliveries.note_files();
    if let Some(why) = missing {
        // All others are written. The same request goes on here once those nodes are back.
        return Err(input::not_fetched(app, "output files", &why).await.into());
    }
    absent?;
    // This node may have dropped its copy meanwhile.
    check_results(app, &view, manifest).await?;
    let is_home = app.deliveries.destination(view.job).is_some_and(|own| own.dir == to.dir);
    // What is read there may come from memory.
    done.doubt = app.deliveries.doubt(view.job).filter(|_| is_home);
    if view.state.is_over() && done.view().failed == 0 {
        app.deliveries.made_up_for(view.job, &done);
    }
    let done = done.view();
    // Without files, what the tasks have printed is the result, and nobody has got that.
    if done.files > 0 && done.failed == 0 && view.state.is_over() {
        app.keeper.fetched(view.job);
    }
    Ok(done)
}

async fn check_not_deleted(app: &App, job: JobId) -> Result<(), Fail> {
    match input::known_job(app, job).await?.state {
        JobState::Deleted => Err(fail(Code::JobDeleted, format_args!("`{}`", job.short()))
            .hint("it went while its files were written, so some may be missing")),
        _ => Ok(()),
    }
}

/// Fails if final results of a job that has ended are not here, as after damage to the ledger.
async fn check_results(app: &App, view: &JobView, manifest: &Manifest) -> Result<(), Fail> {
    let job = view.job;
    if !view.state.is_over() || manifest.spec.data.is_some() {
        return Ok(());
    }
    match app.driver.read(move |n| (n.absent_results(job).len(), n.lost_results(job).len())).await?
    {
        (0, _) => Ok(()),
        (_, 0) => Err(input::not_here_yet(app, view, "all results").await),
        (_, lost) => {
            let (tasks, job) = (count(lost, "task"), job.short());
            let why = format!(
                "the results of {tasks} of job {job} are damaged on every node that had them"
            );
            let hint =
                format!("all other files are written; `filch retry {job}` makes these again");
            Err(fail(Code::NoSuchBlob, why).hint(hint))
        }
    }
}

/// Returns the files that the tasks of a job have left so far, a few result batches at a time.
fn results(app: &App, job: JobId, total: u32) -> impl Stream<Item = Result<Vec<Left>, Fail>> {
    let winners = move |span| async move {
        let winners = app.driver.read(move |n| n.winners(job, span, usize::MAX)).await?;
        let parts: Vec<_> =
            winners.chunks(RESULT_BATCHES).map(|part| Ok::<_, Fail>(part.to_vec())).collect();
        Ok::<_, Fail>(stream::iter(parts))
    };
    let parts =
        stream::iter(collect::spans(vec![Range::new(0, total)])).then(winners).try_flatten();
    let portions = parts.and_then(move |part| async move {
        let result_batches = app.result_batches.clone();
        let read = tokio::task::spawn_blocking(move || collect::files(&result_batches, job, &part));
        let files = read.await.map_err(internal)?.map_err(internal)?;
        Ok(stream::iter(portions(&files, app.tools.store.usage().free / 4)).map(Ok))
    });
    portions.try_flatten()
}

/// Cuts files into portions of at most `most` bytes, for they pass through the data directory. Those of one task stay together.
fn portions(files: &[Left], most: u64) -> Vec<Vec<Left>> {
    let (mut all, mut room) = (Vec::<Vec<Left>>::new(), 0);
    for task in files.chunk_by(|a, b| a.task == b.task) {
        let blobs = task.iter().filter_map(|left| left.file.content.blob());
        let bytes = blobs.map(|blob| blob.len).fold(0, u64::saturating_add);
        match all.last_mut().filter(|_| bytes <= room) {
            Some(last) => last.extend_from_slice(task),
            None => {
                all.push(task.to_vec());
                room = most;
            }
        }
        room = room.saturating_sub(bytes);
    }
    all
}
