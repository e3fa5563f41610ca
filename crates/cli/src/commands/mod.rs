//! The commands, one file for each.

mod as_root;
pub(crate) mod cancel;
mod changed;
pub(crate) mod completions;
pub(crate) mod data;
mod detach;
pub(crate) mod doctor;
pub(crate) mod down;
pub(crate) mod ephemeral;
pub(crate) mod events;
pub(crate) mod explain;
pub(crate) mod fetch;
mod file_args;
mod here;
mod job_args;
mod json_log;
pub(crate) mod keygen;
mod log;
pub(crate) mod logs;
pub(crate) mod ls;
pub(crate) mod machines;
pub(crate) mod map;
mod memcpy;
mod node;
pub(crate) mod nodes;
mod output_args;
pub(crate) mod pause;
mod pipe_args;
pub(crate) mod planner;
pub(crate) mod prune;
mod read_ahead;
mod resume;
mod resume_lock;
pub(crate) mod retry;
mod review;
pub(crate) mod run;
pub(crate) mod schema;
pub(crate) mod service;
pub(crate) mod shell_context;
pub(crate) mod show;
mod source_args;
pub(crate) mod stream_upload;
pub(crate) mod submit;
pub(crate) mod task_args;
pub(crate) mod top;
pub(crate) mod up;
pub(crate) mod wait;
pub(crate) mod watch;
pub(crate) mod web;

use filch_api::JobSummary;
use filch_client::{Client, Parts};
use filch_types::JobId;

use crate::context::Context;
use crate::error::Error;
use crate::render::words;

/// Splits the id of a result of Python, such as `1a2b3c4d:5`, into job and task.
fn split_call(id: &str) -> (&str, Option<u32>) {
    let call = id.split_once(':').and_then(|(job, task)| Some((job, Some(task.parse().ok()?))));
    call.unwrap_or((id, None))
}

/// Returns the job with this id or beginning of an id.
async fn find(cx: &Context, id: &str) -> Result<JobId, Error> {
    check(id)?;
    // A full id needs no request.
    match id.parse() {
        Ok(job) => Ok(job),
        Err(_) => Ok(cx.client.job(id).await?.summary.job),
    }
}

/// Digits of an id in `filch ls`. So many or fewer of a call's id mean all calls of its program: their line has the id of the newest, which
/// changes while the program runs. Lists of single calls have longer ids.
const OF_PROGRAM: usize = 10;
const OF_CALL: usize = 16;

/// Returns an id that means only this job of a program.
fn call_id(job: JobId) -> String {
    format!("{:.OF_CALL$}", job.to_string())
}

/// Returns the jobs with all calls of a program, the oldest first, if this id means them and they are several.
async fn calls(client: &Client, id: &str) -> Result<Vec<JobSummary>, Error> {
    check(id)?;
    if id.len() > OF_PROGRAM {
        return Ok(Vec::new());
    }
    let job = client.job(id).await?;
    if job.spec.is_none_or(|spec| spec.program.is_empty()) {
        return Ok(Vec::new());
    }
    let mut all = client.calls_with(job.summary.job).await?.jobs;
    all.truncate(if all.len() > 1 { all.len() } else { 0 });
    all.reverse();
    Ok(all)
}

/// Returns the same as ids, or the job with this id or beginning of an id.
async fn find_all(client: &Client, id: &str) -> Result<Vec<JobId>, Error> {
    let calls = calls(client, id).await?;
    if !calls.is_empty() {
        return Ok(calls.iter().map(|call| call.job).collect());
    }
    match id.parse() {
        Ok(job) => Ok(vec![job]),
        Err(_) => Ok(vec![client.job(id).await?.summary.job]),
    }
}

/// Returns true for a call of a program. Its result is for that program, not for people.
async fn is_call(client: &Client, id: &str) -> bool {
    let job = client.job(id).await;
    job.is_ok_and(|job| job.spec.is_some_and(|spec| !spec.program.is_empty()))
}

/// Returns an error for a text that cannot be a job id, so that it is not sent to the node.
fn check(id: &str) -> Result<(), Error> {
    let digits = id.len();
    if (filch_api::routes::MIN_PREFIX..=64).contains(&digits)
        && id.bytes().all(|b| b.is_ascii_hexdigit())
    {
        return Ok(());
    }
    Err(Error::usage(
        format!("`{id}` is not a job id: expected 4 to 64 hex digits"),
        "`filch ls` lists the jobs with the first digits of their ids",
    ))
}

/// Warns if the only job that a command names is one of several that `filch map` has made.
async fn warn_of_parts(cx: &Context, ids: &[impl AsRef<str>]) {
    let [id] = ids else { return };
    let Ok(job) = cx.client.impatient().job(split_call(id.as_ref()).0).await else { return };
    if let Some(number) = Parts::number(&job.summary.name) {
        cx.warn(format_args!(
            "filch: job {} is only part {number} of an input that came slowly; `filch ls` lists the other parts",
            job.summary.job.short()
        ));
    }
}

/// Warns if something holds up the job, such as a full disk here: tasks may have ended without this node knowing it.
async fn warn_of_fault(cx: &Context, job: JobId) {
    let detail = cx.client.impatient().job(&job.to_string()).await;
    if let Some(fault) = detail.ok().and_then(|job| job.fault).filter(|f| f.task.is_none()) {
        cx.warn(format_args!("filch: {}", words::fault(&fault)));
    }
}

/// Warns if results may be missing or still change, because the node that took the job is away or cannot store them.
async fn warn_not_final(cx: &Context, job: JobId) {
    let Ok(job) = cx.client.job(&job.to_string()).await else { return };
    let Ok(all) = cx.client.nodes().await else { return };
    let (counts, owner) = (&job.summary.counts, &job.summary.owner);
    let open = counts.succeeded.saturating_add(counts.failed).saturating_sub(counts.finals);
    let results = if open == 1 { "1 result is".to_owned() } else { format!("{open} results are") };
    let them = if open == 1 { "it" } else { "them" };
    let there = all.nodes.iter().find(|n| n.id == owner.id && (n.alive || n.this));
    // A disk that is not full may be too small for one result.
    let is_held_up = job.fault.is_some_and(|f| f.task.is_none() && f.node.id == owner.id);
    if open > 0 && there.is_some_and(|n| n.disk == filch_api::Disk::Full || n.this && is_held_up) {
        let owner = words::node(owner);
        cx.warn(format_args!(
            "{results} not final: {owner}, where the job was submitted, has no room; until it has, a task that runs again may replace {them}"
        ));
    } else if let Some(delay) = job.delay.as_ref().filter(|d| open > 0 && !d.uncompared.is_empty())
    {
        cx.warn(format_args!("{results} not final: {}", words::delay(delay)));
    } else if open > 0 && there.is_none() {
        let members = cx.client.members().await;
        let is_out =
            members.is_ok_and(|all| !all.open && all.members.iter().all(|m| m.id != owner.id));
        let how = if is_out { "was removed;" } else { "is away; until it is back," };
        let owner = words::node(owner);
        cx.warn(format_args!(
            "{results} not final: {owner}, where the job was submitted, {how} a task that runs again may replace {them}"
        ));
    } else if there.is_none()
        && !job.summary.state.is_over()
        && job.replicas.iter().any(|n| n.id == owner.id)
    {
        let owner = words::node(owner);
        cx.warn(format_args!(
            "{owner}, where the job was submitted, is away and may have more results"
        ));
    }
}
