//! `POST /v1/jobs`.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::extract::State;
use axum::response::Response;
use filch_api::{CallsRequest, Code, Problem, SubmitLine, SubmitRequest, routes};
use filch_core::Input;
use filch_core::io::Reply;
use filch_core::view::{JobView, PeerView};
use filch_types::resources::{Candidate, Unmet, unmet};
use filch_types::{JobId, JobSpec, Mode, NodeId, Nonce};

use super::ndjson::{self, Gone, Lines};
use super::problem::{Fail, disk_full, fail, internal, of_client};
use super::{App, SharedApp, divide, files, find, full, input, results};
use crate::clock::Clock;
use crate::delivery::Destination;
use crate::driver::Call;
use crate::events::{Happening, job_of};
use crate::store::lent_inputs;

/// Time between two lines about copies.
const PACE: Duration = Duration::from_millis(100);

/// `POST /v1/jobs`.
pub async fn submit(State(app): State<SharedApp>, body: Body) -> Result<Response, Fail> {
    let request = input::json(body).await?;
    answer(app, request, Vec::new()).await
}

/// Makes the job, and answers with its id, these notes for people, and the progress of its copies.
pub async fn answer(
    app: SharedApp,
    request: SubmitRequest,
    about: Vec<String>,
) -> Result<Response, Fail> {
    let asked = request.copies.is_some();
    let (mut first, view, call) = start(&app, request).await?;
    if let SubmitLine::Submitted { notes, .. } = &mut first {
        *notes = about;
    }
    let watched = app.clone();
    Ok(ndjson::stream(&app, move |lines| copies(watched, (view, asked), call, first, lines)))
}

/// `POST /v1/calls`.
pub async fn calls(State(app): State<SharedApp>, body: Body) -> Result<Response, Fail> {
    let request: CallsRequest = input::json(body).await?;
    if let Some(list) = request.list() {
        let list =
            list.map_err(|e| fail(Code::BadRequest, format_args!("`list` is not base64: {e}")))?;
        if list.len() > routes::MAX_CALLS_LIST {
            return Err(fail(Code::TooLarge, format_args!("`list` has {} bytes", list.len()))
                .hint(format!("store it with `PUT {}`", routes::BLOBS)));
        }
        // So few bytes go into a file that is open already, which takes less time than to change
        // the thread.
        app.store.put_bytes(&list).map_err(|e| Fail(files::put_problem(&e, None)))?;
    }
    // The files of a function are stored once, and go with the last job that has them.
    let mut files = request.job.spec.steps.iter().flat_map(|step| &step.inputs);
    if let Some(file) = files.find(|file| !app.store.keep_for_next_job(file.blob)) {
        let why =
            format_args!("`{}` was removed with the earlier calls of the function", file.path);
        return Err(fail(Code::NoSuchBlob, why)
            .hint("define the function anew, or start the program again"));
    }
    let (first, view, _) = start(&app, request.job).await?;
    results::follow(&app, view, first)
}

/// Makes the job. Returns the first line of the answer and the state of the job.
async fn start(
    app: &SharedApp,
    request: SubmitRequest,
) -> Result<(SubmitLine, JobView, Call), Fail> {
    if request.copies.is_some_and(|c| c == 0 || usize::from(c) > filch_types::limits::MAX_REPLICAS)
    {
        return Err(fail(Code::BadRequest, "`copies` must be 1 to 8"));
    }
    if let others @ 1.. = find::others_to_meet(app, request.copies) {
        find::meet(app, others).await;
    }
    let mut spec = request.spec;
    divide::resolve(&mut spec, app.config.registry.kinds())?;
    spec.check().map_err(|e| fail(Code::SpecInvalid, e))?;
    if app.config.is_private {
        check_needs(app, &spec).await?;
    }
    count_closure(&mut spec);
    let spec = divide::checked(app, spec).await?;
    for job in &spec.after {
        // The new job would wait forever for a job that does not exist.
        input::job(app, &job.to_string()).await?;
    }
    let to = match request.deliver_to {
        Some(dir) => {
            let to = destination(app, dir, request.umask, request.read_ms).await?;
            Some(Destination { only_adds: request.elsewhere, ..to })
        }
        None => None,
    };
    let nonce = request.nonce;
    // A client that asks again after a restart must not hear that a job is refused which runs.
    if let Err(why) = prepare(app, nonce, to.as_ref()).await
        && app.driver.read(move |n| n.submitted(&nonce)).await?.is_none()
    {
        return Err(Fail(disk_full(&why)));
    }
    let asked = Asked { spec, to, now_ms: Clock.wall_ms() };
    let (copies, now_ms, spec) = (request.copies, asked.now_ms, Box::new(asked.spec.clone()));
    let submit = move |client| Input::Submit { client, nonce, now_ms, spec, copies };
    let mut call = app.driver.call(submit)?;
    match first_line(app, &asked, &mut call).await {
        Ok((first, view)) => Ok((first, view, call)),
        Err(fail) => {
            if asked.to.is_some() {
                app.deliveries.withdraw(nonce);
            }
            Err(fail)
        }
    }
}

