//! Search for jobs in the whole cluster, by id or by a prefix of it.

use std::time::{Duration, Instant};

use filch_api::{Code, NodeRef, Problem};
use filch_core::Input;
use filch_core::io::{Found, Reply};
use filch_core::view::{JobView, Role};
use filch_net::Rights;
use filch_types::jobs::Wanted;
use filch_types::{JobId, NodeId};

use super::App;
use super::problem::{Fail, fail, internal, of_client};

/// Nodes that an error names.
const NAMED: usize = 5;
/// Time after its start that a node gets to connect to the others before it searches.
const MEETING: Duration = Duration::from_secs(3);
/// Interval of checks whether it has connected.
const LOOK: Duration = Duration::from_millis(100);
/// Time between two searches for the keepers of a job that a client waits for, while some are away.
const CHECKS: Duration = Duration::from_secs(3);

/// Returns how many others a new job should wait for: as many as it needs for its `copies`, or else as far as this node knows members. It
/// gets no further copies later.
pub fn keepers(app: &App, copies: Option<u8>) -> usize {
    let is_other = |id: &NodeId| *id != app.net.id() && !is_removed(app, *id);
    let known = || app.remembered.all().iter().filter(|(id, _)| is_other(id)).count();
    match copies {
        Some(copies) => usize::from(copies).saturating_sub(1),
        None if app.started.elapsed() >= MEETING => 0,
        None => known().min(usize::from(filch_core::DEFAULT_COPIES) - 1),
    }
}

/// Gives a node that has just started the time to meet so many others.
pub async fn meet(app: &App, others: usize) {
    let met = move |n: &filch_core::Node| n.peers().iter().filter(|p| p.alive).count() >= others;
    while app.started.elapsed() < MEETING && app.driver.read(met).await.is_ok_and(|met| !met) {
        tokio::time::sleep(LOOK).await;
    }
}

/// Searches for jobs on all members that can be reached.
pub async fn find(app: &App, wanted: Wanted) -> Result<Found, Fail> {
    while app.started.elapsed() < MEETING && is_alone(app).await {
        tokio::time::sleep(LOOK).await;
    }
    // Before the search: a member that connects just after it was not asked.
    let missed = missed(app).await;
    let mut call = app.driver.call(move |client| Input::Find { client, wanted })?;
    match call.next().await? {
        Reply::Found(mut found) => {
            found.away.retain(|id| !is_removed(app, *id) && !missed.contains(id));
            found.away.extend(missed);
            Ok(found)
        }
        Reply::Refused(e) => Err(Fail(of_client(&e))),
        other => Err(Fail(internal(format_args!("an unexpected reply to a search: {other:?}")))),
    }
}

/// Returns the job with this id or prefix: from this node if it keeps the job, otherwise as the nodes
/// that keep it describe it now.
pub async fn job(app: &App, text: &str) -> Result<JobView, Fail> {
    let Some(wanted) = Wanted::beginning(text) else {
        let text: String = text.chars().take(80).collect();
        return Err(fail(Code::BadId, format_args!("`{text}`"))
            .hint("give at least 4 hex digits, as `filch ls` shows them"));
    };
    if wanted.is_one()
        && let Some(view) = here(app, wanted.first).await?
        && view.role == Role::Replica
    {
        return Ok(view);
    }
    let found = find(app, wanted).await?;
    if let Some(rivals) = rivals(&found).filter(|_| !wanted.is_one()) {
        let why = format!("`{text}` fits {rivals}");
        return Err(fail(Code::AmbiguousJob, why).hint("give more digits"));
    }
    if let Some(kept) = found.jobs.first() {
        return Ok(match here(app, kept.summary.job).await? {
            Some(view) if view.role == Role::Replica => view,
            // Who has answered was away, and is still getting results that are here already.
            Some(view) if view.state.is_over() && view.counts.succeeded > kept.counts.succeeded => {
                view
            }
            Some(view) => {
                let JobView { steward, replicas, holders, k, state, counts, used, .. } =
                    kept.into();
                JobView { steward, replicas, holders, k, state, counts, used, ..view }
            }
            None => kept.into(),
        });
    }
    // A job that was watched here can be read from the local copy of its facts.
    let known = found.unconfirmed.first().copied().or(wanted.is_one().then_some(wanted.first));
    match known {
        Some(id) if found.deleted.is_empty() => {
            match (here(app, id).await?, found.unconfirmed.is_empty()) {
                (Some(view), _) => Ok(view),
                (None, true) => Err(no_such(app, text, &found).await),
                (None, false) => Err(out_of_reach(app, id).await),
            }
        }
        _ => Err(no_such(app, text, &found).await),
    }
}

/// Returns what a prefix fits, unless that is one job or none. Deleted jobs and those that an answer has left out
/// count, or else a member could put a job of its own in the place of the one that is meant.
fn rivals(found: &Found) -> Option<String> {
    match found.jobs.len() + found.unconfirmed.len() {
        _ if found.next.is_some() => Some("more jobs than one answer holds".into()),
        0 => None,
        1 if found.deleted.is_empty() => None,
        1 => Some("a job that is there and one that was deleted".into()),
        fits => Some(format!("{fits} jobs")),
    }
}

/// Returns a job if this node has its manifest.
async fn here(app: &App, id: JobId) -> Result<Option<JobView>, Fail> {
    Ok(app.driver.read(move |n| n.job(id)).await?.filter(|v| v.manifest.is_some()))
}

/// Returns the names of some nodes, as a list.
pub fn names(nodes: &[NodeRef]) -> String {
    let name = |n: &NodeRef| if n.name.is_empty() { n.id.short() } else { n.name.clone() };
    let mut text = nodes.iter().take(NAMED).map(name).collect::<Vec<_>>().join(", ");
    if nodes.len() > NAMED {
        text.push_str(&format!(" and {} more", nodes.len() - NAMED));
    }
    text
}

