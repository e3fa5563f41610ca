//! Search for jobs in the whole cluster, by id or by a prefix of it.

use std::time::{Duration, Instant};

use filch_api::{Code, NodeRef, Problem};
use filch_core::io::{Found, Reply};
use filch_core::view::{JobView, Role};
use filch_core::{ClientError, Input};
use filch_net::Rights;
use filch_types::jobs::Wanted;
use filch_types::wire::Refusal;
use filch_types::{JobId, NodeId};

use super::App;
use super::keepers::out_of_reach;
use super::problem::{Fail, fail, internal, of_client};

/// Nodes that an error names.
const NAMED: usize = 5;
/// Time after its start that a node gets to connect to the others before it searches.
const MEETING: Duration = Duration::from_secs(3);
/// Time for which a search waits if the node has too many.
const TURN: Duration = Duration::from_secs(30);
/// Interval of checks whether it has connected, or has room for a search.
const LOOK: Duration = Duration::from_millis(100);

/// Returns how many others a new job should wait for: as many as it needs for its `copies`, or else as far as this node knows members. It
/// gets no further copies later.
pub fn others_to_meet(app: &App, copies: Option<u8>) -> usize {
    let is_other = |id: &NodeId| *id != app.net.id() && !is_removed(app, *id);
    let known = || app.remembered.all().iter().filter(|(id, _)| is_other(id)).count();
    match copies {
        Some(copies) => usize::from(copies).saturating_sub(1),
        None if app.serves_since.elapsed() >= MEETING => 0,
        None => known().min(usize::from(filch_core::DEFAULT_COPIES) - 1),
    }
}

/// Gives a node that has just started the time to meet so many others.
pub async fn meet(app: &App, others: usize) {
    let met = move |n: &filch_core::Node| n.peers().iter().filter(|p| p.alive).count() >= others;
    while app.serves_since.elapsed() < MEETING && app.driver.read(met).await.is_ok_and(|met| !met) {
        tokio::time::sleep(LOOK).await;
    }
}

/// Searches for jobs on all members that can be reached.
pub async fn find(app: &App, wanted: Wanted) -> Result<Found, Fail> {
    while app.serves_since.elapsed() < MEETING && is_alone(app).await {
        tokio::time::sleep(LOOK).await;
    }
    // Before the search: a member that connects just after it was not asked.
    let missed = missed(app).await;
    let until = Instant::now() + TURN;
    let reply = loop {
        match app.driver.call(move |client| Input::Find { client, wanted })?.next().await? {
            // Those of other clients wait for a member that has fallen silent.
            Reply::Refused(ClientError::Refused(Refusal::Limit(_))) if Instant::now() < until => {
                tokio::time::sleep(LOOK).await;
            }
            reply => break reply,
        }
    };
    match reply {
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
    // A job that was watched here can be read from the local copy of its facts. But one that all its keepers have lost never ends.
    let known = found.unconfirmed.first().copied().or(wanted.is_one().then_some(wanted.first));
    match known {
        Some(id) if found.deleted.is_empty() => {
            match (here(app, id).await?, found.unconfirmed.is_empty()) {
                (Some(view), is_lost) if !is_lost || view.state.is_over() => Ok(view),
                (_, true) => Err(no_such(app, text, &found).await),
                (_, false) => Err(out_of_reach(app, id).await),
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
pub(super) fn is_removed(app: &App, id: NodeId) -> bool {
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