/// Fails if tasks of a job cannot run on this node. No other one will come.
async fn check_needs(app: &App, spec: &JobSpec) -> Result<(), Fail> {
    let own = |n: &filch_core::Node| (n.own().0.to_vec(), n.own().1.clone());
    let (capabilities, has) = app.driver.read(own).await?;
    let here = [Candidate { capabilities: &capabilities, has: &has, load: None }];
    let what = match spec.steps.iter().find_map(|g| unmet(&g.resources, &g.nodes, &here)) {
        Some(Unmet::Labels(labels)) => format!("is not `{labels}`"),
        Some(Unmet::Short(short)) if short.resource == "gpu_percent" => "has too few GPUs".into(),
        Some(Unmet::Short(short)) => format!("has too little of `{}`", short.resource),
        Some(Unmet::Paused) | None => return Ok(()),
    };
    let why = match app.config.serves_task {
        true => format!(
            "this runs in a task, whose own node {what}; ask for that in the job of the task, or name the socket of the cluster's node"
        ),
        false => format!(
            "the private node of this program {what}, and no other machine joins it; `filch up` starts a node of a cluster"
        ),
    };
    Err(fail(Code::SpecInvalid, why))
}

/// Makes room for a job and notes where its files go. Returns the reason if the disk is too full.
async fn prepare(app: &SharedApp, nonce: Nonce, to: Option<&Destination>) -> Result<(), String> {
    app.keeper.room_among_jobs().await;
    app.keeper.room_for_a_job(&app.config.data_dir).await?;
    match to {
        Some(to) => app.deliveries.announce(nonce, to).await,
        None => Ok(()),
    }
}

struct Asked {
    spec: JobSpec,
    to: Option<Destination>,
    now_ms: u64,
}

/// Counts the input files of a job. The count decides whether nodes look for inputs at all, so a
/// client that left it out must not lose its inputs.
fn count_closure(spec: &mut JobSpec) {
    use filch_types::manifest::{Generator, InFile};
    let mut direct: Vec<filch_types::BlobRef> = Vec::new();
    for g in &spec.steps {
        direct.extend(g.inputs.iter().map(InFile::content));
        direct.extend(g.tasks.list());
    }
    direct.sort_unstable();
    direct.dedup();
    let blobs = u32::try_from(direct.len()).unwrap_or(u32::MAX);
    // If the client counted nothing, items may have inputs of their own. A count above the known
    // inputs makes nodes read the lists.
    let lists = spec.steps.iter().any(|g| matches!(g.tasks, Generator::Items { .. }));
    let least = if spec.closure_blobs == 0 && lists { blobs.saturating_add(1) } else { blobs };
    spec.closure_blobs = spec.closure_blobs.max(least);
    spec.closure_bytes =
        spec.closure_bytes.max(direct.iter().fold(0, |n, b| n.saturating_add(b.len)));
}

/// Returns the directory if output files can be written into it. What changed there after `read_ms`
/// stays; without it, what changes from now on.
pub async fn destination(
    app: &SharedApp,
    dir: String,
    umask: Mode,
    read_ms: Option<u64>,
) -> Result<Destination, Fail> {
    let read_ms = read_ms.unwrap_or_else(|| Clock.wall_ms());
    let clock = Some(app.passed.setting());
    let mut to =
        Destination { dir: PathBuf::from(&dir), umask, read_ms, clock, ..Destination::default() };
    if !to.dir.is_absolute() {
        return Err(fail(Code::BadRequest, format_args!("`{dir}` is not an absolute path")));
    }
    let deliveries = app.deliveries.clone();
    let check = move || {
        // The ledger keeps only paths that are UTF-8.
        if let Some(real) =
            filch_disk::links::real(&to.dir).ok().filter(|real| real.to_str().is_some())
        {
            to.dir = real;
        }
        to.owners = to.owners().unwrap_or_default();
        to.takes_hidden = std::fs::read_dir(&to.dir).is_ok_and(|mut dir| dir.next().is_none());
        deliveries.check(&to).map(|()| to)
    };
    tokio::task::spawn_blocking(check).await.map_err(internal)?.map_err(|e| {
        fail(Code::DirectoryUnusable, e)
            .hint("make it, or give the node's user the right to write there")
    })
}

/// Waits for the first reply of the core and makes the checks that depend on it.
async fn first_line(
    app: &SharedApp,
    asked: &Asked,
    call: &mut Call,
) -> Result<(SubmitLine, JobView), Fail> {
    let job = match call.next().await? {
        Reply::Submitted(job) => job,
        Reply::Refused(e) => return Err(Fail(of_client(&e))),
        other => {
            return Err(Fail(internal(format_args!("an unexpected reply to a submit: {other:?}"))));
        }
    };
    let view = app.driver.read(move |n| n.job(job)).await?;
    let Some(view) = view else {
        // The job was not kept, and the next reply has the reason.
        return Err(Fail(match call.next().await? {
            Reply::Refused(e) => of_client(&e),
            _ => Problem::new(Code::NoSuchJob).detail(job),
        }));
    };
    let Some(manifest) = view.manifest.clone() else {
        return Err(Fail(internal("a submitted job has no manifest")));
    };
    if manifest.spec != asked.spec {
        let why = format!("the nonce belongs to job {}", job.short());
        return Err(fail(Code::NonceReused, why).hint("use a new nonce for a new job"));
    }
    if let Some(to) = &asked.to {
        app.deliveries.begin(job, manifest.clone(), to);
    }
    let known = manifest.created_ms != asked.now_ms;
    Ok((SubmitLine::Submitted { job, known, notes: Vec::new() }, view))
}

