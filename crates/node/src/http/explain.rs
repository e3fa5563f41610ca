//! `GET /v1/jobs/{id}/explain`.

use axum::Json;
use axum::extract::{Path, State};
use filch_api::{Explanation, Wait, WaitsFor};
use filch_core::view::{JobView, Waits};
use filch_types::NodeId;

use super::jobs::{counts, delayed, excluded};
use super::problem::Fail;
use super::{App, SharedApp, fault, full, input};

pub async fn explain(
    State(app): State<SharedApp>,
    Path(id): Path<String>,
) -> Result<Json<Explanation>, Fail> {
    let mut view = input::watched_job(&app, &id).await?;
    // The node that hands out the tasks hears later that some have started here.
    let c = &mut view.counts;
    c.running = c.running.max(view.running_here.min(c.leased));
    Ok(Json(Explanation {
        job: view.job,
        state: view.state,
        counts: counts(&view.counts),
        waits: waits(&app, &view).await?,
        fault: fault::fault(&app, &view).await,
        excluded: excluded(&app, &view).await,
        delay: delayed(&app, &view).await,
    }))
}

/// Returns why tasks of a job wait, most tasks first.
pub async fn waits(app: &App, view: &JobView) -> Result<Vec<Wait>, Fail> {
    let job = view.job;
    let waits = app.driver.read(move |n| n.waits(job)).await?.unwrap_or_default();
    let slot = match view.counts.running == 0 {
        true if full::disk(app, view).await.is_some() => WaitsFor::Disk,
        true if fault::lost_input(app, view).await.is_some() => WaitsFor::Input,
        _ => slot(app, view, &waits).await?,
    };
    Ok(reasons(view, &waits, &slot))
}

/// Returns the reason why tasks that nothing else holds up do not start.
async fn slot(app: &App, view: &JobView, waits: &Waits) -> Result<WaitsFor, Fail> {
    let (peers, load) = app.driver.read(|n| (n.peers().into_iter(), n.load())).await?;
    let is_any_busy = peers.as_slice().iter().any(|p| p.alive && p.slots > 0 && p.idle == 0)
        || !app.exec.running().is_empty();
    let mut free: Vec<NodeId> =
        peers.filter(|p| p.alive && !p.draining && p.idle > 0).map(|p| p.id).collect();
    let takes_tasks = !app.down.asked() && load.is_none_or(|load| load.pause.is_none());
    if app.exec.running().len() < usize::from(app.config.slots) && takes_tasks {
        free.push(app.net.id());
    }
    let limits = view.manifest.as_ref().and_then(|m| m.spec.limits.as_ref());
    let delay_ms = limits.map_or(0, |limits| limits.delay_ms);
    let is_excluded = |node: &NodeId| view.excluded.iter().any(|excluded| excluded.node == *node);
    let mut steps = view.manifest.iter().flat_map(|m| &m.spec.steps);
    let is_delayed = delay_ms > 0 && !is_any_busy && !waits.fitting.is_empty();
    if let Some(step) = steps.find(|g| !g.resources.is_plain()).filter(|_| !is_delayed) {
        let nodes = app.names.of(&waits.fitting).await;
        return Ok(WaitsFor::Room { needs: step.resources.clone(), nodes });
    }
    Ok(match free.is_empty() {
        false if free.iter().all(is_excluded) => WaitsFor::OtherNode,
        false if delay_ms > 0 => WaitsFor::Delay { ms: delay_ms },
        false if view.faulted.as_ref().is_some_and(|f| f.tries > 1) && is_any_busy => {
            WaitsFor::OtherNode
        }
        _ => WaitsFor::Slot { ahead: waits.ahead as u64 },
    })
}

/// Returns the reasons, most tasks first. `slot` is the one of tasks that nothing else holds up.
fn reasons(view: &JobView, waits: &Waits, slot: &WaitsFor) -> Vec<Wait> {
    let c = &view.counts;
    let mut all: Vec<Wait> = Vec::new();
    let mut add = |tasks: u64, reason: WaitsFor| match all.iter_mut().find(|w| w.reason == reason) {
        _ if tasks == 0 => {}
        Some(same) => same.tasks += tasks,
        None => all.push(Wait { tasks, reason }),
    };
    let mut rest = c.blocked;
    for wait in &waits.steps {
        let tasks = wait.tasks.min(rest);
        rest -= tasks;
        let steps = view.manifest.as_ref().map(|m| &m.spec.steps);
        let step = steps.and_then(|steps| steps.get(usize::from(wait.on)));
        let name = step.map(|g| g.name.clone()).unwrap_or_default();
        add(tasks, WaitsFor::Step { name, done: wait.done, total: wait.total });
    }
    let awaited = view.after.iter().find(|(_, end)| end.is_none());
    add(rest, awaited.map_or(slot.clone(), |(job, _)| WaitsFor::Job { job: *job }));
    let limit = view.manifest.as_ref().and_then(|m| m.spec.limits.as_ref()?.at_once);
    let free = match (&waits.lacking, limit) {
        (Some(capability), _) => WaitsFor::Offer { capability: capability.clone() },
        _ if matches!(slot, WaitsFor::Disk | WaitsFor::Input) => slot.clone(),
        _ if waits.nobody_grants => WaitsFor::Steward,
        (None, Some(at_once)) if c.leased >= u64::from(at_once) => WaitsFor::Limit { at_once },
        _ => slot.clone(),
    };
    let mut queued = c.queued;
    for (tasks, why) in &waits.unmet {
        let tasks = (*tasks).min(queued);
        queued -= tasks;
        add(tasks, WaitsFor::Node { why: why.clone() });
    }
    add(queued, free);
    add(c.leased.saturating_sub(c.running), slot.clone());
    all.sort_by_key(|w| std::cmp::Reverse(w.tasks));
    all
}
