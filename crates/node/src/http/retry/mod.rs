//! `POST /v1/jobs/{id}/retry`.

mod fresh;
mod repeat;

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::Response;
use filch_api::count;
use filch_api::{Code, JobState, RetryRequest, SeenDirectory, SubmitLine, SubmitRequest};
use filch_core::view::{JobView, Role};
use filch_types::jobs::{Kept, MAX_LISTED, Wanted};
use filch_types::manifest::{InFile, Timeout};
use filch_types::ranges::{Range, RangeSet};
use filch_types::{JobId, JobSpec, Manifest, Mode, Nonce, limits};

use super::files::Without;
use super::problem::{Fail, fail, internal};
use super::{App, SharedApp, files, find, input, keepers, ndjson, relay, submit};
use crate::clock::Clock;
use crate::delivery::collect;
use crate::transfer::closure::item_lists;
use crate::transfer::stage;
use fresh::{Files, OldInputs};
pub use repeat::repeats;
use repeat::{InputVisitor, Left, Retry, are_alike};

/// The same route for the page, which must not name directories of this machine.
pub async fn of_page(app: State<SharedApp>, id: Path<String>) -> Result<Response, Fail> {
    retry(app, id, Body::empty()).await
}

pub async fn retry(
    State(app): State<SharedApp>,
    Path(id): Path<String>,
    body: Body,
) -> Result<Response, Fail> {
    let request: RetryRequest = input::json(body).await?;
    let (mut view, mut manifest) = old_job(&app, &id).await?;
    if manifest.spec.data.is_some() {
        let why = format_args!("job {} is a version of named data", view.job.short());
        return Err(fail(Code::Refused, why).hint("give `filch data put` again"));
    }
    let (mut failed, foreign, mut home) = (request.failed, is_foreign(&app, &manifest), view.job);
    // Notes on retries by other nodes, whose files are not here.
    let mut elsewhere = Vec::new();
    loop {
        let tasks = unsuccessful(&app, &view, &manifest, failed).await?;
        let mut notes = about(&app, &view, &manifest.spec, &tasks).await?;
        notes.extend_from_slice(&elsewhere);
        if foreign && request.fresh {
            let why = format_args!(
                "job {} comes from elsewhere: it gets no files from here",
                view.job.short()
            );
            return Err(fail(Code::Refused, why).hint("submit a job of your own"));
        }
        let lists = lists(&app, &view, &manifest).await?;
        let old = Old { lists, view, manifest, tasks, foreign, home };
        let files = old.files(&app, &request, &mut notes).await?;
        let earlier = retries(&app, &old.view).await?;
        let nonce = old.nonce(&files, if request.fresh { &earlier } else { &[] });
        let Some(job) = old.repeated_by(&app, nonce, &earlier).await? else {
            notes.extend(earlier.last().map(|(other, _)| {
                format!(
                    "job {} has repeated some of them before; they run once more",
                    other.job.short()
                )
            }));
            let mut submit = old.request(&app, request, nonce, &files).await?;
            notes.extend(undelivered(&submit));
            submit.spec.after = awaited(&app, &old.manifest.spec, &old.view).await?;
            return submit::answer(app, submit, notes).await;
        };
        // The same tasks were repeated before: what matters is what came of that.
        (view, manifest) = input::current_job(&app, &job.to_string()).await?;
        let (is_own, may_have_files) =
            (view.owner == app.net.id(), view.counts.succeeded > 0 || !view.state.is_over());
        if !is_own && may_have_files && manifest.spec.steps.iter().any(|g| !g.outputs.is_empty()) {
            let job = job.short();
            elsewhere.push(format!(
                "the files of job {job} do not go to this machine; `filch fetch {job}` writes them here"
            ));
        }
        let note = match view.state {
            JobState::Active => "runs them already",
            JobState::Succeeded => "has run them again, and all succeeded",
            _ => {
                failed = false;
                home = if is_own && is_foreign(&app, &manifest) == foreign { job } else { home };
                continue;
            }
        };
        let notes = [vec![note.to_owned()], elsewhere].concat();
        let first = SubmitLine::Submitted { job, known: true, notes };
        let holders: Vec<_> = view.holders.iter().map(|(node, _)| *node).collect();
        let last = SubmitLine::Accepted { job, holders: app.names.of(&holders).await };
        return Ok(ndjson::stream(&app, move |mut lines| async move {
            lines.line(&first).await?;
            lines.now(&last).await
        }));
    }
}