/// Reports the progress of the copies until the job is accepted. `asked` is true if the client wants a
/// certain number of them.
async fn copies(
    app: SharedApp,
    (view, asked): (JobView, bool),
    mut call: Call,
    first: SubmitLine,
    mut lines: Lines,
) -> Result<(), Gone> {
    let job = view.job;
    let mut events = app.events.watch();
    let copying = Watching::begin(&app, job);
    lines.now(&first).await?;
    let started = Instant::now();
    let quiet = Duration::from_millis(routes::HEARTBEAT_MS);
    let mut due = started + PACE;
    let last = loop {
        tokio::select! {
            reply = call.next() => match reply {
                Ok(Reply::Accepted { job, holders }) => {
                    break SubmitLine::Accepted { job, holders: app.names.of(&holders).await };
                }
                Ok(Reply::Refused(e)) => break SubmitLine::Problem(of_client(&e)),
                Ok(_) => continue,
                Err(e) => break SubmitLine::Problem(Fail::from(e).0),
            },
            event = events.recv() => {
                let changed = matches!(&event, Ok((_, Happening::Core(e))) if job_of(e) == Some(job));
                if !changed || Instant::now() < due {
                    continue;
                }
            }
            () = tokio::time::sleep_until((due + quiet).into()) => {}
        }
        if !asked
            && let Some(holders) = all_have_it(&app, job).await
            && (holders.len() > 1 || lent_inputs::own(&app, job).await.is_ok())
        {
            break SubmitLine::Accepted { job, holders: app.names.of(&holders).await };
        }
        lines.now(&progress(&app, job, started).await).await?;
        due = Instant::now() + PACE;
    };
    drop(copying);
    // A job may end long before it is accepted, and only now does its client ask for it.
    app.keeper.touch(job);
    lines.now(&last).await
}

/// Returns the nodes that keep a job if nobody else is left who could: the others have fallen silent
/// since it was submitted, or their disks are full.
async fn all_have_it(app: &App, job: JobId) -> Option<Vec<NodeId>> {
    let me = app.net.id();
    let state = move |n: &filch_core::Node| {
        let view = n.job(job)?;
        let could = |p: &PeerView| p.alive && !p.draining && !full::for_job(p, &view);
        let able: Vec<NodeId> = n.peers().into_iter().filter(could).map(|p| p.id).collect();
        Some((view.holders, able))
    };
    let (holders, able) = app.driver.read(state).await.ok().flatten()?;
    let holders: Vec<NodeId> = holders.into_iter().map(|(node, _)| node).collect();
    able.iter().chain([&me]).all(|node| holders.contains(node)).then_some(holders)
}

/// Keeps the progress of the copies of a job while this value exists.
struct Watching(SharedApp, JobId);

impl Watching {
    fn begin(app: &SharedApp, job: JobId) -> Self {
        app.copying.begin(job);
        Self(app.clone(), job)
    }
}

impl Drop for Watching {
    fn drop(&mut self) {
        self.0.copying.end(self.1);
    }
}

async fn progress(app: &App, job: JobId, started: Instant) -> SubmitLine {
    let view = app.driver.read(move |n| n.job(job)).await.ok().flatten();
    let Some(view) = view else {
        return SubmitLine::Copies {
            have: 0,
            want: 0,
            holders: Vec::new(),
            missing_bytes: 0,
            eta_ms: None,
            lost_input: None,
        };
    };
    let total = view.manifest.as_ref().map_or(0, |m| m.spec.closure_bytes);
    let got = app.copying.bytes(job);
    let holders: Vec<NodeId> = view.holders.iter().map(|(n, _)| *n).collect();
    let waiting = view.replicas.iter().filter(|r| !holders.contains(r) && **r != app.net.id());
    let (mut missing, mut moved) = (0u64, 0u64);
    for r in waiting.filter(|r| view.unable.iter().all(|(n, _)| n != *r)) {
        let got = got.get(r).cloned().unwrap_or_default();
        let has = got.end.min(total);
        missing = missing.saturating_add(total - has);
        moved = moved.saturating_add(has.saturating_sub(got.start));
    }
    let ms = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
    let eta_ms = (moved > 0 && ms > 500)
        .then(|| (u128::from(missing) * u128::from(ms) / u128::from(moved)) as u64);
    let have = u8::try_from(holders.len()).unwrap_or(u8::MAX);
    SubmitLine::Copies {
        have,
        want: view.k,
        holders: app.names.of(&holders).await,
        missing_bytes: missing,
        eta_ms,
        lost_input: super::fault::lost_input(app, &view).await,
    }
}
