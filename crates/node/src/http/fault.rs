//! Finds out why tasks of a job are not done although nodes try.

use filch_api::{NodeFault, NodeRef};
use filch_core::view::{Faulted, JobView};
use filch_types::wire::JobState;
use filch_types::{Cause, JobId, NodeId, Outcome, limits};

use super::{App, find, full, input};

/// Returns the reason why nodes tried tasks of a job in vain, if they did.
pub async fn fault(app: &App, view: &JobView) -> Option<NodeFault> {
    let job = view.job;
    // A job that was cancelled or has halted may still lack results here.
    if view.state != JobState::Active
        && !app.driver.read(move |n| n.lacks_room_for_results(job)).await.ok()?
    {
        return None;
    }
    if let Some((node, why)) = full::disk(app, view).await {
        let node = app.names.one(node).await;
        return Some(NodeFault { task: None, node, why, tries: 0, limit: None });
    }
    if let Some(why) = lost_input(app, view).await {
        let node = app.names.one(app.net.id()).await;
        return Some(NodeFault { task: None, node, why, tries: 0, limit: None });
    }
    if let Some(fault) = view.faulted
        && let Some((by, why)) = said(app, view.job, fault).await
    {
        let tries = u32::try_from(fault.tries).unwrap_or(u32::MAX);
        let retries =
            view.manifest.as_ref().and_then(|m| Some(m.spec.locate(fault.task)?.1.retries));
        let limit = u32::try_from(limits::FAULT_BUDGET + usize::from(retries.unwrap_or(0))).ok();
        let node = app.names.one(by).await;
        return Some(NodeFault { task: Some(fault.task), node, why, tries, limit });
    }
    let why = view.blocked_by.clone()?;
    let node = app.names.one(app.net.id()).await;
    Some(NodeFault { task: None, node, why, tries: 0, limit: None })
}

/// Returns which input of a job is on no node that is there, and what to do.
pub async fn lost_input(app: &App, view: &JobView) -> Option<String> {
    let why = app.held.lacking(view.job).filter(|_| view.holders.is_empty())?;
    // Those that went away before this node started have a name here, too.
    let members = app.missing.members(&app.tools).await.ok()?;
    let gone = input::others(app, view).into_iter().filter_map(|id| {
        let known = members.iter().find(|p| p.id == id);
        let name = known.map(|p| p.name.clone()).unwrap_or_default();
        known.is_none_or(|p| !p.alive).then_some(NodeRef { id, name })
    });
    let gone: Vec<NodeRef> = gone.collect();
    let wait = match gone.is_empty() {
        true => String::new(),
        false => format!("wait for {}, ", find::names(&gone)),
    };
    let job = view.job.short();
    Some(format!(
        "{why}: {wait}give the same file again, as `filch run -i FILE true` does, or end the job with `filch cancel {job}`"
    ))
}

/// Returns the node that had the fault, and its reason.
async fn said(app: &App, job: JobId, fault: Faulted) -> Option<(NodeId, String)> {
    let result_batches = app.result_batches.clone();
    let read = tokio::task::spawn_blocking(move || {
        let result_batch = result_batches.get(job, fault.result_batch).ok()??;
        let about = |r: &&filch_types::ResultRun| {
            r.attempt == fault.attempt && (r.lo..r.range().hi).contains(&fault.task)
        };
        match &result_batch.runs.iter().find(about)?.outcome {
            Outcome::Failed(Cause::Fault(why), _) => Some((result_batch.by, why.clone())),
            _ => None,
        }
    });
    read.await.ok()?
}