/// Returns a note if a retry has output files and no directory for them, as on the page of a node that did not take the old job.
fn undelivered(submit: &SubmitRequest) -> Option<String> {
    let has_outputs = submit.spec.steps.iter().any(|g| !g.outputs.is_empty());
    let note = "its output files go to no directory: `filch fetch` with its id writes them";
    (has_outputs && submit.deliver_to.is_none()).then(|| note.to_owned())
}

/// Returns the job that is to be repeated. If its results have not come for want of room, the error does not make the client wait.
async fn old_job(app: &App, id: &str) -> Result<(JobView, Arc<Manifest>), Fail> {
    let found = input::current_job(app, id).await;
    if found.as_ref().is_err_and(|fail| !fail.0.away.is_empty()) {
        let view = input::job(app, id).await?;
        let job = view.job;
        if app.driver.read(move |n| n.lacks_room_for(job)).await? {
            relay::check_reach(app, &view).await?;
        }
    }
    found
}

/// Returns the first notes on a retry of these tasks.
async fn about(
    app: &App,
    view: &JobView,
    spec: &JobSpec,
    tasks: &RangeSet,
) -> Result<Vec<String>, Fail> {
    let mut notes = vec![format!("{} again", count(tasks.len(), "task"))];
    notes.extend(left_out(app, view, spec, tasks).await?);
    if spec.steps.iter().any(|g| matches!(g.limits.timeout, Some(Timeout::Percent(_)))) {
        notes.push("a --timeout in percent holds only once some of these have succeeded".into());
    }
    Ok(notes)
}

/// Returns the jobs that repeat tasks of an old one, whichever node took them, the oldest first.
async fn retries(app: &App, old: &JobView) -> Result<Vec<(JobView, Arc<Manifest>)>, Fail> {
    let job = old.job;
    let here = move |n: &filch_core::Node| -> BTreeSet<JobId> {
        n.nonces().filter(|(_, nonce)| repeats(nonce, job)).map(|(job, _)| job).collect()
    };
    let mut jobs = app.driver.read(here).await?;
    let listed = find::find(app, Wanted::list(None, None, MAX_LISTED as u16)).await?.jobs;
    let later = listed.into_iter().map(|Kept { summary, .. }| summary);
    jobs.extend(
        later.filter(|s| s.name == old.name && s.created_ms > old.created_ms).map(|s| s.job),
    );
    let mut all = Vec::new();
    for job in jobs {
        let found = input::current_job(app, &job.to_string()).await.ok();
        all.extend(found.filter(|(_, manifest)| repeats(&manifest.nonce, old.job)));
    }
    all.sort_by_key(|(view, _)| view.created_ms);
    Ok(all)
}

/// Returns a job, and the earlier ones that it repeats, as far as this node has them.
fn with_origins(node: &filch_core::Node, last: Arc<Manifest>) -> Vec<Arc<Manifest>> {
    let own: Vec<JobId> = node.nonces().map(|(job, _)| job).collect();
    let origin = |retry: &Arc<Manifest>| {
        node.job(*own.iter().find(|job| repeats(&retry.nonce, **job))?)?.manifest
    };
    std::iter::successors(Some(last), origin).take(own.len() + 1).collect()
}

/// Returns the retries among `going` that repeat tasks of a job which stays, also by way of other retries.
pub fn of_kept_jobs(node: &filch_core::Node, going: &HashSet<JobId>) -> HashSet<JobId> {
    let mut jobs = node.jobs();
    jobs.sort_by_key(|job| job.created_ms);
    let (mut kept, mut needed) = (HashSet::new(), HashSet::new());
    for JobView { job, manifest, .. } in jobs {
        let goes = going.contains(&job);
        if goes && manifest.is_some_and(|m| kept.contains(repeat::origin(&m.nonce))) {
            needed.insert(job);
        } else if goes {
            continue;
        }
        kept.insert(repeat::mark(&job).to_vec());
    }
    needed
}