/// Returns the other keepers of a job that are away, and may come back.
pub(super) async fn absent_keepers(app: &App, view: &JobView) -> Vec<NodeId> {
    let living = super::relay::living(app, &view.replicas).await;
    let others = super::input::others(app, view).into_iter();
    others.filter(|id| !living.contains(id) && !is_removed(app, *id)).collect()
}

/// Fails if this node neither keeps a job nor has all of it, and no keeper answers. What it knows may be old then, and nothing new can come.
pub(super) async fn check_keepers(app: &App, job: JobId) -> Result<(), Fail> {
    let Some(here) = app.driver.read(move |n| n.job(job)).await? else { return Ok(()) };
    let is_whole = here.state.is_over() && here.manifest.is_some() && !here.behind;
    if here.role == Role::Replica || is_whole {
        return Ok(());
    }
    check_answer(app, &here).await
}

/// Fails if some keepers of a job are away, and no other one answers.
pub(super) async fn check_answer(app: &App, view: &JobView) -> Result<(), Fail> {
    let (job, listed) = (view.job, super::input::others(app, view));
    if super::relay::living(app, &listed).await == listed {
        return Ok(());
    }
    // Those that are there may have dropped their copies, and others may have got one.
    let found = find(app, Wanted::one(job)).await?;
    if found.jobs.is_empty() && found.deleted.is_empty() {
        return Err(out_of_reach(app, job).await);
    }
    Ok(())
}

/// Repeats [`check_keepers`] for a client that waits for a job.
pub(super) struct KeeperChecks(Instant);

impl KeeperChecks {
    /// Begins after a check.
    pub fn new() -> Self {
        Self(Instant::now())
    }

    /// Checks if that is due.
    pub async fn check(&mut self, app: &App, job: JobId) -> Result<(), Fail> {
        if self.0.elapsed() >= CHECKS {
            check_keepers(app, job).await?;
            self.0 = Instant::now();
        }
        Ok(())
    }
}

/// Returns the error for a job whose keepers do not answer. It names them, so that clients wait.
pub(super) async fn out_of_reach(app: &App, id: JobId) -> Fail {
    let view = app.driver.read(move |n| n.job(id)).await.ok().flatten();
    let all = view.map(|v| super::input::others(app, &v)).unwrap_or_default();
    let living = super::relay::living(app, &all).await;
    let (removed, mut keepers): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|id| is_removed(app, *id));
    // One that is there and has not answered with the job keeps it no longer.
    if keepers.iter().any(|id| !living.contains(id)) {
        keepers.retain(|id| !living.contains(id));
    }
    if keepers.is_empty() && !removed.is_empty() {
        let names = names(&app.names.of(&removed).await);
        let why = format!("job {} was only kept by who has been removed: {names}", id.short());
        return fail(Code::NoSuchJob, why).hint("submit it again");
    }
    let keepers = app.names.of(&keepers).await;
    let (id, names) = (id.short(), names(&keepers));
    let why = format!("job {id} is kept by {names}, and none of them can be reached");
    fail(Code::Unreachable, why).hint("ask again when one of them is back").away(keepers)
}

async fn no_such(app: &App, text: &str, found: &Found) -> Fail {
    if !found.deleted.is_empty() {
        return Fail(Problem::new(Code::JobDeleted).detail(format_args!("`{text}`")));
    }
    let p = Problem::new(Code::NoSuchJob);
    if found.away.is_empty() {
        return Fail(p.detail(format_args!("`{text}`")).hint("`filch ls` shows all jobs"));
    }
    let away = app.names.of(&found.away).await;
    let names = names(&away);
    let p = p.detail(format_args!("`{text}` is not known to any node that can be reached"));
    Fail(p.hint(format!("{names} did not answer and may know it: ask again when they are back")))
        .away(away)
}

async fn met(app: &App) -> Vec<NodeId> {
    let met = app.driver.read(|n| n.peer_names().map(|(id, _)| id).collect()).await;
    met.unwrap_or_default()
}

/// Returns members known from earlier runs that this process has not connected to.
async fn missed(app: &App) -> Vec<NodeId> {
    let met = met(app).await;
    let all = app.remembered.all().into_iter().map(|(id, _)| id);
    all.filter(|id| !met.contains(id) && *id != app.net.id() && !is_removed(app, *id)).collect()
}

/// Returns whether a node was put out of the cluster. It never answers again.
fn is_removed(app: &App, id: NodeId) -> bool {
    app.net.members().rights(id) == Some(Rights::NONE)
}

/// Returns whether this node expects members that it has not connected to.
async fn is_alone(app: &App) -> bool {
    let looks_for_any = app.config.mdns || !app.config.bootstrap.is_empty();
    (looks_for_any && met(app).await.is_empty()) || !missed(app).await.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Found with a modified member: `filch fetch 1a2b` wrote the files of its job.
    #[test]
    fn a_prefix_names_a_job_only_if_it_can_mean_no_other() {
        let (job, other) = (JobId([1; 32]), JobId([2; 32]));
        let (jobs, deleted, away) = Default::default();
        let one =
            Found { only_at: Vec::new(), jobs, unconfirmed: vec![job], deleted, away, next: None };
        assert_eq!(rivals(&one), None);
        assert!(rivals(&Found { next: Some((9, job)), ..one.clone() }).is_some());
        assert!(rivals(&Found { deleted: vec![other], ..one.clone() }).is_some());
        assert!(rivals(&Found { unconfirmed: vec![job, other], ..one.clone() }).is_some());
        assert_eq!(rivals(&Found { unconfirmed: vec![], deleted: vec![other], ..one }), None);
    }
}