/// Returns the jobs of `--after` that still run, or their retries. Refuses unless each runs or is known to have succeeded.
async fn awaited(app: &App, spec: &JobSpec, old: &JobView) -> Result<Vec<JobId>, Fail> {
    let mut active = Vec::new();
    for job in spec.after.iter().copied().filter(|_| !spec.after_any) {
        if old.after.contains(&(job, Some(JobState::Succeeded))) {
            continue;
        }
        let first = match input::current_job(app, &job.to_string()).await {
            Err(Fail(problem)) if problem.code == Code::JobDeleted => {
                let job = job.short();
                let why = format!(
                    "job {job}, which comes first, is gone, and not known to have succeeded"
                );
                return Err(fail(Code::Refused, why).hint("submit this one anew"));
            }
            found => found?,
        };
        let best = best_try(app, first).await?;
        match best.state {
            JobState::Succeeded => {}
            JobState::Active => active.push(best.job),
            state => {
                let (job, state) = (best.job.short(), state.word());
                let why = format_args!("job {job}, which comes first, is {state}");
                let hint = format!("`filch retry {job}` before, or submit this one anew");
                return Err(fail(Code::Refused, why).hint(hint));
            }
        }
    }
    Ok(active)
}

/// Returns, of a job and the retries that repeat all that was left of it, one that has succeeded, else one that runs, else the last.
async fn best_try(app: &App, first: (JobView, Arc<Manifest>)) -> Result<JobView, Fail> {
    let rank = |v: &JobView| (v.state == JobState::Succeeded, !v.state.is_over(), v.created_ms);
    let (mut best, mut seen) = (first.0.clone(), HashSet::from([first.0.job]));
    let mut open = vec![first];
    while let Some((view, manifest)) = open.pop() {
        if view.state.is_over()
            && let Ok(left) = unsuccessful(app, &view, &manifest, false).await
        {
            let is_whole = |manifest: &Manifest| u64::from(manifest.spec.total()) == left.len();
            let all = retries(app, &view).await?.into_iter();
            open.extend(all.filter(|(view, manifest)| is_whole(manifest) && seen.insert(view.job)));
        }
        best = std::cmp::max_by_key(best, view, rank);
    }
    Ok(best)
}

/// Returns true if somebody has chosen the names of the job's files who is not of this machine, or if it repeats such a job.
fn is_foreign(app: &App, manifest: &Manifest) -> bool {
    manifest.owner != app.net.id() || repeat::is_foreign(&manifest.nonce)
}

/// Returns the tasks that failed and, once the job is over, those that never ran unless only the
/// `failed` ones are wanted, with all that wait for one of them.
async fn unsuccessful(
    app: &App,
    view: &JobView,
    manifest: &Manifest,
    failed: bool,
) -> Result<RangeSet, Fail> {
    let (job, total) = (view.job, manifest.spec.total());
    // Other nodes may have results of which this one knows nothing.
    if view.counts.finals < view.counts.total
        && app.driver.read(move |n| n.lacks_room_for_results(job)).await?
    {
        return Err(super::relay::no_room(app, view, "another node"));
    }
    let cancelled = view.state.is_over() && !failed;
    let read = move |n: &filch_core::Node| {
        if cancelled {
            without_success(n, job, total)
        } else {
            let failed = n.failures(job, &RangeSet::default(), usize::MAX);
            failed.into_iter().map(|w| w.tasks).collect::<RangeSet>()
        }
    };
    let tasks = app.driver.read(read).await?;
    if tasks.is_empty() {
        let or = if failed { "" } else { " or was cancelled" };
        let mut why = format!("no task of job {} failed{or}", job.short());
        let away = keepers::absent(app, view).await;
        if !view.state.is_over() && !away.is_empty() {
            let names = find::names(&app.names.of(&away).await);
            why += &format!(", as far as is known without {names}, which cannot be reached");
        } else if !view.state.is_over() {
            why += " so far; the job has not ended";
        }
        return Err(fail(Code::NothingToRetry, why));
    }
    Ok(repeat::with_dependents(&manifest.spec, &tasks))
}

/// Returns those of the `total` tasks of a job that have not succeeded.
fn without_success(node: &filch_core::Node, job: JobId, total: u32) -> RangeSet {
    let all = Range::new(0, total);
    let winners = node.winners(job, all, usize::MAX).into_iter();
    let succeeded: RangeSet = winners.filter(|w| w.success).map(|w| w.tasks).collect();
    succeeded.gaps(all).into_iter().collect()
}

/// Returns a note on the tasks that have ended without success and are not among the repeated `tasks`. Refuses if one of these waits for
/// a task that has not succeeded: the new job would not.
async fn left_out(
    app: &App,
    view: &JobView,
    spec: &JobSpec,
    tasks: &RangeSet,
) -> Result<Option<String>, Fail> {
    let (job, total, is_over) = (view.job, spec.total(), view.state.is_over());
    let mut others = app.driver.read(move |n| without_success(n, job, total)).await?;
    tasks.iter().for_each(|r| others.remove(r));
    let (waiting, job) = (repeat::with_dependents(spec, &others), job.short());
    let all = format!("`filch retry {job}` runs those, too");
    if tasks.iter().any(|r| waiting.overlapping(r).next().is_some()) {
        let why = format!(
            "what comes after the failed tasks of job {job} also waits for others, which have not succeeded"
        );
        let hint = if is_over { &all } else { "try again when it has ended" };
        return Err(fail(Code::Refused, why).hint(hint));
    }
    let cancelled = count(others.len(), "cancelled task");
    Ok((is_over && !others.is_empty()).then(|| format!("without {cancelled}; {all}")))
}

/// Returns the lists of values. Fetches them if they are not here, or damaged: the store drops such a one when it is read.
async fn lists(app: &App, view: &JobView, manifest: &Manifest) -> Result<Vec<Vec<u8>>, Fail> {
    let mut all = Vec::new();
    for list in item_lists(manifest).collect::<Vec<_>>() {
        let read = async || {
            if let Err(e) = app.fetcher.fetch(&[list], &input::others(app, view), &|_| ()).await {
                return Err(input::not_fetched(app, "the values of the tasks", &e).await);
            }
            let store = app.store.clone();
            Ok(tokio::task::spawn_blocking(move || store.read(list.id, list.len))
                .await
                .map_err(internal)?)
        };
        all.push(match read().await? {
            Ok(bytes) => bytes,
            Err(_) => read().await?.map_err(internal)?,
        });
    }
    Ok(all)
}

/// Tasks of a job that run again.
struct Old {
    view: JobView,
    manifest: Arc<Manifest>,
    lists: Vec<Vec<u8>>,
    tasks: RangeSet,
    /// What [`is_foreign`] says of the job that the user has named. Retries by other nodes have the same steps.
    foreign: bool,
    /// The job whose directory for output files counts: that one, or its last retry by this node.
    home: JobId,
}

impl Old {
    fn repeat(&self, left: &Left, look: &mut InputVisitor<'_>) -> Result<Retry, Fail> {
        let new = repeat::retry(&self.manifest.spec, &self.lists, &self.tasks, left, look);
        new.map_err(|e| Fail(internal(format_args!("the values of the tasks are damaged: {e}"))))
    }

    /// Returns the nonce of the new job, which is the same for the same tasks and files. But who goes back to the files that
    /// one of these `retries` had gets a new job, if a later one has replaced its results.
    fn nonce(&self, files: &Files, retries: &[(JobView, Arc<Manifest>)]) -> Nonce {
        let which = format!("{:?} {files:?}", self.tasks);
        let nonce = |which: &str| repeat::nonce(self.view.job, which, self.foreign);
        let plain = nonce(&which);
        let after = |other: &JobView| nonce(&format!("{which} {}", other.job));
        match retries {
            [.., (before, _), (_, last)] if are_alike(&last.nonce, &after(before)) => after(before),
            [earlier @ .., (last, _)]
                if earlier.iter().any(|(_, m)| are_alike(&m.nonce, &plain)) =>
            {
                after(last)
            }
            _ => plain,
        }
    }

    /// Returns the job that has repeated these tasks. Any member can give a job this nonce, so one of
    /// another node counts only if it has the steps that this node would give it.
    async fn repeated_by(
        &self,
        app: &App,
        nonce: Nonce,
        earlier: &[(JobView, Arc<Manifest>)],
    ) -> Result<Option<JobId>, Fail> {
        if let Some(own) = app.driver.read(move |n| n.submitted(&nonce)).await? {
            return Ok(Some(own));
        }
        let alike: Vec<_> = earlier.iter().filter(|(_, m)| are_alike(&m.nonce, &nonce)).collect();
        if alike.is_empty() {
            return Ok(None);
        }
        let own = self.repeat(&self.left(app).await?, &mut |_| ())?.spec;
        let is_same = |other: &JobSpec| (&other.steps, &other.data) == (&own.steps, &own.data);
        Ok(alike.into_iter().find(|(_, other)| is_same(&other.spec)).map(|(view, _)| view.job))
    }

    /// Returns the directory of the user that corresponds to that of a task.
    fn directory<'r>(&self, request: &'r RetryRequest) -> Option<&'r str> {
        let SeenDirectory { path, .. } = request.directory.as_ref()?;
        let above = path.strip_suffix(self.manifest.spec.steps.first()?.launch.below());
        Some(above.filter(|above| above.ends_with('/')).unwrap_or(path))
    }

    /// Returns the input files that the tasks get in place of their old ones. Adds notes about those that
    /// have changed in the directory of the user.
    async fn files(
        &self,
        app: &App,
        request: &RetryRequest,
        notes: &mut Vec<String>,
    ) -> Result<Files, Fail> {
        let Some(dir) = self.directory(request).filter(|_| !self.foreign) else {
            let has_files = |step: &filch_types::manifest::Step| !step.inputs.is_empty();
            if request.directory.is_none() && self.manifest.spec.steps.iter().any(has_files) {
                notes.push("the tasks get the files that they had then; `filch retry --fresh` takes what is there now".into());
            }
            return Ok(Files::default());
        };
        let (store, incoming, here) = (app.store.clone(), app.incoming.clone(), dir.to_owned());
        let had = OldInputs::of(|look| self.repeat(&Left::default(), look).map(drop))?;
        let (manifest, tools) = (self.manifest.clone(), app.tools.clone());
        let jobs = app.driver.read(move |node| with_origins(node, manifest)).await?;
        let to = app.deliveries.destination(self.home).map_or_else(|| dir.into(), |to| to.dir);
        let compare = move || {
            let results = had.results((&here, &to), &jobs, &tools);
            let without = Without::new(&results);
            let now = had.compare(&here, |path| files::read(&store, &incoming, path, &without));
            now.map(|now| (now, results))
        };
        let (now, results) = tokio::task::spawn_blocking(compare).await.map_err(internal)??;
        now.tell(dir, request.fresh, notes)?;
        if !request.fresh {
            return Ok(Files::default());
        }
        let results = fresh::subject(results.iter(), ["looks", "look"]);
        notes.extend(
            results.map(|what| format!("{what} like old results, which the tasks do not get")),
        );
        // Only steps of a job file have names.
        notes.extend(self.manifest.spec.step_name(0).map(|_| {
            "the job file is not read again, and tasks that have succeeded keep their results: `filch submit` runs all anew".into()
        }));
        Ok(now.changed)
    }

    /// Returns the output files that tasks which do not run again have left for the others.
    async fn left(&self, app: &App) -> Result<Left, Fail> {
        let (job, from) = (self.view.job, input::others(app, &self.view));
        let mut left = Left::default();
        let sources = repeat::sources(&self.manifest.spec, &self.tasks);
        for span in collect::spans(sources.iter().collect()) {
            match stage::left(&app.tools, job, span, &from).await {
                Ok(files) => files
                    .into_iter()
                    // A file of that name in the directory of the user is another one.
                    .map(|(task, file)| (task, InFile { moved: true, ..file }))
                    .for_each(|(task, file)| left.entry(task).or_default().push(file)),
                Err(_) if !self.view.state.is_over() => {
                    let why =
                        format!("job {} still makes files that these tasks need", job.short());
                    return Err(fail(Code::Refused, why).hint("try again when it has ended"));
                }
                Err(e) => {
                    return Err(input::not_fetched(app, "the files of earlier steps", &e).await);
                }
            }
        }
        Ok(left)
    }

    /// Returns the new job.
    async fn request(
        &self,
        app: &App,
        request: RetryRequest,
        nonce: Nonce,
        files: &Files,
    ) -> Result<SubmitRequest, Fail> {
        let left = self.left(app).await?;
        let mut lacks = false;
        let Retry { mut spec, lists } = self.repeat(&left, &mut |file| {
            if let Some(now) = files.get(&file.path).filter(|_| !file.moved) {
                (file.blob, file.len, file.mode) = (now.blob, now.len, now.mode);
            }
            lacks = lacks || self.view.role != Role::Replica && app.store.len(file.blob).is_none();
        })?;
        if lacks
            && relay::living(app, &spec.sources).await.is_empty()
            && !keepers::absent(app, &self.view).await.is_empty()
        {
            // Before the new job gets an id: it would be refused.
            keepers::check_reachable(app, &self.view).await?;
        }
        // The inputs are where the old job is kept, or where that got them.
        let keepers = input::others(app, &self.view);
        spec.sources.retain(|node| !keepers.contains(node));
        spec.sources.splice(..0, keepers);
        spec.sources.truncate(limits::MAX_REPLICAS);
        let store = app.store.clone();
        let put = move || lists.iter().try_for_each(|list| store.put_bytes(list).map(drop));
        let put = tokio::task::spawn_blocking(put).await.map_err(internal)?;
        put.map_err(|e| Fail(files::put_problem(&e, None)))?;
        let (mut deliver_to, mut umask) = (None, request.umask.unwrap_or(Mode::from(0o022)));
        let has_outputs = spec.steps.iter().any(|g| !g.outputs.is_empty());
        if has_outputs || !left.is_empty() {
            // The old job has the files of the other tasks.
            spec.limits.get_or_insert_default().with.get_or_insert(self.view.job);
        }
        if has_outputs {
            if let Some(to) = app.deliveries.destination(self.home) {
                let hint = "make it again as your own, or submit the job anew from elsewhere";
                to.check().await.map_err(|e| fail(Code::DirectoryUnusable, e).hint(hint))?;
                (deliver_to, umask) = (Some(to.dir.display().to_string()), to.umask);
            }
        } else if let Some(limits) = &mut spec.limits
            && spec.steps.iter().any(|g| g.launch.is_in_place())
        {
            // It is another command, which gets new workers.
            limits.with = None;
        }
        let old = app.deliveries.destination(self.home);
        let is_fresh = |to: &std::path::Path| {
            request.fresh && self.directory(&request).is_some_and(|dir| to == dir)
        };
        let read_ms = Some(match &old {
            // As with `filch fetch`, nothing of this machine gives way to files whose names come from elsewhere.
            _ if self.foreign => 0,
            // The tasks do not get what is there now, so what was edited since is newer. What the old job has written is not.
            Some(old) if !is_fresh(&old.dir) => old.read_by_now_ms(&app.passed).saturating_add(1),
            _ => Clock.wall_ms(),
        });
        let elsewhere = self.foreign || old.is_some_and(|old| old.only_adds);
        if let Some(dir) = request.directory.filter(|_| deliver_to.is_none()) {
            deliver_to = Some(dir.path.clone());
            files::check_directories(vec![dir]).await?;
        }
        Ok(SubmitRequest { nonce, spec, deliver_to, umask, read_ms, elsewhere, copies: None })
    }
}
